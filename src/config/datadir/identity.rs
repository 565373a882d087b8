//! The content of `identity.json`.

use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stegcluster_api::ident::{ClusterUuid, FORMAT, InstanceUuid, NodeName, RaftId};

use super::error::{DataDirError, Result};
use super::json::decode_json;
use super::names::IDENTITY_FILE;

/// A node's persistent identity, stored as JSON so that operators can read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The directory's data format. A version that does not support it refuses the directory.
    pub format: u32,
    /// The node that owns the directory. No other node may start with it.
    pub node: NodeName,
    /// Identifies this data directory. A node whose disk was wiped gets a new value.
    pub instance: InstanceUuid,
    /// `None` until the node belongs to a cluster.
    pub cluster_uuid: Option<ClusterUuid>,
    /// `None` until the cluster assigns an id.
    pub raft_id: Option<RaftId>,
}

pub(super) fn parse_identity(path: &Path, json: Value) -> Result<Identity> {
    // Check the format first: a newer identity may have a different structure.
    let format = json.get("format").and_then(Value::as_u64);
    if let Some(format) = format.and_then(|format| u32::try_from(format).ok())
        && format > FORMAT
    {
        return Err(DataDirError::NewerFormat { path: path.to_owned(), found: format });
    }
    decode_json(&path.join(IDENTITY_FILE), json)
}
