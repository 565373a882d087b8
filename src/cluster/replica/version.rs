//! Follows the cluster to a new format.
//!
//! Once all members read a newer format, the leader commits `Command::RaiseFormat`
//! (`membership::converge`). An older binary would drop the new fields of records. So from then on,
//! it can neither be a peer nor open a data directory.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::FORMAT;
use stegcluster_config::datadir::Identity;

use super::Replica;
use crate::raft::Consensus;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until the ledger has the newest format, and then shuts out older versions. Cancel-safe.
pub async fn run(replica: Replica, consensus: Consensus) {
    if consensus.formats().wait_for(|format| *format >= FORMAT).await.is_err() {
        return;
    }
    replica.links.sender().require_format(FORMAT);
    loop {
        let datadir = Arc::clone(&replica.datadir);
        let raise = move || match datadir.identity() {
            old if old.format < FORMAT => {
                datadir.save_identity(&Identity { format: FORMAT, ..old })
            }
            _ => Ok(()),
        };
        let Err(cause) = replica.rt.blocking(raise).await else { return };
        tracing::warn!(%cause, "cannot raise the format of the data directory yet");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
