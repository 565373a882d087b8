//! Simulates the machines of a cluster: processes, network and disks. Everything runs on one thread
//! and on tokio's paused clock, and all randomness comes from one seed. Compiled only with the
//! feature `simulation`.
//!
//! A *host* is an IP address with a kernel, a disk and at most one process. Modules that would use
//! the operating system use this module instead: `rt`, `net`, `clock`, `datadir`, and the runtime
//! that `raft` gives to openraft.
//!
//! Begin with [`begin`]. `process` defines what a crash does, and `net` how connections notice it.

pub mod disk;
pub mod hooks;
pub mod mutation;
pub mod net;
pub mod process;
pub mod random;
pub mod thread;

use std::time::Duration;

/// A simulation run on this thread. Dropping it resets all simulated state. Drop it after the run's
/// runtime.
pub struct Run(());

/// Begins a run with `seed` on this thread.
pub fn begin(seed: u64) -> Run {
    random::seed(seed);
    Run(())
}

impl Drop for Run {
    fn drop(&mut self) {
        process::forget_all();
        net::forget_all();
        disk::forget_all();
        hooks::forget_all();
        mutation::set(None);
        crate::clock::begin();
    }
}

/// Lets simulated time pass.
pub async fn pass(time: Duration) {
    tokio::time::sleep(time).await;
}
