//! Tells an on-demand node how long commands need it.
//!
//! Each command holds a shared lock (flock(2)) on the data directory itself. The node waits for the
//! exclusive lock, and keeps that until it has exited. So the kernel ends the claim of a killed
//! command, and a command that comes later waits until the old node is gone.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::time::Duration;

use stegcluster_platform::clock;
use stegcluster_platform::rt::sleep_blocking;

/// How long a command waits for a lock. A node that does not stop kills itself before this time.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_POLL: Duration = Duration::from_millis(5);

/// A command's claim on the node in a data directory. Dropping it ends the claim.
pub struct Claim {
    _lock: File,
}

/// What the locks on a data directory show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimState {
    /// Nobody has a lock.
    Free,
    /// A command needs the node.
    Held,
    /// The node is stopping.
    Ended,
}

impl Claim {
    /// Takes a claim. Waits for a node that is stopping.
    pub fn take(dir: &Path) -> io::Result<Self> {
        Ok(Self { _lock: lock(dir, File::try_lock_shared)? })
    }
}

/// Locks `dir` with `try_lock`. Gives up after [`LOCK_TIMEOUT`].
pub fn lock(dir: &Path, try_lock: fn(&File) -> Result<(), TryLockError>) -> io::Result<File> {
    let file = File::open(dir)?;
    let started = clock::now();
    loop {
        match try_lock(&file) {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if started.elapsed() >= LOCK_TIMEOUT => {
                let text = "another process keeps its lock, and `lslocks` names that process";
                return Err(io::Error::new(io::ErrorKind::TimedOut, text));
            }
            Err(TryLockError::WouldBlock) => sleep_blocking(LOCK_POLL),
        }
    }
}

/// Waits until no command has a claim. None gets one until the returned file is closed.
pub fn wait_for_end(dir: &Path) -> io::Result<File> {
    let lock = File::open(dir)?;
    lock.lock()?;
    Ok(lock)
}

/// Returns the state of the claims on `dir`. A directory that cannot be opened has none.
pub fn state(dir: &Path) -> ClaimState {
    let Ok(lock) = File::open(dir) else { return ClaimState::Free };
    match lock.try_lock() {
        Ok(()) | Err(TryLockError::Error(_)) => ClaimState::Free,
        Err(TryLockError::WouldBlock) if lock.try_lock_shared().is_ok() => ClaimState::Held,
        Err(TryLockError::WouldBlock) => ClaimState::Ended,
    }
}
