//! Warnings about a node's machine, which nodes and commands derive from the status.

use crate::cluster::NodeStatus;
use crate::ident::{NodeName, counted};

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
