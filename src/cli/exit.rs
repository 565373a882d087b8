//! The exit codes of every subcommand. The man pages print [`codes`].

use crate::config::raw::ConfigError;
use crate::node::NodeError;
use crate::tools::client::{CallError, ClientError};

/// A code and what it means, in a few words.
pub type Meaning = (u8, &'static str);

/// Every command: wrong flags or configuration. Clap uses the same code.
pub const USAGE: u8 = 2;
/// Success.
pub const OK: u8 = 0;
/// The command failed, or succeeded only in part.
pub const FAILED: u8 = 1;
/// `bench` and `failover-drill`: the measurement itself could not run.
pub const COULD_NOT_RUN: u8 = 3;
/// No server answered.
pub const UNREACHABLE: u8 = 4;

/// `status`: some node is down, but the cluster serves.
pub const DEGRADED: u8 = 1;
/// `status`: nodes answer, but no majority follows a leader. Wrong usage has the same code, but
/// prints an error and no table.
pub const NO_QUORUM: u8 = 2;
/// `status`: two leaders of one term, or nodes of different clusters.
pub const CONFLICT: u8 = 3;

/// `serve`: a write to the disk took too long.
pub const DISK_STUCK: u8 = 5;

/// `serve`: a drill stopped the node with `/admin/fail`. The supervisor should start the node
/// again.
pub const RESTART: u8 = 6;

/// `serve`: an operator removed this node from its cluster. The supervisor must not start the node
/// again.
pub const REMOVED: u8 = 7;

/// `serve`: the node's data are damaged or lost, and it cannot restore them from other nodes, or
/// its disk has damaged them too often. A restart would not help.
pub const DAMAGED: u8 = 8;

/// `failover-drill`: an acknowledged record was lost, doubled or changed, a linearizable read
/// missed it, or two nodes led the same term.
pub const LOST: u8 = 1;
/// `failover-drill`: nothing was lost, but a target was missed or the cluster did not recover.
pub const TARGET_MISSED: u8 = 2;

/// `doctor`: everything works, but something needs attention.
pub const WARNED: u8 = 1;
/// `doctor`: something does not work.
pub const BROKEN: u8 = 3;

/// `analyze`: every picture was read, and at least one contains a payload.
pub const PAYLOAD_FOUND: u8 = 3;

/// Returns the exit code for an error that ended a command.
pub fn of(error: &anyhow::Error) -> u8 {
    let call = error.downcast_ref::<CallError>().map(|error| &error.last);
    if let Some(error) = call.or_else(|| error.downcast_ref::<ClientError>()) {
        return if error.is_unreachable() { UNREACHABLE } else { FAILED };
    }
    match error.downcast_ref::<NodeError>() {
        Some(error) if error.is_usage() => USAGE,
        Some(NodeError::DiskStuck { .. }) => DISK_STUCK,
        Some(NodeError::Damaged { .. } | NodeError::BadDisk { .. }) => DAMAGED,
        Some(NodeError::Removed { .. }) => REMOVED,
        None if error.is::<ConfigError>() => USAGE,
        Some(_) | None => FAILED,
    }
}

const WRONG_USAGE: Meaning = (USAGE, "wrong usage");
const NOBODY: Meaning = (UNREACHABLE, "no server could be reached");

/// Returns the exit codes of a subcommand, in rising order.
pub fn codes(command: &str) -> &'static [Meaning] {
    match command {
        "serve" => &[
            (OK, "stopped on request"),
            (FAILED, "stopped by an error"),
            (USAGE, "could not start"),
            (DISK_STUCK, "a write to the disk took longer than timings.fsync_exit_ms"),
            (RESTART, "stopped by a drill, and should be started again"),
            (REMOVED, "an operator removed this node from its cluster"),
            (DAMAGED, "the node's data are damaged, and a restart does not help"),
        ],
        "status" => &[
            (OK, "healthy"),
            (DEGRADED, "degraded: a node is down, the cluster serves"),
            (NO_QUORUM, "no quorum (or wrong usage)"),
            (CONFLICT, "conflict: two leaders of one term, or different clusters"),
            NOBODY,
        ],
        "healthcheck" => &[(OK, "the node serves requests"), (FAILED, "it does not"), WRONG_USAGE],
        "doctor" => &[
            (OK, "nothing to do"),
            (WARNED, "something needs attention"),
            WRONG_USAGE,
            (BROKEN, "something does not work"),
            NOBODY,
        ],
        "kill-leader" => &[
            (OK, "a new leader took over"),
            (FAILED, "no new leader in time, none to kill, or the quorum would be lost"),
            WRONG_USAGE,
            NOBODY,
        ],
        "transfer-leader" => &[
            (OK, "leadership was handed over, or the node given with --to leads already"),
            (FAILED, "leadership was not handed over, or not to the node given with --to"),
            WRONG_USAGE,
            NOBODY,
        ],
        "bench" => &[
            (OK, "every request succeeded"),
            (FAILED, "some requests failed"),
            WRONG_USAGE,
            (COULD_NOT_RUN, "could not run, or could not write a report"),
        ],
        "failover-drill" => &[
            (OK, "nothing lost, nothing doubled"),
            (LOST, "a record was lost, doubled, changed or read stale, or two nodes led one term"),
            (TARGET_MISSED, "a target was missed, or the cluster did not recover (or wrong usage)"),
            (COULD_NOT_RUN, "the drill itself failed, or its report could not be written"),
        ],
        "members" => &[(OK, "done"), (FAILED, "refused, or not done in time"), WRONG_USAGE, NOBODY],
        "recover" => &[
            (OK, "recovered; with --dry-run: a recovery is possible"),
            (FAILED, "nothing was changed, or the disk failed"),
            WRONG_USAGE,
        ],
        "trace" => &[
            (OK, "every picture belongs to a record"),
            (FAILED, "a picture belongs to no record, or could not be read"),
            WRONG_USAGE,
            NOBODY,
        ],
        "verify" => &[
            (OK, "every backup is unchanged"),
            (FAILED, "a backup was changed, or could not be read"),
            WRONG_USAGE,
        ],
        "restore" => &[
            (OK, "every record is in the ledger"),
            (FAILED, "the backup is damaged, or the ledger has other contents for a record"),
            WRONG_USAGE,
            NOBODY,
        ],
        "certs" => &[
            (OK, "done"),
            (FAILED, "a file exists already, or could not be read or written"),
            WRONG_USAGE,
        ],
        "analyze" => &[
            (OK, "no payload was found in any picture"),
            (FAILED, "a picture could not be read; the others were analyzed"),
            WRONG_USAGE,
            (PAYLOAD_FOUND, "a payload was found in a picture"),
        ],
        _ => &[(OK, "done"), (FAILED, "refused or failed"), WRONG_USAGE, NOBODY],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::reference::public_command;

    #[test]
    fn codes_of_each_command_rise_from_success() {
        for command in public_command().get_subcommands() {
            let codes = codes(command.get_name());
            assert!(codes.is_sorted_by(|a, b| a.0 < b.0), "{}", command.get_name());
            assert_eq!(codes[0].0, OK, "{}", command.get_name());
        }
    }
}
