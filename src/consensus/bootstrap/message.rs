//! The messages between nodes while a cluster forms or a node joins.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::auth::SecretText;
use crate::consensus::view::Member;
use crate::ident::{ClusterUuid, InstanceUuid, NodeName, RaftId};
use crate::record::Digest;

/// Returns the digest of an instance id. Other nodes may know only the digest while a cluster
/// forms: a founder that missed the decision sends the id itself to prove that it may have the
/// decision.
pub(super) fn digest_of(instance: InstanceUuid) -> Digest {
    Digest::of(instance.0.as_bytes())
}

/// One founder of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    pub raft_id: RaftId,
    pub name: NodeName,
    pub instance_digest: Digest,
    pub http_addr: String,
    pub raft_addr: String,
}

impl Founder {
    pub fn member(&self) -> Member {
        Member {
            raft_id: self.raft_id,
            name: self.name.clone(),
            http_addr: self.http_addr.clone(),
            raft_addr: self.raft_addr.clone(),
            voter: true,
        }
    }
}

/// The decision to form a cluster: its id, its founders and its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Charter {
    pub cluster: ClusterUuid,
    pub founders: Vec<Founder>,
    /// The secret that proves that a node belongs to the cluster. Used only if the operator has not
    /// configured one.
    #[serde(default)]
    pub secret: SecretText,
}

impl Charter {
    /// Returns the founder with this instance, if there is one.
    pub fn founder(&self, instance: InstanceUuid) -> Option<&Founder> {
        let digest = digest_of(instance);
        self.founders.iter().find(|founder| founder.instance_digest == digest)
    }
}

/// A Paxos ballot. The proposer's name makes sure that no two nodes use the same one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    pub round: u64,
    pub proposer: NodeName,
}

/// A node's answer to a hello: who it is, and to which cluster it belongs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Hello {
    pub name: NodeName,
    pub instance_digest: Digest,
    pub http_addr: String,
    pub raft_addr: String,
    /// All nodes in the node's configuration, itself included.
    pub configured: BTreeSet<NodeName>,
    /// Set once the node belongs to a cluster.
    pub cluster: Option<ClusterUuid>,
    /// The decision that formed the cluster, if the node knows it.
    pub charter: Option<Charter>,
}

impl Hello {
    /// Returns true if the node belongs to a cluster, or knows the decision to form one.
    pub fn has_cluster(&self) -> bool {
        self.cluster.is_some() || self.charter.is_some()
    }
}

/// Paxos phase 2a: asks a node to accept `charter`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Accept {
    pub ballot: Ballot,
    pub charter: Charter,
}

/// Answer of an acceptor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub enum Vote {
    Yes {
        accepted: Option<(Ballot, Charter)>,
    },
    /// The node promised a higher ballot, or a cluster is already formed.
    No,
}

/// A request to join. A node without a number asks for one. A node with a number asks to be a voter
/// at these addresses.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Join {
    pub name: NodeName,
    pub instance: InstanceUuid,
    pub http_addr: String,
    pub raft_addr: String,
    /// The node's number. Set once the node can receive log entries under this number.
    pub raft_id: Option<RaftId>,
}

/// The leader's answer to a node without a number.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Number {
    pub cluster: ClusterUuid,
    pub raft_id: RaftId,
    /// The cluster's secret, if the node does not know it.
    pub secret: Option<SecretText>,
}

/// Answer to [`Join`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub enum Joined {
    /// The number under which the node must start.
    Number(Number),
    /// The node is a voter, or the leader is trying to make it one. The node must ask again until
    /// it is a voter.
    Admitted,
    /// An operator removed the node, so it must not join again with this data folder. It can still
    /// send the records that it acknowledged alone to the address `leader`.
    Removed { leader: String },
    /// The asked node does not lead. Ask `leader`, if it is known.
    Elsewhere { leader: Option<String> },
}
