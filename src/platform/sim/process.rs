//! Simulates processes. Every task belongs to the process that spawned it. Killing a process aborts
//! all its tasks and drops their resources. A frozen process runs no tasks, but its sockets stay
//! open.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;

use super::random;

#[derive(Default)]
struct Process {
    frozen: bool,
    /// Tasks that were woken while the process was frozen.
    waiting: Vec<Waker>,
    tasks: Vec<AbortHandle>,
    /// Offset of the process's wall clock.
    clock_ahead_ms: i64,
}

thread_local! {
    static CURRENT: Cell<Option<IpAddr>> = const { Cell::new(None) };
    /// Forced yields per 1,000 polls, to randomise the task order.
    static YIELD_RATE: Cell<u64> = const { Cell::new(0) };
    /// Number of polls at the current simulated instant.
    static POLLS: Cell<(Option<Instant>, u64)> = const { Cell::new((None, 0)) };
    static PROCESSES: RefCell<BTreeMap<IpAddr, Process>> = const { RefCell::new(BTreeMap::new()) };
}

/// Maximum polls at one simulated instant. More indicate a busy loop.
const POLLS_MAX: u64 = 500_000;
/// Handles of finished tasks are removed when a process has this many handles.
const PRUNE_THRESHOLD: usize = 256;

pub(super) fn reset_all() {
    CURRENT.set(None);
    YIELD_RATE.set(0);
    POLLS.set((None, 0));
    PROCESSES.take();
}

/// Sets the number of forced yields per 1,000 polls.
pub fn set_yield_rate(per_thousand: u64) {
    YIELD_RATE.set(per_thousand);
}

fn count_poll() {
    let now = Some(Instant::now());
    let (at, polls) = POLLS.get();
    POLLS.set((now, if at == now { polls + 1 } else { 0 }));
    assert!(polls < POLLS_MAX, "a task is in an endless loop: {polls} polls while no time passed");
}

fn with<T>(host: IpAddr, change: impl FnOnce(&mut Process) -> T) -> T {
    PROCESSES.with_borrow_mut(|processes| change(processes.entry(host).or_default()))
}

/// Returns the current process's host.
///
/// # Panics
/// Outside of a simulated process.
pub fn host() -> IpAddr {
    CURRENT.get().expect("a task of a simulated process")
}

/// Like [`host`], but returns `None` outside of a simulated process.
pub fn try_host() -> Option<IpAddr> {
    CURRENT.get()
}

/// A future that runs as part of one process.
pub struct HostedFuture<F> {
    host: Option<IpAddr>,
    future: Pin<Box<F>>,
}

/// Binds `future` to the current process.
pub fn hosted<F: Future>(future: F) -> HostedFuture<F> {
    HostedFuture { host: CURRENT.get(), future: Box::pin(future) }
}

/// Restores the previous process when dropped.
struct EnterGuard(Option<IpAddr>);

impl Drop for EnterGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

/// Runs `work` as part of `host`'s process.
pub fn enter<T>(host: IpAddr, work: impl FnOnce() -> T) -> T {
    let _guard = EnterGuard(CURRENT.replace(Some(host)));
    work()
}

impl<F: Future> Future for HostedFuture<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Some(host) = self.host else { return self.future.as_mut().poll(context) };
        let frozen = with(host, |process| {
            if process.frozen {
                process.waiting.push(context.waker().clone());
            }
            process.frozen
        });
        if frozen {
            return Poll::Pending;
        }
        count_poll();
        let rate = YIELD_RATE.get();
        if rate > 0 && random::draw(|rng| rng.range(0..=999)) < rate {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        enter(host, || self.future.as_mut().poll(context))
    }
}

/// Registers a task to be aborted when the current process is killed.
pub fn register_task(task: AbortHandle) {
    if let Some(host) = CURRENT.get() {
        with(host, |process| {
            if process.tasks.len() >= PRUNE_THRESHOLD {
                process.tasks.retain(|task| !task.is_finished());
            }
            process.tasks.push(task);
        });
    }
}

/// Spawns a task that belongs to the current process.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    #[allow(clippy::disallowed_methods, reason = "all other code spawns through this")]
    let task = tokio::spawn(hosted(future));
    register_task(task.abort_handle());
    task
}

/// Spawns a task that belongs to `host`'s process.
pub fn spawn_on<F>(host: IpAddr, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    enter(host, || spawn(future))
}

/// Kills the process, like SIGKILL: aborts its tasks and drops their resources.
pub fn kill(host: IpAddr) {
    let (tasks, waiting) = with(host, |process| {
        process.frozen = false;
        (std::mem::take(&mut process.tasks), std::mem::take(&mut process.waiting))
    });
    tasks.iter().for_each(AbortHandle::abort);
    waiting.into_iter().for_each(Waker::wake);
}

/// Freezes the process, like SIGSTOP.
pub fn freeze(host: IpAddr) {
    with(host, |process| process.frozen = true);
}

/// Resumes the process, like SIGCONT. Expired timers fire immediately.
pub fn thaw(host: IpAddr) {
    let waiting = with(host, |process| {
        process.frozen = false;
        std::mem::take(&mut process.waiting)
    });
    waiting.into_iter().for_each(Waker::wake);
}

/// Offsets a host's wall clock from simulated time. The monotonic clock is unaffected.
pub fn set_clock(host: IpAddr, ahead_ms: i64) {
    with(host, |process| process.clock_ahead_ms = ahead_ms);
}

/// Returns the current process's wall clock offset, in milliseconds.
pub fn clock_ahead_ms() -> i64 {
    CURRENT.get().map_or(0, |host| with(host, |process| process.clock_ahead_ms))
}
