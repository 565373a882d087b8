//! Runs the iterations of a drill. Each waits for a stable leader, injects a fault, measures the
//! failover, heals the fault, and waits for the node to rejoin.
//!
//! This file has the steps that all faults share. `failover` has the faults that replace the
//! leader, and `outage` has the others.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use stegcluster_api::cluster::{ClusterStatus, NodeStatus, Role};
use stegcluster_platform::clock::{self, Instant};

use super::faults::{FaultKind, FaultSchedule};
use super::history::History;
use super::leaders::LeaderHistory;
use super::plan::DrillPlan;
use super::target::{DrillTarget, FaultTarget};
use super::timeline::IterationReport;
use super::{DrillError, ProgressHooks, Result};
use crate::client::events::EventSubscriber;
use crate::client::{Client, Interrupt, Server, StopSignal};
use crate::fleet::{is_stable, poll_until};
use crate::load::seeded_rng;

pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the load runs before each fault. Together with [`COOL_DOWN`], this exceeds the minimum
/// time between two campaigns (`campaign_spacing_ms`, 300 by default).
pub(super) const WARM_UP: Duration = Duration::from_millis(200);
/// Maximum random delay before each fault, so that faults do not align with heartbeats.
const JITTER_MS: u64 = 120;
/// Minimum time that the workload runs after a failover, before the write downtime is computed.
const COOL_DOWN: Duration = Duration::from_millis(150);

/// The result of one fault.
#[derive(Debug)]
pub struct IterationOutcome {
    pub report: IterationReport,
    /// The reason if the cluster did not recover.
    pub failure: Option<String>,
}

pub(super) struct Drill<'a> {
    pub target: &'a mut DrillTarget,
    pub client: Client,
    pub events: EventSubscriber,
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
            events: EventSubscriber::open(client.servers()),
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

    /// Returns the number of elections since `first_term` that were not caused by a fault. Each new
    /// term counts as one election.
    pub fn spurious_elections(&self, first_term: u64) -> u64 {
        let elections = self.leaders.highest_term().saturating_sub(first_term);
        elections.saturating_sub(self.expected_elections)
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
            let jitter = Duration::from_millis(self.rng.random_range(0..JITTER_MS));
            if self.interrupt.graceful.wait(WARM_UP + jitter) {
                return Ok(None);
            }
            let settled = self.await_leader(self.plan.settle_timeout, &self.interrupt.graceful);
            let Some(status) = settled else {
                return Ok(self.abort_reason(index, "the cluster did not stabilise"));
            };
            let kind = self.schedule.next();
            let started = clock::now();
            let IterationOutcome { report, failure } = match kind {
                FaultKind::KillBothFollowers => self.kill_followers(&status)?,
                FaultKind::RollingRestart => self.rolling_restart(&status)?,
                FaultKind::Wipe => self.wipe(&status)?,
                _ => self.failover(kind, &status)?,
            };
            self.leaders.record_events(&self.events.since(started));
            let elections = self.leaders.highest_term().saturating_sub(status.term);
            self.expected_elections +=
                elections.min(kind.elections_max(self.client.servers().len()));
            (hooks.iteration)(index, &report);
            iterations.push(report);
            if let Some(reason) = failure {
                return Ok(self.abort_reason(index, &reason));
            }
        }
        Ok(None)
    }

    /// Formats the reason for aborting the drill. Returns `None` after Ctrl-C.
    fn abort_reason(&self, index: u32, reason: &str) -> Option<String> {
        (!self.interrupt.graceful.is_triggered()).then(|| format!("iteration {index}: {reason}"))
    }

    /// Returns the leader reported in `status`.
    pub fn leader(&self, status: &ClusterStatus) -> Result<FaultTarget> {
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

    /// Returns the longest time since `fault` in which no load write succeeded. Returns
    /// `None` if there is no load, or if Ctrl-C stopped it.
    pub fn load_gap(&self, fault: Instant) -> Option<Duration> {
        let is_loaded = self.plan.clients > 0 && !self.interrupt.graceful.is_triggered();
        is_loaded.then(|| self.history.longest_gap(fault))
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

    /// Polls `server` until its own status satisfies `condition`. Returns when the condition was
    /// met, or `None` on timeout.
    pub fn await_node(
        &self,
        server: &Server,
        timeout: Duration,
        mut condition: impl FnMut(&ClusterStatus, &NodeStatus) -> bool,
    ) -> Option<Instant> {
        poll_until(clock::now() + timeout, &self.interrupt.forced, || {
            let status = self.client.status(server, STATUS_TIMEOUT).ok()?;
            self.leaders.record_status(&status);
            condition(&status, status.own()?).then(clock::now)
        })
    }

    /// Returns the commit index that the leader of `term` or a later term reports for itself.
    pub fn leader_commit(&self, term: u64) -> Option<u64> {
        let commit = |status: &ClusterStatus| {
            let is_leader = status.leader_id == status.node && status.term >= term;
            is_leader.then_some((status.term, status.own()?.commit))
        };
        let statuses = self.poll_statuses();
        statuses.iter().flatten().filter_map(commit).max().map(|(_, commit)| commit)
    }
}

/// Returns true if the node's process started after `time`.
pub(super) fn started_after(node: &NodeStatus, time: Instant) -> bool {
    node.uptime_s <= time.elapsed().as_secs_f64()
}

/// Returns true if the node that sent `status` has applied the log up to `commit_index`, and either
/// follows a leader of `term` or later, or is that leader itself.
pub(super) fn is_caught_up(status: &ClusterStatus, term: u64, commit_index: u64) -> bool {
    let is_settled = |role| match role {
        Role::Follower | Role::Learner => true,
        Role::Leader => status.leader_id == status.node,
        Role::Candidate | Role::Unknown => false,
    };
    status.leader_id.is_some()
        && status.term >= term
        && status.own().is_some_and(|own| is_settled(own.role) && own.applied >= commit_index)
}
