//! Tests whole clusters of real processes on this machine. They are formed, used, killed and
//! restarted.
//!
//! `support` starts the processes, waits for conditions and speaks HTTP. Each test has its own
//! ports and folder. Clusters run one at a time, because the tests depend on timings.

mod admin_origin;
mod bench;
#[cfg(target_os = "linux")]
mod bit_flips;
#[cfg(target_os = "linux")]
mod commands;
mod deployment;
mod deposed;
#[cfg(target_os = "linux")]
mod disks;
#[cfg(target_os = "linux")]
mod dns;
mod drills;
mod failover;
mod formation;
mod full_disk;
#[cfg(target_os = "linux")]
mod guide;
mod hand_over;
mod hostile;
mod marks;
#[cfg(target_os = "linux")]
mod netns;
mod operate;
#[cfg(target_os = "linux")]
#[path = "../it/pages.rs"]
mod pages;
mod partition;
mod peer_auth;
mod pictures;
mod replication;
mod secrets;
mod signals;
mod silent;
mod single_node;
mod snapshots;
mod solo;
mod startup_errors;
mod support;
mod tokens;
mod upgrade;
mod watching;
