//! Keeps this node's references on its disk. Begin with [`ReferenceStore`].
//!
//! The directory has one file for each reference, which is named after its id, and the index.
//! Nothing else is needed to use it, so a node reads none of it when it starts.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustix::fs::{Mode, OFlags};
use stegcluster_api::limits::REFERENCE_BYTES_MAX;
use stegcluster_config::datadir::{IDENTITY_FILE, REFERENCES_DIR, free_bytes};
use stegcluster_imaging::cancel::checkpoint;
use stegcluster_platform::clock;
use stegcluster_platform::draft::{self, Existing, PRIVATE_MODE, parent_dir};
use stegcluster_types::Digest;
use stegcluster_watermark::IndexEntry;

use super::Ids;
use super::file::{ReferenceFile, Unusable};
use super::index::IndexFile;

/// The store remembers this many of its latest additions, for [`ReferenceStore::added_since`].
const RECENT_MAX: usize = 256;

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
    #[error("it has one from a later version, which it cannot read")]
    Newer,
    #[error("it cannot tell whether the ledger needs one: {cause}")]
    Ledger { cause: String },
}

impl ReferenceError {
    pub(super) fn ledger(cause: impl ToString) -> Self {
        Self::Ledger { cause: cause.to_string() }
    }
}

/// The references of one node. Clones share their state. The methods block on the disk, unless they
/// say otherwise.
#[derive(Debug, Clone)]
pub struct ReferenceStore {
    dir: PathBuf,
    index: IndexFile,
    /// No reference is added while the disk has less free space than this.
    reserve_bytes: u64,
    /// Held for reading during each addition.
    adding: Arc<RwLock<()>>,
    /// Held while a reference is removed, and while the index is changed.
    indexing: Arc<Mutex<()>>,
    /// Never held while the disk is used.
    memory: Arc<Mutex<StoreMemory>>,
}

/// What this process has learnt about the directory.
#[derive(Debug, Default)]
struct StoreMemory {
    /// The result of [`ReferenceStore::ids`], and the state for which it holds.
    listing: Option<(DirState, Ids)>,
    /// The files that a later version has written.
    newer: BTreeSet<Digest>,
    /// The files whose last read has failed.
    unreadable: BTreeSet<Digest>,
    /// The added references that have no entry in the index yet.
    unindexed: BTreeSet<Digest>,
    /// Begins at random, and counts the additions.
    revision: u64,
    /// The latest additions, the newest last.
    recent: VecDeque<Digest>,
    /// Counts the files that were removed, or have turned out to be unusable.
    losses: u64,
}

impl StoreMemory {
    /// Records that the file `id` is usable now.
    fn add(&mut self, id: Digest) {
        self.newer.remove(&id);
        self.unreadable.remove(&id);
        self.unindexed.insert(id);
        self.revision += 1;
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(id);
    }
}

/// Changes with the list of usable files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DirState {
    /// This shows what other programs do. It is too coarse for the node's own changes.
    changed: Option<(i64, i64)>,
    revision: u64,
    losses: u64,
}

impl ReferenceStore {
    /// Returns the store in `data_dir`. Creates nothing yet.
    pub fn new(data_dir: &Path, reserve_bytes: u64) -> Self {
        let dir = data_dir.join(REFERENCES_DIR);
        // JavaScript reads such a number exactly.
        let revision = clock::uuid_v4().as_u64_pair().0 >> 16;
        Self {
            index: IndexFile::in_dir(&dir),
            dir,
            reserve_bytes,
            adding: Arc::default(),
            indexing: Arc::default(),
            memory: Arc::new(Mutex::new(StoreMemory { revision, ..StoreMemory::default() })),
        }
    }

    fn path(&self, id: Digest) -> PathBuf {
        self.dir.join(id.to_string())
    }

    /// Returns the ids of all files, once each addition that has begun is done.
    pub fn all_ids(&self) -> io::Result<BTreeSet<Digest>> {
        drop(self.adding.write());
        self.list()
    }

    fn list(&self) -> io::Result<BTreeSet<Digest>> {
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

    /// Returns the ids of the references, without reading them. An unreadable directory has none.
    pub fn ids(&self) -> Ids {
        let changed = self.dir.metadata().map(|dir| (dir.ctime(), dir.ctime_nsec())).ok();
        let memory = self.memory.lock();
        let state = DirState { changed, revision: memory.revision, losses: memory.losses };
        if let Some((listed, ids)) = &memory.listing
            && *listed == state
        {
            return Arc::clone(ids);
        }
        drop(memory);
        let Ok(mut ids) = self.list() else { return Ids::default() };
        let mut memory = self.memory.lock();
        memory.newer.retain(|id| ids.remove(id));
        memory.unreadable.retain(|id| ids.remove(id));
        let ids = Arc::new(ids);
        memory.listing = Some((state, Arc::clone(&ids)));
        ids
    }

    /// Returns true if a later version has written the reference `id`. Does not block.
    pub fn is_newer(&self, id: Digest) -> bool {
        self.memory.lock().newer.contains(&id)
    }

    /// Returns a number that changes with each addition, and with each start. Does not block.
    pub fn revision(&self) -> u64 {
        self.memory.lock().revision
    }

    /// Returns the present revision, and what was added since `earlier`, if that is still known.
    /// Does not block.
    pub fn added_since(&self, earlier: Option<u64>) -> (u64, Option<Vec<Digest>>) {
        let StoreMemory { revision, recent, .. } = &*self.memory.lock();
        let count =
            earlier.and_then(|earlier| usize::try_from(revision.checked_sub(earlier)?).ok());
        let first = count.and_then(|count| recent.len().checked_sub(count));
        (*revision, first.map(|first| recent.range(first..).copied().collect()))
    }

    /// Returns a number that rises whenever a reference is removed, or turns out to be unusable.
    /// Does not block.
    pub fn losses(&self) -> u64 {
        self.memory.lock().losses
    }

    /// Returns the reference, unless it is missing or unusable. A damaged one is deleted, so that it
    /// is fetched again.
    pub fn read(&self, id: Digest) -> Option<ReferenceFile> {
        match self.load(id) {
            Ok(Ok(file)) => {
                self.note_if_mended(id);
                return Some(file);
            }
            Ok(Err(Unusable::Damaged)) => {
                tracing::warn!("deleting a damaged reference; another member may still have it");
                let _ = self.remove(&[id]);
            }
            Ok(Err(Unusable::Newer)) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(cause) => {
                let mut memory = self.memory.lock();
                if memory.unreadable.insert(id) {
                    memory.losses += 1;
                    tracing::warn!(%cause, file = %self.path(id).display(), "cannot read a reference");
                }
            }
        }
        None
    }

    fn note_if_mended(&self, id: Digest) {
        let mut memory = self.memory.lock();
        if memory.unreadable.contains(&id) {
            memory.add(id);
        }
    }

    fn load(&self, id: Digest) -> io::Result<Result<ReferenceFile, Unusable>> {
        // A pipe must not block the thread.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(self.path(id), flags, Mode::empty())?);
        let length = file.metadata()?.len();
        if length > REFERENCE_BYTES_MAX as u64 {
            return Ok(Err(Unusable::Damaged));
        }
        let mut bytes = Vec::with_capacity(length as usize);
        file.take(length).read_to_end(&mut bytes)?;
        let parsed = ReferenceFile::parse(id, bytes.into());
        if matches!(parsed, Err(Unusable::Newer)) {
            let mut memory = self.memory.lock();
            memory.losses += u64::from(memory.newer.insert(id));
        }
        Ok(parsed)
    }

    /// Checks that the disk has room for another reference.
    pub fn check_free_space(&self) -> Result<(), ReferenceError> {
        // In an emptied data directory, a reference would keep a new node from starting.
        if !parent_dir(&self.dir).join(IDENTITY_FILE).exists() {
            let cause = "the node's files are missing".to_owned();
            return Err(ReferenceError::Unwritable { cause });
        }
        match free_bytes(&self.dir) {
            Some(free) if free < self.reserve_bytes => {
                Err(ReferenceError::DiskLow { reserve_bytes: self.reserve_bytes })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Stores `file` durably if its id `is_wanted`, and returns whether it is. An intact file with
    /// that id stays. [`Self::all_ids`] waits for this, so no erasure can pass between the check and
    /// the write.
    pub fn add_if(
        &self,
        file: &ReferenceFile,
        is_wanted: impl FnOnce(Digest) -> Result<bool, ReferenceError>,
    ) -> Result<bool, ReferenceError> {
        let id = file.id();
        let _adding = self.adding.read();
        if !is_wanted(id)? {
            return Ok(false);
        }
        match self.load(id) {
            Ok(Ok(_)) => {
                self.note_if_mended(id);
                return Ok(true);
            }
            Ok(Err(Unusable::Newer)) => return Err(ReferenceError::Newer),
            Ok(Err(Unusable::Damaged)) | Err(_) => self.check_free_space()?,
        }
        draft::create_private_dir(&self.dir)
            .and_then(|()| {
                draft::write(&self.path(id), PRIVATE_MODE, file.bytes(), Existing::Replace)
            })
            .map_err(|error| ReferenceError::Unwritable { cause: error.to_string() })?;
        self.memory.lock().add(id);
        Ok(true)
    }

    /// Returns an added reference that has no entry in the index yet. Does not block.
    pub fn next_unindexed(&self) -> Option<Digest> {
        self.memory.lock().unindexed.first().copied()
    }

    /// Gives the added reference `id` its entry in the index, unless it has one. That takes a few
    /// milliseconds. Otherwise the next scan does it.
    pub fn index(&self, id: Digest) {
        if self.memory.lock().unindexed.contains(&id) {
            self.add_entry(id);
        }
    }

    fn add_entry(&self, id: Digest) -> Option<IndexEntry> {
        self.memory.lock().unindexed.remove(&id);
        let entry = self.read(id)?.into_reference().index_entry();
        let _indexing = self.indexing.lock();
        if self.path(id).exists() {
            // The next scan adds an entry that is missing.
            let _ = self.index.append(id, &entry);
        }
        Some(entry)
    }

    /// Deletes these references, and every entry of the index that has no reference, durably.
    pub fn remove(&self, ids: &[Digest]) -> io::Result<()> {
        let _indexing = self.indexing.lock();
        for &id in ids {
            draft::remove_if_present(&self.path(id))?;
            self.memory.lock().losses += 1;
        }
        if !self.dir.exists() {
            return Ok(());
        }
        let mut kept = self.list()?;
        let memory = self.memory.lock();
        kept.retain(|id| !memory.newer.contains(id) && !memory.unreadable.contains(id));
        drop(memory);
        self.index.retain(kept)?;
        draft::sync_dir(&self.dir)
    }

    /// Calls `visit` with the index entry of each reference. Mends the index if it lacks an entry,
    /// or has one that is of no use.
    pub fn scan(&self, visit: &mut dyn FnMut(Digest, &IndexEntry)) {
        let unreadable = self.memory.lock().unreadable.clone();
        // The cause may have passed.
        unreadable.into_iter().for_each(|id| drop(self.read(id)));
        let mut waiting = Arc::unwrap_or_clone(self.ids());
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
            if let Some(entry) = self.add_entry(id) {
                visit(id, &entry);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;
    use std::sync::LazyLock;

    use stegcluster_fixtures::images::PHOTO;
    use stegcluster_watermark::{Original, Reference};

    use super::super::checksum;
    use super::*;

    static REFERENCE: LazyLock<Reference> =
        LazyLock::new(|| Reference::new(&Original::open(PHOTO, Digest::default()).unwrap()));

    fn add(store: &ReferenceStore, id: Digest) -> Result<bool, ReferenceError> {
        store.add_if(&ReferenceFile::new(id, REFERENCE.clone()), |_| Ok(true))
    }

    /// Returns a store with three references, and their sorted ids.
    fn filled(dir: &Path) -> (ReferenceStore, [Digest; 3]) {
        fs::write(dir.join(IDENTITY_FILE), "").unwrap();
        let store = ReferenceStore::new(dir, 0);
        let ids = [1, 2, 3].map(|byte| Digest([byte; 32]));
        for id in ids {
            add(&store, id).unwrap();
            store.index(id);
        }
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
        assert_eq!(store.read(ids[0]).unwrap().into_reference().to_bytes(), REFERENCE.to_bytes());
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
    fn file_of_a_later_version_is_neither_used_nor_overwritten_but_can_be_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (store, [second, much_later, intact]) = filled(dir.path());
        for (id, version) in [(second, 2), (much_later, 1000)] {
            let newer = checksum::prepended(b"another format", version, id);
            fs::write(store.path(id), &newer).unwrap();
            assert!(store.read(id).is_none());
            assert!(matches!(add(&store, id), Err(ReferenceError::Newer)));
            assert_eq!(fs::read(store.path(id)).unwrap(), newer);
        }
        assert_eq!(scanned(&store), [intact]);
        assert_eq!(store.all_ids().unwrap().len(), 3);
        store.remove(&[second]).unwrap();
        assert!(add(&store, second).unwrap());
        assert_eq!(scanned(&store), [second, intact]);
    }

    #[test]
    fn huge_file_and_pipe_count_as_damage_without_being_read() {
        let dir = tempfile::tempdir().unwrap();
        let (store, [huge, pipe, intact]) = filled(dir.path());
        File::create(store.path(huge)).unwrap().set_len(1 << 40).unwrap();
        fs::remove_file(store.path(pipe)).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, store.path(pipe), Mode::RUSR).unwrap();
        assert!(store.read(huge).is_none() && store.read(pipe).is_none());
        assert_eq!(*store.ids(), [intact].into());
    }

    #[test]
    fn unreadable_file_counts_as_missing_until_it_can_be_read() {
        let dir = tempfile::tempdir().unwrap();
        let (store, ids @ [blocked, second, third]) = filled(dir.path());
        let intact = fs::read(store.path(blocked)).unwrap();
        fs::remove_file(store.path(blocked)).unwrap();
        fs::create_dir(store.path(blocked)).unwrap();
        assert!(store.read(blocked).is_none());
        assert_eq!((store.losses(), scanned(&store)), (1, vec![second, third]));
        assert_eq!(*store.ids(), [second, third].into());
        fs::remove_dir(store.path(blocked)).unwrap();
        fs::write(store.path(blocked), intact).unwrap();
        assert_eq!(scanned(&store), ids);
    }

    #[test]
    fn additions_are_known_since_a_recent_revision_of_this_process() {
        let dir = tempfile::tempdir().unwrap();
        let (store, [_, second, third]) = filled(dir.path());
        let now = store.revision();
        let since = |earlier| store.added_since(earlier).1;
        assert_eq!(since(Some(now)), Some(vec![]));
        assert_eq!(since(Some(now - 2)), Some(vec![second, third]));
        assert_eq!([None, Some(now - 4), Some(now + 1)].map(since), [None, None, None]);
    }

    #[test]
    fn nothing_is_added_below_the_reserve_or_to_an_emptied_directory() {
        let dir = tempfile::tempdir().unwrap();
        let added = add(&ReferenceStore::new(dir.path(), 0), Digest::default());
        assert!(matches!(added, Err(ReferenceError::Unwritable { .. })), "{added:?}");
        fs::write(dir.path().join(IDENTITY_FILE), "").unwrap();
        let added = add(&ReferenceStore::new(dir.path(), u64::MAX), Digest::default());
        assert!(matches!(added, Err(ReferenceError::DiskLow { .. })), "{added:?}");
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }
}
