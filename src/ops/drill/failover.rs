//! Injects a fault into the leader and measures the failover.

use std::time::Duration;

use stegcluster_analysis::timeline::with_probe;
use stegcluster_api::admin::{FailRequest, FaultAction, TransferRequest};
use stegcluster_api::cluster::{ClusterStatus, Role};
use stegcluster_api::failover::Timeline;
use stegcluster_api::ident::{NodeName, Term};
use stegcluster_platform::clock::{self, Instant};

use super::faults::FaultKind;
use super::iteration::{Drill, IterationOutcome, Recovery, STATUS_TIMEOUT};
use super::probe::{Acks, WriteProbe};
use super::timeline::IterationReport;
use super::{DrillError, Result};
use crate::client::{
    Client, ClientError, RetryPolicy, Server, Servers, StopSignal, shows_new_leader,
};
use crate::discovery::fetch::CONGESTED_STATUS_TIMEOUT;
use crate::fleet::poll_until;
use crate::measurement::Measurement;

/// The survivors are asked in turn for the new leader, so a silent one delays the others.
const SUCCESSOR_STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// An isolation expires after this time, in case the drill is killed.
const ISOLATION_MS_MAX: u64 = 60_000;
/// Minimum time that the load runs after a failover.
const COOL_DOWN: Duration = Duration::from_millis(150);
/// How long a node may take to record that it has caught up, after its status has shown that. This
/// must allow several fetches of the histories, whose requests may wait behind images. Tuned on the
/// simulated hotspot.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(3);

/// The leader that a fault hits.
struct Victim {
    name: NodeName,
    server: Server,
    term: u64,
}

/// What the drill has seen of one failover.
struct Course {
    /// When the drill asked for the fault.
    requested: Instant,
    /// The first status that has shown a new leader.
    successor: Option<ClusterStatus>,
    recovery: Recovery,
}

/// How the leader returns after a fault.
#[derive(Clone, Copy)]
enum Comeback {
    SameProcess,
    /// The old process may still respond, so only one that started `after` the fault counts.
    NewProcess {
        after: Instant,
    },
}

impl Drill<'_> {
    /// Injects a fault into the leader in `status`, and measures the failover.
    pub fn failover(
        &mut self,
        kind: FaultKind,
        status: &ClusterStatus,
    ) -> Result<IterationOutcome> {
        let victim = self.leader(status)?;
        let counts_before = self.history.counts();
        // A single-node cluster has no survivors. The failed node then stands in for them, because it
        // is re-elected after its restart.
        let survivors = self.client.servers().filter_or_all(|server| *server != victim.server);
        let probe = WriteProbe {
            client: &self.client,
            history: self.history,
            servers: &survivors,
            isolated: if kind == FaultKind::Isolate { Some(&victim.server) } else { None },
            stop: &self.interrupt.forced,
        };
        let acks = Acks::default();
        let Course { requested, successor, recovery } =
            probe.during(&acks, || self.inject_and_follow(kind, &victim, &survivors, &acks))?;

        let counts = self.history.counts();
        let observed = status.nodes.iter().filter(|node| node.voter && node.healthy);
        let mut unheard: Vec<NodeName> = observed.map(|node| node.id.clone()).collect();
        // The old leader may still be down.
        unheard.retain(|node| *node != victim.name || recovery == Recovery::Complete);
        let timeline = self.await_timeline(victim.term, &acks, recovery, &mut unheard);
        // The fault began some time after its request.
        let delay_ms =
            timeline.as_ref().map_or(0.0, |it| it.origin_ms - self.collector.ms(requested));
        let report = IterationReport {
            fault: kind,
            t_s: self.history.since_start(requested).as_secs_f64() + delay_ms / 1e3,
            old_leader: victim.name.to_string(),
            new_leader: successor.as_ref().and_then(|it| Some(it.leader_id.as_ref()?.to_string())),
            term: successor.map_or(victim.term, |it| it.term),
            measurement: Measurement(timeline),
            missing_histories: unheard.iter().map(NodeName::to_string).collect(),
            ok: counts.ok - counts_before.ok,
            failed: counts.failed - counts_before.failed,
            unknown: counts.unknown - counts_before.unknown,
        };
        Ok(IterationOutcome { report, recovery })
    }

    /// Injects the fault, and follows the cluster until it has recovered, or until a step times out.
    /// Meanwhile the probe adds its successful writes to `acks`.
    fn inject_and_follow(
        &self,
        kind: FaultKind,
        victim: &Victim,
        survivors: &Servers,
        acks: &Acks,
    ) -> Result<Course> {
        let stop = &self.interrupt.forced;
        let requested = clock::now();
        self.inject(kind, victim).map_err(DrillError::Fault)?;
        let deadline = clock::now() + self.plan.failover_timeout;
        let successor = self.await_successor(victim, survivors, deadline);
        let has_resumed = successor.is_some() && acks.await_next(deadline, stop);
        if has_resumed {
            self.await_load();
        }
        // An isolation must end whether the failover has succeeded or not.
        let is_connected = kind != FaultKind::Isolate || self.end_isolation(victim);
        let Some(ClusterStatus { term, .. }) = successor else {
            return Ok(Course { requested, successor, recovery: Recovery::NoLeader });
        };
        let comeback = match kind {
            FaultKind::Crash | FaultKind::Term => Comeback::NewProcess { after: requested },
            FaultKind::Freeze | FaultKind::Isolate | FaultKind::Transfer => Comeback::SameProcess,
        };
        // The probe goes on, because the old leader's return may pause the writes too.
        let recovery = if !has_resumed {
            Recovery::NoWrite
        } else if !is_connected {
            Recovery::StillIsolated
        } else if !self.await_return(&victim.server, term, comeback) {
            Recovery::NoReturn
        } else if acks.await_next(clock::now() + self.plan.failover_timeout, stop) {
            Recovery::Complete
        } else {
            Recovery::NoWrite
        };
        Ok(Course { requested, successor, recovery })
    }

    /// Returns the leader that `status` shows. Finds its server by name, because addresses have
    /// aliases.
    fn leader(&self, status: &ClusterStatus) -> Result<Victim> {
        let name = status.leader_id.clone();
        let name = name.ok_or_else(|| DrillError::NotReady("no leader".to_owned()))?;
        let is_leader = |it: &ClusterStatus| it.node.as_ref() == Some(&name);
        let find = |timeout| {
            self.poll_statuses_within(timeout)
                .iter()
                .position(|it| it.as_ref().is_some_and(is_leader))
        };
        let Some(index) = find(STATUS_TIMEOUT).or_else(|| find(CONGESTED_STATUS_TIMEOUT)) else {
            return Err(DrillError::NotReady(format!(
                "the leader {name} does not respond to this host; to see why, run `stegcluster \
                 status`"
            )));
        };
        Ok(Victim { name, server: self.client.servers().nth(index).clone(), term: status.term })
    }

    /// Requests the fault. Each but an isolation ends by itself.
    fn inject(&self, kind: FaultKind, victim: &Victim) -> Result<(), ClientError> {
        let restart_after_ms = self.plan.downtime.map(|time| time.as_millis() as u64);
        let exit = |action| FailRequest { restart_after_ms, ..FailRequest::new(action) };
        let lasting =
            |action, ms| FailRequest { duration_ms: Some(ms), ..FailRequest::new(action) };
        let request = match kind {
            FaultKind::Crash => exit(FaultAction::Crash),
            FaultKind::Term => exit(FaultAction::Term),
            FaultKind::Freeze => lasting(FaultAction::Freeze, self.plan.freeze.as_millis() as u64),
            FaultKind::Isolate => lasting(FaultAction::Isolate, ISOLATION_MS_MAX),
            FaultKind::Transfer => {
                return self.client.transfer(&TransferRequest::default()).map(drop);
            }
        };
        match self.client.fail(&victim.name, &victim.server, request) {
            // For example, a busy node has done nothing, although its status is 503.
            Err(error) if !error.outcome_unknown() => Err(error),
            // The node may fail before its response arrives. A node that forwards the request then
            // returns 503.
            Ok(_)
            | Err(ClientError::NoResponse { .. } | ClientError::Rejected { status: 503, .. }) => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Asks `victim` to end its isolation, until it confirms that. Returns false on timeout.
    fn end_isolation(&self, victim: &Victim) -> bool {
        // A new client makes its first attempt even after a second Ctrl-C.
        let servers = self.client.servers().clone();
        let client = Client::new(servers, RetryPolicy::default(), StopSignal::new());
        let restore = || client.restore(&victim.name, &victim.server).ok();
        let deadline = clock::now() + self.plan.failover_timeout;
        poll_until(deadline, &self.interrupt.forced, restore).is_some()
    }

    /// Returns the first status of the `survivors` that shows a new leader, or `None` at
    /// `deadline`.
    fn await_successor(
        &self,
        victim: &Victim,
        survivors: &Servers,
        deadline: Instant,
    ) -> Option<ClusterStatus> {
        // Asking one at a time takes little from the election, which the nodes time themselves.
        let mut turns = survivors.iter().cycle();
        poll_until(deadline, &self.interrupt.forced, || {
            let status = self.client.status(turns.next()?, SUCCESSOR_STATUS_TIMEOUT).ok()?;
            self.leaders.record_status(&status);
            shows_new_leader(&status, victim.name.as_str(), Term(victim.term)).then_some(status)
        })
    }

    /// Waits until writes of the load succeed again.
    fn await_load(&self) {
        let deadline = clock::now() + self.plan.failover_timeout;
        let ok_before = self.history.counts().ok;
        self.interrupt.forced.wait(COOL_DOWN);
        let resumed =
            || (self.plan.clients == 0 || self.history.counts().ok > ok_before).then_some(());
        poll_until(deadline, &self.interrupt.graceful, resumed);
    }

    /// Waits until `victim` has caught up with a leader of `term` or later. Returns false on
    /// timeout.
    fn await_return(&self, victim: &Server, term: u64, comeback: Comeback) -> bool {
        let mut commit_index = None;
        let has_returned = || {
            let status = self.client.status(victim, STATUS_TIMEOUT).ok()?;
            let uptime_s = status.own()?.uptime_s;
            if let Comeback::NewProcess { after } = comeback
                && uptime_s > after.elapsed().as_secs_f64()
            {
                return None;
            }
            commit_index = commit_index.or_else(|| self.leader_commit(term));
            is_caught_up(&status, term, commit_index?).then_some(())
        };
        poll_until(clock::now() + self.plan.rejoin_timeout, &self.interrupt.forced, has_returned)
            .is_some()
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

    /// Fetches the nodes' histories until they show as much as the drill has seen, for a limited
    /// time. Removes each node from `unheard` once it has sent its history.
    fn await_timeline(
        &mut self,
        old_term: u64,
        acks: &Acks,
        recovery: Recovery,
        unheard: &mut Vec<NodeName>,
    ) -> Option<Timeline> {
        let acks_ms: Vec<f64> = match recovery {
            Recovery::NoLeader => {
                unheard.clear();
                return None;
            }
            // Unless writes have resumed, the pause has no end.
            Recovery::NoWrite => Vec::new(),
            Recovery::StillIsolated | Recovery::NoReturn | Recovery::Complete => {
                acks.times().into_iter().map(|at| self.collector.ms(at)).collect()
            }
        };
        let mut timeline = None;
        poll_until(clock::now() + HISTORY_TIMEOUT, &self.interrupt.forced, || {
            let senders = self.collector.collect(&self.client, old_term);
            unheard.retain(|node| !senders.contains(node));
            self.leaders.record_histories(self.collector.histories());
            timeline = with_probe(old_term, self.collector.histories(), &acks_ms);
            let has_return = timeline.as_ref()?.times.caught_up_ms.is_some();
            (unheard.is_empty() && (has_return || recovery != Recovery::Complete)).then_some(())
        });
        timeline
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
