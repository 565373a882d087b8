//! The cluster's watermark key, and its encrypted form in backups.
//!
//! The key is stored in the ledger, so every member has it. Backups seal it with a secret that
//! the user keeps, or else with [`ClusterSecret::public`].

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use stegcluster_api::record::{KeyId, TIME_MS_MAX};
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_platform::clock;
use stegcluster_types::Digest;
use zeroize::{Zeroize, Zeroizing};

use crate::sealing::Sealer;

const KEY_BYTES: usize = 32;
/// The key, followed by its creation time as a big-endian `u64`.
const STORED_BYTES: usize = KEY_BYTES + 8;
const KDF_LABEL: &[u8] = b"stegcluster backup mark key";

/// A 32-byte key with its creation time. Its holder can detect, remove and forge its watermarks.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct WatermarkKey([u8; STORED_BYTES]);

/// A string is not a valid watermark key.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("a watermark key is {STORED_BYTES} bytes in base64")]
pub struct WatermarkKeyError;

impl fmt::Debug for WatermarkKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WatermarkKey([hidden])")
    }
}

impl Drop for WatermarkKey {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl WatermarkKey {
    /// Generates a key with 244 random bits.
    pub fn generate() -> Self {
        let mut key = Self([0; STORED_BYTES]);
        for half in key.0[..KEY_BYTES].as_chunks_mut::<{ KEY_BYTES / 2 }>().0 {
            half.copy_from_slice(clock::uuid_v4().as_bytes());
        }
        key.0[KEY_BYTES..].copy_from_slice(&clock::unix_ms().to_be_bytes());
        key
    }

    /// Returns when the key was generated, in milliseconds since the Unix epoch.
    pub fn created_ms(&self) -> u64 {
        u64::from_be_bytes(*self.0.last_chunk().expect("the time comes last")).min(TIME_MS_MAX)
    }

    /// Returns the key's fingerprint, which may be published.
    pub fn id(&self) -> KeyId {
        Digest::sha256_parts([b"stegcluster watermark key id".as_slice(), &self.0]).into()
    }

    /// Returns the raw key.
    pub fn as_bytes(&self) -> &[u8; KEY_BYTES] {
        self.0.first_chunk().expect("the key comes first")
    }

    /// Encrypts each key for a backup. Each ciphertext also authenticates the ids of all keys, so
    /// that only somebody who knows `secret` can remove or move one.
    pub fn seal_all(keys: &[Self], secret: &ClusterSecret) -> Vec<String> {
        let ids = digest_ids(&keys.iter().map(Self::id).collect::<Vec<_>>());
        keys.iter().map(|key| key.seal(secret, &ids)).collect()
    }

    /// Decrypts the result of [`Self::seal_all`]. Returns `None` for a wrong secret, or unless the
    /// keys are exactly those in `ids`.
    pub fn open_all(sealed: &[String], ids: &[KeyId], secret: &ClusterSecret) -> Option<Vec<Self>> {
        let digest = digest_ids(ids);
        let keys: Option<Vec<_>> =
            sealed.iter().map(|it| Self::open(it, secret, &digest)).collect();
        keys.filter(|keys| keys.iter().map(Self::id).eq(ids.iter().copied()))
    }

    fn seal(&self, secret: &ClusterSecret, ids: &Digest) -> String {
        STANDARD.encode(Sealer::new(secret, KDF_LABEL).seal(&self.0, ids))
    }

    /// Decrypts the result of [`Self::seal`]. Returns `None` for a wrong secret or corrupt input.
    fn open(sealed: &str, secret: &ClusterSecret, ids: &Digest) -> Option<Self> {
        let key = Sealer::new(secret, KDF_LABEL).open(&STANDARD.decode(sealed).ok()?, ids)?;
        Zeroizing::new(key).as_slice().try_into().ok().map(Self)
    }
}

fn digest_ids(ids: &[KeyId]) -> Digest {
    Digest::sha256_parts(ids.iter().map(|id| id.0.to_be_bytes()))
}

impl From<WatermarkKey> for String {
    fn from(key: WatermarkKey) -> Self {
        STANDARD.encode(key.0)
    }
}

impl TryFrom<String> for WatermarkKey {
    type Error = WatermarkKeyError;

    fn try_from(text: String) -> Result<Self, WatermarkKeyError> {
        let bytes = Zeroizing::new(
            STANDARD.decode(Zeroizing::new(text).as_bytes()).map_err(|_| WatermarkKeyError)?,
        );
        bytes.as_slice().try_into().map(Self).map_err(|_| WatermarkKeyError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_clusters_secret_opens_a_sealed_key() {
        let secret = |text: &str| ClusterSecret::from_bytes(text.as_bytes()).unwrap();
        let (ours, other) = (secret("the secret of this cluster"), secret("that of another one"));
        let keys = [WatermarkKey::generate(), WatermarkKey::generate()];
        let mut ids = keys.each_ref().map(WatermarkKey::id);
        let mut sealed = WatermarkKey::seal_all(&keys, &ours);
        assert_eq!(WatermarkKey::open_all(&sealed, &ids, &ours).unwrap(), keys);
        assert_eq!(WatermarkKey::open_all(&sealed, &ids, &other), None);
        assert_eq!(WatermarkKey::open_all(&sealed[1..], &ids[1..], &ours), None, "one is removed");
        sealed.reverse();
        assert_eq!(WatermarkKey::open_all(&sealed, &ids, &ours), None);
        ids.reverse();
        assert_eq!(WatermarkKey::open_all(&sealed, &ids, &ours), None);
    }
}
