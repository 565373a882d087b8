//! Advice about starting, stopping and admitting nodes. Other code chooses a [`Step`], and only this
//! module words it, for the [`Runner`] of the nodes.
//!
//! No step begins a ledger, except for [`Step::Begin`] and [`Step::RestoreBackup`]. A member always
//! starts without `--init`, which would begin a second ledger if its machine was wiped.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

use serde::{Deserialize, Serialize};

use crate::cluster::ClusterStatus;
use crate::ident::NodeName;
use crate::shell_word;

/// The configuration file of the Debian package.
pub const PACKAGE_CONFIG: &str = "/etc/stegcluster/cluster.yaml";
/// The home directory of the package's user. By default, it has a data directory for each node.
pub const PACKAGE_HOME: &str = "/var/lib/stegcluster";
/// Stands for a node's name that the user must fill in.
const ANY_NAME: &str = "NAME";

/// Returns the file with the package's settings for the node `name` alone.
fn variables_file(name: &str) -> String {
    format!("/etc/stegcluster/{name}.env")
}

type LazyRunner = LazyLock<Runner, Box<dyn FnOnce() -> Runner + Send>>;

static RUNNER: OnceLock<LazyRunner> = OnceLock::new();

/// What starts and stops a node. Nobody can know that of another machine, so advice assumes that
/// all nodes run like the one on this machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Runner {
    /// A person types `stegcluster serve`.
    #[default]
    Terminal,
    /// The package's unit `stegcluster@NAME`.
    Systemd,
    /// Our container image.
    Container,
}

impl Runner {
    /// Makes all later messages of this process fit this runner. Only the first call counts.
    pub fn adopt(self) {
        Self::adopt_lazily(move || self);
    }

    /// Like [`Self::adopt`], but calls `find` only when the first message needs the runner. `find`
    /// must not display a [`Step`], because that would wait for `find` itself.
    pub fn adopt_lazily(find: impl FnOnce() -> Self + Send + 'static) {
        RUNNER.get_or_init(|| LazyRunner::new(Box::new(find)));
    }

    /// Returns the runner that this process has adopted.
    pub fn current() -> Self {
        RUNNER.get().map(|runner| **runner).unwrap_or_default()
    }
}

/// The node that a [`Step`] is about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeRef {
    /// `None` if the name is unknown.
    pub name: Option<NodeName>,
    /// The data directory. `None` if it is unknown, or if commands find it without `--data-dir`.
    pub dir: Option<PathBuf>,
}

impl NodeRef {
    /// Returns the node `name`, whose data is in `dir`.
    pub fn new(name: &NodeName, dir: &Path) -> Self {
        Self { name: Some(name.clone()), dir: Some(dir.to_owned()) }
    }

    /// Returns the node `name`, wherever its data is.
    pub fn named(name: &NodeName) -> Self {
        Self { name: Some(name.clone()), dir: None }
    }

    /// Returns the node whose data is in `dir`, whatever its name is.
    pub fn in_dir(dir: &Path) -> Self {
        Self { name: None, dir: Some(dir.to_owned()) }
    }

    /// Returns the name for a message. The package names each data directory after its node.
    pub fn name(&self) -> &str {
        let in_package =
            self.dir.as_deref().filter(|dir| dir.parent() == Some(PACKAGE_HOME.as_ref()));
        let name = self.name.as_ref().map(NodeName::as_str);
        name.or_else(|| in_package?.file_name()?.to_str()).unwrap_or(ANY_NAME)
    }

    fn dir_flag(&self) -> String {
        match &self.dir {
            Some(dir) => format!(" --data-dir {}", shell_word(&dir.to_string_lossy())),
            None => String::new(),
        }
    }

    fn systemctl(&self, verb: &str) -> String {
        format!("`sudo systemctl {verb} stegcluster@{}`", self.name())
    }

    /// Says how to run `subcommand`, which needs the data directory of a stopped node.
    fn while_stopped(&self, subcommand: &str, flags: &str, runner: Runner) -> String {
        let dir = self.dir_flag();
        match runner {
            Runner::Terminal => {
                format!("stop the node if it runs, and run `stegcluster {subcommand}{dir}{flags}`")
            }
            Runner::Systemd => {
                let default = || Self::in_dir(&Path::new(PACKAGE_HOME).join(self.name()));
                let dir = if self.dir.is_some() { dir } else { default().dir_flag() };
                format!(
                    "run {}, and then `sudo -u stegcluster stegcluster {subcommand}{dir}{flags}`",
                    self.systemctl("stop")
                )
            }
            Runner::Container => {
                let dir = if self.dir.is_some() { &dir } else { " --data-dir DIR" };
                format!(
                    "stop the container, and run its image once with the same volume and the \
                     arguments `{subcommand}{dir}{flags}`"
                )
            }
        }
    }
}

/// Something that an operator must do. It displays for [`Runner::current`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Start these members, each on a machine of its own. The names may be unknown.
    Start(Vec<NodeName>),
    /// Start these members, which share a machine.
    StartOnOneMachine(Vec<NodeRef>),
    /// Start the only member of this machine, or the one in a certain directory.
    StartHere(NodeRef),
    /// Start this member without the invitation that it was last given.
    StartWithoutInvitation(NodeRef),
    /// Start the nodes of a cluster that has not formed yet.
    StartWithList(Vec<NodeName>),
    /// Stop this node.
    Stop(NodeRef),
    /// Stop this node, and start it again.
    Restart(NodeRef),
    /// Choose how this node begins, which has no data yet.
    Begin(NodeRef),
    /// Make the ledger in this directory the current one.
    Use(PathBuf),
    /// Ask `serve` what this machine can start.
    AskServe,
    /// Run three temporary nodes on one machine.
    LocalTrial,
    /// Start the cluster of this many nodes that `serve --local` keeps in this directory.
    StartLocal(usize, PathBuf),
    /// Let other machines join this single node, which keeps its ledger.
    AddMachines(NodeRef),
    /// Make this node, which listens on loopback, listen on this port of every network.
    ListenOnNetwork(NodeRef, u16),
    /// Compare the addresses in the node list with those that the machines have.
    CompareList,
    /// Put the real addresses into the node list.
    CorrectList,
    /// Tell the other members that this one is now at these addresses.
    AnnounceAddress(String),
    /// Restart all nodes with longer timeouts.
    UseWanTimings,
    /// Invite this node. Without a name, the command chooses one.
    Invite(Option<NodeName>),
    /// Invite this former member again, under its old name.
    InviteBack(NodeRef),
    /// Give the values of `--join` and `--invitation` to this node's service.
    JoinAsService(NodeName, String, String),
    /// Admit this node, which has the cluster's secret.
    Add(NodeName),
    /// Run this `serve` command for a new node, or do the same for its service or container.
    StartAdded(NodeName, String),
    /// Remove this member, or withdraw its invitation.
    Remove(Option<NodeName>),
    /// Make a node whose data is unusable a member again.
    Rejoin,
    /// Set this node's data aside.
    SetAside(NodeRef),
    /// Run `recover` for this node, with these further flags. Each flag begins with a space.
    Recover(NodeRef, &'static str),
    /// Run `recover` on any node that still has its data.
    RecoverAnywhere,
    /// Replace the ledger of this single node by a backup.
    RestoreBackup(NodeRef),
    /// Run a command as somebody to whom the node gives its token. Completes "run the command".
    ActAsAdmin,
    /// Get the link to the dashboard, with the node's token.
    ShowLink,
}

impl Step {
    /// Returns how to start the `stopped` members of the cluster with this `status`.
    pub fn start(status: &ClusterStatus, stopped: &[&NodeName]) -> Self {
        let names = stopped.iter().copied().cloned().collect();
        let machines: BTreeSet<&str> = status.nodes.iter().map(|node| node.ip.as_str()).collect();
        if status.cluster_uuid.is_none() {
            Self::StartWithList(names)
        } else if machines.len() == status.nodes.len() {
            Self::Start(names)
        } else {
            Self::StartOnOneMachine(names.iter().map(NodeRef::named).collect())
        }
    }

    /// Returns the command of [`Self::Use`].
    pub fn use_command(dir: &Path) -> String {
        format!("stegcluster use {}", shell_word(&dir.to_string_lossy()))
    }

    /// Words this step as a command to the reader. The text begins with a small letter, and lacks
    /// its last full stop.
    pub fn describe(&self, runner: Runner) -> String {
        use Runner::{Container, Systemd, Terminal};
        match (self, runner) {
            (Self::StartWithList(_), Terminal) => {
                "run `serve` on each missing machine, with its --id and the same --peers".to_owned()
            }
            (Self::Start(names) | Self::StartWithList(names), _) => start_elsewhere(names, runner),
            (Self::StartOnOneMachine(nodes), _) => start_on_one_machine(nodes, runner),
            (Self::StartHere(node), Terminal) => {
                format!("run `stegcluster serve{}`", node.dir_flag())
            }
            (Self::StartHere(node), _) => start_on_one_machine(std::slice::from_ref(node), runner),
            (Self::StartWithoutInvitation(node), _) => start_without_invitation(node, runner),

            (Self::Stop(node), Terminal) => format!("run `stegcluster stop{}`", node.dir_flag()),
            (Self::Stop(node), Systemd) => format!("run {}", node.systemctl("stop")),
            (Self::Stop(_), Container) => "stop its container".to_owned(),
            (Self::Restart(node), Terminal) => format!(
                "run `stegcluster serve --restart{}` with the node's usual flags",
                node.dir_flag()
            ),
            (Self::Restart(node), Systemd) => format!("run {}", node.systemctl("restart")),
            (Self::Restart(_), Container) => "restart its container".to_owned(),

            (Self::ActAsAdmin, Terminal) => {
                "as the user who started the node, or as root".to_owned()
            }
            (Self::ActAsAdmin, Systemd) => {
                "as a member of the group `stegcluster`, or with sudo".to_owned()
            }
            (Self::ActAsAdmin, Container) => "in the node's container".to_owned(),
            (Self::ShowLink, Terminal | Systemd) => format!(
                "run `stegcluster status` in a terminal on the node's machine, {}",
                Self::ActAsAdmin.describe(runner)
            ),
            (Self::ShowLink, Container) => {
                "run `docker exec CONTAINER /stegcluster status`".to_owned()
            }

            (Self::Begin(node), _) => begin(node, runner),
            (Self::Use(dir), _) => format!("run `{}`", Self::use_command(dir)),
            (Self::AskServe, Terminal) => "run `stegcluster serve`".to_owned(),
            (Self::AskServe, _) => Self::StartHere(NodeRef::default()).describe(runner),
            (Self::LocalTrial, _) => "run `stegcluster serve --local 3`".to_owned(),
            (Self::StartLocal(nodes, dir), _) => {
                format!(
                    "run `stegcluster serve --local {nodes}{}`",
                    NodeRef::in_dir(dir).dir_flag()
                )
            }

            (Self::AddMachines(node), _) => add_machines(node, runner),
            (Self::ListenOnNetwork(node, port), _) => listen_on_network(node, *port, runner),
            (Self::CompareList, _) => format!(
                "compare the addresses in {} with what `hostname -I` shows on each machine",
                node_list(runner)
            ),
            (Self::CorrectList, _) | (Self::AnnounceAddress(_), Systemd | Container) => {
                format!("put the real addresses into {}, and restart all nodes", node_list(runner))
            }
            (Self::AnnounceAddress(join), Terminal) => format!(
                "restart each of the others with `stegcluster serve --restart --join {}`",
                shell_word(join)
            ),
            (Self::UseWanTimings, _) => use_wan_timings(runner),

            (Self::Invite(name), _) => invite(name.as_ref().map(NodeName::as_str), runner),
            (Self::InviteBack(node), _) => invite(Some(node.name()), runner),
            (Self::JoinAsService(name, join, invitation), _) => {
                join_as_service(name, join, invitation)
            }
            (Self::Add(name), _) => on_a_member(&format!("members add {name}=HOST:PORT"), runner),
            (Self::StartAdded(name, command), _) => start_added(name, command, runner),
            (Self::Remove(name), _) => {
                let name = name.as_ref().map_or(ANY_NAME, NodeName::as_str);
                on_a_member(&format!("members remove {name}"), runner)
            }
            (Self::Rejoin, _) => format!(
                "move the data directory away. Unless the node has a --cluster-secret-file, also \
                 {}",
                invite(Some(ANY_NAME), runner)
            ),

            (Self::SetAside(node), _) => node.while_stopped("start-over", "", runner),
            (Self::Recover(node, flags), _) => node.while_stopped("recover", flags, runner),
            (Self::RecoverAnywhere, _) => recover_anywhere(runner),
            (Self::RestoreBackup(node), _) => restore_backup(node, runner),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(Runner::current()))
    }
}

fn node_list(runner: Runner) -> &'static str {
    match runner {
        Runner::Terminal | Runner::Container => "the node list (--peers or cluster.yaml)",
        Runner::Systemd => "the node list in /etc/stegcluster/cluster.yaml",
    }
}

fn start_elsewhere(names: &[NodeName], runner: Runner) -> String {
    let (node, place, containers) = match names {
        [only] => (NodeRef::named(only), "on its machine", "its container"),
        _ => (NodeRef::default(), "on the machine of each node", "their containers"),
    };
    match runner {
        Runner::Terminal => format!("run `stegcluster serve` {place}"),
        Runner::Systemd => {
            let start = |name| format!("{} on {name}", NodeRef::named(name).systemctl("start"));
            let commands = match names {
                [] | [_] => format!("{} there", node.systemctl("start")),
                _ => names.iter().map(start).collect::<Vec<_>>().join(", and "),
            };
            format!("run {commands}")
        }
        Runner::Container => format!("start {containers}"),
    }
}

fn start_without_invitation(node: &NodeRef, runner: Runner) -> String {
    match runner {
        Runner::Terminal => start_on_one_machine(std::slice::from_ref(node), runner),
        Runner::Systemd => format!(
            "delete STEGCLUSTER_JOIN and STEGCLUSTER_INVITATION from {} if it has them, and run {}",
            variables_file(node.name()),
            node.systemctl("start")
        ),
        Runner::Container => "start its container without --join and --invitation".to_owned(),
    }
}

fn start_on_one_machine(nodes: &[NodeRef], runner: Runner) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeRef::name).collect();
    match (runner, nodes) {
        (Runner::Terminal, [only]) => {
            format!("run `stegcluster serve --id {}{}`", only.name(), only.dir_flag())
        }
        (Runner::Terminal, _) => {
            let command = |node: &NodeRef| {
                format!("`stegcluster serve --id {}{}`", node.name(), node.dir_flag())
            };
            let commands: Vec<String> = nodes.iter().map(command).collect();
            format!("run {}, each in a terminal of its own", commands.join(" and "))
        }
        (Runner::Systemd, _) => {
            format!("run `sudo systemctl start stegcluster@{}`", names.join(" stegcluster@"))
        }
        (Runner::Container, _) => "start the container".to_owned(),
    }
}

fn begin(node: &NodeRef, runner: Runner) -> String {
    match runner {
        Runner::Terminal => format!(
            "add --init for a single node, --id and --peers for a new cluster, or the flags that \
             `members invite` prints. To try three temporary nodes, {}",
            Step::LocalTrial.describe(runner)
        ),
        Runner::Systemd => format!(
            "a former member needs the line that `members invite` prints. A new cluster needs the \
             list `nodes:` in {PACKAGE_CONFIG}. For a single node, {}",
            init(node, runner)
        ),
        Runner::Container => {
            format!(
                "a former member needs the flags that `members invite` prints. A new cluster \
                 needs the list --peers. For a single node, {}",
                init(node, runner)
            )
        }
    }
}

/// Says how to begin the ledger of the single `node`.
fn init(node: &NodeRef, runner: Runner) -> String {
    match runner {
        Runner::Terminal => format!("run `stegcluster init{}`", node.dir_flag()),
        Runner::Systemd => format!(
            "run `sudo -u stegcluster stegcluster init --config {PACKAGE_CONFIG} --id {}`",
            node.name()
        ),
        Runner::Container => format!(
            "run the image once with the same volume and the arguments `init{}`",
            node.dir_flag()
        ),
    }
}

fn add_machines(node: &NodeRef, runner: Runner) -> String {
    match runner {
        Runner::Terminal => format!(
            "run `stegcluster serve --restart{} --listen 0.0.0.0`, and then `stegcluster members invite`",
            node.dir_flag()
        ),
        Runner::Systemd => format!(
            "give every machine the same secret file, and add `secret_file:` with its path and \
             the list `nodes:` to {PACKAGE_CONFIG}, as \"Debian package\" in operate.md shows. \
             The list must have {}. Then run {}",
            node.name(),
            node.systemctl("restart")
        ),
        Runner::Container => {
            "give every container the same --cluster-secret-file and the same node list".to_owned()
        }
    }
}

fn listen_on_network(node: &NodeRef, port: u16, runner: Runner) -> String {
    match runner {
        Runner::Terminal => format!(
            "restart it with `stegcluster serve --restart{} --listen 0.0.0.0:{port}`. If it had \
             another --listen, add --allow-less-protection",
            node.dir_flag()
        ),
        Runner::Systemd => format!(
            "add the line `listen: 0.0.0.0:{port}` to {PACKAGE_CONFIG}, and run {}. The node \
             keeps its ledger",
            node.systemctl("restart")
        ),
        Runner::Container => format!(
            "start its container again with `--listen 0.0.0.0:{port}`, and publish both of its ports"
        ),
    }
}

fn use_wan_timings(runner: Runner) -> String {
    match runner {
        Runner::Terminal => "restart all with `stegcluster serve --timings wan`".to_owned(),
        Runner::Systemd => {
            format!("add `timings: {{preset: wan}}` to each {PACKAGE_CONFIG}, and restart all")
        }
        Runner::Container => "start all containers again with `--timings wan`".to_owned(),
    }
}

/// Says where to run a `subcommand` that needs the admin token of a member.
fn on_a_member(subcommand: &str, runner: Runner) -> String {
    match runner {
        Runner::Terminal => format!("run `stegcluster {subcommand}` on a member"),
        Runner::Systemd => format!("run `sudo stegcluster {subcommand}` on a member"),
        Runner::Container => {
            format!("run `/stegcluster {subcommand}` in the container of a member")
        }
    }
}

fn invite(name: Option<&str>, runner: Runner) -> String {
    let (subcommand, node) = match name {
        Some(name) => (format!("members invite {name}"), name),
        None => ("members invite".to_owned(), "the new node"),
    };
    let then = match runner {
        Runner::Terminal => format!("paste the printed line on the machine of {node}"),
        Runner::Systemd => format!("run the printed line for a service on the machine of {node}"),
        Runner::Container => format!("give the printed flags to the container of {node}"),
    };
    format!("{}, and {then}", on_a_member(&subcommand, runner))
}

fn join_as_service(name: &NodeName, join: &str, invitation: &str) -> String {
    let file = variables_file(name.as_str());
    format!(
        "use the command below, because the command above would keep the data in a home \
         directory. If the command above gives `serve` other flags than --join, --id and \
         --invitation, first add them as settings to {PACKAGE_CONFIG}; for example, --listen \
         becomes `listen:`. Once {name} has joined, delete STEGCLUSTER_JOIN and \
         STEGCLUSTER_INVITATION from {file}:\n  \
         printf 'STEGCLUSTER_JOIN=%s\\nSTEGCLUSTER_INVITATION=%s\\n' {} {invitation} \
         | sudo sh -c 'umask 077; touch $0; chmod 600 $0; cat >>$0' {file} \
         && sudo sed -i '/^init:/d' {PACKAGE_CONFIG} \
         && sudo systemctl enable stegcluster@{name} && sudo systemctl restart stegcluster@{name}",
        shell_word(join)
    )
}

fn start_added(name: &NodeName, command: &str, runner: Runner) -> String {
    match runner {
        Runner::Terminal => format!("run this there: {command}"),
        Runner::Container => format!("start its container with the flags of this line: {command}"),
        Runner::Systemd => format!(
            "edit {PACKAGE_CONFIG} there: add `secret_file:` with the path of the copied secret, \
             and `nodes:` with the list of all nodes. Run `sudo systemctl \
             enable --now stegcluster@{name}`. Without the package, run this there instead: \
             {command}"
        ),
    }
}

fn recover_anywhere(runner: Runner) -> String {
    match runner {
        Runner::Terminal => {
            "stop a node that has its data, and run `stegcluster recover` on its machine".to_owned()
        }
        Runner::Systemd => {
            "run `sudo stegcluster recover` on a machine that has its data, and then \
                            the commands that it prints"
                .to_owned()
        }
        Runner::Container => format!(
            "choose a node that has its data. Then {}",
            NodeRef::default().while_stopped("recover", "", runner)
        ),
    }
}

fn restore_backup(node: &NodeRef, runner: Runner) -> String {
    let program = match runner {
        Runner::Terminal => "stegcluster",
        Runner::Systemd => "sudo stegcluster",
        Runner::Container => "/stegcluster",
    };
    format!(
        "{}. Next, {}, and start the node as usual. Then run `{program} backup restore FILE`",
        node.while_stopped("start-over", "", runner),
        init(node, runner)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps() -> Vec<Step> {
        let name: NodeName = "n2".parse().unwrap();
        let node = NodeRef::named(&name);
        vec![
            Step::Start(vec![name.clone()]),
            Step::Start(vec![name.clone(); 2]),
            Step::StartOnOneMachine(vec![node.clone(); 2]),
            Step::StartHere(node.clone()),
            Step::StartWithoutInvitation(node.clone()),
            Step::StartWithList(vec![name.clone()]),
            Step::Stop(node.clone()),
            Step::Restart(node.clone()),
            Step::AskServe,
            Step::AddMachines(node.clone()),
            Step::ListenOnNetwork(node.clone(), 8081),
            Step::AnnounceAddress("10.0.0.1".to_owned()),
            Step::UseWanTimings,
            Step::Invite(Some(name)),
            Step::Rejoin,
            Step::SetAside(node.clone()),
            Step::Recover(node, ""),
            Step::RecoverAnywhere,
        ]
    }

    #[test]
    fn no_step_for_a_member_begins_a_ledger_or_fits_another_runner() {
        for step in steps() {
            let [terminal, systemd, container] =
                [Runner::Terminal, Runner::Systemd, Runner::Container].map(|it| step.describe(it));
            assert!(!format!("{terminal}{systemd}{container}").contains("--init"), "{step:?}");
            assert!(!terminal.contains("sudo") && !container.contains("sudo"), "{step:?}");
            assert!(!format!("{systemd}{container}").contains("`stegcluster "), "{step:?}");
        }
    }

    #[test]
    fn service_gets_its_unit_and_its_directory_from_each_other() {
        let expected = "run `sudo systemctl stop stegcluster@n2`, and then `sudo -u stegcluster \
                        stegcluster start-over --data-dir /var/lib/stegcluster/n2`";
        let in_dir = NodeRef::in_dir(Path::new("/var/lib/stegcluster/n2"));
        for node in [in_dir, NodeRef::named(&"n2".parse().unwrap())] {
            assert_eq!(Step::SetAside(node).describe(Runner::Systemd), expected);
        }
    }
}
