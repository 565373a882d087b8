//! The HTTP API of the client port: decodes a request, calls the service, and encodes the answer.
//! It knows nothing of Raft or files. Begin with [`ClientService`]. `guard` checks who may send a
//! request, warp runs its handler (`routes`, `filters`), `multipart` and `body` read uploads within
//! their limits, `error` maps errors to HTTP statuses, and `openapi` describes the API.

mod admin;
mod auth;
mod auth_limit;
mod body;
mod cluster;
mod dashboard;
mod error;
mod events;
mod filters;
mod forms;
mod images;
mod multipart;
mod openapi;
mod origin;
mod records;
mod reply;
mod routes;
mod socket_owner;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, HeaderValue, TRANSFER_ENCODING, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use http::{Request, Uri};
use hyper::body::{Body, Incoming};
use tower_service::Service as _;

use crate::api::codec::BUSY_MS;
use crate::auth::access::Access;
use crate::host::net::conn_limit::Crowd;
use crate::host::net::serve::Caller;
use crate::service::Service;
use crate::{clock, limits};
use auth_limit::Guesses;
use body::{BodyBounds, Upload};
use error::HttpError;
use origin::Origin;
use reply::Response;

/// The injected fault `pause`. While the gate is shut, clients get 503, except for operator
/// commands, status and metrics. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct PauseGate {
    shut: Arc<AtomicBool>,
}

impl PauseGate {
    pub fn shut(&self) {
        self.shut.store(true, Ordering::Relaxed);
    }

    pub fn open(&self) {
        self.shut.store(false, Ordering::Relaxed);
    }

    pub fn is_shut(&self) -> bool {
        self.shut.load(Ordering::Relaxed)
    }

    fn check(&self) -> Result<(), HttpError> {
        if self.is_shut() { Err(HttpError::Faulted) } else { Ok(()) }
    }
}

/// State that all connections share.
struct Context {
    service: Service,
    pause: PauseGate,
    access: Access,
    /// Accept operator commands from other machines too.
    remote_admin: bool,
    /// Counts the open streams of each client.
    streams: Crowd,
    guesses: Guesses,
}

/// A handler's answer.
type Answer = Result<Response, HttpError>;

/// The label of requests that reach no route.
const NO_ROUTE: &str = "other";
/// The routes whose successful responses have the header [`BUSY_MS`].
const CODEC_ROUTES: [&str; 4] = ["api_embed", "api_extract", "api_mark", "api_trace"];

impl Context {
    /// Turns an error into a response, and records the request in metrics and log. `route` must
    /// come from a fixed set, so that the number of metrics stays limited.
    fn finish(&self, route: &'static str, answer: Answer, started: clock::Instant) -> Response {
        let metrics = &self.service.parts().metrics;
        let answer = if route == NO_ROUTE { self.pause.check().and(answer) } else { answer };
        if let Err(HttpError::Service(error)) = &answer {
            self.service.count_refused(error);
        }
        let mut response =
            answer.unwrap_or_else(|error| error::respond(&error, self.service.busy()));
        if CODEC_ROUTES.contains(&route) && response.status().is_success() {
            // A client that knows several nodes uses this to choose the least busy one.
            let busy_ms = self.service.busy().as_millis() as u64;
            response.headers_mut().insert(BUSY_MS, HeaderValue::from(busy_ms));
        }
        let took = started.elapsed();
        metrics.http_request_seconds.with_label_values(&[route]).observe(took.as_secs_f64());
        let status = response.status();
        metrics.http_requests_total.with_label_values(&[route, status.as_str()]).inc();
        if route.starts_with("api") {
            self.service.parts().stats.record(took);
        }
        let elapsed_ms = clock::millis(took);
        tracing::debug!(route, status = status.as_u16(), elapsed_ms, "request");
        response
    }
}

/// Counts a request as in progress until this value is dropped, even if the client disconnects.
struct InProgress<'a>(&'a Service);

impl<'a> InProgress<'a> {
    fn begin(service: &'a Service) -> Self {
        service.parts().metrics.http_in_progress.inc();
        Self(service)
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.0.parts().metrics.http_in_progress.dec();
    }
}

/// Answers the requests of one connection.
#[derive(Clone)]
pub struct ClientService {
    context: Arc<Context>,
    bounds: BodyBounds,
    client: SocketAddr,
    /// This node's end of the connection.
    server: SocketAddr,
}

/// Extra bytes allowed for a form's part headers, boundaries and preamble.
const FORM_BYTES_MAX: u64 = 64 * 1024;

fn body_bounds() -> BodyBounds {
    BodyBounds {
        bytes_max: limits::BODY_BYTES_MAX + FORM_BYTES_MAX,
        discard_max: limits::BODY_DISCARD_MAX,
        pace: limits::BODY_PACE,
    }
}

impl ClientService {
    /// # Cancel safety
    /// Safe: a client that disconnects does not cancel any writes (see [`Service`]).
    async fn answer<B>(self, request: Request<B>) -> Response
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        // Close the connection after a chunked request. If it also has a `Content-Length`, a proxy
        // in front may have used that instead, and the next bytes could belong to another client's
        // request (RFC 9112, section 6.1).
        let is_chunked = request.headers().contains_key(TRANSFER_ENCODING);
        let (head, body) = request.into_parts();
        let upload = Upload::new(&head.headers, body, self.bounds);
        let mut response = match oversized(&head.uri) {
            Some(error) => error::respond(&error, Duration::ZERO),
            None => self.guarded(head, upload.clone()).await,
        };
        let headers = response.headers_mut();
        // Browsers must never run extracted data as one of our pages or scripts.
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if !upload.discard_rest().await || is_chunked {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Checks the request's origin and token, runs its route, and adds the CORS headers.
    async fn guarded(&self, mut head: Parts, upload: Upload) -> Response {
        let _in_progress = InProgress::begin(&self.context.service);
        let refuse = |error| self.context.finish(NO_ROUTE, Err(error), clock::now());
        let origin = match auth::origin_of(&self.context, &head) {
            Ok(origin) => origin,
            Err(error) => return refuse(error),
        };
        let from_page = matches!(origin, Origin::Page(_));
        let mut response = match origin::preflight(&head).filter(|_| from_page) {
            Some(preflight) => preflight,
            None => match auth::allow(&self.context, &head, self.client, self.server, from_page) {
                Ok(by) => {
                    if let Some(name) = by {
                        head.extensions.insert(name);
                    }
                    head.extensions.insert(self.clone());
                    // The body stream travels as an extension: see `filters::upload`.
                    head.extensions.insert(upload);
                    let request = Request::from_parts(head, String::new());
                    let Ok(response) = warp::service(routes::ROUTES.clone()).call(request).await;
                    response
                }
                Err(error) => refuse(error),
            },
        };
        origin::expose(&mut response, &origin);
        response
    }
}

/// Returns an error if the request's path or query is too long for any call.
fn oversized(uri: &Uri) -> Option<HttpError> {
    let bytes = uri.path_and_query().map_or(0, |target| target.as_str().len());
    if bytes > limits::TARGET_BYTES_MAX {
        return Some(HttpError::TargetTooLong);
    }
    let parameters = uri.query().map_or(0, |query| query.split('&').count());
    (parameters > limits::QUERY_PARAMETERS_MAX).then(|| {
        let most = limits::QUERY_PARAMETERS_MAX;
        HttpError::BadRequest(format!("a query may have at most {most} parameters"))
    })
}

impl hyper::service::Service<Request<Incoming>> for ClientService {
    type Response = Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let answer = self.clone().answer(request);
        Box::pin(async move { Ok(answer.await) })
    }
}

/// Returns a function that creates the service for each connection, for
/// [`crate::host::net::serve::serve`]. Without tokens, operator commands are accepted from this
/// machine only, unless `remote_admin` is set.
pub fn service_for(
    service: Service,
    pause: PauseGate,
    access: Access,
    remote_admin: bool,
) -> impl Fn(Caller) -> ClientService {
    let streams = Crowd::new(limits::STREAMS_MAX, limits::STREAMS_PER_ADDRESS_MAX);
    let context = Arc::new(Context {
        service,
        pause,
        access,
        remote_admin,
        streams,
        guesses: Guesses::default(),
    });
    move |Caller { addr, local, .. }| ClientService {
        context: context.clone(),
        bounds: body_bounds(),
        client: addr,
        server: local,
    }
}

#[cfg(test)]
mod tests;
