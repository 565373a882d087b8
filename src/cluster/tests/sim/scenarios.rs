//! Tests the documented behaviour and timing after a single fault in a healthy cluster.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::{RaftId, Term};
use stegcluster_cluster::state::NodeState;
use stegcluster_config::TimingPreset;
use stegcluster_platform::clock;
use stegcluster_platform::sim::net::{self, LinkQuality};
use stegcluster_platform::sim::{self, process, random};

use crate::clients;
use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::host::Host;
use crate::properties::liveness;
use crate::run::scenario;

/// The production default.
const SOLO_AFTER: Option<Duration> = Some(TimingPreset::Lan.solo_after());

/// Runs `body` on a healthy cluster of `hosts` nodes, for several seeds and with all checks.
pub fn with_cluster<F, Fut>(hosts: usize, body: F)
where
    F: Fn(Arc<Cluster>, usize) -> Fut + Send + Copy + 'static,
    Fut: Future<Output = ()>,
{
    with_seeds(10, hosts, body);
}

/// Like [`with_cluster`], for this many seeds.
pub fn with_seeds<F, Fut>(seeds: u64, hosts: usize, body: F)
where
    F: Fn(Arc<Cluster>, usize) -> Fut + Send + Copy + 'static,
    Fut: Future<Output = ()>,
{
    for seed in 1..=seeds {
        let outcome = scenario(seed, None, move |_| async move {
            let cluster = Arc::new(Cluster::new(&vec![SOLO_AFTER; hosts], Default::default()));
            cluster.hosts.iter().for_each(|host| host.start());
            if liveness::await_healthy(&cluster).await.is_some() {
                // Wait until every follower has opened its watch connection to the leader.
                sim::advance(Duration::from_millis(500)).await;
                for host in &cluster.hosts {
                    clients::put_new(&cluster, host).await;
                }
                body(Arc::clone(&cluster), cluster.leader().unwrap()).await;
            }
            (cluster, Duration::ZERO)
        });
        assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(seed, &outcome));
    }
}

pub fn ensure(cluster: &Cluster, condition: bool, message: impl FnOnce() -> String) {
    if !condition {
        cluster.checks.violation(message());
    }
}

/// Returns the simulated milliseconds until a write through a surviving node is acknowledged.
pub async fn failover_ms(cluster: &Arc<Cluster>, failed: usize) -> f64 {
    let started = clock::now();
    let survivor = cluster.hosts[(failed + 1) % cluster.hosts.len()].clone();
    while !clients::put_new(cluster, &survivor).await {}
    clock::millis(started.elapsed())
}

/// Like [`liveness::healthy_leader`], but allows nodes in solo mode.
fn agreed(cluster: &Cluster) -> Option<(RaftId, Term)> {
    liveness::agreed_leader(cluster)
}

/// Checks that `fault` changes neither the leader nor the term.
async fn expect_stable(cluster: &Arc<Cluster>, fault: Fault) {
    let (leader, term) = agreed(cluster).unwrap();
    cluster.checks.lock().terms.begin_stable(leader, term);
    fault.begin(cluster).await;
    sim::advance(Duration::from_secs(4)).await;
    fault.end(cluster).await;
    sim::advance(Duration::from_secs(5)).await;
    ensure(cluster, agreed(cluster) == Some((leader, term)), || {
        format!("after {fault:?}, not all nodes follow the old leader in its term")
    });
}

#[test]
fn killed_leader_is_replaced_within_a_few_round_trips() {
    with_cluster(3, |cluster, leader| async move {
        Fault::Kill(leader).begin(&cluster).await;
        let ms = failover_ms(&cluster, leader).await;
        // A hop takes up to 1 ms here and an fsync up to 2 ms.
        ensure(&cluster, ms <= 40.0, || format!("writes resumed {ms} ms after the kill"));
    });
}

#[test]
fn each_loss_or_transfer_of_leadership_takes_one_term() {
    #[derive(Debug)]
    enum Change {
        Transfer,
        Stop,
        Kill,
    }
    with_cluster(3, |cluster, _| async move {
        for change in [Change::Transfer, Change::Stop, Change::Kill] {
            let (_, Term(before)) = agreed(&cluster).unwrap();
            let leader = cluster.leader().unwrap();
            let host = &cluster.hosts[leader];
            let writes = clock::now() + Duration::from_secs(1);
            let follower = Arc::clone(&cluster.hosts[(leader + 1) % 3]);
            crate::tasks::spawn(embed_until(Arc::clone(&cluster), follower, writes));
            match change {
                Change::Transfer => {
                    let replica = host.running().unwrap().replica.clone();
                    let transfer = async move { replica.transfer_leadership("test").await };
                    process::spawn_on(host.ip, transfer).await.unwrap();
                }
                Change::Stop => host.stop(),
                Change::Kill => host.kill(),
            }
            sim::advance(Duration::from_secs(3)).await;
            cluster.restart_exited();
            let after = liveness::await_healthy(&cluster).await.map(|(_, term)| term);
            ensure(&cluster, after == Some(Term(before + 1)), || {
                format!("after {change:?} in term {before}, the term is {after:?}")
            });
        }
    });
}

#[test]
fn followers_learn_of_a_commit_before_the_next_heartbeat() {
    with_cluster(3, |cluster, leader| async move {
        let heartbeat = Duration::from_millis(TimingPreset::Lan.timings().heartbeat_interval_ms);
        let records = |host: &Arc<Host>| clients::ledger_of(host).map(|(count, _)| count);
        for _ in 0..5 {
            // Commit a single record, so that no later append can carry the commit index.
            let is_acknowledged = clients::put_new(&cluster, &cluster.hosts[leader]).await;
            ensure(&cluster, is_acknowledged, || "a write has failed".to_owned());
            sim::advance(heartbeat / 4).await;
            let counts: Vec<_> = cluster.hosts.iter().map(records).collect();
            ensure(&cluster, counts.iter().all(|count| *count == counts[leader]), || {
                format!("the nodes have {counts:?} records")
            });
        }
    });
}

#[test]
fn forgotten_connections_of_a_follower_do_not_delay_a_later_failover() {
    with_cluster(3, |cluster, leader| async move {
        let before = agreed(&cluster);
        net::forget_connections(cluster.hosts[(leader + 1) % 3].ip);
        sim::advance(Duration::from_secs(3)).await;
        ensure(&cluster, agreed(&cluster) == before, || "the leader has changed".to_owned());
        Fault::Kill(leader).begin(&cluster).await;
        let ms = failover_ms(&cluster, leader).await;
        ensure(&cluster, ms <= 60.0, || format!("writes resumed {ms} ms after the kill"));
    });
}

#[test]
fn unresponsive_leader_is_replaced_within_a_few_probes() {
    for make in
        [Fault::PowerOff as fn(usize) -> Fault, Fault::Freeze, Fault::Isolate, Fault::BlockOutbound]
    {
        with_cluster(3, move |cluster, leader| async move {
            make(leader).begin(&cluster).await;
            let ms = failover_ms(&cluster, leader).await;
            ensure(&cluster, ms <= 600.0, || {
                format!("writes resumed {ms} ms after {:?}", make(leader))
            });
            make(leader).end(&cluster).await;
            liveness::await_healthy(&cluster).await;
        });
    }
}

#[test]
fn leader_with_a_stuck_disk_is_replaced_within_two_seconds_and_rejects_reads_at_once() {
    with_cluster(3, |cluster, leader| async move {
        Fault::StuckDisk(leader).begin(&cluster).await;
        // This write meets the stuck disk.
        crate::tasks::spawn(put_ms(Arc::clone(&cluster), cluster.hosts[leader].clone()));
        sim::advance(Duration::from_secs(2)).await;
        let is_replaced = cluster.leader().is_some_and(|new| new != leader);
        ensure(&cluster, is_replaced, || "no other node leads".into());
        sim::advance(Duration::from_secs(1)).await;
        let started = clock::now();
        let has_read = clients::read_once(&cluster, &cluster.hosts[leader]).await;
        let ms = clock::millis(started.elapsed());
        ensure(&cluster, !has_read && ms < 500.0, || format!("read: {has_read}, after {ms} ms"));
    });
}

#[test]
fn isolated_leader_rejects_writes_at_once_even_before_solo_mode() {
    with_cluster(3, |cluster, leader| async move {
        Fault::Isolate(leader).begin(&cluster).await;
        sim::advance(Duration::from_secs(4)).await;
        let started = clock::now();
        let has_put = clients::put_new(&cluster, &cluster.hosts[leader]).await;
        let ms = clock::millis(started.elapsed());
        ensure(&cluster, !has_put && ms < 500.0, || format!("put: {has_put}, after {ms} ms"));
    });
}

/// Checks that a write through `host`, which has lacked a quorum `since` then, ends with solo mode.
async fn expect_solo_after_five_seconds(
    cluster: &Cluster,
    host: &Arc<Host>,
    since: clock::Instant,
) {
    clients::put_new(cluster, host).await;
    let ms = clock::millis(since.elapsed());
    let state = host.running().unwrap().replica.state.get();
    ensure(cluster, state == NodeState::Solo && (5000.0..=5300.0).contains(&ms), || {
        format!("the write ended after {ms} ms, in the state {state:?}")
    });
}

#[test]
fn isolated_follower_goes_solo_after_five_seconds() {
    with_cluster(3, |cluster, leader| async move {
        let follower = (leader + 1) % 3;
        Fault::Isolate(follower).begin(&cluster).await;
        expect_solo_after_five_seconds(&cluster, &cluster.hosts[follower], clock::now()).await;
    });
}

#[test]
fn first_node_of_three_goes_solo_after_five_seconds() {
    let outcome = scenario(1, None, |_| async {
        let cluster = Arc::new(Cluster::new(&[SOLO_AFTER; 3], Default::default()));
        let started = clock::now();
        cluster.hosts[0].start();
        sim::advance(Duration::from_secs(1)).await;
        expect_solo_after_five_seconds(&cluster, &cluster.hosts[0], started).await;
        (cluster, Duration::ZERO)
    });
    assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(1, &outcome));
}

#[test]
fn resumed_leader_serves_no_stale_reads() {
    with_cluster(3, |cluster, leader| async move {
        let (_, before) = agreed(&cluster).unwrap();
        Fault::Freeze(leader).begin(&cluster).await;
        failover_ms(&cluster, leader).await;
        Fault::Freeze(leader).end(&cluster).await;
        // If the old leader serves this read, the checker verifies that it is not stale.
        let old = cluster.hosts[leader].clone();
        clients::read_once(&cluster, &old).await;
        let healthy = liveness::await_healthy(&cluster).await;
        ensure(&cluster, healthy.is_some_and(|(_, term)| term > before), || {
            "the term is not newer after the leader was replaced".into()
        });
    });
}

#[test]
fn one_follower_that_cannot_reach_the_leader_deposes_nobody() {
    with_cluster(3, |cluster, leader| async move {
        let follower = (leader + 1) % 3;
        expect_stable(&cluster, Fault::BlockBoth(leader, follower)).await;
        expect_stable(&cluster, Fault::BlockOneWay(leader, follower)).await;
        expect_stable(&cluster, Fault::BlockOneWay(follower, leader)).await;
    });
}

#[test]
fn a_follower_that_comes_back_with_an_old_log_deposes_nobody() {
    with_cluster(3, |cluster, leader| async move {
        let follower = (leader + 2) % 3;
        for fault in [Fault::Kill(follower), Fault::Isolate(follower), Fault::Freeze(follower)] {
            expect_stable(&cluster, fault).await;
        }
    });
}

#[test]
fn a_wall_clock_that_jumps_changes_nothing() {
    with_cluster(3, |cluster, leader| async move {
        for (host, ms) in [(leader, 3_600_000), (leader, -3_600_000), ((leader + 1) % 3, 60_000)] {
            expect_stable(&cluster, Fault::ClockJump(host, ms)).await;
        }
    });
}

#[test]
fn two_followers_of_five_that_see_no_leader_are_no_quorum() {
    with_cluster(5, |cluster, leader| async move {
        let one = (leader + 1) % 5;
        let other = (leader + 2) % 5;
        Fault::BlockBoth(leader, one).begin(&cluster).await;
        expect_stable(&cluster, Fault::BlockBoth(leader, other)).await;
    });
}

#[test]
fn wiped_node_returns_as_a_new_member() {
    with_cluster(3, |cluster, leader| async move {
        let wiped = (leader + 1) % 3;
        let raft_id = |cluster: &Cluster| {
            cluster.hosts[wiped].running().and_then(|running| running.replica.views.borrow().me)
        };
        let before = raft_id(&cluster);
        Fault::Wipe(wiped).begin(&cluster).await;
        Fault::Wipe(wiped).end(&cluster).await;
        liveness::await_healthy(&cluster).await;
        let after = raft_id(&cluster);
        ensure(&cluster, after.is_some() && after > before, || {
            format!("member {before:?} came back from an empty disk as {after:?}")
        });
        let host = cluster.hosts[wiped].clone();
        ensure(&cluster, clients::read_once(&cluster, &host).await, || "the read failed".into());
    });
}

#[test]
fn membership_change_survives_a_leader_crash() {
    with_cluster(3, |cluster, leader| async move {
        let wiped = (leader + 1) % 3;
        // The change of the voters then stays uncommitted for long enough to be seen.
        crate::faults::quality(
            &cluster,
            LinkQuality { delay_ms: (2, 3), ..LinkQuality::default() },
        );
        Fault::Wipe(wiped).begin(&cluster).await;
        Fault::Wipe(wiped).end(&cluster).await;
        let is_changing = |cluster: &Cluster| {
            let Some(running) = cluster.hosts[leader].running() else { return false };
            running
                .replica
                .consensus
                .get()
                .is_some_and(|it| it.raft_config().voter_sets[0].len() == 2)
        };
        let started = clock::now();
        while !is_changing(&cluster) && started.elapsed() < liveness::RECOVERY_TIMEOUT {
            sim::advance(Duration::from_millis(1)).await;
        }
        ensure(&cluster, is_changing(&cluster), || "the voters were never seen to change".into());
        Fault::KillAll.begin(&cluster).await;
        sim::advance(Duration::from_millis(50)).await;
        Fault::KillAll.end(&cluster).await;
        liveness::await_healthy(&cluster).await;
    });
}

#[test]
fn stopping_node_serves_no_stale_reads() {
    with_cluster(3, |cluster, leader| async move {
        let follower = cluster.hosts[(leader + 1) % 3].clone();
        // This follower receives entries, but applies them late.
        Fault::SlowDisk((leader + 1) % 3, 400).begin(&cluster).await;
        for _ in 0..3 {
            clients::put_new(&cluster, &cluster.hosts[leader]).await;
        }
        let reading = {
            let cluster = Arc::clone(&cluster);
            let follower = follower.clone();
            crate::tasks::spawn(async move {
                clients::read_once(&cluster, &follower).await;
            })
        };
        sim::advance(Duration::from_millis(20)).await;
        follower.stop();
        ensure(&cluster, reading.await.is_ok(), || "the reading client panicked".into());
    });
}

/// Writes through `host` in a loop until the deadline.
async fn embed_until(cluster: Arc<Cluster>, host: Arc<Host>, until: clock::Instant) {
    while clock::now() < until {
        sim::advance(Duration::from_millis(random::draw(|r| r.range(20..=150)))).await;
        clients::put_new(&cluster, &host).await;
    }
}

#[test]
fn only_the_majority_side_of_a_partition_acknowledges_and_nothing_is_lost_or_duplicated() {
    with_cluster(3, |cluster, leader| async move {
        // Isolate the leader in some runs and a follower in others.
        let isolated = random::draw(|r| (leader + r.range(0..=2) as usize) % 3);
        let known = cluster.checks.lock().records.acked();
        Fault::Isolate(isolated).begin(&cluster).await;
        let until = clock::now() + Duration::from_secs(60);
        let embed = |host: &Arc<Host>| {
            crate::tasks::spawn(embed_until(Arc::clone(&cluster), Arc::clone(host), until))
        };
        let clients: Vec<_> = cluster.hosts.iter().map(embed).collect();
        for client in clients {
            ensure(&cluster, client.await.is_ok(), || "a client panicked".into());
        }
        let (majority, minority) = {
            let checks = cluster.checks.lock();
            (checks.records.acked() - known, checks.solo.rejected_writes)
        };
        ensure(&cluster, majority >= 800 && minority >= 400, || {
            format!("only {majority} writes acknowledged, and {minority} rejected in a minute")
        });
        let healed = clock::now();
        Fault::Isolate(isolated).end(&cluster).await;
        liveness::await_healthy(&cluster).await;
        let ms = clock::millis(healed.elapsed());
        println!("{majority} writes acknowledged, and {minority} rejected; healed after {ms} ms");
        crate::run::check_final_state(&cluster).await;
    });
}

/// Returns the simulated milliseconds until a new record is acknowledged.
pub async fn put_ms(cluster: Arc<Cluster>, host: Arc<Host>) -> Option<f64> {
    let started = clock::now();
    if clients::put_new(&cluster, &host).await {
        Some(clock::millis(started.elapsed()))
    } else {
        None
    }
}

#[test]
fn writes_are_pipelined_on_slow_networks() {
    const ONE_WAY_MS: u64 = 10;
    with_cluster(3, |cluster, leader| async move {
        for (a, b) in cluster.links() {
            let quality =
                LinkQuality { delay_ms: (ONE_WAY_MS, ONE_WAY_MS), ..LinkQuality::default() };
            net::set_quality(cluster.hosts[a].ip, cluster.hosts[b].ip, quality);
        }
        let host = cluster.hosts[leader].clone();
        // Warm up, so that the leader measures the network latency.
        for _ in 0..10 {
            put_ms(Arc::clone(&cluster), host.clone()).await;
        }
        let mut puts = Vec::new();
        for _ in 0..40 {
            sim::advance(Duration::from_millis(7)).await;
            puts.push(crate::tasks::spawn(put_ms(Arc::clone(&cluster), host.clone())));
        }
        for put in puts {
            // A put takes one round trip and two fsyncs of up to 2 ms. Without pipelining, it would
            // wait another 13 ms for the previous put.
            let ms = put.await.ok().flatten();
            ensure(&cluster, ms.is_some_and(|ms| ms <= 28.0), || format!("a put took {ms:?} ms"));
        }
    });
}
