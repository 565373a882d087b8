//! Tracks the leaders and the failed nodes during a load test.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_analysis::timeline::of_election;
use stegcluster_api::cluster::{ClusterStatus, NodeMode};
use stegcluster_api::failover::Timeline;
use stegcluster_config::nodes::Endpoint;
use stegcluster_platform::clock::{self, Instant};

use crate::client::histories::HistoryCollector;
use crate::client::{Client, ClientError, StopSignal};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The nodes' histories are fetched this often, but only if there is a new leader.
const HISTORY_INTERVAL: Duration = Duration::from_secs(1);
/// At most this many leader changes are listed. Later ones only count as elections.
const CHANGES_MAX: usize = 1000;

/// A node became leader.
#[derive(Debug, Clone, PartialEq)]
pub struct LeaderChange {
    /// When the monitor first observed the new leader.
    pub seen: Instant,
    /// The new leader's name.
    pub leader: String,
    /// The term in which it leads.
    pub term: u64,
    /// The term of the leader before it.
    old_term: u64,
    /// `None` if the nodes' histories lack the failover. Its clock is that of
    /// [`LeaderMonitor::collector`].
    pub timeline: Option<Timeline>,
}

/// A node refused the monitor's connection, or responded neither to the monitor nor to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeLoss {
    /// When the first request without a response was sent.
    pub at: Instant,
    /// The node's name.
    pub node: String,
}

/// What the monitor knows of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Liveness {
    Responding,
    /// The requests since this time have failed. The load may only have filled the network.
    Silent(Instant),
    Lost,
}

/// Tracks node names, terms and leaders by polling every server's status.
#[derive(Debug, Clone, Default)]
pub struct LeaderMonitor {
    /// The node name of each server, in the order of the servers. `None` if unknown.
    names: Vec<Option<String>>,
    /// The address at which the cluster lists each server, by its index.
    addresses: BTreeMap<usize, String>,
    /// The term in the first status. `None` until a server has responded.
    pub first_term: Option<u64>,
    last_term: Option<u64>,
    leader_term: Option<u64>,
    /// All leader changes, excluding the initial leader.
    pub changes: Vec<LeaderChange>,
    /// In the order of the servers.
    liveness: Vec<Liveness>,
    /// True once a node was seen in solo mode.
    pub has_seen_solo: bool,
    /// At most `CHANGES_MAX`.
    pub losses: Vec<NodeLoss>,
    /// Fetches the nodes' histories, and provides the clock of the timelines.
    pub collector: HistoryCollector,
}

impl LeaderMonitor {
    /// Polls every server once.
    pub fn start(client: &Client) -> Self {
        let mut monitor = Self::new(client.servers().len());
        let statuses = client.statuses(STATUS_TIMEOUT);
        let mut statuses: Vec<(usize, ClusterStatus)> = statuses
            .into_iter()
            .enumerate()
            .filter_map(|(server, it)| Some((server, it.ok()?)))
            .collect();
        // A node that is behind must not make the present leader look new.
        statuses.sort_by_key(|(_, status)| std::cmp::Reverse(status.term));
        for (server, status) in &statuses {
            monitor.observe(*server, Ok(status), clock::now());
        }
        monitor
    }

    fn new(servers: usize) -> Self {
        Self {
            names: vec![None; servers],
            liveness: vec![Liveness::Lost; servers],
            ..Self::default()
        }
    }

    /// Polls until `stop` is triggered. Each server has a thread, so
    /// that a silent one delays no other.
    pub fn watch(self, client: &Client, stop: &StopSignal) -> Self {
        let mut collector = self.collector.clone();
        let monitor = Mutex::new(self);
        let mut timed = 0;
        std::thread::scope(|scope| {
            for (index, server) in client.servers().iter().enumerate() {
                let monitor = &monitor;
                scope.spawn(move || {
                    let mut is_last = false;
                    while !is_last {
                        is_last = stop.wait(POLL_INTERVAL);
                        let sent = clock::now();
                        let status = client.status(server, STATUS_TIMEOUT);
                        monitor.lock().observe(index, status.as_ref(), sent);
                    }
                });
            }
            while !stop.wait(HISTORY_INTERVAL) {
                if monitor.lock().changes.len() > timed {
                    timed = add_timelines(&monitor, &mut collector, client, timed);
                }
            }
        });
        add_timelines(&monitor, &mut collector, client, timed);
        monitor.into_inner()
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

    /// Returns the address at which the cluster lists the node, or else the one that `client` uses.
    pub fn address(&self, client: &Client, server: usize) -> String {
        let known = self.addresses.get(&server).cloned();
        known.unwrap_or_else(|| client.servers().nth(server).address().to_owned())
    }

    /// Takes the `status` that `server` has just returned for a request that was sent at `sent`.
    fn observe(
        &mut self,
        server: usize,
        status: Result<&ClusterStatus, &ClientError>,
        sent: Instant,
    ) {
        let status = match status {
            Ok(status) => status,
            Err(error) => {
                if self.liveness[server] == Liveness::Responding {
                    self.liveness[server] = Liveness::Silent(sent);
                }
                if error.is_unreachable() && !error.is_timeout() {
                    self.confirm_loss(server);
                }
                return;
            }
        };
        self.liveness[server] = Liveness::Responding;
        self.has_seen_solo |=
            status.nodes.iter().any(|it| it.responds && it.mode == NodeMode::Solo);
        for down in status.nodes.iter().filter(|node| !node.responds) {
            let is_down = |name: &Option<String>| name.as_deref() == Some(down.id.as_str());
            if let Some(server) = self.names.iter().position(is_down) {
                self.confirm_loss(server);
            }
        }
        if let Some(node) = &status.node {
            self.names[server] = Some(node.to_string());
        }
        if let Some(own) = status.own() {
            let endpoint = Endpoint { host: own.ip.clone(), port: own.http_port };
            self.addresses.insert(server, endpoint.to_string());
        }
        if let Some(leader) = &status.leader_id {
            self.record_leader(leader.as_str(), status.term);
        }
        self.first_term.get_or_insert(status.term);
        self.last_term = self.last_term.max(Some(status.term));
    }

    /// Lists `server` as lost, if it is silent.
    fn confirm_loss(&mut self, server: usize) {
        if let (Liveness::Silent(at), Some(node)) = (self.liveness[server], &self.names[server])
            && self.losses.len() < CHANGES_MAX
        {
            self.liveness[server] = Liveness::Lost;
            self.losses.push(NodeLoss { at, node: node.clone() });
        }
    }

    fn record_leader(&mut self, leader: &str, term: u64) {
        match self.leader_term {
            // A term has only one leader, so a second report about the same term is not a new
            // change.
            Some(known) if term <= known => return,
            Some(old_term) if self.changes.len() < CHANGES_MAX => {
                let leader = leader.to_owned();
                self.changes.push(LeaderChange {
                    seen: clock::now(),
                    leader,
                    term,
                    old_term,
                    timeline: None,
                });
            }
            Some(_) | None => {}
        }
        self.leader_term = Some(term);
    }
}

/// Makes the timelines of the leader changes after the first `timed`, and returns the number of
/// all. Also renews the one before those, whose old leader may have returned since.
fn add_timelines(
    monitor: &Mutex<LeaderMonitor>,
    collector: &mut HistoryCollector,
    client: &Client,
    timed: usize,
) -> usize {
    let pending = timed.saturating_sub(1)..monitor.lock().changes.len();
    let Some(first_term) = monitor.lock().changes[pending.clone()].first().map(|it| it.old_term)
    else {
        return timed;
    };
    collector.collect(client, first_term);
    for change in &mut monitor.lock().changes[pending.clone()] {
        change.timeline =
            of_election(change.term, collector.histories()).or(change.timeline.take());
    }
    pending.end
}

#[cfg(test)]
mod tests {
    use stegcluster_api::cluster::NodeStatus;

    use super::*;
    use crate::client::TransportError;

    fn status(node: &str, leader: &str, term: u64) -> ClusterStatus {
        ClusterStatus {
            node: node.parse().ok(),
            leader_id: leader.parse().ok(),
            term,
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn each_new_term_is_an_election_and_a_stale_status_is_none() {
        let mut monitor = LeaderMonitor::new(2);
        for (server, node, leader, term) in [
            (0, "n1", "n1", 3),
            (1, "n2", "", 4),
            (1, "n2", "n2", 4),
            (0, "n1", "n1", 3),
            (1, "n2", "n2", 6),
        ] {
            monitor.observe(server, Ok(&status(node, leader, term)), clock::now());
        }
        assert_eq!(monitor.elections(), 3);
        assert_eq!(monitor.names, [Some("n1".to_owned()), Some("n2".to_owned())]);
        let changes: Vec<(&str, u64)> =
            monitor.changes.iter().map(|it| (it.leader.as_str(), it.term)).collect();
        assert_eq!(changes, [("n2", 4), ("n2", 6)]);
    }

    #[test]
    fn timeout_blames_a_node_only_if_a_peer_misses_it_too() {
        let now = clock::now();
        let slow =
            ClientError::NotSent { server: String::new(), cause: TransportError::ConnectTimeout };
        let mut monitor = LeaderMonitor::new(2);
        monitor.observe(0, Ok(&status("n1", "n2", 1)), now);
        monitor.observe(0, Err(&slow), now);
        for (responds, losses) in [(true, 0), (false, 1)] {
            let nodes =
                vec![NodeStatus { responds, ..NodeStatus::unknown("n1".parse().unwrap(), "", "") }];
            monitor.observe(1, Ok(&ClusterStatus { nodes, ..status("n2", "n2", 1) }), now);
            assert_eq!(monitor.losses.len(), losses);
        }
    }

    #[test]
    fn node_that_stops_responding_is_listed_once_with_the_time_of_the_request() {
        let up = status("n1", "n1", 1);
        let start = clock::now();
        let mut monitor = LeaderMonitor::new(1);
        let down = &ClientError::NotSent { server: String::new(), cause: TransportError::Refused };
        for (poll, status) in (0..).zip([Err(down), Ok(&up), Err(down), Err(down), Ok(&up)]) {
            monitor.observe(0, status, start + POLL_INTERVAL * poll);
        }
        assert_eq!(monitor.losses, [NodeLoss { at: start + POLL_INTERVAL * 2, node: "n1".into() }]);
    }
}
