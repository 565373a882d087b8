//! The request and response bodies of the admin routes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stegcluster_types::{Digest, display_as_json};
use utoipa::ToSchema;

use crate::ident::{NodeName, RecordId};
use crate::record::KeyId;

/// A fault to inject, for drills.
/// - `crash`: The process exits immediately, as on SIGKILL.
/// - `pause`: Clients get 503 until restored. Status, metrics and admin requests still work.
/// - `freeze`: The process stops, as by SIGSTOP, for `duration_ms`.
/// - `isolate`: Peer traffic is dropped until restored.
/// - `term`: The process shuts down gracefully, as on SIGTERM. Its exit code makes the supervisor
///   restart it.
/// - `deafen`: The Raft port refuses new connections until restored. Open connections stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum FaultAction {
    Crash,
    Pause,
    Freeze,
    Isolate,
    Term,
    Deafen,
}

display_as_json!(FaultAction);

/// The direction in which traffic is dropped, as seen from the failing node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    /// Messages from peers do not arrive.
    In,
    /// Messages to peers do not arrive.
    Out,
    /// No messages pass in either direction.
    #[default]
    Both,
}

/// Body of `POST /admin/faults`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FailRequest {
    /// The fault to inject.
    pub action: FaultAction,
    /// The node that should fail. Default: the node that gets the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// How long the fault lasts, in milliseconds. Default: 2000 for `freeze`, and until
    /// `/admin/faults/end` for `pause`, `isolate` and `deafen`. All active network faults end
    /// together, at the time set by the latest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// Only for `crash` and `term`: a node without `--supervise` restarts itself after this many
    /// milliseconds. Default: it stays down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 600000)]
    pub restart_after_ms: Option<u64>,
    /// Only for `isolate`: the peers whose traffic is dropped. If empty, the traffic of all peers
    /// is dropped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<NodeName>,
    /// Only for `isolate`. Default: both directions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub direction: Option<Direction>,
}

impl FailRequest {
    /// Returns a request in which every option has its default.
    pub fn new(action: FaultAction) -> Self {
        Self {
            action,
            node: None,
            duration_ms: None,
            restart_after_ms: None,
            peers: Vec::new(),
            direction: None,
        }
    }
}

/// Body of `POST /admin/faults/end`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// The node whose faults should end. Default: the node that gets the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
}

/// Body of `POST /admin/transfer-leader`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// The next leader. Default: the most up-to-date follower.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<NodeName>,
}

/// A membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum MembersAction {
    /// Lets a node with this name join, even if no member lists it or it was removed.
    Add,
    /// Removes the node from the cluster permanently, whether it responds or not.
    Remove,
}

/// Body of `POST /admin/members`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MembersRequest {
    /// Whether to add or to remove the node.
    pub action: MembersAction,
    /// The node to add or to remove.
    pub node: NodeName,
}

/// Body of `POST /admin/invite`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InviteRequest {
    /// The name of the new node.
    pub node: NodeName,
    /// How long the invitation is valid, in milliseconds. At most a week.
    #[schema(minimum = 1, maximum = 604800000)]
    pub valid_ms: u64,
    /// The SHA-256 of the binary that the new node will expect from `GET /cluster/program`. If this
    /// node cannot offer that file, it makes no invitation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program_sha256: Option<Digest>,
}

/// Response to `POST /admin/backup/restore`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreResponse {
    /// Number of records that were added to the ledger.
    pub added: u64,
    /// Number of records that the ledger already had.
    pub present: u64,
    /// Records that were rejected, because another record has their watermark or their copy.
    pub conflicts: Vec<RecordId>,
    /// The new id of each added or present record whose own id belongs to another record. Use the
    /// new ids in later erasure records.
    #[schema(value_type = Object)]
    pub renamed: BTreeMap<RecordId, RecordId>,
    /// The head of the ledger's hash chain afterwards.
    pub head: Digest,
}

/// Body of `POST /admin/keys/restore`: the watermark keys from a backup.
// No `Debug`: it would leak the keys.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WatermarkKeysRequest {
    /// Encrypted keys, copied from the backup. If the backup needs a secret, it must be this cluster's.
    #[serde(default)]
    pub sealed: Vec<String>,
    /// The backup's `key_ids`. Needed with `sealed`.
    #[serde(default)]
    pub ids: Vec<KeyId>,
    /// Keys that the client has already decrypted, in base64.
    #[serde(default)]
    pub plain: Vec<String>,
}

/// Response to an admin request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AdminResponse {
    /// The node that executed the request or forwarded it to the leader.
    pub node: NodeName,
    /// A human-readable description of the outcome.
    pub done: String,
    /// Only for `transfer-leader`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<TransferReport>,
    /// Only for `invite`: the value for `serve --invitation`. Keep it secret until it is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invitation: Option<String>,
    /// Only for `invite`: the value for `serve --join`, with every address at which a member may be
    /// reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<String>,
    /// Only for the removal of a member: the references that no other member has got from it. If it
    /// did not respond, this counts all that the others lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_references: Option<u64>,
}

/// A completed leadership transfer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TransferReport {
    /// The leader when the transfer began.
    pub old_leader: NodeName,
    /// Equal to `old_leader` if that node was the leader already.
    pub new_leader: NodeName,
    /// The term of the new leader.
    pub term: u64,
    /// Milliseconds from the start of the transfer until the old leader learned of the new one.
    pub elapsed_ms: f64,
}

/// Returns the reason why a new node cannot get the name of the running member `name`.
pub fn member_runs(name: &NodeName) -> String {
    format!("{name} is a member, and runs; invite another name, or stop {name} first")
}
