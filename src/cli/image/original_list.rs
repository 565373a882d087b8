//! The list of the files that this user has marked. `mark` adds to it, `trace` reads it, and
//! `records forget` removes from it.
//!
//! The list is one private file in the state directory. It has paths and digests, and no image.
//! Each entry is `CLUSTER SHA256 PIXEL_DIGEST PATH`, and ends with a zero byte, which no path
//! contains.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use itertools::Itertools as _;
use stegcluster_api::record::{NameSearch, Occurrence, Recipient, Record};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_platform::draft::PRIVATE_DIR_MODE;
use stegcluster_types::Digest;

use super::feature_cache::FeatureCache;
use crate::files::{EscapedPath as _, ReadError, parent_dir};
use crate::output::destination::Destination;

/// The list's path in the state directory.
const LIST_FILE: &str = "originals/list";

/// Where a file was when copies were marked from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedOriginal {
    /// The absolute path, without symbolic links.
    pub path: PathBuf,
    pub sha256: Digest,
    /// The SHA-256 again, if the record is too old to have a pixel digest.
    pub pixel_digest: Digest,
}

impl ListedOriginal {
    /// Returns the entry for the file at `path`, from which `copy` was made. Returns `None` for a
    /// pipe.
    pub fn new(path: &Path, copy: &Record) -> Option<Self> {
        let path = path.canonicalize().ok().filter(|path| path.is_file())?;
        let sha256 = copy.cover_sha256;
        Some(Self { path, sha256, pixel_digest: copy.pixel_digest().unwrap_or(sha256) })
    }

    /// Returns true if `digest`, from a record, stands for the image that was marked.
    pub fn has_digest(&self, digest: Digest) -> bool {
        digest == self.sha256 || digest == self.pixel_digest
    }

    fn parse(entry: &[u8]) -> Option<Self> {
        let fields = entry.splitn(4, |&byte| byte == b' ');
        let (_unused, sha256, pixel_digest, path) = fields.collect_tuple()?;
        Some(Self {
            path: OsStr::from_bytes(path).into(),
            sha256: str::from_utf8(sha256).ok()?.parse().ok()?,
            pixel_digest: str::from_utf8(pixel_digest).ok()?.parse().ok()?,
        })
    }

    fn to_bytes(&self) -> Vec<u8> {
        let fields = format!("- {} {} ", self.sha256, self.pixel_digest);
        [fields.as_bytes(), self.path.as_os_str().as_bytes(), b"\0"].concat()
    }
}

/// What an erasure has done to the list.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ForgottenPaths {
    pub dropped: usize,
    /// The paths that stay, although they may spell the name differently.
    pub similar: Vec<PathBuf>,
}

/// The list of one user. It has the newest entries first. A file that was edited and marked again
/// has an entry for each version, so that `trace` can say what has become of the earlier one.
pub struct OriginalList {
    file: PathBuf,
}

impl OriginalList {
    /// Returns the list of the user of this process, or `None` if there is no home directory.
    pub fn of_this_user() -> Option<Self> {
        UserDirs::of_this_process().state.as_deref().map(Self::in_dir)
    }

    fn in_dir(state: &Path) -> Self {
        Self { file: state.join(LIST_FILE) }
    }

    /// Returns the entries, without any that are corrupt.
    pub fn read(&self) -> Result<Vec<ListedOriginal>> {
        match fs::read(&self.file) {
            Ok(list) => {
                Ok(list.split(|&byte| byte == 0).filter_map(ListedOriginal::parse).collect())
            }
            Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(cause) => Err(ReadError::Io { path: self.file.clone(), cause }.into()),
        }
    }

    /// Adds the files that were `marked`, of which the last is the newest.
    pub fn add(&self, marked: Vec<ListedOriginal>) -> Result<()> {
        let _lock = self.lock()?;
        let all = marked.into_iter().rev().chain(self.read()?);
        self.write(&all.unique_by(|entry| (entry.path.clone(), entry.pixel_digest)).collect_vec())
    }

    /// Removes each path that has `name` as whole words, by the rule for titles. `cache` keeps only
    /// the entries of the other listed images, because the paths of its further entries are unknown.
    pub fn forget(&self, name: &Recipient, cache: &FeatureCache) -> Result<ForgottenPaths> {
        let mut forgotten = ForgottenPaths::default();
        if self.read()?.is_empty() {
            cache.retain(&BTreeSet::new())?;
            return Ok(forgotten);
        }
        let _lock = self.lock()?;
        let search = NameSearch::new(name);
        let mut kept = Vec::new();
        let mut dropped = Vec::new();
        for entry in self.read()? {
            match search.find_in(&entry.path.to_string_lossy()) {
                Occurrence::Certain => dropped.push(entry),
                Occurrence::Possible => {
                    if !forgotten.similar.contains(&entry.path) {
                        forgotten.similar.push(entry.path.clone());
                    }
                    kept.push(entry);
                }
                Occurrence::Absent => kept.push(entry),
            }
        }
        // The cache comes first: after an error, a repeated erasure still finds the paths.
        let digests = |entries: &[ListedOriginal]| -> BTreeSet<Digest> {
            entries.iter().map(|entry| entry.pixel_digest).collect()
        };
        cache.retain(&(&digests(&kept) - &digests(&dropped)))?;
        self.write(&kept)?;
        forgotten.dropped = dropped.iter().unique_by(|entry| &entry.path).count();
        Ok(forgotten)
    }

    /// Creates the list's directory, and keeps other commands from changing it until the result is
    /// dropped.
    fn lock(&self) -> Result<File> {
        let dir = parent_dir(&self.file);
        let lock = || {
            DirBuilder::new().recursive(true).mode(PRIVATE_DIR_MODE).create(dir)?;
            let lock = File::open(dir)?;
            lock.lock()?;
            anyhow::Ok(lock)
        };
        lock().with_context(|| format!("cannot write {}", self.file.escaped()))
    }

    fn write(&self, entries: &[ListedOriginal]) -> Result<()> {
        let list = entries.iter().flat_map(ListedOriginal::to_bytes).collect_vec();
        Destination::open(&self.file, true)?.private().write(&list)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn entry(path: &[u8], content: &[u8]) -> ListedOriginal {
        ListedOriginal {
            path: OsStr::from_bytes(path).into(),
            sha256: Digest::sha256(content),
            pixel_digest: Digest::sha256(b"pixels"),
        }
    }

    #[test]
    fn list_is_private_and_has_each_path_once_the_newest_first() {
        let state = tempfile::tempdir().unwrap();
        let list = OriginalList::in_dir(state.path());
        assert_eq!(list.read().unwrap(), []);
        let odd = entry(b"/a b\n\xff.jpg", b"odd");
        list.add(vec![entry(b"/slide.png", b"old"), odd.clone()]).unwrap();
        list.add(vec![entry(b"/b.jpg", b"b"), entry(b"/slide.png", b"new")]).unwrap();
        assert_eq!(
            list.read().unwrap(),
            [entry(b"/slide.png", b"new"), entry(b"/b.jpg", b"b"), odd]
        );
        for path in [&list.file, parent_dir(&list.file)] {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{path:?}");
        }
    }

    #[test]
    fn corrupt_entry_costs_no_other() {
        let state = tempfile::tempdir().unwrap();
        let list = OriginalList::in_dir(state.path());
        list.add(vec![entry(b"/a.jpg", b"a"), entry(b"/b.jpg", b"b")]).unwrap();
        fs::write(&list.file, &fs::read(&list.file).unwrap()[50..]).unwrap();
        assert_eq!(list.read().unwrap(), [entry(b"/a.jpg", b"a")]);
    }

    #[test]
    fn commands_that_run_at_once_lose_no_entry() {
        let state = tempfile::tempdir().unwrap();
        let list = &OriginalList::in_dir(state.path());
        std::thread::scope(|scope| {
            for name in b'a'..=b'h' {
                scope.spawn(move || list.add(vec![entry(&[name], b"")]).unwrap());
            }
        });
        assert_eq!(list.read().unwrap().len(), 8);
    }

    #[test]
    fn forgetting_drops_the_paths_with_the_name_and_reports_similar_ones() {
        let state = tempfile::tempdir().unwrap();
        let list = OriginalList::in_dir(state.path());
        let name = "Ida".parse().unwrap();
        assert_eq!(
            list.forget(&name, &FeatureCache::in_dir(None)).unwrap(),
            ForgottenPaths::default()
        );
        let paths = ["/for IDA/1.jpg", "/shoot/ida_2.jpg", "/holidays/1.jpg", "/shoot/3.jpg"];
        list.add(paths.map(|path| entry(path.as_bytes(), b"")).into()).unwrap();
        let forgotten = ForgottenPaths { dropped: 2, similar: vec![paths[2].into()] };
        assert_eq!(list.forget(&name, &FeatureCache::in_dir(None)).unwrap(), forgotten);
        assert_eq!(list.read().unwrap().len(), 2);
    }
}
