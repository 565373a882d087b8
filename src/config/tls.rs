//! The settings that name a node's certificates.

use std::path::PathBuf;

use stegcluster_platform::auth::TlsFiles;
use stegcluster_platform::auth::issue::{CA_CERT, NODE_CERT, NODE_KEY};

use crate::error::Mismatch;
use crate::heading;

#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub(super) struct TlsSettings {
    /// Enable TLS on both ports, with ca.pem, node.pem and node.key from this directory (see `stegcluster
    /// certs`)
    #[arg(id = "tls.dir", long = "tls-dir", env = "STEGCLUSTER_TLS_DIR")]
    #[arg(value_name = "DIR", help_heading = heading::SECURITY)]
    dir: Option<PathBuf>,
    /// Certificate of the CA of all nodes, in PEM form, instead of ca.pem in tls.dir
    #[arg(id = "tls.ca")]
    ca: Option<PathBuf>,
    /// This node's certificate, followed by any intermediate certificates, instead of node.pem in tls.dir
    #[arg(id = "tls.cert")]
    cert: Option<PathBuf>,
    /// The private key of tls.cert, instead of node.key in tls.dir
    #[arg(id = "tls.key")]
    key: Option<PathBuf>,
    /// Certificate for clients, if it differs from tls.cert
    #[arg(id = "tls.client_cert")]
    client_cert: Option<PathBuf>,
    /// The private key of tls.client_cert
    #[arg(id = "tls.client_key")]
    client_key: Option<PathBuf>,
}

impl TlsSettings {
    /// Returns the files without opening them, or `None` if TLS is off.
    ///
    /// # Errors
    /// Only some of the files are named.
    pub fn files(&self) -> Result<Option<TlsFiles>, Mismatch> {
        if *self == Self::default() {
            return Ok(None);
        }
        let Self { dir, ca, cert, key, client_cert, client_key } = self.clone();
        let missing = |name: &str| {
            let cause = format!(
                "{name} is missing: TLS needs tls.ca, tls.cert and tls.key, or tls.dir with all three"
            );
            Mismatch::new(
                &["tls.client_cert", "tls.client_key", "tls.ca", "tls.cert", "tls.key"],
                cause,
            )
        };
        let client = match (client_cert, client_key) {
            (None, None) => None,
            (Some(cert), Some(key)) => Some((cert, key)),
            (Some(_), None) => return Err(missing("tls.client_key")),
            (None, Some(_)) => return Err(missing("tls.client_cert")),
        };
        let in_dir = |name: &str| dir.as_ref().map(|dir| dir.join(name));
        Ok(Some(TlsFiles {
            ca: ca.or_else(|| in_dir(CA_CERT)).ok_or_else(|| missing("tls.ca"))?,
            cert: cert.or_else(|| in_dir(NODE_CERT)).ok_or_else(|| missing("tls.cert"))?,
            key: key.or_else(|| in_dir(NODE_KEY)).ok_or_else(|| missing("tls.key"))?,
            client,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve::{Layers, resolve};
    use crate::{Layer, ServeConfig};

    fn resolved(settings: &[(&str, &str)]) -> Result<ServeConfig, String> {
        let mut flags = Layer::default();
        for (key, value) in settings {
            flags.assignment(&format!("{key}={value}")).unwrap();
        }
        let resolved = resolve(&Layers { flags, ..Layers::default() });
        resolved.map(|resolved| resolved.config).map_err(|error| error.to_string())
    }

    #[test]
    fn tls_files_come_from_the_dir_or_from_single_settings() {
        assert_eq!(resolved(&[]).unwrap().tls, None);
        let tls =
            resolved(&[("tls.dir", "/etc/{id}"), ("tls.ca", "/ca.pem")]).unwrap().tls.unwrap();
        assert_eq!(tls.ca, PathBuf::from("/ca.pem"));
        assert_eq!(tls.cert, PathBuf::from("/etc/n1/node.pem"));
        assert_eq!((tls.key, tls.client), (PathBuf::from("/etc/n1/node.key"), None));
    }

    #[test]
    fn incomplete_tls_settings_are_rejected() {
        for (settings, missing) in [
            (&[("tls.ca", "a")][..], "tls.cert is missing"),
            (&[("tls.ca", "a"), ("tls.cert", "b")], "tls.key is missing"),
            (&[("tls.key", "a")], "tls.ca is missing"),
            (&[("tls.dir", "a"), ("tls.client_cert", "b")], "tls.client_key is missing"),
        ] {
            let error = resolved(settings).unwrap_err();
            assert!(error.contains(missing) && error.starts_with("--set: tls."), "{error}");
        }
    }
}
