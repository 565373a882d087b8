//! The ledger's metadata: the head of the hash chain, the members and the watermark keys.

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::RaftId;

use super::chain::{ChainHead, head_at};
use super::membership::{Membership, MembershipTable};
use crate::store::{Batch, Column, Reader, StoreError, load};
use crate::view::Member;
use crate::watermark_key::WatermarkKey;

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
    /// Counts erasures, and retries of erased records. A node scrubs its files whenever this
    /// changes.
    #[serde(default)]
    pub erasures: u64,
    /// The latest `time_ms` of a restored record with an image. Later records were made here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_until_ms: Option<u64>,
    /// `None` until the first leader has stored it. Read it through [`Self::table`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) members: Option<MembershipTable>,
    /// Always 0. The format requires it.
    pub(super) next_raft_id: RaftId,
    /// Always empty. The format requires it.
    pub(super) assigned: EmptyObject,
    /// The format with which a leader has stored the membership table. 0 until then.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub version: u32,
    /// The first key is active: new watermarks use it. The others are retired, and only trace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub watermark_keys: Vec<WatermarkKey>,
}

/// The JSON value `{}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EmptyObject {}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde gives a reference")]
fn is_zero(version: &u32) -> bool {
    *version == 0
}

const STATE_KEY: &[u8] = b"ledger/state";

impl LedgerState {
    /// Loads the state, or returns the default for an empty store.
    pub fn load(reader: &dyn Reader) -> Result<Self, StoreError> {
        Ok(load(reader, Column::Meta, STATE_KEY, "the ledger's state")?.unwrap_or_default())
    }

    /// Returns the membership table. A new cluster has stored none, so it then lists
    /// `raft_members`, which is Raft's configuration at the ledger's log position.
    pub fn table(&self, raft_members: &[Member]) -> MembershipTable {
        if let Some(table) = &self.members {
            return table.clone();
        }
        let mut table = MembershipTable::default();
        for member in raft_members {
            table.insert(member.name.clone(), Membership::active(member.raft_id, None));
        }
        table
    }

    /// Raises the format to `version`, and stores `members`.
    pub fn raise_format(&mut self, version: u32, members: MembershipTable) {
        self.version = self.version.max(version);
        self.members = Some(members);
    }

    /// Returns true if this ledger begins with the records of a ledger that has this `head`.
    pub fn extends(&self, reader: &dyn Reader, head: ChainHead) -> Result<bool, StoreError> {
        Ok(head_at(reader, self.generation, head.records)? == Some(head))
    }

    /// Adds the state to `batch`. Fails only if it cannot be serialized.
    pub fn save(&self, batch: &mut Batch) -> Result<(), StoreError> {
        batch.put_json(Column::Meta, STATE_KEY, "the ledger's state", self)
    }
}
