//! End-to-end tests of `bench`, against a healthy node and one that freezes for a second.

use std::process::{Child, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use stegcluster_fixtures::is_one_error;

use crate::support::{Cluster, command};

/// How long the node is frozen.
const FREEZE: Duration = Duration::from_secs(1);

fn bench(cluster: &Cluster, args: &str) -> Child {
    let servers: Vec<String> =
        cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.http_port)).collect();
    let args = format!("bench --servers {} {args}", servers.join(","));
    let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
    let child = command(&args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    child.unwrap()
}

/// Waits for the command to exit with `code`. Returns its JSON report and raw output.
fn wait_for_report(child: Child, code: i32) -> (Value, Output) {
    let output = child.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(code), "{stdout}\n{stderr}");
    let report = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
    (report, output)
}

/// Freezes the only node for a second, once the load has committed this many `records`.
fn freeze_under_load(cluster: &Cluster, records: u64) {
    cluster.wait("the load has started", |cluster| {
        cluster.own_status(0).filter(|own| own.test_records >= records)
    });
    cluster.nodes[0].freeze_for(FREEZE);
}

#[test]
fn open_loop_shows_a_pause_of_one_second_in_the_percentiles() {
    let cluster = Cluster::formed(1, &[]);
    // The pause stalls only four in-flight requests, but delays 20 scheduled ones.
    let args = "--mode commit --rate 20 --duration 5s --clients 4 --json";
    let child = bench(&cluster, args);
    freeze_under_load(&cluster, 5);
    let (report, _) = wait_for_report(child, 0);
    let ms = |part: &str, name: &str| report[part][name].as_f64().unwrap_or_default();
    assert_eq!((report["model"].as_str(), report["requests"].as_u64()), (Some("open"), Some(100)));
    for name in ["p999", "p9999", "max"] {
        let latency = ms("latency_ms", name);
        assert!(latency >= 900.0, "{name}: {latency}\n{report:#}");
    }
    assert!(ms("latency_ms", "p90") > 200.0, "{report:#}");
    let gap = report["max_gap_ms"].as_f64().unwrap_or_default();
    assert!(gap >= 900.0, "{report:#}");
    // Service time excludes queueing, so the pause affects only four samples and not the p90.
    assert!(ms("service_ms", "p90") < ms("latency_ms", "p90"), "{report:#}");
    assert!(ms("service_ms", "max") > 900.0, "{report:#}");
}

#[test]
fn round_trips_of_given_files_agree_with_the_report() {
    let cluster = Cluster::formed(1, &[]);
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let cover = path("cover.png");
    std::fs::write(&cover, include_bytes!("../../../assets/astronaut.png")).unwrap();
    let secret = path("secret.bin");
    std::fs::write(&secret, [7; 3000]).unwrap();
    let args = format!(
        "--mode roundtrip --clients 4 --reqs 15 --secret {} --cover {} --json --report {}",
        secret.display(),
        cover.display(),
        path("run.html").display(),
    );
    let (report, _) = wait_for_report(bench(&cluster, &args), 0);
    assert_eq!((report["ok"].as_u64(), report["secret_bytes"].as_u64()), (Some(60), Some(3000)));
    assert_eq!(report["per_node"]["n1"]["ok"], 60, "{report:#}");

    let seconds = report["timeline"].as_array().unwrap();
    assert_eq!(seconds.iter().filter_map(|second| second["ok"].as_u64()).sum::<u64>(), 60);
    let page = std::fs::read_to_string(path("run.html")).unwrap();
    assert!(page.contains("<svg") && page.contains("all 60 requests succeeded"), "{page}");
}

#[test]
fn json_report_and_exit_code_agree_that_nothing_was_stored() {
    let mut cluster = Cluster::configured(3, &[]);
    cluster.start(0);
    cluster.wait_solo(0);
    let page = cluster.dir().join("run.html");
    let args = format!("--clients 2 --reqs 2 --max-failed 100 --json --report {}", page.display());
    let (report, _) = wait_for_report(bench(&cluster, &args), 5);
    assert_eq!(report["verdict"], "no_quorum", "{report:#}");
    assert_eq!(["ok", "no_record", "failed"].map(|it| report[it].as_u64()), [0, 4, 0].map(Some));
    let page = std::fs::read_to_string(page).unwrap();
    assert!(
        !page.contains("<header class=\"good\"") && page.contains("none stored a record"),
        "{page}"
    );
}

#[test]
fn invalid_bench_fails_early_with_a_reason() {
    let table = [
        ("--report /nonexistent/run.html", 1, "cannot write /nonexistent/run.html"),
        ("--secret /nonexistent/letter", 1, "cannot read /nonexistent/letter"),
        ("--clients 2", 4, "http://127.0.0.1:1: connection refused"),
    ];
    for (args, code, expected) in table {
        let args = format!("bench --servers 127.0.0.1:1 {args}");
        let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
        let output = command(&args).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{stderr}");
        assert!(stderr.contains(expected) && is_one_error(&stderr), "{stderr}");
    }
}
