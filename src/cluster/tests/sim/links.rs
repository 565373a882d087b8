//! Tests the default settings on slow, lossy and narrow links.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::Term;
use stegcluster_api::traffic::RpcKind;
use stegcluster_cluster::ledger::Command;
use stegcluster_platform::clock;
use stegcluster_platform::sim::net::LinkQuality;
use stegcluster_platform::sim::{self, process};

use crate::clients;
use crate::cluster::Cluster;
use crate::faults::{Fault, quality};
use crate::joining::wait_until;
use crate::properties::liveness;
use crate::run::scenario;
use crate::scenarios::{ensure, failover_ms, put_ms, with_seeds};
use crate::tasks::spawn;

const SEEDS: u64 = 3;
const HOTSPOT: LinkQuality = link(16, 40, 1);
const DISTANT: LinkQuality = link(150, 0, 2);
const SATELLITE: LinkQuality = link(300, 10, 1);
const NARROW: LinkQuality = LinkQuality { kbit_per_s: Some(1000), ..link(1, 0, 0) };
const VERY_NARROW: LinkQuality = LinkQuality { kbit_per_s: Some(256), ..link(20, 0, 0) };
const LINKS: [LinkQuality; 6] = [link(25, 0, 0), HOTSPOT, DISTANT, SATELLITE, NARROW, VERY_NARROW];
/// A cluster has adapted to a new link after this time.
const ADAPTATION: Duration = Duration::from_secs(5);

const fn link(one_way_ms: u64, jitter_ms: u64, loss_percent: u64) -> LinkQuality {
    LinkQuality { delay_ms: (one_way_ms, one_way_ms), jitter_ms, loss_percent, kbit_per_s: None }
}

fn newest_term(cluster: &Cluster) -> Term {
    let running = cluster.hosts.iter().filter_map(|host| host.running());
    running.map(|running| running.replica.views.borrow().term).max().unwrap()
}

/// Writes through every running node for `period`. Each write must reach a quorum. Returns the
/// longest latency in milliseconds.
async fn write_for(cluster: &Arc<Cluster>, period: Duration) -> f64 {
    let end = clock::now() + period;
    let mut puts = Vec::new();
    while clock::now() < end {
        for host in cluster.hosts.iter().filter(|host| host.running().is_some()) {
            puts.push(spawn(put_ms(Arc::clone(cluster), Arc::clone(host))));
        }
        sim::advance(Duration::from_millis(500)).await;
    }
    let mut longest_ms: f64 = 0.0;
    for put in puts {
        let ms = put.await.unwrap();
        ensure(cluster, ms.is_some(), || "a write did not reach a quorum".into());
        longest_ms = longest_ms.max(ms.unwrap_or(0.0));
    }
    longest_ms
}

/// Commits `records` records on the leader.
async fn fill(cluster: &Cluster, leader: usize, records: u32) {
    let host = &cluster.hosts[leader];
    let replica = host.running().unwrap().replica;
    let put = |number: u32| {
        let id = format!("fill-{number:05}").parse().unwrap();
        Command::Put { record: clients::record(id, "", host) }
    };
    let commands: Vec<_> = process::enter(host.ip, || (0..records).map(put).collect());
    let outcomes = replica.consensus.get().unwrap().propose_all(commands).await;
    assert!(outcomes.iter().all(Result::is_ok));
}

#[test]
fn sudden_change_causes_at_most_one_election_and_a_steady_link_none() {
    for link in LINKS {
        with_seeds(SEEDS, 3, move |cluster, _| async move {
            let before = newest_term(&cluster);
            quality(&cluster, link);
            write_for(&cluster, ADAPTATION).await;
            let adapted = newest_term(&cluster);
            write_for(&cluster, Duration::from_secs(20)).await;
            // An idle leader has only its heartbeats to keep its lease.
            sim::advance(Duration::from_secs(10)).await;
            write_for(&cluster, Duration::from_millis(1)).await;
            let last = newest_term(&cluster);
            ensure(&cluster, adapted.0 <= before.0 + 1 && last == adapted, || {
                format!("terms {before}, {adapted} and {last} on {link:?}")
            });
        });
    }
}

#[test]
fn cluster_forms_on_a_slow_link() {
    for link in [DISTANT, SATELLITE] {
        let outcome = scenario(1, None, move |_| async move {
            let cluster = Arc::new(Cluster::new(&[None; 3], Default::default()));
            quality(&cluster, link);
            cluster.hosts.iter().for_each(|host| host.start());
            sim::advance(Duration::from_secs(20)).await;
            liveness::await_healthy(&cluster).await;
            (cluster, Duration::ZERO)
        });
        assert!(outcome.violations.is_empty(), "{link:?}: {:#?}", outcome.violations);
    }
}

/// Three and a half round trips pass until the first commit: see "Election" in
/// docs/architecture.md. The response to a follower's write takes half of one more.
#[test]
fn waiting_writes_commit_within_four_round_trips_after_a_crash() {
    const ROUND_TRIP_MS: u64 = 300;
    /// The time for fsyncs and timers, in round trips.
    const SLACK: f64 = 0.2;
    for (nodes, records, missed) in [(3, 1, 0), (3, 5000, 5), (5, 1, 5), (5, 5000, 0)] {
        with_seeds(SEEDS, nodes, move |cluster, leader| async move {
            fill(&cluster, leader, records).await;
            sim::advance(Duration::from_secs(1)).await;
            quality(&cluster, link(ROUND_TRIP_MS / 2, 0, 0));
            write_for(&cluster, ADAPTATION * 3).await;
            sim::advance(Duration::from_secs(2)).await;
            let old = cluster.leader().unwrap();
            // The next leader needs a voter that lacks some entries.
            for behind in (1..=nodes / 2).map(|offset| (old + offset) % nodes) {
                sim::net::drop_large(cluster.hosts[old].ip, cluster.hosts[behind].ip, true);
            }
            if missed > 0 {
                fill(&cluster, old, missed).await;
            }
            Fault::Kill(old).begin(&cluster).await;
            let put = |host: usize| put_ms(Arc::clone(&cluster), Arc::clone(&cluster.hosts[host]));
            let survivors = (0..nodes).filter(|host| *host != old);
            let puts: Vec<_> = survivors.map(|host| (host, spawn(put(host)))).collect();
            for (host, put) in puts {
                let round_trips = put.await.unwrap().unwrap() / ROUND_TRIP_MS as f64;
                let expected = if cluster.leader() == Some(host) { 3.5 } else { 4.0 };
                ensure(&cluster, round_trips <= expected + SLACK, || {
                    format!("{nodes} nodes: a write took {round_trips} round trips, not {expected}")
                });
            }
        });
    }
}

/// The voters agree in the suspicion poll, but nobody finds the leader's port closed.
#[test]
fn live_leader_whose_connections_are_all_reset_stays() {
    for nodes in [3, 5] {
        for link in [LinkQuality::default(), link(5, 2, 0), link(50, 0, 0)] {
            with_seeds(SEEDS, nodes, move |cluster, _| async move {
                quality(&cluster, link);
                write_for(&cluster, ADAPTATION).await;
                let before = newest_term(&cluster);
                for _ in 0..3 {
                    sim::net::reset_connections(cluster.hosts[cluster.leader().unwrap()].ip);
                    write_for(&cluster, Duration::from_secs(2)).await;
                }
                ensure(&cluster, newest_term(&cluster) == before, || {
                    format!("{nodes} nodes held an election on {link:?}")
                });
            });
        }
    }
}

/// One of the two followers gets its refusals long after the other. If the other one campaigns, a
/// denied vote would cost a second election.
#[test]
fn voter_that_has_agreed_to_a_crash_grants_its_vote_once_it_is_sure() {
    for offset in [1, 2] {
        with_seeds(SEEDS, 3, move |cluster, leader| async move {
            sim::advance(ADAPTATION).await;
            let before = newest_term(&cluster);
            let late = &cluster.hosts[(leader + offset) % 3];
            sim::net::set_quality(late.ip, cluster.hosts[leader].ip, link(30, 0, 0));
            Fault::Kill(leader).begin(&cluster).await;
            let ms = failover_ms(&cluster, leader).await;
            let term = newest_term(&cluster);
            ensure(&cluster, term.0 == before.0 + 1 && ms <= 100.0, || {
                format!("writes resumed after {ms} ms, in term {term} after term {before}")
            });
        });
    }
}

#[test]
fn former_leader_with_a_long_log_catches_up_without_a_search() {
    const ROUND_TRIP: Duration = Duration::from_millis(300);
    with_seeds(SEEDS, 3, |cluster, leader| async move {
        fill(&cluster, leader, 5000).await;
        quality(&cluster, link(ROUND_TRIP.as_millis() as u64 / 2, 0, 0));
        write_for(&cluster, ADAPTATION * 2).await;
        let old = cluster.leader().unwrap();
        Fault::Kill(old).begin(&cluster).await;
        failover_ms(&cluster, old).await;
        let last_log =
            |host: usize| Some(cluster.hosts[host].running()?.replica.views.borrow().last_log);
        let target = last_log(cluster.leader().unwrap());
        Fault::Kill(old).end(&cluster).await;
        let started = clock::now();
        wait_until(|| last_log(old) >= target).await;
        // A bisection alone would take ten round trips.
        let elapsed = started.elapsed();
        ensure(&cluster, elapsed < ROUND_TRIP * 9, || format!("it caught up after {elapsed:?}"));
    });
}

#[test]
fn silent_leader_is_replaced_on_a_slow_link() {
    with_seeds(SEEDS, 3, |cluster, _| async move {
        quality(&cluster, HOTSPOT);
        write_for(&cluster, ADAPTATION * 2).await;
        let leader = cluster.leader().unwrap();
        Fault::PowerOff(leader).begin(&cluster).await;
        let ms = failover_ms(&cluster, leader).await;
        // Raft's own timer would need more than 3 s.
        ensure(&cluster, ms <= 3000.0, || format!("writes resumed after {ms} ms"));
    });
}

#[test]
fn failover_is_fast_again_a_minute_after_a_slow_link() {
    with_seeds(SEEDS, 3, |cluster, _| async move {
        quality(&cluster, SATELLITE);
        write_for(&cluster, ADAPTATION * 2).await;
        quality(&cluster, LinkQuality::default());
        sim::advance(Duration::from_secs(60)).await;
        let leader = cluster.leader().unwrap();
        Fault::Freeze(leader).begin(&cluster).await;
        let ms = failover_ms(&cluster, leader).await;
        ensure(&cluster, ms <= 170.0, || format!("writes resumed after {ms} ms"));
    });
}

#[test]
fn earlier_outages_do_not_slow_down_a_failover() {
    with_seeds(SEEDS, 3, |cluster, _| async move {
        for make in [Fault::Freeze, Fault::Isolate].repeat(3) {
            let leader = cluster.leader().unwrap();
            make(leader).begin(&cluster).await;
            let ms = failover_ms(&cluster, leader).await;
            ensure(&cluster, ms <= 170.0, || format!("writes resumed after {ms} ms"));
            sim::advance(Duration::from_millis(400)).await;
            make(leader).end(&cluster).await;
            liveness::await_healthy(&cluster).await;
            sim::advance(Duration::from_secs(1)).await;
        }
    });
}

#[test]
fn stalls_of_a_follower_teach_it_to_tolerate_those_of_the_leader() {
    with_seeds(SEEDS, 3, |cluster, leader| async move {
        let before = newest_term(&cluster);
        for host in [(leader + 1) % 3, leader] {
            Fault::Isolate(host).begin(&cluster).await;
            let stall_ms = if host == leader { 180 } else { 600 };
            sim::advance(Duration::from_millis(stall_ms)).await;
            Fault::Isolate(host).end(&cluster).await;
            sim::advance(Duration::from_secs(3)).await;
        }
        ensure(&cluster, newest_term(&cluster) == before, || "the leader was deposed".into());
    });
}

#[test]
fn follower_catches_up_on_a_narrow_link_while_writes_go_on() {
    for link in [NARROW, VERY_NARROW, DISTANT] {
        with_seeds(1, 3, move |cluster, leader| async move {
            let follower = (leader + 1) % 3;
            Fault::Kill(follower).begin(&cluster).await;
            fill(&cluster, leader, 4000).await;
            sim::advance(Duration::from_secs(1)).await;
            quality(&cluster, link);
            sim::advance(ADAPTATION).await;
            let before = newest_term(&cluster);
            Fault::Kill(follower).end(&cluster).await;
            let started = clock::now();
            let stored = || clients::ledger_of(&cluster.hosts[follower]).map_or(0, |it| it.0);
            let mut longest_ms: f64 = 0.0;
            while stored() < 4000 && started.elapsed() < Duration::from_secs(60) {
                longest_ms = longest_ms.max(write_for(&cluster, Duration::from_secs(1)).await);
            }
            let elapsed = started.elapsed();
            println!("{link:?}: caught up in {elapsed:?}; the slowest write took {longest_ms} ms");
            ensure(&cluster, stored() >= 4000, || format!("{} records on {link:?}", stored()));
            ensure(&cluster, longest_ms < 4000.0, || format!("a write took {longest_ms} ms"));
            ensure(&cluster, newest_term(&cluster) == before, || "there was an election".into());
        });
    }
}

#[test]
fn leader_that_restarts_before_its_crash_is_confirmed_is_still_replaced_quickly() {
    const ONE_WAY_MS: u64 = 50;
    /// Raft's election timer would take over two seconds.
    const FAILOVER_MAX_MS: f64 = 1500.0;
    for downtime_ms in [1, ONE_WAY_MS * 2, ONE_WAY_MS * 3] {
        with_seeds(SEEDS, 3, move |cluster, _| async move {
            quality(&cluster, link(ONE_WAY_MS, 0, 0));
            write_for(&cluster, ADAPTATION).await;
            let leader = cluster.leader().unwrap();
            Fault::Kill(leader).begin(&cluster).await;
            sim::advance(Duration::from_millis(downtime_ms)).await;
            Fault::Kill(leader).end(&cluster).await;
            let ms = failover_ms(&cluster, leader).await;
            ensure(&cluster, ms <= FAILOVER_MAX_MS, || {
                format!("writes resumed {ms} ms after a downtime of {downtime_ms} ms")
            });
        });
    }
}

#[test]
fn idle_node_checks_its_peers_rarely_but_soon_notices_a_crash() {
    const IDLE_S: u64 = 20;
    with_seeds(SEEDS, 3, |cluster, leader| async move {
        sim::advance(ADAPTATION).await;
        let replica = cluster.hosts[leader].running().unwrap().replica;
        let mut traffic = replica.links.traffic().watch();
        sim::advance(Duration::from_secs(IDLE_S)).await;
        for sent in traffic.take_deltas() {
            let count_max = if sent.kind == RpcKind::Heartbeat { IDLE_S * 2 } else { IDLE_S / 2 };
            ensure(&cluster, sent.count <= count_max + 1, || format!("in {IDLE_S} s: {sent:?}"));
        }
        Fault::Kill((leader + 1) % 3).begin(&cluster).await;
        sim::advance(Duration::from_millis(600)).await;
        ensure(&cluster, replica.views.borrow().can_lose() == 0, || "nobody noticed".into());
    });
}
