//! Starts this program again, as a child or with `exec`.
//!
//! The new process runs the same build as this one, even if the file was replaced, moved or deleted
//! meanwhile. So a crash never upgrades a node, and never meets a half-written file.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Linux resolves this link to the running binary, and not to its former path (`proc_pid_exe(5)`).
const RUNNING_BINARY: &str = "/proc/self/exe";

/// Returns a path that executes this program. Only this process and its children may use it.
pub fn path() -> PathBuf {
    if Path::new(RUNNING_BINARY).exists() {
        return RUNNING_BINARY.into();
    }
    std::env::current_exe().unwrap_or_else(|_| first_argument().into())
}

/// Returns a command that runs this program under its current name, without arguments.
pub fn command() -> Command {
    let mut command = Command::new(path());
    command.arg0(first_argument());
    command
}

/// Gives a process that [`command`] started its usual name. Linux calls it `exe`, so `pgrep` and
/// `top` would not find it. Call this on the main thread, before other threads start.
pub fn restore_name() {
    #[cfg(target_os = "linux")]
    if rustix::thread::name().is_ok_and(|name| name.as_bytes() == b"exe")
        && let Some(name) = Path::new(&first_argument()).file_name()
        && let Ok(name) = std::ffi::CString::new(name.as_encoded_bytes())
    {
        // Ignore errors: the name is only for people.
        let _ = rustix::thread::set_name(&name);
    }
}

fn first_argument() -> OsString {
    std::env::args_os().next().unwrap_or_default()
}
