//! Watches the cluster during a load: who leads, since when, and how often the leader changes.

use std::time::Duration;

use super::meter::Meter;
use crate::api::cluster::ClusterStatus;
use crate::clock::{self, Instant};
use crate::tools::client::{Client, Stop};

/// How often to ask for statuses. A change of leader is seen up to this much too late.
const INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of a status request.
const WITHIN: Duration = Duration::from_secs(1);
/// At most this many leader changes are listed. Later ones only count as elections.
const CHANGES_MAX: usize = 1000;

/// A node became leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderChange {
    /// When the monitor first saw it.
    pub at: Instant,
    pub leader: String,
    pub term: u64,
}

/// Polls every server's status, and keeps what it has learned.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Monitor {
    /// The node name of each server, in the order of the servers. `None` if unknown.
    pub names: Vec<Option<String>>,
    pub first_term: Option<u64>,
    pub last_term: Option<u64>,
    pub leader: Option<String>,
    leader_term: Option<u64>,
    /// All changes of leader. The first leader that was seen is not a change.
    pub changes: Vec<LeaderChange>,
}

impl Monitor {
    /// Asks every server once.
    pub fn poll(&mut self, client: &Client) {
        let statuses: Vec<_> = client.statuses(WITHIN).into_iter().map(Result::ok).collect();
        self.take_in(&statuses, clock::now());
    }

    /// Polls until `stop` trips, and tells `meter` who leads. Run it in its own thread.
    pub fn watch(&mut self, client: &Client, meter: &Meter, stop: &Stop) {
        while !stop.wait(INTERVAL) {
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

    /// Learns from the status of each server, in the order of the servers. `None` means that the
    /// server did not answer.
    fn take_in(&mut self, statuses: &[Option<ClusterStatus>], at: Instant) {
        self.names.resize(statuses.len(), None);
        for (name, status) in self.names.iter_mut().zip(statuses) {
            if let Some(node) = status.as_ref().and_then(|status| status.node.as_ref()) {
                *name = Some(node.to_string());
            }
        }
        let said = || statuses.iter().flatten();
        // If nodes name different leaders, the one with the later term is right.
        let latest = said().filter(|status| status.leader_id.is_some()).max_by_key(|s| s.term);
        if let Some((status, leader)) = latest.and_then(|s| Some((s, s.leader_id.as_ref()?))) {
            self.leads(leader.as_str(), status.term, at);
        }
        if let Some(term) = said().map(|status| status.term).max() {
            self.first_term.get_or_insert(term);
            self.last_term = self.last_term.max(Some(term));
        }
    }

    fn leads(&mut self, leader: &str, term: u64, at: Instant) {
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
    fn elections_are_rises_of_the_highest_term() {
        let now = clock::now();
        let mut learned = Monitor::default();
        learned.take_in(&[status("n1", "n1", 3), None], now);
        learned.take_in(&[None, status("n2", "n2", 4)], now);
        learned.take_in(&[status("n1", "n1", 3), status("n2", "n2", 4)], now);
        assert_eq!(learned.elections(), 1);
        assert_eq!(learned.leader.as_deref(), Some("n2"));
        assert_eq!(learned.names, [Some("n1".to_owned()), Some("n2".to_owned())]);
        let change = LeaderChange { at: now, leader: "n2".into(), term: 4 };
        assert_eq!(learned.changes, [change]);
        assert_eq!(Monitor::default().elections(), 0);
    }

    #[test]
    fn node_that_is_elected_again_is_a_change_of_leader() {
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut learned = Monitor::default();
        learned.take_in(&[status("n1", "n1", 3)], start);
        // First the monitor sees the candidacy, and later a report from the old term.
        learned.take_in(&[status("n1", "", 4)], at(100));
        learned.take_in(&[status("n1", "n1", 4)], at(200));
        learned.take_in(&[status("n2", "n1", 3)], at(300));
        let changes: Vec<Instant> = learned.changes.iter().map(|change| change.at).collect();
        assert_eq!((changes, learned.elections()), (vec![at(200)], 1));
    }
}
