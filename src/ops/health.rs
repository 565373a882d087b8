//! Derives the cluster's health from the status responses of its nodes. Start at [`assess`].

use itertools::Itertools as _;
use serde::Serialize;
pub use stegcluster_api::cluster::Health;
use stegcluster_api::cluster::{
    ClusterStatus, LinkStatus, NodeCondition, NodeMode, NodeStatus, Role,
};
use stegcluster_api::ident::NodeName;
use stegcluster_config::nodes::Endpoint;

use crate::client::ClientError;
use crate::stranger::without_text;

/// The result of a status request to one server.
pub type StatusResult = Result<ClusterStatus, ClientError>;

/// The cluster's health and the merged status of its nodes, as printed by `status --json`.
#[derive(Debug, Serialize)]
pub struct HealthReport {
    /// The verdict on the whole cluster.
    pub health: Health,
    /// False if the status comes from addresses that the user's stopped node remembers.
    pub verified: bool,
    /// The merged status. `None` if the cluster is unreachable.
    #[serde(flatten)]
    pub status: Option<ClusterStatus>,
    /// The nodes that respond to this host, but not to the node whose status counts.
    pub isolated: Vec<NodeName>,
    /// Errors from this host's status requests. They do not affect `health`.
    pub errors: Vec<String>,
}

/// Formats `HOST:PORT` for a port of `node`, with brackets around an IPv6 address.
pub fn address(node: &NodeStatus, port: u16) -> String {
    Endpoint { host: node.ip.clone(), port }.to_string()
}

/// Combines the status responses of all servers into one report. The members, the quorum and the
/// leader come from `best`, which is one of those responses.
pub fn assess(best: Option<&ClusterStatus>, results: &[StatusResult]) -> HealthReport {
    let statuses: Vec<&ClusterStatus> = results.iter().flatten().collect();
    let errors = results.iter().filter_map(|result| result.as_ref().err());
    let status = best.map(|best| merged(best, &statuses));
    let silent =
        status.iter().flat_map(|it| &it.nodes).filter(|node| !node.responds).map(|node| &node.id);
    let isolated =
        silent.filter(|id| statuses.iter().any(|status| status.node.as_ref() == Some(id)));
    HealthReport {
        isolated: isolated.cloned().collect(),
        health: best.map_or(Health::Unreachable, |best| classify(best, &statuses)),
        verified: true,
        status,
        errors: errors.map(ToString::to_string).collect(),
    }
}

/// Like [`assess`], for responses that any device may have sent. The report has none of their
/// texts, and nothing that would lead to advice. It is never healthy, because the user's own node
/// is missing.
pub fn assess_unverified(results: Vec<StatusResult>) -> HealthReport {
    let strip = |result: StatusResult| match result {
        Ok(status) => Ok(without_text(status)),
        Err(ClientError::Rejected { server, status, .. }) => {
            let cause =
                format!("HTTP status {status}; if that is your node, name it with --servers");
            Err(ClientError::BadResponse { server, cause })
        }
        Err(ClientError::BadResponse { server, .. }) => {
            Err(ClientError::BadResponse { server, cause: "it is no status".to_owned() })
        }
        Err(error) => Err(error),
    };
    let results = results.into_iter().map(strip).collect_vec();
    let mut report = assess(most_current(results.iter().flatten()), &results);
    // One device's claim must not overrule what this host has seen.
    let responders =
        results.iter().flatten().filter_map(|status| status.node.as_ref()).collect_vec();
    if let Some(status) = &mut report.status {
        status.can_lose = 0;
        for node in status.nodes.iter_mut().filter(|node| !responders.contains(&&node.id)) {
            node.responds = false;
            node.healthy = false;
        }
    }
    HealthReport { verified: report.status.is_none(), ..report }
}

/// Returns the most authoritative of `statuses`.
pub fn most_current<'a>(
    statuses: impl IntoIterator<Item = &'a ClusterStatus>,
) -> Option<&'a ClusterStatus> {
    // Prefer a current status, then a quorum, then the latest term, then the leader itself.
    statuses.into_iter().max_by_key(|status| {
        let is_current = status.own_condition() != Some(NodeCondition::StuckRuntime);
        let leads = status.leader_id.is_some() && status.leader_id == status.node;
        (is_current, status.quorum, status.term, leads)
    })
}

/// Returns the overall health. The other `statuses` can make it worse than `best` says, but no
/// better.
fn classify(best: &ClusterStatus, statuses: &[&ClusterStatus]) -> Health {
    match best.health() {
        _ if has_conflict(statuses) => Health::Conflict,
        Health::Healthy if !statuses.iter().all(|status| status.quorum) => Health::Degraded,
        health => health,
    }
}

/// Returns the members that any of `statuses` reports as having lost their data. Only the nodes
/// that an empty node has asked know of that.
pub fn lost_data(statuses: &[&ClusterStatus]) -> Vec<NodeName> {
    statuses.iter().flat_map(|status| &status.lost_data).unique().cloned().collect()
}

/// Returns a copy of `best`, replacing each node's entry with what that node reports about itself
/// in `statuses`, if it responded.
fn merged(best: &ClusterStatus, statuses: &[&ClusterStatus]) -> ClusterStatus {
    let mut merged = ClusterStatus { verdict: None, ..best.clone() };
    let has_solo_node =
        statuses.iter().filter_map(|status| status.own()).any(|own| own.mode == NodeMode::Solo);
    for node in &mut merged.nodes {
        let report = statuses.iter().find(|status| status.node.as_ref() == Some(&node.id));
        let Some(own) = report.and_then(|status| status.own()) else {
            // A leader that is down must not take the role from a solo node.
            if has_solo_node && node.role == Role::Leader && !node.responds {
                node.role = Role::Unknown;
            }
            continue;
        };
        // A node that responds has proven itself at the address in `best`.
        let located = if node.responds { &*node } else { own };
        // Keep these fields from `best`, because they describe how peers see the node.
        *node = NodeStatus {
            ip: located.ip.clone(),
            http_port: located.http_port,
            raft_port: located.raft_port,
            last_contact_ms: node.last_contact_ms,
            rtt_ms: node.rtt_ms,
            // A node has no link to itself, so take the one that another node has measured.
            link: node.link.or_else(|| measured_link(node, statuses)),
            last_error: node.last_error.clone(),
            link_failure: node.link_failure,
            sends_requests: node.sends_requests,
            healthy: node.healthy && own.healthy,
            // Peers that refuse a node cannot tell that it runs.
            responds: node.responds || report.is_some_and(|status| status.refused),
            condition: if own.healthy && node.responds { node.condition } else { own.condition },
            voter: node.voter,
            raft_id: node.raft_id,
            ..own.clone()
        };
    }
    // Each solo node calls itself the leader. That is useful only while no other node does.
    if merged.nodes.iter().filter(|node| node.role == Role::Leader).count() > 1 {
        let solo = merged.nodes.iter_mut().filter(|node| node.mode == NodeMode::Solo);
        solo.for_each(|node| node.role = Role::Unknown);
    }
    // Group identical warnings, and list the nodes that report each.
    let mut reporters = std::collections::BTreeMap::<&str, Vec<_>>::new();
    for status in statuses {
        for warning in &status.warnings {
            reporters.entry(warning).or_default().extend(status.node.as_ref());
        }
    }
    merged.warnings = reporters
        .iter()
        .map(|(warning, nodes)| format!("{}: {warning}", nodes.iter().join(", ")))
        .collect();
    merged.lost_data = lost_data(statuses);
    merged.refused = statuses.iter().any(|status| status.refused);
    // Recompute the lag from the self-reported indexes, which are newer than those in `best`.
    let commit = merged.nodes.iter().map(|node| node.commit).max().unwrap_or(0);
    for node in &mut merged.nodes {
        node.lag = commit.saturating_sub(node.applied);
    }
    merged
}

fn measured_link(node: &NodeStatus, statuses: &[&ClusterStatus]) -> Option<LinkStatus> {
    let reports = statuses.iter().flat_map(|status| &status.nodes);
    reports.filter(|report| report.id == node.id).find_map(|report| report.link)
}

/// Returns true if a term has two leaders, or if cluster ids or ledgers differ.
fn has_conflict(statuses: &[&ClusterStatus]) -> bool {
    let same_cluster = statuses.iter().filter_map(|status| status.cluster_uuid).all_equal();
    // Count only self-reported leaders, because a peer's view may be stale. Skip solo nodes, which
    // report the leader role without being elected.
    let leaders = statuses.iter().filter_map(|status| status.own());
    let leaders = leaders.filter(|own| own.role == Role::Leader && own.mode == NodeMode::Normal);
    let mut terms = leaders.unique_by(|own| (own.term, &own.id)).map(|own| own.term);
    !same_cluster || !terms.all_unique() || have_diverged(statuses)
}

/// Returns true if two ledgers have the same length but different hashes.
pub(crate) fn have_diverged(statuses: &[&ClusterStatus]) -> bool {
    let nodes = statuses.iter().filter_map(|status| status.own());
    let mut pairs = nodes.filter(|node| node.ledger_head.is_some()).array_combinations();
    pairs.any(|[a, b]| a.records == b.records && a.ledger_head != b.ledger_head)
}
