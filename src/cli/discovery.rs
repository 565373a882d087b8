//! Finds the cluster for every client command. Begin with [`Seeds::discover`].
//!
//! A seed is an address at which a node may respond. Flags, the configuration or the local node
//! give the seeds. The member list always comes from the cluster, so a seed never counts as a node.

use std::time::Duration;

use anyhow::{bail, ensure};
use itertools::Itertools as _;

use super::health;
use super::local_node::{self, LocalNode};
use crate::api::cluster::{ClusterStatus, NodeStatus};
use crate::auth::Roots;
use crate::host::rt::pause_thread;
use crate::tools::client::{Client, ClientError, Patience, Relay, Server, Servers, Stop, Token};

/// The last resort: the usual ports, for nodes in containers and for systems other than Linux.
const GUESSES: &str = "127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083";
/// The default timeout of one status request.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// After a status request, a node needs this long to notice a silent peer.
const STATUS_DELAY: Duration = Duration::from_millis(700);
/// The advice if there is no cluster.
pub const NOT_FOUND: &str = "no node runs on this host; start one with `stegcluster serve`, or \
                             name your cluster with --servers or STEGCLUSTER_CONFIG";

/// Where to look for the cluster, and with which credentials.
#[derive(Debug, Clone)]
pub struct Seeds {
    /// The addresses from flags or configuration. If there are any, no other seeds are used.
    pub configured: Option<Servers>,
    pub token: Option<Token>,
    pub roots: Option<Roots>,
}

/// The result of a search for the cluster.
#[derive(Clone)]
pub struct Cluster {
    /// The nodes on this host, if the search has listed them.
    local_nodes: Option<Vec<LocalNode>>,
    seeds: Servers,
    /// True if no seeds are configured and no node runs on this host.
    is_guess: bool,
    /// One entry for each node that responded. The seeds come first.
    pub nodes: Vec<(Server, ClusterStatus)>,
    /// The members and seeds that sent no status.
    pub failures: Vec<(Server, ClientError)>,
}

impl Seeds {
    /// Asks the seeds for the members, and then asks the members. Each of these requests may take
    /// `timeout`.
    pub fn discover(&self, timeout: Duration) -> Cluster {
        if let Some(configured) = &self.configured {
            return Cluster::ask(self.with_credentials(configured.clone()), timeout, |_| true);
        }
        let local = self.through_running_nodes(timeout);
        if let Some(local) = local.as_ref().filter(|local| local.responds()) {
            return local.clone();
        }
        match (self.through_peers(timeout), local) {
            (Some(peers), _) if peers.responds() => peers,
            (_, Some(local)) => local,
            (peers, None) => {
                let guess = self.guess(timeout);
                peers.filter(|_| guess.is_absent()).unwrap_or(guess)
            }
        }
    }

    /// Returns the configured seeds, or else the usual local ports, without asking anybody.
    pub fn unverified(&self) -> Servers {
        let guesses = || GUESSES.parse().expect("the guesses are valid addresses");
        self.with_credentials(self.configured.clone().unwrap_or_else(guesses))
    }

    fn with_credentials(&self, servers: Servers) -> Servers {
        let servers = servers.with_token(self.token.clone());
        match &self.roots {
            Some(roots) => servers.trusting(roots.clone()),
            None => servers,
        }
    }

    /// Returns `addresses` as seeds, with the scheme and the CA of `node`.
    pub fn of_node<'a>(
        &self,
        node: &LocalNode,
        addresses: impl Iterator<Item = &'a String>,
    ) -> Option<Servers> {
        let scheme = if node.ca.is_some() || self.roots.is_some() { "https" } else { "http" };
        let parse = |address| format!("{scheme}://{address}").parse().ok();
        let mut servers = Servers::new(addresses.filter_map(parse)).ok()?;
        // If this user cannot read the CA, the first request fails and asks for --ca.
        if let Some(Ok(roots)) = node.ca.as_deref().filter(|ca| ca.is_file()).map(Roots::read) {
            servers = servers.trusting(roots);
        }
        Some(self.with_credentials(servers))
    }

    /// Prefers this user's nodes to those of other users, and cluster members to single nodes.
    fn through_running_nodes(&self, timeout: Duration) -> Option<Cluster> {
        let all = local_node::running();
        let rank = |node: &LocalNode| (node.is_trusted, node.is_trusted && !node.peers.is_empty());
        let nodes = all.iter().max_set_by_key(|node| rank(node));
        let seeds = self.of_node(nodes.first()?, nodes.iter().map(|node| &node.address))?;
        Some(Cluster { local_nodes: Some(all), ..Cluster::ask(seeds, timeout, |_| true) })
    }

    /// Asks the peers of a local node that is down. They count only if they still list that node.
    fn through_peers(&self, timeout: Duration) -> Option<Cluster> {
        let node = local_node::remembered()?;
        let seeds = self.of_node(&node, node.peers.iter())?;
        let cluster = Cluster::ask(seeds, timeout, |status| lists(status, &node));
        // While the node's data exist, silent peers mean an outage.
        (cluster.responds() || node.data_dir.exists()).then_some(cluster)
    }

    /// Tries the usual ports. The first node that responds decides which cluster is meant.
    fn guess(&self, timeout: Duration) -> Cluster {
        let mut first = None;
        let mut cluster = Cluster::ask(self.unverified(), timeout, |status| {
            *first.get_or_insert(status.cluster_uuid) == status.cluster_uuid
        });
        let members: Vec<Server> = cluster.unreached().filter_map(|n| cluster.address(n)).collect();
        let is_empty = cluster.nodes.is_empty();
        // Other programs use these ports too. Only our own errors have a code.
        cluster.failures.retain(|(server, error)| match error {
            ClientError::Refused { code: Some(_), .. } | ClientError::Untrusted { .. }
                if is_empty =>
            {
                true
            }
            _ => members.contains(server),
        });
        Cluster { is_guess: true, ..cluster }
    }
}

/// Returns true if the member list of `status` has the address of `local`.
fn lists(status: &ClusterStatus, local: &LocalNode) -> bool {
    status.nodes.iter().any(|node| health::address(node, node.http_port) == local.advertise)
}

/// Asks all `servers` for their status at the same time.
fn statuses(servers: Option<Servers>, timeout: Duration) -> Vec<(Server, health::Asked)> {
    let Some(servers) = servers else { return Vec::new() };
    let patience = Patience { connect_max: timeout / 2, ..Patience::default() };
    let client = Client::new(servers, patience, Stop::new());
    client.servers().iter().cloned().zip(client.statuses(timeout)).collect()
}

impl Cluster {
    /// Asks `seeds`, ignores the responses that are not `wanted`, and then asks the other members.
    fn ask(
        seeds: Servers,
        timeout: Duration,
        mut wanted: impl FnMut(&ClusterStatus) -> bool,
    ) -> Self {
        let responses = statuses(Some(seeds.clone()), timeout);
        let (nodes, failures) = (Vec::new(), Vec::new());
        let mut cluster = Self { local_nodes: None, seeds, is_guess: false, nodes, failures };
        for (server, response) in responses {
            if response.as_ref().ok().is_none_or(&mut wanted) {
                cluster.add(server, response);
            }
        }
        let others = cluster.unreached().filter_map(|node| cluster.address(node));
        let others = cluster.seeds.with_list(others.filter(|server| !cluster.asked(server)));
        for (server, mut response) in statuses(others, timeout) {
            // Behind a port mapping, a member's address may lead to an unrelated node.
            if response.as_ref().is_ok_and(|status| !cluster.includes(status)) {
                let cause = "a node of another cluster responds at this address".to_owned();
                response = Err(ClientError::Untrusted { server: server.to_string(), cause });
            }
            cluster.add(server, response);
        }
        cluster
    }

    fn add(&mut self, server: Server, response: health::Asked) {
        match response {
            Ok(status) if self.statuses().any(|known| is_same_node(known, &status)) => {}
            Ok(status) => self.nodes.push((server, status)),
            Err(error) => self.failures.push((server, error)),
        }
    }

    /// Asks again, beginning with the nodes that responded.
    pub fn refresh(&self, timeout: Duration) -> Self {
        Self::ask(self.servers(), timeout, |_| true)
    }

    /// Asks again if the cluster's view of a member differs from ours. The member has just failed
    /// or returned, or only some hosts can reach it.
    pub fn settled(self, timeout: Duration) -> Self {
        let mut members = self.best().into_iter().flat_map(|best| &best.nodes);
        if members.all(|node| node.responds != self.unreached().any(|it| it.id == node.id)) {
            return self;
        }
        pause_thread(STATUS_DELAY);
        Self::ask(self.all_servers(), timeout, |status| {
            self.includes(status) || self.statuses().any(|known| is_same_node(known, status))
        })
    }

    pub fn statuses(&self) -> impl Iterator<Item = &ClusterStatus> {
        self.nodes.iter().map(|(_, status)| status)
    }

    /// Returns the status of the best informed node.
    pub fn best(&self) -> Option<&ClusterStatus> {
        health::judge_seen(&self.statuses().collect::<Vec<_>>()).map(|(_, best)| best)
    }

    /// Returns true if the node that sent `status` belongs to this cluster, or wants to join it.
    fn includes(&self, status: &ClusterStatus) -> bool {
        self.best().is_some_and(|best| match (best.cluster_uuid, status.cluster_uuid) {
            (Some(ours), Some(theirs)) => ours == theirs,
            _ => {
                let place = |node: &NodeStatus| (node.id.clone(), node.ip.clone(), node.http_port);
                let knows = |a: &ClusterStatus, b: &ClusterStatus| {
                    a.nodes.iter().any(|node| Some(place(node)) == b.own().map(place))
                };
                knows(best, status) && knows(status, best)
            }
        })
    }

    /// Returns the members that did not respond.
    pub fn unreached(&self) -> impl Iterator<Item = &NodeStatus> {
        let members = self.best().into_iter().flat_map(|best| &best.nodes);
        members.filter(|node| self.statuses().all(|status| status.node.as_ref() != Some(&node.id)))
    }

    /// Returns a member's own address.
    fn address(&self, node: &NodeStatus) -> Option<Server> {
        self.server_at(&health::address(node, node.http_port))
    }

    /// Uses the scheme of the seed, so that a token that was meant for TLS is never sent without.
    fn server_at(&self, address: &str) -> Option<Server> {
        let (scheme, _) = self.nodes.first()?.0.url().split_once("://")?;
        format!("{scheme}://{address}").parse().ok()
    }

    fn contacted(&self) -> impl Iterator<Item = &Server> {
        let failed = self.failures.iter().map(|(server, _)| server);
        self.nodes.iter().map(|(server, _)| server).chain(failed)
    }

    fn asked(&self, server: &Server) -> bool {
        self.contacted().any(|asked| asked == server)
    }

    /// Returns true if a server sent a status or an HTTP error.
    pub fn responds(&self) -> bool {
        !self.nodes.is_empty() || self.failures.iter().any(|(_, error)| !error.is_unreachable())
    }

    /// Returns true if no cluster is configured or running.
    pub fn is_absent(&self) -> bool {
        self.is_guess && self.contacted().next().is_none()
    }

    /// Returns the nodes that responded. If no server sent a status, returns the seeds: a proxy may
    /// hide the status and still forward other requests.
    pub fn servers(&self) -> Servers {
        let nodes = self.nodes.iter().map(|(server, _)| server.clone());
        self.seeds.with_list(nodes).unwrap_or_else(|| self.all_servers())
    }

    /// Returns the members and seeds, including those that did not respond.
    pub fn all_servers(&self) -> Servers {
        self.seeds.with_list(self.contacted().cloned()).unwrap_or_else(|| self.seeds.clone())
    }

    /// Returns the status of the one cluster that responded.
    ///
    /// # Errors
    /// No node sent a status, or the seeds lead to several clusters.
    pub fn status(&self) -> anyhow::Result<&ClusterStatus> {
        let mut formed = self.nodes.iter().filter(|(_, status)| status.cluster_uuid.is_some());
        if let Some((first, ours)) = formed.next()
            && let Some((second, _)) = formed.find(|(_, it)| it.cluster_uuid != ours.cluster_uuid)
        {
            bail!("{first} and {second} belong to different clusters; choose one with --servers");
        }
        self.best().ok_or_else(|| {
            let errors = self.failures.iter().map(|(_, error)| error);
            match errors.min_by_key(|error| error.is_unreachable()).cloned() {
                Some(error) if error.is_unreachable() => anyhow::Error::from(error)
                    .context("cannot reach the cluster; start its nodes, or check the addresses"),
                Some(error) => error.into(),
                None => {
                    let (server, cause) = ("no cluster found".to_owned(), NOT_FOUND.to_owned());
                    ClientError::NotSent { server, cause }.into()
                }
            }
        })
    }

    /// Returns the nodes that run on this host, of any cluster.
    pub fn local_nodes(&self) -> Vec<LocalNode> {
        self.local_nodes.clone().unwrap_or_else(local_node::running)
    }

    /// Returns the members on this host that accept this user's admin requests.
    pub fn relays(&self) -> Vec<Relay> {
        let candidate = |node: LocalNode| {
            let token: Token = node.admin_token.as_ref()?.parse().ok()?;
            let local = self.server_at(&node.address)?;
            if node.is_trusted || self.asked(&local) {
                return Some((local, token));
            }
            // Any user can announce a node. Believe only an address that the cluster confirms.
            lists(self.best()?, &node).then_some((self.server_at(&node.advertise)?, token))
        };
        let candidates: Vec<_> = self.local_nodes().into_iter().filter_map(candidate).collect();
        let servers = self.seeds.with_list(candidates.iter().map(|(server, _)| server.clone()));
        // Wait longer than usual: without a relay, the admin request is refused.
        let mut responses = statuses(servers.map(|it| it.with_token(None)), STATUS_TIMEOUT * 3);
        responses.sort_by_key(|(_, status)| !status.as_ref().is_ok_and(|status| status.quorum));
        let relay = |(server, status): (Server, health::Asked)| {
            let node = status.ok().filter(|status| self.includes(status))?.node?;
            let (_, token) = candidates.iter().find(|(known, _)| *known == server)?;
            Some(Relay { node, server, token: token.clone() })
        };
        responses.into_iter().filter_map(relay).collect()
    }

    /// Returns the healthy voters, for a command that makes the leader fail and watches the others.
    ///
    /// # Errors
    /// The cluster would lose its quorum and `force` is false, or this host cannot reach a voter.
    pub fn fault_targets(&self, force: bool) -> anyhow::Result<Servers> {
        let status = self.status()?;
        let voters = status.nodes.iter().filter(|node| node.voter);
        let (healthy, unhealthy): (Vec<_>, Vec<_>) = voters.partition(|node| node.healthy);
        if status.can_lose == 0 && !force {
            let names: Vec<&str> = unhealthy.iter().map(|node| node.id.as_str()).collect();
            let advice = match names.is_empty() {
                true if healthy.len() > 2 => "repair what `stegcluster status` names".to_owned(),
                true => "add nodes".to_owned(),
                false => format!("bring back {}", names.join(", ")),
            };
            bail!("the cluster would lose its quorum without its leader; {advice}, or use --force");
        }
        // Prefer a node's own address, because a seed may be a load balancer.
        let own = self.seeds.with_list(healthy.iter().filter_map(|node| self.address(node)));
        let own = statuses(own, STATUS_TIMEOUT);
        let cause = own.iter().find_map(|(_, status)| status.as_ref().err());
        let cause = cause.map(|error| format!(" ({error})")).unwrap_or_default();
        let own = own.iter().filter_map(|(server, status)| Some((server, status.as_ref().ok()?)));
        let all = own.chain(self.nodes.iter().map(|(server, status)| (server, status)));
        let mut servers = Vec::new();
        for node in healthy {
            let is_node =
                |it: &ClusterStatus| it.node.as_ref() == Some(&node.id) && self.includes(it);
            let server = all.clone().find(|(_, status)| is_node(status));
            ensure!(
                server.is_some(),
                "this command must watch every node, and cannot reach {} at {}{cause}; run it on \
                 a host that can",
                node.id,
                health::address(node, node.http_port)
            );
            servers.extend(server.map(|(server, _)| server.clone()));
        }
        let servers = self.seeds.with_list(servers).unwrap_or_else(|| self.servers());
        Ok(servers.with_relays(self.relays()))
    }
}

fn is_same_node(a: &ClusterStatus, b: &ClusterStatus) -> bool {
    (&a.node, a.cluster_uuid) == (&b.node, b.cluster_uuid)
}
