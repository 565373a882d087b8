//! The operator's view of a node: events, message counts, metrics, warnings and the log. All
//! modules may report here. Begin with `events`.

pub mod activity;
pub mod events;
pub mod log;
pub mod metrics;
pub mod traffic;
pub mod warnings;
