//! Decides which references this node keeps, and gives the tracer access to them.
//!
//! A node keeps the reference of an image from its first copy on, or from when somebody sends its
//! original. It removes the reference once every copy of that image has an erased recipient. A
//! copy of a copy counts too, because its trace needs the first original.

use std::collections::BTreeSet;
use std::io;

use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::StoreError;
use stegcluster_types::{Digest, Warning};
use stegcluster_watermark::{Archive, IndexEntry, Reference};

use super::copies::LedgerCopies;
use super::{Result, Service};
use crate::references::{ReferenceError, ReferenceStore};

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
        current_id(&self.copies.ledger, original)
    }

    fn originals_of(&self, id: Digest) -> Result<Vec<Digest>, StoreError> {
        let files = self.copies.ledger.copies_of(id).map_ok(|copy| copy.cover_sha256);
        files.process_results(|files| files.unique().collect())
    }
}

impl NodeArchive<'_> {
    /// Stores the reference of the marked `file`, unless this node has it or must not keep it.
    /// `make` is called only if the reference is needed. Returns why a needed one was not stored.
    pub fn add_if_missing(
        &self,
        file: Digest,
        make: impl FnOnce() -> Result<Reference>,
    ) -> Result<Option<ReferenceError>> {
        let ledger = &self.copies.ledger;
        let id = self.id_of(file)?;
        if self.store.read(id).is_some() || recipients(ledger, id)? != Recipients::Known {
            return Ok(None);
        }
        if let Err(error) = self.store.check_free_space() {
            return Ok(Some(error));
        }
        let added = self.store.add(id, &make()?);
        // An erasure may have overtaken this request.
        remove_if_erased(self.store, ledger, id)?;
        Ok(added.err())
    }
}

impl Service {
    /// Returns those of the `ids` whose reference this node lacks, and would keep. With
    /// `must_verify`, it reads each reference, so that a damaged one counts too.
    pub async fn missing_references(
        &self,
        ids: Vec<Digest>,
        must_verify: bool,
        consistency: Consistency,
    ) -> Result<Vec<Digest>> {
        let store = self.deps().references.clone();
        let find = move |ledger: &Ledger| {
            let mut missing = Vec::new();
            let has = |id| match &store {
                Some(store) if must_verify => store.read(id).is_some(),
                Some(store) => store.contains(id),
                None => false,
            };
            for id in ids {
                if !has(id)
                    && recipients(ledger, id)? == Recipients::Known
                    && !has(current_id(ledger, id)?)
                {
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
            None => store.check_free_space().map(|()| true),
        };
        self.blocking(check).await
    }

    /// Stores the `reference` of the original of `copy`, whose record is committed. Runs to
    /// completion even if this future is dropped. Returns why it was not stored.
    pub(super) async fn keep_reference(
        &self,
        copy: Record,
        reference: Reference,
        ledger: Ledger,
    ) -> Result<Option<ReferenceError>> {
        let (Some(store), Some(id)) = (self.deps().references.clone(), copy.reference_id()) else {
            return Ok(None);
        };
        let keep = move || {
            let added = store.add(id, &reference);
            // An erasure may have overtaken this request. If this node has not applied the copy
            // yet, it applies that erasure later too.
            if ledger.get(&copy.id)?.is_some() {
                remove_if_erased(&store, &ledger, id)?;
            }
            Ok(added.err())
        };
        self.blocking(keep).await
    }
}

/// Returns the id under which the reference of an original is stored. `digest` is its SHA-256 or its
/// pixel digest. The newest copy decides, because an old record has no pixel digest.
pub(super) fn current_id(ledger: &Ledger, digest: Digest) -> Result<Digest, StoreError> {
    Ok(ledger.recorded_pixel_digest(digest)?.unwrap_or(digest))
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
    for copy in ledger.copies_of(id) {
        let copy = copy?;
        if has_recipient(&copy) {
            return Ok(Recipients::Known);
        }
        files.insert(copy.cover_sha256);
    }
    if files.is_empty() {
        return Ok(Recipients::None);
    }
    // These files may have older copies without a pixel digest, and copies of their copies.
    let mut waiting = Vec::from_iter(files.clone());
    while let Some(file) = waiting.pop() {
        for record in ledger.records_of(file) {
            let record = record?;
            let is_child = record.parents().iter().any(|parent| parent.image == file);
            if (is_child || record.cover_sha256 == file) && has_recipient(&record) {
                return Ok(Recipients::Known);
            }
            if is_child && files.insert(record.cover_sha256) {
                waiting.push(record.cover_sha256);
            }
        }
    }
    Ok(Recipients::Erased)
}

pub(super) fn has_recipient(copy: &Record) -> bool {
    copy.mark.as_ref().is_some_and(|mark| mark.recipient.is_some())
}
