//! The thumbnail in a copy's record. It locates a suspect image within the original, and verifies
//! that the suspect shows the original.
//!
//! The pattern gives the scale, rotation and mirroring, but the position only modulo its period of
//! 128 units. [`Thumbnail::locate`] resolves that ambiguity.

use itertools::iproduct;

use crate::detect::detector::Candidate;
use crate::signal::frame::{Frame, SHORT_SIDE_MIN};
use crate::signal::pattern::PERIOD;
use crate::verify::similarity::{Likeness, despite_overlay, steps};
use crate::vision::homography::{Homography, contains};
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::{Rectified, Resampler};

/// Side length of one thumbnail pixel (a cell), in pattern units.
const CELL: usize = 48;
/// The greatest common divisor of [`CELL`] and [`PERIOD`]. At every possible position, the cells lie
/// on a lattice with this spacing.
const LATTICE: usize = 16;
/// Bounds the search. A suspect of 6 times the original's area has 25,000 lattice points.
const LATTICE_POINTS_MAX: usize = 150_000;
/// The most positions that are returned.
const POSITIONS_MAX: usize = 6;
/// The image and the searched region overlap by at least one of this many parts of the smaller one.
const OVERLAP_PARTS: usize = 3;
/// The most cells of one layer. An image that can be marked has at most 455.
const CELLS_MAX: usize = 512;

/// A greyscale thumbnail of about 500 bytes. That of a transparent image has two layers: on white
/// and on black.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Thumbnail {
    pub(crate) frame: Frame,
    cells: Vec<u8>,
}

/// Returns the side of a cell in pixels.
fn cell_pixels(frame: Frame) -> f64 {
    (CELL as f64 / frame.units_per_pixel()).max(1.0)
}

impl Thumbnail {
    /// Downscales the luma of `image` to one byte per cell.
    pub(crate) fn new(image: &ImageView) -> Self {
        let frame = Frame { pixels: [image.width, image.height] };
        let cells = Plane::from_image(image, cell_pixels(frame)).values;
        Self { frame, cells: cells.into_iter().map(|v| v.round() as u8).collect() }
    }

    /// Adds the same image on the other background.
    pub(crate) fn add_layer(&mut self, image: &ImageView) {
        self.cells.extend(Self::new(image).cells);
    }

    /// Serializes the original's width and height (little-endian `u32`), followed by the cells.
    pub fn to_bytes(&self) -> Vec<u8> {
        let size = self.frame.pixels.map(|length| (length as u32).to_le_bytes());
        size.into_iter().flatten().chain(self.cells.iter().copied()).collect()
    }

    /// Parses the output of [`Self::to_bytes`]. Returns `None` if it is malformed.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (width, rest) = bytes.split_first_chunk()?;
        let (height, cells) = rest.split_first_chunk()?;
        let pixels = [width, height].map(|length| u32::from_le_bytes(*length) as usize);
        let thumbnail = Self { frame: Frame { pixels }, cells: cells.to_vec() };
        let [columns, rows] =
            pixels.iter().all(|&it| it >= SHORT_SIDE_MIN).then(|| thumbnail.size())?;
        let count = columns.checked_mul(rows).filter(|&count| count <= CELLS_MAX)?;
        [count, 2 * count].contains(&cells.len()).then_some(thumbnail)
    }

    /// Returns the size in cells, as `[columns, rows]`.
    fn size(&self) -> [usize; 2] {
        self.frame.pixels.map(|length| Plane::scaled_len(length, cell_pixels(self.frame)))
    }

    /// Returns the cells. For a transparent image, returns them on white, black and grey.
    fn layers(&self) -> Vec<Plane> {
        let [width, height] = self.size();
        let plane = |cells: &[u8]| cells.iter().map(|&v| f32::from(v)).collect();
        let layers = self.cells.chunks_exact(width * height).map(plane);
        let mut layers: Vec<Plane> = layers.map(|values| Plane { width, height, values }).collect();
        if let [first, second] = &layers[..] {
            layers.push(first.clone().zip(second, f32::midpoint));
        }
        layers
    }

    /// Compares the thumbnail with a suspect image that was rectified to its frame.
    pub(crate) fn compare(&self, suspect: &Rectified) -> Option<Likeness> {
        let cell = cell_pixels(self.frame) * self.frame.units_per_pixel();
        let layers = self.layers();
        let (first, others) = layers.split_first()?;
        Some(despite_overlay(suspect, |suspect| {
            let compare = |layer| Likeness::new(layer, cell, self.frame, suspect);
            let better = |a, b| std::cmp::max_by(a, b, Likeness::order);
            others.iter().map(compare).fold(compare(first), better)
        }))
    }

    /// Returns the likeliest transforms from the frame to `image` that agree with `candidate`, best
    /// first.
    pub(crate) fn locate(&self, image: &ImageView, candidate: &Candidate) -> Vec<Homography> {
        let Some((seen, to_image)) = lattice_steps(image, candidate) else { return Vec::new() };
        let ([columns, rows], [width, height]) = (self.size(), seen[0].size());
        let (stride, period) = (CELL / LATTICE, PERIOD / LATTICE);
        // Where the frame's corner may lie on the lattice.
        let corners = |cells: usize, points: usize| {
            let first = (cells * stride).next_multiple_of(period) as isize;
            (-first..points as isize).step_by(period)
        };
        let layers: Vec<_> = self.layers().iter().map(|layer| steps(layer, 1)).collect();
        // The pattern was found in the region, so the image cannot just touch it.
        let visible = seen.iter().flat_map(|it| &it.values).filter(|step| !step.is_nan()).count();
        let overlap_min = (visible / (stride * stride)).min(2 * columns * rows) / OVERLAP_PARTS;
        let agreement = |known: &[Plane; 2], [left, top]: [isize; 2]| {
            let cells = |corner: isize, cells: usize, points: usize| {
                let on_lattice = move |cell| (cell, (corner + (cell * stride) as isize) as usize);
                (0..cells).map(on_lattice).filter(move |&(_, point)| point < points)
            };
            let pairs = iproduct!(cells(top, rows, height), cells(left, columns, width), 0..2);
            let terms = pairs.map(|((row, y), (column, x), axis)| {
                let (u, v) = (seen[axis].row(y)[x], known[axis].row(row)[column]);
                // The constant prefers a large overlap in flat images.
                u * v - 0.25 * (u - v) * (u - v) + 0.005
            });
            let terms = terms.filter(|term| !term.is_nan());
            let (count, sum) = terms.fold((0, 0.0), |(count, sum), term| (count + 1, sum + term));
            (count >= overlap_min).then_some(sum)
        };
        let best = |corner| layers.iter().filter_map(|it| agreement(it, corner)).reduce(f32::max);
        let mut positions: Vec<_> = iproduct!(corners(columns, width), corners(rows, height))
            .filter_map(|(left, top)| Some((best([left, top])?, [left, top])))
            .collect();
        positions.sort_by(|a, b| b.0.total_cmp(&a.0));
        let least = positions.first().map_or(0.0, |first| first.0.min(0.7 * first.0));
        let likely = positions.into_iter().take(POSITIONS_MAX).filter(|it| it.0 >= least);
        let shift = |corner: [isize; 2]| corner.map(|point| (point * LATTICE as isize) as f64);
        likely.map(|(_, corner)| Homography::translation(shift(corner)).then(&to_image)).collect()
    }
}

/// Returns the [`steps`] of the cell that begins at each lattice point, within the region in which
/// `candidate` was found. Also returns the transform from the lattice's units to `image`.
fn lattice_steps(image: &ImageView, candidate: &Candidate) -> Option<([Plane; 2], Homography)> {
    let (period, spacing) = (PERIOD as f64, LATTICE as f64);
    let range = |axis: usize| {
        let values = candidate.region.map(|corner| corner[axis]);
        let low = (values.into_iter().fold(f64::MAX, f64::min) / period).floor() * period;
        (low, ((values.into_iter().fold(f64::MIN, f64::max) - low) / spacing).ceil() as usize + 1)
    };
    let ((left, width), (top, height)) = (range(0), range(1));
    width.checked_mul(height).filter(|&points| points <= LATTICE_POINTS_MAX)?;
    let to_image = Homography::translation([left, top]).then(&candidate.to_suspect);
    let extent = [width, height].map(|points| points as f64 * spacing);
    // With one sample per block, lines of text would alias.
    let resampler = Resampler::new(image, &to_image, extent, [3 * width, 3 * height])?;
    let blocks = resampler.resample(None).luma.downscale(3.0);
    let block = |(y, x): (usize, usize)| {
        let centre = [left + (x as f64 + 0.5) * spacing, top + (y as f64 + 0.5) * spacing];
        let is_seen = x < width && y < height && contains(&candidate.region, centre);
        if is_seen { blocks.row(y)[x] } else { f32::NAN }
    };
    let side = CELL / LATTICE;
    let mean = |(y, x): (usize, usize)| {
        iproduct!(y..y + side, x..x + side).map(block).sum::<f32>() / (side * side) as f32
    };
    let cells = Plane { width, height, values: iproduct!(0..height, 0..width).map(mean).collect() };
    Some((steps(&cells, side), to_image))
}
