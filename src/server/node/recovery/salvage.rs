//! Builds a new store from everything that is intact in a corrupt data directory. Begin with
//! [`salvage`].
//!
//! The node becomes a new single-node cluster, because it may have lost votes and entries.

use std::path::Path;

use stegcluster_api::ident::{ClusterUuid, FORMAT, InstanceUuid, NodeName, RaftId};
use stegcluster_cluster::bootstrap::{self, Founder};
use stegcluster_cluster::ledger::salvage::{LedgerReport, LedgerSalvage};
use stegcluster_cluster::raft::recover::RaftSalvage;
use stegcluster_cluster::replica::NodeError;
use stegcluster_cluster::store::{Disk, StoreError, WriteDurability};
use stegcluster_cluster::view::Member;
use stegcluster_config::datadir::{
    self, CorruptDir, DURABLE_SEQ_FILE, DataDir, DataDirError, IDENTITY_FILE, Identity,
    SECRET_FILE, STORE_DIR,
};
use stegcluster_platform::auth::{ClusterSecret, SecretText};
use stegcluster_platform::clock;

use super::recover::{OpenMode, RecoverError, check_owner, open, verify};
use crate::node::old_version;
use crate::rocks::carve;

/// What was salvaged from a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SalvageReport {
    pub node: NodeName,
    pub cluster: ClusterUuid,
    pub ledger: LedgerReport,
    /// False if the newest writes may be lost without a trace.
    pub has_last_write: bool,
    /// True if all copies of the generated cluster secret were corrupt, and a new one was saved.
    pub lost_secret: bool,
}

/// Copies the data directory to `backup`, replaces its store, and verifies the result. `name` is
/// used only if the identity file is lost.
///
/// # Errors
/// The directory is in use, the disk failed, the node never had a ledger, or no part of it is
/// readable.
pub fn salvage(
    path: &Path,
    backup: &Path,
    name: Option<&NodeName>,
) -> Result<SalvageReport, RecoverError> {
    if ![IDENTITY_FILE, DURABLE_SEQ_FILE].iter().any(|file| path.join(file).exists()) {
        return Err(DataDirError::NotDataDir { path: path.to_owned() }.into());
    }
    check_owner(path)?;
    old_version::refuse(path)?;
    let dir = CorruptDir::open(path)?;
    if let Some(Identity { cluster_uuid: None, node, .. }) = &dir.identity {
        return Err(RecoverError::NoLedger { node: node.to_string(), dir: path.to_owned() });
    }
    let failed = |cause: StoreError| match cause.is_corruption() {
        true => RecoverError::Unrecoverable { dir: path.to_owned(), cause },
        false => NodeError::Store { dir: path.to_owned(), cause }.into(),
    };
    datadir::copy(path, backup)
        .map_err(|cause| RecoverError::Backup { to: backup.to_owned(), cause })?;

    // Read the copy, in which unreadable sectors are zeros.
    let old_store = backup.join(STORE_DIR);
    let spool = tempfile::tempfile_in(path).map_err(|error| StoreError::Io(error.to_string()));
    let mut ledger = LedgerSalvage::new(spool.map_err(failed)?);
    let mut raft = RaftSalvage::default();
    let carved = carve(&old_store, &mut |entry| match raft.add_entry(entry) {
        Some((index, command)) => ledger.add_command(index, command),
        None => ledger.add_entry(entry),
    });
    let has_last_write = carved.map_err(failed)? && !raft.lost_unapplied_entry();
    let me = identify(path, dir.identity.as_ref(), name, raft.members())?;

    let new_store = dir.create_new_store()?;
    let build = || {
        let store = open(&new_store, OpenMode::Create)?;
        let ledger = ledger.rebuild(&*store)?;
        store.write(raft.rebuild(&*store, &me)?, WriteDurability::Synced)?;
        Ok(ledger)
    };
    let ledger = build().map_err(failed)?;

    let identity = dir.identity.clone().unwrap_or_else(|| Identity {
        format: FORMAT,
        node: me.name.clone(),
        instance: InstanceUuid(clock::uuid_v4()),
        cluster_uuid: None,
        raft_id: Some(me.raft_id),
    });
    let datadir = dir.into_data_dir(identity);
    let lost_secret = repair_secret(&datadir)?;
    // Change the cluster id first, so that the new store never runs in the old cluster.
    let cluster = bootstrap::force_new_cluster(&datadir, &me)?;
    datadir.install_new_store()?;
    drop(datadir);

    // Open the directory as a starting node does, and verify every record.
    let datadir = DataDir::open(path, &me.name)?;
    let store = crate::node::open_store(&datadir, Disk::default())?;
    verify(&*store).map_err(failed)?;
    let node = me.name;
    Ok(SalvageReport { node, cluster, ledger, has_last_write, lost_secret })
}

/// Returns this node as a voter. Each of the sources may be lost.
fn identify(
    path: &Path,
    identity: Option<&Identity>,
    name: Option<&NodeName>,
    mut members: Vec<Member>,
) -> Result<Member, RecoverError> {
    if members.is_empty()
        && let Some(config) = bootstrap::stored_config(path)
    {
        members.extend(config.founders.iter().map(Founder::to_member));
    }
    let only = if let [only] = members.as_slice() { Some(&only.name) } else { None };
    let name = identity.map(|identity| &identity.node).or(name).or(only);
    let name = name.ok_or_else(|| RecoverError::UnknownName(path.join(IDENTITY_FILE)))?;
    let old = members.iter().rfind(|member| member.name == *name);
    let raft_id = identity.and_then(|identity| identity.raft_id).or(old.map(|old| old.raft_id));
    // A node with peers corrects its addresses when it starts.
    let (http_addr, raft_addr) =
        old.map(|old| (old.http_addr.clone(), old.raft_addr.clone())).unwrap_or_default();
    let raft_id = raft_id.unwrap_or(RaftId(1));
    Ok(Member { raft_id, name: name.clone(), http_addr, raft_addr, voter: true })
}

/// Rewrites the generated secret from any intact copy. Returns true if there is none.
fn repair_secret(datadir: &DataDir) -> Result<bool, RecoverError> {
    let file = datadir.path().join(SECRET_FILE);
    // The operator may have configured or replaced the secret. If not, the starting node restores
    // a missing file.
    if !file.exists() || ClusterSecret::read_line(&file).is_ok() {
        return Ok(false);
    }
    let secret = bootstrap::stored_secret(datadir.path());
    let is_lost = secret.is_none();
    datadir.save_secret(&secret.unwrap_or_else(SecretText::generate).to_file())?;
    Ok(is_lost)
}
