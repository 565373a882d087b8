//! Reads marks. First assumes that the picture was not cropped, which is quick to test. Only if
//! that fails, a slower search tries crops and distortions.

use std::sync::Arc;

use rustfft::{Fft, FftPlannerScalar};

use super::align::{Aligner, Llr, Shift};
use super::ecc::{CHANCE_MAX, Code, agreement, chance};
use super::fold::{Folded, flattened};
use super::known_ids;
use super::pattern::{PERIOD, Pattern, SIDE};
use super::plane::Plane;
use super::search::{ALL_CHANGES, Fit, Search, best_by_phase};
use super::spectrum::{Map, Spectrum};
use super::{Key, Picture};

/// Below this pilot score, a map is not worth improving.
const FIT_SCORE_MIN: f32 = 4.5;
/// Below this pilot score, a map is not worth decoding.
const DECODE_SCORE_MIN: f32 = 5.2;
/// Smaller pictures hold too little of the mark.
const SHORT_SIDE_MIN: usize = 48;
/// Number of shifts and small changes that are compared for each map.
const SHIFTS: f64 = (8 * 2 * PERIOD * PERIOD) as f64;
/// Maps kept to compare with known ids.
const TRIES_MAX: usize = 16;

/// The eight ways to turn a picture by a multiple of 90° and to mirror it, as matrices.
const TURNS: [[[i32; 2]; 2]; 8] = [
    [[1, 0], [0, 1]],
    [[-1, 0], [0, -1]],
    [[-1, 0], [0, 1]],
    [[1, 0], [0, -1]],
    [[0, 1], [-1, 0]],
    [[0, -1], [1, 0]],
    [[0, 1], [1, 0]],
    [[0, -1], [-1, 0]],
];

/// Reads marks. Prepared once for each key.
pub struct Reader {
    pattern: Pattern,
    code: Code,
    fft: Arc<dyn Fft<f32>>,
    aligner: Aligner,
    search: Search,
}

/// A mark that was found.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Found {
    pub id: u64,
    /// Probability that a picture without a mark gives such a result.
    pub chance: f64,
    pub how: How,
    pub view: View,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum How {
    /// The picture alone gave the id.
    Decoded,
    /// The mark is too weak to decode, but it matches one of the known ids.
    Known,
}

/// Which part of the marked picture a found picture shows.
///
/// The marked picture has an area of 1,024 × 1,024 units. The pattern repeats every 128 units, so
/// it tells the position only up to a multiple of 128.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct View {
    /// Turns pixels of the found picture into units, both measured from its centre.
    pub map: [[f64; 2]; 2],
    /// The found picture's centre, in units from the marked picture's top left corner, up to a
    /// multiple of 128.
    pub centre: [f64; 2],
    /// Size of the found picture in pixels.
    pub size: [usize; 2],
}

impl View {
    fn determinant(&self) -> f64 {
        self.map[0][0] * self.map[1][1] - self.map[0][1] * self.map[1][0]
    }

    pub fn is_mirrored(&self) -> bool {
        self.determinant() < 0.0
    }

    /// Returns the found picture's area divided by the marked picture's area. The result is above 1
    /// if the found picture shows more, as a screenshot can.
    pub fn area_share(&self) -> f64 {
        self.determinant().abs() * self.size[0] as f64 * self.size[1] as f64 / (SIDE * SIDE)
    }

    /// Returns the factor by which the picture was scaled. `width` and `height` are the size of the
    /// marked picture in pixels.
    pub fn scale(&self, width: usize, height: usize) -> f64 {
        let units_per_pixel = SIDE / (width as f64 * height as f64).sqrt();
        units_per_pixel / self.determinant().abs().sqrt()
    }

    /// Returns by how many degrees the picture was turned clockwise, -180 to 180. If it was also
    /// mirrored, it was mirrored left to right first.
    pub fn degrees(&self) -> f64 {
        let side = if self.is_mirrored() { -1.0 } else { 1.0 };
        let [[a, b], [c, d]] = self.map;
        (side * b - c).atan2(d + side * a).to_degrees()
    }

    /// Returns how much more the width was scaled than the height: 1 if both were scaled equally.
    pub fn aspect(&self) -> f64 {
        let length = |column: usize| self.map[0][column].hypot(self.map[1][column]);
        length(1) / length(0)
    }
}

/// The code bits that were read with one map.
struct Try {
    llr: Llr,
    score: f32,
    view: View,
}

struct Attempts {
    tries: Vec<Try>,
    /// Number of maps that were tried. The more there are, the likelier is a false match.
    maps: usize,
    /// Pixels of the found picture per pixel of the plane that is read.
    factor: f64,
    size: [usize; 2],
}

impl Reader {
    pub fn new(key: &Key) -> Self {
        let pattern = Pattern::new(key);
        let fft = FftPlannerScalar::new().plan_fft_forward(PERIOD);
        let fast = rustfft::FftPlanner::new().plan_fft_forward(PERIOD);
        let search = Search::new(&pattern);
        Self { pattern, code: Code::new(), fft, aligner: Aligner::new(fast), search }
    }

    /// Reads the mark of a picture, or returns `None` if it finds none. `known` lists the ids that
    /// were given out. They are compared only if too little is left of the mark to read its id
    /// directly.
    pub fn read(&self, picture: &Picture, known: impl IntoIterator<Item = u64>) -> Option<Found> {
        let size = [picture.width, picture.height];
        if size[0].min(size[1]) < SHORT_SIDE_MIN {
            return None;
        }
        // The side of a square with the same area.
        let side = (size[0] as f64 * size[1] as f64).sqrt();
        let factor = (side / SIDE).max(1.0);
        let flat = flattened(&Plane::from_picture(picture, factor));
        if flat.width.min(flat.height) < SHORT_SIDE_MIN {
            return None;
        }
        let mut attempts = Attempts { tries: Vec::new(), maps: TURNS.len(), factor, size };
        let found = self
            .read_whole(&flat, SIDE / side * factor, &mut attempts)
            .or_else(|| self.search(&flat, (SIDE / side * factor) as f32, &mut attempts));
        found.or_else(|| {
            let llrs: Vec<&Llr> = attempts.tries.iter().map(|attempt| &attempt.llr).collect();
            let (id, chance, index) = known_ids::find(&self.code, &llrs, known)?;
            Some(Found { id, chance, how: How::Known, view: attempts.tries[index].view })
        })
    }

    /// Reads a picture that was scaled, mirrored or turned by 90°, but not cropped.
    fn read_whole(&self, flat: &Plane, scale: f64, attempts: &mut Attempts) -> Option<Found> {
        let folded = Folded::new(flat, [scale; 2], &self.fft);
        let turned = TURNS.map(|turn| {
            let values = folded.values(&self.pattern, turn);
            let shift = self.aligner.shift(&self.pattern, &values);
            let map = turn.map(|row| row.map(|v| v as f32 * scale as f32));
            Fit { map, shift, values }
        });
        let best = turned.into_iter().max_by(|a, b| a.shift.score.total_cmp(&b.shift.score))?;
        self.decode(&best, attempts)
    }

    fn search(&self, flat: &Plane, base: f32, attempts: &mut Attempts) -> Option<Found> {
        let spectrum = Spectrum::new(flat);
        if let Some(found) = self.attempt(&spectrum, [[base, 0.0], [0.0, base]], attempts) {
            return Some(found);
        }
        let scales = [0.2 * base, 2.5 * base];
        let maps = self.search.scaled_and_turned(&spectrum, scales, 8);
        if let Some(found) = maps.into_iter().find_map(|map| self.attempt(&spectrum, map, attempts))
        {
            return Some(found);
        }
        // A step moves the border by little more than a unit.
        let step = (1.2 / (spectrum.extent * base)).max(6e-4);
        let stretched = |i: i32| {
            let aspect = (i as f32 * step).exp();
            [[base * aspect, 0.0], [0.0, base / aspect]]
        };
        let steps = (0.07 / step) as i32;
        let mut cropped = vec![1.05 * base];
        while let Some(&scale) = cropped.last().filter(|&&scale| scale > scales[0]) {
            cropped.push(scale - step * base);
        }
        let upright = cropped.into_iter().map(|scale| [[scale, 0.0], [0.0, scale]]);
        let maps: Vec<Map> = (-steps..=steps).map(stretched).chain(upright).collect();
        attempts.maps += maps.len();
        let maps = best_by_phase(&self.pattern, &self.aligner, &spectrum, &maps, 8);
        maps.into_iter().find_map(|map| self.attempt(&spectrum, map, attempts))
    }

    /// Tries to read with a map that is nearly right.
    fn attempt(&self, spectrum: &Spectrum, map: Map, attempts: &mut Attempts) -> Option<Found> {
        attempts.maps += 1;
        let mut fit = Fit::new(&self.pattern, &self.aligner, spectrum, map, FIT_SCORE_MIN)?;
        // Most pictures were only scaled. Trying all changes at once would fit the noise.
        [1, 2, 4].into_iter().find_map(|freedom| {
            fit = fit.improved(&self.pattern, spectrum, &ALL_CHANGES[..freedom]);
            self.decode(&fit, attempts)
        })
    }

    fn decode(&self, fit: &Fit, attempts: &mut Attempts) -> Option<Found> {
        let llr = fit.values.llr(&self.pattern, fit.shift.offset);
        let scale = 1.0 / attempts.factor;
        let Shift { offset, score } = fit.shift;
        let view = View {
            map: fit.map.map(|row| row.map(|v| f64::from(v) * scale)),
            centre: offset.map(|v| f64::from(v).rem_euclid(PERIOD as f64)),
            size: attempts.size,
        };
        if score >= DECODE_SCORE_MIN
            && let Some(id) = self.code.decode(&llr)
        {
            let agreement = agreement(&self.code.encode(id), &llr);
            let hypotheses = attempts.maps as f64 * SHIFTS * 2f64.powi(64);
            let chance = chance(f64::from(score), agreement, hypotheses);
            if chance < CHANCE_MAX {
                return Some(Found { id, chance, how: How::Decoded, view });
            }
        }
        attempts.tries.push(Try { llr, score, view });
        attempts.tries.sort_by(|a, b| b.score.total_cmp(&a.score));
        attempts.tries.truncate(TRIES_MAX);
        None
    }
}
