//! The client's side of TLS: which CAs a client trusts.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;

use super::CredentialError;
use super::certificates::{read_chain, root_store};

/// The CAs that a client trusts. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootCerts(Arc<[CertificateDer<'static>]>);

impl RootCerts {
    /// Trusts the CA certificates in `file`, and no others.
    ///
    /// # Errors
    /// The file cannot be read, or holds no CA certificate.
    pub fn read(file: &Path) -> Result<Self, CredentialError> {
        let certificates = read_chain(file)?;
        root_store(file, &certificates)?;
        Ok(Self(certificates.into()))
    }

    /// Returns the DER-encoded CA certificates.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.0
    }
}
