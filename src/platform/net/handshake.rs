//! Transport security between a socket and HTTP: TLS for clients, and Noise for peers. `dial` has
//! the client's side.

use std::io;

use stegcluster_api::limits::{BODY_BYTES_MAX, UNAUTHENTICATED_BYTES_MAX};
use stegcluster_api::problem::{Code, Problem};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_rustls::TlsAcceptor;

use super::TcpStream;
use super::callers::Callers;
use super::client_socket::ClientSocket;
use super::noise::{self, HandshakeError, Result};
use crate::auth::{KeyKind, PeerAuth, Tls};

/// An established plain, TLS or Noise connection.
pub type Stream = Box<dyn ReadWrite>;

/// Combines `AsyncRead` and `AsyncWrite` for use as a trait object.
pub trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for S {}

/// An incoming connection after its handshake.
pub(super) struct EstablishedConn {
    pub stream: Stream,
    /// Only a Raft port with a secret has other kinds than [`KeyKind::Cluster`].
    pub key: KeyKind,
}

/// Which handshake a port requires.
#[derive(Debug, Clone)]
pub enum PortSecurity {
    /// The client port, with TLS if the node has a certificate.
    Clients(Option<Tls>),
    /// The Raft port, and where it reports who connects.
    Peers(PeerAuth, Callers),
}

impl PortSecurity {
    /// Returns how much a rejected connection may still send. A client reads its error response
    /// only after its upload.
    pub(super) fn discarded_bytes_max(&self) -> u64 {
        match self {
            Self::Clients(_) => BODY_BYTES_MAX,
            Self::Peers(..) => UNAUTHENTICATED_BYTES_MAX as u64,
        }
    }
}

/// The first byte of every TLS connection: a handshake record (RFC 8446 section 5.1).
const TLS_HANDSHAKE: u8 = 0x16;

/// Runs the server side of the handshake.
///
/// # Errors
/// See [`HandshakeError`]. A client that sends plain HTTP also receives an HTTP error.
pub(super) async fn accept(stream: TcpStream, security: &PortSecurity) -> Result<EstablishedConn> {
    match security {
        PortSecurity::Clients(None) => {
            let stream = ClientSocket::new(stream);
            Ok(EstablishedConn { stream: Box::new(stream), key: KeyKind::Cluster })
        }
        PortSecurity::Clients(Some(tls)) => {
            if first_byte(&stream).await? != TLS_HANDSHAKE {
                return Err(reject(stream, security).await);
            }
            let acceptor = TlsAcceptor::from(tls.server_config());
            let stream = acceptor.accept(ClientSocket::new(stream)).await?;
            Ok(EstablishedConn { stream: Box::new(stream), key: KeyKind::Cluster })
        }
        PortSecurity::Peers(PeerAuth::Open, _) => {
            Ok(EstablishedConn { stream: Box::new(stream), key: KeyKind::Cluster })
        }
        PortSecurity::Peers(PeerAuth::Secret(keyring), _) => {
            if !noise::HELLOS.contains(&first_byte(&stream).await?) {
                return Err(reject(stream, security).await);
            }
            let (mut stream, key) = noise::accept(stream, keyring).await?;
            if key == KeyKind::Cluster {
                stream.confirm_client().await?;
            }
            Ok(EstablishedConn { stream: Box::new(stream), key })
        }
    }
}

/// Waits for the first byte and returns it without consuming it.
#[cfg(not(feature = "simulation"))]
async fn first_byte(stream: &TcpStream) -> io::Result<u8> {
    let mut byte = [0];
    match stream.peek(&mut byte).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(byte[0]),
    }
}

/// Unused in simulations, where nodes need no handshake.
#[cfg(feature = "simulation")]
async fn first_byte(_stream: &TcpStream) -> io::Result<u8> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Rejects a client that uses the wrong protocol. An HTTP client receives an error response.
async fn reject(stream: TcpStream, security: &PortSecurity) -> HandshakeError {
    let byte = first_byte(&stream).await.unwrap_or(0);
    if !byte.is_ascii_uppercase() {
        return HandshakeError::rejected("it speaks neither HTTP nor the protocol of this port");
    }
    let (head, body) = match security {
        PortSecurity::Clients(_) => {
            let hint = "this port speaks TLS: write https:// before the address, and name the CA's \
                        certificate (stegcluster: --ca FILE, curl: --cacert FILE)";
            let json = serde_json::to_string(&Problem::new(Code::BadRequest, hint));
            ("400 Bad Request\r\ncontent-type: application/json", json.unwrap_or_default())
        }
        PortSecurity::Peers(..) => {
            let hint = "this is a Raft port, for nodes only; clients use the client port";
            ("403 Forbidden\r\ncontent-type: text/plain", hint.to_owned())
        }
    };
    // Ignore errors: the client may have disconnected.
    let _ = respond(stream, head, &body, security.discarded_bytes_max()).await;
    HandshakeError::rejected("it speaks plain HTTP")
}

/// Sends an HTTP response, where `head` is the status and headers. Has no timeout.
pub(super) async fn respond(
    mut stream: impl ReadWrite,
    head: &str,
    body: &str,
    discarded_bytes_max: u64,
) -> io::Result<()> {
    let response = format!(
        "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await?;
    // Read until EOF, because closing with unread data sends a reset that can discard the response.
    tokio::io::copy(&mut stream.take(discarded_bytes_max), &mut tokio::io::sink()).await.map(drop)
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use super::*;
    use crate::auth::{ClusterSecret, Keyring};
    use crate::net::TcpListener;

    async fn socket_pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn replayed_hello_does_not_complete_the_handshake() {
        let secret = ClusterSecret::from_bytes(b"sixteen bytes or more").unwrap();
        let hello = [&[noise::HELLO][..], &secret.handshake(true).write_message()].concat();
        let security =
            PortSecurity::Peers(PeerAuth::Secret(Keyring::configured(secret)), Callers::default());
        let (mut outgoing, incoming) = socket_pair().await;
        outgoing.write_all(&hello).await.unwrap();
        outgoing.shutdown().await.unwrap();
        assert!(matches!(accept(incoming, &security).await, Err(HandshakeError::Io(_))));
    }
}
