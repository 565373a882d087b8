//! End-to-end test of `failover-drill`: injects each fault once into a temporary cluster.

use std::process::Stdio;

use serde_json::Value;

use crate::support::{Cluster, command, serial_lock};

const FAULTS: [&str; 5] = ["crash", "term", "freeze", "isolate", "transfer"];

#[test]
fn a_drill_with_every_fault_loses_nothing_and_reports_each() {
    let _lock = serial_lock();
    let args = "failover-drill --local 3 --faults all --clients 2 --json";
    let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
    let output = command(&args).stdout(Stdio::piped()).stderr(Stdio::piped()).output();
    let output = output.unwrap();
    let (stdout, stderr) = (output.stdout, String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_slice(&stdout).unwrap_or_else(|e| panic!("{e}: {stderr}"));
    assert_eq!(output.status.code(), Some(0), "{report:#}\n{stderr}");

    let iterations = report["iterations"].as_array().unwrap();
    let faults: Vec<&str> = iterations.iter().filter_map(|i| i["fault"].as_str()).collect();
    assert_eq!(faults, FAULTS, "{report:#}");
    for iteration in iterations {
        for time in ["pause_ms", "caught_up_ms"] {
            assert!(iteration[time].is_f64(), "{time}: {iteration:#}");
        }
        assert!(iteration["timeline"].as_array().is_some_and(|events| events.len() > 2));
        assert_ne!(iteration["old_leader"], iteration["new_leader"], "{iteration:#}");
        assert!(iteration["elected_ms"].is_f64(), "{iteration:#}");
        let has_vote = |arrows: &Vec<Value>| arrows.iter().any(|arrow| arrow["kind"] == "vote");
        assert!(iteration["arrows"].as_array().is_some_and(has_vote), "{iteration:#}");
    }
    let summary = &report["summary"];
    for key in ["lost", "duplicated", "failed", "linearizable_missed", "terms_conflicting"] {
        assert_eq!(summary[key], 0, "{key}: {summary:#}");
    }
    assert_eq!(summary["linearizable"], true, "{summary:#}");
    assert!(summary["acked"].as_u64() > Some(50), "{summary:#}");
    for fault in FAULTS {
        assert_eq!(summary["by_fault"][fault]["iterations"], 1, "{summary:#}");
    }
}

#[test]
fn drill_fails_if_its_requests_fail_and_says_that_no_record_was_lost() {
    // The nodes lack the memory to enlarge this cover for the drill's secret, so each embed fails.
    let dir = tempfile::tempdir().unwrap();
    let cover = dir.path().join("tiny.png");
    image::RgbImage::new(1, 1).save(&cover).unwrap();
    let cluster = Cluster::formed(3, &[&format!("cover={}", cover.display()), "memory_mib=512"]);
    let drill = |flag: &str| {
        let servers = format!("--servers=127.0.0.1:{}", cluster.nodes[0].http_port);
        let args = ["failover-drill", "--iterations=1", "--faults=transfer", "-v", &servers, flag];
        let output = command(&args.map(str::to_owned)).current_dir(&dir).output().unwrap();
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };

    let text = drill("--report=drill.html");
    for part in [
        "FAIL: 1/1 faults",
        "but no record was lost",
        "more records than requests",
        "commonest error",
    ] {
        assert!(text.contains(part), "{text}");
    }
    let page = std::fs::read_to_string(dir.path().join("drill.html")).unwrap();
    assert!(
        page.contains(
            "failed, because the cluster did not serve its clients, but no record was lost"
        )
    );
    let report: Value = serde_json::from_str(&drill("--json")).unwrap();
    assert_eq!(report["verdict"], "requests_failed", "{report:#}");
}
