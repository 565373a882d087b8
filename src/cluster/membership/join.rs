//! Handles join requests. A node without a Raft id applies for one: see [`JoinHandler::grant_id`].
//! A node with one reports to the leader: see [`JoinHandler::take_report`].

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use http::StatusCode;
use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_platform::auth::{InvitationId, KeyKind};
use stegcluster_platform::clock;
use stegcluster_platform::net::dns;
use stegcluster_platform::net::rejections::RejectionLog;
use stegcluster_platform::step::Step;

use super::table_changes::{Members, MembersError};
use crate::bootstrap::message::{HelloResponse, JOIN, JoinGrant, JoinRequest, JoinResponse};
use crate::bootstrap::{greet, hand_out_secret};
use crate::ledger::membership::{Change, ChangeError, IdStatus, Membership, MembershipTable};
use crate::peer::addresses::{Location, PeerAnnouncement};
use crate::peer::envelope::Envelope;
use crate::peer::link::{Lane, Link};
use crate::peer::routes::{Access, Rejection, Routes};
use crate::raft::Consensus;
use crate::view::Member;

type JoinResult = Result<JoinResponse, Rejection>;

/// Mounts the handler of join requests.
pub fn mount(routes: &mut Routes, members: &Members) {
    let members = members.clone();
    let postponed = Arc::new(RejectionLog::default());
    routes.json(JOIN, Access::Anyone, move |envelope, join: JoinRequest| async move {
        let result = handle(&members, &envelope, &join).await;
        if let KeyKind::Invitation(_) = envelope.key {
            log_invitation_use(&envelope, &result, &postponed);
        }
        result
    });
}

async fn handle(members: &Members, envelope: &Envelope, join: &JoinRequest) -> JoinResult {
    if envelope.from != join.name {
        let reason = format!("{} tried to join as {}", envelope.from, join.name);
        return Err(Rejection::forbidden(reason));
    }
    let Some(consensus) = members.cell.get() else {
        return Err(Rejection::unavailable("this node belongs to no cluster yet"));
    };
    let handler = JoinHandler { members, consensus, join };
    match (join.raft_id, envelope.key) {
        (Some(raft_id), KeyKind::Cluster) => handler.take_report(envelope, raft_id).await,
        (None, KeyKind::Cluster | KeyKind::Invitation(_)) => handler.grant_id(envelope).await,
        (_, KeyKind::WellKnown) | (Some(_), KeyKind::Invitation(_)) => {
            let advice = Step::Invite(Some(join.name.clone()));
            Err(Rejection::forbidden(format!(
                "only an invitation or the secret admits a node; {advice}"
            )))
        }
    }
}

/// Logs who has presented an invitation. A request that is `postponed` comes again, so those are
/// throttled.
fn log_invitation_use(envelope: &Envelope, result: &JoinResult, postponed: &RejectionLog) {
    let Envelope { from: peer, source, .. } = envelope;
    match result {
        Ok(JoinResponse::Granted(_)) => tracing::info!(%peer, %source, "an invitation was used"),
        Ok(JoinResponse::NameInUse { .. } | JoinResponse::Replaced | JoinResponse::Removed) => {
            tracing::warn!(%peer, %source, cause = "another node has the name", "an invitation was refused");
        }
        Err(rejection) if rejection.status == StatusCode::FORBIDDEN => {
            tracing::warn!(%peer, %source, cause = rejection.reason, "an invitation was refused");
        }
        Ok(JoinResponse::Redirect { .. } | JoinResponse::Admitted) | Err(_) => {
            if let Some(suppressed) = postponed.count() {
                tracing::info!(%peer, %source, suppressed, "an invitation was presented, and waits for the leader");
            }
        }
    }
}

fn expired(name: &NodeName) -> Rejection {
    Rejection::forbidden(format!(
        "the invitation for {name} has expired; for a new one, {}",
        Step::Invite(Some(name.clone()))
    ))
}

async fn hello(link: Link) -> Option<HelloResponse> {
    greet(&link).await.ok()
}

/// One join request, on the node that has received it.
struct JoinHandler<'a> {
    members: &'a Members,
    consensus: &'a Consensus,
    join: &'a JoinRequest,
}

impl JoinHandler<'_> {
    /// Commits a Raft id for the node, if it passes each check in turn. It replaces a member with
    /// its name, unless that one runs. An invited node also gets the cluster secret.
    async fn grant_id(&self, envelope: &Envelope) -> JoinResult {
        let Self { members, consensus, join } = self;
        self.check_cluster()?;
        self.check_tokens()?;
        if let Some(holder) = self.holder(&consensus.table())
            && holder != consensus.me()
            && self.may_speak_for(holder, envelope)
        {
            members.emptied.lock().insert(holder, clock::now());
        }
        if let Err(error) = members.leader().await {
            return self.respond_to(error);
        }
        let table = consensus.table();
        if let KeyKind::Invitation(id) = envelope.key {
            self.check_invitation(&table, id)?;
        }
        self.check_name(&table).await?;
        let holder = self.holder(&table);
        if let Some(holder) = holder
            && let Some(dismissal) = self.yield_to(holder).await
        {
            return Ok(dismissal);
        }

        let change = Change::Join { instance: join.instance };
        let raft_id = match members.change(consensus, &table, &join.name, change).await {
            Ok(membership) => membership.raft_id().expect("a node that has joined has a Raft id"),
            Err(error) => return self.respond_to(error),
        };
        if holder.is_some() {
            tracing::warn!(peer = %join.name, "a node has replaced the member with its name");
        }
        let secret = hand_out_secret(&members.config, consensus.links(), envelope).await;
        Ok(JoinResponse::Granted(JoinGrant { cluster: consensus.cluster(), raft_id, secret }))
    }

    /// Succeeds if the table or a member's configuration lets a node with this name join.
    async fn check_name(&self, table: &MembershipTable) -> Result<(), Rejection> {
        let name = &self.join.name;
        let reason = match table.get(name) {
            Some(invited) if invited.is_expired() => return Err(expired(name)),
            Some(Membership::Removed) => ChangeError::Removed(name.clone()).to_string(),
            None if !self.is_configured().await => format!(
                "no member of this cluster has {name} in its --peers; to admit it, {}",
                Step::Add(name.clone())
            ),
            None | Some(Membership::Invited { .. } | Membership::Active { .. }) => return Ok(()),
        };
        Err(Rejection::forbidden(reason))
    }

    /// Returns the Raft id of the other data directory that has the node's name.
    fn holder(&self, table: &MembershipTable) -> Option<RaftId> {
        match table.get(&self.join.name)? {
            Membership::Active { raft_id, instance, .. }
                if instance != Some(self.join.instance) =>
            {
                Some(raft_id)
            }
            Membership::Active { .. } | Membership::Invited { .. } | Membership::Removed => None,
        }
    }

    /// Returns true if the sender has the cluster's secret, or is where `holder` last was. A used
    /// invitation alone says nothing about whose machine it is.
    fn may_speak_for(&self, holder: RaftId, envelope: &Envelope) -> bool {
        let view = self.consensus.view();
        let addrs = view.member(holder).map(|it| dns::cached(&it.raft_addr)).unwrap_or_default();
        !envelope.is_unauthenticated()
            || addrs.iter().any(|addr| addr.ip().to_canonical() == envelope.source.to_canonical())
    }

    /// Returns the response that dismisses the node, if `holder` keeps the name.
    async fn yield_to(&self, holder: RaftId) -> Option<JoinResponse> {
        // A holder that Raft never listed may be this node's own earlier attempt.
        let is_successor = self.join.former.is_some_and(|(_, former)| former < holder);
        if is_successor && self.consensus.is_listed(holder) {
            return Some(JoinResponse::Replaced);
        }
        Some(JoinResponse::NameInUse { raft_addr: self.find_running(holder).await? })
    }

    /// Rejects a node that is meant for another cluster.
    fn check_cluster(&self) -> Result<(), Rejection> {
        let JoinRequest { name, cluster_name, former, .. } = self.join;
        let ours = &self.members.config.cluster_name;
        let reason = match (cluster_name, former) {
            (theirs, _) if theirs != ours => {
                format!("this cluster is called {ours}, and that of {name} is called {theirs}")
            }
            (_, Some((cluster, _))) if *cluster != self.consensus.cluster() => {
                format!("the other nodes belong to another cluster, {}", self.consensus.cluster())
            }
            _ => return Ok(()),
        };
        Err(Rejection::forbidden(reason))
    }

    /// Rejects a new node that would serve the ledger without the tokens that this one demands.
    fn check_tokens(&self) -> Result<(), Rejection> {
        let JoinRequest { name, has_tokens, former, .. } = self.join;
        if *has_tokens || former.is_some() || self.members.config.settings.tokens.is_none() {
            return Ok(());
        }
        Err(Rejection::forbidden(format!(
            "this cluster requires tokens, and {name} has none; copy the tokens file of a member, \
             and repeat the command with --tokens FILE"
        )))
    }

    /// Returns true if the node repeats a request whose response was lost.
    fn is_repeated(&self, table: &MembershipTable) -> bool {
        let Some(Membership::Active { raft_id, instance, .. }) = table.get(&self.join.name) else {
            return false;
        };
        instance == Some(self.join.instance) && !self.consensus.is_listed(raft_id)
    }

    /// Succeeds if `id` is the invitation for this node's name.
    fn check_invitation(&self, table: &MembershipTable, id: InvitationId) -> Result<(), Rejection> {
        let name = &self.join.name;
        let reason = match table.invited_with(id) {
            Some(invited) if invited == name => {
                let terms = table.get(name).and_then(Membership::invitation);
                let is_expired = terms.is_some_and(|terms| terms.is_expired());
                return if is_expired { Err(expired(name)) } else { Ok(()) };
            }
            Some(invited) => format!("this invitation is for {invited}; start with --id {invited}"),
            None if self.is_repeated(table) => return Ok(()),
            None => format!(
                "this invitation was already used, or was withdrawn or replaced; if somebody else \
                 has used it, see \"Revoke a node\" in SECURITY.md. For a new one, {}",
                Step::Invite(Some(name.clone()))
            ),
        };
        Err(Rejection::forbidden(reason))
    }

    /// Notes the node's addresses for `converge`, or tells the node to stop.
    async fn take_report(&self, envelope: &Envelope, raft_id: RaftId) -> JoinResult {
        let Self { members, consensus, join } = self;
        // This needs no leader. But the node must keep running while the quorum may depend on it.
        let status = consensus.table().status(&join.name, raft_id);
        if consensus.is_expelled(&join.name, raft_id) {
            return Ok(if status == IdStatus::Replaced {
                JoinResponse::Replaced
            } else {
                JoinResponse::Removed
            });
        }
        let view = consensus.view();
        if !view.is_leader() || !view.has_leader {
            return Ok(self.redirect());
        }
        if status.is_dismissed() {
            return Ok(JoinResponse::Admitted);
        }
        if status == IdStatus::Unknown {
            // A new leader may not have applied the node's entry yet.
            if let Err(error) = members.leader().await {
                return self.respond_to(error);
            }
            if consensus.table().status(&join.name, raft_id) != IdStatus::Unknown {
                return Ok(self.redirect());
            }
            return Err(Rejection::forbidden(format!(
                "Raft id {raft_id} was not assigned to {}; to repair it, {}",
                join.name,
                Step::Rejoin
            )));
        }

        let location = &join.location;
        let has_moved = view.member(raft_id).is_some_and(|it| it.raft_addr != location.raft_addr);
        if has_moved && let Some(raft_addr) = self.find_running(raft_id).await {
            return Ok(JoinResponse::NameInUse { raft_addr });
        }
        // A node with an empty log sends no peer checks, so only its reports show where it is.
        consensus
            .record_request(envelope, &PeerAnnouncement { raft_id, location: location.clone() })?;
        let member = Member {
            raft_id,
            name: join.name.clone(),
            http_addr: location.http_addr.clone(),
            raft_addr: location.raft_addr.clone(),
            voter: false,
        };
        members
            .reports
            .send_if_modified(|reports| reports.insert(raft_id, member.clone()) != Some(member));
        Ok(JoinResponse::Admitted)
    }

    fn redirect(&self) -> JoinResponse {
        let view = self.consensus.view();
        match view.leader_member() {
            Some(leader) if !view.is_leader() => {
                JoinResponse::Redirect { leader: Some(leader.raft_addr.clone()) }
            }
            _ => JoinResponse::Redirect { leader: None },
        }
    }

    fn respond_to(&self, error: MembersError) -> JoinResult {
        match error {
            MembersError::NotLeader => Ok(self.redirect()),
            MembersError::Table(_) => Err(Rejection::forbidden(error)),
            _ => Err(Rejection::unavailable(error)),
        }
    }

    /// Returns true if the configuration of this node, or of another member, has the node's name.
    async fn is_configured(&self) -> bool {
        let name = &self.join.name;
        if self.members.config.peers.iter().any(|peer| peer.name == *name) {
            return true;
        }
        let view = self.consensus.view();
        let links = self.consensus.links();
        let others = view.members.iter().filter(|member| member.raft_id != self.consensus.me());
        let hellos =
            others.map(|it| hello(links.to_member(it.raft_id, &it.raft_addr, Lane::Service)));
        join_all(hellos).await.into_iter().flatten().any(|hello| hello.configured.contains(name))
    }

    /// Returns the Raft address of the member `holder`, if it runs, and is not the sender.
    async fn find_running(&self, holder: RaftId) -> Option<String> {
        let Self { members, consensus, join } = self;
        let is_sender = |it: &Location| join.raft_id.is_some() && it.is_same_node(&join.location);
        if holder == consensus.me() {
            let own = consensus.links().addresses().own();
            return if is_sender(&own) { None } else { Some(own.raft_addr) };
        }
        let mut addrs = BTreeSet::new();
        addrs.extend(consensus.raft_config().member(holder).map(|it| it.raft_addr.clone()));
        addrs.extend(consensus.view().member(holder).map(|it| it.raft_addr.clone()));
        addrs.extend(members.reports.borrow().get(&holder).map(|it| it.raft_addr.clone()));
        let link = consensus.links().to_member(holder, &join.location.raft_addr, Lane::Service);
        let hellos = addrs.iter().map(|addr| hello(link.redirected(addr, &join.name)));
        let is_other_process = |hello: &HelloResponse| {
            hello.name == join.name
                && hello.cluster == Some(consensus.cluster())
                && !is_sender(&hello.location)
        };
        let other = join_all(hellos).await.into_iter().flatten().find(is_other_process)?;
        Some(other.location.raft_addr)
    }
}
