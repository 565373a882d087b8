//! Single-channel `f32` images, with downscaling, blurring and interpolation.
//!
//! Sums run in a fixed order, so that results are identical on all CPUs.

use std::f64::consts::{PI, TAU};

use itertools::{iproduct, izip};
use stegcluster_imaging::decode::{Image, Shape};
use stegcluster_imaging::simd::vectorised;

/// A borrowed 8-bit grey image, in row-major order without padding.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ImageView<'a> {
    pub width: usize,
    pub height: usize,
    pub samples: &'a [u8],
}

impl<'a> ImageView<'a> {
    /// Wraps an image that has one byte per pixel.
    pub fn from_grey(image: &'a Image) -> Self {
        assert_eq!(image.shape.pixel_bytes(), 1, "the image must be 8-bit grey");
        Self {
            width: image.shape.width as usize,
            height: image.shape.height as usize,
            samples: &image.raster,
        }
    }

    pub fn row(&self, y: usize) -> &'a [u8] {
        &self.samples[y * self.width..(y + 1) * self.width]
    }
}

/// A single-channel image, in row-major order without padding.
#[derive(Debug, Clone)]
pub(crate) struct Plane {
    pub width: usize,
    pub height: usize,
    pub values: Vec<f32>,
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

    /// Returns the luma of `image`, downscaled by `factor` (at least 1).
    pub fn from_image(image: &ImageView, factor: f64) -> Self {
        Self::from_edited_image(image, |sample| sample, factor)
    }

    /// Like [`Self::from_image`], but first applies `edit` to each sample.
    pub fn from_edited_image(image: &ImageView, edit: impl Fn(u8) -> u8, factor: f64) -> Self {
        Self::downscale_rows(image.width, image.height, factor, |y, row| {
            let pixels = row.iter_mut().zip(image.row(y));
            vectorised(|| pixels.for_each(|(out, &v)| *out = edit(v).into()));
        })
    }

    /// Returns the luma of a rectangle inside `image`, downscaled by `factor` (at least 1).
    pub fn from_region(
        image: &ImageView,
        [left, top]: [usize; 2],
        [width, height]: [usize; 2],
        factor: f64,
    ) -> Self {
        Self::downscale_rows(width, height, factor, |y, row| {
            let pixels = row.iter_mut().zip(&image.row(top + y)[left..]);
            vectorised(|| pixels.for_each(|(out, &v)| *out = v.into()));
        })
    }

    /// Returns the width and height.
    pub fn size(&self) -> [usize; 2] {
        [self.width, self.height]
    }

    /// Applies `change` to each value.
    #[inline(always)]
    pub fn map(mut self, change: impl Fn(f32) -> f32) -> Self {
        vectorised(
            #[inline(always)]
            || self.values.iter_mut().for_each(|v| *v = change(*v)),
        );
        self
    }

    /// Combines each value with that of `other`, which has the same size.
    #[inline(always)]
    pub fn zip(mut self, other: &Self, combine: impl Fn(f32, f32) -> f32) -> Self {
        vectorised(
            #[inline(always)]
            || self.values.iter_mut().zip(&other.values).for_each(|(a, &b)| *a = combine(*a, b)),
        );
        self
    }

    /// Subtracts a Gaussian blur.
    pub fn high_passed(&self, sigma: f64) -> Self {
        self.blurred(sigma).zip(self, |blur, value| value - blur)
    }

    /// Returns the central differences along x and along y. They are 0 at the border.
    pub fn gradient(&self) -> [Self; 2] {
        let mut planes = [1, self.width].map(|stride| {
            let mut out = Self::new(self.width, self.height);
            let pairs = self.values.iter().zip(self.values.iter().skip(2 * stride));
            let differences = out.values.iter_mut().skip(stride).zip(pairs);
            differences.for_each(|(out, (before, after))| *out = (after - before) / 2.0);
            out
        });
        for row in planes[0].values.chunks_exact_mut(self.width) {
            row[0] = 0.0;
            row[self.width - 1] = 0.0;
        }
        planes
    }

    /// Returns the maximum of each 3 × 3 neighbourhood.
    pub fn dilated(&self) -> Self {
        let mut out = Self::new(self.width, self.height);
        let mut columns = vec![f32::MIN; self.width + 2];
        for y in 0..self.height {
            let rows = [y.saturating_sub(1), y, (y + 1).min(self.height - 1)].map(|y| self.row(y));
            write_maximum(rows, &mut columns[1..]);
            write_maximum([&columns, &columns[1..], &columns[2..]], out.row_mut(y));
        }
        out
    }

    /// Rounds the values to 8-bit samples.
    pub fn to_samples(&self) -> Vec<u8> {
        self.values.iter().map(|v| (v + 0.5) as u8).collect()
    }

    /// Swaps rows and columns.
    pub fn transposed(&self) -> Self {
        let values = (0..self.width).flat_map(|x| self.rows().map(move |row| row[x])).collect();
        Self { width: self.height, height: self.width, values }
    }

    /// Downscales by `factor` with a box filter.
    pub fn downscale(&self, factor: f64) -> Self {
        Self::downscale_rows(self.width, self.height, factor, |y, row| {
            row.copy_from_slice(self.row(y));
        })
    }

    /// Returns `length` after downscaling by `factor`.
    pub fn scaled_len(length: usize, factor: f64) -> usize {
        ((length as f64 / factor + 1e-6).floor() as usize).max(1)
    }

    /// Interpolates bilinearly at a position in pixels. Returns `None` outside the plane.
    pub fn sample(&self, [x, y]: [f64; 2]) -> Option<f64> {
        let inside = |v: f64, length: usize| (0.0..=length as f64).contains(&v);
        if !inside(x, self.width) || !inside(y, self.height) {
            return None;
        }
        let x = (x - 0.5).clamp(0.0, self.width as f64 - 1.0);
        let y = (y - 0.5).clamp(0.0, self.height as f64 - 1.0);
        let left = x as usize;
        let right = (left + 1).min(self.width - 1);
        let top = y as usize;
        let bottom = (top + 1).min(self.height - 1);
        let across = |row: &[f32]| {
            f64::from(row[left]) * (1.0 - x.fract()) + f64::from(row[right]) * x.fract()
        };
        Some(across(self.row(top)) * (1.0 - y.fract()) + across(self.row(bottom)) * y.fract())
    }

    /// Copies a rectangle, given in pixels. The rectangle must lie inside the plane.
    pub fn crop(&self, left: usize, top: usize, width: usize, height: usize) -> Self {
        let rows = self.rows().skip(top).take(height);
        let values = rows.flat_map(|row| &row[left..left + width]).copied().collect();
        Self { width, height, values }
    }

    /// Like [`Self::downscale`], but streams the input rows from `read_row`.
    fn downscale_rows(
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
        let filter = BoxFilter::new(width, factor);
        let mut out = Self::new(filter.len(), Self::scaled_len(height, factor));
        let mut row = vec![0.0; width];
        let mut sums = vec![0.0; width];
        let mut rows_done = 0;
        for y in 0..height {
            read_row(y, &mut row);
            let end = (rows_done + 1) as f64 * factor;
            // The fraction of this input row that falls into the current output row.
            let weight = (end - y as f64).min(1.0) as f32;
            vectorised(|| sums.iter_mut().zip(&row).for_each(|(sum, v)| *sum += weight * v));
            if (y + 1) as f64 >= end || y + 1 == height {
                if rows_done == out.height {
                    break;
                }
                let rows = ((y + 1) as f64).min(end) - rows_done as f64 * factor;
                filter.apply(&sums, 1.0 / rows as f32, out.row_mut(rows_done));
                vectorised(|| sums.iter_mut().zip(&row).for_each(|(s, v)| *s = (1.0 - weight) * v));
                rows_done += 1;
            }
        }
        out
    }

    /// Multiplies by `other`, which has the same size, and downscales by `factor`.
    pub fn downscaled_product(&self, other: &Self, factor: f64) -> Self {
        Self::downscale_rows(self.width, self.height, factor, |y, products| {
            let terms = izip!(products, self.row(y), other.row(y));
            vectorised(|| terms.for_each(|(product, a, b)| *product = a * b));
        })
    }

    /// Combines each value with that of `coarse`, which was downscaled by `factor`.
    #[inline(always)]
    pub fn zip_upsampled(
        mut self,
        coarse: &Self,
        factor: f64,
        combine: impl Fn(f32, f32) -> f32,
    ) -> Self {
        let upsampled = upsample(coarse, self.size(), factor);
        let combine = &combine;
        for y in 0..self.height {
            let RowPair { above, below, weight } = upsampled.rows_around(y);
            let values = izip!(self.row_mut(y), above, below);
            vectorised(
                #[inline(always)]
                move || {
                    for (value, a, b) in values {
                        *value = combine(*value, a + weight * (b - a));
                    }
                },
            );
        }
        self
    }

    /// Returns the local root mean square, downscaled by `factor`. `sigma` is the standard
    /// deviation of the Gaussian window, in pixels of this plane.
    pub fn local_rms(&self, sigma: f64, factor: f64) -> Self {
        self.downscaled_product(self, factor).blurred(sigma / factor).map(f32::sqrt)
    }

    /// Applies a Gaussian blur with replicated borders.
    pub fn blurred(&self, sigma: f64) -> Self {
        let radius = (3.0 * sigma).ceil() as usize;
        self.convolved(radius, |offset| (-0.5 * (offset / sigma).powi(2)).exp())
    }

    /// Removes the frequencies above `cutoff` cycles per value, along each axis. The filter is a
    /// sinc under a Hann window, and falls from 1 to 0 within `1 / radius` on each side of the
    /// cutoff.
    pub fn low_passed(&self, cutoff: f64, radius: usize) -> Self {
        self.convolved(radius, |offset| {
            let phase = TAU * cutoff * offset;
            let sinc = if offset == 0.0 { 1.0 } else { phase.sin() / phase };
            sinc * (1.0 + (PI * offset / (radius + 1) as f64).cos())
        })
    }

    /// Convolves both axes with `weight`, which gets the offsets up to `radius` and is normalised.
    fn convolved(&self, radius: usize, weight: impl Fn(f64) -> f64) -> Self {
        let kernel: Vec<f64> = (0..=2 * radius).map(|i| weight(i as f64 - radius as f64)).collect();
        let total: f64 = kernel.iter().sum();
        let kernel: Vec<f32> = kernel.iter().map(|k| (k / total) as f32).collect();
        let mut out = Self::new(self.width, self.height);
        let mut padded = vec![0.0; self.width + 2 * radius];
        for y in 0..self.height {
            let neighbour =
                |i: usize| self.row((y + i).saturating_sub(radius).min(self.height - 1));
            let (left, rest) = padded.split_at_mut(radius);
            let (row, right) = rest.split_at_mut(self.width);
            write_weighted_sum(&kernel, neighbour, row);
            left.fill(row[0]);
            right.fill(row[self.width - 1]);
            write_weighted_sum(&kernel, |i| &padded[i..], out.row_mut(y));
        }
        out
    }
}

/// Writes the sum of `weights[i]` times `row(i)` to `out`. No row may be shorter than `out`.
fn write_weighted_sum<'a>(weights: &[f32], row: impl Fn(usize) -> &'a [f32], out: &mut [f32]) {
    let rows: Vec<_> = (0..weights.len()).map(row).collect();
    vectorised(
        #[inline(always)]
        || match out.len() {
            64.. => write_weighted_chunks::<64>(weights, &rows, out),
            8.. => write_weighted_chunks::<8>(weights, &rows, out),
            _ => write_weighted_chunks::<1>(weights, &rows, out),
        },
    );
}

/// Computes `N` sums at a time, which stay in registers. The last chunk overlaps the one before it.
#[inline(always)]
fn write_weighted_chunks<const N: usize>(weights: &[f32], rows: &[&[f32]], out: &mut [f32]) {
    for start in (0..out.len()).step_by(N) {
        let start = start.min(out.len() - N);
        let mut sums = [0.0; N];
        for (weight, row) in weights.iter().zip(rows) {
            for (sum, value) in sums.iter_mut().zip(&row[start..start + N]) {
                *sum += weight * value;
            }
        }
        out[start..start + N].copy_from_slice(&sums);
    }
}

/// Writes the maximum of three rows to `out`, as far as the shortest of them reaches.
fn write_maximum([a, b, c]: [&[f32]; 3], out: &mut [f32]) {
    vectorised(|| izip!(out, a, b, c).for_each(|(out, a, b, c)| *out = a.max(*b).max(*c)));
}

/// A 1D box filter that downscales by a fractional factor.
struct BoxFilter {
    /// The first input index of each output sample.
    first: Vec<usize>,
    /// The number of inputs of one output.
    taps: usize,
    /// The weights of these inputs, for one output after the other.
    weights: Vec<f32>,
}

impl BoxFilter {
    fn new(length: usize, factor: f64) -> Self {
        let results = Plane::scaled_len(length, factor);
        let taps = (factor.ceil() as usize + usize::from(factor.fract() > 0.0)).min(length);
        let first = (0..results).map(|i| ((i as f64 * factor) as usize).min(length - taps));
        let first: Vec<usize> = first.collect();
        let weight = |(i, tap): (usize, usize)| {
            let at = (first[i] + tap) as f64;
            let start = i as f64 * factor;
            let end = ((i + 1) as f64 * factor).min(length as f64);
            (((at + 1.0).min(end) - at.max(start)).max(0.0) / (end - start)) as f32
        };
        let weights = iproduct!(0..results, 0..taps).map(weight).collect();
        Self { first, taps, weights }
    }

    fn len(&self) -> usize {
        self.first.len()
    }

    fn apply(&self, row: &[f32], scale: f32, out: &mut [f32]) {
        // With a constant, the compiler unrolls the inner loop.
        match self.taps {
            2 => self.apply_with(2, row, scale, out),
            3 => self.apply_with(3, row, scale, out),
            taps => self.apply_with(taps, row, scale, out),
        }
    }

    #[inline(always)]
    fn apply_with(&self, taps: usize, row: &[f32], scale: f32, out: &mut [f32]) {
        for (out, &first, weights) in izip!(out, &self.first, self.weights.chunks_exact(taps)) {
            let terms = weights.iter().zip(&row[first..first + taps]);
            *out = terms.fold(0.0, |sum, (weight, value)| sum + weight * scale * value);
        }
    }
}

/// A coarse plane that is interpolated to the size of an image.
pub(crate) struct UpsampledPlane {
    /// The coarse plane, interpolated only horizontally.
    columns: Plane,
    y_taps: Vec<LerpTap>,
}

/// The two rows between which a row of an [`UpsampledPlane`] is interpolated.
pub(crate) struct RowPair<'a> {
    pub above: &'a [f32],
    pub below: &'a [f32],
    /// The weight of `below`, 0 to 1.
    pub weight: f32,
}

impl UpsampledPlane {
    /// `x_taps` and `y_taps` give the position in `coarse` for each column and row of the result.
    pub fn new(coarse: &Plane, x_taps: &LerpTaps, y_taps: LerpTaps) -> Self {
        let mut columns = Plane::new(x_taps.0.len(), coarse.height);
        for y in 0..coarse.height {
            let src = coarse.row(y);
            for (out, tap) in columns.row_mut(y).iter_mut().zip(&x_taps.0) {
                let left = src[tap.first as usize];
                let right = src[tap.second as usize];
                *out = left + tap.weight * (right - left);
            }
        }
        Self { columns, y_taps: y_taps.0 }
    }

    /// Returns the heap memory in bytes.
    pub fn bytes(&self) -> usize {
        size_of_val(self.columns.values.as_slice()) + size_of_val(self.y_taps.as_slice())
    }

    /// Writes row `y`, multiplied by `gain`, to `out`.
    pub fn write_row(&self, y: usize, gain: f32, out: &mut [f32]) {
        let pixels = out.iter_mut().zip(self.row(y, gain));
        vectorised(|| pixels.for_each(|(out, value)| *out = value));
    }

    /// Returns row `y`, multiplied by `gain`.
    #[inline(always)]
    pub fn row(&self, y: usize, gain: f32) -> impl Iterator<Item = f32> {
        let RowPair { above, below, weight } = self.rows_around(y);
        above.iter().zip(below).map(move |(a, b)| gain * (a + weight * (b - a)))
    }

    /// Interpolates all rows.
    pub fn to_plane(&self) -> Plane {
        let mut plane = Plane::new(self.columns.width, self.y_taps.len());
        (0..plane.height).for_each(|y| self.write_row(y, 1.0, plane.row_mut(y)));
        plane
    }

    /// Returns the two coarse rows around row `y`.
    #[inline(always)]
    pub fn rows_around(&self, y: usize) -> RowPair<'_> {
        let tap = self.y_taps[y];
        RowPair {
            above: self.columns.row(tap.first as usize),
            below: self.columns.row(tap.second as usize),
            weight: tap.weight,
        }
    }
}

/// The indices of the two values between which one output pixel is interpolated.
#[derive(Clone, Copy)]
struct LerpTap {
    first: u32,
    second: u32,
    /// The weight of the second value, 0 to 1.
    weight: f32,
}

/// Linear interpolation along one axis, with a tap for each output pixel.
pub(crate) struct LerpTaps(Vec<LerpTap>);

impl LerpTaps {
    /// Returns taps that upsample `coarse` values by `factor` to `length` pixels.
    pub fn stretched(coarse: usize, length: usize, factor: f64) -> Self {
        let last = coarse as f64 - 1.0;
        let taps = (0..length).map(|i| {
            let at = ((i as f64 + 0.5) / factor - 0.5).clamp(0.0, last);
            let first = at as u32;
            let second = (first + 1).min(coarse as u32 - 1);
            LerpTap { first, second, weight: (at - f64::from(first)) as f32 }
        });
        Self(taps.collect())
    }

    /// Returns taps that wrap around after `period` values, advancing by `step` per pixel.
    pub fn repeated(period: usize, length: usize, step: f64) -> Self {
        let taps = (0..length).map(|i| {
            let at = (i as f64 + 0.5) * step % period as f64;
            let first = (at as u32).min(period as u32 - 1);
            let second = (first + 1) % period as u32;
            LerpTap { first, second, weight: (at - f64::from(first)) as f32 }
        });
        Self(taps.collect())
    }

    /// Reverses the order of the output pixels if `is_reversed` is true.
    pub fn reversed_if(mut self, is_reversed: bool) -> Self {
        if is_reversed {
            self.0.reverse();
        }
        self
    }
}

/// Downscales an 8-bit grey image by `factor` with a box filter.
pub(crate) fn downscale_grey(image: &Image, factor: f64) -> Image {
    if factor <= 1.0 {
        return image.clone();
    }
    let small = Plane::from_image(&ImageView::from_grey(image), factor);
    Image {
        shape: Shape::grey(small.width as u32, small.height as u32),
        raster: small.to_samples(),
    }
}

/// Upsamples a plane that was downscaled by `factor` to `[width, height]`.
pub(crate) fn upsample(means: &Plane, [width, height]: [usize; 2], factor: f64) -> UpsampledPlane {
    let x_taps = LerpTaps::stretched(means.width, width, factor);
    UpsampledPlane::new(means, &x_taps, LerpTaps::stretched(means.height, height, factor))
}

/// Returns the cells of a grid of `[width, height]` within `radius` of `(y, x)`, as `(y, x)`.
pub(crate) fn window(
    (y, x): (usize, usize),
    radius: usize,
    [width, height]: [usize; 2],
) -> impl Iterator<Item = (usize, usize)> + Clone {
    let near = |at: usize, length: usize| at.saturating_sub(radius)..(at + radius + 1).min(length);
    iproduct!(near(y, height), near(x, width))
}

/// Returns the position of the vertex of the parabola through samples at -1, 0 and 1.
#[inline(always)]
pub(crate) fn peak_offset([before, peak, after]: [f32; 3]) -> f32 {
    0.5 * (after - before) / ((peak - before) + (peak - after))
}
