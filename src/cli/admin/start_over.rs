//! `stegcluster start-over`: sets a node's data aside, so that the machine can begin or join
//! another cluster.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_api::advice::{NodeRef, Runner, Step};
use stegcluster_config::datadir::{self, DataDir};
use stegcluster_config::stored::inspect;
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_config::{Package, UserNodes, WayBack, resolve};
use stegcluster_platform::local_node::LocalNode;

use crate::exit;
use crate::files::EscapedPath as _;
use crate::flags::environment;
use crate::{output, process};

/// Move a node's data away, to begin or join another cluster
///
/// Stop your nodes first. This command renames their data directories, and deletes no data.
/// Commands on this machine then no longer look for the old cluster. The old cluster keeps the node
/// as a member, until you run `members remove` there.
///
/// The old data contains the ledger, which records who got each marked copy. A new cluster cannot
/// trace the images that you marked before, so keep the renamed directories as long as you may need
/// to trace those images.
///
/// If a node's data is gone, name its directory with --data-dir. The machine then forgets it, and
/// may begin a new ledger. If there is nothing to move or to forget, the command fails. If the node was installed from the package and
/// runs as a system service, the command prints the steps that you need instead.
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

/// Returns the sentences that say how to do `step` for each node of the installed package, or `None`
/// if there is no package.
pub(super) fn package_advice(step: impl Fn(NodeRef) -> Step) -> Option<String> {
    Some(advice_for(&Package::find()?, step))
}

/// Returns the sentences that say how to do `step` for each node of `package`.
fn advice_for(package: &Package, step: impl Fn(NodeRef) -> Step) -> String {
    let describe = |node: NodeRef| {
        let name = node.name().to_owned();
        format!("For the package's node {name}, {}", step(node).describe(Runner::Systemd))
    };
    package.nodes_or_unknown().into_iter().map(describe).join(". ")
}

/// Sets the data aside, and says where it is.
pub fn run(args: &StartOverArgs) -> anyhow::Result<exit::Code> {
    process::restrict_umask();
    output::reserve_stdout_for_json(args.json);
    let named = match &args.data_dir {
        Some(dir) => Some(dir.clone()),
        None => resolve::configured_data_dir(environment::variables())?,
    };
    let user = UserDirs::of_this_process();
    let is_covered = |node: &LocalNode| named.as_ref().is_none_or(|dir| node.is_in(dir));
    let remembered = user.remembered().into_iter().map(|(_, node)| node).filter(is_covered);
    let remembered = remembered.map(|node| node.data_dir).unique().collect_vec();
    let dirs = match &named {
        Some(dir) => vec![dir.clone()],
        None => UserNodes::find(user.clone()).defaults.into_iter().map(|it| it.dir).collect(),
    };
    for dir in dirs.iter().chain(&remembered) {
        if let Some(pid) = DataDir::lock_holder(dir) {
            bail!("{} is in use by process {pid}; stop that node first", dir.escaped());
        }
    }
    if !has_data(&dirs)? {
        // A node whose data is gone can still be forgotten.
        if let Some(dir) = remembered.iter().find(|dir| inspect(dir).has_member()) {
            let step = Step::SetAside(NodeRef::in_dir(dir));
            bail!(
                "nothing was changed: your node's data is in {}. To set it aside, {step}",
                dir.escaped()
            );
        } else if remembered.is_empty() {
            bail!("nothing was changed: {}", no_node_advice(named.as_deref(), &user));
        }
    }

    let mut old_data_dirs = Vec::new();
    for dir in &dirs {
        if dir.components().as_path().is_symlink() && !dir.exists() {
            output::print(&format!("The link {} leads nowhere, and is deleted.\n", dir.escaped()));
        }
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
    stegcluster_config::remembered::forget(|node| remembered.contains(&node.data_dir))
        .context("cannot forget the old cluster")?;
    for dir in remembered.iter().filter(|dir| inspect(dir).has_member()) {
        output::print(&format!(
            "The ledger in {} stays as it is. To set it aside too, name it with --data-dir.\n",
            dir.escaped()
        ));
    }
    // Look at the package's nodes and the user's nodes as they are now, after the renaming.
    let has_member =
        |node: &NodeRef| node.dir.as_ref().is_some_and(|dir| inspect(dir).has_member());
    if let Some(package) = Package::find()
        && package.nodes.iter().any(has_member)
    {
        let advice = advice_for(&package, Step::SetAside);
        output::print(&format!("The package's data stays as it is. {advice}.\n"));
    } else if UserNodes::find(user).members().is_empty() {
        output::print("This machine can now begin a new ledger, or join a cluster.\n");
    } else {
        output::print("This machine still has other nodes.\n");
    }
    let old_data_dir = old_data_dirs.first().cloned();
    output::emit_json(args.json, &StartOverReport { old_data_dir, old_data_dirs })?;
    Ok(exit::OK)
}

/// Returns false if each of the `dirs` is missing or empty.
fn has_data(dirs: &[PathBuf]) -> anyhow::Result<bool> {
    let mut has_data = false;
    for dir in dirs {
        has_data |= match dir.read_dir() {
            Ok(mut entries) => entries.next().is_some(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => dir.is_symlink(),
            Err(error) => {
                let advice = package_advice(Step::SetAside);
                let advice = advice.as_deref().unwrap_or("Run this command as the node's user");
                bail!("nothing was changed: cannot read {}: {error}. {advice}", dir.escaped());
            }
        };
    }
    Ok(has_data)
}

/// Says that there is nothing to set aside, and where the user's node may be.
fn no_node_advice(named: Option<&Path>, user: &UserDirs) -> String {
    let fact = match named {
        Some(dir) if dir.exists() => format!("{} has no node; check --data-dir", dir.escaped()),
        Some(dir) => format!("{} does not exist; check --data-dir", dir.escaped()),
        None => "this user has no node".to_owned(),
    };
    let is_hidden_by_sudo = user.is_sudo && named.is_none();
    let advice = match package_advice(Step::SetAside) {
        Some(advice) if is_hidden_by_sudo => WayBack::with_sudo_hint(&advice),
        Some(advice) => advice,
        None if is_hidden_by_sudo => WayBack::LeaveOutSudo(None).describe(Runner::Terminal),
        None if named.is_some() => return fact,
        None => "A node with another data directory needs --data-dir. Otherwise this machine can \
                 already begin a new ledger, or join a cluster"
            .to_owned(),
    };
    format!("{fact}. {advice}")
}
