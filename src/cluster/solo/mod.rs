//! Solo mode: serving without a quorum. After a timeout, an isolated node acknowledges records from
//! a local journal, and drains them to the ledger when the quorum returns.
//!
//! `rules` decides when solo mode begins and ends, without I/O. `journal` stores the records that
//! are acknowledged meanwhile, `known_records` reads them together with the ledger, and `drain`
//! moves them to the ledger. Nothing here changes Raft's term, log or members.
//!
//! No record is lost or duplicated. Records are immutable and keyed by id, and both the journal and
//! the ledger insert only absent ids. So the ledger converges to the union of all journals,
//! regardless of retries and order. For the same reason, it is safe to journal a record that Raft
//! may already have committed.
//!
//! A journal entry is deleted only after the record is found in the local replica of the ledger. A
//! removed node has no current replica, so it submits its entries and keeps them.

mod drain;
mod journal;
mod known_records;
mod rules;

use tokio::sync::watch;

pub use drain::{Drain, DrainError, LedgerSink, SinkError, SinkFuture};
pub use journal::{Journal, JournalError, JournalSize, Receipt, WATERMARK_KEY, salvage};
pub use known_records::KnownRecords;
pub use rules::{QuorumSample, SoloRules, SoloTimings, SoloTransition};

/// The shared flag for solo mode. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct SoloMode {
    on: watch::Sender<bool>,
}

impl SoloMode {
    /// Returns true in solo mode.
    pub fn is_on(&self) -> bool {
        *self.on.borrow()
    }

    /// Turns solo mode on or off, and notifies subscribers of a change.
    pub fn set(&self, on: bool) {
        super::view::publish(&self.on, on);
    }

    /// Subscribes to changes of the flag.
    pub fn subscribe(&self) -> watch::Receiver<bool> {
        self.on.subscribe()
    }

    /// Waits until [`Self::is_on`] equals `wanted`. Cancel-safe.
    pub async fn wait_for(&self, wanted: bool) {
        let mut changes = self.subscribe();
        // This cannot fail, because `self` holds the sender. Drop the guard: it locks the channel.
        let _ = changes.wait_for(|on| *on == wanted).await;
    }
}
