//! Cluster discovery for the client commands. Start at [`SeedServers::discover`].
//!
//! A command begins with the nodes that the user has named, or else with those on this host. It
//! notes who has told each address, from which [`Server::is_trusted`] follows. It uses the
//! untrusted members as any visitor could.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use itertools::Itertools as _;
use stegcluster_api::advice::Step;
use stegcluster_api::cluster::{AuthMode, ClusterStatus, NodeStatus};
use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_config::WayBack;
use stegcluster_config::local_node::{self, LocalNode};
use stegcluster_platform::auth::RootCerts;
use stegcluster_platform::clock;
use stegcluster_platform::net::dns;
use stegcluster_platform::rt::sleep_blocking;

use crate::client::{
    AdminRelay, Client, ClientError, Provenance, RetryPolicy, SLOW_ROUND_TRIP, Server, Servers,
    SlowRequestHook, StopSignal, Token, TransportError,
};
use crate::diagnosis::{ClientPort, NoSource, Observations};
use crate::health::{self, Health, HealthReport, StatusResult};
use crate::own_node::{OwnNode, not_found};
use crate::quorum;
use crate::stranger::without_text;

/// The addresses to try if no local node is discovered. Local discovery misses nodes in containers,
/// and works only on Linux.
const FALLBACK_SEEDS: &str = "127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083";
/// The default timeout of one status request.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a node needs to detect an unresponsive peer after a status request.
pub const STATUS_DELAY: Duration = Duration::from_millis(700);
/// The timeout for a node that must respond before a fault can be injected. While visitors download
/// or upload over the same hotspot, a request waits for more than a second.
pub(crate) const CONGESTED_STATUS_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to wait for a node that is still starting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);
const STARTUP_POLL: Duration = Duration::from_millis(100);
/// Hardly any round trip exceeds the mean by this many mean deviations (K in RFC 6298).
const RTO_VARIATIONS: f64 = 4.0;

/// Returns the certificates and CAs of those `nodes` that serve HTTPS, or `None` if none does.
fn roots_of(nodes: &[&LocalNode]) -> Option<RootCerts> {
    let certificates = nodes.iter().filter_map(|node| node.certificate.clone()).collect_vec();
    if certificates.is_empty() {
        return None;
    }
    let mut roots = RootCerts::pinned(certificates);
    for ca in nodes.iter().filter_map(|node| node.ca.as_deref()).filter(|ca| ca.is_file()) {
        // Ignore an unreadable file. A request to another member then fails, and suggests --ca.
        roots.extend(RootCerts::read(ca).unwrap_or_default());
    }
    Some(roots)
}

/// The reason why a command cannot use the discovered cluster.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum DiscoveryError {
    #[error("{first} and {second} belong to different clusters; choose one with --servers")]
    DifferentClusters { first: String, second: String },
    /// No server responded.
    #[error("cannot reach the cluster; start its nodes, or check the addresses")]
    Unreachable(#[source] ClientError),
    /// The user's own node does not respond, and the other members have no TLS.
    #[error(
        "your own node does not respond. {advice}. Without HTTPS, commands do not use the other \
         members, because a stranger's machine may now have a member's address. If you are sure \
         of a member's address, give it with --servers. That is enough for `bench`. Commands such \
         as `mark` and `trace` also need a token from the nodes' --tokens file, unless the nodes \
         run with --open. If you have no such token, you need your own node"
    )]
    OwnNodeDown { advice: OwnNode },
    /// The machine has a ledger, but only a temporary cluster runs.
    #[error(
        "only a temporary trial cluster runs on this machine, and it does not have your ledger. \
         Stop the trial. {advice}"
    )]
    OnlyTrialRuns { advice: OwnNode },
    /// A request failed, or there was no server to ask.
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error(
        "the cluster would lose its quorum without its leader; {advice}, or use --allow-outage"
    )]
    WouldLoseQuorum { advice: String },
    /// The only nodes on this host belong to another user, or run in a container.
    #[error(
        "the node at {server} belongs to another user or runs in a container, so this command \
         sends it no files, recipients' names or tokens. If you trust that node, add --servers \
         {server}"
    )]
    NotOwnNode { server: String },
    /// The command needs all members, which demand a token that they must not get.
    #[error(
        "this command uses all members, and they need your token. Without HTTPS it cannot verify \
         who is at their addresses, so it sends the token only to your own node. Start the nodes \
         with --tls-dir, or, if you trust these addresses, add --servers {servers}"
    )]
    MembersNeedToken { servers: String },
    #[error(
        "this command needs an admin token. Run it on the machine of a running member, {}. If the \
         nodes run with --tokens, give an admin token with --token-file, and their addresses with \
         --servers",
        Step::ActAsAdmin
    )]
    NoAdminToken,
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
    /// The user's bearer token, if one was given.
    pub token: Option<Token>,
    /// The certificates that the user trusts. If set, addresses without a scheme use HTTPS.
    pub roots: Option<RootCerts>,
    /// Called with a server whose connection had the token, and crossed a network without TLS.
    pub on_token_exposed: fn(&Server),
}

/// A discovered cluster, with the status or error of each server.
#[derive(Clone)]
pub struct Cluster {
    /// The seeds, with the credentials.
    seeds: Servers,
    origin: SeedOrigin,
    /// See [`Cluster::local_nodes`].
    local_nodes: OnceLock<Vec<LocalNode>>,
    /// One entry for each node that responded. The seeds come first.
    pub nodes: Vec<(Server, ClusterStatus)>,
    /// The members and seeds that sent no status.
    pub failures: Vec<(Server, ClientError)>,
}

/// Where the seeds of a [`Cluster`] come from.
#[derive(Clone)]
enum SeedOrigin {
    /// The user has named them, by a flag or in a config file.
    Named,
    /// A node on this host has told them, or has saved them.
    LocalNode,
    /// The only seed is the user's own node. It is down, and its saved peers have no TLS.
    StoppedNode(Box<LocalNode>),
    DefaultPorts,
}

/// Which cluster a command wants, if several run on this host.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Preference {
    /// One with several nodes, even a temporary one.
    Peers,
    /// One that keeps its ledger.
    Ledger,
}

impl SeedServers {
    /// Fetches the member list from the seeds, then the status of each member. `timeout` applies to
    /// each request.
    pub fn discover(&self, timeout: Duration) -> Cluster {
        self.discover_with(Preference::Peers, timeout)
    }

    fn discover_with(&self, preference: Preference, timeout: Duration) -> Cluster {
        let cluster = match &self.configured {
            Some(_) => Cluster::query(self.unverified(), SeedOrigin::Named, timeout, |_| true),
            None => self.discover_unconfigured(preference, timeout),
        };
        let is_exposed = |it: &&Server| cluster.seeds.token_for(it).is_some() && it.is_exposed();
        if let Some(server) = cluster.responders().find(is_exposed) {
            (self.on_token_exposed)(server);
        }
        cluster
    }

    fn discover_unconfigured(&self, preference: Preference, timeout: Duration) -> Cluster {
        let local = self.via_local_nodes(preference, timeout);
        if let Some(local) = local.as_ref().filter(|local| local.is_reachable()) {
            return local.clone();
        }
        let saved = self.via_saved_peers(timeout);
        if let Some(saved) = saved.as_ref().filter(|saved| saved.is_reachable()) {
            return saved.clone();
        }
        let local = local.unwrap_or_else(|| self.via_fallback(timeout));
        match saved {
            Some(mut saved) if !local.is_reachable() => {
                saved.failures.splice(..0, local.failures);
                saved
            }
            Some(_) | None => local,
        }
    }

    /// Like [`Self::discover`], but waits briefly for a node that is starting on this host, and for
    /// a slow link to a configured server.
    pub fn wait_for_cluster(&self) -> Result<Cluster, DiscoveryError> {
        self.wait_for(Preference::Peers)
    }

    /// Like [`Self::wait_for_cluster`], for a command about copies or the ledger. That uses a
    /// temporary cluster only if the user names it, or if the machine has no other ledger.
    pub fn wait_for_ledger(&self) -> Result<Cluster, DiscoveryError> {
        let cluster = self.wait_for(Preference::Ledger)?;
        if self.configured.is_some() || !cluster.best().is_some_and(|best| best.temporary) {
            return Ok(cluster);
        }
        match OwnNode::not_running() {
            OwnNode::Stopped(WayBack::StartService(package)) if package.nodes.is_empty() => {
                Ok(cluster)
            }
            advice @ OwnNode::Stopped(_) => Err(DiscoveryError::OnlyTrialRuns { advice }),
            _ => Ok(cluster),
        }
    }

    fn wait_for(&self, preference: Preference) -> Result<Cluster, DiscoveryError> {
        let started = clock::now();
        let mut cluster = self.discover_with(preference, STATUS_TIMEOUT);
        while !cluster.is_reachable() && started.elapsed() < STARTUP_TIMEOUT {
            let is_slow = self.configured.is_some()
                && cluster.failures.iter().any(|(_, error)| error.is_timeout());
            if !is_slow && !local_node::is_any_started() {
                break;
            }
            sleep_blocking(STARTUP_POLL);
            cluster = self.discover_with(preference, STARTUP_TIMEOUT);
        }
        let is_only_rejected = cluster.is_reachable() && cluster.nodes.is_empty();
        if is_only_rejected {
            // The command's own requests may be allowed, although that for the status is not.
            return Ok(cluster);
        }
        // This fails if no node responds, or if the nodes belong to different clusters.
        cluster.status()?;
        Ok(cluster)
    }

    /// Returns the configured seeds or the fallback ports, without contacting them.
    pub fn unverified(&self) -> Servers {
        self.with_credentials(self.configured.clone().unwrap_or_else(|| {
            let fallback: Servers = FALLBACK_SEEDS.parse().expect("the fallback seeds are valid");
            fallback.told_by(Provenance::Hearsay)
        }))
    }

    fn with_credentials(&self, servers: Servers) -> Servers {
        servers.with_token(self.token.clone()).with_roots(self.roots.clone())
    }

    /// Returns `nodes` as seeds. All run on this host, and either all or none are the user's own.
    pub fn for_nodes(&self, nodes: &[&LocalNode]) -> Option<Servers> {
        let addresses = nodes.iter().map(|node| &node.address);
        if nodes.first()?.is_trusted {
            self.seeds_at(addresses, roots_of(nodes), Provenance::OwnNode)
        } else if self.roots.is_some() {
            self.seeds_at(addresses, None, Provenance::Hearsay)
        } else {
            self.seeds_at(addresses, roots_of(nodes), Provenance::Stranger)
        }
    }

    /// Returns `addresses` as seeds that also trust `roots`.
    fn seeds_at<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a String>,
        roots: Option<RootCerts>,
        provenance: Provenance,
    ) -> Option<Servers> {
        let servers =
            Servers::new(addresses.into_iter().flat_map(|address| address.parse())).ok()?;
        Some(self.with_credentials(servers).with_roots(roots).told_by(provenance))
    }

    /// Uses the nodes on this host as seeds. Prefers the user's own nodes, then those of the
    /// `preference`, and then nodes that have peers.
    fn via_local_nodes(&self, preference: Preference, timeout: Duration) -> Option<Cluster> {
        let all = local_node::running();
        let rank = |node: &LocalNode| {
            let is_unwanted = preference == Preference::Ledger && node.is_temporary;
            (node.is_trusted, !is_unwanted, node.is_trusted && !node.peers.is_empty())
        };
        let nodes = all.iter().max_set_by_key(|node| rank(node));
        let seeds = self.for_nodes(&nodes)?;
        let cluster = Cluster::query(seeds, SeedOrigin::LocalNode, timeout, |_| true);
        Some(Cluster { local_nodes: all.into(), ..cluster })
    }

    /// Uses the saved peers of a stopped local node as seeds, if they have TLS, and that node is
    /// still a member.
    fn via_saved_peers(&self, timeout: Duration) -> Option<Cluster> {
        let node = local_node::last_saved()?;
        let peers = self.seeds_at(&node.peers, roots_of(&[&node]), Provenance::Hearsay)?;
        let cluster = if peers.iter().all(Server::is_trusted) {
            let accept = |status: &ClusterStatus| has_member(status, &node);
            Cluster::query(peers, SeedOrigin::LocalNode, timeout, accept)
        } else {
            let own = self.seeds_at([&node.address], None, Provenance::Hearsay)?;
            Cluster::new(own, SeedOrigin::StoppedNode(Box::new(node.clone())))
        };
        // An existing data directory suggests that the cluster is still in use. Return it even if
        // no peer responds, so that the command reports an outage.
        (cluster.is_reachable() || node.data_dir.exists()).then_some(cluster)
    }

    /// Tries the default ports, and selects the cluster of the first node that responds.
    fn via_fallback(&self, timeout: Duration) -> Cluster {
        let mut first = None;
        let mut cluster =
            Cluster::query(self.unverified(), SeedOrigin::DefaultPorts, timeout, |status| {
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
        cluster
    }
}

/// Returns true if `status` is of the cluster of `local`, and its member list has the address of
/// `local`.
fn has_member(status: &ClusterStatus, local: &LocalNode) -> bool {
    let clusters = local.membership.as_ref().map(|it| it.cluster).zip(status.cluster_uuid);
    clusters.is_none_or(|(ours, theirs)| ours == theirs)
        && status.nodes.iter().any(|node| health::address(node, node.http_port) == local.advertise)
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
    fn new(seeds: Servers, origin: SeedOrigin) -> Self {
        Self {
            seeds,
            origin,
            local_nodes: OnceLock::new(),
            nodes: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Queries the `seeds`, filters their responses with `accept`, then queries the remaining
    /// members.
    fn query(
        seeds: Servers,
        origin: SeedOrigin,
        timeout: Duration,
        mut accept: impl FnMut(&ClusterStatus) -> bool,
    ) -> Self {
        let (seeds, responses) = fetch_from_seeds(seeds, timeout);
        let mut cluster = Self::new(seeds, origin);
        for (server, response) in responses {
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
                let cause = "the node at this address does not belong to this cluster".to_owned();
                response = Err(ClientError::Untrusted { server: server.to_string(), cause });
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
        Self::query(seeds, self.origin.clone(), timeout, |status| {
            self.includes(status) || self.statuses().any(|known| is_same_node(known, status))
        })
    }

    /// Returns true if `server` may say who the members are, who leads, and whether there is a
    /// quorum.
    pub fn is_source(&self, server: &Server) -> bool {
        server.is_trusted() || self.seeds.iter().contains(server)
    }

    fn has_tokens(&self) -> bool {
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
    fn includes(&self, status: &ClusterStatus) -> bool {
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
    fn address(&self, node: &NodeStatus) -> Option<Server> {
        self.server_at(&health::address(node, node.http_port))
    }

    /// Returns the server at `address`, with the scheme of the first node that responded.
    fn server_at(&self, address: &str) -> Option<Server> {
        let first = self.responders().next()?;
        let (scheme, _) = first.url().split_once("://")?;
        let server: Server = format!("{scheme}://{address}").parse().ok()?;
        let is_own = |node: &LocalNode| {
            node.is_trusted && (node.address == address || node.advertise == address)
        };
        let provenance = match self.contacted().find(|known| **known == server) {
            Some(known) => known.provenance(),
            None if first.provenance() == Provenance::Stranger => Provenance::Stranger,
            None if server.is_on_this_machine() && self.local_nodes().iter().any(is_own) => {
                Provenance::OwnNode
            }
            None => Provenance::Hearsay,
        };
        Some(server.told_by(provenance))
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

    fn responders(&self) -> impl Iterator<Item = &Server> {
        self.nodes.iter().map(|(server, _)| server)
    }

    fn contacted(&self) -> impl Iterator<Item = &Server> {
        self.responders().chain(self.failures.iter().map(|(server, _)| server))
    }

    /// Returns true if a server sent a status or an HTTP error.
    pub fn is_reachable(&self) -> bool {
        !self.nodes.is_empty() || self.failures.iter().any(|(_, error)| !error.is_unreachable())
    }

    /// Returns true if no cluster is configured or running.
    pub fn is_absent(&self) -> bool {
        matches!(self.origin, SeedOrigin::DefaultPorts) && self.contacted().next().is_none()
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

    /// Returns those [`Self::members`] that may get files, names, passphrases and tokens.
    pub fn trusted(&self) -> Result<Servers, DiscoveryError> {
        let members = self.members();
        let trusted = members.with_list(members.iter().filter(|it| it.is_trusted()).cloned());
        trusted.ok_or_else(|| DiscoveryError::NotOwnNode { server: members.nth(0).to_string() })
    }

    /// Returns the status that `server` has sent.
    fn status_from(&self, server: &Server) -> Option<&ClusterStatus> {
        self.nodes.iter().find(|(it, _)| it == server).map(|(_, status)| status)
    }

    /// Returns the relay of the node that has responded at `server`, under whatever address.
    fn relay_at<'a>(&self, server: &Server, relays: &'a [AdminRelay]) -> Option<&'a AdminRelay> {
        let node = self.status_from(server).and_then(|status| status.node.as_ref());
        relays.iter().find(|relay| relay.server == *server || Some(&relay.node) == node)
    }

    /// Drops those `servers` that keep their records from this user, unless all do.
    fn readable(&self, servers: &Servers, relays: &[AdminRelay]) -> Servers {
        let is_readable = |server: &Server| {
            self.has_tokens()
                || self.relay_at(server, relays).is_some()
                || self.status_from(server).is_some_and(|status| status.open)
        };
        if servers.iter().any(is_readable) {
            servers.filter_or_all(is_readable)
        } else {
            // The user may have given the token of the node on this machine.
            servers.filter_or_all(Server::is_on_this_machine)
        }
    }

    /// Gives `servers` the tokens of `relays`. Such a token goes only to the address that its node
    /// has announced, so that address replaces any other one of the node, such as `localhost`.
    fn with_tokens_of(&self, servers: &Servers, relays: Vec<AdminRelay>) -> Servers {
        let direct = servers.iter().map(|server| match self.relay_at(server, &relays) {
            Some(relay) if servers.token_for(server).is_none() => relay.server.clone(),
            Some(_) | None => server.clone(),
        });
        let servers = servers.with_list(direct).unwrap_or_else(|| servers.clone());
        self.with_own_roots(servers).with_relays(relays)
    }

    /// Like [`Self::with_tokens_of`], but nodes that need no token keep the user's addresses.
    fn with_tokens_unless_open(&self, servers: &Servers, relays: Vec<AdminRelay>) -> Servers {
        if servers.iter().all(|server| self.status_from(server).is_some_and(|status| status.open)) {
            self.with_own_roots(servers.clone()).with_relays(relays)
        } else {
            self.with_tokens_of(servers, relays)
        }
    }

    /// Returns the trusted servers for records and keys.
    pub fn ledger_servers(&self) -> Result<Servers, DiscoveryError> {
        let relays = self.trusted_relays();
        Ok(self.with_tokens_unless_open(&self.trusted_and_readable(&relays)?, relays))
    }

    /// Like [`Self::ledger_servers`], for `mark` and `trace`. Prefers nodes with a quorum.
    pub fn watermark_servers(&self) -> Result<Servers, DiscoveryError> {
        let relays = self.trusted_relays();
        let servers = self.prefer_quorum(&self.trusted_and_readable(&relays)?);
        Ok(self.with_tokens_unless_open(&servers, relays))
    }

    fn trusted_and_readable(&self, relays: &[AdminRelay]) -> Result<Servers, DiscoveryError> {
        let trusted = self.trusted()?;
        let seeds = trusted.filter_or_all(|server| self.seeds.iter().contains(server));
        Ok(self.or_named(self.readable(&trusted, relays), seeds))
    }

    /// Lets those `servers` that are the user's own nodes recognise the user, so that a load on them
    /// is not limited like a visitor's.
    pub fn as_own_user(&self, servers: Servers) -> Servers {
        servers.with_relays(self.trusted_relays())
    }

    /// Returns the link to the dashboard of the user's own member, with its token. Returns `None`
    /// if this user has no such token.
    pub fn dashboard_link(&self) -> Option<String> {
        let relay = self.trusted_relays().into_iter().next()?;
        let address = relay.server.address();
        let mut nodes = self.local_nodes().iter();
        let node = nodes.find(|node| node.address == address && node.admin_token.is_some())?;
        // An operator's own certificate may name only the advertised address.
        let page = match node.certificate {
            Some(_) => format!("https://{}", node.advertise),
            None => format!("http://{address}"),
        };
        let token = node.admin_token.as_ref()?.trim();
        Some(format!("{page}/#token={token}"))
    }

    /// Drops those `servers` that have no quorum, unless all lack one.
    fn prefer_quorum(&self, servers: &Servers) -> Servers {
        let has_quorum = |server: &Server| self.status_from(server).is_some_and(|it| it.quorum);
        self.or_named(servers.filter_or_all(has_quorum), servers.clone())
    }

    /// Returns the `suitable` servers. But a user who has named only unsuitable ones means them,
    /// and gets `with_named`.
    fn or_named(&self, suitable: Servers, with_named: Servers) -> Servers {
        let is_seed = |server: &Server| self.seeds.iter().contains(server);
        match self.origin {
            SeedOrigin::Named if !suitable.iter().any(is_seed) => with_named,
            _ => suitable,
        }
    }

    /// Checks that the token may go to every running member that needs it.
    ///
    /// # Errors
    /// [`DiscoveryError::MembersNeedToken`], or those of [`Self::status`].
    pub fn require_all_members(&self) -> Result<(), DiscoveryError> {
        let members = &self.status()?.nodes;
        if members.iter().any(|member| self.lacks_token_for(member)) {
            let running = members.iter().filter(|member| member.responds);
            let servers = running.map(|it| health::address(it, it.http_port)).join(",");
            return Err(DiscoveryError::MembersNeedToken { servers });
        }
        Ok(())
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
            let is_lost = |it: &Server| it.provenance() == Provenance::OwnNode && !it.is_trusted();
            if matches!(self.origin, SeedOrigin::StoppedNode(_)) || self.seeds.iter().all(is_lost) {
                return DiscoveryError::OwnNodeDown { advice: OwnNode::examine() };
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
                None => {
                    let server = "no cluster found".to_owned();
                    let cause = TransportError::Other(not_found(&OwnNode::examine()).join(". "));
                    ClientError::NotSent { server, cause }.into()
                }
            }
        })
    }

    /// Collects what `status` shows and explains. If no source responds, asks the peers that
    /// `known` remembers.
    pub fn observe(&self, known: &Self, timeout: Duration) -> Observations {
        let failures = self.failures.iter().map(|(_, error)| Err(error.clone()));
        let results: Vec<StatusResult> = self.statuses().cloned().map(Ok).chain(failures).collect();
        let mut seen = Observations::new(health::assess(self.best(), &results));
        if self.best().is_none() {
            if !self.is_reachable()
                && let Some(unverified) = known.unverified_report(timeout)
                && unverified.status.is_some()
            {
                seen.report = unverified;
            }
            seen.no_source = Some(self.explain_no_source());
            return seen;
        }
        seen.statuses = self.statuses().cloned().collect();
        seen.client_ports = self.try_client_ports(timeout);
        // A leader does not notice that the others cannot connect to it.
        if seen.report.health == Health::Healthy && seen.broken_link().is_some() {
            seen.report.health = Health::Degraded;
        }
        let members = self.unreachable().filter_map(|node| self.address(node)).collect_vec();
        let mut strays = self.failures.iter().filter(|(server, _)| !members.contains(server));
        seen.stray_server = strays.next().map(|(_, error)| error.clone());
        if let Err(DiscoveryError::MembersNeedToken { servers }) = self.require_all_members() {
            seen.servers_for_token = Some(servers);
        }
        seen
    }

    /// Finds out what the client port of each member without a status does. A member that discovery
    /// has not asked gets the request of a visitor, without a token.
    fn try_client_ports(&self, timeout: Duration) -> BTreeMap<NodeName, ClientPort> {
        let members = self.unreachable().filter(|node| !self.lacks_token_for(node));
        let members =
            members.filter_map(|node| Some((&node.id, self.address(node)?))).collect_vec();
        let mut responses: Vec<(Server, StatusResult)> = self
            .failures
            .iter()
            .map(|(server, error)| (server.clone(), Err(error.clone())))
            .collect();
        let unasked = members.iter().map(|(_, server)| server.clone());
        let unasked = unasked.filter(|server| responses.iter().all(|(asked, _)| asked != server));
        let visited = self.seeds.with_list(unasked).map(|servers| servers.with_token(None));
        responses.extend(fetch_statuses(visited, timeout));
        let port = |(name, server): (&NodeName, Server)| {
            let (_, response) = responses.iter().find(|(asked, _)| *asked == server)?;
            let port = match response {
                Ok(status) if status.node.as_ref() == Some(name) && self.includes(status) => {
                    ClientPort::Responds(Some(Box::new(without_text(status.clone()))))
                }
                Ok(status) if status.cluster_uuid.is_some() && !self.includes(status) => {
                    ClientPort::OtherCluster
                }
                Ok(_) => ClientPort::Foreign,
                Err(error) => ClientPort::after(error),
            };
            Some((name.clone(), port))
        };
        members.into_iter().filter_map(port).collect()
    }

    /// Finds out why no source has sent a status.
    fn explain_no_source(&self) -> NoSource {
        if self.is_absent() {
            return NoSource::NoNode(OwnNode::examine());
        }
        let errors = self.failures.iter().map(|(_, error)| error.clone()).collect_vec();
        if let Err(error) = self.status()
            && self.is_reachable()
        {
            return if errors.iter().any(ClientError::is_access_denied) {
                NoSource::AccessDenied(error.to_string())
            } else {
                NoSource::Unusable(error.to_string())
            };
        }
        let is_own = match self.origin {
            SeedOrigin::StoppedNode(_) => true,
            SeedOrigin::LocalNode => self.local_nodes().iter().any(|node| node.is_trusted),
            SeedOrigin::Named | SeedOrigin::DefaultPorts => false,
        };
        if is_own {
            return NoSource::OwnNodeDown(OwnNode::examine());
        }
        let mut addresses = self.local_nodes().iter().map(|node| &node.address);
        let unasked_node =
            addresses.find(|it| self.contacted().all(|asked| asked.address() != *it));
        NoSource::NoResponse { errors, unasked_node: unasked_node.cloned() }
    }

    /// Asks the peers for their status as a visitor, although no source responds. Returns `None` if
    /// there are no such peers.
    fn unverified_report(&self, timeout: Duration) -> Option<HealthReport> {
        let peers: Vec<Server> = match &self.origin {
            SeedOrigin::StoppedNode(node) => node.peers.iter().flat_map(|it| it.parse()).collect(),
            _ => self.best()?.nodes.iter().filter_map(|node| self.address(node)).collect(),
        };
        let is_ours = |status: &ClusterStatus| match &self.origin {
            SeedOrigin::StoppedNode(node) => has_member(status, node),
            _ => self.includes(status),
        };
        let peers = peers.into_iter().filter(|it| !self.seeds.iter().contains(it));
        let (_, responses) =
            fetch_from_seeds(self.seeds.with_list(peers)?.told_by(Provenance::Stranger), timeout);
        let results = responses.into_iter().map(|(_, result)| result);
        let results = results.filter(|it| it.as_ref().ok().is_none_or(is_ours));
        Some(health::assess_unverified(results.collect()))
    }

    /// Returns the nodes that run on this host, of any cluster.
    fn local_nodes(&self) -> &[LocalNode] {
        self.local_nodes.get_or_init(local_node::running)
    }

    /// Returns the sources, and the relays. Root may thus manage the node of another user, so use
    /// [`Self::private_admin_servers`] for a request with anything private.
    ///
    /// # Errors
    /// The only nodes are those of another user, and give this user no token.
    pub fn admin_servers(&self) -> Result<Servers, DiscoveryError> {
        let relays = self.relays();
        if relays.is_empty() {
            self.trusted().map_err(|_| DiscoveryError::NoAdminToken)?;
        }
        let is_relay = |server: &Server| relays.iter().any(|relay| relay.server == *server);
        let servers = self.members().filter_or_all(|it| self.is_source(it) || is_relay(it));
        Ok(self.with_tokens_of(&self.readable(&servers, &relays), relays))
    }

    /// Like [`Self::admin_servers`], but only the trusted ones.
    pub fn private_admin_servers(&self) -> Result<Servers, DiscoveryError> {
        let relays = self.trusted_relays();
        Ok(self.with_tokens_of(&self.readable(&self.trusted()?, &relays), relays))
    }

    fn trusted_relays(&self) -> Vec<AdminRelay> {
        self.relays().into_iter().filter(|relay| relay.server.is_trusted()).collect()
    }

    /// Makes HTTPS `servers` accept the certificates of the user's nodes, so that these can be
    /// relays.
    fn with_own_roots(&self, servers: Servers) -> Servers {
        if !servers.iter().any(Server::has_tls) {
            return servers;
        }
        let own = self.local_nodes().iter().filter(|node| node.is_trusted);
        servers.with_roots(RootCerts::pinned(own.filter_map(|node| node.certificate.clone())))
    }

    /// Returns the members on this host that accept this user's admin requests. Those of another
    /// user count only if there are no others.
    fn relays(&self) -> Vec<AdminRelay> {
        let candidate = |node: &LocalNode| {
            let token: Token = node.admin_token.as_ref()?.parse().ok()?;
            let local = self.server_at(&node.address)?;
            if node.is_trusted {
                let own = local.told_by(Provenance::OwnNode);
                return own.is_trusted().then_some((own, token));
            }
            if self.contacted().contains(&local) {
                return Some((local, token));
            }
            // Any local user can pose as a node. Use the address only if it is that of a member on
            // this host.
            let listed = self.server_at(&node.advertise)?;
            let is_here = listed.is_on_this_machine();
            if is_here && has_member(self.best()?, node) { Some((listed, token)) } else { None }
        };
        let candidates: Vec<_> = self.local_nodes().iter().filter_map(candidate).collect();
        let mut responses: Vec<(Server, StatusResult)> = Vec::new();
        let mut unknown = Vec::new();
        for (server, _) in &candidates {
            match self.status_from(server) {
                Some(status) => responses.push((server.clone(), Ok(status.clone()))),
                None => unknown.push(server.clone()),
            }
        }
        if !responses.is_empty() {
            // A frozen node must not delay a command that has another one.
            unknown.retain(|server| !self.contacted().contains(server));
        }
        // Allow extra time: without a local member to forward it, the admin request is rejected.
        responses.extend(fetch_statuses(
            self.seeds.with_list(unknown).map(|it| self.with_own_roots(it).with_token(None)),
            STATUS_TIMEOUT * 3,
        ));
        responses.sort_by_key(|(_, status)| !status.as_ref().is_ok_and(|status| status.quorum));
        let relay = |(server, status): (Server, StatusResult)| {
            let node = status.ok().filter(|status| self.includes(status))?.node?;
            let (_, token) = candidates.iter().find(|(known, _)| *known == server)?;
            Some(AdminRelay::new(node, server, token.clone()))
        };
        responses.into_iter().filter_map(relay).max_set_by_key(|relay| relay.server.is_trusted())
    }

    /// Refreshes the cluster before fault injection. Waits briefly for voters that are catching up.
    /// `on_slow_request` is called if the quorum check is slow.
    ///
    /// # Errors
    /// The cluster does not respond, has no quorum, or has members that must not get the token.
    pub fn ready_for_faults(
        &self,
        on_slow_request: SlowRequestHook,
    ) -> Result<Self, DiscoveryError> {
        self.require_all_members()?;
        let sources = self.members().filter_or_all(|server| self.is_source(server));
        let relays = self.relays();
        let sources = self.with_tokens_of(&self.readable(&sources, &relays), relays);
        quorum::require(&sources, &StopSignal::new(), on_slow_request)?;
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

    /// Returns the healthy voters, which `kill-leader` and `failover-drill` must observe.
    ///
    /// # Errors
    /// The cluster would lose its quorum and `allow_outage` is false, this host cannot reach a
    /// voter, or the user has no admin token.
    pub fn fault_targets(&self, allow_outage: bool) -> Result<Servers, DiscoveryError> {
        let status = self.status()?;
        let voters = status.nodes.iter().filter(|node| node.voter);
        let (healthy, unhealthy): (Vec<_>, Vec<_>) = voters.partition(|node| node.healthy);
        if status.can_lose == 0 && !allow_outage {
            let names: Vec<&str> = unhealthy.iter().map(|node| node.id.as_str()).collect();
            let advice = match names.is_empty() {
                true if healthy.len() > 2 => "fix what `stegcluster status` reports".to_owned(),
                true => "add nodes".to_owned(),
                false if unhealthy.iter().all(|node| node.is_catching_up()) => {
                    format!("wait for {} to catch up", names.join(", "))
                }
                false => format!("bring back {}", names.join(", ")),
            };
            return Err(DiscoveryError::WouldLoseQuorum { advice });
        }
        let relays = self.relays();
        if relays.is_empty() && self.responders().all(|it| self.seeds.token_for(it).is_none()) {
            return Err(DiscoveryError::NoAdminToken);
        }
        // Prefer a node's own address, because a seed may be a load balancer.
        let own = healthy.iter().filter_map(|node| self.address(node));
        // Without a local node, a trusted seed is the only way for admin requests.
        let own = self.seeds.with_list(own.filter(|it| it.is_trusted() || !relays.is_empty()));
        let started = clock::now();
        let own = fetch_statuses(own, CONGESTED_STATUS_TIMEOUT);
        let round_trip = round_trip(&own, started.elapsed());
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
        let servers = self.seeds.with_list(servers).unwrap_or_else(|| self.members());
        Ok(self.with_own_roots(servers).with_relays(relays).with_round_trip(round_trip))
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

    /// Returns a cluster whose seeds are the `named` nodes, or else the first one. Each node is a
    /// URL, and whether it has a quorum.
    fn cluster(nodes: &[(&str, bool)], named: &[&str]) -> Cluster {
        let mut cluster = match named.join(",").parse() {
            Ok(seeds) => Cluster::new(seeds, SeedOrigin::Named),
            Err(_) => Cluster::new(nodes[0].0.parse().unwrap(), SeedOrigin::LocalNode),
        };
        let cluster_uuid = Some(stegcluster_api::ident::ClusterUuid(clock::uuid_v4()));
        for &(url, quorum) in nodes {
            let mut server: Server = url.parse().unwrap();
            if !cluster.seeds.iter().contains(&server) {
                server = cluster.server_at(server.address()).unwrap();
            }
            cluster
                .nodes
                .push((server, ClusterStatus { quorum, cluster_uuid, ..Default::default() }));
        }
        cluster
    }

    #[test]
    fn peer_without_a_cluster_gets_no_work() {
        let mut forming = cluster(&[(LOCAL, false), (REMOTE, false)], &[]);
        assert_eq!(forming.members().len(), 2);
        forming.nodes.iter_mut().for_each(|(_, status)| status.cluster_uuid = None);
        assert_eq!(forming.members().to_string(), LOCAL);
    }

    #[test]
    fn quorum_is_preferred_unless_the_user_named_only_nodes_without_one() {
        let first = |named| {
            let cluster = cluster(&[(LOCAL, false), (REMOTE, true)], named);
            cluster.prefer_quorum(&cluster.members()).nth(0).to_string()
        };
        assert_eq!(first(&[]), REMOTE);
        assert_eq!(first(&[LOCAL, REMOTE]), REMOTE);
        assert_eq!(first(&[LOCAL]), LOCAL);
    }

    #[test]
    fn only_own_and_named_nodes_and_those_with_tls_are_trusted() {
        let trusted = |nodes, named| cluster(nodes, named).trusted().unwrap();
        assert_eq!(trusted(&[(LOCAL, false), (REMOTE, true)], &[]).to_string(), LOCAL);
        assert_eq!(trusted(&[(REMOTE, true), (OTHER, true)], &[REMOTE]).to_string(), REMOTE);
        assert_eq!(trusted(&[(REMOTE, true), (OTHER, true)], &[REMOTE, OTHER]).len(), 2);
        assert_eq!(trusted(&[(SECURE, true), (OTHER, true)], &[]).len(), 2);

        let mut foreign = cluster(&[(SECURE, true)], &[]);
        foreign.nodes[0].0 = foreign.nodes[0].0.clone().told_by(Provenance::Stranger);
        assert!(!foreign.server_at("203.0.113.5:8081").unwrap().is_trusted());
        assert!(
            foreign.trusted().unwrap_err().to_string().ends_with(&format!("--servers {SECURE}"))
        );
    }

    #[test]
    fn member_that_needs_the_token_must_be_named() {
        let mut cluster = cluster(&[(LOCAL, true)], &[]);
        let member = NodeStatus::unknown("n2".parse().unwrap(), "203.0.113.2:8081", "");
        cluster.nodes[0].1.nodes.push(NodeStatus { responds: true, ..member });
        assert!(cluster.require_all_members().is_ok());
        cluster.nodes[0].1.access = AuthMode::Tokens;
        let error = cluster.require_all_members().unwrap_err().to_string();
        assert!(error.ends_with("--servers 203.0.113.2:8081"), "{error}");
    }

    #[test]
    fn cluster_is_degraded_if_a_follower_cannot_reach_its_healthy_leader() {
        let mut cluster = cluster(&[(LOCAL, true), (REMOTE, true)], &[]);
        let rows = ["n1", "n2"].map(|name| NodeStatus {
            responds: true,
            ..NodeStatus::unknown(name.parse().unwrap(), "203.0.113.9:8081", "")
        });
        for ((_, status), own) in cluster.nodes.iter_mut().zip(&rows) {
            status.node = Some(own.id.clone());
            status.leader_id = Some(rows[0].id.clone());
            status.healthy = true;
            status.nodes = rows.to_vec();
        }
        let health = |it: &Cluster| it.observe(it, STATUS_TIMEOUT).report.health;
        assert_eq!(health(&cluster), Health::Healthy);
        let leader = &mut cluster.nodes[1].1.nodes[0];
        leader.responds = false;
        leader.link_failure = Some(stegcluster_api::cluster::LinkFailure::Silent);
        assert_eq!(health(&cluster), Health::Degraded);
    }

    #[test]
    fn error_of_a_member_is_not_that_of_a_stray_server() {
        let mut cluster = cluster(&[(LOCAL, true)], &[]);
        let down =
            NodeStatus::unknown("n2".parse().unwrap(), REMOTE.trim_start_matches("http://"), "");
        cluster.nodes[0].1.nodes.push(down.clone());
        for url in [REMOTE, OTHER] {
            let error =
                ClientError::NotSent { server: url.to_owned(), cause: TransportError::Refused };
            cluster.failures.push((url.parse().unwrap(), error));
        }
        let seen = cluster.observe(&cluster, STATUS_TIMEOUT);
        assert_eq!(seen.client_ports, [(down.id, ClientPort::Refuses)].into());
        assert_eq!(seen.stray_server.unwrap().to_string(), format!("{OTHER}: connection refused"));
    }
}
