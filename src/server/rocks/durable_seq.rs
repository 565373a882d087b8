//! Records the sequence number of the last durable write, in a small file next to the store.
//!
//! After each synced write, and before the write is acknowledged, its sequence number is written to
//! this file. At the next start, the store must contain at least that many writes. Without this
//! check, the loss of synced writes would look like a write that a crash interrupted.
//!
//! To avoid a second fsync per write, a background thread syncs the file once a second. If the
//! process is killed, the page cache preserves the latest number. After a power cut the number may
//! be too low, which only makes the check less strict.
//!
//! The file has two slots that are written alternately, each with its own sector and checksum. If a
//! write to one slot is torn, the other is still valid.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stegcluster_cluster::store::{Result, StoreError};
use stegcluster_platform::rt::sleep_blocking;

/// Size of each of the file's two slots: one disk sector, which is written atomically.
const SLOT_BYTES: usize = 512;
const SLOTS: u64 = 2;
/// Each slot begins with the length of its JSON (4 bytes) and the CRC-32 of the JSON (4 bytes).
const HEADER_BYTES: usize = 8;
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The sequence number of the last durable write, as stored in a [`SeqFile`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurableSeq {
    /// Number of writes on stable storage (RocksDB's sequence number).
    pub writes: u64,
    /// The kernel's boot id at the time of writing, if available. An unchanged id proves that the
    /// page cache was not lost.
    pub boot: Option<String>,
    /// The file name and the durable size in bytes of RocksDB's manifest. With a truncated
    /// manifest, RocksDB would delete the newest tables as obsolete.
    pub manifest: Option<(String, u64)>,
    /// Increases with every update. Of the two copies in the file, the newer has the higher value.
    generation: u64,
}

impl DurableSeq {
    /// Returns true if the host may have rebooted, in which case `writes` may be too low.
    pub fn may_be_stale(&self) -> bool {
        self.boot.is_none() || self.boot != boot_id()
    }

    /// Keeps only the size of the manifest, so that any write to the log counts as unsynced.
    pub fn without_writes(self) -> Self {
        Self { manifest: self.manifest, ..Self::default() }
    }
}

/// Returns the kernel's id of the current boot.
pub fn boot_id() -> Option<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(text.trim().to_owned())
}

/// Returns the path of the sequence file for the store in `dir`.
pub fn path_for(dir: &Path) -> PathBuf {
    dir.with_extension("seq")
}

/// Returns the file name and size of the current manifest of the store in `dir`. Returns `None` if
/// the file `CURRENT` is missing or corrupt, which RocksDB reports itself.
pub fn manifest(dir: &Path) -> Option<(String, u64)> {
    let name = std::fs::read_to_string(dir.join("CURRENT")).ok()?.trim().to_owned();
    let bytes = dir.join(&name).metadata().ok()?.len();
    name.starts_with("MANIFEST-").then_some((name, bytes))
}

/// Like [`manifest`], for the store of the sequence file `path`. Syncs the manifest unless it
/// equals `known`, because RocksDB may be between a write and its fsync.
fn durable_manifest(path: &Path, known: Option<&(String, u64)>) -> Option<(String, u64)> {
    let dir = path.with_extension("");
    let sync = |name| File::open(dir.join(name)).and_then(|file| file.sync_data()).is_ok();
    let current = manifest(&dir)?;
    (Some(&current) == known || sync(current.0.clone())).then_some(current)
}

/// Reads the newest valid [`DurableSeq`] from `path`. Returns `None` if there is no file.
pub fn read(path: &Path) -> Result<Option<DurableSeq>> {
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StoreError::from_io(path, &error)),
    };
    let valid = bytes.chunks(SLOT_BYTES).filter_map(decode);
    valid.max_by_key(|durable| durable.generation).map(Some).ok_or_else(|| StoreError::Corrupt {
        what: "the sequence file",
        cause: format!("{}: it has no valid slot", path.display()),
    })
}

/// Clears the stored boot id, to simulate a reboot.
#[cfg(test)]
pub fn simulate_reboot(path: &Path) {
    let mut durable = read(path).unwrap().unwrap();
    durable.boot = None;
    std::fs::write(path, encode(&durable).unwrap()).unwrap();
}

fn encode(durable: &DurableSeq) -> io::Result<[u8; SLOT_BYTES]> {
    let json = serde_json::to_vec(durable)?;
    let mut slot = [0; SLOT_BYTES];
    let Some(body) = slot.get_mut(HEADER_BYTES..HEADER_BYTES + json.len()) else {
        return Err(io::Error::other("the sequence number does not fit its slot"));
    };
    body.copy_from_slice(&json);
    slot[..4].copy_from_slice(&(json.len() as u32).to_le_bytes());
    slot[4..HEADER_BYTES].copy_from_slice(&crc32fast::hash(&json).to_le_bytes());
    Ok(slot)
}

fn decode(slot: &[u8]) -> Option<DurableSeq> {
    let word = |at: usize| Some(u32::from_le_bytes(slot.get(at..at + 4)?.try_into().ok()?));
    let json = slot.get(HEADER_BYTES..HEADER_BYTES + word(0)? as usize)?;
    (word(4)? == crc32fast::hash(json)).then(|| serde_json::from_slice(json).ok())?
}

struct SeqFileState {
    path: PathBuf,
    file: File,
    durable: Mutex<DurableSeq>,
    /// True if the file was written since the last sync.
    dirty: AtomicBool,
    failed: AtomicBool,
}

/// The sequence file of an open store.
pub struct SeqFile {
    state: Arc<SeqFileState>,
}

impl SeqFile {
    /// Replaces the file by a new one with the current number of writes. This is durable once the
    /// function returns.
    pub fn open(path: &Path, writes: u64) -> Result<Self> {
        let failed = |error: io::Error| StoreError::from_io(path, &error);
        let manifest = durable_manifest(path, None);
        let durable = DurableSeq { writes, boot: boot_id(), manifest, generation: 0 };
        let slot = encode(&durable).map_err(failed)?;
        // Write to a temporary file: an empty file after a crash would look like corruption.
        let temporary = path.with_extension("seq.tmp");
        let file = File::create(&temporary).map_err(failed)?;
        file.write_all_at(&[slot, slot].concat(), 0).map_err(failed)?;
        file.sync_all().map_err(failed)?;
        std::fs::rename(&temporary, path).map_err(failed)?;
        if let Some(dir) = path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
            File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed)?;
        }
        let state = Arc::new(SeqFileState {
            path: path.to_owned(),
            file,
            durable: Mutex::new(durable),
            dirty: AtomicBool::new(false),
            failed: AtomicBool::new(false),
        });
        let weak = Arc::downgrade(&state);
        let thread = std::thread::Builder::new().name("store-seq".into());
        thread.spawn(move || sync_loop(&weak)).map_err(failed)?;
        Ok(Self { state })
    }

    /// Records that `writes` writes are durable. Call this only after syncing the store, and never
    /// with a lower number than before.
    ///
    /// # Errors
    /// The disk failed, now or when this file was last synced. The caller must not acknowledge the
    /// write.
    pub fn record(&self, writes: u64) -> Result<()> {
        let SeqFileState { path, file, durable, dirty, failed } = &*self.state;
        if failed.load(Ordering::Acquire) {
            return Err(StoreError::Io(format!("{}: it could not be synced", path.display())));
        }
        let mut durable = durable.lock();
        durable.writes = durable.writes.max(writes);
        durable.generation += 1;
        let offset = (durable.generation % SLOTS) * SLOT_BYTES as u64;
        let write = encode(&durable).and_then(|slot| file.write_all_at(&slot, offset));
        write.map_err(|error| StoreError::from_io(path, &error))?;
        dirty.store(true, Ordering::Release);
        Ok(())
    }
}

fn sync_loop(weak: &Weak<SeqFileState>) {
    let mut manifest = None;
    loop {
        sleep_blocking(SYNC_INTERVAL);
        let Some(state) = weak.upgrade() else { return };
        if !state.dirty.swap(false, Ordering::AcqRel) {
            continue;
        }
        if let Err(error) = state.file.sync_data() {
            // Do not retry: after a failed fsync, the kernel may drop the unwritten data and report
            // success.
            state.failed.store(true, Ordering::Release);
            tracing::error!(
                file = %state.path.display(), cause = %error,
                "the sequence file cannot be synced"
            );
            return;
        }
        manifest = durable_manifest(&state.path, manifest.as_ref());
        state.durable.lock().manifest = manifest.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_valid_slot_wins() {
        let dir = tempfile::tempdir().unwrap();
        let path = path_for(&dir.path().join("store"));
        assert_eq!(read(&path).unwrap(), None);
        let seq_file = SeqFile::open(&path, 3).unwrap();
        for writes in [5, 9, 9, 12] {
            seq_file.record(writes).unwrap();
            assert_eq!(read(&path).unwrap().unwrap().writes, writes);
        }
        let found = read(&path).unwrap().unwrap();
        assert_eq!(found.may_be_stale(), boot_id().is_none());
        let bytes = std::fs::read(&path).unwrap();
        let newest = (found.generation % SLOTS) as usize * SLOT_BYTES;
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
        let _repaired = SeqFile::open(&path, 2).unwrap();
        assert_eq!(read(&path).unwrap().unwrap().writes, 2);
    }
}
