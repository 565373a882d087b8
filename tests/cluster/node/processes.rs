//! Tests nodes whose binary changes while they run, and nodes that are process 1 of a container.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};
use stegcluster_fixtures::{known_command, skip};

use crate::support::{BINARY, Cluster, command};

const HEIC: &[u8] = include_bytes!("../testdata/photo.heic");
/// Runs the binary as process 1 of a new namespace, and exits with its code.
const AS_PROCESS_1: [&str; 5] = ["unshare", "--pid", "--mount-proc", "--kill-child", BINARY];

/// Starts a single node from its own link to the binary, and returns that link.
fn start_from_link(cluster: &mut Cluster) -> PathBuf {
    let binary = cluster.dir().join("stegcluster");
    fs::hard_link(BINARY, &binary).or_else(|_| fs::copy(BINARY, &binary).map(drop)).unwrap();
    cluster.start_with(0, &[binary.to_str().unwrap()]);
    cluster.wait_healthy();
    binary
}

/// Injects a fault that stops the node, and waits until it has started again.
fn assert_restarts(cluster: &Cluster, fault: &str) {
    let node = &cluster.nodes[0];
    let starts = || node.log().matches("node started").count();
    let before = starts();
    node.client.fail(fault);
    cluster.wait(fault, |_| (starts() > before).then_some(()));
    cluster.wait_healthy();
}

/// Returns the name of the process that has locked `data_dir`.
fn process_name(data_dir: &Path) -> String {
    let pid = fs::read_to_string(data_dir.join("LOCK")).unwrap();
    fs::read_to_string(format!("/proc/{}/comm", pid.trim())).unwrap().trim().to_owned()
}

#[test]
fn supervisor_restarts_a_node_whose_binary_was_replaced() {
    let mut cluster = Cluster::configured(1, &["supervise=true"]);
    let binary = start_from_link(&mut cluster);
    fs::remove_file(&binary).unwrap();
    fs::write(&binary, "half of a new binary").unwrap();
    assert_restarts(&cluster, r#"{"action":"crash"}"#);
    assert_restarts(&cluster, r#"{"action":"term"}"#);
    assert_eq!(process_name(&cluster.nodes[0].data_dir), "stegcluster");
    assert_eq!(cluster.terminate(0), Some(0));
}

#[test]
fn supervisor_backs_off_only_after_a_crash_that_nobody_has_requested() {
    let cluster = Cluster::formed(1, &["supervise=true"]);
    let node = &cluster.nodes[0];
    let count = |text| node.log().matches(text).count();
    for _ in 0..3 {
        assert_restarts(&cluster, r#"{"action":"crash"}"#);
    }
    assert_eq!((count("stopped for a restart"), count("the node exited")), (3, 0));
    kill_process(child_of(node.pid()).unwrap(), Signal::KILL).unwrap();
    cluster.wait_for_log(0, "the node exited");
    cluster.wait_healthy();
}

#[test]
fn node_whose_binary_was_deleted_decodes_freezes_and_restarts() {
    let mut cluster = Cluster::configured(1, &[]);
    fs::remove_file(start_from_link(&mut cluster)).unwrap();
    let client = &cluster.nodes[0].client;
    let reply = client.form("/api/v1/capacity", &[], &[("cover", HEIC)]).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_restarts(&cluster, r#"{"action":"crash","restart_after_ms":10}"#);
    assert_restarts(&cluster, r#"{"action":"term","restart_after_ms":10}"#);
    assert_eq!(process_name(&cluster.nodes[0].data_dir), "stegcluster");
    // The node rejects this fault if it cannot start the process that resumes it.
    client.fail(r#"{"action":"freeze","duration_ms":300}"#);
    cluster.wait("the freeze ends", |_| {
        (crate::consensus::stalls::ended_faults(client) == 1).then_some(())
    });
}

/// Starts `size` nodes, each as process 1. Returns `None` if this user may not do that.
fn containers(size: usize, settings: &[&str]) -> Option<Cluster> {
    let probe = known_command(AS_PROCESS_1[0]).args(&AS_PROCESS_1[1..]).arg("--version").output();
    if !probe.as_ref().is_ok_and(|output| output.status.success()) {
        skip(&format!("this user cannot start a process 1: {probe:?}"));
        return None;
    }
    let mut cluster = Cluster::configured(size, settings);
    (0..size).for_each(|index| cluster.start_with(index, &AS_PROCESS_1));
    cluster.wait_healthy();
    Some(cluster)
}

fn child_of(parent: u32) -> Option<Pid> {
    fs::read_dir("/proc").unwrap().flatten().find_map(|process| {
        let status = fs::read_to_string(process.path().join("status")).ok()?;
        let pid = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
        status.contains(&format!("\nPPid:\t{parent}\n")).then_some(pid)
    })
}

#[test]
fn faults_work_on_process_1() {
    let Some(mut cluster) = containers(3, &[]) else { return };
    let servers = format!("--servers=127.0.0.1:{}", cluster.nodes[0].http_port);
    let token = format!("--token-file={}/admin.token", cluster.nodes[0].data_dir.display());
    let faults = [("freeze", None), ("crash", Some(137)), ("term", Some(6))];
    for (signal, code) in faults {
        let leader = cluster.wait_healthy();
        let args = ["kill-leader", &servers, &token, "--signal", signal].map(str::to_owned);
        let output = command(&args).output().unwrap();
        assert!(output.status.success(), "{signal}: {output:?}");
        if code.is_some() {
            assert_eq!(cluster.wait_exit(leader), code, "{signal}");
            cluster.start_with(leader, &AS_PROCESS_1);
        }
    }
    // If `unshare` were killed right after its start, its child would outlive this test.
    cluster.wait_healthy();
}

#[test]
fn process_1_outlives_restarts_and_forwards_sigterm() {
    for settings in [&[][..], &["supervise=true"]] {
        let Some(mut cluster) = containers(1, settings) else { return };
        assert_restarts(&cluster, r#"{"action":"crash","restart_after_ms":10}"#);
        kill_process(child_of(cluster.nodes[0].pid()).unwrap(), Signal::TERM).unwrap();
        assert_eq!(cluster.wait_exit(0), Some(0), "{settings:?}");
    }
}
