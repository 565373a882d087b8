//! Defines the cluster's health, from the leader's replication progress. Does no I/O.
//!
//! A voter *replicates* while it acknowledges entries in time, its disk is healthy, and peer
//! checks pass between it and the leader. The fault tolerance is the number of replicating voters
//! minus a majority. Only mutually connected voters count, because the leader itself may fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stegcluster_api::ident::{RaftId, Term};
use stegcluster_platform::clock::Instant;

use crate::view::{ReplicationHealth, majority};

/// The replication progress of one voter, which may be the leader itself.
#[derive(Debug, Clone, Default)]
pub struct VoterProgress {
    /// The last log index that the voter acknowledged.
    pub matched: Option<u64>,
    /// The voter acknowledged a recent heartbeat, and its disk works.
    pub responsive: bool,
    /// The members that respond to this voter's peer checks.
    pub reaches: BTreeSet<RaftId>,
}

/// The leader's state at one moment.
#[derive(Debug, Clone)]
pub struct LeaderSample {
    pub last_index: u64,
    /// The commit index, once an entry of the leader's own term is committed.
    pub committed: Option<u64>,
    /// A majority acknowledged a recent heartbeat.
    pub has_lease: bool,
    /// The voters are changing, so a commit needs two majorities (joint consensus).
    pub is_joint: bool,
    pub voters: BTreeMap<RaftId, VoterProgress>,
}

/// Tracks whether a voter's match index keeps up with the leader's log, within a timeout.
#[derive(Debug)]
struct LagTracker {
    /// The leader's last index at time `since`. `None` if the voter has caught up.
    pending: Option<u64>,
    since: Instant,
    in_time: bool,
}

impl LagTracker {
    fn new(now: Instant) -> Self {
        Self { pending: None, since: now, in_time: false }
    }

    fn update(&mut self, now: Instant, index: Option<u64>, last: u64, timeout: Duration) -> bool {
        let late = now - self.since > timeout;
        match self.pending {
            _ if index >= Some(last) => (self.pending, self.in_time) = (None, true),
            None => (self.pending, self.since) = (Some(last), now),
            pending if index >= pending => {
                *self = Self { pending: Some(last), since: now, in_time: !late };
            }
            Some(_) => self.in_time &= !late,
        }
        self.in_time
    }
}

/// Tracks commit and replication progress for one leader in one term.
#[derive(Debug)]
pub struct ProgressTracker {
    leader: RaftId,
    pub term: Term,
    pub elected: Instant,
    /// How long an entry may stay unacknowledged.
    pub timeout: Duration,
    /// The commit index, and when it last advanced or equalled the last log index.
    commit: (Option<u64>, Instant),
    /// Each voter's lag, and when it last replicated.
    voters: BTreeMap<RaftId, (LagTracker, Instant)>,
}

impl ProgressTracker {
    /// Starts tracking a leader elected at `now`. An entry may stay unacknowledged for `timeout`.
    pub fn new(leader: RaftId, term: Term, timeout: Duration, now: Instant) -> Self {
        Self { leader, term, elected: now, timeout, commit: (None, now), voters: BTreeMap::new() }
    }

    /// Returns the state of replication. Call this several times per timeout.
    pub fn evaluate(&mut self, now: Instant, sample: &LeaderSample) -> ReplicationHealth {
        let LeaderSample { last_index, committed, has_lease, is_joint, voters } = sample;
        if *committed != self.commit.0 || *committed >= Some(*last_index) {
            self.commit = (*committed, now);
        }
        let commits = *has_lease && committed.is_some() && now - self.commit.1 <= self.timeout;
        let reaches = |a, b| voters.get(&a).is_some_and(|voter| voter.reaches.contains(&b));
        let linked = |a, b| a == b || (reaches(a, b) && reaches(b, a));
        let mut replicating = Vec::new();
        let mut stalled = BTreeSet::new();
        self.voters.retain(|id, _| voters.contains_key(id));
        for (&id, voter) in voters {
            let (lag, replicated) = self.voters.entry(id).or_insert((LagTracker::new(now), now));
            let in_time = lag.update(now, voter.matched, *last_index, self.timeout);
            if in_time && voter.responsive && linked(self.leader, id) {
                *replicated = now;
                replicating.push(id);
            } else if now - *replicated > self.timeout / 2 {
                stalled.insert(id);
            }
        }
        let spare = clique(replicating, linked).len().saturating_sub(majority(voters.len()));
        let can_lose = if commits && !is_joint { spare as u32 } else { 0 };
        assert!(2 * spare < voters.len().max(1), "a cluster survives the loss of a minority only");
        ReplicationHealth { term: self.term, commits, can_lose, stalled }
    }
}

/// Returns a fully connected subset of `nodes`. Greedily drops the least connected node, so the
/// clique may not be the largest.
fn clique(mut nodes: Vec<RaftId>, linked: impl Fn(RaftId, RaftId) -> bool) -> Vec<RaftId> {
    loop {
        let broken = |a: RaftId| nodes.iter().filter(|&&b| a != b && !linked(a, b)).count();
        match nodes.iter().map(|&node| (broken(node), node)).max() {
            Some((1.., worst)) => nodes.retain(|node| *node != worst),
            _ => return nodes,
        }
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_platform::clock;

    use super::*;

    /// Evaluates a leader once per second. `sample` receives the elapsed seconds.
    fn run(seconds: u64, sample: impl Fn(u64) -> LeaderSample) -> Vec<ReplicationHealth> {
        let start = clock::now();
        let mut progress = ProgressTracker::new(RaftId(0), Term(1), Duration::from_secs(2), start);
        let at = |second| start + Duration::from_secs(second);
        (0..seconds).map(|second| progress.evaluate(at(second), &sample(second))).collect()
    }

    /// Returns a sample of healthy voters. `matched` is in descending order, leader first.
    fn sample(matched: &[u64]) -> LeaderSample {
        let ids = || (0..matched.len() as u64).map(RaftId);
        let voter = |&index| VoterProgress {
            matched: Some(index),
            responsive: true,
            reaches: ids().collect(),
        };
        LeaderSample {
            last_index: matched[0],
            committed: Some(matched[matched.len() / 2]),
            has_lease: true,
            is_joint: false,
            voters: ids().zip(matched.iter().map(voter)).collect(),
        }
    }

    #[test]
    fn a_voter_that_only_acknowledges_heartbeats_stops_counting() {
        let states = run(7, |second| sample(&[5 + second, 5 + second, 5]));
        assert_eq!((states[0].can_lose, states[6].can_lose), (1, 0));
        assert!(states[6].commits && states[6].stalled == BTreeSet::from([RaftId(2)]));
    }

    #[test]
    fn a_busy_voter_counts_but_one_that_stays_far_behind_never_does() {
        let behind = |by| run(20, |second| sample(&[50 + second, 50 + second, 50 + second - by]));
        assert!(behind(1)[1..].iter().all(|state| state.can_lose == 1));
        assert!(behind(5).iter().all(|state| state.can_lose == 0));
    }

    #[test]
    fn a_leader_with_a_stuck_entry_does_not_commit_but_an_idle_one_does() {
        assert!(!run(5, |_| sample(&[6, 5, 5]))[4].commits);
        assert!(run(5, |_| sample(&[5, 5, 5]))[4].commits);
    }

    #[test]
    fn a_broken_link_between_followers_costs_one_node() {
        for (voters, can_lose) in [(3, 0), (5, 1)] {
            let mut sample = sample(&vec![5; voters]);
            sample.voters.get_mut(&RaftId(1)).unwrap().reaches.remove(&RaftId(2));
            assert_eq!(run(1, |_| sample.clone())[0].can_lose, can_lose);
        }
    }
}
