//! A blind spread-spectrum watermark that embeds a 64-bit id in an image's luma.
//!
//! The id links a copy to its record. It survives JPEG compression, scaling, cropping, rotation and
//! screenshots. Detection needs the key, but not the original image or its size. Anyone with the
//! key can also remove or forge a watermark.
//!
//! [`Embedder`] and [`Detector`] work on pixels. [`HostImage`] and [`SuspectImage`] connect them to
//! image files.
//!
//! # Terms
//! - The *pattern* is a periodic sum of weak sinusoids, the *carriers* (`pattern.rs`).
//! - *Pilots* are carriers with known symbols, used for synchronisation. The others carry the id.
//! - A *pattern unit*, or *unit*, is a length that scales with the image: every original has an
//!   area of 1,024² units.
//! - A *warp* is a 2 × 2 matrix from the pixels of a suspect image to units.
//!
//! # Example
//! ```
//! use stegcluster::record::WatermarkId;
//! use stegcluster::watermark::{Detector, Embedder, HostImage, Key, SuspectImage};
//!
//! let key = Key::new([7; 32]); // A real key must be random.
//! let embedder = Embedder::new(&key);
//! let original = std::fs::read("assets/astronaut.png")?;
//! let copy = HostImage::open(&original, &embedder)?.embed(&embedder, WatermarkId(42))?;
//!
//! let leak = SuspectImage::open(&copy)?;
//! let detection = Detector::new(&key).detect(&leak.image()?, []);
//! assert_eq!(detection.map(|detection| detection.id), Some(42));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod align;
mod attack;
mod detect;
mod ecc;
mod embed;
mod file;
mod fold;
mod known_ids;
mod locate;
mod log_polar;
mod pattern;
mod plane;
mod search;
mod spectrum;
#[cfg(test)]
mod tests;

pub use detect::{Detection, Detector, Geometry};
pub use embed::{Embedder, WatermarkPlan, WatermarkSignal};
pub use file::{HostImage, SuspectImage, copy_name};
pub use locate::{SourceRegion, Thumbnail};

use zeroize::{Zeroize, ZeroizeOnDrop};

use crate::imaging::ImageError;
use crate::imaging::decode::not_an_image;

/// The secret from which the pattern is derived. It must be random, not a passphrase.
#[derive(Clone, Zeroize, ZeroizeOnDrop)]
pub struct Key([u8; 32]);

impl Key {
    /// Wraps 32 uniformly random bytes.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key(..)")
    }
}

/// Why an image cannot be watermarked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WatermarkError {
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(
        "an image of {width}x{height} pixels cannot hold a watermark; send one with at least 256 \
         pixels on the long side and 64 on the short one, and at most 400 times as long as wide"
    )]
    TooSmall { width: usize, height: usize },
}

/// A borrowed image with interleaved 8-bit samples, in row-major order without padding.
#[derive(Debug, Clone, Copy)]
pub struct ImageView<'a> {
    width: usize,
    height: usize,
    /// 1 grey, 2 grey and alpha, 3 RGB, 4 RGB and alpha.
    channels: usize,
    samples: &'a [u8],
}

impl<'a> ImageView<'a> {
    /// Wraps grey, grey-alpha, RGB or RGBA samples. The channel count is inferred from the length.
    ///
    /// # Errors
    /// `samples` does not hold exactly 1 to 4 samples per pixel.
    pub fn new(width: usize, height: usize, samples: &'a [u8]) -> Result<Self, ImageError> {
        let pixels = width.saturating_mul(height);
        let channels = samples.len().checked_div(pixels).unwrap_or(0);
        if !(1..=4).contains(&channels) || channels * pixels != samples.len() {
            return Err(not_an_image("its samples do not match its size"));
        }
        Ok(Self { width, height, channels, samples })
    }

    fn luma_row(&self, y: usize, out: &mut [f32]) {
        let length = self.width * self.channels;
        let row = &self.samples[y * length..(y + 1) * length];
        let rgb =
            |p: &[u8]| 0.299 * f32::from(p[0]) + 0.587 * f32::from(p[1]) + 0.114 * f32::from(p[2]);
        plane::vectorised(|| match self.channels {
            1 => out.iter_mut().zip(row).for_each(|(o, &v)| *o = f32::from(v)),
            2 => out.iter_mut().zip(row.as_chunks::<2>().0).for_each(|(o, p)| *o = f32::from(p[0])),
            3 => out.iter_mut().zip(row.as_chunks::<3>().0).for_each(|(o, p)| *o = rgb(p)),
            _ => out.iter_mut().zip(row.as_chunks::<4>().0).for_each(|(o, p)| *o = rgb(p)),
        });
    }
}
