//! Handles Ctrl-C, SIGTERM and a terminal's hangup for every command except `serve`. Begin with
//! [`install`].
//!
//! A command ends at once, unless it takes over with [`cancel_signal`] or [`take_over`].

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use stegcluster_ops::client::{Interrupt, StopSignal};
use stegcluster_platform::rt::sleep_blocking;
use stegcluster_server::node::signals;

use crate::exit;

/// How long a cancelled command may take to end. It may be reading standard input, and never
/// notice.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);

static INTERRUPT: LazyLock<Interrupt> = LazyLock::new(Interrupt::default);
/// How long after a signal the process exits. `None` leaves that to the command.
static EXIT_DELAY: Mutex<Option<Duration>> = Mutex::new(Some(Duration::ZERO));
/// The terminal and its settings, while a prompt has changed them.
static CHANGED_TERMINAL: Mutex<Option<(File, Termios)>> = Mutex::new(None);

/// Installs the signal handler. Call it only once.
pub fn install() -> anyhow::Result<()> {
    let on_signal = || {
        INTERRUPT.raise();
        let Some(delay) = *EXIT_DELAY.lock() else { return };
        sleep_blocking(delay);
        if let Some((terminal, settings)) = &*CHANGED_TERMINAL.lock() {
            // After a hangup, there is no terminal to restore.
            let _ = tcsetattr(terminal, OptionalActions::Now, settings);
        }
        #[expect(clippy::disallowed_methods, reason = "the main thread is blocked or computing")]
        std::process::exit(report().into());
    };
    signals::on_stop(on_signal, || {}).context("cannot catch Ctrl-C")
}

/// Runs `prompt`, which changes the settings of `terminal`. A signal that ends the process
/// meanwhile restores them.
pub fn restoring<T>(terminal: File, prompt: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let settings = tcgetattr(&terminal)?;
    *CHANGED_TERMINAL.lock() = Some((terminal, settings));
    let result = prompt();
    *CHANGED_TERMINAL.lock() = None;
    result
}

/// Returns a signal for a command that ends as soon as its requests are cancelled.
pub fn cancel_signal() -> StopSignal {
    *EXIT_DELAY.lock() = Some(CANCEL_TIMEOUT);
    INTERRUPT.graceful.clone()
}

/// Returns the signals for a command that must clean up, however long that takes.
pub fn take_over() -> Interrupt {
    *EXIT_DELAY.lock() = None;
    INTERRUPT.clone()
}

/// Returns true if a signal has arrived.
pub fn is_raised() -> bool {
    INTERRUPT.graceful.is_triggered()
}

/// Returns the error for work that stops because the user has interrupted it.
pub fn error() -> io::Error {
    io::Error::new(io::ErrorKind::Interrupted, "interrupted")
}

/// Returns true if `error` is of the kind that [`error()`] returns.
pub fn is_error(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Interrupted
}

/// Tells the user that the command was interrupted, and returns the exit code.
pub fn report() -> exit::Code {
    let _ = writeln!(io::stderr(), "error: interrupted");
    exit::INTERRUPTED
}
