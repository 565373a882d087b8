//! Finds which part of the marked picture a found picture shows.
//!
//! The mark tells scale, rotation and mirroring exactly, but the position only within a square of
//! 128 units, because the pattern repeats. That leaves a few possible positions. A coarse
//! [`Thumbnail`] of the marked picture tells which one is right.

use super::pattern::{PERIOD, SIDE};
use super::plane::Plane;
use super::{Picture, View};

/// Size of a thumbnail's cell in units.
const CELL: f64 = 48.0;
/// With fewer cells than this, different places look alike too often.
const CELLS_MIN: usize = 6;

/// A coarse picture of about 500 bytes, to keep with the record of a marked picture.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Thumbnail {
    width: u32,
    height: u32,
    cells: Vec<u8>,
}

/// The part of the marked picture that a found picture shows.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Located {
    /// The found picture's corners in pixels of the marked one: top left, top right, bottom right,
    /// bottom left. A screenshot's corners lie outside.
    pub corners: [[f64; 2]; 4],
    /// Correlation of the thumbnail and the found picture, at most 1.
    pub likeness: f64,
}

fn units_per_pixel(width: usize, height: usize) -> f64 {
    SIDE / ((width * height) as f64).sqrt()
}

impl Thumbnail {
    pub fn new(picture: &Picture) -> Self {
        let factor = CELL / units_per_pixel(picture.width, picture.height);
        let cells = Plane::from_picture(picture, factor.max(1.0)).values;
        let cells = cells.into_iter().map(|v| v.round() as u8).collect();
        Self { width: picture.width as u32, height: picture.height as u32, cells }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let size = [self.width.to_le_bytes(), self.height.to_le_bytes()];
        size.into_iter().flatten().chain(self.cells.iter().copied()).collect()
    }

    /// Returns `None` if these are not the bytes of a thumbnail.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (width, rest) = bytes.split_first_chunk()?;
        let (height, cells) = rest.split_first_chunk()?;
        let thumbnail = Self {
            width: u32::from_le_bytes(*width),
            height: u32::from_le_bytes(*height),
            cells: cells.to_vec(),
        };
        let [across, down] = thumbnail.size();
        (across.checked_mul(down)? == cells.len() && !cells.is_empty()).then_some(thumbnail)
    }

    /// Returns the number of cells across and down.
    fn size(&self) -> [usize; 2] {
        let (width, height) = (self.width as usize, self.height as usize);
        if width == 0 || height == 0 {
            return [0, 0];
        }
        let factor = (CELL / units_per_pixel(width, height)).max(1.0);
        [width, height].map(|length| Plane::length_after(length, factor))
    }

    /// Finds the part of the marked picture that `picture` shows. `view` comes from
    /// [`super::Reader`]. Returns `None` if the overlap is too small or too uniform to compare.
    pub fn locate(&self, picture: &Picture, view: &View) -> Option<Located> {
        let [[a, b], [c, d]] = view.map;
        let determinant = a * d - b * c;
        let scale = determinant.abs().sqrt();
        if !scale.is_normal() {
            return None;
        }
        let inverse = [[d, -b], [-c, a]].map(|row| row.map(|v| v / determinant));
        let factor = (CELL / 2.0 / scale).max(1.0);
        let small = Plane::from_picture(picture, factor);
        let half = view.size.map(|length| length as f64 / 2.0);

        let units_per_pixel = units_per_pixel(self.width as usize, self.height as usize);
        let units = [self.width, self.height].map(|v| f64::from(v) * units_per_pixel);
        let reach = half[0].hypot(half[1]) * scale;
        let [columns, _] = self.size();
        let likeness = |centre: [f64; 2]| {
            let pairs = self.cells.iter().enumerate().filter_map(|(i, &cell)| {
                let at = [(i % columns) as f64, (i / columns) as f64];
                let at = [0, 1].map(|i| (at[i] + 0.5) * CELL - centre[i]);
                let pixel = [0, 1].map(|i| inverse[i][0] * at[0] + inverse[i][1] * at[1] + half[i]);
                Some((f64::from(cell), small.near(pixel.map(|v| v / factor))?))
            });
            correlation(pairs)
        };
        let period = PERIOD as f64;
        let positions = |axis: usize| {
            let first = ((-reach - view.centre[axis]) / period).ceil() as i32;
            let last = ((units[axis] + reach - view.centre[axis]) / period).floor() as i32;
            // Limit the positions if the found picture is much larger than the marked one.
            (first.max(-64)..=last.min(64)).map(move |i| view.centre[axis] + f64::from(i) * period)
        };
        let (_, likeness, centre) = positions(0)
            .flat_map(|x| positions(1).map(move |y| [x, y]))
            .filter_map(|centre| {
                let (likeness, cells) = likeness(centre)?;
                // Fisher's transform makes correlations of different numbers of cells comparable.
                Some((likeness.min(0.9999).atanh() * (cells as f64 - 3.0).sqrt(), likeness, centre))
            })
            .max_by(|a, b| a.0.total_cmp(&b.0))?;
        let corners = [[-1.0, -1.0], [1.0, -1.0], [1.0, 1.0], [-1.0, 1.0]].map(|[x, y]| {
            let at = [x * half[0], y * half[1]];
            [0, 1].map(|i| {
                (view.map[i][0] * at[0] + view.map[i][1] * at[1] + centre[i]) / units_per_pixel
            })
        });
        Some(Located { corners, likeness })
    }
}

/// Returns the correlation of pairs, and their number. Returns `None` if there are fewer than
/// [`CELLS_MIN`] pairs, or no differences between them.
fn correlation(pairs: impl Iterator<Item = (f64, f64)>) -> Option<(f64, usize)> {
    let (mut n, mut sums) = (0usize, [0.0; 5]);
    for (x, y) in pairs {
        n += 1;
        let terms = [x, y, x * x, y * y, x * y];
        sums.iter_mut().zip(terms).for_each(|(sum, term)| *sum += term);
    }
    let count = n as f64;
    let [x, y, xx, yy, xy] = sums.map(|sum| sum / count.max(1.0));
    let spread = ((xx - x * x) * (yy - y * y)).sqrt();
    (n >= CELLS_MIN && spread > 1e-6).then(|| ((xy - x * y) / spread, n))
}
