//! Finds the processes of a node on this machine, and ends them. Begin with [`RunningNode`].
//!
//! A process gets a signal only if the kernel names it as the owner of a node's socket. The number
//! in a lock file may be from a container, where it means another process.

use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, geteuid, kill_process, test_kill_process};
use stegcluster_api::cluster::{NodeStatus, split_addr};
use stegcluster_api::record::EscapedPath as _;
use stegcluster_config::claim::{self, ClaimState};
use stegcluster_config::datadir::DataDir;
use stegcluster_config::ledger::LedgerNode;
use stegcluster_config::ledger::choice::{Choice, Reason};
use stegcluster_platform::local_node::{self, LocalNode, ProcessKind};
use stegcluster_platform::process;
use stegcluster_platform::step::{NodeRef, PACKAGE_HOME, Runner, Step};

use crate::discovery::SeedServers;

/// Why a node still runs. Each `node` comes from [`RunningNode::describe`].
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each message describes its variant")]
pub enum StopError {
    #[error(
        "nothing was stopped: {} is in use by process {pid}, which is no node that this command \
         can reach; if it runs in a container, stop that container",
        dir.escaped()
    )]
    ForeignHolder { dir: PathBuf, pid: String },
    #[error("nothing was stopped, because {owner} runs {node}; {step}")]
    OtherRunner { owner: &'static str, node: String, step: String },
    #[error(
        "nothing was stopped: the files of {node} were deleted or moved, and it may have the last \
         copy of the ledger; run `stegcluster backup create --out saved.jsonl`, and then \
         `stegcluster stop --accept-loss`"
    )]
    MissingFiles { node: String },
    #[error("nothing was stopped: {node} runs outside of this container; stop it there")]
    OutsideContainer { node: String },
    #[error(
        "nothing was stopped: {node} belongs to another user; run this command as that user, or \
         with sudo"
    )]
    OtherUser { node: String },
    #[error("{node} does not stop; end it with `kill -9 {pid}`")]
    Survivor { node: String, pid: Pid },
    #[error(
        "nothing was stopped: the process at {address} does not respond, so it is unknown which \
         node it is; {advice}"
    )]
    Unidentified { address: String, advice: String },
}

type Result<T> = std::result::Result<T, StopError>;

/// A node and its supervisor, or all processes of `serve --local`.
pub struct RunningNode {
    dir: PathBuf,
    /// The supervisors come first, so that they start nothing again.
    processes: Vec<LocalNode>,
}

/// Returns the nodes that run in the directories of `choice`. If those are all nodes of
/// `serve --local`, it is their common supervisor.
pub fn nodes_of(choice: &Choice) -> Result<Vec<RunningNode>> {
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
            Some(pid) if claim::state(dir) == ClaimState::Free => {
                Err(StopError::ForeignHolder { dir: dir.to_owned(), pid })
            }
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

    /// Returns the data directory, or that of all nodes of `serve --local`.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns true if this user may stop the node.
    pub fn is_own(&self) -> bool {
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

    /// Returns the node as advice names it.
    pub fn node_ref(&self) -> NodeRef {
        NodeRef { name: self.processes[0].name.clone(), dir: Some(self.dir.clone()) }
    }

    /// Returns the node as a message names it.
    pub fn describe(&self) -> String {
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
        Err(StopError::OtherRunner { owner, node: self.describe(), step })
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
        if lasting.any(is_missing_files) {
            return Err(StopError::MissingFiles { node: self.describe() });
        }
        Ok(())
    }

    /// Stops the processes, and waits until they are gone.
    pub fn stop(&self) -> Result<()> {
        let node = self.describe();
        let pids: Option<Vec<_>> = self.processes.iter().map(|process| process.pid).collect();
        let Some(pids) = pids else { return Err(StopError::OutsideContainer { node }) };
        if pids.iter().any(|pid| test_kill_process(*pid) == Err(Errno::PERM)) {
            return Err(StopError::OtherUser { node });
        }
        match process::terminate_all(pids) {
            Some(pid) => Err(StopError::Survivor { node, pid }),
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

/// Fails if a process of `serve` does not say which node it is.
pub fn check_all_identified() -> Result<()> {
    check_identified(processes().iter())
}

/// Fails if one of the `processes` may be the node that the user means, and does not say.
fn check_identified<'a>(mut processes: impl Iterator<Item = &'a LocalNode>) -> Result<()> {
    let is_own = |process: &LocalNode| process.is_trusted || geteuid().is_root();
    let Some(silent) = processes.find(|it| !is_identified(it) && is_own(it)) else { return Ok(()) };
    let advice = match silent.pid {
        Some(pid) => format!("if it is frozen, run `kill -CONT {pid}`, and repeat this command"),
        None => "stop it outside of this container".to_owned(),
    };
    Err(StopError::Unidentified { address: silent.address.clone(), advice })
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
