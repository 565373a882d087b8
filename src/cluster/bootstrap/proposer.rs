//! Discovers the configured peers, and then joins their cluster or proposes a new one. Begin with
//! [`Bootstrap::run`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_api::ident::{ClusterUuid, NodeName, RaftId, Term};
use stegcluster_api::machine::ISOLATION_ADVICE;
use stegcluster_config::{Entry, PeerConfig};
use stegcluster_platform::auth::{PeerAuth, SecretText};
use stegcluster_platform::clock;
use stegcluster_platform::observe::warnings::Warnings;

use crate::observe::events::{EventBus, EventKind};

#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};

use super::acceptor::{ACCEPT, BootstrapError, PREPARE, PaxosAcceptor};
use super::message::{AcceptRequest, HelloResponse, JoinGrant, JoinRequest, PaxosVote};
use super::verify::{HELLO, HELLO_TIMEOUT};
use super::{BootstrapConfig, Founder, MemberIdentity, join};
use crate::peer::PeerError;
use crate::peer::link::{Lane, LinkPool};
use crate::state::{REFUSED, refusal_warning};
use crate::view::majority;

/// The interval between discovery rounds.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between join requests while the cluster refuses them.
const REFUSED_INTERVAL: Duration = Duration::from_millis(250);
/// Includes the hello request with which the acceptor verifies the proposer.
const VOTE_TIMEOUT: Duration = HELLO_TIMEOUT.saturating_mul(2);
/// A node warns of missing nodes only after this time. Nodes that are started together find each
/// other sooner.
const WARN_AFTER: Duration = Duration::from_secs(1);
/// A lone node logs this many attempts, one per [`WARN_AFTER`]. By default, solo mode follows.
const LOGGED_ATTEMPTS_MAX: u32 = 4;
/// The maximum number of Paxos rounds in [`Bootstrap::form_without`].
const ATTEMPTS: usize = 5;
/// The subject of the warning that says what a node without a cluster waits for.
pub const BOOTSTRAP_WARNING: &str = "bootstrap";
/// The subject of the warning that another node rejects the proposal of a new cluster.
pub const VOTE_WARNING: &str = "bootstrap vote";

/// Finds or forms a cluster: see [`Bootstrap::run`]. Cheap to clone.
#[derive(Clone)]
pub struct Bootstrap {
    pub acceptor: PaxosAcceptor,
    pub links: LinkPool,
    pub events: EventBus,
    pub warnings: Warnings,
}

/// The result of one discovery round.
struct PeerDiscovery {
    /// This node, and each responding peer that already belongs to a cluster or was started with
    /// the same `--peers` names.
    present: Vec<HelloResponse>,
    /// The configured nodes that are not in `present`. The value describes a problem that an
    /// operator must fix, such as a wrong setting.
    missing: BTreeMap<NodeName, Option<String>>,
    /// Why a peer refuses this node. `None` if none does, or if another peer accepts it.
    refusal: Option<String>,
}

/// Logs the discovered peers, and the first failed attempts to gather all nodes.
#[derive(Default)]
struct ProgressLog {
    discovered: BTreeSet<NodeName>,
    attempts: u32,
}

impl ProgressLog {
    fn update(&mut self, me: &NodeName, present: &[HelloResponse], nodes: usize, waited: Duration) {
        for peer in present.iter().map(|hello| &hello.name).filter(|name| *name != me) {
            if self.discovered.insert(peer.clone()) {
                tracing::info!(%peer, "discovered peer {peer}");
            }
        }
        // The deployment guide expects this line from a lone node. Two of three votes would win.
        let is_alone = nodes > 1 && matches!(present, [own] if !own.has_cluster());
        let attempt = self.attempts + 1;
        if is_alone && attempt <= LOGGED_ATTEMPTS_MAX && waited >= WARN_AFTER * attempt {
            self.attempts = attempt;
            tracing::info!(
                attempt,
                "did not win election for term 1 (1/{nodes} votes): the first election \
                 starts only when all configured nodes respond"
            );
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
        if let Some(membership) = self.stored_membership() {
            return Ok(membership);
        }
        match self.acceptor.config.entry {
            Entry::Alone | Entry::Isolated | Entry::Init => self.form_single_node().await,
            Entry::Form => self.run_with_peers().await,
            Entry::Invited(_) | Entry::Join => self.join_contacts().await,
        }
    }

    /// Asks the nodes in `--join` and in the node list for a Raft id, until the cluster decides.
    async fn join_contacts(&self) -> Result<MemberIdentity, BootstrapError> {
        let addrs: Vec<String> = self.acceptor.config.contacts().map(|it| it.raft_addr).collect();
        let started = clock::now();
        loop {
            let warning = match self.join(&addrs).await {
                Ok(membership) => {
                    self.warnings.clear(BOOTSTRAP_WARNING);
                    return Ok(membership);
                }
                Err(BootstrapError::Peer(error)) if error.is_refusal() => {
                    return Err(BootstrapError::Invitation(error));
                }
                Err(BootstrapError::Peer(error)) if error.is_silence() => {
                    format!("{error}. If that address is right, {ISOLATION_ADVICE}")
                }
                Err(error @ BootstrapError::Peer(PeerError::Refused { .. })) => {
                    format!(
                        "{error}. Check the address, that its node runs, and that no firewall rejects the port"
                    )
                }
                Err(error @ (BootstrapError::Peer(_) | BootstrapError::Rejected(_))) => {
                    error.to_string()
                }
                Err(error) => return Err(error),
            };
            if started.elapsed() >= WARN_AFTER {
                self.warnings.set(BOOTSTRAP_WARNING, format!("this node has not joined yet: {warning}. If that cluster has ended, see `stegcluster start-over --help`"));
            }
            tokio::time::sleep(REFUSED_INTERVAL).await;
        }
    }

    /// Joins the cluster of the configured peers, or forms one with all of them.
    async fn run_with_peers(&self) -> Result<MemberIdentity, BootstrapError> {
        let peers = &self.acceptor.config.peers;
        tracing::info!(peers = peers.len(), "looking for a cluster, or for all nodes to form one");
        let me = self.acceptor.identity();
        let started = clock::now();
        let mut progress = ProgressLog::default();
        let membership = loop {
            let PeerDiscovery { present, missing, refusal } = self.discover().await;
            progress.update(&me.node, &present, peers.len() + 1, started.elapsed());
            #[cfg(feature = "simulation")]
            if mutation::is_active(Bug::FormByMajority)
                && present.len() * 2 > peers.len() + 1
                && !present.iter().any(HelloResponse::has_cluster)
            {
                self.propose(present.clone(), &missing.keys().cloned().collect()).await?;
            }
            let mut configs = present.iter().filter_map(|hello| hello.chosen.as_ref());
            if let Some(config) = configs.find(|config| config.founder(me.instance).is_some()) {
                break self.adopt(config.clone()).await?;
            }
            let members: Vec<&HelloResponse> =
                present.iter().filter(|hello| hello.has_cluster()).collect();
            if let (Some(member), PeerAuth::Secret(keyring)) = (members.first(), self.links.trust())
                && keyring.secret().is_none()
            {
                return Err(BootstrapError::NoCredential {
                    name: me.node,
                    member: member.name.clone(),
                });
            }
            // A silence does not end the warning. Among members, only a successful join does.
            if let Some(cause) = refusal {
                self.warnings.set(REFUSED, refusal_warning(cause));
            } else if present.len() > 1 && members.is_empty() {
                self.warnings.clear(REFUSED);
            }
            let warning = if !members.is_empty() {
                let addrs: Vec<String> = peers.iter().map(|it| it.raft_addr.clone()).collect();
                match self.join(&addrs).await {
                    Ok(membership) => break membership,
                    Err(error @ (BootstrapError::DataDir(_) | BootstrapError::Dismissed(_))) => {
                        return Err(error);
                    }
                    Err(BootstrapError::Peer(error)) if error.is_refusal() => {
                        self.warnings.set(REFUSED, refusal_warning(error));
                        self.warnings.clear(BOOTSTRAP_WARNING);
                        tokio::time::sleep(REFUSED_INTERVAL).await;
                        continue;
                    }
                    // Show the reason: usually, an operator must fix something.
                    Err(BootstrapError::Peer(PeerError::Rejected { reason, .. })) => reason,
                    Err(cause) => {
                        tracing::debug!(%cause, "could not join yet");
                        let names = join_names(members.iter().map(|member| &member.name));
                        format!(
                            "this node joins the cluster of {names} as soon as that cluster has a \
                             leader, which needs a majority of its members"
                        )
                    }
                }
            } else if !missing.is_empty() {
                missing_nodes_warning(&missing, peers.len() + 1)
            } else {
                // Only the node whose name sorts first proposes. One proposer is enough, since all
                // nodes must take part.
                if peers.iter().all(|peer| me.node < peer.name) {
                    self.propose(present, &BTreeSet::new()).await?;
                }
                "all configured nodes have responded, and are forming a cluster".to_owned()
            };
            if started.elapsed() >= WARN_AFTER {
                self.warnings.set(BOOTSTRAP_WARNING, warning);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        self.warnings.clear(BOOTSTRAP_WARNING);
        self.warnings.clear(REFUSED);
        self.warnings.clear(VOTE_WARNING);
        Ok(membership)
    }

    /// Forms a cluster without some of the configured nodes. The operator confirms that these nodes
    /// will never start, and never belonged to a cluster. [`Bootstrap::run`] notices the decision
    /// on every node that takes part, this one included.
    ///
    /// # Errors
    /// [`BootstrapError::Rejected`] if a cluster exists, an excluded node is running, another node
    /// is missing, the participants are not a majority, or no Paxos round succeeds.
    pub async fn form_without(&self, without: &BTreeSet<NodeName>) -> Result<(), BootstrapError> {
        for _ in 0..ATTEMPTS {
            let PeerDiscovery { present, mut missing, .. } = self.discover().await;
            missing.retain(|name, _| !without.contains(name));
            let reason = if let Some(member) = present.iter().find(|hello| hello.has_cluster()) {
                format!("{} belongs to a cluster, so no other one is formed", member.name)
            } else if let Some(running) = present.iter().find(|hello| without.contains(&hello.name))
            {
                format!("{} is running, so the cluster cannot be formed without it", running.name)
            } else if !missing.is_empty() {
                format!("{} must take part, and cannot now", join_names(missing.keys()))
            } else if present.len() < majority(self.acceptor.config.peers.len() + 1) {
                // Without a majority, two such requests could form two clusters.
                "a majority of the configured nodes must take part".to_owned()
            } else if self.propose(present, without).await? {
                return Ok(());
            } else {
                continue;
            };
            return Err(BootstrapError::Rejected(reason));
        }
        Err(BootstrapError::Rejected("the nodes did not agree; try again".to_owned()))
    }

    fn stored_membership(&self) -> Option<MemberIdentity> {
        let identity = self.acceptor.identity();
        let cluster = identity.cluster_uuid?;
        let raft_id = identity.raft_id?;
        let is_founder = |config: &BootstrapConfig| config.founder(identity.instance).is_some();
        let founders = self.acceptor.chosen().filter(is_founder);
        Some(MemberIdentity {
            cluster,
            raft_id,
            founders: founders.map_or_else(Arc::default, |config| config.founders.into()),
        })
    }

    async fn form_single_node(&self) -> Result<MemberIdentity, BootstrapError> {
        let config = new_config(vec![self.acceptor.hello()]);
        tracing::info!("no peers configured: forming a cluster of one node");
        self.adopt(config).await
    }

    /// Sends a hello request to every configured peer.
    async fn discover(&self) -> PeerDiscovery {
        let me = self.acceptor.hello();
        let ours = &self.acceptor.config.cluster_name;
        let instance = self.acceptor.identity().instance;
        let requests = self.acceptor.config.peers.iter().map(|peer| async move {
            (peer, self.call::<_, HelloResponse>(peer, HELLO, &instance, HELLO_TIMEOUT).await)
        });
        let mut present = Vec::new();
        let mut missing = BTreeMap::new();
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
                Ok(hello) if hello.name != name && !hello.has_cluster() => {
                    Some(format!("the node there has --id {}", hello.name))
                }
                Ok(hello) if !hello.has_cluster() && hello.configured != me.configured => {
                    Some(format!("its --peers are {}", join_names(&hello.configured)))
                }
                Ok(hello) => {
                    present.push(hello);
                    continue;
                }
                Err(error) if error.is_refusal() => {
                    refusal = Some(error.to_string());
                    Some(error.to_string())
                }
                Err(error @ PeerError::Rejected { .. }) => Some(error.to_string()),
                Err(_) => None,
            };
            missing.insert(name, cause);
        }
        if !present.is_empty() {
            refusal = None;
        }
        present.push(me);
        PeerDiscovery { present, missing, refusal }
    }

    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        peer: &PeerConfig,
        path: &'static str,
        message: &Q,
        timeout: Duration,
    ) -> Result<A, PeerError> {
        let link = self.links.to_node(&peer.name, &peer.raft_addr, Lane::Service);
        link.call(path, message, timeout).await
    }

    /// Runs one Paxos round with all configured nodes except `without`. Returns true if a config
    /// was chosen. Proposes `present` as founders, unless a node has already accepted a config.
    async fn propose(
        &self,
        present: Vec<HelloResponse>,
        without: &BTreeSet<NodeName>,
    ) -> Result<bool, BootstrapError> {
        let me = self.acceptor.identity().node;
        let (ballot, own) = self.acceptor.update(move |state| state.next_ballot(me)).await?;
        let mut votes = self.collect_votes(PREPARE, &ballot, without).await;
        votes.push(own);
        let Some(config) = choose(votes, || new_config(present)) else { return Ok(false) };

        let accept = AcceptRequest { ballot, config: config.clone() };
        let mut votes = self.collect_votes(ACCEPT, &accept, without).await;
        votes.push(self.acceptor.vote(move |state| state.accept(&accept)).await?);
        let decided = !votes.contains(&PaxosVote::No);
        if decided {
            // The other nodes learn the chosen config from this node's next hello response.
            self.links.set_secret(&config.secret);
            self.acceptor.update(move |state| state.chosen = Some(config)).await?;
        }
        Ok(decided)
    }

    /// Returns the votes of all peers except `without`. A failed request counts as a no, and a
    /// rejection also sets a warning.
    async fn collect_votes<Q: Serialize>(
        &self,
        path: &'static str,
        message: &Q,
        without: &BTreeSet<NodeName>,
    ) -> Vec<PaxosVote> {
        let peers = self.acceptor.config.peers.iter().filter(|peer| !without.contains(&peer.name));
        let request = (self.acceptor.identity().instance, message);
        let votes = join_all(peers.map(|peer| self.call(peer, path, &request, VOTE_TIMEOUT))).await;
        let mut errors = votes.iter().filter_map(|vote| vote.as_ref().err());
        if let Some(error) = errors.find(|error| matches!(error, PeerError::Rejected { .. })) {
            self.warnings.set(VOTE_WARNING, format!("this node cannot form a cluster: {error}"));
        }
        votes.into_iter().map(|vote| vote.unwrap_or(PaxosVote::No)).collect()
    }

    /// Persists the chosen `config` and this node's membership. This node must be a founder.
    async fn adopt(&self, config: BootstrapConfig) -> Result<MemberIdentity, BootstrapError> {
        let instance = self.acceptor.identity().instance;
        let raft_id = config.founder(instance).map(|founder| founder.raft_id);
        let raft_id = raft_id.expect("only a founder adopts a bootstrap config");
        let members: Vec<_> = config.founders.iter().map(|founder| founder.name.clone()).collect();
        let decided = config.clone();
        self.acceptor.update(move |state| state.chosen = Some(decided)).await?;
        tracing::info!(
            cluster = %config.cluster, founders = %join_names(&members), "the cluster is formed"
        );
        self.events.emit(Term(0), EventKind::Formed { members });
        let grant = JoinGrant {
            cluster: config.cluster,
            raft_id,
            secret: if self.links.generates_secret() { Some(config.secret) } else { None },
        };
        self.become_member(grant, config.founders.into()).await
    }

    async fn join(&self, addrs: &[String]) -> Result<MemberIdentity, BootstrapError> {
        let instance = self.acceptor.identity().instance;
        let request = JoinRequest::new(&self.acceptor.config, instance, &self.links);
        let grant = join::request_raft_id(&self.links, &request, addrs).await?;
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
        let mut identity = self.acceptor.identity();
        assert!(
            identity.cluster_uuid.is_none() || identity.raft_id.is_none(),
            "a data directory joins one cluster, once"
        );
        identity.cluster_uuid = Some(cluster);
        identity.raft_id = Some(raft_id);
        let datadir = Arc::clone(&self.acceptor.datadir);
        let to_save = secret.clone();
        let saving = move || {
            to_save.map_or(Ok(()), |secret| datadir.save_secret(&secret.to_file()))?;
            datadir.save_identity(&identity)
        };
        self.acceptor.rt.blocking(saving).await?;
        secret.iter().for_each(|secret| self.links.set_secret(secret));
        Ok(MemberIdentity { cluster, raft_id, founders })
    }
}

/// Returns the config of a new cluster with `nodes` as founders.
fn new_config(mut nodes: Vec<HelloResponse>) -> BootstrapConfig {
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let founders = nodes.into_iter().zip(1..).map(|(hello, id)| Founder {
        raft_id: RaftId(id),
        name: hello.name,
        instance_digest: hello.instance_digest,
        http_addr: hello.location.http_addr,
        raft_addr: hello.location.raft_addr,
    });
    BootstrapConfig {
        cluster: ClusterUuid(clock::uuid_v4()),
        founders: founders.collect(),
        secret: SecretText::generate(),
    }
}

/// Paxos phase 2a: returns the accepted config with the highest ballot, or `own` if there is none.
/// Returns `None` if any node voted no.
pub(super) fn choose(
    votes: Vec<PaxosVote>,
    own: impl FnOnce() -> BootstrapConfig,
) -> Option<BootstrapConfig> {
    let accepted = votes.into_iter().map(|vote| match vote {
        PaxosVote::Yes { accepted } => Some(accepted),
        PaxosVote::No => None,
    });
    let accepted: Option<Vec<_>> = accepted.collect();
    let highest = accepted?.into_iter().flatten().max_by(|(a, _), (b, _)| a.cmp(b));
    Some(highest.map_or_else(own, |(_, config)| config))
}

/// Returns a warning with the missing nodes and the remedy. `total` counts the configured nodes.
fn missing_nodes_warning(missing: &BTreeMap<NodeName, Option<String>>, total: usize) -> String {
    let with_reason = |(name, cause): (&NodeName, &Option<String>)| match cause {
        Some(cause) => format!("{name} ({cause})"),
        None => name.to_string(),
    };
    let nodes: Vec<String> = missing.iter().map(with_reason).collect();
    let nodes = nodes.join(", ");
    let fact = format!(
        "no cluster yet: it forms once all {total} configured nodes respond on their Raft \
         ports. Missing: {nodes}"
    );
    if missing.len() * 2 < total {
        format!(
            "{fact}. Only if these will never start, and never belonged to a cluster: stegcluster \
             members form --without {}",
            itertools::join(missing.keys(), ",")
        )
    } else {
        fact
    }
}

fn join_names<'a>(names: impl IntoIterator<Item = &'a NodeName>) -> String {
    names.into_iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_follows_the_missing_nodes() {
        let missing = ["n4", "n5"].map(|name| (name.parse().unwrap(), None));
        let expected = "n4, n5. Only if these will never start, and never belonged to a cluster: \
                        stegcluster members form --without n4,n5";
        assert!(missing_nodes_warning(&missing.into(), 5).ends_with(expected));
    }
}
