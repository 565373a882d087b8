//! The layer between a socket and HTTP: plain TCP, TLS, or encryption with the cluster's secret.
//! Begin with `incoming` and `outgoing`, which do the handshakes.

use std::io;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::TcpStream;
use super::noise::{self, Untrusted};
use crate::auth::{PeerTrust, Proven, Tls};
use crate::ident::NodeName;

/// A connection after its handshake: plain, with TLS, or encrypted with the cluster's secret.
pub type Stream = Box<dyn ReadWrite>;

/// Both traits in one, because `dyn` accepts only one.
pub trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for S {}

/// An incoming connection after its handshake.
pub(super) struct Shaken {
    pub stream: Stream,
    /// The node names in the caller's certificate.
    pub proven: Proven,
    /// The caller does not know the cluster's secret.
    pub stranger: bool,
}

/// Which handshake a port demands.
#[derive(Debug, Clone)]
pub enum Guard {
    /// The client port, with TLS if the node has certificates.
    Clients(Option<Tls>),
    /// The Raft port.
    Peers(PeerTrust),
}

/// Returns the error text for somebody who sends plain HTTP to an encrypted port.
fn advice(guard: &Guard) -> &'static str {
    match guard {
        Guard::Clients(_) => {
            "this port speaks TLS: write https:// before the address, and name the CA's \
             certificate (stegcluster: --ca FILE, curl: --cacert FILE)"
        }
        Guard::Peers(PeerTrust::Secret(_)) => {
            "this is a Raft port, for nodes only; clients use the client port"
        }
        Guard::Peers(_) => {
            "this is a Raft port, and it speaks TLS: set tls.ca, tls.cert and tls.key on every \
             node; clients use the client port"
        }
    }
}

/// Does the handshake on a connection that this node opened. If nodes have certificates, only the
/// node `expected` is accepted. A shared secret does not tell nodes apart.
///
/// # Errors
/// See [`Untrusted`].
pub(super) async fn outgoing(
    stream: TcpStream,
    trust: &PeerTrust,
    expected: Option<&NodeName>,
) -> Result<Stream, Untrusted> {
    let tls = match trust {
        PeerTrust::Open => return Ok(Box::new(stream)),
        PeerTrust::Secret(keyring) => {
            return Ok(Box::new(noise::outgoing(stream, keyring).await?));
        }
        PeerTrust::Tls(tls) => tls,
    };
    // TLS needs a server name, but it is neither sent nor checked here: certificates of nodes are
    // checked by node name below.
    let nobody = ServerName::try_from("node.stegcluster.invalid").expect("it is a DNS name");
    let connector = TlsConnector::from(tls.peer_client());
    let stream = connector.connect(nobody, stream).await.map_err(Untrusted::of)?;
    if let Some(expected) = expected {
        let names = Tls::names(stream.get_ref().1.peer_certificates());
        if !names.contains(expected) {
            let names: Vec<&str> = names.iter().map(NodeName::as_str).collect();
            let names = names.join(", ");
            return Err(Untrusted::Said(format!(
                "its certificate is for {names}, not for {expected}"
            )));
        }
    }
    Ok(Box::new(stream))
}

/// Does the handshake on an incoming connection.
///
/// # Errors
/// See [`Untrusted`]. A caller that sent plain HTTP has got an explanation.
pub(super) async fn incoming(stream: TcpStream, guard: &Guard) -> Result<Shaken, Untrusted> {
    let config = match guard {
        Guard::Clients(None) | Guard::Peers(PeerTrust::Open) => {
            return Ok(Shaken { stream: Box::new(stream), proven: None, stranger: false });
        }
        Guard::Clients(Some(tls)) => tls.client_server(),
        Guard::Peers(PeerTrust::Tls(tls)) => tls.peer_server(),
        Guard::Peers(PeerTrust::Secret(keyring)) => {
            if !matches!(first_byte(&stream).await?, noise::HELLO | noise::STRANGER) {
                return Err(turn_away(stream, guard).await);
            }
            let (stream, stranger) = noise::incoming(stream, keyring).await?;
            return Ok(Shaken { stream: Box::new(stream), proven: None, stranger });
        }
    };
    /// The first byte of every TLS connection: a handshake record (RFC 8446 section 5.1).
    const HANDSHAKE: u8 = 0x16;
    if first_byte(&stream).await? != HANDSHAKE {
        return Err(turn_away(stream, guard).await);
    }
    let stream = TlsAcceptor::from(config).accept(stream).await.map_err(Untrusted::of)?;
    let proven = match guard {
        Guard::Clients(_) => None,
        Guard::Peers(_) => Some(Tls::names(stream.get_ref().1.peer_certificates())),
    };
    Ok(Shaken { stream: Box::new(stream), proven, stranger: false })
}

/// Waits for the first byte and returns it without consuming it.
#[cfg(not(sim))]
async fn first_byte(stream: &TcpStream) -> io::Result<u8> {
    let mut byte = [0];
    match stream.peek(&mut byte).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(byte[0]),
    }
}

/// Unused in simulations, where nodes need no handshake.
#[cfg(sim)]
async fn first_byte(_stream: &TcpStream) -> io::Result<u8> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Rejects a caller that uses another protocol. If that is HTTP, the caller gets an HTTP answer.
async fn turn_away(stream: TcpStream, guard: &Guard) -> Untrusted {
    let byte = first_byte(&stream).await.unwrap_or(0);
    if !byte.is_ascii_uppercase() {
        return Untrusted::says("it speaks neither HTTP nor the protocol of this port");
    }
    let advice = advice(guard);
    let body = match guard {
        Guard::Clients(_) => {
            let problem =
                crate::api::problem::Problem::new(crate::api::problem::Code::BadRequest, advice);
            serde_json::to_string(&problem).unwrap_or_default()
        }
        Guard::Peers(_) => advice.to_owned(),
    };
    let head = match guard {
        Guard::Clients(_) => "400 Bad Request\r\ncontent-type: application/json",
        Guard::Peers(_) => "403 Forbidden\r\ncontent-type: text/plain",
    };
    // Ignore errors: the caller may have disconnected.
    let _ = answer(stream, head, &body).await;
    Untrusted::says("it speaks plain HTTP")
}

/// Sends an HTTP answer and ends the connection. `head` is the status and some headers. Then reads
/// until the other side closes: closing a connection with unread data would reset it, and could
/// destroy the answer on its way. This function has no timeout of its own.
pub(super) async fn answer(mut stream: TcpStream, head: &str, body: &str) -> io::Result<()> {
    let answer = format!(
        "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}
