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

/// Returns the boxes of speckled regions, each with the number of its sides that meet a flat page.
pub(super) fn find(image: &ImageView, factor: f64) -> Vec<(Quad, usize)> {
    let cell = (CELL_PX * factor).round() as usize;
    let components = components(speckled_cells(image, cell), image.width / cell);
    let largest = components.into_iter().k_largest(COMPONENTS_MAX);
    let boxes = largest.map(|(_, bounds)| {
        let mut bounds = bounds.map(|v| v * cell);
        let flat_sides = (0..4).filter(|&side| grow(image, &mut bounds, side, cell)).count();
        let [left, top, right, bottom] = bounds.map(|v| v as f64);
        (upright([left, right], [top, bottom]), flat_sides)
    });
    boxes.collect()
}

/// Marks the speckled cells. Cells next to strong edges do not count: JPEG leaves noise there.
fn speckled_cells(image: &ImageView, cell: usize) -> Vec<bool> {
    let (width, height) = (image.width / cell, image.height / cell);
    let mut ranges = Vec::with_capacity(width * height);
    for top in (0..height).map(|y| y * cell) {
        let (mut lows, mut highs) = (image.row(top).to_vec(), image.row(top).to_vec());
        for y in top + 1..top + cell {
            let columns = lows.iter_mut().zip(&mut highs).zip(image.row(y));
            vectorised(|| {
                columns.for_each(|((low, high), &v)| (*low, *high) = (v.min(*low), v.max(*high)))
            });
        }
        ranges.extend(lows.chunks_exact(cell).zip(highs.chunks_exact(cell)).map(
            |(lows, highs)| {
                highs.iter().fold(0, |a, &b| b.max(a)) - lows.iter().fold(u8::MAX, |a, &b| b.min(a))
            },
        ));
    }
    let is_calm = |i| neighbours(i, 1, [width, height]).all(|i| ranges[i] <= SPECKLE_LEVELS_MAX);
    (0..ranges.len()).map(|i| ranges[i] > 0 && is_calm(i)).collect()
}

/// Returns the indices of the cells within `reach` of a cell, including that cell.
fn neighbours(index: usize, reach: usize, size: [usize; 2]) -> impl Iterator<Item = usize> {
    window((index / size[0], index % size[0]), reach, size).map(move |(y, x)| y * size[0] + x)
}

/// Returns the number of cells and the bounds of each large component, by flood fill.
fn components(mut cells: Vec<bool>, width: usize) -> Vec<(usize, Bounds)> {
    let (size, mut found) = ([width, cells.len() / width], Vec::new());
    for seed in 0..cells.len() {
        if !std::mem::take(&mut cells[seed]) {
            continue;
        }
        let (mut stack, mut count, mut bounds) = (vec![seed], 0, [usize::MAX, usize::MAX, 0, 0]);
        while let Some(i) = stack.pop() {
            let (x, y, [left, top, right, bottom]) = (i % width, i / width, bounds);
            bounds = [left.min(x), top.min(y), right.max(x + 1), bottom.max(y + 1)];
            count += 1;
            stack
                .extend(neighbours(i, LINK_CELLS, size).filter(|&i| std::mem::take(&mut cells[i])));
        }
        found.extend((count >= COMPONENT_CELLS_MIN).then_some((count, bounds)));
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
    let (start, step) =
        if side < 2 { (bounds[side] + cell - 1, -1) } else { (bounds[side] - cell, 1) };
    let line = |i: usize| start.wrapping_add_signed(step * i as isize);
    let page =
        (0..(GROWTH_CELLS_MAX + 1) * cell).find(|&i| (i..i + FLAT_LINES).map(line).all(is_flat));
    page.inspect(|&i| bounds[side] = line(i) + usize::from(side < 2)).is_some()
}
