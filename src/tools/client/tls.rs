//! Configures ureq's TLS to trust only the CAs that the user named, and explains failed handshakes.

use std::io::{self, ErrorKind};

use ureq::tls::{Certificate, TlsConfig};
use ureq::unversioned::transport::{ConnectionDetails, Connector, DefaultConnector, Transport};

use crate::auth::{Roots, certificates, tls_errors};

/// Nothing was sent, because the server is not trusted. The text follows the server's name in the
/// error.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub(super) struct NoTrust(String);

/// Returns settings that allow only TLS 1.3. Without `roots`, no server is trusted.
pub(super) fn tls_config(roots: Option<&Roots>) -> TlsConfig {
    let roots = roots.into_iter().flat_map(Roots::certificates);
    TlsConfig::builder()
        .root_certs(roots.map(|root| Certificate::from_der(root).to_owned()).into())
        .unversioned_rustls_crypto_provider(certificates::provider())
        .build()
}

/// Turns the handshake errors of ureq's connector into [`NoTrust`]. ureq reports them like errors
/// of an open connection, after which the outcome of a request would be unknown.
#[derive(Debug)]
pub(super) struct HandshakeErrors {
    pub connector: DefaultConnector,
    pub has_roots: bool,
}

impl Connector for HandshakeErrors {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails,
        chained: Option<()>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let error = match self.connector.connect(details, chained) {
            Err(ureq::Error::Io(error)) if details.needs_tls() => error,
            other => return other,
        };
        let closed = matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
        let cause = match tls_errors::of(&error) {
            None if !closed => return Err(error.into()),
            _ if !self.has_roots => {
                "https:// needs the certificate of the nodes' CA: --ca FILE, or STEGCLUSTER_CA"
                    .into()
            }
            None => "it closed the connection during the TLS handshake".into(),
            Some(cause) => cause,
        };
        Err(io::Error::other(NoTrust(cause)).into())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::time::Duration;

    use rustls::ServerConfig;

    use super::*;
    use crate::auth::issue::{self, Authority};
    use crate::auth::{Tls, TlsFiles};
    use crate::tools::client::{Client, ClientError, Patience, Servers, Stop};

    /// Sends a request to a server with `config`. Returns why the client does not trust the server.
    fn handshake_error(
        config: Arc<ServerConfig>,
        host: &str,
        roots: Option<Roots>,
    ) -> Option<String> {
        let listener = TcpListener::bind((host, 0)).unwrap();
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
            servers = servers.trusting(roots);
        }
        let timeout = Duration::from_secs(20);
        let client = Client::new(
            servers,
            Patience { connect_max: timeout, ..Patience::default() },
            Stop::new(),
        );
        match client.ready(client.servers().nth(0), timeout) {
            Ok(_) => None,
            Err(ClientError::Untrusted { cause, .. }) => Some(cause),
            Err(other) => panic!("{other:?}"),
        }
    }

    /// Connects to a node as `host`, and returns what the client says is wrong. The node's
    /// certificate is issued by `ca` and valid for `days`; the client trusts the CAs in `trusted`.
    fn wrong(ca: &Authority, days: u32, host: &str, trusted: &str) -> Option<String> {
        let folder = tempfile::tempdir().unwrap();
        let (node, hosts) = ("n1".parse().unwrap(), ["10.0.0.1".to_owned()]);
        let issued = ca.node(&node, &hosts, days).unwrap();
        issue::write_node(folder.path(), ca.cert(), &issued).unwrap();
        let file = |name| folder.path().join(name);
        let files = TlsFiles {
            ca: file(issue::CA_CERT),
            cert: file(issue::NODE_CERT),
            key: file(issue::NODE_KEY),
            client: None,
        };
        let tls = Tls::read(node, files).unwrap();
        // A certificate is valid until the end of its last second, so wait for the next one.
        let second = || crate::clock::unix_ms() / 1000;
        let issued_in = second();
        while days == 0 && second() == issued_in {
            std::thread::yield_now();
        }
        assert_eq!(tls.warnings().is_empty(), days > 0, "{:?}", tls.warnings());
        std::fs::write(file("trusted.pem"), trusted).unwrap();
        let roots = (!trusted.is_empty()).then(|| Roots::read(&file("trusted.pem")).unwrap());
        handshake_error(tls.client_server(), host, roots)
    }

    #[test]
    fn tls_1_2_is_refused() {
        let (ca, _) = Authority::new("test", 10).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, ca.cert()).unwrap();
        let config = ServerConfig::builder_with_protocol_versions(&[&rustls::version::TLS12])
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(rustls::server::ResolvesServerCertUsingSni::new()));
        let error = handshake_error(config.into(), "127.0.0.1", Roots::read(file.path()).ok());
        assert_eq!(error.as_deref(), Some("it does not speak TLS 1.3"));
    }

    #[test]
    fn certificate_errors_are_explained() {
        let (ours, _) = Authority::new("test", 10).unwrap();
        let (other, _) = Authority::new("test", 10).unwrap();
        assert_eq!(wrong(&ours, 5, "localhost", ours.cert()), None);
        assert_eq!(wrong(&ours, 5, "127.0.0.1", ours.cert()), None);
        assert_eq!(wrong(&ours, 5, "127.0.0.1", &[other.cert(), ours.cert()].concat()), None);
        // Other systems have only one loopback address.
        if cfg!(target_os = "linux") {
            let said = wrong(&ours, 5, "127.0.0.2", ours.cert()).unwrap();
            let for_others = "its certificate is not for 127.0.0.2, but for 10.0.0.1, localhost,";
            assert!(said.starts_with(for_others), "{said}");
        }
        let said = wrong(&ours, 5, "127.0.0.1", "").unwrap();
        assert!(said.contains("--ca FILE"), "{said}");
        let said = wrong(&ours, 5, "localhost", other.cert()).unwrap();
        assert_eq!(said, "its certificate is not of the CA that is trusted here");
        let said = wrong(&ours, 0, "localhost", ours.cert()).unwrap();
        assert!(said.starts_with("its certificate expired on 20"), "{said}");
    }
}
