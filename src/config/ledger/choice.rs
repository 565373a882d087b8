//! Chooses the ledger of a command. Begin with [`choose`], which does no I/O.
//! `tests/it/choice.rs` shows its decisions in a table.
//!
//! The order is: flags, then variables and the configuration file, then the current ledger, then
//! the package's node. **What runs on the machine never overrules these for a command about copies.**

use std::path::PathBuf;

use itertools::Itertools as _;
use stegcluster_platform::local_node::LocalNode;
use stegcluster_platform::step::{Runner, Step};

use super::current::Current;
use super::known::{DirContent, KnownLedger, LedgerNode};
use super::situation::{ServerSource, Situation};
use super::way_back::WayBack;

/// What a command wants of a ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Its copies, records, keys or members.
    Ledger,
    /// A cluster to watch, to load or to fail, which may also be a trial.
    Failover,
    /// Processes to stop.
    Stop,
    /// Its data directories, whatever runs.
    Files,
}

/// Why a ledger was chosen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Reason {
    /// The user has named its servers.
    NamedServers,
    /// The user has named its data directory.
    NamedDir,
    /// It is the current ledger.
    Current,
    /// The package's configuration lists its nodes.
    PackageList,
    /// It is that of the package's node.
    Package,
    /// It runs on this machine, and the user has no ledger that suits the command.
    Running,
    /// This machine knows no ledger.
    #[default]
    Nothing,
}

/// The ledger of a command.
#[derive(Clone, Default)]
pub struct Choice {
    /// Why it was chosen.
    pub reason: Reason,
    /// If it has the cluster's id, no other cluster may serve the command.
    pub ledger: KnownLedger,
    /// Its processes on this machine.
    pub processes: Vec<LocalNode>,
    /// What to do if it has no process.
    pub way_back: Option<WayBack>,
    /// True if the user has a current ledger or the package's node, and this is another one.
    pub is_substitute: bool,
    /// True if the user runs another cluster on this machine too.
    pub is_beside_another: bool,
}

/// Why a command cannot know which ledger is meant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NoChoice {
    #[error("you have several ledgers, and none is your current one; choose it with one of these:{}",
        .0.iter().map(|dir| format!("\n  {}", Step::use_command(dir))).join(""))]
    SeveralLedgers(Vec<PathBuf>),
    #[error("cannot read {}, which names your current ledger: {cause}; to name it again, {}",
        file.display(), Step::Use("DIR".into()))]
    UnreadableFile { file: PathBuf, cause: String },
    #[error("the data directories that you have named have different ledgers: {}; name one of them",
        .0.iter().map(|dir| dir.display()).join(", "))]
    SeveralNamed(Vec<PathBuf>),
    #[error("the named nodes may have another ledger: {}", .0.describe(Runner::current()))]
    UnknownId(WayBack),
    #[error("several clusters run on this machine; choose one with --servers {}",
        .0.join(", or --servers "))]
    SeveralRun(Vec<String>),
}

/// Chooses the ledger for a command with this `purpose`. `peers_respond` is asked whether a stopped
/// member's peers run, if that decides.
pub fn choose(
    situation: &Situation,
    purpose: Purpose,
    peers_respond: impl FnOnce(&KnownLedger) -> bool,
) -> Result<Choice, NoChoice> {
    let mut choice = if situation.servers.is_some() || !situation.named.is_empty() {
        named(situation, purpose)?
    } else {
        unnamed(situation, purpose, peers_respond)?
    };
    if purpose == Purpose::Failover && choice.is_running() {
        // A node that has lost its data has no id until its cluster takes it back.
        choice.ledger.cluster = choice.processes.iter().find_map(|process| process.cluster);
    }
    let is_chosen = |process: &LocalNode| choice.processes.iter().any(|it| is_related(it, process));
    choice.is_beside_another = situation.running.iter().any(|it| it.is_trusted && !is_chosen(it));
    Ok(choice)
}

fn named(situation: &Situation, purpose: Purpose) -> Result<Choice, NoChoice> {
    let named_servers = Choice { reason: Reason::NamedServers, ..Choice::default() };
    let ledger = match (situation.servers, &situation.named[..]) {
        (Some(ServerSource::Flag), _) | (_, []) => return Ok(named_servers),
        (_, [only]) => only,
        (_, several) => return Err(NoChoice::SeveralNamed(dirs(several))),
    };
    let mut choice = of_ledger(situation, ledger, Reason::NamedDir);
    if purpose == Purpose::Stop {
        choice.processes.retain(|process| ledger.node_in(&process.data_dir).is_some());
    }
    if situation.servers.is_none() {
        return Ok(choice);
    }
    // A machine without a node may have the same file, and a user may be unable to read the data.
    match ledger.nodes.iter().find(|node| node.content == DirContent::Damaged) {
        Some(node) if ledger.cluster.is_none() => {
            Err(NoChoice::UnknownId(WayBack::UnknownId(node.dir.clone())))
        }
        _ => Ok(Choice { ledger: ledger.clone(), ..named_servers }),
    }
}

fn unnamed(
    situation: &Situation,
    purpose: Purpose,
    peers_respond: impl FnOnce(&KnownLedger) -> bool,
) -> Result<Choice, NoChoice> {
    let own = own(situation);
    let is_without_ledger = matches!(own, Ok(None));
    let running = running_clusters(situation, is_without_ledger);
    let own_choice = own.as_ref().ok().and_then(Option::as_ref);
    let substitutes = match purpose {
        Purpose::Files => Vec::new(),
        Purpose::Ledger if is_without_ledger => first_group(&running, &[is_lasting, is_any]),
        Purpose::Ledger => Vec::new(),
        Purpose::Failover if is_without_ledger => {
            first_group(&running, &[Choice::has_peers, is_any])
        }
        Purpose::Failover => substitutes_for_failover(own_choice, &running, peers_respond),
        // Nothing needs to be chosen if nothing runs.
        Purpose::Stop if running.is_empty() => return Ok(own.ok().flatten().unwrap_or_default()),
        Purpose::Stop if is_without_ledger => running,
        Purpose::Stop if own_choice.is_some_and(Choice::is_running) => Vec::new(),
        Purpose::Stop => first_group(&running, &[keeps_no_ledger]),
    };
    match &substitutes[..] {
        [] => Ok(own?.unwrap_or_default()),
        [only] => Ok(Choice { is_substitute: !is_without_ledger, ..only.clone() }),
        several => {
            let address = |cluster: &Choice| cluster.processes[0].address.clone();
            Err(NoChoice::SeveralRun(several.iter().map(address).collect()))
        }
    }
}

/// Returns those `running` clusters that a command about the failover prefers to the user's `own`.
fn substitutes_for_failover(
    own: Option<&Choice>,
    running: &[Choice],
    peers_respond: impl FnOnce(&KnownLedger) -> bool,
) -> Vec<Choice> {
    let substitutes = match own {
        Some(own) if own.can_fail_over() => return Vec::new(),
        Some(own) if own.is_running() => first_group(running, &[Choice::has_peers]),
        Some(_) | None => first_group(running, &[Choice::has_peers, Choice::is_trial]),
    };
    let runs_elsewhere =
        |own: &Choice| own.ledger.has_network_peers() && peers_respond(&own.ledger);
    if substitutes.is_empty() || own.is_some_and(runs_elsewhere) { Vec::new() } else { substitutes }
}

/// Returns the `clusters` that pass the first of the `tests` that any of them passes.
fn first_group(clusters: &[Choice], tests: &[fn(&Choice) -> bool]) -> Vec<Choice> {
    let mut groups =
        tests.iter().map(|test| clusters.iter().filter(|it| test(it)).cloned().collect_vec());
    groups.find(|group| !group.is_empty()).unwrap_or_default()
}

fn is_any(_: &Choice) -> bool {
    true
}

fn is_lasting(cluster: &Choice) -> bool {
    !cluster.is_trial()
}

/// Returns true for a trial, and for a cluster that has not formed.
fn keeps_no_ledger(cluster: &Choice) -> bool {
    cluster.is_trial() || cluster.ledger.cluster.is_none()
}

/// Returns the current ledger, or else that of the package.
fn own(situation: &Situation) -> Result<Option<Choice>, NoChoice> {
    let package = situation.package.as_ref();
    let current = match &situation.current {
        Current::None => None,
        Current::One(ledger) if package.is_some_and(|package| package.has(ledger)) => Some(ledger),
        Current::One(ledger) => return Ok(Some(of_ledger(situation, ledger, Reason::Current))),
        other => return Err(no_current_ledger(other)),
    };
    let Some(package) = package else { return Ok(None) };
    let is_service = |process: &&LocalNode| process.is_trusted && package.runs(process);
    let processes = situation.running.iter().filter(is_service).cloned().collect_vec();
    if current.is_none() && processes.is_empty() && !package.is_in_use() {
        return Ok(None);
    }
    // This user may be unable to read the id, but the node's socket tells it.
    let announced = processes.iter().find_map(|process| process.cluster);
    let cluster =
        current.and_then(|ledger| ledger.cluster).or(announced).or(package.ledger.cluster);
    Ok(Some(Choice {
        reason: if package.has_list { Reason::PackageList } else { Reason::Package },
        ledger: KnownLedger { cluster, ..package.ledger.clone() },
        processes,
        way_back: Some(WayBack::StartService(package.nodes_or_unknown())),
        ..Choice::default()
    }))
}

/// Returns the error for a file that names several ledgers, or cannot be read.
pub(crate) fn no_current_ledger(current: &Current) -> NoChoice {
    match current.clone() {
        Current::Unreadable(file, cause) => NoChoice::UnreadableFile { file, cause },
        other => NoChoice::SeveralLedgers(dirs(other.ledgers())),
    }
}

fn of_ledger(situation: &Situation, ledger: &KnownLedger, reason: Reason) -> Choice {
    let serves = |process: &&LocalNode| {
        let is_in_dir = ledger.node_in(&process.data_dir).is_some();
        let is_member = match process.cluster {
            // A copy of a single node's directory has the same id.
            Some(_) => {
                process.cluster == ledger.cluster && (is_in_dir || !process.peers.is_empty())
            }
            None => is_in_dir,
        };
        is_member && (process.is_trusted || is_in_dir)
    };
    Choice {
        reason,
        ledger: ledger.clone(),
        processes: situation
            .running
            .iter()
            .filter(serves)
            .cloned()
            .max_set_by_key(|it| it.is_trusted),
        way_back: Some(WayBack::to(ledger, reason == Reason::Current, situation.package.as_ref())),
        ..Choice::default()
    }
}

/// Returns the clusters that the user runs on this machine. Those of other users count only
/// `with_strangers`, and if the user runs none.
fn running_clusters(situation: &Situation, with_strangers: bool) -> Vec<Choice> {
    let wants_own = !with_strangers || situation.running.iter().any(|it| it.is_trusted);
    let mut groups: Vec<Vec<LocalNode>> = Vec::new();
    for process in situation.running.iter().filter(|it| it.is_trusted == wants_own) {
        let is_joined = |group: &mut Vec<LocalNode>| group.iter().any(|it| is_related(it, process));
        let joined = groups.extract_if(.., is_joined).flatten().chain([process.clone()]).collect();
        groups.push(joined);
    }
    let cluster = |processes: Vec<LocalNode>| {
        let node = |process: &LocalNode| LedgerNode {
            name: process.name.clone(),
            dir: process.data_dir.clone(),
            real_dir: process.data_dir.clone(),
            peers: process.peers.clone(),
            ..LedgerNode::default()
        };
        let cluster = processes.iter().find_map(|process| process.cluster);
        let mut ledger = KnownLedger { cluster, ..KnownLedger::default() };
        ledger.add(processes.iter().filter(|it| it.name.is_some()).map(node).collect());
        Choice { reason: Reason::Running, ledger, processes, ..Choice::default() }
    };
    groups.into_iter().map(cluster).collect()
}

/// Returns true if two processes are of one cluster. Without both ids, their addresses tell.
fn is_related(a: &LocalNode, b: &LocalNode) -> bool {
    let lists = |a: &LocalNode, b: &LocalNode| {
        a.peers.contains(&b.advertise) || a.peers.contains(&b.address)
    };
    match a.cluster.zip(b.cluster) {
        Some((ours, theirs)) => ours == theirs && (a.data_dir == b.data_dir || !a.peers.is_empty()),
        None => a.address == b.address || lists(a, b) || lists(b, a),
    }
}

fn dirs(ledgers: &[KnownLedger]) -> Vec<PathBuf> {
    ledgers.iter().map(|ledger| ledger.dir().to_owned()).collect()
}

impl Choice {
    /// Returns true if the ledger has a process on this machine.
    pub fn is_running(&self) -> bool {
        !self.processes.is_empty()
    }

    /// Returns true if the ledger is deleted when its nodes stop.
    pub fn is_trial(&self) -> bool {
        self.processes.iter().any(|process| process.is_temporary)
    }

    fn has_peers(&self) -> bool {
        self.ledger.has_peers() || self.processes.iter().any(|process| !process.peers.is_empty())
    }

    fn can_fail_over(&self) -> bool {
        self.reason == Reason::PackageList || (self.has_peers() && self.is_running())
    }

    /// Returns true if the command has found no lasting ledger, so that it may begin one.
    pub fn lacks_ledger(&self) -> bool {
        let is_empty = matches!(self.way_back, Some(WayBack::NoLedger(_))) && !self.is_running();
        self.reason == Reason::Nothing || is_empty || self.is_trial()
    }

    /// Returns what a command about the failover must say if this is not the current ledger.
    pub fn caveat(&self) -> Option<String> {
        if self.is_trial() {
            Some("a trial".to_owned())
        } else if self.is_substitute {
            Some(format!("the cluster in {}, not your current ledger", self.ledger.dir().display()))
        } else {
            None
        }
    }
}
