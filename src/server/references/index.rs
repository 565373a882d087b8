//! The file with the index entry of each reference.
//!
//! It consists of *slots* of one size: the id, a checksum and the entry. So damage costs only the
//! slots that it touches. The file is never synced after an addition, because it can be rebuilt.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use stegcluster_platform::draft::{self, Draft, Existing, PRIVATE_MODE};
use stegcluster_types::Digest;
use stegcluster_watermark::{INDEX_VERSION, IndexEntry};

use super::checksum::{self, CHECKSUM_BYTES};

const SLOT_BYTES: usize = size_of::<Digest>() + CHECKSUM_BYTES + size_of::<IndexEntry>();

/// The index in one directory. The caller keeps two changes from running at once.
#[derive(Debug, Clone)]
pub struct IndexFile {
    path: PathBuf,
}

impl IndexFile {
    pub fn in_dir(dir: &Path) -> Self {
        Self { path: dir.join("index") }
    }

    /// Adds an entry. It replaces the part of a slot that a crash may have left.
    pub fn append(&self, id: Digest, entry: &IndexEntry) -> io::Result<()> {
        let mut options = File::options();
        let file = options.write(true).create(true).mode(PRIVATE_MODE).open(&self.path)?;
        let length = file.metadata()?.len();
        file.write_all_at(&slot(id, entry), length - length % SLOT_BYTES as u64)
    }

    /// Calls `visit` with the first intact entry of each id in `waiting`, and removes that id.
    /// Returns the number of other slots.
    pub fn read(
        &self,
        waiting: &mut BTreeSet<Digest>,
        mut visit: impl FnMut(Digest, &IndexEntry) -> io::Result<()>,
    ) -> io::Result<usize> {
        let mut file = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            file => file?,
        };
        let mut useless_count = 0;
        let mut slot = [0; SLOT_BYTES];
        for _ in 0..file.metadata()?.len() / SLOT_BYTES as u64 {
            file.read_exact(&mut slot)?;
            match parse(&slot) {
                Some((id, entry)) if waiting.remove(&id) => visit(id, entry)?,
                Some(_) | None => useless_count += 1,
            }
        }
        Ok(useless_count)
    }

    /// Writes the file again, if it has more than the entries of `ids`. If that fails, as on a full
    /// disk, deletes the file.
    pub fn retain(&self, mut ids: BTreeSet<Digest>) -> io::Result<()> {
        let mut rewrite = || {
            if self.read(&mut ids.clone(), |_, _| Ok(()))? == 0 {
                return Ok(());
            }
            let draft = Draft::beside(&self.path, PRIVATE_MODE)?;
            self.read(&mut ids, |id, entry| draft.file().write_all(&slot(id, entry)))?;
            draft.publish(&self.path, Existing::Replace)
        };
        rewrite().or_else(|_| draft::remove_if_present(&self.path))
    }
}

fn slot(id: Digest, entry: &IndexEntry) -> Vec<u8> {
    [&id.0[..], &checksum::prepended(entry, INDEX_VERSION, id)].concat()
}

fn parse(slot: &[u8]) -> Option<(Digest, &IndexEntry)> {
    let (&id, rest) = slot.split_first_chunk()?;
    let entry = checksum::verified(rest, INDEX_VERSION, Digest(id))?;
    Some((Digest(id), entry.try_into().ok()?))
}
