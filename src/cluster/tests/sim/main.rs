//! Deterministic simulation tests (`make sim`). Each node runs the real consensus code on a
//! simulated network, clock and disk. A seed determines the whole run, and a failing run prints the
//! command that replays it.
//!
//! `run` drives one simulation: `schedule` generates the faults, `cluster` and `host` apply them,
//! `clients` generates the workload, and `properties` checks the invariants.

#![allow(clippy::unwrap_used, reason = "test code")]
#![allow(clippy::print_stdout, reason = "reports seeds, traces and totals")]

mod blocked_log;
mod bootstrap;
mod clients;
mod cluster;
mod disk;
mod faults;
mod health;
mod host;
mod joining;
mod links;
mod members;
mod mutations;
mod properties;
mod read_index;
mod replay;
mod run;
mod scenarios;
mod schedule;
mod seeds;
mod snapshots;
mod stable_storage;
mod tasks;
mod timeline;
mod trace;
