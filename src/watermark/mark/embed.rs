//! Embeds the watermark: adds the pattern and the fingerprint, weighted by a perceptual mask.
//!
//! [`Embedder::prepare`] runs once per image. For a photo, it simulates attacks on a trial
//! watermark to find the lowest strength that survives. [`Embedder::signal`] then runs once per
//! copy. The output is identical on all CPUs.

use std::sync::Arc;

use itertools::izip;
use stegcluster_fft::{self as fft, Fft, FftDirection};
use stegcluster_imaging::decode::{Image, Orientation};
use stegcluster_imaging::hidden::SHOWN_ALPHA_MIN;
use stegcluster_imaging::simd::{round_to_i32, vectorised};

use crate::mark::attack::simulate_jpeg;
use crate::mark::error::WatermarkError;
use crate::mark::graphic::{GraphicMask, SignalRow, is_graphic};
use crate::mark::pure::PurePixels;
use crate::signal::demodulate::Aligner;
use crate::signal::ecc::{PolarCode, correlation};
use crate::signal::fingerprint::{Band, Evidence, Fingerprints, LOW_POWER_SHARE, POWER_SHARE};
use crate::signal::fold::{FoldedSpectrum, prefilter};
use crate::signal::frame::{Frame, SHORT_SIDE_MIN};
use crate::signal::key::Key;
use crate::signal::mask::perceptual_mask;
use crate::signal::pattern::{OVERSAMPLING, PERIOD, Pattern, SIDE, TILE};
use crate::signal::strokes::Residuals;
use crate::vision::plane::{ImageView, LerpTaps, Plane, UpsampledPlane, upsample};

/// Minimum long side in pixels.
const LONG_SIDE_MIN: usize = 256;
/// Maximum aspect ratio. From about 455:1, [`crate::Detector`] would downscale the short side below
/// its minimum.
const ASPECT_RATIO_MAX: usize = 400;
/// Mask and strength are computed for at most this many pixels, squared. This bounds their cost.
const PLANNING_SIDE_MAX: f64 = 1800.0;

/// Strength of the watermark used for calibration, as PSNR in dB. A higher PSNR is a weaker signal.
const TRIAL_DB: f64 = 48.0;
/// The pilot score (`Shift::score`) that must remain after the simulated attacks.
const TARGET_SCORE: f32 = 8.0;
/// The code word has three times as many carriers as the pilots, so its score is about 1.7 times
/// theirs. A ratio below this one means that the pilots overstate the watermark.
const WORD_TO_PILOTS_MIN: f32 = 1.3;
/// The range of the calibrated strength, as PSNR in dB.
const WEAKEST_DB: f64 = 50.0;
const STRONGEST_DB: f64 = 43.0;
/// The score falls by about this much for each dB of PSNR.
const SCORE_PER_DB: f64 = 0.8;
/// The first attack of the calibration downscales to this long side in pixels, and compresses.
const DOWNSCALED_SIDE: f64 = 800.0;
const DOWNSCALED_JPEG_QUALITY: u8 = 60;
/// The second attack crops to the central quarter, and compresses.
const CROPPED_JPEG_QUALITY: u8 = 70;
/// The amplitudes of the pattern, the fine band and the low band in a graphic. Its traces rely on
/// the reference, so the pattern, which aligns a blind trace, is weak.
const GRAPHIC_AMPLITUDES: [f32; 3] = [0.35, 0.8, 0.8];

/// Embeds watermarks with one key. Pass it to [`HostImage`](crate::HostImage).
///
/// Create it once and share it between threads.
pub struct Embedder {
    pattern: Pattern,
    fingerprints: Fingerprints,
    code: PolarCode,
    unit_fft: Arc<dyn Fft<f32>>,
    aligner: Aligner,
}

/// The perceptual mask and gain for one image, reusable for any number of copies.
pub(crate) struct WatermarkPlan {
    width: usize,
    height: usize,
    /// The perceptual mask: the relative distortion that each pixel tolerates.
    mask: UpsampledPlane,
    /// `None` for a photo.
    graphic: Option<GraphicMask>,
    pub pure: PurePixels,
    /// How viewers transform the stored pixels. The pattern is upright after that.
    orientation: Orientation,
    units_per_pixel: f64,
    gain: f32,
}

/// Adjusts the strength of a [`WatermarkPlan`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Strength {
    /// At 1, a photo has the strength of its calibration.
    pub level: f32,
    /// Multiplies the pattern and the fine band, to make up for lossy encoding.
    pub boost: f32,
    /// The same for the low band.
    pub low_boost: f32,
    /// True if pure white and pure black get the signal too.
    pub marks_pure: bool,
}

impl Default for Strength {
    fn default() -> Self {
        Self { level: 1.0, boost: 1.0, low_boost: 1.0, marks_pure: false }
    }
}

/// The additive watermark signal of one copy, in grey levels per pixel.
pub(crate) struct WatermarkSignal<'a> {
    plan: &'a WatermarkPlan,
    pub strength: Strength,
    tile: UpsampledPlane,
    fine_band: UpsampledPlane,
    low_band: UpsampledPlane,
    /// Buffers for one row of the mask and of the bands.
    mask_row: Vec<f32>,
    fine_row: Vec<f32>,
    low_row: Vec<f32>,
}

/// The correlations of an image with the pattern, in standard deviations.
struct PatternScores {
    pilots: f32,
    word: f32,
}

/// How an image is stored, relative to the upright image.
struct StoredAxes {
    is_transposed: bool,
    reverses_x: bool,
    reverses_y: bool,
}

/// One pixel of a trial watermark, in grey levels.
struct TrialPixel {
    /// The signal at a gain of 1.
    delta: f32,
    luma: f32,
}

impl Embedder {
    /// Derives the pattern from `key` and plans the FFTs.
    pub fn new(key: &Key) -> Self {
        let unit_fft = fft::plan_scalar(PERIOD, FftDirection::Forward);
        let aligner = Aligner::new(unit_fft.clone());
        Self {
            pattern: Pattern::new(key),
            fingerprints: Fingerprints::new(key),
            code: PolarCode::new(),
            unit_fft,
            aligner,
        }
    }

    /// Computes the perceptual mask and the embedding strength for `image`, as it is stored.
    ///
    /// # Errors
    /// [`WatermarkError::TooSmall`] if the image is too small or too narrow.
    pub(crate) fn prepare(
        &self,
        image: &ImageView,
        orientation: Orientation,
    ) -> Result<WatermarkPlan, WatermarkError> {
        let width = image.width;
        let height = image.height;
        let long = width.max(height);
        let short = width.min(height);
        if long < LONG_SIDE_MIN || short < SHORT_SIDE_MIN.max(long / ASPECT_RATIO_MAX) {
            return Err(WatermarkError::TooSmall { width, height });
        }
        let side = ((width * height) as f64).sqrt();
        let units_per_pixel = SIDE / side;
        let factor = (side / PLANNING_SIDE_MAX).ceil();
        let luma = Plane::from_image(image, factor);
        let mask = perceptual_mask(&luma, units_per_pixel * factor);
        let is_graphic = is_graphic(image);
        let gain = if is_graphic {
            drop(luma);
            1.0
        } else {
            let trial = WatermarkPlan {
                width: luma.width,
                height: luma.height,
                mask: upsample(&mask.values, [luma.width, luma.height], mask.factor),
                graphic: None,
                pure: PurePixels::default(),
                orientation: Orientation::NoTransforms,
                units_per_pixel: units_per_pixel * factor,
                gain: 1.0,
            };
            self.calibrate(&trial, luma)
        };
        let graphic = is_graphic.then(|| GraphicMask::new(image, units_per_pixel));
        let mask = upsample(&mask.values, [width, height], mask.factor * factor);
        let pure = PurePixels::new(image);
        Ok(WatermarkPlan { width, height, mask, graphic, pure, orientation, units_per_pixel, gain })
    }

    /// Returns the watermark signal that encodes `id`.
    pub(crate) fn signal<'a>(
        &self,
        plan: &'a WatermarkPlan,
        strength: Strength,
        id: u64,
    ) -> WatermarkSignal<'a> {
        let frame = plan.frame();
        let step = plan.units_per_pixel * OVERSAMPLING as f64;
        let tile = self.pattern.tile(Some(&self.code.encode(id)));
        let tile = plan.lay_over(tile, |axis| LerpTaps::repeated(TILE, frame.pixels[axis], step));
        let fine_chips = frame.chips();
        let band = |band: Band| {
            let chips = band.chips(frame);
            plan.lay_over(self.fingerprints.signal(id, band, chips), |axis| {
                let length = frame.pixels[axis];
                let chip_pixels = band.chip_factor() * length as f64 / fine_chips[axis] as f64;
                LerpTaps::stretched(chips[axis], length, chip_pixels)
            })
        };
        WatermarkSignal {
            plan,
            strength,
            tile,
            fine_band: band(Band::Fine),
            low_band: band(Band::Low),
            mask_row: vec![0.0; plan.width],
            fine_row: vec![0.0; plan.width],
            low_row: vec![0.0; plan.width],
        }
    }

    /// Correlates the residuals of an upright, uncropped image with the code word and with the fine
    /// band of `id`, like the detector. Returns the lower score, in standard deviations of the
    /// noise. The residuals cover `frame`, downscaled by `factor`.
    pub(crate) fn score(&self, residuals: Residuals, frame: Frame, factor: f64, id: u64) -> f32 {
        let scores = |it: &Plane| self.scores(it, frame.units_per_pixel() * factor, id);
        let residual = residuals.blended(|residual| scores(residual).pilots);
        let word = scores(&residual).word;
        let taps = |axis: usize| {
            let from = residual.size()[axis];
            let to = frame.samples()[axis];
            LerpTaps::stretched(from, to, to as f64 * factor / frame.pixels[axis] as f64)
        };
        let samples = UpsampledPlane::new(&residual, &taps(0), taps(1)).to_plane();
        word.min(self.band_score(&samples, Band::Fine, id))
    }

    /// Correlates a `residual` that has two samples per chip with this `band` of `id`.
    pub(crate) fn band_score(&self, residual: &Plane, band: Band, id: u64) -> f32 {
        self.fingerprints.correlate(id, &Evidence::new(residual, band)).iter().sum()
    }

    /// Returns the correlations of a prefiltered image with the pilots and the code word of `id`.
    fn scores(&self, residual: &Plane, units_per_pixel: f64, id: u64) -> PatternScores {
        let folded = FoldedSpectrum::new(residual, [units_per_pixel; 2], &self.unit_fft);
        let symbols = folded.symbols(&self.pattern, [[1, 0], [0, 1]]);
        let shift = self.aligner.shift(&self.pattern, &symbols);
        let llr = symbols.llr(&self.pattern, shift.offset);
        PatternScores { pilots: shift.score, word: correlation(&self.code.encode(id), &llr) as f32 }
    }

    /// Returns the lowest gain that survives two attacks: downscaling and cropping, each followed
    /// by JPEG compression. `plan` must have a gain of 1. The low band does not count.
    fn calibrate(&self, plan: &WatermarkPlan, mut luma: Plane) -> f32 {
        let width = luma.width;
        let height = luma.height;
        let mut signal = self.signal(
            plan,
            Strength { low_boost: 0.0, marks_pure: true, ..Strength::default() },
            0,
        );
        let mut delta = vec![0.0; width];
        // Sampling every 7th row is accurate enough for the PSNR.
        let mut sample = Vec::new();
        for y in (3..height).step_by(7) {
            signal.row(y, &mut delta);
            let pixels = delta.iter().zip(luma.row(y));
            sample.extend(pixels.map(|(&delta, &luma)| TrialPixel { delta, luma }));
        }
        let gain = gain_for_psnr(&sample, TRIAL_DB);
        for y in 0..height {
            signal.row(y, &mut delta);
            let pixels = luma.row_mut(y).iter_mut().zip(&delta);
            vectorised(|| pixels.for_each(|(v, delta)| *v = add_rounded(*v, gain * delta)));
        }
        let factor = (width.max(height) as f64 / DOWNSCALED_SIDE).max(1.0);
        let small = simulate_jpeg(luma.downscale(factor), DOWNSCALED_JPEG_QUALITY);
        let crop = luma.crop(width / 4, height / 4, width / 2, height / 2);
        let crop = simulate_jpeg(crop, CROPPED_JPEG_QUALITY);
        drop(luma);
        let score = |plane, factor: f64| {
            let scores = self.scores(&prefilter(plane), plan.units_per_pixel * factor, 0);
            // An earlier watermark adds to the pilots, but interferes with the code word.
            scores.pilots.min(scores.word / WORD_TO_PILOTS_MIN)
        };
        let score = score(&small, factor).min(score(&crop, 1.0));
        // Extrapolate to the PSNR that gives `TARGET_SCORE`.
        let strength_db = TRIAL_DB + f64::from(score - TARGET_SCORE) / SCORE_PER_DB;
        gain_for_psnr(&sample, strength_db.clamp(STRONGEST_DB, WEAKEST_DB))
    }
}

impl WatermarkPlan {
    /// Returns true if the image is a slide, chart, drawing or screenshot.
    pub fn is_graphic(&self) -> bool {
        self.graphic.is_some()
    }

    /// Returns the heap memory in bytes.
    pub fn bytes(&self) -> usize {
        self.mask.bytes() + self.pure.bytes() + self.graphic.as_ref().map_or(0, GraphicMask::bytes)
    }

    /// Returns the frame of the upright image.
    fn frame(&self) -> Frame {
        let Self { width, height, .. } = *self;
        Frame {
            pixels: if self.stored_axes().is_transposed {
                [height, width]
            } else {
                [width, height]
            },
        }
    }

    /// Interpolates an upright `layer` to the stored image. `taps` gets an axis of the upright
    /// image: 0 for x, and 1 for y.
    fn lay_over(&self, layer: Plane, taps: impl Fn(usize) -> LerpTaps) -> UpsampledPlane {
        let axes = self.stored_axes();
        let layer = if axes.is_transposed { layer.transposed() } else { layer };
        let [x_axis, y_axis] = if axes.is_transposed { [1, 0] } else { [0, 1] };
        let x_taps = taps(x_axis).reversed_if(axes.reverses_x);
        let y_taps = taps(y_axis).reversed_if(axes.reverses_y);
        UpsampledPlane::new(&layer, &x_taps, y_taps)
    }

    fn stored_axes(&self) -> StoredAxes {
        let plain = StoredAxes { is_transposed: false, reverses_x: false, reverses_y: false };
        let transposed = StoredAxes { is_transposed: true, ..plain };
        match self.orientation {
            Orientation::NoTransforms => plain,
            Orientation::FlipHorizontal => StoredAxes { reverses_x: true, ..plain },
            Orientation::FlipVertical => StoredAxes { reverses_y: true, ..plain },
            Orientation::Rotate180 => StoredAxes { reverses_x: true, reverses_y: true, ..plain },
            Orientation::Rotate90FlipH => transposed,
            Orientation::Rotate270 => StoredAxes { reverses_x: true, ..transposed },
            Orientation::Rotate90 => StoredAxes { reverses_y: true, ..transposed },
            Orientation::Rotate270FlipH => {
                StoredAxes { reverses_x: true, reverses_y: true, ..transposed }
            }
        }
    }
}

impl WatermarkSignal<'_> {
    /// Writes row `y` of the signal to `delta`, in unrounded grey levels.
    pub fn row(&mut self, y: usize, delta: &mut [f32]) {
        let Self { plan, strength, tile, fine_band, low_band, mask_row, fine_row, low_row } = self;
        let Strength { level, boost, low_boost, marks_pure } = *strength;
        let [pattern, fine, low] = match plan.graphic {
            Some(_) => GRAPHIC_AMPLITUDES,
            // Only the fingerprint names a recipient, so it fades more slowly than the pattern.
            None => [level * (1.0 - POWER_SHARE), POWER_SHARE, LOW_POWER_SHARE]
                .map(|share| (level * share).sqrt()),
        };
        let pixels = izip!(&mut *fine_row, tile.row(y, pattern), fine_band.row(y, fine));
        vectorised(
            #[inline(always)]
            move || {
                for (sum, pattern, chip) in pixels {
                    *sum = pattern + chip;
                }
            },
        );
        low_band.write_row(y, low_boost * low, low_row);
        let row = SignalRow { level, fine: fine_row, low: low_row };
        if let Some(graphic) = &plan.graphic {
            plan.mask.write_row(y, plan.gain, mask_row);
            graphic.write_noise(y, &row, mask_row, boost, delta);
        } else {
            let pixels = izip!(&mut *delta, row.fine, row.low, plan.mask.row(y, plan.gain));
            vectorised(
                #[inline(always)]
                move || {
                    for (delta, fine, low, mask) in pixels {
                        *delta = (boost * fine + low) * mask;
                    }
                },
            );
        }
        if !marks_pure {
            plan.pure.clear(y, delta);
        }
        if let Some(graphic) = &plan.graphic {
            graphic.add_shifts(y, &row, delta);
        }
    }

    /// Adds the signal to the colour channels of the image that the plan was prepared for. `white`
    /// is the largest sample value in use.
    pub fn apply(&mut self, image: &Image, white: u16) -> Image {
        let shape = image.shape;
        let mut raster = image.raster.clone();
        let mut delta = vec![0.0; shape.width as usize];
        for (y, row) in raster.chunks_exact_mut(shape.row_bytes()).enumerate() {
            self.row(y, &mut delta);
            if shape.alpha {
                compensate_alpha(row, image, &mut delta);
            }
            vectorised(
                #[inline(always)]
                || match (shape.sample_bytes, shape.pixel_bytes()) {
                    (1, 1) => add::<1, 1>(row, &delta),
                    (1, 2) => add::<2, 1>(row, &delta),
                    (1, 3) => add::<3, 3>(row, &delta),
                    (1, _) => add::<4, 3>(row, &delta),
                    _ => add_16_bit(row, image, &delta, white),
                },
            );
        }
        Image { shape, raster }
    }
}

/// Amplifies the signal in translucent pixels, of which a viewer shows only a part. Removes it from
/// hidden pixels, where it would only enlarge the file.
fn compensate_alpha(row: &[u8], image: &Image, delta: &mut [f32]) {
    let pixel_bytes = image.shape.pixel_bytes();
    let alpha_at = pixel_bytes - usize::from(image.shape.sample_bytes);
    for (pixel, delta) in row.chunks_exact(pixel_bytes).zip(delta) {
        match pixel[alpha_at] {
            0..SHOWN_ALPHA_MIN => *delta = 0.0,
            u8::MAX => {}
            alpha => *delta *= 255.0 / f32::from(alpha.max(85)),
        }
    }
}

/// Adds `delta` to the colour channels of each pixel, leaving alpha unchanged.
#[inline(always)]
fn add<const CHANNELS: usize, const COLOURS: usize>(row: &mut [u8], delta: &[f32]) {
    for (pixel, &delta) in row.as_chunks_mut::<CHANNELS>().0.iter_mut().zip(delta) {
        for sample in &mut pixel[..COLOURS] {
            *sample = (i32::from(*sample) + round_to_i32(delta)).clamp(0, 255) as u8;
        }
    }
}

fn add_16_bit(row: &mut [u8], image: &Image, delta: &[f32], white: u16) {
    for (pixel, delta) in row.chunks_exact_mut(image.shape.pixel_bytes()).zip(delta) {
        let delta = round_to_i32(delta * f32::from(white) / 255.0);
        for sample in &mut pixel.as_chunks_mut::<2>().0[..image.shape.colours.into()] {
            let value = i32::from(u16::from_be_bytes(*sample)) + delta;
            *sample = (value.clamp(0, white.into()) as u16).to_be_bytes();
        }
    }
}

/// Adds `delta` as an 8-bit image would: rounded and clipped.
#[inline(always)]
fn add_rounded(luma: f32, delta: f32) -> f32 {
    (luma + round_to_i32(delta) as f32).clamp(0.0, 255.0)
}

/// Returns the gain that gives a PSNR of `psnr_db`, after rounding and clipping.
fn gain_for_psnr(sample: &[TrialPixel], psnr_db: f64) -> f32 {
    let target_mse = 255.0f64.powi(2) / 10f64.powf(psnr_db / 10.0);
    (0..4).fold(0.25, |gain, _| {
        let error =
            |&TrialPixel { delta, luma }: &TrialPixel| add_rounded(luma, gain * delta) - luma;
        let square = |pixel| i64::from(round_to_i32(error(pixel))).pow(2);
        let sum = vectorised(|| sample.iter().map(square).sum::<i64>());
        let mse = (sum as f64 / sample.len().max(1) as f64).max(1e-3);
        gain * (target_mse / mse).sqrt() as f32
    })
}
