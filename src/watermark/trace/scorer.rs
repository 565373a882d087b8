//! Scores all copies of a recorded image, once the search has proposed where it lies in the
//! suspect.

use std::cell::LazyCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use itertools::{Itertools as _, iproduct};
use stegcluster_types::{Digest, ForgeryCheck, Signal};

use crate::detect::detector::Demodulated;
use crate::signal::fingerprint::{Band, Evidence};
use crate::signal::frame::Frame;
use crate::signal::pattern::SIDE;
use crate::suspect::SuspectImage;
use crate::trace::accuse::{CopyScore, Hypotheses, Measurement, Outcome, Scores, accuse};
use crate::trace::finding::{Findings, Geometry, LocatedImage, SearchLimit, Stray};
use crate::trace::index::{CopyIndex, RecordedCopy};
use crate::trace::{coverage, thumbnail_check};
use crate::verify::observation::{Mode, Observation};
use crate::verify::original::Original;
use crate::verify::similarity::{CellFit, Verdict};
use crate::vision::homography::{
    Homography, Point, Quad, centroid, distance, signed_area, upright,
};
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::cell_centre;

/// The most copies of one image that are scored, the oldest ones. A copy whose id can be read is
/// always scored.
const FAMILY_MAX: usize = 10_000;
/// Work is counted in scored copies. Comparing two images takes as long as scoring this many.
const COMPARISON_WORK: usize = 250;
/// The most work of one step of the search. This bounds its time.
const STEP_WORK_MAX: usize = 128 * COMPARISON_WORK + 4 * FAMILY_MAX;
/// The lowest score of a code word or of the pilots that can improve the alignment.
const ALIGNMENT_SCORE_MIN: f32 = 4.0;
/// A code word with this score comes from one clear copy, whose fingerprint needs no whitening.
const CLEAR_WORD_SCORE: f32 = 18.0;
/// With a fingerprint or pattern score this high, the copies of that copy are scored too.
const DESCEND_SCORE_MIN: f32 = 3.5;
/// The explained part of the suspect is tracked in this many by this many cells.
const COVERAGE_CELLS: usize = 64;
/// The comparison of the images blurs the border of an inset by about this many of those cells.
const GAP_MARGIN_CELLS: usize = 2;
/// In blind detection, two positions are the same if their corners differ by fewer units than this.
const BLIND_TOLERANCE_UNITS: f64 = 0.4;
/// The same for informed detection, which repairs a larger misalignment.
const INFORMED_TOLERANCE_UNITS: f64 = 4.0;
/// The same for a position at which somebody is already named.
const NAMED_TOLERANCE_UNITS: f64 = 30.0;

/// How exact a proposed position is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Precision {
    /// It needs no refinement.
    Exact,
    Approximate,
}

/// The original that informed detection subtracts.
#[derive(Clone, Copy)]
struct Informer {
    /// The index among the query's originals.
    index: usize,
    /// Maps the frame of the proposed image to that of the original.
    to_original: Homography,
}

/// A possible position of a recorded image in the suspect.
pub(crate) struct Proposal {
    /// Any copy of that image.
    pub copy: RecordedCopy,
    /// Maps the image's units to the suspect's pixels.
    pub to_suspect: Homography,
    pub precision: Precision,
    /// For a copy of a copy: the original of an ancestor.
    ancestor: Option<Informer>,
}

impl Proposal {
    pub fn new(copy: RecordedCopy, to_suspect: Homography, precision: Precision) -> Self {
        Self { copy, to_suspect, precision, ancestor: None }
    }
}

/// What the examination of a proposal has shown.
#[derive(Clone, Copy)]
pub(crate) struct Examination {
    /// Whether the suspect shows the proposed image.
    pub verdict: Verdict,
    /// True if the suspect was made from one of that image's copies, or from a thumbnail of it.
    pub is_explained: bool,
}

impl Examination {
    const INCONCLUSIVE: Self = Self { verdict: Verdict::Unknown, is_explained: false };
}

/// A proposal that was examined.
struct Examined {
    original: Digest,
    mode: Mode,
    outline: Quad,
    result: Examination,
}

impl Examined {
    /// Returns true if examining `original` at `outline` in this `mode` would show nothing new.
    fn covers(&self, original: Digest, outline: &Quad, mode: Mode) -> bool {
        let tolerance_units = match (self.result.is_explained, mode) {
            (true, _) => NAMED_TOLERANCE_UNITS,
            (false, Mode::Informed) => INFORMED_TOLERANCE_UNITS,
            (false, Mode::Blind) => BLIND_TOLERANCE_UNITS,
        };
        let is_near = distance_units(outline, &self.outline) < tolerance_units;
        self.original == original && self.mode >= mode && is_near
    }
}

/// The score of one copy's code word, in standard deviations.
struct WordScore {
    id: u64,
    signal: Signal,
    score: f32,
}

/// The pattern that is used to refine an alignment.
struct StrongestPattern {
    key: usize,
    /// `None` if only the pilots are strong enough.
    id: Option<u64>,
    score: f32,
}

/// The scores of the periodic patterns of all copies of one image.
struct PatternScores {
    by_key: BTreeMap<usize, Vec<WordScore>>,
    /// `None` if no pattern is strong enough to improve the alignment.
    strongest: Option<StrongestPattern>,
}

/// A rectangle of coverage cells. Rectangles are ordered by their surplus.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct CellRectangle {
    /// The number of unexplained cells, minus twice the number of the others.
    surplus: i32,
    left: usize,
    top: usize,
    /// This end and `bottom` are exclusive.
    right: usize,
    bottom: usize,
}

/// Collects the findings of one trace.
pub(crate) struct Scorer<'a, I> {
    index: &'a I,
    /// The suspect, and its luma.
    source: &'a SuspectImage,
    suspect: ImageView<'a>,
    pub originals: Vec<Arc<Original>>,
    examined: Vec<Examined>,
    /// The work of the current step of the search.
    work: usize,
    /// How well each cell of the suspect matches a named copy.
    explained: Vec<CellFit>,
    pub tested: Hypotheses,
    pub findings: Findings,
}

/// Returns the largest distance between corresponding corners, in units of the image `a`.
fn distance_units(a: &Quad, b: &Quad) -> f64 {
    let distances = a.iter().zip(b).map(|(&a, &b)| distance(a, b));
    distances.fold(0.0, f64::max) * SIDE / signed_area(a).abs().sqrt()
}

impl<'a, I: CopyIndex> Scorer<'a, I> {
    pub fn new(index: &'a I, source: &'a SuspectImage, originals: Vec<Arc<Original>>) -> Self {
        Self {
            index,
            source,
            suspect: source.image(),
            originals,
            examined: Vec::new(),
            work: 0,
            explained: vec![CellFit::None; COVERAGE_CELLS * COVERAGE_CELLS],
            tested: Hypotheses::default(),
            findings: Findings::default(),
        }
    }

    /// Begins the next step of the search. Each has a limit of its own, so that the many images
    /// that one step proposes cannot starve the next.
    pub fn begin_step(&mut self) {
        self.work = 0;
    }

    /// Returns how well the suspect matches a named copy at this pixel.
    pub fn fit(&self, [x, y]: Point) -> CellFit {
        let cell = |at: f64, length: usize| {
            ((at / length as f64 * COVERAGE_CELLS as f64) as usize).min(COVERAGE_CELLS - 1)
        };
        self.explained[cell(y, self.suspect.height) * COVERAGE_CELLS + cell(x, self.suspect.width)]
    }

    /// Returns the share of the suspect that shows named copies.
    pub fn explained_share(&self) -> f32 {
        self.explained.iter().filter(|&&fit| fit == CellFit::Good).count() as f32
            / self.explained.len() as f32
    }

    /// Returns the upright rectangle in which unexplained cells outnumber the others by most,
    /// without a margin of cells that may be partly explained (Kadane's algorithm). An inset lies
    /// there.
    pub fn gap(&self) -> Option<Quad> {
        let mut best = CellRectangle::default();
        for top in 0..COVERAGE_CELLS {
            let mut columns = [0; COVERAGE_CELLS];
            for (bottom, row) in
                self.explained.as_chunks::<COVERAGE_CELLS>().0.iter().enumerate().skip(top)
            {
                let mut current =
                    CellRectangle { top, bottom: bottom + 1, ..CellRectangle::default() };
                for (x, (column, &fit)) in columns.iter_mut().zip(row).enumerate() {
                    *column += if fit == CellFit::Good { -2 } else { 1 };
                    if current.surplus <= 0 {
                        current.surplus = 0;
                        current.left = x;
                    }
                    current.surplus += *column;
                    current.right = x + 1;
                    best = best.max(current);
                }
            }
        }
        let inner = |from: usize, to: usize, length: usize| {
            let cells = (to - from >= 4 * GAP_MARGIN_CELLS)
                .then(|| [from + GAP_MARGIN_CELLS, to - GAP_MARGIN_CELLS])?;
            Some(cells.map(|cell| (cell * length / COVERAGE_CELLS) as f64))
        };
        let columns = inner(best.left, best.right, self.suspect.width)?;
        let rows = inner(best.top, best.bottom, self.suspect.height)?;
        Some(upright(columns, rows))
    }

    /// Returns the findings, without those that a later step has explained.
    pub fn result(&self) -> Findings {
        let mut findings = self.findings.clone();
        // Another file of the same image has nothing to do with a copy that was named.
        findings.images.retain(|image| {
            let is_explained = self.fit(centroid(&image.geometry.outline)) > CellFit::None;
            !is_explained || image.has_evidence()
        });
        let scores = findings.images.iter().flat_map(|image| &image.scores.copies);
        let is_scored =
            |id| scores.clone().any(|copy| copy.id == id && copy.outcome != Outcome::Absent);
        let strays = findings.strays.into_iter().filter(|&(id, _)| !is_scored(id));
        // A fingerprint in a part that matches overrules the verdict at any other position.
        let strays = strays.sorted_by_key(|&(_, stray)| match stray {
            Stray::ForeignColours => 0,
            Stray::Unverified => 1,
            Stray::WrongImage | Stray::Unrecorded => 2,
        });
        findings.strays = strays.unique_by(|&(id, _)| id).collect();
        findings
    }

    /// Examines `proposal`, and then the images that are linked to it by copies of copies. Returns
    /// the result for `proposal` itself.
    pub fn score(&mut self, proposal: Proposal) -> Result<Examination, I::Error> {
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
    ) -> Result<Examination, I::Error> {
        stegcluster_imaging::cancel::checkpoint();
        let Proposal { copy, to_suspect, .. } = proposal;
        let original = copy.original;
        let informer = proposal.ancestor.or_else(|| self.own_informer(original));
        let mode = if informer.is_some() { Mode::Informed } else { Mode::Blind };
        let size = [self.suspect.width, self.suspect.height];
        let Some(geometry) = Geometry::new(copy.thumbnail.frame, to_suspect, size) else {
            return Ok(Examination::INCONCLUSIVE);
        };
        let outline = geometry.outline;
        let is_same = |earlier: &&Examined| earlier.covers(original, &outline, mode);
        if let Some(earlier) = self.examined.iter().find(is_same) {
            return Ok(earlier.result);
        }
        if self.work >= STEP_WORK_MAX {
            self.findings.limits.insert(SearchLimit::Work);
            return Ok(Examination::INCONCLUSIVE);
        }
        self.work += COMPARISON_WORK;
        let Some(mut observation) = self.observe(proposal, informer) else {
            return Ok(Examination::INCONCLUSIVE);
        };
        let mut result =
            Examination { verdict: observation.comparison.verdict, is_explained: false };
        if observation.is_shown() || observation.comparison.has_fragment {
            let family = self.family_of(copy)?;
            self.work += family.len();
            let (copies, children): (Vec<_>, Vec<_>) =
                family.into_iter().partition(|member| member.original == original);
            let mut scores = self.measure(&mut observation, &copies, proposal.precision);
            if let Some(doubt) = doubt(&observation) {
                let present = scores.copies.iter().filter(|copy| copy.is_named());
                self.findings.strays.extend(present.map(|copy| (copy.id, doubt)));
                self.examined.push(Examined { original, mode, outline, result });
                return Ok(result);
            }
            // In a flat and coarsely compressed image, a blind filter leaves less noise than the
            // original.
            let is_absent = scores.copies.iter().all(|copy| copy.outcome == Outcome::Absent);
            if mode == Mode::Informed && is_absent {
                scores = self.measure_blind(proposal, &copies).unwrap_or(scores);
            }
            self.check_for_thumbnails(&observation, &copies, geometry.scale, &mut scores);
            relatives.extend(self.parents(proposal, &copies[0])?);
            relatives.extend(children_of(proposal, informer, &scores, children));
            let image = LocatedImage {
                original,
                is_informed: mode == Mode::Informed,
                similarity: observation.comparison.reported_similarity,
                geometry,
                scores,
            };
            // Another alignment could only be worse, and must not restore a name that was
            // withdrawn.
            result.is_explained = image.sources().next().is_some();
            if result.is_explained {
                self.explain(&observation, to_suspect);
            }
            // A copy of a copy looks like its parent, which is the better lead.
            if image.has_evidence() || copies[0].parents.is_empty() {
                self.report(image);
            }
        }
        self.examined.push(Examined { original, mode, outline, result });
        Ok(result)
    }

    /// Returns `copy`, the other copies of its image, and their children.
    fn family_of(&mut self, copy: &RecordedCopy) -> Result<Vec<RecordedCopy>, I::Error> {
        let mut members = self.index.family(copy.original);
        let mut family: Vec<_> = members.by_ref().take(FAMILY_MAX).try_collect()?;
        if members.next().is_some() {
            self.findings.limits.insert(SearchLimit::Copies { scored: FAMILY_MAX });
        }
        family.push(copy.clone());
        Ok(family.into_iter().unique_by(|member| (member.id, member.key)).collect())
    }

    /// Returns the query's original with this digest, if it has one.
    fn own_informer(&self, sha256: Digest) -> Option<Informer> {
        let index = self.originals.iter().position(|original| original.sha256 == sha256)?;
        Some(Informer { index, to_original: Homography::scaling([1.0; 2]) })
    }

    fn observe(&self, proposal: &Proposal, informer: Option<Informer>) -> Option<Observation> {
        let to_suspect = &proposal.to_suspect;
        let thumbnail = &proposal.copy.thumbnail;
        match informer {
            Some(Informer { index, to_original }) => {
                let original = &self.originals[index];
                Observation::informed(self.source, to_suspect, thumbnail, original, &to_original)
            }
            None => Observation::blind(&self.suspect, to_suspect, thumbnail),
        }
    }

    /// Scores the pattern of each copy, refines the alignment with the best one, and then scores
    /// the fingerprints. The patterns keep their first scores, which the refinement would inflate.
    fn measure(
        &mut self,
        seen: &mut Observation,
        copies: &[RecordedCopy],
        precision: Precision,
    ) -> Scores {
        let has_strokes = copies.iter().any(|copy| copy.signal == Signal::Strokes);
        let keys = copies.iter().map(|copy| copy.key).unique().collect_vec();
        let index = self.index;
        let residual_of = |seen: &Observation| {
            seen.residuals(has_strokes).blended(|residual| {
                let pilots =
                    |&key| index.detector(key).demodulate(seen.frame, residual).pilot_score;
                keys.iter().map(pilots).fold(0.0, f32::max)
            })
        };
        let mut residual = residual_of(seen);
        let patterns = self.score_patterns(seen.frame, &residual, copies);
        // An original has already aligned the suspect better than a pattern can.
        let is_blind = seen.mode() == Mode::Blind;
        let needs_guide = is_blind && precision == Precision::Approximate;
        let guide = if needs_guide { patterns.strongest } else { None };
        if let Some(StrongestPattern { key, id, score }) = guide {
            let detector = self.index.detector(key);
            let word = id.map(|id| detector.code.encode(id));
            let tile = detector.pattern.tile(word.as_ref());
            seen.align_to_pattern(&residual, &tile, score);
        }
        let is_faint = patterns.by_key.values().flatten().all(|word| word.score < CLEAR_WORD_SCORE);
        let needs_whitening = is_blind && is_faint;
        if needs_whitening {
            seen.whiten();
        }
        if guide.is_some() || needs_whitening {
            residual = residual_of(seen);
        }
        let evidence = Evidence::new(&residual, Band::Fine);
        // It is computed only if a copy has the low band.
        let low_evidence = LazyCell::new(|| Some(Evidence::new(&seen.low_residual()?, Band::Low)));
        let mut measurements = Vec::with_capacity(copies.len());
        for (key, words) in patterns.by_key {
            let fingerprints = &self.index.detector(key).fingerprints;
            measurements.extend(words.into_iter().map(|WordScore { id, signal, score }| {
                let low_evidence = if signal == Signal::OneBand { &None } else { &*low_evidence };
                let low =
                    low_evidence.as_ref().map(|it| fingerprints.correlate(id, it).iter().sum());
                Measurement::new(id, fingerprints.correlate(id, &evidence), low, score)
            }));
        }
        self.tested.count_scoring();
        let mut scores = accuse(&measurements, &evidence.variances, self.tested, seen.mode());
        for score in scores.copies.iter_mut().filter(|score| score.is_named()) {
            let Some(copy) = copies.iter().find(|copy| copy.id == score.id) else { continue };
            let chips = self.index.detector(copy.key).fingerprints.unfiltered(copy.id, &evidence);
            score.marked_share =
                coverage::marked_share(&chips, &evidence.weights, &copy.thumbnail.structure());
        }
        scores
    }

    /// Scores `copies` without their original. Returns `None` unless that names somebody. The
    /// caller has compared the suspect with the original, and still applies [`thumbnail_check`].
    fn measure_blind(&mut self, proposal: &Proposal, copies: &[RecordedCopy]) -> Option<Scores> {
        let mut seen = self.observe(proposal, None).filter(Observation::is_shown)?;
        self.work += COMPARISON_WORK + copies.len();
        let scores = self.measure(&mut seen, copies, proposal.precision);
        if !scores.copies.iter().any(CopyScore::is_named) {
            return None;
        }
        Some(Scores { forgery_check: ForgeryCheck::Thumbnail, ..scores })
    }

    /// Applies [`thumbnail_check`] to the named copies, if the original is known.
    fn check_for_thumbnails(
        &self,
        seen: &Observation,
        copies: &[RecordedCopy],
        scale: f64,
        scores: &mut Scores,
    ) {
        if !scores.copies.iter().any(CopyScore::is_named) {
            return;
        }
        let Some(detail) = seen.detail() else { return };
        let mut measured = Vec::new();
        for score in scores.copies.iter().filter(|score| score.outcome != Outcome::Absent) {
            stegcluster_imaging::cancel::checkpoint();
            let Some(copy) = copies.iter().find(|copy| copy.id == score.id) else { continue };
            let fingerprints = &self.index.detector(copy.key).fingerprints;
            let chips = |band: Band| fingerprints.signal(copy.id, band, band.chips(seen.frame));
            measured.push((copy.id, detail.strengths(&chips(Band::Fine), &chips(Band::Low))));
        }
        thumbnail_check::apply(scores, &measured, seen.frame, scale);
    }

    /// Scores the code word of each copy in a `residual` that covers `frame`.
    fn score_patterns(
        &self,
        frame: Frame,
        residual: &Plane,
        copies: &[RecordedCopy],
    ) -> PatternScores {
        let mut by_key = BTreeMap::<usize, Vec<WordScore>>::new();
        for copy in copies {
            let word = WordScore { id: copy.id, signal: copy.signal, score: 0.0 };
            by_key.entry(copy.key).or_default().push(word);
        }
        let mut strongest: Option<StrongestPattern> = None;
        let mut offer = |pattern: StrongestPattern| {
            if pattern.score > strongest.as_ref().map_or(ALIGNMENT_SCORE_MIN, |best| best.score) {
                strongest = Some(pattern);
            }
        };
        for (&key, words) in &mut by_key {
            let detector = self.index.detector(key);
            let Demodulated { llr, pilot_score } = detector.demodulate(frame, residual);
            offer(StrongestPattern { key, id: None, score: pilot_score });
            for word in words {
                word.score = detector.word_score(&llr, word.id);
                if word.score >= ALIGNMENT_SCORE_MIN {
                    let score = word.score.hypot(pilot_score);
                    offer(StrongestPattern { key, id: Some(word.id), score });
                }
            }
        }
        PatternScores { by_key, strongest }
    }

    /// Proposes the images of the parents of `copy`. All copies of one file have the same parents.
    fn parents(&self, child: &Proposal, copy: &RecordedCopy) -> Result<Vec<Proposal>, I::Error> {
        let mut proposals = Vec::new();
        for link in &copy.parents {
            let Some(parent) = self.index.copy(link.id)? else { continue };
            let Some(to_child) = to_child(&parent, &link.corners, copy) else { continue };
            proposals.push(Proposal::new(
                parent,
                to_child.then(&child.to_suspect),
                child.precision,
            ));
        }
        Ok(proposals)
    }

    /// Notes the cells of the suspect that show the observed image.
    fn explain(&mut self, seen: &Observation, to_suspect: &Homography) {
        let Some(to_frame) = to_suspect.inverse() else { return };
        let size = [self.suspect.width, self.suspect.height];
        let extent = seen.frame.extent();
        for (y, x) in iproduct!(0..COVERAGE_CELLS, 0..COVERAGE_CELLS) {
            let share = cell_centre([x, y], [COVERAGE_CELLS; 2]);
            let point = to_frame.apply([0, 1].map(|axis| share[axis] * size[axis] as f64));
            let is_inside = (0..2).all(|axis| (0.0..=extent[axis]).contains(&point[axis]));
            if is_inside {
                let fit = &mut self.explained[y * COVERAGE_CELLS + x];
                *fit = seen.comparison.fit(point).max(*fit);
            }
        }
    }

    /// Adds `image` to the findings. Of two results for the same image, keeps the stronger one,
    /// unless each has a source that the other lacks. An informed result is stronger than a blind
    /// one, even if it has withdrawn a name.
    fn report(&mut self, image: LocatedImage) {
        let strength = |image: &LocatedImage| {
            let best = &image.scores.copies[0];
            (image.is_informed, image.named().count(), best.fingerprint + best.pattern)
        };
        let supersedes = |a: &LocatedImage, b: &LocatedImage| {
            let is_covered = b.sources().all(|copy| a.sources().any(|other| other.id == copy.id));
            let has_more = a.sources().count() > b.sources().count();
            a.original == b.original && is_covered && (has_more || strength(a) >= strength(b))
        };
        let images = &mut self.findings.images;
        if !images.iter().any(|earlier| supersedes(earlier, &image)) {
            images.retain(|earlier| !supersedes(&image, earlier));
            images.push(image);
        }
    }
}

/// Returns why a fingerprint in the observed image is only a lead.
fn doubt(seen: &Observation) -> Option<Stray> {
    if !seen.is_shown() {
        return Some(Stray::Unverified);
    }
    seen.has_foreign_colours.then_some(Stray::ForeignColours)
}

/// Returns the transform from the frame of `parent` to that of `child`, in whose pixels it has
/// these `corners`.
fn to_child(parent: &RecordedCopy, corners: &Quad, child: &RecordedCopy) -> Option<Homography> {
    let to_pixels = Homography::between(&parent.thumbnail.frame.corners(), corners)?;
    Some(to_pixels.then(&child.thumbnail.frame.to_pixels().inverse()?))
}

/// Proposes the images of those `children` whose parent may have had a part in the suspect.
fn children_of(
    parent: &Proposal,
    informer: Option<Informer>,
    scores: &Scores,
    children: Vec<RecordedCopy>,
) -> Vec<Proposal> {
    let likely =
        scores.copies.iter().filter(|copy| copy.fingerprint.max(copy.pattern) >= DESCEND_SCORE_MIN);
    let likely: Vec<u64> = likely.map(|copy| copy.id).collect();
    let propose = |child: RecordedCopy| {
        let link = child.parents.iter().find(|link| likely.contains(&link.id))?;
        let to_parent = to_child(&parent.copy, &link.corners, &child)?.inverse()?;
        let ancestor = informer.map(|informer| Informer {
            to_original: to_parent.then(&informer.to_original),
            ..informer
        });
        let to_suspect = to_parent.then(&parent.to_suspect);
        Some(Proposal { copy: child, to_suspect, precision: parent.precision, ancestor })
    };
    children.into_iter().unique_by(|child| child.original).filter_map(propose).collect()
}
