//! Tests signals. SIGTERM ends even a node that hangs. After SIGHUP, a daemon keeps running, and a
//! node attached to a terminal exits.

use std::process::Stdio;

use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, Signal, kill_process};
use stegcluster_config::datadir::DataDir;
use stegcluster_fixtures::{has_terminal, known_command};

use crate::support::{BINARY, Cluster, TIMEOUT, poll};

#[test]
fn node_that_logs_to_a_file_survives_sighup() {
    for settings in [&[][..], &["supervise=true"]] {
        let mut cluster = Cluster::formed(1, settings);
        cluster.nodes[0].hang_up();
        cluster.wait("the node logs the SIGHUP", |cluster| {
            cluster.nodes[0].log().contains("ignoring SIGHUP").then_some(())
        });
        let reply = cluster.nodes[0].client.commit("after-it").unwrap();
        assert_eq!(reply.status, 200, "{settings:?}: {}", reply.text());
        assert_eq!(cluster.terminate(0), Some(0), "{settings:?}");
    }
}

#[test]
fn node_exits_when_its_terminal_closes() {
    if !has_terminal() {
        return;
    }
    let mut cluster = Cluster::configured(1, &[]);
    let line = format!("'{BINARY}' '{}'", cluster.args(0).join("' '"));
    // `script` gives the node a terminal, which disappears when `script` is killed.
    let mut terminal = known_command("script");
    terminal.args(["-qec", &line, "/dev/null"]).stdout(Stdio::null());
    let mut terminal = terminal.spawn().unwrap();
    let client = cluster.nodes[0].client.clone();
    let serves = poll(TIMEOUT, || client.status());
    terminal.kill().unwrap();
    terminal.wait().unwrap();
    assert!(serves.is_some(), "the node did not start");
    // A node closes its ports first, and releases its directory last.
    let dir = &cluster.nodes[0].data_dir;
    let released = poll(TIMEOUT, || DataDir::lock_holder(dir).is_none().then_some(()));
    assert!(released.is_some(), "the node runs without its terminal");
    cluster.start(0);
    cluster.wait_healthy();
    assert_eq!(cluster.terminate(0), Some(0));
}

#[test]
fn sigterm_ends_a_node_that_hangs() {
    let dir = tempfile::tempdir().unwrap();
    // Reading a FIFO blocks until somebody writes to it.
    let cover = dir.path().join("cover");
    assert!(known_command("mkfifo").arg(&cover).status().unwrap().success());
    let mut cluster = Cluster::configured(1, &[&format!("cover={}", cover.display())]);
    cluster.start(0);
    // Without blocking, a writer can open a FIFO only while it has a reader.
    let open = || rustix::fs::open(&cover, OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty()).ok();
    let _silent_writer = cluster.wait("the node reads its cover", |_| open());
    assert_eq!(cluster.terminate(0), None, "a signal ends the process");
    assert!(cluster.nodes[0].log().contains("hangs while it stops"));
}

#[test]
fn sigterm_ends_a_supervisor_whose_node_is_frozen() {
    let mut cluster = Cluster::formed(1, &["supervise=true"]);
    let node = DataDir::lock_holder(&cluster.nodes[0].data_dir).unwrap();
    let node = Pid::from_raw(node.parse().unwrap()).unwrap();
    kill_process(node, Signal::STOP).unwrap();
    cluster.nodes[0].terminate();
    let code = cluster.try_wait_exit(0, TIMEOUT);
    if code.is_none() {
        kill_process(node, Signal::KILL).unwrap();
    }
    assert_eq!(code, Some(0));
}
