//! Looks for hidden payloads as a steganalyst would, with published estimators of LSB replacement.
//! Also reports what an embed changed.
//!
//! The estimators know nothing about this program's own format. Begin reading with [`estimates`].
//! Each estimator has its own file, with its formulas and source.

mod plane;
mod quadratic;
mod quality;
mod rs;
mod sample_pairs;
#[cfg(test)]
mod tests;
mod verdict;
mod ws;

pub use self::quality::{Changes, changes, compare};

use self::plane::Plane;
use crate::api::analysis::{Analysis, Estimate, Estimates, Verdict};
use crate::imaging::decode::{Picture, Source, is_jpeg};
use crate::imaging::{ImageError, jpeg_artifacts};

/// Decodes a picture file and looks for a payload in its lowest bits. The time is proportional to
/// the number of samples.
///
/// # Errors
/// If the picture cannot be decoded.
pub fn analyze(file: &[u8]) -> Result<Analysis, ImageError> {
    let picture = Source::open(file)?.decode()?;
    let shape = picture.shape;
    Ok(Analysis {
        width: shape.width,
        height: shape.height,
        channels: shape.colours,
        bits_per_sample: shape.sample_bytes * 8,
        was_jpeg: !is_jpeg(file) && jpeg_artifacts::was_jpeg(&picture),
        estimates: estimates(&picture),
    })
}

/// Runs each estimator on each colour channel.
pub(crate) fn estimates(picture: &Picture) -> Estimates {
    let (mut sample_pairs, mut rs, mut ws, mut residuals) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for channel in 0..usize::from(picture.shape.colours) {
        let plane = Plane::of(picture, channel);
        sample_pairs.push(sample_pairs::rate(&plane));
        rs.push(rs::rate(&plane));
        let rows = ws::rows(&plane);
        ws.push(ws::rate(&rows));
        residuals.push(rows);
    }
    let mut estimates = Estimates {
        sample_pairs: combined(sample_pairs),
        rs: combined(rs),
        ws: combined(ws),
        ws_error: mean(&residuals.iter().map(|rows| ws::error(rows)).collect::<Vec<_>>()),
        ws_from_top: ws::filled_from_top(&residuals),
        verdict: Verdict::Nothing,
        likely_rate: None,
    };
    (estimates.verdict, estimates.likely_rate) = verdict::of(&estimates);
    estimates
}

fn combined(channels: Vec<f64>) -> Estimate {
    Estimate { rate: mean(&channels), channels }
}

/// Returns the mean of the channels. It is also used for their errors: the noise of the channels is
/// so similar that the mean is hardly more certain than a single channel.
fn mean(channels: &[f64]) -> f64 {
    channels.iter().sum::<f64>() / channels.len() as f64
}
