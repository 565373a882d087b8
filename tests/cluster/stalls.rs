//! Tests unresponsive leaders: a frozen process or a stuck disk. Another node must take over. The
//! old leader must acknowledge no writes and lose no records.

use std::time::Duration;

use stegcluster_api::cluster::NodeCondition;
use stegcluster_api::problem::{Code, Problem};
use stegcluster_platform::clock;

use crate::support::{Client, Cluster, TIMEOUT, commit_all, poll};

/// Injects the fault `action` into a node. `extra` is added to the request's body.
fn fail(client: &Client, action: &str, extra: &str) {
    let body = format!("{{\"action\":\"{action}\"{extra}}}");
    let reply = client.post("/admin/fail", &[], body.as_bytes()).unwrap();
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
        let read = scope.spawn(|| stopped.get("/api/records/before-0000"));
        cluster.nodes[old].thaw();
        // These reads start after the last acknowledgement, so they must see that record or fail.
        for _ in 0..20 {
            let reply = stopped.get(&format!("/api/records/{last}")).unwrap();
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

#[test]
fn injected_freeze_stops_the_whole_process_and_expires() {
    let cluster = Cluster::formed(3, &[]);
    let old = cluster.wait_healthy();
    let client = &cluster.nodes[old].client;
    // A status that is two seconds old gets 503, and it may be half a second old before the freeze.
    fail(client, "freeze", ",\"duration_ms\":1100");
    // The process freezes shortly after it responds to the admin request.
    cluster.wait("a request waits until the process runs again", |_| {
        let sent_at = clock::now();
        let response = client.get("/healthz").unwrap();
        assert_eq!(response.status, 200);
        (sent_at.elapsed() > Duration::from_millis(600)).then_some(())
    });
    cluster.wait_healthy();
}

#[test]
fn shortest_freeze_expires() {
    /// The end of a freeze races with its start, so one attempt is too few.
    const FREEZES: usize = 10;
    /// Twice `RESPONSE_GRACE`, after which a freeze begins.
    const START_DELAY_MAX: Duration = Duration::from_millis(200);
    let cluster = Cluster::formed(1, &[]);
    let client = &cluster.nodes[0].client;
    // One at a time, because the end of a later freeze would also end one that is stuck.
    for _ in 0..FREEZES {
        fail(client, "freeze", ",\"duration_ms\":1");
        let requested_at = clock::now();
        cluster.wait("the node responds after the freeze", |_| {
            let has_begun = requested_at.elapsed() > START_DELAY_MAX;
            client.get("/healthz").unwrap();
            has_begun.then_some(())
        });
    }
    cluster.wait_healthy();
}

#[test]
fn leader_with_a_stuck_disk_transfers_leadership_and_exits() {
    let settings = ["timings.fsync_transfer_ms=200", "timings.fsync_exit_ms=2500"];
    let mut cluster = Cluster::formed(3, &settings);
    let old = cluster.wait_healthy();
    let term = cluster.term(old);
    let all: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
    let mut acknowledged = commit_all(&all, "before", 9);

    let stalled_at = clock::now();
    fail(&cluster.nodes[old].client, "disk-stall", "");
    // The node must detect the stuck disk even without client writes.
    let new = wait_for_new_leader(&cluster, old);
    let elapsed = stalled_at.elapsed();
    assert!(elapsed < Duration::from_millis(2000), "the transfer took {elapsed:?}");
    assert_eq!(cluster.term(new), term + 1, "only the planned election");
    let survivors = others(&cluster, old);
    acknowledged.extend(commit_all(&survivors, "meanwhile", 9));

    // The old leader must report its condition and fail new requests fast.
    let own = cluster.wait("the old leader reports its disk", |cluster| {
        let own = cluster.own_status(old)?;
        (own.condition == Some(NodeCondition::StuckDisk)).then_some(own)
    });
    assert!(!own.healthy && own.write_age_ms.is_some_and(|age| age > 200.0), "{own:#?}");
    let sent_at = clock::now();
    let reply = cluster.nodes[old].client.get("/api/records?limit=1").unwrap();
    assert_eq!(reply.status, 503, "{}", reply.text());
    assert_eq!(reply.json::<Problem>().code, Code::NoQuorum);
    assert!(sent_at.elapsed() < Duration::from_millis(500), "{:?}", sent_at.elapsed());

    assert_eq!(cluster.wait_exit(old), Some(5), "must exit despite the hung thread");
    let log = cluster.nodes[old].log();
    assert!(log.contains("transferring leadership"), "{log}");
    assert!(log.contains("timings.fsync_exit_ms = 2500"), "{log}");
    cluster.start(old);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn follower_with_a_stuck_disk_exits_unless_the_disk_recovers() {
    let settings = ["timings.fsync_transfer_ms=200", "timings.fsync_exit_ms=2500"];
    let mut cluster = Cluster::formed(3, &settings);
    let leader = cluster.wait_healthy();
    let term = cluster.term(leader);
    let follower = (leader + 1) % 3;
    let client = cluster.nodes[follower].client.clone();
    fail(&client, "disk-stall", "");
    let slow = poll(TIMEOUT, || {
        let own = cluster.own_status(follower)?;
        (own.condition == Some(NodeCondition::SlowDisk)
            || own.condition == Some(NodeCondition::StuckDisk))
        .then_some(())
    });
    assert!(slow.is_some(), "the stall was not detected");
    // A follower can forward records to the leader without using its own disk.
    let forwarded = commit_all(&[&client], "through", 3);
    let reply = client.post("/admin/restore", &[], b"{}").unwrap();
    assert_eq!(reply.status, 200);
    cluster.wait_healthy();
    cluster.assert_replicated(&forwarded);

    fail(&client, "disk-stall", "");
    assert_eq!(cluster.wait_exit(follower), Some(5), "must exit despite the hung thread");
    let status = cluster.nodes[leader].client.status().unwrap();
    assert_eq!(status.term, term, "the leader was deposed: {status:#?}");
    cluster.start(follower);
    cluster.wait_healthy();
    cluster.assert_replicated(&forwarded);
}

#[test]
fn isolated_leader_returns_503_quickly_and_recovers() {
    let cluster = Cluster::formed(3, &["solo_after=never"]);
    let old = cluster.wait_healthy();
    let client = &cluster.nodes[old].client;
    fail(client, "isolate", "");
    let reply = cluster.wait("the old leader reports the lost quorum", |_| {
        let sent_at = clock::now();
        let reply = client.post("/api/commit", &[("idempotency-key", "cut-off")], b"").ok()?;
        let quick = sent_at.elapsed() < Duration::from_millis(500);
        (quick && reply.status == 503).then_some(reply)
    });
    assert_eq!(reply.json::<Problem>().code, Code::NoQuorum);
    let status = client.status().unwrap();
    assert!(!status.quorum, "{status:#?}");
    let new = wait_for_new_leader(&cluster, old);
    let acknowledged = commit_all(&[&cluster.nodes[new].client], "meanwhile", 5);
    assert_eq!(client.post("/admin/restore", &[], b"{}").unwrap().status, 200);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}
