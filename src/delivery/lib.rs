//! Plans a delivery: who gets which image, under which name, and what the manifest says.
//!
//! The command `mark` calls this crate, and the node does so for the dashboard. Nothing here does
//! I/O.

#![warn(missing_docs)]

pub mod file_name;
pub mod recipients;
