//! Addresses other nodes. Begin with [`Links::to`].
//!
//! A [`Link`] leads to one peer on one lane. `call` sends a request on it, `pool` keeps its idle
//! connections, and `timeouts` adapts each timeout to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use http::StatusCode;
use parking_lot::Mutex;
use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_api::traffic::RpcKind;
use stegcluster_platform::auth::{ClusterSecret, PeerAuth, SecretText};
use stegcluster_platform::net::faults::{FaultGate, PeerRef, TrafficFlow};
use stegcluster_platform::rt::RaftRt;
use tokio::sync::broadcast;

use super::PeerError;
use super::addresses::{Location, PeerAddresses};
use super::envelope::LocalPeer;
use super::message_log::{PeerLog, Unanswered};
use super::pool::{IdleConnections, PoolKey};
pub use super::pool::{Idleness, Lane};
use super::round_trip::RoundTripEstimator;
use crate::observe::history::HistoryRecorder;
use crate::observe::traffic::{PeerCounts, RpcEvent, TrafficCounters};

/// The most resets that wait for a reader. A crash causes one for each connection, and a few of
/// them are enough.
const RESETS_MAX: usize = 16;

/// Makes the links to all peers, which share one pool of connections. Cheap to clone.
#[derive(Clone)]
pub struct Links {
    rt: RaftRt,
    sender: LocalPeer,
    faults: FaultGate,
    trust: PeerAuth,
    addresses: PeerAddresses,
    pub(super) idle: Arc<IdleConnections>,
    /// The address of each peer that resets a connection.
    resets: broadcast::Sender<String>,
    traffic: TrafficCounters,
    history: HistoryRecorder,
    /// Stays empty unless the messages are logged.
    unanswered: Unanswered,
    /// The peers whose discovery is in the log.
    discovered: Arc<Mutex<BTreeSet<NodeName>>>,
    /// By Raft address. `timeouts` has the methods.
    pub(super) round_trips: Arc<Mutex<BTreeMap<String, PeerRoundTrips>>>,
}

/// The round-trip measurements of one peer.
#[derive(Default)]
pub(super) struct PeerRoundTrips {
    pub estimator: RoundTripEstimator,
    /// A probe on [`Lane::Measurement`] is in flight.
    pub is_measuring: bool,
}

impl Links {
    /// Creates links without peer authentication; see [`Self::with_trust`].
    pub fn new(rt: RaftRt, sender: LocalPeer, faults: FaultGate) -> Self {
        let trust = PeerAuth::Open;
        let idle = Arc::default();
        Self {
            rt,
            history: HistoryRecorder::new(sender.name().clone()),
            sender,
            faults,
            trust,
            addresses: PeerAddresses::default(),
            idle,
            resets: broadcast::Sender::new(RESETS_MAX),
            unanswered: Unanswered::default(),
            discovered: Arc::default(),
            round_trips: Arc::default(),
            traffic: TrafficCounters::default(),
        }
    }

    /// Sets how peers are authenticated.
    pub fn with_trust(self, trust: PeerAuth) -> Self {
        Self { trust, ..self }
    }

    /// Returns how peers are authenticated.
    pub fn trust(&self) -> &PeerAuth {
        &self.trust
    }

    /// Sets the cluster secret, unless the operator configured one.
    pub fn set_secret(&self, secret: &SecretText) {
        if let PeerAuth::Secret(keyring) = &self.trust {
            keyring.set(secret);
        }
    }

    /// Returns the cluster secret, if this node has it.
    pub fn secret(&self) -> Option<ClusterSecret> {
        match &self.trust {
            PeerAuth::Secret(keyring) => keyring.secret(),
            PeerAuth::Open => None,
        }
    }

    /// Returns true if this node needs the cluster secret, and does not have it yet.
    pub fn lacks_secret(&self) -> bool {
        matches!(&self.trust, PeerAuth::Secret(keyring) if keyring.secret().is_none())
    }

    /// Sets where this node is. This ends its requests and closes its idle connections, which would
    /// hang if the machine has lost their source address.
    pub fn move_to(&self, own: Location) {
        self.close_all_idle();
        self.addresses.set_own(own);
    }

    /// Closes the idle connections to all peers.
    pub fn close_all_idle(&self) {
        self.idle.close_all();
    }

    /// Logs that `peer` has responded, unless it has done so before.
    pub fn log_discovery(&self, peer: &NodeName) {
        if self.discovered.lock().insert(peer.clone()) {
            tracing::info!(%peer, "discovered peer {peer}");
        }
    }

    /// Returns the addresses of this node and of the members.
    pub fn addresses(&self) -> &PeerAddresses {
        &self.addresses
    }

    /// Returns this node's identity.
    pub fn sender(&self) -> &LocalPeer {
        &self.sender
    }

    /// Returns the runtime that drives the connections.
    pub fn rt(&self) -> &RaftRt {
        &self.rt
    }

    /// Returns the injected network faults.
    pub fn faults(&self) -> &FaultGate {
        &self.faults
    }

    /// Returns the counters of all messages to peers.
    pub fn traffic(&self) -> &TrafficCounters {
        &self.traffic
    }

    /// Returns what this node has seen of failovers, which is mostly messages.
    pub fn history(&self) -> &HistoryRecorder {
        &self.history
    }

    /// Returns a link to whichever node is at `addr`. It connects only when something is sent.
    pub fn to(&self, addr: impl Into<String>, lane: Lane) -> Link {
        let addr = addr.into();
        let counts = self.traffic.peer(&addr);
        Link { links: self.clone(), addr, lane, to: None, name: None, counts }
    }

    /// Like [`Self::to`], but injected faults treat the peer as `name`.
    pub fn to_node(&self, name: &NodeName, addr: impl Into<String>, lane: Lane) -> Link {
        Link { name: Some(name.clone()), ..self.to(addr, lane) }
    }

    /// Returns a link to `member` where it last responded, or else at `addr`. Any other member at
    /// that address rejects the messages.
    pub fn to_member(&self, member: RaftId, addr: impl Into<String>, lane: Lane) -> Link {
        let addr = self.addresses.reached_at(member).unwrap_or_else(|| addr.into());
        Link { to: Some(member), name: self.addresses.name_of(member), ..self.to(addr, lane) }
    }
}

/// Sends messages to one peer on one lane. Cheap to clone.
#[derive(Clone)]
pub struct Link {
    pub(super) links: Links,
    pub(super) addr: String,
    pub(super) lane: Lane,
    pub(super) to: Option<RaftId>,
    /// The node that is expected at the address, if that is known.
    name: Option<NodeName>,
    pub(super) counts: PeerCounts,
}

impl Link {
    /// Returns a link to the same member at `addr`, where `name` is expected.
    pub fn redirected(&self, addr: &str, name: &NodeName) -> Self {
        Self { to: self.to, ..self.links.to_node(name, addr, self.lane) }
    }

    /// Returns a link to the same peer on another lane.
    pub fn on_lane(&self, lane: Lane) -> Self {
        Self { lane, ..self.clone() }
    }

    pub(super) fn pool_key(&self) -> PoolKey {
        (self.addr.clone(), self.lane, self.name.clone())
    }

    /// Returns true if this link has an idle connection that the peer has not closed.
    pub fn is_connected(&self) -> bool {
        self.links.idle.is_connected(&self.pool_key())
    }

    /// Returns how long this link has not been used.
    pub fn idleness(&self) -> Idleness {
        self.links.idle.idleness(&self.pool_key())
    }

    /// Returns an endless stream with an item for each connection from this node that the peer
    /// resets from now on, as it does when it crashes.
    pub fn resets(&self) -> impl Stream<Item = ()> {
        stream::unfold(self.links.resets.subscribe(), move |mut resets| async move {
            // An error only means that older resets were missed, because `self` holds the sender.
            while resets.recv().await.as_ref() != Ok(&self.addr) {}
            Some(((), resets))
        })
    }

    /// Returns a function that adds an item to [`Self::resets`].
    pub(super) fn reset_reporter(&self) -> impl FnOnce() + use<> {
        let resets = self.links.resets.clone();
        let addr = self.addr.clone();
        // A peer that runs also resets a bulk transfer which it rejects.
        let may_be_crash = self.lane != Lane::Bulk;
        move || {
            if may_be_crash {
                // Sending fails if nobody waits.
                let _ = resets.send(addr);
            }
        }
    }

    /// Closes the connections to this peer that have been idle for a while, except for one on each
    /// of the lanes in `reserve`.
    pub fn close_surplus(&self, reserve: &[Lane]) {
        self.links.idle.close_surplus(&self.addr, reserve);
    }

    /// Closes the idle connections to this peer, on all lanes.
    pub fn close_idle(&self) {
        self.links.idle.close(&self.addr);
    }

    /// Returns this link with the member's latest address.
    pub fn refreshed(&self) -> Self {
        match self.to {
            Some(member) => self.links.to_member(member, &self.addr, self.lane),
            None => self.clone(),
        }
    }

    /// Waits until this node moves, or until the member moves away from this link's address. A
    /// request could then only time out. Returns the error for that request. Cancel-safe.
    pub(super) async fn wait_for_move(&self) -> PeerError {
        let addresses = &self.links.addresses;
        let ends = || {
            let reached_at = self.to.and_then(|member| addresses.reached_at(member));
            (addresses.own().raft_addr, reached_at.is_none_or(|addr| addr == self.addr))
        };
        addresses.wait_for_change(ends).await;
        self.unreachable("an address has changed")
    }

    /// Returns the runtime that drives the connections.
    pub fn rt(&self) -> &RaftRt {
        &self.links.rt
    }

    /// Returns the peer's Raft address, as `HOST:PORT`.
    pub fn addr(&self) -> &str {
        &self.addr
    }

    /// Returns the log of the messages on this link.
    pub(super) fn log(&self) -> PeerLog<'_> {
        let peer = self.name.as_ref().map_or(self.addr(), NodeName::as_str);
        PeerLog { peer, unanswered: &self.links.unanswered }
    }

    /// Counts a positive response, such as a granted vote. The link does not interpret responses,
    /// so the caller must report these.
    pub fn record_granted(&self, kind: RpcKind) {
        self.counts.count(kind, RpcEvent::Granted);
    }

    /// Returns false while an injected fault drops the messages from this peer.
    pub fn can_receive(&self) -> bool {
        self.lane == Lane::Admin || self.links.faults.allows(self.peer_ref(), TrafficFlow::In)
    }

    fn peer_ref(&self) -> PeerRef<'_> {
        self.name.as_ref().map_or(PeerRef::RaftAddr(&self.addr), PeerRef::Name)
    }

    pub(super) async fn apply_faults(&self, direction: TrafficFlow) {
        if self.lane != Lane::Admin {
            self.links.faults.wait_allowed(self.peer_ref(), direction).await;
        }
    }

    /// Returns [`PeerError::Timeout`] for this peer.
    pub fn timeout_error(&self, after: Duration) -> PeerError {
        PeerError::Timeout { peer: self.addr().to_owned(), ms: after.as_millis() }
    }

    pub(super) fn rejected(&self, status: StatusCode, reason: String) -> PeerError {
        PeerError::Rejected { peer: self.addr().to_owned(), status: status.as_u16(), reason }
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
