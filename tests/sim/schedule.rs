//! Draws a run from its seed: the number of hosts, the faults, and how long they last.

use std::time::Duration;

use stegcluster::config::{Preset, Snapshots};
use stegcluster::sim::random::Random;

use crate::faults::Fault;

/// Faults that happen together, and the time until they end.
#[derive(Debug, Clone)]
pub struct Episode {
    pub faults: Vec<Fault>,
    pub lasts: Duration,
    /// An operator's reaction to the faults, before they end.
    pub then: Option<Fault>,
}

/// The state of a run when the next episode is drawn.
#[derive(Debug, Clone, Default)]
pub struct Situation {
    pub leader: usize,
    pub members: Vec<usize>,
    /// The cluster is healthy.
    pub whole: bool,
    /// A disk was lost or a member removed, and the cluster has not fully recovered yet. It could
    /// not survive another such loss.
    pub disk_lost: bool,
    /// A host that belongs to no cluster.
    pub out: Option<usize>,
}

/// Decides which faults a run can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mix {
    All,
    /// Only power failures, on slow disks.
    Power,
    /// Only partitions and frozen processes.
    Silence,
    /// Only long partitions, so that nodes serve alone.
    Alone,
    /// Only leaders that are unreachable for a moment.
    Moments,
    /// Members are added and removed while nodes fail.
    Members,
    /// Nodes miss a part of the log. They receive snapshots on slow disks, over connections that
    /// break.
    Snapshots,
}

impl Mix {
    /// Chooses the mix for a seed. Most seeds can have any fault, some only faults of one kind.
    pub fn of(seed: u64) -> Self {
        match seed % 12 {
            0 => Self::Power,
            1 => Self::Silence,
            2 => Self::Alone,
            3 => Self::Moments,
            4 => Self::Members,
            5 => Self::Snapshots,
            _ => Self::All,
        }
    }
}

/// Number of hosts that are not members at first.
pub const SPARES: usize = 1;
/// Percentage of episodes in which a disk is lost or the members change, if the mix allows it.
const MEMBERS: u64 = 28;
/// Percentage of episodes that last until nodes begin to serve alone.
const LONG: u64 = 25;
/// Just over the longest election timeout, as the configuration requires.
const SOON: Duration = Duration::from_millis(2100);

/// The random choices for one run.
pub struct Schedule {
    random: Random,
    mix: Mix,
    /// The current members. At first these are the founders.
    members: Vec<usize>,
    pub hosts: usize,
    /// The time after which each host serves alone.
    pub solo_after: Vec<Option<Duration>>,
    pub snapshots: Snapshots,
    pub episodes: u64,
    /// If set, the last host starts only after this many milliseconds.
    pub late_ms: Option<u64>,
    /// Number of clients that write.
    pub writers: u32,
    /// Number of records that are written at once when the cluster is healthy.
    pub bulk: usize,
    /// How many of 1,000 polls are postponed.
    pub shuffle: u64,
    /// The usual maximum delay of a segment, in milliseconds.
    pub delay_ms: u64,
    /// The usual maximum time of an fsync, in milliseconds.
    pub fsync_ms: u64,
    /// How many of 1,000 segments break their connection, during the whole run.
    pub breaks: u64,
    /// Number of clients that read.
    pub readers: u32,
}

impl Schedule {
    pub fn new(seed: u64, mix: Mix) -> Self {
        let mut random = Random::new(seed ^ 0x5eed_5eed_5eed_5eed);
        let hosts = if random.chance(65) { 3 } else { 5 };
        // Every second run compacts its log often, so that nodes need snapshots.
        let snapshots = if mix == Mix::Snapshots || random.chance(50) {
            Snapshots { every_entries: 20, keep_entries: 10 }
        } else {
            Snapshots::default()
        };
        let episodes = random.within(2..=5);
        let shuffle = *random.pick(&[0, 20, 100]);
        let delay_ms = *random.pick(&[0, 1, 1, 4]);
        let solo_after = solo_after(&mut random, hosts + SPARES, mix);
        let late_ms = random.chance(15).then(|| random.within(1000..=6000));
        let writers = *random.pick(&[1, 2, 2, 2, 8]);
        let bulk = *random.pick(&[0, 0, 60, 250]);
        let readers = *random.pick(&[1, 1, 4]);
        let (fsync_ms, breaks) = match mix {
            Mix::Snapshots => (60, 20),
            _ => (2, 0),
        };
        Self {
            random,
            mix,
            members: (0..hosts).collect(),
            hosts,
            solo_after,
            snapshots,
            episodes,
            late_ms,
            writers,
            bulk,
            shuffle,
            delay_ms,
            fsync_ms,
            breaks,
            readers,
        }
    }

    pub fn millis(&mut self, shortest: u64, longest: u64) -> Duration {
        Duration::from_millis(self.random.within(shortest..=longest))
    }

    pub fn chance(&mut self, percent: u64) -> bool {
        self.random.chance(percent)
    }

    /// Returns the leader in half of all cases, else a random host.
    fn victim(&mut self, leader: usize) -> usize {
        if self.random.chance(50) { leader } else { self.other(usize::MAX) }
    }

    /// Returns a random host other than `not`.
    fn other(&mut self, not: usize) -> usize {
        loop {
            let host = *self.random.pick(&self.members);
            if host != not {
                return host;
            }
        }
    }

    /// Draws the next faults.
    pub fn episode(&mut self, now: Situation) -> Episode {
        let leader = now.leader;
        if self.mix == Mix::Moments {
            return self.moment(leader);
        }
        self.members = now.members;
        let mut faults = vec![self.fault(leader)];
        while faults.len() < 3 && self.random.chance(35) {
            let another = self.fault(leader);
            if !faults.contains(&another) {
                faults.push(another);
            }
        }
        let mut then = None;
        let members = match self.mix {
            Mix::All => MEMBERS,
            Mix::Members => 100,
            _ => 0,
        };
        if members > 0 && self.random.chance(members) {
            let host = self.victim(leader);
            match (self.random.within(0..=14), now.out) {
                // Only founders can be recovered, because the others must find the host in their
                // configuration.
                (0, _) if now.whole && host < self.hosts => faults = vec![Fault::Recover(host)],
                (1..=3, Some(out)) => faults.insert(0, Fault::Add(out)),
                (1..=5, _) if !now.disk_lost => {
                    // Usually remove a host that looks dead.
                    let dead = faults.iter().find_map(Fault::dead);
                    let dead = dead.filter(|_| self.random.chance(80));
                    then = Some(Fault::Remove(dead.unwrap_or(host)));
                }
                (10..=12, _) if now.whole => faults.insert(0, Fault::Rollback(host)),
                (13..=14, _) if now.whole => {
                    let mut moved = self.members.clone();
                    moved.retain(|other| *other == host || self.random.chance(60));
                    faults.insert(0, Fault::Move(moved));
                }
                _ if !now.disk_lost => faults.insert(0, Fault::Wipe(host)),
                _ => {}
            }
            if faults.len() > 1 && self.random.chance(30) {
                faults.truncate(1);
            }
        }
        let lasts = self.duration();
        Episode { faults, lasts, then }
    }

    /// Makes the leader unreachable for a moment. In half of all cases, all disks are slow
    /// meanwhile.
    fn moment(&mut self, leader: usize) -> Episode {
        let away = if self.random.chance(50) { Fault::Freeze } else { Fault::Isolate };
        let slow = self.random.chance(80).then(|| Fault::SlowDisks(self.random.within(200..=800)));
        let faults = slow.into_iter().chain([away(leader)]).collect();
        Episode { faults, lasts: self.millis(150, 500), then: None }
    }

    fn duration(&mut self) -> Duration {
        let patience = self.solo_after.iter().flatten().max().copied();
        let long = if self.mix == Mix::Alone { 100 } else { LONG };
        match patience {
            // Long enough that some nodes serve alone.
            Some(patience) if self.random.chance(long) => patience + self.millis(0, 3000),
            _ if self.random.chance(30) => self.millis(10, 300),
            _ => self.millis(300, 5000),
        }
    }

    fn fault(&mut self, leader: usize) -> Fault {
        let host = self.victim(leader);
        let other = self.other(host);
        let all = 0..=23;
        let kind = match self.mix {
            Mix::All | Mix::Moments => self.random.within(all),
            Mix::Power => *self.random.pick(&[2, 3, 3, 15, 15]),
            Mix::Alone => *self.random.pick(&[6, 7, 8, 9, 9, 10, 10, 11]),
            Mix::Silence => *self.random.pick(&[4, 4, 5, 6, 7, 8, 9, 10, 11, 22, 23]),
            Mix::Members => *self.random.pick(&[0, 1, 1, 2, 4, 9, 9, 14]),
            Mix::Snapshots => *self.random.pick(&[1, 2, 9]),
        };
        match kind {
            0 => Fault::Stop(host),
            1 => Fault::Kill(host),
            2 => Fault::PowerOff(host),
            3 => Fault::PowerOffAll,
            4 | 18 => Fault::Freeze(host),
            5 => Fault::Cut(host, other),
            6 => Fault::CutBoth(host, other),
            7 => Fault::Deaf(host),
            8 => Fault::Mute(host),
            9 => Fault::Isolate(host),
            10 => Fault::Split(host, self.random.within(1..=self.hosts as u64 - 1) as usize),
            11 => Fault::Bridge(host),
            12 => Fault::Delay(self.random.within(2..=60)),
            13 => Fault::Loss(self.random.within(1..=20)),
            14 => Fault::SlowDisk(host, self.random.within(20..=800)),
            15 => Fault::SlowDisks(self.random.within(5..=100)),
            16 => Fault::StuckDisk(host),
            17 => Fault::FailingDisk(host),
            21 => Fault::Breaks(self.random.within(1..=30)),
            22 => Fault::DropLarge(host, None),
            23 => Fault::DropLarge(host, Some(other)),
            19 => Fault::Clock(host, self.random.within(0..=7_200_000) as i64 - 3_600_000),
            _ => Fault::KillAll,
        }
    }
}

/// Draws for each host when it serves alone: never, soon, or after the default time. Hosts may
/// differ, because operators can configure them differently.
fn solo_after(random: &mut Random, hosts: usize, mix: Mix) -> Vec<Option<Duration>> {
    let soon = Some(SOON);
    let default = Some(Preset::Lan.solo_after());
    let all = match mix {
        Mix::Alone => soon,
        _ => *random.pick(&[None, soon, soon, default]),
    };
    if random.chance(75) {
        return vec![all; hosts];
    }
    (0..hosts).map(|_| *random.pick(&[all, soon, default])).collect()
}
