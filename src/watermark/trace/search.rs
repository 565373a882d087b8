//! Searches a suspect image for recorded copies.
//!
//! Each step proposes where a recorded image may lie, and `scorer.rs` decides. The steps run from
//! cheap to expensive, until named copies explain nearly all of the suspect:
//! 1. the periodic pattern, in the whole suspect;
//! 2. the perceptual hash, which survives the removal of the pattern;
//! 3. the features of each given original;
//! 4. the pattern and the hash again, within each outline that may be the border of an image.
//!
//! Whether a copy is proposed never depends on the copies that were recorded after it.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use itertools::Itertools as _;
use stegcluster_imaging::parallel;
use stegcluster_imaging::pdq::DihedralHashes;

use crate::detect::detector::{Candidate, Detection, Region, Undecoded};
use crate::detect::known_ids::likely_ids;
use crate::suspect::SuspectImage;
use crate::trace::accuse::{Account, CHANCE_MAX};
use crate::trace::finding::{Findings, LocatedImage, SearchLimit, Stray};
use crate::trace::index::{CopyIndex, RecordedCopy, SimilarImage};
use crate::trace::normal::tail;
use crate::trace::scorer::{Precision, Proposal, Scorer};
use crate::verify::original::Original;
use crate::verify::similarity::{CellFit, Verdict};
use crate::verify::thumbnail::Lattice;
use crate::vision::homography::{Homography, Point, Quad, centroid, distance, lerp, rectangle};
use crate::vision::matching::register;
use crate::vision::outline::Edges;
use crate::vision::plane::ImageView;

/// The search ends when named copies cover this share of the suspect.
const EXPLAINED_SHARE: f32 = 0.97;
/// The most times that a step is repeated, each time without the copies found so far.
const ROUNDS_MAX: usize = 8;
/// The most outlines that are searched in one round.
const OUTLINES_MAX: usize = 8;
/// Outlines with a lower score are not worth a search.
const FIRST_OUTLINE_SCORE_MIN: f64 = -4.0;
/// The same limit once a copy is named, which makes further copies more likely.
const FURTHER_OUTLINE_SCORE_MIN: f64 = -7.0;
/// Once named copies cover more than this share of the suspect, the rest may be an inset.
const INSET_EXPLAINED_SHARE: f32 = 0.5;
/// Two outlines are the same if their corners differ by less than this share of the suspect's side.
const SAME_OUTLINE_SHARE: f64 = 0.005;
/// How many of the outlines are also searched for crops that are off centre.
const CROPPED_OUTLINES_MAX: usize = 4;
/// The lowest score at which a known id is worth a comparison of the images.
const KNOWN_ID_SCORE_MIN: f32 = 4.5;
/// Among a million ids, several reach [`KNOWN_ID_SCORE_MIN`] by chance, but hardly any reaches
/// this.
const RARE_ID_SCORE_MIN: f32 = 6.0;
/// An id with a lower score is followed only if its thumbnail resembles the suspect this much. Weak
/// real leaks had about 0.99. Smooth parts of unrelated photos often exceed 0.45.
const RESEMBLANCE_MIN: f32 = 0.85;
/// A full search examines at least this many of the images that look alike: see [`nearest_so_far`].
const FULL_SIMILAR_COUNT: usize = 32;
/// The same for a quick search.
const QUICK_SIMILAR_COUNT: usize = 3;

/// How far a trace searches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// Finds copies that fill a good part of the suspect. Searches for outlines only if it has
    /// found one.
    Quick,
    /// Also searches for the outlines of images in screenshots, collages and photos of a screen.
    Full,
}

/// What is traced.
#[derive(Clone, Copy)]
pub struct Query<'a> {
    /// The image that may contain copies.
    pub suspect: &'a SuspectImage,
    /// The originals for informed detection. Other images are detected blindly. Each one takes
    /// about as long as a blind search, so leave the choice among many to
    /// [`trace_with_references`](crate::trace_with_references).
    pub originals: &'a [Arc<Original>],
    /// The id of the copy whose file is identical to the suspect's, if the caller knows one. That
    /// copy is examined first.
    pub exact: Option<u64>,
    /// How far the trace searches.
    pub effort: Effort,
}

impl<'a> Query<'a> {
    /// Returns a query for a full search without originals.
    pub fn new(suspect: &'a SuspectImage) -> Self {
        Self { suspect, originals: &[], exact: None, effort: Effort::Full }
    }
}

/// Finds the recorded images that the suspect shows, and scores all their copies.
///
/// [`Findings::named`] lists the copies from which the suspect was made. The probability that it
/// lists any other copy is at most 1e-9 for each trace, or 1e-4 if somebody forged that copy's
/// periodic pattern. The search can take seconds.
pub fn trace<I: CopyIndex>(index: &I, query: Query<'_>) -> Result<Findings, I::Error> {
    Ok(Tracer::run(index, query)?.findings())
}

/// A part of the suspect that may be an image, with its perceptual hashes.
struct HashedOutline {
    corners: Quad,
    hashes: DihedralHashes,
}

/// One search, to which further originals can be added.
pub(super) struct Tracer<'a, I> {
    index: &'a I,
    /// The suspect, and its luma.
    source: &'a SuspectImage,
    suspect: ImageView<'a>,
    scorer: Scorer<'a, I>,
    effort: Effort,
    /// The outlines that resemble more recorded images than were examined.
    crowded: Vec<Quad>,
}

impl<'a, I: CopyIndex> Tracer<'a, I> {
    /// Takes all steps of the search.
    pub fn run(index: &'a I, query: Query<'a>) -> Result<Self, I::Error> {
        let Query { suspect: source, originals, effort, .. } = query;
        let scorer = Scorer::new(index, source, originals.to_vec());
        let suspect = source.image();
        let mut tracer = Self { index, source, suspect, scorer, effort, crowded: Vec::new() };
        tracer.take_steps(query)?;
        Ok(tracer)
    }

    /// Returns the result so far.
    pub fn findings(&self) -> Findings {
        let mut findings = self.scorer.result();
        if self.crowded.iter().any(|outline| self.is_unexplained(outline)) {
            findings.limits.insert(SearchLimit::SimilarImages);
        }
        let originals = self.scorer.originals.iter().map(|original| original.sha256).collect();
        Findings { is_explained: self.is_done(), originals, ..findings }
    }

    /// Searches for one more original. Returns true if that has found a watermark. Otherwise the
    /// original is dropped again.
    pub fn try_original(&mut self, original: Arc<Original>) -> Result<bool, I::Error> {
        let evidence_count = |findings: &Findings| {
            findings.strays.len() + findings.images.iter().filter(|it| it.has_evidence()).count()
        };
        let count_before = evidence_count(&self.scorer.findings);
        self.scorer.originals.push(Arc::clone(&original));
        self.scorer.begin_step();
        self.search_originals(&[original])?;
        let is_found = evidence_count(&self.scorer.findings) > count_before;
        if !is_found {
            self.scorer.originals.pop();
        }
        Ok(is_found)
    }

    pub fn is_done(&self) -> bool {
        self.scorer.explained_share() >= EXPLAINED_SHARE
    }

    pub fn has_name(&self) -> bool {
        self.scorer.findings.named().next().is_some()
    }

    /// Returns true if named copies explain more than half of these pixels of the suspect.
    pub fn explains_most(&self, points: &[Point]) -> bool {
        let explained = points.iter().filter(|&&point| self.scorer.fit(point) == CellFit::Good);
        2 * explained.count() > points.len()
    }

    fn border(&self) -> Quad {
        rectangle([self.suspect.width as f64, self.suspect.height as f64])
    }

    fn take_steps(&mut self, query: Query<'_>) -> Result<(), I::Error> {
        let border = self.border();
        if let Some(id) = query.exact
            && let Some(copy) = self.index.copy(id)?
        {
            self.propose_outline(copy, &border, Precision::Exact)?;
        }
        let Some(mut whole) = Region::whole(&self.suspect) else { return Ok(()) };
        let mut undecoded_by_key = Vec::new();
        for key in 0..self.index.keys() {
            let mut undecoded = Undecoded::default();
            if let Some(detection) = self.index.detector(key).find_whole(&whole, &mut undecoded) {
                self.follow_detection(key, &detection, Precision::Exact)?;
            }
            if self.is_done() {
                break;
            }
            undecoded_by_key.push(undecoded);
        }
        for (key, undecoded) in undecoded_by_key.into_iter().enumerate() {
            self.search_whole(key, &mut whole, undecoded)?;
        }
        drop(whole);
        if !self.is_done() {
            let outline = HashedOutline { corners: border, hashes: query.suspect.pdq().clone() };
            self.scorer.begin_step();
            self.search_similar(&[outline], Precision::Exact)?;
        }
        self.scorer.begin_step();
        self.search_originals(query.originals)?;
        if query.effort == Effort::Full || self.has_name() {
            self.scorer.begin_step();
            self.search_outlines()?;
        }
        Ok(())
    }

    fn search_whole(
        &mut self,
        key: usize,
        whole: &mut Region,
        mut undecoded: Undecoded,
    ) -> Result<(), I::Error> {
        for _ in 0..ROUNDS_MAX {
            let explained = self.scorer.explained_share();
            if self.is_done() {
                break;
            }
            if explained > 0.0 {
                whole.exclude(|point| self.scorer.fit(point) > CellFit::None);
            }
            let detector = self.index.detector(key);
            let detection = (detector.find_rotated(whole, &mut undecoded))
                .or_else(|| detector.find_centred(whole, &mut undecoded))
                .or_else(|| detector.find_cropped(whole, &mut undecoded));
            self.follow(key, detection, &std::mem::take(&mut undecoded))?;
            if self.scorer.explained_share() <= explained {
                break;
            }
        }
        Ok(())
    }

    fn search_originals(&mut self, originals: &[Arc<Original>]) -> Result<(), I::Error> {
        for original in originals {
            // A named copy may hide another image, if that was pasted in before it was marked.
            let is_explained = |image: &LocatedImage| {
                image.original == original.sha256 && image.sources().next().is_some()
            };
            if self.is_done() && self.scorer.findings.images.iter().any(is_explained) {
                continue;
            }
            let family = self.index.family(original.sha256);
            let first = family.filter_ok(|copy| copy.original == original.sha256).next();
            let Some(copy) = first.transpose()? else { continue };
            for layer in &original.layers {
                stegcluster_imaging::cancel::checkpoint();
                let source = self.source;
                let (known, seen) = parallel::join(|| layer.features(), || source.features());
                for to_suspect in register(known, seen) {
                    let to_suspect = layer.to_pixels.then(&to_suspect);
                    self.scorer.score(Proposal::new(
                        copy.clone(),
                        to_suspect,
                        Precision::Approximate,
                    ))?;
                }
            }
            // An image without features may still be the whole suspect.
            if !self.scorer.findings.images.iter().any(|image| image.original == original.sha256) {
                self.propose_outline(copy, &self.border(), Precision::Approximate)?;
            }
        }
        Ok(())
    }

    /// Searches the most likely outlines, and then the next ones for as long as that names copies.
    fn search_outlines(&mut self) -> Result<(), I::Error> {
        let mut tried: Vec<Quad> = Vec::new();
        // The edges are found only if a round needs them.
        let edges = OnceCell::new();
        for _ in 0..ROUNDS_MAX {
            let explained = self.scorer.explained_share();
            if self.is_done() {
                break;
            }
            let is_tried = |outline: &Quad| {
                let is_near = |(&a, &b)| distance(a, b) < SAME_OUTLINE_SHARE * self.suspect_side();
                tried.iter().any(|other| outline.iter().zip(other).all(is_near))
            };
            let is_wanted = |outline: &Quad| self.is_unexplained(outline) && !is_tried(outline);
            let score_min =
                if explained > 0.0 { FURTHER_OUTLINE_SCORE_MIN } else { FIRST_OUTLINE_SCORE_MIN };
            let mut found = Vec::new();
            if explained > INSET_EXPLAINED_SHARE {
                found.extend(self.scorer.gap().filter(is_wanted));
            }
            if let Some(edges) = edges.get_or_init(|| Edges::find(self.suspect)) {
                found.extend(edges.outlines(OUTLINES_MAX, score_min, &is_wanted));
            }
            self.search_within(&found)?;
            tried.extend(found);
            if self.scorer.explained_share() <= explained {
                break;
            }
        }
        Ok(())
    }

    fn suspect_side(&self) -> f64 {
        (self.suspect.width as f64 * self.suspect.height as f64).sqrt()
    }

    /// Returns true if named copies explain at most one of five points within `outline`.
    fn is_unexplained(&self, outline: &Quad) -> bool {
        let centre = centroid(outline);
        let points = outline.iter().map(|&corner| lerp(centre, corner, 0.6)).chain([centre]);
        points.filter(|&point| self.scorer.fit(point) == CellFit::Good).count() <= 1
    }

    fn search_within(&mut self, outlines: &[Quad]) -> Result<(), I::Error> {
        let mut hashed = Vec::new();
        let mut upright_count = 0;
        for &corners in outlines {
            if !self.is_unexplained(&corners) {
                continue;
            }
            let Some((region, hashes)) = Region::outlined(&self.suspect, &corners) else {
                continue;
            };
            hashed.push(HashedOutline { corners, hashes });
            if region.is_upright() {
                upright_count += 1;
            }
            let may_be_cropped = region.is_upright() && upright_count <= CROPPED_OUTLINES_MAX;
            for key in 0..self.index.keys() {
                let detector = self.index.detector(key);
                let mut undecoded = Undecoded::default();
                let mut detection = detector.find_centred(&region, &mut undecoded);
                if detection.is_none() && may_be_cropped {
                    detection = detector.find_cropped(&region, &mut undecoded);
                }
                self.follow(key, detection, &undecoded)?;
            }
        }
        self.search_similar(&hashed, Precision::Approximate)
    }

    /// Proposes the recorded images whose perceptual hash is near that of one of the `outlines`.
    fn search_similar(
        &mut self,
        outlines: &[HashedOutline],
        precision: Precision,
    ) -> Result<(), I::Error> {
        if self.is_done() {
            return Ok(());
        }
        let count = match self.effort {
            Effort::Quick => QUICK_SIMILAR_COUNT,
            Effort::Full => FULL_SIMILAR_COUNT,
        };
        // The account of each image, by its position in the index.
        let mut chosen = BTreeMap::new();
        for outline in outlines {
            let similar = self.index.similar(&|pdq| outline.hashes.distance(pdq));
            let nearest = nearest_so_far(&similar, count);
            if nearest.len() < similar.len() {
                self.crowded.push(outline.corners);
            }
            let accounts = [Account::Main].into_iter().chain(std::iter::repeat(Account::LookAlike));
            chosen.extend(nearest.iter().map(|image| image.position).zip(accounts));
        }
        for (position, account) in chosen {
            let Some(copy) = self.index.copy_at(position)? else { continue };
            let Some(pdq) = copy.pdq else { continue };
            let matches = outlines
                .iter()
                .filter_map(|outline| Some((outline.hashes.nearest(&pdq)?, outline)));
            let nearest =
                matches.min_by_key(|&(distance_and_orientation, _)| distance_and_orientation);
            let Some(((_, orientation), outline)) = nearest else { continue };
            self.scorer.tested.account = account;
            self.propose_outline(copy, &reoriented(&outline.corners, orientation), precision)?;
        }
        self.scorer.tested.account = Account::Main;
        Ok(())
    }

    fn propose_outline(
        &mut self,
        copy: RecordedCopy,
        outline: &Quad,
        precision: Precision,
    ) -> Result<(), I::Error> {
        if let Some(to_suspect) = Homography::between(&copy.thumbnail.frame.corners(), outline) {
            self.scorer.score(Proposal::new(copy, to_suspect, precision))?;
        }
        Ok(())
    }

    /// Follows `detection`. If there is none, tries the known ids that agree with `undecoded`.
    fn follow(
        &mut self,
        key: usize,
        detection: Option<Detection>,
        undecoded: &Undecoded,
    ) -> Result<(), I::Error> {
        self.scorer.tested.alignments += undecoded.candidates.len();
        if let Some(detection) = detection {
            return self.follow_detection(key, &detection, Precision::Approximate);
        }
        if undecoded.candidates.is_empty() {
            return Ok(());
        }
        let ids = self.index.ids();
        let id_count: usize = ids.iter().map(|ids| ids.len()).sum();
        let llrs: Vec<_> = undecoded.candidates.iter().map(|candidate| &candidate.llr).collect();
        let hypotheses = (id_count * self.scorer.tested.alignments) as f64;
        let lattices: Vec<_> = undecoded.candidates.iter().map(|_| OnceCell::new()).collect();
        for guess in likely_ids(&self.index.detector(key).code, &llrs, &ids, KNOWN_ID_SCORE_MIN) {
            stegcluster_imaging::cancel::checkpoint();
            let candidate = &undecoded.candidates[guess.candidate];
            let lattice =
                lattices[guess.candidate].get_or_init(|| Lattice::sample(&self.suspect, candidate));
            let Some(copy) = self.index.copy(guess.id)? else { continue };
            let resembles = |lattice| copy.thumbnail.resemblance(lattice) >= RESEMBLANCE_MIN;
            if guess.score < RARE_ID_SCORE_MIN && !lattice.as_ref().is_some_and(resembles) {
                continue;
            }
            let stray = self.follow_id(key, guess.id, candidate, Precision::Approximate)?;
            let is_significant = tail(guess.score) * hypotheses <= CHANCE_MAX;
            if let Some(stray) = stray
                && is_significant
                && stray != Stray::Unrecorded
            {
                self.scorer.findings.strays.push((guess.id, stray));
            }
        }
        Ok(())
    }

    fn follow_detection(
        &mut self,
        key: usize,
        &Detection { id, ref candidate }: &Detection,
        precision: Precision,
    ) -> Result<(), I::Error> {
        if let Some(stray) = self.follow_id(key, id, candidate, precision)? {
            self.scorer.findings.strays.push((id, stray));
        }
        // A collage or a forgery may also hold the pattern of a copy of another file.
        if let Some(second) = self.index.detector(key).decode_second(&candidate.llr, id) {
            self.follow_id(key, second, candidate, precision)?;
        }
        Ok(())
    }

    /// Scores the image of the copy `id` at the positions that agree with `candidate`. Returns why
    /// that was not possible.
    fn follow_id(
        &mut self,
        key: usize,
        id: u64,
        candidate: &Candidate,
        precision: Precision,
    ) -> Result<Option<Stray>, I::Error> {
        // The thief of a retired key must not be able to point at a newer copy.
        let Some(copy) = self.index.copy(id)?.filter(|copy| copy.key == key) else {
            return Ok(Some(Stray::Unrecorded));
        };
        let Some(lattice) = Lattice::sample(&self.suspect, candidate) else {
            return Ok(Some(Stray::Unverified));
        };
        let positions = copy.thumbnail.locate(&lattice);
        let verdict = self.score_positions(&copy, positions, precision)?;
        // Before this is called a forgery, look for a part of the image that has the fingerprint.
        if verdict == Some(Verdict::Different) {
            let positions = copy.thumbnail.locate_part(&lattice);
            // One of these positions may resemble the image by chance, so only a match counts.
            if self.score_positions(&copy, positions, precision)? == Some(Verdict::Shown) {
                return Ok(None);
            }
        }
        Ok(match verdict {
            Some(Verdict::Shown) => None,
            Some(Verdict::Different) => Some(Stray::WrongImage),
            Some(Verdict::Unknown) | None => Some(Stray::Unverified),
        })
    }

    /// Scores the image of `copy` at each position until a copy is named. Returns the best verdict.
    fn score_positions(
        &mut self,
        copy: &RecordedCopy,
        positions: Vec<Homography>,
        precision: Precision,
    ) -> Result<Option<Verdict>, I::Error> {
        let mut best = None;
        for to_suspect in positions {
            let result = self.scorer.score(Proposal::new(copy.clone(), to_suspect, precision))?;
            best = best.max(Some(result.verdict));
            if result.is_explained {
                break;
            }
        }
        Ok(best)
    }
}

/// Returns each of `images` that was among the `count` nearest when it was recorded, oldest first.
///
/// These include the `count` nearest of all. But a later image cannot displace an earlier one, or
/// come before it and so raise its threshold. Of n images, about `count` × (1 + ln(n / `count`))
/// are chosen.
fn nearest_so_far(images: &[SimilarImage], count: usize) -> Vec<SimilarImage> {
    let mut distances = BinaryHeap::from(vec![u32::MAX; count]);
    let mut chosen = Vec::new();
    for image in images {
        if let Some(mut farthest) = distances.peek_mut()
            && image.distance < *farthest
        {
            *farthest = image.distance;
            chosen.push(*image);
        }
    }
    chosen
}

/// Orders the corners of `outline` so that they begin at the top left of an image that matches it
/// in this orientation: see [`DihedralHashes::orientations`].
fn reoriented(outline: &Quad, orientation: usize) -> Quad {
    const CORNERS: [[usize; 2]; 4] = [[0, 0], [1, 0], [1, 1], [0, 1]];
    let flips_x = orientation & 1 != 0;
    let flips_y = orientation & 2 != 0;
    let is_transposed = orientation & 4 != 0;
    CORNERS.map(|[x, y]| {
        let [x, y] = if is_transposed { [y, x] } else { [x, y] };
        let x = if flips_x { 1 - x } else { x };
        let y = if flips_y { 1 - y } else { y };
        outline[if y == 0 { x } else { 3 - x }]
    })
}
