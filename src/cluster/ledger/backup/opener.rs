//! Decrypts the keys and the references of a backup. Begin with [`BackupOpener::new`].

use std::path::{Path, PathBuf};

use stegcluster_platform::auth::{ClusterSecret, CredentialError};

use super::{BackupHeader, ReferenceLine, open_reference};
use crate::watermark_key::WatermarkKey;

/// Why the keys of a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The secret's file is unreadable, or has another secret.
    #[error("the watermark keys need the secret that the backup was made with")]
    Secret(#[source] CredentialError),
    /// The secret is the right one.
    #[error("the backup's watermark keys were changed: they do not decrypt")]
    ChangedKeys,
}

/// Reads the keys and the references of one backup, as far as their secret is at hand.
pub enum BackupOpener {
    /// They are not encrypted.
    Plain,
    /// They are encrypted with this secret.
    WithSecret(ClusterSecret),
    /// Only a cluster with their secret can decrypt them.
    Sealed,
}

impl BackupOpener {
    /// Reads the secret of the `backup` with this `header`. Its file may be a pipe, so call this
    /// once.
    pub fn new(
        header: &BackupHeader,
        backup: &Path,
        secret_file: Option<&Path>,
    ) -> Result<Self, OpenError> {
        let Some(fingerprint) = header.needed_secret() else { return Ok(Self::Plain) };
        let beside = secret_beside(backup, fingerprint);
        let Some(file) = secret_file.or(beside.as_deref()) else { return Ok(Self::Sealed) };
        ClusterSecret::read_matching(file, fingerprint)
            .map(Self::WithSecret)
            .map_err(OpenError::Secret)
    }

    /// Returns the watermark keys in `header`, or `None` if they stay sealed.
    pub fn keys(&self, header: &BackupHeader) -> Result<Option<Vec<WatermarkKey>>, OpenError> {
        let secret = match self {
            Self::Plain => &ClusterSecret::public(),
            Self::WithSecret(secret) => secret,
            Self::Sealed => return Ok(None),
        };
        let keys = WatermarkKey::open_all(&header.watermark_keys, &header.key_ids, secret);
        keys.map(Some).ok_or(OpenError::ChangedKeys)
    }

    /// Returns the reference's file, or its sealed form. Returns `None` if the line was changed.
    pub fn reference(&self, line: &ReferenceLine<'_>) -> Option<Vec<u8>> {
        match self {
            Self::Plain | Self::Sealed => line.decode(),
            Self::WithSecret(secret) => open_reference(line.id, &line.decode()?, secret),
        }
    }
}

/// Returns the file of the backup's own secret, if it has one. Up to version 0.7.0, `backup create`
/// wrote one for a node that had lost its files.
fn secret_beside(backup: &Path, fingerprint: &str) -> Option<PathBuf> {
    let fingerprint = u32::from_str_radix(fingerprint, 16).ok()?;
    let file = backup.with_file_name(format!("backup-{fingerprint:08x}.secret"));
    file.is_file().then_some(file)
}
