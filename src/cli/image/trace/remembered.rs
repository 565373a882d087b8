//! Traces an image with the originals that `mark` has listed on this machine. Begin with
//! [`Remembered::refine`].
//!
//! The list may have thousands of files. A blind trace usually shows which one is needed, and no
//! other is opened. If it names nobody, the newest files are ranked, for a limited time.

use std::sync::OnceLock;
use std::time::Duration;

use anyhow::Result;
use itertools::Itertools as _;
use parking_lot::Mutex;
use stegcluster_api::codec::Consistency;
use stegcluster_api::trace::{LeadKind, TraceResponse};
use stegcluster_ops::client::{Client, RetryError};
use stegcluster_platform::clock::{self, Instant};
use stegcluster_types::{Digest, Warning};
use stegcluster_watermark::Ranking;

use super::originals::{
    FileRole, ORIGINALS_SKIPPED, Original, Traced, guesses, look_up, ranking_for, score_all,
    trace_in_batches,
};
use crate::image::original_list::ListedOriginal;
use crate::{interrupt, output};

/// How many files are ranked before each request, the newest first. The short first round finds a
/// recent original soon. The sum bounds the memory, at about 180 kB for each file.
const ROUND_LENGTHS: [usize; 2] = [30, 470];
/// Once somebody is named, the rest of the image is searched only among at most this many files.
/// That rest is usually a web page, and seldom another copy.
const FURTHER_SEARCH_FILES_MAX: usize = 30;
/// No further file is ranked after this time. With the requests before and after it, the trace of a
/// phone's photo stays within a minute on two cores.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(25);
/// The most originals without a watermark that one request adds. Each can take the node a few
/// seconds.
const LIKELY_MAX: usize = 5;

/// The listed originals, and the nodes that may get them.
pub struct Remembered {
    client: Client,
    consistency: Consistency,
    /// The newest first.
    files: Vec<RememberedFile>,
    /// A search uses all cores, so the images of a batch take turns.
    search_turn: Mutex<()>,
}

struct RememberedFile {
    listed: ListedOriginal,
    /// It is set when an image first needs this file. `None` if the file is not an original of this
    /// ledger.
    original: OnceLock<Option<Original>>,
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
        let file = |listed| RememberedFile { listed, original: OnceLock::new() };
        let files = listed.into_iter().map(file).collect();
        Self { client, consistency, files, search_turn: Mutex::new(()) }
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
        let result = search.try_mentioned().and_then(|()| search.try_newest());
        if interrupt::is_raised() {
            return Err(interrupt::error().into());
        }
        if let Err(error) = result {
            let message = format!("the search with this machine's originals failed: {error:#}");
            search.best.response.warnings.push(Warning::new(ORIGINALS_SKIPPED, message));
        }
        Ok(search.best)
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
            if let Some(original) = self.open(file)?
                && original.has_digest(digest)
            {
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

    /// Ranks the newest files, and sends the likely ones. Warns of the files that it has left out.
    fn try_newest(&mut self) -> Result<()> {
        if self.best.response.explained {
            return Ok(());
        }
        let is_sent =
            |file: &RememberedFile| self.sent.iter().any(|it| it.path == file.listed.path);
        let files = self.remembered.files.iter();
        let mut waiting = files.filter(|it| !is_sent(it) && it.listed.path.is_file()).collect_vec();
        if waiting.is_empty() || !self.is_worth_searching(waiting.len()) {
            return Ok(());
        }
        let _turn = self.remembered.search_turn.lock();
        let deadline = clock::now() + SEARCH_TIME_MAX;
        let ranking = ranking_for(self.image)?;
        let mut untried_count = 0;
        for length in ROUND_LENGTHS {
            let round = waiting.drain(..length.min(waiting.len())).collect_vec();
            untried_count += self.try_round(&ranking, round, deadline)?;
            if !self.is_worth_searching(waiting.len()) {
                return Ok(());
            }
        }
        untried_count += waiting.len();
        if untried_count > 0 && !self.best.response.is_traced() {
            let message = format!(
                "did not try {untried_count} of the {} originals that were marked on this machine, \
                 because the search ends at its limit",
                self.remembered.files.len()
            );
            self.best.response.warnings.push(Warning::new(ORIGINALS_SKIPPED, message));
        }
        Ok(())
    }

    /// Ranks `files` until `deadline`, and sends the likeliest. Returns how many it has left out.
    fn try_round(
        &mut self,
        ranking: &Ranking,
        files: Vec<&'a RememberedFile>,
        deadline: Instant,
    ) -> Result<usize> {
        let count = files.len();
        let in_time = output::with_progress("searching the originals", files.into_iter())
            .take_while(|_| clock::now() < deadline && !interrupt::is_raised());
        let scores = score_all(in_time, |file| {
            let Some(original) = self.open(file)? else { return Ok(None) };
            // A file that can no longer be decoded is no error.
            Ok(original.features().ok().map(|features| (original, ranking.score(features))))
        })?;
        let unranked_count = count - scores.len();
        let is_new =
            |original: &Original| !self.sent.iter().any(|it| it.has_digest(original.pixel_digest));
        let scores = scores.into_iter().flatten().filter(|(original, _)| is_new(original));
        let scores = scores.unique_by(|(original, _)| original.pixel_digest);
        let mut likely = Ranking::likeliest(scores, guesses(&self.best.response));
        let unsent_count = likely.len().saturating_sub(LIKELY_MAX);
        likely.truncate(LIKELY_MAX);
        self.try_originals(likely)?;
        Ok(unranked_count + unsent_count)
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

    /// Returns what `file` is now, if that is an original of this ledger which fits into a request.
    fn open(&self, file: &'a RememberedFile) -> Result<Option<&'a Original>> {
        if file.original.get().is_none() {
            let original =
                match look_up(&file.listed.path, &self.session, self.remembered.consistency) {
                    Ok(FileRole::Original(original)) => Some(*original),
                    Err(error) if error.is::<RetryError>() => return Err(error),
                    // The file was moved, deleted or overwritten, or it belongs to another ledger.
                    Ok(FileRole::MarkedCopy | FileRole::Unknown) | Err(_) => None,
                };
            file.original.get_or_init(|| original);
        }
        let original = file.original.get().and_then(Option::as_ref);
        Ok(original.filter(|original| original.fits(self.image.len() as u64)))
    }
}
