//! Faults other than a single failover: killing all followers, a rolling restart, and wiping a
//! follower.

use std::time::Duration;

use rand::seq::IteratorRandom as _;
use stegcluster_api::admin::Direction;
use stegcluster_api::cluster::{ClusterStatus, NodeMode};
use stegcluster_platform::clock::{self, Instant, millis};

use super::faults::FaultKind;
use super::history::OpResult;
use super::iteration::{Drill, IterationOutcome, started_after};
use super::target::{FaultTarget, STOP_TIMEOUT};
use super::timeline::{IterationReport, Timeline};
use super::workload::{commit, embed};
use super::{DrillError, Result};
use crate::client::Server;
use crate::fleet::{is_stable, poll_until};

/// How many embeds and commits the node in solo mode gets before the followers are restarted.
const SOLO_PROBES: u32 = 20;
/// The timeout of each such commit. The node should reject it at once.
const SOLO_COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The state at the start of an iteration.
struct Baseline {
    fault: &'static str,
    leader: FaultTarget,
    counts: super::history::WriteCounts,
    term: u64,
}

impl Drill<'_> {
    fn baseline(&self, kind: FaultKind, status: &ClusterStatus) -> Result<Baseline> {
        Ok(Baseline {
            fault: kind.as_str(),
            leader: self.leader(status)?,
            counts: self.history.counts(),
            term: status.term,
        })
    }

    /// Returns the report of an iteration whose fault took effect at `effective`.
    fn build_report(
        &self,
        baseline: &Baseline,
        effective: Instant,
        mut timeline: Timeline,
    ) -> IterationReport {
        let gap = self.load_gap(effective);
        let statuses = self.poll_statuses();
        let latest = statuses.iter().flatten().max_by_key(|status| status.term);
        let report = IterationReport {
            fault: baseline.fault,
            t_s: self.history.seconds_until(timeline.fault),
            old_leader: baseline.leader.name.to_string(),
            new_leader: latest
                .and_then(|status| status.leader_id.as_ref().map(ToString::to_string)),
            term: latest.map_or(baseline.term, |status| status.term),
            client_gap_ms: gap.map(millis),
            first_response_ms: self.history.first_response(effective).map(|at| timeline.ms(at)),
            ..IterationReport::default()
        };
        timeline.after(report.first_response_ms, "first response");
        let report = report.with_counts(baseline.counts, self.history.counts());
        IterationReport { timeline: timeline.into_milestones(), ..report }
    }

    /// Kills all followers, checks the leader in solo mode, restarts the followers, and waits until
    /// every node has caught up.
    pub fn kill_followers(&mut self, status: &ClusterStatus) -> Result<IterationOutcome> {
        let kind = FaultKind::KillBothFollowers;
        let baseline = self.baseline(kind, status)?;
        let survivor = self.client.servers().nth(baseline.leader.index).clone();
        let fleet = self.target.fleet(kind)?;
        let followers: Vec<usize> =
            (0..fleet.len()).filter(|index| *index != baseline.leader.index).collect();
        let fault = clock::now();
        for index in &followers {
            fleet.kill(*index)?;
        }
        let killed = clock::now();
        let mut timeline = Timeline::new(fault, format!("{} followers killed", followers.len()));
        let lost =
            self.await_node(&survivor, self.plan.failover_timeout, |status, _| !status.quorum);
        let detect_ms = lost.map(|lost| timeline.ms(lost));
        let solo = match lost {
            Some(lost) => {
                timeline.at(lost, "quorum lost");
                self.check_solo(&baseline.leader, &mut timeline)
            }
            None => Err("the survivor did not detect the loss of quorum".to_owned()),
        };
        if solo.is_ok() {
            self.await_load();
        }
        let restarted = clock::now();
        self.target.fleet(kind)?.start_all()?;
        timeline.at(restarted, "followers started");
        let rejoined = solo.and_then(|()| self.await_quorum(&survivor, restarted, &mut timeline));
        let rejoin_ms = rejoined.as_ref().ok().map(|rejoined| millis(*rejoined - restarted));
        let caught_up_ms = rejoin_ms.map(|_| timeline.ms(clock::now()));
        let report = self.build_report(&baseline, killed, timeline);
        let report = IterationReport { detect_ms, rejoin_ms, caught_up_ms, ..report };
        Ok(IterationOutcome { report, failure: rejoined.err() })
    }

    /// Waits until `survivor` is in solo mode. Then checks that it serves embeds, and acknowledges no
    /// record.
    fn check_solo(
        &mut self,
        survivor: &FaultTarget,
        timeline: &mut Timeline,
    ) -> Result<(), String> {
        let server = self.client.servers().nth(survivor.index);
        let timeout = self.plan.failover_timeout;
        let solo = self.await_node(server, timeout, |_, own| own.mode == NodeMode::Solo);
        timeline.at(solo.ok_or("the survivor did not switch to solo mode")?, "solo mode");
        for probe in 0..SOLO_PROBES {
            let embedded = embed(&self.client, self.history, survivor.index);
            if let OpResult::Failed { cause } | OpResult::Unknown { cause } = &embedded {
                return Err(format!("the survivor did not embed in solo mode: {cause}"));
            }
            if probe == 0 {
                timeline.at(clock::now(), "first solo embed");
            }
            if embedded != OpResult::NoRecord
                || commit(&self.client, self.history, server, SOLO_COMMIT_TIMEOUT)
            {
                self.violations
                    .push(format!("{} acknowledged a record without a quorum", survivor.name));
                break;
            }
        }
        Ok(())
    }

    /// Waits until a quorum is back and every node has caught up. Returns the time when this happened.
    fn await_quorum(
        &self,
        survivor: &Server,
        restarted: Instant,
        timeline: &mut Timeline,
    ) -> Result<Instant, String> {
        let timeout = self.plan.rejoin_timeout;
        let quorum = self.await_node(survivor, timeout, |status, own| {
            status.quorum && own.mode == NodeMode::Normal
        });
        timeline.at(quorum.ok_or("quorum was not restored in time")?, "quorum back");
        self.await_sync(restarted + timeout, timeline)
    }

    /// Waits until all nodes follow one leader, and have applied all entries that the leader had
    /// committed by then.
    fn await_sync(&self, deadline: Instant, timeline: &mut Timeline) -> Result<Instant, String> {
        let timed_out = || "not every node rejoined and caught up in time".to_owned();
        let remaining = deadline.saturating_duration_since(clock::now());
        let status =
            self.await_leader(remaining, &self.interrupt.graceful).ok_or_else(timed_out)?;
        let mut commit_index = None;
        let caught_up = poll_until(deadline, &self.interrupt.forced, || {
            commit_index = commit_index.or_else(|| self.leader_commit(status.term));
            let statuses = self.poll_statuses();
            let committed = commit_index?;
            let is_current = |status: &Option<ClusterStatus>| {
                let own = status.as_ref().and_then(ClusterStatus::own);
                own.is_some_and(|own| own.applied >= committed)
            };
            (is_stable(&statuses) && statuses.iter().all(is_current)).then(clock::now)
        });
        caught_up.inspect(|at| timeline.at(*at, "all caught up")).ok_or_else(timed_out)
    }

    /// Restarts one node after the other, as an upgrade does. Each node must be back before the
    /// next one stops.
    pub fn rolling_restart(&mut self, status: &ClusterStatus) -> Result<IterationOutcome> {
        let baseline = self.baseline(FaultKind::RollingRestart, status)?;
        let client = &self.client;
        let fault = clock::now();
        let mut timeline = Timeline::new(fault, "rolling restart");
        let mut failure = None;
        let mut longest = Duration::ZERO;
        for victim in self.nodes() {
            let started = clock::now();
            self.target.inject(
                client,
                &victim,
                FaultKind::Term,
                Direction::default(),
                self.plan,
            )?;
            timeline.at(started, format!("{} stops", victim.name));
            self.target.heal(client, &victim, FaultKind::Term, started)?;
            let server = client.servers().nth(victim.index);
            let timeout = STOP_TIMEOUT + self.plan.rejoin_timeout;
            let responded = self.await_node(server, timeout, |_, own| started_after(own, started));
            let deadline = clock::now() + self.plan.rejoin_timeout;
            let rejoined = self.await_sync(deadline, &mut Timeline::new(fault, ""));
            match (responded, rejoined) {
                (Some(responded), Ok(rejoined)) => {
                    longest = longest.max(rejoined - responded);
                    timeline.at(rejoined, format!("{} back", victim.name));
                }
                (_, Err(reason)) => failure = Some(format!("{}: {reason}", victim.name)),
                (None, Ok(_)) => failure = Some(format!("{} did not restart", victim.name)),
            }
            if failure.is_some() {
                break;
            }
        }
        self.await_load();
        let caught_up_ms = failure.is_none().then(|| timeline.ms(clock::now()));
        let rejoin_ms = failure.is_none().then_some(millis(longest));
        let report = self.build_report(&baseline, fault, timeline);
        let report = IterationReport { rejoin_ms, caught_up_ms, ..report };
        Ok(IterationOutcome { report, failure })
    }

    /// Kills a follower, empties its data directory and starts it. It must come back as a new node.
    pub fn wipe(&mut self, status: &ClusterStatus) -> Result<IterationOutcome> {
        let kind = FaultKind::Wipe;
        let baseline = self.baseline(kind, status)?;
        let followers = self.nodes().into_iter().filter(|node| node.index != baseline.leader.index);
        let Some(victim) = followers.choose(&mut self.rng) else {
            return Err(DrillError::NotReady("no follower responds".to_owned()));
        };
        let server = self.client.servers().nth(victim.index).clone();
        let old_id = self.raft_id(&server);
        let fleet = self.target.fleet(kind)?;
        let fault = fleet.kill(victim.index)?;
        let mut timeline = Timeline::new(fault, format!("{} wiped", victim.name));
        fleet.wipe(victim.index)?;
        let started = fleet.start(victim.index)?;
        timeline.at(started, "started empty");
        let timeout = self.plan.rejoin_timeout;
        let responded = self.await_node(&server, timeout, |_, _| true);
        if let Some(responded) = responded {
            timeline.at(responded, "responds");
        }
        self.reload_admin_tokens();
        let caught_up = self.await_sync(started + timeout, &mut timeline);
        let new_id = self.raft_id(&server);
        if old_id.is_some() && new_id == old_id {
            // With its old Raft id, the node could vote twice in one term, because it has lost the
            // record of its first vote.
            self.violations.push(format!(
                "{} was wiped and rejoined with its old Raft id {}",
                victim.name,
                new_id.unwrap_or_default()
            ));
        }
        self.await_load();
        let report = self.build_report(&baseline, fault, timeline.clone());
        let span = responded.zip(caught_up.as_ref().ok());
        let rejoin = span.map(|(start, end)| millis(end.saturating_duration_since(start)));
        let caught_up_ms = caught_up.as_ref().ok().map(|at| timeline.ms(*at));
        let report = IterationReport { rejoin_ms: rejoin, caught_up_ms, ..report };
        Ok(IterationOutcome { report, failure: caught_up.err() })
    }

    /// Returns the Raft id that `server` reports for itself.
    fn raft_id(&self, server: &Server) -> Option<u64> {
        let status = self.client.status(server, super::iteration::STATUS_TIMEOUT).ok()?;
        status.own()?.raft_id
    }
}
