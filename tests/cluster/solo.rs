//! Tests solo mode. Records acknowledged without a quorum must later reach every node exactly once.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use stegcluster_api::cluster::{NodeMode, Role};
use stegcluster_platform::clock;

use crate::support::{Client, Cluster, Reply, TIMEOUT, commit_all, poll};

/// Short timeouts, for tests that do not check the timing.
const SHORT_TIMEOUTS: &[&str] = &[
    "solo_after=1200ms",
    "timings.election_timeout_min_ms=500",
    "timings.election_timeout_max_ms=1000",
];
/// Expected time from quorum loss to solo mode, with default settings.
const SOLO_DELAY: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(5)..=Duration::from_millis(5300);
const QUORUM_ONLY: (&str, &str) = ("x-durability", "quorum");

fn status_of(reply: Result<Reply, String>) -> u16 {
    reply.unwrap().status
}

/// Commits a record and returns the durability that was acknowledged.
fn durability(client: &Client, id: &str) -> String {
    let body: Value = client.commit(id).unwrap().ok();
    body["durability"].as_str().unwrap().to_owned()
}

/// Embeds `secret` under `id`. Returns the durability and the digest.
fn embed(client: &Client, id: &str, secret: &[u8]) -> (String, String) {
    let reply = client.form("/api/embed", &[("idempotency-key", id)], &[("file", secret)]);
    let body: Value = reply.unwrap().ok();
    let text = |key: &str| body[key].as_str().unwrap().to_owned();
    (text("durability"), text("sha256"))
}

fn record(client: &Client, id: &str) -> Value {
    client.get(&format!("/api/records/{id}?consistency=stale")).unwrap().ok()
}

fn isolate(client: &Client) {
    let body = br#"{"action":"isolate"}"#;
    assert_eq!(status_of(client.post("/admin/fail", &[JSON], body)), 200);
}

fn restore(client: &Client) {
    assert_eq!(status_of(client.post("/admin/restore", &[], &[])), 200);
}

const JSON: (&str, &str) = ("content-type", "application/json");

fn await_solo(cluster: &Cluster, index: usize) {
    cluster.wait("the node enters solo mode", |cluster| {
        let own = cluster.own_status(index)?;
        (own.mode == NodeMode::Solo).then_some(())
    });
    let own = cluster.own_status(index).unwrap();
    assert_eq!((own.role, own.healthy), (Role::Leader, true), "{own:?}");
    let status = cluster.nodes[index].client.status().unwrap();
    assert_eq!((status.quorum, status.leader_id), (false, None));
    assert_eq!(status_of(cluster.nodes[index].client.get("/leaderz")), 503);
    assert_eq!(status_of(cluster.nodes[index].client.get("/readyz")), 503);
    assert_eq!(status_of(cluster.nodes[index].client.get("/readyz?solo=true")), 200);
}

/// Waits until the cluster is healthy and all journals are empty.
fn wait_drained(cluster: &Cluster) {
    cluster.wait_healthy();
    cluster.wait("the journals are empty", |cluster| {
        let mut running =
            (0..cluster.nodes.len()).filter(|index| cluster.nodes[*index].is_running());
        running
            .all(|index| cluster.own_status(index).is_some_and(|own| own.journal == 0))
            .then_some(())
    });
}

#[test]
fn first_node_of_three_goes_solo_after_five_seconds_and_loses_nothing() {
    let mut cluster = Cluster::configured(3, &[]);
    let spawned = clock::now();
    cluster.start(0);
    let client = cluster.nodes[0].client.clone();
    let up = poll(TIMEOUT, || client.get("/healthz").ok().map(|_| clock::now()));
    let up = up.unwrap();
    assert_eq!(status_of(client.get("/readyz?solo=true")), 503);
    let ready = poll(TIMEOUT, || {
        client
            .get("/readyz?solo=true")
            .ok()
            .filter(|reply| reply.status == 200)
            .map(|_| clock::now())
    });
    let ready = ready.expect("the node enters solo mode");
    assert!(ready - spawned >= *SOLO_DELAY.start(), "after {:?}", ready - spawned);
    assert!(ready - up <= *SOLO_DELAY.end(), "after {:?}", ready - up);
    await_solo(&cluster, 0);

    let mut acknowledged = BTreeSet::from(["solo-embed".to_owned(), "solo-commit".to_owned()]);
    let (level, sha256) = embed(&client, "solo-embed", b"on my own");
    assert_eq!(level, "local");
    assert_eq!(embed(&client, "solo-embed", b"on my own"), (level, sha256.clone()), "replayed");
    assert_eq!(durability(&client, "solo-commit"), "local");
    let quorum = client.post("/api/commit", &[QUORUM_ONLY], &[]).unwrap();
    assert_eq!((quorum.status, quorum.json::<Value>()["code"].as_str()), (503, Some("no_quorum")));
    assert_eq!(status_of(client.get("/api/records")), 503);
    assert_eq!(client.record_ids(), Ok(acknowledged.clone()));
    let before = record(&client, "solo-embed");
    assert_eq!((&before["durability"], &before["stego_sha256"]), (&"local".into(), &sha256.into()));

    cluster.kill(0);
    cluster.start(0);
    let stored = poll(TIMEOUT, || client.record_ids().ok());
    assert_eq!(stored, Some(acknowledged.clone()), "the journal must survive a crash");

    cluster.start(1);
    cluster.start(2);
    wait_drained(&cluster);
    acknowledged.extend(commit_all(&[&client], "formed", 5));
    cluster.assert_replicated(&acknowledged);
    for node in &cluster.nodes {
        assert_eq!(record(&node.client, "solo-embed"), before, "unchanged on {}", node.name);
    }
    assert_eq!(cluster.caught_up(0).len(), acknowledged.len(), "duplicate records");
}

#[test]
fn request_to_a_newly_isolated_member_succeeds_after_five_seconds() {
    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let client = &cluster.nodes[(leader + 1) % 3].client;
    // The fault begins before its request returns.
    let isolated_at = clock::now();
    isolate(client);
    assert_eq!(durability(client, "in-flight"), "local");
    let elapsed = isolated_at.elapsed();
    assert!(SOLO_DELAY.contains(&elapsed), "after {elapsed:?}");
    restore(client);
    wait_drained(&cluster);
    cluster.assert_replicated(&BTreeSet::from(["in-flight".to_owned()]));
}

#[test]
fn both_sides_of_a_partition_serve_and_nothing_is_lost_or_duplicated() {
    let cluster = Cluster::formed(3, SHORT_TIMEOUTS);
    let solo = cluster.wait_healthy();
    let isolated = &cluster.nodes[solo].client;
    let mut acknowledged = commit_all(&[isolated], "before", 5);
    isolate(isolated);
    await_solo(&cluster, solo);
    let others: Vec<&Client> =
        (1..3).map(|step| &cluster.nodes[(solo + step) % 3].client).collect();
    acknowledged.extend(commit_all(&others, "majority", 30));
    acknowledged.extend(commit_all(&[isolated], "minority", 30));
    // Use one id on both sides: once for the same embed, and once for two different embeds.
    let sides = [isolated, others[0]];
    let [here, there] = sides.map(|side| embed(side, "both", b"one secret"));
    assert_eq!((here.0.as_str(), there.0.as_str(), here.1), ("local", "quorum", there.1));
    let first = embed(others[0], "reused", b"with the majority").1;
    let second = embed(isolated, "reused", b"solo").1;
    acknowledged.extend(["both", "reused"].map(str::to_owned));
    let minority = record(isolated, "minority-0007");

    restore(isolated);
    wait_drained(&cluster);
    assert_eq!(durability(isolated, "after"), "quorum");
    acknowledged.insert("after".into());
    cluster.assert_replicated(&acknowledged);
    let stored = cluster.caught_up(solo);
    let extra: Vec<_> = stored.difference(&acknowledged).collect();
    let [conflict] = extra[..] else { panic!("{extra:?}") };
    assert!(conflict.starts_with("reused.conflict-"), "{conflict}");
    for node in &cluster.nodes {
        let digest = |id: &str| record(&node.client, id)["stego_sha256"].clone();
        assert_eq!(
            (digest("reused"), digest(conflict)),
            (first.clone().into(), second.clone().into())
        );
        assert_eq!(record(&node.client, "minority-0007"), minority);
    }
    let metrics = isolated.get("/metrics").unwrap();
    let metrics = String::from_utf8(metrics.body).unwrap();
    assert!(metrics.contains("stegcluster_journal_conflicts_total 1"), "{metrics}");
}

/// With four nodes the quorum is three, so a follower can reach its leader and still lack a quorum.
#[test]
fn follower_goes_solo_if_its_leader_has_no_quorum() {
    let mut cluster = Cluster::formed(4, SHORT_TIMEOUTS);
    let leader = cluster.wait_healthy();
    let follower = (leader + 1) % 4;
    let lost = [(leader + 2) % 4, (leader + 3) % 4];
    let mut acknowledged = commit_all(&[&cluster.nodes[leader].client], "before", 5);
    for index in lost {
        cluster.kill(index);
    }
    for index in [leader, follower] {
        await_solo(&cluster, index);
        let client = &cluster.nodes[index].client;
        acknowledged.extend(commit_all(&[client], &format!("solo-{index}"), 10));
        let rejected = client.post("/api/commit", &[QUORUM_ONLY], &[]);
        assert_eq!(status_of(rejected), 503);
    }
    for index in lost {
        cluster.start(index);
    }
    wait_drained(&cluster);
    cluster.assert_replicated(&acknowledged);
    assert_eq!(cluster.caught_up(follower).len(), acknowledged.len());
}

#[test]
fn solo_records_from_before_bootstrap_reach_the_ledger() {
    let mut cluster = Cluster::configured(3, SHORT_TIMEOUTS);
    let mut acknowledged = BTreeSet::new();
    for index in [0, 1] {
        cluster.start(index);
        await_solo(&cluster, index);
        let client = &cluster.nodes[index].client;
        acknowledged.extend(commit_all(&[client], &format!("solo-{index}"), 10));
        assert_eq!(durability(client, "common"), "local");
        cluster.terminate(index);
    }
    acknowledged.insert("common".into());
    for index in 0..3 {
        cluster.start(index);
    }
    wait_drained(&cluster);
    cluster.assert_replicated(&acknowledged);
    assert_eq!(cluster.caught_up(2).len(), acknowledged.len());
}

#[test]
fn solo_after_never_disables_solo_mode() {
    let mut cluster = Cluster::configured(3, &["solo_after=never"]);
    cluster.start(0);
    let client = cluster.nodes[0].client.clone();
    poll(TIMEOUT, || client.get("/healthz").ok()).unwrap();
    // This request waits for a quorum until it times out.
    assert_eq!(status_of(client.commit("nobody")), 503);
    assert_eq!(cluster.own_status(0).map(|own| own.mode), Some(NodeMode::Forming));
}
