//! A Jepsen-style fault drill: runs a workload, injects faults, and checks that no acknowledged
//! record is lost or duplicated. It uses only the public API.
//!
//! See [`run`]. `iteration` drives the faults; `ledger_check`, `linearizability` and
//! `availability` are the checkers.

mod availability;
pub mod evidence;
mod failover;
mod faults;
pub mod history;
mod iteration;
mod leaders;
mod ledgers;
pub mod linearizability;
mod plan;
mod preconditions;
mod probe;
pub mod report;
pub mod timeline;
mod workload;

pub use faults::{FaultKind, parse_faults};
pub use iteration::{IterationOutcome, Recovery};
pub use plan::DrillPlan;
pub use report::DrillReport;

use self::availability::Demand;
use self::history::{History, Operation};
use self::iteration::{Drill, DrillEnd};
use self::report::{DrillConfig, DrillSummary};
use self::timeline::{IterationReport, Quantiles};
use self::workload::Workload;

use stegcluster_analysis::ledger_check::{self, LedgerCheck, LedgerDump};
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_platform::clock::{self, millis};

use crate::client::{ClientError, Interrupt, RetryPolicy, Servers, StopSignal};
use crate::load::{self, LoadError};

/// The drill could not run. Safety violations appear in the report instead.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum DrillError {
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("the cluster is not ready for the drill: {0}")]
    NotReady(String),
    #[error("the ledger could not be read back: {0}")]
    Ledger(String),
    #[error("fault injection failed: {0}")]
    Fault(ClientError),
}

type Result<T, E = DrillError> = std::result::Result<T, E>;

/// Callbacks that report progress while a drill runs.
pub struct ProgressHooks<'a> {
    /// Receives a description of the current step.
    pub progress: &'a (dyn Fn(&str) + Sync),
    /// Receives the number and the report of each finished iteration.
    pub iteration: &'a dyn Fn(u32, &IterationReport),
}

/// The result of a finished drill: the report, and the data behind it.
#[derive(Debug)]
pub struct DrillRun {
    /// The times and the results of the checks.
    pub report: DrillReport,
    /// The operations of all clients, in completion order.
    pub operations: Vec<Operation>,
    /// Every node's final ledger. Empty if one of them could not be read.
    pub ledgers: Vec<LedgerDump>,
}

/// Runs the drill until it completes or is interrupted.
///
/// # Errors
/// See [`DrillError`]. A slow or failed recovery is not an error; it appears in the report.
pub fn run(
    servers: &Servers,
    plan: &DrillPlan,
    interrupt: &Interrupt,
    hooks: &ProgressHooks<'_>,
) -> Result<DrillRun> {
    let started_unix_ms = clock::unix_ms();
    let history = History::default();
    let mut drill = Drill::new(servers, plan, interrupt, &history);

    (hooks.progress)("waiting for the cluster to stabilise");
    let Baseline { first_term, nodes, round_trip_ms } = await_baseline(&drill)?;

    let mut iterations = Vec::new();
    let now = || history.since_start(clock::now());
    let mut load = now()..now();
    let end = under_load(servers, plan, interrupt, &history, || {
        let end = drill.iterate(&mut iterations, hooks);
        load.end = now();
        end
    })?;
    let demand = Demand {
        load,
        allowed_outages: drill.allowed_outages.clone(),
        is_interrupted: interrupt.graceful.is_triggered(),
    };

    (hooks.progress)("reading the ledger back from every node");
    let ledgers = match read_ledgers(&drill) {
        // The second Ctrl-C ends the drill without a report.
        Err(error) if interrupt.forced.is_triggered() => return Err(error),
        ledgers => ledgers,
    };

    (hooks.progress)("checking the history");
    let operations = history.operations();
    let records = match &ledgers {
        Ok(ledgers) => ledger_check::check(&history::acked(&operations), ledgers),
        // Nothing counts as checked, and `unfinished` below makes the drill fail.
        Err(_) => LedgerCheck::default(),
    };
    let summary = DrillSummary {
        round_trip_ms,
        unserved: availability::check(&operations, plan, &demand),
        unfinished: describe_unfinished(&end, ledgers.as_ref().err()),
        ..summarise(&drill, first_term, &operations, records)
    };
    let timeline = history::time_buckets(&operations, plan.clients > 0);
    let config = DrillConfig::new(plan, servers, nodes);
    let report = DrillReport::new(config, iterations, summary, started_unix_ms, timeline);
    Ok(DrillRun { report, operations, ledgers: ledgers.unwrap_or_default() })
}

/// The cluster before the load and the first fault.
struct Baseline {
    first_term: u64,
    /// The names of the nodes, in the order of the servers.
    nodes: Vec<String>,
    /// The median round-trip time between two nodes.
    round_trip_ms: Option<f64>,
}

/// Waits until all nodes follow one leader.
fn await_baseline(drill: &Drill<'_>) -> Result<Baseline> {
    let timeout = drill.plan.settle_timeout;
    let Some(stable) = drill.await_leader(timeout, &drill.interrupt.graceful) else {
        return Err(DrillError::NotReady(format!(
            "not all nodes follow one leader within {timeout:?}"
        )));
    };
    let statuses: Vec<ClusterStatus> = drill.poll_statuses().into_iter().flatten().collect();
    let nodes = statuses.iter().filter_map(|it| Some(it.node.as_ref()?.to_string())).collect();
    let members = statuses.into_iter().flat_map(|status| status.nodes);
    let round_trip_ms = Quantiles::from_samples(members.map(|node| Some(node.link?.srtt_ms))).p50;
    Ok(Baseline { first_term: stable.term, nodes, round_trip_ms })
}

/// Runs the plan's load for as long as `inject_faults` runs, or until Ctrl-C.
fn under_load(
    servers: &Servers,
    plan: &DrillPlan,
    interrupt: &Interrupt,
    history: &History,
    inject_faults: impl FnOnce() -> Result<DrillEnd>,
) -> Result<DrillEnd> {
    let client = load::client(servers.clone(), RetryPolicy::default(), interrupt.forced.clone())
        .with_test_run(&plan.test_run);
    let stop = StopSignal::new();
    let on_interrupt = stop.clone();
    interrupt.graceful.on_trigger(move || on_interrupt.trigger());
    let workload = Workload { client: &client, plan, history, stop: &stop };
    std::thread::scope(|scope| {
        // Stop the load on every exit path, or the scope would never join.
        let guard = stop.drop_guard();
        let load = scope.spawn(|| workload.run());
        let end = inject_faults();
        drop(guard);
        load.join().expect("the load does not panic")?;
        end
    })
}

/// Reads the drill's records from every node.
fn read_ledgers(drill: &Drill<'_>) -> Result<Vec<LedgerDump>> {
    // The check needs all nodes, so only a second Ctrl-C aborts this wait.
    if drill.await_leader(drill.plan.rejoin_timeout, &drill.interrupt.forced).is_none() {
        return Err(DrillError::Ledger(describe_absence(drill)));
    }
    ledgers::read_all(&drill.client, &drill.plan.test_run).map_err(DrillError::Ledger)
}

/// Says which nodes have not rejoined.
fn describe_absence(drill: &Drill<'_>) -> String {
    let statuses = drill.client.servers().iter().zip(drill.poll_statuses());
    let silent = statuses.filter(|(_, status)| status.is_none()).map(|(server, _)| server.url());
    let silent = Vec::from_iter(silent);
    let problem = if silent.is_empty() {
        "not all nodes follow one leader".to_owned()
    } else {
        format!("no response came from {}", silent.join(", "))
    };
    format!("{problem}; to see why, run `stegcluster status`")
}

/// Returns the text of [`DrillSummary::unfinished`].
fn describe_unfinished(end: &DrillEnd, ledger_error: Option<&DrillError>) -> Option<String> {
    let mut reasons = Vec::new();
    if let DrillEnd::Stuck { iteration, cause } = end {
        reasons.push(format!("iteration {iteration}: {cause}"));
    }
    if let Some(error) = ledger_error {
        reasons.push(format!("no record was checked: {error}"));
    }
    if reasons.is_empty() { None } else { Some(reasons.join("; ")) }
}

/// Checks the history and the leaders, and combines that with the check of the `records`.
fn summarise(
    drill: &Drill<'_>,
    first_term: u64,
    operations: &[Operation],
    records: LedgerCheck,
) -> DrillSummary {
    let linear = linearizability::check(operations);
    let conflicts = drill.leaders.conflicts();
    let served = operations.iter().filter(|op| op.is_served_load());
    let latencies = served.map(|op| Some(millis(op.completed - op.invoked)));
    let longest_gap = if drill.plan.clients > 0 { history::longest_gap(operations) } else { None };
    DrillSummary {
        counts: drill.history.counts(),
        commonest_failure: history::commonest_failure(operations),
        acked: records.acked,
        lost: records.lost,
        duplicated: records.duplicated,
        linearizable: linear.is_valid(),
        linearizable_checked: linear.checked,
        linearizable_reads: linear.reads,
        linearizable_missed: linear.violations,
        terms_led: drill.leaders.terms(),
        terms_conflicting: conflicts.len() as u64,
        spurious_elections: drill.spurious_elections(first_term),
        repeated_votes: drill.leaders.repeated_votes_after(first_term),
        longest_gap_ms: longest_gap.map(millis),
        p99_ms: Quantiles::from_samples(latencies).p99,
        interrupted: drill.interrupt.graceful.is_triggered(),
        examples: [conflicts, linear.examples, records.examples].concat(),
        ..DrillSummary::default()
    }
}

/// Injects the plan's first fault into the leader, without load, and measures the failover.
pub fn fail_over(
    servers: &Servers,
    plan: &DrillPlan,
    interrupt: &Interrupt,
    status: &ClusterStatus,
) -> Result<IterationOutcome> {
    let history = History::default();
    Drill::new(servers, plan, interrupt, &history).failover(plan.faults[0], status)
}
