//! The state of a node. Writes, `/readyz`, the status and the metrics all read it. Begin with
//! [`NodeState::derive`], which has all transitions. `replica::state` collects its input, and
//! publishes the result.
//!
//! ```text
//!  Forming ──▶ Joining ──▶ Member
//!
//!  any of these ◀──▶ Solo: it has had no quorum for some time.
//!  any state    ───▶ Failed: its disk has failed, or its files are missing.
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use stegcluster_api::cluster::{NodeCondition, NodeMode};
use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_config::datadir::OUTDATED;
use stegcluster_platform::observe::warnings::Warnings;
use stegcluster_platform::step::{NodeRef, Step};
use tokio::sync::watch;

use crate::view::{RaftConfig, VOTERS_MAX};

/// What a node is, and so what it does with a write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NodeState {
    /// The node belongs to no cluster yet. A write waits for one.
    #[default]
    Forming,
    /// The node has a cluster, but not yet its place in Raft's configuration. A write goes to the
    /// leader.
    Joining {
        /// The node reaches a leader that commits.
        has_quorum: bool,
    },
    /// A write goes to the leader.
    Member {
        /// The node reaches a leader that commits.
        has_quorum: bool,
    },
    /// The node has had no quorum for some time. A write fails at once.
    Solo,
    /// The node can store nothing, and rejects writes.
    Failed(NodeCondition),
}

/// The subject of the warning of a [`PeerRefusal`].
pub const REFUSED_WARNING: &str = "refused";

/// Whether another node refuses this one, because it has another cluster, cluster name or secret, or
/// does not admit it. It may be a peer, or a stranger who now has a peer's address. Clones share
/// their state.
#[derive(Debug, Clone)]
pub struct PeerRefusal {
    is_refused: Arc<AtomicBool>,
    own_name: NodeName,
    warnings: Warnings,
}

impl PeerRefusal {
    /// Returns the state of the node `own_name`, which nobody refuses yet. Each refusal will also be
    /// one of its `warnings`.
    pub fn new(own_name: NodeName, warnings: Warnings) -> Self {
        Self { is_refused: Arc::default(), own_name, warnings }
    }

    /// Records that a node refuses this one, for this `cause`.
    pub fn set(&self, cause: impl std::fmt::Display) {
        let warning = format!(
            "another node refuses this one: {cause}. After you have corrected a setting or the \
             secret file of this node, {}",
            Step::Restart(NodeRef::named(&self.own_name))
        );
        self.warnings.set(REFUSED_WARNING, warning);
        self.is_refused.store(true, Ordering::Relaxed);
    }

    /// Records that no node is known to refuse this one.
    pub fn clear(&self) {
        self.is_refused.store(false, Ordering::Relaxed);
        self.warnings.clear(REFUSED_WARNING);
    }

    /// Returns true from [`Self::set`] until [`Self::clear`].
    pub fn is_set(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }
}

/// Why a node must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Dismissal {
    #[error("this node was removed from its cluster")]
    Removed,
    #[error("this node was replaced: another machine or data directory has joined under its name")]
    Replaced,
    #[error("another machine runs as the member with this node's name, at {raft_addr}")]
    NameInUse { raft_addr: String },
    #[error("the data of {name} {OUTDATED}")]
    Outdated { name: NodeName },
}

/// A node's place in Raft's configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Place {
    /// The node has neither formed nor joined a cluster yet.
    #[default]
    NoCluster,
    /// The node is not listed yet, or waits for its promotion.
    Pending,
    /// The node is a learner, and stays one for now: the cluster has [`VOTERS_MAX`] voters.
    NonVoter,
    /// The node votes. During joint consensus, it is in both sets of voters.
    Voter,
}

impl Place {
    /// Returns the place of `me`. During joint consensus, a new voter is in only one set, and
    /// cannot yet take the place of another voter.
    pub fn of(me: RaftId, config: &RaftConfig) -> Self {
        let sets = &config.voter_sets;
        if config.member(me).is_none() {
            Self::Pending
        } else if sets.iter().all(|voters| voters.contains(&me)) {
            Self::Voter
        } else if sets.iter().all(|voters| voters.len() >= VOTERS_MAX) {
            Self::NonVoter
        } else {
            Self::Pending
        }
    }
}

/// Everything that decides a node's state.
#[derive(Debug, Clone, Default)]
pub struct NodeFacts {
    /// The node's own health. Only a fatal condition changes the state.
    pub condition: NodeCondition,
    /// Whether Raft's configuration lists the node, and as what.
    pub place: Place,
    /// The node reaches a leader that commits.
    pub has_quorum: bool,
    /// The timeout for solo mode has passed, and no quorum has responded since.
    pub is_isolated: bool,
}

impl NodeState {
    /// Returns the state that follows from `facts`. The first rule that applies wins.
    pub fn derive(facts: &NodeFacts) -> Self {
        let has_quorum = facts.has_quorum;
        if facts.condition.is_fatal() {
            return Self::Failed(facts.condition);
        }
        if facts.is_isolated {
            return Self::Solo;
        }
        match facts.place {
            Place::NoCluster => Self::Forming,
            Place::Pending => Self::Joining { has_quorum },
            Place::NonVoter | Place::Voter => Self::Member { has_quorum },
        }
    }

    /// Returns true if the node reaches a leader that commits.
    pub fn has_quorum(&self) -> bool {
        match self {
            Self::Joining { has_quorum } | Self::Member { has_quorum } => *has_quorum,
            Self::Forming | Self::Solo | Self::Failed(_) => false,
        }
    }

    /// Returns the name of this state in the status and the metrics.
    pub fn mode(&self) -> NodeMode {
        match self {
            Self::Forming => NodeMode::Forming,
            Self::Joining { .. } => NodeMode::Joining,
            Self::Member { .. } => NodeMode::Normal,
            Self::Solo => NodeMode::Solo,
            Self::Failed(_) => NodeMode::Failed,
        }
    }
}

/// The channel with a node's state. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct StateChannel(watch::Sender<NodeState>);

impl StateChannel {
    /// Returns the current state.
    pub fn get(&self) -> NodeState {
        self.0.borrow().clone()
    }

    /// Sets the state, and wakes the subscribers if it has changed.
    pub fn set(&self, state: NodeState) {
        crate::view::publish(&self.0, state);
    }

    /// Subscribes to changes of the state.
    pub fn subscribe(&self) -> watch::Receiver<NodeState> {
        self.0.subscribe()
    }

    /// Waits for a state that `is_wanted` accepts, and returns it. Cancel-safe.
    pub async fn wait_for(&self, is_wanted: impl FnMut(&NodeState) -> bool) -> NodeState {
        let mut states = self.subscribe();
        states.wait_for(is_wanted).await.expect("`self` holds the sender").clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::testing::member;

    #[test]
    fn every_isolated_node_is_in_solo_mode_unless_it_has_failed() {
        for (place, mode) in [
            (Place::NoCluster, NodeMode::Forming),
            (Place::Pending, NodeMode::Joining),
            (Place::NonVoter, NodeMode::Normal),
            (Place::Voter, NodeMode::Normal),
        ] {
            let connected = NodeFacts { place, ..NodeFacts::default() };
            let isolated = NodeFacts { is_isolated: true, ..connected };
            let failed = NodeFacts { condition: NodeCondition::MissingFiles, ..isolated };
            let modes = [connected, isolated, failed].map(|it| NodeState::derive(&it).mode());
            assert_eq!(modes, [mode, NodeMode::Solo, NodeMode::Failed]);
        }
    }

    #[test]
    fn learner_is_pending_while_the_cluster_has_fewer_than_five_voters() {
        let place = |sets: &[u64]| {
            let voter_sets =
                sets.iter().map(|voters| (1..=*voters).map(RaftId).collect()).collect();
            let members = (1..=6).map(|id| member(id, &format!("n{id}"))).collect();
            let config = RaftConfig { voter_sets, members };
            [5, 6, 7].map(|me| Place::of(RaftId(me), &config))
        };
        assert_eq!(place(&[5]), [Place::Voter, Place::NonVoter, Place::Pending]);
        assert_eq!(place(&[4, 5]), [Place::Pending; 3]);
    }
}
