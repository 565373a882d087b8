//! Tracks leader changes during a load test.

use std::time::Duration;

use stegcluster_api::cluster::ClusterStatus;
use stegcluster_platform::clock::{self, Instant};

use super::meter::LoadMeter;
use crate::client::{Client, StopSignal};

/// Status poll interval, which is also the time resolution of leader changes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// At most this many leader changes are listed. Later ones only count as elections.
const CHANGES_MAX: usize = 1000;

/// A node became leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderChange {
    /// When the monitor first observed the new leader.
    pub at: Instant,
    pub leader: String,
    pub term: u64,
}

/// A node stopped responding to the monitor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeLoss {
    pub at: Instant,
    pub node: String,
}

/// Tracks node names, terms and leaders by polling every server's status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaderMonitor {
    /// The node name of each server, in the order of the servers. `None` if unknown.
    pub names: Vec<Option<String>>,
    pub first_term: Option<u64>,
    pub last_term: Option<u64>,
    pub leader: Option<String>,
    leader_term: Option<u64>,
    /// All leader changes, excluding the initial leader.
    pub changes: Vec<LeaderChange>,
    /// Whether each server responded to the last poll.
    responding: Vec<bool>,
    /// At most `CHANGES_MAX`.
    pub losses: Vec<NodeLoss>,
}

impl LeaderMonitor {
    /// Polls every server once.
    pub fn poll(&mut self, client: &Client) {
        let statuses: Vec<_> =
            client.statuses(STATUS_TIMEOUT).into_iter().map(Result::ok).collect();
        self.observe(&statuses, clock::now());
    }

    /// Polls and reports the leader to `meter`. Blocks until `stop` is triggered.
    pub fn watch(&mut self, client: &Client, meter: &LoadMeter, stop: &StopSignal) {
        while !stop.wait(POLL_INTERVAL) {
            self.poll(client);
            meter.set_leader(self.leader.clone());
        }
    }

    /// Returns the number of elections. Each new term counts as one election.
    pub fn elections(&self) -> u64 {
        self.last_term.unwrap_or(0).saturating_sub(self.first_term.unwrap_or(0))
    }

    /// Returns the node's name, or its address if the name is unknown.
    pub fn name(&self, client: &Client, server: usize) -> String {
        let known = self.names.get(server).cloned().flatten();
        known.unwrap_or_else(|| client.servers().nth(server).address().to_owned())
    }

    /// Updates the monitor from `statuses`, in server order. Unresponsive servers are `None`.
    fn observe(&mut self, statuses: &[Option<ClusterStatus>], at: Instant) {
        self.names.resize(statuses.len(), None);
        for (name, status) in self.names.iter_mut().zip(statuses) {
            if let Some(node) = status.as_ref().and_then(|status| status.node.as_ref()) {
                *name = Some(node.to_string());
            }
        }
        for ((responded, status), name) in self.responding.iter().zip(statuses).zip(&self.names) {
            if let (true, None, Some(node)) = (responded, status, name)
                && self.losses.len() < CHANGES_MAX
            {
                self.losses.push(NodeLoss { at, node: node.clone() });
            }
        }
        self.responding = statuses.iter().map(Option::is_some).collect();
        let responses = || statuses.iter().flatten();
        // If nodes report different leaders, the highest term wins.
        let latest = responses().filter(|status| status.leader_id.is_some()).max_by_key(|s| s.term);
        if let Some((status, leader)) = latest.and_then(|s| Some((s, s.leader_id.as_ref()?))) {
            self.record_leader(leader.as_str(), status.term, at);
        }
        if let Some(term) = responses().map(|status| status.term).max() {
            self.first_term.get_or_insert(term);
            self.last_term = self.last_term.max(Some(term));
        }
    }

    fn record_leader(&mut self, leader: &str, term: u64, at: Instant) {
        // A term has only one leader, so a second report about the same term is not a new change.
        if self.leader_term.is_some_and(|known| term <= known) {
            return;
        }
        if self.leader_term.is_some() && self.changes.len() < CHANGES_MAX {
            self.changes.push(LeaderChange { at, leader: leader.to_owned(), term });
        }
        self.leader = Some(leader.to_owned());
        self.leader_term = Some(term);
        self.first_term.get_or_insert(term);
        self.last_term = self.last_term.max(Some(term));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(node: &str, leader: &str, term: u64) -> Option<ClusterStatus> {
        Some(ClusterStatus {
            node: node.parse().ok(),
            leader_id: leader.parse().ok(),
            term,
            ..ClusterStatus::default()
        })
    }

    #[test]
    fn each_new_term_counts_as_an_election() {
        let now = clock::now();
        let mut monitor = LeaderMonitor::default();
        monitor.observe(&[status("n1", "n1", 3), None], now);
        monitor.observe(&[None, status("n2", "n2", 4)], now);
        monitor.observe(&[status("n1", "n1", 3), status("n2", "n2", 4)], now);
        assert_eq!(monitor.elections(), 1);
        assert_eq!(monitor.leader.as_deref(), Some("n2"));
        assert_eq!(monitor.names, [Some("n1".to_owned()), Some("n2".to_owned())]);
        let change = LeaderChange { at: now, leader: "n2".into(), term: 4 };
        assert_eq!(monitor.changes, [change]);
        assert_eq!(LeaderMonitor::default().elections(), 0);
    }

    #[test]
    fn reelection_counts_as_a_leader_change() {
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut monitor = LeaderMonitor::default();
        monitor.observe(&[status("n1", "n1", 3)], start);
        // The monitor sees term 4 begin without a leader, and later gets a stale status.
        monitor.observe(&[status("n1", "", 4)], at(100));
        monitor.observe(&[status("n1", "n1", 4)], at(200));
        monitor.observe(&[status("n2", "n1", 3)], at(300));
        let changes: Vec<Instant> = monitor.changes.iter().map(|change| change.at).collect();
        assert_eq!((changes, monitor.elections()), (vec![at(200)], 1));
    }

    #[test]
    fn node_that_stops_responding_is_listed_once() {
        let up =
            Some(ClusterStatus { node: Some("n1".parse().unwrap()), ..ClusterStatus::default() });
        let mut monitor = LeaderMonitor::default();
        for status in [None, up.clone(), None, None, up] {
            monitor.observe(&[status], clock::now());
        }
        assert_eq!(
            monitor.losses.iter().map(|loss| loss.node.as_str()).collect::<Vec<_>>(),
            ["n1"]
        );
    }
}
