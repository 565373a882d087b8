//! What one node has seen of recent failovers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::admin::FaultAction;
use crate::ident::NodeName;

/// A history has at most this many observations. A failover takes about ten on each node.
pub const OBSERVATIONS_MAX: usize = 256;

/// A node's clock is read this often, and the fastest response counts.
const CLOCK_READINGS: usize = 3;

/// Response to `GET /cluster/history`. Its times are milliseconds since the node's process started,
/// on a monotonic clock that also runs while a laptop sleeps.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeHistory {
    /// The node that made the observations.
    pub node: NodeName,
    /// Differs between two processes of one node.
    pub process: u64,
    /// The time of this response.
    pub now_ms: f64,
    /// The newest observations, in the order in which the node recorded them.
    pub observations: Vec<Observation>,
}

impl NodeHistory {
    /// Returns true if both histories come from one process of one node.
    pub fn is_same_process(&self, other: &Self) -> bool {
        (&self.node, self.process) == (&other.node, other.process)
    }
}

/// A fact, and when a node learned it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Observation {
    /// When the node learned the fact, in milliseconds since its process started.
    pub at_ms: f64,
    /// The term to which the fact belongs.
    pub term: u64,
    /// What the node has done or seen.
    pub fact: Fact,
}

/// Something that a node has done or seen.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Fact {
    /// The node knows the leader of the term, which may be the node itself.
    Leader(NodeName),
    /// The node has applied an entry of the term, and all that were committed when it learned of
    /// that entry. On the leader, this is the first commit.
    CaughtUp,
    /// An injected fault begins on this node, or on a peer that has announced its exit. A peer's
    /// fault has the time at which the response to that announcement arrives.
    Fault {
        /// The node that fails.
        node: NodeName,
        /// The kind of fault.
        action: FaultAction,
    },
    /// The term's leader has transferred its leadership, as an operator had requested.
    RequestedTransfer {
        /// How long ago the request arrived.
        took_ms: f64,
    },
    /// The injected faults have ended.
    Restored,
    /// A probe of the term's leader has failed.
    FailedProbe {
        /// The node that was probed.
        leader: NodeName,
        /// Counts the failures in a row, from 1.
        attempt: u32,
        /// The connection was refused, or reached a new process. Otherwise the probe timed out.
        is_refused: bool,
        /// How long ago the probe was sent.
        took_ms: f64,
        /// How long ago the leader gave its last sign of life, or its connection closed.
        silent_ms: f64,
    },
    /// The node has received the response to its request, or has responded to that of `peer`.
    Message {
        /// What the request was for.
        kind: MessageKind,
        /// Whether this node sent or received the request.
        side: Side,
        /// The node at the other end.
        peer: NodeName,
        /// True if the receiver agreed, for example by granting its vote.
        is_granted: bool,
        /// How long ago the request was sent, or received.
        took_ms: f64,
    },
}

/// The requests that a failover consists of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MessageKind {
    /// Recorded only if the receiver agrees that the leader is lost.
    SuspicionPoll,
    /// Recorded only by the successor.
    Transfer,
    /// A candidate's request for a vote. Pre-votes are not recorded.
    Vote,
    /// The append with the first entry of a term. Recorded only by the followers.
    FirstEntry,
}

/// The part that a node had in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    /// The node sent the request.
    Sender,
    /// The node responded to the request.
    Receiver,
}

/// A history, and where it lies on an observer's clock.
#[derive(Debug, Clone, PartialEq)]
pub struct AlignedHistory {
    /// The observations, with times on the node's own clock.
    pub history: NodeHistory,
    /// When the node's process started, in milliseconds on the observer's clock.
    pub started_ms: f64,
    /// `started_ms` is wrong by at most this many milliseconds, in either direction.
    pub error_ms_max: f64,
}

impl AlignedHistory {
    /// Aligns a history that the observer requested at `sent_ms` and got at `received_ms`. The
    /// error is at most half of that round trip (Cristian, "Probabilistic clock synchronization",
    /// 1989).
    pub fn new(history: NodeHistory, sent_ms: f64, received_ms: f64) -> Self {
        let started_ms = sent_ms.midpoint(received_ms) - history.now_ms;
        Self { history, started_ms, error_ms_max: (received_ms - sent_ms) / 2.0 }
    }

    /// Fetches a node's history from `first_term` on, and aligns it with the observer's clock
    /// `now_ms`. `request` asks the node for its history from a term on. Returns `None` if the node
    /// does not respond.
    pub async fn fetch<F: Future<Output = Option<NodeHistory>>>(
        first_term: u64,
        now_ms: impl Fn() -> f64,
        request: impl Fn(u64) -> F,
    ) -> Option<Self> {
        // This request may open the connection, whose handshake would spoil the alignment.
        let history =
            request(first_term).await.filter(|it| it.observations.len() <= OBSERVATIONS_MAX)?;
        let mut readings = Vec::new();
        for _ in 0..CLOCK_READINGS {
            let sent_ms = now_ms();
            // An empty history takes the least time.
            let reading = request(u64::MAX).await;
            let received_ms = now_ms();
            let Some(reading) = reading.filter(|it| it.is_same_process(&history)) else { break };
            readings.push(Self::new(reading, sent_ms, received_ms));
        }
        let fastest =
            readings.into_iter().min_by(|a, b| a.error_ms_max.total_cmp(&b.error_ms_max))?;
        Some(Self { history, ..fastest })
    }
}
