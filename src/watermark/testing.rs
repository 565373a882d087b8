//! A ledger in memory, and image files, for the tests of this module.

use std::convert::Infallible;
use std::sync::Arc;

use image::{DynamicImage, ImageFormat};
use itertools::Itertools as _;
use stegcluster_types::{CopyFormat, Digest, PdqHash};

use super::*;

pub fn key() -> Key {
    Key::new([7; 32])
}

pub fn load(file: &[u8]) -> DynamicImage {
    image::load_from_memory(file).unwrap()
}

pub fn png(image: impl Into<DynamicImage>) -> Vec<u8> {
    let mut file = std::io::Cursor::new(Vec::new());
    image.into().write_to(&mut file, ImageFormat::Png).unwrap();
    file.into_inner()
}

/// The copies that were made with [`key`].
pub struct Ledger {
    embedder: Embedder,
    detector: Arc<Detector>,
    copies: Vec<RecordedCopy>,
}

impl Ledger {
    pub fn new() -> Self {
        let (embedder, detector) = (Embedder::new(&key()), Detector::new(&key()).into());
        Self { embedder, detector, copies: Vec::new() }
    }

    /// Records copies of `file` without making them.
    pub fn record(&mut self, file: &[u8], ids: impl IntoIterator<Item = u64>) -> HostImage {
        let options = CopyOptions { format: CopyFormat::Png, ..CopyOptions::default() };
        let host = HostImage::open(file, options, &self.embedder).unwrap();
        let (original, pdq) = (Digest::sha256(file), host.pdq);
        self.copies.extend(ids.into_iter().map(|id| {
            let thumbnail = host.thumbnail.clone();
            RecordedCopy { id, key: 0, original, thumbnail, pdq, parents: Vec::new() }
        }));
        host
    }

    /// Makes and records a copy of `file` for each id.
    pub fn mark<const N: usize>(&mut self, file: &[u8], ids: [u64; N]) -> [DynamicImage; N] {
        let host = self.record(file, ids);
        ids.map(|id| load(&host.embed(&self.embedder, id).unwrap().file))
    }

    pub fn trace(&self, leak: &[u8], original: Option<&[u8]>) -> Findings {
        let original = original.map(|file| Original::open(file, Digest::sha256(file)).unwrap());
        let (suspect, originals) = (&SuspectImage::open(leak).unwrap(), original.as_slice());
        let Ok(findings) =
            trace(self, Query { suspect, originals, exact: None, effort: Effort::Full });
        findings
    }
}

impl CopyIndex for Ledger {
    type Error = Infallible;

    fn keys(&self) -> usize {
        1
    }

    fn detector(&self, _: usize) -> Arc<Detector> {
        Arc::clone(&self.detector)
    }

    fn ids(&self) -> Result<Vec<u64>, Infallible> {
        Ok(self.copies.iter().map(|copy| copy.id).collect())
    }

    fn copy(&self, id: u64) -> Result<Option<RecordedCopy>, Infallible> {
        Ok(self.copies.iter().find(|copy| copy.id == id).cloned())
    }

    fn family(&self, original: Digest) -> Result<Vec<RecordedCopy>, Infallible> {
        Ok(self.copies.iter().filter(|copy| copy.original == original).cloned().collect())
    }

    fn similar(
        &self,
        distance: &dyn Fn(&PdqHash) -> Option<u32>,
    ) -> Result<Vec<RecordedCopy>, Infallible> {
        let near = self.copies.iter().filter_map(|copy| Some((distance(&copy.pdq?)?, copy)));
        Ok(near.sorted_by_key(|it| it.0).map(|it| it.1.clone()).collect())
    }
}
