//! Sends messages to other nodes. Begin with [`Links::to`] and [`Link::call`].
//!
//! Each peer has several *lanes* with separate connections, so that a large batch of entries or a
//! snapshot never delays a heartbeat or a vote.

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::PeerError;
use super::addresses::Addresses;
use super::envelope::{self, Sender};
use crate::auth::{PeerTrust, SecretText, tls_errors};
use crate::clock::{self, Instant};
use crate::host::net::dial::{self, Body, Connection, DialError};
use crate::host::net::faults::{Gate, Peer, Way};
use crate::host::rt::RaftRt;
use crate::ident::{NodeName, RaftId};
use crate::limits::{PEER_BODY_BYTES_MAX, PEER_DIAL_MAX, PEER_IDLE_MAX};
use crate::observe::traffic::{Kind, Outcome, PeerCounts, Traffic};

/// The purpose of a connection. Messages on the same lane may delay each other, but messages on
/// different lanes never do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Entries,
    Heartbeat,
    Vote,
    Snapshot,
    /// Forwarded records and reads, formation, status.
    Service,
    Probe,
    Watch,
    /// The periodic check between any two members.
    Check,
    /// An operator's command to another node. Injected network faults do not stop it, because it
    /// may be the command that ends them.
    Order,
}

/// Idle connections, by address and lane.
type Idle = BTreeMap<(String, Lane), Vec<Connection>>;

/// The connections to all peers, shared by everything that sends messages to them. Cheap to clone.
#[derive(Clone)]
pub struct Links {
    rt: RaftRt,
    sender: Sender,
    gate: Gate,
    trust: PeerTrust,
    /// The node expected at each address, as far as it is known.
    names: Arc<RwLock<BTreeMap<String, NodeName>>>,
    addresses: Addresses,
    idle: Arc<Mutex<Idle>>,
    traffic: Traffic,
    heard: Arc<Mutex<BTreeMap<String, Heard>>>,
}

/// What this node learned from a peer's last answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heard {
    /// The newest wire format that the peer reads.
    pub newest: u32,
    /// When the answer arrived.
    pub at: Instant,
}

impl Links {
    pub fn new(rt: RaftRt, sender: Sender, gate: Gate) -> Self {
        let (trust, names, idle) = (PeerTrust::Open, Arc::default(), Arc::default());
        Self {
            rt,
            sender,
            gate,
            trust,
            names,
            addresses: Addresses::default(),
            idle,
            heard: Arc::default(),
            traffic: Traffic::default(),
        }
    }

    /// Returns the same links, but peers must prove their identity as `trust` demands.
    pub fn trusting(self, trust: PeerTrust) -> Self {
        Self { trust, ..self }
    }

    pub fn trust(&self) -> &PeerTrust {
        &self.trust
    }

    /// Uses the cluster's `secret` from now on, unless an operator has given this node one.
    pub fn learn(&self, secret: &SecretText) {
        if let PeerTrust::Secret(keyring) = &self.trust {
            keyring.learn(secret);
        }
    }

    /// Returns true if the nodes of this cluster create their secret themselves.
    pub fn makes_secret(&self) -> bool {
        matches!(&self.trust, PeerTrust::Secret(keyring) if !keyring.is_given())
    }

    /// From now on, accepts only node `name` at `addr`. This has an effect only if nodes have
    /// certificates.
    pub fn expect(&self, addr: &str, name: &NodeName) {
        let mut names = self.names.write().unwrap_or_else(PoisonError::into_inner);
        if names.get(addr) != Some(name) {
            names.insert(addr.to_owned(), name.clone());
        }
    }

    fn expected(&self, addr: &str) -> Option<NodeName> {
        let names = self.names.read().unwrap_or_else(PoisonError::into_inner);
        self.addresses.owner(addr).or_else(|| names.get(addr).cloned())
    }

    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Returns what the last answer of the peer at `addr` showed, or `None` if there was none.
    pub fn heard(&self, addr: &str) -> Option<Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner).get(addr).copied()
    }

    fn hear(&self, addr: &str, newest: u32) {
        let heard = Heard { newest, at: clock::now() };
        let mut all = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        match all.get_mut(addr) {
            Some(known) => *known = heard,
            None => drop(all.insert(addr.to_owned(), heard)),
        }
    }

    pub fn sender(&self) -> &Sender {
        &self.sender
    }

    pub fn rt(&self) -> &RaftRt {
        &self.rt
    }

    pub fn gate(&self) -> &Gate {
        &self.gate
    }

    /// Returns the counters of all messages to peers.
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Returns a link to the peer at `addr`. It connects only when something is sent.
    pub fn to(&self, addr: impl Into<String>, lane: Lane) -> Link {
        let addr = addr.into();
        let counts = self.traffic.peer(&addr);
        Link { links: self.clone(), addr, lane, to: None, expected: None, counts }
    }

    /// Returns a link to one member: at the address that it announced, else at `addr`. If another
    /// member now has that address, it refuses the messages.
    pub fn to_member(&self, member: RaftId, addr: impl Into<String>, lane: Lane) -> Link {
        let addr = self.addresses.of(member).map_or_else(|| addr.into(), |now| now.raft_addr);
        Link { to: Some(member), ..self.to(addr, lane) }
    }

    fn take_idle(&self, key: &(String, Lane)) -> Option<Connection> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let connections = idle.get_mut(key)?;
        std::iter::from_fn(|| connections.pop()).find(|connection| connection.is_ready_for(&key.0))
    }

    fn put_idle(&self, key: (String, Lane), connection: Connection) {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let connections = idle.entry(key).or_default();
        connections.retain(|connection| !connection.sender.is_closed());
        if connections.len() < PEER_IDLE_MAX {
            connections.push(connection);
        }
    }
}

/// Sends messages to one peer on one lane. Cheap to clone.
#[derive(Clone)]
pub struct Link {
    links: Links,
    addr: String,
    lane: Lane,
    to: Option<RaftId>,
    /// Overrides the node that [`Links`] expects at `addr`.
    expected: Option<NodeName>,
    counts: PeerCounts,
}

impl Link {
    /// Returns a link that looks for the same member, called `name`, at `addr`.
    pub fn redirected(&self, addr: &str, name: &NodeName) -> Self {
        Self { to: self.to, expected: Some(name.clone()), ..self.links.to(addr, self.lane) }
    }

    /// Returns TCP's maximum segment size on this link, if it has an idle connection.
    pub fn segment_bytes(&self) -> Option<u32> {
        let idle = self.links.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.get(&(self.addr.clone(), self.lane))?.last()?.segment_bytes
    }

    /// Returns this link with the member's latest address.
    pub fn current(&self) -> Self {
        match self.to {
            Some(member) => self.links.to_member(member, &self.addr, self.lane),
            None => self.clone(),
        }
    }

    pub fn rt(&self) -> &RaftRt {
        &self.links.rt
    }

    pub fn addr(&self) -> &str {
        &self.addr
    }

    /// Counts an answer that says yes, for example a granted vote. Only the caller can interpret
    /// answers, so it must call this.
    pub fn granted(&self, kind: Kind) {
        self.counts.granted(kind);
    }

    /// Sends `message` to `path` and reads the answer, all within `within`.
    ///
    /// # Errors
    /// See [`PeerError`]. After any error except `Refused` and `Rejected`, the message may have
    /// arrived.
    pub async fn call<Q, A>(
        &self,
        path: &str,
        message: &Q,
        within: Duration,
    ) -> Result<A, PeerError>
    where
        Q: Serialize + ?Sized,
        A: DeserializeOwned,
    {
        let json = serde_json::to_vec(message)
            .map_err(|error| self.unreadable(format!("our own message: {error}")))?;
        let json = Bytes::from(json);
        let exchange = async {
            let response = self.send_whole(Method::POST, path, json).await?;
            self.read(response).await
        };
        self.counted(kind_of(self.lane, path), self.within(within, exchange)).await
    }

    /// Like [`Link::call`], but with a streaming body and no limit for the whole call. Fails if
    /// nothing is sent or received for `idle_max`. Calls `moved` for each piece that is sent or
    /// received.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn call_streaming<A: DeserializeOwned>(
        &self,
        path: &str,
        body: Body,
        idle_max: Duration,
        moved: impl Fn() + Send + Sync + 'static,
    ) -> Result<A, PeerError> {
        let (note, mut noted) = watch::channel(());
        let note = Arc::new(move || {
            moved();
            note.send_replace(());
        });
        let noting = Arc::clone(&note);
        let body = body.map_frame(move |frame| {
            noting();
            frame
        });
        let exchange = async {
            let sent = self.send(Method::POST, path, body.boxed_unsync(), None).await?;
            let answer = sent.response.map(|body| {
                body.map_frame(move |frame| {
                    note();
                    frame
                })
            });
            self.read(answer).await
        };
        let idle = async { while tokio::time::timeout(idle_max, noted.changed()).await.is_ok() {} };
        self.counted(kind_of(self.lane, path), async {
            tokio::select! {
                answer = exchange => answer,
                () = idle => Err(self.timeout(idle_max)),
            }
        })
        .await
    }

    /// Opens a response whose body the peer keeps open for as long as it runs.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn hold(&self, path: &str, within: Duration) -> Result<Incoming, PeerError> {
        self.within(within, async {
            let response = self.send_whole(Method::GET, path, Bytes::new()).await?;
            match response.status() {
                StatusCode::OK => Ok(response.into_body()),
                status => Err(self.rejected(status, String::new())),
            }
        })
        .await
    }

    pub(super) fn counts(&self) -> &PeerCounts {
        &self.counts
    }

    /// Returns the kind that the traffic counters use for messages to `path`.
    pub(super) fn kind(&self, path: &str) -> Kind {
        kind_of(self.lane, path)
    }

    /// Returns false while an injected fault drops the messages from this peer.
    pub fn hears(&self) -> bool {
        self.lane == Lane::Order || self.links.gate.lets(Peer::RaftAddr(&self.addr), Way::In)
    }

    async fn counted<T>(
        &self,
        kind: Kind,
        exchange: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        self.counts.sent(kind);
        let answer = exchange.await;
        self.counts.ended(kind, outcome_of(&answer));
        answer
    }

    pub(super) async fn within<T>(
        &self,
        within: Duration,
        exchange: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        tokio::time::timeout(within, exchange).await.map_err(|_| self.timeout(within))?
    }

    /// Sends one request. If the peer refuses the wire format because its version has changed,
    /// sends the request again in the right format. This is safe, because the peer did not process
    /// the first one.
    async fn send_whole(
        &self,
        method: Method,
        path: &str,
        bytes: Bytes,
    ) -> Result<Response<Incoming>, PeerError> {
        let crc = crc32fast::hash(&bytes);
        let body = || Full::new(bytes.clone()).map_err(|never| match never {}).boxed_unsync();
        let sent = self.send(method.clone(), path, body(), Some(crc)).await?;
        if sent.misjudged && sent.response.status() == StatusCode::FORBIDDEN {
            return Ok(self.send(method, path, body(), Some(crc)).await?.response);
        }
        Ok(sent.response)
    }

    /// Sends one request. The response carries its connection in the extension [`Reusable`]. Once
    /// `read` has the whole answer, it puts the connection back among the idle ones.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Body,
        crc: Option<u32>,
    ) -> Result<Sent, PeerError> {
        self.pass_gate(Way::Out).await;
        // A connection that was opened without the cluster's secret must not be reused once this
        // node knows the secret.
        let reusable = match &self.links.trust {
            PeerTrust::Open | PeerTrust::Tls(_) => true,
            PeerTrust::Secret(keyring) => keyring.to_speak().1,
        };
        let mut connection = match self.links.take_idle(&(self.addr.clone(), self.lane)) {
            Some(connection) => connection,
            None => self.dial().await?,
        };
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.uri_mut() =
            path.parse().map_err(|error| self.unreadable(format!("path {path}: {error}")))?;
        let headers = request.headers_mut();
        let host = http::HeaderValue::from_str(&self.addr).map_err(|e| self.unreachable(e))?;
        headers.insert(http::header::HOST, host);
        let newest = self.links.heard(&self.addr).map(|heard| heard.newest);
        let wire = self.links.sender.format_for(newest);
        self.links.sender.seal(headers, self.to, wire);
        if let Some(crc) = crc {
            envelope::put_checksum(headers, crc);
        }
        let mut response =
            connection.sender.send_request(request).await.map_err(|error| self.broken(&error))?;
        self.pass_gate(Way::In).await;
        let newest = envelope::newest_of(response.headers());
        self.links.hear(&self.addr, newest);
        let misjudged = self.links.sender.format_for(Some(newest)) != wire;
        response
            .extensions_mut()
            .insert(Reusable(Arc::new(Mutex::new(Some(connection))), reusable));
        Ok(Sent { response, misjudged })
    }

    pub(super) async fn pass_gate(&self, way: Way) {
        if self.lane != Lane::Order {
            self.links.gate.passes(Peer::RaftAddr(&self.addr), way).await;
        }
    }

    async fn dial(&self) -> Result<Connection, PeerError> {
        // Connecting needs an answer from the peer, so incoming messages must pass too.
        self.pass_gate(Way::In).await;
        let Links { rt, trust, .. } = &self.links;
        let expected = self.expected.clone().or_else(|| self.links.expected(&self.addr));
        let dialled = dial::http(rt, &self.addr, PEER_DIAL_MAX, trust, expected.as_ref()).await;
        dialled.map_err(|error| match error {
            DialError::Refused => PeerError::Refused { peer: self.addr.clone() },
            DialError::Untrusted(cause) => PeerError::Untrusted { peer: self.addr.clone(), cause },
            other => self.unreachable(other),
        })
    }

    async fn read<A, B>(&self, mut response: Response<B>) -> Result<A, PeerError>
    where
        A: DeserializeOwned,
        B: hyper::body::Body<Data = Bytes, Error = hyper::Error>,
    {
        let status = response.status();
        let crc = envelope::checksum_of(response.headers());
        let reusable = response.extensions_mut().remove::<Reusable>();
        let body = Limited::new(response.into_body(), PEER_BODY_BYTES_MAX)
            .collect()
            .await
            .map_err(|error| self.unreachable(error))?
            .to_bytes();
        let connection = reusable
            .filter(|reusable| reusable.1)
            .and_then(|reusable| reusable.0.lock().unwrap_or_else(PoisonError::into_inner).take());
        if let Some(connection) = connection {
            self.links.put_idle((self.addr.clone(), self.lane), connection);
        }
        if status != StatusCode::OK {
            return Err(self.rejected(status, String::from_utf8_lossy(&body).into_owned()));
        }
        if crc.is_some_and(|crc| crc != crc32fast::hash(&body)) {
            return Err(self.unreadable("the checksum of the answer is wrong"));
        }
        serde_json::from_slice(&body).map_err(|error| self.unreadable(error))
    }

    pub fn timeout(&self, after: Duration) -> PeerError {
        PeerError::Timeout { peer: self.addr.clone(), ms: after.as_millis() }
    }

    pub(super) fn rejected(&self, status: StatusCode, reason: String) -> PeerError {
        PeerError::Rejected { peer: self.addr.clone(), status: status.as_u16(), reason }
    }

    /// Returns the error for a connection that ended during a message. With TLS 1.3, a client
    /// learns only at that point that the server refused its certificate (RFC 8446 section
    /// 4.4.2.4).
    fn broken(&self, error: &(dyn StdError + 'static)) -> PeerError {
        match tls_errors::of(error) {
            Some(cause) => PeerError::Untrusted { peer: self.addr.clone(), cause },
            None => self.unreachable(error),
        }
    }

    pub fn unreachable(&self, cause: impl std::fmt::Display) -> PeerError {
        PeerError::Unreachable { peer: self.addr.clone(), cause: cause.to_string() }
    }

    pub fn unreadable(&self, cause: impl std::fmt::Display) -> PeerError {
        PeerError::Unreadable { peer: self.addr.clone(), cause: cause.to_string() }
    }
}

/// Returns the kind that the traffic counters use for a message. Paths are defined by other
/// modules; only those that people want to see separately are listed here.
fn kind_of(lane: Lane, path: &str) -> Kind {
    match (lane, path) {
        (Lane::Probe, _) => Kind::Probe,
        (_, "/detector/probe") => Kind::Other,
        (Lane::Heartbeat, _) => Kind::Heartbeat,
        (Lane::Snapshot, _) => Kind::Snapshot,
        (_, "/raft/append" | "/raft/append-all") => Kind::Append,
        (_, "/raft/vote") => Kind::Vote,
        (_, "/raft/pre-vote") => Kind::Prevote,
        (_, "/raft/transfer") => Kind::Transfer,
        (_, "/detector/suspect") => Kind::Preround,
        _ => Kind::Other,
    }
}

fn outcome_of<T>(answer: &Result<T, PeerError>) -> Outcome {
    match answer {
        Ok(_) => Outcome::Answered,
        Err(
            PeerError::Refused { .. } | PeerError::Rejected { .. } | PeerError::Untrusted { .. },
        ) => Outcome::Refused,
        Err(
            PeerError::Unreachable { .. }
            | PeerError::Timeout { .. }
            | PeerError::Unreadable { .. },
        ) => Outcome::Lost,
    }
}

/// An answer whose body has not been read yet.
pub(super) struct Sent {
    pub response: Response<Incoming>,
    /// The peer's answer shows that the request should have used another wire format.
    misjudged: bool,
}

/// The connection of a response, and whether it may be used again.
#[derive(Clone)]
struct Reusable(Arc<Mutex<Option<Connection>>>, bool);

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use http::HeaderMap;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::consensus::peer::routes::{Admit, Routes};
    use crate::consensus::peer::testing;

    const OLDEST: u32 = crate::ident::FORMAT_OLDEST;
    /// The format of the next version.
    const NEWEST: u32 = crate::ident::FORMAT + 1;

    /// Starts a peer that reads wire formats from `oldest` to `newest`, until the token is
    /// cancelled.
    async fn peer(rt: &RaftRt, newest: u32, oldest: u32) -> (String, CancellationToken) {
        let mut routes = Routes::default();
        routes.json("/double", Admit::Newcomers, |_, n: u64| async move { Ok(2 * n) });
        let sender = Sender::speaking("n2".parse().unwrap(), newest);
        sender.require(oldest);
        testing::serve(rt, routes, sender).await
    }

    #[tokio::test]
    async fn neighbouring_versions_speak_what_both_can() {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        for (mine, theirs, required, works) in [
            (NEWEST, NEWEST, OLDEST, true),
            (NEWEST, OLDEST, OLDEST, true),
            (OLDEST, NEWEST, OLDEST, true),
            // The peer's cluster already requires the new format. A new node adapts, but an old one
            // is refused.
            (NEWEST, NEWEST, NEWEST, true),
            (OLDEST, NEWEST, NEWEST, false),
        ] {
            let (addr, _stop) = peer(&rt, theirs, required).await;
            let sender = Sender::speaking("n1".parse().unwrap(), mine);
            let links = Links::new(rt.clone(), sender, Gate::default());
            let link = links.to(addr.clone(), Lane::Service);
            for number in 0..3_u64 {
                let answer = link.call::<_, u64>("/double", &number, PEER_DIAL_MAX).await;
                assert_eq!(answer.is_ok(), works, "{mine} to {theirs}: {answer:?}");
                match answer {
                    Ok(answer) => assert_eq!(answer, 2 * number),
                    Err(error) => {
                        let text = error.to_string();
                        assert!(text.contains("n1 writes wire format 1, and"), "{text}");
                    }
                }
            }
            assert_eq!(links.heard(&addr).unwrap().newest, theirs);
        }
    }

    #[tokio::test]
    async fn a_peer_that_went_back_is_written_to_as_before_at_once() {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let links = Links::new(
            rt.clone(),
            Sender::speaking("n1".parse().unwrap(), NEWEST),
            Gate::default(),
        );
        let (addr, _stop) = peer(&rt, OLDEST, OLDEST).await;
        // The peer announced this before it was downgraded.
        links.hear(&addr, NEWEST);
        let link = links.to(addr.clone(), Lane::Service);
        assert_eq!(link.call::<_, u64>("/double", &4, PEER_DIAL_MAX).await.unwrap(), 8);
        assert_eq!(links.heard(&addr).unwrap().newest, OLDEST);
        assert_eq!(envelope::newest_of(&HeaderMap::new()), OLDEST);
    }
}
