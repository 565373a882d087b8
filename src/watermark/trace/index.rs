//! What tracing needs to know about the recorded copies.

use std::sync::Arc;

use stegcluster_types::{Digest, PdqHash};

use crate::detect::detector::Detector;
use crate::verify::thumbnail::Thumbnail;
use crate::vision::homography::Quad;

/// A watermarked copy in the ledger.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedCopy {
    /// The watermark's id.
    pub id: u64,
    /// The index of its key: see [`CopyIndex::detector`].
    pub key: usize,
    /// The digest of the file from which it was made.
    pub original: Digest,
    pub thumbnail: Thumbnail,
    pub pdq: Option<PdqHash>,
    /// The copies that this file already contained.
    pub parents: Vec<ParentCopy>,
}

/// A copy that was marked again.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ParentCopy {
    pub id: u64,
    /// The parent's corners in pixels of the new copy, clockwise from the parent's top left.
    pub corners: Quad,
}

/// Looks up the recorded copies and their keys.
pub trait CopyIndex {
    /// Why a look-up failed.
    type Error;

    /// Returns the number of watermark keys.
    fn keys(&self) -> usize;

    /// Returns the detector for a key, from 0 to [`Self::keys`].
    fn detector(&self, key: usize) -> Arc<Detector>;

    /// Returns the ids of all copies.
    ///
    /// # Errors
    /// The ledger cannot be read.
    fn ids(&self) -> Result<Vec<u64>, Self::Error>;

    /// Returns the copy with this id.
    ///
    /// # Errors
    /// The ledger cannot be read.
    fn copy(&self, id: u64) -> Result<Option<RecordedCopy>, Self::Error>;

    /// Returns the copies of the file `original`, and the copies that have one of them as a parent.
    ///
    /// # Errors
    /// The ledger cannot be read.
    fn family(&self, original: Digest) -> Result<Vec<RecordedCopy>, Self::Error>;

    /// Returns some copies whose perceptual hash has a `distance`, nearest first.
    ///
    /// # Errors
    /// The ledger cannot be read.
    fn similar(
        &self,
        distance: &dyn Fn(&PdqHash) -> Option<u32>,
    ) -> Result<Vec<RecordedCopy>, Self::Error>;
}
