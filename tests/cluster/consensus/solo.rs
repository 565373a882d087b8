//! Tests solo mode. A node without a quorum embeds and extracts, but makes no records.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use stegcluster_api::cluster::NodeMode;
use stegcluster_api::codec::NO_RECORD;
use stegcluster_api::problem::{Code, Problem};
use stegcluster_platform::clock;

use crate::support::steps::{expect_output, run};
use crate::support::{Client, Cluster, Reply, TIMEOUT, commit_all, leaders, poll};

/// An early solo mode, for tests that do not check the timing.
pub const SHORT_SOLO: &[&str] = &["solo_after=2100ms"];
/// The default time from the loss of the quorum to solo mode. The simulation checks the upper
/// limit.
const SOLO_AFTER: Duration = Duration::from_secs(5);
const ISOLATE: &str = r#"{"action":"isolate"}"#;
const SECRET: &[u8] = b"on my own";
const ONE_OF_THREE: &str = "1 of 3 nodes responds, and 2 are needed";

fn status_of(reply: Result<Reply, String>) -> u16 {
    reply.unwrap().status
}

fn embed(client: &Client, headers: &[(&str, &str)]) -> Reply {
    client.form("/api/v1/embed", headers, &[("file", SECRET)]).unwrap()
}

/// Asserts that an embed has succeeded, and says that it made no record.
#[track_caller]
fn assert_no_record(reply: &Reply) {
    let body: Value = reply.ok();
    assert_eq!(body.get("record"), Some(&Value::Null));
    assert_eq!((&body["durability"], &body["replayed"]), (&"none".into(), &false.into()));
    let warnings = body["warnings"].as_array().unwrap();
    assert!(warnings.iter().any(|warning| warning["code"] == NO_RECORD), "{warnings:?}");
}

/// Asserts that the node rejects each request that needs a record, with `count` in the error.
#[track_caller]
pub fn assert_records_need_a_quorum(cluster: &Cluster, index: usize, count: &str) {
    let client = &cluster.nodes[index].client;
    cluster.wait(count, |_| client.commit("commit").ok().filter(|it| it.text().contains(count)));
    let none = [("x-durability", "none")];
    let image = [("file", stegcluster_stego::default_cover()), ("for", b"anna")];
    let json = [("content-type", "application/json")];
    for (request, reply) in [
        ("embed", embed(client, &[("x-durability", "quorum")])),
        ("commit", client.post("/api/commit", &none, &[]).unwrap()),
        ("mark", client.form("/api/v1/mark", &none, &image).unwrap()),
        ("erasure", client.post("/admin/forget", &json, br#"{"for":"anna"}"#).unwrap()),
    ] {
        assert_eq!(reply.status, 503, "{request}: {}", reply.text());
        assert_eq!(reply.json::<Problem>().code, Code::NoQuorum, "{request}");
        assert!(reply.text().contains(count), "{request}: {}", reply.text());
    }
}

/// Waits for solo mode, and checks how the node presents itself.
fn wait_only_leader(cluster: &Cluster, index: usize) {
    cluster.wait_solo(index);
    let node = &cluster.nodes[index];
    let status = node.client.status().unwrap();
    assert_eq!(leaders(&status), [node.name.as_str()], "{status:?}");
    assert!(status.own().unwrap().healthy, "{status:?}");
    assert_eq!((status.quorum, status.leader_id), (false, None));
    assert_eq!(status_of(node.client.get("/leaderz")), 503);
    assert_eq!(status_of(node.client.get("/readyz")), 503);
    assert_eq!(status_of(node.client.get("/readyz?solo=true")), 200);
}

#[test]
fn first_node_of_three_goes_solo_after_five_seconds_and_stores_nothing() {
    let mut cluster = Cluster::configured(3, &[]);
    let spawned = clock::now();
    cluster.start(0);
    let client = cluster.nodes[0].client.clone();
    cluster.wait("the node enters solo mode", |_| {
        let status = client.get("/readyz?solo=true").ok()?.status;
        assert!(matches!(status, 200 | 503), "{status}");
        (status == 200).then_some(())
    });
    assert!(spawned.elapsed() >= SOLO_AFTER, "after {:?}", spawned.elapsed());
    wait_only_leader(&cluster, 0);

    assert_no_record(&embed(&client, &[]));
    let count = format!("{ONE_OF_THREE} (all 3 for a new cluster)");
    assert_records_need_a_quorum(&cluster, 0, &count);
    assert_eq!(client.record_ids(), Ok(BTreeSet::new()));

    cluster.start(1);
    cluster.start(2);
    cluster.wait_healthy();
    let acknowledged = commit_all(&[&client], "formed", 5);
    assert_eq!(cluster.caught_up(0), acknowledged);
}

#[test]
fn embed_on_a_newly_isolated_member_succeeds_after_five_seconds() {
    let cluster = Cluster::formed(3, &[]);
    let follower = (cluster.wait_healthy() + 1) % 3;
    let client = &cluster.nodes[follower].client;
    // The timer runs from the first unanswered quorum probe, which may have been sent before the
    // fault. The end of solo mode proves that a probe has succeeded.
    client.fail(ISOLATE);
    cluster.wait_solo(follower);
    let restored_at = clock::now();
    client.restore();
    cluster.wait_healthy();

    let isolated_at = clock::now();
    client.fail(ISOLATE);
    let reply = embed(client, &[]);
    assert!(restored_at.elapsed() >= SOLO_AFTER, "after {:?}", restored_at.elapsed());
    assert!(isolated_at.elapsed() >= SOLO_AFTER / 2, "after {:?}", isolated_at.elapsed());
    assert_no_record(&reply);
    client.restore();
    cluster.wait_healthy();
}

#[test]
fn both_sides_of_a_partition_serve_and_only_the_majority_makes_records() {
    let cluster = Cluster::formed(3, SHORT_SOLO);
    let solo = cluster.wait_healthy();
    let isolated = &cluster.nodes[solo].client;
    let before = commit_all(&[isolated], "before", 5);
    isolated.fail(ISOLATE);
    wait_only_leader(&cluster, solo);
    let majority = [(solo + 1) % 3, (solo + 2) % 3];
    let others = majority.map(|index| &cluster.nodes[index].client);
    // On a slow machine, the election outlasts the short `solo_after`. Only a quorum serves a read.
    for index in majority {
        assert_eq!(cluster.caught_up(index), before);
    }
    let mut acknowledged = commit_all(&others, "majority", 30);

    let reused = ("idempotency-key", "reused");
    for header in [reused, ("x-durability", "local"), ("x-test-run", "run")] {
        assert_no_record(&embed(isolated, &[header]));
    }
    let image = embed(isolated, &[("accept", "image/*")]);
    assert_eq!((image.status, image.header("x-durability")), (200, "none"));
    let accept = [("accept", "application/octet-stream")];
    let extracted = isolated.form("/api/v1/extract", &accept, &[("file", &image.body)]).unwrap();
    assert_eq!(extracted.body, SECRET, "{}", extracted.text());
    assert_records_need_a_quorum(&cluster, solo, ONE_OF_THREE);
    assert_eq!(status_of(isolated.get("/api/v1/records")), 503);
    assert_eq!(isolated.record_ids().unwrap(), before);

    isolated.restore();
    cluster.wait_healthy();
    acknowledged.extend(before);
    assert_eq!(cluster.caught_up(solo), acknowledged);
    // The embed in solo mode has not used up its id.
    let body: Value = embed(isolated, &[reused]).ok();
    assert_eq!((&body["durability"], &body["replayed"]), (&"quorum".into(), &false.into()));
    acknowledged.insert("reused".to_owned());
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn lone_node_is_the_only_leader_even_if_another_node_led_last() {
    let mut cluster = Cluster::formed(3, SHORT_SOLO);
    // On a slow machine, an election may undo a transfer.
    cluster.wait("n3 leads", |cluster| {
        run(cluster, &["transfer-leader", "--to=n3"]);
        (cluster.wait_healthy() == 2).then_some(())
    });
    (0..3).for_each(|index| cluster.kill(index));
    cluster.start(0);
    wait_only_leader(&cluster, 0);
    let text = expect_output(&cluster, &["status"], 5, "NO QUORUM");
    let rows = text.lines().filter(|line| line.split_whitespace().any(|word| word == "Leader"));
    let names: Vec<&str> = rows.filter_map(|row| row.split_whitespace().next()).collect();
    assert_eq!(names, ["n1"], "{text}");
    expect_output(
        &cluster,
        &["bench", "--mode=embed", "--clients=2", "--reqs=2"],
        5,
        "all 4 requests were served",
    );
}

/// With four nodes the quorum is three, so a follower can reach its leader and still lack a quorum.
#[test]
fn follower_goes_solo_if_its_leader_has_no_quorum() {
    let mut cluster = Cluster::formed(4, SHORT_SOLO);
    let leader = cluster.wait_healthy();
    let follower = (leader + 1) % 4;
    let lost = [(leader + 2) % 4, (leader + 3) % 4];
    let acknowledged = commit_all(&[&cluster.nodes[leader].client], "before", 5);
    for index in lost {
        cluster.kill(index);
    }
    for index in [leader, follower] {
        wait_only_leader(&cluster, index);
        assert_no_record(&embed(&cluster.nodes[index].client, &[]));
        assert_records_need_a_quorum(&cluster, index, "2 of 4 nodes respond, and 3 are needed");
    }
    for index in lost {
        cluster.start(index);
    }
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
    assert_eq!(cluster.caught_up(follower), acknowledged);
}

#[test]
fn solo_after_never_disables_solo_mode() {
    let mut cluster = Cluster::configured(3, &["solo_after=never"]);
    cluster.start(0);
    let client = cluster.nodes[0].client.clone();
    poll(TIMEOUT, || client.get("/healthz").ok()).unwrap();
    // This request waits for a quorum until it times out.
    assert_eq!(embed(&client, &[]).status, 503);
    assert_eq!(cluster.own_status(0).map(|own| own.mode), Some(NodeMode::Forming));
}
