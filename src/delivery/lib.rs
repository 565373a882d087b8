//! Plans a delivery: who gets which image, under which name, and what the manifest says.
//!
//! The command `mark` calls this crate, and the node does so for the dashboard. Nothing here does
//! I/O. Begin with [`paths::copy_paths`].

#![warn(missing_docs)]

pub mod download;
pub mod existing;
pub mod file_name;
pub mod manifest;
pub mod paths;
pub mod recipients;
pub mod selection;
pub mod titles;
