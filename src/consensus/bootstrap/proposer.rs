//! Finds a cluster for this node: asks the other nodes who they are, and then joins their cluster
//! or forms one with all of them. Begin with [`Formation::run`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::acceptor::{ACCEPT, FormationError, HELLO, Mounts, PREPARE};
use super::message::{Accept, Hello, Number, Vote};
use super::{Charter, Founder, Membership, join};
use crate::auth::SecretText;
use crate::clock;
use crate::config::PeerConfig;
use crate::consensus::peer::PeerError;
use crate::consensus::peer::link::{Lane, Links};
use crate::ident::{ClusterUuid, NodeName, RaftId, Term};
use crate::observe::events::{Change, Events};
use crate::observe::warnings::Warnings;
#[cfg(sim)]
use crate::sim::mutation::{self, Bug};

/// How long to wait before all configured nodes are asked again.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// A node warns of missing nodes only after this time. Nodes that are started together find each
/// other sooner.
const PATIENCE: Duration = Duration::from_secs(1);
/// How often [`Formation::form_without`] tries to get a decision.
const ATTEMPTS: usize = 5;
/// The subject of the warning that says what this node waits for.
const WARNING: &str = "formation";

/// Finds or forms a cluster: see [`Formation::run`]. Cheap to clone.
#[derive(Clone)]
pub struct Formation {
    pub mounts: Mounts,
    pub links: Links,
    pub events: Events,
    pub warnings: Warnings,
}

/// The result of asking all configured nodes.
struct Sight {
    /// This node, and all nodes that answered and either belong to a cluster or have the same list
    /// of nodes in their configuration.
    heard: Vec<Hello>,
    /// All other configured nodes. A reason is given if an operator must fix something, for example
    /// a wrong setting.
    missing: BTreeMap<NodeName, Option<String>>,
}

impl Formation {
    /// Waits until this node belongs to a cluster. Returns its membership, which is on stable
    /// storage by then.
    ///
    /// # Errors
    /// The data folder failed. All other errors lead to a retry.
    pub async fn run(&self) -> Result<Membership, FormationError> {
        if let Some(membership) = self.known() {
            return Ok(membership);
        }
        let peers = &self.mounts.config.peers;
        if peers.is_empty() {
            return self.found_alone().await;
        }
        tracing::info!(peers = peers.len(), "looking for a cluster, or for all nodes to form one");
        let me = self.mounts.identity();
        let begun = clock::now();
        let membership = loop {
            let Sight { heard, missing } = self.look().await;
            #[cfg(sim)]
            if mutation::is(Bug::FormByMajority)
                && heard.len() * 2 > peers.len() + 1
                && !heard.iter().any(Hello::has_cluster)
            {
                self.propose(heard.clone(), &missing.keys().cloned().collect()).await?;
            }
            let mut charters = heard.iter().filter_map(|hello| hello.charter.as_ref());
            if let Some(charter) = charters.find(|charter| charter.founder(me.instance).is_some()) {
                break self.adopt(charter.clone()).await?;
            }
            let members: Vec<&Hello> = heard.iter().filter(|hello| hello.has_cluster()).collect();
            let obstacle = if !members.is_empty() {
                match self.join(&members).await {
                    Ok(membership) => break membership,
                    Err(error @ FormationError::DataDir(_)) => return Err(error),
                    // Show the reason: usually, an operator must fix something.
                    Err(FormationError::Peer(PeerError::Rejected { reason, .. })) => reason,
                    Err(cause) => {
                        tracing::debug!(%cause, "could not join yet");
                        let names = names(members.iter().map(|member| &member.name));
                        format!(
                            "this node joins the cluster of {names} as soon as that cluster has a \
                             leader: start a majority of its members"
                        )
                    }
                }
            } else if !missing.is_empty() {
                waits_for(&missing, peers.len() + 1)
            } else {
                // Only the node whose name sorts first proposes. One proposer is enough, since all
                // nodes must take part.
                if peers.iter().all(|peer| me.node < peer.name) {
                    self.propose(heard, &BTreeSet::new()).await?;
                }
                "all configured nodes have answered, and are forming a cluster".to_owned()
            };
            if begun.elapsed() >= PATIENCE {
                self.warnings.set(WARNING, obstacle);
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        };
        self.warnings.clear(WARNING);
        Ok(membership)
    }

    /// Forms a cluster without some of the configured nodes. The operator confirms that these nodes
    /// will never start, and never belonged to a cluster. [`Formation::run`] notices the decision
    /// on every node that takes part, this one included.
    ///
    /// # Errors
    /// [`FormationError::Refused`] if the operator has to do something else first.
    pub async fn form_without(&self, without: &BTreeSet<NodeName>) -> Result<(), FormationError> {
        for _ in 0..ATTEMPTS {
            let Sight { heard, mut missing } = self.look().await;
            missing.retain(|name, _| !without.contains(name));
            let refusal = if let Some(member) = heard.iter().find(|hello| hello.has_cluster()) {
                format!("{} belongs to a cluster, which the others join by themselves", member.name)
            } else if let Some(here) = heard.iter().find(|hello| without.contains(&hello.name)) {
                format!("{} is running, so the cluster cannot be formed without it", here.name)
            } else if !missing.is_empty() {
                format!("{} must take part, and cannot now", names(missing.keys()))
            } else if heard.len() * 2 <= self.mounts.config.peers.len() + 1 {
                // Otherwise two such orders could form two clusters.
                "a majority of the configured nodes must take part".to_owned()
            } else if self.propose(heard, without).await? {
                return Ok(());
            } else {
                continue;
            };
            return Err(FormationError::Refused(refusal));
        }
        Err(FormationError::Refused("the nodes did not agree; try again".to_owned()))
    }

    fn known(&self) -> Option<Membership> {
        let identity = self.mounts.identity();
        let (cluster, raft_id) = (identity.cluster_uuid?, identity.raft_id?);
        let founds = |charter: &Charter| charter.founder(identity.instance).is_some();
        let founders = self.mounts.charter().filter(founds);
        Some(Membership {
            cluster,
            raft_id,
            founders: founders.map_or_else(Arc::default, |charter| charter.founders.into()),
        })
    }

    async fn found_alone(&self) -> Result<Membership, FormationError> {
        let charter = charter_of(vec![self.mounts.hello()]);
        tracing::info!("no peers configured: forming a cluster of one node");
        self.adopt(charter).await
    }

    /// Asks every configured node who it is.
    async fn look(&self) -> Sight {
        let (me, instance) = (self.mounts.hello(), self.mounts.identity().instance);
        let asking = self.mounts.config.peers.iter().map(|peer| async {
            (peer.name.clone(), self.ask::<_, Hello>(peer, HELLO, &instance).await)
        });
        let (mut heard, mut missing) = (Vec::new(), BTreeMap::new());
        for (name, answer) in join_all(asking).await {
            let trouble = match answer {
                Ok(hello) if hello.name != name => {
                    Some(format!("the node there has --id {}", hello.name))
                }
                Ok(hello) if !hello.has_cluster() && hello.configured != me.configured => {
                    Some(format!("its --peers are {}", names(&hello.configured)))
                }
                Ok(hello) => {
                    heard.push(hello);
                    continue;
                }
                Err(error @ (PeerError::Rejected { .. } | PeerError::Untrusted { .. })) => {
                    Some(error.to_string())
                }
                Err(_) => None,
            };
            missing.insert(name, trouble);
        }
        heard.push(me);
        Sight { heard, missing }
    }

    async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        peer: &PeerConfig,
        path: &'static str,
        message: &Q,
    ) -> Result<A, PeerError> {
        self.links.to(&peer.raft_addr, Lane::Service).call(path, message, ANSWER_MAX).await
    }

    /// Tries once to get a decision from all configured nodes except `without`. Returns true if it
    /// succeeds. The founders are the nodes in `heard`, unless a node has already accepted another
    /// charter.
    async fn propose(
        &self,
        heard: Vec<Hello>,
        without: &BTreeSet<NodeName>,
    ) -> Result<bool, FormationError> {
        let me = self.mounts.identity().node;
        let (ballot, own) = self.mounts.change(move |promises| promises.begin(me)).await?;
        let mut votes = self.votes(PREPARE, &ballot, without).await;
        votes.push(own);
        let Some(charter) = choose(votes, || charter_of(heard)) else { return Ok(false) };

        let accept = Accept { ballot, charter: charter.clone() };
        let mut votes = self.votes(ACCEPT, &accept, without).await;
        votes.push(self.mounts.vote(move |promises| promises.accept(&accept)).await?);
        let decided = !votes.contains(&Vote::No);
        if decided {
            // The other nodes learn of the decision when they next ask this node who it is.
            self.links.learn(&charter.secret);
            self.mounts.change(move |promises| promises.charter = Some(charter)).await?;
        }
        Ok(decided)
    }

    /// Returns the votes of all other configured nodes except `without`. A missing answer counts as
    /// a no.
    async fn votes<Q: Serialize>(
        &self,
        path: &'static str,
        message: &Q,
        without: &BTreeSet<NodeName>,
    ) -> Vec<Vote> {
        let peers = self.mounts.config.peers.iter().filter(|peer| !without.contains(&peer.name));
        let asking = peers.map(|peer| self.ask(peer, path, message));
        join_all(asking).await.into_iter().map(|answer| answer.unwrap_or(Vote::No)).collect()
    }

    /// Makes this node a member of the cluster that the charter founds. The charter must name it.
    async fn adopt(&self, charter: Charter) -> Result<Membership, FormationError> {
        let instance = self.mounts.identity().instance;
        let raft_id = charter.founder(instance).map(|founder| founder.raft_id);
        let raft_id = raft_id.expect("only a founder adopts a charter");
        let members: Vec<_> = charter.founders.iter().map(|founder| founder.name.clone()).collect();
        let decided = charter.clone();
        self.mounts.change(move |promises| promises.charter = Some(decided)).await?;
        tracing::info!(
            cluster = %charter.cluster, founders = %names(&members), "the cluster is formed"
        );
        self.events.emit(Term(0), Change::Formed { members });
        let number = Number {
            cluster: charter.cluster,
            raft_id,
            secret: self.links.makes_secret().then_some(charter.secret),
        };
        self.become_member(number, charter.founders.into()).await
    }

    async fn join(&self, members: &[&Hello]) -> Result<Membership, FormationError> {
        let addrs: Vec<String> = members.iter().map(|member| member.raft_addr.clone()).collect();
        let number = join::ask_for_number(&self.links, &self.mounts.join(None), &addrs).await?;
        tracing::info!(
            cluster = %number.cluster, raft_id = number.raft_id.0, "joining the cluster"
        );
        self.become_member(number, Arc::default()).await
    }

    async fn become_member(
        &self,
        number: Number,
        founders: Arc<[Founder]>,
    ) -> Result<Membership, FormationError> {
        let Number { cluster, raft_id, secret } = number;
        let mut identity = self.mounts.identity();
        identity.cluster_uuid = Some(cluster);
        identity.raft_id = Some(raft_id);
        let datadir = Arc::clone(&self.mounts.datadir);
        let kept = secret.clone();
        let saving = move || {
            kept.map_or(Ok(()), |secret| datadir.save_secret(&secret.to_file()))?;
            datadir.save_identity(&identity)
        };
        self.mounts.rt.blocking(saving).await?;
        secret.iter().for_each(|secret| self.links.learn(secret));
        Ok(Membership { cluster, raft_id, founders })
    }
}

/// Returns the charter of a new cluster with `nodes` as founders.
fn charter_of(mut nodes: Vec<Hello>) -> Charter {
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let founders = nodes.into_iter().zip(1..).map(|(hello, number)| Founder {
        raft_id: RaftId(number),
        name: hello.name,
        instance_digest: hello.instance_digest,
        http_addr: hello.http_addr,
        raft_addr: hello.raft_addr,
    });
    Charter {
        cluster: ClusterUuid(clock::fresh_uuid()),
        founders: founders.collect(),
        secret: SecretText::fresh(),
    }
}

/// Paxos phase 2a: returns the charter that was accepted under the highest ballot, or `own` if none
/// was accepted. Returns `None` if any node voted no.
pub(super) fn choose(votes: Vec<Vote>, own: impl FnOnce() -> Charter) -> Option<Charter> {
    let accepted = votes.into_iter().map(|vote| match vote {
        Vote::Yes { accepted } => Some(accepted),
        Vote::No => None,
    });
    let accepted: Option<Vec<_>> = accepted.collect();
    let highest = accepted?.into_iter().flatten().max_by(|(a, _), (b, _)| a.cmp(b));
    Some(highest.map_or_else(own, |(_, charter)| charter))
}

/// Returns a warning that names the missing nodes and says how an operator can help. `all` is the
/// number of configured nodes.
fn waits_for(missing: &BTreeMap<NodeName, Option<String>>, all: usize) -> String {
    let with_reason = |(name, trouble): (&NodeName, &Option<String>)| match trouble {
        Some(trouble) => format!("{name} ({trouble})"),
        None => name.to_string(),
    };
    let whom: Vec<String> = missing.iter().map(with_reason).collect();
    let whom = whom.join(", ");
    let mut text = format!(
        "no cluster yet: it forms once all {all} configured nodes are there. Start what is missing: \
         {whom}"
    );
    if missing.len() * 2 < all {
        let without = names(missing.keys()).replace(' ', "");
        text += ". Only if these will never start, and never belonged to a cluster: stegcluster ";
        text += &format!("members form --without {without}");
    }
    text
}

fn names<'a>(names: impl IntoIterator<Item = &'a NodeName>) -> String {
    names.into_iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}
