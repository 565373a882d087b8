//! Tests nodes whose files are deleted or replaced while they run, and the steps of "Missing files"
//! in `docs/repair.md`. The tests of `rocks` try each kind of file.

use std::fs;

use stegcluster_api::trace::{MatchKind, TraceResponse};

use crate::support::steps::{expect, expect_output, mark};
use crate::support::{Cluster, TIMEOUT, commit_all, copy_dir};

/// Waits until each running node reports that the files of node `index` are missing.
fn wait_missing(cluster: &Cluster, index: usize) {
    for node in cluster.running() {
        cluster.wait("the status shows the missing files", |_| {
            node.client.status().filter(|status| status.nodes[index].is_missing_files())
        });
    }
    let client = &cluster.nodes[index].client;
    assert_eq!(client.commit("rejected").unwrap().status, 503);
    for (path, status) in [("/readyz?solo=true", 503), ("/leaderz", 503), ("/healthz", 200)] {
        assert_eq!(client.get(path).unwrap().status, status, "{path}");
    }
}

fn backup_file(cluster: &Cluster) -> String {
    cluster.dir().join("saved.jsonl").display().to_string()
}

#[test]
fn backup_saves_the_marks_of_a_cluster_whose_directories_are_all_deleted() {
    let mut cluster = Cluster::formed(3, &[]);
    let client = cluster.nodes[0].client.with_timeout(TIMEOUT * 4);
    let copy = [mark(&client, "anna"), b"changed".to_vec()].concat();
    cluster.assert_replicated(&cluster.caught_up(0));
    cluster.nodes.iter().for_each(|node| fs::remove_dir_all(&node.data_dir).unwrap());
    assert_eq!(client.commit("too-late").unwrap().status, 503);
    (0..3).for_each(|index| wait_missing(&cluster, index));
    expect_output(&cluster, &["status"], 5, "repair.md");

    let file = backup_file(&cluster);
    expect_output(&cluster, &["backup", "create", "--out", &file], 0, "the file is enough");
    (0..3).for_each(|index| assert_eq!(cluster.terminate(index), Some(0)));
    (0..3).for_each(|index| cluster.start(index));
    cluster.wait_healthy();
    expect(&cluster, 0, &["backup", "restore", &file]);
    let trace: TraceResponse = client.post("/api/v1/trace", &[], &copy).unwrap().ok();
    assert_eq!(trace.matched, MatchKind::Mark, "{trace:?}");
}

#[test]
fn leader_whose_directory_is_replaced_by_an_older_copy_resigns_and_rejoins() {
    // The leader's lease of 10 s is longer than a write waits, so the leader must resign.
    let mut cluster = Cluster::formed(3, &["timings.preset=wan", "solo_after=never"]);
    let old = cluster.wait_healthy();
    let follower = cluster.nodes[(old + 1) % 3].client.clone();
    let dir = cluster.nodes[old].data_dir.clone();
    let older = cluster.dir().join("older");
    copy_dir(&dir, &older);
    let mut acknowledged = commit_all(&[&follower], "before", 5);
    fs::rename(&dir, cluster.dir().join("renamed")).unwrap();
    fs::rename(&older, &dir).unwrap();
    acknowledged.extend(commit_all(&[&follower], "after", 5));
    wait_missing(&cluster, old);
    let status = follower.status().unwrap();
    assert_eq!((status.healthy, status.can_lose), (false, 0), "{status:?}");
    cluster.wait_for_log(old, "do not stop it yet");

    assert_eq!(cluster.terminate(old), Some(0));
    cluster.wipe(old);
    cluster.start(old);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn idle_single_node_notices_a_missing_identity_and_continues_once_it_is_back() {
    let mut cluster = Cluster::formed(1, &["supervise=true"]);
    let acknowledged = commit_all(&[&cluster.nodes[0].client], "before", 3);
    let identity = cluster.nodes[0].data_dir.join("identity.json");
    let moved = cluster.dir().join("moved");
    fs::rename(&identity, &moved).unwrap();
    wait_missing(&cluster, 0);
    expect_output(&cluster, &["backup", "create", "--out", &backup_file(&cluster)], 0, "3 records");
    assert_eq!(cluster.terminate(0), Some(0));
    fs::rename(&moved, &identity).unwrap();
    cluster.start(0);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}
