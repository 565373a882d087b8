//! Finds files of a data directory that the node's user cannot use, typically because root once ran
//! the node, and those that another user controls. Begin with [`check_access`].

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::getuid;
use stegcluster_platform::auth::access::LOCAL_TOKEN_FILE;

use super::{
    DURABLE_SEQ_FILE, DataDirError, IDENTITY_FILE, LIST_PARENT, LOCK_FILE, MARKER_FILE,
    PROMISES_FILE, SECRET_FILE, SETTINGS_FILE, STORE_DIR, USER_NODES_PARENT,
};

/// Checks that this process may use the node's files in `dir`. Blocks on the disk.
///
/// # Errors
/// [`DataDirError::WrongOwner`] or [`DataDirError::WrongMode`], for the first file that it may not
/// use. Other problems are left to the code that opens the files.
pub fn check_access(dir: &Path) -> Result<(), DataDirError> {
    let is_denied = |file: &Path, needed: Access| {
        let is_in_the_way = needed.contains(Access::EXEC_OK) && file.is_file();
        !is_in_the_way && access(file, needed) == Err(Errno::ACCESS)
    };
    if let Some(parent) = own_parent(dir).filter(|parent| is_denied(parent, Access::EXEC_OK)) {
        return explain(parent, parent, getuid().as_raw());
    }
    match node_files(dir).into_iter().find(|(file, needed)| is_denied(file, *needed)) {
        Some((file, _)) => explain(dir, &file, getuid().as_raw()),
        None => Ok(()),
    }
}

/// Checks that `dir`, the secret in it and `secret_file` belong to this user or to root. Another
/// owner could have chosen the secret, and could read the ledger. Blocks on the disk.
///
/// # Errors
/// [`DataDirError::OtherUser`].
pub fn reject_other_user(dir: &Path, secret_file: Option<&Path>) -> Result<(), DataDirError> {
    let user = getuid().as_raw();
    let secret = dir.join(SECRET_FILE);
    // The owner of the parent could put another directory in the place of `dir`.
    for file in [own_parent(dir), Some(dir), Some(&secret), secret_file].into_iter().flatten() {
        if let Some(owner) = owner(file).filter(|owner| ![0, user].contains(owner)) {
            return Err(DataDirError::OtherUser { file: file.to_owned(), owner, user });
        }
    }
    Ok(())
}

/// Returns the parent of a default data directory. The node creates that too.
fn own_parent(dir: &Path) -> Option<&Path> {
    let parent = dir.parent()?;
    // A mount point such as `/data` is the operator's.
    let is_for_list = parent.ends_with(LIST_PARENT) && parent.parent() != Some(Path::new("/"));
    (is_for_list || parent.ends_with(USER_NODES_PARENT)).then_some(parent)
}

/// Lists the files that a node opens, with the access that it needs. They need not exist.
fn node_files(dir: &Path) -> Vec<(PathBuf, Access)> {
    let read_write = Access::READ_OK | Access::WRITE_OK;
    let store = dir.join(STORE_DIR);
    let mut files = vec![
        (dir.to_owned(), read_write | Access::EXEC_OK),
        (store.clone(), read_write | Access::EXEC_OK),
        (dir.join(LOCK_FILE), read_write),
        (dir.join(DURABLE_SEQ_FILE), read_write),
        (store.join(LOCK_FILE), read_write),
    ];
    let replaced =
        [IDENTITY_FILE, PROMISES_FILE, SECRET_FILE, SETTINGS_FILE, MARKER_FILE, LOCAL_TOKEN_FILE];
    files.extend(replaced.map(|name| (dir.join(name), Access::READ_OK)));
    let stored = fs::read_dir(store).into_iter().flatten().flatten();
    files.extend(stored.map(|entry| (entry.path(), Access::READ_OK)));
    files
}

fn owner(file: &Path) -> Option<u32> {
    file.metadata().ok().map(|metadata| metadata.uid())
}

/// Returns the error for `file` in `dir`, which `user` cannot use. If even its owner is hidden, the
/// cause is a directory further up, and a change of `dir` would not help.
fn explain(dir: &Path, file: &Path, user: u32) -> Result<(), DataDirError> {
    let Some(owner) = owner(file) else { return Ok(()) };
    let dir = dir.to_owned();
    let file = file.to_owned();
    match owner == user {
        true => Err(DataDirError::WrongMode { dir, file }),
        false => Err(DataDirError::WrongOwner { dir, file, owner, user }),
    }
}
