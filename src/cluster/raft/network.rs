//! Sends openraft's messages to peers. A connection is opened only when there is a message to send.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::entry::RaftEntry;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteResponse,
};
use openraft::{AnyError, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use stegcluster_api::failover::{MessageKind, Side};
use stegcluster_api::ident::{NodeName, RaftId, Term};
use stegcluster_api::traffic::RpcKind;
use stegcluster_platform::clock;

use super::denials::{Ballot, VoteDenials};
use super::heartbeat::Heartbeats;
use super::log_match::{MatchFinder, VoterLogs};
use super::log_store::LogStore;
use super::pipeline::{APPEND, AppendResult, EntryRange, Replicator, rpc_error};
use super::rollback::RollbackGuard;
use super::snapshot;
use super::state_machine::SnapshotData;
use super::types::{
    LogId, MemberNode, PRE_VOTE, Snapshot, SnapshotHeader, TRANSFER, TypeConfig, VOTE, Vote,
    VoteRequest,
};
use crate::observe::history::HistoryRecorder;
use crate::peer::PeerError;
use crate::peer::link::{Lane, Link, Links};

/// A follower has this many heartbeat intervals to store a batch of entries.
const HEARTBEATS_PER_APPEND_TIMEOUT: u32 = 2;

/// A new commit index waits for half a round trip to be piggybacked on entries, within these
/// bounds. Followers need the index only to apply entries, and their reads wait longer than that
/// for the leader's quorum.
const COMMIT_LINGER_MIN: Duration = Duration::from_millis(2);
const COMMIT_LINGER_MAX: Duration = Duration::from_millis(15);
/// While entries keep coming, followers learn a new commit index at most this often. That also
/// delays a linearizable read on a follower.
const COMMIT_INTERVAL: Duration = Duration::from_millis(5);

/// openraft's network factory: creates a [`RaftClient`] for each peer.
pub struct Network {
    pub links: Links,
    pub denials: VoteDenials,
    pub rollback: Arc<RollbackGuard>,
    pub log: LogStore,
    pub voter_logs: VoterLogs,
}

impl Network {
    fn client(&self, target: u64, node: &MemberNode, appender: Appender) -> RaftClient {
        let lane = match appender {
            Appender::Entries(_) => Lane::Raft,
            Appender::Heartbeats(_) => Lane::Background,
        };
        self.links.addresses().bind(RaftId(target), &node.name);
        let to = |lane| self.links.to_member(RaftId(target), &node.raft_addr, lane);
        RaftClient {
            name: node.name.clone(),
            target: RaftId(target),
            appends: to(lane),
            appender,
            voter_logs: self.voter_logs.clone(),
            vote: to(Lane::Raft),
            snapshot: to(Lane::Snapshot),
            denials: self.denials.clone(),
            history: self.links.history().clone(),
            rollback: Arc::clone(&self.rollback),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = RaftClient;

    async fn new_client(&mut self, target: u64, node: &MemberNode) -> RaftClient {
        let finder = MatchFinder::new(RaftId(target), self.log.clone(), self.voter_logs.clone());
        self.client(target, node, Appender::Entries(Replicator::new(Some(finder))))
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberNode) -> RaftClient {
        self.client(target, node, Appender::Heartbeats(Heartbeats::default()))
    }
}

/// What a client sends `AppendEntries` requests for.
enum Appender {
    Entries(Replicator),
    Heartbeats(Heartbeats),
}

/// The links to one peer, one for each kind of message.
pub struct RaftClient {
    name: NodeName,
    target: RaftId,
    appends: Link,
    appender: Appender,
    voter_logs: VoterLogs,
    vote: Link,
    snapshot: Link,
    history: HistoryRecorder,
    denials: VoteDenials,
    rollback: Arc<RollbackGuard>,
}

impl RaftClient {
    /// Sends a vote or pre-vote request, and records a denial.
    async fn request_vote(
        &self,
        ballot: Ballot,
        request: &VoteRequest,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        let path = match ballot {
            Ballot::PreVote => PRE_VOTE,
            Ballot::Vote => VOTE,
        };
        let link = self.vote.refreshed();
        let response = if self.rollback.is_verified(&self.name) {
            // TCP would resend a lost packet only after openraft's fixed timeout.
            link.call_hedged(path, request, option.soft_ttl()).await
        } else {
            Err(PeerError::NotAsked { peer: link.addr().to_owned() })
        };
        self.denials.record(ballot, &self.name, request, &response);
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
    ) -> AppendResult {
        let response = self.appends.refreshed().call(APPEND, &rpc, option.soft_ttl()).await;
        EntryRange::new(&rpc).to_result(response.map_err(rpc_error)?)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let link = self.appends.refreshed();
        let results = match &mut self.appender {
            Appender::Entries(replicator) => {
                let timeout = option.hard_ttl() * HEARTBEATS_PER_APPEND_TIMEOUT;
                let own_link = link.clone();
                let requests = coalesce(input, move || own_link.one_way_delay());
                replicator.send(link, Box::pin(requests), timeout)
            }
            Appender::Heartbeats(heartbeats) => {
                let mut input = input;
                let result = async move {
                    let request = input.next().await?;
                    let range = EntryRange::new(&request);
                    let response = heartbeats.send(link, request, option.soft_ttl()).await;
                    Some(response.map_err(rpc_error).and_then(|it| range.to_result(it)))
                };
                Box::pin(result.into_stream().filter_map(std::future::ready))
            }
        };
        Box::pin(async move { Ok(results) })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let term = rpc.vote.leader_id.term;
        self.denials.log_election(&rpc);
        let message = self.history.begin(MessageKind::Vote, Side::Sender, &self.name, Term(term));
        let response = self.request_vote(Ballot::Vote, &rpc, &option).await;
        if let Ok(response) = &response {
            message.finish(response.vote_granted);
        }
        if let Ok(VoteResponse { vote_granted: true, last_log_id, .. }) = &response {
            self.voter_logs.record(self.target, term, *last_log_id);
            self.vote.record_granted(RpcKind::Vote);
            let peer = &self.name;
            tracing::info!(%peer, term, "received vote from {peer} for term {term}");
        }
        response.map_err(rpc_error)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response = self.request_vote(Ballot::PreVote, &rpc, &option).await;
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
}

/// Drops a request without entries if another follows within about `one_way_delay`. This is safe,
/// because openraft treats acknowledgements as cumulative.
///
/// Requests with uncommitted entries raise the commit index at most once per [`COMMIT_INTERVAL`],
/// so that a busy follower applies several entries together. The commit of those entries then sends
/// the newest index.
fn coalesce(
    requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    one_way_delay: impl Fn() -> Duration,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> {
    let requests = futures_util::stream::unfold(requests.fuse(), move |mut requests| {
        let linger = one_way_delay().clamp(COMMIT_LINGER_MIN, COMMIT_LINGER_MAX);
        async move {
            let mut request = requests.next().await?;
            let deadline = clock::now() + linger;
            while request.entries.is_empty() {
                match tokio::time::timeout_at(deadline, requests.next()).await {
                    Ok(Some(next)) => request = next,
                    Ok(None) | Err(_) => break,
                }
            }
            Some((request, requests))
        }
    });
    let mut announced: Option<AnnouncedCommit> = None;
    requests.map(move |mut request| {
        let has_uncommitted = request.entries.last().map(RaftEntry::log_id) > request.leader_commit;
        let recent = announced.filter(|commit| commit.at.elapsed() < COMMIT_INTERVAL);
        match recent {
            Some(commit) if has_uncommitted => request.leader_commit = commit.log_id,
            _ => {
                announced =
                    Some(AnnouncedCommit { log_id: request.leader_commit, at: clock::now() })
            }
        }
        request
    })
}

/// The newest commit index that was sent to a follower.
#[derive(Clone, Copy)]
struct AnnouncedCommit {
    log_id: Option<LogId>,
    at: clock::Instant,
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::raft::testing::{append_request, log_id};

    fn request(index: u64, entries: u64, committed: u64) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            leader_commit: Some(log_id(committed)),
            ..append_request(index, entries)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_piggybacked_on_the_next_append() {
        let (sender, requests) = mpsc::channel(8);
        let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
        let mut coalesced = std::pin::pin!(coalesce(requests, || Duration::ZERO));
        for append in [request(5, 0, 4), request(5, 0, 5), request(5, 2, 5), request(7, 0, 6)] {
            sender.send(append).await.unwrap();
        }
        let mut next = async || coalesced.next().await.map(|r| (r.entries.len(), r.leader_commit));
        assert_eq!(next().await, Some((2, Some(log_id(5)))));
        let started = tokio::time::Instant::now();
        assert_eq!(next().await, Some((0, Some(log_id(6)))));
        assert_eq!(started.elapsed(), COMMIT_LINGER_MIN);
        // These entries follow too soon to raise the commit index.
        sender.send(request(7, 1, 7)).await.unwrap();
        assert_eq!(next().await, Some((1, Some(log_id(6)))));
        sender.send(request(8, 0, 8)).await.unwrap();
        drop(sender);
        assert_eq!(next().await, Some((0, Some(log_id(8)))));
        assert_eq!(next().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_waits_longer_on_a_slow_link() {
        let ms = Duration::from_millis;
        for (one_way_delay, linger) in [(ms(7), ms(7)), (ms(150), COMMIT_LINGER_MAX)] {
            let requests = futures_util::stream::iter([request(5, 0, 5)]);
            let requests = requests.chain(futures_util::stream::pending());
            let started = tokio::time::Instant::now();
            std::pin::pin!(coalesce(requests, || one_way_delay)).next().await.unwrap();
            assert_eq!(started.elapsed(), linger);
        }
    }
}
