//! `stegcluster stop`: ends the nodes of the user's ledger.

use std::path::PathBuf;

use anyhow::{Result, bail, ensure};
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_config::claim::{self, ClaimState};
use stegcluster_config::ledger::choice::{Choice, NoChoice, Purpose, Reason};
use stegcluster_config::ledger::{LedgerNode, Situation};
use stegcluster_config::stored::{NodeData, inspect};
use stegcluster_ops::running_node::{RunningNode, check_all_identified, nodes_of};
use stegcluster_platform::local_node;
use stegcluster_platform::step::{NodeRef, Runner, Step};

use crate::choice::{on_this_machine, situation};
use crate::files::EscapedPath as _;
use crate::{exit, output};

/// Stop the node on this machine
///
/// This command stops the node and its supervisor, and waits until they are gone. A leader first
/// makes another node the leader, and every node finishes its requests. If no node runs, the command
/// succeeds too. To stop a node and start it again, use `stegcluster serve --restart`.
///
/// The command stops the nodes of your current ledger, or else a trial. Name any other node with
/// --data-dir. For the node of the Debian package, the command prints the line of `systemctl`
/// that you need instead. It does not recognise a systemd unit of your own, which may start the node
/// again; stop such a unit with `systemctl`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster stop
  stegcluster stop --data-dir data/n1")]
pub struct StopArgs {
    /// The data directory of the node
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Stop the node even if its files were deleted, and it may have their last copy
    #[arg(long)]
    accept_loss: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(Serialize)]
struct StopReport {
    /// The data directory of each node that was stopped.
    stopped: Vec<String>,
}

/// Stops the nodes that the user means.
pub fn run(args: &StopArgs) -> Result<exit::Code> {
    output::reserve_stdout_for_json(args.json);
    let choice = match on_this_machine(&settled_situation(args)?, Purpose::Stop) {
        Ok(choice) => choice,
        Err(NoChoice::SeveralRun(_)) => {
            check_all_identified()?;
            let steps = RunningNode::all().into_iter().filter(RunningNode::is_own);
            let steps = steps.map(|node| Step::Stop(node.node_ref()).describe(node.runner()));
            bail!(
                "nothing was stopped, because several nodes run; to choose one, {}",
                steps.format(", or ")
            )
        }
        Err(error) => bail!("nothing was stopped: {error}"),
    };
    let chosen = nodes_of(&choice)?;
    for node in &chosen {
        node.check_runner(Step::Stop)?;
        if !args.accept_loss {
            node.check_files()?;
        }
    }
    for node in &chosen {
        node.stop()?;
        output::print(&format!("Stopped {}.\n", node.describe()));
    }
    let remaining = RunningNode::all().into_iter().filter(RunningNode::is_own).collect_vec();
    if chosen.is_empty() {
        check_all_identified()?;
        explain_absence(&choice, remaining.first())?;
    }
    for other in &remaining {
        let step = Step::Stop(other.node_ref()).describe(other.runner());
        output::print(&format!(
            "This machine still runs {}. To stop it, {step}.\n",
            other.describe()
        ));
    }
    let stopped = chosen.iter().map(|node| node.dir().to_string_lossy().into_owned()).collect();
    output::emit_json(args.json, &StopReport { stopped })?;
    Ok(exit::OK)
}

/// Reads the situation once each node that is starting has announced itself.
fn settled_situation(args: &StopArgs) -> Result<Situation> {
    local_node::settled_processes();
    situation(args.data_dir.as_deref())
}

/// Says that there was nothing to stop. `other` is a node that runs instead.
///
/// # Errors
/// The user may have meant another node, or a command runs the chosen one.
fn explain_absence(choice: &Choice, other: Option<&RunningNode>) -> Result<()> {
    for LedgerNode { dir, .. } in &choice.ledger.nodes {
        ensure!(
            claim::state(dir) != ClaimState::Held,
            "nothing was stopped: the node in {} runs for another command, such as `mark`, and \
             ends with that command",
            dir.escaped()
        );
    }
    let dir = choice.ledger.dir();
    match (choice.reason, other, Runner::current()) {
        (Reason::NamedDir, ..) if inspect(&choice.ledger.nodes[0].dir).data == NodeData::Empty => {
            bail!("nothing was stopped: {} has no node; check --data-dir", dir.escaped())
        }
        (Reason::NamedDir, ..) => output::print(&format!("No node runs in {}.\n", dir.escaped())),
        (_, Some(other), _) => bail!(
            "nothing was stopped: your current ledger is not that of {}; to stop that, {}",
            other.describe(),
            Step::Stop(other.node_ref()).describe(other.runner())
        ),
        (_, None, Runner::Systemd) => {
            let step = Step::Stop(NodeRef::default());
            output::print(&format!("No node runs. To keep a service from restarting, {step}.\n"));
        }
        (_, None, _) => output::print("No node runs on this machine.\n"),
    }
    Ok(())
}
