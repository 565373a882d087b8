//! Reads and writes image files. `stego`, `watermark` and `steganalysis` build on this module; it
//! depends on none of them.
//!
//! Begin with [`decode`], which turns a file into samples. It recognises the file with
//! [`mod@format`], and runs the libraries in `codecs`, most of them in a [`subprocess`]. `png`
//! writes samples, and `jpeg` reads and writes DCT coefficients.

pub mod cache;
mod codecs;
mod colour;
pub mod dct;
pub mod decode;
mod error;
pub mod format;
pub mod jpeg;
pub mod jpeg_artifacts;
pub mod limits;
pub mod loss;
pub mod lossy;
pub mod luma;
pub mod metadata;
pub mod pdq;
pub mod png;
pub mod preview;
mod raster;
pub mod simd;
pub mod subprocess;
pub mod synthetic;

pub use self::error::ImageError;

#[cfg(test)]
mod tests;
