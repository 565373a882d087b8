//! Tests SIGHUP: a daemon keeps running, and a node attached to a terminal exits.

use std::process::{Command, Stdio};

use stegcluster_host::datadir::DataDir;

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
#[allow(clippy::print_stderr, reason = "reports a skipped test")]
fn node_exits_when_its_terminal_closes() {
    let mut cluster = Cluster::configured(1, &[]);
    let line = format!("{BINARY} {}", cluster.args(0).join(" "));
    // `script` gives the node a terminal, which disappears when `script` is killed.
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &line, "/dev/null"]).stdin(Stdio::null()).stdout(Stdio::null());
    let mut terminal = match terminal.spawn() {
        Ok(terminal) => terminal,
        Err(error) => {
            eprintln!("SKIPPED: needs `script` from util-linux: {error}");
            return;
        }
    };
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
