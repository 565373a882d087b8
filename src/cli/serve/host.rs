//! Prepares the process of a node, and warns of what its machine lacks.
//!
//! Each such warning has the field `machine_lacks`, by which tests tell it from other warnings.

use rustix::process::{Resource, getrlimit};
use stegcluster_api::limits::{CLIENT_CONNECTIONS_MAX, PEER_CONNECTIONS_MAX};
use stegcluster_imaging::subprocess;
use stegcluster_platform::process;

/// The file descriptors of RocksDB (512), and a reserve.
const OTHER_FILES: usize = 512 + 128;
/// The file descriptors that a node needs at full load.
const OPEN_FILES_MIN: u64 = (CLIENT_CONNECTIONS_MAX + PEER_CONNECTIONS_MAX + OTHER_FILES) as u64;

/// Protects this process's memory and files, and raises its limit of open files. Logs a warning for
/// each of these that fails, and if the image decoders lack their sandbox. To find that out, it
/// starts one decoder process, and waits for it.
pub(super) fn prepare() {
    process::disable_core_dumps();
    process::restrict_huge_pages();
    process::restrict_umask();
    process::raise_fd_limit();
    if let Some(limit) = getrlimit(Resource::Nofile).current
        && limit < OPEN_FILES_MIN
    {
        tracing::warn!(
            machine_lacks = "open files",
            "this node may open only {limit} files, and needs {OPEN_FILES_MIN} at full load; set \
             LimitNOFILE=8192 in its systemd unit, or first run `ulimit -n 8192`"
        );
    }
    // Other systems have no sandbox, and their users cannot change that.
    if cfg!(target_os = "linux")
        && let Some(confinement) = subprocess::confinement()
        && let missing @ [_, ..] = &confinement.missing()[..]
    {
        tracing::warn!(
            machine_lacks = "sandbox",
            "the sandbox of the image decoders lacks {}, so this node is less protected against a \
             malicious image; use Linux 5.13 or later with Landlock, and let a container or a \
             systemd unit make the system calls seccomp and landlock_*",
            missing.join(" and ")
        );
    }
}
