//! Detects watermarks. Tries a fast path for uncropped images, then searches over crops and
//! geometric distortions.

use std::sync::Arc;

use rustfft::{Fft, FftPlannerScalar};

use super::align::{Aligner, Llr, Shift};
use super::ecc::{P_VALUE_MAX, PolarCode, correlation, p_value};
use super::fold::{FoldedSpectrum, prefilter};
use super::known_ids;
use super::pattern::{PERIOD, Pattern, SIDE};
use super::plane::Plane;
use super::search::{Alignment, WARP_BASIS, WarpSearch, best_by_phase};
use super::spectrum::{Spectrum, Warp};
use super::{ImageView, Key};

/// Minimum pilot correlation, in standard deviations, at which a candidate transform is refined.
const FIT_SCORE_MIN: f32 = 4.5;
/// Minimum pilot correlation, in standard deviations, at which decoding is attempted.
const DECODE_SCORE_MIN: f32 = 5.2;
/// Minimum short side in pixels. Smaller images hold too little signal.
const SHORT_SIDE_MIN: usize = 48;
/// Number of shifts and refinements tested per candidate transform. The p-value is corrected for
/// these multiple tests.
const HYPOTHESES_PER_WARP: f64 = (8 * 2 * PERIOD * PERIOD) as f64;
/// Number of candidate transforms kept for correlation with known ids, in case decoding fails.
const CANDIDATES_MAX: usize = 16;

/// The eight combinations of 90° rotation and mirroring, as matrices.
const ORIENTATIONS: [[[i32; 2]; 2]; 8] = [
    [[1, 0], [0, 1]],
    [[-1, 0], [0, -1]],
    [[-1, 0], [0, 1]],
    [[1, 0], [0, -1]],
    [[0, 1], [-1, 0]],
    [[0, -1], [1, 0]],
    [[0, 1], [1, 0]],
    [[0, -1], [-1, 0]],
];

/// Detects watermarks made with one key. Create it once and reuse it.
pub struct Detector {
    pattern: Pattern,
    code: PolarCode,
    fft: Arc<dyn Fft<f32>>,
    aligner: Aligner,
    search: WarpSearch,
}

/// A detected watermark.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Detection {
    pub id: u64,
    /// The false positive probability: how likely an unmarked image is to score this high.
    pub p_value: f64,
    pub geometry: Geometry,
}

/// The geometric transform from a suspect image to the original. Lengths in the original are in
/// pattern units, which are scaled so that its area is 1,024².
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Geometry {
    /// Maps pixel offsets from the suspect image's centre to pattern units.
    pub warp: [[f64; 2]; 2],
    /// The position of the suspect image's centre in the original, in pattern units from the top
    /// left. It is known only modulo the pattern's period of 128.
    pub centre: [f64; 2],
    /// Width and height of the suspect image in pixels.
    pub size: [usize; 2],
}

impl Geometry {
    fn determinant(&self) -> f64 {
        self.warp[0][0] * self.warp[1][1] - self.warp[0][1] * self.warp[1][0]
    }

    /// Returns true if the image was mirrored.
    pub fn is_mirrored(&self) -> bool {
        self.determinant() < 0.0
    }

    /// Returns the area that the suspect covers, relative to the original. A screenshot can exceed
    /// 1.
    pub fn area_ratio(&self) -> f64 {
        self.determinant().abs() * self.size[0] as f64 * self.size[1] as f64 / (SIDE * SIDE)
    }

    /// Returns the scale factor relative to an original of `width` × `height` pixels.
    pub fn scale(&self, width: usize, height: usize) -> f64 {
        let units_per_pixel = SIDE / (width as f64 * height as f64).sqrt();
        units_per_pixel / self.determinant().abs().sqrt()
    }

    /// Returns the clockwise rotation in degrees, -180 to 180, applied after any horizontal
    /// mirroring.
    pub fn degrees(&self) -> f64 {
        let sign = if self.is_mirrored() { -1.0 } else { 1.0 };
        let [[a, b], [c, d]] = self.warp;
        (sign * b - c).atan2(d + sign * a).to_degrees()
    }

    /// Returns the ratio of horizontal to vertical scale.
    pub fn aspect(&self) -> f64 {
        let length = |column: usize| self.warp[0][column].hypot(self.warp[1][column]);
        length(1) / length(0)
    }
}

/// The log-likelihood ratios of the code bits under one candidate transform.
struct Candidate {
    llr: Llr,
    score: f32,
    geometry: Geometry,
}

struct SearchState {
    candidates: Vec<Candidate>,
    /// Number of transforms tried. The p-value is corrected for these multiple tests.
    warps: usize,
    /// The factor by which the suspect image was downscaled for detection.
    factor: f64,
    size: [usize; 2],
}

impl Detector {
    /// Derives the pattern from `key` and precomputes the search template.
    pub fn new(key: &Key) -> Self {
        let pattern = Pattern::new(key);
        let fft = FftPlannerScalar::new().plan_fft_forward(PERIOD);
        let fast = rustfft::FftPlanner::new().plan_fft_forward(PERIOD);
        let search = WarpSearch::new(&pattern);
        Self { pattern, code: PolarCode::new(), fft, aligner: Aligner::new(fast), search }
    }

    /// Detects the watermark in `image`, with a false positive probability below 1e-8. If decoding
    /// fails, falls back to correlating with the `known` ids.
    pub fn detect(
        &self,
        image: &ImageView,
        known: impl IntoIterator<Item = u64>,
    ) -> Option<Detection> {
        let size = [image.width, image.height];
        if size[0].min(size[1]) < SHORT_SIDE_MIN {
            return None;
        }
        // The side of a square with the same area.
        let side = (size[0] as f64 * size[1] as f64).sqrt();
        let factor = (side / SIDE).max(1.0);
        let residual = prefilter(&Plane::from_image(image, factor));
        if residual.width.min(residual.height) < SHORT_SIDE_MIN {
            return None;
        }
        let mut state =
            SearchState { candidates: Vec::new(), warps: ORIENTATIONS.len(), factor, size };
        let detection = self
            .fast_path(&residual, SIDE / side * factor, &mut state)
            .or_else(|| self.search(&residual, (SIDE / side * factor) as f32, &mut state));
        detection.or_else(|| {
            let llrs: Vec<&Llr> = state.candidates.iter().map(|c| &c.llr).collect();
            let (id, p_value, index) = known_ids::best_match(&self.code, &llrs, known)?;
            Some(Detection { id, p_value, geometry: state.candidates[index].geometry })
        })
    }

    /// Handles images that were only scaled, mirrored or rotated by a multiple of 90°.
    fn fast_path(
        &self,
        residual: &Plane,
        scale: f64,
        state: &mut SearchState,
    ) -> Option<Detection> {
        let folded = FoldedSpectrum::new(residual, [scale; 2], &self.fft);
        let fits = ORIENTATIONS.map(|matrix| {
            let symbols = folded.symbols(&self.pattern, matrix);
            let shift = self.aligner.shift(&self.pattern, &symbols);
            let warp = matrix.map(|row| row.map(|v| v as f32 * scale as f32));
            Alignment { warp, shift, symbols }
        });
        let best = fits.into_iter().max_by(|a, b| a.shift.score.total_cmp(&b.shift.score))?;
        self.decode(&best, state)
    }

    fn search(&self, residual: &Plane, base: f32, state: &mut SearchState) -> Option<Detection> {
        let spectrum = Spectrum::new(residual);
        if let Some(detection) = self.try_warp(&spectrum, [[base, 0.0], [0.0, base]], state) {
            return Some(detection);
        }
        let scales = [0.2 * base, 2.5 * base];
        let warps = self.search.best_by_magnitude(&spectrum, scales, 8);
        if let Some(hit) = warps.into_iter().find_map(|warp| self.try_warp(&spectrum, warp, state))
        {
            return Some(hit);
        }
        // Space the candidate scales so that each step moves the image border by about 1.2 pattern
        // units.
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
        let warps: Vec<Warp> = (-steps..=steps).map(stretched).chain(upright).collect();
        state.warps += warps.len();
        let warps = best_by_phase(&self.pattern, &self.aligner, &spectrum, &warps, 8);
        warps.into_iter().find_map(|warp| self.try_warp(&spectrum, warp, state))
    }

    /// Refines an approximate warp and tries to decode.
    fn try_warp(
        &self,
        spectrum: &Spectrum,
        warp: Warp,
        state: &mut SearchState,
    ) -> Option<Detection> {
        state.warps += 1;
        let mut fit = Alignment::new(&self.pattern, &self.aligner, spectrum, warp, FIT_SCORE_MIN)?;
        // Add degrees of freedom gradually to avoid overfitting: most images were only scaled.
        [1, 2, 4].into_iter().find_map(|dof| {
            fit = fit.refine(&self.pattern, spectrum, &WARP_BASIS[..dof]);
            self.decode(&fit, state)
        })
    }

    fn decode(&self, fit: &Alignment, state: &mut SearchState) -> Option<Detection> {
        let llr = fit.symbols.llr(&self.pattern, fit.shift.offset);
        let scale = 1.0 / state.factor;
        let Shift { offset, score } = fit.shift;
        let geometry = Geometry {
            warp: fit.warp.map(|row| row.map(|v| f64::from(v) * scale)),
            centre: offset.map(|v| f64::from(v).rem_euclid(PERIOD as f64)),
            size: state.size,
        };
        if score >= DECODE_SCORE_MIN
            && let Some(id) = self.code.decode(&llr)
        {
            let correlation = correlation(&self.code.encode(id), &llr);
            let hypotheses = state.warps as f64 * HYPOTHESES_PER_WARP * 2f64.powi(64);
            let p_value = p_value(f64::from(score), correlation, hypotheses);
            if p_value < P_VALUE_MAX {
                return Some(Detection { id, p_value, geometry });
            }
        }
        state.candidates.push(Candidate { llr, score, geometry });
        state.candidates.sort_by(|a, b| b.score.total_cmp(&a.score));
        state.candidates.truncate(CANDIDATES_MAX);
        None
    }
}
