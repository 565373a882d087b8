//! Tests catch-up by snapshot, after log compaction and after a lost disk.

use crate::support::{Client, Cluster, commit_all};

const SMALL_LOG: &[&str] = &["snapshots.every_entries=50", "snapshots.keep_entries=10"];
const RECEIVED: &str = "snapshot received";

fn survivors(cluster: &Cluster) -> [&Client; 2] {
    [&cluster.nodes[0].client, &cluster.nodes[1].client]
}

#[test]
fn node_behind_the_compacted_log_catches_up_by_snapshot() {
    let mut cluster = Cluster::formed(3, SMALL_LOG);
    let mut acknowledged = commit_all(&survivors(&cluster), "all", 10);
    cluster.kill(2);
    acknowledged.extend(commit_all(&survivors(&cluster), "two", 300));
    assert!(!cluster.nodes[2].log().contains(RECEIVED));

    cluster.start(2);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
    cluster.wait_for_log(2, RECEIVED);
    // Log replication must resume after the snapshot.
    acknowledged.extend(commit_all(&[&cluster.nodes[2].client], "after", 20));
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn node_with_a_wiped_disk_replaces_its_old_member() {
    let mut cluster = Cluster::formed(3, SMALL_LOG);
    let mut acknowledged = commit_all(&survivors(&cluster), "all", 150);
    let old_id = cluster.own_status(2).and_then(|own| own.raft_id).unwrap();
    cluster.kill(2);
    cluster.wipe(2);

    cluster.start(2);
    let new_id = cluster.wait("the wiped node is a voter with a new Raft id", |cluster| {
        let own = cluster.own_status(2).filter(|own| own.voter)?;
        own.raft_id.filter(|id| *id != old_id)
    });
    assert!(new_id > old_id, "{new_id} was used before {old_id}");
    cluster.wait_healthy();
    let status = cluster.nodes[0].client.status().unwrap();
    let ids: Vec<&str> = status.nodes.iter().map(|node| node.id.as_str()).collect();
    assert_eq!(ids, ["n1", "n2", "n3"], "the old member is still listed");
    assert_eq!(status.can_lose, 1, "{status:#?}");
    acknowledged.extend(commit_all(&[&cluster.nodes[2].client], "after", 20));
    cluster.assert_replicated(&acknowledged);
}
