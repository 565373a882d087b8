//! Finds the first nodes to ask: those that the user has named, or else those on this host.

use std::time::Duration;

use itertools::Itertools as _;
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_config::{WayBack, remembered};
use stegcluster_platform::auth::RootCerts;
use stegcluster_platform::clock;
use stegcluster_platform::local_node::{self, LocalNode};
use stegcluster_platform::rt::sleep_blocking;

use super::cluster::{Cluster, SeedOrigin, has_member};
use super::error::DiscoveryError;
use super::fetch::{STARTUP_POLL, STARTUP_TIMEOUT, STATUS_TIMEOUT};
use crate::client::{ClientError, Provenance, Server, Servers, Token};
use crate::own_node::OwnNode;

/// The addresses to try if no local node is discovered. Local discovery misses nodes in containers,
/// and works only on Linux.
const FALLBACK_SEEDS: &str = "127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083";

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

    /// Returns the cluster of one `node` of this user, which has announced itself.
    pub fn only(&self, node: &LocalNode) -> Option<Cluster> {
        let seeds = self.for_nodes(&[node])?;
        let cluster = Cluster::query(seeds, SeedOrigin::LocalNode, STATUS_TIMEOUT, |_| true);
        Some(Cluster { local_nodes: vec![node.clone()].into(), ..cluster })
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
            let servers = Servers::new(nodes.iter().filter_map(|node| Server::of_own(node)));
            Some(self.with_credentials(servers.ok()?).with_roots(roots_of(nodes)))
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
        let node = remembered::last_saved()?;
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
