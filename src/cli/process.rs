//! Functions for the process itself: the supervisor that restarts a node after a crash, the
//! protection of memory and files, and the hidden commands that wake or restart a node in a drill.

use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, ExitCode};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};

use super::exit;
use crate::clock;
use crate::host::net;
use crate::host::rt::pause_thread;
use crate::node::signals;
use crate::tools::client::Stop;

/// Delay before the first restart. Short, because the cluster needs this node.
const DELAY_MIN: Duration = Duration::from_millis(100);
/// The delay doubles with each crash, up to this.
const DELAY_MAX: Duration = Duration::from_secs(10);
/// If the delay before a restart is longer than this, close the client port, so that clients ask
/// another node.
const PORT_OPEN_MAX: Duration = Duration::from_secs(1);
/// If a node ran longer than this before it crashed, the next delay is the minimum again.
const WELL_AFTER: Duration = Duration::from_secs(60);

/// `serve --supervise`: runs the node as a child with the same arguments and `--supervised`, and
/// starts it again after each crash, until it stops normally or is told to stop.
///
/// The supervisor opens the client port `listen` and hands it to each child. So clients that
/// connect between a crash and the restart wait a moment instead of being refused. The child opens
/// the Raft port itself. So the Raft port closes when the node crashes, and the other nodes notice
/// the crash.
///
/// # Errors
/// The node cannot be started, or signals cannot be caught.
pub fn supervise(listen: SocketAddr) -> anyhow::Result<ExitCode> {
    let (stop, running) = (Stop::new(), Arc::new(Mutex::new(None)));
    let (stopping, child) = (stop.clone(), running.clone());
    let on_stop = move || {
        let child = child.lock().unwrap_or_else(PoisonError::into_inner);
        stopping.trip();
        child.map(terminate);
    };
    signals::on_stop(on_stop, signals::say_hung_up).context("signals cannot be caught")?;
    let mut delay = DELAY_MIN;
    let mut port = None;
    for attempt in 1_u64.. {
        // If this fails, the node tries to open the port itself and reports the error.
        port = port.or_else(|| net::open_for_child(listen).ok());
        let started = clock::now();
        let mut node = start(port.as_ref())?;
        {
            let mut running = running.lock().unwrap_or_else(PoisonError::into_inner);
            let pid = running.insert(Pid::from_child(&node));
            // If a signal came before the node had started, pass the signal on now.
            if stop.is_tripped() {
                terminate(*pid);
            }
        }
        let status = node.wait().context("cannot wait for the node")?;
        *running.lock().unwrap_or_else(PoisonError::into_inner) = None;

        // A node that a signal killed has no exit code.
        let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::FAILED);
        // Wrong usage at the first start must be fixed by the user. Later it may be a temporary
        // problem, so try again.
        let wrong_usage = code == exit::USAGE && attempt == 1;
        let for_good = [exit::OK, exit::REMOVED, exit::DAMAGED].contains(&code);
        if stop.is_tripped() || wrong_usage || for_good {
            return Ok(ExitCode::from(code));
        }
        if started.elapsed() > WELL_AFTER {
            delay = DELAY_MIN;
        }
        if code == exit::RESTART {
            // This was a requested restart and not a crash, so reset the delay.
            tracing::info!(attempt, "the node stopped for a restart; starting it again");
            delay = DELAY_MIN;
        } else {
            tracing::error!(attempt, cause = %status, "the node ended; starting it again");
        }
        if delay > PORT_OPEN_MAX {
            port = None;
        }
        if stop.wait(delay) {
            return Ok(ExitCode::from(code));
        }
        delay = (delay * 2).min(DELAY_MAX);
    }
    Ok(ExitCode::from(exit::FAILED))
}

fn terminate(node: Pid) {
    // Ignore errors: the node may have ended just now.
    let _ = kill_process(node, Signal::TERM);
}

fn start(port: Option<&TcpListener>) -> anyhow::Result<Child> {
    let program = std::env::current_exe().context("cannot find the file of this program")?;
    let mut command = Command::new(program);
    command.args(std::env::args_os().skip(1)).arg("--supervised");
    if let Some(port) = port {
        let port = port.try_clone().context("cannot pass the client port to the node")?;
        // The child gets the port as its standard input, as from inetd.
        command.stdin(OwnedFd::from(port));
    }
    command.spawn().context("the node cannot be started")
}

/// Makes this process end when its parent, the supervisor, ends, even if the supervisor is killed.
/// Works only on Linux.
pub fn end_with_parent() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_parent_process_death_signal(Some(Signal::TERM)) {
        tracing::warn!(cause = %error, "the node would outlive a killed supervisor");
    }
}

/// Disables core dumps, and prevents other processes of the same user from reading or tracing this
/// process (prctl(2), `PR_SET_DUMPABLE`). Root can still do so. Programs that this process starts
/// are not protected. If the kernel refuses, this function only logs a warning.
pub fn keep_memory_private() {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{DumpableBehavior, set_dumpable_behavior};
        if let Err(error) = set_dumpable_behavior(DumpableBehavior::NotDumpable) {
            tracing::warn!(cause = %error, "this process's memory can be dumped");
        }
    }
    // This also works on systems without `PR_SET_DUMPABLE`.
    if let Err(error) = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }) {
        tracing::warn!(cause = %error, "core dumps cannot be turned off");
    }
}

/// Makes new files of this process inaccessible to other users.
pub fn write_for_this_user_only() {
    use rustix::fs::Mode;
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Raises the limit of open files as far as the system allows, because each connection is an open
/// file.
pub fn open_more_files() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(cause = %error, "cannot raise the limit of open files");
    }
}

/// Wake a stopped process after some milliseconds
#[derive(Debug, clap::Args)]
pub struct ThawArgs {
    pid: i32,
    ms: u64,
}

/// Resumes a node that was frozen on purpose. `/admin/fail` starts the hidden command `_thaw` as a
/// separate process, because a stopped process cannot resume itself.
///
/// # Errors
/// There is no such process.
pub fn thaw(args: &ThawArgs) -> anyhow::Result<ExitCode> {
    let pid = Pid::from_raw(args.pid).context("no process has this id")?;
    pause_thread(Duration::from_millis(args.ms));
    kill_process(pid, Signal::CONT).context("cannot wake the process")?;
    Ok(ExitCode::SUCCESS)
}

/// Run this program with other arguments after some milliseconds
#[derive(Debug, clap::Args)]
pub struct RestartArgs {
    ms: u64,
    arguments: Vec<std::ffi::OsString>,
}

/// Keeps the process of a node that failed on purpose, and then starts the node in it again.
///
/// # Errors
/// The program cannot be started.
pub fn restart(args: RestartArgs) -> anyhow::Result<ExitCode> {
    pause_thread(Duration::from_millis(args.ms));
    Err(crate::node::restart::exec(args.arguments)).context("the node cannot start again")
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::{DumpableBehavior, dumpable_behavior};

    use super::*;

    #[test]
    fn memory_is_private_afterwards() {
        keep_memory_private();
        assert_eq!(dumpable_behavior().unwrap(), DumpableBehavior::NotDumpable);
        assert_eq!(getrlimit(Resource::Core).maximum, Some(0));
    }
}
