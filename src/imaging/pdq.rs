//! PDQ perceptual hashes (Facebook, 2019).
//!
//! Similar images have hashes with a small Hamming distance, even after scaling, recompression or
//! colour changes. A match shows similarity, not identity. Crops and screenshots do not match.
//!
//! PDQ scales the luma to 64x64, applies a DCT, and compares 16x16 low-frequency coefficients with
//! their median. Other PDQ implementations give nearly the same 256 bits.

use std::f32::consts::PI;

use stegcluster_types::{Digest, PdqHash};

use super::decode::{Image, to_8_bit};

/// The largest Hamming distance, out of 256 bits, at which two images match.
///
/// Measured on 369 photos and graphics with 12 crops each: none of 22 million unrelated pairs
/// matched in any orientation. Of 1,242 edited but uncropped images, 4 failed to match.
const DISTANCE_MAX: u32 = 40;

/// Below this quality an image is so flat that its hash is mostly noise.
const QUALITY_MIN: f32 = 0.2;

/// The width and height of the downscaled luma.
const SIDE: usize = 64;

/// The number of DCT frequencies per axis in a hash.
const FREQS: usize = 16;

/// DCT coefficients in grey levels, indexed `[vertical][horizontal]`.
type Spectrum = [[f32; FREQS]; FREQS];

/// The PDQ hashes of an image under all eight rotations and flips.
#[derive(Clone, Debug)]
pub struct DihedralHashes {
    /// Index 0 is the original orientation. Bit 0 of the index flips horizontally, bit 1 flips
    /// vertically, and bit 2 then transposes.
    orientations: [PdqHash; 8],
    /// The median magnitude of the DCT coefficients, in grey levels; 0.3 to 5 for photos.
    quality: f32,
}

impl DihedralHashes {
    /// Computes the hashes of row-major luma samples.
    ///
    /// # Panics
    /// If `luma` is empty or its length is not `width * height`.
    pub fn from_luma(width: usize, height: usize, luma: &[u8]) -> Self {
        assert!(width * height > 0 && width * height == luma.len(), "one byte per pixel");
        let spectrum = dct(&downscale(width, height, luma));
        let magnitudes = spectrum.as_flattened().iter().map(|value| value.abs()).collect();
        Self {
            orientations: std::array::from_fn(|orientation| oriented_hash(&spectrum, orientation)),
            quality: median(magnitudes),
        }
    }

    /// Returns the hash of the original orientation, or `None` if the image is too flat.
    pub fn hash(&self) -> Option<PdqHash> {
        (self.quality >= QUALITY_MIN).then_some(self.orientations[0])
    }

    /// Returns the smallest Hamming distance to `known` over all orientations, or `None` if the
    /// images do not match.
    pub fn distance(&self, known: &PdqHash) -> Option<u32> {
        self.nearest(known).map(|(distance, _)| distance)
    }

    /// Like [`Self::distance`], but also returns the orientation. Its bit 0 flips horizontally,
    /// bit 1 flips vertically, and bit 2 then transposes.
    pub fn nearest(&self, known: &PdqHash) -> Option<(u32, usize)> {
        // A search compares every recorded image, and half of the bits rule out nearly all of them.
        let half = |hash: &PdqHash| u128::from_ne_bytes(hash.0.0.as_chunks().0[0]);
        let is_far = |own| (half(own) ^ half(known)).count_ones() > DISTANCE_MAX;
        if self.orientations.iter().all(is_far) {
            return None;
        }
        let distances = self.orientations.iter().map(|own| hamming_distance(own, known));
        let nearest = distances.zip(0..).min()?;
        (nearest.0 <= DISTANCE_MAX && self.quality >= QUALITY_MIN).then_some(nearest)
    }
}

/// Returns how many bits differ: about 128 for unrelated images.
fn hamming_distance(own: &PdqHash, other: &PdqHash) -> u32 {
    let words = |hash: &PdqHash| -> [u64; 4] {
        let words = hash.0.0.as_chunks::<8>().0;
        std::array::from_fn(|i| u64::from_ne_bytes(words[i]))
    };
    words(own).iter().zip(words(other)).map(|(a, b)| (a ^ b).count_ones()).sum()
}

/// Scales the luma to `SIDE` x `SIDE`.
fn downscale(width: usize, height: usize, luma: &[u8]) -> Vec<[f32; SIDE]> {
    let columns = tent_kernels(width);
    let mut line = vec![0.0; width];
    tent_kernels(height)
        .iter()
        .map(|(top, weights)| {
            line.fill(0.0);
            for (row, weight) in luma[top * width..].chunks_exact(width).zip(weights) {
                line.iter_mut().zip(row).for_each(|(sum, &b)| *sum += weight * f32::from(b));
            }
            std::array::from_fn(|i| {
                let (left, weights) = &columns[i];
                line[*left..].iter().zip(weights).map(|(b, weight)| b * weight).sum()
            })
        })
        .collect()
}

/// Returns tent filters that resample `length` pixels to `SIDE`. Each filter is its first input
/// pixel and its normalised weights.
fn tent_kernels(length: usize) -> Vec<(usize, Vec<f32>)> {
    let size = length as f32 / SIDE as f32;
    let radius = (size / 2.0).max(1.0);
    (0..SIDE)
        .map(|i| {
            let centre = (i as f32 + 0.5) * size - 0.5;
            let first = (centre - radius).ceil().max(0.0) as usize;
            let last = ((centre + radius) as usize).min(length - 1);
            let weight = |pixel: usize| (radius - (pixel as f32 - centre).abs()).max(0.0);
            let sum: f32 = (first..=last).map(weight).sum();
            (first, (first..=last).map(|pixel| weight(pixel) / sum).collect())
        })
        .collect()
}

/// Computes the DCT coefficients for frequencies 1 to `FREQS` on both axes.
fn dct(image: &[[f32; SIDE]]) -> Spectrum {
    let cosines: [[f32; SIDE]; FREQS] = std::array::from_fn(|freq| {
        let step = (freq + 1) as f32 * PI / SIDE as f32;
        std::array::from_fn(|x| (step * (x as f32 + 0.5)).cos() * 2.0 / SIDE as f32)
    });
    let project = |line: &[f32; SIDE], freq: usize| -> f32 {
        line.iter().zip(&cosines[freq]).map(|(b, cosine)| b * cosine).sum()
    };
    let rows: [[f32; SIDE]; FREQS] =
        std::array::from_fn(|freq| std::array::from_fn(|y| project(&image[y], freq)));
    std::array::from_fn(|v| std::array::from_fn(|freq| project(&rows[freq], v)))
}

/// Computes the hash for one orientation. A flip negates the odd frequencies, and a transposition
/// swaps the axes, so one spectrum serves all orientations.
fn oriented_hash(spectrum: &Spectrum, orientation: usize) -> PdqHash {
    let coefficient = |i: usize| {
        let (v, u) = match orientation & 4 {
            0 => (i / FREQS, i % FREQS),
            _ => (i % FREQS, i / FREQS),
        };
        let odd = (orientation & (u + 1)) ^ (orientation >> 1 & (v + 1));
        if odd & 1 == 0 { spectrum[v][u] } else { -spectrum[v][u] }
    };
    let median = median((0..FREQS * FREQS).map(coefficient).collect());
    let mut bytes = [0; 32];
    for i in (0..FREQS * FREQS).filter(|&i| coefficient(i) > median) {
        bytes[31 - i / 8] |= 1 << (i % 8);
    }
    PdqHash(Digest(bytes))
}

/// Returns the upper median.
fn median(mut values: Vec<f32>) -> f32 {
    let middle = values.len() / 2;
    *values.select_nth_unstable_by(middle, f32::total_cmp).1
}

/// Subsampling a large image leaves at least this many pixels on its short side.
const SIDE_MIN: usize = 1024;

/// Hashes a decoded image of any depth.
pub fn hash_image(image: &Image) -> DihedralHashes {
    let width = image.shape.width as usize;
    let height = image.shape.height as usize;
    let samples = to_8_bit(image);
    let channels = samples.len() / (width * height);
    let step = (width.min(height) / SIDE_MIN).max(1);
    let to_luma = |pixel: &[u8]| match pixel {
        [red, green, blue, ..] => {
            let sum = 77 * u32::from(*red) + 150 * u32::from(*green) + 29 * u32::from(*blue);
            (sum >> 8) as u8
        }
        [grey, ..] => *grey,
        [] => 0,
    };
    let mut luma = Vec::with_capacity(width.div_ceil(step) * height.div_ceil(step));
    for row in samples.chunks_exact(width * channels).step_by(step) {
        luma.extend(row.chunks_exact(channels).step_by(step).map(to_luma));
    }
    DihedralHashes::from_luma(width.div_ceil(step), height.div_ceil(step), &luma)
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use stegcluster_fixtures::images::rng;

    use super::*;

    /// A smooth image of random blobs. It looks the same at every size.
    fn image(seed: u32, width: usize, height: usize) -> Vec<u8> {
        let mut rng = rng(seed.into());
        let mut random = || rng.random::<f32>();
        let blobs: Vec<[f32; 3]> =
            (0..40).map(|_| [random(), random(), random() * 200.0 - 100.0]).collect();
        let luma = |i: usize| {
            let x = ((i % width) as f32 + 0.5) / width as f32;
            let y = ((i / width) as f32 + 0.5) / height as f32;
            let light = |[a, b, level]: &[f32; 3]| {
                level * (-((x - a).powi(2) + (y - b).powi(2)) * 400.0).exp()
            };
            (128.0 + blobs.iter().map(light).sum::<f32>()) as u8
        };
        (0..width * height).map(luma).collect()
    }

    #[test]
    fn scaled_and_brightened_image_matches_only_its_original() {
        let known =
            (0..20).map(|seed| (seed, DihedralHashes::from_luma(240, 160, &image(seed, 240, 160))));
        let known: Vec<_> = known.map(|(seed, hashes)| (seed, hashes.orientations[0])).collect();
        let brighter: Vec<u8> = image(7, 320, 240).iter().map(|b| b / 2 + 90).collect();
        let hashes = DihedralHashes::from_luma(320, 240, &brighter);
        let similar = known.iter().filter(|(_, other)| hashes.distance(other).is_some());
        assert_eq!(similar.map(|(seed, _)| *seed).collect::<Vec<_>>(), [7]);
    }

    #[test]
    fn flipped_and_rotated_images_match_the_dihedral_hashes() {
        let (width, height) = (160, 90);
        let original = image(1, width, height);
        let hashes = DihedralHashes::from_luma(width, height, &original);
        for (orientation, expected) in hashes.orientations.iter().enumerate() {
            let swapped = orientation & 4 != 0;
            let pixel = |i| {
                let (x, y) =
                    if swapped { (i / height, i % height) } else { (i % width, i / width) };
                let x = if orientation & 1 == 0 { x } else { width - 1 - x };
                let y = if orientation & 2 == 0 { y } else { height - 1 - y };
                original[y * width + x]
            };
            let transformed: Vec<u8> = (0..width * height).map(pixel).collect();
            let (width, height) = if swapped { (height, width) } else { (width, height) };
            let distance = hamming_distance(
                &DihedralHashes::from_luma(width, height, &transformed).orientations[0],
                expected,
            );
            assert!(distance <= 4, "orientation {orientation}: {distance} bits differ");
        }
    }

    #[test]
    fn flat_image_matches_nothing() {
        let hashes = DihedralHashes::from_luma(100, 100, &[40; 10_000]);
        assert_eq!(hashes.hash(), None);
        assert_eq!(hashes.distance(&hashes.orientations[0]), None);
    }

    #[test]
    fn extreme_sizes_can_be_hashed() {
        for (width, height) in [(1, 1), (1, 3_000), (63, 65), (3_000, 20)] {
            assert!(
                DihedralHashes::from_luma(width, height, &vec![9; width * height]).quality
                    < QUALITY_MIN
            );
        }
    }
}
