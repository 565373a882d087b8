//! Finds the outlines of images inside a leak: a screenshot, a collage, or a photo of a screen.
//!
//! Start at [`Edges`]. It finds straight edges (`lines`), combines them into quadrilaterals,
//! ranks those, and fits the best to the full-size leak (`refine`). `speckle` adds images that
//! have no visible edge, and `grid` those in a gallery.
//!
//! The search follows Zhang and He, "Whiteboard scanning and image enhancement" (2007). Like Tropin
//! et al., "Approach for document detection by contours and contrasts" (2020), it penalises edges
//! that continue past a corner.

mod grid;
mod lines;
mod refine;
mod speckle;
#[cfg(test)]
mod tests;

use std::f64::consts::LN_2;
use std::ops::Range;

use itertools::Itertools;
use stegcluster_imaging::parallel;

use self::lines::{Boundary, Facing, Line, MARGIN_PX};
use crate::vision::homography::{
    Point, Quad, UPRIGHT_PX, contains, distance, lerp, rectangle, signed_area,
};
use crate::vision::plane::{ImageView, Plane};

/// The search runs on a copy of the leak with at most this many pixels, blurred by this much.
const SEARCH_PIXELS_MAX: f64 = 800_000.0;
const SEARCH_SIDE_PX_MAX: f64 = 4000.0;
const BLUR_SIGMA_PX: f64 = 0.7;
/// The smallest useful image, in pixels of the leak.
const SIDE_PX_MIN: f64 = 120.0;
const AREA_PX_MIN: f64 = 28_000.0;
/// The shortest side that the search can judge, in pixels of the downscaled leak.
const SEARCH_SIDE_PX_MIN: f64 = 40.0;
const ASPECT_RATIO_MAX: f64 = 5.0;
/// How far a corner may lie outside the leak, as a share of the leak's size.
const OVERHANG_MAX: f64 = 0.3;
/// Outlines whose corners are all closer than this are duplicates, in pixels of the leak.
const DUPLICATE_PX: f64 = 3.0;
/// The least evidence for any side.
const EVIDENCE_MIN: f64 = -0.15;
/// An edge that continues between these distances past a corner speaks against the corner.
const OVERSHOOT_NEAR_PX: f64 = 2.0;
const OVERSHOOT_FAR_PX: f64 = 6.0;
/// The part of a side, at each end, in which its edge should still be visible.
const END_SHARE: f64 = 0.12;
/// Bounds on the work: sides between a top and a bottom, and quadrilaterals that are ranked.
const SIDES_MAX: usize = 14;
const CANDIDATES_MAX: usize = 2000;
/// Only this many of the best candidates are compared with all others.
const RIVALS_MAX: usize = 100;

// Scores are roughly log odds. Most weights come from a softmax regression on simulated leaks.

/// Per unit of the sides' mean evidence.
const MEAN_EVIDENCE_WEIGHT: f64 = 1.0;
/// Per unit of the weakest side's evidence.
const WEAKEST_EVIDENCE_WEIGHT: f64 = 3.0;
/// Per side whose edge reaches both corners.
const REACH_WEIGHT: f64 = 1.2;
/// Per edge that continues past a corner.
const OVERSHOOT_PENALTY: f64 = 1.6;
/// Per side that is the leak's border.
const BORDER_PENALTY: f64 = 2.0;
/// Per unit of the log ratio of opposite sides, and of the log aspect ratio beyond 2.
const TAPER_PENALTY: f64 = 4.0;
const ELONGATION_PENALTY: f64 = 2.0;
/// Per unit of the log area, up to a share of the leak.
const AREA_WEIGHT: f64 = 1.5;
const AREA_SHARE_MAX: f64 = 0.2;
/// Per distance from the leak's centre, as a share of its size.
const OFF_CENTRE_PENALTY: f64 = 5.0;
/// For varied surroundings. An image usually lies on a plain background.
const CLUTTER_PENALTY: f64 = 4.0;
/// For containing an outline of similar quality, as a frame or a collage does.
const FRAME_PENALTY: f64 = 3.0;
const SIMILAR_QUALITY: f64 = 1.5;
/// The share of a frame's area that its image may fill.
const FRAMED_SHARES: Range<f64> = 0.15..0.97;
/// The least evidence for the side of an image that meets a bar, and its rank below the box.
const LETTERBOX_EVIDENCE_MIN: f64 = 0.7;
const LETTERBOX_PENALTY: f64 = 0.1;
/// For an image between bars that fill the rest of the leak.
const LEAK_LETTERBOX_BONUS: f64 = 5.0;
/// Per better outline that shares a corner, so that variants do not crowd out other images.
const VARIANT_PENALTY: f64 = 1.0;
/// The score of a speckled region, by the number of its sides that meet a flat page.
const SPECKLE_SCORES: [f64; 5] = [f64::MIN, f64::MIN, 0.0, 3.0, 6.0];

/// A possible outline in the downscaled leak.
#[derive(Clone, Copy)]
struct Quadrilateral {
    /// Indices of the top, right, bottom and left boundaries.
    sides: [usize; 4],
    corners: Quad,
    /// The mean evidence for each side.
    evidence: [f64; 4],
    /// How much the edges look like an outline.
    quality: f64,
    /// The quality, with preferences for size and position.
    score: f64,
}

/// An outline in pixels of the full-size leak.
#[derive(Clone, Copy)]
struct ScoredOutline {
    score: f64,
    corners: Quad,
}

/// The straight edges and speckled regions of a leak.
pub(crate) struct Edges<'a> {
    image: ImageView<'a>,
    /// The downscaled leak, and the pixels of the leak per pixel of it.
    plane: Plane,
    factor: f64,
    /// The shortest side of an outline, in pixels of `plane`.
    side_min: f64,
    /// The lines that run from left to right, and those of the transposed leak.
    boundaries: [Vec<Boundary>; 2],
    speckled: Vec<ScoredOutline>,
}

impl<'a> Edges<'a> {
    /// Returns `None` if `image` is too small to contain another image.
    pub fn find(image: ImageView<'a>) -> Option<Self> {
        let width = image.width as f64;
        let height = image.height as f64;
        let factor = (width * height / SEARCH_PIXELS_MAX).sqrt();
        let factor = factor.max(width.max(height) / SEARCH_SIDE_PX_MAX).max(1.0);
        let side_min = (SIDE_PX_MIN / factor).max(SEARCH_SIDE_PX_MIN);
        if width.min(height) / factor < side_min {
            return None;
        }
        let plane = Plane::from_image(&image, factor).blurred(BLUR_SIGMA_PX);
        let boundaries =
            parallel::join(|| lines::find(&plane), || lines::find(&plane.transposed())).into();
        let speckled = speckle::find(&image, factor).into_iter().filter_map(|region| {
            let corners = region.corners;
            let is_large = signed_area(&corners) >= AREA_PX_MIN
                && (0..2).all(|i| corners[2][i] - corners[0][i] >= SIDE_PX_MIN);
            is_large.then_some(ScoredOutline { score: SPECKLE_SCORES[region.flat_sides], corners })
        });
        Some(Self { image, plane, factor, side_min, boundaries, speckled: speckled.collect() })
    }

    /// Returns up to `count` outlines of images, most likely first, and then the cells of a grid.
    /// The corners are in pixels, clockwise from the top left. They may lie outside the leak.
    ///
    /// `score_min` is roughly the lowest log odds. `is_wanted` gets approximate outlines, and
    /// rejects those that the caller has already examined.
    pub fn outlines(
        &self,
        count: usize,
        score_min: f64,
        is_wanted: &dyn Fn(&Quad) -> bool,
    ) -> Vec<Quad> {
        let &Self { ref image, ref plane, factor, side_min, ref boundaries, .. } = self;
        let size = [plane.width as f64, plane.height as f64];
        let search = Search { boundaries, size, side_min, factor, is_wanted };
        let mut candidates = search.candidates();
        rank(&mut candidates, plane);
        let mut scored = search.best(candidates, image, count);
        scored.extend(self.speckled.iter().filter(|outline| is_wanted(&outline.corners)));
        scored.sort_by(|a, b| b.score.total_cmp(&a.score));
        // The leak's own border comes first, so that its duplicates are dropped.
        let mut found = vec![rectangle([image.width as f64, image.height as f64])];
        for ScoredOutline { score, corners } in scored {
            if score >= score_min && !found.iter().any(|other| is_duplicate(&corners, other)) {
                found.push(corners);
            }
        }
        let cells = grid::cells(&found);
        found.truncate(count + 1);
        for cell in cells {
            if is_wanted(&cell) && !found.iter().any(|other| is_duplicate(&cell, other)) {
                found.push(cell);
            }
        }
        found.split_off(1)
    }
}

fn is_duplicate(a: &Quad, b: &Quad) -> bool {
    (0..4).all(|i| distance(a[i], b[i]) < DUPLICATE_PX)
}

/// One search for outlines among [`Edges`].
struct Search<'a> {
    boundaries: &'a [Vec<Boundary>; 2],
    size: [f64; 2],
    side_min: f64,
    factor: f64,
    is_wanted: &'a dyn Fn(&Quad) -> bool,
}

/// A left or right side between a given top and bottom.
struct Side {
    index: usize,
    ends: [Point; 2],
    evidence: f64,
}

impl Search<'_> {
    /// Returns the quadrilaterals with the best edges.
    fn candidates(&self) -> Vec<Quadrilateral> {
        let [rows, columns] = self.boundaries;
        let corners_on = |row: &Boundary| {
            columns.iter().map(|column| self.corner(row.line, column.line)).collect_vec()
        };
        let corners = rows.iter().map(corners_on).collect_vec();
        let mut candidates = Vec::new();
        for (top, bottom) in (0..rows.len()).cartesian_product(0..rows.len()) {
            // In the transposed leak, a left side is a top side.
            let [lefts, rights] = [Facing::Top, Facing::Bottom].map(|facing| {
                let sides = columns.iter().enumerate().filter_map(|(index, column)| {
                    let ends = [corners[top][index]?, corners[bottom][index]?];
                    let [[_, from], [_, to]] = ends;
                    let is_long = to - from >= self.side_min;
                    let evidence = is_long.then(|| column.evidence(facing, [from, to]))?;
                    (evidence > EVIDENCE_MIN).then_some(Side { index, ends, evidence })
                });
                sides
                    .k_largest_by(SIDES_MAX, |a, b| a.evidence.total_cmp(&b.evidence))
                    .collect_vec()
            });
            let pairs = lefts.iter().cartesian_product(&rights);
            candidates
                .extend(pairs.filter_map(|(left, right)| self.candidate(top, bottom, left, right)));
            if candidates.len() > 3 * CANDIDATES_MAX {
                keep_best(&mut candidates);
            }
        }
        keep_best(&mut candidates);
        candidates
    }

    /// Returns the intersection of two lines, unless its angle or position rules out a corner.
    fn corner(&self, row: Line, column: Line) -> Option<Point> {
        let point = row.crossing(column);
        let is_near = |i: usize| (point[i] / self.size[i] - 0.5).abs() < 0.5 + OVERHANG_MAX;
        let exceeds_45_degrees = (row.slope + column.slope).abs() < 1.0 - row.slope * column.slope;
        (exceeds_45_degrees && is_near(0) && is_near(1)).then_some(point)
    }

    /// Scores a quadrilateral. Returns `None` if it cannot be an image.
    fn candidate(
        &self,
        top: usize,
        bottom: usize,
        left: &Side,
        right: &Side,
    ) -> Option<Quadrilateral> {
        let corners = [left.ends[0], right.ends[0], right.ends[1], left.ends[1]];
        let [a, b, c, d] = corners;
        // Like all arrays of four here: top, right, bottom and left.
        let spans = [[a[0], b[0]], [b[1], c[1]], [d[0], c[0]], [a[1], d[1]]];
        let lengths = spans.map(|[from, to]| to - from);
        let shortest = lengths.into_iter().fold(f64::MAX, f64::min);
        if shortest < self.side_min || lengths.iter().any(|l| *l > ASPECT_RATIO_MAX * shortest) {
            return None;
        }
        let sides = [top, right.index, bottom, left.index];
        let boundaries = [0, 1, 2, 3].map(|i| &self.boundaries[i % 2][sides[i]]);
        let upper = boundaries[0].evidence(Facing::Top, spans[0]);
        let lower = boundaries[2].evidence(Facing::Bottom, spans[2]);
        let evidence = [upper, right.evidence, lower, left.evidence];
        let weakest = evidence.into_iter().fold(f64::MAX, f64::min);
        let area = signed_area(&corners);
        if weakest < EVIDENCE_MIN || area * self.factor.powi(2) < AREA_PX_MIN {
            return None;
        }
        let is_upright = |i: usize| boundaries[i].line.slope.abs() * lengths[i] < UPRIGHT_PX;
        if boundaries.iter().any(|boundary| boundary.is_border) && !(0..4).all(is_upright) {
            // The border cuts a tilted image anywhere, so it says nothing about the geometry.
            return None;
        }
        if !(self.is_wanted)(&corners.map(|corner| corner.map(|v| v * self.factor))) {
            return None;
        }
        let centre = [0, 1].map(|i| (a[i] + c[i]) / 2.0 / self.size[i]);
        let off_centre = distance(centre, [0.5; 2]);
        let is_between_bars = off_centre * self.size[0] < MARGIN_PX
            && has_bars(&evidence, |i| boundaries[i].is_border);
        let bonus = if is_between_bars { LEAK_LETTERBOX_BONUS } else { 0.0 };
        let quality = bonus
            + MEAN_EVIDENCE_WEIGHT * evidence.iter().sum::<f64>() / 4.0
            + WEAKEST_EVIDENCE_WEIGHT * weakest
            + (0..4).map(|i| ends_score(boundaries[i], spans[i])).sum::<f64>();
        let log_ratio = |a: f64, b: f64| (a / b).ln().abs();
        let taper = log_ratio(lengths[0], lengths[2]) + log_ratio(lengths[1], lengths[3]);
        let elongation = (log_ratio(lengths[0], lengths[1]) - LN_2).max(0.0);
        let score = quality - TAPER_PENALTY * taper - ELONGATION_PENALTY * elongation
            + AREA_WEIGHT * (area / (self.size[0] * self.size[1]) / AREA_SHARE_MAX).min(1.0).ln()
            - OFF_CENTRE_PENALTY * off_centre;
        Some(Quadrilateral { sides, corners, evidence, quality, score })
    }

    /// Returns the scores and exact corners of the best candidates. Some may be duplicates.
    fn best(
        &self,
        mut candidates: Vec<Quadrilateral>,
        image: &ImageView,
        count: usize,
    ) -> Vec<ScoredOutline> {
        let mut found: Vec<ScoredOutline> = Vec::new();
        while found.len() < count.saturating_mul(2)
            && let Some(best) =
                candidates.iter().position_max_by(|a, b| a.score.total_cmp(&b.score))
        {
            let best = candidates.swap_remove(best);
            let quad = self.refined(&best, image);
            if !found.iter().any(|other| is_duplicate(&quad, &other.corners)) {
                for other in &mut candidates {
                    let is_shared =
                        |i: usize| distance(other.corners[i], best.corners[i]) < MARGIN_PX;
                    other.score -= if (0..4).any(is_shared) { VARIANT_PENALTY } else { 0.0 };
                }
            }
            found.push(ScoredOutline { score: best.score, corners: quad });
        }
        found
    }

    /// Returns the exact corners of `candidate` in `image`.
    fn refined(&self, candidate: &Quadrilateral, image: &ImageView) -> Quad {
        let [top, right, bottom, left] = [0, 1, 2, 3].map(|i| {
            let axis = i % 2;
            let Boundary { line, is_border, .. } = self.boundaries[axis][candidate.sides[i]];
            let line = Line { offset: line.offset * self.factor, ..line };
            if is_border {
                let extent = [image.height, image.width][axis] as f64;
                return Line { offset: if line.offset > 0.0 { extent } else { 0.0 }, ..line };
            }
            let span = [i, (i + 1) % 4].map(|i| candidate.corners[i][axis] * self.factor);
            refine::refine(image, axis == 1, line, span, self.factor)
        });
        [top.crossing(left), top.crossing(right), bottom.crossing(right), bottom.crossing(left)]
    }
}

fn keep_best(candidates: &mut Vec<Quadrilateral>) {
    candidates.sort_by(|a, b| b.score.total_cmp(&a.score));
    candidates.truncate(CANDIDATES_MAX);
}

/// Scores how well the edge of a side begins and ends at the corners.
fn ends_score(boundary: &Boundary, [from, to]: [f64; 2]) -> f64 {
    if boundary.is_border {
        return REACH_WEIGHT - BORDER_PENALTY;
    }
    let end = END_SHARE * (to - from);
    let reach = boundary.coverage(from, from + end).min(boundary.coverage(to - end, to));
    let overshoot = boundary.coverage(from - OVERSHOOT_FAR_PX, from - OVERSHOOT_NEAR_PX)
        + boundary.coverage(to + OVERSHOOT_NEAR_PX, to + OVERSHOOT_FAR_PX);
    REACH_WEIGHT * reach - OVERSHOOT_PENALTY * overshoot
}

/// Adjusts the scores by what surrounds each candidate, and by what it contains.
fn rank(candidates: &mut [Quadrilateral], plane: &Plane) {
    for candidate in candidates.iter_mut() {
        let penalty = CLUTTER_PENALTY * clutter(&candidate.corners, plane);
        candidate.quality -= penalty;
        candidate.score -= penalty;
    }
    candidates.sort_by(|a, b| b.score.total_cmp(&a.score));
    let rivals = candidates.iter().take(RIVALS_MAX).copied().collect_vec();
    for outer in candidates.iter_mut() {
        let is_framed = |inner: &Quadrilateral| {
            let share = signed_area(&inner.corners) / signed_area(&outer.corners);
            let is_inside =
                |p: &Point| contains(&outer.corners, lerp(*p, centre(&inner.corners), 0.01));
            inner.quality > outer.quality - SIMILAR_QUALITY
                && FRAMED_SHARES.contains(&share)
                && inner.corners.iter().all(is_inside)
        };
        if rivals.iter().any(is_framed) {
            outer.score -= FRAME_PENALTY;
        }
    }
    // Bars beside an image prolong two of its edges. It then inherits the score of the whole box.
    let rivals = candidates.iter().take(RIVALS_MAX).copied().collect_vec();
    for inner in candidates {
        let boxes = rivals.iter().filter(|outer| is_letterbox(outer, inner));
        inner.score =
            boxes.fold(inner.score, |score, outer| score.max(outer.score - LETTERBOX_PENALTY));
    }
}

/// Returns true if `outer` is `inner` with equal bars on two opposite sides.
fn is_letterbox(outer: &Quadrilateral, inner: &Quadrilateral) -> bool {
    has_bars(&inner.evidence, |i| outer.sides[i] == inner.sides[i])
        && FRAMED_SHARES.contains(&(signed_area(&inner.corners) / signed_area(&outer.corners)))
        && distance(centre(&outer.corners), centre(&inner.corners)) < MARGIN_PX
}

/// Returns true if two opposite sides lie on a surrounding box, and the other two have clear edges.
fn has_bars(evidence: &[f64; 4], is_on_box: impl Fn(usize) -> bool) -> bool {
    let meets_bar = |i: usize| evidence[i % 4] >= LETTERBOX_EVIDENCE_MIN;
    (0..2).any(|i| is_on_box(i) && is_on_box(i + 2) && meets_bar(i + 1) && meets_bar(i + 3))
}

/// Returns the intersection of the diagonals, which perspective preserves.
fn centre(&[a, b, c, d]: &Quad) -> Point {
    lerp(a, c, signed_area(&[a, b, d, a]) / signed_area(&[a, b, c, d]))
}

/// Measures how often the brightness changes on a path around `quad`, from 0 (never) towards 1.
fn clutter(quad: &Quad, plane: &Plane) -> f64 {
    const HALF_CLUTTER_STEPS: f64 = 4.0;
    const SAMPLES_PER_SIDE: usize = 24;
    const STEP_LEVELS: f64 = 12.0;
    let corners = [0, 1, 2, 3].map(|i| {
        let away = |from: Point, neighbour: Point| {
            [0, 1].map(|k| {
                from[k] + MARGIN_PX * (quad[i][k] - neighbour[k]) / distance(quad[i], neighbour)
            })
        };
        away(away(quad[i], quad[(i + 1) % 4]), quad[(i + 3) % 4])
    });
    let path = (0..=4 * SAMPLES_PER_SIDE).map(|i| {
        let side = i / SAMPLES_PER_SIDE;
        let t = (i % SAMPLES_PER_SIDE) as f64 / SAMPLES_PER_SIDE as f64;
        plane.sample(lerp(corners[side % 4], corners[(side + 1) % 4], t))
    });
    let steps = path.tuple_windows().filter_map(|(a, b)| Some((a? - b?).abs() / STEP_LEVELS));
    let steps: f64 = steps.map(|step| (2.0 * step - 1.0).clamp(0.0, 1.0)).sum();
    steps / (steps + HALF_CLUTTER_STEPS)
}
