//! Estimates the linear transform (warp) of a cropped, rotated, mirrored or stretched image.
//! Candidates are scored with two tests:
//!
//! - The magnitude test compares the power at carrier frequencies and at unused frequencies. It
//!   tolerates an inexact warp.
//! - The phase test correlates the pilots. It needs an exact warp, but detects weaker watermarks.

use std::f32::consts::FRAC_1_SQRT_2;

use itertools::iproduct;
use stegcluster_fft::Complex32;
use stegcluster_imaging::parallel;

use crate::detect::log_polar::{LogPolarCorrelator, ScoredWarp};
use crate::detect::spectrum::{Spectrum, Warp};
use crate::signal::demodulate::{
    Aligner, Shift, Shifts, Symbols, derotation, refine_shift, soft_limit,
};
use crate::signal::fold::phase_origin;
use crate::signal::pattern::{Carrier, Pattern, SIDE};

/// The largest aspect ratio of an original that [`best_centred`] tests.
const ASPECT_RATIO_MAX: f32 = 3.2;
/// The largest change of the aspect ratio that [`best_centred`] tests.
const STRETCH_MAX: f32 = 3.2;
/// The errors of an outline's centre that are tested along each axis, in units.
const CENTRE_ERRORS: [f32; 3] = [-1.6, 0.0, 1.6];
/// The lowest pilot correlation that [`best_centred`] returns, in standard deviations.
const CENTRED_SCORE_MIN: f32 = 3.5;
/// The most alignments that [`best_centred`] returns.
const CENTRED_MAX: usize = 2;

/// A candidate warp and shift, with the symbols that they yield.
pub(crate) struct Alignment {
    pub warp: Warp,
    pub shift: Shift,
    pub symbols: Symbols,
}

/// The result of [`best_centred`].
pub(crate) struct CentredAlignments {
    /// Best first.
    pub best: Vec<Alignment>,
    pub warps_tested: usize,
}

/// The power at the visible ones of some frequencies.
struct MeanLevel {
    power: f32,
    visible_count: f32,
}

/// The magnitude test for one pattern.
pub(crate) struct WarpSearch {
    log_polar: LogPolarCorrelator,
    /// Carrier frequencies, in cycles per unit.
    occupied: Vec<[f32; 2]>,
    /// Unused frequencies, in cycles per unit.
    nulls: Vec<[f32; 2]>,
}

/// Maps a pattern frequency (cycles per unit) to an image frequency (cycles per pixel).
#[inline(always)]
fn project(warp: &Warp, [x, y]: [f32; 2]) -> [f32; 2] {
    [warp[0][0] * x + warp[1][0] * y, warp[0][1] * x + warp[1][1] * y]
}

/// The directions in which a warp can be perturbed: scale, rotation, aspect, shear.
pub(crate) const WARP_BASIS: [Warp; 4] = [
    [[1.0, 0.0], [0.0, 1.0]],
    [[0.0, 1.0], [-1.0, 0.0]],
    [[1.0, 0.0], [0.0, -1.0]],
    [[0.0, 1.0], [1.0, 0.0]],
];

/// Returns `warp + step · direction · warp`.
fn perturb(warp: &Warp, direction: &Warp, step: f32) -> Warp {
    let part = |i: usize, j: usize| direction[i][0] * warp[0][j] + direction[i][1] * warp[1][j];
    [0, 1].map(|i| [0, 1].map(|j| warp[i][j] + step * part(i, j)))
}

/// Maximises `score` with fixed steps along `basis`.
fn hill_climb(
    start: Warp,
    basis: &[Warp],
    step: f32,
    mut score: impl FnMut(&Warp) -> f32,
) -> ScoredWarp {
    let mut best = ScoredWarp { score: score(&start), warp: start };
    for _ in 0..12 {
        let before = best.score;
        for direction in basis {
            for step in [-step, step] {
                let warp = perturb(&best.warp, direction, step);
                let score = score(&warp);
                if score > best.score {
                    best = ScoredWarp { score, warp };
                    break;
                }
            }
        }
        if best.score <= before {
            break;
        }
    }
    best
}

impl WarpSearch {
    pub fn new(pattern: &Pattern) -> Self {
        let carriers = pattern.pilots.iter().chain(&pattern.data);
        Self {
            log_polar: LogPolarCorrelator::new(pattern),
            occupied: carriers.map(|carrier| carrier.frequency.vector()).collect(),
            nulls: pattern.nulls.iter().map(|frequency| frequency.vector()).collect(),
        }
    }

    /// Scores `warp` by how much more power the carrier frequencies have than the unused ones.
    fn contrast(&self, spectrum: &Spectrum, warp: &Warp) -> f32 {
        let mean = |frequencies: &[[f32; 2]]| {
            let mut sum = 0;
            let mut count = 0;
            for &frequency in frequencies {
                let level = spectrum.level(project(warp, frequency));
                sum += level.power;
                count += i32::from(level.is_visible);
            }
            MeanLevel { power: sum as f32 / (count as f32 + 10.0), visible_count: count as f32 }
        };
        let carriers = mean(&self.occupied);
        let nulls = mean(&self.nulls);
        (carriers.power - nulls.power) * carriers.visible_count.sqrt()
    }

    /// Returns the likeliest similarity transforms, best first. `scales` is the search range in
    /// units per pixel.
    pub fn best_by_magnitude(
        &self,
        spectrum: &Spectrum,
        scales: [f32; 2],
        count: usize,
    ) -> Vec<Warp> {
        let candidates = self.log_polar.candidates(spectrum, scales, count);
        let mut warps = parallel::map(&candidates, |&warp| self.refine(spectrum, warp));
        warps.sort_by(|a, b| b.score.total_cmp(&a.score));
        warps.into_iter().map(|scored| scored.warp).collect()
    }

    /// Refines `warp` by hill climbing on its [`Self::contrast`].
    fn refine(&self, spectrum: &Spectrum, warp: Warp) -> ScoredWarp {
        let mut best = ScoredWarp { score: 0.0, warp };
        for step in [0.002, 0.001, 0.0005] {
            best = hill_climb(best.warp, &WARP_BASIS, step, |warp| self.contrast(spectrum, warp));
        }
        best
    }
}

/// Returns the pilot symbols, with their keyed phases removed.
fn pilots(pattern: &Pattern, spectrum: &Spectrum, warp: &Warp) -> Vec<Complex32> {
    // Without the arithmetic in the first loop, the CPU waits for several cache misses at once.
    let value = |carrier: &Carrier| spectrum.at(project(warp, carrier.frequency.vector()));
    let mut values: Vec<_> = pattern.pilots.iter().map(value).collect();
    for (value, carrier) in values.iter_mut().zip(&pattern.pilots) {
        *value = soft_limit(*value) * carrier.phase.conj();
    }
    values
}

/// Scores `warps` by pilot correlation. Returns up to `count` local maxima, best first.
pub(crate) fn best_by_phase(
    pattern: &Pattern,
    aligner: &Aligner,
    spectrum: &Spectrum,
    warps: &[Warp],
    count: usize,
) -> Vec<Warp> {
    let score = |warp: &Warp| {
        let Shifts { upright, rotated } =
            aligner.correlate(pattern, &pilots(pattern, spectrum, warp));
        upright.score.max(rotated.score)
    };
    let scores = parallel::map(warps, score);
    let is_peak = |&i: &usize| {
        let near = &scores[i.saturating_sub(2)..(i + 3).min(scores.len())];
        near.iter().all(|&score| score <= scores[i])
    };
    let mut peaks: Vec<usize> = (0..warps.len()).filter(is_peak).collect();
    peaks.sort_by(|&a, &b| scores[b].total_cmp(&scores[a]));
    peaks.into_iter().take(count).map(|i| warps[i]).collect()
}

/// Tests an upright image of each aspect ratio that is stretched to a region of `size` pixels. With
/// `has_square_pixels`, also tests it cropped or padded to the region, around its centre. The shift
/// is then known, so this finds a weaker watermark than [`best_by_phase`].
pub(crate) fn best_centred(
    pattern: &Pattern,
    spectrum: &Spectrum,
    size: [usize; 2],
    has_square_pixels: bool,
) -> CentredAlignments {
    let errors: Vec<[f32; 2]> = iproduct!(CENTRE_ERRORS, CENTRE_ERRORS).map(Into::into).collect();
    let derotations: Vec<_> = errors.iter().map(|&error| derotation(pattern, error)).collect();
    let test = |&(extent, scales): &([f32; 2], [f32; 2])| {
        let warp = [[scales[0], 0.0], [0.0, scales[1]]];
        let origin = size.map(|length| (phase_origin(length) - length as f64 / 2.0) as f32);
        let centre = [0, 1].map(|axis| extent[axis] / 2.0 + origin[axis] * scales[axis]);
        let mut values = pilots(pattern, spectrum, &warp);
        values.iter_mut().zip(derotation(pattern, centre)).for_each(|(v, phasor)| *v *= phasor);
        let deviation = (values.iter().map(|v| 0.5 * v.norm_sqr()).sum::<f32>() + 1e-9).sqrt();
        let shifts = errors.iter().zip(&derotations).map(|(error, phasors)| Shift {
            offset: [centre[0] + error[0], centre[1] + error[1]],
            score: real_dot(&values, phasors) / deviation,
        });
        shifts.max_by(|a, b| a.score.total_cmp(&b.score)).map(|shift| (warp, shift))
    };
    let mut trials = Vec::new();
    // Each step changes the long side by 2 units.
    let long_sides = (0..).map(|i| SIDE as f32 + 2.0 * i as f32);
    for long in long_sides.take_while(|long| (long / SIDE as f32).powi(2) <= ASPECT_RATIO_MAX) {
        let short = (SIDE * SIDE) as f32 / long;
        for extent in [[long, short], [short, long]] {
            let [x, y] = [0, 1].map(|axis| extent[axis] / size[axis] as f32);
            let is_plausible = x.max(y) <= STRETCH_MAX * x.min(y);
            if is_plausible {
                trials.push((extent, [x, y]));
            }
            if has_square_pixels {
                trials.extend([x, y].map(|scale| (extent, [scale; 2])));
            }
        }
    }
    let mut results: Vec<_> = parallel::map(&trials, test).into_iter().flatten().collect();
    let warps_tested = results.len();
    results.retain(|(_, shift)| shift.score >= CENTRED_SCORE_MIN);
    results.sort_by(|(_, a), (_, b)| b.score.total_cmp(&a.score));
    let best = results.into_iter().take(CENTRED_MAX);
    let fits = best.map(|(warp, shift)| Alignment::optimise(pattern, spectrum, warp, shift, &[]));
    CentredAlignments { best: fits.collect(), warps_tested }
}

/// Returns the real part of the sum of the products.
fn real_dot(a: &[Complex32], b: &[Complex32]) -> f32 {
    let mut sums = [0.0; 4];
    for (a, b) in a.chunks(4).zip(b.chunks(4)) {
        (sums.iter_mut().zip(a).zip(b)).for_each(|((sum, a), b)| *sum += a.re * b.re - a.im * b.im);
    }
    sums.iter().sum()
}

impl Alignment {
    /// Estimates the shift for `warp`. Returns `None` if the pilot score is below `score_min`.
    pub fn new(
        pattern: &Pattern,
        aligner: &Aligner,
        spectrum: &Spectrum,
        warp: Warp,
        score_min: f32,
    ) -> Option<Self> {
        let Shifts { upright, rotated } =
            aligner.correlate(pattern, &pilots(pattern, spectrum, &warp));
        let is_upright = upright.score >= rotated.score;
        let shift = if is_upright { upright } else { rotated };
        let warp = if is_upright { warp } else { warp.map(|row| row.map(|v| -v)) };
        (shift.score >= score_min).then(|| Self::optimise(pattern, spectrum, warp, shift, &[]))
    }

    /// Refines the warp along the directions in `basis`.
    pub fn refine(&self, pattern: &Pattern, spectrum: &Spectrum, basis: &[Warp]) -> Self {
        Self::optimise(pattern, spectrum, self.warp, self.shift, basis)
    }

    fn optimise(
        pattern: &Pattern,
        spectrum: &Spectrum,
        mut warp: Warp,
        mut shift: Shift,
        basis: &[Warp],
    ) -> Self {
        let size = (warp[0][0] * warp[1][1] - warp[0][1] * warp[1][0]).abs().sqrt();
        let extent = spectrum.extent * size;
        for units in [0.5, 0.25, 0.12] {
            shift = refine_shift(pattern, &pilots(pattern, spectrum, &warp), shift);
            let phasors = derotation(pattern, shift.offset);
            let score = |warp: &Warp| {
                let mut sum = 0.0;
                let mut power = 1e-9;
                for (value, phasor) in pilots(pattern, spectrum, warp).iter().zip(&phasors) {
                    sum += (value * phasor).re;
                    power += value.norm_sqr();
                }
                sum / (0.5f32 * power).sqrt()
            };
            warp = hill_climb(warp, basis, units / extent * FRAC_1_SQRT_2, score).warp;
        }
        let start = Shift { score: 0.0, ..shift };
        let shift = refine_shift(pattern, &pilots(pattern, spectrum, &warp), start);
        let symbols =
            Symbols::new(pattern, |frequency| spectrum.at(project(&warp, frequency.vector())));
        Self { warp, shift, symbols }
    }
}
