//! Operates a cluster from outside: an HTTP client, discovery, health checks, membership
//! changes, local clusters, the stop of a node, load tests and fault drills. This crate prints
//! nothing, and parses no flags.

#![warn(missing_docs)]

pub mod advice;
pub mod client;
pub mod diagnosis;
pub mod discovery;
pub mod drill;
pub mod fleet;
pub mod health;
pub mod load;
pub mod measurement;
pub mod members;
pub mod own_node;
pub mod quorum;
pub mod running_node;
mod stranger;
