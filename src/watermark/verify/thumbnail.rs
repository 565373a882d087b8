//! The thumbnail in a copy's record. It locates a suspect image within the original, and verifies
//! that the suspect shows the original.
//!
//! The pattern gives the scale, rotation and mirroring, but the position only modulo its period of
//! 128 units. [`Thumbnail::locate`] resolves that ambiguity.

use itertools::iproduct;

use crate::detect::detector::Candidate;
use crate::signal::frame::{Frame, SHORT_SIDE_MIN};
use crate::signal::pattern::PERIOD;
use crate::verify::similarity::{Comparison, despite_overlay, steps};
use crate::vision::homography::{Homography, Point, centroid, contains};
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::{Rectified, Resampler};

/// Side length of one thumbnail pixel (a cell), in pattern units.
const CELL: usize = 48;
/// The greatest common divisor of [`CELL`] and [`PERIOD`]. At every possible position, the cells
/// lie on a lattice with this spacing.
const LATTICE: usize = 16;
/// The side of a cell in lattice points.
const STRIDE: usize = CELL / LATTICE;
/// Bounds the search. A suspect of 6 times the original's area has 25,000 lattice points.
const LATTICE_POINTS_MAX: usize = 150_000;
/// The most positions that are returned.
const POSITIONS_MAX: usize = 6;
/// The same for a part. Its agreement is summed under a Gaussian window of this many cells.
const PART_POSITIONS_MAX: usize = 2;
const PART_SIGMA: f64 = 2.0;
/// A position must reach this share of the best one's agreement.
const AGREEMENT_SHARE_MIN: f32 = 0.7;
/// The image and the searched region overlap by at least one of this many parts of the smaller one.
const OVERLAP_PARTS: usize = 3;
/// The agreement of two flat cells. It makes flat images prefer a large overlap.
const FLAT_AGREEMENT: f32 = 0.005;
/// The most cells of one layer. An image that can be marked has at most 455.
const CELLS_MAX: usize = 512;

/// A greyscale thumbnail of an original, with which a trace verifies that a suspect shows it.
///
/// It has about 500 bytes. That of a transparent image has two layers: on white and on black.
/// Store it with [`Self::to_bytes`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Thumbnail {
    pub(crate) frame: Frame,
    cells: Vec<u8>,
}

/// A suspect image, sampled on the lattice within the region in which a pattern was found.
pub(crate) struct Lattice {
    /// The [`steps`] of the cell that begins at each lattice point.
    steps: [Plane; 2],
    /// Maps the lattice's units to the suspect's pixels.
    to_image: Homography,
    /// The centre of the region, in the lattice's units.
    centre: Point,
}

/// One step of a thumbnail, and the suspect's step in the same place.
struct StepPair {
    /// The index of the thumbnail's cell.
    cell: usize,
    seen: f32,
    known: f32,
}

impl StepPair {
    fn agreement(&self) -> f32 {
        let difference = self.seen - self.known;
        self.seen * self.known - 0.25 * difference * difference + FLAT_AGREEMENT
    }
}

/// A possible position of the frame on the lattice.
struct Position {
    /// The lattice point of the frame's top left corner.
    corner: [isize; 2],
    agreement: f32,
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
        if pixels.iter().any(|&length| length < SHORT_SIDE_MIN) {
            return None;
        }
        let [columns, rows] = thumbnail.size();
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

    /// Returns 1 for each cell that stands out from its neighbours, and 0 where the image is flat.
    pub(crate) fn structure(&self) -> Plane {
        const FLAT_LEVELS_MAX: f32 = 1.5;
        self.layers()[0].high_passed(1.0).map(|level| f32::from(level.abs() > FLAT_LEVELS_MAX))
    }

    /// Compares the thumbnail with a suspect image that was rectified to its frame.
    pub(crate) fn compare(&self, suspect: &Rectified) -> Option<Comparison> {
        let cell = cell_pixels(self.frame) * self.frame.units_per_pixel();
        let layers = self.layers();
        let (first, others) = layers.split_first()?;
        Some(despite_overlay(suspect, |suspect| {
            let compare = |layer| Comparison::new(layer, cell, self.frame, suspect);
            let better = |a, b| std::cmp::max_by(a, b, Comparison::order);
            others.iter().map(compare).fold(compare(first), better)
        }))
    }

    /// Returns the likeliest transforms from the frame to the suspect of `lattice`, best first.
    pub(crate) fn locate(&self, lattice: &Lattice) -> Vec<Homography> {
        let positions = self.rank_whole(lattice);
        let best = positions.first().map_or(0.0, |best| best.agreement);
        let agreement_min = best.min(AGREEMENT_SHARE_MIN * best);
        let likeliest = positions.into_iter().take(POSITIONS_MAX);
        let likeliest = likeliest.filter(|position| position.agreement >= agreement_min);
        likeliest.map(|position| lattice.to_image_from(position.corner)).collect()
    }

    /// Returns the correlation with the suspect of `lattice` at the likeliest position, -1 to 1.
    /// This is far cheaper than [`Self::compare`], which needs a rectified suspect.
    pub(crate) fn resemblance(&self, lattice: &Lattice) -> f32 {
        let Some(best) = self.rank_whole(lattice).into_iter().next() else { return 0.0 };
        let correlation = |layer: &Plane| {
            let known = steps(layer, 1);
            let sum = |term: fn(&StepPair) -> f32| -> f32 {
                lattice.pairs(&known, best.corner).map(|pair| term(&pair)).sum()
            };
            let norm = (sum(|it| it.seen * it.seen) * sum(|it| it.known * it.known)).sqrt();
            sum(|it| it.seen * it.known) / (norm + f32::EPSILON)
        };
        self.layers().iter().map(correlation).fold(-1.0, f32::max)
    }

    /// Ranks the positions by the agreement of all visible cells.
    fn rank_whole(&self, lattice: &Lattice) -> Vec<Position> {
        let [columns, rows] = self.size();
        // The pattern was found in the region, so the image cannot just touch it.
        let steps = lattice.steps.iter().flat_map(|axis| &axis.values);
        let visible = steps.filter(|step| !step.is_nan()).count();
        let overlap_min = (visible / (STRIDE * STRIDE)).min(2 * columns * rows) / OVERLAP_PARTS;
        self.rank(lattice, |known, corner| {
            let mut count = 0;
            let mut sum = 0.0;
            lattice.pairs(known, corner).for_each(|pair| {
                count += 1;
                sum += pair.agreement();
            });
            (count >= overlap_min).then_some(sum)
        })
    }

    /// Like [`Self::locate`], for a suspect that has only a small part of the original, such as its
    /// subject on another background. Ranks the positions by the part that agrees best.
    pub(crate) fn locate_part(&self, lattice: &Lattice) -> Vec<Homography> {
        let [columns, rows] = self.size();
        let positions = self.rank(lattice, |known, corner| {
            let mut cells = Plane::new(columns, rows);
            for pair in lattice.pairs(known, corner) {
                cells.values[pair.cell] += pair.agreement();
            }
            cells.blurred(PART_SIGMA).values.into_iter().reduce(f32::max)
        });
        let likeliest = positions.into_iter().take(PART_POSITIONS_MAX).map(|it| it.corner);
        // A flat part agrees everywhere. But a new background usually keeps the framing.
        let centred = [0, 1].map(|axis| {
            let margin = lattice.centre[axis] - self.frame.extent()[axis] / 2.0;
            (margin / PERIOD as f64).round() as isize * (PERIOD / LATTICE) as isize
        });
        likeliest.chain([centred]).map(|corner| lattice.to_image_from(corner)).collect()
    }

    /// Returns all positions on `lattice`, best first. `agreement` rates the [`steps`] of one layer
    /// at one corner, or rules that corner out.
    fn rank(
        &self,
        lattice: &Lattice,
        agreement: impl Fn(&[Plane; 2], [isize; 2]) -> Option<f32>,
    ) -> Vec<Position> {
        let period = PERIOD / LATTICE;
        let [lefts, tops] = [0, 1].map(|axis| {
            let first = (self.size()[axis] * STRIDE).next_multiple_of(period) as isize;
            (-first..lattice.steps[0].size()[axis] as isize).step_by(period)
        });
        let layers: Vec<_> = self.layers().iter().map(|layer| steps(layer, 1)).collect();
        let position = |(left, top): (isize, isize)| {
            let corner = [left, top];
            let agreements = layers.iter().filter_map(|layer| agreement(layer, corner));
            Some(Position { corner, agreement: agreements.reduce(f32::max)? })
        };
        let mut positions: Vec<Position> = iproduct!(lefts, tops).filter_map(position).collect();
        positions.sort_by(|a, b| b.agreement.total_cmp(&a.agreement));
        positions
    }
}

impl Lattice {
    /// Samples `image` within the region in which `candidate` was found.
    pub fn sample(image: &ImageView, candidate: &Candidate) -> Option<Self> {
        let period = PERIOD as f64;
        let spacing = LATTICE as f64;
        let along = |axis: usize| candidate.region.into_iter().map(move |corner| corner[axis]);
        let start = |axis: usize| (along(axis).fold(f64::MAX, f64::min) / period).floor() * period;
        let points = |axis: usize| {
            let length = along(axis).fold(f64::MIN, f64::max) - start(axis);
            (length / spacing).ceil() as usize + 1
        };
        let [left, top] = [0, 1].map(start);
        let [width, height] = [0, 1].map(points);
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
        let mean = |(y, x): (usize, usize)| {
            iproduct!(y..y + STRIDE, x..x + STRIDE).map(block).sum::<f32>()
                / (STRIDE * STRIDE) as f32
        };
        let cells =
            Plane { width, height, values: iproduct!(0..height, 0..width).map(mean).collect() };
        let [x, y] = centroid(&candidate.region);
        Some(Self { steps: steps(&cells, STRIDE), to_image, centre: [x - left, y - top] })
    }

    /// Lays the steps of a thumbnail on the lattice, with their top left corner at this point.
    /// Returns each visible step.
    fn pairs(&self, known: &[Plane; 2], [left, top]: [isize; 2]) -> impl Iterator<Item = StepPair> {
        let [columns, rows] = known[0].size();
        let [width, height] = self.steps[0].size();
        // The cells along one axis that lie on the lattice, each with its lattice point.
        let cells = |corner: isize, cells: usize, points: usize| {
            let first_at = |point: isize| ((point - corner).max(0) as usize).div_ceil(STRIDE);
            let visible = first_at(0)..first_at(points as isize).min(cells);
            visible.map(move |cell| (cell, (corner + (cell * STRIDE) as isize) as usize))
        };
        let pairs = iproduct!(0..2, cells(top, rows, height)).flat_map(move |(axis, (row, y))| {
            let seen = self.steps[axis].row(y);
            let known = known[axis].row(row);
            cells(left, columns, width).map(move |(column, x)| StepPair {
                cell: row * columns + column,
                seen: seen[x],
                known: known[column],
            })
        });
        pairs.filter(|pair| !(pair.seen + pair.known).is_nan())
    }

    /// Returns the transform to the suspect from a frame whose top left corner is at this point.
    fn to_image_from(&self, corner: [isize; 2]) -> Homography {
        let shift = corner.map(|point| (point * LATTICE as isize) as f64);
        Homography::translation(shift).then(&self.to_image)
    }
}
