//! Stores the test records of benchmarks and drills.
//!
//! Each run has its own key space, without hash chain links or index entries. So no query for real
//! records can find a test record. A run begins with its first record, and
//! [`Command::EndTestRun`](super::Command::EndTestRun) deletes it. A later record begins the run
//! again, and the leader ends it once it is idle.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use stegcluster_api::ident::RecordId;
use stegcluster_api::record::Record;

use super::{Outcome, keys};
use crate::store::{Batch, Column, Reader, StoreError, Visitor, decode, load, try_scan};

const RECORD: &str = "a test record";
const COUNT: &str = "the size of a test run";

fn key(generation: u32, space: u8, parts: &[&str]) -> Vec<u8> {
    [keys::generation(generation).as_slice(), &[space], parts.concat().as_bytes()].concat()
}

fn run_key(generation: u32, run: &RecordId) -> Vec<u8> {
    key(generation, keys::TEST_RUN, &[run.as_str()])
}

/// Ids contain no slash, so no run's keys are in the range of another run.
fn record_key(generation: u32, run: &RecordId, id: &str) -> Vec<u8> {
    key(generation, keys::TEST_RECORD, &[run.as_str(), "/", id])
}

/// Sorts after every id, because ids are visible ASCII.
const END: &str = "\x7f";

/// The changes to test runs that the store does not show yet.
#[derive(Default)]
pub(super) struct TestRunChanges(BTreeMap<RecordId, RunChanges>);

#[derive(Default)]
struct RunChanges {
    /// True if the run's stored records are to be deleted.
    has_ended: bool,
    added: BTreeMap<RecordId, Record>,
}

impl RunChanges {
    /// Returns the number of records that the run has after these changes.
    fn count(&self, reader: &dyn Reader, run_key: &[u8]) -> Result<u64, StoreError> {
        let stored: Option<u64> = load(reader, Column::Ledger, run_key, COUNT)?;
        let kept = if self.has_ended { 0 } else { stored.unwrap_or(0) };
        Ok(kept + self.added.len() as u64)
    }
}

impl TestRunChanges {
    /// Adds `record` to `run`, unless the run already has its id.
    pub fn put(
        &mut self,
        reader: &dyn Reader,
        generation: u32,
        run: RecordId,
        record: Record,
    ) -> Result<Outcome, StoreError> {
        let stored = get(reader, generation, &run, &record.id)?;
        let changes = self.0.entry(run).or_default();
        let stored = if changes.has_ended { None } else { stored };
        if let Some(record) = stored.or_else(|| changes.added.get(&record.id).cloned()) {
            return Ok(Outcome::Put { record, replayed: true });
        }
        changes.added.insert(record.id.clone(), record.clone());
        Ok(Outcome::Put { record, replayed: false })
    }

    /// Deletes all records of `run`.
    pub fn end(
        &mut self,
        reader: &dyn Reader,
        generation: u32,
        run: RecordId,
    ) -> Result<Outcome, StoreError> {
        let run_key = run_key(generation, &run);
        let changes = self.0.entry(run).or_default();
        let records = changes.count(reader, &run_key)?;
        // Range deletions slow down reads until the next compaction, so skip an empty one.
        changes.has_ended |= records > 0;
        changes.added.clear();
        Ok(Outcome::TestRunEnded { records })
    }

    /// Moves the changes to `batch`. Write that batch before the next change.
    pub fn flush(
        &mut self,
        reader: &dyn Reader,
        generation: u32,
        batch: &mut Batch,
    ) -> Result<(), StoreError> {
        for (run, changes) in std::mem::take(&mut self.0) {
            let run_key = run_key(generation, &run);
            let record_key = |id: &str| record_key(generation, &run, id);
            if changes.has_ended {
                batch.delete_range(Column::Ledger, record_key(""), record_key(END));
            }
            for (id, record) in &changes.added {
                batch.put_json(Column::Ledger, record_key(id.as_str()), RECORD, record)?;
            }
            match changes.count(reader, &run_key)? {
                0 => batch.delete(Column::Ledger, run_key),
                count => batch.put_json(Column::Ledger, run_key, COUNT, &count)?,
            }
        }
        Ok(())
    }
}

pub(super) fn get(
    reader: &dyn Reader,
    generation: u32,
    run: &RecordId,
    id: &RecordId,
) -> Result<Option<Record>, StoreError> {
    load(reader, Column::Ledger, &record_key(generation, run, id.as_str()), RECORD)
}

/// Returns up to `limit` records of `run` after the id `after`, ordered by id.
pub(super) fn page(
    reader: &dyn Reader,
    generation: u32,
    run: &RecordId,
    after: Option<&RecordId>,
    limit: usize,
) -> Result<Vec<Record>, StoreError> {
    let first = after.map_or(String::new(), |id| format!("{id}\0"));
    let [from, to] = [first.as_str(), END].map(|id| record_key(generation, run, id));
    let mut records = Vec::new();
    try_scan(reader, Column::Ledger, &from, &to, &mut |_, json| {
        records.push(decode(RECORD, json)?);
        Ok(if records.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(records)
}

/// Returns the number of records of each run.
pub(super) fn counts(
    reader: &dyn Reader,
    generation: u32,
) -> Result<BTreeMap<RecordId, u64>, StoreError> {
    let [from, to] = ["", END].map(|run| key(generation, keys::TEST_RUN, &[run]));
    let mut counts = BTreeMap::new();
    try_scan(reader, Column::Ledger, &from, &to, &mut |key, json| {
        let run = String::from_utf8_lossy(&key[from.len()..]).parse();
        counts
            .insert(run.map_err(|cause| StoreError::corrupt(COUNT, cause))?, decode(COUNT, json)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(counts)
}

/// Visits the key and the JSON of every test record.
pub(super) fn scan(
    reader: &dyn Reader,
    generation: u32,
    visit: &mut Visitor<'_>,
) -> Result<(), StoreError> {
    let [from, to] = ["", END].map(|run| key(generation, keys::TEST_RECORD, &[run]));
    reader.scan(Column::Ledger, &from, &to, visit)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use stegcluster_fixtures::records::record;

    use super::super::Command;
    use super::super::apply::tests::apply_all;
    use super::super::export::{Importer, export};
    use super::super::query::Ledger;
    use super::*;
    use crate::store::{MemoryStore, Store, WriteDurability};

    /// Ids that are prefixes of each other, with characters on both sides of the slash.
    const IDS: [&str; 4] = ["a", "a.", "a0", "~"];

    fn put(run: &str, id: &str, content: &str) -> Command {
        Command::Put { record: Record { test_run: run.parse().ok(), ..record(id, content) } }
    }

    fn end(run: &str) -> Command {
        Command::EndTestRun { run: run.parse().unwrap() }
    }

    fn dump(store: &dyn Store) -> Vec<Vec<u8>> {
        let mut entries = Vec::new();
        let mut add = |key: &[u8], value: &[u8]| {
            let key = [keys::generation(0).as_slice(), &key[size_of::<u32>()..]].concat();
            entries.push([key.as_slice(), value].concat());
            ControlFlow::Continue(())
        };
        store.scan(Column::Ledger, &[], &[u8::MAX], &mut add).unwrap();
        entries
    }

    fn command() -> impl Strategy<Value = Command> {
        let id = || proptest::sample::select(&IDS[..]);
        let put = (id(), id(), id()).prop_map(|(run, id, content)| put(run, id, content));
        prop_oneof![3 => put, 1 => id().prop_map(end)]
    }

    proptest! {
        #![proptest_config(stegcluster_fixtures::proptest_config!())]

        #[test]
        fn runs_affect_neither_each_other_nor_real_records(
            commands in proptest::collection::vec(command(), 1..40),
            batch_size in 1..12_usize,
        ) {
            let store = Arc::new(MemoryStore::default());
            apply_all(&*store, IDS.map(|id| Command::Put { record: record(id, "real") }).into());
            let (ledger, before) = (Ledger::new(store.clone()), dump(&*store));
            let head = ledger.head().unwrap();
            let mut model = BTreeMap::<RecordId, BTreeMap<RecordId, Record>>::new();
            let outcomes = commands.chunks(batch_size).flat_map(|it| apply_all(&*store, it.into()));
            for (command, outcome) in commands.iter().cloned().zip(outcomes) {
                let expected = match command {
                    Command::Put { record } => {
                        let run = model.entry(record.test_run.clone().unwrap()).or_default();
                        let replayed = run.contains_key(&record.id);
                        let record = run.entry(record.id.clone()).or_insert(record).clone();
                        Outcome::Put { record, replayed }
                    }
                    Command::EndTestRun { run } => {
                        let records = model.remove(&run).unwrap_or_default().len() as u64;
                        Outcome::TestRunEnded { records }
                    }
                    other => panic!("{other}"),
                };
                prop_assert_eq!(outcome, expected);
            }
            for (run, records) in &model {
                let mut listed = ledger.test_records(run, None, 1).unwrap();
                listed.extend(ledger.test_records(run, Some(&listed[0].id), 9).unwrap());
                prop_assert!(listed.iter().eq(records.values()));
            }
            let counts = model.into_iter().map(|(run, records)| (run, records.len() as u64));
            prop_assert!(counts.eq(ledger.test_runs().unwrap()));
            apply_all(&*store, IDS.map(end).into());
            prop_assert_eq!((dump(&*store), ledger.head().unwrap()), (before, head));
        }
    }

    #[test]
    fn snapshot_of_several_chunks_carries_all_runs() {
        let source = MemoryStore::default();
        apply_all(&source, vec![Command::Put { record: record("1", "real") }]);
        apply_all(&source, (0..2000).map(|i| put(IDS[i % 2], &i.to_string(), "")).collect());
        let target = Arc::new(MemoryStore::default());
        apply_all(&*target, vec![put("ended-meanwhile", "1", "")]);
        let mut importer = Importer::new(target.clone()).unwrap();
        export(&source, &mut |chunk| importer.push(&chunk).is_ok()).unwrap();
        let install = importer.finish().unwrap().install(&*target).unwrap();
        target.write(install, WriteDurability::Synced).unwrap();
        assert!(dump(&*target) == dump(&source));
    }
}
