//! Finds images that have no visible edge, such as a white slide on a white page.
//!
//! The page is perfectly flat, but the watermark leaves faint speckles in the image. [`find`]
//! labels the connected components of speckled cells, and returns their bounding boxes.

use itertools::Itertools;
use stegcluster_imaging::simd::vectorised;

use crate::vision::homography::{Quad, upright};
use crate::vision::plane::{ImageView, window};

/// The side of a cell, in pixels of the downscaled leak.
const CELL_PX: f64 = 5.0;
/// The largest range of grey levels in a speckled cell.
const SPECKLE_LEVELS_MAX: u8 = 8;
/// Speckled cells that are at most this far apart belong to one image.
const LINK_CELLS: usize = 3;
const COMPONENT_CELLS_MIN: usize = 40;
const COMPONENTS_MAX: usize = 6;
/// How far a box may grow to reach the flat page, and how many flat lines mark that page.
const GROWTH_CELLS_MAX: usize = 4;
const FLAT_LINES: usize = 4;

/// Left, top, right and bottom. The last two are exclusive.
type Bounds = [usize; 4];

/// The bounding box of a speckled region, in pixels of the leak.
pub(super) struct SpeckledRegion {
    pub corners: Quad,
    /// The number of sides that meet a flat page, 0 to 4.
    pub flat_sides: usize,
}

/// Connected speckled cells. Components are ordered by their size.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Component {
    cell_count: usize,
    /// In cells.
    bounds: Bounds,
}

/// Returns the largest speckled regions.
pub(super) fn find(image: &ImageView, factor: f64) -> Vec<SpeckledRegion> {
    let cell = (CELL_PX * factor).round() as usize;
    let components = components(speckled_cells(image, cell), image.width / cell);
    let largest = components.into_iter().k_largest(COMPONENTS_MAX);
    let regions = largest.map(|component| {
        let mut bounds = component.bounds.map(|v| v * cell);
        let flat_sides = (0..4).filter(|&side| grow(image, &mut bounds, side, cell)).count();
        let [left, top, right, bottom] = bounds.map(|v| v as f64);
        SpeckledRegion { corners: upright([left, right], [top, bottom]), flat_sides }
    });
    regions.collect()
}

/// Marks the speckled cells. Cells next to strong edges do not count: JPEG leaves noise there.
fn speckled_cells(image: &ImageView, cell: usize) -> Vec<bool> {
    let width = image.width / cell;
    let height = image.height / cell;
    let mut ranges = Vec::with_capacity(width * height);
    for top in (0..height).map(|y| y * cell) {
        let mut lows = image.row(top).to_vec();
        let mut highs = image.row(top).to_vec();
        for y in top + 1..top + cell {
            let columns = lows.iter_mut().zip(&mut highs).zip(image.row(y));
            vectorised(|| {
                for ((low, high), &v) in columns {
                    *low = v.min(*low);
                    *high = v.max(*high);
                }
            });
        }
        for (lows, highs) in lows.chunks_exact(cell).zip(highs.chunks_exact(cell)) {
            let low = lows.iter().fold(u8::MAX, |a, &b| b.min(a));
            let high = highs.iter().fold(0, |a, &b| b.max(a));
            ranges.push(high - low);
        }
    }
    let is_calm = |i| neighbours(i, 1, [width, height]).all(|i| ranges[i] <= SPECKLE_LEVELS_MAX);
    (0..ranges.len()).map(|i| ranges[i] > 0 && is_calm(i)).collect()
}

/// Returns the indices of the cells within `reach` of a cell, including that cell.
fn neighbours(index: usize, reach: usize, size: [usize; 2]) -> impl Iterator<Item = usize> {
    window((index / size[0], index % size[0]), reach, size).map(move |(y, x)| y * size[0] + x)
}

/// Returns the large components, by flood fill.
fn components(mut cells: Vec<bool>, width: usize) -> Vec<Component> {
    let size = [width, cells.len() / width];
    let mut found = Vec::new();
    for seed in 0..cells.len() {
        if !std::mem::take(&mut cells[seed]) {
            continue;
        }
        let mut stack = vec![seed];
        let mut component = Component { cell_count: 0, bounds: [usize::MAX, usize::MAX, 0, 0] };
        while let Some(i) = stack.pop() {
            let x = i % width;
            let y = i / width;
            let [left, top, right, bottom] = component.bounds;
            component.bounds = [left.min(x), top.min(y), right.max(x + 1), bottom.max(y + 1)];
            component.cell_count += 1;
            stack
                .extend(neighbours(i, LINK_CELLS, size).filter(|&i| std::mem::take(&mut cells[i])));
        }
        if component.cell_count >= COMPONENT_CELLS_MIN {
            found.push(component);
        }
    }
    found
}

/// Moves a side outwards to where the flat page begins. Returns false if there is none nearby.
fn grow(image: &ImageView, bounds: &mut Bounds, side: usize, cell: usize) -> bool {
    let [left, top, right, bottom] = *bounds;
    let is_flat = |at: usize| match side % 2 {
        0 => at < image.width && (top..bottom).map(|y| image.row(y)[at]).all_equal(),
        _ => at < image.height && (left..right).map(|x| image.row(at)[x]).all_equal(),
    };
    // The search starts one cell inside the box.
    let is_left_or_top = side < 2;
    let start = if is_left_or_top { bounds[side] + cell - 1 } else { bounds[side] - cell };
    let line = |i: usize| if is_left_or_top { start.wrapping_sub(i) } else { start + i };
    let is_page = |&i: &usize| (i..i + FLAT_LINES).map(line).all(is_flat);
    let Some(page) = (0..(GROWTH_CELLS_MAX + 1) * cell).find(is_page) else { return false };
    bounds[side] = if is_left_or_top { line(page) + 1 } else { line(page) };
    true
}
