//! Results of steganalysis, and what an embed changed in its cover.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The result of one estimator: the estimated fraction of samples whose lowest bit carries a
/// payload bit. 0 means none and 1 means all; because of noise, an estimate may be slightly below 0
/// or above 1.
///
/// The estimators assume that the payload overwrote the lowest bits (LSB replacement). Only about
/// half of the overwritten bits changed, because the others already had the right value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Estimate {
    /// The mean of `channels`.
    pub rate: f64,
    /// The rate of each channel: red, green, blue, or a single grey.
    pub channels: Vec<f64>,
}

/// The results of all estimators for one picture.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Estimates {
    /// Sample pair analysis (Dumitrescu, Wu, Wang 2003).
    pub sample_pairs: Estimate,
    /// RS analysis (Fridrich, Goljan, Du 2001).
    pub rs: Estimate,
    /// Weighted stego image (Fridrich, Goljan 2004; Ker, Böhme 2008).
    pub ws: Estimate,
    /// The standard error of `ws.rate`, estimated from the picture itself. 1 if no sample is
    /// usable.
    #[schema(minimum = 0, maximum = 1)]
    pub ws_error: f64,
    /// The fraction of the picture that is filled by a payload that starts in the first row (Ker,
    /// Böhme 2008, on sequential embedding). 0 if no such part stands out from the noise, or if
    /// that part is not full.
    #[schema(minimum = 0, maximum = 1)]
    pub ws_from_top: f64,
    pub verdict: Verdict,
    /// The estimated fraction of samples that carry a payload bit, if the verdict is `found`. It is
    /// `ws_from_top` if the payload starts at the top, otherwise the rate of `ws`.
    #[schema(required)]
    pub likely_rate: Option<f64>,
}

/// A summary of the estimates for people who are not experts.
/// - `nothing`: No estimate is higher than in pictures without a payload. This does not prove that
///   the image is clean: these estimators cannot detect changes by plus or minus one.
/// - `doubtful`: Some estimates are too high for a clean picture, but the others do not agree.
/// - `found`: The lowest bits were overwritten.
/// - `unreadable`: The picture has too few usable samples or too much noise for an estimate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Nothing,
    Doubtful,
    Found,
    Unreadable,
}

/// The output of `stegcluster analyze` for one file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Analysis {
    /// Pixels.
    pub width: u32,
    /// Pixels.
    pub height: u32,
    /// Colour channels: 1 or 3. Alpha is ignored.
    pub channels: u8,
    /// 8 or 16.
    pub bits_per_sample: u8,
    /// True if the file is no JPEG, but its samples were decoded from one.
    pub was_jpeg: bool,
    pub estimates: Estimates,
}

/// The changes that an embed made to its cover, and whether they can be detected.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Quality {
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
    pub before: Estimates,
    /// Estimates for the stego image.
    pub after: Estimates,
    /// Advice for the user, in sentences.
    pub advice: Vec<String>,
}
