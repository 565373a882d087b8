//! Follows the cluster to a new format.
//!
//! Every peer response advertises the newest format that its node reads. Once all members read a
//! newer one, the leader commits `Command::RaiseFormat` (`membership::converge`). Each node then
//! raises the format of its data directory, so that an older binary rejects that directory.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::FORMAT;
use stegcluster_platform::datadir::Identity;

use super::Replica;
use crate::raft::Consensus;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until the ledger has the newest format, and then raises that of the data directory.
///
/// # Cancel safety
/// Safe: each step is idempotent.
pub async fn run(replica: Replica, consensus: Consensus) {
    if consensus.formats().wait_for(|format| *format >= FORMAT).await.is_err() {
        return;
    }
    loop {
        let datadir = Arc::clone(&replica.datadir);
        let raise = move || {
            let identity = datadir.identity();
            if identity.format < FORMAT {
                datadir.save_identity(&Identity { format: FORMAT, ..identity })?;
                tracing::info!(
                    version = FORMAT,
                    "raised the format of the data directory: older versions now reject it"
                );
            }
            Ok::<_, stegcluster_platform::datadir::DataDirError>(())
        };
        let Err(cause) = replica.rt.blocking(raise).await else { return };
        tracing::warn!(%cause, "cannot raise the format of the data directory yet");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
