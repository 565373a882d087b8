//! The report of `failover-drill` (schema 1), and its verdict.

use std::collections::BTreeMap;

use serde::Serialize;

use super::history::Counts;
use super::plan::DrillPlan;
use super::target::Ground;
use super::timeline::{IterationReport, Times, times};

/// All faults of one kind.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct FaultSummary {
    pub iterations: usize,
    #[serde(flatten)]
    pub times: Times,
}

/// The drill as a whole.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Summary {
    #[serde(flatten)]
    pub times: Times,
    /// Keyed by the fault's name in the iterations.
    pub by_fault: BTreeMap<&'static str, FaultSummary>,
    /// The load's writes, by outcome.
    #[serde(flatten)]
    pub counts: Counts,
    /// Acknowledged records that were checked. 0 if the ledgers could not be read.
    pub acked: u64,
    pub lost: u64,
    pub duplicated: u64,
    /// True only if there were reads, and the history of every record is linearizable.
    pub linearizable: bool,
    /// How many operations the linearizability check covered.
    pub linearizable_checked: u64,
    /// How many of these operations were reads.
    pub linearizable_reads: u64,
    /// Records whose history is not linearizable.
    pub linearizable_missed: u64,
    /// Terms that had a leader.
    pub terms_led: u64,
    /// Terms that had more than one leader.
    pub terms_conflicting: u64,
    /// Elections that no fault caused. Each new term counts as one election.
    pub spurious_elections: u64,
    /// The longest time without a successful write in the whole drill. Without load, the longest
    /// gap of any iteration.
    pub max_gap_ms: f64,
    pub p99_ms: Option<f64>,
    /// True if Ctrl-C ended the drill early.
    pub interrupted: bool,
    /// Why iterations or the check of the records are missing, unless Ctrl-C ended the drill.
    pub unfinished: Option<String>,
    /// Targets that were missed, with a sentence for each.
    pub missed: Vec<String>,
    /// Violations, with a sentence for each: two leaders of one term, histories that are not
    /// linearizable, records lost or doubled. For records, only the first few examples are listed.
    pub examples: Vec<String>,
    /// Number of violations that are not about a record, such as two leaders of one term.
    #[serde(skip)]
    pub violations: usize,
}

/// The settings of the drill.
#[derive(Debug, Clone, Serialize)]
pub struct Setup {
    pub local: bool,
    pub servers: Vec<String>,
    #[serde(flatten)]
    pub plan: DrillPlan,
    pub version: &'static str,
}

/// The report that `failover-drill --json` writes.
#[derive(Debug, Clone, Serialize)]
pub struct DrillReport {
    pub schema: u32,
    pub iterations: Vec<IterationReport>,
    pub summary: Summary,
    pub seed: u64,
    pub config: Setup,
}

impl DrillReport {
    /// Creates the report. Calculates the fields of `summary` that depend on the iterations.
    pub(super) fn new(
        plan: &DrillPlan,
        ground: &Ground,
        iterations: Vec<IterationReport>,
        mut summary: Summary,
    ) -> Self {
        summary.times = times(iterations.iter());
        summary.by_fault = by_fault(&iterations);
        if plan.clients == 0 {
            summary.max_gap_ms = summary.times["client_gap_ms"].max.unwrap_or(0.0);
        }
        let measured = serde_json::to_value(&summary).unwrap_or_default();
        summary.missed = plan.slo.iter().filter_map(|target| target.missed(&measured)).collect();
        let config = Setup {
            local: matches!(ground, Ground::Local(_)),
            servers: ground.servers().iter().map(|server| server.url().to_owned()).collect(),
            plan: plan.clone(),
            version: env!("CARGO_PKG_VERSION"),
        };
        Self { schema: 1, iterations, summary, seed: plan.seed, config }
    }

    /// Returns true if no acknowledged record was lost, doubled or changed, every record's history
    /// is linearizable, and there was no other violation, such as two leaders of one term.
    pub fn is_sound(&self) -> bool {
        let Summary { lost, duplicated, linearizable_missed, violations, .. } = &self.summary;
        (*lost, *duplicated, *linearizable_missed, *violations) == (0, 0, 0, 0)
    }

    /// Returns true if the cluster recovered from every fault and met all targets.
    pub fn met_targets(&self) -> bool {
        self.summary.unfinished.is_none() && self.summary.missed.is_empty()
    }
}

fn by_fault(iterations: &[IterationReport]) -> BTreeMap<&'static str, FaultSummary> {
    let mut by_fault = BTreeMap::new();
    for IterationReport { fault, .. } in iterations {
        by_fault.entry(*fault).or_insert_with(|| {
            let same = iterations.iter().filter(|iteration| iteration.fault == *fault);
            FaultSummary { iterations: same.clone().count(), times: times(same) }
        });
    }
    by_fault
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_is_summed_up_apart_and_all_together() {
        let iterations =
            [("sigkill", 4.0), ("sigstop", 200.0), ("sigkill", 6.0)].map(|(fault, ms)| {
                IterationReport { fault, first_commit_ms: Some(ms), ..IterationReport::default() }
            });
        let by_fault = by_fault(&iterations);
        assert_eq!(by_fault.keys().copied().collect::<Vec<_>>(), ["sigkill", "sigstop"]);
        assert_eq!(by_fault["sigkill"].iterations, 2);
        assert_eq!(by_fault["sigkill"].times["first_commit_ms"].max, Some(6.0));
        let all = serde_json::to_value(&by_fault["sigstop"]).unwrap();
        assert_eq!(all["first_commit_ms"]["p50"], 200.0);
        assert_eq!(times(iterations.iter())["first_commit_ms"].max, Some(200.0));
    }
}
