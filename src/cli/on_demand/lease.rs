//! Tells an on-demand node how long commands need it.
//!
//! Each command holds a shared lock (flock(2)) on the data directory itself. The node waits for the
//! exclusive lock, and keeps that until it has exited. So the kernel ends the lease of a killed
//! command, and a command that comes later waits until the old node is gone.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

/// A command's claim on the node in a data directory. Dropping it ends the claim.
pub struct Lease {
    _lock: File,
}

/// What the locks on a data directory show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseState {
    Free,
    /// A command needs the node.
    Held,
    /// The node is stopping.
    Ended,
}

impl Lease {
    /// Takes a lease. Waits for a node that is stopping.
    pub fn take(dir: &Path) -> io::Result<Self> {
        let lock = File::open(dir)?;
        lock.lock_shared()?;
        Ok(Self { _lock: lock })
    }
}

/// Waits until no command has a lease. None gets one until the returned file is closed.
pub fn wait_for_end(dir: &Path) -> io::Result<File> {
    let lock = File::open(dir)?;
    lock.lock()?;
    Ok(lock)
}

/// Returns the state of the leases on `dir`. A directory that cannot be opened has none.
pub fn state(dir: &Path) -> LeaseState {
    let Ok(lock) = File::open(dir) else { return LeaseState::Free };
    match lock.try_lock() {
        Ok(()) | Err(TryLockError::Error(_)) => LeaseState::Free,
        Err(TryLockError::WouldBlock) if lock.try_lock_shared().is_ok() => LeaseState::Held,
        Err(TryLockError::WouldBlock) => LeaseState::Ended,
    }
}
