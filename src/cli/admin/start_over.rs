//! `stegcluster start-over`: sets a node's data aside, so that the machine can begin or join
//! another cluster.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_config::Package;
use stegcluster_config::datadir::{self, DataDir};
use stegcluster_config::ledger::WayBack;
use stegcluster_config::ledger::choice::Reason;
use stegcluster_config::ledger::current::Current;
use stegcluster_config::stored::{default_nodes, inspect};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_platform::process;
use stegcluster_platform::step::{NodeRef, Runner, Step};

use crate::choice::{for_change, situation};
use crate::exit;
use crate::files::EscapedPath as _;
use crate::output;
use crate::output::term::Style;

/// Move a node's data away, to begin or join another cluster
///
/// Stop your nodes first. This command renames the data directories of your current ledger, and
/// deletes no data. If a default data directory has another ledger, that one becomes current. The old
/// cluster keeps the node as a member, until you run `members remove` there.
///
/// The old data contains the ledger, which records who got each marked copy. A new cluster cannot
/// trace the images that you marked before, so keep the renamed directories as long as you may need
/// to trace those images.
///
/// If the data of your current ledger is gone, the machine forgets it, and may then begin a new
/// ledger. If there is nothing to move or to forget, the command fails. If the node was installed
/// from the package and runs as a system service, the command prints the steps that you need instead.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster start-over
  stegcluster start-over --data-dir data/n1")]
pub struct StartOverArgs {
    /// The data directory of one node [default: those of your current ledger]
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
        format!("for the package's node {name}, {}", step(node).describe(Runner::Systemd))
    };
    package.nodes_or_unknown().into_iter().map(describe).join(", and ")
}

/// Sets the data aside, and says where it is.
pub fn run(args: &StartOverArgs) -> anyhow::Result<exit::Code> {
    process::restrict_umask();
    output::reserve_stdout_for_json(args.json);
    let situation = situation(args.data_dir.as_deref())?;
    let choice = for_change(&situation)?;
    let user = UserDirs::of_this_process();
    let nodes = match choice.reason {
        Reason::NamedDir | Reason::Current => choice.ledger.nodes.clone(),
        // A node whose cluster never formed has no ledger.
        _ => default_nodes(&user).iter().filter(|it| !it.has_member()).map(Into::into).collect(),
    };
    let dirs = nodes.iter().map(|node| node.dir.clone()).collect_vec();
    for dir in &dirs {
        if let Some(pid) = DataDir::lock_holder(dir) {
            bail!("{} is in use by process {pid}; stop that node first", dir.escaped());
        }
    }
    let real_dirs = nodes.into_iter().map(|node| node.real_dir).collect_vec();
    // A ledger whose data is gone can still be forgotten.
    let is_known = situation.current.clone().without(&real_dirs) != situation.current;
    if !has_data(&dirs)? && !is_known {
        let named = (choice.reason == Reason::NamedDir).then(|| choice.ledger.dir());
        bail!("nothing was changed: {}", no_node_advice(named, &user));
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
    let current = if is_known {
        let forget = |current: Current| current.without(&real_dirs);
        Current::update(&user, forget).context("cannot forget the old cluster")?;
        Current::load(&user, None)
    } else {
        situation.current
    };
    // Look at the package's nodes and the user's nodes as they are now, after the renaming.
    let has_member =
        |node: &NodeRef| node.dir.as_ref().is_some_and(|dir| inspect(dir).has_member());
    if let Some(package) = Package::find()
        && package.nodes.iter().any(has_member)
    {
        let advice = advice_for(&package, Step::SetAside);
        output::print_message(
            &format!("The package's data stays as it is; {advice}"),
            Style::Plain,
        );
    } else if let Current::One(ledger) = &current {
        output::print(&format!("Your current ledger is in {}.\n", ledger.dir().escaped()));
    } else if current == Current::None {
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
                let advice = advice.as_deref().unwrap_or("run this command as the node's user");
                bail!("nothing was changed: cannot read {}: {error}; {advice}", dir.escaped());
            }
        };
    }
    Ok(has_data)
}

/// Says that there is nothing to set aside, and where the user's node may be.
fn no_node_advice(named: Option<&Path>, user: &UserDirs) -> String {
    let fact = match named {
        Some(dir) if dir.exists() => format!("{} has no node", dir.escaped()),
        Some(dir) => format!("{} does not exist", dir.escaped()),
        None => "this user has no node".to_owned(),
    };
    let is_hidden_by_sudo = user.is_sudo && named.is_none();
    let advice = match package_advice(Step::SetAside) {
        Some(advice) if is_hidden_by_sudo => WayBack::with_sudo_hint(&advice),
        Some(advice) => advice,
        None if is_hidden_by_sudo => WayBack::LeaveOutSudo(None).describe(Runner::Terminal),
        None if named.is_some() => "check --data-dir".to_owned(),
        None => {
            "name any other data directory with --data-dir. Otherwise this machine can already \
             begin a new ledger, or join a cluster"
                .to_owned()
        }
    };
    format!("{fact}; {advice}")
}
