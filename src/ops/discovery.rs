//! Cluster discovery for the client commands. Start at [`SeedServers::discover`].
//!
//! Seed addresses come from flags, the config file or a local node. They are only entry points: the
//! member list comes from the trusted nodes. [`vouches_for`] decides which other members are contacted.

use std::time::Duration;

use itertools::Itertools as _;
use stegcluster_api::cluster::{ClusterStatus, NodeStatus, split_addr};
use stegcluster_api::ident::NodeName;
use stegcluster_platform::auth::RootCerts;
use stegcluster_platform::clock;
use stegcluster_platform::config::start_advice;
use stegcluster_platform::local_node::{self, LocalNode};
use stegcluster_platform::rt::sleep_blocking;

use crate::client::{
    AdminRelay, Client, ClientError, RetryPolicy, SLOW_ROUND_TRIP, Server, Servers,
    SlowRequestHook, StopSignal, Token, TransportError, Trust, vouches_for,
};
use crate::health::{self, Health, HealthReport, StatusResult};
use crate::quorum;

/// The addresses to try if no local node is discovered. Local discovery misses nodes in containers,
/// and works only on Linux.
const FALLBACK_SEEDS: &str = "127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083";
/// The default timeout of one status request.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a node needs to detect an unresponsive peer after a status request.
const STATUS_DELAY: Duration = Duration::from_millis(700);
/// How long to wait for a node that is still starting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);
const STARTUP_POLL: Duration = Duration::from_millis(100);
/// Hardly any round trip exceeds the mean by this many mean deviations (K in RFC 6298).
const RTO_VARIATIONS: f64 = 4.0;

/// Returns the error message if discovery finds no cluster.
fn not_found() -> String {
    format!(
        "no node runs on this host. {}. Or name your cluster with --servers or STEGCLUSTER_CONFIG",
        start_advice()
    )
}

/// The reason why a command cannot use the discovered cluster.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    #[error("{first} and {second} belong to different clusters; choose one with --servers")]
    DifferentClusters { first: String, second: String },
    /// No server responded.
    #[error("cannot reach the cluster; start its nodes, or check the addresses")]
    Unreachable(#[source] ClientError),
    /// The user's own node does not respond, so nobody vouches for the other members.
    #[error(
        "the node on this host does not respond, so nobody can verify the other members. {advice}. Or \
         name a member that you trust, such as --servers {peer}"
    )]
    OwnNodeDown { advice: String, peer: String },
    /// A request failed, or there was no server to ask.
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error(
        "the cluster would lose its quorum without its leader; {advice}, or use --allow-outage"
    )]
    WouldLoseQuorum { advice: String },
    /// The only servers that respond are on other hosts, have no TLS, and were not named by the
    /// user.
    #[error(
        "no node on this host or on a named one can take the secret, and it would cross the network \
         without encryption. To send it anyway, add --servers {server}"
    )]
    WouldExposeSecret { server: String },
    /// This host cannot reach a voter that the cluster considers healthy.
    #[error(
        "this command must watch every node, and cannot reach {node} at {address}{}; run it on a \
         host that can",
        cause.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default()
    )]
    VoterUnreachable { node: NodeName, address: String, cause: Option<Box<ClientError>> },
}

/// The seed addresses and credentials for discovery.
#[derive(Debug, Clone)]
pub struct SeedServers {
    /// Addresses from flags or the config file. If set, these are the only seeds.
    pub configured: Option<Servers>,
    pub token: Option<Token>,
    pub roots: Option<RootCerts>,
    /// Called with a server that requires a token, but did not get ours because another user may
    /// run that server.
    pub on_token_withheld: fn(&Server),
    /// Called with a server whose connection had the token, and crossed a network without TLS.
    pub on_token_exposed: fn(&Server),
}

/// A discovered cluster, with the status or error of each server.
#[derive(Clone)]
pub struct Cluster {
    /// The nodes on this host, cached if discovery has already listed them.
    local_nodes: Option<Vec<LocalNode>>,
    /// The seeds, with the credentials, and with the [`Trust`] of all servers.
    seeds: Servers,
    /// The user's own node, if it is down, and its saved peers have no TLS.
    stopped_node: Option<LocalNode>,
    /// True if no seeds are configured and no node runs on this host.
    is_fallback: bool,
    /// The servers that the user has named, by a flag or in a config file.
    named: Vec<Server>,
    /// One entry for each node that responded. The seeds come first.
    pub nodes: Vec<(Server, ClusterStatus)>,
    /// The members and seeds that sent no status.
    pub failures: Vec<(Server, ClientError)>,
}

impl SeedServers {
    /// Fetches the member list from the seeds, then the status of each member. `timeout` applies to
    /// each request.
    pub fn discover(&self, timeout: Duration) -> Cluster {
        let cluster = match &self.configured {
            Some(configured) => {
                let seeds = self.with_credentials(configured.clone());
                let named = seeds.iter().cloned().collect();
                Cluster { named, ..Cluster::query(seeds, timeout, |_| true) }
            }
            None => self.discover_unconfigured(timeout),
        };
        if cluster.seeds.has_token()
            && let Some((server, _)) = cluster.nodes.iter().find(|(server, _)| server.is_exposed())
        {
            (self.on_token_exposed)(server);
        }
        cluster
    }

    fn discover_unconfigured(&self, timeout: Duration) -> Cluster {
        let local = self.via_local_nodes(timeout);
        if let Some(local) = local.as_ref().filter(|local| local.is_reachable()) {
            return local.clone();
        }
        match (self.via_saved_peers(timeout), local) {
            (Some(peers), _) if peers.is_reachable() => peers,
            (Some(mut peers), Some(local)) if peers.stopped_node.is_some() => {
                peers.failures.extend(local.failures);
                Cluster { local_nodes: local.local_nodes, ..peers }
            }
            (_, Some(local)) => local,
            (peers, None) => {
                let fallback = self.via_fallback(timeout);
                match peers {
                    Some(peers) if fallback.is_absent() => peers,
                    Some(_) | None => fallback,
                }
            }
        }
    }

    /// Like [`Self::discover`], but waits briefly for a node that is starting on this host, and for a
    /// slow link to a configured server.
    ///
    /// # Errors
    /// No server responds, or the seeds belong to different clusters.
    pub fn wait_for_cluster(&self) -> Result<Cluster, DiscoveryError> {
        let started = clock::now();
        let mut cluster = self.discover(STATUS_TIMEOUT);
        while !cluster.is_reachable() && started.elapsed() < STARTUP_TIMEOUT {
            let is_slow = self.configured.is_some()
                && cluster.failures.iter().any(|(_, error)| error.is_timeout());
            if !is_slow && !local_node::is_any_started() {
                break;
            }
            sleep_blocking(STARTUP_POLL);
            cluster = self.discover(STARTUP_TIMEOUT);
        }
        // Tolerate a rejected status request: the command's own requests may still be allowed.
        if !cluster.is_reachable() || !cluster.nodes.is_empty() {
            cluster.status()?;
        }
        Ok(cluster)
    }

    /// Returns the configured seeds or the fallback ports, without contacting them.
    pub fn unverified(&self) -> Servers {
        let fallback = || FALLBACK_SEEDS.parse().expect("the fallback seeds are valid");
        self.with_credentials(self.configured.clone().unwrap_or_else(fallback))
    }

    fn with_credentials(&self, servers: Servers) -> Servers {
        let servers = servers.with_token(self.token.clone());
        match &self.roots {
            Some(roots) => servers.with_roots(roots.clone()),
            None => servers,
        }
    }

    /// Returns `addresses` as seeds, with the scheme and the CA of `node`.
    pub fn for_node<'a>(
        &self,
        node: &LocalNode,
        addresses: impl Iterator<Item = &'a String>,
    ) -> Option<Servers> {
        let scheme = if node.ca.is_some() || self.roots.is_some() { "https" } else { "http" };
        let parse = |address| format!("{scheme}://{address}").parse().ok();
        let mut servers = Servers::new(addresses.filter_map(parse)).ok()?;
        // Ignore an unreadable CA file. The first request then fails and suggests --ca.
        if let Some(Ok(roots)) = node.ca.as_deref().filter(|ca| ca.is_file()).map(RootCerts::read) {
            servers = servers.with_roots(roots);
        }
        Some(self.with_credentials(servers))
    }

    /// Uses the nodes on this host as seeds. Prefers nodes that run as root or as the current user,
    /// then nodes that have peers.
    fn via_local_nodes(&self, timeout: Duration) -> Option<Cluster> {
        let all = local_node::running();
        let rank = |node: &LocalNode| (node.is_trusted, node.is_trusted && !node.peers.is_empty());
        let nodes = all.iter().max_set_by_key(|node| rank(node));
        let seeds = self.for_node(nodes.first()?, nodes.iter().map(|node| &node.address))?;
        let cluster = match nodes.first()?.is_trusted {
            true => Cluster::query(seeds, timeout, |_| true),
            false => self.query_without_token(seeds, timeout, |_| true),
        };
        Some(Cluster { local_nodes: Some(all), ..cluster })
    }

    /// Queries seeds that any local user may control, so they must not get the token.
    fn query_without_token(
        &self,
        seeds: Servers,
        timeout: Duration,
        accept: impl FnMut(&ClusterStatus) -> bool,
    ) -> Cluster {
        let cluster = Cluster::query(seeds.with_token(None), timeout, accept);
        let needs_token = |error: &_| matches!(error, ClientError::Rejected { status: 401, .. });
        if self.token.is_some()
            && let Some((server, _)) = cluster.failures.iter().find(|(_, error)| needs_token(error))
        {
            (self.on_token_withheld)(server);
        }
        cluster
    }

    /// Uses the saved peers of a stopped local node as seeds, if that node is still a member. Without TLS,
    /// nobody vouches for them, so none is contacted.
    fn via_saved_peers(&self, timeout: Duration) -> Option<Cluster> {
        let node = local_node::last_saved()?;
        let seeds = self.for_node(&node, node.peers.iter())?;
        let cluster = if seeds.iter().all(Server::has_tls) {
            Cluster::query(seeds, timeout, |status| has_member(status, &node))
        } else {
            let peers = seeds.iter().cloned().collect_vec();
            Cluster {
                stopped_node: Some(node.clone()),
                failures: peers.iter().map(unverified).collect(),
                ..Cluster::new(seeds.with_trust(Trust { trusted: Vec::new(), peers }))
            }
        };
        // An existing data directory suggests that the cluster is still in use. Return it even if
        // no peer responds, so that the command reports an outage.
        (cluster.is_reachable() || node.data_dir.exists()).then_some(cluster)
    }

    /// Tries the default ports, and selects the cluster of the first node that responds.
    fn via_fallback(&self, timeout: Duration) -> Cluster {
        let mut first = None;
        let mut cluster = self.query_without_token(self.unverified(), timeout, |status| {
            *first.get_or_insert(status.cluster_uuid) == status.cluster_uuid
        });
        let members = cluster.unreachable().filter_map(|node| cluster.address(node)).collect_vec();
        let is_empty = cluster.nodes.is_empty();
        // Unrelated services may use these ports. Keep only the errors from known members, plus API
        // and certificate errors if no node sent a status.
        cluster.failures.retain(|(server, error)| match error {
            ClientError::Rejected { code: Some(_), .. } if is_empty => true,
            ClientError::Untrusted { .. } if is_empty => true,
            _ => members.contains(server),
        });
        Cluster { is_fallback: true, ..cluster }
    }
}

/// Returns true if `status` is of the cluster of `local`, and its member list has the address of `local`.
fn has_member(status: &ClusterStatus, local: &LocalNode) -> bool {
    let clusters = local.membership.as_ref().map(|it| it.cluster).zip(status.cluster_uuid);
    clusters.is_none_or(|(ours, theirs)| ours == theirs)
        && status.nodes.iter().any(|node| health::address(node, node.http_port) == local.advertise)
}

/// Returns the failure of a server for which nobody vouches.
fn unverified(server: &Server) -> (Server, ClientError) {
    let cause = TransportError::Unverified;
    (server.clone(), ClientError::NotSent { server: server.to_string(), cause })
}

/// Fetches the status of all `servers` concurrently.
fn fetch_statuses(servers: Option<Servers>, timeout: Duration) -> Vec<(Server, StatusResult)> {
    let Some(servers) = servers else { return Vec::new() };
    let policy = RetryPolicy { connect_timeout: timeout / 2, ..RetryPolicy::default() };
    let client = Client::new(servers, policy, StopSignal::new());
    client.servers().iter().cloned().zip(client.statuses(timeout)).collect()
}

/// Fetches the status of all `seeds`. Also returns them with timeouts that suit the network.
fn fetch_from_seeds(seeds: Servers, timeout: Duration) -> (Servers, Vec<(Server, StatusResult)>) {
    let fetch = |seeds: Servers| {
        let started = clock::now();
        let responses = fetch_statuses(Some(seeds.clone()), timeout);
        (seeds.with_round_trip(round_trip(&responses, started.elapsed())), responses)
    };
    let (seeds, responses) = fetch(seeds);
    if may_be_slow_link(&responses) {
        fetch(seeds.with_round_trip(SLOW_ROUND_TRIP))
    } else {
        (seeds, responses)
    }
}

/// Returns true if no server responded, and some connection timed out.
fn may_be_slow_link(responses: &[(Server, StatusResult)]) -> bool {
    let errors = responses.iter().filter_map(|(_, response)| response.as_ref().err()).collect_vec();
    errors.len() == responses.len() && errors.iter().any(|error| error.is_connect_timeout())
}

/// Estimates the longest round trip to the nodes, from `responses` that took `elapsed` to fetch.
/// This host often runs a node itself, so the links between the nodes count too.
fn round_trip(responses: &[(Server, StatusResult)], elapsed: Duration) -> Duration {
    let statuses = responses.iter().filter_map(|(_, response)| response.as_ref().ok());
    let peers = statuses.clone().flat_map(|status| &status.nodes).filter(|node| node.responds);
    let between_nodes = peers.filter_map(|node| node.link).filter_map(|link| {
        Duration::try_from_secs_f64((link.srtt_ms + RTO_VARIATIONS * link.rttvar_ms) / 1000.0).ok()
    });
    // One round trip for the connection, and one for the request.
    let own = (statuses.count() == responses.len()).then_some(elapsed / 2);
    between_nodes.chain(own).max().unwrap_or_default()
}

impl Cluster {
    fn new(seeds: Servers) -> Self {
        Self {
            local_nodes: None,
            seeds,
            stopped_node: None,
            is_fallback: false,
            named: Vec::new(),
            nodes: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Queries the trusted `seeds`, filters their responses with `accept`, then queries the remaining
    /// members that may be contacted.
    fn query(
        seeds: Servers,
        timeout: Duration,
        mut accept: impl FnMut(&ClusterStatus) -> bool,
    ) -> Self {
        let (seeds, responses) = fetch_from_seeds(seeds.unchecked(), timeout);
        let mut cluster = Self::new(seeds);
        for (server, response) in responses {
            if response.as_ref().ok().is_none_or(&mut accept) {
                cluster.add(server, response);
            }
        }
        let others = cluster.unreachable().filter_map(|node| cluster.address(node));
        let others = others.filter(|it| !cluster.contacted().contains(it)).collect_vec();
        let trust = cluster.trust_in(&others);
        let (allowed, unvouched): (Vec<_>, Vec<_>) = others.into_iter().partition(|server| {
            trust.trusted.contains(server) || cluster.statuses().any(|it| vouches_for(it, server))
        });
        let responses = fetch_statuses(cluster.seeds.with_list(allowed), timeout);
        cluster.seeds = cluster.seeds.with_trust(trust);
        cluster.failures.extend(unvouched.iter().map(unverified));
        for (server, mut response) in responses {
            // Behind a port mapping, a member's address may lead to an unrelated node.
            if response.as_ref().is_ok_and(|status| !cluster.includes(status)) {
                let cause = "a node of another cluster responds at this address".to_owned();
                response = Err(ClientError::Untrusted { server: server.to_string(), cause });
            }
            cluster.add(server, response);
        }
        cluster
    }

    /// Returns the trust in the seeds that were contacted, and in the `members` that they list.
    fn trust_in(&mut self, members: &[Server]) -> Trust {
        if members.iter().any(|server| !server.has_tls() && !server.is_exposed()) {
            self.local_nodes = Some(local_node::running());
        }
        let own = self.local_nodes.iter().flatten().filter(|node| node.is_trusted);
        let own = own.flat_map(|node| [&node.address, &node.advertise]).collect_vec();
        let is_own = |server: &Server| {
            !server.is_exposed() && own.iter().any(|address| *address == server.address())
        };
        let (trusted, peers): (Vec<_>, Vec<_>) =
            members.iter().cloned().partition(|server| server.has_tls() || is_own(server));
        Trust { trusted: self.contacted().cloned().chain(trusted).collect(), peers }
    }

    fn add(&mut self, server: Server, response: StatusResult) {
        match response {
            Ok(status) if self.statuses().any(|known| is_same_node(known, &status)) => {}
            Ok(status) => self.nodes.push((server, status)),
            Err(error) => self.failures.push((server, error)),
        }
    }

    /// Repeats discovery, using the trusted nodes that responded as seeds.
    pub fn refresh(&self, timeout: Duration) -> Self {
        self.query_again(&self.servers(), timeout, |_| true)
    }

    /// Repeats discovery with the trusted ones of `servers`. A peer never becomes a seed.
    fn query_again(
        &self,
        servers: &Servers,
        timeout: Duration,
        accept: impl FnMut(&ClusterStatus) -> bool,
    ) -> Self {
        match servers.with_list(servers.iter().filter(|it| servers.is_trusted(it)).cloned()) {
            Some(seeds) => Self::query(seeds, timeout, accept),
            None => self.clone(),
        }
    }

    /// Waits and refreshes if this host and the cluster disagree on which members are reachable.
    /// That happens just after a member fails or restarts, and during a partial partition.
    pub fn settled(self, timeout: Duration) -> Self {
        let mut members = self.best().into_iter().flat_map(|best| &best.nodes);
        if members.all(|node| node.responds != self.unreachable().any(|it| it.id == node.id)) {
            return self;
        }
        sleep_blocking(STATUS_DELAY);
        self.query_again(&self.all_servers(), timeout, |status| {
            self.includes(status) || self.statuses().any(|known| is_same_node(known, status))
        })
    }

    /// Returns the status of each node that responded.
    pub fn statuses(&self) -> impl Iterator<Item = &ClusterStatus> {
        self.nodes.iter().map(|(_, status)| status)
    }

    /// Returns the most authoritative status of a trusted node.
    pub fn best(&self) -> Option<&ClusterStatus> {
        let trusted = self.nodes.iter().filter(|(server, _)| self.seeds.is_trusted(server));
        health::most_current(trusted.map(|(_, status)| status))
    }

    /// Returns true if the node that sent `status` belongs to this cluster, or wants to join it.
    fn includes(&self, status: &ClusterStatus) -> bool {
        self.best().is_some_and(|best| match (best.cluster_uuid, status.cluster_uuid) {
            (Some(ours), Some(theirs)) => ours == theirs,
            _ => {
                let endpoint =
                    |node: &NodeStatus| (node.id.clone(), node.ip.clone(), node.http_port);
                let knows = |a: &ClusterStatus, b: &ClusterStatus| {
                    a.nodes.iter().any(|node| Some(endpoint(node)) == b.own().map(endpoint))
                };
                knows(best, status) && knows(status, best)
            }
        })
    }

    /// Returns the members that did not respond.
    pub fn unreachable(&self) -> impl Iterator<Item = &NodeStatus> {
        let members = self.best().into_iter().flat_map(|best| &best.nodes);
        members.filter(|node| self.statuses().all(|status| status.node.as_ref() != Some(&node.id)))
    }

    /// Returns a member's advertised client address.
    fn address(&self, node: &NodeStatus) -> Option<Server> {
        self.server_at(&health::address(node, node.http_port))
    }

    /// Builds the URL for `address` with the scheme of the first node that responded. This avoids
    /// sending a token over plain HTTP if the cluster uses TLS.
    fn server_at(&self, address: &str) -> Option<Server> {
        let (scheme, _) = self.nodes.first()?.0.url().split_once("://")?;
        format!("{scheme}://{address}").parse().ok()
    }

    fn contacted(&self) -> impl Iterator<Item = &Server> {
        let failed = self.failures.iter().map(|(server, _)| server);
        self.nodes.iter().map(|(server, _)| server).chain(failed)
    }

    /// Returns true if a server sent a status or an HTTP error.
    pub fn is_reachable(&self) -> bool {
        !self.nodes.is_empty() || self.failures.iter().any(|(_, error)| !error.is_unreachable())
    }

    /// Returns true if no cluster is configured or running.
    pub fn is_absent(&self) -> bool {
        self.is_fallback && self.contacted().next().is_none()
    }

    /// Returns the usable nodes that sent a status. If none did, returns the seeds, because a proxy may
    /// block the status route but forward other requests.
    pub fn servers(&self) -> Servers {
        let is_seed = |server: &Server| self.seeds.iter().any(|seed| seed == server);
        // Until the trusted nodes have a cluster, no peer has proven itself to them.
        let is_formed = self.best().is_some_and(|best| best.cluster_uuid.is_some());
        // A peer without a cluster has no ledger, and takes this machine for a stranger.
        let is_usable = |(server, status): &&(Server, ClusterStatus)| {
            is_seed(server) || (is_formed && status.cluster_uuid.is_some())
        };
        let nodes = self.nodes.iter().filter(is_usable).map(|(server, _)| server.clone());
        self.seeds.with_list(nodes).unwrap_or_else(|| self.all_servers())
    }

    /// Like [`Self::servers`], but only those with a quorum, if there are any.
    pub fn servers_for_uploads(&self) -> Servers {
        self.prefer_quorum(&self.servers())
    }

    /// Like [`Self::servers_for_uploads`], but only those that may get a passphrase, a secret file
    /// or a key: they have TLS, or run on this host, or on one that the user has named.
    ///
    /// # Errors
    /// There is no such server.
    pub fn servers_for_secrets(&self) -> Result<Servers, DiscoveryError> {
        let all = self.servers();
        let allowed = all.iter().filter(|server| self.is_named_or_private(server));
        match all.with_list(allowed.cloned()) {
            Some(allowed) => Ok(self.prefer_quorum(&allowed)),
            None => {
                Err(DiscoveryError::WouldExposeSecret { server: all.nth(0).address().to_owned() })
            }
        }
    }

    /// Returns the indexes of those `servers` that share the work of a batch, and at least one. No image
    /// crosses the network without TLS only to save time, unless the user has named its receiver.
    pub fn batch_servers(&self, servers: &Servers) -> Vec<usize> {
        let indexes = servers.iter().positions(|it| self.is_named_or_private(it)).collect_vec();
        if indexes.is_empty() { vec![0] } else { indexes }
    }

    /// Returns true if `server` has TLS, or runs on this host, or on one that the user has named.
    fn is_named_or_private(&self, server: &Server) -> bool {
        let host = |server: &Server| split_addr(server.address()).0;
        self.named.iter().any(|named| host(named) == host(server)) || !server.is_exposed()
    }

    /// Drops the servers without a quorum, unless all lack one. A user who names only such servers
    /// means them.
    fn prefer_quorum(&self, servers: &Servers) -> Servers {
        let has_quorum =
            |server: &Server| self.nodes.iter().any(|(it, status)| it == server && status.quorum);
        // A peer's word alone does not take work away from a trusted node.
        let is_confirmed = self.best().is_some_and(|best| best.quorum);
        if is_confirmed && (self.named.is_empty() || self.named.iter().any(has_quorum)) {
            servers.filter(has_quorum)
        } else {
            servers.clone()
        }
    }

    /// Returns the members and seeds, including those that did not respond.
    pub fn all_servers(&self) -> Servers {
        self.seeds.with_list(self.contacted().cloned()).unwrap_or_else(|| self.seeds.clone())
    }

    /// Returns the most authoritative status, after checking that all nodes are in one cluster.
    ///
    /// # Errors
    /// No node sent a status, or the seeds lead to several clusters.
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
            if self.stopped_node.is_some() {
                return DiscoveryError::OwnNodeDown {
                    advice: start_advice(),
                    peer: self.seeds.nth(0).address().to_owned(),
                };
            }
            let errors = self.failures.iter().map(|(_, error)| error);
            match errors.min_by_key(|error| error.is_unreachable()).cloned() {
                Some(error) if error.is_unreachable() => DiscoveryError::Unreachable(error),
                Some(error) => error.into(),
                None => {
                    let server = "no cluster found".to_owned();
                    let cause = TransportError::Other(not_found());
                    ClientError::NotSent { server, cause }.into()
                }
            }
        })
    }

    /// Combines the responses of all servers into one report.
    pub fn health_report(&self) -> HealthReport {
        // The status already says why these members are down.
        let members = self.best().into_iter().flat_map(|best| &best.nodes);
        let down = members.filter(|node| !node.responds && node.last_error.is_some());
        let explained = down.filter_map(|node| self.address(node)).collect_vec();
        let failures = self.failures.iter();
        let failures = failures
            .filter(|(server, error)| !explained.contains(server) && !error.is_unverified());
        let failures = failures.map(|(_, error)| Err(error.clone()));
        let results: Vec<StatusResult> = self.statuses().cloned().map(Ok).chain(failures).collect();
        let mut report = health::assess(self.best(), &results);
        if self.is_absent() {
            report.errors.push(not_found());
        } else if let Err(error) = self.status()
            && (report.health == Health::Conflict || self.stopped_node.is_some())
        {
            report.errors.push(error.to_string());
        }
        report
    }

    /// Asks the peers for their status, although no trusted node responds to vouch for them. They get no
    /// token. Returns `None` if there are no peers.
    pub fn unverified_report(&self, timeout: Duration) -> Option<HealthReport> {
        let peers = self.seeds.with_list(self.seeds.trust.peers.iter().cloned())?;
        let is_ours = |status: &ClusterStatus| match &self.stopped_node {
            Some(node) => has_member(status, node),
            None => self.includes(status),
        };
        let (_, responses) = fetch_from_seeds(peers.unchecked().with_token(None), timeout);
        let results = responses.into_iter().map(|(_, result)| result);
        let results = results.filter(|it| it.as_ref().ok().is_none_or(is_ours));
        Some(health::assess_unverified(results.collect()))
    }

    /// Returns the nodes that run on this host, of any cluster.
    pub fn local_nodes(&self) -> Vec<LocalNode> {
        self.local_nodes.clone().unwrap_or_else(local_node::running)
    }

    /// Returns the members on this host that accept this user's admin requests.
    pub fn relays(&self) -> Vec<AdminRelay> {
        let candidate = |node: LocalNode| {
            let token: Token = node.admin_token.as_ref()?.parse().ok()?;
            let local = self.server_at(&node.address)?;
            if node.is_trusted || self.contacted().contains(&local) {
                return Some((local, token));
            }
            // Any local user can pose as a node. Use the address only if it is in the member list.
            has_member(self.best()?, &node).then_some((self.server_at(&node.advertise)?, token))
        };
        let candidates: Vec<_> = self.local_nodes().into_iter().filter_map(candidate).collect();
        let servers = self.seeds.with_list(candidates.iter().map(|(server, _)| server.clone()));
        // Allow extra time: without a local member to forward it, the admin request is rejected.
        let mut responses =
            fetch_statuses(servers.map(|it| it.with_token(None)), STATUS_TIMEOUT * 3);
        responses.sort_by_key(|(_, status)| !status.as_ref().is_ok_and(|status| status.quorum));
        let relay = |(server, status): (Server, StatusResult)| {
            let node = status.ok().filter(|status| self.includes(status))?.node?;
            let (_, token) = candidates.iter().find(|(known, _)| *known == server)?;
            Some(AdminRelay { node, server, token: token.clone() })
        };
        responses.into_iter().filter_map(relay).collect()
    }

    /// Refreshes the cluster before fault injection. Waits briefly for voters that are catching up.
    /// `on_slow_request` is called if the quorum check is slow.
    ///
    /// # Errors
    /// The cluster does not respond, or has no quorum.
    pub fn ready_for_faults(
        &self,
        on_slow_request: SlowRequestHook,
    ) -> Result<Self, DiscoveryError> {
        self.status()?;
        quorum::require(&self.servers(), &StopSignal::new(), on_slow_request)?;
        let started = clock::now();
        loop {
            // Refresh, because a node may have failed or restarted since discovery.
            let current = self.refresh(STATUS_TIMEOUT).settled(STATUS_TIMEOUT);
            let status = current.status()?;
            // After an election or a restart, `can_lose` ignores each voter until that voter has
            // acknowledged a log entry.
            let is_catching_up =
                status.can_lose == 0 && current.nodes.len() > status.nodes.len() / 2 + 1;
            if !is_catching_up || started.elapsed() >= STARTUP_TIMEOUT {
                return Ok(current);
            }
            sleep_blocking(STARTUP_POLL);
        }
    }

    /// Returns the healthy voters, which `kill-leader` and `failover-drill` must observe. They are
    /// [pinned](Servers::pinned), because the trusted node may be the one that fails.
    ///
    /// # Errors
    /// The cluster would lose its quorum and `allow_outage` is false, or this host cannot reach a voter.
    pub fn fault_targets(&self, allow_outage: bool) -> Result<Servers, DiscoveryError> {
        let status = self.status()?;
        let voters = status.nodes.iter().filter(|node| node.voter);
        let (healthy, unhealthy): (Vec<_>, Vec<_>) = voters.partition(|node| node.healthy);
        if status.can_lose == 0 && !allow_outage {
            let names: Vec<&str> = unhealthy.iter().map(|node| node.id.as_str()).collect();
            let advice = match names.is_empty() {
                true if healthy.len() > 2 => "fix what `stegcluster status` reports".to_owned(),
                true => "add nodes".to_owned(),
                false => format!("bring back {}", names.join(", ")),
            };
            return Err(DiscoveryError::WouldLoseQuorum { advice });
        }
        // Prefer a node's own address, because a seed may be a load balancer.
        let own = self.seeds.with_list(healthy.iter().filter_map(|node| self.address(node)));
        let own = fetch_statuses(own, STATUS_TIMEOUT);
        let cause = own.iter().find_map(|(_, status)| status.as_ref().err());
        let own = own.iter().filter_map(|(server, status)| Some((server, status.as_ref().ok()?)));
        let all = own.chain(self.nodes.iter().map(|(server, status)| (server, status)));
        let mut servers = Vec::new();
        for node in healthy {
            let is_node =
                |it: &ClusterStatus| it.node.as_ref() == Some(&node.id) && self.includes(it);
            let Some((server, _)) = all.clone().find(|(_, status)| is_node(status)) else {
                return Err(DiscoveryError::VoterUnreachable {
                    node: node.id.clone(),
                    address: health::address(node, node.http_port),
                    cause: cause.cloned().map(Box::new),
                });
            };
            servers.push(server.clone());
        }
        let servers = self.seeds.with_list(servers).unwrap_or_else(|| self.servers());
        Ok(servers.pinned().with_relays(self.relays()))
    }
}

fn is_same_node(a: &ClusterStatus, b: &ClusterStatus) -> bool {
    (&a.node, a.cluster_uuid) == (&b.node, b.cluster_uuid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connect_timeouts_without_any_response_suggest_a_slow_link() {
        let server: Server = "10.0.0.1:8081".parse().unwrap();
        let failed = |cause| {
            let error = ClientError::NotSent { server: server.to_string(), cause };
            (server.clone(), Err(error))
        };
        let timed_out = || failed(TransportError::ConnectTimeout);
        assert!(may_be_slow_link(&[failed(TransportError::Refused), timed_out()]));
        assert!(!may_be_slow_link(&[failed(TransportError::Refused)]));
        assert!(!may_be_slow_link(&[(server.clone(), Ok(ClusterStatus::default())), timed_out()]));
    }

    const LOCAL: &str = "http://127.0.0.1:8081";
    const REMOTE: &str = "http://203.0.113.2:8081";
    const OTHER: &str = "http://203.0.113.3:8081";
    const SECURE: &str = "https://203.0.113.4:8081";

    /// Returns a cluster whose first node is the seed. Each node is a URL, and whether it has a
    /// quorum.
    fn cluster(nodes: &[(&str, bool)], named: &[&str]) -> Cluster {
        let node = |(url, quorum): &(&str, bool)| {
            let cluster_uuid = Some(stegcluster_api::ident::ClusterUuid(clock::uuid_v4()));
            (
                url.parse().unwrap(),
                ClusterStatus { quorum: *quorum, cluster_uuid, ..ClusterStatus::default() },
            )
        };
        Cluster {
            named: named.iter().map(|url| url.parse().unwrap()).collect(),
            nodes: nodes.iter().map(node).collect(),
            ..Cluster::new(nodes[0].0.parse().unwrap())
        }
    }

    #[test]
    fn peer_without_a_cluster_gets_no_work() {
        let mut forming = cluster(&[(LOCAL, false), (REMOTE, false)], &[]);
        assert_eq!(forming.servers().len(), 2);
        forming.nodes.iter_mut().for_each(|(_, status)| status.cluster_uuid = None);
        assert_eq!(forming.servers().to_string(), LOCAL);
    }

    #[test]
    fn upload_prefers_a_quorum_unless_the_user_named_only_nodes_without_one() {
        let nodes = [(LOCAL, false), (REMOTE, true)];
        let first = |named| cluster(&nodes, named).servers_for_uploads().nth(0).to_string();
        assert_eq!(first(&[]), REMOTE);
        assert_eq!(first(&[LOCAL, REMOTE]), REMOTE);
        assert_eq!(first(&[LOCAL]), LOCAL);
    }

    #[test]
    fn secret_goes_without_tls_only_to_this_host_or_a_named_one() {
        let allowed =
            |nodes, named| cluster(nodes, named).servers_for_secrets().map(|it| it.to_string());
        assert_eq!(allowed(&[(LOCAL, false), (REMOTE, true)], &[]).unwrap(), LOCAL);
        assert_eq!(allowed(&[(LOCAL, false), (SECURE, true)], &[]).unwrap(), SECURE);
        assert_eq!(allowed(&[(REMOTE, true), (OTHER, true)], &[REMOTE]).unwrap(), REMOTE);
        let error = allowed(&[(REMOTE, true), (OTHER, true)], &[]).unwrap_err().to_string();
        assert!(error.ends_with("add --servers 203.0.113.2:8081"), "{error}");
    }

    #[test]
    fn batch_uses_the_nodes_that_are_local_named_or_have_tls() {
        let used = |nodes: &[&str], named| {
            let cluster = cluster(&nodes.iter().map(|&url| (url, true)).collect_vec(), named);
            cluster.batch_servers(&cluster.servers_for_uploads())
        };
        assert_eq!(used(&[LOCAL, REMOTE, SECURE], &[]), [0, 2]);
        assert_eq!(used(&[REMOTE, OTHER], &[REMOTE, OTHER]), [0, 1]);
        assert_eq!(used(&[REMOTE, OTHER], &[REMOTE]), [0]);
        assert_eq!(used(&[REMOTE, OTHER], &[]), [0]);
        let solo = cluster(&[(LOCAL, false), (SECURE, false)], &[]);
        assert_eq!(solo.batch_servers(&solo.servers_for_uploads()), [0, 1]);
    }

    #[test]
    fn error_of_a_member_is_left_out_if_the_status_explains_it() {
        let mut cluster = cluster(&[(LOCAL, true)], &[]);
        let mut down =
            NodeStatus::unknown("n2".parse().unwrap(), REMOTE.trim_start_matches("http://"), "");
        down.last_error = Some("refused".into());
        cluster.nodes[0].1.nodes.push(down);
        for url in [REMOTE, OTHER] {
            let error =
                ClientError::NotSent { server: url.to_owned(), cause: TransportError::Refused };
            cluster.failures.push((url.parse().unwrap(), error));
        }
        assert_eq!(cluster.health_report().errors, [format!("{OTHER}: connection refused")]);
    }
}
