//! Turns one stopped node into a new cluster, after a permanent loss of quorum.
//! Begin with [`SurvivingNode`]. For a node that has lost its last writes, see
//! [`accept_corruption`].
//!
//! The node gets a new cluster UUID. If lost nodes come back, they belong to another cluster: they
//! cannot vote in the new one, and get no messages from it.
//!
//! The identity is written first, and Raft's state second. After a crash between the two, the node
//! belongs to the new cluster but still has the old members, so it has no quorum and can do no
//! harm. Running the recovery again completes it.

use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_cluster::bootstrap;
use stegcluster_cluster::ledger::export::export;
use stegcluster_cluster::raft::recover::{RaftSummary, inspect, rewrite};
use stegcluster_cluster::replica::NodeError;
use stegcluster_cluster::store::{Column, Disk, Store, StoreError, WatchedStore, WriteDurability};
use stegcluster_cluster::view::Member;
use stegcluster_config::datadir::{self, DataDir, DataDirError, Identity, copy};
use stegcluster_platform::step::{NodeRef, Step};

use crate::node::old_data::{self, OldDataError};
use crate::rocks::{RequiredFiles, RocksStore};

/// The locked data directory of a stopped node, and its contents.
pub struct SurvivingNode {
    datadir: DataDir,
    /// The node's name and cluster, from before the recovery.
    pub identity: Identity,
    /// The members and the log, as the node has stored them.
    pub summary: RaftSummary,
}

/// The result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The only member of the new cluster.
    pub node: NodeName,
    /// The new cluster's UUID, which differs from the old one.
    pub cluster: ClusterUuid,
    /// A copy of the directory from before the recovery.
    pub backup: PathBuf,
    /// The members and the log after the recovery.
    pub summary: RaftSummary,
}

/// Why a directory cannot be recovered.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RecoverError {
    #[error("{node} never belonged to a cluster, so it has no ledger; {} may be deleted", dir.display())]
    NoLedger { node: String, dir: PathBuf },
    #[error(
        "{node} was removed, or has not finished joining; run `recover` on another node instead"
    )]
    NotMember { node: String },
    #[error(
        "no leader has ever reached {node}, so it has no records; run `recover` on another node \
         instead"
    )]
    NeverReached { node: String },
    #[error("nothing was changed, because a node runs in {}; {}", dir.display(), Step::Stop(NodeRef::in_dir(dir)))]
    Running { dir: PathBuf },
    #[error("{node} is already a single-node cluster; start it")]
    SingleNode { node: String },
    #[error(
        "{}: the data is beyond repair ({cause}); to restore a backup, {}",
        dir.display(), Step::RestoreBackup(NodeRef::in_dir(dir))
    )]
    Unrecoverable { dir: PathBuf, cause: String },
    #[error("the directory cannot be copied to {}: {cause}; see --backup", to.display())]
    Backup { to: PathBuf, cause: io::Error },
    #[error("{} belongs to user {uid}; run this command with sudo -u '#{uid}'", dir.display())]
    OtherUser { dir: PathBuf, uid: u32 },
    #[error(
        "{0}; run `recover` on another node, or restore a backup. Only if you can do neither, try \
         --accept-corruption, with which acknowledged records may be lost"
    )]
    Corrupt(String),
    #[error(transparent)]
    OldData(OldDataError),
    #[error(transparent)]
    Node(NodeError),
}

impl<E: Into<NodeError>> From<E> for RecoverError {
    fn from(error: E) -> Self {
        let error = error.into();
        error.corruption().map_or(Self::Node(error), Self::Corrupt)
    }
}

impl SurvivingNode {
    /// Locks the directory and verifies its store. Changes nothing.
    ///
    /// # Errors
    /// A node is using the directory, it is corrupt, or there is nothing to recover in it.
    pub fn open(path: &Path) -> Result<Self, RecoverError> {
        check_owner(path)?;
        check_stopped(path)?;
        old_data::require_current(path).map_err(RecoverError::OldData)?;
        let identity = DataDir::peek(path)?;
        let identity =
            identity.ok_or_else(|| DataDirError::NotDataDir { path: path.to_owned() })?;
        let datadir = DataDir::open(path, &identity.node)?;
        check_has_ledger(&datadir)?;
        let summary = open(&datadir.store(), OpenMode::Read).and_then(|store| verify(&*store));
        let summary = summary.map_err(|cause| store_error(&datadir, cause))?;
        let survivor = Self { datadir, identity, summary };
        survivor.me()?;
        Ok(survivor)
    }

    /// Returns this node's entry in the member list.
    ///
    /// # Errors
    /// The node is not a member, has never received an entry, or is the only member.
    pub fn me(&self) -> Result<&Member, RecoverError> {
        let node = self.identity.node.to_string();
        let me = self.summary.members.iter().find(|m| Some(m.raft_id) == self.identity.raft_id);
        match me {
            None => Err(RecoverError::NotMember { node }),
            Some(_) if self.summary.members.len() == 1 => Err(RecoverError::SingleNode { node }),
            // A founder lists itself before any leader has reached it.
            Some(_) if self.summary.last_log.term == 0 => Err(RecoverError::NeverReached { node }),
            Some(me) => Ok(me),
        }
    }

    /// Copies the directory to `backup`, then makes this node the only member of a new cluster.
    ///
    /// # Errors
    /// The disk failed. If the copy is incomplete, nothing is changed.
    pub fn recover(self, backup: &Path) -> Result<RecoveryReport, RecoverError> {
        let me = self.me()?;
        make_copy(&self.datadir, backup)?;
        let store = open(&self.datadir.store(), OpenMode::Write);
        let store = store.map_err(|cause| store_error(&self.datadir, cause))?;
        make_only_member(&self.datadir, &*store, me, backup)
    }
}

/// Like [`SurvivingNode::recover`], but also for a single node, and even if the last synced writes
/// are lost. Acknowledged records may be among them. All other data must be intact.
///
/// # Errors
/// A node is using the directory, the disk failed, or the data has other corruption.
pub fn accept_corruption(path: &Path, backup: &Path) -> Result<RecoveryReport, RecoverError> {
    recover_with_loss(path, backup).map_err(|error| match error {
        RecoverError::Corrupt(cause) => RecoverError::Unrecoverable { dir: path.to_owned(), cause },
        error => error,
    })
}

fn recover_with_loss(path: &Path, backup: &Path) -> Result<RecoveryReport, RecoverError> {
    check_owner(path)?;
    if old_data::needs_backup(path) {
        return Err(RecoverError::OldData(OldDataError::NeedsBackup { dir: path.to_owned() }));
    }
    old_data::upgrade(path).map_err(RecoverError::OldData)?;
    check_stopped(path)?;
    let datadir = DataDir::open_corrupt(path)?;
    check_has_ledger(&datadir)?;
    make_copy(&datadir, backup)?;
    // Opening the store erases the evidence of the loss. So the node must not start unless all of
    // the recovery succeeds.
    DataDir::mark_corrupt(path, "a recovery has not finished")?;
    let failed = |cause| store_error(&datadir, cause);
    let store = open(&datadir.store(), OpenMode::WriteAcceptingLoss).map_err(failed)?;
    old_data::finish_upgrade(path, &*store).map_err(|error| match error {
        OldDataError::Node(error) => error.into(),
        error => RecoverError::OldData(error),
    })?;
    let members = verify(&*store).map_err(failed)?.members;
    let raft_id = datadir.identity().raft_id;
    let Some(me) = members.iter().find(|member| Some(member.raft_id) == raft_id) else {
        return Err(RecoverError::Corrupt("its list of members lacks this node".to_owned()));
    };
    let report = make_only_member(&datadir, &*store, me, backup)?;
    datadir.unmark_corrupt()?;
    Ok(report)
}

fn check_stopped(dir: &Path) -> Result<(), RecoverError> {
    match DataDir::lock_holder(dir) {
        Some(_) => Err(RecoverError::Running { dir: dir.to_owned() }),
        None => Ok(()),
    }
}

fn check_has_ledger(datadir: &DataDir) -> Result<(), RecoverError> {
    let Identity { node, cluster_uuid, .. } = datadir.identity();
    match cluster_uuid {
        Some(_) => Ok(()),
        None => Err(RecoverError::NoLedger { node: node.to_string(), dir: datadir.path().into() }),
    }
}

fn make_copy(datadir: &DataDir, to: &Path) -> Result<(), RecoverError> {
    copy(datadir.path(), to).map_err(|cause| RecoverError::Backup { to: to.to_owned(), cause })
}

/// Makes `me` the only member of a new cluster, with all entries of its log.
fn make_only_member(
    datadir: &DataDir,
    store: &dyn Store,
    me: &Member,
    backup: &Path,
) -> Result<RecoveryReport, RecoverError> {
    let me = Member { voter: true, ..me.clone() };
    let cluster = bootstrap::force_new_cluster(datadir, &me)?;
    let failed = |cause| store_error(datadir, cause);
    let batch = rewrite(store, &me).map_err(failed)?;
    store.write(batch, WriteDurability::Synced).map_err(failed)?;
    let summary = inspect(store).map_err(failed)?;
    Ok(RecoveryReport { node: me.name, cluster, backup: backup.to_owned(), summary })
}

/// Checks every entry and the hash chain, and returns Raft's state.
fn verify(store: &dyn Store) -> Result<RaftSummary, StoreError> {
    check_entries(store)?;
    export(store, &mut |_| true)?;
    inspect(store)
}

/// Reads every entry, because RocksDB finds a corrupt block only when it is read.
pub(crate) fn check_entries(store: &dyn Store) -> Result<(), StoreError> {
    for column in Column::ALL {
        store.scan(column, &[], &[u8::MAX], &mut |_, _| ControlFlow::Continue(()))?;
    }
    Ok(())
}

/// Fails if `path` belongs to another user, whose node could not read the files that we write.
fn check_owner(path: &Path) -> Result<(), RecoverError> {
    match path.join(datadir::STORE_DIR).metadata().map(|metadata| metadata.uid()) {
        Ok(uid) if uid != rustix::process::geteuid().as_raw() => {
            Err(RecoverError::OtherUser { dir: path.to_owned(), uid })
        }
        _ => Ok(()),
    }
}

#[derive(Debug, Clone, Copy)]
enum OpenMode {
    Read,
    Write,
    WriteAcceptingLoss,
}

fn open(dir: &Path, mode: OpenMode) -> Result<Box<dyn Store>, StoreError> {
    let store = match mode {
        OpenMode::Read => RocksStore::open_read_only(dir)?,
        OpenMode::Write => {
            RocksStore::open_requiring(dir, RequiredFiles { store: true, seq_file: false })?
        }
        OpenMode::WriteAcceptingLoss => RocksStore::open_accepting_loss(dir)?,
    };
    Ok(Box::new(WatchedStore::new(store, Disk::default())))
}

fn store_error(datadir: &DataDir, cause: StoreError) -> NodeError {
    NodeError::Store { dir: datadir.store(), cause }
}

#[cfg(test)]
mod tests {
    use stegcluster_api::ident::{LogPosition, RaftId, Term};

    use super::*;

    #[test]
    fn founder_that_no_leader_has_reached_is_not_recovered() {
        let member = |id| Member {
            raft_id: RaftId(id),
            name: format!("n{id}").parse().unwrap(),
            http_addr: format!("10.0.0.{id}:1"),
            raft_addr: format!("10.0.0.{id}:2"),
            voter: true,
        };
        let members: Vec<Member> = (1..=3).map(member).collect();
        let dir = tempfile::tempdir().unwrap();
        let datadir = DataDir::open(dir.path(), &members[0].name).unwrap();
        let identity = Identity { raft_id: Some(RaftId(1)), ..datadir.identity() };
        let summary = RaftSummary {
            term: Term(1),
            last_log: LogPosition::default(),
            applied: LogPosition::default(),
            members,
            records: 0,
            unapplied: 1,
        };
        let mut founder = SurvivingNode { datadir, identity, summary };
        assert!(matches!(founder.me(), Err(RecoverError::NeverReached { .. })));
        founder.summary.last_log = LogPosition { term: 1, index: 1 };
        assert_eq!(founder.me().unwrap().raft_id, RaftId(1));
    }
}
