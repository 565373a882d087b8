//! The data folder's files on a real disk.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Seek as _, Write as _};
use std::path::Path;
use std::time::Duration;

use super::{DataDirError, IDENTITY_FILE, LOCK_FILE, SECRET_FILE, io_error};
use crate::clock;
use crate::host::rt::pause_thread;

const TEMPORARY_SUFFIX: &str = ".tmp";
/// The folder that new file systems have in their root. The data folder may be such a root.
pub const LOST_AND_FOUND: &str = "lost+found";

/// How long to wait for the lock. A stopping node closes its ports first and releases its folder
/// last, and its successor may start at once.
const ENDING_MAX: Duration = Duration::from_secs(1);
const LOCK_POLL: Duration = Duration::from_millis(10);

/// Locks the folder until it is dropped.
pub type Lock = File;

/// Creates the folder if needed, checks that it is ours, and locks it.
pub fn open_folder(path: &Path) -> Result<Lock, DataDirError> {
    fs::create_dir_all(path).map_err(io_error("create data folder", path))?;
    // Check this before locking, because the lock writes a file, and the folder may be somebody
    // else's.
    refuse_foreign(path)?;
    lock(path)
}

/// Refuses a folder that has contents but no identity. Leftovers of an interrupted creation are
/// allowed: a lock, or a half-written identity.
fn refuse_foreign(path: &Path) -> Result<(), DataDirError> {
    if path.join(IDENTITY_FILE).exists() {
        return Ok(());
    }
    for entry in fs::read_dir(path).map_err(io_error("read data folder", path))? {
        let entry = entry.map_err(io_error("read data folder", path))?;
        let name = entry.file_name();
        let half_written = format!("{IDENTITY_FILE}{TEMPORARY_SUFFIX}");
        // The secret may be there first: this is how an operator gives it to a new member.
        let known = [LOCK_FILE, LOST_AND_FOUND, SECRET_FILE, half_written.as_str()];
        if !known.iter().any(|known| name == *known) {
            return Err(DataDirError::Foreign { path: path.to_owned() });
        }
    }
    Ok(())
}

/// Takes the lock, and waits up to [`ENDING_MAX`] if another process has it. Writes this process's
/// id into the lock file, for error messages of other processes.
fn lock(folder: &Path) -> Result<Lock, DataDirError> {
    let path = folder.join(LOCK_FILE);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(io_error("write", &path))?;
    let until = clock::now() + ENDING_MAX;
    let taken = loop {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) if clock::now() < until => pause_thread(LOCK_POLL),
            taken => break taken,
        }
    };
    match taken {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            // The holder may not have written its process id yet.
            let pid = read_pid(&file).filter(|pid| !pid.is_empty());
            let pid = pid.unwrap_or_else(|| "(unknown)".to_owned());
            return Err(DataDirError::Locked { path: folder.to_owned(), pid });
        }
        Err(TryLockError::Error(cause)) => return Err(io_error("lock", &path)(cause)),
    }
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

/// Returns the id of the process that has locked the folder, or `None` if it is not locked.
pub fn holder(folder: &Path) -> Option<String> {
    let file = File::open(folder.join(LOCK_FILE)).ok()?;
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

/// Replaces a file as a whole. The change is durable after [`sync_folder`].
pub fn replace(folder: &Path, file: &str, bytes: Vec<u8>) -> io::Result<()> {
    let temporary = folder.join(format!("{file}{TEMPORARY_SUFFIX}"));
    // Some of these files contain secrets, so only the owner may read them.
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut options = File::options();
    let mut written =
        options.write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    written.write_all(&bytes)?;
    // Sync the content before renaming: otherwise a crash could leave an empty file with the final
    // name.
    written.sync_all()?;
    fs::rename(&temporary, folder.join(file))
}

pub fn sync_folder(folder: &Path) -> Result<(), DataDirError> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(io_error("sync", folder))
}
