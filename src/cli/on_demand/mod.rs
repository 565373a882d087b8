//! Gives a command its ledger, and runs that ledger's single node for it if it is stopped. Begin
//! with [`ledger_cluster`].
//!
//! **A command gets the ledger that was chosen for it, or fails.** Only if none was found may it
//! begin one.
//!
//! `config::on_demand` decides whether that is allowed. `node` is the node's process, which all
//! commands share, and `config::claim` keeps it running for as long as one of them does.

pub mod node;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use parking_lot::Mutex;
use stegcluster_api::limits::SCRUB_TIMEOUT;
use stegcluster_config::claim::{self, Claim, ClaimState};
use stegcluster_config::datadir::{DataDir, DataDirError};
use stegcluster_config::ledger::choice::{Choice, Purpose, Reason};
use stegcluster_config::ledger::current::Current;
use stegcluster_config::ledger::{KnownLedger, LedgerNode, WayBack};
use stegcluster_config::on_demand::{self, NoLedger, NoStart};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_config::{ServeConfig, Start};
use stegcluster_ops::discovery::{Cluster, DiscoveryError, SeedServers};
use stegcluster_platform::clock;
use stegcluster_platform::draft::create_private_dir;
use stegcluster_platform::local_node::{self, LocalNode, ProcessKind};
use stegcluster_platform::observe::log;
use stegcluster_platform::process;
use stegcluster_platform::rt::sleep_blocking;
use stegcluster_platform::step::{NodeRef, Step};

use self::node::{NodeArgs, NodeProcess};
use crate::choice::name_ledger;
use crate::files::EscapedPath as _;
use crate::output;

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
    /// Begin a ledger on this machine, unless you have one
    ///
    /// Without this flag, the command asks on a terminal. It begins no ledger under sudo, beside the
    /// node of the Debian package, or if the data of your current ledger is gone. If
    /// STEGCLUSTER_DATA_DIR names an empty directory, it begins another ledger there.
    #[arg(long)]
    init: bool,
}

impl From<InitArgs> for NewLedger {
    fn from(args: InitArgs) -> Self {
        if args.init { Self::Begin } else { Self::Ask }
    }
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
    let cluster = match reach(seeds, config)? {
        Reached::Claimed(cluster) => cluster,
        Reached::Other(choice) if choice.lacks_ledger() => {
            without_ledger(seeds, choice, config, new_ledger)?
        }
        Reached::Other(choice) => seeds.wait_for(Purpose::Ledger, choice)?,
    };
    name_ledger(&cluster);
    Ok(cluster)
}

/// The outcome of [`reach`].
enum Reached {
    /// The cluster of the on-demand node on which this command now has a claim.
    Claimed(Cluster),
    /// The chosen ledger, which has no on-demand node.
    Other(Choice),
}

/// Chooses the ledger, and claims its on-demand node if it needs one.
fn reach(seeds: &SeedServers, config: Option<&Path>) -> Result<Reached> {
    let started = clock::now();
    loop {
        let choice = seeds.choose(Purpose::Ledger)?;
        let Some(dir) = on_demand_dir(seeds, &choice)? else { return Ok(Reached::Other(choice)) };
        let args =
            NodeArgs { data_dir: dir.to_owned(), init: None, config: config.map(Path::to_owned) };
        if let Some(claimed) = claim_node(&args)? {
            return Ok(Reached::Claimed(connect(seeds, claimed, choice)?));
        }
        // `serve` has been faster, or waits for a command whose node is still starting.
        if started.elapsed() >= START_TIMEOUT {
            return Ok(Reached::Other(choice));
        }
        sleep_blocking(POLL_INTERVAL);
    }
}

/// Returns the directory of the chosen ledger, if only an on-demand node can serve it now.
pub fn on_demand_dir<'a>(seeds: &SeedServers, choice: &'a Choice) -> Result<Option<&'a Path>> {
    let (Some(WayBack::Start(_)), [node]) = (&choice.way_back, &choice.ledger.nodes[..]) else {
        return Ok(None);
    };
    let dir = node.dir.as_path();
    if choice.is_running() {
        let holder = DataDir::lock_holder(dir);
        let mut served = choice.processes.iter().flat_map(|process| process.pid);
        let has_dir = served.any(|pid| Some(pid.to_string()) == holder);
        let is_waiting = !has_dir && claim::state(dir) == ClaimState::Held;
        return Ok(is_waiting.then_some(dir));
    }
    if choice.ledger.has_peers() || on_demand::check_settings(&seeds.layers).is_err() {
        return Ok(None);
    }
    match on_demand::plan(&seeds.layers, Some(dir), false) {
        Ok(_) => Ok(Some(dir)),
        Err(NoStart::Settings(error)) => Err(error.into()),
        Err(NoStart::NeedsServe | NoStart::Sudo) => Ok(None),
    }
}

/// Returns the cluster of a command for which no lasting ledger was found, and begins one if the
/// user wants that.
fn without_ledger(
    seeds: &SeedServers,
    choice: Choice,
    config: Option<&Path>,
    new_ledger: NewLedger,
) -> Result<Cluster> {
    let is_dir_named = choice.reason == Reason::NamedDir;
    // A node may be starting, or may run in a container.
    let found = seeds.wait_for(Purpose::Ledger, choice);
    if !is_trial_or_nothing(&found) {
        return Ok(found?);
    }
    // A trial explains by itself why it keeps no records.
    let without_new = |error: NoLedger| match found {
        Err(_) if !is_dir_named => Err(error.into()),
        found => Ok(found?),
    };
    if new_ledger == NewLedger::Never {
        return without_new(NoLedger::Missing);
    }
    on_demand::check_settings(&seeds.layers).map_err(NoLedger::Refused)?;
    let planned = on_demand::plan(&seeds.layers, None, true).map_err(NoLedger::Refused)?;
    // Another command may have begun the ledger meanwhile.
    if planned.start == Start::Init && new_ledger == NewLedger::Ask && !ask(&planned.data_dir)? {
        return without_new(NoLedger::Undecided);
    }
    begin(seeds, &planned, config)
}

/// Returns true if discovery has `found` nothing, or only a temporary trial.
fn is_trial_or_nothing(found: &Result<Cluster, DiscoveryError>) -> bool {
    match found {
        Ok(cluster) => cluster.best().is_some_and(|status| status.temporary),
        Err(DiscoveryError::NoNode(_)) => true,
        Err(DiscoveryError::Request(error)) => error.is_unreachable(),
        Err(_) => false,
    }
}

fn ask(dir: &Path) -> std::io::Result<bool> {
    output::confirm(&format!(
        "This command needs a ledger, which records who got which copy. If this machine belongs to \
         a cluster, answer no.\nBegin a new ledger in {}?",
        dir.escaped()
    ))
}

/// Begins the `planned` ledger, unless another command has been faster, and says where it is.
pub fn begin(seeds: &SeedServers, planned: &ServeConfig, config: Option<&Path>) -> Result<Cluster> {
    let dir = &planned.data_dir;
    let user = UserDirs::of_this_process();
    let before = Current::load(&user, None);
    create_private_dir(dir).with_context(|| format!("cannot create {}", dir.escaped()))?;
    let args = NodeArgs {
        data_dir: dir.clone(),
        init: Some(planned.id.clone()),
        config: config.map(Path::to_owned),
    };
    let claimed = claim_node(&args)?;
    let claimed = claimed.with_context(|| {
        format!("`serve` has just started in {}; repeat this command", dir.escaped())
    })?;
    let is_new = planned.start == Start::Init && claimed.child.is_some();
    let ledger = KnownLedger::from(LedgerNode::in_dir(dir));
    let choice = Choice { reason: Reason::NamedDir, ledger: ledger.clone(), ..Choice::default() };
    let cluster = connect(seeds, claimed, choice)?;
    if is_new {
        output::eprint(&format!("your new ledger is in {}", dir.escaped()));
        if let Some(notice) = Current::load(&user, None).start_notice(&before, &ledger) {
            output::warning(&notice);
        }
    }
    Ok(cluster)
}

/// Keeps the claim until [`release`], and waits until its node has elected itself.
fn connect(seeds: &SeedServers, claimed: ClaimedNode, choice: Choice) -> Result<Cluster> {
    let node = claimed.node.clone();
    *CLAIMED.lock() = Some(claimed);
    // The user's credentials are for other nodes.
    let seeds = SeedServers { token: None, roots: None, ..seeds.clone() };
    let started = clock::now();
    loop {
        let cluster = seeds.only(&node, choice.clone()).context("your node has no address")?;
        if cluster.best().is_some_and(|it| it.quorum) || started.elapsed() >= QUORUM_TIMEOUT {
            cluster.status()?;
            return Ok(cluster);
        }
        sleep_blocking(POLL_INTERVAL);
    }
}

/// Waits until the on-demand node of `args` serves, and starts it if nobody else has. Returns `None`
/// if there is none, and `serve` runs in its directory.
fn claim_node(args: &NodeArgs) -> Result<Option<ClaimedNode>> {
    let dir = &args.data_dir;
    // A `serve` announces its node before it looks at the claims. So one of the two sees the other.
    let claim = Claim::take(dir).with_context(|| format!("cannot lock {}", dir.escaped()))?;
    let started = clock::now();
    let mut child: Option<NodeProcess> = None;
    while started.elapsed() < START_TIMEOUT {
        let processes = local_node::processes();
        let (on_demand, served): (Vec<_>, Vec<_>) = processes
            .iter()
            .filter(|process| process.is_trusted && process.name.is_some() && process.is_in(dir))
            .partition(|process| process.kind == ProcessKind::OnDemand);
        if let Some(node) = on_demand.into_iter().next().cloned() {
            if let Some(loser) = child.take_if(|child| node.pid != Some(child.pid())) {
                loser.discard();
            }
            return Ok(Some(ClaimedNode { claim, node, child }));
        }
        if child.is_none() && !served.is_empty() {
            return Ok(None);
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
    // The node first removes the names of a pending erasure from its files.
    process::wait_until(SCRUB_TIMEOUT, || {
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
                "another command is using the ledger in {}, so this node starts when that command ends",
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
