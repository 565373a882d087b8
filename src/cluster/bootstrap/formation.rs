//! Discovers the configured peers, and then joins their cluster or forms a new one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use itertools::Itertools as _;
use stegcluster_api::ident::{ClusterUuid, NodeName, RaftId, Term};
use stegcluster_config::{PeerConfig, Start};
use stegcluster_platform::auth::SecretText;
use stegcluster_platform::clock;
#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};
use stegcluster_platform::step::Step;

use super::message::{FETCH, HelloResponse, JoinGrant, JoinRequest};
use super::{
    Bootstrap, BootstrapConfig, BootstrapError, Founder, FounderState, MemberIdentity, join,
};
use crate::observe::events::EventKind;
use crate::peer::PeerError;
use crate::peer::link::Lane;

/// The interval between discovery rounds.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between join requests while the cluster refuses them.
const REFUSED_INTERVAL: Duration = Duration::from_millis(250);
/// Includes the member's own requests, to the other founders and back to this node.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// A node warns of missing nodes only after this time. Nodes that are started together find each
/// other sooner.
const WARN_AFTER: Duration = Duration::from_secs(1);
/// The subject of the warning that says what a node without a cluster waits for.
pub const BOOTSTRAP_WARNING: &str = "bootstrap";

/// The result of one discovery round.
struct PeerDiscovery<'a> {
    /// Each responding peer that belongs to a cluster, or was started with the same `--peers`
    /// names.
    present: Vec<HelloResponse>,
    /// The entries of the list at whose addresses the node belongs to a cluster.
    members: Vec<&'a PeerConfig>,
    /// The configured nodes that are not in `present`. The value describes a problem that an
    /// operator must fix, such as a wrong setting.
    missing: BTreeMap<NodeName, Option<String>>,
    /// The error of each request that got no response.
    silences: Vec<(NodeName, PeerError)>,
    /// Why a peer refuses this node. `None` if none does, or if another peer accepts it.
    refusal: Option<String>,
}

/// The result of one attempt to found a cluster, or to enter one.
enum Attempt {
    Succeeded(MemberIdentity),
    /// The last node has just started, and the others need a moment to find it.
    TooEarly,
    /// `warning` says what the node waits for.
    Waiting {
        warning: String,
    },
    Refused(PeerError),
}

/// Logs the failed attempts to reach the other nodes.
struct ProgressLog {
    failed_attempts: BTreeMap<NodeName, u32>,
    /// The node logs its attempts again once it has waited this long. The time doubles, so that a
    /// node that waits for hours does not fill its log.
    next_lines_after: Duration,
}

impl ProgressLog {
    fn new() -> Self {
        Self { failed_attempts: BTreeMap::new(), next_lines_after: WARN_AFTER }
    }

    fn update(&mut self, discovery: &PeerDiscovery<'_>, nodes: usize, waited: Duration) {
        // A cluster that exists already needs no first election.
        let is_due = waited >= self.next_lines_after && discovery.members.is_empty();
        for (peer, cause) in &discovery.silences {
            let attempt = self.failed_attempts.entry(peer.clone()).or_default();
            *attempt = attempt.saturating_add(1);
            if is_due {
                tracing::info!(
                    %peer, attempt, %cause,
                    "could not reach {peer} (attempt {attempt}); no election can begin until all \
                     {nodes} nodes of the list respond"
                );
            }
        }
        if is_due {
            self.next_lines_after = waited * 2;
        }
    }
}

impl Bootstrap {
    /// Waits until this node belongs to a cluster. Persists and returns the cluster id and this
    /// node's Raft id.
    ///
    /// # Errors
    /// The data directory failed, a running member has this node's name, or it has no valid
    /// credential. All other errors lead to a retry.
    pub async fn run(&self) -> Result<MemberIdentity, BootstrapError> {
        let identity = self.datadir.identity();
        let chosen = self.state.lock().await.chosen.clone();
        let chosen = chosen.filter(|config| config.founder(identity.instance).is_some());
        if let Some((cluster, raft_id)) = identity.cluster_uuid.zip(identity.raft_id) {
            let founders = chosen.map_or_else(Arc::default, |config| config.founders.into());
            return Ok(MemberIdentity { cluster, raft_id, founders });
        }
        let membership = match (chosen, &self.config.start) {
            // A crash has interrupted the adoption.
            (Some(config), _) => self.adopt(config).await,
            (None, Start::Init) => self.found(Vec::new()).await,
            (None, Start::Form) => self.run_with_peers().await,
            (
                None,
                Start::Invited(_)
                | Start::JoinWithSecret
                | Start::Resume
                | Start::NoNode
                | Start::Isolated,
            ) => self.join_contacts().await,
        };
        self.warnings.clear(BOOTSTRAP_WARNING);
        self.refusal.clear();
        membership
    }

    /// Asks the nodes in `--join` and in the node list for a Raft id, until the cluster decides.
    async fn join_contacts(&self) -> Result<MemberIdentity, BootstrapError> {
        let started = clock::now();
        loop {
            let warning = match self.join().await {
                Ok(membership) => return Ok(membership),
                Err(BootstrapError::Peer(error)) if error.is_refusal() => {
                    return Err(BootstrapError::Invitation(error));
                }
                Err(BootstrapError::Peer(error)) if error.is_silence() => {
                    format!("{error}; if that address is right, {}", Step::CheckIsolation)
                }
                Err(error @ BootstrapError::Peer(PeerError::Refused { .. })) => {
                    format!(
                        "{error}; check the address, that its node runs, and that no firewall \
                         rejects the port"
                    )
                }
                Err(error @ (BootstrapError::Peer(_) | BootstrapError::Rejected(_))) => {
                    error.to_string()
                }
                Err(error) => return Err(error),
            };
            if started.elapsed() >= WARN_AFTER {
                let warning = format!("this node has not joined yet: {warning}");
                self.warnings.set(BOOTSTRAP_WARNING, warning);
            }
            tokio::time::sleep(REFUSED_INTERVAL).await;
        }
    }

    /// Joins the cluster of the configured peers, or forms one with all of them.
    async fn run_with_peers(&self) -> Result<MemberIdentity, BootstrapError> {
        let peers = &self.config.peers;
        tracing::info!(
            "waiting for the other nodes: {}",
            peers.iter().map(|it| &it.name).join(", ")
        );
        let nodes = peers.len() + 1;
        let started = clock::now();
        let mut progress = ProgressLog::new();
        let mut last_incomplete = started;
        loop {
            let discovery = self.discover().await;
            discovery.present.iter().for_each(|hello| self.links.log_discovery(&hello.name));
            progress.update(&discovery, nodes, started.elapsed());
            let PeerDiscovery { present, members, missing, refusal, .. } = discovery;
            // A silence does not end the warning. Among members, only a successful join does.
            if let Some(cause) = refusal {
                self.refusal.set(cause);
            } else if !present.is_empty() && members.is_empty() {
                self.refusal.clear();
            }
            let attempt = if members.is_empty() {
                if !missing.is_empty() {
                    last_incomplete = clock::now();
                }
                self.try_found(present, &missing, last_incomplete).await?
            } else {
                self.try_enter(&members).await?
            };
            let delay = match attempt {
                Attempt::Succeeded(identity) => return Ok(identity),
                Attempt::TooEarly => POLL_INTERVAL,
                Attempt::Waiting { warning } => {
                    if started.elapsed() >= WARN_AFTER {
                        self.warnings.set(BOOTSTRAP_WARNING, warning);
                    }
                    POLL_INTERVAL
                }
                Attempt::Refused(error) => {
                    self.refusal.set(error);
                    self.warnings.clear(BOOTSTRAP_WARNING);
                    REFUSED_INTERVAL
                }
            };
            tokio::time::sleep(delay).await;
        }
    }

    /// Founds the cluster if this node has the first name of the list, and enough of the `present`
    /// nodes wait for it. `last_incomplete` is when a node of the list was last missing.
    async fn try_found(
        &self,
        present: Vec<HelloResponse>,
        missing: &BTreeMap<NodeName, Option<String>>,
        last_incomplete: clock::Instant,
    ) -> Result<Attempt, BootstrapError> {
        let peers = &self.config.peers;
        let first = peers.iter().map(|peer| &peer.name).fold(&self.config.id, Ord::min);
        let founder = present.iter().find(|hello| hello.name == *first);
        *self.awaits.lock() = founder.map(|hello| hello.instance_digest);
        let own_digest = self.hello().instance_digest;
        let votes = 1 + present.iter().filter(|it| it.awaits == Some(own_digest)).count();
        if *first == self.config.id && votes >= votes_needed(peers.len() + 1) {
            Ok(Attempt::Succeeded(self.found(present).await?))
        } else if missing.is_empty() && last_incomplete.elapsed() < WARN_AFTER {
            Ok(Attempt::TooEarly)
        } else {
            Ok(Attempt::Waiting { warning: waiting_warning(missing, peers, first) })
        }
    }

    /// Like [`Self::enter`], but fails only if a later attempt cannot help.
    async fn try_enter(&self, members: &[&PeerConfig]) -> Result<Attempt, BootstrapError> {
        *self.awaits.lock() = None;
        match self.enter(members).await {
            Ok(identity) => Ok(Attempt::Succeeded(identity)),
            Err(BootstrapError::Peer(error)) if error.is_refusal() => Ok(Attempt::Refused(error)),
            // Show the reason: usually, an operator must fix something.
            Err(BootstrapError::Peer(PeerError::Rejected { reason, .. })) => {
                Ok(Attempt::Waiting { warning: reason })
            }
            Err(cause @ (BootstrapError::Peer(_) | BootstrapError::Rejected(_))) => {
                tracing::debug!(%cause, "could not join yet");
                let warning = format!(
                    "this node joins the cluster of {} as soon as that cluster has a leader, which \
                     needs a majority of its members",
                    members.iter().map(|member| &member.name).join(", ")
                );
                Ok(Attempt::Waiting { warning })
            }
            Err(error) => Err(error),
        }
    }

    /// Enters the cluster of the listed `members`: as one of its founders, or else with the secret.
    async fn enter(&self, members: &[&PeerConfig]) -> Result<MemberIdentity, BootstrapError> {
        let instance = self.datadir.identity().instance;
        let mut failure = None;
        for member in members {
            let link = self.links.to_node(&member.name, &member.raft_addr, Lane::Service);
            match link.call::<_, Option<BootstrapConfig>>(FETCH, &instance, FETCH_TIMEOUT).await {
                Ok(Some(config)) => return self.adopt(config).await,
                Ok(None) => {}
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) => Err(error.into()),
            None if self.links.lacks_secret() => Err(BootstrapError::NoCredential {
                name: self.config.id.clone(),
                member: members[0].name.clone(),
            }),
            None => self.join().await,
        }
    }

    /// Sends a hello request to every configured peer.
    async fn discover(&self) -> PeerDiscovery<'_> {
        let me = self.hello();
        let ours = &self.config.cluster_name;
        let requests = self.config.peers.iter().map(|peer| async move {
            let link = self.links.to_node(&peer.name, &peer.raft_addr, Lane::Service);
            (peer, join::greet(&link).await)
        });
        let mut present = Vec::new();
        let mut members = Vec::new();
        let mut missing = BTreeMap::new();
        let mut silences = Vec::new();
        let mut refusal = None;
        for (peer, response) in join_all(requests).await {
            let name = peer.name.clone();
            let cause = match response {
                Ok(HelloResponse { cluster_name: theirs, .. }) if theirs != *ours => {
                    let cause =
                        format!("its cluster is called {theirs}, and this node's is called {ours}");
                    refusal = Some(format!("{name}: {cause}"));
                    Some(cause)
                }
                // The members of a cluster may have swapped their addresses.
                Ok(hello) if hello.name != name && hello.cluster.is_none() => {
                    Some(format!("the node there has --id {}", hello.name))
                }
                Ok(hello) if hello.cluster.is_none() && hello.configured != me.configured => {
                    Some(format!("its --peers are {}", hello.configured.iter().join(", ")))
                }
                Ok(hello) if hello.cluster.is_none() && hello.has_tokens != me.has_tokens => {
                    let lacking = if me.has_tokens { &name } else { &me.name };
                    Some(format!("{lacking} needs --tokens and a copy of the tokens file too"))
                }
                Ok(hello) => {
                    if hello.cluster.is_some() {
                        members.push(peer);
                    }
                    present.push(hello);
                    continue;
                }
                Err(error) if error.is_refusal() => {
                    refusal = Some(error.to_string());
                    Some(error.to_string())
                }
                Err(error @ PeerError::Rejected { .. }) => Some(error.to_string()),
                Err(error) => {
                    silences.push((name.clone(), error));
                    None
                }
            };
            missing.insert(name, cause);
        }
        if !present.is_empty() {
            refusal = None;
        }
        PeerDiscovery { present, members, missing, silences, refusal }
    }

    /// Founds a cluster with the `others`.
    async fn found(&self, others: Vec<HelloResponse>) -> Result<MemberIdentity, BootstrapError> {
        let nodes = std::iter::once(self.hello()).chain(others);
        let founders = nodes.zip(1..).map(|(hello, id)| Founder {
            raft_id: RaftId(id),
            name: hello.name,
            instance_digest: hello.instance_digest,
            http_addr: hello.location.http_addr,
            raft_addr: hello.location.raft_addr,
        });
        let secret =
            if self.links.lacks_secret() { SecretText::generate() } else { SecretText::default() };
        let cluster = ClusterUuid(clock::uuid_v4());
        self.adopt(BootstrapConfig { cluster, founders: founders.collect(), secret }).await
    }

    /// Persists `config`, and then this node's membership.
    async fn adopt(&self, config: BootstrapConfig) -> Result<MemberIdentity, BootstrapError> {
        let Some(&Founder { raft_id, .. }) = config.founder(self.datadir.identity().instance)
        else {
            return Err(BootstrapError::Rejected("this node is not among the founders".to_owned()));
        };
        let ids = config.founders.iter().map(|founder| founder.raft_id);
        let pending = ids.filter(|id| *id != raft_id).collect();
        self.update(|state| {
            *state = FounderState { chosen: Some(config.clone()), pending, uses_secret: true }
        })
        .await?;

        let BootstrapConfig { cluster, founders, secret } = config;
        let members = founders.iter().map(|founder| founder.name.clone()).collect_vec();
        tracing::info!(%cluster, founders = %members.iter().join(", "), "the cluster is formed");
        self.events.emit(Term(0), EventKind::Formed { members });
        let secret = if secret.expose().is_empty() { None } else { Some(secret) };
        self.become_member(JoinGrant { cluster, raft_id, secret }, founders.into()).await
    }

    async fn join(&self) -> Result<MemberIdentity, BootstrapError> {
        let addrs = self.config.contacts().map(|contact| contact.raft_addr).collect_vec();
        let request = JoinRequest::new(&self.config, self.datadir.identity().instance, &self.links);
        let grant = join::request_raft_id(&self.links, &request, &addrs).await?;
        tracing::info!(
            cluster = %grant.cluster, raft_id = grant.raft_id.0, "joining the cluster"
        );
        self.become_member(grant, Arc::default()).await
    }

    async fn become_member(
        &self,
        grant: JoinGrant,
        founders: Arc<[Founder]>,
    ) -> Result<MemberIdentity, BootstrapError> {
        let JoinGrant { cluster, raft_id, secret } = grant;
        let mut identity = self.datadir.identity();
        assert!(
            identity.cluster_uuid.is_none() || identity.raft_id.is_none(),
            "a data directory joins one cluster, once"
        );
        identity.cluster_uuid = Some(cluster);
        identity.raft_id = Some(raft_id);
        let datadir = Arc::clone(&self.datadir);
        let to_save = secret.clone();
        let saving = move || {
            to_save.map_or(Ok(()), |secret| datadir.save_secret(&secret.to_file()))?;
            datadir.save_identity(&identity)
        };
        self.links.rt().blocking(saving).await?;
        secret.iter().for_each(|secret| self.links.set_secret(secret));
        Ok(MemberIdentity { cluster, raft_id, founders })
    }
}

/// Returns how many of the configured `nodes` must take part in a formation: all of them.
fn votes_needed(nodes: usize) -> usize {
    #[cfg(feature = "simulation")]
    if mutation::is_active(Bug::FormByMajority) {
        return crate::view::majority(nodes);
    }
    nodes
}

/// Says what a node waits for while none of its `peers` has a cluster.
fn waiting_warning(
    missing: &BTreeMap<NodeName, Option<String>>,
    peers: &[PeerConfig],
    first: &NodeName,
) -> String {
    if missing.is_empty() {
        return format!(
            "no cluster yet: this node reaches all others, but {first} and each of them must \
             reach each other; check that all have the same --peers, and that no firewall blocks \
             a Raft port"
        );
    }
    let with_reason = |PeerConfig { name, raft_addr, .. }: &PeerConfig| match missing.get(name)? {
        Some(cause) => Some(format!("{name} ({cause})")),
        None => Some(format!("{name} (tried at {raft_addr})")),
    };
    format!(
        "no cluster yet: it forms once all {} nodes of the list respond, and still waits for {}; \
         start every node of the list",
        peers.len() + 1,
        peers.iter().filter_map(with_reason).join(", ")
    )
}
