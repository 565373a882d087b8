//! The faults that a drill can inflict, and the order in which they come.

use std::str::FromStr;

use derive_more::Display;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use serde::Serialize;

use crate::tools::load::seeded_rng;

/// A fault that `--faults` can name. `docs/OPERATE.md` says what must still work during each fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, Serialize)]
#[display("{}", self.word())]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// The leader's process ends at once.
    Crash,
    /// The leader is told to stop, and hands over leadership first.
    Term,
    /// The leader's process is paused until a new leader has acknowledged a write. In a remote
    /// cluster, it is paused for a fixed time.
    Freeze,
    /// The leader's traffic with its peers is dropped until a new leader has acknowledged a write.
    Isolate,
    /// Peer traffic of the leader is dropped in one direction only.
    IsolateOneway,
    /// Every write of the leader's database takes so long that the leader must hand over.
    DiskSlow,
    /// The leader's disk is full.
    DiskFull,
    /// The leader hands over leadership, and no process stops.
    Transfer,
    /// All followers are killed, and the leader serves alone.
    KillBothFollowers,
    /// Each node in turn is told to stop, and is started again.
    RollingRestart,
    /// A follower is killed, and comes back with an empty data folder.
    Wipe,
}

impl FaultKind {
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

    pub fn word(self) -> &'static str {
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

    /// Returns true if a request to the node may hang, without an answer and without a connection
    /// error.
    pub fn is_silent(self) -> bool {
        matches!(self, Self::Freeze | Self::Isolate | Self::IsolateOneway)
    }

    /// Returns true if the node is cut off from its peers: it still answers clients, but must not
    /// acknowledge a write before it serves alone (`solo_after`).
    pub fn cuts_off(self) -> bool {
        matches!(self, Self::Isolate | Self::IsolateOneway)
    }

    /// Returns how many elections this fault may cause in a cluster of `nodes` nodes. Further
    /// elections count as spurious.
    pub fn elections_max(self, nodes: usize) -> u64 {
        match self {
            Self::Wipe => 0,
            // Each node may be the leader when its turn comes.
            Self::RollingRestart => nodes as u64,
            // The returning followers may start an election before they hear from their leader.
            Self::KillBothFollowers => 2,
            _ => 1,
        }
    }
}

impl FromStr for FaultKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|kind| kind.word() == text);
        known.ok_or_else(|| {
            format!("unknown fault {text:?}; known: {}, all", Self::ALL.map(Self::word).join(", "))
        })
    }
}

/// Parses a list such as `crash,term`, or `all`.
///
/// # Errors
/// Names the unknown fault, and lists all known ones.
pub fn faults(text: &str) -> Result<Vec<FaultKind>, String> {
    let mut faults = Vec::new();
    for word in text.split(',').map(str::trim) {
        match word {
            "all" => faults.extend(FaultKind::ALL),
            word => faults.push(word.parse()?),
        }
    }
    Ok(faults)
}

/// Chooses the next fault. Each round has every planned fault once, in a random order that depends
/// on the seed. So over time, each kind of fault follows each other kind.
#[derive(Debug)]
pub(super) struct Schedule {
    kinds: Vec<FaultKind>,
    round: Vec<FaultKind>,
    random: SmallRng,
}

impl Schedule {
    pub fn new(kinds: &[FaultKind], seed: u64) -> Self {
        let kinds = if kinds.is_empty() { vec![FaultKind::Crash] } else { kinds.to_vec() };
        Self { kinds, round: Vec::new(), random: seeded_rng(seed, 3) }
    }

    pub fn next(&mut self) -> FaultKind {
        if self.round.is_empty() {
            self.round.clone_from(&self.kinds);
        }
        let drawn = self.random.random_range(0..self.round.len());
        self.round.swap_remove(drawn)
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
        assert_eq!(faults("crash, wipe").unwrap(), [FaultKind::Crash, FaultKind::Wipe]);
        assert_eq!(faults("all").unwrap(), FaultKind::ALL);
        assert!(faults("fire").unwrap_err().contains("; known: crash, term"));
    }

    #[test]
    fn each_round_has_every_fault_and_the_seed_repeats_the_order() {
        let draw = |seed| {
            let mut schedule = Schedule::new(&FaultKind::ALL, seed);
            (0..55).map(|_| schedule.next()).collect::<Vec<_>>()
        };
        let drawn = draw(1);
        assert_eq!(drawn, draw(1));
        assert_ne!(drawn, draw(2));
        for round in drawn.chunks(FaultKind::ALL.len()) {
            assert!(FaultKind::ALL.iter().all(|kind| round.contains(kind)), "{round:?}");
        }
        let mut only = Schedule::new(&[], 1);
        assert_eq!([only.next(), only.next()], [FaultKind::Crash; 2]);
    }
}
