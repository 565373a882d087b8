//! Plants bugs on purpose, to test that the simulation's checks catch them.

use std::cell::Cell;

/// The bugs that can be planted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A voter ignores the leader's lease without its own evidence that the leader is dead.
    VoteWithoutEvidence,
    /// The log is acknowledged before it is on stable storage.
    AcknowledgeBeforeFsync,
    /// A leader answers a linearizable read without checking that it still leads.
    ReadWithoutIndex,
    /// Records that a node acknowledged alone get new ids when they move to the ledger.
    DrainUnderNewIds,
    /// Saving a vote does not wait for the fsync, so openraft takes earlier entries for durable too
    /// soon.
    CountUnsyncedEntries,
    /// Two snapshot imports write into the same generation of the ledger.
    ReuseGeneration,
    /// A learner becomes a voter before it has caught up.
    AdmitEarly,
    /// A removed node stops without handing over the records that it acknowledged alone.
    LeaveWithJournal,
    /// A linearizable read counts answers to messages that were sent before the read began.
    TrustOldAnswers,
    /// A majority of the configured nodes is enough to form the first cluster.
    FormByMajority,
    /// Every voter that acknowledges heartbeats counts towards "can lose".
    HealthFromHeartbeats,
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Plants a bug on this thread, or removes it.
pub fn set(bug: Option<Bug>) {
    PLANTED.set(bug);
}

pub fn is(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}
