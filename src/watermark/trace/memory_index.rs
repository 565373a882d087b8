//! A [`CopyIndex`] in memory.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use itertools::Itertools as _;
use stegcluster_types::{Digest, PdqHash};

use crate::detect::detector::Detector;
use crate::signal::key::Key;
use crate::trace::index::{CopyIndex, RecordedCopy};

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

    fn ids(&self) -> Result<Vec<u64>, Infallible> {
        Ok(self.copies.iter().map(|copy| copy.id).collect())
    }

    fn copy(&self, id: u64) -> Result<Option<RecordedCopy>, Infallible> {
        Ok(self.copies.iter().find(|copy| copy.id == id).cloned())
    }

    fn family(&self, original: Digest) -> Result<Vec<RecordedCopy>, Infallible> {
        let own = self.copies.iter().filter(|copy| copy.original == original);
        let own_ids: BTreeSet<u64> = own.map(|copy| copy.id).collect();
        let is_member = |copy: &&RecordedCopy| {
            copy.original == original
                || copy.parents.iter().any(|parent| own_ids.contains(&parent.id))
        };
        Ok(self.copies.iter().filter(is_member).cloned().collect())
    }

    fn similar(
        &self,
        distance: &dyn Fn(&PdqHash) -> Option<u32>,
    ) -> Result<Vec<RecordedCopy>, Infallible> {
        let near = self.copies.iter().filter_map(|copy| Some((distance(&copy.pdq?)?, copy)));
        let nearest_first = near.sorted_by_key(|&(distance, _)| distance);
        Ok(nearest_first.map(|(_, copy)| copy.clone()).collect())
    }
}
