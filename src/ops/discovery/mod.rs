//! Finds the cluster for a command. Begin with [`SeedServers::reach`].
//!
//! `seeds` finds the first nodes to ask, and `cluster` asks them and the other members. It notes who
//! has told each address, from which [`Server::is_trusted`](crate::client::Server::is_trusted)
//! follows. `trust` chooses the servers for private things. A command uses the untrusted members as
//! any visitor could.

pub(crate) mod cluster;
pub(crate) mod error;
pub(crate) mod fetch;
mod seeds;
#[cfg(test)]
mod tests;
mod trust;

pub use self::cluster::Cluster;
pub use self::error::DiscoveryError;
pub use self::fetch::{STATUS_DELAY, STATUS_TIMEOUT};
pub use self::seeds::SeedServers;
