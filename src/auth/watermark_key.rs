//! The cluster's watermark key, and its encrypted form in backups.
//!
//! The key is stored in the ledger, so every member has it. Backups encrypt it with the cluster
//! secret.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chacha20poly1305::aead::AeadInPlace;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, Zeroizing};

use super::ClusterSecret;
use crate::clock;
use crate::record::{Digest, KeyId};

const KEY_BYTES: usize = 32;
const NONCE_BYTES: usize = 24;
const KDF_LABEL: &[u8] = b"stegcluster backup mark key";

/// A 32-byte key. Its holder can detect, remove and forge the cluster's watermarks.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct WatermarkKey([u8; KEY_BYTES]);

/// A string is not a valid watermark key.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("a watermark key is {KEY_BYTES} bytes in base64")]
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
        let mut key = [0; KEY_BYTES];
        let (first, second) = key.split_at_mut(KEY_BYTES / 2);
        first.copy_from_slice(clock::uuid_v4().as_bytes());
        second.copy_from_slice(clock::uuid_v4().as_bytes());
        Self(key)
    }

    /// Returns the key's fingerprint, which may be published.
    pub fn id(&self) -> KeyId {
        Digest::sha256_parts([b"stegcluster watermark key id".as_slice(), &self.0]).into()
    }

    /// Returns the raw key.
    pub fn as_bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// Encrypts the key with XChaCha20-Poly1305. Returns nonce, ciphertext and tag in base64.
    pub fn seal(&self, secret: &ClusterSecret) -> String {
        let mut sealed = Vec::with_capacity(NONCE_BYTES + KEY_BYTES + 16);
        sealed.extend_from_slice(clock::uuid_v4().as_bytes());
        sealed.extend_from_slice(&clock::uuid_v4().as_bytes()[..NONCE_BYTES - 16]);
        let nonce = *XNonce::from_slice(&sealed);
        let mut text = Zeroizing::new(self.0);
        let tag = cipher(secret)
            .encrypt_in_place_detached(&nonce, b"", text.as_mut_slice())
            .expect("a key is far shorter than the cipher's 256 GiB");
        sealed.extend_from_slice(text.as_slice());
        sealed.extend_from_slice(&tag);
        STANDARD.encode(&sealed)
    }

    /// Decrypts the result of [`Self::seal`]. Returns `None` for a wrong secret or corrupt input.
    pub fn open(sealed: &str, secret: &ClusterSecret) -> Option<Self> {
        let sealed = STANDARD.decode(sealed).ok()?;
        let (nonce, rest) = sealed.split_at_checked(NONCE_BYTES)?;
        let (text, tag) = rest.split_at_checked(KEY_BYTES)?;
        let mut key = Self(text.try_into().ok()?);
        let tag: [u8; 16] = tag.try_into().ok()?;
        cipher(secret)
            .decrypt_in_place_detached(XNonce::from_slice(nonce), b"", &mut key.0, &tag.into())
            .ok()?;
        Some(key)
    }
}

fn cipher(secret: &ClusterSecret) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(secret.derive(KDF_LABEL).as_slice().into())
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
        let key = WatermarkKey::generate();
        let sealed = key.seal(&ours);
        assert_eq!(WatermarkKey::open(&sealed, &ours), Some(key.clone()));
        assert_eq!(WatermarkKey::open(&sealed, &other), None);
        assert_eq!(WatermarkKey::open(&sealed[4..], &ours), None);
        assert!(!sealed.contains(&String::from(key)));
    }
}
