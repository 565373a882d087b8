//! Simulates what messengers do to an image, on a plane of half the frame's width and height.
//!
//! The model is the worst case that a robust secret must survive: WebP at quality 75, twice, the
//! second time at 1,080 pixels. JPEG at quality 60 has less than half of that noise. A block of 4 x
//! 4 samples here has the low frequencies of a block of 8 x 8 pixels.

use stegcluster_imaging::simd::{round_to_i32, vectorised};

use super::plane::{Plane, Size};

type Block = [[f32; 4]; 4];

/// The orthonormal basis of the 4-point DCT, indexed `[frequency][sample]`, and its transpose.
const BASIS: Block = [[0.5, 0.5, 0.5, 0.5], [A, B, -B, -A], [0.5, -0.5, -0.5, 0.5], [B, -A, A, -B]];
const TRANSPOSED: Block =
    [[0.5, A, 0.5, B], [0.5, B, -0.5, -A], [0.5, -B, -0.5, A], [0.5, -A, 0.5, -B]];
const A: f32 = 0.653_281_5;
const B: f32 = 0.270_598_05;

/// Encoders erase about half of a coefficient of this size.
const FAINT: f32 = 5.0;
/// How much of that loss two encoders cause. Like the steps, it was fitted to libwebp.
const LOSS_GAIN: f32 = 1.5;
const DC_STEP: f32 = 9.0;
const AC_STEP: f32 = 7.5;
/// AC coefficients are rounded towards zero by this part of a step.
const DEAD_ZONE: f32 = 0.3;

/// The offsets of the block grids. A messenger's grid is unknown, because it depends on the size.
const GRID_OFFSETS: [[usize; 2]; 4] = [[0, 0], [2, 2], [1, 3], [3, 1]];

/// Returns the part of the result that all encoders have in common: they weaken faint detail. The
/// writer makes up for it in advance.
pub(super) fn expected(plane: &Plane) -> Plane {
    let gain = LOSS_GAIN / GRID_OFFSETS.len() as f32;
    let mut result = plane.clone();
    for offset in GRID_OFFSETS {
        let loss = map_coefficients(
            plane,
            offset,
            |_| 0.0,
            |it| it * (FAINT * FAINT) / (it * it + FAINT * FAINT),
        );
        result.values.iter_mut().zip(loss.values).for_each(|(to, loss)| *to -= gain * loss);
    }
    result
}

/// Returns the plane after one encoder.
pub(super) fn recompress(plane: &Plane) -> Plane {
    quantise(plane, [1, 2])
}

/// Returns the plane after two encoders with different block grids.
pub(super) fn recompress_twice(plane: &Plane) -> Plane {
    quantise(&recompress(plane), [3, 0])
}

fn quantise(plane: &Plane, offset: [usize; 2]) -> Plane {
    let quantise_dc = |it: f32| round_to_i32(it / DC_STEP) as f32 * DC_STEP;
    let quantise_ac =
        |it: f32| (round_to_i32(it.abs() / AC_STEP - DEAD_ZONE) as f32 * AC_STEP).copysign(it);
    map_coefficients(plane, offset, quantise_dc, quantise_ac)
}

/// Applies `map_dc` and `map_ac` to the DCT coefficients of each block.
#[inline(always)]
fn map_coefficients(
    plane: &Plane,
    [offset_x, offset_y]: [usize; 2],
    map_dc: impl Fn(f32) -> f32,
    map_ac: impl Fn(f32) -> f32,
) -> Plane {
    let Size { width, height } = plane.size;
    let blocks_wide = (width + offset_x).div_ceil(4);
    let mut result = Plane::zeros(plane.size);
    // Four rows, with their ends repeated to fill the blocks.
    let mut band = vec![[0.0; 4]; 4 * blocks_wide];
    for top in (0..height + offset_y).step_by(4) {
        for (y, row) in (top..).zip(band.chunks_exact_mut(blocks_wide)) {
            let from = &plane.values[y.saturating_sub(offset_y).min(height - 1) * width..][..width];
            let row = row.as_flattened_mut();
            row[..offset_x].fill(from[0]);
            row[offset_x..][..width].copy_from_slice(from);
            row[offset_x + width..].fill(from[width - 1]);
        }
        vectorised(
            #[inline(always)]
            || {
                for x in 0..blocks_wide {
                    let at = [x, x + blocks_wide, x + 2 * blocks_wide, x + 3 * blocks_wide];
                    let samples = [band[at[0]], band[at[1]], band[at[2]], band[at[3]]];
                    let mut block = product(&product(&BASIS, &samples), &TRANSPOSED);
                    let dc = map_dc(block[0][0]);
                    block.as_flattened_mut().iter_mut().for_each(|it| *it = map_ac(*it));
                    block[0][0] = dc;
                    let samples = product(&product(&TRANSPOSED, &block), &BASIS);
                    at.into_iter().zip(samples).for_each(|(at, row)| band[at] = row);
                }
            },
        );
        for (y, row) in (top..height + offset_y).zip(band.chunks_exact(blocks_wide)) {
            if let Some(y) = y.checked_sub(offset_y) {
                let row = &row.as_flattened()[offset_x..][..width];
                result.values[y * width..][..width].copy_from_slice(row);
            }
        }
    }
    result
}

#[inline(always)]
fn product(a: &Block, b: &Block) -> Block {
    let mut result = [[0.0; 4]; 4];
    for (sums, factors) in result.iter_mut().zip(a) {
        for (factor, row) in factors.iter().zip(b) {
            sums.iter_mut().zip(row).for_each(|(sum, value)| *sum += factor * value);
        }
    }
    result
}
