//! Refines the alignment of a suspect image beyond a homography, to undo lens distortion, bending
//! and small errors.
//!
//! Both methods are Gauss-Newton iterations on a smooth displacement (Lucas and Kanade, 1981): one
//! compares with the original, the other with the periodic pattern. Neither sees a fingerprint.

use itertools::iproduct;
use nalgebra::{SMatrix, SVector};

use crate::signal::frame::Frame;
use crate::signal::pattern::{OVERSAMPLING, TILE};
use crate::vision::homography::Homography;
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::{Flow, Resampler, cell_centre, stretch};

/// The spacing of the displacement's grid, in units.
const BLOCK_UNITS: f64 = 24.0;
/// The monomials of a cubic polynomial in x and y.
const TERMS: usize = 10;
/// The degree of each monomial.
const DEGREES: [usize; TERMS] = [0, 1, 1, 2, 2, 2, 3, 3, 3, 3];
/// The pyramid for the comparison with an original, from coarse to fine.
const PYRAMID: [PyramidLevel; 3] = [
    PyramidLevel { chips_per_sample: 4, iterations: 4 },
    PyramidLevel { chips_per_sample: 2, iterations: 3 },
    PyramidLevel { chips_per_sample: 1, iterations: 3 },
];
/// A level of the pyramid is done once a step is shorter than this many of its samples (root mean
/// square).
const CONVERGED_STEP_SAMPLES: f32 = 0.01;
/// The subtraction of an original absorbs a displacement of this size (root mean square).
const NEGLIGIBLE_UNITS: f32 = 0.1;
/// The iterations of the comparison with the pattern.
const PATTERN_ITERATIONS: usize = 5;
/// Neighbouring samples are correlated, so each counts as this share of an independent one.
const INDEPENDENT_SHARE: f32 = 0.1;
const ORIGINAL_PRIOR: Prior = Prior { polynomial: [4.0, 3.0, 1.5, 1.0], local: 0.7, window: 1.5 };
const PATTERN_PRIOR: Prior = Prior { polynomial: [1.2; 4], local: 0.3, window: 3.0 };

type Coefficients = SVector<f64, { 2 * TERMS }>;

struct PyramidLevel {
    chips_per_sample: usize,
    iterations: usize,
}

/// The pattern at one sample of its tile. Lengths are in units.
#[derive(Clone, Copy)]
struct PatternSample {
    value: f32,
    slope_x: f32,
    slope_y: f32,
    /// The negative mean of the second derivatives.
    curvature: f32,
}

/// What is expected of a displacement before the image is seen, as standard deviations in units.
struct Prior {
    /// Of the polynomial's coefficients, by degree.
    polynomial: [f64; 4],
    /// Of the rest.
    local: f32,
    /// The distance over which the rest varies, in blocks.
    window: f64,
}

/// A displacement: a cubic polynomial, and a local rest.
pub(crate) struct Displacement {
    coefficients: Coefficients,
    local: Flow,
}

/// The normal equations `information · step = gradient` of the log-likelihood in each block.
struct Equations {
    /// The entries xx, xy and yy of the matrix, followed by x and y of the vector.
    sums: [Plane; 5],
}

/// Sums five `terms` over each of `blocks`. The function gets the index and the `[x, y]` of each
/// sample in a plane of `[width, height]`, in row-major order.
fn sum_by_block(
    [columns, rows]: [usize; 2],
    [width, height]: [usize; 2],
    mut terms: impl FnMut(usize, [usize; 2]) -> [f32; 5],
) -> [Plane; 5] {
    let mut sums = std::array::from_fn(|_| Plane::new(columns, rows));
    for (y, column) in iproduct!(0..height, 0..columns) {
        let mut total = [0.0; 5];
        for x in column * width / columns..(column + 1) * width / columns {
            total.iter_mut().zip(terms(y * width + x, [x, y])).for_each(|(sum, v)| *sum += v);
        }
        for (plane, total) in sums.iter_mut().zip(total) {
            plane.row_mut(y * rows / height)[column] += total;
        }
    }
    sums
}

/// Returns the root mean square of the distances between two displacements, in units.
fn rms_distance(a: &Flow, b: &Flow) -> f32 {
    let pairs = a.iter().zip(b).flat_map(|(a, b)| a.values.iter().zip(&b.values));
    (pairs.map(|(a, b)| (a - b).powi(2)).sum::<f32>() / a[0].values.len() as f32).sqrt()
}

impl Displacement {
    /// Returns no displacement.
    pub fn new(frame: Frame) -> Self {
        let [width, height] = frame.extent().map(|units| (units / BLOCK_UNITS).ceil() as usize);
        let local = [Plane::new(width, height), Plane::new(width, height)];
        Self { coefficients: Coefficients::zeros(), local }
    }

    /// Returns the displacement on its grid.
    pub fn flow(&self) -> Flow {
        let [x, y] = self.polynomial(&self.coefficients);
        [x.zip(&self.local[0], |a, b| a + b), y.zip(&self.local[1], |a, b| a + b)]
    }

    /// Returns true if the displacement is too small to be worth resampling the suspect.
    pub fn is_negligible(&self) -> bool {
        let none = self.local.each_ref().map(|plane| Plane::new(plane.width, plane.height));
        rms_distance(&self.flow(), &none) < NEGLIGIBLE_UNITS
    }

    /// Returns the values of the monomials at each block.
    fn monomials(&self) -> impl Iterator<Item = SVector<f64, TERMS>> {
        let size = self.local[0].size();
        let [width, height] = size;
        iproduct!(0..height, 0..width).map(move |(y, x)| {
            let [x, y] = cell_centre([x, y], size).map(|share| 2.0 * share - 1.0);
            [1.0, x, y, x * x, x * y, y * y, x * x * x, x * x * y, x * y * y, y * y * y].into()
        })
    }

    fn polynomial(&self, coefficients: &Coefficients) -> Flow {
        let [width, height] = self.local[0].size();
        [0, TERMS].map(|first| {
            let coefficients = coefficients.fixed_rows::<TERMS>(first);
            let values = self.monomials().map(|terms| terms.dot(&coefficients) as f32).collect();
            Plane { width, height, values }
        })
    }

    /// Takes one step: fits the polynomial, and then the local rest to what remains.
    fn update(&mut self, Equations { sums }: Equations, prior: &Prior) {
        let precision = |i: usize, _| prior.polynomial[DEGREES[i % TERMS]].powi(-2);
        let precision = Coefficients::from_fn(precision);
        let mut matrix = SMatrix::from_diagonal(&precision);
        let mut gradient = -precision.component_mul(&self.coefficients);
        for (i, terms) in self.monomials().enumerate() {
            let [xx, xy, yy, x, y] = sums.each_ref().map(|plane| f64::from(plane.values[i]));
            let outer = terms * terms.transpose();
            for (row, column, weight) in [(0, 0, xx), (TERMS, 0, xy), (TERMS, TERMS, yy)] {
                let mut part = matrix.fixed_view_mut::<TERMS, TERMS>(row, column);
                part += outer * weight;
            }
            gradient += Coefficients::from_fn(|i, _| terms[i % TERMS] * [x, y][i / TERMS]);
        }
        // The decomposition reads only the lower triangle.
        let Some(step) = matrix.cholesky().map(|matrix| matrix.solve(&gradient)) else { return };
        self.coefficients += step;
        let [step_x, step_y] = self.polynomial(&step);
        let [xx, xy, yy, mut x, mut y] = sums;
        for i in 0..x.values.len() {
            x.values[i] -= xx.values[i] * step_x.values[i] + xy.values[i] * step_y.values[i];
            y.values[i] -= xy.values[i] * step_x.values[i] + yy.values[i] * step_y.values[i];
        }
        let windowed = [xx, xy, yy, x, y].map(|plane| plane.blurred(prior.window));
        let blocks = (std::f64::consts::TAU * prior.window * prior.window) as f32;
        let precision = 1.0 / (prior.local * prior.local * blocks);
        let [local_x, local_y] = &mut self.local;
        for (i, (u, v)) in local_x.values.iter_mut().zip(&mut local_y.values).enumerate() {
            let [xx, xy, yy, x, y] = windowed.each_ref().map(|plane| plane.values[i]);
            // Where the image fixes only one direction, the other must not follow the noise.
            let damping = precision + 0.02 * (xx + yy);
            let xx = xx + damping;
            let yy = yy + damping;
            let x = x - precision * *u;
            let y = y - precision * *v;
            *u += (yy * x - xy * y) / (xx * yy - xy * xy);
            *v += (xx * y - xy * x) / (xx * yy - xy * xy);
        }
    }

    /// Aligns `suspect` with `original`, from coarse to fine. `to_suspect` and `original` cover
    /// `frame`; the latter has two samples per chip.
    pub fn fit_original(
        &mut self,
        frame: Frame,
        suspect: &ImageView,
        to_suspect: &Homography,
        original: &Plane,
    ) -> Option<()> {
        for PyramidLevel { chips_per_sample, iterations } in PYRAMID {
            let target = normalised(&original.downscale(2.0 * chips_per_sample as f64));
            let size = target.size();
            // Downscaling drops the last columns and rows if they are incomplete.
            let covered = |axis: usize| {
                (2 * chips_per_sample * size[axis]) as f64 / original.size()[axis] as f64
            };
            let extent = [0, 1].map(|axis| frame.extent()[axis] * covered(axis));
            let resampler = Resampler::new(suspect, to_suspect, extent, size)?;
            let samples_per_unit = (size[0] as f64 / extent[0]) as f32;
            let [slope_x, slope_y] =
                target.gradient().map(|slope| slope.map(|v| v * samples_per_unit));
            for _ in 0..iterations {
                let flow = self.flow();
                let seen = resampler.resample(Some(&flow));
                let error = normalised(&seen.luma).zip(&target, |seen, target| target - seen);
                // Captions and stickers have a large error, and so count little.
                let weight = error.clone().map(|v| v * v).blurred(2.5);
                let weight = weight.zip(&seen.inside, |square, inside| inside / (square + 0.03));
                let sums = sum_by_block(self.local[0].size(), size, |i, _| {
                    let x = slope_x.values[i];
                    let y = slope_y.values[i];
                    let error = error.values[i];
                    [x * x, x * y, y * y, x * error, y * error]
                        .map(|term| term * weight.values[i] * INDEPENDENT_SHARE)
                });
                self.update(Equations { sums }, &ORIGINAL_PRIOR);
                if rms_distance(&flow, &self.flow()) * samples_per_unit < CONVERGED_STEP_SAMPLES {
                    break;
                }
            }
        }
        Some(())
    }

    /// Aligns with one period of the pattern, `tile`. `residual` is the prefiltered suspect, which
    /// was rectified to `frame`. `score` is their correlation in standard deviations. Returns
    /// `None` if the iteration loses the pattern.
    pub fn from_pattern(frame: Frame, residual: &Plane, tile: &Plane, score: f32) -> Option<Self> {
        let mut change = Self::new(frame);
        let size = residual.size();
        let blocks = change.local[0].size();
        let scale =
            [0, 1].map(|i| (frame.extent()[i] / size[i] as f64) as f32 * OVERSAMPLING as f32);
        let lookup = pattern_and_slopes(tile);
        let mut first_correlation = None;
        for _ in 0..PATTERN_ITERATIONS {
            let flow = change.flow().map(|plane| stretch(&plane, size));
            let mut rows = [vec![0.0; size[0]], vec![0.0; size[0]]];
            let [correlations, curvatures, energies, x, y] = sum_by_block(blocks, size, |i, at| {
                if at[0] == 0 {
                    for (flow, row) in flow.iter().zip(&mut rows) {
                        flow.write_row(at[1], OVERSAMPLING as f32, row);
                    }
                }
                let [x, y] = [0, 1].map(|axis| {
                    let position = (at[axis] as f32 + 0.5) * scale[axis] - rows[axis][at[0]];
                    (position + (TILE as f32 + 0.5)) as u32 as usize % TILE
                });
                let pattern = lookup[y * TILE + x];
                let seen = residual.values[i];
                [
                    seen * pattern.value,
                    seen * pattern.curvature,
                    seen * seen,
                    -seen * pattern.slope_x,
                    -seen * pattern.slope_y,
                ]
            });
            let total = |plane: &Plane| plane.values.iter().sum::<f32>();
            let correlation = total(&correlations);
            let noise = *first_correlation.get_or_insert(correlation) / score;
            if !(noise > 0.0 && total(&curvatures) > 0.0) {
                return None;
            }
            // The log-likelihood is half the squared score. Its curvature is too noisy to measure
            // in a block, so each block gets a share of the total.
            let gain = correlation / (noise * noise);
            let per_energy = gain * total(&curvatures) / total(&energies);
            let information = energies.map(|energy| energy * per_energy);
            let [x, y] = [x, y].map(|plane| plane.map(|v| v * gain));
            let sums = [information.clone(), Plane::new(blocks[0], blocks[1]), information, x, y];
            change.update(Equations { sums }, &PATTERN_PRIOR);
        }
        Some(change)
    }
}

/// Returns the samples of `tile` with their derivatives, in row-major order.
fn pattern_and_slopes(tile: &Plane) -> Vec<PatternSample> {
    let rate = OVERSAMPLING as f32;
    let entry = |(y, x): (usize, usize)| {
        let at = |x: usize, y: usize| tile.values[y % TILE * TILE + x % TILE];
        let left = at(x + TILE - 1, y);
        let right = at(x + 1, y);
        let above = at(x, y + TILE - 1);
        let below = at(x, y + 1);
        let curvature = (4.0 * at(x, y) - left - right - above - below) * rate * rate / 2.0;
        PatternSample {
            value: at(x, y),
            slope_x: (right - left) * rate / 2.0,
            slope_y: (below - above) * rate / 2.0,
            curvature,
        }
    };
    iproduct!(0..TILE, 0..TILE).map(entry).collect()
}

/// Removes brightness and contrast, which filters and cameras change.
fn normalised(luma: &Plane) -> Plane {
    let detail = luma.blurred(0.8).high_passed(2.5);
    let squares = detail.clone().map(|v| v * v).blurred(3.0);
    detail.zip(&squares, |detail, square| detail / (square + 2.0).sqrt())
}
