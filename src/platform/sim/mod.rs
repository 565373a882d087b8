//! Simulates the machines of a cluster: processes, network and disks. Everything runs on one thread
//! and on tokio's paused clock, and all randomness comes from one seed. Compiled only with the
//! feature `simulation`.
//!
//! A *host* is an IP address with a kernel, a disk and at most one process. Modules that would use
//! the operating system use this module instead: `rt`, `net`, `clock`, `datadir`, and the runtime
//! that `raft` gives to openraft.
//!
//! The entry point is [`begin`]. `process` models crashes, and `net` their effect on connections.

pub mod disk;
pub mod hooks;
pub mod mutation;
pub mod net;
pub mod process;
pub mod random;
pub mod thread;

use std::time::Duration;

/// Resets this thread's simulation state on drop. Must outlive the run's runtime.
pub struct RunGuard(());

/// Begins a run with `seed` on this thread.
pub fn begin(seed: u64) -> RunGuard {
    random::seed(seed);
    RunGuard(())
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        process::reset_all();
        net::reset_all();
        disk::reset_all();
        hooks::reset_all();
        mutation::set(None);
        crate::clock::reset();
    }
}

/// Sleeps for `duration` of simulated time.
pub async fn advance(duration: Duration) {
    tokio::time::sleep(duration).await;
}
