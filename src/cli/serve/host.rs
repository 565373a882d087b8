//! Warns, when a node starts, of what its machine lacks. Begin with [`warn_about_limits`].

use rustix::process::{Resource, getrlimit};
use stegcluster_api::limits::{CLIENT_CONNECTIONS_MAX, PEER_CONNECTIONS_MAX};
use stegcluster_imaging::subprocess;

/// The file descriptors of RocksDB (512), and a reserve.
const OTHER_FILES: usize = 512 + 128;
/// The file descriptors that a node needs at full load.
const OPEN_FILES_MIN: u64 = (CLIENT_CONNECTIONS_MAX + PEER_CONNECTIONS_MAX + OTHER_FILES) as u64;

/// Logs a warning if the limit of open files is low, and one if the image decoders lack their
/// sandbox. Waits for a child process.
pub(super) fn warn_about_limits() {
    if let Some(limit) = getrlimit(Resource::Nofile).current
        && limit < OPEN_FILES_MIN
    {
        tracing::warn!(
            "this node may open only {limit} files, and needs {OPEN_FILES_MIN} at full load. Raise \
             the limit with `ulimit -n 8192`, or with LimitNOFILE=8192 in a systemd unit"
        );
    }
    // Other systems have no sandbox, and their users cannot change that.
    if cfg!(target_os = "linux")
        && let Some(confinement) = subprocess::confinement()
        && let missing @ [_, ..] = &confinement.missing()[..]
    {
        tracing::warn!(
            "the sandbox of the image decoders lacks {}. Use Linux 5.13 or later, with `landlock` in \
             /sys/kernel/security/lsm. A container or a systemd unit must allow the system calls \
             seccomp and landlock_*",
            missing.join(" and ")
        );
    }
}
