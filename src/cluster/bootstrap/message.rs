//! The messages of the bootstrap and join protocols.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{ClusterUuid, InstanceUuid, NodeName, RaftId};
use stegcluster_config::ServeConfig;
use stegcluster_platform::auth::SecretText;
use stegcluster_types::Digest;

use crate::peer::addresses::Location;
use crate::peer::link::Links;
use crate::state::Dismissal;
use crate::view::Member;

/// The route that returns a [`HelloResponse`].
pub(super) const HELLO: &str = "/bootstrap/hello";
/// The route at which a founder presents its instance id, and gets the [`BootstrapConfig`].
pub(super) const FETCH: &str = "/bootstrap/fetch";
/// The route for a [`JoinRequest`].
pub(crate) const JOIN: &str = "/bootstrap/join";

/// Returns the SHA-256 of an instance id. Only this digest is published during bootstrap, so the id
/// itself can later serve as a founder's password.
pub(super) fn instance_digest(instance: InstanceUuid) -> Digest {
    Digest::sha256(instance.0.as_bytes())
}

/// An initial member of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    /// The id that the first founder has assigned to this node.
    pub raft_id: RaftId,
    /// The name under which the node list has this node.
    pub name: NodeName,
    /// The SHA-256 of the instance id of the node's data directory.
    pub instance_digest: Digest,
    /// `HOST:PORT` for clients.
    pub http_addr: String,
    /// `HOST:PORT` for peers.
    pub raft_addr: String,
}

impl Founder {
    /// Returns this founder as a voting member.
    pub fn to_member(&self) -> Member {
        Member {
            raft_id: self.raft_id,
            name: self.name.clone(),
            http_addr: self.http_addr.clone(),
            raft_addr: self.raft_addr.clone(),
            voter: true,
        }
    }
}

/// What the first founder chooses: the new cluster's id, founders and secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapConfig {
    /// The new cluster's random id.
    pub cluster: ClusterUuid,
    /// The first voters, including the first founder.
    pub founders: Vec<Founder>,
    /// The shared secret that authenticates members. It is empty if the operator has provided one.
    #[serde(default)]
    pub secret: SecretText,
}

impl BootstrapConfig {
    /// Returns the founder with this instance, if there is one.
    pub fn founder(&self, instance: InstanceUuid) -> Option<&Founder> {
        let digest = instance_digest(instance);
        self.founders.iter().find(|founder| founder.instance_digest == digest)
    }
}

/// The response to a hello request: the node's identity and its cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HelloResponse {
    /// The name of the node that responds.
    pub name: NodeName,
    /// The SHA-256 of its instance id. The id itself is a founder's password.
    pub instance_digest: Digest,
    /// The addresses that the node advertises.
    #[serde(flatten)]
    pub location: Location,
    /// The `cluster` setting.
    pub cluster_name: String,
    /// All nodes in the node's configuration, itself included.
    pub configured: BTreeSet<NodeName>,
    /// True if the node runs with `--tokens`.
    pub has_tokens: bool,
    /// Set once the node belongs to a cluster.
    pub cluster: Option<ClusterUuid>,
    /// The instance digest of the first founder, while the node waits for it to found a cluster.
    /// The node has then reached it at its listed address, and has found no cluster at any other.
    pub awaits: Option<Digest>,
}

/// A request to join a cluster. Without `raft_id`, it asks for a Raft id. With `raft_id`, it
/// reports the node's addresses to the leader, and asks whether the node is still a member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The name under which the node wants to be a member.
    pub name: NodeName,
    /// The id of the node's data directory.
    pub instance: InstanceUuid,
    /// The addresses that the node advertises.
    #[serde(flatten)]
    pub location: Location,
    /// The node's Raft id. Set once the node is ready to receive log entries.
    pub raft_id: Option<RaftId>,
    /// The `cluster` setting.
    pub cluster_name: String,
    /// True if the node runs with `--tokens`.
    pub has_tokens: bool,
    /// The cluster and the Raft id that the data directory had before it became corrupt.
    pub former: Option<(ClusterUuid, RaftId)>,
}

impl JoinRequest {
    /// Returns the request for a Raft id, from the data directory `instance`.
    pub fn new(config: &ServeConfig, instance: InstanceUuid, links: &Links) -> Self {
        Self {
            name: config.id.clone(),
            instance,
            location: links.addresses().own(),
            raft_id: None,
            cluster_name: config.cluster_name.clone(),
            has_tokens: config.settings.tokens.is_some(),
            former: None,
        }
    }
}

/// The identity that the leader assigns to a joining node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinGrant {
    /// The cluster that the node joins.
    pub cluster: ClusterUuid,
    /// An id that no other data directory has had in this cluster.
    pub raft_id: RaftId,
    /// The cluster secret, if the node does not know it.
    pub secret: Option<SecretText>,
}

/// The response to a [`JoinRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum JoinResponse {
    /// The node must start Raft with this identity.
    Granted(JoinGrant),
    /// The membership table has the node, and the leader has noted its report.
    Admitted,
    /// An operator removed the node.
    Removed,
    /// Another data directory has joined under the node's name.
    Replaced,
    /// The member with the node's name is another process.
    NameInUse {
        /// Where that process runs, as `HOST:PORT`.
        raft_addr: String,
    },
    /// The receiver is not the leader.
    Redirect {
        /// The leader's Raft address, if known.
        leader: Option<String>,
    },
}

impl JoinResponse {
    /// Returns why the node must stop, if the response says so.
    pub fn dismissal(&self) -> Option<Dismissal> {
        match self {
            Self::Removed => Some(Dismissal::Removed),
            Self::Replaced => Some(Dismissal::Replaced),
            Self::NameInUse { raft_addr } => {
                Some(Dismissal::NameInUse { raft_addr: raft_addr.clone() })
            }
            Self::Granted(_) | Self::Admitted | Self::Redirect { .. } => None,
        }
    }
}
