//! The messages between nodes, as the event stream reports them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The kind of a message between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RpcKind {
    /// A leader's heartbeat, without entries.
    Heartbeat,
    /// Log entries, or the commit index.
    Append,
    /// A liveness probe of the leader.
    Probe,
    /// Checks whether a peer also suspects the leader.
    SuspicionPoll,
    /// Asks whether a voter would grant its vote, before the candidate raises its term.
    Prevote,
    /// A candidate's request for a vote.
    Vote,
    /// A leadership transfer.
    Transfer,
    /// Snapshot data, for a node that the log cannot bring up to date.
    Snapshot,
    /// Everything else: forwarded records and reads, status, bootstrap, admin requests.
    Other,
}

/// Messages of one kind to one peer, since the previous `traffic` event of the same stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrafficDelta {
    /// The peer's name, or its address if the name is not known.
    pub to: String,
    /// What the messages were for.
    pub kind: RpcKind,
    /// Messages sent.
    pub count: u64,
    /// Responses received. The requests may have been counted in an earlier event.
    pub responded: u64,
    /// Messages rejected by the peer or its host. They may have been sent before the previous
    /// event.
    pub rejected: u64,
    /// Positive responses: granted votes, and agreements that the leader is lost.
    pub granted: u64,
}
