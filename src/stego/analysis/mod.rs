//! Steganalysis: detects least significant bit (LSB) replacement and our own unencrypted payloads,
//! and measures embedding distortion.
//!
//! The estimators are independent of our payload format. [`analyze`] runs them all; each has its
//! own file with its formulas and source.

mod plane;
mod quadratic;
mod quality;
mod rs;
mod sample_pairs;
#[cfg(test)]
mod tests;
mod verdict;
mod ws;

pub use stegcluster_types::analysis::{
    Analysis, RateEstimate, RateEstimates, StegoQuality, Verdict,
};

pub(crate) use self::quality::compare_decoded;
pub use self::quality::{ChangeMap, changes, compare};

use stegcluster_imaging::decode::{Image, ImageFile, is_jpeg};
use stegcluster_imaging::{ImageError, jpeg_artifacts};

use self::plane::Plane;
use crate::{Codec, CoverCache, StegoError};

/// What an analysis that finds nothing does not rule out.
pub const NEGATIVE_RESULT_CAVEAT: &str = "Finding nothing does not prove that an image is clean. It \
    may have a secret with a passphrase, or one from another program. A trained detector or a \
    comparison with the cover may still reveal it.";

/// Decodes an image file and estimates its LSB embedding rate, in time linear in the number of
/// samples. Also tries to extract a secret without a passphrase.
///
/// # Errors
/// If the image cannot be decoded.
pub fn analyze(file: &[u8]) -> Result<Analysis, ImageError> {
    let source = ImageFile::open(file)?;
    let is_lossy = source.is_lossy();
    let image = source.decode()?;
    let shape = image.shape;
    let was_jpeg = !is_jpeg(file) && jpeg_artifacts::was_jpeg(&image);
    let mut estimates = estimates(&image);
    drop(image);
    if is_lossy {
        withdraw_verdict(&mut estimates);
    }
    try_extraction(file, &mut estimates);
    Ok(Analysis {
        width: shape.width,
        height: shape.height,
        channels: shape.colours,
        bits_per_sample: shape.sample_bytes * 8,
        was_jpeg,
        estimates,
    })
}

/// Says that the estimates of a lossy image prove nothing. Its secret would be in the coefficients.
fn withdraw_verdict(estimates: &mut RateEstimates) {
    estimates.verdict = Verdict::Unknown;
    estimates.likely_rate = None;
}

/// Updates the `estimates` of `file` if it has a secret that needs no passphrase.
fn try_extraction(file: &[u8], estimates: &mut RateEstimates) {
    let Ok(image) = ImageFile::open(file) else { return };
    // Grant no memory: a payload is verified before it is decompressed.
    let result = Codec::new(CoverCache::new(0)).extract_from_file(image, None, &mut |_| false);
    if let Ok(_) | Err(StegoError::OutOfMemory | StegoError::UnsupportedVersion { .. }) = result {
        estimates.extractable = true;
        estimates.verdict = Verdict::Found;
    }
}

/// Runs each estimator on each colour channel.
pub(crate) fn estimates(image: &Image) -> RateEstimates {
    let mut sample_pairs = Vec::new();
    let mut rs = Vec::new();
    let mut ws = Vec::new();
    let mut residuals = Vec::new();
    for channel in 0..usize::from(image.shape.colours) {
        stegcluster_imaging::cancel::checkpoint();
        let plane = Plane::from_channel(image, channel);
        sample_pairs.push(sample_pairs::rate(&plane));
        rs.push(rs::rate(&plane));
        let rows = ws::rows(&plane);
        ws.push(ws::rate(&rows));
        residuals.push(rows);
    }
    let mut estimates = RateEstimates {
        sample_pairs: combine(sample_pairs),
        rs: combine(rs),
        ws: combine(ws),
        ws_error: mean(&residuals.iter().map(|rows| ws::std_error(rows)).collect::<Vec<_>>()),
        ws_from_top: ws::sequential_rate(&residuals),
        extractable: false,
        verdict: Verdict::Nothing,
        likely_rate: None,
    };
    (estimates.verdict, estimates.likely_rate) = verdict::classify(&estimates);
    estimates
}

fn combine(channels: Vec<f64>) -> RateEstimate {
    RateEstimate { rate: mean(&channels), channels }
}

/// Returns the mean of per-channel values. This is also valid for standard errors, because the
/// channels' noise is strongly correlated.
fn mean(channels: &[f64]) -> f64 {
    channels.iter().sum::<f64>() / channels.len() as f64
}
