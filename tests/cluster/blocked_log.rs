//! Tests nodes whose standard output and standard error nobody reads.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use stegcluster_api::limits::LOG_LINES_MAX;

use crate::support::{Cluster, Process, TIMEOUT, commit_all};

/// Returns an output whose buffer is full, and the end that reads it.
fn blocked_output() -> (OwnedFd, UnixStream) {
    let (mut output, reader) = UnixStream::pair().unwrap();
    output.set_nonblocking(true).unwrap();
    while output.write(b"\n").is_ok() {}
    output.set_nonblocking(false).unwrap();
    (output.into(), reader)
}

#[test]
fn follower_with_a_blocked_log_votes_warns_and_stops() {
    let mut cluster = Cluster::formed(3, &[]);
    let blocked = (cluster.wait_healthy() + 1) % 3;
    let (output, _reader) = blocked_output();
    cluster.terminate(blocked);
    cluster.start_with_output(blocked, &output);
    let leader = cluster.wait_healthy();
    cluster.kill(if leader == blocked { (blocked + 1) % 3 } else { leader });
    cluster.wait_healthy();
    let client = cluster.nodes[blocked].client.clone();
    commit_all(&[&client], "after", 3);
    cluster.wait("the status shows the blocked log", |_| {
        client.status().filter(|it| it.warnings.concat().contains("standard error is blocked"))
    });
    assert_eq!(cluster.terminate(blocked), Some(0));
}

#[test]
fn dropped_lines_are_counted_and_reported_when_the_log_resumes() {
    let mut cluster = Cluster::configured(1, &["log.format=json", "log.filter=debug"]);
    let (output, reader) = blocked_output();
    cluster.start_with_output(0, &output);
    cluster.wait_healthy();
    let client = &cluster.nodes[0].client;
    // Each request logs a line.
    (0..LOG_LINES_MAX).for_each(|_| assert_eq!(client.get("/healthz").unwrap().status, 200));
    let metrics = String::from_utf8(client.get("/metrics").unwrap().body).unwrap();
    let value =
        |line: &str| line.strip_prefix("stegcluster_log_dropped_lines_total ")?.parse().ok();
    let dropped: u64 = metrics.lines().find_map(value).unwrap();
    assert!(dropped > 0);
    reader.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    let report = lines.find(|line| line.contains("dropped log lines")).unwrap();
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    assert!(report["lines"].as_u64() >= Some(dropped), "{report}");
}

#[test]
fn supervisor_with_a_blocked_log_restarts_its_node_and_stops() {
    let mut cluster = Cluster::configured(1, &["supervise=true"]);
    let (output, _reader) = blocked_output();
    cluster.start_with_output(0, &output);
    cluster.wait_healthy();
    let lock = cluster.nodes[0].data_dir.join("LOCK");
    let pid = || std::fs::read_to_string(&lock).unwrap();
    let first = pid();
    cluster.nodes[0].client.fail(r#"{"action":"crash"}"#);
    cluster.wait("the supervisor starts another node", |_| (pid() != first).then_some(()));
    cluster.wait_healthy();
    assert_eq!(cluster.terminate(0), Some(0));
}

#[test]
fn node_that_cannot_start_exits_although_its_log_is_blocked() {
    let cluster = Cluster::configured(1, &["cover=/no/such/file"]);
    let (output, _reader) = blocked_output();
    let status = Process::with_output(&cluster.args(0), &output).wait_exit(TIMEOUT);
    assert_eq!(status.and_then(|status| status.code()), Some(2));
}
