//! The errors of the use cases. Each variant is a situation that a client can act on.

use std::time::Duration;

use super::admin::OperateError;
use crate::auth::MarkKeyError;
use crate::consensus::submit::SubmitError;
use crate::host::store::StoreError;
use crate::ident::RecordId;
use crate::imaging::ImageError;
use crate::stego::StegoError;
use crate::watermark::MarkError;

fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

/// Why a use case failed. `http::error` maps each variant to a status.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ServiceError {
    /// The node was busy with other requests. This request had no effect.
    #[error("this node was busy for {} s; try again, or ask another node", patience.as_secs())]
    Late { patience: Duration },
    /// The request needs more memory than one request may use on this node.
    #[error(
        "this request needs about {} MiB of memory, and this node allows {} MiB; send a smaller \
         picture, or raise memory_mib", mib(*bytes), mib(*max_bytes)
    )]
    TooCostly { bytes: u64, max_bytes: u64 },
    #[error("the id {id} belongs to another embed; use a new Idempotency-Key")]
    IdempotencyConflict { id: RecordId },
    #[error(
        "the keys of the marks were sealed with the secret of another cluster; repeat the command with \
         --secret-file and that cluster's cluster.secret"
    )]
    SealedElsewhere,
    #[error(transparent)]
    MarkKey(#[from] MarkKeyError),
    #[error("this ledger has {max} keys for marks already, and takes no more")]
    TooManyMarkKeys { max: usize },
    #[error("there is no record {id}")]
    RecordNotFound { id: RecordId },
    #[error("there are {count} built-in pictures, numbered from 0; there is no {index}")]
    NoSuchPicture { index: String, count: u8 },
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Stego(#[from] StegoError),
    #[error(transparent)]
    Watermark(#[from] MarkError),
    /// If a record was submitted, its outcome is unknown. A retry under the same id is safe.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    #[error("this node's ledger cannot be read: {0}")]
    Store(#[from] StoreError),
    #[error(transparent)]
    Operate(#[from] OperateError),
    #[error("this node is stopping")]
    Stopping,
    #[error("the service has a bug: the request failed, and this node's log says where")]
    Panicked,
}
