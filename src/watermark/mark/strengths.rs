//! Lists the strengths that the copies of an image may get. The first one is the faintest, and the
//! others are tried only if a watermark fails its checks.
//!
//! The constants here and in `graphic` were tuned on 52 photos, screenshots, slides, scans and
//! drawn graphics. docs/benchmarks.md has the results for other images.

use std::ops::RangeInclusive;

use stegcluster_imaging::dct::forward_dct;
use stegcluster_imaging::jpeg::Jpeg;

use crate::mark::check::{AMPLE_SCORE, DETECTED_SCORE};
use crate::mark::embed::{Strength, WatermarkPlan, WatermarkSignal};
use crate::mark::visibility::{VisibilityMeter, gain_towards};

/// The predicted SSIMULACRA 2 score that a copy aims at. A JPEG of quality 90 has about 88, and the
/// rest is a margin for the prediction.
const INVISIBLE_SCORE: f64 = 88.7;
/// The same for a photo, whose true score is usually higher than its prediction.
const INVISIBLE_PHOTO_SCORE: f64 = 88.0;
/// The same for a watermark that would be too weak otherwise.
const FAINT_SCORE: f64 = 86.0;
/// With a lower score, a copy gets a warning.
const VISIBLE_SCORE: f64 = 84.0;
/// A score this near to its target needs no further correction.
const SCORE_TOLERANCE: f64 = 0.4;
const CORRECTIONS_MAX: usize = 3;
/// The levels at which a photo may aim at [`INVISIBLE_PHOTO_SCORE`]. Lower ones lose more traces.
const PHOTO_LEVELS: RangeInclusive<f32> = 0.5..=1.0;
const ALL_PHOTO_LEVELS: RangeInclusive<f32> = 0.3..=1.0;
const GRAPHIC_LEVELS: RangeInclusive<f32> = 0.25..=4.0;
/// The gains to try if a graphic cannot be read otherwise.
const VISIBLE_GAINS: [f32; 2] = [2.0, 4.0];
/// With this score in its trial, a graphic is also traced as a small part of a screenshot.
const SMALL_LEAK_SCORE: f32 = 17.0;
/// A graphic gets a visible watermark only below this score, which still names a recipient.
const READABLE_SCORE: f32 = 6.0;
/// With a smaller share of pure pixels, it cannot help to mark them.
const PURE_SHARE_MIN: f32 = 0.1;
/// Maximum gain that compensates for JPEG quantisation.
pub(crate) const GAIN_MAX: f32 = 4.0;
/// The gains to try if a photo that is encoded with loss needs more than 1.
const LOSSY_BOOSTS: [f32; 2] = [1.4, 2.0];

/// A strength that the copies of an image may get.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate {
    pub strength: Strength,
    /// The predicted SSIMULACRA 2 score.
    score: f64,
    /// It is tried only if no earlier one has a `safe_score` as high as this.
    pub tried_below: f32,
}

impl Candidate {
    /// Returns true if a viewer may notice the watermark.
    pub fn is_visible(&self) -> bool {
        self.score < VISIBLE_SCORE
    }

    fn tried_below(self, tried_below: f32) -> Self {
        Self { tried_below, ..self }
    }
}

/// Finds the strengths for one image.
pub(crate) struct StrengthSearch<'a> {
    plan: &'a WatermarkPlan,
    signal: WatermarkSignal<'a>,
    meter: VisibilityMeter<'a>,
    /// The original, if the copies keep its coefficients.
    jpeg: Option<&'a Jpeg>,
}

impl<'a> StrengthSearch<'a> {
    /// `signal` is that of a trial copy.
    pub fn new(
        plan: &'a WatermarkPlan,
        signal: WatermarkSignal<'a>,
        meter: VisibilityMeter<'a>,
        jpeg: Option<&'a Jpeg>,
    ) -> Self {
        Self { plan, signal, meter, jpeg }
    }

    /// Returns the strengths in the order in which they are tried. `is_reencoded` is true if an
    /// encoder removes a part of the signal.
    pub fn candidates(mut self, is_reencoded: bool) -> Vec<Candidate> {
        let marks_pure = self.plan.pure.share >= PURE_SHARE_MIN;
        if self.plan.is_graphic() {
            return self.for_graphic(marks_pure);
        }
        let full = Strength::default();
        let mut first = self.aim(full, INVISIBLE_PHOTO_SCORE, PHOTO_LEVELS);
        if first.score < FAINT_SCORE {
            first = self.aim(first.strength, FAINT_SCORE, ALL_PHOTO_LEVELS);
        }
        let mut candidates = vec![first];
        let full = Strength { marks_pure, ..full };
        let needed = if is_reencoded { AMPLE_SCORE } else { DETECTED_SCORE };
        if first.strength.level < *PHOTO_LEVELS.start() {
            let level = *PHOTO_LEVELS.start();
            candidates
                .push(self.rate(Strength { level, ..Strength::default() }).tried_below(needed));
        }
        if first.strength.level < full.level || marks_pure {
            candidates.push(self.rate(full).tried_below(needed));
        }
        if is_reencoded {
            let boosted = LOSSY_BOOSTS.map(|boost| self.rate(Strength { boost, ..full }));
            candidates.extend(boosted.map(|candidate| candidate.tried_below(AMPLE_SCORE)));
        }
        candidates
    }

    fn for_graphic(&mut self, marks_pure: bool) -> Vec<Candidate> {
        let invisible = self.aim(Strength::default(), INVISIBLE_SCORE, GRAPHIC_LEVELS);
        let faint = self.aim(invisible.strength, FAINT_SCORE, GRAPHIC_LEVELS);
        let mut candidates = vec![invisible, faint.tried_below(SMALL_LEAK_SCORE)];
        let strength = Strength { marks_pure, ..faint.strength };
        if marks_pure {
            let everywhere = self.aim(strength, FAINT_SCORE, GRAPHIC_LEVELS);
            candidates.push(everywhere.tried_below(DETECTED_SCORE));
        }
        for gain in VISIBLE_GAINS {
            let stronger = Strength { level: gain * strength.level, ..strength };
            candidates.push(self.rate(stronger).tried_below(READABLE_SCORE));
        }
        candidates
    }

    /// Changes the level of `start` within `levels`, until its score is about `target`.
    fn aim(&mut self, start: Strength, target: f64, levels: RangeInclusive<f32>) -> Candidate {
        // A score that is too low counts twice.
        let miss = |it: &Candidate| f64::max(it.score - target, 2.0 * (target - it.score));
        let mut last = self.rate(start);
        let mut best = last;
        for _ in 0..CORRECTIONS_MAX {
            let level = last.strength.level * gain_towards(last.score, target);
            let level = level.clamp(*levels.start(), *levels.end());
            if miss(&last) <= SCORE_TOLERANCE || level == last.strength.level {
                break;
            }
            last = self.rate(Strength { level, ..start });
            // Rounding makes the score jump, so a correction can overshoot.
            best = std::cmp::min_by(best, last, |a, b| miss(a).total_cmp(&miss(b)));
        }
        best
    }

    /// Predicts the score of `strength`. For a JPEG, it first makes up for the quantisation.
    fn rate(&mut self, mut strength: Strength) -> Candidate {
        stegcluster_imaging::cancel::checkpoint();
        if let Some(jpeg) = self.jpeg {
            let mut gain = |boost, low_boost| {
                self.signal.strength = Strength { boost, low_boost, ..strength };
                quantisation_gain(jpeg, &mut self.signal)
            };
            // In a graphic, flat areas do not have the low band.
            let low_boost = if self.plan.is_graphic() { 1.0 } else { gain(0.0, 1.0) };
            strength = Strength { boost: gain(1.0, 0.0), low_boost, ..strength };
        }
        self.signal.strength = strength;
        Candidate { strength, score: self.meter.score(&mut self.signal), tried_below: 0.0 }
    }
}

/// Finds, by bisection, the gain that preserves the signal's mean strength after JPEG quantisation.
fn quantisation_gain(jpeg: &Jpeg, signal: &mut WatermarkSignal<'_>) -> f32 {
    /// The number of block rows and block columns to sample.
    const SAMPLES: usize = 48;
    let width = usize::from(jpeg.width());
    let height = usize::from(jpeg.height());
    let starts = |length: usize| (0..length - 7).step_by(8 * (length / 8).div_ceil(SAMPLES));
    let steps = jpeg.luma().steps;
    let mut coefficients = Vec::new();
    let mut band = vec![vec![0.0; width]; 8];
    for top in starts(height) {
        band.iter_mut().enumerate().for_each(|(y, row)| signal.row(top + y, row));
        for x in starts(width) {
            let block = std::array::from_fn(|y| std::array::from_fn(|i| band[y][x + i]));
            let dct = forward_dct(&block);
            let pairs = dct.as_flattened().iter().zip(steps);
            coefficients.extend(pairs.map(|(value, step)| (*value, f32::from(step))));
        }
    }
    let target: f32 = coefficients.iter().map(|(value, _)| value * value).sum();
    // Most coefficients round to zero at every gain.
    coefficients.retain(|(value, step)| (value * GAIN_MAX / step).abs() >= 0.5);
    let retained = |gain: f32| -> f32 {
        let rounded = |(value, step): &(f32, f32)| (value * gain / step).round() * step * value;
        coefficients.iter().map(rounded).sum()
    };
    let mut low = 1.0;
    let mut high = GAIN_MAX;
    for _ in 0..8 {
        let middle = (low + high) / 2.0;
        if retained(middle) < target { low = middle } else { high = middle }
    }
    high
}
