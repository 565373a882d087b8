//! Recovers the watermark pattern at a known scale. Filters out the image content, then sums all
//! repetitions of the pattern into one tile.

use std::sync::Arc;

use rustfft::Fft;
use rustfft::num_complex::Complex32;

use super::align::Symbols;
use super::pattern::{Frequency, PERIOD, Pattern};
use super::plane::{HighPass, Plane, upsample, vectorised};

/// Suppresses the image content with a high-pass filter and local contrast normalisation.
pub(super) fn prefilter(luma: &Plane) -> Plane {
    let HighPass { mut detail, contrast, factor } = HighPass::new(luma, 2.0);
    let contrast = upsample(&contrast, luma, factor);
    for y in 0..luma.height {
        let (a, b, weight) = contrast.row(y);
        vectorised(|| {
            for (v, (a, b)) in detail.row_mut(y).iter_mut().zip(a.iter().zip(b)) {
                *v = (*v / (a + weight * (b - a) + 1.5)).clamp(-3.0, 3.0);
            }
        });
    }
    detail
}

/// The 2D spectrum of the sum of all pattern repetitions. Phases are relative to the image's
/// centre.
pub(super) struct FoldedSpectrum(Vec<Complex32>);

impl FoldedSpectrum {
    /// Sums the prefiltered image `residual` into one period and computes its spectrum. `fft` must
    /// be a forward transform of length [`PERIOD`].
    pub fn new(residual: &Plane, units_per_pixel: [f64; 2], fft: &Arc<dyn Fft<f32>>) -> Self {
        // Split each pixel linearly between its two nearest tile cells.
        let taps = |length: usize, step: f64| {
            (0..length).map(move |i| {
                let at = (i as f64 - length as f64 / 2.0) * step;
                let first = at.floor();
                let index = first.rem_euclid(PERIOD as f64) as usize % PERIOD;
                (index, (index + 1) % PERIOD, (at - first) as f32)
            })
        };
        let mut rows = Plane::new(residual.width, PERIOD);
        for (row, (a, b, weight)) in residual.rows().zip(taps(residual.height, units_per_pixel[1]))
        {
            for (target, share) in [(a, 1.0 - weight), (b, weight)] {
                let target = rows.row_mut(target);
                vectorised(|| target.iter_mut().zip(row).for_each(|(t, v)| *t += share * v));
            }
        }
        let horizontal: Vec<_> = taps(residual.width, units_per_pixel[0]).collect();
        let mut tile = vec![Complex32::ZERO; PERIOD * PERIOD];
        for (tile, row) in tile.chunks_exact_mut(PERIOD).zip(rows.rows()) {
            for (&v, &(a, b, weight)) in row.iter().zip(&horizontal) {
                tile[a].re += (1.0 - weight) * v;
                tile[b].re += weight * v;
            }
        }
        fft.process(&mut tile);
        let mut columns: Vec<Complex32> =
            (0..PERIOD).flat_map(|x| tile.chunks_exact(PERIOD).map(move |row| row[x])).collect();
        fft.process(&mut columns);
        Self(columns)
    }

    /// Returns the carrier symbols for the given `orientation` of the image.
    pub fn symbols(&self, pattern: &Pattern, orientation: [[i32; 2]; 2]) -> Symbols {
        let index = |k: i32| k.rem_euclid(PERIOD as i32) as usize;
        Symbols::new(pattern, |Frequency { kx, ky }| {
            let x = orientation[0][0] * kx + orientation[1][0] * ky;
            let y = orientation[0][1] * kx + orientation[1][1] * ky;
            self.0[index(x) * PERIOD + index(y)]
        })
    }
}
