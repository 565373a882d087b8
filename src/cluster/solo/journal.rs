//! Stores the records acknowledged in solo mode on the local disk, until they are drained to the
//! ledger. Begin with [`Journal::append`].
//!
//! All entries are cached in memory. The journal is bounded, and rejects records when it is full.
//!
//! If the ledger has no watermark key yet, the journal also stores a locally created key. That key
//! must be committed before any record that uses it.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::{JOURNAL_BYTES_MAX, JOURNAL_RECORDS_MAX};
use stegcluster_api::record::{Durability, Record, RecordKey};
use stegcluster_platform::auth::WatermarkKey;
use stegcluster_platform::observe::metrics::Metrics;
use stegcluster_platform::rt::RaftRt;
use stegcluster_types::Digest;
use tokio::sync::{OnceCell, oneshot, watch};

use crate::ledger::query::Ledger;
use crate::store::{
    Batch, Column, LogWriter, Reader, Store, StoreError, WriteDurability, WritePermit, decode,
    encode, load, try_scan,
};

/// Why the journal did not accept a record or could not be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum JournalError {
    #[error(
        "this node reaches no quorum, and its journal of unreplicated records is full ({records} \
         records, {bytes} bytes); reconnect it to the others, or try another node"
    )]
    Full { records: u64, bytes: u64 },
    #[error("this node is leaving its cluster, and accepts no more records; try another node")]
    Closed,
    #[error("the journal of this node: {0}")]
    Store(#[from] StoreError),
}

/// The size or capacity of the journal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct JournalSize {
    pub records: u64,
    /// The total size of keys and values.
    pub bytes: u64,
}

/// The acknowledgement of a submitted record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The record that is stored under this id: the submitted one, or an earlier one.
    pub record: Record,
    /// True if there was already a record with this id.
    pub replayed: bool,
    /// Whether a quorum or only this node stored the record. Not serialized, because a receipt from
    /// another node always has quorum durability.
    #[serde(skip, default = "default_durability")]
    pub durability: Durability,
}

fn default_durability() -> Durability {
    Durability::Quorum
}

/// The journal on this node's disk. Cheap to clone.
#[derive(Clone)]
pub struct Journal {
    inner: Arc<JournalInner>,
    /// Serializes appends, so that the duplicate check is atomic and one blocking thread is enough.
    append_lock: Arc<tokio::sync::Mutex<()>>,
    writer: LogWriter,
    rt: RaftRt,
}

struct JournalInner {
    ledger: Ledger,
    entries: Mutex<JournalIndex>,
    size: watch::Sender<JournalSize>,
    metrics: Arc<Metrics>,
    capacity: JournalSize,
    /// Set once the key is on stable storage. It is never deleted: a request may still be using it.
    watermark_key: OnceCell<WatermarkKey>,
    /// True if this process has committed `watermark_key`.
    is_key_committed: AtomicBool,
}

#[derive(Default)]
struct JournalIndex {
    by_id: BTreeMap<RecordKey, JournalEntry>,
    size: JournalSize,
    closed: bool,
}

struct JournalEntry {
    record: Record,
    /// The size of the stored key and value.
    bytes: u64,
    /// True once the entry is on stable storage. Until then, readers do not see it.
    synced: bool,
}

/// Keys in [`Column::Journal`] begin with this byte. The record's id follows, or `RUN/ID` for a
/// test record.
const RECORDS: &[u8] = b"r";
const RECORDS_END: &[u8] = b"s";
/// The entry of [`Column::Journal`] with this node's watermark key. [`Column::Meta`] has a copy
/// under the same key, for a salvage.
pub const WATERMARK_KEY: &[u8] = b"k";
/// This entry of [`Column::Journal`] exists while the journal is closed.
const CLOSED_KEY: &[u8] = b"c";
const KEY_DESCRIPTION: &str = "the journal's watermark key";

fn put_watermark_key(batch: &mut Batch, key: &WatermarkKey) -> Result<(), StoreError> {
    batch.put_json(Column::Meta, WATERMARK_KEY, KEY_DESCRIPTION, key)?;
    batch.put_json(Column::Journal, WATERMARK_KEY, KEY_DESCRIPTION, key)
}

fn read_watermark_key(store: &dyn Reader) -> Result<Option<WatermarkKey>, StoreError> {
    load(store, Column::Journal, WATERMARK_KEY, KEY_DESCRIPTION)
}

fn key(RecordKey { test_run, id }: &RecordKey) -> Vec<u8> {
    let run = test_run.as_ref().map_or(String::new(), |run| format!("{run}/"));
    [RECORDS, run.as_bytes(), id.as_str().as_bytes()].concat()
}

impl Journal {
    /// Reads the journal. Blocks on the disk.
    ///
    /// # Errors
    /// The store failed, or a record is corrupt.
    pub fn open(
        store: Arc<dyn Store>,
        writer: LogWriter,
        rt: RaftRt,
        metrics: Arc<Metrics>,
    ) -> Result<Self, StoreError> {
        let capacity = JournalSize { records: JOURNAL_RECORDS_MAX, bytes: JOURNAL_BYTES_MAX };
        Self::with_capacity(store, writer, rt, metrics, capacity)
    }

    /// Returns the records in the journal of a stopped node, without test records, and the node's
    /// watermark key. Blocks on the disk.
    ///
    /// # Errors
    /// The store failed, or an entry is corrupt.
    pub fn read(store: &dyn Reader) -> Result<(Vec<Record>, Option<WatermarkKey>), StoreError> {
        let mut records: Vec<Record> = Vec::new();
        try_scan(store, Column::Journal, RECORDS, RECORDS_END, &mut |_, json| {
            records.push(decode("a journal entry", json)?);
            Ok(ControlFlow::Continue(()))
        })?;
        records.retain(|record| record.test_run.is_none());
        Ok((records, read_watermark_key(store)?))
    }

    pub(super) fn with_capacity(
        store: Arc<dyn Store>,
        writer: LogWriter,
        rt: RaftRt,
        metrics: Arc<Metrics>,
        capacity: JournalSize,
    ) -> Result<Self, StoreError> {
        let closed = store.get(Column::Journal, CLOSED_KEY)?.is_some();
        let mut entries = JournalIndex { closed, ..JournalIndex::default() };
        try_scan(&*store, Column::Journal, RECORDS, RECORDS_END, &mut |key, json| {
            let record: Record = decode("a journal entry", json)?;
            entries.insert(record, (key.len() + json.len()) as u64, true);
            Ok(ControlFlow::Continue(()))
        })?;
        let watermark_key = OnceCell::new_with(read_watermark_key(&*store)?);
        let ledger = Ledger::new(store);
        let size = watch::Sender::default();
        let inner = JournalInner {
            ledger,
            entries: Mutex::default(),
            size,
            metrics,
            capacity,
            watermark_key,
            is_key_committed: false.into(),
        };
        inner.update(|all| *all = entries);
        Ok(Self { inner: Arc::new(inner), append_lock: Arc::default(), writer, rt })
    }

    /// Stores `record` with local durability, unless this node already has a record with its id.
    /// Returns when the record is on stable storage.
    ///
    /// # Errors
    /// See [`JournalError`].
    ///
    /// # Cancel safety
    /// A queued record is written even if this future is dropped.
    pub async fn append(&self, record: Record) -> Result<Receipt, JournalError> {
        let record = Record { durability: Durability::Local, ..record };
        let guard = Arc::clone(&self.append_lock).lock_owned().await;
        let inner = Arc::clone(&self.inner);
        let permit = self.writer.reserve().await?;
        let append = move || {
            let _guard = guard;
            inner.append(record, permit)
        };
        let (receipt, written) = self.rt.blocking(append).await?;
        if let Some(written) = written {
            let stopped = |_| Err(StoreError::Io("the writer has stopped".into()));
            written.await.unwrap_or_else(stopped)?;
        }
        Ok(receipt)
    }

    /// Returns this node's watermark key. The first call creates it on stable storage.
    ///
    /// # Errors
    /// The store failed.
    ///
    /// # Cancel safety
    /// Safe: a cancelled call's key was never used, and the next call overwrites it.
    pub async fn create_watermark_key(&self) -> Result<WatermarkKey, JournalError> {
        let create = || async {
            let key = WatermarkKey::generate();
            let mut batch = Batch::default();
            put_watermark_key(&mut batch, &key)?;
            self.writer.write_and_wait(batch).await?;
            Ok(key)
        };
        self.inner.watermark_key.get_or_try_init(create).await.cloned()
    }

    /// Returns this node's watermark key, if it has created one.
    pub fn watermark_key(&self) -> Option<&WatermarkKey> {
        self.inner.watermark_key.get()
    }

    /// Calls `commit` if this node has an uncommitted watermark key. Call this before submitting a
    /// record with a watermark.
    ///
    /// # Errors
    /// The error of `commit`.
    pub async fn commit_watermark_key<E, F>(
        &self,
        commit: impl FnOnce(WatermarkKey) -> F,
    ) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
    {
        let is_committed = &self.inner.is_key_committed;
        if let Some(key) = self.watermark_key()
            && !is_committed.load(Ordering::Acquire)
        {
            commit(key.clone()).await?;
            is_committed.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Deletes entries durably. Call this only for records that the ledger holds.
    ///
    /// # Errors
    /// The store failed, and the entries may still be there after a restart.
    ///
    /// # Cancel safety
    /// If this is cancelled, the entries may stay in memory, and must be removed again.
    pub(super) async fn remove(&self, ids: Vec<RecordKey>) -> Result<(), JournalError> {
        let mut batch = Batch::default();
        ids.iter().for_each(|id| batch.delete(Column::Journal, key(id)));
        self.writer.write_and_wait(batch).await?;
        self.inner.update(|entries| ids.iter().for_each(|id| entries.remove(id)));
        Ok(())
    }

    /// Rejects new entries from now on, also after a restart. Entries that are being written are
    /// still acknowledged, and [`Self::size`] counts them.
    ///
    /// # Errors
    /// The store failed.
    pub async fn close(&self) -> Result<(), StoreError> {
        if self.inner.update(|entries| std::mem::replace(&mut entries.closed, true)) {
            return Ok(());
        }
        let mut batch = Batch::default();
        batch.put(Column::Journal, CLOSED_KEY, "true");
        self.writer.write_and_wait(batch).await?;
        tracing::info!("closed the journal: this node has no solo mode, even after a restart");
        Ok(())
    }

    /// Accepts new entries again.
    ///
    /// # Errors
    /// The store failed.
    pub async fn reopen(&self) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        batch.delete(Column::Journal, CLOSED_KEY);
        self.writer.write_and_wait(batch).await?;
        self.inner.update(|entries| entries.closed = false);
        Ok(())
    }

    /// Returns true between [`Self::close`] and [`Self::reopen`].
    pub fn is_closed(&self) -> bool {
        self.inner.entries().closed
    }

    /// Returns the current size, including entries that are still being written.
    pub fn size(&self) -> JournalSize {
        *self.inner.size.borrow()
    }

    /// Returns the number of entries without test records, including those that are still being
    /// written.
    pub fn real_records(&self) -> u64 {
        self.inner.entries().by_id.keys().filter(|key| key.test_run.is_none()).count() as u64
    }

    /// Returns a channel that reports every change of [`Journal::size`].
    pub fn watch_size(&self) -> watch::Receiver<JournalSize> {
        self.inner.size.subscribe()
    }

    /// Returns up to `limit` entries to drain: real records first, and then test records.
    pub(super) fn next_to_drain(&self, limit: usize) -> Vec<Record> {
        let entries = self.inner.entries();
        let synced = entries.by_id.values().filter(|entry| entry.synced);
        synced.take(limit).map(|entry| entry.record.clone()).collect()
    }

    /// Returns the real record with this id.
    pub fn get(&self, id: &RecordId) -> Option<Record> {
        self.by_key(&id.clone().into())
    }

    /// Returns the real record or the test record with this key.
    pub fn by_key(&self, key: &RecordKey) -> Option<Record> {
        let entries = self.inner.entries();
        entries.by_id.get(key).filter(|entry| entry.synced).map(|entry| entry.record.clone())
    }

    /// Returns the first entry (by id) of the image with this digest.
    pub fn by_stego_digest(&self, digest: &Digest) -> Option<Record> {
        let entries = self.inner.entries();
        // Skip records without an image, which have the digest of the empty string.
        let is_wanted = |record: &&Record| record.has_image() && record.stego_sha256 == *digest;
        entries.synced_after(None).find(is_wanted).cloned()
    }

    /// Returns up to `limit` real records with ids greater than `after`, in order of id.
    pub fn page(&self, after: Option<&RecordId>, limit: usize) -> Vec<Record> {
        self.inner.entries().synced_after(after).take(limit).cloned().collect()
    }
}

/// Copies the readable journal entries from a possibly corrupt store to `to`. Returns their count,
/// and an inner error if any entry was unreadable.
///
/// # Errors
/// `to` could not be written.
pub fn salvage(
    from: &dyn Reader,
    to: &dyn Store,
) -> Result<(u64, Result<(), StoreError>), StoreError> {
    let mut batch = Batch::default();
    let mut records = 0;
    let mut corruption = Ok(());
    let scanned = from.scan(Column::Journal, RECORDS, RECORDS_END, &mut |key, json| {
        match decode::<Record>("a journal entry", json) {
            Ok(_) => {
                batch.put(Column::Journal, key, json);
                records += 1;
            }
            // Continue, because later entries may be intact.
            Err(error) => corruption = Err(error),
        }
        ControlFlow::Continue(())
    });
    match read_watermark_key(from) {
        Ok(Some(key)) => put_watermark_key(&mut batch, &key)?,
        Ok(None) => {}
        Err(error) => corruption = Err(error),
    }
    to.write(batch, WriteDurability::Synced)?;
    Ok((records, scanned.and(corruption)))
}

impl JournalIndex {
    /// Returns the real records on stable storage with ids greater than `after`.
    fn synced_after(&self, after: Option<&RecordId>) -> impl Iterator<Item = &Record> {
        let from =
            after.map_or(Bound::Unbounded, |id| Bound::Excluded(RecordKey::from(id.clone())));
        let range = self.by_id.range::<RecordKey, _>((from, Bound::Unbounded));
        let range = range.take_while(|(key, _)| key.test_run.is_none());
        range.filter(|(_, entry)| entry.synced).map(|(_, entry)| &entry.record)
    }

    fn insert(&mut self, record: Record, bytes: u64, synced: bool) {
        self.size = JournalSize { records: self.size.records + 1, bytes: self.size.bytes + bytes };
        let replaced = self.by_id.insert(record.key(), JournalEntry { record, bytes, synced });
        assert!(synced || replaced.is_none(), "an append never overwrites an entry");
    }

    fn remove(&mut self, id: &RecordKey) {
        if let Some(JournalEntry { bytes, .. }) = self.by_id.remove(id) {
            self.size.records -= 1;
            self.size.bytes -= bytes;
        }
    }
}

/// Receives the result of a write.
type WriteReceiver = oneshot::Receiver<Result<(), StoreError>>;

impl JournalInner {
    fn entries(&self) -> MutexGuard<'_, JournalIndex> {
        self.entries.lock()
    }

    /// Changes the entries and publishes the new size.
    fn update<T>(&self, update: impl FnOnce(&mut JournalIndex) -> T) -> T {
        let mut entries = self.entries();
        let result = update(&mut entries);
        let JournalSize { records, bytes } = entries.size;
        self.metrics.journal_records.set(i64::try_from(records).unwrap_or(i64::MAX));
        self.metrics.journal_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        self.size.send_replace(entries.size);
        result
    }

    /// Adds an unsynced entry, unless the journal is full or closed.
    fn add(&self, record: &Record, entry_bytes: u64) -> Result<(), JournalError> {
        self.update(|entries| {
            let JournalSize { records, bytes } = entries.size;
            if entries.closed {
                return Err(JournalError::Closed);
            }
            // Test records leave half of the capacity to real records.
            let divisor = if record.test_run.is_some() { 2 } else { 1 };
            if records >= self.capacity.records / divisor
                || bytes + entry_bytes > self.capacity.bytes / divisor
            {
                return Err(JournalError::Full { records, bytes });
            }
            entries.insert(record.clone(), entry_bytes, false);
            Ok(())
        })
    }

    /// Adds `record` and queues its write, unless its id exists. Returns no receiver if the record
    /// is already durable. Blocks on the disk. The caller holds `Journal::append_lock`.
    fn append(
        self: Arc<Self>,
        record: Record,
        permit: WritePermit,
    ) -> Result<(Receipt, Option<WriteReceiver>), JournalError> {
        // Check the journal first: an entry leaves it only after the ledger has the record.
        let existing = {
            let entries = self.entries();
            entries.by_id.get(&record.key()).map(|entry| (entry.record.clone(), entry.synced))
        };
        let replayed = existing.is_some();
        let mut batch = Batch::default();
        let record = match existing {
            Some((record, true)) => {
                return Ok((Receipt { record, replayed, durability: Durability::Local }, None));
            }
            // Another call is still writing this record. Queue an empty batch, which completes
            // after that write and fails if it fails.
            Some((record, false)) => record,
            None => {
                if let Some(record) = self.ledger.by_key(&record.key())? {
                    let durability = Durability::Quorum;
                    return Ok((Receipt { record, replayed: true, durability }, None));
                }
                let key = key(&record.key());
                let json = encode("a journal entry", &record)?;
                self.add(&record, (key.len() + json.len()) as u64)?;
                batch.put(Column::Journal, key, json);
                record
            }
        };
        let (sender, written) = oneshot::channel();
        let inner = Arc::clone(&self);
        let id = record.key();
        let done = move |result: Result<(), StoreError>| {
            inner.update(|entries| match entries.by_id.get_mut(&id) {
                Some(entry) if result.is_ok() => entry.synced = true,
                Some(entry) if !entry.synced => entries.remove(&id),
                _ => {}
            });
            // The caller may be gone. The record is stored anyway.
            let _ = sender.send(result);
        };
        permit.write(batch, Box::new(done));
        Ok((Receipt { record, replayed, durability: Durability::Local }, Some(written)))
    }
}
