//! Generates a run from its seed: the cluster size, the faults and their durations.

use std::time::Duration;

use stegcluster_cluster::view::VOTERS_MAX;
use stegcluster_config::{SnapshotConfig, TimingPreset};
use stegcluster_platform::sim::random::Rng;

use crate::faults::Fault;

/// A set of concurrent faults and their duration.
#[derive(Debug, Clone)]
pub struct Episode {
    pub faults: Vec<Fault>,
    pub duration: Duration,
    /// An operator's reaction to the faults, before they end.
    pub reaction: Option<Fault>,
}

/// The cluster state that constrains the next episode.
#[derive(Debug, Clone, Default)]
pub struct ClusterState {
    pub leader: usize,
    pub members: Vec<usize>,
    pub healthy: bool,
    /// A disk was lost, a member removed or an address changed, and the cluster has not fully
    /// recovered yet. It could not survive the loss of a disk.
    pub is_fragile: bool,
    /// A host that belongs to no cluster.
    pub spare: Option<usize>,
}

/// The kinds of faults that a run can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultMix {
    All,
    /// Only power failures, on slow disks.
    Power,
    /// Only partitions and frozen processes.
    Partitions,
    /// Only partitions long enough to trigger solo mode.
    Solo,
    /// Only brief leader outages.
    BriefOutages,
    /// Members are added, removed, replaced and cloned while nodes fail.
    Members,
    /// Lagging nodes receive snapshots, with slow disks and connection resets.
    Snapshots,
}

impl FaultMix {
    /// Chooses the mix for a seed. Half of the seeds allow all faults.
    pub fn from_seed(seed: u64) -> Self {
        match seed % 12 {
            0 => Self::Power,
            1 => Self::Partitions,
            2 => Self::Solo,
            3 => Self::BriefOutages,
            4 => Self::Members,
            5 => Self::Snapshots,
            _ => Self::All,
        }
    }
}

/// Number of hosts that are not members at first: one that an operator can add, and the twin.
pub const SPARES: usize = 2;
/// Percentage of episodes in which a disk is lost or the members change, if the mix allows it.
const MEMBERSHIP_PERCENT: u64 = 28;
/// Percentage of a healthy cluster's episodes in which hosts move, if the mix allows it.
const MOVE_PERCENT: u64 = 30;
/// In a cluster with non-voters, this percentage of episodes is long enough to move a vote.
const ABSENCE_PERCENT: u64 = 50;
/// Percentage of episodes long enough to trigger solo mode.
const LONG_EPISODE_PERCENT: u64 = 25;
/// Just above the maximum election timeout, as the configuration requires.
const SOLO_AFTER_MIN: Duration = Duration::from_millis(2100);

/// The random choices for one run.
pub struct Schedule {
    rng: Rng,
    mix: FaultMix,
    /// The current members, initially the founders.
    members: Vec<usize>,
    pub hosts: usize,
    /// The founder that has a twin.
    pub twin_of: usize,
    /// Each host's delay before solo mode. `None` disables solo mode.
    pub solo_after: Vec<Option<Duration>>,
    pub snapshots: SnapshotConfig,
    pub episodes: u64,
    /// If set, the last host starts only after this many milliseconds.
    pub late_ms: Option<u64>,
    /// Number of clients that write.
    pub writers: u32,
    /// Size of the write burst that is sent once the cluster is healthy.
    pub bulk: usize,
    /// Forced yields per 1,000 polls.
    pub yield_rate: u64,
    /// Maximum segment delay without faults.
    pub delay_ms: u64,
    /// Maximum fsync latency without faults.
    pub fsync_ms: u64,
    /// Connection resets per 1,000 segments, during the whole run.
    pub reset_rate: u64,
    /// Number of clients that read.
    pub readers: u32,
}

impl Schedule {
    pub fn new(seed: u64, mix: FaultMix) -> Self {
        let mut rng = Rng::new(seed ^ 0x5eed_5eed_5eed_5eed);
        let has_non_voters =
            matches!(mix, FaultMix::Members | FaultMix::Solo | FaultMix::Partitions)
                && rng.chance(20);
        let hosts = match rng.chance(65) {
            _ if has_non_voters => 7,
            true => 3,
            false => 5,
        };
        let twin_of = rng.range(0..=hosts as u64 - 1) as usize;
        // Half of the runs compact the log often, so that nodes need snapshots.
        let snapshots = if mix == FaultMix::Snapshots || rng.chance(50) {
            SnapshotConfig { every_entries: 20, keep_entries: 10 }
        } else {
            SnapshotConfig::default()
        };
        let episodes = rng.range(2..=5);
        let yield_rate = *rng.pick(&[0, 20, 100]);
        let delay_ms = *rng.pick(&[0, 1, 1, 4]);
        let solo_after = solo_after(&mut rng, hosts + SPARES, mix);
        let late_ms = if rng.chance(15) { Some(rng.range(1000..=6000)) } else { None };
        let writers = *rng.pick(&[1, 2, 2, 2, 8]);
        let bulk = *rng.pick(&[0, 0, 60, 250]);
        let readers = *rng.pick(&[1, 1, 4]);
        let (fsync_ms, reset_rate) = match mix {
            FaultMix::Snapshots => (60, 20),
            _ => (2, 0),
        };
        Self {
            rng,
            mix,
            members: (0..hosts).collect(),
            hosts,
            twin_of,
            solo_after,
            snapshots,
            episodes,
            late_ms,
            writers,
            bulk,
            yield_rate,
            delay_ms,
            fsync_ms,
            reset_rate,
            readers,
        }
    }

    pub fn millis(&mut self, min: u64, max: u64) -> Duration {
        Duration::from_millis(self.rng.range(min..=max))
    }

    pub fn chance(&mut self, percent: u64) -> bool {
        self.rng.chance(percent)
    }

    /// Returns the leader with probability 50 %, otherwise a random member.
    fn victim(&mut self, leader: usize) -> usize {
        if self.rng.chance(50) { leader } else { self.other(usize::MAX) }
    }

    /// Returns a random host other than `except`.
    fn other(&mut self, except: usize) -> usize {
        loop {
            let host = *self.rng.pick(&self.members);
            if host != except {
                return host;
            }
        }
    }

    /// Generates the next episode.
    pub fn episode(&mut self, state: ClusterState) -> Episode {
        let leader = state.leader;
        if self.mix == FaultMix::BriefOutages {
            return self.brief_outage(leader);
        }
        self.members = state.members;
        let mut faults = vec![self.fault(leader)];
        while faults.len() < 3 && self.rng.chance(35) {
            let another = self.fault(leader);
            if !faults.contains(&another) {
                faults.push(another);
            }
        }
        let mut reaction = None;
        let members = match self.mix {
            FaultMix::All => MEMBERSHIP_PERCENT,
            FaultMix::Members => 100,
            _ => 0,
        };
        if members > 0 && self.rng.chance(members) {
            let host = self.victim(leader);
            match (self.rng.range(0..=19), state.spare) {
                // Only founders can be recovered, because the others must find the host in their
                // configuration.
                (0, _) if state.healthy && host < self.hosts => {
                    faults.retain(Fault::is_partition);
                    reaction = Some(Fault::Recover(host));
                }
                (15..=17, _) if state.healthy && self.members.contains(&self.twin_of) => {
                    // Often the old machine is in solo mode.
                    if self.rng.chance(60) {
                        faults.insert(0, Fault::Isolate(self.twin_of));
                    }
                    reaction = Some(Fault::Replace(self.rng.range(0..=3000)));
                }
                (18..=19, _) if state.healthy && self.members.contains(&self.twin_of) => {
                    if self.rng.chance(40) {
                        faults.insert(0, Fault::Isolate(self.twin_of));
                    }
                    faults.insert(0, Fault::Clone);
                }
                (1..=3, Some(spare)) => faults.insert(0, Fault::Add(spare)),
                (1..=5, _) if !state.is_fragile => {
                    // Prefer to remove a host that appears dead.
                    let removed = match faults.iter().find_map(Fault::dead_host) {
                        Some(dead) if self.rng.chance(80) => dead,
                        _ => host,
                    };
                    reaction = Some(Fault::Remove(removed));
                }
                (10..=12, _) if state.healthy => faults.insert(0, Fault::Rollback(host)),
                (13..=14, _) if state.healthy => {
                    let mut moved = self.members.clone();
                    moved.retain(|other| *other == host || self.rng.chance(60));
                    faults.insert(0, Fault::Readdress(moved));
                }
                _ if !state.is_fragile => faults.insert(0, Fault::Wipe(host)),
                _ => {}
            }
            if faults.len() > 1 && self.rng.chance(30) {
                faults.truncate(1);
            }
        }
        // Only `members add` and `members remove` go with a move. The other changes lose a disk.
        let is_plain =
            |fault: &Fault| !fault.needs_recovery() && !matches!(fault, Fault::Readdress(_));
        if matches!(self.mix, FaultMix::All | FaultMix::Members | FaultMix::Partitions)
            && state.healthy
            && faults.iter().all(is_plain)
            && matches!(reaction, None | Some(Fault::Remove(_)))
            && self.rng.chance(MOVE_PERCENT)
        {
            let moving = self.moving(leader, reaction.is_some());
            if self.rng.chance(30) && !matches!(faults[0], Fault::Add(_)) {
                faults.clear();
            }
            faults.push(moving);
        }
        let duration = self.duration();
        Episode { faults, duration, reaction }
    }

    /// Lets some members move. Nodes use no broadcast, so one member that stays in the cluster must
    /// be at an address that the others know.
    fn moving(&mut self, leader: usize, has_removal: bool) -> Fault {
        let first = self.victim(leader);
        let mut moved = vec![first];
        moved.extend(self.members.iter().filter(|host| **host != first && self.rng.chance(60)));
        if moved.len() > 1 && self.rng.chance(60) {
            return Fault::Rotate(moved);
        }
        let staying = if has_removal { 2 } else { 1 };
        moved.truncate(self.members.len() - staying);
        Fault::Move(moved)
    }

    /// Makes the leader briefly unreachable, usually while all disks are slow.
    fn brief_outage(&mut self, leader: usize) -> Episode {
        let outage = if self.rng.chance(50) { Fault::Freeze } else { Fault::Isolate };
        let mut faults = Vec::new();
        if self.rng.chance(80) {
            faults.push(Fault::SlowDisks(self.rng.range(200..=800)));
        }
        faults.push(outage(leader));
        Episode { faults, duration: self.millis(150, 500), reaction: None }
    }

    fn duration(&mut self) -> Duration {
        let solo_after = self.solo_after.iter().flatten().max().copied();
        let long = if self.mix == FaultMix::Solo { 100 } else { LONG_EPISODE_PERCENT };
        match solo_after {
            _ if self.members.len() > VOTERS_MAX && self.rng.chance(ABSENCE_PERCENT) => {
                self.millis(6000, 10_000)
            }
            // Long enough to trigger solo mode.
            Some(solo_after) if self.rng.chance(long) => solo_after + self.millis(0, 3000),
            _ if self.rng.chance(30) => self.millis(10, 300),
            _ => self.millis(300, 5000),
        }
    }

    fn fault(&mut self, leader: usize) -> Fault {
        let host = self.victim(leader);
        let other = self.other(host);
        let all = 0..=25;
        let kind = match self.mix {
            FaultMix::All | FaultMix::BriefOutages => self.rng.range(all),
            FaultMix::Power => *self.rng.pick(&[2, 3, 3, 15, 15]),
            FaultMix::Solo => *self.rng.pick(&[6, 7, 8, 9, 9, 10, 10, 11]),
            FaultMix::Partitions => *self.rng.pick(&[4, 4, 5, 6, 7, 8, 9, 10, 11, 22, 23]),
            FaultMix::Members => *self.rng.pick(&[0, 1, 1, 2, 4, 9, 9, 10, 14]),
            FaultMix::Snapshots => *self.rng.pick(&[1, 2, 9]),
        };
        match kind {
            0 => Fault::Stop(host),
            1 => Fault::Kill(host),
            2 => Fault::PowerOff(host),
            3 => Fault::PowerOffAll,
            4 | 18 => Fault::Freeze(host),
            5 => Fault::BlockOneWay(host, other),
            6 => Fault::BlockBoth(host, other),
            7 => Fault::BlockInbound(host),
            8 => Fault::BlockOutbound(host),
            9 => Fault::Isolate(host),
            10 => Fault::Split(host, self.rng.range(1..=self.hosts as u64 - 1) as usize),
            11 => Fault::Bridge(host),
            12 => Fault::Delay(self.rng.range(2..=60)),
            13 => Fault::Loss(self.rng.range(1..=20)),
            14 => Fault::SlowDisk(host, self.rng.range(20..=800)),
            15 => Fault::SlowDisks(self.rng.range(5..=100)),
            16 => Fault::StuckDisk(host),
            17 => Fault::FailingDisk(host),
            21 => Fault::Resets(self.rng.range(1..=30)),
            22 => Fault::DropLarge(host, None),
            23 => Fault::DropLarge(host, Some(other)),
            24 => Fault::Jitter(self.rng.range(5..=100)),
            25 => Fault::Bandwidth(*self.rng.pick(&[256, 1000, 8000])),
            19 => Fault::ClockJump(host, self.rng.range(0..=7_200_000) as i64 - 3_600_000),
            _ => Fault::KillAll,
        }
    }
}

/// Picks each host's `solo_after`: never, the minimum or the default. Hosts may differ, because the
/// setting is per node.
fn solo_after(rng: &mut Rng, hosts: usize, mix: FaultMix) -> Vec<Option<Duration>> {
    let min = Some(SOLO_AFTER_MIN);
    let default = Some(TimingPreset::Lan.solo_after());
    let all = match mix {
        FaultMix::Solo => min,
        _ => *rng.pick(&[None, min, min, default]),
    };
    if rng.chance(75) {
        return vec![all; hosts];
    }
    (0..hosts).map(|_| *rng.pick(&[all, min, default])).collect()
}
