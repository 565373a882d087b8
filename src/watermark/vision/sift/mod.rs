//! SIFT keypoints and descriptors (Lowe, *Distinctive Image Features from Scale-Invariant
//! Keypoints*, 2004).
//!
//! Each level of the scale space keeps a limited number of keypoints, spread over the image. This
//! bounds the time, and keeps a screenshot's text from displacing a small, faint photograph.
//! The crate `lowe-sift` has no such limit, and needs 390 ms and 70 MB for one megapixel.
//! Begin reading at [`Features::extract`].

mod descriptor;
pub(crate) mod packed;

use std::array::from_fn;

use itertools::{Itertools, izip};
use nalgebra::{Matrix2, Vector2};

pub(crate) use self::descriptor::{DESCRIPTOR_LEN, Descriptor};
use stegcluster_imaging::parallel;
use stegcluster_imaging::simd::vectorised;

use self::descriptor::{describe, orientations};
use crate::vision::homography::Point;
use crate::vision::plane::{ImageView, LerpTaps, Plane, UpsampledPlane, peak_offset};

const SUSPECT: Budget =
    Budget { pixels_max: 2.1e6, first_octave: 1000, second_octave: 500, later_octaves: 250 };
const ORIGINAL: Budget =
    Budget { pixels_max: 1.0e6, first_octave: 250, second_octave: 250, later_octaves: 200 };
const COARSE: Budget =
    Budget { pixels_max: 0.4e6, first_octave: 170, second_octave: 80, later_octaves: 55 };
const STRETCHED: Budget =
    Budget { pixels_max: 0.1e6, first_octave: 50, second_octave: 50, later_octaves: 50 };
/// The factors by which two further views of an original are widened and heightened.
const STRETCHES: [[f64; 2]; 2] = [[1.8, 1.0], [1.0, 1.8]];
/// An image with fewer pixels is first doubled in size, to find its finest keypoints.
const DOUBLING_PIXELS_MAX: f64 = 0.3e6;
const OCTAVE_SIDE_MIN_PIXELS: usize = 12;
const LEVELS_PER_OCTAVE: usize = 3;
/// The blur of an octave's first level.
const BASE_SIGMA_PIXELS: f64 = 1.3;
/// The blur that an image is assumed to have.
const INPUT_SIGMA_PIXELS: f64 = 0.5;
/// The weakest difference of Gaussians at a keypoint.
const CONTRAST_MIN_GREY_LEVELS: f32 = 0.4;
/// The largest ratio of principal curvatures. A keypoint above it lies on a straight edge.
const CURVATURE_RATIO_MAX: f32 = 20.0;
/// Keypoints compete with the others in a square of this side.
const TILE_SIDE_PIXELS: usize = 40;

/// An oriented blob, in pixels of the image.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Keypoint {
    pub position: Point,
    /// Points along the dominant gradient. Its length is the scale: the blob's standard deviation.
    pub axis: [f64; 2],
    /// True if the blob is darker than its surroundings.
    pub is_dark: bool,
    /// The blob was round after multiplying x, and dividing y, by this factor.
    pub stretch: f64,
}

/// The keypoints of one image. An image without structure has none.
pub(crate) struct Features {
    /// The image's width and height in pixels.
    pub size: [f64; 2],
    pub keypoints: Vec<Keypoint>,
    /// One descriptor for each keypoint.
    pub descriptors: Vec<Descriptor>,
}

/// Bounds the time and memory for one image.
struct Budget {
    /// A larger image is downscaled.
    pixels_max: f64,
    /// The most keypoints in each level of these octaves.
    first_octave: usize,
    second_octave: usize,
    later_octaves: usize,
}

/// An extremum of the difference of Gaussians, in pixels of its octave.
struct Blob {
    position: [f32; 2],
    /// The distance from the level in which it was found, in levels.
    level_offset: f32,
    contrast: f32,
}

impl Features {
    /// Returns the features of an image that may show an original in a small part of its area.
    pub fn of_suspect(image: &ImageView) -> Self {
        Self::new(image, &SUSPECT)
    }

    /// Returns the features of an original. Stretched views help with a changed aspect ratio, as in
    /// ASIFT (Morel and Yu, 2009).
    pub fn of_original(image: &ImageView) -> Self {
        let mut features = Self::new(image, &ORIGINAL);
        STRETCHES.into_iter().for_each(|zoom| features.extract(image, &STRETCHED, zoom));
        features.descriptors.shrink_to_fit();
        features
    }

    /// Returns about a thousand coarse features of an original.
    pub fn coarse(image: &ImageView) -> Self {
        Self::new(image, &COARSE)
    }

    fn new(image: &ImageView, budget: &Budget) -> Self {
        let size = [image.width as f64, image.height as f64];
        let mut features = Self { size, keypoints: Vec::new(), descriptors: Vec::new() };
        let zoom = if size[0] * size[1] <= DOUBLING_PIXELS_MAX { 2.0 } else { 1.0 };
        features.extract(image, budget, [zoom; 2]);
        features
    }

    /// Adds the keypoints of `image`, after downscaling it to `budget` and enlarging it by `zoom`.
    fn extract(&mut self, image: &ImageView, budget: &Budget, zoom: [f64; 2]) {
        let factor = (self.size[0] * self.size[1] / budget.pixels_max).sqrt().max(1.0);
        if self.size[0].min(self.size[1]) / factor < OCTAVE_SIDE_MIN_PIXELS as f64 {
            return;
        }
        let mut plane = enlarged(Plane::from_image(image, factor), zoom);
        let sigma = INPUT_SIGMA_PIXELS * zoom[0].max(zoom[1]);
        let mut factors = zoom.map(|v| factor / v);
        plane = blurred(&plane, [sigma, BASE_SIGMA_PIXELS], Vec::new());
        let later = std::iter::repeat(budget.later_octaves);
        for limit in [budget.first_octave, budget.second_octave].into_iter().chain(later) {
            if plane.width.min(plane.height) < OCTAVE_SIDE_MIN_PIXELS {
                break;
            }
            plane = self.add_octave(plane, factors, limit);
            factors = factors.map(|v| 2.0 * v);
        }
    }

    /// Adds up to `limit` keypoints for each level of the octave that begins with `base`. A pixel
    /// of `base` spans `factors` pixels of the image. Returns the base of the next octave.
    fn add_octave(&mut self, base: Plane, factors: [f64; 2], limit: usize) -> Plane {
        let sigma = |level: f64| BASE_SIGMA_PIXELS * (level / LEVELS_PER_OCTAVE as f64).exp2();
        let next = |plane: &Plane, level: usize, buffer| {
            blurred(plane, [sigma(level as f64), sigma(level as f64 + 1.0)], buffer)
        };
        // Only four levels are in memory at a time.
        let mut levels = vec![base];
        let mut buffer = Vec::new();
        (0..2).for_each(|level| levels.push(next(&levels[level], level, Vec::new())));
        for level in 1..=LEVELS_PER_OCTAVE {
            levels.push(next(&levels[2], level + 1, buffer));
            let blobs = spread(find_blobs(&levels), levels[0].width);
            let plane = &levels[1];
            let oriented = blobs.iter().flat_map(|blob| {
                let scale = sigma(level as f64 + f64::from(blob.level_offset)) as f32;
                orientations(plane, blob.position, scale)
                    .map(move |angle| (blob, [scale * angle.cos(), scale * angle.sin()]))
            });
            let oriented = oriented.take(limit).collect_vec();
            let descriptor = |&(blob, axis): &(&Blob, _)| describe(plane, blob.position, axis);
            self.descriptors.extend(parallel::map(&oriented, descriptor));
            for (blob, axis) in oriented {
                self.keypoints.push(Keypoint {
                    position: from_fn(|i| f64::from(blob.position[i]) * factors[i]),
                    axis: from_fn(|i| f64::from(axis[i]) * factors[1 - i]),
                    stretch: (factors[1] / factors[0]).sqrt(),
                    is_dark: blob.contrast > 0.0,
                });
            }
            buffer = levels.remove(0).values;
        }
        levels[0].downscale(2.0)
    }
}

/// Multiplies the width and height by `zoom`, with bilinear interpolation.
fn enlarged(plane: Plane, zoom: [f64; 2]) -> Plane {
    if zoom == [1.0; 2] {
        return plane;
    }
    let taps = |length: usize, zoom: f64| {
        LerpTaps::stretched(length, (length as f64 * zoom) as usize, zoom)
    };
    UpsampledPlane::new(&plane, &taps(plane.width, zoom[0]), taps(plane.height, zoom[1])).to_plane()
}

/// Raises the Gaussian blur of `plane` from one standard deviation to another, reusing `values`.
/// Unlike [`Plane::blurred`], it sums in registers and needs no temporary plane.
fn blurred(plane: &Plane, [from, to]: [f64; 2], mut values: Vec<f32>) -> Plane {
    const LANES: usize = 32;
    let width = plane.width;
    let height = plane.height;
    let variance = to * to - from * from;
    let radius = (3.0 * variance.sqrt()).round() as usize;
    let kernel = (0..=radius).map(|i| (-0.5 * (i * i) as f64 / variance).exp() as f32);
    let total = 2.0 * kernel.clone().sum::<f32>() - 1.0;
    // Taps come in pairs, so the central tap is added twice.
    let mut kernel = kernel.map(|weight| weight / total).collect_vec();
    kernel[0] /= 2.0;
    let convolve = |taps: &[[&[f32]; 2]], out: &mut [f32]| {
        vectorised(
            #[inline(always)]
            || match out.len().checked_sub(LANES) {
                Some(last) => {
                    for x in (0..last).step_by(LANES).chain([last]) {
                        convolve_at::<LANES>(&kernel, taps, x, out);
                    }
                }
                None => (0..out.len()).for_each(|x| convolve_at::<1>(&kernel, taps, x, out)),
            },
        )
    };
    values.resize(width * height, 0.0);
    let mut padded = vec![0.0; width + 2 * radius];
    for (y, out) in values.chunks_exact_mut(width).enumerate() {
        let rows = (0..=radius).map(|i| [y.saturating_sub(i), (y + i).min(height - 1)]);
        let rows = rows.map(|pair| pair.map(|y| plane.row(y))).collect_vec();
        convolve(&rows, &mut padded[radius..radius + width]);
        let first = padded[radius];
        let last = padded[radius + width - 1];
        padded[..radius].fill(first);
        padded[radius + width..].fill(last);
        let columns = (0..=radius).map(|i| [&padded[radius - i..], &padded[radius + i..]]);
        convolve(&columns.collect_vec(), out);
    }
    Plane { width, height, values }
}

/// Writes `N` weighted sums of pairs of `taps` to `out`, from column `x` on.
#[inline(always)]
fn convolve_at<const N: usize>(kernel: &[f32], taps: &[[&[f32]; 2]], x: usize, out: &mut [f32]) {
    let mut sums = [0.0; N];
    for (weight, [a, b]) in kernel.iter().zip(taps) {
        let a = &a[x..x + N];
        let b = &b[x..x + N];
        (0..N).for_each(|i| sums[i] += weight * (a[i] + b[i]));
    }
    out[x..x + N].copy_from_slice(&sums);
}

/// Returns the extrema of the middle difference of four successive Gaussian `levels`.
fn find_blobs(levels: &[Plane]) -> Vec<Blob> {
    let width = levels[0].width;
    let height = levels[0].height;
    let mut rows: [Vec<f32>; 3] = from_fn(|_| vec![0.0; width]);
    let mut is_extremum = vec![0_u8; width - 2];
    let mut blobs = Vec::new();
    for y in 0..height {
        rows.rotate_left(1);
        let pixels = izip!(&mut rows[2], levels[2].row(y), levels[1].row(y));
        vectorised(|| pixels.for_each(|(out, coarse, fine)| *out = coarse - fine));
        if y < 2 {
            continue;
        }
        vectorised(
            #[inline(always)]
            || flag_extrema(&rows, &mut is_extremum),
        );
        let columns = memchr::memchr_iter(1, &is_extremum);
        blobs.extend(columns.filter_map(|x| localise(levels, x + 1, y - 1)));
    }
    blobs
}

/// Sets a flag for each inner pixel of the middle row that is an extremum among its 8 neighbours.
#[inline(always)]
fn flag_extrema(rows: &[Vec<f32>; 3], flags: &mut [u8]) {
    let count = flags.len();
    let shifted = |row: usize, by: usize| &rows[row][by..][..count];
    let before = [shifted(0, 0), shifted(0, 1), shifted(0, 2), shifted(1, 0)];
    let centre = shifted(1, 1);
    let after = [shifted(1, 2), shifted(2, 0), shifted(2, 1), shifted(2, 2)];
    for x in 0..count {
        let value = centre[x];
        let mut is_maximum = value > CONTRAST_MIN_GREY_LEVELS;
        let mut is_minimum = value < -CONTRAST_MIN_GREY_LEVELS;
        // Of two equal neighbours, the first wins.
        for (before, after) in before.iter().zip(&after) {
            is_maximum &= (value > before[x]) & (value >= after[x]);
            is_minimum &= (value < before[x]) & (value <= after[x]);
        }
        flags[x] = u8::from(is_maximum | is_minimum);
    }
}

/// Interpolates a spatial extremum. Returns `None` if it is an edge, or no extremum in scale.
fn localise(levels: &[Plane], x: usize, y: usize) -> Option<Blob> {
    let at = |level: usize, column: usize, row: usize| {
        let index = (y + row - 1) * levels[0].width + x + column - 1;
        levels[level + 1].values[index] - levels[level].values[index]
    };
    let finer = at(0, 1, 1);
    let contrast = at(1, 1, 1);
    let coarser = at(2, 1, 1);
    if (contrast - finer) * contrast <= 0.0 || (contrast - coarser) * contrast <= 0.0 {
        return None;
    }
    let xx = at(1, 0, 1) + at(1, 2, 1) - 2.0 * contrast;
    let yy = at(1, 1, 0) + at(1, 1, 2) - 2.0 * contrast;
    let xy = (at(1, 0, 0) + at(1, 2, 2) - at(1, 0, 2) - at(1, 2, 0)) / 4.0;
    let hessian = Matrix2::new(xx, xy, xy, yy);
    let bound = (CURVATURE_RATIO_MAX + 1.0).powi(2) / CURVATURE_RATIO_MAX;
    if (xx + yy).powi(2) >= bound * hessian.determinant() {
        return None;
    }
    let gradient = Vector2::new(at(1, 2, 1) - at(1, 0, 1), at(1, 1, 2) - at(1, 1, 0)) / 2.0;
    let offset = (-hessian.try_inverse()? * gradient).map(|v| v.clamp(-1.0, 1.0));
    let position = [x as f32 + 0.5 + offset.x, y as f32 + 0.5 + offset.y];
    Some(Blob { position, level_offset: peak_offset([finer, contrast, coarser]), contrast })
}

/// Sorts `blobs` by priority. A blob's priority rises with its contrast, and falls with the number
/// of stronger blobs in its tile.
fn spread(mut blobs: Vec<Blob>, width: usize) -> Vec<Blob> {
    let tile = |blob: &Blob| {
        let [column, row] = blob.position.map(|v| v as usize / TILE_SIDE_PIXELS);
        row * (width / TILE_SIDE_PIXELS + 1) + column
    };
    // The bits of positive floats have the order of their values.
    blobs.sort_unstable_by_key(|blob| !blob.contrast.abs().to_bits());
    let mut counts = vec![0.0; blobs.iter().map(tile).max().map_or(0, |last| last + 1)];
    blobs.sort_by_cached_key(|blob| {
        counts[tile(blob)] += 1.0;
        (counts[tile(blob)] / blob.contrast.abs().sqrt()).to_bits()
    });
    blobs
}
