//! Tests whole clusters of real processes on this machine. They are formed, used, killed and
//! restarted.
//!
//! `support` starts the processes, waits for conditions and speaks HTTP. Each test has its own
//! ports and folder. Clusters run one at a time, because the tests depend on timings.

mod bench;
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
#[cfg(target_os = "linux")]
mod flips;
mod formation;
mod full_disk;
#[cfg(target_os = "linux")]
mod guide;
mod hand_over;
mod hostile;
mod lone;
mod marks;
mod mistakes;
#[cfg(target_os = "linux")]
mod netns;
mod operate;
mod orders;
#[cfg(target_os = "linux")]
#[path = "../it/pages.rs"]
mod pages;
mod partition;
mod pictures;
mod replication;
mod secrets;
mod signals;
mod silent;
mod snapshots;
mod solo;
mod strangers;
mod support;
mod tokens;
mod upgrade;
mod watching;
