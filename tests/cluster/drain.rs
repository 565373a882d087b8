//! Tests `stegcluster drain`, which adds a stopped node's journal to a running cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use stegcluster_api::keys::KeysResponse;

use crate::support::{Client, Cluster, command};
use crate::watermarks::{expect, expect_output};

const DONE: &str = "has nothing more that the cluster needs";
const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/0.1.0");

/// Returns the content of every file below `dir`.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in dir.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files.extend(contents(&path));
        } else {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

fn embed(client: &Client, id: &str, secret: &[u8]) {
    client
        .form("/api/embed", &[("idempotency-key", id)], &[("file", secret)])
        .unwrap()
        .ok::<Value>();
}

#[test]
fn journal_and_key_of_a_node_without_a_cluster_reach_another_cluster() {
    let mut cluster = Cluster::configured(2, &["solo_after=2500ms"]);
    cluster.start(1);
    let solo = cluster.nodes[1].client.clone();
    cluster.wait("solo mode", |_| solo.commit("retried").ok().filter(|it| it.status == 200));
    embed(&solo, "taken", b"from solo mode");
    let copy = cluster.dir().join("copy.png").display().to_string();
    fs::write(&copy, crate::watermarks::mark(&solo, "anna")).unwrap();
    let data_dir = cluster.nodes[1].data_dir.clone();
    let drain = ["drain", "--data-dir", data_dir.to_str().unwrap()];
    expect_output(&cluster, &drain, 1, "is in use by process");
    assert_eq!(cluster.terminate(1), Some(0));
    let log = cluster.nodes[1].log();
    assert_eq!(log.matches("stegcluster drain").count(), 1, "{log}");
    let before = contents(&data_dir);

    cluster.nodes.truncate(1);
    cluster.start(0);
    cluster.wait_healthy();
    let client = &cluster.nodes[0].client;
    client.commit("retried").unwrap().ok::<Value>();
    embed(client, "taken", b"another secret");
    expect(&cluster, 0, &["keys", "rotate"]);
    let keys = || client.get("/api/keys").unwrap().ok::<KeysResponse>().keys;
    let old_keys = keys();

    let text = expect_output(&cluster, &drain, 0, "2 added, 1 already there, 0 in conflict");
    for part in [DONE, "has the id taken.conflict-", "added the watermark key", "records forget"] {
        assert!(text.contains(part), "no {part:?} in: {text}");
    }
    assert_eq!((keys().len(), &keys()[0]), (old_keys.len() + 1, &old_keys[0]));
    expect_output(&cluster, &["trace", &copy], 0, "anna");

    let servers = format!("--servers=127.0.0.1:{}", cluster.nodes[0].http_port);
    let args: Vec<_> = drain.into_iter().chain(["--json", &servers]).map(String::from).collect();
    let report: Value = serde_json::from_slice(&command(&args).output().unwrap().stdout).unwrap();
    assert!(report["complete"] == true && report["present"] == 3, "{report}");
    assert_eq!(client.record_ids().unwrap().len(), 4);
    assert!(contents(&data_dir) == before, "the directory has changed");

    fs::remove_file(data_dir.join("store/CURRENT")).unwrap();
    let text = expect_output(&cluster, &drain, 1, "0 added, 3 already there");
    assert!(text.contains("may have had more") && !text.contains(DONE), "{text}");
}

#[test]
fn directory_of_an_old_release_is_complete_only_once_the_cluster_has_its_ledger() {
    let cluster = Cluster::formed(1, &[]);
    let unpack = ["--no-same-owner", "-xzf", &format!("{RELEASE}/data.tar.gz"), "n3"];
    let unpacked = Command::new("tar").args(unpack).current_dir(cluster.dir()).status();
    assert!(unpacked.unwrap().success());
    let data_dir = cluster.dir().join("n3");
    let drain = ["drain", "--data-dir", data_dir.to_str().unwrap()];
    let text = expect_output(&cluster, &drain, 1, "its ledger has records that this cluster lacks");
    // The key of the journal's copy is in the directory's ledger.
    assert!(text.contains("1 added") && text.contains("added the watermark key"), "{text}");
    assert!(!text.contains(DONE), "{text}");

    let backup = format!("{RELEASE}/backup.jsonl");
    let secret = format!("{RELEASE}/cluster.secret");
    expect(&cluster, 0, &["backup", "restore", &backup, "--cluster-secret-file", &secret]);
    expect_output(&cluster, &drain, 0, DONE);
}

#[test]
fn recover_names_the_journal_of_a_second_survivor() {
    let mut cluster = Cluster::formed(4, &["solo_after=2500ms"]);
    for index in [2, 3, 0] {
        cluster.kill(index);
    }
    let survivor = &cluster.nodes[1].client;
    cluster.wait("solo mode", |_| survivor.commit("only-on-n2").ok().filter(|it| it.status == 200));
    cluster.wait("its status", |cluster| cluster.own_status(1).filter(|own| own.journal == 1));
    let dirs =
        [0, 1].map(|index| format!("--data-dir={}", cluster.nodes[index].data_dir.display()));
    let recover = |flag: &str| command(&["recover", flag, &dirs[0]].map(String::from)).output();
    let plan = String::from_utf8(recover("--dry-run").unwrap().stdout).unwrap();
    assert!(plan.contains("n2 has 1 record in its journal"), "{plan}");

    cluster.kill(1);
    let output = recover("--majority-is-lost").unwrap();
    let text = String::from_utf8_lossy(&output.stdout).replace('\n', " ");
    assert!(output.status.success() && text.contains("stegcluster drain"), "{output:?}");
    cluster.start(0);
    cluster.wait_healthy();
    expect_output(&cluster, &["drain", &dirs[1]], 0, DONE);
    assert!(cluster.caught_up(0).contains("only-on-n2"));
}
