//! The commands in the replicated log, and their outcomes. Peers also send them to each other.

use derive_more::Display;
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{NodeName, RecordId};
use stegcluster_api::record::{KeyId, Record};

use super::membership::{Change, Membership, MembershipTable};
use crate::watermark_key::WatermarkKey;

/// One entry of the replicated log. New variants may be added. Never change the meaning of an old
/// one, because old logs contain it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Display)]
#[serde(tag = "op", rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "nearly all of them are records")]
pub enum Command {
    /// Add a record, unless its id already exists.
    #[display("put {}", record.id)]
    Put {
        /// The record, whose id makes a retry harmless.
        record: Record,
    },
    /// Add a record from a backup, unless that would change whom a copy traces to.
    #[display("restore {}", record.id)]
    Restore {
        /// The record as the backup has it.
        record: Record,
    },
    /// Delete all test records of a run.
    #[display("end the test run {run}")]
    EndTestRun {
        /// The id that the records have in `test_run`.
        run: RecordId,
    },
    /// Change one entry of the membership table.
    #[display("change the membership of {name}")]
    ChangeMembership {
        /// The node whose entry changes.
        name: NodeName,
        /// The command has no effect unless the entry is still this. `None` means no entry.
        expected: Option<Membership>,
        /// The transition. It has no effect if the table does not allow it.
        change: Change,
    },
    /// Store the first membership table, and the cluster's format.
    #[display("raise the format to {version}")]
    RaiseFormat {
        /// The leader's format.
        version: u32,
        /// The table as the leader had it when it proposed this entry.
        members: MembershipTable,
    },
    /// Add a watermark key for tracing. It becomes the active key only if the ledger has no other.
    #[display("add a watermark key")]
    AddWatermarkKey {
        /// The key to add.
        key: WatermarkKey,
    },
    /// Make a new key the active one, if the active key is `replaces`. The comparison makes retries
    /// and races harmless.
    #[display("rotate the watermark key")]
    RotateWatermarkKey {
        /// The key for new copies.
        key: WatermarkKey,
        /// The key that must be active now. `None` stands for a ledger without keys.
        replaces: Option<KeyId>,
    },
}

impl Command {
    /// Returns true if the command needs checks by the leader, so that no peer may forward it.
    pub fn is_leader_only(&self) -> bool {
        matches!(self, Self::ChangeMembership { .. } | Self::RaiseFormat { .. })
    }
}

/// The result of a command. It is the same on every replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "nearly all of them are records")]
pub enum Outcome {
    /// The entry has no result: a blank entry, a change of Raft's configuration, or a key.
    #[default]
    Empty,
    /// The stored record with the submitted id.
    Put {
        /// The earlier record if `replayed` is true, and otherwise the submitted one.
        record: Record,
        /// True if the ledger already had a record with this id.
        replayed: bool,
    },
    /// The result of [`Command::Restore`].
    Restored {
        /// The record's id in the ledger. Meaningless after a conflict.
        id: RecordId,
        /// Whether the ledger has added the record.
        status: RestoreStatus,
    },
    /// The result of [`Command::EndTestRun`].
    TestRunEnded {
        /// The number of deleted records.
        records: u64,
    },
    /// The membership table or the format may have changed.
    Membership,
}

/// What [`Command::Restore`] does with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStatus {
    /// The ledger lacked the record, and now has it.
    Added,
    /// The ledger already has the record.
    Present,
    /// Another record has the same watermark or the same watermarked file.
    Conflict,
}
