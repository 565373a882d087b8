//! The failure detector's state machine. Does no I/O: it takes events and the time, and returns
//! actions.
//!
//! A leader is declared dead after several consecutive refused connections or missed probes. An
//! append, a probe response or a new watch connection resets the count. A leader whose process has
//! restarted stays dead, because it leads again only in a later term.
//!
//! A crash first shows in reset connections, a round trip before the refusals. That is too little
//! to declare the leader dead, because a proxy or a firewall can reset connections too.

use stegcluster_platform::clock::Instant;

/// While the leader's keepalives still arrive, it takes this many times more missed probes to
/// declare it dead. Packet loss is then more likely than a one-way partition.
const ONE_WAY_FACTOR: u32 = 2;
/// A leader is disconnected once this many connections to it were reset. A crash resets all of
/// them, and an idle follower has three besides its watch connection.
const RESETS_MIN: u32 = 2;

/// Why a leader is considered dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The watch connection closed, and new connections are refused: the leader's process is gone.
    Crashed,
    /// A new process has taken the place of the one that led.
    Restarted,
    /// Probes time out: the leader hangs or is partitioned.
    Silent,
}

/// An observation of the watched leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    WatchOpened,
    WatchClosed {
        at: Instant,
    },
    /// An open connection to the leader was reset, on any lane.
    Reset,
    /// A reconnect was refused.
    Refused,
    /// A reconnect reached a new process of the leader's node.
    Restarted,
    ProbeAcked {
        sent: Instant,
    },
    /// A probe timed out.
    ProbeMissed {
        sent: Instant,
    },
    /// A keepalive arrived on the watch connection.
    Keepalive,
}

/// The action that an event leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Log a refused connection or a missed probe. `attempt` counts them from 1.
    Report { attempt: u32, cause: FailureKind },
    /// This node now considers the leader dead, and must ask the other voters whether they agree.
    DeclareDead(FailureKind),
}

/// The detector's state for one leader in one term.
#[derive(Debug, Clone, Default)]
pub struct LivenessTracker {
    /// The threshold: this many consecutive refusals or missed probes declare the leader dead.
    misses_max: u32,
    /// When the leader's keepalive stream closed, or when the leader's last message arrived if that
    /// was later. `None` unless the stream has closed.
    closed_at: Option<Instant>,
    was_opened: bool,
    resets: u32,
    refusals: u32,
    misses: u32,
    /// How many of the missed probes were sent after the last keepalive.
    silent_misses: u32,
    /// When the first of the currently missed probes was sent.
    first_miss: Option<Instant>,
    acked_at: Option<Instant>,
    keepalive_at: Option<Instant>,
    failure: Option<FailureKind>,
}

impl LivenessTracker {
    /// Starts tracking a leader that is assumed alive. `misses_max` is the number of consecutive
    /// refused connections or missed probes needed to declare it dead.
    pub fn new(misses_max: u32) -> Self {
        Self { misses_max, ..Self::default() }
    }

    /// Returns the kind of failure if the leader is declared dead.
    pub fn failure(&self) -> Option<FailureKind> {
        self.failure
    }

    /// Returns true if the watch connection has closed or a probe was missed.
    pub fn is_suspected(&self) -> bool {
        self.closed_at.is_some() || self.misses > 0
    }

    /// Returns true if the watch connection has closed, several connections were reset, and no
    /// probe or dial has shown since that the leader is alive.
    pub fn is_disconnected(&self) -> bool {
        self.closed_at.is_some() && self.resets >= RESETS_MIN
    }

    /// Returns when the signs of `cause` began: when the watch connection closed, or when the
    /// leader was last heard before the first missed probe.
    pub fn failing_since(&self, cause: FailureKind) -> Option<Instant> {
        match cause {
            FailureKind::Crashed | FailureKind::Restarted => self.closed_at,
            FailureKind::Silent => {
                let first_miss = self.first_miss?;
                Some(
                    self.acked_at
                        .max(self.keepalive_at)
                        .map_or(first_miss, |at| at.min(first_miss)),
                )
            }
        }
    }

    /// Returns the number of the attempt, from 1, that has shown the leader to be dead from
    /// `cause`.
    pub fn deciding_attempt(&self, cause: FailureKind) -> u32 {
        match cause {
            FailureKind::Crashed | FailureKind::Silent => self.misses_max,
            FailureKind::Restarted => self.refusals + 1,
        }
    }

    /// Processes one event. `contact` is when Raft last received a message from this leader.
    pub fn step(&mut self, event: Event, now: Instant, contact: Option<Instant>) -> Option<Action> {
        // The new process responds to probes, but that is no sign of a leader.
        if self.failure == Some(FailureKind::Restarted) {
            return Some(Action::DeclareDead(FailureKind::Restarted));
        }
        match event {
            Event::Restarted => {
                self.failure = Some(FailureKind::Restarted);
                self.failure.map(Action::DeclareDead)
            }
            Event::WatchOpened => {
                *self = Self { was_opened: true, ..Self::new(self.misses_max) };
                None
            }
            Event::ProbeAcked { sent } => {
                // If the probe was sent before the watch connection closed, its response may
                // predate a crash. Such a response resets the missed probes, but not the refusals.
                if self.closed_at.is_some_and(|closed| sent >= closed) {
                    self.on_contact(now);
                }
                self.acked_at = Some(now);
                self.clear_misses();
                None
            }
            Event::Keepalive => {
                self.keepalive_at = Some(now);
                self.silent_misses = 0;
                if !self.is_silent() {
                    self.failure.take_if(|cause| *cause == FailureKind::Silent);
                }
                None
            }
            Event::WatchClosed { at } => {
                if self.was_opened && self.closed_at.is_none() {
                    self.closed_at = Some(at);
                    self.refusals = 0;
                }
                None
            }
            Event::Reset => {
                self.resets += 1;
                None
            }
            Event::Refused => self.on_refused(contact),
            Event::ProbeMissed { sent } => self.on_probe_missed(sent, contact),
        }
    }

    fn on_refused(&mut self, contact: Option<Instant>) -> Option<Action> {
        // Count refusals only after an open connection to the leader has closed. Otherwise the
        // leader may be alive but not listening.
        let closed = self.closed_at?;
        if let Some(contact) = contact.filter(|contact| *contact > closed) {
            // A message from the leader arrived after the watch connection closed.
            self.on_contact(contact);
            return None;
        }
        self.refusals += 1;
        self.conclude(self.refusals >= self.misses_max, self.refusals, FailureKind::Crashed)
    }

    /// Restarts the counts for a message that arrived after the watch connection closed. The
    /// leader stays suspected: it may have crashed while that message was buffered.
    fn on_contact(&mut self, at: Instant) {
        self.closed_at = Some(at);
        self.resets = 0;
        self.refusals = 0;
        if self.failure == Some(FailureKind::Crashed) {
            self.failure = None;
        }
    }

    fn on_probe_missed(&mut self, sent: Instant, contact: Option<Instant>) -> Option<Action> {
        // Probes overlap, so another probe may have succeeded since this one was sent.
        if self.acked_at > Some(sent) {
            return None;
        }
        if contact > Some(*self.first_miss.get_or_insert(sent)) {
            self.clear_misses();
            return None;
        }
        self.misses += 1;
        self.silent_misses += u32::from(self.keepalive_at < Some(sent));
        self.conclude(self.is_silent(), self.misses, FailureKind::Silent)
    }

    fn is_silent(&self) -> bool {
        self.silent_misses >= self.misses_max || self.misses >= self.misses_max * ONE_WAY_FACTOR
    }

    fn clear_misses(&mut self) {
        self.misses = 0;
        self.silent_misses = 0;
        self.first_miss = None;
        self.failure.take_if(|cause| *cause == FailureKind::Silent);
    }

    fn conclude(&mut self, is_dead: bool, attempt: u32, cause: FailureKind) -> Option<Action> {
        if !is_dead {
            return Some(Action::Report { attempt, cause });
        }
        self.failure = Some(cause);
        Some(Action::DeclareDead(cause))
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
        *ORIGIN.get_or_init(stegcluster_platform::clock::now) + Duration::from_millis(ms)
    }

    fn closed(ms: u64) -> Event {
        Event::WatchClosed { at: at(ms) }
    }

    fn missed(sent_ms: u64) -> Event {
        Event::ProbeMissed { sent: at(sent_ms) }
    }

    fn run(events: &[Event], contact: Option<Instant>) -> (LivenessTracker, Vec<Action>) {
        let mut rules = LivenessTracker::new(3);
        let step = |(ms, event): (usize, &Event)| rules.step(*event, at(ms as u64 + 1), contact);
        let actions = events.iter().enumerate().filter_map(step).collect();
        (rules, actions)
    }

    #[test]
    fn closed_watch_and_three_refusals_mean_crashed() {
        use Event::*;
        let (rules, actions) = run(&[WatchOpened, closed(2), Refused, Refused, Refused], None);
        assert_eq!(rules.failure(), Some(FailureKind::Crashed));
        assert_eq!(actions.last(), Some(&Action::DeclareDead(FailureKind::Crashed)));
        assert_eq!(actions.len(), 3);
    }

    #[test]
    fn several_resets_disconnect_the_leader_until_it_is_heard() {
        use Event::*;
        let is_disconnected = |events: &[Event], contact| run(events, contact).0.is_disconnected();
        assert!(!is_disconnected(&[WatchOpened, Reset, closed(3)], None));
        assert!(!is_disconnected(&[Reset, closed(2), Reset], None));
        let resets = [WatchOpened, Reset, closed(3), Reset];
        assert!(is_disconnected(&resets, None));
        for sign in [WatchOpened, ProbeAcked { sent: at(4) }] {
            assert!(!is_disconnected(&[&resets[..], &[sign]].concat(), None));
        }
        assert!(!is_disconnected(&[&resets[..], &[Refused]].concat(), Some(at(4))));
    }

    #[test]
    fn refusals_without_a_watch_are_ignored() {
        use Event::*;
        let (rules, actions) = run(&[Refused, Refused, Refused, Refused], None);
        assert_eq!((rules.failure(), actions.len()), (None, 0));
    }

    #[test]
    fn buffered_message_only_restarts_the_refusal_count() {
        use Event::*;
        // The last message arrives 1 ms after the watch connection closes.
        let events = [WatchOpened, closed(2), Refused, Refused, Refused, Refused, Refused];
        let (rules, actions) = run(&events, Some(at(3)));
        assert_eq!(rules.failure(), Some(FailureKind::Crashed));
        assert!(actions.contains(&Action::DeclareDead(FailureKind::Crashed)));
    }

    #[test]
    fn appending_leader_with_closed_listener_is_alive() {
        let mut rules = LivenessTracker::new(3);
        rules.step(Event::WatchOpened, at(0), None);
        rules.step(closed(1), at(1), None);
        for ms in (2..40).step_by(4) {
            // An append arrives after every second refusal.
            rules.step(Event::Refused, at(ms), Some(at(ms)));
            rules.step(Event::Refused, at(ms + 2), Some(at(ms)));
            assert_eq!(rules.failure(), None);
        }
    }

    #[test]
    fn three_missed_probes_mean_silent_until_an_ack() {
        use Event::*;
        let silent = [WatchOpened, missed(1), missed(2), missed(3)];
        assert_eq!(run(&silent, None).0.failure(), Some(FailureKind::Silent));
        let ack = ProbeAcked { sent: at(0) };
        let acked = [missed(0), missed(1), ack, missed(3), missed(4)];
        assert_eq!(run(&acked, None).0.failure(), None);
        for contact in [ack, Keepalive] {
            assert_eq!(run(&[missed(0), missed(1), missed(2), contact], None).0.failure(), None);
        }
    }

    #[test]
    fn missed_probe_is_ignored_after_a_later_ack() {
        let (rules, actions) = run(&[Event::ProbeAcked { sent: at(1) }, missed(0)], None);
        assert_eq!((rules.is_suspected(), actions.len()), (false, 0));
    }

    #[test]
    fn a_leader_that_sends_keepalives_must_miss_twice_as_many_probes() {
        let events: Vec<_> = (0..6).flat_map(|n| [missed(2 * n), Event::Keepalive]).collect();
        let declares_dead =
            |events| run(events, None).1.contains(&Action::DeclareDead(FailureKind::Silent));
        assert!(!declares_dead(&events[..10]));
        assert_eq!(run(&events, None).0.failure(), Some(FailureKind::Silent));
    }

    #[test]
    fn only_probes_sent_after_the_close_refute_a_crash() {
        use Event::*;
        // The watch connection closes at 2 ms.
        let [before, after] = [1, 3].map(|ms| ProbeAcked { sent: at(ms) });
        let events = |ack| [WatchOpened, closed(2), Refused, Refused, ack, Refused];
        assert_eq!(run(&events(before), None).0.failure(), Some(FailureKind::Crashed));
        let (mut rules, _) = run(&events(after), None);
        assert_eq!(rules.failure(), None);
        // A later crash is still detected.
        rules.step(Refused, at(9), None);
        rules.step(Refused, at(10), None);
        assert_eq!(rules.failure(), Some(FailureKind::Crashed));
    }

    /// Returns the events of a leader whose process does not restart.
    fn any_event() -> impl Strategy<Value = Event> {
        prop_oneof![
            Just(Event::WatchOpened),
            Just(closed(0)),
            Just(Event::Reset),
            Just(Event::Refused),
            Just(Event::ProbeAcked { sent: at(0) }),
            Just(missed(0)),
            Just(Event::Keepalive),
        ]
    }

    proptest! {
        #![proptest_config(stegcluster_fixtures::proptest_config!())]

        #[test]
        fn leader_in_contact_is_never_declared_dead(
            events in proptest::collection::vec(any_event(), 0..60)
        ) {
            let mut rules = LivenessTracker::new(3);
            for (ms, event) in events.iter().enumerate() {
                let now = at(ms as u64 * 10 + 1);
                let event = match event {
                    Event::WatchClosed { .. } => &Event::WatchClosed { at: now },
                    Event::ProbeMissed { .. } => &Event::ProbeMissed { sent: now },
                    other => other,
                };
                let action = rules.step(*event, now, Some(now + Duration::from_millis(5)));
                prop_assert!(!matches!(action, Some(Action::DeclareDead(_))), "{events:?}");
                prop_assert_eq!(rules.failure(), None);
            }
        }

        #[test]
        fn restarted_leader_stays_dead(later in proptest::collection::vec(any_event(), 0..20)) {
            let events = [&[Event::WatchOpened, closed(2), Event::Restarted], &later[..]].concat();
            prop_assert_eq!(run(&events, Some(at(3))).0.failure(), Some(FailureKind::Restarted));
        }

        #[test]
        fn declaring_dead_needs_three_misses_or_refusals(
            events in proptest::collection::vec(any_event(), 0..60)
        ) {
            let mut rules = LivenessTracker::new(3);
            let (mut misses, mut refusals) = (0, 0);
            for (ms, event) in events.iter().enumerate() {
                let event = if *event == missed(0) { &missed(ms as u64 + 1) } else { event };
                match event {
                    Event::ProbeMissed { .. } => misses += 1,
                    Event::ProbeAcked { .. } => misses = 0,
                    Event::Refused => refusals += 1,
                    Event::WatchOpened => (misses, refusals) = (0, 0),
                    Event::WatchClosed { .. } | Event::Reset | Event::Keepalive | Event::Restarted => {}
                }
                match rules.step(*event, at(ms as u64 + 1), None) {
                    Some(Action::DeclareDead(FailureKind::Silent)) => prop_assert!(misses >= 3),
                    Some(Action::DeclareDead(FailureKind::Crashed)) => prop_assert!(refusals >= 3),
                    _ => {}
                }
            }
        }
    }
}
