//! Fatal errors of a node.

use std::path::{Path, PathBuf};
use std::time::Duration;

use stegcluster_config::datadir::{DataDirError, is_disk_full};
use stegcluster_platform::auth::CredentialError;
use stegcluster_platform::auth::access::AccessError;
use stegcluster_platform::net::ListenError;
use stegcluster_platform::step::{NodeRef, Step};

use crate::bootstrap::BootstrapError;
use crate::raft;
use crate::state::Dismissal;
use crate::store::StoreError;

/// Why a node failed to start or had to exit.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NodeError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    #[error("{}: {cause}", dir.display())]
    Store { dir: PathBuf, cause: StoreError },
    #[error("the runtime could not be started: {0}")]
    Runtime(std::io::Error),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Raft(#[from] raft::StartError),
    /// A database write hung for longer than `Timings::fsync_exit_ms`.
    #[error(
        "a write to {} has hung for {} ms: the disk is stuck; \
         check the kernel log, repair the disk or move the directory, and restart the node",
        dir.display(), stalled.as_millis()
    )]
    DiskStuck { dir: PathBuf, stalled: Duration },
    /// The disk is full. Only reopening the database shows which writes succeeded.
    #[error("{}: {cause}; free some space, and start the node again", dir.display())]
    DiskFull { dir: PathBuf, cause: String },
    /// A write or fsync failed. The state on disk is unknown, so a retry is unsafe.
    #[error(
        "{}: {cause}, so this node can no longer store records safely, and stops; check the \
         kernel log, repair the disk, and restart the node", dir.display())]
    DiskFailed { dir: PathBuf, cause: String },
    /// The node's files were deleted or replaced. It keeps running, for a backup.
    #[error(
        "{cause} while this node was running, so it acknowledges nothing more; do not stop it \
         yet, because it may have the only copy of some records. First {}",
        Step::RescueLedger
    )]
    MissingFiles { cause: StoreError },
    /// Data that this node must keep is corrupt or lost, and there is no other node with a copy.
    #[error(
        "{}: this node's data is corrupt or lost ({cause}), and without peers it does not start, \
         and leaves its files alone; restore a backup, as \"Corrupt data\" in repair.md shows", dir.display())]
    Corrupt { dir: PathBuf, cause: String },
    /// The disk had too many corruption incidents.
    #[error(
        "{}: corrupt for the {times}th time ({cause}), so this machine's disk or memory is \
         probably faulty; replace the faulty part. Then {}",
        dir.display(), Step::Rejoin
    )]
    BadDisk { dir: PathBuf, times: usize, cause: String },
    /// The node must leave its cluster.
    #[error("{cause}; {}", dismissal_hint(dir, cause))]
    Dismissed { dir: PathBuf, cause: Dismissal },
    /// Raft failed while the node was running. The node must not vote with a state that it cannot
    /// trust.
    #[error("this node had to stop: {0}")]
    Failed(String),
}

/// Returns advice on what to do with a dismissed node's data directory.
fn dismissal_hint(dir: &Path, cause: &Dismissal) -> String {
    let node = NodeRef::in_dir(dir);
    let name = match cause {
        Dismissal::Outdated { .. } => return Step::ReplaceOldData.to_string(),
        Dismissal::Removed => "",
        Dismissal::Replaced | Dismissal::NameInUse { .. } => ". It then gets another name",
    };
    format!(
        "to use this machine again, {} here. Then {}{name}",
        Step::SetAside(node),
        Step::Invite(None)
    )
}

impl NodeError {
    /// Converts a failure of the database in `dir` to a fatal error.
    pub fn from_store(dir: &Path, cause: &StoreError) -> Self {
        let dir = dir.to_owned();
        let text = cause.to_string();
        match cause {
            StoreError::Full(_) => Self::DiskFull { dir, cause: text },
            StoreError::Missing { .. } => Self::MissingFiles { cause: cause.clone() },
            error if error.is_corruption() => Self::Corrupt { dir, cause: text },
            _ => Self::DiskFailed { dir, cause: text },
        }
    }

    /// Returns true for a disk failure. The node then exits immediately, without a leadership
    /// transfer.
    pub fn is_disk(&self) -> bool {
        matches!(
            self,
            Self::DiskStuck { .. }
                | Self::DiskFull { .. }
                | Self::DiskFailed { .. }
                | Self::Corrupt { .. }
        )
    }

    /// Returns true if a write failed for lack of space, while the node started or while it ran.
    pub fn is_disk_full(&self) -> bool {
        match self {
            Self::DiskFull { .. } => true,
            Self::DataDir(DataDirError::Io { cause, .. })
            | Self::Bootstrap(BootstrapError::DataDir(DataDirError::Io { cause, .. }))
            | Self::Access(AccessError::LocalToken { cause, .. }) => is_disk_full(cause),
            _ => false,
        }
    }

    /// Returns the cause if this is a corruption error.
    pub fn corruption(&self) -> Option<String> {
        match self {
            Self::Corrupt { cause, .. } => Some(cause.clone()),
            Self::Store { cause, dir } if cause.is_corruption() => {
                Some(format!("{}: {cause}", dir.display()))
            }
            Self::DataDir(error @ DataDirError::Corrupt { .. })
            | Self::Bootstrap(BootstrapError::DataDir(error @ DataDirError::Corrupt { .. })) => {
                Some(error.to_string())
            }
            _ => None,
        }
    }
}
