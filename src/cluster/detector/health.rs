//! Evaluates this node's own health: disk stalls and, on a leader, loss of the quorum. Does no I/O.
//!
//! The rules use the age of the *pending* write, so they detect a stall before it ends. At the
//! first limit, a leader transfers leadership. At the second, any node exits. Time in which the
//! process was paused or starved of CPU does not count as a stall.

use std::time::Duration;

use stegcluster_api::cluster::NodeCondition;
use stegcluster_config::Timings;
use stegcluster_platform::clock::Instant;
use tokio::sync::watch;

/// The longest time between two checks.
const TICK_MAX: Duration = Duration::from_millis(100);
/// One health check adds at most this many check intervals to a write's measured duration. This
/// keeps a process pause from counting as a disk stall.
const LATE_TICKS: u32 = 3;
/// The interval between leadership transfer attempts while the disk stays stuck or full.
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The node's current [`NodeCondition`], shared with request handlers. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Health {
    condition: watch::Sender<NodeCondition>,
}

impl Health {
    /// Returns the current condition.
    pub fn condition(&self) -> NodeCondition {
        *self.condition.borrow()
    }

    /// Subscribes to condition changes.
    pub fn subscribe(&self) -> watch::Receiver<NodeCondition> {
        self.condition.subscribe()
    }

    /// Sets the condition, and returns the previous one if it changed. `FailedDisk`,
    /// `CorruptDisk` and `MissingFiles` are fatal and are never overwritten.
    pub fn set(&self, condition: NodeCondition) -> Option<NodeCondition> {
        let mut before = None;
        self.condition.send_if_modified(|current| {
            if *current != condition && !current.is_fatal() {
                before = Some(std::mem::replace(current, condition));
            }
            before.is_some()
        });
        before
    }
}

/// The thresholds of [`HealthRules`].
#[derive(Debug, Clone, Copy)]
pub struct HealthLimits {
    /// A leader transfers leadership if a write takes this long.
    pub transfer: Duration,
    /// The node exits if a write takes this long.
    pub exit: Duration,
    /// A leader stops serving after this time without an acknowledgement from a quorum.
    pub quorum: Duration,
}

impl HealthLimits {
    /// Derives the thresholds from the configured timings.
    pub fn from_timings(timings: &Timings) -> Self {
        Self {
            transfer: Duration::from_millis(timings.fsync_transfer_ms),
            exit: Duration::from_millis(timings.fsync_exit_ms),
            // The leader's lease. Once it expires, another node may be the leader, and Raft accepts
            // no more entries on this one.
            quorum: Duration::from_millis(timings.election_timeout_max_ms),
        }
    }

    /// Returns the time between two checks.
    pub fn tick(&self) -> Duration {
        (self.transfer / 5).clamp(Duration::from_millis(1), TICK_MAX)
    }
}

/// The input of one health check.
#[derive(Debug, Clone, Copy, Default)]
pub struct HealthSample {
    /// This node leads, according to its own view.
    pub is_leader: bool,
    /// This node is the only voter, so no other node can take over.
    pub is_sole_voter: bool,
    /// The disk is full or nearly full.
    pub disk_full: bool,
    /// The start time of the pending write, if any.
    pub writing_since: Option<Instant>,
    /// When a quorum last acknowledged this leader.
    pub acked_at: Option<Instant>,
}

/// The action that the node must take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthAction {
    /// Transfer leadership, because the disk is slow or stuck.
    Transfer {
        /// How long the write has been pending, without process pauses.
        stalled: Duration,
    },
    /// Transfer leadership before a write fails, because the disk is full.
    TransferDiskFull,
    /// Force the process to exit, because the disk is stuck.
    Exit {
        /// How long the write has been pending, without process pauses.
        stalled: Duration,
    },
}

/// The state machine that turns health samples into a condition and actions.
#[derive(Debug, Clone)]
pub struct HealthRules {
    limits: HealthLimits,
    checked: Option<Instant>,
    /// The pending write's start time and its observed duration.
    write: Option<(Instant, Duration)>,
    /// When this leader last had a quorum: at its election, or at the newest acknowledgement.
    quorum_at: Option<Instant>,
    last_transfer: Option<Instant>,
}

impl HealthRules {
    /// Creates the state machine for a healthy node.
    pub fn new(limits: HealthLimits) -> Self {
        Self { limits, checked: None, write: None, quorum_at: None, last_transfer: None }
    }

    /// Returns the node's condition and what to do. Call this every [`HealthLimits::tick`].
    pub fn evaluate(
        &mut self,
        now: Instant,
        sample: &HealthSample,
    ) -> (NodeCondition, Option<HealthAction>) {
        let stalled = self.write_stall(now, sample.writing_since);
        let unacked = self.time_without_quorum(now, sample);
        let limits = self.limits;
        let condition = if stalled >= limits.transfer * 2 {
            NodeCondition::StuckDisk
        } else if unacked > limits.quorum {
            NodeCondition::NoQuorum
        } else if sample.disk_full {
            NodeCondition::FullDisk
        } else if stalled >= limits.transfer {
            NodeCondition::SlowDisk
        } else {
            NodeCondition::Healthy
        };
        if stalled >= limits.exit {
            return (condition, Some(HealthAction::Exit { stalled }));
        }
        if stalled < limits.transfer && !sample.disk_full {
            self.last_transfer = None;
            return (condition, None);
        }
        let is_recent = self.last_transfer.is_some_and(|at| now - at < TRANSFER_RETRY_INTERVAL);
        if !sample.is_leader || sample.is_sole_voter || is_recent {
            return (condition, None);
        }
        self.last_transfer = Some(now);
        if stalled < limits.transfer {
            return (condition, Some(HealthAction::TransferDiskFull));
        }
        (condition, Some(HealthAction::Transfer { stalled }))
    }

    /// Returns how long the current write has been pending, excluding process pauses.
    fn write_stall(&mut self, now: Instant, since: Option<Instant>) -> Duration {
        let tick = self.limits.tick();
        let ran = self.checked.map_or(tick, |checked| now - checked).min(tick * LATE_TICKS);
        self.checked = Some(now);
        self.write = since.map(|since| match self.write {
            Some((known, stalled)) if known == since => (since, stalled + ran),
            _ => (since, (now - since).min(ran)),
        });
        self.write.map_or(Duration::ZERO, |(_, stalled)| stalled)
    }

    /// Returns how long this leader has been without a quorum.
    fn time_without_quorum(&mut self, now: Instant, sample: &HealthSample) -> Duration {
        if !sample.is_leader || sample.is_sole_voter {
            self.quorum_at = None;
            return Duration::ZERO;
        }
        // A new leader has one full lease to get its first acknowledgement.
        let quorum_at = self.quorum_at.get_or_insert(now);
        // A leader that steps down loses `acked_at` before its view shows the new role.
        if let Some(acked_at) = sample.acked_at {
            *quorum_at = acked_at.max(*quorum_at);
        }
        now - *quorum_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LIMITS: HealthLimits = HealthLimits {
        transfer: Duration::from_millis(500),
        exit: Duration::from_millis(5000),
        quorum: Duration::from_millis(2000),
    };

    fn at(ms: u64) -> Instant {
        // All tests share one origin, because an `Instant` has no zero.
        static ORIGIN: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
        *ORIGIN.get_or_init(stegcluster_platform::clock::now) + Duration::from_millis(ms)
    }

    fn leader(writing_since: Option<u64>, acked: u64) -> HealthSample {
        HealthSample {
            is_leader: true,
            writing_since: writing_since.map(at),
            acked_at: Some(at(acked)),
            ..HealthSample::default()
        }
    }

    type Timeline = (Vec<(u64, NodeCondition)>, Vec<(u64, HealthAction)>);

    /// Evaluates the rules from `from` to `to` (in ms). Returns the condition changes and the
    /// actions, with their times.
    fn run(
        rules: &mut HealthRules,
        from: u64,
        to: u64,
        sample: impl Fn(u64) -> HealthSample,
    ) -> Timeline {
        let (mut conditions, mut actions) = (Vec::new(), Vec::new());
        for ms in (from..=to).step_by(50) {
            let (condition, action) = rules.evaluate(at(ms), &sample(ms));
            if conditions.last().is_none_or(|(_, last)| *last != condition) {
                conditions.push((ms, condition));
            }
            actions.extend(action.map(|action| (ms, action)));
        }
        (conditions, actions)
    }

    #[test]
    fn leader_with_stuck_disk_retries_transfer_then_exits() {
        use NodeCondition::*;
        let mut rules = HealthRules::new(LIMITS);
        let (conditions, actions) =
            run(&mut rules, 0, 5100, |ms| leader(if ms >= 100 { Some(100) } else { None }, ms));
        assert_eq!(conditions, [(0, Healthy), (600, SlowDisk), (1100, StuckDisk)]);
        let when: Vec<u64> = actions.iter().map(|(ms, _)| *ms).collect();
        assert_eq!(when, [600, 2600, 4600, 5100], "{actions:?}");
        assert!(matches!(actions[0].1, HealthAction::Transfer { .. }));
        assert_eq!(actions[3].1, HealthAction::Exit { stalled: Duration::from_millis(5000) });
    }

    #[test]
    fn full_disk_triggers_transfer_only_on_the_leader() {
        use NodeCondition::*;
        let mut rules = HealthRules::new(LIMITS);
        let disk_full =
            |ms| HealthSample { disk_full: (100..3000).contains(&ms), ..leader(None, ms) };
        let (conditions, actions) = run(&mut rules, 0, 4000, disk_full);
        assert_eq!(conditions, [(0, Healthy), (100, FullDisk), (3000, Healthy)]);
        assert_eq!(
            actions,
            [(100, HealthAction::TransferDiskFull), (2100, HealthAction::TransferDiskFull)]
        );
        let follower = HealthSample { disk_full: true, ..HealthSample::default() };
        assert_eq!(HealthRules::new(LIMITS).evaluate(at(0), &follower), (FullDisk, None));
    }

    #[test]
    fn slow_writes_below_the_limit_are_not_a_stall() {
        let mut rules = HealthRules::new(LIMITS);
        // Each write takes 450 ms, and the next one begins immediately.
        let (conditions, actions) =
            run(&mut rules, 0, 20_000, |ms| leader(Some(ms / 450 * 450), ms));
        assert_eq!((conditions, actions), (vec![(0, NodeCondition::Healthy)], vec![]));
    }

    #[test]
    fn follower_and_sole_voter_exit_without_transfer() {
        for sample in [
            HealthSample { writing_since: Some(at(0)), ..HealthSample::default() },
            HealthSample { is_sole_voter: true, ..leader(Some(0), 0) },
        ] {
            let mut rules = HealthRules::new(LIMITS);
            let (_, actions) = run(&mut rules, 0, 5000, |_| sample);
            assert!(matches!(actions[..], [(_, HealthAction::Exit { .. })]), "{actions:?}");
        }
    }

    #[test]
    fn process_pause_is_not_a_disk_stall() {
        let mut rules = HealthRules::new(LIMITS);
        assert_eq!(rules.evaluate(at(0), &leader(Some(0), 0)), (NodeCondition::Healthy, None));
        // The process is stopped for a minute during a write. The write ends afterwards.
        let (condition, action) = rules.evaluate(at(60_000), &leader(Some(0), 60_000));
        assert_eq!((condition, action), (NodeCondition::Healthy, None));
        assert_eq!(
            rules.evaluate(at(60_050), &leader(None, 60_050)),
            (NodeCondition::Healthy, None)
        );
    }

    #[test]
    fn leader_reports_no_quorum_while_its_lease_is_expired() {
        use NodeCondition::*;
        let mut rules = HealthRules::new(LIMITS);
        let acked = |ms: u64| if (1000..6000).contains(&ms) { 1000 } else { ms };
        let (conditions, actions) = run(&mut rules, 0, 7000, |ms| leader(None, acked(ms)));
        assert_eq!(conditions, [(0, Healthy), (3050, NoQuorum), (6000, Healthy)]);
        assert_eq!(actions, []);
    }

    #[test]
    fn leader_that_steps_down_keeps_its_lease() {
        let mut rules = HealthRules::new(LIMITS);
        run(&mut rules, 0, 5000, |ms| leader(None, ms));
        let stepping_down = HealthSample { is_leader: true, ..HealthSample::default() };
        let (conditions, _) = run(&mut rules, 5050, 8000, |_| stepping_down);
        assert_eq!(conditions, [(5050, NodeCondition::Healthy), (7050, NodeCondition::NoQuorum)]);
    }

    #[test]
    fn new_leader_gets_a_full_lease_and_sole_voter_needs_none() {
        let mut rules = HealthRules::new(LIMITS);
        let never = HealthSample { is_leader: true, ..HealthSample::default() };
        let (conditions, _) = run(&mut rules, 10_000, 13_000, |_| never);
        assert_eq!(
            conditions,
            [(10_000, NodeCondition::Healthy), (12_050, NodeCondition::NoQuorum)]
        );
        // After a re-election, the acknowledgement from the earlier term is ignored.
        rules.evaluate(at(13_050), &HealthSample::default());
        assert_eq!(rules.evaluate(at(13_100), &leader(None, 0)).0, NodeCondition::Healthy);
        let sole_voter = HealthSample { is_sole_voter: true, ..never };
        assert_eq!(rules.evaluate(at(90_000), &sole_voter).0, NodeCondition::Healthy);
    }

    #[test]
    fn condition_change_is_reported_once() {
        let health = Health::default();
        assert_eq!(health.set(NodeCondition::SlowDisk), Some(NodeCondition::Healthy));
        assert_eq!(health.set(NodeCondition::SlowDisk), None);
        assert_eq!(health.condition(), NodeCondition::SlowDisk);
    }

    #[test]
    fn failed_or_corrupt_disk_is_permanent() {
        for last in [NodeCondition::FailedDisk, NodeCondition::CorruptDisk] {
            let health = Health::default();
            assert_eq!(health.set(last), Some(NodeCondition::Healthy));
            assert_eq!((health.set(NodeCondition::Healthy), health.condition()), (None, last));
        }
    }

    proptest! {
        #![proptest_config(stegcluster_fixtures::proptest_config!())]

        /// No action fires before the write has reached its limit, even if the checks are late.
        #[test]
        fn no_action_before_its_limit(
            gaps in proptest::collection::vec((0_u64..3000, any::<bool>()), 1..200)
        ) {
            let mut rules = HealthRules::new(LIMITS);
            let (mut now, mut since) = (0, 0);
            for (gap, ended) in gaps {
                now += gap;
                if ended {
                    since = now;
                }
                let (_, action) = rules.evaluate(at(now), &leader(Some(since), now));
                let age = Duration::from_millis(now - since);
                match action {
                    Some(HealthAction::Transfer { stalled }) => {
                        prop_assert!(stalled >= LIMITS.transfer && age >= stalled);
                    }
                    Some(HealthAction::TransferDiskFull) => prop_assert!(false, "disk is not full"),
                    Some(HealthAction::Exit { stalled }) => {
                        prop_assert!(stalled >= LIMITS.exit && age >= stalled);
                    }
                    None => {}
                }
            }
        }
    }
}
