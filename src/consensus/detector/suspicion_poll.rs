//! Asks the other voters whether they also consider the leader dead. Begin with [`run`].
//!
//! The detector starts an election only if a quorum of voters, this node included, considers the
//! same leader of the same term dead, each by its own evidence. The node with the best log goes
//! first, so that votes do not split.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::time::MissedTickBehavior;

use super::{Campaign, Parts, Verdict};
use crate::clock;
use crate::config::Timings;
use crate::consensus::peer::link::{Lane, Links};
use crate::consensus::peer::routes::{Admit, Routes, held_open};
use crate::host::net::faults::{Peer, Way};
use crate::ident::{LogPosition, NodeName, RaftId, Term};
use crate::observe::traffic::Kind;

pub const WATCH: &str = "/detector/watch";
pub const PROBE: &str = "/detector/probe";
const SUSPECT: &str = "/detector/suspect";

#[derive(Debug, Serialize, Deserialize)]
struct Question {
    leader: RaftId,
    term: Term,
}

#[derive(Debug, Serialize, Deserialize)]
struct Answer {
    me: RaftId,
    dead: bool,
    last_log: LogPosition,
}

/// Adds the routes for other nodes' detectors: watch, probe, and the question whether the leader is
/// dead.
pub fn mount(
    routes: &mut Routes,
    links: &Links,
    verdict: &Verdict,
    views: &tokio::sync::watch::Receiver<std::sync::Arc<crate::consensus::view::LeaderView>>,
    timings: &Timings,
) {
    let (token, gate) = (links.rt().token().clone(), links.gate().clone());
    let (begun, interval) = (clock::now(), Duration::from_millis(timings.probe_interval_ms));
    routes.raw(WATCH, Admit::Members, move |envelope, _| {
        let stopped = token.clone().cancelled_owned();
        let gate = gate.clone();
        // All watchers get their pulses at the same moments, so that this node wakes up only once
        // for them.
        let mut pulses = tokio::time::interval_at(begun, interval);
        pulses.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let lets = move || gate.lets(Peer::Name(&envelope.from), Way::Out);
        async move { Ok(held_open(stopped, pulses, lets)) }
    });
    // The Raft runtime answers probes, not the kernel. So any answer shows that the runtime is
    // running.
    routes.json(PROBE, Admit::Members, |_, (): ()| async { Ok(()) });
    let (verdict, views) = (verdict.clone(), views.clone());
    let ripen = ripen(timings);
    routes.json(SUSPECT, Admit::Members, move |_, question: Question| {
        let (verdict, views) = (verdict.clone(), views.clone());
        async move {
            let dead = verdict.confirms(question.leader, question.term, ripen).await;
            let view = views.borrow();
            Ok(Answer { me: view.me.unwrap_or_default(), dead, last_log: view.last_log })
        }
    });
}

/// Returns how long to wait for evidence that is still incomplete.
fn ripen(timings: &Timings) -> Duration {
    Duration::from_millis(timings.ripen_ms())
}

/// Asks the other voters. If a quorum agrees, first gives nodes with better logs time to win an
/// election, and then requests a campaign.
pub(super) async fn run(parts: &Parts, leader: (RaftId, &NodeName), term: Term) {
    let (leader, leader_name) = leader;
    let view = parts.views.borrow().clone();
    let Some(me) = view.me else { return };
    if !view.voters().any(|voter| voter.raft_id == me) {
        return;
    }
    let question = Question { leader, term };
    let answer_max = Duration::from_millis(parts.timings.preround_timeout_ms);
    let mut answers: FuturesUnordered<_> = view
        .voters()
        .filter(|voter| voter.raft_id != me && voter.raft_id != leader)
        .map(|voter| {
            let link = parts.links.to_member(voter.raft_id, &voter.raft_addr, Lane::Vote);
            let question = &question;
            async move {
                let answer = link.call::<_, Answer>(SUSPECT, question, answer_max).await;
                if answer.as_ref().is_ok_and(|answer| answer.dead) {
                    link.granted(Kind::Preround);
                }
                answer
            }
        })
        .collect();
    let mut agreed = 1;
    let mut better = 0;
    while let Some(answer) = answers.next().await {
        let Ok(answer) = answer else { continue };
        if answer.dead {
            agreed += 1;
            let theirs = (answer.last_log, std::cmp::Reverse(answer.me));
            let ours = (view.last_log, std::cmp::Reverse(me));
            better += u32::from(theirs > ours);
        }
        // Wait for all answers, even if a quorum has agreed already: a node with a better log goes
        // first.
    }
    if agreed < view.quorum_size() {
        tracing::debug!(
            leader = %leader_name, term = term.0, agreed,
            "no quorum considers the leader dead; not campaigning"
        );
        return;
    }
    if better > 0 {
        let turn = Duration::from_millis(parts.timings.turn_ms) * better;
        let mut views = parts.views.clone();
        let elected = views.wait_for(|view| view.term > term || view.leader != Some(leader));
        if tokio::time::timeout(turn, elected).await.is_ok() {
            return;
        }
    }
    // This node may have asked the others before its own evidence was complete, so wait for that.
    if parts.verdict.confirms(leader, term, ripen(&parts.timings)).await {
        let campaign = Campaign { leader, leader_name: leader_name.clone(), term };
        // If the channel is full, a campaign is already in progress.
        let _ = parts.campaigns.try_send(campaign);
    }
}
