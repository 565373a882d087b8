//! Runs a node as the child of process 1, for containers. Begin with [`run`].
//!
//! Linux drops a SIGKILL or SIGSTOP that is sent to process 1 from its own namespace
//! (`pid_namespaces(7)`). So a node with that id could not crash or freeze in a drill, nor kill itself
//! when its disk hangs. Process 1 must also reap orphans.

use std::sync::Arc;

use anyhow::Context as _;
use parking_lot::Mutex;
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};
use stegcluster_platform::executable;
use stegcluster_server::node::signals;

use super::exit;

/// Returns true if this is process 1 of its namespace.
pub fn is_process_1() -> bool {
    getpid().is_init()
}

/// Runs this command line in a child, forwards signals to it, and returns its exit code.
///
/// # Errors
/// The child cannot be spawned, or the signal handlers cannot be installed.
pub fn run() -> anyhow::Result<exit::Code> {
    let child = Arc::new(Mutex::new(None));
    let forward = |signal| {
        let child = Arc::clone(&child);
        move || {
            if let Some(pid) = *child.lock() {
                // Ignore errors: the node may have just exited.
                let _ = kill_process(pid, signal);
                // A frozen node handles the signal only once it runs again.
                let _ = kill_process(pid, Signal::CONT);
            }
        }
    };
    // The lock delays an early signal until the child exists.
    let mut starting = child.lock();
    signals::on_stop(forward(Signal::TERM), forward(Signal::HUP))
        .context("cannot handle signals")?;
    let spawned = executable::command().args(std::env::args_os().skip(1)).spawn();
    let node = Pid::from_child(&spawned.context("the node cannot be started")?);
    *starting = Some(node);
    drop(starting);
    loop {
        let reaped = retry_on_intr(|| wait(WaitOptions::empty()));
        if let Some((pid, status)) = reaped.context("cannot wait for the node")?
            && pid == node
        {
            let signalled = status.terminating_signal().map(exit::from_signal);
            let exited = status.exit_status().and_then(|code| exit::Code::try_from(code).ok());
            return Ok(signalled.or(exited).unwrap_or(exit::FAILED));
        }
    }
}
