//! Builds a node's TLS configurations, and reloads them when the files change. New connections use
//! the new certificates without a restart. If a CA is dropped, the open peer connections end.
//! Begin with [`Tls`].
//!
//! Only TLS 1.3 (RFC 8446) is supported, with ring. Sessions between nodes are never resumed, so
//! that both nodes prove their names on each connection.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::{Mutex, RwLock};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier as _;
use rustls::{CertificateError, ClientConfig, ConfigBuilder, RootCertStore, ServerConfig, version};
use sha2::{Digest as _, Sha256};
use stegcluster_api::ident::NodeName;
use tokio_util::sync::CancellationToken;

use super::certificates::{
    CertInfo, CertWarning, NODE_URI, node_names, provider, read_chain, read_key, root_store,
};
use super::verify::NodeVerifier;
use super::{CredentialError, permission_warning, tls_errors};
use crate::clock;

/// The files with a node's certificates and keys.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct TlsFiles {
    /// The cluster's CA certificate. The file may hold several during a CA rotation.
    pub ca: PathBuf,
    /// This node's certificate, followed by any intermediate certificates up to the CA.
    pub cert: PathBuf,
    pub key: PathBuf,
    /// Certificate and key for the client port, if they differ from `cert` and `key`.
    pub client: Option<(PathBuf, PathBuf)>,
}

impl TlsFiles {
    fn all(&self) -> impl Iterator<Item = &Path> {
        let client = self.client.iter().flat_map(|(cert, key)| [cert, key]);
        [&self.ca, &self.cert, &self.key].into_iter().chain(client).map(PathBuf::as_path)
    }
}

/// A node's TLS configurations. Cheap to clone. A reload updates all clones.
#[derive(Clone)]
pub struct Tls {
    node: NodeName,
    files: Arc<TlsFiles>,
    current: Arc<RwLock<Arc<TlsConfigs>>>,
    /// The digest of the files that last failed to load, and how often in a row they failed.
    rejected: Arc<Mutex<([u8; 32], u32)>>,
}

struct TlsConfigs {
    digest: [u8; 32],
    ca: Vec<CertificateDer<'static>>,
    /// See [`Tls::ca_dropped`].
    ca_dropped: CancellationToken,
    peer_server: Arc<ServerConfig>,
    peer_client: Arc<ClientConfig>,
    client_server: Arc<ServerConfig>,
    /// Each certificate, with the label that warnings use for it. The node's own comes first.
    certs: Vec<(String, CertInfo)>,
    expiries: Vec<(&'static str, SystemTime)>,
    warnings: Vec<CertWarning>,
}

/// The result of [`Tls::reload`].
#[derive(Debug)]
pub enum ReloadOutcome {
    /// The current certificates stay in use.
    Unchanged,
    /// The new files are in use. Contains the node's new certificate.
    Renewed(Box<CertInfo>),
    /// The same files were invalid twice in a row; the old certificates stay in use. Returned once
    /// per set of files.
    Rejected(CredentialError),
}

impl Tls {
    /// Reads and checks `files` for node `node`.
    ///
    /// # Errors
    /// A file cannot be read, key and certificate do not match, or the certificate belongs to
    /// another node or CA. An expired certificate only causes a warning, because it can be replaced
    /// while the node runs.
    pub fn read(node: NodeName, files: TlsFiles) -> Result<Self, CredentialError> {
        let loaded = load(&node, &files)?;
        let current = Arc::new(RwLock::new(Arc::new(loaded)));
        Ok(Self { node, files: Arc::new(files), current, rejected: Arc::default() })
    }

    fn current(&self) -> Arc<TlsConfigs> {
        Arc::clone(&self.current.read())
    }

    /// Returns a token that is cancelled when this node stops trusting one of its current CAs. A
    /// peer connection must end then. Call this before you get the connection's configuration.
    pub fn ca_dropped(&self) -> CancellationToken {
        self.current().ca_dropped.clone()
    }

    /// Returns the configuration for the Raft port, which accepts only nodes.
    pub fn peer_server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current().peer_server)
    }

    /// Returns the configuration for outgoing peer connections. It accepts the certificate of any
    /// cluster node. The caller must check the peer's name with [`Tls::names`].
    pub fn peer_client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.current().peer_client)
    }

    /// Returns the configuration for the client port. Clients need no certificate.
    pub fn client_server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current().client_server)
    }

    /// Returns the node names in a chain's leaf certificate.
    pub fn names(chain: Option<&[CertificateDer<'_>]>) -> Arc<[NodeName]> {
        chain.and_then(|chain| chain.first()).map_or_else(Vec::new, node_names).into()
    }

    /// Returns warnings for the operator: keys that other users can read, and certificates that
    /// expire soon.
    pub fn warnings(&self) -> Vec<CertWarning> {
        let current = self.current();
        let expiring = current.certs.iter().filter_map(|(what, info)| info.warning(what));
        current.warnings.iter().cloned().chain(expiring).collect()
    }

    /// Returns the earliest expiry in each file in use: `node`, `ca`, and `client` if the client
    /// port has its own certificate. Intermediate certificates count too.
    pub fn expiries(&self) -> Vec<(&'static str, SystemTime)> {
        self.current().expiries.clone()
    }

    /// Reads the files again if they have changed. Blocks on the disk, so do not call it on an
    /// async thread.
    pub fn reload(&self) -> ReloadOutcome {
        // Compare contents, not modification times, which are coarse and which `cp -p` preserves.
        match digest(&self.files) {
            Ok(digest) if digest == self.current().digest => ReloadOutcome::Unchanged,
            Ok(digest) => match load(&self.node, &self.files) {
                Ok(mut loaded) => {
                    let (_, info) = loaded.certs[0].clone();
                    let mut current = self.current.write();
                    if current.ca.iter().all(|ca| loaded.ca.contains(ca)) {
                        loaded.ca_dropped = current.ca_dropped.clone();
                    } else {
                        current.ca_dropped.cancel();
                    }
                    *current = Arc::new(loaded);
                    ReloadOutcome::Renewed(Box::new(info))
                }
                Err(error) => self.reject(digest, error),
            },
            Err(error) => self.reject([0; 32], error),
        }
    }

    fn reject(&self, digest: [u8; 32], error: CredentialError) -> ReloadOutcome {
        let mut rejected = self.rejected.lock();
        let (last, count) = *rejected;
        *rejected = (digest, if digest == last { count.saturating_add(1) } else { 1 });
        // An operator replaces key and certificate one after the other, so the first failure may be
        // temporary.
        if rejected.1 == 2 { ReloadOutcome::Rejected(error) } else { ReloadOutcome::Unchanged }
    }
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}

fn server_builder() -> ConfigBuilder<ServerConfig, rustls::WantsVerifier> {
    ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&version::TLS13])
        .expect("ring supports TLS 1.3")
}

fn digest(files: &TlsFiles) -> Result<[u8; 32], CredentialError> {
    let mut digest = Sha256::new();
    for file in files.all() {
        digest.update(Sha256::digest(super::read(file)?.as_slice()));
    }
    Ok(digest.finalize().into())
}

fn load(node: &NodeName, files: &TlsFiles) -> Result<TlsConfigs, CredentialError> {
    // Hash the files before parsing them. If they change in between, the next reload sees a
    // different digest and loads them again.
    let digest = digest(files)?;
    let ca = read_chain(&files.ca)?;
    let roots = root_store(&files.ca, &ca)?;
    let chain = read_chain(&files.cert)?;
    let mut warnings = Vec::from_iter(permission_warning(&files.key).map(CertWarning::ExposedKey));
    let verifier = verify_own_chain(node, files, roots, &chain)?;
    let describe = |what: String, certificate: &CertificateDer<'_>, file: &Path| {
        let info = CertInfo::from_der(certificate)
            .map_err(|cause| CredentialError::unusable(file, cause))?;
        Ok::<_, CredentialError>((what, info))
    };
    let mut certs = vec![describe(format!("{node}'s certificate"), &chain[0], &files.cert)?];
    for certificate in &ca {
        certs.push(describe("the CA's certificate".to_owned(), certificate, &files.ca)?);
    }
    let expiry = |label, chain: &[CertificateDer<'_>]| {
        let all = chain.iter().filter_map(|certificate| CertInfo::from_der(certificate).ok());
        all.map(|info| (label, info.not_after)).min()
    };
    let mut expiries: Vec<_> =
        expiry("node", &chain).into_iter().chain(expiry("ca", &ca)).collect();
    let (peer_server, peer_client) = peer_configs(files, verifier, &chain)?;
    let (client_chain, key_file) = match &files.client {
        None => (chain, &files.key),
        Some((cert, key)) => {
            let chain = read_chain(cert)?;
            certs.push(describe(format!("{node}'s certificate for clients"), &chain[0], cert)?);
            expiries.extend(expiry("client", &chain));
            warnings.extend(permission_warning(key).map(CertWarning::ExposedKey));
            (chain, key)
        }
    };
    let key = read_key(key_file)?;
    let config = server_builder().with_no_client_auth().with_single_cert(client_chain, key);
    let mut client_server = config.map_err(|error| mismatch(key_file, &error))?;
    client_server.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsConfigs {
        digest,
        ca,
        ca_dropped: CancellationToken::new(),
        peer_server: Arc::new(peer_server),
        peer_client: Arc::new(peer_client),
        client_server: Arc::new(client_server),
        certs,
        expiries,
        warnings,
    })
}

/// Checks that peers will accept this node's `chain`. Returns the verifier for peer certificates.
fn verify_own_chain(
    node: &NodeName,
    files: &TlsFiles,
    roots: RootCertStore,
    chain: &[CertificateDer<'static>],
) -> Result<Arc<NodeVerifier>, CredentialError> {
    let unusable = |cause: String| CredentialError::unusable(&files.cert, cause);

    let names = node_names(&chain[0]);
    if !names.contains(node) {
        let owner = names.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
        let owner = if owner.is_empty() { "no node".to_owned() } else { format!("node {owner}") };
        return Err(unusable(format!(
            "this certificate names {owner}, and this node is {node}: run `stegcluster certs node \
             {node}`, or have your CA add the URI {NODE_URI}{node}"
        )));
    }
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_millis(clock::unix_ms()));
    let verifier = NodeVerifier::new(Arc::new(roots));
    let verifier = verifier.map_err(|cause| CredentialError::unusable(&files.ca, cause))?;
    let as_server = verifier.check_server(&chain[0], &chain[1..], now);
    let as_client = || verifier.verify_client_cert(&chain[0], &chain[1..], now);
    match as_server.and_then(|()| as_client()) {
        Ok(_) => {}
        // Validity-period errors are not fatal: `Tls::warnings` reports them.
        Err(rustls::Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. },
        )) => {}
        Err(error) => {
            let reason = tls_errors::describe(&error).replacen("its certificate is", "this is", 1);
            return Err(unusable(format!("{reason} ({})", files.ca.display())));
        }
    }
    Ok(Arc::new(verifier))
}

fn peer_configs(
    files: &TlsFiles,
    verifier: Arc<NodeVerifier>,
    chain: &[CertificateDer<'static>],
) -> Result<(ServerConfig, ClientConfig), CredentialError> {
    let key = read_key(&files.key)?;
    let mut server = server_builder()
        .with_client_cert_verifier(verifier.clone())
        .with_single_cert(chain.to_vec(), key.clone_key())
        .map_err(|error| mismatch(&files.key, &error))?;
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&version::TLS13])
        .expect("ring supports TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(chain.to_vec(), key)
        .map_err(|error| mismatch(&files.key, &error))?;
    client.resumption = Resumption::disabled();
    // Server names would be sent in clear text, and nodes do not need them.
    client.enable_sni = false;
    Ok((server, client))
}

fn mismatch(key: &Path, error: &rustls::Error) -> CredentialError {
    let cause = match error {
        rustls::Error::InconsistentKeys(_) => {
            "this key does not belong to its certificate".to_owned()
        }
        other => other.to_string(),
    };
    CredentialError::unusable(key, cause)
}
