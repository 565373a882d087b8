//! Admin operations, and the channel that carries them to `node`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stegcluster_api::admin::{
    FailRequest, InviteRequest, MembersRequest, RestoreRequest, TransferReport, TransferRequest,
};
use stegcluster_api::ident::{NodeName, TokenName};
use stegcluster_platform::net::serve::WriteGuard;
use tokio::sync::{mpsc, oneshot};

/// An operation that changes a node or the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdminOp {
    Fail(FailRequest),
    Restore(RestoreRequest),
    TransferLeader(TransferRequest),
    Members(MembersRequest),
    Invite(InviteRequest),
    /// Waits until every member has removed the erased names from its files.
    ConfirmErasure,
}

impl AdminOp {
    /// Returns the target node, if the request names one.
    pub fn node(&self) -> Option<&NodeName> {
        match self {
            Self::Fail(request) => request.node.as_ref(),
            Self::Restore(request) => request.node.as_ref(),
            Self::TransferLeader(_) | Self::Members(_) | Self::Invite(_) | Self::ConfirmErasure => {
                None
            }
        }
    }

    /// Returns the node that should lead, if the request names one.
    pub fn successor(&self) -> Option<&NodeName> {
        if let Self::TransferLeader(request) = self { request.to.as_ref() } else { None }
    }
}

/// The result of an operation.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AdminOutcome {
    /// A human-readable description.
    pub message: String,
    /// Details of the leadership transfer, if one was requested.
    pub transfer: Option<TransferReport>,
    /// The node that executed the operation, if it was forwarded.
    pub by: Option<NodeName>,
    /// The text of the invitation, if one was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invitation: Option<String>,
    /// See [`stegcluster_api::admin::AdminResponse::lost_references`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_references: Option<u64>,
    /// The addresses for that invitation. The node that got the request adds them.
    #[serde(skip)]
    pub join: Option<String>,
    /// A fault that stops this process waits for this guard, so put it into the response.
    #[serde(skip)]
    pub write_guard: Option<WriteGuard>,
}

impl From<String> for AdminOutcome {
    fn from(message: String) -> Self {
        Self { message, ..Self::default() }
    }
}

/// Why an admin operation failed.
#[derive(Debug, Clone, Serialize, Deserialize, thiserror::Error)]
pub enum AdminError {
    /// The operation is invalid on this node.
    #[error("{0}")]
    Rejected(String),
    /// The operation is valid, but a node or a link has failed.
    #[error("{0}")]
    Unavailable(String),
    /// The operation will be possible once the cluster has finished something else.
    #[error("{0}")]
    NotReady(String),
    /// These members have not removed the erased names, for these reasons.
    #[error("not every member has confirmed the erasure")]
    Unconfirmed(BTreeMap<NodeName, String>),
    #[error("this node is not the leader")]
    NotLeader,
    #[error("this node is busy with other admin requests; try again")]
    Busy,
    #[error("this node is stopping")]
    Stopped,
}

/// A queued operation with its reply channel.
#[derive(Debug)]
pub struct AdminJob {
    pub operation: AdminOp,
    /// The name of the operator's token, if the node requires tokens.
    pub by: Option<TokenName>,
    pub reply: oneshot::Sender<Result<AdminOutcome, AdminError>>,
}

/// Sends operations to `node` over a bounded channel.
#[derive(Debug, Clone)]
pub struct AdminHandle {
    sender: mpsc::Sender<AdminJob>,
}

impl AdminHandle {
    /// Creates a handle and its receiver, which queues up to `capacity` operations.
    pub fn channel(capacity: usize) -> (Self, mpsc::Receiver<AdminJob>) {
        let (sender, receiver) = mpsc::channel(capacity);
        (Self { sender }, receiver)
    }

    /// Queues an operation and waits for its outcome.
    ///
    /// # Errors
    /// [`AdminError::Busy`] if the queue is full, [`AdminError::Stopped`] during shutdown, or the
    /// operation's own error.
    pub async fn execute(
        &self,
        operation: AdminOp,
        by: Option<TokenName>,
    ) -> Result<AdminOutcome, AdminError> {
        let (reply, response) = oneshot::channel();
        self.sender.try_send(AdminJob { operation, by, reply }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => AdminError::Busy,
            mpsc::error::TrySendError::Closed(_) => AdminError::Stopped,
        })?;
        response.await.map_err(|_| AdminError::Stopped)?
    }
}
