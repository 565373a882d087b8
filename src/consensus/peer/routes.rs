//! Receives messages from other nodes: checks the envelope, reads a body of limited size, and calls
//! the handler for the path. Other modules provide the handlers, and `node` registers them. Begin
//! with [`Routes::json`].

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures_util::{Stream, stream};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Interval;

use super::envelope::{self, Envelope, Sender};
use crate::host::net::dial::{self, Body};
use crate::host::net::faults::{Gate, Peer, Way};
use crate::host::net::rejections::Refusals;
use crate::host::net::serve::Caller;
use crate::limits::{NEWCOMER_BODY_BYTES_MAX, PEER_BODY_BYTES_MAX, PEER_BODY_READ_MAX};

/// An answer to a peer.
pub type PeerResponse = Response<Body>;
type Answer = Pin<Box<dyn Future<Output = PeerResponse> + Send>>;
type Handler = Arc<dyn Fn(Envelope, Incoming) -> Answer + Send + Sync>;

/// A handler's refusal. `reason` is a sentence for the sender's log.
#[derive(Debug, Clone)]
pub struct Refusal {
    pub status: StatusCode,
    pub reason: String,
}

impl Refusal {
    /// Refuses a request that this node cannot serve now. A retry or another node may succeed.
    pub fn unavailable(reason: impl Into<String>) -> Self {
        Self { status: StatusCode::SERVICE_UNAVAILABLE, reason: reason.into() }
    }

    /// Refuses a sender that may not ask for this.
    pub fn forbidden(reason: impl Into<String>) -> Self {
        Self { status: StatusCode::FORBIDDEN, reason: reason.into() }
    }

    pub fn bad_request(reason: impl Into<String>) -> Self {
        Self { status: StatusCode::BAD_REQUEST, reason: reason.into() }
    }
}

/// Which senders may use a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admit {
    /// Members of the same cluster only.
    Members,
    /// Also nodes without a cluster.
    Newcomers,
    /// Also nodes that do not know the secret of this node's cluster. They may only ask who this
    /// node is, and ask to join.
    Strangers,
}

struct Route {
    admit: Admit,
    /// True if injected network faults do not apply, as for [`super::link::Lane::Order`].
    past_gate: bool,
    handler: Handler,
}

/// Paths and their handlers.
#[derive(Default)]
pub struct Routes {
    routes: BTreeMap<&'static str, Route>,
    refusals: Refusals,
}

impl Routes {
    /// Adds a handler that takes and returns JSON.
    pub fn json<Q, A, F, Fut>(&mut self, path: &'static str, admit: Admit, handle: F)
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + 'static,
        F: Fn(Envelope, Q) -> Fut + Clone + Send + Sync + 'static,
        Fut: Future<Output = Result<A, Refusal>> + Send + 'static,
    {
        self.raw(path, admit, move |envelope, body| {
            let handle = handle.clone();
            // A sender without a cluster may be anybody, so accept only small messages from it.
            let bytes_max = match (admit, envelope.cluster) {
                (Admit::Members, Some(_)) => PEER_BODY_BYTES_MAX,
                (Admit::Newcomers | Admit::Strangers, _) | (_, None) => NEWCOMER_BODY_BYTES_MAX,
            };
            async move {
                let reading = Limited::new(body, bytes_max).collect();
                let bytes = tokio::time::timeout(PEER_BODY_READ_MAX, reading)
                    .await
                    .map_err(|_| Refusal::bad_request("body: it did not arrive in time"))?
                    .map_err(|error| Refusal::bad_request(format!("body: {error}")))?
                    .to_bytes();
                if !envelope.fits(&bytes) {
                    return Err(Refusal::bad_request("message: its checksum is wrong or missing"));
                }
                let message = serde_json::from_slice(&bytes)
                    .map_err(|error| Refusal::bad_request(format!("message: {error}")))?;
                let answer = handle(envelope, message).await?;
                json_response(&answer)
            }
        });
    }

    /// Adds a handler that reads the body and makes the response itself.
    pub fn raw<F, Fut>(&mut self, path: &'static str, admit: Admit, handle: F)
    where
        F: Fn(Envelope, Incoming) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<PeerResponse, Refusal>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |envelope, body| {
            let answer = handle(envelope, body);
            Box::pin(async move { answer.await.unwrap_or_else(refuse) })
        });
        self.routes.insert(path, Route { admit, past_gate: false, handler });
    }

    /// Exempts the route at `path` from injected network faults.
    pub fn let_past_gate(&mut self, path: &'static str) {
        if let Some(route) = self.routes.get_mut(path) {
            route.past_gate = true;
        }
    }

    /// Returns a function that makes the service for each connection.
    /// [`crate::host::net::serve::serve`] calls it.
    pub fn service_for(self, sender: Sender, gate: Gate) -> impl Fn(Caller) -> PeerService {
        let routes = Arc::new(self);
        move |caller| PeerService {
            routes: Arc::clone(&routes),
            sender: sender.clone(),
            gate: gate.clone(),
            caller,
        }
    }

    async fn dispatch(
        &self,
        sender: &Sender,
        gate: &Gate,
        caller: &Caller,
        request: Request<Incoming>,
    ) -> PeerResponse {
        let (parts, body) = request.into_parts();
        let Some(route) = self.routes.get(parts.uri.path()) else {
            let reason = "this is a Raft port, for peers only; clients use the client port";
            return refuse(Refusal { status: StatusCode::NOT_FOUND, reason: reason.into() });
        };
        let envelope = match sender.open(&parts.headers, &caller.proven) {
            Ok(mut envelope) => {
                envelope.stranger = caller.stranger.then(|| caller.addr.ip().to_canonical());
                envelope
            }
            Err(error) => {
                self.refusals.tell(caller.addr, &error);
                return refuse(Refusal::forbidden(error.to_string()));
            }
        };
        let strange = envelope.stranger.is_some() && sender.cluster().is_some();
        if strange && route.admit != Admit::Strangers {
            let reason = format!(
                "{} belongs to a cluster, and {} does not know its secret",
                sender.name(),
                envelope.from
            );
            return refuse(Refusal::forbidden(reason));
        }
        let from = envelope.from.clone();
        // An injected fault makes this message wait silently, like an unplugged cable. The peer's
        // own deadline ends its wait.
        if !route.past_gate {
            gate.passes(Peer::Name(&from), Way::In).await;
        }
        let members = envelope.cluster.is_some() && sender.cluster().is_some();
        if route.admit == Admit::Members && !members {
            let reason =
                format!("{} and {} are not in one cluster yet", envelope.from, sender.name());
            return refuse(Refusal::unavailable(reason));
        }
        let answer = (route.handler)(envelope, body).await;
        if !route.past_gate {
            gate.passes(Peer::Name(&from), Way::Out).await;
        }
        answer
    }
}

/// Answers the messages of one connection.
#[derive(Clone)]
pub struct PeerService {
    routes: Arc<Routes>,
    sender: Sender,
    gate: Gate,
    caller: Caller,
}

impl hyper::service::Service<Request<Incoming>> for PeerService {
    type Response = PeerResponse;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<PeerResponse, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let Self { routes, sender, gate, caller } = self.clone();
        Box::pin(async move {
            let mut response = routes.dispatch(&sender, &gate, &caller, request).await;
            sender.announce(response.headers_mut());
            Ok(response)
        })
    }
}

pub(crate) fn json_response<A: Serialize>(answer: &A) -> Result<PeerResponse, Refusal> {
    let json = serde_json::to_vec(answer).map_err(|error| Refusal {
        status: StatusCode::INTERNAL_SERVER_ERROR,
        reason: format!("our own answer: {error}"),
    })?;
    let crc = crc32fast::hash(&json);
    let mut response = respond(StatusCode::OK, json);
    envelope::put_checksum(response.headers_mut(), crc);
    Ok(response)
}

fn refuse(refusal: Refusal) -> PeerResponse {
    respond(refusal.status, refusal.reason)
}

fn respond(status: StatusCode, body: impl Into<Bytes>) -> PeerResponse {
    let mut response =
        Response::new(Full::new(body.into()).map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response
}

/// Returns a response that stays open until `until` ends, so that the other side learns at once
/// when this process or node stops. The body gets one byte for each of `pulses`, except while
/// `lets` returns false.
pub fn held_open(
    until: impl Future<Output = ()> + Send + 'static,
    mut pulses: Interval,
    lets: impl Fn() -> bool + Send + 'static,
) -> PeerResponse {
    let mut until = Box::pin(until);
    streamed(stream::poll_fn(move |context| {
        if until.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        while pulses.poll_tick(context).is_ready() {
            if lets() {
                return Poll::Ready(Some(Ok(Bytes::from_static(b"."))));
            }
        }
        Poll::Pending
    }))
}

/// Returns a response that streams `chunks` until they end.
pub fn streamed(chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> PeerResponse {
    Response::new(dial::streamed(chunks))
}
