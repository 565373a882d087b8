//! Derives from the ledger which references should exist. All functions block on the disk.
//!
//! The ledger wants the reference of an image from its first copy on, until every copy of that image
//! has an erased recipient. A copy of a copy counts too, because its trace needs the first original.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use itertools::Itertools as _;
use stegcluster_api::record::{ChainHead, Record};
use stegcluster_cluster::ledger::index::ImageIndex;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::StoreError;
use stegcluster_types::Digest;

use super::Ids;
use super::store::ReferenceStore;

/// Returns the id under which the reference of an original is stored. `digest` is its SHA-256 or its
/// pixel digest. The newest copy decides, because an old record has no pixel digest.
pub fn current_id(ledger: &Ledger, digest: Digest) -> Result<Digest, StoreError> {
    Ok(ledger.recorded_pixel_digest(digest)?.unwrap_or(digest))
}

/// Returns true if the reference `id` should exist.
pub fn is_wanted(ledger: &Ledger, id: Digest) -> Result<bool, StoreError> {
    Ok(recipients(ledger, id)? == Recipients::Known)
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
    for id in store.all_ids()? {
        if recipients(ledger, id)? == Recipients::Erased {
            erased.push(id);
        }
    }
    Ok(store.remove(&erased)?)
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
        if copy.has_recipient() {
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
            if (is_child || record.cover_sha256 == file) && record.has_recipient() {
                return Ok(Recipients::Known);
            }
            if is_child && files.insert(record.cover_sha256) {
                waiting.push(record.cover_sha256);
            }
        }
    }
    Ok(Recipients::Erased)
}

/// Follows which of the wanted references a node lacks. It reads each new record once, and asks
/// the ledger about an image only if its reference is not on the disk.
#[derive(Default)]
pub(super) struct MissingReferences {
    /// The records up to this head have been read.
    head: ChainHead,
    /// [`Ledger::erasures`] when `missing` was checked.
    erasures: u64,
    /// The digests of the other marked images. The ledger may no longer want some of them.
    unchecked: BTreeSet<Digest>,
    missing: Ids,
}

impl MissingReferences {
    /// Returns the references that `ledger` wants, and that are not `held`.
    pub fn update(
        &mut self,
        ledger: &Ledger,
        index: &ImageIndex,
        held: &BTreeSet<Digest>,
    ) -> Result<Ids, StoreError> {
        let erasures = ledger.erasures()?;
        let outdated = if erasures == self.erasures { held } else { &*self.missing };
        for id in self.missing.intersection(outdated).copied().collect_vec() {
            self.check_again(id);
        }
        self.erasures = erasures;
        self.read_new_copies(ledger, index)?;
        for digest in self.unchecked.difference(held).copied().collect_vec() {
            let id = current_id(ledger, digest)?;
            self.unchecked.remove(&digest);
            if held.contains(&id) {
                self.unchecked.insert(id);
            } else if is_wanted(ledger, id)? {
                Arc::make_mut(&mut self.missing).insert(id);
            }
        }
        Ok(Arc::clone(&self.missing))
    }

    fn check_again(&mut self, id: Digest) {
        Arc::make_mut(&mut self.missing).remove(&id);
        self.unchecked.insert(id);
    }

    fn read_new_copies(&mut self, ledger: &Ledger, index: &ImageIndex) -> Result<(), StoreError> {
        if index.head() == self.head {
            return Ok(());
        }
        let mut positions = index.copies_after(self.head.records).collect_vec();
        // After a start or a snapshot, the index spares most of the reading.
        if self.head.records == 0
            || positions.len() > index.first_copies().count()
            || !ledger.contains_head(self.head)?
        {
            positions.clear();
            for copy in index.first_copies() {
                match copy.sole_reference {
                    Some(id) => _ = self.unchecked.insert(id),
                    None => positions.push(copy.position),
                }
            }
        }
        for position in positions {
            self.add_copy(ledger, &ledger.at(position)?)?;
        }
        self.head = index.head();
        Ok(())
    }

    fn add_copy(&mut self, ledger: &Ledger, copy: &Record) -> Result<(), StoreError> {
        // A later copy may give the file of an old record its pixel digest, and so another id.
        if self.missing.contains(&copy.cover_sha256) {
            self.check_again(copy.cover_sha256);
        }
        self.unchecked.insert(match copy.pixel_digest() {
            Some(id) => id,
            None => current_id(ledger, copy.cover_sha256)?,
        });
        self.unchecked.extend(copy.parents().iter().map(|parent| parent.image));
        Ok(())
    }
}
