//! Collects the answers of the surviving nodes after a fault, and calculates the times of the
//! failover. This module does no I/O, and its callers pass the time.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::history::longest_gap;
use super::target::Timing;
use crate::api::cluster::{ClusterStatus, LeaderState, Role};
use crate::clock::Instant;
use crate::ident::Term;
use crate::tools::client::{Stop, shows_new_leader};

/// The leader before the fault.
#[derive(Debug, Clone)]
pub(super) struct Old {
    pub leader: String,
    pub term: Term,
}

/// Shared by all threads that watch one fault.
pub(super) struct Board<'a> {
    old: &'a Old,
    notes: Mutex<Seen>,
    complete: Stop,
}

impl<'a> Board<'a> {
    pub fn new(old: &'a Old, survivors: usize) -> Self {
        let notes = Seen { right: vec![None; survivors], ..Seen::default() };
        Self { old, notes: Mutex::new(notes), complete: Stop::new() }
    }

    /// Returns a signal that trips when the failover is complete: all survivors show the new
    /// leader, and a write that was sent after the election is acknowledged.
    pub fn complete(&self) -> &Stop {
        &self.complete
    }

    /// Call this just before the fault. Statuses that were requested before `now` are ignored,
    /// because they cannot show the fault.
    pub fn begin(&self, now: Instant) {
        self.note(|notes| notes.since = Some(now));
    }

    pub fn happened(&self, timing: Timing) {
        self.note(|notes| notes.timing = Some(timing));
    }

    pub fn has_happened(&self) -> bool {
        self.notes().timing.is_some()
    }

    /// Processes the `status` of a survivor, which was requested at `asked` and arrived at `at`.
    pub fn said(&self, number: usize, asked: Instant, at: Instant, status: &ClusterStatus) {
        self.note(|notes| {
            if notes.since.is_some_and(|since| asked >= since) {
                notes.take_in(self.old, number, at, status);
            }
        });
    }

    /// Notes a write that was sent at `offered` and acknowledged at `at`.
    pub fn acked(&self, offered: Instant, at: Instant) {
        self.note(|notes| notes.acks.push((offered, at)));
    }

    pub fn seen(self) -> Seen {
        self.notes.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    fn notes(&self) -> MutexGuard<'_, Seen> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, write: impl FnOnce(&mut Seen)) {
        let complete = {
            let mut notes = self.notes();
            write(&mut notes);
            notes.is_complete()
        };
        if complete {
            self.complete.trip();
        }
    }
}

/// The observations at the survivors during one fault. Each time says when something was first
/// seen.
#[derive(Debug, Default)]
pub(super) struct Seen {
    since: Option<Instant>,
    timing: Option<Timing>,
    /// When a survivor first suspected that the old leader is dead, or no longer followed it.
    pub detected: Option<Instant>,
    pub elected: Option<Instant>,
    /// The newest leader, with its term.
    leader: Option<(u64, String)>,
    /// The highest term that a survivor reported.
    pub term: u64,
    /// For each survivor: when it first showed the newest leader as the only leader.
    right: Vec<Option<Instant>>,
    /// For each acknowledged write: when it was sent, and when it was acknowledged.
    acks: Vec<(Instant, Instant)>,
}

impl Seen {
    fn take_in(&mut self, old: &Old, number: usize, at: Instant, status: &ClusterStatus) {
        self.term = self.term.max(status.term);
        let elected = shows_new_leader(status, &old.leader, old.term);
        if self.detected.is_none() && (elected || holds_dead(status, &old.leader)) {
            self.detected = Some(at);
        }
        if !elected {
            return;
        }
        self.elected.get_or_insert(at);
        let known = self.leader.as_ref().map_or(0, |(term, _)| *term);
        if status.term > known {
            let name = status.leader_id.as_ref().map(ToString::to_string);
            self.leader = name.map(|name| (status.term, name));
            self.right.fill(None);
        }
        if let Some((term, leader)) = &self.leader
            && *term == status.term
            && calls_only(status, leader)
        {
            self.right[number].get_or_insert(at);
        }
    }

    pub fn new_leader(&self) -> Option<&str> {
        self.leader.as_ref().map(|(_, name)| name.as_str())
    }

    /// Returns the time of the first acknowledgement for a write that was sent after the fault.
    pub fn first_commit(&self) -> Option<Instant> {
        let effective = self.timing?.effective;
        self.acks.iter().filter(|(offered, _)| *offered >= effective).map(|(_, at)| *at).min()
    }

    /// Returns the time from which all survivors showed the new leader as the only leader.
    pub fn viewed(&self) -> Option<Instant> {
        self.right.iter().copied().collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    fn is_complete(&self) -> bool {
        let (Some(elected), Some(_), Some(_)) = (self.elected, self.first_commit(), self.viewed())
        else {
            return false;
        };
        // The gap is over only when a write that began after the election is acknowledged.
        self.acks.iter().any(|(offered, _)| *offered >= elected)
    }

    /// Returns the longest time between two acknowledged writes, counted from the last one before
    /// the fault.
    pub fn longest_gap(&self) -> Option<Duration> {
        longest_gap(self.acks.iter().map(|(_, acked)| *acked).collect(), self.timing?.at)
    }
}

/// Returns true if `status` shows `leader` as the only leader.
fn calls_only(status: &ClusterStatus, leader: &str) -> bool {
    let leads = |node: &&crate::api::cluster::NodeStatus| node.role == Role::Leader;
    let mut leaders = status.nodes.iter().filter(leads).map(|node| node.id.as_str());
    leaders.next() == Some(leader) && leaders.next().is_none()
}

/// Returns true if the node that sent `status` no longer relies on the old leader: it follows
/// another node or none, or its detector suspects that the old leader is dead.
fn holds_dead(status: &ClusterStatus, old_leader: &str) -> bool {
    if status.leader_id.as_ref().is_none_or(|leader| leader.as_str() != old_leader) {
        return true;
    }
    status.own().and_then(|own| own.detector).is_some_and(LeaderState::is_doubtful)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::cluster::NodeStatus;
    use crate::clock;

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

    struct Scene {
        notes: Seen,
        old: Old,
        start: Instant,
    }

    impl Scene {
        /// The fault happens at 10 ms.
        fn new() -> Self {
            let start = clock::now();
            let at = start + Duration::from_millis(10);
            let timing = Some(Timing { at, effective: at + Duration::from_millis(1) });
            let notes = Seen { timing, right: vec![None; 2], ..Seen::default() };
            Self { notes, old: Old { leader: "n1".into(), term: Term(3) }, start }
        }

        fn at(&self, ms: u64) -> Instant {
            self.start + Duration::from_millis(ms)
        }

        fn said(&mut self, number: usize, ms: u64, status: &ClusterStatus) {
            let at = self.at(ms);
            self.notes.take_in(&self.old, number, at, status);
        }

        fn acked(&mut self, offered: u64, acked: u64) {
            self.notes.acks.push((self.at(offered), self.at(acked)));
        }
    }

    const FOLLOWS: (&str, Role) = ("n2", Role::Follower);

    #[test]
    fn live_leader_is_neither_detected_nor_replaced() {
        let mut scene = Scene::new();
        scene.said(0, 11, &status(Some("n1"), 3, Some(LeaderState::Alive), &[FOLLOWS]));
        assert_eq!((scene.notes.detected, scene.notes.elected), (None, None));
        scene.said(0, 17, &status(Some("n1"), 3, Some(LeaderState::Crashed), &[FOLLOWS]));
        scene.said(0, 19, &status(None, 4, None, &[FOLLOWS]));
        assert_eq!((scene.notes.detected, scene.notes.elected), (Some(scene.at(17)), None));
        scene.said(
            0,
            30,
            &status(Some("n2"), 4, Some(LeaderState::Alive), &[("n2", Role::Leader)]),
        );
        scene.said(
            0,
            40,
            &status(Some("n2"), 4, Some(LeaderState::Alive), &[("n2", Role::Leader)]),
        );
        assert_eq!(scene.notes.elected, Some(scene.at(30)));
        assert_eq!(scene.notes.new_leader(), Some("n2"));
        assert!(!scene.notes.is_complete());
    }

    #[test]
    fn view_is_right_once_every_survivor_names_only_the_new_leader() {
        let mut scene = Scene::new();
        let right = status(Some("n2"), 4, None, &[("n1", Role::Unknown), ("n2", Role::Leader)]);
        let wrong = status(Some("n2"), 4, None, &[("n1", Role::Leader), ("n2", Role::Leader)]);
        scene.said(0, 20, &right);
        scene.said(1, 22, &wrong);
        assert_eq!(scene.notes.viewed(), None);
        scene.said(1, 30, &right);
        scene.said(0, 35, &right);
        assert_eq!(scene.notes.viewed(), Some(scene.at(30)));
        // A later election makes all earlier views outdated.
        let later = status(Some("n3"), 5, None, &[("n3", Role::Leader)]);
        scene.said(0, 40, &later);
        assert_eq!(scene.notes.viewed(), None);
        scene.said(1, 41, &right);
        assert_eq!(scene.notes.viewed(), None, "term 4 is over");
        scene.said(1, 50, &later);
        assert_eq!(scene.notes.viewed(), Some(scene.at(50)));
        assert_eq!(scene.notes.new_leader(), Some("n3"));
    }

    #[test]
    fn first_commit_is_a_write_offered_after_the_fault() {
        let mut scene = Scene::new();
        scene.acked(4, 5);
        scene.acked(8, 9);
        assert_eq!(scene.notes.longest_gap(), None);
        // This write was offered before the fault, so the old leader may have helped to commit it.
        scene.acked(9, 21);
        assert_eq!(scene.notes.first_commit(), None);
        scene.acked(15, 24);
        scene.acked(12, 23);
        assert_eq!(scene.notes.first_commit(), Some(scene.at(23)));
        assert_eq!(scene.notes.longest_gap(), Some(Duration::from_millis(12)));
        let right = status(Some("n2"), 4, None, &[("n2", Role::Leader)]);
        scene.said(0, 20, &right);
        scene.said(1, 20, &right);
        assert!(!scene.notes.is_complete(), "nothing was offered since the election");
        scene.acked(20, 26);
        assert!(scene.notes.is_complete());
    }
}
