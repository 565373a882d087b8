//! The ledger's metadata: the head of the hash chain, the Raft ids and the watermark keys. Begin
//! with [`LedgerState`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{InstanceUuid, NodeName, RaftId};
use stegcluster_host::auth::WatermarkKey;

use super::chain::{ChainHead, head_at};
use super::keys;
use crate::store::{Batch, Column, Reader, StoreError, load};

/// The ledger's metadata, stored under one key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LedgerState {
    /// The number that prefixes all storage keys of the current ledger. It is local to this node,
    /// and changes when a snapshot is installed.
    #[serde(default)]
    pub generation: u32,
    /// The head of the hash chain.
    pub head: ChainHead,
    /// Counts erasures, and retries of erased records. A node scrubs its files whenever this changes.
    #[serde(default)]
    pub erasures: u64,
    /// The latest `time_ms` of a restored record with an image. Later records were made here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_until_ms: Option<u64>,
    /// The next Raft id to assign.
    pub next_raft_id: RaftId,
    /// The Raft ids of nodes that joined after bootstrap.
    pub assigned: BTreeMap<InstanceUuid, RaftIdAssignment>,
    /// Members that an operator removed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retired: BTreeSet<RaftId>,
    /// The cluster's data format version, which every member supports. 0 until the first
    /// upgrade.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub version: u32,
    /// The first key is active: new watermarks use it. The others are retired, and only trace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub watermark_keys: Vec<WatermarkKey>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde gives a reference")]
fn is_zero(version: &u32) -> bool {
    *version == 0
}

/// The Raft id and name assigned to one node instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftIdAssignment {
    pub raft_id: RaftId,
    pub name: NodeName,
}

/// The first half of an instance id that stands for an invitation by `members add`. It is not that
/// of a random UUID. Version 0.1.0 can replicate such an assignment, but not a new command.
const INVITATION_PREFIX: u64 = u64::MAX;

/// Returns a new instance id for an invitation.
pub fn new_invitation() -> InstanceUuid {
    let (_, random) = stegcluster_host::clock::uuid_v4().as_u64_pair();
    InstanceUuid(uuid::Uuid::from_u64_pair(INVITATION_PREFIX, random))
}

/// Returns true if `instance` stands for an invitation, and not for a data directory.
pub fn is_invitation(instance: InstanceUuid) -> bool {
    instance.0.as_u64_pair().0 == INVITATION_PREFIX
}

pub(super) const STATE_KEY: &[u8] = b"ledger/state";

impl LedgerState {
    /// Loads the state, or returns the default for an empty store.
    ///
    /// # Errors
    /// The store failed, or its data is corrupt.
    pub fn load(reader: &dyn Reader) -> Result<Self, StoreError> {
        Ok(load(reader, Column::Meta, STATE_KEY, "the ledger's state")?.unwrap_or_default())
    }

    /// Returns true if this ledger begins with the records of a ledger that has this `head`.
    ///
    /// # Errors
    /// The store failed, or its data is corrupt.
    pub fn extends(&self, reader: &dyn Reader, head: ChainHead) -> Result<bool, StoreError> {
        Ok(head_at(reader, self.generation, head.records)? == Some(head))
    }

    /// Adds the state to `batch`. Fails only if it cannot be serialized.
    pub fn save(&self, batch: &mut Batch) -> Result<(), StoreError> {
        batch.put_json(Column::Meta, STATE_KEY, "the ledger's state", self)
    }

    /// Adds a second copy of the state to `batch`, for [`super::salvage`]. Call this whenever the
    /// watermark keys change. The copy is in another column, and therefore in another table.
    pub(super) fn save_copy(&self, batch: &mut Batch) -> Result<(), StoreError> {
        let key = keys::state_copy(self.generation);
        batch.put_json(Column::Ledger, key, "the ledger's state", self)
    }
}
