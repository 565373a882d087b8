//! Computes what a change of each JPEG coefficient costs, with J-UNIWARD (Holub, Fridrich, Denemark
//! 2014, "Universal distortion function for steganography in an arbitrary domain").
//!
//! Wavelets measure how busy the picture is in three directions. A change costs little if it moves
//! only wavelet values that are large anyway. How much a wavelet value moves is a vertical factor
//! times a horizontal factor. So the sum over all wavelet values is computed first down, then
//! across.
//!
//! Every sum has a fixed order and no step is fused, so that every machine gets the same costs.

use pulp::{Arch, Simd, WithSimd};

use super::FORBIDDEN;
use super::hill::{CostMap, mirrored};
use crate::imaging::dct::{BASIS, decode_block};
use crate::imaging::jpeg::Plane;

/// The coefficients that carry bits: the first 20 after the mean, in zigzag order. Each number is 8
/// times the vertical plus the horizontal frequency.
///
/// The other coefficients are more expensive to change. Leaving them out raises the total cost by
/// less than 2 % at 0.1 bits per non-zero coefficient, and by 2 to 16 % at 0.4.
pub(crate) const PLACES: [u8; 20] =
    [1, 8, 16, 9, 2, 3, 10, 17, 24, 32, 25, 18, 11, 4, 5, 12, 19, 26, 33, 40];
/// [`PLACES`] has frequencies 0 to 5 in each direction.
const WAVES: usize = 6;

const TAPS: usize = 16;
/// A wavelet value depends on a sample and this many after it.
const REACH: usize = TAPS - 1;
/// Number of wavelet values that depend on the 8 samples of a block, in one direction.
const TOUCHED: usize = 8 + REACH;

/// The low-pass filter of the Daubechies wavelet with 8 vanishing moments.
const LOW: [f32; TAPS] = [
    -0.000_117_476_78,
    0.000_675_449_4,
    -0.000_391_740_38,
    -0.004_870_353,
    0.008_746_094,
    0.013_981_028,
    -0.044_088_254,
    -0.017_369_302,
    0.128_747_43,
    0.000_472_484_57,
    -0.284_015_54,
    -0.015_829_105,
    0.585_354_7,
    0.675_630_75,
    0.312_871_6,
    0.054_415_84,
];
/// The high-pass filter: [`LOW`] backwards, with alternating signs.
const HIGH: [f32; TAPS] = {
    let mut high = [0.0; TAPS];
    let mut at = 0;
    while at < TAPS {
        high[at] = if at % 2 == 0 { -LOW[TAPS - 1 - at] } else { LOW[TAPS - 1 - at] };
        at += 1;
    }
    high
};
/// Keeps costs finite where a wavelet value is 0.
const SIGMA: f32 = 1.0 / 64.0;
/// Costs are multiplied by this before they are rounded. The cheapest are then about 30 in most
/// photographs, whatever the quality of the JPEG.
const UNIT: f32 = 16.0;

/// Returns one cost for each carrier: [`PLACES`] of the first block, then of the next.
pub(crate) fn costs(plane: &Plane) -> CostMap {
    let mut costs = vec![0; plane.values.len() / 64 * PLACES.len()];
    Arch::new().dispatch(Pass { plane, costs: &mut costs });
    costs
}

/// Returns by how much each wave of the DCT moves each of the [`TOUCHED`] wavelet values.
fn reach(wavelet: &[f32; TAPS]) -> [[f32; TOUCHED]; 8] {
    let moved = |wave: usize, value: usize| -> f32 {
        let taps = (0..TAPS).filter(|tap| (REACH..TOUCHED).contains(&(value + tap)));
        taps.map(|tap| wavelet[tap] * BASIS[wave][value + tap - REACH]).sum()
    };
    std::array::from_fn(|wave| std::array::from_fn(|value| moved(wave, value).abs()))
}

struct Pass<'a> {
    plane: &'a Plane,
    costs: &'a mut [u16],
}

impl WithSimd for Pass<'_> {
    type Output = ();

    /// Takes eight rows of samples at a time. Each stage keeps the rows that the next block needs.
    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        let Self { plane, costs } = self;
        let (width, height) = (plane.blocks_wide * 8, plane.blocks_high * 8);
        let samples = decode(plane);
        // SIMD vectors have up to 16 numbers, and a row must consist of whole vectors.
        let row = (width + REACH).next_multiple_of(16);
        let rows = || vec![vec![0.0; row]; TOUCHED];
        let (mut low, mut high, mut weights) = (rows(), rows(), [rows(), rows(), rows()]);
        let mut line = vec![0.0; row + REACH];
        let mut sums = Sums::new(plane, row);
        // The first wavelet values of a block lie `REACH` rows above it, and depend on the `REACH`
        // rows below them. So the first four steps only fill the windows.
        for step in 0..plane.blocks_high + 4 {
            low.rotate_left(8);
            high.rotate_left(8);
            weights.iter_mut().for_each(|band| band.rotate_left(8));
            for new in REACH..TOUCHED {
                let y = mirrored((step * 8 + new) as isize - 32, height);
                extend(&samples[y * width..][..width], &mut line);
                filter(simd, &line, &mut low[new], &mut high[new]);
            }
            for new in 0..8 {
                let (low, high) = (&low[new..new + TAPS], &high[new..new + TAPS]);
                let out = weights.each_mut().map(|band| band[REACH + new].as_mut_slice());
                weigh(simd, low, high, out);
            }
            if let Some(y) = step.checked_sub(4) {
                let blocks = plane.blocks_wide * PLACES.len();
                sums.down(simd, &weights);
                sums.across(&mut costs[y * blocks..][..blocks]);
            }
        }
    }
}

/// Returns the brightness of all samples. It is neither rounded nor clipped, and 128 too low, which
/// makes no difference to the wavelets.
#[inline(always)]
fn decode(plane: &Plane) -> Vec<f32> {
    let steps = plane.steps.map(f32::from);
    let width = plane.blocks_wide * 8;
    let mut samples = vec![0.0; plane.values.len()];
    for (index, block) in plane.values.as_chunks::<64>().0.iter().enumerate() {
        let corner = index / plane.blocks_wide * 8 * width + index % plane.blocks_wide * 8;
        for (y, line) in decode_block(block, &steps).into_iter().enumerate() {
            samples[corner + y * width..][..8].copy_from_slice(&line);
        }
    }
    samples
}

/// Copies a row of samples to `line`, with its mirror image on both sides.
#[inline(always)]
fn extend(samples: &[f32], line: &mut [f32]) {
    let width = samples.len();
    line[REACH..][..width].copy_from_slice(samples);
    for at in 0..REACH {
        line[at] = samples[mirrored(at as isize - REACH as isize, width)];
        line[REACH + width + at] = samples[mirrored((width + at) as isize, width)];
    }
}

/// Filters a row of samples horizontally.
#[inline(always)]
fn filter<S: Simd>(simd: S, line: &[f32], low: &mut [f32], high: &mut [f32]) {
    let row = low.len();
    let taps: [&[S::f32s]; TAPS] =
        std::array::from_fn(|tap| S::as_simd_f32s(&line[tap..][..row]).0);
    let (low, high) = (S::as_mut_simd_f32s(low).0, S::as_mut_simd_f32s(high).0);
    for (at, (low, high)) in low.iter_mut().zip(high).enumerate() {
        (*low, *high) = (simd.splat_f32s(0.0), simd.splat_f32s(0.0));
        let (mut to_low, mut to_high) = (*low, *high);
        for tap in 0..TAPS {
            let sample = taps[tap][at];
            to_low = add_product(simd, to_low, sample, LOW[tap]);
            to_high = add_product(simd, to_high, sample, HIGH[tap]);
        }
        (*low, *high) = (to_low, to_high);
    }
}

/// Returns `sum + a * b`, rounded twice.
#[inline(always)]
fn add_product<S: Simd>(simd: S, sum: S::f32s, a: S::f32s, b: f32) -> S::f32s {
    simd.add_f32s(sum, simd.mul_f32s(a, simd.splat_f32s(b)))
}

/// Filters vertically, and writes the weights of one row: the inverses of its wavelet values.
#[inline(always)]
fn weigh<S: Simd>(simd: S, low: &[Vec<f32>], high: &[Vec<f32>], out: [&mut [f32]; 3]) {
    let low: [&[S::f32s]; TAPS] = std::array::from_fn(|tap| S::as_simd_f32s(&low[tap]).0);
    let high: [&[S::f32s]; TAPS] = std::array::from_fn(|tap| S::as_simd_f32s(&high[tap]).0);
    let [low_high, high_low, high_high] = out.map(|band| S::as_mut_simd_f32s(band).0);
    let (one, sigma) = (simd.splat_f32s(1.0), simd.splat_f32s(SIGMA));
    let weight = |value| simd.div_f32s(one, simd.add_f32s(simd.abs_f32s(value), sigma));
    for at in 0..low_high.len() {
        let mut sums = [simd.splat_f32s(0.0); 3];
        for tap in 0..TAPS {
            sums[0] = add_product(simd, sums[0], high[tap][at], LOW[tap]);
            sums[1] = add_product(simd, sums[1], low[tap][at], HIGH[tap]);
            sums[2] = add_product(simd, sums[2], high[tap][at], HIGH[tap]);
        }
        low_high[at] = weight(sums[0]);
        high_low[at] = weight(sums[1]);
        high_high[at] = weight(sums[2]);
    }
}

/// Computes the costs of a row of blocks: first [`Self::down`], then [`Self::across`].
struct Sums {
    /// See [`reach`].
    low: [[f32; TOUCHED]; 8],
    high: [[f32; TOUCHED]; 8],
    /// `low` and `high` with rows and columns exchanged.
    low_across: [[f32; 8]; TOUCHED],
    high_across: [[f32; 8]; TOUCHED],
    /// The factor of each of [`PLACES`].
    scales: [f32; PLACES.len()],
    /// For each vertical wave, the sums down the columns: first of the band that is low-pass
    /// horizontally, then of the two that are high-pass.
    columns: [[Vec<f32>; 2]; WAVES],
}

impl Sums {
    fn new(plane: &Plane, row: usize) -> Self {
        let (low, high) = (reach(&LOW), reach(&HIGH));
        let across = |reach: &[[f32; TOUCHED]; 8]| {
            std::array::from_fn(|value| std::array::from_fn(|wave| reach[wave][value]))
        };
        // Only ratios matter. Dividing by one of the steps gives all qualities the same range.
        let unit = UNIT / f32::from(plane.steps[1].max(1));
        Self {
            low,
            high,
            low_across: across(&low),
            high_across: across(&high),
            scales: PLACES.map(|place| f32::from(plane.steps[usize::from(place)]) * unit),
            columns: std::array::from_fn(|_| [vec![0.0; row], vec![0.0; row]]),
        }
    }

    #[inline(always)]
    fn down<S: Simd>(&mut self, simd: S, weights: &[Vec<Vec<f32>>; 3]) {
        let [low_high, high_low, high_high]: [[&[S::f32s]; TOUCHED]; 3] =
            std::array::from_fn(|band| {
                std::array::from_fn(|value| S::as_simd_f32s(&weights[band][value]).0)
            });
        let columns =
            self.columns.each_mut().map(|pair| pair.each_mut().map(|c| S::as_mut_simd_f32s(c).0));
        for at in 0..low_high[0].len() {
            let mut sums = [[simd.splat_f32s(0.0); 2]; WAVES];
            for value in 0..TOUCHED {
                let (a, b, c) = (low_high[value][at], high_low[value][at], high_high[value][at]);
                #[allow(clippy::needless_range_loop, reason = "the compiler vectorises this form")]
                for wave in 0..WAVES {
                    let (low, high) = (self.low[wave][value], self.high[wave][value]);
                    sums[wave][0] = add_product(simd, sums[wave][0], b, high);
                    sums[wave][1] = add_product(simd, sums[wave][1], a, low);
                    sums[wave][1] = add_product(simd, sums[wave][1], c, high);
                }
            }
            #[allow(clippy::needless_range_loop, reason = "the compiler vectorises this form")]
            for wave in 0..WAVES {
                columns[wave][0][at] = sums[wave][0];
                columns[wave][1][at] = sums[wave][1];
            }
        }
    }

    /// Writes the costs of a row of blocks.
    #[inline(always)]
    fn across(&self, costs: &mut [u16]) {
        for (index, costs) in costs.as_chunks_mut::<{ PLACES.len() }>().0.iter_mut().enumerate() {
            let mut sums = [[0.0_f32; 8]; WAVES];
            for (sums, columns) in sums.iter_mut().zip(&self.columns) {
                let [low, high] = columns.each_ref().map(|c| &c[index * 8..][..TOUCHED]);
                for value in 0..TOUCHED {
                    #[allow(
                        clippy::needless_range_loop,
                        reason = "the compiler vectorises this form"
                    )]
                    for wave in 0..8 {
                        sums[wave] += low[value] * self.low_across[value][wave];
                        sums[wave] += high[value] * self.high_across[value][wave];
                    }
                }
            }
            for ((cost, place), scale) in costs.iter_mut().zip(PLACES).zip(self.scales) {
                let sum = sums[usize::from(place / 8)][usize::from(place % 8)];
                *cost = (sum * scale).clamp(1.0, f32::from(FORBIDDEN - 1)) as u16;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::imaging::testing::noise;

    /// Returns the costs by definition: the sum over all wavelet values of how much each moves,
    /// relative to its size, if the coefficient changes by 1.
    fn slowly(plane: &Plane) -> Vec<f64> {
        let (width, height) = (plane.blocks_wide * 8, plane.blocks_high * 8);
        let samples = decode(plane);
        let inside = |y: isize, x: isize| {
            f64::from(samples[mirrored(y, height) * width + mirrored(x, width)])
        };
        let bands = [(LOW, HIGH), (HIGH, LOW), (HIGH, HIGH)];
        let wavelet = |band: usize, y: isize, x: isize, at: &dyn Fn(isize, isize) -> f64| {
            let mut sum = 0.0;
            for (s, down) in bands[band].0.iter().enumerate() {
                for (t, across) in bands[band].1.iter().enumerate() {
                    sum += f64::from(down * across) * at(y + s as isize, x + t as isize);
                }
            }
            sum
        };
        let mut costs = Vec::new();
        for block in 0..plane.values.len() / 64 {
            let top = (block / plane.blocks_wide * 8) as isize;
            let left = (block % plane.blocks_wide * 8) as isize;
            for place in PLACES.map(usize::from) {
                let change = |y: isize, x: isize| {
                    let (y, x) = (y - top, x - left);
                    let touches = (0..8).contains(&y) && (0..8).contains(&x);
                    let wave = |wave: usize, at| f64::from(BASIS[wave][at as usize]);
                    if touches { wave(place / 8, y) * wave(place % 8, x) } else { 0.0 }
                };
                let mut cost = 0.0;
                for band in 0..3 {
                    // Wide enough for every wavelet value that the block can touch.
                    for y in top - 20..top + 12 {
                        for x in left - 20..left + 12 {
                            let moved = wavelet(band, y, x, &change).abs();
                            let size = wavelet(band, y, x, &inside).abs();
                            cost += moved / (size + f64::from(SIGMA));
                        }
                    }
                }
                let step = f64::from(plane.steps[place]) / f64::from(plane.steps[1]);
                costs.push(cost * step * f64::from(UNIT));
            }
        }
        costs
    }

    #[test]
    fn sums_by_rows_and_columns_give_what_the_definition_gives() {
        let (blocks_wide, blocks_high) = (3, 2);
        let bytes = noise(1, blocks_wide * blocks_high * 64);
        let values = bytes.iter().map(|byte| i16::from(byte / 4) - 32).collect();
        let steps = std::array::from_fn(|place| 5 + place as u16);
        let plane = Plane { blocks_wide, blocks_high, values, steps };
        for (at, (fast, slow)) in costs(&plane).iter().zip(slowly(&plane)).enumerate() {
            let difference = (f64::from(*fast) - slow).abs();
            assert!(difference < 1.0 + slow * 1e-3, "{at}: {fast}, not {slow}");
        }
    }
}
