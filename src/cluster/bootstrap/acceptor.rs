//! The Paxos acceptor for cluster bootstrap. The rules are pure functions on [`PaxosState`].
//! [`PaxosAcceptor`] persists the state before it responds.

use std::sync::Arc;

use parking_lot::Mutex;
use stegcluster_api::ident::{InstanceUuid, NodeName};
use stegcluster_api::machine::invite_advice;
use stegcluster_config::ServeConfig;
use stegcluster_config::datadir::{DataDir, DataDirError, Identity};
use stegcluster_platform::rt::RaftRt;

use super::message::{AcceptRequest, HelloResponse, PaxosVote, instance_digest};
use super::verify::{HELLO, PeerVerifier};
use super::{Ballot, BootstrapConfig, PaxosState, STATE_FILE};
use crate::peer::PeerError;
use crate::peer::addresses::PeerAddresses;
use crate::peer::link::LinkPool;
use crate::peer::routes::{Access, Rejection, Routes};
use crate::state::Dismissal;

pub(super) const PREPARE: &str = "/bootstrap/prepare";
pub(super) const ACCEPT: &str = "/bootstrap/accept";

/// The cluster could not be formed or joined.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Dismissed(Dismissal),
    /// The cluster does not accept this node's invitation, and a retry would not help.
    #[error("this node cannot join: {0}")]
    Invitation(PeerError),
    /// The listed nodes have a cluster, and this node has no invitation, secret or certificate.
    #[error(
        "{member} is in a cluster that has formed, and a node list admits nobody to it. To join, {}. \
         To form a new cluster instead, stop all nodes, and run `stegcluster start-over` on each machine",
        invite_advice(name.as_str())
    )]
    NoCredential { name: NodeName, member: NodeName },
}

impl PaxosState {
    /// Paxos phase 1a: picks a ballot above the promised one. Also promises the new ballot, so that
    /// it is never used twice.
    pub(super) fn next_ballot(&mut self, proposer: NodeName) -> (Ballot, PaxosVote) {
        let round = self.promised.as_ref().map_or(0, |promised| promised.round) + 1;
        let ballot = Ballot { round, proposer };
        let vote = self.prepare(&ballot);
        (ballot, vote)
    }

    /// Paxos phase 1b: promises not to accept a lower ballot.
    pub(super) fn prepare(&mut self, ballot: &Ballot) -> PaxosVote {
        if self.chosen.is_some() || self.promised.as_ref().is_some_and(|other| other > ballot) {
            return PaxosVote::No;
        }
        self.promised = Some(ballot.clone());
        PaxosVote::Yes { accepted: self.accepted.clone() }
    }

    /// Paxos phase 2b: accepts unless a higher ballot was promised.
    pub(super) fn accept(&mut self, accept: &AcceptRequest) -> PaxosVote {
        let vote = self.prepare(&accept.ballot);
        if vote != PaxosVote::No {
            self.accepted = Some((accept.ballot.clone(), accept.config.clone()));
        }
        vote
    }
}

/// This node's durable Paxos state, shared by the handlers and the proposer. Cheap to clone.
#[derive(Clone)]
pub struct PaxosAcceptor {
    pub(super) rt: RaftRt,
    pub(super) datadir: Arc<DataDir>,
    pub(super) config: Arc<ServeConfig>,
    addresses: PeerAddresses,
    state: Arc<Mutex<PaxosState>>,
}

impl PaxosAcceptor {
    /// Loads the Paxos state from the data directory.
    ///
    /// # Errors
    /// The data directory cannot be read.
    pub fn new(
        links: &LinkPool,
        datadir: Arc<DataDir>,
        config: Arc<ServeConfig>,
    ) -> Result<Self, BootstrapError> {
        let state = datadir.load(STATE_FILE)?.unwrap_or_default();
        Ok(Self {
            rt: links.rt().clone(),
            datadir,
            config,
            addresses: links.addresses().clone(),
            state: Arc::new(Mutex::new(state)),
        })
    }

    pub(super) fn identity(&self) -> Identity {
        self.datadir.identity()
    }

    pub(super) fn chosen(&self) -> Option<BootstrapConfig> {
        self.state.lock().chosen.clone()
    }

    /// Applies `update` to the state, and returns once the new state is durable.
    pub(super) async fn update<T: Send + 'static>(
        &self,
        update: impl FnOnce(&mut PaxosState) -> T + Send + 'static,
    ) -> Result<T, DataDirError> {
        let acceptor = self.clone();
        self.rt
            .blocking(move || {
                // Hold the lock during the write, so that no response is based on state that is not
                // durable yet. This can block `hello` on the Raft runtime, but only before Raft has
                // started.
                let mut state = acceptor.state.lock();
                let mut changed = state.clone();
                let result = update(&mut changed);
                if changed != *state {
                    acceptor.datadir.save(STATE_FILE, &changed)?;
                    *state = changed;
                }
                Ok(result)
            })
            .await
    }

    /// Erases the generated secret from a member's bootstrap config, so that it can never come back
    /// into use. Blocks on the disk.
    ///
    /// # Errors
    /// The disk failed.
    pub fn erase_secret(&self) -> Result<(), DataDirError> {
        // A member's state no longer changes, so the write needs no lock.
        if self.identity().cluster_uuid.is_none() {
            return Ok(());
        }
        let mut erased = self.state.lock().clone();
        let accepted = erased.accepted.iter_mut().map(|(_, config)| config);
        for config in accepted.chain(&mut erased.chosen) {
            config.secret = String::new().into();
        }
        if erased != *self.state.lock() {
            self.datadir.save(STATE_FILE, &erased)?;
            *self.state.lock() = erased;
        }
        Ok(())
    }

    /// Returns the result of `vote`. A member of a cluster always votes no, because it must not
    /// help to form another cluster.
    pub(super) async fn vote(
        &self,
        vote: impl FnOnce(&mut PaxosState) -> PaxosVote + Send + 'static,
    ) -> Result<PaxosVote, DataDirError> {
        if self.identity().cluster_uuid.is_some() {
            return Ok(PaxosVote::No);
        }
        self.update(vote).await
    }

    pub(super) fn hello(&self) -> HelloResponse {
        let identity = self.identity();
        let peers = self.config.peers.iter().map(|peer| peer.name.clone());
        HelloResponse {
            configured: peers.chain([identity.node.clone()]).collect(),
            name: identity.node,
            instance_digest: instance_digest(identity.instance),
            location: self.addresses.own(),
            cluster_name: self.config.cluster_name.clone(),
            cluster: identity.cluster_uuid,
            chosen: self.chosen(),
        }
    }
}

/// Mounts the handlers that form a new cluster.
pub(super) fn mount(routes: &mut Routes, acceptor: &PaxosAcceptor, verifier: &PeerVerifier) {
    let this = acceptor.clone();
    routes.json(HELLO, Access::Anyone, move |_, caller: Option<InstanceUuid>| {
        let mut hello = this.hello();
        // The bootstrap config contains the cluster secret. Reveal it only to founders. A founder
        // proves its identity by sending its instance id; other nodes know only a hash of that id.
        let is_founder =
            |config: &BootstrapConfig| caller.is_some_and(|id| config.founder(id).is_some());
        hello.chosen = hello.chosen.filter(is_founder);
        async move { Ok(hello) }
    });
    let this = acceptor.clone();
    let peers = verifier.clone();
    routes.json(PREPARE, Access::Joiners, move |envelope, (instance, ballot)| async move {
        peers.verify(&envelope, instance).await.map_err(Rejection::forbidden)?;
        this.vote(move |state| state.prepare(&ballot)).await.map_err(storage_error)
    });
    let this = acceptor.clone();
    let peers = verifier.clone();
    routes.json(ACCEPT, Access::Joiners, move |envelope, (instance, accept)| async move {
        peers.verify(&envelope, instance).await.map_err(Rejection::forbidden)?;
        this.vote(move |state| state.accept(&accept)).await.map_err(storage_error)
    });
}

fn storage_error(error: DataDirError) -> Rejection {
    tracing::error!(cause = %error, "could not save this node's vote on a new cluster");
    Rejection::unavailable(error)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use stegcluster_api::ident::{ClusterUuid, RaftId};
    use uuid::Uuid;

    use super::*;
    use crate::bootstrap::Founder;

    fn test_config(number: u128) -> BootstrapConfig {
        let founder = Founder {
            raft_id: RaftId(1),
            name: "n1".parse().unwrap(),
            instance_digest: instance_digest(InstanceUuid(Uuid::from_u128(number))),
            http_addr: String::new(),
            raft_addr: String::new(),
        };
        let secret = String::new().into();
        BootstrapConfig {
            cluster: ClusterUuid(Uuid::from_u128(number)),
            founders: vec![founder],
            secret,
        }
    }

    /// Runs one Paxos round. `reached[phase][node]` is true if that message is delivered.
    fn attempt(
        nodes: &mut [PaxosState],
        (proposer, participants): (usize, &[usize]),
        own: BootstrapConfig,
        reached: [&[bool]; 2],
    ) -> Option<BootstrapConfig> {
        let (ballot, first) = nodes[proposer].next_ballot(format!("n{proposer}").parse().unwrap());
        let mut votes = |reached: &[bool], vote: &dyn Fn(&mut PaxosState) -> PaxosVote| {
            let others = participants.iter().filter(|node| **node != proposer);
            let votes = others
                .map(|node| if reached[*node] { vote(&mut nodes[*node]) } else { PaxosVote::No });
            votes.collect::<Vec<_>>()
        };
        let mut prepared = votes(reached[0], &|state| state.prepare(&ballot));
        prepared.push(first);
        let config = super::super::proposer::choose(prepared, || own)?;
        let accept = AcceptRequest { ballot, config: config.clone() };
        let mut accepted = votes(reached[1], &|state| state.accept(&accept));
        accepted.push(nodes[proposer].accept(&accept));
        if accepted.contains(&PaxosVote::No) {
            return None;
        }
        nodes[proposer].chosen = Some(config.clone());
        Some(config)
    }

    proptest! {
        #![proptest_config(stegcluster_fixtures::proptest_config!())]

        /// All decisions are the same, no matter which nodes propose, which majorities take part,
        /// and which messages are lost.
        #[test]
        fn at_most_one_cluster_is_ever_decided(
            attempts in proptest::collection::vec(
                (0..5_usize, proptest::array::uniform3(proptest::collection::vec(
                    prop::bool::weighted(0.8), 5,
                ))),
                1..30,
            ),
            size in prop_oneof![Just(1_usize), Just(3), Just(5)],
        ) {
            let mut nodes = vec![PaxosState::default(); size];
            let mut decided: Option<BootstrapConfig> = None;
            for (round, (proposer, [included, first, second])) in attempts.into_iter().enumerate() {
                let proposer = proposer % size;
                let mut participants: Vec<usize> =
                    (0..size).filter(|node| included[*node] || *node == proposer).collect();
                if participants.len() * 2 <= size {
                    participants = (0..size).collect();
                }
                let own = test_config(round as u128 + 1);
                let quorum = (proposer, participants.as_slice());
                if let Some(result) = attempt(&mut nodes, quorum, own, [&first, &second]) {
                    if let Some(before) = &decided {
                        prop_assert_eq!(before, &result);
                    }
                    decided = Some(result);
                }
            }
        }
    }
}
