//! Derives failover timings from the responses of the surviving nodes. Does no I/O; callers supply
//! the timestamps.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use stegcluster_api::cluster::{ClusterStatus, LeaderState, Role};
use stegcluster_api::ident::Term;
use stegcluster_platform::clock::Instant;

use super::history::longest_gap;
use super::target::FaultTime;
use crate::client::{StopSignal, shows_new_leader};

/// The leader before the fault.
#[derive(Debug, Clone)]
pub(super) struct OldLeader {
    pub name: String,
    pub term: Term,
}

/// Collects [`Observations`] from all probe threads during one fault.
pub(super) struct FailoverObserver<'a> {
    old: &'a OldLeader,
    state: Mutex<Observations>,
    complete: StopSignal,
}

impl<'a> FailoverObserver<'a> {
    pub fn new(old: &'a OldLeader, survivors: usize) -> Self {
        let state = Observations { converged_at: vec![None; survivors], ..Observations::default() };
        Self { old, state: Mutex::new(state), complete: StopSignal::new() }
    }

    /// Returns a signal that is triggered when the failover is complete: all survivors show the new
    /// leader, and a write that was sent after the election is acknowledged.
    pub fn complete(&self) -> &StopSignal {
        &self.complete
    }

    /// Starts observing; call this just before the fault. Statuses requested before `now` are
    /// ignored.
    pub fn start(&self, now: Instant) {
        self.update(|state| state.since = Some(now));
    }

    pub fn record_fault(&self, timing: FaultTime) {
        self.update(|state| state.timing = Some(timing));
    }

    pub fn has_fault(&self) -> bool {
        self.lock().timing.is_some()
    }

    /// Processes the `status` of a survivor, which was requested at `sent` and arrived at `at`.
    pub fn record_status(&self, index: usize, sent: Instant, at: Instant, status: &ClusterStatus) {
        self.update(|state| {
            if state.since.is_some_and(|since| sent >= since) {
                state.observe(self.old, index, at, status);
            }
        });
    }

    /// Records the send and acknowledgement times of a write.
    pub fn record_ack(&self, sent: Instant, at: Instant) {
        self.update(|state| state.acks.push((sent, at)));
    }

    pub fn finish(self) -> Observations {
        self.state.into_inner()
    }

    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.state.lock()
    }

    fn update(&self, write: impl FnOnce(&mut Observations)) {
        let complete = {
            let mut state = self.lock();
            write(&mut state);
            state.is_complete()
        };
        if complete {
            self.complete.trigger();
        }
    }
}

/// What the surviving nodes reported during one fault, and when each event was first observed.
#[derive(Debug, Default)]
pub(super) struct Observations {
    since: Option<Instant>,
    timing: Option<FaultTime>,
    /// When a survivor first suspected that the old leader is dead, or no longer followed it.
    pub detected: Option<Instant>,
    pub elected: Option<Instant>,
    /// The newest leader, with its term.
    leader: Option<(u64, String)>,
    /// The highest term that a survivor reported.
    pub term: u64,
    /// When each surviving node first reported `leader` and no other leader.
    converged_at: Vec<Option<Instant>>,
    /// For each acknowledged write: when it was sent, and when it was acknowledged.
    acks: Vec<(Instant, Instant)>,
}

impl Observations {
    fn observe(&mut self, old: &OldLeader, index: usize, at: Instant, status: &ClusterStatus) {
        self.term = self.term.max(status.term);
        let elected = shows_new_leader(status, &old.name, old.term);
        if self.detected.is_none() && (elected || suspects(status, &old.name)) {
            self.detected = Some(at);
        }
        if !elected {
            return;
        }
        self.elected.get_or_insert(at);
        let known_term = self.leader.as_ref().map_or(0, |(term, _)| *term);
        if status.term > known_term {
            let name = status.leader_id.as_ref().map(ToString::to_string);
            self.leader = name.map(|name| (status.term, name));
            self.converged_at.fill(None);
        }
        if let Some((term, leader)) = &self.leader
            && *term == status.term
            && is_sole_leader(status, leader)
        {
            self.converged_at[index].get_or_insert(at);
        }
    }

    pub fn new_leader(&self) -> Option<&str> {
        self.leader.as_ref().map(|(_, name)| name.as_str())
    }

    /// Returns the time from which the fault was certainly in effect. If the drill noticed the fault
    /// only when the node was back, the election is the earlier proof.
    pub fn effective(&self) -> Option<Instant> {
        let effective = self.timing?.effective;
        Some(self.elected.map_or(effective, |elected| elected.min(effective)))
    }

    /// Returns the time of the first acknowledgement for a write that was sent after the fault.
    pub fn first_commit(&self) -> Option<Instant> {
        let effective = self.effective()?;
        self.acks.iter().filter(|(sent, _)| *sent >= effective).map(|(_, at)| *at).min()
    }

    /// Returns the time from which all survivors showed the new leader as the only leader.
    pub fn converged(&self) -> Option<Instant> {
        self.converged_at.iter().copied().collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    fn is_complete(&self) -> bool {
        let (Some(elected), Some(_), Some(_)) =
            (self.elected, self.first_commit(), self.converged())
        else {
            return false;
        };
        // Recovery also requires an acknowledged write that was sent after the election.
        self.acks.iter().any(|(sent, _)| *sent >= elected)
    }

    /// Returns the longest time between two acknowledged writes, counted from the last one before
    /// the fault.
    pub fn longest_gap(&self) -> Option<Duration> {
        longest_gap(self.acks.iter().map(|(_, acked)| *acked).collect(), self.timing?.at)
    }
}

/// Returns true if `status` shows `leader` as the only leader.
fn is_sole_leader(status: &ClusterStatus, leader: &str) -> bool {
    let is_leader = |node: &&stegcluster_api::cluster::NodeStatus| node.role == Role::Leader;
    let mut leaders = status.nodes.iter().filter(is_leader).map(|node| node.id.as_str());
    leaders.next() == Some(leader) && leaders.next().is_none()
}

/// Returns true if the node that sent `status` suspects `old_leader` or no longer follows it.
fn suspects(status: &ClusterStatus, old_leader: &str) -> bool {
    if status.leader_id.as_ref().is_none_or(|leader| leader.as_str() != old_leader) {
        return true;
    }
    status.own().and_then(|own| own.detector).is_some_and(LeaderState::is_suspect)
}

#[cfg(test)]
mod tests {
    use stegcluster_api::cluster::NodeStatus;
    use stegcluster_platform::clock;

    use super::*;

    fn status(
        leader: Option<&str>,
        term: u64,
        detector: Option<LeaderState>,
        roles: &[(&str, Role)],
    ) -> ClusterStatus {
        let node = |(name, role): &(&str, Role)| {
            let mut node = NodeStatus::unknown(name.parse().unwrap(), "", "");
            (node.detector, node.role) = (detector, *role);
            node
        };
        ClusterStatus {
            node: "n2".parse().ok(),
            leader_id: leader.and_then(|leader| leader.parse().ok()),
            term,
            nodes: roles.iter().map(node).collect(),
            ..ClusterStatus::default()
        }
    }

    struct Fixture {
        state: Observations,
        old: OldLeader,
        start: Instant,
    }

    impl Fixture {
        /// The fault happens at 10 ms.
        fn new() -> Self {
            let start = clock::now();
            let at = start + Duration::from_millis(10);
            let timing = Some(FaultTime { at, effective: at + Duration::from_millis(1) });
            let state =
                Observations { timing, converged_at: vec![None; 2], ..Observations::default() };
            Self { state, old: OldLeader { name: "n1".into(), term: Term(3) }, start }
        }

        fn at(&self, ms: u64) -> Instant {
            self.start + Duration::from_millis(ms)
        }

        fn observe(&mut self, index: usize, ms: u64, status: &ClusterStatus) {
            let at = self.at(ms);
            self.state.observe(&self.old, index, at, status);
        }

        fn ack(&mut self, sent: u64, ack: u64) {
            self.state.acks.push((self.at(sent), self.at(ack)));
        }
    }

    const FOLLOWER: (&str, Role) = ("n2", Role::Follower);

    #[test]
    fn fault_that_is_noticed_late_does_not_lengthen_the_failover() {
        let mut test = Fixture::new();
        test.state.timing = Some(FaultTime { at: test.at(10), effective: test.at(1000) });
        test.observe(0, 100, &status(Some("n2"), 4, None, &[("n2", Role::Leader)]));
        test.ack(12, 14);
        test.ack(101, 105);
        test.ack(1001, 1005);
        assert_eq!(test.state.first_commit(), Some(test.at(105)));
    }

    #[test]
    fn live_leader_is_neither_detected_nor_replaced() {
        let mut test = Fixture::new();
        test.observe(0, 11, &status(Some("n1"), 3, Some(LeaderState::Alive), &[FOLLOWER]));
        assert_eq!((test.state.detected, test.state.elected), (None, None));
        test.observe(0, 17, &status(Some("n1"), 3, Some(LeaderState::Crashed), &[FOLLOWER]));
        test.observe(0, 19, &status(None, 4, None, &[FOLLOWER]));
        assert_eq!((test.state.detected, test.state.elected), (Some(test.at(17)), None));
        test.observe(
            0,
            30,
            &status(Some("n2"), 4, Some(LeaderState::Alive), &[("n2", Role::Leader)]),
        );
        test.observe(
            0,
            40,
            &status(Some("n2"), 4, Some(LeaderState::Alive), &[("n2", Role::Leader)]),
        );
        assert_eq!(test.state.elected, Some(test.at(30)));
        assert_eq!(test.state.new_leader(), Some("n2"));
        assert!(!test.state.is_complete());
    }

    #[test]
    fn converges_once_every_survivor_reports_the_new_leader() {
        let mut test = Fixture::new();
        let fresh = status(Some("n2"), 4, None, &[("n1", Role::Unknown), ("n2", Role::Leader)]);
        let stale = status(Some("n2"), 4, None, &[("n1", Role::Leader), ("n2", Role::Leader)]);
        test.observe(0, 20, &fresh);
        test.observe(1, 22, &stale);
        assert_eq!(test.state.converged(), None);
        test.observe(1, 30, &fresh);
        test.observe(0, 35, &fresh);
        assert_eq!(test.state.converged(), Some(test.at(30)));
        // After another election, the survivors must converge again on the newer leader.
        let later = status(Some("n3"), 5, None, &[("n3", Role::Leader)]);
        test.observe(0, 40, &later);
        assert_eq!(test.state.converged(), None);
        test.observe(1, 41, &fresh);
        assert_eq!(test.state.converged(), None, "term 4 is over");
        test.observe(1, 50, &later);
        assert_eq!(test.state.converged(), Some(test.at(50)));
        assert_eq!(test.state.new_leader(), Some("n3"));
    }

    #[test]
    fn first_commit_is_a_write_sent_after_the_fault() {
        let mut test = Fixture::new();
        test.ack(4, 5);
        test.ack(8, 9);
        assert_eq!(test.state.longest_gap(), None);
        // This write was sent before the fault, so the old leader may have helped to commit it.
        test.ack(9, 21);
        assert_eq!(test.state.first_commit(), None);
        test.ack(15, 24);
        test.ack(12, 23);
        assert_eq!(test.state.first_commit(), Some(test.at(23)));
        assert_eq!(test.state.longest_gap(), Some(Duration::from_millis(12)));
        let fresh = status(Some("n2"), 4, None, &[("n2", Role::Leader)]);
        test.observe(0, 20, &fresh);
        test.observe(1, 20, &fresh);
        assert!(!test.state.is_complete(), "nothing was sent since the election");
        test.ack(20, 26);
        assert!(test.state.is_complete());
    }
}
