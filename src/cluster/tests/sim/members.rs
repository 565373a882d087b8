//! Tests member removal: records acknowledged in solo mode must still reach the ledger.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::record::Durability;
use stegcluster_host::sim::{self, process};

use crate::clients;
use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::host::Host;
use crate::properties::liveness;
use crate::run::scenario;

/// Records that the member acknowledges while it is isolated.
const SOLO_RECORDS: usize = 50;

/// An isolated member with records in its journal. It has been removed, but does not know yet.
struct RemovedMember {
    cluster: Arc<Cluster>,
    /// The index of the removed member.
    index: usize,
    leader: Arc<Host>,
}

impl RemovedMember {
    async fn new() -> Self {
        let solo_after = Some(Duration::from_secs(5));
        let cluster = Arc::new(Cluster::new(&[solo_after; 3], Default::default()));
        cluster.hosts.iter().for_each(|host| host.start());
        liveness::await_healthy(&cluster).await;
        let leader = cluster.leader().unwrap();
        let index = (leader + 1) % 3;
        let host = &cluster.hosts[index];
        let leader = Arc::clone(&cluster.hosts[leader]);
        Fault::Isolate(index).begin(&cluster).await;
        while !host.running().unwrap().replica.solo.is_on() {
            sim::advance(Duration::from_millis(50)).await;
        }
        for _ in 0..SOLO_RECORDS {
            let durability = clients::put_new(&cluster, host, Durability::Local).await;
            assert_eq!(durability, Some(Durability::Local));
        }
        let name = host.name.clone();
        let replica = leader.running().unwrap().replica;
        let removing = process::spawn_on(leader.ip, async move {
            replica.consensus.get().unwrap().remove(&name).await
        });
        removing.await.unwrap().unwrap();
        Self { cluster, index, leader }
    }

    fn host(&self) -> &Host {
        &self.cluster.hosts[self.index]
    }

    /// Counts the removed member's records in the leader's ledger.
    fn drained(&self) -> usize {
        let (_, records) = clients::ledger_of(&self.leader).unwrap();
        records.iter().filter(|record| record.node == self.host().name).count()
    }

    async fn await_exit(&self) {
        while self.host().is_started() {
            sim::advance(Duration::from_millis(10)).await;
        }
    }

    fn check(&self) {
        let drained = self.drained();
        if drained != SOLO_RECORDS {
            let message = format!("{drained} of {SOLO_RECORDS} solo records are in the ledger");
            self.cluster.checks.violation(message);
        }
    }
}

#[test]
fn member_removed_while_isolated_drains_its_journal() {
    for seed in 1..=10 {
        let outcome = scenario(seed, None, |_| async {
            let removed = RemovedMember::new().await;
            Fault::Isolate(removed.index).end(&removed.cluster).await;
            removed.await_exit().await;
            removed.check();
            (removed.cluster, Duration::ZERO)
        });
        assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(seed, &outcome));
    }
}

#[test]
fn removed_member_resumes_an_interrupted_drain_on_restart() {
    for seed in 1..=10 {
        let outcome = scenario(seed, None, |_| async {
            let removed = RemovedMember::new().await;
            Fault::Isolate(removed.index).end(&removed.cluster).await;
            while removed.drained() == 0 {
                sim::advance(Duration::from_millis(1)).await;
            }
            Fault::Isolate(removed.index).begin(&removed.cluster).await;
            removed.await_exit().await;
            Fault::Isolate(removed.index).end(&removed.cluster).await;
            removed.host().start();
            removed.await_exit().await;
            removed.check();
            (removed.cluster, Duration::ZERO)
        });
        let expected = "records from solo mode are only in /data/";
        assert!(outcome.trace.iter().any(|line| line.contains(expected)), "seed {seed}");
        assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(seed, &outcome));
    }
}
