//! Finds the originals that the ledger knows, and traces an image with them, in several requests if
//! necessary. Begin with [`Originals`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use itertools::Itertools as _;

use crate::api::codec::{Consistency, RecordView};
use crate::api::filter::RecordFilter;
use crate::api::trace::{DetectionMode, Lead, LeadKind, MatchKind, TraceResponse, TracedImage};
use crate::cli::files::{self, EscapedPath as _};
use crate::cli::output;
use crate::ident::counted;
use crate::limits::{BODY_BYTES_MAX, RECORDS_PAGE, TRACE_ORIGINALS_MAX};
use crate::record::Digest;
use crate::tools::client::Client;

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
        let (mut known, mut skipped) = (Vec::new(), 0);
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
            let (name, original) = (path.escaped(), Original::read(path)?);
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

    /// Traces an image of `image_bytes`. `send` makes one request with the given originals.
    ///
    /// If the originals do not fit into one request, traces without them first. Then sends them in
    /// batches, the likely ones first, until somebody is named for every located image.
    ///
    /// # Errors
    /// A request failed, or an original cannot be read, and nobody was named before.
    pub fn trace(
        &self,
        image_bytes: u64,
        mut send: impl FnMut(&[Vec<u8>]) -> Result<TraceResponse>,
    ) -> Result<TraceResponse> {
        let mut request = |batch: &[&Original]| {
            send(&batch.iter().map(|it| files::read(&it.path)).collect::<Result<Vec<_>>>()?)
        };
        let free_bytes = FILES_BYTES_MAX.saturating_sub(image_bytes);
        let (mut queue, too_large): (Vec<_>, Vec<_>) =
            self.0.iter().partition(|original| original.bytes <= free_bytes);
        for Original { path, .. } in too_large {
            output::warn(path, "not used, because it does not fit into a request with the image");
        }
        if batch_length(&queue, free_bytes) == queue.len() {
            return request(&queue);
        }
        let mut best = request(&[])?;
        loop {
            let likely = likely_originals(&best);
            queue.sort_by_key(|original| !likely.contains(&original.sha256));
            let batch = queue.drain(..batch_length(&queue, free_bytes)).collect_vec();
            match request(&batch) {
                Ok(response) => best = merge(best, response),
                Err(error) if best.is_traced() => {
                    best.warnings.push(format!("not all originals were tried: {error:#}"));
                    return Ok(best);
                }
                Err(error) => return Err(error),
            }
            let is_complete = best.is_traced()
                && best.images.iter().all(|image| image.named().next().is_some())
                && !queue.iter().any(|original| likely.contains(&original.sha256));
            if is_complete || queue.is_empty() {
                return Ok(best);
            }
        }
    }
}

impl Original {
    fn read(path: PathBuf) -> Result<Self> {
        let is_stream = files::is_stdio(&path) || path.metadata().is_ok_and(|it| !it.is_file());
        ensure!(!is_stream, "--original {} is not a regular file", path.escaped());
        let content = files::read(&path)?;
        Ok(Self { path, sha256: Digest::sha256(&content), bytes: content.len() as u64 })
    }

    /// Asks the ledger about this file. Embeds may use it too, so this may take several pages.
    fn role(&self, client: &Client, consistency: Consistency) -> Result<FileRole> {
        let filter = RecordFilter { image: Some(self.sha256), ..RecordFilter::default() };
        let (mut role, mut after) = (FileRole::Unknown, None);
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

/// Returns the more informative response, plus the names, forgeries and warnings of the other.
fn merge(earlier: TraceResponse, later: TraceResponse) -> TraceResponse {
    let rank = |response: &TraceResponse| {
        let names = response.records.iter().filter(|view| view.record.mark.is_some());
        let informed = response.images.iter().filter(|it| it.detection == DetectionMode::Informed);
        (names.count(), informed.count(), response.matched != MatchKind::None)
    };
    let (mut best, other) =
        if rank(&later) >= rank(&earlier) { (later, earlier) } else { (earlier, later) };
    for view in other.records.into_iter().filter(|view| view.record.mark.is_some()) {
        if !best.records.iter().chain(&best.file_record).any(|it| it.record.id == view.record.id) {
            best.chance = best.chance.into_iter().chain(other.chance).reduce(f64::max);
            add_name(&mut best, view, &other.images);
        }
    }
    for lead in other.leads {
        if lead.kind == LeadKind::Forgery && !best.leads.iter().any(|it| is_same_lead(it, &lead)) {
            best.leads.push(lead);
        }
    }
    best.warnings = best.warnings.into_iter().chain(other.warnings).unique().collect();
    best
}

fn is_same_lead(first: &Lead, second: &Lead) -> bool {
    (first.kind, first.mark) == (second.kind, second.mark)
}

/// Adds a named record to `response`, with its evidence from `images`. Removes what that replaces.
fn add_name(response: &mut TraceResponse, view: RecordView, images: &[TracedImage]) {
    let record = &view.record;
    let evidence = images.iter().find(|image| image.named().any(|it| it.record == record.id));
    if let Some(evidence) = evidence.filter(|image| !response.images.contains(image)) {
        response.images.retain(|image| {
            image.original_sha256 != evidence.original_sha256 || image.named().next().is_some()
        });
        response.images.push(evidence.clone());
    }
    response.leads.retain(|lead| match (lead.kind, &lead.record) {
        (LeadKind::Unconfirmed, Some(it)) => it.record.id != record.id,
        (LeadKind::Similar, Some(it)) => it.record.cover_sha256 != record.cover_sha256,
        _ => true,
    });
    // A parent comes before its children.
    let id = record.mark.as_ref().map(|mark| mark.id);
    let is_child = |it: &RecordView| it.record.parents().iter().any(|parent| Some(parent.id) == id);
    let index = response.records.iter().position(is_child).unwrap_or(response.records.len());
    response.records.insert(index, view);
}

#[cfg(test)]
mod tests {
    use super::super::testing::{copy, lead, naming};
    use super::*;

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
    fn names_from_different_batches_are_all_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (anna, bob) = (copy("anna", "0"), copy("bob", "39"));
        let response = originals(dir.path()).trace(1, |batch| {
            if has(batch, "39") {
                return Ok(naming(&[&[&bob]]));
            }
            let mut response = naming(&[&[&anna], &[&bob]]);
            response.records.pop();
            response.images[1].scores[0].named = false;
            Ok(if has(batch, "0") { response } else { naming(&[]) })
        });
        let TraceResponse { records, images, .. } = response.unwrap();
        assert_eq!(records.iter().map(|it| it.record.id.as_str()).join(" "), "bob anna");
        assert_eq!(images.iter().map(|image| image.named().count()).collect_vec(), [1, 1]);
    }

    #[test]
    fn failed_batch_loses_no_name() {
        let (dir, anna) = (tempfile::tempdir().unwrap(), copy("anna", "0"));
        let trace = |blind: TraceResponse| {
            let send = |batch: &[Vec<u8>]| match batch {
                [] => Ok(blind.clone()),
                _ => bail!("too large"),
            };
            originals(dir.path()).trace(1, send)
        };
        let response = trace(naming(&[&[&anna]])).unwrap();
        assert!(response.is_traced() && response.warnings[0].ends_with("too large"));
        assert!(trace(naming(&[])).is_err());
    }
}
