//! The errors of a call, grouped by what the caller may conclude from them.

use std::time::Duration;

use crate::api::cluster::{ClusterStatus, NodeStatus};
use crate::api::problem::{Code, Problem};
use crate::clock;

/// One request to one server failed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ClientError {
    /// There was no connection, so the server has not seen the request.
    #[error("{server}: {cause}")]
    NotSent { server: String, cause: String },
    /// The server is not trusted or does not speak the expected protocol. It has not carried out
    /// the request.
    #[error("{server}: {cause}")]
    Untrusted { server: String, cause: String },
    /// The connection broke or timed out. The server may have carried out the request.
    #[error("{server}: no answer: {cause}")]
    NoAnswer { server: String, cause: String },
    /// The server refused the request.
    #[error("{server}: {status}: {message}")]
    Refused {
        server: String,
        status: u16,
        /// `None` if the answer was not one of our JSON errors.
        code: Option<Code>,
        message: String,
        retry_after: Option<Duration>,
    },
    /// The server reported success, but its answer could not be parsed.
    #[error("{server}: answer not understood: {cause}")]
    BadAnswer { server: String, cause: String },
    /// Servers respond, but none of them has a quorum. `advice` names the cause and the way out.
    #[error("no quorum: {advice}")]
    NoQuorum { advice: String },
    /// The client was stopped before it sent anything.
    #[error("stopped before a server was asked")]
    Stopped,
}

impl ClientError {
    /// Creates the error for a refusal. The message comes from our JSON error if the body is one,
    /// and otherwise from the body's first line.
    pub(crate) fn refused(
        server: &str,
        status: u16,
        retry_after: Option<Duration>,
        body: &[u8],
    ) -> Self {
        let problem: Option<Problem> = serde_json::from_slice(body).ok();
        let (code, message) = match problem {
            Some(problem) => (Some(problem.code), problem.error),
            None => {
                let text = String::from_utf8_lossy(&body[..body.len().min(200)]);
                let line = text.lines().next().unwrap_or_default().trim().to_owned();
                (None, if line.is_empty() { "no reason given".to_owned() } else { line })
            }
        };
        Self::Refused { server: server.to_owned(), status, code, message, retry_after }
    }

    /// Explains why the node that sent `status` has no quorum, and what to do.
    pub fn no_quorum(status: &ClusterStatus) -> Self {
        let is_formed = status.cluster_uuid.is_some();
        let nodes = status.nodes.iter().filter(|node| node.voter || !is_formed);
        let down: Vec<&NodeStatus> = nodes.clone().filter(|node| !node.responds).collect();
        let names = down.iter().map(|node| node.id.as_str()).collect::<Vec<_>>().join(", ");
        let (all, up) = (nodes.clone().count(), nodes.count() - down.len());
        let needed = all / 2 + 1;
        let advice = if down.is_empty() || (is_formed && up >= needed) {
            "enough nodes respond, but they cannot commit; run `stegcluster doctor`".to_owned()
        } else if is_formed {
            format!(
                "{up} of {all} voters respond, and {needed} are needed. Start or reconnect \
                 {names}. Until then, read with --stale. If their disks are lost, see \
                 `stegcluster recover --help`"
            )
        } else {
            format!(
                "the cluster forms only when all {all} nodes run. Start {names}, or see \
                 `stegcluster members form --help`. Until then, read with --stale"
            )
        };
        Self::NoQuorum { advice }
    }

    /// Returns true if a missing quorum may have caused this refusal.
    pub(crate) fn suggests_no_quorum(&self) -> bool {
        matches!(
            self,
            Self::Refused { code: Some(Code::NoQuorum | Code::NotReady | Code::JournalFull), .. }
        )
    }

    /// Returns true if another server, or the same server later, may accept the request.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::NotSent { .. } | Self::Untrusted { .. } | Self::NoAnswer { .. } => true,
            Self::Refused { status, .. } => matches!(status, 429 | 502 | 503 | 504),
            Self::BadAnswer { .. } | Self::NoQuorum { .. } | Self::Stopped => false,
        }
    }

    /// Returns true if the server may have carried out the request.
    pub fn outcome_unknown(&self) -> bool {
        match self {
            Self::NotSent { .. } | Self::Untrusted { .. } | Self::Stopped => false,
            Self::NoAnswer { .. } | Self::BadAnswer { .. } | Self::NoQuorum { .. } => true,
            // A node that is busy or faulted refuses before it does anything. But a node that is
            // stopping (`not_ready`) or without a quorum may have proposed the record, which may
            // still be committed.
            Self::Refused { code: Some(Code::Busy | Code::Faulted), .. } => false,
            Self::Refused { status, .. } => *status >= 500,
        }
    }

    /// Returns true if there was no answer at all, not even a refusal.
    pub fn is_unreachable(&self) -> bool {
        match self {
            Self::NotSent { .. }
            | Self::Untrusted { .. }
            | Self::NoAnswer { .. }
            | Self::Stopped => true,
            Self::Refused { .. } | Self::BadAnswer { .. } | Self::NoQuorum { .. } => false,
        }
    }

    /// Returns how long the client should wait before it asks this server again.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Refused { retry_after, .. } => *retry_after,
            _ => None,
        }
    }
}

/// A call failed after all its retries.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{last}{}", tries(*.attempts, *.elapsed))]
pub struct CallError {
    /// Why the last attempt failed.
    pub last: ClientError,
    /// Number of requests sent, including the last.
    pub attempts: u32,
    pub elapsed: Duration,
    /// True if any attempt may have been carried out. A retry with the same id is safe; a retry
    /// with a new id may store the record twice.
    pub outcome_unknown: bool,
}

fn tries(attempts: u32, elapsed: Duration) -> String {
    if attempts <= 1 {
        return String::new();
    }
    format!(" (gave up after {attempts} attempts in {:.0} ms)", clock::millis(elapsed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(status: u16, body: &str) -> ClientError {
        ClientError::refused("http://a:1", status, None, body.as_bytes())
    }

    #[test]
    fn a_refusal_names_the_server_and_the_reason() {
        let error = refused(413, r#"{"error":"cover holds 5 bytes","code":"cover_too_small"}"#);
        assert_eq!(error.to_string(), "http://a:1: 413: cover holds 5 bytes");
        assert!(!error.is_retryable());
        assert_eq!(refused(502, "").to_string(), "http://a:1: 502: no reason given");
        assert_eq!(refused(500, "oops\nmore").to_string(), "http://a:1: 500: oops");
    }

    #[test]
    fn outcome_is_known_if_the_node_refused_before_any_work() {
        let busy = r#"{"error":"x","code":"busy"}"#;
        let no_quorum = r#"{"error":"x","code":"no_quorum"}"#;
        let stopping = r#"{"error":"this node is stopping","code":"not_ready"}"#;
        for (status, body, unknown, retryable) in [
            (503, busy, false, true),
            (503, no_quorum, true, true),
            (503, stopping, true, true),
            (504, "", true, true),
            (429, "", false, true),
            (500, "", true, false),
            (400, "", false, false),
        ] {
            let error = refused(status, body);
            assert_eq!(error.outcome_unknown(), unknown, "{status} {body}");
            assert_eq!(error.is_retryable(), retryable, "{status} {body}");
        }
    }
}
