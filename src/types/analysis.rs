//! Steganalysis results and embed quality reports.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An estimated embedding rate: the fraction of samples whose LSB carries a payload bit. Noise may
/// put it slightly outside 0 to 1.
///
/// The estimators assume LSB replacement, which changes about half of the samples that it uses.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RateEstimate {
    /// The mean of `channels`.
    pub rate: f64,
    /// The rate of each channel: red, green, blue, or a single grey.
    pub channels: Vec<f64>,
}

/// The results of all estimators for one image.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RateEstimates {
    /// Sample pair analysis (Dumitrescu, Wu, Wang 2003).
    pub sample_pairs: RateEstimate,
    /// RS analysis (Fridrich, Goljan, Du 2001).
    pub rs: RateEstimate,
    /// Weighted stego image (Fridrich, Goljan 2004; Ker, Böhme 2008).
    pub ws: RateEstimate,
    /// The standard error of `ws.rate`, estimated from the image itself. It is 1 if the image has
    /// no usable samples.
    #[schema(minimum = 0, maximum = 1)]
    pub ws_error: f64,
    /// The fraction of the image that a sequential payload fills, starting at the first row (Ker,
    /// Böhme 2008). 0 if no fully embedded region is detected.
    #[schema(minimum = 0, maximum = 1)]
    pub ws_from_top: f64,
    /// True if the image has a secret that can be extracted without a passphrase.
    pub extractable: bool,
    pub verdict: Verdict,
    /// The estimated fraction of samples that carry a payload bit, if the estimators found one. It is
    /// `ws_from_top` if the payload starts at the top, otherwise the rate of `ws`.
    #[schema(required)]
    pub likely_rate: Option<f64>,
}

/// A summary of the estimates.
/// - `nothing`: No estimate is higher than in images without a payload. This does not prove that
///   the image is clean: it may have a secret with a passphrase, or one from another program.
/// - `doubtful`: Some estimates are too high for a clean image, but the others do not agree.
/// - `found`: The lowest bits were overwritten, or the image is `extractable`.
/// - `unreadable`: The image has too few usable samples or too much noise for an estimate.
/// - `unknown`: The image is a JPEG, or has another lossy format, and is not `extractable`. The
///   estimates say nothing about it, because they only look at the low bits of pixels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Nothing,
    Doubtful,
    Found,
    Unreadable,
    Unknown,
}

/// The output of `stegcluster analyze` for one file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Analysis {
    /// Width in pixels.
    pub width: u32,
    /// Height in pixels.
    pub height: u32,
    /// Colour channels: 1 or 3. Alpha is ignored.
    pub channels: u8,
    /// 8 or 16.
    pub bits_per_sample: u8,
    /// True if the file is not a JPEG, but its samples were decoded from one.
    pub was_jpeg: bool,
    pub estimates: RateEstimates,
}

/// The changes that an embed made to its cover, and whether they can be detected.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StegoQuality {
    /// Colour samples that differ between cover and stego image.
    pub changed_samples: u64,
    /// `changed_samples` divided by the number of colour samples.
    #[schema(minimum = 0, maximum = 1)]
    pub changed_fraction: f64,
    /// Peak signal-to-noise ratio of the colour samples in dB: `10 log10(max² / mse)`, where `max`
    /// is 255 or 65535. Null if nothing changed.
    #[schema(required)]
    pub psnr_db: Option<f64>,
    /// Payload bits per pixel.
    #[schema(minimum = 0)]
    pub bits_per_pixel: f64,
    /// Estimates for the cover.
    pub before: RateEstimates,
    /// Estimates for the stego image.
    pub after: RateEstimates,
    /// Human-readable advice.
    pub advice: Vec<String>,
}
