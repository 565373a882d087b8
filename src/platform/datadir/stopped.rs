//! Opens the data directory of a stopped node for reading. Begin with [`StoppedDir`].

use std::fs;
use std::path::{Path, PathBuf};

use super::{
    DURABLE_SEQ_FILE, DataDir, DataDirError, IDENTITY_FILE, Identity, MARKER_FILE, Result,
    STORE_DIR, files, io_error, quarantine,
};

/// A data directory in which no node can start while this value exists. Any file may be corrupt.
#[derive(Debug)]
pub struct StoppedDir {
    _lock: Option<files::Lock>,
    /// `None` if the file is corrupt or missing.
    pub identity: Option<Identity>,
    /// The node's store, followed by the quarantined ones. A store that is lost is listed too.
    pub stores: Vec<PathBuf>,
}

impl StoppedDir {
    /// Locks the directory, and changes nothing in it. Blocks on the disk.
    ///
    /// # Errors
    /// The directory is in use, unreadable, has another format, or is not a data directory.
    pub fn open(path: &Path) -> Result<Self> {
        fs::read_dir(path).map_err(io_error("read data directory", path))?;
        let has = |name| path.join(name).exists();
        if !has(IDENTITY_FILE) && !has(DURABLE_SEQ_FILE) {
            return Err(DataDirError::NotDataDir { path: path.to_owned() });
        }
        let lock = files::lock_for_reading(path)?;
        let identity = match DataDir::peek(path) {
            Err(DataDirError::Corrupt { .. }) => None,
            identity => identity?,
        };
        let mut quarantined = quarantine::list(path).map_err(io_error("read", path))?;
        quarantined.sort();
        // A new node may not have created its store yet. Neither may a node after a quarantine.
        let is_new = identity.as_ref().is_some_and(|identity| identity.cluster_uuid.is_none());
        let may_lack_store = is_new || (has(MARKER_FILE) && !quarantined.is_empty());
        let mut stores = Vec::new();
        if has(STORE_DIR) || has(DURABLE_SEQ_FILE) || !may_lack_store {
            stores.push(path.join(STORE_DIR));
        }
        stores.extend(quarantined.iter().map(|dir| dir.join(STORE_DIR)).filter(|it| it.exists()));
        Ok(Self { _lock: lock, identity, stores })
    }
}
