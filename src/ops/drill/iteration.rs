//! Runs the iterations of a drill. Each waits for a stable leader, and then `failover` injects one
//! fault.

use std::ops::Range;
use std::time::Duration;

use stegcluster_api::admin::TransferRequest;
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::clock;

use super::faults::FaultKind;
use super::history::History;
use super::leaders::LeaderHistory;
use super::plan::DrillPlan;
use super::timeline::IterationReport;
use super::{ProgressHooks, Result};
use crate::client::histories::HistoryCollector;
use crate::client::{Client, Interrupt, RetryPolicy, Servers, StopSignal};
use crate::fleet::{is_stable, poll_until};
use crate::health::most_current;

pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the load runs before each fault. Together with the load after the previous one, this
/// exceeds the minimum time between two campaigns (`campaign_spacing_ms`, 300 by default).
const WARM_UP: Duration = Duration::from_millis(200);
/// Maximum random delay before each fault, so that faults do not align with heartbeats.
const JITTER_MS: u64 = 120;

/// The result of one fault.
#[derive(Debug)]
pub struct IterationOutcome {
    /// The fault and its measured effects.
    pub report: IterationReport,
    /// Anything but `Complete` ends the drill.
    pub recovery: Recovery,
}

/// How far the cluster has recovered from a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Recovery {
    #[display("no new leader was elected in time")]
    NoLeader,
    #[display("no write succeeded in time")]
    NoWrite,
    #[display(
        "the isolated node did not confirm the end of its isolation, which expires by itself"
    )]
    StillIsolated,
    #[display("the failed node did not rejoin and catch up in time")]
    NoReturn,
    #[display("the cluster has recovered")]
    Complete,
}

/// How the iterations of a drill have ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DrillEnd {
    /// Every planned fault was injected, and the cluster has recovered from each.
    Completed,
    /// The user has pressed Ctrl-C.
    Interrupted,
    /// The cluster did not get ready for a fault, did not accept it, or did not recover from it.
    Stuck {
        /// The number of that fault, from 1.
        iteration: u32,
        cause: StuckCause,
    },
}

/// Why a drill cannot go on.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub(super) enum StuckCause {
    #[display("the cluster did not stabilise")]
    Unstable,
    #[display("{voter} did not take over as the leader: {cause}")]
    NoTransfer { voter: NodeName, cause: String },
    /// The fault could not be injected.
    #[display("{cause}")]
    FaultFailed { cause: String },
    #[display("{_0}")]
    Unrecovered(Recovery),
}

pub(super) struct Drill<'a> {
    /// Only a second Ctrl-C stops its requests.
    pub client: Client,
    pub collector: HistoryCollector,
    pub plan: &'a DrillPlan,
    pub interrupt: &'a Interrupt,
    pub history: &'a History,
    pub leaders: LeaderHistory,
    /// Maximum number of elections that the faults injected so far may have caused.
    expected_elections: u64,
    /// From each fault that was meant to cause an outage until its recovery.
    pub allowed_outages: Vec<Range<Duration>>,
}

impl<'a> Drill<'a> {
    pub fn new(
        servers: &Servers,
        plan: &'a DrillPlan,
        interrupt: &'a Interrupt,
        history: &'a History,
    ) -> Self {
        let client = Client::new(servers.clone(), RetryPolicy::default(), interrupt.forced.clone());
        Self {
            client: client.with_test_run(&plan.test_run),
            collector: HistoryCollector::default(),
            plan,
            interrupt,
            history,
            leaders: LeaderHistory::default(),
            expected_elections: 0,
            allowed_outages: Vec::new(),
        }
    }

    /// Returns how many leaders were elected since `first_term` although no fault had hit the one
    /// before.
    pub fn spurious_elections(&self, first_term: u64) -> u64 {
        self.leaders.leaders_after(first_term).saturating_sub(self.expected_elections)
    }

    /// Returns each node's status in server order, or `None` for an unresponsive node. Adds the
    /// leaders that they show to `self.leaders`.
    pub fn poll_statuses(&self) -> Vec<Option<ClusterStatus>> {
        self.poll_statuses_within(STATUS_TIMEOUT)
    }

    /// Like [`Self::poll_statuses`], with another timeout.
    pub fn poll_statuses_within(&self, timeout: Duration) -> Vec<Option<ClusterStatus>> {
        let statuses: Vec<Option<ClusterStatus>> =
            self.client.statuses(timeout).into_iter().map(Result::ok).collect();
        statuses.iter().flatten().for_each(|status| self.leaders.record_status(status));
        statuses
    }

    /// Waits until all nodes follow one leader, and returns the first node's status. Returns `None`
    /// after `timeout`, or when `stop` is triggered.
    pub fn await_leader(&self, timeout: Duration, stop: &StopSignal) -> Option<ClusterStatus> {
        let statuses = poll_until(clock::now() + timeout, stop, || {
            Some(self.poll_statuses()).filter(|all| is_stable(all))
        });
        statuses?.into_iter().next()?
    }

    /// Injects the planned faults, and adds the report of each to `iterations`.
    pub fn iterate(
        &mut self,
        iterations: &mut Vec<IterationReport>,
        hooks: &ProgressHooks<'_>,
    ) -> Result<DrillEnd> {
        for (index, &kind) in (1..=self.plan.iterations).zip(self.plan.faults.iter().cycle()) {
            let total = self.plan.iterations;
            (hooks.progress)(&format!("{index} of {total}: injecting a fault"));
            if let Err(cause) = self.lead_with_untested_voter(iterations) {
                return Ok(self.end_early(index, cause));
            }
            let jitter = Duration::from_millis(rand::random_range(0..JITTER_MS));
            if self.interrupt.graceful.wait(WARM_UP + jitter) {
                return Ok(DrillEnd::Interrupted);
            }
            let settled = self.await_leader(self.plan.settle_timeout, &self.interrupt.graceful);
            let Some(status) = settled else {
                return Ok(self.end_early(index, StuckCause::Unstable));
            };
            let began = self.history.since_start(clock::now());
            let outcome = self.failover(kind, &status);
            if self.plan.expects_outages && kind != FaultKind::Transfer {
                self.allowed_outages.push(began..self.history.since_start(clock::now()));
            }
            // A fault explains at most one election. Any further one has replaced a healthy leader.
            self.expected_elections += self.leaders.leaders_after(status.term).min(1);
            let IterationOutcome { report, recovery } = match outcome {
                Ok(outcome) => outcome,
                Err(error) if iterations.is_empty() => return Err(error),
                // The earlier faults may have lost a record, so the drill must go on to its checks.
                Err(error) => {
                    let cause = StuckCause::FaultFailed { cause: error.to_string() };
                    return Ok(self.end_early(index, cause));
                }
            };
            (hooks.iteration)(index, &report);
            iterations.push(report);
            if recovery != Recovery::Complete {
                return Ok(self.end_early(index, StuckCause::Unrecovered(recovery)));
            }
        }
        Ok(DrillEnd::Completed)
    }

    /// Transfers leadership if the leader was also the leader during a fault in `done`, and another
    /// voter never was. Otherwise the two voters with the highest priority would take turns.
    fn lead_with_untested_voter(&mut self, done: &[IterationReport]) -> Result<(), StuckCause> {
        let stop = &self.interrupt.graceful;
        let timeout = self.plan.settle_timeout;
        let is_tested = |name: &NodeName| done.iter().any(|it| it.old_leader == name.as_str());
        let statuses = self.poll_statuses();
        let mut watched = statuses.iter().flatten().filter_map(ClusterStatus::own);
        let Some(voter) = watched.find(|it| it.voter && !is_tested(&it.id)) else { return Ok(()) };
        let term = match most_current(statuses.iter().flatten()) {
            Some(status) if status.leader_id.as_ref().is_some_and(is_tested) => status.term,
            Some(_) | None => return Ok(()),
        };

        let request = TransferRequest { to: Some(voter.id.clone()) };
        let mut transfers = 0;
        let mut cause = StuckCause::Unstable.to_string();
        let taken_over = poll_until(clock::now() + timeout, stop, || {
            if self.await_leader(timeout, stop)?.leader_id == request.to {
                return Some(());
            }
            transfers += 1;
            if let Err(error) = self.client.transfer(&request) {
                cause = error.to_string();
            }
            None
        });
        // Record the newest leader, so that the next line counts it.
        self.poll_statuses();
        self.expected_elections += self.leaders.leaders_after(term).min(transfers);
        taken_over.ok_or_else(|| StuckCause::NoTransfer { voter: voter.id.clone(), cause })
    }

    /// Returns the end of a drill that cannot go on. Ctrl-C ends the load and most waits, so after
    /// it an obstacle may say nothing about the cluster.
    fn end_early(&self, iteration: u32, cause: StuckCause) -> DrillEnd {
        if self.interrupt.graceful.is_triggered() {
            DrillEnd::Interrupted
        } else {
            DrillEnd::Stuck { iteration, cause }
        }
    }
}
