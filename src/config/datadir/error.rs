//! Why a data directory cannot be used.

use std::io;
use std::path::{Path, PathBuf};

use stegcluster_api::ident::{FORMAT, NodeName};
use stegcluster_platform::step::{NodeRef, Step};

use super::names::IDENTITY_FILE;

pub(super) type Result<T> = std::result::Result<T, DataDirError>;

/// What is wrong with the data of a node that would lead alone, beside its own cluster.
pub const OUTDATED: &str = "is an older copy, from before the other members joined";

/// Why a data directory cannot be used. Each message is one line and says what to do.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum DataDirError {
    #[error(
        "data directory {} is in use by process {pid}; to replace a node that runs there, {}", path.display(), Step::Restart(NodeRef::in_dir(path)))]
    Locked { path: PathBuf, pid: String },
    #[error(
        "{} is not empty and not a data directory (it has no {IDENTITY_FILE}); \
         pass an empty or new directory to --data-dir",
        path.display()
    )]
    Foreign { path: PathBuf },
    #[error("{} is not a data directory: it has no {IDENTITY_FILE}", path.display())]
    NotDataDir { path: PathBuf },
    #[error(
        "data directory {} has lost its {IDENTITY_FILE}; see \"Corrupt data\" in repair.md", path.display())]
    NoIdentity { path: PathBuf },
    #[error(
        "nothing was changed, because data directory {} has format {found}, and stegcluster {} \
         supports up to {FORMAT}; run a version that supports format {found}",
        path.display(), env!("CARGO_PKG_VERSION")
    )]
    NewerFormat { path: PathBuf, found: u32 },
    #[error(
        "data directory {} belongs to {owner}, this node is {node}; correct --id or --data-dir", path.display())]
    OtherNode { path: PathBuf, owner: NodeName, node: NodeName },
    #[error(
        "{file} belongs to user {owner}, who could read or replace it, so the node does not \
         start; run the node as that user. If you trust the content, run `sudo chown -R {user} \
         {file}` instead",
        file = file.display()
    )]
    OtherUser { file: PathBuf, owner: u32, user: u32 },
    #[error(
        "the node in {} last ran with {flags}, and would now have less protection, so it does not \
         start; add {flags} again. To give that protection up, start once with \
         --allow-less-protection", path.display()
    )]
    LessProtection { path: PathBuf, flags: String },
    #[error(
        "the node in {} is a member of a cluster, but has no secret, so it does not start; copy \
         the secret of another member, and name the copy with --cluster-secret-file",
        path.display()
    )]
    NoSecret { path: PathBuf },
    #[error("{} is corrupt: {cause}", path.display())]
    Corrupt { path: PathBuf, cause: String },
    #[error("cannot {action} {}: {cause}{}", path.display(), hint(cause))]
    Io { action: &'static str, path: PathBuf, cause: io::Error },
}

/// Returns true if a write failed because the disk or the user's quota is full.
pub fn is_disk_full(cause: &io::Error) -> bool {
    matches!(cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn hint(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            "; make the directory writable for this user, with `sudo chown -R` if root has run the node"
        }
        _ if is_disk_full(cause) => {
            "; free some space, or choose a directory on another disk with --data-dir"
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
            ", because a file is in the way; choose a directory with --data-dir"
        }
        _ => "",
    }
}

pub(super) fn io_error(
    action: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> DataDirError {
    let path = path.to_owned();
    move |cause| DataDirError::Io { action, path, cause }
}

pub(super) fn corrupt(path: &Path, cause: impl std::fmt::Display) -> DataDirError {
    DataDirError::Corrupt { path: path.to_owned(), cause: cause.to_string() }
}
