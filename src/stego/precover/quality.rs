//! Chooses the JPEG quality for a cover.
//!
//! The coefficients of a decoded JPEG lie at multiples of its quantisation steps. Finer steps would
//! leave some values unused, and each change that produces one would be proof of embedding.

use std::collections::HashSet;

use stegcluster_imaging::jpeg::{UNQUANTISED_SCALE, luma_steps};

use crate::method::adaptive::MODES;
use crate::method::side_info::EarlierSteps;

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

/// Estimates the steps of the JPEG that a cover was decoded from. `unquantised` are the cover's
/// luma coefficients, as in `CompressedImage`. Returns `None` if they do not cluster on this block
/// grid.
pub(super) fn earlier_steps(unquantised: &[i16]) -> Option<EarlierSteps> {
    let blocks = unquantised.as_chunks::<64>().0;
    let sample = blocks.iter().step_by(blocks.len().div_ceil(BLOCKS_MAX).max(1));
    // A graphic repeats its blocks, and their coefficients would look like multiples of a step.
    let distinct: HashSet<[i16; MODES.len()]> =
        sample.map(|block| MODES.map(|mode| block[usize::from(mode)])).collect();
    let mut steps = [None; 64];
    for (index, mode) in MODES.into_iter().enumerate() {
        let values = distinct.iter().map(|carriers| carriers[index]);
        steps[usize::from(mode)] = estimate_step(&histogram(values));
    }
    (steps.iter().flatten().count() >= STEPS_MIN).then_some(steps)
}

/// Returns the quality for a cover that was decoded from a JPEG with the `earlier` steps.
///
/// If that JPEG had one of libjpeg's tables, the same table restores its coefficients, and the
/// result looks compressed once. Otherwise no step may be finer than before.
pub(super) fn after_earlier_jpeg(earlier: &EarlierSteps) -> u8 {
    let known = earlier.iter().flatten().count();
    let matches = |quality: u8| {
        earlier.iter().zip(luma_steps(quality)).filter(|&(&old, new)| old == Some(new)).count()
    };
    // Neighbouring qualities share many steps. People choose multiples of 5.
    let closest = (1..=100).max_by_key(|&quality| (matches(quality), quality % 5 == 0));
    // Clipping can spoil a few estimates.
    let same = closest.filter(|&quality| 4 * matches(quality) >= 3 * known);
    if let Some(quality) = same {
        return if quality <= INHERITED_MAX { quality } else { DEFAULT };
    }
    let is_coarse_enough = |quality: &u8| {
        earlier.iter().zip(luma_steps(*quality)).all(|(old, new)| old.is_none_or(|old| new >= old))
    };
    (COARSENED_MIN..=DEFAULT).rev().find(is_coarse_enough).unwrap_or(COARSENED_MIN)
}

/// Counts the magnitudes of coefficients.
fn histogram(values: impl Iterator<Item = i16>) -> Vec<u32> {
    let mut counts = vec![0; VALUE_MAX];
    for value in values {
        if let Some(count) = counts.get_mut(usize::from(value.unsigned_abs())) {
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
