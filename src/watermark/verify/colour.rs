//! Finds another picture in the colours of a suspect image. Begin with [`foreign_share`].
//!
//! The watermark is in the luma. A forger can keep a faint copy there, and show another photo in the
//! chroma. An honest edit changes each colour by a rule, so the original predicts its chroma.

use itertools::{Itertools as _, iproduct};
use nalgebra::{SMatrix, SVector};

use crate::vision::chroma::ColourCells;
use crate::vision::plane::Plane;

/// The rule is a quadratic polynomial of Y, Cb and Cr, which has this many terms.
const TERMS: usize = 10;
/// Larger steps between cells are compressed, so that a caption does not dominate. In grey levels.
const STEP_LEVELS: f32 = 12.0;
/// Each step adds this much to the explained edges, so that noise in a flat image is no picture.
const FLAT_WEIGHT: f32 = 0.01;

/// Returns the share of the edges in `seen` that are in its chroma, and that `known` does not
/// predict. Only the cells for which `is_compared` is true count. It gets their index.
pub(crate) fn foreign_share(
    seen: &ColourCells,
    known: &ColourCells,
    is_compared: impl Fn(usize) -> bool,
) -> f32 {
    let [width, height] = known[0].size();
    let terms = |cell: usize| {
        let [y, b, r] = known.each_ref().map(|plane| f64::from(plane.values[cell]) / 128.0 - 1.0);
        SVector::<f64, TERMS>::from([1.0, y, b, r, y * y, y * b, y * r, b * b, b * r, r * r])
    };
    let cells = (0..width * height).filter(|&cell| is_compared(cell)).collect_vec();
    let mut matrix = SMatrix::<f64, TERMS, TERMS>::identity() * 1e-6;
    cells.iter().for_each(|&cell| matrix += terms(cell) * terms(cell).transpose());
    let Some(decomposition) = matrix.cholesky() else { return 0.0 };
    let unpredicted = [&seen[1], &seen[2]].map(|plane| {
        let moments = cells.iter().map(|&cell| terms(cell) * f64::from(plane.values[cell]));
        let rule = decomposition.solve(&moments.sum::<SVector<f64, TERMS>>());
        let rest = |(cell, value): (usize, &f32)| value - terms(cell).dot(&rule) as f32;
        Plane { width, height, values: plane.values.iter().enumerate().map(rest).collect() }
    });

    let mut foreign = 0.0;
    let mut total = f32::MIN_POSITIVE;
    for (&cell, (right, down)) in iproduct!(&cells, [(1, 0), (0, 1)]) {
        let next = cell + down * width + right;
        if cell % width + right == width || next >= width * height || !is_compared(next) {
            continue;
        }
        let energy = |planes: &[Plane]| -> f32 {
            planes.iter().map(|plane| (plane.values[next] - plane.values[cell]).powi(2)).sum()
        };
        let edge = energy(seen);
        let scale = edge + STEP_LEVELS * STEP_LEVELS;
        foreign += energy(&unpredicted).min(edge) / scale;
        total += edge / scale + FLAT_WEIGHT;
    }
    foreign / total
}
