//! Makes the pattern visible in a picture whose map is known: removes the picture's content, cuts
//! the rest into periods, and adds up all periods.

use std::sync::Arc;

use rustfft::Fft;
use rustfft::num_complex::Complex32;

use super::align::Values;
use super::pattern::{Frequency, PERIOD, Pattern};
use super::plane::{Detail, Plane, stretched, vectorised};

/// Removes the picture's content, which leaves weak noise that is equally strong everywhere.
pub(super) fn flattened(luma: &Plane) -> Plane {
    let Detail { mut detail, contrast, factor } = Detail::new(luma, 2.0);
    let contrast = stretched(&contrast, luma, factor);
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

/// The spectrum of all periods of a picture, added up. Its origin is the picture's centre.
pub(super) struct Folded(Vec<Complex32>);

impl Folded {
    /// `fft` is a forward transform of length [`PERIOD`].
    pub fn new(flat: &Plane, units_per_pixel: [f64; 2], fft: &Arc<dyn Fft<f32>>) -> Self {
        // A pixel lies between two units, so its value is split between them.
        let shares = |length: usize, step: f64| {
            (0..length).map(move |i| {
                let at = (i as f64 - length as f64 / 2.0) * step;
                let first = at.floor();
                let index = first.rem_euclid(PERIOD as f64) as usize % PERIOD;
                (index, (index + 1) % PERIOD, (at - first) as f32)
            })
        };
        let mut rows = Plane::new(flat.width, PERIOD);
        for (row, (a, b, weight)) in flat.rows().zip(shares(flat.height, units_per_pixel[1])) {
            for (target, share) in [(a, 1.0 - weight), (b, weight)] {
                let target = rows.row_mut(target);
                vectorised(|| target.iter_mut().zip(row).for_each(|(t, v)| *t += share * v));
            }
        }
        let across: Vec<_> = shares(flat.width, units_per_pixel[0]).collect();
        let mut tile = vec![Complex32::ZERO; PERIOD * PERIOD];
        for (tile, row) in tile.chunks_exact_mut(PERIOD).zip(rows.rows()) {
            for (&v, &(a, b, weight)) in row.iter().zip(&across) {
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

    /// Turns the picture and returns its values at the waves of the pattern.
    pub fn values(&self, pattern: &Pattern, turn: [[i32; 2]; 2]) -> Values {
        let index = |k: i32| k.rem_euclid(PERIOD as i32) as usize;
        Values::new(pattern, |Frequency { kx, ky }| {
            let x = turn[0][0] * kx + turn[1][0] * ky;
            let y = turn[0][1] * kx + turn[1][1] * ky;
            self.0[index(x) * PERIOD + index(y)]
        })
    }
}
