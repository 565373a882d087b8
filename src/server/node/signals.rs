//! Handles the signals SIGINT and SIGTERM (stop) and SIGHUP (the terminal was closed).
//!
//! SIGHUP stops the node only if stderr is a terminal. Under a supervisor or `nohup`, it is
//! ignored: the node reloads its files automatically. The `ctrlc` crate handles only SIGINT here,
//! because it cannot distinguish the signals.

use std::io::{self, IsTerminal as _};

use tokio::signal::unix::{SignalKind, signal};

/// Calls `stop` for each signal that stops the node, and `on_sighup` for each SIGHUP that does not.
/// Both are called on other threads. Call this function only once.
pub fn on_stop(
    stop: impl Fn() + Clone + Send + 'static,
    on_sighup: impl Fn() + Send + 'static,
) -> io::Result<()> {
    // Check now: after a hangup, stderr no longer looks like a terminal.
    let is_terminal = io::stderr().is_terminal();
    ctrlc::set_handler(stop.clone()).map_err(io::Error::other)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let guard = runtime.enter();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    drop(guard);
    let listen = async move {
        loop {
            tokio::select! {
                Some(()) = terminate.recv() => stop(),
                Some(()) = hangup.recv() => if is_terminal { stop() } else { on_sighup() },
                else => return,
            }
        }
    };
    let thread = std::thread::Builder::new().name("signals".into());
    thread.spawn(move || runtime.block_on(listen)).map(drop)
}

/// Logs why the node keeps running after SIGHUP.
pub fn log_sighup() {
    tracing::info!("ignoring SIGHUP: tokens and certificates reload automatically");
}
