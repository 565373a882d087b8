//! The node's certificate and cluster secret: reads them at the start, reloads them when
//! they change, and warns the operator about problems with them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use stegcluster_cluster::bootstrap::stored_secret;
use stegcluster_cluster::replica::{NodeError, Replica};
use stegcluster_config::datadir::{DataDirError, SECRET_FILE};
use stegcluster_config::stored::{Damage, NodeData, Stored};
use stegcluster_config::{ServeConfig, Start};
use stegcluster_platform::auth::access::AccessControl;
use stegcluster_platform::auth::{
    ClusterSecret, CredentialError, Keyring, PeerAuth, SecretFile, SecretText, Tls,
};

use super::old_data;

use super::registration::Registration;

/// How often to check whether the certificate or the secret has changed. The files are small, and
/// a separate thread reads them.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The key of the warning about the certificate's files.
const CERTIFICATE_WARNING: &str = "certificate";
/// The key of the warning about the secret's files.
const SECRET_WARNING: &str = "secret_file";

/// Reads the secret that the cluster generated, if there is one yet, or the operator's replacement.
fn generated_secret(config: &ServeConfig) -> Result<Keyring, CredentialError> {
    let file = config.data_dir.join(SECRET_FILE);
    if let Ok(replacement) = ClusterSecret::read_line(&file) {
        return Ok(Keyring::configured(replacement));
    }
    let keyring = match &config.start {
        Start::Invited(invitation) => Keyring::invited(invitation),
        _ => Keyring::default(),
    };
    let secret = match stored_secret(&config.data_dir) {
        Some(_) if old_data::has_unused_secret(&config.data_dir) => None,
        None if file.exists() => Some(SecretText::read(&file)?),
        stored => stored,
    };
    if let Some(secret) = secret {
        if let Some(configured) = secret.of_operator() {
            return Ok(Keyring::configured(configured));
        }
        keyring.set(&secret);
    }
    Ok(keyring)
}

/// Writes the generated secret's file again if it is missing or damaged, and a copy is intact.
fn repair_secret(config: &ServeConfig) {
    let file = config.data_dir.join(SECRET_FILE);
    if config.settings.secret_file.is_none()
        && ClusterSecret::read_line(&file).is_err()
        && !old_data::has_unused_secret(&config.data_dir)
        && let Some(secret) = stored_secret(&config.data_dir)
        && let Err(cause) = secret.repair(&file)
    {
        tracing::warn!(%cause, "{} is corrupt, and cannot be repaired", file.display());
    }
}

/// The certificate and secrets that this node uses, and warnings about them. Clones share their
/// state.
#[derive(Clone, Default)]
pub struct NodeCredentials {
    /// The cluster's secret.
    pub secret: Keyring,
    /// The certificate for clients, if the node has one.
    pub tls: Option<Tls>,
    /// Warnings about the configured secret. They end when an operator replaces it.
    secret_warnings: Arc<RwLock<Vec<String>>>,
}

impl NodeCredentials {
    /// Reads the certificate and the secret that `config` names, and repairs the secret's file.
    pub fn read(config: &ServeConfig) -> Result<Self, NodeError> {
        repair_secret(config);
        Self::peek(config)
    }

    /// Like [`Self::read`], but changes no file.
    pub fn peek(config: &ServeConfig) -> Result<Self, NodeError> {
        let tls = config.tls.clone().map(Tls::read).transpose()?;
        config.settings.tokens.as_deref().map(AccessControl::check_file).transpose()?;
        let mut secret_warnings = Vec::new();
        let secret = match &config.settings.secret_file {
            Some(file) => {
                let read = SecretFile::read(file)?;
                secret_warnings.clone_from(&read.warnings);
                let old = config.data_dir.join(SECRET_FILE);
                if SecretFile::read(&old).is_ok_and(|old| old.secret != read.secret) {
                    tracing::info!(
                        "{} is no longer in use; keep it for the backups that were made with it",
                        old.display()
                    );
                }
                Keyring::configured(read.secret)
            }
            None => generated_secret(config)?,
        };
        // Peers may have dropped the old secret already. `reload_loop` reports errors.
        let _ = secret.reload(&config.secret_file());
        for warning in &secret_warnings {
            tracing::warn!("{warning}");
        }
        Ok(Self { secret, tls, secret_warnings: Arc::new(RwLock::new(secret_warnings)) })
    }

    /// Checks that a node with these credentials and `config` may use the `stored` directory.
    ///
    /// # Errors
    /// The node would have less protection than before, or is a member without a secret.
    pub fn check(&self, config: &ServeConfig, stored: &Stored) -> Result<(), DataDirError> {
        stored.check_restrictions(config)?;
        // The node cannot open a directory with other damage, and reports that itself.
        let runs_as_member = matches!(
            stored.data,
            NodeData::Member(_) | NodeData::Outdated(_) | NodeData::Damaged(Damage::Corrupt)
        );
        // A keyring without a secret uses the public bootstrap key.
        if runs_as_member && self.secret.secret().is_none() {
            return Err(DataDirError::NoSecret { path: config.data_dir.clone() });
        }
        Ok(())
    }

    /// Returns how the node authenticates its peers.
    pub fn peer_auth(&self) -> PeerAuth {
        PeerAuth::Secret(self.secret.clone())
    }

    /// Returns the current warnings about the secret, for the node's status.
    pub fn warnings(&self) -> Vec<String> {
        self.secret_warnings.read().clone()
    }

    /// Applies the operator's changes to the secret and the certificate, until the node stops.
    pub async fn reload_loop(self, replica: Replica, registration: Registration) {
        loop {
            let failure = self.reload_secret(&replica).await.err();
            replica.warnings.update(SECRET_WARNING, failure.map(|error| error.to_string()));
            if let Some(tls) = self.tls.clone() {
                let registration = registration.clone();
                let reload = move || reload_certificate(&tls, &registration);
                let warning = replica.rt.blocking(reload).await;
                replica.warnings.update(CERTIFICATE_WARNING, warning);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reloads the secret. Erases the copy of a generated secret that is not in use, because a
    /// stolen disk has it too.
    async fn reload_secret(&self, replica: &Replica) -> Result<(), NodeError> {
        let this = self.clone();
        let file = replica.config.secret_file();
        let reload = move || {
            if this.secret.reload(&file)? {
                let warnings = SecretFile::read(&file).map(|read| read.warnings);
                *this.secret_warnings.write() = warnings.unwrap_or_default();
                tracing::info!("replaced the cluster's secret; the old one no longer gives access");
            }
            Ok::<_, CredentialError>(())
        };
        replica.rt.blocking(reload).await?;
        if self.secret.is_configured() {
            replica.bootstrap.erase_secret().await?;
        }
        Ok(())
    }
}

/// Reloads the certificate, and returns a warning about its files. Blocks on the disk.
fn reload_certificate(tls: &Tls, registration: &Registration) -> Option<String> {
    let reloaded = tls.reload();
    registration.set_certificate(tls.certificate());
    match reloaded {
        Ok(true) => tracing::info!("reloaded the certificate; new connections use it"),
        Ok(false) => {}
        Err(error) => return Some(format!("{error}; the previous certificate stays in use")),
    }
    tls.key_warning()
}

#[cfg(test)]
mod tests {
    use stegcluster_api::ident::ClusterUuid;
    use stegcluster_config::datadir::{DataDir, IDENTITY_FILE, Identity};
    use stegcluster_config::resolve::{Layers, resolve};
    use stegcluster_config::stored::inspect;
    use stegcluster_platform::auth::KeyKind;
    use stegcluster_platform::clock;

    use super::*;

    #[test]
    fn only_a_node_without_a_cluster_gets_the_public_key() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = resolve(&Layers::default()).unwrap().config;
        config.data_dir = dir.path().to_owned();
        config.settings.allow_less_protection = true;
        let uses_public_key = || {
            let credentials = NodeCredentials::read(&config).unwrap();
            match credentials.check(&config, &inspect(dir.path())) {
                Ok(()) => Some(credentials.secret.outgoing_keys().0.kind == KeyKind::WellKnown),
                Err(DataDirError::NoSecret { .. }) => None,
                Err(error) => panic!("{error}"),
            }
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
