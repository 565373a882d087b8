//! Asks for a secret on the terminal, without echo. Begin with [`Terminal`].

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, getpgrp, getpid, kill_process};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex};
use rustix::termios::{Termios, tcgetattr, tcgetpgrp, tcsetattr};
use stegcluster_platform::rt::sleep_blocking;
use zeroize::Zeroizing;

use crate::shared::interrupt;

/// Linux cuts a line to this size, including its ending, and reports no error (termios(3)).
const LINE_BYTES_MAX: usize = 4096;

/// How long to wait for the handler of a signal.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(5);

/// The user's terminal, which echoes nothing until this is dropped. So a passphrase that is typed
/// before its prompt stays hidden too.
pub struct Terminal {
    file: File,
    /// The settings with echo.
    saved: Termios,
    input: PendingInput,
}

/// What the terminal's input queue may hold.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PendingInput {
    /// Lines that were typed before the echo was off. They are meant for the shell.
    Echoed,
    /// What was typed without echo. It may be a passphrase, so the shell must never get it.
    Hidden,
}

impl Terminal {
    /// Turns off the echo of standard input if that is a terminal, or else of the controlling
    /// terminal. Returns `None` if there is neither. A background job is suspended.
    pub fn mute() -> Option<Self> {
        let file = open()?;
        let saved = tcgetattr(&file).ok()?;
        let own_file = file.try_clone().ok()?;
        let own_saved = saved.clone();
        interrupt::set_cleanup(Some(Box::new(move || {
            let _ = tcsetattr(&own_file, OptionalActions::Flush, &own_saved);
        })));
        let has_line = is_readable(&file);
        let input = if has_line { PendingInput::Echoed } else { PendingInput::Hidden };
        let terminal = Self { file, saved, input };
        tcsetattr(&terminal.file, OptionalActions::Now, &without_echo(&terminal.saved)).ok()?;
        Some(terminal)
    }

    /// Shows `prompt`, and returns the line that the user types, without its ending. Returns `None`
    /// after Ctrl-D. Ctrl-C raises SIGINT.
    ///
    /// # Errors
    /// The terminal failed, the line is too long or not UTF-8, or the process is asked to stop.
    pub fn ask(&mut self, prompt: &str) -> io::Result<Option<Zeroizing<String>>> {
        let action = match self.input {
            PendingInput::Echoed => OptionalActions::Flush,
            PendingInput::Hidden => OptionalActions::Now,
        };
        self.input = PendingInput::Hidden;
        tcsetattr(&self.file, action, &for_prompt(&self.saved))?;
        let early_line = self.early_line();
        self.show(prompt);
        let line = early_line.unwrap_or_else(|| self.read_line());
        tcsetattr(&self.file, OptionalActions::Now, &without_echo(&self.saved))?;
        self.show("\n");
        let line = line?;
        let Some(last) = line.last() else { return Ok(None) };
        if *last == self.saved.special_codes[SpecialCodeIndex::VINTR] {
            kill_process(getpid(), Signal::INT)?;
            // The handler runs on another thread, and ends the process.
            sleep_blocking(HANDLER_TIMEOUT);
            return Err(interrupt::error());
        }
        if line.len() >= LINE_BYTES_MAX {
            return Err(io::Error::other("the line is too long; use --passphrase-file"));
        }
        let text = str::from_utf8(&line).map_err(|_| io::Error::other("the input is not UTF-8"))?;
        Ok(Some(Zeroizing::new(text.trim_end_matches('\n').to_owned())))
    }

    /// Writes `text` to the terminal, even if the command's output is redirected.
    pub fn show(&self, text: &str) {
        // Standard input may be open only for reading.
        if (&self.file).write_all(text.as_bytes()).is_err() {
            let _ = io::stderr().write_all(text.as_bytes());
        }
    }

    /// Returns the first line that was typed before the prompt. An empty one is a stray Enter, and no
    /// answer.
    fn early_line(&self) -> Option<io::Result<Zeroizing<Vec<u8>>>> {
        while is_readable(&self.file) {
            match self.read_line() {
                Ok(line) if *line == b"\n" => {}
                line => return Some(line),
            }
        }
        None
    }

    fn read_line(&self) -> io::Result<Zeroizing<Vec<u8>>> {
        let mut line = Zeroizing::new(vec![0; LINE_BYTES_MAX]);
        let length = (&self.file).read(&mut line)?;
        line.truncate(length);
        Ok(line)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let action = match self.input {
            PendingInput::Hidden => OptionalActions::Flush,
            PendingInput::Echoed => OptionalActions::Now,
        };
        // After Ctrl-Z and `bg`, the shell has the terminal, with its own settings.
        if is_foreground_of(&self.file) {
            // This fails only if the terminal is gone.
            let _ = tcsetattr(&self.file, action, &self.saved);
        }
        interrupt::set_cleanup(None);
    }
}

/// Returns true if there is a terminal, and this process is no background job, which a prompt would
/// suspend.
pub fn is_in_foreground() -> bool {
    open().is_some_and(|file| is_foreground_of(&file))
}

/// Returns true if the terminal echoes. If it does not, another program may be asking for a password,
/// and will turn the echo on again itself.
pub fn is_echoing() -> bool {
    let settings = open().and_then(|file| tcgetattr(file).ok());
    settings.is_some_and(|it| it.local_modes.contains(LocalModes::ECHO))
}

fn is_foreground_of(terminal: &File) -> bool {
    tcgetpgrp(terminal).ok().is_none_or(|group| group == getpgrp())
}

fn open() -> Option<File> {
    let stdin = io::stdin();
    if stdin.is_terminal() {
        stdin.as_fd().try_clone_to_owned().map(File::from).ok()
    } else {
        File::options().read(true).write(true).open("/dev/tty").ok()
    }
}

/// Returns true if a line has been typed. Does not wait.
fn is_readable(terminal: &File) -> bool {
    poll(&mut [PollFd::new(terminal, PollFlags::IN)], Some(&Timespec::default()))
        .is_ok_and(|ready| ready > 0)
}

/// Returns `settings` without echo. The terminal still edits the line.
fn without_echo(settings: &Termios) -> Termios {
    let mut hidden = settings.clone();
    hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ECHONL);
    hidden.local_modes.insert(LocalModes::ICANON);
    hidden
}

/// Like [`without_echo`], but Ctrl-C only ends the line, and Ctrl-Z does nothing. A suspended job would
/// come back with the echo on.
fn for_prompt(settings: &Termios) -> Termios {
    let mut hidden = without_echo(settings);
    hidden.local_modes.remove(LocalModes::ISIG);
    hidden.special_codes[SpecialCodeIndex::VEOL] = settings.special_codes[SpecialCodeIndex::VINTR];
    hidden
}
