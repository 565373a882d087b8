//! Quarantines corrupt data, so that the node can rejoin as a new member.
//!
//! A marker file (`corrupt.json`) prevents a normal start, even if the bad block becomes readable
//! again. It also records progress, so that the rejoin resumes after a crash. Nothing is deleted:
//! the data moves to a subdirectory, because the data directory may be a mount point.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{ClusterUuid, RaftId};
use stegcluster_platform::clock;

use super::error::{DataDirError, io_error};
use super::files;
use super::identity::Identity;
use super::json::{load_json, save_json};
use super::names::{BOOTSTRAP_FILE, DURABLE_SEQ_FILE, IDENTITY_FILE, MARKER_FILE, STORE_DIR};

/// Name prefix of a quarantine directory. The name ends with a Unix time in seconds.
const DIR_PREFIX: &str = "quarantine-";
/// After this many corruption incidents, the node no longer rejoins its cluster. The disk must then
/// be replaced.
const INCIDENTS_MAX: usize = 8;
const QUARANTINED_FILES: [&str; 3] = [STORE_DIR, DURABLE_SEQ_FILE, BOOTSTRAP_FILE];

/// The contents of `corrupt.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CorruptionMarker {
    pub cause: String,
    /// The subdirectory for the corrupt data.
    subdir: String,
    /// The node's new identity, once its cluster has assigned a new Raft id.
    pub rejoin: Option<Identity>,
}

/// Writes a durable corruption marker, unless one exists.
pub(super) fn mark_corrupt(dir: &Path, cause: &str) -> Result<(), DataDirError> {
    let identity: Option<Identity> = load_json(&dir.join(IDENTITY_FILE)).unwrap_or_default();
    // A node that has rejoined needs a new marker, because its new database is corrupt too.
    if let Some(marker) = load(dir)?
        && !identity.is_some_and(|identity| marker.has_rejoined(&identity))
    {
        return Ok(());
    }
    let subdir = unused_subdir(dir);
    save_json(dir, MARKER_FILE, &CorruptionMarker { cause: cause.to_owned(), subdir, rejoin: None })
}

/// Returns an unused subdirectory name, even for two incidents within one second.
fn unused_subdir(dir: &Path) -> String {
    let mut number = clock::unix_ms() / 1000;
    loop {
        let name = format!("{DIR_PREFIX}{number}");
        if !dir.join(&name).exists() {
            return name;
        }
        number += 1;
    }
}

/// Reads the marker, if any. A corrupt marker is returned with an unknown cause.
pub(super) fn load(dir: &Path) -> Result<Option<CorruptionMarker>, DataDirError> {
    match load_json(&dir.join(MARKER_FILE)) {
        Err(DataDirError::Corrupt { cause, .. }) => Ok(Some(CorruptionMarker {
            cause: format!("unknown, because the marker is corrupt too: {cause}"),
            subdir: unused_subdir(dir),
            rejoin: None,
        })),
        loaded => loaded,
    }
}

impl CorruptionMarker {
    /// Returns true if `identity` is the one that the node received for rejoining its cluster.
    pub fn has_rejoined(&self, identity: &Identity) -> bool {
        self.rejoin.as_ref().is_some_and(|rejoin| rejoin.instance == identity.instance)
    }

    /// Returns the path of the quarantine directory inside `dir`.
    pub fn subdir(&self, dir: &Path) -> PathBuf {
        dir.join(&self.subdir)
    }

    /// Moves the marker into the quarantine directory.
    pub fn remove(&self, dir: &Path) -> Result<(), DataDirError> {
        let subdir = self.subdir(dir);
        fs::create_dir_all(&subdir).map_err(io_error("create", &subdir))?;
        let marker = dir.join(MARKER_FILE);
        fs::rename(&marker, subdir.join(MARKER_FILE)).map_err(io_error("move", &marker))?;
        files::sync_dir(dir)
    }
}

/// A locked directory that is marked as corrupt.
#[derive(Debug)]
pub struct QuarantinedDir {
    path: PathBuf,
    _lock: files::Lock,
    marker: CorruptionMarker,
    previous: Option<Identity>,
}

impl QuarantinedDir {
    /// Locks the directory, and marks it with `cause` if it is not marked yet.
    pub fn open(path: &Path, cause: &str) -> Result<Self, DataDirError> {
        let lock = files::open_dir(path)?;
        mark_corrupt(path, cause)?;
        let marker =
            load(path)?.ok_or_else(|| io_error("read", path)(io::ErrorKind::NotFound.into()));
        let previous = load_json(&path.join(IDENTITY_FILE)).unwrap_or_default();
        Ok(Self { path: path.to_owned(), _lock: lock, marker: marker?, previous })
    }

    /// Returns a description of the corruption.
    pub fn cause(&self) -> &str {
        &self.marker.cause
    }

    /// Returns the node's cluster, if the old identity is readable.
    pub fn cluster(&self) -> Option<ClusterUuid> {
        self.previous.as_ref()?.cluster_uuid
    }

    /// Returns the Raft id that the node had, if its identity file is readable.
    pub fn raft_id(&self) -> Option<RaftId> {
        self.previous.as_ref()?.raft_id
    }

    /// Returns true if an earlier attempt to rejoin the cluster already obtained a new Raft id.
    pub fn has_new_id(&self) -> bool {
        self.marker.rejoin.is_some()
    }

    /// Returns the number of earlier corruption incidents on this disk.
    pub fn incidents(&self) -> Result<usize, DataDirError> {
        list(&self.path).map(|subdirs| subdirs.len()).map_err(io_error("read", &self.path))
    }

    /// Returns true if this disk had too many incidents to rejoin again.
    pub fn has_too_many_incidents(&self) -> Result<bool, DataDirError> {
        Ok(!self.has_new_id() && self.incidents()? >= INCIDENTS_MAX)
    }

    /// Saves the node's new identity durably in the marker.
    pub fn set_new_identity(&mut self, identity: Identity) -> Result<(), DataDirError> {
        let marker = CorruptionMarker { rejoin: Some(identity), ..self.marker.clone() };
        save_json(&self.path, MARKER_FILE, &marker)?;
        self.marker = marker;
        Ok(())
    }

    /// Moves the corrupt data into quarantine and installs the new identity. Returns the quarantine
    /// directory.
    ///
    /// # Errors
    /// The disk failed. The next start continues the work.
    pub fn finish(self) -> Result<PathBuf, DataDirError> {
        let subdir = self.marker.subdir(&self.path);
        let Some(identity) = &self.marker.rejoin else { return Ok(subdir) };
        fs::create_dir_all(&subdir).map_err(io_error("create", &subdir))?;
        for name in QUARANTINED_FILES {
            let from = self.path.join(name);
            match fs::rename(&from, subdir.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(io_error("move", &from)(error));
                }
                _ => {}
            }
        }
        // Replace the identity last, and never remove it: a non-empty directory without an identity
        // is rejected.
        let from = self.path.join(IDENTITY_FILE);
        fs::copy(&from, subdir.join(IDENTITY_FILE)).map_err(io_error("copy", &from))?;
        files::sync_dir(&subdir)?;
        save_json(&self.path, IDENTITY_FILE, identity)?;
        Ok(subdir)
    }
}

/// Lists the quarantine directories in `dir`.
pub(super) fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut subdirs = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let has_prefix =
            entry.file_name().to_str().is_some_and(|name| name.starts_with(DIR_PREFIX));
        if has_prefix && entry.file_type()?.is_dir() {
            subdirs.push(entry.path());
        }
    }
    Ok(subdirs)
}
