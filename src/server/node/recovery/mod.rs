//! What a node does when data or a majority is lost.
//!
//! - [`recover`] makes a survivor a cluster of one.
//! - `rejoin` replaces a node's bad data with a copy from its cluster.
//! - `missing_files` notices that the files of a running node are gone.

pub(super) mod missing_files;
pub mod recover;
pub(super) mod rejoin;
