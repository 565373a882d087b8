//! Receives messages from other nodes: checks the envelope, reads a body of limited size, and calls
//! the handler for the path. Other modules provide the handlers, and `replica` registers them.
//! Begin with [`Routes::json`].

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
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_api::limits::{
    JOIN_BODY_BYTES_MAX, MEMBER_BODIES_BYTES_MAX, NON_MEMBER_BODIES_BYTES_MAX, PEER_BODY_BYTES_MAX,
    PEER_BODY_TIMEOUT, UNAUTHENTICATED_READ_TIMEOUT,
};
use stegcluster_platform::net::callers::Callers;
use stegcluster_platform::net::dial::{self, Body};
use stegcluster_platform::net::faults::{FaultGate, PeerRef, TrafficFlow};
use stegcluster_platform::net::rejections::RejectionLog;
use stegcluster_platform::net::serve::ConnInfo;
use tokio::time::Interval;

use super::body::{BodyBudget, BodyError, BudgetShare, read_body};
use super::envelope::{self, Envelope, EnvelopeError, LocalPeer};

/// A response to a peer.
pub type PeerResponse = Response<Body>;
type ResponseFuture = Pin<Box<dyn Future<Output = PeerResponse> + Send>>;
type Handler = Arc<dyn Fn(Envelope, RequestBody) -> ResponseFuture + Send + Sync>;

/// The unread body of a request.
pub struct RequestBody {
    /// The bytes as they arrive. Nothing has checked their size or checksum yet.
    pub incoming: Incoming,
    /// The handler must count what it buffers against this.
    pub share: BudgetShare,
}

impl RequestBody {
    /// Reads and parses a message for a route with this `access`. The returned share stands for the
    /// message's memory, so keep it as long as the message.
    pub async fn json<Q: DeserializeOwned>(
        self,
        access: Access,
        envelope: &Envelope,
    ) -> Result<(Q, BudgetShare), Rejection> {
        let Self { incoming, mut share } = self;
        // A sender without a cluster is not trusted, so limit it to small messages.
        let bytes_max = match (access, envelope.cluster) {
            (Access::Members, Some(_)) => PEER_BODY_BYTES_MAX,
            (Access::Joiners | Access::Anyone, _) | (_, None) => JOIN_BODY_BYTES_MAX,
        };
        let timeout = match envelope.is_unauthenticated() {
            true => UNAUTHENTICATED_READ_TIMEOUT,
            false => PEER_BODY_TIMEOUT,
        };
        let bytes = tokio::time::timeout(timeout, read_body(incoming, bytes_max, &mut share))
            .await
            .map_err(|_| Rejection::bad_request("body: read timed out"))?
            .map_err(|error| match error {
                BodyError::Budget(_) => Rejection::unavailable(error),
                BodyError::TooLong { .. } | BodyError::Disconnected(_) => {
                    Rejection::bad_request(format!("body: {error}"))
                }
            })?;
        if !envelope.checksum_matches(&bytes) {
            return Err(Rejection::bad_request("message: wrong or missing checksum"));
        }
        let message = serde_json::from_slice(&bytes)
            .map_err(|error| Rejection::bad_request(format!("message: {error}")))?;
        Ok((message, share))
    }
}

/// A handler's error response.
#[derive(Debug, Clone)]
pub struct Rejection {
    /// The error status that the sender gets.
    pub status: StatusCode,
    /// The body of the response, which is meant for the sender's log.
    pub reason: String,
}

impl Rejection {
    /// Returns a 503 rejection. A retry or another node may succeed.
    pub fn unavailable(reason: impl ToString) -> Self {
        Self { status: StatusCode::SERVICE_UNAVAILABLE, reason: reason.to_string() }
    }

    /// Returns a 403 rejection: the sender is not authorized.
    pub fn forbidden(reason: impl ToString) -> Self {
        Self { status: StatusCode::FORBIDDEN, reason: reason.to_string() }
    }

    /// Returns a 400 rejection: the request is malformed.
    pub fn bad_request(reason: impl ToString) -> Self {
        Self { status: StatusCode::BAD_REQUEST, reason: reason.to_string() }
    }
}

/// Which senders may use a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Members of the same cluster only.
    Members,
    /// Members, and nodes that have no cluster yet.
    Joiners,
    /// Any node, even without the cluster secret. The handler checks the sender itself.
    Anyone,
}

/// Whether the local membership lists the sender of a request. Other senders get less memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SenderKind {
    /// The local membership lists the sender.
    Member,
    /// Any other sender, such as a node that wants to join.
    NonMember,
}

type Authorizer = Box<dyn Fn(&Envelope) -> Result<SenderKind, Rejection> + Send + Sync>;

struct Route {
    access: Access,
    /// True if injected network faults do not apply, as for [`super::link::Lane::Admin`].
    bypass_faults: bool,
    handler: Handler,
}

/// Paths and their handlers.
pub struct Routes {
    routes: BTreeMap<&'static str, Route>,
    rejections: RejectionLog,
    callers: Callers,
    authorizer: Option<Authorizer>,
    member_bodies: BodyBudget,
    non_member_bodies: BodyBudget,
}

impl Default for Routes {
    fn default() -> Self {
        Self {
            routes: BTreeMap::new(),
            rejections: RejectionLog::default(),
            callers: Callers::default(),
            authorizer: None,
            member_bodies: BodyBudget::new(MEMBER_BODIES_BYTES_MAX),
            non_member_bodies: BodyBudget::new(NON_MEMBER_BODIES_BYTES_MAX),
        }
    }
}

impl Routes {
    /// Adds a handler that takes and returns JSON. Each request runs a clone of `handle`.
    pub fn json<Q, A, F, Fut>(&mut self, path: &'static str, access: Access, handle: F)
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + 'static,
        F: FnOnce(Envelope, Q) -> Fut + Clone + Send + Sync + 'static,
        Fut: Future<Output = Result<A, Rejection>> + Send + 'static,
    {
        self.raw(path, access, move |envelope, body| async move {
            let (message, _share) = body.json(access, &envelope).await?;
            let response = handle(envelope, message).await?;
            json_response(&response)
        });
    }

    /// Adds a handler that reads the body and makes the response itself.
    pub fn raw<F, Fut>(&mut self, path: &'static str, access: Access, handle: F)
    where
        F: FnOnce(Envelope, RequestBody) -> Fut + Clone + Send + Sync + 'static,
        Fut: Future<Output = Result<PeerResponse, Rejection>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |envelope, body| {
            let response = handle.clone()(envelope, body);
            Box::pin(async move { response.await.unwrap_or_else(reject) })
        });
        self.routes.insert(path, Route { access, bypass_faults: false, handler });
    }

    /// Has `authorize` check the sender of each request, before the body is read.
    pub fn authorize_with<F>(&mut self, authorize: F)
    where
        F: Fn(&Envelope) -> Result<SenderKind, Rejection> + Send + Sync + 'static,
    {
        self.authorizer = Some(Box::new(authorize));
    }

    /// Reports each request from another cluster to `callers`.
    pub fn report_callers_to(&mut self, callers: Callers) {
        self.callers = callers;
    }

    /// Exempts the route at `path` from injected network faults.
    pub fn bypass_faults(&mut self, path: &'static str) {
        if let Some(route) = self.routes.get_mut(path) {
            route.bypass_faults = true;
        }
    }

    /// Returns the per-connection service factory for [`stegcluster_platform::net::serve::serve`].
    pub fn into_service(
        self,
        sender: LocalPeer,
        faults: FaultGate,
    ) -> impl Fn(ConnInfo) -> PeerService {
        let routes = Arc::new(self);
        move |caller| PeerService {
            routes: Arc::clone(&routes),
            sender: sender.clone(),
            faults: faults.clone(),
            caller,
        }
    }
}

/// The HTTP service for one peer connection.
#[derive(Clone)]
pub struct PeerService {
    routes: Arc<Routes>,
    sender: LocalPeer,
    faults: FaultGate,
    caller: ConnInfo,
}

impl PeerService {
    async fn dispatch(&self, request: Request<Incoming>) -> PeerResponse {
        let Self { routes, sender, faults, caller } = self;
        let (parts, incoming) = request.into_parts();
        let Some(route) = routes.routes.get(parts.uri.path()) else {
            let reason = "this is a Raft port, for peers only; clients use the client port";
            return reject(Rejection { status: StatusCode::NOT_FOUND, reason: reason.into() });
        };
        let envelope = match sender.read_envelope(&parts.headers) {
            Ok(mut envelope) => {
                envelope.key = caller.key;
                envelope.source = caller.addr.ip();
                envelope
            }
            // A peer that searches for a member tries the addresses of the others too.
            Err(error @ EnvelopeError::WrongMember { .. }) => {
                return reject(Rejection::forbidden(error));
            }
            Err(error) => {
                if matches!(error, EnvelopeError::WrongCluster { .. }) {
                    routes.callers.record_foreign(caller.addr.ip());
                }
                routes.rejections.log(caller.addr, &error);
                return reject(Rejection::forbidden(error));
            }
        };
        let me = sender.name();
        let from = envelope.from.clone();
        let is_untrusted = envelope.is_unauthenticated() && sender.cluster().is_some();
        if is_untrusted && route.access != Access::Anyone {
            let reason = format!("{me} belongs to a cluster, and {from} does not know its secret");
            return reject(Rejection::forbidden(reason));
        }
        // An injected partition stalls the request without an error, so the sender times out.
        if !route.bypass_faults {
            faults.wait_allowed(PeerRef::Name(&from), TrafficFlow::In).await;
        }
        let members = envelope.cluster.is_some() && sender.cluster().is_some();
        if route.access == Access::Members && !members {
            let reason = format!("{from} and {me} are not in one cluster yet");
            return reject(Rejection::unavailable(reason));
        }
        let kind = match &routes.authorizer {
            Some(authorize) if route.access != Access::Anyone => authorize(&envelope),
            Some(_) | None => Ok(SenderKind::NonMember),
        };
        let share = match kind {
            Err(rejection) => return reject(rejection),
            Ok(SenderKind::Member) => routes.member_bodies.share(),
            Ok(SenderKind::NonMember) => routes.non_member_bodies.share(),
        };
        let response = (route.handler)(envelope, RequestBody { incoming, share }).await;
        if !route.bypass_faults {
            faults.wait_allowed(PeerRef::Name(&from), TrafficFlow::Out).await;
        }
        response
    }
}

impl hyper::service::Service<Request<Incoming>> for PeerService {
    type Response = PeerResponse;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<PeerResponse, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            let mut response = this.dispatch(request).await;
            this.sender.announce(response.headers_mut());
            Ok(response)
        })
    }
}

/// Returns a response with `value` and its checksum.
pub fn json_response<A: Serialize>(value: &A) -> Result<PeerResponse, Rejection> {
    let json = serde_json::to_vec(value).map_err(|error| Rejection {
        status: StatusCode::INTERNAL_SERVER_ERROR,
        reason: format!("cannot serialize: {error}"),
    })?;
    let crc = crc32fast::hash(&json);
    let mut response = respond(StatusCode::OK, json);
    envelope::put_checksum(response.headers_mut(), crc);
    Ok(response)
}

fn reject(rejection: Rejection) -> PeerResponse {
    respond(rejection.status, rejection.reason)
}

fn respond(status: StatusCode, body: impl Into<Bytes>) -> PeerResponse {
    let mut response =
        Response::new(Full::new(body.into()).map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response
}

/// Returns a response that stays open until `until` completes, so that the peer notices immediately
/// when this node stops. Sends one byte at each tick of `keepalives` at which `is_due` returns
/// true.
pub fn keepalive_response(
    until: impl Future<Output = ()> + Send + 'static,
    mut keepalives: Interval,
    mut is_due: impl FnMut() -> bool + Send + 'static,
) -> PeerResponse {
    let mut until = Box::pin(until);
    streamed(stream::poll_fn(move |context| {
        if until.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        while keepalives.poll_tick(context).is_ready() {
            if is_due() {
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
