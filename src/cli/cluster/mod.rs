//! The commands that run, inspect, change and test a cluster. Each has its own module.
//! `status_table` renders the table of `status`, and `report` the web page of `bench` and the drill.

pub mod bench;
pub mod certs;
pub mod doctor;
pub mod failover_drill;
pub mod healthcheck;
mod install_line;
pub mod kill_leader;
mod local_cluster;
pub mod members;
pub mod recover;
mod report;
pub mod serve;
pub mod start_over;
pub mod status;
mod status_table;
pub mod transfer_leader;
