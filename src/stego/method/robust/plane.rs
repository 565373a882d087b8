//! A plane of floating-point values, and its resampling.
//!
//! All sums have a fixed order, so the results do not depend on the CPU.

use std::f64::consts::PI;

use stegcluster_imaging::cancel::checkpoint;
use stegcluster_imaging::decode::Shape;
use stegcluster_imaging::simd::vectorised;

use crate::method::mirror;

/// The Lanczos kernel has this many lobes on each side.
const LOBES: f64 = 3.0;

/// The width and height of a plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Size {
    pub width: usize,
    pub height: usize,
}

impl Size {
    pub fn of(shape: &Shape) -> Self {
        Self { width: shape.width as usize, height: shape.height as usize }
    }

    pub fn area(self) -> usize {
        self.width * self.height
    }

    pub fn map(self, side: impl Fn(usize) -> usize) -> Self {
        Self { width: side(self.width), height: side(self.height) }
    }
}

/// Samples or DCT coefficients, row by row.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Plane {
    pub size: Size,
    pub values: Vec<f32>,
}

impl Plane {
    pub fn zeros(size: Size) -> Self {
        Self { size, values: vec![0.0; size.area()] }
    }

    /// Fills a plane with `value(x, y)`.
    pub fn from_fn(size: Size, mut value: impl FnMut(usize, usize) -> f32) -> Self {
        let mut plane = Self::zeros(size);
        for (y, row) in plane.values.chunks_exact_mut(size.width).enumerate() {
            row.iter_mut().enumerate().for_each(|(x, to)| *to = value(x, y));
        }
        plane
    }

    /// Resamples `samples` from one size to another. The edges of both coincide.
    pub fn resampled<T: Copy + Into<f32>>(samples: &[T], from: Size, to: Size) -> Self {
        let vertical = Filter::new(from.height, to.height);
        let horizontal = Filter::new(from.width, to.width);
        let mut plane = Self::zeros(to);
        let mut long_row = vec![0.0; from.width];
        for (y, row) in plane.values.chunks_exact_mut(to.width).enumerate() {
            checkpoint();
            vertical.blend_rows(samples, y, &mut long_row);
            horizontal.resample_row(&long_row, row);
        }
        plane
    }

    /// Returns the value in column `x` of row `y`, or 0 outside of the plane.
    #[inline(always)]
    pub fn get(&self, x: usize, y: usize) -> f32 {
        let Size { width, height } = self.size;
        if x < width && y < height { self.values[y * width + x] } else { 0.0 }
    }

    /// Like [`Self::get`], but mirrors the plane at its edges.
    #[inline(always)]
    pub fn mirrored(&self, x: isize, y: isize) -> f32 {
        self.values[mirror(y, self.size.height) * self.size.width + mirror(x, self.size.width)]
    }

    pub fn map(&self, value: impl Fn(f32) -> f32) -> Self {
        Self { size: self.size, values: self.values.iter().map(|&it| value(it)).collect() }
    }

    /// Combines the values of two planes of one size.
    pub fn zip(&self, other: &Self, value: impl Fn(f32, f32) -> f32) -> Self {
        let pairs = self.values.iter().zip(&other.values);
        Self { size: self.size, values: pairs.map(|(&a, &b)| value(a, b)).collect() }
    }

    /// Reduces each 3 x 3 neighbourhood: first its rows with `reduce`, and then the three results.
    pub fn filtered(&self, reduce: impl Fn([f32; 3]) -> f32) -> Self {
        let pass = |plane: &Self, step_x: isize, step_y: isize| {
            Self::from_fn(plane.size, |x, y| {
                let at =
                    |i: isize| plane.mirrored(x as isize + i * step_x, y as isize + i * step_y);
                reduce([at(-1), at(0), at(1)])
            })
        };
        pass(&pass(self, 1, 0), 0, 1)
    }

    pub fn mean_square(&self) -> f32 {
        self.map(|it| it * it).mean()
    }

    pub fn mean(&self) -> f32 {
        (self.values.iter().map(|&it| f64::from(it)).sum::<f64>() / self.values.len() as f64) as f32
    }
}

/// An enlarged plane, whose rows are computed on demand.
pub(super) struct Enlargement {
    /// Has the final width and the original height.
    wide: Plane,
    vertical: Filter,
}

impl Enlargement {
    pub fn new(plane: &Plane, to: Size) -> Self {
        let wide =
            Plane::resampled(&plane.values, plane.size, Size { width: to.width, ..plane.size });
        Self { wide, vertical: Filter::new(plane.size.height, to.height) }
    }

    /// Overwrites `row` with row `y`.
    pub fn row(&self, y: usize, row: &mut [f32]) {
        self.vertical.blend_rows(&self.wide.values, y, row);
    }
}

/// A Lanczos filter along one axis. Like the DCT, it mirrors the input at its ends.
///
/// Its work on a row is not inlined, because a browser optimises a function only between calls.
struct Filter {
    outputs: Vec<Taps>,
}

/// The weights of the consecutive inputs from `first` on that make one output.
struct Taps {
    first: usize,
    weights: Vec<f32>,
}

impl Filter {
    fn new(from: usize, to: usize) -> Self {
        if from == to {
            let copy = |first| Taps { first, weights: vec![1.0] };
            return Self { outputs: (0..to).map(copy).collect() };
        }
        let ratio = from as f64 / to as f64;
        let stretch = ratio.max(1.0);
        let taps = |output: usize| {
            let centre = (output as f64 + 0.5) * ratio - 0.5;
            let low = (centre - LOBES * stretch).ceil() as isize;
            let high = (centre + LOBES * stretch).floor() as isize;
            let first = (low..=high).map(|i| mirror(i, from)).min().unwrap_or(0);
            let last = (low..=high).map(|i| mirror(i, from)).max().unwrap_or(0);
            let mut weights = vec![0.0; last - first + 1];
            for i in low..=high {
                weights[mirror(i, from) - first] += lanczos((i as f64 - centre) / stretch);
            }
            let sum: f64 = weights.iter().sum();
            Taps { first, weights: weights.iter().map(|weight| (weight / sum) as f32).collect() }
        };
        Self { outputs: (0..to).map(taps).collect() }
    }

    /// Overwrites `row` with output row `y`. The rows of `samples` are as long as `row`.
    #[inline(never)]
    fn blend_rows<T: Copy + Into<f32>>(&self, samples: &[T], y: usize, row: &mut [f32]) {
        let Taps { first, weights } = &self.outputs[y];
        let inputs = samples[first * row.len()..].chunks_exact(row.len());
        row.fill(0.0);
        vectorised(
            #[inline(always)]
            || {
                for (input, &weight) in inputs.zip(weights) {
                    for (sum, &sample) in row.iter_mut().zip(input) {
                        *sum += weight * sample.into();
                    }
                }
            },
        );
    }

    #[inline(never)]
    fn resample_row(&self, input: &[f32], output: &mut [f32]) {
        for (to, Taps { first, weights }) in output.iter_mut().zip(&self.outputs) {
            *to = dot(weights, &input[*first..]);
        }
    }
}

/// Returns the dot product, over the length of the shorter slice.
#[inline(always)]
pub(super) fn dot(a: &[f32], b: &[f32]) -> f32 {
    a.iter().zip(b).map(|(a, b)| a * b).sum()
}

fn lanczos(x: f64) -> f64 {
    let sinc = |x: f64| if x == 0.0 { 1.0 } else { (PI * x).sin() / (PI * x) };
    sinc(x) * sinc(x / LOBES)
}
