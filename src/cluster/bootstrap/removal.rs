//! Checks a peer's claim that an operator has removed this node. Begin with [`verify`].
//!
//! A removed node exits for good, so one peer's word is not enough.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use stegcluster_api::ident::{InstanceUuid, NodeName};
use stegcluster_host::config::PeerConfig;

use super::message::{HelloResponse, JOIN, JOIN_TIMEOUT, JoinRequest, JoinResponse};
use super::verify::HELLO;
use crate::peer::link::Lane;
use crate::raft::Consensus;

/// This node's removal from its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removal {
    /// The Raft address of the leader that reports the removal.
    pub leader: String,
    /// False if no second node confirms that leader. The journal then does not count as drained.
    pub is_confirmed: bool,
}

/// Asks `leader` and all known nodes again. Returns `None` if one of them contradicts the claim.
pub(super) async fn verify(
    consensus: &Consensus,
    configured: &[PeerConfig],
    join: &JoinRequest,
    leader: String,
) -> Option<Removal> {
    let links = consensus.links();
    let ask = |name: &NodeName, addr: &str| {
        let link = links.to(addr, Lane::Service).redirected(addr, name);
        async move { link.call::<_, JoinResponse>(JOIN, join, JOIN_TIMEOUT).await.ok() }
    };
    // The leader may have joined after this node's last membership entry.
    let link = links.to(&leader, Lane::Service);
    let hello: HelloResponse = link.call(HELLO, &None::<InstanceUuid>, JOIN_TIMEOUT).await.ok()?;
    if !matches!(ask(&hello.name, &leader).await?, JoinResponse::Removed { .. }) {
        return None;
    }
    let view = consensus.view();
    let members = view.members.iter().map(|member| (&member.name, &member.raft_addr));
    let configured = configured.iter().map(|peer| (&peer.name, &peer.raft_addr));
    let mut witnesses: BTreeSet<_> = members.chain(configured).collect();
    witnesses.retain(|(name, _)| **name != hello.name && **name != join.name);
    // A node that was running has the removal in its own ledger.
    let is_in_own_log =
        consensus.is_retired() && view.leader_member().is_some_and(|it| it.name == hello.name);
    if witnesses.is_empty() || is_in_own_log {
        return Some(Removal { leader, is_confirmed: true });
    }
    let mut requests = Vec::new();
    for (name, addr) in witnesses {
        requests.push(ask(name, addr));
    }
    let responses: Vec<JoinResponse> = join_all(requests).await.into_iter().flatten().collect();
    judge(leader, &responses)
}

/// Decides by the responses of the nodes other than `leader`.
fn judge(leader: String, responses: &[JoinResponse]) -> Option<Removal> {
    let is_confirmed = responses.iter().any(
        |response| matches!(response, JoinResponse::Redirect { leader: Some(it) } if *it == leader),
    );
    let knows_nothing =
        |response: &JoinResponse| matches!(response, JoinResponse::Redirect { leader: None });
    (is_confirmed || responses.iter().all(knows_nothing))
        .then_some(Removal { leader, is_confirmed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_needs_a_second_node_that_follows_the_same_leader() {
        let follows =
            |leader: Option<&str>| JoinResponse::Redirect { leader: leader.map(str::to_owned) };
        for (responses, expected) in [
            (vec![follows(Some("a")), follows(None)], Some(true)),
            (vec![follows(Some("b"))], None),
            (vec![JoinResponse::Admitted], None),
            (vec![follows(None)], Some(false)),
            (vec![], Some(false)),
        ] {
            let removal = judge("a".to_owned(), &responses);
            assert_eq!(removal.map(|it| it.is_confirmed), expected, "{responses:?}");
        }
    }
}
