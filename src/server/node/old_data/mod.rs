//! Opens the data directories of earlier versions. Begin with [`upgrade`].
//!
//! - A directory of 0.4.0 or later is upgraded in place, in the actions that it needs. A copy of
//!   it stays until the node works.
//! - A directory of 0.1.0 to 0.3.0 becomes a backup (`backup`), because its membership and its
//!   protection have other forms. Its own files stay as they are.
//!
//! Each action is atomic, and `plan` derives the remaining ones from the files. So the next start
//! finishes an upgrade that was killed. `entries` has the old forms of what is in the database.
//!
//! Four other places know something of old directories:
//!
//! - `packaging/debian/postinst` names the directory of 0.4.0, which a node would not find.
//! - `PeerHistory::NotSaved` in the crate `config` asks for the peers that 0.4.0 did not save. No
//!   upgrade can do without them, and a member that has lost its settings needs them too.
//! - `config::saved` has defaults for the fields that old settings lack, because the settings are
//!   resolved before this module runs.
//! - `uses_secret` in `bootstrap.json` tells this module that a founder's secret is in use.

mod backup;
mod entries;
mod error;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::{fs, io};

use serde_json::{Value, json};
use stegcluster_api::ident::FORMAT;
use stegcluster_cluster::replica::{NodeError, Replica};
use stegcluster_cluster::store::{Disk, Store, StoreError, WatchedStore, WriteDurability};
use stegcluster_config::datadir::{
    self, BOOTSTRAP_FILE, DURABLE_SEQ_FILE, DataDir, DataDirError, IDENTITY_FILE, Identity,
    SECRET_FILE, SETTINGS_COPY_FILE, SETTINGS_FILE, STORE_DIR, load_json, save_json,
};

pub use self::error::{Cause, Conversion, OldDataError};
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
    if !has_unread_store(dir) && plan(dir)? == Plan::InPlace(Vec::new()) {
        return Ok(());
    }
    let _lock = datadir::lock(dir).map_err(NodeError::from)?;
    let owned = dir.to_owned();
    match plan(dir)? {
        Plan::InPlace(actions) => {
            let result = actions.into_iter().try_for_each(|action| action.run(dir));
            result.map_err(|cause| OldDataError::NotUpgraded { dir: owned, cause })
        }
        Plan::Backup => Err(match convert_to_backup(dir) {
            Ok(saved) => OldDataError::BecameBackup { dir: owned, saved: Box::new(saved) },
            Err(cause) => OldDataError::NoBackup { dir: owned, cause },
        }),
    }
}

/// Returns true if [`upgrade`] would turn `dir` into a backup. Changes nothing. Blocks on the disk.
pub fn needs_backup(dir: &Path) -> bool {
    matches!(plan(dir), Ok(Plan::Backup))
}

/// Gives today's form to the entries of `store`, which is that of `dir` and was opened with a loss.
/// [`upgrade`] has to skip such a store. Blocks on the disk.
pub(super) fn finish_upgrade(dir: &Path, store: &dyn Store) -> Result<(), OldDataError> {
    let failed = |cause| store_error(dir, cause);
    match age(dir, store).map_err(failed)? {
        StoreAge::Before0_4_0 => return Err(OldDataError::NeedsBackup { dir: dir.to_owned() }),
        StoreAge::HasOldEntries => rewrite_entries(store).map_err(failed)?,
        StoreAge::Current => {}
    }
    mark_current(dir);
    Ok(())
}

fn store_error(dir: &Path, cause: StoreError) -> NodeError {
    match cause {
        StoreError::Full(_) => NodeError::from_store(dir, &cause),
        cause => NodeError::Store { dir: dir.join(STORE_DIR), cause },
    }
}

fn convert_to_backup(dir: &Path) -> Result<Conversion, Cause> {
    let work = dir.join(WORK_COPY);
    delete_copy(&work)?;
    let saved = backup::convert(dir, &work);
    delete_copy(&work)?;
    saved
}

/// Fails if [`upgrade`] would change the data in `dir`. Changes nothing. Blocks on the disk.
pub fn require_current(dir: &Path) -> Result<(), OldDataError> {
    match plan(dir)? {
        Plan::InPlace(actions) if actions.iter().all(|it| *it == Action::MarkCurrent) => Ok(()),
        Plan::InPlace(_) => Err(OldDataError::NeedsUpgrade { dir: dir.to_owned() }),
        Plan::Backup => Err(OldDataError::NeedsBackup { dir: dir.to_owned() }),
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
///
/// # Errors
/// The store cannot be read now, so it is unknown what it needs.
fn plan(dir: &Path) -> Result<Plan, NodeError> {
    if has_supported_node(dir) && has_files_before_0_4_0(dir) {
        return Ok(Plan::Backup);
    }
    let store = match has_unread_store(dir).then(|| read_store(dir)).transpose() {
        Ok(age) => age,
        // The node repairs such a store from its peers, or `recover` calls `finish_upgrade`.
        Err(cause) if cause.is_corruption() => None,
        Err(cause) => return Err(store_error(dir, cause)),
    };
    if store == Some(StoreAge::Before0_4_0) {
        return Ok(Plan::Backup);
    }
    let mut actions = Vec::new();
    if has_supported_node(dir) && has_unused_secret(dir) {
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
    Ok(Plan::InPlace(actions))
}

impl Action {
    fn run(self, dir: &Path) -> Result<(), Cause> {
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
            Self::RewriteEntries => match open_for_writing(dir).and_then(|it| rewrite_entries(&it))
            {
                Ok(()) => mark_current(dir),
                // As in `plan`. The store stays unmarked.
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

/// Returns true if `dir` has a secret that the node must not use, and that [`upgrade`] erases.
pub(super) fn has_unused_secret(dir: &Path) -> bool {
    bootstrap_with_unused_secret(dir).is_some()
}

/// Returns `bootstrap.json`, if it has a secret that the cluster has never used. Up to 0.5.0, nodes
/// with certificates ignored that secret, and a founder whose certificate was revoked still has it.
fn bootstrap_with_unused_secret(dir: &Path) -> Option<Value> {
    let bootstrap = read_json(dir, BOOTSTRAP_FILE)?;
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
    let store = RocksStore::open_intact_part(&dir.join(STORE_DIR))?;
    age(dir, &WatchedStore::new(store, Disk::default()))
}

fn age(dir: &Path, store: &dyn Store) -> Result<StoreAge, StoreError> {
    let is_checked =
        [CHECKED_FILE, UPGRADED_FILE].iter().any(|it| dir.join(STORE_DIR).join(it).exists());
    if !is_checked && (!entries::journal(store)?.is_empty() || entries::has_old_membership(store)?)
    {
        return Ok(StoreAge::Before0_4_0);
    }
    let is_current = entries::rewritten(store)?.is_empty();
    Ok(if is_current { StoreAge::Current } else { StoreAge::HasOldEntries })
}

fn open_for_writing(dir: &Path) -> Result<WatchedStore<RocksStore>, StoreError> {
    let required = RequiredFiles { store: true, seq_file: true };
    let store = RocksStore::open_requiring(&dir.join(STORE_DIR), required)?;
    Ok(WatchedStore::new(store, Disk::default()))
}

fn rewrite_entries(store: &dyn Store) -> Result<(), StoreError> {
    store.write(entries::rewritten(store)?, WriteDurability::Synced)
}
