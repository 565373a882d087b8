//! The commands that check, change and repair a cluster. Each has its own module.

pub mod healthcheck;
mod install_line;
pub mod members;
pub mod recover;
mod serve_line;
pub mod start_over;
pub mod transfer_leader;
