//! Embeds the watermark: adds the pattern, weighted by a perceptual mask.
//!
//! [`Embedder::prepare`] runs once per image. It simulates attacks on a trial watermark to find the
//! lowest strength that survives. [`Embedder::signal`] then runs once per copy. The output is
//! identical on all CPUs.

use std::sync::Arc;

use rustfft::num_complex::Complex32;
use rustfft::{Fft, FftPlannerScalar};

use super::align::Aligner;
use super::attack::simulate_jpeg;
use super::ecc::PolarCode;
use super::fold::{FoldedSpectrum, prefilter};
use super::pattern::{Carrier, K_MAX, PERIOD, Pattern, SIDE, amplitude};
use super::plane::{HighPass, LerpTaps, Plane, UpsampledPlane, upsample, vectorised};
use super::{ImageView, Key, WatermarkError};

/// Minimum long side in pixels. The short side needs a quarter of this.
const LONG_SIDE_MIN: usize = 256;
/// Maximum aspect ratio. From about 455:1, [`super::Detector`] would downscale the short side below
/// its minimum.
const ASPECT_RATIO_MAX: usize = 400;
/// The watermark is less robust if the image's long side has fewer pixels than this.
const LONG_SIDE_ROBUST: usize = 512;
/// Resolution of the synthesised pattern, in samples per pattern unit.
const OVERSAMPLING: usize = 4;
const TILE: usize = PERIOD * OVERSAMPLING;

/// Strength of the watermark used for calibration, as PSNR in dB. A higher PSNR is a weaker signal.
const TRIAL_DB: f64 = 48.0;
/// The pilot score (`Shift::score`) that must remain after the simulated attacks.
const TARGET_SCORE: f32 = 9.0;
const WEAKEST_DB: f64 = 50.0;
const STRONGEST_DB: f64 = 42.0;

/// Embeds watermarks with one key. Create it once and reuse it.
pub struct Embedder {
    pub(super) pattern: Pattern,
    code: PolarCode,
    fft: Arc<dyn Fft<f32>>,
    unit_fft: Arc<dyn Fft<f32>>,
    aligner: Aligner,
    /// Normalises the pattern to unit variance.
    scale: f32,
}

/// The perceptual mask and gain for one image, reusable for any number of copies.
pub struct WatermarkPlan {
    width: usize,
    height: usize,
    /// The perceptual mask: the relative distortion that each pixel tolerates.
    mask: UpsampledPlane,
    units_per_pixel: f64,
    gain: f32,
}

/// The additive watermark signal of one copy, in grey levels per pixel.
pub struct WatermarkSignal<'a> {
    plan: &'a WatermarkPlan,
    tile: UpsampledPlane,
}

impl Embedder {
    /// Derives the pattern from `key` and plans the FFTs.
    pub fn new(key: &Key) -> Self {
        let pattern = Pattern::new(key);
        let carriers = pattern.pilots.iter().chain(&pattern.data);
        let power: f32 = carriers.map(|carrier| amplitude(carrier.frequency).powi(2)).sum();
        let fft = FftPlannerScalar::new().plan_fft_inverse(TILE);
        let unit_fft = FftPlannerScalar::new().plan_fft_forward(PERIOD);
        let aligner = Aligner::new(unit_fft.clone());
        let scale = (2.0 / power).sqrt();
        Self { pattern, code: PolarCode::new(), fft, unit_fft, aligner, scale }
    }

    /// Computes the perceptual mask and the embedding strength for `image`.
    ///
    /// # Errors
    /// [`WatermarkError::TooSmall`] if the image is too small or too narrow.
    pub fn prepare(&self, image: &ImageView) -> Result<WatermarkPlan, WatermarkError> {
        let (width, height) = (image.width, image.height);
        let (long, short) = (width.max(height), width.min(height));
        if long < LONG_SIDE_MIN || short < (LONG_SIDE_MIN / 4).max(long / ASPECT_RATIO_MAX) {
            return Err(WatermarkError::TooSmall { width, height });
        }
        let units_per_pixel = SIDE / ((width * height) as f64).sqrt();
        let luma = Plane::from_image(image, 1.0);
        let mask = perceptual_mask(&luma, units_per_pixel);
        let mut plan = WatermarkPlan { width, height, mask, units_per_pixel, gain: 0.0 };
        let tile = plan.repeat_tile(&self.tile(0));
        plan.set_strength(&luma, &tile, TRIAL_DB);
        let score = self.trial_score(&plan, luma.clone(), &tile);
        // Extrapolate to the PSNR that gives `TARGET_SCORE`. The score falls by about 0.8 per dB.
        let strength_db = TRIAL_DB + f64::from(score - TARGET_SCORE) / 0.8;
        plan.set_strength(&luma, &tile, strength_db.clamp(STRONGEST_DB, WEAKEST_DB));
        Ok(plan)
    }

    /// Returns the watermark signal that encodes `id`.
    pub fn signal<'a>(&self, plan: &'a WatermarkPlan, id: u64) -> WatermarkSignal<'a> {
        WatermarkSignal { plan, tile: plan.repeat_tile(&self.tile(id)) }
    }

    /// Synthesises one period of the pattern for `id` with a 2D inverse FFT.
    ///
    /// The column pass packs two real columns into each complex transform.
    fn tile(&self, id: u64) -> Plane {
        let word = self.code.encode(id);
        let sign = |bit: u16| {
            let (word, shift) = (word[usize::from(bit / 64)], bit % 64);
            if word >> shift & 1 == 0 { 0.5f32.sqrt() } else { -0.5f32.sqrt() }
        };
        let rows = K_MAX as usize + 1;
        let mut spectrum = vec![Complex32::ZERO; rows * TILE];
        let mut put = |carrier: &Carrier, value: Complex32| {
            let frequency = carrier.frequency;
            let x = frequency.kx.rem_euclid(TILE as i32) as usize;
            spectrum[frequency.ky as usize * TILE + x] =
                value * carrier.phase * (amplitude(frequency) * self.scale);
        };
        self.pattern.pilots.iter().for_each(|carrier| put(carrier, Complex32::ONE));
        for (carrier, bits) in self.pattern.data.iter().zip(&self.pattern.bits) {
            put(carrier, Complex32::new(sign(bits[0]), sign(bits[1])));
        }
        self.fft.process(&mut spectrum);
        let mut tile = Plane::new(TILE, TILE);
        let mut columns = vec![Complex32::ZERO; 16 * TILE];
        for x in (0..TILE).step_by(32) {
            columns.fill(Complex32::ZERO);
            for (ky, row) in spectrum.chunks_exact(TILE).enumerate() {
                for (i, pair) in row[x..x + 32].as_chunks::<2>().0.iter().enumerate() {
                    let (a, b) = (pair[0] * 0.5, pair[1] * 0.5);
                    let rotated = Complex32::new(-b.im, b.re);
                    columns[i * TILE + ky] += a + rotated;
                    let rotated = Complex32::new(b.im, b.re);
                    columns[i * TILE + (TILE - ky) % TILE] += a.conj() + rotated;
                }
            }
            self.fft.process(&mut columns);
            for y in 0..TILE {
                let row = &mut tile.row_mut(y)[x..x + 32];
                for (i, pair) in row.as_chunks_mut::<2>().0.iter_mut().enumerate() {
                    let value = columns[i * TILE + y];
                    *pair = [value.re, value.im];
                }
            }
        }
        tile
    }

    /// Simulates two attacks, downscaling and cropping, each followed by JPEG compression. Returns
    /// the lower of the two pilot correlations.
    fn trial_score(&self, plan: &WatermarkPlan, mut luma: Plane, tile: &UpsampledPlane) -> f32 {
        let mut delta = vec![0i16; luma.width];
        for y in 0..luma.height {
            plan.delta_row(tile, y, &mut delta);
            let row = luma.row_mut(y);
            vectorised(|| {
                let pixels = row.iter_mut().zip(&delta);
                pixels.for_each(|(v, &c)| *v = (*v + f32::from(c)).clamp(0.0, 255.0));
            });
        }
        let (width, height) = (luma.width, luma.height);
        let factor = (width.max(height) as f64 / 800.0).max(1.0);
        let small = simulate_jpeg(luma.downscale(factor), 60.0);
        let crop = luma.crop(width / 4, height / 4, width / 2, height / 2);
        let crop = simulate_jpeg(crop, 70.0);
        let score = |plane: &Plane, units_per_pixel: f64| {
            let folded =
                FoldedSpectrum::new(&prefilter(plane), [units_per_pixel; 2], &self.unit_fft);
            let symbols = folded.symbols(&self.pattern, [[1, 0], [0, 1]]);
            self.aligner.shift(&self.pattern, &symbols).score
        };
        score(&small, plan.units_per_pixel * factor).min(score(&crop, plan.units_per_pixel))
    }
}

impl WatermarkPlan {
    /// Returns true if the image is too small for full robustness.
    pub fn is_small(&self) -> bool {
        self.width.max(self.height) < LONG_SIDE_ROBUST
    }

    /// Tiles the image with one period of the pattern.
    fn repeat_tile(&self, tile: &Plane) -> UpsampledPlane {
        let step = self.units_per_pixel * OVERSAMPLING as f64;
        let steps = |length| LerpTaps::repeated(TILE, length, step);
        UpsampledPlane::new(tile, &steps(self.width), steps(self.height))
    }

    /// Computes row `y` of the signal, rounded to whole grey levels.
    fn delta_row(&self, tile: &UpsampledPlane, y: usize, delta: &mut [i16]) {
        vectorised(|| self.map_row(tile, y, delta, round_fast));
    }

    #[inline(always)]
    fn map_row<T>(
        &self,
        tile: &UpsampledPlane,
        y: usize,
        delta: &mut [T],
        round: impl Fn(f32) -> T,
    ) {
        let (mask_a, mask_b, mask_weight) = self.mask.row(y);
        let (tile_a, tile_b, tile_weight) = tile.row(y);
        let mask = mask_a.iter().zip(mask_b);
        let tile = tile_a.iter().zip(tile_b);
        for ((out, (ma, mb)), (ta, tb)) in delta.iter_mut().zip(mask).zip(tile) {
            let mask = ma + mask_weight * (mb - ma);
            *out = round(self.gain * mask * (ta + tile_weight * (tb - ta)));
        }
    }

    /// Calibrates the gain to a PSNR of `strength_db`, after rounding and clipping.
    fn set_strength(&mut self, luma: &Plane, tile: &UpsampledPlane, strength_db: f64) {
        let target_mse = 255.0f64.powi(2) / 10f64.powf(strength_db / 10.0);
        let mut delta = vec![0i16; luma.width];
        self.gain = 0.25;
        for _ in 0..4 {
            let (mut sum, mut count) = (0u64, 0usize);
            // Sampling every 7th row is accurate enough.
            for y in (3..luma.height).step_by(7) {
                self.delta_row(tile, y, &mut delta);
                sum += vectorised(|| {
                    let pixels = delta.iter().zip(luma.row(y));
                    pixels.map(|(&c, &v)| squared_error(c, v)).sum::<u32>()
                }) as u64;
                count += luma.width;
            }
            let mse = (sum as f64 / count.max(1) as f64).max(1e-3);
            self.gain *= (target_mse / mse).sqrt() as f32;
        }
    }
}

impl WatermarkSignal<'_> {
    /// Returns the watermarked samples, in the layout of `image`. The plan must have been prepared
    /// for the same image.
    pub fn apply(&self, image: &ImageView) -> Vec<u8> {
        let mut samples = image.samples.to_vec();
        let mut delta = vec![0i16; image.width];
        for (y, row) in samples.chunks_exact_mut(image.width * image.channels).enumerate() {
            self.plan.delta_row(&self.tile, y, &mut delta);
            vectorised(|| match image.channels {
                1 => add::<1, 1>(row, &delta),
                2 => add::<2, 1>(row, &delta),
                3 => add::<3, 3>(row, &delta),
                _ => add::<4, 3>(row, &delta),
            });
        }
        samples
    }

    /// Writes row `y` of the signal to `delta`, in unrounded grey levels, for JPEG and 16-bit
    /// images.
    pub fn row(&self, y: usize, delta: &mut [f32]) {
        vectorised(|| self.plan.map_row(&self.tile, y, delta, |value| value));
    }
}

/// Rounds to the nearest whole number. Works only for values below 2^22.
#[inline(always)]
fn round_fast(value: f32) -> i16 {
    const SHIFT: f32 = 12_582_912.0;
    ((value + SHIFT).to_bits() as i32 - SHIFT.to_bits() as i32) as i16
}

/// Returns the squared pixel error after clipping.
#[inline(always)]
fn squared_error(delta: i16, luma: f32) -> u32 {
    let luma = round_fast(luma);
    let delta = i32::from((luma + delta).clamp(0, 255) - luma);
    (delta * delta) as u32
}

/// Adds `delta` to the colour channels of each pixel, leaving alpha unchanged.
#[inline(always)]
fn add<const CHANNELS: usize, const COLOURS: usize>(row: &mut [u8], delta: &[i16]) {
    for (pixel, &delta) in row.as_chunks_mut::<CHANNELS>().0.iter_mut().zip(delta) {
        for sample in &mut pixel[..COLOURS] {
            *sample = (i16::from(*sample) + delta).clamp(0, 255) as u8;
        }
    }
}

/// Returns the distortion that each pixel tolerates: about the square root of the local contrast.
fn perceptual_mask(luma: &Plane, units_per_pixel: f64) -> UpsampledPlane {
    let detail = HighPass::new(luma, 5.0 / units_per_pixel);
    let mut mask = detail.contrast;
    mask.values.iter_mut().for_each(|v| *v = (v.min(40.0) + 2.0).sqrt());
    let mask = mask.blurred(4.0 / units_per_pixel / detail.factor);
    upsample(&mask, luma, detail.factor)
}
