//! The faults that a drill can inject, and their schedule.

use std::str::FromStr;

use derive_more::Display;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use serde::Serialize;
use stegcluster_api::failover::Cause;

use crate::load::seeded_rng;

/// A value of `--faults`. `docs/OPERATE.md` lists the guarantees under each fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, Serialize)]
#[display("{}", self.as_str())]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// The leader's process is killed.
    Crash,
    /// The leader shuts down gracefully, after transferring leadership.
    Term,
    /// The leader's process is paused until a new leader has acknowledged a write. In a remote
    /// cluster, it is paused for a fixed time.
    Freeze,
    /// The leader's traffic with its peers is dropped until a new leader has acknowledged a write.
    Isolate,
    /// Peer traffic of the leader is dropped in one direction only.
    IsolateOneway,
    /// The leader's disk is so slow that it must transfer leadership.
    DiskSlow,
    /// The leader's disk is full.
    DiskFull,
    /// The leader transfers leadership and keeps running.
    Transfer,
    /// All followers are killed, and the leader switches to solo mode.
    KillBothFollowers,
    /// Each node in turn is restarted gracefully.
    RollingRestart,
    /// A follower is killed, and comes back with an empty data directory.
    Wipe,
}

impl FaultKind {
    /// Every fault, as selected by `--faults all`.
    pub const ALL: [Self; 11] = [
        Self::Crash,
        Self::Term,
        Self::Freeze,
        Self::Isolate,
        Self::IsolateOneway,
        Self::DiskSlow,
        Self::DiskFull,
        Self::Transfer,
        Self::KillBothFollowers,
        Self::RollingRestart,
        Self::Wipe,
    ];

    /// Returns the fault's name in `--faults`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::Term => "term",
            Self::Freeze => "freeze",
            Self::Isolate => "isolate",
            Self::IsolateOneway => "isolate-oneway",
            Self::DiskSlow => "disk-slow",
            Self::DiskFull => "disk-full",
            Self::Transfer => "transfer",
            Self::KillBothFollowers => "kill-both-followers",
            Self::RollingRestart => "rolling-restart",
            Self::Wipe => "wipe",
        }
    }

    /// Explains the fault to the reader of a report.
    pub fn description(self) -> &'static str {
        match self {
            Self::Crash => "The leader's process is killed without a warning.",
            Self::Term => "The leader is told to stop. It first hands its role to another node.",
            Self::Freeze => "The leader's process is suspended, as if its machine slept.",
            Self::Isolate => "The leader's network connections to the other nodes are cut.",
            Self::IsolateOneway => {
                "The leader's connections to the other nodes are cut in one direction."
            }
            Self::DiskSlow => "Each write to the leader's disk takes most of a second.",
            Self::DiskFull => "The leader's disk has no space left.",
            Self::Transfer => "The leader hands its role to another node, and keeps running.",
            Self::KillBothFollowers => {
                "All nodes but the leader are killed, so it must work alone."
            }
            Self::RollingRestart => "Each node in turn is stopped and started again.",
            Self::Wipe => "A node other than the leader is killed, and returns with an empty disk.",
        }
    }

    /// Returns what happens to each node that the fault hits.
    pub fn cause(self) -> Cause {
        match self {
            Self::Crash | Self::KillBothFollowers => Cause::Crash,
            Self::Term | Self::RollingRestart => Cause::Stop,
            Self::Freeze => Cause::Freeze,
            Self::Isolate | Self::IsolateOneway => Cause::Isolation,
            Self::DiskSlow => Cause::SlowDisk,
            Self::DiskFull => Cause::FullDisk,
            Self::Transfer => Cause::Transfer,
            Self::Wipe => Cause::Wipe,
        }
    }

    /// Returns true if requests to the node may hang instead of failing.
    pub fn is_silent(self) -> bool {
        matches!(self, Self::Freeze | Self::Isolate | Self::IsolateOneway)
    }

    /// Returns true if the node is partitioned from its peers but still reachable by clients.
    pub fn is_partition(self) -> bool {
        matches!(self, Self::Isolate | Self::IsolateOneway)
    }

    /// Returns how many new leaders this fault may cause in a cluster of `nodes` nodes. A further one
    /// has replaced a healthy leader.
    pub fn elections_max(self, nodes: usize) -> u64 {
        match self {
            Self::Wipe => 0,
            // Each node may be the leader when it is restarted.
            Self::RollingRestart => nodes as u64,
            // The restarted followers may campaign before they receive a heartbeat.
            Self::KillBothFollowers => 2,
            _ => 1,
        }
    }
}

impl FromStr for FaultKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|kind| kind.as_str() == text);
        let names = Self::ALL.map(Self::as_str).join(", ");
        known.ok_or_else(|| format!("unknown fault {text:?}; known: {names}, all"))
    }
}

/// Parses a list such as `crash,term`, or `all`.
///
/// # Errors
/// The list contains an unknown fault.
pub fn parse_faults(text: &str) -> Result<Vec<FaultKind>, String> {
    let mut faults = Vec::new();
    for name in text.split(',').map(str::trim) {
        match name {
            "all" => faults.extend(FaultKind::ALL),
            name => faults.push(name.parse()?),
        }
    }
    Ok(faults)
}

/// Yields faults in rounds. Each round is a seeded random permutation of the planned faults.
#[derive(Debug)]
pub(super) struct FaultSchedule {
    kinds: Vec<FaultKind>,
    round: Vec<FaultKind>,
    rng: SmallRng,
}

impl FaultSchedule {
    pub fn new(kinds: &[FaultKind], seed: u64) -> Self {
        let kinds = if kinds.is_empty() { vec![FaultKind::Crash] } else { kinds.to_vec() };
        Self { kinds, round: Vec::new(), rng: seeded_rng(seed, 3) }
    }

    pub fn next(&mut self) -> FaultKind {
        if self.round.is_empty() {
            self.round.clone_from(&self.kinds);
        }
        let index = self.rng.random_range(0..self.round.len());
        self.round.swap_remove(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_parsed_as_they_are_printed() {
        for kind in FaultKind::ALL {
            assert_eq!(kind.to_string().parse(), Ok(kind));
        }
        assert_eq!(parse_faults("crash, wipe").unwrap(), [FaultKind::Crash, FaultKind::Wipe]);
        assert_eq!(parse_faults("all").unwrap(), FaultKind::ALL);
        assert!(parse_faults("fire").unwrap_err().contains("; known: crash, term"));
    }

    #[test]
    fn each_round_has_every_fault_and_the_seed_repeats_the_order() {
        let draw = |seed| {
            let mut schedule = FaultSchedule::new(&FaultKind::ALL, seed);
            (0..55).map(|_| schedule.next()).collect::<Vec<_>>()
        };
        let drawn = draw(1);
        assert_eq!(drawn, draw(1));
        assert_ne!(drawn, draw(2));
        for round in drawn.chunks(FaultKind::ALL.len()) {
            assert!(FaultKind::ALL.iter().all(|kind| round.contains(kind)), "{round:?}");
        }
        let mut only = FaultSchedule::new(&[], 1);
        assert_eq!([only.next(), only.next()], [FaultKind::Crash; 2]);
    }
}
