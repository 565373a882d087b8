//! Mutation tests: the property checkers must catch each injected bug.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_config::SnapshotConfig;
use stegcluster_platform::sim;
use stegcluster_platform::sim::mutation::Bug;

use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::properties::{liveness, tolerance};
use crate::run::{RunOptions, RunResult, run, scenario};
use crate::schedule::FaultMix;

/// Maximum number of seeds to try per bug.
const SEEDS_MAX: usize = 1000;

/// The seed at which the search for `bug` starts. Few schedules expose the bugs that are named
/// here, so their searches skip the seeds that are known to miss them. Update a number if its
/// search becomes slow.
fn first_seed(bug: Bug) -> u64 {
    match bug {
        Bug::CountUnsyncedEntries => 126,
        Bug::ReadWithoutIndex => 17,
        _ => 1,
    }
}

/// Runs random schedules with the bug until one fails in the expected way.
fn assert_caught(bug: Bug, mix: FaultMix, expected: &[&str]) {
    assert_caught_by(bug, expected, |seed| {
        let outcome = run(seed, RunOptions { mix, bug: Some(bug) });
        if !outcome.violations.is_empty() {
            // The bug must be the cause.
            let correct = run(seed, RunOptions { mix, bug: None });
            assert!(correct.violations.is_empty(), "{}", crate::seeds::report(seed, &correct));
        }
        outcome
    });
}

/// Runs the scenario `body` with the bug until it fails in the expected way. Without the bug, it
/// must pass.
fn assert_caught_in_scenario<Fut>(
    bug: Bug,
    expected: &[&str],
    body: impl Fn(u64) -> Fut + Send + Copy + 'static,
) where
    Fut: Future<Output = (Arc<Cluster>, Duration)>,
{
    assert_caught_by(bug, expected, |seed| {
        let correct = scenario(seed, None, body);
        assert!(correct.violations.is_empty(), "{}", crate::seeds::report(seed, &correct));
        scenario(seed, Some(bug), body)
    });
}

/// Calls `run_seed` with one seed after another, until a run fails in the expected way. A cluster
/// that merely stays unhealthy does not count: that violation would not point to the bug.
fn assert_caught_by(bug: Bug, expected: &[&str], run_seed: impl Fn(u64) -> RunResult) {
    for seed in (first_seed(bug)..).take(SEEDS_MAX) {
        let outcome = run_seed(seed);
        if let Some(first) = outcome.violations.first()
            && !first.starts_with(liveness::NOT_HEALTHY)
        {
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

/// Partitions the leader of five nodes from three followers. They elect a new leader, and also
/// request a vote from the fourth follower, which still receives keepalives.
///
/// No client writes. Otherwise that follower has the newest log, and denies its vote for that
/// reason. This is why random schedules rarely test the lease.
async fn elect_beside_a_follower_with_a_lease(_seed: u64) -> (Arc<Cluster>, Duration) {
    const HOSTS: usize = 5;
    let cluster = Arc::new(Cluster::new(&[None; HOSTS], SnapshotConfig::default()));
    cluster.hosts.iter().for_each(|host| host.start());
    if liveness::await_healthy(&cluster).await.is_some() {
        // Wait until all logs are equal, and every follower watches the leader.
        sim::advance(Duration::from_secs(2)).await;
        let leader = cluster.leader().unwrap();
        for step in 1..=3 {
            Fault::BlockBoth(leader, (leader + step) % HOSTS).begin(&cluster).await;
        }
        sim::advance(Duration::from_secs(3)).await;
    }
    (cluster, Duration::ZERO)
}

#[test]
fn a_vote_without_evidence_is_caught() {
    let expected = ["did not suspect"];
    assert_caught_in_scenario(
        Bug::VoteWithoutEvidence,
        &expected,
        elect_beside_a_follower_with_a_lease,
    );
}

#[test]
fn an_acknowledgement_before_the_fsync_is_caught() {
    // Either a record or a vote can be lost, so several violations are possible.
    let expected = ["on stable storage at", "lost", "missed", "log reversion", "two leaders"];
    assert_caught(Bug::AcknowledgeBeforeFsync, FaultMix::Power, &expected);
}

#[test]
fn an_acknowledgement_in_solo_mode_is_caught() {
    assert_caught(Bug::AcknowledgeInSolo, FaultMix::Solo, &["lost", "missed", "created twice"]);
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
    let expected = ["lost", "missed", "not the same", "counts", "is corrupt"];
    assert_caught(Bug::ReuseGeneration, FaultMix::Snapshots, &expected);
}

#[test]
fn a_voter_that_has_not_caught_up_is_caught() {
    assert_caught(Bug::AdmitEarly, FaultMix::Members, &["became a voter"]);
}

/// Starts two of three fresh nodes. Then one of them stops, the other loses its disk, and the third
/// starts. Random schedules rarely get there.
async fn start_two_majorities_in_turn(_seed: u64) -> (Arc<Cluster>, Duration) {
    const BOOTSTRAP_WAIT: Duration = Duration::from_secs(20);
    let cluster = Arc::new(Cluster::new(&[None; 3], SnapshotConfig::default()));
    let [n1, n2, n3] = [0, 1, 2];
    cluster.hosts[n1].start();
    cluster.hosts[n2].start();
    sim::advance(BOOTSTRAP_WAIT).await;
    cluster.hosts[n2].kill();
    Fault::Wipe(n1).begin(&cluster).await;
    Fault::Wipe(n1).end(&cluster).await;
    cluster.hosts[n3].start();
    sim::advance(BOOTSTRAP_WAIT).await;
    (cluster, Duration::ZERO)
}

#[test]
fn a_second_cluster_is_caught() {
    assert_caught_in_scenario(Bug::FormByMajority, &["two clusters"], start_two_majorities_in_turn);
}

/// Cuts the link between the two followers, and checks what the cluster then claims to survive.
/// Random schedules rarely keep such a fault for long enough.
async fn separate_the_followers(_seed: u64) -> (Arc<Cluster>, Duration) {
    let cluster = Arc::new(Cluster::new(&[None; 3], SnapshotConfig::default()));
    cluster.hosts.iter().for_each(|host| host.start());
    if liveness::await_healthy(&cluster).await.is_some() {
        let leader = cluster.leader().unwrap();
        Fault::BlockBoth((leader + 1) % 3, (leader + 2) % 3).begin(&cluster).await;
        tolerance::check(&cluster).await;
    }
    (cluster, Duration::ZERO)
}

#[test]
fn health_that_comes_from_heartbeats_is_caught() {
    assert_caught_in_scenario(Bug::HealthFromHeartbeats, &["can lose"], separate_the_followers);
}
