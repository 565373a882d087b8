//! Finds the map of a picture that was cropped, turned, mirrored or stretched.
//!
//! Two tests show whether a map is right. First, the picture's spectrum is stronger at the waves of
//! the pattern than at the frequencies that the pattern leaves empty. This test needs no phases, so
//! it also finds maps that are only nearly right. Second, the pilots have their known phases. This
//! test needs an exact map, but finds weaker marks.

use std::f32::consts::FRAC_1_SQRT_2;

use rustfft::num_complex::Complex32;

use super::align::{Aligner, Shift, Values, expected, refined, soft};
use super::log_polar::LogPolar;
use super::pattern::{Pattern, Wave};
use super::spectrum::{Map, Spectrum};

/// A map that may be right.
pub(super) struct Fit {
    pub map: Map,
    pub shift: Shift,
    pub values: Values,
}

pub(super) struct Search {
    log_polar: LogPolar,
    /// Frequencies of the pattern's waves, in waves per unit.
    occupied: Vec<[f32; 2]>,
    /// Frequencies that the pattern leaves empty, in waves per unit.
    empty: Vec<[f32; 2]>,
}

/// Returns the frequency, in waves per pixel, at which a wave of the pattern appears in the
/// picture.
#[inline(always)]
fn appears(map: &Map, [x, y]: [f32; 2]) -> (f32, f32) {
    (map[0][0] * x + map[1][0] * y, map[0][1] * x + map[1][1] * y)
}

/// Small changes of a map: scale, rotation, aspect, shear.
pub(super) const ALL_CHANGES: [Map; 4] = [
    [[1.0, 0.0], [0.0, 1.0]],
    [[0.0, 1.0], [-1.0, 0.0]],
    [[1.0, 0.0], [0.0, -1.0]],
    [[0.0, 1.0], [1.0, 0.0]],
];

/// Returns `map` plus `step · change · map`.
fn changed(map: &Map, change: &Map, step: f32) -> Map {
    let part = |i: usize, j: usize| change[i][0] * map[0][j] + change[i][1] * map[1][j];
    [0, 1].map(|i| [0, 1].map(|j| map[i][j] + step * part(i, j)))
}

/// Changes a map in steps of this size as long as the score rises. Returns the best score and map.
fn climb(start: Map, changes: &[Map], step: f32, mut score: impl FnMut(&Map) -> f32) -> (f32, Map) {
    let mut best = (score(&start), start);
    for _ in 0..12 {
        let before = best.0;
        for change in changes {
            for step in [-step, step] {
                let map = changed(&best.1, change, step);
                let score = score(&map);
                if score > best.0 {
                    best = (score, map);
                    break;
                }
            }
        }
        if best.0 <= before {
            break;
        }
    }
    best
}

impl Search {
    pub fn new(pattern: &Pattern) -> Self {
        let waves = pattern.pilots.iter().chain(&pattern.data);
        Self {
            log_polar: LogPolar::new(pattern),
            occupied: waves.map(|wave| wave.frequency.waves()).collect(),
            empty: pattern.empty.iter().map(|frequency| frequency.waves()).collect(),
        }
    }

    /// Returns by how much the spectrum is stronger at the pattern's waves than at the empty
    /// frequencies.
    fn contrast(&self, spectrum: &Spectrum, map: &Map) -> f32 {
        let mean = |frequencies: &[[f32; 2]]| {
            let (mut sum, mut count) = (0, 0);
            for &frequency in frequencies {
                let (u, v) = appears(map, frequency);
                let (level, visible) = spectrum.level(u, v);
                sum += level;
                count += visible;
            }
            (sum as f32 / (count as f32 + 10.0), count as f32)
        };
        let ((on, count), (off, _)) = (mean(&self.occupied), mean(&self.empty));
        (on - off) * count.sqrt()
    }

    /// Returns the likeliest maps if the picture was scaled, turned or mirrored, but not stretched.
    /// The best comes first. `scales` is their range in units per pixel.
    pub fn scaled_and_turned(
        &self,
        spectrum: &Spectrum,
        scales: [f32; 2],
        count: usize,
    ) -> Vec<Map> {
        let candidates = self.log_polar.candidates(spectrum, scales, count);
        let mut maps: Vec<(f32, Map)> =
            candidates.into_iter().map(|map| self.improved(spectrum, map)).collect();
        maps.sort_by(|a, b| b.0.total_cmp(&a.0));
        maps.into_iter().map(|(_, map)| map).collect()
    }

    /// Improves a map by small changes as long as its [`Self::contrast`] rises. Returns the
    /// contrast too.
    pub fn improved(&self, spectrum: &Spectrum, map: Map) -> (f32, Map) {
        [0.002, 0.001, 0.0005].into_iter().fold((0.0, map), |(_, map), step| {
            climb(map, &ALL_CHANGES, step, |map| self.contrast(spectrum, map))
        })
    }
}

/// Returns the values at the pilots, divided by their known phases.
fn pilots(pattern: &Pattern, spectrum: &Spectrum, map: &Map) -> Vec<Complex32> {
    let value = |wave: &Wave| {
        let (u, v) = appears(map, wave.frequency.waves());
        soft(spectrum.at(u, v)) * wave.phase.conj()
    };
    pattern.pilots.iter().map(value).collect()
}

/// Returns up to `count` maps whose pilots fit at least as well as those of the neighbours in
/// `maps`. The best comes first.
pub(super) fn best_by_phase(
    pattern: &Pattern,
    aligner: &Aligner,
    spectrum: &Spectrum,
    maps: &[Map],
    count: usize,
) -> Vec<Map> {
    let score = |map: &Map| {
        let [upright, turned] = aligner.correlate(pattern, &pilots(pattern, spectrum, map));
        upright.score.max(turned.score)
    };
    let scores: Vec<f32> = maps.iter().map(score).collect();
    let is_peak = |&i: &usize| {
        let near = &scores[i.saturating_sub(2)..(i + 3).min(scores.len())];
        near.iter().all(|&score| score <= scores[i])
    };
    let mut peaks: Vec<usize> = (0..maps.len()).filter(is_peak).collect();
    peaks.sort_by(|&a, &b| scores[b].total_cmp(&scores[a]));
    peaks.into_iter().take(count).map(|i| maps[i]).collect()
}

impl Fit {
    /// Finds the shift of a map. Returns `None` if the pilots stand out less than `score_min`.
    pub fn new(
        pattern: &Pattern,
        aligner: &Aligner,
        spectrum: &Spectrum,
        map: Map,
        score_min: f32,
    ) -> Option<Self> {
        let [upright, turned] = aligner.correlate(pattern, &pilots(pattern, spectrum, &map));
        let (shift, map) = if upright.score >= turned.score {
            (upright, map)
        } else {
            (turned, map.map(|row| row.map(|v| -v)))
        };
        (shift.score >= score_min).then(|| Self::climbed(pattern, spectrum, map, shift, &[]))
    }

    /// Improves the map by small steps in the directions of `changes`.
    pub fn improved(&self, pattern: &Pattern, spectrum: &Spectrum, changes: &[Map]) -> Self {
        Self::climbed(pattern, spectrum, self.map, self.shift, changes)
    }

    fn climbed(
        pattern: &Pattern,
        spectrum: &Spectrum,
        mut map: Map,
        mut shift: Shift,
        changes: &[Map],
    ) -> Self {
        let size = (map[0][0] * map[1][1] - map[0][1] * map[1][0]).abs().sqrt();
        let extent = spectrum.extent * size;
        for units in [0.5, 0.25, 0.12] {
            shift = refined(pattern, &pilots(pattern, spectrum, &map), shift);
            let expected = expected(pattern, shift.offset);
            let score = |map: &Map| {
                let (mut sum, mut power) = (0.0, 1e-9);
                for (value, expected) in pilots(pattern, spectrum, map).iter().zip(&expected) {
                    sum += (value * expected).re;
                    power += value.norm_sqr();
                }
                sum / (0.5f32 * power).sqrt()
            };
            (_, map) = climb(map, changes, units / extent * FRAC_1_SQRT_2, score);
        }
        let start = Shift { score: 0.0, ..shift };
        let shift = refined(pattern, &pilots(pattern, spectrum, &map), start);
        let values = Values::new(pattern, |frequency| {
            let (u, v) = appears(&map, frequency.waves());
            spectrum.at(u, v)
        });
        Self { map, shift, values }
    }
}
