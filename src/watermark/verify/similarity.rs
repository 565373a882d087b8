//! Verifies that a suspect image shows a recorded image, and finds the part that does.
//!
//! Anybody can copy a watermark into another image (Kutter, Voloshynovskiy and Herrigel, 2000). So
//! only the part that shows the recorded image counts as evidence.
//!
//! Both images are averaged over square cells. The differences between neighbouring cells are then
//! correlated in small windows, which tolerates changes of tone, glare and captions.

use std::cmp::Ordering;

use itertools::iproduct;

use crate::signal::frame::Frame;
use crate::vision::homography::Point;
use crate::vision::plane::{Plane, window};
use crate::vision::resample::Rectified;

/// Differences of more grey levels than this are compressed, so that no single edge dominates.
const STEP_LEVELS: f32 = 6.0;
/// The variance of compressed differences below which a window counts as flat.
const FLAT_VARIANCE: f32 = 0.012;
/// The correlation at which a window matches.
const CORRELATION_MIN: f32 = 0.8;
/// With fewer visible cells, there is no verdict.
const CELLS_MIN: usize = 9;
/// The image is shown if this share of the visible structure matches.
const SIMILARITY_MIN: f32 = 0.5;
/// Otherwise a part of it is shown, if it matches with this correlation. Where a forger has copied
/// only the coarse colours, many windows pass the lower one.
const PART_CORRELATION_MIN: f32 = 0.9;
/// Such a part must have this share of the recorded image's structure, and this share of its cells.
const PART_STRUCTURE_SHARE_MIN: f32 = 0.12;
const PART_CELL_SHARE_MIN: f32 = 0.025;
/// A window belongs to such a part if both images have more structure than this in it.
const PART_WINDOW_STRUCTURE_MIN: f32 = 0.4;
/// An image that is not shown still resembles the recorded one with this similarity, or with this
/// correlation over all cells. Unrelated images stay below both.
const RESEMBLANCE_SIMILARITY_MIN: f32 = 0.1;
const RESEMBLANCE_CORRELATION_MIN: f32 = 0.35;
/// A part that is too small to name anybody has at least this much structure, counted in cells.
const FRAGMENT_STRUCTURE_MIN: f32 = 3.0;
/// Moiré and glare add steps of up to this many grey levels (root mean square) to a window.
const INTERFERENCE_LEVELS_MAX: f32 = 9.0;
/// Overlays are removed in an image of this many samples, squared. Their strokes have at most this
/// radius in samples, and differ from their surroundings by more than this many grey levels.
const OVERLAY_SIDE: f64 = 400.0;
const STROKE_RADIUS: usize = 3;
const STROKE_LEVELS: f32 = 10.0;

/// Whether a suspect image shows the recorded one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    Different,
    /// Too little of the image is visible, or it only resembles the recorded one.
    Unknown,
    Shown,
}

/// How well one cell of a suspect image matches the recorded one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CellFit {
    None,
    /// It does not match, but a cell near it does. It still counts as evidence.
    Nearby,
    Good,
}

/// The result of comparing a suspect image with a recorded one.
pub(crate) struct Comparison {
    pub verdict: Verdict,
    /// The share of the visible structure that matches, 0 to 1.
    pub similarity: f32,
    /// The share that users get. It ignores faint interference, such as moiré. But it counts an
    /// overlay, because a forger can draw another image with strokes.
    pub reported_similarity: f32,
    /// True if at least a small part matches closely.
    pub has_fragment: bool,
    /// 1 for the cells that match and for their neighbours, otherwise 0.
    matches: Plane,
    /// 1 for the visible cells that do not match, otherwise 0.
    mismatches: Plane,
    /// True for the cells that match themselves.
    good: Vec<bool>,
    cell_units: f64,
}

/// Returns the compressed difference from each value to the one `distance` to the right, and to
/// the one as far below. It is NaN at the border, and where a value is NaN.
pub(crate) fn steps(cells: &Plane, distance: usize) -> [Plane; 2] {
    differences(cells, distance).map(|plane| plane.map(|step| step / (step.abs() + STEP_LEVELS)))
}

/// Like [`steps`], in grey levels.
fn differences(cells: &Plane, distance: usize) -> [Plane; 2] {
    let [width, height] = cells.size();
    [(distance, 0), (0, distance)].map(|(right, down)| {
        let step = |(y, x): (usize, usize)| {
            let is_inside = x + right < width && y + down < height;
            let next = if is_inside { cells.row(y + down)[x + right] } else { f32::NAN };
            next - cells.row(y)[x]
        };
        Plane { width, height, values: iproduct!(0..height, 0..width).map(step).collect() }
    })
}

/// How two sets of steps compare within some cells.
#[derive(Clone, Copy)]
struct StepCorrelation {
    /// Two flat images have a correlation of 1.
    correlation: f32,
    /// How much structure the suspect has, from 0 (flat) towards 1.
    seen_structure: f32,
    /// The same for the recorded image.
    known_structure: f32,
    /// The variance of the suspect's steps that the recorded image does not explain.
    foreign_variance: f32,
}

impl StepCorrelation {
    fn new(
        seen: &[Plane; 2],
        known: &[Plane; 2],
        cells: impl Iterator<Item = (usize, usize)> + Clone,
    ) -> Self {
        let mut count = 0.0;
        let mut moments = [0.0; 3];
        for (seen, known) in seen.iter().zip(known) {
            let mut sums = [0.0f32; 6];
            for (y, x) in cells.clone() {
                let u = seen.row(y)[x];
                let v = known.row(y)[x];
                if !u.is_nan() {
                    let terms = [1.0, u, v, u * u, v * v, u * v];
                    sums.iter_mut().zip(terms).for_each(|(sum, term)| *sum += term);
                }
            }
            // Unrelated images often share a gradient, so most of the mean is removed.
            let [n, u, v, uu, vv, uv] = sums;
            let share = 0.9 / n.max(1.0);
            let centred = [uu - share * u * u, vv - share * v * v, uv - share * u * v];
            moments.iter_mut().zip(centred).for_each(|(sum, term)| *sum += term);
            count += n;
        }
        let [uu, vv, uv] = moments.map(|sum| sum / count.max(1.0) + FLAT_VARIANCE);
        let structure = |variance: f32| 1.0 - FLAT_VARIANCE / variance;
        Self {
            correlation: uv / (uu * vv).sqrt(),
            seen_structure: structure(uu),
            known_structure: structure(vv),
            foreign_variance: uu - uv.max(0.0).powi(2) / (vv + 1.0),
        }
    }

    fn is_match(&self) -> bool {
        self.correlation >= CORRELATION_MIN
    }

    /// Returns the structure that at least one of the images has.
    fn any_structure(&self) -> f32 {
        self.seen_structure.max(self.known_structure)
    }

    /// Returns the structure that both images have, or 0 unless they match closely.
    fn shared_structure(&self) -> f32 {
        let is_close = self.correlation >= PART_CORRELATION_MIN;
        if is_close { self.seen_structure.min(self.known_structure) } else { 0.0 }
    }
}

/// Compares `suspect` with a recorded image by `compare`. If it does not show that image, tries
/// again without its bright strokes, and without its dark ones: leakers write across a photo.
///
/// Only the suspect is filtered, so it must still have the structure of the recorded image.
pub(crate) fn despite_overlay(
    suspect: &Rectified,
    compare: impl Fn(&Rectified) -> Comparison,
) -> Comparison {
    let plain = compare(suspect);
    if plain.similarity >= SIMILARITY_MIN {
        return plain;
    }
    let factor = ((suspect.luma.values.len() as f64).sqrt() / OVERLAY_SIDE).max(1.0);
    let luma = suspect.luma.downscale(factor);
    let mut filtered = Rectified { luma: luma.clone(), inside: suspect.inside.downscale(factor) };
    let without = |sign: f32| {
        filtered.luma = without_strokes(luma.clone().map(|v| v * sign)).map(|v| v * sign);
        let comparison = compare(&filtered);
        (comparison.similarity >= SIMILARITY_MIN).then_some(comparison)
    };
    let reported_similarity = plain.reported_similarity;
    // Negating the image turns dark strokes into bright ones.
    let best = [1.0, -1.0].into_iter().find_map(without).unwrap_or(plain);
    Comparison { reported_similarity, ..best }
}

/// Returns the means of `suspect` over cells of `factor` samples. They are NaN beyond the image.
fn cell_means(suspect: &Rectified, factor: f64, [width, height]: [usize; 2]) -> Plane {
    let means = suspect.luma.downscale(factor);
    let inside = suspect.inside.downscale(factor);
    let mean = |(y, x): (usize, usize)| {
        let is_seen = x < means.width && y < means.height && inside.row(y)[x] > 0.9;
        if is_seen { means.row(y)[x] } else { f32::NAN }
    };
    Plane { width, height, values: iproduct!(0..height, 0..width).map(mean).collect() }
}

/// Replaces thin, bright strokes with their surroundings, by a morphological opening (Serra, 1982).
fn without_strokes(luma: Plane) -> Plane {
    let opened = extreme(extreme(luma.clone(), f32::min), f32::max);
    luma.zip(&opened, |level, opened| if level - opened > STROKE_LEVELS { opened } else { level })
}

/// Reduces the square of [`STROKE_RADIUS`] around each value with `pick`.
fn extreme(plane: Plane, pick: impl Fn(f32, f32) -> f32) -> Plane {
    let along_rows = |plane: Plane| {
        let mut result = plane.clone();
        for (y, shift) in iproduct!(0..plane.height, 1..=STROKE_RADIUS.min(plane.width)) {
            let from = plane.row(y);
            let to = result.row_mut(y);
            to[shift..].iter_mut().zip(from).for_each(|(to, &from)| *to = pick(*to, from));
            to.iter_mut().zip(&from[shift..]).for_each(|(to, &from)| *to = pick(*to, from));
        }
        result.transposed()
    };
    along_rows(along_rows(plane))
}

impl Comparison {
    /// Compares the means of a recorded image over `known` cells with a `suspect` that was
    /// rectified to its `frame`. The cells begin at the top left, and have a side of `cell_units`.
    pub fn new(known: &Plane, cell_units: f64, frame: Frame, suspect: &Rectified) -> Self {
        let factor = cell_units * suspect.luma.width as f64 / frame.extent()[0];
        let size = known.size();
        let [width, height] = size;
        let cells = iproduct!(0..height, 0..width);
        let means = cell_means(suspect, factor, size);
        let seen_levels = differences(&means, 1);
        let known_levels = differences(known, 1);
        let seen = steps(&means, 1);
        let known = steps(known, 1);
        let compare = |(y, x): (usize, usize)| {
            let is_seen = !means.row(y)[x].is_nan();
            is_seen.then(|| StepCorrelation::new(&seen, &known, window((y, x), 1, size)))
        };
        let windows: Vec<Option<StepCorrelation>> = cells.clone().map(compare).collect();
        let visible = windows.iter().flatten();
        let matching: f32 = visible
            .clone()
            .filter(|window| window.is_match())
            .map(StepCorrelation::any_structure)
            .sum();
        let structure: f32 = visible.clone().map(StepCorrelation::any_structure).sum();
        let similarity = (matching + 0.1) / (structure + 0.1);
        let is_whole = similarity >= SIMILARITY_MIN;
        let foreign_structure = |(cell, correlation): (_, &Option<StepCorrelation>)| {
            let mismatch = correlation.filter(|it| !it.is_match())?;
            let levels = StepCorrelation::new(&seen_levels, &known_levels, window(cell, 1, size));
            let is_foreign = levels.foreign_variance > INTERFERENCE_LEVELS_MAX.powi(2);
            is_foreign.then(|| mismatch.any_structure())
        };
        let foreign: f32 = cells.clone().zip(&windows).filter_map(foreign_structure).sum();
        let shared: f32 = visible.clone().map(StepCorrelation::shared_structure).sum();
        let has_part = || {
            let own =
                |cell| StepCorrelation::new(&known, &known, window(cell, 1, size)).known_structure;
            let known_structure: f32 = cells.clone().map(own).sum();
            shared >= PART_STRUCTURE_SHARE_MIN * known_structure
                && shared >= PART_CELL_SHARE_MIN * (width * height) as f32
        };
        let resembles = || {
            let correlation = StepCorrelation::new(&seen, &known, cells.clone()).correlation;
            similarity >= RESEMBLANCE_SIMILARITY_MIN
                || correlation.abs() >= RESEMBLANCE_CORRELATION_MIN
        };
        let has_fragment = shared >= FRAGMENT_STRUCTURE_MIN;
        let verdict = if visible.clone().count() < CELLS_MIN {
            Verdict::Unknown
        } else if is_whole || has_part() {
            Verdict::Shown
        } else if resembles() {
            Verdict::Unknown
        } else {
            Verdict::Different
        };
        // Flat cells match in any two flat images, so they count only if the rest matches too.
        let is_evidence = |(y, x): (usize, usize)| match windows[y * width + x] {
            Some(window) if is_whole => window.is_match(),
            Some(window) => window.shared_structure() > PART_WINDOW_STRUCTURE_MIN,
            None => false,
        };
        let good = cells.clone().map(is_evidence).collect();
        let matches = cells.map(|cell| f32::from(window(cell, 2, size).any(is_evidence)));
        let mismatches =
            windows.iter().map(|cell| f32::from(cell.is_some_and(|window| !window.is_match())));
        Self {
            verdict,
            similarity,
            reported_similarity: (matching + 0.1) / (matching + foreign + 0.1),
            has_fragment,
            matches: Plane { width, height, values: matches.collect() },
            mismatches: Plane { width, height, values: mismatches.collect() },
            good,
            cell_units,
        }
    }

    /// Orders comparisons from worst to best.
    pub fn order(&self, other: &Self) -> Ordering {
        self.verdict.cmp(&other.verdict).then(self.similarity.total_cmp(&other.similarity))
    }

    /// Returns how well the cell at `point`, in units, matches.
    pub fn fit(&self, point: Point) -> CellFit {
        let is_set =
            |plane: &Plane| plane.row(self.cell(point[1], 1))[self.cell(point[0], 0)] > 0.0;
        match (is_set(&self.matches), is_set(&self.mismatches)) {
            (false, _) => CellFit::None,
            (true, true) => CellFit::Nearby,
            (true, false) => CellFit::Good,
        }
    }

    /// Returns true if the cell with this index is visible, and matches.
    pub fn is_good(&self, cell: usize) -> bool {
        self.good[cell]
    }

    /// Sets the samples of `plane` that do not show the recorded image to 0. It covers `frame`.
    pub fn restrict(&self, frame: Frame, plane: &mut Plane) {
        let step = [0, 1].map(|axis| frame.extent()[axis] / plane.size()[axis] as f64);
        let columns: Vec<usize> =
            (0..plane.width).map(|x| self.cell(x as f64 * step[0], 0)).collect();
        for y in 0..plane.height {
            let matches = self.matches.row(self.cell(y as f64 * step[1], 1));
            if matches.contains(&0.0) {
                plane.row_mut(y).iter_mut().zip(&columns).for_each(|(v, &x)| *v *= matches[x]);
            }
        }
    }

    fn cell(&self, units: f64, axis: usize) -> usize {
        ((units / self.cell_units) as usize).min(self.matches.size()[axis] - 1)
    }
}
