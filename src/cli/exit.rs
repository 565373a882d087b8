//! The exit codes. All commands but `serve` and `healthcheck` share one table, from [`OK`] to
//! [`NO_QUORUM`]. The long help and the man pages print [`codes`].

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use clap::Command;
use stegcluster_api::problem::Code as ProblemCode;
use stegcluster_cluster::bootstrap::BootstrapError;
use stegcluster_cluster::replica::NodeError;
use stegcluster_config::ConfigError;
use stegcluster_config::ledger::choice::NoChoice;
use stegcluster_config::on_demand::NoLedger;
use stegcluster_ops::client::{ClientError, RetryError};
use stegcluster_ops::discovery::DiscoveryError;
use stegcluster_ops::load::LoadError;
use stegcluster_server::node::ServeError;

/// A process exit code.
pub type Code = u8;

/// An exit code and its description for the man page.
pub type CodeDoc = (Code, &'static str);

/// Success.
pub const OK: Code = 0;
/// The command failed, or succeeded only in part.
pub const FAILED: Code = 1;
/// Invalid flags or configuration. Clap uses the same code.
pub const USAGE: Code = 2;
/// The command did its work, and the result is negative: the cluster is degraded, nobody is named,
/// or requests have failed.
pub const NEGATIVE: Code = 3;
/// No node responded.
pub const UNREACHABLE: Code = 4;
/// Nodes respond, but they have no quorum, or contradict each other.
pub const NO_QUORUM: Code = 5;

/// Ctrl-C or another signal ended the command. A shell uses the same code for SIGINT.
pub const INTERRUPTED: Code = 130;

/// `serve`: a disk write hung.
pub const DISK_STUCK: Code = 5;

/// `serve`: a drill stopped the node with `/admin/faults`. The supervisor should restart it.
pub const RESTART: Code = 6;

/// `serve`: the node was removed or replaced, or a running member has its name. The supervisor must
/// not restart it.
pub const REMOVED: Code = 7;

/// `serve`: the node's data is corrupt or lost and cannot be repaired from peers, or corruption
/// keeps recurring. A restart would not help.
pub const CORRUPT: Code = 8;

/// Returns the code for two results. Any failure outweighs a negative result, because that result
/// is then incomplete.
pub fn worst(first: Code, second: Code) -> Code {
    std::cmp::max_by_key(first, second, |&code| (!matches!(code, OK | NEGATIVE), code))
}

/// Returns the exit code of a child. Reports its death by a signal as a shell does: 137 for
/// SIGKILL.
pub fn from_child(status: ExitStatus) -> Code {
    let code = status.signal().map(|signal| 128 + signal).or(status.code());
    code.and_then(|code| Code::try_from(code).ok()).unwrap_or(FAILED)
}

/// Maps a command's error to its exit code.
pub fn from_error(error: &anyhow::Error) -> Code {
    if let Some(error) = client_error(error) {
        return match error {
            ClientError::NoQuorum { .. }
            | ClientError::Rejected { code: Some(ProblemCode::NoQuorum), .. } => NO_QUORUM,
            _ if error.is_unreachable() => UNREACHABLE,
            _ => FAILED,
        };
    }
    if error.is::<NoLedger>() {
        return UNREACHABLE;
    }
    match error.downcast_ref() {
        Some(
            DiscoveryError::DifferentClusters { .. }
            | DiscoveryError::NoChoice(NoChoice::SeveralRun(_)),
        ) => return NO_QUORUM,
        Some(
            DiscoveryError::OwnNodeDown { .. }
            | DiscoveryError::NoNode(_)
            | DiscoveryError::NoChoice(_),
        ) => {
            return UNREACHABLE;
        }
        Some(_) | None => {}
    }
    match error.downcast_ref::<ServeError>() {
        Some(ServeError::Node(error)) => from_node_error(error),
        Some(ServeError::OldData(error)) if error.is_disk_full() => FAILED,
        Some(ServeError::Cover { .. } | ServeError::OldData(_)) => USAGE,
        None if error.is::<ConfigError>() => USAGE,
        Some(ServeError::Signals(_)) | None => FAILED,
    }
}

fn from_node_error(error: &NodeError) -> Code {
    match error {
        // A supervisor gives up after `USAGE`, but a later start may find space.
        _ if error.is_disk_full() => FAILED,
        NodeError::DiskStuck { .. } => DISK_STUCK,
        NodeError::Corrupt { .. } | NodeError::BadDisk { .. } => CORRUPT,
        NodeError::Dismissed { .. } => REMOVED,
        NodeError::DataDir(_)
        | NodeError::Bootstrap(
            BootstrapError::Invitation(_) | BootstrapError::NoCredential { .. },
        )
        | NodeError::Listen(_)
        | NodeError::Access(_)
        | NodeError::Credentials(_)
        | NodeError::Store { .. } => USAGE,
        NodeError::Runtime(_)
        | NodeError::Bootstrap(_)
        | NodeError::Raft(_)
        | NodeError::DiskFull { .. }
        | NodeError::DiskFailed { .. }
        | NodeError::MissingFiles { .. }
        | NodeError::Failed(_) => FAILED,
    }
}

/// Returns the error of the request that made a command fail, if any.
fn client_error(error: &anyhow::Error) -> Option<&ClientError> {
    if let Some(error) = error.downcast_ref::<RetryError>() {
        return Some(&error.last);
    }
    if let Some(LoadError::Preparation(error)) = error.downcast_ref() {
        return Some(&error.last);
    }
    match error.downcast_ref::<DiscoveryError>() {
        Some(DiscoveryError::Unreachable(error) | DiscoveryError::Request(error)) => Some(error),
        Some(
            DiscoveryError::DifferentClusters { .. }
            | DiscoveryError::OwnNodeDown { .. }
            | DiscoveryError::NoNode(_)
            | DiscoveryError::NoChoice(_)
            | DiscoveryError::WouldLoseQuorum { .. }
            | DiscoveryError::NotOwnNode { .. }
            | DiscoveryError::NoSocket { .. }
            | DiscoveryError::MembersNeedToken { .. }
            | DiscoveryError::NoAdminToken
            | DiscoveryError::VoterUnreachable { .. },
        ) => None,
        None => error.downcast_ref(),
    }
}

const USAGE_ERROR: CodeDoc = (USAGE, "usage error");
const COMMON_CODES: [CodeDoc; 3] = [(OK, "done"), (FAILED, "rejected or failed"), USAGE_ERROR];
const CLUSTER_CODES: [CodeDoc; 2] = [
    (UNREACHABLE, "no node responds"),
    (NO_QUORUM, "too few nodes reach each other (no quorum), or they belong to different clusters"),
];

/// Returns the exit codes of `command`, in ascending order. `top` is the top-level subcommand that
/// it belongs to.
pub fn codes(command: &Command, top: &str) -> Vec<CodeDoc> {
    let mut codes = BTreeMap::from(COMMON_CODES);
    if uses_cluster(command) {
        codes.extend(CLUSTER_CODES);
    }
    if top != "serve" {
        codes.insert(INTERRUPTED, "interrupted, as by Ctrl-C");
    }
    codes.extend(own_codes(top).iter().copied());
    codes.into_iter().collect()
}

/// Returns true if `command` or one of its subcommands takes `--servers`.
fn uses_cluster(command: &Command) -> bool {
    command.get_arguments().any(|arg| arg.get_id() == "servers")
        || command.get_subcommands().any(uses_cluster)
}

/// Returns the codes that only `command` has, or that have a more exact meaning there.
fn own_codes(command: &str) -> &'static [CodeDoc] {
    match command {
        "stegcluster" => {
            &[(NEGATIVE, "a negative result; the page of each command has the details")]
        }
        "serve" => &[
            (OK, "stopped on request"),
            (FAILED, "stopped by an error"),
            (USAGE, "could not start"),
            (DISK_STUCK, "a write to the disk hung for 10 s, or for 20 s with --timings wan"),
            (RESTART, "stopped by a drill, and should be started again"),
            (REMOVED, "this node was removed or replaced, or a running member has its name"),
            (CORRUPT, "the node's data is corrupt, and a restart does not help"),
        ],
        "status" => &[
            (OK, "healthy"),
            (FAILED, "the nodes reject the request, or the configuration is not valid"),
            (NEGATIVE, "degraded: a node is down, but the cluster serves"),
            (UNREACHABLE, "no node responds, also if your ledger needs no server"),
            (NO_QUORUM, "no quorum, two leaders of one term, or different clusters"),
        ],
        "stop" => &[(OK, "the node is gone, or none was running"), (FAILED, "it still runs")],
        "healthcheck" => &[(OK, "the node serves requests"), (FAILED, "it does not")],
        "kill-leader" => &[
            (OK, "a new leader took over"),
            (FAILED, "no new leader in time, none to kill, or too few nodes would be left"),
        ],
        "transfer-leader" => &[
            (OK, "leadership was transferred, or the node given with --to leads already"),
            (FAILED, "leadership was not transferred, or not to the node given with --to"),
        ],
        "bench" => &[
            (OK, "less than 1 % of the requests failed, or less than --max-failed"),
            (FAILED, "could not run, or could not write its report"),
            (NEGATIVE, "too many requests failed"),
            (NO_QUORUM, "there was no quorum, so requests failed or stored no record"),
        ],
        "failover-drill" => &[
            (OK, "no record was lost or duplicated, and less than 1 % of the requests failed"),
            (
                FAILED,
                "a lost, duplicated, changed or stale record, or split brain; or the drill could not run",
            ),
            (
                NEGATIVE,
                "no loss was found, but requests went unserved, 1 % or more failed, or the drill could not be completed",
            ),
        ],
        "members" => &[(FAILED, "rejected or timed out")],
        "recover" => &[
            (OK, "recovered; with --dry-run: a recovery is possible"),
            (FAILED, "nothing was changed, or the disk failed"),
        ],
        "mark" => &[
            (OK, "every recipient has a copy of every image, perhaps with warnings"),
            (FAILED, "an image could not be read, marked or written, or there was none"),
        ],
        "trace" => &[
            (OK, "every image was traced to a record"),
            (FAILED, "a file could not be used"),
            (NEGATIVE, "an image has only a lead, or no match"),
        ],
        "backup" => &[
            (OK, "the backup is complete, is unchanged, or was restored in full"),
            (FAILED, "it is incomplete, changed or unreadable, or a record was not restored"),
        ],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_ops::client::TransportError;

    use super::*;
    use crate::reference::public_command;

    #[test]
    fn codes_are_sorted_and_start_at_zero() {
        for command in public_command().get_subcommands() {
            let codes = codes(command, command.get_name());
            assert!(codes.is_sorted_by(|a, b| a.0 < b.0), "{}", command.get_name());
            assert_eq!(codes[0].0, OK, "{}", command.get_name());
        }
    }

    #[test]
    fn full_disk_during_an_upgrade_lets_a_supervisor_try_again() {
        use std::io::{Error, ErrorKind};

        use stegcluster_cluster::store::StoreError;
        use stegcluster_server::node::old_data::{Cause, OldDataError};

        let code = |error| from_error(&ServeError::OldData(error).into());
        let causes: [(fn() -> Cause, Code); 3] = [
            (|| Error::from(ErrorKind::StorageFull).into(), FAILED),
            (|| StoreError::Full(String::new()).into(), FAILED),
            (|| Error::from(ErrorKind::PermissionDenied).into(), USAGE),
        ];
        for (cause, expected) in causes {
            assert_eq!(
                code(OldDataError::NotUpgraded { dir: "d".into(), cause: cause() }),
                expected
            );
            assert_eq!(code(OldDataError::NoBackup { dir: "d".into(), cause: cause() }), expected);
        }
    }

    #[test]
    fn failure_outweighs_a_negative_result() {
        assert_eq!([worst(OK, NEGATIVE), worst(NEGATIVE, FAILED)], [NEGATIVE, FAILED]);
        assert_eq!(worst(UNREACHABLE, FAILED), UNREACHABLE);
    }

    #[test]
    fn code_2_is_a_usage_error_in_every_command() {
        let root = public_command();
        for command in root.get_subcommands().filter(|it| it.get_name() != "serve") {
            let name = command.get_name();
            assert!(codes(command, name).contains(&USAGE_ERROR), "{name}");
        }
    }

    #[test]
    fn only_commands_that_use_a_cluster_list_its_codes() {
        let root = public_command();
        let lists_unreachable = |path: &[&str]| {
            let command = path.iter().fold(&root, |it, name| it.find_subcommand(name).unwrap());
            codes(command, path[0]).iter().any(|(code, _)| *code == UNREACHABLE)
        };
        assert!(lists_unreachable(&["backup"]));
        assert!(lists_unreachable(&["backup", "create"]));
        assert!(!lists_unreachable(&["backup", "verify"]));
        assert!(!lists_unreachable(&["start-over"]));
    }

    #[test]
    fn discovery_errors_keep_the_code_and_the_message_of_their_request() {
        let refused = ClientError::NotSent { server: "a:1".into(), cause: TransportError::Refused };
        let unreachable = anyhow::Error::from(DiscoveryError::Unreachable(refused.clone()));
        assert_eq!(from_error(&unreachable), UNREACHABLE);
        assert!(format!("{unreachable:#}").contains(&format!("the cluster: {refused}; ")));

        let request = anyhow::Error::from(DiscoveryError::Request(refused.clone()));
        assert_eq!(from_error(&request), UNREACHABLE);
        assert_eq!(format!("{request:#}"), refused.to_string());

        let quorum = DiscoveryError::WouldLoseQuorum { advice: "add nodes".into() };
        assert_eq!(from_error(&quorum.into()), FAILED);
    }
}
