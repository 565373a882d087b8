//! Copies a data directory before a recovery, and lists such copies. An erasure cannot reach them.
//! Also sets a data directory aside, for `start-over`.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use stegcluster_platform::clock;
use stegcluster_platform::draft::{parent_dir, sync_dir};

use super::error::{DataDirError, io_error};
use super::names::{DURABLE_SEQ_FILE, IDENTITY_FILE, LOCK_FILE, LOST_AND_FOUND, REFERENCES_DIR};
use super::{files, quarantine};

/// The file that lists the absolute paths of the copies, one per line.
const COPIES_FILE: &str = "copies.txt";
/// The name of a copy is that of its data directory, one of these, and a Unix time in seconds.
const RECOVER_INFIX: &str = ".before-recover-";
/// A copy has this extension until it is whole.
pub const UNFINISHED: &str = "unfinished";
/// Separates a directory's former name from the time at which `start-over` set it aside.
pub const START_OVER_INFIX: &str = ".old-";

/// Returns the absolute paths of all old copies of the store that still exist: quarantine
/// directories, and copies that `recover` made. Blocks on the disk.
pub fn old_copies(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let data_dir = data_dir.canonicalize()?;
    let mut copies = BTreeSet::from_iter(quarantine::list(&data_dir)?);
    let listed = match fs::read(data_dir.join(COPIES_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed?,
    };
    copies.extend(listed.split(|byte| *byte == b'\n').map(|line| OsStr::from_bytes(line).into()));
    // The list is lost if an operator empties the data directory, so also search by name.
    let prefix = prefix(&data_dir, RECOVER_INFIX);
    let siblings = data_dir.parent().into_iter().flat_map(fs::read_dir).flatten().flatten();
    let is_copy = |path: &PathBuf| path.as_os_str().as_bytes().starts_with(prefix.as_bytes());
    copies.extend(siblings.map(|entry| entry.path()).filter(is_copy));
    // A copy that this user may not access can still exist.
    Ok(copies.into_iter().filter(|path| path.try_exists().unwrap_or(true)).collect())
}

/// Returns the directories that `start-over` has set aside beside `data_dir`, the `others`, and the
/// copies that `recover` made of them. They may have this ledger or an unrelated one. Blocks on the
/// disk.
pub fn set_aside_dirs(data_dir: &Path, others: Vec<PathBuf>) -> io::Result<BTreeSet<PathBuf>> {
    let data_dir = data_dir.canonicalize()?;
    let own = data_dir.file_name().unwrap_or_default().to_string_lossy();
    let mut dirs = BTreeSet::from_iter(others);
    for entry in data_dir.parent().unwrap_or(&data_dir).read_dir()? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some((former, _)) = name.rsplit_once(START_OVER_INFIX) else { continue };
        if former == own {
            dirs.insert(entry.path());
        }
    }
    dirs.remove(&data_dir);
    for dir in dirs.clone().iter().filter(|dir| dir.is_dir()) {
        dirs.extend(old_copies(dir)?.into_iter().filter(|copy| !copy.starts_with(dir)));
    }
    Ok(dirs)
}

fn prefix(data_dir: &Path, infix: &str) -> OsString {
    let mut prefix = data_dir.canonicalize().unwrap_or_else(|_| data_dir.into()).into_os_string();
    prefix.push(infix);
    prefix
}

/// Returns an unused path of the form `DIR.before-recover-SECONDS`.
pub fn default_copy_path(data_dir: &Path) -> PathBuf {
    unused_path(data_dir, RECOVER_INFIX)
}

/// Renames the data directory to `DIR.old-SECONDS`, and returns that path. Returns `None` if there
/// was no data. A symbolic link to the data then leads to an empty directory, so that the next
/// ledger is on the same disk. A link that led nowhere is deleted. Blocks on the disk.
///
/// # Errors
/// A node runs in the directory, or it is no data directory, or it cannot be renamed.
pub fn set_aside(data_dir: &Path) -> Result<Option<PathBuf>, DataDirError> {
    // A trailing slash would hide a symbolic link.
    let data_dir = data_dir.components().as_path();
    let mut old = None;
    if [IDENTITY_FILE, DURABLE_SEQ_FILE].iter().any(|file| data_dir.join(file).exists()) {
        let _lock = files::lock(data_dir)?;
        let from = data_dir.canonicalize().map_err(io_error("read", data_dir))?;
        let to = unused_path(&from, START_OVER_INFIX);
        fs::rename(&from, &to).map_err(io_error("rename", &from))?;
        if data_dir.is_symlink() {
            create_like(&from, &to).map_err(io_error("create", &from))?;
        }
        sync_dir(parent_dir(&from)).map_err(io_error("rename", &from))?;
        old = Some(to);
    } else if data_dir.exists()
        && data_dir.read_dir().map_err(io_error("read", data_dir))?.next().is_some()
    {
        return Err(DataDirError::NotDataDir { path: data_dir.to_owned() });
    }
    if data_dir.is_symlink() && !data_dir.exists() {
        fs::remove_file(data_dir).map_err(io_error("delete", data_dir))?;
    }
    Ok(old)
}

/// Creates the private directory `dir`, with the owner of `model`.
fn create_like(dir: &Path, model: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(dir)?;
    let model = model.metadata()?;
    std::os::unix::fs::chown(dir, Some(model.uid()), None)
}

/// Returns true if `file` is in the data directory of some node. Blocks on the disk.
pub fn is_in_a_data_dir(file: &Path) -> bool {
    let has_node = |dir: &Path| dir.join(IDENTITY_FILE).exists() && dir.join(LOCK_FILE).exists();
    file.canonicalize().is_ok_and(|file| file.ancestors().skip(1).any(has_node))
}

fn unused_path(data_dir: &Path, infix: &str) -> PathBuf {
    let mut seconds = clock::unix_ms() / 1000;
    loop {
        let mut path = prefix(data_dir, infix);
        path.push(seconds.to_string());
        if !Path::new(&path).exists() {
            return path.into();
        }
        seconds += 1;
    }
}

/// Copies a locked data directory durably to the new, private directory `to`, which [`old_copies`]
/// then lists. A copy that fails is removed, and so is one that was left by a killed process.
pub fn copy(data_dir: &Path, to: &Path) -> io::Result<()> {
    for earlier in old_copies(data_dir)? {
        if earlier.extension().is_some_and(|extension| extension == UNFINISHED) {
            fs::remove_dir_all(earlier)?;
        }
    }
    let (Err(_), Some(name)) = (to.symlink_metadata(), to.file_name()) else {
        return Err(io::ErrorKind::AlreadyExists.into());
    };
    let to = parent_dir(to).canonicalize()?.join(name);
    if to.extension().is_some_and(|extension| extension == UNFINISHED) {
        return Err(io::Error::other("that name is reserved for a copy that is not whole"));
    }
    let unfinished = to.with_added_extension(UNFINISHED);
    DirBuilder::new().mode(0o700).create(&unfinished)?;
    let finish = || {
        let mut list =
            File::options().create(true).append(true).open(data_dir.join(COPIES_FILE))?;
        for path in [&unfinished, &to] {
            list.write_all(&[path.as_os_str().as_bytes(), b"\n"].concat())?;
        }
        list.sync_all()?;
        copy_entries(&data_dir.canonicalize()?, &unfinished, &unfinished)?;
        fs::rename(&unfinished, &to)?;
        sync_dir(parent_dir(&to))
    };
    finish().inspect_err(|_| drop(fs::remove_dir_all(&unfinished)))
}

/// Copies recursively. Skips `root`, the top of the copy, which may be inside `from`. Also skips the
/// references, which are large, and which neither a recovery nor an upgrade changes.
fn copy_entries(from: &Path, to: &Path, root: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let source = from.join(&name);
        let target = to.join(&name);
        let left_out = [LOCK_FILE, LOST_AND_FOUND, COPIES_FILE, REFERENCES_DIR];
        if source == root || left_out.iter().any(|it| name == *it) {
            continue;
        }
        if source.is_dir() {
            fs::create_dir(&target)?;
            copy_entries(&source, &target, root)?;
        } else {
            fs::copy(source, &target)?;
            File::open(target)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_aside_dirs_include_further_nodes_and_their_copies() {
        let temp = tempfile::tempdir().unwrap();
        let path = |name: &str| temp.path().canonicalize().unwrap().join(name);
        for name in ["node", "node-n3", "node.old-1", "node-n2.old-1", "other", "other.old-1"] {
            fs::create_dir(path(name)).unwrap();
        }
        copy(&path("node-n2.old-1"), &path("saved")).unwrap();
        let expected = BTreeSet::from(["node.old-1", "node-n2.old-1", "saved"].map(path));
        assert_eq!(set_aside_dirs(&path("node"), vec![path("node-n2.old-1")]).unwrap(), expected);
        assert!(old_copies(&path("node")).unwrap().is_empty(), "a start warns about these");
    }

    #[test]
    fn unfinished_copy_is_removed() {
        let temp = tempfile::tempdir().unwrap();
        let path = |name: &str| temp.path().canonicalize().unwrap().join(name);
        fs::create_dir(path("n1")).unwrap();
        copy(&path("n1"), &path("killed")).unwrap();
        fs::rename(path("killed"), path("killed.unfinished")).unwrap();
        // The list of copies cannot be written.
        fs::create_dir_all(path("n2").join(COPIES_FILE).join("x")).unwrap();
        copy(&path("n2"), &path("failed")).unwrap_err();
        copy(&path("n1"), &path("whole")).unwrap();
        let left: BTreeSet<_> =
            temp.path().read_dir().unwrap().map(|it| it.unwrap().file_name()).collect();
        assert_eq!(left, ["n1", "n2", "whole"].map(OsString::from).into());
    }

    #[test]
    fn copies_are_listed_until_they_are_deleted() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().canonicalize().unwrap().join("n1");
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("file"), [7; 5000]).unwrap();
        assert_eq!(old_copies(&dir).unwrap(), [] as [PathBuf; 0]);
        let copies = [dir.with_file_name("beside"), dir.join("inside"), default_copy_path(&dir)];
        for to in &copies {
            copy(&dir, to).unwrap();
            assert_eq!(fs::read(to.join("file")).unwrap(), [7; 5000]);
        }
        assert_eq!(old_copies(&dir).unwrap(), copies);
        assert_ne!(default_copy_path(&dir), copies[2]);
        copies.iter().for_each(|copy| fs::remove_dir_all(copy).unwrap());
        fs::create_dir(dir.join("quarantine-1")).unwrap();
        assert_eq!(old_copies(&dir).unwrap(), [dir.join("quarantine-1")]);
    }
}
