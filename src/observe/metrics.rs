//! Every metric, its name, its labels and its help text, in one table.
//!
//! Each node has its own registry, so that several nodes in one test process do not share values.

use std::sync::{Mutex, PoisonError};

use prometheus::{
    Encoder, Gauge, GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec,
    IntGauge, IntGaugeVec, Opts, Registry, TextEncoder,
};

use super::traffic::Traffic;

/// Name and help text of a metric, for the constructors of its type.
trait Named {
    fn named(name: &str, help: &str) -> Self;
}

impl Named for Opts {
    fn named(name: &str, help: &str) -> Self {
        Self::new(format!("stegcluster_{name}"), help)
    }
}

impl Named for HistogramOpts {
    /// Each bucket's bound is twice the previous one: from 0.1 ms to about 13 s for seconds,
    /// because a commit takes about 1 ms and a stalled disk takes seconds, and from 1 to 128 for
    /// numbers.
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
            /// Held by [`Metrics::count_messages`], so that no message is counted twice.
            counting: Mutex<()>,
            $(#[doc = $help] pub $name: $type,)*
        }

        impl Metrics {
            /// # Panics
            /// Never: all names are valid constants, and each call uses a new registry.
            pub fn new() -> Self {
                let metrics = Self {
                    registry: Registry::new(),
                    counting: Mutex::default(),
                    $($name: $type::$make(Named::named(stringify!($name), $help) $(, &$labels)?)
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
    requests_held_bytes: IntGauge::with_opts(), "Memory that the bodies of requests hold.";
    requests_refused_total: IntCounterVec::new(["reason"]), "Requests refused for lack of time (late) or memory (size).";
    codec_jobs_total: IntCounterVec::new(["outcome"]), "Codec jobs: ok, error (it panicked), or abandoned by their clients.";
    codec_seconds: Histogram::with_opts(), "Seconds of one codec job, without waiting.";
    codec_queue: IntGauge::with_opts(), "Codec jobs that wait for a thread.";
    cover_lookups_total: IntCounterVec::new(["outcome"]), "Lookups in the cover cache: hit or miss.";
    covers_evicted_total: IntCounter::with_opts(), "Entries evicted from the cover cache.";
    covers: IntGauge::with_opts(), "Entries in the cover cache. A cover can have several.";
    covers_bytes: IntGauge::with_opts(), "Memory that the cover cache uses.";
    cluster_healthy: IntGauge::with_opts(), "1 if writes commit and every node replicates.";
    cluster_quorum: IntGauge::with_opts(), "1 if this node reaches a leader that commits writes.";
    cluster_can_lose: IntGauge::with_opts(), "Number of nodes whose loss writes would survive.";
    raft_term: IntGauge::with_opts(), "Current Raft term.";
    raft_is_leader: IntGauge::with_opts(), "1 on the leader.";
    raft_committed_index: IntGauge::with_opts(), "Last committed log index.";
    raft_applied_index: IntGauge::with_opts(), "Last applied log index.";
    raft_last_log_index: IntGauge::with_opts(), "Last log index.";
    raft_leader_changes_total: IntCounter::with_opts(), "Leader changes that this node noticed.";
    raft_campaigns_total: IntCounter::with_opts(), "Election campaigns that this node started.";
    raft_fsync_seconds: Histogram::with_opts(), "Seconds of one fsync of the Raft log.";
    raft_write_age_seconds: Gauge::with_opts(), "Age of the log write in progress. 0 if there is none.";
    raft_group_commit_writes: Histogram::with_opts(), "Log writes that shared one fsync.";
    ledger_records_total: IntCounter::with_opts(), "Records that this process applied to the ledger.";
    solo: IntGauge::with_opts(), "1 while this node has no quorum and serves alone.";
    journal_records: IntGauge::with_opts(), "Records in the journal, which wait for a quorum.";
    journal_bytes: IntGauge::with_opts(), "Size of the records in the journal.";
    journal_drained_total: IntCounter::with_opts(), "Records moved from the journal to the ledger.";
    journal_conflicts_total: IntCounter::with_opts(), "Records that got a new id when they left the journal, because another embed already used theirs.";
    peer_requests_total: IntCounterVec::new(["peer", "message", "outcome"]), "Messages to peers: ok, refused or lost.";
    detector_missed_probes_total: IntCounter::with_opts(), "Probes that the leader did not answer in time.";
    detector_patience_seconds: Gauge::with_opts(), "Time added to the probe timeout because this machine itself is running late.";
    peer_healthy: IntGaugeVec::new(["peer"]), "1 if the peer responds and replicates.";
    certificate_expiry_timestamp_seconds: IntGaugeVec::new(["certificate"]), "Unix time at which a certificate in use expires: node, client or ca. The earliest one if a file has several.";
    process_percent: GaugeVec::new(["resource"]), "Use of CPU and memory by this process.";
}

impl Metrics {
    /// Updates `peer_requests_total` from the counters in `traffic`. Call this before rendering.
    /// Sending a message then only costs an atomic addition, not a label lookup.
    pub fn count_messages(&self, traffic: &Traffic) {
        let _one = self.counting.lock().unwrap_or_else(PoisonError::into_inner);
        for (labels, total) in traffic.endings().into_iter().filter(|(_, total)| *total > 0) {
            let counter = self.peer_requests_total.with_label_values(&labels);
            // If a peer has two addresses, the metric shows the larger of their counters.
            counter.inc_by(total.saturating_sub(counter.get()));
        }
    }

    /// Returns all metrics in the Prometheus text format, version 0.0.4.
    pub fn render(&self) -> String {
        let mut text = Vec::new();
        if let Err(error) = TextEncoder::new().encode(&self.registry.gather(), &mut text) {
            tracing::error!(cause = %error, "metrics could not be rendered");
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

    use super::*;
    use crate::observe::traffic::{Kind, Outcome};

    #[test]
    fn messages_to_peers_are_counted_by_peer_kind_and_outcome() {
        let (metrics, traffic) = (Metrics::new(), Traffic::default());
        let (known, unknown) = (traffic.peer("10.0.0.2:5002"), traffic.peer("10.0.0.3:5003"));
        traffic.set_names(BTreeMap::from([("10.0.0.2:5002".to_owned(), "n2".parse().unwrap())]));
        known.sent(Kind::Vote);
        for outcome in [Outcome::Answered, Outcome::Answered, Outcome::Refused, Outcome::Lost] {
            known.ended(Kind::Append, outcome);
            unknown.ended(Kind::Append, outcome);
        }
        // Calling this twice must not count messages twice.
        metrics.count_messages(&traffic);
        metrics.count_messages(&traffic);
        let of = |outcome, count| {
            format!(
                "stegcluster_peer_requests_total{{message=\"append\",outcome=\"{outcome}\",peer=\"n2\"}} {count}"
            )
        };
        let text = metrics.render();
        let counted: Vec<&str> =
            text.lines().filter(|line| line.starts_with("stegcluster_peer_requests")).collect();
        assert_eq!(counted, [of("lost", 1), of("ok", 2), of("refused", 1)]);
        known.ended(Kind::Append, Outcome::Answered);
        metrics.count_messages(&traffic);
        assert!(metrics.render().contains(&of("ok", 3)));
    }
}
