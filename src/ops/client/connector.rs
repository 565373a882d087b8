//! Opens the connections of ureq, and checks who is at the other end.
//!
//! The TLS of ureq takes no verifier, so it could not accept the pinned certificate of the own
//! node.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, ClientConnection, InvalidMessage, StreamOwned};
use stegcluster_platform::net::dial::DialError;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport,
    TransportAdapter,
};

use super::servers::{Provenance, Server, Servers};
use super::unix_transport::UnixTransport;

/// A failed TLS handshake, with its cause. The request was not sent.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub(super) struct UntrustedServer(String);

/// Connects with TCP, and with TLS for `https://`. Without TLS, it reaches the user's own nodes only
/// through their Unix sockets.
#[derive(Debug)]
pub(super) struct ServerConnector {
    tcp: TcpConnector,
    tls: Arc<ClientConfig>,
    has_authority: bool,
    /// The machine can lose the address of one of these at any time, also during a command.
    own_nodes: Vec<Server>,
}

impl ServerConnector {
    /// Returns a connector that accepts the certificates that `servers` trust.
    pub fn new(servers: &Servers) -> Self {
        let roots = servers.roots.clone().unwrap_or_default();
        let all = servers.iter().chain(servers.relays.iter().map(|relay| &relay.server));
        let is_own = |server: &&Server| matches!(server.provenance(), Provenance::OwnNode(_));
        Self {
            tcp: TcpConnector::default(),
            has_authority: roots.has_authority(),
            tls: Arc::new(roots.client_config()),
            own_nodes: all.filter(is_own).cloned().collect(),
        }
    }

    fn handshake(
        &self,
        details: &ConnectionDetails,
        tcp: Box<dyn Transport>,
    ) -> io::Result<TlsTransport> {
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut session =
            ClientConnection::new(Arc::clone(&self.tls), host).map_err(io::Error::other)?;
        let mut socket = TransportAdapter::new(tcp, details.current_time.clone());
        socket.set_timeout(details.timeout);
        session.complete_io(&mut socket)?;
        let config = details.config;
        let buffers = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        Ok(TlsTransport { stream: StreamOwned::new(session, socket), buffers })
    }

    /// Turns the `error` of a handshake into [`UntrustedServer`], unless the network has caused it.
    fn explain(&self, error: io::Error) -> io::Error {
        let is_closed =
            matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
        let cause = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(_)) if !self.has_authority => {
                "https:// needs the certificate of the nodes' CA: --ca FILE, or STEGCLUSTER_CA"
                    .into()
            }
            Some(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer
                | CertificateError::BadSignature
                | CertificateError::Other(_),
            )) => "its certificate is not issued by a trusted CA".into(),
            Some(rustls::Error::InvalidCertificate(cause)) => cause.to_string(),
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
                "it does not speak TLS".into()
            }
            Some(other) => format!("the handshake of TLS 1.3 failed: {other}"),
            None if is_closed => "the server closed the connection during the TLS handshake".into(),
            None => return error,
        };
        io::Error::other(UntrustedServer(cause))
    }
}

impl Connector for ServerConnector {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails,
        chained: Option<()>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let address = details.uri.authority().map(|authority| authority.as_str());
        let own = self.own_nodes.iter().find(|it| Some(it.address()) == address);
        if own.is_some_and(|own| !own.is_trusted()) {
            let cause = io::Error::other("this machine no longer has its address");
            return Err(io::Error::other(DialError::Other(cause)).into());
        }
        if let Some(Provenance::OwnNode(key)) = own.map(Server::provenance)
            && !details.needs_tls()
        {
            let key =
                key.ok_or_else(|| io::Error::other(UntrustedServer("it needs https://".into())))?;
            return Ok(Some(UnixTransport::connect(key, details)?.boxed()));
        }
        let Some(tcp) = self.tcp.connect(details, chained)? else { return Ok(None) };
        if !details.needs_tls() {
            return Ok(Some(tcp.boxed()));
        }
        let tls = self.handshake(details, tcp.boxed()).map_err(|error| self.explain(error))?;
        Ok(Some(tls.boxed()))
    }
}

struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsTransport")
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, bytes: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        let Self { stream, buffers } = self;
        stream.sock.set_timeout(timeout);
        Ok(stream.write_all(&buffers.output()[..bytes])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        let Self { stream, buffers } = self;
        stream.sock.set_timeout(timeout);
        let bytes = stream.read(buffers.input_append_buf())?;
        buffers.input_appended(bytes);
        Ok(bytes > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::path::Path;
    use std::time::Duration;

    use rustls::ServerConfig;
    use stegcluster_fixtures::certs::{TestCa, write_self_signed};
    use stegcluster_platform::auth::{RootCerts, Tls, TlsFiles};

    use super::*;
    use crate::client::{Client, ClientError, RetryPolicy, StopSignal};

    /// Sends a request to a server with `config`. Returns why the client does not trust the server.
    fn handshake_error(
        config: Arc<ServerConfig>,
        host: &str,
        roots: Option<RootCerts>,
    ) -> Option<String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut servers: Servers =
            format!("https://{host}:{}", listener.local_addr().unwrap().port()).parse().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let connection = rustls::ServerConnection::new(config.clone()).unwrap();
                let mut stream = rustls::StreamOwned::new(connection, stream.unwrap());
                if stream.read(&mut [0; 4096]).is_ok() {
                    return stream
                        .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
                        .unwrap();
                }
            }
        });
        if let Some(roots) = roots {
            servers = servers.with_roots(roots);
        }
        let timeout = Duration::from_secs(60);
        let client = Client::new(
            servers,
            RetryPolicy { connect_timeout: timeout, ..RetryPolicy::default() },
            StopSignal::new(),
        );
        match client.ready(client.servers().nth(0), false, timeout) {
            Ok(_) => None,
            Err(ClientError::Untrusted { cause, .. }) => Some(cause),
            Err(other) => panic!("{other:?}"),
        }
    }

    fn node(dir: &Path) -> Tls {
        Tls::read(TlsFiles { cert: dir.join("node.pem"), key: dir.join("node.key"), ca: None })
            .unwrap()
    }

    #[test]
    fn certificate_needs_a_trusted_issuer_the_host_name_and_valid_dates() {
        let temp = tempfile::tempdir().unwrap();
        let path = |name| temp.path().join(name);
        let ca = TestCa::default();
        ca.write_node(&path("good"), &["localhost"]);
        ca.write_expired_node(&path("expired"), &["localhost"]);
        TestCa::default().write_node(&path("foreign"), &["localhost"]);
        write_self_signed(&path("self"), &["localhost"]);
        write_self_signed(&path("twin"), &["localhost"]);
        for (served, host, trusted, expected) in [
            ("good", "localhost", "good/ca.pem", "accepted"),
            ("good", "127.0.0.1", "good/ca.pem", "not valid for name"),
            ("good", "localhost", "nothing", "--ca FILE"),
            ("expired", "localhost", "good/ca.pem", "certificate expired"),
            ("foreign", "localhost", "good/ca.pem", "not issued by a trusted CA"),
            ("self", "localhost", "self/node.pem", "accepted"),
            ("self", "127.0.0.1", "self/node.pem", "not valid for name"),
            ("twin", "localhost", "self/node.pem", "not issued by a trusted CA"),
        ] {
            let roots = RootCerts::read(&path(trusted)).ok();
            let error = handshake_error(node(&path(served)).server_config(), host, roots);
            let outcome = error.as_deref().unwrap_or("accepted");
            assert!(outcome.contains(expected), "{served} at {host}: {outcome}");
        }
    }

    #[test]
    fn only_the_pinned_certificate_is_accepted_under_any_name() {
        let dir = tempfile::tempdir().unwrap();
        let [own, other] = [(); 2].map(|()| {
            write_self_signed(dir.path(), &["steg.example"]);
            node(dir.path())
        });
        let roots = Some(RootCerts::pinned([own.certificate()]));
        assert_eq!(handshake_error(own.server_config(), "127.0.0.1", roots.clone()), None);
        assert!(handshake_error(other.server_config(), "127.0.0.1", roots).is_some());
    }
}
