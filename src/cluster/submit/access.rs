//! The service layer's access to the ledger.
//!
//! A request waits for a leader, until solo mode begins. From then on it fails at once.

use std::pin::Pin;
use std::sync::Arc;

use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::SUBMIT_TIMEOUT;
use stegcluster_api::record::Record;
#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};

use super::{Receipt, SubmitError, Submitter};
use crate::ledger::query::Ledger;
use crate::ledger::{Command, Outcome};
use crate::state::{NodeState, StateChannel};
use crate::store::Store;

/// The future returned by [`LedgerAccess`] methods.
pub type LedgerFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SubmitError>> + Send + 'a>>;

/// Access to the replicated ledger and to this node's copy of it. Tests implement it without a
/// cluster.
pub trait LedgerAccess: Send + Sync + 'static {
    /// Commits a record, or returns the existing record with the same id.
    ///
    /// # Cancel safety
    /// Not cancel-safe: call it from a task that runs to its end.
    fn put(&self, record: Record) -> LedgerFuture<'_, Receipt>;

    /// Commits idempotent commands in order; see [`Submitter::propose`].
    ///
    /// # Cancel safety
    /// Commands that were already sent may be committed even if this future is dropped.
    fn propose(&self, commands: Vec<Command>) -> LedgerFuture<'_, Vec<Outcome>>;

    /// Like [`Self::barrier`], but waits as long as a write. Cancel-safe.
    fn catch_up(&self) -> LedgerFuture<'_, ()> {
        self.barrier()
    }

    /// Waits until the local replica has every record acknowledged before the call. Cancel-safe.
    fn barrier(&self) -> LedgerFuture<'_, ()>;

    /// Deletes the records of a test run on all nodes, and returns their number. They may be
    /// deleted even if this future is dropped.
    fn end_test_run(&self, run: RecordId) -> LedgerFuture<'_, u64>;

    /// Returns the local replica; `None` until the node joins a cluster or begins solo mode.
    fn ledger(&self) -> Option<Ledger>;
}

/// The [`LedgerAccess`] of a real node. Cheap to clone.
#[derive(Clone)]
pub struct ClusterLedger {
    /// Sends writes and read barriers to the leader.
    pub submitter: Submitter,
    /// Makes requests fail at once in solo mode, or after the disk has failed.
    pub state: StateChannel,
    /// Read directly in solo mode, when Raft may not have started.
    pub store: Arc<dyn Store>,
}

/// Returns why a node in `state` sends no request to a leader, or `None` if it does.
fn obstacle(state: &NodeState) -> Option<SubmitError> {
    match state {
        NodeState::Forming | NodeState::Joining { .. } | NodeState::Member { .. } => None,
        NodeState::Solo => Some(SubmitError::Solo),
        NodeState::Failed(condition) => Some(SubmitError::Unhealthy { condition: *condition }),
    }
}

impl ClusterLedger {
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

impl LedgerAccess for ClusterLedger {
    fn put(&self, record: Record) -> LedgerFuture<'_, Receipt> {
        #[cfg(feature = "simulation")]
        if mutation::is_active(Bug::AcknowledgeInSolo) && self.state.get() == NodeState::Solo {
            return Box::pin(async { Ok(Receipt { record, replayed: false }) });
        }
        Box::pin(self.through_leader(self.submitter.put(record)))
    }

    fn propose(&self, commands: Vec<Command>) -> LedgerFuture<'_, Vec<Outcome>> {
        Box::pin(self.through_leader(self.submitter.propose(commands)))
    }

    fn catch_up(&self) -> LedgerFuture<'_, ()> {
        Box::pin(self.through_leader(self.submitter.barrier_within(SUBMIT_TIMEOUT)))
    }

    fn barrier(&self) -> LedgerFuture<'_, ()> {
        Box::pin(self.through_leader(self.submitter.barrier()))
    }

    fn end_test_run(&self, run: RecordId) -> LedgerFuture<'_, u64> {
        Box::pin(self.through_leader(self.submitter.end_test_run(run)))
    }

    fn ledger(&self) -> Option<Ledger> {
        if self.state.get() == NodeState::Solo {
            return Some(Ledger::new(Arc::clone(&self.store)));
        }
        self.submitter.ledger()
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    //! Tests of [`ClusterLedger`] on a node that belongs to no cluster.

    use std::sync::Arc;

    use stegcluster_fixtures::records::record;
    use stegcluster_platform::net::faults::FaultGate;
    use stegcluster_platform::rt::RaftRt;
    use tokio::sync::watch;

    use super::*;
    use crate::peer::envelope::LocalPeer;
    use crate::peer::link::Links;
    use crate::store::MemoryStore;
    use crate::view::LeaderView;

    /// The caller must keep the returned sender alive, or the view channel closes.
    fn unjoined() -> (ClusterLedger, watch::Sender<Arc<LeaderView>>) {
        let handle = tokio::runtime::Handle::current();
        let links = Links::new(
            RaftRt::new(handle),
            LocalPeer::new("n1".parse().unwrap()),
            FaultGate::default(),
        );
        let (views, viewed) = watch::channel(Arc::new(LeaderView::default()));
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let access = ClusterLedger {
            submitter: Submitter::new(
                Arc::default(),
                viewed,
                links,
                Default::default(),
                Default::default(),
            ),
            state: StateChannel::default(),
            store,
        };
        (access, views)
    }

    #[tokio::test]
    async fn solo_mode_ends_a_waiting_write_and_rejects_new_ones() {
        let (access, _views) = unjoined();
        let mut pending = access.put(record("a", "a"));
        assert!(futures_util::poll!(&mut pending).is_pending());
        access.state.set(NodeState::Solo);
        assert!(matches!(pending.await, Err(SubmitError::Solo)));
        assert!(matches!(access.put(record("b", "b")).await, Err(SubmitError::Solo)));
        assert!(matches!(access.propose(Vec::new()).await, Err(SubmitError::Solo)));
        assert_eq!(access.ledger().unwrap().head().unwrap().records, 0);
    }

    #[tokio::test]
    async fn solo_node_serves_only_stale_reads() {
        let (access, _views) = unjoined();
        assert!(access.ledger().is_none(), "nothing to read, and not in solo mode");
        access.state.set(NodeState::Solo);
        assert!(matches!(access.barrier().await, Err(SubmitError::Solo)));
        assert!(matches!(access.catch_up().await, Err(SubmitError::Solo)));
        assert!(access.ledger().is_some());
    }
}
