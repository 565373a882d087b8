//! Answers other nodes while a cluster forms. The Paxos rules are pure functions on [`Promises`].
//! [`Mounts`] saves their result before it answers.

use std::sync::{Arc, Mutex, PoisonError};

use super::message::{Accept, Hello, Join, Vote, digest_of};
use super::{Ballot, Charter, FILE, Promises};
use crate::config::ServeConfig;
use crate::consensus::peer::PeerError;
use crate::consensus::peer::routes::{Admit, Refusal, Routes};
use crate::consensus::raft::LateConsensus;
use crate::host::datadir::{DataDir, DataDirError, Identity};
use crate::host::rt::RaftRt;
use crate::ident::{InstanceUuid, NodeName, RaftId};

pub(super) const HELLO: &str = "/formation/hello";
pub(super) const PREPARE: &str = "/formation/prepare";
pub(super) const ACCEPT: &str = "/formation/accept";

/// The cluster could not be formed or joined.
#[derive(Debug, thiserror::Error)]
pub enum FormationError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("{0}")]
    Refused(String),
}

impl Promises {
    /// Paxos phase 1a: chooses a ballot above all ballots that this node has promised, and promises
    /// it. So the node never uses a ballot twice.
    pub(super) fn begin(&mut self, proposer: NodeName) -> (Ballot, Vote) {
        let round = self.promised.as_ref().map_or(0, |promised| promised.round) + 1;
        let ballot = Ballot { round, proposer };
        let vote = self.prepare(&ballot);
        (ballot, vote)
    }

    /// Paxos phase 1b: promises not to accept a lower ballot.
    pub(super) fn prepare(&mut self, ballot: &Ballot) -> Vote {
        if self.charter.is_some() || self.promised.as_ref().is_some_and(|other| other > ballot) {
            return Vote::No;
        }
        self.promised = Some(ballot.clone());
        Vote::Yes { accepted: self.accepted.clone() }
    }

    /// Paxos phase 2b: accepts unless a higher ballot was promised.
    pub(super) fn accept(&mut self, accept: &Accept) -> Vote {
        let vote = self.prepare(&accept.ballot);
        if vote != Vote::No {
            self.accepted = Some((accept.ballot.clone(), accept.charter.clone()));
        }
        vote
    }
}

/// The state that the formation's handlers and its proposer share. Cheap to clone.
#[derive(Clone)]
pub struct Mounts {
    pub(super) rt: RaftRt,
    pub(super) datadir: Arc<DataDir>,
    pub(super) config: Arc<ServeConfig>,
    promises: Arc<Mutex<Promises>>,
}

impl Mounts {
    /// # Errors
    /// The data folder cannot be read.
    pub fn new(
        rt: RaftRt,
        datadir: Arc<DataDir>,
        config: Arc<ServeConfig>,
    ) -> Result<Self, FormationError> {
        let promises = datadir.load(FILE)?.unwrap_or_default();
        Ok(Self { rt, datadir, config, promises: Arc::new(Mutex::new(promises)) })
    }

    pub(super) fn identity(&self) -> Identity {
        self.datadir.identity()
    }

    pub(super) fn charter(&self) -> Option<Charter> {
        self.lock().charter.clone()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Promises> {
        self.promises.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the promises, and returns when the change is on stable storage.
    pub(super) async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Promises) -> T + Send + 'static,
    ) -> Result<T, DataDirError> {
        let mounts = self.clone();
        self.rt
            .blocking(move || {
                // Hold the lock during the write: answers must leave in the order in which their
                // changes became durable. `hello` may wait for this lock on the Raft runtime, but
                // only before this node runs Raft.
                let mut promises = mounts.lock();
                let mut changed = promises.clone();
                let answer = change(&mut changed);
                if changed != *promises {
                    mounts.datadir.save(FILE, &changed)?;
                    *promises = changed;
                }
                Ok(answer)
            })
            .await
    }

    /// Returns the result of `vote`. A member of a cluster always votes no, because it must not
    /// help to form another cluster.
    pub(super) async fn vote(
        &self,
        vote: impl FnOnce(&mut Promises) -> Vote + Send + 'static,
    ) -> Result<Vote, DataDirError> {
        if self.identity().cluster_uuid.is_some() {
            return Ok(Vote::No);
        }
        self.change(vote).await
    }

    /// Returns this node's request to join a cluster.
    pub(super) fn join(&self, raft_id: Option<RaftId>) -> Join {
        let Identity { node, instance, .. } = self.identity();
        let (http_addr, raft_addr) =
            (self.config.advertise.clone(), self.config.raft_advertise.clone());
        Join { name: node, instance, http_addr, raft_addr, raft_id }
    }

    pub(super) fn hello(&self) -> Hello {
        let identity = self.identity();
        let peers = self.config.peers.iter().map(|peer| peer.name.clone());
        Hello {
            configured: peers.chain([identity.node.clone()]).collect(),
            name: identity.node,
            instance_digest: digest_of(identity.instance),
            http_addr: self.config.advertise.clone(),
            raft_addr: self.config.raft_advertise.clone(),
            cluster: identity.cluster_uuid,
            charter: self.charter(),
        }
    }
}

/// Mounts the handlers of formation and joining.
pub fn mount(routes: &mut Routes, mounts: &Mounts, late: &LateConsensus) {
    let m = mounts.clone();
    routes.json(HELLO, Admit::Strangers, move |envelope, asker: InstanceUuid| {
        let mut hello = m.hello();
        // The charter contains the cluster's secret. A caller that does not know the secret gets
        // the charter only if it is a founder. Its instance id proves that, because other nodes
        // know only the digest of the id.
        let founds = |charter: &Charter| charter.founder(asker).is_some();
        hello.charter = hello.charter.filter(|c| envelope.stranger.is_none() || founds(c));
        async move { Ok(hello) }
    });
    let m = mounts.clone();
    routes.json(PREPARE, Admit::Newcomers, move |_, ballot: Ballot| {
        let m = m.clone();
        async move { m.vote(move |promises| promises.prepare(&ballot)).await.map_err(broken) }
    });
    let m = mounts.clone();
    routes.json(ACCEPT, Admit::Newcomers, move |_, accept: Accept| {
        let m = m.clone();
        async move { m.vote(move |promises| promises.accept(&accept)).await.map_err(broken) }
    });
    super::join::mount(routes, mounts, late);
}

fn broken(error: DataDirError) -> Refusal {
    tracing::error!(cause = %error, "could not save this node's vote on a new cluster");
    Refusal::unavailable(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::bootstrap::Founder;
    use crate::ident::{ClusterUuid, RaftId};
    use proptest::prelude::*;
    use uuid::Uuid;

    fn charter(number: u128) -> Charter {
        let founder = Founder {
            raft_id: RaftId(1),
            name: "n1".parse().unwrap(),
            instance_digest: digest_of(InstanceUuid(Uuid::from_u128(number))),
            http_addr: String::new(),
            raft_addr: String::new(),
        };
        let secret = String::new().into();
        Charter { cluster: ClusterUuid(Uuid::from_u128(number)), founders: vec![founder], secret }
    }

    /// Lets `proposer` try once to get a decision from `participants`. `reached` contains, for each
    /// of the two phases, which nodes get the message.
    fn attempt(
        nodes: &mut [Promises],
        (proposer, participants): (usize, &[usize]),
        own: Charter,
        reached: [&[bool]; 2],
    ) -> Option<Charter> {
        let (ballot, first) = nodes[proposer].begin(format!("n{proposer}").parse().unwrap());
        let mut votes = |reached: &[bool], vote: &dyn Fn(&mut Promises) -> Vote| {
            let others = participants.iter().filter(|node| **node != proposer);
            let votes =
                others.map(|node| if reached[*node] { vote(&mut nodes[*node]) } else { Vote::No });
            votes.collect::<Vec<_>>()
        };
        let mut prepared = votes(reached[0], &|promises| promises.prepare(&ballot));
        prepared.push(first);
        let charter = super::super::proposer::choose(prepared, || own)?;
        let accept = Accept { ballot, charter: charter.clone() };
        let mut accepted = votes(reached[1], &|promises| promises.accept(&accept));
        accepted.push(nodes[proposer].accept(&accept));
        if accepted.contains(&Vote::No) {
            return None;
        }
        nodes[proposer].charter = Some(charter.clone());
        Some(charter)
    }

    proptest! {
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
            let mut nodes = vec![Promises::default(); size];
            let mut decided: Option<Charter> = None;
            for (number, (proposer, [with, first, second])) in attempts.into_iter().enumerate() {
                let proposer = proposer % size;
                let mut participants: Vec<usize> =
                    (0..size).filter(|node| with[*node] || *node == proposer).collect();
                if participants.len() * 2 <= size {
                    participants = (0..size).collect();
                }
                let own = charter(number as u128 + 1);
                let whom = (proposer, participants.as_slice());
                if let Some(result) = attempt(&mut nodes, whom, own, [&first, &second]) {
                    if let Some(before) = &decided {
                        prop_assert_eq!(before, &result);
                    }
                    decided = Some(result);
                }
            }
        }
    }
}
