//! The log, and the warnings that a node's status shows.

pub mod activity;
pub mod log;
mod log_file;
pub mod log_queue;
pub mod throttle;
pub mod warnings;
