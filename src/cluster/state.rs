//! The state of a node. Writes, `/readyz`, the status and the metrics all read it. Begin with
//! [`NodeState::derive`], which has all transitions. `replica::state` collects its input, and
//! publishes the result.
//!
//! ```text
//!  Forming ──▶ Joining ──▶ Member ──▶ Leaving ──▶ (exit)
//!     ▲                      ▲
//!     └──────▶ Solo ◀────────┘ only a voter
//!
//!  any state ◀──▶ Rejected: its peers refuse it. If it was removed or replaced, it exits.
//!  any state ───▶ Failed: its disk has failed, or its files are missing.
//! ```

use std::collections::BTreeMap;

use stegcluster_api::cluster::{NodeCondition, NodeMode};
use stegcluster_api::ident::RaftId;
use tokio::sync::watch;

use crate::ledger::membership::IdStatus;
use crate::view::{RaftConfig, VOTERS_MAX};

/// What a node is, and so what it does with a write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NodeState {
    /// The node belongs to no cluster yet. A write waits for one.
    #[default]
    Forming,
    /// The node has a cluster, but not yet its place in Raft's configuration. A write goes to the
    /// leader.
    Joining { has_quorum: bool },
    /// A write goes to the leader.
    Member { has_quorum: bool },
    /// The node has had no quorum for some time. A write goes to the journal.
    Solo,
    /// An operator is removing the node. It drains its journal, and rejects writes.
    Leaving { has_quorum: bool },
    /// The node could never drain its journal, so it rejects writes.
    Rejected(Refusal),
    /// The node can store nothing, and rejects writes.
    Failed(NodeCondition),
}

/// Why a node does not belong to the cluster of its peers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Dismissed(Dismissal),
    /// Its peers have another cluster, cluster name or secret, or do not admit it.
    #[error("this node's peers refuse it: {cause}")]
    Peers { cause: String },
    /// Only the node's own disk remembers a refusal, a dismissal or a removal.
    #[error("this node was refused by its peers or told to leave, and has reached no leader since")]
    JournalClosed,
    #[error("this node reaches no quorum, and its ledger has diverged from that of a peer")]
    Diverged,
}

/// Why a node must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Dismissal {
    #[error("this node was removed from its cluster (stegcluster members remove)")]
    Removed,
    #[error("this node was replaced: another machine or data directory has joined under its name")]
    Replaced,
    #[error("another machine runs as the member with this node's name, at {raft_addr}")]
    NameInUse { raft_addr: String },
}

impl Dismissal {
    /// Returns the dismissal that the membership table states, if any.
    pub fn of(status: IdStatus) -> Option<Self> {
        match status {
            IdStatus::Removed => Some(Self::Removed),
            IdStatus::Replaced => Some(Self::Replaced),
            IdStatus::Unknown | IdStatus::Active | IdStatus::Leaving => None,
        }
    }
}

/// A node's place in Raft's configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Place {
    #[default]
    NoCluster,
    /// The node is not listed yet, or waits for its promotion.
    Pending,
    /// The node is a learner, and stays one because the cluster has [`VOTERS_MAX`] voters.
    NonVoter,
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

    /// Returns true if a node in this place has solo mode.
    pub fn has_solo_mode(self) -> bool {
        matches!(self, Self::NoCluster | Self::Voter)
    }
}

/// Everything that decides a node's state.
#[derive(Debug, Clone, Default)]
pub struct NodeFacts {
    pub condition: NodeCondition,
    /// What the node's own replica of the membership table says about it.
    pub id_status: IdStatus,
    pub place: Place,
    /// What the node's peers have last told it.
    pub refusal: Option<Refusal>,
    pub is_journal_closed: bool,
    /// A peer exchanges no entries with this node, because their ledgers differ.
    pub has_diverged: bool,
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
        if let Some(dismissal) = Dismissal::of(facts.id_status) {
            return Self::Rejected(Refusal::Dismissed(dismissal));
        }
        match &facts.refusal {
            Some(Refusal::Peers { .. }) if has_quorum => {}
            Some(refusal) => return Self::Rejected(refusal.clone()),
            None => {}
        }
        if facts.id_status == IdStatus::Leaving {
            return Self::Leaving { has_quorum };
        }
        if facts.is_isolated && facts.place.has_solo_mode() {
            if facts.is_journal_closed {
                return Self::Rejected(Refusal::JournalClosed);
            }
            if facts.has_diverged {
                return Self::Rejected(Refusal::Diverged);
            }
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
            Self::Joining { has_quorum }
            | Self::Member { has_quorum }
            | Self::Leaving { has_quorum } => *has_quorum,
            Self::Forming | Self::Solo | Self::Rejected(_) | Self::Failed(_) => false,
        }
    }

    /// Returns the name of this state in the status and the metrics.
    pub fn mode(&self) -> NodeMode {
        match self {
            Self::Forming => NodeMode::Forming,
            Self::Joining { .. } => NodeMode::Joining,
            Self::Member { .. } => NodeMode::Normal,
            Self::Solo => NodeMode::Solo,
            Self::Leaving { .. } => NodeMode::Leaving,
            Self::Rejected(_) => NodeMode::Rejected,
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

/// Remembers each peer's last response, and publishes whether the peers refuse this node. Silence
/// changes nothing, so a partition does not bring solo mode back.
#[derive(Debug)]
pub struct RefusalTally {
    /// The cause of the refusal by the peer at each address. `None` for an acceptance.
    responses: BTreeMap<String, Option<String>>,
    /// The cause of a refusal by the leader. It holds whatever the peers say later without one.
    leader_refusal: Option<String>,
    refusal: watch::Sender<Option<Refusal>>,
}

impl RefusalTally {
    /// Creates a tally without responses, whose results go to `refusal`.
    pub fn new(refusal: &watch::Sender<Option<Refusal>>) -> Self {
        Self { responses: BTreeMap::new(), leader_refusal: None, refusal: refusal.clone() }
    }

    /// Notes that the peer at `addr` has responded as a node of the same cluster would.
    pub fn accept(&mut self, addr: &str) {
        self.responses.insert(addr.to_owned(), None);
    }

    /// Notes that the peer at `addr` has refused this node.
    pub fn refuse(&mut self, addr: &str, cause: impl ToString) {
        self.responses.insert(addr.to_owned(), Some(cause.to_string()));
    }

    /// Notes that the leader has refused this node.
    pub fn refuse_by_leader(&mut self, cause: impl ToString) {
        self.leader_refusal = Some(cause.to_string());
    }

    /// Forgets the response from `addr`.
    pub fn ignore(&mut self, addr: &str) {
        self.responses.remove(addr);
    }

    /// Ends a refusal, because a leader has accepted this node.
    pub fn clear(&mut self) {
        self.responses.clear();
        self.leader_refusal = None;
        crate::view::publish(&self.refusal, None);
    }

    /// Publishes the result. The node is refused if the leader says so, or at least half of the
    /// peers that have responded: the others may never return.
    pub fn publish(&self) {
        let causes = || self.responses.values().flatten();
        if let Some(cause) = self.leader_refusal.clone() {
            crate::view::publish(&self.refusal, Some(Refusal::Peers { cause }));
        } else if causes().count() * 2 < self.responses.len() {
            crate::view::publish(&self.refusal, None);
        } else if let Some(cause) = causes().min().cloned() {
            crate::view::publish(&self.refusal, Some(Refusal::Peers { cause }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::testing::member;

    fn isolated_voter() -> NodeFacts {
        NodeFacts {
            id_status: IdStatus::Active,
            place: Place::Voter,
            is_isolated: true,
            ..NodeFacts::default()
        }
    }

    #[test]
    fn only_an_accepted_voter_or_a_new_node_enters_solo_mode() {
        let mode = |change: fn(&mut NodeFacts)| {
            let mut facts = isolated_voter();
            change(&mut facts);
            NodeState::derive(&facts).mode()
        };
        assert_eq!(mode(|_| {}), NodeMode::Solo);
        assert_eq!(mode(|it| it.place = Place::NoCluster), NodeMode::Solo);
        assert_eq!(mode(|it| it.is_isolated = false), NodeMode::Normal);
        assert_eq!(mode(|it| it.place = Place::NonVoter), NodeMode::Normal);
        assert_eq!(mode(|it| it.place = Place::Pending), NodeMode::Joining);
        assert_eq!(mode(|it| it.id_status = IdStatus::Leaving), NodeMode::Leaving);
        assert_eq!(mode(|it| it.id_status = IdStatus::Removed), NodeMode::Rejected);
        assert_eq!(mode(|it| it.id_status = IdStatus::Replaced), NodeMode::Rejected);
        assert_eq!(mode(|it| it.is_journal_closed = true), NodeMode::Rejected);
        assert_eq!(mode(|it| it.has_diverged = true), NodeMode::Rejected);
        assert_eq!(
            mode(|it| it.refusal = Some(Refusal::Peers { cause: String::new() })),
            NodeMode::Rejected
        );
        assert_eq!(mode(|it| it.condition = NodeCondition::MissingFiles), NodeMode::Failed);
    }

    #[test]
    fn quorum_overrules_the_refusal_of_other_peers() {
        let refusal = Some(Refusal::Peers { cause: String::new() });
        let facts = NodeFacts { refusal, has_quorum: true, is_isolated: false, ..isolated_voter() };
        assert_eq!(NodeState::derive(&facts), NodeState::Member { has_quorum: true });
    }

    #[test]
    fn refusal_lasts_until_most_peers_accept_the_node() {
        let refusal = watch::Sender::default();
        let mut tally = RefusalTally::new(&refusal);
        let is_refused = |tally: &RefusalTally| {
            tally.publish();
            refusal.borrow().is_some()
        };
        assert!(!is_refused(&tally));
        tally.refuse("n1", "another cluster");
        assert!(is_refused(&tally));
        tally.accept("n2");
        assert!(is_refused(&tally), "the refusal by a peer that is silent now still counts");
        tally.accept("n3");
        assert!(!is_refused(&tally));
        tally.ignore("n3");
        assert!(is_refused(&tally));
        tally.clear();
        assert!(!is_refused(&tally));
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
