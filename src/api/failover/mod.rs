//! The timeline of a failover, which the commands, the reports and the dashboard all show.
//!
//! Each node keeps a short [`NodeHistory`] on its own monotonic clock. An observer fetches the
//! histories, and notes where each begins on its own clock. The crate `analysis` makes one
//! [`Timeline`] of them. No wall clock takes part, so the machines' clocks may differ by any amount.

mod history;

use serde::Serialize;
use utoipa::ToSchema;

pub use self::history::{
    AlignedHistory, Fact, MessageKind, NodeHistory, OBSERVATIONS_MAX, Observation, Side,
};
use crate::ident::NodeName;

/// What happened from a fault until the cluster had recovered. All times are in milliseconds since
/// the fault. No effect precedes its cause.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct Timeline {
    /// When the fault began, in milliseconds on the observer's clock.
    #[serde(skip)]
    pub origin_ms: f64,
    /// The leader before the fault.
    pub old_leader: NodeName,
    /// How long the election, the pause in writes and the catch-up took.
    #[serde(flatten)]
    pub times: Times,
    /// The pause in writes around the election, and a later one if that was longer.
    pub pauses: Vec<Pause>,
    /// Says how `pauses` were measured.
    #[serde(skip)]
    pub pause_source: PauseSource,
    /// Sorted by time.
    pub steps: Vec<Step>,
    /// One for each node, sorted by name.
    pub lanes: Vec<Lane>,
    /// The messages that mattered, sorted by the time at which they were sent.
    pub arrows: Vec<Arrow>,
}

impl Timeline {
    /// Returns the time from the fault until the new leader's first commit, if that takes the place
    /// of a measured pause.
    pub fn first_commit_ms(&self) -> Option<f64> {
        match self.pause_source {
            PauseSource::Probe => None,
            PauseSource::FirstCommit => Some(self.pauses.first()?.to_ms),
        }
    }
}

/// How the pause of a failover was measured. Texts for people give the two different names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PauseSource {
    /// A client has kept writing. This is called the *pause*.
    Probe,
    /// Nobody has measured what clients saw. The nodes know only the time of the *first commit*.
    FirstCommit,
}

/// The three times of a failover, in milliseconds. A time is null if it did not happen, or is
/// unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, ToSchema)]
pub struct Times {
    /// From the leader's fault until another node had won the election.
    #[schema(required)]
    pub elected_ms: Option<f64>,
    /// The longest time between two acknowledged writes of a probe. Without a probe, the time from
    /// the fault, or from the leadership transfer that follows it, until the new leader's first
    /// commit.
    #[schema(required)]
    pub pause_ms: Option<f64>,
    /// From the fault until the failed node was back, and had the entries that it had missed.
    #[schema(required)]
    pub caught_up_ms: Option<f64>,
}

/// A time in which no write succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, ToSchema)]
pub struct Pause {
    /// Negative if the last write preceded the fault.
    pub from_ms: f64,
    /// When the pause ended, in milliseconds since the fault.
    pub to_ms: f64,
}

impl Pause {
    /// Returns how long the pause lasted.
    pub fn length_ms(self) -> f64 {
        self.to_ms - self.from_ms
    }
}

/// One thing that happened.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct Step {
    /// Milliseconds since the fault.
    pub at_ms: f64,
    /// The node on which it happened. Null for a step that only clients see.
    #[schema(required)]
    pub node: Option<NodeName>,
    /// A few words, such as `n3 votes for n2`.
    pub label: String,
    /// One sentence that says what happened, and why Raft needs it.
    pub sentence: String,
    /// A word or two for the node's lane. Null if an arrow or the lane itself shows the step.
    #[schema(required)]
    pub mark: Option<String>,
}

/// The states of one node.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct Lane {
    /// The node whose states these are.
    pub node: NodeName,
    /// Sorted by time. The first one is the state before the fault.
    pub spans: Vec<Span>,
}

/// A state that lasts until the next span of its lane.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, ToSchema)]
pub struct Span {
    /// Milliseconds since the fault. Null for the state before the fault.
    #[schema(required)]
    pub from_ms: Option<f64>,
    /// The node's role, or why it has none.
    pub state: LaneState,
    /// The node's Raft term during the span.
    pub term: u64,
}

/// A node's role, or why it has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum LaneState {
    /// The node leads in the span's term.
    Leader,
    /// The node asks for votes.
    Candidate,
    /// The node follows a leader, or waits for one.
    Follower,
    /// The node is shutting down gracefully.
    Stopping,
    /// The node is frozen, or does not respond for an unknown reason.
    Silent,
    /// The node's process has ended.
    Down,
}

stegcluster_types::display_as_json!(LaneState);

/// A message that a node has sent.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct Arrow {
    /// What the message says.
    pub kind: ArrowKind,
    /// The sender.
    pub from: NodeName,
    /// The receiver.
    pub to: NodeName,
    /// Equal to `arrived_ms` if only one of the two nodes has recorded the message.
    pub sent_ms: f64,
    /// For a failed probe, when its sender gave up.
    pub arrived_ms: f64,
}

/// What an [`Arrow`] says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ArrowKind {
    /// A probe of the leader that was refused or timed out.
    FailedProbe,
    /// Asks whether the receiver also suspects the leader.
    SuspicionPoll,
    /// The response to a suspicion poll: the leader seems dead.
    Agreement,
    /// The leader tells its successor to take over.
    Transfer,
    /// A candidate asks for a vote.
    VoteRequest,
    /// The voter grants its vote.
    Vote,
    /// The voter denies its vote.
    Denial,
    /// The new leader sends the first entry of its term.
    FirstEntry,
    /// A follower's response to the first entry.
    Acknowledgement,
}

/// Formats milliseconds in a suitable unit, such as `0.4 ms`, `1234 ms`, `12.3 s` or `7 min`.
pub fn format_ms(ms: impl Into<Option<f64>>) -> String {
    match ms.into() {
        None => "-".to_owned(),
        Some(ms) if ms < 9.95 => format!("{ms:.1} ms"),
        Some(ms) if ms < 9_999.5 => format!("{ms:.0} ms"),
        Some(ms) if ms < 99_950.0 => format!("{:.1} s", ms / 1000.0),
        Some(ms) => format!("{:.0} min", ms / 60_000.0),
    }
}
