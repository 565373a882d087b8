//! Client errors, classified by whether the request may have taken effect.

use std::time::Duration;

use stegcluster_advice::machine::{leftover_advice, unreached_advice};
use stegcluster_api::cluster::{ClusterStatus, LinkFailure, NodeStatus, Obstacle, ObstacleKind};
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::{has_leftover_cluster, is_unreached_by_majority};
use stegcluster_api::problem::{Code, Problem};
use stegcluster_api::record::escape_invisible;
use stegcluster_platform::clock;
use stegcluster_platform::step::{NodeRef, Step};

use super::text::parse_json;
use crate::advice::with_remedy;

/// One request to one server failed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ClientError {
    /// There was no connection, so the server has not seen the request.
    #[error("{server}: {cause}")]
    NotSent { server: String, cause: TransportError },
    /// The server is not trusted or does not speak the expected protocol. It has not executed
    /// the request.
    #[error("{server}: {cause}")]
    Untrusted { server: String, cause: String },
    /// The server is not of the cluster that the command means. It has not executed the request.
    #[error("{server}: a node of another cluster responds at this address")]
    OtherCluster { server: String },
    /// The connection broke or timed out. The server may have executed the request.
    #[error("{server}: no response: {cause}")]
    NoResponse { server: String, cause: TransportError },
    /// The server rejected the request.
    #[error("{server} responded with {status}: {message}")]
    Rejected {
        server: String,
        status: u16,
        /// `None` if the response was not one of our JSON errors.
        code: Option<Code>,
        message: String,
        retry_after: Option<Duration>,
    },
    /// The server reported success, but its response could not be parsed.
    #[error("{server}: invalid response: {cause}")]
    BadResponse { server: String, cause: String },
    /// Servers respond, but none has a quorum. `advice` gives the cause and the remedy.
    #[error("no quorum: {advice}")]
    NoQuorum { advice: String },
    /// The client was stopped before it sent anything.
    #[error("stopped before sending the request")]
    Stopped,
}

/// Why there was no connection or no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TransportError {
    #[error("connection refused")]
    Refused,
    #[error("connection timed out")]
    ConnectTimeout,
    /// The timeout of an attempt expired after the connection was established.
    #[error("timed out")]
    ResponseTimeout,
    /// The server has shown no sign of life for this long, while it had the request.
    #[error("the node has been silent for {} s", .0.as_secs())]
    Silent(Duration),
    /// The node runs, but says that it is not working on the request.
    #[error("the node does not have the request, so a proxy or the network has lost it")]
    Lost,
    #[error("{0}")]
    Other(String),
}

/// Says what to do if the voters in `lost_data` have lost their data, and the others are no majority.
pub(crate) fn recovery_advice(lost_data: &[NodeName]) -> String {
    format!(
        "the data of {} seems to be lost, and the remaining nodes are too few for a quorum; if \
         that data is really gone, see \"The majority is lost\" in repair.md",
        itertools::join(lost_data, ", ")
    )
}

/// Says how to start the `absent` members, if they are stopped. A frozen or a silent one may run.
pub(crate) fn absence_advice(status: &ClusterStatus, absent: &[&NodeStatus]) -> String {
    let names: Vec<&NodeName> = absent.iter().map(|node| &node.id).collect();
    let list = itertools::join(&names, ", ");
    if absent.iter().all(|node| !node.responds && node.link_failure == Some(LinkFailure::Refused)) {
        format!("to start {list}, {}", Step::start(status, &names))
    } else {
        format!("to see what is wrong with {list}, run `stegcluster status`")
    }
}

/// Says what to do if these `nodes` run without their files.
pub(crate) fn missing_files_advice(nodes: &[&NodeName]) -> String {
    format!(
        "the files of {} were deleted or replaced; do not stop any node yet. First run \
         `stegcluster backup create --out saved.jsonl`, and then see \"Missing files\" in \
         repair.md",
        itertools::join(nodes, ", ")
    )
}

impl ClientError {
    /// Returns the URL of the server that has failed, if it was a single one.
    pub(crate) fn server(&self) -> Option<&str> {
        match self {
            Self::NotSent { server, .. }
            | Self::Untrusted { server, .. }
            | Self::OtherCluster { server }
            | Self::NoResponse { server, .. }
            | Self::Rejected { server, .. }
            | Self::BadResponse { server, .. } => Some(server),
            Self::NoQuorum { .. } | Self::Stopped => None,
        }
    }

    /// Returns true if no connection was established in time.
    pub(crate) fn is_connect_timeout(&self) -> bool {
        matches!(self, Self::NotSent { cause: TransportError::ConnectTimeout, .. })
    }

    /// Returns true if the connection or the response took too long.
    pub(crate) fn is_timeout(&self) -> bool {
        let (Self::NotSent { cause, .. } | Self::NoResponse { cause, .. }) = self else {
            return false;
        };
        matches!(cause, TransportError::ConnectTimeout | TransportError::ResponseTimeout)
    }

    /// Returns true if the server wants a token, or another one.
    pub fn is_access_denied(&self) -> bool {
        matches!(self, Self::Rejected { status: 401 | 403, .. })
    }

    /// Picks the error to report after a request has failed on several servers. A server that
    /// tried the request tells more than one that denied access, and that more than an unreachable
    /// one. Among equals, the first counts.
    pub fn most_informative(errors: impl IntoIterator<Item = Self>) -> Self {
        let rank = |error: &Self| (matches!(error, Self::NotSent { .. }), error.is_access_denied());
        errors.into_iter().min_by_key(rank).unwrap_or(Self::Stopped)
    }

    /// Parses an error response. Falls back to the body's first line if it is not a JSON error.
    pub fn rejected(server: &str, status: u16, retry_after: Option<Duration>, body: &[u8]) -> Self {
        let problem: Option<Problem> = parse_json(body).ok();
        let (code, message) = match problem {
            Some(Problem { code: Code::OtherCluster, .. }) => {
                return Self::OtherCluster { server: server.to_owned() };
            }
            Some(Problem { code: Code::Unauthorized, error, .. }) => (
                Some(Code::Unauthorized),
                format!("{error}; to give this command a token, use --token-file"),
            ),
            Some(problem) => (Some(problem.code), with_remedy(&problem.error, problem.remedy)),
            None => {
                let text = String::from_utf8_lossy(&body[..body.len().min(200)]);
                let line = escape_invisible(text.lines().next().unwrap_or_default().trim());
                (None, if line.is_empty() { "no reason given".to_owned() } else { line })
            }
        };
        Self::Rejected { server: server.to_owned(), status, code, message, retry_after }
    }

    /// Explains why the node that sent `status` has no quorum, and what to do.
    pub fn no_quorum(status: &ClusterStatus) -> Self {
        let without_files = status.nodes.iter().filter(|node| node.is_missing_files());
        let without_files: Vec<&NodeName> = without_files.map(|node| &node.id).collect();
        if !without_files.is_empty() {
            return Self::NoQuorum { advice: missing_files_advice(&without_files) };
        }
        if status.needs_recovery() {
            return Self::NoQuorum { advice: recovery_advice(&status.lost_data) };
        }
        let is_formed = status.cluster_uuid.is_some();
        let nodes = status.nodes.iter().filter(|node| node.voter || !is_formed);
        let down: Vec<&NodeStatus> = nodes.clone().filter(|node| !node.responds).collect();
        let all = nodes.count();
        let up = all - down.len();
        let needed = all / 2 + 1;
        let count = status.quorum_count();
        let advice = if has_leftover_cluster(status) {
            let node = NodeRef { name: status.node.clone(), dir: None };
            format!("a data directory belongs to another cluster; {}", leftover_advice(node))
        } else if let Some(node) = status.nodes.iter().find(|node| !node.cut_links.is_empty()) {
            let id = &node.id;
            format!("{id} has an injected fault; to see all faults, run `stegcluster status`")
        } else if status.refused {
            format!(
                "{count}, and the node at a member's address refuses this one; to see why, run \
                 `stegcluster status`"
            )
        } else if is_unreached_by_majority(status)
            && let Some(own) = status.own()
        {
            unreached_advice(own)
        } else if matches!(&status.nodes[..], [only] if !only.voter) {
            "this node has not joined its cluster yet; to see why, run `stegcluster status`"
                .to_owned()
        } else if is_formed
            && up >= needed
            && status.nodes.iter().any(|it| !it.voter && !it.responds)
        {
            let absent = status.nodes.iter().filter(|node| !node.responds).map(|node| &node.id);
            format!(
                "this node reaches a majority of the voters that it knows, but other members may \
                 have become voters without its knowledge; start or reconnect {}",
                itertools::join(absent, ", ")
            )
        } else if down.is_empty() || (is_formed && up >= needed) {
            "enough nodes respond, but they cannot store new records at the moment; if this \
             lasts, run `stegcluster status`"
                .to_owned()
        } else if let Some(Obstacle { kind: ObstacleKind::Known, text }) = &status.obstacle {
            format!("{count}: {text}")
        } else {
            format!("{count}; {}", absence_advice(status, &down))
        };
        Self::NoQuorum { advice }
    }

    /// Returns the progress message for a retry after this error.
    pub(crate) fn retry_message(&self) -> String {
        match self {
            // The server's own advice names HTTP options, which a command's user cannot set.
            Self::Rejected { server, code: Some(Code::NoQuorum), .. } => {
                format!("{server} has no quorum; retrying")
            }
            _ => format!("request failed ({self}); retrying"),
        }
    }

    /// Returns true if a missing quorum may have caused this rejection.
    pub fn suggests_no_quorum(&self) -> bool {
        matches!(
            self,
            Self::Rejected { code: Some(Code::NoQuorum | Code::NotReady | Code::Unavailable), .. }
        )
    }

    /// Returns true if another server, or the same server later, may accept the request.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::NotSent { .. }
            | Self::Untrusted { .. }
            | Self::OtherCluster { .. }
            | Self::NoResponse { .. } => true,
            Self::Rejected { status, .. } => matches!(status, 429 | 502 | 503 | 504),
            Self::BadResponse { .. } | Self::NoQuorum { .. } | Self::Stopped => false,
        }
    }

    /// Returns true if the server may have executed the request.
    pub fn outcome_unknown(&self) -> bool {
        match self {
            Self::NotSent { .. }
            | Self::Untrusted { .. }
            | Self::OtherCluster { .. }
            | Self::Stopped => false,
            Self::NoResponse { .. } | Self::BadResponse { .. } | Self::NoQuorum { .. } => true,
            // A node that is busy or has an injected fault rejects before doing any work. After
            // other 5xx errors, the record may have been proposed and may still commit.
            Self::Rejected { code: Some(Code::Busy | Code::Faulted), .. } => false,
            Self::Rejected { status, .. } => *status >= 500,
        }
    }

    /// Returns true if no HTTP response was received.
    pub fn is_unreachable(&self) -> bool {
        match self {
            Self::NotSent { .. }
            | Self::Untrusted { .. }
            | Self::OtherCluster { .. }
            | Self::NoResponse { .. }
            | Self::Stopped => true,
            Self::Rejected { .. } | Self::BadResponse { .. } | Self::NoQuorum { .. } => false,
        }
    }

    /// Returns the server's `Retry-After`, if any.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Rejected { retry_after, .. } => *retry_after,
            _ => None,
        }
    }
}

/// A request failed after all retries.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{}", with_attempts(&last.to_string(), *.attempts, *.elapsed))]
pub struct RetryError {
    /// Why the last attempt failed.
    pub last: ClientError,
    /// Number of requests sent, including the last.
    pub attempts: u32,
    /// Time since the first attempt began, including the backoffs.
    pub elapsed: Duration,
    /// True if any attempt may have been executed. A retry with the same id is safe; a retry
    /// with a new id may store the record twice.
    pub outcome_unknown: bool,
}

/// Adds the attempts to the cause in `error`, which comes before its hint.
fn with_attempts(error: &str, attempts: u32, elapsed: Duration) -> String {
    if attempts <= 1 {
        return error.to_owned();
    }
    let (cause, hint) = error.split_at(error.find("; ").unwrap_or(error.len()));
    format!("{cause} (gave up after {attempts} attempts in {:.0} ms){hint}", clock::millis(elapsed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejected(status: u16, body: &str) -> ClientError {
        ClientError::rejected("http://a:1", status, None, body.as_bytes())
    }

    #[test]
    fn rejection_names_the_server_and_the_reason() {
        let error = rejected(413, r#"{"error":"cover holds 5 bytes","code":"cover_too_small"}"#);
        assert_eq!(error.to_string(), "http://a:1 responded with 413: cover holds 5 bytes");
        assert!(!error.is_retryable());
        assert_eq!(rejected(502, "").to_string(), "http://a:1 responded with 502: no reason given");
        assert_eq!(rejected(500, "oops\nmore").to_string(), "http://a:1 responded with 500: oops");
    }

    #[test]
    fn denied_access_and_unreachable_servers_do_not_hide_a_failure() {
        let server = "http://a:1".to_owned();
        let broken = ClientError::NoResponse {
            server: server.clone(),
            cause: TransportError::ResponseTimeout,
        };
        let down = ClientError::NotSent { server, cause: TransportError::Refused };
        let denied = rejected(403, "");
        let errors = [down.clone(), denied.clone(), broken.clone(), denied.clone()];
        assert_eq!(ClientError::most_informative(errors), broken);
        assert_eq!(ClientError::most_informative([down, denied.clone()]), denied);
    }

    #[test]
    fn outcome_is_known_after_early_rejection() {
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
            let error = rejected(status, body);
            assert_eq!(error.outcome_unknown(), unknown, "{status} {body}");
            assert_eq!(error.is_retryable(), retryable, "{status} {body}");
        }
    }

    #[test]
    fn absent_members_are_named_although_the_known_voters_respond() {
        let node = |(name, is_voter): (&str, bool)| NodeStatus {
            voter: is_voter,
            responds: is_voter,
            ..NodeStatus::unknown(name.parse().unwrap(), "a:1", "a:2")
        };
        let status = ClusterStatus {
            cluster_uuid: Some(stegcluster_api::ident::ClusterUuid(uuid::Uuid::nil())),
            nodes: [("n1", true), ("n2", true), ("n3", false)].map(node).into(),
            ..ClusterStatus::default()
        };
        assert!(ClientError::no_quorum(&status).to_string().ends_with("; start or reconnect n3"));
    }
}
