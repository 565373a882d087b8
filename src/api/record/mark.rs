//! The part of a record that describes a watermark, and its erasure.
//!
//! The hash chain does not hash the recipient and the title, but a commitment to each:
//! `SHA-256(salt || text)`. Erasure deletes the text and its random salt, and stores that hash. So
//! the chain stays the same, and nobody can test a guess against it.

use serde::{Deserialize, Serialize};
use stegcluster_types::{Background, CopyFormat, Digest, Signal, display_as_json};
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Recipient, Title};

/// Defines a 64-bit id that is written as 16 hex digits.
macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        #[derive(ToSchema)]
        #[schema(value_type = String, pattern = "^[0-9a-f]{16}$")]
        pub struct $name(pub u64);

        impl From<Digest> for $name {
            /// Truncates the digest to its first 64 bits.
            fn from(digest: Digest) -> Self {
                Self(u64::from_be_bytes(std::array::from_fn(|i| digest.0[i])))
            }
        }

        impl From<$name> for String {
            fn from(id: $name) -> Self {
                format!("{:016x}", id.0)
            }
        }

        impl TryFrom<String> for $name {
            type Error = std::num::ParseIntError;

            fn try_from(text: String) -> Result<Self, Self::Error> {
                u64::from_str_radix(&text, 16).map(Self)
            }
        }

        display_as_json!($name);
    };
}

hex_id! {
    /// The 64-bit id that a watermark encodes.
    WatermarkId
}

hex_id! {
    /// The public fingerprint of a watermark key.
    KeyId
}

impl WatermarkId {
    /// Derives an id from a random UUID. An id derived from the request would let others reproduce
    /// the copy, or test guesses of an erased name.
    pub fn from_random(random: Uuid) -> Self {
        Digest::sha256(random.as_bytes()).into()
    }
}

/// A watermark, as recorded in the ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Watermark {
    /// The id that the watermark carries in the image.
    pub id: WatermarkId,
    /// Null if the name was erased.
    #[serde(rename = "for")]
    #[schema(required)]
    pub recipient: Option<Recipient>,
    /// Absent if the image had no name, or if the title was erased.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<Title>,
    /// The watermark key that made the copy.
    pub key: KeyId,
    /// Width of the watermarked image, in pixels.
    #[schema(minimum = 1)]
    pub width: u32,
    /// Height of the watermarked image, in pixels.
    #[schema(minimum = 1)]
    pub height: u32,
    /// `None` in format 3 and in responses. Read it with [`Record::signal`](super::Record::signal).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(ignore)]
    pub signal: Option<Signal>,
    /// The options that the copy was made with. Absent if the cluster still had format 3, as with
    /// version 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<MarkOptions>,
    /// Identifies the original whatever its metadata: a digest of its size, its orientation and its
    /// samples. Absent if the cluster still had a node of version 0.4.0 or older.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pixel_digest: Option<Digest>,
    /// The earlier copies that the image already contained when it was marked. Absent if there are
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 8)]
    pub parents: Vec<Parent>,
    /// A thumbnail in base64. A trace uses it to locate a crop within the image. Empty in
    /// responses.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(ignore)]
    pub thumbnail: String,
    /// `None` in responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(ignore, value_type = Option<Object>)]
    pub commitments: Option<Commitments>,
}

/// The options of a `mark` request that determine the copy. They hold no name, so an erasure does
/// not change them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MarkOptions {
    /// The requested format, which may be `auto`.
    pub format: CopyFormat,
    /// Absent if transparent areas were kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub background: Option<Background>,
    /// True if the copy may have a GPS position. False if it has only a colour profile and an
    /// orientation. Absent if it has the default metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_metadata: Option<bool>,
}

/// An earlier copy from which a copy was made. It holds no name, so an erasure does not change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Parent {
    /// The parent's watermark.
    pub id: WatermarkId,
    /// The parent's `cover_sha256`.
    pub image: Digest,
    /// The corners of the parent's image within this image, clockwise from the parent's top left.
    /// Each is `[x, y]` in hundredths of a pixel.
    #[schema(value_type = Vec<(i32, i32)>, min_items = 4, max_items = 4)]
    pub corners: [[i32; 2]; 4],
}

impl Parent {
    /// The most parents of one copy.
    pub const COUNT_MAX: usize = 8;
}

/// The commitments to a watermark's erasable fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commitments {
    recipient: Commitment,
    title: Commitment,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Commitment {
    /// The text is present. A missing title counts as the empty text.
    Salt(Digest),
    /// The text was erased.
    Sha256(Digest),
}

impl Commitments {
    /// Returns new salts. `random` must return a new random UUID on each call.
    pub fn generate(random: impl Fn() -> Uuid) -> Self {
        let salt = || Commitment::Salt(Digest::sha256(random().as_bytes()));
        Self { recipient: salt(), title: salt() }
    }
}

impl Commitment {
    /// Removes `text`, and replaces the salt with the hash. A forged text beside a hash stays, so
    /// that it breaks the chain.
    fn erase(&mut self, text: &mut Option<impl Into<String>>) {
        if let Self::Salt(salt) = self {
            let text = text.take().map(Into::into).unwrap_or_default();
            *self = Self::Sha256(Digest::sha256_parts([&salt.0, text.as_bytes()]));
        }
    }

    fn is_erased(self) -> bool {
        matches!(self, Self::Sha256(_))
    }
}

impl Watermark {
    /// Erases the recipient. Idempotent.
    pub fn erase_recipient(&mut self) {
        if let Some(commitments) = &mut self.commitments {
            commitments.recipient.erase(&mut self.recipient);
        }
    }

    /// Erases the title. Idempotent.
    pub fn erase_title(&mut self) {
        if let Some(commitments) = &mut self.commitments {
            commitments.title.erase(&mut self.title);
        }
    }

    /// Returns true if the title was erased, and false if it exists or never existed.
    pub fn is_title_erased(&self) -> bool {
        self.commitments.is_some_and(|commitments| commitments.title.is_erased())
    }

    /// Returns true if the recipient or the title was erased.
    pub fn has_erased_field(&self) -> bool {
        self.recipient.is_none() || self.is_title_erased()
    }

    /// Returns the recipient's name for a message, or a note that it was erased.
    pub fn display_recipient(&self) -> &str {
        self.recipient.as_ref().map_or("an erased recipient", Recipient::as_str)
    }

    /// Returns true if each erasable field has either its salt or its hash, as its state requires.
    pub(super) fn has_valid_commitments(&self) -> bool {
        self.commitments.is_some_and(|Commitments { recipient, title }| {
            recipient.is_erased() == self.recipient.is_none()
                && !(title.is_erased() && self.title.is_some())
        })
    }
}

/// The fields that one erasure removed from earlier records. It lists them by watermark id, because
/// a record id may change in a restore, and another ledger may use it for another person.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Erasure {
    /// The copies whose recipient was erased.
    pub recipients: Vec<WatermarkId>,
    /// The copies whose title was erased.
    pub titles: Vec<WatermarkId>,
}

impl Erasure {
    /// The most ids in each list. A larger erasure takes several records.
    pub const IDS_MAX: usize = 64;
}
