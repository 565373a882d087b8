//! Finds the one problem that `status` explains below its table. Begin with [`diagnose`], which is
//! pure. `observations` has its input, `gather` collects that input, and `text` has the sentences.

mod gather;
mod observations;
#[cfg(test)]
mod tests;
mod text;

use itertools::Itertools as _;
use stegcluster_api::cluster::{ClusterStatus, NodeCondition, NodeStatus, ObstacleKind};
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::{has_leftover_cluster, is_unreached_by_majority};
use stegcluster_platform::step::Step;

pub use self::observations::{Absence, ClientPort, FailedLink, NoSource, Observations};
use crate::client::ClientError;
use crate::health::{Health, have_diverged};

/// A problem of the cluster. The variants are in the order in which [`diagnose`] looks for them, so
/// a cause comes before its effects.
#[derive(Debug, Clone, PartialEq)]
pub enum Diagnosis<'a> {
    /// No trusted node has sent a status.
    NoSource {
        /// Why not.
        cause: &'a NoSource,
        /// False if the table shows what other devices claim.
        is_verified: bool,
    },
    /// These nodes run, but their files were deleted or replaced.
    MissingFiles(Vec<&'a NodeName>),
    /// The node at this member's address belongs to another cluster, and so has another ledger.
    OtherCluster(&'a NodeName),
    /// The nodes that respond have different cluster UUIDs. Each list has the own rows of the nodes
    /// of one cluster.
    DifferentClusters(Vec<Vec<&'a NodeStatus>>),
    /// A node's data directory belongs to another cluster, whose nodes all ran on one machine.
    LeftoverCluster(&'a NodeName),
    /// These running nodes have faults from `/admin/faults` that are still in effect.
    InjectedFaults(Vec<&'a NodeStatus>),
    /// These voters have lost their data, and the others are no majority.
    NeedsRecovery(&'a [NodeName]),
    /// A node says what keeps it from working with the others.
    Obstacle {
        /// The node that reports the obstacle.
        node: &'a NodeName,
        /// The node's warning.
        text: &'a str,
    },
    /// Two ledgers have the same length, but different hashes.
    DivergedLedgers,
    /// Two nodes lead in the same term.
    TwoLeaders,
    /// A node without data has tried to join in this member's name.
    LostData(&'a NodeName),
    /// A node has a problem with its disk, its Raft runtime or its replication.
    Unhealthy {
        /// The first node with such a problem.
        node: &'a NodeName,
        /// The problem. Never `Healthy`.
        condition: NodeCondition,
    },
    /// The cluster has not formed, because these links fail, whose nodes may not run yet.
    Awaited(Vec<FailedLink<'a>>),
    /// The cluster has not formed, although the nodes of this problem run. The usual cause is a wrong
    /// address in a node list.
    NotFormed {
        /// What it would mean in a cluster that has formed.
        problem: Box<Self>,
        /// The links to the absent nodes, with the addresses that were tried.
        links: Vec<FailedLink<'a>>,
    },
    /// Something responds at this member's address, but not as that member.
    Foreign(&'a NodeStatus),
    /// These nodes accept connections, but do not respond.
    Frozen(Vec<&'a NodeName>),
    /// Some nodes run, but no other node reaches their Raft ports.
    Blocked {
        /// The nodes that run, but are not reached.
        nodes: Vec<&'a NodeName>,
        /// The TCP ports to open in their firewalls.
        ports: Vec<u16>,
        /// Other nodes, which are down. May be empty.
        stopped: Vec<&'a NodeName>,
    },
    /// Nothing listens on the ports of some nodes.
    Stopped {
        /// The nodes that are down.
        nodes: Vec<&'a NodeName>,
        /// How to start them.
        start: Step,
    },
    /// Some nodes are silent on both ports, so it is unknown whether they run.
    Silent(Vec<&'a NodeName>),
    /// One node cannot reach another, although both run.
    BrokenLink(FailedLink<'a>),
    /// This node reaches a working majority, but has no quorum.
    Unreached(&'a NodeStatus),
    /// The nodes reach each other, but have no working leader.
    NoLeader,
    /// This node is still catching up with the leader.
    CatchingUp(&'a NodeName),
    /// The cluster is degraded, and no node has a known fault.
    Settling,
    /// The cluster is healthy, but its nodes have warnings.
    Warning {
        /// The first warning.
        text: &'a str,
        /// The number of further warnings.
        others: usize,
    },
    /// The nodes run these different versions.
    MixedVersions(Vec<&'a str>),
    /// This node is invited, and has not joined.
    Invited(&'a NodeName),
    /// This host gets no status from a member that the other nodes reach.
    ClientPortClosed(&'a NodeStatus),
    /// The error of a server that the user has named, and that is no member.
    StrayServer(&'a ClientError),
    /// Members were not asked. This has the value for `--servers`.
    NeedsToken(&'a str),
}

/// Returns the most important problem in `seen`, or `None` if there is nothing to say.
pub fn diagnose(seen: &Observations) -> Option<Diagnosis<'_>> {
    if let Some(cause) = &seen.no_source {
        return Some(Diagnosis::NoSource { cause, is_verified: seen.report.verified });
    }
    let status = seen.report.status.as_ref()?;
    known_cause(seen, status)
        .or_else(|| missing_links(seen, status))
        .or_else(|| unsettled(seen, status))
        .or_else(|| notice(seen, status))
}

/// Looks for a cause that a node reports, or that the statuses prove.
fn known_cause<'a>(seen: &'a Observations, status: &'a ClusterStatus) -> Option<Diagnosis<'a>> {
    let without_files = status.nodes.iter().filter(|node| node.is_missing_files());
    let without_files = without_files.map(|node| &node.id).collect_vec();
    if !without_files.is_empty() {
        return Some(Diagnosis::MissingFiles(without_files));
    }
    if !seen.statuses.iter().filter_map(|it| it.cluster_uuid).all_equal() {
        return Some(match second_ledger(seen) {
            Some(node) => Diagnosis::OtherCluster(node),
            None => Diagnosis::DifferentClusters(nodes_by_cluster(seen)),
        });
    }
    if let Some(leftover) = seen.statuses.iter().find(|status| has_leftover_cluster(status)) {
        return Some(Diagnosis::LeftoverCluster(leftover.node.as_ref()?));
    }
    let own_rows = seen.all_statuses().filter_map(ClusterStatus::own);
    let running = own_rows.chain(status.nodes.iter().filter(|node| node.responds));
    let faulted = running.filter(|node| !node.faults.is_empty()).unique_by(|node| &node.id);
    let faulted = faulted.sorted_by_key(|node| &node.id).collect_vec();
    if !faulted.is_empty() {
        return Some(Diagnosis::InjectedFaults(faulted));
    }
    if !status.quorum && status.needs_recovery() {
        return Some(Diagnosis::NeedsRecovery(&status.lost_data));
    }
    if let Some(obstacle) = obstacle(seen, ObstacleKind::Known) {
        return Some(obstacle);
    }
    if seen.report.health == Health::Conflict {
        let has_diverged = have_diverged(&seen.statuses.iter().collect_vec());
        return Some(if has_diverged { Diagnosis::DivergedLedgers } else { Diagnosis::TwoLeaders });
    }
    if status.quorum
        && let Some(name) = status.lost_data.first()
    {
        return Some(Diagnosis::LostData(name));
    }
    // A node that exits because of its disk has told its peers why.
    let verified = seen.statuses.iter().filter_map(ClusterStatus::own);
    let mut conditions =
        verified.chain(&status.nodes).filter_map(|node| Some((&node.id, node.condition?)));
    let (node, condition) = conditions.find(|(_, condition)| stops_a_node(*condition))?;
    Some(Diagnosis::Unhealthy { node, condition })
}

fn nodes_by_cluster(seen: &Observations) -> Vec<Vec<&NodeStatus>> {
    let nodes = seen.statuses.iter().filter_map(|it| Some((it.cluster_uuid?, it.own()?)));
    let clusters = nodes.sorted_by_key(|(_, node)| &node.id).into_group_map().into_values();
    clusters.sorted_by(|a, b| a[0].id.cmp(&b[0].id)).collect()
}

/// Returns a node that runs alone, although a working cluster has a member with its name.
fn second_ledger(seen: &Observations) -> Option<&NodeName> {
    let is_member_elsewhere = |name: &&NodeName| {
        let mut clusters = seen.statuses.iter().filter(|it| it.quorum && it.nodes.len() > 1);
        clusters.any(|cluster| cluster.nodes.iter().any(|node| node.id == **name))
    };
    let singles =
        seen.statuses.iter().filter(|it| it.cluster_uuid.is_some() && it.nodes.len() == 1);
    singles.filter_map(|single| single.node.as_ref()).find(is_member_elsewhere)
}

/// Returns true if `condition` explains why a node is absent.
fn stops_a_node(condition: NodeCondition) -> bool {
    use NodeCondition::{CorruptDisk, FailedDisk, FullDisk, StuckDisk, StuckRuntime};
    matches!(condition, CorruptDisk | FailedDisk | FullDisk | StuckDisk | StuckRuntime)
}

/// Returns an obstacle of this `kind`. Prefers that of a node without a quorum.
fn obstacle(seen: &Observations, kind: ObstacleKind) -> Option<Diagnosis<'_>> {
    seen.statuses.iter().sorted_by_key(|status| status.quorum).find_map(|status| {
        let obstacle = status.obstacle.as_ref().filter(|obstacle| obstacle.kind == kind)?;
        Some(Diagnosis::Obstacle { node: status.node.as_ref()?, text: &obstacle.text })
    })
}

/// Explains why nodes do not reach each other.
fn missing_links<'a>(seen: &'a Observations, status: &'a ClusterStatus) -> Option<Diagnosis<'a>> {
    let problem = absent_nodes(seen, status)?;
    // A node that hears nothing from any other knows more about its network.
    let guess = match &problem {
        Diagnosis::Silent(nodes) if nodes.len() + 1 == status.nodes.len() => {
            obstacle(seen, ObstacleKind::Guessed)
        }
        _ => None,
    };
    let absent = status.nodes.iter().filter(|node| seen.absence(node).is_some());
    let links = absent.filter_map(|node| seen.failed_link_to(&node.id)).collect();
    Some(match (guess, problem) {
        (Some(guess), _) => guess,
        (None, problem @ Diagnosis::Frozen(_)) => problem,
        (None, problem) if status.cluster_uuid.is_some() => problem,
        (None, Diagnosis::Stopped { .. } | Diagnosis::Silent(_)) => Diagnosis::Awaited(links),
        (None, problem) => Diagnosis::NotFormed { problem: Box::new(problem), links },
    })
}

/// Returns the most telling way in which a node is absent, or else a broken link.
fn absent_nodes<'a>(seen: &'a Observations, status: &'a ClusterStatus) -> Option<Diagnosis<'a>> {
    let with = |absence| status.nodes.iter().filter(move |it| seen.absence(it) == Some(absence));
    let names = |absence| with(absence).map(|node| &node.id).collect_vec();
    if let Some(node) = with(Absence::Foreign).next() {
        let has_other_cluster = status.cluster_uuid.is_some()
            && seen.client_ports.get(&node.id) == Some(&ClientPort::OtherCluster);
        return Some(if has_other_cluster {
            Diagnosis::OtherCluster(&node.id)
        } else {
            Diagnosis::Foreign(node)
        });
    }
    let frozen = names(Absence::Frozen);
    if !frozen.is_empty() {
        return Some(Diagnosis::Frozen(frozen));
    }
    let blocked = names(Absence::Blocked);
    let stopped = names(Absence::Stopped);
    if !blocked.is_empty() {
        let raft_ports = with(Absence::Blocked).map(|node| node.raft_port);
        let closed = with(Absence::Blocked).filter(|node| !seen.has_responded(&node.id));
        let ports = raft_ports.chain(closed.map(|node| node.http_port)).unique().collect();
        return Some(Diagnosis::Blocked { nodes: blocked, ports, stopped });
    }
    if !stopped.is_empty() {
        return Some(Diagnosis::Stopped { start: Step::start(status, &stopped), nodes: stopped });
    }
    let silent = names(Absence::Silent);
    if !silent.is_empty() {
        return Some(Diagnosis::Silent(silent));
    }
    seen.broken_link().map(Diagnosis::BrokenLink)
}

/// Explains why a cluster whose members reach each other is not healthy.
fn unsettled<'a>(seen: &'a Observations, status: &'a ClusterStatus) -> Option<Diagnosis<'a>> {
    if seen.report.health == Health::Healthy {
        return None;
    }
    for node in &status.nodes {
        if let Some(condition @ (NodeCondition::SlowDisk | NodeCondition::NotReplicating)) =
            node.condition
        {
            return Some(Diagnosis::Unhealthy { node: &node.id, condition });
        }
    }
    let kinds = [ObstacleKind::Guessed, ObstacleKind::Waiting];
    if let Some(obstacle) = kinds.into_iter().find_map(|kind| obstacle(seen, kind)) {
        return Some(obstacle);
    }
    if seen.report.health == Health::NoQuorum {
        // The members that need a token have not said whom they reach.
        if seen.servers_for_token.is_some() && is_unreached_by_majority(status) {
            return status.own().map(Diagnosis::Unreached);
        }
        return Some(Diagnosis::NoLeader);
    }
    match status.nodes.iter().find(|node| node.is_catching_up()) {
        Some(node) => Some(Diagnosis::CatchingUp(&node.id)),
        None => Some(Diagnosis::Settling),
    }
}

/// Looks for what the operator of a healthy cluster should know.
fn notice<'a>(seen: &'a Observations, status: &'a ClusterStatus) -> Option<Diagnosis<'a>> {
    if let [text, others @ ..] = &status.warnings[..] {
        return Some(Diagnosis::Warning { text, others: others.len() });
    }
    let versions = status.nodes.iter().map(|node| node.version.as_str());
    let versions = versions.filter(|version| !version.is_empty()).unique().collect_vec();
    if versions.len() > 1 {
        return Some(Diagnosis::MixedVersions(versions));
    }
    if let Some(name) = status.invited.first() {
        return Some(Diagnosis::Invited(name));
    }
    let is_closed = |node: &&NodeStatus| {
        seen.client_ports.contains_key(&node.id) && !seen.has_responded(&node.id)
    };
    if let Some(node) = status.nodes.iter().find(is_closed) {
        return Some(Diagnosis::ClientPortClosed(node));
    }
    if let Some(error) = &seen.stray_server {
        return Some(Diagnosis::StrayServer(error));
    }
    seen.servers_for_token.as_deref().map(Diagnosis::NeedsToken)
}
