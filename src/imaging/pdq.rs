//! Fingerprints of what a picture looks like.
//!
//! Pictures that look alike have fingerprints that differ in few bits, even after scaling,
//! recompression or a change of colours. A similar fingerprint means "looks like", never "is the
//! same". Crops and screenshots are not found.
//!
//! The method is PDQ, published by Facebook in 2019: scale the brightness to 64x64, split it into
//! cosine waves, and note which of the 256 lowest frequencies are above their median. Other tools
//! that use PDQ give nearly the same 64 hex digits.

use std::f32::consts::PI;

use super::decode::{Picture, eight_bits};
use crate::record::{Digest, Fingerprint};

/// Two pictures look alike if at most this many of the 256 bits differ.
///
/// Measured with 369 photographs and graphics and 12 crops of each: none of 22 million unrelated
/// pairs was this similar, in any orientation. Of 1,242 pictures that were changed but not cropped,
/// 4 differed in more bits.
const DISTANCE_MAX: u32 = 40;

/// A picture with a lower quality is too flat: its fingerprint is mostly noise.
const QUALITY_MIN: f32 = 0.2;

/// The brightness is scaled to this width and height.
const SIDE: usize = 64;

/// A fingerprint covers this many waves across, and as many down.
const WAVES: usize = 16;

/// The strength of each wave, in grey levels. The first index is down, the second across.
type Waves = [[f32; WAVES]; WAVES];

/// The fingerprints of one picture, in each of its eight orientations.
#[derive(Clone, Debug)]
pub struct Looks {
    /// The first belongs to the picture as it is. For the others, the bits of the index say how the
    /// picture was changed: 1 mirrors left and right, 2 mirrors top and bottom, 4 then swaps rows
    /// and columns.
    pub orientations: [Fingerprint; 8],
    /// The strength of the median wave, in grey levels. Photographs have 0.3 to 5.
    pub quality: f32,
}

impl Looks {
    /// Computes the fingerprints from the brightness of each pixel, row by row.
    ///
    /// # Panics
    /// If there are not `width * height` pixels, or none.
    pub fn of(width: usize, height: usize, brightness: &[u8]) -> Self {
        assert!(width * height > 0 && width * height == brightness.len(), "one byte per pixel");
        let waves = waves(&scaled(width, height, brightness));
        let strengths = waves.as_flattened().iter().map(|wave| wave.abs()).collect();
        Self {
            orientations: std::array::from_fn(|orientation| fingerprint(&waves, orientation)),
            quality: median(strengths),
        }
    }

    /// Returns the fingerprint of the picture as it is, or `None` if the picture is too flat to
    /// tell it from others.
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        (self.quality >= QUALITY_MIN).then_some(self.orientations[0])
    }

    /// Returns how many bits differ from a known picture's fingerprint, or `None` if the pictures
    /// do not look alike. Mirrored pictures and quarter turns also look alike.
    pub fn distance(&self, known: &Fingerprint) -> Option<u32> {
        let nearest = self.orientations.iter().map(|own| differing(own, known)).min()?;
        (nearest <= DISTANCE_MAX && self.quality >= QUALITY_MIN).then_some(nearest)
    }
}

/// Returns how many bits differ: about 128 for unrelated pictures.
fn differing(own: &Fingerprint, other: &Fingerprint) -> u32 {
    let words = |fingerprint: &Fingerprint| -> [u64; 4] {
        let words = fingerprint.0.0.as_chunks::<8>().0;
        std::array::from_fn(|i| u64::from_ne_bytes(words[i]))
    };
    words(own).iter().zip(words(other)).map(|(a, b)| (a ^ b).count_ones()).sum()
}

/// Scales the brightness to `SIDE` x `SIDE`.
fn scaled(width: usize, height: usize, brightness: &[u8]) -> Vec<[f32; SIDE]> {
    let columns = cells(width);
    let mut line = vec![0.0; width];
    cells(height)
        .iter()
        .map(|(top, weights)| {
            line.fill(0.0);
            for (row, weight) in brightness[top * width..].chunks_exact(width).zip(weights) {
                line.iter_mut().zip(row).for_each(|(sum, &b)| *sum += weight * f32::from(b));
            }
            std::array::from_fn(|i| {
                let (left, weights) = &columns[i];
                line[*left..].iter().zip(weights).map(|(b, weight)| b * weight).sum()
            })
        })
        .collect()
}

/// Divides a line of `length` pixels into `SIDE` cells. Returns the first pixel of each cell and
/// the weights of its pixels, which fall from the centre to the edges and add up to one.
fn cells(length: usize) -> Vec<(usize, Vec<f32>)> {
    let size = length as f32 / SIDE as f32;
    let reach = (size / 2.0).max(1.0);
    (0..SIDE)
        .map(|i| {
            let centre = (i as f32 + 0.5) * size - 0.5;
            let first = (centre - reach).ceil().max(0.0) as usize;
            let last = ((centre + reach) as usize).min(length - 1);
            let weight = |pixel: usize| (reach - (pixel as f32 - centre).abs()).max(0.0);
            let sum: f32 = (first..=last).map(weight).sum();
            (first, (first..=last).map(|pixel| weight(pixel) / sum).collect())
        })
        .collect()
}

/// Splits the scaled picture into cosine waves, without those that are constant in one direction.
fn waves(picture: &[[f32; SIDE]]) -> Waves {
    let cosines: [[f32; SIDE]; WAVES] = std::array::from_fn(|wave| {
        let step = (wave + 1) as f32 * PI / SIDE as f32;
        std::array::from_fn(|x| (step * (x as f32 + 0.5)).cos() * 2.0 / SIDE as f32)
    });
    let strength = |line: &[f32; SIDE], wave: usize| -> f32 {
        line.iter().zip(&cosines[wave]).map(|(b, cosine)| b * cosine).sum()
    };
    let across: [[f32; SIDE]; WAVES] =
        std::array::from_fn(|wave| std::array::from_fn(|y| strength(&picture[y], wave)));
    std::array::from_fn(|down| std::array::from_fn(|wave| strength(&across[wave], down)))
}

/// Notes which waves are above the median after the picture was mirrored and turned. Mirroring
/// changes the sign of every other wave. Swapping rows and columns swaps across and down.
fn fingerprint(waves: &Waves, orientation: usize) -> Fingerprint {
    let strength = |i: usize| {
        let (down, across) = match orientation & 4 {
            0 => (i / WAVES, i % WAVES),
            _ => (i % WAVES, i / WAVES),
        };
        let odd = (orientation & (across + 1)) ^ (orientation >> 1 & (down + 1));
        if odd & 1 == 0 { waves[down][across] } else { -waves[down][across] }
    };
    let median = median((0..WAVES * WAVES).map(strength).collect());
    let mut bytes = [0; 32];
    for i in (0..WAVES * WAVES).filter(|&i| strength(i) > median) {
        bytes[31 - i / 8] |= 1 << (i % 8);
    }
    Fingerprint(Digest(bytes))
}

/// Returns the upper median.
fn median(mut values: Vec<f32>) -> f32 {
    let middle = values.len() / 2;
    *values.select_nth_unstable_by(middle, f32::total_cmp).1
}

/// Large pictures are sampled, so that at least this many pixels remain on the short side.
const SIDE_MIN: usize = 1024;

/// Returns the fingerprints of a picture with 1 to 4 samples of 8 bits for each pixel.
pub(crate) fn looks(width: usize, height: usize, samples: &[u8]) -> Looks {
    let channels = samples.len() / (width * height);
    let step = (width.min(height) / SIDE_MIN).max(1);
    let brightness = |pixel: &[u8]| match pixel {
        [red, green, blue, ..] => {
            let sum = 77 * u32::from(*red) + 150 * u32::from(*green) + 29 * u32::from(*blue);
            (sum >> 8) as u8
        }
        [grey, ..] => *grey,
        [] => 0,
    };
    let mut thinned = Vec::with_capacity(width.div_ceil(step) * height.div_ceil(step));
    for row in samples.chunks_exact(width * channels).step_by(step) {
        thinned.extend(row.chunks_exact(channels).step_by(step).map(brightness));
    }
    Looks::of(width.div_ceil(step), height.div_ceil(step), &thinned)
}

pub(crate) fn looks_of(picture: &Picture) -> Looks {
    let (width, height) = (picture.shape.width as usize, picture.shape.height as usize);
    looks(width, height, &eight_bits(picture))
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;
    use crate::imaging::testing::rng;

    /// A smooth picture of random blobs. It looks the same at every size.
    fn picture(seed: u32, width: usize, height: usize) -> Vec<u8> {
        let mut rng = rng(seed.into());
        let mut random = || rng.random::<f32>();
        let blobs: Vec<[f32; 3]> =
            (0..40).map(|_| [random(), random(), random() * 200.0 - 100.0]).collect();
        let brightness = |i: usize| {
            let x = ((i % width) as f32 + 0.5) / width as f32;
            let y = ((i / width) as f32 + 0.5) / height as f32;
            let light = |[a, b, level]: &[f32; 3]| {
                level * (-((x - a).powi(2) + (y - b).powi(2)) * 400.0).exp()
            };
            (128.0 + blobs.iter().map(light).sum::<f32>()) as u8
        };
        (0..width * height).map(brightness).collect()
    }

    #[test]
    fn scaled_and_brighter_picture_is_alike_and_others_are_not() {
        let known = (0..20).map(|seed| (seed, Looks::of(240, 160, &picture(seed, 240, 160))));
        let known: Vec<_> = known.map(|(seed, looks)| (seed, looks.orientations[0])).collect();
        let brighter: Vec<u8> = picture(7, 320, 240).iter().map(|b| b / 2 + 90).collect();
        let looks = Looks::of(320, 240, &brighter);
        let found = known.iter().filter(|(_, other)| looks.distance(other).is_some());
        assert_eq!(found.map(|(seed, _)| *seed).collect::<Vec<_>>(), [7]);
    }

    #[test]
    fn mirrored_and_turned_pictures_have_the_fingerprints_of_the_orientations() {
        let (width, height) = (160, 90);
        let original = picture(1, width, height);
        let looks = Looks::of(width, height, &original);
        for (orientation, expected) in looks.orientations.iter().enumerate() {
            let swapped = orientation & 4 != 0;
            let pixel = |i| {
                let (x, y) =
                    if swapped { (i / height, i % height) } else { (i % width, i / width) };
                let x = if orientation & 1 == 0 { x } else { width - 1 - x };
                let y = if orientation & 2 == 0 { y } else { height - 1 - y };
                original[y * width + x]
            };
            let turned: Vec<u8> = (0..width * height).map(pixel).collect();
            let (width, height) = if swapped { (height, width) } else { (width, height) };
            let distance = differing(&Looks::of(width, height, &turned).orientations[0], expected);
            assert!(distance <= 4, "orientation {orientation}: {distance} bits differ");
        }
    }

    #[test]
    fn flat_picture_looks_like_nothing_not_even_itself() {
        let looks = Looks::of(100, 100, &[40; 10_000]);
        assert_eq!(looks.fingerprint(), None);
        assert_eq!(looks.distance(&looks.orientations[0]), None);
    }

    #[test]
    fn odd_sizes_have_fingerprints() {
        for (width, height) in [(1, 1), (1, 3_000), (63, 65), (3_000, 20)] {
            assert!(Looks::of(width, height, &vec![9; width * height]).quality < QUALITY_MIN);
        }
    }
}
