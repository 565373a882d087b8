//! The commands in the replicated log, and their outcomes. Peers also send them to each other.

use derive_more::Display;
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{InstanceUuid, NodeName, RaftId, RecordId};
use stegcluster_api::record::{KeyId, Record};
use stegcluster_host::auth::WatermarkKey;

/// One entry of the replicated log. New variants may be added. Never change the meaning of an old
/// one, because old logs contain it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Display)]
#[serde(tag = "op", rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "nearly all of them are records")]
pub enum Command {
    /// Add a record, unless its id already exists.
    #[display("put {}", record.id)]
    Put { record: Record },
    /// Add a record from a backup, unless that would change whom a copy traces to.
    #[display("restore {}", record.id)]
    Restore { record: Record },
    /// Delete all test records of a run.
    #[display("end the test run {run}")]
    EndTestRun { run: RecordId },
    /// Assign a Raft id to a node instance (a data directory), unless it has one.
    #[display("assign a Raft id to {name}")]
    Assign {
        name: NodeName,
        instance: InstanceUuid,
        /// The lowest id to assign. The ledger does not store the founders' ids, so the proposer
        /// must pass a value above them.
        min_id: RaftId,
        /// If true, fail if another instance was already assigned an id under this name.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        exclusive: bool,
    },
    /// Bar this Raft id from rejoining, because an operator removed the member.
    #[display("retire member {raft_id}")]
    Retire { raft_id: RaftId },
    /// Raise the cluster's data format version. Propose this only after every member has reported
    /// support for the version: an older build may be unable to apply the entry.
    #[display("upgrade the cluster to version {version}")]
    Upgrade { version: u32 },
    /// Add a watermark key for tracing. It becomes the active key only if the ledger has no other.
    #[display("add a watermark key")]
    AddWatermarkKey { key: WatermarkKey },
    /// Make a new key the active one, if the active key is `replaces`. `None` stands for a ledger
    /// without keys. The comparison makes retries and races harmless.
    #[display("rotate the watermark key")]
    RotateWatermarkKey { key: WatermarkKey, replaces: Option<KeyId> },
}

impl Command {
    /// Returns true if the command needs checks by the leader, so that no peer may forward it.
    pub fn is_leader_only(&self) -> bool {
        matches!(self, Self::Assign { .. } | Self::Retire { .. } | Self::Upgrade { .. })
    }
}

/// The result of a command. It is the same on every replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "nearly all of them are records")]
pub enum Outcome {
    /// The entry has no result: a blank entry, a membership change, an upgrade or a key.
    #[default]
    Empty,
    /// The stored record with the submitted id.
    Put {
        record: Record,
        /// True if the ledger already had a record with this id.
        replayed: bool,
    },
    Restored {
        /// The record's id in the ledger. Meaningless after a conflict.
        id: RecordId,
        status: RestoreStatus,
    },
    TestRunEnded {
        /// The number of deleted records.
        records: u64,
    },
    Assigned {
        raft_id: RaftId,
    },
    /// The name belongs to another instance.
    NameTaken,
    Retired,
}

/// What [`Command::Restore`] does with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStatus {
    Added,
    /// The ledger already has the record.
    Present,
    /// Another record has the same watermark or the same watermarked file.
    Conflict,
}
