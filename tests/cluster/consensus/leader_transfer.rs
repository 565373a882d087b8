//! Tests leadership transfer under write load, triggered by an admin request or by SIGTERM. The
//! simulation checks that a transfer takes only one term.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use stegcluster_api::admin::AdminResponse;
use stegcluster_api::problem::{Code, Problem};

#[cfg(target_os = "linux")]
use crate::storage::disks::{SLOW, faulty_cluster, inject};
use crate::support::{Client, Cluster, TIMEOUT, WAN_TIMINGS, command, commit_all, poll};

const WRITERS_PER_NODE: usize = 2;
/// The clients that write to a leader while it stops.
const LEADER_WRITERS: usize = 4;

/// State shared by the writer threads.
#[derive(Default)]
struct Workload {
    acknowledged: Mutex<BTreeSet<String>>,
    errors: Mutex<Vec<String>>,
    stop: AtomicBool,
    commits: AtomicUsize,
}

impl Workload {
    /// Waits until `count` more commits were acknowledged.
    fn await_commits(&self, count: usize) {
        let goal = self.commits.load(Ordering::Relaxed) + count;
        let reached =
            poll(TIMEOUT, || (self.commits.load(Ordering::Relaxed) >= goal).then_some(()));
        assert!(reached.is_some(), "fewer than {count} commits in {TIMEOUT:?}");
    }

    /// Commits once, without a retry, and records the outcome. Returns true if it succeeded.
    fn commit(&self, client: &Client, id: String) -> bool {
        match client.commit(&id) {
            Ok(reply) if reply.status == 200 => {
                self.acknowledged.lock().unwrap().insert(id);
                self.commits.fetch_add(1, Ordering::Relaxed);
                true
            }
            other => {
                let text = other.map_or_else(|error| error, |reply| reply.text());
                self.errors.lock().unwrap().push(text);
                false
            }
        }
    }

    fn write_until_stop(&self, client: &Client, prefix: &str) {
        for number in (0..).take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            self.commit(client, format!("{prefix}-{number}"));
        }
    }

    fn write_until_error(&self, client: &Client, prefix: &str) {
        let mut number = 0;
        while self.commit(client, format!("{prefix}-{number}")) {
            number += 1;
        }
    }
}

/// Runs `action` while clients write through `nodes`. Panics if any write fails. Returns the
/// acknowledged ids.
fn under_write_load(
    cluster: &Cluster,
    nodes: &[usize],
    action: impl FnOnce(&Cluster),
) -> BTreeSet<String> {
    let workload = Workload::default();
    std::thread::scope(|scope| {
        for node in nodes {
            for writer in 0..WRITERS_PER_NODE {
                let client = &cluster.nodes[*node].client;
                let prefix = format!("w{node}.{writer}");
                let workload = &workload;
                scope.spawn(move || workload.write_until_stop(client, &prefix));
            }
        }
        let run = std::panic::AssertUnwindSafe(|| {
            workload.await_commits(50);
            action(cluster);
            workload.await_commits(50);
        });
        let outcome = std::panic::catch_unwind(run);
        workload.stop.store(true, Ordering::Relaxed);
        if let Err(panic) = outcome {
            std::panic::resume_unwind(panic);
        }
    });
    let errors = workload.errors.into_inner().unwrap();
    assert!(errors.is_empty(), "{} requests failed: {errors:?}", errors.len());
    workload.acknowledged.into_inner().unwrap()
}

fn transfer(client: &Client, body: &str) -> AdminResponse {
    client.post("/admin/transfer-leader", &[], body.as_bytes()).unwrap().ok()
}

#[test]
fn leadership_moves_by_command_without_a_failed_request() {
    let cluster = Cluster::formed(3, WAN_TIMINGS);
    let first = cluster.wait_healthy();
    let (second, third) = ((first + 1) % 3, (first + 2) % 3);
    let acknowledged = under_write_load(&cluster, &[0, 1, 2], |cluster| {
        let names = |index: usize| cluster.nodes[index].name.clone();
        // Send the request to the leader, with an explicit target.
        let body = format!("{{\"to\":\"{}\"}}", names(second));
        let transfer_1 = transfer(&cluster.nodes[first].client, &body).transfer.unwrap();
        assert_eq!(transfer_1.old_leader.as_str(), names(first));
        assert_eq!(transfer_1.new_leader.as_str(), names(second));
        // Send the request to a follower, which forwards it.
        let transfer_2 = transfer(&cluster.nodes[third].client, "").transfer.unwrap();
        assert_eq!(transfer_2.old_leader.as_str(), names(second));
        assert_ne!(transfer_2.new_leader.as_str(), names(second));
        assert!(transfer_2.term > transfer_1.term);
    });
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn only_a_node_that_is_cut_off_passes_a_transfer_on() {
    let cluster = Cluster::formed(3, WAN_TIMINGS);
    let first = cluster.wait_healthy();
    let [old, second, third] = [0, 1, 2].map(|step| &cluster.nodes[(first + step) % 3]);
    let post = |path, body: &str| old.client.post(path, &[], body.as_bytes()).unwrap();
    let to = |name: &str| format!(r#"{{"to":"{name}"}}"#);

    let one_link = format!(r#"{{"action":"isolate","peers":["{}"]}}"#, third.name);
    assert_eq!(post("/admin/faults", &one_link).status, 200);
    assert_eq!(transfer(&old.client, &to(&second.name)).node.as_str(), old.name);

    assert_eq!(post("/admin/faults", r#"{"action":"isolate"}"#).status, 200);
    for body in [String::new(), to(&old.name)] {
        let refusal =
            String::from_utf8_lossy(&post("/admin/transfer-leader", &body).body).into_owned();
        assert!(refusal.contains(&format!("an injected fault keeps {} ", old.name)), "{refusal}");
    }
    let response = transfer(&old.client, &to(&third.name));
    assert_eq!(response.node.as_str(), third.name);
    assert_eq!(response.transfer.unwrap().new_leader.as_str(), third.name);
}

#[test]
fn stopping_leader_fails_no_request_that_any_node_accepted() {
    let mut cluster = Cluster::formed(3, WAN_TIMINGS);
    let old = cluster.wait_healthy();
    let others: Vec<usize> = (0..3).filter(|index| *index != old).collect();
    let on_leader = Workload::default();
    let mut acknowledged = under_write_load(&cluster, &others, |cluster| {
        std::thread::scope(|scope| {
            for writer in 0..LEADER_WRITERS {
                let (workload, client) = (&on_leader, &cluster.nodes[old].client);
                scope.spawn(move || workload.write_until_error(client, &format!("own{writer}")));
            }
            let is_busy = || on_leader.commits.load(Ordering::Relaxed) >= 2 * LEADER_WRITERS;
            let was_busy = poll(TIMEOUT, || is_busy().then_some(())).is_some();
            cluster.nodes[old].terminate();
            assert!(was_busy, "the leader accepted too few requests");
        });
    });
    // The stopping leader must complete every request that it accepts.
    let errors = on_leader.errors.into_inner().unwrap();
    assert!(errors.iter().all(|error| error.contains("refused")), "{errors:?}");
    acknowledged.extend(on_leader.acknowledged.into_inner().unwrap());
    assert_eq!(cluster.wait_exit(old), Some(0), "unclean shutdown");
    let log = cluster.nodes[old].log();
    assert!(log.contains("transferred leadership"), "{log}");
    cluster.start(old);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn rolling_restart_fails_no_request_of_another_node() {
    let mut cluster = Cluster::formed(3, &[]);
    let mut acknowledged = BTreeSet::new();
    for index in 0..3 {
        acknowledged.extend(under_write_load(&cluster, &[(index + 1) % 3], |cluster| {
            cluster.nodes[index].terminate();
            cluster.wait("the node has stopped", |it| it.own_status(index).is_none().then_some(()));
        }));
        assert_eq!(cluster.wait_exit(index), Some(0), "unclean shutdown");
        cluster.start(index);
        cluster.wait_healthy();
    }
    cluster.assert_replicated(&acknowledged);
}

#[cfg(target_os = "linux")]
#[test]
fn leader_with_a_slow_disk_steps_down_without_a_failed_request() {
    let cluster = faulty_cluster(&[]);
    let old = cluster.wait_healthy();
    let term = cluster.term(old);
    let follower = (old + 1) % 3;
    let acknowledged = under_write_load(&cluster, &[follower], |cluster| {
        inject(cluster, old, SLOW);
        cluster.wait("a new leader", |it| {
            it.own_status(follower).filter(|own| own.term > term)?.leader
        });
        inject(cluster, old, "");
    });
    cluster.wait_for_log(old, "transferring leadership");
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn invalid_transfer_requests_are_rejected_with_a_reason() {
    let mut cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let (down, other) = ((leader + 1) % 3, (leader + 2) % 3);
    for index in [leader, other] {
        let client = &cluster.nodes[index].client;
        let reply = client.post("/admin/transfer-leader", &[], b"{\"to\":\"n9\"}").unwrap();
        assert_eq!(reply.status, 400, "{}", reply.text());
        assert!(reply.json::<Problem>().error.contains("the voters are n1, n2, n3"));
    }
    cluster.kill(down);
    let body = format!("{{\"to\":\"{}\"}}", cluster.nodes[down].name);
    let client = &cluster.nodes[leader].client;
    let reply = client.post("/admin/transfer-leader", &[], body.as_bytes()).unwrap();
    assert_eq!(reply.status, 503, "{}", reply.text());
    let problem: Problem = reply.json();
    assert_eq!(problem.code, Code::Unavailable);
    assert!(problem.error.contains("cannot lead now"), "{}", problem.error);
    // The rejected transfer must not have affected the leader.
    commit_all(&[client], "after", 5);

    let servers = format!("--servers=127.0.0.1:{}", cluster.nodes[other].http_port);
    let output =
        command(&["transfer-leader".to_owned(), servers, "--json".to_owned()]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["old_leader"], cluster.nodes[leader].name, "{report}");
    assert_eq!(report["new_leader"], cluster.nodes[other].name, "{report}");
}
