//! Simulates disks: how long writes take, whether they fail or hang, and the small files of a data
//! folder. `store::MemoryStore` holds what a database contains.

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
    /// The shortest and longest fsync, in milliseconds.
    fsync_ms: (u64, u64),
    failing: bool,
    stuck: bool,
    waiting: Vec<Waker>,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// The lock with which the database's writes take turns.
    turns: Arc<Mutex<Turn>>,
    /// How many writes have asked for a turn so far.
    asked: u64,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            fsync_ms: HEALTHY_MS.get(),
            failing: false,
            stuck: false,
            waiting: Vec::new(),
            files: BTreeMap::new(),
            turns: Arc::default(),
            asked: 0,
        }
    }
}

/// A write without fsync is faster than an fsync by this factor.
const BUFFERED: u64 = 8;

const USUAL_MS: (u64, u64) = (0, 2);

thread_local! {
    static DISKS: RefCell<BTreeMap<IpAddr, Disk>> = const { RefCell::new(BTreeMap::new()) };
    /// The shortest and longest fsync of a healthy disk.
    static HEALTHY_MS: Cell<(u64, u64)> = const { Cell::new(USUAL_MS) };
}

pub(super) fn forget_all() {
    DISKS.take();
    HEALTHY_MS.set(USUAL_MS);
}

fn with<T>(host: IpAddr, change: impl FnOnce(&mut Disk) -> T) -> T {
    DISKS.with_borrow_mut(|disks| change(disks.entry(host).or_default()))
}

/// Sets the longest fsync of a healthy disk. Affects disks that are used for the first time, or
/// mended, after this.
pub fn set_default(longest_ms: u64) {
    HEALTHY_MS.set((longest_ms / 4, longest_ms));
}

/// Sets how long an fsync takes from now on.
pub fn slow_down(host: IpAddr, shortest_ms: u64, longest_ms: u64) {
    with(host, |disk| disk.fsync_ms = (shortest_ms, longest_ms));
}

/// Makes all reads and writes fail from now on.
pub fn fail(host: IpAddr) {
    with(host, |disk| disk.failing = true);
}

/// Makes every fsync hang from now on.
pub fn stick(host: IpAddr) {
    with(host, |disk| disk.stuck = true);
}

/// Makes the disk healthy again. Its files stay as they are.
pub fn mend(host: IpAddr) {
    let waiting = with(host, |disk| {
        disk.fsync_ms = HEALTHY_MS.get();
        disk.failing = false;
        disk.stuck = false;
        std::mem::take(&mut disk.waiting)
    });
    waiting.into_iter().for_each(Waker::wake);
}

/// Replaces the disk with a new, empty one.
pub fn replace(host: IpAddr) {
    mend(host);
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

/// Waits as long as one fsync takes on the running process's disk. Every simulated blocking job
/// begins with this.
pub async fn delay() {
    let Some(host) = process::try_host() else { return };
    busy(host, 1).await;
}

/// Performs a write of the current process's database, and takes as long as a real disk would.
///
/// Writes take turns. Those that wait during one fsync share the next, as in RocksDB. Data can be
/// read once its write has had its turn. Other threads run meanwhile.
pub fn write<T>(synced: bool, write: impl FnOnce() -> T) -> T {
    let host = process::try_host().filter(|_| thread::may_wait());
    let _turn = host.map(|host| thread::wait(turn(host, synced)));
    write()
}

/// Records which writes the last fsync covered.
#[derive(Default)]
struct Turn {
    /// The number of the last write that the fsync covered.
    covered: u64,
}

async fn turn(host: IpAddr, synced: bool) -> OwnedMutexGuard<Turn> {
    let (turns, number) = with(host, |disk| {
        disk.asked += 1;
        (Arc::clone(&disk.turns), disk.asked)
    });
    let mut turn = turns.lock_owned().await;
    if number > turn.covered {
        let covered = with(host, |disk| disk.asked);
        if synced {
            busy(host, 1).await;
            turn.covered = covered;
        } else {
            busy(host, BUFFERED).await;
        }
    }
    turn
}

/// Waits as long as an fsync takes, divided by `part`. A whole fsync (`part` is 1) hangs while the
/// disk is stuck.
async fn busy(host: IpAddr, part: u64) {
    let ms = with(host, |disk| {
        let (shortest, longest) = disk.fsync_ms;
        random::draw(|random| random.within(shortest..=longest)) / part
    });
    if ms > 0 {
        super::pass(Duration::from_millis(ms)).await;
    }
    if part > 1 {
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
///
/// # Errors
/// The disk fails.
pub fn check() -> io::Result<()> {
    let failing = process::try_host().is_some_and(|host| with(host, |disk| disk.failing));
    if failing { Err(io::Error::other("input/output error (simulated)")) } else { Ok(()) }
}

/// Reads a small file from the current process's disk. Returns `None` if there is none.
///
/// # Errors
/// The disk fails.
pub fn read_file(path: &Path) -> io::Result<Option<Vec<u8>>> {
    check()?;
    Ok(with(process::host(), |disk| disk.files.get(path).cloned()))
}

/// Replaces a whole small file. The file is durable once this returns.
///
/// # Errors
/// The disk fails.
pub fn replace_file(path: &Path, bytes: Vec<u8>) -> io::Result<()> {
    check()?;
    with(process::host(), |disk| disk.files.insert(path.to_owned(), bytes));
    Ok(())
}
