//! Finds the originals that the ledger knows, and traces an image with those that it may show. Begin with
//! [`Originals`].
//!
//! A node ranks the originals of one request. A directory is ranked here instead, so that it need not be
//! uploaded for each image.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Result, anyhow, bail, ensure};
use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::counted;
use stegcluster_api::limits::{
    FILES_BYTES_MAX, RECORDS_PAGE, TRACE_ORIGINALS_MAX, TRACE_ORIGINALS_UNRANKED_MAX,
};
use stegcluster_api::trace::{TraceResponse, only_ranked};
use stegcluster_imaging::decode::ImageFile;
use stegcluster_ops::client::Client;
use stegcluster_types::{Digest, Warning};
use stegcluster_watermark::{CoarseFeatures, SuspectImage};

use crate::files::{self, EscapedPath as _};
use crate::output;

const LOOKING_UP: &str = "looking up the originals";

/// The files from which copies were marked. Their content is read again when it is needed, because a
/// directory of originals may not fit into memory.
pub struct Originals {
    files: Vec<Original>,
    /// True if the user has named a directory.
    has_directory: bool,
}

struct Original {
    path: PathBuf,
    sha256: Digest,
    bytes: u64,
    /// They are computed when the first image needs them.
    features: OnceLock<Result<CoarseFeatures>>,
}

/// What the ledger knows about a file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileRole {
    /// Copies were marked from it. It may be a copy itself.
    Original,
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
        let paths = files::expand(args)?;
        let has_directory = paths.iter().any(|path| path.is_dir());
        for path in output::with_progress(LOOKING_UP, paths.into_iter()) {
            if path.is_dir() {
                for file in
                    output::with_progress(LOOKING_UP, files_in(&path, recursive)?.into_iter())
                {
                    let is_too_large = file.metadata().is_ok_and(|it| it.len() > FILES_BYTES_MAX);
                    let original =
                        (files::is_image(&file) && !is_too_large).then(|| Original::read(file));
                    match original.transpose()? {
                        Some(it) if it.role(client, consistency)? == FileRole::Original => {
                            known.push(it);
                        }
                        _ => skipped += 1,
                    }
                }
                continue;
            }
            let name = path.escaped();
            let original = Original::read(path)?;
            match original.role(client, consistency)? {
                FileRole::Original => known.push(original),
                FileRole::MarkedCopy => {
                    bail!("--original {name} is a marked copy; pass the file that it was made from")
                }
                FileRole::Unknown => bail!(
                    "--original {name}: no copy was marked from this file; pass the unchanged file \
                     that was given to `stegcluster mark`"
                ),
            }
        }
        ensure!(
            args.is_empty() || !known.is_empty(),
            "--original: no copy was marked from any file there; pass the unchanged files that \
             were given to `stegcluster mark`{}",
            if recursive { "" } else { ", or add --recursive" }
        );
        if skipped > 0 {
            let skipped = counted(skipped, "file");
            output::error(&format!("--original: skipped {skipped} from which no copy was marked"));
        }
        let files = known.into_iter().unique_by(|original| original.sha256).collect();
        Ok(Self { files, has_directory })
    }

    /// Returns true if only the likely originals are searched.
    fn are_ranked(&self) -> bool {
        let unranked_max = if self.has_directory { 1 } else { TRACE_ORIGINALS_UNRANKED_MAX };
        self.files.len() > unranked_max
    }

    /// Returns the paths of the known originals.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().map(|original| original.path.as_path())
    }

    /// Reads the originals of the images in `response`.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read_located(&self, response: &TraceResponse) -> Result<BTreeMap<Digest, Vec<u8>>> {
        let is_located =
            |it: &&Original| response.images.iter().any(|image| image.original_sha256 == it.sha256);
        self.files.iter().filter(is_located).map(|it| Ok((it.sha256, it.content()?))).collect()
    }

    /// Returns the originals that [`Self::trace`] cannot send with an image of `image_bytes`.
    pub fn too_large(&self, image_bytes: u64) -> impl Iterator<Item = &Path> {
        self.files.iter().filter(move |it| !it.fits(image_bytes)).map(|it| it.path.as_path())
    }

    /// Traces `image`. `send` makes one request with the given originals.
    ///
    /// # Errors
    /// A request failed, or an original cannot be read.
    pub fn trace(
        &self,
        image: &[u8],
        mut send: impl FnMut(&[Vec<u8>]) -> Result<TraceResponse>,
    ) -> Result<TraceResponse> {
        let image_bytes = image.len() as u64;
        let mut usable = self.files.iter().filter(|it| it.fits(image_bytes)).collect_vec();
        if !self.are_ranked() {
            return trace_in_batches(usable, None, image_bytes, send);
        }
        let usable_count = usable.len();
        let blind = send(&[])?;
        let mut likely = blind.take_mentioned(&mut usable, |original| original.sha256);
        let was_decoded = blind.size.is_some();
        if was_decoded && (likely.is_empty() || !blind.explained) {
            likely.extend(rank(image, usable)?);
        }
        let has_left_out = likely.len() < usable_count;
        let mut response = if likely.is_empty() {
            blind.with_findings(true)
        } else {
            trace_in_batches(likely, Some(&blind), image_bytes, send)?
        };
        if has_left_out && !response.explained && !response.warnings.contains(&only_ranked()) {
            response.warnings.push(only_ranked());
        }
        Ok(response)
    }
}

/// Returns those of the `originals` that `image` may show, the likeliest first.
fn rank<'a>(image: &[u8], originals: Vec<&'a Original>) -> Result<Vec<&'a Original>> {
    let mut analysed = Vec::new();
    for original in output::with_progress("analysing the originals", originals.into_iter()) {
        analysed.push((original, original.features()?));
    }
    let suspect = SuspectImage::without_colours(ImageFile::open(image)?)?;
    let analysed = output::with_progress("ranking the originals", analysed.into_iter());
    Ok(stegcluster_watermark::rank(&suspect, analysed))
}

/// Sends the originals in `queue` in as few requests as possible. Each request repeats the originals whose
/// watermark was found, so the last response replaces the earlier ones. That includes the watermarks of
/// the `blind` response, because their originals may have refuted them.
fn trace_in_batches(
    mut queue: Vec<&Original>,
    blind: Option<&TraceResponse>,
    image_bytes: u64,
    mut send: impl FnMut(&[Vec<u8>]) -> Result<TraceResponse>,
) -> Result<TraceResponse> {
    let free_bytes = FILES_BYTES_MAX.saturating_sub(image_bytes);
    loop {
        let mut batch = queue.drain(..batch_length(&queue, free_bytes)).collect_vec();
        let contents: Vec<_> = batch.iter().map(|it| it.content()).try_collect()?;
        let mut response = send(&contents)?;
        let is_needed = |original: &&Original| {
            blind.into_iter().chain([&response]).any(|it| has_watermark_of(it, original))
        };
        batch.retain(is_needed);
        if queue.is_empty() || (response.explained && !queue.iter().any(is_needed)) {
            return Ok(response);
        }
        let left_count = queue.len();
        let repeated_count = batch.len();
        queue.splice(..0, batch);
        if batch_length(&queue, free_bytes) == repeated_count {
            let warning = "not all originals were used; crop to one image, and trace again";
            response.warnings.push(Warning::new("originals_skipped", warning));
            return Ok(response);
        }
        output::eprint(&format!("searching the likely originals: {left_count} left"));
    }
}

/// Returns true if `response` has a name or a lead from a copy of `original`.
fn has_watermark_of(response: &TraceResponse, original: &Original) -> bool {
    let leads = response.leads.iter().filter(|lead| lead.mark.is_some());
    let mut copies = response.records.iter().chain(leads.filter_map(|lead| lead.record.as_ref()));
    copies.any(|view| view.record.images().contains(&original.sha256))
}

impl Original {
    fn read(path: PathBuf) -> Result<Self> {
        let is_special = files::is_stdio(&path) || path.metadata().is_ok_and(|it| !it.is_file());
        ensure!(!is_special, "--original {} is not a regular file", path.escaped());
        let content = files::read(&path, FILES_BYTES_MAX).map_err(files::naming(&path))?;
        Ok(Self {
            path,
            sha256: Digest::sha256(&content),
            bytes: content.len() as u64,
            features: OnceLock::new(),
        })
    }

    fn content(&self) -> Result<Vec<u8>> {
        files::read(&self.path, FILES_BYTES_MAX)
    }

    fn features(&self) -> Result<&CoarseFeatures> {
        let analyse = || {
            let file = self.content()?;
            Ok(CoarseFeatures::new(&stegcluster_watermark::Original::open(&file, self.sha256)?))
        };
        let features = self.features.get_or_init(analyse).as_ref();
        features.map_err(|error| anyhow!("--original {}: {error:#}", self.path.escaped()))
    }

    /// Returns true if one request can hold this file and an image of `image_bytes`.
    fn fits(&self, image_bytes: u64) -> bool {
        self.bytes + image_bytes <= FILES_BYTES_MAX
    }

    /// Asks the ledger about this file. Embeds may use it too, so this may take several pages.
    fn role(&self, client: &Client, consistency: Consistency) -> Result<FileRole> {
        let filter = RecordFilter { image: Some(self.sha256), ..RecordFilter::default() };
        let mut role = FileRole::Unknown;
        let mut after = None;
        loop {
            let page = client.records(0, &filter, after.as_ref(), RECORDS_PAGE, consistency)?.value;
            for view in page.records.iter().filter(|view| view.record.mark.is_some()) {
                if view.record.cover_sha256 == self.sha256 {
                    return Ok(FileRole::Original);
                }
                if view.record.stego_sha256 == self.sha256 {
                    role = FileRole::MarkedCopy;
                }
            }
            if page.next.is_none() || page.next == after {
                return Ok(role);
            }
            after = page.next;
        }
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
    use stegcluster_api::record::Record;
    use stegcluster_api::trace::LeadKind;
    use stegcluster_fixtures::images::PHOTO;

    use super::*;
    use stegcluster_fixtures::traces::{copy, lead, naming};

    /// Returns 40 originals. The content of each is its number.
    fn originals(dir: &Path) -> Originals {
        let write = |number: u8| {
            let path = dir.join(number.to_string());
            std::fs::write(&path, number.to_string()).unwrap();
            Original::read(path).unwrap()
        };
        Originals { files: (0..40).map(write).collect(), has_directory: true }
    }

    fn has(batch: &[Vec<u8>], original: &str) -> bool {
        batch.contains(&original.into())
    }

    #[test]
    fn batches_respect_the_count_and_the_size() {
        let original = Original {
            path: PathBuf::new(),
            sha256: Digest::default(),
            bytes: 10,
            features: OnceLock::new(),
        };
        let queue = [&original; 20];
        assert_eq!([29, 30, 1000].map(|free| batch_length(&queue, free)), [2, 3, 16]);
    }

    fn explained_by(copy: &Record) -> TraceResponse {
        TraceResponse { explained: true, ..naming(&[&[copy]]) }
    }

    #[test]
    fn only_the_original_that_the_image_shows_is_sent_and_each_is_analysed_once() {
        let dir = tempfile::tempdir().unwrap();
        let contents = [&include_bytes!("../../../../assets/dandelions.jpg")[..], PHOTO];
        let write = |content: &[u8]| {
            let path = dir.path().join(content.len().to_string());
            std::fs::write(&path, content).unwrap();
            Original::read(path).unwrap()
        };
        let originals = Originals { files: contents.map(write).into(), has_directory: true };
        let trace = || {
            let mut sent = Vec::new();
            let send = |batch: &[Vec<u8>]| {
                sent.extend(batch.iter().map(Vec::len));
                Ok(naming(&[]))
            };
            assert_eq!(originals.trace(PHOTO, send).unwrap().warnings, [only_ranked()]);
            sent
        };
        assert_eq!(trace(), [PHOTO.len()]);
        std::fs::remove_file(&originals.files[0].path).unwrap();
        assert_eq!(trace(), [PHOTO.len()]);
    }

    #[test]
    fn original_that_named_somebody_is_sent_again_with_later_batches() {
        let dir = tempfile::tempdir().unwrap();
        let (anna, bob) = (copy("anna", "0"), copy("bob", "39"));
        let response =
            trace_in_batches(originals(dir.path()).files.iter().collect(), None, 1, |batch| {
                let mut response = naming(&[&[&anna], &[&bob]]);
                if !has(batch, "39") {
                    response.records.pop();
                    response.images[1].scores[0].named = false;
                }
                Ok(if has(batch, "0") { response } else { naming(&[]) })
            });
        assert_eq!(response.unwrap().records.len(), 2);
    }

    #[test]
    fn clear_leak_needs_only_its_own_original_which_overrules_the_blind_name() {
        let (dir, anna) = (tempfile::tempdir().unwrap(), copy("anna", "39"));
        let mut sizes = Vec::new();
        let response = originals(dir.path()).trace(b"", |batch| {
            sizes.push(batch.len());
            Ok(if has(batch, "39") { lead(LeadKind::Forgery, &anna) } else { explained_by(&anna) })
        });
        assert_eq!((response.unwrap().is_traced(), sizes), (false, vec![0, 1]));
    }

    #[test]
    fn later_batch_does_not_restore_a_name_that_its_original_has_refuted() {
        let dir = tempfile::tempdir().unwrap();
        let blind = naming(&[&[&copy("anna", "0")]]);
        let send =
            |batch: &[Vec<u8>]| Ok(if has(batch, "0") { naming(&[]) } else { blind.clone() });
        let response =
            trace_in_batches(originals(dir.path()).files.iter().collect(), Some(&blind), 1, send);
        assert!(!response.unwrap().is_traced());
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
