//! Tests that the cluster never loses or doubles a record: runs load, makes nodes fail, and checks
//! every acknowledged record. The drill uses only the public API of the nodes, and the processes of
//! local nodes.
//!
//! Begin with [`run`]. `iteration` has the steps that all faults share. `check` and `linear`
//! compute the verdicts.

pub mod artifacts;
pub mod chart;
pub mod check;
mod failover;
mod faults;
pub mod history;
mod iteration;
mod leaders;
pub mod linearizability;
mod observations;
mod outage;
mod plan;
mod probe;
pub mod report;
mod target;
pub mod timeline;
mod workload;

use std::time::Duration;

pub use faults::{FaultKind, faults};
pub use plan::{DrillPlan, Slo};
pub use report::DrillReport;
pub use target::{Ground, RestartCommand};

use crate::api::cluster::ClusterStatus;
use crate::clock::{self, millis};
use crate::tools::client::{Client, ClientError, Interrupt, Patience, Stop};
use crate::tools::fleet::FleetError;
use check::{Listing, Verdict};
use history::{History, Operation};
use iteration::{Drill, WARM_UP};
use leaders::Leaders;
use report::Summary;
use timeline::{IterationReport, Spread};
use workload::Clients;

/// The drill could not run. This says nothing about lost records.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    #[error(transparent)]
    Fleet(#[from] FleetError),
    #[error("the cluster is not ready for the drill: {0}")]
    NotReady(String),
    #[error("the ledger could not be read back: {0}")]
    Ledger(String),
    #[error("the node could not be made to fail: {0}")]
    Fault(ClientError),
    #[error("{0} works only with local nodes: use --local, or leave it out of --faults")]
    LocalOnly(FaultKind),
    #[error("--restart-cmd for {node} failed: {cause}")]
    RestartCommand { node: String, cause: String },
    #[error("{node} did not stop cleanly within {within:?} of SIGTERM")]
    BadStop { node: String, within: Duration },
}

/// Callbacks that report progress while a drill runs.
pub struct Telling<'a> {
    /// Receives a text about the current step.
    pub progress: &'a (dyn Fn(&str) + Sync),
    /// Receives the number and the report of each finished iteration.
    pub iteration: &'a dyn Fn(u32, &IterationReport),
}

/// The result of a finished drill: the report, and the data behind it.
#[derive(Debug)]
pub struct Drilled {
    pub report: DrillReport,
    /// The operations of all clients, in the order in which they ended.
    pub operations: Vec<Operation>,
    /// Every node's ledger at the end. Empty if not all nodes came back.
    pub listings: Vec<Listing>,
}

/// How long a load client waits for one server, if the plan has faults that make a server silent.
/// This is longer than a slow answer takes, but short enough that not all clients end up waiting
/// for a silent server.
const SILENT_ATTEMPT_MAX: Duration = Duration::from_secs(1);

/// Runs the drill to its end, or stops it early and cleanly when `interrupt` is pressed.
///
/// # Errors
/// See [`DrillError`]. If the cluster recovers from a fault too late or never, that is no error: the
/// report says so.
pub fn run(
    ground: &mut Ground,
    plan: &DrillPlan,
    interrupt: &Interrupt,
    telling: &Telling<'_>,
) -> Result<Drilled, DrillError> {
    ground.can(&plan.faults)?;
    let stop = interrupt.at_once.clone();
    let client = Client::new(ground.servers().clone(), Patience::default(), stop.clone());
    let is_silent = plan.faults.iter().any(|kind| kind.is_silent());
    let mut loading = Client::new(ground.servers().clone(), Patience::default(), stop);
    if is_silent {
        loading = loading.with_attempt_max(SILENT_ATTEMPT_MAX);
    }
    let (history, leaders) = (History::default(), Leaders::default());
    let mut drill = Drill::new(client.clone(), plan, interrupt, &history, &leaders);
    (telling.progress)("waiting for the cluster to be whole");
    let first_term = drill.await_whole(ground)?;
    let load_stop = Stop::new();
    let on_interrupt = load_stop.clone();
    interrupt.clean.when_tripped(move || on_interrupt.trip());

    let mut iterations: Vec<IterationReport> = Vec::new();
    let clients = Clients { client: &loading, plan, history: &history, stop: &load_stop };
    let load_begun = clock::now();
    let mut unfinished = std::thread::scope(|scope| {
        // The guard stops the load however this closure ends. Otherwise the scope would wait
        // forever.
        let _guard = load_stop.trip_on_drop();
        scope.spawn(|| clients.run());
        drill.iterate(ground, &mut iterations, telling)
    })?;
    let max_gap_ms = millis(history.longest_gap(load_begun));

    (telling.progress)("reading the ledger back from every node");
    let back = drill.bring_all_back(ground);
    let read = back.and_then(|()| check::read_all(&client).map_err(DrillError::Ledger));
    let operations = history.operations();
    (telling.progress)("checking the history");
    let (verdict, listings) = match read {
        Ok(listings) => (check::check(&history::acked(&operations), &listings), listings),
        // The second Ctrl-C ends the drill without a report.
        Err(error) if interrupt.at_once.is_tripped() => return Err(error),
        Err(error) => {
            let before = unfinished.map_or(String::new(), |why| why + "; ");
            unfinished = Some(format!("{before}no record was checked: {error}"));
            (Verdict::default(), Vec::new())
        }
    };
    let linear = linearizability::check(&operations);
    let conflicts = leaders.conflicts();
    let latency = |operation: &Operation| {
        operation.is_acked_load().then(|| millis(operation.ended - operation.called))
    };
    let summary = Summary {
        counts: history.counts(),
        acked: verdict.acked,
        lost: verdict.lost,
        duplicated: verdict.duplicated,
        linearizable: linear.holds(),
        linearizable_checked: linear.checked,
        linearizable_reads: linear.reads,
        linearizable_missed: linear.missed,
        terms_led: leaders.terms(),
        terms_conflicting: conflicts.len() as u64,
        spurious_elections: drill.spurious_elections(first_term),
        max_gap_ms,
        p99_ms: Spread::of(operations.iter().map(latency)).p99,
        interrupted: interrupt.clean.is_tripped(),
        unfinished,
        violations: drill.violations.len() + conflicts.len(),
        examples: [drill.violations, conflicts, linear.examples, verdict.examples].concat(),
        ..Summary::default()
    };
    let report = DrillReport::new(plan, ground, iterations, summary);
    Ok(Drilled { report, operations, listings })
}

/// Causes the plan's first fault on the leader that `status` names, without load, and measures the
/// failover. If the cluster does not recover, also returns the reason.
///
/// # Errors
/// The fault could not be caused or ended.
pub fn fail_over(
    ground: &mut Ground,
    plan: &DrillPlan,
    interrupt: &Interrupt,
    status: &ClusterStatus,
) -> Result<(IterationReport, Option<String>), DrillError> {
    let stop = interrupt.at_once.clone();
    let client = Client::new(ground.servers().clone(), Patience::default(), stop);
    let (history, leaders) = (History::default(), Leaders::default());
    let mut drill = Drill::new(client, plan, interrupt, &history, &leaders);
    // Wait a moment for the event streams to open.
    interrupt.at_once.wait(WARM_UP);
    drill.failover(plan.faults[0], ground, status)
}
