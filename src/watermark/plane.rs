//! Planes of numbers, one for each pixel, and the few operations that marking and reading need:
//! scaling, blurring, interpolating.
//!
//! All sums run in a fixed order, so that every processor gets the same result.

use super::Picture;

#[derive(Debug, Clone)]
pub(super) struct Plane {
    pub width: usize,
    pub height: usize,
    pub values: Vec<f32>,
}

/// Runs `work` with the vector instructions of this processor. Only loops that are inlined into
/// `work` become faster.
#[inline(always)]
pub(super) fn vectorised<T>(work: impl FnOnce() -> T) -> T {
    pulp::Arch::new().dispatch(work)
}

impl Plane {
    pub fn new(width: usize, height: usize) -> Self {
        Self { width, height, values: vec![0.0; width * height] }
    }

    pub fn rows(&self) -> std::slice::ChunksExact<'_, f32> {
        self.values.chunks_exact(self.width)
    }

    pub fn row(&self, y: usize) -> &[f32] {
        &self.values[y * self.width..(y + 1) * self.width]
    }

    pub fn row_mut(&mut self, y: usize) -> &mut [f32] {
        &mut self.values[y * self.width..(y + 1) * self.width]
    }

    /// Returns the brightness of a picture, scaled down by `factor`, which is 1 or more.
    pub fn from_picture(picture: &Picture, factor: f64) -> Self {
        Self::shrunk(picture.width, picture.height, factor, |y, row| picture.luma_row(y, row))
    }

    /// Returns a plane whose pixels are the means of `factor` × `factor` pixels of this one.
    pub fn smaller(&self, factor: f64) -> Self {
        Self::shrunk(self.width, self.height, factor, |y, row| {
            row.copy_from_slice(self.row(y));
        })
    }

    /// Returns how many pixels a length has after it is scaled down by `factor`.
    pub fn length_after(length: usize, factor: f64) -> usize {
        ((length as f64 / factor + 1e-6).floor() as usize).max(1)
    }

    /// Interpolates at a position in pixels, or returns `None` outside the plane.
    pub fn near(&self, [x, y]: [f64; 2]) -> Option<f64> {
        let inside = |v: f64, length: usize| (0.0..=length as f64).contains(&v);
        if !inside(x, self.width) || !inside(y, self.height) {
            return None;
        }
        let steps = |v: f64, length: usize| {
            let v = (v - 0.5).clamp(0.0, length as f64 - 1.0);
            (v as usize, (v as usize + 1).min(length - 1), v.fract())
        };
        let (x0, x1, wx) = steps(x, self.width);
        let (y0, y1, wy) = steps(y, self.height);
        let row = |y: usize| {
            let row = self.row(y);
            f64::from(row[x0]) * (1.0 - wx) + f64::from(row[x1]) * wx
        };
        Some(row(y0) * (1.0 - wy) + row(y1) * wy)
    }

    pub fn part(&self, left: usize, top: usize, width: usize, height: usize) -> Self {
        let rows = self.rows().skip(top).take(height);
        let values = rows.flat_map(|row| &row[left..left + width]).copied().collect();
        Self { width, height, values }
    }

    /// Returns the means of `factor` × `factor` pixels. `read_row` provides one row of the input.
    fn shrunk(
        width: usize,
        height: usize,
        factor: f64,
        mut read_row: impl FnMut(usize, &mut [f32]),
    ) -> Self {
        if factor <= 1.0 {
            let mut out = Self::new(width, height);
            (0..height).for_each(|y| read_row(y, out.row_mut(y)));
            return out;
        }
        let across = Means::new(width, factor);
        let mut out = Self::new(across.len(), Self::length_after(height, factor));
        let (mut row, mut sums) = (vec![0.0; width], vec![0.0; width]);
        let mut done = 0;
        for y in 0..height {
            read_row(y, &mut row);
            let end = (done + 1) as f64 * factor;
            // The share of this row that belongs to the current row of means.
            let part = (end - y as f64).min(1.0) as f32;
            vectorised(|| sums.iter_mut().zip(&row).for_each(|(sum, v)| *sum += part * v));
            if (y + 1) as f64 >= end || y + 1 == height {
                if done == out.height {
                    break;
                }
                let rows = ((y + 1) as f64).min(end) - done as f64 * factor;
                across.apply(&sums, 1.0 / rows as f32, out.row_mut(done));
                vectorised(|| sums.iter_mut().zip(&row).for_each(|(s, v)| *s = (1.0 - part) * v));
                done += 1;
            }
        }
        out
    }

    /// Returns the plane blurred by a Gaussian. Pixels outside repeat the border.
    pub fn blurred(&self, sigma: f64) -> Self {
        let radius = (3.0 * sigma).ceil() as usize;
        let kernel: Vec<f64> = (0..=2 * radius)
            .map(|i| (-0.5 * ((i as f64 - radius as f64) / sigma).powi(2)).exp())
            .collect();
        let total: f64 = kernel.iter().sum();
        let kernel: Vec<f32> = kernel.iter().map(|k| (k / total) as f32).collect();
        let mut down = Self::new(self.width, self.height);
        let mut out = Self::new(self.width, self.height);
        let mut wide = vec![0.0; self.width + 2 * radius];
        for y in 0..self.height {
            for (i, &k) in kernel.iter().enumerate() {
                let from = self.row((y + i).saturating_sub(radius).min(self.height - 1));
                vectorised(|| down.row_mut(y).iter_mut().zip(from).for_each(|(d, v)| *d += k * v));
            }
            let row = down.row(y);
            wide[..radius].fill(row[0]);
            wide[radius..radius + self.width].copy_from_slice(row);
            wide[radius + self.width..].fill(row[self.width - 1]);
            for (i, &k) in kernel.iter().enumerate() {
                vectorised(|| {
                    out.row_mut(y).iter_mut().zip(&wide[i..]).for_each(|(o, v)| *o += k * v)
                });
            }
        }
        out
    }
}

/// Means of `factor` neighbours, where `factor` need not be whole.
struct Means {
    /// For each result, the position of its first neighbour.
    first: Vec<u32>,
    /// `weights[i][r]` is the weight of neighbour `i` in result `r`.
    weights: Vec<Vec<f32>>,
}

impl Means {
    fn new(length: usize, factor: f64) -> Self {
        let results = Plane::length_after(length, factor);
        let first: Vec<u32> = (0..results).map(|i| (i as f64 * factor) as u32).collect();
        let taps = factor.ceil() as usize + 1;
        let weights = (0..taps)
            .map(|tap| {
                first
                    .iter()
                    .enumerate()
                    .map(|(i, &first)| {
                        let at = f64::from(first) + tap as f64;
                        let (start, end) = (i as f64 * factor, (i + 1) as f64 * factor);
                        let end = end.min(length as f64);
                        (((at + 1.0).min(end) - at.max(start)).max(0.0) / (end - start)) as f32
                    })
                    .collect()
            })
            .collect();
        Self { first, weights }
    }

    fn len(&self) -> usize {
        self.first.len()
    }

    fn apply(&self, row: &[f32], scale: f32, out: &mut [f32]) {
        let last = row.len() - 1;
        out.fill(0.0);
        for (tap, weights) in self.weights.iter().enumerate() {
            for ((o, &first), &weight) in out.iter_mut().zip(&self.first).zip(weights) {
                *o += weight * scale * row[(first as usize + tap).min(last)];
            }
        }
    }
}

/// A coarse plane that is interpolated to the size of a picture.
pub(super) struct Interpolated {
    /// The coarse plane, interpolated only horizontally.
    columns: Plane,
    down: Vec<(u32, u32, f32)>,
}

impl Interpolated {
    /// `across` and `down` give the position in `coarse` for each column and row of the result.
    pub fn new(coarse: &Plane, across: &Steps, down: Steps) -> Self {
        let mut columns = Plane::new(across.0.len(), coarse.height);
        for y in 0..coarse.height {
            let from = coarse.row(y);
            for (o, &(a, b, weight)) in columns.row_mut(y).iter_mut().zip(&across.0) {
                let (a, b) = (from[a as usize], from[b as usize]);
                *o = a + weight * (b - a);
            }
        }
        Self { columns, down: down.0 }
    }

    /// Returns the two coarse rows around row `y`, and the weight of the second.
    #[inline(always)]
    pub fn row(&self, y: usize) -> (&[f32], &[f32], f32) {
        let (a, b, weight) = self.down[y];
        (self.columns.row(a as usize), self.columns.row(b as usize), weight)
    }
}

/// For each pixel of a row or column: two neighbours in a coarse plane, and the weight of the
/// second.
pub(super) struct Steps(Vec<(u32, u32, f32)>);

impl Steps {
    /// Stretches a plane whose values are means of `factor` pixels.
    pub fn stretched(coarse: usize, length: usize, factor: f64) -> Self {
        let last = coarse as f64 - 1.0;
        Self(
            (0..length)
                .map(|i| {
                    let at = ((i as f64 + 0.5) / factor - 0.5).clamp(0.0, last);
                    let a = at as u32;
                    (a, (a + 1).min(coarse as u32 - 1), (at - f64::from(a)) as f32)
                })
                .collect(),
        )
    }

    /// Repeats a plane of `period` values. Each pixel advances by `step` values.
    pub fn repeated(period: usize, length: usize, step: f64) -> Self {
        Self(
            (0..length)
                .map(|i| {
                    let at = i as f64 * step % period as f64;
                    let a = (at as u32).min(period as u32 - 1);
                    (a, (a + 1) % period as u32, (at - f64::from(a)) as f32)
                })
                .collect(),
        )
    }
}

/// Interpolates a plane of means of `factor` × `factor` pixels to the size of `target`.
pub(super) fn stretched(means: &Plane, target: &Plane, factor: f64) -> Interpolated {
    let across = Steps::stretched(means.width, target.width, factor);
    Interpolated::new(means, &across, Steps::stretched(means.height, target.height, factor))
}

/// The detail that a blur removes from a picture, and the strength of the detail around each pixel.
pub(super) struct Detail {
    pub detail: Plane,
    /// The local standard deviation, in a plane `factor` times as small as the picture.
    pub contrast: Plane,
    pub factor: f64,
}

impl Detail {
    pub fn new(picture: &Plane, sigma: f64) -> Self {
        // Blur a smaller picture: this is faster and makes no visible difference.
        let factor = sigma.floor().max(1.0);
        let sigma = sigma / factor;
        let blur = stretched(&picture.smaller(factor).blurred(sigma), picture, factor);
        let mut detail = Plane::new(picture.width, picture.height);
        let squares = Plane::shrunk(picture.width, picture.height, factor, |y, squares| {
            let (a, b, weight) = blur.row(y);
            let rows = squares.iter_mut().zip(detail.row_mut(y)).zip(picture.row(y));
            vectorised(|| {
                for (((square, detail), v), (a, b)) in rows.zip(a.iter().zip(b)) {
                    *detail = v - (a + weight * (b - a));
                    *square = *detail * *detail;
                }
            });
        });
        let mut contrast = squares.blurred(sigma);
        contrast.values.iter_mut().for_each(|v| *v = v.sqrt());
        Self { detail, contrast, factor }
    }
}
