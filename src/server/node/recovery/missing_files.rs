//! Keeps a node alive whose files were deleted or replaced.
//!
//! Such a node leaves Raft, and acknowledges nothing. But it must not exit: its open files may be
//! the last copy of the ledger, and a backup can still read them.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_cluster::replica::{NodeError, Replica};
use stegcluster_cluster::store::StoreError;
use stegcluster_config::datadir::IDENTITY_FILE;
use tokio_util::sync::CancellationToken;

use crate::rocks::require_file;

/// How often all files are checked. Each synced write also checks the file that it went to.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Like [`Replica::run`], but if files are missing, waits for `stop` instead of failing.
pub async fn run_replica(replica: &Replica, stop: &CancellationToken) -> Result<(), NodeError> {
    replica.rt.spawn_until_stop("files", watch_files(replica.clone()));
    let running = stop.child_token();
    let result = tokio::select! {
        result = replica.run(&running) => result,
        () = wait_until_missing(replica) => Ok(()),
    };
    if result.as_ref().is_err_and(|error| !error.is_disk()) {
        // Missing files may have caused the error before a check found them.
        check_files(replica).await;
    }
    let Some(cause @ StoreError::Missing { .. }) = replica.disk.failure() else { return result };
    // End a bootstrap that is still in progress.
    running.cancel();
    let advice = replica.on_disk_error(&cause).to_string();
    replica.warnings.set("files", advice);
    stop.run_until_cancelled(leave_raft(replica)).await;
    Ok(())
}

/// Checks the files at regular intervals. Cancel-safe.
async fn watch_files(replica: Replica) {
    while replica.disk.failure().is_none() {
        tokio::time::sleep(CHECK_INTERVAL).await;
        check_files(&replica).await;
    }
}

/// Reports missing files to the replica's disk state.
async fn check_files(replica: &Replica) {
    let store = replica.store();
    let identity = replica.config.data_dir.join(IDENTITY_FILE);
    let check = move || store.check_files().and_then(|()| require_file(&identity));
    if let Err(cause) = replica.rt.blocking(check).await {
        replica.disk.record_error(&cause);
    }
}

async fn wait_until_missing(replica: &Replica) {
    if !matches!(replica.disk.failed().await, StoreError::Missing { .. }) {
        std::future::pending().await
    }
}

/// Stops Raft, and keeps its last leader out of this node's view. Never returns.
async fn leave_raft(replica: &Replica) {
    if let Some(consensus) = replica.consensus.get() {
        consensus.resign().await;
    }
    let mut views = replica.views.subscribe();
    loop {
        replica.metrics.raft_is_leader.set(0);
        replica.views.send_modify(|view| {
            let view = Arc::make_mut(view);
            view.leader = None;
            view.has_leader = false;
            view.replication = None;
        });
        // Raft's last view may still be on its way. This cannot fail: `replica` has the sender.
        let _ = views.wait_for(|view| view.leader.is_some()).await;
    }
}
