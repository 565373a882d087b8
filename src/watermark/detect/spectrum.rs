//! The whitened 2D spectrum of an image, used by the warp search.
//!
//! A carrier at `g` cycles per unit appears at `transpose(warp) · g` cycles per pixel.

use stegcluster_fft::{self as fft, Complex32, FftDirection};
use stegcluster_imaging::simd::vectorised;

use crate::vision::plane::Plane;

/// A 2 × 2 matrix from pixel coordinates to pattern coordinates. Both have their origin at the
/// image's centre.
pub(crate) type Warp = [[f32; 2]; 2];

/// The highest usable frequency, in cycles per pixel.
pub(crate) const FREQUENCY_MAX: f32 = 0.47;
/// Side length, in bins, of the blocks over which the noise is estimated.
const BLOCK: usize = 16;

/// The power at one frequency.
pub(crate) struct Level {
    /// The power above the noise floor, times [`LEVEL_SCALE`]. It is 0 unless `is_visible`.
    pub power: i32,
    /// False above [`FREQUENCY_MAX`].
    pub is_visible: bool,
}

pub(crate) struct Spectrum {
    /// The lengths of the transform along x and y.
    nx: usize,
    ny: usize,
    /// Half the long side of the image, in pixels.
    pub extent: f32,
    /// Column-major bins for non-negative horizontal frequencies, whitened to unit noise power.
    values: Vec<Complex32>,
    /// For each block of 2 × 2 bins: `(peak power - noise floor) * LEVEL_SCALE`. An extra 0 at the
    /// end stands for all frequencies above [`FREQUENCY_MAX`].
    levels: Vec<i8>,
}

/// Rounds `min` up to a multiple of `2 * BLOCK` whose only prime factors are 2 and 3.
fn fast_fft_len(min: usize) -> usize {
    (min.div_ceil(2 * BLOCK)..)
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
        .map_or(min, |n| 2 * BLOCK * n)
}

impl Spectrum {
    /// Transforms a prefiltered image, zero-padded to twice its size to allow interpolation.
    pub fn new(residual: &Plane) -> Self {
        let nx = fast_fft_len(2 * residual.width);
        let ny = fast_fft_len(2 * residual.height);
        let row_fft = fft::plan_real_forward(nx);
        let column_fft = fft::plan(ny, FftDirection::Forward);
        let columns = ((nx as f32 * FREQUENCY_MAX) as usize + 2).next_multiple_of(BLOCK);
        let columns = columns.min(nx / 2 / BLOCK * BLOCK);
        let taper_x = taper(residual.width);
        let taper_y = taper(residual.height);

        // Move the image's centre to the origin, so that phases vary slowly from one frequency to
        // the next.
        let mut values = vec![Complex32::ZERO; columns * ny];
        let mut row = row_fft.make_input_vec();
        let mut out = row_fft.make_output_vec();
        let mut scratch = row_fft.make_scratch_vec();
        let half = residual.width / 2;
        for (y, src) in residual.rows().enumerate() {
            row.fill(0.0);
            for (x, v) in src.iter().enumerate() {
                row[if x < half { nx + x - half } else { x - half }] = v * taper_x[x] * taper_y[y];
            }
            if row_fft.process_with_scratch(&mut row, &mut out, &mut scratch).is_ok() {
                // Each block of columns first holds its part of all rows, in row-major order.
                for (block, part) in
                    values.chunks_exact_mut(BLOCK * ny).zip(out.as_chunks::<BLOCK>().0)
                {
                    block[y * BLOCK..][..BLOCK].copy_from_slice(part);
                }
            }
        }

        let half = residual.height / 2;
        let mut rows = vec![Complex32::ZERO; residual.height * BLOCK];
        let mut scratch = vec![Complex32::ZERO; column_fft.get_inplace_scratch_len()];
        let mut noise = Plane::new(ny / BLOCK, columns / BLOCK);
        for (block, target) in values.chunks_exact_mut(BLOCK * ny).enumerate() {
            let stored = &mut target[..rows.len()];
            rows.copy_from_slice(stored);
            stored.fill(Complex32::ZERO);
            for (x, column) in target.chunks_exact_mut(ny).enumerate() {
                for (y, row) in rows.as_chunks::<BLOCK>().0.iter().enumerate() {
                    column[if y < half { ny + y - half } else { y - half }] = row[x];
                }
            }
            column_fft.process_with_scratch(target, &mut scratch);
            let noise = noise.row_mut(block);
            for column in target.chunks_exact(ny) {
                for (sum, cells) in noise.iter_mut().zip(column.as_chunks::<BLOCK>().0) {
                    *sum += cells.iter().map(|v| v.norm_sqr()).sum::<f32>();
                }
            }
        }
        whiten(&mut values, ny, &noise);
        let levels = levels(&values, ny);
        let extent = residual.width.max(residual.height) as f32 / 2.0;
        Self { nx, ny, extent, values, levels }
    }

    /// Interpolates the spectrum at `[u, v]` cycles per pixel. Returns 0 above [`FREQUENCY_MAX`].
    #[inline(always)]
    pub fn at(&self, [u, v]: [f32; 2]) -> Complex32 {
        if u.abs() > FREQUENCY_MAX || v.abs() > FREQUENCY_MAX {
            return Complex32::ZERO;
        }
        // Only half of the spectrum is stored; the rest follows from conjugate symmetry.
        let (x, y) = if u < 0.0 { (-u, -v) } else { (u, v) };
        let x = x * self.nx as f32;
        let y = (if y < 0.0 { y + 1.0 } else { y }) * self.ny as f32;
        // Conversions between `f32` and `u32` take fewer instructions than those with `usize`.
        let last_row = self.ny as u32 - 1;
        let column = x as u32;
        let row = (y as u32).min(last_row);
        let wx = x - column as f32;
        let wy = y - row as f32;
        let next = if row == last_row { 0 } else { row + 1 };
        let get = |column: u32, row: u32| self.values[column as usize * self.ny + row as usize];
        let left = get(column, row) * (1.0 - wy) + get(column, next) * wy;
        let right = get(column + 1, row) * (1.0 - wy) + get(column + 1, next) * wy;
        let value = left * (1.0 - wx) + right * wx;
        if u < 0.0 { value.conj() } else { value }
    }

    /// Returns the power at `[u, v]` cycles per pixel.
    #[inline(always)]
    pub fn level(&self, [u, v]: [f32; 2]) -> Level {
        let index = self.level_index(u, v);
        Level { power: self.levels[index].into(), is_visible: index + 1 < self.levels.len() }
    }

    #[inline(always)]
    fn level_index(&self, u: f32, v: f32) -> usize {
        if u.abs() > FREQUENCY_MAX || v.abs() > FREQUENCY_MAX {
            return self.levels.len() - 1;
        }
        let (x, y) = if u < 0.0 { (-u, -v) } else { (u, v) };
        let y = if y < 0.0 { y + 1.0 } else { y };
        let column = (x * self.nx as f32 * 0.5 + 0.25) as u32 as usize;
        let row = (y * self.ny as f32 * 0.5 + 0.25) as u32 as usize;
        let rows = self.ny / 2;
        column * rows + if row < rows { row } else { 0 }
    }
}

/// Returns a window that tapers the borders, to reduce spectral leakage along the axes.
fn taper(length: usize) -> Vec<f32> {
    let border = length as f32 * 0.01 + 1.0;
    let weight = |i: usize| {
        let inside = (i.min(length - 1 - i) as f32 + 0.5) / border;
        if inside < 1.0 { (inside * std::f32::consts::FRAC_PI_2).sin() } else { 1.0 }
    };
    (0..length).map(weight).collect()
}

/// Normalises each bin by the local noise level, and clips outliers.
fn whiten(values: &mut [Complex32], ny: usize, noise: &Plane) {
    const MAGNITUDE_MAX: f32 = 2.5;
    let blocks = noise.width;
    let mut scale = vec![0.0f32; blocks];
    for (x, columns) in values.chunks_exact_mut(BLOCK * ny).enumerate() {
        for (y, scale) in scale.iter_mut().enumerate() {
            let near = [x.saturating_sub(1), x, (x + 1).min(noise.height - 1)];
            let window =
                |row: &[f32]| row[(y + blocks - 1) % blocks] + row[y] + row[(y + 1) % blocks];
            let power: f32 = near.iter().map(|&x| window(noise.row(x))).sum();
            *scale = 1.0 / (power / (9 * BLOCK * BLOCK) as f32 + 1e-9).sqrt();
        }
        for column in columns.chunks_exact_mut(ny) {
            vectorised(|| {
                for (cells, &scale) in column.as_chunks_mut::<BLOCK>().0.iter_mut().zip(&scale) {
                    for v in cells {
                        let magnitude = v.norm_sqr().sqrt() * scale;
                        *v *= scale * (MAGNITUDE_MAX / (magnitude + 1e-9)).min(1.0);
                    }
                }
            });
        }
    }
}

/// Fixed-point scale of [`Spectrum::levels`].
const LEVEL_SCALE: f32 = 20.0;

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
                // In pure noise, the peak power of 2 × 2 bins averages 1.6.
                ((p[0].max(p[1]) - 1.6) * LEVEL_SCALE) as i8
            }));
        });
    }
    // Sentinel for frequencies above `FREQUENCY_MAX`.
    levels.push(0);
    levels
}
