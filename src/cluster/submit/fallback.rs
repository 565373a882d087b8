//! The service layer's access to the ledger. Records go to the leader, or to the local journal in
//! solo mode.
//!
//! A record that is in flight when solo mode begins is also journalled, under the same id. If Raft
//! still commits it, the drain adds no duplicate.
//!
//! A journalled record reserves its id on this node. A repeated request submits and returns the
//! journalled record.

use std::pin::Pin;
use std::sync::Arc;

use stegcluster_api::cluster::NodeCondition;
use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::{READ_TIMEOUT, SUBMIT_TIMEOUT};
use stegcluster_api::record::{Durability, Record};
use stegcluster_platform::auth::WatermarkKey;

use super::{Receipt, SubmitError, Submitter};
use crate::ledger::query::Ledger;
use crate::ledger::{Command, Outcome};
use crate::solo::{Journal, JournalError, LedgerSink, SinkError, SinkFuture};
use crate::state::{NodeState, StateChannel};
use crate::store::Store;

/// The future returned by [`LedgerAccess`] methods.
pub type LedgerFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SubmitError>> + Send + 'a>>;

/// Access to the replicated ledger and to this node's copy of it. Tests implement it without a
/// cluster.
pub trait LedgerAccess: Send + Sync + 'static {
    /// Stores a record with at least the durability `min`, or returns the existing record with the
    /// same id.
    ///
    /// # Cancel safety
    /// Not cancel-safe: call it from a task that runs to its end.
    fn put(&self, record: Record, min: Durability) -> LedgerFuture<'_, Receipt>;

    /// Commits idempotent commands in order; see [`Submitter::propose`]. Fails in solo mode.
    ///
    /// # Cancel safety
    /// Commands that were already sent may be committed even if this future is dropped.
    fn propose(&self, commands: Vec<Command>) -> LedgerFuture<'_, Vec<Outcome>>;

    /// Waits until the local replica has everything committed before the call, or until solo mode
    /// begins. Unlike [`Self::barrier`], waits as long as a write, and not for the drain.
    /// Cancel-safe.
    fn catch_up(&self) -> LedgerFuture<'_, ()> {
        self.barrier()
    }

    /// Waits until the local replica has every record acknowledged before the call, including those
    /// in this node's journal. Cancel-safe.
    fn barrier(&self) -> LedgerFuture<'_, ()>;

    /// Deletes the records of a test run on all nodes, and returns their number. They may be
    /// deleted even if this future is dropped.
    fn end_test_run(&self, run: RecordId) -> LedgerFuture<'_, u64>;

    /// Returns the local replica; `None` until the node joins a cluster or begins solo mode.
    fn ledger(&self) -> Option<Ledger>;

    /// Returns the solo mode journal, if there is one.
    fn journal(&self) -> Option<Journal>;
}

/// The [`LedgerAccess`] of a real node: Raft, with the journal as fallback. Cheap to clone.
#[derive(Clone)]
pub struct FallbackLedger {
    pub submitter: Submitter,
    pub state: StateChannel,
    pub journal: Journal,
    pub store: Arc<dyn Store>,
}

/// Returns why a node in `state` sends no request to a leader, or `None` if it does.
fn obstacle(state: &NodeState) -> Option<SubmitError> {
    match state {
        NodeState::Forming
        | NodeState::Joining { .. }
        | NodeState::Member { .. }
        | NodeState::Leaving { .. } => None,
        NodeState::Solo => Some(SubmitError::Solo),
        NodeState::Rejected(refusal) => Some(SubmitError::Rejected(refusal.clone())),
        NodeState::Failed(condition) => Some(SubmitError::Unhealthy { condition: *condition }),
    }
}

impl FallbackLedger {
    async fn put(&self, record: Record, min: Durability) -> Result<Receipt, SubmitError> {
        // A record that is already on its way to the leader may still be committed.
        if matches!(self.state.get(), NodeState::Leaving { .. }) {
            return Err(JournalError::Closed.into());
        }
        let pending = self.journal.by_key(&record.key());
        let was_pending = pending.is_some();
        let record = pending.unwrap_or(record);
        let submit = async {
            // The watermark may use a key that this node created in solo mode. Commit that key
            // before the record.
            if record.mark.is_some() {
                let commit = |key| self.submitter.commit_key(key);
                self.journal.commit_watermark_key(commit).await?;
            }
            self.submitter.put(record.clone()).await
        };
        match self.through_leader(submit).await {
            Err(SubmitError::Solo) if min == Durability::Local => self.put_local(record).await,
            // If the journal already had the record, this request is a repeat, even if the record
            // is new to the ledger.
            result => result
                .map(|receipt| Receipt { replayed: receipt.replayed || was_pending, ..receipt }),
        }
    }

    async fn put_local(&self, record: Record) -> Result<Receipt, SubmitError> {
        let appended = tokio::time::timeout(SUBMIT_TIMEOUT, self.journal.append(record)).await;
        let stuck = SubmitError::Unhealthy { condition: NodeCondition::StuckDisk };
        Ok(appended.map_err(|_| stuck)??)
    }

    async fn barrier(&self) -> Result<(), SubmitError> {
        self.through_leader(async {
            let mut sizes = self.journal.watch_size();
            let drained = sizes.wait_for(|size| size.records == 0);
            if tokio::time::timeout(READ_TIMEOUT, drained).await.is_err() {
                return Err(SubmitError::Draining { records: self.journal.size().records });
            }
            self.submitter.barrier().await
        })
        .await
    }

    /// Runs `request`, which needs a leader. Fails as soon as the node's state rules that out, and
    /// does not begin `request` if it already does.
    async fn through_leader<T>(
        &self,
        request: impl Future<Output = Result<T, SubmitError>>,
    ) -> Result<T, SubmitError> {
        let result = tokio::select! {
            biased;
            state = self.state.wait_for(|state| obstacle(state).is_some()) => {
                return Err(obstacle(&state).expect("the wait ends only for an obstacle"));
            }
            result = request => result,
        };
        match result {
            // The state may have changed while the request timed out.
            Err(error @ (SubmitError::NoQuorum { .. } | SubmitError::NotReady)) => {
                Err(obstacle(&self.state.get()).unwrap_or(error))
            }
            result => result,
        }
    }
}

impl LedgerAccess for FallbackLedger {
    fn put(&self, record: Record, min: Durability) -> LedgerFuture<'_, Receipt> {
        Box::pin(Self::put(self, record, min))
    }

    fn propose(&self, commands: Vec<Command>) -> LedgerFuture<'_, Vec<Outcome>> {
        Box::pin(self.through_leader(self.submitter.propose(commands)))
    }

    fn catch_up(&self) -> LedgerFuture<'_, ()> {
        Box::pin(async move {
            match self.through_leader(self.submitter.barrier_within(SUBMIT_TIMEOUT)).await {
                Err(SubmitError::Solo) => Ok(()),
                caught_up => caught_up,
            }
        })
    }

    fn barrier(&self) -> LedgerFuture<'_, ()> {
        Box::pin(Self::barrier(self))
    }

    fn end_test_run(&self, run: RecordId) -> LedgerFuture<'_, u64> {
        Box::pin(async move {
            // Wait for this node's journal, whose records would begin the run again.
            Self::barrier(self).await?;
            self.submitter.end_test_run(run).await
        })
    }

    fn ledger(&self) -> Option<Ledger> {
        if self.state.get() == NodeState::Solo || self.journal.size().records > 0 {
            return Some(Ledger::new(Arc::clone(&self.store)));
        }
        self.submitter.ledger()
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

impl Submitter {
    /// Commits a key that this node created in solo mode.
    async fn commit_key(&self, key: WatermarkKey) -> Result<(), SubmitError> {
        self.propose(vec![Command::AddWatermarkKey { key }]).await.map(drop)
    }
}

impl LedgerSink for Submitter {
    fn add_watermark_key(&self, key: WatermarkKey) -> SinkFuture<'_, ()> {
        Box::pin(async move { Ok(self.commit_key(key).await?) })
    }

    fn put(&self, record: Record) -> SinkFuture<'_, Record> {
        Box::pin(async move { Ok(Self::put(self, record).await?.record) })
    }

    fn barrier(&self) -> SinkFuture<'_, ()> {
        Box::pin(async move { Ok(Self::barrier(self).await?) })
    }

    fn ledger(&self) -> Option<Ledger> {
        Self::ledger(self)
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    //! Tests of [`FallbackLedger`] on a node that belongs to no cluster.

    use std::sync::Arc;

    use stegcluster_fixtures::records::record;
    use stegcluster_platform::net::faults::FaultGate;
    use stegcluster_platform::observe::metrics::Metrics;
    use stegcluster_platform::rt::RaftRt;
    use tokio::sync::watch;

    use super::*;
    use crate::peer::envelope::LocalPeer;
    use crate::peer::link::LinkPool;
    use crate::solo::KnownRecords;
    use crate::state::{Dismissal, Refusal};
    use crate::store::{LogWriter, MemoryStore};
    use crate::view::LeaderView;

    /// The caller must keep the returned sender alive, or the view channel closes.
    fn unjoined() -> (FallbackLedger, watch::Sender<Arc<LeaderView>>) {
        let handle = tokio::runtime::Handle::current();
        let links = LinkPool::new(
            RaftRt::new(handle.clone()),
            LocalPeer::new("n1".parse().unwrap()),
            FaultGate::default(),
        );
        let (views, viewed) = watch::channel(Arc::new(LeaderView::default()));
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let metrics = Arc::new(Metrics::new());
        let writer = LogWriter::start(Arc::clone(&store), Arc::clone(&metrics)).unwrap();
        let rt = RaftRt::new(handle);
        let journal = Journal::open(Arc::clone(&store), writer, rt, metrics).unwrap();
        let access = FallbackLedger {
            submitter: Submitter::new(
                Arc::default(),
                viewed,
                links,
                Default::default(),
                Default::default(),
            ),
            state: StateChannel::default(),
            journal,
            store,
        };
        (access, views)
    }

    #[tokio::test]
    async fn request_in_flight_when_solo_begins_is_journalled_under_its_id() {
        let (access, _views) = unjoined();
        let mut pending = Box::pin(access.put(record("a", "a"), Durability::Local));
        assert!(futures_util::poll!(&mut pending).is_pending());
        assert_eq!(access.journal.size().records, 0);
        access.state.set(NodeState::Solo);
        let receipt = pending.await.unwrap();
        assert_eq!((receipt.replayed, receipt.durability), (false, Durability::Local));
        assert_eq!(receipt.record, Record { durability: Durability::Local, ..record("a", "a") });
        let again = access.put(record("a", "a"), Durability::Local).await.unwrap();
        assert!(again.replayed);
        assert_eq!(access.journal.size().records, 1);
    }

    #[tokio::test]
    async fn solo_node_rejects_records_that_need_a_quorum() {
        let (access, _views) = unjoined();
        let mut pending = Box::pin(access.put(record("a", "a"), Durability::Quorum));
        assert!(futures_util::poll!(&mut pending).is_pending());
        access.state.set(NodeState::Solo);
        assert!(matches!(pending.await, Err(SubmitError::Solo)));
        let rejected = access.put(record("a", "a"), Durability::Quorum).await;
        assert!(matches!(rejected, Err(SubmitError::Solo)));
        assert_eq!(access.journal.size().records, 0);
    }

    #[tokio::test]
    async fn refused_or_leaving_node_neither_waits_for_a_leader_nor_journals() {
        let (access, _views) = unjoined();
        let mut pending = Box::pin(access.put(record("a", "a"), Durability::Local));
        assert!(futures_util::poll!(&mut pending).is_pending());
        access.state.set(NodeState::Rejected(Refusal::Dismissed(Dismissal::Replaced)));
        let in_flight = pending.await.map(drop);
        let read = access.barrier().await;
        let write = access.put(record("b", "b"), Durability::Local).await.map(drop);
        for result in [in_flight, read, write] {
            assert!(matches!(result, Err(SubmitError::Rejected(_))), "{result:?}");
        }

        access.state.set(NodeState::Leaving { has_quorum: false });
        let write = access.put(record("c", "c"), Durability::Local).await;
        assert!(matches!(write, Err(SubmitError::Journal(JournalError::Closed))), "{write:?}");
        assert_eq!(access.journal.size().records, 0);
    }

    #[tokio::test]
    async fn solo_node_serves_only_stale_reads() {
        let (access, _views) = unjoined();
        assert!(access.ledger().is_none(), "nothing to read, and not in solo mode");
        access.state.set(NodeState::Solo);
        assert!(matches!(access.barrier().await, Err(SubmitError::Solo)));
        access.put(record("a", "a"), Durability::Local).await.unwrap();
        let known = KnownRecords::new(access.ledger().unwrap(), LedgerAccess::journal(&access));
        assert_eq!(known.count().unwrap(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn linearizable_reads_wait_for_the_drain() {
        let (access, _views) = unjoined();
        access.journal.append(record("a", "a")).await.unwrap();
        let rejected = access.barrier().await;
        assert!(matches!(rejected, Err(SubmitError::Draining { records: 1 })), "{rejected:?}");
    }

    /// A request that reuses the id with different content gets the journalled record back.
    #[tokio::test]
    async fn id_of_a_journalled_record_is_not_reused() {
        let (access, _views) = unjoined();
        access.journal.append(record("a", "first")).await.unwrap();
        let found = access.journal.get(&"a".parse().unwrap());
        assert_eq!(found.map(|found| found.stego_sha256), Some(record("a", "first").stego_sha256));
        let mut pending = Box::pin(access.put(record("a", "second"), Durability::Local));
        assert!(futures_util::poll!(&mut pending).is_pending());
        access.state.set(NodeState::Solo);
        assert_eq!(pending.await.unwrap().record.stego_sha256, record("a", "first").stego_sha256);
    }
}
