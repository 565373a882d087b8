//! Restarts a node in place: after corruption, or when a drill stops an unsupervised node.
//!
//! The process calls `exec` on its own binary, which discards the failed database and any hung
//! threads. The process id stays the same, so a supervisor sees no exit.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustix::process::Signal;
use stegcluster_api::shell_word;
use stegcluster_config::resolve::{CONFIG_VARIABLE, DATA_DIR_VARIABLE, RESTART_VARIABLE};
use stegcluster_config::settings;
use stegcluster_platform::auth::access::{INHERITED_TOKEN_VARIABLE, local_token};
use stegcluster_platform::executable;
use stegcluster_platform::local_node::{LocalNode, ProcessKind, announced};

/// The signal with which a supervised node ends itself in an injected crash. It has no handler, so
/// the kernel ends all threads at once and dumps no core, as for SIGKILL. But the supervisor can
/// tell it from a real crash.
pub const REQUESTED_CRASH: Signal = Signal::USR2;

/// Who starts a node again after an injected fault has stopped it.
#[derive(Debug, Clone, Copy)]
pub(super) enum RestartMethod {
    /// Its supervisor, or else the operator.
    External,
    /// The node itself, after this time.
    InPlace { downtime: Duration },
}

/// Set if an operator stopped the node for a restart.
pub(super) type RestartRequest = Arc<OnceLock<RestartMethod>>;

/// Returns the shell command that starts this node again. It lacks the invitation, which is a
/// secret until it is used, and which a member does not need.
pub(super) fn start_command() -> String {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    let dir = std::env::current_dir().unwrap_or_default();
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    shell_command(&dir, variables, std::env::args_os().map(text))
}

fn shell_command(
    dir: &Path,
    variables: impl Iterator<Item = (String, String)>,
    mut args: impl Iterator<Item = String>,
) -> String {
    let is_kept = |name: &str| {
        name == CONFIG_VARIABLE
            || settings::with_variable(name).is_some_and(|it| it.get_id() != "invitation")
    };
    let variables = variables.filter(|(name, _)| is_kept(name));
    let mut words: Vec<String> =
        variables.map(|(name, value)| format!("{name}={}", shell_word(&value))).collect();
    while let Some(arg) = args.next() {
        let value = if arg == "--invitation" || arg == "--set" { args.next() } else { None };
        let flag = value.as_ref().map_or_else(|| arg.clone(), |value| format!("{arg}={value}"));
        if !sets_invitation(&flag) {
            words.extend([arg].iter().chain(&value).map(|word| shell_word(word)));
        }
    }
    format!("cd {} && {}", shell_word(&dir.to_string_lossy()), words.join(" "))
}

/// Returns true if `flag`, in the form `--NAME=VALUE`, sets the invitation.
fn sets_invitation(flag: &str) -> bool {
    let assignment = flag.strip_prefix("--set=").or_else(|| flag.strip_prefix("--"));
    assignment
        .and_then(|it| it.split_once('='))
        .is_some_and(|(name, _)| name.trim() == "invitation")
}

/// Re-executes this binary with the same arguments. Returns only on failure.
pub(super) fn reexec() -> io::Error {
    exec(std::env::args_os().skip(1))
}

/// Like [`reexec`], but the node stays down for `downtime`. This is as abrupt as SIGKILL: the
/// kernel ends all threads and closes all connections, and only the log is flushed.
pub(super) fn reexec_after(downtime: Duration) -> io::Error {
    // The waiting process announces itself, so that the commands can find and stop it.
    let LocalNode { address, data_dir, is_temporary, runner, name, .. } = announced().clone();
    let kind = ProcessKind::Supervisor;
    let waiting =
        LocalNode { address, data_dir, is_temporary, runner, name, kind, ..LocalNode::default() };
    let waiting = serde_json::to_string(&waiting).unwrap_or_default();
    let wait = ["_restart", &downtime.as_millis().to_string(), &waiting, "--"].map(OsString::from);
    exec(wait.into_iter().chain(std::env::args_os().skip(1)))
}

/// Re-executes this binary with `arguments`. Returns only on failure.
pub fn exec(arguments: impl IntoIterator<Item = OsString>) -> io::Error {
    stegcluster_platform::observe::log::flush();
    let variables = [(INHERITED_TOKEN_VARIABLE, local_token()), (RESTART_VARIABLE, "1")];
    same_node().envs(variables).args(arguments).exec()
}

/// Returns a command that runs this binary for the data directory that this process has announced.
/// Another ledger may be the current one by now.
pub fn same_node() -> Command {
    let mut command = executable::command();
    let data_dir = announced().data_dir.clone();
    if !data_dir.as_os_str().is_empty() {
        command.env(DATA_DIR_VARIABLE, data_dir);
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_command_has_the_settings_and_no_secret() {
        let variables = [("ID", "a b"), ("INVITATION", "unused"), ("TOKEN", "t")];
        let variables =
            variables.map(|(name, value)| (format!("STEGCLUSTER_{name}"), value.to_owned()));
        let args = "steg serve --invitation X --set open=true --invitation=X --set invitation=X \
                    --set=invitation=X --cover it's";
        let args = args.split_whitespace().map(str::to_owned);
        assert_eq!(
            shell_command(Path::new("/my dir"), variables.into_iter(), args),
            r"cd '/my dir' && STEGCLUSTER_ID='a b' steg serve --set open=true --cover 'it'\''s'"
        );
    }
}
