//! Watches the disk of a store: its free space, and failed reads and writes. [`WatchedStore`] wraps
//! a store, and [`Disk`] reports the state.
//!
//! After one failed write, all further writes are rejected until the store is reopened. It is
//! unknown what reached the disk, and a retry proves nothing: after a failed fsync, the kernel may
//! drop the unwritten data and report success. The error is kept in [`Disk`], and the node then
//! stops using the store. The same applies to failed reads and corrupt data.

use std::time::Duration;

use stegcluster_api::limits::{DISK_LOW_BYTES, DISK_RESUME_BYTES};
use tokio::sync::watch;

use super::checksum::{add_checksum, verify};
use super::{Batch, Column, Reader, Result, Store, StoreError, Visitor, WriteDurability, try_scan};

/// Assumed upper bound on a disk's write rate: 2 GB/s.
const DISK_BYTES_PER_MS_MAX: u64 = 2_000_000;
/// Shortest and longest time between two checks of the free space.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The state of a store's disk. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    free_space: watch::Sender<FreeSpace>,
    /// The store's first error. Once it is set, the store must not be used.
    failure: watch::Sender<Option<StoreError>>,
}

/// How much free space the disk has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FreeSpace {
    /// The disk is not low on space, or has not been checked yet.
    #[default]
    Enough,
    /// Less than [`DISK_LOW_BYTES`] are free. A leader should transfer leadership.
    Low,
    /// A write failed because the disk was full. This state lasts until the store is reopened.
    Exhausted,
}

impl Disk {
    /// Returns the free space as of the last check or write.
    pub fn free_space(&self) -> FreeSpace {
        *self.free_space.borrow()
    }

    /// Returns the store's first error, if any.
    pub fn failure(&self) -> Option<StoreError> {
        self.failure.borrow().clone()
    }

    /// Waits until a read or write fails or finds corrupt data, and returns that error.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    pub async fn failed(&self) -> StoreError {
        let mut failure = self.failure.subscribe();
        let error = failure.wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
        match error {
            Some(failure) => failure,
            // This cannot happen: `self` holds the sender.
            None => std::future::pending().await,
        }
    }

    /// Runs `work` until the store fails. Returns `None` if it failed first.
    pub async fn run_until_failure<T>(self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.failed() => None,
            output = work => Some(output),
        }
    }

    /// Records an error. Only the first one is kept.
    pub fn record_error(&self, cause: &StoreError) {
        if matches!(cause, StoreError::Full(_)) {
            self.free_space.send_replace(FreeSpace::Exhausted);
        }
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            if first {
                *failure = Some(cause.clone());
            }
            first
        });
    }

    /// Records the error of a read or write, if there was one, and returns the result unchanged.
    fn track<T>(&self, result: Result<T>) -> Result<T> {
        result.inspect_err(|error| self.record_error(error))
    }

    /// Records that `free` bytes are free, and returns the delay until the next check. A fuller
    /// disk is checked more often.
    pub fn record_free_bytes(&self, free: u64) -> Duration {
        self.free_space.send_if_modified(|free_space| {
            let next = match free_space {
                FreeSpace::Exhausted => FreeSpace::Exhausted,
                // Two thresholds give hysteresis, so that the state does not flap.
                FreeSpace::Low if free < DISK_RESUME_BYTES => FreeSpace::Low,
                FreeSpace::Enough if free < DISK_LOW_BYTES => FreeSpace::Low,
                FreeSpace::Low | FreeSpace::Enough => FreeSpace::Enough,
            };
            std::mem::replace(free_space, next) != next
        });
        let fill_ms = free.saturating_sub(DISK_LOW_BYTES) / DISK_BYTES_PER_MS_MAX;
        Duration::from_millis(fill_ms).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
    }
}

/// Wraps a store with checksums, and reports its errors to a [`Disk`].
pub struct WatchedStore<S> {
    inner: S,
    disk: Disk,
}

impl<S: Store> WatchedStore<S> {
    /// Wraps `inner`, and reports its errors to `disk`.
    pub fn new(inner: S, disk: Disk) -> Self {
        Self { inner, disk }
    }

    fn reader(&self) -> VerifyingReader<'_> {
        VerifyingReader { inner: &self.inner, disk: &self.disk }
    }
}

/// Reads from `inner`, verifies each value's checksum, and reports errors to `disk`.
struct VerifyingReader<'a> {
    inner: &'a dyn Reader,
    disk: &'a Disk,
}

impl Reader for VerifyingReader<'_> {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let read = || match self.inner.get(column, key)? {
            Some(stored) => Ok(Some(verify(column, key, &stored)?.to_vec())),
            None => Ok(None),
        };
        self.disk.track(read())
    }

    fn scan(&self, column: Column, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<()> {
        let read = &mut |key: &[u8], stored: &[u8]| Ok(visit(key, verify(column, key, stored)?));
        self.disk.track(try_scan(self.inner, column, from, to, read))
    }
}

impl<S: Store> Reader for WatchedStore<S> {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.reader().get(column, key)
    }

    fn scan(&self, column: Column, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<()> {
        self.reader().scan(column, from, to, visit)
    }
}

impl<S: Store> Store for WatchedStore<S> {
    fn write(&self, batch: Batch, durability: WriteDurability) -> Result<()> {
        match self.disk.failure() {
            // Still apply the committed entries, so that a backup has all acknowledged records.
            Some(StoreError::Missing { .. }) if durability == WriteDurability::Buffered => {}
            Some(cause) => return Err(cause),
            None => {}
        }
        let batch = batch.map_values(add_checksum);
        self.disk.track(self.inner.write(batch, durability))
    }

    fn view(&self, read: &mut dyn FnMut(&dyn Reader) -> Result<()>) -> Result<()> {
        self.inner.view(&mut |view| read(&VerifyingReader { inner: view, disk: &self.disk }))
    }

    fn compact(&self) -> Result<bool> {
        self.check_files()?;
        self.disk.track(self.inner.compact())
    }

    fn compaction_bytes(&self) -> Result<u64> {
        self.inner.compaction_bytes()
    }

    fn check_files(&self) -> Result<()> {
        self.disk.track(self.inner.check_files())
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::store::MemoryStore;

    fn store() -> (WatchedStore<MemoryStore>, Disk, Batch) {
        let disk = Disk::default();
        let mut batch = Batch::default();
        batch.put(Column::Log, *b"key", *b"value");
        (WatchedStore::new(MemoryStore::default(), disk.clone()), disk, batch)
    }

    #[test]
    fn space_is_low_until_much_more_is_free() {
        let disk = Disk::default();
        for (free, expected) in [
            (DISK_LOW_BYTES, FreeSpace::Enough),
            (DISK_LOW_BYTES - 1, FreeSpace::Low),
            (DISK_RESUME_BYTES - 1, FreeSpace::Low),
            (DISK_RESUME_BYTES, FreeSpace::Enough),
        ] {
            disk.record_free_bytes(free);
            assert_eq!(disk.free_space(), expected, "{free}");
        }
    }

    #[test]
    fn full_disk_fails_writes_until_reopened() {
        let (store, disk, batch) = store();
        disk.record_error(&StoreError::Full("no space left on device".into()));
        disk.record_free_bytes(DISK_RESUME_BYTES);
        assert_eq!(disk.free_space(), FreeSpace::Exhausted);
        let error = store.write(batch, WriteDurability::Synced).unwrap_err();
        assert_eq!(std::io::Error::from(error).kind(), std::io::ErrorKind::StorageFull);
        assert_eq!(store.get(Column::Log, b"key").unwrap(), None);
    }

    /// A store whose first write fails and whose later writes succeed, as can happen with fsync.
    #[derive(Default)]
    struct FailOnceStore(MemoryStore, AtomicBool);

    impl Reader for FailOnceStore {
        fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>> {
            self.0.get(column, key)
        }

        fn scan(
            &self,
            column: Column,
            from: &[u8],
            to: &[u8],
            visit: &mut Visitor<'_>,
        ) -> Result<()> {
            self.0.scan(column, from, to, visit)
        }
    }

    impl Store for FailOnceStore {
        fn write(&self, batch: Batch, durability: WriteDurability) -> Result<()> {
            if self.1.swap(true, Ordering::AcqRel) {
                return self.0.write(batch, durability);
            }
            Err(StoreError::Io("fsync: input/output error".into()))
        }

        fn view(&self, read: &mut dyn FnMut(&dyn Reader) -> Result<()>) -> Result<()> {
            self.0.view(read)
        }
    }

    #[test]
    fn failed_fsync_is_never_retried() {
        let disk = Disk::default();
        let store = WatchedStore::new(FailOnceStore::default(), disk.clone());
        let (_, _, batch) = self::store();
        for _ in 0..3 {
            assert!(store.write(batch.clone(), WriteDurability::Synced).is_err());
        }
        assert_eq!(store.get(Column::Log, b"key").unwrap(), None);
        assert!(matches!(disk.failure().unwrap(), StoreError::Io(_)));
    }

    #[test]
    fn get_and_scan_report_a_corrupt_value() {
        type ReadFn = fn(&dyn Reader) -> Result<()>;
        let read: [ReadFn; 2] = [
            |reader| reader.get(Column::Log, b"key").map(drop),
            |reader| reader.scan(Column::Log, b"a", b"z", &mut |_, _| ControlFlow::Continue(())),
        ];
        for read in read {
            let (store, disk, batch) = store();
            store.write(batch, WriteDurability::Synced).unwrap();
            assert_eq!(store.get(Column::Log, b"key").unwrap().unwrap(), b"value");
            read(&store).unwrap();
            assert!(disk.failure().is_none());
            let mut stored = store.inner.get(Column::Log, b"key").unwrap().unwrap();
            *stored.last_mut().unwrap() ^= 4;
            let mut batch = Batch::default();
            batch.put(Column::Log, *b"key", stored);
            store.inner.write(batch, WriteDurability::Synced).unwrap();
            assert!(matches!(store.view(&mut |view| read(view)), Err(StoreError::Corrupt { .. })));
            assert!(disk.failure().unwrap().is_corruption());
        }
    }
}
