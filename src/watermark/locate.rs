//! Locates a suspect image, such as a crop, within the original.
//!
//! The watermark gives the scale, rotation and mirroring, but the position only modulo the period
//! of 128 units. Correlating with a [`Thumbnail`] of the original resolves the ambiguity.

use super::pattern::{PERIOD, SIDE};
use super::plane::Plane;
use super::{Geometry, ImageView};

/// Side length of one thumbnail pixel (a cell), in pattern units.
const CELL: f64 = 48.0;
/// Minimum overlap, in cells, for a reliable correlation.
const CELLS_MIN: usize = 6;

/// A greyscale thumbnail of about 500 bytes, stored in the record of a watermarked image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Thumbnail {
    width: u32,
    height: u32,
    cells: Vec<u8>,
}

/// The region of the original that a suspect image shows.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SourceRegion {
    /// The suspect's corners as `[x, y]` in original pixels, clockwise from its top left. They may
    /// lie outside the original, as in a screenshot.
    pub corners: [[f64; 2]; 4],
}

fn units_per_pixel(width: usize, height: usize) -> f64 {
    SIDE / ((width * height) as f64).sqrt()
}

impl Thumbnail {
    /// Downscales the luma of `image` to one byte per cell.
    pub fn new(image: &ImageView) -> Self {
        let factor = CELL / units_per_pixel(image.width, image.height);
        let cells = Plane::from_image(image, factor.max(1.0)).values;
        let cells = cells.into_iter().map(|v| v.round() as u8).collect();
        Self { width: image.width as u32, height: image.height as u32, cells }
    }

    /// Serializes the original's width and height (little-endian `u32`), followed by the cells.
    pub fn to_bytes(&self) -> Vec<u8> {
        let size = [self.width.to_le_bytes(), self.height.to_le_bytes()];
        size.into_iter().flatten().chain(self.cells.iter().copied()).collect()
    }

    /// Parses the output of [`Self::to_bytes`]. Returns `None` if it is malformed.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (width, rest) = bytes.split_first_chunk()?;
        let (height, cells) = rest.split_first_chunk()?;
        let thumbnail = Self {
            width: u32::from_le_bytes(*width),
            height: u32::from_le_bytes(*height),
            cells: cells.to_vec(),
        };
        let [columns, rows] = thumbnail.size();
        (columns.checked_mul(rows)? == cells.len() && !cells.is_empty()).then_some(thumbnail)
    }

    /// Returns the size in cells, as `[columns, rows]`.
    fn size(&self) -> [usize; 2] {
        let (width, height) = (self.width as usize, self.height as usize);
        if width == 0 || height == 0 {
            return [0, 0];
        }
        let factor = (CELL / units_per_pixel(width, height)).max(1.0);
        [width, height].map(|length| Plane::scaled_len(length, factor))
    }

    /// Finds the region of the original that `image` shows, given its detected `geometry`. Returns
    /// `None` if the overlap is too small or too uniform to compare.
    pub fn locate(&self, image: &ImageView, geometry: &Geometry) -> Option<SourceRegion> {
        let [[a, b], [c, d]] = geometry.warp;
        let determinant = a * d - b * c;
        let scale = determinant.abs().sqrt();
        if !scale.is_normal() {
            return None;
        }
        let inverse = [[d, -b], [-c, a]].map(|row| row.map(|v| v / determinant));
        let factor = (CELL / 2.0 / scale).max(1.0);
        let small = Plane::from_image(image, factor);
        let half = geometry.size.map(|length| length as f64 / 2.0);

        let units_per_pixel = units_per_pixel(self.width as usize, self.height as usize);
        let units = [self.width, self.height].map(|v| f64::from(v) * units_per_pixel);
        let radius = half[0].hypot(half[1]) * scale;
        let [columns, _] = self.size();
        let similarity = |centre: [f64; 2]| {
            let pairs = self.cells.iter().enumerate().filter_map(|(i, &cell)| {
                let at = [(i % columns) as f64, (i / columns) as f64];
                let at = [0, 1].map(|i| (at[i] + 0.5) * CELL - centre[i]);
                let pixel = [0, 1].map(|i| inverse[i][0] * at[0] + inverse[i][1] * at[1] + half[i]);
                Some((f64::from(cell), small.sample(pixel.map(|v| v / factor))?))
            });
            correlation(pairs)
        };
        let period = PERIOD as f64;
        let positions = |axis: usize| {
            let first = ((-radius - geometry.centre[axis]) / period).ceil() as i32;
            let last = ((units[axis] + radius - geometry.centre[axis]) / period).floor() as i32;
            // Bound the search in case the suspect is much larger than the original.
            (first.max(-64)..=last.min(64))
                .map(move |i| geometry.centre[axis] + f64::from(i) * period)
        };
        let (_, centre) = positions(0)
            .flat_map(|x| positions(1).map(move |y| [x, y]))
            .filter_map(|centre| {
                let (similarity, cells) = similarity(centre)?;
                // The Fisher z-transform makes correlations comparable across overlap sizes.
                Some((similarity.min(0.9999).atanh() * (cells as f64 - 3.0).sqrt(), centre))
            })
            .max_by(|a, b| a.0.total_cmp(&b.0))?;
        let corners = [[-1.0, -1.0], [1.0, -1.0], [1.0, 1.0], [-1.0, 1.0]].map(|[x, y]| {
            let at = [x * half[0], y * half[1]];
            let offset = geometry.warp.map(|row| row[0] * at[0] + row[1] * at[1]);
            [0, 1].map(|i| (offset[i] + centre[i]) / units_per_pixel)
        });
        Some(SourceRegion { corners })
    }
}

/// Returns the Pearson correlation and the number of pairs, or `None` for zero variance or fewer
/// than [`CELLS_MIN`] pairs.
fn correlation(pairs: impl Iterator<Item = (f64, f64)>) -> Option<(f64, usize)> {
    let (mut n, mut sums) = (0usize, [0.0; 5]);
    for (x, y) in pairs {
        n += 1;
        let terms = [x, y, x * x, y * y, x * y];
        sums.iter_mut().zip(terms).for_each(|(sum, term)| *sum += term);
    }
    let count = n as f64;
    let [x, y, xx, yy, xy] = sums.map(|sum| sum / count.max(1.0));
    let norm = ((xx - x * x) * (yy - y * y)).sqrt();
    (n >= CELLS_MIN && norm > 1e-6).then(|| ((xy - x * y) / norm, n))
}
