//! Simulates a JPEG compression attack, to calibrate the embedding strength.

use super::plane::{Plane, vectorised};
use crate::imaging::dct::{Block, forward_dct, inverse_dct};

/// The luminance quantisation table of ITU-T T.81, Annex K.
const QUANTISATION: [[u8; 8]; 8] = [
    [16, 11, 10, 16, 24, 40, 51, 61],
    [12, 12, 14, 19, 26, 58, 60, 55],
    [14, 13, 16, 24, 40, 57, 69, 56],
    [14, 17, 22, 29, 51, 87, 80, 62],
    [18, 22, 37, 56, 68, 109, 103, 77],
    [24, 35, 55, 64, 81, 104, 113, 92],
    [49, 64, 78, 87, 103, 121, 120, 101],
    [72, 92, 95, 98, 112, 100, 103, 99],
];

/// Quantises `plane` like a JPEG of this `quality`. Leaves partial blocks unchanged.
pub(super) fn simulate_jpeg(mut plane: Plane, quality: f32) -> Plane {
    let scale = if quality < 50.0 { 50.0 / quality } else { 2.0 - quality / 50.0 };
    let steps = QUANTISATION.map(|row| row.map(|v| (f32::from(v) * scale).round().max(1.0)));
    let width = plane.width;
    vectorised(|| {
        for rows in plane.values.chunks_exact_mut(8 * width) {
            for x in (0..width / 8 * 8).step_by(8) {
                let mut block: Block = [[0.0; 8]; 8];
                for (y, row) in block.iter_mut().enumerate() {
                    row.copy_from_slice(&rows[y * width + x..y * width + x + 8]);
                }
                let mut coefficients = forward_dct(&block);
                for (row, steps) in coefficients.iter_mut().zip(&steps) {
                    for (v, step) in row.iter_mut().zip(steps) {
                        *v = round_fast(*v / step) * step;
                    }
                }
                let block = inverse_dct(&coefficients);
                for (y, row) in block.iter().enumerate() {
                    rows[y * width + x..y * width + x + 8].copy_from_slice(row);
                }
            }
        }
    });
    plane
}

/// Rounds values below 2^22 to whole numbers.
#[inline(always)]
fn round_fast(value: f32) -> f32 {
    const SHIFT: f32 = 12_582_912.0;
    (value + SHIFT) - SHIFT
}
