//! What a node tells its own clients about backups.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::record::ChainHead;

/// What the last backup of a node lacks. A node knows only the backups that were made from it, or
/// restored into it, and that their client has reported as saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastBackup {
    /// False if the node knows of no backup of its present ledger.
    pub exists: bool,
    /// The number of marked copies that were made since that backup. Without one, all copies.
    pub newer_copies: u64,
    /// True if a name was erased since that backup, which still has the name.
    #[serde(default)]
    pub has_erased_name: bool,
}

/// The result of the checks of `backup create`, for a client that cannot make them itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupReport {
    /// The size of the backup, which ends where this report begins.
    pub bytes: u64,
    /// The number of records in the file.
    pub records: u64,
    /// The number of references in the file.
    pub references: u64,
    /// The value for `backup verify --head`.
    pub head: String,
    /// The body for `POST /admin/backup/saved`.
    pub committed: ChainHead,
    /// The fingerprint of the secret that a restore needs, if it needs one.
    pub needed_secret: Option<String>,
    /// Why the file does not restore everything. `None` if it does.
    pub defect: Option<String>,
}

/// Response to `POST /admin/backup/references`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreReferencesResponse {
    /// The references that a node has now. Those of an erased image are skipped, and not counted.
    pub stored: u64,
    /// The references that were damaged, or did not decrypt.
    pub invalid: u64,
    /// The references that no node could keep.
    pub refused: u64,
    /// Why this node could not keep them, as a clause that begins with "it".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}
