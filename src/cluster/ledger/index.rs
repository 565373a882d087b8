//! The index of images: what a search needs to know about all records, in memory. Begin with
//! [`Indexer::update`].
//!
//! The index is derived from the hash chain, and is local to a node. It consists of *segments*,
//! each of which covers a run of records. A full segment never changes, so readers share it without
//! a lock. It is also saved, so that a restart need not read its records again. A segment that is
//! missing, as after an upgrade, is derived anew.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::FORMAT_OLDEST;
use stegcluster_api::record::{Record, Watermark};
use stegcluster_types::{Digest, PdqHash};

use super::chain::{ChainHead, head_at};
use super::keys;
use super::query::{Ledger, record_at};
use super::state::LedgerState;
use crate::store::{Batch, Column, Reader, StoreError, WriteDurability, decode};

/// The number of records in a full segment. Saved segments depend on it.
const SEGMENT_RECORDS: u64 = if cfg!(test) { 4 } else { 1024 };
/// The memory of one `u64` in a `BTreeSet`, whose nodes are about two thirds full.
const SET_ENTRY_BYTES: usize = 16;
const SEGMENT: &str = "a segment of the index of images";

/// An image that was marked, or that was the cover of an embed.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct ImageEntry {
    /// See [`identity`].
    identity: u64,
    pdq: Option<PdqHash>,
    is_marked: bool,
    /// See [`FirstCopy::sole_reference`]. A saved segment without this field is derived anew.
    #[serde(deserialize_with = "Option::deserialize")]
    sole_reference: Option<Digest>,
    /// The place of the image's first record in the segment.
    offset: u16,
}

/// A copy that belongs to the family of an original.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct FamilyEntry {
    /// The start of the original's digest.
    original: u32,
    /// The place of the copy's record in the segment.
    offset: u16,
}

/// The index of up to [`SEGMENT_RECORDS`] consecutive records.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Segment {
    /// The position of the first record in the chain, counted from 1.
    first: u64,
    /// The head of the chain after the last record.
    head: ChainHead,
    /// The newest format of any record.
    format: u32,
    watermark_ids: Vec<u64>,
    /// The images that no earlier record has.
    images: Vec<ImageEntry>,
    families: Vec<FamilyEntry>,
    /// The places of the erasure records, and of the records that had an erased field when they
    /// were indexed. Only an erasure record changes a field later.
    erasures: Vec<u16>,
}

impl Segment {
    fn position(&self, offset: u16) -> u64 {
        self.first + u64::from(offset)
    }

    /// Adds the next record. `known_images` has the identities of all earlier images.
    fn push(&mut self, head: ChainHead, record: &Record, known_images: &mut BTreeSet<u64>) {
        let offset = (head.records - self.first) as u16;
        self.head = head;
        self.format = self.format.max(record.format());
        let member_of = |original| FamilyEntry { original: digest_start(original), offset };
        if let Some(mark) = &record.mark {
            self.watermark_ids.push(mark.id.0);
            self.families.push(member_of(record.cover_sha256));
        }
        if let Some(identity) = identity(record)
            && known_images.insert(identity)
        {
            let is_marked = record.mark.is_some();
            let sole_reference =
                if record.parents().is_empty() { record.pixel_digest() } else { None };
            let pdq = record.pdq;
            self.images.push(ImageEntry { identity, pdq, is_marked, sole_reference, offset });
            self.families.extend(record.parents().iter().map(|parent| member_of(parent.image)));
        }
        let is_erased = record.mark.as_ref().is_some_and(Watermark::has_erased_field);
        if is_erased || record.erasure.is_some() {
            self.erasures.push(offset);
        }
    }

    fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.watermark_ids.capacity() * size_of::<u64>()
            + self.images.capacity() * size_of::<ImageEntry>()
            + self.images.len() * SET_ENTRY_BYTES
            + self.families.capacity() * size_of::<FamilyEntry>()
            + self.erasures.capacity() * size_of::<u16>()
    }
}

fn digest_start(digest: Digest) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|i| digest.0[i]))
}

/// Returns a hash that all records of one image share, or `None` if no search can find `record`.
///
/// One file gives several images if its copies differ in what a trace reads from the first record:
/// another background changes the perceptual hash, and a restored ledger may lack a key or a
/// parent.
fn identity(record: &Record) -> Option<u64> {
    let mut parts = record.cover_sha256.0.to_vec();
    match (&record.mark, record.pdq) {
        (None, None) => return None,
        (None, Some(_)) => {}
        (Some(mark), pdq) => {
            parts.extend(pdq.map_or_else(Digest::default, |pdq| pdq.0).0);
            parts.extend(mark.key.0.to_be_bytes());
            parts.extend(mark.parents.iter().flat_map(|parent| parent.id.0.to_be_bytes()));
        }
    }
    let digest = Digest::sha256(&parts);
    Some(u64::from_be_bytes(std::array::from_fn(|i| digest.0[i])))
}

/// An image whose perceptual hash is near that of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NearImage {
    /// The position of its first record: see [`Ledger::at`].
    pub position: u64,
    /// What the `distance` function of [`ImageIndex::near`] returned for its hash.
    pub distance: u32,
    /// False for the cover of an embed.
    pub is_marked: bool,
}

/// The first copy of a marked image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FirstCopy {
    /// See [`Ledger::at`].
    pub position: u64,
    /// The id of the only reference that a trace of this copy needs. `None` if the copy has parents
    /// or no pixel digest, so that only the ledger can tell.
    pub sole_reference: Option<Digest>,
}

/// The index at one moment. Later records do not change it. All lists are in the order of the
/// chain, so the oldest entry comes first.
#[derive(Debug, Clone, Default)]
pub struct ImageIndex {
    segments: Vec<Arc<Segment>>,
}

impl ImageIndex {
    /// Returns the ids of all watermarks, in several slices.
    pub fn watermark_ids(&self) -> impl Iterator<Item = &[u64]> {
        self.segments.iter().map(|it| &it.watermark_ids[..]).filter(|ids| !ids.is_empty())
    }

    /// Returns the positions of the marked copies after the first `records` records of the chain.
    pub fn copies_after(&self, records: u64) -> impl Iterator<Item = u64> {
        let segments = self.segments.iter().filter(move |it| it.head.records > records);
        let positions = segments.flat_map(|segment| {
            // A copy with parents is in several families, and its entries are neighbours.
            let copies = segment.families.chunk_by(|a, b| a.offset == b.offset);
            copies.map(|entries| segment.position(entries[0].offset))
        });
        positions.filter(move |position| *position > records)
    }

    /// Returns the first copy of each marked image.
    pub fn first_copies(&self) -> impl Iterator<Item = FirstCopy> {
        self.segments.iter().flat_map(|segment| {
            let marked = segment.images.iter().filter(|image| image.is_marked);
            marked.map(|image| FirstCopy {
                position: segment.position(image.offset),
                sole_reference: image.sole_reference,
            })
        })
    }

    /// Returns the images for whose perceptual hash `distance` returns a number.
    pub fn near(&self, distance: &dyn Fn(&PdqHash) -> Option<u32>) -> Vec<NearImage> {
        let mut found = Vec::new();
        for segment in &self.segments {
            for image in &segment.images {
                if let Some(pdq) = &image.pdq
                    && let Some(distance) = distance(pdq)
                {
                    let position = segment.position(image.offset);
                    found.push(NearImage { position, distance, is_marked: image.is_marked });
                }
            }
        }
        found
    }

    /// Returns the copies of the file `original`, and the first copy of each file that was made
    /// from one of them. Reads each record from `ledger` when it is needed.
    pub fn family<'a>(
        &'a self,
        ledger: &'a Ledger,
        original: Digest,
    ) -> impl Iterator<Item = Result<Record, StoreError>> + 'a {
        let start = digest_start(original);
        let positions = self.segments.iter().flat_map(move |segment| {
            let members = segment.families.iter().filter(move |it| it.original == start);
            members.map(|member| segment.position(member.offset))
        });
        // Another digest may have the same start.
        let is_member = move |record: &Record| {
            record.cover_sha256 == original
                || record.parents().iter().any(|parent| parent.image == original)
        };
        let records = positions.map(|position| ledger.at(position));
        records.filter(move |record| record.as_ref().map_or(true, is_member))
    }

    /// Returns the memory of the index, in bytes.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes() as u64).sum()
    }

    /// Returns the oldest format that has all fields of all records.
    pub(super) fn format(&self) -> u32 {
        self.segments.iter().map(|segment| segment.format).fold(FORMAT_OLDEST, u32::max)
    }

    /// Returns the positions of all erasure records, and of the erased records that may have none.
    pub fn erasures(&self) -> impl Iterator<Item = u64> {
        self.segments.iter().flat_map(|it| it.erasures.iter().map(|&offset| it.position(offset)))
    }

    /// Returns the head of the chain after the last indexed record.
    pub fn head(&self) -> ChainHead {
        self.segments.last().map(|segment| segment.head).unwrap_or_default()
    }
}

/// Keeps the index of one node up to date. Clones share their state. All functions block.
#[derive(Debug, Clone, Default)]
pub struct Indexer {
    progress: Arc<Mutex<IndexProgress>>,
}

#[derive(Debug, Default)]
struct IndexProgress {
    /// The generation of the ledger that is indexed.
    generation: u32,
    index: ImageIndex,
    known_images: BTreeSet<u64>,
    /// The full segments that the store does not have yet.
    unsaved: Vec<Arc<Segment>>,
}

impl Indexer {
    /// Adds the records that the index lacks, and returns the index of the whole `ledger`. Writes
    /// nothing, so it also works on a full disk.
    pub fn update(&self, ledger: &Ledger) -> Result<ImageIndex, StoreError> {
        let mut current = ImageIndex::default();
        self.view(ledger, &mut |_, _, index| {
            current = index;
            Ok(())
        })?;
        Ok(current)
    }

    /// Calls `read` with a point-in-time view of `ledger`, and with the index of exactly that view.
    pub(super) fn view(
        &self,
        ledger: &Ledger,
        read: &mut impl FnMut(&dyn Reader, &LedgerState, ImageIndex) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        // The lock comes first, so that the index cannot get ahead of the view.
        let mut locked = Some(self.progress.lock());
        ledger.store.view(&mut |view| {
            let mut progress = locked.take().expect("a store opens one view");
            let state = LedgerState::load(view)?;
            while progress.advance(view, &state)?.is_continue() {}
            let index = progress.index.clone();
            drop(progress);
            read(view, &state, index)
        })
    }

    /// Adds up to one segment, and saves the segments that are full. Returns the index once it
    /// covers the whole `ledger`. A background task calls this, so that no request must wait for
    /// [`Self::update`].
    pub fn step(&self, ledger: &Ledger) -> Result<ControlFlow<ImageIndex>, StoreError> {
        let mut progress = self.progress.lock();
        let mut flow = ledger.read(|view, state| progress.advance(view, state))?;
        let mut batch = Batch::default();
        if let Some(segment) = progress.unsaved.pop() {
            let key = keys::index_segment(progress.generation, segment.first);
            batch.put_json(Column::Ledger, key, SEGMENT, &*segment)?;
            flow = ControlFlow::Continue(());
        }
        let flow = flow.map_break(|()| progress.index.clone());
        // A stalled disk must not block the readers.
        drop(progress);
        if !batch.is_empty() {
            ledger.store.write(batch, WriteDurability::Buffered)?;
        }
        Ok(flow)
    }
}

impl IndexProgress {
    /// Extends the index to the end of a segment, or of the ledger. Breaks if nothing was missing.
    fn advance(
        &mut self,
        view: &dyn Reader,
        state: &LedgerState,
    ) -> Result<ControlFlow<()>, StoreError> {
        let generation = state.generation;
        if self.generation != generation {
            // A snapshot has replaced the ledger and its saved segments. It usually continues the
            // chain.
            if !state.extends(view, self.index.head())? {
                *self = Self::default();
            }
            let full_count = (self.index.head().records / SEGMENT_RECORDS) as usize;
            self.unsaved = self.index.segments[..full_count].to_vec();
            self.generation = generation;
        }
        let indexed = self.index.head();
        if indexed.records >= state.head.records {
            return Ok(ControlFlow::Break(()));
        }
        let first = indexed.records + 1;
        let last = first.next_multiple_of(SEGMENT_RECORDS).min(state.head.records);
        if indexed.records.is_multiple_of(SEGMENT_RECORDS) {
            let key = keys::index_segment(generation, first);
            // Another version may have saved the segment in another form.
            if let Some(json) = view.get(Column::Ledger, &key)?
                && let Ok(saved) = decode::<Segment>(SEGMENT, &json)
                && head_at(view, generation, last)? == Some(saved.head)
            {
                self.known_images.extend(saved.images.iter().map(|image| image.identity));
                self.index.segments.push(Arc::new(saved));
                return Ok(ControlFlow::Continue(()));
            }
            let empty = Segment { first, head: indexed, ..Segment::default() };
            self.index.segments.push(Arc::new(empty));
        }
        let open = self.index.segments.last_mut().expect("a segment was begun");
        for position in first..=last {
            let (head, record) = record_at(view, generation, position)?;
            Arc::make_mut(open).push(head, &record, &mut self.known_images);
        }
        if last.is_multiple_of(SEGMENT_RECORDS) {
            self.unsaved.push(Arc::clone(open));
        }
        Ok(ControlFlow::Continue(()))
    }
}

#[cfg(test)]
mod tests {
    use itertools::Itertools as _;
    use stegcluster_fixtures::records::{child_record, mark_record, record};

    use super::super::Command;
    use super::super::apply::tests::apply_all;
    use super::super::export::{Importer, export};
    use super::*;
    use crate::store::MemoryStore;

    fn with_image(record: Record, image: &str) -> Record {
        let cover_sha256 = Digest::sha256(image.as_bytes());
        Record { cover_sha256, pdq: Some(PdqHash(cover_sha256)), ..record }
    }

    fn copies(image: &str, numbers: std::ops::Range<u32>) -> Vec<Record> {
        numbers.map(|it| with_image(mark_record(&format!("{image}{it}"), "anna"), image)).collect()
    }

    fn add(ledger: &Ledger, records: Vec<Record>) {
        apply_all(
            &*ledger.store,
            records.into_iter().map(|record| Command::Put { record }).collect(),
        );
    }

    fn ledger_with(records: Vec<Record>) -> Ledger {
        let ledger = Ledger::new(Arc::new(MemoryStore::default()));
        add(&ledger, records);
        ledger
    }

    fn image_positions(index: &ImageIndex) -> Vec<u64> {
        index.near(&|_| Some(0)).iter().map(|image| image.position).collect()
    }

    #[test]
    fn each_image_has_one_entry_and_an_index_never_changes() {
        let ledger = ledger_with(copies("a", 0..9));
        let indexer = Indexer::default();
        let earlier = indexer.update(&ledger).unwrap();
        let embeds = ["e1", "e2"].map(|id| with_image(record(id, id), "a"));
        add(&ledger, [copies("b", 0..2), copies("a", 9..12), embeds.into()].concat());
        let later = indexer.update(&ledger).unwrap();
        assert_eq!(image_positions(&earlier), [1]);
        assert_eq!(image_positions(&later), [1, 10, 15]);
        assert_eq!(later.watermark_ids().flatten().count(), 14);
        assert!(later.bytes() > earlier.bytes());
    }

    #[test]
    fn family_has_all_copies_and_one_copy_of_each_child() {
        let own = copies("a", 0..3);
        let children = ["c0", "c1"].map(|id| with_image(child_record(id, "bob", &own[0]), "c"));
        let mut same_start = with_image(mark_record("other", "bob"), "a");
        same_start.cover_sha256.0[31] ^= 1;
        let others = vec![same_start, with_image(record("embed", ""), "a")];
        let ledger = ledger_with([own, children.into(), others, copies("a", 3..4)].concat());
        let index = Indexer::default().update(&ledger).unwrap();
        let family = index.family(&ledger, Digest::sha256(b"a"));
        assert_eq!(family.map(|record| record.unwrap().id).join(" "), "a0 a1 a2 c0 a3");
    }

    #[test]
    fn restart_reads_only_the_records_after_the_last_full_segment() {
        let ledger = ledger_with(copies("a", 0..9));
        let indexer = Indexer::default();
        indexer.update(&ledger).unwrap();
        while indexer.step(&ledger).unwrap().is_continue() {}
        let mut batch = Batch::default();
        for record in copies("a", 0..8) {
            batch.put(Column::Ledger, keys::record(0, &record.id), "corrupt");
        }
        ledger.store.write(batch, WriteDurability::Synced).unwrap();
        let index = Indexer::default().update(&ledger).unwrap();
        assert_eq!(image_positions(&index), [1]);
        assert_eq!(index.watermark_ids().flatten().count(), 9);
    }

    #[test]
    fn segment_that_lacks_the_references_is_derived_anew() {
        let reference = Digest::sha256(b"pixels");
        let mut records = copies("a", 0..4);
        records[0].mark.as_mut().unwrap().pixel_digest = Some(reference);
        let ledger = ledger_with(records);
        let indexer = Indexer::default();
        while indexer.step(&ledger).unwrap().is_continue() {}
        let key = keys::index_segment(0, 1);
        let saved = ledger.store.get(Column::Ledger, &key).unwrap().unwrap();
        let mut old: serde_json::Value = serde_json::from_slice(&saved).unwrap();
        old["images"][0].as_object_mut().unwrap().remove("sole_reference").unwrap();
        let mut batch = Batch::default();
        batch.put(Column::Ledger, key, old.to_string());
        ledger.store.write(batch, WriteDurability::Synced).unwrap();
        let index = Indexer::default().update(&ledger).unwrap();
        let expected = FirstCopy { position: 1, sole_reference: Some(reference) };
        assert_eq!(index.first_copies().collect_vec(), [expected]);
    }

    #[test]
    fn snapshot_replaces_the_index() {
        let ledger = ledger_with(copies("a", 0..9));
        let indexer = Indexer::default();
        while indexer.step(&ledger).unwrap().is_continue() {}
        let other = ledger_with([copies("b", 0..2), copies("a", 0..3)].concat());
        let mut importer = Importer::new(Arc::clone(&ledger.store)).unwrap();
        export(&*other.store, &mut |chunk| importer.push(&chunk).is_ok()).unwrap();
        let batch = importer.finish().unwrap().install(&*ledger.store).unwrap();
        ledger.store.write(batch, WriteDurability::Synced).unwrap();
        assert_eq!(image_positions(&indexer.update(&ledger).unwrap()), [1, 3]);
    }
}
