//! Serves the status that the Raft runtime publishes, but only while it is current.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use stegcluster_api::cluster::{ClusterStatus, NodeCondition, NodeMode, Role};

use super::Service;

const STUCK_WARNING: &str = "this node's Raft runtime is stuck, so it knows nothing current about the cluster; if this \
     lasts, restart the node";

/// The gauges that claim health or leadership. They are 0 while the status has expired.
const HEALTH_GAUGES: [&str; 5] = [
    "stegcluster_cluster_healthy",
    "stegcluster_cluster_quorum",
    "stegcluster_cluster_can_lose",
    "stegcluster_peer_healthy",
    "stegcluster_raft_is_leader",
];

/// Why a load balancer should send no requests to this node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    #[error("it is unhealthy ({0})")]
    Unhealthy(NodeCondition),
    #[error(
        "it is in solo mode, so it makes no records (add ?solo=true to the URL to count such a \
         node as ready)"
    )]
    Solo,
    #[error("it is still joining its cluster")]
    Joining,
    #[error("it reaches no quorum")]
    NoQuorum,
    #[error("it has not caught up with the leader")]
    Behind,
}

impl Service {
    /// Returns the cluster as this node sees it now. If the Raft runtime is stuck, the status says
    /// so, and claims no leader, quorum or health.
    pub fn status(&self) -> Arc<ClusterStatus> {
        let status = Arc::clone(&self.deps().status.borrow());
        if self.is_stuck() { Arc::new(expired(&status).with_verdict()) } else { status }
    }

    /// Returns true if the Raft runtime has stopped refreshing the status.
    pub fn is_stuck(&self) -> bool {
        // Never advise a restart of a node whose files are missing. It claims no health anyway.
        !self.deps().status_refreshes.is_active()
            && self.deps().status.borrow().own_condition() != Some(NodeCondition::MissingFiles)
    }

    /// Records a status read, which temporarily raises the status refresh rate.
    pub fn record_status_read(&self) {
        self.deps().status_reads.touch();
    }

    /// Returns whether this node leads a cluster that has a quorum.
    pub fn is_leader(&self) -> bool {
        let status = self.status();
        status.quorum && status.leader_id.as_ref() == Some(&self.deps().node)
    }

    /// Returns the status if this node is a member that has caught up, and a write to it reaches a
    /// quorum. With `accept_solo`, solo mode is enough.
    pub fn readiness(&self, accept_solo: bool) -> Result<Arc<ClusterStatus>, NotReady> {
        let status = self.status();
        let own = status.own().ok_or(NotReady::NoQuorum)?;
        let condition = own.condition.unwrap_or_default();
        let is_caught_up = self.deps().is_caught_up.load(Ordering::Relaxed);
        match own.mode {
            NodeMode::Faulted => Err(NotReady::NoQuorum),
            NodeMode::Failed => Err(NotReady::Unhealthy(condition)),
            _ if own.is_catching_up() => Err(NotReady::Behind),
            _ if !own.healthy => Err(NotReady::Unhealthy(condition)),
            NodeMode::Forming => Err(NotReady::NoQuorum),
            NodeMode::Joining => Err(NotReady::Joining),
            NodeMode::Solo if accept_solo => Ok(status),
            NodeMode::Solo => Err(NotReady::Solo),
            NodeMode::Normal if !status.quorum => Err(NotReady::NoQuorum),
            NodeMode::Normal if !is_caught_up => Err(NotReady::Behind),
            NodeMode::Normal => Ok(status),
        }
    }

    /// Returns `metrics`, in the Prometheus text format, without claims that have expired.
    pub fn expire_metrics(&self, metrics: String) -> String {
        if !self.is_stuck() {
            return metrics;
        }
        let expire = |line: &str| {
            let name = line.split(['{', ' ']).next().unwrap_or_default();
            match line.rsplit_once(' ') {
                Some((series, _)) if HEALTH_GAUGES.contains(&name) => format!("{series} 0\n"),
                _ => format!("{line}\n"),
            }
        };
        metrics.lines().map(expire).collect()
    }
}

/// Returns what remains true of an old status: the members, and their last known positions.
fn expired(status: &ClusterStatus) -> ClusterStatus {
    let mut status = ClusterStatus {
        leader_id: None,
        leader_address: None,
        leader_since_ms: None,
        healthy: false,
        quorum: false,
        can_lose: 0,
        warnings: vec![STUCK_WARNING.to_owned()],
        obstacle: None,
        ..status.clone()
    };
    for node in &mut status.nodes {
        let is_own = status.node.as_ref() == Some(&node.id);
        node.responds = is_own;
        node.healthy = false;
        node.condition = is_own.then_some(NodeCondition::StuckRuntime);
        node.role = Role::Unknown;
        node.leader = None;
        node.detector = None;
        node.last_contact_ms = None;
        node.last_error = None;
        node.link_failure = None;
        node.sends_requests = false;
        node.rtt_ms = None;
        node.quorum_ack_ms = None;
    }
    status
}
