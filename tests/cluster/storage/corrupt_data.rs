//! Corrupts the data directory of a node that has no peers to copy from. The node must refuse to
//! start, and no acknowledged record may be lost in silence.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use stegcluster_api::record::Record;

use super::bit_flips::files_by_kind;
use super::disks::newest_wal;
use crate::support::steps::{expect, expect_output, mark};
use crate::support::{Cluster, TIMEOUT, command, commit_all, copy_dir, poll};

const LOSS_WARNING: &str = "cknowledged records may be lost";

/// Returns the files that hold a node's data.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut kinds = files_by_kind(dir);
    kinds.remove("corrupt.json");
    kinds.into_values().flatten().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// Starts the first node twice. It must exit, say what to do, and change none of its data.
fn assert_refuses_to_start(cluster: &mut Cluster) {
    let dir = cluster.nodes[0].data_dir.clone();
    let before = contents(&dir);
    for _ in 0..2 {
        let logged = cluster.nodes[0].log().len();
        cluster.start(0);
        assert_eq!(cluster.wait_exit(0), Some(8));
        let log = &cluster.nodes[0].log()[logged..];
        for part in ["corrupt or lost", "restore a backup", "\"Corrupt data\" in repair.md"] {
            assert!(log.contains(part), "{part}: {log}");
        }
    }
    for (path, bytes) in before {
        assert!(fs::read(&path).is_ok_and(|it| it == bytes), "{} has changed", path.display());
    }
}

/// Runs a command on the first node's directory. Returns true if it succeeded, and its output.
fn run_on_directory(cluster: &Cluster, args: &[&str]) -> (bool, String) {
    let mut command = command(&[]);
    let output = command.args(args).arg("--data-dir").arg(&cluster.nodes[0].data_dir).output();
    let output = output.unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn accept_corruption(cluster: &Cluster) -> (bool, String) {
    run_on_directory(cluster, &["recover", "--accept-corruption"])
}

/// Returns the newest write-ahead log, its content, and the first place of the record `id` in it.
/// That is the synced write to the Raft log.
fn find_in_wal(dir: &Path, id: &str) -> (PathBuf, Vec<u8>, usize) {
    let wal = newest_wal(dir);
    let bytes = fs::read(&wal).unwrap();
    let at = bytes.windows(id.len()).position(|window| window == id.as_bytes()).unwrap();
    (wal, bytes, at)
}

/// Truncates the write-ahead log, so that the record `id` and all later ones are lost.
fn lose_writes_from(dir: &Path, id: &str) {
    let (wal, bytes, at) = find_in_wal(dir, id);
    fs::write(wal, &bytes[..at]).unwrap();
}

#[test]
fn single_node_that_lost_its_last_writes_starts_only_once_that_is_accepted() {
    let mut cluster = Cluster::formed(1, &[]);
    let dir = cluster.nodes[0].data_dir.clone();
    let mut kept = commit_all(&[&cluster.nodes[0].client], "kept", 10);
    commit_all(&[&cluster.nodes[0].client], "lost", 3);
    cluster.kill(0);
    lose_writes_from(&dir, "lost-0000");
    assert_refuses_to_start(&mut cluster);

    let before = contents(&dir);
    let (is_recovered, text) = accept_corruption(&cluster);
    assert!(is_recovered && text.contains("with 10 records"), "{text}");
    assert!(text.contains(LOSS_WARNING), "{text}");
    let copies = stegcluster_config::datadir::old_copies(&dir).unwrap();
    for (path, bytes) in before {
        let copy = copies[0].join(path.strip_prefix(&dir).unwrap());
        assert!(fs::read(&copy).unwrap() == bytes, "{} differs", copy.display());
    }
    cluster.start(0);
    cluster.wait_healthy();
    kept.extend(commit_all(&[&cluster.nodes[0].client], "after", 1));
    assert_eq!(cluster.caught_up(0), kept);
}

#[test]
fn single_node_with_a_flipped_bit_is_restored_as_its_message_says() {
    let mut cluster = Cluster::formed(1, &[]);
    let dir = cluster.nodes[0].data_dir.clone();
    let path = |name| cluster.dir().join(name).display().to_string();
    let [copy, backup, secret] = ["anna.png", "ledger.jsonl", "secret"].map(path);
    let acknowledged = commit_all(&[&cluster.nodes[0].client], "before", 10);
    fs::write(&copy, mark(&cluster.nodes[0].client, "anna")).unwrap();
    expect(&cluster, 0, &["backup", "create", "--out", &backup]);
    fs::copy(dir.join("cluster.secret"), &secret).unwrap();
    cluster.kill(0);
    let (wal, mut bytes, at) = find_in_wal(&dir, "before-0005");
    bytes[at] ^= 1;
    fs::write(wal, bytes).unwrap();
    assert_refuses_to_start(&mut cluster);

    let (is_recovered, text) = accept_corruption(&cluster);
    assert!(!is_recovered && text.contains("beyond repair"), "{text}");
    assert_refuses_to_start(&mut cluster);

    assert!(run_on_directory(&cluster, &["start-over"]).0);
    assert!(run_on_directory(&cluster, &["init"]).0);
    cluster.start(0);
    cluster.wait_healthy();
    expect(&cluster, 0, &["backup", "restore", &backup, "--cluster-secret-file", &secret]);
    cluster.assert_replicated(&acknowledged);
    expect_output(&cluster, &["trace", &copy], 0, "made for anna");
}

#[test]
fn single_node_with_a_corrupt_table_changes_nothing_and_starts_once_that_is_put_back() {
    const LARGE_TABLE_BYTES: usize = 20_000;
    let mut cluster = Cluster::formed(1, &[]);
    let mut acknowledged = commit_all(&[&cluster.nodes[0].client], "first", 200);
    // A start moves the write-ahead log into tables.
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_healthy();
    acknowledged.extend(commit_all(&[&cluster.nodes[0].client], "second", 1));
    cluster.kill(0);
    let tables = files_by_kind(&cluster.nodes[0].data_dir).remove("sst").unwrap();
    let mut intact = contents(&cluster.nodes[0].data_dir);
    // One of the large tables may be obsolete, and only not deleted yet.
    intact.retain(|path, bytes| tables.contains(path) && bytes.len() > LARGE_TABLE_BYTES);
    for (table, bytes) in &intact {
        let mut corrupt = bytes.clone();
        corrupt[bytes.len() / 3] ^= 1;
        fs::write(table, corrupt).unwrap();
    }
    assert_refuses_to_start(&mut cluster);

    for (table, bytes) in intact {
        fs::write(table, bytes).unwrap();
    }
    cluster.start(0);
    cluster.wait_healthy();
    assert_eq!(cluster.caught_up(0), acknowledged);
}

#[test]
fn failed_recovery_does_not_hide_lost_writes() {
    let mut cluster = Cluster::formed(1, &[]);
    commit_all(&[&cluster.nodes[0].client], "lost", 1);
    cluster.kill(0);
    // The store then opens, but has no members.
    fs::write(newest_wal(&cluster.nodes[0].data_dir), "").unwrap();
    let (is_recovered, text) = accept_corruption(&cluster);
    assert!(!is_recovered && text.contains("beyond repair"), "{text}");
    assert_refuses_to_start(&mut cluster);
}

/// Returns the ids of the first node's records, if it serves a complete backup.
fn exported_ids(cluster: &Cluster) -> Option<BTreeSet<String>> {
    let reply = cluster.nodes[0].client.get("/admin/backup").ok()?;
    let mut lines = std::str::from_utf8(&reply.body).unwrap().lines();
    lines.next_back().filter(|trailer| reply.status == 200 && trailer.contains("crc32"))?;
    let id = |line| serde_json::from_str::<Record>(line).unwrap().id.to_string();
    Some(lines.skip(1).map(id).collect())
}

#[test]
fn single_node_serves_all_records_or_exits_whichever_file_is_deleted_or_truncated() {
    let mut cluster = Cluster::formed(1, &[]);
    let dir = cluster.nodes[0].data_dir.clone();
    // Restart in between, so that some records are in tables and others in the write-ahead log.
    let mut acknowledged = commit_all(&[&cluster.nodes[0].client], "first", 20);
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_healthy();
    acknowledged.extend(commit_all(&[&cluster.nodes[0].client], "second", 20));
    cluster.kill(0);
    let intact = cluster.dir().join("intact");
    copy_dir(&dir, &intact);
    for (path, bytes) in contents(&dir) {
        for is_deleted in [false, true] {
            fs::remove_dir_all(&dir).unwrap();
            copy_dir(&intact, &dir);
            if is_deleted {
                fs::remove_file(&path).unwrap();
            } else {
                fs::write(&path, &bytes[..bytes.len() / 2]).unwrap();
            }
            let logged = cluster.nodes[0].log().len();
            cluster.start(0);
            let served = poll(TIMEOUT, || match cluster.try_wait_exit(0, Duration::ZERO) {
                Some(_) => Some(None),
                None => exported_ids(&cluster).map(Some),
            });
            if let Some(ids) = served.expect("the node serves or exits") {
                assert_eq!(ids, acknowledged, "{}", path.display());
                cluster.kill(0);
            } else {
                let log = &cluster.nodes[0].log()[logged..];
                assert!(log.contains("\"Corrupt data\" in repair.md"), "{}: {log}", path.display());
            }
        }
    }
}

#[test]
fn empty_nodes_join_a_member_that_has_accepted_its_loss() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let acknowledged = commit_all(&[&cluster.nodes[0].client], "before", 20);
    commit_all(&[&cluster.nodes[0].client], "lost", 2);
    cluster.caught_up(0);
    (0..3).for_each(|index| cluster.kill(index));
    lose_writes_from(&cluster.nodes[0].data_dir, "lost-0000");
    let (is_recovered, text) = run_on_directory(&cluster, &["recover", "--majority-is-lost"]);
    assert!(!is_recovered && text.contains("--accept-corruption"), "{text}");
    let (is_recovered, text) = accept_corruption(&cluster);
    assert!(is_recovered, "{text}");
    (1..3).for_each(|index| cluster.wipe(index));
    (0..3).for_each(|index| cluster.start(index));
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn directory_from_before_the_bootstrap_has_no_ledger_to_recover() {
    let mut cluster = Cluster::configured(3, &[]);
    cluster.start(0);
    cluster.wait("the node runs", |it| it.own_status(0));
    assert_eq!(cluster.terminate(0), Some(0));
    assert!(!cluster.nodes[0].log().contains("did not finish in time"));
    let (_, text) = accept_corruption(&cluster);
    assert!(text.contains("no ledger") && text.contains("may be deleted"), "{text}");
}

#[test]
fn recovery_from_a_lost_majority_rejects_any_corrupt_table() {
    let mut cluster = Cluster::formed(3, &[]);
    let (client, dir) = (cluster.nodes[0].client.clone(), cluster.nodes[0].data_dir.clone());
    commit_all(&[&client], "victim", 1);
    cluster.caught_up(0);
    (1..3).for_each(|index| cluster.kill(index));
    // A restart moves the entries into tables.
    cluster.kill(0);
    cluster.start(0);
    cluster.wait("the node runs", |it| it.own_status(0));
    cluster.kill(0);
    let tables = super::erasure::files_with(&dir, r#""id":"victim"#);
    assert!(tables.len() >= 2, "the log and the ledger: {tables:?}");
    for table in tables {
        let intact = fs::read(&table).unwrap();
        let mut bytes = intact.clone();
        bytes[intact.windows(6).position(|it| it == b"victim").unwrap()] ^= 1;
        fs::write(&table, bytes).unwrap();
        let (is_recovered, text) = run_on_directory(&cluster, &["recover", "--majority-is-lost"]);
        assert!(!is_recovered && text.contains("restore a backup"), "{text}");
        fs::write(table, intact).unwrap();
    }
}
