//! The measurements of one iteration: its times, its timeline, and the stages between the fault and
//! the new leader, taken from the survivors' events. Begin with [`IterationReport`].

use std::collections::BTreeMap;

use serde::Serialize;

use super::history::Counts;
use crate::clock::{Instant, millis};
use crate::observe::events::Change;
use crate::tools::client::events::Seen;

/// One fault and its effects. A survivor is a node that the fault did not hit. Times are in
/// milliseconds; `None` means that the event was not seen.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct IterationReport {
    pub fault: &'static str,
    pub old_leader: String,
    /// Equal to `old_leader` if the fault leaves the leader in place.
    pub new_leader: Option<String>,
    pub term: u64,
    /// From the fault until a survivor first suspected that the leader is dead. If all followers
    /// were killed: until the leader noticed that it has no quorum.
    pub detect_ms: Option<f64>,
    /// From the fault until a survivor showed a new leader.
    pub elect_ms: Option<f64>,
    /// From the fault until a survivor acknowledged a write that was sent after the fault. If all
    /// followers were killed: until the leader acknowledged a write alone.
    pub first_commit_ms: Option<f64>,
    /// From the fault until the load got an acknowledgement for a write that began after the fault.
    pub first_answer_ms: Option<f64>,
    /// The longest time without a successful write around the fault. Counts the writes of the load.
    /// Without load, counts the small writes that the drill itself sends.
    pub client_gap_ms: Option<f64>,
    /// From the node's first answer after the fault until the node had stepped down and caught up.
    /// If the node never stopped answering, the time counts from the end of the fault.
    ///
    /// In a rolling restart, this is the longest time of any node. If all followers were killed, it
    /// is the time from their restart until all nodes had caught up.
    pub rejoin_ms: Option<f64>,
    /// From the fault until every affected node had caught up.
    pub caught_up_ms: Option<f64>,
    /// From the first commit until every survivor showed the new leader as the only leader. 0 if
    /// this happened before the first commit.
    pub view_ms: Option<f64>,
    /// The stages between the fault and the new leader.
    pub stages: Stages,
    /// All events, in order.
    pub timeline: Vec<Moment>,
    pub ok: u64,
    pub failed: u64,
    pub unknown: u64,
}

impl IterationReport {
    /// Adds the counts of the load's writes between `before` and `after`.
    pub(super) fn counted(self, before: Counts, after: Counts) -> Self {
        let (ok, failed) = (after.ok - before.ok, after.failed - before.failed);
        Self { ok, failed, unknown: after.unknown - before.unknown, ..self }
    }
}

/// Percentiles over the iterations that measured a time, by nearest rank.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Spread {
    pub p50: Option<f64>,
    pub p99: Option<f64>,
    pub max: Option<f64>,
}

impl Spread {
    pub fn of(values: impl Iterator<Item = Option<f64>>) -> Self {
        let mut values: Vec<f64> = values.flatten().collect();
        values.sort_unstable_by(f64::total_cmp);
        let rank = |share: f64| {
            let rank = (share * values.len() as f64).ceil() as usize;
            values.get(rank.saturating_sub(1)).copied()
        };
        Self { p50: rank(0.5), p99: rank(0.99), max: rank(1.0) }
    }
}

/// Reads one time from a report, in milliseconds.
type TimeOf = fn(&IterationReport) -> Option<f64>;

/// The times of each iteration, by their names in the report.
pub const TIMES: [(&str, TimeOf); 12] = [
    ("detect_ms", |iteration| iteration.detect_ms),
    ("elect_ms", |iteration| iteration.elect_ms),
    ("first_commit_ms", |iteration| iteration.first_commit_ms),
    ("first_answer_ms", |iteration| iteration.first_answer_ms),
    ("client_gap_ms", |iteration| iteration.client_gap_ms),
    ("rejoin_ms", |iteration| iteration.rejoin_ms),
    ("caught_up_ms", |iteration| iteration.caught_up_ms),
    ("view_ms", |iteration| iteration.view_ms),
    ("suspected_ms", |iteration| iteration.stages.suspected_ms),
    ("condemned_ms", |iteration| iteration.stages.condemned_ms),
    ("agreed_ms", |iteration| iteration.stages.agreed_ms),
    ("won_ms", |iteration| iteration.stages.won_ms),
];

/// The spread of each of [`TIMES`] over several iterations.
pub type Times = BTreeMap<&'static str, Spread>;

/// Returns the spread of each time over `iterations`.
pub(super) fn times<'a>(iterations: impl Iterator<Item = &'a IterationReport> + Clone) -> Times {
    TIMES.into_iter().map(|(name, pick)| (name, Spread::of(iterations.clone().map(pick)))).collect()
}

/// An event, with its time after the fault.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Moment {
    pub t_ms: f64,
    /// A few words, such as `first commit`.
    pub what: String,
}

/// Collects the moments of one iteration.
#[derive(Debug, Clone)]
pub(super) struct Timeline {
    fault: Instant,
    moments: Vec<Moment>,
}

impl Timeline {
    /// Starts a timeline at the time of the fault. `what` describes the fault.
    pub fn new(fault: Instant, what: impl Into<String>) -> Self {
        Self { fault, moments: vec![Moment { t_ms: 0.0, what: what.into() }] }
    }

    /// Returns the milliseconds from the fault to `at`.
    pub fn ms(&self, at: Instant) -> f64 {
        millis(at.saturating_duration_since(self.fault))
    }

    pub fn at(&mut self, at: Instant, what: impl Into<String>) {
        let t_ms = self.ms(at);
        self.after(Some(t_ms), what);
    }

    /// Adds a moment at `t_ms` after the fault. Adds nothing if `t_ms` is `None`, because then the
    /// event was not seen.
    pub fn after(&mut self, t_ms: Option<f64>, what: impl Into<String>) {
        if let Some(t_ms) = t_ms {
            self.moments.push(Moment { t_ms, what: what.into() });
        }
    }

    /// Returns the moments, sorted by time.
    pub fn into_moments(mut self) -> Vec<Moment> {
        self.moments.sort_by(|a, b| a.t_ms.total_cmp(&b.t_ms));
        self.moments
    }
}

/// When each stage was reached, in milliseconds after the fault. The times are those at which the
/// drill received the events. `None` means that no event came.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Stages {
    /// A survivor had its first evidence that the old leader is dead.
    pub suspected_ms: Option<f64>,
    /// The node that later won the election was sure that the old leader is dead.
    pub condemned_ms: Option<f64>,
    /// A quorum agreed that the leader is dead, and the winner began to campaign.
    pub agreed_ms: Option<f64>,
    /// The winner became leader.
    pub won_ms: Option<f64>,
}

impl Stages {
    /// Finds the stages in `seen`: the events since the fault, in order of arrival.
    pub(super) fn of(seen: &[Seen], fault: Instant, old: &str, winner: Option<&str>) -> Self {
        let since = |seen: &Seen| millis(seen.at.saturating_duration_since(fault));
        let is_winner = |seen: &&Seen| Some(seen.event.reporter.as_str()) == winner;
        let suspects = |seen: &&Seen| match &seen.event.change {
            Change::Suspected { leader, .. } => leader.as_str() == old,
            _ => false,
        };
        let campaigns = |seen: &Seen| matches!(seen.event.change, Change::Campaigning { .. });
        let wins = |seen: &&Seen| {
            let Change::LeaderChanged { leader } = &seen.event.change else { return false };
            leader.as_ref() == Some(&seen.event.reporter)
        };
        let before = seen.iter().filter(is_winner).take_while(|seen| !campaigns(seen));
        let own = seen.iter().filter(is_winner);
        Self {
            suspected_ms: seen.iter().find(suspects).map(since),
            condemned_ms: before.filter(suspects).last().map(since),
            agreed_ms: own.clone().find(|seen| campaigns(seen)).map(since),
            won_ms: own.clone().find(wins).map(since),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock;
    use crate::ident::Term;
    use crate::observe::events::Event;

    #[test]
    fn spreads_take_the_nearest_rank_and_skip_what_was_not_seen() {
        let spread = Spread::of([Some(3.0), None, Some(1.0), Some(2.0)].into_iter());
        assert_eq!(spread, Spread { p50: Some(2.0), p99: Some(3.0), max: Some(3.0) });
        assert_eq!(Spread::of(std::iter::empty()), Spread::default());
    }

    #[test]
    fn moments_are_in_order() {
        let fault = clock::now();
        let mut timeline = Timeline::new(fault, "sigkill of n1");
        timeline.at(fault + Duration::from_millis(20), "first commit");
        timeline.after(Some(5.25), "n2 suspects");
        timeline.after(None, "nothing");
        let moments = timeline.into_moments();
        let words: Vec<&str> = moments.iter().map(|moment| moment.what.as_str()).collect();
        assert_eq!(words, ["sigkill of n1", "n2 suspects", "first commit"]);
    }

    fn seen(fault: Instant, ms: u64, reporter: &str, change: Change) -> Seen {
        let reporter = reporter.parse().unwrap();
        let event = Event { time_ms: 0, reporter, term: Term(3), change };
        Seen { server: 0, at: fault + Duration::from_millis(ms), event }
    }

    fn suspected(attempt: u32) -> Change {
        Change::Suspected { leader: "n1".parse().unwrap(), cause: "refused".into(), attempt }
    }

    #[test]
    fn stages_are_the_winners_except_for_the_first_suspicion() {
        let fault = clock::now();
        let campaigning = Change::Campaigning { node: "n2".parse().unwrap() };
        let leads = |name: &str| Change::LeaderChanged { leader: name.parse().ok() };
        let events = [
            seen(fault, 1, "n3", suspected(1)),
            seen(fault, 2, "n2", suspected(1)),
            seen(fault, 4, "n2", suspected(3)),
            seen(fault, 5, "n3", suspected(3)),
            seen(fault, 6, "n2", campaigning),
            seen(fault, 7, "n2", Change::LeaderChanged { leader: None }),
            seen(fault, 8, "n3", leads("n2")),
            seen(fault, 9, "n2", leads("n2")),
            seen(fault, 12, "n2", suspected(1)),
        ];
        let stages = Stages::of(&events, fault, "n1", Some("n2"));
        let expected = [Some(1.0), Some(4.0), Some(6.0), Some(9.0)];
        let Stages { suspected_ms, condemned_ms, agreed_ms, won_ms } = stages;
        assert_eq!([suspected_ms, condemned_ms, agreed_ms, won_ms], expected);
        assert_eq!(Stages::of(&[], fault, "n1", None), Stages::default());
    }
}
