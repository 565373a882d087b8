//! Turns one stopped node into a new cluster, after its old cluster lost its majority for good.
//! Begin with [`Survivor`], or with [`repair`] for a damaged data folder.
//!
//! The node gets a new cluster UUID. If lost nodes come back, they belong to another cluster: they
//! cannot vote in the new one, and get no messages from it.
//!
//! The identity is written first, and Raft's state second. After a crash between the two, the node
//! belongs to the new cluster but still has the old members, so it has no quorum and can do no
//! harm. Running the recovery again completes it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::NodeError;
use crate::consensus::bootstrap;
use crate::consensus::ledger::apply::rechain;
use crate::consensus::raft::recover::{Survey, rewrite, survey};
use crate::consensus::view::Member;
use crate::host::datadir::{self, DataDir, DataDirError, Identity};
use crate::host::store::{Durability, Store, StoreError};
use crate::ident::{ClusterUuid, NodeName};

/// The locked data folder of a stopped node, and its contents.
pub struct Survivor {
    datadir: DataDir,
    pub identity: Identity,
    pub survey: Survey,
}

/// The result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    pub cluster: ClusterUuid,
    /// A copy of the folder from before the recovery.
    pub backup: PathBuf,
    pub survey: Survey,
}

/// Why a folder cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("{} is no data folder of a node: it has no {}", .0.display(), datadir::IDENTITY_FILE)]
    NoNode(PathBuf),
    #[error("{node} belongs to no cluster yet: there is nothing to recover")]
    NoCluster { node: String },
    #[error("the log of {node} does not list it as a member: it was removed, or never joined")]
    NoMember { node: String },
    #[error("{node} is a cluster of one already; start it")]
    Alone { node: String },
    #[error(
        "{}: too little can be read to go on with ({cause}); restore a backup into an empty folder",
        folder.display()
    )]
    Hopeless { folder: PathBuf, cause: StoreError },
    #[error("the folder cannot be copied to {}: {cause}", to.display())]
    Backup { to: PathBuf, cause: io::Error },
    #[error(transparent)]
    Node(#[from] NodeError),
}

impl Survivor {
    /// Locks the folder and reads its state. Changes nothing.
    ///
    /// # Errors
    /// A node is using the folder, or there is nothing to recover in it.
    pub fn open(path: &Path) -> Result<Self, RecoverError> {
        let (datadir, identity) = lock(path, DataDir::open)?;
        let survey = open(&datadir.store(), Access::Read).and_then(|store| survey(&*store));
        let survey = survey.map_err(|cause| store(&datadir, cause))?;
        let survivor = Self { datadir, identity, survey };
        survivor.me()?;
        Ok(survivor)
    }

    /// Returns this node's entry in the member list.
    ///
    /// # Errors
    /// The node is not a member, or is the only member.
    pub fn me(&self) -> Result<&Member, RecoverError> {
        let node = self.identity.node.to_string();
        let me = self.survey.members.iter().find(|m| Some(m.raft_id) == self.identity.raft_id);
        match me {
            None => Err(RecoverError::NoMember { node }),
            Some(_) if self.survey.members.len() == 1 => Err(RecoverError::Alone { node }),
            Some(me) => Ok(me),
        }
    }

    /// Copies the folder to `backup`, then makes this node the only member of a new cluster.
    ///
    /// # Errors
    /// The disk failed. If the copy is incomplete, nothing is changed.
    pub fn recover(self, backup: &Path) -> Result<Recovered, RecoverError> {
        let me = Member { voter: true, ..self.me()?.clone() };
        copy(self.datadir.path(), backup)
            .map_err(|cause| RecoverError::Backup { to: backup.to_owned(), cause })?;
        let cluster = bootstrap::refound(&self.datadir, &me).map_err(NodeError::from)?;
        let failed = |cause| store(&self.datadir, cause);
        let opened = open(&self.datadir.store(), Access::Write).map_err(failed)?;
        let batch = rewrite(&*opened, &me).map_err(failed)?;
        opened.write(batch, Durability::Synced).map_err(failed)?;
        let survey = survey(&*opened).map_err(failed)?;
        Ok(Recovered { cluster, backup: backup.to_owned(), survey })
    }
}

/// Makes a damaged data folder usable again, with all data that can still be read. The node becomes
/// a cluster of its own, since it cannot know which votes and entries it had promised to others.
/// First the folder is copied to `backup`.
///
/// # Errors
/// The disk failed, or too little can be read.
pub fn repair(path: &Path, backup: &Path) -> Result<Recovered, RecoverError> {
    let (datadir, identity) = lock(path, DataDir::open_marked)?;
    let node = identity.node.to_string();
    copy(path, backup).map_err(|cause| RecoverError::Backup { to: backup.to_owned(), cause })?;
    let hopeless = |cause| RecoverError::Hopeless { folder: path.to_owned(), cause };
    let store = open(&datadir.store(), Access::Repair).map_err(hopeless)?;
    let found = survey(&*store).map_err(hopeless)?;
    let me = found.members.iter().find(|member| Some(member.raft_id) == identity.raft_id);
    let me = Member { voter: true, ..me.ok_or(RecoverError::NoMember { node })?.clone() };
    let cluster = bootstrap::refound(&datadir, &me).map_err(NodeError::from)?;
    let write = |batch| store.write(batch, Durability::Synced);
    rechain(&*store).and_then(write).map_err(hopeless)?;
    rewrite(&*store, &me).and_then(write).map_err(hopeless)?;
    datadir.healed().map_err(NodeError::from)?;
    let survey = survey(&*store).map_err(hopeless)?;
    Ok(Recovered { cluster, backup: backup.to_owned(), survey })
}

/// Locks the data folder of a stopped node that belongs to a cluster.
fn lock(
    path: &Path,
    open: fn(&Path, &NodeName) -> Result<DataDir, DataDirError>,
) -> Result<(DataDir, Identity), RecoverError> {
    let identity = DataDir::peek(path).map_err(NodeError::from)?;
    let identity = identity.ok_or_else(|| RecoverError::NoNode(path.to_owned()))?;
    let datadir = open(path, &identity.node).map_err(NodeError::from)?;
    match identity.cluster_uuid {
        Some(_) => Ok((datadir, identity)),
        None => Err(RecoverError::NoCluster { node: identity.node.to_string() }),
    }
}

#[derive(Debug, Clone, Copy)]
enum Access {
    Read,
    Write,
    /// Opens a damaged database and keeps what can be read.
    Repair,
}

#[cfg(not(sim))]
fn open(folder: &Path, access: Access) -> Result<Box<dyn Store>, StoreError> {
    use crate::host::store::{Disk, Expected, RocksStore, WatchedStore};
    let store = match access {
        Access::Read => RocksStore::open_read_only(folder)?,
        Access::Write => RocksStore::open_expected(folder, Expected { store: true, guard: false })?,
        Access::Repair => RocksStore::repair(folder)?,
    };
    Ok(Box::new(WatchedStore::new(store, Disk::default())))
}

/// Unused in simulations: simulated disks do not outlive their simulation.
#[cfg(sim)]
fn open(_folder: &Path, _access: Access) -> Result<Box<dyn Store>, StoreError> {
    Ok(Box::new(crate::host::store::MemoryStore::default()))
}

fn store(datadir: &DataDir, cause: StoreError) -> NodeError {
    NodeError::Store { folder: datadir.store(), cause }
}

/// Copies a folder recursively and makes the copy durable. The lock file is left out.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else if entry.file_name() != datadir::LOCK_FILE {
            fs::copy(entry.path(), &target)?;
            fs::File::open(&target)?.sync_all()?;
        }
    }
    fs::File::open(to)?.sync_all()?;
    // Sync the parent folder too, so that the copy itself survives a power cut.
    fs::File::open(to.join(".."))?.sync_all()
}
