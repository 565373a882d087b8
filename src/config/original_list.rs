//! The list of originals that the `mark` of versions 0.6.0 and 0.7.0 has left in the user's home.
//! `trace` sends its files to the own node, and `records forget` removes from it.
//!
//! The list is one private file in the state directory. It has paths and digests, and no image.
//! Each entry is `CLUSTER SHA256 PIXEL_DIGEST PATH`, and ends with a zero byte, which no path
//! contains.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use stegcluster_api::record::{EscapedPath as _, NameSearch, Occurrence, Recipient};
use stegcluster_platform::draft::{self, Existing, PRIVATE_MODE, parent_dir};
use stegcluster_types::Digest;

use crate::user_dirs::UserDirs;

/// The list's path in the state directory.
const LIST_FILE: &str = "originals/list";
/// The path of the old cache of the originals' keypoints, in the user's cache directory.
const CACHE_DIR: &str = "originals";

/// A failed access to the list or its cache.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each message describes its variant")]
pub enum ListError {
    #[error("cannot read {}: {cause}", path.escaped())]
    Read { path: PathBuf, cause: io::Error },
    #[error("cannot write {}: {cause}", path.escaped())]
    Write { path: PathBuf, cause: io::Error },
    #[error("cannot delete {}: {cause}", path.escaped())]
    Delete { path: PathBuf, cause: io::Error },
    #[error("{} is a link, whose target would keep the name; replace it with that file", path.escaped())]
    Link { path: PathBuf },
}

type Result<T> = std::result::Result<T, ListError>;

/// Where a file was when copies were marked from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedOriginal {
    /// The absolute path, without symbolic links.
    pub path: PathBuf,
    /// The digest of the file.
    pub sha256: Digest,
    /// The id of its reference. It is the SHA-256 again, if the record is too old to have a pixel
    /// digest.
    pub pixel_digest: Digest,
}

impl ListedOriginal {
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
    /// The number of paths that were removed.
    pub dropped: usize,
    /// The paths that stay, although they may spell the name differently.
    pub similar: Vec<PathBuf>,
}

/// The list of one user. It has the newest entries first.
pub struct OriginalList {
    file: PathBuf,
    cache: Option<PathBuf>,
}

impl OriginalList {
    /// Returns the list of the user of this process, or `None` if there is no home directory.
    pub fn of_this_user() -> Option<Self> {
        let UserDirs { state, cache, .. } = UserDirs::of_this_process();
        Some(Self { file: state?.join(LIST_FILE), cache: cache.map(|dir| dir.join(CACHE_DIR)) })
    }

    /// Returns the private directory of the list.
    pub fn dir(&self) -> &Path {
        parent_dir(&self.file)
    }

    /// Returns the entries, without any that are corrupt.
    pub fn read(&self) -> Result<Vec<ListedOriginal>> {
        match fs::read(&self.file) {
            Ok(list) => {
                Ok(list.split(|&byte| byte == 0).filter_map(ListedOriginal::parse).collect())
            }
            Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(cause) => Err(ListError::Read { path: self.file.clone(), cause }),
        }
    }

    /// Deletes the cache of keypoints that belonged to the list. Nothing reads it any more.
    pub fn delete_cache(&self) -> Result<()> {
        let Some(dir) = self.cache.as_ref().filter(|dir| dir.exists()) else { return Ok(()) };
        fs::remove_dir_all(dir).map_err(|cause| ListError::Delete { path: dir.clone(), cause })
    }

    /// Removes each path that has `name` as whole words, by the rule for titles. Also deletes the
    /// cache.
    pub fn forget(&self, name: &Recipient) -> Result<ForgottenPaths> {
        let mut forgotten = ForgottenPaths::default();
        self.delete_cache()?;
        if self.read()?.is_empty() {
            return Ok(forgotten);
        }
        let _lock = self.lock()?;
        let search = NameSearch::new(name);
        let mut kept = Vec::new();
        let mut dropped = Vec::new();
        for entry in self.read()? {
            match search.find_in(&entry.path.to_string_lossy()) {
                Occurrence::Certain => dropped.push(entry),
                Occurrence::Possible | Occurrence::Incidental => {
                    if !forgotten.similar.contains(&entry.path) {
                        forgotten.similar.push(entry.path.clone());
                    }
                    kept.push(entry);
                }
                Occurrence::Absent => kept.push(entry),
            }
        }
        if !dropped.is_empty() {
            self.write(&kept)?;
        }
        forgotten.dropped = dropped.iter().unique_by(|entry| &entry.path).count();
        Ok(forgotten)
    }

    /// Keeps other commands from changing the list until the result is dropped.
    fn lock(&self) -> Result<File> {
        let lock = || {
            let lock = File::open(self.dir())?;
            lock.lock()?;
            Ok(lock)
        };
        lock().map_err(|cause| ListError::Write { path: self.file.clone(), cause })
    }

    fn write(&self, entries: &[ListedOriginal]) -> Result<()> {
        if self.file.is_symlink() {
            return Err(ListError::Link { path: self.file.clone() });
        }
        let list = entries.iter().flat_map(ListedOriginal::to_bytes).collect_vec();
        draft::write(&self.file, PRIVATE_MODE, &list, Existing::Replace)
            .map_err(|cause| ListError::Write { path: self.file.clone(), cause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(path: &[u8]) -> ListedOriginal {
        let [sha256, pixel_digest] = [path, b"pixels"].map(Digest::sha256);
        ListedOriginal { path: OsStr::from_bytes(path).into(), sha256, pixel_digest }
    }

    fn list_in(dir: &Path, entries: &[ListedOriginal]) -> OriginalList {
        let list = OriginalList { file: dir.join("list"), cache: Some(dir.join("cache")) };
        list.write(entries).unwrap();
        list
    }

    #[test]
    fn list_of_the_last_release_is_read() {
        let file =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases/0.7.0/originals.list");
        let [entry] = &OriginalList { file, cache: None }.read().unwrap()[..] else { panic!() };
        assert!(entry.path.ends_with("original.jpg") && entry.sha256 != entry.pixel_digest);
    }

    #[test]
    fn corrupt_entry_costs_no_other() {
        let state = tempfile::tempdir().unwrap();
        let odd = entry(b"/a b\n\xff.jpg");
        let list = list_in(state.path(), &[entry(b"/b.jpg"), odd.clone()]);
        fs::write(&list.file, &fs::read(&list.file).unwrap()[50..]).unwrap();
        assert_eq!(list.read().unwrap(), [odd]);
    }

    #[test]
    fn forgetting_fails_for_a_link_whose_target_has_the_name() {
        let state = tempfile::tempdir().unwrap();
        let target = list_in(state.path(), &[entry(b"/for Ida/1.jpg")]).file;
        let list = OriginalList { file: state.path().join("link"), cache: None };
        std::os::unix::fs::symlink(target, &list.file).unwrap();
        std::assert_matches!(list.forget(&"Ida".parse().unwrap()), Err(ListError::Link { .. }));
    }

    #[test]
    fn forgetting_drops_the_cache_and_the_paths_with_the_name_and_reports_similar_ones() {
        let state = tempfile::tempdir().unwrap();
        let paths = ["/for IDA/1.jpg", "/shoot/ida_2.jpg", "/holidays/1.jpg", "/shoot/3.jpg"];
        let list = list_in(state.path(), &paths.map(|path| entry(path.as_bytes())));
        fs::create_dir_all(state.path().join("cache/entry")).unwrap();
        let forgotten = ForgottenPaths { dropped: 2, similar: vec![paths[2].into()] };
        assert_eq!(list.forget(&"Ida".parse().unwrap()).unwrap(), forgotten);
        assert_eq!(list.read().unwrap().len(), 2);
        assert!(!state.path().join("cache").exists());
    }
}
