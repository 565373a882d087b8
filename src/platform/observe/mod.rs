//! Observability: events, the history of failovers, peer traffic counters, metrics, warnings and logging.

pub mod activity;
pub mod events;
pub mod history;
pub mod log;
pub mod log_queue;
pub mod metrics;
pub mod traffic;
pub mod warnings;
