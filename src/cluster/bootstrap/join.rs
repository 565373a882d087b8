//! Asks an existing cluster for a Raft id. Begin with [`request_raft_id`]. `membership::join` has the
//! leader's side.

use std::time::Duration;

use super::acceptor::BootstrapError;
use super::message::{JOIN, JoinGrant, JoinRequest, JoinResponse};
use crate::peer::PeerError;
use crate::peer::link::{Lane, LinkPool};

/// Includes the leader's checks of other nodes, and its commit.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Requests a Raft id from each of `addrs` in turn, following redirects to the leader. The returned
/// id is committed.
///
/// # Errors
/// No node granted an id. Returns a refusal if there was one, and otherwise the last error.
pub async fn request_raft_id(
    links: &LinkPool,
    join: &JoinRequest,
    addrs: &[String],
) -> Result<JoinGrant, BootstrapError> {
    let mut failure = BootstrapError::Rejected("no node knows the leader".into());
    for addr in addrs {
        match send_join(links, addr, join, TIMEOUT).await {
            Ok(JoinResponse::Granted(grant)) => return Ok(grant),
            Ok(response) => {
                if let Some(dismissal) = response.dismissal() {
                    return Err(BootstrapError::Dismissed(dismissal));
                }
            }
            Err(_) if matches!(&failure, BootstrapError::Peer(earlier) if earlier.is_refusal()) => {
            }
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

/// Sends a join request to `addr`, following at most one redirect to the leader.
pub(crate) async fn send_join(
    links: &LinkPool,
    addr: &str,
    join: &JoinRequest,
    timeout: Duration,
) -> Result<JoinResponse, PeerError> {
    match links.to(addr, Lane::Service).call(JOIN, join, timeout).await? {
        JoinResponse::Redirect { leader: Some(leader) } => {
            links.to(leader, Lane::Service).call(JOIN, join, timeout).await
        }
        response => Ok(response),
    }
}
