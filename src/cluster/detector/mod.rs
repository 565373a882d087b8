//! The failure detector: detects a dead leader faster than Raft's election timer. Begin with
//! `rules`, the state machine without I/O. `health` evaluates this node's own health.
//! `timeouts` adapts the detector to the network.
//!
//! It detects two kinds of failure. If the leader crashes, its connections close and new ones are
//! refused. If it hangs or is partitioned, probes time out. Raft's election timer covers all other
//! failures.
//!
//! The input is the [`LeaderView`]. The output is an [`ElectionRequest`], once a quorum has lost
//! the leader. [`Suspicion`] is the local result, which the vote handler also reads. This
//! module does not depend on Raft.

mod driver;
pub mod health;
mod rules;
mod scheduler_lag;
mod suspicion_poll;
mod timeouts;
mod timer;

use std::sync::Arc;
use std::time::Duration;

pub use driver::run;
use parking_lot::Mutex;
use stegcluster_api::cluster::LeaderState;
use stegcluster_api::ident::{NodeName, RaftId, Term};
use stegcluster_config::Timings;
use stegcluster_platform::clock;
pub use suspicion_poll::mount;
pub use timeouts::Timeouts;
use tokio::sync::{mpsc, watch};

pub use self::rules::FailureKind;
use crate::observe::events::EventBus;
use crate::observe::metrics::Metrics;
use crate::peer::link::Links;
use crate::view::LeaderView;

/// A request to start an election, because a quorum has lost `leader`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ElectionRequest {
    /// The leader that is considered dead.
    pub leader: RaftId,
    /// That leader's name, for the log.
    pub leader_name: NodeName,
    /// The dead leader's term, not that of the new election.
    pub term: Term,
    /// Why this node's own detector considers it dead.
    pub cause: FailureKind,
}

/// Remembers when Raft last received a message from a leader. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct LastContact {
    last: Arc<Mutex<Option<LeaderContact>>>,
}

/// A message from a leader.
#[derive(Debug, Clone, Copy)]
struct LeaderContact {
    leader: RaftId,
    term: Term,
    at: clock::Instant,
}

impl LastContact {
    /// Records a message from `leader` in `term`.
    pub fn record(&self, leader: RaftId, term: Term) {
        let mut last = self.last.lock();
        *last = Some(LeaderContact { leader, term, at: clock::now() });
    }

    /// Returns when the last message arrived, if it came from `leader` in `term`.
    pub fn get(&self, leader: RaftId, term: Term) -> Option<clock::Instant> {
        let last = self.last.lock();
        last.filter(|last| last.leader == leader && last.term == term).map(|last| last.at)
    }

    /// Returns the time since the last message from any leader.
    pub fn age(&self) -> Option<Duration> {
        let last = self.last.lock();
        last.map(|last| last.at.elapsed())
    }
}

/// The leader's liveness according to the local failure detector.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Liveness {
    /// There is no known leader, or this node is the leader.
    #[default]
    NoLeader,
    /// The detector has no sign that the leader has failed.
    Alive,
    /// The leader's keepalive stream closed or a probe timed out, but there are too few failures to
    /// declare the leader dead.
    Suspected,
    /// Like `Suspected`, and several connections to the leader were reset, as in a crash.
    Disconnected,
    /// Too many consecutive connections were refused, too many probes timed out, or it has
    /// restarted.
    Dead(FailureKind),
}

impl Liveness {
    /// Returns true while the detector is finding out whether the leader is dead.
    pub fn is_in_doubt(self) -> bool {
        matches!(self, Self::Suspected | Self::Disconnected)
    }
}

impl From<Liveness> for LeaderState {
    fn from(liveness: Liveness) -> Self {
        match liveness {
            Liveness::NoLeader => Self::None,
            Liveness::Alive => Self::Alive,
            Liveness::Suspected | Liveness::Disconnected => Self::Suspected,
            Liveness::Dead(FailureKind::Crashed | FailureKind::Restarted) => Self::Crashed,
            Liveness::Dead(FailureKind::Silent) => Self::Silent,
        }
    }
}

/// The [`Liveness`] of one leader in one term.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaderLiveness {
    leader: RaftId,
    term: Term,
    liveness: Liveness,
}

impl LeaderLiveness {
    fn is_dead(&self, leader: RaftId, term: Term) -> bool {
        self.leader == leader && self.term == term && matches!(self.liveness, Liveness::Dead(_))
    }
}

/// The output of the local failure detector, independent of other nodes. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Suspicion {
    state: watch::Sender<LeaderLiveness>,
}

impl Suspicion {
    /// Returns true if the local detector has declared `leader` dead in `term`.
    pub fn is_dead(&self, leader: RaftId, term: Term) -> bool {
        self.state.borrow().is_dead(leader, term)
    }

    /// Returns the liveness of the current leader.
    pub fn liveness(&self) -> Liveness {
        self.state.borrow().liveness
    }

    /// Returns the leader that this node considers dead now, unless its node runs again.
    pub fn dead_leader(&self) -> Option<RaftId> {
        let state = *self.state.borrow();
        match state.liveness {
            Liveness::Dead(FailureKind::Crashed | FailureKind::Silent) => Some(state.leader),
            _ => None,
        }
    }

    /// Subscribes to changes of the leader's liveness.
    pub fn subscribe(&self) -> watch::Receiver<LeaderLiveness> {
        self.state.subscribe()
    }

    /// Waits until [`Suspicion::is_dead`] holds. Returns false after `timeout`. Cancel-safe.
    async fn wait_until_dead(&self, leader: RaftId, term: Term, timeout: Duration) -> bool {
        let mut state = self.state.subscribe();
        let dead = state.wait_for(|state| state.is_dead(leader, term));
        matches!(tokio::time::timeout(timeout, dead).await, Ok(Ok(_)))
    }

    /// Waits until `leader` is [`Liveness::Disconnected`] in `term`. Cancel-safe.
    async fn wait_until_disconnected(&self, leader: RaftId, term: Term) {
        let disconnected = LeaderLiveness { leader, term, liveness: Liveness::Disconnected };
        // This cannot fail, because `self` holds the sender.
        let _ = self.state.subscribe().wait_for(|state| *state == disconnected).await;
    }

    /// Waits while the leader [is in doubt](Liveness::is_in_doubt), for at most `timeout`.
    /// Cancel-safe.
    pub async fn wait_for_verdict(&self, timeout: Duration) {
        let mut state = self.state.subscribe();
        let verdict = state.wait_for(|state| !state.liveness.is_in_doubt());
        let _ = tokio::time::timeout(timeout, verdict).await;
    }
}

/// The dependencies of the failure detector.
pub struct DetectorContext {
    /// The lower bounds of the detector's [`Timeouts`].
    pub timings: Timings,
    /// The connections for probes, keepalives and suspicion polls.
    pub links: Links,
    /// Tells the detector which leader to watch.
    pub views: watch::Receiver<Arc<LeaderView>>,
    /// When Raft last heard from the leader.
    pub contact: LastContact,
    /// Where the detector publishes the leader's liveness.
    pub suspicion: Suspicion,
    /// Takes the election requests. If the channel is full, a request is dropped. The detector
    /// repeats it while the leader stays dead.
    pub campaigns: mpsc::Sender<ElectionRequest>,
    /// Gets an event for each failed attempt to reach the leader.
    pub events: EventBus,
    /// The node's metrics, which the detector updates.
    pub metrics: Arc<Metrics>,
}
