//! Tests that what the commands and the nodes say about a failover is true.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use stegcluster_platform::clock::{self, Instant, millis};

use crate::support::{Client, Cluster, command};

fn args(cluster: &Cluster, line: &str) -> Vec<String> {
    let servers: Vec<String> =
        cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.http_port)).collect();
    line.split(' ').map(str::to_owned).chain([format!("--servers={}", servers.join(","))]).collect()
}

fn stdout(cluster: &Cluster, line: &str) -> String {
    let output = command(&args(cluster, line)).stdout(Stdio::piped()).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// Writes at `client`, one record after the other, until `done`. Returns when each write succeeded.
fn write_until(client: &Client, done: &AtomicBool) -> Vec<Instant> {
    let attempts = (0..).take_while(|_| !done.load(Ordering::Relaxed));
    let write = |_: u32| {
        client
            .commit(&clock::uuid_v7().to_string())
            .is_ok_and(|it| it.status == 200)
            .then(clock::now)
    };
    attempts.filter_map(write).collect()
}

#[test]
fn independent_client_and_the_replay_agree_with_kill_leader() {
    // The pause must be long beside the noise of a development build, in which one write takes 10 ms.
    let cluster = Cluster::formed(3, &["timings.probe_misses=12"]);
    let leader = cluster.wait_healthy();
    let survivor = &cluster.nodes[(leader + 1) % 3].client;
    let done = AtomicBool::new(false);
    let (report, acks) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_until(survivor, &done));
        let report = stdout(&cluster, "kill-leader --signal=freeze --freeze-for=2s --wait --json");
        done.store(true, Ordering::Relaxed);
        (report, writer.join().unwrap())
    });
    let report: Value = serde_json::from_str(&report).unwrap();
    let seen_ms = acks.windows(2).map(|pair| millis(pair[1] - pair[0])).fold(0.0, f64::max);
    let pause_ms = report["pause_ms"].as_f64().unwrap();
    assert!((pause_ms - seen_ms).abs() <= (seen_ms / 5.0).max(10.0), "{seen_ms} ms: {report:#}");

    let replay = &survivor.get("/cluster/failover").unwrap().ok::<Value>()["failover"];
    assert_eq!(replay["term"], report["term"]);
    assert!(replay["diagram"].as_str().unwrap().contains("my vote"), "{replay:#}");
    let elected_ms = |it: &Value| it["elected_ms"].as_f64().unwrap();
    let difference_ms = elected_ms(&replay["timeline"]) - elected_ms(&report);
    assert!(difference_ms.abs() < elected_ms(&report) / 2.0, "{replay:#}\n{report:#}");
}

#[test]
fn bench_puts_the_failover_of_a_silent_leader_where_it_happened() {
    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let survivor = (leader + 1) % 3;
    let term = cluster.term(survivor);
    let bench = args(&cluster, "bench --mode=commit --rate=20 --duration=3s --json");
    let bench = command(&bench).stdout(Stdio::piped()).spawn().unwrap();
    cluster.wait("the load", |it| (it.own_status(survivor)?.test_records > 5).then_some(()));
    let frozen_ms = clock::unix_ms();
    cluster.nodes[leader].freeze();
    let has_leader = |it: &Cluster| it.own_status(survivor).filter(|own| own.term > term)?.leader;
    cluster.wait("a new leader", has_leader);
    let replaced_ms = clock::unix_ms();
    let report: Value = serde_json::from_slice(&bench.wait_with_output().unwrap().stdout).unwrap();
    cluster.nodes[leader].thaw();
    let unix_ms =
        |t_s: &Value| report["started_unix_ms"].as_f64().unwrap() + t_s.as_f64().unwrap() * 1e3;
    let change = &report["leader_changes"][0];
    // The monitor asks ten times a second.
    let outage = frozen_ms as f64 - 150.0..replaced_ms as f64 + 150.0;
    for t_s in [&change["fault_t_s"], &change["t_s"], &report["node_losses"][0]["t_s"]] {
        assert!(outage.contains(&unix_ms(t_s)), "{t_s} is not in {outage:?}: {report:#}");
    }
}

#[test]
fn status_names_an_injected_fault_and_nothing_of_an_earlier_election() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let first = cluster.wait_healthy();
    cluster.kill(first);
    cluster.wait_healthy();
    cluster.start(first);
    let leader = cluster.wait_healthy();
    let term = cluster.term(leader);
    let node = &cluster.nodes[leader];
    node.client.fail(r#"{"action":"isolate"}"#);
    cluster.wait("a new leader", |it| {
        it.nodes[first].client.status().filter(|it| it.quorum && it.term > term)
    });
    let own = cluster
        .wait("the lost quorum", |_| node.client.status().filter(|it| !it.quorum)?.own().cloned());
    assert!(
        own.voter && own.cut_links.len() == 2 && own.log_tail.last() == Some(&own.last_log),
        "{own:#?}"
    );
    assert!(own.denied.iter().all(|denial| denial.term > term), "{own:#?}");

    let text = stdout(&cluster, "status");
    let row = text.lines().find(|line| line.starts_with(&format!("{} ", node.name))).unwrap();
    let cells: Vec<&str> = row.split_whitespace().collect();
    assert!(
        cells[2..4] == ["Leader", "isolated"] && cells[4..6].contains(&&*term.to_string()),
        "{text}"
    );
    assert!(text.contains("has the injected fault isolate"), "{text}");
    for consequence in ["has the voters", "cannot reach", "is down", "refused"] {
        assert!(!text.contains(consequence), "{text}");
    }
}
