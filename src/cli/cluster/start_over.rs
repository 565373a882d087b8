//! `stegcluster start-over`: sets a node's data aside, so that the machine can begin or join another
//! cluster.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde::Serialize;
use stegcluster_platform::config::raw::ConfigError;
use stegcluster_platform::config::resolve;
use stegcluster_platform::datadir::{self, DataDir};
use stegcluster_platform::local_node;

use super::serve;
use crate::files::EscapedPath as _;
use crate::{exit, output, process};

/// Set a node's data aside, to begin or join another cluster
///
/// Stop the node first. This command renames its data directory, and deletes nothing. The machine
/// also forgets the node's peers. The next `serve` begins a new ledger, which cannot trace the old
/// copies. The old cluster keeps the node as a member, until you run `members remove` there.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster start-over
  stegcluster start-over --data-dir data/n1")]
pub struct StartOverArgs {
    /// The node's data directory [default: the one that `serve` uses without flags]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(Serialize)]
struct StartOverReport {
    /// Where the old data is now. `None` if there was none.
    old_data_dir: Option<String>,
}

/// Returns `flag`, or else the data directory that `serve` uses without any flag.
///
/// # Errors
/// The config file is invalid, or it is unclear which directory is meant.
pub(super) fn data_dir_or_default(flag: Option<&Path>) -> Result<PathBuf, ConfigError> {
    match flag {
        Some(dir) => Ok(dir.to_owned()),
        None => resolve::default_data_dir(serve::environment()),
    }
}

/// Sets the data aside, and says where it is.
///
/// # Errors
/// The node runs, or the directory cannot be renamed.
pub fn run(args: &StartOverArgs) -> anyhow::Result<exit::Code> {
    process::restrict_umask();
    output::reserve_stdout_for_json(args.json);
    let dir = data_dir_or_default(args.data_dir.as_deref())?;
    let remembered: Vec<PathBuf> = local_node::all_saved()
        .into_iter()
        .map(|(_, node)| node)
        // Without a flag, the machine forgets every cluster in which it runs no node.
        .filter(|node| {
            node.is_in(&dir)
                || (args.data_dir.is_none() && DataDir::lock_holder(&node.data_dir).is_none())
        })
        .map(|node| node.data_dir)
        .collect();
    ensure!(
        args.data_dir.is_none() || dir.symlink_metadata().is_ok() || !remembered.is_empty(),
        "{} does not exist; check --data-dir",
        dir.escaped()
    );
    let old = datadir::set_aside(&dir)?;
    if args.data_dir.is_none() {
        // Without this directory, the next start would look for the ledger of an earlier version.
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.escaped()))?;
    }
    local_node::forget(|node| remembered.contains(&node.data_dir))
        .context("cannot forget the node's peers")?;
    output::print(&match &old {
        Some(old) => format!(
            "The old data is now in {}. Keep it as long as its copies must be traced.\n",
            old.escaped()
        ),
        None => format!("{} had no data.\n", dir.escaped()),
    });
    output::print("This machine can now begin a new ledger, or join a cluster.\n");
    let old_data_dir = old.map(|old| old.to_string_lossy().into_owned());
    output::emit_json(args.json, &StartOverReport { old_data_dir })?;
    Ok(exit::OK)
}
