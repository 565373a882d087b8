//! Finds long straight edges that run roughly from left to right. Transpose the plane for others.
//!
//! [`find`] takes edge points as Canny (1986) does, follows them into segments by incremental line
//! fitting (Forsyth and Ponce, *Computer Vision*, chapter 10), and merges collinear segments.
//! Lengths are in pixels of the plane.

use stegcluster_imaging::simd::vectorised;

use crate::vision::plane::{Plane, peak_offset};

/// The weakest edge, in grey levels over two pixels.
const CONTRAST_MIN: f32 = 1.6;
/// The steepest edge. It exceeds 1, so that noise cannot hide a diagonal from both orientations.
const SLOPE_MAX: f32 = 1.5;
/// How much the slope at an edge point may differ from the slope of its line.
const SLOPE_TOLERANCE: f64 = 0.35;
/// How far an edge point may lie from its segment, and from its line. A lens bends long lines.
const SEGMENT_TOLERANCE_PX: f64 = 1.1;
const LINE_TOLERANCE_PX: f64 = 1.4;
const SEGMENT_PX_MIN: usize = 14;
const SEGMENT_GAP_PX_MAX: usize = 2;
/// Segments of this length that meet at a smaller change of slope are arcs of one bent line.
const ARC_PX_MIN: f64 = 60.0;
const ARC_TURN_MAX: f64 = 0.025;
/// Bounds on the work: segments to merge, lines to measure, and lines to return.
const SEGMENTS_MAX: usize = 1200;
const MERGED_LINES_MAX: usize = 160;
const LINES_MAX: usize = 56;
/// The distance from a line at which its surroundings are examined.
pub(super) const MARGIN_PX: f64 = 3.0;
/// Surroundings that vary by this many grey levels count as half flat.
const FLAT_LEVELS: f32 = 6.0;

/// The evidence that a column of a line is an image's side, by what lies outside that side.
struct ColumnEvidence {
    rough: f32,
    flat: f32,
}

const EVIDENCE_WITH_EDGE: ColumnEvidence = ColumnEvidence { rough: 0.6, flat: 1.0 };
const EVIDENCE_WITHOUT_EDGE: ColumnEvidence = ColumnEvidence { rough: -1.2, flat: -0.1 };
/// The evidence on the leak's border and beyond it, where nothing can be seen.
const EVIDENCE_UNSEEN: f32 = 0.55;

/// The line `y = offset + slope · x`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Line {
    pub offset: f64,
    pub slope: f64,
}

impl Line {
    pub fn at(self, x: f64) -> f64 {
        self.offset + self.slope * x
    }

    /// Returns the intersection with a line of the transposed plane.
    pub fn crossing(self, transposed: Self) -> [f64; 2] {
        let x = transposed.at(self.offset) / (1.0 - self.slope * transposed.slope);
        [x, self.at(x)]
    }
}

/// Which side of an image a line is taken for.
#[derive(Clone, Copy)]
pub(super) enum Facing {
    Top,
    Bottom,
}

/// Sums over the first columns of a line.
#[derive(Clone, Copy, Default)]
struct PrefixSums {
    top_evidence: f32,
    bottom_evidence: f32,
    edge_points: f32,
}

impl PrefixSums {
    fn evidence(&self, facing: Facing) -> f32 {
        match facing {
            Facing::Top => self.top_evidence,
            Facing::Bottom => self.bottom_evidence,
        }
    }
}

/// A line on which an image's side may lie.
pub(super) struct Boundary {
    pub line: Line,
    /// True for the border of the leak.
    pub is_border: bool,
    /// Entry `x` has the sums over the columns before `x`.
    sums: Vec<PrefixSums>,
}

impl Boundary {
    fn border(offset: f64, width: usize) -> Self {
        let sums = (0..=width).map(|x| {
            let evidence = x as f32 * EVIDENCE_UNSEEN;
            PrefixSums { top_evidence: evidence, bottom_evidence: evidence, edge_points: 0.0 }
        });
        Self { line: Line { offset, slope: 0.0 }, is_border: true, sums: sums.collect() }
    }

    fn measure(line: Line, arcs: &[Segment], plane: &Plane, edges: &EdgeMap) -> Self {
        let mut tangents = vec![line; plane.width];
        for arc in arcs {
            tangents[arc.ends[0] as usize..=arc.ends[1] as usize].fill(arc.line());
        }
        let mut total = PrefixSums::default();
        let mut sums = vec![total];
        for (x, line) in tangents.into_iter().enumerate() {
            let y = line.at(x as f64 + 0.5);
            let has_edge = edges.near(x, line, LINE_TOLERANCE_PX).is_some();
            let ColumnEvidence { rough, flat } =
                if has_edge { EVIDENCE_WITH_EDGE } else { EVIDENCE_WITHOUT_EDGE };
            let level = |dx: isize, dy: f64| {
                let row = ((y + dy + line.slope * dx as f64) as i32).max(0) as usize;
                let column = x.saturating_add_signed(dx).min(plane.width - 1);
                plane.values[row.min(plane.height - 1) * plane.width + column]
            };
            let evidence = |dy: f64| {
                if !(0.0..plane.height as f64).contains(&y) {
                    return EVIDENCE_UNSEEN;
                }
                let variation = (level(-3, dy) - level(3, dy)) / FLAT_LEVELS;
                rough + (flat - rough) / (1.0 + variation * variation)
            };
            total.top_evidence += evidence(-MARGIN_PX);
            total.bottom_evidence += evidence(MARGIN_PX);
            total.edge_points += f32::from(has_edge);
            sums.push(total);
        }
        Self { line, is_border: false, sums }
    }

    /// Returns the mean evidence, at most 1, for an image's side in these columns.
    pub fn evidence(&self, facing: Facing, [from, to]: [f64; 2]) -> f64 {
        self.mean(from, to, |sums| sums.evidence(facing))
    }

    /// Returns the share of these columns that have an edge point.
    pub fn coverage(&self, from: f64, to: f64) -> f64 {
        self.mean(from, to, |sums| sums.edge_points)
    }

    /// Returns the mean of one of the sums over these columns, or 0 if there are none.
    fn mean(&self, from: f64, to: f64, select: impl Fn(&PrefixSums) -> f32) -> f64 {
        let [from, to] = [from, to].map(|x| (x as i32).clamp(0, self.sums.len() as i32 - 1));
        let sum = select(&self.sums[to as usize]) - select(&self.sums[from as usize]);
        if from < to { f64::from(sum) / f64::from(to - from) } else { 0.0 }
    }

    /// Returns the largest sum of evidence over consecutive columns that are inside the leak.
    fn strength(&self) -> f32 {
        let mut best = 0.0_f32;
        for facing in [Facing::Top, Facing::Bottom] {
            let mut run = 0.0_f32;
            for pair in self.sums.windows(2) {
                let step = pair[1].evidence(facing) - pair[0].evidence(facing);
                let has_edge = pair[1].edge_points > pair[0].edge_points;
                run = (run + if has_edge { step } else { step.min(0.0) }).max(0.0);
                best = best.max(run);
            }
        }
        best
    }
}

/// Returns the strongest lines of `plane`, and its top and bottom borders.
pub(super) fn find(plane: &Plane) -> Vec<Boundary> {
    let edges = EdgeMap::new(plane);
    let measured = merge(edges.segments()).into_iter().map(|group| {
        let boundary = Boundary::measure(group.line, &group.arcs, plane, &edges);
        (boundary.strength(), boundary)
    });
    let mut measured: Vec<_> = measured.collect();
    measured.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    let borders = [0, plane.height].map(|y| Boundary::border(y as f64, plane.width));
    measured.into_iter().take(LINES_MAX).map(|(_, boundary)| boundary).chain(borders).collect()
}

/// The pixels at which the vertical gradient has a peak within its column.
struct EdgeMap {
    /// The exact y of each pixel's edge point, or a negative number.
    positions: Plane,
    slopes: Plane,
}

impl EdgeMap {
    fn new(plane: &Plane) -> Self {
        let width = plane.width;
        let height = plane.height;
        let mut positions = Plane::new(width, height);
        let mut slopes = Plane::new(width, height);
        positions.values.fill(f32::MIN);
        for y in 2..height - 2 {
            let n = width - 2;
            let [a, b, c, d, e] = [0, 1, 2, 3, 4].map(|i| &plane.row(y + i - 2)[1..][..n]);
            let left = &plane.row(y)[..n];
            let right = &plane.row(y)[2..][..n];
            let position = &mut positions.row_mut(y)[1..][..n];
            let slope = &mut slopes.row_mut(y)[1..][..n];
            vectorised(
                #[inline(always)]
                || {
                    for x in 0..n {
                        let gradient = d[x] - b[x];
                        let peak = gradient.abs();
                        let sign = gradient.signum();
                        let above = sign * (c[x] - a[x]);
                        let below = sign * (e[x] - c[x]);
                        slope[x] = (left[x] - right[x]) / gradient;
                        let is_peak = (peak > above) & (peak >= below) & (peak > CONTRAST_MIN);
                        let exact = y as f32 + 0.5 + peak_offset([above, peak, below]);
                        let is_edge = is_peak & (slope[x].abs() < SLOPE_MAX);
                        position[x] = if is_edge { exact } else { f32::MIN };
                    }
                },
            );
        }
        Self { positions, slopes }
    }

    /// Returns the y of an edge point in column `x` that agrees with `line`.
    #[inline]
    fn near(&self, x: usize, line: Line, tolerance: f64) -> Option<f64> {
        let expected = line.at(x as f64 + 0.5);
        let row = expected as i32;
        if row < 1 || row + 1 >= self.positions.height as i32 {
            return None;
        }
        [row, row - 1, row + 1].into_iter().find_map(|row| {
            let index = row as usize * self.positions.width + x;
            let y = f64::from(self.positions.values[index]);
            let turn = || (f64::from(self.slopes.values[index]) - line.slope).abs();
            let turn_max = SLOPE_TOLERANCE * (1.0 + line.slope * line.slope);
            ((y - expected).abs() < tolerance && turn() < turn_max).then_some(y)
        })
    }

    /// Returns the longest segments, longest first.
    fn segments(&self) -> Vec<Segment> {
        let width = self.positions.width;
        let mut is_used = vec![false; self.positions.values.len()];
        let mut segments = Vec::new();
        let mut pixels = Vec::new();
        for y in 0..self.positions.height {
            for x in (1..width).step_by(SEGMENT_PX_MIN * 2 / 3) {
                if self.positions.row(y)[x] > 0.0 && !is_used[y * width + x] {
                    let segment = self.follow(x, y, &is_used, &mut pixels);
                    if pixels.len() >= SEGMENT_PX_MIN {
                        pixels.iter().for_each(|&index| is_used[index] = true);
                        segments.push(segment);
                    }
                }
            }
        }
        segments.sort_by(|a, b| b.count().total_cmp(&a.count()));
        segments.truncate(SEGMENTS_MAX);
        segments
    }

    /// Follows an edge point in both directions. Leaves the indices of its points in `pixels`.
    fn follow(&self, x: usize, y: usize, is_used: &[bool], pixels: &mut Vec<usize>) -> Segment {
        let width = self.positions.width;
        let start = [x as f64 + 0.5, f64::from(self.positions.row(y)[x])];
        let slope = f64::from(self.slopes.row(y)[x]);
        let mut line = Line { offset: start[1] - slope * start[0], slope };
        let mut segment = Segment::point(start);
        pixels.clear();
        pixels.push(y * width + x);
        for step in [1, -1] {
            let mut x = x.wrapping_add_signed(step);
            let mut gap = 0;
            while x < width && gap <= SEGMENT_GAP_PX_MAX {
                gap += 1;
                if let Some(y) = self.near(x, line, SEGMENT_TOLERANCE_PX)
                    && !is_used[y as usize * width + x]
                {
                    segment = segment.joined(&Segment::point([x as f64 + 0.5, y]));
                    pixels.push(y as usize * width + x);
                    if pixels.len().is_multiple_of(4) {
                        line = segment.line();
                    }
                    gap = 0;
                }
                x = x.wrapping_add_signed(step);
            }
        }
        segment
    }
}

/// Edge points on one line.
#[derive(Clone, Copy)]
struct Segment {
    /// The sums of 1, x, y, x² and xy.
    moments: [f64; 5],
    /// The least and the greatest x.
    ends: [f64; 2],
}

impl Segment {
    fn point([x, y]: [f64; 2]) -> Self {
        Self { moments: [1.0, x, y, x * x, x * y], ends: [x, x] }
    }

    fn joined(&self, other: &Self) -> Self {
        let moments = std::array::from_fn(|i| self.moments[i] + other.moments[i]);
        Self { moments, ends: [self.ends[0].min(other.ends[0]), self.ends[1].max(other.ends[1])] }
    }

    fn count(&self) -> f64 {
        self.moments[0]
    }

    /// Returns the number of columns between two segments. It is negative if they overlap.
    fn gap(&self, other: &Self) -> f64 {
        (other.ends[0] - self.ends[1]).max(self.ends[0] - other.ends[1])
    }

    /// Returns true if `other` continues this segment with a slight turn.
    fn bends_into(&self, other: &Self) -> bool {
        let joint = (self.ends[0].max(other.ends[0]) + self.ends[1].min(other.ends[1])) / 2.0;
        self.gap(other).abs() < ARC_PX_MIN && {
            let a = self.line();
            let b = other.line();
            (a.slope - b.slope).abs() < ARC_TURN_MAX
                && (a.at(joint) - b.at(joint)).abs() < SEGMENT_TOLERANCE_PX
        }
    }

    /// Returns the least-squares line.
    fn line(&self) -> Line {
        let [n, x, y, xx, xy] = self.moments;
        let slope = (n * xy - x * y) / (n * xx - x * x);
        Line { offset: (y - slope * x) / n, slope }
    }
}

/// Segments that lie on one line, which may be slightly bent.
struct SegmentGroup {
    /// The points of all segments.
    points: Segment,
    /// The least-squares line through `points`.
    line: Line,
    /// The long segments that make up a bent line.
    arcs: Vec<Segment>,
}

impl SegmentGroup {
    /// Adds `other`, whose own line is `other_line`, if it continues the group. Returns true if so.
    fn absorb(&mut self, other: &Segment, other_line: Line) -> bool {
        if other.count() >= ARC_PX_MIN && self.arcs.iter().any(|arc| arc.bends_into(other)) {
            self.arcs.push(*other);
            self.points = self.points.joined(other);
            self.line = self.points.line();
            return true;
        }
        let gap = self.points.gap(other);
        // Extrapolation gets less exact with distance.
        let tolerance = LINE_TOLERANCE_PX * (1.0 + gap.max(0.0) / self.points.count());
        let is_on = |line: Line, tolerance: f64| {
            other.ends.iter().all(|&x| (line.at(x) - other_line.at(x)).abs() < tolerance)
        };
        if gap > 3.0 * self.points.count() || !is_on(self.line, 1.5 * tolerance) {
            return false;
        }
        let joined = self.points.joined(other);
        let fit = joined.line();
        let stays = |&x: &f64| (fit.at(x) - self.line.at(x)).abs() < SEGMENT_TOLERANCE_PX;
        let is_collinear = is_on(fit, LINE_TOLERANCE_PX) && self.points.ends.iter().all(stays);
        if is_collinear {
            self.points = joined;
            self.line = fit;
        }
        is_collinear
    }
}

/// Merges collinear segments. The longest segments, which must come first, absorb the others.
fn merge(segments: Vec<Segment>) -> Vec<SegmentGroup> {
    let mut rest: Vec<_> = segments.iter().map(|segment| (*segment, segment.line())).collect();
    let mut groups = Vec::new();
    while !rest.is_empty() && groups.len() < MERGED_LINES_MAX {
        let (longest, line) = rest.remove(0);
        let mut group = SegmentGroup { points: longest, line, arcs: vec![longest] };
        // The second pass reaches segments that were too far away in the first.
        for _ in 0..2 {
            rest.retain(|(segment, line)| !group.absorb(segment, *line));
        }
        groups.push(group);
    }
    groups
}
