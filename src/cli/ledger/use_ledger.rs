//! `stegcluster use`: prints or changes the user's current ledger.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Serialize;
use stegcluster_api::ident::ClusterUuid;
use stegcluster_config::ledger::choice::{Purpose, Reason};
use stegcluster_config::ledger::current::Current;
use stegcluster_config::ledger::{KnownLedger, Situation, WayBack};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_platform::step::Runner;

use crate::choice::{on_this_machine, situation};
use crate::files::EscapedPath as _;
use crate::flags::servers::ServersArgs;
use crate::output::term::Style;
use crate::{exit, output};

/// Print or change your current ledger
///
/// A ledger is the database that records who got each marked copy, and a machine can have several. A
/// command uses the first of these: the nodes in --servers; the nodes or the data directory that a
/// variable or a configuration file names; your current ledger; the node of the Debian package. Only
/// without any of them does it use the one lasting cluster that runs on this machine.
///
/// Your first ledger becomes current by itself, unless it is in the temporary directory, or the
/// package's node has one. Until it has a copy, it gives way to the next cluster that `serve` starts
/// with a data directory, but a cluster of several machines never gives way to a single node. After
/// the first copy, you change it with this command.
///
/// `status`, `bench`, `kill-leader` and the drill need a cluster. If your current ledger has no peers,
/// or if none of its members responds, they take the cluster that runs on this machine, and say so.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster use
  stegcluster use data/n1")]
pub struct UseArgs {
    /// The data directory of a node, or the one of `serve --local`
    #[arg(value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(Serialize)]
struct UseReport {
    /// `None` without a current ledger.
    cluster_uuid: Option<ClusterUuid>,
    /// The data directory of each of its nodes on this machine.
    data_dirs: Vec<String>,
}

/// Changes the current ledger if the user has named one, and prints it.
pub fn run(args: &UseArgs) -> Result<exit::Code> {
    output::reserve_stdout_for_json(args.json);
    if let Some(dir) = &args.dir {
        make_current(dir)?;
    }
    let unnamed = Situation { named: Vec::new(), ..situation(None)? };
    let choice = on_this_machine(&unnamed, Purpose::Files)?;
    let dir = choice.ledger.dir().escaped();
    let id = choice.ledger.cluster;
    let cluster = id.map(|id| format!(" (cluster {id})")).unwrap_or_default();
    let text = match (choice.reason, &choice.way_back) {
        (Reason::Nothing, _) => "You have no current ledger.".to_owned(),
        (Reason::Current, Some(way_back)) if way_back.is_damage() && !choice.is_running() => {
            way_back.after(&format!("Your current ledger was in {dir}{cluster}"), Runner::Terminal)
        }
        (Reason::Current, _) => format!("Your current ledger is in {dir}{cluster}."),
        _ => format!("Your commands use the ledger of the installed package{cluster}."),
    };
    output::print_message(&text, Style::Plain);
    let overruling = ServersArgs::default().seeds()?;
    if overruling.source.is_some() || overruling.layers.given().has("data_dir") {
        output::warning(
            &"in this terminal, commands use what STEGCLUSTER_SERVERS, STEGCLUSTER_DATA_DIR or \
             STEGCLUSTER_CONFIG names instead",
        );
    }
    let nodes = choice.ledger.nodes.iter();
    let data_dirs = nodes.map(|node| node.dir.to_string_lossy().into_owned()).collect();
    output::emit_json(args.json, &UseReport { cluster_uuid: id, data_dirs })?;
    Ok(exit::OK)
}

fn make_current(dir: &Path) -> Result<()> {
    let situation = situation(Some(dir))?;
    let choice = on_this_machine(&situation, Purpose::Files)?;
    ensure!(
        !choice.is_trial(),
        "{} has a trial, whose ledger is deleted when it stops",
        dir.escaped()
    );
    let mut ledger: KnownLedger = choice.ledger.clone();
    match choice.way_back.clone() {
        Some(WayBack::NoLedger(_) | WayBack::Gone { .. })
            if ledger.cluster.is_none() || !choice.is_running() =>
        {
            bail!("{} has no ledger; name the data directory of a node", dir.escaped())
        }
        Some(way_back @ WayBack::UnknownId(_)) if ledger.cluster.is_none() => {
            bail!(way_back.after("nothing was changed", Runner::Terminal))
        }
        Some(_) | None => ledger.add_local_members(),
    }
    let dirs = UserDirs::of_this_process();
    let file = dirs.ledger_file().context("HOME is not set, so there is no current ledger")?;
    Current::update(&dirs, |_| Current::One(ledger))
        .with_context(|| format!("cannot write {}", file.escaped()))?;
    Ok(())
}
