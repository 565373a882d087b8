//! Checks Raft's election safety: each term has at most one leader.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use stegcluster_analysis::timeline::elections;
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::failover::AlignedHistory;

/// The leaders that nodes have reported for each term.
#[derive(Debug, Default)]
pub(super) struct LeaderHistory {
    by_term: Mutex<BTreeMap<u64, BTreeSet<String>>>,
}

impl LeaderHistory {
    fn record(&self, term: u64, leader: &str) {
        self.by_term.lock().entry(term).or_default().insert(leader.to_owned());
    }

    /// Records the leader reported in `status`.
    pub fn record_status(&self, status: &ClusterStatus) {
        if let Some(leader) = &status.leader_id {
            self.record(status.term, leader.as_str());
        }
    }

    /// Records the leaders that `histories` name.
    pub fn record_histories(&self, histories: &[AlignedHistory]) {
        // One at a time, so that two leaders of one term both count.
        for (term, leader) in histories.chunks(1).flat_map(elections) {
            self.record(term, leader.as_str());
        }
    }

    /// Returns how many terms after `term` had a leader.
    pub fn leaders_after(&self, term: u64) -> u64 {
        self.by_term.lock().keys().filter(|later| **later > term).count() as u64
    }

    /// Returns how many terms between `term` and that of the last leader had no leader.
    pub fn repeated_votes_after(&self, term: u64) -> u64 {
        let last_term = self.by_term.lock().last_key_value().map_or(term, |(last, _)| *last);
        last_term.saturating_sub(term) - self.leaders_after(term)
    }

    /// Returns the number of terms that had a leader.
    pub fn terms(&self) -> u64 {
        self.by_term.lock().len() as u64
    }

    /// Returns a message for each term that had more than one leader.
    pub fn conflicts(&self) -> Vec<String> {
        let by_term = self.by_term.lock();
        let conflicts = by_term.iter().filter(|(_, leaders)| leaders.len() > 1);
        let message = |(term, leaders): (&u64, &BTreeSet<String>)| {
            let leaders: Vec<&str> = leaders.iter().map(String::as_str).collect();
            format!("term {term} had {} leaders: {}", leaders.len(), leaders.join(", "))
        };
        conflicts.map(message).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(term: u64, leader: Option<&str>) -> ClusterStatus {
        let leader_id = leader.and_then(|leader| leader.parse().ok());
        ClusterStatus { term, leader_id, ..ClusterStatus::default() }
    }

    #[test]
    fn detects_two_leaders_in_one_term() {
        let leaders = LeaderHistory::default();
        for (term, leader) in [(1, Some("n1")), (2, None), (2, Some("n2")), (2, Some("n2"))] {
            leaders.record_status(&status(term, leader));
        }
        assert_eq!(leaders.conflicts(), Vec::<String>::new());
        assert_eq!((leaders.leaders_after(1), leaders.repeated_votes_after(1)), (1, 0));
        leaders.record_status(&status(5, Some("n1")));
        assert_eq!((leaders.leaders_after(1), leaders.repeated_votes_after(1)), (2, 2));
        leaders.record_status(&status(2, Some("n3")));
        assert_eq!(leaders.conflicts(), ["term 2 had 2 leaders: n2, n3"]);
    }
}
