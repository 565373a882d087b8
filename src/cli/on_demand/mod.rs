//! Gives a command its ledger, and runs this user's single node for it if no node runs. Begin with
//! [`ledger_cluster`].
//!
//! `config::on_demand` decides whether that is allowed. `node` is the node's process, which all
//! commands share, and `claim` keeps it running for as long as one of them does.

pub mod claim;
pub mod node;

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use parking_lot::Mutex;
use stegcluster_api::advice::{NodeRef, Step};
use stegcluster_config::datadir::{DataDir, DataDirError};
use stegcluster_config::on_demand::{self, NoStart};
use stegcluster_config::resolve::Layers;
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_config::{ConfigError, Layer, ServeConfig, Start, resolve};
use stegcluster_ops::discovery::{Cluster, DiscoveryError, SeedServers};
use stegcluster_ops::own_node::OwnNode;
use stegcluster_platform::clock;
use stegcluster_platform::draft::create_private_dir;
use stegcluster_platform::local_node::{self, LocalNode, ProcessKind};
use stegcluster_platform::observe::log;
use stegcluster_platform::rt::sleep_blocking;

use self::claim::{Claim, ClaimState};
use self::node::{NodeArgs, NodeProcess};
use crate::files::EscapedPath as _;
use crate::flags::environment;
use crate::{output, process};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a `serve` that has just been started may take to announce its node.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long another process may have the data directory without serving it. It may be an on-demand
/// node that checks a large ledger.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the node may take to elect itself. After that, the command's own requests report it.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
/// A command with a claim starts its node within this time. Any longer lock is another program's.
const UNUSED_CLAIM_TIMEOUT: Duration = Duration::from_secs(2);

/// The node that this command uses, until [`release`].
static CLAIMED: Mutex<Option<ClaimedNode>> = Mutex::new(None);

/// What a command does on a machine without a ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewLedger {
    Never,
    /// It asks the user, if it has a terminal.
    Ask,
    /// It begins one, because the user has given `--init`.
    Begin,
}

/// The flag of the commands that can begin a ledger.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct InitArgs {
    /// Begin a ledger on this machine, unless it has one
    ///
    /// Without this flag, the command asks on a terminal. It begins no ledger under sudo, beside the
    /// node of the Debian package, or if this machine remembers another node.
    #[arg(long)]
    init: bool,
}

impl From<InitArgs> for NewLedger {
    fn from(args: InitArgs) -> Self {
        if args.init { Self::Begin } else { Self::Ask }
    }
}

/// Why a command has no ledger.
#[derive(Debug, thiserror::Error)]
pub enum NoLedger {
    #[error(
        "no node runs on this host, and it has no ledger. To begin a new one, repeat this command \
         with --init. If your cluster runs on other machines, give their addresses with --servers. \
         If this machine was a member and has lost its data, {}",
        Step::Invite(None)
    )]
    Undecided,
    #[error(
        "no node runs on this host, and it has no ledger. If your cluster runs on other machines, \
         give their addresses with --servers. If this machine was a member and has lost its data, \
         {}. If no machine has the ledger any more, run `stegcluster backup restore FILE` with your \
         newest backup",
        Step::Invite(None)
    )]
    Missing,
    #[error("no node runs on this host, and no ledger was begun: {0}")]
    Refused(Box<NoStart>),
    #[error("no node runs on this host, and none was started: {0}")]
    Ambiguous(Box<NoStart>),
}

struct ClaimedNode {
    claim: Claim,
    node: LocalNode,
    /// `None` if another command has started the node.
    child: Option<NodeProcess>,
}

/// Returns the cluster with the user's ledger. `config` is the value of `--config`.
pub fn ledger_cluster(
    seeds: &SeedServers,
    config: Option<&Path>,
    new_ledger: NewLedger,
) -> Result<Cluster> {
    if seeds.configured.is_some() {
        return Ok(seeds.wait_for_ledger()?);
    }
    let args = NodeArgs { init: false, config: config.map(Path::to_owned) };
    if !local_node::processes().iter().any(is_served)
        && let Ok(planned) = plan(config)
        && planned.start == Start::Resume
    {
        return use_node(seeds, &planned.data_dir, &args);
    }
    let found = find_served(seeds);
    if !lacks_ledger(&found) {
        let cluster = found?;
        if let Some(running) = cluster.best().and_then(|status| status.cluster_uuid) {
            on_demand::check_no_hidden_ledger(&layers(config)?, running)?;
        }
        return Ok(cluster);
    }
    match plan(config) {
        // Another command has begun the ledger meanwhile, or its `serve` has ended.
        Ok(planned) if planned.start == Start::Resume => {
            if local_node::processes().iter().any(is_served) {
                return Ok(found?);
            }
            use_node(seeds, &planned.data_dir, &args)
        }
        Err(cause) if matches!(*cause, NoStart::SeveralLedgers { .. }) => {
            Err(NoLedger::Ambiguous(cause).into())
        }
        Ok(_) if new_ledger == NewLedger::Never => found.map_err(|_| NoLedger::Missing.into()),
        Err(_) if new_ledger == NewLedger::Never => Ok(found?),
        Ok(ServeConfig { data_dir, .. }) => {
            if new_ledger == NewLedger::Ask && !ask(&data_dir)? {
                // A trial explains by itself why it keeps no records.
                return found.map_err(|_| NoLedger::Undecided.into());
            }
            begin(seeds, args)
        }
        // The usual message names a node that can be started.
        Err(_) if new_ledger == NewLedger::Ask && OwnNode::not_running() != OwnNode::Unknown => {
            Ok(found?)
        }
        Err(cause) => Err(NoLedger::Refused(cause).into()),
    }
}

/// Returns true for a process of `serve` with a lasting ledger. While one runs, no command starts a
/// node.
fn is_served(process: &LocalNode) -> bool {
    process.is_trusted && !process.is_temporary && process.kind != ProcessKind::OnDemand
}

/// Returns the cluster that `serve` runs. While that `serve` waits for other commands, their
/// on-demand node has its ledger.
fn find_served(seeds: &SeedServers) -> Result<Cluster, DiscoveryError> {
    let waiting = || {
        let mut served = local_node::processes().into_iter().filter(is_served);
        served.find(|process| claim::state(&process.data_dir) == ClaimState::Held)
    };
    let started = clock::now();
    loop {
        if let Some(LocalNode { data_dir, .. }) = waiting()
            && let Ok(claim) = Claim::take(&data_dir)
            && let Some(node) = on_demand_node(&local_node::processes(), &data_dir)
            && let Some(cluster) = connect(seeds, &node)
        {
            *CLAIMED.lock() = Some(ClaimedNode { claim, node, child: None });
            return cluster;
        }
        let found = seeds.wait_for_ledger();
        if !lacks_ledger(&found) || waiting().is_none() || started.elapsed() >= START_TIMEOUT {
            return found;
        }
        sleep_blocking(POLL_INTERVAL);
    }
}

fn on_demand_node(processes: &[LocalNode], dir: &Path) -> Option<LocalNode> {
    let mut own = processes.iter().filter(|it| it.is_trusted);
    own.find(|it| it.kind == ProcessKind::OnDemand && it.is_in(dir)).cloned()
}

fn plan(config: Option<&Path>) -> Result<ServeConfig, Box<NoStart>> {
    on_demand::plan(layers(config).map_err(NoStart::from)?)
}

fn layers(config: Option<&Path>) -> Result<Layers, ConfigError> {
    resolve::read_layers(Layer::default(), config, environment::variables())
}

/// Returns true if discovery has `found` nothing, or only a temporary trial.
fn lacks_ledger(found: &Result<Cluster, DiscoveryError>) -> bool {
    match found {
        Ok(cluster) => cluster.best().is_some_and(|status| status.temporary),
        Err(DiscoveryError::OnlyTrialRuns { .. }) => true,
        Err(DiscoveryError::Request(error)) => error.is_unreachable(),
        Err(_) => false,
    }
}

fn ask(dir: &Path) -> std::io::Result<bool> {
    output::confirm(&format!(
        "This machine has no ledger, which records who got which copy. If it belongs to a cluster, \
         answer no.\nBegin a new ledger in {}?",
        dir.escaped()
    ))
}

/// Begins a ledger, unless another command has been faster.
fn begin(seeds: &SeedServers, args: NodeArgs) -> Result<Cluster> {
    let user = UserDirs::of_this_process();
    // Commands decide one at a time. Without a state directory, they cannot know of each other.
    let state = user.state.as_deref().filter(|dir| create_private_dir(dir).is_ok());
    let decision = state.map(|dir| {
        claim::lock(dir, File::try_lock).with_context(|| format!("cannot lock {}", dir.escaped()))
    });
    let decision = decision.transpose()?;
    let planned = plan(args.config.as_deref()).map_err(NoLedger::Refused)?;
    let dir = &planned.data_dir;
    if planned.start == Start::Resume {
        drop(decision);
        return use_node(seeds, dir, &args);
    }
    create_private_dir(dir).with_context(|| format!("cannot create {}", dir.escaped()))?;
    let cluster = use_node(seeds, dir, &NodeArgs { init: true, ..args })?;
    if CLAIMED.lock().as_ref().is_some_and(|claimed| claimed.child.is_some()) {
        output::eprint(&format!("your new ledger is in {}", dir.escaped()));
        // The next command must find this ledger among the remembered ones.
        let is_remembered = || user.remembered().iter().any(|(_, node)| node.is_in(dir));
        let started = clock::now();
        while decision.is_some() && !is_remembered() && started.elapsed() < QUORUM_TIMEOUT {
            sleep_blocking(POLL_INTERVAL);
        }
    }
    Ok(cluster)
}

/// Returns the cluster of the on-demand node in `dir`, or else that of a node which `serve` runs.
fn use_node(seeds: &SeedServers, dir: &Path, args: &NodeArgs) -> Result<Cluster> {
    let claimed = CLAIMED.lock().take();
    let claimed = if claimed.is_some() { claimed } else { claim_node(dir, args)? };
    let Some(claimed) = claimed else { return Ok(find_served(seeds)?) };
    let cluster = connect(seeds, &claimed.node);
    *CLAIMED.lock() = Some(claimed);
    Ok(cluster.context("your node has announced an invalid address")??)
}

/// Waits until the on-demand `node` has elected itself. Returns `None` if its address is invalid.
fn connect(seeds: &SeedServers, node: &LocalNode) -> Option<Result<Cluster, DiscoveryError>> {
    // The user's credentials are for other nodes.
    let seeds = SeedServers { token: None, roots: None, ..seeds.clone() };
    let started = clock::now();
    loop {
        let cluster = seeds.only(node)?;
        if cluster.best().is_some_and(|it| it.quorum) || started.elapsed() >= QUORUM_TIMEOUT {
            return Some(cluster.status().map(drop).map(|()| cluster));
        }
        sleep_blocking(POLL_INTERVAL);
    }
}

/// Waits until the on-demand node in `dir` serves, and starts it if nobody else has. Returns `None`
/// if `serve` runs a node of this user.
fn claim_node(dir: &Path, args: &NodeArgs) -> Result<Option<ClaimedNode>> {
    // A `serve` announces its node before it looks at the claims. So one of the two sees the other.
    let claim = Claim::take(dir).with_context(|| format!("cannot lock {}", dir.escaped()))?;
    let started = clock::now();
    let mut child: Option<NodeProcess> = None;
    while started.elapsed() < START_TIMEOUT {
        let processes = local_node::processes();
        if child.is_none() && processes.iter().any(is_served) {
            return Ok(None);
        }
        if let Some(node) = on_demand_node(&processes, dir) {
            if let Some(loser) = child.take_if(|child| node.pid != Some(child.pid())) {
                loser.discard();
            }
            return Ok(Some(ClaimedNode { claim, node, child }));
        }
        if let Some(running) = &mut child {
            match running.failure() {
                Some(_) if DataDir::lock_holder(dir).is_some() => child = None,
                Some(failure) => return Err(failure),
                None => {}
            }
        } else if DataDir::lock_holder(dir).is_none()
            && (started.elapsed() >= ANNOUNCEMENT_TIMEOUT
                || !processes.is_empty()
                || !local_node::is_any_started())
        {
            child = Some(NodeProcess::start(args)?);
        }
        sleep_blocking(POLL_INTERVAL);
    }
    match DataDir::lock_holder(dir) {
        Some(pid) if child.is_none() => bail!(DataDirError::Locked { path: dir.to_owned(), pid }),
        // The child stops by itself, because the claim ends.
        _ => bail!(
            "your node has not become ready in {} s; to see why, {}",
            START_TIMEOUT.as_secs(),
            Step::StartHere(NodeRef { name: None, dir: Some(dir.to_owned()) })
        ),
    }
}

/// Ends this command's claim, if it has one. Waits until the node is gone, unless another command
/// still needs it.
pub fn release() {
    let Some(ClaimedNode { claim, node, mut child }) = CLAIMED.lock().take() else { return };
    drop(claim);
    let Some(pid) = node.pid else { return };
    let is_shared = || claim::state(&node.data_dir) == ClaimState::Held;
    process::wait_until(|| {
        let has_exited = match &mut child {
            Some(child) => child.has_exited(),
            None => process::has_exited(pid),
        };
        has_exited || is_shared()
    });
}

/// Waits until no command uses the node in `dir`, and logs why. It does not wait long for a lock of
/// another program, such as `flock`, because the node's own lock protects the directory.
pub fn wait_for_commands(dir: &Path) {
    let mut used_at = clock::now();
    let mut is_reported = false;
    loop {
        let state = claim::state(dir);
        if state == ClaimState::Free {
            return;
        }
        let has_node = DataDir::lock_holder(dir).is_some();
        if has_node && !std::mem::replace(&mut is_reported, true) {
            log::release();
            tracing::warn!(
                "another command is using the ledger in {}; this node starts when that command ends",
                dir.escaped()
            );
        }
        if has_node && state == ClaimState::Held {
            used_at = clock::now();
        }
        if used_at.elapsed() >= if has_node { claim::LOCK_TIMEOUT } else { UNUSED_CLAIM_TIMEOUT } {
            tracing::warn!("another process keeps a lock on {}; starting anyway", dir.escaped());
            return;
        }
        sleep_blocking(POLL_INTERVAL);
    }
}
