//! Reads this node's copy of the ledger. The functions block while they read the disk, so do not
//! call them on the Raft runtime.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use serde::Deserialize;
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{Recipient, Record, Title, WatermarkId};
use stegcluster_types::Digest;

use super::chain::{self, ChainHead};
use super::keys::range_end;
use super::state::LedgerState;
use super::{keys, test_runs};
use crate::store::{Column, Reader, Store, StoreError, decode, load, try_scan};
use crate::watermark_key::WatermarkKey;

/// One page of records, and the total record count.
pub type Page = (Vec<Record>, u64);

/// The part of a [`Watermark`](stegcluster_api::record::Watermark) that can name a person. It is
/// much faster to decode than a whole record.
#[derive(Debug, Deserialize)]
#[expect(missing_docs, reason = "`Watermark` describes the fields")]
pub struct CopyNames {
    pub id: WatermarkId,
    #[serde(rename = "for")]
    pub recipient: Option<Recipient>,
    pub title: Option<Title>,
}

/// A read-only handle to this node's replica of the ledger. Cheap to clone.
#[derive(Clone)]
pub struct Ledger {
    pub(super) store: Arc<dyn Store>,
}

impl Ledger {
    /// Creates a handle to the ledger in `store`.
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store }
    }

    /// Returns the record with this id.
    pub fn get(&self, id: &RecordId) -> Result<Option<Record>, StoreError> {
        self.read(|view, state| get(view, state.generation, id))
    }

    /// Returns the record of the stego image with this SHA-256. If several match, the lowest id
    /// wins.
    pub fn by_stego_digest(&self, digest: &Digest) -> Result<Option<Record>, StoreError> {
        self.by_prefix(|generation| keys::digests(generation, digest))
    }

    /// Returns the record of the first index entry under `prefix`.
    fn by_prefix(&self, prefix: impl Fn(u32) -> Vec<u8>) -> Result<Option<Record>, StoreError> {
        self.read(|view, state| {
            Ok(indexed(view, state.generation, &prefix(state.generation), 1)?.pop())
        })
    }

    /// Returns up to `limit` records after the id `after`, ordered by id, and the total record
    /// count.
    pub fn page(&self, after: Option<&RecordId>, limit: usize) -> Result<Page, StoreError> {
        self.read(|view, state| {
            let mut from = keys::records(state.generation);
            let to = range_end(&from);
            if let Some(after) = after {
                from = keys::record(state.generation, after);
                // Appending a zero byte makes the lower bound exclusive.
                from.push(0);
            }
            let mut records = Vec::new();
            try_scan(view, Column::Ledger, &from, &to, &mut |_, json| {
                records.push(decode("a record", json)?);
                let is_full = records.len() >= limit;
                Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            Ok((records, state.head.records))
        })
    }

    /// Calls `visit` with the record's id and the names of each marked copy, ordered by id. Returns
    /// the head of the hash chain at that moment.
    pub fn scan_names(
        &self,
        visit: &mut dyn FnMut(RecordId, CopyNames),
    ) -> Result<ChainHead, StoreError> {
        #[derive(Deserialize)]
        struct NamesOfRecord {
            id: RecordId,
            mark: Option<CopyNames>,
        }
        self.read(|view, state| {
            let from = keys::records(state.generation);
            try_scan(view, Column::Ledger, &from, &range_end(&from), &mut |_, json| {
                if let NamesOfRecord { id, mark: Some(names) } = decode("a record", json)? {
                    visit(id, names);
                }
                Ok(ControlFlow::Continue(()))
            })?;
            Ok(state.head)
        })
    }

    /// Returns the head of the hash chain.
    pub fn head(&self) -> Result<ChainHead, StoreError> {
        Ok(LedgerState::load(&*self.store)?.head)
    }

    /// Returns a number that changes with each erasure.
    pub fn erasures(&self) -> Result<u64, StoreError> {
        Ok(LedgerState::load(&*self.store)?.erasures)
    }

    /// Returns true if `head` is the head of the hash chain, or once was.
    pub fn contains_head(&self, head: ChainHead) -> Result<bool, StoreError> {
        self.read(|view, state| {
            Ok(chain::head_at(view, state.generation, head.records)? == Some(head))
        })
    }

    /// Returns the record `id` of the test run `run`, if there is one.
    pub fn test_record(&self, run: &RecordId, id: &RecordId) -> Result<Option<Record>, StoreError> {
        self.read(|view, state| test_runs::get(view, state.generation, run, id))
    }

    /// Returns up to `limit` records of a test run after the id `after`, ordered by id.
    pub fn test_records(
        &self,
        run: &RecordId,
        after: Option<&RecordId>,
        limit: usize,
    ) -> Result<Vec<Record>, StoreError> {
        self.read(|view, state| test_runs::page(view, state.generation, run, after, limit))
    }

    /// Returns the number of records of each test run.
    pub fn test_runs(&self) -> Result<BTreeMap<RecordId, u64>, StoreError> {
        self.read(|view, state| test_runs::counts(view, state.generation))
    }

    /// Returns true if somebody could now join with an invitation.
    pub fn has_open_invitation(&self) -> Result<bool, StoreError> {
        let table = LedgerState::load(&*self.store)?.members;
        Ok(table.is_some_and(|table| table.has_open_invitation()))
    }

    /// Returns the watermark keys. New watermarks use the first one.
    pub fn watermark_keys(&self) -> Result<Vec<WatermarkKey>, StoreError> {
        Ok(LedgerState::load(&*self.store)?.watermark_keys)
    }

    /// Returns the record at this position of the hash chain, counted from 1.
    pub fn at(&self, position: u64) -> Result<Record, StoreError> {
        self.read(|view, state| Ok(record_at(view, state.generation, position)?.1))
    }

    /// Returns the record with this watermark.
    pub fn by_watermark(&self, watermark: WatermarkId) -> Result<Option<Record>, StoreError> {
        self.by_prefix(|generation| keys::watermark_prefix(generation, watermark))
    }

    /// Returns true if the ledger has the record of a marked copy.
    pub fn has_copies(&self) -> Result<bool, StoreError> {
        self.read(|view, state| {
            let prefix = keys::watermarks(state.generation);
            let mut has_copies = false;
            try_scan(view, Column::Ledger, &prefix, &range_end(&prefix), &mut |_, _| {
                has_copies = true;
                Ok(ControlFlow::Break(()))
            })?;
            Ok(has_copies)
        })
    }

    /// Returns the active key, and each retired key that marked a recorded copy.
    pub fn keys_in_use(&self) -> Result<Vec<WatermarkKey>, StoreError> {
        self.read(|view, state| {
            let mut all = state.watermark_keys.iter().cloned();
            let mut in_use = Vec::from_iter(all.next());
            for retired in all {
                let uses = keys::key_uses(state.generation, retired.id());
                if !indexed(view, state.generation, &uses, 1)?.is_empty() {
                    in_use.push(retired);
                }
            }
            Ok(in_use)
        })
    }

    /// Returns false if this cluster certainly made `record` itself.
    pub fn may_be_restored(&self, record: &Record) -> Result<bool, StoreError> {
        self.read(|_, state| Ok(Some(record.time_ms) <= state.restored_until_ms))
    }

    /// Runs `query` on a point-in-time view, so that a Raft snapshot cannot replace the ledger
    /// between two reads.
    pub(super) fn read<T>(
        &self,
        mut query: impl FnMut(&dyn Reader, &LedgerState) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut result = None;
        self.store.view(&mut |view| {
            let state = LedgerState::load(view)?;
            result = Some(query(view, &state)?);
            Ok(())
        })?;
        result.ok_or_else(|| StoreError::Io("the store did not open a view".into()))
    }
}

/// Returns the records of the first `limit` index keys that consist of `prefix` and a record id.
pub(super) fn indexed(
    reader: &dyn Reader,
    generation: u32,
    prefix: &[u8],
    limit: usize,
) -> Result<Vec<Record>, StoreError> {
    let mut ids = Vec::new();
    try_scan(reader, Column::Ledger, prefix, &range_end(prefix), &mut |key, _| {
        ids.push(parse_id(&key[prefix.len()..])?);
        Ok(if ids.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    ids.iter().filter_map(|id| get(reader, generation, id).transpose()).collect()
}

/// Reads the record id at the end of an index's key.
pub(super) fn parse_id(id: &[u8]) -> Result<RecordId, StoreError> {
    String::from_utf8_lossy(id).parse().map_err(corrupt_index)
}

pub(super) fn corrupt_index(cause: impl std::fmt::Display) -> StoreError {
    StoreError::corrupt("an index of the ledger", cause)
}

pub(super) fn get(
    reader: &dyn Reader,
    generation: u32,
    id: &RecordId,
) -> Result<Option<Record>, StoreError> {
    load(reader, Column::Ledger, &keys::record(generation, id), "a record")
}

/// Returns the record at this position of the chain, and the head after it.
pub(super) fn record_at(
    reader: &dyn Reader,
    generation: u32,
    position: u64,
) -> Result<(ChainHead, Record), StoreError> {
    let missing = || StoreError::corrupt("the ledger", format!("no record number {position}"));
    let link = reader.get(Column::Ledger, &keys::link(generation, position))?;
    let (hash, id) = chain::parse_link(&link.ok_or_else(missing)?)?;
    let record = get(reader, generation, &id)?.ok_or_else(missing)?;
    Ok((ChainHead { records: position, hash }, record))
}

/// Calls `visit` for every record, in the order of the chain, with the head after that record and
/// the record's stored JSON.
///
/// # Errors
/// The store failed, a record is missing, or the chain does not match the records.
pub fn scan_chain(
    reader: &dyn Reader,
    generation: u32,
    visit: &mut dyn FnMut(ChainHead, Vec<u8>) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let from = keys::links(generation);
    let mut head = ChainHead::default();
    try_scan(reader, Column::Ledger, &from, &range_end(&from), &mut |_, link| {
        let (hash, id) = chain::parse_link(link)?;
        let json = reader.get(Column::Ledger, &keys::record(generation, &id))?;
        let json =
            json.ok_or_else(|| StoreError::corrupt("the ledger", format!("no record {id}")))?;
        head = head.next(&decode("a record", &json)?);
        if head.hash != hash {
            let cause = format!("record {id} does not match the hash chain");
            return Err(StoreError::corrupt("the ledger", cause));
        }
        Ok(visit(head, json))
    })
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::records::record;

    use super::super::Command;
    use super::super::apply::tests::apply_all;
    use super::*;
    use crate::store::MemoryStore;

    #[test]
    fn pages_are_ordered_without_gaps_or_overlap() {
        let store = MemoryStore::default();
        let ids: Vec<String> = (0..25).map(|i| format!("r{i:02}")).collect();
        let commands = ids.iter().map(|id| Command::Put { record: record(id, id) }).collect();
        apply_all(&store, commands);
        let ledger = Ledger::new(Arc::new(store));
        let mut seen = Vec::new();
        let mut after = None;
        loop {
            let (page, total) = ledger.page(after.as_ref(), 10).unwrap();
            assert_eq!(total, 25);
            let Some(last) = page.last() else { break };
            after = Some(last.id.clone());
            seen.extend(page.into_iter().map(|record| record.id.to_string()));
        }
        assert_eq!(seen, ids);
    }
}
