//! Sends openraft's messages to peers. Begin with [`RaftClient`]. A connection is opened only when
//! there is a message to send.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_api::traffic::RpcKind;

use super::denials::VoteDenials;
use super::pipeline::{self, APPEND, rpc_error};
use super::rollback::RollbackGuard;
use super::snapshot;
use super::state_machine::SnapshotData;
use super::types::{
    MemberNode, PRE_VOTE, Snapshot, SnapshotHeader, TRANSFER, TypeConfig, VOTE, Vote,
};
use crate::peer::PeerError;
use crate::peer::link::{Lane, Link, LinkPool};

/// How long to wait before an unreachable peer is tried again. openraft's default, 200 ms to 1 s,
/// would delay a returning node needlessly.
const BACKOFF: Duration = Duration::from_millis(20);

/// How long a new commit index waits to be piggybacked on entries. Followers need the index only to
/// apply entries, so the delay does little harm.
const COMMIT_LINGER: Duration = Duration::from_millis(2);

/// openraft's network factory: creates a [`RaftClient`] for each peer.
pub struct Network {
    links: LinkPool,
    denials: VoteDenials,
    rollback: Arc<RollbackGuard>,
}

impl Network {
    /// Creates a factory whose clients share `links`.
    pub fn new(links: LinkPool, denials: VoteDenials, rollback: Arc<RollbackGuard>) -> Self {
        Self { links, denials, rollback }
    }

    fn client(&self, target: u64, node: &MemberNode, entries: Lane) -> RaftClient {
        let to = |lane| self.links.to_member(RaftId(target), &node.raft_addr, lane);
        RaftClient {
            name: node.name.clone(),
            entries: to(entries),
            vote: to(Lane::Vote),
            snapshot: to(Lane::Snapshot),
            denials: self.denials.clone(),
            rollback: Arc::clone(&self.rollback),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = RaftClient;

    async fn new_client(&mut self, target: u64, node: &MemberNode) -> RaftClient {
        self.client(target, node, Lane::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberNode) -> RaftClient {
        self.client(target, node, Lane::Heartbeat)
    }
}

/// The links to one peer, one for each kind of message.
pub struct RaftClient {
    name: NodeName,
    entries: Link,
    vote: Link,
    snapshot: Link,
    denials: VoteDenials,
    rollback: Arc<RollbackGuard>,
}

impl RaftClient {
    /// Sends a vote or pre-vote request, and records a denial.
    async fn request_vote(
        &self,
        path: &str,
        request: &VoteRequest<TypeConfig>,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        let link = self.vote.refreshed();
        let response = if self.rollback.is_verified(&self.name) {
            link.call(path, request, option.soft_ttl()).await
        } else {
            Err(link.unreachable("it has not responded since this node started"))
        };
        self.denials.record(&self.name, request, &response);
        response
    }
}

type RpcError = RPCError<TypeConfig>;

impl RaftNetworkV2<TypeConfig> for RaftClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.entries.refreshed().call(APPEND, &rpc, option.soft_ttl()).await.map_err(rpc_error)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let sending =
            pipeline::send(self.entries.refreshed(), Box::pin(coalesce(input)), option.soft_ttl());
        Box::pin(async move { Ok(sending) })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let term = rpc.vote.leader_id.term;
        self.denials.log_election(&rpc);
        let response = self.request_vote(VOTE, &rpc, &option).await;
        if response.as_ref().is_ok_and(|response| response.vote_granted) {
            self.vote.record_granted(RpcKind::Vote);
            let peer = &self.name;
            tracing::info!(%peer, term, "received vote from {peer} for term {term}");
        }
        response.map_err(rpc_error)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response = self.request_vote(PRE_VOTE, &rpc, &option).await;
        if response.as_ref().is_ok_and(|response| response.vote_granted) {
            self.vote.record_granted(RpcKind::Prevote);
        }
        response.map_err(rpc_error)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let head = SnapshotHeader { vote, meta: snapshot.meta };
        let SnapshotData::Outgoing { ledger, activity } = snapshot.snapshot else {
            let error = AnyError::error("a received snapshot is never forwarded");
            return Err(StreamingError::Unreachable(Unreachable::new(&error)));
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot::send(&self.name, &self.snapshot, &head, ledger, &activity) => {
                sent.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.vote.refreshed().call(TRANSFER, &request, option.soft_ttl()).await.map_err(rpc_error)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

/// Drops a request without entries if another follows within [`COMMIT_LINGER`]. This is safe,
/// because openraft treats acknowledgements as cumulative.
fn coalesce(
    requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> {
    futures_util::stream::unfold(requests.fuse(), |mut requests| async move {
        let mut request = requests.next().await?;
        while request.entries.is_empty() {
            match tokio::time::timeout(COMMIT_LINGER, requests.next()).await {
                Ok(Some(next)) => request = next,
                Ok(None) | Err(_) => break,
            }
        }
        Some((request, requests))
    })
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry as _;
    use openraft::vote::RaftLeaderId as _;
    use tokio::sync::mpsc;

    use super::*;
    use crate::raft::types::{Entry, LogId};

    fn id(term: u64, index: u64) -> LogId {
        let leader = openraft::impls::leader_id_std::LeaderId::new(term, 1);
        LogId::new(leader.to_committed(), index)
    }

    fn request(index: u64, entries: u64, committed: u64) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(1, index)),
            entries: (1..=entries).map(|next| Entry::new_blank(id(1, index + next))).collect(),
            leader_commit: Some(id(1, committed)),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_piggybacked_on_the_next_append() {
        let (sender, requests) = mpsc::channel(8);
        let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
        let mut coalesced = std::pin::pin!(coalesce(requests));
        for append in [request(5, 0, 4), request(5, 0, 5), request(5, 2, 5), request(7, 0, 6)] {
            sender.send(append).await.unwrap();
        }
        let mut next = async || coalesced.next().await.map(|r| (r.entries.len(), r.leader_commit));
        assert_eq!(next().await, Some((2, Some(id(1, 5)))));
        let started = tokio::time::Instant::now();
        assert_eq!(next().await, Some((0, Some(id(1, 6)))));
        assert_eq!(started.elapsed(), COMMIT_LINGER);
        sender.send(request(7, 0, 7)).await.unwrap();
        drop(sender);
        assert_eq!(next().await, Some((0, Some(id(1, 7)))));
        assert_eq!(next().await, None);
    }
}
