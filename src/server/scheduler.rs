//! Makes requests wait, in order, for memory and for a codec thread.
//!
//! A request reserves the memory for its body before the body is read. Each of its *jobs*, such as
//! the search of an image, then waits for a thread and for the job's memory. Bodies and jobs have
//! separate budgets, or the waiting bodies could take the memory that their own jobs need.
//!
//! Unless `memory_mib` was set, one body and one job of the own user may exceed their budgets, up
//! to the memory that the machine can spare. So a laptop marks its owner's largest photos.
//!
//! Three rules protect the node's own user from *visitors*, the clients on other machines:
//! 1. Both have threads of their own, so the kernel divides the cores between them.
//! 2. The jobs of all visitors get half of the budget for jobs, and their bodies get three quarters
//!    of the budget for bodies. A single job may be larger, and it is then the only one of all
//!    visitors. So a small node still marks a photo for another machine.
//! 3. A visitor that has held memory for long is disconnected when it is in the way of the own
//!    user. Otherwise a slow image could block a photo that needs more than the rest.
//!
//! Three rules protect visitors from a slow one among them:
//! 1. One address gets half of each budget. So its uploads leave a quarter to the other visitors.
//! 2. A response no longer counts towards the share of all visitors, but only towards its address.
//! 3. A request that does not fit beside a slow transfer soon lets the others pass. An upload goes
//!    to the end of the queue, and a job leaves the queue until it fits beside the unread responses.

use std::collections::HashMap;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::limits::{
    JOB_TIMEOUT_MAX, JOB_TIMEOUT_MIN, PAGES_BYTES_MAX, TRANSFER_TIMEOUT,
};
use stegcluster_cluster::observe::metrics::Metrics;
use stegcluster_cluster::submit::CodecBacklog;
use stegcluster_imaging::cancel::CancelFlag;
use stegcluster_platform::clock;
use stegcluster_platform::rt::{ClientRt, lower_priority};
use stegcluster_stego::limits::SECRET_BYTES_MAX;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Niceness added to the codec threads: when all cores are busy, Raft and HTTP go first.
const CODEC_NICENESS: i32 = 10;
/// The memory that one permit of a [`Budget`] stands for.
const PERMIT_BYTES: u64 = 1024;
/// A visitor is safe from eviction for a sixth of the queue's timeout. The own user may wait for
/// that once for each job ahead of it, and should still be served in time.
const GRACE_DIVISOR: u32 = 6;
/// How often the waiting own user looks for visitors whose grace has ended.
const EVICTION_INTERVAL: Duration = Duration::from_millis(250);
/// How long a visitor's request that does not fit may block those behind it. Within this time, fast
/// requests release their memory, so that a steady stream of them cannot starve a large one.
const BLOCKING_TIME_MAX: Duration = Duration::from_secs(2);
/// In a queue that moves, a job waits for at most this many timeouts of the queue.
const JOB_QUEUE_TIMEOUTS_MAX: u32 = 10;
/// The queue for bodies has moved whenever this much more of all uploads has arrived.
const UPLOAD_STEP_BYTES: u64 = 1 << 20;

/// Why a request got no memory, or its job no result. The request has had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SchedulerError {
    #[error("this node was busy for {} s; try again, or use another node", timeout.as_secs())]
    Busy { timeout: Duration },
    #[error(
        "this request needs about {} MiB of memory, and this node allows {} MiB; send a smaller \
         image, or {}", bytes.div_ceil(1 << 20), max_bytes >> 20,
        if *is_machine_limit { "use a machine with more memory" } else { "raise memory_mib" }
    )]
    TooLarge { bytes: u64, max_bytes: u64, is_machine_limit: bool },
    #[error(
        "the work on this file exceeded its limit of {} s; do not send it again, but scale it down \
         or convert it", timeout.as_secs()
    )]
    TooSlow { timeout: Duration },
    #[error("internal error: the work on this file panicked; see this node's log")]
    Panicked,
}

/// Who has sent a request.
#[derive(Debug, Clone)]
pub enum Requester {
    /// A client on the node's own machine.
    Own,
    /// Any other client. Cancelling `connection` disconnects it.
    Visitor { address: IpAddr, connection: CancellationToken },
}

/// A node's memory for requests, and its codec threads. The threads end when this is dropped.
pub struct Scheduler {
    /// Memory for the bodies of requests.
    pub bodies: Budget,
    /// Memory for the buffers of jobs, and for their responses.
    pub jobs: Budget,
    /// Memory for pages of the ledger. No flood of images delays the read with which a command
    /// begins.
    pub pages: Budget,
    own_threads: Arc<Semaphore>,
    visitor_threads: Arc<Semaphore>,
    /// Hands a job to an idle thread. There is a thread for each permit of the two semaphores.
    runnable: SyncSender<Box<dyn FnOnce() + Send>>,
    queue_timeout: Duration,
    metrics: Arc<Metrics>,
    backlog: CodecBacklog,
}

/// The limits of a [`Scheduler`].
#[derive(Debug, Clone, Copy)]
pub struct SchedulerLimits {
    /// Memory for bodies and jobs together.
    pub memory_bytes: u64,
    /// The memory beyond that, which one request of the own user may take.
    pub spare_bytes: u64,
    /// How many jobs of the own user run at once, and how many of visitors.
    pub threads: usize,
    /// How long a request may wait in a queue that does not move.
    pub queue_timeout: Duration,
}

impl Scheduler {
    /// Starts the codec threads. `backlog` learns whether jobs wait.
    pub fn start(
        SchedulerLimits { memory_bytes, spare_bytes, threads, queue_timeout }: SchedulerLimits,
        rt: &ClientRt,
        metrics: Arc<Metrics>,
        backlog: CodecBacklog,
    ) -> std::io::Result<Arc<Self>> {
        let (runnable, jobs) = sync_channel::<Box<dyn FnOnce() + Send>>(2 * threads);
        let jobs = Arc::new(Mutex::new(jobs));
        for number in 0..2 * threads {
            let jobs = Arc::clone(&jobs);
            std::thread::Builder::new().name(format!("codec-{number}")).spawn(move || {
                lower_priority(CODEC_NICENESS);
                loop {
                    let Ok(job) = jobs.lock().recv() else { return };
                    // The job's caller notices a panic, because no result arrives.
                    let _ = catch_unwind(AssertUnwindSafe(job));
                }
            })?;
        }
        // Bodies get a quarter. A small node gives them up to half, so that the largest secret
        // fits.
        let body_bytes = (memory_bytes / 4).max(SECRET_BYTES_MAX.min(memory_bytes / 2));
        let job_bytes = memory_bytes - body_bytes;
        let budget =
            |bytes, visitor_bytes| Budget::new(bytes, visitor_bytes, queue_timeout, rt.clone());
        Ok(Arc::new(Self {
            bodies: Budget {
                spare_bytes: spare_bytes / 4,
                ..budget(body_bytes, body_bytes / 4 * 3)
            },
            jobs: Budget { spare_bytes: spare_bytes / 4 * 3, ..budget(job_bytes, job_bytes / 2) },
            pages: budget(PAGES_BYTES_MAX, PAGES_BYTES_MAX / 2),
            own_threads: Arc::new(Semaphore::new(threads)),
            visitor_threads: Arc::new(Semaphore::new(threads)),
            runnable,
            queue_timeout,
            metrics,
            backlog,
        }))
    }

    /// Runs `job` on a codec thread, once that and `bytes` of memory are free. The job may shrink
    /// its [`Reservation`], and return it with the result.
    ///
    /// # Cancel safety
    /// Safe. A running job stops at its next checkpoint: see [`stegcluster_imaging::cancel`].
    pub async fn run<T: Send + 'static>(
        &self,
        requester: &Requester,
        bytes: u64,
        job: impl FnOnce(Reservation) -> T + Send + 'static,
    ) -> Result<T, SchedulerError> {
        // The memory of a job grows with its pixels, and so does its time. A second for each MiB is
        // over fifty times what a photo takes.
        let limit = (JOB_TIMEOUT_MIN + Duration::from_secs(bytes >> 20)).min(JOB_TIMEOUT_MAX);
        let bytes = self.jobs.part_to_reserve(requester, bytes, self.jobs.bytes())?;
        let (threads, client_bytes) = match requester {
            Requester::Own => (&self.own_threads, bytes),
            // A large job must not wait until its address has read all earlier responses, because
            // many people may be behind one address.
            Requester::Visitor { .. } => {
                (&self.visitor_threads, bytes.min(self.jobs.address_share_bytes / 2))
            }
        };
        let wait_in_queue = || async move {
            let client_share = self.jobs.client_share(requester, client_bytes).await;
            let thread = acquire(threads, 1).await;
            (thread, self.jobs.wait_for(requester, client_share, bytes, Queueing::InOrder).await)
        };
        // The own user evicts the slow readers instead.
        let fits = |response_bytes: u64| {
            matches!(requester, Requester::Own) || bytes + response_bytes <= self.jobs.bytes()
        };
        let blocked_by_slow_reader = || async move {
            loop {
                self.jobs.wait_for_response_bytes(|bytes| !fits(bytes)).await;
                let read = self.jobs.wait_for_response_bytes(fits);
                if timeout(BLOCKING_TIME_MAX, read).await.is_err() {
                    return;
                }
            }
        };
        let waiting = async {
            let _queued = QueuedJob::new(self);
            loop {
                self.jobs.wait_for_response_bytes(fits).await;
                tokio::select! {
                    biased;
                    admitted = wait_in_queue() => return admitted,
                    () = blocked_by_slow_reader() => {}
                }
            }
        };
        let finished_jobs = || self.metrics.codec_seconds.get_sample_count();
        let wait_max = JOB_QUEUE_TIMEOUTS_MAX * self.queue_timeout;
        let (thread, memory) =
            while_moving(self.queue_timeout, wait_max, finished_jobs, waiting).await?;

        let running = CancelOnDrop(CancelFlag::default());
        let flag = running.0.clone();
        let metrics = Arc::clone(&self.metrics);
        let (sender, result) = oneshot::channel();
        let work = move || {
            let timer = metrics.codec_seconds.start_timer();
            let outcome = flag.run(|| job(memory));
            timer.observe_duration();
            drop(thread);
            // Nobody waits for a job that was cancelled.
            if let Ok(value) = outcome {
                drop(sender.send(value));
            }
        };
        self.runnable.try_send(Box::new(work)).expect("the queue has room for each permit");

        match timeout(limit, result).await {
            Ok(result) => result.map_err(|_| SchedulerError::Panicked),
            Err(_) => Err(SchedulerError::TooSlow { timeout: limit }),
        }
    }

    fn count_queued(&self, change: i64) {
        self.metrics.codec_queue.add(change);
        self.backlog.update(self.metrics.codec_queue.get() as usize);
    }
}

/// Counts a job as waiting, until this is dropped.
struct QueuedJob<'a>(&'a Scheduler);

impl<'a> QueuedJob<'a> {
    fn new(scheduler: &'a Scheduler) -> Self {
        scheduler.count_queued(1);
        Self(scheduler)
    }
}

impl Drop for QueuedJob<'_> {
    fn drop(&mut self) {
        self.0.count_queued(-1);
    }
}

/// Cancels a job when nobody waits for its result any more.
struct CancelOnDrop(CancelFlag);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// How a visitor's request waits for the share of all visitors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Queueing {
    /// It keeps its place. That suits a job, because only running jobs are in its way.
    InOrder,
    /// It goes to the end of the queue after each [`BLOCKING_TIME_MAX`]. That suits an upload,
    /// because a slow one may be in its way for minutes.
    LetOthersPass,
}

/// An amount of memory, which requests get in the order in which they ask.
pub struct Budget {
    bytes: AtomicU64,
    /// A request of the own user may be larger by this much. It then takes the whole budget.
    spare_bytes: u64,
    all: Arc<Semaphore>,
    /// A request first takes its memory from the share of its client: the own user, or a visitor's
    /// address. A visitor then takes it from `visitor_share`. Only then does it wait for `all`. So
    /// a client that asks for too much delays only itself.
    own_share: Arc<Semaphore>,
    /// The shares of the addresses that have memory, or wait for some.
    address_shares: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
    address_share_bytes: u64,
    visitor_share: Arc<Semaphore>,
    visitor_share_bytes: u64,
    /// The memory of the responses that have not been read to their end.
    response_bytes: watch::Sender<u64>,
    /// The sum of all uploads so far.
    arrived_bytes: AtomicU64,
    /// Notified while the own user waits for visitors.
    wanted: Arc<Notify>,
    queue_timeout: Duration,
    rt: ClientRt,
}

impl Budget {
    fn new(bytes: u64, visitor_share_bytes: u64, queue_timeout: Duration, rt: ClientRt) -> Self {
        Self {
            bytes: AtomicU64::new(bytes),
            spare_bytes: 0,
            all: semaphore(bytes),
            own_share: semaphore(bytes),
            address_shares: Mutex::default(),
            address_share_bytes: bytes / 2,
            visitor_share: semaphore(visitor_share_bytes),
            visitor_share_bytes,
            response_bytes: watch::Sender::new(0),
            arrived_bytes: AtomicU64::new(0),
            wanted: Arc::default(),
            queue_timeout,
            rt,
        }
    }

    /// Returns the size of the budget.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the most that one job of `requester` may need.
    pub fn bytes_max(&self, requester: &Requester) -> u64 {
        self.bytes() + if matches!(requester, Requester::Own) { self.spare_bytes } else { 0 }
    }

    /// Returns the memory that is reserved now.
    pub fn reserved_bytes(&self) -> u64 {
        self.bytes().saturating_sub(self.all.available_permits() as u64 * PERMIT_BYTES)
    }

    /// Lowers the size of the budget towards `bytes`, as far as its memory is free now.
    pub fn shrink_to(&self, bytes: u64) {
        let excess = self.bytes().saturating_sub(bytes) / PERMIT_BYTES;
        let removed = self.all.forget_permits(excess as usize) as u64;
        self.bytes.fetch_sub(removed * PERMIT_BYTES, Ordering::Relaxed);
    }

    /// Notes that `bytes` of an upload have arrived.
    pub fn record_arrival(&self, bytes: u64) {
        self.arrived_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Waits until `bytes` are free. While other uploads make progress, that may take longer than
    /// the queue's timeout. Cancel-safe.
    ///
    /// # Errors
    /// [`SchedulerError::TooLarge`] if they never are, and [`SchedulerError::Busy`].
    pub async fn reserve(
        &self,
        requester: &Requester,
        bytes: u64,
    ) -> Result<Reservation, SchedulerError> {
        let bytes = self.part_to_reserve(requester, bytes, self.address_share_bytes)?;
        let waiting = async {
            let client_share = self.client_share(requester, bytes).await;
            self.wait_for(requester, client_share, bytes, Queueing::LetOthersPass).await
        };
        let upload_steps = || self.arrived_bytes.load(Ordering::Relaxed) / UPLOAD_STEP_BYTES;
        while_moving(self.queue_timeout, TRANSFER_TIMEOUT, upload_steps, waiting).await
    }

    /// Returns how much of the budget a request for `bytes` takes.
    fn part_to_reserve(
        &self,
        requester: &Requester,
        bytes: u64,
        visitor_bytes_max: u64,
    ) -> Result<u64, SchedulerError> {
        let (max_bytes, is_machine_limit) = match requester {
            Requester::Own => (self.bytes_max(requester), self.spare_bytes > 0),
            Requester::Visitor { .. } => (visitor_bytes_max, false),
        };
        if bytes > max_bytes {
            return Err(SchedulerError::TooLarge { bytes, max_bytes, is_machine_limit });
        }
        Ok(bytes.min(self.bytes()))
    }

    /// Waits until the memory of the unread responses meets `condition`.
    async fn wait_for_response_bytes(&self, condition: impl Fn(u64) -> bool) {
        let mut response_bytes = self.response_bytes.subscribe();
        // This cannot fail, because `self` has the sender.
        let _ = response_bytes.wait_for(|bytes| condition(*bytes)).await;
    }

    /// Waits for `bytes` of the share of the own user, or of a visitor's address.
    async fn client_share(&self, requester: &Requester, bytes: u64) -> OwnedSemaphorePermit {
        let share = match requester {
            Requester::Own => Arc::clone(&self.own_share),
            Requester::Visitor { address, .. } => self.address_share(*address),
        };
        acquire(&share, permits(bytes)).await
    }

    /// Waits for `bytes` of the share of all visitors.
    async fn visitor_share(&self, bytes: u64, queueing: Queueing) -> OwnedSemaphorePermit {
        if queueing == Queueing::InOrder {
            return acquire(&self.visitor_share, permits(bytes)).await;
        }
        loop {
            let in_queue = acquire(&self.visitor_share, permits(bytes));
            if let Ok(share) = timeout(BLOCKING_TIME_MAX, in_queue).await {
                return share;
            }
        }
    }

    fn address_share(&self, address: IpAddr) -> Arc<Semaphore> {
        let mut shares = self.address_shares.lock();
        if let Some(share) = shares.get(&address).and_then(Weak::upgrade) {
            return share;
        }
        shares.retain(|_, share| share.strong_count() > 0);
        let share = semaphore(self.address_share_bytes);
        shares.insert(address, Arc::downgrade(&share));
        share
    }

    async fn wait_for(
        &self,
        requester: &Requester,
        client_share: OwnedSemaphorePermit,
        bytes: u64,
        queueing: Queueing,
    ) -> Reservation {
        let response = ResponseCount { total: self.response_bytes.clone(), bytes: 0 };
        // The budget may have shrunk while the request waited for its share.
        let bytes = bytes.min(self.bytes());
        match requester {
            Requester::Own => {
                let mut acquiring = std::pin::pin!(acquire(&self.all, permits(bytes)));
                let memory = loop {
                    match timeout(EVICTION_INTERVAL, &mut acquiring).await {
                        Ok(memory) => break memory,
                        Err(_) => self.wanted.notify_waiters(),
                    }
                };
                Reservation { memory, client_share, visitor_share: None, response, _eviction: None }
            }
            Requester::Visitor { connection, .. } => {
                let share_bytes = bytes.min(self.visitor_share_bytes);
                let visitor_share = Some(self.visitor_share(share_bytes, queueing).await);
                let memory = acquire(&self.all, permits(bytes)).await;
                let eviction = self.evict_when_wanted(connection.clone());
                Reservation {
                    memory,
                    client_share,
                    visitor_share,
                    response,
                    _eviction: Some(eviction),
                }
            }
        }
    }

    fn evict_when_wanted(&self, connection: CancellationToken) -> AbortOnDropHandle<()> {
        let grace = self.queue_timeout / GRACE_DIVISOR;
        let wanted = Arc::clone(&self.wanted);
        AbortOnDropHandle::new(self.rt.spawn("eviction", async move {
            tokio::time::sleep(grace).await;
            wanted.notified().await;
            connection.cancel();
        }))
    }
}

/// Memory of a [`Budget`]. It is released on drop.
#[derive(Debug)]
pub struct Reservation {
    memory: OwnedSemaphorePermit,
    client_share: OwnedSemaphorePermit,
    /// Only a visitor has this, until its response is ready.
    visitor_share: Option<OwnedSemaphorePermit>,
    response: ResponseCount,
    /// Only a visitor has this task.
    _eviction: Option<AbortOnDropHandle<()>>,
}

impl Reservation {
    /// Releases what exceeds `bytes`.
    pub fn shrink(&mut self, bytes: u64) {
        let shares = [&mut self.memory, &mut self.client_share].into_iter();
        for permit in shares.chain(&mut self.visitor_share) {
            let excess = permit.num_permits().saturating_sub(permits(bytes) as usize);
            drop(permit.split(excess));
        }
    }

    /// Returns the reservation of a response of `bytes`, for which other visitors need not wait.
    pub fn into_response(mut self, bytes: u64) -> Self {
        self.shrink(bytes);
        self.response.set(self.memory.num_permits() as u64 * PERMIT_BYTES);
        Self { visitor_share: None, ..self }
    }
}

/// A reservation's part of [`Budget::response_bytes`], which is zero until its response is ready.
#[derive(Debug)]
struct ResponseCount {
    total: watch::Sender<u64>,
    bytes: u64,
}

impl ResponseCount {
    fn set(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if before != bytes {
            self.total.send_modify(|total| *total = *total - before + bytes);
        }
    }
}

impl Drop for ResponseCount {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Waits for a place in a queue. `steps` counts how far that queue has moved. The wait ends if the
/// queue stands still for `queue_timeout`, and after `wait_max` even if it moves.
async fn while_moving<T>(
    queue_timeout: Duration,
    wait_max: Duration,
    steps: impl Fn() -> u64,
    waiting: impl Future<Output = T>,
) -> Result<T, SchedulerError> {
    let mut waiting = std::pin::pin!(waiting);
    let started = clock::now();
    loop {
        let steps_before = steps();
        if let Ok(admitted) = timeout(queue_timeout, &mut waiting).await {
            return Ok(admitted);
        }
        if steps() == steps_before || started.elapsed() >= wait_max {
            return Err(SchedulerError::Busy { timeout: started.elapsed() });
        }
    }
}

fn semaphore(bytes: u64) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(bytes.div_ceil(PERMIT_BYTES) as usize))
}

fn permits(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX)
}

/// Waits behind all earlier callers, because the semaphores of tokio are fair.
async fn acquire(semaphore: &Arc<Semaphore>, permits: u32) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_many_owned(permits).await.expect("no semaphore is closed")
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;
    use stegcluster_imaging::cancel::checkpoint;

    use super::*;

    const MIB: u64 = 1 << 20;
    const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

    /// Returns a scheduler with 64 MiB for bodies, 192 MiB for jobs, and one thread for each side.
    fn scheduler() -> Arc<Scheduler> {
        let limits = SchedulerLimits {
            memory_bytes: 256 * MIB,
            spare_bytes: 0,
            threads: 1,
            queue_timeout: QUEUE_TIMEOUT,
        };
        let rt = ClientRt::new(tokio::runtime::Handle::current());
        Scheduler::start(limits, &rt, Arc::new(Metrics::new()), CodecBacklog::default()).unwrap()
    }

    #[tokio::test]
    async fn only_the_own_user_gets_the_memory_that_the_machine_can_spare() {
        let rt = ClientRt::new(tokio::runtime::Handle::current());
        let budget =
            Budget { spare_bytes: 96 * MIB, ..Budget::new(64 * MIB, 48 * MIB, QUEUE_TIMEOUT, rt) };
        let refused = budget.reserve(&visitor(), 33 * MIB).await.unwrap_err();
        assert!(refused.to_string().ends_with("raise memory_mib"), "{refused}");
        let refused = budget.reserve(&Requester::Own, 161 * MIB).await.unwrap_err();
        assert!(refused.to_string().ends_with("a machine with more memory"), "{refused}");
        let _large = budget.reserve(&Requester::Own, 160 * MIB).await.unwrap();
        assert!(poll!(pin!(budget.reserve(&Requester::Own, MIB))).is_pending());
    }

    fn visitor_at(host: u8) -> Requester {
        Requester::Visitor {
            address: [10, 0, 0, host].into(),
            connection: CancellationToken::new(),
        }
    }

    fn visitor() -> Requester {
        visitor_at(1)
    }

    fn endless_job(started: oneshot::Sender<()>) -> impl FnOnce(Reservation) {
        move |_memory| {
            started.send(()).unwrap();
            loop {
                checkpoint();
                std::thread::yield_now();
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_get_memory_in_order_or_are_rejected() {
        let jobs = &scheduler().jobs;
        let error = jobs.reserve(&Requester::Own, 193 * MIB).await.unwrap_err();
        assert_eq!(
            error,
            SchedulerError::TooLarge {
                bytes: 193 * MIB,
                max_bytes: 192 * MIB,
                is_machine_limit: false
            }
        );

        let mut first = jobs.reserve(&Requester::Own, 100 * MIB).await.unwrap();
        let mut large = pin!(jobs.reserve(&Requester::Own, 150 * MIB));
        let mut small = pin!(jobs.reserve(&Requester::Own, MIB));
        assert!(poll!(&mut large).is_pending() && poll!(&mut small).is_pending());
        first.shrink(40 * MIB);
        let _held = (large.await.unwrap(), small.await.unwrap());
        assert_eq!(jobs.reserved_bytes(), 191 * MIB);
        let error = jobs.reserve(&Requester::Own, 2 * MIB).await.unwrap_err();
        assert_eq!(error, SchedulerError::Busy { timeout: QUEUE_TIMEOUT });
    }

    #[tokio::test(start_paused = true)]
    async fn one_address_leaves_half_of_the_memory_to_the_own_user() {
        let bodies = &scheduler().bodies;
        let visitor = visitor();
        let error = bodies.reserve(&visitor, 33 * MIB).await.unwrap_err();
        assert_eq!(
            error,
            SchedulerError::TooLarge {
                bytes: 33 * MIB,
                max_bytes: 32 * MIB,
                is_machine_limit: false
            }
        );
        let held = bodies.reserve(&visitor, 32 * MIB).await.unwrap();
        let mut next = pin!(bodies.reserve(&visitor, MIB));
        assert!(poll!(&mut next).is_pending());
        assert!(poll!(pin!(bodies.reserve(&Requester::Own, 32 * MIB))).is_ready());
        drop(held);
        next.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn uploads_of_one_address_leave_a_quarter_to_other_visitors_and_one_to_the_own_user() {
        let bodies = &scheduler().bodies;
        let [dripping, second, third] = [1, 2, 3].map(visitor_at);
        let held = bodies.reserve(&dripping, 32 * MIB).await.unwrap();
        let mut further = Box::pin(bodies.reserve(&dripping, 32 * MIB));
        assert!(poll!(&mut further).is_pending());
        let other = bodies.reserve(&second, 16 * MIB).await.unwrap();
        assert!(poll!(pin!(bodies.reserve(&third, MIB))).is_pending());
        assert!(poll!(pin!(bodies.reserve(&Requester::Own, 16 * MIB))).is_ready());

        drop((held, further, other));
        let _last = bodies.reserve(&visitor_at(4), MIB).await.unwrap();
        assert_eq!(bodies.address_shares.lock().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn upload_that_does_not_fit_beside_a_slow_one_lets_others_pass() {
        let bodies = &scheduler().bodies;
        let [slow, second, third] = [1, 2, 3].map(visitor_at);
        let held = bodies.reserve(&slow, 32 * MIB).await.unwrap();
        let mut large = pin!(bodies.reserve(&second, 32 * MIB));
        assert!(poll!(&mut large).is_pending(), "it is now the first in the queue");
        let started = clock::now();
        tokio::select! {
            result = &mut large => panic!("the large upload has ended: {result:?}"),
            result = bodies.reserve(&third, MIB) => drop(result.unwrap()),
        }
        assert!(started.elapsed() <= 2 * BLOCKING_TIME_MAX);
        drop(held);
        large.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn job_waits_for_as_long_as_other_jobs_finish() {
        let scheduler = scheduler();
        let _held = scheduler.jobs.reserve(&Requester::Own, 192 * MIB).await.unwrap();
        let mut waiting = pin!(scheduler.run(&Requester::Own, MIB, drop));
        assert!(poll!(&mut waiting).is_pending());
        scheduler.metrics.codec_seconds.observe(1.0);
        assert_eq!(waiting.await, Err(SchedulerError::Busy { timeout: 2 * QUEUE_TIMEOUT }));
    }

    #[tokio::test(start_paused = true)]
    async fn wait_in_a_queue_that_moves_has_a_limit() {
        let steps = AtomicU64::new(0);
        let moving = || steps.fetch_add(1, Ordering::Relaxed);
        let wait_max = 3 * QUEUE_TIMEOUT;
        let result = while_moving(QUEUE_TIMEOUT, wait_max, moving, std::future::pending::<()>());
        assert_eq!(result.await, Err(SchedulerError::Busy { timeout: wait_max }));
    }

    #[tokio::test(start_paused = true)]
    async fn large_job_keeps_its_place_behind_a_long_one() {
        let jobs = &scheduler().jobs;
        let admit = async |host, bytes| {
            let visitor = visitor_at(host);
            let client_share = jobs.client_share(&visitor, MIB).await;
            jobs.wait_for(&visitor, client_share, bytes, Queueing::InOrder).await
        };
        let long = admit(1, 10 * MIB).await;
        let mut large = pin!(admit(2, 96 * MIB));
        assert!(poll!(&mut large).is_pending());
        tokio::select! {
            _ = &mut large => panic!("the large job does not fit"),
            later = timeout(10 * BLOCKING_TIME_MAX, admit(3, MIB)) => assert!(later.is_err()),
        }
        drop(long);
        large.await;
    }

    #[tokio::test]
    async fn large_job_keeps_its_place_beside_a_response_that_is_read_quickly() {
        let scheduler = scheduler();
        let [reader, other] = [1, 2].map(visitor_at);
        let memory = scheduler.run(&reader, 160 * MIB, |memory| memory).await.unwrap();
        let mut large = pin!(scheduler.run(&other, 160 * MIB, |memory| memory));
        let mut later = pin!(scheduler.run(&other, MIB, drop));
        assert!(poll!(&mut large).is_pending() && poll!(&mut later).is_pending());
        let response = memory.into_response(40 * MIB);
        assert!(poll!(&mut large).is_pending() && poll!(&mut later).is_pending());
        drop(response);
        tokio::select! {
            result = &mut large => drop(result.unwrap()),
            result = &mut later => panic!("the later job has passed: {result:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn dripping_upload_does_not_extend_the_wait_for_memory() {
        let bodies = &scheduler().bodies;
        let _held = bodies.reserve(&Requester::Own, 64 * MIB).await.unwrap();
        let mut waiting = pin!(bodies.reserve(&Requester::Own, MIB));
        assert!(poll!(&mut waiting).is_pending());
        bodies.record_arrival(UPLOAD_STEP_BYTES - 1);
        assert_eq!(waiting.await.unwrap_err(), SchedulerError::Busy { timeout: QUEUE_TIMEOUT });
    }

    #[tokio::test]
    async fn unread_responses_delay_only_their_own_address_and_only_if_they_are_many() {
        let scheduler = scheduler();
        let [reader, other] = [1, 2].map(visitor_at);
        let respond = |memory: Reservation| memory.into_response(40 * MIB);
        let _first = scheduler.run(&reader, 50 * MIB, respond).await.unwrap();
        // These jobs take the whole share of the visitors.
        scheduler.run(&reader, 150 * MIB, drop).await.unwrap();
        let _second = scheduler.run(&reader, 50 * MIB, respond).await.unwrap();
        let mut third = pin!(scheduler.run(&reader, 50 * MIB, respond));
        assert!(poll!(&mut third).is_pending());
        scheduler.run(&other, 110 * MIB, drop).await.unwrap();
        assert!(poll!(&mut third).is_pending());
    }

    #[tokio::test]
    async fn job_that_does_not_fit_beside_an_unread_response_lets_others_pass() {
        let scheduler = scheduler();
        let [reader, other] = [1, 2].map(visitor_at);
        let memory = scheduler.run(&reader, 160 * MIB, |memory| memory).await.unwrap();
        let mut large = pin!(scheduler.run(&reader, 160 * MIB, drop));
        assert!(poll!(&mut large).is_pending(), "it is now the first in the queue");
        let response = memory.into_response(40 * MIB);
        tokio::select! {
            result = &mut large => panic!("the large job has ended: {result:?}"),
            result = scheduler.run(&other, MIB, drop) => result.unwrap(),
        }
        drop(response);
        large.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn visitor_is_disconnected_only_after_its_grace_and_in_the_way_of_the_own_user() {
        let jobs = &scheduler().jobs;
        let connection = CancellationToken::new();
        let slow =
            Requester::Visitor { address: [10, 0, 0, 9].into(), connection: connection.clone() };
        let held = jobs.reserve(&slow, 96 * MIB).await.unwrap();
        jobs.reserve(&visitor(), MIB).await.unwrap_err();
        let own = jobs.reserve(&Requester::Own, 96 * MIB).await.unwrap();
        jobs.reserve(&Requester::Own, 150 * MIB).await.unwrap_err();
        assert!(!connection.is_cancelled());
        drop((held, own));

        let since = clock::now();
        let held = jobs.reserve(&slow, 96 * MIB).await.unwrap();
        let disconnecting = async {
            connection.cancelled().await;
            drop(held);
        };
        let (photo, ()) = tokio::join!(jobs.reserve(&Requester::Own, 150 * MIB), disconnecting);
        assert!(photo.is_ok() && since.elapsed() >= QUEUE_TIMEOUT / GRACE_DIVISOR);
    }

    #[tokio::test]
    async fn budget_shrinks_only_by_what_is_free() {
        let jobs = &scheduler().jobs;
        let held = jobs.reserve(&Requester::Own, 180 * MIB).await.unwrap();
        jobs.shrink_to(100 * MIB);
        assert_eq!(jobs.bytes(), 180 * MIB);
        drop(held);
        jobs.shrink_to(100 * MIB);
        assert_eq!((jobs.bytes(), jobs.reserved_bytes()), (100 * MIB, 0));
    }

    #[tokio::test]
    async fn slow_job_of_a_visitor_blocks_only_visitors_and_ends_with_its_client() {
        let scheduler = scheduler();
        let visitor = visitor();
        let (started, has_started) = oneshot::channel();
        let mut slow = Box::pin(scheduler.run(&visitor, 150 * MIB, endless_job(started)));
        assert!(poll!(&mut slow).is_pending());
        has_started.await.unwrap();
        let mut next = pin!(scheduler.run(&visitor, MIB, drop));
        assert!(poll!(&mut next).is_pending());
        scheduler.run(&Requester::Own, MIB, drop).await.unwrap();
        assert_eq!(scheduler.metrics.codec_queue.get(), 1);
        drop(slow);
        next.await.unwrap();
        assert_eq!((scheduler.jobs.reserved_bytes(), scheduler.backlog.is_empty()), (0, true));
    }

    #[tokio::test(start_paused = true)]
    async fn job_ends_at_its_deadline() {
        let (started, _has_started) = oneshot::channel();
        let result = scheduler().run(&Requester::Own, 10 * MIB, endless_job(started)).await;
        assert_eq!(result, Err(SchedulerError::TooSlow { timeout: Duration::from_secs(70) }));
    }

    #[tokio::test]
    async fn panic_costs_no_thread_and_no_memory() {
        let scheduler = scheduler();
        for _ in 0..3 {
            let result = scheduler.run::<()>(&Requester::Own, 192 * MIB, |_| panic!("a bug")).await;
            assert_eq!(result, Err(SchedulerError::Panicked));
        }
        assert_eq!(scheduler.run(&Requester::Own, 192 * MIB, |_| 7).await, Ok(7));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn jobs_run_at_a_low_priority() {
        use rustix::process::{getpid, getpriority_process};

        let niceness = |_| getpriority_process(Some(rustix::thread::gettid())).unwrap();
        let expected = (getpriority_process(Some(getpid())).unwrap() + CODEC_NICENESS).min(19);
        assert_eq!(scheduler().run(&Requester::Own, 0, niceness).await, Ok(expected));
    }
}
