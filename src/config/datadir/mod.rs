//! A node's data directory: its lock, its identity, and small files that are replaced atomically.
//! Begin with [`DataDir`].
//!
//! | name | content |
//! |---|---|
//! | `LOCK` | locked by the running node; contains its process id |
//! | `identity.json` | format, node name, instance, cluster and Raft id |
//! | `admin.token` | the token for admin requests (`auth::access`) |
//! | `bootstrap.json` | the cluster's founders, if this node is one |
//! | `cluster.secret` | the secret that authenticates peers (`auth::keyring`) |
//! | `settings.json` | the node's restrictions, ports and members (`config::saved`) |
//! | `settings.copy.json` | the same, in case that file is corrupt or lost |
//! | `store/` | the database |
//! | `store.seq` | the sequence number of the last durable write |
//! | `references/` | what traces need of the originals of the marked images |
//! | `last-backup.json` | the head of the ledger in the last backup that a client has saved |
//! | `corrupt.json` | the corruption marker: see `quarantine` |
//! | `quarantine-SECONDS/` | quarantined corrupt data; never deleted |
//! | `copies.txt` | the paths of the copies that `recover` or an upgrade made |

mod copies;
mod error;
#[cfg_attr(feature = "simulation", path = "files_sim.rs")]
mod files;
mod identity;
mod json;
mod names;
mod quarantine;

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_api::ident::{FORMAT, InstanceUuid, NodeName};
use stegcluster_platform::clock;

pub use self::copies::{
    START_OVER_INFIX, UNFINISHED, copy, default_copy_path, is_in_a_data_dir, old_copies, set_aside,
    set_aside_dirs,
};
pub use self::error::{DataDirError, OUTDATED, is_disk_full};
use self::error::{Result, corrupt, io_error};
pub use self::files::lock;
pub use self::identity::Identity;
use self::identity::parse_identity;
use self::json::load_value;
pub use self::json::{load_json, save_json};
pub use self::names::*;
pub use self::quarantine::QuarantinedDir;

/// An open, locked data directory. Dropping this value releases the lock.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// Keeps the directory locked.
    _lock: files::Lock,
    /// The corruption marker. It stays until [`Self::clear_marker`] is called.
    marker: Mutex<Option<quarantine::CorruptionMarker>>,
    /// The contents of `identity.json`.
    identity: Mutex<Identity>,
    /// Prevents two calls of [`Self::save`] from using the same temporary file.
    saving: Mutex<()>,
}

impl DataDir {
    /// Opens and locks the data directory of `node`, and creates it if needed. Blocks on the disk.
    ///
    /// # Errors
    /// The directory is locked, corrupt, unwritable or full, has a newer format, or belongs to
    /// another node or application.
    pub fn open(path: &Path, node: &NodeName) -> Result<Self> {
        let lock = files::open_dir(path)?;
        let identity = match Self::peek(path)? {
            Some(identity) if is_owner(path, &identity, node)? => identity,
            // The next invitation of a node that never joined may be for another name.
            Some(_) | None => {
                let identity = Identity {
                    format: FORMAT,
                    node: node.clone(),
                    instance: InstanceUuid(clock::uuid_v4()),
                    cluster_uuid: None,
                    raft_id: None,
                };
                save_json(path, IDENTITY_FILE, &identity)?;
                // Sync the parent directory too, so that the new directory survives a power cut.
                let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
                files::sync_dir(parent.unwrap_or(Path::new(".")))?;
                identity
            }
        };
        match quarantine::load(path)? {
            Some(marker) if !marker.has_rejoined(&identity) => Err(corrupt(path, marker.cause)),
            marker => Ok(Self::new(path, lock, identity, marker)),
        }
    }

    /// Checks, without the lock, that the directory is not another node's, and has no newer format.
    /// Blocks on the disk.
    pub fn check_owner(path: &Path, node: &NodeName) -> Result<()> {
        match Self::peek(path) {
            Ok(Some(identity)) => is_owner(path, &identity, node).map(drop),
            // A member with a corrupt identity rejoins by itself.
            Ok(None) | Err(DataDirError::Corrupt { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Opens and locks an existing data directory, even if it is marked as corrupt. Blocks on the
    /// disk.
    ///
    /// # Errors
    /// The directory is locked, has a newer format, or has no readable identity.
    pub fn open_corrupt(path: &Path) -> Result<Self> {
        let not_data_dir = || DataDirError::NotDataDir { path: path.to_owned() };
        // Check before locking, so that no lock file is created in an unrelated directory.
        Self::peek(path)?.ok_or_else(not_data_dir)?;
        let lock = files::lock(path)?;
        let identity = Self::peek(path)?.ok_or_else(not_data_dir)?;
        Ok(Self::new(path, lock, identity, None))
    }

    fn new(
        path: &Path,
        lock: files::Lock,
        identity: Identity,
        marker: Option<quarantine::CorruptionMarker>,
    ) -> Self {
        Self {
            path: path.to_owned(),
            _lock: lock,
            marker: Mutex::new(marker),
            identity: Mutex::new(identity),
            saving: Mutex::default(),
        }
    }

    fn marker(&self) -> Option<quarantine::CorruptionMarker> {
        self.marker.lock().clone()
    }

    /// Writes a durable corruption marker. Blocks on the disk.
    pub fn mark_corrupt(path: &Path, cause: &str) -> Result<()> {
        quarantine::mark_corrupt(path, cause)
    }

    /// Deletes the corruption marker, so that the node starts with its data again. Blocks on the
    /// disk.
    pub fn unmark_corrupt(&self) -> Result<()> {
        let marker = self.path.join(MARKER_FILE);
        std::fs::remove_file(&marker).map_err(io_error("delete", &marker))?;
        files::sync_dir(&self.path)
    }

    /// Returns the quarantine directory of a node that has rejoined its cluster, and has not
    /// created its new store yet. Returns `None` if there is no corruption marker.
    pub fn quarantine_dir(&self) -> Option<PathBuf> {
        self.marker().map(|marker| marker.subdir(&self.path))
    }

    /// Removes the corruption marker. Call this once the new store exists. Blocks on the disk.
    pub fn clear_marker(&self) -> Result<()> {
        let mut marker = self.marker.lock();
        if let Some(marker) = &*marker {
            marker.remove(&self.path)?;
        }
        *marker = None;
        Ok(())
    }

    /// Reads the directory's `identity.json` without locking or changing anything. Returns `None`
    /// if there is no such file.
    pub fn peek(path: &Path) -> Result<Option<Identity>> {
        let json = load_value(&path.join(IDENTITY_FILE))?;
        json.map(|json| parse_identity(path, json)).transpose()
    }

    /// Returns the id of the process that has locked the directory, or `None` if it is not locked.
    pub fn lock_holder(path: &Path) -> Option<String> {
        files::lock_holder(path)
    }

    /// Records that this data is from before the other members joined. Blocks on the disk.
    pub fn mark_outdated(&self) -> Result<()> {
        self.save(OUTDATED_FILE, &self.identity())
    }

    /// Returns true after [`Self::mark_outdated`]. Blocks on the disk.
    pub(super) fn is_outdated(path: &Path) -> bool {
        path.join(OUTDATED_FILE).exists()
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the database's directory. The database itself creates it.
    pub fn store(&self) -> PathBuf {
        self.path.join(STORE_DIR)
    }

    /// Returns a copy of the current identity.
    pub fn identity(&self) -> Identity {
        self.identity.lock().clone()
    }

    /// Replaces the identity. It is durable once this returns. Blocks on the disk.
    ///
    /// # Errors
    /// The disk failed. The old identity then stays valid.
    pub fn save_identity(&self, identity: &Identity) -> Result<()> {
        let mut current = self.identity.lock();
        save_json(&self.path, IDENTITY_FILE, identity)?;
        *current = identity.clone();
        Ok(())
    }

    /// Reads a file that [`Self::save`] wrote. Returns `None` if there is no such file.
    pub fn load<T: DeserializeOwned>(&self, file: &str) -> Result<Option<T>> {
        load_json(&self.path.join(file))
    }

    /// Replaces `file` with `value` as JSON, atomically and durably. Blocks on the disk.
    ///
    /// # Errors
    /// The disk failed. The old file is then unchanged.
    pub fn save<T: Serialize>(&self, file: &str, value: &T) -> Result<()> {
        let _one_writer = self.saving.lock();
        save_json(&self.path, file, value)
    }

    /// Saves the cluster secret, as encoded by [`stegcluster_platform::auth::SecretText::to_file`].
    /// Blocks on the disk.
    pub fn save_secret(&self, secret: &[u8]) -> Result<()> {
        let path = self.path.join(SECRET_FILE);
        let failed = io_error("write", &path);
        files::replace(&self.path, SECRET_FILE, secret.to_vec()).map_err(failed)?;
        files::sync_dir(&self.path)
    }
}

/// Returns the bytes that a user without privileges may still use on the file system of `path`, or
/// of its nearest existing ancestor. Returns `None` if `statvfs` fails. May block on the disk.
pub fn free_bytes(path: &Path) -> Option<u64> {
    let existing = path.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new("."));
    let existing = if existing.as_os_str().is_empty() { Path::new(".") } else { existing };
    let stat = rustix::fs::statvfs(existing).ok()?;
    Some(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Checks that `dir`, the secret in it and `secret_file` belong to this user or to root. Another
/// owner could have chosen the secret, and could read the ledger. Blocks on the disk.
pub fn reject_other_user(dir: &Path, secret_file: Option<&Path>) -> Result<()> {
    let user = rustix::process::getuid().as_raw();
    let secret = dir.join(SECRET_FILE);
    // The owner of the default parent could put another directory in the place of `dir`.
    let parent = dir.parent().filter(|parent| parent.ends_with(USER_NODES_PARENT));
    for file in [parent, Some(dir), Some(&secret), secret_file].into_iter().flatten() {
        if let Ok(owner) = file.metadata().map(|metadata| metadata.uid())
            && ![0, user].contains(&owner)
        {
            return Err(DataDirError::OtherUser { file: file.to_owned(), owner, user });
        }
    }
    Ok(())
}

/// Removes the permissions of group and others from `path` and its contents. Does not follow
/// symbolic links below `path`. Returns true if anything changed. Blocks on the disk.
///
/// # Errors
/// A file belongs to another user, or the disk failed. The remaining files are still changed.
pub fn make_private(path: &Path) -> io::Result<bool> {
    use std::os::unix::fs::PermissionsExt as _;

    let metadata = path.metadata()?;
    let mode = metadata.permissions().mode();
    let private = std::fs::Permissions::from_mode(mode & !0o077);
    let mut changed = match mode & 0o077 {
        0 => Ok(false),
        _ => std::fs::set_permissions(path, private).map(|()| true),
    };
    if metadata.is_dir() {
        for entry in path.read_dir()? {
            let entry = entry?;
            if !entry.file_type()?.is_symlink() && entry.file_name() != LOST_AND_FOUND {
                let inner = make_private(&entry.path());
                changed = changed.and_then(|changed| Ok(changed | inner?));
            }
        }
    }
    changed
}

/// Returns true if `identity` is that of `node`, and false if `node` may replace it.
///
/// # Errors
/// Another node still needs the directory.
fn is_owner(path: &Path, identity: &Identity, node: &NodeName) -> Result<bool> {
    if identity.node != *node && is_in_use(path, identity)? {
        let owner = identity.node.clone();
        return Err(DataDirError::OtherNode { path: path.to_owned(), owner, node: node.clone() });
    }
    Ok(identity.node == *node)
}

/// Returns true if the node in `path` belongs to a cluster, or has begun to adopt one.
fn is_in_use(path: &Path, identity: &Identity) -> Result<bool> {
    Ok(identity.cluster_uuid.is_some()
        || load_value(&path.join(BOOTSTRAP_FILE))?.is_some()
        || quarantine::load(path)?.is_some())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde::Deserialize;
    use stegcluster_api::ident::{ClusterUuid, RaftId};

    use super::json::with_checksum;
    use super::*;

    fn name(text: &str) -> NodeName {
        text.parse().unwrap()
    }

    #[test]
    fn identity_survives_reopening() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("data/n1");
        let first = DataDir::open(&path, &name("n1")).unwrap();
        let mut identity = first.identity();
        assert_eq!(
            (identity.format, identity.cluster_uuid, identity.raft_id),
            (FORMAT, None, None)
        );
        identity.raft_id = Some(RaftId(7));
        identity.cluster_uuid = Some(ClusterUuid(clock::uuid_v4()));
        first.save_identity(&identity).unwrap();
        assert_eq!(first.identity(), identity);
        assert_eq!(first.store(), path.join("store"));
        drop(first);
        assert_eq!(DataDir::open(&path, &name("n1")).unwrap().identity(), identity);
    }

    #[test]
    fn wiped_dir_is_a_new_instance() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("n1");
        let first = DataDir::open(&path, &name("n1")).unwrap().identity();
        fs::remove_dir_all(&path).unwrap();
        let second = DataDir::open(&path, &name("n1")).unwrap().identity();
        assert_ne!(first.instance, second.instance);
    }

    #[test]
    fn node_that_never_joined_may_take_another_name() {
        let temp = tempfile::tempdir().unwrap();
        let first = open_with_retry(temp.path()).unwrap().identity();
        let renamed = DataDir::open(temp.path(), &name("n4")).unwrap();
        assert_eq!(renamed.identity().node, name("n4"));
        assert_ne!(renamed.identity().instance, first.instance);
        renamed.save(BOOTSTRAP_FILE, &serde_json::json!({})).unwrap();
        drop(renamed);
        assert!(matches!(open_with_retry(temp.path()), Err(DataDirError::OtherNode { .. })));
    }

    #[test]
    fn lock_error_names_the_holder() {
        let temp = tempfile::tempdir().unwrap();
        let held = DataDir::open(temp.path(), &name("n1")).unwrap();
        let error = DataDir::open(temp.path(), &name("n1")).unwrap_err();
        let text = error.to_string();
        assert!(text.contains(&format!("in use by process {};", std::process::id())), "{text}");
        drop(held);
        DataDir::open(temp.path(), &name("n1")).unwrap();
    }

    #[test]
    fn foreign_dir_is_rejected_and_unchanged() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join("thesis.txt"), "mine").unwrap();
        let error = DataDir::open(temp.path(), &name("n1")).unwrap_err();
        assert!(matches!(error, DataDirError::Foreign { .. }), "{error}");
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1);
    }

    #[test]
    fn interrupted_creation_resumes() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join(LOCK_FILE), "1").unwrap();
        fs::write(temp.path().join("identity.json.tmp"), "{").unwrap();
        fs::create_dir(temp.path().join(LOST_AND_FOUND)).unwrap();
        DataDir::open(temp.path(), &name("n1")).unwrap();
    }

    #[test]
    fn invalid_identity_gives_a_one_line_error() {
        let checksummed = |identity| with_checksum(identity).to_string();
        let other = Identity {
            format: FORMAT,
            node: name("n2"),
            instance: InstanceUuid(clock::uuid_v4()),
            cluster_uuid: Some(ClusterUuid(clock::uuid_v4())),
            raft_id: None,
        };
        let table = [
            (checksummed(serde_json::to_value(other).unwrap()), "belongs to n2, this node is n1"),
            (r#"{"format":9,"new":[],"crc32":9}"#.to_owned(), "has format 9, and stegcluster "),
            (
                r#"{"format":1,"node":"n1"}"#.to_owned(),
                "identity.json is corrupt: its checksum is missing",
            ),
            ("{\"format\":1".to_owned(), "identity.json is corrupt: EOF"),
            (
                checksummed(serde_json::json!({"format": 1})),
                "identity.json is corrupt: missing field",
            ),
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
    fn path_to_a_regular_file_is_rejected() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("file");
        fs::write(&path, "").unwrap();
        for path in [path.clone(), path.join("n1")] {
            let error = DataDir::open(&path, &name("n1")).unwrap_err().to_string();
            assert!(error.contains("a file is in the way"), "{error}");
        }
    }

    #[test]
    fn disk_errors_include_a_hint() {
        let table = [
            (io::ErrorKind::StorageFull, "free some space"),
            (io::ErrorKind::PermissionDenied, "make the directory writable"),
            (io::ErrorKind::ReadOnlyFilesystem, "make the directory writable"),
        ];
        for (kind, expected) in table {
            let error = io_error("write", Path::new("/d"))(kind.into()).to_string();
            assert!(error.starts_with("cannot write /d: ") && error.contains(expected), "{error}");
        }
    }

    #[test]
    fn json_files_are_replaced_atomically() {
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
        assert!(matches!(error, DataDirError::Corrupt { .. }), "{error}");
    }

    /// Opens the directory, retrying while it is locked. When a parallel test spawns a process, the
    /// child briefly holds a copy of the lock between `fork` and `exec`.
    fn open_with_retry(dir: &Path) -> Result<DataDir> {
        loop {
            match DataDir::open(dir, &name("n1")) {
                Err(DataDirError::Locked { .. }) => std::thread::yield_now(),
                opened => return opened,
            }
        }
    }

    #[test]
    fn bit_flip_never_changes_the_identity() {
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
                match open_with_retry(temp.path()) {
                    // The flipped bit changed white space only.
                    Ok(dir) => assert_eq!(dir.identity(), identity, "byte {at}, bit {bit}"),
                    Err(DataDirError::Corrupt { .. } | DataDirError::NewerFormat { .. }) => {}
                    Err(error) => panic!("byte {at}, bit {bit}: {error}"),
                }
            }
        }
    }

    #[test]
    fn quarantine_resumes_after_a_crash_at_any_step() {
        let temp = tempfile::tempdir().unwrap();
        let previous = DataDir::open(temp.path(), &name("n1")).unwrap().identity();
        fs::create_dir(temp.path().join(STORE_DIR)).unwrap();
        fs::write(temp.path().join("store/000001.sst"), "bad").unwrap();
        DataDir::mark_corrupt(temp.path(), "a bad block").unwrap();
        let error = DataDir::open(temp.path(), &name("n1")).unwrap_err();
        assert!(error.to_string().contains("is corrupt: a bad block"), "{error}");
        let mut quarantine = QuarantinedDir::open(temp.path(), "something else").unwrap();
        assert_eq!((quarantine.cause(), quarantine.incidents().unwrap()), ("a bad block", 0));
        let instance = InstanceUuid(clock::uuid_v4());
        let new = Identity { instance, raft_id: Some(RaftId(4)), ..previous };
        quarantine.set_new_identity(new.clone()).unwrap();
        drop(quarantine);
        // The new identity is saved, but the data is not quarantined yet.
        assert!(DataDir::open(temp.path(), &name("n1")).is_err());
        let moved = QuarantinedDir::open(temp.path(), "").unwrap().finish().unwrap();
        assert_eq!(fs::read(moved.join("store/000001.sst")).unwrap(), b"bad");
        let dir = DataDir::open(temp.path(), &name("n1")).unwrap();
        assert_eq!((dir.identity(), dir.quarantine_dir()), (new.clone(), Some(moved.clone())));
        dir.clear_marker().unwrap();
        assert_eq!((dir.quarantine_dir(), old_copies(temp.path()).unwrap()), (None, vec![moved]));
        drop(dir);
        assert_eq!(DataDir::open(temp.path(), &name("n1")).unwrap().identity(), new);
    }

    #[test]
    fn second_corruption_keeps_the_first_quarantine_dir() {
        let temp = tempfile::tempdir().unwrap();
        let previous = DataDir::open(temp.path(), &name("n1")).unwrap().identity();
        for content in ["first", "second"] {
            fs::create_dir(temp.path().join(STORE_DIR)).unwrap();
            fs::write(temp.path().join("store/000001.sst"), content).unwrap();
            DataDir::mark_corrupt(temp.path(), "a bad block").unwrap();
            let error = DataDir::open(temp.path(), &name("n1")).unwrap_err();
            assert!(error.to_string().contains("is corrupt: a bad block"), "{error}");
            let mut quarantine = QuarantinedDir::open(temp.path(), "").unwrap();
            let instance = InstanceUuid(clock::uuid_v4());
            quarantine.set_new_identity(Identity { instance, ..previous.clone() }).unwrap();
            quarantine.finish().unwrap();
        }
        let mut copies = old_copies(temp.path()).unwrap();
        copies.sort();
        let read = |copy: &PathBuf| fs::read_to_string(copy.join("store/000001.sst")).unwrap();
        assert_eq!(copies.iter().map(read).collect::<Vec<_>>(), ["first", "second"]);
    }
}
