//! The low frequencies of the DCT of a whole image. An ideal resize does not change them.
//!
//! The DCT-II is computed with an FFT (Makhoul 1980, "A fast cosine transform in one and two
//! dimensions"). The scalar FFT gives the same result on every CPU, which a retried embed needs.

use std::f64::consts::{PI, SQRT_2};
use std::sync::Arc;

use stegcluster_fft::{Complex32, Fft, FftDirection, plan_scalar};
use stegcluster_imaging::decode::Image;

use super::plane::{Plane, Size};

/// Coefficients are those of the orthonormal DCT of the image, resized to a square of this side.
const UNIT_SIDE: f64 = 1024.0;
/// The long side to which a messenger may scale an image, in pixels.
pub(super) const FRAME_SIDE: usize = 1080;

/// Returns the size of an image's *frame*: about its size after a messenger. All work is done in
/// the frame, so its cost does not grow with the image.
pub(super) fn frame_size(image: Size) -> Size {
    let long_side = image.width.max(image.height).max(FRAME_SIDE);
    image.map(|side| 2 * fast_length((side * FRAME_SIDE).div_ceil(2 * long_side)))
}

/// Returns the first length from `least` on whose FFT is fast.
pub(super) fn fast_length(least: usize) -> usize {
    let is_smooth = |&length: &usize| {
        let divide = |mut rest: usize, prime| {
            while rest.is_multiple_of(prime) {
                rest /= prime;
            }
            rest
        };
        [2, 3, 5, 7].into_iter().fold(length, divide) == 1
    };
    (least.max(1)..).find(is_smooth).expect("there is a larger power of two")
}

/// Resamples an 8-bit grey image to its frame.
pub(super) fn frame(luma: &Image) -> Plane {
    let size = Size::of(&luma.shape);
    Plane::resampled(&luma.raster, size, frame_size(size))
}

/// The two-dimensional DCT for planes of one size. A spectrum has the horizontal frequency as `x`.
pub(super) struct Dct {
    horizontal: Axis,
    vertical: Axis,
}

impl Dct {
    pub fn new(size: Size) -> Self {
        Self { horizontal: Axis::new(size.width), vertical: Axis::new(size.height) }
    }

    /// Returns the `kept` lowest frequencies of `plane`, as far as it has them.
    pub fn forward(&self, plane: &Plane, kept: Size) -> Plane {
        self.vertical.forward(&self.horizontal.forward(plane, kept.width), kept.height)
    }

    /// Reverses [`Self::forward`]. `spectrum` may have any size.
    pub fn inverse(&self, spectrum: &Plane) -> Plane {
        self.horizontal.inverse(&self.vertical.inverse(spectrum))
    }
}

/// The DCT along one axis. Each FFT transforms two rows, as its real and its imaginary part.
struct Axis {
    forward: Arc<dyn Fft<f32>>,
    inverse: Arc<dyn Fft<f32>>,
    /// The phase shift and the scale of each frequency.
    forward_factors: Vec<Complex32>,
    inverse_factors: Vec<Complex32>,
}

impl Axis {
    fn new(length: usize) -> Self {
        let factors = |sign: f64, first_scale: f64, scale: f64| {
            let factor = |k: usize| {
                let angle = sign * PI * k as f64 / (2 * length) as f64;
                let scale = if k == 0 { first_scale } else { scale };
                Complex32::new((angle.cos() * scale) as f32, (angle.sin() * scale) as f32)
            };
            (0..length).map(factor).collect()
        };
        let unit = UNIT_SIDE.sqrt();
        let half_mean = unit / (2 * length) as f64;
        Self {
            forward: plan_scalar(length, FftDirection::Forward),
            inverse: plan_scalar(length, FftDirection::Inverse),
            forward_factors: factors(-1.0, half_mean, half_mean * SQRT_2),
            inverse_factors: factors(1.0, 1.0 / unit, 1.0 / unit / SQRT_2),
        }
    }

    /// Transforms each row of `plane`, and returns its `kept` lowest frequencies as a column.
    fn forward(&self, plane: &Plane, kept: usize) -> Plane {
        let length = self.forward.len();
        let rows = plane.size.height;
        let mut result = Plane::zeros(Size { width: rows, height: kept.min(length) });
        let mut buffer = vec![Complex32::ZERO; length];
        let mut scratch = vec![Complex32::ZERO; self.forward.get_inplace_scratch_len()];
        for first in (0..rows).step_by(2) {
            let second = (first + 1).min(rows - 1);
            let row = |y: usize| &plane.values[y * length..][..length];
            for (n, (&a, &b)) in row(first).iter().zip(row(second)).enumerate() {
                buffer[reordered(n, length)] = Complex32::new(a, b);
            }
            self.forward.process_with_scratch(&mut buffer, &mut scratch);
            let frequencies = result.values.chunks_exact_mut(rows).zip(&self.forward_factors);
            for (k, (to, factor)) in frequencies.enumerate() {
                let opposite = buffer[if k == 0 { 0 } else { length - k }].conj();
                to[second] = ((buffer[k] - opposite) * factor).im;
                to[first] = ((buffer[k] + opposite) * factor).re;
            }
        }
        result
    }

    /// Reverses [`Self::forward`]: turns each column of `spectrum` into a row of samples.
    fn inverse(&self, spectrum: &Plane) -> Plane {
        let length = self.inverse.len();
        let rows = spectrum.size.width;
        let mut result = Plane::zeros(Size { width: length, height: rows });
        let mut buffer = vec![Complex32::ZERO; length];
        let mut scratch = vec![Complex32::ZERO; self.inverse.get_inplace_scratch_len()];
        for first in (0..rows).step_by(2) {
            let second = (first + 1).min(rows - 1);
            buffer.fill(Complex32::ZERO);
            let frequencies = spectrum.values.chunks_exact(rows).zip(&self.inverse_factors);
            for (k, (from, factor)) in frequencies.enumerate() {
                let pair = Complex32::new(from[first], from[second]);
                buffer[k] += pair * factor;
                if k > 0 {
                    buffer[length - k] += pair * factor.conj();
                }
            }
            self.inverse.process_with_scratch(&mut buffer, &mut scratch);
            for n in 0..length {
                let pair = buffer[reordered(n, length)];
                result.values[second * length + n] = pair.im;
                result.values[first * length + n] = pair.re;
            }
        }
        result
    }
}

/// Returns where sample `n` goes: even samples ascend from the start, odd ones from the end.
#[inline(always)]
fn reordered(n: usize, length: usize) -> usize {
    if n.is_multiple_of(2) { n / 2 } else { length - 1 - n / 2 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cosine(size: Size, u: usize, v: usize) -> Plane {
        let along = |k: usize, n: usize, length: usize| {
            (PI * (k * (2 * n + 1)) as f64 / (2 * length) as f64).cos() as f32
        };
        Plane::from_fn(size, |x, y| along(u, x, size.width) * along(v, y, size.height))
    }

    #[test]
    fn a_cosine_has_one_coefficient_at_any_size() {
        for size in [Size { width: 30, height: 21 }, Size { width: 45, height: 64 }] {
            let dct = Dct::new(size);
            let plane = cosine(size, 7, 2);
            let spectrum = dct.forward(&plane, Size { width: 9, height: 5 });
            let expected = |u, v| if (u, v) == (7, 2) { 512.0 } else { 0.0 };
            let error =
                spectrum.zip(&Plane::from_fn(spectrum.size, expected), |a, b| (a - b).abs());
            assert!(error.mean() < 1e-3);
            assert!(dct.inverse(&spectrum).zip(&plane, |a, b| (a - b).abs()).mean() < 1e-5);
        }
    }

    #[test]
    fn resampling_keeps_the_low_frequencies() {
        let from = Size { width: 301, height: 40 };
        let to = Size { width: 80, height: 90 };
        let resampled = Plane::resampled(&cosine(from, 30, 11).values, from, to);
        assert!(resampled.zip(&cosine(to, 30, 11), |a, b| (a - b).abs()).mean() < 0.01);
    }
}
