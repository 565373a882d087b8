//! Decides whether this node is a member that has caught up, and which role it shows before it
//! belongs to a cluster.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::cluster::{ClusterStatus, NodeMode, NodeStatus, Role};
use stegcluster_cluster::view::LeaderView;
use tokio::sync::watch;

/// A voter that lags by more entries has not caught up. Below this, the leader's report decides
/// whether the voter replicates in time.
const LAG_MAX: u64 = 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Tracks whether this node has applied what was committed while it was away.
#[derive(Debug, Default)]
pub struct CatchUp {
    /// The cluster's commit index when this node last returned to it as a voter.
    target: Option<u64>,
    is_reached: bool,
}

impl CatchUp {
    /// Waits until this node has applied the entries that it missed. Waits forever if it has done
    /// so before. Changes of the log position are otherwise published with a delay. Cancel-safe.
    pub async fn wait_for_target(&self, views: &watch::Sender<Arc<LeaderView>>) {
        let target = match self.target {
            Some(target) if !self.is_reached => target,
            _ => return std::future::pending().await,
        };
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if views.borrow().applied >= target {
                return;
            }
        }
    }

    /// Returns true if the node of `status` is a member that has caught up. Call this for every
    /// status.
    pub fn update(&mut self, status: &ClusterStatus) -> bool {
        let works = |own: &&NodeStatus| own.healthy && own.mode == NodeMode::Normal;
        let Some(own) = status.own().filter(works) else {
            self.target = None;
            return false;
        };
        // The lag is known only once the leader has reported its commit index.
        let leader = status.nodes.iter().find(|node| Some(&node.id) == status.leader_id.as_ref());
        if status.quorum && leader.is_some_and(|leader| leader.responds) {
            self.target.get_or_insert(own.applied + own.lag);
        }
        self.is_reached = self.target.is_some_and(|target| own.applied >= target);
        self.is_reached && own.lag <= LAG_MAX
    }
}

/// Returns the role of a node that belongs to no cluster yet. `peers` are the nodes that respond.
///
/// Of the solo nodes that wait for their cluster to form, the first by name is shown as the leader.
/// All others are candidates.
pub fn role_without_cluster<'a>(
    own: &NodeStatus,
    mut peers: impl Iterator<Item = &'a NodeStatus>,
) -> Role {
    let precedes = |peer: &NodeStatus| {
        peer.raft_id.is_some() || (peer.mode == NodeMode::Solo && peer.id < own.id)
    };
    if own.mode == NodeMode::Solo && !peers.any(precedes) { Role::Leader } else { Role::Candidate }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, mode: NodeMode) -> NodeStatus {
        let unknown = NodeStatus::unknown(name.parse().unwrap(), "", "");
        NodeStatus { mode, healthy: true, responds: true, ..unknown }
    }

    fn status(mode: NodeMode, applied: u64, lag: u64) -> ClusterStatus {
        ClusterStatus {
            node: Some("n1".parse().unwrap()),
            quorum: mode != NodeMode::Solo,
            leader_id: Some("n2".parse().unwrap()),
            nodes: vec![NodeStatus { applied, lag, ..node("n1", mode) }, node("n2", mode)],
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn voter_must_apply_what_it_missed_and_then_keep_up() {
        let mut catch_up = CatchUp::default();
        for (mode, applied, lag, expected) in [
            (NodeMode::Joining, 10, 0, false),
            (NodeMode::Normal, 10, 5, false),
            (NodeMode::Normal, 15, 5, true),
            (NodeMode::Normal, 20, LAG_MAX + 1, false),
            (NodeMode::Normal, 2000, 0, true),
            (NodeMode::Solo, 2000, 0, false),
            (NodeMode::Normal, 2000, 1, false),
            (NodeMode::Normal, 2001, 0, true),
        ] {
            let is_caught_up = catch_up.update(&status(mode, applied, lag));
            assert_eq!(is_caught_up, expected, "{mode} at {applied}, {lag} behind");
        }
    }

    #[test]
    fn nodes_without_a_cluster_show_at_most_one_leader() {
        let solo = |name| node(name, NodeMode::Solo);
        let forming = |name| node(name, NodeMode::Forming);
        let member = NodeStatus { raft_id: Some(3), ..node("n3", NodeMode::Normal) };
        for (own, peers, expected) in [
            (solo("n2"), vec![], Role::Leader),
            (solo("n2"), vec![forming("n1"), solo("n3")], Role::Leader),
            (solo("n2"), vec![solo("n1")], Role::Candidate),
            (solo("n2"), vec![member], Role::Candidate),
            (forming("n1"), vec![], Role::Candidate),
        ] {
            assert_eq!(role_without_cluster(&own, peers.iter()), expected, "{peers:?}");
        }
    }
}
