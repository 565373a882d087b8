//! A Jepsen-style fault drill: runs a workload, injects faults, and checks that no acknowledged
//! record is lost or duplicated. It uses only the public API and signals to local processes.
//!
//! See [`run`]. `iteration` drives the faults; `ledger_check` and `linearizability` are the checkers.

pub mod evidence;
mod failover;
mod faults;
pub mod history;
mod iteration;
mod leaders;
mod ledgers;
pub mod linearizability;
mod outage;
mod plan;
mod probe;
pub mod report;
mod target;
pub mod timeline;
mod workload;

use std::time::Duration;

pub use faults::{FaultKind, parse_faults};
pub use iteration::{IterationOutcome, Recovery};
pub use plan::{DrillPlan, Slo};
pub use report::DrillReport;
pub use target::{DrillTarget, RestartCommand};

use self::history::{History, Operation};
use self::iteration::Drill;
use self::leaders::LeaderHistory;
use self::report::DrillSummary;
use self::timeline::{IterationReport, Quantiles};
use self::workload::Workload;

use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ledger_check::{self, LedgerCheck, LedgerDump};
use stegcluster_platform::clock::{self, millis};

use crate::client::{ClientError, Interrupt, StopSignal};
use crate::fleet::FleetError;

/// The drill could not run. Safety violations appear in the report instead.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    #[error(transparent)]
    Fleet(#[from] FleetError),
    #[error("the cluster is not ready for the drill: {0}")]
    NotReady(String),
    #[error("the ledger could not be read back: {0}")]
    Ledger(String),
    #[error("fault injection failed: {0}")]
    Fault(ClientError),
    #[error("{0} works only with local nodes: use --local, or leave it out of --faults")]
    LocalOnly(FaultKind),
    #[error("--restart-cmd for {node} failed: {cause}")]
    RestartCommand { node: String, cause: String },
    #[error("{node} did not stop cleanly within {timeout:?} of SIGTERM")]
    UncleanStop { node: String, timeout: Duration },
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
    pub report: DrillReport,
    /// The operations of all clients, in completion order.
    pub operations: Vec<Operation>,
    /// Every node's final ledger. Empty if a node failed to rejoin.
    pub ledgers: Vec<LedgerDump>,
}

/// Attempt timeout of workload clients in drills where a server may hang. With a longer timeout,
/// all clients could end up waiting for the hung server.
const SILENT_FAULT_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the drill until it completes or is interrupted.
///
/// # Errors
/// See [`DrillError`]. A slow or failed recovery is not an error; it appears in the report.
pub fn run(
    target: &mut DrillTarget,
    plan: &DrillPlan,
    interrupt: &Interrupt,
    hooks: &ProgressHooks<'_>,
) -> Result<DrillRun> {
    target.check_supported(&plan.faults)?;
    let is_silent = plan.faults.iter().any(|kind| kind.is_silent());
    let mut load_client = target.test_client(plan, interrupt);
    if is_silent {
        load_client = load_client.with_attempt_timeout(SILENT_FAULT_TIMEOUT);
    }
    let started_unix_ms = clock::unix_ms();
    let history = History::default();
    let leaders = LeaderHistory::default();
    let mut drill = Drill::new(target, plan, interrupt, &history, &leaders);
    (hooks.progress)("waiting for the cluster to stabilise");
    let first_term = drill.await_stable()?;
    let nodes = drill.nodes().into_iter().map(|node| node.name.to_string()).collect();
    let members = drill.poll_statuses().into_iter().flatten().flat_map(|status| status.nodes);
    let round_trip_ms = Quantiles::from_samples(members.map(|node| Some(node.link?.srtt_ms))).p50;
    let load_stop = StopSignal::new();
    let on_interrupt = load_stop.clone();
    interrupt.graceful.on_trigger(move || on_interrupt.trigger());

    let mut iterations: Vec<IterationReport> = Vec::new();
    let workload = Workload { client: &load_client, plan, history: &history, stop: &load_stop };
    let mut unfinished = std::thread::scope(|scope| {
        // Stop the load on every exit path, or the scope would never join.
        let _guard = load_stop.drop_guard();
        scope.spawn(|| workload.run());
        drill.iterate(&mut iterations, hooks)
    })?;

    (hooks.progress)("reading the ledger back from every node");
    let healed = drill.heal_all();
    let read = healed.and_then(|()| {
        ledgers::read_all(&drill.client, &plan.test_run).map_err(DrillError::Ledger)
    });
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
    let conflicts = leaders.conflicts();
    let latency = |op: &Operation| op.is_served_load().then(|| millis(op.completed - op.invoked));
    let summary = DrillSummary {
        counts: history.counts(),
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
        violations: drill.violations.len() + conflicts.len(),
        examples: [drill.violations, conflicts, linear.examples, verdict.examples].concat(),
        ..DrillSummary::default()
    };
    let timeline = history::time_buckets(&operations, plan.clients > 0);
    let report =
        DrillReport::new(plan, target, nodes, iterations, summary, started_unix_ms, timeline);
    Ok(DrillRun { report, operations, ledgers })
}

/// Injects the plan's first fault into the leader, without load, and measures the failover.
///
/// # Errors
/// The fault could not be injected or healed.
pub fn fail_over(
    target: &mut DrillTarget,
    plan: &DrillPlan,
    interrupt: &Interrupt,
    status: &ClusterStatus,
) -> Result<IterationOutcome> {
    let history = History::default();
    let leaders = LeaderHistory::default();
    let mut drill = Drill::new(target, plan, interrupt, &history, &leaders);
    drill.failover(plan.faults[0], status)
}
