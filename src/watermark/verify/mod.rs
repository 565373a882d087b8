//! Aligns a suspect image with a recorded one, and compares them. Begin with [`observation`].
//!
//! Blind detection uses the [`thumbnail`], and informed detection the [`original`]. Both refine the
//! alignment with a [`displacement`], and get their verdict from [`similarity`]. With the original,
//! [`colour`] also compares the chroma, and [`detail`] measures a fingerprint in each size of
//! detail.

pub(crate) mod colour;
pub(crate) mod detail;
pub(crate) mod displacement;
pub(crate) mod observation;
pub(crate) mod original;
pub(crate) mod similarity;
pub(crate) mod thumbnail;
