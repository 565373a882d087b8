//! The *peer check*: the periodic poll that each member sends to every other member, with or
//! without a leader. Begin with [`Consensus::check_peers`].
//!
//! Both sides announce their addresses, and compare checkpoints (`rollback`). A check that
//! succeeds shows where the member is (`peer::addresses`); [`Consensus::locate`] searches for it.
//! The first check after a disconnection also compares their ledgers (`divergence`).
//! The request carries a [`HealthReport`] for `monitor`, and the response the member's status. The
//! checks take turns on the lanes that an election needs, which keeps those connections open.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use itertools::Itertools as _;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use stegcluster_api::cluster::{NodeStatus, split_addr};
use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_api::limits::PEER_IDLE_TIMEOUT;
use stegcluster_config::nodes::Endpoint;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::net::own_address::is_foreign;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::divergence::LedgerPosition;
use super::log_store::DurableState;
use super::reads::read_raft_state;
use super::rollback::Checkpoint;
use super::types::position;
use super::{Consensus, RaftContext};
use crate::detector::Liveness;
use crate::peer::addresses::{Arrival, PeerAnnouncement};
use crate::peer::envelope::Envelope;
use crate::peer::link::{Lane, Link};
use crate::peer::routes::Rejection;
use crate::peer::{CHECK, PeerError};
use crate::peer_status::POLL_INTERVAL;
use crate::view::{LeaderView, Member, ReplicationHealth};

/// The pause between two checks without news, unless the election timeout is shorter.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// A check that is due takes the lane that was unused for longest, if that is at least this long.
/// Idle checks so visit each of three lanes every six seconds.
const LANE_TURN: Duration = Duration::from_secs(3);
/// A lane that was unused for this long makes a check due, before the peer closes its connection.
const LANE_UNUSED_MAX: Duration = PEER_IDLE_TIMEOUT.saturating_sub(LANE_TURN);
/// While nobody reads the status, a node looks for news after this many heartbeat intervals.
const NEWS_INTERVAL_HEARTBEATS: u64 = 2;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long the address that a member announces is tried alone. If it works, it is the one to use.
const HEAD_START: Duration = Duration::from_millis(100);
/// A missing member is sought at the addresses of all other members at this interval.
const WIDE_SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The addresses and checkpoints that both sides exchange in a peer check.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handshake {
    from: PeerAnnouncement,
    /// The sender's durable Raft state, for the receiver to store. `None` until the sender has
    /// passed the rollback check against the previously stored checkpoint, which this one replaces.
    mine: Option<Checkpoint>,
    /// The receiver's last checkpoint, as stored by the sender.
    yours: Option<Checkpoint>,
    /// Only in the first check after a disconnection, and in its response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ledger: Option<LedgerPosition>,
    /// The receiver's Raft id, if the sender knows that their ledgers have diverged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    diverged: Option<RaftId>,
    /// The Raft addresses at which the sender reaches other members. After all addresses have
    /// changed, a node that finds one member so finds the rest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    reached_at: BTreeMap<RaftId, String>,
}

/// A member's report on its own health.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// The members that respond to the sender's periodic checks.
    pub reaches: BTreeSet<RaftId>,
    pub disk_ok: bool,
    /// Set only if the sender is the leader.
    pub replication: Option<ReplicationHealth>,
}

/// The request body of a peer check.
#[derive(Debug, Serialize, Deserialize)]
pub struct CheckRequest {
    handshake: Handshake,
    report: HealthReport,
    pub wants_status: bool,
}

/// The response to a [`CheckRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CheckResponse {
    pub handshake: Handshake,
    pub status: Option<NodeStatus>,
}

/// What a check asks for, besides the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Query {
    /// The position of the member's ledger.
    Ledger,
    Status,
    Nothing,
}

/// The results of the checks with one member.
#[derive(Debug, Default)]
pub struct PeerState {
    /// When the member last responded to a periodic check. `None` if its process is gone.
    pub reached: Option<Instant>,
    /// When the first of the checks failed that the member has missed since its last response.
    pub missing_since: Option<Instant>,
    /// The member's latest report, and when it arrived.
    pub report: Option<(Instant, HealthReport)>,
    /// The Raft addresses at which the member last reached the others.
    reached_at: BTreeMap<RaftId, String>,
}

impl PeerState {
    fn record(&mut self, handshake: &Handshake) {
        self.reached_at.clone_from(&handshake.reached_at);
    }
}

/// Where to look for a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Search {
    /// At the addresses that are known for this member.
    Narrow,
    /// Also at those of the other members: machines swap their addresses.
    Wide,
}

/// This node's health report, and the results of its periodic checks of the other members.
#[derive(Debug, Default)]
pub struct PeerChecks {
    /// This node's report. A change is sent immediately.
    pub own: watch::Sender<HealthReport>,
    pub peers: watch::Sender<BTreeMap<RaftId, PeerState>>,
    /// Cancelled by [`Consensus::stop_as_outdated`].
    outdated: CancellationToken,
}

impl PeerChecks {
    fn update(&self, member: RaftId, change: impl FnOnce(&mut PeerState)) {
        self.peers.send_modify(|peers| change(peers.entry(member).or_default()));
    }
}

impl Consensus {
    /// Checks all other members until Raft stops. Cancel-safe.
    pub(super) async fn check_peers(self) {
        let others = |view: &LeaderView| -> Vec<Member> {
            view.members.iter().filter(|member| member.raft_id != self.me()).cloned().collect()
        };
        let mut views = self.views();
        loop {
            let members = others(&views.borrow_and_update());
            self.checks.peers.send_modify(|peers| {
                peers.retain(|id, _| members.iter().any(|member| member.raft_id == *id));
            });
            let checking = join_all(members.iter().map(|member| self.check_loop(member)));
            let changed = async { views.wait_for(|view| others(view) != members).await.is_ok() };
            tokio::select! {
                _ = checking, if !members.is_empty() => {}
                running = changed => if !running { return },
            }
        }
    }

    async fn check_loop(&self, member: &Member) {
        let mut wide_search_at = clock::now();
        loop {
            let search = if clock::now() >= wide_search_at { Search::Wide } else { Search::Narrow };
            // After a new address, begin again at once.
            let Some(located) = self.unless_moved(member, self.locate(member, search)).await else {
                continue;
            };
            let checking = async {
                located?;
                self.keep_checking(member).await
            };
            let Some(Err(error)) = self.unless_moved(member, checking).await else { continue };
            if search == Search::Wide {
                wide_search_at = clock::now() + WIDE_SEARCH_INTERVAL;
            }
            self.checks.update(member.raft_id, |peer| {
                peer.missing_since.get_or_insert_with(clock::now);
                if !error.is_silence() {
                    peer.reached = None;
                }
            });
            // Both the timeout and a new address are reasons to try again.
            self.unless_moved(member, tokio::time::sleep(RETRY_INTERVAL)).await;
        }
    }

    /// Runs `work`. Returns `None` if this node moves first, or if `member` turns up at a new
    /// address.
    async fn unless_moved<T>(&self, member: &Member, work: impl Future<Output = T>) -> Option<T> {
        let addresses = self.links().addresses();
        let hints = || (addresses.own().raft_addr, self.latest_addrs(member));
        tokio::select! {
            biased;
            () = addresses.wait_for_change(hints) => None,
            result = work => Some(result),
        }
    }

    /// Sends checks to a member that was just located, until one fails.
    async fn keep_checking(&self, member: &Member) -> Result<Infallible, PeerError> {
        let background =
            self.ctx.links.to_member(member.raft_id, &member.raft_addr, Lane::Background);
        let mut own = self.checks.own.subscribe();
        let mut readers = self.ctx.statuses.readers.subscribe();
        let mut link = background.clone();
        let mut query = Query::Status;
        loop {
            own.mark_unchanged();
            readers.mark_unchanged();
            let sent = self.handshake(&member.name, None);
            let result =
                self.ctx.statuses.poll(&member.name, self.check(&link, member, query)).await;
            // Whatever has broken this connection has probably broken the others too. An election
            // must not be the first to find that out.
            result.inspect_err(|_| link.close_idle())?;
            self.checks.update(member.raft_id, |peer| {
                peer.reached = Some(clock::now());
                peer.missing_since = None;
            });
            link.close_surplus(&self.reserved_lanes(member));
            (link, query) = tokio::select! {
                // A failover changes the report, and needs the other lanes at the same time.
                _ = own.changed() => (background.clone(), Query::Status),
                _ = readers.changed() => (background.clone(), Query::Status),
                next = self.wait_for_next_check(&background, member, &sent) => next,
            };
        }
    }

    /// Waits until a check is due, and returns its link and its query. That takes [`IDLE_INTERVAL`]
    /// while there is no news: nobody reads the status, this node's handshake still equals `sent`,
    /// and the peer keeps its connections open. Cancel-safe.
    async fn wait_for_next_check(
        &self,
        background: &Link,
        member: &Member,
        sent: &Handshake,
    ) -> (Link, Query) {
        let RaftContext { timings, statuses, .. } = &*self.ctx;
        let interval =
            Duration::from_millis(timings.heartbeat_interval_ms * NEWS_INTERVAL_HEARTBEATS);
        let idle_until = clock::now()
            + IDLE_INTERVAL.min(Duration::from_millis(timings.election_timeout_max_ms));
        let mut has_news = false;
        loop {
            // An election needs the other lanes itself.
            let is_electing = self.view().candidate.is_some()
                || !matches!(self.ctx.suspicion.liveness(), Liveness::Alive | Liveness::NoLeader);
            let lanes = if is_electing { &[Lane::Background] } else { self.lanes_to(member) };
            let lanes = lanes.iter().map(|lane| background.on_lane(*lane));
            let stalest = lanes.max_by_key(Link::idleness).expect("there is a lane");
            let idleness = stalest.idleness();
            if has_news || idleness.is_at_least(LANE_UNUSED_MAX) || clock::now() >= idle_until {
                let link =
                    if idleness.is_at_least(LANE_TURN) { stalest } else { background.clone() };
                let wants_status = has_news || statuses.is_outdated(&member.name);
                return (link, if wants_status { Query::Status } else { Query::Nothing });
            }
            // A slow link gets fewer checks.
            let is_read = statuses.readers.is_active();
            tokio::time::sleep(if is_read { POLL_INTERVAL } else { interval + background.rto() })
                .await;
            // On a leader, this also advances the checkpoint of the peer.
            let has_changed = self.handshake(&member.name, None) != *sent;
            has_news = is_read || has_changed || !background.is_connected();
        }
    }

    /// Returns the lanes on which this node needs an open connection to `member`. Two followers
    /// must be ready for an election. A leader needs no more than it uses, because its connections
    /// take time to close when it crashes.
    fn lanes_to(&self, member: &Member) -> &'static [Lane] {
        let view = self.view();
        if view.is_leader() {
            &[Lane::Background]
        } else if view.leader == Some(member.raft_id) {
            &[Lane::Background, Lane::Service]
        } else {
            &[Lane::Background, Lane::Service, Lane::Raft]
        }
    }

    /// Returns the lanes that keep an idle connection to `member`. The checks keep those of
    /// [`Self::lanes_to`] open. Only the detector uses the probe's lane, so that no check can take
    /// the connection that a probe needs.
    fn reserved_lanes(&self, member: &Member) -> Vec<Lane> {
        let mut lanes = self.lanes_to(member).to_vec();
        if self.view().leader == Some(member.raft_id) {
            lanes.push(Lane::Probe);
        }
        lanes
    }

    /// Sends a check to each address at which `member` may be, until it responds at one.
    /// The address that it announces has a head start.
    ///
    /// # Errors
    /// The member responded nowhere. The error is the one at its announced address.
    pub(super) async fn locate(&self, member: &Member, search: Search) -> Result<(), PeerError> {
        let known = self.ctx.links.to_member(member.raft_id, &member.raft_addr, Lane::Background);
        let check_at = async |addr: &str| {
            let link = known.redirected(addr, &member.name);
            self.check(&link, member, Query::Ledger).await.map(drop)
        };
        let addrs = self.candidates(member, search);
        let (announced, others) = addrs.split_first().expect("a member has an address");
        let mut first = std::pin::pin!(check_at(announced));
        let early = tokio::time::timeout(known.extended(HEAD_START), &mut first).await;
        if let Ok(Ok(())) = early {
            return Ok(());
        }
        let mut rest: FuturesUnordered<_> = others.iter().map(|addr| check_at(addr)).collect();
        let mut failure = early.ok().and_then(Result::err);
        loop {
            tokio::select! {
                biased;
                result = &mut first, if failure.is_none() => match result {
                    Ok(()) => return Ok(()),
                    Err(error) => failure = Some(error),
                },
                Some(result) = rest.next() => if result.is_ok() { return Ok(()) },
                else => return Err(failure.expect("the first check has failed")),
            }
        }
    }

    /// Returns the Raft address that `member` announces, and the one from which it connects.
    fn latest_addrs(&self, member: &Member) -> Vec<String> {
        let addresses = self.links().addresses();
        let announced = addresses.announced(member.raft_id).map(|it| it.raft_addr);
        let announced = announced.unwrap_or_else(|| member.raft_addr.clone());
        std::iter::once(announced).chain(addresses.seen_at(member.raft_id)).dedup().collect()
    }

    /// Returns the Raft addresses at which `member` may be, the announced one first.
    fn candidates(&self, member: &Member, search: Search) -> Vec<String> {
        let is_wanted =
            |name: Option<&NodeName>| search == Search::Wide || name == Some(&member.name);
        let view = self.view();
        let config = self.raft_config();
        let listed = view.members.iter().chain(&config.members);
        let listed = listed.filter(|it| is_wanted(Some(&it.name))).map(|it| it.raft_addr.clone());
        let contacts = self.ctx.contacts.iter().flatten();
        let contacts = contacts.filter(|it| is_wanted(it.name.as_ref()));
        let mut hints: Vec<String> =
            listed.chain(contacts.map(|it| it.raft_addr.clone())).collect();
        // A machine that gets another one's address keeps its own port.
        let (_, port) = split_addr(&member.raft_addr);
        let with_own_port = |addr: &String| Endpoint { host: split_addr(addr).0, port }.to_string();
        hints.extend(hints.iter().map(with_own_port).collect_vec());
        for peer in self.checks.peers.borrow().values() {
            hints.extend(peer.reached_at.get(&member.raft_id).cloned());
        }

        let others = view.members.iter().filter(|it| it.raft_id != member.raft_id);
        let others = others.filter(|it| self.reaches(it.raft_id));
        let mut taken: Vec<&String> = others.map(|it| &it.raft_addr).collect();
        // An outdated node list may give this node an address that another member has by now.
        let own = self.links().addresses().own();
        if !own.ip().is_some_and(is_foreign) {
            taken.push(&own.raft_addr);
        }
        hints.retain(|addr| !taken.contains(&addr));
        self.latest_addrs(member).into_iter().chain(hints).unique().collect()
    }

    /// Sends one check. Returns the member's status, if it was asked for.
    async fn check(
        &self,
        link: &Link,
        member: &Member,
        query: Query,
    ) -> Result<Option<NodeStatus>, PeerError> {
        let peer = &member.name;
        let report = self.checks.own.borrow().clone();
        let ledger = if query == Query::Ledger { self.ledger_position().await } else { None };
        let handshake = self.handshake(peer, ledger);
        let request = CheckRequest { handshake, report, wants_status: query == Query::Status };
        let timeout = Duration::from_millis(self.ctx.timings.election_timeout_min_ms);
        let CheckResponse { handshake: response, status } =
            link.call(CHECK, &request, timeout).await?;
        let claimed = response.from.raft_id;
        if claimed != member.raft_id {
            return Err(link.malformed(format!("{peer} responded as member {claimed}")));
        }
        self.checks.update(claimed, |state| state.record(&response));
        self.compare(peer, &response).await;
        self.accept_handshake(peer, &response, true).await;
        self.record_response(link, member, &response.from);
        Ok(status)
    }

    /// Makes the address of `link` the one to which all messages for `member` go.
    fn record_response(&self, link: &Link, member: &Member, announced: &PeerAnnouncement) {
        let peer = &member.name;
        let addresses = self.links().addresses();
        let before = addresses.reached_at(member.raft_id);
        addresses.record(peer, announced, Arrival::ResponseAt(link.addr()));
        match before {
            None => self.links().log_discovery(peer),
            Some(before) if before != link.addr() => {
                tracing::info!(%peer, from = before, to = link.addr(), "{peer} has a new address");
                link.redirected(&before, peer).close_idle();
            }
            Some(_) => {}
        }
    }

    /// Stores where the sender of `envelope` says that it is, and where its request came from.
    ///
    /// # Errors
    /// The sender is a copy of a running member. It must not change that member's address.
    pub fn record_request(
        &self,
        envelope: &Envelope,
        announced: &PeerAnnouncement,
    ) -> Result<(), Rejection> {
        let peer = &envelope.from;
        let addresses = self.links().addresses();
        if let Some(original) = addresses.announced(announced.raft_id)
            && !original.is_same_node(&announced.location)
            && self.reaches(announced.raft_id)
        {
            return Err(Rejection::unavailable(format!("{peer} runs at {}", original.raft_addr)));
        }
        addresses.record(peer, announced, Arrival::RequestFrom(envelope.source));
        Ok(())
    }

    /// Returns true if `member` has recently responded to a check.
    pub fn reaches(&self, member: RaftId) -> bool {
        self.checks.own.borrow().reaches.contains(&member)
    }

    /// Returns true if the checks of the member `name` succeed, and so bring its status.
    pub fn is_checking(&self, name: &NodeName) -> bool {
        let view = self.view();
        let Some(member) = view.members.iter().rfind(|it| it.name == *name) else { return false };
        let peers = self.checks.peers.borrow();
        let succeeds = |peer: &PeerState| peer.reached.is_some() && peer.missing_since.is_none();
        peers.get(&member.raft_id).is_some_and(succeeds) && self.ctx.disk.failure().is_none()
    }

    /// Returns true if `member` has responded to a check after `time`, and has not exited.
    pub fn has_reached_since(&self, member: RaftId, time: Instant) -> bool {
        self.checks.peers.borrow().get(&member).is_some_and(|peer| peer.reached > Some(time))
    }

    /// Returns the members that have missed all checks for at least `time`.
    pub fn missing_for(&self, time: Duration) -> BTreeSet<RaftId> {
        let is_missing =
            |peer: &PeerState| peer.missing_since.is_some_and(|at| at.elapsed() >= time);
        let peers = self.checks.peers.borrow();
        peers.iter().filter(|(_, peer)| is_missing(peer)).map(|(id, _)| *id).collect()
    }

    /// Returns the Raft addresses at which the responding members reach this node.
    pub fn own_addrs_by_peers(&self) -> Vec<String> {
        let peers = self.checks.peers.borrow();
        let responding = peers.iter().filter(|(id, _)| self.reaches(**id));
        responding.filter_map(|(_, peer)| peer.reached_at.get(&self.me()).cloned()).collect()
    }

    /// Responds to a check from `peer`.
    ///
    /// # Errors
    /// The peer uses another member's Raft id, was dismissed, or is a copy of a running member.
    pub(super) async fn handle_check(
        &self,
        envelope: &Envelope,
        CheckRequest { handshake, report, .. }: CheckRequest,
    ) -> Result<Handshake, Rejection> {
        let view = self.view();
        let peer = &envelope.from;
        let from = &handshake.from;
        if view.member(from.raft_id).is_some_and(|member| member.name != *peer) {
            return Err(Rejection::forbidden(format!("{peer} is not member {}", from.raft_id)));
        }
        if self.is_expelled(peer, from.raft_id) {
            return Err(Rejection::forbidden(format!("{peer} was removed or replaced")));
        }
        if self.is_sole_voter() && self.has_lost_state(&handshake).await {
            return Err(self.stop_as_outdated());
        }
        self.record_request(envelope, from)?;
        self.ctx.statuses.record_request(peer);
        let ledger = self.compare(peer, &handshake).await;
        // Only the peer may be able to detect a divergence. Its next check has the result.
        let is_compared = handshake.ledger.is_none_or(|theirs| theirs.applied.is_none());
        self.accept_handshake(peer, &handshake, is_compared).await;
        if view.member(from.raft_id).is_some() || view.leader == Some(from.raft_id) {
            self.checks.update(from.raft_id, |state| {
                state.report = Some((clock::now(), report));
                state.record(&handshake);
            });
        }
        Ok(self.handshake(peer, ledger))
    }

    /// Returns true if this node has a quorum all by itself.
    pub fn is_sole_voter(&self) -> bool {
        self.view().voters().map(|voter| voter.raft_id).eq([self.me()])
    }

    /// Waits until a peer proves that this sole voter's disk is from before that peer had a vote.
    /// The node must then stop. It cannot just rejoin, because it may have the only copy of some
    /// records. Cancel-safe.
    pub async fn wait_until_outdated(&self) {
        self.checks.outdated.cancelled().await;
    }

    /// Ends [`Self::wait_until_outdated`], and returns the response for the peer that had the
    /// proof.
    pub fn stop_as_outdated(&self) -> Rejection {
        self.checks.outdated.cancel();
        Rejection::unavailable("this node has old data, and stops")
    }

    /// Returns true if `handshake` has this node's own signature on a state that it lacks.
    async fn has_lost_state(&self, handshake: &Handshake) -> bool {
        let signed = handshake.yours.and_then(|seen| self.rollback.signed_part(seen));
        self.current_checkpoint().await.is_some_and(|it| self.rollback.is_contradicted(signed, it))
    }

    /// Returns this node's unsigned checkpoint, or `None` if Raft has stopped.
    async fn current_checkpoint(&self) -> Option<Checkpoint> {
        let state = read_raft_state(&self.raft, |state| {
            (state.vote_ref().leader_id.term, position(state.log_ids.last()).index)
        });
        let (term, index) = state.await.ok()?;
        Some(self.rollback.checkpoint(term, index))
    }

    /// Stores what `handshake` shows about a divergence. If it has the position of the peer's
    /// ledger, returns this node's position.
    async fn compare(&self, peer: &NodeName, handshake: &Handshake) -> Option<LedgerPosition> {
        let raft_id = handshake.from.raft_id;
        let has_diverged = handshake.diverged == Some(self.me());
        if has_diverged || self.comparisons.diverged(peer).is_some() {
            self.comparisons.record(peer, raft_id, has_diverged);
        }
        self.compare_ledgers(peer, raft_id, handshake.ledger?).await
    }

    fn handshake(&self, peer: &NodeName, ledger: Option<LedgerPosition>) -> Handshake {
        let view = self.view();
        let guard = &self.rollback;
        if let Some(seen) = guard.peer_checkpoint(peer) {
            // On a leader, advance the peer's stored checkpoint to the last committed entry that
            // the peer has acknowledged.
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(&seen.raft_id.0)?);
            let index = position(matched.min(metrics.local_committed).as_ref()).index;
            guard.record(peer, Checkpoint { index, ..seen });
        }
        let DurableState { term, flushed } = self.log.durable();
        let index = flushed.min(view.applied);
        // Send checkpoints only to members. A removed node that detected a disk rollback would
        // rejoin as a new member.
        let is_member = view.members.iter().any(|member| member.name == *peer);
        let reaches = self.checks.own.borrow().reaches.clone();
        let reached = view.members.iter().filter(|it| reaches.contains(&it.raft_id));
        Handshake {
            from: PeerAnnouncement { raft_id: self.me(), location: self.links().addresses().own() },
            mine: if guard.is_verified(peer) { Some(guard.sign(term, index)) } else { None },
            yours: if is_member { guard.peer_checkpoint(peer) } else { None },
            ledger,
            diverged: self.comparisons.diverged(peer),
            reached_at: reached.map(|it| (it.raft_id, it.raft_addr.clone())).collect(),
        }
    }

    /// Stores the peer's checkpoint. Checks for a rollback once both sides have
    /// compared their ledgers.
    async fn accept_handshake(&self, peer: &NodeName, handshake: &Handshake, is_compared: bool) {
        let Some(current) = self.current_checkpoint().await else { return };
        // After a divergence, it is too late to rejoin. That would only cost this side its quorum.
        if is_compared && self.comparisons.diverged(peer).is_none() {
            let is_witness = self.view().members.iter().any(|member| member.name == *peer)
                || self.ctx.contacts.iter().flatten().any(|it| it.name.as_ref() == Some(peer));
            if is_witness {
                self.rollback.verify(peer, handshake.yours, current);
            } else if !self.rollback.is_contradicted(handshake.yours, current) {
                self.rollback.verify(peer, None, current);
            }
        }
        if let Some(checkpoint) = handshake.mine {
            self.rollback.record(peer, checkpoint);
        }
    }
}
