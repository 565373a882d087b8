//! Checks that a voter breaks a leader's lease only on its own evidence. A voter that hears the
//! leader, and does not consider it dead, must not vote for anyone else.

use std::collections::BTreeMap;
use std::time::Duration;

use stegcluster::clock::{self, Instant};
use stegcluster::config::Timings;
use stegcluster::ident::{RaftId, Term};
use stegcluster::sim::hooks;

/// The last write of a slow disk ends within this time.
const CATCH_UP: Duration = Duration::from_secs(1);

/// Checks the votes that were granted.
#[derive(Default)]
pub struct Evidence {
    pub granted: u32,
    /// True if a disk is slow. Its node may not have read the leader's latest messages yet.
    slow: bool,
    /// When all disks became fast again.
    mended: Option<Instant>,
    /// The newest term in which each voter voted.
    voted: BTreeMap<RaftId, Term>,
}

impl Evidence {
    pub fn disks_are_slow(&mut self, slow: bool) {
        self.slow = slow;
        self.mended = Some(clock::now());
    }

    /// Checks the votes that were granted since the last call.
    pub fn weigh_votes(&mut self) -> Option<String> {
        let mut found = None;
        for vote in hooks::granted() {
            self.granted += 1;
            let since = self.mended.map(|mended| vote.asked - mended);
            let busy = self.slow || since.is_some_and(|since| since < CATCH_UP);
            let lease = Duration::from_millis(Timings::default().election_timeout_min_ms);
            let heard = vote.heard.map(|heard| vote.asked - heard);
            let leader = vote.leader.filter(|leader| Some(*leader) != vote.voter);
            // A node that has voted in a newer term no longer has a leader. It may still be writing
            // that vote, so its own state can be older.
            let voted = self.voted.entry(vote.voter.unwrap_or_default()).or_default();
            let leader = leader.filter(|_| *voted <= vote.term);
            *voted = vote.for_term.max(*voted);
            if let (false, Some(leader), Some(heard)) = (vote.excused, leader, heard)
                && heard < lease
                && !busy
            {
                let (voter, ms) = (vote.voter.unwrap_or_default(), heard.as_millis());
                found = Some(format!(
                    "voter {voter} granted a vote against leader {leader} of term {}, which it \
                     had heard {ms} ms before and did not hold dead",
                    vote.term
                ));
            }
        }
        found
    }
}
