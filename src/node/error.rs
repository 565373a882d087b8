//! Errors that keep a node from starting, or that end it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::auth::TrustError;
use crate::auth::access::AccessError;
use crate::consensus::bootstrap::FormationError;
use crate::consensus::raft;
use crate::host::datadir::DataDirError;
use crate::host::net::ListenError;
use crate::host::store::StoreError;

/// Why a node could not start, or had to end.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("{}: {cause}", folder.display())]
    Store { folder: PathBuf, cause: StoreError },
    #[error("cover {}: {cause}", file.display())]
    Cover { file: PathBuf, cause: String },
    #[error("the runtime could not be started: {0}")]
    Runtime(std::io::Error),
    #[error("signals cannot be caught: {0}")]
    Signals(String),
    #[error(transparent)]
    Formation(#[from] FormationError),
    #[error(transparent)]
    Raft(#[from] raft::StartError),
    /// A write to the database hung for so long that the node is useless.
    #[error(
        "a write to {} has not ended for {} ms (timings.fsync_exit_ms = {limit_ms}): the disk is \
         stuck; see the kernel's log, repair the disk or move the folder, and start the node again",
        folder.display(), stalled.as_millis()
    )]
    DiskStuck { folder: PathBuf, stalled: Duration, limit_ms: u64 },
    /// The disk is full. Only reopening the database shows which writes succeeded.
    #[error("{}: no space left on the disk; free some, and start the node again", folder.display())]
    DiskFull { folder: PathBuf },
    /// A write or fsync failed. Nobody knows which data reached the disk, and a retry would not
    /// show it.
    #[error(
        "{}: {cause}; this node can no longer store records safely, and stops. See the kernel's \
         log, repair the disk, and start the node again. If the disk is lost, start the node with \
         an empty data folder: it then joins its cluster again", folder.display()
    )]
    DiskFailed { folder: PathBuf, cause: String },
    /// Data that this node must keep is damaged or lost, and there is no other node with a copy.
    #[error(
        "{folder}: this node's data are damaged or lost: {cause}. There are no other nodes to \
         restore them from, so the node does not start, and leaves the folder unchanged. Restore a \
         backup into an empty folder (stegcluster restore), or keep the data that can still be read: \
         stegcluster recover --data-dir {folder} --damage-is-accepted", folder = folder.display()
    )]
    Damaged { folder: PathBuf, cause: String },
    /// The disk has damaged data too often.
    #[error(
        "{}: damaged for the {times}th time ({cause}); this machine's disk or memory is probably \
         faulty: replace it, and start the node with an empty data folder", folder.display()
    )]
    BadDisk { folder: PathBuf, times: usize, cause: String },
    /// An operator removed the node from its cluster.
    #[error("this node was removed from its cluster (stegcluster members remove); {}", after_removal(folder, *records))]
    Removed {
        folder: PathBuf,
        /// Number of records that exist only in this node's journal.
        records: u64,
    },
    /// Raft failed while the node was running. The node must not vote with a state that it cannot
    /// trust.
    #[error("this node had to stop: {0}")]
    Failed(String),
}

/// Tells the operator what to do with the data folder of a removed node.
fn after_removal(folder: &Path, records: u64) -> String {
    let folder = folder.display();
    if records == 0 {
        return format!("to add it again, start it with an empty data folder instead of {folder}");
    }
    format!(
        "{records} records that it acknowledged alone are only in {folder}: keep that folder, and \
         start this node with it once more while the cluster has a leader; it hands them over, and \
         ends"
    )
}

impl NodeError {
    /// Returns the error that ends a node after its database in `folder` failed with `cause`.
    pub(super) fn of_disk(folder: &Path, cause: &StoreError) -> Self {
        let (folder, text) = (folder.to_owned(), cause.to_string());
        match cause {
            StoreError::Full(_) => Self::DiskFull { folder },
            damage if damage.is_damage() => Self::Damaged { folder, cause: text },
            _ => Self::DiskFailed { folder, cause: text },
        }
    }

    /// Returns true if the user can solve the problem by starting the node differently.
    pub fn is_usage(&self) -> bool {
        match self {
            Self::DataDir(_)
            | Self::Listen(_)
            | Self::Access(_)
            | Self::Trust(_)
            | Self::Store { .. }
            | Self::Cover { .. } => true,
            Self::Runtime(_)
            | Self::Signals(_)
            | Self::Formation(_)
            | Self::Raft(_)
            | Self::DiskStuck { .. }
            | Self::DiskFull { .. }
            | Self::DiskFailed { .. }
            | Self::Damaged { .. }
            | Self::BadDisk { .. }
            | Self::Removed { .. }
            | Self::Failed(_) => false,
        }
    }

    /// Returns true if the disk can no longer be written or trusted. The node then ends without a
    /// hand-over and without waiting.
    pub(super) fn is_disk(&self) -> bool {
        matches!(
            self,
            Self::DiskStuck { .. }
                | Self::DiskFull { .. }
                | Self::DiskFailed { .. }
                | Self::Damaged { .. }
        )
    }

    /// Describes the damage, if the error is about damaged data.
    pub(super) fn damage(&self) -> Option<String> {
        match self {
            Self::Damaged { cause, .. } => Some(cause.clone()),
            Self::Store { cause, folder } if cause.is_damage() => {
                Some(format!("{}: {cause}", folder.display()))
            }
            Self::DataDir(error @ DataDirError::Damaged { .. })
            | Self::Formation(FormationError::DataDir(error @ DataDirError::Damaged { .. })) => {
                Some(error.to_string())
            }
            _ => None,
        }
    }
}
