//! Builds the errors of a [`Link`], which name its peer.

use std::error::Error as StdError;
use std::time::Duration;

use http::StatusCode;
use stegcluster_host::auth::tls_errors;

use super::PeerError;
use super::link::Link;

impl Link {
    /// Returns [`PeerError::Timeout`] for this peer.
    pub fn timeout_error(&self, after: Duration) -> PeerError {
        PeerError::Timeout { peer: self.addr().to_owned(), ms: after.as_millis() }
    }

    pub(super) fn rejected(&self, status: StatusCode, reason: String) -> PeerError {
        PeerError::Rejected { peer: self.addr().to_owned(), status: status.as_u16(), reason }
    }

    /// Returns the error for a connection that ended during a message. With TLS 1.3, a client
    /// learns only at that point that the server rejected its certificate (RFC 8446 section
    /// 4.4.2.4).
    pub(super) fn connection_error(&self, error: &(dyn StdError + 'static)) -> PeerError {
        match tls_errors::explain(error) {
            Some(cause) => PeerError::Untrusted { peer: self.addr().to_owned(), cause },
            None => self.unreachable(error),
        }
    }

    /// Returns [`PeerError::Unreachable`] for this peer.
    pub fn unreachable(&self, cause: impl std::fmt::Display) -> PeerError {
        PeerError::Unreachable { peer: self.addr().to_owned(), cause: cause.to_string() }
    }

    /// Returns the error of a request that ended because this node stops.
    pub fn stopping_error(&self) -> PeerError {
        self.unreachable("this node is stopping")
    }

    /// Returns [`PeerError::Malformed`] for this peer.
    pub fn malformed(&self, cause: impl std::fmt::Display) -> PeerError {
        PeerError::Malformed { peer: self.addr().to_owned(), cause: cause.to_string() }
    }
}
