//! Weights each frequency of each small area by how little of the image it holds.
//!
//! An edge or a strand of hair drowns the watermark only in a few DCT coefficients. The matched
//! filter for such noise divides each coefficient by its variance (Depovere, Kalker and Linnartz,
//! 1998). That variance is estimated from the neighbouring frequencies of the same block.

use itertools::iproduct;
use stegcluster_imaging::dct::{Block, forward_dct, inverse_dct};
use stegcluster_imaging::simd::vectorised;

use crate::signal::fold::prefilter;
use crate::vision::plane::Plane;

const BLOCK: usize = 8;
/// Two grids of blocks begin this many samples from the top and the left. More grids gain only 1 %.
const GRID_OFFSETS: [usize; 2] = [0, BLOCK / 2];
/// Is added to each variance, in grey levels squared. Where compression left no noise, it left no
/// watermark either. This and the next constant were tuned on leaks of six photos and ten graphics.
const VARIANCE_FLOOR: f32 = 7.0;
/// The weight of the whitened image beside the bilateral filter, which is better after coarse
/// compression.
const WHITENED_WEIGHT: f32 = 4.0;

/// Like [`prefilter`], but slower, and a fingerprint's score is up to half as high again.
pub(crate) fn whitening_prefilter(luma: &Plane) -> Plane {
    prefilter(luma).zip(&whitened(luma), |plain, whitened| plain + WHITENED_WEIGHT * whitened)
}

/// Divides each local frequency by its variance. Samples that lie in no whole block become 0.
fn whitened(plane: &Plane) -> Plane {
    let mut result = Plane::new(plane.width, plane.height);
    let mut is_ac = [[1.0; BLOCK]; BLOCK];
    is_ac[0][0] = 0.0;
    let counts = neighbourhood_sums(&is_ac);
    for offset in GRID_OFFSETS {
        let starts = |length: usize| (offset..length.saturating_sub(BLOCK - 1)).step_by(BLOCK);
        vectorised(
            #[inline(always)]
            || {
                for (top, left) in iproduct!(starts(plane.height), starts(plane.width)) {
                    let mut block = Block::default();
                    for (y, row) in block.iter_mut().enumerate() {
                        row.copy_from_slice(&plane.row(top + y)[left..left + BLOCK]);
                    }
                    for (y, row) in whitened_block(&block, &counts).iter().enumerate() {
                        let sums = &mut result.row_mut(top + y)[left..left + BLOCK];
                        sums.iter_mut().zip(row).for_each(|(sum, value)| *sum += value);
                    }
                }
            },
        );
    }
    result
}

/// `counts` has the number of AC coefficients in the neighbourhood of each coefficient.
#[inline(always)]
fn whitened_block(samples: &Block, counts: &Block) -> Block {
    let mut coefficients = forward_dct(samples);
    coefficients[0][0] = 0.0;
    let mut squares = coefficients;
    squares.as_flattened_mut().iter_mut().for_each(|value| *value *= *value);
    let sums = neighbourhood_sums(&squares);
    let neighbourhoods = sums.as_flattened().iter().zip(counts.as_flattened());
    for (value, (sum, count)) in coefficients.as_flattened_mut().iter_mut().zip(neighbourhoods) {
        *value *= count / (sum + count * VARIANCE_FLOOR);
    }
    inverse_dct(&coefficients)
}

/// Returns the sum of each value and its up to eight neighbours.
#[inline(always)]
fn neighbourhood_sums(values: &Block) -> Block {
    let mut padded = [[0.0; BLOCK + 2]; BLOCK + 2];
    for (to, row) in padded[1..].iter_mut().zip(values) {
        to[1..=BLOCK].copy_from_slice(row);
    }
    let mut across = [[0.0; BLOCK]; BLOCK + 2];
    for (sums, row) in across.iter_mut().zip(&padded) {
        for x in 0..BLOCK {
            sums[x] = row[x] + row[x + 1] + row[x + 2];
        }
    }
    let mut sums = Block::default();
    for y in 0..BLOCK {
        for x in 0..BLOCK {
            sums[y][x] = across[y][x] + across[y + 1][x] + across[y + 2][x];
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::images::PHOTO;

    use super::*;
    use crate::signal::fingerprint::{Band, Evidence, Fingerprints};
    use crate::testing::{key, load};
    use crate::vision::plane::{ImageView, upsample};

    #[test]
    fn whitening_raises_the_score_of_a_faint_fingerprint() {
        let photo = load(PHOTO).into_luma8();
        let photo = Plane::from_image(&ImageView { width: 512, height: 512, samples: &photo }, 1.0);
        let fingerprints = Fingerprints::new(&key());
        let signal = upsample(&fingerprints.signal(1, Band::Fine, [256; 2]), [512; 2], 2.0);
        let marked = photo.zip(&signal.to_plane(), |level, chip| level + 0.2 * chip);
        let score = |residual: Plane| -> f32 {
            fingerprints.correlate(1, &Evidence::new(&residual, Band::Fine)).iter().sum()
        };
        let plain = score(prefilter(&marked));
        let whitened = score(whitening_prefilter(&marked));
        assert!(plain > 10.0 && whitened > 1.1 * plain, "{plain}, {whitened}");
    }

    #[test]
    fn plane_without_a_whole_block_becomes_0() {
        let plane = Plane { width: 20, height: 7, values: (0..140u8).map(f32::from).collect() };
        assert_eq!(whitened(&plane).values, [0.0; 140]);
    }
}
