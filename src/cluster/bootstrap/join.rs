//! Asks an existing cluster for a Raft id. `membership::join` has the leader's side.

use std::time::Duration;

use futures_util::future::join_all;
use itertools::Itertools as _;
use stegcluster_platform::step::Step;

use super::BootstrapError;
use super::message::{HELLO, HelloResponse, JOIN, JoinGrant, JoinRequest, JoinResponse};
use crate::peer::PeerError;
use crate::peer::link::{Lane, Link, Links};

/// Includes the leader's checks of other nodes, and its commit.
const TIMEOUT: Duration = Duration::from_secs(5);
const HELLO_TIMEOUT: Duration = Duration::from_millis(500);

/// Asks the node at the other end of `link` who it is.
pub(crate) async fn greet(link: &Link) -> Result<HelloResponse, PeerError> {
    link.call(HELLO, &(), HELLO_TIMEOUT).await
}

/// Requests a Raft id from each node that responds at one of `addrs`, and follows redirects to the
/// leader. The returned id is committed.
///
/// # Errors
/// No node granted an id. The error has a member's response, if there was one.
pub async fn request_raft_id(
    links: &Links,
    join: &JoinRequest,
    addrs: &[String],
) -> Result<JoinGrant, BootstrapError> {
    let mut unreached = Vec::new();
    let mut failure = None;
    // All greetings go at once, so that the silent addresses cost one timeout together.
    let greetings = addrs.iter().map(async |addr| greet(&links.to(addr, Lane::Service)).await);
    for (addr, greeting) in addrs.iter().zip(join_all(greetings).await) {
        match greeting {
            Ok(hello) if hello.cluster.is_some() => {}
            Ok(_) => continue,
            Err(error) => {
                unreached.push(error);
                continue;
            }
        }
        match send_join(links, addr, join, TIMEOUT).await {
            Ok(JoinResponse::Granted(grant)) => return Ok(grant),
            Ok(response) => {
                if let Some(dismissal) = response.dismissal() {
                    return Err(BootstrapError::Dismissed(dismissal));
                }
                failure.get_or_insert_with(no_leader);
            }
            Err(_) if matches!(&failure, Some(BootstrapError::Peer(it)) if it.is_refusal()) => {}
            Err(error) => failure = Some(error.into()),
        }
    }
    Err(failure.unwrap_or_else(|| summarise(unreached)))
}

fn no_leader() -> BootstrapError {
    BootstrapError::Rejected(format!(
        "no node knows a leader, so too few members may run; to see why, {} on a member",
        Step::ShowStatus
    ))
}

/// Returns one error for the addresses at which no member responded. Whoever refuses the handshake
/// may be a stranger, so a refusal is final only if it comes from every address.
fn summarise(errors: Vec<PeerError>) -> BootstrapError {
    if !errors.iter().map(PeerError::is_refusal).all_equal() {
        return BootstrapError::Rejected(errors.iter().join("; "));
    }
    errors.into_iter().next().map_or_else(no_leader, BootstrapError::Peer)
}

/// Sends a join request to `addr`, following at most one redirect to the leader.
pub(crate) async fn send_join(
    links: &Links,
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
