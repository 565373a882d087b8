//! Why an old data directory does not open.

use std::io;
use std::path::PathBuf;

use stegcluster_api::ident::counted;
use stegcluster_cluster::ledger::backup::BackupError;
use stegcluster_cluster::replica::NodeError;
use stegcluster_cluster::store::StoreError;
use stegcluster_config::datadir::{DataDirError, is_disk_full};
use stegcluster_platform::step::{NodeRef, Step};

/// What the conversion of a data directory has saved.
#[derive(Debug)]
pub struct Conversion {
    pub(super) backup: PathBuf,
    pub(super) records: u64,
    pub(super) keys: usize,
    /// The file with the records that do not fit into the backup's ledger, and their number.
    pub(super) conflicts: Option<(PathBuf, usize)>,
}

/// Why a node cannot run with an old data directory.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum OldDataError {
    #[error(
        "data directory {} is from version 0.3.0 or older, so its {} and {} are now in the backup \
         {};{} copy it to a private place, because it has the watermark keys unencrypted. Do the \
         same on the cluster's other nodes, which may have other records. To restore the copies, \
         {}",
        dir.display(), counted(saved.records, "record"), counted(saved.keys, "watermark key"),
        saved.backup.display(), describe_conflicts(saved),
        Step::RestoreBackup(NodeRef::in_dir(dir))
    )]
    BecameBackup { dir: PathBuf, saved: Box<Conversion> },
    #[error(
        "data directory {} is from version 0.3.0 or older, and is unchanged, because its ledger \
         cannot be saved as a backup: {cause}; {}",
        dir.display(),
        if cause.is_disk_full() {
            "make room for two more copies of it, and start the node again"
        } else {
            "start the node again once that is mended, or use the directory of another node"
        }
    )]
    NoBackup { dir: PathBuf, cause: Cause },
    #[error(
        "data directory {} is from an earlier version, and is unchanged, because it cannot be \
         upgraded: {cause}; {}, and start the node again",
        dir.display(),
        if cause.is_disk_full() { "make room for a copy of it" } else { "mend that" }
    )]
    NotUpgraded { dir: PathBuf, cause: Cause },
    #[error(
        "nothing was changed, because data directory {} is from an earlier version; start its \
         node once with this version, which needs no quorum to upgrade it. Then stop the node, \
         and repeat this command",
        dir.display()
    )]
    NeedsUpgrade { dir: PathBuf },
    #[error(
        "data directory {} is from version 0.3.0 or older, so its ledger must move to a new \
         cluster, which needs no `recover`; to save the ledger as a backup, {}",
        dir.display(), Step::StartHere(NodeRef::in_dir(dir))
    )]
    NeedsBackup { dir: PathBuf },
    /// The directory cannot be locked, or its store cannot be read.
    #[error(transparent)]
    Node(#[from] NodeError),
}

impl OldDataError {
    /// Returns true if a later attempt may succeed, once the disk has room.
    pub fn is_disk_full(&self) -> bool {
        match self {
            Self::NoBackup { cause, .. } | Self::NotUpgraded { cause, .. } => cause.is_disk_full(),
            Self::Node(error) => error.is_disk_full(),
            Self::BecameBackup { .. } | Self::NeedsUpgrade { .. } | Self::NeedsBackup { .. } => {
                false
            }
        }
    }
}

fn describe_conflicts(saved: &Conversion) -> String {
    let Some((file, records)) = &saved.conflicts else { return String::new() };
    format!(
        " keep {1} too, which has {0} from solo mode that the backup lacks. Then",
        counted(*records, "record"),
        file.display()
    )
}

/// Why a step of an upgrade or of a conversion has failed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "each variant only wraps its cause")]
pub enum Cause {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Backup(#[from] BackupError),
}

impl Cause {
    fn is_disk_full(&self) -> bool {
        match self {
            Self::Io(cause)
            | Self::DataDir(DataDirError::Io { cause, .. })
            | Self::Backup(BackupError::Io(cause)) => is_disk_full(cause),
            Self::Store(cause) => matches!(cause, StoreError::Full(_)),
            Self::DataDir(_) | Self::Backup(_) => false,
        }
    }
}
