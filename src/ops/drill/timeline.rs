//! The timings, milestones and failover stages of one iteration. See [`IterationReport`].

use std::collections::BTreeMap;

use serde::Serialize;
use stegcluster_platform::clock::{Instant, millis};
use stegcluster_platform::observe::events::EventKind;

use super::history::WriteCounts;
use crate::client::events::ReceivedEvent;

/// One fault and its effects. A survivor is a node that the fault did not hit. Times are in
/// milliseconds; `None` means that the event was not seen.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct IterationReport {
    pub fault: &'static str,
    /// When the fault began, in seconds since the start of the drill.
    pub t_s: f64,
    pub old_leader: String,
    /// Equal to `old_leader` if the fault leaves the leader in place.
    pub new_leader: Option<String>,
    pub term: u64,
    /// From the fault until a survivor first suspected that the leader is dead. If all followers
    /// were killed: until the leader noticed that it has no quorum.
    pub detect_ms: Option<f64>,
    /// From the fault until a survivor showed a new leader.
    pub elect_ms: Option<f64>,
    /// From the fault until a survivor acknowledged a new write. `None` if all followers were killed.
    pub first_commit_ms: Option<f64>,
    /// From the fault until the first new load write succeeded.
    pub first_response_ms: Option<f64>,
    /// The longest interval around the fault without a successful write. Counts the workload's
    /// writes, or the failover probe's writes if there is no workload.
    pub client_gap_ms: Option<f64>,
    /// How long the failed node took to catch up, from its first response after the fault. If the
    /// node never stopped responding, the time starts when the fault is healed.
    ///
    /// A rolling restart reports the slowest node. If all followers were killed, the time runs from
    /// their restart until all nodes had caught up.
    pub rejoin_ms: Option<f64>,
    /// From the fault until every affected node had caught up.
    pub caught_up_ms: Option<f64>,
    /// From the first commit until every survivor showed the new leader as the only leader. 0 if
    /// this happened before the first commit.
    pub view_ms: Option<f64>,
    /// The stages between the fault and the new leader.
    pub stages: FailoverStages,
    /// All events, in order.
    pub timeline: Vec<Milestone>,
    pub ok: u64,
    pub failed: u64,
    pub unknown: u64,
}

impl IterationReport {
    /// Adds the counts of the load's writes between `before` and `after`.
    pub(super) fn with_counts(self, before: WriteCounts, after: WriteCounts) -> Self {
        let ok = after.ok - before.ok;
        let failed = after.failed - before.failed;
        Self { ok, failed, unknown: after.unknown - before.unknown, ..self }
    }
}

/// Nearest-rank percentiles. `None` if there are no samples.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Quantiles {
    pub p50: Option<f64>,
    pub p99: Option<f64>,
    pub max: Option<f64>,
}

impl Quantiles {
    /// Computes the percentiles of `values`, skipping `None`.
    pub fn from_samples(values: impl Iterator<Item = Option<f64>>) -> Self {
        let mut values: Vec<f64> = values.flatten().collect();
        values.sort_unstable_by(f64::total_cmp);
        let rank = |quantile: f64| {
            let rank = (quantile * values.len() as f64).ceil() as usize;
            values.get(rank.saturating_sub(1)).copied()
        };
        Self { p50: rank(0.5), p99: rank(0.99), max: rank(1.0) }
    }
}

/// Reads one duration metric from a report, in milliseconds.
type MetricFn = fn(&IterationReport) -> Option<f64>;

/// The duration metrics of an iteration, by name.
pub const TIMES: [(&str, MetricFn); 12] = [
    ("detect_ms", |iteration| iteration.detect_ms),
    ("elect_ms", |iteration| iteration.elect_ms),
    ("first_commit_ms", |iteration| iteration.first_commit_ms),
    ("first_response_ms", |iteration| iteration.first_response_ms),
    ("client_gap_ms", |iteration| iteration.client_gap_ms),
    ("rejoin_ms", |iteration| iteration.rejoin_ms),
    ("caught_up_ms", |iteration| iteration.caught_up_ms),
    ("view_ms", |iteration| iteration.view_ms),
    ("suspected_ms", |iteration| iteration.stages.suspected_ms),
    ("declared_dead_ms", |iteration| iteration.stages.declared_dead_ms),
    ("agreed_ms", |iteration| iteration.stages.agreed_ms),
    ("won_ms", |iteration| iteration.stages.won_ms),
];

/// The percentiles of each metric in [`TIMES`].
pub type TimingStats = BTreeMap<&'static str, Quantiles>;

/// Computes the percentiles of each duration metric over `iterations`.
pub fn times<'a>(iterations: impl Iterator<Item = &'a IterationReport> + Clone) -> TimingStats {
    TIMES.map(|(name, get)| (name, Quantiles::from_samples(iterations.clone().map(get)))).into()
}

/// An event, with its time after the fault.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Milestone {
    pub t_ms: f64,
    /// A few words, such as `first commit`.
    pub label: String,
}

/// Collects the milestones of one iteration.
#[derive(Debug, Clone)]
pub(super) struct Timeline {
    pub fault: Instant,
    milestones: Vec<Milestone>,
}

impl Timeline {
    /// Starts a timeline at the time of the fault. `label` describes the fault.
    pub fn new(fault: Instant, label: impl Into<String>) -> Self {
        Self { fault, milestones: vec![Milestone { t_ms: 0.0, label: label.into() }] }
    }

    /// Returns the milliseconds from the fault to `at`.
    pub fn ms(&self, at: Instant) -> f64 {
        millis(at.saturating_duration_since(self.fault))
    }

    /// Adds a milestone at the instant `at`.
    pub fn at(&mut self, at: Instant, label: impl Into<String>) {
        let t_ms = self.ms(at);
        self.after(Some(t_ms), label);
    }

    /// Adds a milestone `t_ms` after the fault, unless `t_ms` is `None`.
    pub fn after(&mut self, t_ms: Option<f64>, label: impl Into<String>) {
        if let Some(t_ms) = t_ms {
            self.milestones.push(Milestone { t_ms, label: label.into() });
        }
    }

    /// Returns the milestones, sorted by time.
    pub fn into_milestones(mut self) -> Vec<Milestone> {
        self.milestones.sort_by(|a, b| a.t_ms.total_cmp(&b.t_ms));
        self.milestones
    }
}

/// The time of each failover stage, in milliseconds from the fault until the drill received the
/// event. `None` if no event arrived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct FailoverStages {
    /// A survivor first suspected the old leader.
    pub suspected_ms: Option<f64>,
    /// The node that later won the election declared the old leader dead.
    pub declared_dead_ms: Option<f64>,
    /// A quorum agreed that the leader is dead, and the winner started to campaign.
    pub agreed_ms: Option<f64>,
    /// The winner became leader.
    pub won_ms: Option<f64>,
}

impl FailoverStages {
    /// Derives the stages from the `events` since the fault, which must be in arrival order.
    pub(super) fn from_events(
        events: &[ReceivedEvent],
        fault: Instant,
        old: &str,
        winner: Option<&str>,
    ) -> Self {
        let since = |e: &ReceivedEvent| millis(e.at.saturating_duration_since(fault));
        let is_winner = |e: &&ReceivedEvent| Some(e.event.reporter.as_str()) == winner;
        let suspects = |e: &&ReceivedEvent| match &e.event.change {
            EventKind::Suspected { leader, .. } => leader.as_str() == old,
            _ => false,
        };
        let campaigns = |e: &ReceivedEvent| matches!(e.event.change, EventKind::Campaigning { .. });
        let wins = |e: &&ReceivedEvent| {
            let EventKind::LeaderChanged { leader } = &e.event.change else { return false };
            leader.as_ref() == Some(&e.event.reporter)
        };
        let before = events.iter().filter(is_winner).take_while(|e| !campaigns(e));
        let own = events.iter().filter(is_winner);
        Self {
            suspected_ms: events.iter().find(suspects).map(since),
            declared_dead_ms: before.filter(suspects).last().map(since),
            agreed_ms: own.clone().find(|e| campaigns(e)).map(since),
            won_ms: own.clone().find(wins).map(since),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use stegcluster_api::ident::Term;
    use stegcluster_platform::clock;
    use stegcluster_platform::observe::events::Event;

    use super::*;

    #[test]
    fn quantiles_use_nearest_rank_and_skip_missing_samples() {
        let quantiles =
            Quantiles::from_samples([Some(3.0), None, Some(1.0), Some(2.0)].into_iter());
        assert_eq!(quantiles, Quantiles { p50: Some(2.0), p99: Some(3.0), max: Some(3.0) });
        assert_eq!(Quantiles::from_samples(std::iter::empty()), Quantiles::default());
    }

    #[test]
    fn milestones_are_sorted_by_time() {
        let fault = clock::now();
        let mut timeline = Timeline::new(fault, "crash of n1");
        timeline.at(fault + Duration::from_millis(20), "first commit");
        timeline.after(Some(5.25), "n2 suspects");
        timeline.after(None, "nothing");
        let milestones = timeline.into_milestones();
        let labels: Vec<&str> =
            milestones.iter().map(|milestone| milestone.label.as_str()).collect();
        assert_eq!(labels, ["crash of n1", "n2 suspects", "first commit"]);
    }

    fn received(fault: Instant, ms: u64, reporter: &str, change: EventKind) -> ReceivedEvent {
        let reporter = reporter.parse().unwrap();
        let event = Event { time_ms: 0, reporter, term: Term(3), change };
        ReceivedEvent { at: fault + Duration::from_millis(ms), event }
    }

    fn suspected(attempt: u32) -> EventKind {
        EventKind::Suspected { leader: "n1".parse().unwrap(), cause: "refused".into(), attempt }
    }

    #[test]
    fn stages_are_the_winners_except_for_the_first_suspicion() {
        let fault = clock::now();
        let campaigning = EventKind::Campaigning { node: "n2".parse().unwrap() };
        let leads = |name: &str| EventKind::LeaderChanged { leader: name.parse().ok() };
        let events = [
            received(fault, 1, "n3", suspected(1)),
            received(fault, 2, "n2", suspected(1)),
            received(fault, 4, "n2", suspected(3)),
            received(fault, 5, "n3", suspected(3)),
            received(fault, 6, "n2", campaigning),
            received(fault, 7, "n2", EventKind::LeaderChanged { leader: None }),
            received(fault, 8, "n3", leads("n2")),
            received(fault, 9, "n2", leads("n2")),
            received(fault, 12, "n2", suspected(1)),
        ];
        let stages = FailoverStages::from_events(&events, fault, "n1", Some("n2"));
        let expected = [Some(1.0), Some(4.0), Some(6.0), Some(9.0)];
        let FailoverStages { suspected_ms, declared_dead_ms, agreed_ms, won_ms } = stages;
        assert_eq!([suspected_ms, declared_dead_ms, agreed_ms, won_ms], expected);
        assert_eq!(FailoverStages::from_events(&[], fault, "n1", None), FailoverStages::default());
    }
}
