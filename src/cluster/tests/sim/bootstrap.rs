//! Tests cluster bootstrap. It requires all configured nodes, so that a second cluster can never
//! form.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use stegcluster_api::ident::ClusterUuid;
use stegcluster_config::datadir::{DataDir, Identity};
use stegcluster_platform::clock;
use stegcluster_platform::sim::net::LinkQuality;
use stegcluster_platform::sim::{self, process, random};

use crate::clients;
use crate::cluster::Cluster;
use crate::faults::{Fault, quality};
use crate::properties::tolerance::writes_commit;
use crate::properties::{BootstrapChecker, liveness};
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

/// Waits until the first founder has saved its cluster.
async fn await_founding(cluster: &Cluster) {
    let started = clock::now();
    while uuid(cluster, 0).is_none() && started.elapsed() < BOOTSTRAP_WAIT {
        sim::advance(Duration::from_millis(1)).await;
    }
}

#[test]
fn lost_disk_does_not_let_a_second_cluster_form() {
    with_hosts(NO_SOLO, |cluster| async move {
        let [n1, n2, n3] = [0, 1, 2];
        cluster.hosts[n1].start();
        cluster.hosts[n2].start();
        sim::advance(BOOTSTRAP_WAIT).await;
        ensure(&cluster, uuid(&cluster, n1).is_none(), "a cluster formed without n3");
        cluster.hosts[n3].start();
        await_founding(&cluster).await;
        cluster.hosts[n3].kill();
        sim::advance(Duration::from_secs(5)).await;
        let is_acknowledged = clients::put_new(&cluster, &cluster.hosts[n1]).await;
        ensure(&cluster, is_acknowledged, "the two nodes accept no writes");
        let first = uuid(&cluster, n2);
        // Wait until n2 knows that the record is committed.
        sim::advance(Duration::from_secs(1)).await;

        cluster.hosts[n2].kill();
        Fault::Wipe(n1).begin(&cluster).await;
        Fault::Wipe(n1).end(&cluster).await;
        Fault::Wipe(n3).begin(&cluster).await;
        Fault::Wipe(n3).end(&cluster).await;
        sim::advance(BOOTSTRAP_WAIT).await;
        let formed = uuid(&cluster, n1).or(uuid(&cluster, n3));
        ensure(&cluster, formed.is_none(), "a second cluster formed");
        cluster.hosts[n2].start();
        sim::advance(BOOTSTRAP_WAIT).await;
        ensure(&cluster, uuid(&cluster, n2) == first, "n2 left its cluster");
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
        // Forming a cluster takes about 150 ms.
        for _ in 0..3 {
            sim::advance(Duration::from_millis(random::draw(|rng| rng.range(0..=150)))).await;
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

/// Gives the first founder `fault` at each step of a formation: one run for each delay of a packet,
/// until the cluster commits before the fault.
fn interrupt_each_step(fault: fn(usize) -> Fault) {
    const DELAY_MS: u64 = 10;
    const STEPS_MAX: u64 = 200;
    let members_seen = Arc::new(Mutex::new(BTreeSet::new()));
    let has_committed = Arc::new(AtomicBool::new(false));
    for step in 0..STEPS_MAX {
        let members = Arc::clone(&members_seen);
        let committed = Arc::clone(&has_committed);
        let outcome = scenario(step, None, move |_| async move {
            let cluster = Arc::new(Cluster::new(&[NO_SOLO; 3], Default::default()));
            quality(
                &cluster,
                LinkQuality { delay_ms: (DELAY_MS, DELAY_MS), ..LinkQuality::default() },
            );
            // The nodes start in turn, so that one fetches the config before the other.
            for host in &cluster.hosts[..3] {
                host.start();
                sim::advance(Duration::from_millis(3 * DELAY_MS)).await;
            }
            sim::advance(Duration::from_millis(step * DELAY_MS)).await;
            members.lock().unwrap().insert((0..3).filter_map(|host| uuid(&cluster, host)).count());
            let founder = cluster.hosts[0].running();
            committed
                .store(founder.is_some_and(|it| it.replica.views.borrow().committed > 0), Relaxed);

            let fault = fault(0);
            fault.begin(&cluster).await;
            if matches!(fault, Fault::Wipe(_)) {
                // A cluster that only the lost disk knew does not count.
                cluster.checks.lock().bootstrap = BootstrapChecker::default();
            } else {
                // The checks fail if this record is acknowledged on one disk.
                clients::put_new(&cluster, &cluster.hosts[0]).await;
                sim::advance(Duration::from_millis(random::draw(|rng| rng.range(0..=2000)))).await;
            }
            fault.end(&cluster).await;
            liveness::await_healthy(&cluster).await;
            check_final_state(&cluster).await;
            (cluster, Duration::ZERO)
        });
        assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(step, &outcome));
        if has_committed.load(Relaxed) {
            assert_eq!(*members_seen.lock().unwrap(), [0, 1, 2, 3].into(), "a step had no fault");
            return;
        }
    }
    panic!("no cluster has formed without a fault");
}

#[test]
fn one_cluster_forms_if_the_founder_crashes_at_any_step() {
    [Fault::Kill, Fault::PowerOff, Fault::Wipe].into_iter().for_each(interrupt_each_step);
}

#[test]
fn one_cluster_forms_if_the_founder_is_partitioned_at_any_step() {
    [Fault::Isolate, Fault::BlockInbound, Fault::BlockOutbound]
        .into_iter()
        .for_each(interrupt_each_step);
}

#[test]
fn founder_that_crashed_between_its_two_files_keeps_its_cluster() {
    with_hosts(NO_SOLO, |cluster| async move {
        cluster.hosts.iter().for_each(|host| host.start());
        await_founding(&cluster).await;
        let founder = &cluster.hosts[0];
        founder.kill();
        sim::advance(Duration::from_secs(1)).await;
        process::enter(founder.ip, || {
            let datadir = DataDir::open("/data/n1".as_ref(), &founder.name).unwrap();
            let unformed = Identity { cluster_uuid: None, raft_id: None, ..datadir.identity() };
            datadir.save_identity(&unformed).unwrap();
        });
        founder.start();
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
