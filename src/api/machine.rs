//! Warnings about a node's machine, which nodes and commands derive from the status.

use std::net::IpAddr;

use crate::advice::{NodeRef, Step};
use crate::cluster::{ClusterStatus, NodeCondition, NodeMode, NodeStatus, majority};
use crate::ident::{NodeName, counted};

/// Returns what to say to a node that runs on the machine of `listed`, under another name.
pub fn wrong_id(listed: &NodeName) -> String {
    format!("this machine has the address of {listed}; start its node with --id {listed}")
}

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

/// Returns what to do about the data of `node`, for which [`has_leftover_cluster`] is true.
pub fn leftover_advice(node: NodeRef) -> String {
    format!("to begin a new cluster, {}", Step::SetAside(node))
}

/// What is wrong with the data of a node that would lead alone, beside its own cluster.
pub const OUTDATED: &str = "is an older copy, from before the other members joined";

/// What to do if the data of a node is [`OUTDATED`].
pub const OUTDATED_ADVICE: &str = "see \"A node with old data\" in repair.md";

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

/// Returns what to do about `own`, for whose status [`is_unreached_by_majority`] is true.
pub fn unreached_advice(own: &NodeStatus) -> String {
    format!(
        "the other members work, but do not reach {}; if this lasts, let TCP port {} through the \
         firewall of its machine",
        own.id, own.raft_port
    )
}

/// What to do if other machines cannot reach a node in WSL2.
pub const WSL_ADVICE: &str =
    "put networkingMode=mirrored into the file .wslconfig, as \"WSL2\" in repair.md shows";

/// What to check if no machine in the own subnet responds at all.
pub const ISOLATION_ADVICE: &str = "a firewall or the hotspot (AP isolation) may be in the way, as \"Nodes do not reach each \
     other\" in repair.md explains";

/// A larger clock error causes a warning. Laptops without NTP often differ by a few seconds.
pub const CLOCK_ERROR_MS_MAX: u64 = 10_000;

/// Returns a warning if the clock of `node` is too far ahead or behind. The error is rounded, so
/// that the text rarely changes.
pub fn clock_warning(node: &NodeName, error_ms: i64) -> Option<String> {
    const UNITS_MS: [(u64, &str); 3] =
        [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute")];
    let size_ms = Some(error_ms.unsigned_abs()).filter(|ms| *ms > CLOCK_ERROR_MS_MAX)?;
    let size = match UNITS_MS.into_iter().find(|(unit_ms, _)| size_ms > unit_ms * 3 / 4) {
        Some((unit_ms, unit)) => counted((size_ms + unit_ms / 2) / unit_ms, unit),
        None => format!("over {} seconds", CLOCK_ERROR_MS_MAX / 1000),
    };
    let direction = if error_ms > 0 { "ahead" } else { "behind" };
    Some(format!(
        "the clock of {node} seems to be {size} {direction}, so its new records may have a wrong \
         time; check the clock, and run an NTP client"
    ))
}
