//! `stegcluster start-over`: sets a node's data aside, so that the machine can begin or join
//! another cluster.

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_config::datadir::{self, DataDir};
use stegcluster_config::local_node::{self, LocalNode};
use stegcluster_config::stored::inspect;
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_config::{SUDO_ADVICE, UserNodes, resolve};

use crate::files::EscapedPath as _;
use crate::{exit, serve};
use crate::{output, process};

/// Set a node's data aside, to begin or join another cluster
///
/// Stop your nodes first. This command renames their data directories, and deletes nothing. The
/// machine also forgets their cluster. A new ledger cannot trace the old copies. The old cluster
/// keeps the node as a member, until you run `members remove` there.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster start-over
  stegcluster start-over --data-dir data/n1")]
pub struct StartOverArgs {
    /// The data directory of one node [default: all in ~/.local/share/stegcluster]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(Serialize)]
struct StartOverReport {
    /// The first of `old_data_dirs`.
    old_data_dir: Option<String>,
    /// Where the old data of each node is now.
    old_data_dirs: Vec<String>,
}

/// Returns the data directory that the environment names, or else that of the user's only node.
///
/// # Errors
/// The config file is invalid, or the user has no such node, or several.
pub(super) fn only_data_dir() -> anyhow::Result<PathBuf> {
    if let Some(dir) = resolve::configured_data_dir(serve::environment())? {
        return Ok(dir);
    }
    match &UserNodes::find(UserDirs::of_this_process()).members()[..] {
        [only] => Ok(only.dir.clone()),
        [] => bail!(
            "this user has no node in the default place; name its data directory with --data-dir"
        ),
        several => {
            let dirs = several.iter().map(|member| member.dir.escaped()).join(", ");
            bail!("this machine has several nodes; name one with --data-dir: {dirs}")
        }
    }
}

/// Sets the data aside, and says where it is.
///
/// # Errors
/// A node runs, or a directory cannot be renamed.
pub fn run(args: &StartOverArgs) -> anyhow::Result<exit::Code> {
    process::restrict_umask();
    output::reserve_stdout_for_json(args.json);
    let named = match &args.data_dir {
        Some(dir) => Some(dir.clone()),
        None => resolve::configured_data_dir(serve::environment())?,
    };
    let user = UserDirs::of_this_process();
    let is_covered = |node: &LocalNode| named.as_ref().is_none_or(|dir| node.is_in(dir));
    let remembered = user.remembered().into_iter().map(|(_, node)| node).filter(is_covered);
    let remembered = remembered.map(|node| node.data_dir).unique().collect_vec();
    if let Some(dir) = &named {
        let is_known = dir.symlink_metadata().is_ok() || !remembered.is_empty();
        ensure!(is_known, "{} does not exist; check --data-dir", dir.escaped());
    }
    let dirs = match named {
        Some(dir) => vec![dir],
        None => UserNodes::find(user.clone()).defaults.into_iter().map(|it| it.dir).collect(),
    };
    if user.is_sudo && !dirs.iter().any(|dir| dir.exists()) {
        bail!("this user has no node. {SUDO_ADVICE}");
    }
    for dir in dirs.iter().chain(&remembered) {
        if let Some(pid) = DataDir::lock_holder(dir) {
            bail!("{} is in use by process {pid}; stop that node first", dir.escaped());
        }
    }

    let mut old_data_dirs = Vec::new();
    for dir in &dirs {
        if let Some(old) = datadir::set_aside(dir)? {
            output::print(&format!(
                "The old data is now in {}. Keep it as long as its copies must be traced.\n",
                old.escaped()
            ));
            // A system service has no home. Its node still finds the directory beside its own.
            let _ = user.remember_set_aside(&old);
            old_data_dirs.push(old.to_string_lossy().into_owned());
        }
    }
    local_node::forget(|node| remembered.contains(&node.data_dir))
        .context("cannot forget the old cluster")?;
    for dir in remembered.iter().filter(|dir| inspect(dir).has_member()) {
        output::print(&format!(
            "The ledger in {} stays as it is. To set it aside too, name it with --data-dir.\n",
            dir.escaped()
        ));
    }
    if UserNodes::find(user).members().is_empty() {
        output::print("This machine can now begin a new ledger, or join a cluster.\n");
    } else {
        output::print("This machine still has other nodes.\n");
    }
    let old_data_dir = old_data_dirs.first().cloned();
    output::emit_json(args.json, &StartOverReport { old_data_dir, old_data_dirs })?;
    Ok(exit::OK)
}
