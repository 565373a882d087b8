//! The response of `GET /api/last-backup`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What the last backup of a node lacks. A node knows only the backups that were made from it, or
/// restored into it, and that their client has reported as saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastBackup {
    /// False if the node knows of no backup of its present ledger.
    pub exists: bool,
    /// The number of marked copies that were made since that backup. Without one, all copies.
    pub newer_copies: u64,
}
