//! Commands from an operator to the node that runs this service.

use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::api::cluster::{
    FailRequest, FormRequest, MembersRequest, RestoreRequest, TransferRequest, Transferred,
};
use crate::ident::{NodeName, TokenName};

/// A command from an operator to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    Fail(FailRequest),
    Restore(RestoreRequest),
    TransferLeader(TransferRequest),
    Members(MembersRequest),
    Form(FormRequest),
}

impl Operation {
    /// Returns the node that this operation is for, if the operator named one.
    pub fn node(&self) -> Option<&NodeName> {
        match self {
            Self::Fail(request) => request.node.as_ref(),
            Self::Restore(request) => request.node.as_ref(),
            Self::TransferLeader(_) | Self::Members(_) | Self::Form(_) => None,
        }
    }
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Done {
    /// A sentence for the operator.
    pub sentence: String,
    /// Details of the hand-over, if one was requested.
    pub transfer: Option<Transferred>,
    /// The node that carried out the operation, if it was another one.
    pub by: Option<NodeName>,
}

impl From<String> for Done {
    fn from(sentence: String) -> Self {
        Self { sentence, transfer: None, by: None }
    }
}

/// Why the node refused.
#[derive(Debug, Clone, Serialize, Deserialize, thiserror::Error)]
pub enum OperateError {
    /// The operation makes no sense on this node.
    #[error("{0}")]
    Refused(String),
    /// The operation makes sense, but not now.
    #[error("{0}")]
    Unavailable(String),
    #[error("this node is not the leader")]
    NotLeader,
    #[error("this node is busy with other operator commands; try again")]
    Busy,
    #[error("this node is stopping")]
    Stopped,
}

/// An operation for the module `node`, with a channel for its answer.
#[derive(Debug)]
pub struct OperateJob {
    pub operation: Operation,
    /// The name of the operator's token, if the node requires tokens.
    pub by: Option<TokenName>,
    pub reply: oneshot::Sender<Result<Done, OperateError>>,
}

/// Sends operations to the module `node`. If its bounded channel is full, the operator must try
/// again.
#[derive(Debug, Clone)]
pub struct Operator {
    sender: mpsc::Sender<OperateJob>,
}

impl Operator {
    pub fn channel(capacity: usize) -> (Self, mpsc::Receiver<OperateJob>) {
        let (sender, receiver) = mpsc::channel(capacity);
        (Self { sender }, receiver)
    }

    /// # Errors
    /// See [`OperateError`].
    pub async fn operate(
        &self,
        operation: Operation,
        by: Option<TokenName>,
    ) -> Result<Done, OperateError> {
        let (reply, answer) = oneshot::channel();
        self.sender.try_send(OperateJob { operation, by, reply }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => OperateError::Busy,
            mpsc::error::TrySendError::Closed(_) => OperateError::Stopped,
        })?;
        answer.await.map_err(|_| OperateError::Stopped)?
    }
}
