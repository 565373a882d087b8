//! Applies commands to the ledger, deterministically and idempotently. [`Applier`] collects the
//! changes in a batch, which the caller writes together with the applied log position.

use std::collections::{BTreeMap, BTreeSet};

use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{Record, Watermark, WatermarkId};

use super::chain::{ChainHead, encode_link};
use super::state::LedgerState;
use super::test_runs::TestRunChanges;
use super::{Command, Outcome, keys, query};
use crate::store::{Batch, Column, Reader, StoreError, encode};
use crate::watermark_key::WatermarkKey;

/// Applies commands, and collects their changes in a batch.
pub struct Applier<'a> {
    pub(super) reader: &'a dyn Reader,
    pub(super) state: LedgerState,
    batch: Batch,
    /// The records of this batch, which `reader` does not show yet.
    pub(super) pending: BTreeMap<RecordId, Record>,
    test_runs: TestRunChanges,
}

impl<'a> Applier<'a> {
    /// Starts a batch. `state` must be the current state of `reader`.
    pub fn new(reader: &'a dyn Reader, state: LedgerState) -> Self {
        Self {
            reader,
            state,
            batch: Batch::default(),
            pending: BTreeMap::new(),
            test_runs: TestRunChanges::default(),
        }
    }

    /// Applies one command to the batch.
    ///
    /// # Errors
    /// The store failed. A rejected command is not an error: its [`Outcome`] reports that.
    pub fn apply(&mut self, command: Command) -> Result<Outcome, StoreError> {
        match command {
            Command::Put { record } => self.put(record),
            Command::Restore { record } => self.restore(record),
            Command::EndTestRun { run } => {
                self.test_runs.end(self.reader, self.state.generation, run)
            }
            Command::ChangeMembership { name, expected, change } => {
                if let Some(table) = &mut self.state.members {
                    table.apply(name, expected, change);
                }
                Ok(Outcome::Membership)
            }
            Command::RaiseFormat { version, members } => {
                if version > self.state.version {
                    // The proposal may be based on an older table.
                    let members = self.state.members.take().unwrap_or(members);
                    self.state.raise_format(version, members);
                }
                Ok(Outcome::Membership)
            }
            Command::AddWatermarkKey { key } => {
                if !self.state.watermark_keys.contains(&key) {
                    self.state.watermark_keys.push(key);
                }
                Ok(Outcome::Empty)
            }
            Command::RotateWatermarkKey { key, replaces } => {
                let keys = &mut self.state.watermark_keys;
                if keys.first().map(WatermarkKey::id) == replaces && !keys.contains(&key) {
                    keys.insert(0, key);
                }
                Ok(Outcome::Empty)
            }
        }
    }

    /// Returns the batch to write and the new state, which the batch also saves.
    pub fn finish(mut self) -> Result<(Batch, LedgerState), StoreError> {
        self.test_runs.flush(self.reader, self.state.generation, &mut self.batch)?;
        self.state.save(&mut self.batch)?;
        Ok((self.batch, self.state))
    }

    pub(super) fn put(&mut self, record: Record) -> Result<Outcome, StoreError> {
        let generation = self.state.generation;
        if let Some(run) = record.test_run.clone() {
            return self.test_runs.put(self.reader, generation, run, record);
        }
        if let Some(stored) = self.get(&record.id)? {
            // A retry that raced with the erasure has put the name back into the log.
            let is_erased = stored.mark.as_ref().is_some_and(Watermark::has_erased_field);
            self.state.erasures +=
                u64::from(is_erased && record.mark.is_some() && record.by == stored.by);
            return Ok(Outcome::Put { record: stored, replayed: true });
        }
        if let Some(erasure) = &record.erasure {
            self.erase(&erasure.recipients, Watermark::erase_recipient)?;
            self.erase(&erasure.titles, Watermark::erase_title)?;
            self.state.erasures += 1;
        }
        let json = encode("a record", &record)?;
        self.state.head = put_record(&mut self.batch, generation, self.state.head, &record, json);
        self.pending.insert(record.id.clone(), record.clone());
        Ok(Outcome::Put { record, replayed: false })
    }

    /// Returns the record with this id, including the changes of this batch.
    fn get(&self, id: &RecordId) -> Result<Option<Record>, StoreError> {
        match self.pending.get(id) {
            Some(record) => Ok(Some(record.clone())),
            None => query::get(self.reader, self.state.generation, id),
        }
    }

    /// Erases one field in the records of these watermarks, and the index entries derived from it.
    fn erase(
        &mut self,
        watermarks: &[WatermarkId],
        field: fn(&mut Watermark),
    ) -> Result<(), StoreError> {
        let generation = self.state.generation;
        let is_listed =
            |it: &&Record| it.mark.as_ref().is_some_and(|it| watermarks.contains(&it.id));
        let mut ids: BTreeSet<_> =
            self.pending.values().filter(is_listed).map(|it| it.id.clone()).collect();
        for watermark in watermarks {
            let prefix = keys::watermark_prefix(generation, *watermark);
            let stored = query::indexed(self.reader, generation, &prefix, usize::MAX)?;
            ids.extend(stored.into_iter().map(|record| record.id));
        }
        for id in &ids {
            let Some(mut record) = self.get(id)? else { continue };
            let before = keys::indexes(generation, &record);
            record.mark.iter_mut().for_each(field);
            let after = keys::indexes(generation, &record);
            for index in before.into_iter().filter(|index| !after.contains(index)) {
                self.batch.delete(Column::Ledger, index);
            }
            self.batch.put_json(
                Column::Ledger,
                keys::record(generation, id),
                "a record",
                &record,
            )?;
            self.pending.insert(id.clone(), record);
        }
        Ok(())
    }
}

/// Adds a record, its hash chain link and its index entries to `batch`. `json` is the encoded
/// record. Returns the new head.
pub(super) fn put_record(
    batch: &mut Batch,
    generation: u32,
    head: ChainHead,
    record: &Record,
    json: Vec<u8>,
) -> ChainHead {
    let head = head.next(record);
    batch.put(Column::Ledger, keys::link(generation, head.records), encode_link(head, &record.id));
    batch.put(Column::Ledger, keys::record(generation, &record.id), json);
    for index in keys::indexes(generation, record) {
        batch.put(Column::Ledger, index, Vec::new());
    }
    head
}

#[cfg(test)]
pub(crate) mod tests {
    use stegcluster_api::record::Parent;
    use stegcluster_fixtures::records::{child_record, mark_record, record};

    use super::*;
    use crate::store::{MemoryStore, Store, WriteDurability};

    #[test]
    fn parents_are_validated_and_covered_by_the_chain() {
        let parent = mark_record("a", "anna");
        assert!(!serde_json::to_string(&parent).unwrap().contains("parents"));
        let child = child_record("b", "bob", &parent);
        assert_eq!((child.validate(), child.redacted().parents()), (Ok(()), child.parents()));
        let edited = |edit: fn(&mut Watermark)| {
            let mut edited = child.clone();
            edited.mark.iter_mut().for_each(edit);
            edited
        };
        let head = |record: &Record| ChainHead::default().next(record);
        assert_ne!(head(&edited(|mark| mark.parents[0].corners[0][0] = 1)), head(&child));
        assert!(edited(|mark| mark.parents[0].id = mark.id).validate().is_err());
        let many = edited(|mark| mark.parents = mark.parents.repeat(Parent::COUNT_MAX + 1));
        assert!(many.validate().is_err());
    }

    #[test]
    fn chain_covers_names_but_survives_their_erasure() {
        let head = |record: &Record| ChainHead::default().next(record);
        let record = mark_record("a", "anna");
        let erased = record.redacted();
        assert_eq!((head(&erased), erased.validate()), (head(&record), Ok(())));
        let json = serde_json::to_string(&erased).unwrap();
        assert!(!["anna", "a.jpg", "salt"].iter().any(|text| json.contains(text)), "{json}");
        let forgeries: [fn(&mut Watermark); 2] =
            [|mark| mark.recipient = "bob".parse().ok(), |mark| mark.title = "b".parse().ok()];
        for forge in forgeries {
            for mut forged in [record.clone(), erased.clone()] {
                forged.mark.iter_mut().for_each(forge);
                assert_ne!(head(&forged), head(&record));
            }
        }
    }

    pub(crate) fn apply_all(store: &dyn Store, commands: Vec<Command>) -> Vec<Outcome> {
        let mut applier = Applier::new(store, LedgerState::load(store).unwrap());
        let outcomes = commands.into_iter().map(|c| applier.apply(c).unwrap()).collect();
        let (batch, _) = applier.finish().unwrap();
        store.write(batch, WriteDurability::Synced).unwrap();
        outcomes
    }

    #[test]
    fn put_is_idempotent_within_and_across_batches() {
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
        let ledger = query::Ledger::new(std::sync::Arc::new(store));
        assert_eq!(ledger.get(&first.id).unwrap(), Some(first.clone()));
        assert_eq!(ledger.by_stego_digest(&first.stego_sha256).unwrap(), Some(first));
        assert_eq!(ledger.by_stego_digest(&other.stego_sha256).unwrap(), None);
    }
}
