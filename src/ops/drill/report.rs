//! The report of `failover-drill` (schema 1), and its verdict.

use std::collections::BTreeMap;

use serde::Serialize;

use super::plan::DrillPlan;
use super::timeline::{IterationReport, TimingStats, times};
use crate::client::Servers;
use crate::load::meter::RequestCounts;
use crate::load::series::TimeBucket;

/// Timing statistics for one kind of fault.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct FaultSummary {
    /// How often this fault was injected.
    pub iterations: usize,
    /// The percentiles of each time, over those iterations.
    #[serde(flatten)]
    pub times: TimingStats,
}

/// Statistics and checker results for the whole drill.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct DrillSummary {
    /// The percentiles of each time, over all iterations.
    #[serde(flatten)]
    pub times: TimingStats,
    /// Statistics per fault, keyed by its name in `--faults`.
    pub by_fault: BTreeMap<&'static str, FaultSummary>,
    /// The load's writes, by outcome.
    #[serde(flatten)]
    pub counts: RequestCounts,
    /// The error with which most of the failed writes of the load have ended.
    pub commonest_failure: Option<String>,
    /// A sentence for each kind of request that the cluster has not served: it never succeeded, it
    /// failed too often, or it met an outage that was longer than a failover may take.
    pub unserved: Vec<String>,
    /// Acknowledged records that were checked. 0 if the ledgers could not be read.
    pub acked: u64,
    /// Acknowledged records that are missing on at least one node.
    pub lost: u64,
    /// Records that a node lists twice, or that have conflicting digests.
    pub duplicated: u64,
    /// True only if there were reads, and the history of every record is linearizable.
    pub linearizable: bool,
    /// How many operations the linearizability check covered.
    pub linearizable_checked: u64,
    /// How many of the checked operations were reads.
    pub linearizable_reads: u64,
    /// Records whose history is not linearizable.
    pub linearizable_missed: u64,
    /// Terms that had a leader.
    pub terms_led: u64,
    /// Terms that had more than one leader.
    pub terms_conflicting: u64,
    /// How often a healthy leader was replaced.
    pub spurious_elections: u64,
    /// Terms in which nobody won, so that the nodes voted again. That costs time, and is no error.
    pub repeated_votes: u64,
    /// Faults without times, because the nodes' histories lack them.
    pub unmeasured: usize,
    /// The longest time between two acknowledged writes in the whole drill, also between its faults.
    /// `None` without load.
    pub longest_gap_ms: Option<f64>,
    /// 99th percentile latency of successful load writes.
    pub p99_ms: Option<f64>,
    /// The median round-trip time between two nodes, before the load.
    pub round_trip_ms: Option<f64>,
    /// True if Ctrl-C ended the drill early.
    pub interrupted: bool,
    /// Why the drill aborted or skipped the ledger check. Not set by Ctrl-C.
    pub unfinished: Option<String>,
    /// Descriptions of safety violations. Only the first few per-record violations are listed.
    pub examples: Vec<String>,
}

/// The settings of the drill.
#[derive(Debug, Clone, Serialize)]
pub struct DrillConfig {
    /// The names of the nodes, in the order of `servers`.
    pub nodes: Vec<String>,
    /// The URLs of the servers.
    pub servers: Vec<String>,
    /// The faults, the workload and the timeouts.
    #[serde(flatten)]
    pub plan: DrillPlan,
    /// Version of the binary that ran the drill.
    pub version: &'static str,
}

impl DrillConfig {
    pub(super) fn new(plan: &DrillPlan, servers: &Servers, nodes: Vec<String>) -> Self {
        Self {
            nodes,
            servers: servers.iter().map(|server| server.url().to_owned()).collect(),
            plan: plan.clone(),
            version: env!("CARGO_PKG_VERSION"),
        }
    }
}

/// The report that `failover-drill --json` writes.
#[derive(Debug, Clone, Serialize)]
pub struct DrillReport {
    /// The version of this report's format.
    pub schema: u32,
    /// The result of the whole drill.
    pub verdict: Verdict,
    /// When the drill began, in milliseconds since the Unix epoch. Times in seconds count from
    /// here.
    pub started_unix_ms: u64,
    /// One for each injected fault, in order.
    pub iterations: Vec<IterationReport>,
    /// The writes of the load over time. Without load, these are the drill's own writes after each
    /// fault.
    pub timeline: Vec<TimeBucket>,
    /// The statistics and the results of the checks.
    pub summary: DrillSummary,
    /// The settings that the drill ran with.
    pub config: DrillConfig,
}

/// The result of a drill. Of several that apply, the last one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The drill ran to its end, and found nothing wrong.
    Passed,
    /// Ctrl-C ended the drill early.
    Interrupted,
    /// See [`DrillSummary::unserved`].
    RequestsFailed,
    /// A fault could not be injected, the cluster did not recover from one, or its records could not
    /// be checked.
    Unfinished,
    /// A record was lost or duplicated, a history is not linearizable, or a term had two leaders.
    Unsafe,
}

impl Verdict {
    fn of(summary: &DrillSummary) -> Self {
        let DrillSummary { lost, duplicated, linearizable_missed, terms_conflicting, .. } = summary;
        if lost + duplicated + linearizable_missed + terms_conflicting > 0 {
            Self::Unsafe
        } else if summary.unfinished.is_some() {
            Self::Unfinished
        } else if !summary.unserved.is_empty() {
            Self::RequestsFailed
        } else if summary.interrupted {
            Self::Interrupted
        } else {
            Self::Passed
        }
    }
}

impl DrillReport {
    /// Creates the report. Calculates the fields of `summary` that depend on the iterations.
    pub(super) fn new(
        config: DrillConfig,
        iterations: Vec<IterationReport>,
        mut summary: DrillSummary,
        started_unix_ms: u64,
        timeline: Vec<TimeBucket>,
    ) -> Self {
        summary.times = times(iterations.iter());
        summary.by_fault = by_fault(&iterations);
        summary.unmeasured = iterations.iter().filter(|it| it.measurement.0.is_none()).count();
        let verdict = Verdict::of(&summary);
        Self { schema: 1, verdict, started_unix_ms, iterations, timeline, summary, config }
    }
}

fn by_fault(iterations: &[IterationReport]) -> BTreeMap<&'static str, FaultSummary> {
    let mut by_fault = BTreeMap::new();
    for IterationReport { fault, .. } in iterations {
        by_fault.entry(fault.as_str()).or_insert_with(|| {
            let same = iterations.iter().filter(|iteration| iteration.fault == *fault);
            FaultSummary { iterations: same.clone().count(), times: times(same) }
        });
    }
    by_fault
}

#[cfg(test)]
mod tests {
    use stegcluster_api::failover::{PauseSource, Timeline, Times};

    use super::*;
    use crate::drill::FaultKind::{Crash, Freeze};
    use crate::measurement::Measurement;

    #[test]
    fn unserved_requests_fail_the_drill_but_a_lost_record_counts_more() {
        let verdict = |unserved_kinds, lost| {
            let unserved = vec![String::new(); unserved_kinds];
            Verdict::of(&DrillSummary { unserved, lost, ..DrillSummary::default() })
        };
        assert_eq!(verdict(0, 0), Verdict::Passed);
        assert_eq!(verdict(1, 0), Verdict::RequestsFailed);
        assert_eq!(verdict(1, 1), Verdict::Unsafe);
    }

    #[test]
    fn summarises_per_fault_and_overall() {
        let iterations = [(Crash, 4.0), (Freeze, 200.0), (Crash, 6.0)].map(|(fault, ms)| {
            let times = Times { pause_ms: Some(ms), ..Times::default() };
            let timeline = Timeline {
                origin_ms: 0.0,
                old_leader: "n1".parse().unwrap(),
                times,
                pauses: Vec::new(),
                pause_source: PauseSource::Probe,
                steps: Vec::new(),
                lanes: Vec::new(),
                arrows: Vec::new(),
            };
            IterationReport {
                fault,
                measurement: Measurement(Some(timeline)),
                ..IterationReport::default()
            }
        });
        let by_fault = by_fault(&iterations);
        assert_eq!(by_fault.keys().copied().collect::<Vec<_>>(), ["crash", "freeze"]);
        assert_eq!(by_fault["crash"].iterations, 2);
        assert_eq!(by_fault["crash"].times["pause_ms"].max, Some(6.0));
        let all = serde_json::to_value(&by_fault["freeze"]).unwrap();
        assert_eq!(all["pause_ms"]["p50"], 200.0);
        assert_eq!(times(iterations.iter())["pause_ms"].max, Some(200.0));
    }
}
