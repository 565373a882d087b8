//! Generates fifty deterministic images for load tests.
//!
//! All arithmetic uses integers, because floating-point sines and powers vary between platforms.

use bytes::Bytes;
use itertools::Itertools as _;

use super::decode::{Image, Shape};
use super::png;

const IMAGES: u8 = 50;

/// Width and height in pixels, including portrait, landscape and odd sizes.
const SIZES: [(u32, u32); 10] = [
    (320, 240),
    (512, 384),
    (640, 480),
    (333, 251),
    (480, 640),
    (800, 600),
    (500, 375),
    (641, 479),
    (768, 768),
    (1024, 768),
];

/// Returns image `index` (0 to 49) as a PNG, or `None` for a higher number. The images show
/// clouds and hills, in sizes from 320x240 to 1024x768. Every tenth is grey, the others are RGB.
/// The output is deterministic. Callers should cache it.
pub fn dataset(index: u8) -> Option<Bytes> {
    if index >= IMAGES {
        return None;
    }
    let (width, height) = SIZES[usize::from(index) % SIZES.len()];
    // The last digit of `index` selects the size. Add the tens digit, so that each size occurs with
    // both kinds of scene.
    let kind = (index + index / 10) % 2;
    let colours = if index % 10 == 5 { 1 } else { 3 };
    let scene = Scene { seed: u64::from(index) << 32, width, height };
    let crests = [0, 1, 2].map(|ridge| scene.fractal(ridge * 1000, 7, 6));
    let mut raster = Vec::with_capacity(width as usize * height as usize * usize::from(colours));
    for y in 0..height {
        let row = if kind == 0 { scene.clouds(y) } else { scene.hills(y, &crests) };
        for (x, colour) in (0..).zip(row) {
            let [r, g, b] = scene.with_grain(colour, x, y);
            if colours == 1 {
                raster.push(((u16::from(r) + 2 * u16::from(g) + u16::from(b)) / 4) as u8);
            } else {
                raster.extend_from_slice(&[r, g, b]);
            }
        }
    }
    let shape = Shape { width, height, colours, alpha: false, sample_bytes: 1 };
    Some(png::encode(&Image { shape, raster }))
}

/// Draws an image row by row, so that the pixels of a row share their grid points.
struct Scene {
    seed: u64,
    width: u32,
    height: u32,
}

impl Scene {
    /// Adds sensor noise, independent in each channel: nearly normal, with a standard deviation of
    /// about 2.9 levels.
    fn with_grain(&self, colour: [i32; 3], x: u32, y: u32) -> [u8; 3] {
        /// `nibble % 5 - 2` for each nibble.
        const STEPS: [i32; 16] = [-2, -1, 0, 1, 2, -2, -1, 0, 1, 2, -2, -1, 0, 1, 2, -2];
        let noise = self.hash(x, y, 99);
        std::array::from_fn(|channel| {
            let step = |part: usize| STEPS[(noise >> (channel * 16 + part * 4) & 15) as usize];
            (colour[channel] + (0..4).map(step).sum::<i32>()).clamp(0, 255) as u8
        })
    }

    fn clouds(&self, y: u32) -> Vec<[i32; 3]> {
        let sky = [70, 120, 200 - self.relative_y(y) / 6];
        let colour = |noise: i32| {
            let density = (noise - 96).clamp(0, 96) * 255 / 96;
            sky.map(|level| level + (245 - level) * density / 255)
        };
        self.fractal(y, 7, 1).into_iter().map(colour).collect()
    }

    /// `crests` has the outline of three ridges. Nearer ones are lower and darker.
    fn hills(&self, y: u32, crests: &[Vec<i32>; 3]) -> Vec<[i32; 3]> {
        let depth = self.relative_y(y);
        let grass = self.fractal(y, 3, 7);
        let haze = self.fractal(y, 8, 8);
        let colour = |x: usize| {
            let is_on = |&ridge: &i32| depth > 70 + ridge * 45 + crests[ridge as usize][x] / 4;
            if let Some(ridge) = (0..3).rev().find(is_on) {
                let grass = grass[x] / (4 - ridge);
                return [90 - 25 * ridge + grass / 2, 110 - 15 * ridge + grass, 100 - 32 * ridge];
            }
            [110 + depth / 2 + haze[x] / 8, 150 + depth / 3 + haze[x] / 8, 225 - depth / 8]
        };
        (0..self.width as usize).map(colour).collect()
    }

    /// Scales `y` to the range 0 (top) to 254 (bottom).
    fn relative_y(&self, y: u32) -> i32 {
        (u64::from(y) * 255 / u64::from(self.height)) as i32
    }

    /// Returns a row of value noise from 0 to 255, summed over several scales. The largest features
    /// have `2^octaves` pixels.
    fn fractal(&self, y: u32, octaves: u32, layer: u64) -> Vec<i32> {
        let mut sums = vec![0; self.width as usize];
        for power in 1..=octaves {
            // The noise is random at the points of a grid with `2^power` pixels between them.
            let row = y >> power;
            let v = smoothstep(y, power);
            let point = |x, y| (self.hash(x, y, layer << 8 | u64::from(power)) & 255) as i32;
            let edge = |column| point(column, row) * (1024 - v) + point(column, row + 1) * v;
            let shares: Vec<i32> = (0..1 << power).map(|x| smoothstep(x, power)).collect();
            let edges = (0..).map(edge).tuple_windows();
            for (cell, (left, right)) in sums.chunks_mut(1 << power).zip(edges) {
                for (sum, u) in cell.iter_mut().zip(&shares) {
                    *sum += (left * (1024 - u) + right * u) >> 20 << power;
                }
            }
        }
        // The sum of the weights 2^1 to 2^octaves.
        sums.into_iter().map(|sum| sum / ((2 << octaves) - 2)).collect()
    }

    /// Hashes a point and a layer with the finalizer of SplitMix64 (Steele, Lea, Flood 2014).
    fn hash(&self, x: u32, y: u32, layer: u64) -> u64 {
        let mut z = (self.seed ^ layer.wrapping_mul(0x9e37_79b9_7f4a_7c15))
            .wrapping_add(u64::from(x) << 32 | u64::from(y))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15);
        z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ z >> 31
    }
}

/// Returns the smoothed position between two grid points, 0 to 1024, by `3t^2 - 2t^3`.
fn smoothstep(pos: u32, power: u32) -> i32 {
    let t = i64::from(pos & ((1 << power) - 1)) << 10 >> power;
    ((3 * t * t - 2 * t * t * t / 1024) >> 10) as i32
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use stegcluster_types::Digest;

    use super::*;
    use crate::decode::probe;

    #[test]
    fn all_images_differ_and_hold_10_kb() {
        let mut digests = BTreeSet::new();
        for index in 0..IMAGES {
            let image = dataset(index).unwrap();
            let info = probe(&image).unwrap();
            // At one bit per sample, each image must hold 11,000 bytes, including payload headers.
            assert!(info.raster_bytes / 8 >= 11_000, "image {index}: {info:?}");
            digests.insert(Digest::sha256(&image));
        }
        assert_eq!(digests.len(), usize::from(IMAGES));
        assert_eq!(dataset(IMAGES), None);
        assert_eq!(dataset(u8::MAX), None);
    }

    #[test]
    fn images_are_deterministic() {
        assert_eq!(dataset(3), dataset(3));
    }
}
