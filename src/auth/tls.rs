//! Loads and checks a node's certificates, and makes the TLS configurations from them. When the
//! files change, they are read again: new connections use the new certificates without a restart.
//! Begin with [`Tls`].
//!
//! Only TLS 1.3 (RFC 8446) is supported, with ring. Sessions between nodes are never resumed, so
//! that both nodes prove their names on each connection.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::SystemTime;

use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier as _;
use rustls::{CertificateError, ClientConfig, ConfigBuilder, RootCertStore, ServerConfig, version};
use sha2::{Digest as _, Sha256};

use super::certificates::{
    Facts, NODE_URI, node_names, provider, read_chain, read_key, root_store,
};
use super::verify::NodesOnly;
use super::{TrustError, tls_errors, too_open};
use crate::clock;
use crate::ident::NodeName;

/// The files with a node's certificates and keys.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct TlsFiles {
    /// The CA of all nodes. The file may hold several CAs, while a new one replaces the old one.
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

/// A node's certificates. Cheap to clone. A refresh updates all clones.
#[derive(Clone)]
pub struct Tls {
    node: NodeName,
    files: Arc<TlsFiles>,
    current: Arc<RwLock<Arc<Loaded>>>,
    /// Digest of the last files that could not be used, and how many times in a row they were seen.
    refused: Arc<Mutex<([u8; 32], u32)>>,
}

struct Loaded {
    digest: [u8; 32],
    peer_server: Arc<ServerConfig>,
    peer_client: Arc<ClientConfig>,
    client_server: Arc<ServerConfig>,
    /// Certificates with their names for warnings. The node's own certificate comes first.
    facts: Vec<(String, Facts)>,
    expiries: Vec<(&'static str, SystemTime)>,
    warnings: Vec<String>,
}

/// The result of [`Tls::refresh`].
#[derive(Debug)]
pub enum Refreshed {
    /// Nothing new to report. The same certificates stay in use.
    Same,
    /// New files were read and are in use. Contains the facts of the node's new certificate.
    Renewed(Box<Facts>),
    /// The new files cannot be used, and did not change between two calls; the old certificates
    /// stay in use. Returned only once for the same files.
    Refused(TrustError),
}

impl Tls {
    /// Reads and checks `files` for node `node`.
    ///
    /// # Errors
    /// A file cannot be read, key and certificate do not match, or the certificate belongs to
    /// another node or CA. An expired certificate only causes a warning, because it can be replaced
    /// while the node runs.
    pub fn read(node: NodeName, files: TlsFiles) -> Result<Self, TrustError> {
        let loaded = load(&node, &files)?;
        Ok(Self {
            node,
            files: Arc::new(files),
            current: Arc::new(RwLock::new(Arc::new(loaded))),
            refused: Arc::default(),
        })
    }

    fn current(&self) -> Arc<Loaded> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the configuration for the Raft port, which accepts only nodes.
    pub fn peer_server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current().peer_server)
    }

    /// Returns the configuration for connections to other nodes. It accepts any node: check with
    /// [`Tls::names`] which one answered.
    pub fn peer_client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.current().peer_client)
    }

    /// Returns the configuration for the client port. Clients need no certificate.
    pub fn client_server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current().client_server)
    }

    /// Returns the nodes that the first certificate of a chain names.
    pub fn names(chain: Option<&[CertificateDer<'_>]>) -> Arc<[NodeName]> {
        chain.and_then(|chain| chain.first()).map_or_else(Vec::new, node_names).into()
    }

    /// Returns warnings for the operator: keys that other users can read, and certificates that
    /// expire soon.
    pub fn warnings(&self) -> Vec<String> {
        let current = self.current();
        let expiring = current.facts.iter().filter_map(|(what, facts)| facts.warning(what));
        current.warnings.iter().cloned().chain(expiring).collect()
    }

    /// Returns the earliest expiry in each file in use: `node`, `ca`, and `client` if the client
    /// port has its own certificate. Intermediate certificates count too.
    pub fn expiries(&self) -> Vec<(&'static str, SystemTime)> {
        self.current().expiries.clone()
    }

    /// Reads the files again if they have changed. Blocks on the disk, so do not call it on an
    /// async thread.
    pub fn refresh(&self) -> Refreshed {
        // Compare the contents: modification times are coarse, and copied files may keep the old
        // ones.
        match digest(&self.files) {
            Ok(digest) if digest == self.current().digest => Refreshed::Same,
            Ok(digest) => match load(&self.node, &self.files) {
                Ok(loaded) => {
                    let (_, facts) = loaded.facts[0].clone();
                    let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
                    *current = Arc::new(loaded);
                    Refreshed::Renewed(Box::new(facts))
                }
                Err(error) => self.refuse(digest, error),
            },
            Err(error) => self.refuse([0; 32], error),
        }
    }

    fn refuse(&self, digest: [u8; 32], error: TrustError) -> Refreshed {
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let (last, seen) = *refused;
        *refused = (digest, if digest == last { seen.saturating_add(1) } else { 1 });
        // An operator replaces key and certificate one after the other, so the first failure may be
        // temporary.
        if refused.1 == 2 { Refreshed::Refused(error) } else { Refreshed::Same }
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
        .expect("ring has ciphers of TLS 1.3")
}

fn digest(files: &TlsFiles) -> Result<[u8; 32], TrustError> {
    let mut digest = Sha256::new();
    for file in files.all() {
        digest.update(Sha256::digest(super::read(file)?.as_slice()));
    }
    Ok(digest.finalize().into())
}

fn load(node: &NodeName, files: &TlsFiles) -> Result<Loaded, TrustError> {
    // Take the digest first: if a file changes while we read, the next refresh notices it.
    let digest = digest(files)?;
    let ca = read_chain(&files.ca)?;
    let roots = root_store(&files.ca, &ca)?;
    let chain = read_chain(&files.cert)?;
    let mut warnings: Vec<String> = too_open(&files.key).into_iter().collect();
    let nodes = check_own(node, files, roots, &chain)?;
    let fact = |what: String, certificate: &CertificateDer<'_>, file: &Path| {
        let facts = Facts::of(certificate).map_err(|cause| TrustError::unusable(file, cause))?;
        Ok::<_, TrustError>((what, facts))
    };
    let mut facts = vec![fact(format!("{node}'s certificate"), &chain[0], &files.cert)?];
    for certificate in &ca {
        facts.push(fact("the CA's certificate".to_owned(), certificate, &files.ca)?);
    }
    let expiry = |label, chain: &[CertificateDer<'_>]| {
        let all = chain.iter().filter_map(|certificate| Facts::of(certificate).ok());
        all.map(|facts| (label, facts.not_after)).min()
    };
    let mut expiries: Vec<_> =
        expiry("node", &chain).into_iter().chain(expiry("ca", &ca)).collect();
    let (peer_server, peer_client) = peer_configs(files, nodes, &chain)?;
    let (client_chain, key_file) = match &files.client {
        None => (chain, &files.key),
        Some((cert, key)) => {
            let chain = read_chain(cert)?;
            facts.push(fact(format!("{node}'s certificate for clients"), &chain[0], cert)?);
            expiries.extend(expiry("client", &chain));
            warnings.extend(too_open(key));
            (chain, key)
        }
    };
    let key = read_key(key_file)?;
    let config = server_builder().with_no_client_auth().with_single_cert(client_chain, key);
    let mut client_server = config.map_err(|error| mismatch(key_file, &error))?;
    client_server.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Loaded {
        digest,
        peer_server: Arc::new(peer_server),
        peer_client: Arc::new(peer_client),
        client_server: Arc::new(client_server),
        facts,
        expiries,
        warnings,
    })
}

/// Checks that other nodes will accept `chain`. Returns the verifier for their certificates.
fn check_own(
    node: &NodeName,
    files: &TlsFiles,
    roots: RootCertStore,
    chain: &[CertificateDer<'static>],
) -> Result<Arc<NodesOnly>, TrustError> {
    let unusable = |cause: String| TrustError::unusable(&files.cert, cause);

    let names = node_names(&chain[0]);
    if !names.contains(node) {
        let of = names.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
        let of = if of.is_empty() { "no node".to_owned() } else { format!("node {of}") };
        return Err(unusable(format!(
            "this certificate names {of}, and this node is {node}: make one by `stegcluster certs \
             node {node}`, or have your CA put the URI {NODE_URI}{node} into it"
        )));
    }
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_millis(clock::unix_ms()));
    let nodes = NodesOnly::new(Arc::new(roots));
    let nodes = nodes.map_err(|cause| TrustError::unusable(&files.ca, cause))?;
    let as_server = nodes.check_server(&chain[0], &chain[1..], now);
    let as_client = || nodes.verify_client_cert(&chain[0], &chain[1..], now);
    match as_server.and_then(|()| as_client()) {
        Ok(_) => {}
        // `Tls::warnings` reports these, and a new file fixes them.
        Err(rustls::Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. },
        )) => {}
        Err(error) => {
            let said = tls_errors::tls_error(&error).replacen("its certificate is", "this is", 1);
            return Err(unusable(format!("{said} ({})", files.ca.display())));
        }
    }
    Ok(Arc::new(nodes))
}

fn peer_configs(
    files: &TlsFiles,
    nodes: Arc<NodesOnly>,
    chain: &[CertificateDer<'static>],
) -> Result<(ServerConfig, ClientConfig), TrustError> {
    let key = read_key(&files.key)?;
    let mut server = server_builder()
        .with_client_cert_verifier(nodes.clone())
        .with_single_cert(chain.to_vec(), key.clone_key())
        .map_err(|error| mismatch(&files.key, &error))?;
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&version::TLS13])
        .expect("ring has ciphers of TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(nodes)
        .with_client_auth_cert(chain.to_vec(), key)
        .map_err(|error| mismatch(&files.key, &error))?;
    client.resumption = Resumption::disabled();
    // Server names would be sent in clear text, and nodes do not need them.
    client.enable_sni = false;
    Ok((server, client))
}

fn mismatch(key: &Path, error: &rustls::Error) -> TrustError {
    let cause = match error {
        rustls::Error::InconsistentKeys(_) => {
            "this key does not belong to its certificate".to_owned()
        }
        other => other.to_string(),
    };
    TrustError::unusable(key, cause)
}
