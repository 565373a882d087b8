//! Writes the Raft log and the journal to disk, in a thread of its own. All writes that arrive
//! during one fsync share the next one (group commit). Each caller is told when its write is on
//! stable storage. Begin with [`LogWriter`].

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::{Batch, Column, Durability, Store, StoreError};
use crate::clock;
use crate::host::rt::{start_thread, take_next};
use crate::limits::LOG_WRITER_QUEUE_MAX;
use crate::observe::metrics::Metrics;
#[cfg(sim)]
use crate::sim::mutation::{self, Bug};

/// Called from the writer's thread when a write is durable, or failed.
pub type Done = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// A write, or several that share one fsync.
#[derive(Default)]
struct Job {
    batch: Batch,
    /// Needs an fsync.
    synced: bool,
    done: Vec<Done>,
    /// How many writes joined this one.
    others: usize,
    /// The writer must stop after this job.
    last: bool,
}

/// The maximum number of writes that share one fsync. The rest wait for the next one.
const GROUP_MAX: usize = 512;

/// Written when there is nothing else to write, to check that the disk still works.
const CANARY_KEY: &[u8] = b"raft/canary";

/// Shows whether the disk still completes writes. A stuck disk can only be noticed by a write that
/// does not end.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    /// When the current write began; `None` if there is none.
    writing_since: Option<clock::Instant>,
    /// When the last write with an fsync ended, even if it failed.
    synced_at: Option<clock::Instant>,
}

/// Sends writes to the writer's thread, which makes them in the same order. Cheap to clone.
#[derive(Clone)]
pub struct LogWriter {
    // When the queue is full, senders wait. So Raft accepts no more work than the disk can do.
    jobs: mpsc::Sender<Job>,
    progress: Arc<Mutex<Progress>>,
}

/// The state of the writer's thread.
struct Writer {
    store: Arc<dyn Store>,
    metrics: Arc<Metrics>,
    progress: Arc<Mutex<Progress>>,
    /// The error of a failed write for which a caller was waiting. After such an error, nothing
    /// more is written, because the log would have a gap.
    failed: Option<StoreError>,
    /// Dropped last: [`LogWriter::close`] waits for it.
    receiver: mpsc::Receiver<Job>,
}

/// A reserved slot in the writer's queue. See [`LogWriter::place`].
pub struct Place(mpsc::OwnedPermit<Job>);

impl Place {
    /// Queues a durable write, and calls `done` with its result. Never waits.
    pub fn write(self, batch: Batch, done: Done) {
        self.0.send(Job { batch, synced: true, done: vec![done], ..Job::default() });
    }
}

impl LogWriter {
    /// Starts the thread. It ends when the last clone is dropped and everything is written.
    ///
    /// # Errors
    /// The operating system could not start a thread.
    pub fn start(store: Arc<dyn Store>, metrics: Arc<Metrics>) -> std::io::Result<Self> {
        let (jobs, receiver) = mpsc::channel(LOG_WRITER_QUEUE_MAX);
        let progress = Arc::<Mutex<Progress>>::default();
        let own_progress = Arc::clone(&progress);
        let mut writer = Writer { store, metrics, progress: own_progress, failed: None, receiver };
        start_thread("raft-log", move || {
            while let Some(first) = take_next(&mut writer.receiver) {
                let group = writer.gather(first);
                let last = group.last;
                writer.write(group);
                if last {
                    return;
                }
            }
        })?;
        Ok(Self { jobs, progress })
    }

    fn progress(&self) -> Progress {
        *self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when the current write began, or `None` if there is none.
    pub fn writing_since(&self) -> Option<clock::Instant> {
        self.progress().writing_since
    }

    /// Queues a durable write of a few bytes if nothing was written for `interval`, so that a stuck
    /// disk is noticed. Never waits.
    pub fn try_disk(&self, interval: Duration) {
        let Progress { writing_since, synced_at } = self.progress();
        if writing_since.is_none() && synced_at.is_none_or(|at| at.elapsed() >= interval) {
            let mut batch = Batch::default();
            batch.put(Column::Meta, CANARY_KEY, []);
            // An error means that the queue is full or the writer has stopped. Both are fine here.
            let _ = self.jobs.try_send(Job { batch, synced: true, ..Job::default() });
        }
    }

    /// Finishes the queued writes, and then stops the writer. Call this before the process exits:
    /// it would crash if the thread still used the database.
    ///
    /// # Cancel safety
    /// Once the request is in the queue, the writer stops even if this future is dropped.
    pub async fn close(&self) {
        // An error means that the writer has stopped.
        let _ = self.jobs.send(Job { last: true, ..Job::default() }).await;
        self.jobs.closed().await;
    }

    /// Waits for a free slot in the queue and reserves it. The caller can then queue a write
    /// without waiting, for example while it holds a lock.
    ///
    /// # Errors
    /// The writer has stopped.
    pub async fn place(&self) -> Result<Place, StoreError> {
        self.jobs.clone().reserve_owned().await.map(Place).map_err(|_| stopped())
    }

    /// Queues a durable write, and calls `done` with its result.
    pub async fn write(&self, batch: Batch, done: Done) {
        match self.place().await {
            Ok(place) => place.write(batch, done),
            Err(error) => done(Err(error)),
        }
    }

    /// Queues a durable write and waits for its end.
    ///
    /// # Errors
    /// The disk failed, or the writer has stopped.
    ///
    /// # Cancel safety
    /// Once the write is in the queue, it is made even if this future is dropped.
    pub async fn write_and_wait(&self, batch: Batch) -> Result<(), StoreError> {
        let (sender, ended) = oneshot::channel();
        let done = move |result| {
            // An error means that nobody waits for the result any more.
            let _ = sender.send(result);
        };
        self.write(batch, Box::new(done)).await;
        ended.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Queues a write without an fsync of its own. It becomes durable with the next durable write.
    ///
    /// # Errors
    /// The writer has stopped.
    pub async fn write_lazily(&self, batch: Batch) -> Result<(), StoreError> {
        self.jobs.send(Job { batch, ..Job::default() }).await.map_err(|_| stopped())
    }
}

fn stopped() -> StoreError {
    StoreError::Io("the log writer has stopped".into())
}

impl Writer {
    /// Adds the other writes that are in the queue now to `group`.
    fn gather(&mut self, mut group: Job) -> Job {
        while !group.last && group.others + 1 < GROUP_MAX {
            let Ok(job) = self.receiver.try_recv() else { break };
            group.batch.extend(job.batch);
            group.synced |= job.synced;
            group.done.extend(job.done);
            group.others += 1;
            group.last = job.last;
        }
        group
    }

    fn write(&mut self, group: Job) {
        let Job { batch, synced, done, others, .. } = group;
        if batch.is_empty() && done.is_empty() {
            return;
        }
        let acknowledge = |result: &Result<(), StoreError>, done: Vec<Done>| {
            done.into_iter().for_each(|done| done(result.clone()));
        };
        let started = clock::now();
        self.note(|progress| progress.writing_since = Some(started));
        let is_awaited = !done.is_empty();
        #[cfg(sim)]
        let done = if mutation::is(Bug::AcknowledgeBeforeFsync) {
            acknowledge(&Ok(()), done);
            Vec::new()
        } else {
            done
        };
        let durability = if synced { Durability::Synced } else { Durability::Buffered };
        let result = match &self.failed {
            Some(error) => Err(error.clone()),
            None => self.store.write(batch, durability),
        };
        self.note(|progress| {
            progress.writing_since = None;
            if synced {
                progress.synced_at = Some(clock::now());
            }
        });
        if synced {
            self.metrics.raft_fsync_seconds.observe(started.elapsed().as_secs_f64());
            self.metrics.raft_group_commit_writes.observe((others + 1) as f64);
        }
        if let Err(error) = &result {
            tracing::error!(cause = %error, "the Raft log and the journal cannot be written");
            // A write for which nobody waits contains no log entry, so losing it leaves no gap in
            // the log.
            if is_awaited {
                self.failed = Some(error.clone());
            }
        }
        acknowledge(&result, done);
    }

    fn note(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.progress.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use super::*;
    use crate::host::store::{MemoryStore, Reader};

    #[tokio::test]
    async fn a_closed_writer_has_written_all_and_writes_no_more() {
        let store = Arc::new(MemoryStore::default());
        let writer =
            LogWriter::start(Arc::clone(&store) as Arc<dyn Store>, Arc::default()).unwrap();
        let mut batch = Batch::default();
        batch.put(Column::Meta, *b"before", []);
        writer.write_lazily(batch).await.unwrap();
        writer.close().await;
        assert!(store.get(Column::Meta, b"before").unwrap().is_some());
        assert_eq!(Arc::strong_count(&store), 1, "the thread let the store go");
        let mut batch = Batch::default();
        batch.put(Column::Meta, *b"after", []);
        assert!(writer.write_and_wait(batch).await.is_err());
        writer.try_disk(Duration::ZERO);
        writer.close().await;
        assert_eq!(store.get(Column::Meta, b"after").unwrap(), None);
    }

    #[tokio::test]
    async fn writes_are_durable_and_in_order_when_acknowledged() {
        let store = Arc::new(MemoryStore::default());
        let writer =
            LogWriter::start(Arc::clone(&store) as Arc<dyn Store>, Arc::default()).unwrap();
        let (sender, mut ended) = mpsc::channel(200);
        for value in 0..100_u8 {
            let mut batch = Batch::default();
            batch.put(Column::Meta, *b"last", [value]);
            batch.put(Column::Log, [value], []);
            let sender = sender.clone();
            let done = move |result| sender.try_send((value, result)).unwrap();
            writer.write(batch, Box::new(done)).await;
        }
        for value in 0..100 {
            let (ended, result) = ended.recv().await.unwrap();
            result.unwrap();
            assert_eq!(ended, value);
        }
        store.crash();
        assert_eq!(store.get(Column::Meta, b"last").unwrap(), Some(vec![99]));
        assert!(store.get(Column::Log, &[50]).unwrap().is_some());
    }
}
