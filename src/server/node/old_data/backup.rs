//! Saves the ledger of a data directory from before 0.4.0 as a backup.
//!
//! The work happens in a copy of the directory. As in `recover`, the whole log is applied, because
//! the leader may have acknowledged entries that this node did not know to be committed.

use std::error::Error;
use std::io::{BufReader, Seek as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::apply::Applier;
use stegcluster_cluster::ledger::backup::{self, BackupError, BackupHeader, BackupInput};
use stegcluster_cluster::ledger::index::Indexer;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::ledger::state::LedgerState;
use stegcluster_cluster::ledger::{Command, Outcome, RestoreStatus};
use stegcluster_cluster::store::{Disk, Store, StoreError, WatchedStore, WriteDurability};
use stegcluster_config::datadir::{self, STORE_DIR};
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_platform::clock;
use stegcluster_platform::draft::{Draft, Existing, PRIVATE_MODE};

use super::entries;
use crate::rocks::{RequiredFiles, RocksStore};

/// The name of the backup in the data directory.
pub(super) const FILE: &str = "ledger-before-0.4.0.jsonl";

/// Writes [`FILE`] into the locked directory `dir`, and returns its header. `work` is the path for
/// the copy, which the caller deletes.
pub(super) fn convert(dir: &Path, work: &Path) -> Result<BackupHeader, Box<dyn Error>> {
    datadir::copy(dir, work)?;
    let required = RequiredFiles { store: true, seq_file: false };
    let store = RocksStore::open_requiring(&work.join(STORE_DIR), required)?;
    let ledger = complete_ledger(Arc::new(WatchedStore::new(store, Disk::default())))?;

    let draft = Draft::beside(&dir.join(FILE), PRIVATE_MODE)?;
    let mut file = draft.file();
    let input = BackupInput {
        secret: Some(ClusterSecret::public()),
        template: Record::blank(clock::uuid_v7().into(), "upgrade".parse()?, clock::unix_ms()),
        indexer: Indexer::default(),
    };
    let mut written = Ok(());
    ledger.backup(input, &mut |chunk| {
        written = file.write_all(&chunk);
        written.is_ok()
    })?;
    written?;
    file.rewind()?;
    let summary = backup::read::<BackupError>(&mut BufReader::new(file), &mut |_, _| Ok(()))?;
    draft.publish(&dir.join(FILE), Existing::Replace)?;
    Ok(summary.header)
}

/// Adds the rest of the log, and then the journal, to the ledger in `store`.
fn complete_ledger(store: Arc<dyn Store>) -> Result<Ledger, StoreError> {
    store.write(entries::without_membership(&*store)?, WriteDurability::Buffered)?;
    apply(&*store, entries::unapplied_commands(&*store)?)?;
    let ledger = Ledger::new(Arc::clone(&store));
    let mut journal = entries::journal(&*store)?;
    ledger.replace_retried(&mut journal)?;
    let key = entries::journal_key(&*store)?.map(|key| Command::AddWatermarkKey { key });
    let records = journal.into_iter().map(|record| Command::Restore { record });
    apply(&*store, key.into_iter().chain(records))?;
    Ok(ledger)
}

fn apply(store: &dyn Store, commands: impl IntoIterator<Item = Command>) -> Result<(), StoreError> {
    let mut applier = Applier::new(store, LedgerState::load(store)?);
    for command in commands {
        if let Outcome::Restored { id, status: RestoreStatus::Conflict } = applier.apply(command)? {
            tracing::warn!(%id, "the backup lacks a record, because it has another one of that copy");
        }
    }
    store.write(applier.finish()?.0, WriteDurability::Buffered)
}
