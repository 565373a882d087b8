//! Configures ureq's TLS to trust only the CAs that the user named, and explains failed handshakes.

use std::io::{self, ErrorKind};

use stegcluster_platform::auth::{RootCerts, certificates, tls_errors};
use ureq::tls::{Certificate, TlsConfig};
use ureq::unversioned::transport::{ConnectionDetails, Connector, DefaultConnector, Transport};

/// A failed TLS handshake, with its cause. The request was not sent.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub(super) struct UntrustedServer(String);

/// Returns settings that allow only TLS 1.3. Without `roots`, no server is trusted.
pub(super) fn tls_config(roots: Option<&RootCerts>) -> TlsConfig {
    let roots = roots.into_iter().flat_map(RootCerts::certificates);
    TlsConfig::builder()
        .root_certs(roots.map(|root| Certificate::from_der(root).to_owned()).into())
        .unversioned_rustls_crypto_provider(certificates::provider())
        .build()
}

/// Maps TLS handshake errors to [`UntrustedServer`]. ureq reports them as plain I/O errors, from
/// which the client could not tell that the request was never sent.
#[derive(Debug)]
pub(super) struct HandshakeConnector {
    pub connector: DefaultConnector,
    pub has_roots: bool,
}

impl Connector for HandshakeConnector {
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
        let cause = match tls_errors::explain(&error) {
            None if !closed => return Err(error.into()),
            _ if !self.has_roots => {
                "https:// needs the certificate of the nodes' CA: --ca FILE, or STEGCLUSTER_CA"
                    .into()
            }
            None => "the server closed the connection during the TLS handshake".into(),
            Some(cause) => cause,
        };
        Err(io::Error::other(UntrustedServer(cause)).into())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::time::Duration;

    use rustls::ServerConfig;
    use stegcluster_platform::auth::issue::{self, CertAuthority};
    use stegcluster_platform::auth::{Tls, TlsFiles};

    use super::*;
    use crate::client::{Client, ClientError, RetryPolicy, Servers, StopSignal};

    /// Sends a request to a server with `config`. Returns why the client does not trust the server.
    fn handshake_error(
        config: Arc<ServerConfig>,
        host: &str,
        roots: Option<RootCerts>,
    ) -> Option<String> {
        // The client resolves `localhost` by itself, so the system need not know that name.
        let ip = if host == "localhost" { "127.0.0.1" } else { host };
        let listener = TcpListener::bind((ip, 0)).unwrap();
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

    /// Connects to `host` and returns the handshake error, if any. `ca` issues the node's
    /// certificate for `days`; the client trusts the CAs in `trusted`.
    fn cert_error(ca: &CertAuthority, days: u32, host: &str, trusted: &str) -> Option<String> {
        let dir = tempfile::tempdir().unwrap();
        let (node, hosts) = ("n1".parse().unwrap(), ["10.0.0.1".to_owned()]);
        let issued = ca.node(&node, &hosts, days).unwrap();
        issue::write_node(dir.path(), ca.cert(), &issued).unwrap();
        let file = |name| dir.path().join(name);
        let files = TlsFiles {
            ca: file(issue::CA_CERT),
            cert: file(issue::NODE_CERT),
            key: file(issue::NODE_KEY),
            client: None,
        };
        let tls = Tls::read(node, files).unwrap();
        // Certificate expiry has a resolution of one second, so wait until the next second begins.
        let second = || stegcluster_platform::clock::unix_ms() / 1000;
        let issued_in = second();
        while days == 0 && second() == issued_in {
            std::thread::yield_now();
        }
        assert_eq!(tls.warnings().is_empty(), days > 0, "{:?}", tls.warnings());
        std::fs::write(file("trusted.pem"), trusted).unwrap();
        let roots = (!trusted.is_empty()).then(|| RootCerts::read(&file("trusted.pem")).unwrap());
        handshake_error(tls.client_server(), host, roots)
    }

    #[test]
    fn tls_1_2_is_rejected() {
        let (ca, _) = CertAuthority::new("test", 10).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, ca.cert()).unwrap();
        let config = ServerConfig::builder_with_protocol_versions(&[&rustls::version::TLS12])
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(rustls::server::ResolvesServerCertUsingSni::new()));
        let error = handshake_error(config.into(), "127.0.0.1", RootCerts::read(file.path()).ok());
        assert_eq!(error.as_deref(), Some("it does not speak TLS 1.3"));
    }

    #[test]
    fn certificate_for_another_address_is_explained() {
        if TcpListener::bind("127.0.0.2:0").is_err() {
            return stegcluster_fixtures::skip("127.0.0.2 is not a loopback address here");
        }
        let (ours, _) = CertAuthority::new("test", 10).unwrap();
        let error = cert_error(&ours, 5, "127.0.0.2", ours.cert()).unwrap();
        let expected = "its certificate is not for 127.0.0.2, but for 10.0.0.1, localhost,";
        assert!(error.starts_with(expected), "{error}");
    }

    #[test]
    fn certificate_errors_are_explained() {
        let (ours, _) = CertAuthority::new("test", 10).unwrap();
        let (other, _) = CertAuthority::new("test", 10).unwrap();
        assert_eq!(cert_error(&ours, 5, "localhost", ours.cert()), None);
        assert_eq!(cert_error(&ours, 5, "127.0.0.1", ours.cert()), None);
        assert_eq!(cert_error(&ours, 5, "127.0.0.1", &[other.cert(), ours.cert()].concat()), None);
        let error = cert_error(&ours, 5, "127.0.0.1", "").unwrap();
        assert!(error.contains("--ca FILE"), "{error}");
        let error = cert_error(&ours, 5, "localhost", other.cert()).unwrap();
        assert_eq!(error, "its certificate is not issued by a trusted CA");
        let error = cert_error(&ours, 0, "localhost", ours.cert()).unwrap();
        assert!(error.starts_with("its certificate expired on 20"), "{error}");
    }
}
