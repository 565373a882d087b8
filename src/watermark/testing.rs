//! A ledger in memory, and image files, for the tests of this crate.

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
}

impl Ledger {
    pub fn new() -> Self {
        Self { embedder: Embedder::new(&key()), index: MemoryIndex::new(&key()) }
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

    pub fn trace(&self, leak: &[u8], original: Option<&[u8]>) -> Findings {
        let original = original.map(|file| Original::open(file, Digest::sha256(file)).unwrap());
        let suspect = SuspectImage::open(leak).unwrap();
        let originals = Vec::from_iter(&original);
        let query = Query { originals: &originals, ..Query::new(&suspect) };
        let Ok(findings) = trace(&self.index, query);
        findings
    }
}
