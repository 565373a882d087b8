//! Mutation testing: switches that enable deliberate bugs, which the simulation must catch.

use std::cell::Cell;

/// A bug that can be injected into the consensus code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A voter ignores the leader's lease without its own evidence that the leader is dead.
    VoteWithoutEvidence,
    /// The log is acknowledged before it is on stable storage.
    AcknowledgeBeforeFsync,
    /// A leader serves a linearizable read without confirming its leadership.
    ReadWithoutIndex,
    /// A node in solo mode acknowledges a record.
    AcknowledgeInSolo,
    /// Saving a vote skips the fsync, so openraft treats unsynced entries as durable.
    CountUnsyncedEntries,
    /// Two snapshot imports write into the same generation of the ledger.
    ReuseGeneration,
    /// A learner becomes a voter before it has caught up.
    AdmitEarly,
    /// A linearizable read counts responses to messages sent before the read started.
    TrustOldResponses,
    /// A majority of the configured nodes is enough to form the first cluster.
    FormByMajority,
    /// Every voter that acknowledges heartbeats counts towards "can lose".
    HealthFromHeartbeats,
}

thread_local! {
    static ACTIVE: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Sets or clears the injected bug for this thread.
pub fn set(bug: Option<Bug>) {
    ACTIVE.set(bug);
}

/// Returns true if `bug` is injected on this thread.
pub fn is_active(bug: Bug) -> bool {
    ACTIVE.get() == Some(bug)
}
