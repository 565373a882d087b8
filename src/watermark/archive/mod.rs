//! Stores originals in a compact form, and finds among many those that a suspect may show. Begin
//! with [`Archive`].
//!
//! A [`Reference`] is the stored form of one original. [`index`] compares the suspect with a short
//! entry of each reference, whose keypoints [`vocabulary`] has quantised. [`ranking`] orders the
//! results. Nothing here reads a watermark: it only proposes originals to a trace.

pub(crate) mod index;
pub(crate) mod ranking;
pub(crate) mod reference;
mod vocabulary;

use stegcluster_types::Digest;

use self::index::IndexEntry;
use self::reference::Reference;

/// The stored references of the marked images.
///
/// Each reference has an id that the implementation chooses. Several files can share a reference,
/// if they differ only in their metadata.
pub trait Archive {
    /// Why a look-up of an id failed.
    type Error;

    /// Calls `visit` once for each reference, with its id and its [`Reference::index_entry`].
    fn scan(&self, visit: &mut dyn FnMut(Digest, &IndexEntry));

    /// Returns the reference with this id, unless it is missing or damaged.
    fn reference(&self, id: Digest) -> Option<Reference>;

    /// Returns the id that the reference of the marked file `original` has, or would have.
    fn id_of(&self, original: Digest) -> Result<Digest, Self::Error>;

    /// Returns the digests of the marked files that share the reference `id`.
    fn originals_of(&self, id: Digest) -> Result<Vec<Digest>, Self::Error>;
}
