//! Plans the Fourier transforms of the watermark, with `rustfft` and `realfft`.
//!
//! Those libraries are generic, so their code is compiled in the crate that plans a transform. It
//! is twice as large as all the watermark's own code. Here it is compiled once, and not again for
//! the watermark's tests. No transform is normalised.

#![warn(missing_docs)]

use std::sync::Arc;

use realfft::RealFftPlanner;
pub use realfft::{ComplexToReal, RealToComplex};
pub use rustfft::num_complex::Complex32;
pub use rustfft::{Fft, FftDirection};
use rustfft::{FftPlanner, FftPlannerScalar};

/// Plans a transform of `length` complex values, with this CPU's vector instructions. Its rounding
/// errors depend on the CPU.
pub fn plan(length: usize, direction: FftDirection) -> Arc<dyn Fft<f32>> {
    FftPlanner::new().plan_fft(length, direction)
}

/// Like [`plan`], but slower, and with the same result on every CPU.
pub fn plan_scalar(length: usize, direction: FftDirection) -> Arc<dyn Fft<f32>> {
    FftPlannerScalar::new().plan_fft(length, direction)
}

/// Plans a transform from `length` real values to `length / 2 + 1` complex ones.
pub fn plan_real_forward(length: usize) -> Arc<dyn RealToComplex<f32>> {
    RealFftPlanner::new().plan_fft_forward(length)
}

/// Plans the inverse of [`plan_real_forward`].
pub fn plan_real_inverse(length: usize) -> Arc<dyn ComplexToReal<f32>> {
    RealFftPlanner::new().plan_fft_inverse(length)
}
