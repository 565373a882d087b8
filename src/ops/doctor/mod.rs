//! The checks of `stegcluster doctor`. They work even if the cluster is down.
//!
//! [`host::check`] checks this machine. [`probe::probe_all`] queries the nodes, and
//! [`cluster::check`] compares their responses. `election` explains why there is no leader.

pub mod address;
pub mod cluster;
mod election;
pub mod findings;
pub mod host;
pub mod probe;
