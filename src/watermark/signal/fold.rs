//! Recovers the watermark pattern at a known scale. Filters out the image content, then sums all
//! repetitions of the pattern into one tile.

use std::sync::Arc;

use stegcluster_fft::{Complex32, Fft};
use stegcluster_imaging::simd::vectorised;

use crate::signal::demodulate::Symbols;
use crate::signal::pattern::{Frequency, PERIOD, Pattern};
use crate::vision::plane::Plane;

/// The bilateral filter's Gaussian weights, with a standard deviation of 2 pixels, for the
/// distances -4 to -1 and 1 to 4.
const WEIGHTS: [f32; 8] = [0.135, 0.325, 0.607, 0.882, 0.882, 0.607, 0.325, 0.135];
/// The distances of [`WEIGHTS`], plus 4.
const TAPS: [usize; 8] = [0, 1, 2, 3, 5, 6, 7, 8];
/// The bilateral filter ignores neighbours that differ by this many grey levels.
const EDGE_LEVELS: f32 = 40.0;

/// Returns the image minus a separable bilateral filter of it (Pham and van Vliet, 2005). Unlike a
/// linear high-pass filter, this leaves little of sharp edges, such as those of text.
fn bilateral_residual(luma: &Plane) -> Plane {
    const RADIUS: usize = TAPS.len() / 2;
    const WINDOW: usize = 2 * RADIUS + 1;
    let width = luma.width;
    let height = luma.height;
    // The horizontal pass runs ahead of the vertical one, and keeps only the rows that it still
    // needs.
    let mut smooth = Plane::new(width, WINDOW);
    let mut smoothed_rows = 0;
    let mut padded = vec![0.0; width + 2 * RADIUS];
    let mut residual = Plane::new(width, height);
    for y in 0..height {
        while smoothed_rows < height.min(y + RADIUS + 1) {
            let row = luma.row(smoothed_rows);
            padded[..RADIUS].fill(row[0]);
            padded[RADIUS..RADIUS + width].copy_from_slice(row);
            padded[RADIUS + width..].fill(row[width - 1]);
            bilateral_row(
                row,
                TAPS.map(|tap| &padded[tap..]),
                smooth.row_mut(smoothed_rows % WINDOW),
            );
            smoothed_rows += 1;
        }
        let neighbour =
            |tap: usize| smooth.row((y + tap).saturating_sub(RADIUS).min(height - 1) % WINDOW);
        let out = residual.row_mut(y);
        bilateral_row(neighbour(RADIUS), TAPS.map(neighbour), out);
        vectorised(|| out.iter_mut().zip(luma.row(y)).for_each(|(out, v)| *out = v - *out));
    }
    residual
}

/// Averages each sample of `centre` with its neighbours. The range kernel is Tukey's biweight.
fn bilateral_row(centre: &[f32], neighbours: [&[f32]; 8], out: &mut [f32]) {
    vectorised(
        #[inline(always)]
        || {
            let length = out.len();
            // Slices of a known length need no bounds checks, so the loop vectorises.
            let centre = &centre[..length];
            let a = &neighbours[0][..length];
            let b = &neighbours[1][..length];
            let c = &neighbours[2][..length];
            let d = &neighbours[3][..length];
            let e = &neighbours[4][..length];
            let f = &neighbours[5][..length];
            let g = &neighbours[6][..length];
            let h = &neighbours[7][..length];
            for x in 0..length {
                let mut sum = 0.0;
                let mut total = 1.0;
                let values = [a[x], b[x], c[x], d[x], e[x], f[x], g[x], h[x]];
                for i in 0..8 {
                    let difference = values[i] - centre[x];
                    let closeness =
                        1.0 - difference * difference * (1.0 / (EDGE_LEVELS * EDGE_LEVELS));
                    let closeness = if closeness > 0.0 { closeness } else { 0.0 };
                    let weight = WEIGHTS[i] * closeness * closeness;
                    sum += weight * difference;
                    total += weight;
                }
                out[x] = centre[x] + sum / total;
            }
        },
    );
}

/// Suppresses the image content with a bilateral filter and local contrast normalisation.
pub(crate) fn prefilter(luma: &Plane) -> Plane {
    let detail = bilateral_residual(luma);
    let contrast = detail.local_rms(2.0, 2.0);
    detail.zip_upsampled(&contrast, 2.0, |detail, contrast| {
        (detail / (contrast + 1.5)).clamp(-3.0, 3.0)
    })
}

/// Returns the coordinate to which phases refer: the centre of the middle one of `length` pixels.
pub(crate) fn phase_origin(length: usize) -> f64 {
    (length / 2) as f64 + 0.5
}

/// The two nearest cells of the tile, between which a pixel is split linearly.
struct Split {
    first: usize,
    second: usize,
    /// The share of the second cell.
    weight: f32,
}

/// The 2D spectrum of the sum of all pattern repetitions. Phases are relative to the
/// [`phase_origin`].
pub(crate) struct FoldedSpectrum(Vec<Complex32>);

impl FoldedSpectrum {
    /// Sums the prefiltered image `residual` into one period and computes its spectrum. `fft` must
    /// be a forward transform of length [`PERIOD`].
    pub fn new(residual: &Plane, units_per_pixel: [f64; 2], fft: &Arc<dyn Fft<f32>>) -> Self {
        let splits = |length: usize, step: f64| {
            (0..length).map(move |i| {
                let at = (i as f64 + 0.5 - phase_origin(length)) * step;
                let first = at.floor().rem_euclid(PERIOD as f64) as usize % PERIOD;
                Split { first, second: (first + 1) % PERIOD, weight: (at - at.floor()) as f32 }
            })
        };
        let mut rows = Plane::new(residual.width, PERIOD);
        for (row, split) in residual.rows().zip(splits(residual.height, units_per_pixel[1])) {
            for (target, share) in [(split.first, 1.0 - split.weight), (split.second, split.weight)]
            {
                let target = rows.row_mut(target);
                vectorised(|| target.iter_mut().zip(row).for_each(|(t, v)| *t += share * v));
            }
        }
        let horizontal: Vec<_> = splits(residual.width, units_per_pixel[0]).collect();
        let mut tile = vec![Complex32::ZERO; PERIOD * PERIOD];
        for (tile, row) in tile.as_chunks_mut::<PERIOD>().0.iter_mut().zip(rows.rows()) {
            for (&v, split) in row.iter().zip(&horizontal) {
                tile[split.first].re += (1.0 - split.weight) * v;
                tile[split.second].re += split.weight * v;
            }
        }
        fft.process(&mut tile);
        let mut columns: Vec<Complex32> = (0..PERIOD)
            .flat_map(|x| tile.as_chunks::<PERIOD>().0.iter().map(move |row| row[x]))
            .collect();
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
