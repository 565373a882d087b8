//! Tests faults that heartbeats do not reveal: MTU black holes, disk rollbacks and address changes.

use std::time::Duration;

use stegcluster_platform::sim;

use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::properties::tolerance::{claim, writes_commit};
use crate::run::check_final_state;
use crate::scenarios::{ensure, with_cluster};

async fn expect_can_lose(cluster: &Cluster, expected: Option<u32>) {
    sim::advance(Duration::from_secs(8)).await;
    let claimed = claim(cluster).await;
    ensure(cluster, claimed == expected, || format!("can lose {claimed:?}, not {expected:?}"));
}

#[test]
fn leader_whose_large_messages_are_lost_steps_down() {
    for hosts in [3, 5] {
        with_cluster(hosts, move |cluster, leader| async move {
            Fault::DropLarge(leader, None).begin(&cluster).await;
            ensure(&cluster, writes_commit(&cluster).await, || "writes did not resume".into());
            ensure(&cluster, cluster.leader() != Some(leader), || "the leader stayed".into());
            Fault::DropLarge(leader, None).end(&cluster).await;
            check_final_state(&cluster).await;
        });
    }
}

#[test]
fn idle_cluster_with_one_bad_link_can_lose_nothing_and_keeps_its_leader() {
    with_cluster(3, |cluster, leader| async move {
        let a = (leader + 1) % 3;
        let b = (leader + 2) % 3;
        for fault in [Fault::BlockOneWay(a, b), Fault::BlockOneWay(a, leader)] {
            fault.begin(&cluster).await;
            expect_can_lose(&cluster, Some(0)).await;
            fault.end(&cluster).await;
            expect_can_lose(&cluster, Some(1)).await;
            ensure(&cluster, cluster.leader() == Some(leader), || "the leader changed".into());
        }
    });
}

#[test]
fn rolled_back_node_forms_no_quorum_with_a_node_that_missed_writes() {
    with_cluster(3, |cluster, leader| async move {
        let [leader, restored, behind] = [0, 1, 2].map(|step| &cluster.hosts[(leader + step) % 3]);
        let copy = restored.copy_disk();
        assert!(writes_commit(&cluster).await);
        expect_can_lose(&cluster, Some(1)).await;
        behind.kill();
        assert!(writes_commit(&cluster).await);
        Fault::KillAll.begin(&cluster).await;
        sim::advance(Duration::from_millis(20)).await;
        restored.roll_back(copy);
        restored.start();
        behind.start();
        expect_can_lose(&cluster, None).await;
        leader.start();
        check_final_state(&cluster).await;
    });
}

#[test]
fn any_number_of_nodes_may_change_their_addresses() {
    with_cluster(3, |cluster, leader| async move {
        for count in 1..=3 {
            let fault = Fault::Readdress((0..count).map(|step| (leader + step) % 3).collect());
            fault.begin(&cluster).await;
            sim::advance(Duration::from_millis(20)).await;
            fault.end(&cluster).await;
            check_final_state(&cluster).await;
        }
    });
}

#[test]
fn idle_node_syncs_its_disk_about_once_a_minute() {
    with_cluster(3, |cluster, leader| async move {
        let node = cluster.hosts[leader].running().unwrap();
        let syncs = || node.replica.metrics.raft_fsync_seconds.get_sample_count();
        sim::advance(Duration::from_secs(5)).await;
        let before = syncs();
        sim::advance(Duration::from_secs(65)).await;
        let count = syncs() - before;
        ensure(&cluster, (1..=2).contains(&count), || format!("{count} syncs"));
    });
}
