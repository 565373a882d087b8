//! Sends one request to one server, without retries.

use std::io;
use std::time::Duration;

use ureq::http::Response;
use ureq::unversioned::transport::DefaultConnector;
use ureq::{Agent, Body, RequestBuilder, Timeout};

use super::resolver::{CachedResolver, ResolveFirst};
use super::servers::Servers;
use super::stop::Stop;
use super::tls::{HandshakeErrors, NoTrust, tls_config};
use super::{Asked, ClientError};
use crate::api::codec::{BUSY_MS, DURABILITY};
use crate::auth::tls_errors;
use crate::host::net::dial::DialError;
use crate::limits::BODY_BYTES_MAX;
use crate::record::Durability;

/// Largest answer that is read, in bytes. Twice the largest request, because base64 adds a third.
const ANSWER_BYTES_MAX: u64 = 2 * BODY_BYTES_MAX;
/// How many idle connections to keep, per server and in total. The clients of a drill share them,
/// and there may be 1000.
const IDLE_MAX: usize = 1024;
/// Size of a connection's read buffer and of its write buffer. They are small, because a load test
/// may have thousands of connections.
const BUFFER_BYTES: usize = 32 * 1024;

/// A request that can be sent to any server.
pub(crate) struct Outgoing {
    /// The path with its query. Begins with a slash.
    pub path: String,
    /// Names in lower case.
    pub headers: Vec<(&'static str, String)>,
    /// `None` for a GET.
    pub body: Option<Vec<u8>>,
}

impl Outgoing {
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

    fn prepare<B>(&self, mut request: RequestBuilder<B>, timeout: Duration) -> RequestBuilder<B> {
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        request.config().timeout_global(Some(timeout)).build()
    }
}

/// A 2xx answer.
pub(crate) struct Reply {
    pub server: String,
    /// For a picture: whether a quorum or one node alone acknowledged its record.
    pub durability: Option<Durability>,
    /// How long a job would wait at this server, if the server says so.
    pub busy: Option<Duration>,
    pub body: Vec<u8>,
}

impl Reply {
    pub fn json<T: serde::de::DeserializeOwned>(self) -> Result<T, ClientError> {
        serde_json::from_slice(&self.body).map_err(|error| ClientError::BadAnswer {
            server: self.server,
            cause: error.to_string(),
        })
    }
}

/// Returns an HTTP agent for many threads. It keeps connections open, uses no proxy and follows no
/// redirects. It checks `https://` servers against the CAs in `servers`, and sends the token in
/// `servers`. When `stop` trips, all its requests fail at once, running and later ones.
pub(crate) fn agent(connect_max: Duration, servers: &Servers, stop: &Stop) -> Agent {
    let config = Agent::config_builder()
        .input_buffer_size(BUFFER_BYTES)
        .output_buffer_size(BUFFER_BYTES)
        .http_status_as_error(false)
        .max_redirects(0)
        .max_redirects_will_error(false)
        // Nodes are on the local network, which a proxy for the Internet cannot reach.
        .proxy(None)
        .tls_config(tls_config(servers.roots.as_ref()))
        .timeout_connect(Some(connect_max))
        .middleware(ResolveFirst::new(connect_max, servers, stop))
        .max_idle_connections(IDLE_MAX)
        .max_idle_connections_per_host(IDLE_MAX)
        .user_agent(concat!("stegcluster/", env!("CARGO_PKG_VERSION")));
    let config = match &servers.token {
        Some(token) => config.middleware(token.clone()),
        None => config,
    };
    let connector = HandshakeErrors {
        connector: DefaultConnector::default(),
        has_roots: servers.roots.is_some(),
    };
    let agent = Agent::with_parts(config.build(), connector, CachedResolver);
    let stopping = agent.clone();
    stop.when_tripped(move || stopping.shutdown());
    agent
}

/// Sends `outgoing` once to `server` (a URL without path), with the timeout `attempt_max`.
pub(crate) fn exchange(
    agent: &Agent,
    server: &str,
    outgoing: &Outgoing,
    attempt_max: Duration,
) -> Result<Reply, ClientError> {
    let url = format!("{server}{}", outgoing.path);
    let sent = match &outgoing.body {
        None => outgoing.prepare(agent.get(url), attempt_max).call(),
        Some(body) => outgoing.prepare(agent.post(url), attempt_max).send(&body[..]),
    };
    let response = successful(server, sent)?;
    let word = header::<String>(&response, DURABILITY);
    let durability = word.and_then(|word| serde_json::from_value(word.into()).ok());
    let busy = header(&response, BUSY_MS).map(Duration::from_millis);
    Ok(Reply { server: server.to_owned(), durability, busy, body: read_body(server, response)? })
}

/// Sends a GET, and returns the body of the response as a stream. Only the response's head must
/// arrive within `timeout`.
pub(crate) fn open(
    agent: &Agent,
    server: &str,
    path: &str,
    timeout: Duration,
) -> Asked<impl io::Read> {
    let request = agent.get(format!("{server}{path}"));
    let request = request.config().timeout_recv_response(Some(timeout)).build();
    Ok(successful(server, request.call())?.into_body().into_reader())
}

/// Turns everything but a 2xx response into an error.
fn successful(server: &str, sent: Result<Response<Body>, ureq::Error>) -> Asked<Response<Body>> {
    let response = sent.map_err(|error| failed(server, &error))?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    // `Retry-After` may also be a date (RFC 9110, section 10.2.3), which we ignore.
    let retry_after = header(&response, "retry-after").map(Duration::from_secs);
    Err(ClientError::refused(server, status.as_u16(), retry_after, &read_body(server, response)?))
}

/// Reads the whole body. An incomplete body counts as no response, whatever the status says.
fn read_body(server: &str, response: Response<Body>) -> Asked<Vec<u8>> {
    let body = response.into_body().into_with_config().limit(ANSWER_BYTES_MAX);
    body.read_to_vec().map_err(|error| failed(server, &error))
}

fn header<T: std::str::FromStr>(response: &Response<Body>, name: &str) -> Option<T> {
    response.headers().get(name)?.to_str().ok()?.trim().parse().ok()
}

/// Converts an error of ureq. Distinguishes requests that were never sent from those whose outcome
/// is unknown.
fn failed(server: &str, error: &ureq::Error) -> ClientError {
    let not_sent = |cause| ClientError::NotSent { server: server.to_owned(), cause };
    let untrusted = |cause| ClientError::Untrusted { server: server.to_owned(), cause };
    let unknown = |cause| ClientError::NoAnswer { server: server.to_owned(), cause };
    match error {
        ureq::Error::Io(error) => match (error.get_ref(), error.kind()) {
            (Some(cause), _) if cause.is::<NoTrust>() => untrusted(cause.to_string()),
            (Some(cause), _) if cause.is::<DialError>() => not_sent(cause.to_string()),
            // After any other TLS error, the server may have carried out the request.
            _ if tls_errors::is_certificate_missing(error) => {
                untrusted("it asks for a node's certificate; is this a Raft port?".into())
            }
            // These two kinds happen only while connecting. Others may also mean that an open
            // connection broke.
            (_, io::ErrorKind::ConnectionRefused | io::ErrorKind::AddrNotAvailable) => {
                not_sent(plain(error))
            }
            _ => unknown(plain(error)),
        },
        ureq::Error::Timeout(Timeout::Connect) => not_sent("no connection in time".into()),
        ureq::Error::Timeout(Timeout::Resolve) => not_sent("timed out".into()),
        ureq::Error::Timeout(_) => unknown("timed out".into()),
        ureq::Error::HostNotFound | ureq::Error::ConnectionFailed | ureq::Error::BadUri(_) => {
            not_sent(error.to_string())
        }
        _ => unknown(error.to_string()),
    }
}

/// Describes common errors in plain words, without the operating system's error number.
pub(super) fn plain(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset => "connection reset".to_owned(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe => "connection closed".to_owned(),
        io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => "timed out".to_owned(),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use rustls::{AlertDescription, Error};

    use super::*;

    #[test]
    fn outcome_is_unknown_after_most_tls_errors() {
        let of = |error: Error| failed("https://a:1", &ureq::Error::Io(io::Error::other(error)));
        assert!(of(Error::DecryptError).outcome_unknown());
        assert!(of(Error::AlertReceived(AlertDescription::InternalError)).outcome_unknown());
        let refused = of(Error::AlertReceived(AlertDescription::CertificateRequired));
        assert!(matches!(refused, ClientError::Untrusted { .. }), "{refused}");
    }
}
