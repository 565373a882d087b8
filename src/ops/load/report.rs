//! The report of `bench` (schema 1).

use std::collections::BTreeMap;

use serde::Serialize;
use stegcluster_api::ident::counted;
use stegcluster_platform::clock::{self, Instant, millis};

use super::generator::{LoadPlan, Pacing};
use super::histogram::Percentiles;
use super::meter::Responder;
use super::meter::{LoadStats, RequestCounts, ServerStats};
use super::monitor::{LeaderChange, LeaderMonitor};
use super::series::TimeBucket;
use super::verdict::{Findings, Verdict};
use crate::client::{Client, ClientError};
use crate::measurement::Measurement;

/// An open loop has fallen behind if it takes longer than its schedule by this share, and by this
/// time.
const OVERRUN_SHARE_MAX: f64 = 0.1;
const OVERRUN_S_MAX: f64 = 1.0;

/// The report that `bench --json` writes.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct BenchReport {
    /// The version of this report's format.
    pub schema: u32,
    /// Version of the binary.
    pub version: String,
    /// When measurement started, in milliseconds since the Unix epoch.
    pub started_unix_ms: u64,
    /// The kind of request: `embed`, `extract`, `roundtrip` or `commit`.
    pub mode: String,
    /// The load model, `closed` or `open`. See [`Pacing`].
    pub model: String,
    /// The number of concurrent clients.
    pub clients: usize,
    /// The target request rate of an open loop.
    pub rate_rps: Option<f64>,
    /// How the run has ended.
    pub verdict: Verdict,
    /// The run fails if this share of the requests, or more, fail or store nothing.
    pub max_failed_percent: f64,
    /// Finished requests.
    pub requests: u64,
    /// The finished requests, by outcome.
    #[serde(flatten)]
    pub counts: RequestCounts,
    /// Fraction of requests that failed, 0 to 1.
    pub error_rate: f64,
    /// Time from the start of measurement until the last request ended.
    pub duration_s: f64,
    /// Successful requests per second.
    pub throughput_rps: f64,
    /// The bodies of the successful requests and of their responses, to and from all nodes.
    pub bytes_per_s: f64,
    /// True if an open loop took much longer than its schedule.
    pub fell_behind: bool,
    /// Time from when a successful request was due until its response.
    pub latency_ms: Percentiles,
    /// In an open loop: latency from when a request was sent, without the wait for a free client.
    /// Compare this, not `latency_ms`, with the latency of a closed loop.
    pub service_ms: Option<Percentiles>,
    /// In an open loop: time from when a request was due until it was sent.
    pub send_delay_ms: Option<Percentiles>,
    /// The longest time in which no request of any client succeeded.
    pub max_gap_ms: f64,
    /// Keyed by the node's name, or by its address if the name is unknown.
    pub per_node: BTreeMap<String, NodeReport>,
    /// Elections during the run. Each new term counts as one election.
    pub elections: u64,
    /// The new leaders during the run, oldest first.
    pub leader_changes: Vec<LeaderChangeReport>,
    /// The nodes that stopped responding during the run.
    pub node_losses: Vec<NodeLossReport>,
    /// One bucket for each second, for at most one day.
    pub timeline: Vec<TimeBucket>,
    /// The size of the secret in each embed.
    pub secret_bytes: usize,
    /// The requested embedding method. `None` if the nodes chose it.
    pub method: Option<String>,
    /// True if the run had temporary nodes.
    pub local: bool,
    /// The names of the nodes, in the order of `servers`.
    pub nodes: Vec<String>,
    /// The URLs to which the load was sent.
    pub servers: Vec<String>,
    /// Where other machines reach `servers`. The load reaches a node on its own machine at
    /// 127.0.0.1.
    #[serde(skip)]
    pub addresses: Vec<String>,
    /// True if Ctrl-C ended the run early.
    pub interrupted: bool,
    /// Why the run ended early, if the cluster was unreachable or had no quorum.
    pub outage: Option<String>,
    /// The first few distinct failures, and how often each occurred.
    pub failures: BTreeMap<String, u64>,
}

/// Statistics for one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct NodeReport {
    /// Requests that succeeded on this node.
    pub ok: u64,
    /// Embeds that this node served without a record.
    pub no_record: u64,
    /// Failed requests whose last attempt went to this node.
    pub failed: u64,
    /// Time from when a successful request was due until its response.
    pub latency_ms: Percentiles,
}

/// Returns a report for each node, and for each proxy through which requests have failed.
fn per_node(
    client: &Client,
    totals: &LoadStats,
    monitor: &LeaderMonitor,
) -> BTreeMap<String, NodeReport> {
    let name_of = |server: usize| match totals.reached.get(&server).map(Vec::from_iter).as_deref() {
        None => monitor.name(client, server),
        Some([only]) => only.to_string(),
        Some(_) => client.servers().nth(server).address().to_owned(),
    };
    // A node that has completed no request gets a row too.
    let idle = (0..client.servers().len()).filter(|server| !totals.reached.contains_key(server));
    let mut rows: BTreeMap<String, NodeReport> =
        idle.map(|server| (name_of(server), NodeReport::default())).collect();
    for (responder, ServerStats { counts, latency }) in &totals.per_responder {
        let name = match responder {
            Responder::Node(name) => name.to_string(),
            Responder::Server(server) => name_of(*server),
        };
        let row = rows.entry(name).or_default();
        row.ok += counts.ok;
        row.no_record += counts.no_record;
        row.failed += counts.failed;
        if counts.failed < counts.total() {
            row.latency_ms = latency.percentiles();
        }
    }
    rows
}

/// A node became leader.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct LeaderChangeReport {
    /// Seconds since measurement started.
    pub t_s: f64,
    /// The new leader's name.
    pub leader: String,
    /// The term in which it leads.
    pub term: u64,
    /// When the fault began that led to this leader, like `t_s`. `None` if the nodes do not know
    /// it.
    pub fault_t_s: Option<f64>,
    /// The timeline of the failover, if the nodes' histories have it.
    #[serde(flatten)]
    pub measurement: Measurement,
}

/// A node stopped responding.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct NodeLossReport {
    /// Seconds since measurement started.
    pub t_s: f64,
    /// The node's name.
    pub node: String,
}

impl BenchReport {
    /// Builds the report of a finished load test.
    pub fn new(
        client: &Client,
        plan: &LoadPlan,
        totals: &LoadStats,
        monitor: &LeaderMonitor,
        interrupted: bool,
        local: bool,
        max_failed_percent: f64,
    ) -> Self {
        let rate_rps = match plan.pacing {
            Pacing::Open { rate_rps, .. } => Some(rate_rps),
            Pacing::Closed { .. } => None,
        };
        let open = rate_rps.is_some();
        let age_ms = clock::now().saturating_duration_since(totals.started).as_millis() as u64;
        let RequestCounts { ok, failed, .. } = totals.counts;
        let requests = totals.counts.total();
        let duration_s = totals.duration().as_secs_f64();
        let per_second =
            |total: u64| if duration_s > 0.0 { total as f64 / duration_s } else { 0.0 };
        let report = Self {
            schema: 1,
            verdict: Verdict::default(),
            max_failed_percent,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            started_unix_ms: clock::unix_ms().saturating_sub(age_ms),
            mode: plan.mode.to_string(),
            model: if open { "open" } else { "closed" }.to_owned(),
            clients: plan.clients,
            rate_rps,
            requests,
            counts: totals.counts,
            error_rate: failed as f64 / requests.max(1) as f64,
            duration_s,
            throughput_rps: per_second(ok),
            bytes_per_s: per_second(totals.bytes),
            fell_behind: rate_rps
                .is_some_and(|rate| is_overdue(requests as f64 / rate, duration_s)),
            latency_ms: totals.latency.percentiles(),
            service_ms: open.then(|| totals.service.percentiles()),
            send_delay_ms: open.then(|| totals.send_delay.percentiles()),
            max_gap_ms: millis(totals.longest_gap()),
            per_node: per_node(client, totals, monitor),
            elections: monitor.elections(),
            leader_changes: changes(monitor, totals.started),
            node_losses: monitor
                .losses
                .iter()
                .map(|loss| NodeLossReport {
                    t_s: loss.at.saturating_duration_since(totals.started).as_secs_f64(),
                    node: loss.node.clone(),
                })
                .collect(),
            timeline: totals.seconds.rows(),
            secret_bytes: plan.data.secret.size(),
            method: plan.data.method.map(|method| method.to_string()),
            local,
            nodes: (0..client.servers().len()).map(|server| monitor.name(client, server)).collect(),
            servers: client.servers().iter().map(|server| server.url().to_owned()).collect(),
            addresses: (0..client.servers().len())
                .map(|server| monitor.address(client, server))
                .collect(),
            interrupted,
            outage: client.outage().map(ToString::to_string),
            failures: totals.failures.clone(),
        };
        let lacked_quorum =
            monitor.has_seen_solo || matches!(client.outage(), Some(ClientError::NoQuorum { .. }));
        let findings = Findings {
            counts: report.counts,
            max_failed_percent,
            has_outage: report.outage.is_some(),
            lacked_quorum,
            is_interrupted: report.interrupted,
        };
        Self { verdict: Verdict::of(findings), ..report }
    }

    /// Returns the reason for the verdict, without a full stop.
    pub fn headline(&self) -> String {
        if self.outage.is_some() && self.verdict != Verdict::NoQuorum {
            return format!("the load ended early, after {}", counted(self.requests, "request"));
        }
        self.verdict.reason(self.counts, self.max_failed_percent)
    }
}

fn is_overdue(scheduled_s: f64, duration_s: f64) -> bool {
    duration_s - scheduled_s > OVERRUN_S_MAX.max(scheduled_s * OVERRUN_SHARE_MAX)
}

fn changes(monitor: &LeaderMonitor, started: Instant) -> Vec<LeaderChangeReport> {
    let seconds = |at_ms: f64| (at_ms - monitor.collector.ms(started)) / 1e3;
    let report = |change: &LeaderChange| {
        let timeline = change.timeline.as_ref();
        let elected_ms = timeline.and_then(|it| Some(it.origin_ms + it.times.elected_ms?));
        LeaderChangeReport {
            t_s: seconds(elected_ms.unwrap_or_else(|| monitor.collector.ms(change.seen))),
            leader: change.leader.clone(),
            term: change.term,
            fault_t_s: timeline.map(|it| seconds(it.origin_ms)),
            measurement: Measurement(timeline.cloned()),
        }
    };
    monitor.changes.iter().map(report).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_overrun_means_that_the_cluster_fell_behind() {
        assert!(is_overdue(10.0, 16.9));
        assert!(!is_overdue(1.0, 1.5) && !is_overdue(600.0, 610.0));
    }
}
