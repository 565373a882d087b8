//! Decides when solo mode begins and ends. Does no I/O.
//!
//! In solo mode, a node serves what needs no record, instead of waiting for a quorum. It stores
//! nothing, and does not change Raft's term, log or members.
//!
//! Two signals indicate a quorum. *Contact* is passive: a quorum acknowledged this leader, or this
//! follower received a message from its leader. A *probe* is a request that only a leader with a
//! quorum can serve.
//!
//! Lost contact reveals a full partition. A follower probes once its leader no longer reports that
//! it commits. That reveals a leader without a quorum, and a one-way partition towards the leader.

use std::time::Duration;

use stegcluster_platform::clock::Instant;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The probe interval after a failed probe and in solo mode.
const PROBE_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The tick interval after a failed probe and in solo mode.
const TICK_MIN: Duration = Duration::from_millis(50);
const TICK_MAX: Duration = Duration::from_millis(400);
/// A longer gap between ticks means that the process was paused.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(1);

/// Timings for solo mode.
#[derive(Debug, Clone, Copy)]
pub struct SoloTimings {
    /// Time without a quorum until solo mode begins.
    pub after: Duration,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// The node probes for a quorum only if it was in contact with the cluster within this time.
    pub contact_age_max: Duration,
}

/// The observations that [`SoloRules::tick`] uses to decide whether solo mode begins.
#[derive(Debug, Clone, Copy)]
pub struct QuorumSample {
    /// The time of the last contact with a quorum, if any.
    pub last_contact: Option<Instant>,
    /// True on the leader, and on a follower whose leader reports that it commits. Such a node
    /// needs no routine quorum probes.
    pub is_confirmed: bool,
}

/// A change of solo mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SoloTransition {
    /// Begin solo mode.
    Begin {
        /// How long the node has had no quorum.
        isolated: Duration,
    },
    /// End solo mode, because a probe succeeded.
    End,
}

/// The state machine that decides about solo mode.
#[derive(Debug)]
pub struct SoloRules {
    timings: SoloTimings,
    started: Instant,
    /// The time of the last contact or successful probe.
    quorum_at: Option<Instant>,
    /// The send time of the first probe in the current run of failures.
    failing_since: Option<Instant>,
    probed_at: Option<Instant>,
    ticked_at: Instant,
    /// How long the process was paused. This time does not count towards the timeout.
    paused: Duration,
    solo: bool,
}

impl SoloRules {
    /// Creates the state for a node that starts at `now`, with solo mode off.
    pub fn new(timings: SoloTimings, now: Instant) -> Self {
        Self {
            timings,
            started: now,
            quorum_at: None,
            failing_since: None,
            probed_at: None,
            ticked_at: now,
            paused: Duration::ZERO,
            solo: false,
        }
    }

    /// Returns a transition if solo mode should begin. Call this again by [`SoloRules::next_tick`].
    pub fn tick(&mut self, now: Instant, sample: &QuorumSample) -> Option<SoloTransition> {
        let gap = now - self.ticked_at;
        self.ticked_at = now;
        if gap > PAUSE_THRESHOLD {
            self.paused += gap;
        }
        if sample.last_contact > self.quorum_at {
            self.quorum_at = sample.last_contact;
            if self.failing_since.is_none() {
                self.paused = Duration::ZERO;
            }
        }
        if self.solo || now < self.deadline() {
            return None;
        }
        self.solo = true;
        Some(SoloTransition::Begin { isolated: now - self.isolated_since() })
    }

    /// Returns true if a probe is due. Pass its result to [`SoloRules::on_probe`] before sending
    /// another.
    pub fn should_probe(&mut self, now: Instant, sample: &QuorumSample) -> bool {
        let is_fresh =
            sample.last_contact.is_some_and(|at| now - at < self.timings.contact_age_max);
        let degraded = self.is_degraded();
        let interval = if degraded { PROBE_RETRY_INTERVAL } else { PROBE_INTERVAL };
        let due = self.probed_at.is_none_or(|sent| now - sent >= interval);
        let wants = is_fresh && due && (degraded || !sample.is_confirmed);
        if wants {
            self.probed_at = Some(now);
        }
        wants
    }

    /// Records the result of the probe sent at `sent`. A success ends solo mode.
    pub fn on_probe(&mut self, sent: Instant, succeeded: bool) -> Option<SoloTransition> {
        if !succeeded {
            self.failing_since.get_or_insert(sent);
            return None;
        }
        self.failing_since = None;
        self.paused = Duration::ZERO;
        self.quorum_at = self.quorum_at.max(Some(sent));
        if std::mem::take(&mut self.solo) { Some(SoloTransition::End) } else { None }
    }

    /// Returns the deadline for the next tick.
    ///
    /// The recorded time of the last leader contact can be up to one tick too old. So that this
    /// does not start solo mode early, the caller also ticks when the leader becomes suspected.
    pub fn next_tick(&self, now: Instant) -> Instant {
        let interval = (self.timings.heartbeat * 4 / 5).clamp(TICK_MIN, TICK_MAX);
        let soon = now + if self.is_degraded() { TICK_MIN } else { interval };
        let deadline = self.deadline();
        if self.solo || deadline <= now { soon } else { deadline.min(soon) }
    }

    /// Returns true in solo mode, or if the last probe failed.
    fn is_degraded(&self) -> bool {
        self.solo || self.failing_since.is_some()
    }

    /// Returns when the quorum was lost: the earlier of the first missed heartbeat and the first
    /// failed probe.
    fn isolated_since(&self) -> Instant {
        let contact = self.quorum_at.map_or(self.started, |at| at + self.timings.heartbeat);
        self.failing_since.map_or(contact, |failing| failing.min(contact))
    }

    fn deadline(&self) -> Instant {
        self.isolated_since() + self.timings.after + self.paused
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const AFTER: Duration = Duration::from_secs(5);
    const HEARTBEAT: Duration = Duration::from_millis(100);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Runs the rules on a simulated clock.
    struct Harness {
        rules: SoloRules,
        started: Instant,
        now: Instant,
        steps: Vec<(Duration, SoloTransition)>,
    }

    impl Harness {
        fn new() -> Self {
            let now = stegcluster_platform::clock::now();
            let timings =
                SoloTimings { after: AFTER, heartbeat: HEARTBEAT, contact_age_max: ms(2000) };
            Self { rules: SoloRules::new(timings, now), started: now, now, steps: Vec::new() }
        }

        fn record(&mut self, step: Option<SoloTransition>) {
            self.steps.extend(step.map(|step| (self.now - self.started, step)));
        }

        /// Advances the clock to `until`. For each time, `contact` returns the last heartbeat and
        /// `probe` returns whether a probe succeeds.
        fn until(
            &mut self,
            until: Duration,
            contact: impl Fn(Duration) -> Option<Duration>,
            probe: impl Fn(Duration) -> bool,
        ) {
            while self.now - self.started < until {
                let at = self.now - self.started;
                let contact = contact(at).map(|contact| self.started + contact);
                let sample = QuorumSample { last_contact: contact, is_confirmed: false };
                let step = self.rules.tick(self.now, &sample);
                self.record(step);
                if self.rules.should_probe(self.now, &sample) {
                    let step = self.rules.on_probe(self.now, probe(at));
                    self.record(step);
                }
                self.now = self.rules.next_tick(self.now);
            }
        }

        fn begins(&self) -> Vec<u128> {
            let begin = |(at, step): &(Duration, SoloTransition)| match step {
                SoloTransition::Begin { .. } => Some(at.as_millis()),
                SoloTransition::End => None,
            };
            self.steps.iter().filter_map(begin).collect()
        }
    }

    fn last_heartbeat(at: Duration) -> Duration {
        ms((at.as_millis() / 100 * 100) as u64)
    }

    #[test]
    fn follower_probes_only_while_its_quorum_is_in_doubt() {
        let Harness { mut rules, now, .. } = Harness::new();
        let sample = |is_confirmed| QuorumSample { last_contact: Some(now), is_confirmed };
        assert!(!rules.should_probe(now, &sample(true)));
        assert!(rules.should_probe(now, &sample(false)));
        rules.on_probe(now, false);
        assert!(rules.should_probe(now + PROBE_RETRY_INTERVAL, &sample(true)));
    }

    #[test]
    fn new_isolated_node_goes_solo_exactly_at_the_timeout() {
        let mut run = Harness::new();
        run.until(ms(20_000), |_| None, |_| true);
        assert_eq!(run.steps, [(AFTER, SoloTransition::Begin { isolated: AFTER })]);
    }

    #[test]
    fn node_with_a_quorum_never_goes_solo() {
        let mut run = Harness::new();
        run.until(ms(60_000), |at| Some(last_heartbeat(at)), |_| true);
        assert_eq!(run.steps, []);
    }

    #[test]
    fn partitioned_member_goes_solo_on_time() {
        for cut in (10_000..10_200).step_by(7) {
            let mut run = Harness::new();
            let contact = |at: Duration| Some(last_heartbeat(at.min(ms(cut))));
            run.until(ms(20_000), contact, |at| at < ms(cut));
            let begins = run.begins();
            assert_eq!(begins.len(), 1);
            let delay = begins[0] as i128 - i128::from(cut);
            assert!((5000..=5300).contains(&delay), "cut at {cut}: {delay}");
        }
    }

    #[test]
    fn follower_of_a_leader_without_quorum_goes_solo() {
        let mut run = Harness::new();
        run.until(
            ms(30_000),
            |at| Some(last_heartbeat(at)),
            |at| at < ms(10_000) || at > ms(20_000),
        );
        let [(begin, SoloTransition::Begin { .. }), (end, SoloTransition::End)] = run.steps[..]
        else {
            panic!("{:?}", run.steps);
        };
        assert!((ms(15_000)..ms(16_100)).contains(&begin), "{begin:?}");
        assert!((ms(20_000)..ms(20_200)).contains(&end), "{end:?}");
    }

    #[test]
    fn failed_probe_during_an_election_is_ignored() {
        let mut run = Harness::new();
        run.until(ms(60_000), |at| Some(last_heartbeat(at)), |at| at.as_millis() % 7000 > 400);
        assert_eq!(run.steps, []);
    }

    #[test]
    fn contact_without_a_probe_does_not_end_solo() {
        let mut run = Harness::new();
        let contact = |at: Duration| if at > ms(8000) { Some(last_heartbeat(at)) } else { None };
        run.until(ms(12_000), contact, |_| false);
        assert_eq!(run.begins(), [5000]);
        run.until(ms(13_000), contact, |_| true);
        assert_eq!(run.steps.last().map(|(_, step)| *step), Some(SoloTransition::End));
    }

    #[test]
    fn process_pause_does_not_count_as_isolation() {
        let mut run = Harness::new();
        run.until(ms(10_000), |at| Some(last_heartbeat(at)), |_| true);
        run.now += ms(60_000);
        // After the pause, the first tick precedes the first heartbeat.
        let contact = |at| if at > ms(70_200) { Some(last_heartbeat(at)) } else { None };
        run.until(ms(90_000), contact, |_| true);
        assert_eq!(run.steps, []);
    }

    proptest! {
        #![proptest_config(stegcluster_fixtures::proptest_config!())]

        #[test]
        fn solo_begins_after_the_timeout_and_ends_only_by_probe(
            quorum in prop::collection::vec((any::<bool>(), any::<bool>(), 1_u64..4000), 1..40),
        ) {
            let mut run = Harness::new();
            let mut end = 0;
            for (in_contact, probe_ok, length) in quorum {
                let from = end;
                end += length;
                let before = run.steps.len();
                let contact = |at: Duration| if in_contact { Some(last_heartbeat(at).max(ms(from))) } else { None };
                run.until(ms(end), contact, |_| probe_ok);
                for (_, step) in &run.steps[before..] {
                    if *step == SoloTransition::End {
                        prop_assert!(probe_ok && in_contact);
                    }
                }
            }
            let mut last_end = Duration::ZERO;
            for (index, (at, step)) in run.steps.iter().enumerate() {
                match step {
                    SoloTransition::Begin { isolated } => {
                        prop_assert_eq!(index % 2, 0);
                        prop_assert!(*isolated >= AFTER && *at >= last_end + AFTER);
                    }
                    SoloTransition::End => {
                        prop_assert_eq!(index % 2, 1);
                        last_end = *at;
                    }
                }
            }
        }
    }
}
