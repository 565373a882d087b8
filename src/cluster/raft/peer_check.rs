//! The *peer check*: a request that each member sends to every other member, with or without a
//! leader. Begin with [`Consensus::check_peers`].
//!
//! Both sides announce their addresses (`peer::addresses`) and compare checkpoints (`rollback`).
//! The first check after a disconnection also compares their ledgers (`divergence`).
//! The request also carries a [`HealthReport`] for `monitor`. It is padded to a full packet, so
//! that even an idle cluster detects an MTU black hole (RFC 2923).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_platform::clock::{self, Instant};
use tokio::sync::watch;

use super::Consensus;
use super::divergence::LedgerPosition;
use super::log_store::DurableState;
use super::rollback::Checkpoint;
use super::roster::Roster;
use super::types::position;
use crate::peer::PeerError;
use crate::peer::addresses::PeerAnnouncement;
use crate::peer::link::{Lane, Link};
use crate::peer::routes::Rejection;
use crate::view::{LeaderView, Member, ReplicationHealth};

/// The route for a [`PeerCheckRequest`].
pub const CHECK: &str = "/raft/check";

/// The padding is one TCP segment: at least an Ethernet frame, and at most a jumbo frame.
const PADDING_BYTES_MIN: u32 = 1500;
const PADDING_BYTES_MAX: u32 = 9216;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The addresses and checkpoints that both sides exchange in a peer check.
#[derive(Debug, Serialize, Deserialize)]
pub struct Handshake {
    from: PeerAnnouncement,
    /// The sender's durable Raft state, for the receiver to store. `None` until the sender has
    /// passed the rollback check against the previously stored checkpoint, which this one replaces.
    mine: Option<Checkpoint>,
    /// The receiver's last checkpoint, as stored by the sender.
    yours: Option<Checkpoint>,
    /// Only in an unpadded check and its response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ledger: Option<LedgerPosition>,
    /// The receiver's Raft id, if the sender knows that their ledgers have diverged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    diverged: Option<RaftId>,
    /// The sender's membership.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    roster: Option<Roster>,
    /// The Raft addresses at which the sender reaches other members. After all addresses have
    /// changed, a node that finds one member so finds the rest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    reached_at: BTreeMap<RaftId, String>,
}

/// A member's report on its own health.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// The members that respond to the sender's periodic checks, which are padded to a full packet.
    pub reaches: BTreeSet<RaftId>,
    pub disk_ok: bool,
    /// Set only if the sender is the leader.
    pub replication: Option<ReplicationHealth>,
}

/// The request body of a peer check. The string is padding, to detect MTU black holes.
pub type PeerCheckRequest = (Handshake, HealthReport, String);

/// The results of the checks with one member.
#[derive(Debug, Default)]
pub struct PeerState {
    /// When the member last responded to a padded check. `None` if its process is gone.
    pub reached: Option<Instant>,
    /// The number of consecutive full-packet requests that timed out although a small one
    /// succeeded. This indicates an MTU black hole.
    pub large_lost: u32,
    /// The member's latest report, and when it arrived.
    pub report: Option<(Instant, HealthReport)>,
    pub roster: Option<Roster>,
    /// The Raft addresses at which the member last reached the others.
    reached_at: BTreeMap<RaftId, String>,
}

/// This node's health report, and the results of its periodic checks of the other members.
#[derive(Debug, Default)]
pub struct PeerChecks {
    /// This node's report. A change is sent immediately.
    pub own: watch::Sender<HealthReport>,
    pub peers: watch::Sender<BTreeMap<RaftId, PeerState>>,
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
        let id = member.raft_id;
        let interval = Duration::from_millis(self.ctx.timings.heartbeat_interval_ms * 2);
        let mut own = self.checks.own.subscribe();
        loop {
            let mut result = self.locate(member).await;
            let mut only_unpadded_ok = result.is_ok();
            while result.is_ok() {
                own.mark_unchanged();
                let link = self.ctx.links.to_member(id, &member.raft_addr, Lane::Check);
                let padding =
                    link.segment_bytes().unwrap_or(0).clamp(PADDING_BYTES_MIN, PADDING_BYTES_MAX);
                result = self.check(&link, member, padding as usize).await;
                // A network that has dropped this connection has probably dropped the others too. An
                // election must not be the first to find that out.
                if matches!(result, Err(PeerError::Timeout { .. })) && !only_unpadded_ok {
                    link.close_idle();
                }
                if result.is_ok() {
                    only_unpadded_ok = false;
                    let now = Some(clock::now());
                    self.checks.update(id, |peer| (peer.reached, peer.large_lost) = (now, 0));
                    // Wait for the next interval, or until the report changes. A slow link gets
                    // fewer checks.
                    let _ = tokio::time::timeout(interval + link.rto(), own.changed()).await;
                }
            }
            self.checks.update(id, |peer| match result {
                Err(PeerError::Timeout { .. }) if only_unpadded_ok => peer.large_lost += 1,
                Err(PeerError::Timeout { .. } | PeerError::Unreachable { .. }) => {
                    peer.large_lost = 0;
                }
                _ => (peer.reached, peer.large_lost) = (None, 0),
            });
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Sends an unpadded check to the member's last known address and to its configured one. If
    /// that fails, tries the address in `--join`, and those at which other members reach it.
    ///
    /// # Errors
    /// The member responded at none of them.
    pub(super) async fn locate(&self, member: &Member) -> Result<(), PeerError> {
        let known = self.ctx.links.to_member(member.raft_id, &member.raft_addr, Lane::Check);
        let contacts = || self.ctx.contacts.iter().flatten();
        let configured = contacts().filter(|it| it.name.as_ref() == Some(&member.name));
        let mut expected: BTreeSet<String> = configured.map(|it| it.raft_addr.clone()).collect();
        expected.insert(known.addr().to_owned());
        let result = self.check_any(&known, member, &expected).await;
        if result.is_ok() {
            return result;
        }

        let unnamed = contacts().filter(|it| it.name.is_none());
        let mut hints: BTreeSet<String> = unnamed.map(|it| it.raft_addr.clone()).collect();
        for peer in self.checks.peers.borrow().values() {
            hints.extend(peer.reached_at.get(&member.raft_id).cloned());
        }
        hints
            .retain(|it| !expected.contains(it) && self.address_holder(&member.name, it).is_none());
        if hints.is_empty() {
            return result;
        }
        self.check_any(&known, member, &hints).await.or(result)
    }

    /// Succeeds if `member` responds at one of `addrs`, which must not be empty.
    async fn check_any(
        &self,
        known: &Link,
        member: &Member,
        addrs: &BTreeSet<String>,
    ) -> Result<(), PeerError> {
        let checks = addrs.iter().map(|addr| {
            let link = known.redirected(addr, &member.name);
            Box::pin(async move { self.check(&link, member, 0).await })
        });
        futures_util::future::select_ok(checks).await.map(drop)
    }

    async fn check(&self, link: &Link, member: &Member, padding: usize) -> Result<(), PeerError> {
        let peer = &member.name;
        let report = self.checks.own.borrow().clone();
        let ledger = if padding == 0 { self.ledger_position().await } else { None };
        let request: PeerCheckRequest = (self.handshake(peer, ledger), report, " ".repeat(padding));
        let timeout = Duration::from_millis(self.ctx.timings.election_timeout_min_ms);
        let response: Handshake = link.call(CHECK, &request, timeout).await?;
        let claimed = response.from.raft_id;
        if claimed != member.raft_id {
            return Err(link.malformed(format!("{peer} responded as member {claimed}")));
        }
        self.checks.update(claimed, |state| {
            state.roster.clone_from(&response.roster);
            state.reached_at.clone_from(&response.reached_at);
        });
        self.compare(peer, &response).await;
        self.accept_handshake(peer, &response, true).await;
        Ok(())
    }

    /// Responds to a check from `peer`.
    ///
    /// # Errors
    /// The peer uses another member's Raft id, was dismissed, or is a copy of a running member.
    pub(super) async fn handle_check(
        &self,
        peer: &NodeName,
        (handshake, report, _): PeerCheckRequest,
    ) -> Result<Handshake, Rejection> {
        let view = self.view();
        let from = &handshake.from;
        if view.member(from.raft_id).is_some_and(|member| member.name != *peer) {
            return Err(Rejection::forbidden(format!("{peer} is not member {}", from.raft_id)));
        }
        if self.is_expelled(peer, from.raft_id) {
            return Err(Rejection::forbidden(format!("{peer} was removed or replaced")));
        }
        // A copy of a running member must not change its address or its checkpoint.
        if let Some(original) = view.member(from.raft_id)
            && original.raft_addr != from.raft_addr
            && self.checks.own.borrow().reaches.contains(&original.raft_id)
        {
            return Err(Rejection::unavailable(format!("{peer} runs at {}", original.raft_addr)));
        }
        let ledger = self.compare(peer, &handshake).await;
        // Only the peer may be able to detect a divergence. Its next check has the result.
        let is_compared = handshake.ledger.is_none_or(|theirs| theirs.applied.is_none());
        self.accept_handshake(peer, &handshake, is_compared).await;
        if view.member(from.raft_id).is_some() || view.leader == Some(from.raft_id) {
            self.checks.update(from.raft_id, |peer| peer.report = Some((clock::now(), report)));
        }
        Ok(self.handshake(peer, ledger))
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
            from: PeerAnnouncement {
                raft_id: self.me(),
                http_addr: self.ctx.http_addr.clone(),
                raft_addr: self.ctx.raft_addr.clone(),
            },
            mine: if guard.is_verified(peer) { Some(guard.sign(term, index)) } else { None },
            yours: if is_member { guard.peer_checkpoint(peer) } else { None },
            ledger,
            diverged: self.comparisons.diverged(peer),
            roster: Some(self.roster()),
            reached_at: reached.map(|it| (it.raft_id, it.raft_addr.clone())).collect(),
        }
    }

    /// Stores the peer's addresses and checkpoint. Checks for a rollback once both sides have
    /// compared their ledgers.
    async fn accept_handshake(&self, peer: &NodeName, handshake: &Handshake, is_compared: bool) {
        let state = self.raft.with_raft_state(|state| {
            (state.vote_ref().leader_id.term, position(state.log_ids.last()).index)
        });
        // An error means that Raft has stopped.
        let Ok((term, index)) = state.await else { return };
        // After a divergence, it is too late to rejoin. That would only cost this side its quorum.
        if is_compared && self.comparisons.diverged(peer).is_none() {
            let current = self.rollback.checkpoint(term, index);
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
        if self.address_holder(peer, &handshake.from.raft_addr).is_none() {
            self.ctx.links.addresses().insert(peer, &handshake.from);
        }
    }

    /// Returns the members that receive this node's small messages, but not its large ones.
    pub fn mtu_black_holes(&self) -> Vec<NodeName> {
        let view = self.view();
        let peers = self.checks.peers.borrow();
        let lossy = peers.iter().filter(|(_, peer)| peer.large_lost >= 2);
        lossy.filter_map(|(id, _)| Some(view.member(*id)?.name.clone())).collect()
    }
}
