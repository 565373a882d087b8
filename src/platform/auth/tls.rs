//! Serves the operator's certificate on the client port, with TLS 1.3 (RFC 8446).

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, version};
use zeroize::Zeroizing;

use super::{CredentialError, FILE_BYTES_MAX, permission_warning};
use crate::text_file;

/// The PEM files (RFC 7468) for HTTPS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The node's certificate, followed by any intermediate certificates.
    pub cert: PathBuf,
    /// The private key of that certificate.
    pub key: PathBuf,
    /// The CA that commands on this machine trust, if the file exists. The node does not read it.
    pub ca: Option<PathBuf>,
}

/// The TLS configuration of the client port. A reload updates all clones.
#[derive(Debug, Clone)]
pub struct Tls {
    files: Arc<TlsFiles>,
    current: Arc<RwLock<LoadedCertificate>>,
}

#[derive(Debug)]
struct LoadedCertificate {
    chain: Vec<CertificateDer<'static>>,
    config: Arc<ServerConfig>,
}

impl Tls {
    /// Reads the certificate and its key. Blocks on the disk.
    ///
    /// # Errors
    /// A file cannot be read, or the two do not match.
    pub fn read(files: TlsFiles) -> Result<Self, CredentialError> {
        let current = Arc::new(RwLock::new(load(&files)?));
        Ok(Self { files: Arc::new(files), current })
    }

    /// Returns the configuration for a new connection.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.read().config)
    }

    /// Returns the certificate that a new connection gets, in DER form.
    pub fn certificate(&self) -> Vec<u8> {
        self.current.read().chain[0].to_vec()
    }

    /// Returns a warning if other users can read the key. Blocks on the disk.
    pub fn key_warning(&self) -> Option<String> {
        permission_warning(&self.files.key)
    }

    /// Reads the files again, and returns true if the certificate has changed. Blocks on the disk.
    ///
    /// # Errors
    /// As [`Self::read`]. The previous certificate then stays in use.
    pub fn reload(&self) -> Result<bool, CredentialError> {
        let loaded = load(&self.files)?;
        let mut current = self.current.write();
        let has_changed = loaded.chain != current.chain;
        if has_changed {
            *current = loaded;
        }
        Ok(has_changed)
    }
}

fn load(files: &TlsFiles) -> Result<LoadedCertificate, CredentialError> {
    let chain = read_chain(&files.cert)?;
    let key = PrivateKeyDer::from_pem_slice(read_pem(&files.key)?.as_bytes())
        .map_err(|_| CredentialError::unusable(&files.key, "holds no private key in PEM form"))?;
    let config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&version::TLS13])
        .expect("ring supports TLS 1.3")
        .with_no_client_auth()
        .with_single_cert(chain.clone(), key);
    let mut config = config.map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            CredentialError::unusable(&files.key, "this key does not belong to its certificate")
        }
        rustls::Error::InvalidCertificate(cause) => {
            CredentialError::unusable(&files.cert, format!("invalid certificate: {cause}"))
        }
        other => CredentialError::unusable(&files.key, other.to_string()),
    })?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(LoadedCertificate { chain, config: Arc::new(config) })
}

/// Returns the first certificate in `file` in DER form, if it can be read. Blocks on the disk.
pub fn read_certificate(file: &Path) -> Option<Vec<u8>> {
    Some(read_chain(file).ok()?[0].to_vec())
}

/// Reads the certificates in `file`, in order. Fails unless there is at least one.
pub(super) fn read_chain(file: &Path) -> Result<Vec<CertificateDer<'static>>, CredentialError> {
    let pem = read_pem(file)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match chain {
        Ok(chain) if !chain.is_empty() => Ok(chain),
        Ok(_) | Err(_) => Err(CredentialError::unusable(file, "holds no certificate in PEM form")),
    }
}

fn read_pem(file: &Path) -> Result<Zeroizing<String>, CredentialError> {
    text_file::read_path(file, FILE_BYTES_MAX).map_err(|cause| match cause.kind() {
        ErrorKind::InvalidData => {
            CredentialError::unusable(file, "is not in PEM form, or not saved as UTF-8 text")
        }
        _ => CredentialError::Unreadable { file: file.to_owned(), cause },
    })
}

#[expect(deprecated, reason = "the other provider, aws-lc-rs, is a large C library to compile")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
