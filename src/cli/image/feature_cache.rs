//! Keeps what the ranking needs of each original, so that `trace` decodes an original only once.
//!
//! The cache is a private directory, which may be deleted at any time. Each file is named after the
//! pixel digest of an original. It has a checksum and the original's keypoints, and neither a path
//! nor pixels. The cache only proposes originals: a node checks the pixels of each that it gets.
//! If an original was edited before its first search, its entry only notes that.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Once;

use anyhow::{Context as _, Result, bail, ensure};
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_platform::draft::PRIVATE_DIR_MODE;
use stegcluster_types::Digest;
use stegcluster_watermark::{CoarseFeatures, Original};
use tempfile::NamedTempFile;

use crate::files::{self, EscapedPath as _};
use crate::output;

/// The cache's path in the user's cache directory.
const CACHE_DIR: &str = "originals";

/// The error for a file that no longer has the pixels that were marked.
const IMAGE_CHANGED: &str = "the image has changed";

/// The cache of one user.
pub struct FeatureCache {
    /// `None` if the user has no home directory.
    dir: Option<PathBuf>,
    write_warning: Once,
}

impl FeatureCache {
    /// Returns the cache of the user of this process.
    pub fn of_this_user() -> Self {
        Self::in_dir(UserDirs::of_this_process().cache.as_deref())
    }

    /// Returns the cache below the directory `parent`, or one that stores nothing.
    pub fn in_dir(parent: Option<&Path>) -> Self {
        Self { dir: parent.map(|parent| parent.join(CACHE_DIR)), write_warning: Once::new() }
    }

    /// Returns the features of the original with these digests. Reads `path` only if the cache
    /// lacks them.
    ///
    /// # Errors
    /// The file has other pixels now, or it cannot be read or decoded.
    pub fn get_or_compute(
        &self,
        path: &Path,
        sha256: Digest,
        pixel_digest: Digest,
    ) -> Result<CoarseFeatures> {
        let entry = self.read(pixel_digest);
        if let Some(features) = entry.as_deref().and_then(CoarseFeatures::from_bytes) {
            return Ok(features);
        }
        let changed_entry = changed_entry(path)?;
        ensure!(entry.as_ref() != Some(&changed_entry), IMAGE_CHANGED);
        let file = files::read(path, FILES_BYTES_MAX)?;
        // The pixel digest of a PNG needs decoding, so compare the cheaper digest first.
        let is_unchanged = Digest::sha256(&file) == sha256
            || ImageFile::open(&file)?.pixel_digest()? == pixel_digest;
        if !is_unchanged {
            self.write(pixel_digest, &changed_entry);
            bail!(IMAGE_CHANGED);
        }
        let features = CoarseFeatures::new(&Original::open(&file, sha256)?);
        self.write(pixel_digest, &features.to_bytes());
        Ok(features)
    }

    fn write(&self, pixel_digest: Digest, content: &[u8]) {
        if let Some(dir) = &self.dir
            && let Err(cause) = store(dir, pixel_digest, content)
        {
            self.write_warning.call_once(|| {
                let dir = dir.escaped();
                output::eprint(&format!(
                    "warning: cannot write to {dir}: {cause}. Each search must decode all originals again"
                ));
            });
        }
    }

    /// Returns `None` if the entry is missing, corrupt, or of another version.
    fn read(&self, pixel_digest: Digest) -> Option<Vec<u8>> {
        let entry = fs::read(self.dir.as_ref()?.join(pixel_digest.to_string())).ok()?;
        let (stored_checksum, content) = entry.split_first_chunk()?;
        (Digest(*stored_checksum) == checksum(pixel_digest, content)).then(|| content.to_vec())
    }

    /// Deletes all files but the entries of `pixel_digests`.
    pub fn retain(&self, pixel_digests: &BTreeSet<Digest>) -> Result<()> {
        let Some(dir) = self.dir.as_ref().filter(|dir| dir.exists()) else { return Ok(()) };
        for path in files::list(dir)? {
            if files::base_name(&path).parse().is_ok_and(|it| pixel_digests.contains(&it)) {
                continue;
            }
            match fs::remove_file(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                result => result.with_context(|| format!("cannot delete {}", path.escaped()))?,
            }
        }
        Ok(())
    }
}

/// Returns the entry which says that the file at `path`, as it is now, has other pixels.
fn changed_entry(path: &Path) -> Result<Vec<u8>> {
    let file = fs::metadata(path).with_context(|| format!("cannot read {}", path.escaped()))?;
    let version = format!("{} {} {} {}", file.ino(), file.len(), file.ctime(), file.ctime_nsec());
    Ok(format!("changed {}", Digest::sha256(version.as_bytes())).into_bytes())
}

/// Writes an entry, which only this user can read. A power cut may corrupt it.
fn store(dir: &Path, pixel_digest: Digest, content: &[u8]) -> std::io::Result<()> {
    DirBuilder::new().recursive(true).mode(PRIVATE_DIR_MODE).create(dir)?;
    let mut draft = NamedTempFile::new_in(dir)?;
    draft.write_all(&checksum(pixel_digest, content).0)?;
    draft.write_all(content)?;
    draft.persist(dir.join(pixel_digest.to_string()))?;
    Ok(())
}

fn checksum(pixel_digest: Digest, content: &[u8]) -> Digest {
    Digest::sha256_parts([&CoarseFeatures::VERSION.to_le_bytes()[..], &pixel_digest.0, content])
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use stegcluster_fixtures::images::PHOTO;

    use super::*;

    #[test]
    fn entry_is_private_replaces_the_file_and_is_made_again_if_it_is_corrupt() {
        let home = tempfile::tempdir().unwrap();
        let cache = FeatureCache::in_dir(Some(home.path()));
        let photo = home.path().join("photo");
        let pixel_digest = ImageFile::open(PHOTO).unwrap().pixel_digest().unwrap();
        let entry = home.path().join(CACHE_DIR).join(pixel_digest.to_string());
        let features = || {
            let features = cache.get_or_compute(&photo, Digest::default(), pixel_digest);
            features.ok().map(|features| features.to_bytes())
        };

        fs::write(&photo, include_bytes!("../../../assets/dandelions.jpg")).unwrap();
        assert!(features().is_none(), "another image has the path");
        assert_eq!(cache.read(pixel_digest), changed_entry(&photo).ok());
        fs::write(&photo, PHOTO).unwrap();
        let first = features().unwrap();
        for path in [&entry, files::parent_dir(&entry)] {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{path:?}");
        }

        let mut corrupt = fs::read(&entry).unwrap();
        corrupt[100] ^= 1;
        fs::write(&entry, corrupt).unwrap();
        assert_eq!(features().as_ref(), Some(&first));
        fs::remove_file(&photo).unwrap();
        cache.retain(&[pixel_digest].into()).unwrap();
        assert_eq!(features(), Some(first));
        cache.retain(&BTreeSet::new()).unwrap();
        assert_eq!(features(), None);
    }
}
