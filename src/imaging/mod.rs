//! Reads and writes image files. `stego`, `watermark` and `steganalysis` build on this module; it
//! depends on none of them.
//!
//! Begin with [`decode`], which turns a file into samples. `png` writes samples, and `jpeg` reads
//! and writes DCT coefficients.

pub mod cache;
pub(crate) mod dct;
pub mod decode;
mod error;
pub(crate) mod jpeg;
pub(crate) mod jpeg_artifacts;
pub mod metadata;
pub mod pdq;
pub(crate) mod png;
pub mod synthetic;

pub use self::error::ImageError;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
