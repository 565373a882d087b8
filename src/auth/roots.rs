//! The client's side of TLS: which CAs a client trusts.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;

use super::TrustError;
use super::certificates::{read_chain, root_store};

/// The CAs that a client trusts. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roots(Arc<[CertificateDer<'static>]>);

impl Roots {
    /// Trusts the CA certificates in `file`, and no others.
    ///
    /// # Errors
    /// The file cannot be read, or holds no CA certificate.
    pub fn read(file: &Path) -> Result<Self, TrustError> {
        let certificates = read_chain(file)?;
        root_store(file, &certificates)?;
        Ok(Self(certificates.into()))
    }

    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.0
    }
}
