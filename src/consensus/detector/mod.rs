//! Detects a dead leader faster than Raft's election timer would. Begin with `rules`, which decides
//! without I/O. `health` decides whether this node itself is healthy.
//!
//! There are two kinds of evidence. If the leader's process has ended, the open connection to it
//! closes, and new connections are refused. If the leader hangs or is cut off, it does not answer
//! probes. Without such evidence, Raft's election timer still works.
//!
//! The input is the [`LeaderView`]. The output is a [`Campaign`], once a quorum considers the
//! leader dead. [`Verdict`] is this node's own opinion of the leader. The node also uses it when a
//! candidate asks for its vote. This module does not depend on Raft.

mod driver;
pub mod health;
mod rules;
mod scheduler_lag;
mod suspicion_poll;
mod timer;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, watch};

pub use self::rules::Cause;
pub use driver::run;
pub use suspicion_poll::mount;

use crate::api::cluster::LeaderState;
use crate::clock;
use crate::config::Timings;
use crate::consensus::peer::link::Links;
use crate::consensus::view::LeaderView;
use crate::ident::{NodeName, RaftId, Term};
use crate::observe::events::Events;
use crate::observe::metrics::Metrics;

/// A request to stand for election, because a quorum considers this leader dead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Campaign {
    pub leader: RaftId,
    pub leader_name: NodeName,
    pub term: Term,
}

/// Remembers when Raft last received a message from a leader. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Contact {
    last: Arc<Mutex<Option<(RaftId, Term, clock::Instant)>>>,
}

impl Contact {
    /// Notes that a message from this leader in this term has arrived.
    pub fn heard(&self, leader: RaftId, term: Term) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        *last = Some((leader, term, clock::now()));
    }

    /// Returns when a message from this leader in this term last arrived.
    pub fn last_of(&self, leader: RaftId, term: Term) -> Option<clock::Instant> {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.and_then(|(from, of, at)| (from == leader && of == term).then_some(at))
    }

    /// Returns the time since the last message from any leader.
    pub fn age(&self) -> Option<Duration> {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.map(|(_, _, at)| at.elapsed())
    }
}

/// A node's opinion of its leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Opinion {
    /// The node follows no leader, or leads itself.
    #[default]
    Nobody,
    Alive,
    /// There is some evidence against the leader.
    Suspected,
    /// This node's own evidence shows that the leader is dead.
    Dead(Cause),
}

impl From<Opinion> for LeaderState {
    fn from(opinion: Opinion) -> Self {
        match opinion {
            Opinion::Nobody => Self::None,
            Opinion::Alive => Self::Alive,
            Opinion::Suspected => Self::Suspected,
            Opinion::Dead(Cause::Crashed) => Self::Crashed,
            Opinion::Dead(Cause::Silent) => Self::Silent,
        }
    }
}

/// An opinion of one leader in one term.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Held {
    leader: RaftId,
    term: Term,
    opinion: Opinion,
}

/// This node's opinion of the leader, from its own evidence only. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Verdict {
    held: watch::Sender<Held>,
}

impl Verdict {
    /// Returns true only if this node's own evidence shows that this leader of this term is dead.
    pub fn holds_dead(&self, leader: RaftId, term: Term) -> bool {
        let held = *self.held.borrow();
        held.leader == leader && held.term == term && matches!(held.opinion, Opinion::Dead(_))
    }

    pub fn opinion(&self) -> Opinion {
        self.held.borrow().opinion
    }

    /// Returns the leader that this node considers dead now.
    pub fn condemned(&self) -> Option<RaftId> {
        let held = *self.held.borrow();
        matches!(held.opinion, Opinion::Dead(_)).then_some(held.leader)
    }

    /// Returns a channel that reports every change of this node's opinion.
    pub fn changes(&self) -> watch::Receiver<Held> {
        self.held.subscribe()
    }

    /// Like [`Verdict::holds_dead`], but waits up to `within` for evidence that is still
    /// incomplete.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    async fn confirms(&self, leader: RaftId, term: Term, within: Duration) -> bool {
        let mut held = self.held.subscribe();
        let dead = held.wait_for(|held| {
            held.leader == leader && held.term == term && matches!(held.opinion, Opinion::Dead(_))
        });
        matches!(tokio::time::timeout(within, dead).await, Ok(Ok(_)))
    }
}

/// The parts of the node that the detector uses.
pub struct Parts {
    pub timings: Timings,
    pub links: Links,
    pub views: watch::Receiver<Arc<LeaderView>>,
    pub contact: Contact,
    pub verdict: Verdict,
    // If the channel is full, the campaign is dropped. The detector requests another one while the
    // leader stays dead.
    pub campaigns: mpsc::Sender<Campaign>,
    pub events: Events,
    pub metrics: Arc<Metrics>,
}
