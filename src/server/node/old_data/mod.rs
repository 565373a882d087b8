//! Opens the data directories of earlier versions. No other module knows their formats. Begin with
//! [`upgrade`].
//!
//! - A directory of 0.4.0 or later is upgraded in place, in the [`Action`]s that it needs. A copy of
//!   it stays until the node works.
//! - A directory of 0.1.0 to 0.3.0 becomes a backup (`backup`), because its membership and its
//!   protection have other forms. Its own files stay as they are.
//!
//! Each action is atomic, and [`plan`] derives the remaining ones from the files. So the next start
//! finishes an upgrade that was killed. `entries` has the old forms of what is in the database.

mod backup;
mod entries;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::{Value, json};
use stegcluster_api::advice::{NodeRef, Step};
use stegcluster_api::ident::{FORMAT, counted};
use stegcluster_cluster::ledger::backup::BackupHeader;
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::store::{Disk, Store as _, StoreError, WatchedStore, WriteDurability};
use stegcluster_config::datadir::{
    self, BOOTSTRAP_FILE, DURABLE_SEQ_FILE, DataDir, DataDirError, IDENTITY_FILE, Identity,
    SECRET_FILE, SETTINGS_COPY_FILE, SETTINGS_FILE, STORE_DIR, load_json, save_json,
};

use crate::rocks::{RequiredFiles, RocksStore};

/// An empty file in a store that this version has created or upgraded. It saves later starts from
/// reading the log.
const UPGRADED_FILE: &str = "UPGRADED";
/// An empty file by which 0.5.0 to 0.7.0 noted that a store is not from before 0.4.0.
const CHECKED_FILE: &str = "CHECKED";
/// The copy of the data directory from before its upgrade. It is inside, because the data directory
/// may be a mount point.
const KEPT_COPY: &str = "kept-during-upgrade";
/// The copy of the data directory from which its backup is made.
const WORK_COPY: &str = "making-backup";
/// The first format with a membership table.
const FORMAT_WITH_TABLE: u32 = 4;
/// The empty files by which version 0.3.0 recorded a node's protection.
const PROTECTION_FILES: [&str; 3] =
    ["requires-certificates", "requires-secret-file", "requires-tokens"];

/// Why a node cannot run with an old data directory.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum OldDataError {
    #[error(
        "data directory {} is from version 0.3.0 or older, so its ledger must move to a new cluster. \
         Its {} and {} are now in the backup {}. Copy that file to a private place outside the \
         directory. If the cluster had other nodes, do the same there, and restore their backups \
         too: each may have records that the others lack. To restore the copy, {}",
        dir.display(), counted(*records, "record"), counted(*keys, "watermark key"),
        backup.display(), Step::RestoreBackup(NodeRef::in_dir(dir))
    )]
    BecameBackup { dir: PathBuf, backup: PathBuf, records: u64, keys: usize },
    #[error(
        "data directory {} is from version 0.3.0 or older, and its ledger cannot be saved as a \
         backup: {cause}. Its data is unchanged. Check that the disk has room for two more copies \
         of it, or use the directory of another node",
        dir.display()
    )]
    NoBackup { dir: PathBuf, cause: String },
    #[error(
        "data directory {} is from an earlier version, and cannot be upgraded: {cause}. Nothing is \
         lost. Check that the disk has room for a copy of it, and start the node again",
        dir.display()
    )]
    NotUpgraded { dir: PathBuf, cause: String },
    #[error(
        "data directory {} is from an earlier version; nothing was changed. Start its node once \
         with this version, which needs no quorum to upgrade the directory. Then stop the node, and \
         repeat this command",
        dir.display()
    )]
    NeedsUpgrade { dir: PathBuf },
    #[error(transparent)]
    Lock(#[from] DataDirError),
}

/// What a data directory needs before this version can use it.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    InPlace(Vec<Action>),
    Backup,
}

/// One atomic step of an upgrade in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    KeepCopy,
    /// See [`bootstrap_with_unused_secret`].
    EraseUnusedSecret,
    RewriteEntries,
    RaiseFormat,
    MarkCurrent,
}

/// Makes the data directory `dir` one of this version. Locks it meanwhile, so call this before the
/// node does. Blocks on the disk.
///
/// # Errors
/// See [`OldDataError`]. Missing and corrupt files are left to the code that opens the directory.
pub fn upgrade(dir: &Path) -> Result<(), OldDataError> {
    if !has_unread_store(dir) && plan(dir) == Plan::InPlace(Vec::new()) {
        return Ok(());
    }
    let _lock = datadir::lock(dir)?;
    let owned = dir.to_owned();
    match plan(dir) {
        Plan::InPlace(actions) => {
            let result = actions.into_iter().try_for_each(|action| action.run(dir));
            result
                .map_err(|cause| OldDataError::NotUpgraded { dir: owned, cause: cause.to_string() })
        }
        Plan::Backup => Err(match convert_to_backup(dir) {
            Ok(header) => OldDataError::BecameBackup {
                backup: dir.join(backup::FILE),
                dir: owned,
                records: header.state.head.records,
                keys: header.key_ids.len(),
            },
            Err(cause) => OldDataError::NoBackup { dir: owned, cause: cause.to_string() },
        }),
    }
}

fn convert_to_backup(dir: &Path) -> Result<BackupHeader, Box<dyn Error>> {
    let work = dir.join(WORK_COPY);
    delete_copy(&work)?;
    let header = backup::convert(dir, &work);
    delete_copy(&work)?;
    header
}

/// Fails if [`upgrade`] would change the data in `dir`. Changes nothing. Blocks on the disk.
pub fn require_current(dir: &Path) -> Result<(), OldDataError> {
    match plan(dir) {
        Plan::InPlace(actions) if actions.iter().all(|it| *it == Action::MarkCurrent) => Ok(()),
        Plan::InPlace(_) | Plan::Backup => Err(OldDataError::NeedsUpgrade { dir: dir.to_owned() }),
    }
}

/// Notes that the store in `dir` has no old entries. Blocks on the disk.
pub(super) fn mark_current(dir: &Path) {
    // After a failure, the next start only reads the log again.
    let _ = fs::File::create(dir.join(STORE_DIR).join(UPGRADED_FILE));
}

/// Returns true for the copy that [`delete_copy_later`] deletes.
pub(super) fn is_kept_copy(dir: &Path) -> bool {
    dir.ends_with(KEPT_COPY)
}

/// Deletes the copy from before the upgrade, once the node is part of a cluster that commits. An
/// erasure could not reach the names in it. Cancel-safe.
pub(super) async fn delete_copy_later(replica: Replica) {
    if replica.views.subscribe().wait_for(|view| view.is_committing()).await.is_err() {
        return;
    }
    let copy = replica.config.data_dir.join(KEPT_COPY);
    let dir = copy.display().to_string();
    if let Err(cause) = replica.rt.blocking(move || delete_copy(&copy)).await {
        tracing::warn!(dir, %cause, "cannot delete the copy from before the upgrade; delete it");
    }
}

/// Deletes `copy`, and what a killed process has left of it. The copy never remains in part under
/// its own name.
fn delete_copy(copy: &Path) -> io::Result<()> {
    let unfinished = copy.with_added_extension(datadir::UNFINISHED);
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }
    if copy.exists() {
        fs::rename(copy, &unfinished)?;
        fs::remove_dir_all(&unfinished)?;
    }
    Ok(())
}

/// Returns true if `dir` has a node's files, in a format that this version may know.
fn has_supported_node(dir: &Path) -> bool {
    match DataDir::peek(dir) {
        Ok(Some(_)) | Err(DataDirError::Corrupt { .. }) => true,
        Ok(None) => dir.join(DURABLE_SEQ_FILE).exists(),
        Err(_) => false,
    }
}

/// Returns true if `dir` has a store that may have old entries.
fn has_unread_store(dir: &Path) -> bool {
    let store = dir.join(STORE_DIR);
    store.exists() && !store.join(UPGRADED_FILE).exists() && has_supported_node(dir)
}

/// Returns what `dir` still needs. Changes nothing.
fn plan(dir: &Path) -> Plan {
    if has_supported_node(dir) && has_files_before_0_4_0(dir) {
        return Plan::Backup;
    }
    let store = if has_unread_store(dir) { read_store(dir).ok() } else { None };
    if store == Some(StoreAge::Before0_4_0) {
        return Plan::Backup;
    }
    let mut actions = Vec::new();
    // This must come before any action that marks the store.
    if has_unread_store(dir) && bootstrap_with_unused_secret(dir).is_some() {
        actions.push(Action::EraseUnusedSecret);
    }
    if store == Some(StoreAge::HasOldEntries) {
        actions.push(Action::RewriteEntries);
    }
    if identity_in_older_format(dir).is_some() {
        actions.push(Action::RaiseFormat);
    }
    if !actions.is_empty() && !dir.join(KEPT_COPY).exists() {
        actions.insert(0, Action::KeepCopy);
    }
    if store == Some(StoreAge::Current) {
        actions.push(Action::MarkCurrent);
    }
    Plan::InPlace(actions)
}

impl Action {
    fn run(self, dir: &Path) -> Result<(), Box<dyn Error>> {
        match self {
            Self::KeepCopy => {
                let copy = dir.join(KEPT_COPY);
                delete_copy(&copy)?;
                datadir::copy(dir, &copy)?;
                tracing::info!(
                    copy = %copy.display(),
                    "upgrading the data directory; its copy stays until the cluster works"
                );
            }
            Self::RewriteEntries => match rewrite_entries(dir) {
                Ok(()) => mark_current(dir),
                // The node finds that too, and repairs its data from its peers.
                Err(error) if error.is_corruption() => {}
                Err(error) => return Err(error.into()),
            },
            Self::EraseUnusedSecret => {
                if let Some(mut bootstrap) = bootstrap_with_unused_secret(dir) {
                    let mut chosen = bootstrap["chosen"].take();
                    chosen["secret"] = json!("");
                    save_json(dir, BOOTSTRAP_FILE, &json!({"chosen": chosen}))?;
                }
            }
            Self::RaiseFormat => {
                if let Some(old) = identity_in_older_format(dir) {
                    save_json(dir, IDENTITY_FILE, &Identity { format: FORMAT, ..old })?;
                }
            }
            Self::MarkCurrent => mark_current(dir),
        }
        Ok(())
    }
}

/// Returns the identity, if it has an older format.
fn identity_in_older_format(dir: &Path) -> Option<Identity> {
    DataDir::peek(dir).ok().flatten().filter(|identity| identity.format < FORMAT)
}

fn read_json(dir: &Path, file: &str) -> Option<Value> {
    load_json(&dir.join(file)).ok().flatten()
}

fn read_settings(dir: &Path) -> Option<Value> {
    read_json(dir, SETTINGS_FILE).or_else(|| read_json(dir, SETTINGS_COPY_FILE))
}

/// Returns `bootstrap.json`, if it has a secret that the cluster has never used. Up to 0.5.0, nodes
/// with certificates ignored that secret, and a founder whose certificate was revoked still has it.
fn bootstrap_with_unused_secret(dir: &Path) -> Option<Value> {
    let bootstrap = read_json(dir, BOOTSTRAP_FILE)?;
    // 0.6.0 and 0.7.0 noted here that the secret was in use.
    let is_old = bootstrap["uses_secret"] != true;
    let has_secret = bootstrap["chosen"]["secret"].as_str().is_some_and(|it| !it.is_empty());
    if !is_old || !has_secret || dir.join(SECRET_FILE).exists() {
        return None;
    }
    let settings = read_settings(dir).unwrap_or_default();
    let protections = settings["restrictions"]["protections"].as_array();
    // Without the saved protections, the node may have had certificates.
    let has_certificates = protections
        .map_or(dir.join(SETTINGS_FILE).exists(), |all| all.contains(&json!("certificates")));
    has_certificates.then_some(bootstrap)
}

fn has_files_before_0_4_0(dir: &Path) -> bool {
    identity_in_older_format(dir).is_some_and(|identity| identity.format < FORMAT_WITH_TABLE)
        || read_settings(dir).is_some_and(|settings| settings["restrictions"].is_null())
        || PROTECTION_FILES.iter().any(|file| dir.join(file).exists())
        || has_old_options(&dir.join(STORE_DIR))
}

/// Returns true if a version before 0.4.0 was the last to write to the store in `dir`. RocksDB
/// saves its options at each start, and those versions did not partition their filters.
fn has_old_options(dir: &Path) -> bool {
    let files = dir.read_dir().into_iter().flatten().flatten().filter_map(|entry| {
        let number: u64 = entry.file_name().to_str()?.strip_prefix("OPTIONS-")?.parse().ok()?;
        Some((number, entry.path()))
    });
    let newest = files.max().and_then(|(_, path)| fs::read_to_string(path).ok());
    // One match belongs to RocksDB's default column, which we do not use.
    newest.is_some_and(|options| options.matches(" partition_filters=false").count() > 1)
}

/// What the entries of a store need.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StoreAge {
    /// Version 0.4.0 has run here, but has not finished its own upgrade.
    Before0_4_0,
    HasOldEntries,
    Current,
}

fn read_store(dir: &Path) -> Result<StoreAge, StoreError> {
    let path = dir.join(STORE_DIR);
    let store = WatchedStore::new(RocksStore::open_intact_part(&path)?, Disk::default());
    if !path.join(CHECKED_FILE).exists()
        && (!entries::journal(&store)?.is_empty() || entries::has_old_membership(&store)?)
    {
        return Ok(StoreAge::Before0_4_0);
    }
    let is_current = entries::rewritten(&store)?.is_empty();
    Ok(if is_current { StoreAge::Current } else { StoreAge::HasOldEntries })
}

fn rewrite_entries(dir: &Path) -> Result<(), StoreError> {
    let required = RequiredFiles { store: true, seq_file: true };
    let store = RocksStore::open_requiring(&dir.join(STORE_DIR), required)?;
    let store = WatchedStore::new(store, Disk::default());
    store.write(entries::rewritten(&store)?, WriteDurability::Synced)
}
