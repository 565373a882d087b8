//! Packs a directory into a tar archive, and unpacks an untrusted one. An archive has one top-level
//! directory, and holds only regular files and directories. Begin with [`pack`] and [`unpack`].

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use stegcluster_stego::limits::SECRET_BYTES_MAX;
use tar::{Archive, Builder, EntryType, Header};

use crate::files::{self, EscapedPath as _};

/// Maximum number of files and directories below the top-level directory.
const ENTRIES_MAX: usize = 10_000;
/// Maximum length of a path below the top-level directory. It also limits the depth.
const PATH_BYTES_MAX: usize = 1024;

const FILE_MODE: u32 = 0o600;
/// The mode of directories and executable files.
const EXECUTABLE_MODE: u32 = 0o700;
const OWNER_EXECUTES: u32 = 0o100;

/// Returns the archive of `dir`. It depends only on names, contents, and which files are executable.
///
/// # Errors
/// A file cannot be read or is not regular, or the directory exceeds a limit.
pub fn pack(dir: &Path) -> Result<Vec<u8>> {
    let top = PathBuf::from(&*files::base_name(dir));
    let mut archive = Builder::new(Vec::new());
    append(&mut archive, &top, Entry::Directory)?;
    // A stack, with the first name on top.
    let mut pending: Vec<PathBuf> = files::list(dir)?.into_iter().rev().collect();
    let mut count = 0;
    while let Some(path) = pending.pop() {
        let relative = path.strip_prefix(dir)?;
        count += 1;
        check_limits(count, relative)?;
        let context = || format!("cannot read {}", path.escaped());
        let metadata = path.symlink_metadata().with_context(context)?;
        if metadata.is_dir() {
            let children = files::list(&path)?;
            // The paths of its files imply a directory. That saves capacity.
            if children.is_empty() {
                append(&mut archive, &top.join(relative), Entry::Directory)?;
            }
            pending.extend(children.into_iter().rev());
            continue;
        }
        ensure!(
            metadata.is_file(),
            "{} is a link or a special file; remove it, or embed an archive that you made yourself",
            path.escaped()
        );
        let left_bytes = SECRET_BYTES_MAX.saturating_sub(archive.get_ref().len() as u64);
        let mut content = Vec::new();
        let read = File::open(&path).and_then(|it| it.take(left_bytes).read_to_end(&mut content));
        read.with_context(context)?;
        let mode = private_mode(metadata.permissions().mode());
        append(&mut archive, &top.join(relative), Entry::File { content: &content, mode })?;
        // With its header, a file that was cut above exceeds the limit.
        ensure!(
            archive.get_ref().len() as u64 <= SECRET_BYTES_MAX,
            "the directory has more than the {SECRET_BYTES_MAX} bytes allowed; split it"
        );
    }
    Ok(archive.into_inner()?)
}

/// What an archive has at one path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Entry<'a> {
    Directory,
    File { content: &'a [u8], mode: u32 },
}

fn append(archive: &mut Builder<Vec<u8>>, path: &Path, entry: Entry<'_>) -> io::Result<()> {
    let (kind, content, mode) = match entry {
        Entry::Directory => (EntryType::Directory, &[][..], EXECUTABLE_MODE),
        Entry::File { content, mode } => (EntryType::Regular, content, mode),
    };
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(content.len() as u64);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    archive.append_data(&mut header, path, content)
}

fn private_mode(mode: u32) -> u32 {
    if mode & OWNER_EXECUTES == 0 { FILE_MODE } else { EXECUTABLE_MODE }
}

fn check_limits(count: usize, path: &Path) -> Result<()> {
    ensure!(count <= ENTRIES_MAX, "there are more than the {ENTRIES_MAX} entries allowed");
    let is_short = path.as_os_str().len() <= PATH_BYTES_MAX;
    ensure!(is_short, "a path is longer than the {PATH_BYTES_MAX} bytes allowed");
    Ok(())
}

/// Creates the directory `target` with the content of the archive's top-level directory, and returns
/// the number of files. It appears complete or not at all, and only its owner may read it.
///
/// `force` replaces a file, but never a directory: an untrusted image may have chosen the name.
///
/// # Errors
/// The archive is corrupt, unsafe or exceeds a limit, or `target` exists or cannot be written.
pub fn unpack(archive: &[u8], target: &Path, force: bool) -> Result<usize> {
    let entries = parse(archive).context("the embedded directory is invalid")?;
    let existing = target.symlink_metadata();
    ensure!(
        !existing.as_ref().is_ok_and(fs::Metadata::is_dir),
        "the directory {} exists already; remove it, or give another name with --out",
        target.escaped()
    );
    files::check_overwrite(target, force)?;
    let written = write(&entries, target, existing.is_ok());
    written.with_context(|| format!("cannot write {}", target.escaped()))?;
    Ok(entries.values().filter(|entry| **entry != Entry::Directory).count())
}

/// The entries below the top-level directory. Each one sorts after its parent.
type Entries<'a> = BTreeMap<PathBuf, Entry<'a>>;

/// Checks the whole archive. The contents are slices of it, so they cannot be larger than it is.
fn parse(archive: &[u8]) -> Result<Entries<'_>> {
    let mut entries = Entries::new();
    let mut top = None;
    for item in Archive::new(archive).entries()? {
        let item = item?;
        let path = item.path()?;
        let relative: PathBuf = path.iter().skip(1).collect();
        check_limits(entries.len(), &relative)?;
        check_inside(&path, &mut top)?;
        let entry = match item.header().entry_type() {
            EntryType::Directory if relative.as_os_str().is_empty() => continue,
            EntryType::Directory => Entry::Directory,
            EntryType::Regular if !relative.as_os_str().is_empty() => {
                let rest = archive.get(usize::try_from(item.raw_file_position())?..);
                let size = usize::try_from(item.size())?;
                let content = rest.and_then(|rest| rest.get(..size)).context("it is truncated")?;
                Entry::File { content, mode: private_mode(item.header().mode()?) }
            }
            _ => bail!("{} is not a regular file in the directory", path.escaped()),
        };
        let parents = relative.ancestors().skip(1).filter(|it| !it.as_os_str().is_empty());
        let parents = parents.map(|parent| (parent, Entry::Directory));
        for (name, entry) in [(relative.as_path(), entry)].into_iter().chain(parents) {
            match (entries.insert(name.to_owned(), entry), entry) {
                (None, _) => check_limits(entries.len(), name)?,
                // Its own parents are known too.
                (Some(Entry::Directory), Entry::Directory) => break,
                (Some(_), _) => bail!("{} occurs twice", name.escaped()),
            }
        }
    }
    ensure!(top.is_some(), "it is empty");
    Ok(entries)
}

/// Checks that `path` stays in the directory `top`. The first call sets `top`.
fn check_inside(path: &Path, top: &mut Option<PathBuf>) -> Result<()> {
    let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
    let first = path.iter().next().filter(|first| is_plain && first.len() <= PATH_BYTES_MAX);
    let is_inside =
        first.is_some_and(|first| top.get_or_insert_with(|| first.into()).as_os_str() == first);
    ensure!(is_inside, "{:.PATH_BYTES_MAX$} is outside of the directory", path.escaped());
    Ok(())
}

/// Writes `entries` to a new private directory, where no link can lead outside, and then renames it.
fn write(entries: &Entries<'_>, target: &Path, replaces_file: bool) -> io::Result<()> {
    let staging = tempfile::Builder::new()
        .prefix(files::TEMPORARY_PREFIX)
        .permissions(Permissions::from_mode(EXECUTABLE_MODE))
        .tempdir_in(files::parent_dir(target))?;
    let create_dir = |path: &Path| DirBuilder::new().mode(EXECUTABLE_MODE).create(path);
    for (path, entry) in entries {
        let path = staging.path().join(path);
        match *entry {
            Entry::Directory => create_dir(&path)?,
            Entry::File { content, mode } => {
                let file = File::options().write(true).create_new(true).mode(mode).open(path);
                file?.write_all(content)?;
            }
        }
    }
    if replaces_file {
        fs::remove_file(target)?;
    }
    // This fails if a file or a directory with entries has appeared meanwhile.
    fs::rename(staging.path(), target)?;
    drop(staging.keep());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an archive without the checks of the `tar` crate.
    fn forge(entries: &[(&str, EntryType)]) -> Vec<u8> {
        let mut archive = Builder::new(Vec::new());
        for (path, kind) in entries {
            let content: &[u8] = if kind.is_file() { b"data" } else { b"" };
            let mut header = Header::new_gnu();
            header.set_entry_type(*kind);
            header.set_size(content.len() as u64);
            header.set_mode(0o6777);
            header.set_link_name("../outside").unwrap();
            if let Some(name) = header.as_old_mut().name.get_mut(..path.len()) {
                name.copy_from_slice(path.as_bytes());
                header.set_cksum();
                archive.append(&header, content).unwrap();
            } else {
                archive.append_data(&mut header, path, content).unwrap();
            }
        }
        archive.into_inner().unwrap()
    }

    /// Asserts that `archive` is rejected with `message`, and that nothing remains.
    fn assert_rejected(archive: &[u8], message: &str) {
        let dir = tempfile::tempdir().unwrap();
        let error = format!("{:#}", unpack(archive, &dir.path().join("d"), true).unwrap_err());
        assert!(error.contains(message), "{message}: {error}");
        assert_eq!(files::list(dir.path()).unwrap(), Vec::<PathBuf>::new(), "{error}");
    }

    #[test]
    fn unsafe_entries_are_rejected_and_nothing_is_written() {
        let file = EntryType::Regular;
        let long_name = format!("d/z{}", "x".repeat(300));
        let long_path = "d/".repeat(600);
        for (path, kind, message) in [
            ("../x", file, "outside"),
            ("d/../../x", file, "outside"),
            ("/tmp/x", file, "outside"),
            ("other/x", file, "outside"),
            ("", file, "outside"),
            ("d", file, "not a regular file"),
            ("d/x", EntryType::Symlink, "not a regular file"),
            ("d/x", EntryType::Link, "not a regular file"),
            ("d/x", EntryType::Char, "not a regular file"),
            ("d/x", EntryType::Fifo, "not a regular file"),
            ("d/x", EntryType::GNUSparse, "invalid"),
            ("d/sub/a", file, "twice"),
            ("d/sub//./a", file, "twice"),
            ("d/sub", file, "twice"),
            ("d/sub/a/b", file, "twice"),
            ("d/sub/a", EntryType::Directory, "twice"),
            (long_path.as_str(), EntryType::Directory, "longer than"),
            // Only the file system rejects this one, after the first file was written.
            (long_name.as_str(), file, "cannot write"),
        ] {
            assert_rejected(&forge(&[("d/sub/a", file), (path, kind)]), message);
        }
        assert_rejected(&forge(&[("d/a", file)])[..514], "truncated");
        assert_rejected(b"", "empty");
        assert_rejected(&[b'x'; 2000], "invalid");
    }

    #[test]
    fn implied_directories_count_against_the_limit() {
        let paths: Vec<String> =
            (0..ENTRIES_MAX / 10).map(|n| format!("d/{n}/a/a/a/a/a/a/a/a/a")).collect();
        let mut entries: Vec<_> =
            paths.iter().map(|it| (it.as_str(), EntryType::Regular)).collect();
        assert_eq!(parse(&forge(&entries)).unwrap().len(), ENTRIES_MAX);
        entries.push(("d/one-more", EntryType::Regular));
        assert_rejected(&forge(&entries), "entries allowed");
    }

    #[test]
    fn modes_from_the_archive_are_not_trusted() {
        let dir = tempfile::tempdir().unwrap();
        let archive = forge(&[("d/sub", EntryType::Directory), ("d/sub/a", EntryType::Regular)]);
        assert_eq!(unpack(&archive, &dir.path().join("d"), false).unwrap(), 1);
        for path in ["d", "d/sub", "d/sub/a"] {
            let mode = dir.path().join(path).metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o7777, 0o700, "{path}");
        }
    }

    #[test]
    fn a_directory_over_the_size_limit_is_not_cut() {
        let dir = tempfile::tempdir().unwrap();
        File::create(dir.path().join("sparse")).unwrap().set_len(1 << 36).unwrap();
        assert!(pack(dir.path()).unwrap_err().to_string().contains("bytes allowed"));
    }
}
