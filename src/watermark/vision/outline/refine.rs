//! Fits the sides of an outline to the edges of the full-size leak.
//!
//! This is the edge search along normals of Harris and Stennett ("RAPID", 1990), with a robust fit
//! by iteratively reweighted least squares and Tukey's biweight.

use nalgebra::{Matrix3, Vector3};

use super::lines::Line;
use crate::vision::plane::{ImageView, peak_offset};

/// The number of places at which a side is measured.
const STATIONS: usize = 48;
/// The number of columns that are averaged at each place.
const STATION_COLUMNS: usize = 6;
/// The search range, in pixels of the downscaled leak.
const RANGE_PX: f64 = 2.5;
/// The residuals at which Tukey's weight reaches 0 in each round, as shares of the search range.
const CUTOFFS: [f64; 5] = [1.2, 0.8, 0.5, 0.35, 0.25];
/// An edge of this many grey levels over two pixels has half the weight of a strong edge.
const HALF_WEIGHT_CONTRAST: f64 = 6.0;

/// An edge point near a line.
struct EdgePoint {
    /// Its distance below the line, in pixels.
    offset: f64,
    /// In grey levels over two pixels.
    contrast: f64,
}

/// The measurement at one place of a side.
struct Station {
    /// The values of the curve's three polynomials at this place.
    basis: Vector3<f64>,
    /// See [`EdgePoint::offset`].
    offset: f64,
    weight: f64,
}

/// Refines `line` between the columns `from` and `to`. The line was found in the leak downscaled by
/// `factor`. All positions are in pixels of `image`, which is read transposed if `is_transposed`.
pub(super) fn refine(
    image: &ImageView,
    is_transposed: bool,
    line: Line,
    [from, to]: [f64; 2],
    factor: f64,
) -> Line {
    let pixel = |x: usize, y: usize| {
        let (x, y) = if is_transposed { (y, x) } else { (x, y) };
        (x < image.width && y < image.height).then(|| f32::from(image.row(y)[x]))
    };
    let middle = (from + to) / 2.0;
    let half = (to - from) / 2.0;
    let stations = (0..STATIONS).filter_map(|i| {
        let t = (2 * i + 1) as f64 / STATIONS as f64 - 1.0;
        let EdgePoint { offset, contrast } = nearest_edge(pixel, line, middle + t * half, factor)?;
        // Legendre polynomials: without the third, the curve becomes its least-squares line.
        let basis = Vector3::new(1.0, t, 1.5 * t * t - 0.5);
        Some(Station { basis, offset, weight: contrast / (contrast + HALF_WEIGHT_CONTRAST) })
    });
    let stations: Vec<Station> = stations.collect();
    let mut curve = Vector3::zeros();
    for cutoff in CUTOFFS {
        // The ridge keeps a side with few points in place, and straight.
        let mut normal = Matrix3::from_diagonal(&Vector3::new(0.05, 0.05, 0.3));
        let mut right = Vector3::zeros();
        for Station { basis, offset, weight } in &stations {
            let error = (offset - basis.dot(&curve)) / (cutoff * RANGE_PX * factor);
            let weight = weight * (1.0 - error * error).max(0.0).powi(2);
            normal += weight * basis * basis.transpose();
            right += weight * offset * basis;
        }
        curve = normal.try_inverse().map_or(curve, |inverse| inverse * right);
    }
    let tilt = curve[1] / half;
    Line { offset: line.offset + curve[0] - tilt * middle, slope: line.slope + tilt }
}

/// Returns the most likely edge near `line` in column `x`.
fn nearest_edge(
    pixel: impl Fn(usize, usize) -> Option<f32>,
    line: Line,
    x: f64,
    factor: f64,
) -> Option<EdgePoint> {
    let step = (factor / 2.0).floor().max(1.0);
    let reach = (RANGE_PX * factor / step).ceil() + 2.0;
    // The samples of the middle column are pixel centres, so that a sharp edge stays sharp.
    let shift = line.at(x).floor() + 0.5 - line.at(x) - reach * step;
    let mut profile = vec![0.0; 2 * reach as usize + 1];
    for column in 0..STATION_COLUMNS {
        let x = (x + (column as f64 - STATION_COLUMNS as f64 / 2.0) * factor).floor();
        let top = line.at(x + 0.5) + shift - 0.5;
        if x < 0.0 || top < 0.0 {
            return None;
        }
        for (i, sum) in profile.iter_mut().enumerate() {
            let y = top as usize + i * step as usize;
            let weight = top.fract() as f32;
            let above = pixel(x as usize, y)?;
            let below = pixel(x as usize, y + 1)?;
            *sum += (above + weight * (below - above)) / STATION_COLUMNS as f32;
        }
    }
    let peaks = profile.windows(5).enumerate().filter_map(|(i, v)| {
        let sign = (v[3] - v[1]).signum();
        let gradients = [0, 1, 2].map(|i| sign * (v[i + 2] - v[i]));
        let [above, peak, below] = gradients;
        let offset = || shift + (i as f64 + 2.0 + f64::from(peak_offset(gradients))) * step;
        (peak > above && peak >= below)
            .then(|| EdgePoint { offset: offset(), contrast: f64::from(peak) })
    });
    let likelihood = |edge: &EdgePoint| edge.contrast / (1.0 + (edge.offset / factor).powi(4));
    peaks.max_by(|a, b| likelihood(a).total_cmp(&likelihood(b)))
}
