//! Linearizable reads (`ReadIndex`; Raft dissertation, section 6.4).
//!
//! The leader has every acknowledged record, unless it has been deposed. So after a read arrives,
//! it confirms its leadership with a quorum, and returns the index that must be applied before the
//! read is served. One round serves all reads queued at its start. openraft's own ReadIndex would
//! believe the acknowledgements of `heartbeat` and `log_match`, which may predate the read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::Fatal;
use openraft::{RaftState, ServerState};
use stegcluster_api::ident::RaftId;
use stegcluster_api::limits::READS_PER_ROUND_MAX;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::types::{LogId, StoredMembership, TypeConfig, Vote};
use super::{ProposeError, Raft, RaftContext};
use crate::peer::link::Lane;
use crate::view::majority;

/// The route that checks whether a voter's latest vote is for the given leader and term.
pub const FOLLOWS: &str = "/raft/follows";

/// The reply channel of a read that waits for its read index.
pub type PendingRead = oneshot::Sender<Result<u64, ProposeError>>;

type VoterLocks = BTreeMap<u64, Arc<Mutex<()>>>;

/// Confirms this node's leadership for batches of reads.
pub struct ReadIndexWorker {
    pub ctx: Arc<RaftContext>,
    pub raft: Raft,
}

/// The leader's vote, read index and membership, captured before it asks a quorum to confirm its
/// leadership.
struct Leadership {
    vote: Vote,
    index: u64,
    membership: Arc<StoredMembership>,
}

impl ReadIndexWorker {
    /// Serves queued reads in rounds until the channel closes.
    pub async fn run(self, mut waiting: mpsc::Receiver<PendingRead>) {
        let mut reads = Vec::new();
        // Allow one request in flight per voter, so that connections to a hung voter do not pile
        // up.
        let mut locks = BTreeMap::new();
        while waiting.recv_many(&mut reads, READS_PER_ROUND_MAX).await > 0 {
            let index = self.confirm_leadership(&mut locks).await;
            for read in reads.drain(..) {
                // An error means that the read was cancelled.
                let _ = read.send(index.clone());
            }
        }
    }

    async fn confirm_leadership(&self, locks: &mut VoterLocks) -> Result<u64, ProposeError> {
        let RaftContext { me, links, timings, .. } = &*self.ctx;
        let timeout = Duration::from_millis(timings.heartbeat_interval_ms);
        let leadership = read_raft_state(&self.raft, leadership).await;
        let leadership = leadership.map_err(|fatal| ProposeError::Stopped(fatal.to_string()))?;
        let Leadership { vote, index, membership } = leadership.ok_or(ProposeError::NotLeader)?;
        let mut acked = BTreeSet::from([me.0]);
        let (ack_tx, mut ack_rx) = mpsc::channel(1);
        for voter in membership.voter_ids().filter(|voter| *voter != me.0) {
            let Some(node) = membership.get_node(&voter) else { continue };
            let link = links.to_member(RaftId(voter), &node.raft_addr, Lane::Background);
            let lock = Arc::clone(locks.entry(voter).or_default());
            let ack_tx = ack_tx.clone();
            // Spawn each request, because cancelling it would close its connection.
            links.rt().spawn_until_stop("read round", async move {
                let _guard = tokio::select! {
                    lock = lock.lock() => lock,
                    () = ack_tx.closed() => return,
                };
                if let Ok(true) = link.call(FOLLOWS, &vote, timeout).await {
                    // An error means that the leadership check has already finished.
                    let _ = ack_tx.send(voter).await;
                }
            });
        }
        drop(ack_tx);
        while !is_quorum(&membership, &acked) {
            acked.insert(ack_rx.recv().await.ok_or(ProposeError::NotLeader)?);
        }
        Ok(index)
    }
}

/// Returns `None` if this node is not the leader.
fn leadership(state: &RaftState<TypeConfig>) -> Option<Leadership> {
    if state.server_state != ServerState::Leader {
        return None;
    }
    let vote = *state.vote_ref();
    // A new leader's commit index may be stale until it commits an entry of its own term. Until
    // then, use the last log index.
    let own_term = |last: &&LogId| last.committed_leader_id().term == vote.leader_id.term;
    let index = state.local_committed().filter(own_term).or(state.log_ids.last())?.index();
    let membership = Arc::clone(state.membership_state.effective());
    Some(Leadership { vote, index, membership })
}

/// Returns true if `nodes` is a majority of every voter set (two during joint consensus).
fn is_quorum(membership: &StoredMembership, nodes: &BTreeSet<u64>) -> bool {
    let mut configs = membership.get_joint_config().iter();
    configs.all(|voters| voters.intersection(nodes).count() >= majority(voters.len()))
}

/// Calls `read` in the Raft task. Unlike openraft's `with_raft_state`, this logs no error if the
/// future is dropped, as it is when a peer disconnects.
pub(super) async fn read_raft_state<T: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
) -> Result<T, Fatal<TypeConfig>> {
    let (reply, result) = oneshot::channel();
    raft.external_request(|state| drop(reply.send(read(state)))).await?;
    result.await.map_err(|_| Fatal::Stopped)
}
