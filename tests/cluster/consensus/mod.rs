//! Tests elections, replication and the loss of a quorum.

mod events;
mod failover;
mod leader_stability;
mod leader_transfer;
mod links;
mod partition;
mod replication;
mod snapshots;
pub mod solo;
pub mod stalls;
mod timelines;
