//! Remembers how many writes of a store are on stable storage, in a small file next to the store.
//! Begin with [`Guard`].
//!
//! After each synced write, and before the write is acknowledged, its sequence number is written to
//! this file. At the next start, the store must contain at least that many writes. This check
//! distinguishes lost data from an incomplete last record: the log may end anywhere after the last
//! synced write, but not before it. RocksDB alone cannot tell the two apart.
//!
//! The file is written without fsync, so that writes do not have to wait for a second fsync. If the
//! process is killed, the file is still exact, because the kernel keeps the written data. After a
//! power cut, the file may contain an older, lower number. The store has more writes than that,
//! which is allowed. A background thread syncs the file once a second. The file has two slots,
//! written in turn, each in its own sector and with its own checksum. So if one write is torn, the
//! other slot is still valid.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::StoreError;
use crate::host::rt::pause_thread;

/// Disks write a sector of this size as a whole or not at all.
const SLOT_BYTES: usize = 512;
const SLOTS: u64 = 2;
/// Each slot begins with the length of its JSON (4 bytes) and the CRC-32 of the JSON (4 bytes).
const HEAD_BYTES: usize = 8;
/// How often the file is synced.
const SYNC_EVERY: Duration = Duration::from_secs(1);

/// The content of a slot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// Number of writes on stable storage (RocksDB's sequence number).
    pub writes: u64,
    /// The kernel's id of the boot in which this was written. If the id is still the same, no write
    /// cache was lost. `None` if the system has no such id.
    pub boot: Option<String>,
    /// Increases with every write to the file, and shows which slot is newer.
    turn: u64,
}

impl Promise {
    /// Returns true if the machine may have rebooted since. The number may then be too low.
    pub fn may_be_older(&self) -> bool {
        self.boot.is_none() || self.boot != boot()
    }
}

/// Returns the kernel's id of the current boot.
pub fn boot() -> Option<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(text.trim().to_owned())
}

/// Returns the path of the guard file for the store in `folder`.
pub fn path_of(folder: &Path) -> PathBuf {
    folder.with_extension("guard")
}

/// Reads the newest valid slot. Returns `None` if there is no file.
///
/// # Errors
/// The file cannot be read, or it has no valid slot.
pub fn read(path: &Path) -> Result<Option<Promise>, StoreError> {
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error(path, &error)),
    };
    let whole = bytes.chunks(SLOT_BYTES).filter_map(decode);
    whole.max_by_key(|promise| promise.turn).map(Some).ok_or_else(|| StoreError::Corrupt {
        what: "the store's guard",
        cause: format!("{}: it has no valid slot", path.display()),
    })
}

/// Changes the file as if the machine had rebooted since.
#[cfg(test)]
pub fn age(path: &Path) {
    let mut promise = read(path).unwrap().unwrap();
    promise.boot = None;
    std::fs::write(path, encode(&promise).unwrap()).unwrap();
}

fn encode(promise: &Promise) -> io::Result<[u8; SLOT_BYTES]> {
    let json = serde_json::to_vec(promise)?;
    let mut slot = [0; SLOT_BYTES];
    let Some(body) = slot.get_mut(HEAD_BYTES..HEAD_BYTES + json.len()) else {
        return Err(io::Error::other("the promise does not fit its slot"));
    };
    body.copy_from_slice(&json);
    slot[..4].copy_from_slice(&(json.len() as u32).to_le_bytes());
    slot[4..HEAD_BYTES].copy_from_slice(&crc32fast::hash(&json).to_le_bytes());
    Ok(slot)
}

fn decode(slot: &[u8]) -> Option<Promise> {
    let word = |at: usize| Some(u32::from_le_bytes(slot.get(at..at + 4)?.try_into().ok()?));
    let json = slot.get(HEAD_BYTES..HEAD_BYTES + word(0)? as usize)?;
    (word(4)? == crc32fast::hash(json)).then(|| serde_json::from_slice(json).ok())?
}

fn io_error(path: &Path, error: &io::Error) -> StoreError {
    match error.kind() {
        io::ErrorKind::StorageFull => StoreError::Full(format!("{}: {error}", path.display())),
        _ => StoreError::Io(format!("{}: {error}", path.display())),
    }
}

struct Open {
    path: PathBuf,
    file: File,
    promise: Mutex<Promise>,
    /// True if the file was written since the last sync.
    dirty: AtomicBool,
    failed: AtomicBool,
}

/// The guard file of an open store.
pub struct Guard {
    open: Arc<Open>,
}

impl Guard {
    /// Replaces the file by a new one with the current number of writes. This is durable once the
    /// function returns.
    ///
    /// # Errors
    /// The disk failed.
    pub fn open(path: &Path, writes: u64) -> Result<Self, StoreError> {
        let failed = |error: io::Error| io_error(path, &error);
        let promise = Promise { writes, boot: boot(), turn: 0 };
        let slot = encode(&promise).map_err(failed)?;
        // Rename the file once it is complete: after a crash, an empty one would count as damage.
        let temporary = path.with_extension("guard.tmp");
        let file = File::create(&temporary).map_err(failed)?;
        file.write_all_at(&[slot, slot].concat(), 0).map_err(failed)?;
        file.sync_all().map_err(failed)?;
        std::fs::rename(&temporary, path).map_err(failed)?;
        if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed)?;
        }
        let (dirty, broken) = (AtomicBool::new(false), AtomicBool::new(false));
        let promise = Mutex::new(promise);
        let open = Arc::new(Open { path: path.to_owned(), file, promise, dirty, failed: broken });
        let weak = Arc::downgrade(&open);
        let thread = std::thread::Builder::new().name("store-guard".into());
        thread.spawn(move || keep_synced(&weak)).map_err(failed)?;
        Ok(Self { open })
    }

    /// Records that the store has `writes` synced writes. The caller must have synced them, and
    /// must call this in order.
    ///
    /// # Errors
    /// The disk failed, now or when this file was last synced. The caller must not acknowledge the
    /// write.
    pub fn note(&self, writes: u64) -> Result<(), StoreError> {
        let Open { path, file, promise, dirty, failed } = &*self.open;
        if failed.load(Ordering::Acquire) {
            return Err(StoreError::Io(format!("{}: it could not be synced", path.display())));
        }
        let mut promise = promise.lock().unwrap_or_else(PoisonError::into_inner);
        promise.writes = promise.writes.max(writes);
        promise.turn += 1;
        let place = (promise.turn % SLOTS) * SLOT_BYTES as u64;
        let write = encode(&promise).and_then(|slot| file.write_all_at(&slot, place));
        write.map_err(|error| io_error(path, &error))?;
        dirty.store(true, Ordering::Release);
        Ok(())
    }
}

fn keep_synced(weak: &Weak<Open>) {
    loop {
        pause_thread(SYNC_EVERY);
        let Some(open) = weak.upgrade() else { return };
        if !open.dirty.swap(false, Ordering::AcqRel) {
            continue;
        }
        if let Err(error) = open.file.sync_data() {
            // Do not retry: after a failed fsync, the kernel may drop the unwritten data and report
            // success.
            open.failed.store(true, Ordering::Release);
            tracing::error!(
                file = %open.path.display(), cause = %error,
                "the store's guard file cannot be synced"
            );
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_whole_slot_counts() {
        let folder = tempfile::tempdir().unwrap();
        let path = path_of(&folder.path().join("store"));
        assert_eq!(read(&path).unwrap(), None);
        let guard = Guard::open(&path, 3).unwrap();
        for writes in [5, 9, 9, 12] {
            guard.note(writes).unwrap();
            assert_eq!(read(&path).unwrap().unwrap().writes, writes);
        }
        let found = read(&path).unwrap().unwrap();
        assert_eq!(found.may_be_older(), boot().is_none());
        let bytes = std::fs::read(&path).unwrap();
        let newest = (found.turn % SLOTS) as usize * SLOT_BYTES;
        for at in 0..SLOT_BYTES {
            for bit in 0..8 {
                let mut flipped = bytes.clone();
                flipped[newest + at] ^= 1 << bit;
                std::fs::write(&path, &flipped).unwrap();
                let writes = read(&path).unwrap().unwrap().writes;
                assert!([9, 12].contains(&writes), "byte {at}, bit {bit}: {writes}");
            }
        }
        std::fs::write(&path, vec![0; 2 * SLOT_BYTES]).unwrap();
        assert!(matches!(read(&path), Err(StoreError::Corrupt { .. })));
        let _repaired = Guard::open(&path, 2).unwrap();
        assert_eq!(read(&path).unwrap().unwrap().writes, 2);
    }
}
