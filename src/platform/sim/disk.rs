//! Simulates disk latency, failures and stalls, and stores the small files of a data directory. The
//! database contents live in `store::MemoryStore`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard};

use super::{process, random, thread};

struct Disk {
    /// Minimum and maximum fsync latency.
    fsync_ms: (u64, u64),
    failing: bool,
    stuck: bool,
    waiting: Vec<Waker>,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// Serialises the database's writes.
    write_lock: Arc<Mutex<SyncState>>,
    /// The sequence number of the latest queued write.
    write_seq: u64,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            fsync_ms: HEALTHY_FSYNC_MS.get(),
            failing: false,
            stuck: false,
            waiting: Vec::new(),
            files: BTreeMap::new(),
            write_lock: Arc::default(),
            write_seq: 0,
        }
    }
}

/// A write without fsync is faster than an fsync by this factor.
const BUFFERED_SPEEDUP: u64 = 8;

const DEFAULT_FSYNC_MS: (u64, u64) = (0, 2);

thread_local! {
    static DISKS: RefCell<BTreeMap<IpAddr, Disk>> = const { RefCell::new(BTreeMap::new()) };
    /// Minimum and maximum fsync latency of a healthy disk.
    static HEALTHY_FSYNC_MS: Cell<(u64, u64)> = const { Cell::new(DEFAULT_FSYNC_MS) };
}

pub(super) fn reset_all() {
    DISKS.take();
    HEALTHY_FSYNC_MS.set(DEFAULT_FSYNC_MS);
}

fn with<T>(host: IpAddr, change: impl FnOnce(&mut Disk) -> T) -> T {
    DISKS.with_borrow_mut(|disks| change(disks.entry(host).or_default()))
}

/// Sets the maximum fsync latency of disks that are created or repaired after this call.
pub fn set_default(max_ms: u64) {
    HEALTHY_FSYNC_MS.set((max_ms / 4, max_ms));
}

/// Sets the range of the host's fsync latency.
pub fn slow_down(host: IpAddr, min_ms: u64, max_ms: u64) {
    with(host, |disk| disk.fsync_ms = (min_ms, max_ms));
}

/// Makes all reads and writes fail from now on.
pub fn fail(host: IpAddr) {
    with(host, |disk| disk.failing = true);
}

/// Makes every fsync hang from now on.
pub fn stall(host: IpAddr) {
    with(host, |disk| disk.stuck = true);
}

/// Clears all disk faults. Files are unchanged.
pub fn repair(host: IpAddr) {
    let waiting = with(host, |disk| {
        disk.fsync_ms = HEALTHY_FSYNC_MS.get();
        disk.failing = false;
        disk.stuck = false;
        std::mem::take(&mut disk.waiting)
    });
    waiting.into_iter().for_each(Waker::wake);
}

/// Replaces the disk with a new, empty one.
pub fn replace(host: IpAddr) {
    repair(host);
    with(host, |disk| disk.files.clear());
}

/// Returns a copy of the disk's small files.
pub fn files(host: IpAddr) -> BTreeMap<PathBuf, Vec<u8>> {
    with(host, |disk| disk.files.clone())
}

/// Replaces the disk's small files with a copy from [`files`].
pub fn restore_files(host: IpAddr, files: BTreeMap<PathBuf, Vec<u8>>) {
    with(host, |disk| disk.files = files);
}

/// Sleeps for one fsync on the current host's disk. Called before each simulated blocking job.
pub async fn delay() {
    let Some(host) = process::try_host() else { return };
    io_delay(host, 1).await;
}

/// Runs a database write with simulated disk latency. Other simulated threads run meanwhile.
///
/// Writes are serialised. Writes queued during an fsync share the next one, like RocksDB's group
/// commit. Data becomes readable only after the delay.
pub fn write<T>(synced: bool, write: impl FnOnce() -> T) -> T {
    let _guard = match process::try_host() {
        Some(host) if thread::can_block() => Some(thread::block_on(begin_write(host, synced))),
        Some(_) | None => None,
    };
    write()
}

/// Group commit state.
#[derive(Default)]
struct SyncState {
    /// The sequence number of the last write covered by an fsync.
    synced_seq: u64,
}

async fn begin_write(host: IpAddr, synced: bool) -> OwnedMutexGuard<SyncState> {
    let (write_lock, seq) = with(host, |disk| {
        disk.write_seq += 1;
        (Arc::clone(&disk.write_lock), disk.write_seq)
    });
    let mut state = write_lock.lock_owned().await;
    if seq > state.synced_seq {
        let synced_seq = with(host, |disk| disk.write_seq);
        if synced {
            io_delay(host, 1).await;
            state.synced_seq = synced_seq;
        } else {
            io_delay(host, BUFFERED_SPEEDUP).await;
        }
    }
    state
}

/// Sleeps for the fsync latency divided by `divisor`. A full fsync (`divisor` 1) also blocks while
/// the disk is stuck.
async fn io_delay(host: IpAddr, divisor: u64) {
    let ms = with(host, |disk| {
        let (min, max) = disk.fsync_ms;
        random::draw(|rng| rng.range(min..=max)) / divisor
    });
    if ms > 0 {
        super::advance(Duration::from_millis(ms)).await;
    }
    if divisor > 1 {
        return;
    }
    poll_fn(|context| {
        with(host, |disk| {
            if !disk.stuck {
                return Poll::Ready(());
            }
            disk.waiting.push(context.waker().clone());
            Poll::Pending
        })
    })
    .await;
}

/// Checks that the current process's disk works.
pub fn check() -> io::Result<()> {
    let failing = process::try_host().is_some_and(|host| with(host, |disk| disk.failing));
    if failing { Err(io::Error::other("input/output error (simulated)")) } else { Ok(()) }
}

/// Reads a small file from the current process's disk. Returns `None` if there is none.
pub fn read_file(path: &Path) -> io::Result<Option<Vec<u8>>> {
    check()?;
    Ok(with(process::host(), |disk| disk.files.get(path).cloned()))
}

/// Replaces a whole small file. The file is durable once this returns.
pub fn replace_file(path: &Path, bytes: Vec<u8>) -> io::Result<()> {
    check()?;
    with(process::host(), |disk| disk.files.insert(path.to_owned(), bytes));
    Ok(())
}
