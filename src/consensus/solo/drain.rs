//! Moves journal entries to the ledger, under the same ids. An entry is deleted only after this
//! node has found it in its own copy of the ledger, if it has a current one. Begin with
//! [`Drain::run`].
//!
//! Every step may be repeated. After a crash or a lost quorum, the drain starts again with the
//! entries that are left in the journal, and the ledger never adds a record twice.
//!
//! The ledger may already hold another record under an entry's id. This happens if a client used
//! one `Idempotency-Key` for two embeds, one on each side of a partition. Both were acknowledged,
//! and records are immutable. So the record that is first in the ledger keeps the id, and the other
//! gets an id made from its old id and its content. Every node's ledger then has both, and each
//! picture is found by its digest.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};

use super::Solo;
use super::journal::{Journal, JournalError};
use crate::consensus::ledger::query::Ledger;
use crate::host::rt::RaftRt;
use crate::host::store::StoreError;
use crate::ident::{RecordId, Term};
use crate::observe::events::{Change, Events};
use crate::observe::metrics::Metrics;
use crate::record::{Digest, Record};
use crate::trust::MarkKey;

/// How many entries are moved before they are deleted from the journal together.
const BATCH: usize = 256;
/// How many entries are sent to the ledger at once. They share its fsyncs.
const AT_ONCE: usize = 32;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How many ids are tried for an entry whose own id is taken. They can all be taken only if
/// somebody did that on purpose.
const CONFLICT_IDS_MAX: u32 = 16;
const CONFLICT_MARK: &str = ".conflict-";
const CONFLICT_HEX: usize = 16;

/// Why the ledger did not acknowledge a record. The record may have been committed anyway.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct SinkError(pub String);

/// The future that a call of [`Sink`] returns.
pub type SinkFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SinkError>> + Send + 'a>>;

/// Access to the ledger.
pub trait Sink: Send + Sync + 'static {
    /// Commits `record` unless its id exists already. Returns the record that the ledger holds
    /// under this id.
    fn put(&self, record: Record) -> SinkFuture<'_, Record>;

    /// Commits a watermark key, unless the ledger has it already.
    fn add_mark_key(&self, key: MarkKey) -> SinkFuture<'_, ()>;

    /// Waits until this node's copy of the ledger has everything that was committed before the
    /// call.
    fn settle(&self) -> SinkFuture<'_, ()>;

    /// Returns this node's copy of the ledger; `None` if the copy is not kept up to date.
    fn ledger(&self) -> Option<Ledger>;
}

/// Why some entries are still in the journal.
#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    #[error(transparent)]
    Sink(#[from] SinkError),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the ledger acknowledged {id} but does not have it; the journal keeps it")]
    Missing { id: RecordId },
}

/// Moves journal entries to the ledger, as the module docs describe.
pub struct Drain {
    pub journal: Journal,
    pub sink: Arc<dyn Sink>,
    pub solo: Solo,
    pub rt: RaftRt,
    pub events: Events,
    pub metrics: Arc<Metrics>,
}

/// An entry that the ledger has.
struct Moved {
    id: RecordId,
    /// The record as the ledger should hold it.
    record: Record,
}

impl Drain {
    /// Empties the journal whenever it has entries and the node does not serve alone. Runs until
    /// the node stops.
    ///
    /// # Cancel safety
    /// Safe: every step may be repeated.
    pub async fn run(self) {
        let mut sizes = self.journal.sizes();
        let mut drained = 0_u64;
        let mut complained = false;
        loop {
            self.solo.is(false).await;
            if sizes.wait_for(|size| size.records > 0).await.is_err() {
                return;
            }
            let emptied = tokio::select! {
                // Entries in flight may still be committed. They also stay in the journal, and are
                // sent again later.
                () = self.solo.is(true) => continue,
                emptied = self.empty(&mut drained) => emptied,
            };
            match emptied {
                Ok(()) => complained = false,
                Err(error) => {
                    if !std::mem::replace(&mut complained, true) {
                        let records = self.journal.size().records;
                        tracing::warn!(cause = %error, records, "the journal waits for a quorum");
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Moves all entries to the ledger. `drained` counts the moved entries, also over several
    /// failed calls, and is set to 0 when the journal is empty.
    ///
    /// # Errors
    /// The ledger did not accept an entry, or the disk failed.
    ///
    /// # Cancel safety
    /// Safe: every step may be repeated.
    pub async fn empty(&self, drained: &mut u64) -> Result<(), DrainError> {
        while self.journal.size().records > 0 {
            *drained += self.batch().await?;
        }
        let records = std::mem::take(drained);
        if records > 0 {
            tracing::info!(
                records,
                "the ledger now has all records that this node acknowledged alone"
            );
            let node = self.events.reporter().clone();
            self.events.emit(Term(0), Change::JournalDrained { node, records });
        }
        Ok(())
    }

    /// Moves up to [`BATCH`] entries and returns how many it moved.
    async fn batch(&self) -> Result<u64, DrainError> {
        // Check for a quorum first. Without one, every entry would wait for its own timeout.
        self.sink.settle().await?;
        let records = self.journal.page(None, BATCH);
        self.journal.commit_mark_key(|key| self.sink.add_mark_key(key)).await?;
        let moved: Vec<Moved> = stream::iter(records)
            .map(|record| self.enter(record))
            .buffer_unordered(AT_ONCE)
            .try_collect()
            .await?;
        // A commit is acknowledged before this node has applied it. Wait for that, so that readers
        // find an entry in the ledger before it disappears from the journal.
        self.sink.settle().await?;
        let moved = match self.sink.ledger() {
            Some(ledger) => self.rt.blocking(move || checked(&ledger, moved)).await?,
            None => moved,
        };
        let count = moved.len() as u64;
        self.journal.remove(moved.into_iter().map(|moved| moved.id).collect()).await?;
        self.metrics.journal_drained_total.inc_by(count);
        Ok(count)
    }

    async fn enter(&self, record: Record) -> Result<Moved, DrainError> {
        let id = record.id.clone();
        #[cfg(sim)]
        let record = renamed(record);
        let held = self.sink.put(record.clone()).await?;
        if held.same_embed(&record) {
            return Ok(Moved { id, record });
        }
        for attempt in 0..CONFLICT_IDS_MAX {
            let other = Record { id: conflict_id(&record, attempt), ..record.clone() };
            if self.sink.put(other.clone()).await?.same_embed(&other) {
                tracing::error!(
                    record = %id, kept_as = %other.id,
                    "two embeds were acknowledged under the same id; this one gets a new id"
                );
                self.metrics.journal_conflicts_total.inc();
                let node = self.events.reporter().clone();
                let change =
                    Change::RecordConflict { node, id: id.clone(), kept_as: other.id.clone() };
                self.events.emit(Term(0), change);
                return Ok(Moved { id, record: other });
            }
        }
        let reason = format!("{id} and {CONFLICT_IDS_MAX} ids made of it belong to other embeds");
        Err(SinkError(reason).into())
    }
}

/// Returns the record, but under a new id if the simulation has planted this bug.
#[cfg(sim)]
fn renamed(record: Record) -> Record {
    use crate::sim::sabotage::{self, Bug};
    if !sabotage::is(Bug::DrainUnderNewIds) {
        return record;
    }
    Record { id: crate::clock::fresh_uuid().into(), ..record }
}

/// Returns `moved` if the ledger holds all of these records.
fn checked(ledger: &Ledger, moved: Vec<Moved>) -> Result<Vec<Moved>, DrainError> {
    for Moved { id, record } in &moved {
        if !ledger.get(&record.id)?.is_some_and(|held| held.same_embed(record)) {
            return Err(DrainError::Missing { id: id.clone() });
        }
    }
    Ok(moved)
}

/// Returns the id for a record whose own id is taken. Every node makes the same id for the same
/// record and `attempt`.
fn conflict_id(record: &Record, attempt: u32) -> RecordId {
    let Record { id, cover_sha256, stego_sha256, .. } = record;
    let hash = Digest::of(format!("{id} {cover_sha256} {stego_sha256} {attempt}").as_bytes());
    let room = RecordId::LENGTH_MAX - CONFLICT_MARK.len() - CONFLICT_HEX;
    // Ids are ASCII, so they can be cut at any byte.
    let base = &id.as_str()[..id.as_str().len().min(room)];
    let hex = &hash.to_string()[..CONFLICT_HEX];
    format!("{base}{CONFLICT_MARK}{hex}").parse().expect("a short enough id with ASCII added")
}

#[cfg(test)]
#[cfg(not(sim))]
#[path = "drain_tests.rs"]
mod tests;
