//! Judges what a cluster has done: how a failover went, and whether a record was lost.
//!
//! The nodes, the commands and the simulation share this code. Nothing here does I/O.

#![warn(missing_docs)]

pub mod ledger_check;
pub mod timeline;
