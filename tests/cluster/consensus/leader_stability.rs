//! Tests that a leader keeps its term while a quorum can reach it, even if one node suspects it.
//!
//! Wall-clock jumps need no test here: `tests/it/crate_graph.rs` checks that the election code
//! never reads the wall clock.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::available_parallelism;
use std::time::Duration;

use stegcluster_api::cluster::Role;
use stegcluster_platform::clock;

use crate::support::{Client, Cluster, commit_all};

/// Exceeds the maximum election timeout (2 s), so a disconnected follower has time to campaign.
const OBSERVATION_TIME: Duration = Duration::from_millis(2300);

/// Commits through `servers` for [`OBSERVATION_TIME`], and asserts that the leader and term do not
/// change on any node. Returns the committed ids.
fn assert_stable(
    cluster: &Cluster,
    (leader, term): (usize, u64),
    servers: &[usize],
    prefix: &str,
) -> BTreeSet<String> {
    let clients: Vec<&Client> = servers.iter().map(|index| &cluster.nodes[*index].client).collect();
    let deadline = clock::now() + OBSERVATION_TIME;
    let mut committed = BTreeSet::new();
    for round in 0.. {
        committed.extend(commit_all(&clients, &format!("{prefix}-{round}"), clients.len()));
        for index in 0..cluster.nodes.len() {
            let Some(own) = cluster.own_status(index) else { panic!("{index} is unreachable") };
            assert_eq!(own.term, term, "{prefix}: the term of {}", own.id);
            assert_eq!(own.role == Role::Leader, index == leader, "{prefix}: {} leads", own.id);
        }
        if clock::now() >= deadline {
            break;
        }
    }
    committed
}

#[test]
fn leader_with_a_closed_listener_is_not_deposed() {
    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let term = cluster.term(leader);
    let node = &cluster.nodes[leader];
    node.client.fail(r#"{"action":"deafen"}"#);
    let dial = || TcpStream::connect(("127.0.0.1", node.raft_port));
    cluster.wait("the Raft port is closed", |_| dial().is_err().then_some(()));
    let mut committed = assert_stable(&cluster, (leader, term), &[leader], "closed");
    assert!(dial().is_err(), "the Raft port must stay closed");

    node.client.restore();
    cluster.wait("the Raft port is open again", |_| dial().ok());
    assert_eq!((cluster.wait_healthy(), cluster.term(leader)), (leader, term));
    committed.extend(commit_all(&[&node.client], "after", 5));
    cluster.assert_replicated(&committed);
}

#[test]
fn leader_unreachable_by_one_follower_is_not_deposed() {
    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let term = cluster.term(leader);
    let [other, isolated] = [1, 2].map(|step| (leader + step) % 3);
    let name = &cluster.nodes[isolated].name;
    let mut committed = BTreeSet::new();
    let detections = || cluster.nodes[isolated].log().matches("failed to reach leader").count();
    for direction in ["both", "in", "out"] {
        let before = detections();
        let fault =
            format!(r#"{{"action":"isolate","peers":["{name}"],"direction":"{direction}"}}"#);
        cluster.nodes[leader].client.fail(&fault);
        committed.extend(assert_stable(&cluster, (leader, term), &[leader, other], direction));
        cluster.wait("the follower detects the fault", |_| (detections() > before).then_some(()));
        cluster.nodes[leader].client.restore();
        assert_eq!((cluster.wait_healthy(), cluster.term(isolated)), (leader, term), "{direction}");
    }
    cluster.assert_replicated(&committed);
}

#[test]
fn node_that_returns_with_an_older_log_does_not_depose_the_leader() {
    let mut cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let term = cluster.term(leader);
    let [other, lagging] = [1, 2].map(|step| (leader + step) % 3);
    cluster.kill(lagging);
    let clients = [leader, other].map(|index| cluster.nodes[index].client.clone());
    let mut committed = commit_all(&clients.each_ref(), "missed", 300);
    cluster.start(lagging);
    assert_eq!(cluster.wait_healthy(), leader);
    committed.extend(assert_stable(
        &cluster,
        (leader, term),
        &[leader, other, lagging],
        "returned",
    ));
    cluster.assert_replicated(&committed);
}

/// Saturates every core with spinning threads and embed requests.
#[test]
fn leader_on_a_saturated_host_is_not_deposed() {
    const SECRET: &[u8] = &[7; 4096];
    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let term = cluster.term(leader);
    let cores = available_parallelism().map_or(2, usize::from);
    let stop = AtomicBool::new(false);
    let clients: Vec<Client> = cluster.nodes.iter().map(|node| node.client.clone()).collect();
    let committed = std::thread::scope(|scope| {
        let stop = &stop;
        for _ in 0..cores {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        for client in clients.iter().cycle().take(2 * cores.max(3)) {
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    // Ignore the result: these requests only generate load.
                    let _ = client.form("/api/v1/embed", &[], &[("file", SECRET)]);
                }
            });
        }
        let _guard = StopOnDrop(stop);
        assert_stable(&cluster, (leader, term), &[0, 1, 2], "busy")
    });
    assert_eq!((cluster.wait_healthy(), cluster.term(leader)), (leader, term));
    for index in 0..3 {
        let stored = cluster.caught_up(index);
        assert!(committed.is_subset(&stored), "{} lost records", cluster.nodes[index].name);
    }
}

/// Stops the threads even after a panic, because the scope waits for them.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
