//! Implements openraft's log storage. Writes go through [`LogWriter`]. Recent entries are cached;
//! older ones are read from disk on a blocking thread.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, ControlFlow, RangeBounds};
use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use stegcluster_api::limits::LOG_CACHE_ENTRIES_MAX;
use stegcluster_platform::rt::RaftRt;
#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};

use super::state_machine::AppliedState;
use super::types::{Entry, LogId, TypeConfig, Vote};
use crate::store::{Batch, Column, LogWriter, Reader, Store, StoreError, decode, load, try_scan};

pub(super) const VOTE_KEY: &[u8] = b"raft/vote";
pub(super) const COMMITTED_KEY: &[u8] = b"raft/committed";
pub(super) const PURGED_KEY: &[u8] = b"raft/purged";

/// The log's metadata and recent entries, cached in memory.
#[derive(Debug, Default)]
struct LogCache {
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// The value of `committed` that was last written.
    committed_written: Option<LogId>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// The newest entries, and every entry that is not on the disk yet.
    recent: BTreeMap<u64, Entry>,
    /// Entries up to this index are on the disk.
    flushed: u64,
}

/// This node's Raft log and vote. All clones share them.
#[derive(Clone)]
pub struct LogStore {
    rt: RaftRt,
    store: Arc<dyn Store>,
    writer: LogWriter,
    cache: Arc<Mutex<LogCache>>,
}

/// What a node has on stable storage.
pub struct DurableState {
    /// The term of its vote.
    pub term: u64,
    /// The index of its last log entry.
    pub flushed: u64,
}

impl LogStore {
    /// Opens the log, and checks that no entry is missing. Blocks while it reads the disk.
    pub fn open(rt: RaftRt, store: Arc<dyn Store>, writer: LogWriter) -> Result<Self, StoreError> {
        let purged = load(&*store, Column::Meta, PURGED_KEY, "the purge position")?;
        let last = last_entry(&*store, purged)?;
        // Preload the newest entries, so that disk reads do not slow down a later election.
        let end = last.map_or(0, |last| last.index() + 1);
        let first = purged.map_or(0, |purged| purged.index() + 1);
        let first = first.max(end.saturating_sub(LOG_CACHE_ENTRIES_MAX as u64));
        let recent = read_range(&*store, first, u64::MAX)?;
        let committed_written = load(&*store, Column::Meta, COMMITTED_KEY, "the commit position")?;
        let cache = LogCache {
            vote: load(&*store, Column::Meta, VOTE_KEY, "the vote")?,
            committed: AppliedState::load(&*store)?.applied.max(committed_written),
            committed_written,
            purged,
            last,
            recent: recent.into_iter().map(|entry| (entry.log_id().index(), entry)).collect(),
            flushed: last.map_or(0, |last| last.index()),
        };
        Ok(Self { rt, store, writer, cache: Arc::new(Mutex::new(cache)) })
    }

    /// Stores `entry` durably, if this node has never had an entry or a snapshot. Raft must not be
    /// running yet.
    pub(super) async fn append_if_new(&self, entry: Entry) -> Result<(), StoreError> {
        let LogCache { last: None, committed: None, .. } = *self.cache.lock() else {
            return Ok(());
        };
        let log_id = entry.log_id();
        let mut batch = Batch::default();
        batch.put_json(Column::Log, key(log_id.index()), "a log entry", &entry)?;
        self.writer.write_and_wait(batch).await?;
        let mut cache = self.cache.lock();
        cache.recent.insert(log_id.index(), entry);
        cache.last = Some(log_id);
        cache.flushed = log_id.index();
        Ok(())
    }

    /// Returns the term and the last log index that are on stable storage.
    pub fn durable(&self) -> DurableState {
        let cache = self.cache.lock();
        DurableState {
            term: cache.vote.map_or(0, |vote| vote.leader_id.term),
            flushed: cache.flushed,
        }
    }

    /// Returns true if `request` comes from a current leader and would replace a committed entry.
    /// This can happen only if a voter lost data, for example because its disk was restored from an
    /// old copy.
    pub fn overwrites_committed(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let cache = self.cache.lock();
        let Some(vote) = cache.vote else { return false };
        let Some(committed) = cache.committed else { return false };
        let ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(Entry::log_id));
        // Log ids are ordered by term first.
        request.vote.leader_id.term >= vote.leader_id.term
            && ids.take_while(|id| id.index() <= committed.index()).any(|id| id > committed)
    }

    /// Returns the id of the entry at `index`, if that entry is cached.
    pub fn cached_id(&self, index: u64) -> Option<LogId> {
        self.cache.lock().recent.get(&index).map(Entry::log_id)
    }

    /// Returns the ids of up to `count` of the newest entries, oldest first.
    pub fn newest_ids(&self, count: usize) -> Vec<LogId> {
        let mut ids: Vec<LogId> =
            self.cache.lock().recent.values().rev().take(count).map(Entry::log_id).collect();
        ids.reverse();
        ids
    }

    /// Returns up to `count_max` entries after `prev`, from the log of the leader of `term`.
    /// Returns `None` if this is not that log, or if `prev` is not among its cached entries.
    pub fn entries_after(&self, prev: LogId, term: u64, count_max: usize) -> Option<Vec<Entry>> {
        let cache = self.cache.lock();
        let mut entries = cache.recent.range(prev.index()..).map(|(_, entry)| entry);
        let has_prev = entries.next()?.log_id() == prev;
        let is_leaders_log = cache.last?.committed_leader_id().term == term;
        if !has_prev || !is_leaders_log {
            return None;
        }
        Some(entries.take(count_max).cloned().collect())
    }
}

pub(super) fn key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// Returns the first index of `range`, and the index after its last one.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(index) => index + 1,
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

pub(super) fn read_range(store: &dyn Reader, from: u64, to: u64) -> Result<Vec<Entry>, StoreError> {
    let mut entries = Vec::new();
    try_scan(store, Column::Log, &key(from), &key(to), &mut |_, json| {
        entries.push(decode("a log entry", json)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(entries)
}

/// Returns the last log id. Fails if the log has a gap after the purged prefix: a node that has
/// lost entries must not participate in Raft.
fn last_entry(store: &dyn Reader, purged: Option<LogId>) -> Result<Option<LogId>, StoreError> {
    let mut next = purged.map(|purged| purged.index() + 1);
    let mut missing = None;
    // Skip the purged range: a power loss may have undone its deletion, and tombstones are slow to
    // scan.
    store.scan(Column::Log, &key(next.unwrap_or(0)), &key(u64::MAX), &mut |found, _| {
        let index = <[u8; 8]>::try_from(found).map_or(u64::MAX, u64::from_be_bytes);
        let expected = *next.get_or_insert(index);
        if index > expected {
            missing = Some(expected);
            return ControlFlow::Break(());
        }
        next = Some(index + 1);
        ControlFlow::Continue(())
    })?;
    if let Some(index) = missing {
        return Err(StoreError::corrupt("the Raft log", format!("entry {index} is missing")));
    }
    let Some(last) = next.and_then(|next| next.checked_sub(1)) else { return Ok(purged) };
    let last: Option<Entry> = load(store, Column::Log, &key(last), "a log entry")?;
    Ok(last.map(|last| last.log_id()).max(purged))
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (from, to) = bounds(&range);
        {
            let cache = self.cache.lock();
            let end = cache.last.map_or(0, |last| last.index() + 1).min(to);
            if from >= end {
                return Ok(Vec::new());
            }
            let is_cached = cache.recent.first_key_value().is_some_and(|(first, _)| *first <= from);
            if is_cached {
                return Ok(cache.recent.range(from..end).map(|(_, entry)| entry.clone()).collect());
            }
        }
        // Read the older entries from disk, then add the unflushed ones from the cache.
        let store = Arc::clone(&self.store);
        let mut entries = self.rt.blocking(move || read_range(&*store, from, to)).await?;
        let cache = self.cache.lock();
        let next = entries.last().map_or(from, |last| last.log_id().index() + 1);
        if let Some((first, _)) = cache.recent.first_key_value()
            && *first <= next
            && next < to
        {
            entries.extend(cache.recent.range(next..to).map(|(_, entry)| entry.clone()));
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.cache.lock().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let cache = self.cache.lock();
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let mut batch = Batch::default();
        batch.put_json(Column::Meta, VOTE_KEY, "the vote", vote)?;
        #[cfg(feature = "simulation")]
        if mutation::is_active(Bug::CountUnsyncedEntries) {
            self.writer.write(batch, Box::new(drop)).await;
            self.cache.lock().vote = Some(*vote);
            return Ok(());
        }
        // When this returns, openraft assumes that all entries appended before are on stable
        // storage, and acknowledges them. The vote is written after those entries, so waiting for
        // the vote also waits for them.
        self.writer.write_and_wait(batch).await?;
        self.cache.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // This is only a hint for the next start, and the applied position is nearly as new. So it
        // is written with the next entries, which saves waking the writer's thread.
        self.cache.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.cache.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut batch = Batch::default();
        let mut last = None;
        {
            let mut cache = self.cache.lock();
            for entry in entries {
                let log_id = entry.log_id();
                batch.put_json(Column::Log, key(log_id.index()), "a log entry", &entry)?;
                cache.recent.insert(log_id.index(), entry);
                last = Some(log_id);
            }
            cache.last = last.or(cache.last);
            if last.is_some() && cache.committed != cache.committed_written {
                cache.committed_written = cache.committed;
                batch.put_json(
                    Column::Meta,
                    COMMITTED_KEY,
                    "the commit position",
                    &cache.committed,
                )?;
            }
        }
        let Some(last) = last else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let cache = Arc::clone(&self.cache);
        let flushed = move |result: Result<(), StoreError>| {
            if result.is_ok() {
                let mut cache = cache.lock();
                cache.flushed = cache.flushed.max(last.index());
                cache.evict();
            }
            callback.io_completed(result.map_err(io::Error::from));
        };
        self.writer.write(batch, Box::new(flushed)).await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let from = last.map_or(0, |last| last.index() + 1);
        {
            let mut cache = self.cache.lock();
            cache.recent.split_off(&from);
            cache.last = cache.last.min(last).max(cache.purged);
        }
        let mut batch = Batch::default();
        batch.delete_range(Column::Log, key(from), key(u64::MAX));
        self.writer.write_and_wait(batch).await?;
        // Lower `flushed` last, because queued appends raise it until the write above completes.
        let mut cache = self.cache.lock();
        cache.flushed = cache.flushed.min(from.saturating_sub(1));
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let mut batch = Batch::default();
        batch.delete_range(Column::Log, key(0), key(log_id.index() + 1));
        batch.put_json(Column::Meta, PURGED_KEY, "the purge position", &log_id)?;
        {
            let mut cache = self.cache.lock();
            cache.recent = cache.recent.split_off(&(log_id.index() + 1));
            cache.purged = Some(log_id);
            cache.last = cache.last.max(Some(log_id));
        }
        Ok(self.writer.write_buffered(batch).await?)
    }
}

impl LogCache {
    /// Evicts the oldest entries above the cache limit, but never an unflushed one.
    fn evict(&mut self) {
        while self.recent.len() > LOG_CACHE_ENTRIES_MAX {
            match self.recent.first_entry() {
                Some(first) if *first.key() <= self.flushed => drop(first.remove()),
                _ => break,
            }
        }
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use openraft::storage::RaftLogStorageExt as _;
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::store::MemoryStore;

    fn id(index: u64) -> LogId {
        let leader = openraft::impls::leader_id_std::LeaderId::new(1, 1);
        LogId::new(leader.to_committed(), index)
    }

    #[tokio::test]
    async fn truncated_entries_do_not_count_as_flushed() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let writer = LogWriter::start(Arc::clone(&store), Arc::default()).unwrap();
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let mut log = LogStore::open(rt, store, writer.clone()).unwrap();
        // Keep the writer busy, so that the append is still queued when the truncation begins.
        let (release, released) = std::sync::mpsc::sync_channel::<()>(1);
        let busy = move |_| assert!(released.recv().is_err(), "nothing is sent");
        writer.write(Batch::default(), Box::new(busy)).await;
        let mut appending = log.clone();
        let entries: Vec<Entry> = (1..=9).map(|index| Entry::new_blank(id(index))).collect();
        let (appended, truncated, ()) = tokio::join!(
            appending.blocking_append(entries),
            log.truncate_after(Some(id(4))),
            async { drop(release) },
        );
        appended.unwrap();
        truncated.unwrap();
        assert_eq!(log.cache.lock().flushed, 4);
    }
}
