//! Adds the records in an old journal to the ledger. Begin with [`OldJournal::submit`].
//!
//! Up to version 0.3.0, a node in solo mode acknowledged records into a journal on its own disk. This
//! is the only code that knows that journal.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::admin::WatermarkKeysRequest;
use stegcluster_api::ident::counted;
use stegcluster_api::record::Record;
use stegcluster_cluster::state::{NodeState, StateChannel};
use stegcluster_cluster::store::{
    Batch, CarvedEntry, Column, Store, StoreError, WriteDurability, decode, load, try_scan,
};
use stegcluster_platform::auth::WatermarkKey;
use stegcluster_platform::datadir::STORE_DIR;
use stegcluster_platform::observe::warnings::{NodeRemedy, NodeWarning, Warnings};

use crate::rocks::carve;
use crate::service::{Service, ServiceError};

/// The key of a record in [`Column::Journal`] begins with this byte.
const RECORDS: &[u8] = b"r";
const RECORDS_END: &[u8] = b"s";
/// The entry with the watermark key that the node made, if its ledger had none.
const WATERMARK_KEY: &[u8] = b"k";
/// How many records are read, submitted and deleted together.
const BATCH_RECORDS_MAX: usize = 256;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The subject of the warning that lasts while the journal has records.
pub const WARNING: &str = "old journal";

/// A journal that has records. Cheap to clone.
#[derive(Clone)]
pub struct OldJournal {
    store: Arc<dyn Store>,
    data_dir: PathBuf,
    /// The number of records when the node started.
    records: u64,
}

/// One record of the journal, and its key in the store.
struct JournalEntry {
    key: Vec<u8>,
    record: Record,
}

impl OldJournal {
    /// Returns the journal in `store`, if it has records. Blocks on the disk.
    ///
    /// # Errors
    /// The store failed, or an entry is corrupt.
    pub fn find(store: Arc<dyn Store>, data_dir: PathBuf) -> Result<Option<Self>, StoreError> {
        let mut records = 0;
        scan(&*store, RECORDS, &mut |_| {
            records += 1;
            ControlFlow::Continue(())
        })?;
        Ok(if records == 0 { None } else { Some(Self { store, data_dir, records }) })
    }

    /// Warns of the records now. The returned future adds them to the ledger as soon as the node has
    /// a quorum, and then ends the warning.
    ///
    /// # Cancel safety
    /// Safe: a record is deleted only once the ledger has it, and a restore adds no record twice.
    pub fn submit(
        self,
        service: Service,
        state: StateChannel,
        warnings: Warnings,
    ) -> impl Future<Output = ()> {
        // A node that was removed may exit before the future runs.
        let fact = format!(
            "{} that an earlier version acknowledged in solo mode {} only in {}. This node updates \
             the ledger once it has a quorum; keep the directory until then",
            counted(self.records, "record"),
            if self.records == 1 { "is" } else { "are" },
            self.data_dir.display()
        );
        warnings.set(WARNING, NodeWarning::with_remedy(fact, NodeRemedy::RescueSoloRecords));
        self.submit_with_quorum(service, state, warnings)
    }

    async fn submit_with_quorum(self, service: Service, state: StateChannel, warnings: Warnings) {
        let mut last_cause = String::new();
        let conflicts = loop {
            state.wait_for(NodeState::has_quorum).await;
            match self.restore_all(&service).await {
                Ok(conflicts) => break conflicts,
                Err(error) if error.to_string() != last_cause => {
                    last_cause = error.to_string();
                    tracing::warn!(cause = last_cause, "cannot add the records from solo mode yet");
                }
                Err(_) => {}
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };
        if conflicts == 0 {
            warnings.clear(WARNING);
            tracing::info!("added the records from solo mode to the ledger");
            return;
        }
        let warning = format!(
            "the ledger rejects {} from solo mode, because other records have the same watermarks or \
             files. A restored backup may be forged. Keep {}",
            counted(conflicts, "record"),
            self.data_dir.display()
        );
        warnings.set(WARNING, warning);
    }

    /// Moves the key and the records to the ledger, as a restore of a backup does. Returns how many
    /// records the ledger has rejected. These stay in the journal.
    async fn restore_all(&self, service: &Service) -> Result<usize, ServiceError> {
        let store = Arc::clone(&self.store);
        let read_key = move || {
            load::<WatermarkKey>(&*store, Column::Journal, WATERMARK_KEY, "the journal's key")
        };
        if let Some(key) = service.blocking(read_key).await? {
            let keys = WatermarkKeysRequest { plain: vec![key.into()], ..Default::default() };
            service.restore_watermark_keys(&keys).await?;
        }
        let mut conflicts = 0;
        let mut from = RECORDS.to_vec();
        loop {
            let journal = self.clone();
            let entries = service.blocking(move || journal.batch(&from)).await?;
            let Some(last) = entries.last() else { return Ok(conflicts) };
            from = [last.key.as_slice(), &[0]].concat();
            let records = entries.iter().map(|entry| entry.record.clone()).collect();
            let rejected = service.restore(records).await?.conflicts;
            conflicts += rejected.len();
            let mut deletions = Batch::default();
            for entry in entries.into_iter().filter(|entry| !rejected.contains(&entry.record.id)) {
                deletions.delete(Column::Journal, entry.key);
            }
            let store = Arc::clone(&self.store);
            service.blocking(move || store.write(deletions, WriteDurability::Synced)).await?;
        }
    }

    /// Returns up to [`BATCH_RECORDS_MAX`] entries, beginning at the key `from`.
    fn batch(&self, from: &[u8]) -> Result<Vec<JournalEntry>, StoreError> {
        let mut entries = Vec::new();
        scan(&*self.store, from, &mut |entry| {
            entries.push(entry);
            if entries.len() < BATCH_RECORDS_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        Ok(entries)
    }
}

/// Visits the entries from the key `from` on. Skips test records, whose run ended long ago.
fn scan(
    store: &dyn Store,
    from: &[u8],
    visit: &mut dyn FnMut(JournalEntry) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    try_scan(store, Column::Journal, from, RECORDS_END, &mut |key, json| {
        let record: Record = decode("a journal entry", json)?;
        if record.test_run.is_some() {
            return Ok(ControlFlow::Continue(()));
        }
        Ok(visit(JournalEntry { key: key.to_vec(), record }))
    })
}

/// Copies the intact entries of the journal in the corrupt data directory `dir` to `store`. Carving
/// also finds deleted entries, which the ledger has already. Blocks on the disk.
///
/// # Errors
/// `store` could not be written. An unreadable file in `dir` is only logged.
pub fn copy_from_corrupt(dir: &Path, store: &dyn Store) -> Result<(), StoreError> {
    let mut entries = Vec::new();
    let collect =
        |it: CarvedEntry<'_>| entries.push((it.order, it.key.to_vec(), it.value.to_vec()));
    if let Err(cause) = carve_journal(dir, collect) {
        tracing::error!(%cause, "{}", keep_advice(dir));
    }
    // Of two values under one key, the later one counts.
    entries.sort();
    let mut batch = Batch::default();
    for (_, key, value) in entries {
        batch.put(Column::Journal, key, value);
    }
    store.write(batch, WriteDurability::Synced)
}

/// Returns the advice to keep the corrupt data directory `dir`, unless it certainly has no journal.
/// Blocks on the disk.
pub fn advice_for_corrupt(dir: &Path) -> Option<String> {
    let mut has_records = false;
    let carved = carve_journal(dir, |entry| has_records |= entry.key.starts_with(RECORDS));
    if has_records || carved.is_err() { Some(keep_advice(dir)) } else { None }
}

/// Returns the advice for a directory whose journal this node cannot submit.
pub fn keep_advice(dir: &Path) -> String {
    format!(
        "keep {}: it may have records that an earlier version acknowledged in solo mode, and that the \
         ledger lacks. See \"Records from solo mode\" in UPGRADE.md",
        dir.display()
    )
}

/// Visits each record and watermark key that carving finds in `dir`.
fn carve_journal(dir: &Path, mut visit: impl FnMut(CarvedEntry<'_>)) -> Result<(), StoreError> {
    let store = dir.join(STORE_DIR);
    if !store.exists() {
        return Ok(());
    }
    let carved = carve(&store, &mut |entry| {
        // `Column::Meta` has a second copy of the key.
        let is_record = entry.column == Column::Journal && entry.key.starts_with(RECORDS);
        if is_record || entry.key == WATERMARK_KEY {
            visit(entry);
        }
        Ok(())
    });
    carved.map(drop)
}

#[cfg(test)]
mod tests {
    use stegcluster_api::record::Durability;
    use stegcluster_cluster::store::{MemoryStore, Reader as _};
    use stegcluster_fixtures::records::{mark_record, record};

    use super::super::recover::{OpenMode, open};
    use super::*;
    use crate::service::testing::TestService;

    /// Writes `records` and a watermark key as version 0.3.0 did. Returns the key.
    fn write_journal(store: &dyn Store, records: &[Record]) -> WatermarkKey {
        let key = WatermarkKey::generate();
        let mut batch = Batch::default();
        batch.put_json(Column::Journal, WATERMARK_KEY, "", &key).unwrap();
        for record in records {
            let record = Record { durability: Durability::Local, ..record.clone() };
            batch.put_json(Column::Journal, format!("r{}", record.id), "", &record).unwrap();
        }
        store.write(batch, WriteDurability::Synced).unwrap();
        key
    }

    fn find(store: &Arc<MemoryStore>) -> Option<OldJournal> {
        OldJournal::find(store.clone(), "data".into()).unwrap()
    }

    /// Submits the journal of `store`, and returns the warnings that remain.
    async fn submit(store: &Arc<MemoryStore>, service: &Service) -> Vec<String> {
        let state = StateChannel::default();
        let warnings = Warnings::default();
        let submitting =
            find(store).unwrap().submit(service.clone(), state.clone(), warnings.clone());
        assert!(warnings.list()[0].contains("in solo mode are only in data"));
        state.set(NodeState::Member { has_quorum: true });
        submitting.await;
        warnings.list()
    }

    #[tokio::test]
    async fn every_record_and_the_key_reach_the_ledger_once() {
        let TestService { service, ledger, .. } = TestService::new();
        let mut records: Vec<Record> =
            (0..BATCH_RECORDS_MAX).map(|it| record(&format!("r{it}"), &it.to_string())).collect();
        records.extend([record("retried", "same"), record("taken", "ours")]);
        ledger.insert(Record { time_ms: 9, ..record("retried", "same") }).await;
        ledger.insert(record("taken", "theirs")).await;
        let test_record = Record { test_run: "run".parse().ok(), ..record("test", "test") };
        let store = Arc::new(MemoryStore::default());
        write_journal(&*store, &[test_record]);
        assert!(find(&store).is_none());

        // The second round is a node that crashed before it had deleted its entries.
        for _ in 0..2 {
            let key = write_journal(&*store, &records);
            assert_eq!(find(&store).unwrap().records, 258);
            assert_eq!(submit(&store, &service).await, [""; 0]);
            assert!(find(&store).is_none());
            assert_eq!(ledger.records().len(), records.len() + 1);
            let keys = service.keys(Default::default()).await.unwrap().keys;
            assert!(keys.iter().any(|it| it.id == key.id()));
        }
    }

    #[tokio::test]
    async fn record_that_the_ledger_rejects_stays_and_is_reported() {
        let TestService { service, ledger, .. } = TestService::new();
        ledger.insert(Record { id: "forged".parse().unwrap(), ..mark_record("m", "bob") }).await;
        let store = Arc::new(MemoryStore::default());
        write_journal(&*store, &[mark_record("m", "anna"), record("z", "z")]);
        assert!(submit(&store, &service).await[0].starts_with("the ledger rejects 1 record"));
        assert_eq!(find(&store).unwrap().records, 1);
    }

    #[test]
    fn journal_of_a_corrupt_store_is_reported_and_copied() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir.path().join(STORE_DIR), OpenMode::Create).unwrap();
        write_journal(&*store, &[]);
        assert_eq!(advice_for_corrupt(dir.path()), None);
        write_journal(&*store, &[record("a", "a")]);
        assert!(advice_for_corrupt(dir.path()).is_some());

        let copy = Arc::new(MemoryStore::default());
        copy_from_corrupt(dir.path(), &*copy).unwrap();
        assert_eq!(find(&copy).unwrap().records, 1);
        assert!(copy.get(Column::Journal, WATERMARK_KEY).unwrap().is_some());
    }
}
