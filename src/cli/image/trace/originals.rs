//! Checks the files of `--original` against the ledger, and gives them to the node. Begin with
//! [`Originals::find`].
//!
//! The node gets the reference of each, and its index then chooses among them. A few originals are
//! also attached to each trace, so that they are searched for in any case.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::counted;
use stegcluster_api::limits::{
    FILES_BYTES_MAX, IMAGE_BYTES_MAX, RECORDS_PAGE, TRACE_ORIGINALS_ATTACHED_MAX,
    TRACE_ORIGINALS_MAX,
};
use stegcluster_api::record::Record;
use stegcluster_api::trace::{ORIGINAL_ADVICE, TraceResponse};
use stegcluster_imaging::ImageError;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_ops::client::Client;
use stegcluster_types::Digest;

use super::references;
use crate::files::{self, EscapedPath as _, TooLarge};
use crate::image::batch::Messages;
use crate::output;

const LOOKING_UP: &str = "looking up the originals";

/// The named files from which copies were marked. Their content is read again when it is needed,
/// because a directory of originals may not fit into memory.
#[derive(Default)]
pub struct Originals {
    files: Vec<Original>,
    /// The ids of the references that the node lacks, and has refused to keep.
    refused: BTreeSet<Digest>,
}

/// A file from whose pixels copies were marked.
struct Original {
    path: PathBuf,
    reference_id: Digest,
    /// The SHA-256 that this image had whenever it was marked. A change of its metadata gives it
    /// another.
    marked_as: BTreeSet<Digest>,
    bytes: u64,
}

/// What the ledger knows about a file.
enum FileRole {
    /// Copies were marked from it. It may be a copy itself.
    Original(Original),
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
                        Ok(FileRole::Original(original)) => known.push(original),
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
                    output::warning(&format!("--original: skipped {error:#}"));
                    continue;
                }
                role => role?,
            };
            match role {
                FileRole::Original(original) => known.push(original),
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
            output::warning(&format!(
                "--original: skipped {skipped} from which no copy was marked; if you need one of \
                 them, {ORIGINAL_ADVICE}"
            ));
        }
        let files = known.into_iter().unique_by(|it| it.marked_as.clone()).collect_vec();
        Ok(Self { files, refused: BTreeSet::new() })
    }

    /// Gives the node the references that it lacks.
    ///
    /// # Errors
    /// A file cannot be read or sent. Or the node keeps no references, and the files are too many
    /// for one request.
    pub fn send_references(&mut self, client: &Client, consistency: Consistency) -> Result<()> {
        let ids = self.files.iter().map(|original| original.reference_id).collect_vec();
        let missing = references::missing(client, &ids, true, consistency)?;
        let waiting = self.files.iter().filter(|it| missing.contains(&it.reference_id));
        let refusal = references::send_all(&waiting.collect_vec(), |original| {
            let response = client.add_reference(&original.content()?, consistency);
            let context = || format!("--original {}", original.path.escaped());
            Ok(response.with_context(context)?.value.refusal)
        })?;
        if let Some(refusal) = refusal {
            self.refused = references::missing(client, &ids, false, consistency)?;
            ensure!(
                self.refused.len() <= TRACE_ORIGINALS_MAX,
                "--original: the node cannot search so many files, because it keeps no reference \
                 of them: {refusal}; change that, or pass at most {TRACE_ORIGINALS_MAX} originals"
            );
        }
        Ok(())
    }

    /// Reads the originals that go into the request for an image of `image_bytes`. Warns of each
    /// that the node can use in no way.
    pub fn attachments(&self, image_bytes: u64, messages: &mut Messages) -> Result<Vec<Vec<u8>>> {
        let mut attached = Vec::new();
        let mut free_bytes = FILES_BYTES_MAX.saturating_sub(image_bytes);
        for original in &self.files {
            let is_refused = self.refused.contains(&original.reference_id);
            if !is_refused && self.files.len() > TRACE_ORIGINALS_ATTACHED_MAX {
                continue;
            }
            if original.bytes <= free_bytes {
                free_bytes -= original.bytes;
                attached.push(original.content()?);
            } else if is_refused {
                messages.warn(
                    &original.path,
                    "this original was not used, because it and the other files together are too \
                     large to send to a node",
                );
            }
        }
        Ok(attached)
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

    /// Returns the paths of the originals of the copies that `response` names, or has as leads.
    pub fn paths_in(&self, response: &TraceResponse) -> Vec<&Path> {
        let leads = response.leads.iter().filter_map(|lead| lead.record.as_ref());
        let files = response.records.iter().chain(leads).map(|view| view.record.cover_sha256);
        let files: BTreeSet<Digest> = files.collect();
        let shown = self.files.iter().filter(|original| !original.marked_as.is_disjoint(&files));
        shown.map(|original| original.path.as_path()).collect()
    }
}

/// Asks the ledger about the file's SHA-256, which is all that older records have, and about its
/// pixel digest.
fn look_up(path: &Path, client: &Client, consistency: Consistency) -> Result<FileRole> {
    let is_special = files::is_stdio(path) || path.metadata().is_ok_and(|it| !it.is_file());
    ensure!(!is_special, "--original {} is not a regular file", path.escaped());
    let content = files::read_image(path, IMAGE_BYTES_MAX)?;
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
    let copies = own_copy.into_iter().chain(of_pixels).collect_vec();
    let Some(reference_id) = copies.iter().find_map(|copy| copy.reference_id()) else {
        return Ok(if is_copy { FileRole::MarkedCopy } else { FileRole::Unknown });
    };
    let marked_as = copies.iter().map(|copy| copy.cover_sha256).collect();
    let bytes = content.len() as u64;
    Ok(FileRole::Original(Original { path: path.to_owned(), reference_id, marked_as, bytes }))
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
    fn content(&self) -> Result<Vec<u8>> {
        files::read(&self.path, IMAGE_BYTES_MAX)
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
