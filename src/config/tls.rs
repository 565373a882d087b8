//! The settings that name a node's certificate.

use std::path::PathBuf;

use stegcluster_platform::auth::tls::read_certificate;
use stegcluster_platform::auth::{RootCerts, TlsFiles};

use crate::error::{Mismatch, Result};
use crate::heading;

#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub(super) struct TlsSettings {
    /// Serve HTTPS to clients, with your certificate node.pem and its key node.key from this
    /// directory. They are reloaded when they change. If there is a ca.pem, commands on this
    /// machine trust it
    #[arg(id = "tls.dir", long = "tls-dir", env = "STEGCLUSTER_TLS_DIR")]
    #[arg(value_name = "DIR", help_heading = heading::SECURITY)]
    dir: Option<PathBuf>,
    /// The CA that commands trust, in PEM form, instead of ca.pem in tls.dir
    #[arg(id = "tls.ca")]
    ca: Option<PathBuf>,
    /// This node's certificate, followed by any intermediate certificates, instead of node.pem in
    /// tls.dir
    #[arg(id = "tls.cert")]
    cert: Option<PathBuf>,
    /// The private key of tls.cert, instead of node.key in tls.dir
    #[arg(id = "tls.key")]
    key: Option<PathBuf>,
}

impl TlsSettings {
    /// Gives each file that is not named its default in the directory.
    fn completed(&self) -> Self {
        let Self { dir, ca, cert, key } = self.clone();
        let in_dir = |name: &str| dir.as_ref().map(|dir| dir.join(name));
        Self {
            ca: ca.or_else(|| in_dir("ca.pem")),
            cert: cert.or_else(|| in_dir("node.pem")),
            key: key.or_else(|| in_dir("node.key")),
            dir,
        }
    }

    /// Returns the files without opening them, or `None` if TLS is off.
    pub fn files(&self) -> Result<Option<TlsFiles>, Mismatch> {
        if *self == Self::default() {
            return Ok(None);
        }
        let Self { ca, cert, key, .. } = self.completed();
        let missing = |name: &str| {
            let cause = format!("{name} is missing: HTTPS needs tls.cert and tls.key, or tls.dir");
            Mismatch::new(&["tls.ca", "tls.cert", "tls.key"], cause)
        };
        let cert = cert.ok_or_else(|| missing("tls.cert"))?;
        let key = key.ok_or_else(|| missing("tls.key"))?;
        Ok(Some(TlsFiles { cert, key, ca }))
    }

    /// Returns the CA and the node's certificate, as far as this host has them, or `None` if TLS is
    /// off. Blocks on the disk.
    pub fn root_certs(&self) -> Result<Option<RootCerts>, Mismatch> {
        let tls = self.completed();
        if tls == Self::default() {
            return Ok(None);
        }
        let mut roots = RootCerts::pinned(tls.cert.as_deref().and_then(read_certificate));
        if let Some(ca) = tls.ca.filter(|ca| ca.is_file()) {
            let unreadable = |cause: String| Mismatch::new(&["tls.ca", "tls.dir"], cause);
            roots.extend(RootCerts::read(&ca).map_err(|error| unreadable(error.to_string()))?);
        }
        Ok(Some(roots))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServeConfig;
    use crate::layer::Layer;
    use crate::resolve::{Layers, resolve};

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
        assert_eq!(tls.ca, Some("/ca.pem".into()));
        assert_eq!(tls.cert, PathBuf::from("/etc/n1/node.pem"));
        assert_eq!(tls.key, PathBuf::from("/etc/n1/node.key"));
    }

    #[test]
    fn incomplete_tls_settings_are_rejected() {
        for (settings, missing) in [
            (&[("tls.ca", "a")][..], "tls.cert is missing"),
            (&[("tls.ca", "a"), ("tls.cert", "b")], "tls.key is missing"),
            (&[("tls.key", "a")], "tls.cert is missing"),
        ] {
            let error = resolved(settings).unwrap_err();
            assert!(error.contains(missing) && error.starts_with("--set: tls."), "{error}");
        }
    }
}
