//! `stegcluster stop`, and the first half of `serve --restart`: finds the processes of a node, and
//! ends them.
//!
//! A process gets a signal only if the kernel names it as the owner of a node's socket. The number
//! in a lock file may be from a container, where it means another process.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use itertools::Itertools as _;
use rustix::io::Errno;
use rustix::process::{Signal, geteuid, kill_process, test_kill_process};
use serde::Serialize;
use stegcluster_api::cluster::{NodeStatus, split_addr};
use stegcluster_config::claim::{self, ClaimState};
use stegcluster_config::datadir::DataDir;
use stegcluster_config::ledger::choice::{Choice, NoChoice, Purpose, Reason};
use stegcluster_config::ledger::{LedgerNode, Situation};
use stegcluster_config::stored::{NodeData, inspect};
use stegcluster_ops::discovery::SeedServers;
use stegcluster_platform::local_node::{self, LocalNode, ProcessKind};
use stegcluster_platform::process;
use stegcluster_platform::step::{NodeRef, PACKAGE_HOME, Runner, Step};

use crate::choice::{on_this_machine, situation};
use crate::files::EscapedPath as _;
use crate::{exit, output};

/// Stop the node on this machine
///
/// This command stops the node and its supervisor, and waits until they are gone. A leader first
/// makes another node the leader, and every node finishes its requests. If no node runs, the command
/// succeeds too. To stop a node and start it again, use `stegcluster serve --restart`.
///
/// The command stops the nodes of your current ledger, or else a trial. Name any other node with
/// --data-dir. For the node of the Debian package, the command prints the line of `systemctl`
/// that you need instead. It does not recognise a systemd unit of your own, which may start the node
/// again; stop such a unit with `systemctl`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster stop
  stegcluster stop --data-dir data/n1")]
pub struct StopArgs {
    /// The data directory of the node
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Stop the node even if its files were deleted, and it may have their last copy
    #[arg(long)]
    accept_loss: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(Serialize)]
struct StopReport {
    /// The data directory of each node that was stopped.
    stopped: Vec<String>,
}

/// A node and its supervisor, or all processes of `serve --local`.
pub struct RunningNode {
    dir: PathBuf,
    /// The supervisors come first, so that they start nothing again.
    processes: Vec<LocalNode>,
}

/// Stops the nodes that the user means.
pub fn run(args: &StopArgs) -> Result<exit::Code> {
    output::reserve_stdout_for_json(args.json);
    let choice = match on_this_machine(&settled_situation(args)?, Purpose::Stop) {
        Ok(choice) => choice,
        Err(NoChoice::SeveralRun(_)) => {
            check_identified(processes().iter())?;
            let steps = RunningNode::all().into_iter().filter(RunningNode::is_own);
            let steps = steps.map(|node| Step::Stop(node.node_ref()).describe(node.runner()));
            bail!(
                "nothing was stopped, because several nodes run; to choose one, {}",
                steps.format(", or ")
            )
        }
        Err(error) => bail!("nothing was stopped: {error}"),
    };
    let chosen = nodes_of(&choice)?;
    for node in &chosen {
        node.check_runner(Step::Stop)?;
        if !args.accept_loss {
            node.check_files()?;
        }
    }
    for node in &chosen {
        node.stop()?;
        output::print(&format!("Stopped {}.\n", node.describe()));
    }
    let remaining = RunningNode::all().into_iter().filter(RunningNode::is_own).collect_vec();
    if chosen.is_empty() {
        check_identified(processes().iter())?;
        explain_absence(&choice, remaining.first())?;
    }
    for other in &remaining {
        let step = Step::Stop(other.node_ref()).describe(other.runner());
        output::print(&format!(
            "This machine still runs {}. To stop it, {step}.\n",
            other.describe()
        ));
    }
    let stopped = chosen.iter().map(|node| node.dir.to_string_lossy().into_owned()).collect();
    output::emit_json(args.json, &StopReport { stopped })?;
    Ok(exit::OK)
}

/// Reads the situation once each node that is starting has announced itself.
fn settled_situation(args: &StopArgs) -> Result<Situation> {
    local_node::settled_processes();
    situation(args.data_dir.as_deref())
}

/// Returns the nodes that run in the directories of `choice`. If those are all nodes of
/// `serve --local`, it is their common supervisor.
fn nodes_of(choice: &Choice) -> Result<Vec<RunningNode>> {
    let running = choice.processes.iter().filter(|it| is_identified(it)).map(|it| &it.data_dir);
    // Another ledger may be where the current one was.
    let is_chosen = |node: &&LedgerNode| {
        choice.reason == Reason::NamedDir || node.content.cluster() == choice.ledger.cluster
    };
    let stored = choice.ledger.nodes.iter().filter(is_chosen).map(|node| &node.real_dir);
    let dirs = running.chain(stored).unique().collect_vec();
    let mut nodes = Vec::new();
    for dir in &dirs {
        nodes.extend(RunningNode::in_dir(dir)?);
    }
    let has_only_chosen = |supervised: &RunningNode| {
        let mut named = supervised.processes.iter().filter(|process| process.name.is_some());
        named.clone().next().is_some() && named.all(|it| dirs.iter().any(|dir| it.is_in(dir)))
    };
    let mut chosen = RunningNode::all().into_iter().filter(has_only_chosen).collect_vec();
    let chosen_dirs =
        chosen.iter().flat_map(|it| &it.processes).map(|it| it.data_dir.clone()).collect_vec();
    nodes.retain(|node| !chosen_dirs.contains(&node.dir));
    chosen.append(&mut nodes);
    Ok(chosen)
}

/// Says that there was nothing to stop. `other` is a node that runs instead.
///
/// # Errors
/// The user may have meant another node, or a command runs the chosen one.
fn explain_absence(choice: &Choice, other: Option<&RunningNode>) -> Result<()> {
    for LedgerNode { dir, .. } in &choice.ledger.nodes {
        ensure!(
            claim::state(dir) != ClaimState::Held,
            "nothing was stopped: the node in {} runs for another command, such as `mark`, and \
             ends with that command",
            dir.escaped()
        );
    }
    let dir = choice.ledger.dir();
    match (choice.reason, other, Runner::current()) {
        (Reason::NamedDir, ..) if inspect(&choice.ledger.nodes[0].dir).data == NodeData::Empty => {
            bail!("nothing was stopped: {} has no node; check --data-dir", dir.escaped())
        }
        (Reason::NamedDir, ..) => output::print(&format!("No node runs in {}.\n", dir.escaped())),
        (_, Some(other), _) => bail!(
            "nothing was stopped: your current ledger is not that of {}; to stop that, {}",
            other.describe(),
            Step::Stop(other.node_ref()).describe(other.runner())
        ),
        (_, None, Runner::Systemd) => {
            let step = Step::Stop(NodeRef::default());
            output::print(&format!("No node runs. To keep a service from restarting, {step}.\n"));
        }
        (_, None, _) => output::print("No node runs on this machine.\n"),
    }
    Ok(())
}

impl RunningNode {
    /// Returns the nodes that `serve` runs on this machine, and that respond.
    pub fn all() -> Vec<Self> {
        let processes = processes().into_iter().filter(is_identified).collect_vec();
        let is_below_supervisor = |dir: &Path| {
            let mut supervisors = processes.iter().filter(|it| it.kind == ProcessKind::Supervisor);
            supervisors.any(|it| Some(it.data_dir.as_path()) == dir.parent())
        };
        let dirs = processes.iter().map(|process| &process.data_dir).unique();
        dirs.filter(|dir| !is_below_supervisor(dir)).map(|dir| Self::new(dir, &processes)).collect()
    }

    /// Returns the node that `serve` runs in `dir`, if there is one.
    ///
    /// # Errors
    /// A process that this command cannot identify has the directory.
    pub fn in_dir(dir: &Path) -> Result<Option<Self>> {
        let processes = processes_after_waking(dir)?;
        if let Some(process) = processes.iter().find(|process| process.is_in(dir)) {
            return Ok(Some(Self::new(&process.data_dir, &processes)));
        }
        match DataDir::lock_holder(dir) {
            Some(pid) if claim::state(dir) == ClaimState::Free => bail!(
                "nothing was stopped: {} is in use by process {pid}, which is no node that this \
                 command can reach; if it runs in a container, stop that container",
                dir.escaped()
            ),
            _ => Ok(None),
        }
    }

    fn new(dir: &Path, all: &[LocalNode]) -> Self {
        let is_supervisor = |process: &LocalNode| process.kind == ProcessKind::Supervisor;
        let is_supervised = all.iter().any(|it| is_supervisor(it) && it.data_dir == dir);
        let belongs = |it: &&LocalNode| {
            it.data_dir == dir || (is_supervised && it.data_dir.parent() == Some(dir))
        };
        let processes = all.iter().filter(belongs).cloned();
        let processes = processes.sorted_by_key(|it| (!is_supervisor(it), it.data_dir != dir));
        Self { dir: dir.to_owned(), processes: processes.collect() }
    }

    fn is_own(&self) -> bool {
        geteuid().is_root() || self.processes.iter().any(|process| process.is_trusted)
    }

    /// Returns what has started this node.
    pub fn runner(&self) -> Runner {
        if self.dir.starts_with(PACKAGE_HOME) { Runner::Systemd } else { self.processes[0].runner }
    }

    /// Returns the node's client port.
    pub fn port(&self) -> u16 {
        split_addr(&self.processes[0].address).1
    }

    fn node_ref(&self) -> NodeRef {
        NodeRef { name: self.processes[0].name.clone(), dir: Some(self.dir.clone()) }
    }

    fn describe(&self) -> String {
        match self.processes.iter().filter(|it| it.kind == ProcessKind::Node).count() {
            2.. => format!("the nodes in {}", self.dir.escaped()),
            _ => format!("the node in {}", self.dir.escaped()),
        }
    }

    /// Fails if systemd or a container runs this node, with the advice to do `step` there.
    pub fn check_runner(&self, step: fn(NodeRef) -> Step) -> Result<()> {
        let owner = match self.runner() {
            Runner::Terminal => return Ok(()),
            Runner::Systemd => "systemd",
            Runner::Container => "a container",
        };
        let step = step(self.node_ref()).describe(self.runner());
        bail!("nothing was stopped, because {owner} runs {}; {step}", self.describe())
    }

    /// Fails if the node's open files may be the last copy of its ledger.
    pub fn check_files(&self) -> Result<()> {
        let seeds = SeedServers::named(None);
        let is_missing_files = |node: &LocalNode| {
            // The node notices a deletion only after some seconds, and its status may need a token.
            let is_gone = matches!(node.data_dir.try_exists(), Ok(false));
            let cluster = seeds.only(node, Choice::default());
            let own = cluster.as_ref().and_then(|cluster| cluster.best()?.own());
            is_gone || own.is_some_and(NodeStatus::is_missing_files)
        };
        let nodes = self.processes.iter().filter(|it| it.kind == ProcessKind::Node);
        let mut lasting = nodes.filter(|it| !it.is_temporary);
        ensure!(
            !lasting.any(is_missing_files),
            "nothing was stopped: the files of {} were deleted or moved, and it may have the last \
             copy of the ledger; run `stegcluster backup create --out saved.jsonl`, and then \
             `stegcluster stop --accept-loss`",
            self.describe()
        );
        Ok(())
    }

    /// Stops the processes, and waits until they are gone.
    pub fn stop(&self) -> Result<()> {
        let node = self.describe();
        let pids: Option<Vec<_>> = self.processes.iter().map(|process| process.pid).collect();
        let pids = pids.with_context(|| {
            format!("nothing was stopped: {node} runs outside of this container; stop it there")
        })?;
        ensure!(
            pids.iter().all(|pid| test_kill_process(*pid) != Err(Errno::PERM)),
            "nothing was stopped: {node} belongs to another user; run this command as that user, \
             or with sudo"
        );
        match process::terminate_all(pids) {
            Some(pid) => bail!("{node} does not stop; end it with `kill -9 {pid}`"),
            None => Ok(()),
        }
    }
}

/// Returns the processes of `serve`, also the unidentified ones.
fn processes() -> Vec<LocalNode> {
    let mut processes = local_node::settled_processes();
    processes.retain(|process| process.kind != ProcessKind::OnDemand);
    processes
}

fn is_identified(process: &LocalNode) -> bool {
    process.kind != ProcessKind::Unidentified
}

/// Fails if one of the `processes` may be the node that the user means, and does not say.
fn check_identified<'a>(mut processes: impl Iterator<Item = &'a LocalNode>) -> Result<()> {
    let is_own = |process: &LocalNode| process.is_trusted || geteuid().is_root();
    let Some(silent) = processes.find(|it| !is_identified(it) && is_own(it)) else { return Ok(()) };
    let advice = match silent.pid {
        Some(pid) => format!("if it is frozen, run `kill -CONT {pid}`, and repeat this command"),
        None => "stop it outside of this container".to_owned(),
    };
    bail!(
        "nothing was stopped: the process at {} does not respond, so it is unknown which node it \
         is; {advice}",
        silent.address
    )
}

/// Returns the identified processes, after waking the frozen ones of the node in `dir`. Its lock
/// names that node, and its supervisor has the same address.
fn processes_after_waking(dir: &Path) -> Result<Vec<LocalNode>> {
    let mut all = processes();
    let holder = DataDir::lock_holder(dir);
    let is_in_dir = |it: &&LocalNode| {
        it.pid.is_some_and(|pid| Some(pid.to_string()) == holder)
            || (is_identified(it) && it.is_in(dir))
    };
    let address = all.iter().find(is_in_dir).map(|process| process.address.clone());
    let is_frozen = |it: &&LocalNode| !is_identified(it) && Some(&it.address) == address.as_ref();
    let frozen = all.iter().filter(is_frozen).filter_map(|process| process.pid).collect_vec();
    if !frozen.is_empty() {
        for pid in frozen {
            // After an error, the process stays unidentified.
            let _ = kill_process(pid, Signal::CONT);
        }
        all = processes();
    }
    check_identified(all.iter().filter(is_frozen))?;
    all.retain(is_identified);
    Ok(all)
}
