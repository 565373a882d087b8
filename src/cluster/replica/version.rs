//! Follows the cluster to a new format.
//!
//! A new binary keeps writing the old format, so that an operator can roll back. Every peer
//! response advertises the newest supported format. Once all members support it, the leader commits
//! `Command::RaiseFormat` (`membership::converge`). From then on, nodes write the new format and
//! reject messages in the old one. An old binary cannot read that entry.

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
    replica.links.sender().require_format(FORMAT);
    loop {
        let datadir = Arc::clone(&replica.datadir);
        let raise = move || {
            let identity = datadir.identity();
            if identity.format < FORMAT {
                datadir.save_identity(&Identity { format: FORMAT, ..identity })?;
                tracing::info!(
                    version = FORMAT,
                    "all members can read this version's formats: this node writes them from now \
                     on, and older versions reject its data directory"
                );
            }
            Ok::<_, stegcluster_platform::datadir::DataDirError>(())
        };
        let Err(cause) = replica.rt.blocking(raise).await else { return };
        tracing::warn!(%cause, "cannot raise the format of the data directory yet");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
