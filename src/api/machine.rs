//! What a status tells about the network of a node's machine.

use std::net::IpAddr;

use crate::cluster::{ClusterStatus, NodeCondition, NodeMode, NodeStatus, majority};

/// Returns true if only its own machine can reach `node`.
pub fn is_loopback(node: &NodeStatus) -> bool {
    is_loopback_host(&node.ip)
}

/// Returns true if `host` is `localhost`, or a loopback address.
pub fn is_loopback_host(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns true if the node that sent `status` is meant for a network, but its data directory has
/// members that all ran on loopback.
pub fn has_leftover_cluster(status: &ClusterStatus) -> bool {
    let Some(own) = status.own() else { return false };
    let mut others = status.nodes.iter().filter(|node| node.voter && node.id != own.id).peekable();
    !status.quorum && !is_loopback(own) && others.peek().is_some() && others.all(is_loopback)
}

/// Returns true if the node that sent `status` has no quorum, although it reaches a healthy
/// majority.
pub fn is_unreached_by_majority(status: &ClusterStatus) -> bool {
    let Some(own) = status.own() else { return false };
    let voters = status.nodes.iter().filter(|node| node.voter);
    let others = voters.clone().filter(|node| node.id != own.id && node.responds);
    let working = others.filter(|node| node.healthy && node.mode == NodeMode::Normal).count();
    let is_sound = own.faults.is_empty()
        && matches!(own.condition, None | Some(NodeCondition::Healthy | NodeCondition::NoQuorum));
    !status.quorum && is_sound && working >= majority(voters.count())
}
