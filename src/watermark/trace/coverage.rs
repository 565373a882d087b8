//! Tests whether a named copy's fingerprint lies in only a part of the image. Somebody may have
//! blended a published crop of that copy into the original.
//!
//! The test takes the rectangles with the highest scores as the marked part. It reports them only
//! if the fingerprint is certainly missing from the rest. It never adds or withdraws a name, so
//! unlike the search it may choose by the fingerprint.
//!
//! The limits were chosen on 1,100 traces of real leaks and 90 of forgeries, from six photos and
//! six graphics. docs/benchmarks.md has the results for another selection.

use std::ops::Range;

use itertools::{Itertools as _, iproduct, izip};

use crate::vision::plane::Plane;

/// The image is divided into this many by this many cells.
const CELLS: usize = 12;
/// The marked part has at most this many rectangles.
const RECTANGLES_MAX: usize = 4;
/// With this score, the best of all rectangles has the fingerprint.
const PRESENT_SCORE_MIN: f32 = 6.0;
/// A further rectangle must have this share of the first one's amplitude.
const AMPLITUDE_SHARE_MIN: f32 = 0.33;
/// A rectangle with less of the evidence's variance than this is not tested.
const VARIANCE_MIN: f32 = 0.005;
/// A larger marked part is not worth a remark.
const MARKED_SHARE_MAX: f32 = 0.7;
/// The rest is judged only if the amplitude of the marked part would give it this score.
const EXPECTED_SCORE_MIN: f32 = 9.0;
/// The fingerprint is missing from the rest with a score below this one, or below this share of the
/// expected one.
const MISSING_SCORE_MAX: f32 = 3.0;
const MISSING_SCORE_SHARE_MAX: f32 = 0.04;
/// Compression and overexposure remove a watermark from flat areas. So this share of the image must
/// be unmarked although it has structure.
const STRUCTURED_SHARE_MIN: f32 = 0.1;
/// In a bent image, the fingerprint of the rest is sought up to this many chips from its place.
const DISPLACEMENT_CHIPS_MAX: isize = 3;

/// A rectangle of cells, with the sums of their correlations and of their variances.
struct Rectangle {
    rows: Range<usize>,
    columns: Range<usize>,
    correlation: f32,
    variance: f32,
}

impl Rectangle {
    fn score(&self) -> f32 {
        self.correlation / self.variance.sqrt()
    }

    fn amplitude(&self) -> f32 {
        self.correlation / self.variance
    }
}

/// Returns the share of the visible image that has a fingerprint, if the rest certainly lacks it.
///
/// `chips` is the fingerprint, and `evidence` has the suspect's weight for each chip. `structure`
/// covers the same frame at any size, and is 1 where the recorded image is not flat, and
/// otherwise 0.
pub(crate) fn marked_share(chips: &Plane, evidence: &Plane, structure: &Plane) -> Option<f32> {
    let correlations = products_by_cell(evidence, chips, [0, 0]);
    let variances = products_by_cell(evidence, evidence, [0, 0]);
    let mut marked = Plane::new(CELLS, CELLS);
    let amplitude = best_rectangle(&correlations, &variances, &marked)?.amplitude();
    for _ in 0..RECTANGLES_MAX {
        match best_rectangle(&correlations, &variances, &marked) {
            Some(found) if found.amplitude() >= AMPLITUDE_SHARE_MIN * amplitude => {
                found.rows.for_each(|y| marked.row_mut(y)[found.columns.clone()].fill(1.0));
            }
            Some(_) | None => break,
        }
    }
    let visible = variances.clone().map(|variance| f32::from(variance > 0.0));
    let visible_count: f32 = visible.values.iter().sum();
    let share = 1.0 - sum_outside(&visible, &marked) / visible_count;

    // The border of the marked part may run through the neighbouring cells.
    let near = marked.dilated();
    let deviation = sum_outside(&variances, &near).sqrt();
    let expected_score = amplitude * deviation;
    if share > MARKED_SHARE_MAX || expected_score < EXPECTED_SCORE_MIN {
        return None;
    }
    let score = sum_outside(&correlations, &near) / deviation;
    let is_missing = score.abs() < MISSING_SCORE_MAX.max(MISSING_SCORE_SHARE_MAX * expected_score);
    let structured = means_by_cell(structure).zip(&visible, |share, visible| share * visible);
    let has_structure = sum_outside(&structured, &near) >= STRUCTURED_SHARE_MIN * visible_count;
    let is_displaced = || {
        let shifts = -DISPLACEMENT_CHIPS_MAX..=DISPLACEMENT_CHIPS_MAX;
        iproduct!(shifts.clone(), shifts).any(|(x, y)| {
            best_rectangle(&products_by_cell(evidence, chips, [x, y]), &variances, &near).is_some()
        })
    };
    if is_missing && has_structure && !is_displaced() { Some(share) } else { None }
}

/// Returns the rectangle with the highest score, if it has the fingerprint. Ignores the cells in
/// which `excluded` is 1.
fn best_rectangle(correlations: &Plane, variances: &Plane, excluded: &Plane) -> Option<Rectangle> {
    let [correlations, variances] = [correlations, variances]
        .map(|cells| cells.clone().zip(excluded, |value, excluded| value * (1.0 - excluded)));
    let ranges = || (0..=CELLS).array_combinations().map(|[start, end]| start..end);
    let rectangles = ranges().flat_map(|rows| {
        let [correlations, variances] = [&correlations, &variances].map(|cells| -> [f32; CELLS] {
            std::array::from_fn(|x| rows.clone().map(|y| cells.row(y)[x]).sum())
        });
        ranges().map(move |columns| Rectangle {
            correlation: correlations[columns.clone()].iter().sum(),
            variance: variances[columns.clone()].iter().sum(),
            rows: rows.clone(),
            columns,
        })
    });
    let present =
        rectangles.filter(|it| it.variance >= VARIANCE_MIN && it.score() >= PRESENT_SCORE_MIN);
    present.max_by(|a, b| a.score().total_cmp(&b.score()))
}

/// Returns the indexes, among `length`, that belong to the cell with this `number`. There is at
/// least one.
fn cell_range(number: usize, length: usize) -> Range<usize> {
    let start = number * length / CELLS;
    start..((number + 1) * length / CELLS).max(start + 1)
}

/// Returns a plane with one `value` for the rows and the columns of each cell of `plane`.
fn by_cell(plane: &Plane, value: impl Fn(Range<usize>, Range<usize>) -> f32) -> Plane {
    let cell = |(y, x)| value(cell_range(y, plane.height), cell_range(x, plane.width));
    Plane { width: CELLS, height: CELLS, values: iproduct!(0..CELLS, 0..CELLS).map(cell).collect() }
}

fn means_by_cell(plane: &Plane) -> Plane {
    by_cell(plane, |rows, columns| {
        let count = rows.len() * columns.len();
        rows.flat_map(|y| &plane.row(y)[columns.clone()]).sum::<f32>() / count as f32
    })
}

/// Sums, in each cell, the products of `plane` with the values of `other` that lie this far away.
fn products_by_cell(plane: &Plane, other: &Plane, [right, down]: [isize; 2]) -> Plane {
    let offset = down * plane.width as isize + right;
    by_cell(plane, |rows, columns| {
        let row_sum = |y: usize| {
            let start = (y * plane.width + columns.start).checked_add_signed(offset)?;
            let pairs = izip!(&plane.row(y)[columns.clone()], other.values.get(start..)?);
            Some(pairs.map(|(a, b)| a * b).sum::<f32>())
        };
        rows.filter_map(row_sum).sum()
    })
}

fn sum_outside(cells: &Plane, excluded: &Plane) -> f32 {
    izip!(&cells.values, &excluded.values).map(|(value, excluded)| value * (1.0 - excluded)).sum()
}
