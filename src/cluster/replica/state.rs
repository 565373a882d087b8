//! Collects the facts that decide the node's state, and publishes the state. `crate::state` has the
//! rules, and `crate::solo` the timer for solo mode.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use stegcluster_api::cluster::{NodeCondition, NodeMode};
use stegcluster_config::SoloAfter;
use stegcluster_platform::clock::{self, Instant};

use super::Replica;
use crate::detector::Liveness;
use crate::observe::events::EventKind;
use crate::raft::{Ballot, DeniedRequest};
use crate::solo::{QuorumSample, SoloRules, SoloTimings, SoloTransition};
use crate::state::{NodeFacts, NodeState, Place};

/// Publishes the node's state until the node stops.
///
/// # Cancel safety
/// Safe: it only observes.
pub async fn publish(replica: Replica) {
    let timings = replica.config.timings;
    let solo_after = replica.config.settings.solo_after;
    let solo_timings = SoloTimings {
        after: match solo_after {
            SoloAfter::Timeout(time) => time,
            // The loop below never runs this timer.
            SoloAfter::Never => Duration::ZERO,
        },
        heartbeat: Duration::from_millis(timings.heartbeat_interval_ms),
        contact_age_max: Duration::from_millis(timings.election_timeout_max_ms),
    };
    let probe_timeout = Duration::from_millis(timings.election_timeout_min_ms);
    let submitter = replica.submitter();
    let mut rules = SoloRules::new(solo_timings, clock::now());
    // How long the node had been without a quorum when the timer for solo mode expired.
    let mut isolated: Option<Duration> = None;
    // Holds at most one quorum probe.
    let mut probes = FuturesUnordered::new();
    let mut last_lost = None;
    let mut views = replica.views.subscribe();
    let mut suspicions = replica.suspicion.subscribe();
    let mut conditions = replica.health.subscribe();
    replica.metrics.node_mode.with_label_values(&[NodeMode::default().to_string()]).set(1);
    loop {
        let now = clock::now();
        log_lost_election(&replica, &mut last_lost);
        let sample = sample_quorum(&replica, now);
        if solo_after != SoloAfter::Never {
            if let Some(SoloTransition::Begin { isolated: elapsed }) = rules.tick(now, &sample) {
                isolated = Some(elapsed);
            }
            if probes.is_empty() && rules.should_probe(now, &sample) {
                // A node that is receiving its first snapshot hears a leader, but does not know
                // that leader's address yet. It counts as joining, and not as isolated.
                let is_joining = replica.views.borrow().leader_member().is_none();
                let probe = submitter.probe_quorum(replica.links.extended(probe_timeout));
                probes.push(async move { (now, is_joining || probe.await) });
            }
        }
        let facts =
            NodeFacts { is_isolated: isolated.is_some(), ..collect_facts(&replica, &sample, now) };
        enter(&replica, NodeState::derive(&facts), isolated.unwrap_or_default());

        tokio::select! {
            () = tokio::time::sleep_until(rules.next_tick(now)) => {}
            Some((sent_at, has_quorum)) = probes.next() => {
                if rules.on_probe(sent_at, has_quorum) == Some(SoloTransition::End) {
                    isolated = None;
                }
            }
            Ok(()) = views.changed() => {}
            Ok(()) = suspicions.changed() => {}
            Ok(()) = conditions.changed() => {}
        }
    }
}

/// Returns when this node last had evidence of a quorum. A leader has it from acknowledgements, and
/// a follower from the messages of its leader.
fn sample_quorum(replica: &Replica, now: Instant) -> QuorumSample {
    let view = Arc::clone(&replica.views.borrow());
    // A leader that this node considers dead does not count, even if its messages still arrive.
    let is_leader_dead = matches!(replica.suspicion.liveness(), Liveness::Dead(_));
    let last_contact = match replica.consensus.get() {
        Some(consensus) if view.is_leader() => consensus.quorum_acked_at(),
        Some(_) if view.leader.is_some() && !is_leader_dead => {
            replica.contact.age().and_then(|age| now.checked_sub(age))
        }
        Some(_) | None => None,
    };
    QuorumSample { last_contact, is_confirmed: view.is_leader() || view.is_committing() }
}

fn collect_facts(replica: &Replica, sample: &QuorumSample, now: Instant) -> NodeFacts {
    let lease = Duration::from_millis(replica.config.timings.election_timeout_max_ms);
    let condition = replica.health.condition();
    let view = Arc::clone(&replica.views.borrow());
    let has_quorum =
        sample.last_contact.is_some_and(|at| now.saturating_duration_since(at) < lease)
            && !(view.is_leader() && condition == NodeCondition::StuckDisk)
            && view.is_committing()
            && !replica.links.faults().is_isolated();
    let place = match replica.consensus.get() {
        Some(consensus) => consensus.place(consensus.me()),
        None if replica.links.sender().cluster().is_some() => Place::Pending,
        None => Place::NoCluster,
    };
    NodeFacts { condition, place, has_quorum, ..NodeFacts::default() }
}

/// Publishes `state`, and reports a change. The node has had no quorum for `isolated`.
fn enter(replica: &Replica, state: NodeState, isolated: Duration) {
    let before = replica.state.get();
    if state == before {
        return;
    }
    let metrics = &replica.metrics;
    metrics.node_mode.with_label_values(&[before.mode().to_string()]).set(0);
    metrics.node_mode.with_label_values(&[state.mode().to_string()]).set(1);
    metrics.solo.set(i64::from(state == NodeState::Solo));
    replica.state.set(state.clone());

    let node = replica.config.id.clone();
    if before == NodeState::Solo {
        if !matches!(state, NodeState::Failed(_)) {
            tracing::warn!("quorum reached: leaving solo mode");
        }
        replica.emit(EventKind::SoloEnded { node });
    } else if state == NodeState::Solo {
        let term = replica.views.borrow().term.0;
        tracing::warn!(
            elapsed_ms = clock::millis(isolated).round(),
            "no quorum: entering solo mode. This node is isolated (no peers responding) or has no \
             working leader, and grace period passed. Becoming LEADER anyway for term {term}, of \
             itself only: it embeds and extracts, but makes no records"
        );
        replica.emit(EventKind::SoloStarted { node });
    }
}

/// Logs that this node's latest election or pre-vote found no majority, unless that is
/// `last_logged` or older.
fn log_lost_election(replica: &Replica, last_logged: &mut Option<(u64, Ballot)>) {
    let Some(consensus) = replica.consensus.get() else { return };
    let Some(DeniedRequest { term, ballot, denials }) = consensus.denied_request() else { return };
    let view = consensus.view();
    let voters = view.voters().count();
    let votes_max = voters.saturating_sub(denials);
    let has_won = view.is_leader() && view.term.0 >= term;
    if Some((term, ballot)) <= *last_logged || votes_max >= view.quorum_size() || has_won {
        return;
    }
    *last_logged = Some((term, ballot));
    // Only this node's own vote is certain. Other responses may still be on their way.
    let bound = if votes_max > 1 { "at most " } else { "" };
    let votes = format!("{bound}{votes_max}/{voters} votes");
    match ballot {
        Ballot::PreVote => tracing::info!(
            term,
            "cannot start an election for term {term}: the pre-vote found no majority ({votes})"
        ),
        Ballot::Vote => tracing::info!(term, "did not win election for term {term} ({votes})"),
    }
}
