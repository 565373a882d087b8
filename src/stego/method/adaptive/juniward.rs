//! J-UNIWARD embedding costs for DCT coefficients (Holub, Fridrich, Denemark 2014, "Universal
//! distortion function for steganography in an arbitrary domain").
//!
//! A cost is the sum of the relative changes to the wavelet coefficients in three directional
//! subbands. The changes are separable, so the sum runs first over columns, then over rows.
//!
//! Sums have a fixed order and avoid fused multiply-add, so that all CPUs get the same costs.

use pulp::{Arch, Simd, WithSimd};
use stegcluster_imaging::dct::{BASIS, decode_block};
use stegcluster_imaging::jpeg::{DctPlane, UNQUANTISED_SCALE};
use stegcluster_imaging::parallel::split_rows;
use wide::f32x8;

use super::WET_COST;
use super::hill::CostMap;
use crate::method::mirror;

/// The DCT modes that carry bits: the first 20 AC modes in zigzag order, as row-major indices.
///
/// The other coefficients are more expensive to change. Leaving them out raises the total cost by
/// less than 2 % at 0.1 bits per non-zero coefficient, and by 2 to 16 % at 0.4.
pub(crate) const MODES: [u8; 20] =
    [1, 8, 16, 9, 2, 3, 10, 17, 24, 32, 25, 18, 11, 4, 5, 12, 19, 26, 33, 40];
/// [`MODES`] has frequencies 0 to 5 in each direction.
const FREQS: usize = 6;

const TAPS: usize = 16;
/// The padding that the wavelet filter needs, in samples.
const MARGIN: usize = TAPS - 1;
/// The number of wavelet coefficients per axis that one block affects.
const SUPPORT: usize = 8 + MARGIN;

/// The low-pass filter of the Daubechies wavelet with 8 vanishing moments.
const LOW_PASS: [f32; TAPS] = [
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
/// The high-pass filter: [`LOW_PASS`] backwards, with alternating signs.
const HIGH_PASS: [f32; TAPS] = {
    let mut high = [0.0; TAPS];
    let mut i = 0;
    while i < TAPS {
        high[i] = if i % 2 == 0 { -LOW_PASS[TAPS - 1 - i] } else { LOW_PASS[TAPS - 1 - i] };
        i += 1;
    }
    high
};
/// The stabilising constant: it keeps costs finite where a wavelet coefficient is 0.
const SIGMA: f32 = 1.0 / 64.0;
/// Scales costs before rounding. The lowest costs in most photos are then about 30, at any JPEG
/// quality.
const UNIT: f32 = 16.0;

/// Returns one cost per carrier: block by block, and within a block in the order of [`MODES`].
pub(crate) fn costs(plane: &DctPlane) -> CostMap {
    costs_in(plane, &plane.values, plane.steps.map(f32::from))
}

/// Like [`costs`], but measures the texture of the image before quantisation.
pub(crate) fn precover_costs(plane: &DctPlane, unquantised: &[i16]) -> CostMap {
    costs_in(plane, unquantised, [1.0 / f32::from(UNQUANTISED_SCALE); 64])
}

/// Returns the costs of changing `plane`, in the image whose coefficients are `values` times
/// `steps`.
fn costs_in(plane: &DctPlane, values: &[i16], steps: [f32; 64]) -> CostMap {
    let mut costs = vec![0; plane.values.len() / 64 * MODES.len()];
    split_rows(&mut costs, plane.blocks_wide * MODES.len(), |first_row, costs| {
        Arch::new().dispatch(UniwardKernel { plane, values, steps, first_row, costs });
    });
    costs
}

/// Returns the absolute response of `wavelet` to each DCT basis vector, as `[frequency][offset]`.
fn wavelet_impact(wavelet: &[f32; TAPS]) -> [[f32; SUPPORT]; 8] {
    let impact = |freq: usize, value: usize| -> f32 {
        let taps = (0..TAPS).filter(|tap| (MARGIN..SUPPORT).contains(&(value + tap)));
        taps.map(|tap| wavelet[tap] * BASIS[freq][value + tap - MARGIN]).sum()
    };
    std::array::from_fn(|freq| std::array::from_fn(|value| impact(freq, value).abs()))
}

struct UniwardKernel<'a> {
    plane: &'a DctPlane,
    values: &'a [i16],
    steps: [f32; 64],
    /// The row of blocks with which `costs` begins.
    first_row: usize,
    costs: &'a mut [u16],
}

impl WithSimd for UniwardKernel<'_> {
    type Output = ();

    /// Processes one row of blocks per iteration, with a sliding window for each filter stage.
    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        let Self { plane, values, steps, first_row, costs } = self;
        let width = plane.blocks_wide * 8;
        let height = plane.blocks_high * 8;
        let row_costs = plane.blocks_wide * MODES.len();
        let mut samples = SampleRows::new(values, steps, width);
        // Pad rows to whole SIMD vectors, which have up to 16 lanes.
        let row = (width + MARGIN).next_multiple_of(16);
        let rows = || vec![vec![0.0; row]; SUPPORT];
        let mut low = rows();
        let mut high = rows();
        let mut weights = [rows(), rows(), rows()];
        let mut line = vec![0.0; row + MARGIN];
        let mut sums = CostSums::new(plane, row);
        // A block's costs depend on `MARGIN` rows above and below it, so the first four iterations
        // only fill the windows.
        for step in 0..costs.len() / row_costs + 4 {
            stegcluster_imaging::cancel::checkpoint();
            low.rotate_left(8);
            high.rotate_left(8);
            weights.iter_mut().for_each(|band| band.rotate_left(8));
            for new in MARGIN..SUPPORT {
                let y = mirror(((first_row + step) * 8 + new) as isize - 32, height);
                pad_symmetric(samples.row(y), &mut line);
                filter_row(simd, &line, &mut low[new], &mut high[new]);
            }
            for new in 0..8 {
                let low = &low[new..new + TAPS];
                let high = &high[new..new + TAPS];
                let out = weights.each_mut().map(|band| band[MARGIN + new].as_mut_slice());
                compute_weights(simd, low, high, out);
            }
            if let Some(y) = step.checked_sub(4) {
                sums.sum_columns(simd, &weights);
                sums.sum_rows(&mut costs[y * row_costs..][..row_costs]);
            }
        }
    }
}

/// Decodes the luma on demand, without rounding, clipping or level shift. The high-pass filters
/// ignore the constant offset.
struct SampleRows<'a> {
    values: &'a [i16],
    steps: [f32; 64],
    /// The row of blocks that `band` holds.
    block_row: Option<usize>,
    /// Eight rows of samples.
    band: Vec<f32>,
}

impl<'a> SampleRows<'a> {
    fn new(values: &'a [i16], steps: [f32; 64], width: usize) -> Self {
        Self { values, steps, block_row: None, band: vec![0.0; 8 * width] }
    }

    #[cfg_attr(not(target_arch = "wasm32"), inline(always))]
    #[cfg_attr(target_arch = "wasm32", inline(never))]
    fn row(&mut self, y: usize) -> &[f32] {
        let width = self.band.len() / 8;
        if self.block_row.replace(y / 8) != Some(y / 8) {
            let values = &self.values[y / 8 * self.band.len()..][..self.band.len()];
            for (x, block) in values.as_chunks::<64>().0.iter().enumerate() {
                for (y, line) in decode_block(block, &self.steps).into_iter().enumerate() {
                    self.band[y * width + x * 8..][..8].copy_from_slice(&line);
                }
            }
        }
        &self.band[y % 8 * width..][..width]
    }
}

/// Copies a row of samples to `line`, with its mirror image on both sides.
#[inline(always)]
fn pad_symmetric(samples: &[f32], line: &mut [f32]) {
    let width = samples.len();
    line[MARGIN..][..width].copy_from_slice(samples);
    for i in 0..MARGIN {
        line[i] = samples[mirror(i as isize - MARGIN as isize, width)];
        line[MARGIN + width + i] = samples[mirror((width + i) as isize, width)];
    }
}

/// Filters a row of samples horizontally.
#[cfg_attr(not(target_arch = "wasm32"), inline(always))]
#[cfg_attr(target_arch = "wasm32", inline(never))]
fn filter_row<S: Simd>(simd: S, line: &[f32], low: &mut [f32], high: &mut [f32]) {
    let row = low.len();
    let taps: [&[S::f32s]; TAPS] =
        std::array::from_fn(|tap| S::as_simd_f32s(&line[tap..][..row]).0);
    let low = S::as_mut_simd_f32s(low).0;
    let high = S::as_mut_simd_f32s(high).0;
    for (i, (low, high)) in low.iter_mut().zip(high).enumerate() {
        let mut to_low = simd.splat_f32s(0.0);
        let mut to_high = simd.splat_f32s(0.0);
        for tap in 0..TAPS {
            let sample = taps[tap][i];
            to_low = add_product(simd, to_low, sample, LOW_PASS[tap]);
            to_high = add_product(simd, to_high, sample, HIGH_PASS[tap]);
        }
        *low = to_low;
        *high = to_high;
    }
}

/// Returns `sum + a * b`, without fused multiply-add.
#[inline(always)]
fn add_product<S: Simd>(simd: S, sum: S::f32s, a: S::f32s, b: f32) -> S::f32s {
    simd.add_f32s(sum, simd.mul_f32s(a, simd.splat_f32s(b)))
}

/// Filters vertically, and writes `1 / (|coefficient| + SIGMA)` for one row of each subband.
#[cfg_attr(not(target_arch = "wasm32"), inline(always))]
#[cfg_attr(target_arch = "wasm32", inline(never))]
fn compute_weights<S: Simd>(simd: S, low: &[Vec<f32>], high: &[Vec<f32>], out: [&mut [f32]; 3]) {
    let low: [&[S::f32s]; TAPS] = std::array::from_fn(|tap| S::as_simd_f32s(&low[tap]).0);
    let high: [&[S::f32s]; TAPS] = std::array::from_fn(|tap| S::as_simd_f32s(&high[tap]).0);
    let [low_high, high_low, high_high] = out.map(|band| S::as_mut_simd_f32s(band).0);
    let one = simd.splat_f32s(1.0);
    let sigma = simd.splat_f32s(SIGMA);
    let weight = |value| simd.div_f32s(one, simd.add_f32s(simd.abs_f32s(value), sigma));
    for i in 0..low_high.len() {
        let mut sums = [simd.splat_f32s(0.0); 3];
        for tap in 0..TAPS {
            sums[0] = add_product(simd, sums[0], high[tap][i], LOW_PASS[tap]);
            sums[1] = add_product(simd, sums[1], low[tap][i], HIGH_PASS[tap]);
            sums[2] = add_product(simd, sums[2], high[tap][i], HIGH_PASS[tap]);
        }
        low_high[i] = weight(sums[0]);
        high_low[i] = weight(sums[1]);
        high_high[i] = weight(sums[2]);
    }
}

/// Computes the costs of a row of blocks: first [`Self::sum_columns`], then [`Self::sum_rows`].
struct CostSums {
    /// The [`wavelet_impact`] of the low-pass filter.
    low: [[f32; SUPPORT]; 8],
    high: [[f32; SUPPORT]; 8],
    low_transposed: [f32x8; SUPPORT],
    high_transposed: [f32x8; SUPPORT],
    /// The normalised quantisation step of each mode.
    scales: [f32; MODES.len()],
    /// The column sums for each vertical frequency. Entry 0 is for the horizontally low-pass
    /// subband, entry 1 for the other two.
    columns: [[Vec<f32>; 2]; FREQS],
}

#[allow(clippy::needless_range_loop, reason = "the compiler vectorises this form")]
impl CostSums {
    fn new(plane: &DctPlane, row: usize) -> Self {
        let low = wavelet_impact(&LOW_PASS);
        let high = wavelet_impact(&HIGH_PASS);
        let transpose = |impact: &[[f32; SUPPORT]; 8]| {
            std::array::from_fn(|value| f32x8::from_array(impact.map(|freq| freq[value])))
        };
        // Normalise by one quantisation step, so that costs have the same range at any quality.
        let unit = UNIT / f32::from(plane.steps[1].max(1));
        Self {
            low,
            high,
            low_transposed: transpose(&low),
            high_transposed: transpose(&high),
            scales: MODES.map(|mode| f32::from(plane.steps[usize::from(mode)]) * unit),
            columns: std::array::from_fn(|_| [vec![0.0; row], vec![0.0; row]]),
        }
    }

    #[cfg_attr(not(target_arch = "wasm32"), inline(always))]
    #[cfg_attr(target_arch = "wasm32", inline(never))]
    fn sum_columns<S: Simd>(&mut self, simd: S, weights: &[Vec<Vec<f32>>; 3]) {
        let [low_high, high_low, high_high]: [[&[S::f32s]; SUPPORT]; 3] =
            std::array::from_fn(|band| {
                std::array::from_fn(|value| S::as_simd_f32s(&weights[band][value]).0)
            });
        let columns =
            self.columns.each_mut().map(|pair| pair.each_mut().map(|c| S::as_mut_simd_f32s(c).0));
        for i in 0..low_high[0].len() {
            let mut sums = [[simd.splat_f32s(0.0); 2]; FREQS];
            for value in 0..SUPPORT {
                let lh = low_high[value][i];
                let hl = high_low[value][i];
                let hh = high_high[value][i];
                for freq in 0..FREQS {
                    let low = self.low[freq][value];
                    let high = self.high[freq][value];
                    sums[freq][0] = add_product(simd, sums[freq][0], hl, high);
                    sums[freq][1] = add_product(simd, sums[freq][1], lh, low);
                    sums[freq][1] = add_product(simd, sums[freq][1], hh, high);
                }
            }
            for freq in 0..FREQS {
                columns[freq][0][i] = sums[freq][0];
                columns[freq][1][i] = sums[freq][1];
            }
        }
    }

    /// Writes the costs of a row of blocks. The compiler does not vectorise this by itself.
    #[cfg_attr(not(target_arch = "wasm32"), inline(always))]
    #[cfg_attr(target_arch = "wasm32", inline(never))]
    fn sum_rows(&self, costs: &mut [u16]) {
        for (index, costs) in costs.as_chunks_mut::<{ MODES.len() }>().0.iter_mut().enumerate() {
            let mut columns = [[&[0.0; SUPPORT]; 2]; FREQS];
            for (window, column) in
                columns.as_flattened_mut().iter_mut().zip(self.columns.as_flattened())
            {
                *window = column[index * 8..].first_chunk().expect("a row includes the margin");
            }
            let mut sums = [f32x8::ZERO; FREQS];
            for value in 0..SUPPORT {
                for freq in 0..FREQS {
                    let [low, high] = columns[freq];
                    sums[freq] += f32x8::splat(low[value]) * self.low_transposed[value];
                    sums[freq] += f32x8::splat(high[value]) * self.high_transposed[value];
                }
            }
            for ((cost, mode), scale) in costs.iter_mut().zip(MODES).zip(self.scales) {
                let sum = sums[usize::from(mode / 8)].as_array()[usize::from(mode % 8)];
                *cost = (sum * scale).clamp(1.0, f32::from(WET_COST - 1)) as u16;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::images::noise;

    use super::*;

    /// Computes the costs directly from the definition of J-UNIWARD.
    fn reference_costs(plane: &DctPlane) -> Vec<f64> {
        let (width, height) = (plane.blocks_wide * 8, plane.blocks_high * 8);
        let mut rows = SampleRows::new(&plane.values, plane.steps.map(f32::from), width);
        let samples: Vec<f32> = (0..height).flat_map(|y| rows.row(y).to_vec()).collect();
        let inside =
            |y: isize, x: isize| f64::from(samples[mirror(y, height) * width + mirror(x, width)]);
        let bands = [(LOW_PASS, HIGH_PASS), (HIGH_PASS, LOW_PASS), (HIGH_PASS, HIGH_PASS)];
        let wavelet = |band: usize, y: isize, x: isize, sample: &dyn Fn(isize, isize) -> f64| {
            let mut sum = 0.0;
            for (s, vertical) in bands[band].0.iter().enumerate() {
                for (t, horizontal) in bands[band].1.iter().enumerate() {
                    sum +=
                        f64::from(vertical * horizontal) * sample(y + s as isize, x + t as isize);
                }
            }
            sum
        };
        let mut costs = Vec::new();
        for block in 0..plane.values.len() / 64 {
            let top = (block / plane.blocks_wide * 8) as isize;
            let left = (block % plane.blocks_wide * 8) as isize;
            for mode in MODES.map(usize::from) {
                let change = |y: isize, x: isize| {
                    let (y, x) = (y - top, x - left);
                    let touches = (0..8).contains(&y) && (0..8).contains(&x);
                    let freq = |freq: usize, i| f64::from(BASIS[freq][i as usize]);
                    if touches { freq(mode / 8, y) * freq(mode % 8, x) } else { 0.0 }
                };
                let mut cost = 0.0;
                for band in 0..3 {
                    // This range covers every wavelet coefficient that the block affects.
                    for y in top - 20..top + 12 {
                        for x in left - 20..left + 12 {
                            let impact = wavelet(band, y, x, &change).abs();
                            let magnitude = wavelet(band, y, x, &inside).abs();
                            cost += impact / (magnitude + f64::from(SIGMA));
                        }
                    }
                }
                let step = f64::from(plane.steps[mode]) / f64::from(plane.steps[1]);
                costs.push(cost * step * f64::from(UNIT));
            }
        }
        costs
    }

    fn noisy_plane(blocks_wide: usize, blocks_high: usize) -> DctPlane {
        let bytes = noise(1, blocks_wide * blocks_high * 64);
        let values = bytes.iter().map(|byte| i16::from(byte / 4) - 32).collect();
        let steps = std::array::from_fn(|mode| 5 + mode as u16);
        DctPlane { blocks_wide, blocks_high, values, steps }
    }

    #[test]
    fn costs_are_the_same_from_any_row_on() {
        let plane = &noisy_plane(3, 9);
        let whole = costs(plane);
        for first_row in 1..plane.blocks_high {
            let expected = &whole[first_row * plane.blocks_wide * MODES.len()..];
            let costs = &mut vec![0; expected.len()];
            let (values, steps) = (&plane.values, plane.steps.map(f32::from));
            Arch::new().dispatch(UniwardKernel { plane, values, steps, first_row, costs });
            assert_eq!(costs, expected, "from row {first_row}");
        }
    }

    #[test]
    fn costs_match_the_reference() {
        let plane = noisy_plane(3, 2);
        for (i, (fast, slow)) in costs(&plane).iter().zip(reference_costs(&plane)).enumerate() {
            let difference = (f64::from(*fast) - slow).abs();
            assert!(difference < 1.0 + slow * 1e-3, "{i}: {fast}, not {slow}");
        }
    }
}
