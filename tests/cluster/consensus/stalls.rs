//! Tests unresponsive leaders: a frozen process or a stuck disk. Another node must take over. The
//! old leader must acknowledge no writes and lose no records.

use std::time::Duration;

use stegcluster_api::cluster::NodeCondition;
use stegcluster_api::failover::{Fact, NodeHistory};
use stegcluster_api::problem::{Code, Problem};
use stegcluster_platform::clock;

#[cfg(target_os = "linux")]
use crate::storage::disks::{STUCK, commit_some, faulty_cluster, inject, survivors};
use crate::support::{Client, Cluster, TIMEOUT, commit_all, poll};

/// With this setting, a node with a stuck disk exits only after 20 s.
const LATE_EXIT: [&str; 1] = ["timings.preset=wan"];

/// Injects the fault `action` into a node. `extra` is added to the request's body.
fn fail(client: &Client, action: &str, extra: &str) {
    let body = format!("{{\"action\":\"{action}\"{extra}}}");
    let reply = client.post("/admin/faults", &[], body.as_bytes()).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Returns the clients of all other nodes.
fn others(cluster: &Cluster, except: usize) -> Vec<&Client> {
    let others = cluster.nodes.iter().enumerate().filter(|(number, _)| *number != except);
    others.map(|(_, node)| &node.client).collect()
}

/// Waits until the other nodes see a new leader. Returns its index.
fn wait_for_new_leader(cluster: &Cluster, old: usize) -> usize {
    cluster.wait("another node leads", |cluster| {
        let other = cluster.nodes.iter().enumerate().find(|(index, _)| *index != old)?.1;
        let leader = other.client.status().filter(|status| status.quorum)?.leader_id?;
        let index = cluster.nodes.iter().position(|node| node.name == leader.as_str())?;
        (index != old).then_some(index)
    })
}

#[test]
fn frozen_leader_is_replaced_and_serves_no_stale_reads_on_resume() {
    let mut cluster = Cluster::formed(3, &[]);
    let old = cluster.wait_healthy();
    let term = cluster.term(old);
    let all: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
    let mut acknowledged = commit_all(&all, "before", 9);

    cluster.nodes[old].freeze();
    let survivors: Vec<usize> = (0..3).filter(|index| *index != old).collect();
    let new = cluster.wait("a survivor leads", |cluster| {
        let status = cluster.nodes[survivors[0]].client.status()?;
        if !status.quorum || status.term <= term {
            return None;
        }
        let leader = status.leader_id?;
        cluster.nodes.iter().position(|node| node.name == leader.as_str())
    });
    assert_ne!(new, old);
    let clients: Vec<&Client> =
        survivors.iter().map(|&index| &cluster.nodes[index].client).collect();
    // Requests to the frozen leader queue in its sockets until it resumes.
    let stopped = &cluster.nodes[old].client;
    std::thread::scope(|scope| {
        let write = scope.spawn(|| stopped.commit("while-stopped"));
        acknowledged.extend(commit_all(&clients, "meanwhile", 9));
        let last = acknowledged.last().unwrap().clone();
        let read = scope.spawn(|| stopped.get("/api/v1/records/before-0000"));
        cluster.nodes[old].thaw();
        // These reads start after the last acknowledgement, so they must see that record or fail.
        for _ in 0..20 {
            let reply = stopped.get(&format!("/api/v1/records/{last}")).unwrap();
            assert!([200, 503].contains(&reply.status), "{}: {}", reply.status, reply.text());
        }
        let read = read.join().unwrap().unwrap();
        assert!([200, 503].contains(&read.status), "{}", read.text());
        // If the old leader acknowledges the queued write after resuming, it must be durable.
        if write.join().unwrap().is_ok_and(|reply| reply.status == 200) {
            acknowledged.insert("while-stopped".to_owned());
        }
    });
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
    let own = cluster.own_status(old).unwrap();
    assert_eq!(own.role, stegcluster_api::cluster::Role::Follower, "{own:#?}");
    assert!(own.term > term);
    cluster.kill(old);
}

/// Returns how many of a node's injected faults have ended.
pub fn ended_faults(client: &Client) -> usize {
    let history: NodeHistory = client.get("/cluster/history").unwrap().ok();
    history.observations.iter().filter(|it| it.fact == Fact::Restored).count()
}

#[test]
fn injected_freeze_stops_the_whole_process_and_expires() {
    const FREEZE: Duration = Duration::from_millis(1100);
    let cluster = Cluster::formed(3, &[]);
    let client = &cluster.nodes[cluster.wait_healthy()].client;
    let mut last_sent_at = clock::now();
    fail(client, "freeze", &format!(",\"duration_ms\":{}", FREEZE.as_millis()));
    // The freeze lies between one request and the response to the next.
    let mut longest_gap = Duration::ZERO;
    let ended = poll(TIMEOUT, || {
        let sent_at = clock::now();
        let has_ended = ended_faults(client) == 1;
        longest_gap = longest_gap.max(last_sent_at.elapsed());
        last_sent_at = sent_at;
        has_ended.then_some(())
    });
    assert!(ended.is_some() && longest_gap >= FREEZE, "{longest_gap:?}");
    cluster.wait_healthy();
}

#[test]
fn injected_crash_follows_its_response_and_its_log_line() {
    let mut cluster = Cluster::formed(3, &[]);
    // The first node forwards two of these requests, and executes the last one itself.
    for index in [2, 1, 0] {
        let target = format!(",\"node\":\"{}\"", cluster.nodes[index].name);
        fail(&cluster.nodes[0].client, "crash", &target);
        assert_eq!(cluster.wait_exit(index), None, "a signal ends the node");
        assert!(cluster.nodes[index].log().contains("injecting a fault"));
    }
}

#[test]
fn shortest_freeze_expires() {
    /// The end of a freeze races with its start, so one attempt is too few.
    const FREEZES: usize = 10;
    let cluster = Cluster::formed(1, &[]);
    let client = &cluster.nodes[0].client;
    // One at a time, because the end of a later freeze would also end one that is stuck.
    for count in 1..=FREEZES {
        fail(client, "freeze", ",\"duration_ms\":1");
        cluster.wait("the freeze ends", |_| (ended_faults(client) == count).then_some(()));
    }
    cluster.wait_healthy();
}

#[cfg(target_os = "linux")]
#[test]
fn leader_with_a_stuck_disk_transfers_leadership() {
    let mut cluster = faulty_cluster(&LATE_EXIT);
    let old = cluster.wait_healthy();
    let term = cluster.term(old);
    let all: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
    let mut acknowledged = commit_all(&all, "before", 9);

    inject(&cluster, old, STUCK);
    acknowledged.extend(commit_some(&survivors(&cluster, old), "during"));
    let new = wait_for_new_leader(&cluster, old);
    assert_eq!(cluster.term(new), term + 1, "only the planned election");
    acknowledged.extend(commit_all(&others(&cluster, old), "meanwhile", 9));

    // The old leader must report its condition and give it as the reason for an error.
    let own = cluster.wait("the old leader reports its disk", |cluster| {
        let own = cluster.own_status(old)?;
        (own.condition == Some(NodeCondition::StuckDisk)).then_some(own)
    });
    assert!(!own.healthy && own.write_age_ms.is_some_and(|age| age > 1000.0), "{own:#?}");
    let reply = cluster.nodes[old].client.get("/api/v1/records?limit=1").unwrap();
    assert_eq!(reply.status, 503, "{}", reply.text());
    assert_eq!(reply.json::<Problem>().code, Code::NoQuorum);
    assert!(reply.text().contains("stuck disk"), "{}", reply.text());

    cluster.wait_for_log(old, "transferring leadership");
    cluster.kill(old);
    inject(&cluster, old, "");
    cluster.start(old);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[cfg(target_os = "linux")]
#[test]
fn follower_with_a_stuck_disk_forwards_writes_and_recovers() {
    let cluster = faulty_cluster(&LATE_EXIT);
    let leader = cluster.wait_healthy();
    let term = cluster.term(leader);
    let follower = (leader + 1) % 3;
    let client = cluster.nodes[follower].client.clone();
    inject(&cluster, follower, STUCK);
    commit_all(&[&cluster.nodes[leader].client], "stuck", 1);
    let slow = poll(TIMEOUT, || {
        let own = cluster.own_status(follower)?;
        (own.condition == Some(NodeCondition::SlowDisk)
            || own.condition == Some(NodeCondition::StuckDisk))
        .then_some(())
    });
    assert!(slow.is_some(), "the stall was not detected");
    // A follower can forward records to the leader without using its own disk.
    let forwarded = commit_all(&[&client], "through", 3);
    inject(&cluster, follower, "");
    cluster.wait_healthy();
    cluster.assert_replicated(&forwarded);
    assert_eq!(cluster.term(leader), term, "the leader was deposed");
}

#[cfg(target_os = "linux")]
#[test]
fn node_whose_disk_stays_stuck_exits() {
    let mut cluster = faulty_cluster(&[]);
    let leader = cluster.wait_healthy();
    let term = cluster.term(leader);
    let mut acknowledged = commit_all(&[&cluster.nodes[leader].client], "before", 9);
    for index in [(leader + 1) % 3, leader] {
        assert_eq!(cluster.term(leader), term, "the leader was deposed");
        inject(&cluster, index, STUCK);
        acknowledged.extend(commit_some(&survivors(&cluster, index), &format!("during{index}")));
        assert_eq!(cluster.wait_exit(index), Some(5), "must exit despite the hung thread");
        cluster.wait_for_log(index, "the disk is stuck\nhint: check the kernel log");
        inject(&cluster, index, "");
        cluster.start(index);
        cluster.wait_healthy();
        cluster.assert_replicated(&acknowledged);
    }
}

#[test]
fn isolated_leader_returns_503_and_recovers() {
    let cluster = Cluster::formed(3, &["solo_after=never"]);
    let old = cluster.wait_healthy();
    let client = &cluster.nodes[old].client;
    fail(client, "isolate", "");
    cluster.wait("the old leader reports the lost quorum", |_| {
        client.status().filter(|it| !it.quorum)
    });
    let reply = client.commit("cut-off").unwrap();
    assert_eq!((reply.status, reply.json::<Problem>().code), (503, Code::NoQuorum));
    let new = wait_for_new_leader(&cluster, old);
    let acknowledged = commit_all(&[&cluster.nodes[new].client], "meanwhile", 5);
    assert_eq!(client.post("/admin/faults/end", &[], b"{}").unwrap().status, 200);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}
