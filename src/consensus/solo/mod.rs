//! Lets a node serve without a quorum. A node that has reached no quorum for a while acknowledges
//! records on its own disk, and gives them to the ledger when a quorum is back.
//!
//! `rules` decides when solo mode begins and ends, without I/O. `journal` stores the records that
//! are acknowledged meanwhile, `known_records` reads them together with the ledger, and `drain`
//! moves them to the ledger. Nothing here changes Raft's term, log or members.
//!
//! No record is lost or duplicated, because records are immutable and keyed by id, and both the
//! journal and the ledger add a record only if its id is absent. So it does not matter how often,
//! by how many nodes or in which order a record is added: in the end, the ledger has the records of
//! all journals. For the same reason, a record that Raft may or may not have committed can also go
//! to the journal, under its own id.
//!
//! A journal entry is deleted only after this node has found the record in its own copy of the
//! ledger. A node that was removed from its cluster has no current copy, and relies on the leader's
//! answer.

mod drain;
mod journal;
mod known_records;
mod rules;

use tokio::sync::watch;

pub use drain::{Drain, DrainError, Sink, SinkError, SinkFuture};
pub use journal::{Journal, JournalError, Size, Submitted, salvage};
pub use known_records::KnownRecords;
pub use rules::{Sight, SoloRules, SoloTimings, Step};

/// Whether this node serves alone. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Solo {
    on: watch::Sender<bool>,
}

impl Solo {
    pub fn is_on(&self) -> bool {
        *self.on.borrow()
    }

    pub fn set(&self, on: bool) {
        super::view::publish(&self.on, on);
    }

    pub fn changes(&self) -> watch::Receiver<bool> {
        self.on.subscribe()
    }

    /// Waits until solo mode is on (`true`) or off (`false`), as `wanted`.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    pub async fn is(&self, wanted: bool) {
        let mut changes = self.changes();
        // There is never an error, because `self` holds the sender. The returned guard locks the
        // channel, so it is dropped at once.
        let _ = changes.wait_for(|on| *on == wanted).await;
    }
}
