//! The request and response bodies for listing and rotating watermark keys.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::record::KeyId;

/// A watermark key, without its key material.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyInfo {
    /// Identifies the key in the records of the copies that it made.
    pub id: KeyId,
    /// When the key was generated (RFC 3339).
    #[schema(format = DateTime)]
    pub created: String,
    /// True for the key that marks new copies. The others only trace.
    pub active: bool,
}

/// Response to `GET /api/keys` and `POST /admin/keys/rotate`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeysResponse {
    /// The active key, then the retired keys, newest first. Empty before the first mark.
    pub keys: Vec<KeyInfo>,
}

/// Body of `POST /admin/keys/rotate`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateKeyRequest {
    /// Keeps the active key unless it is listed here, which makes the request safe to repeat.
    /// Default: always rotate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retire: Option<Vec<KeyId>>,
}
