//! Tests that acknowledged records survive when one node or all nodes are killed.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::{Client, Cluster, TIMEOUT, commit_all, leaders, poll};

const WRITERS_PER_NODE: usize = 2;
/// Number of records that must be acknowledged before all nodes are killed.
const ACKNOWLEDGED_MIN: usize = 150;

#[test]
fn a_killed_leader_is_replaced_and_catches_up_when_it_returns() {
    let mut cluster = Cluster::formed(3, &[]);
    let old = cluster.wait_healthy();
    let term = cluster.term(old);
    let clients: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
    let mut acknowledged = commit_all(&clients, "before", 30);

    cluster.kill(old);
    let new = cluster.wait("the survivors agree on a new leader", |cluster| {
        let status = cluster.running().next()?.client.status()?;
        if !status.quorum || status.term <= term {
            return None;
        }
        let leader = status.leader_id?;
        cluster.nodes.iter().position(|node| node.name == leader.as_str() && node.is_running())
    });
    assert_ne!(new, old);
    cluster.assert_replicated(&acknowledged);
    let survivors: Vec<&Client> = cluster.running().map(|node| &node.client).collect();
    acknowledged.extend(commit_all(&survivors, "during", 30));

    cluster.start(old);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
    let status = cluster.nodes[old].client.status().unwrap();
    assert_eq!(leaders(&status).len(), 1, "{status:#?}");
    assert!(status.term > term, "{status:#?}");
}

/// Commits in a loop until `stop` is set, and collects the acknowledged ids.
fn write(client: &Client, prefix: &str, stop: &AtomicBool, acknowledged: &Mutex<BTreeSet<String>>) {
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let id = format!("{prefix}-{number}");
        // A failed request has an unknown outcome: the record may or may not exist.
        if let Ok(reply) = client.commit(&id)
            && reply.status == 200
        {
            acknowledged.lock().unwrap().insert(id);
        }
    }
}

#[test]
fn acknowledged_records_survive_a_crash_of_all_nodes() {
    let mut cluster = Cluster::formed(3, &[]);
    let acknowledged = Mutex::default();
    let stop = AtomicBool::new(false);
    let clients: Vec<Client> = cluster.nodes.iter().map(|node| node.client.clone()).collect();
    std::thread::scope(|scope| {
        for (node, client) in clients.iter().enumerate() {
            for writer in 0..WRITERS_PER_NODE {
                let (stop, acknowledged) = (&stop, &acknowledged);
                let prefix = format!("w{node}.{writer}");
                scope.spawn(move || write(client, &prefix, stop, acknowledged));
            }
        }
        let enough = || {
            let count = acknowledged.lock().unwrap().len();
            (count >= ACKNOWLEDGED_MIN).then_some(())
        };
        let enough = poll(TIMEOUT, enough);
        for index in 0..clients.len() {
            cluster.kill(index);
        }
        stop.store(true, Ordering::Relaxed);
        assert!(enough.is_some(), "fewer than {ACKNOWLEDGED_MIN} commits in {TIMEOUT:?}");
    });

    for index in 0..clients.len() {
        cluster.start(index);
    }
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged.into_inner().unwrap());
}

#[test]
fn member_without_a_quorum_logs_why_it_starts_no_election() {
    let mut cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    cluster.kill((leader + 1) % 3);
    cluster.kill(leader);
    cluster.wait("the last node logs why it does not lead", |cluster| {
        let log = cluster.nodes[(leader + 2) % 3].log();
        let phrases = ["no pre-vote from n", "cannot start an election for term", "(1/3 votes)"];
        phrases.iter().all(|phrase| log.contains(phrase)).then_some(())
    });
}
