//! Gives the use cases access to the ledger. Records go to the leader while there is a quorum, and
//! to this node's own journal while there is none.
//!
//! When solo mode begins, a record may already be on its way to the leader. It is then also written
//! to the journal, under the same id. Even if Raft still commits it, the ledger holds it only once:
//! journal entries are later added to the ledger only if their ids are missing there.
//!
//! While a record waits in the journal, this node accepts no other record under its id. A repeated
//! request sends the waiting record to the ledger, and returns it.

use std::pin::Pin;
use std::sync::Arc;

use super::leader::Submitted;
use super::submit::{SubmitError, Submitter};
use crate::api::cluster::Condition;
use crate::consensus::ledger::query::Ledger;
use crate::consensus::solo::{Entered, Journal, Sink, SinkError, SinkFuture, Solo};
use crate::host::store::Store;
use crate::limits::{READ_MAX, SUBMIT_MAX};
use crate::record::{Durability, Record};
use crate::trust::MarkKey;

/// The answer of a call of [`LedgerAccess`].
pub type LedgerFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SubmitError>> + Send + 'a>>;

/// Access to the replicated ledger and to this node's copy of it. Tests implement it without a
/// cluster.
pub trait LedgerAccess: Send + Sync + 'static {
    /// Gets a record acknowledged, or returns the existing record with the same id. If `least` is
    /// [`Durability::Quorum`], an acknowledgement by this node alone is not enough.
    ///
    /// # Cancel safety
    /// Not cancel-safe: call it from a task that runs to its end.
    fn put(&self, record: Record, least: Durability) -> LedgerFuture<'_, Submitted>;

    /// Adds a key for invisible marks to the ledger; see [`Submitter::keep_mark_key`].
    ///
    /// # Cancel safety
    /// A key that was already sent may be added even if this future is dropped.
    fn keep_mark_key(&self, key: MarkKey, first: bool) -> LedgerFuture<'_, ()>;

    /// Waits until this node's copy holds everything that a quorum, or this node alone,
    /// acknowledged before the call.
    ///
    /// # Cancel safety
    /// Safe.
    fn barrier(&self) -> LedgerFuture<'_, ()>;

    /// Returns this node's copy of the ledger; `None` until the node belongs to a cluster or serves
    /// alone.
    fn ledger(&self) -> Option<Ledger>;

    /// Returns the journal of records that this node acknowledged alone, if it has one.
    fn journal(&self) -> Option<Journal>;
}

/// Access to the ledger, as the module docs describe. Cheap to clone.
#[derive(Clone)]
pub struct LedgerOrJournal {
    pub submitter: Submitter,
    pub solo: Solo,
    pub journal: Journal,
    pub store: Arc<dyn Store>,
}

impl LedgerOrJournal {
    async fn put(&self, record: Record, least: Durability) -> Result<Submitted, SubmitError> {
        if self.solo.is_on() {
            return self.alone(record, least).await;
        }
        let waiting = self.journal.get(&record.id);
        let waited = waiting.is_some();
        let record = waiting.unwrap_or(record);
        let submit = async {
            // Solo mode may have ended while the copy was being marked with this node's own key.
            if record.mark.is_some() {
                self.journal
                    .commit_mark_key(|key| self.submitter.keep_mark_key(key, false))
                    .await?;
            }
            self.submitter.put(record.clone()).await
        };
        let submitted = tokio::select! {
            submitted = submit => submitted,
            () = self.solo.is(true) => return self.alone(record, least).await,
        };
        match submitted {
            // Solo mode began while the record was being submitted.
            Err(SubmitError::NoQuorum { .. } | SubmitError::NotReady) if self.solo.is_on() => {
                self.alone(record, least).await
            }
            // The record was waiting in the journal, so this is a repeat, even if the ledger got it
            // only now.
            submitted => submitted
                .map(|submitted| Submitted { replayed: submitted.replayed || waited, ..submitted }),
        }
    }

    async fn alone(&self, record: Record, least: Durability) -> Result<Submitted, SubmitError> {
        if least == Durability::Quorum {
            return Err(SubmitError::Solo);
        }
        let entered = tokio::time::timeout(SUBMIT_MAX, self.journal.enter(record)).await;
        let stuck = SubmitError::Unwell { condition: Condition::StuckDisk };
        let Entered { record, replayed, durability } = entered.map_err(|_| stuck)??;
        Ok(Submitted { record, replayed, durability })
    }

    async fn barrier(&self) -> Result<(), SubmitError> {
        let reading = async {
            let mut sizes = self.journal.sizes();
            let drained = sizes.wait_for(|size| size.records == 0);
            let drained = tokio::time::timeout(READ_MAX, drained).await.map(|_| ());
            if drained.is_err() {
                return Err(SubmitError::Draining { records: self.journal.size().records });
            }
            self.submitter.barrier().await
        };
        tokio::select! {
            biased;
            () = self.solo.is(true) => Err(SubmitError::Solo),
            read = reading => read,
        }
    }
}

impl LedgerAccess for LedgerOrJournal {
    fn put(&self, record: Record, least: Durability) -> LedgerFuture<'_, Submitted> {
        Box::pin(Self::put(self, record, least))
    }

    fn keep_mark_key(&self, key: MarkKey, first: bool) -> LedgerFuture<'_, ()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = self.solo.is(true) => Err(SubmitError::Solo),
                kept = self.submitter.keep_mark_key(key, first) => kept,
            }
        })
    }

    fn barrier(&self) -> LedgerFuture<'_, ()> {
        Box::pin(Self::barrier(self))
    }

    fn ledger(&self) -> Option<Ledger> {
        let alone = self.solo.is_on() || self.journal.size().records > 0;
        let own = || alone.then(|| Ledger::new(Arc::clone(&self.store)));
        self.submitter.ledger().or_else(own)
    }

    fn journal(&self) -> Option<Journal> {
        Some(self.journal.clone())
    }
}

impl Sink for Submitter {
    fn add_mark_key(&self, key: MarkKey) -> SinkFuture<'_, ()> {
        Box::pin(async move {
            self.keep_mark_key(key, false).await.map_err(|error| SinkError(error.to_string()))
        })
    }

    fn put(&self, record: Record) -> SinkFuture<'_, Record> {
        Box::pin(async move {
            let submitted = Self::put(self, record).await;
            submitted
                .map(|submitted| submitted.record)
                .map_err(|error| SinkError(error.to_string()))
        })
    }

    fn settle(&self) -> SinkFuture<'_, ()> {
        Box::pin(
            async move { Self::barrier(self).await.map_err(|error| SinkError(error.to_string())) },
        )
    }

    fn ledger(&self) -> Option<Ledger> {
        Self::ledger(self)
    }
}

/// Sends records to a cluster that has removed this node. The node no longer learns who leads that
/// cluster, so the caller passes the leader's address.
pub struct FormerCluster {
    pub submitter: Submitter,
    /// The leader's Raft address.
    pub leader: String,
}

impl Sink for FormerCluster {
    fn add_mark_key(&self, key: MarkKey) -> SinkFuture<'_, ()> {
        Box::pin(self.submitter.add_mark_key_at(&self.leader, key))
    }

    fn put(&self, record: Record) -> SinkFuture<'_, Record> {
        Box::pin(async move { Ok(self.submitter.put_at(&self.leader, record).await?.record) })
    }

    fn settle(&self) -> SinkFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn ledger(&self) -> Option<Ledger> {
        None
    }
}

#[cfg(test)]
#[cfg(not(sim))]
#[path = "solo_tests.rs"]
mod tests;
