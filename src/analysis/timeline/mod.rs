//! Makes the [`Timeline`](stegcluster_api::failover::Timeline) of a failover from the histories of
//! the nodes. Begin with [`of_election`].
//!
//! `clocks` corrects what the network's delay has left uncertain, `build` selects what mattered, and
//! `steps` words it.

mod build;
mod clocks;
mod steps;
#[cfg(test)]
mod tests;

use stegcluster_api::ident::NodeName;

pub use self::build::{elections, of_election, with_probe};

/// What went wrong with the old leader.
#[derive(Debug, Clone, Copy)]
struct Fault<'a> {
    node: &'a NodeName,
    cause: Cause,
    /// Milliseconds on the observer's clock.
    at_ms: f64,
}

/// The kind of a [`Fault`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Crash,
    /// A graceful shutdown.
    Stop,
    Freeze,
    Isolation,
    /// A leadership transfer, which is no failure.
    Transfer,
    /// The node stopped responding, and nobody knows why.
    Silence,
}
