//! Sends one request to one server, without retries.

use std::io::{self, Read};
use std::time::Duration;

use stegcluster_api::codec::{ATTEMPT, CLUSTER_ID, DURABILITY};
use stegcluster_api::ident::ClusterUuid;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits::{BODY_BYTES_MAX, CLIENT_SILENCE_MAX};
use stegcluster_api::record::Durability;
use stegcluster_platform::net::dial::DialError;
use ureq::http::header::{CONTENT_LENGTH, HeaderValue};
use ureq::http::{Request, Response};
use ureq::middleware::{Middleware, MiddlewareNext};
use ureq::{Agent, Body, RequestBuilder, SendBody, Timeout};

use super::connector::{ServerConnector, UntrustedServer};
use super::error::TransportError;
use super::resolver::{CachedResolver, DnsMiddleware};
use super::servers::{Servers, label};
use super::stop::StopSignal;
use super::text::parse_json;
use super::token::authorized;
use super::{ClientError, ClientResult, Token};

/// Maximum response size: a PNG in base64 can be many times as large as the JPEG in its request.
const RESPONSE_BYTES_MAX: u64 = 16 * BODY_BYTES_MAX;
/// Idle connection limit, per server and in total. Up to 1000 drill clients share one pool.
const IDLE_CONNECTIONS_MAX: usize = 1024;
/// Size of a connection's read buffer and of its write buffer. They are small, because a load test
/// may have thousands of connections.
const BUFFER_BYTES: usize = 32 * 1024;
/// A body of this size takes half a second at 1 Mbit/s. A request with a larger one times out only
/// if it makes no progress.
pub(super) const SMALL_BODY_BYTES_MAX: usize = 64 * 1024;

/// A request that can be sent to any server.
pub(crate) struct RawRequest {
    /// The path with its query. Begins with a slash.
    pub path: String,
    /// Names in lower case.
    pub headers: Vec<(&'static str, String)>,
    /// `None` for a GET.
    pub body: Option<Vec<u8>>,
}

impl RawRequest {
    pub fn get(path: impl Into<String>) -> Self {
        Self { path: path.into(), headers: Vec::new(), body: None }
    }

    pub fn post(path: impl Into<String>, content_type: &str, body: Vec<u8>) -> Self {
        let headers = vec![("content-type", content_type.to_owned())];
        Self { path: path.into(), headers, body: Some(body) }
    }

    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Returns true if the request makes the node work on an uploaded file.
    pub fn has_files(&self) -> bool {
        let is_form = |value: &str| value.starts_with("multipart/form-data");
        self.headers.iter().any(|(name, value)| *name == "content-type" && is_form(value))
    }

    fn prepare<B>(
        &self,
        mut request: RequestBuilder<B>,
        token: Option<&Token>,
        attempt: Option<u32>,
        timeout: Duration,
    ) -> RequestBuilder<B> {
        if let Some(attempt) = attempt {
            request = request.header(ATTEMPT, attempt);
        }
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let config = authorized(request, token).config();
        if self.body.as_ref().is_some_and(|body| body.len() > SMALL_BODY_BYTES_MAX) {
            config.timeout_per_write(Some(timeout)).timeout_per_read(Some(timeout)).build()
        } else {
            config.timeout_global(Some(timeout)).build()
        }
    }
}

/// A 2xx response.
pub(crate) struct RawResponse {
    pub server: String,
    /// Durability of the record, for responses that return a raw image.
    pub durability: Option<Durability>,
    /// The header `X-Node`.
    pub node: Option<NodeName>,
    pub body: Vec<u8>,
}

impl RawResponse {
    /// Parses the body as JSON. Fails with [`ClientError::BadResponse`] if it is not a valid `T`.
    pub fn json<T: serde::de::DeserializeOwned>(self) -> Result<T, ClientError> {
        parse_json(&self.body).map_err(|error| ClientError::BadResponse {
            server: self.server,
            cause: error.to_string(),
        })
    }
}

/// Returns a pooled HTTP agent that uses the CAs in `servers`, without proxies or
/// redirects. Triggering `stop` aborts all current and future requests.
pub fn agent(connect_timeout: Duration, servers: &Servers, stop: &StopSignal) -> Agent {
    let config = Agent::config_builder()
        .input_buffer_size(BUFFER_BYTES)
        .output_buffer_size(BUFFER_BYTES)
        .http_status_as_error(false)
        .max_redirects(0)
        .max_redirects_will_error(false)
        // Nodes are on the local network, which a proxy for the Internet cannot reach.
        .proxy(None)
        .timeout_connect(Some(connect_timeout))
        .middleware(DnsMiddleware::new(connect_timeout, servers, stop))
        .middleware(ClusterHeader(servers.cluster))
        .max_idle_connections(IDLE_CONNECTIONS_MAX)
        .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX)
        .user_agent(concat!("stegcluster/", env!("CARGO_PKG_VERSION")));
    let agent = Agent::with_parts(config.build(), ServerConnector::new(servers), CachedResolver);
    let handle = agent.clone();
    stop.on_trigger(move || handle.shutdown());
    agent
}

/// Adds the header [`CLUSTER_ID`] to each request of an agent, if the cluster is known.
struct ClusterHeader(Option<ClusterUuid>);

impl Middleware for ClusterHeader {
    fn handle(
        &self,
        mut request: Request<SendBody>,
        next: MiddlewareNext,
    ) -> Result<Response<Body>, ureq::Error> {
        if let Some(cluster) = self.0 {
            let value = HeaderValue::try_from(cluster.to_string()).expect("a UUID is ASCII");
            request.headers_mut().insert(CLUSTER_ID, value);
        }
        next.handle(request)
    }
}

/// Sends `request` once to the base URL `server`.
pub fn send(
    agent: &Agent,
    server: &str,
    token: Option<&Token>,
    request: &RawRequest,
    timeout: Duration,
) -> Result<RawResponse, ClientError> {
    send_tracked(agent, server, token, request, timeout, None)
}

/// What has passed through the connection of a request.
#[derive(Debug, Clone, Copy)]
pub enum Progress {
    /// A part of the request's body.
    Sent,
    /// The head of the response, or a part of its body.
    Received,
}

/// Follows one attempt of a request.
#[derive(Clone, Copy)]
pub struct Tracker<'a> {
    /// The value of the header [`ATTEMPT`].
    pub attempt: u32,
    /// Called whenever a part of the request or the response has passed.
    pub on_progress: &'a dyn Fn(Progress),
}

/// Like [`send`], with a `tracker`.
pub fn send_tracked(
    agent: &Agent,
    server: &str,
    token: Option<&Token>,
    request: &RawRequest,
    timeout: Duration,
    tracker: Option<Tracker<'_>>,
) -> Result<RawResponse, ClientError> {
    let url = format!("{server}{}", request.path);
    let server = label(server);
    let on_progress = match tracker {
        Some(tracker) => tracker.on_progress,
        None => &|_| {},
    };
    let attempt = tracker.map(|tracker| tracker.attempt);
    let result = match &request.body {
        None => request.prepare(agent.get(url), token, attempt, timeout).call(),
        // The kernel takes a small body even if the server has gone, so that is no progress.
        Some(body) if body.len() <= SMALL_BODY_BYTES_MAX => {
            request.prepare(agent.post(url), token, attempt, timeout).send(&body[..])
        }
        Some(body) => {
            let post = request
                .prepare(agent.post(url), token, attempt, timeout)
                .header(CONTENT_LENGTH, body.len());
            let on_read = &|| on_progress(Progress::Sent);
            post.send(SendBody::from_reader(&mut TrackedReader { inner: &body[..], on_read }))
        }
    };
    let response = check_status(server, result, on_progress)?;
    let value = header::<String>(&response, DURABILITY);
    let node = header(&response, "x-node");
    let durability = value.and_then(|value| serde_json::from_value(value.into()).ok());
    let body = read_body(server, response, on_progress)?;
    Ok(RawResponse { server: server.to_owned(), durability, node, body })
}

struct TrackedReader<'a, R> {
    inner: R,
    on_read: &'a dyn Fn(),
}

impl<R: Read> Read for TrackedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer).inspect(|_| (self.on_read)())
    }
}

/// Sends a GET, and returns the body of the response as a stream. The response's head must arrive
/// within `timeout`, and the body may pause for [`CLIENT_SILENCE_MAX`].
pub fn stream(
    agent: &Agent,
    server: &str,
    path: &str,
    token: Option<&Token>,
    headers: &[(&str, &str)],
    timeout: Duration,
) -> ClientResult<impl Read + use<>> {
    let mut request = agent.get(format!("{server}{path}"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = authorized(request, token)
        .config()
        .timeout_recv_response(Some(timeout))
        .timeout_per_read(Some(CLIENT_SILENCE_MAX.max(timeout)))
        .build();
    Ok(check_status(label(server), request.call(), &|_| {})?.into_body().into_reader())
}

/// Turns everything but a 2xx response into an error.
fn check_status(
    server: &str,
    result: Result<Response<Body>, ureq::Error>,
    on_progress: &dyn Fn(Progress),
) -> ClientResult<Response<Body>> {
    let response = result.map_err(|error| classify(server, &error))?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    // `Retry-After` may also be a date (RFC 9110, section 10.2.3), which we ignore.
    let retry_after = header(&response, "retry-after").map(Duration::from_secs);
    let body = read_body(server, response, on_progress)?;
    Err(ClientError::rejected(server, status.as_u16(), retry_after, &body))
}

/// Reads the whole body. A truncated body counts as no response, regardless of the status.
fn read_body(
    server: &str,
    response: Response<Body>,
    on_progress: &dyn Fn(Progress),
) -> ClientResult<Vec<u8>> {
    let inner = response.into_body().into_with_config().limit(RESPONSE_BYTES_MAX).reader();
    let mut body = Vec::new();
    let on_read = &|| on_progress(Progress::Received);
    on_read();
    let read = TrackedReader { inner, on_read }.read_to_end(&mut body);
    read.map_err(|error| classify(server, &error.into()))?;
    Ok(body)
}

fn header<T: std::str::FromStr>(response: &Response<Body>, name: &str) -> Option<T> {
    response.headers().get(name)?.to_str().ok()?.trim().parse().ok()
}

/// Classifies a ureq error by whether the request may have reached the server.
fn classify(server: &str, error: &ureq::Error) -> ClientError {
    let not_sent = |cause| ClientError::NotSent { server: server.to_owned(), cause };
    let untrusted = |cause| ClientError::Untrusted { server: server.to_owned(), cause };
    let unknown = |cause| ClientError::NoResponse { server: server.to_owned(), cause };
    match error {
        ureq::Error::Io(error) => match (error.get_ref(), error.kind()) {
            (Some(cause), _) if cause.is::<UntrustedServer>() => untrusted(cause.to_string()),
            (Some(cause), _) if cause.is::<DialError>() => not_sent(match cause.downcast_ref() {
                Some(DialError::Refused) => TransportError::Refused,
                _ => TransportError::Other(cause.to_string()),
            }),
            // These two kinds happen only while connecting. Others may also mean that an open
            // connection broke.
            (_, io::ErrorKind::ConnectionRefused | io::ErrorKind::AddrNotAvailable) => {
                not_sent(describe(error))
            }
            _ => unknown(describe(error)),
        },
        ureq::Error::Timeout(Timeout::Connect) => not_sent(TransportError::ConnectTimeout),
        ureq::Error::Timeout(Timeout::Resolve) => {
            not_sent(TransportError::Other("timed out".into()))
        }
        ureq::Error::Timeout(_) => unknown(TransportError::ResponseTimeout),
        ureq::Error::HostNotFound | ureq::Error::ConnectionFailed | ureq::Error::BadUri(_) => {
            not_sent(TransportError::Other(error.to_string()))
        }
        _ => unknown(TransportError::Other(error.to_string())),
    }
}

/// Describes common errors in plain words, without the operating system's error number.
pub(super) fn describe(error: &io::Error) -> TransportError {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => TransportError::Refused,
        io::ErrorKind::ConnectionReset => TransportError::Other("connection reset".into()),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe => {
            TransportError::Other("connection closed".into())
        }
        io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => TransportError::ResponseTimeout,
        _ => TransportError::Other(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use rustls::{AlertDescription, Error};

    use super::*;

    #[test]
    fn outcome_is_unknown_after_a_tls_error() {
        let convert =
            |error: Error| classify("https://a:1", &ureq::Error::Io(io::Error::other(error)));
        assert!(convert(Error::DecryptError).outcome_unknown());
        assert!(convert(Error::AlertReceived(AlertDescription::InternalError)).outcome_unknown());
    }
}
