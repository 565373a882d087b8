//! Judges the state of the cluster from the answers of all nodes. Begin with [`judge`].

use itertools::Itertools as _;
use serde::Serialize;

use crate::api::cluster::{ClusterStatus, Mode, NodeStatus, Role};
use crate::config::nodes::Endpoint;
use crate::tools::client::ClientError;

/// The overall state of the cluster, judged from all answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    Healthy,
    Degraded,
    NoQuorum,
    Conflict,
    Unreachable,
}

/// A server's answer, or why there is none.
pub type Asked = Result<ClusterStatus, ClientError>;

/// The status from the best informed node. Each other node's entry comes from that node itself, if
/// it answered.
#[derive(Debug, Serialize)]
pub struct Report {
    pub health: Health,
    #[serde(flatten)]
    pub status: Option<ClusterStatus>,
    /// Contradictions between the nodes, in sentences.
    pub disagreements: Vec<String>,
    /// Why servers did not respond to this host. This does not affect `health`.
    pub errors: Vec<String>,
}

/// Returns `HOST:PORT` for a port of `node`. An IPv6 address gets its brackets back.
pub fn address(node: &NodeStatus, port: u16) -> String {
    Endpoint { host: node.ip.clone(), port }.to_string()
}

/// Judges the answers of all servers.
pub fn judge(asked: &[Asked]) -> Report {
    let said: Vec<&ClusterStatus> = asked.iter().flatten().collect();
    let errors: Vec<String> =
        asked.iter().filter_map(|asked| asked.as_ref().err()).map(ToString::to_string).collect();
    let Some((health, best)) = judge_seen(&said) else {
        let (health, disagreements) = (Health::Unreachable, Vec::new());
        return Report { health, status: None, disagreements, errors };
    };
    let disagreements = disagreements(best, &said);
    Report { health, status: Some(merged(best, &said)), disagreements, errors }
}

/// Returns the overall health and the best informed answer, or `None` if there are no answers.
pub fn judge_seen<'a>(said: &[&'a ClusterStatus]) -> Option<(Health, &'a ClusterStatus)> {
    // Prefer a node with a quorum, then the latest term, then the leader itself.
    let informed = |status: &&ClusterStatus| {
        (status.quorum, status.term, status.leader_id.is_some() && status.leader_id == status.node)
    };
    let best = said.iter().copied().max_by_key(informed)?;
    let settled = || best.healthy && said.iter().all(|status| status.quorum);
    let health = if in_conflict(said) {
        Health::Conflict
    } else if !best.quorum || best.leader_id.is_none() {
        Health::NoQuorum
    } else if settled() {
        Health::Healthy
    } else {
        Health::Degraded
    };
    Some((health, best))
}

/// Returns `best`, but takes each node's entry from that node's own answer, if there is one.
fn merged(best: &ClusterStatus, said: &[&ClusterStatus]) -> ClusterStatus {
    let mut merged = best.clone();
    for node in &mut merged.nodes {
        let Some(own) = said.iter().find_map(|status| status.own().filter(|own| own.id == node.id))
        else {
            continue;
        };
        // Keep these fields from `best`, because a node cannot judge them for itself.
        let of_others = NodeStatus {
            last_contact_ms: node.last_contact_ms,
            rtt_ms: node.rtt_ms,
            trouble: node.trouble.clone(),
            healthy: node.healthy && own.healthy,
            responds: node.responds,
            condition: if own.healthy && node.responds { node.condition } else { own.condition },
            voter: node.voter,
            raft_id: node.raft_id,
            ..own.clone()
        };
        *node = of_others;
    }
    // Show a warning once, with all nodes that report it.
    let mut reporters = std::collections::BTreeMap::<&str, Vec<&str>>::new();
    for status in said {
        for warning in &status.warnings {
            reporters
                .entry(warning)
                .or_default()
                .extend(status.node.as_ref().map(|it| it.as_str()));
        }
    }
    merged.warnings = reporters
        .iter()
        .map(|(warning, nodes)| format!("{}: {warning}", nodes.join(", ")))
        .collect();
    // Compute the lag again: the nodes' own answers are newer than what `best` knew about them.
    let commit = merged.nodes.iter().map(|node| node.commit).max().unwrap_or(0);
    for node in &mut merged.nodes {
        node.lag = commit.saturating_sub(node.applied);
    }
    merged
}

/// Finds contradictions between the answers.
fn disagreements(best: &ClusterStatus, said: &[&ClusterStatus]) -> Vec<String> {
    let mut found = Vec::new();
    let name =
        |status: &ClusterStatus| status.node.as_ref().map_or("?".into(), ToString::to_string);
    let chief = name(best);
    let leader = |status: &ClusterStatus| {
        let leader = status.leader_id.as_ref().map_or("nobody".into(), ToString::to_string);
        format!("{leader} leads, in term {}", status.term)
    };
    let voters = |status: &ClusterStatus| {
        status.nodes.iter().filter(|node| node.voter).map(|node| &node.id).join(", ")
    };
    for status in said.iter().copied().filter(|status| status.node != best.node) {
        let other = name(status);
        if status.cluster_uuid.is_some() && status.cluster_uuid != best.cluster_uuid {
            found.push(format!("{other} belongs to another cluster than {chief}"));
            continue;
        }
        if (&status.leader_id, status.term) != (&best.leader_id, best.term) {
            found.push(format!(
                "{chief} says that {}; {other} says that {}",
                leader(best),
                leader(status)
            ));
        }
        if voters(status) != voters(best) {
            let (ours, theirs) = (voters(best), voters(status));
            found.push(format!("{chief} has the voters {ours}; {other} has {theirs}"));
        }
    }
    for [a, b] in diverged_ledgers(said) {
        found.push(format!("the ledgers of {} and {} differ", a.id, b.id));
    }
    for status in said {
        let (reporter, up) = (name(status), |id| said.iter().any(|s| s.node.as_ref() == Some(id)));
        // These nodes answered us, so they are up: the problem is the connection between the two.
        for node in status.nodes.iter().filter(|node| !node.healthy && up(&node.id)) {
            let Some(trouble) = &node.trouble else { continue };
            found.push(format!("{reporter} does not hear {}: {trouble}", node.id));
        }
    }
    found
}

/// Returns whether two nodes lead in the same term, or have different clusters or ledgers.
fn in_conflict(said: &[&ClusterStatus]) -> bool {
    let same_cluster = said.iter().filter_map(|status| status.cluster_uuid).all_equal();
    // Count only nodes that say that they lead, because other nodes may have old information.
    // Ignore solo nodes: they call themselves leader, but lead nobody.
    let leaders = said.iter().filter_map(|status| status.own());
    let leaders = leaders.filter(|own| own.role == Role::Leader && own.mode == Mode::Normal);
    let mut terms = leaders.unique_by(|own| (own.term, &own.id)).map(|own| own.term);
    !same_cluster || !terms.all_unique() || !diverged_ledgers(said).is_empty()
}

/// Returns the pairs of nodes whose ledgers have the same length but different heads.
fn diverged_ledgers<'a>(statuses: &[&'a ClusterStatus]) -> Vec<[&'a NodeStatus; 2]> {
    let nodes = statuses.iter().filter_map(|status| status.own());
    let pairs = nodes.filter(|node| node.ledger_head.is_some()).array_combinations();
    pairs.filter(|[a, b]| a.records == b.records && a.ledger_head != b.ledger_head).collect()
}
