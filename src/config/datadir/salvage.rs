//! Replaces the store of a corrupt data directory. Begin with [`CorruptDir`].
//!
//! The new store is built in a subdirectory, and then renamed. After a crash at any step, the next
//! attempt finds either the old or the new store.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::{
    DURABLE_SEQ_FILE, DataDir, DataDirError, IDENTITY_FILE, Identity, MARKER_FILE, Result,
    SALVAGE_DIR, STORE_DIR, files, io_error, load_json,
};

/// The place of the old store in [`SALVAGE_DIR`], between the two renames.
const OLD_STORE_DIR: &str = "old-store";

/// A locked data directory in which any file may be corrupt or missing.
#[derive(Debug)]
pub struct CorruptDir {
    path: PathBuf,
    lock: files::Lock,
    /// `None` if the file is corrupt or missing.
    pub identity: Option<Identity>,
}

impl CorruptDir {
    /// Locks the directory, and rolls back an interrupted salvage. Blocks on the disk.
    ///
    /// # Errors
    /// The directory is in use or has another format, or the disk failed.
    pub fn open(path: &Path) -> Result<Self> {
        let lock = files::lock(path)?;
        // Verify the checksum first, because the format number may be what is corrupt.
        let identity = match load_json::<serde_json::Value>(&path.join(IDENTITY_FILE)) {
            Err(DataDirError::Corrupt { .. }) => None,
            _ => DataDir::peek(path)?,
        };
        let work = path.join(SALVAGE_DIR);
        let store = path.join(STORE_DIR);
        if !store.exists() {
            allow_missing(fs::rename(work.join(OLD_STORE_DIR), &store), &store)?;
        }
        allow_missing(fs::remove_dir_all(&work), &work)?;
        Ok(Self { path: path.to_owned(), lock, identity })
    }

    /// Creates an empty directory for the new store, and returns its path.
    ///
    /// # Errors
    /// The disk failed.
    pub fn create_new_store(&self) -> Result<PathBuf> {
        let store = self.path.join(SALVAGE_DIR).join(STORE_DIR);
        fs::create_dir_all(&store).map_err(io_error("create", &store))?;
        Ok(store)
    }

    /// Opens the directory with this identity, which the caller must save.
    pub fn into_data_dir(self, identity: Identity) -> DataDir {
        DataDir {
            path: self.path,
            _lock: self.lock,
            saving: Default::default(),
            marker: None.into(),
            identity: identity.into(),
        }
    }
}

impl DataDir {
    /// Replaces the store with the closed one in [`CorruptDir::create_new_store`], and deletes the
    /// corruption marker.
    ///
    /// # Errors
    /// The disk failed.
    pub fn install_new_store(&self) -> Result<()> {
        let work = self.path.join(SALVAGE_DIR);
        let marker = self.path.join(MARKER_FILE);
        let rename = |from: PathBuf, to| fs::rename(&from, to).map_err(io_error("move", &from));
        rename(self.store(), work.join(OLD_STORE_DIR))?;
        for name in [STORE_DIR, DURABLE_SEQ_FILE] {
            rename(work.join(name), self.path.join(name))?;
        }
        allow_missing(fs::remove_file(&marker), &marker)?;
        files::sync_dir(&self.path)?;
        fs::remove_dir_all(&work).map_err(io_error("delete", &work))
    }
}

fn allow_missing(result: io::Result<()>, path: &Path) -> Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(io_error("change", path)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_between_the_renames_keeps_the_old_store() {
        let temp = tempfile::tempdir().unwrap();
        let work = temp.path().join(SALVAGE_DIR);
        for name in [OLD_STORE_DIR, STORE_DIR] {
            fs::create_dir_all(work.join(name).join(name)).unwrap();
        }
        CorruptDir::open(temp.path()).unwrap();
        assert!(temp.path().join(STORE_DIR).join(OLD_STORE_DIR).exists() && !work.exists());
    }
}
