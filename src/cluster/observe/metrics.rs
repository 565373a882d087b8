//! Defines all Prometheus metrics in one table.
//!
//! Each node has its own registry, so that several nodes in one test process do not share values.

use parking_lot::Mutex;
use prometheus::{
    Encoder, Gauge, GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec,
    IntGauge, IntGaugeVec, Opts, Registry, TextEncoder,
};

use super::traffic::TrafficCounters;

/// Builds a metric's options from its name and help text.
trait MetricOpts {
    fn named(name: &str, help: &str) -> Self;
}

impl MetricOpts for Opts {
    fn named(name: &str, help: &str) -> Self {
        Self::new(format!("stegcluster_{name}"), help)
    }
}

impl MetricOpts for HistogramOpts {
    /// Uses exponential buckets: 0.1 ms to 13 s for durations, which covers both commits and disk
    /// stalls, and 1 to 128 for counts.
    fn named(name: &str, help: &str) -> Self {
        let (first, count) = if name.ends_with("_seconds") { (0.0001, 18) } else { (1.0, 8) };
        let buckets = (0..count).map(|power| first * f64::powi(2.0, power));
        Self::new(format!("stegcluster_{name}"), help).buckets(buckets.collect())
    }
}

/// Defines [`Metrics`] from a table of names, constructors, labels and help texts.
macro_rules! metrics {
    ($($name:ident: $type:ident::$make:ident($($labels:expr)?), $help:literal;)*) => {
        /// All metrics of one node.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            /// Held while a counter is copied, so that nothing is counted twice.
            counting: Mutex<()>,
            $(#[doc = $help] pub $name: $type,)*
        }

        impl Metrics {
            /// Creates all metrics in a new registry.
            ///
            /// # Panics
            /// If the table has an invalid or duplicate name.
            pub fn new() -> Self {
                let metrics = Self {
                    registry: Registry::new(),
                    counting: Mutex::default(),
                    $($name: $type::$make(MetricOpts::named(stringify!($name), $help) $(, &$labels)?)
                        .expect("metric names and labels are valid constants"),)*
                };
                $(metrics
                    .registry
                    .register(Box::new(metrics.$name.clone()))
                    .expect("each metric is registered once in a new registry");)*
                metrics
            }
        }
    };
}

metrics! {
    http_requests_total: IntCounterVec::new(["route", "status"]), "Requests on the client port.";
    http_request_seconds: HistogramVec::new(["route"]), "Seconds from request head to response head.";
    http_in_progress: IntGauge::with_opts(), "Client requests in progress.";
    requests_held_bytes: IntGauge::with_opts(), "Memory held by request bodies.";
    requests_rejected_total: IntCounterVec::new(["reason"]), "Requests rejected by the scheduler: timeout or size.";
    codec_seconds: Histogram::with_opts(), "Duration of a codec job, excluding queueing.";
    codec_queue: IntGauge::with_opts(), "Codec jobs that wait for a thread or for memory.";
    cover_lookups_total: IntCounterVec::new(["outcome"]), "Lookups in the cover cache: hit or miss.";
    covers_evicted_total: IntCounter::with_opts(), "Entries evicted from the cover cache.";
    references_missing: IntGauge::with_opts(), "Marked images whose reference this node lacks.";
    references_unavailable: IntGauge::with_opts(), "Those of the missing references that no other member can send.";
    last_backup_timestamp_seconds: IntGauge::with_opts(), "When a client last saved or restored a backup through this node, or 0.";
    image_index_bytes: IntGauge::with_opts(), "Memory of the index of images, which jobs cannot use.";
    covers: IntGauge::with_opts(), "Entries in the cover cache. A cover can have several.";
    covers_bytes: IntGauge::with_opts(), "Memory that the cover cache uses.";
    cluster_healthy: IntGauge::with_opts(), "1 if writes commit and every node replicates.";
    cluster_quorum: IntGauge::with_opts(), "1 if this node reaches a leader that commits writes.";
    cluster_can_lose: IntGauge::with_opts(), "Number of node failures that writes can tolerate.";
    raft_term: IntGauge::with_opts(), "Current Raft term.";
    raft_is_leader: IntGauge::with_opts(), "1 on the leader.";
    raft_committed_index: IntGauge::with_opts(), "Last committed log index.";
    raft_applied_index: IntGauge::with_opts(), "Last applied log index.";
    raft_last_log_index: IntGauge::with_opts(), "Last log index.";
    raft_leader_changes_total: IntCounter::with_opts(), "Leader changes that this node noticed.";
    raft_campaigns_total: IntCounter::with_opts(), "Election campaigns that this node started.";
    raft_fsync_seconds: Histogram::with_opts(), "Duration of a Raft log fsync.";
    raft_fsync_p99_seconds: Gauge::with_opts(), "The 99th percentile of the last 100 Raft log fsyncs. 0 before the first.";
    raft_write_age_seconds: Gauge::with_opts(), "Age of the log write in progress. 0 if there is none.";
    raft_group_commit_writes: Histogram::with_opts(), "Log writes that shared one fsync.";
    ledger_records_total: IntCounter::with_opts(), "Records that this process applied to the ledger.";
    test_records: IntGauge::with_opts(), "Records of benchmarks and drills that are not deleted yet.";
    node_mode: IntGaugeVec::new(["mode"]), "1 for the mode that this node is in: forming, joining, normal, solo or failed.";
    solo: IntGauge::with_opts(), "1 while this node is in solo mode.";
    peer_requests_total: IntCounterVec::new(["peer", "message", "outcome"]), "Messages to peers: ok, rejected or lost.";
    detector_missed_probes_total: IntCounter::with_opts(), "Leader probes that timed out.";
    detector_probe_grace_seconds: Gauge::with_opts(), "Time added to the probe timeout to compensate for scheduler lag.";
    peer_link_seconds: GaugeVec::new(["peer", "value"]), "The link to a peer: its measured srtt, rttvar and rto (RFC 6298), and the derived probe_timeout and silence_max.";
    peer_healthy: IntGaugeVec::new(["peer"]), "1 if the peer responds and replicates.";
    start_time_seconds: Gauge::with_opts(), "Unix time at which this node started.";
    disk_free_bytes: IntGauge::with_opts(), "Space that the node may still use on the file system of its data directory.";
    clock_skew_seconds: Gauge::with_opts(), "This node's clock minus the median of all nodes.";
    process_percent: GaugeVec::new(["resource"]), "Use of CPU and memory by this process.";
}

impl Metrics {
    /// Copies the counters in `traffic` to `peer_requests_total`. Call this before rendering.
    /// Deferring the copy keeps label lookups off the send path.
    pub fn sync_traffic(&self, traffic: &TrafficCounters) {
        let _guard = self.counting.lock();
        for (labels, total) in traffic.totals().into_iter().filter(|(_, total)| *total > 0) {
            let counter = self.peer_requests_total.with_label_values(&labels);
            // If a peer has two addresses, the metric shows the larger of their counters.
            counter.inc_by(total.saturating_sub(counter.get()));
        }
    }

    /// Returns all metrics in the Prometheus text format, version 0.0.4.
    pub fn render(&self) -> String {
        let mut text = Vec::new();
        if let Err(error) = TextEncoder::new().encode(&self.registry.gather(), &mut text) {
            tracing::error!(cause = %error, "failed to render metrics");
        }
        String::from_utf8_lossy(&text).into_owned()
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use stegcluster_api::traffic::RpcKind;

    use super::*;
    use crate::observe::traffic::RpcEvent;

    #[test]
    fn messages_to_peers_are_counted_by_peer_kind_and_outcome() {
        let (metrics, traffic) = (Metrics::new(), TrafficCounters::default());
        let (known, unknown) = (traffic.peer("10.0.0.2:5002"), traffic.peer("10.0.0.3:5003"));
        traffic.set_names(BTreeMap::from([("10.0.0.2:5002".to_owned(), "n2".parse().unwrap())]));
        known.count(RpcKind::Vote, RpcEvent::Sent);
        for outcome in
            [RpcEvent::Responded, RpcEvent::Responded, RpcEvent::Rejected, RpcEvent::Lost]
        {
            known.count(RpcKind::Append, outcome);
            unknown.count(RpcKind::Append, outcome);
        }
        // Calling this twice must not count messages twice.
        metrics.sync_traffic(&traffic);
        metrics.sync_traffic(&traffic);
        let expected = |outcome, count| {
            format!(
                "stegcluster_peer_requests_total{{message=\"append\",outcome=\"{outcome}\",peer=\"n2\"}} {count}"
            )
        };
        let text = metrics.render();
        let lines: Vec<&str> =
            text.lines().filter(|line| line.starts_with("stegcluster_peer_requests")).collect();
        assert_eq!(lines, [expected("lost", 1), expected("ok", 2), expected("rejected", 1)]);
        known.count(RpcKind::Append, RpcEvent::Responded);
        metrics.sync_traffic(&traffic);
        assert!(metrics.render().contains(&expected("ok", 3)));
    }
}
