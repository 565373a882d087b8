//! A blind spread-spectrum watermark that embeds a 64-bit id in an image's luma.
//!
//! The id links a copy to its record. It survives JPEG compression, scaling, cropping, rotation and
//! screenshots. Detection needs the key, but not the original image or its size. Anyone with the
//! key can also remove or forge a watermark.
//!
//! [`Embedder`] and [`Detector`] work on the luma. [`HostImage`] and [`SuspectImage`] connect them
//! to image files. Begin with [`HostImage::open`].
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
//! use stegcluster::watermark::{CopyOptions, Detector, Embedder, HostImage, Key, SuspectImage};
//!
//! let key = Key::new([7; 32]); // A real key must be random.
//! let embedder = Embedder::new(&key);
//! let original = std::fs::read("assets/astronaut.png")?;
//! let host = HostImage::open(&original, CopyOptions::default(), &embedder)?;
//! let copy = host.embed(&embedder, WatermarkId(42))?;
//!
//! let leak = SuspectImage::open(&copy.file)?;
//! let detection = Detector::new(&key).detect(&leak.image(), []);
//! assert_eq!(detection.map(|detection| detection.id), Some(42));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod align;
mod attack;
mod check;
mod detect;
mod ecc;
mod embed;
mod fold;
mod graphic;
mod host;
mod known_ids;
mod locate;
mod log_polar;
mod pattern;
mod plane;
mod search;
mod spectrum;
mod suspect;
#[cfg(test)]
mod tests;
mod warning;

pub use detect::{Detection, Detector, Geometry};
pub use embed::Embedder;
pub use host::{CopyOptions, HostImage, MarkedCopy};
pub use locate::{SourceRegion, Thumbnail};
pub use suspect::SuspectImage;
pub use warning::{Remedy, Warning};

use zeroize::{Zeroize, ZeroizeOnDrop};

use crate::imaging::ImageError;
use crate::imaging::decode::Image;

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
    /// The check of the copy failed.
    #[error("the watermark cannot be read from the copy, so none was made; {remedy}")]
    Unreadable { remedy: Remedy },
    #[error("a JPEG cannot be transparent; add --background white, or use --format webp")]
    TransparentJpeg,
}

/// A borrowed 8-bit grey image, in row-major order without padding.
#[derive(Debug, Clone, Copy)]
pub struct ImageView<'a> {
    width: usize,
    height: usize,
    samples: &'a [u8],
}

impl<'a> ImageView<'a> {
    /// Wraps an image that has one byte per pixel.
    fn from_grey(image: &'a Image) -> Self {
        assert_eq!(image.shape.pixel_bytes(), 1, "the image must be 8-bit grey");
        let (width, height) = (image.shape.width as usize, image.shape.height as usize);
        Self { width, height, samples: &image.raster }
    }

    fn row(&self, y: usize) -> &'a [u8] {
        &self.samples[y * self.width..(y + 1) * self.width]
    }
}
