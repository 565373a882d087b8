//! Finds the originals that the ledger knows, and traces an image with them, in several requests if
//! necessary. Begin with [`Originals`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::counted;
use stegcluster_api::limits::{BODY_BYTES_MAX, RECORDS_PAGE, TRACE_ORIGINALS_MAX};
use stegcluster_api::trace::TraceResponse;
use stegcluster_ops::client::Client;
use stegcluster_types::{Digest, Warning};

use crate::files::{self, EscapedPath as _};
use crate::output;

/// The size of all files in one request. The rest of the body is left for the form's headers.
const FILES_BYTES_MAX: u64 = BODY_BYTES_MAX - 16 * 1024;

/// The files from which copies were marked. Their content is read again when it is needed, because a
/// directory of originals may not fit into memory.
pub struct Originals(Vec<Original>);

struct Original {
    path: PathBuf,
    sha256: Digest,
    bytes: u64,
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
        for path in files::expand(args)? {
            if path.is_dir() {
                for file in files_in(&path, recursive)? {
                    let original = files::is_image(&file).then(|| Original::read(file));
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
        Ok(Self(known.into_iter().unique_by(|original| original.sha256).collect()))
    }

    /// Returns the paths of the known originals.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().map(|original| original.path.as_path())
    }

    /// Reads the originals of the images in `response`.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read_located(&self, response: &TraceResponse) -> Result<BTreeMap<Digest, Vec<u8>>> {
        let is_located =
            |it: &&Original| response.images.iter().any(|image| image.original_sha256 == it.sha256);
        self.0.iter().filter(is_located).map(|it| Ok((it.sha256, files::read(&it.path)?))).collect()
    }

    /// Returns the originals that [`Self::trace`] cannot send with an image of `image_bytes`.
    pub fn too_large(&self, image_bytes: u64) -> impl Iterator<Item = &Path> {
        self.0.iter().filter(move |it| !it.fits(image_bytes)).map(|it| it.path.as_path())
    }

    /// Traces an image of `image_bytes`. `send` makes one request with the given originals.
    ///
    /// If the originals do not fit into one request, traces without them first. Then sends them in
    /// batches, until somebody is named for every located image. Each batch begins with the originals
    /// of all images found so far, so the last response replaces the earlier ones.
    ///
    /// # Errors
    /// A request failed, or an original cannot be read.
    pub fn trace(
        &self,
        image_bytes: u64,
        mut send: impl FnMut(&[Vec<u8>]) -> Result<TraceResponse>,
    ) -> Result<TraceResponse> {
        let mut request = |batch: &[&Original]| {
            send(&batch.iter().map(|it| files::read(&it.path)).collect::<Result<Vec<_>>>()?)
        };
        let free_bytes = FILES_BYTES_MAX.saturating_sub(image_bytes);
        let mut queue = self.0.iter().filter(|original| original.fits(image_bytes)).collect_vec();
        if batch_length(&queue, free_bytes) == queue.len() {
            return request(&queue);
        }
        let mut response = request(&[])?;
        let mut likely = Vec::new();
        loop {
            let digests = likely_originals(&response);
            let checked = likely.len();
            likely.extend(queue.extract_if(.., |original| digests.contains(&original.sha256)));
            let is_complete = response.is_traced()
                && response.images.iter().all(|it| it.named().next().is_some());
            if likely.len() == checked && (queue.is_empty() || is_complete && checked > 0) {
                return Ok(response);
            }
            let mut batch = likely.iter().chain(&queue).copied().collect_vec();
            batch.truncate(batch_length(&batch, free_bytes));
            response = request(&batch)?;
            let Some(tried) = batch.len().checked_sub(likely.len()).filter(|&it| it > 0) else {
                let is_skipped = batch.len() < likely.len() + queue.len();
                let warning = "not all originals were used; crop to one image, and trace again";
                if is_skipped {
                    response.warnings.push(Warning::new("originals_skipped", warning));
                }
                return Ok(response);
            };
            let digests = likely_originals(&response);
            likely.extend(queue.drain(..tried).filter(|it| digests.contains(&it.sha256)));
        }
    }
}

impl Original {
    fn read(path: PathBuf) -> Result<Self> {
        let is_special = files::is_stdio(&path) || path.metadata().is_ok_and(|it| !it.is_file());
        ensure!(!is_special, "--original {} is not a regular file", path.escaped());
        let content = files::read(&path)?;
        Ok(Self { path, sha256: Digest::sha256(&content), bytes: content.len() as u64 })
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

/// Returns the digests of all images that `response` mentions.
fn likely_originals(response: &TraceResponse) -> BTreeSet<Digest> {
    let leads = response.leads.iter().filter_map(|lead| lead.record.as_ref());
    let recorded = response.records.iter().chain(leads).flat_map(|view| view.record.images());
    recorded.chain(response.images.iter().map(|image| image.original_sha256)).collect()
}

#[cfg(test)]
mod tests {
    use stegcluster_api::trace::LeadKind;

    use super::*;
    use stegcluster_fixtures::traces::{copy, lead, naming};

    /// Returns 40 originals. The content of each is its number.
    fn originals(dir: &Path) -> Originals {
        let write = |number: u8| {
            let path = dir.join(number.to_string());
            std::fs::write(&path, number.to_string()).unwrap();
            Original::read(path).unwrap()
        };
        Originals((0..40).map(write).collect())
    }

    fn has(batch: &[Vec<u8>], original: &str) -> bool {
        batch.contains(&original.into())
    }

    #[test]
    fn batches_respect_the_count_and_the_size() {
        let original = Original { path: PathBuf::new(), sha256: Digest::default(), bytes: 10 };
        let queue = [&original; 20];
        assert_eq!([29, 30, 1000].map(|free| batch_length(&queue, free)), [2, 3, 16]);
    }

    #[test]
    fn likely_original_is_sent_first_and_ends_the_search() {
        let (dir, anna) = (tempfile::tempdir().unwrap(), copy("anna", "39"));
        let mut sizes = Vec::new();
        let response = originals(dir.path()).trace(1, |batch| {
            sizes.push(batch.len());
            Ok(if has(batch, "39") { naming(&[&[&anna]]) } else { lead(LeadKind::Similar, &anna) })
        });
        assert!(response.unwrap().is_traced());
        assert_eq!(sizes, [0, 16]);
    }

    #[test]
    fn original_that_named_somebody_is_sent_again_with_later_batches() {
        let dir = tempfile::tempdir().unwrap();
        let (anna, bob) = (copy("anna", "0"), copy("bob", "39"));
        let response = originals(dir.path()).trace(1, |batch| {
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
    fn original_overrules_a_blind_name() {
        let (dir, anna) = (tempfile::tempdir().unwrap(), copy("anna", "39"));
        let mut requests = 0;
        let response = originals(dir.path()).trace(1, |batch| {
            requests += 1;
            Ok(if has(batch, "39") { lead(LeadKind::Forgery, &anna) } else { naming(&[&[&anna]]) })
        });
        assert_eq!((response.unwrap().is_traced(), requests), (false, 4));
    }

    #[test]
    fn blind_name_does_not_hide_a_failed_batch() {
        let (dir, anna) = (tempfile::tempdir().unwrap(), copy("anna", "0"));
        let send = |batch: &[Vec<u8>]| match batch {
            [] => Ok(naming(&[&[&anna]])),
            _ => bail!("too large"),
        };
        assert!(originals(dir.path()).trace(1, send).is_err());
    }
}
