//! Tests link failures, with each node in its own network namespace on a shared bridge. The tests
//! are skipped without root and iproute2.

use std::collections::BTreeSet;
use std::time::Duration;

use stegcluster_api::cluster::Role;

use crate::support::netns::{in_netns, with_lan};
use crate::support::steps::metric;
use crate::support::{Client, Cluster, commit_all};

/// Timeout for requests that must not be acknowledged.
const SHORT_TIMEOUT: Duration = Duration::from_millis(700);

/// Disables solo mode, which other tests cover.
const NO_SOLO: &[&str] = &["solo_after=never"];

/// Sends four concurrent commits, and asserts that none is acknowledged.
fn assert_no_acks(client: &Client, prefix: &str) {
    let client = client.with_timeout(SHORT_TIMEOUT);
    std::thread::scope(|scope| {
        for number in 0..4 {
            let (client, id) = (&client, format!("{prefix}-{number}"));
            scope.spawn(move || {
                if let Ok(reply) = client.commit(&id) {
                    assert_ne!(reply.status, 200, "{id}: {}", reply.text());
                }
            });
        }
    });
}

/// Waits for a leader other than `old`, and commits through all other nodes. Returns the new term
/// and the committed ids.
fn wait_for_new_leader(
    cluster: &Cluster,
    old: usize,
    term: u64,
    prefix: &str,
) -> (u64, BTreeSet<String>) {
    let survivors: Vec<usize> = (0..cluster.nodes.len()).filter(|index| *index != old).collect();
    let new_term = cluster.wait("the majority elects a leader", |cluster| {
        let own = survivors.iter().map(|index| cluster.own_status(*index));
        let own: Vec<_> = own.collect::<Option<_>>()?;
        let leader = own.iter().find(|own| own.role == Role::Leader && own.term > term)?;
        own.iter().all(|own| own.term == leader.term).then_some(leader.term)
    });
    let clients: Vec<&Client> =
        survivors.iter().map(|index| &cluster.nodes[*index].client).collect();
    (new_term, commit_all(&clients, prefix, 20))
}

/// Waits until `old` is a follower in `term` or later.
fn wait_for_step_down(cluster: &Cluster, old: usize, term: u64) {
    cluster.wait("the old leader follows", |cluster| {
        cluster.own_status(old).filter(|own| own.role == Role::Follower && own.term >= term)
    });
    cluster.wait_healthy();
}

#[test]
fn leader_whose_link_goes_down_is_replaced_and_acknowledges_nothing() {
    with_lan("pull", NO_SOLO, |lan, cluster| {
        let old = cluster.wait_healthy();
        let term = cluster.term(old);
        let clients: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
        let mut acknowledged = commit_all(&clients, "before", 30);
        let isolated = cluster.nodes[old].client.clone();

        lan.set_link(old, "down");
        std::thread::scope(|scope| {
            // Only local clients can reach the old leader. It must not acknowledge their writes.
            let writer =
                scope.spawn(|| in_netns(&lan.spokes[old], || assert_no_acks(&isolated, "cut")));
            let (new_term, during) = wait_for_new_leader(cluster, old, term, "during");
            acknowledged.extend(during);
            writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            in_netns(&lan.spokes[old], || assert_no_acks(&isolated, "still-cut"));
            lan.set_link(old, "up");
            wait_for_step_down(cluster, old, new_term);
        });
        cluster.assert_replicated(&acknowledged);
    });
}

#[test]
fn leader_in_a_one_way_partition_is_replaced_and_acknowledges_nothing() {
    with_lan("oneway", NO_SOLO, |lan, cluster| {
        let mut acknowledged = BTreeSet::new();
        for inbound in [false, true] {
            let old = cluster.wait_healthy();
            let term = cluster.term(old);
            let survivors = [1, 2].map(|step| (old + step) % 3);
            let links = survivors.map(|other| if inbound { (other, old) } else { (old, other) });
            let label = if inbound { "inbound" } else { "outbound" };
            for (from, to) in links {
                lan.block(from, to);
            }
            let (new_term, during) = wait_for_new_leader(cluster, old, term, label);
            acknowledged.extend(during);
            // The hub can still reach the old leader.
            assert_no_acks(&cluster.nodes[old].client, &format!("{label}-cut"));
            for (from, to) in links {
                lan.unblock(from, to);
            }
            wait_for_step_down(cluster, old, new_term);
        }
        cluster.assert_replicated(&acknowledged);
    });
}

#[test]
fn leader_behind_an_mtu_black_hole_steps_down() {
    with_lan("mtu", NO_SOLO, |lan, cluster| {
        let old = cluster.wait_healthy();
        let term = cluster.term(old);
        lan.limit_mtu(old, "1400");
        let (new_term, acknowledged) = wait_for_new_leader(cluster, old, term, "during");
        let other = &cluster.nodes[(old + 1) % 3].client;
        let status = cluster.wait("the status names the node", |_| {
            let status = other.status()?;
            (!status.nodes[old].healthy).then_some(status)
        });
        assert_eq!((status.quorum, status.healthy, status.can_lose), (true, false, 0));
        assert_eq!(metric(cluster, (old + 1) % 3, "cluster_healthy"), Some(0.0));
        assert_eq!(other.get("/readyz").unwrap().status, 200);
        cluster.wait("the old leader is not ready", |cluster| {
            cluster.nodes[old].client.get("/readyz").ok().filter(|reply| reply.status == 503)
        });
        lan.limit_mtu(old, "1500");
        wait_for_step_down(cluster, old, new_term);
        cluster.assert_replicated(&acknowledged);
    });
}
