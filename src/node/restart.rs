//! Restarts a node after its disk was full, once there is free space again. A node with damaged
//! data also restarts in this way, in order to heal. So does a node without a supervisor after a
//! drill has crashed or stopped it.
//!
//! The process replaces itself with a new run of the same program (`exec`). This reliably gets rid
//! of the failed database and of threads that may hang in it. The process id stays the same, so a
//! supervisor does not notice.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::host::rt;
use crate::host::store::Disk;

/// How often to check the free space.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often the log says that the node still waits.
const REMIND: Duration = Duration::from_secs(10);

/// Set if an operator stopped the node for a restart. Holds the time after which the node restarts
/// itself, or `None` if that is left to a supervisor.
pub type RestartRequest = Arc<OnceLock<Option<Duration>>>;

/// Waits until the disk of `folder` has enough free space. The node serves nobody meanwhile.
/// Returns false if `stop` is cancelled first.
pub fn await_room(folder: &Path, disk: &Disk, stop: &CancellationToken) -> bool {
    let limit_bytes = crate::limits::DISK_ENOUGH_BYTES;
    let mut reminded = None;
    while !stop.is_cancelled() {
        if disk.has_enough(folder) {
            tracing::info!("there is room on the disk again: starting again");
            return true;
        }
        if reminded.is_none_or(|at: clock::Instant| at.elapsed() >= REMIND) {
            reminded = Some(clock::now());
            tracing::error!(
                folder = %folder.display(), limit_bytes,
                "the disk is full: this node serves nobody and waits for room; free some space"
            );
        }
        rt::pause_thread(LOOK_EVERY);
    }
    false
}

/// Replaces this process with a new run of the same program and arguments. Returns only if that
/// fails.
pub fn start_again() -> io::Error {
    exec(std::env::args_os().skip(1))
}

/// Like [`start_again`], but the node stays down for `downtime`. This is as abrupt as SIGKILL: the
/// kernel ends all threads and closes all connections, and nothing is flushed.
pub fn start_again_after(downtime: Duration) -> io::Error {
    let wait = ["_restart", &downtime.as_millis().to_string(), "--"].map(OsString::from);
    exec(wait.into_iter().chain(std::env::args_os().skip(1)))
}

/// Replaces this process with the same program and other `arguments`. Returns only if that fails.
pub fn exec(arguments: impl IntoIterator<Item = OsString>) -> io::Error {
    // If an upgrade or a build has replaced the file, Linux still has the running program.
    let file = std::env::current_exe().ok().filter(|file| file.exists());
    let mut command = Command::new(file.unwrap_or_else(|| "/proc/self/exe".into()));
    command.arg0(std::env::args_os().next().unwrap_or_default()).args(arguments).exec()
}
