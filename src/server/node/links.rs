//! Reports the round trips to the peers, and the timeouts that follow from them, in the status and
//! the metrics.

use std::time::Duration;

use stegcluster_api::cluster::{LinkStatus, NodeStatus};
use stegcluster_api::ident::NodeName;
use stegcluster_cluster::detector::Timeouts;
use stegcluster_cluster::observe::metrics::Metrics;
use stegcluster_cluster::peer::ROUND_TRIPS_PER_REQUEST;
use stegcluster_cluster::replica::Replica;
use stegcluster_platform::clock;

/// Reads one value of a link, in milliseconds.
type Field = fn(&LinkStatus) -> f64;

/// The values of the metric's label `value`.
const FIELDS: [(&str, Field); 5] = [
    ("srtt", |link| link.srtt_ms),
    ("rttvar", |link| link.rttvar_ms),
    ("rto", |link| link.rto_ms),
    ("probe_timeout", |link| link.probe_timeout_ms),
    ("silence_max", |link| link.silence_max_ms),
];

/// Returns the status of the link to `raft_addr`, or `None` before the first measurement.
pub(super) fn status(replica: &Replica, raft_addr: &str) -> Option<LinkStatus> {
    let round_trip = replica.links.round_trip(raft_addr)?;
    let timeouts = Timeouts::derive(&replica.config.timings, round_trip.rto);
    Some(LinkStatus {
        srtt_ms: clock::millis(round_trip.smoothed),
        rttvar_ms: clock::millis(round_trip.variation),
        rto_ms: clock::millis(round_trip.rto),
        probe_timeout_ms: clock::millis(timeouts.probe_timeout),
        silence_max_ms: clock::millis(timeouts.silence_max),
    })
}

/// Returns `timeout`, plus the time that a request may spend on `link`.
pub(super) fn extended(timeout: Duration, link: Option<LinkStatus>) -> Duration {
    let rto = Duration::from_secs_f64(link.map_or(0.0, |link| link.rto_ms) / 1000.0);
    timeout + rto * ROUND_TRIPS_PER_REQUEST
}

/// Sets the metrics of the links to `nodes`.
pub(super) fn export(metrics: &Metrics, nodes: &[NodeStatus]) {
    for node in nodes {
        let Some(link) = &node.link else { continue };
        for (label, field) in FIELDS {
            let gauge = metrics.peer_link_seconds.with_label_values(&[node.id.as_str(), label]);
            gauge.set(field(link) / 1000.0);
        }
    }
}

/// Removes the metrics of the link to a former member.
pub(super) fn remove_metrics(metrics: &Metrics, peer: &NodeName) {
    for (label, _) in FIELDS {
        // This fails only if there is no such metric.
        let _ = metrics.peer_link_seconds.remove_label_values(&[peer.as_str(), label]);
    }
}
