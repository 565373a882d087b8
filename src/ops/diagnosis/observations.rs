//! What `status` has seen of each node, and what follows for a node that others do not reach.

use std::collections::BTreeMap;

use stegcluster_api::cluster::{ClusterStatus, LinkFailure, NodeCondition, NodeStatus};
use stegcluster_api::ident::NodeName;

use crate::client::{ClientError, TransportError};
use crate::health::HealthReport;
use crate::own_node::OwnNode;

/// What the client port of a member did with a request from this host.
#[derive(Debug, Clone, PartialEq)]
pub enum ClientPort {
    /// A node responds: with the status of that member, or with an error, such as a missing token.
    /// Any device may have sent that status, so its texts are removed.
    Responds(Option<Box<ClusterStatus>>),
    /// A node of another cluster responds. Any device may claim that.
    OtherCluster,
    /// Another node or program responds.
    Foreign,
    /// The connection is refused.
    Refuses,
    /// The kernel accepts the connection, but the process does not respond.
    Hangs,
    /// Nothing comes back.
    Silent,
}

impl ClientPort {
    /// Returns what `error` shows about the port.
    pub(crate) fn after(error: &ClientError) -> Self {
        match error {
            ClientError::Rejected { code: Some(_), .. } => Self::Responds(None),
            ClientError::NotSent { cause: TransportError::Refused, .. } => Self::Refuses,
            ClientError::NoResponse { cause: TransportError::ResponseTimeout, .. } => Self::Hangs,
            ClientError::NotSent { .. } | ClientError::NoResponse { .. } => Self::Silent,
            ClientError::OtherCluster { .. } => Self::OtherCluster,
            _ => Self::Foreign,
        }
    }
}

/// Why no other node reaches a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// It runs, and has an injected fault.
    Isolated,
    /// It runs, but requests to its Raft port do not arrive.
    Blocked,
    /// Something responds at its address, but does not act as this member.
    Foreign,
    /// Its process exists, and does not respond.
    Frozen,
    /// Its machine refuses connections.
    Stopped,
    /// Nothing comes back from its machine, so nobody knows whether it runs.
    Silent,
}

/// Why no trusted node has sent a status.
#[derive(Debug, Clone, PartialEq)]
pub enum NoSource {
    /// The user has named no server, and no node runs on this host.
    NoNode(OwnNode),
    /// The user's own node does not respond.
    OwnNodeDown(OwnNode),
    /// The servers that the user has named do not respond.
    NoResponse {
        /// The error of each server.
        errors: Vec<ClientError>,
        /// The `HOST:PORT` of a node that runs on this host, and was not asked.
        unasked_node: Option<String>,
    },
    /// A node wants a token, or another one. The text is its error.
    AccessDenied(String),
    /// Something responds, but with this error instead of a status.
    Unusable(String),
}

/// A request to a member's Raft port that has failed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct FailedLink<'a> {
    /// The node that has sent the request.
    pub from: &'a NodeName,
    /// What that node says about the member. It has the address that was really tried.
    pub to: &'a NodeStatus,
}

/// Everything that a diagnosis is made from.
#[derive(Debug)]
pub struct Observations {
    /// The cluster's health, and the merged status of its nodes.
    pub report: HealthReport,
    /// `None` if a trusted node has sent a status.
    pub no_source: Option<NoSource>,
    /// The statuses in `report`.
    pub statuses: Vec<ClusterStatus>,
    /// The members that are not in `statuses`, unless they were not asked.
    pub client_ports: BTreeMap<NodeName, ClientPort>,
    /// The error of a server that the user has named, and that is no member.
    pub stray_server: Option<ClientError>,
    /// The value of `--servers` that would let the command send its token to all members.
    pub servers_for_token: Option<String>,
}

impl Observations {
    /// Returns the observations of a command that has only `report`.
    pub fn new(report: HealthReport) -> Self {
        Self {
            report,
            no_source: None,
            statuses: Vec::new(),
            client_ports: BTreeMap::new(),
            stray_server: None,
            servers_for_token: None,
        }
    }

    /// Returns the rows of the table.
    pub(super) fn members(&self) -> &[NodeStatus] {
        self.report.status.as_ref().map_or(&[], |status| &status.nodes)
    }

    /// Returns `statuses`, and those from `client_ports`.
    pub(super) fn all_statuses(&self) -> impl Iterator<Item = &ClusterStatus> {
        let unverified = self.client_ports.values().filter_map(|port| match port {
            ClientPort::Responds(status) => status.as_deref(),
            _ => None,
        });
        self.statuses.iter().chain(unverified)
    }

    /// Returns what the node `name` says about itself.
    pub(super) fn own_row(&self, name: &NodeName) -> Option<&NodeStatus> {
        self.all_statuses().filter_map(ClusterStatus::own).find(|own| own.id == *name)
    }

    /// Returns true if `name` has responded to this host.
    pub(super) fn has_responded(&self, name: &NodeName) -> bool {
        self.own_row(name).is_some()
            || matches!(self.client_ports.get(name), Some(ClientPort::Responds(_)))
    }

    /// Returns true if `member` has responded to this host or to a node, or has sent a request to
    /// one.
    fn runs(&self, member: &NodeStatus) -> bool {
        let mut rows = self.statuses.iter().flat_map(|status| &status.nodes);
        member.responds
            || self.has_responded(&member.id)
            || rows.any(|row| row.id == member.id && (row.responds || row.sends_requests))
    }

    /// Returns what each node says about the other members that run, with the name of that node.
    fn links(&self) -> impl Iterator<Item = (&NodeName, &NodeStatus)> {
        let is_running =
            |row: &NodeStatus| self.members().iter().any(|it| it.id == row.id && self.runs(it));
        let reporters = self.all_statuses().filter_map(|it| Some((it.node.as_ref()?, &it.nodes)));
        reporters
            .flat_map(|(from, rows)| rows.iter().map(move |row| (from, row)))
            .filter(move |(from, row)| **from != row.id && is_running(row))
    }

    /// Returns a link on which a node cannot reach a member that runs.
    pub fn broken_link(&self) -> Option<FailedLink<'_>> {
        let (from, to) = self.links().find(|(_, row)| is_unreached(row))?;
        Some(FailedLink { from, to })
    }

    /// Returns the first failed link to the member `name`.
    pub(super) fn failed_link_to(&self, name: &NodeName) -> Option<FailedLink<'_>> {
        self.all_statuses().find_map(|status| {
            let has_failed = |row: &&NodeStatus| row.id == *name && !row.responds;
            Some(FailedLink {
                from: status.node.as_ref()?,
                to: status.nodes.iter().find(has_failed)?,
            })
        })
    }

    /// Returns true if requests to the Raft port of `name` fail, and none is known to arrive.
    fn is_cut_off(&self, name: &NodeName) -> bool {
        let inbound = || self.links().filter(|(_, row)| row.id == *name);
        if inbound().next().is_some() {
            return inbound().any(|(_, row)| is_unreached(row))
                && !inbound().any(|(_, row)| row.responds);
        }
        // No other node has sent its status. If no link works, this node's firewall may be the
        // cause.
        self.broken_link().is_some()
            && !self.links().any(|(_, row)| row.responds || row.sends_requests)
    }

    /// Returns why no other node reaches `member`. Returns `None` if one does, or if none has
    /// tried.
    pub fn absence(&self, member: &NodeStatus) -> Option<Absence> {
        let is_rejected = member.link_failure == Some(LinkFailure::Rejected);
        if self.runs(member) {
            let own = self.own_row(&member.id);
            let has_fault = own.is_some_and(|own| !own.faults.is_empty());
            let is_stuck =
                own.is_some_and(|own| own.condition == Some(NodeCondition::StuckRuntime));
            return match self.is_cut_off(&member.id) {
                true if has_fault => Some(Absence::Isolated),
                true if is_stuck => Some(Absence::Frozen),
                _ if is_rejected && !member.responds => Some(Absence::Foreign),
                true => Some(Absence::Blocked),
                false => None,
            };
        }
        Some(match (self.client_ports.get(&member.id), member.link_failure) {
            (_, Some(LinkFailure::Rejected)) => Absence::Foreign,
            (Some(ClientPort::Refuses), _) | (_, Some(LinkFailure::Refused)) => Absence::Stopped,
            (Some(ClientPort::Hangs), _) => Absence::Frozen,
            (Some(ClientPort::Foreign | ClientPort::OtherCluster), _) => Absence::Foreign,
            _ => Absence::Silent,
        })
    }
}

/// Returns true if the node that sent `row` got no response from that member's Raft port.
fn is_unreached(row: &NodeStatus) -> bool {
    !row.responds && matches!(row.link_failure, Some(LinkFailure::Refused | LinkFailure::Silent))
}
