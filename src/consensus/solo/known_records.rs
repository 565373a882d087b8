//! Reads the ledger and the journal together, as all records that this node knows.

use std::collections::BTreeMap;

use super::journal::Journal;
use crate::auth::MarkKey;
use crate::consensus::ledger::query::Ledger;
use crate::host::store::StoreError;
use crate::ident::RecordId;
use crate::record::{Digest, Fingerprint, MarkId, Record};

/// How many journal entries are copied at a time. A full journal is large, and the log's writer may
/// have to wait while entries are copied.
const WAITING_PAGE: usize = 1000;

/// All records that this node knows. The methods block on the disk, so do not call them on the Raft
/// runtime.
///
/// The journal is always read before the ledger. An entry is deleted from the journal only after
/// this node's copy of the ledger has it, so every record is found in at least one of the two. If
/// both have an id, the ledger's record counts.
#[derive(Clone)]
pub struct KnownRecords {
    ledger: Ledger,
    journal: Option<Journal>,
}

impl KnownRecords {
    /// Without a journal, this reads the ledger alone.
    pub fn new(ledger: Ledger, journal: Option<Journal>) -> Self {
        let journal = journal.filter(|journal| journal.size().records > 0);
        Self { ledger, journal }
    }

    /// # Errors
    /// The store failed, or the data of a record is damaged.
    pub fn get(&self, id: &RecordId) -> Result<Option<Record>, StoreError> {
        let waiting = self.journal.as_ref().and_then(|journal| journal.get(id));
        Ok(self.ledger.get(id)?.or(waiting))
    }

    /// Returns the first record (by id) of the picture with this digest.
    ///
    /// # Errors
    /// The store failed, or the data of a record is damaged.
    pub fn by_stego_digest(&self, digest: &Digest) -> Result<Option<Record>, StoreError> {
        let waiting = self.journal.as_ref().and_then(|journal| journal.by_stego_digest(digest));
        let entered = self.ledger.by_stego_digest(digest)?;
        // If both have the same id, `min_by` takes the first one, which is the ledger's.
        Ok(entered.into_iter().chain(waiting).min_by(|a, b| a.id.cmp(&b.id)))
    }

    /// Returns the keys of invisible marks. New marks use the first one.
    ///
    /// # Errors
    /// The store failed.
    pub fn mark_keys(&self) -> Result<Vec<MarkKey>, StoreError> {
        let mut keys = self.ledger.mark_keys()?;
        let own = self.journal.as_ref().and_then(Journal::mark_key);
        keys.extend(own.filter(|own| !keys.contains(own)).cloned());
        Ok(keys)
    }

    /// Returns the ids of all invisible marks.
    ///
    /// # Errors
    /// The store failed, or its index is damaged.
    pub fn marks(&self) -> Result<Vec<MarkId>, StoreError> {
        let waiting = self.waiting().filter_map(|record| Some(record.mark?.id));
        let mut marks: Vec<MarkId> = waiting.collect();
        marks.extend(self.ledger.marks()?);
        Ok(marks)
    }

    /// # Errors
    /// The store failed, or the data of a record is damaged.
    pub fn by_mark(&self, id: MarkId) -> Result<Option<Record>, StoreError> {
        let has = |record: &Record| record.mark.as_ref().is_some_and(|mark| mark.id == id);
        let waiting = self.waiting().find(has);
        Ok(self.ledger.by_mark(id)?.or(waiting))
    }

    /// Returns up to `limit` records whose fingerprints `distance` accepts, the nearest first.
    ///
    /// # Errors
    /// The store failed, or the data of a record is damaged.
    pub fn alike(
        &self,
        distance: &dyn Fn(&Fingerprint) -> Option<u32>,
        limit: usize,
    ) -> Result<Vec<Record>, StoreError> {
        let of_waiting = |record: Record| Some((distance(&record.looks?)?, record.id));
        let mut found: Vec<_> = self.waiting().filter_map(of_waiting).collect();
        found.extend(self.ledger.alike(distance)?);
        // Newer ids are greater, if the service made them.
        found.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| b.1.cmp(&a.1)));
        found.dedup();
        let records = found.iter().take(limit).map(|(_, id)| self.get(id));
        records.filter_map(Result::transpose).collect()
    }

    /// Returns the records in the journal, in order of id. The ledger may have some of them too.
    fn waiting(&self) -> impl Iterator<Item = Record> {
        let mut after: Option<RecordId> = None;
        let pages = std::iter::from_fn(move || {
            let page = self.journal.as_ref()?.page(after.as_ref(), WAITING_PAGE);
            after = Some(page.last()?.id.clone());
            Some(page)
        });
        pages.flatten()
    }

    /// Returns up to `limit` records with ids greater than `after`, in order of id, and the number
    /// of all records.
    ///
    /// # Errors
    /// The store failed, or the data of a record is damaged.
    pub fn page(
        &self,
        after: Option<&RecordId>,
        limit: usize,
    ) -> Result<(Vec<Record>, u64), StoreError> {
        let Some(journal) = &self.journal else { return self.ledger.page(after, limit) };
        let waiting = journal.page(after, limit);
        let mut only_waiting = 0;
        for record in self.waiting() {
            only_waiting += u64::from(self.ledger.get(&record.id)?.is_none());
        }
        let (entered, total) = self.ledger.page(after, limit)?;
        let by_id = waiting.into_iter().chain(entered).map(|record| (record.id.clone(), record));
        // If both have the same id, the map keeps the later record, which is the ledger's.
        let merged: BTreeMap<_, _> = by_id.collect();
        Ok((merged.into_values().take(limit).collect(), total + only_waiting))
    }
}
