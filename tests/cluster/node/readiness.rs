//! Tests that `/readyz` is enough to pace a rolling update.

use crate::support::{Cluster, commit_all};

fn wait_ready(cluster: &Cluster, index: usize) {
    let client = &cluster.nodes[index].client;
    cluster.wait("the node is ready", |_| client.get("/readyz").ok().filter(|it| it.status == 200));
}

#[test]
fn replacing_each_node_as_soon_as_the_last_is_ready_keeps_the_quorum() {
    let mut cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let acknowledged = commit_all(&[&cluster.nodes[leader].client], "before", 50);
    for index in [1, 2, 0].map(|step| (leader + step) % 3) {
        cluster.kill(index);
        cluster.wipe(index);
        cluster.start(index);
        wait_ready(&cluster, index);
        assert!(cluster.own_status(index).unwrap().voter);
        assert_eq!(cluster.nodes[index].client.record_ids().unwrap(), acknowledged);
    }
    cluster.wait_healthy();
}

#[test]
fn restarted_follower_is_ready_only_with_the_records_that_it_missed() {
    let mut cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let follower = (leader + 1) % 3;
    cluster.kill(follower);
    let acknowledged = commit_all(&[&cluster.nodes[leader].client], "missed", 100);
    cluster.start(follower);
    wait_ready(&cluster, follower);
    assert_eq!(cluster.nodes[follower].client.record_ids().unwrap(), acknowledged);
}
