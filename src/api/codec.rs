//! Requests and answers for embed, extract, mark, trace, capacity and records.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::analysis::Quality;
use crate::ident::{NodeName, RecordId, display_as_json};
use crate::record::{Digest, Durability, MarkId, Method, Record};

/// The request header that carries a client's own record id.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// A header of requests and answers. In a request, `quorum` means: do not acknowledge a record that
/// only one node has stored. In an answer that is a picture, `quorum` or `local` says whether a
/// quorum or only one node has stored its record.
pub const DURABILITY: &str = "x-durability";

/// The answer header that says how busy the node is: how many milliseconds a large job would have
/// to wait for a codec thread. Only successful embeds, extracts, marks and traces return it.
pub const BUSY_MS: &str = "x-busy-ms";

/// The file format of a stego image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    Png,
    Jpeg,
}

impl Format {
    /// Returns the format of a stego image that was made with this method.
    pub fn of(method: Method) -> Self {
        if method == Method::Jpeg { Self::Jpeg } else { Self::Png }
    }

    pub fn media_type(self) -> &'static str {
        match self {
            Self::Png => "image/png",
            Self::Jpeg => "image/jpeg",
        }
    }
}

/// The format that a client asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum WantedFormat {
    /// A JPEG if the cover is one, otherwise a PNG.
    #[default]
    Auto,
    Png,
    Jpeg,
}

impl FromStr for WantedFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "png" => Ok(Self::Png),
            "jpeg" | "jpg" => Ok(Self::Jpeg),
            other => Err(format!("unknown format {other:?}; known: auto, png, jpeg")),
        }
    }
}

display_as_json!(WantedFormat);

/// The size of a cover, and how much it can carry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CoverInfo {
    /// Pixels.
    pub width: u32,
    /// Pixels.
    pub height: u32,
    /// Colour channels, which all carry payload. Alpha never does.
    pub channels: u8,
    #[schema(maximum = 4)]
    pub lsb_per_channel: u8,
    /// Size in bytes of the largest secret that fits even if it cannot be compressed.
    pub capacity_bytes: u64,
}

/// How much a cover can carry with one method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MethodCapacity {
    pub method: Method,
    /// Low bits used in each colour sample.
    #[schema(minimum = 1, maximum = 4)]
    pub bits: u8,
    /// Size in bytes of the largest secret that fits even if it cannot be compressed.
    pub capacity_bytes: u64,
    /// Size in bytes of the largest secret that trained detectors hardly find. Only known for the
    /// method `jpeg`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safe_bytes: Option<u64>,
}

/// Answer to `GET` and `POST /api/capacity`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CapacityResponse {
    /// Capacity with the requested method and bits.
    #[serde(flatten)]
    pub cover: CoverInfo,
    pub method: Method,
    /// True if the capacity is for a secret with a passphrase.
    pub encrypted: bool,
    /// The capacity with each method, the hardest to detect first.
    pub methods: Vec<MethodCapacity>,
    /// True if the cover is no JPEG now, but was decoded from one. Changed pixels are then easy to
    /// detect.
    pub was_jpeg: bool,
}

/// Answer to `POST /api/embed`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct EmbedResponse {
    /// The record's id.
    pub request_id: RecordId,
    /// The node that did the work.
    pub node: NodeName,
    pub method: Method,
    pub cover_info: CoverInfo,
    pub secret_size_bytes: u64,
    /// The format of the stego image.
    pub format: Format,
    /// A warning, or the reason why the stego image has a different format than the cover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Size of the stego image.
    pub payload_size_bytes: u64,
    /// The stego image in standard base64.
    // The server adds this field after it has serialized the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(required, content_encoding = "base64", nullable = false)]
    pub stego_image_b64: Option<String>,
    pub durability: Durability,
    /// SHA-256 of the stego image.
    pub sha256: Digest,
    /// True if the ledger already had a record with this id.
    pub replayed: bool,
    /// Present if the client asked for a quality report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quality: Option<Quality>,
}

/// Answer to `POST /api/extract`.
// `Debug` does not show the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExtractResponse {
    /// A new id for this answer. The ledger has no record with this id.
    pub request_id: RecordId,
    pub recovered_size_bytes: u64,
    /// The media type, guessed from the content.
    pub recovered_mime: String,
    /// The original file name, if it was hidden with the secret. Do not trust it: the sender may
    /// have chosen any name.
    #[schema(required)]
    pub recovered_name: Option<String>,
    /// The secret in standard base64.
    // The server adds this field after it has serialized the others.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required, content_encoding = "base64")]
    pub recovered_b64: String,
}

impl std::fmt::Debug for ExtractResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExtractResponse")
            .field("request_id", &self.request_id)
            .field("recovered_size_bytes", &self.recovered_size_bytes)
            .finish_non_exhaustive()
    }
}

/// A ledger record as clients see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordView {
    #[serde(flatten)]
    pub record: Record,
    /// `record.time_ms` as RFC 3339, in UTC.
    #[schema(format = DateTime)]
    pub time: String,
}

impl From<Record> for RecordView {
    fn from(record: Record) -> Self {
        let since_epoch = std::time::Duration::from_millis(record.time_ms);
        let time = humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + since_epoch);
        Self { time: time.to_string(), record }
    }
}

/// Answer to `POST /api/mark`, if the client asks for JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MarkResponse {
    pub record: RecordView,
    /// Whether a quorum or only one node acknowledged the record.
    pub durability: Durability,
    /// True if the ledger already had the record.
    pub replayed: bool,
    /// `image/jpeg` or `image/png`.
    #[schema(pattern = "^image/(jpeg|png)$")]
    pub media_type: String,
    /// Sentences about what may weaken the mark.
    pub warnings: Vec<String>,
    /// The marked picture in standard base64.
    // The server adds this field after it has serialized the others.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(required, content_encoding = "base64")]
    pub picture_b64: String,
}

/// How a picture was found.
/// - `exact`: The file is unchanged.
/// - `mark`: The picture has an invisible mark of this cluster.
/// - `looks_like`: The picture has no mark, but looks like pictures in the ledger. This proves
///   nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Match {
    Exact,
    Mark,
    LooksLike,
    None,
}

/// Answer to `POST /api/trace`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TraceResponse {
    /// SHA-256 of the picture that was sent.
    pub sha256: Digest,
    #[serde(rename = "match")]
    pub matched: Match,
    /// The records that match. Only `looks_like` can give several, the most similar first. Empty if
    /// the record of a mark is not in this ledger.
    pub records: Vec<RecordView>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<MarkId>,
    /// The probability that a picture without a mark gives such a match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 0, maximum = 1)]
    pub chance: Option<f64>,
    /// How the marked picture was changed. Absent without a mark, or without its record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view: Option<TraceView>,
}

/// How a marked picture was changed before it was found.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TraceView {
    /// The share of the marked picture's area that is left, 0 to 1.
    #[schema(minimum = 0, maximum = 1)]
    pub part: f64,
    /// The size of details in the found picture: 0.5 means half as wide and high as in the marked
    /// picture.
    #[schema(minimum = 0)]
    pub scale: f64,
    /// By how many degrees the stored pixels were turned clockwise, -180 to 180. Cameras may store
    /// a photograph on its side, and programs that save it again often turn it upright.
    pub degrees: f64,
    /// True if the picture was mirrored left to right, before it was turned.
    pub mirrored: bool,
    /// How much more the width was scaled than the height: 1 if both were scaled equally.
    #[schema(minimum = 0)]
    pub aspect: f64,
    /// The corners of the found picture as viewers show it, in stored pixels of the marked picture:
    /// top left, top right, bottom right, bottom left. They lie outside the marked picture if
    /// something was added around it, as in a screenshot. Absent if they are not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<(f64, f64)>>, min_items = 4, max_items = 4)]
    pub corners: Option<[[f64; 2]; 4]>,
}

/// Answer to `GET /api/records`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordsResponse {
    /// Ordered by id. For ids that the service creates, this is the order of time.
    pub records: Vec<RecordView>,
    /// Pass this as `after` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<RecordId>,
    /// Number of all records on this node at the time of the read.
    pub total: u64,
    pub consistency: Consistency,
}

/// How fresh a read of the ledger must be.
/// - `linearizable`: Includes every record that a quorum acknowledged before the read began
///   (ReadIndex, Raft dissertation, section 6.4).
/// - `stale`: Includes only the records that this node has, which may be out of date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    #[default]
    Linearizable,
    Stale,
}

display_as_json!(Consistency);
