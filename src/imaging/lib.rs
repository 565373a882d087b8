//! Decodes, encodes and hashes images, and writes their metadata. The input and output are bytes
//! in memory.
//!
//! Begin with [`decode::ImageFile`], which turns a file into samples. It recognises the file with
//! [`mod@format`], and runs the libraries in `codecs`. [`mod@png`] and [`lossy`] write samples, and
//! [`jpeg`] reads and writes DCT coefficients.
//!
//! A program that decodes untrusted files should call [`subprocess::enable`]. Without it, all
//! decoders run in the caller's process.

#![warn(missing_docs)]
// The full build finds unused code.
#![cfg_attr(
    not(all(feature = "heavy-codecs", feature = "subprocess")),
    allow(dead_code, unused_imports)
)]

pub mod cache;
pub mod cancel;
mod codecs;
mod colour;
pub mod dct;
pub mod decode;
mod error;
mod file_format;
pub mod format;
pub mod hidden;
pub mod jpeg;
pub mod jpeg_artifacts;
pub mod limits;
pub mod loss;
pub mod lossy;
pub mod luma;
pub mod metadata;
pub mod parallel;
pub mod pdq;
mod pixel_digest;
pub mod png;
pub mod preview;
mod raster;
mod riff;
#[cfg(feature = "subprocess")]
mod sandbox;
mod scanlines;
pub mod simd;
#[cfg(feature = "subprocess")]
pub mod subprocess;
pub mod synthetic;

pub use bytes::Bytes;
pub use stegcluster_types::{Background, Digest, PdqHash};

pub use self::error::ImageError;

#[cfg(test)]
mod tests;
