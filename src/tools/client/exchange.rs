//! Sends one request to one server, without retries.

use std::io;
use std::time::Duration;

use ureq::http::HeaderMap;
use ureq::unversioned::transport::{Connector as _, DefaultConnector};
use ureq::{Agent, Timeout};

use super::error::ClientError;
use super::resolver::{self, CachedResolver, ResolveFirst};
use super::secured::{self, TlsIfAsked};
use super::servers::Servers;
use super::stop::Stop;
use crate::api::codec::{BUSY_MS, DURABILITY};
use crate::limits::BODY_BYTES_MAX;
use crate::record::Durability;
use crate::trust::words;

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
    pub fn json<T: serde::de::DeserializeOwned>(&self) -> Result<T, ClientError> {
        serde_json::from_slice(&self.body).map_err(|error| ClientError::BadAnswer {
            server: self.server.clone(),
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
        .timeout_connect(Some(connect_max))
        .middleware(ResolveFirst::new(connect_max, servers, stop))
        .max_idle_connections(IDLE_MAX)
        .max_idle_connections_per_host(IDLE_MAX)
        .user_agent(concat!("stegcluster/", env!("CARGO_PKG_VERSION")));
    let config = match servers.token() {
        Some(token) => config.middleware(token.clone()),
        None => config,
    };
    let connector = DefaultConnector::default().chain(TlsIfAsked(servers.roots().cloned()));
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
        None => {
            let mut request = agent.get(&url);
            for (name, value) in &outgoing.headers {
                request = request.header(*name, value);
            }
            request.config().timeout_global(Some(attempt_max)).build().call()
        }
        Some(body) => {
            let mut request = agent.post(&url);
            for (name, value) in &outgoing.headers {
                request = request.header(*name, value);
            }
            request.config().timeout_global(Some(attempt_max)).build().send(&body[..])
        }
    };
    let mut response = sent.map_err(|error| failed(server, &error))?;
    let status = response.status().as_u16();
    let retry_after = retry_after(response.headers());
    let durability = text_header(response.headers(), DURABILITY);
    let busy = text_header(response.headers(), BUSY_MS);
    let busy = busy.and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
    // An incomplete body counts as no answer, whatever the status says.
    let body = response
        .body_mut()
        .with_config()
        .limit(ANSWER_BYTES_MAX)
        .read_to_vec()
        .map_err(|error| failed(server, &error))?;
    if (200..300).contains(&status) {
        let durability = durability.and_then(|word| match word.as_str() {
            "local" => Some(Durability::Local),
            "quorum" => Some(Durability::Quorum),
            _ => None,
        });
        Ok(Reply { server: server.to_owned(), durability, busy, body })
    } else {
        Err(ClientError::refused(server, status, retry_after, &body))
    }
}

/// Streams the answer to a GET to `sink`, and returns the number of bytes. Waits at most
/// `begin_max` for the answer to begin. The rest has no timeout.
pub(crate) fn download(
    agent: &Agent,
    server: &str,
    path: &str,
    begin_max: Duration,
    sink: &mut dyn io::Write,
) -> Result<u64, ClientError> {
    let request = agent.get(format!("{server}{path}"));
    let request = request.config().timeout_recv_response(Some(begin_max)).build();
    let mut response = request.call().map_err(|error| failed(server, &error))?;
    let status = response.status().as_u16();
    if !(200..300).contains(&status) {
        let body = response.body_mut().read_to_vec().map_err(|error| failed(server, &error))?;
        return Err(ClientError::refused(server, status, None, &body));
    }
    let mut reader = response.into_body().into_reader();
    io::copy(&mut reader, sink).map_err(|error| ClientError::NoAnswer {
        server: server.to_owned(),
        cause: format!("the answer broke off: {}", plain(&error)),
    })
}

fn text_header(headers: &HeaderMap, name: &str) -> Option<String> {
    Some(headers.get(name)?.to_str().ok()?.to_owned())
}

/// Reads `Retry-After` in seconds (RFC 9110 section 10.2.3). Ignores a date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    text_header(headers, "retry-after")?.trim().parse().ok().map(Duration::from_secs)
}

/// Converts an error of ureq. Distinguishes requests that were never sent from those whose outcome
/// is unknown.
pub(crate) fn failed(server: &str, error: &ureq::Error) -> ClientError {
    let server = server.to_owned();
    if let Some(cause) = secured::mistrust(error) {
        return ClientError::Untrusted { server, cause };
    }
    if let Some(cause) = resolver::dial_error(error) {
        return ClientError::NotSent { server, cause: cause.to_string() };
    }
    // After any other TLS error, the server may have carried out the request.
    if let ureq::Error::Io(error) = error
        && words::is_certificate_missing(error)
    {
        let cause = "it asks for a node's certificate; is this a Raft port?".to_owned();
        return ClientError::Untrusted { server, cause };
    }
    let cause = match error {
        ureq::Error::Io(error) => plain(error),
        ureq::Error::Timeout(Timeout::Connect) => "no connection in time".to_owned(),
        ureq::Error::Timeout(_) => "timed out".to_owned(),
        ureq::Error::HostNotFound => "host not found".to_owned(),
        other => other.to_string(),
    };
    let not_sent = match error {
        ureq::Error::HostNotFound
        | ureq::Error::ConnectionFailed
        | ureq::Error::BadUri(_)
        | ureq::Error::Timeout(Timeout::Connect | Timeout::Resolve) => true,
        // These two kinds happen only while connecting. Others may also mean that an open
        // connection broke.
        ureq::Error::Io(error) => {
            matches!(
                error.kind(),
                io::ErrorKind::ConnectionRefused | io::ErrorKind::AddrNotAvailable
            )
        }
        _ => false,
    };
    if not_sent {
        ClientError::NotSent { server, cause }
    } else {
        ClientError::NoAnswer { server, cause }
    }
}

/// Describes common errors in plain words, without the operating system's error number.
fn plain(error: &io::Error) -> String {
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
