//! Decides which references this node keeps, and gives the tracer access to them.
//!
//! A node keeps the reference of an image from its first copy on, or from when somebody sends its
//! original. It removes the reference once every copy of that image has an erased recipient.

use std::collections::BTreeSet;
use std::io;

use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::StoreError;
use stegcluster_types::{Digest, Warning};
use stegcluster_watermark::{Archive, IndexEntry, Reference};

use super::copies::LedgerCopies;
use super::{Result, Service};
use crate::references::{ReferenceError, ReferenceStore};

/// Most questions about an image's copies end at the first one, so the pages are short.
const PAGE_RECORDS: usize = 8;

/// The references of this node, with the ledger that says which files they stand for.
pub(super) struct NodeArchive<'a> {
    pub store: &'a ReferenceStore,
    pub copies: &'a LedgerCopies,
}

impl Archive for NodeArchive<'_> {
    type Error = StoreError;

    fn scan(&self, visit: &mut dyn FnMut(Digest, &IndexEntry)) {
        self.store.scan(visit);
    }

    fn reference(&self, id: Digest) -> Option<Reference> {
        self.store.read(id)
    }

    fn id_of(&self, original: Digest) -> Result<Digest, StoreError> {
        Ok(self.copies.recorded_pixel_digest(original)?.unwrap_or(original))
    }

    fn originals_of(&self, id: Digest) -> Result<Vec<Digest>, StoreError> {
        let files = copies_of(&self.copies.ledger, id).map_ok(|copy| copy.cover_sha256);
        files.process_results(|files| files.unique().collect())
    }
}

impl NodeArchive<'_> {
    /// Stores the reference of the marked `file`, unless this node has it or must not keep it.
    /// `make` is called only if the reference is needed.
    pub fn add_if_missing(
        &self,
        file: Digest,
        make: impl FnOnce() -> Result<Reference>,
    ) -> Result<Result<(), ReferenceError>> {
        let ledger = &self.copies.ledger;
        let id = self.id_of(file)?;
        if self.store.read(id).is_some() || recipients(ledger, id)? != Recipients::Known {
            return Ok(Ok(()));
        }
        if let Err(error) = self.store.check_room() {
            return Ok(Err(error));
        }
        let added = self.store.add(id, &make()?);
        // An erasure may have overtaken this request.
        remove_if_erased(self.store, ledger, id)?;
        Ok(added)
    }
}

impl Service {
    /// Returns those of the `ids` whose reference this node lacks, and would keep.
    pub async fn missing_references(
        &self,
        ids: Vec<Digest>,
        consistency: Consistency,
    ) -> Result<Vec<Digest>> {
        let store = self.deps().references.clone();
        let find = move |ledger: &Ledger| {
            let mut missing = Vec::new();
            for id in ids {
                let is_present = store.as_ref().is_some_and(|store| store.contains(id));
                if !is_present && recipients(ledger, id)? == Recipients::Known {
                    missing.push(id);
                }
            }
            Ok(missing)
        };
        self.read(consistency, find).await
    }

    /// Returns true if a copy of the image with the reference `id` should make that reference.
    ///
    /// # Errors
    /// It should, but the disk has no room.
    pub(super) async fn wants_reference(&self, id: Digest) -> Result<bool, ReferenceError> {
        let Some(store) = self.deps().references.clone() else { return Ok(false) };
        let check = move || match store.read(id) {
            Some(_) => Ok(false),
            None => store.check_room().map(|()| true),
        };
        self.blocking(check).await
    }

    /// Stores the `reference` of the original of `copy`, whose record is committed. Runs to
    /// completion even if this future is dropped.
    pub(super) async fn keep_reference(
        &self,
        copy: Record,
        reference: Reference,
        ledger: Ledger,
    ) -> Result<Result<(), ReferenceError>> {
        let (Some(store), Some(id)) = (self.deps().references.clone(), copy.reference_id()) else {
            return Ok(Ok(()));
        };
        let keep = move || {
            let added = store.add(id, &reference);
            // An erasure may have overtaken this request. If this node has not applied the copy
            // yet, it applies that erasure later too.
            if ledger.get(&copy.id)?.is_some() {
                remove_if_erased(&store, &ledger, id)?;
            }
            Ok(added)
        };
        self.blocking(keep).await
    }
}

/// Returns the warning that this node has not kept the reference of an image.
pub(super) fn no_reference(cause: &ReferenceError) -> Warning {
    let message = format!(
        "the node keeps no reference of the image, because {cause}. Keep the original: a trace of a \
         small or edited leak needs it"
    );
    Warning::new("no_reference", message)
}

/// Why [`remove_erased`] failed.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    #[error(transparent)]
    Ledger(#[from] StoreError),
    #[error(transparent)]
    Disk(#[from] io::Error),
}

/// Removes each reference whose copies all have an erased recipient. Blocks on the disk.
pub fn remove_erased(store: &ReferenceStore, ledger: &Ledger) -> Result<(), RemovalError> {
    let mut erased = Vec::new();
    for id in store.ids()? {
        if recipients(ledger, id)? == Recipients::Erased {
            erased.push(id);
        }
    }
    Ok(store.remove(&erased)?)
}

fn remove_if_erased(store: &ReferenceStore, ledger: &Ledger, id: Digest) -> Result<()> {
    if recipients(ledger, id)? == Recipients::Erased
        && let Err(cause) = store.remove(&[id])
    {
        tracing::warn!(%cause, "cannot delete the reference of an erased recipient's image");
    }
    Ok(())
}

/// What the ledger says about the recipients of one image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recipients {
    /// It has no copy. A node that is catching up may get one later.
    None,
    Erased,
    /// At least one is not erased.
    Known,
}

fn recipients(ledger: &Ledger, id: Digest) -> Result<Recipients, StoreError> {
    let mut files = BTreeSet::new();
    for copy in copies_of(ledger, id) {
        let copy = copy?;
        if has_recipient(&copy) {
            return Ok(Recipients::Known);
        }
        files.insert(copy.cover_sha256);
    }
    // Older copies of the same files have no pixel digest.
    for copy in files.iter().flat_map(|&file| copies_of(ledger, file)) {
        if has_recipient(&copy?) {
            return Ok(Recipients::Known);
        }
    }
    Ok(if files.is_empty() { Recipients::None } else { Recipients::Erased })
}

pub(super) fn has_recipient(copy: &Record) -> bool {
    copy.mark.as_ref().is_some_and(|mark| mark.recipient.is_some())
}

/// Returns the copies whose original has this pixel digest or this SHA-256, the newest first.
pub(super) fn copies_of(
    ledger: &Ledger,
    digest: Digest,
) -> impl Iterator<Item = Result<Record, StoreError>> {
    let filter = RecordFilter { image: Some(digest), ..RecordFilter::default() };
    let first = ledger.list(&filter, None, PAGE_RECORDS);
    let pages = std::iter::successors(Some(first), move |page| {
        let last = page.as_ref().ok()?.get(PAGE_RECORDS - 1)?;
        Some(ledger.list(&filter, Some(last), PAGE_RECORDS))
    });
    pages.flatten_ok().filter_ok(move |record| {
        record.reference_id().is_some_and(|id| id == digest || record.cover_sha256 == digest)
    })
}
