//! Selects what mattered in a failover, and makes the timeline of it. Begin with
//! [`of_election`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use stegcluster_api::admin::FaultAction;
use stegcluster_api::failover::{
    AlignedHistory, Arrow, ArrowKind, Fact, Lane, LaneState, MessageKind, Pause, PauseSource, Span,
    Timeline, Times,
};
use stegcluster_api::ident::NodeName;

use super::clocks::{self, CAUSE_AGE_MS_MAX, Exchange, Merged, Sighting};
use super::steps::Happening;
use super::{Cause, Fault};

/// A node remembers only its last start. Without a probe, a later one than this after the fault may
/// not have been its first.
const RETURN_MS_MAX: f64 = 60_000.0;

/// An isolation silences a leader within this time, unless it is one-way and spares the keepalives.
const SILENCE_DELAY_MS_MAX: f64 = 250.0;

/// Returns the leader of each term of which `histories` know one.
pub fn elections(histories: &[AlignedHistory]) -> BTreeMap<u64, &NodeName> {
    let observations = histories.iter().flat_map(|it| &it.history.observations);
    let leaders = observations.filter_map(|it| match &it.fact {
        // A node may have forgotten how a long term began.
        Fact::Leader(leader)
        | Fact::FailedProbe { leader, .. }
        | Fact::Message { kind: MessageKind::Transfer, peer: leader, .. } => {
            Some((it.term, leader))
        }
        _ => None,
    });
    leaders.collect()
}

/// Returns the timeline of the election of `term`. Returns `None` if the nodes know of no
/// earlier leader, or of nothing that happened to it. A node that has restarted may have
/// several `histories`.
pub fn of_election(term: u64, histories: &[AlignedHistory]) -> Option<Timeline> {
    let (&old_term, _) = elections(histories).range(..term).next_back()?;
    let mut draft = Draft::new(histories, &(old_term..=term))?;
    let fault = draft.find_fault()?;
    let latest_ms = fault.at_ms + RETURN_MS_MAX;
    if draft.restart_ms(fault).is_some_and(|at_ms| at_ms > latest_ms) {
        draft.merged.starts.retain(|(node, _)| *node != fault.node);
        draft.merged.sightings.retain(|it| it.node != fault.node);
    }
    Some(draft.finish(fault, None))
}

/// Like [`of_election`], for all elections after `old_term`, and with the pause that a
/// probe has seen.
///
/// `acks_ms` says when each write of the probe was acknowledged, on the observer's clock, from
/// before the fault on. It is empty if writes did not resume.
pub fn with_probe(
    old_term: u64,
    histories: &[AlignedHistory],
    acks_ms: &[f64],
) -> Option<Timeline> {
    let draft = Draft::new(histories, &(old_term..=u64::MAX))?;
    let fault = draft.find_fault()?;
    Some(draft.finish(fault, Some(acks_ms)))
}

/// An election that a node has won.
#[derive(Debug, Clone, Copy)]
struct Election<'a> {
    term: u64,
    leader: &'a NodeName,
    /// When the winner asked for votes.
    began_ms: f64,
    won_ms: f64,
}

/// A probe that has failed.
#[derive(Debug, Clone, Copy)]
struct FailedProbe {
    sent_ms: f64,
    failed_ms: f64,
    is_refused: bool,
    /// The leader's last sign of life, or when its connection closed.
    silent_since_ms: f64,
}

/// A timeline whose times are still those of the observer's clock.
struct Draft<'a> {
    merged: Merged<'a>,
    old_leader: &'a NodeName,
    old_term: u64,
    /// The elections after the old leader's, by term.
    elections: Vec<Election<'a>>,
    happenings: Vec<(f64, Happening<'a>)>,
    arrows: Vec<Arrow>,
    /// The changes of the nodes' roles.
    roles: Vec<(&'a NodeName, Span)>,
}

impl<'a> Draft<'a> {
    /// Returns `None` if the leader of the first of the `terms` is unknown.
    fn new(histories: &'a [AlignedHistory], terms: &RangeInclusive<u64>) -> Option<Self> {
        let merged = clocks::merge(histories, terms);
        let old_term = *terms.start();
        let mut leaders = elections(histories);
        let old_leader = leaders.remove(&old_term)?;
        let later = leaders.into_iter().filter(|(term, _)| terms.contains(term));
        let elections =
            later.filter_map(|(term, leader)| election(&merged, term, leader)).collect();
        Some(Self {
            merged,
            old_leader,
            old_term,
            elections,
            happenings: Vec::new(),
            arrows: Vec::new(),
            roles: Vec::new(),
        })
    }

    fn exchanges(&self, kind: MessageKind, term: u64) -> impl Iterator<Item = Exchange<'a>> {
        self.merged.exchanges.iter().copied().filter(move |it| it.kind == kind && it.term == term)
    }

    /// Returns the failed probes of `node` in `term`, from the last series of failures.
    fn failed_probes(&self, node: &NodeName, term: u64) -> Vec<FailedProbe> {
        let mut probes = Vec::new();
        for it in self.merged.sightings.iter().filter(|it| it.node == node && it.term == term) {
            if let Fact::FailedProbe { attempt, is_refused, took_ms, silent_ms, .. } = *it.fact {
                if attempt == 1 {
                    probes.clear();
                }
                probes.push(FailedProbe {
                    sent_ms: it.at_ms - took_ms,
                    failed_ms: it.at_ms,
                    is_refused,
                    silent_since_ms: it.at_ms - silent_ms,
                });
            }
        }
        probes
    }

    /// Returns what happened to the old leader, and when.
    ///
    /// The time comes from the clock of the next leader, like that of its victory. So the time of
    /// the election does not depend on how an observer has aligned the clocks.
    fn find_fault(&self) -> Option<Fault<'a>> {
        let election = *self.elections.first()?;
        let transfer = self.exchanges(MessageKind::Transfer, self.old_term).next();
        // A history from before the election has at most the probes of a false alarm.
        let is_winners = |it: &Sighting<'a>| it.node == election.leader && it.term >= election.term;
        let suspicion = if transfer.is_none() && self.merged.sightings.iter().any(is_winners) {
            self.failed_probes(election.leader, self.old_term).first().copied()
        } else {
            None
        };
        // The connection closed because of the fault. But a silent leader was last heard before it.
        let noticed_ms =
            suspicion.map(|it| if it.is_refused { it.silent_since_ms } else { it.failed_ms });
        // Half a round trip before its arrival, so that the old leader's clock does not matter.
        let transferred_ms = transfer.map(|it| {
            let round_trip_ms = (it.returned_ms - it.sent_ms) - (it.replied_ms - it.arrived_ms);
            it.arrived_ms - round_trip_ms / 2.0
        });
        let effects_ms = transferred_ms.into_iter().chain(noticed_ms);
        let effect_ms = effects_ms.fold(election.began_ms, f64::min);
        // A leader that is isolated or frozen transfers nothing.
        let recorded = self.recorded_fault(election, effect_ms).filter(|it| {
            effect_ms - it.at_ms <= CAUSE_AGE_MS_MAX
                && !(it.cause.is_silent() && transfer.is_some())
        });
        let (cause, at_ms) = match (recorded, suspicion) {
            // Only the old leader has recorded this fault, and no message ties its clock to the
            // others.
            (Some(fault), Some(probe))
                if fault.cause.is_silent()
                    && !probe.is_refused
                    && (fault.cause == Cause::Freeze
                        || probe.silent_since_ms - fault.at_ms <= SILENCE_DELAY_MS_MAX) =>
            {
                (fault.cause, probe.silent_since_ms)
            }
            (Some(fault), _) => (fault.cause, fault.at_ms),
            (None, Some(probe)) if probe.is_refused => (Cause::Crash, probe.silent_since_ms),
            (None, Some(probe)) => (Cause::Silence, probe.silent_since_ms),
            (None, None) if transfer.is_some() => (Cause::Transfer, effect_ms),
            (None, None) => return None,
        };
        Some(Fault { node: self.old_leader, cause, at_ms: at_ms.min(effect_ms) })
    }

    /// Returns the last thing that an operator did to the old leader before `election`, unless it
    /// was undone before its first effect at `effect_ms`.
    fn recorded_fault(&self, election: Election<'a>, effect_ms: f64) -> Option<Fault<'a>> {
        let node = self.old_leader;
        let mut records: Vec<(&NodeName, Fault<'a>)> = Vec::new();
        for it in &self.merged.sightings {
            let (cause, at_ms) = match it.fact {
                Fact::Fault { node: failed, action } if failed == node => {
                    (cause_of(*action), it.at_ms)
                }
                Fact::RequestedTransfer { took_ms } if it.term == self.old_term => {
                    (Some(Cause::Transfer), it.at_ms - took_ms)
                }
                Fact::Restored if it.node == node && it.at_ms < effect_ms => {
                    records.clear();
                    continue;
                }
                _ => continue,
            };
            let at_ms = at_ms - self.clock_error_ms(it.node, election);
            if let Some(cause) = cause
                && at_ms <= election.won_ms
            {
                records.push((it.node, Fault { node, cause, at_ms }));
            }
        }
        let cause = records.last()?.1.cause;
        records.retain(|(_, fault)| fault.cause == cause);
        // The old leader's own record may end with its process, so not every observer gets it.
        let rank = |witness: &'a NodeName| (witness == node, witness != election.leader, witness);
        let (_, fault) = records.into_iter().rev().min_by_key(|(witness, _)| rank(witness))?;
        Some(fault)
    }

    /// Returns how far the aligned clock of `voter` is ahead of the winner's. Like NTP, this
    /// assumes that the request for its vote took as long as the response. Returns 0 without such a
    /// request.
    fn clock_error_ms(&self, voter: &NodeName, election: Election<'a>) -> f64 {
        let mut votes = self.exchanges(MessageKind::Vote, election.term);
        let Some(vote) = votes.find(|it| it.from == election.leader && it.to == voter) else {
            return 0.0;
        };
        let request_ms = vote.arrived_ms - vote.sent_ms;
        let response_ms = vote.returned_ms - vote.replied_ms;
        (request_ms - response_ms) / 2.0
    }

    /// Drops all that the old leader did from its next injected fault on. That fault has a later
    /// term, so the node had returned before it.
    fn forget_next_fault(&mut self) {
        let Self { old_leader, old_term, .. } = *self;
        let is_next_fault = |it: &&Sighting<'a>| {
            it.term > old_term && matches!(it.fact, Fact::Fault { node, .. } if node == old_leader)
        };
        let next_fault = self.merged.sightings.iter().find(is_next_fault);
        let Some(next_ms) = next_fault.map(|it| it.at_ms) else { return };
        self.merged.starts.retain(|(node, at_ms)| *node != old_leader || *at_ms < next_ms);
        self.merged.sightings.retain(|it| it.node != old_leader || it.at_ms < next_ms);
    }

    /// `acks_ms` is `None` without a probe.
    fn finish(mut self, fault: Fault<'a>, acks_ms: Option<&[f64]>) -> Timeline {
        self.forget_next_fault();
        let Self { old_leader, old_term, .. } = self;
        let origin_ms = fault.at_ms;
        let gaps = gaps(acks_ms.unwrap_or_default(), origin_ms);
        let election_pause = self.election_pause(&gaps, fault);
        self.happenings.push((origin_ms, Happening::Fault(fault)));
        let mut previous = (old_leader, old_term);
        let mut first_win_ms = None;
        let mut first_commit_ms = None;
        for election in self.elections.clone() {
            // A write that ends the pause after this time was committed by the winner.
            let stored_ms = self.first_stored_ms(election);
            let window = match election_pause {
                Some(pause) if pause.to_ms >= stored_ms => origin_ms..=pause.to_ms,
                Some(_) | None => origin_ms..=f64::INFINITY,
            };
            self.add_detection(election, previous, &window);
            let won_ms = self.add_votes(election, previous.1, &window);
            let commit_ms = self.add_first_commit(election, won_ms, *window.end());
            first_win_ms.get_or_insert(won_ms);
            first_commit_ms = first_commit_ms.or(commit_ms);
            previous = (election.leader, election.term);
        }
        let caught_up_ms = self.add_return(fault, first_commit_ms);
        let pauses: Vec<Pause> = if acks_ms.is_some() {
            let other = longest(gaps)
                .filter(|gap| election_pause.is_none_or(|it| gap.length_ms() > it.length_ms()));
            election_pause.into_iter().chain(other).collect()
        } else {
            // A leader takes writes until it transfers its leadership.
            let transfer = self.exchanges(MessageKind::Transfer, old_term).next();
            let from_ms = transfer.map_or(origin_ms, |it| it.sent_ms);
            first_commit_ms.map(|to_ms| Pause { from_ms, to_ms }).into_iter().collect()
        };
        let pause_source =
            if acks_ms.is_some() { PauseSource::Probe } else { PauseSource::FirstCommit };
        if pause_source == PauseSource::Probe {
            for (number, pause) in pauses.iter().enumerate() {
                let pause_ms = pause.length_ms();
                self.happenings.push(match number {
                    0 => (pause.to_ms, Happening::WritesResume { pause_ms }),
                    _ => (pause.from_ms, Happening::WritesPauseAgain { pause_ms }),
                });
            }
        }
        let pause_ms = longest(pauses.iter().copied()).map(Pause::length_ms);
        let since = |at_ms: f64| at_ms - origin_ms;
        let times = Times {
            elected_ms: first_win_ms.map(since),
            pause_ms,
            caught_up_ms: caught_up_ms.map(since),
        };
        let lanes = self.lanes(fault);
        self.happenings.sort_by(|a, b| a.0.total_cmp(&b.0));
        self.arrows.sort_by(|a, b| a.sent_ms.total_cmp(&b.sent_ms));
        let shift = |it: Arrow| Arrow {
            sent_ms: since(it.sent_ms),
            arrived_ms: since(it.arrived_ms),
            ..it
        };
        Timeline {
            origin_ms,
            old_leader: old_leader.clone(),
            times,
            pauses: pauses
                .iter()
                .map(|it| Pause { from_ms: since(it.from_ms), to_ms: since(it.to_ms) })
                .collect(),
            pause_source,
            steps: self.happenings.iter().map(|(at_ms, it)| it.step(since(*at_ms))).collect(),
            lanes,
            arrows: self.arrows.into_iter().map(shift).collect(),
        }
    }

    /// Returns the longest of the `gaps` that began before the next leader's first commit. If
    /// `fault` keeps the old leader from committing, the pause lasts at least from then until a
    /// follower has stored the next leader's first entry.
    fn election_pause(&self, gaps: &[Pause], fault: Fault<'_>) -> Option<Pause> {
        let election = self.elections.first()?;
        let commit_ms = self.recorded_commit_ms(*election).unwrap_or(election.won_ms);
        let mut pause = longest(gaps.iter().copied().filter(|gap| gap.from_ms < commit_ms))?;
        let stored_ms = self.first_stored_ms(*election);
        // An earlier response is a late one, to a write that was committed before the fault.
        if matches!(fault.cause, Cause::Crash | Cause::Freeze | Cause::Isolation)
            && let Some(last) = gaps.iter().find(|gap| gap.to_ms >= stored_ms)
        {
            pause.from_ms = pause.from_ms.min(fault.at_ms);
            pause.to_ms = pause.to_ms.max(last.to_ms);
        }
        Some(pause)
    }

    /// Returns when a follower first had the winner's first entry, or else when `election` was won.
    /// The winner acknowledges no write before that. It may do so just before it records its first
    /// commit.
    fn first_stored_ms(&self, election: Election<'_>) -> f64 {
        let entries = self.exchanges(MessageKind::FirstEntry, election.term);
        let stored_ms = entries.map(|it| it.replied_ms).reduce(f64::min).unwrap_or(election.won_ms);
        let commit_ms = self.recorded_commit_ms(election).unwrap_or(election.won_ms);
        clamp(stored_ms, &(election.won_ms..=commit_ms))
    }

    /// Returns when the winner of `election` has recorded its first commit.
    fn recorded_commit_ms(&self, Election { leader, term, .. }: Election<'_>) -> Option<f64> {
        let is_commit =
            |it: &&Sighting<'a>| it.node == leader && it.term == term && *it.fact == Fact::CaughtUp;
        self.merged.sightings.iter().find(is_commit).map(|it| it.at_ms)
    }

    fn add_arrow(&mut self, kind: ArrowKind, ends: [&NodeName; 2], time: RangeInclusive<f64>) {
        let [from, to] = ends.map(NodeName::clone);
        self.arrows.push(Arrow { kind, from, to, sent_ms: *time.start(), arrived_ms: *time.end() });
    }

    fn add_exchange(&mut self, it: Exchange<'_>, request: ArrowKind, response: ArrowKind) {
        self.add_arrow(request, [it.from, it.to], it.sent_ms..=it.arrived_ms);
        self.add_arrow(response, [it.to, it.from], it.replied_ms..=it.returned_ms);
    }

    fn add_role(&mut self, node: &'a NodeName, at_ms: f64, state: LaneState, term: u64) {
        self.roles.push((node, Span { from_ms: Some(at_ms), state, term }));
    }

    /// Adds what led to `election`: a transfer, or the failed probes and the suspicion poll.
    fn add_detection(
        &mut self,
        election: Election<'a>,
        (leader, term): (&'a NodeName, u64),
        window: &RangeInclusive<f64>,
    ) {
        let until_election = *window.start()..=election.began_ms.min(*window.end());
        let within = |at_ms| clamp(at_ms, &until_election);
        let transfers: Vec<Exchange<'a>> = self.exchanges(MessageKind::Transfer, term).collect();
        for it in transfers.iter().map(|it| it.map_times(within)) {
            self.add_arrow(ArrowKind::Transfer, [it.from, it.to], it.sent_ms..=it.arrived_ms);
            self.add_role(it.from, it.sent_ms, LaneState::Follower, term);
            self.happenings.push((it.arrived_ms, Happening::Transfer { from: it.from, to: it.to }));
        }
        if !transfers.is_empty() {
            return;
        }
        for node in self.merged.starts.iter().map(|(node, _)| *node).collect::<BTreeSet<_>>() {
            let mut probes = self.failed_probes(node, term);
            probes.retain(|it| (*window.start()..=election.won_ms).contains(&it.failed_ms));
            for it in &probes {
                let time = clamp(it.sent_ms, window)..=clamp(it.failed_ms, window);
                self.add_arrow(ArrowKind::FailedProbe, [node, leader], time);
            }
            if let Some(&FailedProbe { failed_ms, is_refused, .. }) = probes.first() {
                let suspicion =
                    Happening::Suspicion { node, leader, probes: probes.len(), is_refused };
                // A node asks the others only after it has missed the leader, whatever the clocks say.
                let polls = self.exchanges(MessageKind::SuspicionPoll, term);
                let asked = polls.filter(|it| it.from == node && it.returned_ms >= *window.start());
                let at_ms = asked.map(|it| it.sent_ms).fold(failed_ms, f64::min);
                self.happenings.push((clamp(at_ms, window), suspicion));
            }
        }
        // Only the last poll of each voter led to the election.
        let polls = self.exchanges(MessageKind::SuspicionPoll, term).filter(|it| {
            it.from == election.leader
                && it.sent_ms <= election.began_ms
                && it.returned_ms >= *window.start()
        });
        for it in polls.map(|it| (it.to, it)).collect::<BTreeMap<_, _>>().into_values() {
            let it = it.map_times(|at_ms| clamp(at_ms, window));
            self.add_exchange(it, ArrowKind::SuspicionPoll, ArrowKind::Agreement);
            self.happenings.push((
                it.returned_ms,
                Happening::Agreement { node: it.to, with: it.from, leader },
            ));
        }
    }

    /// Adds all votes after `previous_term` until `election`, and its result. Returns when it was
    /// won.
    fn add_votes(
        &mut self,
        election: Election<'a>,
        previous_term: u64,
        window: &RangeInclusive<f64>,
    ) -> f64 {
        let terms = previous_term.saturating_add(1)..=election.term;
        let is_wanted =
            |it: &&Exchange<'a>| it.kind == MessageKind::Vote && terms.contains(&it.term);
        let votes: Vec<Exchange<'a>> =
            self.merged.exchanges.iter().filter(is_wanted).copied().collect();
        let mut candidacies = BTreeSet::new();
        for vote in votes {
            // A vote that came after the result did not matter.
            if vote.returned_ms > election.won_ms && vote.from == election.leader {
                continue;
            }
            let it = vote.map_times(|at_ms| clamp(at_ms, window));
            let Exchange { from: candidate, to: voter, term, is_granted, .. } = it;
            if candidacies.insert((candidate, term)) {
                self.add_role(candidate, it.sent_ms, LaneState::Candidate, term);
                self.happenings.push((it.sent_ms, Happening::Candidacy { candidate, term }));
            }
            let response = if is_granted { ArrowKind::Vote } else { ArrowKind::Denial };
            self.add_exchange(it, ArrowKind::VoteRequest, response);
            self.happenings
                .push((it.returned_ms, Happening::Vote { voter, candidate, term, is_granted }));
            if is_granted {
                self.add_role(voter, it.arrived_ms, LaneState::Follower, term);
            }
        }
        let won_ms = clamp(election.won_ms, window);
        let Election { leader, term, .. } = election;
        self.add_role(leader, won_ms, LaneState::Leader, term);
        self.happenings.push((won_ms, Happening::Victory { leader, term }));
        for it in self.merged.sightings.clone() {
            if it.term == term && it.node != leader && matches!(it.fact, Fact::Leader(_)) {
                self.add_role(it.node, it.at_ms.max(won_ms), LaneState::Follower, term);
            }
        }
        won_ms
    }

    /// Adds the first entry of the winner's term. Returns when it was committed, at the latest
    /// `latest_ms`.
    fn add_first_commit(
        &mut self,
        election: Election<'a>,
        won_ms: f64,
        latest_ms: f64,
    ) -> Option<f64> {
        let Election { leader, term, .. } = election;
        let recorded_ms = self.recorded_commit_ms(election)?;
        let commit_ms = clamp(recorded_ms, &(won_ms..=latest_ms));
        let entries: Vec<Exchange<'a>> = self.exchanges(MessageKind::FirstEntry, term).collect();
        for (rank, entry) in entries.into_iter().enumerate() {
            // The commit needed at least one follower. Those that responded after it did not
            // matter.
            if rank == 0 || entry.replied_ms <= recorded_ms {
                let it = entry.map_times(|at_ms| clamp(at_ms, &(won_ms..=commit_ms)));
                self.add_exchange(it, ArrowKind::FirstEntry, ArrowKind::Acknowledgement);
            }
        }
        self.happenings.push((commit_ms, Happening::FirstCommit { leader }));
        Some(commit_ms)
    }

    /// Returns when the node of `fault` started again, if it has.
    fn restart_ms(&self, fault: Fault<'_>) -> Option<f64> {
        let starts = self.merged.starts.iter().filter(|(node, _)| *node == fault.node);
        starts.map(|(_, at_ms)| *at_ms).filter(|at_ms| *at_ms > fault.at_ms).reduce(f64::min)
    }

    /// Adds the end of `fault`, and returns when its node had caught up.
    fn add_return(&mut self, fault: Fault<'a>, first_commit_ms: Option<f64>) -> Option<f64> {
        let node = fault.node;
        let restart_ms = self.restart_ms(fault);
        match restart_ms {
            Some(at_ms) => self.happenings.push((at_ms, Happening::Restart { node })),
            None if fault.cause.ends_process() => return None,
            None => {}
        }
        let since_ms = restart_ms.unwrap_or(fault.at_ms);
        let mut own =
            self.merged.sightings.iter().filter(|it| it.node == node && it.at_ms >= since_ms);
        // An operator may also restore a node that has no fault.
        let is_restorable = restart_ms.is_none() && fault.cause != Cause::Transfer;
        if is_restorable && let Some(it) = own.clone().find(|it| *it.fact == Fact::Restored) {
            self.happenings.push((it.at_ms, Happening::Restoration { node }));
        }
        let caught_up = own.find(|it| *it.fact == Fact::CaughtUp && it.term > self.old_term)?;
        // It cannot have had the new leader's entry before that was committed.
        let at_ms = caught_up.at_ms.max(first_commit_ms.unwrap_or(since_ms));
        self.happenings.push((at_ms, Happening::CaughtUp { node }));
        Some(at_ms)
    }

    fn lanes(&self, fault: Fault<'a>) -> Vec<Lane> {
        let reporters = self.merged.starts.iter().map(|(node, _)| *node);
        let others = self.arrows.iter().flat_map(|it| [&it.from, &it.to]);
        let nodes: BTreeSet<&NodeName> = reporters.chain(others).chain([fault.node]).collect();
        nodes.into_iter().map(|node| self.lane(node, fault)).collect()
    }

    fn lane(&self, node: &NodeName, fault: Fault<'_>) -> Lane {
        let own = self.roles.iter().filter(|(other, _)| *other == node);
        // A change without a term keeps the node's term.
        let mut changes: Vec<(f64, LaneState, Option<u64>)> =
            own.filter_map(|(_, it)| Some((it.from_ms?, it.state, Some(it.term)))).collect();
        if node == fault.node {
            let restart_ms = self.restart_ms(fault);
            if fault.cause.ends_process() {
                let away = fault.at_ms..restart_ms.unwrap_or(f64::INFINITY);
                changes.retain(|(at_ms, ..)| !away.contains(at_ms));
            }
            changes.extend(fault.cause.lane_state().map(|state| (fault.at_ms, state, None)));
            changes.extend(restart_ms.map(|at_ms| (at_ms, LaneState::Follower, None)));
        }
        changes.sort_by(|a, b| a.0.total_cmp(&b.0));
        let state = if node == fault.node { LaneState::Leader } else { LaneState::Follower };
        let mut last = Span { from_ms: None, state, term: self.old_term };
        let mut spans = vec![last];
        for (at_ms, state, term) in changes {
            let term = term.unwrap_or(last.term);
            if (state, term) != (last.state, last.term) && term >= last.term {
                last = Span { from_ms: Some(at_ms - fault.at_ms), state, term };
                spans.push(last);
            }
        }
        Lane { node: node.clone(), spans }
    }
}

impl Cause {
    /// Returns true if the node comes back only as a new process.
    fn ends_process(self) -> bool {
        matches!(self, Self::Crash | Self::Stop)
    }

    /// Returns true if an operator has silenced the node.
    fn is_silent(self) -> bool {
        matches!(self, Self::Freeze | Self::Isolation)
    }

    /// Returns the state of a node with this fault, or `None` if the node keeps its role.
    fn lane_state(self) -> Option<LaneState> {
        match self {
            Self::Crash => Some(LaneState::Down),
            Self::Stop => Some(LaneState::Stopping),
            Self::Freeze | Self::Silence => Some(LaneState::Silent),
            Self::Isolation | Self::Transfer => None,
        }
    }
}

/// Returns `None` for a fault that replaces no leader.
fn cause_of(action: FaultAction) -> Option<Cause> {
    match action {
        FaultAction::Crash => Some(Cause::Crash),
        FaultAction::Term => Some(Cause::Stop),
        FaultAction::Freeze => Some(Cause::Freeze),
        FaultAction::Isolate => Some(Cause::Isolation),
        FaultAction::Pause | FaultAction::Deafen => None,
    }
}

/// Returns when `leader` stood for the election of `term`, and when it won.
fn election<'a>(merged: &Merged<'a>, term: u64, leader: &'a NodeName) -> Option<Election<'a>> {
    let is_own_vote =
        |it: &&Exchange<'a>| it.kind == MessageKind::Vote && it.term == term && it.from == leader;
    let votes = merged.exchanges.iter().filter(is_own_vote);
    let mut known =
        merged.sightings.iter().filter(|it| it.term == term && matches!(it.fact, Fact::Leader(_)));
    let won_ms = match known.clone().find(|it| it.node == leader) {
        Some(own) => own.at_ms,
        // The winner has restarted since, or does not respond.
        None => {
            let granted = votes.clone().filter(|it| it.is_granted);
            granted.map(|it| it.returned_ms).fold(known.next()?.at_ms, f64::max)
        }
    };
    let began_ms = votes.map(|it| it.sent_ms).fold(won_ms, f64::min);
    Some(Election { term, leader, began_ms, won_ms })
}

/// Returns the gaps between `acks_ms` that end after `fault_ms`. Without an earlier
/// acknowledgement, the first gap begins at the fault.
fn gaps(acks_ms: &[f64], fault_ms: f64) -> Vec<Pause> {
    let (before, mut after): (Vec<f64>, Vec<f64>) =
        acks_ms.iter().partition(|at_ms| **at_ms <= fault_ms);
    after.sort_by(f64::total_cmp);
    let first_ms = before.into_iter().reduce(f64::max).unwrap_or(fault_ms);
    let starts = std::iter::once(&first_ms).chain(&after);
    starts.zip(&after).map(|(&from_ms, &to_ms)| Pause { from_ms, to_ms }).collect()
}

/// Returns the first of the longest `pauses`.
fn longest(pauses: impl IntoIterator<Item = Pause>) -> Option<Pause> {
    pauses.into_iter().min_by(|a, b| b.length_ms().total_cmp(&a.length_ms()))
}

/// Like [`f64::clamp`], but an empty `range` gives its start instead of a panic.
fn clamp(at_ms: f64, range: &RangeInclusive<f64>) -> f64 {
    at_ms.min(*range.end()).max(*range.start())
}
