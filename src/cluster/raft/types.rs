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

pub type LogId = openraft::LogId<CommittedLeaderId>;
pub type Vote = openraft::Vote<LeaderId>;
pub type Entry = openraft::Entry<CommittedLeaderId, openraft::EntryPayload<Command, Membership>>;
pub type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
pub type Membership = openraft::Membership<u64, MemberNode>;
pub type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership>;
pub type Snapshot<D> = openraft::Snapshot<CommittedLeaderId, Membership, D>;

/// A follower's response to an [`AppendRequest`]. openraft leaves its encoding to the transport.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendResponse {
    /// The follower has stored all entries.
    Success,
    /// The follower lacks the entry that precedes the request.
    Conflict,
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
    pub vote: Vote,
    pub meta: SnapshotMeta,
}

/// Converts openraft's log id. `None` becomes index 0 of term 0.
pub fn position(log_id: Option<&LogId>) -> LogPosition {
    log_id.map_or_else(LogPosition::default, |id| LogPosition {
        term: id.committed_leader_id().term,
        index: id.index(),
    })
}
