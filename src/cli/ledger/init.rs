//! `stegcluster init`: begins a ledger, and exits.

use std::path::PathBuf;

use anyhow::{Result, bail, ensure};
use serde::Serialize;
use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_config::ledger::LedgerNode;
use stegcluster_config::resolve::{self, Layers};
use stegcluster_config::{Layer, Package, Start, on_demand};
use stegcluster_ops::discovery::SeedServers;
use stegcluster_platform::step::{NodeRef, Runner, Step};

use crate::files::EscapedPath as _;
use crate::flags::environment;
use crate::{exit, output};

/// The data directory in the command of our container image.
const IMAGE_DATA_DIR: &str = "/data/node";

/// Begin a ledger, and exit
///
/// The ledger is the database that records who got each marked copy. This command makes the data
/// directory of a single node with a new, empty ledger, which `serve` then runs. It is the first step
/// for a container and for the Debian package, whose nodes never begin a ledger when they start.
///
/// If the directory has a ledger already, the command changes nothing, and succeeds. Without
/// --data-dir, that also holds for your current ledger, wherever it is. Nodes that form a cluster
/// from a node list, or that join one, do not need this command.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster init
  stegcluster init --data-dir data/n1")]
pub struct BeginArgs {
    /// The node's data directory [default: ~/.local/share/stegcluster/node]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The node's name [default: n1]
    #[arg(long, value_name = "NAME")]
    id: Option<NodeName>,
    /// The cluster.yaml with which the node will run
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(Serialize)]
struct InitReport {
    /// False if the ledger existed already.
    begun: bool,
    cluster_uuid: Option<ClusterUuid>,
    data_dir: String,
}

/// Begins the ledger, unless it exists.
pub fn run(args: &BeginArgs) -> Result<exit::Code> {
    output::reserve_stdout_for_json(args.json);
    let layers = layers(args)?;
    let mut with_init = layers.clone();
    with_init.flags.assignment("init=true")?;
    let resolved = resolve::resolve(&with_init)?;
    resolved.check_start()?;
    let dir = resolved.config.data_dir;
    let begun = resolved.config.start == Start::Init;
    if begun {
        let planned = on_demand::plan(&layers, None, true)?;
        crate::on_demand::begin(&SeedServers::named(None), &planned, args.config.as_deref())?;
    }
    let cluster_uuid = LedgerNode::in_dir(&dir).content.cluster();
    if !begun {
        let see_why = Step::StartHere(NodeRef::in_dir(&dir));
        ensure!(
            cluster_uuid.is_some(),
            "{} has no ledger that can be read; to see why, {see_why}",
            dir.escaped()
        );
        output::print(&format!(
            "{} has a ledger already, so nothing was changed.\n",
            dir.escaped()
        ));
    }
    let data_dir = dir.to_string_lossy().into_owned();
    output::emit_json(args.json, &InitReport { begun, cluster_uuid, data_dir })?;
    Ok(exit::OK)
}

/// Returns the settings of the node, unless it gets its ledger in another way.
fn layers(args: &BeginArgs) -> Result<Layers> {
    let mut flags = Layer::default();
    if let Some(dir) = &args.data_dir {
        flags.assignment(&format!("data_dir={}", dir.display()))?;
    }
    if let Some(id) = &args.id {
        flags.assignment(&format!("id={id}"))?;
    }
    let mut layers = resolve::read_layers(flags, args.config.as_deref(), environment::variables())?;
    let given = layers.given();
    ensure!(
        !given.has("nodes") && !given.has("join"),
        "nothing was changed: a node with a node list, or with members to join, needs no `init`; just start it"
    );
    if given.has("data_dir") {
        return Ok(layers);
    }
    match Package::find() {
        _ if layers.runner == Runner::Container => {
            layers.flags.assignment(&format!("data_dir={IMAGE_DATA_DIR}"))?;
        }
        Some(package) if layers.runner == Runner::Terminal && layers.user_dirs.is_sudo => {
            let begin = Step::Begin(package.nodes_or_unknown().swap_remove(0));
            bail!(
                "nothing was changed; for the package's node, {}",
                begin.describe(Runner::Systemd)
            );
        }
        Some(_) | None => {}
    }
    Ok(layers)
}
