//! Stores the records that this node acknowledged alone, on its own disk, until the ledger has
//! them. Begin with [`Journal::enter`].
//!
//! All entries are also in memory, so that reading them needs no disk. The journal's size is
//! limited; a full journal refuses records.
//!
//! If the ledger has no watermark key yet, the journal also stores a key of this node. That key must
//! reach the ledger before any record that was marked with it.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use tokio::sync::{OnceCell, oneshot, watch};

use crate::auth::MarkKey;
use crate::consensus::ledger::query::Ledger;
use crate::host::rt::RaftRt;
use crate::host::store::{
    Batch, Column, Durability as Sync, LogWriter, Place, Reader, Store, StoreError, decode, encode,
    load, try_scan,
};
use crate::ident::RecordId;
use crate::limits::{JOURNAL_BYTES_MAX, JOURNAL_RECORDS_MAX};
use crate::observe::metrics::Metrics;
use crate::record::{Digest, Durability, Method, Record};

/// Why the journal did not accept a record or could not be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum JournalError {
    #[error(
        "this node reaches no quorum, and its journal of unreplicated records is full ({records} \
         records, {bytes} bytes); reconnect it to the others, or ask another node"
    )]
    Full { records: u64, bytes: u64 },
    #[error("this node was removed from its cluster and takes no more records; ask another node")]
    Closed,
    #[error("the journal of this node: {0}")]
    Store(#[from] StoreError),
}

/// How much is in the journal, waiting for a quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    pub records: u64,
    /// The total size of keys and values.
    pub bytes: u64,
}

/// An acknowledged record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submitted {
    /// The record that is stored under this id: the submitted one, or an earlier one.
    pub record: Record,
    /// True if there was already a record with this id.
    pub replayed: bool,
    /// Whether a quorum or only this node acknowledged the record. Not sent between nodes, because
    /// there it is always a quorum.
    #[serde(skip, default = "by_quorum")]
    pub durability: Durability,
}

fn by_quorum() -> Durability {
    Durability::Quorum
}

/// The journal on this node's disk. Cheap to clone.
#[derive(Clone)]
pub struct Journal {
    shared: Arc<Shared>,
    /// Locked while a record is entered, so that no other call can enter a record under the same
    /// id, and only one blocking thread is needed.
    entering: Arc<tokio::sync::Mutex<()>>,
    writer: LogWriter,
    rt: RaftRt,
}

struct Shared {
    ledger: Ledger,
    entries: Mutex<Entries>,
    size: watch::Sender<Size>,
    metrics: Arc<Metrics>,
    /// The largest size that the journal may reach.
    room: Size,
    /// Set once the key is on stable storage. It is never deleted: a request may still be using it.
    mark_key: OnceCell<MarkKey>,
    /// True if this process has committed `mark_key`.
    is_key_committed: AtomicBool,
}

#[derive(Default)]
struct Entries {
    by_id: BTreeMap<RecordId, Entry>,
    size: Size,
    closed: bool,
}

struct Entry {
    record: Record,
    /// The size of its key and value.
    bytes: u64,
    /// True once the entry is on stable storage. Until then, readers do not see it.
    synced: bool,
}

/// Keys in [`Column::Journal`] begin with this byte. The record's id follows.
const RECORDS: &[u8] = b"r";
const RECORDS_END: &[u8] = b"s";
/// The entry of [`Column::Journal`] with this node's watermark key.
const MARK_KEY: &[u8] = b"k";
const MARK_KEY_NAME: &str = "the journal's watermark key";

fn read_mark_key(store: &dyn Reader) -> Result<Option<MarkKey>, StoreError> {
    load(store, Column::Journal, MARK_KEY, MARK_KEY_NAME)
}

fn key(id: &RecordId) -> Vec<u8> {
    [RECORDS, id.as_str().as_bytes()].concat()
}

impl Journal {
    /// Reads the journal. Blocks on the disk.
    ///
    /// # Errors
    /// The store failed, or the data of a record is damaged.
    pub fn open(
        store: Arc<dyn Store>,
        writer: LogWriter,
        rt: RaftRt,
        metrics: Arc<Metrics>,
    ) -> Result<Self, StoreError> {
        let room = Size { records: JOURNAL_RECORDS_MAX, bytes: JOURNAL_BYTES_MAX };
        Self::with_room(store, writer, rt, metrics, room)
    }

    pub(super) fn with_room(
        store: Arc<dyn Store>,
        writer: LogWriter,
        rt: RaftRt,
        metrics: Arc<Metrics>,
        room: Size,
    ) -> Result<Self, StoreError> {
        let mut entries = Entries::default();
        try_scan(&*store, Column::Journal, RECORDS, RECORDS_END, &mut |key, json| {
            let record: Record = decode("a journal entry", json)?;
            entries.insert(record, (key.len() + json.len()) as u64, true);
            Ok(ControlFlow::Continue(()))
        })?;
        let mark_key = OnceCell::new_with(read_mark_key(&*store)?);
        let (ledger, size) = (Ledger::new(store), watch::Sender::default());
        let shared = Shared {
            ledger,
            entries: Mutex::default(),
            size,
            metrics,
            room,
            mark_key,
            is_key_committed: false.into(),
        };
        shared.change(|all| *all = entries);
        Ok(Self { shared: Arc::new(shared), entering: Arc::default(), writer, rt })
    }

    /// Stores `record` with local durability, unless this node already has a record with its id.
    /// Returns when the record is on stable storage.
    ///
    /// # Errors
    /// See [`JournalError`].
    ///
    /// # Cancel safety
    /// A record that was queued is entered even if the wait for it is dropped.
    pub async fn enter(&self, record: Record) -> Result<Submitted, JournalError> {
        let record = Record { durability: Durability::Local, ..record };
        let turn = Arc::clone(&self.entering).lock_owned().await;
        let (shared, place) = (Arc::clone(&self.shared), self.writer.place().await?);
        let enter = move || {
            let _turn = turn;
            shared.enter(record, place)
        };
        let (entered, written) = self.rt.blocking(enter).await?;
        if let Some(written) = written {
            let stopped = |_| Err(StoreError::Io("the writer has stopped".into()));
            written.await.unwrap_or_else(stopped)?;
        }
        Ok(entered)
    }

    /// Returns this node's watermark key. The first call creates it on stable storage.
    ///
    /// # Errors
    /// The store failed.
    ///
    /// # Cancel safety
    /// Safe: the next call overwrites a key that nobody has used.
    pub async fn create_mark_key(&self) -> Result<MarkKey, JournalError> {
        let create = || async {
            let (key, mut batch) = (MarkKey::fresh(), Batch::default());
            batch.put(Column::Journal, MARK_KEY, encode(MARK_KEY_NAME, &key)?);
            self.writer.write_and_wait(batch).await?;
            Ok(key)
        };
        self.shared.mark_key.get_or_try_init(create).await.cloned()
    }

    /// Returns this node's watermark key, if it has created one.
    pub fn mark_key(&self) -> Option<&MarkKey> {
        self.shared.mark_key.get()
    }

    /// Passes this node's watermark key to `commit`, unless there is none or it is committed. Call
    /// this before a mark record goes to the ledger.
    ///
    /// # Errors
    /// The error of `commit`.
    pub async fn commit_mark_key<E, F>(&self, commit: impl FnOnce(MarkKey) -> F) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
    {
        let is_committed = &self.shared.is_key_committed;
        if let Some(key) = self.mark_key().filter(|_| !is_committed.load(Ordering::Acquire)) {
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
    pub(super) async fn remove(&self, ids: Vec<RecordId>) -> Result<(), JournalError> {
        let mut batch = Batch::default();
        ids.iter().for_each(|id| batch.delete(Column::Journal, key(id)));
        self.writer.write_and_wait(batch).await?;
        self.shared.change(|entries| ids.iter().for_each(|id| entries.remove(id)));
        Ok(())
    }

    /// Refuses new entries from now on.
    pub fn close(&self) {
        self.shared.change(|entries| entries.closed = true);
    }

    pub fn size(&self) -> Size {
        *self.shared.size.borrow()
    }

    /// Returns a channel that reports every change of [`Journal::size`].
    pub fn sizes(&self) -> watch::Receiver<Size> {
        self.shared.size.subscribe()
    }

    /// Returns the entry with this id.
    pub fn get(&self, id: &RecordId) -> Option<Record> {
        let entries = self.shared.entries();
        entries.by_id.get(id).filter(|entry| entry.synced).map(|entry| entry.record.clone())
    }

    /// Returns the first entry (by id) of the picture with this digest.
    pub fn by_stego_digest(&self, digest: &Digest) -> Option<Record> {
        let entries = self.shared.entries();
        // Records without a picture have the digest of no data.
        let is_wanted =
            |record: &&Record| record.method != Method::None && record.stego_sha256 == *digest;
        entries.synced_after(None).find(is_wanted).cloned()
    }

    /// Returns up to `limit` entries with ids greater than `after`, in order of id.
    pub fn page(&self, after: Option<&RecordId>, limit: usize) -> Vec<Record> {
        self.shared.entries().synced_after(after).take(limit).cloned().collect()
    }
}

/// Copies the entries of `from`, a store that may be damaged, into the journal of `to`. Returns how
/// many it copied, and an error if others could not be read.
///
/// # Errors
/// `to` could not be written.
pub fn salvage(
    from: &dyn Reader,
    to: &dyn Store,
) -> Result<(u64, Result<(), StoreError>), StoreError> {
    let mut batch = Batch::default();
    let (mut records, mut damage) = (0, Ok(()));
    let scanned = from.scan(Column::Journal, RECORDS, RECORDS_END, &mut |key, json| {
        match decode::<Record>("a journal entry", json) {
            Ok(_) => {
                batch.put(Column::Journal, key, json);
                records += 1;
            }
            // Go on, because later entries may be undamaged.
            Err(error) => damage = Err(error),
        }
        ControlFlow::Continue(())
    });
    match read_mark_key(from) {
        Ok(Some(key)) => batch.put(Column::Journal, MARK_KEY, encode(MARK_KEY_NAME, &key)?),
        Ok(None) => {}
        Err(error) => damage = Err(error),
    }
    to.write(batch, Sync::Synced)?;
    Ok((records, scanned.and(damage)))
}

impl Entries {
    fn synced_after(&self, after: Option<&RecordId>) -> impl Iterator<Item = &Record> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.by_id.range::<RecordId, _>((from, Bound::Unbounded));
        behind.filter(|(_, entry)| entry.synced).map(|(_, entry)| &entry.record)
    }

    fn insert(&mut self, record: Record, bytes: u64, synced: bool) {
        self.size = Size { records: self.size.records + 1, bytes: self.size.bytes + bytes };
        self.by_id.insert(record.id.clone(), Entry { record, bytes, synced });
    }

    fn remove(&mut self, id: &RecordId) {
        if let Some(Entry { bytes, .. }) = self.by_id.remove(id) {
            self.size = Size { records: self.size.records - 1, bytes: self.size.bytes - bytes };
        }
    }
}

/// Receives the result of a write.
type Written = oneshot::Receiver<Result<(), StoreError>>;

impl Shared {
    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the entries and publishes the new size.
    fn change<T>(&self, change: impl FnOnce(&mut Entries) -> T) -> T {
        let mut entries = self.entries();
        let changed = change(&mut entries);
        let Size { records, bytes } = entries.size;
        self.metrics.journal_records.set(i64::try_from(records).unwrap_or(i64::MAX));
        self.metrics.journal_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        self.size.send_replace(entries.size);
        changed
    }

    /// Adds an entry that is not on stable storage yet, if there is room for it.
    fn add(&self, record: &Record, more: u64) -> Result<(), JournalError> {
        self.change(|entries| {
            let Size { records, bytes } = entries.size;
            if entries.closed {
                return Err(JournalError::Closed);
            }
            if records >= self.room.records || bytes + more > self.room.bytes {
                return Err(JournalError::Full { records, bytes });
            }
            entries.insert(record.clone(), more, false);
            Ok(())
        })
    }

    /// Looks for an earlier record with the same id. If there is none, enters `record` and queues
    /// its write. Returns `None` instead of a write if the record is on stable storage already.
    /// Blocks on the disk. The caller must hold the lock `Journal::entering`.
    fn enter(
        self: Arc<Self>,
        record: Record,
        place: Place,
    ) -> Result<(Submitted, Option<Written>), JournalError> {
        // Look here before the ledger: an entry leaves the journal only after the ledger has it.
        let earlier = {
            let entries = self.entries();
            entries.by_id.get(&record.id).map(|entry| (entry.record.clone(), entry.synced))
        };
        let replayed = earlier.is_some();
        let mut batch = Batch::default();
        let record = match earlier {
            Some((record, true)) => {
                return Ok((Submitted { record, replayed, durability: Durability::Local }, None));
            }
            // Another call is still writing this record. The empty batch ends after that write, and
            // fails if that write failed.
            Some((record, false)) => record,
            None => {
                if let Some(record) = self.ledger.get(&record.id)? {
                    let durability = Durability::Quorum;
                    return Ok((Submitted { record, replayed: true, durability }, None));
                }
                let (key, json) = (key(&record.id), encode("a journal entry", &record)?);
                self.add(&record, (key.len() + json.len()) as u64)?;
                batch.put(Column::Journal, key, json);
                record
            }
        };
        let (tell, written) = oneshot::channel();
        let (shared, id) = (Arc::clone(&self), record.id.clone());
        let done = move |result: Result<(), StoreError>| {
            shared.change(|entries| match entries.by_id.get_mut(&id) {
                Some(entry) if result.is_ok() => entry.synced = true,
                Some(entry) if !entry.synced => entries.remove(&id),
                _ => {}
            });
            // The caller may be gone. The record is stored anyway.
            let _ = tell.send(result);
        };
        place.write(batch, Box::new(done));
        Ok((Submitted { record, replayed, durability: Durability::Local }, Some(written)))
    }
}
