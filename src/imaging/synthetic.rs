//! Generates fifty deterministic images for load tests.
//!
//! All arithmetic uses integers, because floating-point sines and powers vary between platforms.

use bytes::Bytes;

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
/// The output is deterministic. Generating it takes 10 to 100 ms, so callers should cache it.
pub fn dataset(index: u8) -> Option<Bytes> {
    if index >= IMAGES {
        return None;
    }
    let (width, height) = SIZES[usize::from(index) % SIZES.len()];
    // The last digit of `index` selects the size. Add the tens digit, so that each size occurs with
    // both kinds of scene.
    let kind = (index + index / 10) % 2;
    let colours = if index % 10 == 5 { 1 } else { 3 };
    let scene = Scene { seed: u64::from(index) << 32, height };
    let mut raster = Vec::with_capacity(width as usize * height as usize * usize::from(colours));
    for y in 0..height {
        for x in 0..width {
            let [r, g, b] = scene.pixel(kind, x, y);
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

struct Scene {
    seed: u64,
    height: u32,
}

impl Scene {
    fn pixel(&self, kind: u8, x: u32, y: u32) -> [u8; 3] {
        let colour = match kind {
            0 => self.clouds(x, y),
            _ => self.hills(x, y),
        };
        // Sensor noise, independent in each channel: nearly normal, with a standard deviation of
        // about 2.9 levels.
        let noise = self.hash(x, y, 99);
        let mut pixel = [0; 3];
        for (channel, level) in colour.into_iter().enumerate() {
            let bits = noise >> (channel * 16);
            let grain = (0..4).map(|part| (bits >> (part * 4) & 15) as i32 % 5 - 2).sum::<i32>();
            pixel[channel] = (level + grain).clamp(0, 255) as u8;
        }
        pixel
    }

    fn clouds(&self, x: u32, y: u32) -> [i32; 3] {
        let density = (self.fractal(x, y, 7, 1) - 96).clamp(0, 96) * 255 / 96;
        let sky = [70, 120, 200 - self.relative_y(y) / 6];
        sky.map(|level| level + (245 - level) * density / 255)
    }

    fn hills(&self, x: u32, y: u32) -> [i32; 3] {
        let depth = self.relative_y(y);
        // Three ridges. Nearer ones are lower and darker.
        for ridge in (0..3).rev() {
            let crest = 70 + ridge * 45 + self.fractal(x, ridge as u32 * 1000, 7, 6) / 4;
            if depth > crest {
                let grass = self.fractal(x, y, 3, 7) / (4 - ridge);
                return [90 - 25 * ridge + grass / 2, 110 - 15 * ridge + grass, 100 - 32 * ridge];
            }
        }
        let haze = self.fractal(x, y, 8, 8) / 8;
        [110 + depth / 2 + haze, 150 + depth / 3 + haze, 225 - depth / 8]
    }

    /// Scales `y` to the range 0 (top) to 254 (bottom).
    fn relative_y(&self, y: u32) -> i32 {
        (u64::from(y) * 255 / u64::from(self.height)) as i32
    }

    /// Returns value noise from 0 to 255, summed over several scales. The largest features have
    /// `2^octaves` pixels.
    fn fractal(&self, x: u32, y: u32, octaves: u32, layer: u64) -> i32 {
        let sum: i64 = (1..=octaves)
            .map(|power| i64::from(self.value_noise(x, y, power, layer)) << power)
            .sum();
        // The sum of the weights 2^1 to 2^octaves.
        (sum / ((2 << octaves) - 2)) as i32
    }

    /// Returns noise from 0 to 255: random at the points of a grid with `2^power` pixels between
    /// them, and smooth in between.
    fn value_noise(&self, x: u32, y: u32, power: u32, layer: u64) -> i32 {
        let (column, row) = (x >> power, y >> power);
        let corner =
            |dx, dy| (self.hash(column + dx, row + dy, layer << 8 | u64::from(power)) & 255) as i64;
        let (u, v) = (smoothstep(x, power), smoothstep(y, power));
        let top = corner(0, 0) * (1024 - u) + corner(1, 0) * u;
        let bottom = corner(0, 1) * (1024 - u) + corner(1, 1) * u;
        ((top * (1024 - v) + bottom * v) >> 20) as i32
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
fn smoothstep(pos: u32, power: u32) -> i64 {
    let t = i64::from(pos & ((1 << power) - 1)) << 10 >> power;
    (3 * t * t - 2 * t * t * t / 1024) >> 10
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::imaging::decode::probe;
    use crate::record::Digest;

    #[test]
    fn all_images_differ_and_hold_10_kb() {
        let mut digests = BTreeSet::new();
        for index in 0..IMAGES {
            let image = dataset(index).unwrap();
            let info = probe(&image).unwrap();
            // At one bit per sample, each image must hold 11,000 bytes, including payload headers.
            assert!(info.carriers / 8 >= 11_000, "image {index}: {info:?}");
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
