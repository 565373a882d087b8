//! Mutation tests: the property checkers must catch each injected bug.

use stegcluster_host::sim::mutation::Bug;

use crate::run::{RunOptions, run};
use crate::schedule::FaultMix;

/// Maximum number of seeds to try per bug.
const SEEDS_MAX: u64 = 1000;

/// Runs seeds with the bug until one fails in the expected way.
fn assert_caught(bug: Bug, mix: FaultMix, expected: &[&str]) {
    for seed in 1..=SEEDS_MAX {
        let outcome = run(seed, RunOptions { mix, bug: Some(bug) });
        if let Some(first) = outcome.violations.first() {
            assert!(
                expected.iter().any(|part| first.contains(part)),
                "{bug:?} caused an unexpected violation: {}",
                crate::seeds::report(seed, &outcome)
            );
            println!("{bug:?} was caught by seed {seed}: {first}");
            return;
        }
    }
    panic!("{bug:?} was not caught by {SEEDS_MAX} seeds");
}

#[test]
fn a_vote_without_evidence_is_caught() {
    assert_caught(Bug::VoteWithoutEvidence, FaultMix::Partitions, &["did not suspect"]);
}

#[test]
fn an_acknowledgement_before_the_fsync_is_caught() {
    // Either a record or a vote can be lost, so several violations are possible.
    let expected = ["on stable storage at", "lost", "missed", "log reversion", "two leaders"];
    assert_caught(Bug::AcknowledgeBeforeFsync, FaultMix::Power, &expected);
}

#[test]
fn a_drain_under_new_ids_is_caught() {
    let expected = ["nobody submitted", "lost", "missed"];
    assert_caught(Bug::DrainUnderNewIds, FaultMix::Solo, &expected);
}

#[test]
fn a_read_without_a_read_index_is_caught() {
    assert_caught(Bug::ReadWithoutIndex, FaultMix::Partitions, &["a linearizable read"]);
}

#[test]
fn entries_that_count_before_they_are_synced_are_caught() {
    assert_caught(Bug::CountUnsyncedEntries, FaultMix::BriefOutages, &["on stable storage at"]);
}

#[test]
fn two_snapshots_in_one_generation_are_caught() {
    let expected = ["lost", "missed", "not the same", "counts"];
    assert_caught(Bug::ReuseGeneration, FaultMix::Snapshots, &expected);
}

#[test]
fn a_voter_that_has_not_caught_up_is_caught() {
    assert_caught(Bug::AdmitEarly, FaultMix::Members, &["became a voter"]);
}

#[test]
fn a_removed_node_that_keeps_its_journal_is_caught() {
    assert_caught(Bug::LeaveWithJournal, FaultMix::Members, &["not healthy"]);
}

#[test]
fn a_second_cluster_is_caught() {
    assert_caught(Bug::FormByMajority, FaultMix::Members, &["two clusters", "not healthy"]);
}

#[test]
fn health_that_comes_from_heartbeats_is_caught() {
    assert_caught(Bug::HealthFromHeartbeats, FaultMix::Partitions, &["can lose"]);
}
