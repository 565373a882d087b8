//! Finds the cells of a regular grid, such as a gallery.
//!
//! The edges of a cell continue past its corners, so the search for outlines prefers whole rows and
//! columns. Their sides give the grid.

use itertools::{Itertools as _, iproduct};

use super::SIDE_PX_MIN;
use crate::vision::homography::{Quad, is_upright, upright};

/// The cells of a grid differ in size by less than this share.
const SIZE_TOLERANCE: f64 = 0.03;
/// The most cells that are returned.
const CELLS_MAX: usize = 16;

/// Returns the cells between the sides of the upright `outlines`, if there are at least two columns
/// of equal width and two rows of equal height.
pub(super) fn cells(outlines: &[Quad]) -> Vec<Quad> {
    let [columns, rows] = [0, 1].map(|axis| {
        let sides = outlines
            .iter()
            .filter(|quad| is_upright(quad))
            .flat_map(|quad| [quad[0][axis], quad[2][axis]]);
        equal_intervals(sides.sorted_by(f64::total_cmp))
    });
    iproduct!(&rows, &columns).map(|(&row, &column)| upright(column, row)).take(CELLS_MAX).collect()
}

/// Returns the largest group of equally long intervals between the sorted `sides`, or none if no
/// two are equal.
fn equal_intervals(sides: impl Iterator<Item = f64>) -> Vec<[f64; 2]> {
    let intervals = sides.tuple_windows().map(|(from, to)| [from, to]);
    let intervals = intervals.filter(|[from, to]| to - from >= SIDE_PX_MIN).collect_vec();
    let alike = |[from, to]: &[f64; 2]| {
        let is_equal =
            |[start, end]: &[f64; 2]| ((end - start) / (to - from) - 1.0).abs() < SIZE_TOLERANCE;
        intervals.iter().copied().filter(is_equal).collect_vec()
    };
    let largest = intervals.iter().map(alike).max_by_key(Vec::len);
    largest.filter(|group| group.len() > 1).unwrap_or_default()
}
