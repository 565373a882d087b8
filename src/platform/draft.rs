//! Writes a file so that it appears at once and whole, and survives a power cut. Begin with
//! [`Draft`].
//!
//! On Linux, a draft has no name (`O_TMPFILE`), so a killed process leaves nothing behind. Where the
//! file system lacks that, as exFAT and NFS do, the draft has a hidden name and a lock. The next
//! process that writes into the directory removes each such file that is not locked.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{CWD, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use tempfile::TempPath;

/// The mode of a file that only its owner may read.
pub const PRIVATE_MODE: u32 = 0o600;
/// The mode of a directory that only its owner may enter.
pub const PRIVATE_DIR_MODE: u32 = 0o700;
/// The mode that a shell's redirection gives a new file. The umask applies to it.
pub const SHARED_MODE: u32 = 0o666;

/// The name of a draft is this prefix and [`RANDOM_CHARACTERS`] letters or digits.
const PREFIX: &str = ".stegcluster-";
const RANDOM_CHARACTERS: usize = 6;

/// The directories from which this process has removed abandoned drafts.
static CLEANED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// What happens to a file that has the name which a draft should get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    /// It stays, and publishing fails with [`io::ErrorKind::AlreadyExists`].
    Keep,
    /// The draft takes its place.
    Replace,
}

/// A file that is being written. Dropping it removes it. All methods block on the disk.
#[derive(Debug)]
pub struct Draft {
    file: File,
    /// `None` if the file has no name.
    hidden: Option<TempPath>,
}

impl Draft {
    /// Creates an empty draft with this `mode`, in the existing directory of `path`.
    pub fn beside(path: &Path, mode: u32) -> io::Result<Self> {
        let dir = parent_dir(path);
        remove_abandoned(dir);
        match create_unnamed(dir, mode) {
            Some(file) => Ok(Self { file, hidden: None }),
            None => Self::with_hidden_name(dir, mode),
        }
    }

    /// Wraps a temporary `file` whose content is copied elsewhere instead of being published.
    pub fn from_unnamed(file: File) -> Self {
        Self { file, hidden: None }
    }

    fn with_hidden_name(dir: &Path, mode: u32) -> io::Result<Self> {
        loop {
            let mut builder = hidden_name();
            let created = builder.permissions(Permissions::from_mode(mode)).tempfile_in(dir)?;
            let (file, hidden) = created.into_parts();
            // Where locks do not work, no other process can take the draft for an abandoned one.
            let _ = file.lock();
            // Another process may have removed the file before it was locked.
            if hidden.try_exists()? {
                return Ok(Self { file, hidden: Some(hidden) });
            }
        }
    }

    /// Copies a draft that cannot get a name, because the file system forbids links.
    fn with_name(mut self, dir: &Path) -> io::Result<Self> {
        let named = Self::with_hidden_name(dir, self.file.metadata()?.permissions().mode())?;
        self.file.rewind()?;
        io::copy(&mut self.file, &mut named.file())?;
        Ok(named)
    }

    /// Returns the file, which is open for reading and writing.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Checks that the file system accepts the name `path`, which is in the draft's directory.
    pub fn check_name(&self, path: &Path) -> io::Result<()> {
        match path.symlink_metadata() {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            // File systems from Windows forbid some characters, and say so only for a new file.
            Err(_) if self.hidden.is_some() => {
                File::create_new(path).and_then(|_| fs::remove_file(path))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Gives the draft the name `path`, which is in its directory. On success, the content and the
    /// name are on the disk.
    pub fn publish(self, path: &Path, existing: Existing) -> io::Result<()> {
        self.file.sync_all()?;
        let dir = parent_dir(path);
        let hidden = match self.hidden {
            Some(hidden) => hidden,
            None => match (link(&self.file, path), existing) {
                (Ok(()), _) => return sync_dir(dir),
                (Err(error), _) if error.kind() != io::ErrorKind::AlreadyExists => {
                    return self.with_name(dir)?.publish(path, existing);
                }
                (Err(error), Existing::Keep) => return Err(error),
                (Err(_), Existing::Replace) => {
                    // Only a rename replaces a file, and for that the draft needs a name.
                    let _ = self.file.lock();
                    hidden_name().make_in(dir, |name| link(&self.file, name))?.into_temp_path()
                }
            },
        };
        match existing {
            Existing::Keep => rename_unless_taken(&hidden, path)?,
            Existing::Replace => fs::rename(&hidden, path)?,
        }
        hidden.keep()?;
        sync_dir(dir)
    }
}

/// Publishes `bytes` as the file `path`, with this `mode`. Blocks on the disk.
pub fn write(path: &Path, mode: u32, bytes: &[u8], existing: Existing) -> io::Result<()> {
    let draft = Draft::beside(path, mode)?;
    draft.file().write_all(bytes)?;
    draft.publish(path, existing)
}

/// Returns the directory that contains `path`.
pub fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns the absolute `path` without symbolic links, as far as it exists and this user may read
/// it. So the result stays the same when the rest is created or deleted. Blocks on the disk.
pub fn real_path(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolve = |start: &Path| {
        let mut real = start.canonicalize().ok()?;
        real.extend(path.strip_prefix(start).ok()?);
        Some(real)
    };
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.clone())
}

/// Like [`create_private_dir`], but the new directories survive a power cut. Blocks on the disk.
pub fn create_dir(dir: &Path) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.is_dir();
    let missing: Vec<&Path> = dir.ancestors().take_while(is_missing).collect();
    create_private_dir(dir)?;
    missing.into_iter().try_for_each(|created| sync_dir(parent_dir(created)))
}

/// Creates `dir` and its missing parents, so that only their owner may enter them.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(PRIVATE_DIR_MODE).create(dir)
}

/// Deletes the file `path`, unless it is gone already.
pub fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Waits until the names in `dir` are on the disk, if its file system and its mode allow that.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match File::open(dir).and_then(|dir| dir.sync_all()) {
        // Some network mounts cannot sync a directory, and a drop box cannot be opened.
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => {
            Ok(())
        }
        result => result,
    }
}

fn hidden_name() -> tempfile::Builder<'static, 'static> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(PREFIX).rand_bytes(RANDOM_CHARACTERS);
    builder
}

/// Creates a file without a name, if this system can give it one later.
fn create_unnamed(dir: &Path, mode: u32) -> Option<File> {
    #[cfg(target_os = "linux")]
    {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(dir, flags, Mode::from_raw_mode(mode)).ok()?);
        // A chroot may lack /proc.
        descriptor_path(&file).exists().then_some(file)
    }
    #[cfg(not(target_os = "linux"))]
    {
        let _ = (dir, mode);
        None
    }
}

fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file)).into()
}

/// Gives a file from [`create_unnamed`] a name that is not taken.
fn link(file: &File, path: &Path) -> io::Result<()> {
    let flags = rustix::fs::AtFlags::SYMLINK_FOLLOW;
    Ok(rustix::fs::linkat(CWD, descriptor_path(file), CWD, path, flags)?)
}

/// Renames `from` to `to`, unless that exists. Uses the safest way that the file system has.
fn rename_unless_taken(from: &Path, to: &Path) -> io::Result<()> {
    match rustix::fs::renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => {}
        result => return Ok(result?),
    }
    // NFS has hard links instead.
    match fs::hard_link(from, to) {
        Ok(()) => return fs::remove_file(from),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Err(error),
        Err(_) => {}
    }
    // Many FUSE mounts have neither. An empty file then claims the name.
    File::create_new(to)?;
    fs::rename(from, to).inspect_err(|_| drop(fs::remove_file(to)))
}

/// Removes the drafts that killed processes have left in `dir`. Lists each directory only once.
/// Ignores errors, because the drafts may belong to another user.
fn remove_abandoned(dir: &Path) {
    if !CLEANED.lock().insert(dir.to_owned()) {
        return;
    }
    let is_draft = |entry: &fs::DirEntry| {
        let name = entry.file_name();
        let random = name.to_str().and_then(|name| name.strip_prefix(PREFIX)).unwrap_or_default();
        random.len() == RANDOM_CHARACTERS && random.bytes().all(|it| it.is_ascii_alphanumeric())
    };
    for entry in fs::read_dir(dir).into_iter().flatten().flatten().filter(is_draft) {
        // NFS locks only a file that is open for writing. A pipe must not block the process.
        let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        if let Ok(file) = rustix::fs::open(entry.path(), flags, Mode::empty()).map(File::from)
            && file.metadata().is_ok_and(|it| it.is_file())
            && file.try_lock().is_ok()
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let entries = fs::read_dir(dir).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    #[test]
    fn draft_replaces_a_file_only_on_request_and_leaves_nothing() {
        type Create = fn(&Path) -> io::Result<Draft>;
        let ways: [Create; 2] = [
            |path| Draft::beside(path, PRIVATE_MODE),
            |path| Draft::with_hidden_name(parent_dir(path), PRIVATE_MODE),
        ];
        for create in ways {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("a");
            let write = |text: &str, existing| {
                let draft = create(&path).unwrap();
                draft.file().write_all(text.as_bytes()).unwrap();
                draft.publish(&path, existing)
            };
            write("first", Existing::Keep).unwrap();
            let error = write("second", Existing::Keep).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
            assert_eq!(fs::read_to_string(&path).unwrap(), "first");
            write("third", Existing::Replace).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), "third");
            assert_eq!(path.metadata().unwrap().mode() & 0o777, PRIVATE_MODE);
            assert_eq!(names(dir.path()), ["a"]);
        }
    }

    #[test]
    fn only_abandoned_drafts_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let running = Draft::with_hidden_name(dir.path(), PRIVATE_MODE).unwrap();
        fs::write(dir.path().join(".stegcluster-notes.txt"), "the user's").unwrap();
        let kept = names(dir.path());
        fs::write(dir.path().join(".stegcluster-Ab3dE9"), "Ida").unwrap();
        drop(Draft::beside(&dir.path().join("a"), PRIVATE_MODE).unwrap());
        assert_eq!(names(dir.path()), kept);
        running.publish(&dir.path().join("b"), Existing::Keep).unwrap();
    }
}
