//! The body of error responses: a message, a stable code, and optional details.

use serde::{Deserialize, Serialize};
use stegcluster_types::{MethodCapacity, Remedy, display_as_json};
use utoipa::ToSchema;

use crate::ident::NodeName;

/// Stable, machine-readable error codes. `not_ready` passes by itself, so retry. With
/// `unavailable`, a node needs its operator, so use another node.
// Only the server's `http::error` maps them to HTTP statuses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    /// The request is malformed, or asks for something that the node rejects.
    BadRequest,
    /// The token is missing or unknown.
    Unauthorized,
    /// The token's role, or the request's origin or host, is not allowed.
    Forbidden,
    /// The path, or the record or image that it names, does not exist.
    NotFound,
    /// The path exists, but not with this HTTP method.
    MethodNotAllowed,
    /// The request's body arrived too slowly.
    RequestTimeout,
    /// A different request has already used this id.
    IdempotencyConflict,
    /// The node belongs to another cluster than the one in `X-Cluster-Id`.
    OtherCluster,
    /// The secret does not fit into the cover.
    CoverTooSmall,
    /// The image has too few pixels for a watermark.
    ImageTooSmall,
    /// The watermark would be unreadable, the file has several frames, or the image cannot be saved in the requested format.
    CannotMark,
    /// The given original matches no record, or cannot be read.
    UnknownOriginal,
    /// The request exceeds a limit on size, pixels or processing time.
    TooLarge,
    /// The file is no image, is corrupt, or has an unsupported format.
    NotAnImage,
    /// No secret could be extracted from the image.
    NoPayload,
    /// The node has no capacity for the request now. Retry later.
    Busy,
    /// The node cannot serve the request yet, for example while it joins. Retry later.
    NotReady,
    /// A node needs its operator, or an admin request was not confirmed.
    Unavailable,
    /// The node reaches no leader that commits writes.
    NoQuorum,
    /// Only the leader serves this request.
    NotLeader,
    /// An injected fault has paused the node.
    Faulted,
    /// An unexpected failure, such as a panic or a storage error.
    #[default]
    Internal,
}

display_as_json!(Code);

/// Size of a cover, in pixels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CoverSize {
    /// The number of pixels in a row.
    #[schema(minimum = 1)]
    pub width: u32,
    /// The number of rows.
    #[schema(minimum = 1)]
    pub height: u32,
}

/// Body of every error response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// A human-readable message: what failed, and what to do.
    pub error: String,
    /// The kind of error, for programs.
    pub code: Code,
    /// Present if the request succeeds with another option.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "Remedy::deserialize_known"
    )]
    pub remedy: Option<Remedy>,
    /// With status 413: the size that the request needs, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needed_bytes: Option<u64>,
    /// With status 413: the limit or the capacity, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub available_bytes: Option<u64>,
    /// Methods with which this cover would hold the secret, the hardest to detect first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fits: Option<Vec<MethodCapacity>>,
    /// A cover size with the same aspect ratio that would hold the secret with the requested
    /// method.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cover_size_needed: Option<CoverSize>,
    /// With `no_payload`: the format version of a secret that only a newer release can extract.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_version: Option<u8>,
    /// If this node is not the leader or has no quorum: the leader, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_leader: Option<NodeName>,
    /// `HOST:PORT` of the leader's client port, if this node is not the leader but knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_address: Option<String>,
}

impl Problem {
    /// Creates a problem without details.
    pub fn new(code: Code, error: impl Into<String>) -> Self {
        Self { code, error: error.into(), ..Self::default() }
    }
}
