//! The ledger's record of one embed or watermarked copy. It never contains the secret, its file
//! name or the passphrase. Begin with [`Record`].

mod mark;
mod name;

use std::fmt;
use std::str::FromStr;

use ring::digest::{Context, SHA256};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

pub use self::mark::{Commitments, Erasure, KeyId, Parent, Watermark, WatermarkId};
pub use self::name::{NameError, Recipient, Title, escape_invisible, is_invisible};
use crate::clock;
use crate::ident::{NodeName, RecordId, TokenName, display_as_json};

/// The last millisecond of the year 9999, where RFC 3339 ends.
pub const TIME_MS_MAX: u64 = 253_402_300_799_999;
/// Longest thumbnail, in characters of base64.
const THUMBNAIL_BYTES_MAX: usize = 16 * 1024;

/// A SHA-256 digest (FIPS 180-4), written as 64 lower-case hex digits.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, ToSchema)]
#[schema(value_type = String, pattern = "^[0-9a-f]{64}$")]
pub struct Digest(pub [u8; 32]);

/// The error from parsing an invalid [`Digest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a SHA-256 digest is 64 hex digits")]
pub struct DigestError;

impl Digest {
    /// Hashes `bytes`. Uses `ring`, which is nearly twice as fast as `sha2` on CPUs without SHA
    /// extensions.
    pub fn sha256(bytes: &[u8]) -> Self {
        Self::sha256_parts([bytes])
    }

    /// Returns the digest of all parts, concatenated.
    pub fn sha256_parts(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut sum = Context::new(&SHA256);
        parts.into_iter().for_each(|part| sum.update(part.as_ref()));
        Self(sum.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// Calls `read` with the hex digits. Avoids allocation, because every serialized record has two
    /// digests.
    fn with_hex<T>(&self, read: impl FnOnce(&str) -> T) -> T {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut hex = [0; 64];
        for (pair, byte) in hex.chunks_exact_mut(2).zip(self.0) {
            pair[0] = DIGITS[usize::from(byte >> 4)];
            pair[1] = DIGITS[usize::from(byte & 0xf)];
        }
        read(std::str::from_utf8(&hex).expect("hex digits are ASCII"))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with_hex(|hex| f.write_str(hex))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        let nibble = |digit: u8| char::from(digit).to_digit(16).ok_or(DigestError);
        if text.len() != 64 {
            return Err(DigestError);
        }
        let mut digest = [0; 32];
        for (byte, pair) in digest.iter_mut().zip(text.as_bytes().chunks_exact(2)) {
            *byte = (nibble(pair[0])? << 4 | nibble(pair[1])?) as u8;
        }
        Ok(Self(digest))
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.with_hex(|hex| serializer.serialize_str(hex))
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct HexVisitor;

        impl Visitor<'_> for HexVisitor {
            type Value = Digest;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&DigestError, f)
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Digest, E> {
                text.parse().map_err(E::custom)
            }
        }

        deserializer.deserialize_str(HexVisitor)
    }
}

/// A 256-bit PDQ perceptual hash. Hashes of similar images have a small Hamming distance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
pub struct PdqHash(pub Digest);

/// How durably a record is stored. In a response, this is the current level. In a stored record, it
/// is the level at the time the record was first acknowledged.
/// - `quorum`: On stable storage of a majority of the voters.
/// - `local`: On stable storage of one node in solo mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    Quorum,
    Local,
}

display_as_json!(Durability);

/// The embedding method.
/// - `lsb`: Replaces the least significant bits, in order.
/// - `spread`: Uses positions derived from a key. A value whose lowest bit is wrong changes by one
///   (LSB matching).
/// - `adaptive`: Concentrates changes in textured regions (syndrome-trellis codes with HILL costs).
/// - `jpeg`: Changes coefficients of a JPEG, and returns a JPEG (syndrome-trellis codes with
///   J-UNIWARD costs).
/// - `mark`: A watermarked copy without a secret. Only `/api/mark` makes it.
/// - `none`: A record without an image, for benchmarks and drills. Only `/api/commit` makes it.
/// - `erasure`: Records that names were erased. Only `/admin/forget` makes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Method {
    Lsb,
    Spread,
    Adaptive,
    Jpeg,
    Mark,
    None,
    Erasure,
}

impl FromStr for Method {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "lsb" => Ok(Self::Lsb),
            "spread" => Ok(Self::Spread),
            "adaptive" => Ok(Self::Adaptive),
            "jpeg" => Ok(Self::Jpeg),
            other => Err(format!("unknown method {other:?}; known: lsb, spread, adaptive, jpeg")),
        }
    }
}

display_as_json!(Method);

/// One ledger entry. Immutable once committed, except that names can be erased.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Record {
    pub id: RecordId,
    /// Milliseconds since the Unix epoch, by the clock of the node that processed the embed.
    pub time_ms: u64,
    /// The node that processed the embed.
    pub node: NodeName,
    pub method: Method,
    /// Size of the secret as uploaded.
    pub secret_bytes: u64,
    /// Size of the cover file as uploaded (or of the node's default cover).
    pub cover_bytes: u64,
    /// Size of the image returned.
    pub stego_bytes: u64,
    pub cover_sha256: Digest,
    pub stego_sha256: Digest,
    pub durability: Durability,
    /// The name of the token that the client used, if the node requires tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<TokenName>,
    /// The perceptual hash. Absent if there is no image, or if the image has too little detail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pdq: Option<PdqHash>,
    /// The watermark, if the image has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Watermark>,
    /// What was erased, if the method is `erasure`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure: Option<Erasure>,
    /// The benchmark or drill that made this test record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test_run: Option<RecordId>,
}

/// Identifies a record. Each test run has its own ids, apart from those of real records. Real
/// records sort first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordKey {
    pub test_run: Option<RecordId>,
    pub id: RecordId,
}

impl From<RecordId> for RecordKey {
    /// Returns the key of a real record.
    fn from(id: RecordId) -> Self {
        Self { test_run: None, id }
    }
}

/// A record whose fields are out of range or contradict each other.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("record {id} is invalid: {cause}")]
pub struct InvalidRecord {
    pub id: RecordId,
    pub cause: &'static str,
}

impl Record {
    /// Returns a record without an image, with the current time.
    pub fn blank(id: RecordId, node: NodeName) -> Self {
        let empty = Digest::sha256(b"");
        Self {
            id,
            time_ms: clock::unix_ms().min(TIME_MS_MAX),
            node,
            method: Method::None,
            secret_bytes: 0,
            cover_bytes: 0,
            stego_bytes: 0,
            cover_sha256: empty,
            stego_sha256: empty,
            durability: Durability::Quorum,
            by: None,
            pdq: None,
            mark: None,
            erasure: None,
            test_run: None,
        }
    }

    /// Returns the key under which the ledger and the journal store this record.
    pub fn key(&self) -> RecordKey {
        RecordKey { test_run: self.test_run.clone(), id: self.id.clone() }
    }

    /// Returns true if the digests are those of images.
    pub fn has_image(&self) -> bool {
        !matches!(self.method, Method::None | Method::Erasure)
    }

    /// Returns the earlier copies from which this copy was made. Empty if it has no watermark.
    pub fn parents(&self) -> &[Parent] {
        self.mark.as_ref().map_or(&[], |mark| &mark.parents)
    }

    /// Returns the digests by which a listing finds this record: its original, its result, and the
    /// originals of its parents. Empty if it has no image.
    pub fn images(&self) -> impl Iterator<Item = Digest> {
        let own = [self.cover_sha256, self.stego_sha256].into_iter().filter(|_| self.has_image());
        own.chain(self.parents().iter().map(|parent| parent.image))
    }

    /// Returns the record with its recipient and title erased. The hash chain covers this form.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut record = self.clone();
        if let Some(mark) = &mut record.mark {
            mark.erase_recipient();
            mark.erase_title();
        }
        record
    }

    /// Checks a record that comes from outside the cluster.
    ///
    /// # Errors
    /// No node could have made this record.
    pub fn validate(&self) -> Result<(), InvalidRecord> {
        let require = |holds: bool, cause| {
            holds.then_some(()).ok_or_else(|| InvalidRecord { id: self.id.clone(), cause })
        };
        require(self.time_ms <= TIME_MS_MAX, "time_ms is after the year 9999")?;
        require(self.test_run.is_none(), "it is a test record")?;
        let fits_method = self.mark.is_some() == (self.method == Method::Mark)
            && self.erasure.is_some() == (self.method == Method::Erasure)
            && (self.pdq.is_none() || self.has_image());
        require(fits_method, "its fields do not match its method")?;
        if let Some(mark) = &self.mark {
            require(mark.width > 0 && mark.height > 0, "its image has no pixels")?;
            require(mark.thumbnail.len() <= THUMBNAIL_BYTES_MAX, "its thumbnail is too large")?;
            require(mark.parents.len() <= Parent::COUNT_MAX, "it has too many parents")?;
            require(mark.parents.iter().all(|it| it.id != mark.id), "it is its own parent")?;
            let cause = "its commitments are missing or wrong; only a backup has them";
            require(mark.has_valid_commitments(), cause)?;
        }
        if let Some(Erasure { recipients, titles }) = &self.erasure {
            let ids = recipients.len().max(titles.len());
            require(ids <= Erasure::IDS_MAX, "it erases too many records")?;
        }
        Ok(())
    }

    /// Returns this record's id with `.LABEL-` and 16 hex digits appended, shortened if necessary.
    /// The digits depend on the whole id and on `seed`. `label` is a short ASCII word.
    pub fn derived_id(&self, label: &'static str, seed: &str) -> RecordId {
        let id = self.id.as_str();
        let hash = Digest::sha256_parts([id, " ", seed]).to_string();
        let suffix = format!(".{label}-{}", &hash[..16]);
        // Ids are ASCII, so any byte offset is a char boundary.
        let base = &id[..id.len().min(RecordId::LENGTH_MAX - suffix.len())];
        format!("{base}{suffix}").parse().expect("a short enough id with ASCII added")
    }

    /// Returns the record under the id that it gets if another token has used its idempotency key.
    #[must_use]
    pub fn scoped_to_token(self) -> Self {
        let token = self.by.as_ref().map_or("", TokenName::as_str);
        Self { id: self.derived_id("token", token), ..self }
    }

    /// Returns true if both records describe the same embed by the same token. A client that repeats
    /// an embed with the same id gets the same image, but the time and the node may differ.
    pub fn is_same_embed(&self, other: &Self) -> bool {
        fn key(record: &Record) -> impl PartialEq + '_ {
            let Record { id, method, secret_bytes, cover_bytes, stego_bytes, .. } = record;
            let digests = (record.cover_sha256, record.stego_sha256);
            (id, method, secret_bytes, cover_bytes, stego_bytes, digests, &record.by)
        }
        key(self) == key(other)
            && (self.mark == other.mark || self.redacted().mark == other.redacted().mark)
    }
}

/// The length and last hash of the ledger's hash chain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChainHead {
    /// How many records the chain has.
    pub records: u64,
    /// All zeros for an empty ledger.
    pub hash: Digest,
}

impl ChainHead {
    /// Returns the head after one more record. Hashes the JSON of [`Record::redacted`], so an
    /// erasure changes no head.
    #[must_use]
    pub fn next(&self, record: &Record) -> Self {
        let json = serde_json::to_vec(&record.redacted()).expect("a record is plain data");
        Self { records: self.records + 1, hash: Digest::sha256_parts([&self.hash.0[..], &json]) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_round_trips_as_hex() {
        let digest = Digest::sha256(b"abc");
        let text = digest.to_string();
        // The example from FIPS 180-4.
        assert_eq!(text, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(text.parse(), Ok(digest));
        assert_eq!(text.to_uppercase().parse(), Ok(digest));
        for wrong in ["xyz", &text[1..], &text.replace('b', "g"), &text.replace("ba", "+a")] {
            assert_eq!(wrong.parse::<Digest>(), Err(DigestError));
        }
        let json = serde_json::to_string(&digest).unwrap();
        assert_eq!(json, format!("\"{text}\""));
        assert_eq!(serde_json::from_str::<Digest>(&json).unwrap(), digest);
        let error = serde_json::from_str::<Digest>("\"xyz\"").unwrap_err().to_string();
        assert!(error.starts_with("a SHA-256 digest is 64 hex digits"), "{error}");
    }
}
