//! Transport security between a socket and HTTP: none, TLS or Noise. Begin with `accept` and
//! `connect`.

use std::io;

use itertools::Itertools as _;
use rustls::pki_types::ServerName;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits::{BODY_BYTES_MAX, UNAUTHENTICATED_BYTES_MAX};
use stegcluster_api::problem::{Code, Problem};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::TcpStream;
use super::noise::{self, HandshakeError, Result};
use super::revocable::RevocableStream;
use crate::auth::{CertNames, KeyKind, PeerAuth, Tls};

/// An established plain, TLS or Noise connection.
pub type Stream = Box<dyn ReadWrite>;

/// Combines `AsyncRead` and `AsyncWrite` for use as a trait object.
pub trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for S {}

/// An incoming connection after its handshake.
pub(super) struct EstablishedConn {
    pub stream: Stream,
    /// The node names in the peer's certificate.
    pub cert_names: CertNames,
    /// Only a Raft port with a secret has other kinds than [`KeyKind::Cluster`].
    pub key: KeyKind,
}

/// Which handshake a port requires.
#[derive(Debug, Clone)]
pub enum PortSecurity {
    /// The client port, with TLS if the node has certificates.
    Clients(Option<Tls>),
    /// The Raft port.
    Peers(PeerAuth),
}

impl PortSecurity {
    /// Returns how much a rejected connection may still send. A client reads its error response
    /// only after its upload.
    pub(super) fn discarded_bytes_max(&self) -> u64 {
        match self {
            Self::Clients(_) => BODY_BYTES_MAX,
            Self::Peers(_) => UNAUTHENTICATED_BYTES_MAX as u64,
        }
    }
}

/// Returns the error text for a client that sends plain HTTP to an encrypted port.
fn hint(security: &PortSecurity) -> &'static str {
    match security {
        PortSecurity::Clients(_) => {
            "this port speaks TLS: write https:// before the address, and name the CA's \
             certificate (stegcluster: --ca FILE, curl: --cacert FILE)"
        }
        PortSecurity::Peers(PeerAuth::Secret(_)) => {
            "this is a Raft port, for nodes only; clients use the client port"
        }
        PortSecurity::Peers(_) => {
            "this is a Raft port, and it speaks TLS: set tls.ca, tls.cert and tls.key on every \
             node; clients use the client port"
        }
    }
}

/// Runs the client side of the handshake. With TLS, only the node `expected` is accepted. A shared
/// secret cannot identify individual nodes.
///
/// # Errors
/// See [`HandshakeError`].
pub(super) async fn connect(
    stream: TcpStream,
    auth: &PeerAuth,
    expected: Option<&NodeName>,
) -> Result<Stream> {
    let tls = match auth {
        PeerAuth::Open => return Ok(Box::new(stream)),
        PeerAuth::Secret(keyring) => {
            return Ok(Box::new(noise::connect(stream, keyring).await?));
        }
        PeerAuth::Tls(tls) => tls,
    };
    // rustls requires a server name, but it is neither sent nor verified. The node name is verified
    // below instead.
    let placeholder = ServerName::try_from("node.stegcluster.invalid").expect("it is a DNS name");
    let revoked = tls.ca_dropped();
    let connector = TlsConnector::from(tls.peer_client());
    let stream = connector.connect(placeholder, stream).await.map_err(HandshakeError::from_tls)?;
    if let Some(expected) = expected {
        let names = Tls::names(stream.get_ref().1.peer_certificates());
        if !names.contains(expected) {
            let names = names.iter().join(", ");
            let reason = format!("its certificate is for {names}, not for {expected}");
            return Err(HandshakeError::Rejected(reason));
        }
    }
    Ok(Box::new(RevocableStream::new(stream, revoked)))
}

/// Runs the server side of the handshake.
///
/// # Errors
/// See [`HandshakeError`]. A client that sends plain HTTP also receives an HTTP error.
pub(super) async fn accept(stream: TcpStream, security: &PortSecurity) -> Result<EstablishedConn> {
    let revoked = match security {
        PortSecurity::Peers(PeerAuth::Tls(tls)) => Some(tls.ca_dropped()),
        _ => None,
    };
    let config = match security {
        PortSecurity::Clients(None) | PortSecurity::Peers(PeerAuth::Open) => {
            return Ok(EstablishedConn {
                stream: Box::new(stream),
                cert_names: None,
                key: KeyKind::Cluster,
            });
        }
        PortSecurity::Clients(Some(tls)) => tls.client_server(),
        PortSecurity::Peers(PeerAuth::Tls(tls)) => tls.peer_server(),
        PortSecurity::Peers(PeerAuth::Secret(keyring)) => {
            if !noise::HELLOS.contains(&first_byte(&stream).await?) {
                return Err(reject(stream, security).await);
            }
            let (mut stream, key) = noise::accept(stream, keyring).await?;
            if key == KeyKind::Cluster {
                stream.confirm_client().await?;
            }
            return Ok(EstablishedConn { stream: Box::new(stream), cert_names: None, key });
        }
    };
    /// The first byte of every TLS connection: a handshake record (RFC 8446 section 5.1).
    const HANDSHAKE: u8 = 0x16;
    if first_byte(&stream).await? != HANDSHAKE {
        return Err(reject(stream, security).await);
    }
    let stream =
        TlsAcceptor::from(config).accept(stream).await.map_err(HandshakeError::from_tls)?;
    let cert_names = match security {
        PortSecurity::Clients(_) => None,
        PortSecurity::Peers(_) => Some(Tls::names(stream.get_ref().1.peer_certificates())),
    };
    let stream: Stream = match revoked {
        Some(revoked) => Box::new(RevocableStream::new(stream, revoked)),
        None => Box::new(stream),
    };
    Ok(EstablishedConn { stream, cert_names, key: KeyKind::Cluster })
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

/// Rejects a client that uses the wrong protocol. An HTTP client receives an error response, and a
/// node without TLS an alert.
async fn reject(stream: TcpStream, security: &PortSecurity) -> HandshakeError {
    let byte = first_byte(&stream).await.unwrap_or(0);
    if noise::HELLOS.contains(&byte) {
        // Ignore errors: the node may have disconnected.
        let _ = send_last(stream, &[noise::TLS_ALERT], UNAUTHENTICATED_BYTES_MAX as u64).await;
        return HandshakeError::rejected("it is a node without TLS");
    }
    if !byte.is_ascii_uppercase() {
        return HandshakeError::rejected("it speaks neither HTTP nor the protocol of this port");
    }
    let hint = hint(security);
    let (head, body) = match security {
        PortSecurity::Clients(_) => {
            let json = serde_json::to_string(&Problem::new(Code::BadRequest, hint));
            ("400 Bad Request\r\ncontent-type: application/json", json.unwrap_or_default())
        }
        PortSecurity::Peers(_) => ("403 Forbidden\r\ncontent-type: text/plain", hint.to_owned()),
    };
    // Ignore errors: the client may have disconnected.
    let _ = respond(stream, head, &body, security.discarded_bytes_max()).await;
    HandshakeError::rejected("it speaks plain HTTP")
}

/// Sends an HTTP response, where `head` is the status and headers. Has no timeout.
pub(super) async fn respond(
    stream: impl ReadWrite,
    head: &str,
    body: &str,
    discarded_bytes_max: u64,
) -> io::Result<()> {
    let response = format!(
        "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    send_last(stream, response.as_bytes(), discarded_bytes_max).await
}

/// Sends `bytes`. Then reads until EOF, because closing with unread data sends a reset that can
/// discard them.
async fn send_last(
    mut stream: impl ReadWrite,
    bytes: &[u8],
    discarded_bytes_max: u64,
) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(discarded_bytes_max), &mut tokio::io::sink()).await.map(drop)
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use std::sync::Arc;

    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::{ClientConfig, RootCertStore, version};

    use super::*;
    use crate::auth::issue::{self, CertAuthority};
    use crate::auth::{ClusterSecret, Keyring, TlsFiles};
    use crate::net::TcpListener;

    fn new_ca() -> CertAuthority {
        CertAuthority::new("test", 10).unwrap().0
    }

    /// Returns the configuration of a node that has a certificate from `ca`, and trusts `trusted`.
    fn node(name: &str, ca: &CertAuthority, trusted: &[&CertAuthority]) -> Tls {
        let (dir, name) = (tempfile::tempdir().unwrap(), name.parse().unwrap());
        let trusted: String = trusted.iter().map(|ca| ca.cert()).collect();
        issue::write_node(dir.path(), &trusted, &ca.node(&name, &[], 5).unwrap()).unwrap();
        let [ca, cert, key] =
            [issue::CA_CERT, issue::NODE_CERT, issue::NODE_KEY].map(|file| dir.path().join(file));
        Tls::read(name, TlsFiles { ca, cert, key, client: None }).unwrap()
    }

    async fn socket_pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    /// Returns true if both sides complete the handshake.
    async fn connects(client: &Tls, server: &Tls, expected: &str) -> bool {
        let (outgoing, incoming) = socket_pair().await;
        let (auth, expected) = (PeerAuth::Tls(client.clone()), expected.parse().unwrap());
        let security = PortSecurity::Peers(PeerAuth::Tls(server.clone()));
        let (connected, accepted) =
            tokio::join!(connect(outgoing, &auth, Some(&expected)), accept(incoming, &security));
        connected.is_ok() && accepted.is_ok()
    }

    #[tokio::test]
    async fn node_cannot_accept_connections_in_place_of_another() {
        let ca = new_ca();
        let [n1, n2] = ["n1", "n2"].map(|name| node(name, &ca, &[&ca]));
        assert!(connects(&n1, &n2, "n2").await);
        assert!(!connects(&n1, &n2, "n3").await);
    }

    #[tokio::test]
    async fn old_certificates_work_until_their_ca_is_deleted() {
        let (old, new) = (new_ca(), new_ca());
        let revoked = node("n2", &old, &[&old, &new]);
        for (trusted, is_accepted) in [(&[&old, &new][..], true), (&[&new][..], false)] {
            let renewed = node("n1", &new, trusted);
            assert_eq!(connects(&renewed, &revoked, "n2").await, is_accepted);
            assert_eq!(connects(&revoked, &renewed, "n1").await, is_accepted);
        }
    }

    #[tokio::test]
    async fn client_port_accepts_only_tls_1_3() {
        let ca = new_ca();
        let security = PortSecurity::Clients(Some(node("n1", &ca, &[&ca])));
        for (version, is_accepted) in [(&version::TLS13, true), (&version::TLS12, false)] {
            let mut roots = RootCertStore::empty();
            roots.add(CertificateDer::from_pem_slice(ca.cert().as_bytes()).unwrap()).unwrap();
            let config = ClientConfig::builder_with_protocol_versions(&[version])
                .with_root_certificates(roots)
                .with_no_client_auth();
            let connector = TlsConnector::from(Arc::new(config));
            let (outgoing, incoming) = socket_pair().await;
            let connecting = connector.connect("localhost".try_into().unwrap(), outgoing);
            let (_client, accepted) = tokio::join!(connecting, accept(incoming, &security));
            assert_eq!(accepted.is_ok(), is_accepted, "{version:?}");
        }
    }

    #[tokio::test]
    async fn node_without_tls_learns_that_its_peer_requires_it() {
        let ca = new_ca();
        let security = PortSecurity::Peers(PeerAuth::Tls(node("n1", &ca, &[&ca])));
        let secret = ClusterSecret::from_bytes(b"sixteen bytes or more").unwrap();
        let auth = PeerAuth::Secret(Keyring::configured(secret));
        let (outgoing, incoming) = socket_pair().await;
        let (connected, _) =
            tokio::join!(connect(outgoing, &auth, None), accept(incoming, &security));
        assert!(
            matches!(connected, Err(HandshakeError::Rejected(it)) if it.contains("requires TLS"))
        );
    }

    #[tokio::test]
    async fn replayed_hello_does_not_complete_the_handshake() {
        let secret = ClusterSecret::from_bytes(b"sixteen bytes or more").unwrap();
        let hello = [&[noise::HELLO][..], &secret.handshake(true).write_message()].concat();
        let security = PortSecurity::Peers(PeerAuth::Secret(Keyring::configured(secret)));
        let (mut outgoing, incoming) = socket_pair().await;
        outgoing.write_all(&hello).await.unwrap();
        outgoing.shutdown().await.unwrap();
        assert!(matches!(accept(incoming, &security).await, Err(HandshakeError::Io(_))));
    }
}
