//! Finds the first nodes to ask: those of the ledger that `config::ledger::choice` has chosen.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use itertools::Itertools as _;
use stegcluster_config::ledger::choice::{self, Choice, Purpose, Reason};
use stegcluster_config::ledger::{KnownLedger, LedgerNode, ServerSource, Situation};
use stegcluster_config::resolve::Layers;
use stegcluster_platform::auth::RootCerts;
use stegcluster_platform::clock;
use stegcluster_platform::local_node::{self, LocalNode, ProcessKind};
use stegcluster_platform::rt::sleep_blocking;

use super::cluster::{Cluster, SeedOrigin, has_member};
use super::error::DiscoveryError;
use super::fetch::{STARTUP_POLL, STARTUP_TIMEOUT, STATUS_TIMEOUT, fetch_statuses};
use crate::client::{ClientError, Provenance, Server, Servers, Token};

/// The addresses to try if no local node is discovered. Local discovery misses nodes in containers,
/// and works only on Linux.
const FALLBACK_SEEDS: &str = "127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083";

/// What the user has said about the cluster, and the credentials for it.
#[derive(Debug, Clone)]
pub struct SeedServers {
    /// The addresses that the user has named, or else those in the package's configuration.
    pub configured: Option<Servers>,
    /// Where the user has named those addresses. `None` for those of the package.
    pub source: Option<ServerSource>,
    /// The user's variables and configuration file, which may name a data directory.
    pub layers: Layers,
    /// The user's bearer token, if one was given.
    pub token: Option<Token>,
    /// The certificates that the user trusts. If set, addresses without a scheme use HTTPS.
    pub roots: Option<RootCerts>,
    /// Called with a server whose connection had the token, and crossed a network without TLS.
    pub on_token_exposed: fn(&Server),
}

impl SeedServers {
    /// Returns the seeds of a command that has these servers in `--servers`, and no credentials.
    pub fn named(configured: Option<Servers>) -> Self {
        Self {
            source: configured.is_some().then_some(ServerSource::Flag),
            configured,
            layers: Layers::default(),
            token: None,
            roots: None,
            on_token_exposed: |_| {},
        }
    }

    /// Chooses the ledger for a command with this `purpose`.
    pub fn choose(&self, purpose: Purpose) -> Result<Choice, DiscoveryError> {
        let situation = Situation::read(&self.layers.given(), &self.layers.user_dirs, self.source);
        Ok(choice::choose(&situation, purpose, |ledger| self.peers_respond(ledger))?)
    }

    /// Finds the cluster of a command about the failover. Fetches the member list from its seeds,
    /// then the status of each member. `timeout` applies to each request.
    pub fn discover(&self, timeout: Duration) -> Result<Cluster, DiscoveryError> {
        Ok(self.reach(self.choose(Purpose::Failover)?, timeout))
    }

    /// Like [`Self::discover`], for the ledger in `choice`.
    pub fn reach(&self, choice: Choice, timeout: Duration) -> Cluster {
        let cluster = match choice.reason {
            Reason::NamedServers | Reason::PackageList if self.configured.is_some() => {
                let seeds = self.unverified().in_cluster(choice.ledger.cluster);
                Cluster::query(seeds, SeedOrigin::Named, timeout, |_| true)
            }
            Reason::Nothing => self.via_fallback(timeout),
            _ => self.via_own_nodes(&choice, timeout),
        };
        let is_exposed = |it: &&Server| cluster.seeds.token_for(it).is_some() && it.is_exposed();
        if let Some(server) = cluster.responders().find(is_exposed) {
            (self.on_token_exposed)(server);
        }
        Cluster { choice: Arc::new(choice), ..cluster }
    }

    /// Uses the chosen ledger's nodes on this host as seeds, or else their saved peers.
    fn via_own_nodes(&self, choice: &Choice, timeout: Duration) -> Cluster {
        let nodes = choice.processes.iter().filter(|it| it.kind != ProcessKind::Supervisor);
        let local = self.for_nodes(&nodes.collect_vec()).map(|seeds| {
            let seeds = seeds.in_cluster(choice.ledger.cluster);
            Cluster::query(seeds, SeedOrigin::LocalNode, timeout, |_| true)
        });
        let saved = match &local {
            Some(local) if local.is_reachable() => None,
            Some(_) | None => self.via_saved_peers(&choice.ledger, timeout),
        };
        match (local, saved) {
            (Some(local), Some(mut saved)) if !saved.is_reachable() => {
                saved.failures.splice(..0, local.failures);
                saved
            }
            (_, Some(cluster)) | (Some(cluster), None) => cluster,
            (None, None) => Cluster::new(self.fallback(), SeedOrigin::Stopped),
        }
    }

    /// Like [`Self::reach`], but waits briefly for a node that is starting on this host, and for a
    /// slow link to a configured server. `choice` is the first one for this `purpose`.
    pub fn wait_for(&self, purpose: Purpose, choice: Choice) -> Result<Cluster, DiscoveryError> {
        let started = clock::now();
        let mut cluster = self.reach(choice, STATUS_TIMEOUT);
        while !cluster.is_reachable() && started.elapsed() < STARTUP_TIMEOUT {
            let is_slow = matches!(cluster.origin, SeedOrigin::Named)
                && cluster.failures.iter().any(|(_, error)| error.is_timeout());
            if !is_slow && !local_node::is_any_started() {
                break;
            }
            sleep_blocking(STARTUP_POLL);
            cluster = self.reach(self.choose(purpose)?, STARTUP_TIMEOUT);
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

    /// Returns the cluster of one `node` of this user, which has announced itself. It must be that
    /// of `choice`.
    pub fn only(&self, node: &LocalNode, choice: Choice) -> Option<Cluster> {
        let seeds = self.for_nodes(&[node])?.in_cluster(choice.ledger.cluster);
        let cluster = Cluster::query(seeds, SeedOrigin::LocalNode, STATUS_TIMEOUT, |_| true);
        Some(Cluster {
            local_nodes: vec![node.clone()].into(),
            choice: Arc::new(choice),
            ..cluster
        })
    }

    /// Returns the configured seeds or the fallback ports, without contacting them.
    pub fn unverified(&self) -> Servers {
        self.configured.clone().map_or_else(|| self.fallback(), |it| self.with_credentials(it))
    }

    fn fallback(&self) -> Servers {
        let fallback: Servers = FALLBACK_SEEDS.parse().expect("the fallback seeds are valid");
        self.with_credentials(fallback.told_by(Provenance::Hearsay))
    }

    fn with_credentials(&self, servers: Servers) -> Servers {
        servers.with_token(self.token.clone()).with_roots(self.roots.clone())
    }

    /// Returns `nodes` as seeds. All run on this host, and either all or none are the user's own.
    pub fn for_nodes(&self, nodes: &[&LocalNode]) -> Option<Servers> {
        let addresses = nodes.iter().map(|node| &node.address);
        let roots = roots_of(nodes.iter().map(|node| (&node.certificate, &node.ca)));
        if nodes.first()?.is_trusted {
            let servers = Servers::new(nodes.iter().filter_map(|node| Server::of_own(node)));
            Some(self.with_credentials(servers.ok()?).with_roots(roots))
        } else if self.roots.is_some() {
            self.seeds_at(addresses, None, Provenance::Hearsay)
        } else {
            self.seeds_at(addresses, roots, Provenance::Stranger)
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

    /// Returns a node of `ledger` that has peers on other machines, and those peers.
    fn saved_peers<'a>(&self, ledger: &'a KnownLedger) -> Option<(&'a LedgerNode, Servers)> {
        let node = ledger.nodes.iter().find(|node| node.has_network_peers())?;
        let roots = roots_of([(&node.certificate, &node.ca)].into_iter());
        Some((node, self.seeds_at(&node.peers, roots, Provenance::Hearsay)?))
    }

    /// Returns true if something at a saved peer's address responds as a node of `ledger` would.
    fn peers_respond(&self, ledger: &KnownLedger) -> bool {
        let peers = self.saved_peers(ledger).map(|(_, peers)| peers);
        fetch_statuses(peers, STATUS_TIMEOUT).iter().any(|(_, response)| match response {
            Ok(status) => status.cluster_uuid == ledger.cluster,
            Err(error) => error.is_access_denied(),
        })
    }

    /// Uses the saved peers of a stopped local node as seeds, if they have TLS, and that node is
    /// still a member.
    fn via_saved_peers(&self, ledger: &KnownLedger, timeout: Duration) -> Option<Cluster> {
        let (node, peers) = self.saved_peers(ledger)?;
        // A cluster whose data here is deleted may have been given up.
        if ledger.is_gone() && !self.peers_respond(ledger) {
            return None;
        }
        if peers.iter().all(Server::is_trusted) {
            let seeds = peers.in_cluster(ledger.cluster);
            let accept = |status: &_| has_member(status, ledger.cluster, &node.advertise);
            return Some(Cluster::query(seeds, SeedOrigin::LocalNode, timeout, accept));
        }
        let own = self.seeds_at([&node.advertise], None, Provenance::Hearsay)?;
        Some(Cluster::new(own, SeedOrigin::StoppedNode(Box::new(node.clone()))))
    }

    /// Tries the default ports, and selects the cluster of the first node that responds.
    fn via_fallback(&self, timeout: Duration) -> Cluster {
        let mut first = None;
        let mut cluster =
            Cluster::query(self.fallback(), SeedOrigin::DefaultPorts, timeout, |status| {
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

/// Returns the roots for some nodes, of which each has its certificate and its CA. Returns `None` if
/// none of them serves HTTPS.
fn roots_of<'a>(
    nodes: impl Iterator<Item = (&'a Option<Vec<u8>>, &'a Option<PathBuf>)>,
) -> Option<RootCerts> {
    let (certificates, authorities): (Vec<_>, Vec<_>) = nodes.unzip();
    if certificates.iter().all(|certificate| certificate.is_none()) {
        return None;
    }
    let mut roots = RootCerts::pinned(certificates.into_iter().flatten().cloned());
    for ca in authorities.into_iter().flatten().filter(|ca| ca.is_file()) {
        // Ignore an unreadable file. A request to another member then fails, and suggests --ca.
        roots.extend(RootCerts::read(ca).unwrap_or_default());
    }
    Some(roots)
}
