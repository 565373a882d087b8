//! Readable messages for failed TLS handshakes. Callers prefix the peer's address, as in
//! `10.0.0.2:5002: its certificate ...`.

use std::error::Error as StdError;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};

/// Searches `error` and its causes for a TLS error, and explains it. Returns `None` if there is
/// none.
pub fn explain(error: &(dyn StdError + 'static)) -> Option<String> {
    find(error).map(describe)
}

/// Returns true if the server required a client certificate and got none. In TLS 1.3, the client
/// learns this only after the handshake.
pub fn is_certificate_missing(error: &(dyn StdError + 'static)) -> bool {
    matches!(find(error), Some(Error::AlertReceived(AlertDescription::CertificateRequired)))
}

fn find<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a Error> {
    if let Some(tls) = error.downcast_ref() {
        return Some(tls);
    }
    // `io::Error::source` skips the wrapped error, so check `get_ref` first.
    match error.downcast_ref().and_then(std::io::Error::get_ref) {
        Some(inner) => find(inner),
        None => find(error.source()?),
    }
}

/// Returns a short description of `error`.
pub fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => describe_certificate(error),
        Error::AlertReceived(alert) => describe_alert(*alert),
        Error::NoCertificatesPresented => "it sent no certificate".into(),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "it does not speak TLS".into(),
        Error::PeerIncompatible(
            PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::Tls13RequiredForQuic
            | PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
        ) => "it does not speak TLS 1.3".into(),
        other => format!("the TLS handshake failed: {other}"),
    }
}

fn describe_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate is not issued by a trusted CA".into()
        }
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("its certificate expired on {}", date(not_after.as_secs()))
        }
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "its certificate is valid only from {}: are the clocks right?",
            date(not_before.as_secs())
        ),
        CertificateError::NotValidForNameContext { expected, presented } => {
            format!(
                "its certificate is not for {}, but for {}",
                expected.to_str(),
                hosts(presented)
            )
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its certificate is not meant for this use".into()
        }
        CertificateError::Revoked => "its certificate was revoked".into(),
        CertificateError::Other(other) => other.to_string(),
        other => format!("its certificate is not accepted: {other}"),
    }
}

/// Joins the hosts in `presented` with commas. Strips the `DnsName("...")` or `IpAddress(...)`
/// wrapper that rustls puts around each.
fn hosts(presented: &[String]) -> String {
    let bare = |name: &String| {
        let inner = name.split_once('(').map_or(name.as_str(), |(_, inner)| inner);
        inner.trim_end_matches(')').trim_matches('"').to_owned()
    };
    // Skip the names of nodes, which are URIs.
    let is_host = |name: &&String| !name.contains("://") && !name.starts_with("Unsupported");
    let names: Vec<String> = presented.iter().filter(is_host).map(bare).collect();
    if names.is_empty() { "no host at all".into() } else { names.join(", ") }
}

fn date(unix_seconds: u64) -> String {
    let at = std::time::SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(unix_seconds);
    humantime::format_rfc3339_seconds(at).to_string()
}

/// Describes a TLS alert from the peer.
fn describe_alert(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::UnknownCA => "it does not know the CA of our certificate".into(),
        AlertDescription::CertificateExpired => {
            "it reports that our certificate has expired".into()
        }
        AlertDescription::CertificateRequired => "it requires a node certificate".into(),
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::AccessDenied => "it does not accept our certificate".into(),
        AlertDescription::ProtocolVersion => "it does not speak TLS 1.3".into(),
        AlertDescription::HandshakeFailure => "it supports none of our cipher suites".into(),
        other => format!("it ended the TLS handshake ({other:?})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_error_is_found_inside_other_errors() {
        let inner = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let io = std::io::Error::new(std::io::ErrorKind::InvalidData, inner);
        let message = explain(&std::io::Error::other(io)).unwrap();
        assert_eq!(message, "its certificate is not issued by a trusted CA");
        assert_eq!(explain(&std::io::Error::other("else")), None);
    }

    #[test]
    fn host_names_are_listed_without_their_type() {
        let presented = ["DnsName(\"a.example\")", "IpAddress(10.0.0.1)", "stegcluster://node/n1"];
        assert_eq!(hosts(&presented.map(str::to_owned)), "a.example, 10.0.0.1");
        assert_eq!(hosts(&[]), "no host at all");
    }
}
