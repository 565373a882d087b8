//! Checks that a certificate belongs to a node.
//!
//! A node's certificate contains the node's name as a URI, `stegcluster://node/NAME`, among its
//! subject alternative names (RFC 5280 section 4.2.1.6). A host name would not be enough: the same
//! CA may issue a certificate for host `n1` to a web server or a client, which are not nodes.
//! Also, nodes may move to other hosts, but keep their names.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use super::certificates::{node_names, provider};

/// The certificate is valid, but does not belong to a node.
#[derive(Debug, thiserror::Error)]
#[error("the certificate names no node (stegcluster://node/NAME)")]
struct MissingNodeName;

fn require_node_name(certificate: &CertificateDer<'_>) -> Result<(), Error> {
    if node_names(certificate).is_empty() {
        let other = OtherError(Arc::new(MissingNodeName));
        return Err(Error::InvalidCertificate(CertificateError::Other(other)));
    }
    Ok(())
}

/// Accepts any node certificate from the cluster's CA, as client or server. The caller must check
/// that the name is the expected one.
#[derive(Debug)]
pub(super) struct NodeVerifier {
    roots: Arc<RootCertStore>,
    /// Checks the certificates of clients, and the signatures of both sides.
    clients: Arc<dyn ClientCertVerifier>,
}

impl NodeVerifier {
    /// Creates a verifier that trusts `roots`.
    pub fn new(roots: Arc<RootCertStore>) -> Result<Self, String> {
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        Ok(Self { roots, clients: clients.build().map_err(|error| error.to_string())? })
    }

    /// Verifies a server's certificate chain.
    ///
    /// # Errors
    /// The certificate does not belong to a node, is not issued by our CA, or is not valid at
    /// `now`.
    pub fn check_server(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = provider().signature_verification_algorithms.all;
        let roots = &self.roots;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)?;
        require_node_name(end_entity)
    }
}

/// The methods that the client and server verifiers share.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.clients.verify_tls12_signature(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.clients.verify_tls13_signature(message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.clients.supported_verify_schemes()
        }
    };
}

impl ClientCertVerifier for NodeVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.clients.verify_client_cert(end_entity, intermediates, now)?;
        require_node_name(end_entity).map(|()| verified)
    }

    signature_checks!();
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check_server(end_entity, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!();
}
