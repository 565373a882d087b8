//! Traces a suspect with the references that it needs, out of an archive of any size.
//!
//! A first search uses only the originals of the query. If it meets images whose references it
//! lacks, it is repeated with those, and only the last result counts. So the check for forgeries
//! covers each name, as far as the memory allows. If named copies do not fill the suspect, the archive's candidates come next.

use std::sync::Arc;

use itertools::Itertools as _;
use stegcluster_types::Digest;

use crate::archive::Archive;
use crate::archive::ranking::candidates;
use crate::trace::finding::{Findings, SearchLimit};
use crate::trace::index::CopyIndex;
use crate::trace::search::{Query, Tracer};
use crate::verify::original::Original;

/// The most searches of one trace.
const ROUNDS_MAX: usize = 4;
/// A search is repeated for at most this many images in which it has found no watermark.
const LOOK_ALIKES_MAX: usize = 5;
/// While nobody is named, this many candidates are tried even if the suspect hardly resembles them.
/// If the archive has more references, each must at least resemble it more than by chance.
const GUESSES: usize = 2;
/// The most candidates in a row that are tried in vain, while nobody is named. Each takes about a
/// third of a second.
const FAILURES_MAX: usize = 20;
/// The same once somebody is named. The rest of the suspect is usually a web page.
const FURTHER_FAILURES_MAX: usize = 3;

/// Like [`trace()`](crate::trace()), and also uses the originals of which `archive` has a
/// reference. At most `layers_max` of their layers are in memory at once, with 7 MB each. An
/// original has one layer, or two if it is transparent.
pub fn trace_with_references<I: CopyIndex>(
    index: &I,
    query: Query<'_>,
    archive: &impl Archive<Error = I::Error>,
    layers_max: usize,
) -> Result<Findings, I::Error> {
    let mut search =
        ArchiveSearch { index, query, archive, layers_max, loaded: Vec::new(), tried: Vec::new() };
    // The first search would meet the image of an identical copy, and then be repeated.
    if let Some(id) = query.exact
        && let Some(copy) = index.copy(id)?
    {
        search.load(copy.original)?;
    }
    let mut has_ranked = false;
    let mut is_crowded = false;
    let mut round = 1;
    loop {
        let originals = [query.originals, &search.loaded].concat();
        let mut tracer = Tracer::run(index, Query { originals: &originals, ..query })?;
        let mut must_repeat =
            round < ROUNDS_MAX && search.load_mentioned(&tracer.findings(), round)?;
        if !must_repeat && !has_ranked && !tracer.is_done() {
            has_ranked = true;
            is_crowded = search.try_candidates(&mut tracer)? == Candidates::Left;
            must_repeat = round < ROUNDS_MAX && search.load_mentioned(&tracer.findings(), round)?;
        }
        if !must_repeat {
            let mut findings = tracer.findings();
            if is_crowded {
                findings.limits.insert(SearchLimit::SimilarImages);
            }
            let searched = query.originals.iter().map(|it| it.sha256).chain(search.tried);
            return Ok(Findings { originals: searched.collect(), ..findings });
        }
        round += 1;
    }
}

/// Whether every candidate that the suspect clearly resembles was tried.
#[derive(PartialEq, Eq)]
enum Candidates {
    Tried,
    Left,
}

struct ArchiveSearch<'a, I, A> {
    index: &'a I,
    query: Query<'a>,
    archive: &'a A,
    layers_max: usize,
    /// The originals that a repeated search needs.
    loaded: Vec<Arc<Original>>,
    /// The files whose references were searched for, whether or not they were kept.
    tried: Vec<Digest>,
}

impl<I: CopyIndex, A: Archive<Error = I::Error>> ArchiveSearch<'_, I, A> {
    fn is_loaded(&self, file: Digest) -> bool {
        self.query.originals.iter().chain(&self.loaded).any(|original| original.sha256 == file)
    }

    /// Returns the original of `file` from the reference `id`, if it is intact and fits into the
    /// memory.
    fn open(&mut self, id: Digest, file: Digest) -> Option<Arc<Original>> {
        let reference = self.archive.reference(id)?;
        if reference.keypoints().count() > self.free_layers() {
            return None;
        }
        let original = reference.original(file)?;
        self.tried.push(file);
        Some(Arc::new(original))
    }

    fn free_layers(&self) -> usize {
        self.layers_max - self.loaded.iter().map(|it| it.layers.len()).sum::<usize>()
    }

    /// Loads the references of the images that `findings` has met without their originals. Returns
    /// true if there were any.
    fn load_mentioned(&mut self, findings: &Findings, round: usize) -> Result<bool, I::Error> {
        let count_before = self.loaded.len();
        let blind = findings.images.iter().filter(|image| !image.is_informed);
        let (marked, unmarked): (Vec<_>, Vec<_>) = blind.partition(|image| image.has_evidence());
        let mut files = marked.iter().map(|image| image.original).collect_vec();
        for &(id, _) in &findings.strays {
            files.extend(self.index.copy(id)?.map(|copy| copy.original));
        }
        if round == 1 {
            files.extend(unmarked.iter().map(|image| image.original).take(LOOK_ALIKES_MAX));
        }
        for file in files {
            self.load(file)?;
        }
        Ok(self.loaded.len() > count_before)
    }

    /// Loads the reference of `file`, unless its original is known already.
    fn load(&mut self, file: Digest) -> Result<(), I::Error> {
        if !self.is_loaded(file)
            && let Some(original) = self.open(self.archive.id_of(file)?, file)
        {
            self.loaded.push(original);
        }
        Ok(())
    }

    /// Searches for the archive's candidates one by one, and keeps those that have a watermark.
    fn try_candidates(&mut self, tracer: &mut Tracer<'_, I>) -> Result<Candidates, I::Error> {
        let mut failures = 0;
        let candidates = candidates(self.archive, self.query.suspect.features());
        let can_try_all = candidates.len() <= GUESSES;
        for candidate in candidates {
            let is_named = tracer.has_name();
            let is_worth_a_guess = can_try_all || candidate.is_above_chance();
            let is_guess = !is_named && failures < GUESSES && is_worth_a_guess;
            if tracer.is_done() || !(candidate.is_clear() || is_guess) {
                break;
            }
            if tracer.explains_most(&candidate.location.points) {
                continue;
            }
            for file in self.archive.originals_of(candidate.id)? {
                if self.is_loaded(file) {
                    continue;
                }
                let failures_max = if is_named { FURTHER_FAILURES_MAX } else { FAILURES_MAX };
                if failures >= failures_max || self.free_layers() == 0 {
                    return Ok(if candidate.is_clear() {
                        Candidates::Left
                    } else {
                        Candidates::Tried
                    });
                }
                match self.open(candidate.id, file) {
                    Some(original) if tracer.try_original(Arc::clone(&original))? => {
                        self.loaded.push(original);
                        failures = 0;
                    }
                    Some(_) | None => failures += 1,
                }
            }
        }
        Ok(Candidates::Tried)
    }
}
