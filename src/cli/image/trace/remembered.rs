//! Traces an image with the originals that `mark` has listed on this machine.
//!
//! The list may have thousands of files. A blind trace usually shows which one is needed, and no
//! other is opened. If it names nobody, all files are ranked, the newest first.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use anyhow::Result;
use itertools::{Either, Itertools as _};
use parking_lot::Mutex;
use stegcluster_api::codec::Consistency;
use stegcluster_api::ident::counted;
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_api::trace::{LeadKind, TraceResponse};
use stegcluster_ops::client::{Client, RetryError};
use stegcluster_types::{Digest, Warning};
use stegcluster_watermark::{Ranking, Resemblance};

use super::originals::{
    FileRole, ORIGINALS_SKIPPED, Original, Traced, compare_all, guesses, look_up, ranking_for,
    trace_in_batches,
};
use crate::files::{self, EscapedPath as _};
use crate::image::feature_cache::FeatureCache;
use crate::image::original_list::ListedOriginal;
use crate::{interrupt, output};

/// The code of the warning that the original of a traced copy cannot be used any more.
const ORIGINAL_MISSING: &str = "original_missing";
/// How many files are ranked before the first request. So a recent original is found soon.
const FIRST_ROUND_FILES: usize = 30;
/// Each further round ranks this many times as many files.
const ROUND_GROWTH: usize = 4;
/// Once somebody is named, the rest of the image is searched only among at most this many files.
/// That rest is usually a web page, and seldom another copy.
const FURTHER_SEARCH_FILES_MAX: usize = 30;
/// The most originals without a watermark that one request adds. Each can take the node a few
/// seconds.
const LIKELY_MAX: usize = 5;

/// The listed originals, and the nodes that may get them.
pub struct Remembered {
    client: Client,
    consistency: Consistency,
    /// The newest first.
    files: Vec<RememberedFile>,
    cache: FeatureCache,
    /// A search uses all cores, so the images of a batch take turns.
    search_turn: Mutex<()>,
}

struct RememberedFile {
    listed: ListedOriginal,
    /// It is set when an image first needs this file.
    state: OnceLock<FileState>,
}

/// What a listed file has turned out to be.
enum FileState {
    Usable(Box<Original>),
    /// The ranking has found other pixels in it, or could not read or decode it.
    Changed,
    /// It was moved, deleted or overwritten, or it belongs to another ledger.
    Unusable,
}

/// A file that was ranked.
type Candidate<'a> = (&'a RememberedFile, Resemblance);

/// Which of the ranked files are worth a request.
#[derive(Clone, Copy)]
enum Selection {
    /// Those that the image clearly resembles. In a large round, many others are likely by chance.
    Clear,
    /// All likely ones, and a few guesses.
    Likely,
}

/// The search for the originals of one image.
struct Search<'a, 'b> {
    remembered: &'a Remembered,
    /// Stays with one node, which then decodes each original only once.
    session: Client,
    image: &'b [u8],
    blind: &'b TraceResponse,
    /// The best result so far.
    best: Traced<'a>,
    /// The originals that a node has searched for.
    sent: Vec<&'a Original>,
}

impl Remembered {
    /// Prepares the use of the `listed` files. Only `client` gets them.
    pub fn new(listed: Vec<ListedOriginal>, client: Client, consistency: Consistency) -> Self {
        let file = |listed| RememberedFile { listed, state: OnceLock::new() };
        let files = listed.into_iter().map(file).collect();
        Self {
            client,
            consistency,
            files,
            cache: FeatureCache::of_this_user(),
            search_turn: Mutex::new(()),
        }
    }

    /// Traces `image` again with the originals that it shows, after its `blind` trace. If a request
    /// fails, returns the best result so far, with a warning.
    ///
    /// # Errors
    /// The user has interrupted the command.
    pub fn refine(&self, image: &[u8], blind: &TraceResponse) -> Result<Traced<'_>> {
        let mut search = Search {
            remembered: self,
            session: self.client.session(),
            image,
            blind,
            best: Traced::blind(blind.clone()),
            sent: Vec::new(),
        };
        let is_original = blind.leads.iter().any(|lead| lead.kind == LeadKind::Original);
        let was_decoded = blind.size.is_some();
        if !was_decoded || is_original || blind.ledger_empty {
            return Ok(search.best);
        }
        let result = search.try_mentioned().and_then(|()| search.try_all());
        if interrupt::is_raised() {
            return Err(interrupt::error().into());
        }
        if let Err(error) = result {
            let message = format!("the search with this machine's originals failed: {error:#}");
            search.best.response.warnings.push(Warning::new(ORIGINALS_SKIPPED, message));
        }
        let mut warnings = self.missing_originals(&search.best.response);
        if warnings.is_empty() && !search.best.response.is_traced() {
            warnings.extend(self.unsearched_warning());
        }
        search.best.private_warnings = warnings;
        Ok(search.best)
    }

    /// Returns a warning if some listed images were not searched, because all their files are gone, or
    /// have proved to be changed.
    fn unsearched_warning(&self) -> Option<Warning> {
        let (present, gone): (Vec<_>, Vec<_>) = self.files.iter().partition_map(|file| {
            if file.listed.path.is_file() && !file.has_proved_changed() {
                Either::Left(&file.listed)
            } else {
                Either::Right(&file.listed)
            }
        });
        let present: BTreeSet<Digest> = present.iter().map(|it| it.pixel_digest).collect();
        let gone = gone.iter().filter(|it| !present.contains(&it.pixel_digest));
        let gone = gone.unique_by(|it| it.pixel_digest).collect_vec();
        let message = format!(
            "the search has left out {} that {} moved, changed or deleted, or that cannot be \
             read, such as {}. If the leak may show such an original, pass the unchanged file with \
             --original",
            counted(gone.len(), "original"),
            if gone.len() == 1 { "was" } else { "were" },
            gone.first()?.path.escaped()
        );
        Some(Warning::new(ORIGINAL_MISSING, message))
    }

    /// Returns a warning for each watermark in `response` whose listed original was looked for in
    /// vain.
    fn missing_originals(&self, response: &TraceResponse) -> Vec<Warning> {
        let mut warnings = Vec::new();
        for copy in response.watermarked_copies() {
            let is_listed = |file: &&RememberedFile| {
                file.listed.has_digest(copy.pixel_digest().unwrap_or(copy.cover_sha256))
            };
            let listed = self.files.iter().filter(is_listed).collect_vec();
            if let Some(newest) = listed.first()
                && listed.iter().all(|file| file.was_sought_in_vain())
            {
                warnings.push(newest.missing_warning());
            }
        }
        warnings.into_iter().unique().collect()
    }
}

impl RememberedFile {
    /// Returns true if this command has tried to open the file, and could not use it.
    fn was_sought_in_vain(&self) -> bool {
        matches!(self.state.get(), Some(FileState::Changed | FileState::Unusable))
    }

    /// Like [`Self::was_sought_in_vain`], but false for an unchanged original of another ledger.
    fn has_proved_changed(&self) -> bool {
        match self.state.get() {
            Some(FileState::Changed) => true,
            Some(FileState::Unusable) => !self.has_listed_bytes(),
            Some(FileState::Usable(_)) | None => false,
        }
    }

    /// Returns true if the file can be read, and is exactly the one that was marked.
    fn has_listed_bytes(&self) -> bool {
        let content = files::read(&self.listed.path, FILES_BYTES_MAX);
        content.is_ok_and(|content| Digest::sha256(&content) == self.listed.sha256)
    }

    fn missing_warning(&self) -> Warning {
        let path = self.listed.path.escaped();
        let (problem, advice) = match std::fs::File::open(&self.listed.path) {
            Ok(_) => (
                format!("the original {path} was changed after it was marked"),
                "Pass the unchanged file with --original, for example from a backup",
            ),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => (
                format!("the original is no longer at {path}"),
                "Move it back, or pass its new path with --original",
            ),
            Err(error) => (
                format!("the original {path} cannot be read ({error})"),
                "Make it readable, or pass another copy of that file with --original",
            ),
        };
        let message = format!("{problem}, so the check for forgeries was skipped. {advice}");
        Warning::new(ORIGINAL_MISSING, message)
    }
}

impl<'a> Search<'a, '_> {
    /// Sends the originals of the images that the blind trace has found.
    fn try_mentioned(&mut self) -> Result<()> {
        let mut mentioned: Vec<&Original> = Vec::new();
        let mut look_alike_count = 0;
        for digest in self.blind.mentioned_images().unique() {
            if mentioned.iter().any(|original| original.has_digest(digest)) {
                continue;
            }
            let Some(original) = self.find(digest)? else { continue };
            if original.has_watermark_in(self.blind) {
                mentioned.push(original);
            } else if look_alike_count < LIKELY_MAX {
                mentioned.push(original);
                look_alike_count += 1;
            }
        }
        self.try_originals(mentioned)
    }

    /// Returns the newest file that was marked with this digest, and still has those pixels.
    fn find(&self, digest: Digest) -> Result<Option<&'a Original>> {
        let listed = self.remembered.files.iter().filter(|it| it.listed.has_digest(digest));
        for file in listed {
            if let Some(original) = self.open(file)? {
                return Ok(Some(original));
            }
        }
        Ok(None)
    }

    /// Returns true if `count` other originals could add enough to the result to be worth their
    /// time.
    fn is_worth_searching(&self, count: usize) -> bool {
        let response = &self.best.response;
        !response.explained && (count <= FURTHER_SEARCH_FILES_MAX || !response.is_traced())
    }

    /// Ranks the files in rounds, the newest first, and sends the likeliest after each round.
    fn try_all(&mut self) -> Result<()> {
        if self.best.response.explained {
            return Ok(());
        }
        let files = self.remembered.files.iter();
        let files = files.filter(|it| !self.was_sent(it) && it.listed.path.is_file());
        let files = files.collect_vec();
        let mut waiting_count = files.len();
        if waiting_count == 0 || !self.is_worth_searching(waiting_count) {
            return Ok(());
        }
        let _turn = self.remembered.search_turn.lock();
        let ranking = ranking_for(self.image)?;
        let mut waiting = output::with_progress("searching the originals", files.into_iter())
            .take_while(|_| !interrupt::is_raised());
        let mut candidates = Vec::new();
        let mut round_length = FIRST_ROUND_FILES;
        let mut selection = Selection::Likely;
        while waiting_count > 0 && self.is_worth_searching(waiting_count) {
            candidates.extend(self.rank(&ranking, waiting.by_ref().take(round_length))?);
            waiting_count = waiting_count.saturating_sub(round_length);
            candidates = Ranking::order(candidates);
            let chosen = self.choose(&candidates, selection)?;
            self.try_originals(chosen)?;
            round_length *= ROUND_GROWTH;
            let is_next_the_last = waiting_count <= round_length;
            selection = if is_next_the_last { Selection::Likely } else { Selection::Clear };
        }
        self.warn_of_look_alikes(&candidates);
        Ok(())
    }

    /// Compares the image with `files`. Leaves out those that have changed, or cannot be decoded.
    fn rank(
        &self,
        ranking: &Ranking,
        files: impl Iterator<Item = &'a RememberedFile> + Send,
    ) -> Result<Vec<Candidate<'a>>> {
        let candidates = compare_all(files, |file| {
            let ListedOriginal { path, sha256, pixel_digest, .. } = &file.listed;
            let features = self.remembered.cache.get_or_compute(path, *sha256, *pixel_digest);
            if features.is_err() {
                file.state.get_or_init(|| FileState::Changed);
            }
            Ok(features.ok().map(|features| (file, ranking.compare(&features))))
        })?;
        Ok(candidates.into_iter().flatten().collect())
    }

    /// Returns the originals of the first `candidates` that were not sent before.
    fn choose(
        &self,
        candidates: &[Candidate<'a>],
        selection: Selection,
    ) -> Result<Vec<&'a Original>> {
        let mut chosen: Vec<&Original> = Vec::new();
        for (file, resemblance) in candidates {
            let is_selected = match selection {
                Selection::Clear => resemblance.is_clear(),
                Selection::Likely => {
                    resemblance.is_likely() || chosen.len() < guesses(&self.best.response)
                }
            };
            let is_chosen = chosen.iter().any(|it| it.has_digest(file.listed.pixel_digest));
            if is_selected && !is_chosen && !self.was_sent(file) {
                chosen.extend(self.open(file)?);
            }
            if chosen.len() == LIKELY_MAX {
                break;
            }
        }
        Ok(chosen)
    }

    /// Returns true if a node has searched for the image of `file`, from whatever path.
    fn was_sent(&self, file: &RememberedFile) -> bool {
        self.sent.iter().any(|original| original.has_digest(file.listed.pixel_digest))
    }

    /// Warns if nobody is named, and the image resembles more originals than were sent.
    fn warn_of_look_alikes(&mut self, candidates: &[Candidate<'a>]) {
        let is_untried = |(file, resemblance): &&Candidate| {
            let is_unusable = file.was_sought_in_vain();
            resemblance.is_clear() && !is_unusable && !self.was_sent(file)
        };
        let count = candidates.iter().filter(is_untried).count();
        if count > 0 && !self.best.response.is_traced() {
            let message = format!(
                "the file also resembles {}, but only the likeliest ones were tried. If you \
                 suspect one, pass it with --original",
                counted(count, "other original")
            );
            self.best.response.warnings.push(Warning::new(ORIGINALS_SKIPPED, message));
        }
    }

    /// Traces the image with `originals`, and with those whose watermark was found before. Keeps
    /// the result if the image shows one of `originals`.
    fn try_originals(&mut self, originals: Vec<&'a Original>) -> Result<()> {
        if originals.is_empty() {
            return Ok(());
        }
        let is_needed = |original: &&Original| {
            original.has_watermark_in(self.blind) || original.has_watermark_in(&self.best.response)
        };
        let queue = self.sent.iter().copied().filter(is_needed).chain(originals.iter().copied());
        let send = |batch: &[Vec<u8>]| {
            Ok(self.session.trace(self.image, batch, self.remembered.consistency)?.value)
        };
        let image_bytes = self.image.len() as u64;
        let traced = trace_in_batches(queue.collect(), Some(self.blind), image_bytes, send)?;
        let is_found =
            |it: &&Original| it.is_mentioned_in(self.blind) || it.is_mentioned_in(&traced.response);
        if originals.iter().any(is_found) {
            self.best = traced;
        }
        self.sent.extend(originals);
        Ok(())
    }

    /// Returns `file` as an original of this ledger, if it still has the listed pixels and fits into a
    /// request.
    fn open(&self, file: &'a RememberedFile) -> Result<Option<&'a Original>> {
        let state = match file.state.get() {
            Some(state) => state,
            None => {
                let state = self.inspect(&file.listed)?;
                file.state.get_or_init(|| state)
            }
        };
        Ok(match state {
            FileState::Usable(original) if original.fits(self.image.len() as u64) => {
                Some(&**original)
            }
            FileState::Usable(_) | FileState::Changed | FileState::Unusable => None,
        })
    }

    /// Reads the `listed` file, and looks it up in the ledger. Fails only if a request fails.
    fn inspect(&self, listed: &ListedOriginal) -> Result<FileState> {
        match look_up(&listed.path, &self.session, self.remembered.consistency) {
            Ok(FileRole::Original(original)) if original.has_digest(listed.pixel_digest) => {
                Ok(FileState::Usable(original))
            }
            Err(error) if error.is::<RetryError>() => Err(error),
            Ok(_) | Err(_) => Ok(FileState::Unusable),
        }
    }
}
