//! Tests nodes that come back with old data or at new addresses, and the reports on their health.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::{Client, Cluster, commit_all, free_port};

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}

/// Restarts a node, and returns a copy of its data directory from in between.
fn snapshot(cluster: &mut Cluster, index: usize) -> PathBuf {
    let snapshot = cluster.folder().join("snapshot");
    cluster.terminate(index);
    copy(&cluster.nodes[index].data_dir, &snapshot);
    cluster.start(index);
    cluster.whole();
    snapshot
}

fn restore(cluster: &mut Cluster, index: usize, snapshot: &Path) {
    cluster.kill(index);
    std::fs::remove_dir_all(&cluster.nodes[index].data_dir).expect("the node has stopped");
    copy(snapshot, &cluster.nodes[index].data_dir);
    cluster.start(index);
}

#[test]
fn rolled_back_node_rejoins_as_a_new_member_each_time() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let snapshot = snapshot(&mut cluster, 1);
    let mut acknowledged = commit_all(&[&cluster.nodes[0].client], "before", 5);
    for _ in 0..2 {
        let old_id = cluster.own(1).unwrap().raft_id;
        restore(&mut cluster, 1, &snapshot);
        cluster.wait("a new Raft id", |cluster| cluster.own(1).filter(|own| own.raft_id > old_id));
        cluster.whole();
    }
    cluster.kill(2);
    cluster.whole();
    acknowledged.extend(commit_all(&[&cluster.nodes[0].client], "after", 5));
    cluster.assert_kept(&acknowledged);
}

#[test]
fn rolled_back_node_waits_for_the_node_that_has_its_forgotten_records() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let snapshot = snapshot(&mut cluster, 1);
    cluster.terminate(2);
    cluster.whole();
    let acknowledged = commit_all(&[&cluster.nodes[0].client], "forgotten", 5);
    cluster.kill(0);
    restore(&mut cluster, 1, &snapshot);
    cluster.start(2);
    cluster.wait("the restored node waits", |cluster| {
        let log = cluster.nodes[1].log();
        (log.contains("older copy") && log.contains("waits for a quorum")).then_some(())
    });
    cluster.start(0);
    cluster.whole();
    cluster.assert_kept(&acknowledged);
}

#[test]
fn node_keeps_its_records_if_a_rollback_had_no_witness() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let intact = cluster.whole();
    let (restored, behind) = ((intact + 1) % 3, (intact + 2) % 3);
    cluster.kill(behind);
    let snapshot = cluster.folder().join("snapshot");
    cluster.nodes[restored].freeze();
    copy(&cluster.nodes[restored].data_dir, &snapshot);
    cluster.nodes[restored].thaw();
    let forgotten = commit_all(&[&cluster.nodes[intact].client], "forgotten", 3);
    cluster.kill(intact);
    restore(&mut cluster, restored, &snapshot);
    cluster.start(behind);
    cluster.whole();
    commit_all(&[&cluster.nodes[behind].client], "later", 6);
    cluster.start(intact);
    let client = &cluster.nodes[intact].client;
    let status = cluster.wait("the node reports the divergence", |_| {
        client.status().filter(|status| status.warnings.concat().contains("diverged"))
    });
    assert!(!status.healthy);
    assert_eq!(client.record_ids().unwrap(), forgotten);
}

#[test]
fn nodes_may_move_or_swap_addresses_while_the_others_keep_running() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let mut acknowledged = commit_all(&[&cluster.nodes[0].client], "before", 3);
    for (count, swap) in [(1, false), (2, false), (3, false), (2, true), (3, true)] {
        (0..count).for_each(|index| cluster.kill(index));
        let old: Vec<_> = cluster.nodes.iter().map(|n| (n.http_port, n.raft_port)).collect();
        for (index, node) in cluster.nodes[..count].iter_mut().enumerate() {
            (node.http_port, node.raft_port) =
                if swap { old[(index + 1) % count] } else { (free_port(), free_port()) };
            node.client = Client::new(&node.host.ip, node.http_port);
        }
        (0..count).for_each(|index| cluster.start(index));
        cluster.whole();
        let clients: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
        acknowledged.extend(commit_all(&clients, &format!("moved-{count}-{swap}"), 3));
        assert_eq!(clients[2].status().unwrap().nodes[0].http_port, cluster.nodes[0].http_port);
    }
    cluster.assert_kept(&acknowledged);
}

#[test]
fn node_with_a_slow_disk_is_unhealthy_but_not_called_silent() {
    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.whole();
    let slow = &cluster.nodes[(leader + 1) % 3];
    slow.client.fail(r#"{"action":"disk-stall"}"#);
    cluster.wait("the leader reports the disk", |cluster| {
        let status = cluster.nodes[leader].client.status()?;
        let logged = cluster.nodes[leader].log().contains("the node is unhealthy");
        (logged && status.can_lose == 0 && !status.healthy).then_some(())
    });
    assert!(!slow.log().contains(&format!("does not answer peer={}", slow.name)));
}
