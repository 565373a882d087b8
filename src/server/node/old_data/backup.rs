//! Saves the ledger of a data directory from before 0.4.0 as a backup.
//!
//! The work happens in a copy of the directory. As in `recover`, the whole log is applied, because
//! the leader may have acknowledged entries that this node did not know to be committed.

use std::io::{self, BufReader, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::apply::Applier;
use stegcluster_cluster::ledger::backup::{self, BackupError, BackupInput};
use stegcluster_cluster::ledger::index::Indexer;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::ledger::state::LedgerState;
use stegcluster_cluster::ledger::{Command, Outcome, RestoreStatus};
use stegcluster_cluster::store::{Disk, Store, StoreError, WatchedStore, WriteDurability};
use stegcluster_config::datadir::{self, STORE_DIR};
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_platform::clock;
use stegcluster_platform::draft::{self, Draft, Existing, PRIVATE_MODE};

use super::entries;
use super::error::{Cause, Conversion};
use crate::rocks::{RequiredFiles, RocksStore};

/// The name of the backup in the data directory.
pub(super) const FILE: &str = "ledger-before-0.4.0.jsonl";
/// The name of the file with the journal's records whose copy has another record in the backup. It
/// has one record in each line.
pub(super) const CONFLICTS_FILE: &str = "conflicts-before-0.4.0.jsonl";

/// Writes [`FILE`] into the locked directory `dir`, and [`CONFLICTS_FILE`] if it is needed. `work`
/// is the path for the copy, which the caller deletes.
pub(super) fn convert(dir: &Path, work: &Path) -> Result<Conversion, Cause> {
    datadir::copy(dir, work)?;
    let required = RequiredFiles { store: true, seq_file: false };
    let store = RocksStore::open_requiring(&work.join(STORE_DIR), required)?;
    let (ledger, conflicts) = complete_ledger(Arc::new(WatchedStore::new(store, Disk::default())))?;
    let conflicts = save_conflicts(dir, &conflicts)?;

    let draft = Draft::beside(&dir.join(FILE), PRIVATE_MODE)?;
    let mut file = draft.file();
    let node = "upgrade".parse().expect("this is a valid name");
    let input = BackupInput {
        has_references: false,
        secret: Some(ClusterSecret::public()),
        template: Record::blank(clock::uuid_v7().into(), node, clock::unix_ms()),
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
    Ok(Conversion {
        backup: dir.join(FILE),
        records: summary.header.state.head.records,
        keys: summary.header.key_ids.len(),
        conflicts,
    })
}

/// Writes [`CONFLICTS_FILE`], unless there are no `records`. Returns its path and their number.
fn save_conflicts(dir: &Path, records: &[Record]) -> io::Result<Option<(PathBuf, usize)>> {
    if records.is_empty() {
        return Ok(None);
    }
    let mut lines = Vec::new();
    for record in records {
        serde_json::to_writer(&mut lines, record)?;
        lines.push(b'\n');
    }
    let file = dir.join(CONFLICTS_FILE);
    draft::write(&file, PRIVATE_MODE, &lines, Existing::Replace)?;
    Ok(Some((file, records.len())))
}

/// Adds the rest of the log, and then the journal, to the ledger in `store`. Also returns the
/// journal's records that the ledger has rejected.
fn complete_ledger(store: Arc<dyn Store>) -> Result<(Ledger, Vec<Record>), StoreError> {
    store.write(entries::without_membership(&*store)?, WriteDurability::Buffered)?;
    apply(&*store, entries::unapplied_commands(&*store)?)?;
    let ledger = Ledger::new(Arc::clone(&store));
    let mut journal = entries::journal(&*store)?;
    ledger.replace_retried(&mut journal)?;
    let key = entries::journal_key(&*store)?.map(|key| Command::AddWatermarkKey { key });
    apply(&*store, key)?;
    let restores = journal.iter().cloned().map(|record| Command::Restore { record });
    let outcomes = apply(&*store, restores)?;
    let conflicts = journal.into_iter().zip(outcomes).filter(|(_, outcome)| {
        matches!(outcome, Outcome::Restored { status: RestoreStatus::Conflict, .. })
    });
    Ok((ledger, conflicts.map(|(record, _)| record).collect()))
}

fn apply(
    store: &dyn Store,
    commands: impl IntoIterator<Item = Command>,
) -> Result<Vec<Outcome>, StoreError> {
    let mut applier = Applier::new(store, LedgerState::load(store)?);
    let outcomes = commands.into_iter().map(|it| applier.apply(it)).collect::<Result<_, _>>()?;
    store.write(applier.finish()?.0, WriteDurability::Buffered)?;
    Ok(outcomes)
}
