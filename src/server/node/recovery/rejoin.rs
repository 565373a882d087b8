//! Rejoins the cluster as a new member after data loss or a disk rollback.
//!
//! The node must not vote under its old Raft id: it may have lost a vote or acknowledged entries.
//! It requests a new id, which a majority commits without this node's vote. Only then does it
//! quarantine the old data and start empty.
//!
//! A rejoining node never bootstraps a cluster. Otherwise a majority of corrupt nodes could agree
//! on an empty ledger.

use std::time::Duration;

use stegcluster_api::ident::{FORMAT, InstanceUuid};
use stegcluster_cluster::bootstrap::{self, BootstrapError, JoinGrant, JoinRequest};
use stegcluster_cluster::peer::addresses::Location;
use stegcluster_cluster::peer::envelope::LocalPeer;
use stegcluster_cluster::peer::link::Links;
use stegcluster_cluster::replica::NodeError;
use stegcluster_config::ServeConfig;
use stegcluster_config::datadir::{DataDirError, Identity, QuarantinedDir, SECRET_FILE};
use stegcluster_config::stored::inspect;
use stegcluster_platform::clock;
use stegcluster_platform::net::faults::FaultGate;
use stegcluster_platform::observe::log;
use stegcluster_platform::step::Step;
use tokio_util::sync::CancellationToken;

use crate::node::runtimes::Runtimes;
use crate::node::security::NodeCredentials;

/// Delay between requests for a new Raft id.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between log messages while waiting.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The result of [`rejoin`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejoinOutcome {
    /// The directory now belongs to a new member, which can start.
    Rejoined,
    /// The node was stopped before it could rejoin.
    Stopped,
}

/// Quarantines corrupt data and installs a new identity. Blocks until the peers have a quorum.
///
/// # Errors
/// No peers are configured, the credentials are unreadable, a running member has this node's name,
/// or the disk failed or had too many incidents.
pub fn rejoin(
    config: &ServeConfig,
    cause: &str,
    stop: &CancellationToken,
) -> Result<RejoinOutcome, NodeError> {
    let mut quarantine = QuarantinedDir::open(&config.data_dir, cause)?;
    let dir = config.data_dir.clone();
    let cause = quarantine.cause().to_owned();
    if config.contacts().next().is_none() {
        return Err(NodeError::Corrupt { dir, cause });
    }
    if quarantine.has_too_many_incidents()? {
        return Err(NodeError::BadDisk { dir, times: quarantine.incidents()? + 1, cause });
    }
    if !quarantine.has_new_id() {
        let Some(identity) = request_identity(config, &quarantine, stop)? else {
            return Ok(RejoinOutcome::Stopped);
        };
        quarantine.set_new_identity(identity)?;
    }
    let quarantine_dir = quarantine.finish()?;
    tracing::warn!(
        dir = %quarantine_dir.display(), %cause,
        "quarantined the corrupt data; rejoining as a new member"
    );
    Ok(RejoinOutcome::Rejoined)
}

/// Requests a new Raft id until the cluster assigns one. Returns `None` if `stop` is cancelled.
fn request_identity(
    config: &ServeConfig,
    quarantine: &QuarantinedDir,
    stop: &CancellationToken,
) -> Result<Option<Identity>, NodeError> {
    let credentials = NodeCredentials::read(config)?;
    credentials.check(config, &inspect(&config.data_dir))?;
    let runtimes = Runtimes::start().map_err(NodeError::Runtime)?;
    let instance = InstanceUuid(clock::uuid_v4());
    let former = quarantine.cluster().zip(quarantine.raft_id());
    let links =
        Links::new(runtimes.raft.clone(), LocalPeer::new(config.id.clone()), FaultGate::default())
            .with_trust(credentials.peer_auth());
    links.move_to(Location::at_start(config));
    let join = JoinRequest { former, ..JoinRequest::new(config, instance, &links) };
    let addrs: Vec<String> = config.contacts().map(|contact| contact.raft_addr).collect();
    // The node may wait for its peers for a long time.
    log::release();
    let requesting = async {
        let mut logged_at = None;
        loop {
            let rejection = match bootstrap::request_raft_id(&links, &join, &addrs).await {
                Ok(grant) if quarantine.cluster().is_none_or(|ours| ours == grant.cluster) => {
                    return Ok(grant);
                }
                Ok(JoinGrant { cluster, .. }) => {
                    let reason = format!("the other nodes belong to another cluster, {cluster}");
                    BootstrapError::Rejected(reason)
                }
                Err(BootstrapError::Dismissed(cause)) => return Err(cause),
                Err(error) => error,
            };
            if logged_at.is_none_or(|at: clock::Instant| at.elapsed() >= LOG_INTERVAL) {
                logged_at = Some(clock::now());
                tracing::error!(
                    dir = %config.data_dir.display(), cause = %quarantine.cause(), %rejection,
                    "this node's data is corrupt, and it rejoins as a new member once the others \
                     have a quorum; if too many of them are permanently lost, {}",
                    Step::RecoverAnywhere
                );
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    let grant = runtimes.block_on(stop.run_until_cancelled(requesting));
    runtimes.stop();
    let grant = match grant {
        Some(Ok(grant)) => grant,
        Some(Err(cause)) => {
            let dir = config.data_dir.clone();
            return Err(NodeError::Dismissed { dir, cause });
        }
        None => return Ok(None),
    };
    // A node that never had a cluster learns the secret here. It needs it to start as a member.
    if let Some(secret) = grant.secret {
        let path = config.data_dir.join(SECRET_FILE);
        secret.repair(&path).map_err(|cause| DataDirError::Io { action: "write", path, cause })?;
    }
    Ok(Some(Identity {
        format: FORMAT,
        node: config.id.clone(),
        instance,
        cluster_uuid: Some(grant.cluster),
        raft_id: Some(grant.raft_id),
    }))
}
