//! Writes the Raft log on a dedicated thread. All writes that arrive during one
//! fsync share the next (group commit). A callback reports when a write is durable.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::limits::LOG_WRITER_QUEUE_MAX;
use stegcluster_platform::clock;
use stegcluster_platform::rt::{recv_blocking, start_thread};

use crate::observe::metrics::Metrics;

#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};
use tokio::sync::{mpsc, oneshot};

use super::{Batch, Column, Result, Store, StoreError, WriteDurability};

/// Called from the writer's thread when a write is durable, or failed.
pub type WriteCallback = Box<dyn FnOnce(Result<()>) + Send>;

/// A write, or several that share one fsync.
#[derive(Default)]
struct WriteJob {
    batch: Batch,
    /// Needs an fsync.
    synced: bool,
    callbacks: Vec<WriteCallback>,
    /// Number of other writes that were merged into this job.
    merged: usize,
    /// The writer must stop after this job.
    stop: bool,
}

/// The maximum number of writes that share one fsync. The rest wait for the next one.
const GROUP_MAX: usize = 512;
/// `status` shows a percentile of this many fsyncs.
const RECENT_SYNCS_MAX: usize = 100;

/// Written when there is nothing else to write, to check that the disk still works.
const CANARY_KEY: &[u8] = b"raft/canary";

/// Write timestamps, used to detect a stuck disk.
#[derive(Debug, Clone, Copy, Default)]
struct WriteProgress {
    /// When the current write started; `None` if there is none.
    writing_since: Option<clock::Instant>,
    /// When the last write with an fsync ended, even if it failed.
    synced_at: Option<clock::Instant>,
}

/// A handle to the writer thread, which executes writes in order. Cheap to clone.
#[derive(Clone)]
pub struct LogWriter {
    // The bounded queue applies backpressure to Raft.
    jobs: mpsc::Sender<WriteJob>,
    progress: Arc<Mutex<WriteProgress>>,
}

struct WriterThread {
    store: Arc<dyn Store>,
    metrics: Arc<Metrics>,
    progress: Arc<Mutex<WriteProgress>>,
    /// Set when a write with a callback fails. All later writes then fail too, so that the Raft log
    /// cannot have a gap.
    failed: Option<StoreError>,
    /// The durations of the last [`RECENT_SYNCS_MAX`] fsyncs.
    recent_syncs: VecDeque<Duration>,
    /// Dropped last: [`LogWriter::close`] waits for it.
    receiver: mpsc::Receiver<WriteJob>,
}

impl LogWriter {
    /// Starts the thread. It exits when the last clone is dropped and everything is written.
    pub fn start(store: Arc<dyn Store>, metrics: Arc<Metrics>) -> std::io::Result<Self> {
        let (jobs, receiver) = mpsc::channel(LOG_WRITER_QUEUE_MAX);
        let progress = Arc::<Mutex<WriteProgress>>::default();
        let own_progress = Arc::clone(&progress);
        let mut writer = WriterThread {
            store,
            metrics,
            progress: own_progress,
            failed: None,
            recent_syncs: VecDeque::new(),
            receiver,
        };
        start_thread("raft-log", move || {
            while let Some(first) = recv_blocking(&mut writer.receiver) {
                let group = writer.coalesce(first);
                let stop = group.stop;
                writer.write(group);
                if stop {
                    return;
                }
            }
        })?;
        Ok(Self { jobs, progress })
    }

    fn progress(&self) -> WriteProgress {
        *self.progress.lock()
    }

    /// Returns when the current write started, or `None` if there is none.
    pub fn writing_since(&self) -> Option<clock::Instant> {
        self.progress().writing_since
    }

    /// Queues a durable write of a few bytes if nothing was written for `interval`, so that a stuck
    /// disk is noticed. Never waits.
    pub fn probe_disk(&self, interval: Duration) {
        let WriteProgress { writing_since, synced_at } = self.progress();
        if writing_since.is_none() && synced_at.is_none_or(|at| at.elapsed() >= interval) {
            let mut batch = Batch::default();
            batch.put(Column::Meta, CANARY_KEY, []);
            // An error means that the queue is full or the writer has stopped. Both are fine here.
            let _ = self.jobs.try_send(WriteJob { batch, synced: true, ..WriteJob::default() });
        }
    }

    /// Flushes the queue and stops the writer. Call this before exiting: the process crashes if the
    /// thread still uses the database.
    ///
    /// # Cancel safety
    /// Once the request is in the queue, the writer stops even if this future is dropped.
    pub async fn close(&self) {
        // An error means that the writer has stopped.
        let _ = self.jobs.send(WriteJob { stop: true, ..WriteJob::default() }).await;
        self.jobs.closed().await;
    }

    /// Queues a durable write, and calls `callback` with its result.
    pub async fn write(&self, batch: Batch, callback: WriteCallback) {
        let Ok(slot) = self.jobs.reserve().await else { return callback(Err(stopped())) };
        let callbacks = vec![callback];
        slot.send(WriteJob { batch, synced: true, callbacks, ..WriteJob::default() });
    }

    /// Queues a write and waits until it is durable.
    ///
    /// # Cancel safety
    /// A queued write completes even if this future is dropped.
    pub async fn write_and_wait(&self, batch: Batch) -> Result<()> {
        let (sender, receiver) = oneshot::channel();
        let callback = move |result| {
            // Sending fails if the caller was cancelled.
            let _ = sender.send(result);
        };
        self.write(batch, Box::new(callback)).await;
        receiver.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Queues a write without an fsync of its own. It becomes durable with the next durable write.
    pub async fn write_buffered(&self, batch: Batch) -> Result<()> {
        self.jobs.send(WriteJob { batch, ..WriteJob::default() }).await.map_err(|_| stopped())
    }
}

fn stopped() -> StoreError {
    StoreError::Io("the log writer has stopped".into())
}

impl WriterThread {
    /// Merges the currently queued writes into `group`.
    fn coalesce(&mut self, mut group: WriteJob) -> WriteJob {
        while !group.stop && group.merged + 1 < GROUP_MAX {
            let Ok(job) = self.receiver.try_recv() else { break };
            group.batch.extend(job.batch);
            group.synced |= job.synced;
            group.callbacks.extend(job.callbacks);
            group.merged += 1;
            group.stop = job.stop;
        }
        group
    }

    fn measure_sync(&mut self, duration: Duration) {
        self.metrics.raft_fsync_seconds.observe(duration.as_secs_f64());
        self.recent_syncs.push_front(duration);
        self.recent_syncs.truncate(RECENT_SYNCS_MAX);
        let mut recent = Vec::from_iter(self.recent_syncs.iter().copied());
        let rank = (recent.len() * 99).div_ceil(100);
        let (_, p99, _) = recent.select_nth_unstable(rank - 1);
        self.metrics.raft_fsync_p99_seconds.set(p99.as_secs_f64());
    }

    fn write(&mut self, group: WriteJob) {
        let WriteJob { batch, synced, callbacks, merged, .. } = group;
        if batch.is_empty() && callbacks.is_empty() {
            return;
        }
        let acknowledge = |result: &Result<()>, callbacks: Vec<WriteCallback>| {
            callbacks.into_iter().for_each(|callback| callback(result.clone()));
        };
        let started = clock::now();
        self.update(|progress| progress.writing_since = Some(started));
        let is_awaited = !callbacks.is_empty();
        #[cfg(feature = "simulation")]
        let callbacks = if mutation::is_active(Bug::AcknowledgeBeforeFsync) {
            acknowledge(&Ok(()), callbacks);
            Vec::new()
        } else {
            callbacks
        };
        let durability = if synced { WriteDurability::Synced } else { WriteDurability::Buffered };
        let result = match &self.failed {
            Some(error) => Err(error.clone()),
            None => self.store.write(batch, durability),
        };
        self.update(|progress| {
            progress.writing_since = None;
            if synced {
                progress.synced_at = Some(clock::now());
            }
        });
        if synced {
            self.measure_sync(started.elapsed());
            self.metrics.raft_group_commit_writes.observe((merged + 1) as f64);
        }
        if let Err(error) = &result {
            tracing::error!(cause = %error, "the Raft log cannot be written");
            // Writes without a callback contain no log entries, so their failure leaves no gap.
            if is_awaited {
                self.failed = Some(error.clone());
            }
        }
        acknowledge(&result, callbacks);
    }

    fn update(&self, change: impl FnOnce(&mut WriteProgress)) {
        change(&mut self.progress.lock());
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use super::*;
    use crate::store::{MemoryStore, Reader};

    #[tokio::test]
    async fn close_flushes_the_queue_and_rejects_later_writes() {
        let store = Arc::new(MemoryStore::default());
        let writer =
            LogWriter::start(Arc::clone(&store) as Arc<dyn Store>, Arc::default()).unwrap();
        let mut batch = Batch::default();
        batch.put(Column::Meta, *b"before", []);
        writer.write_buffered(batch).await.unwrap();
        writer.close().await;
        assert!(store.get(Column::Meta, b"before").unwrap().is_some());
        assert_eq!(Arc::strong_count(&store), 1, "the thread released the store");
        let mut batch = Batch::default();
        batch.put(Column::Meta, *b"after", []);
        assert!(writer.write_and_wait(batch).await.is_err());
        writer.probe_disk(Duration::ZERO);
        writer.close().await;
        assert_eq!(store.get(Column::Meta, b"after").unwrap(), None);
    }

    #[tokio::test]
    async fn writes_are_durable_and_in_order_when_acknowledged() {
        let store = Arc::new(MemoryStore::default());
        let writer =
            LogWriter::start(Arc::clone(&store) as Arc<dyn Store>, Arc::default()).unwrap();
        let (sender, mut receiver) = mpsc::channel(200);
        for value in 0..100_u8 {
            let mut batch = Batch::default();
            batch.put(Column::Meta, *b"last", [value]);
            batch.put(Column::Log, [value], []);
            let sender = sender.clone();
            let callback = move |result| sender.try_send((value, result)).unwrap();
            writer.write(batch, Box::new(callback)).await;
        }
        for value in 0..100 {
            let (acked, result) = receiver.recv().await.unwrap();
            result.unwrap();
            assert_eq!(acked, value);
        }
        store.crash();
        assert_eq!(store.get(Column::Meta, b"last").unwrap(), Some(vec![99]));
        assert!(store.get(Column::Log, &[50]).unwrap().is_some());
    }
}
