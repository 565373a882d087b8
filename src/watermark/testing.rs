//! A ledger in memory, and image files, for the tests of this crate.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use image::DynamicImage;
use image::codecs::png::PngEncoder;

use super::*;

pub fn key() -> Key {
    Key::new([7; 32])
}

pub fn load(file: &[u8]) -> DynamicImage {
    image::load_from_memory(file).unwrap()
}

pub fn png(image: impl Into<DynamicImage>) -> Vec<u8> {
    // `write_to` would compile the encoders of all formats.
    let mut file = Vec::new();
    image.into().write_with_encoder(PngEncoder::new(&mut file)).unwrap();
    file
}

/// The copies that were made with [`key`].
pub struct Ledger {
    embedder: Embedder,
    index: MemoryIndex,
    references: BTreeMap<Digest, (Bytes, IndexEntry)>,
}

impl Ledger {
    pub fn new() -> Self {
        let references = BTreeMap::new();
        Self { embedder: Embedder::new(&key()), index: MemoryIndex::new(&key()), references }
    }

    /// Records copies of `file` without making them.
    pub fn record(&mut self, file: &[u8], ids: impl IntoIterator<Item = u64>) -> HostImage {
        let options = CopyOptions { format: CopyFormat::Png, ..CopyOptions::default() };
        let host = HostImage::open(file, options, &self.embedder).unwrap();
        let original = Digest::sha256(file);
        for id in ids {
            self.index.insert(RecordedCopy::new(id, original, &host));
        }
        host
    }

    /// Records a copy for each id, each from another file with the pixels of `file`.
    pub fn record_exports(&mut self, file: &[u8], ids: impl IntoIterator<Item = u64>) {
        let host = self.record(file, []);
        for id in ids {
            self.index.insert(RecordedCopy::new(id, Digest::sha256(&id.to_le_bytes()), &host));
        }
    }

    /// Records a copy of `file` as version 0.1.0 did.
    pub fn record_as_one_band(&mut self, file: &[u8], id: u64) {
        let copy = RecordedCopy::new(id, Digest::sha256(file), &self.record(file, []));
        self.index.insert(RecordedCopy { signal: Signal::OneBand, ..copy });
    }

    /// Makes and records a copy of `file` for each id.
    pub fn mark<const N: usize>(&mut self, file: &[u8], ids: [u64; N]) -> [DynamicImage; N] {
        let host = self.record(file, ids);
        ids.map(|id| load(&host.embed(&self.embedder, id).unwrap().file))
    }

    /// Stores the reference of `file`.
    pub fn keep_reference(&mut self, file: &[u8]) {
        let sha256 = Digest::sha256(file);
        let reference = Reference::new(&Original::open(file, sha256).unwrap());
        self.references.insert(sha256, (reference.to_bytes().into(), reference.index_entry()));
    }

    /// Traces `leak` as a node does, which holds up to `layers_max` references.
    pub fn trace_with_references(&self, leak: &[u8], layers_max: usize) -> Findings {
        let suspect = SuspectImage::open(leak).unwrap();
        let Ok(findings) =
            trace_with_references(&self.index, Query::new(&suspect), self, layers_max);
        findings
    }

    pub fn trace(&self, leak: &[u8], original: Option<&[u8]>) -> Findings {
        let original = original.map(|file| Original::open(file, Digest::sha256(file)).unwrap());
        let suspect = SuspectImage::open(leak).unwrap();
        let originals = Vec::from_iter(original.map(Arc::new));
        let query = Query { originals: &originals, ..Query::new(&suspect) };
        let Ok(findings) = trace(&self.index, query);
        findings
    }
}

impl Archive for Ledger {
    type Error = Infallible;

    fn scan(&self, visit: &mut dyn FnMut(Digest, &IndexEntry)) {
        self.references.iter().for_each(|(id, (_, entry))| visit(*id, entry));
    }

    fn reference(&self, id: Digest) -> Option<Reference> {
        Reference::from_bytes(&self.references.get(&id)?.0)
    }

    fn id_of(&self, original: Digest) -> Result<Digest, Infallible> {
        Ok(original)
    }

    fn originals_of(&self, id: Digest) -> Result<Vec<Digest>, Infallible> {
        Ok(vec![id])
    }
}
