//! Low-priority threads for CPU-heavy work: codecs and Argon2. Begin with [`Pool::run`].
//!
//! A job is queued until a thread and enough memory are free, or until its timeout expires. A
//! running job is cancelled at its deadline, or when its caller stops waiting. [`crate::scheduler::fair_share`]
//! decides between the jobs of different clients.
//!
//! Small and large jobs wait in separate queues, called lanes, which share CPU time equally. In a
//! pool with several threads, one is reserved for small jobs. The pool measures the time per unit
//! of work to estimate queueing delays.
//!
//! The threads run with nice +10 on Linux, so that heartbeats are not delayed even when all cores
//! are busy embedding.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use stegcluster_api::limits::{JOB_TIMEOUT_MAX, JOB_TIMEOUT_MIN, SMALL_JOB_PIXELS_MAX};
use stegcluster_cluster::observe::metrics::Metrics;
use stegcluster_cluster::submit::CodecBacklog;
use stegcluster_imaging::cancel::{CancelFlag, Cancelled};
use stegcluster_imaging::cost::JobCost;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::rt::lower_priority;
use tokio::sync::oneshot;

use crate::scheduler::fair_share::{CancelOnDrop, ClientId, RunningJob, ThreadShares, Ticket};

/// Niceness added to the codec threads: when all cores are busy, Raft and HTTP go first.
const CODEC_NICENESS: i32 = 10;
/// Additional threads, which run only beside the long jobs of other clients.
const SPARE_THREADS: usize = 2;
/// How often a waiting job checks whether another client's job is in its way.
const REVIEW_INTERVAL: Duration = Duration::from_millis(200);
/// Time that a job may run for each unit of work, in microseconds. This is 80 times
/// [`UNIT_NS_INITIAL`], to allow for a slow and busy machine.
const TIMEOUT_US_PER_UNIT: u64 = 4;

/// Returns how long a job may run.
fn job_timeout(cost: JobCost) -> Duration {
    let working = Duration::from_micros(cost.work.saturating_mul(TIMEOUT_US_PER_UNIT));
    (JOB_TIMEOUT_MIN + working).min(JOB_TIMEOUT_MAX)
}

/// Why a job returned no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PoolError {
    /// The job did not start before its timeout.
    #[error("no codec thread was free in time")]
    TimedOut,
    /// The job did not run: it needs more memory than the whole pool has.
    #[error("the job needs more than {max_bytes} bytes of memory")]
    TooLarge { max_bytes: u64 },
    #[error("the job ran for more than {timeout:?}")]
    TooSlow { timeout: Duration },
    #[error("the job was stopped, because it blocked another client")]
    Preempted,
    #[error("the job panicked")]
    Panicked,
    #[error("the codec threads are stopping")]
    Stopped,
}

/// A handle to the threads. Dropping the last clone stops them without waiting: running jobs finish,
/// and queued jobs get [`PoolError::Stopped`].
#[derive(Debug, Clone)]
pub struct Pool {
    owner: Arc<StopOnDrop>,
}

/// Stops the threads when the last handle is dropped. The threads themselves hold only `PoolState`.
#[derive(Debug)]
struct StopOnDrop {
    shared: Arc<PoolState>,
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

/// A queued job. Returns false if it did not run to its end.
type Job = Box<dyn FnOnce(Reservation, &Metrics) -> bool + Send>;

struct PoolState {
    queue: Mutex<JobQueue>,
    /// Notified when a job arrives, memory is released, or the pool stops.
    changed: Condvar,
    metrics: Arc<Metrics>,
    backlog: CodecBacklog,
    /// True while a job is waiting for memory. The server then disconnects slow clients sooner,
    /// because their unsent responses hold memory.
    memory_pressure: Arc<AtomicBool>,
}

/// Memory reserved for a job. Released on drop.
#[derive(Debug)]
pub struct Reservation {
    shared: Arc<PoolState>,
    lane: JobSize,
    bytes: u64,
}

impl Reservation {
    /// Tries to reserve `bytes` more. Returns false if the pool has too little free memory.
    pub fn try_grow(&mut self, bytes: u64) -> bool {
        let mut queue = self.shared.queue.lock();
        let fits = queue.reserved_bytes().saturating_add(bytes) <= queue.memory_bytes;
        if fits {
            queue.reserved[self.lane] += bytes;
            self.bytes += bytes;
        }
        fits
    }

    /// Shrinks the reservation to at most `bytes`.
    pub fn shrink(&mut self, bytes: u64) {
        let excess = self.bytes.saturating_sub(bytes);
        if excess > 0 {
            self.shared.queue.lock().reserved[self.lane] -= excess;
            self.bytes -= excess;
            self.shared.changed.notify_all();
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

struct QueuedJob {
    id: u64,
    cost: JobCost,
    client: ClientId,
    flag: CancelFlag,
    job: Job,
}

/// Removes a job from the queue on drop, unless it has started. An abandoned large job could
/// otherwise block small jobs while it waits for memory.
struct DequeueOnDrop<'a> {
    shared: &'a PoolState,
    id: u64,
}

impl Drop for DequeueOnDrop<'_> {
    fn drop(&mut self) {
        let mut queue = self.shared.queue.lock();
        let Some(removed) = queue.remove(self.id) else { return };
        self.shared.publish_length(&queue);
        drop(queue);
        count(&self.shared.metrics, "abandoned");
        self.shared.changed.notify_all();
        // Drop the job outside the lock: its destructor may run any code.
        drop(removed);
    }
}

/// Selects a job's lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JobSize {
    Small,
    Large,
}

/// One value for each lane.
#[derive(Default)]
struct PerLane<T> {
    small: T,
    large: T,
}

impl<T> Index<JobSize> for PerLane<T> {
    type Output = T;

    fn index(&self, lane: JobSize) -> &T {
        match lane {
            JobSize::Small => &self.small,
            JobSize::Large => &self.large,
        }
    }
}

impl<T> IndexMut<JobSize> for PerLane<T> {
    fn index_mut(&mut self, lane: JobSize) -> &mut T {
        match lane {
            JobSize::Small => &mut self.small,
            JobSize::Large => &mut self.large,
        }
    }
}

/// Waiting jobs of one size class, oldest first.
#[derive(Default)]
struct Lane {
    jobs: VecDeque<QueuedJob>,
    /// Total work of the queued jobs.
    work: u64,
    /// Virtual time: the total work that this lane has started. The lane with the lower value goes
    /// next (start-time fair queueing; Goyal, Vin and Cheng 1996).
    served: u64,
}

#[derive(Default)]
struct JobQueue {
    lanes: PerLane<Lane>,
    last_id: u64,
    shares: ThreadShares,
    /// Total work of the running jobs.
    running: u64,
    threads: usize,
    /// Memory for all jobs together.
    memory_bytes: u64,
    /// Memory that is reserved by the jobs of each lane, in bytes. This includes finished jobs
    /// whose results are still in use.
    reserved: PerLane<u64>,
    /// Moving average of the time per unit of work, in nanoseconds.
    unit_ns: f64,
    stopped: bool,
}

/// First estimate of `unit_ns`, before any job was measured: 20 million pixels per second.
const UNIT_NS_INITIAL: f64 = 50.0;
/// Time constant of the `unit_ns` average. A job's weight is its duration divided by this value.
const EWMA_WINDOW_S: f64 = 2.0;
/// A job that needs more than 1/16 of the memory is a large one.
const LARGE_JOB_DIVISOR: u64 = 16;
/// Small jobs together may use 1/4 of the memory, and large jobs the rest.
const SMALL_LANE_DIVISOR: u64 = 4;

impl JobQueue {
    /// Returns the memory that the jobs of both lanes have reserved.
    fn reserved_bytes(&self) -> u64 {
        self.reserved.small + self.reserved.large
    }

    fn lane_of(&self, cost: JobCost) -> JobSize {
        let is_large =
            cost.work > SMALL_JOB_PIXELS_MAX || cost.bytes > self.memory_bytes / LARGE_JOB_DIVISOR;
        if is_large { JobSize::Large } else { JobSize::Small }
    }

    /// Returns how many threads may run large jobs: all but one, if there are several.
    fn large_threads(&self) -> usize {
        self.threads.saturating_sub(1).max(1)
    }

    /// Estimates how long a new large job would wait.
    fn estimated_wait(&self) -> Duration {
        let small = self.lanes.small.work;
        // If no thread is available, add the running jobs, which are half done on average.
        let large_running = self.shares.running().iter().filter(|job| job.is_large).count();
        let is_busy = large_running >= self.large_threads();
        let large = self.lanes.large.work + if is_busy { self.running / 2 } else { 0 };
        // Small and large jobs share CPU time equally, so small jobs can at most double the wait.
        let shared = (large + small.min(large)) as f64 / self.threads.max(1) as f64;
        let large_only = large as f64 / self.large_threads() as f64;
        Duration::from_nanos((large_only.max(shared) * self.unit_ns) as u64)
    }

    /// Returns a lane's next job and its index: the oldest job of the client with the lowest rank.
    fn first(&self, lane: JobSize, now: Instant) -> Option<(usize, &QueuedJob)> {
        let rank = |job: &QueuedJob| self.shares.rank(&job.client, now);
        self.lanes[lane].jobs.iter().enumerate().reduce(|best, other| {
            let is_ahead = other.1.client != best.1.client && rank(other.1) < rank(best.1);
            if is_ahead { other } else { best }
        })
    }

    /// Returns whether a lane has a next job, and its client may use another thread.
    fn has_thread(&self, lane: JobSize, now: Instant) -> bool {
        let Some((_, first)) = self.first(lane, now) else { return false };
        let counted = || self.shares.counted_for(&first.client, now);
        let large = counted().filter(|job| job.is_large).count();
        counted().count() < self.threads && (lane == JobSize::Small || large < self.large_threads())
    }

    /// Returns whether there is enough memory for the next job of a lane.
    fn fits(&self, lane: JobSize, now: Instant) -> bool {
        let Some((_, first)) = self.first(lane, now) else { return true };
        let small_share = self.memory_bytes / SMALL_LANE_DIVISOR;
        let share = match lane {
            JobSize::Small => small_share,
            JobSize::Large => self.memory_bytes - small_share,
        };
        let reserved = self.reserved[lane];
        // The pool may have shrunk since it accepted the job, which then runs alone.
        let bytes = first.cost.bytes.min(self.memory_bytes);
        // A job may exceed its lane's memory share if no other job of that lane holds memory.
        (reserved == 0 || reserved + bytes <= share)
            && self.reserved_bytes() + bytes <= self.memory_bytes
    }

    /// Returns the next job and its lane, if a job may start now.
    fn next(&mut self, now: Instant) -> Option<(JobSize, QueuedJob)> {
        // Hold back small jobs, so that they cannot starve a large job of memory.
        let is_starving = self.reserved.large == 0 && !self.fits(JobSize::Large, now);
        let is_ready = |lane| self.has_thread(lane, now) && self.fits(lane, now);
        let is_small_ready = is_ready(JobSize::Small) && !is_starving;
        let is_large_ready = is_ready(JobSize::Large);
        let lane = match (is_small_ready, is_large_ready) {
            (true, true) if self.lanes.large.served < self.lanes.small.served => JobSize::Large,
            (true, _) => JobSize::Small,
            (false, true) => JobSize::Large,
            (false, false) => return None,
        };
        let (index, _) = self.first(lane, now)?;
        let next = self.lanes[lane].jobs.remove(index)?;
        self.shares.start(RunningJob {
            id: next.id,
            client: next.client.clone(),
            is_large: lane == JobSize::Large,
            started: now,
            flag: next.flag.clone(),
        });
        let JobCost { work, bytes } = next.cost;
        self.lanes[lane].work -= work;
        self.lanes[lane].served += work;
        self.running += work;
        self.reserved[lane] += bytes;
        Some((lane, next))
    }

    fn push(&mut self, job: QueuedJob) {
        let lane = self.lane_of(job.cost);
        // Advance an idle lane's virtual time to that of the other lane. Otherwise it would
        // monopolise the threads until it had caught up.
        if self.lanes[lane].jobs.is_empty() {
            self.lanes[lane].served = self.lanes.small.served.max(self.lanes.large.served);
        }
        self.lanes[lane].work += job.cost.work;
        self.lanes[lane].jobs.push_back(job);
    }

    /// Removes a job if it is still queued.
    fn remove(&mut self, id: u64) -> Option<QueuedJob> {
        [&mut self.lanes.small, &mut self.lanes.large].into_iter().find_map(|lane| {
            let at = lane.jobs.iter().position(|job| job.id == id)?;
            let removed = lane.jobs.remove(at)?;
            lane.work -= removed.cost.work;
            Some(removed)
        })
    }

    fn finish(&mut self, id: u64, work: u64, elapsed: Option<Duration>) {
        self.shares.finish(id, clock::now());
        self.running -= work;
        let Some(elapsed) = elapsed else { return };
        let weight = (elapsed.as_secs_f64() / EWMA_WINDOW_S).clamp(0.001, 0.5);
        let unit_ns = elapsed.as_nanos() as f64 / work as f64;
        self.unit_ns += (unit_ns - self.unit_ns) * weight;
    }
}

impl std::fmt::Debug for PoolState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PoolState").finish_non_exhaustive()
    }
}

impl Pool {
    /// Starts `threads` threads whose jobs share `memory_bytes` of memory.
    ///
    /// If a thread cannot be started, this is logged, and the pool works with the others. If none
    /// can be started, every job gets [`PoolError::Stopped`].
    pub fn new(
        threads: usize,
        memory_bytes: u64,
        metrics: Arc<Metrics>,
        backlog: CodecBacklog,
    ) -> Self {
        let queue =
            JobQueue { threads, memory_bytes, unit_ns: UNIT_NS_INITIAL, ..JobQueue::default() };
        let shared = Arc::new(PoolState {
            queue: Mutex::new(queue),
            changed: Condvar::new(),
            metrics,
            backlog,
            memory_pressure: Arc::default(),
        });
        let mut started = 0;
        let spare = if threads == 0 { 0 } else { SPARE_THREADS };
        for number in 0..threads + spare {
            let worker = Arc::clone(&shared);
            let thread = std::thread::Builder::new().name(format!("codec-{number}"));
            match thread.spawn(move || worker.work()) {
                Ok(_) => started += 1,
                Err(error) => tracing::error!(cause = %error, "failed to start a codec thread"),
            }
        }
        if started == 0 {
            shared.stop();
        }
        Self { owner: Arc::new(StopOnDrop { shared }) }
    }

    /// Estimates how long a new large job would wait for a thread.
    pub fn estimated_wait(&self) -> Duration {
        self.owner.shared.queue.lock().estimated_wait()
    }

    /// Returns the memory for all jobs together, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        self.owner.shared.queue.lock().memory_bytes
    }

    /// Changes the memory for all jobs together. Running jobs keep what they have reserved.
    pub fn set_memory_bytes(&self, bytes: u64) {
        self.owner.shared.queue.lock().memory_bytes = bytes;
        self.owner.shared.changed.notify_all();
    }

    /// Returns a flag that is true while a job waits for memory that other jobs hold.
    pub fn memory_pressure(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.owner.shared.memory_pressure)
    }

    /// Runs `job` on a codec thread and returns its result. The job may release its [`Reservation`]
    /// early, or return it with the result.
    ///
    /// # Errors
    /// [`PoolError::TimedOut`] if the job does not start within the ticket's timeout.
    /// [`PoolError::TooSlow`] or [`PoolError::Preempted`] if it was cancelled while it ran.
    ///
    /// # Cancel safety
    /// The future may be dropped at any time. A waiting job is then removed. A running job stops
    /// at its next checkpoint: see [`stegcluster_imaging::cancel`].
    pub async fn run<T: Send + 'static>(
        &self,
        cost: JobCost,
        ticket: Ticket,
        job: impl FnOnce(Reservation) -> T + Send + 'static,
    ) -> Result<T, PoolError> {
        let (started_tx, mut started) = oneshot::channel();
        let (reply_tx, reply_rx) = oneshot::channel();
        let running = CancelOnDrop(CancelFlag::default());
        let flag = running.0.clone();
        let job: Job = Box::new(move |memory, metrics| {
            if reply_tx.is_closed() || started_tx.send(()).is_err() {
                count(metrics, "abandoned");
                return false;
            }
            let timer = metrics.codec_seconds.start_timer();
            let (label, result) = match catch_unwind(AssertUnwindSafe(|| flag.run(|| job(memory))))
            {
                Ok(Ok(value)) => ("ok", Ok(value)),
                // After any other cancellation, nobody waits for the result.
                Ok(Err(Cancelled)) => ("stopped", Err(PoolError::Preempted)),
                Err(_) => ("error", Err(PoolError::Panicked)),
            };
            timer.observe_duration();
            count(metrics, label);
            let has_ended = result.is_ok();
            // This fails if the caller has stopped waiting, which is fine.
            drop(reply_tx.send(result));
            has_ended
        });
        let cost = JobCost { work: cost.work.max(1), ..cost };
        let shared = &self.owner.shared;
        let since = clock::now();
        let guard = shared.push(cost, ticket.client.clone(), running.0.clone(), job)?;
        let starting = async {
            while tokio::time::timeout(REVIEW_INTERVAL, &mut started).await.is_err() {
                shared.review(cost, &ticket, since);
            }
        };
        tokio::time::timeout(ticket.timeout, starting).await.map_err(|_| PoolError::TimedOut)?;
        drop(guard);
        let timeout = job_timeout(cost);
        let reply = tokio::time::timeout(timeout, reply_rx).await;
        // If the pool stops, it drops the queued jobs and their senders.
        reply.map_err(|_| PoolError::TooSlow { timeout })?.unwrap_or(Err(PoolError::Stopped))
    }

    /// Stops the pool without waiting. Running jobs finish and return their results. Queued and
    /// later jobs get [`PoolError::Stopped`].
    #[cfg(test)]
    pub fn shutdown(&self) {
        self.owner.shared.stop();
    }
}

fn count(metrics: &Metrics, outcome: &str) {
    metrics.codec_jobs_total.with_label_values(&[outcome]).inc();
}

impl PoolState {
    fn push(
        &self,
        cost: JobCost,
        client: ClientId,
        flag: CancelFlag,
        job: Job,
    ) -> Result<DequeueOnDrop<'_>, PoolError> {
        let mut queue = self.queue.lock();
        if queue.stopped {
            return Err(PoolError::Stopped);
        }
        if cost.bytes > queue.memory_bytes {
            return Err(PoolError::TooLarge { max_bytes: queue.memory_bytes });
        }
        queue.last_id += 1;
        let id = queue.last_id;
        queue.push(QueuedJob { id, cost, client, flag, job });
        self.publish_length(&queue);
        drop(queue);
        // Wake all threads: a single one might not be allowed to take this job.
        self.changed.notify_all();
        Ok(DequeueOnDrop { shared: self, id })
    }

    /// Tells the batcher and the metrics how many jobs are in `queue`.
    fn publish_length(&self, queue: &JobQueue) {
        let jobs = queue.lanes.small.jobs.len() + queue.lanes.large.jobs.len();
        self.backlog.update(jobs);
        self.metrics.codec_queue.set(jobs as i64);
    }

    /// Makes way for a job that has waited `since` then, if other clients' jobs block it.
    fn review(&self, cost: JobCost, ticket: &Ticket, since: Instant) {
        let now = clock::now();
        let mut queue = self.queue.lock();
        let lane = queue.lane_of(cost);
        let running = queue.shares.running();
        if running.iter().all(|job| job.client == ticket.client) {
            return;
        }
        let is_large = lane == JobSize::Large;
        let is_served =
            running.iter().any(|job| job.client == ticket.client && job.is_large == is_large);
        let is_blocked = running.len() >= queue.threads + SPARE_THREADS || !queue.fits(lane, now);
        if is_blocked && !is_served {
            queue.shares.preempt(&ticket.client, since, ticket.grace, now);
        }
        drop(queue);
        // A running job may have become a long one, which frees a spare thread.
        self.changed.notify_one();
    }

    /// Waits for the next job. Returns `None` when the pool has stopped.
    fn pop(&self) -> Option<(JobSize, QueuedJob)> {
        let mut queue = self.queue.lock();
        loop {
            let now = clock::now();
            let next = queue.next(now);
            let lacks_memory = !queue.fits(JobSize::Small, now) || !queue.fits(JobSize::Large, now);
            self.memory_pressure.store(lacks_memory, Ordering::Relaxed);
            if next.is_some() {
                self.publish_length(&queue);
                return next;
            }
            if queue.stopped {
                return None;
            }
            self.changed.wait(&mut queue);
        }
    }

    fn work(self: Arc<Self>) {
        lower_priority(CODEC_NICENESS);
        while let Some((lane, QueuedJob { id, cost, job, .. })) = self.pop() {
            let memory = Reservation { shared: Arc::clone(&self), lane, bytes: cost.bytes };
            let started = clock::now();
            // The job catches its own panics. But dropping its result may panic too, and must not
            // end this thread.
            let ran = catch_unwind(AssertUnwindSafe(|| job(memory, &self.metrics)));
            let elapsed = ran.unwrap_or(false).then(|| started.elapsed());
            self.queue.lock().finish(id, cost.work, elapsed);
            if lane == JobSize::Large {
                self.changed.notify_one();
            }
        }
    }

    fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.stopped = true;
        let jobs = std::mem::take(&mut queue.lanes);
        self.publish_length(&queue);
        drop(queue);
        self.changed.notify_all();
        // Drop the jobs outside the lock: their destructors may run any code.
        drop(jobs);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// Much longer than any test needs. Only a failing test waits this long.
    const TIMEOUT: Duration = Duration::from_secs(60);

    const SMALL: JobCost = JobCost { work: 1000, bytes: 0 };
    const LARGE: JobCost = JobCost { work: SMALL_JOB_PIXELS_MAX * 4, bytes: 0 };

    fn ticket(token: &str) -> Ticket {
        Ticket { client: ClientId::Token(token.parse().unwrap()), timeout: TIMEOUT, grace: TIMEOUT }
    }

    fn anna() -> Ticket {
        ticket("anna")
    }

    fn pool(threads: usize) -> (Pool, Arc<Metrics>) {
        let metrics = Arc::new(Metrics::new());
        (Pool::new(threads, 1600, Arc::clone(&metrics), CodecBacklog::default()), metrics)
    }

    fn jobs(metrics: &Metrics, outcome: &str) -> u64 {
        metrics.codec_jobs_total.with_label_values(&[outcome]).get()
    }

    /// Occupies one thread until the returned sender is dropped or used.
    async fn occupy(
        pool: &Pool,
        cost: JobCost,
    ) -> (mpsc::SyncSender<()>, impl Future<Output = Result<(), PoolError>> + use<>) {
        let (started_tx, started_rx) = oneshot::channel();
        let (release_tx, release_rx) = mpsc::sync_channel(1);
        let handle = pool.clone();
        let mut busy = Box::pin(async move {
            handle
                .run(cost, anna(), move |_| {
                    started_tx.send(()).ok();
                    release_rx.recv_timeout(TIMEOUT).ok();
                })
                .await
        });
        assert!(futures_util::poll!(&mut busy).is_pending());
        started_rx.await.unwrap();
        (release_tx, busy)
    }

    /// Starts a job of Anna's that ends only at a checkpoint.
    async fn endless(pool: &Pool, cost: JobCost) -> impl Future<Output = Result<(), PoolError>> {
        let (started_tx, started_rx) = oneshot::channel();
        let mut job = Box::pin(pool.run(cost, anna(), move |_memory| {
            started_tx.send(()).ok();
            loop {
                stegcluster_imaging::cancel::checkpoint();
                std::thread::park_timeout(Duration::from_millis(1));
            }
        }));
        assert!(futures_util::poll!(&mut job).is_pending());
        started_rx.await.unwrap();
        job
    }

    const ALL_MEMORY: JobCost = JobCost { work: 1, bytes: 1600 };

    #[tokio::test]
    async fn running_job_ends_with_its_caller() {
        let (pool, metrics) = pool(1);
        drop(endless(&pool, ALL_MEMORY).await);
        assert_eq!(pool.run(ALL_MEMORY, anna(), |_| 1).await, Ok(1));
        assert_eq!(jobs(&metrics, "stopped"), 1);
    }

    #[tokio::test]
    async fn running_job_ends_at_its_deadline() {
        let (pool, _) = pool(1);
        let cost = JobCost { work: 1 << 40, ..ALL_MEMORY };
        let job = endless(&pool, cost).await;
        tokio::time::pause();
        assert_eq!(job.await, Err(PoolError::TooSlow { timeout: JOB_TIMEOUT_MAX }));
        tokio::time::resume();
        assert_eq!(pool.run(ALL_MEMORY, anna(), |_| 1).await, Ok(1));
    }

    #[tokio::test]
    async fn another_client_runs_beside_a_long_job() {
        let (pool, _) = pool(2);
        let mut long = Box::pin(endless(&pool, LARGE).await);
        let mut own = Box::pin(pool.run(LARGE, anna(), |_| ()));
        assert!(futures_util::poll!(&mut own).is_pending());
        let bob = Ticket { grace: Duration::ZERO, ..ticket("bob") };
        assert_eq!(pool.run(LARGE, bob, |_| 1).await, Ok(1));
        assert!(futures_util::poll!(&mut own).is_pending());
        assert!(futures_util::poll!(&mut long).is_pending());
    }

    #[tokio::test]
    async fn long_job_is_preempted_if_another_client_needs_its_memory() {
        let (pool, _) = pool(2);
        let long = endless(&pool, ALL_MEMORY).await;
        // Bob must also overtake this job, which would keep the memory.
        let mut next = Box::pin(pool.run(ALL_MEMORY, anna(), |memory| memory));
        assert!(futures_util::poll!(&mut next).is_pending());
        let bob = Ticket { grace: Duration::from_millis(100), ..ticket("bob") };
        assert_eq!(pool.run(ALL_MEMORY, bob, |_| 1).await, Ok(1));
        assert_eq!(long.await, Err(PoolError::Preempted));
        assert!(next.await.is_ok());
    }

    #[tokio::test]
    async fn runs_jobs_on_named_threads() {
        let (pool, metrics) = pool(1);
        let name =
            pool.run(SMALL, anna(), |_| std::thread::current().name().map(str::to_owned)).await;
        assert!(name.unwrap().unwrap().starts_with("codec-"));
        assert_eq!((jobs(&metrics, "ok"), metrics.codec_queue.get()), (1, 0));
        assert_eq!(metrics.codec_seconds.get_sample_count(), 1);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_codec_threads_are_nice() {
        fn niceness() -> i32 {
            rustix::process::getpriority_process(Some(rustix::thread::gettid())).unwrap()
        }
        let before = niceness();
        let (pool, _) = pool(1);
        assert_eq!(pool.run(SMALL, anna(), |_| niceness()).await, Ok((before + 10).min(19)));
        assert_eq!(niceness(), before);
    }

    #[tokio::test]
    async fn queued_job_times_out() {
        let (pool, metrics) = pool(1);
        let (release, busy) = occupy(&pool, SMALL).await;
        let mut waiting = Box::pin(pool.run(SMALL, anna(), |_| 7));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        assert_eq!(metrics.codec_queue.get(), 1);
        assert!(!pool.owner.shared.backlog.is_empty());
        let timed_out =
            pool.run(SMALL, Ticket { timeout: Duration::from_millis(1), ..anna() }, |_| 8).await;
        assert_eq!(timed_out, Err(PoolError::TimedOut));
        drop(release);
        assert_eq!(busy.await, Ok(()));
        assert_eq!(waiting.await, Ok(7));
        assert_eq!(pool.run(SMALL, anna(), |_| ()).await, Ok(()));
        assert_eq!(jobs(&metrics, "abandoned"), 1);
    }

    #[tokio::test]
    async fn job_waits_for_memory_while_small_jobs_run() {
        let (pool, _) = pool(2);
        let cost = |bytes| JobCost { work: 1, bytes };
        let first = pool.run(cost(1000), anna(), |memory| memory).await.unwrap();
        let mut second = Box::pin(pool.run(cost(1000), anna(), |memory| memory));
        assert!(futures_util::poll!(&mut second).is_pending());
        for _ in 0..3 {
            assert_eq!(pool.run(cost(100), anna(), |_| 1).await, Ok(1));
        }
        assert!(futures_util::poll!(&mut second).is_pending());
        assert!(pool.memory_pressure().load(Ordering::Relaxed));
        drop(first);
        let mut second = second.await.unwrap();
        assert!(second.try_grow(600) && !second.try_grow(1));
        second.shrink(200);
        // A single job may use all the memory.
        let mut all = Box::pin(pool.run(cost(1600), anna(), |_| 2));
        assert!(futures_util::poll!(&mut all).is_pending());
        drop(second);
        assert_eq!(all.await, Ok(2));
        let too_large = pool.run(cost(1601), anna(), |_| 3).await;
        assert_eq!(too_large, Err(PoolError::TooLarge { max_bytes: 1600 }));
    }

    #[tokio::test]
    async fn abandoned_large_job_does_not_keep_small_ones_waiting() {
        let (pool, metrics) = pool(2);
        let cost = |bytes| JobCost { work: 1, bytes };
        let memory = pool.run(cost(100), anna(), |memory| memory).await.unwrap();
        let mut large = Box::pin(pool.run(cost(1600), anna(), |_| ()));
        let mut small = Box::pin(pool.run(cost(100), anna(), |_| 1));
        assert!(futures_util::poll!(&mut large).is_pending());
        assert!(futures_util::poll!(&mut small).is_pending());
        drop(large);
        assert_eq!(small.await, Ok(1));
        assert_eq!((jobs(&metrics, "abandoned"), metrics.codec_queue.get()), (1, 0));
        drop(memory);
    }

    #[tokio::test]
    async fn smaller_pool_rejects_new_jobs_but_runs_those_that_wait() {
        let (pool, _) = pool(2);
        let cost = |bytes| JobCost { work: 1, bytes };
        let memory = pool.run(cost(100), anna(), |memory| memory).await.unwrap();
        let mut waiting = Box::pin(pool.run(cost(1600), anna(), |_| ()));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        pool.set_memory_bytes(1500);
        drop(memory);
        assert_eq!(waiting.await, Ok(()));
        let later = pool.run(cost(1600), anna(), |_| ()).await;
        assert_eq!(later, Err(PoolError::TooLarge { max_bytes: 1500 }));
    }

    #[tokio::test]
    async fn panic_fails_only_its_own_job() {
        let (pool, metrics) = pool(1);
        let panicked: Result<(), _> =
            pool.run(SMALL, anna(), |_| panic!("a codec bug, on purpose")).await;
        assert_eq!(panicked, Err(PoolError::Panicked));
        assert_eq!(pool.run(SMALL, anna(), |_| 1).await, Ok(1));
        assert_eq!((jobs(&metrics, "error"), jobs(&metrics, "ok")), (1, 1));
    }

    #[tokio::test]
    async fn abandoned_job_is_skipped() {
        let (pool, metrics) = pool(1);
        let (release, busy) = occupy(&pool, SMALL).await;
        let ran = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&ran);
        let mut waiting =
            Box::pin(pool.run(SMALL, anna(), move |_| flag.store(true, Ordering::SeqCst)));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        drop(waiting);
        drop(release);
        assert_eq!(busy.await, Ok(()));
        // A single thread runs jobs in order: when this job is done, the dropped one has been
        // skipped.
        assert_eq!(pool.run(SMALL, anna(), |_| ()).await, Ok(()));
        assert!(!ran.load(Ordering::SeqCst));
        assert_eq!(jobs(&metrics, "abandoned"), 1);
    }

    /// Queues `jobs` for a single busy thread, then returns their names in the order in which they
    /// ran.
    async fn order(jobs: &[(u64, &'static str)]) -> Vec<&'static str> {
        let (pool, _) = pool(1);
        let (release, busy) = occupy(&pool, SMALL).await;
        let ran = Arc::new(Mutex::new(Vec::new()));
        let waiting = jobs.iter().map(|(work, name)| {
            let (ran, name) = (Arc::clone(&ran), *name);
            Box::pin(
                pool.run(JobCost { work: *work, bytes: 0 }, anna(), move |_| ran.lock().push(name)),
            )
        });
        let mut waiting: Vec<_> = waiting.collect();
        for job in &mut waiting {
            assert!(futures_util::poll!(job).is_pending());
        }
        drop(release);
        busy.await.unwrap();
        for job in waiting {
            job.await.unwrap();
        }
        ran.lock().clone()
    }

    #[tokio::test]
    async fn small_jobs_overtake_large_ones_but_do_not_starve_them() {
        let large = SMALL_JOB_PIXELS_MAX + 1;
        let small = SMALL_JOB_PIXELS_MAX / 2;
        let jobs =
            [(large, "L"), (large, "L"), (small, "s"), (small, "s"), (small, "s"), (small, "s")];
        let ran = order(&jobs).await;
        assert_eq!(ran.concat(), "sLssLs".to_owned(), "{ran:?}");
    }

    #[tokio::test]
    async fn one_thread_stays_free_of_large_jobs() {
        let (pool, _) = pool(2);
        let (release_tx, release_rx) = mpsc::sync_channel::<()>(1);
        let mut first = Box::pin(pool.run(LARGE, anna(), move |_| {
            release_rx.recv_timeout(TIMEOUT).ok();
        }));
        assert!(futures_util::poll!(&mut first).is_pending());
        let mut second = Box::pin(pool.run(LARGE, anna(), |_| 2));
        assert!(futures_util::poll!(&mut second).is_pending());
        // These jobs would hang if both threads ran large jobs.
        for _ in 0..10 {
            assert_eq!(pool.run(SMALL, anna(), |_| 1).await, Ok(1));
        }
        assert!(futures_util::poll!(&mut second).is_pending());
        drop(release_tx);
        assert_eq!((first.await, second.await), (Ok(()), Ok(2)));
    }

    #[tokio::test]
    async fn pool_estimates_the_waiting_time() {
        let (pool, _) = pool(1);
        let (release, busy) = occupy(&pool, SMALL).await;
        // About 1.5 s each, by the pool's first estimate.
        let slow = JobCost { work: 30_000_000, bytes: 0 };
        let mut jobs: Vec<_> = (0..2).map(|_| Box::pin(pool.run(slow, anna(), |_| ()))).collect();
        for job in &mut jobs {
            assert!(futures_util::poll!(job).is_pending());
        }
        assert!(pool.estimated_wait() > Duration::from_secs(2));
        drop(release);
        busy.await.unwrap();
        for job in jobs {
            job.await.unwrap();
        }
        // The thread sends the result before it updates the queue's totals.
        while pool.estimated_wait() > Duration::ZERO {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn running_large_job_counts_as_waiting_time() {
        let (pool, _) = pool(2);
        let (release, busy) = occupy(&pool, LARGE).await;
        assert!(pool.estimated_wait() > Duration::from_millis(50), "{:?}", pool.estimated_wait());
        drop(release);
        busy.await.unwrap();
    }

    #[tokio::test]
    async fn shutdown_wakes_all_callers() {
        let (pool, metrics) = pool(1);
        let (release, busy) = occupy(&pool, SMALL).await;
        let mut waiting = Box::pin(pool.run(SMALL, anna(), |_| 7));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        pool.shutdown();
        assert_eq!(waiting.await, Err(PoolError::Stopped));
        assert_eq!(pool.run(SMALL, anna(), |_| 8).await, Err(PoolError::Stopped));
        drop(release);
        assert_eq!(busy.await, Ok(()), "a running job still returns its result");
        assert_eq!(metrics.codec_queue.get(), 0);
    }

    #[tokio::test]
    async fn pool_without_threads_rejects_jobs() {
        let (pool, _) = pool(0);
        assert_eq!(pool.run(SMALL, anna(), |_| ()).await, Err(PoolError::Stopped));
    }
}
