//! What tracing needs to know about the recorded copies.

use std::sync::Arc;

use stegcluster_types::{Digest, PdqHash, Signal};

use crate::detect::detector::Detector;
use crate::mark::copy::HostImage;
use crate::verify::thumbnail::Thumbnail;
use crate::vision::homography::Quad;

/// What a trace must know about a watermarked copy. Store one for each copy that you hand out.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedCopy {
    /// The watermark's id.
    pub id: u64,
    /// The index of its key: see [`CopyIndex::detector`].
    pub key: usize,
    /// The digest of the file from which it was made.
    pub original: Digest,
    /// See [`HostImage::signal`].
    pub signal: Signal,
    /// See [`HostImage::thumbnail`].
    pub thumbnail: Thumbnail,
    /// See [`HostImage::pdq`].
    pub pdq: Option<PdqHash>,
    /// The copies that this file already contained.
    pub parents: Vec<ParentCopy>,
}

impl RecordedCopy {
    /// Describes the copy `id` of `host`, which was opened from the file with the digest
    /// `original`. The copy has key 0 and no parents.
    pub fn new(id: u64, original: Digest, host: &HostImage) -> Self {
        let thumbnail = host.thumbnail.clone();
        let signal = host.signal();
        Self { id, key: 0, original, signal, thumbnail, pdq: host.pdq, parents: Vec::new() }
    }
}

/// A copy that was marked again.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ParentCopy {
    /// The id of the parent's watermark.
    pub id: u64,
    /// The parent's corners in pixels of the new copy, clockwise from the parent's top left.
    pub corners: Quad,
}

/// A recorded image whose perceptual hash is near that of a suspect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SimilarImage {
    /// Where the index has the image's first copy: see [`CopyIndex::copy_at`].
    pub position: u64,
    /// The distance between the hashes, in bits.
    pub distance: u32,
}

/// Looks up the recorded copies and their keys.
///
/// Each list is complete, and begins with the oldest entry. A trace relies on that order, so that
/// later copies cannot displace earlier ones.
///
/// [`MemoryIndex`](crate::MemoryIndex) implements it in memory. Implement it yourself to keep the
/// copies in a database, or to use several keys.
pub trait CopyIndex {
    /// Why a look-up failed.
    type Error;

    /// Returns the number of watermark keys.
    fn keys(&self) -> usize;

    /// Returns the detector for a key. `key` is less than [`Self::keys`].
    fn detector(&self, key: usize) -> Arc<Detector>;

    /// Returns the ids of all copies, in any number of slices.
    fn ids(&self) -> Vec<&[u64]>;

    /// Returns the copy with this id.
    fn copy(&self, id: u64) -> Result<Option<RecordedCopy>, Self::Error>;

    /// Returns the copies of the file `original`, and at least one copy of each file that has one
    /// of them as a parent. An item is an error if the index cannot be read.
    fn family(&self, original: Digest) -> impl Iterator<Item = Result<RecordedCopy, Self::Error>>;

    /// Returns one entry for each image for whose perceptual hash `distance` returns a number.
    fn similar(&self, distance: &dyn Fn(&PdqHash) -> Option<u32>) -> Vec<SimilarImage>;

    /// Returns the copy at a position from [`Self::similar`], or `None` if it cannot be traced.
    fn copy_at(&self, position: u64) -> Result<Option<RecordedCopy>, Self::Error>;
}
