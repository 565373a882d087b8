//! Tests RocksDB's recovery, and that it behaves like the store in memory.

use std::fs;
use std::ops::ControlFlow;
use std::sync::Arc;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use stegcluster_cluster::raft::log_store::LogStore;
use stegcluster_cluster::raft::state_machine::StateMachine;
use stegcluster_cluster::raft::types::TypeConfig;
use stegcluster_cluster::store::{LogWriter, MemoryStore};
use stegcluster_platform::rt::RaftRt;

use super::*;

fn keys(store: &dyn Reader, from: &[u8], to: &[u8]) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    store
        .scan(Column::Log, from, to, &mut |key, _| {
            found.push(key.to_vec());
            ControlFlow::Continue(())
        })
        .unwrap();
    found
}

fn check_store_contract(store: &dyn Store) {
    let mut batch = Batch::default();
    for key in [b"a", b"b", b"c", b"d"] {
        batch.put(Column::Log, *key, *b"1");
    }
    batch.put(Column::Meta, *b"a", *b"other column");
    store.write(batch, WriteDurability::Synced).unwrap();
    assert_eq!(keys(store, b"a", b"c"), [b"a", b"b"]);

    store
        .view(&mut |view| {
            let mut batch = Batch::default();
            batch.delete_range(Column::Log, *b"a", *b"c");
            batch.delete(Column::Log, *b"d");
            store.write(batch, WriteDurability::Buffered)?;
            assert_eq!(keys(view, b"a", b"z").len(), 4, "a view does not change");
            Ok(())
        })
        .unwrap();
    assert_eq!(keys(store, b"a", b"z"), [b"c"]);
    assert_eq!(store.get(Column::Log, b"a").unwrap(), None);
    assert_eq!(store.get(Column::Meta, b"a").unwrap().unwrap(), b"other column");
}

#[test]
fn memory_store_meets_the_contract() {
    check_store_contract(&MemoryStore::default());
}

#[test]
fn rocks_store_meets_the_contract_and_persists() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(dir.path()).unwrap();
    check_store_contract(&store);
    assert!(matches!(RocksStore::open(dir.path()), Err(StoreError::Locked(_))));
    drop(store);
    let store = RocksStore::open(dir.path()).unwrap();
    assert_eq!(keys(&store, b"a", b"z"), [b"c"]);
}

#[test]
fn compaction_removes_deleted_values_once_no_view_needs_them() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let store = RocksStore::open(&path).unwrap();
    let has_value = || {
        let files = std::fs::read_dir(&path).unwrap();
        let mut files = files.map(|file| std::fs::read(file.unwrap().path()).unwrap());
        files.any(|bytes| bytes.windows(100).any(|window| window == [b'v'; 100]))
    };
    put(&store, "in a table", WriteDurability::Synced);
    assert!(store.compact().unwrap());
    std::fs::write(path.join(wal::TORN_FILE), [b'v'; 100]).unwrap();
    put(&store, "in the write-ahead log", WriteDurability::Synced);
    let delete = &mut |_: &dyn Reader| {
        let mut batch = Batch::default();
        batch.delete_range(Column::Log, *b"a", *b"z");
        store.write(batch, WriteDurability::Buffered)?;
        assert!(!store.compact()? && has_value());
        Ok(())
    };
    store.view(delete).unwrap();
    assert!(store.compact().unwrap() && !has_value());
}

fn put(store: &dyn Store, key: &str, durability: WriteDurability) {
    let mut batch = Batch::default();
    batch.put(Column::Log, key, [b'v'; 100]);
    store.write(batch, durability).unwrap();
}

/// Copies a running store's files, as SIGKILL would leave them. `last` is the durability of the
/// final write.
fn copy_after_kill(dir: &std::path::Path, last: WriteDurability) -> std::path::PathBuf {
    let running = dir.join("store");
    let store = RocksStore::open(&running).unwrap();
    (0..20).for_each(|number| put(&store, &format!("{number:02}"), WriteDurability::Synced));
    put(&store, "20", last);
    let copy = dir.join("copy");
    std::fs::create_dir(&copy).unwrap();
    for entry in std::fs::read_dir(&running).unwrap() {
        let path = entry.unwrap().path();
        std::fs::copy(&path, copy.join(path.file_name().unwrap())).unwrap();
    }
    std::fs::copy(durable_seq::path_for(&running), durable_seq::path_for(&copy)).unwrap();
    copy
}

fn newest_wal(dir: &std::path::Path) -> std::path::PathBuf {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.extension().is_some_and(|e| e == "log")).max().unwrap()
}

#[test]
fn torn_tail_is_data_loss_only_if_synced() {
    for (last, lost) in [(WriteDurability::Buffered, false), (WriteDurability::Synced, true)] {
        let dir = tempfile::tempdir().unwrap();
        let copy = copy_after_kill(dir.path(), last);
        let log = newest_wal(&copy);
        let bytes = std::fs::read(&log).unwrap();
        std::fs::write(&log, &bytes[..bytes.len() - 30]).unwrap();
        match RocksStore::open(&copy) {
            Ok(store) => {
                assert!(!lost);
                assert_eq!(keys(&store, b"0", b"9").len(), 20);
            }
            Err(StoreError::Lost { expected, found }) => assert!(lost && found < expected),
            Err(other) => panic!("{other}"),
        }
    }
}

#[test]
fn store_with_lost_writes_is_unchanged_until_the_loss_is_accepted() {
    // The log is emptied, or it ends within its first or its last record.
    type Cut = fn(usize) -> usize;
    let cuts: [(Cut, usize); 3] = [(|_| 0, 0), (|_| 30, 0), (|end| end - 30, 20)];
    for (cut, kept) in cuts {
        let dir = tempfile::tempdir().unwrap();
        let copy = copy_after_kill(dir.path(), WriteDurability::Synced);
        let log = newest_wal(&copy);
        let bytes = fs::read(&log).unwrap();
        let rest = &bytes[..cut(bytes.len())];
        fs::write(&log, rest).unwrap();
        let manifest = durable_seq::manifest(&copy);
        assert!(matches!(RocksStore::open(&copy), Err(StoreError::Lost { expected: 21, .. })));
        assert_eq!(fs::read(&log).unwrap(), rest);
        assert_eq!(durable_seq::manifest(&copy), manifest);

        drop(RocksStore::open_accepting_loss(&copy).unwrap());
        assert_eq!(keys(&RocksStore::open(&copy).unwrap(), b"0", b"9").len(), kept);
    }
}

#[test]
fn wal_bit_flips_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    let copy = copy_after_kill(dir.path(), WriteDurability::Synced);
    let (log, seq_file) = (newest_wal(&copy), durable_seq::path_for(&copy));
    let names: Vec<_> =
        std::fs::read_dir(&copy).unwrap().map(|entry| entry.unwrap().path()).collect();
    let bytes = std::fs::read(&log).unwrap();
    let before: Vec<_> = names.iter().map(|name| std::fs::read(name).unwrap()).collect();
    let seq_bytes = std::fs::read(&seq_file).unwrap();
    for at in (0..bytes.len()).step_by(37) {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << (at % 8);
        std::fs::remove_dir_all(&copy).unwrap();
        std::fs::create_dir(&copy).unwrap();
        names.iter().zip(&before).for_each(|(name, bytes)| std::fs::write(name, bytes).unwrap());
        std::fs::write(&seq_file, &seq_bytes).unwrap();
        std::fs::write(&log, flipped).unwrap();
        match RocksStore::open(&copy) {
            // The flipped bit was not part of a record, or the database can ignore it.
            Ok(store) => assert_eq!(keys(&store, b"0", b"9").len(), 21, "byte {at}"),
            Err(error) => assert!(error.is_corruption(), "byte {at}: {error}"),
        }
    }
}

#[test]
fn missing_required_store_is_not_recreated() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let required = RequiredFiles { store: true, seq_file: false };
    let error = RocksStore::open_requiring(&path, required).err().unwrap();
    assert!(error.is_corruption(), "{error}");
    drop(RocksStore::open(&path).unwrap());
    std::fs::remove_file(path.join("CURRENT")).unwrap();
    for required in [required, RequiredFiles::default()] {
        let error = RocksStore::open_requiring(&path, required).err().unwrap();
        assert!(error.is_corruption(), "{error}");
    }
    std::fs::remove_file(durable_seq::path_for(&path)).unwrap();
    let required = RequiredFiles { store: true, seq_file: true };
    let error = RocksStore::open_requiring(&path, required).err().unwrap();
    assert!(error.to_string().contains("store.seq is missing"), "{error}");
}

#[test]
fn a_crash_loses_only_what_was_not_synced() {
    let store = MemoryStore::default();
    let mut batch = Batch::default();
    batch.put(Column::Log, *b"kept", *b"1");
    store.write(batch, WriteDurability::Buffered).unwrap();
    let mut batch = Batch::default();
    batch.put(Column::Log, *b"synced", *b"1");
    store.write(batch, WriteDurability::Synced).unwrap();
    let mut batch = Batch::default();
    batch.put(Column::Log, *b"lost", *b"1");
    store.write(batch, WriteDurability::Buffered).unwrap();
    store.crash();
    assert_eq!(keys(&store, b"a", b"z"), [b"kept".to_vec(), b"synced".to_vec()]);
}

fn wal_files(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut logs: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|e| e == "log")).collect();
    logs.sort();
    logs
}

/// Opens a store that flushes only when three write buffers are full. This delays the deletion
/// of old write-ahead log files.
fn open_without_flushes(dir: &Path) -> RocksStore {
    let mode = DBRecoveryMode::TolerateCorruptedTailRecords;
    let (options, _) = RocksStore::options(true, mode);
    let columns = Column::ALL.map(|column| {
        let mut options = Options::default();
        options.set_write_buffer_size(WRITE_BUFFER_BYTES);
        options.set_max_write_buffer_number(4);
        options.set_min_write_buffer_number_to_merge(3);
        ColumnFamilyDescriptor::new(column.name(), options)
    });
    let db = DB::open_cf_descriptors(&options, dir, columns).unwrap();
    let seq_file = SeqFile::open(&durable_seq::path_for(dir), db.latest_sequence_number()).unwrap();
    RocksStore { db: Arc::new(db), seq_file: Some(Mutex::new(seq_file)), files: None }
}

#[test]
fn torn_older_wal_is_corruption_only_if_synced() {
    let dir = tempfile::tempdir().unwrap();
    let running = dir.path().join("store");
    let store = open_without_flushes(&running);
    let put = |number: u32, durability| {
        let mut batch = Batch::default();
        batch.put(Column::Log, number.to_be_bytes(), [b'v'; 50_000]);
        store.write(batch, durability).unwrap();
    };
    (0..20).for_each(|number| put(number, WriteDurability::Synced));
    let synced = fs::metadata(&wal_files(&running)[0]).unwrap().len() as usize;
    durable_seq::simulate_reboot(&durable_seq::path_for(&running));
    let seq_file = fs::read(durable_seq::path_for(&running)).unwrap();
    let newer = |number: &u32| {
        put(*number, WriteDurability::Buffered);
        wal_files(&running).len() > 1
    };
    let last = (20..).find(newer).unwrap();

    // Simulates a power cut after the kernel wrote the newer log to disk, but not all of the
    // older one: its last bytes, some sectors, or everything unsynced is missing.
    let tears: [fn(&mut Vec<u8>, usize); 3] = [
        |log, _| log.truncate(log.len() - 30),
        |log, synced| log[synced + 60_000..][..2000].fill(0),
        |log, synced| log.truncate(synced),
    ];
    let open_torn = |tear: fn(&mut Vec<u8>, usize)| {
        let copy = tempfile::tempdir().unwrap();
        let torn = copy.path().join("store");
        fs::create_dir(&torn).unwrap();
        for entry in fs::read_dir(&running).unwrap() {
            let path = entry.unwrap().path();
            fs::copy(&path, torn.join(path.file_name().unwrap())).unwrap();
        }
        fs::write(durable_seq::path_for(&torn), &seq_file).unwrap();
        let older = &wal_files(&torn)[0];
        let mut bytes = fs::read(older).unwrap();
        tear(&mut bytes, synced);
        fs::write(older, bytes).unwrap();
        let (store, mut keys) = (RocksStore::open(&torn)?, Vec::new());
        store.scan(Column::Log, &[], &[u8::MAX], &mut |key, _| {
            keys.push(u32::from_be_bytes(key.try_into().unwrap()));
            ControlFlow::Continue(())
        })?;
        Ok::<_, StoreError>(keys)
    };
    for (tear, expected) in tears.into_iter().zip([last - 1, 21, 20]) {
        assert!(open_torn(tear).unwrap().into_iter().eq(0..expected));
    }
    // This write syncs all earlier ones. The test's copy of the sequence file does not count
    // it.
    put(last + 1, WriteDurability::Synced);
    assert!(open_torn(|_, _| {}).unwrap().into_iter().eq(0..last + 2));
    for tear in tears {
        let error = open_torn(tear).unwrap_err();
        assert!(error.is_corruption(), "{error}");
    }
}

#[test]
fn recycled_record_type_does_not_hang_the_reader() {
    for file in ["log", "MANIFEST"] {
        let dir = tempfile::tempdir().unwrap();
        let store = RocksStore::open(dir.path()).unwrap();
        for key in 0..3_u8 {
            let mut batch = Batch::default();
            batch.put(Column::Log, [key], [key; 100]);
            store.write(batch, WriteDurability::Synced).unwrap();
        }
        drop(store);
        let files = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let path = files.filter(|path| path.to_string_lossy().contains(file)).max().unwrap();
        let mut bytes = fs::read(&path).unwrap();
        let second = 7 + usize::from(u16::from_le_bytes([bytes[4], bytes[5]]));
        bytes[second + 6] ^= 4;
        fs::write(&path, bytes).unwrap();

        let error = RocksStore::open_read_only(dir.path()).map(drop).unwrap_err();
        assert!(error.is_corruption(), "{error}");
    }
}

#[test]
fn truncated_manifest_does_not_delete_tables() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("store");
    let mut batch = Batch::default();
    batch.put(Column::Log, [1], [2]);
    RocksStore::open(&dir).unwrap().write(batch, WriteDurability::Synced).unwrap();
    // The second start moves the value into a table.
    drop(RocksStore::open(&dir).unwrap());
    durable_seq::simulate_reboot(&durable_seq::path_for(&dir));
    let manifest = dir.join(durable_seq::manifest(&dir).unwrap().0);
    let bytes = fs::read(&manifest).unwrap();
    for size in 0..bytes.len() {
        fs::write(&manifest, &bytes[..size]).unwrap();
        assert!(RocksStore::open(&dir).is_err_and(|error| error.is_corruption()), "{size}");
        assert!(RocksStore::open_accepting_loss(&dir).is_err(), "{size}");
    }
    fs::write(&manifest, bytes).unwrap();
    assert_eq!(RocksStore::open(&dir).unwrap().get(Column::Log, &[1]).unwrap(), Some(vec![2]));
}

#[test]
fn corrupt_block_in_compaction_fails_later_writes() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(&dir.path().join("store")).unwrap();
    let batch = |round: u8| {
        let mut batch = Batch::default();
        (0..200_u8).for_each(|key| batch.put(Column::Log, [key], [round; 300]));
        batch
    };
    for round in 0..2 {
        store.write(batch(round), WriteDurability::Synced).unwrap();
        store.db.flush_cf(store.column(Column::Log)).unwrap();
    }
    let files = fs::read_dir(dir.path().join("store")).unwrap().map(|e| e.unwrap().path());
    let table = files.filter(|path| path.extension().is_some_and(|e| e == "sst")).min().unwrap();
    let mut bytes = fs::read(&table).unwrap();
    bytes[9000] ^= 1;
    fs::write(&table, bytes).unwrap();
    store.db.compact_range_cf(store.column(Column::Log), None::<&[u8]>, None::<&[u8]>);
    let error = store.write(batch(2), WriteDurability::Synced).unwrap_err();
    assert!(error.is_corruption(), "{error}");
    assert!(error.to_string().contains(".sst"), "it names the file: {error}");
}

fn open(store: Arc<dyn Store>) -> (LogStore, StateMachine) {
    let rt = RaftRt::new(tokio::runtime::Handle::current());
    let writer = LogWriter::start(Arc::clone(&store), Arc::default()).unwrap();
    let log = LogStore::open(rt.clone(), Arc::clone(&store), writer).unwrap();
    (log, StateMachine::new(rt, store, Arc::default(), Arc::default()))
}

/// Closes its store on the test's thread. The log writer's thread would otherwise do that, perhaps
/// while the process exits and destroys RocksDB's globals.
struct StoreGuard {
    store: Arc<dyn Store>,
    _dir: tempfile::TempDir,
}

impl Drop for StoreGuard {
    fn drop(&mut self) {
        while Arc::strong_count(&self.store) > 1 && !std::thread::panicking() {
            std::thread::yield_now();
        }
    }
}

struct RocksBuilder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, StoreGuard> for RocksBuilder {
    async fn build(
        &self,
    ) -> std::result::Result<(StoreGuard, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let store: Arc<dyn Store> = Arc::new(RocksStore::open(dir.path()).unwrap());
        let (log, machine) = open(Arc::clone(&store));
        Ok((StoreGuard { store, _dir: dir }, log, machine))
    }
}

struct MemoryBuilder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, ()> for MemoryBuilder {
    async fn build(
        &self,
    ) -> std::result::Result<((), LogStore, StateMachine), StorageError<TypeConfig>> {
        let (log, machine) = open(Arc::new(MemoryStore::default()));
        Ok(((), log, machine))
    }
}

#[test]
fn openraft_suite_on_rocksdb() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(Suite::test_all(RocksBuilder)).unwrap();
}

#[test]
fn openraft_suite_in_memory() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(Suite::test_all(MemoryBuilder)).unwrap();
}

fn put_synced(store: &RocksStore, key: &[u8]) -> Result<()> {
    let mut batch = Batch::default();
    batch.put(Column::Log, key, *b"value");
    store.write(batch, WriteDurability::Synced)
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().flatten() {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

fn remove_files(store: &Path, name_part: &str) {
    let files = fs::read_dir(store).unwrap().flatten();
    let files = files.filter(|file| file.file_name().to_string_lossy().contains(name_part));
    files.for_each(|file| fs::remove_file(file.path()).unwrap());
}

#[test]
fn deleted_or_replaced_files_are_noticed_and_stay_readable() {
    /// Gets the store's directory, and an older copy of it.
    type Fault = fn(&Path, &Path);
    let replace: Fault = |store, older| {
        fs::remove_dir_all(store).unwrap();
        fs::rename(older, store).unwrap();
    };
    let faults: [(&str, bool, Fault); 9] = [
        ("deleted", true, |store, _| fs::remove_dir_all(store).unwrap()),
        ("renamed", true, |store, _| fs::rename(store, store.with_extension("old")).unwrap()),
        ("replaced", true, replace),
        ("no log", true, |store, _| remove_files(store, ".log")),
        ("overwritten", false, |store, older| copy_files(older, store)),
        ("no tables", false, |store, _| remove_files(store, ".sst")),
        ("no manifest", false, |store, _| remove_files(store, "MANIFEST")),
        ("no CURRENT", false, |store, _| remove_files(store, "CURRENT")),
        ("no seq file", false, |store, _| fs::remove_file(durable_seq::path_for(store)).unwrap()),
    ];
    for (name, fails_next_write, fault) in faults {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("store");
        let older = dir.path().join("older");
        let store = RocksStore::open(&path).unwrap();
        put_synced(&store, b"a").unwrap();
        // This creates a table, and begins another log.
        assert!(store.compact().unwrap());
        put_synced(&store, b"b").unwrap();
        copy_files(&path, &older);
        put_synced(&store, b"c").unwrap();
        remove_files(&path, "LOCK");
        store.check_files().unwrap();

        fault(&path, &older);
        let written = put_synced(&store, b"d");
        assert!(!fails_next_write || matches!(written, Err(StoreError::Missing { .. })), "{name}");
        assert!(matches!(store.check_files(), Err(StoreError::Missing { .. })), "{name}");
        assert_eq!(keys(&store, b"a", b"d"), [b"a", b"b", b"c"], "{name}");
    }
}

#[test]
fn truncated_table_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(&dir.path().join("store")).unwrap();
    put_synced(&store, b"a").unwrap();
    assert!(store.compact().unwrap());
    store.check_files().unwrap();
    fs::write(&store.files("sst").unwrap()[0], "short").unwrap();
    assert!(matches!(store.check_files(), Err(StoreError::Missing { .. })));
}

#[test]
fn closing_a_replaced_store_leaves_the_replacement_intact() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let older = dir.path().join("older");
    let store = RocksStore::open(&path).unwrap();
    put_synced(&store, b"a").unwrap();
    assert!(store.compact().unwrap());
    copy_files(&path, &older);
    put_synced(&store, b"b").unwrap();
    assert!(store.compact().unwrap());
    fs::remove_dir_all(&path).unwrap();
    copy_files(&older, &path);
    drop(store);
    assert_eq!(keys(&RocksStore::open_read_only(&path).unwrap(), b"a", b"z"), [b"a"]);
}

#[test]
fn flushes_and_compactions_are_not_taken_for_missing_files() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(&dir.path().join("store")).unwrap();
    std::thread::scope(|scope| {
        let compacting = scope.spawn(|| (0..20).for_each(|_| assert!(store.compact().is_ok())));
        while !compacting.is_finished() {
            put_synced(&store, b"a").unwrap();
            store.check_files().unwrap();
        }
    });
}

#[test]
fn idle_store_is_compacted_although_its_log_has_only_an_empty_batch() {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(&dir.path().join("store")).unwrap();
    for _ in 0..2 {
        store.write(Batch::default(), WriteDurability::Synced).unwrap();
        assert!(store.compact().unwrap());
    }
}

#[test]
fn small_store_reserves_no_space_beyond_its_files() {
    use std::os::unix::fs::MetadataExt as _;

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let store = RocksStore::open(&path).unwrap();
    let mut batch = Batch::default();
    batch.put(Column::Log, *b"a", *b"1");
    store.write(batch, WriteDurability::Synced).unwrap();
    let files = fs::read_dir(&path).unwrap().map(|file| file.unwrap().metadata().unwrap());
    let reserved_bytes: u64 = files.map(|file| file.blocks() * 512).sum();
    assert!(reserved_bytes < 1024 * 1024, "{reserved_bytes}");
}

#[test]
fn many_short_runs_leave_few_tables() {
    const RUNS: usize = 3 * small_tables::RUN_TABLES_MAX;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    for run in 0..RUNS {
        let mut batch = Batch::default();
        batch.put(Column::Log, run.to_be_bytes(), *b"entry");
        RocksStore::open(&path).unwrap().write(batch, WriteDurability::Synced).unwrap();
    }
    let store = RocksStore::open(&path).unwrap();
    assert!(store.files("sst").unwrap().len() < 2 * small_tables::RUN_TABLES_MAX);
    assert_eq!(keys(&store, &[], &[u8::MAX]).len(), RUNS);
}
