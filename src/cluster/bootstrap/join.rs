//! Joins an existing cluster. The leader assigns the node a Raft id, adds it as a learner, and then
//! promotes it to voter. Begin with [`request_raft_id`], then read [`maintain_membership`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::{NodeName, Term};
use stegcluster_host::auth::SecretText;
use stegcluster_host::clock;
use stegcluster_host::datadir::SECRET_FILE;
use stegcluster_host::observe::events::{EventBus, EventKind};

use super::acceptor::{BootstrapError, PaxosAcceptor};
use super::admission::Admission;
use super::message::{JOIN, JOIN_TIMEOUT, JoinGrant, JoinRequest, JoinResponse};
use super::removal::{self, Removal};
use super::verify::PeerVerifier;
use crate::detector::LastContact;
use crate::ledger::state::is_invitation;
use crate::ledger::{Command, Outcome};
use crate::peer::PeerError;
use crate::peer::link::{Lane, LinkPool};
use crate::peer::routes::{Access, Rejection, Routes};
use crate::raft::{Consensus, ConsensusCell, MembersError, ProposeError};
use crate::view::{LeaderView, Member};

/// After this long without leader contact, a follower checks whether it is still a member.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between join requests while this node's membership is out of date.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);

type JoinResult = Result<JoinResponse, Rejection>;

pub(super) fn mount(
    routes: &mut Routes,
    acceptor: &PaxosAcceptor,
    verifier: PeerVerifier,
    cell: &ConsensusCell,
) {
    let admission = Admission::new(acceptor, cell);
    let acceptor = acceptor.clone();
    let cell = Arc::clone(cell);
    routes.json(JOIN, Access::Anyone, move |envelope, join: JoinRequest| async move {
        if envelope.from != join.name {
            let reason = format!("{} tried to join as {}", envelope.from, join.name);
            return Err(Rejection::forbidden(reason));
        }
        let Some(consensus) = cell.get().cloned() else {
            return Err(Rejection::unavailable("this node belongs to no cluster yet"));
        };
        if is_invitation(join.instance) {
            return Err(Rejection::bad_request("the instance id is not a random UUID"));
        }
        let view = consensus.view();
        if !envelope.unauthenticated {
            if !view.is_leader() {
                return Ok(redirect(&view));
            }
            check_admission(&admission, &consensus, &join).await?;
            return handle_join(&consensus, join).await;
        }
        if join.raft_id.is_some() {
            return Err(unknown_node(&join.name));
        }
        if let Err(cause) = verifier.verify(&envelope, join.instance).await {
            let advice = unknown_node(&join.name).reason;
            let me = &acceptor.config.id;
            return Err(Rejection::forbidden(format!("{advice}. {me} reports that {cause}")));
        }
        if view.is_leader() {
            check_admission(&admission, &consensus, &join).await?;
        }
        claim_name(&consensus, &acceptor, join).await
    });
}

/// Rejects a node that may not join, or that claims another member's address.
async fn check_admission(
    admission: &Admission,
    consensus: &Consensus,
    join: &JoinRequest,
) -> Result<(), Rejection> {
    // Let a removed node learn of its removal.
    if let Some(raft_id) = join.raft_id
        && consensus.raft_ids().retired.contains(&raft_id)
    {
        return Ok(());
    }
    admission.check_join(consensus, &join.name).await?;
    match consensus.address_holder(&join.name, &join.raft_addr) {
        Some(holder) => Err(Rejection::unavailable(format!("{holder} runs at {}", join.raft_addr))),
        None => Ok(()),
    }
}

fn unknown_node(name: &NodeName) -> Rejection {
    Rejection::forbidden(format!(
        "this cluster does not know {name}. To admit it, copy the file cluster.secret from the \
         data directory of a member to that of {name}, and start {name} again"
    ))
}

/// Grants a Raft id and the cluster secret to an unauthenticated node. Rejects a name that another
/// instance has ever used in this cluster.
async fn claim_name(
    consensus: &Consensus,
    acceptor: &PaxosAcceptor,
    join: JoinRequest,
) -> JoinResult {
    let name = join.name.clone();
    let view = consensus.view();
    if view.members.iter().any(|member| member.name == name) {
        return Err(unknown_node(&name));
    }
    let JoinResponse::Granted(mut grant) = assign_id(consensus, join, true).await? else {
        return Ok(redirect(&consensus.view()));
    };
    let file = acceptor.datadir.path().join(SECRET_FILE);
    let secret = consensus.rt().blocking(move || SecretText::read(&file)).await;
    grant.secret = Some(secret.map_err(Rejection::unavailable)?);
    tracing::warn!(
        peer = %name,
        "a new node joined under a configured name, and received the cluster's secret"
    );
    Ok(JoinResponse::Granted(grant))
}

/// Commits a Raft id for the joining node. See [`Command::Assign`] for `exclusive`.
async fn assign_id(consensus: &Consensus, join: JoinRequest, exclusive: bool) -> JoinResult {
    let view = consensus.view();
    if !view.is_leader() {
        return Ok(redirect(&view));
    }
    let name = join.name;
    let instance = join.instance;
    let rejection = unknown_node(&name);
    let assign = Command::Assign { name, instance, min_id: view.next_raft_id(), exclusive };
    match consensus.propose(assign).await {
        Ok(Outcome::Assigned { raft_id }) => {
            let cluster = consensus.cluster();
            Ok(JoinResponse::Granted(JoinGrant { cluster, raft_id, secret: None }))
        }
        Ok(Outcome::NameTaken) => Err(rejection),
        Ok(other) => Err(Rejection::unavailable(format!("no Raft id was assigned: {other:?}"))),
        Err(ProposeError::NotLeader) => Ok(redirect(&consensus.view())),
        Err(error @ ProposeError::Stopped(_)) => Err(Rejection::unavailable(error)),
    }
}

fn redirect(view: &LeaderView) -> JoinResponse {
    let leader = view.leader_member().filter(|_| !view.is_leader());
    JoinResponse::Redirect { leader: leader.map(|leader| leader.raft_addr.clone()) }
}

async fn handle_join(consensus: &Consensus, join: JoinRequest) -> JoinResult {
    let view = consensus.view();
    let Some(me) = view.leader_member().filter(|_| view.is_leader()) else {
        return Ok(redirect(&view));
    };
    let Some(raft_id) = join.raft_id else { return assign_id(consensus, join, false).await };
    let ids = consensus.raft_ids();
    if ids.retired.contains(&raft_id) {
        // A node that is being removed must keep running while it is still a voter, because the
        // quorum may depend on it.
        let is_voter = view.voters().any(|voter| voter.raft_id == raft_id);
        let removed = JoinResponse::Removed { leader: me.raft_addr.clone() };
        return Ok(if is_voter { JoinResponse::Admitted } else { removed });
    }
    let founder = || view.member(raft_id).map(|member| &member.name);
    if ids.assigned.get(&raft_id).or_else(founder) != Some(&join.name) {
        let reason = format!("Raft id {raft_id} was not assigned to {}", join.name);
        return Err(Rejection::forbidden(reason));
    }
    let member = Member {
        raft_id,
        name: join.name,
        http_addr: join.http_addr,
        raft_addr: join.raft_addr,
        voter: true,
    };
    // The membership change must continue even if the caller's connection closes.
    let admitting = consensus.clone();
    consensus.rt().spawn("admit", async move {
        match admitting.admit(&member).await {
            Ok(()) => {}
            // These errors are transient, and the node retries.
            Err(
                MembersError::Busy
                | MembersError::Lagging { .. }
                | MembersError::NoSpareVoter { .. },
            ) => {}
            Err(error) => {
                tracing::warn!(peer = %member.name, cause = %error, "the node was not admitted");
            }
        }
    });
    Ok(JoinResponse::Admitted)
}

/// Requests a Raft id from each of `addrs` in turn, following redirects to the leader. The returned
/// id is committed.
///
/// # Errors
/// No node granted an id. Returns the last error.
pub async fn request_raft_id(
    links: &LinkPool,
    join: &JoinRequest,
    addrs: &[String],
) -> Result<JoinGrant, BootstrapError> {
    let mut last_error = BootstrapError::Rejected("no node knows the leader".into());
    for addr in addrs {
        match send(links, addr, join).await {
            Ok(JoinResponse::Granted(grant)) => return Ok(grant),
            Ok(_) => {}
            Err(error) => last_error = error.into(),
        }
    }
    Err(last_error)
}

/// Sends a join request to `addr`, following at most one redirect to the leader.
async fn send(links: &LinkPool, addr: &str, join: &JoinRequest) -> Result<JoinResponse, PeerError> {
    let link = links.to(addr, Lane::Service);
    match link.call(JOIN, join, JOIN_TIMEOUT).await? {
        JoinResponse::Redirect { leader: Some(leader) } => {
            links.to(leader, Lane::Service).call(JOIN, join, JOIN_TIMEOUT).await
        }
        response => Ok(response),
    }
}

/// Sends a join request whenever the membership does not list this node as a voter at its current
/// addresses.
///
/// Returns `None` when the node stops. Returns the [`Removal`] when an operator has removed this
/// node.
///
/// # Cancel safety
/// Safe: join requests are idempotent.
pub async fn maintain_membership(
    links: LinkPool,
    acceptor: PaxosAcceptor,
    consensus: Consensus,
    events: EventBus,
    contact: LastContact,
) -> Option<Removal> {
    let me = consensus.me();
    let join = acceptor.join_request(Some(me));
    let is_current = |view: &LeaderView| {
        view.member(me).is_some_and(|known| {
            known.voter && known.http_addr == join.http_addr && known.raft_addr == join.raft_addr
        })
    };
    let mut views = consensus.views();
    let mut announced = is_current(&views.borrow());
    loop {
        tokio::select! {
            outdated = views.wait_for(|view| !is_current(view)) => {
                if outdated.is_err() {
                    return None;
                }
            }
            // A node that was removed while offline never receives the log entry that removes it,
            // so it must query its membership.
            () = wait_for_lost_contact(&contact, &consensus) => {}
        }
        // Try the known leader first, then the configured nodes: the leader may be down, and a
        // founder with an empty log knows no members.
        let addrs = {
            let view = views.borrow();
            let leader = view.leader_member().map(|leader| leader.raft_addr.clone());
            // If this node is the leader, use its current address: the view may list an old one.
            // Without a quorum, it may have been deposed and removed, so only the others can tell.
            let own = view.quorum.then(|| join.raft_addr.clone());
            let leader = if view.is_leader() { own } else { leader };
            let others = view.members.iter().filter(|member| member.raft_id != me);
            let others = others.map(|member| member.raft_addr.clone());
            let configured = acceptor.config.peers.iter().map(|peer| peer.raft_addr.clone());
            let mut seen = BTreeSet::new();
            let all = leader.into_iter().chain(configured).chain(others);
            all.filter(|addr| seen.insert(addr.clone())).collect::<Vec<_>>()
        };
        for addr in &addrs {
            match send(&links, addr, &join).await {
                Ok(JoinResponse::Admitted) => break,
                Ok(JoinResponse::Removed { leader }) => {
                    let peers = &acceptor.config.peers;
                    if let Some(removal) = removal::verify(&consensus, peers, &join, leader).await {
                        return Some(removal);
                    }
                }
                Ok(JoinResponse::Granted(_) | JoinResponse::Redirect { .. }) | Err(_) => {}
            }
        }
        // Drop the guard from `wait_for` here. It locks the channel, so `consensus.view()` below
        // would deadlock with a waiting writer.
        let done = {
            let updated = views.wait_for(|view| is_current(view));
            matches!(tokio::time::timeout(RETRY_INTERVAL, updated).await, Ok(Ok(_)))
        };
        if done && !announced {
            announced = true;
            tracing::info!("this node is a voter of the cluster");
            let term: Term = consensus.view().term;
            events.emit(term, EventKind::Joined { node: join.name.clone() });
        }
    }
}

/// Waits until this follower has had no leader contact for [`CONTACT_TIMEOUT`], or this leader has
/// no quorum. Members do not tell a removed leader of their newer term. Cancel-safe.
async fn wait_for_lost_contact(contact: &LastContact, consensus: &Consensus) {
    let started = clock::now();
    loop {
        tokio::time::sleep(CONTACT_TIMEOUT).await;
        let age = contact.age().unwrap_or_else(|| started.elapsed());
        let view = consensus.view();
        let is_lost = if view.is_leader() { !view.quorum } else { age >= CONTACT_TIMEOUT };
        if is_lost {
            return;
        }
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use stegcluster_api::ident::{InstanceUuid, RaftId};

    use super::*;
    use crate::raft::testing::{member, single_node};

    fn join(name: &str, raft_id: Option<u64>) -> JoinRequest {
        JoinRequest {
            name: name.parse().unwrap(),
            instance: InstanceUuid(clock::uuid_v4()),
            http_addr: String::new(),
            raft_addr: String::new(),
            raft_id: raft_id.map(RaftId),
        }
    }

    #[tokio::test]
    async fn retired_member_stays_admitted_while_it_is_a_voter() {
        let consensus = single_node().await;
        for raft_id in [1, 2] {
            consensus.propose(Command::Retire { raft_id: RaftId(raft_id) }).await.unwrap();
        }
        let voter = handle_join(&consensus, join("n1", Some(1))).await;
        assert!(matches!(voter, Ok(JoinResponse::Admitted)), "{voter:?}");
        let other = handle_join(&consensus, join("n2", Some(2))).await;
        assert!(matches!(other, Ok(JoinResponse::Removed { .. })), "{other:?}");
    }

    #[tokio::test]
    async fn name_and_id_of_a_removed_founder_are_not_reused() {
        let consensus = single_node().await;
        // Like a founder, this member has a Raft id that the ledger did not assign.
        let founder = member(2, "n2");
        assert!(matches!(consensus.admit(&founder).await, Err(MembersError::Lagging { .. })));
        let mut views = consensus.views();
        views.wait_for(|view| view.members.len() == 2).await.unwrap();
        consensus.remove(&founder.name).await.unwrap();
        views.wait_for(|view| view.members.len() == 1).await.unwrap();

        let claimed = assign_id(&consensus, join("n2", None), true).await;
        assert!(claimed.is_err(), "{claimed:?}");
        let other = assign_id(&consensus, join("n3", None), true).await;
        let Ok(JoinResponse::Granted(JoinGrant { raft_id, .. })) = other else {
            panic!("{other:?}")
        };
        assert!(raft_id > founder.raft_id, "{raft_id} was the founder's id");

        // The removed node can read its placeholder id in the log, and must not join with it.
        let ids = consensus.raft_ids();
        let placeholder = ids.of(&founder.name).next().unwrap();
        let rejoined = handle_join(&consensus, join("n2", Some(placeholder.0))).await;
        assert!(matches!(rejoined, Ok(JoinResponse::Removed { .. })), "{rejoined:?}");
    }
}
