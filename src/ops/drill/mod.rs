//! A Jepsen-style fault drill: runs a workload, injects faults, and checks that no acknowledged
//! record is lost or duplicated. It uses only the public API.
//!
//! See [`run`]. `iteration` drives the faults; `ledger_check` and `linearizability` are the
//! checkers.

pub mod evidence;
mod failover;
mod faults;
pub mod history;
mod iteration;
mod leaders;
mod ledgers;
pub mod linearizability;
mod plan;
mod probe;
pub mod report;
pub mod timeline;
mod workload;

pub use faults::{FaultKind, parse_faults};
pub use iteration::{IterationOutcome, Recovery};
pub use plan::DrillPlan;
pub use report::DrillReport;

use self::history::{History, Operation};
use self::iteration::Drill;
use self::report::DrillSummary;
use self::timeline::{IterationReport, Quantiles};
use self::workload::Workload;

use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ledger_check::{self, LedgerCheck, LedgerDump};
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
    /// Every node's final ledger. Empty if a node failed to rejoin.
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
    let load_client =
        load::client(servers.clone(), RetryPolicy::default(), interrupt.forced.clone())
            .with_test_run(&plan.test_run);
    let started_unix_ms = clock::unix_ms();
    let history = History::default();
    let mut drill = Drill::new(servers, plan, interrupt, &history);
    (hooks.progress)("waiting for the cluster to stabilise");
    let timeout = plan.settle_timeout;
    let Some(ClusterStatus { term: first_term, .. }) =
        drill.await_leader(timeout, &interrupt.graceful)
    else {
        return Err(DrillError::NotReady(format!(
            "not all nodes follow one leader within {timeout:?}"
        )));
    };
    let statuses: Vec<ClusterStatus> = drill.poll_statuses().into_iter().flatten().collect();
    let nodes = statuses.iter().filter_map(|it| Some(it.node.as_ref()?.to_string())).collect();
    let members = statuses.into_iter().flat_map(|status| status.nodes);
    let round_trip_ms = Quantiles::from_samples(members.map(|node| Some(node.link?.srtt_ms))).p50;
    let load_stop = StopSignal::new();
    let on_interrupt = load_stop.clone();
    interrupt.graceful.on_trigger(move || on_interrupt.trigger());

    let mut iterations: Vec<IterationReport> = Vec::new();
    let workload = Workload { client: &load_client, plan, history: &history, stop: &load_stop };
    let mut unfinished = std::thread::scope(|scope| {
        // Stop the load on every exit path, or the scope would never join.
        let guard = load_stop.drop_guard();
        let load = scope.spawn(|| workload.run());
        let unfinished = drill.iterate(&mut iterations, hooks);
        drop(guard);
        load.join().expect("the load does not panic")?;
        unfinished
    })?;

    (hooks.progress)("reading the ledger back from every node");
    // The check needs all nodes, so only a second Ctrl-C aborts this wait.
    let read = match drill.await_leader(plan.rejoin_timeout, &interrupt.forced) {
        Some(_) => ledgers::read_all(&drill.client, &plan.test_run).map_err(DrillError::Ledger),
        None => Err(DrillError::Ledger("not all nodes rejoined".to_owned())),
    };
    let operations = history.operations();
    (hooks.progress)("checking the history");
    let (verdict, ledgers) = match read {
        Ok(ledgers) => (ledger_check::check(&history::acked(&operations), &ledgers), ledgers),
        // The second Ctrl-C ends the drill without a report.
        Err(error) if interrupt.forced.is_triggered() => return Err(error),
        Err(error) => {
            let before = unfinished.map_or(String::new(), |reason| reason + "; ");
            unfinished = Some(format!("{before}no record was checked: {error}"));
            (LedgerCheck::default(), Vec::new())
        }
    };
    let linear = linearizability::check(&operations);
    let leaders = &drill.leaders;
    let conflicts = leaders.conflicts();
    let latency = |op: &Operation| op.is_served_load().then(|| millis(op.completed - op.invoked));
    let summary = DrillSummary {
        counts: history.counts(),
        commonest_failure: history::commonest_failure(&operations),
        acked: verdict.acked,
        lost: verdict.lost,
        duplicated: verdict.duplicated,
        linearizable: linear.is_valid(),
        linearizable_checked: linear.checked,
        linearizable_reads: linear.reads,
        linearizable_missed: linear.violations,
        terms_led: leaders.terms(),
        terms_conflicting: conflicts.len() as u64,
        spurious_elections: drill.spurious_elections(first_term),
        repeated_votes: leaders.repeated_votes_after(first_term),
        p99_ms: Quantiles::from_samples(operations.iter().map(latency)).p99,
        interrupted: interrupt.graceful.is_triggered(),
        round_trip_ms,
        unfinished,
        examples: [conflicts, linear.examples, verdict.examples].concat(),
        ..DrillSummary::default()
    };
    let timeline = history::time_buckets(&operations, plan.clients > 0);
    let report =
        DrillReport::new(plan, servers, nodes, iterations, summary, started_unix_ms, timeline);
    Ok(DrillRun { report, operations, ledgers })
}

/// Injects the plan's first fault into the leader, without load, and measures the failover.
///
/// # Errors
/// The fault could not be injected or healed.
pub fn fail_over(
    servers: &Servers,
    plan: &DrillPlan,
    interrupt: &Interrupt,
    status: &ClusterStatus,
) -> Result<IterationOutcome> {
    let history = History::default();
    Drill::new(servers, plan, interrupt, &history).failover(plan.faults[0], status)
}
