//! Tests how the first cluster forms. This takes all configured nodes, or an operator's order, so
//! that a second cluster can never form.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use stegcluster::ident::{ClusterUuid, NodeName};
use stegcluster::record::Durability;
use stegcluster::sim::{self, process, random};

use crate::clients;
use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::properties::liveness;
use crate::run::{scenario, settle};

/// Nodes never serve alone, unless a test changes this.
const NEVER_ALONE: Option<Duration> = None;
/// Longer than new nodes need to form a cluster.
const LONG: Duration = Duration::from_secs(20);

/// Runs `body` on hosts that were never started. Repeats it with several seeds, with all checks.
fn with_hosts<F, Fut>(solo_after: Option<Duration>, body: F)
where
    F: Fn(Arc<Cluster>) -> Fut + Send + Copy + 'static,
    Fut: Future<Output = ()>,
{
    for seed in 1..=20 {
        let outcome = scenario(seed, None, move |_| async move {
            let cluster = Arc::new(Cluster::new(&[solo_after; 3], Default::default()));
            body(Arc::clone(&cluster)).await;
            (cluster, Duration::ZERO)
        });
        assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(seed, &outcome));
    }
}

fn uuid(cluster: &Cluster, host: usize) -> Option<ClusterUuid> {
    cluster.hosts[host].running().and_then(|running| running.core.links.sender().cluster())
}

fn must(cluster: &Cluster, holds: bool, what: &str) {
    if !holds {
        let uuids = [0, 1, 2].map(|host| uuid(cluster, host));
        cluster.checks.violation(format!("{what}; the clusters are {uuids:?}"));
    }
}

/// Runs `stegcluster members form --without` on `host`.
async fn form_without(cluster: &Cluster, host: usize, missing: usize) -> Result<(), String> {
    let core = cluster.hosts[host].running().ok_or("it does not run")?.core;
    let without: BTreeSet<NodeName> = [cluster.hosts[missing].name.clone()].into();
    let ordered = process::spawn_on(cluster.hosts[host].ip, async move {
        core.formation().form_without(&without).await.map_err(|error| error.to_string())
    });
    ordered.await.unwrap_or_else(|error| Err(error.to_string()))
}

#[test]
fn lost_disk_does_not_let_a_second_cluster_form() {
    with_hosts(NEVER_ALONE, |cluster| async move {
        let [n1, n2, n3] = [0, 1, 2];
        cluster.hosts[n1].start();
        cluster.hosts[n2].start();
        sim::pass(LONG).await;
        must(&cluster, uuid(&cluster, n1).is_none(), "a cluster formed without n3");
        must(&cluster, form_without(&cluster, n2, n3).await.is_ok(), "the order was refused");
        sim::pass(Duration::from_secs(5)).await;
        let put = clients::put_new(&cluster, &cluster.hosts[n1], Durability::Quorum).await;
        must(&cluster, put == Some(Durability::Quorum), "the two nodes accept no writes");
        let first = uuid(&cluster, n2);
        // Wait until n2 knows that the record is committed.
        sim::pass(Duration::from_secs(1)).await;

        cluster.hosts[n2].kill();
        Fault::Wipe(n1).begin(&cluster).await;
        Fault::Wipe(n1).end(&cluster).await;
        cluster.hosts[n3].start();
        sim::pass(LONG).await;
        let formed = uuid(&cluster, n1).or(uuid(&cluster, n3));
        must(&cluster, formed.is_none(), "a second cluster formed");
        cluster.hosts[n2].start();
        sim::pass(LONG).await;
        must(&cluster, uuid(&cluster, n2) == first, "n2 left its cluster");
        must(&cluster, form_without(&cluster, n1, n3).await.is_err(), "a second cluster formed");
        let held = clients::ledger_of(&cluster.hosts[n2]).map(|(records, _)| records);
        must(&cluster, held == Some(1), "the first cluster's record is gone");
    });
}

#[test]
fn nodes_that_start_long_after_each_other_form_one_cluster_with_all_records() {
    with_hosts(Some(Duration::from_secs(5)), |cluster| async move {
        for host in random::draw(|random| {
            let first = random.within(0..=2) as usize;
            [first, (first + 1) % 3, (first + 2) % 3]
        }) {
            let formed = (0..3).any(|host| uuid(&cluster, host).is_some());
            must(&cluster, !formed, "a cluster formed before all were there");
            cluster.hosts[host].start();
            sim::pass(Duration::from_secs(60)).await;
            clients::put_new(&cluster, &cluster.hosts[host], Durability::Local).await;
        }
        settle(&cluster).await;
    });
}

#[test]
fn a_crash_in_the_middle_of_forming_leaves_nobody_waiting() {
    with_hosts(NEVER_ALONE, |cluster| async move {
        let victim = random::draw(|random| random.within(0..=2)) as usize;
        cluster.hosts.iter().for_each(|host| host.start());
        // Forming a cluster takes about 30 ms.
        for _ in 0..3 {
            sim::pass(Duration::from_millis(random::draw(|random| random.within(0..=30)))).await;
            Fault::Kill(victim).begin(&cluster).await;
            sim::pass(Duration::from_millis(random::draw(|random| random.within(0..=2000)))).await;
            Fault::Kill(victim).end(&cluster).await;
        }
        liveness::await_whole(&cluster).await;
        settle(&cluster).await;
    });
}

#[test]
fn node_that_crashed_while_forming_joins_the_same_cluster_later() {
    with_hosts(NEVER_ALONE, |cluster| async move {
        let victim = random::draw(|random| random.within(0..=2)) as usize;
        let at = (victim + 1) % 3;
        cluster.hosts.iter().for_each(|host| host.start());
        sim::pass(Duration::from_millis(random::draw(|random| random.within(0..=30)))).await;
        Fault::Kill(victim).begin(&cluster).await;
        sim::pass(Duration::from_secs(2)).await;
        // The node refuses the order if it already belongs to a cluster.
        let formed = form_without(&cluster, at, victim).await.is_ok();
        must(&cluster, formed || uuid(&cluster, at).is_some(), "the order was refused");
        sim::pass(Duration::from_secs(5)).await;
        Fault::Kill(victim).end(&cluster).await;
        liveness::await_whole(&cluster).await;
        settle(&cluster).await;
    });
}

#[test]
fn order_on_one_node_forms_the_cluster_and_the_missing_node_joins_later() {
    with_hosts(NEVER_ALONE, |cluster| async move {
        let missing = random::draw(|random| random.within(0..=2)) as usize;
        let [one, other] = [(missing + 1) % 3, (missing + 2) % 3];
        cluster.hosts[one].start();
        sim::pass(Duration::from_secs(2)).await;
        must(&cluster, form_without(&cluster, one, missing).await.is_err(), "one node was enough");
        cluster.hosts[other].start();
        sim::pass(Duration::from_secs(2)).await;
        must(&cluster, form_without(&cluster, one, other).await.is_err(), "left out a live node");
        must(&cluster, form_without(&cluster, one, missing).await.is_ok(), "the order was refused");
        sim::pass(Duration::from_secs(2)).await;
        let put = clients::put_new(&cluster, &cluster.hosts[other], Durability::Quorum).await;
        must(&cluster, put.is_some(), "the two nodes accept no writes");
        cluster.hosts[missing].start();
        liveness::await_whole(&cluster).await;
        settle(&cluster).await;
    });
}

#[test]
fn nodes_that_do_not_see_each_other_form_nothing() {
    with_hosts(Some(Duration::from_secs(5)), |cluster| async move {
        for (a, b) in cluster.directions() {
            cluster.cut(a, b);
        }
        cluster.hosts.iter().for_each(|host| host.start());
        sim::pass(LONG).await;
        cluster.mend(0, 1);
        cluster.mend(1, 0);
        sim::pass(LONG).await;
        let formed = (0..3).any(|host| uuid(&cluster, host).is_some());
        must(&cluster, !formed, "a cluster formed without all");
        for (a, b) in cluster.directions() {
            cluster.mend(a, b);
        }
        liveness::await_whole(&cluster).await;
    });
}
