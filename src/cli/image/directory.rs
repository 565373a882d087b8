//! Packs a directory into a tar archive. The archive has one top-level directory, and holds only
//! regular files and directories. Nothing here unpacks one: a stranger may have made it.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use stegcluster_stego::limits::SECRET_BYTES_MAX;
use tar::{Builder, EntryType, Header};

use crate::shared::files::{self, EscapedPath as _};

const FILE_MODE: u32 = 0o600;
/// The mode of directories and executable files.
const EXECUTABLE_MODE: u32 = 0o700;
const OWNER_EXECUTES: u32 = 0o100;

/// Returns the archive of `dir`. It depends only on names, contents, and which files are executable.
///
/// # Errors
/// A file cannot be read or is not regular, or the archive is too large for a secret.
pub fn pack(dir: &Path) -> Result<Vec<u8>> {
    let top = PathBuf::from(&*files::base_name(dir));
    let mut archive = Builder::new(Vec::new());
    append(&mut archive, &top, Entry::Directory)?;
    // A stack, with the first name on top.
    let mut pending: Vec<PathBuf> = files::list(dir)?.into_iter().rev().collect();
    while let Some(path) = pending.pop() {
        let relative = path.strip_prefix(dir)?;
        let context = || format!("cannot read {}", path.escaped());
        let metadata = path.symlink_metadata().with_context(context)?;
        if metadata.is_dir() {
            let children = files::list(&path)?;
            // The paths of its files imply a directory. That saves capacity.
            if children.is_empty() {
                append(&mut archive, &top.join(relative), Entry::Directory)?;
            }
            pending.extend(children.into_iter().rev());
        } else {
            ensure!(
                metadata.is_file(),
                "{} is a link or a special file; remove it, or embed an archive that you made yourself",
                path.escaped()
            );
            let left_bytes = SECRET_BYTES_MAX.saturating_sub(archive.get_ref().len() as u64);
            let mut content = Vec::new();
            let read =
                File::open(&path).and_then(|it| it.take(left_bytes).read_to_end(&mut content));
            read.with_context(context)?;
            let mode = private_mode(metadata.permissions().mode());
            append(&mut archive, &top.join(relative), Entry::File { content: &content, mode })?;
        }
        // With its header, a file that was cut above exceeds the limit.
        ensure!(
            archive.get_ref().len() as u64 <= SECRET_BYTES_MAX,
            "the directory has more than the {SECRET_BYTES_MAX} bytes allowed; split it"
        );
    }
    Ok(archive.into_inner()?)
}

/// What an archive has at one path.
#[derive(Clone, Copy)]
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_over_the_size_limit_is_not_cut() {
        let dir = tempfile::tempdir().unwrap();
        File::create(dir.path().join("sparse")).unwrap().set_len(1 << 36).unwrap();
        assert!(pack(dir.path()).unwrap_err().to_string().contains("bytes allowed"));
    }
}
