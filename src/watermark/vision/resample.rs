//! Rectifies a part of an image: undoes a homography and a smooth displacement.

use std::array::from_fn;

use itertools::izip;
use stegcluster_imaging::simd::vectorised;
use wide::f32x4;

use crate::vision::homography::{Homography, Point, rectangle, signed_area};
use crate::vision::plane::{ImageView, LerpTaps, Plane, UpsampledPlane};

/// The source is downscaled until it has this many pixels per output sample along an axis.
const OVERSAMPLING: f64 = 1.3;
/// The most pixels of the downscaled source, which bounds memory for long, rotated rectangles.
const SOURCE_PIXELS_MAX: f64 = 3e6;
/// A box filter that is barely wider than a pixel blurs unevenly, so smaller factors are ignored.
pub(crate) const DOWNSCALE_FACTOR_MIN: f64 = 1.25;
/// Rotation and perspective are ignored if they move no sample by this many pixels.
const UPRIGHT_ERROR_PX_MAX: f32 = 0.02;

/// Samples the same rectangle of an image repeatedly.
pub(crate) struct Resampler {
    source: Plane,
    /// Maps the output's samples to the source's pixels.
    to_source: [[f32; 3]; 3],
    size: [usize; 2],
    samples_per_unit: [f32; 2],
}

/// A rectified image.
pub(crate) struct Rectified {
    /// Beyond the image, its border is repeated.
    pub luma: Plane,
    /// 1 within the image, and 0 beyond it.
    pub inside: Plane,
}

/// A smooth displacement in units: the x and the y component, on a coarse grid over the rectangle.
pub(crate) type Flow = [Plane; 2];

/// Interpolates a `coarse` plane that covers the same rectangle to `[width, height]`.
pub(crate) fn stretch(coarse: &Plane, [width, height]: [usize; 2]) -> UpsampledPlane {
    let taps = |from: usize, to: usize| LerpTaps::stretched(from, to, to as f64 / from as f64);
    UpsampledPlane::new(coarse, &taps(coarse.width, width), taps(coarse.height, height))
}

impl Resampler {
    /// Prepares to sample the rectangle from the origin to `extent` with `size` samples. `to_image`
    /// maps it to the pixels of `image`. Returns `None` if it is degenerate or misses the image.
    pub fn new(
        image: &ImageView,
        to_image: &Homography,
        extent: [f64; 2],
        size: [usize; 2],
    ) -> Option<Self> {
        let quad = to_image.apply_to_quad(&rectangle(extent))?;
        let pixels_per_sample = (signed_area(&quad).abs() / (size[0] * size[1]) as f64).sqrt();
        let margin = 3.0 * pixels_per_sample.max(1.0);
        let range = |axis: usize, length: usize| {
            let values = quad.map(|corner| corner[axis]);
            let low = values.into_iter().fold(f64::MAX, f64::min) - margin;
            let high = values.into_iter().fold(f64::MIN, f64::max) + margin;
            low as usize..(high as usize).min(length)
        };
        let columns = range(0, image.width);
        let rows = range(1, image.height);
        let left = columns.start;
        let top = rows.start;
        let width = columns.len();
        let height = rows.len();
        let for_memory = ((width * height) as f64 / SOURCE_PIXELS_MAX).sqrt();
        let factor = (pixels_per_sample / OVERSAMPLING).max(for_memory);
        let factor = if factor < DOWNSCALE_FACTOR_MIN { 1.0 } else { factor };
        if (width.min(height) as f64) < 4.0 * factor {
            return None;
        }
        let source = Plane::from_region(image, [left, top], [width, height], factor);
        let units_per_sample = [0, 1].map(|axis| extent[axis] / size[axis] as f64);
        let to_source = Homography::scaling(units_per_sample)
            .then(to_image)
            .then(&Homography::translation([-(left as f64), -(top as f64)]))
            .then(&Homography::scaling([1.0 / factor; 2]));
        let to_source = [0, 1, 2].map(|row| [0, 1, 2].map(|i| to_source.0[(row, i)] as f32));
        let samples_per_unit = units_per_sample.map(|units| units.recip() as f32);
        Some(Self { source, to_source, size, samples_per_unit })
    }

    /// Filters the source, before any interpolation has blurred its edges.
    pub fn filtered(&self, filter: impl FnOnce(&Plane) -> Plane) -> Self {
        Self { source: filter(&self.source), ..*self }
    }

    /// Returns the rectangle. With `flow`, each sample is read at its position plus that
    /// displacement.
    pub fn resample(&self, flow: Option<&Flow>) -> Rectified {
        if flow.is_none() && self.is_upright() {
            return self.resample_upright();
        }
        let [width, height] = self.size;
        let mut luma = Plane::new(width, height);
        let mut inside = Plane::new(width, height);
        let flow = flow.map(|flow| flow.each_ref().map(|plane| stretch(plane, self.size)));
        let mut xs = vec![0.0; width];
        let mut ys = vec![0.0; width];
        let [to_x, to_y, to_depth] = self.to_source;
        let limits = self.source.size().map(|length| length as f32);
        for y in 0..height {
            match &flow {
                Some([along_x, along_y]) => {
                    along_x.write_row(y, self.samples_per_unit[0], &mut xs);
                    along_y.write_row(y, self.samples_per_unit[1], &mut ys);
                }
                None => [&mut xs, &mut ys].into_iter().for_each(|row| row.fill(0.0)),
            }
            // Replace each displacement with the position in the source.
            let samples = izip!(&mut xs, &mut ys, inside.row_mut(y));
            for (column, (u, v, inside)) in (0i32..).zip(samples) {
                let x = *u + column as f32 + 0.5;
                let y = *v + y as f32 + 0.5;
                let scale = 1.0 / (to_depth[0] * x + to_depth[1] * y + to_depth[2]);
                *u = (to_x[0] * x + to_x[1] * y + to_x[2]) * scale;
                *v = (to_y[0] * x + to_y[1] * y + to_y[2]) * scale;
                *inside =
                    f32::from((*u >= 0.0) & (*v >= 0.0) & (*u < limits[0]) & (*v < limits[1]));
            }
            for (out, (&u, &v)) in luma.row_mut(y).iter_mut().zip(xs.iter().zip(&ys)) {
                *out = bicubic(&self.source, u, v);
            }
        }
        Rectified { luma, inside }
    }

    /// Returns true if the rectangle is only scaled, mirrored and moved.
    fn is_upright(&self) -> bool {
        let [[_, shear_x, _], [shear_y, _, _], [tilt_x, tilt_y, scale]] = self.to_source;
        let side = self.size[0].max(self.size[1]) as f32;
        let source_side = self.source.width.max(self.source.height) as f32;
        let shear = shear_x.abs() + shear_y.abs();
        let perspective = (tilt_x.abs() + tilt_y.abs()) * source_side;
        let error = (shear + perspective) * side;
        error < UPRIGHT_ERROR_PX_MAX * scale.abs()
    }

    /// Interpolates one axis after the other, which takes a fraction of the time.
    fn resample_upright(&self) -> Rectified {
        let [width, height] = self.size;
        let mut luma = Plane::new(width, height);
        let mut inside = Plane::new(width, height);
        let along = |axis: usize| {
            let row = self.to_source[axis];
            let length = self.source.size()[axis];
            (0..self.size[axis]).map(move |i| {
                let position = (row[axis] * (i as f32 + 0.5) + row[2]) / self.to_source[2][2];
                (cubic_taps(position, length), (0.0..length as f32).contains(&position))
            })
        };
        let (columns, inside_row): (Vec<_>, Vec<f32>) =
            along(0).map(|(taps, is_inside)| (taps, f32::from(is_inside))).unzip();
        let mut line = vec![0.0; self.source.width];
        for (y, (down, is_inside)) in along(1).enumerate() {
            let [a, b, c, d] = from_fn(|i| self.source.row(down.first + i));
            let k = down.weights.to_array();
            vectorised(
                #[inline(always)]
                || {
                    for (out, a, b, c, d) in izip!(&mut line, a, b, c, d) {
                        *out = a * k[0] + b * k[1] + c * k[2] + d * k[3];
                    }
                },
            );
            for (out, across) in luma.row_mut(y).iter_mut().zip(&columns) {
                *out = (four_values(&line[across.first..]) * across.weights).reduce_add();
            }
            if is_inside {
                inside.row_mut(y).copy_from_slice(&inside_row);
            }
        }
        Rectified { luma, inside }
    }
}

/// Four consecutive values, and their weights in an interpolation.
struct CubicTaps {
    /// The index of the first value.
    first: usize,
    weights: f32x4,
}

/// Returns the taps of the Catmull-Rom spline (Keys, 1981) at `position`.
/// `length` must be at least 4. A position near or beyond the border is moved inside.
#[inline(always)]
fn cubic_taps(position: f32, length: usize) -> CubicTaps {
    // Unlike `clamp`, `max` also replaces NaN.
    let position = (position - 1.5).max(0.0).min(length as f32 - 3.01);
    let first = position as u32;
    let t = f32x4::splat(position - first as f32);
    let cubic = f32x4::from([-0.5, 1.5, -1.5, 0.5]) * t + f32x4::from([1.0, -2.5, 2.0, -0.5]);
    let linear = cubic * t + f32x4::from([-0.5, 0.0, 0.5, 0.0]);
    CubicTaps { first: first as usize, weights: linear * t + f32x4::from([0.0, 1.0, 0.0, 0.0]) }
}

#[inline(always)]
fn four_values(values: &[f32]) -> f32x4 {
    f32x4::from(values.first_chunk::<4>().copied().unwrap_or_default())
}

#[inline(always)]
fn bicubic(plane: &Plane, x: f32, y: f32) -> f32 {
    let across = cubic_taps(x, plane.width);
    let down = cubic_taps(y, plane.height);
    let row = |i: usize| {
        let start = (down.first + i) * plane.width + across.first;
        four_values(&plane.values[start..]) * down.weights.as_array()[i]
    };
    ((row(0) + row(1) + row(2) + row(3)) * across.weights).reduce_add()
}

/// Returns the centre of cell `[x, y]` of a grid of `size` cells, from 0 to 1 along each axis.
pub(crate) fn cell_centre(cell: [usize; 2], size: [usize; 2]) -> Point {
    [0, 1].map(|axis| (cell[axis] as f64 + 0.5) / size[axis] as f64)
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::images::noise;

    use super::*;

    #[test]
    fn upright_rectangle_has_the_same_samples_as_any_other() {
        let samples = noise(1, 90 * 70);
        let image = ImageView { width: 90, height: 70, samples: &samples };
        // The image is mirrored, and the rectangle reaches beyond two of its borders.
        let to_image = Homography::affine([[-1.1, 0.0], [0.0, 0.9]], [100.3, -7.2]);
        let resampler = Resampler::new(&image, &to_image, [60.0, 50.0], [61, 47]).unwrap();
        assert!(resampler.is_upright());
        let no_flow = [Plane::new(2, 2), Plane::new(2, 2)];
        let [fast, general] = [None, Some(&no_flow)].map(|flow| resampler.resample(flow));
        assert_eq!(fast.inside.values, general.inside.values);
        assert!(izip!(fast.luma.values, general.luma.values).all(|(a, b)| (a - b).abs() < 0.01));
    }
}
