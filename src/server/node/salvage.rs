//! Builds a new store from everything that is intact in a corrupt data directory. Begin with
//! [`salvage`].
//!
//! The node becomes a new single-node cluster, because it may have lost votes and entries.

use std::collections::BTreeMap;
use std::path::Path;

use stegcluster_api::ident::{ClusterUuid, InstanceUuid, NodeName, RaftId};
use stegcluster_api::record::Record;
use stegcluster_cluster::bootstrap::{self, Founder};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::ledger::salvage::{LedgerReport, LedgerSalvage, ledger_record};
use stegcluster_cluster::raft::recover::RaftSalvage;
use stegcluster_cluster::replica::NodeError;
use stegcluster_cluster::solo;
use stegcluster_cluster::store::{
    Batch, Column, Disk, MemoryStore, Store, StoreError, WriteDurability,
};
use stegcluster_cluster::view::Member;
use stegcluster_platform::auth::{ClusterSecret, SecretText};
use stegcluster_platform::clock;
use stegcluster_platform::datadir::{
    self, CorruptDir, DURABLE_SEQ_FILE, DataDir, DataDirError, IDENTITY_FILE, Identity,
    SECRET_FILE, STORE_DIR,
};

use super::recover::{OpenMode, RecoverError, check_owner, open, verify};
use crate::rocks::carve;

/// The result of [`salvage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SalvageOutcome {
    /// The node is the only member of a new cluster.
    Ledger(SalvageReport),
    /// The node was never a member, so it had only a solo journal.
    Journal { records: u64, has_key: bool },
}

/// What was salvaged from a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SalvageReport {
    pub node: NodeName,
    pub cluster: ClusterUuid,
    pub ledger: LedgerReport,
    /// False if the newest writes may be lost without a trace.
    pub has_last_write: bool,
    /// The number of salvaged solo-mode records. `None` if the node had no peers and no journal.
    pub journal_records: Option<u64>,
    /// True if all copies of the generated cluster secret were corrupt, and a new one was saved.
    pub lost_secret: bool,
}

/// Copies the data directory to `backup`, replaces its store, and verifies the result. `name` is
/// used only if the identity file is lost.
///
/// # Errors
/// The directory is in use, the disk failed, or no part of the ledger is readable.
pub fn salvage(
    path: &Path,
    backup: &Path,
    name: Option<&NodeName>,
) -> Result<SalvageOutcome, RecoverError> {
    if ![IDENTITY_FILE, DURABLE_SEQ_FILE].iter().any(|file| path.join(file).exists()) {
        return Err(DataDirError::NotDataDir { path: path.to_owned() }.into());
    }
    check_owner(path)?;
    let dir = CorruptDir::open(path)?;
    let failed = |cause: StoreError| match cause.is_corruption() {
        true => RecoverError::Unrecoverable { dir: path.to_owned(), cause },
        false => NodeError::Store { dir: path.to_owned(), cause }.into(),
    };
    datadir::copy(path, backup)
        .map_err(|cause| RecoverError::Backup { to: backup.to_owned(), cause })?;

    // Read the copy, in which unreadable sectors are zeros.
    let old_store = backup.join(STORE_DIR);
    if let Some(identity @ Identity { cluster_uuid: None, .. }) = dir.identity.clone() {
        let outcome = rebuild_journal(&old_store, &dir.create_new_store()?).map_err(failed)?;
        let datadir = dir.into_data_dir(identity);
        datadir.install_new_store()?;
        super::open_store(&datadir, Disk::default())?;
        return Ok(outcome);
    }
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
        let (journal_records, _) = solo::salvage(&carve_journal(&old_store)?, &*store)?;
        Ok((ledger, journal_records, Ledger::new(store.into()).version()?))
    };
    let (ledger, journal_records, format) = build().map_err(failed)?;

    let identity = dir.identity.clone().unwrap_or_else(|| Identity {
        format,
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
    let store = super::open_store(&datadir, Disk::default())?;
    verify(&*store).map_err(failed)?;
    let journal_records = Some(journal_records).filter(|it| *it > 0 || raft.members().len() > 1);
    let node = me.name;
    let report =
        SalvageReport { node, cluster, ledger, has_last_write, journal_records, lost_secret };
    Ok(SalvageOutcome::Ledger(report))
}

/// Creates a store in `new` with only the intact journal entries of `old`.
fn rebuild_journal(old: &Path, new: &Path) -> Result<SalvageOutcome, StoreError> {
    let store = open(new, OpenMode::Create)?;
    let (records, _) = solo::salvage(&carve_journal(old)?, &*store)?;
    let has_key = store.get(Column::Journal, solo::WATERMARK_KEY)?.is_some();
    Ok(SalvageOutcome::Journal { records, has_key })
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
    let only = members.first().filter(|_| members.len() == 1).map(|only| &only.name);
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

/// Returns the intact journal entries of the corrupt store in `dir`, without the drained records.
pub(super) fn carve_journal(dir: &Path) -> Result<MemoryStore, StoreError> {
    let mut entries = Vec::new();
    carve(dir, &mut |entry| {
        if entry.column == Column::Journal || entry.key == solo::WATERMARK_KEY {
            entries.push((entry.order, entry.key.to_vec(), entry.value.to_vec()));
        }
        Ok(())
    })?;
    entries.sort();
    let mut batch = Batch::default();
    let mut records = BTreeMap::new();
    for (_, key, value) in entries {
        match serde_json::from_slice::<Record>(&value) {
            Ok(record) if record.test_run.is_some() => continue,
            Ok(record) => drop(records.insert(record.id.clone(), (record.redacted(), key.clone()))),
            Err(_) => {}
        }
        batch.put(Column::Journal, key, value);
    }
    // Carving also finds deleted entries. A record was drained if the ledger has it.
    if !records.is_empty() {
        carve(dir, &mut |entry| {
            if let Some(applied) = ledger_record(entry)
                && let Some((record, key)) = records.get(&applied.id)
                && *record == applied.redacted()
            {
                batch.delete(Column::Journal, key.clone());
            }
            Ok(())
        })?;
    }
    let journal = MemoryStore::default();
    journal.write(batch, WriteDurability::Buffered)?;
    Ok(journal)
}

#[cfg(test)]
mod tests {
    use stegcluster_cluster::ledger::Command;
    use stegcluster_cluster::ledger::apply::Applier;
    use stegcluster_cluster::ledger::state::LedgerState;
    use stegcluster_cluster::store::Reader as _;
    use stegcluster_fixtures::records::record;
    use stegcluster_platform::auth::WatermarkKey;

    use super::*;

    #[test]
    fn journal_keeps_its_key_and_drops_drained_records() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, journal) = (temp.path().join(STORE_DIR), MemoryStore::default());
        let (key, mut batch) = (WatermarkKey::generate(), Batch::default());
        batch.put_json(Column::Journal, solo::WATERMARK_KEY, "", &key).unwrap();
        for id in ["a", "b"] {
            batch.put_json(Column::Journal, format!("r{id}"), "", &record(id, id)).unwrap();
        }
        journal.write(batch, WriteDurability::Synced).unwrap();
        let store = open(&dir, OpenMode::Create).unwrap();
        solo::salvage(&journal, &*store).unwrap().1.unwrap();
        let mut applier = Applier::new(&*store, LedgerState::load(&*store).unwrap());
        applier.apply(Command::Put { record: record("a", "a") }).unwrap();
        store.write(applier.finish().unwrap().0, WriteDurability::Synced).unwrap();
        drop(store);

        let mut files = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
        let wal = files.find(|path| path.extension().is_some_and(|it| it == "log")).unwrap();
        let (mut bytes, key) = (std::fs::read(&wal).unwrap(), String::from(key));
        let at = bytes.windows(key.len()).rposition(|it| it == key.as_bytes()).unwrap();
        bytes[at] ^= 1;
        std::fs::write(wal, bytes).unwrap();
        let carved = carve_journal(&dir).unwrap();
        let has = |key| carved.get(Column::Journal, key).unwrap().is_some();
        assert_eq!([solo::WATERMARK_KEY, b"ra", b"rb"].map(has), [true, false, true]);
    }
}
