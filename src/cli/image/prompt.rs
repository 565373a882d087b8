//! Asks for a secret on the terminal, without echo. Begin with [`Terminal`].

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, getpgrp, getpid, kill_process};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex};
use rustix::termios::{Termios, tcgetattr, tcgetpgrp, tcsetattr};
use stegcluster_ops::client::StopSignal;
use zeroize::Zeroizing;

use crate::interrupt;

/// Linux cuts a line to this size, including its ending, and reports no error (termios(3)).
const LINE_BYTES_MAX: usize = 4096;
/// How often to check the stop signal while the user types.
const STOP_POLL: Duration = Duration::from_millis(50);

/// How long to wait for the handler of a signal.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(5);

/// The user's terminal.
pub struct Terminal {
    file: File,
}

impl Terminal {
    /// Opens standard input if that is a terminal, or else the controlling terminal.
    pub fn open() -> Option<Self> {
        let stdin = io::stdin();
        let file = if stdin.is_terminal() {
            stdin.as_fd().try_clone_to_owned().map(File::from)
        } else {
            File::options().read(true).write(true).open("/dev/tty")
        };
        file.ok().map(|file| Self { file })
    }

    /// Returns true if this process is a background job, which a prompt would suspend.
    pub fn is_background(&self) -> bool {
        tcgetpgrp(&self.file).is_ok_and(|foreground| foreground != getpgrp())
    }

    /// Shows `prompt`, and returns the line that the user types, without its ending. Ctrl-C restores
    /// the terminal first, and then raises SIGINT.
    ///
    /// # Errors
    /// The terminal failed, the line is too long or not UTF-8, or the process is asked to stop.
    pub fn ask(&self, prompt: &str, stop: &StopSignal) -> io::Result<Zeroizing<String>> {
        let saved = tcgetattr(&self.file)?;
        let interrupt_key = saved.special_codes[SpecialCodeIndex::VINTR];
        // The prompt appears only once echo is off. Flushing drops what was typed with echo.
        tcsetattr(&self.file, OptionalActions::Flush, &without_echo(&saved))?;
        self.show(prompt);
        let line = self.read_line(stop);
        // Flush again, so that the shell does not get the other lines of a pasted key.
        tcsetattr(&self.file, OptionalActions::Flush, &saved)?;
        self.show("\n");
        let line = line?;
        if line.last() == Some(&interrupt_key) {
            kill_process(getpid(), Signal::INT)?;
            // The handler runs on another thread. It triggers `stop`, or ends the process.
            stop.wait(HANDLER_TIMEOUT);
            return Err(interrupt::error());
        }
        if line.len() >= LINE_BYTES_MAX {
            return Err(io::Error::other("the line is too long; use --passphrase-file"));
        }
        let text = str::from_utf8(&line).map_err(|_| io::Error::other("the input is not UTF-8"))?;
        Ok(Zeroizing::new(text.trim_end_matches('\n').to_owned()))
    }

    fn show(&self, text: &str) {
        // Standard input may be open only for reading.
        if (&self.file).write_all(text.as_bytes()).is_err() {
            let _ = io::stderr().write_all(text.as_bytes());
        }
    }

    fn read_line(&self, stop: &StopSignal) -> io::Result<Zeroizing<Vec<u8>>> {
        let timeout = Timespec::try_from(STOP_POLL).ok();
        // Treat `EINTR` as a timeout.
        while poll(&mut [PollFd::new(&self.file, PollFlags::IN)], timeout.as_ref()).unwrap_or(0)
            == 0
        {
            if stop.is_triggered() {
                return Err(interrupt::error());
            }
        }
        let mut line = Zeroizing::new(vec![0; LINE_BYTES_MAX]);
        let length = (&self.file).read(&mut line)?;
        line.truncate(length);
        Ok(line)
    }
}

/// Returns `settings` without echo. The terminal still edits the line. Ctrl-C ends the line instead
/// of the process, which could not restore the terminal.
fn without_echo(settings: &Termios) -> Termios {
    let mut hidden = settings.clone();
    hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ECHONL | LocalModes::ISIG);
    hidden.local_modes.insert(LocalModes::ICANON);
    hidden.special_codes[SpecialCodeIndex::VEOL] = settings.special_codes[SpecialCodeIndex::VINTR];
    hidden
}
