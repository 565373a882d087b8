//! A spread-spectrum watermark in an image's luma, and the search for it in a leak.
//!
//! The watermark has two layers. A periodic *pattern* carries a 64-bit id, and reveals how the
//! image was scaled, cropped and rotated. A *fingerprint* never repeats, and decides who is named.
//! Detection needs the key, but not the original. Anyone with the key can remove or forge both.
//!
//! Begin with [`HostImage::open`] for embedding, and with [`trace`] for detection.
//!
//! | step | files |
//! |---|---|
//! | the signal | `pattern`, `ecc`, `fingerprint`, `frame` |
//! | embedding and its check | `host`, `embed`, `graphic`, `check`, `attack` |
//! | the order of the search | `tracer` |
//! | finding the pattern | `detect`, `fold`, `spectrum`, `search`, `log_polar`, `align`, `known_ids` |
//! | finding the image | `thumbnail`, `outline`, `features`, `matching` |
//! | aligning and verifying it | `observation`, `resample`, `refine`, `original`, `likeness` |
//! | naming recipients | `scorer`, `accuse`, `finding` |
//!
//! # Terms
//! - The pattern is a sum of weak sinusoids, the *carriers*.
//! - *Pilots* are carriers with known symbols, used for synchronisation. The others carry the id.
//! - A *pattern unit*, or *unit*, is a length that scales with the image: every original has an
//!   area of 1,024² units. Its rectangle in units is its *frame*.
//! - A *warp* is a 2 × 2 matrix from the pixels of a suspect image to units.
//! - Detection is *blind* without the original, and *informed* with it.
//!
//! # Example
//! ```
//! use stegcluster_watermark::self::{CopyOptions, Embedder, HostImage, Key};
//!
//! let embedder = Embedder::new(&Key::new([7; 32])); // A real key must be random.
//! let original = std::fs::read("assets/astronaut.png")?;
//! let host = HostImage::open(&original, CopyOptions::default(), &embedder)?;
//! let copy = host.embed(&embedder, 42)?;
//! assert!(copy.checks.iter().all(|check| check.detected));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod accuse;
mod align;
mod attack;
mod check;
mod detect;
mod ecc;
mod embed;
mod features;
mod finding;
mod fingerprint;
mod fold;
mod frame;
mod graphic;
mod homography;
mod host;
mod known_ids;
mod likeness;
mod log_polar;
mod matching;
mod observation;
mod original;
mod outline;
mod pattern;
mod plane;
mod records;
mod refine;
mod resample;
mod scorer;
mod search;
mod spectrum;
mod suspect;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod thumbnail;
mod tracer;
mod warning;

pub use accuse::{CopyScore, Outcome, Scores};
pub use detect::Detector;
pub use embed::Embedder;
pub use finding::{Findings, Geometry, LocatedImage, Stray};
pub use host::{CopyOptions, HostImage, MarkedCopy};
pub use original::Original;
pub use records::{CopyIndex, ParentCopy, RecordedCopy};
pub use suspect::SuspectImage;
pub use thumbnail::Thumbnail;
pub use tracer::{Effort, Query, trace};
pub use warning::{Remedy, Warning};

use stegcluster_imaging::ImageError;
use stegcluster_imaging::decode::Image;
use zeroize::{Zeroize, ZeroizeOnDrop};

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
struct ImageView<'a> {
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
