//! A merged read view of the ledger and the journal.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{Record, WatermarkId};
use stegcluster_platform::auth::WatermarkKey;
use stegcluster_types::{Digest, PdqHash};

use super::journal::Journal;
use crate::ledger::query::Ledger;
use crate::store::StoreError;

/// How many journal entries are copied at a time. Copying holds a lock that the log writer needs.
const JOURNAL_PAGE_SIZE: usize = 1000;

/// All records that this node knows. The methods block on the disk, so do not call them on the Raft
/// runtime.
///
/// Reads check the journal first. An entry leaves the journal only after it is applied to the local
/// ledger, so a concurrent drain cannot cause a miss. If both have an id, the ledger wins.
#[derive(Clone)]
pub struct KnownRecords {
    ledger: Ledger,
    journal: Option<Journal>,
}

impl KnownRecords {
    /// Creates a view of `ledger` and, if given, `journal`.
    pub fn new(ledger: Ledger, journal: Option<Journal>) -> Self {
        let journal = journal.filter(|journal| journal.size().records > 0);
        Self { ledger, journal }
    }

    /// Returns the record with this id.
    ///
    /// # Errors
    /// The store failed, or a record is corrupt.
    pub fn get(&self, id: &RecordId) -> Result<Option<Record>, StoreError> {
        let pending = self.journal.as_ref().and_then(|journal| journal.get(id));
        Ok(self.ledger.get(id)?.or(pending))
    }

    /// Returns the first record (by id) of the image with this digest.
    ///
    /// # Errors
    /// The store failed, or a record is corrupt.
    pub fn by_stego_digest(&self, digest: &Digest) -> Result<Option<Record>, StoreError> {
        let pending = self.journal.as_ref().and_then(|journal| journal.by_stego_digest(digest));
        let committed = self.ledger.by_stego_digest(digest)?;
        // If both have the same id, `min_by` takes the first one, which is the ledger's.
        Ok(committed.into_iter().chain(pending).min_by(|a, b| a.id.cmp(&b.id)))
    }

    /// Returns the watermark keys. New watermarks use the first one.
    ///
    /// # Errors
    /// The store failed.
    pub fn watermark_keys(&self) -> Result<Vec<WatermarkKey>, StoreError> {
        let mut keys = self.ledger.watermark_keys()?;
        let own = self.journal.as_ref().and_then(Journal::watermark_key);
        keys.extend(own.filter(|own| !keys.contains(own)).cloned());
        Ok(keys)
    }

    /// Returns the active key, and each retired key that marked a recorded copy.
    ///
    /// # Errors
    /// The store failed, or a record is corrupt.
    pub fn keys_in_use(&self) -> Result<Vec<WatermarkKey>, StoreError> {
        let mut keys = self.watermark_keys()?;
        if keys.len() > 1 {
            let ids: Vec<_> = keys.iter().map(WatermarkKey::id).collect();
            let mut used: BTreeSet<_> =
                self.pending().filter_map(|it| Some(it.mark?.key)).collect();
            used.extend(self.ledger.used_keys(&ids)?);
            keys.retain(|key| key.id() == ids[0] || used.contains(&key.id()));
        }
        Ok(keys)
    }

    /// Returns the ledger without the journal.
    pub fn committed(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the ids of all watermarks.
    ///
    /// # Errors
    /// The store failed, or its index is corrupt.
    pub fn watermarks(&self) -> Result<Vec<WatermarkId>, StoreError> {
        let pending = self.pending().filter_map(|record| Some(record.mark?.id));
        let mut watermarks: Vec<WatermarkId> = pending.collect();
        watermarks.extend(self.ledger.watermarks()?);
        Ok(watermarks)
    }

    /// Returns the record with this watermark.
    ///
    /// # Errors
    /// The store failed, or a record is corrupt.
    pub fn by_watermark(&self, id: WatermarkId) -> Result<Option<Record>, StoreError> {
        let matches = |record: &Record| record.mark.as_ref().is_some_and(|mark| mark.id == id);
        let pending = self.pending().find(matches);
        // Only a forged record can have the watermark of a different journal entry.
        let agrees = |record: &Record| pending.as_ref().is_none_or(|it| it.is_same_embed(record));
        Ok(self.ledger.by_watermark(id)?.filter(agrees).or(pending))
    }

    /// Returns up to `limit` records with a similar perceptual hash, nearest first. `distance`
    /// returns `None` to exclude a hash.
    ///
    /// # Errors
    /// The store failed, or a record is corrupt.
    pub fn similar(
        &self,
        distance: &dyn Fn(&PdqHash) -> Option<u32>,
        limit: usize,
    ) -> Result<Vec<Record>, StoreError> {
        let with_distance = |record: Record| Some((distance(&record.pdq?)?, record.id));
        let mut found: Vec<_> = self.pending().filter_map(with_distance).collect();
        found.extend(self.ledger.similar(distance)?);
        // Break ties by newest first: generated ids increase with time.
        found.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| b.1.cmp(&a.1)));
        found.dedup();
        let records = found.iter().take(limit).map(|(_, id)| self.get(id));
        records.filter_map(Result::transpose).collect()
    }

    /// Returns the records in the journal, in order of id. The ledger may have some of them too.
    pub fn pending(&self) -> impl Iterator<Item = Record> {
        let mut after: Option<RecordId> = None;
        let pages = std::iter::from_fn(move || {
            let page = self.journal.as_ref()?.page(after.as_ref(), JOURNAL_PAGE_SIZE);
            after = Some(page.last()?.id.clone());
            Some(page)
        });
        pages.flatten()
    }

    /// Like [`Ledger::list`], but includes the journal, which has no index and is scanned.
    ///
    /// # Errors
    /// The store failed, or a record is corrupt.
    pub fn list(
        &self,
        filter: &RecordFilter,
        after: Option<&Record>,
        limit: usize,
    ) -> Result<Vec<Record>, StoreError> {
        let position = |record: &Record| Reverse((record.time_ms, record.id.clone()));
        let start = after.map(position);
        let mut merged = BTreeMap::new();
        for record in self.pending().filter(|record| filter.matches(record)) {
            if Some(position(&record)) > start && self.ledger.get(&record.id)?.is_none() {
                merged.insert(position(&record), record);
                if merged.len() > limit {
                    merged.pop_last();
                }
            }
        }
        // A record that was drained meanwhile replaces its journal entry.
        let committed = self.ledger.list(filter, after, limit)?;
        merged.extend(committed.into_iter().map(|record| (position(&record), record)));
        Ok(merged.into_values().take(limit).collect())
    }

    /// Returns the number of records, without test records.
    ///
    /// # Errors
    /// The store failed, or a record is corrupt.
    pub fn count(&self) -> Result<u64, StoreError> {
        let mut only_pending = 0;
        for record in self.pending() {
            only_pending += u64::from(self.ledger.get(&record.id)?.is_none());
        }
        Ok(self.ledger.head()?.records + only_pending)
    }
}
