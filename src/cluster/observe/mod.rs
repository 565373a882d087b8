//! What a node records about its cluster: events, the history of failovers, traffic and metrics.

pub mod events;
pub mod history;
pub mod metrics;
pub mod traffic;
