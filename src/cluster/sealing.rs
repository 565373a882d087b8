//! Encrypts and authenticates the secret parts of a backup with XChaCha20-Poly1305. A sealed value
//! is its nonce, its ciphertext and its tag.

use chacha20poly1305::aead::AeadInOut as _;
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce};
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_platform::clock;
use stegcluster_types::Digest;

const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;

/// Seals one kind of value.
pub struct Sealer(XChaCha20Poly1305);

impl Sealer {
    /// Derives the key for the kind of value that `label` names.
    pub fn new(secret: &ClusterSecret, label: &[u8]) -> Self {
        Self(XChaCha20Poly1305::new((&*secret.derive(label)).into()))
    }

    /// Encrypts `plain`. The result opens only with the same `context`.
    pub fn seal(&self, plain: &[u8], context: &Digest) -> Vec<u8> {
        // The buffer never grows, so no copy of `plain` stays in freed memory.
        let mut sealed = Vec::with_capacity(NONCE_BYTES + plain.len() + TAG_BYTES);
        sealed.extend_from_slice(clock::uuid_v4().as_bytes());
        sealed.extend_from_slice(&clock::uuid_v4().as_bytes()[..NONCE_BYTES - sealed.len()]);
        let nonce = XNonce::try_from(sealed.as_slice()).expect("only the nonce is there");
        sealed.extend_from_slice(plain);
        let tag =
            self.0.encrypt_inout_detached(&nonce, &context.0, (&mut sealed[NONCE_BYTES..]).into());
        sealed.extend_from_slice(&tag.expect("a value is far shorter than the cipher's 256 GiB"));
        sealed
    }

    /// Decrypts the result of [`Self::seal`]. Returns `None` for a wrong secret or changed input.
    pub fn open(&self, sealed: &[u8], context: &Digest) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_BYTES>()?;
        let (text, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
        let mut plain = text.to_vec();
        let buffer = plain.as_mut_slice().into();
        self.0.decrypt_inout_detached(nonce.into(), &context.0, buffer, tag.into()).ok()?;
        Some(plain)
    }
}
