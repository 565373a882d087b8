//! Reads and parses certificates and keys in PEM files (RFC 7468), for clients and servers.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use stegcluster_api::ident::NodeName;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::CredentialError;
use crate::clock;

/// Prefix of the subject alternative name (a URI) that contains a node's name.
pub const NODE_URI: &str = "stegcluster://node/";
/// Warnings about a certificate begin at most this long before it expires.
const WARN_BEFORE: Duration = Duration::from_secs(30 * 86_400);
/// Short-lived certificates (under 90 days) cause warnings only in the last third of their
/// lifetime.
const WARN_LIFETIME_DIVISOR: u32 = 3;

/// A summary of an X.509 certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertInfo {
    pub subject: String,
    pub issuer: String,
    pub nodes: Vec<NodeName>,
    /// Host names and addresses.
    pub hosts: Vec<String>,
    pub is_ca: bool,
    pub not_before: SystemTime,
    pub not_after: SystemTime,
}

impl CertInfo {
    /// Parses a DER-encoded certificate.
    ///
    /// # Errors
    /// `certificate` is not a valid X.509 certificate.
    pub fn from_der(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let parsed = parse(certificate).ok_or("not an X.509 certificate")?;
        let validity = parsed.validity();
        let hosts = alternative_names(&parsed).into_iter().filter_map(|name| match name {
            GeneralName::DNSName(host) => Some((*host).to_owned()),
            GeneralName::IPAddress(bytes) => address(bytes),
            _ => None,
        });
        Ok(Self {
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            nodes: node_names(certificate),
            hosts: hosts.collect(),
            is_ca: parsed.is_ca(),
            not_before: from_unix(validity.not_before.timestamp()),
            not_after: from_unix(validity.not_after.timestamp()),
        })
    }

    /// Returns a warning if the certificate expires soon, has expired or is not valid yet. `what`
    /// is the certificate's name in the warning.
    pub fn warning(&self, what: &str) -> Option<CertWarning> {
        let what = what.to_owned();
        let now = now();
        if now < self.not_before {
            return Some(CertWarning::NotYetValid { what, from: self.not_before });
        }
        let Ok(left) = self.not_after.duration_since(now) else {
            return Some(CertWarning::Expired { what, until: self.not_after });
        };
        let lifetime = self.not_after.duration_since(self.not_before).unwrap_or_default();
        if left < WARN_BEFORE.min(lifetime / WARN_LIFETIME_DIVISOR) {
            Some(CertWarning::Expiring { what, until: self.not_after })
        } else {
            None
        }
    }
}

/// A problem with a certificate or its key. `what` is the certificate's name in the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertWarning {
    /// Other users can read the key. Contains the text of the warning.
    ExposedKey(String),
    NotYetValid {
        what: String,
        from: SystemTime,
    },
    /// Only the text has the remaining time, so the warning stays equal to itself as time passes.
    Expiring {
        what: String,
        until: SystemTime,
    },
    Expired {
        what: String,
        until: SystemTime,
    },
}

impl fmt::Display for CertWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let date = humantime::format_rfc3339_seconds;
        match self {
            Self::ExposedKey(text) => f.write_str(text),
            Self::NotYetValid { what, from } => {
                let from = date(*from);
                write!(f, "{what} is valid only from {from}: is this machine's clock right?")
            }
            Self::Expiring { what, until } => {
                let left = until.duration_since(now()).unwrap_or_default();
                let days = left.as_secs() / 86_400;
                let hours = left.as_secs() / 3600;
                let left = if days > 1 { format!("{days} days") } else { format!("{hours} hours") };
                write!(
                    f,
                    "{what} expires in {left}, on {}; replace the file, no restart is needed",
                    date(*until)
                )
            }
            Self::Expired { what, until } => {
                write!(f, "{what} expired on {}: nobody accepts it; replace it", date(*until))
            }
        }
    }
}

/// Returns the time in whole seconds, which is the resolution of a certificate.
fn now() -> SystemTime {
    from_unix((clock::unix_ms() / 1000).cast_signed())
}

fn from_unix(unix_seconds: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(unix_seconds).unwrap_or(0))
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().map(|(_, parsed)| parsed)
}

fn alternative_names<'a>(parsed: &'a X509Certificate<'a>) -> Vec<&'a GeneralName<'a>> {
    let extension = parsed.subject_alternative_name().ok().flatten();
    extension.map_or_else(Vec::new, |names| names.value.general_names.iter().collect())
}

fn address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(|bytes| std::net::IpAddr::from(bytes).to_string());
    let v6 = <[u8; 16]>::try_from(bytes).map(|bytes| std::net::IpAddr::from(bytes).to_string());
    v4.or(v6).ok()
}

/// Returns the node names in a certificate, if any.
pub(super) fn node_names(certificate: &CertificateDer<'_>) -> Vec<NodeName> {
    let Some(parsed) = parse(certificate) else { return Vec::new() };
    let names = alternative_names(&parsed).into_iter().filter_map(|name| match name {
        GeneralName::URI(uri) => uri.strip_prefix(NODE_URI)?.parse().ok(),
        _ => None,
    });
    names.collect()
}

/// Reads the certificates in `file`, in order.
///
/// # Errors
/// The file cannot be read, or contains no certificate.
pub fn read_chain(file: &Path) -> Result<Vec<CertificateDer<'static>>, CredentialError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&super::read(file)?).collect();
    match chain {
        Ok(chain) if !chain.is_empty() => Ok(chain),
        Ok(_) | Err(_) => Err(CredentialError::unusable(file, "holds no certificate in PEM form")),
    }
}

/// Reads a PEM private key. Fails if `file` is unreadable or contains no key.
pub(super) fn read_key(file: &Path) -> Result<PrivateKeyDer<'static>, CredentialError> {
    PrivateKeyDer::from_pem_slice(&super::read(file)?)
        .map_err(|_| CredentialError::unusable(file, "holds no private key in PEM form"))
}

/// Collects the CA certificates in `chain`, which was read from `file`.
///
/// # Errors
/// A certificate in `chain` does not belong to a CA.
pub(super) fn root_store(
    file: &Path,
    chain: &[CertificateDer<'static>],
) -> Result<RootCertStore, CredentialError> {
    let mut roots = RootCertStore::empty();
    for certificate in chain {
        let info = CertInfo::from_der(certificate);
        let info = info.map_err(|cause| CredentialError::unusable(file, cause))?;
        if !info.is_ca {
            let cause = format!("{} is not a CA: use the CA's certificate here", info.subject);
            return Err(CredentialError::unusable(file, cause));
        }
        roots
            .add(certificate.clone())
            .map_err(|error| CredentialError::unusable(file, error.to_string()))?;
    }
    Ok(roots)
}

/// Returns the `ring` crypto provider, restricted to TLS 1.3 cipher suites.
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::ring::default_provider();
    provider.cipher_suites.retain(|suite| suite.tls13().is_some());
    Arc::new(provider)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::issue::CertAuthority;

    fn info(from_days: i64, until_days: i64) -> CertInfo {
        let now = (clock::unix_ms() / 1000).cast_signed();
        let (from, until) = (now + from_days * 86_400 - 5, now + until_days * 86_400 + 5);
        let (not_before, not_after) = (from_unix(from), from_unix(until));
        CertInfo {
            subject: "CN=n1".into(),
            issuer: "CN=ca".into(),
            nodes: Vec::new(),
            hosts: Vec::new(),
            is_ca: false,
            not_before,
            not_after,
        }
    }

    #[test]
    fn expiring_certificate_causes_a_warning() {
        let table = [
            (-10, 31, None),
            (-335, 30, None),
            (-360, 29, Some("it expires in 29 days, on ")),
            (-2, 1, None),
            (-3, 1, Some("it expires in 24 hours, on ")),
            (-10, -1, Some("it expired on ")),
            (2, 10, Some("it is valid only from ")),
        ];
        for (from, until, expected) in table {
            let warning = info(from, until).warning("it").map(|warning| warning.to_string());
            match expected {
                None => assert_eq!(warning, None, "{from} {until}"),
                Some(prefix) => {
                    assert!(warning.as_deref().unwrap().starts_with(prefix), "{warning:?}")
                }
            }
        }
    }

    #[test]
    fn cert_info_lists_nodes_hosts_and_issuer() {
        let (ca, issued) = CertAuthority::new("demo", 10).unwrap();
        let hosts = ["10.0.0.1", "n1.example"].map(str::to_owned);
        let node = ca.node(&"n1".parse().unwrap(), &hosts, 5).unwrap();
        let info = |pem: &str| {
            let chain = [CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()];
            CertInfo::from_der(&chain[0]).unwrap()
        };
        let parsed = info(&node.cert);
        assert_eq!(parsed.nodes, ["n1".parse().unwrap()]);
        assert_eq!(parsed.hosts, ["10.0.0.1", "n1.example", "localhost", "127.0.0.1", "::1"]);
        assert!(!parsed.is_ca && info(&issued.cert).is_ca);
        assert!(parsed.issuer.starts_with("CN=demo CA "), "{}", parsed.issuer);
        assert!(info(&ca.host("proxy", &hosts, 5).unwrap().cert).nodes.is_empty());
        assert!(ca.node(&"n1".parse().unwrap(), &["a b".to_owned()], 5).is_err());
    }
}
