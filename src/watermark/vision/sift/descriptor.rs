//! The orientation and descriptor of a keypoint (Lowe, 2004, sections 5 and 6), with the RootSIFT
//! normalisation (Arandjelović and Zisserman, 2012). Gradients are sampled on a grid that scales
//! and rotates with the keypoint, so every keypoint takes the same time.

use std::array::from_fn;
use std::f32::consts::{FRAC_PI_2, PI, TAU};
use std::sync::LazyLock;

use itertools::{Itertools, izip};
use stegcluster_imaging::simd::{round_to_i32, vectorised};
use wide::f32x8;

use crate::vision::plane::{Plane, peak_offset};

/// The number of values in a descriptor: 4 × 4 cells with 8 directions each.
pub const DESCRIPTOR_LEN: usize = CELLS * CELLS * DIRECTIONS;

/// The distance between gradient samples, in units of the keypoint's scale.
const SAMPLE_STEP_SIGMAS: f32 = 0.75;
const ORIENTATION_SIDE_SAMPLES: usize = 12;
const ORIENTATION_WINDOW_SAMPLES: f32 = 2.2;
const ORIENTATION_BINS: usize = 36;
/// A second orientation must reach this share of the first.
const SECOND_PEAK_SHARE_MIN: f32 = 0.75;
const CELLS: usize = 4;
const DIRECTIONS: usize = 8;
const CELL_SIDE_SAMPLES: usize = 4;
/// The outer cells reach half a cell further, because their weights fall linearly.
const DESCRIPTOR_SIDE_SAMPLES: usize = (CELLS + 1) * CELL_SIDE_SAMPLES;
/// The largest share of a descriptor's Euclidean norm that one bin may have.
const BIN_SHARE_MAX: f32 = 0.2;

/// A RootSIFT descriptor of unit length, in a basis that makes mirroring cheap.
///
/// Mirroring swaps the bins in pairs. The first half holds the sums of these pairs, and the second
/// half their differences. The mirrored descriptor therefore has its second half negated.
pub type Descriptor = [f32; DESCRIPTOR_LEN];

/// The gradients on a square grid, indexed `[row][column]`.
struct Gradients<const SIDE: usize> {
    magnitudes: [[f32; SIDE]; SIDE],
    /// The directions relative to the grid's rows, in turns from 0 to 1.
    turns: [[f32; SIDE]; SIDE],
}

/// Samples the gradient on a square grid around `centre`. The grid's rows run along `axis`.
#[inline(always)]
fn gradients<const SIDE: usize>(
    plane: &Plane,
    centre: [f32; 2],
    axis: [f32; 2],
) -> Gradients<SIDE> {
    const ROW_LEN: usize = DESCRIPTOR_SIDE_SAMPLES + 4;
    let [dx, dy] = axis.map(|v| v * SAMPLE_STEP_SIGMAS);
    let [x_max, y_max] = [plane.width, plane.height].map(|length| length as f32 - 1.0);
    let mut above = [0.0; ROW_LEN];
    let mut below = [0.0; ROW_LEN];
    let mut magnitudes = [[0.0; SIDE]; SIDE];
    let mut turns = [[0.0; SIDE]; SIDE];
    for row in 0..=SIDE {
        let v = row as f32 - SIDE as f32 / 2.0;
        // Separate loops let the compiler vectorise the coordinates.
        let mut indices = [0; ROW_LEN];
        let mut x_weights = [0.0; ROW_LEN];
        let mut y_weights = [0.0; ROW_LEN];
        for i in 0..(SIDE + 1).next_multiple_of(8) {
            let u = i as f32 - SIDE as f32 / 2.0;
            let x = (centre[0] - 0.5 + u * dx - v * dy).clamp(0.0, x_max);
            let y = (centre[1] - 0.5 + u * dy + v * dx).clamp(0.0, y_max);
            let left = x.floor().min(x_max - 1.0);
            let top = y.floor().min(y_max - 1.0);
            indices[i] = round_to_i32(top) * plane.width as i32 + round_to_i32(left);
            x_weights[i] = x - left;
            y_weights[i] = y - top;
        }
        for i in 0..=SIDE {
            let taps = &plane.values[indices[i] as usize..][..plane.width + 2];
            let lerp = |at: usize| taps[at] + x_weights[i] * (taps[at + 1] - taps[at]);
            below[i] = lerp(0) + y_weights[i] * (lerp(plane.width) - lerp(0));
        }
        if row > 0 {
            for i in 0..SIDE {
                let falling = below[i + 1] - above[i];
                let rising = above[i + 1] - below[i];
                let gx = falling + rising;
                let gy = falling - rising;
                magnitudes[row - 1][i] = (gx * gx + gy * gy).sqrt();
                turns[row - 1][i] = direction_turns(gx, gy);
            }
        }
        above = below;
    }
    Gradients { magnitudes, turns }
}

/// Like `atan2`, but vectorises and returns turns from 0 to 1. The error is below 0.3°
/// (Rajan et al., *Efficient Approximations for the Arctangent Function*, 2006).
#[inline(always)]
fn direction_turns(x: f32, y: f32) -> f32 {
    let ratio = x.abs().min(y.abs()) / x.abs().max(y.abs()).max(f32::EPSILON);
    let octant = ratio * (PI / 4.0 + 0.273 * (1.0 - ratio));
    let quadrant = if y.abs() > x.abs() { FRAC_PI_2 - octant } else { octant };
    let half = if x < 0.0 { PI - quadrant } else { quadrant };
    (if y < 0.0 { TAU - half } else { half }) / TAU
}

/// Returns up to two dominant gradient directions around `centre`, in radians.
pub(super) fn orientations(
    plane: &Plane,
    centre: [f32; 2],
    scale: f32,
) -> impl Iterator<Item = f32> + use<> {
    const SIDE: usize = ORIENTATION_SIDE_SAMPLES;
    const BINS: usize = ORIENTATION_BINS;
    let Gradients { magnitudes, turns } = vectorised(
        #[inline(always)]
        || gradients::<SIDE>(plane, centre, [scale, 0.0]),
    );
    let window: [f32; SIDE] = from_fn(|i| {
        (-0.5 * ((i as f32 + 0.5 - SIDE as f32 / 2.0) / ORIENTATION_WINDOW_SAMPLES).powi(2)).exp()
    });
    let mut bins = [0.0; BINS];
    for (row, column) in (0..SIDE).cartesian_product(0..SIDE) {
        let weight = magnitudes[row][column] * window[row] * window[column];
        let bin = turns[row][column] * BINS as f32;
        bins[bin as usize % BINS] += weight * (1.0 - bin.fract());
        bins[(bin as usize + 1) % BINS] += weight * bin.fract();
    }
    let around = |bins: &[f32; BINS], i: usize| [BINS - 1, 0, 1].map(|by| bins[(i + by) % BINS]);
    for _ in 0..3 {
        bins = from_fn(|i| around(&bins, i).iter().sum());
    }
    let threshold = SECOND_PEAK_SHARE_MIN * bins.into_iter().fold(0.0, f32::max);
    (0..BINS)
        .map(|i| (i, around(&bins, i)))
        .filter(|&(_, [left, peak, right])| peak >= threshold && peak > left && peak >= right)
        .k_largest_by(2, |(_, [_, a, _]), (_, [_, b, _])| a.total_cmp(b))
        .map(|(i, [left, peak, right])| {
            (i as f32 + peak_offset([left, peak, right])) * TAU / BINS as f32
        })
}

/// Returns the descriptor of the keypoint at `centre`. The length of `axis` is its scale.
pub(super) fn describe(plane: &Plane, centre: [f32; 2], axis: [f32; 2]) -> Descriptor {
    let mut cells = vectorised(
        #[inline(always)]
        || histograms(plane, centre, axis),
    );
    let bins = cells.as_flattened_mut().as_flattened_mut();
    let limit = BIN_SHARE_MAX * bins.iter().map(|v| v * v).sum::<f32>().sqrt();
    bins.iter_mut().for_each(|v| *v = v.min(limit));
    // The factor 2 keeps the length at 1 after the change of basis.
    let total = (2.0 * bins.iter().sum::<f32>()).max(f32::EPSILON);
    bins.iter_mut().for_each(|v| *v = (*v / total).sqrt());
    let mut descriptor = [0.0; DESCRIPTOR_LEN];
    for i in 0..DESCRIPTOR_LEN / 2 {
        let row = i / (CELLS * DIRECTIONS);
        let column = i / DIRECTIONS % CELLS;
        let bin = i % DIRECTIONS;
        let mirrored = cells[CELLS - 1 - row][column][(DIRECTIONS - bin) % DIRECTIONS];
        descriptor[i] = cells[row][column][bin] + mirrored;
        descriptor[i + DESCRIPTOR_LEN / 2] = cells[row][column][bin] - mirrored;
    }
    descriptor
}

/// Returns the histograms of gradient directions, indexed `[row][column][direction]`.
#[inline(always)]
fn histograms(
    plane: &Plane,
    centre: [f32; 2],
    axis: [f32; 2],
) -> [[[f32; DIRECTIONS]; CELLS]; CELLS] {
    const SIDE: usize = DESCRIPTOR_SIDE_SAMPLES;
    /// The weight of each row or column of samples in each row or column of cells.
    static WEIGHTS: LazyLock<[[f32; CELLS]; SIDE]> = LazyLock::new(|| {
        from_fn(|sample| {
            let at_cells = (sample as f32 + 0.5) / CELL_SIDE_SAMPLES as f32 - 1.0;
            let window = (-2.0 * ((at_cells + 0.5) / CELLS as f32 - 0.5).powi(2)).exp();
            from_fn(|cell| window * (1.0 - (at_cells - cell as f32).abs()).max(0.0))
        })
    });
    let weights = &*WEIGHTS;
    let Gradients { magnitudes, turns } = gradients::<SIDE>(plane, centre, axis);
    let mut cells = [[f32x8::ZERO; CELLS]; CELLS];
    let directions = f32x8::from_array(from_fn(|i| i as f32));
    for (magnitudes, turns, row_weights) in izip!(&magnitudes, &turns, weights) {
        let mut sums = [f32x8::ZERO; CELLS];
        for (&magnitude, turn, column_weights) in izip!(magnitudes, turns, weights) {
            let half = DIRECTIONS as f32 / 2.0;
            let from_opposite = ((directions - turn * DIRECTIONS as f32).abs() - half).abs();
            let shares = (from_opposite - (half - 1.0)).fast_max(f32x8::ZERO) * magnitude;
            izip!(&mut sums, column_weights).for_each(|(sum, &weight)| *sum += shares * weight);
        }
        for (row, &weight) in cells.iter_mut().zip(row_weights) {
            izip!(row, sums).for_each(|(cell, sum)| *cell += sum * weight);
        }
    }
    cells.map(|row| row.map(f32x8::to_array))
}
