//! Runs a membership change step by step, and waits for its result. Begin with [`MemberChange`].

use std::time::Duration;

use itertools::Itertools as _;
use stegcluster_api::admin::{
    AdminResponse, InviteRequest, MembersAction, MembersRequest, TransferRequest, member_runs,
};
use stegcluster_api::cluster::{
    AuthMode, ClusterStatus, NodeMode, NodeReport, NodeStatus, Role, split_addr,
};
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits::VOTERS_MAX;
use stegcluster_api::machine::{is_loopback, is_loopback_host};
use stegcluster_api::record::escape_invisible;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::step::{NodeRef, Step};
use stegcluster_types::Digest;

use crate::client::{Client, ClientError, RetryPolicy, Server};
use crate::discovery::{Cluster, DiscoveryError};
use crate::health;

/// The smallest cluster that survives the loss of a node.
const FAULT_TOLERANT_SIZE: usize = 3;
/// Interval between status requests during a membership change.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a status may lack a change that was just made.
const STATUS_AGE_MAX: Duration = Duration::from_secs(2);
/// How long the leader may take to count the voters again after a change.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

type Result<T> = std::result::Result<T, ChangeError>;

/// Why a membership change has failed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ChangeError {
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    #[error("{goal}: timed out; to see why, run `stegcluster status`")]
    TimedOut { goal: String },
    #[error("{goal}: interrupted")]
    Interrupted { goal: String },
    #[error("the node's status does not list that node")]
    NotListed,
    #[error("{problem}")]
    OnlyLoopback { problem: String },
    #[error("{}", member_runs(name))]
    IsRunning { name: NodeName },
    #[error("{other} responds at {address}, not {name}")]
    OtherNode { other: String, address: String, name: NodeName },
    #[error("{name} belongs to another cluster; see \"Leave a cluster\" in repair.md")]
    OtherCluster { name: NodeName },
    #[error(
        "{name} is not a member, and is not invited; to see the members, run `stegcluster status`"
    )]
    Unknown { name: NodeName },
}

/// What a change tells its user while it runs.
pub enum Progress<'a> {
    /// The change has reached a new state.
    Step {
        /// The time since the change began.
        elapsed: Duration,
        /// The new state.
        text: &'a str,
    },
    /// The user must do something besides the change.
    Advice(&'a str),
}

/// The result of [`MemberChange::invite`].
pub struct Invitations {
    /// Each invited node, and the response with its invitation.
    pub responses: Vec<(NodeName, AdminResponse)>,
    /// The status of the server that was asked.
    pub status: ClusterStatus,
    /// True if that server serves HTTPS.
    pub has_tls: bool,
}

/// A node to add, parsed from `NAME=HOST:PORT`.
#[derive(Debug, Clone)]
pub struct NewNode {
    /// The name under which it joins.
    pub name: NodeName,
    /// Its client address.
    pub server: Server,
}

impl std::str::FromStr for NewNode {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        let (name, address) =
            text.split_once('=').ok_or("write NAME=HOST:PORT, such as n4=10.0.0.4:8081")?;
        let name = name.parse().map_err(|error| format!("{error}"))?;
        let server = address.parse().map_err(|error| format!("{error}"))?;
        Ok(Self { name, server })
    }
}

/// Where a node that is to be admitted will run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NewMachine {
    This,
    Other,
    Unknown,
}

/// A membership change in progress.
pub struct MemberChange {
    cluster: Cluster,
    client: Client,
    timeout: Duration,
    started: Instant,
    on_progress: fn(Progress),
}

impl MemberChange {
    /// Begins a change through `client`. Each wait may take up to `timeout`.
    pub fn new(
        cluster: Cluster,
        client: Client,
        timeout: Duration,
        on_progress: fn(Progress),
    ) -> Self {
        Self { cluster, client, timeout, started: clock::now(), on_progress }
    }

    fn log(&self, text: &str) {
        (self.on_progress)(Progress::Step { elapsed: self.started.elapsed(), text });
    }

    fn advise(&self, text: &str) {
        (self.on_progress)(Progress::Advice(text));
    }

    /// Returns the most current status of the servers.
    pub fn status(&self) -> Result<ClusterStatus> {
        let responses = self.client.statuses(STATUS_TIMEOUT);
        if let Some(best) = health::most_current(responses.iter().flatten()) {
            return Ok(best.clone());
        }
        Err(responses
            .into_iter()
            .find_map(|response| response.err())
            .unwrap_or(ClientError::Stopped)
            .into())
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
            if clock::now() >= deadline {
                return Err(ChangeError::TimedOut { goal: goal.to_owned() });
            }
            if self.client.stop_signal().wait(POLL_INTERVAL) {
                return Err(ChangeError::Interrupted { goal: goal.to_owned() });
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

    /// Reports `result`, and how many nodes the cluster can lose after the change.
    fn log_result(&self, result: &str) -> Result<()> {
        let status = self.await_status(SETTLE_TIMEOUT, is_settled)?;
        self.log(&format!("{result}; the cluster can lose {}", status.can_lose));
        Ok(())
    }

    /// Checks that a node on `machine` could reach the cluster, and says what else it needs. `status`
    /// is that of the first server.
    fn prepare_admission(&self, machine: NewMachine, status: &ClusterStatus) -> Result<()> {
        let server = self.client.servers().nth(0);
        let contact = status.own().ok_or(ChangeError::NotListed)?;
        if is_loopback(contact) && machine != NewMachine::This {
            let problem = format!(
                "{} listens only on loopback, so no other machine can join it; {}",
                contact.id,
                Step::ListenOnNetwork(NodeRef::named(&contact.id), contact.http_port)
            );
            if machine == NewMachine::Other {
                return Err(ChangeError::OnlyLoopback { problem });
            }
            self.advise(&format!("{problem}. Then invite again"));
        }
        if status.access == AuthMode::Tokens {
            self.advise(
                "copy the tokens file to each new machine, and add --tokens FILE to its line",
            );
        }
        if server.has_tls() {
            self.advise(
                "give each new machine this certificate or one of the same CA, with its key, and \
                 add --tls-dir DIR to its line",
            );
        }
        Ok(())
    }

    /// Invites `names`, or the nodes that the cluster lacks if there are none. Whoever has such an
    /// invitation may download the program with the digest `program_sha256`.
    pub fn invite(
        &self,
        names: &[NodeName],
        validity: Duration,
        program_sha256: Option<Digest>,
    ) -> Result<Invitations> {
        let machine = if names.is_empty() { NewMachine::Other } else { NewMachine::Unknown };
        let server = self.client.servers().nth(0);
        let status = self.client.status(server, STATUS_TIMEOUT)?;
        self.prepare_admission(machine, &status)?;
        let names = if names.is_empty() { self.default_names()? } else { names.to_vec() };
        let valid_ms = u64::try_from(validity.as_millis()).unwrap_or(u64::MAX);
        let mut responses = Vec::new();
        for node in names.into_iter().unique() {
            let request = InviteRequest { node: node.clone(), valid_ms, program_sha256 };
            responses.push((node, self.client.invite(&request)?));
        }
        Ok(Invitations { responses, status, has_tls: server.has_tls() })
    }

    /// Returns the names to invite if the user gives none. A member that merely does not respond is
    /// not among them: it may be asleep.
    fn default_names(&self) -> Result<Vec<NodeName>> {
        let lost_data = health::lost_data(&self.cluster.statuses().collect_vec());
        let status = ClusterStatus { lost_data, ..self.status()? };
        let down = status.nodes.iter().filter(|node| node.raft_id.is_some() && !node.responds);
        for name in down.map(|node| &node.id).filter(|name| !status.lost_data.contains(name)) {
            self.advise(&format!(
                "{name} does not respond. If it has lost its data, do this instead: {}",
                Step::Invite(Some(name.clone()))
            ));
        }
        Ok([status.lost_data.clone(), free_names(&status)].concat())
    }

    /// Admits `new`, and waits until it has joined. `start_advice` says how to start it, given the
    /// status and the place of the cluster's secret.
    pub fn add(
        &self,
        new: &NewNode,
        start_advice: fn(&NewNode, &ClusterStatus, &str) -> String,
    ) -> Result<()> {
        let name = &new.name;
        let server = &self.client.servers().default_to_https(new.server.clone());
        // The node at that address may belong to another cluster, which only its status tells.
        let any_cluster = self.client.servers().clone().in_cluster(None);
        let probe =
            Client::new(any_cluster, RetryPolicy::default(), self.client.stop_signal().clone());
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
            if !is_there {
                return Err(ChangeError::IsRunning { name: name.clone() });
            }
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
            let own = match probe.status(server, STATUS_TIMEOUT) {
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
                let address = server.address().to_owned();
                return Err(ChangeError::OtherNode {
                    other: other.to_owned(),
                    address,
                    name: name.clone(),
                });
            }
            if own.cluster_uuid.is_some() && own.cluster_uuid != status.cluster_uuid {
                return Err(ChangeError::OtherCluster { name: name.clone() });
            }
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

    /// Removes the member `name` or withdraws its invitation, and waits until that is done.
    /// Returns [`AdminResponse::lost_references`].
    pub fn remove(&mut self, name: &NodeName) -> Result<Option<u64>> {
        let is_known = |status: &ClusterStatus| {
            status.invited.contains(name)
                || find_node(status, name).is_some_and(|node| node.raft_id.is_some())
        };
        let status = self.await_status(STATUS_AGE_MAX, is_known)?;
        if !is_known(&status) {
            return Err(ChangeError::Unknown { name: name.clone() });
        }
        if status.invited.contains(name) {
            return self.withdraw(name).map(|()| None);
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
        let response = self.submit(MembersAction::Remove, name)?;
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
        Ok(response.lost_references)
    }

    fn withdraw(&self, name: &NodeName) -> Result<()> {
        self.submit(MembersAction::Remove, name)?;
        let goal = format!("waiting for the invitation of {name} to end");
        self.wait(&goal, |status| Ok(!status.invited.contains(name)))?;
        self.log(&format!("{name} may no longer join"));
        Ok(())
    }

    fn submit(&self, action: MembersAction, name: &NodeName) -> Result<AdminResponse> {
        let response = self.client.members(&MembersRequest { action, node: name.clone() })?;
        self.log(&response.done);
        Ok(response)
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

/// Returns the row of `name`.
pub fn find_node<'a>(status: &'a ClusterStatus, name: &NodeName) -> Option<&'a NodeStatus> {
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
