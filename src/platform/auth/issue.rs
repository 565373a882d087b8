//! Issues certificates for operators who have no CA of their own.
//!
//! Keys are ECDSA on P-256 (RFC 5480): every client supports it, and it is fast in ring.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use stegcluster_api::ident::NodeName;
use zeroize::Zeroizing;

use super::certificates::NODE_URI;
use super::{CredentialError, read};
use crate::clock;

/// File name of the CA certificate.
pub const CA_CERT: &str = "ca.pem";
/// File name of the CA's private key.
pub const CA_KEY: &str = "ca.key";
/// File name of a node's certificate.
pub const NODE_CERT: &str = "node.pem";
/// File name of a node's private key.
pub const NODE_KEY: &str = "node.key";
/// Certificates are backdated to tolerate clock skew.
const BACKDATED: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

type Result<T> = std::result::Result<T, IssueError>;

/// Why a certificate could not be issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    #[error("{} exists already and is not overwritten", .0.display())]
    Exists(PathBuf),
    #[error("{}: {cause}", file.display())]
    Write { file: PathBuf, cause: std::io::Error },
    #[error(transparent)]
    Read(#[from] CredentialError),
    #[error("{0:?} is not a host name or IP address")]
    Host(String),
    #[error("the certificate could not be issued: {0}")]
    Crypto(#[from] rcgen::Error),
}

/// A certificate and its key, in PEM form. The key is wiped when dropped.
pub struct IssuedCert {
    pub cert: String,
    pub key: Zeroizing<String>,
}

/// A certificate authority. Anybody who has its key can issue certificates for nodes.
pub struct CertAuthority {
    issuer: Issuer<'static, KeyPair>,
    cert: String,
}

impl CertAuthority {
    /// Creates a CA that is valid for `days` days. `name` is the prefix of its common name.
    ///
    /// # Errors
    /// See [`IssueError`].
    pub fn new(name: &str, days: u32) -> Result<(Self, IssuedCert)> {
        let key = KeyPair::generate()?;
        // The random suffix distinguishes CAs with the same name.
        let mut params = params(format!("{name} CA {:.8}", clock::uuid_v4().to_string()), days);
        // This CA may sign certificates of nodes, but not of other CAs.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let cert = params.self_signed(&key)?.pem();
        let issued = IssuedCert { cert: cert.clone(), key: Zeroizing::new(key.serialize_pem()) };
        Ok((Self { issuer: Issuer::new(params, key), cert }, issued))
    }

    /// Opens the CA whose files are in `dir`.
    ///
    /// # Errors
    /// See [`IssueError`].
    pub fn open(dir: &Path) -> Result<Self> {
        let cert_file = dir.join(CA_CERT);
        let key_file = dir.join(CA_KEY);
        let text = |file: &Path| {
            let bytes = read(file)?;
            let text = std::str::from_utf8(&bytes).map(|text| Zeroizing::new(text.to_owned()));
            text.map_err(|_| CredentialError::unusable(file, "is not a PEM file"))
        };
        let cert = text(&cert_file)?;
        let key = KeyPair::from_pem(&text(&key_file)?)
            .map_err(|error| CredentialError::unusable(&key_file, error.to_string()))?;
        let issuer = Issuer::from_ca_cert_pem(&cert, key)
            .map_err(|error| CredentialError::unusable(&cert_file, error.to_string()))?;
        Ok(Self { issuer, cert: cert.to_string() })
    }

    /// Returns the CA's certificate in PEM form.
    pub fn cert(&self) -> &str {
        &self.cert
    }

    /// Issues a certificate for `node`. Clients may reach the node at `hosts`, or at loopback
    /// addresses on its own machine.
    ///
    /// # Errors
    /// See [`IssueError`].
    pub fn node(&self, node: &NodeName, hosts: &[String], days: u32) -> Result<IssuedCert> {
        let mut params = params(node.to_string(), days);
        let uri = format!("{NODE_URI}{node}").try_into()?;
        params.subject_alt_names.push(SanType::URI(uri));
        self.issue(params, hosts)
    }

    /// Issues a certificate for a host that is not a node, such as a proxy in front of the client
    /// ports. Raft ports do not accept this certificate.
    ///
    /// # Errors
    /// See [`IssueError`].
    pub fn host(&self, name: &str, hosts: &[String], days: u32) -> Result<IssuedCert> {
        self.issue(params(name.to_owned(), days), hosts)
    }

    fn issue(&self, mut params: CertificateParams, hosts: &[String]) -> Result<IssuedCert> {
        let loopback = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
        for host in hosts.iter().chain(&loopback) {
            let name = host_name(host)?;
            if !params.subject_alt_names.contains(&name) {
                params.subject_alt_names.push(name);
            }
        }
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Nodes are both TLS servers and TLS clients of each other.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate()?;
        let cert = params.signed_by(&key, &self.issuer)?.pem();
        Ok(IssuedCert { cert, key: Zeroizing::new(key.serialize_pem()) })
    }
}

fn params(common_name: String, days: u32) -> CertificateParams {
    let now = SystemTime::UNIX_EPOCH + Duration::from_millis(clock::unix_ms());
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = (now - BACKDATED).into();
    params.not_after = (now + DAY * days).into();
    params
}

fn host_name(host: &str) -> Result<SanType> {
    let invalid = || IssueError::Host(host.to_owned());
    if let Ok(ip) = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok(SanType::IpAddress(ip));
    }
    let bare = host.strip_prefix("*.").unwrap_or(host);
    rustls::pki_types::DnsName::try_from(bare).map_err(|_| invalid())?;
    Ok(SanType::DnsName(host.to_owned().try_into().map_err(|_| invalid())?))
}

/// Creates `file` with this content and `mode`, and syncs it to disk.
///
/// # Errors
/// The file exists already, or cannot be written.
pub fn write_new(file: &Path, content: &[u8], mode: u32) -> Result<()> {
    let failed = |cause: std::io::Error| match cause.kind() {
        std::io::ErrorKind::AlreadyExists => IssueError::Exists(file.to_owned()),
        _ => IssueError::Write { file: file.to_owned(), cause },
    };
    let mut options = OpenOptions::new();
    let mut opened = options.write(true).create_new(true).mode(mode).open(file).map_err(failed)?;
    opened.write_all(content).and_then(|()| opened.sync_all()).map_err(failed)
}

/// Writes the directory that `serve --tls-dir` reads: the CA's certificate, the node's certificate
/// and its key.
///
/// # Errors
/// One of the files exists already, or cannot be written.
pub fn write_node(dir: &Path, ca: &str, issued: &IssuedCert) -> Result<()> {
    let files = [
        (dir.join(CA_CERT), ca.as_bytes(), 0o644),
        (dir.join(NODE_CERT), issued.cert.as_bytes(), 0o644),
        (dir.join(NODE_KEY), issued.key.as_bytes(), 0o600),
    ];
    // Check all files first, to avoid leaving a partly written directory.
    if let Some((file, ..)) = files.iter().find(|(file, ..)| file.exists()) {
        return Err(IssueError::Exists(file.clone()));
    }
    create_dir(dir)?;
    files.iter().try_for_each(|(file, content, mode)| write_new(file, content, *mode))
}

/// Creates `dir` and any missing parents.
///
/// # Errors
/// The directory cannot be created.
pub fn create_dir(dir: &Path) -> Result<()> {
    // Whatever the umask is, no other user may replace a key. They may read `ca.pem`.
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o755).create(dir);
    created.map_err(|cause| IssueError::Write { file: dir.to_owned(), cause })
}
