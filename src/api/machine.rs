//! Warnings about a node's machine, which nodes and commands derive from the status.

use std::net::IpAddr;

use crate::advice::{NodeRef, Runner, Step};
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

/// Returns what to do if the data of `node` is [`OUTDATED`].
pub fn outdated_advice(node: NodeRef, runner: Runner) -> String {
    let invite = Step::Invite(node.name.clone()).describe(runner);
    format!(
        "If you have marked images while the node ran with this old data, or if the other members \
         are lost, first see \"A node with old data\" in repair.md. To rejoin, {}. Then {invite}",
        Step::SetAside(node).describe(runner)
    )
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

/// Returns what to do about `own`, for whose status [`is_unreached_by_majority`] is true.
pub fn unreached_advice(own: &NodeStatus) -> String {
    format!(
        "the other members work, but do not reach {}. If this lasts, let TCP port {} through the \
         firewall of its machine; {MTU_ADVICE}",
        own.id, own.raft_port
    )
}

/// Follows the advice to open a port. A link that drops large packets looks like a firewall.
pub const MTU_ADVICE: &str = "if that does not help, the network may drop large packets (MTU); \
    try another network to find out";

/// What to do if other machines cannot reach a node in WSL2.
pub const WSL_ADVICE: &str = "By default, WSL2 is behind NAT, so other machines cannot connect to \
    it. To change that, put networkingMode=mirrored under [wsl2] in the file .wslconfig in your \
    Windows user folder, run `wsl --shutdown`, and open the node's client port and Raft port in \
    the Windows firewall. Or forward both ports with `netsh interface portproxy`, and put the \
    address of Windows into --peers";

/// What to check if no machine in the own subnet responds at all.
pub const ISOLATION_ADVICE: &str = "check the addresses and the firewalls, and use another network if \
    the hotspot or Wi-Fi isolates its clients (AP isolation)";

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
