//! Receives openraft's messages from peers, and passes them to Raft. Begin with [`mount`]. Each
//! message from a leader is noted as a sign of life. When a peer asks for a vote, this node's own
//! detector decides whether the old leader counts as dead.

use std::io;
use std::sync::{Arc, OnceLock};

use futures_util::{StreamExt, stream};
use hyper::body::Incoming;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::Consensus;
use super::leader_transfer::FITNESS;
use super::peer_check::CHECK;
use super::pipeline::{APPEND, APPEND_ALL, UNANSWERED_MAX};
use super::reads::FOLLOWS;
use super::types::{PRE_VOTE, TRANSFER, TypeConfig, VOTE, Vote};
use crate::consensus::detector::{Contact, Verdict};
use crate::consensus::peer::envelope::Envelope;
use crate::consensus::peer::frames::{Frames, frame};
use crate::consensus::peer::routes::{Admit, PeerResponse, Refusal, Routes, streamed};
use crate::host::net::faults::{Gate, Peer, Way};
use crate::ident::{RaftId, Term};
use crate::observe::events::{Change, Events};
#[cfg(sim)]
use crate::sim::{
    hooks,
    mutation::{self, Bug},
};

/// This node's consensus; empty until the node belongs to a cluster.
pub type LateConsensus = Arc<OnceLock<Consensus>>;

const DIVERGED: &str = "this node has committed entries that the leader lacks";

type Append = AppendEntriesRequest<TypeConfig>;
type Transfer = TransferLeaderRequest<TypeConfig>;
type VoteAsked = VoteRequest<TypeConfig>;

/// Adds a handler that needs this node's consensus.
fn answer<Q, A, F, Fut>(routes: &mut Routes, path: &'static str, late: &LateConsensus, handle: F)
where
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + 'static,
    F: Fn(Consensus, Envelope, Q) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<A, Refusal>> + Send + 'static,
{
    let late = Arc::clone(late);
    routes.json(path, Admit::Members, move |envelope, message| {
        let answer = ready(&late).map(|consensus| handle(consensus, envelope, message));
        async move { answer?.await }
    });
}

/// Mounts the handlers for openraft's messages.
pub fn mount(
    routes: &mut Routes,
    late: &LateConsensus,
    contact: &Contact,
    verdict: &Verdict,
    events: &Events,
    gate: &Gate,
) {
    let heard = contact.clone();
    answer(routes, APPEND, late, move |consensus, envelope, rpc: Append| {
        let contact = heard.clone();
        async move {
            check_append(&consensus, &envelope, &rpc)?;
            contact.heard(leader_of(&rpc.vote), term_of(&rpc.vote));
            consensus.raft.append_entries(rpc).await.map_err(failed)
        }
    });
    {
        let (late, contact, gate) = (Arc::clone(late), contact.clone(), gate.clone());
        routes.raw(APPEND_ALL, Admit::Members, move |envelope, body| {
            let (late, contact, gate) = (Arc::clone(&late), contact.clone(), gate.clone());
            async move { Ok(take_appends(ready(&late)?, envelope, contact, gate, body)) }
        });
    }
    mount_votes(routes, late, contact, verdict, events);
    answer(routes, CHECK, late, |consensus, envelope, request| async move {
        consensus.respond_to_check(&envelope.from, request).await
    });
    answer(routes, FOLLOWS, late, |consensus, envelope, leader: Vote| async move {
        for_itself(&consensus, &envelope, &leader)?;
        // Ask Raft's own task: the metrics may not show this node's newest vote yet.
        let vote = consensus.raft.with_raft_state(|state| *state.vote_ref()).await;
        vote.map(|vote| vote.leader_id == leader.leader_id).map_err(failed)
    });
    answer(routes, FITNESS, late, |consensus, _, (): ()| async move { Ok(consensus.fitness()) });
    answer(routes, TRANSFER, late, |consensus, envelope, request: Transfer| async move {
        for_itself(&consensus, &envelope, request.from_leader())?;
        consensus.raft.handle_transfer_leader(request).await.map_err(failed)
    });
}

pub(super) fn ready(late: &LateConsensus) -> Result<Consensus, Refusal> {
    late.get().cloned().ok_or_else(|| Refusal::unavailable("this node is still starting"))
}

fn failed(error: impl std::fmt::Display) -> Refusal {
    Refusal::unavailable(error.to_string())
}

fn mount_votes(
    routes: &mut Routes,
    late: &LateConsensus,
    #[cfg_attr(not(sim), allow(unused_variables, reason = "for the witness"))] contact: &Contact,
    verdict: &Verdict,
    events: &Events,
) {
    let (verdict, events) = (verdict.clone(), events.clone());
    #[cfg(sim)]
    let contact = contact.clone();
    answer(routes, VOTE, late, move |consensus, envelope, mut rpc: VoteAsked| {
        let (verdict, events) = (verdict.clone(), events.clone());
        #[cfg(sim)]
        let heard = contact.clone();
        async move {
            for_itself(&consensus, &envelope, &rpc.vote)?;
            // Ignore the old leader's lease only if this node's own detector considers this leader
            // dead in this term.
            let view = consensus.view();
            if let Some(leader) = view.leader {
                rpc.leadership_transfer |= verdict.holds_dead(leader, view.term);
            }
            #[cfg(sim)]
            let witness = hooks::VoteAsked {
                voter: view.me,
                leader: view.leader,
                term: view.term,
                for_term: term_of(&rpc.vote),
                excused: rpc.leadership_transfer,
                asked: crate::clock::now(),
                heard: view.leader.and_then(|leader| heard.last_of(leader, view.term)),
            };
            #[cfg(sim)]
            {
                rpc.leadership_transfer |= mutation::is(Bug::VoteWithoutEvidence);
            }
            let term = rpc.vote.leader_id.term;
            let answer = consensus.raft.vote(rpc).await.map_err(failed)?;
            #[cfg(sim)]
            witness.answered(answer.vote_granted);
            tracing::info!(
                peer = %envelope.from, term, granted = answer.vote_granted,
                "vote requested"
            );
            let change = Change::Voted {
                node: events.reporter().clone(),
                candidate: envelope.from,
                granted: answer.vote_granted,
            };
            events.emit(Term(term), change);
            Ok(answer)
        }
    });
    answer(routes, PRE_VOTE, late, |consensus, envelope, rpc: VoteAsked| async move {
        for_itself(&consensus, &envelope, &rpc.vote)?;
        consensus.raft.pre_vote(rpc).await.map_err(failed)
    });
}

/// Refuses a message if its sender is not the candidate or leader that `vote` names. So no node can
/// act as candidate or leader in another's name. A candidate or leader that is not in this node's
/// list of members yet is accepted. Also refuses it until `rollback` admits the sender.
pub(super) fn for_itself(
    consensus: &Consensus,
    envelope: &Envelope,
    vote: &Vote,
) -> Result<(), Refusal> {
    let view = consensus.view();
    let member = view.member(leader_of(vote));
    if let Some(other) = member.filter(|member| member.name != envelope.from) {
        let reason = format!("{} sent this message in the name of {}", envelope.from, other.name);
        return Err(Refusal::forbidden(reason));
    }
    if consensus.diverged_from().is_some() {
        return Err(Refusal::forbidden(DIVERGED));
    }
    if !consensus.rollback.admits(&envelope.from) {
        return Err(Refusal::unavailable("this node is checking that its data are current"));
    }
    Ok(())
}

/// Like [`for_itself`], and protects committed entries: this node may have their only copy.
fn check_append(
    consensus: &Consensus,
    envelope: &Envelope,
    append: &Append,
) -> Result<(), Refusal> {
    for_itself(consensus, envelope, &append.vote)?;
    if consensus.log.contradicts(append) {
        consensus.diverged_from.get_or_init(|| envelope.from.clone());
        return Err(Refusal::forbidden(DIVERGED));
    }
    Ok(())
}

pub(super) fn leader_of(vote: &Vote) -> RaftId {
    RaftId(vote.leader_id.voted_for)
}

pub(super) fn term_of(vote: &Vote) -> Term {
    Term(vote.leader_id.term)
}

/// Passes a leader's messages to Raft as they arrive. Answers each of them, in the same order, once
/// its entries are on stable storage. Ends after the first answer that is not a success, and at a
/// message that cannot be read.
fn take_appends(
    consensus: Consensus,
    envelope: Envelope,
    contact: Contact,
    gate: Gate,
    body: Incoming,
) -> PeerResponse {
    let ended = consensus.rt().token().child_token();
    let slots = Arc::new(Semaphore::new(UNANSWERED_MAX));
    let from = envelope.from.clone();
    let requests = Requests {
        frames: Frames::new(body),
        slots: Arc::clone(&slots),
        consensus: consensus.clone(),
        envelope,
        contact,
        gate: gate.clone(),
    };
    let requests = stream::unfold(requests, |mut requests| async move {
        match requests.next().await {
            Ok(request) => request.map(|request| (request, requests)),
            Err(refusal) => {
                let peer = &requests.envelope.from;
                tracing::warn!(%peer, cause = refusal.reason, "stopped reading from the leader");
                None
            }
        }
    });
    let requests = requests.take_until(ended.clone().cancelled_owned());
    let answers = consensus.raft.stream_append(requests);
    let answers = answers.take_until(ended.clone().cancelled_owned());
    // When the answers are dropped, this guard also ends `requests`. Otherwise openraft's task
    // could wait for the next request for ever.
    let guard = ended.drop_guard();
    streamed(answers.then(move |answer| {
        let _held = &guard;
        slots.add_permits(1);
        let (gate, from) = (gate.clone(), from.clone());
        async move {
            gate.passes(Peer::Name(&from), Way::Out).await;
            let response = AppendEntriesResponse::from(answer.map_err(io::Error::other)?);
            frame(&response).map_err(io::Error::other)
        }
    }))
}

/// The messages that a leader sends in one exchange.
struct Requests {
    frames: Frames<Incoming>,
    /// Limits the unanswered messages: each message takes a permit, and its answer returns it.
    slots: Arc<Semaphore>,
    consensus: Consensus,
    envelope: Envelope,
    contact: Contact,
    gate: Gate,
}

impl Requests {
    /// Returns the next message, or `None` at the end of the exchange.
    async fn next(&mut self) -> Result<Option<Append>, Refusal> {
        // The semaphore is never closed, so this cannot fail.
        if let Ok(slot) = self.slots.acquire().await {
            slot.forget();
        }
        let read = self.frames.next().await;
        let Some(json) = read.map_err(|error| Refusal::bad_request(error.to_string()))? else {
            return Ok(None);
        };
        self.gate.passes(Peer::Name(&self.envelope.from), Way::In).await;
        let request: Append = serde_json::from_slice(&json)
            .map_err(|error| Refusal::bad_request(format!("message: {error}")))?;
        check_append(&self.consensus, &self.envelope, &request)?;
        self.contact.heard(leader_of(&request.vote), term_of(&request.vote));
        Ok(Some(request))
    }
}
