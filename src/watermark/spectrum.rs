//! The spectrum of a picture: where the search looks for the pattern.
//!
//! A wave `g` of the pattern (waves per unit) appears in the picture at `transpose(map) · g` (waves
//! per pixel).

use realfft::RealFftPlanner;
use rustfft::FftPlanner;
use rustfft::num_complex::Complex32;

use super::plane::{Plane, vectorised};

/// A 2 × 2 matrix from pixels to units, both measured from the picture's centre.
pub(super) type Map = [[f32; 2]; 2];

/// The highest frequency that is used, in waves per pixel.
pub(super) const FREQUENCY_MAX: f32 = 0.47;
/// The noise is measured in blocks of this many values across and down.
const BLOCK: usize = 16;

pub(super) struct Spectrum {
    nx: usize,
    ny: usize,
    /// Half the long side of the picture, in pixels.
    pub extent: f32,
    /// Stored column by column, from horizontal frequency 0. The noise has power 1 everywhere.
    values: Vec<Complex32>,
    /// One level for each 2 × 2 values: their largest power, minus its average in noise, times
    /// [`LEVEL`]. A last level of 0 stands for all frequencies above [`FREQUENCY_MAX`].
    levels: Vec<i8>,
}

/// Returns the smallest length from `least` on for which the transform is fast.
fn good_length(least: usize) -> usize {
    (least.div_ceil(2 * BLOCK)..)
        .find(|&n| {
            let mut n = n;
            while n % 2 == 0 {
                n /= 2;
            }
            while n % 3 == 0 {
                n /= 3;
            }
            n == 1
        })
        .map_or(least, |n| 2 * BLOCK * n)
}

impl Spectrum {
    /// Transforms a flattened picture, padded to twice its size so that phases can be interpolated.
    pub fn new(flat: &Plane) -> Self {
        let (nx, ny) = (good_length(2 * flat.width), good_length(2 * flat.height));
        let across = RealFftPlanner::<f32>::new().plan_fft_forward(nx);
        let down = FftPlanner::<f32>::new().plan_fft_forward(ny);
        let columns = ((nx as f32 * FREQUENCY_MAX) as usize + 2).next_multiple_of(BLOCK);
        let columns = columns.min(nx / 2 / BLOCK * BLOCK);
        let (fade_x, fade_y) = (fade(flat.width), fade(flat.height));

        // Move the picture's centre to the origin, so that phases vary slowly from one frequency to
        // the next.
        let mut rows = vec![Complex32::ZERO; flat.height * columns];
        let mut row = across.make_input_vec();
        let mut out = across.make_output_vec();
        let mut scratch = across.make_scratch_vec();
        let half = flat.width / 2;
        for (y, from) in flat.rows().enumerate() {
            row.fill(0.0);
            for (x, v) in from.iter().enumerate() {
                row[if x < half { nx + x - half } else { x - half }] = v * fade_x[x] * fade_y[y];
            }
            if across.process_with_scratch(&mut row, &mut out, &mut scratch).is_ok() {
                rows[y * columns..(y + 1) * columns].copy_from_slice(&out[..columns]);
            }
        }

        let half = flat.height / 2;
        let mut values = vec![Complex32::ZERO; columns * ny];
        let mut scratch = vec![Complex32::ZERO; down.get_inplace_scratch_len()];
        let mut noise = Plane::new(ny / BLOCK, columns / BLOCK);
        for (block, target) in values.chunks_exact_mut(BLOCK * ny).enumerate() {
            for (y, row) in rows.chunks_exact(columns).enumerate() {
                let y = if y < half { ny + y - half } else { y - half };
                for (x, v) in row[block * BLOCK..(block + 1) * BLOCK].iter().enumerate() {
                    target[x * ny + y] = *v;
                }
            }
            down.process_with_scratch(target, &mut scratch);
            let noise = noise.row_mut(block);
            for column in target.chunks_exact(ny) {
                for (sum, cells) in noise.iter_mut().zip(column.chunks_exact(BLOCK)) {
                    *sum += cells.iter().map(|v| v.norm_sqr()).sum::<f32>();
                }
            }
        }
        whiten(&mut values, ny, &noise);
        let levels = levels(&values, ny);
        let extent = flat.width.max(flat.height) as f32 / 2.0;
        Self { nx, ny, extent, values, levels }
    }
}

/// Returns a window that fades the borders. Hard borders would show as a cross in the spectrum.
fn fade(length: usize) -> Vec<f32> {
    let border = length as f32 * 0.01 + 1.0;
    let weight = |i: usize| {
        let inside = (i.min(length - 1 - i) as f32 + 0.5) / border;
        if inside < 1.0 { (inside * std::f32::consts::FRAC_PI_2).sin() } else { 1.0 }
    };
    (0..length).map(weight).collect()
}

/// Divides each value by the noise around it, and limits the strongest values.
fn whiten(values: &mut [Complex32], ny: usize, noise: &Plane) {
    const STRONGEST: f32 = 2.5;
    let blocks = noise.width;
    let mut scale = vec![0.0f32; blocks];
    for (x, columns) in values.chunks_exact_mut(BLOCK * ny).enumerate() {
        for (y, scale) in scale.iter_mut().enumerate() {
            let near = [x.saturating_sub(1), x, (x + 1).min(noise.height - 1)];
            let power: f32 = near
                .iter()
                .map(|&x| {
                    let row = noise.row(x);
                    row[(y + blocks - 1) % blocks] + row[y] + row[(y + 1) % blocks]
                })
                .sum();
            *scale = 1.0 / (power / (9 * BLOCK * BLOCK) as f32 + 1e-9).sqrt();
        }
        for column in columns.chunks_exact_mut(ny) {
            vectorised(|| {
                for (cells, &scale) in column.as_chunks_mut::<BLOCK>().0.iter_mut().zip(&scale) {
                    for v in cells {
                        let length = v.norm_sqr().sqrt() * scale;
                        *v *= scale * (STRONGEST / (length + 1e-9)).min(1.0);
                    }
                }
            });
        }
    }
}

/// Scale of [`Spectrum::levels`].
const LEVEL: f32 = 20.0;

fn levels(values: &[Complex32], ny: usize) -> Vec<i8> {
    let mut levels = Vec::with_capacity(values.len() / 4 + 1);
    let mut power = vec![0.0f32; ny];
    for pair in values.chunks_exact(2 * ny) {
        let (a, b) = pair.split_at(ny);
        vectorised(|| {
            for (p, (a, b)) in power.iter_mut().zip(a.iter().zip(b)) {
                *p = a.norm_sqr().max(b.norm_sqr());
            }
            levels.extend(power.as_chunks::<2>().0.iter().map(|p| {
                // The largest of 2 × 2 values is 1.6 on average.
                ((p[0].max(p[1]) - 1.6) * LEVEL) as i8
            }));
        });
    }
    // The last value stands for frequencies that the pixels cannot show.
    levels.push(0);
    levels
}

impl Spectrum {
    /// Returns the value at a frequency in waves per pixel, or 0 above [`FREQUENCY_MAX`].
    #[inline(always)]
    pub fn at(&self, u: f32, v: f32) -> Complex32 {
        if u.abs() > FREQUENCY_MAX || v.abs() > FREQUENCY_MAX {
            return Complex32::ZERO;
        }
        // Only half of the spectrum is stored; the other half is its mirror image.
        let (x, y) = if u < 0.0 { (-u, -v) } else { (u, v) };
        let x = x * self.nx as f32;
        let y = (if y < 0.0 { y + 1.0 } else { y }) * self.ny as f32;
        let (column, row) = (x as usize, (y as usize).min(self.ny - 1));
        let (wx, wy) = (x - column as f32, y - row as f32);
        let next = (row + 1) % self.ny;
        let get = |column: usize, row: usize| self.values[column * self.ny + row];
        let left = get(column, row) * (1.0 - wy) + get(column, next) * wy;
        let right = get(column + 1, row) * (1.0 - wy) + get(column + 1, next) * wy;
        let value = left * (1.0 - wx) + right * wx;
        if u < 0.0 { value.conj() } else { value }
    }

    /// Returns the level at a frequency, and a count of 1. Above [`FREQUENCY_MAX`], both are 0.
    #[inline(always)]
    pub fn level(&self, u: f32, v: f32) -> (i32, i32) {
        let index = self.level_index(u, v);
        (i32::from(self.levels[index]), i32::from(index + 1 < self.levels.len()))
    }

    #[inline(always)]
    fn level_index(&self, u: f32, v: f32) -> usize {
        if u.abs() > FREQUENCY_MAX || v.abs() > FREQUENCY_MAX {
            return self.levels.len() - 1;
        }
        let (x, y) = if u < 0.0 { (-u, -v) } else { (u, v) };
        let y = if y < 0.0 { y + 1.0 } else { y };
        let column = (x * self.nx as f32 * 0.5 + 0.25) as usize;
        let row = (y * self.ny as f32 * 0.5 + 0.25) as usize;
        let rows = self.ny / 2;
        column * rows + if row < rows { row } else { 0 }
    }
}
