//! Handles to the runtimes of Raft and of clients. Each has a type of its own ([`RaftRt`], [`ClientRt`]), so the
//! compiler checks on which runtime a task runs.
//!
//! Every task has a name, and must end when its runtime's token is cancelled. Raft, the detector
//! and the peer port have their own runtime, so that client requests cannot delay a heartbeat.

use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

/// Blocks the current thread for `duration`. Never call this on a runtime's thread.
pub fn sleep_blocking(duration: Duration) {
    // The channel stays empty and only serves as a timer.
    let (_sender, never) = std::sync::mpsc::sync_channel::<()>(0);
    let _ = never.recv_timeout(duration);
}

/// Makes the current thread nicer than the main thread, by `niceness`. This works only on Linux,
/// where each thread has a priority of its own.
#[cfg(target_os = "linux")]
pub fn lower_priority(niceness: i32) {
    use rustix::process::{getpid, getpriority_process, setpriority_process};

    // The thread's own value is no base, because it may be inherited from one that is nice already.
    let result = getpriority_process(Some(getpid()))
        .and_then(|base| setpriority_process(Some(rustix::thread::gettid()), base + niceness));
    if let Err(error) = result {
        tracing::debug!(cause = %error, "failed to lower the thread's priority");
    }
}

/// Does nothing, because on this system all threads of a process have one priority.
#[cfg(not(target_os = "linux"))]
pub fn lower_priority(_niceness: i32) {}

/// The runtime for Raft, the failure detector and the Raft port. Its tasks must not block.
pub type RaftRt = Rt<RaftMarker>;
/// The runtime for the client port.
pub type ClientRt = Rt<ClientMarker>;

/// The type parameter of [`RaftRt`].
#[derive(Debug, Clone)]
pub struct RaftMarker;
/// The type parameter of [`ClientRt`].
#[derive(Debug, Clone)]
pub struct ClientMarker;

/// A runtime handle with its tasks and their cancellation token.
#[derive(Debug, Clone)]
pub struct Rt<Kind> {
    handle: Handle,
    tasks: TaskTracker,
    token: CancellationToken,
    kind: PhantomData<Kind>,
}

impl<Kind> Rt<Kind> {
    /// Wraps `handle`, with no tasks yet.
    pub fn new(handle: Handle) -> Self {
        Self {
            handle,
            tasks: TaskTracker::new(),
            token: CancellationToken::new(),
            kind: PhantomData,
        }
    }

    /// Returns a handle with the same tasks and token, whose new tasks run on the caller's runtime.
    pub fn on_current_runtime(&self) -> Self {
        Self {
            handle: Handle::current(),
            tasks: self.tasks.clone(),
            token: self.token.clone(),
            kind: PhantomData,
        }
    }

    /// Runs `future` to completion, even if the returned handle is dropped.
    pub fn spawn<F>(&self, name: &'static str, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        // Box the future, so that tokio's task code is compiled only once, not for every type of
        // future.
        let future: Pin<Box<dyn Future<Output = F::Output> + Send>> = Box::pin(future);
        let future = future.instrument(tracing::trace_span!("task", name));
        #[cfg(feature = "simulation")]
        let future = crate::sim::process::hosted(future);
        let task = self.tasks.spawn_on(future, &self.handle);
        #[cfg(feature = "simulation")]
        crate::sim::process::register_task(task.abort_handle());
        task
    }

    /// Runs `future` until the runtime stops. Then `future` is dropped at an await point, so it
    /// must be cancel-safe.
    pub fn spawn_until_stop<F>(&self, name: &'static str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let token = self.token.clone();
        self.spawn(name, async move {
            tokio::select! {
                () = token.cancelled() => {}
                () = future => {}
            }
        });
    }

    /// Runs `job` on a thread where it may block, for example on the disk.
    pub async fn blocking<T, J>(&self, job: J) -> T
    where
        T: Send + 'static,
        J: FnOnce() -> T + Send + 'static,
    {
        #[cfg(not(feature = "simulation"))]
        let running = self.handle.spawn_blocking(job);
        // Spawn a task, so that the job completes even if the caller is cancelled, as with
        // `spawn_blocking`.
        #[cfg(feature = "simulation")]
        let running = {
            crate::sim::disk::delay().await;
            crate::sim::process::spawn(crate::sim::thread::run(job))
        };
        match running.await {
            Ok(value) => value,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and will drop this task too.
            Err(_) => std::future::pending().await,
        }
    }

    /// Runs a blocking producer. `job` receives a `send` function, which blocks while `sink` is
    /// full and returns false once it is closed.
    pub async fn produce<T, J>(&self, sink: mpsc::Sender<T>, job: J)
    where
        T: Send + 'static,
        J: FnOnce(&mut dyn FnMut(T) -> bool) + Send + 'static,
    {
        self.blocking(move || job(&mut |item| send_blocking(&sink, item))).await;
    }

    /// Runs a blocking consumer. `job` receives a `recv` function, which blocks while `source` is
    /// empty and returns `None` once it is closed.
    pub async fn consume<I, T, J>(&self, mut source: mpsc::Receiver<I>, job: J) -> T
    where
        I: Send + 'static,
        T: Send + 'static,
        J: FnOnce(&mut dyn FnMut() -> Option<I>) -> T + Send + 'static,
    {
        self.blocking(move || job(&mut || recv_blocking(&mut source))).await
    }

    /// Returns the token that is cancelled when the runtime stops.
    pub fn token(&self) -> &CancellationToken {
        &self.token
    }

    /// Cancels the token and waits for all tasks.
    pub async fn stop(&self) {
        self.token.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Starts a thread that may block.
#[cfg(not(feature = "simulation"))]
pub fn start_thread(name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    std::thread::Builder::new().name(name.into()).spawn(work).map(drop)
}

/// Starts a simulated thread, which exits with its simulated process.
#[cfg(feature = "simulation")]
#[allow(clippy::unnecessary_wraps, reason = "as with real threads")]
pub fn start_thread(_name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    crate::sim::process::spawn(crate::sim::thread::run(work));
    Ok(())
}

/// Blocks the current thread until an item arrives. Returns `None` once the channel is closed.
pub fn recv_blocking<T>(source: &mut mpsc::Receiver<T>) -> Option<T> {
    #[cfg(not(feature = "simulation"))]
    return source.blocking_recv();
    #[cfg(feature = "simulation")]
    return crate::sim::thread::block_on(source.recv());
}

/// Sends `item`, blocking while `sink` is full. Returns false if the channel is closed.
fn send_blocking<T>(sink: &mpsc::Sender<T>, item: T) -> bool {
    #[cfg(not(feature = "simulation"))]
    return sink.blocking_send(item).is_ok();
    #[cfg(feature = "simulation")]
    return crate::sim::thread::block_on(sink.send(item)).is_ok();
}
