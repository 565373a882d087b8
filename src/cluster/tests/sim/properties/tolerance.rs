//! Checks the reported fault tolerance: if "can lose N" is stable, writes survive any N failures.

use std::time::Duration;

use futures_util::future::join_all;
use stegcluster_cluster::peer::ROUND_TRIPS_PER_REQUEST;
use stegcluster_platform::clock;
use stegcluster_platform::sim::{self, random};

use super::liveness::RECOVERY_TIMEOUT;
use crate::{clients, trace};

use crate::cluster::Cluster;
use crate::faults::Fault;

/// On fast links, every node knows of a fault after this long.
const DETECTION_TIME: Duration = Duration::from_secs(7);
/// Slow links add this many RTOs: the nodes believe a health report for one and a half timeouts.
const DETECTION_RTOS: u32 = ROUND_TRIPS_PER_REQUEST * 3 / 2;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// A node that takes longer is frozen.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(20);
/// Number of concurrent writes that produce a large append message.
const BURST: usize = 8;

/// Returns false for the faults whose effect the nodes cannot predict: the probabilistic ones, and
/// MTU black holes, which only a large message reveals.
pub fn is_steady(fault: &Fault) -> bool {
    !matches!(
        fault,
        Fault::Loss(_)
            | Fault::Resets(_)
            | Fault::SlowDisk(..)
            | Fault::SlowDisks(_)
            | Fault::DropLarge(..)
    )
}

/// Returns the highest `can_lose` of any responsive node, or `None` if no node can commit.
pub async fn claim(cluster: &Cluster) -> Option<u32> {
    let claims = cluster.hosts.iter().map(async |host| {
        let views = host.running()?.replica.views;
        let task = sim::process::spawn_on(host.ip, async move { views.borrow().clone() });
        let view = tokio::time::timeout(RESPONSE_TIMEOUT, task).await.ok()?.ok()?;
        if view.is_committing() { Some(view.can_lose()) } else { None }
    });
    join_all(claims).await.into_iter().flatten().max()
}

/// Returns the highest RTO that any responsive node has measured. An RTO stays high for a while
/// after its link has become fast again.
async fn rto_max(cluster: &Cluster) -> Duration {
    let rtos = cluster.hosts.iter().map(async |host| {
        let links = host.running()?.replica.links;
        let task = sim::process::spawn_on(host.ip, async move { links.rto_max() });
        tokio::time::timeout(RESPONSE_TIMEOUT, task).await.ok()?.ok()
    });
    join_all(rtos).await.into_iter().flatten().max().unwrap_or_default()
}

/// Returns true if a burst of writes commits through some node within [`RECOVERY_TIMEOUT`].
pub async fn writes_commit(cluster: &Cluster) -> bool {
    let started = clock::now();
    let bursts = cluster.hosts.iter().map(|host| {
        Box::pin(async move {
            while started.elapsed() < RECOVERY_TIMEOUT {
                let puts = (0..BURST).map(|_| clients::put_new(cluster, host));
                if host.running().is_some() && !join_all(puts).await.contains(&false) {
                    return Ok(());
                }
                sim::advance(SAMPLE_INTERVAL).await;
            }
            Err(())
        })
    });
    futures_util::future::select_ok(bursts).await.is_ok()
}

/// If `can_lose` is stable, kills that many nodes, checks that writes commit, and restarts them.
pub async fn check(cluster: &Cluster) {
    let Some(can_lose @ 1..) = claim(cluster).await else { return };
    let started = clock::now();
    while started.elapsed() < DETECTION_TIME + rto_max(cluster).await * DETECTION_RTOS {
        sim::advance(SAMPLE_INTERVAL).await;
        if claim(cluster).await != Some(can_lose) {
            let rto = rto_max(cluster).await;
            trace::line(format_args!(
                "the claim changed after {:?}, RTO {rto:?}",
                started.elapsed()
            ));

            return;
        }
    }

    let mut losses = Vec::new();
    for _ in 0..can_lose {
        let runs = |host: &usize| cluster.hosts[*host].running().is_some();
        let running: Vec<usize> = (0..cluster.hosts.len()).filter(runs).collect();
        let (host, silent) = random::draw(|rng| (*rng.pick(&running), rng.chance(50)));
        let loss = if silent { Fault::PowerOff(host) } else { Fault::Kill(host) };
        loss.begin(cluster).await;
        losses.push(loss);
    }
    cluster.checks.lock().losses += 1;
    if !writes_commit(cluster).await {
        cluster.checks.violation(format!("\"can lose {can_lose}\", but {losses:?} stopped writes"));
    }
    for loss in losses {
        loss.end(cluster).await;
    }
}
