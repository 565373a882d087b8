//! The report of `bench` (schema 1).

use std::collections::BTreeMap;

use serde::Serialize;

use super::histogram::Percentiles;
use super::meter::{Counts, Part, Totals};
use super::monitor::Monitor;
use super::plan::LoadPlan;
use super::timeline::Second;
use crate::clock::{self, Instant, millis};
use crate::tools::client::Client;

/// The report that `bench --json` writes. Times are in milliseconds unless a name says otherwise.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct BenchReport {
    pub schema: u32,
    /// Version of the program.
    pub version: String,
    /// When counting began, in milliseconds since the Unix epoch.
    pub begun_unix_ms: u64,
    pub mode: String,
    /// `closed`: each client waits for its answer before it sends the next request, and latency
    /// counts from when a request was sent. `open`: requests are due at a steady rate, and latency
    /// counts from when a request was due.
    pub model: String,
    pub clients: usize,
    /// In an open loop: how many requests were due each second.
    pub rate_rps: Option<f64>,
    pub warm_up_s: f64,
    /// Finished requests, without the warm-up.
    pub requests: u64,
    #[serde(flatten)]
    pub counts: Counts,
    /// Share of requests that failed, 0 to 1.
    pub error_rate: f64,
    pub duration_s: f64,
    pub throughput_rps: f64,
    pub latency_ms: Percentiles,
    /// In an open loop: latency from when a request was sent, without the wait for a free client.
    /// Compare this, not `latency_ms`, with the latency of a closed loop.
    pub service_ms: Option<Percentiles>,
    /// In an open loop: time from when a request was due until it was sent.
    pub send_delay_ms: Option<Percentiles>,
    pub max_gap_ms: f64,
    pub per_node: BTreeMap<String, PartReport>,
    pub by_mode: BTreeMap<String, PartReport>,
    /// Elections during the run. Each new term counts as one election.
    pub elections: u64,
    pub leader_changes: Vec<LeaderChangeReport>,
    pub timeline: Vec<Second>,
    pub secret_bytes: usize,
    /// Number of files given with `--cover`.
    pub covers: usize,
    pub secrets: usize,
    pub method: Option<String>,
    pub seed: u64,
    pub servers: Vec<String>,
    /// True if Ctrl-C ended the run early.
    pub interrupted: bool,
    /// The first few different failures, and how often each occurred.
    pub failures: BTreeMap<String, u64>,
}

/// Requests of one mode, or of one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct PartReport {
    pub ok: u64,
    pub failed: u64,
    pub latency_ms: Percentiles,
}

impl From<&Part> for PartReport {
    fn from(part: &Part) -> Self {
        Self { ok: part.ok, failed: part.failed, latency_ms: part.latency.percentiles() }
    }
}

/// A node became leader.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct LeaderChangeReport {
    /// Seconds since counting began. Negative during the warm-up.
    pub t_s: f64,
    pub leader: String,
    pub term: u64,
}

impl BenchReport {
    pub fn new(
        client: &Client,
        plan: &LoadPlan,
        totals: &Totals,
        monitor: &Monitor,
        interrupted: bool,
    ) -> Self {
        let named = |(server, part): (&usize, &Part)| (monitor.name(client, *server), part.into());
        let open = plan.rate_rps.is_some();
        let age_ms = clock::now().saturating_duration_since(totals.started).as_millis() as u64;
        let Counts { ok, failed, .. } = totals.counts;
        let (requests, duration_s) = (ok + failed, totals.duration().as_secs_f64());
        Self {
            schema: 1,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            begun_unix_ms: clock::unix_ms().saturating_sub(age_ms),
            mode: plan.mix.to_string(),
            model: if open { "open" } else { "closed" }.to_owned(),
            clients: plan.clients,
            rate_rps: plan.rate_rps,
            warm_up_s: plan.warm_up.as_secs_f64(),
            requests,
            counts: totals.counts,
            error_rate: failed as f64 / requests.max(1) as f64,
            duration_s,
            throughput_rps: if duration_s > 0.0 { ok as f64 / duration_s } else { 0.0 },
            latency_ms: totals.latency.percentiles(),
            service_ms: open.then(|| totals.service.percentiles()),
            send_delay_ms: open.then(|| totals.send_delay.percentiles()),
            max_gap_ms: millis(totals.longest_gap()),
            per_node: totals.per_server.iter().map(named).collect(),
            by_mode: totals.by_mode.iter().map(|(m, part)| (m.to_string(), part.into())).collect(),
            elections: monitor.elections(),
            leader_changes: changes(monitor, totals.started),
            timeline: totals.seconds.rows(),
            secret_bytes: plan.secret_bytes,
            covers: plan.material.covers.len(),
            secrets: plan.material.secrets.len(),
            method: plan.material.method.map(|method| method.to_string()),
            seed: plan.seed,
            servers: client.servers().iter().map(|server| server.url().to_owned()).collect(),
            interrupted,
            failures: totals.failures.iter().cloned().collect(),
        }
    }
}

fn changes(monitor: &Monitor, started: Instant) -> Vec<LeaderChangeReport> {
    let since = |at: Instant| match at.checked_duration_since(started) {
        Some(after) => after.as_secs_f64(),
        None => -(started - at).as_secs_f64(),
    };
    let report = |change: &super::monitor::LeaderChange| LeaderChangeReport {
        t_s: since(change.at),
        leader: change.leader.clone(),
        term: change.term,
    };
    monitor.changes.iter().map(report).collect()
}
