//! Decides from evidence whether the leader is dead. Does no I/O: it takes events and the time, and
//! returns actions. Begin with [`LeaderRules::step`].
//!
//! A leader counts as dead only if nothing was heard from it since the evidence began. An append,
//! an answered probe or an accepted connection clears the evidence.

use crate::clock::Instant;

/// While keepalives arrive, this many times more probes must be missed. The leader is running then,
/// and packet loss is likelier than a link that works in one direction only.
const ONE_WAY_FACTOR: u32 = 2;

/// Why a leader is considered dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The watch connection closed, and new connections are refused: the leader's process is gone.
    Crashed,
    /// The leader does not answer.
    Silent,
}

/// An observation of the watched leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    WatchOpened,
    WatchClosed {
        at: Instant,
    },
    /// A reconnect was refused.
    Refused,
    ProbeAnswered {
        sent: Instant,
    },
    /// A probe was not answered in time.
    ProbeMissed {
        sent: Instant,
    },
    /// A keepalive arrived on the watch connection.
    Keepalive,
}

/// The action that an event leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Tell the operator about refusal or missed probe number `attempt`.
    Report { attempt: u32, cause: Cause },
    /// Ask the other voters whether they also consider the leader dead.
    Accuse(Cause),
}

/// Evidence about one leader of one term. Create a new value for a new leader or term.
#[derive(Debug, Clone, Default)]
pub struct LeaderRules {
    /// How many refusals or missed probes in a row show that the leader is dead.
    misses_max: u32,
    /// When the watch connection closed, or the leader's last sign of life after that.
    closed: Option<Instant>,
    watched: bool,
    refusals: u32,
    misses: u32,
    /// How many of the missed probes were sent after the last keepalive.
    silent_misses: u32,
    /// When the first of the currently missed probes was sent.
    first_miss: Option<Instant>,
    answered_at: Option<Instant>,
    keepalive_at: Option<Instant>,
    dead: Option<Cause>,
}

impl LeaderRules {
    pub fn new(misses_max: u32) -> Self {
        Self { misses_max, ..Self::default() }
    }

    pub fn dead(&self) -> Option<Cause> {
        self.dead
    }

    pub fn suspected(&self) -> bool {
        self.closed.is_some() || self.misses > 0
    }

    /// Updates the evidence and returns what to do. `heard` is when Raft last heard from this
    /// leader.
    pub fn step(&mut self, event: Event, now: Instant, heard: Option<Instant>) -> Option<Action> {
        match event {
            Event::WatchOpened => {
                *self = Self { watched: true, ..Self::new(self.misses_max) };
                None
            }
            Event::ProbeAnswered { sent } => {
                // An answer to a probe from before the watch closed may have been in flight when
                // the process died. Such an answer resets the missed probes, but not the evidence
                // of a crash.
                if self.closed.is_some_and(|closed| sent >= closed) {
                    self.lives(now);
                }
                self.answered_at = Some(now);
                self.clear_misses();
                None
            }
            Event::Keepalive => {
                (self.keepalive_at, self.silent_misses) = (Some(now), 0);
                if !self.is_silent() {
                    self.dead.take_if(|cause| *cause == Cause::Silent);
                }
                None
            }
            Event::WatchClosed { at } => {
                if self.watched && self.closed.is_none() {
                    self.closed = Some(at);
                    self.refusals = 0;
                }
                None
            }
            Event::Refused => self.refused(heard),
            Event::ProbeMissed { sent } => self.missed(sent, heard),
        }
    }

    fn refused(&mut self, heard: Option<Instant>) -> Option<Action> {
        // If the watch was never open, a refusal may only mean that the leader's listener started
        // late or closed.
        let closed = self.closed?;
        if let Some(heard) = heard.filter(|heard| *heard > closed) {
            // The leader spoke after its watch had closed.
            self.lives(heard);
            return None;
        }
        self.refusals += 1;
        self.conclude(self.refusals >= self.misses_max, self.refusals, Cause::Crashed)
    }

    /// Notes a sign of life at the time `at`, after the watch had closed. Refusals count again from
    /// zero, but the watch still counts as closed: the leader may have died while its last message
    /// was in a buffer.
    fn lives(&mut self, at: Instant) {
        self.closed = Some(at);
        self.refusals = 0;
        if self.dead == Some(Cause::Crashed) {
            self.dead = None;
        }
    }

    fn missed(&mut self, sent: Instant, heard: Option<Instant>) -> Option<Action> {
        // Probes overlap, so another one may have been answered meanwhile.
        if self.answered_at > Some(sent) {
            return None;
        }
        if heard > Some(*self.first_miss.get_or_insert(sent)) {
            self.clear_misses();
            return None;
        }
        self.misses += 1;
        self.silent_misses += u32::from(self.keepalive_at < Some(sent));
        self.conclude(self.is_silent(), self.misses, Cause::Silent)
    }

    fn is_silent(&self) -> bool {
        self.silent_misses >= self.misses_max || self.misses >= self.misses_max * ONE_WAY_FACTOR
    }

    fn clear_misses(&mut self) {
        (self.misses, self.silent_misses, self.first_miss) = (0, 0, None);
        self.dead.take_if(|cause| *cause == Cause::Silent);
    }

    fn conclude(&mut self, is_dead: bool, attempt: u32, cause: Cause) -> Option<Action> {
        if !is_dead {
            return Some(Action::Report { attempt, cause });
        }
        self.dead = Some(cause);
        Some(Action::Accuse(cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::time::Duration;

    fn at(ms: u64) -> Instant {
        // All tests share one origin, because an `Instant` has no zero.
        static ORIGIN: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
        *ORIGIN.get_or_init(crate::clock::now) + Duration::from_millis(ms)
    }

    fn closed(ms: u64) -> Event {
        Event::WatchClosed { at: at(ms) }
    }

    fn missed(sent_ms: u64) -> Event {
        Event::ProbeMissed { sent: at(sent_ms) }
    }

    fn run(events: &[Event], heard: Option<Instant>) -> (LeaderRules, Vec<Action>) {
        let mut core = LeaderRules::new(3);
        let step = |(ms, event): (usize, &Event)| core.step(*event, at(ms as u64 + 1), heard);
        let actions = events.iter().enumerate().filter_map(step).collect();
        (core, actions)
    }

    #[test]
    fn a_closed_watch_and_three_refusals_are_a_crash() {
        use Event::*;
        let (core, actions) = run(&[WatchOpened, closed(2), Refused, Refused, Refused], None);
        assert_eq!(core.dead(), Some(Cause::Crashed));
        assert_eq!(actions.last(), Some(&Action::Accuse(Cause::Crashed)));
        assert_eq!(actions.len(), 3);
    }

    #[test]
    fn refusals_without_a_watch_prove_nothing() {
        use Event::*;
        let (core, actions) = run(&[Refused, Refused, Refused, Refused], None);
        assert_eq!((core.dead(), actions.len()), (None, 0));
    }

    #[test]
    fn last_words_from_a_buffer_only_begin_the_evidence_anew() {
        use Event::*;
        // Heard 1 ms after the watch closed.
        let events = [WatchOpened, closed(2), Refused, Refused, Refused, Refused, Refused];
        let (core, actions) = run(&events, Some(at(3)));
        assert_eq!(core.dead(), Some(Cause::Crashed));
        assert!(actions.contains(&Action::Accuse(Cause::Crashed)));
    }

    #[test]
    fn a_leader_that_still_appends_is_not_dead_though_its_listener_closed() {
        let mut core = LeaderRules::new(3);
        core.step(Event::WatchOpened, at(0), None);
        core.step(closed(1), at(1), None);
        for ms in (2..40).step_by(4) {
            // An append arrives after every second refusal.
            core.step(Event::Refused, at(ms), Some(at(ms)));
            core.step(Event::Refused, at(ms + 2), Some(at(ms)));
            assert_eq!(core.dead(), None);
        }
    }

    #[test]
    fn three_silent_probes_in_a_row_are_silence_and_an_answer_clears_it() {
        use Event::*;
        let silent = [WatchOpened, missed(1), missed(2), missed(3)];
        assert_eq!(run(&silent, None).0.dead(), Some(Cause::Silent));
        let answer = ProbeAnswered { sent: at(0) };
        let answered = [missed(0), missed(1), answer, missed(3), missed(4)];
        assert_eq!(run(&answered, None).0.dead(), None);
        for sign_of_life in [answer, Keepalive] {
            assert_eq!(run(&[missed(0), missed(1), missed(2), sign_of_life], None).0.dead(), None);
        }
    }

    #[test]
    fn a_lost_probe_does_not_count_if_another_one_was_answered_meanwhile() {
        let (rules, actions) = run(&[Event::ProbeAnswered { sent: at(1) }, missed(0)], None);
        assert_eq!((rules.suspected(), actions.len()), (false, 0));
    }

    #[test]
    fn a_leader_that_sends_keepalives_must_miss_twice_as_many_probes() {
        let events: Vec<_> = (0..6).flat_map(|n| [missed(2 * n), Event::Keepalive]).collect();
        let accuses = |events| run(events, None).1.contains(&Action::Accuse(Cause::Silent));
        assert!(!accuses(&events[..10]));
        assert_eq!(run(&events, None).0.dead(), Some(Cause::Silent));
    }

    #[test]
    fn only_the_answer_to_a_probe_sent_after_the_close_shows_that_it_lives() {
        use Event::*;
        // The watch closes at 2.
        let [before, after] = [1, 3].map(|ms| ProbeAnswered { sent: at(ms) });
        let events = |answer| [WatchOpened, closed(2), Refused, Refused, answer, Refused];
        assert_eq!(run(&events(before), None).0.dead(), Some(Cause::Crashed));
        let (mut core, _) = run(&events(after), None);
        assert_eq!(core.dead(), None);
        // If the leader dies after that, the evidence still shows it.
        core.step(Refused, at(9), None);
        core.step(Refused, at(10), None);
        assert_eq!(core.dead(), Some(Cause::Crashed));
    }

    fn any_event() -> impl Strategy<Value = Event> {
        prop_oneof![
            Just(Event::WatchOpened),
            Just(closed(0)),
            Just(Event::Refused),
            Just(Event::ProbeAnswered { sent: at(0) }),
            Just(missed(0)),
            Just(Event::Keepalive),
        ]
    }

    proptest! {
        /// A leader that Raft hears after each event is never accused.
        #[test]
        fn no_order_of_events_accuses_a_leader_that_is_heard(
            events in proptest::collection::vec(any_event(), 0..60)
        ) {
            let mut core = LeaderRules::new(3);
            for (ms, event) in events.iter().enumerate() {
                let now = at(ms as u64 * 10 + 1);
                let event = match event {
                    Event::WatchClosed { .. } => &Event::WatchClosed { at: now },
                    Event::ProbeMissed { .. } => &Event::ProbeMissed { sent: now },
                    other => other,
                };
                let action = core.step(*event, now, Some(now + Duration::from_millis(5)));
                prop_assert!(!matches!(action, Some(Action::Accuse(_))), "{events:?}");
                prop_assert_eq!(core.dead(), None);
            }
        }

        /// Fewer than three pieces of evidence in a row are never enough.
        #[test]
        fn an_accusation_follows_three_misses_or_three_refusals(
            events in proptest::collection::vec(any_event(), 0..60)
        ) {
            let mut core = LeaderRules::new(3);
            let (mut misses, mut refusals) = (0, 0);
            for (ms, event) in events.iter().enumerate() {
                let event = if *event == missed(0) { &missed(ms as u64 + 1) } else { event };
                match event {
                    Event::ProbeMissed { .. } => misses += 1,
                    Event::ProbeAnswered { .. } => misses = 0,
                    Event::Refused => refusals += 1,
                    Event::WatchOpened => (misses, refusals) = (0, 0),
                    Event::WatchClosed { .. } | Event::Keepalive => {}
                }
                match core.step(*event, at(ms as u64 + 1), None) {
                    Some(Action::Accuse(Cause::Silent)) => prop_assert!(misses >= 3),
                    Some(Action::Accuse(Cause::Crashed)) => prop_assert!(refusals >= 3),
                    _ => {}
                }
            }
        }
    }
}
