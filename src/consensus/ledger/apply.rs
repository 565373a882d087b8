//! Applies commands to the ledger. Begin with [`Applier`]. The same commands give the same result
//! on every node, and a repeated command changes nothing. The changes are collected in a batch,
//! which the caller writes together with its position in the log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};

use super::chain::Head;
use super::{Command, Outcome, keys};
use crate::auth::MarkKey;
use crate::host::store::{
    Batch, Column, Reader, StoreError, decode, encode, load, prefix_end, try_scan,
};
use crate::ident::{InstanceUuid, NodeName, RaftId, RecordId};
use crate::record::{Method, Record};

/// The ledger's small state, kept under one key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerState {
    /// The generation of this node's current ledger: see `keys`. An import does not use the
    /// sender's generation.
    #[serde(default)]
    pub generation: u32,
    /// The end of the chain of records.
    pub head: Head,
    /// The next node number to give out.
    pub next_raft_id: RaftId,
    pub assigned: BTreeMap<InstanceUuid, Assignment>,
    /// Members that an operator removed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retired: BTreeSet<RaftId>,
    /// The version of the cluster's data formats. Every member can read them. 0 means version 1,
    /// which did not store this field.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub version: u32,
    /// The keys of invisible marks. New marks use the first one; the others came with backups, or
    /// from nodes that marked in solo mode before they knew a key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mark_keys: Vec<MarkKey>,
}

/// A restore adds no key to a ledger with this many, because each key makes tracing slower. The
/// ledger itself refuses no key: acknowledged copies may depend on it.
pub const MARK_KEYS_MAX: usize = 16;

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde gives a reference")]
fn is_zero(version: &u32) -> bool {
    *version == 0
}

/// A number given to a node's instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub raft_id: RaftId,
    pub name: NodeName,
}

const STATE_KEY: &[u8] = b"ledger/state";

impl LedgerState {
    /// # Errors
    /// The store failed, or its data is damaged.
    pub fn load(reader: &dyn Reader) -> Result<Self, StoreError> {
        Ok(load(reader, Column::Meta, STATE_KEY, "the ledger's state")?.unwrap_or_default())
    }

    pub fn save(&self, batch: &mut Batch) -> Result<(), StoreError> {
        batch.put_json(Column::Meta, STATE_KEY, "the ledger's state", self)
    }
}

/// Applies commands, and collects their changes in a batch.
pub struct Applier<'a> {
    reader: &'a dyn Reader,
    state: LedgerState,
    batch: Batch,
    /// The records of this batch, which `reader` does not show yet.
    fresh: BTreeMap<RecordId, Record>,
}

impl<'a> Applier<'a> {
    pub fn new(reader: &'a dyn Reader, state: LedgerState) -> Self {
        Self { reader, state, batch: Batch::default(), fresh: BTreeMap::new() }
    }

    /// # Errors
    /// This node's disk failed. A command that every node refuses is not an error but an
    /// [`Outcome`].
    pub fn apply(&mut self, command: Command) -> Result<Outcome, StoreError> {
        match command {
            Command::Put { record } => self.put(record),
            Command::Assign { name, instance, at_least, first } => {
                let taken = first
                    && self
                        .state
                        .assigned
                        .iter()
                        .any(|(other, given)| *other != instance && given.name == name);
                Ok(if taken { Outcome::Taken } else { self.assign(name, instance, at_least) })
            }
            Command::Retire { raft_id } => {
                self.state.retired.insert(raft_id);
                Ok(Outcome::Retired)
            }
            Command::Upgrade { version } => {
                self.state.version = self.state.version.max(version);
                Ok(Outcome::Nothing)
            }
            Command::KeepMarkKey { key, first } => {
                let keys = &mut self.state.mark_keys;
                if (!first || keys.is_empty()) && !keys.contains(&key) {
                    keys.push(key);
                }
                Ok(Outcome::Nothing)
            }
        }
    }

    /// Returns the batch, which includes the changed state, and the state itself.
    pub fn finish(mut self) -> Result<(Batch, LedgerState), StoreError> {
        self.state.save(&mut self.batch)?;
        Ok((self.batch, self.state))
    }

    fn put(&mut self, record: Record) -> Result<Outcome, StoreError> {
        let generation = self.state.generation;
        let existing = match self.fresh.get(&record.id) {
            Some(record) => Some(record.clone()),
            None => super::query::get(self.reader, generation, &record.id)?,
        };
        if let Some(record) = existing {
            return Ok(Outcome::Put { record, replayed: true });
        }
        let json = encode("a record", &record)?;
        self.state.head = put_record(&mut self.batch, generation, self.state.head, &record, json);
        self.fresh.insert(record.id.clone(), record.clone());
        Ok(Outcome::Put { record, replayed: false })
    }

    fn assign(&mut self, name: NodeName, instance: InstanceUuid, at_least: RaftId) -> Outcome {
        if let Some(assignment) = self.state.assigned.get(&instance) {
            return Outcome::Assigned { raft_id: assignment.raft_id };
        }
        let raft_id = self.state.next_raft_id.max(at_least);
        self.state.next_raft_id = RaftId(raft_id.0 + 1);
        self.state.assigned.insert(instance, Assignment { raft_id, name });
        Outcome::Assigned { raft_id }
    }
}

/// Adds a record to `batch`, with its link in the chain after `head` and its entries in the
/// indexes. `json` is the encoded record. Returns the new head.
pub(super) fn put_record(
    batch: &mut Batch,
    generation: u32,
    head: Head,
    record: &Record,
    json: Vec<u8>,
) -> Head {
    let head = head.next(&json);
    batch.put(Column::Ledger, keys::place(generation, head.records), head.to_link(&record.id));
    batch.put(Column::Ledger, keys::record(generation, &record.id), json);
    // Records without a picture do not belong in the index of pictures.
    if record.method != Method::None {
        let index = keys::digest(generation, &record.stego_sha256, &record.id);
        batch.put(Column::Ledger, index, Vec::new());
    }
    if let Some(looks) = &record.looks {
        batch.put(Column::Ledger, keys::looks(generation, looks, &record.id), Vec::new());
    }
    if let Some(mark) = &record.mark {
        batch.put(Column::Ledger, keys::mark(generation, mark.id, &record.id), Vec::new());
    }
    head
}

/// Returns the changes that build a new chain for a damaged ledger, in the order of the records'
/// ids. The old chain is useless, because some records may be lost.
///
/// # Errors
/// The store failed, or a record that is there cannot be read.
pub fn rechain(reader: &dyn Reader) -> Result<Batch, StoreError> {
    let mut state = LedgerState::load(reader)?;
    let mut batch = Batch::default();
    let places = keys::places(state.generation);
    batch.delete_range(Column::Ledger, places.clone(), end_of(&places));
    state.head = Head::default();
    let records = keys::records(state.generation);
    try_scan(reader, Column::Ledger, &records, &end_of(&records), &mut |_, json| {
        let record = decode("a record", json)?;
        state.head = put_record(&mut batch, state.generation, state.head, &record, json.to_vec());
        Ok(ControlFlow::Continue(()))
    })?;
    state.save(&mut batch)?;
    Ok(batch)
}

/// Returns the end of the range of keys that start with `prefix`.
pub(super) fn end_of(prefix: &[u8]) -> Vec<u8> {
    prefix_end(prefix).expect("our prefixes contain a letter, which is below 255")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::host::store::{Durability as Sync, MemoryStore, Store};
    use crate::record::{Digest, Durability};
    use uuid::Uuid;

    pub(crate) fn record(id: &str, content: &str) -> Record {
        Record {
            id: id.parse().unwrap(),
            time_ms: 1,
            node: "n1".parse().unwrap(),
            method: Method::Lsb,
            secret_bytes: 1,
            cover_bytes: 2,
            stego_bytes: 3,
            cover_sha256: Digest::of(b"cover"),
            stego_sha256: Digest::of(content.as_bytes()),
            durability: Durability::Quorum,
            by: None,
            looks: None,
            mark: None,
        }
    }

    pub(crate) fn apply_all(store: &dyn Store, commands: Vec<Command>) -> Vec<Outcome> {
        let mut applier = Applier::new(store, LedgerState::load(store).unwrap());
        let outcomes = commands.into_iter().map(|c| applier.apply(c).unwrap()).collect();
        let (batch, _) = applier.finish().unwrap();
        store.write(batch, Sync::Synced).unwrap();
        outcomes
    }

    #[test]
    fn a_record_is_entered_once_within_and_across_batches() {
        let store = MemoryStore::default();
        let first = record("a", "first");
        let other = record("a", "other");
        let put = |record: &Record| Command::Put { record: record.clone() };
        let outcomes = apply_all(&store, vec![put(&first), put(&other)]);
        assert_eq!(outcomes[0], Outcome::Put { record: first.clone(), replayed: false });
        assert_eq!(outcomes[1], Outcome::Put { record: first.clone(), replayed: true });
        let outcomes = apply_all(&store, vec![put(&other)]);
        assert_eq!(outcomes[0], Outcome::Put { record: first.clone(), replayed: true });
        assert_eq!(LedgerState::load(&store).unwrap().head.records, 1);
        let ledger = super::super::query::Ledger::new(std::sync::Arc::new(store));
        assert_eq!(ledger.get(&first.id).unwrap(), Some(first.clone()));
        assert_eq!(ledger.by_stego_digest(&first.stego_sha256).unwrap(), Some(first));
        assert_eq!(ledger.by_stego_digest(&other.stego_sha256).unwrap(), None);
    }

    #[test]
    fn numbers_are_never_given_twice() {
        let store = MemoryStore::default();
        let assign = |instance: u128, at_least: u64| Command::Assign {
            name: "n4".parse().unwrap(),
            instance: InstanceUuid(Uuid::from_u128(instance)),
            at_least: RaftId(at_least),
            first: instance == 3,
        };
        let outcomes = apply_all(&store, vec![assign(1, 4), assign(2, 4), assign(1, 9)]);
        let ids: Vec<_> = outcomes
            .iter()
            .map(|outcome| match outcome {
                Outcome::Assigned { raft_id } => raft_id.0,
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(ids, [4, 5, 4]);
    }
}
