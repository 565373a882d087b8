//! Integration tests on local clusters of real node processes.
//!
//! `support` starts the processes, waits for conditions and sends HTTP requests. Each test has its
//! own ports and directory. `.config/nextest.toml` says which tests may run side by side.

#![allow(clippy::unwrap_used, reason = "test code")]
#![cfg_attr(
    not(target_os = "linux"),
    allow(unused, reason = "some helpers serve only tests of Linux")
)]

mod admin;
mod admin_origin;
mod admin_token;
#[cfg(target_os = "linux")]
mod advice;
mod backup;
mod bench;
#[cfg(target_os = "linux")]
mod bit_flips;
mod blocked_log;
mod bootstrap;
#[cfg(target_os = "linux")]
mod commands;
#[cfg(target_os = "linux")]
mod cores;
#[cfg(target_os = "linux")]
mod corrupt_data;
#[cfg(target_os = "linux")]
mod current_ledger;
mod decoder_processes;
mod delivery;
mod deployment;
mod deployment_guide;
#[cfg(target_os = "linux")]
mod disks;
#[cfg(target_os = "linux")]
mod dns;
mod drills;
mod erasure;
mod events;
#[cfg(target_os = "linux")]
mod every_command;
mod failover;
#[cfg(target_os = "linux")]
mod floods;
mod full_disk;
#[cfg(target_os = "linux")]
mod guide;
mod hostile;
mod https;
mod image_files;
#[cfg(target_os = "linux")]
mod laptops;
mod leader_stability;
mod leader_transfer;
mod life_cycle;
#[cfg(target_os = "linux")]
mod log_file;
mod machines;
mod members;
mod missing_files;
mod netns;
#[cfg(target_os = "linux")]
mod on_demand;
#[cfg(target_os = "linux")]
mod operate;
mod own_ledger;
#[cfg(target_os = "linux")]
#[path = "../it/pages.rs"]
mod pages;
mod partition;
mod peer_auth;
#[cfg(target_os = "linux")]
mod power_cut;
#[cfg(target_os = "linux")]
mod processes;
#[cfg(target_os = "linux")]
mod proxy;
mod queries;
mod readiness;
#[cfg(target_os = "linux")]
mod reference_copies;
mod references;
mod releases;
mod replication;
mod revoke;
mod secrets;
#[cfg(target_os = "linux")]
mod service;
mod signals;
mod single_node;
#[cfg(target_os = "linux")]
mod slow_files;
mod snapshots;
mod solo;
mod stalls;
mod startup_errors;
mod stego;
#[cfg(target_os = "linux")]
mod stop;
mod support;
mod test_runs;
mod timelines;
mod tokens;
mod transcripts;
mod upgrade;
mod watermarks;
