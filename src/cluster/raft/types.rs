//! openraft's types, filled in with our commands, outcomes and members. Only `raft` uses them.

use derive_more::Display;
use openraft::raft::{AppendError, AppendResult};
use openraft::vote::RaftLeaderId;
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{LogPosition, NodeName};

use crate::ledger::{Command, Outcome};

/// The route for vote requests.
pub const VOTE: &str = "/raft/vote";
/// The route for pre-vote requests.
pub const PRE_VOTE: &str = "/raft/pre-vote";
/// The route for leadership transfer requests.
pub const TRANSFER: &str = "/raft/transfer";

/// A member, as Raft's membership entries store it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Display)]
#[display("{name} at {raft_addr}")]
pub struct MemberNode {
    /// The name under which the membership table has the node.
    pub name: NodeName,
    /// `HOST:PORT` for clients.
    pub http_addr: String,
    /// `HOST:PORT` for peers.
    pub raft_addr: String,
}

openraft::declare_raft_types!(
    /// The types that openraft works with. `LeaderId` is the standard kind: at most one leader in a
    /// term.
    pub TypeConfig:
        D = Command,
        R = Outcome,
        NodeId = u64,
        Node = MemberNode,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

#[cfg(not(feature = "simulation"))]
type Runtime = openraft_rt_tokio::TokioRuntime;
#[cfg(feature = "simulation")]
type Runtime = super::sim_runtime::SimRuntime;

type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
type CommittedLeaderId = <LeaderId as RaftLeaderId>::Committed;

/// The term and the index of a log entry.
pub type LogId = openraft::LogId<CommittedLeaderId>;
/// A term, the node that has the vote in it, and whether a quorum has granted that vote.
pub type Vote = openraft::Vote<LeaderId>;
/// A log entry: a [`Command`], a configuration, or a new leader's blank entry.
pub type Entry = openraft::Entry<CommittedLeaderId, openraft::EntryPayload<Command, Membership>>;
/// The leader's AppendEntries request. Without entries, it is a heartbeat.
pub type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
/// A candidate's request for a vote or a pre-vote.
pub type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
/// A [`Membership`] with the id of its log entry.
pub type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
/// Raft's configuration: the voters and learners. It is not the ledger's membership table.
pub type Membership = openraft::Membership<u64, MemberNode>;
/// The last log entry that a snapshot covers, and the configuration at that entry.
pub type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership>;
/// A [`SnapshotMeta`] with the snapshot's contents `D`.
pub type Snapshot<D> = openraft::Snapshot<CommittedLeaderId, Membership, D>;

/// A follower's response to an [`AppendRequest`]. openraft leaves its encoding to the transport.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendResponse {
    /// The follower has stored all entries.
    Success,
    /// The follower lacks the entry that precedes the request.
    Conflict,
    /// The follower has this newer vote, so the sender must step down.
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            // `log_match` finds the matching entry without the hint.
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// First line of a snapshot's stream; the ledger follows.
#[derive(Serialize, Deserialize)]
pub struct SnapshotHeader {
    /// The vote of the leader that sends the snapshot.
    pub vote: Vote,
    /// The log position and the configuration of the ledger that follows.
    pub meta: SnapshotMeta,
}

/// Converts openraft's log id. `None` becomes index 0 of term 0.
pub fn position(log_id: Option<&LogId>) -> LogPosition {
    log_id.map_or_else(LogPosition::default, |id| LogPosition {
        term: id.committed_leader_id().term,
        index: id.index(),
    })
}
