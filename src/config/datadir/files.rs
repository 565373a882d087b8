//! The data directory's files on a real disk.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Seek as _, Write as _};
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Access, access};
use rustix::io::Errno;
use stegcluster_platform::clock;
use stegcluster_platform::rt::sleep_blocking;

use super::error::{DataDirError, io_error};
use super::names::{
    DURABLE_SEQ_FILE, IDENTITY_FILE, LOCK_FILE, LOST_AND_FOUND, SECRET_FILE, STORE_DIR,
};

const TEMPORARY_SUFFIX: &str = ".tmp";

/// How long to wait for the lock. During a restart, the old process may still hold it after closing
/// its ports.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
const LOCK_POLL: Duration = Duration::from_millis(10);

/// A directory lock that is released on drop.
pub type Lock = File;

/// Creates the data directory if needed, validates it, and locks it.
pub fn open_dir(path: &Path) -> Result<Lock, DataDirError> {
    // Check first, because an unreadable file would look like a failed disk or like lost data.
    check_store_is_readable(path)?;
    fs::create_dir_all(path).map_err(io_error("create data directory", path))?;
    // Check before locking, so that no lock file is created in an unrelated directory.
    reject_foreign(path)?;
    lock(path)
}

/// Fails if this user may not read the database, typically because root has once run the node.
fn check_store_is_readable(dir: &Path) -> Result<(), DataDirError> {
    let store = dir.join(STORE_DIR);
    let files = fs::read_dir(&store).into_iter().flatten().flatten().map(|entry| entry.path());
    for path in files.chain([store, dir.join(DURABLE_SEQ_FILE)]) {
        if let Err(denied @ Errno::ACCESS) = access(&path, Access::READ_OK) {
            return Err(io_error("read", &path)(denied.into()));
        }
    }
    Ok(())
}

/// Refuses a directory that has contents but no identity. Leftovers of an interrupted creation are
/// allowed: a lock, or a half-written identity.
fn reject_foreign(path: &Path) -> Result<(), DataDirError> {
    if path.join(IDENTITY_FILE).exists() {
        return Ok(());
    }
    if path.join(DURABLE_SEQ_FILE).exists() {
        return Err(DataDirError::NoIdentity { path: path.to_owned() });
    }
    for entry in fs::read_dir(path).map_err(io_error("read data directory", path))? {
        let entry = entry.map_err(io_error("read data directory", path))?;
        let name = entry.file_name();
        let half_written = format!("{IDENTITY_FILE}{TEMPORARY_SUFFIX}");
        // An operator may copy the secret into a new member's directory before its first start.
        let known = [LOCK_FILE, LOST_AND_FOUND, SECRET_FILE, half_written.as_str()];
        if !known.iter().any(|known| name == *known) {
            return Err(DataDirError::Foreign { path: path.to_owned() });
        }
    }
    Ok(())
}

/// Locks `dir`, waiting up to `LOCK_TIMEOUT`. Writes the process id into the lock file, so that
/// other processes can report who holds the lock.
pub fn lock(dir: &Path) -> Result<Lock, DataDirError> {
    let path = dir.join(LOCK_FILE);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(io_error("write", &path))?;
    acquire(dir, &file)?;
    let write = |file: &mut File| {
        file.set_len(0)?;
        file.rewind()?;
        writeln!(file, "{}", std::process::id())?;
        // Sync now, so that a full disk is noticed here and not at the first vote.
        file.sync_all()
    };
    write(&mut file).map_err(io_error("write", &path))?;
    Ok(file)
}

/// Tries to lock the lock `file` of `dir`, until that succeeds or [`LOCK_TIMEOUT`] has passed.
fn acquire(dir: &Path, file: &File) -> Result<(), DataDirError> {
    let deadline = clock::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::WouldBlock) if clock::now() < deadline => sleep_blocking(LOCK_POLL),
            Err(TryLockError::WouldBlock) => {
                // The holder may not have written its process id yet.
                let pid = read_pid(file).filter(|pid| !pid.is_empty());
                let pid = pid.unwrap_or_else(|| "(unknown)".to_owned());
                return Err(DataDirError::Locked { path: dir.to_owned(), pid });
            }
            Err(TryLockError::Error(cause)) => {
                return Err(io_error("lock", &dir.join(LOCK_FILE))(cause));
            }
        }
    }
}

/// Returns the id of the process that has locked the directory, or `None` if it is not locked.
pub fn lock_holder(dir: &Path) -> Option<String> {
    let file = File::open(dir.join(LOCK_FILE)).ok()?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => read_pid(&file),
        // If this call took the lock, dropping `file` releases it.
        Ok(()) | Err(TryLockError::Error(_)) => None,
    }
}

fn read_pid(lock: &File) -> Option<String> {
    Some(io::read_to_string(lock).ok()?.trim().to_owned())
}

/// Reads a file. Returns `None` if it does not exist.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(cause),
    }
}

/// Replaces a file atomically. The change is durable after [`sync_dir`].
pub fn replace(dir: &Path, file: &str, bytes: Vec<u8>) -> io::Result<()> {
    let temporary = dir.join(format!("{file}{TEMPORARY_SUFFIX}"));
    // Some of these files contain secrets, so only the owner may read them.
    use std::os::unix::fs::OpenOptionsExt as _;

    let mut options = File::options();
    let mut output =
        options.write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    output.write_all(&bytes)?;
    // Sync the content before renaming: otherwise a crash could leave an empty file with the final
    // name.
    output.sync_all()?;
    fs::rename(&temporary, dir.join(file))
}

/// Syncs a directory, which makes new and renamed entries durable.
pub fn sync_dir(dir: &Path) -> Result<(), DataDirError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io_error("sync", dir))
}
