//! Advice about a node's machine: its network, its clock and its leftover data.

use stegcluster_api::cluster::NodeStatus;
use stegcluster_api::ident::{NodeName, counted};
use stegcluster_platform::step::{NodeRef, Step};

/// Returns what to do about the data of `node`, whose members all ran on loopback.
pub fn leftover_advice(node: NodeRef) -> String {
    format!("to begin a new cluster, {}", Step::SetAside(node))
}

/// Returns what to do about `own`, which reaches a majority that does not reach it.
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
