//! Opens single HTTP/1.1 connections with a deadline. There is no connection pool here. Begin with
//! [`http`].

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

use super::TcpStream;
use super::dns::{self, DnsError};
use super::handshake;
use super::noise::Untrusted;
use crate::auth::PeerTrust;
use crate::clock;
use crate::host::rt::RaftRt;
use crate::ident::NodeName;

/// How long a connection waits for the first lookup of a name. Shorter than the timeouts of most
/// messages, so that their errors blame DNS and not the peer.
const FIRST_LOOKUP_MAX: Duration = Duration::from_millis(100);
/// How long one address of a name is tried alone (RFC 8305 section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// The body of a message between nodes: whole, or streamed.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Returns a body that streams `chunks` until they end.
pub fn streamed(chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Body {
    StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))).boxed_unsync()
}

/// Why a connection could not be opened. The failure detector needs the difference: "refused"
/// proves that the machine is up but the process is gone, while a timeout proves nothing.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("connection refused")]
    Refused,
    #[error("no answer within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// The other side is not the expected node, or does not trust this one. Messages print the
    /// other side's address before this text.
    #[error("{0}")]
    Untrusted(String),
    #[error(transparent)]
    Dns(#[from] DnsError),
    #[error("{0}")]
    Other(io::Error),
}

impl From<Untrusted> for DialError {
    fn from(error: Untrusted) -> Self {
        match error {
            Untrusted::Said(words) => Self::Untrusted(words),
            Untrusted::Broke(error) => Self::Other(error),
        }
    }
}

/// Opens a TCP connection to `addr` (`HOST:PORT`). Returns it with the address that accepted it.
///
/// # Errors
/// See [`DialError`].
pub async fn connect(addr: &str, within: Duration) -> Result<(TcpStream, SocketAddr), DialError> {
    let addresses = dns::resolve(addr, FIRST_LOOKUP_MAX).await?;
    if let [only] = addresses[..] {
        return Ok((connect_to(only, within).await?, only));
    }
    // Happy Eyeballs (RFC 8305): try the next address when an attempt fails or is slow.
    let delay = ATTEMPT_DELAY.min(within / addresses.len() as u32);
    let (began, mut untried) = (clock::now(), addresses.into_iter());
    let mut attempts = FuturesUnordered::new();
    let mut failure = DialError::Timeout(within);
    loop {
        if let Some(address) = untried.next() {
            let left = within.saturating_sub(began.elapsed());
            attempts.push(async move { (connect_to(address, left).await, address) });
        }
        let Ok(ended) = tokio::time::timeout(delay, attempts.next()).await else { continue };
        match ended {
            None => return Err(failure),
            Some((Ok(stream), address)) => {
                dns::prefer(addr, Some(address));
                return Ok((stream, address));
            }
            Some((Err(DialError::Refused), address)) if dns::refusal_is_final(addr, address) => {
                return Err(DialError::Refused);
            }
            // Report a refusal rather than other errors, because it comes from the host itself.
            Some((Err(_), _)) if matches!(failure, DialError::Refused) => {}
            Some((Err(DialError::Timeout(_)), _)) => failure = DialError::Timeout(within),
            Some((Err(error), _)) => failure = error,
        }
    }
}

async fn connect_to(address: SocketAddr, within: Duration) -> Result<TcpStream, DialError> {
    let connecting = TcpStream::connect(address.to_string());
    let stream = match tokio::time::timeout(within, connecting).await {
        Err(_) => return Err(DialError::Timeout(within)),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            return Err(DialError::Refused);
        }
        Ok(Err(error)) => return Err(DialError::Other(error)),
        Ok(Ok(stream)) => stream,
    };
    // Disable Nagle's algorithm (RFC 896), so that small messages are sent at once.
    stream.set_nodelay(true).map_err(DialError::Other)?;
    Ok(stream)
}

/// An HTTP/1.1 connection to a peer. It closes when it is dropped.
pub struct Connection {
    pub sender: SendRequest<Body>,
    /// The payload of the connection's largest packet (TCP's maximum segment size).
    pub segment_bytes: Option<u32>,
    remote: SocketAddr,
}

impl Connection {
    /// Returns true if the connection is idle and `addr` still resolves to its other end.
    pub fn is_ready_for(&self, addr: &str) -> bool {
        self.sender.is_ready() && dns::cached(addr).contains(&self.remote)
    }
}

/// Opens an HTTP/1.1 connection to a peer, after the handshake that `trust` demands. Connecting and
/// the handshake may each take `within`. If nodes have certificates, only the node `expected` is
/// accepted.
///
/// # Errors
/// See [`DialError`].
pub async fn http(
    rt: &RaftRt,
    addr: &str,
    within: Duration,
    trust: &PeerTrust,
    expected: Option<&NodeName>,
) -> Result<Connection, DialError> {
    let (stream, remote) = connect(addr, within).await?;
    #[cfg(not(sim))]
    let segment_bytes = socket2::SockRef::from(&stream).tcp_mss().ok();
    #[cfg(sim)]
    let segment_bytes = None;
    let shaking = handshake::outgoing(stream, trust, expected);
    let shaken = tokio::time::timeout(within, shaking).await;
    let stream = shaken.map_err(|_| DialError::Timeout(within))??;
    let (sender, connection) = handshake(TokioIo::new(stream))
        .await
        .map_err(|error| DialError::Other(io::Error::other(error)))?;
    rt.spawn_until_stop("peer connection", async move {
        if let Err(error) = connection.await {
            tracing::trace!(cause = %error, "peer connection ended");
        }
    });
    Ok(Connection { sender, segment_bytes, remote })
}
