//! `stegcluster members`: the flags and the output of a membership change.

use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde::Serialize;
use stegcluster_api::ident::NodeName;
use stegcluster_config::ledger::choice::Purpose;
use stegcluster_ops::members::{ChangeError, MemberChange, NewNode, Progress};
use stegcluster_platform::clock;
use stegcluster_platform::step::{Runner, Step};

use super::install_line::Program;
use super::serve_line::{JoinTicket, join_command, start_advice};
use crate::exit;
use crate::flags::duration;
use crate::flags::servers::{ServersArgs, connect, require_quorum};
use crate::interrupt;
use crate::output;

/// Invite, add or remove members of the cluster
///
/// A member is a node that belongs to the cluster. To join a cluster that has already formed, a new
/// node needs either an invitation (`members invite`) or the cluster's secret (`members add`). An
/// invitation is the simpler way. At most five members vote in the election of the leader; any
/// others have no vote.
///
/// Run these commands on the machine of a member. `stegcluster status` lists the members. To
/// replace a member under the same name, stop it, and invite that name again. Do not remove it
/// afterwards. If the new node has another name, invite or add it, and then remove the old node. If
/// the old node is down, remove it first.
#[derive(Debug, clap::Args)]
#[command(
    mut_args(|arg| arg.global(true)),
    after_help = "Examples:
  stegcluster members invite
  stegcluster members add n4=10.0.0.4:8081
  stegcluster members remove n2"
)]
pub struct MembersArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// How long to wait until a change is done
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration::parse_nonzero)]
    timeout: Duration,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: MembersCommand,
}

/// The output of `--json`: the cluster after the change.
#[derive(Serialize)]
struct MembersReport<'a> {
    members: Vec<&'a NodeName>,
    voters: Vec<&'a NodeName>,
    can_lose: u32,
    /// The result of `members remove`: the references that no other member has got from that node.
    #[serde(skip_serializing_if = "Option::is_none")]
    lost_references: Option<u64>,
    /// The result of `members invite`.
    invitations: Vec<InvitedNode>,
}

#[derive(Serialize)]
struct InvitedNode {
    node: NodeName,
    /// The shell command with which the node joins.
    command: String,
    /// How it joins if it runs as the package's service.
    #[serde(skip)]
    as_service: Step,
}

#[derive(Debug, clap::Subcommand)]
enum MembersCommand {
    /// Print the command that a new machine runs to join the cluster
    ///
    /// This prints one `serve` command for each new node. It contains an invitation, which works
    /// once and expires after the time in --valid-for. Whoever has an unused invitation can become
    /// a member, so send it privately.
    ///
    /// A new invitation for a name cancels the earlier invitation for that name. If a member has
    /// lost its data, invite it again under its own name. If the cluster uses tokens or HTTPS, the
    /// new machine also needs the tokens file, or a certificate and its key.
    #[command(after_help = "Examples:
  stegcluster members invite
  stegcluster members invite anna ben --valid-for 10m")]
    Invite {
        /// The names of the new nodes [default: the members that are known to have lost their data,
        /// and enough new names, such as n2 and n3, to make a cluster of three]
        #[arg(value_name = "NAME")]
        names: Vec<NodeName>,
        /// How long the invitations are valid
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration::parse)]
        valid_for: Duration,
        /// Print commands that also install stegcluster, for Linux machines that lack it
        ///
        /// Such a command downloads the node's binary with curl, checks its SHA-256, installs it as
        /// ~/.local/bin/stegcluster, and joins. This command and the node must run from the same
        /// binary. That binary must be statically linked, and the machines must have the same kind
        /// of processor.
        #[arg(long)]
        install: bool,
    },
    /// Add a node that has the cluster's secret, and wait until it has joined
    ///
    /// This tells the cluster to accept a node with this name, and prints the `serve` command to
    /// run on the new machine. It then shows the progress until the node is a member.
    ///
    /// You must copy the cluster's secret to the new machine yourself; the output says where the
    /// secret is. `members invite` is simpler, because an invited node gets the secret by itself.
    #[command(after_help = "Examples:
  stegcluster members add n4=10.0.0.4:8081")]
    Add {
        /// The new node's name, and the address at which clients reach it
        #[arg(value_name = "NAME=HOST[:PORT]")]
        node: NewNode,
    },
    /// Remove a node permanently, or withdraw its invitation; a leader transfers leadership first
    ///
    /// The node need not respond. If it runs, it exits. You can then delete its data directory. The
    /// cluster rejects the removal unless more than half of the remaining voting nodes respond.
    ///
    /// If only this node has the reference of an image, the others get up to 20 seconds to fetch it.
    /// The command says how many references were lost.
    #[command(after_help = "Examples:
  stegcluster members remove n2")]
    Remove {
        /// The node's name
        #[arg(value_name = "NODE")]
        node: NodeName,
    },
}

/// Slightly longer than the server's timeout for a membership change.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(70);

/// Changes the members.
pub fn run(args: MembersArgs) -> Result<exit::Code> {
    output::reserve_stdout_for_json(args.json);
    let cluster = args.servers.cluster(Purpose::Ledger)?;
    cluster.status()?;
    crate::choice::name_ledger(&cluster);
    let client = connect(cluster.admin_servers()?, REQUEST_TIMEOUT);
    require_quorum(&client)?;
    let client = client.with_attempt_timeout(REQUEST_TIMEOUT);
    let mut change = MemberChange::new(cluster, client, args.timeout, print_progress);
    let mut invitations = Vec::new();
    let mut lost_references = None;
    match &args.action {
        MembersCommand::Invite { names, valid_for, install } => {
            invitations = invite(&change, names, *valid_for, *install)?;
            if !args.json {
                print_invitations(&invitations, *valid_for);
                if *install {
                    output::eprint("later commands there may need: export PATH=~/.local/bin:$PATH");
                }
            }
        }
        MembersCommand::Add { node } => change.add(node, start_advice).map_err(cause)?,
        MembersCommand::Remove { node } => lost_references = change.remove(node).map_err(cause)?,
    }
    if args.json {
        let status = change.status().map_err(cause)?;
        let members = status.nodes.iter().filter(|node| node.raft_id.is_some());
        let report = MembersReport {
            members: members.clone().map(|node| &node.id).collect(),
            voters: members.filter(|node| node.voter).map(|node| &node.id).collect(),
            can_lose: status.can_lose,
            lost_references,
            invitations,
        };
        output::emit_json(args.json, &report)?;
    }
    Ok(exit::OK)
}

/// Returns the error from which the exit code follows.
fn cause(error: ChangeError) -> anyhow::Error {
    match error {
        ChangeError::Request(error) => error.into(),
        ChangeError::Discovery(error) => error.into(),
        ChangeError::Interrupted { goal } => anyhow::Error::from(interrupt::error()).context(goal),
        other => other.into(),
    }
}

fn print_progress(progress: Progress) {
    match progress {
        Progress::Step { elapsed, text } => {
            output::print(&output::step(clock::millis(elapsed), text))
        }
        Progress::Advice(text) => output::eprint(text),
    }
}

fn invite(
    change: &MemberChange,
    names: &[NodeName],
    validity: Duration,
    install: bool,
) -> Result<Vec<InvitedNode>> {
    let program = if install { Some(Program::own()?) } else { None };
    let program_sha256 = program.as_ref().map(|program| program.sha256);
    let invited = change.invite(names, validity, program_sha256).map_err(cause)?;
    let mut invitations = Vec::new();
    for (node, response) in invited.responses {
        let invitation = response.invitation.context("the response has no invitation")?;
        let join = response.join.context("the response has no addresses")?;
        let invalid = || format!("{} sent an invalid invitation", response.node);
        let ticket = JoinTicket::parse(&join, &invitation).with_context(invalid)?;
        let command =
            join_command(&node, &ticket, program.as_ref(), invited.has_tls, &invited.status)
                .with_context(invalid)?;
        let as_service =
            Step::JoinAsService(node.clone(), ticket.join_value(), ticket.invitation.to_string());
        invitations.push(InvitedNode { node, command, as_service });
    }
    Ok(invitations)
}

fn print_invitations(invitations: &[InvitedNode], validity: Duration) {
    // A terminal wraps long lines, and would not show where one ends.
    let end = if std::io::stdout().is_terminal() { "\n\n" } else { "\n" };
    invitations.iter().for_each(|invited| output::print(&format!("{}{end}", invited.command)));
    let task = match invitations {
        [_] => "run this line on the machine that you invite",
        _ => "run each line on a different machine",
    };
    output::eprint(&format!(
        "{task}. A line works once, within {}. Keep it secret until it has been used",
        humantime::format_duration(validity)
    ));
    if Runner::current() == Runner::Systemd {
        for InvitedNode { node, as_service, .. } in invitations {
            output::eprint(&format!("if {node} runs as the package's service, {as_service}"));
        }
    }
}
