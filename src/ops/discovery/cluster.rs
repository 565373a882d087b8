//! Asks the seeds and then the other members for their status, and notes who has told each address.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use itertools::Itertools as _;
use stegcluster_api::cluster::{AuthMode, ClusterStatus, NodeStatus};
use stegcluster_api::ident::ClusterUuid;
use stegcluster_config::ledger::LedgerNode;
use stegcluster_config::ledger::choice::{Choice, Reason};
use stegcluster_platform::local_node::{self, LocalNode};
use stegcluster_platform::net::dns;
use stegcluster_platform::rt::sleep_blocking;

use super::error::DiscoveryError;
use super::fetch::{STATUS_DELAY, STATUS_TIMEOUT, fetch_from_seeds, fetch_statuses};
use crate::client::{ClientError, Provenance, Server, Servers};
use crate::health::{self, StatusResult};
use crate::own_node::OwnNode;

/// A discovered cluster, with the status or error of each server.
#[derive(Clone)]
pub struct Cluster {
    /// The seeds, with the credentials.
    pub(crate) seeds: Servers,
    pub(crate) origin: SeedOrigin,
    /// Which ledger the command has chosen, and why.
    pub choice: Arc<Choice>,
    /// See [`Cluster::local_nodes`].
    pub(super) local_nodes: OnceLock<Vec<LocalNode>>,
    /// One entry for each node that responded. The seeds come first.
    pub nodes: Vec<(Server, ClusterStatus)>,
    /// The members and seeds that sent no status.
    pub failures: Vec<(Server, ClientError)>,
}

/// Where the seeds of a [`Cluster`] come from.
#[derive(Clone)]
pub(crate) enum SeedOrigin {
    /// The user has named them, by a flag or in a config file.
    Named,
    /// A node on this host has told them, or has saved them.
    LocalNode,
    /// The only seed is the user's own node. It is down, and its saved peers have no TLS.
    StoppedNode(Box<LedgerNode>),
    /// The chosen ledger has no node that could be asked.
    Stopped,
    DefaultPorts,
}

/// Returns true if `status` is of `cluster`, and its member list has the address `advertise`.
pub(crate) fn has_member(
    status: &ClusterStatus,
    cluster: Option<ClusterUuid>,
    advertise: &str,
) -> bool {
    cluster.zip(status.cluster_uuid).is_none_or(|(ours, theirs)| ours == theirs)
        && status.nodes.iter().any(|node| health::address(node, node.http_port) == advertise)
}

impl Cluster {
    pub(super) fn new(seeds: Servers, origin: SeedOrigin) -> Self {
        Self {
            seeds,
            origin,
            choice: Arc::default(),
            local_nodes: OnceLock::new(),
            nodes: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Queries the `seeds`, filters their responses with `accept`, then queries the remaining
    /// members. Seeds that name no cluster keep the id of the one that responds.
    pub(super) fn query(
        seeds: Servers,
        origin: SeedOrigin,
        timeout: Duration,
        mut accept: impl FnMut(&ClusterStatus) -> bool,
    ) -> Self {
        let (seeds, responses) = fetch_from_seeds(seeds, timeout);
        let mut cluster = Self::new(seeds, origin);
        let id_in = |response: &StatusResult| response.as_ref().ok()?.cluster_uuid;
        let meant = cluster.seeds.cluster;
        // If the seeds disagree, `Self::status` fails, and the diagnosis needs the status of each.
        let is_absent = meant.is_some() && responses.iter().all(|(_, it)| id_in(it) != meant);
        for (server, mut response) in responses {
            if is_absent && id_in(&response).is_some() {
                response = Err(ClientError::OtherCluster { server: server.to_string() });
            }
            if response.as_ref().ok().is_none_or(&mut accept) {
                cluster.add(server, response);
            }
        }
        let others = cluster.unreachable().filter_map(|node| {
            let server = cluster.address(node)?;
            // Any device may have the address of a member that has left.
            let is_useful = server.is_trusted() || (node.responds && !cluster.has_tokens());
            if is_useful && !cluster.contacted().contains(&server) { Some(server) } else { None }
        });
        for (server, mut response) in fetch_statuses(cluster.seeds.with_list(others), timeout) {
            // Behind a port mapping, a member's address may lead to an unrelated node.
            if response.as_ref().is_ok_and(|status| !cluster.includes(status)) {
                response = Err(ClientError::OtherCluster { server: server.to_string() });
            }
            // A member speaks only for itself.
            let is_asked = |status: &ClusterStatus| {
                let member = cluster.unreachable().find(|it| status.node.as_ref() == Some(&it.id));
                member.and_then(|it| cluster.address(it)).as_ref() == Some(&server)
            };
            if server.is_trusted() || response.as_ref().ok().is_none_or(is_asked) {
                cluster.add(server, response);
            }
        }
        let met = cluster.statuses().flat_map(|status| status.cluster_uuid).all_equal_value().ok();
        cluster.seeds.cluster = cluster.seeds.cluster.or(met);
        cluster
    }

    fn add(&mut self, server: Server, response: StatusResult) {
        match response {
            Ok(status) if self.statuses().any(|known| is_same_node(known, &status)) => {}
            Ok(status) => self.nodes.push((server, status)),
            Err(error) => self.failures.push((server, error)),
        }
    }

    /// Repeats discovery, with the sources that responded as seeds.
    pub fn refresh(&self, timeout: Duration) -> Self {
        self.query_again(self.responders(), timeout)
    }

    /// Repeats discovery with the sources among `servers` and the members.
    fn query_again<'a>(
        &self,
        servers: impl Iterator<Item = &'a Server>,
        timeout: Duration,
    ) -> Self {
        // A named member stays trusted, even if it has just been down.
        let members = self.unreachable().filter_map(|node| self.address(node));
        let sources = servers.cloned().chain(members).filter(|it| self.is_source(it));
        let seeds = self.seeds.with_list(sources).unwrap_or(self.seeds.clone());
        let cluster = Self::query(seeds, self.origin.clone(), timeout, |status| {
            self.includes(status) || self.statuses().any(|known| is_same_node(known, status))
        });
        Self { choice: Arc::clone(&self.choice), ..cluster }
    }

    /// Returns the other members that the user's node has last known. Any device may have their
    /// addresses now.
    pub(crate) fn remembered_peers(&self) -> Option<Servers> {
        let peers: Vec<Server> = match &self.origin {
            SeedOrigin::StoppedNode(node) => node.peers.iter().flat_map(|it| it.parse()).collect(),
            _ => self.best()?.nodes.iter().filter_map(|node| self.address(node)).collect(),
        };
        let peers = peers.into_iter().filter(|it| !self.seeds.iter().contains(it));
        Some(self.seeds.with_list(peers)?.told_by(Provenance::Stranger))
    }

    /// Returns true if one of [`Self::remembered_peers`] claims with `status` to be of this cluster.
    pub(crate) fn remembers(&self, status: &ClusterStatus) -> bool {
        match &self.origin {
            SeedOrigin::StoppedNode(node) => {
                has_member(status, self.choice.ledger.cluster, &node.advertise)
            }
            _ => self.includes(status),
        }
    }

    /// Finds this cluster without the user's own node. The result is for test data only. Returns
    /// `None` if no other member responds.
    pub fn via_remembered_peers(&self) -> Option<Self> {
        let peers = self.remembered_peers()?.with_token(None);
        let found =
            Self::query(peers, self.origin.clone(), STATUS_TIMEOUT, |it| self.remembers(it));
        found.best()?;
        Some(Self { choice: Arc::clone(&self.choice), ..found })
    }

    /// Returns true if `server` may say who the members are, who leads, and whether there is a
    /// quorum.
    pub fn is_source(&self, server: &Server) -> bool {
        server.is_trusted() || self.seeds.iter().contains(server)
    }

    pub(super) fn has_tokens(&self) -> bool {
        self.best().is_some_and(|best| best.access == AuthMode::Tokens)
    }

    /// Returns true if `member` was not asked, because it needs the token, and must not get it.
    pub fn lacks_token_for(&self, member: &NodeStatus) -> bool {
        self.has_tokens()
            && member.responds
            && self.unreachable().any(|it| it.id == member.id)
            && self.address(member).is_some_and(|it| !it.is_trusted())
    }

    /// Waits and refreshes if this host and the cluster disagree on which members are reachable.
    /// That happens just after a member fails or restarts, and during a partial partition.
    pub fn settled(self, timeout: Duration) -> Self {
        let members = self.best().into_iter().flat_map(|best| &best.nodes);
        let mut asked = members.filter(|node| !self.lacks_token_for(node));
        if asked.all(|node| node.responds != self.unreachable().any(|it| it.id == node.id)) {
            return self;
        }
        sleep_blocking(STATUS_DELAY);
        self.query_again(self.contacted(), timeout)
    }

    /// Returns the status of each node that responded.
    pub fn statuses(&self) -> impl Iterator<Item = &ClusterStatus> {
        self.nodes.iter().map(|(_, status)| status)
    }

    /// Returns the most authoritative status of a source.
    pub fn best(&self) -> Option<&ClusterStatus> {
        let sources = self.nodes.iter().filter(|(server, _)| self.is_source(server));
        health::most_current(sources.map(|(_, status)| status))
    }

    /// Returns the cluster's id, unless it has not formed or no node has sent a status.
    pub fn uuid(&self) -> Option<ClusterUuid> {
        self.best()?.cluster_uuid
    }

    /// Returns true if the node that sent `status` belongs to this cluster, or wants to join it.
    pub(crate) fn includes(&self, status: &ClusterStatus) -> bool {
        let endpoint = |node: &NodeStatus| (node.id.clone(), node.ip.clone(), node.http_port);
        let knows = |a: &ClusterStatus, b: &ClusterStatus| {
            a.nodes.iter().any(|node| Some(endpoint(node)) == b.own().map(endpoint))
        };
        let names = |it: &ClusterStatus| it.nodes.iter().map(|node| node.id.clone()).sorted();
        self.best().is_some_and(|best| match (best.cluster_uuid, status.cluster_uuid) {
            (Some(ours), Some(theirs)) => ours == theirs,
            // A mistyped address in one list may be the reason why no cluster has formed.
            (None, None) if names(best).eq(names(status)) => {
                knows(best, status) || knows(status, best)
            }
            _ => knows(best, status) && knows(status, best),
        })
    }

    /// Returns the members that did not respond.
    pub fn unreachable(&self) -> impl Iterator<Item = &NodeStatus> {
        let members = self.best().into_iter().flat_map(|best| &best.nodes);
        members.filter(|node| self.statuses().all(|status| status.node.as_ref() != Some(&node.id)))
    }

    /// Returns a member's advertised client address.
    pub(crate) fn address(&self, node: &NodeStatus) -> Option<Server> {
        self.server_at(&health::address(node, node.http_port))
    }

    /// Returns the server at `address`, with the scheme of the first node that responded.
    pub(super) fn server_at(&self, address: &str) -> Option<Server> {
        let first = self.responders().next()?;
        let (scheme, _) = first.url().split_once("://")?;
        let url = format!("{scheme}://{address}");
        if let Some(known) = self.contacted().find(|known| known.url() == url) {
            return Some(known.clone());
        }
        let server: Server = url.parse().ok()?;
        if first.provenance() == Provenance::Stranger {
            return Some(server.told_by(Provenance::Stranger));
        }
        let is_own = |node: &&LocalNode| {
            node.is_trusted && (node.address == address || node.advertise == address)
        };
        let own =
            if server.is_on_this_machine() { self.local_nodes().iter().find(is_own) } else { None };
        Some(server.told_by(own.map_or(Provenance::Hearsay, Provenance::of_own)))
    }

    /// Returns the node of this user that `server` stands for. The result has the address at which
    /// that node listens, because a name such as `localhost` may also lead to the socket of another
    /// user.
    pub fn own_node_at(&self, server: &Server) -> Option<Server> {
        let resolved = dns::cached(server.address()).iter().map(ToString::to_string).collect_vec();
        let is_server =
            |address: &String| address == server.address() || resolved.contains(address);
        let mut own_nodes = self.local_nodes().iter().filter(|node| node.is_trusted);
        let node = own_nodes.find(|node| is_server(&node.address) || is_server(&node.advertise))?;
        self.server_at(&node.address).filter(Server::is_on_this_machine)
    }

    pub(crate) fn responders(&self) -> impl Iterator<Item = &Server> {
        self.nodes.iter().map(|(server, _)| server)
    }

    pub(crate) fn contacted(&self) -> impl Iterator<Item = &Server> {
        self.responders().chain(self.failures.iter().map(|(server, _)| server))
    }

    /// Returns true if a server sent a status or an HTTP error.
    pub fn is_reachable(&self) -> bool {
        !self.nodes.is_empty() || self.failures.iter().any(|(_, error)| !error.is_unreachable())
    }

    /// Returns true if no servers are configured, and no node runs.
    pub(crate) fn is_absent(&self) -> bool {
        matches!(self.origin, SeedOrigin::DefaultPorts | SeedOrigin::Stopped)
            && self.contacted().next().is_none()
            && !self.choice.is_running()
    }

    /// Returns true if nothing runs, and the user can mean no cluster that is merely stopped.
    pub fn is_unknown(&self) -> bool {
        let Choice { reason, ledger, .. } = &*self.choice;
        self.is_absent() && *reason != Reason::NamedDir && (!ledger.has_peers() || ledger.is_gone())
    }

    /// Names the ledger for a message: by its directory on this host, or else by its cluster's id.
    pub fn ledger_name(&self) -> String {
        match (self.choice.ledger.nodes.is_empty(), self.uuid()) {
            (true, Some(id)) => format!("the ledger of the cluster {id} at {}", self.seeds),
            (true, None) => format!("the ledger at {}", self.seeds),
            (false, _) => format!("the ledger in {}", self.choice.ledger.dir().display()),
        }
    }

    /// Returns the usable nodes that sent a status, for test data only. If none did, returns the
    /// seeds, because a proxy may block the status route but forward other requests.
    pub fn members(&self) -> Servers {
        let is_seed = |server: &Server| self.seeds.iter().any(|seed| seed == server);
        // A peer without a cluster has no ledger.
        let is_formed = self.best().is_some_and(|best| best.cluster_uuid.is_some());
        let is_usable = |(server, status): &&(Server, ClusterStatus)| {
            is_seed(server) || (is_formed && status.cluster_uuid.is_some())
        };
        let nodes = self.nodes.iter().filter(is_usable).map(|(server, _)| server.clone());
        self.seeds.with_list(nodes).unwrap_or_else(|| self.all_servers())
    }

    /// Returns the status that `server` has sent.
    pub(super) fn status_from(&self, server: &Server) -> Option<&ClusterStatus> {
        self.nodes.iter().find(|(it, _)| it == server).map(|(_, status)| status)
    }

    /// Returns the members and seeds, including those that did not respond.
    pub fn all_servers(&self) -> Servers {
        self.seeds.with_list(self.contacted().cloned()).unwrap_or_else(|| self.seeds.clone())
    }

    /// Returns the most authoritative status, after checking that all nodes are in one cluster.
    pub fn status(&self) -> Result<&ClusterStatus, DiscoveryError> {
        let mut formed = self.nodes.iter().filter(|(_, status)| status.cluster_uuid.is_some());
        if let Some((first, ours)) = formed.next()
            && let Some((second, _)) = formed.find(|(_, it)| it.cluster_uuid != ours.cluster_uuid)
        {
            return Err(DiscoveryError::DifferentClusters {
                first: first.to_string(),
                second: second.to_string(),
            });
        }
        self.best().ok_or_else(|| {
            let is_lost =
                |it: &Server| matches!(it.provenance(), Provenance::OwnNode(_)) && !it.is_trusted();
            if matches!(self.origin, SeedOrigin::StoppedNode(_)) || self.seeds.iter().all(is_lost) {
                return DiscoveryError::OwnNodeDown { advice: OwnNode::of(&self.choice) };
            }
            if self.failures.iter().any(|(_, error)| error.is_access_denied())
                && let Err(not_own) = self.trusted()
            {
                return not_own;
            }
            let errors = self.failures.iter().map(|(_, error)| error);
            match errors.min_by_key(|error| error.is_unreachable()).cloned() {
                Some(error) if error.is_unreachable() => DiscoveryError::Unreachable(error),
                Some(error) => error.into(),
                None => DiscoveryError::NoNode(OwnNode::of(&self.choice)),
            }
        })
    }

    /// Returns the nodes that run on this host, of any cluster.
    pub(crate) fn local_nodes(&self) -> &[LocalNode] {
        self.local_nodes.get_or_init(local_node::running)
    }
}

fn is_same_node(a: &ClusterStatus, b: &ClusterStatus) -> bool {
    (&a.node, a.cluster_uuid) == (&b.node, b.cluster_uuid)
}
