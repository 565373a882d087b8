//! Marks a damaged data folder, and turns it into the folder of a new member. Begin with [`Ward`].
//!
//! A mark (`damaged.json`) ensures that no later start forgets the damage, even if the disk can
//! read the bad block again. A marked folder can only be opened for healing. Its data are moved to
//! a subfolder, because the data folder itself may be a mount point. Nothing is deleted. The mark
//! also records the progress, so that healing continues after a crash.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{
    DataDirError, GUARD_FILE, IDENTITY_FILE, Identity, MARK_FILE, PROMISES_FILE, STORE_FOLDER,
    files, io_error, load_json, save_json,
};
use crate::clock;
use crate::ident::ClusterUuid;

/// Prefix of the subfolders with damaged data. The time of the discovery follows, in seconds since
/// the Unix epoch.
const ASIDE: &str = "damaged-";
/// After this many incidents, the disk must be replaced and the node no longer heals itself.
const ASIDE_MAX: usize = 8;
/// Files and folders that are moved aside.
const MOVED: [&str; 3] = [STORE_FOLDER, GUARD_FILE, PROMISES_FILE];

/// The contents of the mark file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub cause: String,
    /// The subfolder for the damaged data.
    aside: String,
    /// The node's new identity, once its cluster has assigned a new Raft id.
    pub rejoin: Option<Identity>,
}

/// Marks the folder, unless it is already marked. The mark is durable once this returns.
///
/// # Errors
/// The disk failed.
pub(super) fn mark(folder: &Path, cause: &str) -> Result<(), DataDirError> {
    let identity: Option<Identity> = load_json(&folder.join(IDENTITY_FILE)).unwrap_or_default();
    let aside = match load(folder)? {
        None => aside_name(folder),
        // The new database is damaged too, and the old records were not copied yet. Heal again, and
        // copy them from the same subfolder.
        Some(mark) if identity.is_some_and(|identity| mark.is_done(&identity)) => mark.aside,
        Some(_) => return Ok(()),
    };
    save_json(folder, MARK_FILE, &Mark { cause: cause.to_owned(), aside, rejoin: None })
}

/// Returns an unused name for the subfolder. The time alone is not enough: a disk may cause damage
/// twice in one second.
fn aside_name(folder: &Path) -> String {
    let mut number = clock::unix_ms() / 1000;
    loop {
        let name = format!("{ASIDE}{number}");
        if !folder.join(&name).exists() {
            return name;
        }
        number += 1;
    }
}

/// Reads the mark, if there is one. An unreadable mark still counts, but its cause is unknown.
pub(super) fn load(folder: &Path) -> Result<Option<Mark>, DataDirError> {
    match load_json(&folder.join(MARK_FILE)) {
        Err(DataDirError::Damaged { cause, .. }) => Ok(Some(Mark {
            cause: format!("unknown, because the mark is damaged too: {cause}"),
            aside: aside_name(folder),
            rejoin: None,
        })),
        loaded => loaded,
    }
}

impl Mark {
    /// Returns true if the folder already has the new identity.
    pub fn is_done(&self, identity: &Identity) -> bool {
        self.rejoin.as_ref().is_some_and(|rejoin| rejoin.instance == identity.instance)
    }

    pub fn aside(&self, folder: &Path) -> PathBuf {
        folder.join(&self.aside)
    }

    /// Removes the mark by moving it to the damaged data.
    pub fn remove(&self, folder: &Path) -> Result<(), DataDirError> {
        let aside = self.aside(folder);
        fs::create_dir_all(&aside).map_err(io_error("create", &aside))?;
        let mark = folder.join(MARK_FILE);
        fs::rename(&mark, aside.join(MARK_FILE)).map_err(io_error("move", &mark))?;
        files::sync_folder(folder)
    }
}

/// A locked folder that is marked as damaged.
#[derive(Debug)]
pub struct Ward {
    path: PathBuf,
    _lock: files::Lock,
    mark: Mark,
    former: Option<Identity>,
}

impl Ward {
    /// Locks the folder, and marks it with `cause` if it is not marked yet.
    ///
    /// # Errors
    /// The folder is in use or not ours, or the disk failed.
    pub fn open(path: &Path, cause: &str) -> Result<Self, DataDirError> {
        let lock = files::open_folder(path)?;
        mark(path, cause)?;
        let found =
            load(path)?.ok_or_else(|| io_error("read", path)(io::ErrorKind::NotFound.into()));
        let former = load_json(&path.join(IDENTITY_FILE)).unwrap_or_default();
        Ok(Self { path: path.to_owned(), _lock: lock, mark: found?, former })
    }

    /// Returns what was found to be damaged.
    pub fn cause(&self) -> &str {
        &self.mark.cause
    }

    /// Returns the node's cluster, if it can still be read.
    pub fn cluster(&self) -> Option<ClusterUuid> {
        self.former.as_ref()?.cluster_uuid
    }

    /// Returns true if an earlier attempt already got a new Raft id.
    pub fn is_numbered(&self) -> bool {
        self.mark.rejoin.is_some()
    }

    /// Returns how often this disk has damaged data before.
    ///
    /// # Errors
    /// The disk failed.
    pub fn damages(&self) -> Result<usize, DataDirError> {
        asides(&self.path).map(|asides| asides.len()).map_err(io_error("read", &self.path))
    }

    /// Returns true if this disk has damaged data too often to heal again.
    ///
    /// # Errors
    /// The disk failed.
    pub fn is_hopeless(&self) -> Result<bool, DataDirError> {
        Ok(!self.is_numbered() && self.damages()? >= ASIDE_MAX)
    }

    /// Saves the node's new identity in the mark. It is durable once this returns.
    ///
    /// # Errors
    /// The disk failed.
    pub fn come_back_as(&mut self, identity: Identity) -> Result<(), DataDirError> {
        let mark = Mark { rejoin: Some(identity), ..self.mark.clone() };
        save_json(&self.path, MARK_FILE, &mark)?;
        self.mark = mark;
        Ok(())
    }

    /// Moves the damaged data aside and gives the folder its new identity. Returns the subfolder
    /// with the damaged data.
    ///
    /// # Errors
    /// The disk failed. The next start continues the work.
    pub fn exchange(self) -> Result<PathBuf, DataDirError> {
        let mut aside = self.mark.aside(&self.path);
        let Some(identity) = &self.mark.rejoin else { return Ok(aside) };
        if self.path.join(STORE_FOLDER).exists() && aside.join(STORE_FOLDER).exists() {
            // This is the second damage: see `mark`.
            aside = self.path.join(aside_name(&self.path));
        }
        fs::create_dir_all(&aside).map_err(io_error("create", &aside))?;
        for name in MOVED {
            let from = self.path.join(name);
            match fs::rename(&from, aside.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(io_error("move", &from)(error));
                }
                _ => {}
            }
        }
        // Replace the identity last, and never remove it: a folder without one does not count as
        // ours.
        let from = self.path.join(IDENTITY_FILE);
        fs::copy(&from, aside.join(IDENTITY_FILE)).map_err(io_error("copy", &from))?;
        files::sync_folder(&aside)?;
        save_json(&self.path, IDENTITY_FILE, identity)?;
        Ok(aside)
    }
}

/// Returns the subfolders with damaged data.
pub(super) fn asides(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut asides = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let named = entry.file_name().to_str().is_some_and(|name| name.starts_with(ASIDE));
        if named && entry.file_type()?.is_dir() {
            asides.push(entry.path());
        }
    }
    Ok(asides)
}
