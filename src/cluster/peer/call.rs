//! Sends one request to a peer, and reads its response. Begin with [`Link::call`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_api::limits::{JOIN_BODY_BYTES_MAX, PEER_BODY_BYTES_MAX, PEER_DIAL_TIMEOUT};
use stegcluster_api::traffic::RpcKind;
use stegcluster_platform::auth::PeerAuth;
use stegcluster_platform::clock;
use stegcluster_platform::net::TrafficClass;
use stegcluster_platform::net::dial::{self, Body, Connection, DialError};
use stegcluster_platform::net::faults::TrafficFlow;
use tokio::sync::{oneshot, watch};

use super::body::{BudgetShare, read_body};
use super::envelope;
use super::link::Link;
use super::message_log::MessageLine;
use super::pool::{Lane, PoolKey};
use super::round_trip::RTO_MAX;
use super::{CHECK, PROBE, PeerError};
use crate::observe::traffic::RpcEvent;

/// A new connection takes one round trip for TCP, and one for the handshake.
const DIAL_ROUND_TRIPS: u32 = 2;

impl Link {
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
        let mut line = MessageLine::begin(self.log(), path, &json);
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
        let mut line = MessageLine::begin_streamed(self.log(), path, &sent_bytes);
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
        let mut line = MessageLine::begin(self.log(), path, b"");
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
        let is_reusable = match self.links.trust() {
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
        self.links.sender().write_envelope(headers, self.to);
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
        let connection = Arc::new(Mutex::new(Some((key, connection))));
        let pooled = PooledConnection { connection, is_reusable };
        response.extensions_mut().insert(pooled);
        Ok(response)
    }

    /// Returns an idle connection, or a new one if that is ready sooner.
    async fn acquire(&self, key: &PoolKey, is_reusable: bool) -> Result<Connection, PeerError> {
        let now = clock::now();
        let previous = self.links.idle.begin_request(key, now);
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
            connection = self.links.idle.wait_for(key) => Ok(connection),
            dialled = dial => dialled,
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
                link.links.idle.put(key, connection);
            }
        });
        dialled.await.unwrap_or_else(|_| Err(self.stopping_error()))
    }

    async fn connect(&self) -> Result<Connection, PeerError> {
        let (rt, trust) = (self.rt(), self.links.trust());
        let timeout = match self.lane {
            Lane::Measurement => RTO_MAX,
            _ => self.extended(PEER_DIAL_TIMEOUT),
        };
        let class = match self.lane {
            Lane::Snapshot | Lane::Bulk => TrafficClass::BestEffort,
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
            self.links.idle.put(key, connection);
        }
        if status != StatusCode::OK {
            return Err(self.rejected(status, String::from_utf8_lossy(&body).into_owned()));
        }
        if crc.is_some_and(|crc| crc != crc32fast::hash(&body)) {
            return Err(self.malformed("the response checksum is wrong"));
        }
        serde_json::from_slice(&body).map_err(|error| self.malformed(error))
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
