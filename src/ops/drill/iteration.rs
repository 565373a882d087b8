//! Runs the iterations of a drill. Each waits for a stable leader, injects a fault, measures the
//! failover, heals the fault, and waits for the node to rejoin.
//!
//! This file has the steps that all faults share. `failover` has the faults that replace the
//! leader, and `outage` has the others.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use stegcluster_api::admin::TransferRequest;
use stegcluster_api::cluster::{ClusterStatus, Role};
use stegcluster_api::failover::{Evidence, Fault, Timeline};
use stegcluster_api::ident::NodeName;
use stegcluster_platform::clock::{self, Instant};

use super::faults::{FaultKind, FaultSchedule};
use super::history::{History, WriteCounts};
use super::leaders::LeaderHistory;
use super::plan::DrillPlan;
use super::probe::Acks;
use super::target::{DrillTarget, FaultTarget, STATUS_TIMEOUT, started_after};
use super::timeline::IterationReport;
use super::{DrillError, ProgressHooks, Result};
use crate::client::histories::HistoryCollector;
use crate::client::{Client, Interrupt, Server, StopSignal};
use crate::fleet::{is_stable, poll_until};
use crate::health::most_current;
use crate::load::seeded_rng;
use crate::measurement::Measurement;

/// How long the load runs before each fault. Together with [`COOL_DOWN`], this exceeds the minimum
/// time between two campaigns (`campaign_spacing_ms`, 300 by default).
const WARM_UP: Duration = Duration::from_millis(200);
/// Maximum random delay before each fault, so that faults do not align with heartbeats.
const JITTER_MS: u64 = 120;
/// Minimum time that the workload runs after a failover.
const COOL_DOWN: Duration = Duration::from_millis(150);

/// How long a node may take to record that it has caught up, after its status has shown that. This must
/// allow several fetches of the histories, whose requests may wait behind images. Tuned on the simulated hotspot.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of one fault.
#[derive(Debug)]
pub struct IterationOutcome {
    pub report: IterationReport,
    pub recovery: Recovery,
}

/// How far the cluster has recovered from a fault.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum Recovery {
    #[display("no new leader was elected in time")]
    NoLeader,
    #[display("no write succeeded in time")]
    NoWrite,
    #[display("the failed node did not rejoin and catch up in time")]
    NoReturn,
    /// The last node misbehaved in this way while it was alone.
    #[display("{_0}")]
    NoSoloMode(String),
    #[display("the cluster has recovered")]
    Complete,
}

/// What the drill knows of the present fault.
pub(super) struct Iteration {
    kind: FaultKind,
    began: Instant,
    counts: WriteCounts,
    pub old_leader: FaultTarget,
    pub old_term: u64,
    new_leader: Option<NodeName>,
    /// The term of `new_leader`.
    pub term: u64,
    faults: Vec<InjectedFault>,
}

struct InjectedFault {
    node: NodeName,
    requested: Instant,
    /// When it began. `None` if the node did not say.
    at: Option<Instant>,
}

impl Iteration {
    pub fn add_fault(&mut self, victim: &FaultTarget, requested: Instant, at: Option<Instant>) {
        self.faults.push(InjectedFault { node: victim.name.clone(), requested, at });
    }

    /// Notes the leader that `status` shows.
    pub fn note_leader(&mut self, status: &ClusterStatus) {
        self.new_leader.clone_from(&status.leader_id);
        self.term = status.term;
    }
}

pub(super) struct Drill<'a> {
    pub target: &'a mut DrillTarget,
    pub client: Client,
    pub collector: HistoryCollector,
    pub plan: &'a DrillPlan,
    pub interrupt: &'a Interrupt,
    pub history: &'a History,
    pub leaders: &'a LeaderHistory,
    pub rng: SmallRng,
    schedule: FaultSchedule,
    /// Maximum number of elections that the faults injected so far may have caused.
    expected_elections: u64,
    /// Descriptions of the safety violations observed so far.
    pub violations: Vec<String>,
}

impl<'a> Drill<'a> {
    pub fn new(
        target: &'a mut DrillTarget,
        plan: &'a DrillPlan,
        interrupt: &'a Interrupt,
        history: &'a History,
        leaders: &'a LeaderHistory,
    ) -> Self {
        let client = target.test_client(plan, interrupt);
        Self {
            target,
            collector: HistoryCollector::default(),
            client,
            plan,
            interrupt,
            history,
            leaders,
            rng: seeded_rng(plan.seed, 2),
            schedule: FaultSchedule::new(&plan.faults, plan.seed),
            expected_elections: 0,
            violations: Vec::new(),
        }
    }

    /// Returns how many leaders were elected since `first_term` although no fault had hit the one before.
    pub fn spurious_elections(&self, first_term: u64) -> u64 {
        self.leaders.leaders_after(first_term).saturating_sub(self.expected_elections)
    }

    /// Waits until every node follows one leader, and returns the term.
    pub fn await_stable(&mut self) -> Result<u64> {
        let timeout = self.plan.settle_timeout;
        if let DrillTarget::Local(fleet) = self.target {
            fleet.wait_formed(timeout, &self.interrupt.graceful)?;
            self.reload_admin_tokens();
        }
        let status = self.await_leader(timeout, &self.interrupt.graceful);
        status.map(|status| status.term).ok_or_else(|| {
            DrillError::NotReady(format!("not all nodes follow one leader within {timeout:?}"))
        })
    }

    /// Reads the admin tokens of local nodes, which each node creates when it starts without data.
    pub fn reload_admin_tokens(&mut self) {
        self.client = self.target.test_client(self.plan, self.interrupt);
    }

    /// Heals all faults and waits until every node has rejoined, so that all ledgers can be read.
    pub fn heal_all(&mut self) -> Result<()> {
        let nodes = self.nodes();
        self.target.heal_all(&self.client, &nodes, &self.plan.faults)?;
        if let DrillTarget::Local(fleet) = self.target {
            // This also reports why a node exited.
            fleet.wait_formed(self.plan.rejoin_timeout, &self.interrupt.forced)?;
        }
        // The final check needs all nodes, so only a second Ctrl-C aborts this wait.
        let stable = self.await_leader(self.plan.rejoin_timeout, &self.interrupt.forced);
        let timed_out = || DrillError::Ledger("not all nodes rejoined".to_owned());
        stable.map(drop).ok_or_else(timed_out)
    }

    /// Returns each node's status in server order, or `None` for an unresponsive node.
    pub fn poll_statuses(&self) -> Vec<Option<ClusterStatus>> {
        let statuses: Vec<Option<ClusterStatus>> =
            self.client.statuses(STATUS_TIMEOUT).into_iter().map(Result::ok).collect();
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

    /// Injects the planned faults. Stops early and returns the reason if recovery times out.
    pub fn iterate(
        &mut self,
        iterations: &mut Vec<IterationReport>,
        hooks: &ProgressHooks<'_>,
    ) -> Result<Option<String>> {
        for index in 1..=self.plan.iterations {
            let total = self.plan.iterations;
            (hooks.progress)(&format!("{index} of {total}: injecting a fault"));
            if let Err(reason) = self.lead_with_untested_voter(iterations) {
                return Ok(self.abort_reason(index, &reason));
            }
            let jitter = Duration::from_millis(self.rng.random_range(0..JITTER_MS));
            if self.interrupt.graceful.wait(WARM_UP + jitter) {
                return Ok(None);
            }
            let settled = self.await_leader(self.plan.settle_timeout, &self.interrupt.graceful);
            let Some(status) = settled else {
                return Ok(self.abort_reason(index, "the cluster did not stabilise"));
            };
            let kind = self.schedule.next();
            let IterationOutcome { report, recovery } = match kind {
                FaultKind::KillBothFollowers => self.kill_followers(&status)?,
                FaultKind::RollingRestart => self.rolling_restart(&status)?,
                FaultKind::Wipe => self.wipe(&status)?,
                _ => self.failover(kind, &status)?,
            };
            let elections = self.leaders.leaders_after(status.term);
            self.expected_elections +=
                elections.min(kind.elections_max(self.client.servers().len()));
            (hooks.iteration)(index, &report);
            iterations.push(report);
            if recovery != Recovery::Complete {
                return Ok(self.abort_reason(index, &recovery.to_string()));
            }
        }
        Ok(None)
    }

    /// Transfers leadership if the leader was also the leader during a fault in `done`, and another voter
    /// never was. Otherwise the two voters with the highest priority would take turns.
    ///
    /// # Errors
    /// Why that voter has not taken over in time.
    fn lead_with_untested_voter(
        &mut self,
        done: &[IterationReport],
    ) -> std::result::Result<(), String> {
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
        let mut cause = "the cluster did not stabilise".to_owned();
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
        self.poll_statuses();
        self.expected_elections += self.leaders.leaders_after(term).min(transfers);
        taken_over.ok_or_else(|| format!("{} did not take over as the leader: {cause}", voter.id))
    }

    /// Formats the reason for aborting the drill. Returns `None` after Ctrl-C.
    fn abort_reason(&self, index: u32, reason: &str) -> Option<String> {
        (!self.interrupt.graceful.is_triggered()).then(|| format!("iteration {index}: {reason}"))
    }

    /// Begins an iteration in the cluster that `status` shows.
    pub fn begin(&self, kind: FaultKind, status: &ClusterStatus) -> Result<Iteration> {
        Ok(Iteration {
            kind,
            old_leader: self.leader(status)?,
            began: clock::now(),
            counts: self.history.counts(),
            old_term: status.term,
            new_leader: None,
            term: status.term,
            faults: Vec::new(),
        })
    }

    /// Makes the report of `iteration`, whose probe had the successes `acks`.
    pub fn finish(
        &mut self,
        iteration: Iteration,
        acks: &Acks,
        recovery: Recovery,
    ) -> IterationOutcome {
        let counts = self.history.counts();
        let deadline = clock::now() + HISTORY_TIMEOUT;
        // Unless writes have resumed, the pause has no end.
        let has_resumed = !matches!(recovery, Recovery::NoLeader | Recovery::NoWrite);
        let acks = &if has_resumed { acks.times() } else { Vec::new() };
        let mut timeline = self.timeline(&iteration, acks);
        let lacks_return =
            |it: &Timeline| it.times.caught_up_ms.is_none() && it.times.elected_ms.is_some();
        if recovery == Recovery::Complete && timeline.as_ref().is_some_and(lacks_return) {
            poll_until(deadline, &self.interrupt.forced, || {
                timeline = self.timeline(&iteration, acks);
                timeline.as_ref()?.times.caught_up_ms
            });
        }
        let began = iteration.faults.first().and_then(|fault| fault.at).unwrap_or(iteration.began);
        let report = IterationReport {
            fault: iteration.kind.as_str(),
            t_s: self.history.seconds_until(began),
            old_leader: iteration.old_leader.name.to_string(),
            new_leader: iteration.new_leader.map(|name| name.to_string()),
            term: iteration.term,
            measurement: Measurement(timeline),
            ok: counts.ok - iteration.counts.ok,
            failed: counts.failed - iteration.counts.failed,
            unknown: counts.unknown - iteration.counts.unknown,
        };
        IterationOutcome { report, recovery }
    }

    /// Fetches the nodes' histories, and returns the timeline if the time of each fault is known.
    fn timeline(&mut self, iteration: &Iteration, acks: &[Instant]) -> Option<Timeline> {
        self.collector.collect(&self.client, iteration.old_term);
        let collector = &self.collector;
        self.leaders.record_histories(collector.histories());
        let timed = |fault: &InjectedFault| {
            Some(Fault {
                node: fault.node.clone(),
                cause: iteration.kind.cause(),
                at_ms: collector.ms(fault.at?),
                requested_ms: collector.ms(fault.requested),
            })
        };
        let faults: Vec<Fault> = iteration.faults.iter().map(timed).collect::<Option<_>>()?;
        let acks_ms: Vec<f64> = acks.iter().map(|at| collector.ms(*at)).collect();
        Timeline::new(Evidence {
            old_leader: &iteration.old_leader.name,
            old_term: iteration.old_term,
            faults: &faults,
            histories: collector.histories(),
            acks_ms: Some(&acks_ms),
        })
    }

    /// Waits until `victim` has caught up with a leader of `term` or later. Returns false on timeout. If
    /// `exited` is set, only a process that started after that time counts.
    pub fn await_return(&self, victim: &Server, term: u64, exited: Option<Instant>) -> bool {
        let mut commit_index = None;
        let has_returned = || {
            let status = self.client.status(victim, STATUS_TIMEOUT).ok()?;
            if status.own().zip(exited).is_some_and(|(own, exited)| !started_after(own, exited)) {
                return None;
            }
            commit_index = commit_index.or_else(|| self.leader_commit(term));
            is_caught_up(&status, term, commit_index?).then_some(())
        };
        poll_until(clock::now() + self.plan.rejoin_timeout, &self.interrupt.forced, has_returned)
            .is_some()
    }

    /// Returns the leader reported in `status`.
    fn leader(&self, status: &ClusterStatus) -> Result<FaultTarget> {
        let leader = status.leader_id.as_ref();
        let leader = leader.ok_or_else(|| DrillError::NotReady("no leader".to_owned()))?;
        let victim = self.nodes().into_iter().find(|node| node.name == *leader);
        victim.ok_or_else(|| {
            DrillError::NotReady(format!("the leader {leader} is not in the server list"))
        })
    }

    /// Returns the responsive servers with their self-reported names. Names identify nodes more
    /// reliably than addresses, which have aliases.
    pub fn nodes(&self) -> Vec<FaultTarget> {
        let named = |(index, status): (usize, Option<ClusterStatus>)| {
            Some(FaultTarget { name: status?.node?, index })
        };
        self.poll_statuses().into_iter().enumerate().filter_map(named).collect()
    }

    /// Waits until load writes succeed again.
    pub fn await_load(&self) {
        let deadline = clock::now() + self.plan.failover_timeout;
        let ok_before = self.history.counts().ok;
        self.interrupt.forced.wait(COOL_DOWN);
        let resumed =
            || (self.plan.clients == 0 || self.history.counts().ok > ok_before).then_some(());
        poll_until(deadline, &self.interrupt.graceful, resumed);
    }

    /// Returns the commit index that the leader of `term` or a later term reports for itself.
    fn leader_commit(&self, term: u64) -> Option<u64> {
        let commit = |status: &ClusterStatus| {
            let is_leader = status.leader_id == status.node && status.term >= term;
            is_leader.then_some((status.term, status.own()?.commit))
        };
        let statuses = self.poll_statuses();
        statuses.iter().flatten().filter_map(commit).max().map(|(_, commit)| commit)
    }
}

/// Returns true if the node that sent `status` has applied the log up to `commit_index`, and either
/// follows a leader of `term` or later, or is that leader itself.
fn is_caught_up(status: &ClusterStatus, term: u64, commit_index: u64) -> bool {
    let is_settled = |role| match role {
        Role::Follower | Role::Learner => true,
        Role::Leader => status.leader_id == status.node,
        Role::Candidate | Role::Unknown => false,
    };
    status.leader_id.is_some()
        && status.term >= term
        && status.own().is_some_and(|own| is_settled(own.role) && own.applied >= commit_index)
}
