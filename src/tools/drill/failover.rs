//! Faults of the leader, after which another node has to take over.

use rand::RngExt as _;

use super::DrillError;
use super::faults::FaultKind;
use super::iteration::{Drill, Inflicted, STATUS_WITHIN, began_after, follows};
use super::observations::{Old, Seen};
use super::probe::Watch;
use super::target::{Ground, Timing};
use super::timeline::{IterationReport, Stages, Timeline};
use crate::api::cluster::{ClusterStatus, Direction};
use crate::clock::{self, Instant, millis};
use crate::ident::Term;
use crate::tools::client::Server;
use crate::tools::fleet::poll_until;

/// When the old leader came back.
#[derive(Debug, Clone, Copy)]
struct Return {
    /// The node's first answer, or the end of its fault if it never stopped answering.
    since: Instant,
    /// When the node had stepped down and caught up.
    caught_up: Instant,
}

impl Drill<'_> {
    /// Causes the fault `kind` on the leader that `status` names, and measures the failover. Times
    /// that could not be measured are `None`.
    pub(super) fn failover(
        &mut self,
        kind: FaultKind,
        ground: &mut Ground,
        status: &ClusterStatus,
    ) -> Result<Inflicted, DrillError> {
        let history = self.history;
        let before = history.counts();
        let leader = self.leader(status)?;
        let victim = self.client.servers().nth(leader.number).clone();
        // If there is only one server, `only` returns that server: the node takes over from itself
        // after its restart.
        let survivors: Vec<Server> =
            self.client.servers().only(|server| *server != victim).iter().cloned().collect();
        let old = Old { leader: leader.name.to_string(), term: Term(status.term) };
        let client = self.client.clone();
        let way = if self.random.random() { Direction::Out } else { Direction::In };
        let watch = Watch {
            client: &client,
            history,
            leaders: self.leaders,
            survivors: &survivors,
            cut_off: kind.cuts_off().then_some(&victim),
            old: &old,
        };
        let (timing, seen) = watch.run(self.plan.failover_max, &self.interrupt.at_once, || {
            ground.inflict(&client, &leader, kind, way, self.plan)
        })?;
        let over = seen.first_commit().is_some() && seen.elected.is_some();
        if over {
            self.await_load();
        }
        let gap = self.load_gap(timing.at);
        let relieved = ground.relieve(&client, &leader, kind)?;
        let known = !ground.returns_unannounced(kind);
        let restarts = matches!(kind, FaultKind::Crash | FaultKind::Term | FaultKind::DiskFull);
        let ended = restarts.then_some(timing.at);
        let back = if over {
            self.await_return(&victim, (relieved, known), seen.term, ended)
        } else {
            None
        };
        let stuck = match (over, back) {
            (false, _) => Some("no new leader acknowledged a write in time"),
            (true, None) => Some("the old leader did not come back and catch up in time"),
            (true, Some(_)) => None,
        };
        let events = self.events.since(timing.at);
        let report = IterationReport {
            stages: Stages::of(&events, timing.at, &old.leader, seen.new_leader()),
            client_gap_ms: gap.or(seen.longest_gap()).map(millis),
            rejoin_ms: back.map(|back| millis(back.caught_up - back.since)),
            first_answer_ms: history.first_answer(timing.effective).map(|at| since(timing, at)),
            caught_up_ms: back.map(|back| since(timing, back.caught_up)),
            ..report(ground.word(kind), &old, timing, &seen)
        };
        let report = report.counted(before, history.counts());
        let what = match (kind, way) {
            (FaultKind::IsolateOneway, Direction::In) => format!("{} (incoming)", report.fault),
            (FaultKind::IsolateOneway, _) => format!("{} (outgoing)", report.fault),
            _ => report.fault.to_owned(),
        };
        let mut timeline = Timeline::new(timing.at, format!("{what} of {}", leader.name));
        tell(&mut timeline, &report, kind);
        if let Some(back) = back {
            timeline.at(back.since, format!("{} back", leader.name));
            timeline.at(back.caught_up, format!("{} caught up", leader.name));
        }
        let timeline = timeline.into_moments();
        Ok((IterationReport { timeline, ..report }, stuck.map(str::to_owned)))
    }

    /// Waits until `victim` is back: it follows a leader of `term` or later, and has applied all
    /// entries that this leader had committed when the victim returned. Returns `None` if that
    /// takes too long. If `known` is true, the victim returned at `relieved`; otherwise it returns
    /// with its first answer. If the fault makes the victim restart by itself, `ended` is the time
    /// of the fault: answers from its old process do not count.
    fn await_return(
        &self,
        victim: &Server,
        (relieved, known): (Instant, bool),
        term: u64,
        ended: Option<Instant>,
    ) -> Option<Return> {
        let until = relieved + self.plan.return_max;
        let mut back = known.then_some(relieved);
        let mut goal = back.and_then(|_| self.leaders_commit(term));
        poll_until(until, &self.interrupt.at_once, || {
            let status = self.client.status(victim, STATUS_WITHIN).ok()?;
            if status.own().zip(ended).is_some_and(|(own, ended)| !began_after(own, ended)) {
                return None;
            }
            let since = *back.get_or_insert_with(clock::now);
            // Ask again if no node led at the last attempt.
            goal = goal.or_else(|| self.leaders_commit(term));
            follows(&status, term, goal?).then(|| Return { since, caught_up: clock::now() })
        })
    }
}

fn since(timing: Timing, at: Instant) -> f64 {
    millis(at.saturating_duration_since(timing.at))
}

fn report(fault: &'static str, old: &Old, timing: Timing, seen: &Seen) -> IterationReport {
    let since = |at: Option<Instant>| at.map(|at| since(timing, at));
    let view = seen.viewed().zip(seen.first_commit());
    IterationReport {
        fault,
        old_leader: old.leader.clone(),
        new_leader: seen.new_leader().map(str::to_owned),
        term: seen.term,
        detect_ms: since(seen.detected),
        elect_ms: since(seen.elected),
        first_commit_ms: since(seen.first_commit()),
        view_ms: view.map(|(viewed, first)| millis(viewed.saturating_duration_since(first))),
        ..IterationReport::default()
    }
}

/// Adds the stages that were seen: suspicion, agreement of a quorum, election, first commit, first
/// client answer.
fn tell(timeline: &mut Timeline, report: &IterationReport, kind: FaultKind) {
    let stages = report.stages;
    timeline.after(stages.suspected_ms, "suspected");
    match stages.condemned_ms.filter(|condemned| Some(*condemned) != stages.suspected_ms) {
        Some(condemned) => timeline.after(Some(condemned), "held dead"),
        // Only for a crash: in a hand-over no node considers the leader dead.
        None if stages.suspected_ms.is_none() && kind == FaultKind::Crash => {
            timeline.after(report.detect_ms, "detected");
        }
        None => {}
    }
    timeline.after(stages.agreed_ms, "pre-round agreed");
    let new = report.new_leader.as_deref().unwrap_or("nobody");
    let won = stages.won_ms.or(report.elect_ms);
    timeline.after(won, format!("{new} elected, term {}", report.term));
    timeline.after(report.first_commit_ms, "first commit");
    timeline.after(report.first_answer_ms, "first client answer");
}
