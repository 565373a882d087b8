//! Tests nodes whose binary changes while they run, and nodes that are process 1 of a container.

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::{BINARY, Cluster};

const HEIC: &[u8] = include_bytes!("testdata/photo.heic");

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
fn node_whose_binary_was_deleted_decodes_freezes_and_restarts() {
    let mut cluster = Cluster::configured(1, &[]);
    fs::remove_file(start_from_link(&mut cluster)).unwrap();
    let client = &cluster.nodes[0].client;
    let reply = client.form("/api/capacity", &[], &[("cover", HEIC)]).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_restarts(&cluster, r#"{"action":"crash","restart_after_ms":10}"#);
    assert_restarts(&cluster, r#"{"action":"term","restart_after_ms":10}"#);
    assert_eq!(process_name(&cluster.nodes[0].data_dir), "stegcluster");
    // The node rejects this fault if it cannot start the process that resumes it.
    client.fail(r#"{"action":"freeze","duration_ms":300}"#);
}
