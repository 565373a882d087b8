//! Warnings about a node's machine, which nodes and commands derive from the status.

use crate::cluster::NodeStatus;

/// Returns a warning if the machines of some `nodes` have got other addresses.
pub fn address_changes<'a>(nodes: impl IntoIterator<Item = &'a NodeStatus>) -> Option<String> {
    let change = |node: &NodeStatus| {
        Some(format!("{} has moved from {} to {}", node.id, node.ip, node.new_ip.as_ref()?))
    };
    let changes: Vec<String> = nodes.into_iter().filter_map(change).collect();
    (!changes.is_empty()).then(|| {
        format!(
            "{}; restart each moved node with the new addresses in --peers or cluster.yaml",
            changes.join(", and ")
        )
    })
}
