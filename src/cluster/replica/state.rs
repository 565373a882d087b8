//! Collects the facts that decide the node's state, and publishes the state. `crate::state` has the
//! rules, and `solo::rules` the timer for solo mode. Begin with [`publish`].

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use stegcluster_api::cluster::{NodeCondition, NodeMode};
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::observe::events::EventKind;
#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};

use super::Replica;
use crate::detector::Liveness;
use crate::solo::{QuorumSample, SoloRules, SoloTimings, SoloTransition};
use crate::state::{NodeFacts, NodeState, Place};

/// The key of the warning that says why the node is rejected.
const WARNING: &str = "rejected";

/// Publishes the node's state until the node stops.
///
/// # Cancel safety
/// Safe: it only observes.
pub async fn publish(replica: Replica) {
    let timings = replica.config.timings;
    let solo_timings = SoloTimings {
        after: replica.config.solo_after.unwrap_or_default(),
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
    let mut lost_term = 0;
    let mut views = replica.views.subscribe();
    let mut suspicions = replica.suspicion.subscribe();
    let mut conditions = replica.health.subscribe();
    let mut refusals = replica.refusal.subscribe();
    replica.metrics.node_mode.with_label_values(&[NodeMode::default().to_string()]).set(1);
    loop {
        let now = clock::now();
        log_lost_election(&replica, &mut lost_term);
        let sample = sample_quorum(&replica, now);
        let mut facts = collect_facts(&replica, &sample, now);
        if replica.config.solo_after.is_some() && facts.place.has_solo_mode() {
            if let Some(SoloTransition::Begin { isolated: elapsed }) = rules.tick(now, &sample) {
                isolated = Some(elapsed);
            }
            if probes.is_empty() && rules.should_probe(now, &sample) {
                let probe = submitter.probe_quorum(replica.links.extended(probe_timeout));
                probes.push(async move { (now, probe.await) });
            }
        } else {
            rules = SoloRules::new(solo_timings, now);
            isolated = None;
        }
        facts.is_isolated = isolated.is_some();
        enter(&replica, NodeState::derive(&facts), isolated.unwrap_or_default());

        let next_table = async {
            match replica.consensus.get() {
                Some(consensus) => consensus.tables().changed().await,
                None => std::future::pending().await,
            }
        };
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
            Ok(()) = refusals.changed() => {}
            Ok(()) = next_table => {}
        }
    }
}

/// Returns when this node last had evidence of a quorum. A leader has it from acknowledgements, and
/// a follower from the messages of its leader.
fn sample_quorum(replica: &Replica, now: Instant) -> QuorumSample {
    let can_write = replica.health.condition() != NodeCondition::StuckDisk;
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
    QuorumSample { last_contact, is_leader: view.is_leader(), can_write }
}

fn collect_facts(replica: &Replica, sample: &QuorumSample, now: Instant) -> NodeFacts {
    let lease = Duration::from_millis(replica.config.timings.election_timeout_max_ms);
    let has_quorum =
        sample.last_contact.is_some_and(|at| now.saturating_duration_since(at) < lease)
            && (sample.can_write || !sample.is_leader)
            && replica.views.borrow().is_committing()
            && !replica.links.faults().is_isolated();
    let mut facts = NodeFacts {
        condition: replica.health.condition(),
        refusal: replica.refusal.borrow().clone(),
        is_journal_closed: replica.journal.is_closed(),
        has_quorum,
        ..NodeFacts::default()
    };
    if let Some(consensus) = replica.consensus.get() {
        facts.id_status = consensus.own_status();
        facts.has_diverged = !consensus.diverged_peers().is_empty();
        facts.place = Place::of(consensus.me(), &consensus.raft_config());
    } else if replica.links.sender().cluster().is_some() {
        facts.place = Place::Pending;
    }
    #[cfg(feature = "simulation")]
    if mutation::is_active(Bug::SoloDespiteRefusal) {
        facts.refusal = None;
    }
    facts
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
    match &state {
        NodeState::Rejected(refusal) => {
            replica.warnings.set(WARNING, format!("{refusal}. It accepts no writes"));
        }
        _ => replica.warnings.clear(WARNING),
    }
    replica.state.set(state.clone());

    let node = replica.config.id.clone();
    let records = replica.journal.size().records;
    if before == NodeState::Solo {
        if matches!(state, NodeState::Rejected(_) | NodeState::Failed(_)) {
            tracing::warn!(records, "leaving solo mode: this node cannot drain its journal");
        } else {
            tracing::warn!(records, "quorum restored: leaving solo mode");
        }
        replica.emit(EventKind::SoloEnded { node, records });
    } else if state == NodeState::Solo {
        let term = replica.views.borrow().term.0;
        tracing::warn!(
            elapsed_ms = clock::millis(isolated),
            "no quorum: entering solo mode. This node is isolated (no peers responding) or in a \
             minority, and grace period passed. Becoming LEADER anyway for term {term}, of \
             itself only: it stores records in its journal"
        );
        replica.emit(EventKind::SoloStarted { node });
    }
    if state.mode() == NodeMode::Leaving && before.mode() != NodeMode::Leaving {
        tracing::warn!(
            records,
            "an operator is removing this node: it drains its journal, and exits"
        );
    }
}

/// Logs that this node's latest election or pre-vote found no majority, unless its term is
/// `logged_term`.
fn log_lost_election(replica: &Replica, logged_term: &mut u64) {
    let Some(consensus) = replica.consensus.get() else { return };
    let denials = consensus.denials();
    let Some(term) = denials.iter().map(|denial| denial.term).max() else { return };
    let view = consensus.view();
    let voters = view.voters().count();
    let votes = voters.saturating_sub(denials.iter().filter(|it| it.term == term).count());
    let has_won = view.is_leader() && view.term.0 >= term;
    if term > *logged_term && votes < view.quorum_size() && !has_won {
        *logged_term = term;
        tracing::info!(term, "did not win election for term {term} ({votes}/{voters} votes)");
    }
}
