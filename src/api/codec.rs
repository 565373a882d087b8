//! Requests and responses for embed, extract, mark, capacity and records.

use std::str::FromStr;

use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::analysis::StegoQuality;
use crate::ident::{NodeName, RecordId, display_as_json};
use crate::record::{Digest, Durability, Method, Recipient, Record, TIME_MS_MAX};

/// The request header with a client-chosen record id, which makes retries idempotent.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The request header that makes a record a test record. Its value is the id of the run.
pub const TEST_RUN: &str = "x-test-run";
/// The header that carries a [`Durability`]: the required minimum in a request, and the achieved
/// level in an image response.
pub const DURABILITY: &str = "x-durability";

/// The response header that estimates how long a large image request would be queued on this node,
/// in milliseconds. Sent with successful embed, extract, mark and trace responses.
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
    pub fn for_method(method: Method) -> Self {
        if method == Method::Jpeg { Self::Jpeg } else { Self::Png }
    }

    /// Returns the value for `Content-Type`.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::Png => "image/png",
            Self::Jpeg => "image/jpeg",
        }
    }
}

/// The requested format of a stego image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum OutputFormat {
    /// A JPEG if the cover is one, otherwise a PNG.
    #[default]
    Auto,
    Png,
    Jpeg,
}

impl FromStr for OutputFormat {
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

display_as_json!(OutputFormat);

/// The dimensions and capacity of a cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CoverInfo {
    /// Width in pixels.
    pub width: u32,
    /// Height in pixels.
    pub height: u32,
    /// Number of colour channels that carry payload. Excludes alpha.
    pub channels: u8,
    #[schema(maximum = 4)]
    pub lsb_per_channel: u8,
    /// Size in bytes of the largest secret that fits even if it cannot be compressed.
    pub capacity_bytes: u64,
}

/// A cover's capacity with one method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MethodCapacity {
    pub method: Method,
    /// Low bits used in each colour sample.
    #[schema(minimum = 1, maximum = 4)]
    pub bits: u8,
    /// Size in bytes of the largest secret that fits even if it cannot be compressed.
    pub capacity_bytes: u64,
    /// Size in bytes of the largest secret that is likely to evade machine-learning steganalysis.
    /// Only known for the `jpeg` method.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safe_bytes: Option<u64>,
}

/// Response to `GET` and `POST /api/capacity`.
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
    /// True if the cover is a decompressed JPEG, in which changed pixels are easy to detect.
    pub was_jpeg: bool,
}

/// Response to `POST /api/embed`.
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
    /// Risks of detection, and how the stego image differs from the cover in format or content.
    pub warnings: Vec<String>,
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
    /// Present if a quality report was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quality: Option<StegoQuality>,
}

/// Response to `POST /api/extract`.
// No `Debug`: it would leak the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExtractResponse {
    /// A new id for this response. The ledger has no record with this id.
    pub request_id: RecordId,
    pub recovered_size_bytes: u64,
    /// The media type, guessed from the content.
    pub recovered_mime: String,
    /// The original file name, if it was embedded with the secret. Untrusted input.
    #[schema(required)]
    pub recovered_name: Option<String>,
    /// The secret in standard base64.
    // The server adds this field after it has serialized the others.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required, content_encoding = "base64")]
    pub recovered_b64: String,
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
    /// Removes the thumbnail and the commitments, which only backups contain.
    fn from(mut record: Record) -> Self {
        if let Some(mark) = &mut record.mark {
            (mark.thumbnail, mark.commitments) = (String::new(), None);
        }
        let since_epoch = std::time::Duration::from_millis(record.time_ms.min(TIME_MS_MAX));
        let time = humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + since_epoch);
        Self { time: time.to_string(), record }
    }
}

/// Response to `GET /api/test-runs/{run}/records`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TestRecordsResponse {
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

/// The requested format of a watermarked copy.
/// - `auto`: A JPEG stays a JPEG. Other lossy images become a JPEG or WebP of at most twice their
///   size, and lossless images a PNG.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum CopyFormat {
    #[default]
    Auto,
    #[serde(alias = "jpg")]
    Jpeg,
    Png,
    WebP,
}

/// The colour behind the transparent pixels of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Background {
    White,
    Black,
}

impl FromStr for CopyFormat {
    type Err = serde::de::value::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::deserialize(text.into_deserializer())
    }
}

impl FromStr for Background {
    type Err = serde::de::value::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::deserialize(text.into_deserializer())
    }
}

/// A simulated change of a watermarked copy.
/// - `none`: The copy as a viewer shows it.
/// - `upload`: Scaled to 1,080 pixels on the long side, and saved as a JPEG of quality 70.
/// - `brightness`: Made 5 % brighter or darker, whichever clips more pixels, and saved as a JPEG of
///   quality 90.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Attack {
    None,
    Upload,
    Brightness,
}

/// How well the watermark can be read after one attack.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RobustnessCheck {
    pub attack: Attack,
    /// Present for a transparent image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub background: Option<Background>,
    /// The correlation with the periodic pattern or with the fingerprint, whichever is lower, in
    /// standard deviations of the noise.
    #[schema(minimum = 0)]
    pub score: f32,
    /// True if the score is at least 10, which is enough to trace the copy.
    pub detected: bool,
}

/// The verdict on a watermarked copy.
/// - `strong`: The watermark survived every check.
/// - `weak`: The watermark is readable, but it failed a check, or the image is small. A warning
///   says why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Robustness {
    Strong,
    Weak,
}

display_as_json!(CopyFormat);
display_as_json!(Background);
display_as_json!(Robustness);

/// JSON response to `POST /api/mark`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MarkResponse {
    pub record: RecordView,
    /// Whether a quorum or only one node acknowledged the record.
    pub durability: Durability,
    /// True if the ledger already had the record.
    pub replayed: bool,
    /// `image/jpeg`, `image/png` or `image/webp`.
    #[schema(pattern = "^image/(jpeg|png|webp)$")]
    pub media_type: String,
    pub robustness: Robustness,
    /// The measurements behind `robustness`. If the first copy of an image passes them by a wide
    /// margin, further copies repeat its results.
    pub checks: Vec<RobustnessCheck>,
    /// Why the watermark is weak, and what the copy lacks.
    pub warnings: Vec<String>,
    /// The watermarked image in standard base64.
    // The server adds this field after it has serialized the others.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(required, content_encoding = "base64")]
    pub image_b64: String,
}

/// Returns the default name of a watermarked copy: `photo.press.jpg` for `photo.jpg` and `press`.
/// In the recipient's name, characters that file systems or shells may not accept become `_`.
pub fn copy_name(file_name: &str, recipient: &Recipient, media_type: &str) -> String {
    const RECIPIENT_CHARS_MAX: usize = 48;
    let name = file_name.rsplit(['/', '\\']).next().unwrap_or_default();
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    let is_jpeg = ["jpg", "jpeg", "jpe", "jfif"].contains(&extension.to_ascii_lowercase().as_str());
    let extension = match media_type {
        "image/jpeg" if is_jpeg => extension,
        "image/jpeg" => "jpg",
        "image/webp" => "webp",
        _ => "png",
    };
    let safe = |c: char| if c.is_alphanumeric() || "-_.@+".contains(c) { c } else { '_' };
    let recipient: String =
        recipient.as_str().chars().take(RECIPIENT_CHARS_MAX).map(safe).collect();
    format!("{stem}.{recipient}.{extension}")
}

/// Response to `GET /api/records`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordsResponse {
    /// Newest first. Records with the same time are in descending order of id.
    pub records: Vec<RecordView>,
    /// Pass this as `after` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<RecordId>,
    /// Number of all records on this node at the time of the read, regardless of filters.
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
