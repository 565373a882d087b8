//! Rebuilds a ledger from the entries that survive in a corrupt store. Begin with
//! [`LedgerSalvage`].
//!
//! Most facts have two sources. A record is in the ledger, and in the Raft log until that is
//! purged. Its position is in its hash chain link, and follows from the order of writes. The
//! watermark keys are in the state and in its copy. The indexes are derived again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;

use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{KeyId, Record, WatermarkId};
use stegcluster_types::Digest;

use super::apply::Applier;
use super::chain::{ChainHead, parse_link};
use super::query::scan_chain;
use super::state::{LedgerState, STATE_KEY};
use super::{Command, keys};
use crate::store::{
    CarvedEntry, Column, Result, Store, StoreError, WriteDurability, decode, encode,
};

/// The number of records in one write to the new store.
const BATCH_RECORDS: usize = 1024;

/// What a salvage kept and lost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LedgerReport {
    /// The head of the new ledger.
    pub head: ChainHead,
    /// The length of the prefix that has the same hashes in the old and the new chain.
    pub unchanged_records: u64,
    /// The number of records in the old chain, as far as the surviving entries show.
    pub old_records: u64,
    /// False if the old head is lost, so that `old_records` may be too low.
    pub has_old_head: bool,
    /// One item for each lost record: its id, unless its link is lost too.
    pub lost: Vec<Option<RecordId>>,
    /// The number of watermark keys in the new ledger.
    pub keys: usize,
    /// The lost keys that surviving records refer to.
    pub lost_keys: Vec<KeyId>,
}

/// Where a copy of a record was found. The smaller source is preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CopySource {
    /// `unerased` counts the name and the title, so that an erased version comes first.
    Ledger { unerased: u8, order: u64, generation: u32 },
    /// The ledger ignores all but the first log entry for an id.
    /// It may have rejected or renamed the record of a [`Command::Restore`].
    Log { index: u64, is_restore: bool },
}

/// One copy of a record, and the place of its JSON in the spool file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RecordCopy {
    source: CopySource,
    time_ms: u64,
    offset: u64,
    bytes: usize,
}

impl RecordCopy {
    fn is_restore(&self) -> bool {
        matches!(self.source, CopySource::Log { is_restore: true, .. })
    }
}

type Links = BTreeMap<u64, (Digest, RecordId)>;

/// Collects carved entries in any order, and then writes a new ledger.
pub struct LedgerSalvage {
    /// Holds the records, which may not fit in memory.
    spool: File,
    spool_bytes: u64,
    copies: BTreeMap<RecordId, Vec<RecordCopy>>,
    /// The links of each generation, by position.
    links: BTreeMap<u32, Links>,
    /// The newest state, and its [`CarvedEntry::order`].
    state: Option<(LedgerState, u64)>,
    has_head: bool,
    /// The commands without records, by log index.
    commands: BTreeMap<u64, Command>,
    erased_recipients: BTreeSet<WatermarkId>,
    erased_titles: BTreeSet<WatermarkId>,
}

impl LedgerSalvage {
    /// Starts a salvage. `spool` is an empty temporary file.
    pub fn new(spool: File) -> Self {
        Self {
            spool,
            spool_bytes: 0,
            copies: BTreeMap::new(),
            links: BTreeMap::new(),
            state: None,
            has_head: false,
            commands: BTreeMap::new(),
            erased_recipients: BTreeSet::new(),
            erased_titles: BTreeSet::new(),
        }
    }

    /// Adds a record, a link or a state. Ignores other entries, and values that do not parse.
    ///
    /// # Errors
    /// The spool file cannot be written.
    pub fn add_entry(&mut self, entry: CarvedEntry<'_>) -> Result<()> {
        let CarvedEntry { column, key, value, order } = entry;
        if (column, key) == (Column::Meta, STATE_KEY) {
            self.has_head = true;
            self.add_state(value, order);
        }
        let Some(generation) = generation_of(entry) else { return Ok(()) };
        if key == keys::state_copy(generation) {
            self.add_state(value, order);
        } else if let Some(position) = key.strip_prefix(&keys::links(generation)[..])
            && let (Ok(position), Ok(link)) = (position.try_into(), parse_link(value))
        {
            let links = self.links.entry(generation).or_default();
            links.entry(u64::from_be_bytes(position)).or_insert(link);
        } else if let Some(record) = ledger_record(entry) {
            let unerased = record.mark.as_ref().map_or(0, |mark| {
                u8::from(mark.recipient.is_some()) + u8::from(mark.title.is_some())
            });
            self.add_record(record, value, CopySource::Ledger { unerased, order, generation })?;
        }
        Ok(())
    }

    /// Adds the command of the log entry with this index.
    ///
    /// # Errors
    /// The spool file cannot be written.
    pub fn add_command(&mut self, index: u64, command: Command) -> Result<()> {
        let is_restore = matches!(command, Command::Restore { .. });
        match command {
            Command::Put { record } | Command::Restore { record } => {
                let json = encode("a record", &record)?;
                self.add_record(record, &json, CopySource::Log { index, is_restore })?;
            }
            // The other commands are idempotent, so it is safe to apply them again.
            command => drop(self.commands.insert(index, command)),
        }
        Ok(())
    }

    fn add_state(&mut self, json: &[u8], order: u64) {
        let age = |(state, order): &(LedgerState, u64)| {
            (state.generation, state.head.records, state.watermark_keys.len(), *order)
        };
        let found = serde_json::from_slice(json).ok().map(|state| (state, order));
        self.state = self.state.take().into_iter().chain(found).max_by_key(age);
    }

    fn add_record(&mut self, record: Record, json: &[u8], source: CopySource) -> Result<()> {
        if record.test_run.is_some() {
            return Ok(());
        }
        if let Some(erasure) = record.erasure {
            self.erased_recipients.extend(erasure.recipients);
            self.erased_titles.extend(erasure.titles);
        }
        let offset = self.spool_bytes;
        let bytes = json.len();
        self.spool.write_all_at(json, offset).map_err(spool_error)?;
        self.spool_bytes += bytes as u64;
        let copy = RecordCopy { source, time_ms: record.time_ms, offset, bytes };
        self.copies.entry(record.id).or_default().push(copy);
        Ok(())
    }

    /// Writes the ledger to the empty `store`, without syncing. Keeps the order of the old chain,
    /// and appends the records that were not applied yet.
    ///
    /// # Errors
    /// Nothing of the ledger survived, or the store or the spool file failed.
    pub fn rebuild(mut self, store: &dyn Store) -> Result<LedgerReport> {
        if self.state.is_none() && self.copies.is_empty() {
            return Err(StoreError::corrupt("the ledger", "no part of it is readable"));
        }
        let links = self.select_generation();
        let mut old = self.state.take().unwrap_or_default().0;
        if old.watermark_keys.is_empty() {
            // A rotation cannot be applied again without the key that it replaced.
            for command in self.commands.values() {
                if let Command::RotateWatermarkKey { key, .. } = command
                    && !old.watermark_keys.contains(key)
                {
                    old.watermark_keys.insert(0, key.clone());
                }
            }
        }
        let old_records = links.keys().copied().fold(old.head.records, u64::max);
        let old_heads = [ChainHead::default(), old.head];
        let old_head = |records| match links.get(&records) {
            Some((hash, _)) => Some(ChainHead { records, hash: *hash }),
            None => old_heads.into_iter().find(|head| head.records == records),
        };
        let mut report =
            LedgerReport { old_records, has_old_head: self.has_head, ..LedgerReport::default() };
        let empty = LedgerState { generation: 0, head: ChainHead::default(), erasures: 0, ..old };
        let mut state = apply(store, empty, std::mem::take(&mut self.commands).into_values())?;
        let mut records = Vec::new();
        for (position, id) in (1..).zip(self.order(&links, old_records)) {
            // Only a link proves which record had this position.
            let heads = if links.contains_key(&position) {
                old_head(position - 1).zip(old_head(position))
            } else {
                None
            };
            let Some(record) = id.map_or(Ok(None), |id| self.read(id, heads))? else {
                report.lost.push(id.cloned());
                continue;
            };
            if let Some(mark) = &record.mark
                && !report.lost_keys.contains(&mark.key)
            {
                report.lost_keys.push(mark.key);
            }
            let is_unproven = !links.contains_key(&position)
                && self.copies[&record.id].iter().all(RecordCopy::is_restore);
            records.push(if is_unproven {
                Command::Restore { record }
            } else {
                Command::Put { record }
            });
            if records.len() == BATCH_RECORDS {
                state = apply(store, state, records.drain(..))?;
            }
        }
        let state = apply(store, state, records.into_iter())?;
        let state = self.repeat_restores(store, state, &report.lost)?;
        report.lost_keys.retain(|id| !state.watermark_keys.iter().any(|key| key.id() == *id));
        // Read everything back, which verifies the new chain.
        scan_chain(store, state.generation, &mut |head, _| {
            if old_head(head.records) == Some(head) {
                report.unchanged_records = head.records;
            }
            report.head = head;
            ControlFlow::Continue(())
        })?;
        Ok(LedgerReport { keys: state.watermark_keys.len(), ..report })
    }

    /// Drops the records of replaced ledgers and of unfinished imports, and sorts the other copies.
    /// Returns the links of the current generation.
    fn select_generation(&mut self) -> Links {
        let longest = self.links.iter().max_by_key(|(_, links)| links.len());
        let current = self.state.as_ref().map(|(state, _)| state.generation);
        let current = current.or(longest.map(|(generation, _)| *generation));
        self.copies.retain(|_, copies| {
            copies.retain(|copy| match copy.source {
                CopySource::Ledger { generation, .. } => current.is_none_or(|it| it == generation),
                CopySource::Log { .. } => true,
            });
            copies.sort();
            !copies.is_empty()
        });
        current.and_then(|current| self.links.remove(&current)).unwrap_or_default()
    }

    /// Returns the id at each position of the old chain, followed by the remaining ids. Records
    /// without a link fill the gaps in the order in which they were written.
    fn order<'a>(&'a self, links: &'a Links, old_records: u64) -> Vec<Option<&'a RecordId>> {
        let log_index = |id: &RecordId| {
            self.copies.get(id)?.iter().find_map(|copy| match copy.source {
                CopySource::Log { index, .. } => Some(index),
                CopySource::Ledger { .. } => None,
            })
        };
        let write_order = |id: &RecordId| match self.copies[id][0] {
            RecordCopy { source: CopySource::Ledger { order, .. }, time_ms, .. } => {
                (order, time_ms)
            }
            RecordCopy { time_ms, .. } => (u64::MAX, time_ms),
        };
        let linked: BTreeSet<_> = links.values().map(|(_, id)| id).collect();
        let mut unlinked: Vec<_> = self.copies.keys().filter(|id| !linked.contains(id)).collect();
        unlinked.sort_by_cached_key(|id| (log_index(id), write_order(id)));
        let mut unlinked = unlinked.into_iter().peekable();
        let id_at = |position| match links.range(position..).next() {
            Some((next, (_, id))) if *next == position => Some(id),
            next => {
                let end = next.and_then(|(_, (_, id))| log_index(id));
                unlinked.next_if(|id| end.is_none() || log_index(id) <= end)
            }
        };
        let mut ids: Vec<_> = (1..=old_records).map(id_at).collect();
        ids.extend(unlinked.map(Some));
        ids
    }

    /// Applies the restores in the log again. This adds the records whose id was taken.
    fn repeat_restores(
        &self,
        store: &dyn Store,
        mut state: LedgerState,
        lost: &[Option<RecordId>],
    ) -> Result<LedgerState> {
        let lost: BTreeSet<_> = lost.iter().flatten().collect();
        let kept = self.copies.iter().filter(|(id, _)| !lost.contains(id));
        let mut copies: Vec<_> = kept.flat_map(|it| it.1).filter(|it| it.is_restore()).collect();
        copies.sort();
        for batch in copies.chunks(BATCH_RECORDS) {
            let restore = |copy: &&RecordCopy| Ok(Command::Restore { record: self.load(copy)? });
            let commands = batch.iter().map(restore).collect::<Result<Vec<_>>>()?;
            state = apply(store, state, commands.into_iter())?;
        }
        Ok(state)
    }

    fn load(&self, copy: &RecordCopy) -> Result<Record> {
        let mut json = vec![0; copy.bytes];
        self.spool.read_exact_at(&mut json, copy.offset).map_err(spool_error)?;
        decode("a record", &json)
    }

    /// Returns the best copy of a record that leads from the first of `heads` to the second.
    fn read(&self, id: &RecordId, heads: Option<(ChainHead, ChainHead)>) -> Result<Option<Record>> {
        for copy in self.copies.get(id).into_iter().flatten() {
            let mut record = self.load(copy)?;
            if heads.is_some_and(|(before, after)| before.next(&record) != after) {
                continue;
            }
            // Do not rely on the erasure record: without its link, it may come before this one.
            if let Some(mark) = &mut record.mark {
                if self.erased_recipients.contains(&mark.id) {
                    mark.erase_recipient();
                }
                if self.erased_titles.contains(&mark.id) {
                    mark.erase_title();
                }
            }
            return Ok(Some(record));
        }
        Ok(None)
    }
}

/// Returns the record in `entry`, if the entry is a record of a ledger.
fn ledger_record(entry: CarvedEntry<'_>) -> Option<Record> {
    if !entry.key.starts_with(&keys::records(generation_of(entry)?)) {
        return None;
    }
    serde_json::from_slice(entry.value).ok()
}

fn generation_of(entry: CarvedEntry<'_>) -> Option<u32> {
    if entry.column != Column::Ledger {
        return None;
    }
    let prefix = entry.key.first_chunk()?;
    Some(u32::from_be_bytes(*prefix))
}

fn apply(
    store: &dyn Store,
    state: LedgerState,
    mut commands: impl Iterator<Item = Command>,
) -> Result<LedgerState> {
    let mut applier = Applier::new(store, state);
    commands.try_for_each(|command| applier.apply(command).map(drop))?;
    let (mut batch, state) = applier.finish()?;
    state.save_copy(&mut batch)?;
    store.write(batch, WriteDurability::Buffered)?;
    Ok(state)
}

fn spool_error(error: std::io::Error) -> StoreError {
    StoreError::Io(format!("a temporary file in the data directory: {error}"))
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::records::{mark_record, record};

    use super::*;
    use crate::ledger::apply::tests::apply_all;
    use crate::ledger::query::get;
    use crate::ledger::restore::tests::erasure_of;
    use crate::store::{Batch, MemoryStore, Reader as _};
    use crate::watermark_key::WatermarkKey;

    fn id(text: &str) -> RecordId {
        text.parse().unwrap()
    }

    fn put(record: Record) -> Command {
        Command::Put { record }
    }

    fn ledger(log: &[Command]) -> MemoryStore {
        let store = MemoryStore::default();
        apply_all(&store, log.to_vec());
        store
    }

    /// Salvages `log` and the entries of `stores`, except for keys that start with one of `lost`.
    fn salvage(
        stores: &[&MemoryStore],
        log: &[Command],
        lost: &[Vec<u8>],
    ) -> (LedgerReport, MemoryStore) {
        let mut salvage = LedgerSalvage::new(tempfile::tempfile().unwrap());
        for (store, column) in stores.iter().flat_map(|store| Column::ALL.map(|it| (store, it))) {
            let scanned = store.scan(column, &[], &[u8::MAX], &mut |key, value| {
                if !lost.iter().any(|lost| key.starts_with(lost)) {
                    salvage.add_entry(CarvedEntry { column, key, value, order: 0 }).unwrap();
                }
                ControlFlow::Continue(())
            });
            scanned.unwrap();
        }
        (0..).zip(log).for_each(|(index, it)| salvage.add_command(index, it.clone()).unwrap());
        let new = MemoryStore::default();
        (salvage.rebuild(&new).unwrap(), new)
    }

    #[test]
    fn head_survives_if_each_fact_has_one_source() {
        let log = ["c", "a", "d", "b"].map(|id| put(record(id, id)));
        let old = ledger(&log);
        let head = LedgerState::load(&old).unwrap().head;
        for (log, lost) in [
            (&log[..], keys::generation(0)),
            (&log, keys::links(0)),
            (&log, keys::records(0)),
            (&[], keys::link(0, 2)),
            (&[], STATE_KEY.to_vec()),
        ] {
            let (report, _) = salvage(&[&old], log, &[lost]);
            assert_eq!((report.head, report.unchanged_records, report.lost), (head, 4, vec![]));
        }
    }

    #[test]
    fn lost_records_are_reported_and_never_substituted() {
        let old = ledger(&["c", "a", "d", "b"].map(|id| put(record(id, id))));
        let lost = [keys::record(0, &id("a")), keys::record(0, &id("b")), keys::link(0, 4)];
        let (report, _) = salvage(&[&old], &[put(record("a", "an ignored retry"))], &lost);
        assert_eq!(report.lost, [Some(id("a")), None]);
        assert_eq!((report.head.records, report.unchanged_records), (2, 1));
    }

    #[test]
    fn key_survives_in_any_one_of_three_places() {
        let (key, mut copy) = (WatermarkKey::generate(), mark_record("a", "anna"));
        let key_id = key.id();
        copy.mark.as_mut().unwrap().key = key_id;
        let log = [Command::AddWatermarkKey { key }, put(copy)];
        let (old, states) = (ledger(&log), [STATE_KEY.to_vec(), keys::state_copy(0)]);
        for (log, lost) in [(&log[..], &states[..]), (&[], &states[..1]), (&[], &states[1..])] {
            let (report, _) = salvage(&[&old], log, lost);
            assert_eq!((report.keys, report.lost_keys), (1, vec![]));
        }
        assert_eq!(salvage(&[&old], &[], &states).0.lost_keys, [key_id]);
    }

    #[test]
    fn restores_and_rotations_in_the_log_keep_their_outcome() {
        let (key, anna) = (WatermarkKey::generate(), mark_record("m", "anna"));
        let forged = Record { id: id("a"), ..mark_record("m", "bob") };
        let log = [anna, forged, record("m", "renamed")].map(|record| Command::Restore { record });
        let old = ledger(&log);
        for stores in [&[&old][..], &[]] {
            assert_eq!(salvage(stores, &log, &[]).0.head, LedgerState::load(&old).unwrap().head);
        }
        let rotate = Command::RotateWatermarkKey { key, replaces: Some(KeyId(1)) };
        assert_eq!(salvage(&[&old], &[rotate], &[]).0.keys, 1);
    }

    #[test]
    fn erased_name_stays_erased() {
        let copy = Record { time_ms: 9, ..mark_record("a", "anna") };
        let erasure = erasure_of("a").erasure;
        let log = [put(copy.clone()), put(Record { erasure, ..record("e", "e") })];
        let (before, after) = (ledger(&log[..1]), ledger(&log));
        for (stores, lost) in [
            (&[&before, &after][..], vec![keys::record(0, &id("e"))]),
            (&[&after], vec![keys::record(0, &id("a")), keys::links(0)]),
        ] {
            let (_, new) = salvage(stores, &log[..1], &lost);
            assert_eq!(get(&new, 0, &id("a")).unwrap(), Some(copy.redacted()));
        }
    }

    #[test]
    fn test_records_and_other_generations_are_dropped() {
        let (old, mut batch) = (ledger(&[put(record("a", "a"))]), Batch::default());
        batch.put_json(Column::Ledger, keys::record(1, &id("b")), "", &record("b", "b")).unwrap();
        old.write(batch, WriteDurability::Synced).unwrap();
        let test = Record { test_run: Some(id("run")), ..record("t", "t") };
        let (report, new) = salvage(&[&old], &[put(test)], &[]);
        assert_eq!((report.head.records, get(&new, 0, &id("t")).unwrap()), (1, None));
    }
}
