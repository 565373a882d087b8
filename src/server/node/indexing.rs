//! Keeps the index of images up to date in the background, and takes its memory from that of the
//! jobs.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use stegcluster_cluster::ledger::index::{ImageIndex, Indexer};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::store::StoreError;
use stegcluster_platform::rt::ClientRt;

use super::registration::Registration;
use crate::scheduler::Scheduler;

/// New records are collected for this long, and then indexed together.
const BATCH_INTERVAL: Duration = Duration::from_millis(200);
/// The node warns if the index takes more than this share of the jobs' memory.
const MEMORY_SHARE_WARNED: f64 = 0.25;
const WARNING: &str = "index memory";

/// Indexes the records as `replica` applies them, on the blocking threads of `rt`. Tells
/// `registration` of the first copy.
pub async fn run(
    indexer: Indexer,
    replica: Replica,
    scheduler: Arc<Scheduler>,
    registration: Registration,
    rt: ClientRt,
) {
    let mut uninformed = Some(registration);
    let mut views = replica.views.subscribe();
    let ledger = Ledger::new(replica.store());
    let job_bytes = scheduler.jobs.bytes();
    loop {
        let applied = views.borrow().applied;
        let index = match catch_up(&indexer, &ledger, &rt).await {
            Ok(index) => index,
            // A failed store stays failed until the node opens it again.
            Err(cause) => return tracing::warn!(%cause, "cannot update the index of images"),
        };
        let has_copies = index.watermark_ids().next().is_some();
        let index_bytes = index.bytes();
        drop(index);
        if has_copies && let Some(registration) = uninformed.take() {
            rt.blocking(move || registration.note_copy()).await;
        }
        scheduler.jobs.shrink_to(job_bytes.saturating_sub(index_bytes));
        replica.metrics.image_index_bytes.set(index_bytes as i64);
        if index_bytes as f64 > MEMORY_SHARE_WARNED * job_bytes as f64 {
            let warning = "the ledger's index of marked images has grown, and leaves less memory \
                for requests, so this node may reject large images; restart it with a higher \
                --memory-mib";
            replica.warnings.set(WARNING, warning.to_owned());
        }
        if views.wait_for(|view| view.applied != applied).await.is_err() {
            return;
        }
        tokio::time::sleep(BATCH_INTERVAL).await;
    }
}

/// Works in short steps, so that the node can stop between them.
async fn catch_up(
    indexer: &Indexer,
    ledger: &Ledger,
    rt: &ClientRt,
) -> Result<ImageIndex, StoreError> {
    loop {
        let indexer = indexer.clone();
        let ledger = ledger.clone();
        if let ControlFlow::Break(index) = rt.blocking(move || indexer.step(&ledger)).await? {
            return Ok(index);
        }
    }
}
