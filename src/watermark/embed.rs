//! Marking: adds the pattern, stronger where the picture is busy.
//!
//! [`Marker::prepare`] does the work that is the same for all ids: it marks the picture, attacks
//! the result, and chooses the weakest mark that survives. [`Marker::change`] then makes any number
//! of copies. The result does not depend on the processor.

use std::sync::Arc;

use rustfft::num_complex::Complex32;
use rustfft::{Fft, FftPlannerScalar};

use super::align::Aligner;
use super::attack::compressed;
use super::ecc::Code;
use super::fold::{Folded, flattened};
use super::pattern::{PERIOD, Pattern, SIDE, WAVES_MAX, Wave, amplitude};
use super::plane::{Detail, Interpolated, Plane, Steps, stretched, vectorised};
use super::{Key, MarkError, Picture};

/// Pictures need this many pixels on the long side, and a quarter of it on the short side.
const LONG_SIDE_MIN: usize = 256;
/// Pictures may be this many times as long as wide. From about 455 times on, [`super::Reader`] finds
/// no mark, because it scales the short side to fewer pixels than it needs.
const SIDES_RATIO_MAX: usize = 400;
/// Below this many pixels on the long side, a mark survives less.
const LONG_SIDE_GOOD: usize = 512;
/// Samples of the pattern per unit.
const TILE_DENSITY: usize = 4;
const TILE: usize = PERIOD * TILE_DENSITY;

/// Strength of the trial mark, as PSNR in dB. A higher number is a weaker mark.
const PROBE_DB: f64 = 48.0;
/// The score of the pilots (`Shift::score`) that must be left after the attacks.
const SCORE_WANTED: f32 = 9.0;
const WEAKEST_DB: f64 = 50.0;
const STRONGEST_DB: f64 = 42.0;

/// Marks pictures. Prepared once for each key.
pub struct Marker {
    pub(super) pattern: Pattern,
    code: Code,
    fft: Arc<dyn Fft<f32>>,
    unit_fft: Arc<dyn Fft<f32>>,
    aligner: Aligner,
    /// Brings the pattern to standard deviation 1.
    scale: f32,
}

/// How to mark one picture. Works for any number of copies, and does not contain the picture.
pub struct Prepared {
    width: usize,
    height: usize,
    /// How strong a change each pixel can hide.
    room: Interpolated,
    units_per_pixel: f64,
    gain: f32,
    strength_db: f64,
}

/// The change of each pixel in one copy, in grey levels.
pub struct Change<'a> {
    prepared: &'a Prepared,
    tile: Interpolated,
}

impl Marker {
    pub fn new(key: &Key) -> Self {
        let pattern = Pattern::new(key);
        let waves = pattern.pilots.iter().chain(&pattern.data);
        let power: f32 = waves.map(|wave| amplitude(wave.frequency).powi(2)).sum();
        let fft = FftPlannerScalar::new().plan_fft_inverse(TILE);
        let unit_fft = FftPlannerScalar::new().plan_fft_forward(PERIOD);
        let aligner = Aligner::new(unit_fft.clone());
        let scale = (2.0 / power).sqrt();
        Self { pattern, code: Code::new(), fft, unit_fft, aligner, scale }
    }

    /// Measures how much the picture hides, and how strong its mark must be.
    pub fn prepare(&self, picture: &Picture) -> Result<Prepared, MarkError> {
        let (width, height) = (picture.width, picture.height);
        let (long, short) = (width.max(height), width.min(height));
        if long < LONG_SIDE_MIN || short < (LONG_SIDE_MIN / 4).max(long / SIDES_RATIO_MAX) {
            return Err(MarkError::TooSmall { width, height });
        }
        let units_per_pixel = SIDE / ((width * height) as f64).sqrt();
        let luma = Plane::from_picture(picture, 1.0);
        let room = room(&luma, units_per_pixel);
        let mut prepared =
            Prepared { width, height, room, units_per_pixel, gain: 0.0, strength_db: 0.0 };
        let tile = prepared.stretched(&self.tile(0));
        prepared.set_strength(&luma, &tile, PROBE_DB);
        let score = self.trial_score(&prepared, luma.clone(), &tile);
        // Near the wanted score, one dB changes the score by about 0.8 for every picture.
        let strength_db = PROBE_DB + f64::from(score - SCORE_WANTED) / 0.8;
        prepared.set_strength(&luma, &tile, strength_db.clamp(STRONGEST_DB, WEAKEST_DB));
        Ok(prepared)
    }

    /// Returns how the copy with this id differs from the picture.
    pub fn change<'a>(&self, prepared: &'a Prepared, id: u64) -> Change<'a> {
        Change { prepared, tile: prepared.stretched(&self.tile(id)) }
    }

    /// Returns one period of the pattern with this id.
    ///
    /// Two rounds of one-dimensional transforms add up the waves. The second round computes two
    /// columns at once: one in the real parts and one in the imaginary parts.
    fn tile(&self, id: u64) -> Plane {
        let word = self.code.encode(id);
        let sign = |bit: u16| {
            let (word, shift) = (word[usize::from(bit / 64)], bit % 64);
            if word >> shift & 1 == 0 { 0.5f32.sqrt() } else { -0.5f32.sqrt() }
        };
        let rows = WAVES_MAX as usize + 1;
        let mut across = vec![Complex32::ZERO; rows * TILE];
        let mut put = |wave: &Wave, value: Complex32| {
            let frequency = wave.frequency;
            let x = frequency.kx.rem_euclid(TILE as i32) as usize;
            across[frequency.ky as usize * TILE + x] =
                value * wave.phase * (amplitude(frequency) * self.scale);
        };
        self.pattern.pilots.iter().for_each(|wave| put(wave, Complex32::ONE));
        for (wave, bits) in self.pattern.data.iter().zip(&self.pattern.bits) {
            put(wave, Complex32::new(sign(bits[0]), sign(bits[1])));
        }
        self.fft.process(&mut across);
        let mut tile = Plane::new(TILE, TILE);
        let mut columns = vec![Complex32::ZERO; 16 * TILE];
        for x in (0..TILE).step_by(32) {
            columns.fill(Complex32::ZERO);
            for (ky, row) in across.chunks_exact(TILE).enumerate() {
                for (i, pair) in row[x..x + 32].as_chunks::<2>().0.iter().enumerate() {
                    let (a, b) = (pair[0] * 0.5, pair[1] * 0.5);
                    let turned = Complex32::new(-b.im, b.re);
                    columns[i * TILE + ky] += a + turned;
                    let turned = Complex32::new(b.im, b.re);
                    columns[i * TILE + (TILE - ky) % TILE] += a.conj() + turned;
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

    /// Marks the picture and attacks it in two ways: scales it down or crops it, then compresses
    /// it. Returns the lower score of the pilots.
    fn trial_score(&self, prepared: &Prepared, mut luma: Plane, tile: &Interpolated) -> f32 {
        let mut change = vec![0i16; luma.width];
        for y in 0..luma.height {
            prepared.change_row(tile, y, &mut change);
            let row = luma.row_mut(y);
            vectorised(|| {
                let pixels = row.iter_mut().zip(&change);
                pixels.for_each(|(v, &c)| *v = (*v + f32::from(c)).clamp(0.0, 255.0));
            });
        }
        let (width, height) = (luma.width, luma.height);
        let factor = (width.max(height) as f64 / 800.0).max(1.0);
        let small = compressed(luma.smaller(factor), 60.0);
        let part = luma.part(width / 4, height / 4, width / 2, height / 2);
        let part = compressed(part, 70.0);
        let score = |plane: &Plane, units_per_pixel: f64| {
            let folded = Folded::new(&flattened(plane), [units_per_pixel; 2], &self.unit_fft);
            let values = folded.values(&self.pattern, [[1, 0], [0, 1]]);
            self.aligner.shift(&self.pattern, &values).score
        };
        score(&small, prepared.units_per_pixel * factor).min(score(&part, prepared.units_per_pixel))
    }
}

impl Prepared {
    /// Returns the strength of the mark as PSNR in dB. A higher number is a weaker mark.
    pub fn strength_db(&self) -> f64 {
        self.strength_db
    }

    /// Returns whether the picture is so small that its mark survives less than usual.
    pub fn is_small(&self) -> bool {
        self.width.max(self.height) < LONG_SIDE_GOOD
    }

    /// Repeats one period of the pattern all over the picture.
    fn stretched(&self, tile: &Plane) -> Interpolated {
        let step = self.units_per_pixel * TILE_DENSITY as f64;
        let steps = |length| Steps::repeated(TILE, length, step);
        Interpolated::new(tile, &steps(self.width), steps(self.height))
    }

    /// Computes by how many whole grey levels each pixel of a row changes.
    fn change_row(&self, tile: &Interpolated, y: usize, change: &mut [i16]) {
        vectorised(|| self.each_change(tile, y, change, nearest));
    }

    #[inline(always)]
    fn each_change<T>(
        &self,
        tile: &Interpolated,
        y: usize,
        change: &mut [T],
        rounded: impl Fn(f32) -> T,
    ) {
        let (room_a, room_b, room_weight) = self.room.row(y);
        let (tile_a, tile_b, tile_weight) = tile.row(y);
        let room = room_a.iter().zip(room_b);
        let tile = tile_a.iter().zip(tile_b);
        for ((out, (ra, rb)), (ta, tb)) in change.iter_mut().zip(room).zip(tile) {
            let room = ra + room_weight * (rb - ra);
            *out = rounded(self.gain * room * (ta + tile_weight * (tb - ta)));
        }
    }

    /// Chooses the gain that changes the picture by this PSNR, after rounding and clipping.
    fn set_strength(&mut self, luma: &Plane, tile: &Interpolated, strength_db: f64) {
        let wanted = 255.0f64.powi(2) / 10f64.powf(strength_db / 10.0);
        let mut change = vec![0i16; luma.width];
        self.gain = 0.25;
        for _ in 0..4 {
            let (mut sum, mut count) = (0u64, 0usize);
            // Every 7th row is enough to measure.
            for y in (3..luma.height).step_by(7) {
                self.change_row(tile, y, &mut change);
                sum += vectorised(|| {
                    let pixels = change.iter().zip(luma.row(y));
                    pixels.map(|(&c, &v)| squared_change(c, v)).sum::<u32>()
                }) as u64;
                count += luma.width;
            }
            let reached = (sum as f64 / count.max(1) as f64).max(1e-3);
            self.gain *= (wanted / reached).sqrt() as f32;
        }
        self.strength_db = strength_db;
    }
}

impl Change<'_> {
    /// Returns the samples of the marked picture. `picture` must be the one that was prepared.
    pub fn apply(&self, picture: &Picture) -> Vec<u8> {
        let mut samples = picture.samples.to_vec();
        let mut change = vec![0i16; picture.width];
        for (y, row) in samples.chunks_exact_mut(picture.width * picture.channels).enumerate() {
            self.prepared.change_row(&self.tile, y, &mut change);
            vectorised(|| match picture.channels {
                1 => add::<1, 1>(row, &change),
                2 => add::<2, 1>(row, &change),
                3 => add::<3, 3>(row, &change),
                _ => add::<4, 3>(row, &change),
            });
        }
        samples
    }

    /// Computes the change of a row in grey levels, without rounding. JPEGs and pictures with 16
    /// bits per sample need it.
    pub fn row(&self, y: usize, change: &mut [f32]) {
        vectorised(|| self.prepared.each_change(&self.tile, y, change, |value| value));
    }
}

/// Rounds to the nearest whole number. Works only for values below 2^22.
#[inline(always)]
fn nearest(value: f32) -> i16 {
    const SHIFT: f32 = 12_582_912.0;
    ((value + SHIFT).to_bits() as i32 - SHIFT.to_bits() as i32) as i16
}

/// Returns the square of the change that is left after clipping.
#[inline(always)]
fn squared_change(change: i16, luma: f32) -> u32 {
    let luma = nearest(luma);
    let change = i32::from((luma + change).clamp(0, 255) - luma);
    (change * change) as u32
}

/// Adds the change to the first `COLOURS` of every `CHANNELS` samples.
#[inline(always)]
fn add<const CHANNELS: usize, const COLOURS: usize>(row: &mut [u8], change: &[i16]) {
    for (pixel, &change) in row.as_chunks_mut::<CHANNELS>().0.iter_mut().zip(change) {
        for sample in &mut pixel[..COLOURS] {
            *sample = (i16::from(*sample) + change).clamp(0, 255) as u8;
        }
    }
}

/// Returns how strong a change each pixel can hide: about the square root of the contrast nearby.
fn room(luma: &Plane, units_per_pixel: f64) -> Interpolated {
    let detail = Detail::new(luma, 5.0 / units_per_pixel);
    let mut room = detail.contrast;
    room.values.iter_mut().for_each(|v| *v = (v.min(40.0) + 2.0).sqrt());
    let room = room.blurred(4.0 / units_per_pixel / detail.factor);
    stretched(&room, luma, detail.factor)
}
