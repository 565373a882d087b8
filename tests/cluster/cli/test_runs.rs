//! Tests that benchmarks and drills leave no records behind.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use stegcluster_api::limits::TEST_RUN_IDLE_MAX;

use crate::support::{Client, Cluster, Process, TIMEOUT, commit_all, poll};

fn commit(client: &Client, run: &str, id: &str) -> Value {
    client.post("/api/commit", &[("x-test-run", run), ("idempotency-key", id)], &[]).unwrap().ok()
}

fn end(client: &Client, run: &str) -> Value {
    client.post(&format!("/api/test-runs/{run}/end"), &[], &[]).unwrap().ok()
}

fn backup(client: &Client) -> String {
    let reply = client.get("/admin/backup?consistency=stale").unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
    String::from_utf8(reply.body).unwrap()
}

fn start(cluster: &Cluster, line: &str) -> Process {
    let line = format!("{line} --servers=127.0.0.1:{}", cluster.nodes[0].http_port);
    let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
    Process::start(&args, &cluster.dir().join("command.log"), None, &[])
}

/// Waits until the number of test records on each node that responds satisfies `is_expected`.
fn wait_for_count(cluster: &Cluster, is_expected: impl Fn(u64) -> bool) {
    cluster.wait("the expected number of test records", |cluster| {
        let nodes = (0..cluster.nodes.len()).filter_map(|index| cluster.own_status(index));
        nodes.map(|own| is_expected(own.test_records)).min().filter(|all| *all)
    });
}

#[test]
fn records_of_a_run_are_invisible_and_survive_restarts_and_snapshots() {
    let settings = ["snapshots.every_entries=50", "snapshots.keep_entries=10"];
    let mut cluster = Cluster::formed(3, &settings);
    let client = cluster.nodes[0].client.clone();
    let mut real = commit_all(&[&client], "id", 1);
    cluster.kill(2);
    for number in 0..150 {
        assert_eq!(commit(&client, "one", &format!("id-{number:04}"))["replayed"], false);
    }
    let marked = client.form("/api/v1/mark", &[("x-test-run", "one")], &[("for", b"a")]).unwrap();
    assert!(marked.status == 400 && marked.text().contains("X-Test-Run"), "{marked:?}");

    for (run, id) in [("one", "shared"), ("two", "shared"), ("two", "id-0000"), ("two", "only")] {
        let record = commit(&client, run, id);
        assert!(record["durability"] == "quorum" && record["replayed"] == false, "{record}");
    }
    assert_eq!(commit(&client, "two", "shared")["replayed"], true);
    assert_eq!(commit(&client, "one", "id-0001")["replayed"], true);
    assert_eq!(client.commit("shared").unwrap().ok::<Value>()["replayed"], false);
    real.insert("shared".to_owned());
    assert_eq!(cluster.caught_up(0), real);
    assert_eq!(client.get("/api/v1/records?consistency=stale").unwrap().ok::<Value>()["total"], 2);
    assert_eq!(client.get("/api/v1/records/only?consistency=stale").unwrap().status, 404);
    assert!(!backup(&client).contains("test_run"));

    (0..2).for_each(|index| cluster.kill(index));
    (0..3).for_each(|index| cluster.start(index));
    cluster.wait_healthy();
    wait_for_count(&cluster, |count| count == 154);
    cluster.wait_for_log(2, "snapshot received");
    assert_eq!(end(&client, "one")["deleted"], 151);
    wait_for_count(&cluster, |count| count == 3);
    for (index, node) in cluster.nodes.iter().enumerate() {
        let status =
            |run| node.client.get(&format!("/api/test-runs/{run}/records/shared")).unwrap();
        assert_eq!((status("one").status, status("two").status), (404, 200));
        assert_eq!(cluster.caught_up(index), real);
    }
}

#[test]
fn commands_delete_their_records_and_no_others() {
    let cluster = Cluster::formed(3, &[]);
    let real = commit_all(&[&cluster.nodes[0].client], "real", 2);
    for line in [
        "bench --mode=extract --clients=2 --reqs=2",
        "bench --mode=roundtrip --clients=2 --reqs=2",
        "bench --mode=commit --clients=4 --duration=1h",
        "failover-drill --iterations=1 --clients=1",
        "kill-leader",
    ] {
        let client = &cluster.nodes[(cluster.wait_healthy() + 1) % 3].client;
        commit(client, "other", "id");
        let mut command = start(&cluster, line);
        if line.ends_with("1h") {
            wait_for_count(&cluster, |count| count > 20);
            command.signal(Signal::INT);
        }
        let code = command.wait_exit(2 * TIMEOUT).and_then(|status| status.code());
        let output = std::fs::read_to_string(cluster.dir().join("command.log")).unwrap();
        assert_eq!(code, Some(if line.ends_with("1h") { 130 } else { 0 }), "{line}: {output}");
        assert_eq!(end(client, "other")["deleted"], 1, "{line}");
        wait_for_count(&cluster, |count| count == 0);
        assert_eq!(client.record_ids().unwrap(), real, "{line}");
    }
}

#[test]
fn killed_and_late_writers_expire_but_outages_and_quiet_runs_do_not() {
    let mut cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let client = cluster.nodes[leader].client.clone();
    // After its first request, this run only sends renewals.
    let _quiet = start(&cluster, "bench --mode=commit --clients=1 --rate=0.001 --duration=1h");
    wait_for_count(&cluster, |count| count > 0);
    let mut killed = start(&cluster, "bench --mode=commit --clients=8 --duration=1h");
    wait_for_count(&cluster, |count| count > 200);
    killed.kill();
    end(&client, "late");
    commit(&client, "late", "id");
    let expired = |cluster: &Cluster| -> usize {
        cluster.nodes.iter().map(|node| node.log().matches("an idle test run").count()).sum()
    };

    let followers = [1, 2].map(|step| (leader + step) % 3);
    followers.into_iter().for_each(|index| cluster.kill(index));
    assert!(poll(TEST_RUN_IDLE_MAX, || (expired(&cluster) > 0).then_some(())).is_none());
    followers.into_iter().for_each(|index| cluster.start(index));
    cluster.wait_healthy();
    let expires_within =
        |time, runs| poll(time, || (expired(&cluster) >= runs).then_some(())).is_some();
    assert!(!expires_within(TEST_RUN_IDLE_MAX / 2, 1), "the outage counted as idle time");
    assert!(expires_within(TEST_RUN_IDLE_MAX + TIMEOUT, 2));
    assert!(!expires_within(Duration::from_secs(4), 3), "the quiet run expired");
    wait_for_count(&cluster, |count| (10..100).contains(&count));
    assert_eq!(client.get("/api/test-runs/late/records/id").unwrap().status, 404);
}
