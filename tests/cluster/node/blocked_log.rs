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
fn follower_with_a_blocked_log_votes_and_stops() {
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
    assert_eq!(cluster.terminate(blocked), Some(0));
}

#[test]
fn node_serves_while_its_log_overflows_and_the_log_resumes() {
    let mut cluster = Cluster::configured(1, &["log.format=json", "log.filter=debug"]);
    let (output, reader) = blocked_output();
    cluster.start_with_output(0, &output);
    cluster.wait_healthy();
    let client = &cluster.nodes[0].client;
    // Each request logs a line with its route.
    let get = |path| assert_eq!(client.get(path).unwrap().status, 200);
    (0..LOG_LINES_MAX).for_each(|_| get("/healthz"));
    get("/readyz");
    commit_all(&[client], "after", 1);

    reader.set_read_timeout(Some(TIMEOUT)).unwrap();
    let log = std::thread::spawn(move || {
        let lines = BufReader::new(reader).lines().map(Result::unwrap);
        lines.take_while(|line| !line.contains("leaderz")).collect::<String>()
    });
    // This request's line is lost too, until the queue has room again.
    cluster.wait("the log resumes", |_| {
        get("/leaderz");
        log.is_finished().then_some(())
    });
    let log = log.join().unwrap();
    assert!(log.contains("healthz") && !log.contains("readyz"), "the log did not overflow");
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
