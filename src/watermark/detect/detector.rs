//! Finds the periodic pattern in a [`Region`] of a suspect image. That gives the geometry, and
//! usually the id of a copy. It names nobody: see `trace/search.rs`.

use std::cell::OnceCell;
use std::sync::{Arc, OnceLock};

use stegcluster_fft::{self as fft, Fft, FftDirection};
use stegcluster_imaging::pdq::DihedralHashes;

use crate::detect::known_ids::CANDIDATES_MAX;
use crate::detect::spectrum::{Spectrum, Warp};
use crate::detect::warp::{Alignment, WARP_BASIS, WarpSearch, best_by_phase, best_centred};
use crate::signal::demodulate::{Aligner, Llr, Shift};
use crate::signal::ecc::{P_VALUE_MAX, PolarCode, bit_sign, correlation, p_value};
use crate::signal::fingerprint::Fingerprints;
use crate::signal::fold::{FoldedSpectrum, phase_origin};
use crate::signal::frame::Frame;
use crate::signal::key::Key;
use crate::signal::pattern::{PERIOD, Pattern, SIDE};
use crate::signal::strokes::{Residuals, is_text};
use crate::vision::homography::{
    Homography, Point, Quad, distance, is_upright, rectangle, signed_area,
};
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::Resampler;

/// Minimum pilot correlation, in standard deviations, at which a candidate transform is refined.
const FIT_SCORE_MIN: f32 = 4.5;
/// Minimum pilot correlation, in standard deviations, at which decoding is attempted.
const DECODE_SCORE_MIN: f32 = 5.2;
/// Minimum short side in pixels. Smaller images hold too little signal.
const SHORT_SIDE_MIN: usize = 48;
/// An outline is rectified to at most this many pixels, squared. That keeps all carriers of an
/// uncropped image.
const OUTLINE_SIDE_MAX: f64 = 640.0;
/// Number of shifts and refinements tested per candidate transform. The p-value is corrected for
/// these multiple tests.
const HYPOTHESES_PER_WARP: f64 = (8 * 2 * PERIOD * PERIOD) as f64;
/// The smallest and largest side of a region that is searched, relative to the original's.
const SCALE_MIN: f32 = 0.2;
const SCALE_MAX: f32 = 2.5;
/// The largest such side that is searched for an upright crop.
const CROP_SCALE_MAX: f32 = 1.15;
/// The number of warps that the magnitude test proposes, both with and without mirroring.
const ROTATED_WARPS: usize = 8;
/// The number of warps that the phase test proposes for a crop.
const CROPPED_WARPS: usize = 4;
/// An outline is downscaled to this short side, in pixels, for its perceptual hashes.
const HASHED_SIDE: f64 = 128.0;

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

/// Detects watermarks made with one key. A [`CopyIndex`](crate::CopyIndex) hands it to
/// [`trace`](crate::trace()).
///
/// Create it once and share it between threads: its first search builds tables of about 8 MB.
pub struct Detector {
    pub(crate) pattern: Pattern,
    pub(crate) fingerprints: Fingerprints,
    pub(crate) code: PolarCode,
    fft: Arc<dyn Fft<f32>>,
    aligner: Aligner,
    search: OnceLock<WarpSearch>,
}

/// A quadrilateral of a suspect image, rectified and prefiltered.
pub(crate) struct Region {
    residual: Plane,
    /// Maps the pixels of `residual` to those of the suspect image.
    to_suspect: Homography,
    spectrum: OnceCell<Spectrum>,
}

/// One possible position of the pattern.
#[derive(Clone)]
pub(crate) struct Candidate {
    /// The log-likelihood ratios of the code bits.
    pub llr: Llr,
    /// The pilot correlation, in standard deviations.
    score: f32,
    /// Maps units to the suspect's pixels. The origin is known only modulo the period.
    pub to_suspect: Homography,
    /// The corners of the searched region, in those units.
    pub region: Quad,
}

/// A candidate whose id could be decoded, with a false positive probability below 1e-8.
pub(crate) struct Detection {
    pub id: u64,
    pub candidate: Candidate,
}

/// What a rectified image says about the pattern.
pub(crate) struct Demodulated {
    /// The log-likelihood ratios of the code bits.
    pub llr: Llr,
    /// The pilot correlation, in standard deviations.
    pub pilot_score: f32,
}

/// The candidates whose id could not be decoded.
#[derive(Default)]
pub(crate) struct Undecoded {
    /// The best ones, best first.
    pub candidates: Vec<Candidate>,
    /// Number of transforms tried. The p-value is corrected for these multiple tests.
    warps: usize,
}

impl Region {
    /// Takes the whole image. Returns `None` if it is too small.
    pub fn whole(image: &ImageView) -> Option<Self> {
        let factor = ((image.width as f64 * image.height as f64).sqrt() / SIDE).max(1.0);
        Self::new(&Plane::from_image(image, factor), Homography::scaling([factor; 2]))
    }

    /// Rectifies the inside of `outline`, and also returns its perceptual hashes. Returns `None` if
    /// it is too small.
    pub fn outlined(image: &ImageView, outline: &Quad) -> Option<(Self, DihedralHashes)> {
        let side = |a: usize, b: usize| distance(outline[a], outline[b]) / 2.0;
        let sides = [side(0, 1) + side(3, 2), side(0, 3) + side(1, 2)];
        let scale = (OUTLINE_SIDE_MAX / (sides[0] * sides[1]).sqrt()).min(1.0);
        let extent = sides.map(|length| (length * scale).round().max(1.0));
        let to_suspect = Homography::between(&rectangle(extent), outline)?;
        let size = extent.map(|length| length as usize);
        let luma = Resampler::new(image, &to_suspect, extent, size)?.resample(None).luma;
        let small = luma.downscale((size[0].min(size[1]) as f64 / HASHED_SIDE).max(1.0));
        let hashes = DihedralHashes::from_luma(small.width, small.height, &small.to_samples());
        Some((Self::new(&luma, to_suspect)?, hashes))
    }

    fn new(luma: &Plane, to_suspect: Homography) -> Option<Self> {
        let is_large = luma.width.min(luma.height) >= SHORT_SIDE_MIN;
        if !is_large {
            return None;
        }
        // In text, the watermark may have survived in the paper or in the strokes.
        let residual = Residuals::blind(luma, is_text(luma)).blended(|_| 1.0);
        Some(Self { residual, to_suspect, spectrum: OnceCell::new() })
    }

    /// Removes the pixels for which `is_excluded` returns true. It gets the suspect's coordinates.
    pub fn exclude(&mut self, is_excluded: impl Fn(Point) -> bool) {
        const BLOCK: usize = 8;
        for y in 0..self.residual.height {
            for (i, block) in self.residual.row_mut(y).chunks_mut(BLOCK).enumerate() {
                if is_excluded(self.to_suspect.apply([(i * BLOCK + BLOCK / 2) as f64, y as f64])) {
                    block.fill(0.0);
                }
            }
        }
        self.spectrum.take();
    }

    /// Returns true if the region is an upright rectangle of the suspect, as in a screenshot.
    pub fn is_upright(&self) -> bool {
        is_upright(&rectangle(self.extent()).map(|corner| self.to_suspect.apply(corner)))
    }

    fn extent(&self) -> [f64; 2] {
        self.residual.size().map(|length| length as f64)
    }

    /// Returns the units per pixel if the region is a whole copy.
    fn base_scale(&self) -> f64 {
        SIDE / signed_area(&rectangle(self.extent())).sqrt()
    }

    fn spectrum(&self) -> &Spectrum {
        stegcluster_imaging::cancel::checkpoint();
        self.spectrum.get_or_init(|| Spectrum::new(&self.residual))
    }
}

impl Detector {
    /// Derives the pattern from `key`.
    pub fn new(key: &Key) -> Self {
        Self {
            pattern: Pattern::new(key),
            fingerprints: Fingerprints::new(key),
            code: PolarCode::new(),
            fft: fft::plan_scalar(PERIOD, FftDirection::Forward),
            aligner: Aligner::new(fft::plan(PERIOD, FftDirection::Forward)),
            search: OnceLock::new(),
        }
    }

    /// Finds a whole copy that was only scaled, mirrored or rotated by a multiple of 90°.
    pub(crate) fn find_whole(
        &self,
        region: &Region,
        undecoded: &mut Undecoded,
    ) -> Option<Detection> {
        stegcluster_imaging::cancel::checkpoint();
        let scale = region.base_scale();
        let folded = FoldedSpectrum::new(&region.residual, [scale; 2], &self.fft);
        let fits = ORIENTATIONS.map(|matrix| {
            let symbols = folded.symbols(&self.pattern, matrix);
            let shift = self.aligner.shift(&self.pattern, &symbols);
            let warp = matrix.map(|row| row.map(|v| v as f32 * scale as f32));
            Alignment { warp, shift, symbols }
        });
        undecoded.warps += ORIENTATIONS.len();
        let best = fits.into_iter().max_by(|a, b| a.shift.score.total_cmp(&b.shift.score))?;
        self.decode(region, &best, undecoded)
    }

    /// Finds an upright copy of any aspect ratio that is centred in the region: stretched to fill
    /// it, cropped to fill it, or padded.
    pub(crate) fn find_centred(
        &self,
        region: &Region,
        undecoded: &mut Undecoded,
    ) -> Option<Detection> {
        let size = region.residual.size();
        let centred = best_centred(&self.pattern, region.spectrum(), size, region.is_upright());
        undecoded.warps += centred.warps_tested;
        centred.best.into_iter().find_map(|fit| self.refine_and_decode(region, fit, undecoded))
    }

    /// Finds a copy at any position, scale and rotation. It must fill a good part of the region.
    pub(crate) fn find_rotated(
        &self,
        region: &Region,
        undecoded: &mut Undecoded,
    ) -> Option<Detection> {
        let base = region.base_scale() as f32;
        let search = self.search.get_or_init(|| WarpSearch::new(&self.pattern));
        let scales = [SCALE_MIN * base, SCALE_MAX * base];
        let warps = search.best_by_magnitude(region.spectrum(), scales, ROTATED_WARPS);
        let unchanged = [[base, 0.0], [0.0, base]];
        let mut warps = std::iter::once(unchanged).chain(warps);
        warps.find_map(|warp| self.try_warp(region, warp, undecoded))
    }

    /// Finds an upright crop, with a weaker watermark than [`Self::find_rotated`] needs.
    pub(crate) fn find_cropped(
        &self,
        region: &Region,
        undecoded: &mut Undecoded,
    ) -> Option<Detection> {
        let spectrum = region.spectrum();
        let base = region.base_scale() as f32;
        // Each step moves the region's border by about 1.2 units.
        let step = (1.2 / (spectrum.extent * base)).max(6e-4);
        let scales =
            (0..).map(|i| CROP_SCALE_MAX - i as f32 * step).take_while(|&scale| scale > SCALE_MIN);
        let warps: Vec<Warp> =
            scales.map(|scale| [[scale * base, 0.0], [0.0, scale * base]]).collect();
        undecoded.warps += warps.len();
        let warps = best_by_phase(&self.pattern, &self.aligner, spectrum, &warps, CROPPED_WARPS);
        warps.into_iter().find_map(|warp| self.try_warp(region, warp, undecoded))
    }

    /// Demodulates a `residual` that covers exactly `frame`.
    pub(crate) fn demodulate(&self, frame: Frame, residual: &Plane) -> Demodulated {
        let size = residual.size();
        let step = [0, 1].map(|axis| frame.extent()[axis] / size[axis] as f64);
        let symbols = FoldedSpectrum::new(residual, step, &self.fft);
        let symbols = symbols.symbols(&self.pattern, ORIENTATIONS[0]);
        let offset = [0, 1].map(|axis| (phase_origin(size[axis]) * step[axis]) as f32);
        let shift = symbols.shift_near(&self.pattern, offset);
        Demodulated { llr: symbols.llr(&self.pattern, shift.offset), pilot_score: shift.score }
    }

    /// Returns how well `llr` agrees with the code word of `id`, in standard deviations.
    pub(crate) fn word_score(&self, llr: &Llr, id: u64) -> f32 {
        correlation(&self.code.encode(id), llr) as f32
    }

    /// Decodes a second id after subtracting the code word of the `first` (successive interference
    /// cancellation). The result is only a guess.
    pub(crate) fn decode_second(&self, llr: &Llr, first: u64) -> Option<u64> {
        let word = self.code.encode(first);
        let sign = |i: usize| bit_sign(&word, i);
        let mean = llr.iter().enumerate().map(|(i, v)| v * sign(i)).sum::<f32>() / llr.len() as f32;
        self.code.decode(&std::array::from_fn(|i| llr[i] - mean * sign(i)))
    }

    /// Estimates the shift for an approximate warp, and tries to decode.
    fn try_warp(
        &self,
        region: &Region,
        warp: Warp,
        undecoded: &mut Undecoded,
    ) -> Option<Detection> {
        stegcluster_imaging::cancel::checkpoint();
        undecoded.warps += 1;
        let spectrum = region.spectrum();
        let fit = Alignment::new(&self.pattern, &self.aligner, spectrum, warp, FIT_SCORE_MIN)?;
        self.refine_and_decode(region, fit, undecoded)
    }

    fn refine_and_decode(
        &self,
        region: &Region,
        mut fit: Alignment,
        undecoded: &mut Undecoded,
    ) -> Option<Detection> {
        stegcluster_imaging::cancel::checkpoint();
        // Add degrees of freedom gradually to avoid overfitting: most images were only scaled.
        [0, 1, 2, 4].into_iter().find_map(|dof| {
            fit = fit.refine(&self.pattern, region.spectrum(), &WARP_BASIS[..dof]);
            // A better fit gives a better geometry, so the first one serves only as a candidate.
            let detection = self.decode(region, &fit, undecoded);
            if dof > 0 { detection } else { None }
        })
    }

    fn decode(
        &self,
        region: &Region,
        fit: &Alignment,
        undecoded: &mut Undecoded,
    ) -> Option<Detection> {
        let Shift { offset, score } = fit.shift;
        let origin = region.residual.size().map(|length| -phase_origin(length));
        let linear =
            Homography::affine(fit.warp.map(|row| row.map(f64::from)), offset.map(f64::from));
        let to_units = Homography::translation(origin).then(&linear);
        let candidate = Candidate {
            llr: fit.symbols.llr(&self.pattern, offset),
            score,
            to_suspect: to_units.inverse()?.then(&region.to_suspect),
            region: to_units.apply_to_quad(&rectangle(region.extent()))?,
        };
        if score >= DECODE_SCORE_MIN
            && let Some(id) = self.code.decode(&candidate.llr)
        {
            let hypotheses = undecoded.warps as f64 * HYPOTHESES_PER_WARP * 2f64.powi(64);
            let word = f64::from(self.word_score(&candidate.llr, id));
            if p_value(f64::from(score), word, hypotheses) < P_VALUE_MAX {
                return Some(Detection { id, candidate });
            }
        }
        undecoded.candidates.push(candidate);
        undecoded.candidates.sort_by(|a, b| b.score.total_cmp(&a.score));
        undecoded.candidates.truncate(CANDIDATES_MAX);
        None
    }
}
