//! Everything on which the nodes agree. Begin with `ledger`: it applies commands, so that every
//! node gets the same records. `raft` brings the commands to all nodes in the same order.
//! `detector` notices a dead leader before Raft's own timer does. `formation` forms or joins a
//! cluster, `solo` serves clients without a quorum, and `peer` carries the messages between nodes.
//! `submit` is the entry point for clients' records.

pub mod bootstrap;
pub mod detector;
pub mod ledger;
pub mod peer;
pub mod raft;
pub mod solo;
pub mod submit;
pub mod view;
