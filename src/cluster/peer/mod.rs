//! Messages between nodes: JSON over HTTP/1.1 on the Raft port. Begin with `link` (outgoing) and
//! `routes` (incoming).
//!
//! Every message has an envelope with its sender, the sender's cluster and the wire format.
//! Messages from another cluster are rejected before a handler sees the body. The modules that
//! provide the handlers define what the messages mean.

pub mod addresses;
pub mod body;
pub mod bulk;
mod call;
pub mod envelope;
pub mod frames;
pub mod link;
mod message_log;
pub mod parts;
mod pool;
pub mod round_trip;
pub mod routes;
pub mod stream;
#[cfg(test)]
#[cfg(not(feature = "simulation"))]
pub(crate) mod testing;
mod timeouts;
pub mod window;

use stegcluster_api::cluster::LinkFailure;

/// The route that responds immediately, to show that the Raft runtime runs. The failure detector
/// mounts it.
pub const PROBE: &str = "/detector/probe";
/// The route of the periodic poll between two members. `raft::peer_check` handles it.
pub const CHECK: &str = "/raft/check";

/// The round trips that are added to a timeout: the TCP handshake, our handshake, the request, and
/// one retransmission.
pub const ROUND_TRIPS_PER_REQUEST: u32 = 4;

/// Why a message to another node failed.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PeerError {
    /// Nothing listens at the address: the peer has exited or not yet started.
    #[error("{peer} refused the connection")]
    Refused { peer: String },
    /// There is no connection, or it broke. The message may have arrived.
    #[error("{peer} cannot be reached: {cause}")]
    Unreachable { peer: String, cause: String },
    /// A vote request was not sent, because of the rollback check. The peer may be running.
    #[error(
        "{peer} was not asked: it must first respond as a member, and the rollback check must pass"
    )]
    NotAsked { peer: String },
    /// The peer is not the expected node, or it does not trust this node.
    #[error("{peer} and this node do not trust each other: {cause}")]
    Untrusted { peer: String, cause: String },
    /// Another node than the expected one responds at the address.
    #[error("{peer} now belongs to {name}")]
    OtherNode { peer: String, name: stegcluster_api::ident::NodeName },
    /// There was no response in time. The message may have arrived.
    #[error("{peer} did not respond within {ms} ms")]
    Timeout { peer: String, ms: u128 },
    /// The peer responded with an error status.
    #[error("{peer} rejected the request: {reason}")]
    Rejected { peer: String, status: u16, reason: String },
    /// A message could not be encoded or decoded.
    #[error("a message to or from {peer} cannot be read: {cause}")]
    Malformed { peer: String, cause: String },
}

impl PeerError {
    /// Returns the kind of this error, for the status.
    pub fn link_failure(&self) -> LinkFailure {
        match self {
            Self::Refused { .. } => LinkFailure::Refused,
            Self::Unreachable { .. } | Self::NotAsked { .. } | Self::Timeout { .. } => {
                LinkFailure::Silent
            }
            Self::Untrusted { .. }
            | Self::OtherNode { .. }
            | Self::Rejected { .. }
            | Self::Malformed { .. } => LinkFailure::Rejected,
        }
    }

    /// Returns true if nothing at all came back from the address.
    pub fn is_silence(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Timeout { .. })
    }

    /// Returns true if a node runs at the address, and does not accept this one as its peer.
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::Untrusted { .. } => true,
            Self::Rejected { status, .. } => *status == http::StatusCode::FORBIDDEN.as_u16(),
            Self::Refused { .. }
            | Self::OtherNode { .. }
            | Self::Unreachable { .. }
            | Self::NotAsked { .. }
            | Self::Timeout { .. }
            | Self::Malformed { .. } => false,
        }
    }
}
