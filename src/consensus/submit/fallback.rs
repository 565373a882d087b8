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

use super::{KEEP_MARK_KEY, Leader, SubmitError, Submitted, Submitter};
use crate::api::cluster::Condition;
use crate::auth::MarkKey;
use crate::consensus::ledger::Outcome;
use crate::consensus::ledger::query::Ledger;
use crate::consensus::peer::link::Lane;
use crate::consensus::solo::{Journal, Sink, SinkError, SinkFuture, Solo};
use crate::host::store::Store;
use crate::limits::{READ_MAX, SUBMIT_MAX};
use crate::record::{Durability, Record};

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
        Ok(entered.map_err(|_| stuck)??)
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

impl From<SubmitError> for SinkError {
    fn from(error: SubmitError) -> Self {
        Self(error.to_string())
    }
}

impl Sink for Submitter {
    fn add_mark_key(&self, key: MarkKey) -> SinkFuture<'_, ()> {
        Box::pin(async move { Ok(self.keep_mark_key(key, false).await?) })
    }

    fn put(&self, record: Record) -> SinkFuture<'_, Record> {
        Box::pin(async move { Ok(Self::put(self, record).await?.record) })
    }

    fn settle(&self) -> SinkFuture<'_, ()> {
        Box::pin(async move { Ok(self.barrier().await?) })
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
        let link = self.submitter.links.to(&self.leader, Lane::Service);
        Box::pin(async move {
            let added = link.call::<_, Outcome>(KEEP_MARK_KEY, &(key, false), SUBMIT_MAX).await;
            added.map(drop).map_err(|error| SinkError(error.to_string()))
        })
    }

    fn put(&self, record: Record) -> SinkFuture<'_, Record> {
        let Self { submitter, leader: address } = self;
        let leader = Leader::There(submitter.links.to(address, Lane::Service));
        let refused = move |_| SinkError(format!("{address} did not accept a record"));
        Box::pin(
            async move { Ok(submitter.groups.put(&leader, record).await.map_err(refused)?.record) },
        )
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
mod tests {
    //! Tests of [`LedgerOrJournal`] on a node that belongs to no cluster.

    use std::sync::Arc;

    use tokio::sync::watch;

    use super::*;
    use crate::consensus::ledger::apply::tests::record;
    use crate::consensus::peer::envelope::Sender;
    use crate::consensus::peer::link::Links;
    use crate::consensus::solo::KnownRecords;
    use crate::consensus::view::LeaderView;
    use crate::host::net::faults::Gate;
    use crate::host::rt::RaftRt;
    use crate::host::store::{LogWriter, MemoryStore};
    use crate::observe::metrics::Metrics;

    /// Hold the returned sender: without it the submitter sees a closed channel of views.
    fn lone() -> (LedgerOrJournal, watch::Sender<Arc<LeaderView>>) {
        let handle = tokio::runtime::Handle::current();
        let links = Links::new(
            RaftRt::new(handle.clone()),
            Sender::new("n1".parse().unwrap()),
            Gate::default(),
        );
        let (views, viewed) = watch::channel(Arc::new(LeaderView::default()));
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let metrics = Arc::new(Metrics::new());
        let writer = LogWriter::start(Arc::clone(&store), Arc::clone(&metrics)).unwrap();
        let rt = RaftRt::new(handle);
        let journal = Journal::open(Arc::clone(&store), writer, rt, metrics).unwrap();
        let access = LedgerOrJournal {
            submitter: Submitter::new(
                Arc::default(),
                viewed,
                links,
                Default::default(),
                Arc::default(),
            ),
            solo: Solo::default(),
            journal,
            store,
        };
        (access, views)
    }

    #[tokio::test]
    async fn request_in_flight_when_solo_begins_is_journalled_under_its_id() {
        let (access, _views) = lone();
        let mut waiting = Box::pin(access.put(record("a", "a"), Durability::Local));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        assert_eq!(access.journal.size().records, 0);
        access.solo.set(true);
        let submitted = waiting.await.unwrap();
        assert_eq!((submitted.replayed, submitted.durability), (false, Durability::Local));
        assert_eq!(submitted.record, Record { durability: Durability::Local, ..record("a", "a") });
        let again = access.put(record("a", "a"), Durability::Local).await.unwrap();
        assert!(again.replayed);
        assert_eq!(access.journal.size().records, 1);
    }

    #[tokio::test]
    async fn solo_node_refuses_records_that_need_a_quorum() {
        let (access, _views) = lone();
        let mut waiting = Box::pin(access.put(record("a", "a"), Durability::Quorum));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        access.solo.set(true);
        assert!(matches!(waiting.await, Err(SubmitError::Solo)));
        let refused = access.put(record("a", "a"), Durability::Quorum).await;
        assert!(matches!(refused, Err(SubmitError::Solo)));
        assert_eq!(access.journal.size().records, 0);
    }

    #[tokio::test]
    async fn solo_node_serves_only_stale_reads() {
        let (access, _views) = lone();
        assert!(access.ledger().is_none(), "nothing to read, and not alone");
        access.solo.set(true);
        assert!(matches!(access.barrier().await, Err(SubmitError::Solo)));
        access.put(record("a", "a"), Durability::Local).await.unwrap();
        let books = KnownRecords::new(access.ledger().unwrap(), LedgerAccess::journal(&access));
        assert_eq!(books.page(None, 10).unwrap().1, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn linearizable_reads_wait_for_what_this_node_acknowledged_alone() {
        let (access, _views) = lone();
        access.journal.enter(record("a", "a")).await.unwrap();
        let refused = access.barrier().await;
        assert!(matches!(refused, Err(SubmitError::Draining { records: 1 })), "{refused:?}");
    }

    /// A repeated request sends the record that waits under its id. If the client used that id for
    /// other content, the returned record shows this.
    #[tokio::test]
    async fn id_of_a_journalled_record_is_not_reused() {
        let (access, _views) = lone();
        access.journal.enter(record("a", "first")).await.unwrap();
        let found = access.journal.get(&"a".parse().unwrap());
        assert_eq!(found.map(|found| found.stego_sha256), Some(record("a", "first").stego_sha256));
        let mut waiting = Box::pin(access.put(record("a", "second"), Durability::Local));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        access.solo.set(true);
        assert_eq!(waiting.await.unwrap().record.stego_sha256, record("a", "first").stego_sha256);
    }
}
