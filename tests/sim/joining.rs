//! Tests nodes that join: writes must never wait until a new node has caught up.

use std::sync::Arc;
use std::time::Duration;

use stegcluster::api::cluster::Direction;
use stegcluster::clock;
use stegcluster::config::Snapshots;
use stegcluster::consensus::view::LeaderView;
use stegcluster::host::net::faults::Target;
use stegcluster::record::Durability;
use stegcluster::sim::{self, disk};

use crate::clients;
use crate::cluster::Cluster;
use crate::host::{Host, Settings};
use crate::properties::liveness;
use crate::run::scenario;

/// With such a short log, a new node needs a snapshot.
pub const SMALL_LOG: Snapshots = Snapshots { every_entries: 20, keep_entries: 5 };
/// The index of the host that joins later.
pub const NEWCOMER: usize = 3;
/// The longest allowed pause between acknowledged writes. It leaves time for one election.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Returns a cluster of three hosts with some records, and a fourth host that is not started.
pub async fn three_and_a_newcomer(snapshots: Snapshots) -> Arc<Cluster> {
    let mut cluster = Cluster::new(&[None; NEWCOMER], snapshots);
    cluster.hosts.iter().for_each(|host| host.start());
    liveness::await_whole(&cluster).await;
    for _ in 0..80 {
        clients::put_new(&cluster, &cluster.hosts[0], Durability::Quorum).await.unwrap();
    }
    let settings = Settings { snapshots, solo_after: None, spare: false };
    let checks = Arc::clone(&cluster.checks);
    cluster.hosts.push(Arc::new(Host::new(
        NEWCOMER,
        (NEWCOMER, NEWCOMER + 1),
        settings,
        Arc::default(),
        checks,
    )));
    Arc::new(cluster)
}

pub async fn until(what: impl Fn() -> bool) {
    while !what() {
        sim::pass(Duration::from_millis(1)).await;
    }
}

pub fn view(cluster: &Cluster, host: usize) -> Option<Arc<LeaderView>> {
    cluster.hosts[host].running().map(|running| running.core.views.borrow().clone())
}

/// Returns whether the new node is a voter in the view of `host`, or `None` if it is not a member.
pub fn newcomer_votes(cluster: &Cluster, host: usize) -> Option<bool> {
    let name = &cluster.hosts[NEWCOMER].name;
    let view = view(cluster, host)?;
    view.members.iter().find(|member| member.name == *name).map(|member| member.voter)
}

/// Writes one record after the other through `host`. No pause between acknowledgements may be
/// longer than `pause_max`.
async fn writes_go_on(cluster: &Cluster, host: usize, lasts: Duration, pause_max: Duration) {
    let (end, mut last, mut longest) = (clock::now() + lasts, clock::now(), Duration::ZERO);
    while clock::now() < end {
        let put = clients::put_new(cluster, &cluster.hosts[host], Durability::Quorum).await;
        longest = longest.max(last.elapsed());
        if put.is_some() {
            last = clock::now();
        }
        sim::pass(Duration::from_millis(50)).await;
    }
    if longest > pause_max {
        let votes = newcomer_votes(cluster, host);
        cluster.checks.violation(format!(
            "nothing was written for {longest:?}, and the newcomer is a voter: {votes:?}"
        ));
    }
}

#[test]
fn a_leader_lost_while_a_node_joins_stops_no_writes() {
    for seed in 1..=5 {
        let outcome = scenario(seed, None, move |_| async move {
            let cluster = three_and_a_newcomer(SMALL_LOG).await;
            let leader = cluster.leader().unwrap();
            let newcomer = Arc::clone(&cluster.hosts[NEWCOMER]);
            disk::slow_down(newcomer.ip, 30, 30);
            newcomer.start();
            let follows = || view(&cluster, NEWCOMER).is_some_and(|view| view.leader.is_some());
            until(|| newcomer_votes(&cluster, leader).is_some() && follows()).await;
            // From now on every fsync of the new node takes 8 s, so that joining takes long.
            disk::slow_down(newcomer.ip, 8000, 8000);
            assert_eq!(newcomer_votes(&cluster, leader), Some(false));

            cluster.hosts[leader].kill();
            let survivor = (leader + 1) % NEWCOMER;
            writes_go_on(&cluster, survivor, Duration::from_secs(30), PAUSE_MAX).await;
            disk::mend(newcomer.ip);
            // When all hosts are back, the new node must be a normal voter.
            liveness::await_whole(&cluster).await;
            (cluster, Duration::ZERO)
        });
        assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(seed, &outcome));
    }
}

#[test]
fn a_node_that_takes_minutes_to_join_stops_no_writes() {
    let outcome = scenario(1, None, move |_| async move {
        let cluster = three_and_a_newcomer(SMALL_LOG).await;
        let leader = cluster.leader().unwrap();
        // One node is dead, so the operator adds another.
        cluster.hosts[(leader + 1) % NEWCOMER].kill();
        disk::slow_down(cluster.hosts[NEWCOMER].ip, 30, 30);
        cluster.hosts[NEWCOMER].start();
        until(|| newcomer_votes(&cluster, leader).is_some()).await;
        // Block the ledger on its way to the new node, but let the new node's own requests pass.
        let gate = cluster.hosts[leader].running().unwrap().core.links.gate().clone();
        let view = view(&cluster, leader).unwrap();
        let name = &cluster.hosts[NEWCOMER].name;
        let member = view.members.iter().find(|member| member.name == *name).unwrap();
        let target = Target { name: name.clone(), raft_addr: member.raft_addr.clone() };
        gate.shut_some(vec![target], Direction::Out);

        writes_go_on(&cluster, leader, Duration::from_secs(150), PAUSE_MAX).await;
        gate.open();
        liveness::await_whole(&cluster).await;
        (cluster, Duration::ZERO)
    });
    assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(1, &outcome));
}

#[test]
fn a_learner_becomes_a_voter_once_no_single_failure_would_stop_writes() {
    let outcome = scenario(1, None, move |_| async move {
        // With the default settings the log is kept, so the new node needs no snapshot.
        let cluster = three_and_a_newcomer(Snapshots::default()).await;
        let leader = cluster.leader().unwrap();
        cluster.hosts[(leader + 1) % NEWCOMER].kill();
        // If the new node were a voter, every record would wait for its slow fsync.
        disk::slow_down(cluster.hosts[NEWCOMER].ip, 1000, 1000);
        cluster.hosts[NEWCOMER].start();
        let pause_max = Duration::from_millis(500);
        writes_go_on(&cluster, leader, Duration::from_secs(40), pause_max).await;
        let applied = view(&cluster, NEWCOMER).map_or(0, |view| view.applied);
        if applied == 0 || newcomer_votes(&cluster, leader) != Some(false) {
            let what = "with one of three voters down, the newcomer must be a learner that follows";
            cluster.checks.violation(what.into());
        }
        disk::mend(cluster.hosts[NEWCOMER].ip);
        liveness::await_whole(&cluster).await;
        (cluster, Duration::ZERO)
    });
    assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(1, &outcome));
}
