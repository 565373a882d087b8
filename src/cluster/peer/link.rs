//! Sends messages to other nodes. Begin with [`LinkPool::to`] and [`Link::call`].
//!
//! Each peer has a few *lanes* with separate connections. Concurrent requests on one lane get a
//! connection each, but a new one takes two round trips. So the lanes keep other requests from
//! taking the open connection that a vote, a write or a probe needs. `timeouts` adapts each timeout
//! to the link.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_api::limits::{
    JOIN_BODY_BYTES_MAX, PEER_BODY_BYTES_MAX, PEER_DIAL_TIMEOUT, PEER_IDLE_MAX,
};
use stegcluster_api::traffic::RpcKind;
use stegcluster_platform::auth::{ClusterSecret, PeerAuth, SecretText};
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::net::TrafficClass;
use stegcluster_platform::net::dial::{self, Body, Connection, DialError};
use stegcluster_platform::net::faults::{FaultGate, PeerRef, TrafficFlow};
use stegcluster_platform::rt::RaftRt;
use tokio::sync::{Notify, broadcast, oneshot, watch};

use super::addresses::{Location, PeerAddresses};
use super::body::{BudgetShare, read_body};
use super::envelope::{self, LocalPeer};
use super::message_log::{MessageLine, Unanswered};
use super::round_trip::{RTO_MAX, RoundTripEstimator};
use super::{CHECK, PROBE, PeerError};
use crate::observe::history::HistoryRecorder;
use crate::observe::traffic::{PeerCounts, RpcEvent, TrafficCounters};

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// The steps of an election, which follow each other, and then the entries.
    Raft,
    /// Forwarded writes and reads, and bootstrap.
    Service,
    /// Heartbeats, peer checks, the second copy of a late request, and whatever else is less
    /// urgent.
    Background,
    /// The failure detector's probes of the leader.
    Probe,
    /// The leader's keepalives. It has no idle connection, so a dial shows whether the leader
    /// listens.
    Watch,
    /// A snapshot, whose packets get no priority on Wi-Fi.
    Snapshot,
    /// The probe that measures the round-trip time after a timeout.
    Measurement,
    /// Admin requests. They bypass injected network faults, so that they can clear those faults.
    Admin,
}

/// An address, a lane, and the node that was expected there. An address may pass to another node.
type PoolKey = (String, Lane, Option<NodeName>);
type IdlePool = BTreeMap<PoolKey, LanePool>;

/// A request may keep a lane's only connection for this long, before the lane counts as
/// unconnected.
const BUSY_MAX: Duration = Duration::from_secs(1);
/// A new connection takes one round trip for TCP, and one for the handshake.
const DIAL_ROUND_TRIPS: u32 = 2;
/// A connection that is not needed in reserve is closed once it has been idle for this long.
/// Tuned on the drill, on the simulated hotspot.
const SURPLUS_IDLE_MAX: Duration = Duration::from_millis(500);

/// The most resets that wait for a reader. A crash causes one for each connection, and any of them
/// is enough.
const RESETS_MAX: usize = 16;

/// How long a link has not been used. A greater value needs a request more urgently, so
/// `Unconnected` must stay the last variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Idleness {
    /// The last request began this long ago.
    Unused(Duration),
    /// The link has no idle connection, and no request that is younger than `BUSY_MAX`.
    Unconnected,
}

impl Idleness {
    /// Returns true if the link has been unused for `time`, or has no connection.
    pub fn is_at_least(self, time: Duration) -> bool {
        self >= Self::Unused(time)
    }
}

/// The idle connections of one lane.
#[derive(Default)]
struct LanePool {
    /// Each with the time when it became idle, the newest last.
    connections: Vec<(Connection, Instant)>,
    /// When the latest request began.
    used_at: Option<Instant>,
}

impl LanePool {
    fn is_connected(&self) -> bool {
        self.connections.iter().any(|(connection, _)| !connection.sender.is_closed())
    }
}

/// The connection pool for all peers. Cheap to clone.
#[derive(Clone)]
pub struct LinkPool {
    rt: RaftRt,
    sender: LocalPeer,
    faults: FaultGate,
    trust: PeerAuth,
    addresses: PeerAddresses,
    idle: Arc<Mutex<IdlePool>>,
    /// Notified whenever a connection becomes idle.
    became_idle: Arc<Notify>,
    /// The address of each peer that resets a connection.
    resets: broadcast::Sender<String>,
    traffic: TrafficCounters,
    history: HistoryRecorder,
    versions: Arc<Mutex<BTreeMap<String, PeerVersion>>>,
    /// Stays empty unless the messages are logged.
    pub(super) unanswered: Unanswered,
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

/// The wire format that a peer announced in its last response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerVersion {
    /// The newest wire format that the peer reads.
    pub newest: u32,
    /// When the response arrived.
    pub at: Instant,
}

impl LinkPool {
    /// Creates an empty pool without peer authentication; see [`Self::with_trust`].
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
            became_idle: Arc::default(),
            resets: broadcast::Sender::new(RESETS_MAX),
            versions: Arc::default(),
            unanswered: Unanswered::default(),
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
        self.idle.lock().clear();
    }

    /// Returns the addresses of this node and of the members.
    pub fn addresses(&self) -> &PeerAddresses {
        &self.addresses
    }

    /// Returns the version of the peer at `addr`, or `None` if it has never responded.
    pub fn peer_version(&self, addr: &str) -> Option<PeerVersion> {
        self.versions.lock().get(addr).copied()
    }

    fn record_version(&self, addr: &str, newest: u32) {
        let version = PeerVersion { newest, at: clock::now() };
        let mut all = self.versions.lock();
        match all.get_mut(addr) {
            Some(known) => *known = version,
            None => drop(all.insert(addr.to_owned(), version)),
        }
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

    fn take_idle(&self, key: &PoolKey) -> Option<Connection> {
        let mut idle = self.idle.lock();
        let connections = &mut idle.get_mut(key)?.connections;
        std::iter::from_fn(|| Some(connections.pop()?.0))
            .find(|connection| connection.is_ready_for(&key.0))
    }

    async fn wait_for_idle(&self, key: &PoolKey) -> Connection {
        loop {
            let became_idle = self.became_idle.notified();
            if let Some(connection) = self.take_idle(key) {
                return connection;
            }
            became_idle.await;
        }
    }

    fn put_idle(&self, key: PoolKey, connection: Connection) {
        let mut idle = self.idle.lock();
        let connections = &mut idle.entry(key).or_default().connections;
        connections.retain(|(connection, _)| !connection.sender.is_closed());
        if connections.len() < PEER_IDLE_MAX {
            connections.push((connection, clock::now()));
            self.became_idle.notify_waiters();
        }
    }
}

/// Sends messages to one peer on one lane. Cheap to clone.
#[derive(Clone)]
pub struct Link {
    pub(super) links: LinkPool,
    addr: String,
    lane: Lane,
    to: Option<RaftId>,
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

    fn pool_key(&self) -> PoolKey {
        (self.addr.clone(), self.lane, self.name.clone())
    }

    /// Returns true if this link has an idle connection that the peer has not closed.
    pub fn is_connected(&self) -> bool {
        self.links.idle.lock().get(&self.pool_key()).is_some_and(LanePool::is_connected)
    }

    /// Returns how long this link has not been used.
    pub fn idleness(&self) -> Idleness {
        let idle = self.links.idle.lock();
        let Some(lane) = idle.get(&self.pool_key()) else { return Idleness::Unconnected };
        match lane.used_at.map(|at| at.elapsed()) {
            Some(unused) if lane.is_connected() || unused < BUSY_MAX => Idleness::Unused(unused),
            Some(_) | None => Idleness::Unconnected,
        }
    }

    /// Waits until the peer resets any connection from this node, as it does when it crashes.
    /// Cancel-safe.
    pub async fn wait_for_reset(&self) {
        let mut resets = self.links.resets.subscribe();
        // An error only means that older resets were missed, because `self` holds the sender.
        while resets.recv().await.as_ref() != Ok(&self.addr) {}
    }

    /// Returns a function that ends [`Self::wait_for_reset`].
    fn reset_reporter(&self) -> impl FnOnce() + use<> {
        let resets = self.links.resets.clone();
        let addr = self.addr.clone();
        // Sending fails if nobody waits.
        move || drop(resets.send(addr))
    }

    /// Closes the connections to this peer that have been idle for a while, except for one on each
    /// of the lanes in `reserve`.
    pub fn close_surplus(&self, reserve: &[Lane]) {
        let mut idle = self.links.idle.lock();
        for ((_, lane, _), pool) in idle.iter_mut().filter(|((addr, ..), _)| *addr == self.addr) {
            let connections = &mut pool.connections;
            let kept = if reserve.contains(lane) { connections.pop() } else { None };
            connections.retain(|(_, since)| since.elapsed() < SURPLUS_IDLE_MAX);
            connections.extend(kept);
        }
    }

    /// Closes the idle connections to this peer, on all lanes.
    pub fn close_idle(&self) {
        self.links.idle.lock().retain(|(addr, ..), _| *addr != self.addr);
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

    /// Returns the peer's name, or its address if the name is not known.
    pub(super) fn peer_name(&self) -> &str {
        self.name.as_ref().map_or(&self.addr, NodeName::as_str)
    }

    /// Counts a positive response, such as a granted vote. The link does not interpret responses,
    /// so the caller must report these.
    pub fn record_granted(&self, kind: RpcKind) {
        self.counts.count(kind, RpcEvent::Granted);
    }

    /// Sends `body` as JSON to `path` and reads the response, all within the
    /// [extended](Self::extended) `timeout`.
    ///
    /// # Errors
    /// See [`PeerError`]. After any error except `Refused` and `Rejected`, the message may have
    /// arrived.
    pub async fn call<Q, A>(&self, path: &str, body: &Q, timeout: Duration) -> Result<A, PeerError>
    where
        Q: Serialize + ?Sized,
        A: DeserializeOwned,
    {
        self.call_encoded(path, self.encode(body)?, timeout).await
    }

    pub(super) fn encode(&self, body: &(impl Serialize + ?Sized)) -> Result<Bytes, PeerError> {
        let json = serde_json::to_vec(body).map(Bytes::from);
        json.map_err(|error| self.malformed(format!("cannot serialize: {error}")))
    }

    pub(super) async fn call_encoded<A: DeserializeOwned>(
        &self,
        path: &str,
        json: Bytes,
        timeout: Duration,
    ) -> Result<A, PeerError> {
        let mut line = MessageLine::begin(self, path, &json);
        let rpc = async {
            let response = self.send_bytes(Method::POST, path, json).await?;
            self.read(response, &mut line).await
        };
        let result = self.counted(self.kind(path), self.with_timeout(timeout, rpc)).await;
        line.end(&result);
        result
    }

    /// Like [`Link::call`], but with a streaming body and only an idle timeout. Calls `on_progress`
    /// for each chunk sent or received, and `on_received` with each chunk of the response.
    pub async fn call_streaming<A: DeserializeOwned>(
        &self,
        path: &str,
        body: Body,
        idle_timeout: Duration,
        on_progress: impl Fn() + Send + Sync + 'static,
        on_received: impl Fn(&[u8]) + Send,
    ) -> Result<A, PeerError> {
        let (notify, mut progress) = watch::channel(());
        let notify = Arc::new(move || {
            on_progress();
            notify.send_replace(());
        });
        let notify_sent = Arc::clone(&notify);
        let sent_bytes = Arc::new(AtomicUsize::new(0));
        let mut line = MessageLine::begin_streamed(self, path, &sent_bytes);
        let body = body.map_frame(move |frame| {
            notify_sent();
            sent_bytes.fetch_add(frame.data_ref().map_or(0, Bytes::len), Ordering::Relaxed);
            frame
        });
        let rpc = async {
            let sent = self.send(Method::POST, path, body.boxed_unsync(), None).await?;
            let response = sent.map(|body| {
                body.map_frame(move |frame| {
                    notify();
                    if let Some(data) = frame.data_ref() {
                        on_received(data);
                    }
                    frame
                })
            });
            self.read(response, &mut line).await
        };
        let idle_timeout = self.extended(idle_timeout);
        let idle =
            async { while tokio::time::timeout(idle_timeout, progress.changed()).await.is_ok() {} };
        let rpc = async {
            tokio::select! {
                result = rpc => result,
                () = idle => Err(self.timeout_error(idle_timeout)),
            }
        };
        let result = self.counted(self.kind(path), rpc).await;
        line.end(&result);
        result
    }

    /// Sends a GET request and returns the response, whose body stays open until the peer stops.
    pub async fn open_watch(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<Response<Incoming>, PeerError> {
        let mut line = MessageLine::begin(self, path, b"");
        let rpc = async {
            let response = self.send_bytes(Method::GET, path, Bytes::new()).await?;
            line.respond(response.status(), b"");
            match response.status() {
                StatusCode::OK => Ok(response),
                status => Err(self.rejected(status, String::new())),
            }
        };
        let result = self.with_timeout(timeout, rpc).await;
        line.end(&result);
        result
    }

    /// Classifies a request for the traffic counters. The paths are defined in other modules.
    pub(super) fn kind(&self, path: &str) -> RpcKind {
        match (self.lane, path) {
            (Lane::Probe, _) => RpcKind::Probe,
            (Lane::Background, "/raft/append" | "/raft/follows") => RpcKind::Heartbeat,
            (Lane::Snapshot, _) => RpcKind::Snapshot,
            (_, "/raft/append" | "/raft/append-all") => RpcKind::Append,
            (_, "/raft/vote") => RpcKind::Vote,
            (_, "/raft/pre-vote") => RpcKind::Prevote,
            (_, "/raft/transfer") => RpcKind::Transfer,
            (_, "/detector/suspect") => RpcKind::SuspicionPoll,
            _ => RpcKind::Other,
        }
    }

    /// Returns false while an injected fault drops the messages from this peer.
    pub fn can_receive(&self) -> bool {
        self.lane == Lane::Admin || self.links.faults.allows(self.peer_ref(), TrafficFlow::In)
    }

    fn peer_ref(&self) -> PeerRef<'_> {
        self.name.as_ref().map_or(PeerRef::RaftAddr(&self.addr), PeerRef::Name)
    }

    async fn counted<T>(
        &self,
        kind: RpcKind,
        rpc: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        self.counts.count(kind, RpcEvent::Sent);
        let result = rpc.await;
        self.counts.count(kind, traffic_outcome(&result));
        result
    }

    /// Sends one request with the checksum of its body.
    pub(super) async fn send_bytes(
        &self,
        method: Method,
        path: &str,
        bytes: Bytes,
    ) -> Result<Response<Incoming>, PeerError> {
        let crc = crc32fast::hash(&bytes);
        let body = Full::new(bytes).map_err(|never| match never {}).boxed_unsync();
        self.send(method, path, body, Some(crc)).await
    }

    /// Sends one request. The response carries its [`PooledConnection`] as an extension, and `read`
    /// returns that connection to the pool after reading the body.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Body,
        crc: Option<u32>,
    ) -> Result<Response<Incoming>, PeerError> {
        self.apply_faults(TrafficFlow::Out).await;
        // A connection that was opened without the cluster secret must not be reused once this
        // node knows the secret.
        let is_reusable = match &self.links.trust {
            PeerAuth::Open => true,
            PeerAuth::Secret(keyring) => keyring.secret().is_some(),
        };
        let key = self.pool_key();
        let mut connection = self.acquire(&key, is_reusable).await?;
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.uri_mut() =
            path.parse().map_err(|error| self.malformed(format!("path {path}: {error}")))?;
        let headers = request.headers_mut();
        let host = http::HeaderValue::from_str(&self.addr).map_err(|e| self.unreachable(e))?;
        headers.insert(http::header::HOST, host);
        self.links.sender.write_envelope(headers, self.to);
        if let Some(crc) = crc {
            envelope::put_checksum(headers, crc);
        }
        let sent = clock::now();
        let mut response = connection.sender.send_request(request).await.map_err(|error| {
            if dial::is_reset(&error) {
                self.reset_reporter()();
            }
            self.unreachable(error)
        })?;
        self.apply_faults(TrafficFlow::In).await;
        // These handlers wait for nothing.
        if path == PROBE || path == CHECK {
            self.record_round_trip(sent);
        }
        if let Some(newest) = envelope::newest_format(response.headers()) {
            self.links.record_version(&self.addr, newest);
        }
        let connection = Arc::new(Mutex::new(Some((key, connection))));
        let pooled = PooledConnection { connection, is_reusable };
        response.extensions_mut().insert(pooled);
        Ok(response)
    }

    /// Returns an idle connection, or a new one if that is ready sooner.
    async fn acquire(&self, key: &PoolKey, is_reusable: bool) -> Result<Connection, PeerError> {
        let now = clock::now();
        let previous = self.links.idle.lock().entry(key.clone()).or_default().used_at.replace(now);
        let dial = async {
            // A recent request returns its connection sooner than a new one opens.
            let dial_time = self.links.usual_round_trip(&self.addr) * DIAL_ROUND_TRIPS;
            let may_wait = matches!(self.lane, Lane::Service | Lane::Background);
            if may_wait && previous.is_some_and(|at| now - at < dial_time) {
                tokio::time::sleep(dial_time).await;
            }
            self.dial(key.clone(), is_reusable).await
        };
        tokio::select! {
            biased;
            connection = self.links.wait_for_idle(key) => Ok(connection),
            dialled = dial => dialled,
        }
    }

    pub(super) async fn apply_faults(&self, direction: TrafficFlow) {
        if self.lane != Lane::Admin {
            self.links.faults.wait_allowed(self.peer_ref(), direction).await;
        }
    }

    /// Opens a connection in a task of its own. If the caller gives up, the connection goes to the
    /// pool, so that a request with a short timeout succeeds at its next attempt.
    async fn dial(&self, key: PoolKey, is_reusable: bool) -> Result<Connection, PeerError> {
        // A handshake needs both directions, so inbound faults apply too.
        self.apply_faults(TrafficFlow::In).await;
        let (sender, dialled) = oneshot::channel();
        let link = self.clone();
        self.rt().spawn_until_stop("dial", async move {
            // The pool would discard a connection that is not ready yet.
            if let Err(Ok(mut connection)) = sender.send(link.connect().await)
                && is_reusable
                && connection.sender.ready().await.is_ok()
            {
                link.links.put_idle(key, connection);
            }
        });
        dialled.await.unwrap_or_else(|_| Err(self.stopping_error()))
    }

    async fn connect(&self) -> Result<Connection, PeerError> {
        let LinkPool { rt, trust, .. } = &self.links;
        let timeout = match self.lane {
            Lane::Measurement => RTO_MAX,
            _ => self.extended(PEER_DIAL_TIMEOUT),
        };
        let class = match self.lane {
            Lane::Snapshot => TrafficClass::BestEffort,
            _ => TrafficClass::Signalling,
        };
        let dialled =
            dial::http(rt, &self.addr, class, timeout, trust, self.reset_reporter()).await;
        if matches!(dialled, Err(DialError::Timeout(_))) && self.lane != Lane::Measurement {
            self.measure_in_background();
        }
        dialled.map_err(|error| match error {
            DialError::Refused => PeerError::Refused { peer: self.addr.clone() },
            DialError::Untrusted(cause) => PeerError::Untrusted { peer: self.addr.clone(), cause },
            other => self.unreachable(other),
        })
    }

    async fn read<A, B>(
        &self,
        mut response: Response<B>,
        line: &mut MessageLine,
    ) -> Result<A, PeerError>
    where
        A: DeserializeOwned,
        B: hyper::body::Body<Data = Bytes, Error = hyper::Error>,
    {
        let status = response.status();
        let crc = envelope::get_checksum(response.headers());
        let pooled = response.extensions_mut().remove::<PooledConnection>();
        // A connection is not reusable if it was opened without the secret. Anybody may be at its
        // other end.
        let is_authenticated = pooled.as_ref().is_none_or(|pooled| pooled.is_reusable);
        let bytes_max = if is_authenticated { PEER_BODY_BYTES_MAX } else { JOIN_BODY_BYTES_MAX };
        let body = read_body(response.into_body(), bytes_max, &mut BudgetShare::default()).await;
        let body = body.map_err(|error| self.unreachable(format!("the response: {error}")))?;
        line.respond(status, &body);
        let connection = pooled
            .filter(|pooled| pooled.is_reusable)
            .and_then(|pooled| pooled.connection.lock().take());
        if let Some((key, mut connection)) = connection {
            // The pool would discard a connection that is not ready yet. After a rejection, it may
            // never be, because the peer need not read the whole request.
            if status == StatusCode::OK {
                let _ = connection.sender.ready().await;
            }
            self.links.put_idle(key, connection);
        }
        if status != StatusCode::OK {
            return Err(self.rejected(status, String::from_utf8_lossy(&body).into_owned()));
        }
        if crc.is_some_and(|crc| crc != crc32fast::hash(&body)) {
            return Err(self.malformed("the response checksum is wrong"));
        }
        serde_json::from_slice(&body).map_err(|error| self.malformed(error))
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

fn traffic_outcome<T>(result: &Result<T, PeerError>) -> RpcEvent {
    match result {
        Ok(_) => RpcEvent::Responded,
        Err(
            PeerError::Refused { .. }
            | PeerError::Rejected { .. }
            | PeerError::Untrusted { .. }
            | PeerError::OtherNode { .. },
        ) => RpcEvent::Rejected,
        Err(
            PeerError::Unreachable { .. }
            | PeerError::NotAsked { .. }
            | PeerError::Timeout { .. }
            | PeerError::Malformed { .. },
        ) => RpcEvent::Lost,
    }
}

/// The connection of a response, and whether it may be used again.
#[derive(Clone)]
struct PooledConnection {
    connection: Arc<Mutex<Option<(PoolKey, Connection)>>>,
    is_reusable: bool,
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use super::*;
    use crate::peer::routes::{Access, Routes};
    use crate::peer::testing;

    #[tokio::test]
    async fn response_announces_the_newest_format_of_the_peer() {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let mut routes = Routes::default();
        routes.json("/double", Access::Joiners, |_, n: u64| async move { Ok(2 * n) });
        let (addr, _stop) =
            testing::serve(&rt, routes, LocalPeer::new("n2".parse().unwrap())).await;
        let links = LinkPool::new(rt, LocalPeer::new("n1".parse().unwrap()), FaultGate::default());
        assert!(links.peer_version(&addr).is_none());
        let link = links.to(addr.clone(), Lane::Service);
        assert_eq!(link.call::<_, u64>("/double", &4, Duration::from_secs(60)).await.unwrap(), 8);
        assert_eq!(links.peer_version(&addr).unwrap().newest, stegcluster_api::ident::FORMAT);
    }

    #[tokio::test]
    async fn only_a_lane_in_reserve_keeps_an_idle_connection() {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let mut routes = Routes::default();
        let both = Arc::new(tokio::sync::Barrier::new(2));
        routes.json("/meet", Access::Joiners, |_, (): ()| async move {
            both.wait().await;
            Ok(())
        });
        let (addr, _stop) =
            testing::serve(&rt, routes, LocalPeer::new("n2".parse().unwrap())).await;
        let links = LinkPool::new(rt, LocalPeer::new("n1".parse().unwrap()), FaultGate::default());
        let lanes = [Lane::Raft, Lane::Service].map(|lane| links.to(addr.clone(), lane));
        for link in &lanes {
            let meet = || link.call::<_, ()>("/meet", &(), Duration::from_secs(60));
            tokio::try_join!(meet(), meet()).unwrap();
        }
        let idle_counts =
            || lanes.each_ref().map(|link| links.idle.lock()[&link.pool_key()].connections.len());
        assert_eq!(idle_counts(), [2, 2]);
        tokio::time::pause();
        tokio::time::advance(SURPLUS_IDLE_MAX).await;
        lanes[0].close_surplus(&[Lane::Raft]);
        assert_eq!(idle_counts(), [1, 0]);
    }
}
