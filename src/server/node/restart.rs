//! Restarts a node in place: after a full disk, after corruption, or when a drill stops an
//! unsupervised node.
//!
//! The process calls `exec` on its own binary, which discards the failed database and any hung
//! threads. The process id stays the same, so a supervisor sees no exit.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use stegcluster_cluster::replica::NodeError;
use stegcluster_cluster::store::Disk;
use stegcluster_host::{clock, executable, rt};
use tokio_util::sync::CancellationToken;

/// How often to check the free space.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before a restart, if a write failed although the disk reports free space.
const RETRY_BACKOFF: Duration = Duration::from_secs(2);
/// Interval between log messages while waiting.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Set if an operator stopped the node for a restart. Holds the time after which the node restarts
/// itself, or `None` if that is left to a supervisor.
pub(super) type RestartRequest = Arc<OnceLock<Option<Duration>>>;

/// Blocks until the disk of `dir` has enough free space. Returns false if `stop` is cancelled.
pub(super) fn wait_for_space(
    dir: &Path,
    disk: &Disk,
    cause: &NodeError,
    stop: &CancellationToken,
) -> bool {
    // A disk with free blocks may be out of inodes or quota. Only another attempt shows a change.
    let backoff = if disk.has_enough_space(dir) { RETRY_BACKOFF } else { Duration::ZERO };
    let started = clock::now();
    let limit_bytes = stegcluster_api::limits::DISK_RESUME_BYTES;
    let mut logged_at = None;
    while !stop.is_cancelled() {
        if started.elapsed() >= backoff && disk.has_enough_space(dir) {
            tracing::info!("the disk has free space again; restarting");
            return true;
        }
        if logged_at.is_none_or(|at: clock::Instant| at.elapsed() >= LOG_INTERVAL) {
            logged_at = Some(clock::now());
            tracing::error!(
                dir = %dir.display(), limit_bytes, %cause,
                "the disk is full: this node has stopped serving; free some space"
            );
        }
        rt::sleep_blocking(POLL_INTERVAL);
    }
    false
}

/// Re-executes this binary with the same arguments. Returns only on failure.
pub(super) fn reexec() -> io::Error {
    exec(std::env::args_os().skip(1))
}

/// Like [`reexec`], but the node stays down for `downtime`. This is as abrupt as SIGKILL: the
/// kernel ends all threads and closes all connections, and only the log is flushed.
pub(super) fn reexec_after(downtime: Duration) -> io::Error {
    let wait = ["_restart", &downtime.as_millis().to_string(), "--"].map(OsString::from);
    exec(wait.into_iter().chain(std::env::args_os().skip(1)))
}

/// Re-executes this binary with `arguments`. Returns only on failure.
pub fn exec(arguments: impl IntoIterator<Item = OsString>) -> io::Error {
    stegcluster_host::observe::log::flush();
    executable::command().args(arguments).exec()
}
