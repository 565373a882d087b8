//! Chooses the JPEG quality for a cover. Begin with [`after_earlier_jpeg`].
//!
//! The coefficients of a decoded JPEG lie at multiples of its quantisation steps. Finer steps would
//! leave some values unused, and each change that produces one would be proof of embedding.

use stegcluster_imaging::jpeg::{UNQUANTISED_SCALE, luma_steps};

use crate::method::adaptive::MODES;

/// The quality for a cover that was never a JPEG.
pub(super) const DEFAULT: u8 = 85;
/// The highest quality that is taken over from an earlier JPEG. Above it, the steps of [`DEFAULT`]
/// are at least twice as large, and their rounding errors are useful again.
const INHERITED_MAX: u8 = 92;
/// The lowest quality for an earlier JPEG whose table is not one of libjpeg's.
const COARSENED_MIN: u8 = 50;

/// The maximum number of blocks to sample.
const BLOCKS_MAX: usize = 8192;
/// The largest step that can be estimated.
const STEP_MAX: u16 = 120;
/// Larger coefficients are ignored. They are rare, and often come from clipped blocks.
const VALUE_MAX: usize = 256 * UNQUANTISED_SCALE as usize;
/// The fewest non-zero coefficients from which a step is estimated.
const VALUES_MIN: f64 = 30.0;
/// How clearly they must cluster, in standard deviations.
const DEVIATIONS_MIN: f64 = 6.0;
/// The fewest estimated steps from which a quality is derived.
const STEPS_MIN: usize = 3;

/// The quantisation step that an earlier JPEG had for one DCT mode.
struct EarlierStep {
    mode: usize,
    step: u16,
}

/// Returns the quality for a cover that was decoded from a JPEG. `unquantised` are its luma
/// coefficients, as in `CompressedImage`.
///
/// If the earlier JPEG had one of libjpeg's tables, the same table restores its coefficients, and the
/// result looks compressed once. Otherwise no step may be finer than before.
pub(super) fn after_earlier_jpeg(unquantised: &[i16]) -> u8 {
    let estimate = |mode: u8| {
        let mode = usize::from(mode);
        Some(EarlierStep { mode, step: estimate_step(&histogram(unquantised, mode))? })
    };
    let earlier: Vec<EarlierStep> = MODES.into_iter().filter_map(estimate).collect();
    if earlier.len() < STEPS_MIN {
        return DEFAULT;
    }
    let matches = |quality: u8| {
        let steps = luma_steps(quality);
        earlier.iter().filter(|it| steps[it.mode] == it.step).count()
    };
    // Neighbouring qualities share many steps. People choose multiples of 5.
    let closest = (1..=100).max_by_key(|&quality| (matches(quality), quality % 5 == 0));
    // Clipping can spoil a few estimates.
    let same = closest.filter(|&quality| 4 * matches(quality) >= 3 * earlier.len());
    if let Some(quality) = same.filter(|&quality| quality <= INHERITED_MAX) {
        return quality;
    }
    let is_coarse_enough = |quality: &u8| {
        let steps = luma_steps(*quality);
        earlier.iter().all(|it| steps[it.mode] >= it.step)
    };
    (COARSENED_MIN..=DEFAULT).rev().find(is_coarse_enough).unwrap_or(COARSENED_MIN)
}

/// Counts the magnitudes of one mode's coefficients, in evenly spaced blocks.
fn histogram(unquantised: &[i16], mode: usize) -> Vec<u32> {
    let blocks = unquantised.as_chunks::<64>().0;
    let mut counts = vec![0; VALUE_MAX];
    for block in blocks.iter().step_by(blocks.len().div_ceil(BLOCKS_MAX).max(1)) {
        if let Some(count) = counts.get_mut(usize::from(block[mode].unsigned_abs())) {
            *count += 1;
        }
    }
    counts
}

/// Returns the step at whose multiples the coefficients cluster. Its divisors fit too, but less
/// well, because the noise of the decoder is a larger part of them.
fn estimate_step(histogram: &[u32]) -> Option<u16> {
    let fits = (2..=STEP_MAX).filter_map(|step| Some((step, fit(histogram, step)?)));
    fits.max_by(|a, b| a.1.total_cmp(&b.1)).map(|(step, _)| step)
}

/// Returns how closely the coefficients cluster at the non-zero multiples of `step`, from 0 to 1.
/// Returns `None` if chance could explain it.
fn fit(histogram: &[u32], step: u16) -> Option<f64> {
    let period = usize::from(step * UNQUANTISED_SCALE);
    let mut values = 0.0;
    let mut distances = 0.0;
    for (magnitude, &count) in histogram.iter().enumerate().skip(period / 2) {
        let remainder = magnitude % period;
        values += f64::from(count);
        distances += f64::from(count) * remainder.min(period - remainder) as f64;
    }
    // A coefficient scores from 1 at a multiple to -1 between two. By chance, the variance is 1/3.
    let score = values - 4.0 * distances / period as f64;
    let is_significant = values >= VALUES_MIN && score > DEVIATIONS_MIN * (values / 3.0).sqrt();
    is_significant.then(|| score / values)
}
