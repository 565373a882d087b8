//! Watches the disk below a store: free space, failed reads and writes, and faults that a drill
//! injects. [`WatchedStore`] wraps a store, and [`Disk`] reports the state. Injected faults affect
//! writes only, since a machine whose disk hangs or is full can still read from its cache.
//!
//! After one failed write, all further writes are refused until the store is reopened. It is
//! unknown what reached the disk, and a retry proves nothing: after a failed fsync, the kernel may
//! drop the unwritten data and report success. The error is kept in [`Disk`], and `node` then
//! stops using the store. The same applies to failed reads and damaged data.

use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use super::checksum::{seal, unseal};
use super::{Batch, Column, Durability, Reader, Store, StoreError, Visit, try_scan};
use crate::clock::{self, Instant};
use crate::limits::{DISK_ENOUGH_BYTES, DISK_LOW_BYTES};

/// Highest write rate that we expect of a disk: 2 GB per second.
const DISK_BYTES_PER_MS_MAX: u64 = 2_000_000;
/// Shortest and longest time between two checks of the free space.
const LOOK_MIN: Duration = Duration::from_millis(100);
const LOOK_MAX: Duration = Duration::from_secs(1);

/// The state of a store's disk. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    shared: Arc<(Mutex<Faults>, Condvar)>,
    room: watch::Sender<Room>,
    /// The first error of the store, after which it must not be used any more.
    trouble: watch::Sender<Option<StoreError>>,
}

/// How much free space the disk has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Room {
    #[default]
    Enough,
    /// Less than [`DISK_LOW_BYTES`]: other nodes should take over what they can.
    Low,
    /// A write failed because the disk was full. This stays until the store is reopened.
    None,
}

/// Injected faults.
#[derive(Debug, Default)]
struct Faults {
    /// Writes hang.
    stalled: bool,
    /// Every write takes this much longer.
    slow: Option<Duration>,
    /// Until this time, every write fails as if the disk were full (`ENOSPC`).
    full_until: Option<Instant>,
}

impl Disk {
    fn faults(&self) -> MutexGuard<'_, Faults> {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.faults());
        self.shared.1.notify_all();
    }

    /// Makes all writes hang from now on.
    pub fn stall(&self) {
        self.change(|faults| faults.stalled = true);
    }

    /// Makes every write take `delay` longer from now on.
    pub fn slow_down(&self, delay: Duration) {
        self.change(|faults| faults.slow = Some(delay));
    }

    /// Makes every write fail as if the disk were full, for the duration `lasting`.
    pub fn fill(&self, lasting: Duration) {
        self.change(|faults| faults.full_until = Some(clock::now() + lasting));
    }

    /// Ends all injected faults. Writes that hang then continue.
    pub fn restore(&self) {
        self.change(|faults| *faults = Faults::default());
    }

    fn is_filled(&self) -> bool {
        self.faults().full_until.is_some_and(|until| clock::now() < until)
    }

    /// Returns the free space as of the last check or write.
    pub fn room(&self) -> Room {
        *self.room.borrow()
    }

    /// Returns the error that ended the use of the store, if there was one.
    pub fn trouble(&self) -> Option<StoreError> {
        self.trouble.borrow().clone()
    }

    /// Waits until a read or write fails or finds damaged data, and returns that error.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    pub async fn failed(&self) -> StoreError {
        let mut trouble = self.trouble.subscribe();
        let seen = trouble.wait_for(Option::is_some).await.ok().and_then(|seen| seen.clone());
        match seen {
            Some(trouble) => trouble,
            // This cannot happen: `self` holds the sender.
            None => std::future::pending().await,
        }
    }

    /// Records an error. Only the first one is kept.
    fn note(&self, cause: &StoreError) {
        if matches!(cause, StoreError::Full(_)) {
            self.room.send_replace(Room::None);
        }
        self.trouble.send_if_modified(|trouble| {
            let first = trouble.is_none();
            if first {
                *trouble = Some(cause.clone());
            }
            first
        });
    }

    /// Records the error of a read or write, if there was one, and returns the result unchanged.
    fn noted<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        result.inspect_err(|error| self.note(error))
    }

    /// Checks the free space at `folder`, and returns the time until the next check. The less space
    /// is free, the sooner that is.
    pub fn look(&self, folder: &Path) -> Duration {
        let free = self.free_bytes(folder);
        self.room.send_if_modified(|room| {
            let now = match room {
                Room::None => Room::None,
                // Between the two limits the state stays the same, so that it does not flip back
                // and forth.
                Room::Low if free < DISK_ENOUGH_BYTES => Room::Low,
                Room::Enough if free < DISK_LOW_BYTES => Room::Low,
                Room::Low | Room::Enough => Room::Enough,
            };
            std::mem::replace(room, now) != now
        });
        let most = free.saturating_sub(DISK_LOW_BYTES) / DISK_BYTES_PER_MS_MAX;
        Duration::from_millis(most).clamp(LOOK_MIN, LOOK_MAX)
    }

    /// Blocks the current thread for `time`, or until the injected faults change.
    pub fn pause(&self, time: Duration) {
        let (_, changed) = &*self.shared;
        let faults = self.faults();
        drop(changed.wait_timeout(faults, time).unwrap_or_else(PoisonError::into_inner));
    }

    /// Returns true if there is enough free space to restart a node whose disk was full.
    pub fn has_enough(&self, folder: &Path) -> bool {
        self.free_bytes(folder) >= DISK_ENOUGH_BYTES
    }

    /// Returns the number of bytes that this user may still write. If the system does not tell,
    /// this returns the maximum, and only a failing write reveals a full disk.
    fn free_bytes(&self, folder: &Path) -> u64 {
        if self.is_filled() {
            return 0;
        }
        let known = rustix::fs::statvfs(folder).ok();
        known.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Applies the injected faults before a write: blocks, delays or fails it.
    fn pass(&self) -> Result<(), StoreError> {
        let (_, changed) = &*self.shared;
        let begun = clock::now();
        let mut faults = self.faults();
        loop {
            let slow = faults.slow.map(|delay| delay.saturating_sub(begun.elapsed()));
            faults = match slow.filter(|left| !left.is_zero()) {
                _ if faults.stalled => changed.wait(faults).unwrap_or_else(PoisonError::into_inner),
                Some(left) => {
                    changed.wait_timeout(faults, left).unwrap_or_else(PoisonError::into_inner).0
                }
                None => break,
            };
        }
        match faults.full_until {
            Some(until) if clock::now() < until => {
                Err(StoreError::Full("no space left on device (a fault on purpose)".into()))
            }
            _ => Ok(()),
        }
    }
}

/// A store that reports disk errors to [`Disk`], and into which faults can be injected.
pub struct WatchedStore<S> {
    inner: S,
    disk: Disk,
}

impl<S: Store> WatchedStore<S> {
    pub fn new(inner: S, disk: Disk) -> Self {
        Self { inner, disk }
    }
}

/// Reads from `inner`, verifies each value's checksum, and reports errors to `disk`.
struct Checked<'a> {
    inner: &'a dyn Reader,
    disk: &'a Disk,
}

impl Reader for Checked<'_> {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let read = || match self.inner.get(column, key)? {
            Some(stored) => Ok(Some(unseal(column, key, &stored)?.to_vec())),
            None => Ok(None),
        };
        self.disk.noted(read())
    }

    fn scan(
        &self,
        column: Column,
        from: &[u8],
        to: &[u8],
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        let read = &mut |key: &[u8], stored: &[u8]| Ok(visit(key, unseal(column, key, stored)?));
        self.disk.noted(try_scan(self.inner, column, from, to, read))
    }
}

impl<S: Store> WatchedStore<S> {
    fn checked(&self) -> Checked<'_> {
        Checked { inner: &self.inner, disk: &self.disk }
    }
}

impl<S: Store> Reader for WatchedStore<S> {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.checked().get(column, key)
    }

    fn scan(
        &self,
        column: Column,
        from: &[u8],
        to: &[u8],
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        self.checked().scan(column, from, to, visit)
    }
}

impl<S: Store> Store for WatchedStore<S> {
    fn write(&self, batch: Batch, durability: Durability) -> Result<(), StoreError> {
        if let Some(cause) = self.disk.trouble() {
            return Err(cause);
        }
        let batch = batch.map_values(seal);
        let written = self.disk.pass().and_then(|()| self.inner.write(batch, durability));
        self.disk.noted(written)
    }

    fn view(
        &self,
        read: &mut dyn FnMut(&dyn Reader) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.inner.view(&mut |view| read(&Checked { inner: view, disk: &self.disk }))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc::{RecvTimeoutError, sync_channel};

    use super::*;
    use crate::host::store::MemoryStore;

    const MS: Duration = Duration::from_millis(1);

    fn store() -> (WatchedStore<MemoryStore>, Disk, Batch) {
        let disk = Disk::default();
        let mut batch = Batch::default();
        batch.put(Column::Log, *b"key", *b"value");
        (WatchedStore::new(MemoryStore::default(), disk.clone()), disk, batch)
    }

    #[test]
    fn a_write_ends_only_after_the_stall() {
        let (store, disk, batch) = store();
        disk.stall();
        std::thread::scope(|scope| {
            let (ended, end) = sync_channel(1);
            let (store, batch) = (&store, batch.clone());
            scope.spawn(move || ended.send(store.write(batch, Durability::Synced)));
            let early = end.recv_timeout(50 * MS);
            assert!(matches!(early, Err(RecvTimeoutError::Timeout)), "{early:?}");
            assert_eq!(store.get(Column::Log, b"key").unwrap(), None);
            disk.restore();
            end.recv().unwrap().unwrap();
        });
        assert_eq!(store.get(Column::Log, b"key").unwrap().unwrap(), b"value");
        store.write(batch, Durability::Synced).unwrap();
    }

    #[test]
    fn a_slow_disk_takes_its_time_and_no_more_once_it_is_restored() {
        let (store, disk, batch) = store();
        disk.slow_down(20 * MS);
        let begun = clock::now();
        store.write(batch.clone(), Durability::Synced).unwrap();
        assert!(begun.elapsed() >= 20 * MS);
        disk.slow_down(Duration::from_secs(3600));
        std::thread::scope(|scope| {
            scope.spawn(|| store.write(batch, Durability::Synced).unwrap());
            disk.restore();
        });
    }

    #[test]
    fn a_full_disk_takes_no_write_and_that_is_noted_for_good() {
        let (store, disk, batch) = store();
        let folder = tempfile::tempdir().unwrap();
        disk.look(folder.path());
        assert_eq!(disk.room(), Room::Enough);
        disk.fill(Duration::from_secs(3600));
        disk.look(folder.path());
        assert_eq!(disk.room(), Room::Low);
        assert!(!disk.has_enough(folder.path()));
        let refused = store.write(batch.clone(), Durability::Synced).unwrap_err();
        assert!(matches!(refused, StoreError::Full(_)), "{refused}");
        assert_eq!(std::io::Error::from(refused).kind(), std::io::ErrorKind::StorageFull);
        assert_eq!((store.get(Column::Log, b"key").unwrap(), disk.room()), (None, Room::None));
        disk.restore();
        disk.look(folder.path());
        assert_eq!(disk.room(), Room::None, "this store must be reopened");
        assert!(disk.has_enough(folder.path()), "and may be");
        let refused = store.write(batch, Durability::Synced).unwrap_err();
        assert!(matches!(refused, StoreError::Full(_)), "and takes no write: {refused}");
    }

    /// A store whose first write fails and whose later writes succeed, as can happen with fsync.
    #[derive(Default)]
    struct OnceFailing(MemoryStore, AtomicBool);

    impl Reader for OnceFailing {
        fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
            self.0.get(column, key)
        }

        fn scan(
            &self,
            column: Column,
            from: &[u8],
            to: &[u8],
            visit: &mut Visit<'_>,
        ) -> Result<(), StoreError> {
            self.0.scan(column, from, to, visit)
        }
    }

    impl Store for OnceFailing {
        fn write(&self, batch: Batch, durability: Durability) -> Result<(), StoreError> {
            if self.1.swap(true, Ordering::AcqRel) {
                return self.0.write(batch, durability);
            }
            Err(StoreError::Io("fsync: input/output error".into()))
        }

        fn view(
            &self,
            read: &mut dyn FnMut(&dyn Reader) -> Result<(), StoreError>,
        ) -> Result<(), StoreError> {
            self.0.view(read)
        }
    }

    #[test]
    fn after_one_failed_fsync_no_write_is_tried_again() {
        let disk = Disk::default();
        let store = WatchedStore::new(OnceFailing::default(), disk.clone());
        let (_, _, batch) = self::store();
        for _ in 0..3 {
            assert!(store.write(batch.clone(), Durability::Synced).is_err());
        }
        assert_eq!(store.get(Column::Log, b"key").unwrap(), None);
        assert!(matches!(disk.trouble().unwrap(), StoreError::Io(_)));
    }

    #[test]
    fn a_changed_value_is_an_error_and_told_however_it_is_read() {
        type Read = fn(&dyn Reader) -> Result<(), StoreError>;
        let read: [Read; 2] = [
            |reader| reader.get(Column::Log, b"key").map(drop),
            |reader| reader.scan(Column::Log, b"a", b"z", &mut |_, _| ControlFlow::Continue(())),
        ];
        for read in read {
            let (store, disk, batch) = store();
            store.write(batch, Durability::Synced).unwrap();
            assert_eq!(store.get(Column::Log, b"key").unwrap().unwrap(), b"value");
            read(&store).unwrap();
            assert!(disk.trouble().is_none());
            let mut stored = store.inner.get(Column::Log, b"key").unwrap().unwrap();
            *stored.last_mut().unwrap() ^= 4;
            let mut batch = Batch::default();
            batch.put(Column::Log, *b"key", stored);
            store.inner.write(batch, Durability::Synced).unwrap();
            assert!(matches!(store.view(&mut |view| read(view)), Err(StoreError::Corrupt { .. })));
            assert!(disk.trouble().unwrap().is_damage());
        }
    }
}
