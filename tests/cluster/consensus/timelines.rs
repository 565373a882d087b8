//! Tests that what the commands and the nodes say about a failover is true.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use stegcluster_platform::clock;

use crate::support::{Cluster, command};

fn args(cluster: &Cluster, line: &str) -> Vec<String> {
    let servers: Vec<String> =
        cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.http_port)).collect();
    line.split(' ').map(str::to_owned).chain([format!("--servers={}", servers.join(","))]).collect()
}

fn stdout(cluster: &Cluster, line: &str) -> String {
    let output = command(&args(cluster, line)).stdout(Stdio::piped()).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn replay_agrees_with_kill_leader() {
    /// Three probes, 25 ms apart, must fail before an election.
    const DETECTION_MS_MIN: f64 = 2.0 * 25.0;
    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let survivor = &cluster.nodes[(leader + 1) % 3].client;
    let report = stdout(&cluster, "kill-leader --signal=freeze --freeze-for=4s --wait --json");
    let report: Value = serde_json::from_str(&report).unwrap();
    assert!(report["pause_ms"].as_f64() >= Some(DETECTION_MS_MIN), "{report:#}");

    let replay = &survivor.get("/cluster/failover").unwrap().ok::<Value>()["failover"];
    assert_eq!(replay["term"], report["term"]);
    assert!(replay["diagram"].as_str().unwrap().contains("my vote"), "{replay:#}");
    assert!(replay["timeline"]["elected_ms"].as_f64() >= Some(DETECTION_MS_MIN), "{replay:#}");
}

#[test]
fn kill_leader_bench_and_the_dashboard_give_one_time() {
    let mut cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let bench = args(&cluster, "bench --mode=commit --rate=20 --duration=10m --json");
    let bench = command(&bench).stdout(Stdio::piped()).spawn().unwrap();
    cluster.wait("the load", |it| (it.own_status(leader)?.test_records > 5).then_some(()));
    // The time of each term's election, as each node shows it in the dashboard.
    let mut times_ms = Vec::new();
    let mut add_replays = |cluster: &Cluster| {
        for node in cluster.running() {
            let replay = &node.client.get("/cluster/failover").unwrap().ok::<Value>()["failover"];
            times_ms.push((replay["term"].clone(), replay["timeline"]["elected_ms"].as_f64()));
        }
    };
    let mut reports: Vec<Value> = Vec::new();
    for signal in ["crash", "term", "freeze --freeze-for=4s"] {
        let report = stdout(&cluster, &format!("kill-leader --signal={signal} --wait --json"));
        reports.push(serde_json::from_str(&report).unwrap());
        cluster.wait_healthy();
        add_replays(&cluster);
    }
    // No node knows of this crash in advance.
    cluster.kill(cluster.wait_healthy());
    cluster.wait_healthy();
    add_replays(&cluster);
    kill_process(Pid::from_child(&bench), Signal::INT).unwrap();
    let bench: Value = serde_json::from_slice(&bench.wait_with_output().unwrap().stdout).unwrap();

    times_ms.extend(reports.iter().map(|it| (it["term"].clone(), it["elected_ms"].as_f64())));
    let changes = bench["leader_changes"].as_array().unwrap();
    for (term, elected_ms) in times_ms {
        let change = changes.iter().find(|it| it["term"] == term);
        let bench_ms = change.and_then(|it| it["elected_ms"].as_f64());
        let is_same = elected_ms.zip(bench_ms).is_some_and(|(a, b)| (a - b).abs() < 0.001);
        assert!(is_same, "term {term}: {elected_ms:?}, but {bench_ms:?} in {changes:#?}");
    }
}

#[test]
fn bench_reports_the_failover_of_a_silent_leader_after_its_fault() {
    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let survivor = (leader + 1) % 3;
    let term = cluster.term(survivor);
    let bench = args(&cluster, "bench --mode=commit --rate=20 --duration=10m --json");
    let bench = command(&bench).stdout(Stdio::piped()).spawn().unwrap();
    cluster.wait("the load", |it| (it.own_status(survivor)?.test_records > 5).then_some(()));
    let frozen_ms = clock::unix_ms();
    cluster.nodes[leader].freeze();
    let has_leader = |it: &Cluster| it.own_status(survivor).filter(|own| own.term > term)?.leader;
    cluster.wait("a new leader", has_leader);
    // Three more seconds of load let the monitor's requests to the frozen node time out.
    let records = cluster.own_status(survivor).unwrap().test_records + 3 * 20;
    cluster
        .wait("more load", |it| it.own_status(survivor).filter(|own| own.test_records > records));
    kill_process(Pid::from_child(&bench), Signal::INT).unwrap();
    let report: Value = serde_json::from_slice(&bench.wait_with_output().unwrap().stdout).unwrap();
    cluster.nodes[leader].thaw();
    let unix_ms =
        |t_s: &Value| report["started_unix_ms"].as_f64().unwrap() + t_s.as_f64().unwrap() * 1e3;
    let change = &report["leader_changes"][0];
    // The monitor asks ten times a second.
    let earliest_ms = frozen_ms as f64 - 150.0;
    assert!(unix_ms(&change["fault_t_s"]) <= unix_ms(&change["t_s"]), "{report:#}");
    for t_s in [&change["fault_t_s"], &change["t_s"], &report["node_losses"][0]["t_s"]] {
        assert!(unix_ms(t_s) >= earliest_ms, "{t_s} is before {earliest_ms}: {report:#}");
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
