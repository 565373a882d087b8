//! Tests a node's process: its start, its log, its signals, its health and its end.

mod blocked_log;
#[cfg(target_os = "linux")]
mod log_file;
mod monitoring;
#[cfg(target_os = "linux")]
mod processes;
mod readiness;
mod signals;
pub mod startup_errors;
#[cfg(target_os = "linux")]
mod stop;
