//! Tests cluster bootstrap. It requires all configured nodes or `members form`, so that a second
//! cluster can never form.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_platform::clock;
use stegcluster_platform::sim::net::LinkQuality;
use stegcluster_platform::sim::{self, process, random};

use crate::clients;
use crate::cluster::Cluster;
use crate::faults::{Fault, quality};
use crate::properties::liveness;
use crate::properties::tolerance::writes_commit;
use crate::run::{check_final_state, scenario};

const NO_SOLO: Option<Duration> = None;
/// Long enough for a bootstrap to complete.
const BOOTSTRAP_WAIT: Duration = Duration::from_secs(20);

/// Runs `body` on three fresh, stopped hosts, for several seeds and with all property checks.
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
    cluster.hosts[host].running().and_then(|running| running.replica.links.sender().cluster())
}

fn ensure(cluster: &Cluster, condition: bool, message: &str) {
    if !condition {
        let uuids = [0, 1, 2].map(|host| uuid(cluster, host));
        cluster.checks.violation(format!("{message}; the clusters are {uuids:?}"));
    }
}

/// Runs `stegcluster members form --without` on `host`.
async fn form_without(cluster: &Cluster, host: usize, missing: usize) -> Result<(), String> {
    let replica = cluster.hosts[host].running().ok_or("not running")?.replica;
    let without: BTreeSet<NodeName> = [cluster.hosts[missing].name.clone()].into();
    let task = process::spawn_on(cluster.hosts[host].ip, async move {
        replica.bootstrap().form_without(&without).await.map_err(|error| error.to_string())
    });
    task.await.unwrap_or_else(|error| Err(error.to_string()))
}

#[test]
fn lost_disk_does_not_let_a_second_cluster_form() {
    with_hosts(NO_SOLO, |cluster| async move {
        let [n1, n2, n3] = [0, 1, 2];
        cluster.hosts[n1].start();
        cluster.hosts[n2].start();
        sim::advance(BOOTSTRAP_WAIT).await;
        ensure(&cluster, uuid(&cluster, n1).is_none(), "a cluster formed without n3");
        ensure(&cluster, form_without(&cluster, n2, n3).await.is_ok(), "bootstrap failed");
        sim::advance(Duration::from_secs(5)).await;
        let is_acknowledged = clients::put_new(&cluster, &cluster.hosts[n1]).await;
        ensure(&cluster, is_acknowledged, "the two nodes accept no writes");
        let first = uuid(&cluster, n2);
        // Wait until n2 knows that the record is committed.
        sim::advance(Duration::from_secs(1)).await;

        cluster.hosts[n2].kill();
        Fault::Wipe(n1).begin(&cluster).await;
        Fault::Wipe(n1).end(&cluster).await;
        cluster.hosts[n3].start();
        sim::advance(BOOTSTRAP_WAIT).await;
        let formed = uuid(&cluster, n1).or(uuid(&cluster, n3));
        ensure(&cluster, formed.is_none(), "a second cluster formed");
        cluster.hosts[n2].start();
        sim::advance(BOOTSTRAP_WAIT).await;
        ensure(&cluster, uuid(&cluster, n2) == first, "n2 left its cluster");
        ensure(&cluster, form_without(&cluster, n1, n3).await.is_err(), "a second cluster formed");
        let stored = clients::ledger_of(&cluster.hosts[n2]).map(|(records, _)| records);
        ensure(&cluster, stored == Some(1), "the first cluster's record is gone");
    });
}

#[test]
fn nodes_that_start_long_after_each_other_form_one_cluster_with_all_records() {
    with_hosts(Some(Duration::from_secs(5)), |cluster| async move {
        for host in random::draw(|rng| {
            let first = rng.range(0..=2) as usize;
            [first, (first + 1) % 3, (first + 2) % 3]
        }) {
            let formed = (0..3).any(|host| uuid(&cluster, host).is_some());
            ensure(&cluster, !formed, "a cluster formed before all nodes started");
            cluster.hosts[host].start();
            sim::advance(Duration::from_secs(60)).await;
            clients::put_new(&cluster, &cluster.hosts[host]).await;
        }
        check_final_state(&cluster).await;
    });
}

#[test]
fn bootstrap_completes_despite_crashes() {
    with_hosts(NO_SOLO, |cluster| async move {
        let victim = random::draw(|rng| rng.range(0..=2)) as usize;
        cluster.hosts.iter().for_each(|host| host.start());
        // Forming a cluster takes about 30 ms.
        for _ in 0..3 {
            sim::advance(Duration::from_millis(random::draw(|rng| rng.range(0..=30)))).await;
            Fault::Kill(victim).begin(&cluster).await;
            sim::advance(Duration::from_millis(random::draw(|rng| rng.range(0..=2000)))).await;
            Fault::Kill(victim).end(&cluster).await;
        }
        liveness::await_healthy(&cluster).await;
        check_final_state(&cluster).await;
    });
}

#[test]
fn founders_elect_a_leader_if_the_first_candidate_is_lost_after_their_votes() {
    with_hosts(NO_SOLO, |cluster| async move {
        let [n1, n2, n3] = [0, 1, 2];
        let has_only_voted = |host: usize| {
            cluster.hosts[host].running().is_some_and(|running| {
                let view = running.replica.views.borrow();
                view.term.0 > 0 && view.last_log.term == 0
            })
        };
        let have_both_only_voted = || has_only_voted(n2) && has_only_voted(n3);
        // The delay leaves time between the votes and the first entries.
        quality(&cluster, LinkQuality { delay_ms: (20, 20), ..LinkQuality::default() });
        cluster.hosts.iter().for_each(|host| host.start());
        let started = clock::now();
        while !have_both_only_voted() && started.elapsed() < BOOTSTRAP_WAIT {
            sim::advance(Duration::from_millis(1)).await;
        }
        Fault::Wipe(n1).begin(&cluster).await;
        ensure(&cluster, have_both_only_voted(), "n1 was lost at the wrong moment");
        ensure(&cluster, writes_commit(&cluster).await, "the other founders accept no writes");
        Fault::Wipe(n1).end(&cluster).await;
        check_final_state(&cluster).await;
    });
}

#[test]
fn node_that_crashed_during_bootstrap_joins_the_same_cluster_later() {
    with_hosts(NO_SOLO, |cluster| async move {
        let victim = random::draw(|rng| rng.range(0..=2)) as usize;
        let at = (victim + 1) % 3;
        cluster.hosts.iter().for_each(|host| host.start());
        sim::advance(Duration::from_millis(random::draw(|rng| rng.range(0..=30)))).await;
        Fault::Kill(victim).begin(&cluster).await;
        sim::advance(Duration::from_secs(2)).await;
        // The node rejects the request if it already belongs to a cluster.
        let formed = form_without(&cluster, at, victim).await.is_ok();
        ensure(&cluster, formed || uuid(&cluster, at).is_some(), "bootstrap failed");
        sim::advance(Duration::from_secs(5)).await;
        Fault::Kill(victim).end(&cluster).await;
        liveness::await_healthy(&cluster).await;
        check_final_state(&cluster).await;
    });
}

#[test]
fn members_form_bootstraps_the_cluster_and_the_missing_node_joins_later() {
    with_hosts(NO_SOLO, |cluster| async move {
        let missing = random::draw(|rng| rng.range(0..=2)) as usize;
        let [one, other] = [(missing + 1) % 3, (missing + 2) % 3];
        cluster.hosts[one].start();
        sim::advance(Duration::from_secs(2)).await;
        ensure(
            &cluster,
            form_without(&cluster, one, missing).await.is_err(),
            "one node was enough",
        );
        cluster.hosts[other].start();
        sim::advance(Duration::from_secs(2)).await;
        ensure(&cluster, form_without(&cluster, one, other).await.is_err(), "left out a live node");
        ensure(&cluster, form_without(&cluster, one, missing).await.is_ok(), "bootstrap failed");
        sim::advance(Duration::from_secs(2)).await;
        let is_acknowledged = clients::put_new(&cluster, &cluster.hosts[other]).await;
        ensure(&cluster, is_acknowledged, "the two nodes accept no writes");
        cluster.hosts[missing].start();
        liveness::await_healthy(&cluster).await;
        check_final_state(&cluster).await;
    });
}

#[test]
fn partitioned_nodes_do_not_bootstrap() {
    with_hosts(Some(Duration::from_secs(5)), |cluster| async move {
        for (a, b) in cluster.links() {
            cluster.partition(a, b);
        }
        cluster.hosts.iter().for_each(|host| host.start());
        sim::advance(BOOTSTRAP_WAIT).await;
        cluster.heal(0, 1);
        cluster.heal(1, 0);
        sim::advance(BOOTSTRAP_WAIT).await;
        let formed = (0..3).any(|host| uuid(&cluster, host).is_some());
        ensure(&cluster, !formed, "a cluster formed despite the partition");
        for (a, b) in cluster.links() {
            cluster.heal(a, b);
        }
        liveness::await_healthy(&cluster).await;
    });
}
