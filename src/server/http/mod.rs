//! The HTTP API of the client port: decodes a request, calls the service, and encodes the response.
//! It is independent of Raft and storage. Begin with [`ClientService`]. `auth` checks who may send
//! a request, warp runs its handler (`routes`, `filters`), `multipart` and `body` read uploads
//! within their limits, `error` maps errors to HTTP statuses, and `openapi` describes the API.

mod admin;
mod aliases;
mod attempts;
mod auth;
mod body;
mod cluster;
pub(crate) mod dashboard;
mod delivery;
mod disposition;
pub(crate) mod error;
mod events;
mod failure_log;
mod filters;
mod forms;
pub mod fuzzing;
mod images;
mod keys;
mod multipart;
mod negotiation;
mod openapi;
mod origin;
mod program;
mod records;
mod references;
mod reply;
mod request_id;
mod routes;
mod test_runs;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use auth::Credential;
pub use auth::Exposure;
use body::Upload;
use bytes::Bytes;
use error::HttpError;
use failure_log::{FailureLog, RequestLabel, RouteLabel};
use filters::AuthorizedRequest;
use http::header::{CONNECTION, HeaderValue, TRANSFER_ENCODING, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use http::{Request, Uri};
use hyper::body::{Body, Incoming};
use origin::Origin;
use reply::Response;
use stegcluster_api::limits;
use stegcluster_platform::auth::access::AccessControl;
use stegcluster_platform::clock;
use stegcluster_platform::net::conn_limit::ConnLimiter;
use stegcluster_platform::net::serve::ConnInfo;
use tokio_util::sync::CancellationToken;
use tower_service::Service as _;

use crate::service::Service;

/// The injected `pause` fault. While paused, all routes except admin, status and metrics respond
/// with 503. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct PauseGate {
    paused: Arc<AtomicBool>,
}

impl PauseGate {
    /// Starts rejecting requests.
    pub fn pause(&self) {
        self.paused.store(true, Ordering::Relaxed);
    }

    /// Stops rejecting requests.
    pub fn resume(&self) {
        self.paused.store(false, Ordering::Relaxed);
    }

    /// Returns true while requests are rejected.
    pub fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
    }

    fn check(&self) -> Result<(), HttpError> {
        if self.is_paused() { Err(HttpError::Faulted) } else { Ok(()) }
    }
}

/// State that all connections share.
struct ServerState {
    service: Service,
    pause: PauseGate,
    access: AccessControl,
    exposure: Exposure,
    /// Counts the open streams of each client.
    streams: ConnLimiter,
    attempts: attempts::Attempts,
    failures: FailureLog,
}

type HttpResult<T = Response> = Result<T, HttpError>;

/// The metrics label for requests that match no route.
const NO_ROUTE: &str = "other";

impl ServerState {
    /// Converts a handler's result to a response, logs the request and updates the metrics. `route`
    /// must come from a fixed set, to bound label cardinality.
    fn finish(&self, route: &'static str, result: HttpResult, started: clock::Instant) -> Response {
        let metrics = &self.service.deps().metrics;
        let result = if route == NO_ROUTE { self.pause.check().and(result) } else { result };
        if let Err(HttpError::Service(error)) = &result {
            self.service.count_rejected(error);
        }
        let mut response =
            result.unwrap_or_else(|error| error::respond(&error, &self.service.status()));
        response.extensions_mut().insert(RouteLabel(route));
        let elapsed = started.elapsed();
        metrics.http_request_seconds.with_label_values(&[route]).observe(elapsed.as_secs_f64());
        let status = response.status();
        metrics.http_requests_total.with_label_values(&[route, status.as_str()]).inc();
        if route.starts_with("api") {
            self.service.deps().stats.record(elapsed);
        }
        // `failure_log` has the failed requests, and limits their lines.
        if !status.is_client_error() && !status.is_server_error() {
            let elapsed_ms = clock::millis(elapsed);
            tracing::debug!(route, status = status.as_u16(), elapsed_ms, "request");
        }
        response
    }
}

/// Counts a request as in progress until this value is dropped, even if the client disconnects.
struct InFlightGuard<'a>(&'a Service);

impl<'a> InFlightGuard<'a> {
    fn new(service: &'a Service) -> Self {
        service.deps().metrics.http_in_progress.inc();
        Self(service)
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.deps().metrics.http_in_progress.dec();
    }
}

/// Handles the requests of one connection.
#[derive(Clone)]
pub struct ClientService {
    context: Arc<ServerState>,
    client: SocketAddr,
    /// This node's end of the connection.
    server: SocketAddr,
    disconnect: CancellationToken,
}

impl ClientService {
    /// # Cancel safety
    /// Safe: a client that disconnects does not cancel any writes (see [`Service`]).
    async fn handle<B>(self, request: Request<B>) -> Response
    where
        B: Body<Data = Bytes> + Send + 'static,
    {
        // Close the connection after a chunked request, to prevent request smuggling through a
        // proxy that used `Content-Length` instead (RFC 9112, section 6.1).
        let is_chunked = request.headers().contains_key(TRANSFER_ENCODING);
        let (mut head, body) = request.into_parts();
        let too_long = oversized(&head.uri);
        if let Some(current) = aliases::current_uri(&head.uri) {
            head.uri = current;
        }
        let upload = Upload::new(&head.headers, body);
        let credential = Credential::of(&self, &head);
        let label = RequestLabel::new(&head.headers, &credential, self.client.ip());
        let mut response = match too_long {
            Some(error) => error::respond(&error, &Default::default()),
            None => self.dispatch(head, credential, upload.clone()).await,
        };
        self.context.failures.report(label, &mut response);
        let headers = response.headers_mut();
        // Stop browsers from sniffing extracted data as HTML or script.
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if !upload.discard_rest().await || is_chunked {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Checks the request's origin and token, runs its route, and adds the CORS headers.
    async fn dispatch(&self, head: Parts, credential: Credential, upload: Upload) -> Response {
        let _in_progress = InFlightGuard::new(&self.context.service);
        let _attempt = self.context.attempts.enter(&head.headers);
        let reject = |error| self.context.finish(NO_ROUTE, Err(error), clock::now());
        let origin = match auth::check_origin(&self.context, &head) {
            Ok(origin) => origin,
            Err(error) => return reject(error),
        };
        let from_page = matches!(origin, Origin::Page(_));
        let mut response = if from_page && let Some(preflight) = origin::preflight(&head) {
            preflight
        } else {
            self.route(head, credential, upload).await.unwrap_or_else(reject)
        };
        origin::add_cors_headers(&mut response, &origin);
        response
    }

    /// Authorizes the request and runs its route.
    async fn route(&self, mut head: Parts, credential: Credential, upload: Upload) -> HttpResult {
        auth::check_cluster(&self.context, &head)?;
        let token = auth::authorize(&self.context, &head, &credential)?;
        let clearance = auth::clearance(&self.context, &credential);
        let requester = auth::requester(self, &head);
        let service = self.context.service.for_request(requester, clearance);
        let connection = self.clone();
        head.extensions.insert(AuthorizedRequest {
            connection,
            service,
            credential,
            by: token,
            upload,
        });
        let request = Request::from_parts(head, String::new());
        let Ok(response) = warp::service(routes::ROUTES.clone()).call(request).await;
        Ok(response)
    }
}

/// Returns an error if the path or query exceeds its limits.
fn oversized(uri: &Uri) -> Option<HttpError> {
    let bytes = uri.path_and_query().map_or(0, |target| target.as_str().len());
    if bytes > limits::TARGET_BYTES_MAX {
        return Some(HttpError::TargetTooLong);
    }
    let parameters = uri.query().map_or(0, |query| query.split('&').count());
    (parameters > limits::QUERY_PARAMETERS_MAX).then(|| {
        let max = limits::QUERY_PARAMETERS_MAX;
        HttpError::BadRequest(format!("a query may have at most {max} parameters"))
    })
}

impl hyper::service::Service<Request<Incoming>> for ClientService {
    type Response = Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let response = self.clone().handle(request);
        Box::pin(async move { Ok(response.await) })
    }
}

/// Returns the per-connection service factory for [`stegcluster_platform::net::serve::serve`].
pub fn make_service(
    service: Service,
    pause: PauseGate,
    access: AccessControl,
    exposure: Exposure,
) -> impl Fn(ConnInfo) -> ClientService {
    let streams = ConnLimiter::new(limits::STREAMS_MAX);
    let state = ServerState {
        service,
        pause,
        access,
        exposure,
        streams,
        attempts: Default::default(),
        failures: FailureLog::default(),
    };
    let context = Arc::new(state);
    move |ConnInfo { addr, local, disconnect, .. }| ClientService {
        context: context.clone(),
        client: addr,
        server: local,
        disconnect,
    }
}

#[cfg(test)]
mod tests;
