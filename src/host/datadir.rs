//! A node's data folder: its lock, the node's identity, and small files that are always replaced as
//! a whole. Begin with [`DataDir`].
//!
//! | name | content |
//! |---|---|
//! | `LOCK` | locked by the running node; contains its process id |
//! | `identity.json` | format, node, instance, cluster, Raft id; marks the folder as ours |
//! | `admin.token` | the token for admin requests from the dashboard (`trust::access`) |
//! | `formation.json` | this node's promises while the cluster formed |
//! | `cluster.secret` | the generated secret by which the nodes of a cluster know each other |
//! | `store/` | the database |
//! | `store.guard` | how much of the database was on stable storage |
//! | `damaged.json` | exists if data were damaged: see `damage` |
//! | `damaged-SECONDS/` | the damaged data; never deleted |
//!
//! Each JSON file has a member `crc32`, the checksum of all other members, written without spaces
//! and sorted by name. A new folder has the oldest format that this version can write. It gets the
//! newest one when all members can read it (`node::version`).

#[cfg_attr(sim, path = "datadir/files_sim.rs")]
mod files;
mod quarantine;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::ident::{ClusterUuid, FORMAT, FORMAT_OLDEST, InstanceUuid, NodeName, RaftId};

/// Names of files and folders in the data folder.
pub const LOCK_FILE: &str = "LOCK";
pub const IDENTITY_FILE: &str = "identity.json";
pub const PROMISES_FILE: &str = "formation.json";
pub const SECRET_FILE: &str = "cluster.secret";
pub const STORE_FOLDER: &str = "store";
pub const GUARD_FILE: &str = "store.guard";
pub const MARK_FILE: &str = "damaged.json";

pub use quarantine::Ward;

/// The JSON member that contains the checksum.
const CRC: &str = "crc32";

/// Why a data folder cannot be used. Each message is one line and says what to do.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    #[error(
        "data folder {} is in use by process {pid}; stop that node, or give this one its own --data-dir",
        path.display()
    )]
    Locked { path: PathBuf, pid: String },
    #[error(
        "{} is not empty and no data folder of stegcluster (it has no {IDENTITY_FILE}); \
         name an empty or new folder with --data-dir",
        path.display()
    )]
    Foreign { path: PathBuf },
    #[error(
        "data folder {} has format {found}, and stegcluster {} knows up to {FORMAT}; it is left as \
         it is. Run a version that knows format {found}; back to this one leads only a backup made \
         with that one, restored into a new cluster",
        path.display(), env!("CARGO_PKG_VERSION")
    )]
    NewerFormat { path: PathBuf, found: u32 },
    #[error(
        "data folder {} belongs to {owner}, this node is {node}; correct --id or --data-dir",
        path.display()
    )]
    OtherNode { path: PathBuf, owner: NodeName, node: NodeName },
    #[error("{} is damaged: {cause}", path.display())]
    Damaged { path: PathBuf, cause: String },
    #[error("cannot {action} {}: {cause}{}", path.display(), advice(cause))]
    Io { action: &'static str, path: PathBuf, cause: io::Error },
}

fn advice(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            "; make the folder writable for this user, or name another with --data-dir"
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; free some space, or name a folder on another disk with --data-dir"
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
            "; a file is in the way, name a folder with --data-dir"
        }
        _ => "",
    }
}

/// The identity of the folder's node. Operators may read this file too, so it is plain JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub format: u32,
    pub node: NodeName,
    /// Generated with each new folder, so a node with a wiped disk is a new instance.
    pub instance: InstanceUuid,
    /// `None` until the node belongs to a cluster.
    pub cluster_uuid: Option<ClusterUuid>,
    /// `None` until the cluster assigns one.
    pub raft_id: Option<RaftId>,
}

/// An open, locked data folder. Dropping this value releases the lock.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// Keeps the folder locked.
    _lock: files::Lock,
    /// The damage mark. It stays until [`Self::healed`] is called.
    remains: Mutex<Option<quarantine::Mark>>,
    /// The contents of `identity.json`. This mutex also prevents two writers from using the same
    /// temporary file.
    identity: Mutex<Identity>,
}

impl DataDir {
    /// Opens and locks the data folder of `node`, and creates it if needed. Blocks on the disk.
    ///
    /// # Errors
    /// The folder is in use, not ours, of a newer format, another node's, damaged, unwritable or
    /// full.
    pub fn open(path: &Path, node: &NodeName) -> Result<Self, DataDirError> {
        let this = Self::open_marked(path, node)?;
        match this.mark() {
            Some(mark) if !mark.is_done(&this.identity()) => {
                Err(DataDirError::Damaged { path: path.to_owned(), cause: mark.cause })
            }
            _ => Ok(this),
        }
    }

    /// Like [`Self::open`], but also opens a folder that is marked as damaged.
    ///
    /// # Errors
    /// Those of [`Self::open`], but a damage mark is no error.
    pub fn open_marked(path: &Path, node: &NodeName) -> Result<Self, DataDirError> {
        let lock = files::open_folder(path)?;
        let identity = match load_value(&path.join(IDENTITY_FILE))? {
            Some(found) => parse_identity(path, found)?,
            None => {
                let identity = Identity {
                    format: FORMAT_OLDEST,
                    node: node.clone(),
                    instance: InstanceUuid(clock::fresh_uuid()),
                    cluster_uuid: None,
                    raft_id: None,
                };
                save_json(path, IDENTITY_FILE, &identity)?;
                // Sync the parent folder too, so that the new folder survives a power cut.
                let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
                files::sync_folder(parent.unwrap_or(Path::new(".")))?;
                identity
            }
        };
        if identity.node != *node {
            let (owner, node) = (identity.node, node.clone());
            return Err(DataDirError::OtherNode { path: path.to_owned(), owner, node });
        }
        let remains = Mutex::new(quarantine::load(path)?);
        Ok(Self { path: path.to_owned(), _lock: lock, remains, identity: Mutex::new(identity) })
    }

    fn mark(&self) -> Option<quarantine::Mark> {
        self.remains.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Marks the folder as damaged. The mark survives restarts. Blocks on the disk.
    ///
    /// # Errors
    /// The disk failed.
    pub fn mark_damaged(path: &Path, cause: &str) -> Result<(), DataDirError> {
        quarantine::mark(path, cause)
    }

    /// Returns the folder with the damaged data from which records must still be copied to the new
    /// database. `None` after [`Self::healed`].
    pub fn remains(&self) -> Option<PathBuf> {
        self.mark().map(|mark| mark.aside(&self.path))
    }

    /// Removes the damage mark. Call this after the readable records of the damaged database were
    /// copied to the new one. Blocks on the disk.
    ///
    /// # Errors
    /// The disk failed.
    pub fn healed(&self) -> Result<(), DataDirError> {
        let mut remains = self.remains.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(mark) = &*remains {
            mark.remove(&self.path)?;
        }
        *remains = None;
        Ok(())
    }

    /// Returns all folders with damaged data. They stay until the operator removes them.
    pub fn set_aside(&self) -> Vec<PathBuf> {
        // Ignore errors: these folders only cost space, and an unreadable disk causes worse errors
        // elsewhere.
        quarantine::asides(&self.path).unwrap_or_default()
    }

    /// Reads the folder's `identity.json` without locking or changing anything. Returns `None` if
    /// there is no such file.
    ///
    /// # Errors
    /// The file has a newer format, is damaged, or cannot be read.
    pub fn peek(path: &Path) -> Result<Option<Identity>, DataDirError> {
        let found = load_value(&path.join(IDENTITY_FILE))?;
        found.map(|found| parse_identity(path, found)).transpose()
    }

    /// Returns the id of the process that has locked the folder, or `None` if it is not locked.
    pub fn holder(path: &Path) -> Option<String> {
        files::holder(path)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the database's folder. The database itself creates it.
    pub fn store(&self) -> PathBuf {
        self.path.join(STORE_FOLDER)
    }

    pub fn identity(&self) -> Identity {
        self.lock_identity().clone()
    }

    /// Replaces the identity. It is durable once this returns. Blocks on the disk.
    ///
    /// # Errors
    /// The disk failed. The old identity then stays valid.
    pub fn save_identity(&self, identity: &Identity) -> Result<(), DataDirError> {
        let mut current = self.lock_identity();
        save_json(&self.path, IDENTITY_FILE, identity)?;
        *current = identity.clone();
        Ok(())
    }

    /// Reads a file that [`Self::save`] wrote. Returns `None` if there is no such file.
    ///
    /// # Errors
    /// The file cannot be read, is damaged, or does not contain a `T`.
    pub fn load<T: DeserializeOwned>(&self, file: &str) -> Result<Option<T>, DataDirError> {
        load_json(&self.path.join(file))
    }

    /// Writes `value` to `file` as JSON and replaces the old file as a whole. After a crash, the
    /// file is either the old or the new one. Once this returns, it is the new one. Blocks on the
    /// disk.
    ///
    /// # Errors
    /// The disk failed. The old file then stays.
    pub fn save<T: Serialize>(&self, file: &str, value: &T) -> Result<(), DataDirError> {
        let _one_writer = self.lock_identity();
        save_json(&self.path, file, value)
    }

    /// Saves the result of [`crate::trust::SecretText::to_file`]. Blocks on the disk.
    ///
    /// # Errors
    /// The disk failed.
    pub fn save_secret(&self, secret: &[u8]) -> Result<(), DataDirError> {
        let path = self.path.join(SECRET_FILE);
        let failed = io_error("write", &path);
        files::replace(&self.path, SECRET_FILE, secret.to_vec()).map_err(failed)?;
        files::sync_folder(&self.path)
    }

    fn lock_identity(&self) -> MutexGuard<'_, Identity> {
        // Ignore poisoning: the identity is always replaced as a whole, so it is valid even after a
        // panic.
        self.identity.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Space on a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Free space for a user without privileges.
    pub free: u64,
    pub total: u64,
}

/// Returns the space on the file system that contains `path`. If `path` does not exist yet, its
/// nearest existing parent counts. Returns `None` if the system does not tell. May block on the
/// disk.
pub fn space(path: &Path) -> Option<Space> {
    let there = path.ancestors().find(|folder| folder.exists()).unwrap_or(Path::new("."));
    let there = if there.as_os_str().is_empty() { Path::new(".") } else { there };
    let stat = rustix::fs::statvfs(there).ok()?;
    Some(Space { free: stat.f_bavail * stat.f_frsize, total: stat.f_blocks * stat.f_frsize })
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    let path = path.to_owned();
    move |cause| DataDirError::Io { action, path, cause }
}

fn parse_identity(path: &Path, found: serde_json::Value) -> Result<Identity, DataDirError> {
    // Check the format first: a newer identity may have a different structure.
    let format = found.get("format").and_then(serde_json::Value::as_u64);
    if let Some(format) = format.and_then(|format| u32::try_from(format).ok())
        && format > FORMAT
    {
        return Err(DataDirError::NewerFormat { path: path.to_owned(), found: format });
    }
    open_json(&path.join(IDENTITY_FILE), found)
}

fn load_value(path: &Path) -> Result<Option<serde_json::Value>, DataDirError> {
    let Some(bytes) = files::read(path).map_err(io_error("read", path))? else {
        return Ok(None);
    };
    serde_json::from_slice(&bytes).map(Some).map_err(|cause| damaged(path, cause))
}

fn load_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DataDirError> {
    let value = load_value(path)?;
    value.map(|value| open_json(path, value)).transpose()
}

fn damaged(path: &Path, cause: impl std::fmt::Display) -> DataDirError {
    DataDirError::Damaged { path: path.to_owned(), cause: cause.to_string() }
}

fn open_json<T: DeserializeOwned>(
    path: &Path,
    mut value: serde_json::Value,
) -> Result<T, DataDirError> {
    let crc = value.as_object_mut().and_then(|members| members.remove(CRC));
    match crc.as_ref().map(|crc| crc.as_str().unwrap_or_default()) {
        None => return Err(damaged(path, "its checksum is missing")),
        Some(crc) if crc != checksum(&value) => {
            return Err(damaged(path, "its checksum is wrong"));
        }
        _ => {}
    }
    serde_json::from_value(value).map_err(|cause| damaged(path, cause))
}

/// Returns the CRC-32 of `value` as JSON without spaces, with its members sorted by name.
fn checksum(value: &serde_json::Value) -> String {
    format!("{:08x}", crc32fast::hash(value.to_string().as_bytes()))
}

fn with_checksum(mut value: serde_json::Value) -> serde_json::Value {
    let crc = checksum(&value);
    if let Some(members) = value.as_object_mut() {
        members.insert(CRC.to_owned(), crc.into());
    }
    value
}

fn save_json<T: Serialize>(folder: &Path, file: &str, value: &T) -> Result<(), DataDirError> {
    let path = folder.join(file);
    let encoded = serde_json::to_value(value)
        .and_then(|value| serde_json::to_vec_pretty(&with_checksum(value)));
    let mut bytes = encoded.map_err(|error| io_error("write", &path)(io::Error::other(error)))?;
    bytes.push(b'\n');
    files::replace(folder, file, bytes).map_err(io_error("write", &path))?;
    files::sync_folder(folder)
}

#[cfg(test)]
mod tests {
    use super::files::LOST_AND_FOUND;
    use super::*;
    use std::fs;

    fn name(text: &str) -> NodeName {
        text.parse().unwrap()
    }

    #[test]
    fn a_folder_keeps_its_identity() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("data/n1");
        let first = DataDir::open(&path, &name("n1")).unwrap();
        let mut identity = first.identity();
        assert_eq!(
            (identity.format, identity.cluster_uuid, identity.raft_id),
            (FORMAT_OLDEST, None, None)
        );
        identity.raft_id = Some(RaftId(7));
        identity.cluster_uuid = Some(ClusterUuid(clock::fresh_uuid()));
        first.save_identity(&identity).unwrap();
        assert_eq!(first.identity(), identity);
        assert_eq!(first.store(), path.join("store"));
        drop(first);
        assert_eq!(DataDir::open(&path, &name("n1")).unwrap().identity(), identity);
    }

    #[test]
    fn a_wiped_folder_is_another_instance() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("n1");
        let first = DataDir::open(&path, &name("n1")).unwrap().identity();
        fs::remove_dir_all(&path).unwrap();
        let second = DataDir::open(&path, &name("n1")).unwrap().identity();
        assert_ne!(first.instance, second.instance);
    }

    #[test]
    fn a_second_process_is_told_who_has_the_folder() {
        let temp = tempfile::tempdir().unwrap();
        let held = DataDir::open(temp.path(), &name("n1")).unwrap();
        let error = DataDir::open(temp.path(), &name("n1")).unwrap_err();
        let text = error.to_string();
        assert!(text.contains(&format!("in use by process {};", std::process::id())), "{text}");
        drop(held);
        DataDir::open(temp.path(), &name("n1")).unwrap();
    }

    #[test]
    fn a_foreign_folder_is_refused_and_left_as_it_was() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join("thesis.txt"), "mine").unwrap();
        let error = DataDir::open(temp.path(), &name("n1")).unwrap_err();
        assert!(matches!(error, DataDirError::Foreign { .. }), "{error}");
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_creation_cut_short_is_taken_up_again() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join(LOCK_FILE), "1").unwrap();
        fs::write(temp.path().join("identity.json.tmp"), "{").unwrap();
        fs::create_dir(temp.path().join(LOST_AND_FOUND)).unwrap();
        DataDir::open(temp.path(), &name("n1")).unwrap();
    }

    #[test]
    fn an_unfit_identity_is_answered_with_what_to_do() {
        let sealed = |identity| with_checksum(identity).to_string();
        let other = Identity {
            format: FORMAT,
            node: name("n2"),
            instance: InstanceUuid(clock::fresh_uuid()),
            cluster_uuid: None,
            raft_id: None,
        };
        let table = [
            (sealed(serde_json::to_value(other).unwrap()), "belongs to n2, this node is n1"),
            (r#"{"format":3,"new":[],"crc32":9}"#.to_owned(), "has format 3, and stegcluster "),
            (
                r#"{"format":1,"node":"n1"}"#.to_owned(),
                "identity.json is damaged: its checksum is missing",
            ),
            ("{\"format\":1".to_owned(), "identity.json is damaged: EOF"),
            (sealed(serde_json::json!({"format": 1})), "identity.json is damaged: missing field"),
        ];
        for (identity, expected) in table {
            let temp = tempfile::tempdir().unwrap();
            fs::write(temp.path().join(IDENTITY_FILE), identity).unwrap();
            let error = DataDir::open(temp.path(), &name("n1")).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }

    #[test]
    fn a_file_in_the_way_is_named() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("file");
        fs::write(&path, "").unwrap();
        for path in [path.clone(), path.join("n1")] {
            let error = DataDir::open(&path, &name("n1")).unwrap_err().to_string();
            assert!(error.contains("a file is in the way"), "{error}");
        }
    }

    #[test]
    fn a_full_or_unwritable_disk_comes_with_advice() {
        let table = [
            (io::ErrorKind::StorageFull, "free some space"),
            (io::ErrorKind::PermissionDenied, "make the folder writable"),
            (io::ErrorKind::ReadOnlyFilesystem, "make the folder writable"),
        ];
        for (kind, expected) in table {
            let error = io_error("write", Path::new("/d"))(kind.into()).to_string();
            assert!(error.starts_with("cannot write /d: ") && error.contains(expected), "{error}");
        }
    }

    #[test]
    fn small_files_are_replaced_whole() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Peers {
            peers: Vec<u32>,
        }
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path(), &name("n1")).unwrap();
        assert_eq!(dir.load::<Peers>("peers.json").unwrap(), None);
        dir.save("peers.json", &Peers { peers: vec![1, 2, 3] }).unwrap();
        dir.save("peers.json", &Peers { peers: vec![4] }).unwrap();
        let peers = dir.load("peers.json").unwrap();
        assert_eq!(peers, Some(Peers { peers: vec![4] }));
        assert!(!temp.path().join("peers.json.tmp").exists());
        fs::write(temp.path().join("peers.json"), "{\"peers\":[4").unwrap();
        let error = dir.load::<Peers>("peers.json").unwrap_err();
        assert!(matches!(error, DataDirError::Damaged { .. }), "{error}");
    }

    /// Opens the folder, and retries while it is locked. A child process that another test starts
    /// inherits the lock until it runs its own program.
    fn open_alone(folder: &Path) -> Result<DataDir, DataDirError> {
        loop {
            match DataDir::open(folder, &name("n1")) {
                Err(DataDirError::Locked { .. }) => std::thread::yield_now(),
                opened => return opened,
            }
        }
    }

    #[test]
    fn no_flipped_bit_in_a_small_file_changes_what_it_says() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path(), &name("n1")).unwrap();
        dir.save_identity(&Identity { raft_id: Some(RaftId(1)), ..dir.identity() }).unwrap();
        let identity = dir.identity();
        drop(dir);
        let path = temp.path().join(IDENTITY_FILE);
        let bytes = fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1 << bit;
                fs::write(&path, &flipped).unwrap();
                match open_alone(temp.path()) {
                    // The flipped bit changed white space only.
                    Ok(dir) => assert_eq!(dir.identity(), identity, "byte {at}, bit {bit}"),
                    Err(DataDirError::Damaged { .. } | DataDirError::NewerFormat { .. }) => {}
                    Err(error) => panic!("byte {at}, bit {bit}: {error}"),
                }
            }
        }
    }

    #[test]
    fn a_damaged_folder_is_remembered_and_exchanged_whenever_the_power_fails() {
        let temp = tempfile::tempdir().unwrap();
        let former = DataDir::open(temp.path(), &name("n1")).unwrap().identity();
        fs::create_dir(temp.path().join(STORE_FOLDER)).unwrap();
        fs::write(temp.path().join("store/000001.sst"), "bad").unwrap();
        DataDir::mark_damaged(temp.path(), "a bad block").unwrap();
        let error = DataDir::open(temp.path(), &name("n1")).unwrap_err();
        assert!(error.to_string().contains("is damaged: a bad block"), "{error}");
        let mut ward = Ward::open(temp.path(), "something else").unwrap();
        assert_eq!((ward.cause(), ward.damages().unwrap()), ("a bad block", 0));
        let instance = InstanceUuid(clock::fresh_uuid());
        let new = Identity { instance, raft_id: Some(RaftId(4)), ..former };
        ward.come_back_as(new.clone()).unwrap();
        drop(ward);
        // The new identity is known, but the data have not been moved aside yet.
        assert!(DataDir::open(temp.path(), &name("n1")).is_err());
        let aside = Ward::open(temp.path(), "").unwrap().exchange().unwrap();
        assert_eq!(fs::read(aside.join("store/000001.sst")).unwrap(), b"bad");
        let dir = DataDir::open(temp.path(), &name("n1")).unwrap();
        assert_eq!((dir.identity(), dir.remains()), (new.clone(), Some(aside.clone())));
        dir.healed().unwrap();
        assert_eq!((dir.remains(), dir.set_aside()), (None, vec![aside]));
        drop(dir);
        assert_eq!(DataDir::open(temp.path(), &name("n1")).unwrap().identity(), new);
    }

    #[test]
    fn damage_while_healing_is_healed_too_and_the_first_data_stay_the_ones_to_copy() {
        let temp = tempfile::tempdir().unwrap();
        let former = DataDir::open(temp.path(), &name("n1")).unwrap().identity();
        for content in ["first", "second"] {
            fs::create_dir(temp.path().join(STORE_FOLDER)).unwrap();
            fs::write(temp.path().join("store/000001.sst"), content).unwrap();
            DataDir::mark_damaged(temp.path(), "a bad block").unwrap();
            let error = DataDir::open(temp.path(), &name("n1")).unwrap_err();
            assert!(error.to_string().contains("is damaged: a bad block"), "{error}");
            let mut ward = Ward::open(temp.path(), "").unwrap();
            let instance = InstanceUuid(clock::fresh_uuid());
            ward.come_back_as(Identity { instance, ..former.clone() }).unwrap();
            ward.exchange().unwrap();
        }
        let dir = DataDir::open(temp.path(), &name("n1")).unwrap();
        let remains = dir.remains().unwrap();
        assert_eq!(fs::read(remains.join("store/000001.sst")).unwrap(), b"first");
        assert_eq!(dir.set_aside().len(), 2);
    }
}
