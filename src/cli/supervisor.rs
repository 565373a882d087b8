//! The processes beside a node: its supervisor, which acts on its exit code, and the hidden
//! commands that freeze or restart it during a drill.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use stegcluster_config::resolve::RESTART_VARIABLE;
use stegcluster_ops::client::StopSignal;
use stegcluster_platform::auth::access::{INHERITED_TOKEN_VARIABLE, local_token};
use stegcluster_platform::local_node::{self, LocalNode};
use stegcluster_platform::process::terminate;
use stegcluster_platform::rt::sleep_blocking;
use stegcluster_platform::{clock, net};
use stegcluster_server::node::restart::{REQUESTED_CRASH, same_node};
use stegcluster_server::node::signals;

use crate::exit;

/// Initial restart backoff. It is short to restore redundancy quickly.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// Upper bound of the backoff, which doubles with each crash.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// If the restart backoff exceeds this, the supervisor closes the client port, so that clients try
/// another node instead of waiting.
const PORT_OPEN_MAX: Duration = Duration::from_secs(1);
/// Uptime after which the backoff is reset.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

/// When the supervisor starts the node again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    /// For process 1, which leaves that to the container's runtime.
    Never,
    /// For `serve --supervise`. The supervisor owns the client port and passes it to each child, so
    /// connections queue during a restart instead of being refused. The child owns the Raft port,
    /// so peers detect a crash when that port closes.
    AfterCrash { listen: SocketAddr },
}

/// Runs this command line in a child process, forwards stop signals to it, and returns its last
/// exit code.
pub fn supervise(restart: Restart) -> anyhow::Result<exit::Code> {
    let stop = StopSignal::new();
    let running = Arc::new(Mutex::new(None));
    let stopping = stop.clone();
    let child = running.clone();
    let on_stop = move || {
        let child = child.lock();
        stopping.trigger();
        child.map(terminate);
    };
    signals::on_stop(on_stop, signals::log_sighup).context("cannot handle signals")?;
    let mut backoff = BACKOFF_MIN;
    let mut port = None;
    for attempt in 1_u64.. {
        if let Restart::AfterCrash { listen } = restart {
            // If this fails, the node tries to open the port itself and reports the error.
            port = port.or_else(|| net::open_for_child(listen).ok());
        }
        let started = clock::now();
        let node = start(restart, attempt, port.as_ref())?;
        {
            let mut running = running.lock();
            *running = Some(node);
            // Forward a signal that arrived before the child was spawned.
            if stop.is_triggered() {
                terminate(node);
            }
        }
        let status = wait_for(node).context("cannot wait for the node")?;
        *running.lock() = None;

        let code = exit::from_child(status);
        // A usage error is fatal only on the first start. After that, it may be transient.
        let is_usage_error = code == exit::USAGE && attempt == 1;
        let is_final = [exit::OK, exit::REMOVED, exit::CORRUPT].contains(&code);
        if restart == Restart::Never || stop.is_triggered() || is_usage_error || is_final {
            return Ok(code);
        }
        if started.elapsed() > BACKOFF_RESET_AFTER {
            backoff = BACKOFF_MIN;
        }
        if code == exit::RESTART || status.signal() == Some(REQUESTED_CRASH.as_raw()) {
            // The node was well enough to take the request, so it needs no backoff.
            tracing::info!(attempt, "the node stopped for a restart; starting it again");
            backoff = BACKOFF_MIN;
        } else {
            tracing::error!(attempt, cause = %status, "the node exited; starting it again");
        }
        if backoff > PORT_OPEN_MAX {
            port = None;
        }
        if stop.wait(backoff) {
            return Ok(code);
        }
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
    Ok(exit::FAILED)
}

/// Waits until `node` exits. Meanwhile reaps the orphans that process 1 inherits.
fn wait_for(node: Pid) -> std::io::Result<ExitStatus> {
    loop {
        if let Some((pid, status)) = retry_on_intr(|| wait(WaitOptions::empty()))?
            && pid == node
        {
            return Ok(ExitStatus::from_raw(status.as_raw()));
        }
    }
}

fn start(restart: Restart, attempt: u64, port: Option<&TcpListener>) -> anyhow::Result<Pid> {
    let mut command = same_node();
    command.args(std::env::args_os().skip(1)).env(INHERITED_TOKEN_VARIABLE, local_token());
    if attempt > 1 {
        command.env(RESTART_VARIABLE, "1");
    }
    if restart != Restart::Never {
        command.arg("--supervised");
    }
    if let Some(port) = port {
        let port = port.try_clone().context("cannot pass the client port to the node")?;
        // Pass the listener as stdin, like inetd.
        command.stdin(OwnedFd::from(port));
    }
    Ok(Pid::from_child(&command.spawn().context("the node cannot be started")?))
}

/// Stop a process, and resume it later
#[derive(Debug, clap::Args)]
pub struct FreezeArgs {
    pid: i32,
    duration_ms: u64,
}

/// Sends SIGSTOP to a node, and then SIGCONT. `/admin/faults` spawns this as a separate process,
/// because a stopped process cannot resume itself. It writes a byte when it is ready, and begins
/// when it reads one.
pub fn freeze(args: &FreezeArgs) -> anyhow::Result<exit::Code> {
    let pid = Pid::from_raw(args.pid).context("no process has this id")?;
    std::io::stdout().write_all(b"\n").context("the node has exited before its freeze")?;
    std::io::stdin().read_exact(&mut [0]).context("the node has exited before its freeze")?;
    kill_process(pid, Signal::STOP).context("cannot stop the process")?;
    sleep_blocking(Duration::from_millis(args.duration_ms));
    kill_process(pid, Signal::CONT).context("cannot resume the process")?;
    Ok(exit::OK)
}

/// Re-execute this binary with the given arguments after a delay
#[derive(Debug, clap::Args)]
pub struct RestartArgs {
    ms: u64,
    /// What to announce meanwhile, as JSON
    announcement: String,
    arguments: Vec<std::ffi::OsString>,
}

/// Waits for the downtime of an injected crash, then restarts the node with `exec`, keeping its
/// pid.
pub fn restart(args: RestartArgs) -> anyhow::Result<exit::Code> {
    // A node that has not announced itself has no address.
    if let Ok(node) = serde_json::from_str::<LocalNode>(&args.announcement)
        && let Ok(address) = node.address.parse()
    {
        // Ignore errors: the node fails in the same way when it starts, and logs it.
        let _ = local_node::announce(node, address, None);
    }
    sleep_blocking(Duration::from_millis(args.ms));
    Err(stegcluster_server::node::restart::exec(args.arguments))
        .context("the node cannot start again")
}
