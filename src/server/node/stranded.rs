//! Reads what only a stopped node's data directory may have: its journal, the end of its log,
//! and the watermark keys for them. `stegcluster drain` adds them to a cluster. Begin with [`StrandedData::read`].
//!
//! An intact store is read through RocksDB, and a corrupt one is carved. Nothing is written.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{KeyId, Record};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::ledger::salvage::ledger_keys;
use stegcluster_cluster::raft::recover::{inspect, unapplied_records};
use stegcluster_cluster::solo::Journal;
use stegcluster_cluster::store::{Disk, Reader, StoreError, WatchedStore};
use stegcluster_platform::auth::WatermarkKey;
use stegcluster_platform::datadir::{DataDirError, StoppedDir};
use stegcluster_types::Digest;

use super::salvage::carve_journal;
use crate::rocks::{RocksStore, carve};

/// The contents of a stopped node's data directory that a cluster may lack.
pub struct StrandedData {
    /// No node can add to the journal while this exists.
    pub dir: StoppedDir,
    /// The records of all journals in the directory, without test records.
    pub records: Vec<Record>,
    /// The records at the end of the node's Raft log, which its ledger and journal lack.
    pub unapplied: Vec<Record>,
    /// The keys that the node created in solo mode, and the keys of its ledger that the records use.
    pub keys: Vec<WatermarkKey>,
    /// The ledger of each intact store.
    pub ledgers: Vec<Ledger>,
    /// The client addresses of the members that the node knew last.
    pub member_addrs: Vec<String>,
    /// The corrupt stores. Their intact entries were read, but nothing shows how many others exist.
    pub corrupt: Vec<(PathBuf, StoreError)>,
}

/// Collects the entries of several stores. After a quarantine, two of them may have the same ones.
#[derive(Default)]
struct Contents {
    records: BTreeMap<(RecordId, Digest), Record>,
    unapplied: BTreeMap<(RecordId, Digest), Record>,
    solo_keys: Vec<WatermarkKey>,
    ledger_keys: BTreeMap<KeyId, WatermarkKey>,
    ledgers: Vec<Ledger>,
    member_addrs: Vec<String>,
}

impl StrandedData {
    /// Locks and reads the data directory at `path`. Blocks on the disk.
    ///
    /// # Errors
    /// See [`StoppedDir::open`]. A corrupt store is not an error.
    pub fn read(path: &Path) -> Result<Self, DataDirError> {
        let dir = StoppedDir::open(path)?;
        let mut contents = Contents::default();
        let mut corrupt = Vec::new();
        for store in &dir.stores {
            if let Err(cause) = contents.add_intact(store) {
                let cause = contents.add_carved(store).err().unwrap_or(cause);
                corrupt.push((store.clone(), cause));
            }
        }
        let Contents { records, mut unapplied, solo_keys, mut ledger_keys, ledgers, member_addrs } =
            contents;
        // A leader that loses its quorum writes a record to its log, and then to its journal.
        unapplied.retain(|key, _| !records.contains_key(key));
        let unapplied: Vec<Record> = unapplied.into_values().collect();
        let records: Vec<Record> = records.into_values().collect();
        let used = &used_keys(&records) | &used_keys(&unapplied);
        ledger_keys.retain(|id, _| used.contains(id));
        ledger_keys.extend(solo_keys.into_iter().map(|key| (key.id(), key)));
        let keys = ledger_keys.into_values().collect();
        Ok(Self { dir, records, unapplied, keys, ledgers, member_addrs, corrupt })
    }
}

/// Returns the ids of the keys that are needed to trace `records`.
pub fn used_keys(records: &[Record]) -> BTreeSet<KeyId> {
    records.iter().flat_map(|record| &record.mark).map(|mark| mark.key).collect()
}

impl Contents {
    fn add_journal(&mut self, store: &dyn Reader) -> Result<(), StoreError> {
        let (records, key) = Journal::read(store)?;
        for record in records {
            self.records.entry((record.id.clone(), record.stego_sha256)).or_insert(record);
        }
        self.solo_keys.extend(key);
        Ok(())
    }

    fn add_ledger_keys(&mut self, keys: Vec<WatermarkKey>) {
        self.ledger_keys.extend(keys.into_iter().map(|key| (key.id(), key)));
    }

    fn add_intact(&mut self, dir: &Path) -> Result<(), StoreError> {
        let store = Arc::new(WatchedStore::new(RocksStore::open_verified(dir)?, Disk::default()));
        self.add_journal(&*store)?;
        let ledger = Ledger::new(store.clone());
        self.add_ledger_keys(ledger.watermark_keys()?);
        self.ledgers.push(ledger);
        for record in unapplied_records(&*store)? {
            self.unapplied.entry((record.id.clone(), record.stego_sha256)).or_insert(record);
        }
        if self.member_addrs.is_empty() {
            let members = inspect(&*store)?.members;
            self.member_addrs = members.into_iter().map(|member| member.http_addr).collect();
        }
        Ok(())
    }

    fn add_carved(&mut self, dir: &Path) -> Result<(), StoreError> {
        self.add_journal(&carve_journal(dir)?)?;
        let carved = carve(dir, &mut |entry| {
            self.add_ledger_keys(ledger_keys(entry));
            Ok(())
        });
        carved.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use stegcluster_api::ident::InstanceUuid;
    use stegcluster_cluster::ledger::Command;
    use stegcluster_cluster::ledger::apply::Applier;
    use stegcluster_cluster::ledger::state::LedgerState;
    use stegcluster_cluster::solo::WATERMARK_KEY;
    use stegcluster_cluster::store::{Column, WriteDurability};
    use stegcluster_fixtures::records::{mark_record, record};
    use stegcluster_platform::clock;
    use stegcluster_platform::datadir::{DataDir, Identity, QuarantinedDir, STORE_DIR};

    use super::super::open_store;
    use super::*;

    /// Fills a new data directory. Returns the ids of the keys that a drain must add, sorted.
    fn create(dir: &Path) -> Vec<KeyId> {
        let datadir = DataDir::open(dir, &"n1".parse().unwrap()).unwrap();
        let store = open_store(&datadir, Disk::default()).unwrap();
        let [solo, used, unused] = std::array::from_fn(|_| WatermarkKey::generate());
        let mut applier = Applier::new(&*store, LedgerState::load(&*store).unwrap());
        for key in [used.clone(), unused] {
            applier.apply(Command::AddWatermarkKey { key }).unwrap();
        }
        applier.apply(Command::Put { record: record("committed", "committed") }).unwrap();
        let mut batch = applier.finish().unwrap().0;
        let mut copy = mark_record("a", "anna");
        copy.mark.as_mut().unwrap().key = used.id();
        let test = Record { test_run: "run".parse().ok(), ..record("t", "t") };
        for record in [copy, test, record("z", "z")] {
            batch.put_json(Column::Journal, format!("r{}", record.id), "", &record).unwrap();
        }
        batch.put_json(Column::Journal, WATERMARK_KEY, "", &solo).unwrap();
        batch.put(Column::Journal, *b"other", *b"not a record");
        store.write(batch, WriteDurability::Synced).unwrap();
        Vec::from_iter(BTreeSet::from([solo.id(), used.id()]))
    }

    /// Returns the ids of the records and of the keys, and the number of corrupt stores.
    fn read(dir: &Path) -> (String, Vec<KeyId>, usize) {
        let data = StrandedData::read(dir).unwrap();
        let ids = data.records.iter().map(|record| record.id.as_str()).collect();
        (ids, data.keys.iter().map(WatermarkKey::id).collect(), data.corrupt.len())
    }

    #[test]
    fn journal_is_read_before_during_and_after_a_quarantine() {
        let dir = tempfile::tempdir().unwrap();
        let expected = ("az".to_owned(), create(dir.path()), 0);
        assert_eq!(read(dir.path()), expected);
        let (committed, _) =
            StrandedData::read(dir.path()).unwrap().ledgers[0].page(None, 9).unwrap();
        assert_eq!(committed, [record("committed", "committed")]);

        let previous = DataDir::peek(dir.path()).unwrap().unwrap();
        let mut quarantine = QuarantinedDir::open(dir.path(), "a rollback").unwrap();
        let instance = InstanceUuid(clock::uuid_v4());
        quarantine.set_new_identity(Identity { instance, ..previous.clone() }).unwrap();
        quarantine.finish().unwrap();
        assert_eq!(read(dir.path()), expected);
        open_store(&DataDir::open(dir.path(), &previous.node).unwrap(), Disk::default()).unwrap();
        assert_eq!(read(dir.path()), expected);
    }

    #[test]
    fn corrupt_store_is_carved_and_reported() {
        let dir = tempfile::tempdir().unwrap();
        let keys = create(dir.path());
        let files = dir.path().join(STORE_DIR).read_dir().unwrap().map(|it| it.unwrap().path());
        let wal = files.filter(|path| path.extension().is_some_and(|it| it == "log")).max();
        let wal = wal.unwrap();
        let mut bytes = fs::read(&wal).unwrap();
        let at = bytes.windows(8).position(|it| it == br#""id":"z""#).unwrap();
        // RocksDB alone would take this for a write that a crash interrupted.
        fs::write(&wal, &bytes[..at]).unwrap();
        assert_eq!(read(dir.path()).2, 1);
        bytes[at] ^= 1;
        fs::write(&wal, bytes).unwrap();
        assert_eq!(read(dir.path()), ("a".to_owned(), keys, 1));
        fs::remove_dir_all(dir.path().join(STORE_DIR)).unwrap();
        assert_eq!(read(dir.path()), (String::new(), Vec::new(), 1));
    }

    #[test]
    fn foreign_and_locked_directories_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let error = || StrandedData::read(dir.path()).err();
        assert!(matches!(error(), Some(DataDirError::NotDataDir { .. })));
        let running = DataDir::open(dir.path(), &"n1".parse().unwrap()).unwrap();
        assert!(matches!(error(), Some(DataDirError::Locked { .. })));
        drop(running);
        assert_eq!(read(dir.path()), (String::new(), Vec::new(), 0));
    }
}
