//! Exports a ledger as a byte stream, and imports it. Raft snapshots and backups share the framing.
//! Begin with [`export`] and [`Importer`].
//!
//! The format is JSON lines: a header with the ledger's state, one line for each record in the
//! order of the chain, and a trailer with the number of records and a CRC-32 of all lines before
//! it. Only a snapshot also has test records, after the others. The trailer does not count them.

use std::ops::ControlFlow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stegcluster_api::record::Record;
#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};

use super::apply::put_record;
use super::chain::ChainHead;
use super::keys;
use super::query::scan_chain;
use super::state::LedgerState;
use super::test_runs::{self, TestRunChanges};
use crate::store::{
    Batch, Column, Reader, Store, StoreError, WriteDurability, decode, encode, load,
};

/// How many bytes are collected before they are sent or written. Smaller in simulation, so that its
/// small ledgers still span several chunks.
const CHUNK_BYTES: usize = if cfg!(feature = "simulation") { 8 * 1024 } else { 256 * 1024 };

/// The version of a snapshot's framing. It need not follow the cluster's format: the ledger has
/// newer contents only once every member can read them.
const FORMAT: u32 = 3;

/// Stores the highest generation (storage key prefix) that any import has used, even a failed one.
const NEWEST_KEY: &[u8] = b"ledger/newest-generation";

/// Receives the chunks of an export, and returns false to stop it.
pub type Sink<'a> = &'a mut dyn FnMut(Vec<u8>) -> bool;

/// The first line of an export. Unknown fields are rejected, so that watermark keys in a newer
/// format are never silently dropped.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExportHeader {
    pub format: u32,
    pub state: LedgerState,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ExportTrailer {
    pub records: u64,
    pub crc32: u32,
}

/// Streams the ledger in `view` to `sink` as a Raft snapshot. Stops when `sink` returns false.
pub fn export(view: &dyn Reader, sink: Sink<'_>) -> Result<(), StoreError> {
    let state = LedgerState::load(view)?;
    let header = ExportHeader { format: FORMAT, state };
    write_stream(view, &header.state, &header, &[], true, sink)
}

/// Writes `header`, the records of the chain, the records in `tail`, and the trailer.
pub(super) fn write_stream(
    view: &dyn Reader,
    state: &LedgerState,
    header: &impl Serialize,
    tail: &[Record],
    with_test_records: bool,
    sink: Sink<'_>,
) -> Result<(), StoreError> {
    let generation = state.generation;
    let expected = state.head;
    let mut chunk = encode("a snapshot header", header)?;
    chunk.push(b'\n');
    let mut crc = crc32fast::Hasher::new();
    let mut write = |json: &[u8]| {
        chunk.extend_from_slice(json);
        chunk.push(b'\n');
        if chunk.len() < CHUNK_BYTES {
            return true;
        }
        crc.update(&chunk);
        sink(std::mem::take(&mut chunk))
    };
    let mut found = ChainHead::default();
    let mut stopped = false;
    scan_chain(view, generation, &mut |head, json| {
        found = head;
        stopped = !write(&json);
        if stopped { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    for record in tail {
        stopped = stopped || !write(&encode("a record", record)?);
    }
    if with_test_records && !stopped {
        test_runs::scan(view, generation, &mut |_, json| {
            stopped = !write(json);
            if stopped { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    if stopped {
        return Ok(());
    }
    if found != expected {
        let cause = format!("it has {} of {} records", found.records, expected.records);
        return Err(StoreError::corrupt("the ledger", cause));
    }
    crc.update(&chunk);
    let trailer =
        ExportTrailer { records: found.records + tail.len() as u64, crc32: crc.finalize() };
    chunk.extend_from_slice(&encode("a snapshot trailer", &trailer)?);
    chunk.push(b'\n');
    sink(chunk);
    Ok(())
}

/// An imported and verified ledger that is not installed yet.
#[derive(Debug)]
pub struct StagedLedger {
    state: LedgerState,
}

impl StagedLedger {
    /// Returns the head of the imported hash chain.
    pub fn head(&self) -> ChainHead {
        self.state.head
    }

    /// Returns the generation (storage key prefix) of the imported ledger.
    pub fn generation(&self) -> u32 {
        self.state.generation
    }

    /// Returns true if the current ledger is a prefix of this one.
    pub fn extends_current(&self, reader: &dyn Reader) -> Result<bool, StoreError> {
        let current = LedgerState::load(reader)?;
        let is_kept = |key| self.state.watermark_keys.contains(key);
        Ok(current.watermark_keys.iter().all(is_kept)
            && self.state.extends(reader, current.head)?)
    }

    /// Returns a batch that makes this ledger current and deletes the previous one.
    pub fn install(self, reader: &dyn Reader) -> Result<Batch, StoreError> {
        let mut batch = Batch::default();
        let state = self.state;
        let previous = LedgerState::load(reader)?.generation;
        state.save(&mut batch)?;
        delete_generations(&mut batch, previous, previous + 1);
        Ok(batch)
    }
}

/// Imports a stream from [`export`]. Each import writes under a new generation (storage key
/// prefix), so it cannot affect the current ledger or another import.
pub struct Importer {
    store: Arc<dyn Store>,
    generation: u32,
    header: Option<LedgerState>,
    trailer: Option<ExportTrailer>,
    partial: Vec<u8>,
    crc: crc32fast::Hasher,
    /// The hash chain head of the records received so far.
    head: ChainHead,
    batch: Batch,
    batch_bytes: usize,
    test_runs: TestRunChanges,
}

impl Importer {
    /// Starts an import into a new generation.
    pub fn new(store: Arc<dyn Store>) -> Result<Self, StoreError> {
        let newest = load(&*store, Column::Meta, NEWEST_KEY, "the newest generation")?.unwrap_or(0);
        let current = LedgerState::load(&*store)?.generation;
        let generation = current.max(newest) + 1;
        let mut batch = Batch::default();
        #[cfg(feature = "simulation")]
        let generation = if mutation::is_active(Bug::ReuseGeneration) {
            delete_generations(&mut batch, current + 1, current + 2);
            current + 1
        } else {
            generation
        };
        batch.put_json(Column::Meta, NEWEST_KEY, "the newest generation", &generation)?;
        store.write(batch, WriteDurability::Buffered)?;
        Ok(Self {
            store,
            generation,
            header: None,
            trailer: None,
            partial: Vec::new(),
            crc: crc32fast::Hasher::new(),
            head: ChainHead::default(),
            batch: Batch::default(),
            batch_bytes: 0,
            test_runs: TestRunChanges::default(),
        })
    }

    /// Returns the generation that this import writes to.
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// Processes the next bytes of the stream.
    ///
    /// # Errors
    /// The store failed, or the bytes are not a snapshot in a format that this build knows.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        let mut rest = bytes;
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(&rest[..=end]);
            rest = &rest[end + 1..];
            let line = std::mem::take(&mut self.partial);
            self.line(&line)?;
        }
        self.partial.extend_from_slice(rest);
        Ok(())
    }

    fn line(&mut self, line: &[u8]) -> Result<(), StoreError> {
        if self.header.is_none() {
            let header: ExportHeader = decode("a snapshot", line)?;
            if header.format != FORMAT {
                let cause = format!("format {} is not supported", header.format);
                return Err(StoreError::corrupt("a snapshot", cause));
            }
            self.header = Some(header.state);
        } else if let Ok(trailer) = serde_json::from_slice::<ExportTrailer>(line) {
            self.trailer = Some(trailer);
            return Ok(());
        } else {
            let json = line.trim_ascii_end().to_vec();
            let record: Record = decode("a record", &json)?;
            if let Some(run) = record.test_run.clone() {
                self.test_runs.put(&*self.store, self.generation, run, record)?;
            } else {
                self.head = put_record(&mut self.batch, self.generation, self.head, &record, json);
            }
            self.batch_bytes += line.len();
            if self.batch_bytes >= CHUNK_BYTES {
                self.batch_bytes = 0;
                self.test_runs.flush(&*self.store, self.generation, &mut self.batch)?;
                self.store.write(std::mem::take(&mut self.batch), WriteDurability::Buffered)?;
            }
        }
        self.crc.update(line);
        Ok(())
    }

    /// Verifies the checksum and the hash chain, and writes the last batch.
    ///
    /// # Errors
    /// The stream was truncated or corrupt, or the store failed.
    pub fn finish(mut self) -> Result<StagedLedger, StoreError> {
        let (Some(mut state), Some(trailer)) = (self.header, self.trailer) else {
            return Err(StoreError::corrupt("a snapshot", "it is truncated"));
        };
        let crc32 = self.crc.finalize();
        if trailer.crc32 != crc32 || trailer.records != self.head.records || state.head != self.head
        {
            return Err(StoreError::corrupt("a snapshot", "its checksum or its chain is wrong"));
        }
        state.generation = self.generation;
        self.test_runs.flush(&*self.store, self.generation, &mut self.batch)?;
        self.store.write(self.batch, WriteDurability::Buffered)?;
        Ok(StagedLedger { state })
    }
}

/// Deletes an imported ledger, unless it has become the current one.
pub fn discard(store: &dyn Store, generation: u32) -> Result<(), StoreError> {
    if LedgerState::load(store)?.generation == generation {
        return Ok(());
    }
    let mut batch = Batch::default();
    delete_generations(&mut batch, generation, generation + 1);
    store.write(batch, WriteDurability::Buffered)
}

/// Deletes partial imports left by a previous process. Must not run during an import.
pub fn discard_unfinished(store: &dyn Store) -> Result<(), StoreError> {
    let next = LedgerState::load(store)?.generation + 1;
    let mut batch = Batch::default();
    delete_generations(&mut batch, next, u32::MAX);
    store.write(batch, WriteDurability::Buffered)
}

fn delete_generations(batch: &mut Batch, from: u32, to: u32) {
    batch.delete_range(Column::Ledger, keys::generation(from), keys::generation(to));
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::records::record;

    use super::super::Command;
    use super::super::apply::tests::apply_all;
    use super::super::query::Ledger;
    use super::*;
    use crate::store::MemoryStore;

    fn filled(records: usize) -> MemoryStore {
        let store = MemoryStore::default();
        let put = |i| Command::Put { record: record(&format!("r{i:05}"), &format!("{i}")) };
        apply_all(&store, (0..records).map(put).collect());
        store
    }

    fn exported(store: &dyn Store) -> Vec<u8> {
        let mut bytes = Vec::new();
        export(store, &mut |chunk| {
            bytes.extend(chunk);
            true
        })
        .unwrap();
        bytes
    }

    #[test]
    fn export_round_trips_with_any_chunk_size() {
        let source = filled(3000);
        let bytes = exported(&source);
        for chunk_bytes in [1 << 20, 997] {
            let target: Arc<dyn Store> = Arc::new(filled(5));
            let mut importer = Importer::new(Arc::clone(&target)).unwrap();
            for chunk in bytes.chunks(chunk_bytes) {
                importer.push(chunk).unwrap();
            }
            let imported = importer.finish().unwrap();
            let ledger = Ledger::new(Arc::clone(&target));
            assert_eq!(ledger.page(None, 9000).unwrap().1, 5, "not current before the batch");
            target.write(imported.install(&*target).unwrap(), WriteDurability::Synced).unwrap();
            let expected = Ledger::new(Arc::new(filled(3000))).page(None, 9000).unwrap();
            assert_eq!(ledger.page(None, 9000).unwrap(), expected);
        }
    }

    fn imported(store: &Arc<dyn Store>, bytes: &[u8]) -> Importer {
        let mut importer = Importer::new(Arc::clone(store)).unwrap();
        importer.push(bytes).unwrap();
        importer
    }

    #[test]
    fn concurrent_imports_do_not_interfere() {
        let bytes = exported(&filled(3000));
        let store: Arc<dyn Store> = Arc::new(filled(5));
        let first = imported(&store, &bytes).finish().unwrap();
        // The second import begins before the first one is installed, and is discarded after that.
        let second = imported(&store, &bytes[..bytes.len() / 2]);
        store.write(first.install(&*store).unwrap(), WriteDurability::Synced).unwrap();
        discard(&*store, second.generation()).unwrap();
        let expected = Ledger::new(Arc::new(filled(3000))).page(None, 9000).unwrap();
        assert_eq!(Ledger::new(store).page(None, 9000).unwrap(), expected);
    }

    #[test]
    fn import_that_lacks_a_record_is_rejected() {
        let store: Arc<dyn Store> = Arc::new(filled(5));
        for (records, complete) in [(4, false), (5, true), (9, true)] {
            let sent = imported(&store, &exported(&filled(records))).finish().unwrap();
            assert_eq!(sent.extends_current(&*store).unwrap(), complete, "{records} records");
        }
    }

    #[test]
    fn unfinished_imports_are_discarded() {
        let keys = |store: &dyn Store| {
            let mut keys = 0;
            let counted = store.scan(Column::Ledger, &[], &[u8::MAX], &mut |_, _| {
                keys += 1;
                ControlFlow::Continue(())
            });
            counted.unwrap();
            keys
        };
        let store: Arc<dyn Store> = Arc::new(filled(5));
        let expected = keys(&*store);
        drop(imported(&store, &exported(&filled(3000))));
        assert!(keys(&*store) > expected);
        discard_unfinished(&*store).unwrap();
        assert_eq!(keys(&*store), expected);
    }

    #[test]
    fn truncated_or_corrupt_stream_is_rejected() {
        let bytes = exported(&filled(50));
        let import = |bytes: &[u8]| {
            let mut importer = Importer::new(Arc::new(MemoryStore::default())).unwrap();
            importer.push(bytes).and_then(|()| importer.finish().map(drop))
        };
        assert!(import(&bytes).is_ok());
        for end in (0..bytes.len()).step_by(131) {
            assert!(import(&bytes[..end]).is_err(), "truncated at {end}");
        }
        let mut changed = bytes.clone();
        let digit = changed.iter().rposition(|b| *b == b'3').unwrap();
        changed[digit] = b'4';
        assert!(import(&changed).is_err());
    }
}
