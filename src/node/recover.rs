//! Turns one stopped node into a new cluster, after a permanent loss of quorum.
//! Begin with [`SurvivingNode`], or with [`repair`] for a corrupt data directory.
//!
//! The node gets a new cluster UUID. If lost nodes come back, they belong to another cluster: they
//! cannot vote in the new one, and get no messages from it.
//!
//! The identity is written first, and Raft's state second. After a crash between the two, the node
//! belongs to the new cluster but still has the old members, so it has no quorum and can do no
//! harm. Running the recovery again completes it.

use std::io;
use std::path::{Path, PathBuf};

use super::NodeError;
use crate::consensus::bootstrap;
use crate::consensus::ledger::apply::rebuild_chain;
use crate::consensus::raft::recover::{RaftSummary, inspect, rewrite};
use crate::consensus::view::Member;
use crate::host::datadir::{self, DataDir, DataDirError, Identity, copy};
use crate::host::store::{Durability, Store, StoreError};
use crate::ident::{ClusterUuid, NodeName};

/// The locked data directory of a stopped node, and its contents.
pub struct SurvivingNode {
    datadir: DataDir,
    pub identity: Identity,
    pub summary: RaftSummary,
}

/// The result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    pub cluster: ClusterUuid,
    /// A copy of the directory from before the recovery.
    pub backup: PathBuf,
    pub summary: RaftSummary,
}

/// Why a directory cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("{} is not a data directory: it has no {}", .0.display(), datadir::IDENTITY_FILE)]
    NotDataDir(PathBuf),
    #[error("{node} belongs to no cluster yet: there is nothing to recover")]
    NoCluster { node: String },
    #[error("the log of {node} does not list it as a member: it was removed, or never joined")]
    NotMember { node: String },
    #[error("{node} is already a single-node cluster; start it")]
    SingleNode { node: String },
    #[error(
        "{}: the data is beyond repair ({cause}); restore a backup into an empty directory",
        dir.display()
    )]
    Unrecoverable { dir: PathBuf, cause: StoreError },
    #[error("the directory cannot be copied to {}: {cause}", to.display())]
    Backup { to: PathBuf, cause: io::Error },
    #[error(transparent)]
    Node(#[from] NodeError),
}

impl SurvivingNode {
    /// Locks the directory and reads its state. Changes nothing.
    ///
    /// # Errors
    /// A node is using the directory, or there is nothing to recover in it.
    pub fn open(path: &Path) -> Result<Self, RecoverError> {
        let (datadir, identity) = lock(path, DataDir::open)?;
        let summary = open(&datadir.store(), OpenMode::Read).and_then(|store| inspect(&*store));
        let summary = summary.map_err(|cause| store_error(&datadir, cause))?;
        let survivor = Self { datadir, identity, summary };
        survivor.me()?;
        Ok(survivor)
    }

    /// Returns this node's entry in the member list.
    ///
    /// # Errors
    /// The node is not a member, or is the only member.
    pub fn me(&self) -> Result<&Member, RecoverError> {
        let node = self.identity.node.to_string();
        let me = self.summary.members.iter().find(|m| Some(m.raft_id) == self.identity.raft_id);
        match me {
            None => Err(RecoverError::NotMember { node }),
            Some(_) if self.summary.members.len() == 1 => Err(RecoverError::SingleNode { node }),
            Some(me) => Ok(me),
        }
    }

    /// Copies the directory to `backup`, then makes this node the only member of a new cluster.
    ///
    /// # Errors
    /// The disk failed. If the copy is incomplete, nothing is changed.
    pub fn recover(self, backup: &Path) -> Result<RecoveryReport, RecoverError> {
        let me = Member { voter: true, ..self.me()?.clone() };
        copy(self.datadir.path(), backup)
            .map_err(|cause| RecoverError::Backup { to: backup.to_owned(), cause })?;
        let cluster = bootstrap::force_new_cluster(&self.datadir, &me).map_err(NodeError::from)?;
        let failed = |cause| store_error(&self.datadir, cause);
        let opened = open(&self.datadir.store(), OpenMode::Write).map_err(failed)?;
        let batch = rewrite(&*opened, &me).map_err(failed)?;
        opened.write(batch, Durability::Synced).map_err(failed)?;
        let summary = inspect(&*opened).map_err(failed)?;
        Ok(RecoveryReport { cluster, backup: backup.to_owned(), summary })
    }
}

/// Copies a corrupt data directory to `backup`, then repairs it, keeping all readable data. The
/// node becomes a new single-node cluster, because it may have lost votes and entries.
///
/// # Errors
/// The disk failed, or the data is beyond repair.
pub fn repair(path: &Path, backup: &Path) -> Result<RecoveryReport, RecoverError> {
    let (datadir, identity) = lock(path, DataDir::open_allow_corrupt)?;
    let node = identity.node.to_string();
    copy(path, backup).map_err(|cause| RecoverError::Backup { to: backup.to_owned(), cause })?;
    let unrecoverable = |cause| RecoverError::Unrecoverable { dir: path.to_owned(), cause };
    let store = open(&datadir.store(), OpenMode::Repair).map_err(unrecoverable)?;
    let summary = inspect(&*store).map_err(unrecoverable)?;
    let me = summary.members.iter().find(|member| Some(member.raft_id) == identity.raft_id);
    let me = Member { voter: true, ..me.ok_or(RecoverError::NotMember { node })?.clone() };
    let cluster = bootstrap::force_new_cluster(&datadir, &me).map_err(NodeError::from)?;
    let write = |batch| store.write(batch, Durability::Synced);
    rebuild_chain(&*store).and_then(write).map_err(unrecoverable)?;
    rewrite(&*store, &me).and_then(write).map_err(unrecoverable)?;
    datadir.clear_marker().map_err(NodeError::from)?;
    let summary = inspect(&*store).map_err(unrecoverable)?;
    Ok(RecoveryReport { cluster, backup: backup.to_owned(), summary })
}

/// Locks the data directory of a stopped node that belongs to a cluster.
fn lock(
    path: &Path,
    open: fn(&Path, &NodeName) -> Result<DataDir, DataDirError>,
) -> Result<(DataDir, Identity), RecoverError> {
    let identity = DataDir::peek(path).map_err(NodeError::from)?;
    let identity = identity.ok_or_else(|| RecoverError::NotDataDir(path.to_owned()))?;
    let datadir = open(path, &identity.node).map_err(NodeError::from)?;
    match identity.cluster_uuid {
        Some(_) => Ok((datadir, identity)),
        None => Err(RecoverError::NoCluster { node: identity.node.to_string() }),
    }
}

#[derive(Debug, Clone, Copy)]
enum OpenMode {
    Read,
    Write,
    /// Opens a corrupt database and keeps what can be read.
    Repair,
}

#[cfg(not(sim))]
fn open(dir: &Path, mode: OpenMode) -> Result<Box<dyn Store>, StoreError> {
    use crate::host::store::{Disk, RequiredFiles, RocksStore, WatchedStore};
    let store = match mode {
        OpenMode::Read => RocksStore::open_read_only(dir)?,
        OpenMode::Write => {
            RocksStore::open_requiring(dir, RequiredFiles { store: true, seq_file: false })?
        }
        OpenMode::Repair => RocksStore::repair(dir)?,
    };
    Ok(Box::new(WatchedStore::new(store, Disk::default())))
}

/// Unused in simulations: simulated disks do not outlive their simulation.
#[cfg(sim)]
fn open(_dir: &Path, _mode: OpenMode) -> Result<Box<dyn Store>, StoreError> {
    Ok(Box::new(crate::host::store::MemoryStore::default()))
}

fn store_error(datadir: &DataDir, cause: StoreError) -> NodeError {
    NodeError::Store { dir: datadir.store(), cause }
}
