//! Opens single HTTP/1.1 connections with a deadline. There is no connection pool here. Begin with
//! [`http()`].

use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use stegcluster_api::limits::PEER_SILENCE_MAX;

use super::dns::{self, DnsError};
use super::handshake;
use super::noise::{self, HandshakeError};
use super::{TcpStream, TrafficClass};
use crate::auth::PeerAuth;
use crate::clock;
use crate::rt::RaftRt;

/// Timeout for the first lookup of a name. It is shorter than most RPC timeouts, so that a slow
/// lookup is reported as a DNS error.
const FIRST_LOOKUP_MAX: Duration = Duration::from_millis(100);
/// Delay before the next address is tried in parallel (RFC 8305 section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// The body of a peer message, buffered or streamed.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Returns a body that streams `chunks` until they end.
pub fn streamed(chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Body {
    StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))).boxed_unsync()
}

/// Why a connection failed. For the failure detector, `Refused` proves that the host is up and the
/// process is down, while `Timeout` is inconclusive.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum DialError {
    #[error("connection refused")]
    Refused,
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// Authentication failed on either side. Callers prefix the text with the peer's address.
    #[error("{0}")]
    Untrusted(String),
    #[error(transparent)]
    Dns(#[from] DnsError),
    #[error("{0}")]
    Other(io::Error),
}

impl From<HandshakeError> for DialError {
    fn from(error: HandshakeError) -> Self {
        match error {
            HandshakeError::Rejected(reason) => Self::Untrusted(reason),
            HandshakeError::OtherSecret => Self::Untrusted(error.to_string()),
            HandshakeError::Io(error) => Self::Other(error),
        }
    }
}

/// Opens a TCP connection to `addr` (`HOST:PORT`). Returns it with the address that accepted it.
pub async fn connect(
    addr: &str,
    class: TrafficClass,
    timeout: Duration,
) -> Result<(TcpStream, SocketAddr), DialError> {
    let addresses = dns::resolve(addr, FIRST_LOOKUP_MAX).await?;
    if let [only] = addresses[..] {
        return Ok((connect_to(only, class, timeout).await?, only));
    }
    // Happy Eyeballs (RFC 8305): try the next address when an attempt fails or is slow.
    let delay = ATTEMPT_DELAY.min(timeout / addresses.len() as u32);
    let started = clock::now();
    let mut untried = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = DialError::Timeout(timeout);
    loop {
        if let Some(address) = untried.next() {
            let remaining = timeout.saturating_sub(started.elapsed());
            attempts.push(async move { (connect_to(address, class, remaining).await, address) });
        }
        let Ok(result) = tokio::time::timeout(delay, attempts.next()).await else { continue };
        match result {
            None => return Err(failure),
            Some((Ok(stream), address)) => {
                dns::prefer(addr, Some(address));
                return Ok((stream, address));
            }
            Some((Err(DialError::Refused), address)) if dns::refusal_is_final(addr, address) => {
                return Err(DialError::Refused);
            }
            // Prefer "connection refused" to other errors, because it proves that the host is up.
            Some((Err(_), _)) if matches!(failure, DialError::Refused) => {}
            Some((Err(DialError::Timeout(_)), _)) => failure = DialError::Timeout(timeout),
            Some((Err(error), _)) => failure = error,
        }
    }
}

async fn connect_to(
    address: SocketAddr,
    class: TrafficClass,
    timeout: Duration,
) -> Result<TcpStream, DialError> {
    let connecting = class.connect(address);
    let stream = match tokio::time::timeout(timeout, connecting).await {
        Err(_) => return Err(DialError::Timeout(timeout)),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            return Err(DialError::Refused);
        }
        Ok(Err(error)) => return Err(DialError::Other(error)),
        Ok(Ok(stream)) => stream,
    };
    // Disable Nagle's algorithm (RFC 896), so that small messages are sent immediately.
    stream.set_nodelay(true).map_err(DialError::Other)?;
    Ok(stream)
}

/// An HTTP/1.1 connection to a peer. It closes when it is dropped.
pub struct Connection {
    /// Sends requests on this connection, one at a time.
    pub sender: SendRequest<Body>,
    remote: SocketAddr,
}

impl Connection {
    /// Returns true if the connection is idle and `addr` still resolves to its remote address.
    pub fn is_ready_for(&self, addr: &str) -> bool {
        self.sender.is_ready() && dns::cached(addr).contains(&self.remote)
    }
}

/// Opens an HTTP/1.1 connection to a peer, after the handshake that `auth` requires. Connecting and
/// the handshake may each take `timeout`. `on_reset` runs if the peer resets the idle connection.
pub async fn http(
    rt: &RaftRt,
    addr: &str,
    class: TrafficClass,
    timeout: Duration,
    auth: &PeerAuth,
    on_reset: impl FnOnce() + Send + 'static,
) -> Result<Connection, DialError> {
    let (stream, remote) = authenticate(addr, class, timeout, auth).await?;
    let (sender, connection) = handshake(TokioIo::new(stream))
        .await
        .map_err(|error| DialError::Other(io::Error::other(error)))?;
    rt.spawn_until_stop("peer connection", async move {
        if let Err(error) = connection.await {
            tracing::trace!(cause = %error, "peer connection ended");
            if is_reset(&error) {
                on_reset();
            }
        }
    });
    Ok(Connection { sender, remote })
}

/// Returns true if the peer has reset the connection, as it does when it crashes.
pub fn is_reset(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::ConnectionReset)
}

/// Connects to `addr`, and runs the handshake. Tries each key in turn, because the peer may know only
/// one of them, for example while the secret is being replaced.
async fn authenticate(
    addr: &str,
    class: TrafficClass,
    timeout: Duration,
    auth: &PeerAuth,
) -> Result<(handshake::Stream, SocketAddr), DialError> {
    let open = async || {
        let (stream, remote) = connect(addr, class, timeout).await?;
        super::limit_silence(&stream, PEER_SILENCE_MAX).map_err(DialError::Other)?;
        Ok::<_, DialError>((stream, remote))
    };
    let PeerAuth::Secret(keyring) = auth else {
        let (stream, remote) = open().await?;
        return Ok((Box::new(stream), remote));
    };
    let (mut key, fallbacks) = keyring.outgoing_keys();
    let mut fallbacks = fallbacks.into_iter();
    loop {
        let (stream, remote) = open().await?;
        let result = tokio::time::timeout(timeout, noise::connect(stream, keyring, key));
        match (result.await.map_err(|_| DialError::Timeout(timeout))?, fallbacks.next()) {
            (Ok(stream), _) => return Ok((Box::new(stream), remote)),
            (Err(HandshakeError::Rejected(_)), Some(fallback)) => key = fallback,
            (Err(error), _) => return Err(error.into()),
        }
    }
}
