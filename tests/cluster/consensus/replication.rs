//! Tests nodes that restart with rolled-back data or new addresses, and their health reports.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use stegcluster_fixtures::known_command;

#[cfg(target_os = "linux")]
use crate::storage::disks::{STUCK, faulty_cluster, inject};
use crate::support::{Client, Cluster, commit_all, free_port};

fn copy(from: &Path, to: &Path) {
    assert!(known_command("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Stops a node, copies its data directory, and restarts it. Returns the copy's path.
fn snapshot(cluster: &mut Cluster, index: usize) -> PathBuf {
    let raft_id = cluster.own_status(index).unwrap().raft_id.unwrap();
    let snapshot = cluster.dir().join(format!("snapshot-{raft_id}"));
    cluster.terminate(index);
    copy(&cluster.nodes[index].data_dir, &snapshot);
    cluster.start(index);
    cluster.wait_healthy();
    snapshot
}

fn restore(cluster: &mut Cluster, index: usize, snapshot: &Path) {
    cluster.kill(index);
    std::fs::remove_dir_all(&cluster.nodes[index].data_dir).unwrap();
    copy(snapshot, &cluster.nodes[index].data_dir);
    cluster.start(index);
}

#[test]
fn rolled_back_node_rejoins_as_a_new_member_each_time() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let mut acknowledged = BTreeSet::new();
    for round in 0..2 {
        let snapshot = snapshot(&mut cluster, 1);
        acknowledged.extend(commit_all(&[&cluster.nodes[0].client], &format!("before-{round}"), 5));
        let old_id = cluster.own_status(1).unwrap().raft_id;
        restore(&mut cluster, 1, &snapshot);
        cluster.wait("a new Raft id", |cluster| {
            cluster.own_status(1).filter(|own| own.raft_id > old_id)
        });
        cluster.wait_healthy();
    }
    cluster.kill(2);
    cluster.wait_healthy();
    acknowledged.extend(commit_all(&[&cluster.nodes[0].client], "after", 5));
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn rolled_back_node_waits_for_the_peer_that_has_its_lost_records() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let snapshot = snapshot(&mut cluster, 1);
    cluster.terminate(2);
    cluster.wait_healthy();
    let acknowledged = commit_all(&[&cluster.nodes[0].client], "forgotten", 5);
    cluster.kill(0);
    restore(&mut cluster, 1, &snapshot);
    cluster.start(2);
    cluster.wait("the restored node waits", |cluster| {
        let log = cluster.nodes[1].log();
        (log.contains("older copy") && log.contains("once the others have a quorum")).then_some(())
    });
    cluster.start(0);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

/// Rolls a node back, so that it forms a quorum with a node that was down. The third node has seen
/// `elections` more terms and 10 more records, and returns after `later` records. It must keep its
/// records, and the others their quorum.
fn diverge(settings: &[&str], elections: usize, later: usize) {
    let mut cluster = Cluster::formed(3, &[&["solo_after=never"], settings].concat());
    let intact = cluster.wait_healthy();
    let restored = (intact + 1) % 3;
    let behind = (intact + 2) % 3;
    cluster.kill(behind);
    let snapshot = snapshot(&mut cluster, restored);
    for _ in 0..elections {
        cluster.wait("a leadership transfer", |cluster| {
            let reply = cluster.nodes[intact].client.post("/admin/transfer-leader", &[], &[]);
            reply.ok().filter(|reply| reply.status == 200)
        });
    }
    let lost = commit_all(&[&cluster.nodes[intact].client], "forgotten", 10);
    cluster.caught_up(intact);
    cluster.terminate(intact);
    restore(&mut cluster, restored, &snapshot);
    cluster.start(behind);
    cluster.wait_healthy();
    let mut acknowledged = commit_all(&[&cluster.nodes[behind].client], "later", later);
    cluster.start(intact);
    for node in &cluster.nodes {
        let status = cluster.wait("each node reports the divergence", |_| {
            node.client.status().filter(|status| status.warnings.concat().contains("diverged"))
        });
        assert!(!status.healthy);
    }
    acknowledged.extend(commit_all(&[&cluster.nodes[restored].client], "meanwhile", 3));
    assert_eq!(cluster.nodes[intact].client.record_ids().unwrap(), lost);

    cluster.kill(intact);
    cluster.wipe(intact);
    cluster.start(intact);
    cluster.wait_healthy();
    cluster.wait("the warning is gone", |cluster| {
        cluster.nodes[behind].client.status().filter(|it| it.healthy && it.warnings.is_empty())
    });
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn diverged_node_that_needs_a_snapshot_is_reported() {
    diverge(&["snapshots.every_entries=10", "snapshots.keep_entries=0"], 0, 40);
}

#[test]
fn diverged_node_with_a_newer_log_does_not_depose_the_leader() {
    diverge(&[], 4, 1);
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
            node.client = Client::new(&node.host.ip, node.http_port).with_data_dir(&node.data_dir);
        }
        (0..count).for_each(|index| cluster.start(index));
        cluster.wait_healthy();
        let clients: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
        acknowledged.extend(commit_all(&clients, &format!("moved-{count}-{swap}"), 3));
        assert_eq!(clients[2].status().unwrap().nodes[0].http_port, cluster.nodes[0].http_port);
    }
    cluster.assert_replicated(&acknowledged);
}

#[cfg(target_os = "linux")]
#[test]
fn node_with_a_slow_disk_is_unhealthy_but_not_unreachable() {
    let cluster = faulty_cluster(&[]);
    let leader = cluster.wait_healthy();
    let slow = &cluster.nodes[(leader + 1) % 3];
    inject(&cluster, (leader + 1) % 3, STUCK);
    commit_all(&[&cluster.nodes[leader].client], "stuck", 1);
    cluster.wait("the leader reports the disk", |cluster| {
        let status = cluster.nodes[leader].client.status()?;
        let logged = cluster.nodes[leader].log().contains(&format!("{} is unhealthy", slow.name));
        (logged && status.can_lose == 0 && !status.healthy).then_some(())
    });
    assert!(!slow.log().contains(&format!("does not respond peer={}", slow.name)));
}
