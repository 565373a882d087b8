//! Scores all copies of a recorded image, once the search has proposed where it lies in the
//! suspect. Begin with [`Scorer::score`].

use std::collections::{BTreeMap, VecDeque};

use itertools::{Itertools as _, iproduct};
use stegcluster_types::Digest;

use crate::signal::fingerprint::Evidence;
use crate::signal::pattern::SIDE;
use crate::trace::accuse::{Hypotheses, Measurement, Outcome, Scores, accuse};
use crate::trace::finding::{Findings, Geometry, LocatedImage};
use crate::trace::index::{CopyIndex, RecordedCopy};
use crate::verify::observation::Observation;
use crate::verify::original::Original;
use crate::verify::similarity::{Fit, Likeness, Verdict};
use crate::vision::homography::{
    Homography, Point, Quad, centroid, distance, signed_area, upright,
};
use crate::vision::plane::ImageView;
use crate::vision::resample::cell_centre;

/// The most proposals that one trace examines. This bounds its time.
const PROPOSALS_MAX: usize = 128;
/// The lowest score of a code word or of the pilots that can improve the alignment.
const ALIGNMENT_SCORE_MIN: f32 = 4.0;
/// With a fingerprint or pattern score this high, the copies of that copy are scored too.
const DESCEND_SCORE_MIN: f32 = 3.5;
/// The explained part of the suspect is tracked in this many by this many cells.
const COVERAGE_CELLS: usize = 64;
/// The comparison of the images blurs the border of an inset by about this many of those cells.
const GAP_MARGIN_CELLS: usize = 2;
/// Two positions are the same if their corners differ by fewer units than this: for blind
/// detection, for informed detection, and once somebody is named.
const SAME_POSITION_UNITS: [f64; 3] = [0.4, 4.0, 30.0];

/// A possible position of a recorded image in the suspect.
pub(crate) struct Proposal {
    /// Any copy of that image.
    pub copy: RecordedCopy,
    /// Maps the image's units to the suspect's pixels.
    pub to_suspect: Homography,
    /// True if that needs no refinement.
    pub is_exact: bool,
    /// For a copy of a copy: the index of an ancestor's original, and the transform to its frame.
    ancestor: Option<(usize, Homography)>,
}

impl Proposal {
    pub fn new(copy: RecordedCopy, to_suspect: Homography, is_exact: bool) -> Self {
        Self { copy, to_suspect, is_exact, ancestor: None }
    }
}

/// A proposal that was examined.
struct Examined {
    original: Digest,
    is_informed: bool,
    outline: Quad,
    verdict: Verdict,
    is_named: bool,
}

/// Collects the findings of one trace.
pub(crate) struct Scorer<'a, I> {
    index: &'a I,
    suspect: ImageView<'a>,
    originals: &'a [Original],
    examined: Vec<Examined>,
    /// How well each cell of the suspect matches a named copy.
    explained: Vec<Fit>,
    pub tested: Hypotheses,
    pub findings: Findings,
}

/// Returns the largest distance between corresponding corners, in units of the image `a`.
fn distance_units(a: &Quad, b: &Quad) -> f64 {
    let distances = a.iter().zip(b).map(|(&a, &b)| distance(a, b));
    distances.fold(0.0, f64::max) * SIDE / signed_area(a).abs().sqrt()
}

impl<'a, I: CopyIndex> Scorer<'a, I> {
    pub fn new(index: &'a I, suspect: ImageView<'a>, originals: &'a [Original]) -> Self {
        let explained = vec![Fit::None; COVERAGE_CELLS * COVERAGE_CELLS];
        let (tested, findings) = Default::default();
        Self { index, suspect, originals, examined: Vec::new(), explained, tested, findings }
    }

    /// Returns how well the suspect matches a named copy at this pixel.
    pub fn fit(&self, [x, y]: Point) -> Fit {
        let cell = |at: f64, length: usize| {
            ((at / length as f64 * COVERAGE_CELLS as f64) as usize).min(COVERAGE_CELLS - 1)
        };
        self.explained[cell(y, self.suspect.height) * COVERAGE_CELLS + cell(x, self.suspect.width)]
    }

    /// Returns the share of the suspect that shows named copies.
    pub fn explained_share(&self) -> f32 {
        self.explained.iter().filter(|&&fit| fit == Fit::Good).count() as f32
            / self.explained.len() as f32
    }

    /// Returns the upright rectangle in which unexplained cells outnumber the others by most, without
    /// a margin of cells that may be partly explained (Kadane's algorithm). An inset lies there.
    pub fn gap(&self) -> Option<Quad> {
        let mut best = (0, [0; 4]);
        for top in 0..COVERAGE_CELLS {
            let mut columns = [0; COVERAGE_CELLS];
            for (bottom, row) in self.explained.chunks_exact(COVERAGE_CELLS).enumerate().skip(top) {
                let (mut sum, mut left) = (0, 0);
                for (right, (column, &fit)) in columns.iter_mut().zip(row).enumerate() {
                    *column += if fit == Fit::Good { -2 } else { 1 };
                    (sum, left) = if sum > 0 { (sum + *column, left) } else { (*column, right) };
                    best = best.max((sum, [left, top, right + 1, bottom + 1]));
                }
            }
        }
        let [left, top, right, bottom] = best.1;
        let inner = |from: usize, to: usize, length: usize| {
            let cells = (to - from >= 4 * GAP_MARGIN_CELLS)
                .then(|| [from + GAP_MARGIN_CELLS, to - GAP_MARGIN_CELLS])?;
            Some(cells.map(|cell| (cell * length / COVERAGE_CELLS) as f64))
        };
        let columns = inner(left, right, self.suspect.width)?;
        Some(upright(columns, inner(top, bottom, self.suspect.height)?))
    }

    /// Returns the findings, without those that a later step has explained.
    pub fn finish(mut self) -> Findings {
        let mut findings = std::mem::take(&mut self.findings);
        // Another file of the same image has nothing to do with a copy that was named.
        findings.images.retain(|image| {
            let is_explained = self.fit(centroid(&image.geometry.outline)) > Fit::None;
            !is_explained || image.has_evidence()
        });
        let scores = findings.images.iter().flat_map(|image| &image.scores.copies);
        let is_scored =
            |id| scores.clone().any(|copy| copy.id == id && copy.outcome != Outcome::Absent);
        let strays = findings.strays.into_iter().filter(|&(id, _)| !is_scored(id));
        findings.strays = strays.unique_by(|&(id, _)| id).collect();
        findings
    }

    /// Examines `proposal`, and then the images that are linked to it by copies of copies. Returns
    /// whether the suspect shows the proposed image, and whether one of its copies was named.
    ///
    /// # Errors
    /// The ledger cannot be read.
    pub fn score(&mut self, proposal: Proposal) -> Result<(Verdict, bool), I::Error> {
        let mut relatives = VecDeque::new();
        let result = self.examine(&proposal, &mut relatives)?;
        while let Some(relative) = relatives.pop_front() {
            self.examine(&relative, &mut relatives)?;
        }
        Ok(result)
    }

    fn examine(
        &mut self,
        proposal: &Proposal,
        relatives: &mut VecDeque<Proposal>,
    ) -> Result<(Verdict, bool), I::Error> {
        let Proposal { copy, to_suspect, .. } = proposal;
        let (frame, original) = (copy.thumbnail.frame, copy.original);
        let own = self.originals.iter().position(|it| it.sha256 == original);
        let informer = proposal.ancestor.or(own.map(|own| (own, Homography::scaling([1.0; 2]))));
        let is_informed = informer.is_some();
        let geometry = Geometry::new(frame, to_suspect, [self.suspect.width, self.suspect.height]);
        let Some(geometry @ Geometry { outline, .. }) = geometry else {
            return Ok((Verdict::Unknown, false));
        };
        let is_same = |it: &&Examined| {
            let units = SAME_POSITION_UNITS[if it.is_named { 2 } else { is_informed.into() }];
            let is_near = distance_units(&outline, &it.outline) < units;
            it.original == original && it.is_informed >= is_informed && is_near
        };
        if let Some(earlier) = self.examined.iter().find(is_same) {
            return Ok((earlier.verdict, earlier.is_named));
        }
        self.findings.is_incomplete |= self.examined.len() >= PROPOSALS_MAX;
        let observation = match informer {
            _ if self.findings.is_incomplete => None,
            Some((i, to_original)) => {
                let original = (&self.originals[i], &to_original);
                Observation::informed(&self.suspect, to_suspect, &copy.thumbnail, original)
            }
            None => Observation::blind(&self.suspect, to_suspect, &copy.thumbnail),
        };
        let Some(mut observation) = observation else { return Ok((Verdict::Unknown, false)) };
        let Likeness { verdict, unfiltered_similarity: similarity, .. } = observation.likeness;
        let mut is_named = false;
        if observation.is_shown() {
            let mut family = self.index.family(original)?;
            family.extend((!family.iter().any(|it| it.id == copy.id)).then(|| copy.clone()));
            let (copies, children) = family.into_iter().partition(|it| it.original == original);
            let copies: Vec<RecordedCopy> = copies;
            let scores = self.measure(&mut observation, &copies, proposal.is_exact);
            relatives.extend(self.parents(proposal, &copies[0])?);
            relatives.extend(children_of(proposal, informer, &scores, children));
            let image = LocatedImage { original, is_informed, similarity, geometry, scores };
            is_named = image.named().next().is_some();
            if is_named {
                self.explain(&observation, to_suspect);
            }
            // A copy of a copy looks like its parent, which is the better lead.
            if image.has_evidence() || copies[0].parents.is_empty() {
                self.report(image);
            }
        }
        self.examined.push(Examined { original, is_informed, outline, verdict, is_named });
        Ok((verdict, is_named))
    }

    /// Scores the pattern of each copy, refines the alignment with the best one, and then scores
    /// the fingerprints. The patterns keep their first scores, which the refinement would inflate.
    fn measure(
        &mut self,
        seen: &mut Observation,
        copies: &[RecordedCopy],
        is_exact: bool,
    ) -> Scores {
        let mut residual = seen.residual();
        let mut by_key = BTreeMap::<usize, Vec<(u64, f32)>>::new();
        copies.iter().for_each(|copy| by_key.entry(copy.key).or_default().push((copy.id, 0.0)));
        // The score, key and id of the strongest pattern.
        let mut best = (ALIGNMENT_SCORE_MIN, None);
        for (&key, patterns) in &mut by_key {
            let detector = self.index.detector(key);
            let (llr, pilots) = detector.demodulate(seen.frame, &residual);
            best = if pilots > best.0 { (pilots, Some((key, None))) } else { best };
            for (id, score) in patterns {
                *score = detector.word_score(&llr, *id);
                if *score >= ALIGNMENT_SCORE_MIN && score.hypot(pilots) > best.0 {
                    best = (score.hypot(pilots), Some((key, Some(*id))));
                }
            }
        }
        // The original has already aligned the suspect better than a pattern can.
        let is_exact = is_exact || seen.is_informed();
        if let (score, Some((key, id))) = best
            && !is_exact
        {
            let detector = self.index.detector(key);
            let tile = detector.pattern.tile(id.map(|id| detector.code.encode(id)).as_ref());
            seen.align_to_pattern(&residual, &tile, score);
            residual = seen.residual();
        }
        let evidence = Evidence::new(&residual);
        let mut measurements = Vec::with_capacity(copies.len());
        for (key, patterns) in by_key {
            let detector = self.index.detector(key);
            measurements.extend(patterns.into_iter().map(|(id, pattern)| Measurement {
                id,
                tiles: detector.fingerprints.correlate(id, &evidence),
                pattern,
            }));
        }
        self.tested.scorings += 1;
        accuse(&measurements, &evidence.variances, self.tested, seen.is_informed())
    }

    /// Proposes the images of the parents of `copy`. All copies of one file have the same parents.
    fn parents(&self, child: &Proposal, copy: &RecordedCopy) -> Result<Vec<Proposal>, I::Error> {
        let mut proposals = Vec::new();
        for link in &copy.parents {
            let Some(parent) = self.index.copy(link.id)? else { continue };
            let to_child = to_child(&parent, &link.corners, copy);
            let to_suspect = to_child.map(|to_child| to_child.then(&child.to_suspect));
            proposals.extend(to_suspect.map(|it| Proposal::new(parent, it, child.is_exact)));
        }
        Ok(proposals)
    }

    /// Notes the cells of the suspect that show the observed image.
    fn explain(&mut self, seen: &Observation, to_suspect: &Homography) {
        let Some(to_frame) = to_suspect.inverse() else { return };
        let (size, extent) = ([self.suspect.width, self.suspect.height], seen.frame.extent());
        for (y, x) in iproduct!(0..COVERAGE_CELLS, 0..COVERAGE_CELLS) {
            let share = cell_centre([x, y], [COVERAGE_CELLS; 2]);
            let point = to_frame.apply([0, 1].map(|axis| share[axis] * size[axis] as f64));
            let is_inside = (0..2).all(|axis| (0.0..=extent[axis]).contains(&point[axis]));
            let fit = &mut self.explained[y * COVERAGE_CELLS + x];
            *fit = if is_inside { seen.likeness.fit(point).max(*fit) } else { *fit };
        }
    }

    /// Adds `image` to the findings. Of two results for the same image, keeps the stronger one,
    /// unless each has a name that the other lacks.
    fn report(&mut self, image: LocatedImage) {
        let strength =
            |it: &LocatedImage| it.scores.copies[0].fingerprint + it.scores.copies[0].pattern;
        let supersedes = |a: &LocatedImage, b: &LocatedImage| {
            let is_covered = b.named().all(|copy| a.named().any(|it| it.id == copy.id));
            let has_more = a.named().count() > b.named().count();
            a.original == b.original && is_covered && (has_more || strength(a) >= strength(b))
        };
        let images = &mut self.findings.images;
        if !images.iter().any(|earlier| supersedes(earlier, &image)) {
            images.retain(|earlier| !supersedes(&image, earlier));
            images.push(image);
        }
    }
}

/// Returns the transform from the frame of `parent` to that of `child`, in whose pixels it has these
/// `corners`.
fn to_child(parent: &RecordedCopy, corners: &Quad, child: &RecordedCopy) -> Option<Homography> {
    let to_pixels = Homography::between(&parent.thumbnail.frame.corners(), corners)?;
    Some(to_pixels.then(&child.thumbnail.frame.to_pixels().inverse()?))
}

/// Proposes the images of those `children` whose parent may have had a part in the suspect.
fn children_of(
    parent: &Proposal,
    informer: Option<(usize, Homography)>,
    scores: &Scores,
    children: Vec<RecordedCopy>,
) -> Vec<Proposal> {
    let likely =
        scores.copies.iter().filter(|it| it.fingerprint.max(it.pattern) >= DESCEND_SCORE_MIN);
    let likely: Vec<u64> = likely.map(|copy| copy.id).collect();
    let propose = |child: RecordedCopy| {
        let link = child.parents.iter().find(|link| likely.contains(&link.id))?;
        let to_parent = to_child(&parent.copy, &link.corners, &child)?.inverse()?;
        let ancestor = informer.map(|(i, to_original)| (i, to_parent.then(&to_original)));
        let to_suspect = to_parent.then(&parent.to_suspect);
        Some(Proposal { copy: child, to_suspect, is_exact: parent.is_exact, ancestor })
    };
    children.into_iter().unique_by(|child| child.original).filter_map(propose).collect()
}
