//! Injects a fault into the leader and measures the failover.

use rand::RngExt as _;
use stegcluster_api::admin::Direction;
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ident::Term;
use stegcluster_platform::clock::{self, Instant, millis};

use super::Result;
use super::faults::FaultKind;
use super::iteration::{Drill, IterationOutcome, STATUS_TIMEOUT, is_caught_up, started_after};
use super::observations::{Observations, OldLeader};
use super::probe::FailoverProbe;
use super::target::FaultTime;
use super::timeline::{FailoverStages, IterationReport, Timeline};
use crate::client::Server;
use crate::fleet::poll_until;

/// When the old leader rejoined.
#[derive(Debug, Clone, Copy)]
struct RejoinTimes {
    /// When the node responded again. If it never stopped responding, when the fault was healed.
    since: Instant,
    /// When the node had stepped down and caught up.
    caught_up: Instant,
}

impl Drill<'_> {
    /// Injects a fault into the leader in `status`, and measures the failover.
    pub fn failover(
        &mut self,
        kind: FaultKind,
        status: &ClusterStatus,
    ) -> Result<IterationOutcome> {
        let history = self.history;
        let before = history.counts();
        let leader = self.leader(status)?;
        let victim = self.client.servers().nth(leader.index).clone();
        // A single-node cluster has no survivors. `filter` then falls back to the failed node,
        // which is re-elected after its restart.
        let survivors: Vec<Server> =
            self.client.servers().filter(|server| *server != victim).iter().cloned().collect();
        let old = OldLeader { name: leader.name.to_string(), term: Term(status.term) };
        let client = &self.client;
        let direction = if self.rng.random() { Direction::Out } else { Direction::In };
        let probe = FailoverProbe {
            client,
            history,
            leaders: self.leaders,
            survivors: &survivors,
            isolated: kind.is_partition().then_some(&victim),
            old: &old,
        };
        let inject = || self.target.inject(client, &leader, kind, direction, self.plan);
        let (timing, observed) =
            probe.run(self.plan.failover_timeout, &self.interrupt.forced, inject)?;
        let recovered = observed.first_commit().is_some() && observed.elected.is_some();
        if recovered {
            self.await_load();
        }
        let gap = self.load_gap(timing.at);
        let healed = self.target.heal(client, &leader, kind, timing.at)?;
        let is_up = !self.target.recovers_asynchronously(kind);
        let restarts = matches!(kind, FaultKind::Crash | FaultKind::Term | FaultKind::DiskFull);
        let exited = restarts.then_some(timing.at);
        let rejoin = if recovered {
            self.await_rejoin(&victim, healed, is_up, observed.term, exited)
        } else {
            None
        };
        let failure = match (recovered, rejoin) {
            (false, _) => Some("no new leader acknowledged a write in time"),
            (true, None) => Some("the old leader did not rejoin and catch up in time"),
            (true, Some(_)) => None,
        };
        let events = self.events.since(timing.at);
        let winner = observed.new_leader();
        let stages = FailoverStages::from_events(&events, timing.at, &old.name, winner);
        let first_response = observed.effective().and_then(|since| history.first_response(since));
        let polled = report(kind.as_str(), &old, timing, &observed);
        let report = IterationReport {
            t_s: history.seconds_until(timing.at),
            stages,
            // The poll and the new leader's own event both arrive late, so the earlier one counts.
            elect_ms: polled.elect_ms.map(|ms| stages.won_ms.map_or(ms, |won_ms| ms.min(won_ms))),
            client_gap_ms: gap.or(observed.longest_gap()).map(millis),
            rejoin_ms: rejoin.map(|rejoin| millis(rejoin.caught_up - rejoin.since)),
            first_response_ms: first_response.map(|at| timing.ms(at)),
            caught_up_ms: rejoin.map(|rejoin| timing.ms(rejoin.caught_up)),
            ..polled
        };
        let report = report.with_counts(before, history.counts());
        let label = match (kind, direction) {
            (FaultKind::IsolateOneway, Direction::In) => format!("{} (incoming)", report.fault),
            (FaultKind::IsolateOneway, _) => format!("{} (outgoing)", report.fault),
            _ => report.fault.to_owned(),
        };
        let mut timeline = Timeline::new(timing.at, format!("{label} of {}", leader.name));
        add_stages(&mut timeline, &report, kind);
        if let Some(rejoin) = rejoin {
            timeline.at(rejoin.since, format!("{} back", leader.name));
            timeline.at(rejoin.caught_up, format!("{} caught up", leader.name));
        }
        let timeline = timeline.into_milestones();
        let report = IterationReport { timeline, ..report };
        Ok(IterationOutcome { report, failure: failure.map(str::to_owned) })
    }

    /// Waits until `victim` has caught up with a leader of `term` or later. Returns `None` on
    /// timeout.
    ///
    /// If the victim stayed responsive (`is_up`), the rejoin is timed from `healed`. Otherwise it
    /// is timed from the victim's first response. If `exited` is set, only responses from a process
    /// that started after that time count.
    fn await_rejoin(
        &self,
        victim: &Server,
        healed: Instant,
        is_up: bool,
        term: u64,
        exited: Option<Instant>,
    ) -> Option<RejoinTimes> {
        let deadline = healed + self.plan.rejoin_timeout;
        let mut up_since = is_up.then_some(healed);
        let mut commit_index = up_since.and_then(|_| self.leader_commit(term));
        poll_until(deadline, &self.interrupt.forced, || {
            let status = self.client.status(victim, STATUS_TIMEOUT).ok()?;
            if status.own().zip(exited).is_some_and(|(own, exited)| !started_after(own, exited)) {
                return None;
            }
            let since = *up_since.get_or_insert_with(clock::now);
            // Fetch the leader's commit index, unless it is already known.
            commit_index = commit_index.or_else(|| self.leader_commit(term));
            is_caught_up(&status, term, commit_index?)
                .then(|| RejoinTimes { since, caught_up: clock::now() })
        })
    }
}

fn report(
    fault: &'static str,
    old: &OldLeader,
    timing: FaultTime,
    observed: &Observations,
) -> IterationReport {
    let since = |at: Option<Instant>| at.map(|at| timing.ms(at));
    let view = observed.converged().zip(observed.first_commit());
    IterationReport {
        fault,
        old_leader: old.name.clone(),
        new_leader: observed.new_leader().map(str::to_owned),
        term: observed.term,
        detect_ms: since(observed.detected),
        elect_ms: since(observed.elected),
        first_commit_ms: since(observed.first_commit()),
        view_ms: view.map(|(converged, first)| millis(converged.saturating_duration_since(first))),
        ..IterationReport::default()
    }
}

/// Adds the observed failover stages to `timeline`.
fn add_stages(timeline: &mut Timeline, report: &IterationReport, kind: FaultKind) {
    let stages = report.stages;
    timeline.after(stages.suspected_ms, "suspected");
    match stages.declared_dead_ms.filter(|confirmed| Some(*confirmed) != stages.suspected_ms) {
        Some(confirmed) => timeline.after(Some(confirmed), "declared dead"),
        // No suspicion event arrived, so use the detection time from status polling. Do this only
        // for a crash, because a leadership transfer involves no failure detection.
        None if stages.suspected_ms.is_none() && kind == FaultKind::Crash => {
            timeline.after(report.detect_ms, "detected");
        }
        None => {}
    }
    timeline.after(stages.agreed_ms, "quorum agreed");
    let new = report.new_leader.as_deref().unwrap_or("nobody");
    timeline.after(report.elect_ms, format!("{new} elected, term {}", report.term));
    timeline.after(report.first_commit_ms, "first commit");
    timeline.after(report.first_response_ms, "first response");
}
