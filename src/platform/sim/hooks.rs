//! Hooks that expose internal node events to the simulation's checkers.

use std::cell::RefCell;
use std::rc::Rc;

use stegcluster_api::ident::{LogPosition, RaftId, RecordId, Term};

use crate::clock::Instant;

/// A request for a vote, with the voter's state at that moment.
#[derive(Debug, Clone)]
pub struct VoteEvent {
    /// The node that was asked. `None` until it has published its first view.
    pub voter: Option<RaftId>,
    /// The node that asks for the vote.
    pub candidate: RaftId,
    /// The leader that the voter knew, if any.
    pub leader: Option<RaftId>,
    /// The voter's term before the request.
    pub term: Term,
    /// The term of the requested vote.
    pub for_term: Term,
    /// The voter's failure detector suspected the leader, or this is a leadership transfer.
    pub lease_waived: bool,
    /// When the voter handled the request, in simulated time.
    pub requested_at: Instant,
    /// When the voter last heard from the leader.
    pub last_contact: Option<Instant>,
}

/// A log entry that a leader is about to acknowledge to the proposer.
#[derive(Debug, Clone)]
pub struct AckEvent {
    /// The entry's term and index.
    pub at: LogPosition,
    /// The record in the entry, if there is one.
    pub record: Option<RecordId>,
}

type AckHook = Rc<dyn Fn(&AckEvent)>;

thread_local! {
    static GRANTED: RefCell<Vec<VoteEvent>> = const { RefCell::new(Vec::new()) };
    static ACK_HOOK: RefCell<Option<AckHook>> = const { RefCell::new(None) };
}

pub(super) fn reset_all() {
    GRANTED.take();
    ACK_HOOK.take();
}

/// Registers `hook` to run whenever a leader acknowledges an entry.
pub fn on_acknowledged(hook: impl Fn(&AckEvent) + 'static) {
    ACK_HOOK.set(Some(Rc::new(hook)));
}

/// Reports that the current process acknowledges this entry as leader.
pub fn acknowledged(term: u64, index: u64, record: Option<RecordId>) {
    if let Some(hook) = ACK_HOOK.with_borrow(Clone::clone) {
        hook(&AckEvent { at: LogPosition { term, index }, record });
    }
}

impl VoteEvent {
    /// Records the vote if it was granted.
    pub fn record(self, granted: bool) {
        if granted {
            GRANTED.with_borrow_mut(|all| all.push(self));
        }
    }
}

/// Returns the votes granted since the last call.
pub fn take_granted() -> Vec<VoteEvent> {
    GRANTED.take()
}
