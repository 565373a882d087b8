//! Sends openraft's messages to peers. Begin with [`Connection`]. A connection is opened only when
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

use super::denials::Denials;
use super::pipeline::{self, APPEND, rpc_error};
use super::rollback::RollbackGuard;
use super::snapshot;
use super::state_machine::SnapshotData;
use super::types::{
    MemberNode, PRE_VOTE, Snapshot, SnapshotHead, TRANSFER, TypeConfig, VOTE, Vote,
};
use crate::consensus::peer::PeerError;
use crate::consensus::peer::link::{Lane, Link, Links};
use crate::ident::{NodeName, RaftId};
use crate::observe::traffic::Kind;

/// How long to wait before an unreachable peer is tried again. openraft's default, 200 ms to 1 s,
/// would delay a returning node needlessly.
const BACKOFF: Duration = Duration::from_millis(20);

/// How long a new commit index waits for entries that can be sent in the same message. The delay
/// does little harm: followers need the index only to update their own ledgers.
const COMMIT_ALONE_AFTER: Duration = Duration::from_millis(2);

/// Makes a [`Connection`] to each peer.
pub struct Network {
    links: Links,
    denials: Denials,
    rollback: Arc<RollbackGuard>,
}

impl Network {
    pub fn new(links: Links, denials: Denials, rollback: Arc<RollbackGuard>) -> Self {
        Self { links, denials, rollback }
    }

    fn connection(&self, target: u64, node: &MemberNode, entries: Lane) -> Connection {
        let to = |lane| self.links.to_member(RaftId(target), &node.raft_addr, lane);
        Connection {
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
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &MemberNode) -> Connection {
        self.connection(target, node, Lane::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberNode) -> Connection {
        self.connection(target, node, Lane::Heartbeat)
    }
}

/// The links to one peer, one for each kind of message.
pub struct Connection {
    name: NodeName,
    entries: Link,
    vote: Link,
    snapshot: Link,
    denials: Denials,
    rollback: Arc<RollbackGuard>,
}

impl Connection {
    /// Asks for a vote or a pre-vote, and notes a denial.
    async fn request_vote(
        &self,
        path: &str,
        request: &VoteRequest<TypeConfig>,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        let link = self.vote.current();
        let response = if self.rollback.admits(&self.name) {
            link.call(path, request, option.soft_ttl()).await
        } else {
            Err(link.unreachable("it has not responded since this node started"))
        };
        self.denials.note(&self.name, request, &response);
        response
    }
}

type RpcError = RPCError<TypeConfig>;

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.entries.current().call(APPEND, &rpc, option.soft_ttl()).await.map_err(rpc_error)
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
            pipeline::send(self.entries.current(), Box::pin(joined(input)), option.soft_ttl());
        Box::pin(async move { Ok(sending) })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let term = rpc.vote.leader_id.term;
        let answer = self.request_vote(VOTE, &rpc, &option).await;
        match &answer {
            Ok(answer) if answer.vote_granted => {
                self.vote.granted(Kind::Vote);
                tracing::info!(peer = %self.name, term, "received a vote");
            }
            Ok(_) => tracing::info!(peer = %self.name, term, "vote denied"),
            Err(error) => tracing::info!(peer = %self.name, term, cause = %error, "no vote"),
        }
        answer.map_err(rpc_error)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let answer = self.request_vote(PRE_VOTE, &rpc, &option).await;
        if answer.as_ref().is_ok_and(|answer| answer.vote_granted) {
            self.vote.granted(Kind::Prevote);
        }
        answer.map_err(rpc_error)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let head = SnapshotHead { vote, meta: snapshot.meta };
        let SnapshotData::Outgoing { ledger, sending } = snapshot.snapshot else {
            let error = AnyError::error("a received snapshot is never forwarded");
            return Err(StreamingError::Unreachable(Unreachable::new(&error)));
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot::send(&self.name, &self.snapshot, &head, ledger, &sending) => {
                sent.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.vote.current().call(TRANSFER, &request, option.soft_ttl()).await.map_err(rpc_error)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

/// Drops a request that contains only a commit index if the next request follows soon. This is
/// safe, because openraft treats the answer to a request as an answer to all earlier requests, too.
fn joined(
    requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> {
    futures_util::stream::unfold(requests.fuse(), |mut requests| async move {
        let mut request = requests.next().await?;
        while request.entries.is_empty() {
            match tokio::time::timeout(COMMIT_ALONE_AFTER, requests.next()).await {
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
    use crate::consensus::raft::types::{Entry, LogId};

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
    async fn a_commit_goes_along_with_entries_where_any_come_in_time() {
        let (sender, requests) = mpsc::channel(8);
        let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
        let mut joined = std::pin::pin!(joined(requests));
        for news in [request(5, 0, 4), request(5, 0, 5), request(5, 2, 5), request(7, 0, 6)] {
            sender.send(news).await.unwrap();
        }
        let mut next = async || joined.next().await.map(|r| (r.entries.len(), r.leader_commit));
        assert_eq!(next().await, Some((2, Some(id(1, 5)))));
        let started = tokio::time::Instant::now();
        assert_eq!(next().await, Some((0, Some(id(1, 6)))));
        assert_eq!(started.elapsed(), COMMIT_ALONE_AFTER);
        sender.send(request(7, 0, 7)).await.unwrap();
        drop(sender);
        assert_eq!(next().await, Some((0, Some(id(1, 7)))));
        assert_eq!(next().await, None);
    }
}
