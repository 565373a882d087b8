//! Words each [`Step`] for a terminal, for systemd and for a container.
//!
//! No step begins a ledger, except for [`Step::Begin`] and [`Step::RestoreBackup`]. A member always
//! starts without `--init`, which would begin a second ledger if its machine was wiped.

use std::path::Path;

use stegcluster_api::ident::NodeName;
use stegcluster_api::shell_word;
use stegcluster_platform::step::{ANY_NAME, NodeRef, PACKAGE_CONFIG, PACKAGE_HOME, Runner, Step};

const RESCUE_LEDGER: &str = "run `stegcluster backup create --out saved.jsonl` on its machine, and \
                             then see \"Missing files\" in repair.md";

/// Returns the file with the package's settings for the node `name` alone.
fn variables_file(name: &str) -> String {
    format!("/etc/stegcluster/{name}.env")
}

/// Words `step` as a command to the reader. The text begins with a small letter, and lacks
/// its last full stop.
pub(crate) fn describe(step: &Step, runner: Runner) -> String {
    use Runner::{Container, Systemd, Terminal};
    match (step, runner) {
        (Step::StartWithList(_), Terminal) => {
            "run `serve` on each missing machine, with its --id and the same --peers".to_owned()
        }
        (Step::Start(names) | Step::StartWithList(names), _) => start_elsewhere(names, runner),
        (Step::StartOnOneMachine(nodes), _) => start_on_one_machine(nodes, runner),
        (Step::StartHere(node), Terminal) => {
            format!("run `stegcluster serve{}`", dir_flag(node))
        }
        (Step::StartHere(node), _) => start_on_one_machine(std::slice::from_ref(node), runner),
        (Step::StartWithoutInvitation(node), _) => start_without_invitation(node, runner),

        (Step::Stop(node), Terminal) => format!("run `stegcluster stop{}`", dir_flag(node)),
        (Step::Stop(node), Systemd) => format!("run {}", systemctl(node, "stop")),
        (Step::Stop(_), Container) => "stop its container".to_owned(),
        (Step::Restart(node), Terminal) => format!(
            "run `stegcluster serve --restart{}` with the node's usual flags",
            dir_flag(node)
        ),
        (Step::Restart(node), Systemd) => format!("run {}", systemctl(node, "restart")),
        (Step::Restart(_), Container) => "restart its container".to_owned(),

        (Step::ActAsAdmin, Terminal) => {
            "as the user who started the node, or as root".to_owned()
        }
        (Step::ActAsAdmin, Systemd) => {
            "as a member of the group `stegcluster`, or with sudo".to_owned()
        }
        (Step::ActAsAdmin, Container) => "in the node's container".to_owned(),
        (Step::ShowStatus, _) => "run `stegcluster status`".to_owned(),
        (Step::RescueLedger, _) => RESCUE_LEDGER.to_owned(),
        (Step::ShowLink, Terminal | Systemd) => format!(
            "run `stegcluster status` in a terminal on the node's machine, {}",
            describe(&Step::ActAsAdmin, runner)
        ),
        (Step::ShowLink, Container) => {
            "run `docker exec CONTAINER /stegcluster status`".to_owned()
        }

        (Step::Begin(node), _) => begin(node, runner),
        (Step::Use(dir), _) => format!("run `{}`", Step::use_command(dir)),
        (Step::AskServe, Terminal) => "run `stegcluster serve`".to_owned(),
        (Step::AskServe, _) => describe(&Step::StartHere(NodeRef::default()), runner),
        (Step::LocalTrial, _) => "run `stegcluster serve --local 3`".to_owned(),
        (Step::StartLocal(nodes, dir), _) => {
            format!(
                "run `stegcluster serve --local {nodes}{}`",
                dir_flag(&NodeRef::in_dir(dir))
            )
        }

        (Step::AddMachines(node), _) => add_machines(node, runner),
        (Step::ListenOnNetwork(node, port), _) => listen_on_network(node, *port, runner),
        (Step::CompareList, _) => format!(
            "compare the addresses in {} with what `hostname -I` shows on each machine",
            node_list(runner)
        ),
        (Step::CorrectList, _) | (Step::AnnounceAddress(_), Systemd | Container) => {
            format!("put the real addresses into {}, and restart all nodes", node_list(runner))
        }
        (Step::AnnounceAddress(join), Terminal) => format!(
            "restart each of the others with `stegcluster serve --restart --join {}`",
            shell_word(join)
        ),
        (Step::CheckIsolation, _) => {
            "a firewall or the hotspot (AP isolation) may be in the way, as \"Nodes do not reach each \
             other\" in repair.md explains"
                .to_owned()
        }
        (Step::UseWanTimings, _) => use_wan_timings(runner),

        (Step::Invite(name), _) => invite(name.as_ref().map(NodeName::as_str), runner),
        (Step::InviteBack(node), _) => invite(Some(node.name()), runner),
        (Step::JoinAsService(name, join, invitation), _) => {
            join_as_service(name, join, invitation)
        }
        (Step::Add(name), _) => on_a_member(&format!("members add {name}=HOST:PORT"), runner),
        (Step::StartAdded(name, command), _) => start_added(name, command, runner),
        (Step::Remove(name), _) => {
            let name = name.as_ref().map_or(ANY_NAME, NodeName::as_str);
            on_a_member(&format!("members remove {name}"), runner)
        }
        (Step::Rejoin, _) => format!(
            "move the data directory away. Unless the node has a --cluster-secret-file, also \
             {}",
            invite(Some(ANY_NAME), runner)
        ),

        (Step::SetAside(node), _) => while_stopped(node, "start-over", "", runner),
        (Step::Recover(node, flags), _) => while_stopped(node, "recover", flags, runner),
        (Step::ReplaceOldData, _) => "see \"A node with old data\" in repair.md".to_owned(),
        (Step::RecoverAnywhere, _) => recover_anywhere(runner),
        (Step::RestoreBackup(node), _) => restore_backup(node, runner),
    }
}

fn dir_flag(node: &NodeRef) -> String {
    match &node.dir {
        Some(dir) => format!(" --data-dir {}", shell_word(&dir.to_string_lossy())),
        None => String::new(),
    }
}

fn systemctl(node: &NodeRef, verb: &str) -> String {
    format!("`sudo systemctl {verb} stegcluster@{}`", node.name())
}

/// Says how to run `subcommand`, which needs the data directory of a stopped node.
fn while_stopped(node: &NodeRef, subcommand: &str, flags: &str, runner: Runner) -> String {
    let dir = dir_flag(node);
    match runner {
        Runner::Terminal => {
            format!("stop the node if it runs, and run `stegcluster {subcommand}{dir}{flags}`")
        }
        Runner::Systemd => {
            let default = || NodeRef::in_dir(&Path::new(PACKAGE_HOME).join(node.name()));
            let dir = if node.dir.is_some() { dir } else { dir_flag(&default()) };
            format!(
                "run {}, and then `sudo -u stegcluster stegcluster {subcommand}{dir}{flags}`",
                systemctl(node, "stop")
            )
        }
        Runner::Container => {
            let dir = if node.dir.is_some() { &dir } else { " --data-dir DIR" };
            format!(
                "stop the container, and run its image once with the same volume and the \
                 arguments `{subcommand}{dir}{flags}`"
            )
        }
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
            let start = |name| format!("{} on {name}", systemctl(&NodeRef::named(name), "start"));
            let commands = match names {
                [] | [_] => format!("{} there", systemctl(&node, "start")),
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
            systemctl(node, "start")
        ),
        Runner::Container => "start its container without --join and --invitation".to_owned(),
    }
}

fn start_on_one_machine(nodes: &[NodeRef], runner: Runner) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeRef::name).collect();
    match (runner, nodes) {
        (Runner::Terminal, [only]) => {
            format!("run `stegcluster serve --id {}{}`", only.name(), dir_flag(only))
        }
        (Runner::Terminal, _) => {
            let command = |node: &NodeRef| {
                format!("`stegcluster serve --id {}{}`", node.name(), dir_flag(node))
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
            describe(&Step::LocalTrial, runner)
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
        Runner::Terminal => format!("run `stegcluster init{}`", dir_flag(node)),
        Runner::Systemd => format!(
            "run `sudo -u stegcluster stegcluster init --config {PACKAGE_CONFIG} --id {}`",
            node.name()
        ),
        Runner::Container => format!(
            "run the image once with the same volume and the arguments `init{}`",
            dir_flag(node)
        ),
    }
}

fn add_machines(node: &NodeRef, runner: Runner) -> String {
    match runner {
        Runner::Terminal => format!(
            "run `stegcluster serve --restart{} --listen 0.0.0.0`, and then `stegcluster members invite`",
            dir_flag(node)
        ),
        Runner::Systemd => format!(
            "give every machine the same secret file, and add `secret_file:` with its path and \
             the list `nodes:` to {PACKAGE_CONFIG}, as \"Debian package\" in operate.md shows. \
             The list must have {}. Then run {}",
            node.name(),
            systemctl(node, "restart")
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
            dir_flag(node)
        ),
        Runner::Systemd => format!(
            "add the line `listen: 0.0.0.0:{port}` to {PACKAGE_CONFIG}, and run {}. The node \
             keeps its ledger",
            systemctl(node, "restart")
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
            while_stopped(&NodeRef::default(), "recover", "", runner)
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
        while_stopped(node, "start-over", "", runner),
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
                [Runner::Terminal, Runner::Systemd, Runner::Container]
                    .map(|it| describe(&step, it));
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
            assert_eq!(describe(&Step::SetAside(node), Runner::Systemd), expected);
        }
    }
}
