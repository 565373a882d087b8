//! A [`CopyIndex`] in memory.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use itertools::Itertools as _;
use stegcluster_types::{Digest, PdqHash};

use crate::detect::detector::Detector;
use crate::signal::key::Key;
use crate::trace::index::{CopyIndex, RecordedCopy, SimilarImage};

/// Keeps the records of the copies of one key in memory. Each look-up reads all of them.
pub struct MemoryIndex {
    detector: Arc<Detector>,
    copies: Vec<RecordedCopy>,
}

impl MemoryIndex {
    /// Returns an empty index for the copies that are marked with `key`.
    pub fn new(key: &Key) -> Self {
        Self { detector: Arc::new(Detector::new(key)), copies: Vec::new() }
    }

    /// Adds a copy. Its id must be new, and its [`RecordedCopy::key`] must be 0.
    pub fn insert(&mut self, copy: RecordedCopy) {
        self.copies.push(copy);
    }
}

impl CopyIndex for MemoryIndex {
    type Error = Infallible;

    fn keys(&self) -> usize {
        1
    }

    fn detector(&self, _key: usize) -> Arc<Detector> {
        Arc::clone(&self.detector)
    }

    fn ids(&self) -> Vec<&[u64]> {
        self.copies.iter().map(|copy| std::slice::from_ref(&copy.id)).collect()
    }

    fn copy(&self, id: u64) -> Result<Option<RecordedCopy>, Infallible> {
        Ok(self.copies.iter().find(|copy| copy.id == id).cloned())
    }

    fn family(&self, original: Digest) -> impl Iterator<Item = Result<RecordedCopy, Infallible>> {
        let own = self.copies.iter().filter(|copy| copy.original == original);
        let own_ids: BTreeSet<u64> = own.map(|copy| copy.id).collect();
        let is_member = move |copy: &&RecordedCopy| {
            copy.original == original
                || copy.parents.iter().any(|parent| own_ids.contains(&parent.id))
        };
        self.copies.iter().filter(is_member).cloned().map(Ok)
    }

    fn similar(&self, distance: &dyn Fn(&PdqHash) -> Option<u32>) -> Vec<SimilarImage> {
        let first_copies = (0..).zip(&self.copies).unique_by(|(_, copy)| copy.original);
        let compare = |(position, copy): (u64, &RecordedCopy)| {
            Some(SimilarImage { position, distance: distance(&copy.pdq?)? })
        };
        first_copies.filter_map(compare).collect()
    }

    fn copy_at(&self, position: u64) -> Result<Option<RecordedCopy>, Infallible> {
        Ok(self.copies.get(position as usize).cloned())
    }
}
