//! Keeps openraft's log and vote in our store. Begin with [`LogStore`]. Writes go through
//! [`LogWriter`]. Reads come from memory; only old entries are read from the disk, on a blocking
//! thread.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, ControlFlow, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};

use super::types::{Entry, LogId, TypeConfig, Vote};
use crate::host::rt::RaftRt;
use crate::host::store::{
    Batch, Column, LogWriter, Reader, Store, StoreError, decode, load, try_scan,
};
use crate::limits::LOG_CACHE_ENTRIES_MAX;
#[cfg(sim)]
use crate::sim::mutation::{self, Bug};

pub(super) const VOTE_KEY: &[u8] = b"raft/vote";
pub(super) const COMMITTED_KEY: &[u8] = b"raft/committed";
pub(super) const PURGED_KEY: &[u8] = b"raft/purged";

/// The state of the log store in memory: reading it never waits for the disk.
#[derive(Debug, Default)]
struct Memory {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// The newest entries, and every entry that is not on the disk yet.
    recent: BTreeMap<u64, Entry>,
    /// Entries up to this index are on the disk.
    flushed: u64,
}

fn locked(memory: &Mutex<Memory>) -> MutexGuard<'_, Memory> {
    memory.lock().unwrap_or_else(PoisonError::into_inner)
}

/// This node's Raft log and vote. All clones share them.
#[derive(Clone)]
pub struct LogStore {
    rt: RaftRt,
    store: Arc<dyn Store>,
    writer: LogWriter,
    memory: Arc<Mutex<Memory>>,
}

impl LogStore {
    /// Opens the log, and checks that no entry is missing. Blocks while it reads the disk.
    ///
    /// # Errors
    /// The store failed, or its data is damaged.
    pub fn open(rt: RaftRt, store: Arc<dyn Store>, writer: LogWriter) -> Result<Self, StoreError> {
        let purged = load(&*store, Column::Meta, PURGED_KEY, "the purge position")?;
        let last = last_entry(&*store, purged)?;
        // Fill the cache now. Otherwise this node would read these entries during its election.
        let end = last.map_or(0, |last| last.index() + 1);
        let first = purged.map_or(0, |purged| purged.index() + 1);
        let first = first.max(end.saturating_sub(LOG_CACHE_ENTRIES_MAX as u64));
        let recent = read_from_disk(&*store, first, u64::MAX)?;
        let memory = Memory {
            vote: load(&*store, Column::Meta, VOTE_KEY, "the vote")?,
            committed: load(&*store, Column::Meta, COMMITTED_KEY, "the commit position")?,
            purged,
            last,
            recent: recent.into_iter().map(|entry| (entry.log_id().index(), entry)).collect(),
            flushed: last.map_or(0, |last| last.index()),
        };
        Ok(Self { rt, store, writer, memory: Arc::new(Mutex::new(memory)) })
    }

    /// Returns the term and the last log index that are on stable storage.
    pub fn durable(&self) -> (u64, u64) {
        let memory = self.memory();
        (memory.vote.map_or(0, |vote| vote.leader_id.term), memory.flushed)
    }

    /// Returns true if a current leader's `request` would replace a committed entry. Raft rules
    /// that out, unless the leader was elected with the vote of a rolled-back node.
    pub fn contradicts(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let memory = self.memory();
        let (Some(vote), Some(committed)) = (memory.vote, memory.committed) else { return false };
        let ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(Entry::log_id));
        // Log ids are ordered by term first.
        request.vote.leader_id.term >= vote.leader_id.term
            && ids.take_while(|id| id.index() <= committed.index()).any(|id| id > committed)
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        locked(&self.memory)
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

pub(super) fn read_from_disk(
    store: &dyn Reader,
    from: u64,
    to: u64,
) -> Result<Vec<Entry>, StoreError> {
    let mut entries = Vec::new();
    try_scan(store, Column::Log, &key(from), &key(to), &mut |_, json| {
        entries.push(decode("a log entry", json)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(entries)
}

/// Returns the last entry. Checks that no entry is missing between the purged entries and the last
/// one: a node that has lost entries must not take part as if it still had them.
fn last_entry(store: &dyn Reader, purged: Option<LogId>) -> Result<Option<LogId>, StoreError> {
    let mut next = purged.map(|purged| purged.index() + 1);
    let mut missing = None;
    // Skip the purged entries: a power cut may have undone their deletion, and the markers of
    // deleted entries are slow to scan.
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
            let memory = self.memory();
            let end = memory.last.map_or(0, |last| last.index() + 1).min(to);
            if from >= end {
                return Ok(Vec::new());
            }
            let held = memory.recent.first_key_value().is_some_and(|(first, _)| *first <= from);
            if held {
                return Ok(memory
                    .recent
                    .range(from..end)
                    .map(|(_, entry)| entry.clone())
                    .collect());
            }
        }
        // The older part of the range is only on the disk. The newest entries may be only in
        // memory, so they are added from there.
        let store = Arc::clone(&self.store);
        let mut entries = self.rt.blocking(move || read_from_disk(&*store, from, to)).await?;
        let memory = self.memory();
        let next = entries.last().map_or(from, |last| last.log_id().index() + 1);
        if let Some((first, _)) = memory.recent.first_key_value()
            && *first <= next
            && next < to
        {
            entries.extend(memory.recent.range(next..to).map(|(_, entry)| entry.clone()));
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.memory().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let memory = self.memory();
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let mut batch = Batch::default();
        batch.put_json(Column::Meta, VOTE_KEY, "the vote", vote)?;
        #[cfg(sim)]
        if mutation::is(Bug::CountUnsyncedEntries) {
            self.writer.write(batch, Box::new(drop)).await;
            self.memory().vote = Some(*vote);
            return Ok(());
        }
        // When this returns, openraft assumes that all entries appended before are on stable
        // storage, and acknowledges them. The vote is written after those entries, so waiting for
        // the vote also waits for them.
        self.writer.write_and_wait(batch).await?;
        self.memory().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let mut batch = Batch::default();
        batch.put_json(Column::Meta, COMMITTED_KEY, "the commit position", &committed)?;
        // This is only a hint for the next start, so it needs no fsync of its own.
        self.writer.write_lazily(batch).await?;
        self.memory().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.memory().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut batch = Batch::default();
        let mut last = None;
        {
            let mut memory = self.memory();
            for entry in entries {
                let log_id = entry.log_id();
                batch.put_json(Column::Log, key(log_id.index()), "a log entry", &entry)?;
                memory.recent.insert(log_id.index(), entry);
                last = Some(log_id);
            }
            memory.last = last.or(memory.last);
        }
        let Some(last) = last else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let memory = Arc::clone(&self.memory);
        let flushed = move |result: Result<(), StoreError>| {
            if result.is_ok() {
                let mut memory = locked(&memory);
                memory.flushed = memory.flushed.max(last.index());
                memory.forget_old();
            }
            callback.io_completed(result.map_err(io::Error::from));
        };
        self.writer.write(batch, Box::new(flushed)).await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let from = last.map_or(0, |last| last.index() + 1);
        {
            let mut memory = self.memory();
            memory.recent.split_off(&from);
            memory.last = memory.last.min(last).max(memory.purged);
        }
        let mut batch = Batch::default();
        batch.delete_range(Column::Log, key(from), key(u64::MAX));
        self.writer.write_and_wait(batch).await?;
        // Do this last: appends that were still in the queue have raised `flushed` until now.
        let mut memory = self.memory();
        memory.flushed = memory.flushed.min(from.saturating_sub(1));
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let mut batch = Batch::default();
        batch.delete_range(Column::Log, key(0), key(log_id.index() + 1));
        batch.put_json(Column::Meta, PURGED_KEY, "the purge position", &log_id)?;
        {
            let mut memory = self.memory();
            memory.recent = memory.recent.split_off(&(log_id.index() + 1));
            memory.purged = Some(log_id);
            memory.last = memory.last.max(Some(log_id));
        }
        Ok(self.writer.write_lazily(batch).await?)
    }
}

impl Memory {
    /// Keeps memory bounded, but never drops an entry that the disk does not have.
    fn forget_old(&mut self) {
        while self.recent.len() > LOG_CACHE_ENTRIES_MAX {
            match self.recent.first_entry() {
                Some(first) if *first.key() <= self.flushed => drop(first.remove()),
                _ => break,
            }
        }
    }
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use openraft::storage::RaftLogStorageExt as _;
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::host::store::MemoryStore;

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
        assert_eq!(log.memory().flushed, 4);
    }
}
