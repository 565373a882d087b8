//! Faults that do not replace the leader, or that restart every node: all followers killed, a
//! rolling restart, a wiped follower.

use std::time::Duration;

use rand::seq::IteratorRandom as _;

use super::DrillError;
use super::faults::FaultKind;
use super::iteration::{Drill, Inflicted, began_after};
use super::target::{Ground, STOP_MAX, Victim};
use super::timeline::{IterationReport, Timeline};
use super::workload::commit;
use crate::api::cluster::{ClusterStatus, Direction, Mode};
use crate::clock::{self, Instant, millis};
use crate::record::Durability;
use crate::tools::client::Server;
use crate::tools::fleet::{poll_until, whole};

/// How many records the remaining node must acknowledge alone before the followers return.
const LOCAL_MIN: u32 = 20;
/// Timeout of a write to the remaining node. This is longer than a node waits before it works
/// alone.
const LONE_WRITE_MAX: Duration = Duration::from_secs(9);

/// The state at the start of an iteration.
struct Scene {
    fault: &'static str,
    leader: Victim,
    counts: super::history::Counts,
    term: u64,
}

impl Drill<'_> {
    fn scene(
        &self,
        kind: FaultKind,
        ground: &Ground,
        status: &ClusterStatus,
    ) -> Result<Scene, DrillError> {
        Ok(Scene {
            fault: ground.word(kind),
            leader: self.leader(status)?,
            counts: self.history.counts(),
            term: status.term,
        })
    }

    /// Returns the report of an iteration whose fault took effect at `effective`.
    fn told(&self, scene: &Scene, effective: Instant, mut timeline: Timeline) -> IterationReport {
        let gap = self.load_gap(effective);
        let statuses = self.look();
        let now = statuses.iter().flatten().max_by_key(|status| status.term);
        let report = IterationReport {
            fault: scene.fault,
            old_leader: scene.leader.name.to_string(),
            new_leader: now.and_then(|status| status.leader_id.as_ref().map(ToString::to_string)),
            term: now.map_or(scene.term, |status| status.term),
            client_gap_ms: gap.map(millis),
            first_answer_ms: self.history.first_answer(effective).map(|at| timeline.ms(at)),
            ..IterationReport::default()
        };
        timeline.after(report.first_answer_ms, "first client answer");
        let report = report.counted(scene.counts, self.history.counts());
        IterationReport { timeline: timeline.into_moments(), ..report }
    }

    /// Kills every follower, waits until the leader serves alone, and starts the followers again.
    /// Then waits until every node has the records that the leader acknowledged alone.
    pub(super) fn kill_followers(
        &mut self,
        ground: &mut Ground,
        status: &ClusterStatus,
    ) -> Result<Inflicted, DrillError> {
        let kind = FaultKind::KillBothFollowers;
        let scene = self.scene(kind, ground, status)?;
        let lone = self.client.servers().nth(scene.leader.number).clone();
        let fleet = ground.fleet(kind)?;
        let followers: Vec<usize> =
            (0..fleet.len()).filter(|number| *number != scene.leader.number).collect();
        let fault = clock::now();
        for number in &followers {
            fleet.kill(*number)?;
        }
        let killed = clock::now();
        let mut timeline = Timeline::new(fault, format!("{} followers killed", followers.len()));
        let mut report = IterationReport::default();
        let alone = self.serve_alone(&scene, &lone, &mut timeline, &mut report);
        if alone.is_ok() {
            self.await_load();
        }
        let returned = clock::now();
        ground.fleet(kind)?.start_all()?;
        timeline.at(returned, "followers started");
        let drained = alone.and_then(|()| self.reunite(&lone, returned, &mut timeline));
        let rejoin = drained.as_ref().ok().map(|drained| millis(*drained - returned));
        let caught_up_ms = rejoin.map(|_| timeline.ms(clock::now()));
        let told = self.told(&scene, killed, timeline);
        let report = IterationReport {
            detect_ms: report.detect_ms,
            first_commit_ms: report.first_commit_ms,
            rejoin_ms: rejoin,
            caught_up_ms,
            ..told
        };
        Ok((report, drained.err()))
    }

    /// Waits until the remaining node serves alone, and writes until it has acknowledged
    /// [`LOCAL_MIN`] records alone.
    fn serve_alone(
        &self,
        scene: &Scene,
        lone: &Server,
        timeline: &mut Timeline,
        report: &mut IterationReport,
    ) -> Result<(), String> {
        let within = self.plan.failover_max;
        let lost = self.await_own(lone, within, |status, _| !status.quorum);
        let lost = lost.ok_or("the lone node did not notice that it has no quorum")?;
        report.detect_ms = Some(timeline.ms(lost));
        timeline.at(lost, "quorum lost");
        let solo = self.await_own(lone, within, |_, own| own.mode == Mode::Solo);
        timeline.at(solo.ok_or("the lone node did not begin to serve alone")?, "serves alone");
        let until = clock::now() + within;
        let mut local = 0;
        let done = poll_until(until, &self.interrupt.at_once, || {
            let number = Some(scene.leader.number);
            let how = commit(&self.client, self.history, number, lone, LONE_WRITE_MAX);
            if how == Some(Durability::Local) {
                local += 1;
                if local == 1 {
                    let now = clock::now();
                    report.first_commit_ms = Some(timeline.ms(now));
                    timeline.at(now, "first write on one disk");
                }
            }
            (local >= LOCAL_MIN).then_some(())
        });
        done.ok_or_else(|| format!("the lone node acknowledged only {local} records alone"))
    }

    /// Waits until a quorum is back, the journal is empty and every node has caught up. Returns the
    /// time when this happened.
    fn reunite(
        &self,
        lone: &Server,
        returned: Instant,
        timeline: &mut Timeline,
    ) -> Result<Instant, String> {
        let within = self.plan.return_max;
        let quorum =
            self.await_own(lone, within, |status, own| status.quorum && own.mode == Mode::Normal);
        timeline.at(quorum.ok_or("no quorum came back in time")?, "quorum back");
        let drained = self.await_own(lone, within, |_, own| own.journal == 0);
        timeline.at(drained.ok_or("the journal was not drained in time")?, "journal drained");
        self.await_level(returned + within, timeline)
    }

    /// Waits until all nodes follow one leader, and have applied all entries that the leader had
    /// committed by then.
    fn await_level(&self, until: Instant, timeline: &mut Timeline) -> Result<Instant, String> {
        let late = || "not every node came back and caught up in time".to_owned();
        let left = until.saturating_duration_since(clock::now());
        let status = self.await_leader(left, &self.interrupt.clean).ok_or_else(late)?;
        let mut goal = None;
        let caught_up = poll_until(until, &self.interrupt.at_once, || {
            goal = goal.or_else(|| self.leaders_commit(status.term));
            let statuses = self.look();
            let level = |status: &Option<ClusterStatus>| {
                let own = status.as_ref().and_then(ClusterStatus::own);
                own.zip(goal).is_some_and(|(own, goal)| own.applied >= goal && own.journal == 0)
            };
            (whole(&statuses) && statuses.iter().all(level)).then(clock::now)
        });
        caught_up.inspect(|at| timeline.at(*at, "all caught up")).ok_or_else(late)
    }

    /// Restarts one node after the other, as an upgrade does. Each node must be back before the
    /// next one stops.
    pub(super) fn rolling_restart(
        &mut self,
        ground: &mut Ground,
        status: &ClusterStatus,
    ) -> Result<Inflicted, DrillError> {
        let scene = self.scene(FaultKind::RollingRestart, ground, status)?;
        let client = self.client.clone();
        let fault = clock::now();
        let mut timeline = Timeline::new(fault, "rolling restart");
        let mut stuck = None;
        let mut longest = Duration::ZERO;
        for victim in self.nodes() {
            let begun = clock::now();
            ground.inflict(&client, &victim, FaultKind::Term, Direction::default(), self.plan)?;
            timeline.at(begun, format!("{} stops", victim.name));
            ground.relieve(&client, &victim, FaultKind::Term)?;
            let server = client.servers().nth(victim.number);
            let within = STOP_MAX + self.plan.return_max;
            let answered = self.await_own(server, within, |_, own| began_after(own, begun));
            let until = clock::now() + self.plan.return_max;
            let back = self.await_level(until, &mut Timeline::new(fault, ""));
            match (answered, back) {
                (Some(answered), Ok(back)) => {
                    longest = longest.max(back - answered);
                    timeline.at(back, format!("{} back", victim.name));
                }
                (_, Err(why)) => stuck = Some(format!("{}: {why}", victim.name)),
                (None, Ok(_)) => stuck = Some(format!("{} did not answer again", victim.name)),
            }
            if stuck.is_some() {
                break;
            }
        }
        self.await_load();
        let caught_up = stuck.is_none().then(|| timeline.ms(clock::now()));
        let report = IterationReport {
            rejoin_ms: stuck.is_none().then_some(millis(longest)),
            caught_up_ms: caught_up,
            ..self.told(&scene, fault, timeline)
        };
        Ok((report, stuck))
    }

    /// Kills a follower, empties its data folder and starts it. It must come back as a new node.
    pub(super) fn wipe(
        &mut self,
        ground: &mut Ground,
        status: &ClusterStatus,
    ) -> Result<Inflicted, DrillError> {
        let kind = FaultKind::Wipe;
        let scene = self.scene(kind, ground, status)?;
        let followers = self.nodes().into_iter().filter(|node| node.number != scene.leader.number);
        let Some(victim) = followers.choose(&mut self.random) else {
            return Err(DrillError::NotReady("no follower answers".to_owned()));
        };
        let server = self.client.servers().nth(victim.number).clone();
        let number_before = self.raft_id(&server);
        let fleet = ground.fleet(kind)?;
        let fault = fleet.kill(victim.number)?;
        let mut timeline = Timeline::new(fault, format!("{} wiped", victim.name));
        fleet.wipe(victim.number)?;
        let started = fleet.start(victim.number)?;
        timeline.at(started, "started empty");
        let within = self.plan.return_max;
        let answered = self.await_own(&server, within, |_, _| true);
        if let Some(answered) = answered {
            timeline.at(answered, "answers");
        }
        let level = self.await_level(started + within, &mut timeline);
        let number = self.raft_id(&server);
        if number_before.is_some() && number == number_before {
            // With its old Raft id, the node could vote twice in one term, because it has lost the
            // record of its first vote.
            self.violations.push(format!(
                "{} was wiped and came back with its old number {}",
                victim.name,
                number.unwrap_or_default()
            ));
        }
        self.await_load();
        let report = self.told(&scene, fault, timeline.clone());
        let rejoin = level
            .as_ref()
            .ok()
            .zip(answered)
            .map(|(level, answered)| millis(level.saturating_duration_since(answered)));
        let caught_up_ms = level.as_ref().ok().map(|level| timeline.ms(*level));
        Ok((IterationReport { rejoin_ms: rejoin, caught_up_ms, ..report }, level.err()))
    }

    /// Returns the Raft id that `server` reports for itself.
    fn raft_id(&self, server: &Server) -> Option<u64> {
        let status = self.client.status(server, super::iteration::STATUS_WITHIN).ok()?;
        status.own()?.raft_id
    }
}
