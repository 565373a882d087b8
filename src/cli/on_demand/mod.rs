//! Gives a command its ledger, and runs this user's single node for it if no node runs. Begin with
//! [`ledger_cluster`].
//!
//! `config::on_demand` decides whether that is allowed. `node` is the node's process, which all
//! commands share, and `lease` keeps it running for as long as one of them does.

pub mod lease;
pub mod node;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use parking_lot::Mutex;
use stegcluster_api::advice::Step;
use stegcluster_config::datadir::{DataDir, DataDirError};
use stegcluster_config::on_demand::{self, Obstacle};
use stegcluster_config::{Layer, ServeConfig, Start, resolve};
use stegcluster_ops::discovery::{Cluster, DiscoveryError, SeedServers};
use stegcluster_ops::own_node::OwnNode;
use stegcluster_platform::clock;
use stegcluster_platform::local_node::{self, LocalNode, ProcessKind};
use stegcluster_platform::rt::sleep_blocking;

use self::lease::{Lease, LeaseState};
use self::node::{NodeArgs, NodeProcess};
use crate::files::EscapedPath as _;
use crate::flags::environment;
use crate::{output, process};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a `serve` that has just been started may take to announce its node.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long another process may have the data directory without serving it. It may be the node of
/// another command, which checks a large ledger.
const LOCKED_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the node may take to elect itself. After that, the command's own requests report it.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
const PRIVATE_DIR_MODE: u32 = 0o700;

/// The node that this command uses, until [`release`].
static LEASED: Mutex<Option<LeasedNode>> = Mutex::new(None);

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

/// Why a command that can begin a ledger has none.
#[derive(Debug, thiserror::Error)]
pub enum NoLedger {
    #[error(
        "no node runs on this host, and it has no ledger. To begin a new one, repeat this command \
         with --init. If your cluster runs on other machines, give their addresses with --servers. \
         If this machine was a member and has lost its data, {}",
        Step::Invite(None)
    )]
    Undecided,
    #[error("no node runs on this host, and no ledger was begun: {0}")]
    Refused(Box<Obstacle>),
}

struct LeasedNode {
    lease: Lease,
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
    let mut args = NodeArgs { init: false, config: config.map(Path::to_owned) };
    if let Ok(planned) = plan(config)
        && planned.start == Start::Resume
    {
        return use_node(seeds, &planned.data_dir, &args);
    }
    let found = seeds.wait_for_ledger();
    if new_ledger == NewLedger::Never || !lacks_ledger(&found) {
        return Ok(found?);
    }
    match plan(config) {
        // Another command has begun the ledger meanwhile.
        Ok(planned) if planned.start == Start::Resume => use_node(seeds, &planned.data_dir, &args),
        Ok(ServeConfig { data_dir, .. }) => {
            if new_ledger == NewLedger::Ask && !ask(&data_dir)? {
                // A trial explains by itself why it keeps no records.
                return found.map_err(|_| NoLedger::Undecided.into());
            }
            args.init = true;
            begin(seeds, &data_dir, &args)
        }
        // The usual message names a node that can be started.
        Err(_) if new_ledger == NewLedger::Ask && OwnNode::not_running() != OwnNode::Unknown => {
            Ok(found?)
        }
        Err(obstacle) => Err(NoLedger::Refused(obstacle).into()),
    }
}

fn plan(config: Option<&Path>) -> Result<ServeConfig, Box<Obstacle>> {
    let layers = resolve::read_layers(Layer::default(), config, environment::variables());
    on_demand::plan(layers.map_err(Obstacle::from)?)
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

fn begin(seeds: &SeedServers, dir: &Path, args: &NodeArgs) -> Result<Cluster> {
    let created = DirBuilder::new().recursive(true).mode(PRIVATE_DIR_MODE).create(dir);
    created.with_context(|| format!("cannot create {}", dir.escaped()))?;
    let cluster = use_node(seeds, dir, args)?;
    if LEASED.lock().is_some() {
        output::eprint(&format!("your new ledger is in {}", dir.escaped()));
    }
    Ok(cluster)
}

/// Returns the cluster of the on-demand node in `dir`, or else that of a node which `serve` runs.
fn use_node(seeds: &SeedServers, dir: &Path, args: &NodeArgs) -> Result<Cluster> {
    let mut leased = LEASED.lock();
    if leased.is_none() {
        *leased = lease_node(dir, args)?;
    }
    let Some(LeasedNode { node, .. }) = &*leased else { return Ok(seeds.wait_for_ledger()?) };
    // The user's credentials are for other nodes.
    let seeds = SeedServers { token: None, roots: None, ..seeds.clone() };
    let started = clock::now();
    loop {
        let cluster = seeds.only(node).context("your node has announced an invalid address")?;
        if cluster.best().is_some_and(|it| it.quorum) || started.elapsed() >= QUORUM_TIMEOUT {
            cluster.status()?;
            return Ok(cluster);
        }
        sleep_blocking(POLL_INTERVAL);
    }
}

/// Waits until the on-demand node in `dir` serves, and starts it if nobody else has. Returns `None`
/// if `serve` runs a node of this user.
fn lease_node(dir: &Path, args: &NodeArgs) -> Result<Option<LeasedNode>> {
    // A `serve` announces its node before it looks at the leases. So one of the two sees the other.
    let lease = Lease::take(dir).with_context(|| format!("cannot lock {}", dir.escaped()))?;
    let started = clock::now();
    let mut child: Option<NodeProcess> = None;
    loop {
        let processes = local_node::processes();
        let mut own = processes.iter().filter(|it| it.is_trusted && !it.is_temporary);
        if let Some(node) = own.clone().find(|it| it.kind == ProcessKind::OnDemand && it.is_in(dir))
        {
            if let Some(loser) = child.take_if(|child| node.pid != Some(child.pid())) {
                loser.discard();
            }
            return Ok(Some(LeasedNode { lease, node: node.clone(), child }));
        }
        if let Some(running) = &mut child {
            match running.failure() {
                Some(_) if DataDir::lock_holder(dir).is_some() => child = None,
                Some(failure) => return Err(failure),
                None => {}
            }
        } else if own.any(|it| it.kind != ProcessKind::OnDemand) {
            return Ok(None);
        } else if let Some(pid) = DataDir::lock_holder(dir) {
            if started.elapsed() >= LOCKED_TIMEOUT {
                bail!(DataDirError::Locked { path: dir.to_owned(), pid });
            }
        } else if started.elapsed() >= ANNOUNCEMENT_TIMEOUT
            || !processes.is_empty()
            || !local_node::is_any_started()
        {
            child = Some(NodeProcess::start(args)?);
        }
        sleep_blocking(POLL_INTERVAL);
    }
}

/// Ends this command's lease, if it has one. Waits until the node is gone, unless another command
/// still needs it.
pub fn release() {
    let Some(LeasedNode { lease, node, child }) = LEASED.lock().take() else { return };
    drop(lease);
    let Some(pid) = node.pid else { return };
    let is_shared = || lease::state(&node.data_dir) == LeaseState::Held;
    process::wait_until(|| process::has_exited(pid) || is_shared());
    if let Some(child) = child.filter(|child| process::has_exited(child.pid())) {
        child.discard();
    }
}

/// Waits until no command uses the node in `dir`, and says so if that takes a while.
pub fn wait_for_commands(dir: &Path) {
    if lease::state(dir) == LeaseState::Held {
        output::error(&format!(
            "another command is using the ledger in {}; this node starts when that command ends",
            dir.escaped()
        ));
    }
    while lease::state(dir) != LeaseState::Free {
        sleep_blocking(POLL_INTERVAL);
    }
}
