//! Tests backups, restores and key rotation on real nodes.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};

use serde_json::{Value, json};
use stegcluster_api::admin::RestoreResponse;
use stegcluster_api::keys::KeysResponse;
use stegcluster_api::record::Record;
use stegcluster_api::trace::{MatchKind, TraceResponse};
use stegcluster_platform::clock;
use stegcluster_types::{Digest, Method};

use crate::support::steps::{expect_output, run};
use crate::support::{Client, Cluster, TIMEOUT, write_private};

const SECRET: &str = "a-secret-that-the-user-keeps-elsewhere";

/// Returns a copy with a changed digest, so that only its watermark identifies it.
fn mark(client: &Client, id: &str, recipient: &str) -> Vec<u8> {
    let fields = [("file", stegcluster_stego::default_cover()), ("for", recipient.as_bytes())];
    let headers = [("accept", "image/*"), ("idempotency-key", id)];
    let reply = client.with_timeout(TIMEOUT * 4).form("/api/v1/mark", &headers, &fields).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
    [reply.body, b"changed".to_vec()].concat()
}

fn recipient(client: &Client, copy: &[u8]) -> Option<String> {
    let reply = client.with_timeout(TIMEOUT * 4).post("/api/v1/trace", &[], copy);
    let mut response: TraceResponse = reply.unwrap().ok();
    assert_eq!(response.matched, MatchKind::Mark, "{response:?}");
    response.records.remove(0).record.mark.unwrap().recipient.map(String::from)
}

fn blank(id: &str) -> Record {
    Record::blank(id.parse().unwrap(), "n1".parse().unwrap(), clock::unix_ms())
}

fn lines(records: impl IntoIterator<Item = Record>) -> Vec<u8> {
    records.into_iter().flat_map(|record| format!("{}\n", json!(record)).into_bytes()).collect()
}

fn import(client: &Client, records: impl IntoIterator<Item = Record>) -> RestoreResponse {
    client.post("/admin/backup/restore", &[], &lines(records)).unwrap().ok()
}

/// Returns a temporary directory, and paths in it for a backup and a secret.
fn paths() -> (tempfile::TempDir, [String; 2]) {
    let dir = tempfile::tempdir().unwrap();
    let paths = ["ledger.jsonl", "secret"].map(|name| dir.path().join(name).display().to_string());
    (dir, paths)
}

#[test]
fn rotation_reaches_every_node_and_old_copies_keep_their_recipient() {
    let cluster = Cluster::formed(3, &[]);
    let client = &cluster.nodes[1].client;
    let old = mark(client, "old", "anna");
    for node in &cluster.nodes {
        let (_, text) = run(&cluster, &["keys", "rotate", "--json"]);
        let keys = serde_json::from_str::<KeysResponse>(&text).expect(&text).keys;
        mark(&node.client, &node.name, "bob");
        let record: Value = client.get(&format!("/api/v1/records/{}", node.name)).unwrap().ok();
        assert_eq!(record["mark"]["key"], json!(keys[0].id));
    }
    expect_output(&cluster, &["keys", "list"], 0, "retired");
    // A forged record claims the leaked file itself.
    let forged = Record { method: Method::Lsb, stego_sha256: Digest::sha256(&old), ..blank("x") };
    assert_eq!(import(client, [forged]).added, 1);
    assert_eq!(recipient(client, &old).unwrap(), "anna");
}

#[test]
fn stale_backup_of_a_solo_node_restores_with_its_secret() {
    let (_dir, [file, secret]) = paths();
    let mut cluster = Cluster::formed(3, &["solo_after=2100ms"]);
    write_private(secret.as_ref(), SECRET);
    let copy = mark(&cluster.nodes[0].client, "copy", "anna");
    cluster.caught_up(0);
    (1..3).for_each(|index| cluster.kill(index));
    cluster.wait_solo(0);
    let create = ["backup", "create", "--stale", "--out", &file, "--cluster-secret-file", &secret];
    expect_output(&cluster, &create, 0, "a stale read");
    drop(cluster);

    let cluster = Cluster::formed(1, &[]);
    expect_output(&cluster, &["backup", "restore", &file], 1, "--cluster-secret-file");
    assert!(cluster.caught_up(0).is_empty());
    expect_output(&cluster, &["backup", "restore", &file, "--partial"], 1, "1 added");
    expect_output(
        &cluster,
        &["backup", "restore", &file, "--cluster-secret-file", &secret],
        0,
        "as in the backup",
    );
    assert_eq!(recipient(&cluster.nodes[0].client, &copy).unwrap(), "anna");
}

#[test]
fn backup_alone_is_enough_to_trace_and_lacks_the_secret_of_the_cluster() {
    let (_dir, [file, _]) = paths();
    let cluster = Cluster::formed(1, &[]);
    let copy = mark(&cluster.nodes[0].client, "copy", "anna");
    let own = cluster.nodes[0].data_dir.join("cluster.secret").display().to_string();
    let create = ["backup", "create", "--out", &file, "--cluster-secret-file", &own];
    expect_output(&cluster, &create, 1, "would be lost with it");
    expect_output(&cluster, &create[..4], 0, "whoever has it can forge copies");
    let secret = fs::read_to_string(own).unwrap();
    assert!(!fs::read_to_string(&file).unwrap().contains(secret.lines().next().unwrap()));
    drop(cluster);

    let verify = crate::support::command(&[]).args(["backup", "verify", &file]).output().unwrap();
    assert!(String::from_utf8_lossy(&verify.stdout).contains("needs only this file"), "{verify:?}");
    let cluster = Cluster::formed(1, &[]);
    expect_output(&cluster, &["backup", "restore", &file], 0, "as in the backup");
    assert_eq!(recipient(&cluster.nodes[0].client, &copy).unwrap(), "anna");
}

#[test]
fn secret_file_of_the_nodes_seals_the_keys_only_while_it_has_their_secret() {
    let (_dir, [file, secret]) = paths();
    write_private(secret.as_ref(), SECRET);
    let cluster = Cluster::formed(1, &[&format!("secret_file={secret}")]);
    mark(&cluster.nodes[0].client, "copy", "anna");
    let create = ["backup", "create", "--force", "--out", &file];
    expect_output(&cluster, &create, 0, &format!("also keep {secret} on n1 (fingerprint"));
    write_private(secret.as_ref(), SECRET.to_uppercase());
    expect_output(&cluster, &create, 1, "put the file back");
    fs::remove_file(&secret).unwrap();
    expect_output(&cluster, &create, 1, "put the file back");
    write_private(secret.as_ref(), SECRET.to_uppercase());
    let with_own = [&create[..], &["--cluster-secret-file", &secret]].concat();
    expect_output(&cluster, &with_own, 0, "sealed with a secret");
}

#[test]
fn empty_node_without_a_quorum_does_not_overwrite_a_backup() {
    let (_dir, [file, _]) = paths();
    fs::write(&file, "an earlier backup").unwrap();
    let mut cluster = Cluster::configured(3, &["solo_after=2100ms"]);
    cluster.start(0);
    cluster.wait_solo(0);
    let args = ["backup", "create", "--stale", "--force", "--out", &file];
    expect_output(&cluster, &args, 1, "has no records");
    assert_eq!(fs::read_to_string(&file).unwrap(), "an earlier backup");
}

#[test]
fn stale_backup_of_a_named_node_never_comes_from_another() {
    let (_dir, [file, _]) = paths();
    let cluster = Cluster::formed(3, &[]);
    let node = &cluster.nodes[0];
    // This stands in for the node. It rejects all but the status with 429, which is retryable.
    let status = node.client.get("/api/v1/status").unwrap().body;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let respond = move |mut stream: std::net::TcpStream| {
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let code = if head.concat().starts_with("GET /api/v1/status ") { 200 } else { 429 };
        let head = format!("HTTP/1.1 {code} X\r\nconnection: close\r\n\r\n");
        stream.write_all(&[head.as_bytes(), &status].concat()).unwrap();
    };
    // The thread ends with the process.
    std::thread::spawn(move || listener.incoming().flatten().for_each(respond));
    let args =
        ["backup", "create", "--stale", "--servers", &address, "--out", &file].map(str::to_owned);
    let output = crate::support::command(&args).output().unwrap();
    assert!(!output.status.success() && !fs::exists(&file).unwrap(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("responded with 429: "), "{output:?}");
}

#[test]
fn resumed_restore_through_a_follower_keeps_the_head_across_a_failover() {
    let (_dir, [file, _]) = paths();
    let records: Vec<_> = (0..4000).rev().map(|id| blank(&id.to_string())).collect();
    let cluster = Cluster::formed(1, &[]);
    records.chunks(1000).for_each(|page| drop(import(&cluster.nodes[0].client, page.to_vec())));
    expect_output(&cluster, &["backup", "create", "--out", &file], 0, "4000 records");
    drop(cluster);

    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let follower = &cluster.nodes[(leader + 1) % 3].client;
    let invalid = lines([blank("valid"), Record { time_ms: u64::MAX, ..blank("invalid") }]);
    assert_eq!(follower.post("/admin/backup/restore", &[], &invalid).unwrap().status, 400);
    import(follower, records[..700].to_vec());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            expect_output(&cluster, &["backup", "restore", &file], 0, "as in the backup")
        });
        let path = format!("/api/v1/records/{}", records[700].id);
        cluster
            .wait("the restore runs", |_| follower.get(&path).ok().filter(|it| it.status == 200));
        cluster.nodes[leader].crash();
    });
}

#[test]
fn restored_erasure_spares_another_record_with_the_same_id() {
    let (_dir, [file, secret]) = paths();
    let cluster = Cluster::formed(1, &[]);
    let client = &cluster.nodes[0].client;
    let anna = mark(client, "order-1", "anna");
    let head = import(client, []).head.to_string();
    expect_output(&cluster, &["records", "forget", "--yes", "--for=anna"], 0, "recipients 1");
    write_private(secret.as_ref(), SECRET);
    let create = ["backup", "create", "--out", &file, "--cluster-secret-file", &secret];
    expect_output(&cluster, &create, 0, &format!("also keep {secret} (fingerprint"));
    drop(cluster);

    for (flag, value, code, expected) in [
        ("--head", &head, 0, "1 later record, erasing a recipient or title in 1 covered"),
        ("--head", &head, 0, "not checked: that the watermark keys decrypt"),
        ("--cluster-secret-file", &secret, 0, "1 watermark key decrypted"),
        ("--cluster-secret-file", &file, 1, "it is not the secret"),
    ] {
        let mut verify = crate::support::command(&[]);
        let output = verify.args(["backup", "verify", &file, flag, value]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && text.contains(expected), "{text}");
    }

    let cluster = Cluster::formed(1, &[]);
    let client = &cluster.nodes[0].client;
    let bob = mark(client, "order-1", "bob");
    for expected in ["the ledger was not empty", "0 added, 2 already there"] {
        expect_output(
            &cluster,
            &["backup", "restore", &file, "--cluster-secret-file", &secret],
            0,
            expected,
        );
    }
    assert_eq!([&anna, &bob].map(|copy| recipient(client, copy)), [None, Some("bob".into())]);
}

#[test]
fn forged_record_does_not_turn_the_original_into_a_copy() {
    let cluster = Cluster::formed(1, &[]);
    let client = &cluster.nodes[0].client;
    crate::support::steps::mark(client, "anna");
    let backup = String::from_utf8(client.get("/admin/backup").unwrap().body).unwrap();
    let mut forged: Record = serde_json::from_str(backup.lines().nth(1).unwrap()).unwrap();
    (forged.id, forged.stego_sha256) = (blank("forged").id, forged.cover_sha256);
    forged.mark.as_mut().unwrap().id.0 ^= 1;
    assert_eq!(import(client, [forged]).added, 1);
    let traced = crate::support::steps::trace(client, stegcluster_stego::default_cover(), "");
    assert_eq!(traced.matched, MatchKind::Similar);
}

#[test]
fn backup_does_not_overwrite_the_secret() {
    let cluster = Cluster::formed(1, &[]);
    let secret = cluster.nodes[0].data_dir.join("cluster.secret").display().to_string();
    expect_output(
        &cluster,
        &["backup", "create", "--force", "--out", &secret],
        1,
        "is the cluster's secret",
    );
}
