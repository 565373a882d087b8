//! Refuses the data directories of versions 0.1.0 to 0.3.0, and those that version 0.4.0 has not
//! finished upgrading. Running them could lose records or protection.

use std::ops::ControlFlow;
use std::path::Path;

use stegcluster_api::record::Record;
use stegcluster_cluster::raft::recover::has_old_membership;
use stegcluster_cluster::store::{
    Column, Disk, Reader, StoreError, WatchedStore, decode, try_scan,
};
use stegcluster_config::datadir::{DataDir, DataDirError, STORE_DIR};
use stegcluster_config::stored::Stored;

use crate::rocks::{RocksStore, has_old_options};

/// An empty file in a store that has passed the check. It saves later starts from replaying the
/// write-ahead log twice.
const CHECKED_FILE: &str = "CHECKED";

/// Checks the `stored` files and their database, and changes nothing. Call this before locking the
/// directory. Blocks on the disk.
///
/// # Errors
/// [`DataDirError::OldVersion`]. Unreadable files are left to the code that opens the directory.
pub fn refuse(stored: &Stored) -> Result<(), DataDirError> {
    let store = stored.dir.join(STORE_DIR);
    let is_old =
        stored.is_too_old || has_old_options(&store) || has_old_entries(&store).unwrap_or(false);
    if is_old { Err(DataDirError::OldVersion { path: stored.dir.clone() }) } else { Ok(()) }
}

/// Returns true if the store of `datadir` certainly has no old entries. [`refuse`] also lets a
/// store pass that it cannot read. Call this before opening the store. Blocks on the disk.
pub fn is_current(datadir: &DataDir) -> bool {
    matches!(has_old_entries(&datadir.store()), Ok(false))
}

/// Notes that [`is_current`] was true for `datadir`. Blocks on the disk.
pub fn mark_checked(datadir: &DataDir) {
    // After a failure, the next start only repeats the check.
    let _ = std::fs::File::create_new(datadir.store().join(CHECKED_FILE));
}

fn has_old_entries(store: &Path) -> Result<bool, StoreError> {
    if !store.exists() || store.join(CHECKED_FILE).exists() {
        return Ok(false);
    }
    let store = WatchedStore::new(RocksStore::open_intact_part(store)?, Disk::default());
    Ok(has_solo_records(&store)? || has_old_membership(&store)?)
}

/// Returns true if the journal has a record. Version 0.4.0 leaves test records and a key behind
/// there.
fn has_solo_records(store: &dyn Reader) -> Result<bool, StoreError> {
    let mut is_found = false;
    try_scan(store, Column::Journal, b"r", b"s", &mut |_, json| {
        is_found = !decode::<Record>("a journal entry", json).is_ok_and(|it| it.test_run.is_some());
        Ok(if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(is_found)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use stegcluster_cluster::store::{Batch, Store as _, WriteDurability};
    use stegcluster_config::datadir::SETTINGS_FILE;
    use stegcluster_fixtures::records::record;

    use super::*;

    fn is_refused_after(change: impl FnOnce(&DataDir)) -> bool {
        let dir = tempfile::tempdir().unwrap();
        change(&DataDir::open(dir.path(), &"n1".parse().unwrap()).unwrap());
        refuse(&stegcluster_config::stored::inspect(dir.path())).is_err()
    }

    fn is_refused_with(column: Column, key: &[u8], value: &Value) -> bool {
        is_refused_after(|datadir| {
            let mut batch = Batch::default();
            batch.put_json(column, key, "", value).unwrap();
            let store = RocksStore::open(&datadir.store()).unwrap();
            let store = WatchedStore::new(store, Disk::default());
            store.write(batch, WriteDurability::Synced).unwrap();
        })
    }

    #[test]
    fn unreadable_store_is_neither_refused_nor_current() {
        assert!(!is_refused_after(|datadir| {
            assert!(is_current(datadir));
            std::fs::create_dir(datadir.store()).unwrap();
            assert!(!is_current(datadir));
        }));
    }

    #[test]
    fn protection_in_an_old_form_is_refused() {
        assert!(is_refused_after(|it| it.save(SETTINGS_FILE, &json!({"id": "n1"})).unwrap()));
        for file in ["requires-certificates", "requires-secret-file", "requires-tokens"] {
            assert!(is_refused_after(|it| std::fs::write(it.path().join(file), "").unwrap()));
        }
    }

    #[test]
    fn journal_is_refused_unless_it_has_only_test_records() {
        let real = record("a", "a");
        let test = Record { test_run: "run".parse().ok(), ..real.clone() };
        assert!(is_refused_with(Column::Journal, b"ra", &json!(real)));
        assert!(!is_refused_with(Column::Journal, b"ra", &json!(test)));
    }

    #[test]
    fn unapplied_old_membership_change_is_refused() {
        for (command, is_refused) in [
            (json!({"op": "assign", "name": "n4", "min_id": 4}), true),
            (json!({"op": "retire", "raft_id": 3}), true),
            (json!({"op": "end_test_run", "run": "a"}), false),
        ] {
            let entry =
                json!({"log_id": {"leader_id": 1, "index": 0}, "payload": {"Normal": command}});
            assert_eq!(is_refused_with(Column::Log, &[0; 8], &entry), is_refused, "{entry}");
        }
    }
}
