//! The client's side of TLS: which certificates a command accepts.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::verify_tls13_signature;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, PeerIncompatible, RootCertStore,
    SignatureScheme, version,
};

use super::CredentialError;
use super::tls::{provider, read_chain};

/// The certificates that a command trusts. The default trusts none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RootCerts {
    /// CAs, and self-signed certificates. Host names and dates are checked as usual.
    authorities: Vec<CertificateDer<'static>>,
    pinned: Vec<CertificateDer<'static>>,
}

impl RootCerts {
    /// Trusts the CAs or self-signed certificates in `file`, and no others.
    pub fn read(file: &Path) -> Result<Self, CredentialError> {
        Ok(Self { authorities: read_chain(file)?, pinned: Vec::new() })
    }

    /// Trusts whoever has the key of one of these DER `certificates`, at any address and any time.
    /// The certificate of the user's own node need not name 127.0.0.1.
    pub fn pinned(certificates: impl IntoIterator<Item = Vec<u8>>) -> Self {
        Self { authorities: Vec::new(), pinned: certificates.into_iter().map(Into::into).collect() }
    }

    /// Also trusts what `other` trusts.
    pub fn extend(&mut self, other: Self) {
        self.authorities.extend(other.authorities);
        self.pinned.extend(other.pinned);
    }

    /// Returns true if a CA is trusted, and not only pinned certificates.
    pub fn has_authority(&self) -> bool {
        !self.authorities.is_empty()
    }

    /// Returns the configuration of a client that speaks only TLS 1.3.
    pub fn client_config(self) -> ClientConfig {
        ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&version::TLS13])
            .expect("ring supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
            .with_no_client_auth()
    }
}

impl ServerCertVerifier for RootCerts {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pinned.contains(certificate) {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.authorities.iter().cloned());
        let algorithms = provider().signature_verification_algorithms.all;
        let chain = verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &roots,
            intermediates,
            now,
            algorithms,
        );
        match chain {
            // OpenSSL marks a self-signed certificate as a CA. After the check of its dates, rustls
            // refuses that with an error that has no variant of its own.
            Err(Error::InvalidCertificate(CertificateError::Other(_)))
                if self.authorities.contains(certificate) => {}
            chain => chain?,
        }
        verify_server_name(&parsed, host)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
