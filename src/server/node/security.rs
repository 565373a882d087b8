//! The node's certificates and cluster secret: reads them at the start, reloads them when
//! they change, and warns the operator about problems with them. Begin with [`NodeCredentials`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::RwLock;
use stegcluster_cluster::bootstrap::stored_secret;
use stegcluster_cluster::observe::metrics::Metrics;
use stegcluster_cluster::replica::{NodeError, Replica};
use stegcluster_config::datadir::{DataDir, DataDirError, SECRET_FILE};
use stegcluster_config::saved::SavedSettings;
use stegcluster_config::{Entry, ServeConfig};
use stegcluster_platform::auth::tls::ReloadOutcome;
use stegcluster_platform::auth::{
    ClusterSecret, CredentialError, Keyring, PeerAuth, SecretText, Tls,
};
use stegcluster_platform::rt::RaftRt;

/// How often to check whether the certificates or the secret have changed. The files are small, and
/// a separate thread reads them.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Warnings are logged again after this many certificate checks, which is about once a day.
const POLLS_PER_REMINDER: u32 = 43_200;
/// The key of the warning about the secret's files.
const SECRET_WARNING: &str = "secret_file";

/// Returns the absolute path of the configured secret, or else of the generated one.
pub fn secret_file(config: &ServeConfig) -> PathBuf {
    let configured = config.settings.secret_file.clone();
    let file = configured.unwrap_or_else(|| config.data_dir.join(SECRET_FILE));
    std::path::absolute(&file).unwrap_or(file)
}

/// Returns true unless the node in `dir` is known to have no cluster yet.
fn may_be_member(dir: &Path) -> bool {
    match DataDir::peek(dir) {
        Ok(identity) => identity.is_some_and(|identity| identity.cluster_uuid.is_some()),
        Err(DataDirError::Corrupt { .. }) => true,
        // The node cannot open this directory, and reports that itself.
        Err(_) => false,
    }
}

/// Reads the secret that the cluster generated, if there is one yet, or the operator's replacement.
fn generated_secret(config: &ServeConfig) -> Result<Keyring, CredentialError> {
    let file = config.data_dir.join(SECRET_FILE);
    if let Ok(replacement) = ClusterSecret::read_line(&file) {
        return Ok(Keyring::configured(replacement));
    }
    let keyring = match &config.entry {
        Entry::Invited(invitation) => Keyring::invited(invitation),
        _ => Keyring::default(),
    };
    let secret = match stored_secret(&config.data_dir) {
        None if file.exists() => Some(SecretText::read(&file)?),
        Some(secret) if file.exists() || config.tls.is_none() => Some(secret),
        _ => None,
    };
    if let Some(secret) = secret {
        if let Err(cause) = secret.repair(&file) {
            tracing::warn!(%cause, "{} is corrupt, and cannot be repaired", file.display());
        }
        keyring.set(&secret);
    }
    Ok(keyring)
}

/// Reloads the secret. Erases the copy of a generated secret that is not in use, because a stolen
/// disk has it too. Blocks on the disk.
fn reload_secret(credentials: &NodeCredentials, replica: &Replica) -> Result<(), NodeError> {
    let keyring = &credentials.secret;
    let file = secret_file(&replica.config);
    if keyring.reload(&file)? {
        let warnings = ClusterSecret::read(&file).map(|(_, warnings)| warnings);
        *credentials.secret_warnings.write() = warnings.unwrap_or_default();
        tracing::info!("replaced the cluster's secret; the old one no longer gives access");
    }
    if keyring.is_configured() {
        replica.erase_generated_secret()?;
    }
    Ok(())
}

/// The certificates and secrets that this node uses, and warnings about them. Clones share their
/// state.
#[derive(Clone, Default)]
pub struct NodeCredentials {
    pub peers: PeerAuth,
    /// The cluster's secret. If nodes have certificates, there may be no secret.
    pub secret: Keyring,
    /// The node's certificates, if it has any.
    pub tls: Option<Tls>,
    /// Warnings about the configured secret. They end when an operator replaces it.
    secret_warnings: Arc<RwLock<Vec<String>>>,
    /// Warnings that stay the same while the node runs.
    fixed: Arc<Vec<String>>,
}

impl NodeCredentials {
    /// Reads the certificates or the secret that `config` names.
    ///
    /// # Errors
    /// A file cannot be read or is invalid. Or the node would have less protection than before, or
    /// is a member without certificates and without a secret.
    pub fn read(config: &ServeConfig) -> Result<Self, NodeError> {
        let mut fixed = Vec::new();
        if config.settings.allow_less_protection {
            let warning = "allow_less_protection is on: turn it off before the next start, so \
                           that a forgotten flag stops this node again";
            fixed.push(warning.to_owned());
        } else {
            SavedSettings::check_restrictions(config)?;
        }
        let tls = match &config.tls {
            Some(files) => Some(Tls::read(config.id.clone(), files.clone())?),
            None => None,
        };
        let mut secret_warnings = Vec::new();
        let secret = match &config.settings.secret_file {
            Some(file) => {
                let (secret, warnings) = ClusterSecret::read(file)?;
                secret_warnings = warnings;
                let old = config.data_dir.join(SECRET_FILE);
                if old.exists()
                    && ClusterSecret::read_matching(&old, &secret.fingerprint()).is_err()
                {
                    tracing::info!(
                        "{} is no longer in use; keep it for the backups that were made with it",
                        old.display()
                    );
                }
                Keyring::configured(secret)
            }
            None => generated_secret(config)?,
        };
        // Peers may have dropped the old secret already. `reload_secret_loop` reports errors.
        let _ = secret.reload(&secret_file(config));
        let peers = match &tls {
            Some(tls) => PeerAuth::Tls(tls.clone()),
            // A keyring without a secret uses the public bootstrap key.
            None if secret.secret().is_none() && may_be_member(&config.data_dir) => {
                return Err(DataDirError::NoSecret { path: config.data_dir.clone() }.into());
            }
            None => PeerAuth::Secret(secret.clone()),
        };
        if config.settings.core_dumps {
            let warning =
                "core_dumps is on: passphrases and keys can be read in this process's memory";
            fixed.push(warning.to_owned());
        }
        let credentials = Self {
            peers,
            secret,
            tls,
            secret_warnings: Arc::new(RwLock::new(secret_warnings)),
            fixed: Arc::new(fixed),
        };
        for warning in credentials.warnings() {
            tracing::warn!("{warning}");
        }
        Ok(credentials)
    }

    /// Returns the current warnings, for the node's status.
    pub fn warnings(&self) -> Vec<String> {
        let mut texts = self.secret_warnings.read().clone();
        texts.extend(self.fixed.iter().cloned());
        texts.extend(self.tls.iter().flat_map(Tls::warnings).map(|warning| warning.to_string()));
        texts
    }

    /// Applies the operator's changes to the secret's files, until the node stops.
    pub async fn reload_secret_loop(self, replica: Replica) {
        loop {
            let credentials = self.clone();
            let shared = replica.clone();
            let reloaded = replica.rt.blocking(move || reload_secret(&credentials, &shared)).await;
            replica.warnings.update(SECRET_WARNING, reloaded.err().map(|error| error.to_string()));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reloads certificates when they change and publishes their expiry, until the node stops.
    pub async fn reload_loop(self, rt: RaftRt, metrics: Arc<Metrics>) {
        let Some(tls) = self.tls.clone() else { return };
        let mut polls = 0_u32;
        // `read` has logged the warnings at the start.
        let mut logged = tls.warnings();
        loop {
            for (label, expiry) in tls.expiries() {
                let seconds = expiry.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
                let gauges = &metrics.certificate_expiry_timestamp_seconds;
                gauges.with_label_values(&[label]).set(seconds as i64);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let shared = tls.clone();
            match rt.blocking(move || shared.reload()).await {
                ReloadOutcome::Unchanged => {}
                ReloadOutcome::Renewed(info) => tracing::info!(
                    nodes = ?info.nodes.iter().map(|name| name.as_str()).collect::<Vec<_>>(),
                    until = %humantime::format_rfc3339_seconds(info.not_after),
                    "reloaded the certificates; new connections use them"
                ),
                ReloadOutcome::Rejected(error) => tracing::error!(
                    cause = %error, "the new certificates cannot be used; the old ones stay in use"
                ),
            }
            polls = polls.wrapping_add(1);
            let current = tls.warnings();
            if polls.is_multiple_of(POLLS_PER_REMINDER) {
                for warning in self.warnings() {
                    tracing::warn!("{warning}");
                }
            } else {
                for warning in current.iter().filter(|warning| !logged.contains(warning)) {
                    tracing::warn!("{warning}");
                }
            }
            logged = current;
        }
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_api::ident::ClusterUuid;
    use stegcluster_config::datadir::{IDENTITY_FILE, Identity};
    use stegcluster_config::resolve::{Layers, resolve};
    use stegcluster_platform::clock;

    use super::*;

    #[test]
    fn only_a_node_without_a_cluster_gets_the_public_key() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = resolve(&Layers::default()).unwrap().config;
        config.data_dir = dir.path().to_owned();
        config.settings.allow_less_protection = true;
        let uses_public_key = || match NodeCredentials::read(&config) {
            Ok(credentials) => Some(
                credentials.secret.outgoing_key().kind
                    == stegcluster_platform::auth::KeyKind::WellKnown,
            ),
            Err(NodeError::DataDir(DataDirError::NoSecret { .. })) => None,
            Err(error) => panic!("{error}"),
        };
        let datadir = DataDir::open(dir.path(), &config.id).unwrap();
        assert_eq!(uses_public_key(), Some(true));
        let cluster_uuid = Some(ClusterUuid(clock::uuid_v4()));
        datadir.save_identity(&Identity { cluster_uuid, ..datadir.identity() }).unwrap();
        assert_eq!(uses_public_key(), None);
        std::fs::write(dir.path().join(IDENTITY_FILE), "corrupt").unwrap();
        assert_eq!(uses_public_key(), None);
        // The operator follows the advice.
        std::fs::write(dir.path().join(SECRET_FILE), "0123456789abcdef".repeat(4)).unwrap();
        assert_eq!(uses_public_key(), Some(false));
    }
}
