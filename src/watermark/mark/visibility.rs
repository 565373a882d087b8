//! Predicts how visible a watermark is, as the SSIMULACRA 2 score of its copy (Sneyers, 2022).
//!
//! That metric takes as long as a whole mark. But for a signal like ours, it depends mostly on the
//! changes of brightness in cells of 4 and of 8 pixels, and on the contrast that masks them. The
//! weights were fitted to 73 copies, whose scores the prediction missed by 1.0 on average (RMS).

use stegcluster_imaging::dct::{Block, forward_dct, inverse_dct};
use stegcluster_imaging::simd::{round_to_i32, vectorised};

use crate::mark::embed::WatermarkSignal;
use crate::vision::plane::{ImageView, Plane};

/// About this many rows and columns of blocks are measured, at equal distances.
const SAMPLED_BANDS: usize = 48;
const SAMPLED_COLUMNS: usize = 192;
/// The window of the local contrast, in cells.
const WINDOW_SIGMA: f64 = 1.5;
/// A flat area masks a change as if it had this variance, in grey levels squared.
const FLAT_VARIANCE: f32 = 39.0;
/// With a lower variance, a block of a JPEG has hardly any texture that dithers its rounding.
const FLAT_BLOCK_VARIANCE: f32 = 0.15;
/// Light is about the square of a grey level plus this.
const LEVEL_OFFSET: f32 = 10.0;
/// The weights of the masked change in small and in large cells, and of the unmasked change.
const WEIGHTS: [f64; 3] = [2750.0, 4580.0, 11.3];
/// The distortion of any copy, which comes from rounding.
const BASE_DISTORTION: f64 = 15.3;
/// SSIMULACRA 2 subtracts this power of the distortion from 100.
const SCORE_EXPONENT: f64 = 0.6276;

/// Predicts the scores of the copies of one image.
pub(crate) struct VisibilityMeter<'a> {
    luma: ImageView<'a>,
    /// The local variance of the means of cells of 4 pixels, and of 8.
    variances: [Plane; 2],
    /// The quantisation table, if the copies keep the coefficients of a JPEG.
    steps: Option<[u16; 64]>,
    /// How many levels of sRGB one level of the image spans.
    level_size: f32,
}

impl<'a> VisibilityMeter<'a> {
    pub fn new(luma: ImageView<'a>, steps: Option<[u16; 64]>, level_size: f32) -> Self {
        let small = Plane::from_image(&luma, 4.0);
        let large = small.downscale(2.0);
        let variance = |cells: Plane| {
            cells
                .high_passed(WINDOW_SIGMA)
                .map(|detail| (level_size * detail).powi(2))
                .blurred(WINDOW_SIGMA)
        };
        Self { luma, variances: [small, large].map(variance), steps, level_size }
    }

    /// Returns the score of a copy with this `signal`. Above 90, nobody sees a difference.
    pub fn score(&self, signal: &mut WatermarkSignal<'_>) -> f64 {
        let ImageView { width, height, .. } = self.luma;
        let mut deltas = vec![0.0; 8 * width];
        let mut sums = [0.0; 3];
        let mut blocks = 0.0;
        // An even step would meet only one side of the larger blocks of a lossy format.
        let columns = (0..width / 8).step_by((width / 8 / SAMPLED_COLUMNS) | 1);
        let step = (height / 8 / SAMPLED_BANDS).max(1);
        for band in (step / 2..height / 8).step_by(step) {
            let rows = deltas.chunks_exact_mut(width).enumerate();
            rows.for_each(|(y, row)| signal.row(8 * band + y, row));
            vectorised(
                #[inline(always)]
                || {
                    for column in columns.clone() {
                        self.add_block(&deltas, [column, band], &mut sums);
                    }
                },
            );
            blocks += columns.len() as f64;
        }
        let [small, large, unmasked] = sums.map(|sum| (sum / blocks).sqrt());
        let parts = [small, large, unmasked.sqrt()].into_iter().zip(WEIGHTS);
        let distortion: f64 = parts.map(|(part, weight)| part * weight).sum();
        100.0 - libm::pow(BASE_DISTORTION + distortion, SCORE_EXPONENT)
    }

    /// Adds the fourth powers of the changes in one block. `deltas` has the eight rows of its band.
    #[inline(always)]
    fn add_block(&self, deltas: &[f32], [column, band]: [usize; 2], sums: &mut [f64; 3]) {
        let width = self.luma.width;
        let delta: Block =
            std::array::from_fn(|y| std::array::from_fn(|x| deltas[y * width + 8 * column + x]));
        let delta = match &self.steps {
            Some(steps) => {
                // A decoder rounds all pixels of a flat block alike, from an unknown fraction.
                let fraction = ((5 * column + 3 * band) % 8) as f32 / 8.0 - 7.0 / 16.0;
                let is_flat = self.variances[0].row(2 * band)[2 * column] < FLAT_BLOCK_VARIANCE;
                let decoded =
                    |delta| if is_flat { round_to_i32(delta + fraction) as f32 } else { delta };
                quantised(&delta, steps).map(|row| row.map(decoded))
            }
            None => delta.map(|row| row.map(|delta| round_to_i32(delta) as f32)),
        };
        // The light of each small cell, before and after.
        let mut lights = [[0.0; 2]; 4];
        for (y, delta) in delta.iter().enumerate() {
            for (x, (&level, &delta)) in
                self.luma.row(8 * band + y)[8 * column..].iter().zip(delta).enumerate()
            {
                let marked = (f32::from(level) + delta).clamp(0.0, 255.0);
                let light = &mut lights[y / 4 * 2 + x / 4];
                light[0] += (f32::from(level) + LEVEL_OFFSET).powi(2) / 16.0;
                light[1] += (marked + LEVEL_OFFSET).powi(2) / 16.0;
            }
        }
        let power =
            |[before, after]: [f32; 2]| (self.level_size * (after.sqrt() - before.sqrt())).powi(2);
        let masked = |power: f32, variance: f32| f64::from(power / (variance + FLAT_VARIANCE));
        let [small, large] = &self.variances;
        for (cell, light) in lights.into_iter().enumerate() {
            let variance = small.row(2 * band + cell / 2)[2 * column + cell % 2];
            sums[0] += masked(power(light), variance).powi(2) / 4.0;
            sums[2] += f64::from(power(light)).powi(2) / 4.0;
        }
        let light = [0, 1].map(|i| lights.iter().map(|light| light[i]).sum::<f32>() / 4.0);
        sums[1] += masked(power(light), large.row(band)[column]).powi(2);
    }
}

/// Returns what remains of `delta` in a JPEG with these quantisation `steps`.
#[inline(always)]
fn quantised(delta: &Block, steps: &[u16; 64]) -> Block {
    let mut block = forward_dct(delta);
    for (value, &step) in block.as_flattened_mut().iter_mut().zip(steps) {
        *value = round_to_i32(*value / f32::from(step)) as f32 * f32::from(step);
    }
    inverse_dct(&block)
}

/// Returns the factor by which a signal with this `score` must be multiplied to get about `target`.
pub(crate) fn gain_towards(score: f64, target: f64) -> f32 {
    /// The distortion grows with about this power of the signal.
    const GROWTH: f64 = 1.5;
    let distortion = |score: f64| libm::pow(100.0 - score, 1.0 / SCORE_EXPONENT) - BASE_DISTORTION;
    libm::pow(distortion(target) / distortion(score).max(1.0), 1.0 / GROWTH) as f32
}
