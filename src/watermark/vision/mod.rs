//! Computer vision that knows nothing about watermarks. Begin with [`plane`].
//!
//! [`homography`] and [`resample`] undo a change of geometry. [`sift`] and [`matching`] find an
//! original in another image. [`outline`] finds the borders of images without an original.

pub(crate) mod chroma;
pub(crate) mod homography;
pub(crate) mod matching;
pub(crate) mod outline;
pub(crate) mod plane;
pub(crate) mod resample;
pub(crate) mod sift;
