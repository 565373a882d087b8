//! The checks of the fuzz targets. Each function takes arbitrary bytes, and panics if it finds a
//! bug.
//!
//! This library is part of every build of the workspace, so that the checks keep compiling. The
//! large functions are `#[inline]`: then only the fuzz targets generate code for them.

pub mod config;
pub mod form;
pub mod images;
pub mod limits;
pub mod metadata;
pub mod peer;
pub mod tracer;
pub mod watermark;

pub use stegcluster_stego::fuzzing::payload;
