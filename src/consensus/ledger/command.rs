//! The commands in the replicated log, and their outcomes. Peers also send them to each other.

use derive_more::Display;
use serde::{Deserialize, Serialize};

use crate::auth::MarkKey;
use crate::ident::{InstanceUuid, NodeName, RaftId};
use crate::record::Record;

/// One entry of the replicated log. New variants may be added. Never change the meaning of an old
/// one, because old logs contain it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Display)]
#[serde(tag = "op", rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "nearly all of them are records")]
pub enum Command {
    /// Enter a record, unless its id is there already.
    #[display("put {}", record.id)]
    Put { record: Record },
    /// Give a node's instance (its data folder) a number, unless it has one.
    #[display("assign a number to {name}")]
    Assign {
        name: NodeName,
        instance: InstanceUuid,
        /// The smallest number that may be given. It is above the numbers of all founders, which
        /// the ledger does not contain.
        at_least: RaftId,
        /// If true, the command is refused when another instance has received a number under this
        /// name. Founders receive none, so the removal of a founder gives its name a number that
        /// nobody uses.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        first: bool,
    },
    /// Never let the member with this number in again: an operator removed it.
    #[display("retire member {raft_id}")]
    Retire { raft_id: RaftId },
    /// Raise the cluster's version. This is proposed only after every member has said that it can
    /// read this version's formats. Otherwise a member could get stuck at this entry for ever.
    /// Exists since version 2.
    #[display("upgrade the cluster to version {version}")]
    Upgrade { version: u32 },
    /// Keep a key for invisible marks. The first key that the ledger gets is used for new marks.
    #[display("keep a key for marks")]
    KeepMarkKey {
        key: MarkKey,
        /// If true, the key is ignored when the ledger has one already.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        first: bool,
    },
}

/// The result of a command. It is the same on every replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "nearly all of them are records")]
pub enum Outcome {
    /// The entry has no result: a blank entry, a change of membership, an upgrade or a key.
    #[default]
    Nothing,
    /// The record that the ledger now holds under the id.
    Put {
        record: Record,
        /// True if the ledger already had a record with this id.
        replayed: bool,
    },
    Assigned {
        raft_id: RaftId,
    },
    /// The name belongs to another instance.
    Taken,
    Retired,
}
