//! Checks the leader lease: a voter with recent contact to the leader must not vote for another
//! node, unless its own failure detector suspects the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use stegcluster_api::ident::{RaftId, Term};
use stegcluster_config::Timings;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::sim::hooks;

/// Maximum duration of a write on a slow disk.
const SLOW_WRITE_MAX: Duration = Duration::from_secs(1);

/// Checks the votes that were granted.
#[derive(Default)]
pub struct LeaseChecker {
    pub granted: u32,
    /// True if a disk is slow. Its node may not have read the leader's latest messages yet.
    slow: bool,
    /// When all disks became fast again.
    repaired_at: Option<Instant>,
    /// The newest term in which each voter voted.
    voted: BTreeMap<RaftId, Term>,
}

impl LeaseChecker {
    pub fn set_slow_disks(&mut self, slow: bool) {
        self.slow = slow;
        self.repaired_at = Some(clock::now());
    }

    /// Checks the votes that were granted since the last call.
    pub fn check_votes(&mut self) -> Option<String> {
        let mut violation = None;
        for vote in hooks::take_granted() {
            self.granted += 1;
            let since = self.repaired_at.map(|repaired_at| vote.requested_at - repaired_at);
            let busy = self.slow || since.is_some_and(|since| since < SLOW_WRITE_MAX);
            let lease = Duration::from_millis(Timings::default().election_timeout_min_ms);
            let silence = vote.last_contact.map(|silence| vote.requested_at - silence);
            // The lease protects a leader against other nodes. A leader that campaigns again has
            // given up its old term.
            let leader = vote
                .leader
                .filter(|leader| Some(*leader) != vote.voter && *leader != vote.candidate);
            // A vote in a newer term ends the lease. `vote.term` can lag behind while that vote is
            // being persisted.
            let voted = self.voted.entry(vote.voter.unwrap_or_default()).or_default();
            let leader = if *voted <= vote.term { leader } else { None };
            *voted = vote.for_term.max(*voted);
            if let (false, Some(leader), Some(silence)) = (vote.lease_waived, leader, silence)
                && silence < lease
                && !busy
            {
                let voter = vote.voter.unwrap_or_default();
                let ms = silence.as_millis();
                violation = Some(format!(
                    "voter {voter} granted a vote to {} against leader {leader} of term {}, which \
                     it had heard from {ms} ms earlier and did not suspect",
                    vote.candidate, vote.term
                ));
            }
        }
        violation
    }
}
