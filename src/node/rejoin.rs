//! Heals a node whose disk lost data or was rolled back: the node rejoins its cluster as a new
//! member. Begin with [`heal`].
//!
//! The node must not vote under its old Raft id. It may already have voted in the current term, and
//! may have acknowledged entries that it has since lost. So it first asks the cluster for a new
//! Raft id, which a majority commits without this node's vote. Only then is the old data moved
//! aside, and the node starts empty under the new id.
//!
//! A healing node only joins an existing cluster and never forms one. Otherwise a majority of
//! damaged nodes could agree on an empty ledger.
//!
//! Records that the node acknowledged alone (`solo`) and has not yet passed on exist nowhere else.
//! All of them that can still be read are copied to its new journal.

use std::path::Path;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::NodeError;
use super::runtimes::Runtimes;
use super::security::Trusted;
use crate::clock;
use crate::config::ServeConfig;
use crate::consensus::bootstrap::{self, FormationError, Join, Number};
use crate::consensus::peer::envelope::Sender;
use crate::consensus::peer::link::Links;
use crate::host::datadir::{Identity, Ward};
use crate::host::net::faults::Gate;
use crate::host::store::{Store, StoreError};
use crate::ident::{FORMAT_OLDEST, InstanceUuid};

/// How often the node asks the others for a new id.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// How often the log says that the node still waits.
const REMIND: Duration = Duration::from_secs(10);

/// How healing ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Healed {
    /// The folder now belongs to a new member, which can start.
    AsNew,
    /// The node was told to stop before it was healed.
    Stopped,
}

/// Turns a damaged data folder into that of a new member, as soon as the other nodes have a quorum.
///
/// # Errors
/// No peers are configured, the certificates or the secret cannot be read, the disk failed, or it
/// has damaged data too often.
pub fn heal(
    config: &ServeConfig,
    cause: &str,
    stop: &CancellationToken,
) -> Result<Healed, NodeError> {
    let mut ward = Ward::open(&config.data_dir, cause)?;
    let (folder, cause) = (config.data_dir.clone(), ward.cause().to_owned());
    if config.peers.is_empty() {
        return Err(NodeError::Damaged { folder, cause });
    }
    if ward.is_hopeless()? {
        return Err(NodeError::BadDisk { folder, times: ward.damages()? + 1, cause });
    }
    if !ward.is_numbered() {
        let Some(identity) = number(config, &ward, stop)? else { return Ok(Healed::Stopped) };
        ward.come_back_as(identity)?;
    }
    let aside = ward.exchange()?;
    tracing::warn!(
        folder = %aside.display(), %cause,
        "this node's data were damaged: it starts again as a new member; the old data are in this \
         folder"
    );
    Ok(Healed::AsNew)
}

/// Asks the other nodes for a new Raft id until they assign one. Returns `None` if `stop` is
/// cancelled first.
fn number(
    config: &ServeConfig,
    ward: &Ward,
    stop: &CancellationToken,
) -> Result<Option<Identity>, NodeError> {
    let runtimes = Runtimes::start().map_err(NodeError::Runtime)?;
    let instance = InstanceUuid(clock::fresh_uuid());
    let join = Join {
        name: config.id.clone(),
        instance,
        http_addr: config.advertise.clone(),
        raft_addr: config.raft_advertise.clone(),
        raft_id: None,
    };
    let links = Links::new(runtimes.raft.clone(), Sender::new(config.id.clone()), Gate::default())
        .trusting(Trusted::read(config)?.peers);
    let addrs: Vec<String> = config.peers.iter().map(|peer| peer.raft_addr.clone()).collect();
    let asking = async {
        let mut reminded = None;
        loop {
            let refusal = match bootstrap::ask_for_number(&links, &join, &addrs).await {
                Ok(Number { cluster, raft_id, .. })
                    if ward.cluster().is_none_or(|ours| ours == cluster) =>
                {
                    return Identity {
                        format: FORMAT_OLDEST,
                        node: config.id.clone(),
                        instance,
                        cluster_uuid: Some(cluster),
                        raft_id: Some(raft_id),
                    };
                }
                Ok(Number { cluster, .. }) => {
                    let told = format!("the other nodes belong to another cluster, {cluster}");
                    FormationError::Refused(told)
                }
                Err(error) => error,
            };
            if reminded.is_none_or(|at: clock::Instant| at.elapsed() >= REMIND) {
                reminded = Some(clock::now());
                tracing::error!(
                    folder = %config.data_dir.display(), cause = %ward.cause(), %refusal,
                    "this node's data are damaged: it serves nobody, and waits for a quorum of the \
                     other nodes, which can take it in as a new member. If they cannot form one, \
                     see `stegcluster recover --help`"
                );
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    let identity = runtimes.block_on(stop.run_until_cancelled(asking));
    runtimes.stop();
    Ok(identity)
}

/// Copies the records that only this node had from `remains`, a damaged data folder, to `store`.
/// Unreadable records are only logged, because they stay in `remains`. May block on the disk.
///
/// # Errors
/// The disk is full, or `store` could not be written. Try again at the next start.
#[cfg(not(sim))]
pub fn save_journal(remains: &Path, store: &dyn Store) -> Result<(), StoreError> {
    use crate::consensus::solo::salvage;
    use crate::host::datadir::STORE_FOLDER;
    use crate::host::store::{Disk, RocksStore, WatchedStore};

    let folder = remains.join(STORE_FOLDER);
    let opened = RocksStore::open_remains(&folder).or_else(|_| RocksStore::repair(&folder));
    let (records, read) = match opened {
        Ok(found) => salvage(&WatchedStore::new(found, Disk::default()), store)?,
        Err(full @ StoreError::Full(_)) => return Err(full),
        Err(error) => (0, Err(error)),
    };
    match read {
        Ok(()) if records == 0 => {}
        Ok(()) => tracing::warn!(
            records, folder = %remains.display(),
            "saved the records that only this node had from its damaged data"
        ),
        Err(error) => tracing::error!(
            records, folder = %remains.display(), cause = %error,
            "records that only this node had may be lost: some of its damaged data cannot be read"
        ),
    }
    Ok(())
}

/// Does nothing: simulated disks are never damaged.
#[cfg(sim)]
#[allow(clippy::unnecessary_wraps, reason = "as with real disks")]
pub fn save_journal(_remains: &Path, _store: &dyn Store) -> Result<(), StoreError> {
    Ok(())
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use super::super::open_store;
    use super::*;
    use crate::consensus::ledger::apply::tests::record;
    use crate::host::datadir::DataDir;
    use crate::host::store::{Batch, Column, Disk, Durability};

    #[test]
    fn records_that_a_full_disk_did_not_take_are_copied_at_the_next_start() {
        let folder = tempfile::tempdir().unwrap();
        let open = |disk| {
            let datadir = DataDir::open(folder.path(), &"n1".parse().unwrap()).unwrap();
            (open_store(&datadir, disk), datadir.remains().is_some(), datadir.identity())
        };
        let (store, _, former) = open(Disk::default());
        let mut batch = Batch::default();
        batch.put_json(Column::Journal, *b"ra", "a record", &record("a", "a")).unwrap();
        store.unwrap().write(batch, Durability::Synced).unwrap();

        let mut ward = Ward::open(folder.path(), "a bad block").unwrap();
        let instance = InstanceUuid(clock::fresh_uuid());
        ward.come_back_as(Identity { instance, ..former }).unwrap();
        ward.exchange().unwrap();
        let full = Disk::default();
        full.fill(Duration::from_secs(3600));
        let (refused, remains, _) = open(full);
        assert!(matches!(refused, Err(NodeError::DiskFull { .. })) && remains);
        let (store, remains, _) = open(Disk::default());
        assert!(store.unwrap().get(Column::Journal, b"ra").unwrap().is_some() && !remains);
    }
}
