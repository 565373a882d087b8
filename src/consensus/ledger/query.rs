//! Reads this node's copy of the ledger. Begin with [`Ledger`]. The functions block while they read
//! the disk, so do not call them on the Raft runtime.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::apply::{LedgerState, end_of};
use super::chain::{self, Head};
use super::keys;
use crate::auth::{ClusterSecret, MarkKey};
use crate::host::store::{Column, Reader, Store, StoreError, decode, load, try_scan};
use crate::ident::{NodeName, RaftId, RecordId};
use crate::record::{Digest, Fingerprint, MarkId, Record};

/// A node's copy of the ledger, for reading. Cheap to clone.
#[derive(Clone)]
pub struct Ledger {
    store: Arc<dyn Store>,
}

impl Ledger {
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store }
    }

    /// # Errors
    /// The store failed, or a record in it is damaged.
    pub fn get(&self, id: &RecordId) -> Result<Option<Record>, StoreError> {
        self.read(|view, state| get(view, state.generation, id))
    }

    /// Returns the record of the picture with this digest. If there are several, returns the one
    /// with the first id.
    ///
    /// # Errors
    /// The store failed, or a record in it is damaged.
    pub fn by_stego_digest(&self, digest: &Digest) -> Result<Option<Record>, StoreError> {
        self.by_prefix(|generation| keys::digests(generation, digest))
    }

    /// Returns the first record whose id follows `prefix` in an index.
    fn by_prefix(&self, prefix: impl Fn(u32) -> Vec<u8>) -> Result<Option<Record>, StoreError> {
        self.read(|view, state| {
            let (prefix, mut id) = (prefix(state.generation), None);
            view.scan(Column::Ledger, &prefix, &end_of(&prefix), &mut |key, _| {
                id = Some(key[prefix.len()..].to_vec());
                ControlFlow::Break(())
            })?;
            id.map_or(Ok(None), |id| get(view, state.generation, &parsed(&id)?))
        })
    }

    /// Returns up to `limit` records with ids greater than `after`, in order of id, and the number
    /// of all records at the same moment.
    ///
    /// # Errors
    /// The store failed, or a record in it is damaged.
    pub fn page(
        &self,
        after: Option<&RecordId>,
        limit: usize,
    ) -> Result<(Vec<Record>, u64), StoreError> {
        self.read(|view, state| {
            let mut from = keys::records(state.generation);
            let to = end_of(&from);
            if let Some(after) = after {
                from = keys::record(state.generation, after);
                // A zero byte at the end gives the smallest key that is greater than that of
                // `after`.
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

    /// Returns the end of the chain of records.
    ///
    /// # Errors
    /// The store failed.
    pub fn head(&self) -> Result<Head, StoreError> {
        Ok(LedgerState::load(&*self.store)?.head)
    }

    /// Returns the version of the cluster's data formats. Every member can read them.
    ///
    /// # Errors
    /// The store failed.
    pub fn version(&self) -> Result<u32, StoreError> {
        self.read(|_, state| Ok(state.version.max(1)))
    }

    /// Returns the numbers of all nodes that joined after the founders, with their names, and the
    /// numbers of removed members.
    ///
    /// # Errors
    /// The store failed.
    pub fn numbers(&self) -> Result<(BTreeMap<RaftId, NodeName>, BTreeSet<RaftId>), StoreError> {
        let LedgerState { assigned, retired, .. } = LedgerState::load(&*self.store)?;
        let given = assigned.into_values().map(|given| (given.raft_id, given.name)).collect();
        Ok((given, retired))
    }

    /// Returns the keys of invisible marks. New marks use the first one.
    ///
    /// # Errors
    /// The store failed.
    pub fn mark_keys(&self) -> Result<Vec<MarkKey>, StoreError> {
        Ok(LedgerState::load(&*self.store)?.mark_keys)
    }

    /// Returns the ids of all invisible marks.
    ///
    /// # Errors
    /// The store failed, or the index is damaged.
    pub fn marks(&self) -> Result<Vec<MarkId>, StoreError> {
        let mut marks = Vec::new();
        self.each_key(keys::marks, |mark, _| {
            marks.push(MarkId(u64::from_be_bytes(mark)));
            Ok(())
        })?;
        Ok(marks)
    }

    /// # Errors
    /// The store failed, or a record in it is damaged.
    pub fn by_mark(&self, mark: MarkId) -> Result<Option<Record>, StoreError> {
        self.by_prefix(|generation| keys::marked(generation, mark))
    }

    /// Returns the ids of all records whose fingerprints `distance` accepts, with their distances.
    ///
    /// # Errors
    /// The store failed, or the index is damaged.
    pub fn alike(
        &self,
        distance: &dyn Fn(&Fingerprint) -> Option<u32>,
    ) -> Result<Vec<(u32, RecordId)>, StoreError> {
        let mut found = Vec::new();
        self.each_key(keys::all_looks, |looks, id| {
            if let Some(distance) = distance(&Fingerprint(Digest(looks))) {
                found.push((distance, parsed(id)?));
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Reads an index whose keys have `N` bytes and a record id after their prefix.
    fn each_key<const N: usize>(
        &self,
        prefix: fn(u32) -> Vec<u8>,
        mut visit: impl FnMut([u8; N], &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.store.view(&mut |view| {
            let prefix = prefix(LedgerState::load(view)?.generation);
            try_scan(view, Column::Ledger, &prefix, &end_of(&prefix), &mut |key, _| {
                let entry = key[prefix.len()..].split_first_chunk::<N>();
                let (found, id) = entry.ok_or_else(|| damaged_index("a key is too short"))?;
                visit(*found, id)?;
                Ok(ControlFlow::Continue(()))
            })
        })
    }

    /// Passes the whole ledger, as it is now, to `give` in the format of [`super::transfer`]. Stops
    /// when `give` returns false. `secret` seals the keys of marks.
    ///
    /// # Errors
    /// The store failed, or a record in it is damaged.
    pub fn back_up(
        &self,
        secret: Option<&ClusterSecret>,
        give: &mut dyn FnMut(Vec<u8>) -> bool,
    ) -> Result<(), StoreError> {
        self.store.view(&mut |view| super::export::back_up(view, secret, give))
    }

    /// Runs `query` on a view that later writes do not change: the generation must stay the same
    /// between two reads.
    fn read<T>(
        &self,
        query: impl Fn(&dyn Reader, &LedgerState) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut answer = None;
        self.store.view(&mut |view| {
            let state = LedgerState::load(view)?;
            answer = Some(query(view, &state)?);
            Ok(())
        })?;
        answer.ok_or_else(|| StoreError::Io("the store did not open a view".into()))
    }
}

/// Reads the record id at the end of an index's key.
fn parsed(id: &[u8]) -> Result<RecordId, StoreError> {
    String::from_utf8_lossy(id).parse().map_err(damaged_index)
}

fn damaged_index(cause: impl std::fmt::Display) -> StoreError {
    StoreError::corrupt("an index of the ledger", cause)
}

pub(super) fn get(
    reader: &dyn Reader,
    generation: u32,
    id: &RecordId,
) -> Result<Option<Record>, StoreError> {
    load(reader, Column::Ledger, &keys::record(generation, id), "a record")
}

/// Calls `visit` for every record, in the order of the chain, with the head after that record and
/// the record's stored JSON.
///
/// # Errors
/// The store failed, a record is missing, or the chain does not match the records.
pub fn each_link(
    reader: &dyn Reader,
    generation: u32,
    visit: &mut dyn FnMut(Head, Vec<u8>) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let from = keys::places(generation);
    let mut head = Head::default();
    try_scan(reader, Column::Ledger, &from, &end_of(&from), &mut |_, link| {
        let (hash, id) = chain::read_link(link)?;
        let json = reader.get(Column::Ledger, &keys::record(generation, &id))?;
        let json =
            json.ok_or_else(|| StoreError::corrupt("the ledger", format!("no record {id}")))?;
        head = head.next(&json);
        if head.hash != hash {
            let cause = format!("record {id} is not the one that was entered");
            return Err(StoreError::corrupt("the ledger", cause));
        }
        Ok(visit(head, json))
    })
}

#[cfg(test)]
mod tests {
    use super::super::Command;
    use super::super::apply::tests::{apply_all, record};
    use super::*;
    use crate::host::store::MemoryStore;

    #[test]
    fn pages_are_in_order_and_meet_without_overlap() {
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
