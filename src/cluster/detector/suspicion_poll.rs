//! The suspicion poll: checks whether the other voters have lost the leader too.
//!
//! The detector starts an election only if this node has declared the leader dead, and a quorum has
//! lost the same leader in the same term. To avoid split votes, the node with the most up-to-date
//! log campaigns first.
//!
//! A voter agrees once it has declared the leader dead, or once its connections to the leader were
//! reset. So after a crash, the responses travel while each node still waits for its refusals.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use stegcluster_api::failover::{MessageKind, Side};
use stegcluster_api::ident::{LogPosition, NodeName, RaftId, Term};
use stegcluster_api::traffic::RpcKind;
use stegcluster_config::Timings;
use stegcluster_platform::clock;
use stegcluster_platform::net::faults::{PeerRef, TrafficFlow};
use tokio::time::MissedTickBehavior;

use super::timeouts::Timeouts;
use super::timer::precise_sleep;
use super::{DetectorContext, ElectionRequest, Liveness, Suspicion};
use crate::peer::PROBE;
use crate::peer::link::{Lane, Links};
use crate::peer::routes::{Access, Routes, keepalive_response};

pub const WATCH: &str = "/detector/watch";
/// A header of the response to [`WATCH`]: a random number that changes when the node restarts.
pub const INCARNATION: &str = "x-stegcluster-incarnation";
const SUSPECT: &str = "/detector/suspect";
/// The leader's last entries may arrive together with its resets. Raft gets this long to append
/// them, because a response with an outdated log position could make two nodes campaign.
const LAST_ENTRIES_WAIT: Duration = Duration::from_millis(1);

#[derive(Debug, Serialize, Deserialize)]
struct SuspicionPollRequest {
    leader: RaftId,
    term: Term,
}

#[derive(Debug, Serialize, Deserialize)]
struct SuspicionPollResponse {
    me: RaftId,
    /// The voter has declared the leader dead, or its connections to the leader were reset.
    dead: bool,
    last_log: LogPosition,
}

/// Adds the routes that other nodes' failure detectors call: `WATCH` streams keepalives, `PROBE`
/// checks liveness, and `SUSPECT` asks whether this node has lost the leader too.
pub fn mount(
    routes: &mut Routes,
    links: &Links,
    suspicion: &Suspicion,
    views: &tokio::sync::watch::Receiver<std::sync::Arc<crate::view::LeaderView>>,
    timings: &Timings,
) {
    let timings = *timings;
    let started = clock::now();
    let (_, incarnation) = clock::uuid_v4().as_u64_pair();
    let watch_links = links.clone();
    let watch_views = views.clone();
    routes.raw(WATCH, Access::Members, move |envelope, _| {
        let links = watch_links;
        let stopped = links.rt().token().clone().cancelled_owned();
        // Send the keepalives to all followers at the same instants, to save wake-ups.
        let tick = Duration::from_millis(timings.probe_interval_ms);
        let mut ticks = tokio::time::interval_at(started, tick);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut waited = Duration::ZERO;
        let is_due = move || {
            let view = watch_views.borrow();
            let follower = view.members.iter().rfind(|member| member.name == envelope.from);
            let round_trip = follower.and_then(|follower| links.round_trip(&follower.raft_addr));
            let timeouts = Timeouts::derive(&timings, round_trip.unwrap_or_default().rto);
            waited += tick;
            // Skip this tick if the next one is early enough.
            if waited + tick <= timeouts.keepalive_interval {
                return false;
            }
            waited = Duration::ZERO;
            links.faults().allows(PeerRef::Name(&envelope.from), TrafficFlow::Out)
        };
        let mut response = keepalive_response(stopped, ticks, is_due);
        response.headers_mut().insert(INCARNATION, incarnation.into());
        async move { Ok(response) }
    });
    // This handler runs on the Raft runtime, so a response shows that the runtime is not stuck.
    routes.json(PROBE, Access::Members, |_, (): ()| async { Ok(()) });
    let suspicion = suspicion.clone();
    let views = views.clone();
    let links = links.clone();
    routes.json(
        SUSPECT,
        Access::Members,
        move |envelope, request: SuspicionPollRequest| async move {
            let message = links.history().begin(
                MessageKind::SuspicionPoll,
                Side::Receiver,
                &envelope.from,
                request.term,
            );
            let timeout = Timeouts::derive(&timings, links.rto_max()).evidence_wait;
            let dead = agrees(&suspicion, &request, timeout).await;
            if dead {
                message.finish(true);
            }
            let view = views.borrow();
            Ok(SuspicionPollResponse {
                me: view.me.unwrap_or_default(),
                dead,
                last_log: view.last_log,
            })
        },
    );
}

/// Waits until this node has lost the leader of `request` too. Returns false after `timeout`.
async fn agrees(suspicion: &Suspicion, request: &SuspicionPollRequest, timeout: Duration) -> bool {
    let disconnected = async {
        suspicion.wait_until_disconnected(request.leader, request.term).await;
        precise_sleep(LAST_ENTRIES_WAIT).await;
    };
    tokio::select! {
        biased;
        is_dead = suspicion.wait_until_dead(request.leader, request.term, timeout) => is_dead,
        () = disconnected => true,
    }
}

/// Polls the other voters, and requests a campaign if a quorum agrees. Nodes with more up-to-date
/// logs get time to win an election first.
pub(super) async fn run(ctx: &DetectorContext, leader: RaftId, leader_name: &NodeName, term: Term) {
    let view = ctx.views.borrow().clone();
    let Some(me) = view.me else { return };
    if !view.voters().any(|voter| voter.raft_id == me) {
        return;
    }
    let request = SuspicionPollRequest { leader, term };
    let timeout = Duration::from_millis(ctx.timings.suspicion_poll_ms);
    let mut responses: FuturesUnordered<_> = view
        .voters()
        .filter(|voter| voter.raft_id != me && voter.raft_id != leader)
        .map(|voter| {
            let link = ctx.links.to_member(voter.raft_id, &voter.raft_addr, Lane::Raft);
            let request = &request;
            async move {
                let message = ctx.links.history().begin(
                    MessageKind::SuspicionPoll,
                    Side::Sender,
                    &voter.name,
                    term,
                );
                let response =
                    link.call_hedged::<_, SuspicionPollResponse>(SUSPECT, request, timeout).await;
                if response.as_ref().is_ok_and(|response| response.dead) {
                    message.finish(true);
                    link.record_granted(RpcKind::SuspicionPoll);
                }
                response
            }
        })
        .collect();
    let mut agreed = 1;
    let mut ahead = 0;
    while let Some(response) = responses.next().await {
        let Ok(response) = response else { continue };
        if response.dead {
            agreed += 1;
            let theirs = (response.last_log, std::cmp::Reverse(response.me));
            // The last entries of the leader may have arrived since the poll began.
            let ours = (ctx.views.borrow().last_log, std::cmp::Reverse(me));
            ahead += u32::from(theirs > ours);
        }
        // Do not stop at a quorum: a later response may have a more up-to-date log.
    }
    if agreed < view.quorum_size() {
        tracing::debug!(
            leader = %leader_name, term = term.0, agreed,
            "no quorum has lost the leader; not campaigning"
        );
        return;
    }
    let timeouts = Timeouts::derive(&ctx.timings, ctx.links.rto_max());
    // The other voters agree, but only this node's own detector can rule out a live leader.
    if !ctx.suspicion.wait_until_dead(leader, term, timeouts.evidence_wait).await {
        return;
    }
    if ahead > 0 {
        let delay = timeouts.stagger * ahead;
        let mut views = ctx.views.clone();
        let elected = views.wait_for(|view| view.term > term || view.leader != Some(leader));
        if tokio::time::timeout(delay, elected).await.is_ok() {
            return;
        }
    }
    if let Liveness::Dead(cause) = ctx.suspicion.liveness() {
        let campaign = ElectionRequest { leader, leader_name: leader_name.clone(), term, cause };
        // If the channel is full, a campaign is already in progress.
        let _ = ctx.campaigns.try_send(campaign);
        // Delay the next poll, which would take the connection that the vote request needs.
        tokio::time::sleep(Duration::from_millis(ctx.timings.campaign_spacing_ms)).await;
    }
}
