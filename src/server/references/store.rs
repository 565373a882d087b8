//! Keeps this node's references on its disk. Begin with [`ReferenceStore`].
//!
//! The directory has one file for each reference, which is named after its id, and the index.
//! Nothing else is needed to use it, so a node reads none of it when it starts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use parking_lot::Mutex;
use stegcluster_config::datadir::{REFERENCES_DIR, free_bytes};
use stegcluster_imaging::cancel::checkpoint;
use stegcluster_platform::draft::{self, Existing, PRIVATE_MODE};
use stegcluster_types::Digest;
use stegcluster_watermark::{IndexEntry, Reference};

use super::checksum;
use super::index::IndexFile;

/// Changes whenever older references would be misread. They must then be converted.
const REFERENCE_VERSION: u32 = 1;

/// Why a node does not keep a reference.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReferenceError {
    #[error("it runs with the setting references=false")]
    TurnedOff,
    #[error("its disk has less than {} MiB free", reserve_bytes >> 20)]
    DiskLow { reserve_bytes: u64 },
    #[error("it has too little memory to analyse the image")]
    TooLarge,
    #[error("it cannot write to its directory of references: {cause}")]
    Unwritable { cause: String },
}

/// The references of one node. Clones share their state. All methods block on the disk.
#[derive(Debug, Clone)]
pub struct ReferenceStore {
    dir: PathBuf,
    index: IndexFile,
    /// No reference is added while the disk has less free space than this.
    reserve_bytes: u64,
    /// Held while a reference is added or removed, and while the index is changed.
    writing: Arc<Mutex<()>>,
}

impl ReferenceStore {
    /// Returns the store in `data_dir`. Creates nothing yet.
    pub fn new(data_dir: &Path, reserve_bytes: u64) -> Self {
        let dir = data_dir.join(REFERENCES_DIR);
        Self { index: IndexFile::in_dir(&dir), dir, reserve_bytes, writing: Arc::default() }
    }

    fn path(&self, id: Digest) -> PathBuf {
        self.dir.join(id.to_string())
    }

    /// Returns the ids of all references, without reading them.
    pub fn ids(&self) -> io::Result<BTreeSet<Digest>> {
        let files = match self.dir.read_dir() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
            files => files?,
        };
        let mut ids = BTreeSet::new();
        for file in files {
            ids.extend(file?.file_name().to_str().and_then(|name| name.parse::<Digest>().ok()));
        }
        Ok(ids)
    }

    /// Returns true if there is a reference with this id. It may be damaged.
    pub fn contains(&self, id: Digest) -> bool {
        self.path(id).exists()
    }

    /// Returns the reference, unless it is missing or damaged. A damaged one is deleted, so that it
    /// can be made again.
    pub fn read(&self, id: Digest) -> Option<Reference> {
        match self.load(id) {
            Ok(Some(reference)) => return Some(reference),
            Ok(None) => {
                tracing::warn!("deleting a damaged reference; `trace --original` makes it again");
                let _ = self.remove(&[id]);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(cause) => tracing::warn!(%cause, "cannot read a reference"),
        }
        None
    }

    /// Returns `None` if the reference is damaged.
    fn load(&self, id: Digest) -> io::Result<Option<Reference>> {
        let file = Bytes::from(fs::read(self.path(id))?);
        let content = checksum::verified(&file, REFERENCE_VERSION, id);
        Ok(content.and_then(|content| Reference::from_bytes(&file.slice_ref(content))))
    }

    /// Checks that the disk has room for another reference.
    pub fn check_free_space(&self) -> Result<(), ReferenceError> {
        match free_bytes(&self.dir) {
            Some(free) if free < self.reserve_bytes => {
                Err(ReferenceError::DiskLow { reserve_bytes: self.reserve_bytes })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Stores `reference` durably, and adds it to the index.
    pub fn add(&self, id: Digest, reference: &Reference) -> Result<(), ReferenceError> {
        let file = checksum::prepended(&reference.to_bytes(), REFERENCE_VERSION, id);
        let entry = reference.index_entry();
        let _writing = self.writing.lock();
        if matches!(self.load(id), Ok(Some(_))) {
            return Ok(());
        }
        self.check_free_space()?;
        draft::create_private_dir(&self.dir)
            .and_then(|()| draft::write(&self.path(id), PRIVATE_MODE, &file, Existing::Replace))
            .map_err(|error| ReferenceError::Unwritable { cause: error.to_string() })?;
        // The next scan adds an entry that is missing.
        let _ = self.index.append(id, &entry);
        Ok(())
    }

    /// Deletes these references, and every entry of the index that has no reference, durably.
    pub fn remove(&self, ids: &[Digest]) -> io::Result<()> {
        let _writing = self.writing.lock();
        for &id in ids {
            draft::remove_if_present(&self.path(id))?;
        }
        if !self.dir.exists() {
            return Ok(());
        }
        self.index.retain(self.ids()?)?;
        draft::sync_dir(&self.dir)
    }

    /// Calls `visit` with the index entry of each reference. Mends the index if it lacks an entry,
    /// or has one that is of no use.
    pub fn scan(&self, visit: &mut dyn FnMut(Digest, &IndexEntry)) {
        let mut waiting = self.ids().unwrap_or_default();
        let read = self.index.read(&mut waiting, |id, entry| {
            visit(id, entry);
            Ok(())
        });
        if !read.is_ok_and(|useless_count| useless_count == 0)
            && let Err(cause) = self.remove(&[])
        {
            tracing::warn!(%cause, "cannot mend the index of references, so traces are slower");
        }
        for id in waiting {
            checkpoint();
            let Some(reference) = self.read(id) else { continue };
            let entry = reference.index_entry();
            visit(id, &entry);
            let _writing = self.writing.lock();
            if self.contains(id) {
                let _ = self.index.append(id, &entry);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::sync::LazyLock;

    use stegcluster_fixtures::images::PHOTO;
    use stegcluster_watermark::Original;

    use super::*;

    static REFERENCE: LazyLock<Reference> =
        LazyLock::new(|| Reference::new(&Original::open(PHOTO, Digest::default()).unwrap()));

    /// Returns a store with three references, and their sorted ids.
    fn filled(dir: &Path) -> (ReferenceStore, [Digest; 3]) {
        let store = ReferenceStore::new(dir, 0);
        let ids = [1, 2, 3].map(|byte| Digest([byte; 32]));
        ids.iter().for_each(|&id| store.add(id, &REFERENCE).unwrap());
        (store, ids)
    }

    fn scanned(store: &ReferenceStore) -> Vec<Digest> {
        let mut ids = Vec::new();
        let expected = REFERENCE.index_entry();
        store.scan(&mut |id, entry| {
            assert!(*entry == expected);
            ids.push(id);
        });
        ids.sort();
        ids
    }

    #[test]
    fn references_are_private_and_a_scan_reads_only_the_index() {
        let dir = tempfile::tempdir().unwrap();
        let (store, ids) = filled(dir.path());
        assert_eq!(store.read(ids[0]).unwrap().to_bytes(), REFERENCE.to_bytes());
        for path in [store.dir.clone(), store.path(ids[0]), store.dir.join("index")] {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{path:?}");
        }
        fs::write(store.path(ids[1]), "").unwrap();
        assert_eq!(scanned(&ReferenceStore::new(dir.path(), 0)), ids);
    }

    #[test]
    fn index_is_mended_after_any_damage() {
        let dir = tempfile::tempdir().unwrap();
        let (store, ids) = filled(dir.path());
        let path = store.dir.join("index");
        let whole = fs::read(&path).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() / 2] ^= 1;
        for damaged in [&flipped, &whole[..whole.len() - 9], &whole[9..], &whole.repeat(2), &[]] {
            fs::write(&path, damaged).unwrap();
            assert_eq!(scanned(&store), ids);
            assert_eq!(path.metadata().unwrap().len(), whole.len() as u64);
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(scanned(&store), ids);
        assert_eq!(fs::read(&path).unwrap(), whole);
    }

    #[test]
    fn damaged_or_misplaced_reference_is_deleted_with_its_entry() {
        let dir = tempfile::tempdir().unwrap();
        let (store, [flipped, misplaced, intact]) = filled(dir.path());
        let mut file = fs::read(store.path(flipped)).unwrap();
        *file.last_mut().unwrap() ^= 1;
        fs::write(store.path(flipped), file).unwrap();
        fs::copy(store.path(intact), store.path(misplaced)).unwrap();
        assert!(store.read(flipped).is_none() && store.read(misplaced).is_none());
        let index = fs::read(store.dir.join("index")).unwrap();
        assert!(!index.windows(32).any(|it| it == flipped.0 || it == misplaced.0));
        assert_eq!(scanned(&store), [intact]);
    }

    #[test]
    fn nothing_is_added_below_the_reserve() {
        let dir = tempfile::tempdir().unwrap();
        let store = ReferenceStore::new(dir.path(), u64::MAX);
        let added = store.add(Digest::default(), &REFERENCE);
        assert!(matches!(added, Err(ReferenceError::DiskLow { .. })), "{added:?}");
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    }
}
