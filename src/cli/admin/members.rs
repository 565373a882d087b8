//! `stegcluster members`: runs membership changes step by step.

use std::net::Ipv6Addr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_api::admin::{InviteRequest, MembersAction, MembersRequest, TransferRequest};
use stegcluster_api::advice::{NodeRef, Runner, Step};
use stegcluster_api::cluster::{
    AuthMode, ClusterStatus, NodeMode, NodeReport, NodeStatus, Role, split_addr,
};
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::{is_loopback, is_loopback_host};
use stegcluster_api::record::escape_invisible;
use stegcluster_api::shell_word;
use stegcluster_cluster::membership::MembersError;
use stegcluster_cluster::view::VOTERS_MAX;
use stegcluster_config::join::join_value;
use stegcluster_config::nodes::{Contact, PORT_DEFAULT, RAFT_PORT_OFFSET, parse_contacts};
use stegcluster_config::resolve::CLUSTER_DEFAULT;
use stegcluster_ops::client::{Client, ClientError, RetryPolicy, Server};
use stegcluster_ops::discovery::Cluster;
use stegcluster_ops::health;
use stegcluster_platform::auth::Invitation;
use stegcluster_platform::clock::{self, Instant};

use super::install_line::{self, Program};
use crate::exit;
use crate::flags::duration;
use crate::flags::servers::{ServersArgs, connect, require_quorum};
use crate::interrupt;
use crate::output::{self, term};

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

/// Where a node that is to be admitted will run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NewMachine {
    This,
    Other,
    Unknown,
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
    #[command(after_help = "Examples:
  stegcluster members remove n2")]
    Remove {
        /// The node's name
        #[arg(value_name = "NODE")]
        node: NodeName,
    },
}

/// A node to add, parsed from `NAME=HOST:PORT`.
#[derive(Debug, Clone)]
struct NewNode {
    name: NodeName,
    server: Server,
}

impl std::str::FromStr for NewNode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, address) =
            text.split_once('=').ok_or("write NAME=HOST:PORT, such as n4=10.0.0.4:8081")?;
        let name = name.parse().map_err(|error| format!("{error}"))?;
        let server = address.parse().map_err(|error| format!("{error}"))?;
        Ok(Self { name, server })
    }
}

/// The name that `members add` suggests for a new node's copy of the secret.
const SECRET_COPY: &str = "secret";
/// The smallest cluster that survives the loss of a node.
const FAULT_TOLERANT_SIZE: usize = 3;
/// Interval between status requests during a membership change.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a status may lack a change that was just made.
const STATUS_AGE_MAX: Duration = Duration::from_secs(2);
/// How long the leader may take to count the voters again after a change.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Slightly longer than the server's timeout for a membership change.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(70);

/// Changes the members.
pub fn run(args: MembersArgs) -> Result<exit::Code> {
    output::reserve_stdout_for_json(args.json);
    let cluster = args.servers.cluster()?;
    cluster.status()?;
    let client = connect(cluster.admin_servers()?, REQUEST_TIMEOUT);
    require_quorum(&client)?;
    let client = client.with_attempt_timeout(REQUEST_TIMEOUT);
    let mut change = MemberChange { cluster, client, timeout: args.timeout, started: clock::now() };
    let mut invitations = Vec::new();
    match &args.action {
        MembersCommand::Invite { names, valid_for, install } => {
            invitations = change.invite(names, *valid_for, *install)?;
            if !args.json {
                print_invitations(&invitations, *valid_for);
                if *install {
                    output::eprint("later commands there may need: export PATH=~/.local/bin:$PATH");
                }
            }
        }
        MembersCommand::Add { node } => change.add(node)?,
        MembersCommand::Remove { node } => change.remove(node)?,
    }
    if args.json {
        let status = change.status()?;
        let members = status.nodes.iter().filter(|node| node.raft_id.is_some());
        let report = MembersReport {
            members: members.clone().map(|node| &node.id).collect(),
            voters: members.filter(|node| node.voter).map(|node| &node.id).collect(),
            can_lose: status.can_lose,
            invitations,
        };
        output::emit_json(args.json, &report)?;
    }
    Ok(exit::OK)
}

fn print_invitations(invitations: &[InvitedNode], validity: Duration) {
    // A terminal wraps long lines, and would not show where one ends.
    let end = if term::columns().is_some() { "\n\n" } else { "\n" };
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

/// A membership change in progress.
struct MemberChange {
    cluster: Cluster,
    client: Client,
    timeout: Duration,
    started: Instant,
}

impl MemberChange {
    /// Prints a progress line with the elapsed time.
    fn log(&self, text: &str) {
        output::print(&output::step(clock::millis(self.started.elapsed()), text));
    }

    fn status(&self) -> Result<ClusterStatus, ClientError> {
        let responses = self.client.statuses(STATUS_TIMEOUT);
        if let Some(best) = health::most_current(responses.iter().flatten()) {
            return Ok(best.clone());
        }
        Err(responses.into_iter().find_map(Result::err).unwrap_or(ClientError::Stopped))
    }

    /// Polls the cluster status until `done` returns true. Fails if `done` fails or the timeout
    /// expires. `goal` is used in the error message.
    fn wait(&self, goal: &str, mut done: impl FnMut(&ClusterStatus) -> Result<bool>) -> Result<()> {
        let deadline = clock::now() + self.timeout;
        loop {
            // Tolerate a temporarily unreachable cluster.
            if let Ok(status) = self.status()
                && done(&status)?
            {
                return Ok(());
            }
            ensure!(clock::now() < deadline, "{goal}: timed out; see stegcluster status");
            if self.client.stop_signal().wait(POLL_INTERVAL) {
                return Err(interrupt::error()).context(goal.to_owned());
            }
        }
    }

    /// Returns the first status that `is_wanted`, or else the last one within `timeout`.
    fn await_status(
        &self,
        timeout: Duration,
        is_wanted: impl Fn(&ClusterStatus) -> bool,
    ) -> Result<ClusterStatus> {
        let deadline = clock::now() + timeout;
        let mut status = self.status()?;
        while !is_wanted(&status)
            && clock::now() < deadline
            && !self.client.stop_signal().wait(POLL_INTERVAL)
        {
            status = self.status().unwrap_or(status);
        }
        Ok(status)
    }

    /// Prints `result`, and how many nodes the cluster can lose after the change.
    fn log_result(&self, result: &str) -> Result<()> {
        let status = self.await_status(SETTLE_TIMEOUT, is_settled)?;
        self.log(&format!("{result}; the cluster can lose {}", status.can_lose));
        Ok(())
    }

    /// Checks that a node on `machine` could reach the cluster, and says what else it needs. `status`
    /// is that of the first server.
    fn prepare_admission(&self, machine: NewMachine, status: &ClusterStatus) -> Result<()> {
        let server = self.client.servers().nth(0);
        let contact = status.own().context("the node's status does not list that node")?;
        if is_loopback(contact) && machine != NewMachine::This {
            let problem = format!(
                "{} listens only on loopback, so no other machine can join it. To change that, {}",
                contact.id,
                Step::ListenOnNetwork(NodeRef::named(&contact.id), contact.http_port)
            );
            if machine == NewMachine::Other {
                bail!(
                    "{problem}. For a node on this machine, give a name, or an address on loopback"
                );
            }
            output::eprint(&format!("{problem}. Then invite again"));
        }
        if status.access == AuthMode::Tokens {
            output::eprint(
                "copy the tokens file to each new machine, and add --tokens FILE to its line",
            );
        }
        if server.has_tls() {
            output::eprint(
                "give each new machine this certificate or one of the same CA, with its key, and \
                 add --tls-dir DIR to its line",
            );
        }
        Ok(())
    }

    fn invite(
        &self,
        names: &[NodeName],
        validity: Duration,
        install: bool,
    ) -> Result<Vec<InvitedNode>> {
        let machine = if names.is_empty() { NewMachine::Other } else { NewMachine::Unknown };
        let server = self.client.servers().nth(0);
        let status = self.client.status(server, STATUS_TIMEOUT)?;
        self.prepare_admission(machine, &status)?;
        let has_tls = server.has_tls();
        let names = if names.is_empty() { self.default_names()? } else { names.to_vec() };
        let valid_ms = u64::try_from(validity.as_millis()).unwrap_or(u64::MAX);
        let program = if install { Some(Program::own()?) } else { None };
        let program_sha256 = program.as_ref().map(|program| program.sha256);
        let mut invitations = Vec::new();
        for node in names.into_iter().unique() {
            let request = InviteRequest { node: node.clone(), valid_ms, program_sha256 };
            let response = self.client.invite(&request)?;
            let invitation = response.invitation.context("the response has no invitation")?;
            let join = response.join.context("the response has no addresses")?;
            let invalid = || format!("{} sent an invalid invitation", response.node);
            let ticket = JoinTicket::parse(&join, &invitation).with_context(invalid)?;
            let command = join_command(&node, &ticket, program.as_ref(), has_tls, &status)
                .with_context(invalid)?;
            let as_service = Step::JoinAsService(
                node.clone(),
                ticket.join_value(),
                ticket.invitation.to_string(),
            );
            invitations.push(InvitedNode { node, command, as_service });
        }
        Ok(invitations)
    }

    /// Returns the names to invite if the user gives none. A member that merely does not respond is
    /// not among them: it may be asleep.
    fn default_names(&self) -> Result<Vec<NodeName>> {
        let lost_data = health::lost_data(&self.cluster.statuses().collect_vec());
        let status = ClusterStatus { lost_data, ..self.status()? };
        let down = status.nodes.iter().filter(|node| node.raft_id.is_some() && !node.responds);
        for name in down.map(|node| &node.id).filter(|name| !status.lost_data.contains(name)) {
            output::eprint(&format!(
                "{name} does not respond. If it has lost its data, do this instead: {}",
                Step::Invite(Some(name.clone()))
            ));
        }
        Ok([status.lost_data.clone(), free_names(&status)].concat())
    }

    fn add(&self, new: &NewNode) -> Result<()> {
        let name = &new.name;
        let server = &self.client.servers().default_to_https(new.server.clone());
        let mut responses = self.client.statuses(STATUS_TIMEOUT);
        let best = health::most_current(responses.iter().flatten()).cloned();
        let first = responses.swap_remove(0);
        let Some(status) = best else {
            return Err(first.err().unwrap_or(ClientError::Stopped).into());
        };
        if let Some(node) = find_node(&status, name)
            && has_joined(&status, node)
        {
            let is_that_node = |it: ClusterStatus| {
                it.node.as_ref() == Some(name) && it.cluster_uuid == status.cluster_uuid
            };
            let is_there = health::address(node, node.http_port) == server.address()
                || self.client.status(server, STATUS_TIMEOUT).is_ok_and(is_that_node);
            ensure!(is_there, MembersError::IsRunning { name: name.clone() });
            return self.log_result(&describe_member(node));
        }
        let is_here = is_loopback_host(&split_addr(server.address()).0);
        let machine = if is_here { NewMachine::This } else { NewMachine::Other };
        self.prepare_admission(machine, &first?)?;
        let secret = self.secret_place();
        self.submit(MembersAction::Add, name)?;
        let mut last_line = String::new();
        let mut log = |text: String| {
            if text != last_line {
                self.log(&text);
                last_line = text;
            }
        };
        self.wait(&format!("waiting for {name} to become a member"), |status| {
            let own = match self.client.status(server, STATUS_TIMEOUT) {
                Ok(own) => own,
                Err(ClientError::NotSent { .. }) => {
                    log(format!("waiting for {name}; {}", start_advice(new, status, &secret)));
                    return Ok(false);
                }
                Err(error) => {
                    log(format!("waiting for {name}: {error}"));
                    return Ok(false);
                }
            };
            if own.node.as_ref() != Some(name) {
                let other = own.node.as_ref().map_or("a node", NodeName::as_str);
                bail!("{other} responds at {}, not {name}", server.address());
            }
            ensure!(
                own.cluster_uuid.is_none() || own.cluster_uuid == status.cluster_uuid,
                "{name} belongs to another cluster. Make a backup of that cluster. On the machine of \
                 {name}, {}. Then repeat this command",
                Step::SetAside(NodeRef::named(name))
            );
            if own.refused {
                log(format!("waiting for {name}: {}", own.warnings.join("; ")));
                return Ok(false);
            }
            match find_node(status, name) {
                Some(node) if has_joined(status, node) => {
                    self.log_result(&describe_member(node))?;
                    return Ok(true);
                }
                Some(node) if node.voter => log(format!("{name} is becoming a voter")),
                Some(node) if node.role == Role::Learner || node.raft_id.is_some() => {
                    let mut text = format!("{name} is a learner, {} entries behind", node.lag);
                    let down = status.nodes.iter().find(|node| node.voter && !node.healthy);
                    if status.can_lose == 0
                        && let Some(down) = down
                    {
                        text.push_str(&format!("; bring {} back, or remove it", down.id));
                    }
                    log(text);
                }
                Some(_) | None => log(format!("{name} is up, and is discovering the cluster")),
            }
            Ok(false)
        })
    }

    /// Says where a member has the cluster's secret.
    fn secret_place(&self) -> String {
        match self.client.report(self.client.servers().nth(0), STATUS_TIMEOUT) {
            Ok(NodeReport { node: Some(node), secret_file, .. }) if !secret_file.is_empty() => {
                format!("{} on {node}", escape_invisible(&secret_file))
            }
            _ => "the file that `stegcluster backup create` names on a member".to_owned(),
        }
    }

    fn remove(&mut self, name: &NodeName) -> Result<()> {
        let is_known = |status: &ClusterStatus| {
            status.invited.contains(name)
                || find_node(status, name).is_some_and(|node| node.raft_id.is_some())
        };
        let status = self.await_status(STATUS_AGE_MAX, is_known)?;
        ensure!(
            is_known(&status),
            "{name} is not a member, and is not invited; see stegcluster status"
        );
        if status.invited.contains(name) {
            return self.withdraw(name);
        }
        // A removed node exits. If it is the only one that this command trusts, its peers report
        // the result.
        let is_only_source = status.node.as_ref() == Some(name) && self.client.servers().len() == 1;
        if is_only_source {
            self.cluster = self.cluster.refresh(STATUS_TIMEOUT);
            self.cluster.require_all_members()?;
        }
        if status.leader_id.as_ref() == Some(name) {
            self.log(&format!("{name} leads: transferring leadership first"));
            let request = TransferRequest { to: None };
            self.log(&self.client.transfer(&request)?.done);
        }
        self.submit(MembersAction::Remove, name)?;
        if is_only_source {
            self.client = Client::new(
                self.cluster.members(),
                RetryPolicy::default(),
                self.client.stop_signal().clone(),
            );
        }
        self.wait(&format!("waiting for {name} to be removed"), |status| {
            Ok(find_node(status, name).is_none_or(|node| node.raft_id.is_none()))
        })?;
        self.log_result(&format!("{name} is removed"))?;
        self.log(&format!("if {name} still runs, it stops by itself"));
        self.log(&format!(
            "{name} keeps the cluster's secret, and can get a new invitation with it. If you do not \
             trust whoever has its disk, replace the cluster's secret, then all tokens, \
             then run `keys rotate` and `backup create`; see \"Revoke a node\" in SECURITY.md"
        ));
        Ok(())
    }

    fn withdraw(&self, name: &NodeName) -> Result<()> {
        self.submit(MembersAction::Remove, name)?;
        let goal = format!("waiting for the invitation of {name} to end");
        self.wait(&goal, |status| Ok(!status.invited.contains(name)))?;
        self.log(&format!("{name} may no longer join"));
        Ok(())
    }

    fn submit(&self, action: MembersAction, name: &NodeName) -> Result<()> {
        let request = MembersRequest { action, node: name.clone() };
        self.log(&self.client.members(&request)?.done);
        Ok(())
    }
}

/// Returns true if `can_lose` counts every healthy voter. It is lower during a membership change,
/// and until a new voter has exchanged a peer check with all others. It may also rise when a
/// non-voting member takes a free place.
fn is_settled(status: &ClusterStatus) -> bool {
    if status.nodes.iter().any(|node| is_working_member(node) && awaits_vote(status, node)) {
        return false;
    }
    let voters = || status.nodes.iter().filter(|node| node.voter);
    let healthy = voters().filter(|node| node.healthy).count();
    status.quorum && status.can_lose as usize >= healthy.saturating_sub(voters().count() / 2 + 1)
}

fn find_node<'a>(status: &'a ClusterStatus, name: &NodeName) -> Option<&'a NodeStatus> {
    status.nodes.iter().find(|node| node.id == *name)
}

/// Returns true if `node` is a voter or a non-voting member, and works.
fn has_joined(status: &ClusterStatus, node: &NodeStatus) -> bool {
    is_working_member(node) && !awaits_vote(status, node)
}

fn is_working_member(node: &NodeStatus) -> bool {
    node.raft_id.is_some() && node.healthy && node.mode == NodeMode::Normal
}

/// Returns true if `node` does not vote although a place is free. Its mode cannot tell, because
/// the mode and the list of voters come from different nodes, at different times.
fn awaits_vote(status: &ClusterStatus, node: &NodeStatus) -> bool {
    let voters = status.nodes.iter().filter(|node| node.voter).count();
    !node.voter && voters < VOTERS_MAX
}

fn describe_member(node: &NodeStatus) -> String {
    let role = if node.voter { "a voter" } else { "a non-voting member" };
    format!("{} is {role}", node.id)
}

/// Returns the command that starts the new node on its machine.
fn serve_command(new: &NewNode, status: &ClusterStatus) -> String {
    let is_other_member = |node: &&NodeStatus| node.raft_id.is_some() && node.id != new.name;
    let members = status.nodes.iter().filter(is_other_member);
    let entry = |node: &NodeStatus| {
        format!("{}={}/{}", node.id, health::address(node, node.http_port), node.raft_port)
    };
    let mut peers = members.map(entry).collect_vec();
    peers.push(format!("{}={}", new.name, new.server.address()));
    let peers = peers.join(",");
    let mut flags = vec!["--id", new.name.as_str(), "--peers", &peers];
    flags.extend(["--cluster-secret-file", SECRET_COPY]);
    if status.nodes.iter().all(is_loopback) {
        // On one machine, a longer list would count as another cluster.
        flags.extend(["--data-dir", new.name.as_str()]);
    }
    serve_line(&flags, status)
}

/// Says how to start the node `new`. `secret` says where a member has the cluster's secret.
fn start_advice(new: &NewNode, status: &ClusterStatus, secret: &str) -> String {
    let name = &new.name;
    format!(
        "copy the cluster's secret, {secret}, to the machine of {name} as {SECRET_COPY}. Then {}",
        Step::StartAdded(name.clone(), serve_command(new, status))
    )
}

/// What a server has sent for a new node. A command repeats only these parsed values, and nothing
/// else that the server's texts may hold.
struct JoinTicket {
    contacts: Vec<Contact>,
    invitation: Invitation,
}

impl JoinTicket {
    fn parse(join: &str, invitation: &str) -> Result<Self> {
        Ok(Self {
            contacts: parse_contacts(join).ok().context("its addresses are malformed")?,
            invitation: invitation.parse().ok().context("its key is malformed")?,
        })
    }

    /// Returns the value for `--join`.
    fn join_value(&self) -> String {
        join_value(self.contacts.iter().cloned())
    }
}

/// Returns the command with which `node` joins. With a `program`, the command first installs it.
fn join_command(
    node: &NodeName,
    ticket: &JoinTicket,
    program: Option<&Program>,
    has_tls: bool,
    status: &ClusterStatus,
) -> Result<String> {
    let join = ticket.join_value();
    let invitation = ticket.invitation.to_string();
    let listen = find_node(status, node).map(listen_flags).unwrap_or_default();
    let mut flags = vec!["--join", &join, "--id", node.as_str()];
    flags.extend(listen.iter().map(String::as_str));
    flags.extend(["--invitation", &invitation]);
    let serve = serve_line(&flags, status);
    match program {
        Some(program) => {
            Ok(format!("{} {serve}", install_line::prefix(program, &ticket.contacts, has_tls)?))
        }
        None => Ok(serve),
    }
}

/// Returns `stegcluster serve` with `flags` and the cluster's name, as a line for a shell.
fn serve_line(flags: &[&str], status: &ClusterStatus) -> String {
    let name = format!("cluster={}", status.cluster_name);
    let name = if status.cluster_name == CLUSTER_DEFAULT { &[][..] } else { &["--set", &name] };
    ["stegcluster", "serve"].iter().chain(flags).chain(name).map(|word| shell_word(word)).join(" ")
}

/// Returns the flags that give a returning `member` its ports again, unless it had the default
/// ones.
fn listen_flags(member: &NodeStatus) -> Vec<String> {
    let address = |port| match member.ip.parse::<Ipv6Addr>() {
        _ if is_loopback(member) => health::address(member, port),
        Ok(_) => format!("[::]:{port}"),
        Err(_) => format!("0.0.0.0:{port}"),
    };
    let mut flags = Vec::new();
    if member.http_port != PORT_DEFAULT || is_loopback(member) {
        flags.extend(["--listen".to_owned(), address(member.http_port)]);
    }
    if member.http_port.checked_sub(RAFT_PORT_OFFSET) != Some(member.raft_port) {
        flags.extend(["--raft-listen".to_owned(), address(member.raft_port)]);
    }
    flags
}

/// Returns the first of `n1`, `n2` and so on that is neither used nor invited: as many as the
/// cluster lacks to survive a failure. That is at least one, unless a member has lost its data.
fn free_names(status: &ClusterStatus) -> Vec<NodeName> {
    let count_min = if status.lost_data.is_empty() { 1 } else { 0 };
    let count = FAULT_TOLERANT_SIZE.saturating_sub(status.nodes.len()).max(count_min);
    let names = (1_u64..).filter_map(|number| format!("n{number}").parse().ok());
    let is_free =
        |name: &NodeName| find_node(status, name).is_none() && !status.invited.contains(name);
    names.filter(is_free).take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_waits_until_every_healthy_voter_counts() {
        for (healthy, can_lose, expected) in
            [(5, 0, false), (5, 1, false), (5, 2, true), (3, 0, true)]
        {
            let node = |index| {
                let node = NodeStatus::unknown(format!("n{index}").parse().unwrap(), "a:1", "a:2");
                NodeStatus { voter: true, healthy: index < healthy, ..node }
            };
            let nodes = (0..5).map(node).collect();
            let status = ClusterStatus { nodes, quorum: true, can_lose, ..Default::default() };
            assert_eq!(is_settled(&status), expected, "{healthy} healthy, can lose {can_lose}");
        }
    }

    #[test]
    fn start_command_has_the_cluster_name_and_the_brackets_of_ipv6_addresses() {
        let n1 = NodeStatus::unknown("n1".parse().unwrap(), "[::1]:8081", "[::1]:5001");
        let nodes = vec![NodeStatus { raft_id: Some(1), ..n1 }];
        let command = serve_command(
            &"n4=[::1]:8084".parse().unwrap(),
            &ClusterStatus { nodes, cluster_name: "lab 2".into(), ..ClusterStatus::default() },
        );
        let expected = "stegcluster serve --id n4 --peers 'n1=[::1]:8081/5001,n4=[::1]:8084' --cluster-secret-file secret --data-dir n4 --set 'cluster=lab 2'";
        assert_eq!(command, expected);
    }

    #[test]
    fn invitation_from_a_server_is_checked() {
        let status = ClusterStatus { cluster_name: "a'$(x)".into(), ..ClusterStatus::default() };
        let command = |join, key| {
            join_command(
                &"n2".parse().unwrap(),
                &JoinTicket::parse(join, key)?,
                None,
                false,
                &status,
            )
        };
        let key = &"0a".repeat(24);
        let expected = format!(
            r"stegcluster serve --join 10.0.0.1,::1 --id n2 --invitation {key} --set 'cluster=a'\''$(x)'"
        );
        assert_eq!(command("10.0.0.1,::1", key).unwrap(), expected);
        assert!(command("10.0.0.1;reboot", key).is_err());
        assert!(command("10.0.0.1", "key;reboot").is_err());
    }

    #[test]
    fn a_node_without_a_vote_has_joined_only_if_five_others_vote() {
        for (voters, expected) in [(3, false), (4, false), (5, true)] {
            let node = |index: u64| NodeStatus {
                raft_id: Some(index),
                voter: index < voters,
                healthy: true,
                mode: NodeMode::Normal,
                ..NodeStatus::unknown(format!("n{index}").parse().unwrap(), "a:1", "a:2")
            };
            let nodes = (0..=voters).map(node).collect();
            let status = ClusterStatus { nodes, quorum: true, can_lose: 2, ..Default::default() };
            assert_eq!(has_joined(&status, &node(voters)), expected, "{voters} voters");
            assert_eq!(is_settled(&status), expected, "{voters} voters");
        }
    }
}
