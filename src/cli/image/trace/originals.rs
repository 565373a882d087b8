//! Checks originals against the ledger, and traces an image with those that it may show. Begin with
//! [`Originals`], which are those that the user has named.
//!
//! A node searches every original of a request. So many originals are ranked here first, which also
//! saves their upload for each image.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::counted;
use stegcluster_api::limits::{
    FILES_BYTES_MAX, RECORDS_PAGE, TRACE_ORIGINALS_MAX, TRACE_ORIGINALS_UNRANKED_MAX,
};
use stegcluster_api::record::Record;
use stegcluster_api::trace::{ORIGINAL_ADVICE, TraceResponse};
use stegcluster_imaging::ImageError;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_ops::client::Client;
use stegcluster_types::{Digest, Warning};
use stegcluster_watermark::{Ranking, Resemblance, SuspectImage};

use crate::files::{self, EscapedPath as _, TooLarge};
use crate::image::batch::{for_each_in_order, images_at_once};
use crate::image::feature_cache::FeatureCache;
use crate::output;

const LOOKING_UP: &str = "looking up the originals";
/// The code of the warning that some likely originals were not searched.
pub const ORIGINALS_SKIPPED: &str = "originals_skipped";
/// While nobody is named, this many originals are searched even if the image hardly resembles them.
const GUESSES: usize = 3;

/// The files from which copies were marked. Their content is read again when it is needed, because
/// a directory of originals may not fit into memory.
pub struct Originals {
    files: Vec<Original>,
    scope: Scope,
    cache: FeatureCache,
}

/// Which of the named originals a node gets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    /// Only those that the image resembles.
    Ranked,
}

/// A file from whose pixels copies were marked.
pub struct Original {
    pub path: PathBuf,
    pub pixel_digest: Digest,
    /// The SHA-256 that this image had whenever it was marked. A change of its metadata gives it
    /// another.
    marked_as: BTreeSet<Digest>,
    /// The SHA-256 that the file has now.
    sha256: Digest,
    bytes: u64,
}

/// The result for one image.
pub struct Traced<'a> {
    pub response: TraceResponse,
    /// The originals that the node has compared with the image.
    pub used: Vec<&'a Original>,
    /// Warnings with paths of this machine. A report leaves them out, because it may be passed on.
    pub private_warnings: Vec<Warning>,
    pub caveat: Option<Caveat>,
}

/// A limit of the search that follows from the flags. A batch prints it only once, at its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Caveat {
    /// Some named originals were left out, because the image does not resemble them.
    OnlyRanked,
    /// The user wanted no original.
    Blind,
}

impl Caveat {
    /// Returns the flag that causes it.
    pub fn flag(self) -> &'static str {
        match self {
            Self::OnlyRanked => "--original",
            Self::Blind => "--blind",
        }
    }

    pub fn warning(self) -> Warning {
        match self {
            Self::OnlyRanked => Warning::new(
                "originals_ranked",
                "only the originals that resemble the file were searched; if you suspect another \
                 one, trace again with that original alone",
            ),
            Self::Blind => Warning::new(
                "blind",
                "no original was used, so the check for forgeries was skipped. Before you accuse \
                 anybody, trace again without --blind",
            ),
        }
    }
}

impl Traced<'_> {
    /// Returns the result of a request without originals.
    pub fn blind(response: TraceResponse) -> Self {
        Self { response, used: Vec::new(), private_warnings: Vec::new(), caveat: None }
    }

    /// Returns the response with all warnings that may be passed on.
    pub fn public_response(&self) -> TraceResponse {
        let mut response = self.response.clone();
        response.warnings.extend(self.caveat.map(Caveat::warning));
        response
    }
}

/// What the ledger knows about a file.
pub enum FileRole {
    /// Copies were marked from it. It may be a copy itself.
    Original(Box<Original>),
    MarkedCopy,
    Unknown,
}

impl Originals {
    /// Hashes the files and directories in `args`, and keeps the files that the ledger knows.
    ///
    /// # Errors
    /// A file that was named explicitly is not an original, or no file is one. Or a file or the
    /// ledger cannot be read.
    pub fn find(
        client: &Client,
        args: &[PathBuf],
        recursive: bool,
        consistency: Consistency,
    ) -> Result<Self> {
        let mut known = Vec::new();
        let mut skipped = 0;
        let is_batch = args.len() > 1;
        for path in output::with_progress(LOOKING_UP, args.iter()) {
            if path.is_dir() {
                for file in
                    output::with_progress(LOOKING_UP, files_in(path, recursive)?.into_iter())
                {
                    match look_up(&file, client, consistency) {
                        Ok(FileRole::Original(original)) => known.push(*original),
                        Ok(FileRole::MarkedCopy | FileRole::Unknown) => skipped += 1,
                        // Nobody expects a sidecar or a video to be an original.
                        Err(error) if cannot_be_marked(&error) => {}
                        Err(error) => return Err(error),
                    }
                }
                continue;
            }
            let name = path.escaped();
            let role = match look_up(path, client, consistency) {
                Err(error) if is_batch && cannot_be_marked(&error) => {
                    output::error(&format!("--original: skipped {error:#}"));
                    continue;
                }
                role => role?,
            };
            match role {
                FileRole::Original(original) => known.push(*original),
                FileRole::MarkedCopy => {
                    bail!("--original {name} is a marked copy; pass the file that it was made from")
                }
                FileRole::Unknown => {
                    bail!("--original {name}: no copy was marked from this file; {ORIGINAL_ADVICE}")
                }
            }
        }
        ensure!(
            !known.is_empty(),
            "--original: no copy was marked from any file there{}; {ORIGINAL_ADVICE}",
            if recursive { "" } else { " (--recursive includes subdirectories)" }
        );
        if skipped > 0 {
            let skipped = counted(skipped, "file");
            output::error(&format!(
                "--original: skipped {skipped} from which no copy was marked. If an original that \
                 you need was skipped, {ORIGINAL_ADVICE}"
            ));
        }
        let files = known.into_iter().unique_by(|it| it.marked_as.clone()).collect_vec();
        let has_directory = args.iter().any(|path| path.is_dir());
        let unranked_max = if has_directory { 1 } else { TRACE_ORIGINALS_UNRANKED_MAX };
        let scope = if files.len() > unranked_max { Scope::Ranked } else { Scope::All };
        Ok(Self { files, scope, cache: FeatureCache::of_this_user() })
    }

    /// Returns the paths of the known originals.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().map(|original| original.path.as_path())
    }

    /// Reads the originals of the images in `response`.
    pub fn read_located(&self, response: &TraceResponse) -> Result<BTreeMap<Digest, Vec<u8>>> {
        let mut located = BTreeMap::new();
        for sha256 in response.images.iter().map(|image| image.original_sha256).unique() {
            if let Some(original) = self.files.iter().find(|it| it.marked_as.contains(&sha256)) {
                located.insert(sha256, original.content()?);
            }
        }
        Ok(located)
    }

    /// Returns the originals that [`Self::trace`] cannot send with an image of `image_bytes`.
    pub fn too_large(&self, image_bytes: u64) -> impl Iterator<Item = &Path> {
        self.files.iter().filter(move |it| !it.fits(image_bytes)).map(|it| it.path.as_path())
    }

    /// Traces `image`. `send` makes one request with the given originals.
    pub fn trace(
        &self,
        image: &[u8],
        mut send: impl FnMut(&[Vec<u8>]) -> Result<TraceResponse>,
    ) -> Result<Traced<'_>> {
        let image_bytes = image.len() as u64;
        let mut usable = self.files.iter().filter(|it| it.fits(image_bytes)).collect_vec();
        if self.scope == Scope::All {
            return trace_in_batches(usable, None, image_bytes, send);
        }
        let usable_count = usable.len();
        let blind = send(&[])?;
        let mut likely = Vec::new();
        for digest in blind.mentioned_images() {
            likely.extend(usable.extract_if(.., |original| original.has_digest(digest)));
        }
        let was_decoded = blind.size.is_some();
        if was_decoded && (likely.is_empty() || !blind.explained) {
            let ranking = ranking_for(image)?;
            let originals = output::with_progress("ranking the originals", usable.into_iter());
            let compared = compare_all(originals, |it| Ok((it, self.compare(&ranking, it)?)))?;
            let ordered = Ranking::order(compared).into_iter().enumerate();
            let guesses = guesses(&blind);
            let chosen = ordered.take_while(|(place, (_, it))| it.is_likely() || *place < guesses);
            likely.extend(chosen.map(|(_, (original, _))| original));
        }
        let has_left_out = likely.len() < usable_count;
        let mut traced = if likely.is_empty() {
            Traced::blind(blind.with_findings(true))
        } else {
            trace_in_batches(likely, Some(&blind), image_bytes, send)?
        };
        if has_left_out && !traced.response.explained {
            traced.caveat = Some(Caveat::OnlyRanked);
        }
        Ok(traced)
    }

    fn compare(&self, ranking: &Ranking, original: &Original) -> Result<Resemblance> {
        let Original { path, sha256, pixel_digest, .. } = original;
        let features = self.cache.get_or_compute(path, *sha256, *pixel_digest);
        Ok(ranking.compare(&features.with_context(|| format!("--original {}", path.escaped()))?))
    }
}

/// Decodes and analyses `image`.
pub fn ranking_for(image: &[u8]) -> Result<Ranking> {
    Ok(Ranking::new(&SuspectImage::without_colours(ImageFile::open(image)?)?))
}

/// Calls `compare` for each of `originals`, on several cores. Returns the results in their order.
pub fn compare_all<Item: Send, Compared: Send>(
    originals: impl Iterator<Item = Item> + Send,
    compare: impl Fn(Item) -> Result<Compared> + Sync,
) -> Result<Vec<Compared>> {
    let mut results = Vec::new();
    for_each_in_order(originals, images_at_once(), compare, |result| results.push(result));
    results.into_iter().collect()
}

/// Returns how many originals with a low score are worth a search, after `response`.
pub fn guesses(response: &TraceResponse) -> usize {
    if response.is_traced() { 0 } else { GUESSES }
}

/// Sends the originals in `queue` in as few requests as possible. Each request repeats the
/// originals whose watermark was found, so the last response replaces the earlier ones. That
/// includes the watermarks of the `blind` response, because their originals may have refuted them.
pub fn trace_in_batches<'a>(
    mut queue: Vec<&'a Original>,
    blind: Option<&TraceResponse>,
    image_bytes: u64,
    mut send: impl FnMut(&[Vec<u8>]) -> Result<TraceResponse>,
) -> Result<Traced<'a>> {
    let free_bytes = FILES_BYTES_MAX.saturating_sub(image_bytes);
    loop {
        let mut batch = queue.drain(..batch_length(&queue, free_bytes)).collect_vec();
        let contents: Vec<_> = batch.iter().map(|it| it.content()).try_collect()?;
        let mut response = send(&contents)?;
        let used = batch.iter().copied().filter(|it| it.is_subject_of(&response)).collect();
        let is_needed = |original: &&Original| {
            blind.into_iter().chain([&response]).any(|it| original.has_watermark_in(it))
        };
        batch.retain(is_needed);
        if queue.is_empty() || (response.explained && !queue.iter().any(is_needed)) {
            return Ok(Traced { used, ..Traced::blind(response) });
        }
        let left_count = queue.len();
        let repeated_count = batch.len();
        queue.splice(..0, batch);
        if batch_length(&queue, free_bytes) == repeated_count {
            let warning = "not all originals were used; crop the leak so that it shows only one \
                image, and trace it again";
            response.warnings.push(Warning::new(ORIGINALS_SKIPPED, warning));
            return Ok(Traced { used, ..Traced::blind(response) });
        }
        output::eprint(&format!("searching the likely originals: {left_count} left"));
    }
}

/// Asks the ledger about the file's SHA-256, which is all that older records have, and about its
/// pixel digest.
pub fn look_up(path: &Path, client: &Client, consistency: Consistency) -> Result<FileRole> {
    let is_special = files::is_stdio(path) || path.metadata().is_ok_and(|it| !it.is_file());
    ensure!(!is_special, "--original {} is not a regular file", path.escaped());
    let content = files::read_image(path, FILES_BYTES_MAX)?;
    let sha256 = Digest::sha256(&content);
    let image = ImageFile::open(&content).with_context(|| path.escaped())?;
    let of_file = copies_with(sha256, client, consistency)?;
    let is_copy = of_file.iter().any(|copy| copy.stego_sha256 == sha256);
    let own_copy = of_file.iter().find(|copy| copy.cover_sha256 == sha256);
    // The pixel digest of a PNG needs decoding, so take it from the ledger if that has it.
    let pixel_digest = match own_copy.and_then(Record::pixel_digest) {
        Some(digest) => digest,
        None => image.pixel_digest().with_context(|| path.escaped())?,
    };
    let of_pixels = copies_with(pixel_digest, client, consistency)?;
    let of_pixels = of_pixels.iter().filter(|copy| copy.pixel_digest() == Some(pixel_digest));
    let marked_as: BTreeSet<_> =
        own_copy.into_iter().chain(of_pixels).map(|it| it.cover_sha256).collect();
    if marked_as.is_empty() {
        return Ok(if is_copy { FileRole::MarkedCopy } else { FileRole::Unknown });
    }
    let bytes = content.len() as u64;
    let original = Original { path: path.to_owned(), pixel_digest, marked_as, sha256, bytes };
    Ok(FileRole::Original(Box::new(original)))
}

/// Returns the records of the marked copies that have `digest`, the newest first. Ends after a page
/// with a copy of the file that has this SHA-256, because one such copy is enough.
fn copies_with(digest: Digest, client: &Client, consistency: Consistency) -> Result<Vec<Record>> {
    let filter = RecordFilter { image: Some(digest), ..RecordFilter::default() };
    let mut copies = Vec::new();
    let mut after = None;
    loop {
        let page = client.records(&filter, after.as_ref(), RECORDS_PAGE, consistency)?.value;
        let records = page.records.into_iter().map(|view| view.record);
        copies.extend(records.filter(|record| record.mark.is_some()));
        let is_marked_file = copies.iter().any(|copy| copy.cover_sha256 == digest);
        if page.next.is_none() || page.next == after || is_marked_file {
            return Ok(copies);
        }
        after = page.next;
    }
}

/// Returns true if an `error` of [`look_up`] shows that `mark` refuses the file too.
fn cannot_be_marked(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(ImageError::DecoderUnavailable { .. }) => false,
        Some(_) => true,
        None => error.is::<TooLarge>(),
    }
}

impl Original {
    /// Returns true if `digest`, from a record, stands for this image.
    pub fn has_digest(&self, digest: Digest) -> bool {
        digest == self.pixel_digest || self.marked_as.contains(&digest)
    }

    /// Returns true if `response` is about this image, even if it has found no watermark.
    pub fn is_mentioned_in(&self, response: &TraceResponse) -> bool {
        response.mentioned_images().any(|digest| self.has_digest(digest))
    }

    /// Like [`Self::is_mentioned_in`], but false if this file is only mentioned as the copy that
    /// has leaked.
    fn is_subject_of(&self, response: &TraceResponse) -> bool {
        let leads = response.leads.iter().filter_map(|lead| lead.record.as_ref());
        let mut records = response.records.iter().chain(leads);
        records.any(|view| self.has_digest(view.record.cover_sha256))
    }

    /// Returns true if `response` has a name or a lead from a copy of this image.
    pub fn has_watermark_in(&self, response: &TraceResponse) -> bool {
        response.watermarked_copies().flat_map(Record::images).any(|it| self.has_digest(it))
    }

    fn content(&self) -> Result<Vec<u8>> {
        files::read(&self.path, FILES_BYTES_MAX)
    }

    /// Returns true if one request can hold this file and an image of `image_bytes`.
    pub fn fits(&self, image_bytes: u64) -> bool {
        self.bytes + image_bytes <= FILES_BYTES_MAX
    }
}

/// Returns the files in `dir`. Does not follow links to directories, which could form a cycle.
fn files_in(dir: &Path, recursive: bool) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for path in files::list(dir)? {
        if path.is_file() {
            found.push(path);
        } else if recursive && path.is_dir() && !path.is_symlink() {
            found.extend(files_in(&path, recursive)?);
        }
    }
    Ok(found)
}

/// Returns how many originals from the start of `queue` fit into one request.
fn batch_length(queue: &[&Original], free_bytes: u64) -> usize {
    let totals = queue.iter().scan(0, |total, original| {
        *total += original.bytes;
        Some(*total)
    });
    totals.take(TRACE_ORIGINALS_MAX).take_while(|total| *total <= free_bytes).count()
}

#[cfg(test)]
mod tests {
    use stegcluster_api::trace::LeadKind;
    use stegcluster_fixtures::images::PHOTO;

    use super::*;
    use stegcluster_fixtures::traces::{copy, lead, naming};

    fn original(path: PathBuf) -> Original {
        let content = std::fs::read(&path).unwrap();
        let sha256 = Digest::sha256(&content);
        let pixel_digest = Digest::sha256_parts([&b"pixels"[..], &content]);
        let bytes = content.len() as u64;
        Original { path, pixel_digest, marked_as: [sha256].into(), sha256, bytes }
    }

    /// Returns 40 originals. The content of each is its number.
    fn originals(dir: &Path) -> Originals {
        let write = |number: u8| {
            let path = dir.join(number.to_string());
            std::fs::write(&path, number.to_string()).unwrap();
            original(path)
        };
        let cache = FeatureCache::in_dir(None);
        Originals { files: (0..40).map(write).collect(), scope: Scope::Ranked, cache }
    }

    fn has(batch: &[Vec<u8>], original: &str) -> bool {
        batch.contains(&original.into())
    }

    #[test]
    fn batches_respect_the_count_and_the_size() {
        let original = Original {
            path: PathBuf::new(),
            pixel_digest: Digest::default(),
            marked_as: BTreeSet::new(),
            bytes: 10,
            sha256: Digest::default(),
        };
        let queue = [&original; 20];
        assert_eq!([29, 30, 1000].map(|free| batch_length(&queue, free)), [2, 3, 16]);
    }

    fn explained_by(copy: &Record) -> TraceResponse {
        TraceResponse { explained: true, ..naming(&[&[copy]]) }
    }

    #[test]
    fn unlikely_original_is_sent_only_while_nobody_is_named_and_each_is_analysed_once() {
        let dir = tempfile::tempdir().unwrap();
        let contents = [&include_bytes!("../../../../assets/dandelions.jpg")[..], PHOTO];
        let write = |content: &[u8]| {
            let path = dir.path().join(content.len().to_string());
            std::fs::write(&path, content).unwrap();
            original(path)
        };
        let cache = FeatureCache::in_dir(Some(dir.path()));
        let originals =
            Originals { files: contents.map(write).into(), scope: Scope::Ranked, cache };
        let trace = |response: TraceResponse| {
            let mut sent = Vec::new();
            let send = |batch: &[Vec<u8>]| {
                sent.extend(batch.iter().map(Vec::len));
                Ok(response.clone())
            };
            let warnings = originals.trace(PHOTO, send).unwrap().public_response().warnings;
            (sent, warnings)
        };
        assert_eq!(trace(naming(&[])), (vec![PHOTO.len(), contents[0].len()], vec![]));
        std::fs::remove_file(&originals.files[0].path).unwrap();
        let only_ranked = Caveat::OnlyRanked.warning();
        let other_image = naming(&[&[&copy("anna", "other")]]);
        assert_eq!(trace(other_image), (vec![PHOTO.len()], vec![only_ranked]));
    }

    #[test]
    fn original_that_named_somebody_is_sent_again_with_later_batches() {
        let dir = tempfile::tempdir().unwrap();
        let (anna, bob) = (copy("anna", "0"), copy("bob", "39"));
        let originals = originals(dir.path());
        let traced = trace_in_batches(originals.files.iter().collect(), None, 1, |batch| {
            let mut response = naming(&[&[&anna], &[&bob]]);
            if !has(batch, "39") {
                response.records.pop();
                response.images[1].scores[0].named = false;
            }
            Ok(if has(batch, "0") { response } else { naming(&[]) })
        });
        assert_eq!(traced.unwrap().response.records.len(), 2);
    }

    #[test]
    fn clear_leak_needs_only_its_own_original_which_overrules_the_blind_name() {
        let (dir, anna) = (tempfile::tempdir().unwrap(), copy("anna", "39"));
        let mut sizes = Vec::new();
        let originals = originals(dir.path());
        let traced = originals.trace(b"", |batch| {
            sizes.push(batch.len());
            Ok(if has(batch, "39") { lead(LeadKind::Forgery, &anna) } else { explained_by(&anna) })
        });
        assert_eq!((traced.unwrap().response.is_traced(), sizes), (false, vec![0, 1]));
    }

    #[test]
    fn later_batch_does_not_restore_a_name_that_its_original_has_refuted() {
        let dir = tempfile::tempdir().unwrap();
        let blind = naming(&[&[&copy("anna", "0")]]);
        let send =
            |batch: &[Vec<u8>]| Ok(if has(batch, "0") { naming(&[]) } else { blind.clone() });
        let originals = originals(dir.path());
        let traced = trace_in_batches(originals.files.iter().collect(), Some(&blind), 1, send);
        assert!(!traced.unwrap().response.is_traced());
    }

    #[test]
    fn leaked_copy_that_was_marked_again_is_not_its_own_original() {
        let dir = tempfile::tempdir().unwrap();
        let originals = originals(dir.path());
        let anna = Record { stego_sha256: Digest::sha256(b"1"), ..copy("anna", "0") };
        let traced = originals.trace(b"", |_| Ok(explained_by(&anna))).unwrap();
        assert_eq!(traced.used.iter().map(|it| &it.path).collect_vec(), [&dir.path().join("0")]);
    }

    #[test]
    fn blind_name_does_not_hide_a_failed_batch() {
        let (dir, anna) = (tempfile::tempdir().unwrap(), copy("anna", "0"));
        let send = |batch: &[Vec<u8>]| match batch {
            [] => Ok(explained_by(&anna)),
            _ => bail!("too large"),
        };
        assert!(
            originals(dir.path()).trace(b"", send).is_err_and(|it| it.to_string() == "too large")
        );
    }
}
