//! Reads certificates and keys from PEM files (RFC 7468), and extracts the facts in a certificate.
//! Both sides of TLS use this module.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::TrustError;
use crate::clock;
use crate::ident::NodeName;

/// A node's certificate names the node by this URI followed by the node's name.
pub const NODE_URI: &str = "stegcluster://node/";
/// Warnings about a certificate begin at most this long before it expires.
const WARN_BEFORE: Duration = Duration::from_secs(30 * 86_400);
/// For certificates that live for less than 90 days, warnings begin in the last third of their
/// life: some CAs issue certificates for one day.
const WARN_LIFE_PART: u32 = 3;

/// The contents of a certificate that operators care about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    pub subject: String,
    pub issuer: String,
    pub nodes: Vec<NodeName>,
    /// Host names and addresses.
    pub hosts: Vec<String>,
    pub is_ca: bool,
    pub not_before: SystemTime,
    pub not_after: SystemTime,
}

impl Facts {
    /// Reads the contents of `certificate`.
    ///
    /// # Errors
    /// `certificate` is not a valid X.509 certificate.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let parsed = parse(certificate).ok_or("this is no X.509 certificate")?;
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
            not_before: at(validity.not_before.timestamp()),
            not_after: at(validity.not_after.timestamp()),
        })
    }

    /// Returns a warning if the certificate expires soon, has expired or is not valid yet. The
    /// warning calls the certificate `what`.
    pub fn warning(&self, what: &str) -> Option<String> {
        let now = at((clock::unix_ms() / 1000).cast_signed());
        let until = humantime::format_rfc3339_seconds(self.not_after);
        if let Ok(early) = self.not_before.duration_since(now)
            && !early.is_zero()
        {
            let from = humantime::format_rfc3339_seconds(self.not_before);
            return Some(format!(
                "{what} is valid only from {from}: is this machine's clock right?"
            ));
        }
        let Ok(left) = self.not_after.duration_since(now) else {
            return Some(format!("{what} expired on {until}: nobody accepts it; replace it"));
        };
        let life = self.not_after.duration_since(self.not_before).unwrap_or_default();
        (left < WARN_BEFORE.min(life / WARN_LIFE_PART)).then(|| {
            let (days, hours) = (left.as_secs() / 86_400, left.as_secs() / 3600);
            let left = if days > 1 { format!("{days} days") } else { format!("{hours} hours") };
            format!("{what} expires in {left}, on {until}; replace the file, no restart is needed")
        })
    }
}

fn at(unix_seconds: i64) -> SystemTime {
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

/// Returns the nodes that a certificate names. Certificates of other hosts name none.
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
pub fn read_chain(file: &Path) -> Result<Vec<CertificateDer<'static>>, TrustError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&super::read(file)?).collect();
    match chain {
        Ok(chain) if !chain.is_empty() => Ok(chain),
        Ok(_) | Err(_) => Err(TrustError::unusable(file, "holds no certificate in PEM form")),
    }
}

pub(super) fn read_key(file: &Path) -> Result<PrivateKeyDer<'static>, TrustError> {
    PrivateKeyDer::from_pem_slice(&super::read(file)?)
        .map_err(|_| TrustError::unusable(file, "holds no private key in PEM form"))
}

/// Collects the CA certificates in `chain`, which was read from `file`.
///
/// # Errors
/// A certificate in `chain` does not belong to a CA.
pub(super) fn root_store(
    file: &Path,
    chain: &[CertificateDer<'static>],
) -> Result<RootCertStore, TrustError> {
    let mut roots = RootCertStore::empty();
    for certificate in chain {
        let facts = Facts::of(certificate);
        let facts = facts.map_err(|cause| TrustError::unusable(file, cause))?;
        if !facts.is_ca {
            let cause = format!("{} is no CA: name the CA's certificate here", facts.subject);
            return Err(TrustError::unusable(file, cause));
        }
        roots
            .add(certificate.clone())
            .map_err(|error| TrustError::unusable(file, error.to_string()))?;
    }
    Ok(roots)
}

/// Returns ring with only the cipher suites of TLS 1.3, so that no library can choose another
/// provider or an older version for us.
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::ring::default_provider();
    provider.cipher_suites.retain(|suite| suite.tls13().is_some());
    Arc::new(provider)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::issue::Authority;

    fn facts(from_days: i64, until_days: i64) -> Facts {
        let now = (clock::unix_ms() / 1000).cast_signed();
        let (from, until) = (now + from_days * 86_400 - 5, now + until_days * 86_400 + 5);
        let (not_before, not_after) = (at(from), at(until));
        Facts {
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
            let warning = facts(from, until).warning("it");
            match expected {
                None => assert_eq!(warning, None, "{from} {until}"),
                Some(words) => {
                    assert!(warning.as_deref().unwrap().starts_with(words), "{warning:?}")
                }
            }
        }
    }

    #[test]
    fn a_certificate_says_whose_it_is() {
        let (ca, issued) = Authority::new("demo", 10).unwrap();
        let hosts = ["10.0.0.1", "n1.example"].map(str::to_owned);
        let node = ca.node(&"n1".parse().unwrap(), &hosts, 5).unwrap();
        let facts = |pem: &str| {
            let chain = [CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()];
            Facts::of(&chain[0]).unwrap()
        };
        let said = facts(&node.cert);
        assert_eq!(said.nodes, ["n1".parse().unwrap()]);
        assert_eq!(said.hosts, ["10.0.0.1", "n1.example", "localhost", "127.0.0.1", "::1"]);
        assert!(!said.is_ca && facts(&issued.cert).is_ca);
        assert!(said.issuer.starts_with("CN=demo CA "), "{}", said.issuer);
        assert!(facts(&ca.host("proxy", &hosts, 5).unwrap().cert).nodes.is_empty());
        assert!(ca.node(&"n1".parse().unwrap(), &["a b".to_owned()], 5).is_err());
    }
}
