//! Requests and responses for embed, extract, mark, capacity and records.

use serde::ser::Error as _;
use serde::{Deserialize, Serialize, Serializer};
use stegcluster_types::{
    Digest, EmbedSummary, Robustness, RobustnessCheck, Signal, Warning, display_as_json,
};
use utoipa::ToSchema;

use crate::ident::{NodeName, RecordId};
use crate::record::{Durability, Recipient, Record, TIME_MS_MAX, Title, is_joiner};

/// The request header with a client-chosen record id, which makes retries idempotent.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The header with which a mark asks for the copy that its recipient has already.
pub const EXISTING_COPY: &str = "x-existing-copy";
/// The header with which `mark` names the record that a manifest lists for this recipient, although
/// the record may have another address.
pub const LISTED_RECORD: &str = "x-listed-record";
/// The request header that makes a record a test record. Its value is the id of the run.
pub const TEST_RUN: &str = "x-test-run";
/// The header that carries a [`Durability`]: the required minimum in a request, and the achieved
/// level in an image response.
pub const DURABILITY: &str = "x-durability";
/// The request header with a client's random number for one attempt of a request. `/healthz` says
/// whether the node is working on the attempt with that number.
pub const ATTEMPT: &str = "x-attempt";
/// The request header with the id of the cluster that the client means. A node of another cluster
/// refuses the request.
pub const CLUSTER_ID: &str = "x-cluster-id";
/// The request header with the secret that seals the keys in a backup.
pub const BACKUP_SECRET: &str = "x-backup-secret";
/// The request header that leaves the references out of a backup, if it is `false`.
pub const BACKUP_REFERENCES: &str = "x-backup-references";

/// The code of the warning that a node in solo mode adds to each embed.
pub const NO_RECORD: &str = "no_record";

/// Response to `POST /api/v1/embed`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct EmbedResponse {
    /// The id of the request, and of its record.
    pub request_id: RecordId,
    /// The record in the ledger. Null from a node in solo mode, which makes none.
    #[schema(required)]
    pub record: Option<RecordView>,
    /// The node that did the work.
    pub node: NodeName,
    /// The method, the sizes and the warnings.
    #[serde(flatten)]
    pub summary: EmbedSummary,
    /// The stego image in standard base64.
    // The server adds this field after it has serialized the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(required, content_encoding = "base64", nullable = false)]
    pub stego_image_b64: Option<String>,
    /// Where the record was stored when the node responded.
    pub durability: Durability,
    /// True if the ledger already had a record with this id.
    pub replayed: bool,
    /// Present if the request has asked for it, unless the image has another size than the cover,
    /// or the node has too little memory to compare them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub changes: Option<Changes>,
}

/// Where a stego image differs from its cover.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Changes {
    /// A grey PNG in standard base64. Each pixel is the largest change of its colour samples.
    #[schema(content_encoding = "base64")]
    pub map_b64: String,
    /// The number of colour samples that differ.
    pub samples: u64,
    /// The PSNR of the colour samples. Null if none differs.
    pub psnr_db: Option<f64>,
}

/// Response to `POST /api/v1/extract`.
// No `Debug`: it would leak the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExtractResponse {
    /// A new id for this response. The ledger has no record with this id.
    pub request_id: RecordId,
    /// Size of the secret, before base64 encoding.
    pub recovered_size_bytes: u64,
    /// The media type, guessed from the content.
    pub recovered_mime: String,
    /// The file name, if one was embedded with the secret. The sender chose it. It has no
    /// directory, no invisible characters, and no leading dot or dash.
    #[schema(required)]
    pub recovered_name: Option<String>,
    /// What the user should know about the image.
    pub warnings: Vec<Warning>,
    /// The secret in standard base64.
    // The server adds this field after it has serialized the others.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required, content_encoding = "base64")]
    pub recovered_b64: String,
}

/// A ledger record as clients see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordView {
    /// The fields of the record itself.
    #[serde(flatten, serialize_with = "serialize_with_joiners")]
    pub record: Record,
    /// `record.time_ms` as RFC 3339, in UTC.
    #[schema(format = DateTime)]
    pub time: String,
    /// What the watermark consists of. Absent if the image has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<Signal>,
}

/// Serializes `record` with the joiners of its names, instead of the escapes that it stores.
fn serialize_with_joiners<S: Serializer>(
    record: &Record,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mark = record.mark.as_ref();
    let names = [
        ("for", mark.and_then(|mark| mark.recipient.as_ref()).map(Recipient::as_str)),
        ("title", mark.and_then(|mark| mark.title.as_ref()).map(Title::as_str)),
    ];
    let has_joiner = |name: Option<&str>| name.is_some_and(|name| name.contains(is_joiner));
    if !names.iter().any(|(_, name)| has_joiner(*name)) {
        return record.serialize(serializer);
    }
    let mut json = serde_json::to_value(record).map_err(S::Error::custom)?;
    for (field, name) in names.into_iter().filter(|(_, name)| has_joiner(*name)) {
        json["mark"][field] = name.into();
    }
    json.serialize(serializer)
}

impl RecordView {
    /// Returns true if `child` is a copy that was made from this copy.
    pub fn is_parent_of(&self, child: &Self) -> bool {
        let id = self.record.mark.as_ref().map(|mark| mark.id);
        child.record.parents().iter().any(|parent| Some(parent.id) == id)
    }
}

impl From<Record> for RecordView {
    /// Removes the thumbnail and the commitments, which only backups contain. Puts the signal of
    /// every format into one field.
    fn from(mut record: Record) -> Self {
        let signal = record.signal();
        if let Some(mark) = &mut record.mark {
            record.secret_bytes = 0;
            mark.signal = None;
            mark.thumbnail = String::new();
            mark.commitments = None;
        }
        let since_epoch = std::time::Duration::from_millis(record.time_ms.min(TIME_MS_MAX));
        let time = humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + since_epoch);
        Self { time: time.to_string(), signal, record }
    }
}

/// Response to `GET /api/test-runs/{run}/records`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TestRecordsResponse {
    /// One page of the run's records.
    pub records: Vec<RecordView>,
    /// The value of `after` for the next page, which may be empty. Null on the last page.
    #[schema(required)]
    pub next: Option<RecordId>,
}

/// Response to `POST /api/test-runs/{run}/end`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EndTestRunResponse {
    /// The number of records that were deleted.
    pub deleted: u64,
}

/// JSON response to `POST /api/v1/mark`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MarkResponse {
    /// The copy's record in the ledger.
    pub record: RecordView,
    /// Always `quorum`.
    pub durability: Durability,
    /// True if the ledger already had the record.
    pub replayed: bool,
    /// True if the request has asked for the existing copy, and this is that copy.
    #[serde(default)]
    pub existed: bool,
    /// `image/jpeg`, `image/png` or `image/webp`.
    #[schema(pattern = "^image/(jpeg|png|webp)$")]
    pub media_type: String,
    /// The verdict on how well the watermark survives changes to the copy.
    pub robustness: Robustness,
    /// The measurements behind `robustness`. If the first copy of an image passes them by a wide
    /// margin, further copies repeat its results.
    pub checks: Vec<RobustnessCheck>,
    /// Why the watermark is weak, and what the copy lacks.
    pub warnings: Vec<Warning>,
    /// Present if the request has the field `path`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_names: Option<CopyNames>,
    /// The watermarked image in standard base64.
    // The server adds this field after it has serialized the others.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(required, content_encoding = "base64")]
    pub image_b64: String,
}

/// The two names that `stegcluster mark` may give to a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyNames {
    /// For a directory with only this recipient's copies, such as `photo.jpg`.
    pub plain: String,
    /// For a place beside other recipients' copies, such as `photo.press.jpg`.
    pub with_recipient: String,
}

/// Response to `POST /api/delivery/image`: what a plan needs to know about an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageFacts {
    /// The SHA-256 of the file.
    pub sha256: Digest,
    /// The media type of its copies.
    pub media_type: String,
    /// True if the file is exactly a recorded copy.
    pub is_copy: bool,
    /// If it was made from a copy, its file name without that copy's recipient.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_name: Option<String>,
}

/// Response to `GET /api/v1/records`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordsResponse {
    /// Newest first. Records with the same time are in descending order of id.
    pub records: Vec<RecordView>,
    /// Pass this as `after` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<RecordId>,
    /// Number of all records on this node at the time of the read, regardless of filters.
    pub total: u64,
    /// How fresh this listing is.
    pub consistency: Consistency,
}

/// How fresh a read of the ledger must be.
/// - `linearizable`: Includes every record that a quorum acknowledged before the read began
///   (ReadIndex, Raft dissertation, section 6.4).
/// - `stale`: Includes only the records that this node has, which may be out of date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum Consistency {
    #[default]
    Linearizable,
    Stale,
}

display_as_json!(Consistency);
