//! The tokio runtimes of a node: one for Raft, and two with lower priority for clients.
//!
//! Clients on other machines, the *visitors*, have a runtime of their own. A runtime serves its
//! tasks in turn, so each step of the own user's request would otherwise wait for all visitors.

use std::time::Duration;

use rustix::process::{Signal, getpid, kill_process};
use stegcluster_platform::rt::{self, ClientRt, RaftRt};
use tokio::runtime::{Builder, Handle, Runtime};

/// Two threads are enough for Raft and the messages of peers. More would only add context switches.
const RAFT_THREADS_MAX: usize = 2;
/// Raft uses a single thread on machines with at most this many cores. Measured on two cores, one
/// thread gave up to 20 % more commits than two threads, and used a sixth less CPU when idle.
const FEW_CORES: usize = 2;
const CLIENT_THREADS: usize = 2;
/// The threads on which visitors' requests may block. More of them would take the cores from the
/// own user.
const VISITOR_BLOCKING_THREADS_MAX: usize = 4;
/// Niceness added to the threads that serve clients: when all cores are busy, Raft goes first.
const CLIENT_NICENESS: i32 = 5;
/// How long shutdown waits for tasks.
const STOP_TIMEOUT: Duration = Duration::from_secs(6);
/// How long the process may take to exit if threads hang. Then it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The Raft and client runtimes, shared between clones.
#[derive(Clone)]
pub struct Runtimes {
    pub raft: RaftRt,
    pub client: ClientRt,
    owned: std::sync::Arc<OwnedRuntimes>,
}

struct OwnedRuntimes {
    raft: Runtime,
    /// Keeps the client runtime alive.
    _client: Runtime,
    visitors: Runtime,
}

impl Runtimes {
    /// Starts the runtimes.
    pub fn start() -> std::io::Result<Self> {
        let raft = Builder::new_multi_thread()
            .worker_threads(raft_threads())
            .thread_name("raft")
            .enable_all()
            .build()?;
        let client = client_builder("client").build()?;
        let visitors =
            client_builder("visitor").max_blocking_threads(VISITOR_BLOCKING_THREADS_MAX).build()?;
        Ok(Self {
            raft: RaftRt::new(raft.handle().clone()),
            client: ClientRt::new(client.handle().clone()),
            owned: std::sync::Arc::new(OwnedRuntimes { raft, _client: client, visitors }),
        })
    }

    /// Returns the runtime for the connections of other machines.
    pub fn visitors(&self) -> Handle {
        self.owned.visitors.handle().clone()
    }

    /// Runs `future` on the Raft runtime, and blocks the current thread until it is done.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.owned.raft.block_on(future)
    }

    /// Stops the client tasks, then the Raft tasks.
    pub fn stop(&self) {
        let stopping = async {
            self.client.stop().await;
            self.raft.stop().await;
        };
        if self.block_on(async { tokio::time::timeout(STOP_TIMEOUT, stopping).await }).is_err() {
            tracing::warn!("some tasks did not finish in time");
        }
    }

    /// Cancels all tasks without waiting for them, since threads may hang in the kernel.
    pub fn abandon(&self) {
        // This also closes the ports and connections, so peers notice immediately that this node is
        // gone.
        self.client.token().cancel();
        self.raft.token().cancel();
        #[allow(clippy::mem_forget, reason = "a runtime that is dropped waits for its threads")]
        std::mem::forget(self.clone());
    }
}

/// Returns the settings of a runtime that serves clients.
fn client_builder(thread_name: &str) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder
        .worker_threads(CLIENT_THREADS)
        .thread_name(thread_name)
        .on_thread_start(|| rt::lower_priority(CLIENT_NICENESS))
        .enable_all();
    builder
}

/// Returns the number of Raft threads for the available cores.
fn raft_threads() -> usize {
    // If the number of cores is unknown, assume a large machine.
    match std::thread::available_parallelism() {
        Ok(cores) if cores.get() <= FEW_CORES => 1,
        Ok(_) | Err(_) => RAFT_THREADS_MAX,
    }
}

/// Kills this process after [`EXIT_TIMEOUT`], in case it hangs in `exit`, where libraries wait for
/// their threads.
pub fn kill_later() {
    let killer = std::thread::Builder::new().name("last-resort".into()).spawn(|| {
        rt::sleep_blocking(EXIT_TIMEOUT);
        let _ = kill_process(getpid(), Signal::KILL);
    });
    if let Err(error) = killer {
        tracing::error!(cause = %error, "cannot start the timer that ends this process if it \
            hangs at exit; if it hangs, use `kill -9`");
    }
}
