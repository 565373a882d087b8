//! Switches solo mode on and off. This module monitors the quorum, and `crate::solo` decides
//! when to switch. Begin with [`watch`].

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use stegcluster_api::cluster::NodeCondition;
use stegcluster_host::clock;
use stegcluster_host::observe::events::EventKind;

use super::Replica;
use crate::detector::Liveness;
use crate::solo::{QuorumSample, SoloRules, SoloTimings, SoloTransition};

/// Monitors the quorum until the node stops. Returns immediately if solo mode is disabled.
///
/// # Cancel safety
/// Safe: it only sets the solo flag.
pub async fn watch(replica: Replica) {
    let Some(after) = replica.config.solo_after else { return };
    let timings = replica.config.timings;
    let submitter = replica.submitter();
    let solo_timings = SoloTimings {
        after,
        heartbeat: Duration::from_millis(timings.heartbeat_interval_ms),
        contact_age_max: Duration::from_millis(timings.election_timeout_max_ms),
    };
    let probe_timeout = Duration::from_millis(timings.election_timeout_min_ms);
    let mut rules = SoloRules::new(solo_timings, clock::now());
    // Holds at most one quorum probe.
    let mut probes = FuturesUnordered::new();
    let mut lost_term = 0;
    loop {
        let now = clock::now();
        log_lost_election(&replica, &mut lost_term);
        if replica.bootstrap_state.is_rejected() || replica.health.is_missing_files() {
            // This node could never drain its journal, so clients must use the members.
            rules = SoloRules::new(solo_timings, now);
            replica.metrics.solo.set(0);
            replica.solo.set(false);
        }
        let observation = observe(&replica, now);
        if let Some(step) = rules.tick(now, &observation) {
            apply(&replica, step);
        }
        if probes.is_empty() && rules.should_probe(now, &observation) {
            let probe = submitter.probe_quorum(replica.links.extended(probe_timeout));
            probes.push(async move { (now, probe.await) });
        }
        tokio::select! {
            () = tokio::time::sleep_until(rules.next_tick(now)) => {}
            Some((sent_at, has_quorum)) = probes.next() => {
                if let Some(step) = rules.on_probe(sent_at, has_quorum) {
                    apply(&replica, step);
                }
            }
        }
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

fn observe(replica: &Replica, now: clock::Instant) -> QuorumSample {
    let can_write = replica.health.condition() != NodeCondition::StuckDisk;
    let view = Arc::clone(&replica.views.borrow());
    let Some(consensus) = replica.consensus.get() else {
        return QuorumSample { last_contact: None, is_leader: false, can_write };
    };
    if view.is_leader() {
        let sole_voter = view.voters().count() <= 1;
        let last_contact = if sole_voter { Some(now) } else { consensus.quorum_acked_at() };
        return QuorumSample { last_contact, is_leader: true, can_write };
    }
    // A leader that this node considers dead does not count, even if its messages still arrive.
    let has_leader =
        view.leader.is_some() && !matches!(replica.verdict.liveness(), Liveness::Dead(_));
    let last_contact =
        replica.contact.age().filter(|_| has_leader).and_then(|age| now.checked_sub(age));
    QuorumSample { last_contact, is_leader: false, can_write }
}

fn apply(replica: &Replica, step: SoloTransition) {
    let node = replica.config.id.clone();
    let records = replica.journal.size().records;
    let change = match step {
        SoloTransition::Begin { isolated } => {
            let term = replica.views.borrow().term.0;
            tracing::warn!(
                elapsed_ms = clock::millis(isolated),
                "no quorum: entering solo mode. This node is isolated (no peers responding) or in a \
                 minority, and grace period passed. Becoming LEADER anyway for term {term}, of \
                 itself only: it stores records in its journal"
            );
            EventKind::SoloStarted { node }
        }
        SoloTransition::End => {
            tracing::warn!(records, "quorum restored: leaving solo mode");
            EventKind::SoloEnded { node, records }
        }
    };
    let on = matches!(step, SoloTransition::Begin { .. });
    replica.metrics.solo.set(i64::from(on));
    replica.solo.set(on);
    replica.emit(change);
}
