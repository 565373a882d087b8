//! Records events inside the nodes that the simulation's checks need but no message shows.

use std::cell::RefCell;
use std::rc::Rc;

use crate::clock::Instant;
use crate::ident::{LogPosition, RaftId, RecordId, Term};

/// A request for a vote, with the voter's state at that moment.
#[derive(Debug, Clone)]
pub struct VoteAsked {
    pub voter: Option<RaftId>,
    pub leader: Option<RaftId>,
    pub term: Term,
    /// The term of the requested vote.
    pub for_term: Term,
    /// True if the voter's own detector considered the leader dead, or the leader itself hands
    /// over.
    pub excused: bool,
    pub asked: Instant,
    /// When the voter last heard from the leader.
    pub heard: Option<Instant>,
}

/// A log entry that a leader is about to acknowledge to the proposer.
#[derive(Debug, Clone)]
pub struct Acknowledged {
    pub at: LogPosition,
    /// The record in the entry, if there is one.
    pub record: Option<RecordId>,
}

type Look = Rc<dyn Fn(&Acknowledged)>;

thread_local! {
    static GRANTED: RefCell<Vec<VoteAsked>> = const { RefCell::new(Vec::new()) };
    static LOOK: RefCell<Option<Look>> = const { RefCell::new(None) };
}

pub(super) fn forget_all() {
    GRANTED.take();
    LOOK.take();
}

/// Calls `look` for each entry from now on, at the moment when it is acknowledged.
pub fn on_acknowledged(look: impl Fn(&Acknowledged) + 'static) {
    LOOK.set(Some(Rc::new(look)));
}

/// Notes that the running process, a leader, acknowledges this entry.
pub fn acknowledged(term: u64, index: u64, record: Option<RecordId>) {
    if let Some(look) = LOOK.with_borrow(Clone::clone) {
        look(&Acknowledged { at: LogPosition { term, index }, record });
    }
}

impl VoteAsked {
    /// Notes whether the vote was granted.
    pub fn answered(self, granted: bool) {
        if granted {
            GRANTED.with_borrow_mut(|all| all.push(self));
        }
    }
}

/// Returns the votes granted since the last call.
pub fn granted() -> Vec<VoteAsked> {
    GRANTED.take()
}
