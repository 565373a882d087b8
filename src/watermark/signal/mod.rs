//! The watermark signal, which embedding and detection share. Begin with [`pattern`].
//!
//! [`pattern`] and [`fingerprint`] derive its two layers from the [`key`], in the coordinates of a
//! [`frame`]. [`ecc`] encodes the id, and [`mask`] weights the signal. [`fold`] and [`demodulate`]
//! read the pattern back once its scale is known. [`strokes`] reads both layers from text.
//! [`whiten`] helps to read a faint fingerprint.

pub(crate) mod demodulate;
pub(crate) mod ecc;
pub(crate) mod fingerprint;
pub(crate) mod fold;
pub(crate) mod frame;
pub(crate) mod key;
pub(crate) mod mask;
pub(crate) mod pattern;
pub(crate) mod strokes;
pub(crate) mod whiten;
