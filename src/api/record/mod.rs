//! The ledger's record of one embed or watermarked copy. It never contains the secret, its file
//! name or the passphrase. Begin with [`Record`].

mod invisible;
mod mark;
mod name;
mod search;

use serde::{Deserialize, Serialize};
use stegcluster_types::{Digest, Method, PdqHash, Signal};
use utoipa::ToSchema;

pub use self::invisible::{EscapedPath, classify_chars, escape_invisible, in_message, is_joiner};
pub use self::mark::{Commitments, Erasure, KeyId, MarkOptions, Parent, Watermark, WatermarkId};
pub(crate) use self::name::serialize_shown;
pub use self::name::{NameError, Person, Recipient, Title, folded};
pub use self::search::{NameSearch, Occurrence};
use stegcluster_types::display_as_json;

use crate::ident::{FORMAT_OLDEST, NodeName, RecordId, TokenName};

/// The last millisecond of the year 9999, where RFC 3339 ends.
pub const TIME_MS_MAX: u64 = 253_402_300_799_999;
/// The first format in which a watermark has the fields `signal` and `options`.
const FORMAT_WITH_OPTIONS: u32 = 4;
/// The first format in which a watermark has the field `pixel_digest`.
const FORMAT_WITH_PIXEL_DIGEST: u32 = 5;
/// Longest thumbnail, in characters of base64.
const THUMBNAIL_BYTES_MAX: usize = 16 * 1024;
/// Records do not tell smaller secrets apart by their size.
const SIZE_CLASS_BYTES_MIN: u64 = 1024;

/// Where a record was stored when it was acknowledged.
/// - `quorum`: On stable storage of a majority of the voters.
/// - `none`: Nowhere. A node in solo mode has made no record of an embed.
/// - `local`: On one node. Only records from the solo mode of version 0.3.0 or earlier have this.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum Durability {
    Quorum,
    #[default]
    None,
    Local,
}

display_as_json!(Durability);

/// One ledger entry. Immutable once committed, except that names can be erased.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Record {
    /// Unique in the ledger. A retry with the same id makes no second record.
    pub id: RecordId,
    /// Milliseconds since the Unix epoch, by the clock of the node that processed the embed.
    pub time_ms: u64,
    /// The node that processed the embed.
    pub node: NodeName,
    /// How the secret was embedded, or what else the record stands for.
    pub method: Method,
    /// An upper bound on the size of the secret: a power of two, at least 1,024. Version 0.1.0
    /// recorded the exact size. A watermarked copy has no secret; in a backup, a copy of format 3
    /// has the code of its signal here.
    pub secret_bytes: u64,
    /// Size of the cover file as uploaded (or of the node's default cover).
    pub cover_bytes: u64,
    /// Size of a watermarked copy. 0 for a stego image, unless version 0.1.0 made the record.
    pub stego_bytes: u64,
    /// SHA-256 of the cover file or the original. Without an image, that of no bytes.
    pub cover_sha256: Digest,
    /// SHA-256 of the stego image or the watermarked copy.
    pub stego_sha256: Digest,
    /// Where the record was stored when it was acknowledged.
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

/// A record whose fields are out of range or contradict each other.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("record {id} is invalid: {cause}")]
pub struct InvalidRecord {
    /// The id of the invalid record.
    pub id: RecordId,
    /// The rule that the record breaks.
    pub cause: &'static str,
}

impl Record {
    /// Returns a record without an image, made at `time_ms` (since the Unix epoch).
    pub fn blank(id: RecordId, node: NodeName, time_ms: u64) -> Self {
        let empty = Digest::sha256(b"");
        Self {
            id,
            time_ms: time_ms.min(TIME_MS_MAX),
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

    /// Returns true if the digests are those of images.
    pub fn has_image(&self) -> bool {
        !matches!(self.method, Method::None | Method::Erasure)
    }

    /// Returns the value of `secret_bytes` for a secret of this size.
    pub fn size_class(secret_bytes: u64) -> u64 {
        secret_bytes.max(SIZE_CLASS_BYTES_MIN).checked_next_power_of_two().unwrap_or(u64::MAX)
    }

    /// Returns what the watermark consists of, if the image has one. Format 3 has no field for
    /// that, and stores a code in `secret_bytes`.
    pub fn signal(&self) -> Option<Signal> {
        Some(match (self.mark.as_ref()?.signal, self.secret_bytes) {
            (Some(signal), _) => signal,
            (None, 0) => Signal::OneBand,
            (None, 1) => Signal::TwoBands,
            (None, _) => Signal::Strokes,
        })
    }

    /// Returns the oldest format that has all fields of this record. A node that reads only older
    /// formats would drop fields, and compute another hash chain.
    pub fn format(&self) -> u32 {
        match &self.mark {
            Some(mark) if mark.pixel_digest.is_some() => FORMAT_WITH_PIXEL_DIGEST,
            Some(mark) if mark.signal.is_some() || mark.options.is_some() => FORMAT_WITH_OPTIONS,
            _ => FORMAT_OLDEST,
        }
    }

    /// Returns true if the record lacks the exact sizes of its secret and its stego image. Only the
    /// embeds of version 0.1.0 have them.
    pub fn hides_sizes(&self) -> bool {
        self.has_image() && self.stego_bytes == 0
    }

    /// Returns the earlier copies from which this copy was made. Empty if it has no watermark.
    pub fn parents(&self) -> &[Parent] {
        self.mark.as_ref().map_or(&[], |mark| &mark.parents)
    }

    /// Returns the digests by which a listing finds this record: its original, its result, the
    /// originals of its parents, and its pixel digest. Empty if it has no image.
    pub fn images(&self) -> impl Iterator<Item = Digest> {
        let own =
            if self.has_image() { Some([self.cover_sha256, self.stego_sha256]) } else { None };
        let parents = self.parents().iter().map(|parent| parent.image);
        own.into_iter().flatten().chain(parents).chain(self.pixel_digest())
    }

    /// Returns [`Watermark::pixel_digest`].
    pub fn pixel_digest(&self) -> Option<Digest> {
        self.mark.as_ref()?.pixel_digest
    }

    /// Returns the id of the reference of a marked copy's original. That is its pixel digest, or
    /// the file's digest if the record has none.
    pub fn reference_id(&self) -> Option<Digest> {
        Some(self.mark.as_ref()?.pixel_digest.unwrap_or(self.cover_sha256))
    }

    /// Returns true for a marked copy whose recipient is not erased.
    pub fn has_recipient(&self) -> bool {
        self.mark.as_ref().is_some_and(|mark| mark.recipient.is_some())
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
    pub fn validate(&self) -> Result<(), InvalidRecord> {
        let require = |holds: bool, cause| {
            if holds { Ok(()) } else { Err(InvalidRecord { id: self.id.clone(), cause }) }
        };
        require(self.time_ms <= TIME_MS_MAX, "time_ms is after the year 9999")?;
        require(self.test_run.is_none(), "it is a test record")?;
        require(self.durability != Durability::None, "it was never acknowledged")?;
        let fits_method = self.mark.is_some() == (self.method == Method::Mark)
            && self.erasure.is_some() == (self.method == Method::Erasure)
            && (self.pdq.is_none() || self.has_image());
        require(fits_method, "its fields do not match its method")?;
        if let Some(mark) = &self.mark {
            require(mark.width > 0 && mark.height > 0, "its image has no pixels")?;
            require(mark.thumbnail.len() <= THUMBNAIL_BYTES_MAX, "its thumbnail is too large")?;
            require(mark.parents.len() <= Parent::COUNT_MAX, "it has too many parents")?;
            require(mark.parents.iter().all(|it| it.id != mark.id), "it is its own parent")?;
            if self.format() >= FORMAT_WITH_OPTIONS {
                let is_complete = mark.signal.is_some() && mark.options.is_some();
                require(is_complete, "it lacks its signal or its options")?;
                require(self.secret_bytes == 0, "it has both a signal and the code of one")?;
            }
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

    /// Returns true if both records describe the same embed by the same token. A client that
    /// repeats an embed with the same id gets the same image, but the time and the node may differ.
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
    use stegcluster_types::{Background, CopyFormat};

    use super::*;

    const OPTIONS: MarkOptions = MarkOptions {
        format: CopyFormat::Png,
        background: Some(Background::White),
        keep_metadata: Some(false),
    };

    /// Returns the JSON of the first copy in a backup that a release wrote.
    fn released_json() -> &'static str {
        let backup = include_str!("../../../tests/releases/0.1.0/backup.jsonl");
        backup.lines().find(|line| line.contains(r#""method":"mark""#)).unwrap()
    }

    fn copy(signal: Option<Signal>, options: Option<MarkOptions>) -> Record {
        let record: Record = serde_json::from_str(released_json()).unwrap();
        Record { mark: Some(Watermark { signal, options, ..record.mark.unwrap() }), ..record }
    }

    #[test]
    fn format_3_has_the_bytes_of_earlier_releases() {
        for (signal, code) in [(Signal::OneBand, 0), (Signal::TwoBands, 1), (Signal::Strokes, 2)] {
            let old = Record { secret_bytes: code, ..copy(None, None) };
            let expected = released_json()
                .replace(r#""secret_bytes":0"#, &format!(r#""secret_bytes":{code}"#));
            assert_eq!(serde_json::to_string(&old).unwrap(), expected);
            assert_eq!((old.signal(), old.format(), old.validate()), (Some(signal), 3, Ok(())));
        }
    }

    #[test]
    fn format_4_has_fields_that_the_chain_covers_and_an_erasure_keeps() {
        let new = copy(Some(Signal::Strokes), Some(OPTIONS));
        let json = serde_json::to_string(&new.redacted()).unwrap();
        let fields = r#""signal":"strokes","options":{"format":"png","background":"white","keep_metadata":false}"#;
        assert!(json.contains(fields) && json.contains(r#""secret_bytes":0"#), "{json}");
        assert_eq!((new.signal(), new.format()), (Some(Signal::Strokes), 4));
        assert_eq!(new.validate(), Ok(()));
        let other = copy(Some(Signal::Strokes), Some(MarkOptions::default()));
        assert_ne!(ChainHead::default().next(&new), ChainHead::default().next(&other));
        assert!(!new.is_same_embed(&other));
    }

    #[test]
    fn record_that_mixes_the_formats_is_invalid() {
        let signal = Some(Signal::TwoBands);
        let with_code = Record { secret_bytes: 2, ..copy(signal, Some(OPTIONS)) };
        for record in [copy(signal, None), copy(None, Some(OPTIONS)), with_code] {
            assert!(record.validate().unwrap_err().cause.contains("signal"), "{record:?}");
        }
    }
}
