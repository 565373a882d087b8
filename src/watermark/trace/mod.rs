//! Traces a suspect image to the copies from which it was made. Begin with [`search`].
//!
//! The search looks up copies in an [`index`], and proposes positions. [`scorer`] measures each
//! proposal, [`accuse`] decides who is named, and [`thumbnail_check`] withdraws a name that rests
//! only on a small image. [`coverage`] notes if only a part of the image has the watermark.
//! [`finding`] holds the result. [`references`] adds the originals that an archive has.

pub(crate) mod accuse;
pub(crate) mod coverage;
pub(crate) mod finding;
pub(crate) mod index;
pub(crate) mod memory_index;
pub(crate) mod normal;
pub(crate) mod references;
pub(crate) mod scorer;
pub(crate) mod search;
#[cfg(test)]
mod tests;
pub(crate) mod thumbnail_check;
