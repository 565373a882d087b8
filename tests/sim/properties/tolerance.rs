//! Checks "can lose N": once that claim has settled, writes survive the loss of any N nodes.

use std::time::Duration;

use futures_util::future::join_all;
use stegcluster::clock;
use stegcluster::record::Durability;
use stegcluster::sim::{self, random};

use super::liveness::BOUND;
use crate::clients;
use crate::cluster::Cluster;
use crate::faults::Fault;

/// A claim has settled if it is the same in this many samples. That takes longer than the nodes
/// need to notice a fault and to tell each other.
const SAMPLES: u32 = 14;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// This many records at once make a large message.
const BURST: usize = 8;

/// Returns false for faults that strike at random. No claim can predict those.
pub fn is_steady(fault: &Fault) -> bool {
    !matches!(fault, Fault::Loss(_) | Fault::Breaks(_) | Fault::SlowDisk(..) | Fault::SlowDisks(_))
}

/// Returns the highest claim of any node that is not frozen. `None` if none says that writes commit.
pub async fn claim(cluster: &Cluster) -> Option<u32> {
    let claims = cluster.hosts.iter().map(async |host| {
        let views = host.running()?.core.views;
        let asking = sim::process::spawn_on(host.ip, async move { views.borrow().clone() });
        let view = tokio::time::timeout(Duration::from_millis(20), asking).await.ok()?.ok()?;
        view.commits().then(|| view.can_lose())
    });
    join_all(claims).await.into_iter().flatten().max()
}

/// Returns true if a burst of writes commits through some node within [`BOUND`].
pub async fn writes_commit(cluster: &Cluster) -> bool {
    let began = clock::now();
    let bursts = cluster.hosts.iter().map(|host| {
        Box::pin(async move {
            while began.elapsed() < BOUND {
                let puts = (0..BURST).map(|_| clients::put_new(cluster, host, Durability::Quorum));
                if host.running().is_some() && join_all(puts).await.iter().all(Option::is_some) {
                    return Ok(());
                }
                sim::pass(SAMPLE_INTERVAL).await;
            }
            Err(())
        })
    });
    futures_util::future::select_ok(bursts).await.is_ok()
}

/// If the claim settles, kills that many random nodes, requires a write, and restarts them.
pub async fn check(cluster: &Cluster) {
    let Some(can_lose @ 1..) = claim(cluster).await else { return };
    for _ in 0..SAMPLES {
        sim::pass(SAMPLE_INTERVAL).await;
        if claim(cluster).await != Some(can_lose) {
            return;
        }
    }
    let mut losses = Vec::new();
    for _ in 0..can_lose {
        let runs = |host: &usize| cluster.hosts[*host].running().is_some();
        let running: Vec<usize> = (0..cluster.hosts.len()).filter(runs).collect();
        let (host, silent) = random::draw(|random| (*random.pick(&running), random.chance(50)));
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
