//! Describes the leader and the members as one node sees them. `raft` publishes a [`LeaderView`] on
//! a watch channel, and every part of the node that needs the leader reads it there.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
pub use stegcluster_api::cluster::majority;
use stegcluster_api::ident::{LogPosition, NodeName, RaftId, Term};
pub use stegcluster_api::limits::VOTERS_MAX;
use tokio::sync::watch;

/// A member of the cluster, with the addresses for clients and for peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Identifies the member in Raft. The cluster never uses an id twice.
    pub raft_id: RaftId,
    /// The name that operators use. It passes to a node that replaces this one.
    pub name: NodeName,
    /// `HOST:PORT` for clients.
    pub http_addr: String,
    /// `HOST:PORT` for peers.
    pub raft_addr: String,
    /// False for a learner, which replicates the log without a vote.
    pub voter: bool,
}

/// Raft's configuration, with the addresses that its log entry has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftConfig {
    /// One set of voters. During joint consensus, the old and the new set.
    pub voter_sets: Vec<BTreeSet<RaftId>>,
    /// The voters and learners, sorted by Raft id.
    pub members: Vec<Member>,
}

impl RaftConfig {
    /// Returns the member with this Raft id.
    pub fn member(&self, id: RaftId) -> Option<&Member> {
        self.members.iter().find(|member| member.raft_id == id)
    }
}

/// Replication health, as seen by the leader of `term`. Computed in `raft::progress`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationHealth {
    /// The term of the leader that reports this.
    pub term: Term,
    /// The leader has committed an entry of its term, and no entry is stuck.
    pub commits: bool,
    /// How many nodes, whichever they are, can fail without stopping writes.
    pub can_lose: u32,
    /// The voters that have stopped replicating.
    pub stalled: BTreeSet<RaftId>,
}

/// One node's view of consensus at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaderView {
    /// This node's Raft id; `None` until it belongs to a cluster.
    pub me: Option<RaftId>,
    /// The leader of `term`, which may be this node. `None` while no leader is known.
    pub leader: Option<RaftId>,
    /// During an election, the node that has this node's vote.
    pub candidate: Option<RaftId>,
    /// The newest term that this node knows.
    pub term: Term,
    /// True on a leader whose lease is valid, and on a follower that knows its leader. Whether this
    /// node reaches a quorum is part of its `NodeState`.
    pub has_leader: bool,
    /// The last entry of this node's log, which may not be committed.
    pub last_log: LogPosition,
    /// The log index up to which entries are committed, as far as this node knows.
    pub committed: u64,
    /// The log index up to which this node has applied entries.
    pub applied: u64,
    /// The voters and learners, each with the addresses at which it last responded.
    pub members: Vec<Member>,
    /// `None` without a recent report from the current leader.
    pub replication: Option<ReplicationHealth>,
}

impl LeaderView {
    /// Returns true if the leader reports that writes commit.
    pub fn is_committing(&self) -> bool {
        self.replication.as_ref().is_some_and(|state| state.commits)
    }

    /// Returns how many more nodes may fail, according to the leader.
    pub fn can_lose(&self) -> u32 {
        self.replication.as_ref().map_or(0, |state| state.can_lose)
    }

    /// Returns true if the leader reports that the voter `name` has stopped replicating.
    pub fn is_stalled(&self, name: &NodeName) -> bool {
        let mut stalled = self.replication.iter().flat_map(|state| &state.stalled);
        stalled.any(|id| self.member(*id).is_some_and(|member| member.name == *name))
    }

    /// Returns the member with this Raft id.
    pub fn member(&self, id: RaftId) -> Option<&Member> {
        self.members.iter().find(|member| member.raft_id == id)
    }

    /// Returns true if the two views differ only in log positions, or not at all.
    pub fn differs_in_positions_only(&self, other: &Self) -> bool {
        let key = |view: &Self| (view.me, view.leader, view.candidate, view.term, view.has_leader);
        key(self) == key(other)
            && self.members == other.members
            && self.replication == other.replication
    }

    /// Returns the leader, if it is known and in the membership.
    pub fn leader_member(&self) -> Option<&Member> {
        self.member(self.leader?)
    }

    /// Returns true if this node is the leader.
    pub fn is_leader(&self) -> bool {
        self.me.is_some() && self.leader == self.me
    }

    /// Returns true if this node has voted for itself, and has not won yet.
    pub fn is_candidate(&self) -> bool {
        self.me.is_some() && self.candidate == self.me
    }

    /// Returns the voting members.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.voter)
    }

    /// Returns how many voters must agree: more than half.
    pub fn quorum_size(&self) -> usize {
        majority(self.voters().count())
    }
}

/// Stores `value`, and wakes the receivers only if it differs from the previous one.
pub(crate) fn publish<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|current| std::mem::replace(current, value) != *current);
}

/// Makes members for tests and simulations.
#[cfg(any(test, feature = "simulation"))]
pub mod testing {
    use super::*;

    /// Returns a voter at an address where nobody listens.
    pub fn member(id: u64, name: &str) -> Member {
        Member {
            raft_id: RaftId(id),
            name: name.parse().expect("a valid name"),
            http_addr: "127.0.0.1:1".into(),
            raft_addr: "127.0.0.1:1".into(),
            voter: true,
        }
    }
}
