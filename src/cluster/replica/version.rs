//! Upgrades the cluster to a new format once every member supports it.
//!
//! A new binary keeps writing the old format, so that an operator can roll back. Every peer
//! response advertises the newest supported format. Once all members support it, the leader commits
//! [`Command::Upgrade`]. From then on, nodes write the new format and reject messages in the old
//! one. An old binary cannot read that entry.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::FORMAT;
use stegcluster_host::datadir::{DataDirError, Identity};

use super::Replica;
use crate::ledger::Command;
use crate::raft::{Consensus, ProposeError};

/// How often to check the versions.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a member's advertised format is trusted. After that, the member may have restarted with
/// an older binary.
const VERSION_MAX_AGE: Duration = Duration::from_secs(3);

/// Polls the cluster's format, and upgrades it if this node leads. Returns once the cluster uses
/// the newest format.
///
/// # Cancel safety
/// Safe: each step is idempotent.
pub async fn run(replica: Replica, consensus: Consensus) {
    loop {
        match try_upgrade(&replica, &consensus).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(cause) => tracing::warn!(%cause, "cannot check the cluster's version yet"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Advances the upgrade by one step. Returns true once it is complete.
async fn try_upgrade(replica: &Replica, consensus: &Consensus) -> Result<bool, String> {
    let rt = consensus.rt();
    let ledger = consensus.ledger();
    let version = rt.blocking(move || ledger.version()).await.map_err(|e| e.to_string())?;
    if version >= FORMAT {
        let datadir = Arc::clone(&replica.datadir);
        let upgrade = move || {
            let identity = datadir.identity();
            if identity.format >= FORMAT {
                return Ok(false);
            }
            datadir.save_identity(&Identity { format: FORMAT, ..identity })?;
            Ok(true)
        };
        let upgraded: Result<bool, DataDirError> = rt.blocking(upgrade).await;
        if upgraded.map_err(|error| error.to_string())? {
            tracing::info!(
                version,
                "all members can read this version's formats: this node writes them from now on, \
                 and older versions reject its data directory"
            );
        }
        replica.links.sender().require_format(FORMAT);
        return Ok(true);
    }
    if can_upgrade(replica, consensus) {
        match consensus.propose(Command::Upgrade { version: FORMAT }).await {
            Ok(_) | Err(ProposeError::NotLeader) => {}
            Err(ProposeError::Stopped(cause)) => return Err(cause),
        }
    }
    Ok(false)
}

/// Returns true if this node leads and all other members recently advertised the new format.
fn can_upgrade(replica: &Replica, consensus: &Consensus) -> bool {
    let view = consensus.view();
    let others = || view.members.iter().filter(|member| Some(member.raft_id) != view.me);
    let supports = |addr: &str| {
        let peer = replica.links.peer_version(addr);
        peer.is_some_and(|peer| peer.newest >= FORMAT && peer.at.elapsed() < VERSION_MAX_AGE)
    };
    view.is_leader() && others().all(|member| supports(&member.raft_addr))
}
