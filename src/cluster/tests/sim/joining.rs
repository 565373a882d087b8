//! Tests that writes never block while a joining node catches up.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::admin::Direction;
use stegcluster_cluster::view::LeaderView;
use stegcluster_config::SnapshotConfig;
use stegcluster_platform::clock;
use stegcluster_platform::net::faults::IsolatedPeer;
use stegcluster_platform::sim::{self, disk};

use crate::clients;
use crate::cluster::Cluster;
use crate::host::{Host, HostSettings};
use crate::properties::liveness;
use crate::run::scenario;

/// Compacts the log so often that a new node needs a snapshot.
pub const SMALL_LOG: SnapshotConfig = SnapshotConfig { every_entries: 20, keep_entries: 5 };
/// The index of the host that joins later.
pub const JOINER: usize = 3;
/// The longest allowed pause between acknowledged writes. It leaves time for one election.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Returns a cluster of three hosts with some records, and a fourth host that is not started.
pub async fn cluster_with_joiner(snapshots: SnapshotConfig) -> Arc<Cluster> {
    let mut cluster = Cluster::new(&[None; JOINER], snapshots);
    cluster.hosts.iter().for_each(|host| host.start());
    liveness::await_healthy(&cluster).await;
    for _ in 0..80 {
        assert!(clients::put_new(&cluster, &cluster.hosts[0]).await);
    }
    let settings = HostSettings { snapshots, solo_after: None, spare: false };
    let checks = Arc::clone(&cluster.checks);
    cluster.hosts.push(Arc::new(Host::new(JOINER, (JOINER, JOINER + 1), settings, checks)));
    let leader = &cluster.hosts[cluster.leader().unwrap()];
    let replica = leader.running().unwrap().replica;
    let name = cluster.hosts[JOINER].name.clone();
    let inviting =
        sim::process::spawn_on(leader.ip, async move { replica.members.add(&name).await });
    inviting.await.unwrap().unwrap();
    Arc::new(cluster)
}

pub async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sim::advance(Duration::from_millis(1)).await;
    }
}

pub fn view(cluster: &Cluster, host: usize) -> Option<Arc<LeaderView>> {
    cluster.hosts[host].running().map(|running| running.replica.views.borrow().clone())
}

/// Returns whether the new node is a voter in the view of `host`, or `None` if it is not a member.
pub fn joiner_is_voter(cluster: &Cluster, host: usize) -> Option<bool> {
    let name = &cluster.hosts[JOINER].name;
    let view = view(cluster, host)?;
    view.members.iter().find(|member| member.name == *name).map(|member| member.voter)
}

/// Writes through `host` in a loop. No gap between acknowledgements may exceed `pause_max`.
async fn expect_steady_writes(
    cluster: &Cluster,
    host: usize,
    duration: Duration,
    pause_max: Duration,
) {
    let end = clock::now() + duration;
    let mut last = clock::now();
    let mut longest = Duration::ZERO;
    while clock::now() < end {
        let is_acknowledged = clients::put_new(cluster, &cluster.hosts[host]).await;
        longest = longest.max(last.elapsed());
        if is_acknowledged {
            last = clock::now();
        }
        sim::advance(Duration::from_millis(50)).await;
    }
    if longest > pause_max {
        let is_voter = joiner_is_voter(cluster, host);
        cluster.checks.violation(format!(
            "nothing was written for {longest:?}, and the new node is a voter: {is_voter:?}"
        ));
    }
}

#[test]
fn a_leader_lost_while_a_node_joins_stops_no_writes() {
    for seed in 1..=5 {
        let outcome = scenario(seed, None, move |_| async move {
            let cluster = cluster_with_joiner(SMALL_LOG).await;
            let leader = cluster.leader().unwrap();
            let joiner = Arc::clone(&cluster.hosts[JOINER]);
            disk::slow_down(joiner.ip, 30, 30);
            joiner.start();
            let follows = || view(&cluster, JOINER).is_some_and(|view| view.leader.is_some());
            wait_until(|| joiner_is_voter(&cluster, leader).is_some() && follows()).await;
            // Prolong the join: each fsync of the new node now takes 8 s.
            disk::slow_down(joiner.ip, 8000, 8000);
            assert_eq!(joiner_is_voter(&cluster, leader), Some(false));

            cluster.hosts[leader].kill();
            let survivor = (leader + 1) % JOINER;
            expect_steady_writes(&cluster, survivor, Duration::from_secs(30), PAUSE_MAX).await;
            disk::repair(joiner.ip);
            // When all hosts are back, the new node must be a normal voter.
            liveness::await_healthy(&cluster).await;
            (cluster, Duration::ZERO)
        });
        assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(seed, &outcome));
    }
}

#[test]
fn a_node_that_takes_minutes_to_join_stops_no_writes() {
    let outcome = scenario(1, None, move |_| async move {
        let cluster = cluster_with_joiner(SMALL_LOG).await;
        let leader = cluster.leader().unwrap();
        // One node is dead, so the operator adds another.
        cluster.hosts[(leader + 1) % JOINER].kill();
        disk::slow_down(cluster.hosts[JOINER].ip, 30, 30);
        cluster.hosts[JOINER].start();
        wait_until(|| joiner_is_voter(&cluster, leader).is_some()).await;
        // Block replication to the new node, but allow its own requests.
        let gate = cluster.hosts[leader].running().unwrap().replica.links.faults().clone();
        let view = view(&cluster, leader).unwrap();
        let name = &cluster.hosts[JOINER].name;
        let member = view.members.iter().find(|member| member.name == *name).unwrap();
        let target = IsolatedPeer { name: name.clone(), raft_addr: member.raft_addr.clone() };
        gate.block_peers(vec![target], Direction::Out);

        expect_steady_writes(&cluster, leader, Duration::from_secs(150), PAUSE_MAX).await;
        gate.restore();
        liveness::await_healthy(&cluster).await;
        (cluster, Duration::ZERO)
    });
    assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(1, &outcome));
}

#[test]
fn a_learner_becomes_a_voter_once_no_single_failure_would_stop_writes() {
    let outcome = scenario(1, None, move |_| async move {
        // The default settings retain the log, so the new node needs no snapshot.
        let cluster = cluster_with_joiner(SnapshotConfig::default()).await;
        let leader = cluster.leader().unwrap();
        let absent = &cluster.hosts[(leader + 1) % JOINER];
        let (_, absent_id) = absent.member().unwrap();
        absent.kill();
        // If the new node were a fourth voter, every record would wait for its slow fsync.
        disk::slow_down(cluster.hosts[JOINER].ip, 1000, 1000);
        cluster.hosts[JOINER].start();
        let pause_max = Duration::from_millis(500);
        expect_steady_writes(&cluster, leader, Duration::from_secs(40), pause_max).await;
        let applied = view(&cluster, JOINER).map_or(0, |view| view.applied);
        let (_, learners) = cluster.votes().unwrap();
        if applied == 0 || learners != [absent_id] {
            let message = "with one of three voters down, the new node must take that one's vote";
            cluster.checks.violation(message.into());
        }
        disk::repair(cluster.hosts[JOINER].ip);
        liveness::await_healthy(&cluster).await;
        (cluster, Duration::ZERO)
    });
    assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(1, &outcome));
}
