//! The settings for authentication between nodes: certificates, a secret file, or neither.

use std::path::PathBuf;

use serde::Serialize;

use super::merge::{LayerMerger, parse_bool};
use super::raw::{ConfigError, key};
use super::source::Result;
use crate::auth::TlsFiles;
use crate::auth::issue::{CA_CERT, NODE_CERT, NODE_KEY};

/// The security settings. The files are not validated here.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct SecurityConfig {
    /// The TLS files for both ports. Peers use mutual TLS.
    pub tls: Option<TlsFiles>,
    /// The file with the cluster secret. If TLS authenticates the peers, the secret is used only to
    /// encrypt the watermark key in backups.
    pub secret_file: Option<PathBuf>,
    /// Let debuggers and core dumps read this process's memory.
    pub core_dumps: bool,
    /// Start although a restriction of the last start is missing or looser.
    pub allow_less_protection: bool,
}

impl SecurityConfig {
    /// Returns the name of the peer authentication mode, which `doctor` compares across nodes.
    pub fn peer_auth(&self) -> &'static str {
        match (&self.tls, &self.secret_file) {
            (Some(_), _) => "tls",
            (None, Some(_)) => "secret",
            (None, None) => "the cluster's own secret",
        }
    }
}

impl LayerMerger<'_> {
    pub(super) fn security(&mut self) -> Result<SecurityConfig> {
        Ok(SecurityConfig {
            tls: self.tls()?,
            secret_file: self.path(key::SECRET_FILE)?,
            core_dumps: self.get(key::CORE_DUMPS, "false", parse_bool)?,
            allow_less_protection: self.get(key::ALLOW_LESS_PROTECTION, "false", parse_bool)?,
        })
    }

    fn tls(&mut self) -> Result<Option<TlsFiles>> {
        const KEYS: [&str; 6] = [
            key::TLS_DIR,
            key::TLS_CA,
            key::TLS_CERT,
            key::TLS_KEY,
            key::TLS_CLIENT_CERT,
            key::TLS_CLIENT_KEY,
        ];
        let [dir, ca, cert, key, client_cert, client_key] = KEYS.map(|key| self.path(key));
        let dir = dir?;
        let in_dir = |name: &str| dir.as_ref().map(|dir| dir.join(name));
        let Some(first) = KEYS.iter().find_map(|key| self.lookup(key)) else { return Ok(None) };
        let missing = |name: &str| {
            let cause = format!(
                "{name} is missing: TLS needs tls.ca, tls.cert and tls.key, or tls.dir with all three"
            );
            ConfigError::Value { at: first.source.clone(), field: "tls".to_owned(), cause }
        };
        let client = match (client_cert?, client_key?) {
            (None, None) => None,
            (Some(cert), Some(key)) => Some((cert, key)),
            (Some(_), None) => return Err(missing(key::TLS_CLIENT_KEY)),
            (None, Some(_)) => return Err(missing(key::TLS_CLIENT_CERT)),
        };
        Ok(Some(TlsFiles {
            ca: ca?.or_else(|| in_dir(CA_CERT)).ok_or_else(|| missing(key::TLS_CA))?,
            cert: cert?.or_else(|| in_dir(NODE_CERT)).ok_or_else(|| missing(key::TLS_CERT))?,
            key: key?.or_else(|| in_dir(NODE_KEY)).ok_or_else(|| missing(key::TLS_KEY))?,
            client,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::super::raw::Layer;
    use super::super::resolve::{Layers, resolve};
    use super::*;

    fn resolved(settings: &[(&str, &str)]) -> Result<SecurityConfig, String> {
        let mut flags = Layer::default();
        for (key, value) in settings {
            flags.assignment(&format!("{key}={value}")).unwrap();
        }
        let resolved = resolve(&Layers { flags, ..Layers::default() });
        resolved.map(|resolved| resolved.config.security).map_err(|error| error.to_string())
    }

    #[test]
    fn tls_files_come_from_the_dir_or_from_single_settings() {
        assert_eq!(resolved(&[]), Ok(SecurityConfig::default()));
        let tls =
            resolved(&[("tls.dir", "/etc/{id}"), ("tls.ca", "/ca.pem")]).unwrap().tls.unwrap();
        assert_eq!(tls.ca, PathBuf::from("/ca.pem"));
        assert_eq!(tls.cert, PathBuf::from("/etc/n1/node.pem"));
        assert_eq!((tls.key, tls.client), (PathBuf::from("/etc/n1/node.key"), None));
        let mode = |settings: &[(&str, &str)]| resolved(settings).unwrap().peer_auth();
        assert_eq!(mode(&[("tls.dir", "x"), ("secret_file", "y")]), "tls");
        assert_eq!(mode(&[("secret_file", "y")]), "secret");
        assert_eq!(mode(&[]), "the cluster's own secret");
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
            assert!(error.contains(missing) && error.starts_with("--set: tls:"), "{error}");
        }
    }
}
