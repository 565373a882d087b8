//! The store for real nodes, based on RocksDB. Begin with [`RocksStore::open`].
//!
//! All columns share one write-ahead log. So a synced write also makes all earlier writes durable,
//! in every column.
//!
//! By default (`kPointInTimeRecovery`), RocksDB ends the log at the first unreadable record. After
//! a flipped bit, it would silently drop all later writes, although they were acknowledged. For
//! example, a node could forget its vote and vote twice. So opening a store takes these steps:
//!
//! 1. `wal` removes the records that a crash left incomplete, and reports other corruption.
//! 2. RocksDB reads the log. It reports any bad checksum, and accepts only an incomplete last
//!    record (`kTolerateCorruptedTailRecords`, without recycled logs). It also compares the sizes
//!    of older logs with its manifest (`track_and_verify_wals_in_manifest`).
//! 3. The store must reach the sequence number that `durable_seq` recorded.
//!
//! Recovered data is written to a new file and synced before the store opens
//! (`avoid_flush_during_recovery` is off). After a failed fsync, the kernel's cache may contain
//! bytes that are not on the disk, so a readable log is not necessarily durable.

mod durable_seq;
mod file_watch;
mod small_tables;
#[cfg(test)]
mod tests;
mod wal;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rocksdb::properties::{
    LIVE_SST_FILES_SIZE, MIN_LOG_NUMBER_TO_KEEP, NUM_RUNNING_COMPACTIONS, SIZE_ALL_MEM_TABLES,
};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BottommostLevelCompaction, Cache, ColumnFamily,
    ColumnFamilyDescriptor, CompactOptions, DB, DBRecoveryMode, LiveFile, LruCacheOptions, Options,
    ReadOptions, SnapshotWithThreadMode, WriteBatch, WriteOptions,
};

pub(crate) use self::file_watch::require as require_file;
use stegcluster_cluster::store::{
    Batch, Column, Reader, Result, Store, StoreError, Visitor, WriteDurability, WriteOp,
};
use stegcluster_platform::rt::sleep_blocking;

use self::durable_seq::{DurableSeq, SeqFile};
use self::file_watch::{FileWatch, is_absent_or_truncated};

/// Size of the block cache, which all columns share. It can be small, because records are small and
/// are mostly read soon after they were written. It also holds the indexes and filters of the
/// tables, which would otherwise grow with the store.
const BLOCK_CACHE_BYTES: usize = 16 * 1024 * 1024;
/// The cache has 2 to the power of this many shards. Each must hold the filter of a table from
/// version 0.3.0, which is one block.
const BLOCK_CACHE_SHARD_BITS: i32 = 1;
const WRITE_BUFFER_BYTES: usize = 8 * 1024 * 1024;
/// The size of a table, and of the first sorted level. Each merge of the write buffers rewrites
/// that whole level, and needs as much free space.
const TABLE_BYTES: u64 = 4 * WRITE_BUFFER_BYTES as u64;
/// A compaction works through its tables in ranges of about this size, and deletes each range's old
/// tables before it begins the next.
const COMPACTION_RANGE_BYTES: u64 = 4 * TABLE_BYTES;
/// Attempts to open a store read-only before the error is returned.
const READ_ATTEMPTS: u32 = 3;
/// Limit for the total size of the write-ahead log files, so that opening is quick.
const WAL_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The texts of `ENOSPC` and `EDQUOT`. The Rust binding does not pass on RocksDB's status code for
/// a full disk.
const DISK_FULL_MESSAGES: [&str; 2] = ["No space left on device", "Disk quota exceeded"];

/// Classifies an error of RocksDB.
fn store_error(error: rocksdb::Error) -> StoreError {
    match error.kind() {
        rocksdb::ErrorKind::Corruption => StoreError::corrupt("the database", error),
        _ if DISK_FULL_MESSAGES.iter().any(|message| error.as_ref().contains(message)) => {
            StoreError::Full(error.into_string())
        }
        // The manifest or a file that it lists is missing.
        _ if error.as_ref().contains("No such file") => StoreError::corrupt("the database", error),
        // Our options are constant, so the files have a wrong version or lack a column.
        rocksdb::ErrorKind::InvalidArgument | rocksdb::ErrorKind::NotSupported => {
            StoreError::corrupt("the database", error)
        }
        _ if error.as_ref().contains("lock") && error.as_ref().contains("LOCK") => {
            StoreError::Locked(error.into_string())
        }
        _ => StoreError::Io(error.into_string()),
    }
}

fn missing_seq_file(path: &Path) -> StoreError {
    StoreError::corrupt("the sequence file", format!("{} is missing", path.display()))
}

/// The files that must already exist when the store is opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequiredFiles {
    /// Require the database, instead of creating it if it is missing.
    pub store: bool,
    /// Require the file with the last durable sequence number. `node::recovery::recover` sets this
    /// to false.
    pub seq_file: bool,
}

/// A [`Store`] on RocksDB, with one column family per [`Column`].
pub struct RocksStore {
    /// Shared only to keep it open forever: see `Drop`.
    db: Arc<DB>,
    /// Locked during each write, so that the sequence number after a synced write is exact. This
    /// costs nothing, since RocksDB also writes one batch at a time. `None` if the store is open
    /// read-only.
    seq_file: Option<Mutex<SeqFile>>,
    /// `None` if the store is open read-only.
    files: Option<FileWatch>,
}

impl RocksStore {
    /// Opens the store in `dir`. Creates it if neither the store nor its sequence file exists.
    ///
    /// # Errors
    /// The store is locked by another process, unreadable, corrupt or incomplete.
    pub fn open(dir: &Path) -> Result<Self> {
        Self::open_requiring(dir, RequiredFiles::default())
    }

    /// Like [`Self::open`], but fails if a `required` file is missing.
    ///
    /// # Errors
    /// Same as [`Self::open`]. A missing file is reported as [`StoreError::Corrupt`].
    pub fn open_requiring(dir: &Path, required: RequiredFiles) -> Result<Self> {
        let seq_path = durable_seq::path_for(dir);
        let durable = durable_seq::read(&seq_path)?;
        if required.seq_file && durable.is_none() {
            return Err(missing_seq_file(&seq_path));
        }
        let create = !required.store && durable.is_none();
        Self::open_checked(dir, durable.as_ref(), create)
    }

    /// Opens an existing store, even if its last synced writes are lost. From then on, nothing
    /// shows that loss.
    ///
    /// # Errors
    /// Same as [`Self::open`], except for [`StoreError::Lost`].
    pub fn open_accepting_loss(dir: &Path) -> Result<Self> {
        // The sequence file itself may be what is corrupt.
        let durable = durable_seq::read(&durable_seq::path_for(dir)).unwrap_or_default();
        Self::open_checked(dir, durable.map(DurableSeq::without_writes).as_ref(), false)
    }

    /// Opens the store, and checks that it has everything that `durable` records.
    fn open_checked(dir: &Path, durable: Option<&DurableSeq>, create: bool) -> Result<Self> {
        let stored_writes = || Ok(Self::open_intact_part(dir)?.db.latest_sequence_number());
        wal::recover(dir, durable, || Self::first_live_log(dir), stored_writes)?;
        let (options, columns) =
            Self::options(create, DBRecoveryMode::TolerateCorruptedTailRecords);
        let db = DB::open_cf_descriptors(&options, dir, columns).map_err(store_error)?;
        let found = db.latest_sequence_number();
        if let Some(durable) = durable.filter(|durable| durable.writes > found) {
            return Err(StoreError::Lost { expected: durable.writes, found });
        }
        small_tables::merge(&db);
        let seq_file = SeqFile::open(&durable_seq::path_for(dir), found)?;
        let files = FileWatch::new(dir)
            .map_err(|error| StoreError::Io(format!("{}: {error}", dir.display())))?;
        Ok(Self { db: Arc::new(db), seq_file: Some(Mutex::new(seq_file)), files: Some(files) })
    }

    /// Returns the number of the oldest write-ahead log file that the database still needs. `dir`
    /// may also contain older, obsolete ones.
    fn first_live_log(dir: &Path) -> Result<u64> {
        let store = Self::open_intact_part(dir)?;
        let number = store.db.property_int_value(MIN_LOG_NUMBER_TO_KEEP).map_err(store_error)?;
        Ok(number.unwrap_or(0))
    }

    /// Opens the store in `dir` read-only, and changes nothing.
    pub fn open_read_only(dir: &Path) -> Result<Self> {
        Self::read_only(dir, DBRecoveryMode::TolerateCorruptedTailRecords)
    }

    /// Like [`Self::open_read_only`], but skips the unreadable records of the write-ahead log.
    pub(crate) fn open_intact_part(dir: &Path) -> Result<Self> {
        Self::read_only(dir, DBRecoveryMode::SkipAnyCorruptedRecord)
    }

    fn read_only(dir: &Path, mode: DBRecoveryMode) -> Result<Self> {
        wal::check_types(dir)?;
        let mut attempt = 1;
        loop {
            // `options` must keep `track_and_verify_wals_in_manifest` on: without it, RocksDB
            // crashes here if the manifest names a log.
            let (options, columns) = Self::options(false, mode);
            // `false`: accept an existing write-ahead log, and read it too.
            match DB::open_cf_descriptors_read_only(&options, dir, columns, false) {
                Ok(db) => return Ok(Self { db: Arc::new(db), seq_file: None, files: None }),
                // A running node may have deleted a log since the manifest was read.
                Err(_) if attempt < READ_ATTEMPTS => attempt += 1,
                Err(error) => return Err(store_error(error)),
            }
        }
    }

    fn options(
        create: bool,
        mode: DBRecoveryMode,
    ) -> (Options, [ColumnFamilyDescriptor; Column::ALL.len()]) {
        // btrfs never releases the space that RocksDB preallocates for a file. The binding has no
        // setter for this option.
        let mut options = Options::default()
            .get_options_from_string("allow_fallocate=false")
            .expect("RocksDB knows this option");
        options.create_if_missing(create);
        options.create_missing_column_families(create);
        options.set_wal_recovery_mode(mode);
        options.set_track_and_verify_wals_in_manifest(true);
        options.set_max_total_wal_size(WAL_BYTES_MAX);
        // One background thread for flushes and one for compactions, since machines often have two
        // cores.
        options.set_max_background_jobs(2);
        options.set_keep_log_file_num(4);
        options.set_max_log_file_size(1024 * 1024);
        // Keep every table open, so that a backup can read them even after they were deleted.
        options.set_max_open_files(-1);
        options.set_max_file_opening_threads(2);
        options.set_bytes_per_sync(1024 * 1024);
        let mut cache_options = LruCacheOptions::default();
        cache_options.set_capacity(BLOCK_CACHE_BYTES);
        cache_options.set_num_shard_bits(BLOCK_CACHE_SHARD_BITS);
        let cache = Cache::new_lru_cache_opts(&cache_options);
        let columns = Column::ALL.map(|column| {
            let mut options = Options::default();
            let mut blocks = BlockBasedOptions::default();
            blocks.set_block_cache(&cache);
            blocks.set_bloom_filter(10.0, false);
            blocks.set_cache_index_and_filter_blocks(true);
            // A read then loads only the small parts that it needs. `node::old_data` relies on
            // this.
            blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
            blocks.set_partition_filters(true);
            options.set_block_based_table_factory(&blocks);
            options.set_write_buffer_size(WRITE_BUFFER_BYTES);
            options.set_target_file_size_base(TABLE_BYTES);
            options.set_max_bytes_for_level_base(TABLE_BYTES);
            options.set_max_compaction_bytes(COMPACTION_RANGE_BYTES);
            // Only uncompressed tables can be searched for a name, to check an erasure.
            options.set_compression_type(rocksdb::DBCompressionType::None);
            ColumnFamilyDescriptor::new(column.name(), options)
        });
        (options, columns)
    }

    fn column(&self, column: Column) -> &ColumnFamily {
        self.db.cf_handle(column.name()).expect("every column was opened with the store")
    }

    /// Lists the database's files with this extension, except empty ones.
    fn files(&self, extension: &str) -> Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for entry in self.db.path().read_dir().map_err(|error| self.io_error(&error))? {
            let path = entry.map_err(|error| self.io_error(&error))?.path();
            let is_empty = path.metadata().is_ok_and(|file| file.len() == 0);
            if path.extension().is_some_and(|found| found == extension) && !is_empty {
                files.push(path);
            }
        }
        Ok(files)
    }

    /// Rewrites each table among `old_files`, usually only once.
    fn rewrite_tables(&self, old_files: &[PathBuf]) -> Result<()> {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Skip);
        for column in Column::ALL.map(|column| self.column(column)) {
            self.db.compact_range_cf_opt(column, None::<&[u8]>, None::<&[u8]>, &options);
        }
        // `Skip` keeps each table that no newer one overlaps, so rewrite those one by one. For all
        // keys at once, `Force` would rewrite the new tables too, and `ForceOptimized` can stop at
        // a range whose tables are all new.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        for table in self.db.live_files().map_err(store_error)? {
            let path = self.db.path().join(table.name.trim_start_matches('/'));
            if old_files.contains(&path)
                && let Some(column) = self.db.cf_handle(&table.column_family_name)
            {
                self.db.compact_range_cf_opt(column, table.start_key, table.end_key, &options);
            }
        }
        Ok(())
    }

    fn io_error(&self, error: &std::io::Error) -> StoreError {
        self.explain(StoreError::Io(format!("{}: {error}", self.db.path().display())))
    }

    /// Returns [`StoreError::Missing`] instead of `error` if files are missing. After any other
    /// error the node would exit, and lose the files that it has open.
    fn explain(&self, error: StoreError) -> StoreError {
        self.check_files().err().unwrap_or(error)
    }

    /// Runs `check`. If it fails, RocksDB deletes no more files: the directory may now be a copy,
    /// whose files it would take for obsolete ones.
    fn watch(&self, check: impl FnOnce(&FileWatch) -> Result<()>) -> Result<()> {
        self.files.as_ref().map_or(Ok(()), check).inspect_err(|_| {
            // This only increments a counter, and cannot fail.
            let _ = self.db.disable_file_deletions();
        })
    }

    fn check_tables(&self) -> Result<()> {
        let tables = || self.db.live_files().unwrap_or_default().into_iter();
        let path = |table: &LiveFile| self.db.path().join(table.name.trim_start_matches('/'));
        let is_damaged = |table: &LiveFile| is_absent_or_truncated(&path(table), table.size as u64);
        // List the tables again, because a compaction may have replaced one meanwhile.
        let is_live = |table: &LiveFile| tables().any(|live| live.name == table.name);
        let missing = tables().find(|table| is_damaged(table) && is_live(table));
        missing.map_or(Ok(()), |table| Err(StoreError::Missing { file: path(&table) }))
    }

    fn scan_with(
        &self,
        mut options: ReadOptions,
        column: Column,
        (from, to): (&[u8], &[u8]),
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(to);
        let mut entries = self.db.raw_iterator_cf_opt(self.column(column), options);
        entries.seek(from);
        while let Some((key, value)) = entries.item() {
            if visit(key, value).is_break() {
                break;
            }
            entries.next();
        }
        entries.status().map_err(store_error)
    }
}

impl Reader for RocksStore {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.db.get_cf(self.column(column), key).map_err(store_error)
    }

    fn scan(&self, column: Column, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<()> {
        self.scan_with(ReadOptions::default(), column, (from, to), visit)
    }
}

struct RocksSnapshot<'a> {
    store: &'a RocksStore,
    snapshot: SnapshotWithThreadMode<'a, DB>,
}

impl Reader for RocksSnapshot<'_> {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.snapshot.get_cf(self.store.column(column), key).map_err(store_error)
    }

    fn scan(&self, column: Column, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<()> {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        self.store.scan_with(options, column, (from, to), visit)
    }
}

impl Store for RocksStore {
    fn write(&self, batch: Batch, durability: WriteDurability) -> Result<()> {
        let mut raw = WriteBatch::default();
        for write in batch.into_writes() {
            match write {
                WriteOp::Put { column, key, value } => raw.put_cf(self.column(column), key, value),
                WriteOp::Delete { column, key } => raw.delete_cf(self.column(column), key),
                WriteOp::DeleteRange { column, from, to } => {
                    raw.delete_range_cf(self.column(column), from, to);
                }
            }
        }
        let mut options = WriteOptions::default();
        let Some(seq_file) = &self.seq_file else {
            return Err(StoreError::Io("this store is open for reading only".into()));
        };
        options.set_sync(durability == WriteDurability::Synced);
        let seq_file = seq_file.lock();
        self.db.write_opt(raw, &options).map_err(|error| self.explain(store_error(error)))?;
        match durability {
            WriteDurability::Synced => {
                self.watch(FileWatch::check_last_write)?;
                seq_file.record(self.db.latest_sequence_number())
            }
            WriteDurability::Buffered => Ok(()),
        }
    }

    fn view(&self, read: &mut dyn FnMut(&dyn Reader) -> Result<()>) -> Result<()> {
        read(&RocksSnapshot { store: self, snapshot: self.db.snapshot() })
    }

    fn compact(&self) -> Result<bool> {
        let now = self.db.latest_sequence_number();
        let has_no_older_view = || {
            // The property is 0 if there is no snapshot.
            let oldest = self
                .db
                .property_int_value("rocksdb.oldest-snapshot-sequence")
                .map_err(store_error)?;
            // A compaction keeps the views that existed when it began.
            let compactions =
                self.db.property_int_value(NUM_RUNNING_COMPACTIONS).map_err(store_error)?;
            Ok(oldest.is_some_and(|oldest| oldest == 0 || oldest >= now) && compactions == Some(0))
        };
        if !wait_for_readers(has_no_older_view)? {
            return Ok(false);
        }
        let mut old_files = self.files("log")?;
        // A flush replaces the log only if a column has a change, and the log may hold only empty
        // batches.
        let mut change = Batch::default();
        change.delete(Column::Meta, b"store/unused");
        self.write(change, WriteDurability::Buffered)?;
        for column in Column::ALL {
            self.db.flush_cf(self.column(column)).map_err(|e| self.explain(store_error(e)))?;
        }
        old_files.extend(self.files("sst")?);
        self.rewrite_tables(&old_files)?;
        // The binding returns no errors from a compaction, so check its effect.
        if !wait_for_readers(|| Ok(!old_files.iter().any(|file| file.exists())))? {
            return Ok(false);
        }
        let torn = self.db.path().join(wal::TORN_FILE);
        if torn.exists() {
            std::fs::remove_file(torn).map_err(|error| self.io_error(&error))?;
        }
        // Make the deletions durable.
        File::open(self.db.path()).and_then(|dir| dir.sync_all()).map_err(|e| self.io_error(&e))?;
        Ok(true)
    }

    fn compaction_bytes(&self) -> Result<u64> {
        // One range is usually enough. But a backup that begins meanwhile keeps all old tables.
        let mut bytes = 0;
        for column in Column::ALL {
            for property in [LIVE_SST_FILES_SIZE, SIZE_ALL_MEM_TABLES] {
                let value = self.db.property_int_value_cf(self.column(column), property);
                bytes += value.map_err(store_error)?.unwrap_or(0);
            }
        }
        Ok(bytes)
    }

    fn check_files(&self) -> Result<()> {
        self.watch(|files| files.check_all().and_then(|()| self.check_tables()))
    }
}

impl Drop for RocksStore {
    fn drop(&mut self) {
        // The directory may now be a copy. Closing would write this database's manifest into it.
        if self.check_files().is_err() {
            Box::leak(Box::new(Arc::clone(&self.db)));
        }
    }
}

/// Polls `is_done` for about a second, which is enough for any read but an export.
fn wait_for_readers(is_done: impl Fn() -> Result<bool>) -> Result<bool> {
    for _ in 0..100 {
        if is_done()? {
            return Ok(true);
        }
        sleep_blocking(Duration::from_millis(10));
    }
    Ok(false)
}
