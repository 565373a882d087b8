//! The methods, formats and capacities of steganography.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Digest, Warning, display_as_json};

/// The embedding method.
/// - `lsb`: Replaces the least significant bits, in order.
/// - `spread`: Only in the records and images of version 0.5.0 and older. It is read, but not
///   written.
/// - `adaptive`: Concentrates changes in textured regions (syndrome-trellis codes with HILL costs).
/// - `jpeg`: Changes DCT coefficients, and returns a JPEG (syndrome-trellis codes with J-UNIWARD
///   costs, or SI-UNIWARD for a cover in another format).
/// - `mark`: A watermarked copy without a secret. Only `/api/v1/mark` makes it.
/// - `none`: A record without an image, for benchmarks and drills. Only `/api/commit` makes it.
/// - `erasure`: Records that names were erased. Only `/admin/forget` makes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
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
            "adaptive" => Ok(Self::Adaptive),
            "jpeg" => Ok(Self::Jpeg),
            other => Err(format!("unknown method {other:?}; known: lsb, adaptive, jpeg")),
        }
    }
}

display_as_json!(Method);

/// The file format of a stego image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// The secret is in the pixels.
    Png,
    /// The secret is in the DCT coefficients.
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
    /// A JPEG if the cover is lossy and has no alpha channel, otherwise a PNG.
    #[default]
    Auto,
    /// A PNG, whatever the cover's format.
    Png,
    /// A JPEG, whatever the cover's format.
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
    /// Low bits used in each colour sample.
    #[schema(maximum = 4)]
    pub lsb_per_channel: u8,
    /// Size in bytes of the largest secret that fits even if it cannot be compressed.
    pub capacity_bytes: u64,
}

/// A cover's capacity with one method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MethodCapacity {
    /// The method that these sizes apply to.
    pub method: Method,
    /// Low bits used in each colour sample.
    #[schema(minimum = 1, maximum = 4)]
    pub bits: u8,
    /// Size in bytes of the largest secret that fits even if it cannot be compressed.
    pub capacity_bytes: u64,
    /// Size in bytes of the largest secret that is likely to evade machine-learning steganalysis,
    /// with a passphrase. 0 if no size is safe. Absent in error responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safe_bytes: Option<u64>,
    /// Why no size is safe, and what to do. Present only if `safe_bytes` is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_safe_size: Option<String>,
}

/// Response to `GET` and `POST /api/v1/capacity`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CapacityResponse {
    /// Capacity with the requested method and bits.
    #[serde(flatten)]
    pub cover: CoverInfo,
    /// The method that `capacity_bytes` applies to.
    pub method: Method,
    /// True if the capacity is for a secret with a passphrase.
    pub encrypted: bool,
    /// The capacity with each method, the hardest to detect first.
    pub methods: Vec<MethodCapacity>,
    /// True if the cover is a decompressed JPEG, in which changed pixels are easy to detect.
    pub was_jpeg: bool,
    /// Present if it was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub robust: Option<RobustCapacity>,
}

/// A cover's capacity for a secret that survives a messenger. The sizes are in bytes, for a secret
/// that cannot be compressed, and include its name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RobustCapacity {
    /// The largest secret that passed a simulated messenger, with a margin. 0 if none did.
    pub capacity_bytes: u64,
    /// The largest secret whose change is unlikely to be seen. Steganalysis detects any size.
    pub invisible_bytes: u64,
}

/// Describes a new stego image.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct EmbedSummary {
    /// The method that was used.
    pub method: Method,
    /// True if the secret survives a messenger. The method is then `jpeg`, as in the record, and
    /// `cover_info.capacity_bytes` considers only the cover's size.
    pub robust: bool,
    /// The dimensions of the cover, and its capacity with that method.
    pub cover_info: CoverInfo,
    /// Size of the secret before compression and encryption.
    pub secret_size_bytes: u64,
    /// The format of the stego image.
    pub format: Format,
    /// Risks of detection, and how the stego image differs from the cover in format or content.
    pub warnings: Vec<Warning>,
    /// Size of the stego image.
    pub payload_size_bytes: u64,
    /// SHA-256 of the stego image.
    pub sha256: Digest,
}
