//! Service errors. Each variant is a situation that a client can act on.

use std::time::Duration;

use std::io;

use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{InvalidRecord, KeyId};
use stegcluster_api::trace::ORIGINAL_ADVICE;
use stegcluster_cluster::store::StoreError;
use stegcluster_cluster::submit::SubmitError;
use stegcluster_cluster::watermark_key::WatermarkKeyError;
use stegcluster_imaging::ImageError;
use stegcluster_stego::StegoError;
use stegcluster_types::Digest;
use stegcluster_watermark::WatermarkError;

use super::admin::AdminError;
use crate::scheduler::SchedulerError;

/// The result of a service operation.
pub type Result<T, E = ServiceError> = std::result::Result<T, E>;

/// Why a node does not offer its binary.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProgramError {
    #[error(
        "this node's binary is not static, so another machine may be unable to run it; install \
         stegcluster on each machine, and invite without --install"
    )]
    NotStatic,
    #[error(
        "this node runs another binary than your command; restart the node with the binary of \
        your command"
    )]
    OtherBuild,
    #[error(
        "this node offers its binary only while an invitation with --install is open; repeat the \
         command that made the invitation, and use its new line"
    )]
    NoInvitation,
    #[error("this node cannot read its own binary: {0}; let its user read that file")]
    Unreadable(String),
}

impl From<io::Error> for ProgramError {
    fn from(error: io::Error) -> Self {
        Self::Unreadable(error.to_string())
    }
}

/// Why an operation failed. `http::error` maps each variant to a status.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ServiceError {
    #[error("this node makes no record: {0}")]
    Quota(QuotaError),
    #[error(
        "this cluster is a trial whose ledger is deleted when it stops, so it keeps no copies; to \
         begin a ledger of your own, add --init to `mark`, and leave out any --servers"
    )]
    TemporaryLedger,
    #[error(transparent)]
    Scheduler(#[from] SchedulerError),
    #[error("the id {id} belongs to another embed; use a new Idempotency-Key")]
    IdempotencyConflict { id: RecordId },
    #[error(
        "this cluster's secret does not decrypt the watermark keys; retry with --cluster-secret-file and \
         the secret that the backup was made with"
    )]
    WrongSecret,
    #[error(
        "this node does not have the cluster's secret, which it needs to encrypt the watermark \
         keys; see `stegcluster status`"
    )]
    NoSecret,
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(
        "a backup would need a secret that is no longer in its file: {cause}; put the file back, \
         or give this backup a --cluster-secret-file of its own"
    )]
    SecretFileChanged { cause: String },
    #[error("this node's ledger never had this head; make a new backup of this node")]
    UnknownHead,
    #[error(
        "this node cannot remember the backup, and goes on counting from the earlier one: {cause}"
    )]
    BackupNotNoted { cause: String },
    #[error(transparent)]
    InvalidRecord(#[from] InvalidRecord),
    #[error(transparent)]
    WatermarkKey(#[from] WatermarkKeyError),
    #[error("there is no watermark key {id}; see `stegcluster keys list`")]
    UnknownKey { id: KeyId },
    /// The ledger knows none of a trace's originals. `sha256` is that of the first.
    #[error("no copy was marked from this original (SHA-256 {sha256}); {ORIGINAL_ADVICE}")]
    UnknownOriginal { sha256: Digest },
    /// The file of a new reference is not an original, for one of these two reasons.
    #[error("no copy was marked from exactly these pixels; {ORIGINAL_ADVICE}")]
    NeverMarked,
    #[error("a marked copy is not an original; use the file that it was made from")]
    MarkedCopy,
    #[error("an original cannot be used: {cause}")]
    UnreadableOriginal { cause: String },
    #[error("there is no record {id}")]
    RecordNotFound { id: RecordId },
    #[error("there are {count} built-in images, numbered from 0; there is no {index}")]
    NoSuchImage { index: String, count: u8 },
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Stego(#[from] StegoError),
    #[error(transparent)]
    Watermark(#[from] WatermarkError),
    /// If a record was submitted, its outcome is unknown. A retry with the same id is safe.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    #[error("this node's ledger cannot be read: {0}")]
    Store(#[from] StoreError),
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error("this node is stopping")]
    Stopping,
    #[error("internal error: the request panicked; see this node's log")]
    Panicked,
}

/// Why a client without a token gets no new record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError {
    #[error(
        "clients without a token have made as many records as they may in a day; send the node's \
         token, or try again in {} minutes",
        retry_after.as_secs().div_ceil(60)
    )]
    Records { retry_after: Duration },
    #[error(
        "the cluster has as many test records as clients without a token may make; send the node's \
         token, or try again when the running tests have ended"
    )]
    TestRecords,
    #[error(
        "its disk is almost full, and the rest is kept for clients with a token; use another node, \
         or free some space"
    )]
    LowDisk,
}

impl QuotaError {
    /// Returns when another attempt may succeed.
    pub fn retry_after(self) -> Duration {
        match self {
            Self::Records { retry_after } => retry_after,
            Self::TestRecords | Self::LowDisk => stegcluster_api::limits::TEST_RUN_IDLE_MAX,
        }
    }
}
