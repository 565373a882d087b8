//! Finds another picture in the colours of a suspect image.
//!
//! The watermark is in the luma. A forger can keep a faint copy there, and show another photo in
//! the chroma. An honest edit changes each colour by a rule, so the original predicts its chroma.
//!
//! The rule is fitted to the steps between neighbouring cells, not to the cells. A flat page around
//! a leak matches any flat part of the original. Its colour would bend the rule, but it has no
//! steps.

use itertools::{Itertools as _, iproduct};
use nalgebra::{SMatrix, SVector, Vector2};

use crate::vision::chroma::ColourCells;
use crate::vision::plane::window;

/// The rule is a cubic polynomial of Y, Cb and Cr. Without its constant, it has this many terms.
const TERMS: usize = 19;
/// Larger steps between cells are compressed, so that a caption does not dominate. In grey levels.
const STEP_LEVELS: f64 = 12.0;
/// Each step adds this much to the explained edges, so that noise in a flat image is no picture.
const FLAT_WEIGHT: f64 = 0.01;
/// The weight of a step beside a cell that is not compared. It may cross the border of a frame or a
/// sticker whose brightness hides it from the comparison. With 0, a forger could leave no other
/// steps. It was chosen on 350 leaks on pages, in frames and under captions.
const BORDER_WEIGHT: f64 = 0.2;
/// Makes the rule unique if the original has few colours (ridge regression).
const RIDGE: f64 = 1e-8;

/// The difference between two neighbouring cells.
struct Step {
    /// In the terms of the rule, from the original.
    terms: SVector<f64, TERMS>,
    /// In the suspect's Cb and Cr, in grey levels.
    chroma: Vector2<f64>,
    /// The sum of its squares in the suspect's Y, Cb and Cr.
    energy: f64,
    /// 1, or [`BORDER_WEIGHT`].
    weight: f64,
}

impl Step {
    /// Returns the weight of a squared grey level in this step. A larger step has a lower one.
    fn scale(&self) -> f64 {
        self.weight / (self.energy + STEP_LEVELS * STEP_LEVELS)
    }
}

/// Returns the share of the edges in `seen` that are in its chroma, and that `known` does not
/// predict. Only the cells for which `is_compared` is true count. It gets their index.
pub(crate) fn foreign_share(
    seen: &ColourCells,
    known: &ColourCells,
    is_compared: impl Fn(usize) -> bool,
) -> f64 {
    let steps = steps(seen, known, is_compared);
    let mut matrix = SMatrix::<f64, TERMS, TERMS>::identity() * RIDGE;
    let mut moments = SMatrix::<f64, TERMS, 2>::zeros();
    for step in &steps {
        matrix += step.terms * step.terms.transpose() * step.scale();
        moments += step.terms * step.chroma.transpose() * step.scale();
    }
    let Some(decomposition) = matrix.cholesky() else { return 0.0 };
    let rule = decomposition.solve(&moments).transpose();

    let mut foreign = 0.0;
    let mut total = f64::MIN_POSITIVE;
    for step in &steps {
        let unpredicted = (step.chroma - rule * step.terms).norm_squared();
        foreign += unpredicted.min(step.energy) * step.scale();
        total += step.energy * step.scale() + step.weight * FLAT_WEIGHT;
    }
    foreign / total
}

/// Returns the steps from each compared cell to the compared cells on its right and below it.
fn steps(
    seen: &ColourCells,
    known: &ColourCells,
    is_compared: impl Fn(usize) -> bool,
) -> Vec<Step> {
    let [width, height] = known[0].size();
    let terms = |cell: usize| {
        let [y, b, r] = known.each_ref().map(|plane| f64::from(plane.values[cell]) / 128.0 - 1.0);
        monomials([1.0, y, b, r])
    };
    let is_inner = iproduct!(0..height, 0..width)
        .map(|cell| window(cell, 1, [width, height]).all(|(y, x)| is_compared(y * width + x)))
        .collect_vec();
    let mut steps = Vec::new();
    for (cell, (right, down)) in iproduct!(0..width * height, [(1, 0), (0, 1)]) {
        let next = cell + down * width + right;
        let is_inside = cell % width + right < width && next < width * height;
        if !is_inside || !is_compared(cell) || !is_compared(next) {
            continue;
        }
        let [y, b, r] = seen.each_ref().map(|it| f64::from(it.values[next] - it.values[cell]));
        steps.push(Step {
            terms: terms(next) - terms(cell),
            chroma: Vector2::new(b, r),
            energy: y * y + b * b + r * r,
            weight: if is_inner[cell] && is_inner[next] { 1.0 } else { BORDER_WEIGHT },
        });
    }
    steps
}

/// Returns the products of any three `factors`, except for the cube of the first.
fn monomials(factors: [f64; 4]) -> SVector<f64, TERMS> {
    let triples = iproduct!(0..4, 0..4, 0..4).filter(|&(i, j, k)| i <= j && j <= k).skip(1);
    SVector::from_iterator(triples.map(|(i, j, k)| factors[i] * factors[j] * factors[k]))
}
