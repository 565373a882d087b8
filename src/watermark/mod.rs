//! The invisible watermark: a 64-bit id in the brightness of a picture.
//!
//! The mark answers one question: which record does this picture belong to? It survives JPEG,
//! scaling, cropping, rotation and screenshots. Reading it needs the key, but not the original
//! picture or its size. Anyone who has the key can also remove or forge a mark.
//!
//! [`Marker`] marks pictures (`embed.rs`), [`Reader`] reads them (`read.rs`). [`MarkCover`] and
//! [`Suspect`] connect them to image files (`file.rs`).
//!
//! A mark is a pattern of many weak waves (`pattern.rs`). Some waves, called pilots, are the same
//! in all marked pictures, so that the reader can find the pattern. The others carry the id.
//! Lengths are in units: a marked picture has an area of 1,024 × 1,024 units, whatever its size in
//! pixels. A map is a matrix that turns the pixels of a found picture into units.
//!
//! # Example
//! ```
//! use stegcluster::record::MarkId;
//! use stegcluster::watermark::{Key, MarkCover, Marker, Reader, Suspect};
//!
//! let key = Key::new([7; 32]); // A real key must be random.
//! let marker = Marker::new(&key);
//! let original = std::fs::read("assets/astronaut.png")?;
//! let copy = MarkCover::open(&original, &marker)?.marked(&marker, MarkId(42))?;
//!
//! let leak = Suspect::open(&copy)?;
//! let detection = Reader::new(&key).read(&leak.picture()?, []);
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

pub use detect::{Found, How, Reader, View};
pub use embed::{Change, Marker, Prepared};
pub use file::{MarkCover, Suspect, copy_name};
pub use locate::{Located, Thumbnail};

use zeroize::{Zeroize, ZeroizeOnDrop};

use crate::imaging::ImageError;
use crate::imaging::decode::not_a_picture;

/// The secret from which the pattern is derived. It must be random, not a passphrase.
#[derive(Clone, Zeroize, ZeroizeOnDrop)]
pub struct Key([u8; 32]);

impl Key {
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key(..)")
    }
}

/// Why a picture cannot be marked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MarkError {
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(
        "a picture of {width}x{height} pixels cannot hold a mark; send one with at least 256 pixels \
         on the long side and 64 on the short one, and at most 400 times as long as wide"
    )]
    TooSmall { width: usize, height: usize },
}

/// A picture with 8 bits per sample, rows from top to bottom without gaps.
#[derive(Debug, Clone, Copy)]
pub struct Picture<'a> {
    width: usize,
    height: usize,
    /// 1 grey, 2 grey and alpha, 3 RGB, 4 RGB and alpha.
    channels: usize,
    samples: &'a [u8],
}

impl<'a> Picture<'a> {
    /// Takes grey, grey and alpha, RGB, or RGBA samples. The number of samples tells which.
    pub fn new(width: usize, height: usize, samples: &'a [u8]) -> Result<Self, ImageError> {
        let pixels = width.saturating_mul(height);
        let channels = samples.len().checked_div(pixels).unwrap_or(0);
        if !(1..=4).contains(&channels) || channels * pixels != samples.len() {
            return Err(not_a_picture("its samples do not match its size"));
        }
        Ok(Self { width, height, channels, samples })
    }

    pub fn width(&self) -> usize {
        self.width
    }

    pub fn height(&self) -> usize {
        self.height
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
