//! The node's certificates and cluster secret: reads them at the start, reloads certificates when
//! they change, and warns the operator about problems with them. Begin with [`Trusted`].

use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, UNIX_EPOCH};

use super::NodeError;
use crate::auth::tls::Refreshed;
use crate::auth::{ClusterSecret, Keyring, PeerTrust, SecretText, Tls, TrustError};
use crate::config::ServeConfig;
use crate::host::datadir::SECRET_FILE;
use crate::host::rt::RaftRt;
use crate::observe::metrics::Metrics;

/// How often to check whether the certificates have changed. The files are small, and a separate
/// thread reads them.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// After how many checks the log repeats the warnings: about once a day.
const TELL_EVERY: u32 = 43_200;

/// Reads the secret that the cluster generated, if there is one yet.
fn own_secret(config: &ServeConfig) -> Result<Keyring, TrustError> {
    let file = config.data_dir.join(SECRET_FILE);
    let keyring = Keyring::default();
    if file.exists() {
        let secret = SecretText::read(&file)?;
        if let Err(cause) = secret.repair(&file) {
            tracing::warn!(%cause, "one of the two copies in {} is damaged", file.display());
        }
        keyring.learn(&secret);
    }
    Ok(keyring)
}

/// The certificates and secrets that this node uses, and warnings about them. Clones share their
/// state.
#[derive(Clone, Default)]
pub struct Trusted {
    pub peers: PeerTrust,
    /// The cluster's secret. If nodes have certificates, there may be no secret.
    pub secret: Keyring,
    /// The node's certificates, if it has any.
    pub tls: Option<Tls>,
    /// Warnings that stay the same while the node runs.
    fixed: Arc<Vec<String>>,
    warnings: Arc<RwLock<Vec<String>>>,
}

impl Trusted {
    /// Reads the certificates or the secret that `config` names.
    ///
    /// # Errors
    /// A file cannot be read or is invalid.
    pub fn read(config: &ServeConfig) -> Result<Self, NodeError> {
        let security = &config.security;
        let mut fixed = Vec::new();
        let tls = match &security.tls {
            Some(files) => Some(Tls::read(config.id.clone(), files.clone())?),
            None => None,
        };
        let secret = match &security.secret_file {
            Some(file) => {
                let (secret, too_open) = ClusterSecret::read(file)?;
                fixed.extend(too_open);
                Keyring::given(secret)
            }
            None => own_secret(config)?,
        };
        let peers = match &tls {
            Some(tls) => PeerTrust::Tls(tls.clone()),
            None => PeerTrust::Secret(secret.clone()),
        };
        if security.core_dumps {
            let about =
                "core_dumps is on: passphrases and keys can be read in this process's memory";
            fixed.push(about.to_owned());
        }
        let trusted = Self { peers, secret, tls, fixed: Arc::new(fixed), warnings: Arc::default() };
        trusted.look();
        for warning in trusted.warnings() {
            tracing::warn!("{warning}");
        }
        Ok(trusted)
    }

    /// Returns the current warnings, for the node's status.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Updates the warnings and returns the new ones.
    fn look(&self) -> Vec<String> {
        let mut now = self.fixed.to_vec();
        now.extend(self.tls.iter().flat_map(Tls::warnings));
        let mut known = self.warnings.write().unwrap_or_else(PoisonError::into_inner);
        // Ignore the remaining time in "expires in ...". Otherwise the same warning would seem new
        // each time.
        let head = |warning: &String| warning.split(" expires ").next().map(str::to_owned);
        let heads: Vec<_> = known.iter().map(head).collect();
        let new = now.iter().filter(|warning| !heads.contains(&head(warning))).cloned().collect();
        *known = now;
        new
    }

    /// Reloads certificates when they change and publishes their expiry, until the node stops.
    pub async fn keep_fresh(self, rt: RaftRt, metrics: Arc<Metrics>) {
        let Some(tls) = self.tls.clone() else { return };
        let mut looks = 0_u32;
        loop {
            for (label, expiry) in tls.expiries() {
                let seconds = expiry.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
                let gauges = &metrics.certificate_expiry_timestamp_seconds;
                gauges.with_label_values(&[label]).set(seconds as i64);
            }
            tokio::time::sleep(LOOK_EVERY).await;
            let fresh = tls.clone();
            match rt.blocking(move || fresh.refresh()).await {
                Refreshed::Same => {}
                Refreshed::Renewed(facts) => tracing::info!(
                    nodes = ?facts.nodes.iter().map(|name| name.as_str()).collect::<Vec<_>>(),
                    until = %humantime::format_rfc3339_seconds(facts.not_after),
                    "reloaded the certificates; new connections use them"
                ),
                Refreshed::Refused(error) => tracing::error!(
                    cause = %error, "the new certificates cannot be used; the old ones stay in use"
                ),
            }
            looks = looks.wrapping_add(1);
            let new = self.look();
            let told = if looks.is_multiple_of(TELL_EVERY) { self.warnings() } else { new };
            for warning in told {
                tracing::warn!("{warning}");
            }
        }
    }
}
