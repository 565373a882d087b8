//! The 8x8 discrete cosine transform of JPEG (ITU-T T.81, A.3.3).
//!
//! The basis is constant and all sums have a fixed order, so every CPU gets the same result.
//! The functions are always inlined, so that they use the vector instructions of their caller.

use wide::f32x8;

/// Samples or DCT coefficients, indexed `[vertical][horizontal]`.
pub type Block = [[f32; 8]; 8];

/// The orthonormal basis of the 8-point DCT, indexed `[frequency][sample]`.
pub const BASIS: Block = basis(false);
const TRANSPOSED: Block = basis(true);

/// Computes the DCT coefficients of samples, without a level shift.
#[inline(always)]
pub fn forward_dct(samples: &Block) -> Block {
    matmul(&matmul(&BASIS, samples), &TRANSPOSED)
}

/// Reverses [`forward_dct`]. The samples are neither rounded nor clipped.
#[inline(always)]
pub fn inverse_dct(coefficients: &Block) -> Block {
    matmul(&matmul(&TRANSPOSED, coefficients), &BASIS)
}

/// Dequantises a block and applies [`inverse_dct`]. Both inputs are in row-major order.
#[inline(always)]
pub fn decode_block(quantised: &[i16; 64], steps: &[f32; 64]) -> Block {
    let mut coefficients = [[0.0; 8]; 8];
    let values = coefficients.as_flattened_mut().iter_mut().zip(quantised).zip(steps);
    values.for_each(|((to, &value), step)| *to = f32::from(value) * step);
    inverse_dct(&coefficients)
}

const fn basis(transposed: bool) -> Block {
    // cos(n * pi / 16) / 2
    const COSINES: [f32; 9] = [
        0.5,
        0.490_392_64,
        0.461_939_77,
        0.415_734_8,
        0.353_553_39,
        0.277_785_12,
        0.191_341_72,
        0.097_545_16,
        0.0,
    ];
    let mut basis = [[0.0; 8]; 8];
    let mut i = 0;
    while i < 64 {
        let frequency = i / 8;
        let sample = i % 8;
        let angle = if frequency == 0 { 4 } else { frequency * (2 * sample + 1) % 32 };
        let angle = if angle > 16 { 32 - angle } else { angle };
        let value = if angle > 8 { -COSINES[16 - angle] } else { COSINES[angle] };
        if transposed {
            basis[sample][frequency] = value;
        } else {
            basis[frequency][sample] = value;
        }
        i += 1;
    }
    basis
}

/// Uses explicit vectors, because the compiler's own choice is up to ten times as slow.
#[inline(always)]
fn matmul(a: &Block, b: &Block) -> Block {
    let mut result = [[0.0; 8]; 8];
    for row in 0..8 {
        let mut sums = f32x8::ZERO;
        for column in 0..8 {
            sums += f32x8::splat(a[row][column]) * f32x8::from_array(b[column]);
        }
        result[row] = sums.to_array();
    }
    result
}

#[cfg(test)]
mod tests {
    use std::array::from_fn;

    use super::*;

    #[test]
    fn basis_matches_t81() {
        let cosine = |frequency: usize, sample: usize| {
            let scale = if frequency == 0 { 0.125_f32.sqrt() } else { 0.5 };
            scale * (((2 * sample + 1) * frequency) as f32 * std::f32::consts::PI / 16.0).cos()
        };
        let is_close = |a: Block, b: Block| {
            a.as_flattened().iter().zip(b.as_flattened()).all(|(a, b)| (a - b).abs() < 1e-5)
        };
        for (v, u) in (0..64).map(|index| (index / 8, index % 8)) {
            let samples = from_fn(|y| from_fn(|x| cosine(v, y) * cosine(u, x)));
            let mut coefficients = Block::default();
            coefficients[v][u] = 1.0;
            assert!(is_close(forward_dct(&samples), coefficients), "{v}, {u}");
            assert!(is_close(inverse_dct(&coefficients), samples), "{v}, {u}");
        }
    }
}
