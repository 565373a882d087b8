//! The handlers for Raft RPCs. Begin with [`mount`]. Each message from a leader updates
//! [`LastContact`]. For vote requests, the local failure detector decides whether the old leader's
//! lease still applies.

use std::io;
use std::sync::{Arc, OnceLock};

use futures_util::{StreamExt, stream};
use hyper::body::Incoming;
use openraft::entry::RaftEntry;
use openraft::raft::TransferLeaderRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_api::cluster::NodeStatus;
use stegcluster_api::failover::{MessageKind, Side};
use stegcluster_api::ident::{NodeName, RaftId, Term};
use stegcluster_platform::net::faults::{FaultGate, PeerRef, TrafficFlow};

use crate::observe::events::{EventBus, EventKind};
use crate::observe::history::OpenMessage;

#[cfg(feature = "simulation")]
use stegcluster_platform::sim::hooks;
#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};
use tokio::sync::mpsc;

use super::Consensus;
use super::leader_transfer::VOTER_STATUS;
use super::peer_check::{CheckRequest, CheckResponse};
use super::pipeline::{APPEND, APPEND_ALL, IN_FLIGHT_MAX};
use super::reads::{FOLLOWS, read_raft_state};
use super::types::{
    AppendRequest, AppendResponse, PRE_VOTE, TRANSFER, TypeConfig, VOTE, Vote, VoteRequest,
    position,
};
use crate::detector::{LastContact, Suspicion, Timeouts};
use crate::peer::CHECK;
use crate::peer::envelope::Envelope;
use crate::peer::frames::{FrameReader, encode_frame};
use crate::peer::routes::{Access, PeerResponse, Rejection, RequestBody, Routes, streamed};

/// Holds the [`Consensus`] handle once the node belongs to a cluster.
pub type ConsensusCell = Arc<OnceLock<Consensus>>;

const DIVERGED: &str = "the ledgers of the two nodes have diverged";

type TransferRpc = TransferLeaderRequest<TypeConfig>;

/// Adds a handler that needs this node's consensus.
fn route<Q, A, F, Fut>(routes: &mut Routes, path: &'static str, cell: &ConsensusCell, handle: F)
where
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + 'static,
    F: FnOnce(Consensus, Envelope, Q) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<A, Rejection>> + Send + 'static,
{
    let cell = Arc::clone(cell);
    routes.json(path, Access::Members, move |envelope, message| async move {
        handle(get_consensus(&cell)?, envelope, message).await
    });
}

/// Mounts the handlers for openraft's messages.
pub fn mount(
    routes: &mut Routes,
    cell: &ConsensusCell,
    contact: &LastContact,
    suspicion: &Suspicion,
    events: &EventBus,
    faults: &FaultGate,
) {
    let last_contact = contact.clone();
    route(routes, APPEND, cell, move |consensus, envelope, rpc: AppendRequest| async move {
        check_append(&consensus, &envelope.from, &rpc)?;
        last_contact.record(leader_of(&rpc.vote), term_of(&rpc.vote));
        let message = receive_first_entry(&consensus, &envelope, &rpc);
        let result = consensus.raft.append_entries(rpc).await;
        let response = result.map(AppendResponse::from).map_err(Rejection::unavailable)?;
        if let (Some(message), AppendResponse::Success) = (message, &response) {
            message.finish(true);
        }
        Ok(response)
    });
    {
        let cell = Arc::clone(cell);
        let contact = contact.clone();
        let faults = faults.clone();
        routes.raw(APPEND_ALL, Access::Members, move |envelope, body| async move {
            let consensus = get_consensus(&cell)?;
            check_not_diverged(&consensus, &envelope.from)?;
            Ok(handle_append_stream(consensus, envelope, contact, faults, body))
        });
    }
    mount_votes(routes, cell, suspicion, events);
    route(routes, FOLLOWS, cell, |consensus, envelope, leader: Vote| async move {
        check_sender(&consensus, &envelope.from, &leader)?;
        // Query the Raft task, because the metrics may have a stale vote.
        let vote = read_raft_state(&consensus.raft, |state| *state.vote_ref()).await;
        vote.map(|vote| vote.leader_id == leader.leader_id).map_err(Rejection::unavailable)
    });
    route(routes, VOTER_STATUS, cell, |consensus, _, (): ()| async move {
        Ok(consensus.voter_status())
    });
    route(routes, TRANSFER, cell, |consensus, envelope, request: TransferRpc| async move {
        check_sender(&consensus, &envelope.from, request.from_leader())?;
        if *request.to_node_id() == consensus.me().0 {
            receive(&consensus, MessageKind::Transfer, &envelope, request.from_leader())
                .finish(true);
        }
        consensus.raft.handle_transfer_leader(request).await.map_err(Rejection::unavailable)
    });
}

/// Mounts the handler for peer checks. `own_status` returns this node's status.
pub fn mount_checks(
    routes: &mut Routes,
    cell: &ConsensusCell,
    own_status: impl Fn() -> NodeStatus + Clone + Send + Sync + 'static,
) {
    route(routes, CHECK, cell, |consensus, envelope, request: CheckRequest| async move {
        let wants_status = request.wants_status;
        let handshake = consensus.handle_check(&envelope, request).await?;
        Ok(CheckResponse { handshake, status: wants_status.then(own_status) })
    });
}

/// Notes `rpc` in the history if it has the first entry of its leader's term.
fn receive_first_entry(
    consensus: &Consensus,
    envelope: &Envelope,
    rpc: &AppendRequest,
) -> Option<OpenMessage> {
    let term = term_of(&rpc.vote).0;
    let last = rpc.entries.last().map(RaftEntry::log_id);
    if position(rpc.prev_log_id.as_ref()).term < term && position(last.as_ref()).term == term {
        Some(receive(consensus, MessageKind::FirstEntry, envelope, &rpc.vote))
    } else {
        None
    }
}

/// Notes in the history that a request with this `vote` has arrived.
fn receive(
    consensus: &Consensus,
    kind: MessageKind,
    envelope: &Envelope,
    vote: &Vote,
) -> OpenMessage {
    consensus.links().history().begin(kind, Side::Receiver, &envelope.from, term_of(vote))
}

pub(super) fn get_consensus(cell: &ConsensusCell) -> Result<Consensus, Rejection> {
    let consensus =
        cell.get().ok_or_else(|| Rejection::unavailable("this node is still starting"))?;
    check_disk(consensus)?;
    Ok(consensus.clone())
}

/// Fails if the node's files are missing. Such a node keeps running, but must not count as a voter.
fn check_disk(consensus: &Consensus) -> Result<(), Rejection> {
    consensus.ctx.disk.failure().map_or(Ok(()), |cause| Err(Rejection::unavailable(cause)))
}

fn mount_votes(
    routes: &mut Routes,
    cell: &ConsensusCell,
    suspicion: &Suspicion,
    events: &EventBus,
) {
    let suspicion = suspicion.clone();
    let events = events.clone();
    route(routes, VOTE, cell, move |consensus, envelope, mut rpc: VoteRequest| async move {
        check_sender(&consensus, &envelope.from, &rpc.vote)?;
        let received = receive(&consensus, MessageKind::Vote, &envelope, &rpc.vote);
        if rpc.leadership_transfer_from.is_none() {
            // This node may have agreed in the suspicion poll before its own detector was sure.
            let timeouts = Timeouts::derive(&consensus.ctx.timings, consensus.links().rto_max());
            suspicion.wait_for_verdict(timeouts.evidence_wait).await;
            // The disk and the members may have changed during the wait.
            check_disk(&consensus)?;
            check_sender(&consensus, &envelope.from, &rpc.vote)?;
        }
        // Ignore the old leader's lease only if this node's own detector considers this leader
        // dead in this term.
        let view = consensus.view();
        let is_leader_dead = view.leader.is_some_and(|leader| suspicion.is_dead(leader, view.term));
        // openraft ignores the lease of a leader that has asked for the election.
        let leader_vote = view.leader.map(|leader| Vote::new_committed(view.term.0, leader.0));
        if is_leader_dead {
            rpc.leadership_transfer_from = leader_vote;
        }
        #[cfg(feature = "simulation")]
        let event = hooks::VoteEvent {
            voter: view.me,
            candidate: leader_of(&rpc.vote),
            leader: view.leader,
            term: view.term,
            for_term: term_of(&rpc.vote),
            lease_waived: rpc.leadership_transfer_from.is_some(),
            requested_at: stegcluster_platform::clock::now(),
            last_contact: view
                .leader
                .and_then(|leader| consensus.last_append.get(leader, view.term)),
        };
        #[cfg(feature = "simulation")]
        if mutation::is_active(Bug::VoteWithoutEvidence) {
            rpc.leadership_transfer_from = leader_vote;
        }
        let term = rpc.vote.leader_id.term;
        let response = consensus.raft.vote(rpc).await.map_err(Rejection::unavailable)?;
        received.finish(response.vote_granted);
        #[cfg(feature = "simulation")]
        event.record(response.vote_granted);
        tracing::info!(
            peer = %envelope.from, term, granted = response.vote_granted,
            "vote {}", if response.vote_granted { "granted" } else { "denied" }
        );
        let change = EventKind::Voted {
            node: events.reporter().clone(),
            candidate: envelope.from,
            granted: response.vote_granted,
        };
        events.emit(Term(term), change);
        Ok(response)
    });
    route(routes, PRE_VOTE, cell, |consensus, envelope, rpc: VoteRequest| async move {
        check_sender(&consensus, &envelope.from, &rpc.vote)?;
        consensus.raft.pre_vote(rpc).await.map_err(Rejection::unavailable)
    });
}

/// Rejects a Raft message in any of these cases:
///
/// - The sender is no longer a member. A stream may have begun while it was one.
/// - The Raft id in `vote` belongs to a known member other than the sender.
/// - This node's committed log has diverged from the sender's.
/// - This node has not passed the disk rollback check with the sender.
pub(super) fn check_sender(
    consensus: &Consensus,
    from: &NodeName,
    vote: &Vote,
) -> Result<(), Rejection> {
    if consensus.is_expelled(from, leader_of(vote)) {
        return Err(Rejection::forbidden(format!("{from} is not a member of this cluster")));
    }
    let view = consensus.view();
    let member = view.member(leader_of(vote));
    if let Some(other) = member.filter(|member| member.name != *from) {
        let reason = format!("{from} sent this message in the name of {}", other.name);
        return Err(Rejection::forbidden(reason));
    }
    check_not_diverged(consensus, from)?;
    if !consensus.rollback.is_verified(from) {
        return Err(Rejection::unavailable("this node is checking its disk for a rollback"));
    }
    Ok(())
}

fn check_not_diverged(consensus: &Consensus, from: &NodeName) -> Result<(), Rejection> {
    match consensus.comparisons.diverged(from) {
        Some(_) => Err(Rejection::forbidden(DIVERGED)),
        None => Ok(()),
    }
}

/// Like [`check_sender`], but also rejects an append that would overwrite committed entries. This
/// node may have their only copy.
fn check_append(
    consensus: &Consensus,
    from: &NodeName,
    rpc: &AppendRequest,
) -> Result<(), Rejection> {
    check_sender(consensus, from, &rpc.vote)?;
    if consensus.log.overwrites_committed(rpc) {
        consensus.comparisons.record(from, leader_of(&rpc.vote), true);
        return Err(Rejection::forbidden(DIVERGED));
    }
    #[cfg(feature = "simulation")]
    consensus.last_append.record(leader_of(&rpc.vote), term_of(&rpc.vote));
    Ok(())
}

pub(super) fn leader_of(vote: &Vote) -> RaftId {
    RaftId(vote.leader_id.voted_for)
}

pub(super) fn term_of(vote: &Vote) -> Term {
    Term(vote.leader_id.term)
}

/// Feeds a stream of appends to Raft, and responds to each in order once its entries are durable.
/// Ends at the first unsuccessful append or malformed request.
fn handle_append_stream(
    consensus: Consensus,
    envelope: Envelope,
    contact: LastContact,
    faults: FaultGate,
    body: RequestBody,
) -> PeerResponse {
    let ended = consensus.rt().token().child_token();
    let (received, mut in_flight) = mpsc::channel(IN_FLIGHT_MAX);
    let from = envelope.from.clone();
    let requests = AppendStream {
        frames: FrameReader::new(body.incoming).within(body.share),
        received,
        consensus: consensus.clone(),
        envelope,
        contact,
        faults: faults.clone(),
    };
    let requests = stream::unfold(requests, |mut requests| async move {
        match requests.next().await {
            Ok(request) => request.map(|request| (request, requests)),
            Err(rejection) => {
                let peer = &requests.envelope.from;
                tracing::warn!(%peer, cause = rejection.reason, "stopped reading from the leader");
                None
            }
        }
    });
    let requests = requests.take_until(ended.clone().cancelled_owned());
    let responses = consensus.raft.stream_append(requests);
    let responses = responses.take_until(ended.clone().cancelled_owned());
    // End `requests` when the response is dropped, or openraft's task could wait forever.
    let guard = ended.drop_guard();
    streamed(responses.then(move |result| {
        let _guard = &guard;
        if let (Ok(Some(first_entry)), Ok(Ok(_))) = (in_flight.try_recv(), &result) {
            first_entry.finish(true);
        }
        let faults = faults.clone();
        let from = from.clone();
        async move {
            faults.wait_allowed(PeerRef::Name(&from), TrafficFlow::Out).await;
            let response = AppendResponse::from(result.map_err(io::Error::other)?);
            encode_frame(&response).map_err(io::Error::other)
        }
    }))
}

/// An incoming stream of `AppendEntries` requests.
struct AppendStream {
    frames: FrameReader<Incoming>,
    /// Limits the requests in flight: each has an item here until its response.
    received: mpsc::Sender<Option<OpenMessage>>,
    consensus: Consensus,
    envelope: Envelope,
    contact: LastContact,
    faults: FaultGate,
}

impl AppendStream {
    /// Returns the next request, or `None` at the end of the stream.
    async fn next(&mut self) -> Result<Option<AppendRequest>, Rejection> {
        let Ok(slot) = self.received.reserve().await else { return Ok(None) };
        let frame = self.frames.next().await.map_err(Rejection::bad_request)?;
        let Some(json) = frame else {
            return Ok(None);
        };
        self.faults.wait_allowed(PeerRef::Name(&self.envelope.from), TrafficFlow::In).await;
        let request: AppendRequest = serde_json::from_slice(&json)
            .map_err(|error| Rejection::bad_request(format!("message: {error}")))?;
        check_append(&self.consensus, &self.envelope.from, &request)?;
        self.contact.record(leader_of(&request.vote), term_of(&request.vote));
        slot.send(receive_first_entry(&self.consensus, &self.envelope, &request));
        Ok(Some(request))
    }
}
