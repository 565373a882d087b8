//! Runs the iterations of a drill. Each iteration waits until all nodes follow one leader, causes a
//! fault, measures the failover, ends the fault, and waits for the node to return.
//!
//! This file has the steps that all faults share. `failover` has the faults that replace the
//! leader, and `outage` has the others.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::faults::{FaultKind, Schedule};
use super::history::History;
use super::leaders::Leaders;
use super::plan::DrillPlan;
use super::target::{Ground, Victim};
use super::timeline::IterationReport;
use super::{DrillError, Telling};
use crate::api::cluster::{ClusterStatus, NodeStatus, Role};
use crate::clock::{self, Instant};
use crate::tools::client::events::EventWatch;
use crate::tools::client::{Client, Interrupt, Server, Stop};
use crate::tools::fleet::{poll_until, whole};
use crate::tools::load::seeded_rng;

pub(super) const STATUS_WITHIN: Duration = Duration::from_secs(1);
/// How long the load runs before each fault, so that a gap is clearly visible. Together with
/// [`AFTERMATH`], this is also longer than a node must wait between two election campaigns
/// (`campaign_spacing_ms`, 300 by default).
pub(super) const WARM_UP: Duration = Duration::from_millis(200);
/// Maximum random time added before each fault. Otherwise all faults might happen at the same point
/// between two heartbeats.
const JITTER_MS: u64 = 120;
/// After a failover, the load runs at least this long before the gap counts as over.
const AFTERMATH: Duration = Duration::from_millis(150);

/// An iteration's report, and the reason if the drill cannot continue.
pub(super) type Inflicted = (IterationReport, Option<String>);

pub(super) struct Drill<'a> {
    pub client: Client,
    pub events: EventWatch,
    pub plan: &'a DrillPlan,
    pub interrupt: &'a Interrupt,
    pub history: &'a History,
    pub leaders: &'a Leaders,
    pub random: SmallRng,
    schedule: Schedule,
    /// Number of elections that the faults so far can explain.
    accounted: u64,
    /// Violations that were seen, with a sentence for each.
    pub violations: Vec<String>,
}

impl<'a> Drill<'a> {
    pub fn new(
        client: Client,
        plan: &'a DrillPlan,
        interrupt: &'a Interrupt,
        history: &'a History,
        leaders: &'a Leaders,
    ) -> Self {
        Self {
            events: EventWatch::open(client.servers()),
            client,
            plan,
            interrupt,
            history,
            leaders,
            random: seeded_rng(plan.seed, 2),
            schedule: Schedule::new(&plan.faults, plan.seed),
            accounted: 0,
            violations: Vec::new(),
        }
    }

    /// Returns the number of elections since `first_term` that were not caused by a fault. Each new
    /// term counts as one election.
    pub fn spurious_elections(&self, first_term: u64) -> u64 {
        let rises = self.leaders.highest_term().saturating_sub(first_term);
        rises.saturating_sub(self.accounted)
    }

    /// Waits until every node follows one leader, and returns the term.
    pub fn await_whole(&mut self, ground: &mut Ground) -> Result<u64, DrillError> {
        let within = self.plan.settle_max;
        if let Ground::Local(fleet) = ground {
            fleet.wait_formed(within, &self.interrupt.clean)?;
        }
        let status = self.await_leader(within, &self.interrupt.clean);
        status.map(|status| status.term).ok_or_else(|| {
            DrillError::NotReady(format!("not all nodes follow one leader within {within:?}"))
        })
    }

    /// Ends all faults and waits until every node is back, because the check reads every node's
    /// ledger.
    pub fn bring_all_back(&mut self, ground: &mut Ground) -> Result<(), DrillError> {
        ground.relieve_all(&self.client, &self.nodes(), &self.plan.faults)?;
        if let Ground::Local(fleet) = ground {
            // If a node's process has ended, this also reports the reason.
            fleet.wait_formed(self.plan.return_max, &self.interrupt.at_once)?;
        }
        // Only a second Ctrl-C ends this wait, because there is no verdict without it.
        let whole = self.await_leader(self.plan.return_max, &self.interrupt.at_once);
        let late = || DrillError::Ledger("not all nodes came back".to_owned());
        whole.map(drop).ok_or_else(late)
    }

    /// Returns the status of every node, in the order of the servers. `None`: the node did not
    /// answer.
    pub fn look(&self) -> Vec<Option<ClusterStatus>> {
        let statuses: Vec<Option<ClusterStatus>> =
            self.client.statuses(STATUS_WITHIN).into_iter().map(Result::ok).collect();
        statuses.iter().flatten().for_each(|status| self.leaders.said(status));
        statuses
    }

    /// Waits until all nodes follow one leader, and returns the first node's status. Returns `None`
    /// after `within`, or when `stop` trips.
    pub fn await_leader(&self, within: Duration, stop: &Stop) -> Option<ClusterStatus> {
        let statuses =
            poll_until(clock::now() + within, stop, || Some(self.look()).filter(|all| whole(all)));
        statuses?.into_iter().next()?
    }

    /// Causes the planned faults. If the cluster does not recover from a fault in time, stops and
    /// returns the reason.
    pub fn iterate(
        &mut self,
        ground: &mut Ground,
        iterations: &mut Vec<IterationReport>,
        telling: &Telling<'_>,
    ) -> Result<Option<String>, DrillError> {
        for number in 1..=self.plan.iterations {
            let of = self.plan.iterations;
            (telling.progress)(&format!("{number} of {of}: load, then the fault"));
            let jitter = Duration::from_millis(self.random.random_range(0..JITTER_MS));
            if self.interrupt.clean.wait(WARM_UP + jitter) {
                return Ok(None);
            }
            let settled = self.await_leader(self.plan.settle_max, &self.interrupt.clean);
            let Some(status) = settled else {
                return Ok(self.stuck(number, "the cluster was not whole again"));
            };
            let kind = self.schedule.next();
            let begun = clock::now();
            let (report, stuck) = match kind {
                FaultKind::KillBothFollowers => self.kill_followers(ground, &status)?,
                FaultKind::RollingRestart => self.rolling_restart(ground, &status)?,
                FaultKind::Wipe => self.wipe(ground, &status)?,
                _ => self.failover(kind, ground, &status)?,
            };
            self.leaders.told(&self.events.since(begun));
            let rises = self.leaders.highest_term().saturating_sub(status.term);
            self.accounted += rises.min(kind.elections_max(self.client.servers().len()));
            (telling.iteration)(number, &report);
            iterations.push(report);
            if let Some(why) = stuck {
                return Ok(self.stuck(number, &why));
            }
        }
        Ok(None)
    }

    /// Returns why the drill cannot go on, unless Ctrl-C has ended it.
    fn stuck(&self, number: u32, why: &str) -> Option<String> {
        (!self.interrupt.clean.is_tripped()).then(|| format!("iteration {number}: {why}"))
    }

    /// Returns the leader that `status` names.
    pub fn leader(&self, status: &ClusterStatus) -> Result<Victim, DrillError> {
        let leader = status.leader_id.as_ref();
        let leader = leader.ok_or_else(|| DrillError::NotReady("no leader".to_owned()))?;
        let found = self.nodes().into_iter().find(|node| node.name == *leader);
        found.ok_or_else(|| {
            DrillError::NotReady(format!("the leader {leader} is none of the servers"))
        })
    }

    /// Returns every server that answers, with the name that the node reports. Addresses cannot be
    /// compared, because one address may be written in several ways.
    pub fn nodes(&self) -> Vec<Victim> {
        let named = |(number, status): (usize, Option<ClusterStatus>)| {
            Some(Victim { name: status?.node?, number })
        };
        self.look().into_iter().enumerate().filter_map(named).collect()
    }

    /// Returns the longest time since `fault` in which no write of the load succeeded. Returns
    /// `None` if there is no load, or if Ctrl-C stopped it.
    pub fn load_gap(&self, fault: Instant) -> Option<Duration> {
        let is_loaded = self.plan.clients > 0 && !self.interrupt.clean.is_tripped();
        is_loaded.then(|| self.history.longest_gap(fault))
    }

    /// Waits until writes of the load succeed again, so that the gap is over.
    pub fn await_load(&self) {
        let until = clock::now() + self.plan.failover_max;
        let already = self.history.counts().ok;
        self.interrupt.at_once.wait(AFTERMATH);
        let resumed =
            || (self.plan.clients == 0 || self.history.counts().ok > already).then_some(());
        poll_until(until, &self.interrupt.clean, resumed);
    }

    /// Polls `server` until `condition` is true for the node's report about itself. Returns the
    /// time when this happened, or `None` if it takes longer than `within`.
    pub fn await_own(
        &self,
        server: &Server,
        within: Duration,
        mut condition: impl FnMut(&ClusterStatus, &NodeStatus) -> bool,
    ) -> Option<Instant> {
        poll_until(clock::now() + within, &self.interrupt.at_once, || {
            let status = self.client.status(server, STATUS_WITHIN).ok()?;
            self.leaders.said(&status);
            condition(&status, status.own()?).then(clock::now)
        })
    }

    /// Returns the commit index that the leader of `term` or a later term reports for itself.
    pub fn leaders_commit(&self, term: u64) -> Option<u64> {
        let commit = |status: &ClusterStatus| {
            let leads = status.leader_id == status.node && status.term >= term;
            leads.then_some((status.term, status.own()?.commit))
        };
        let statuses = self.look();
        statuses.iter().flatten().filter_map(commit).max().map(|(_, commit)| commit)
    }
}

/// Returns true if the node's process began after `time`. Otherwise the node has not restarted yet.
pub(super) fn began_after(node: &NodeStatus, time: Instant) -> bool {
    node.uptime_s <= time.elapsed().as_secs_f64()
}

/// Returns true if the node that sent `status` has applied the log up to `goal`, and either follows
/// a leader of `term` or later, or is that leader itself.
pub(super) fn follows(status: &ClusterStatus, term: u64, goal: u64) -> bool {
    let in_place = |role| match role {
        Role::Follower | Role::Learner => true,
        Role::Leader => status.leader_id == status.node,
        Role::Candidate | Role::Unknown => false,
    };
    status.leader_id.is_some()
        && status.term >= term
        && status.own().is_some_and(|own| in_place(own.role) && own.applied >= goal)
}
