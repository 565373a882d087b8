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
//! A journal entry is deleted only after the record is found in the local replica of the ledger.
//! So only a member can drain. The journal of any other node needs `stegcluster drain`.

mod drain;
mod journal;
mod known_records;
mod rules;

pub use drain::{Drain, DrainError, LedgerSink, SinkError, SinkFuture};
pub use journal::{Journal, JournalError, JournalSize, Receipt, WATERMARK_KEY, salvage};
pub use known_records::KnownRecords;
pub use rules::{QuorumSample, SoloRules, SoloTimings, SoloTransition};
