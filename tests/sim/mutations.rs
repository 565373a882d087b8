//! Plants bugs on purpose. The checks must catch each of them, or they would prove nothing.

use stegcluster::sim::mutation::Bug;

use crate::run::{Options, run};
use crate::schedule::Mix;

/// The most seeds to try until a bug shows.
const TRIES: u64 = 1000;

/// Runs seeds with the bug until one fails in the expected way.
fn is_caught(bug: Bug, mix: Mix, expected: &[&str]) {
    for seed in 1..=TRIES {
        let outcome = run(seed, Options { mix, bug: Some(bug) });
        if let Some(first) = outcome.violations.first() {
            assert!(
                expected.iter().any(|part| first.contains(part)),
                "{bug:?} shows in another way: {}",
                crate::seeds::report(seed, &outcome)
            );
            println!("{bug:?} was caught by seed {seed}: {first}");
            return;
        }
    }
    panic!("{bug:?} was not caught by {TRIES} seeds");
}

#[test]
fn a_vote_without_evidence_is_caught() {
    is_caught(Bug::VoteWithoutEvidence, Mix::Silence, &["did not hold dead"]);
}

#[test]
fn an_acknowledgement_before_the_fsync_is_caught() {
    // The lost data can be a record or a vote, so the bug shows in different ways.
    let expected = ["on stable storage at", "lost", "missed", "log reversion", "two leaders"];
    is_caught(Bug::AcknowledgeBeforeFsync, Mix::Power, &expected);
}

#[test]
fn a_drain_under_new_ids_is_caught() {
    let expected = ["nobody submitted", "lost", "missed"];
    is_caught(Bug::DrainUnderNewIds, Mix::Alone, &expected);
}

#[test]
fn a_read_without_a_read_index_is_caught() {
    is_caught(Bug::ReadWithoutIndex, Mix::Silence, &["a linearizable read"]);
}

#[test]
fn entries_that_count_before_they_are_synced_are_caught() {
    is_caught(Bug::CountUnsyncedEntries, Mix::Moments, &["on stable storage at"]);
}

#[test]
fn two_snapshots_in_one_generation_are_caught() {
    let expected = ["lost", "missed", "not the same", "counts"];
    is_caught(Bug::ReuseGeneration, Mix::Snapshots, &expected);
}

#[test]
fn a_voter_that_has_not_caught_up_is_caught() {
    is_caught(Bug::AdmitEarly, Mix::Members, &["became a voter"]);
}

#[test]
fn a_removed_node_that_keeps_its_journal_is_caught() {
    is_caught(Bug::LeaveWithJournal, Mix::Members, &["not whole"]);
}

#[test]
fn a_second_cluster_is_caught() {
    is_caught(Bug::FormByMajority, Mix::Members, &["two clusters", "not whole"]);
}

#[test]
fn health_that_comes_from_heartbeats_is_caught() {
    is_caught(Bug::HealthFromHeartbeats, Mix::Silence, &["can lose"]);
}
