//! Replicates the ledger across the cluster. `README.md` follows one write through the files.
//!
//! - `ledger` is the state machine. Begin there.
//! - `raft` replicates its commands.
//! - `submit` is the entry point for clients' records.
//! - `detector` detects a dead leader before Raft's election timer does.
//! - `bootstrap` forms or joins a cluster.
//! - `membership` keeps Raft's configuration and each node in line with the membership table.
//! - `state` decides what a node does with a write.
//! - `solo` decides when a node stops waiting for a quorum.
//! - `peer` is the transport between nodes.
//! - `peer_status` has what the other nodes report about themselves.
//! - `store` is the interface to the database.
//! - `observe` records events, failovers, traffic and metrics.
//! - `replica` assembles these parts for a real or a simulated node.

#![warn(missing_docs)]
#![allow(rustdoc::private_intra_doc_links, reason = "the docs are built with private items")]

pub mod bootstrap;
pub mod detector;
pub mod ledger;
pub mod membership;
pub mod observe;
pub mod peer;
pub mod peer_status;
pub mod raft;
pub mod replica;
mod sealing;
pub mod solo;
pub mod state;
pub mod store;
pub mod submit;
pub mod view;
pub mod watermark_key;
