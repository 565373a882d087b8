//! Derives the keys for an image from a passphrase.
//!
//! Argon2id is slow on purpose, and its salt comes from the image. So an attacker must try each
//! passphrase again for each image. `docs/FORMAT.md` explains the choices.

use std::fmt;

use argon2::{Algorithm, Argon2, Block, Params, Version};
use chacha20::ChaCha20;
use chacha20::cipher::{KeyIvInit, StreamCipher};
use hkdf::Hkdf;
use sha2::{Digest, Sha256};
use zeroize::{Zeroize, Zeroizing};

use crate::error::{Result, StegoError};
use crate::limits;

/// OWASP's second recommendation for Argon2id (Password Storage Cheat Sheet): 19 MiB, two passes,
/// one lane. It takes about 20 ms, and every codec thread can afford the memory.
const MEMORY_KIB: u32 = 19 * 1024;
const PASSES: u32 = 2;
const LANES: u32 = 1;

pub(crate) const SALT_BYTES: usize = 16;
pub(crate) const KEY_BYTES: usize = 32;

/// Prefix of the label of every derived key.
const DOMAIN: &[u8] = b"stegcluster/2/";
/// Hashed to get the master key for payloads without a passphrase.
const WELL_KNOWN_SEED: &[u8] = b"stegcluster/2/open";

/// A key that is wiped when dropped.
pub(crate) type Key = Zeroizing<[u8; KEY_BYTES]>;

/// The key from which all other keys of an image are derived.
#[derive(Clone)]
pub(crate) struct MasterKey(Key);

impl MasterKey {
    /// Returns a fixed, non-secret key. With this key, payloads without a passphrase can use the
    /// same code as encrypted payloads.
    pub fn well_known() -> Self {
        Self(Zeroizing::new(Sha256::digest(WELL_KNOWN_SEED).into()))
    }

    /// Derives the key with Argon2id, or returns [`Self::well_known`] without a passphrase.
    ///
    /// Takes about 20 ms and 19 MiB. The result is not cached, because response times would reveal
    /// that a passphrase was used before.
    pub fn new(passphrase: Option<&Passphrase>, salt: &[u8; SALT_BYTES]) -> Self {
        let Some(passphrase) = passphrase else { return Self::well_known() };
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        let params = Params::new(MEMORY_KIB, PASSES, LANES, Some(KEY_BYTES))
            .expect("the constants are within Argon2's bounds");
        let mut blocks = vec![Block::default(); params.block_count()];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into_with_memory(passphrase.as_bytes(), salt, &mut *key, &mut blocks)
            .expect("Passphrase bounds its length, and salt and key sizes are constants");
        blocks.iter_mut().for_each(Zeroize::zeroize);
        Self(key)
    }

    #[cfg(test)]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_slice()
    }

    /// Derives a key with HKDF-Expand (RFC 5869, SHA-256). The extract step is unnecessary, because
    /// Argon2's output is already uniformly random.
    pub fn expand(&self, label: &[u8], context: &[u8]) -> Key {
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        Hkdf::<Sha256>::from_prk(self.0.as_slice())
            .expect("the master key is as long as the hash")
            .expand_multi_info(&[DOMAIN, label, context], key.as_mut_slice())
            .expect("the output is a single block");
        key
    }
}

/// A keyed random generator: the ChaCha20 keystream (RFC 8439) with an all-zero nonce, read as
/// little-endian 32-bit words.
pub(crate) struct Keystream {
    cipher: ChaCha20,
    block: Zeroizing<[u8; 1024]>,
    /// `block`, decoded into words.
    words: Zeroizing<[u32; 256]>,
    pos: usize,
}

impl Keystream {
    pub fn new(key: &Key) -> Self {
        let cipher = ChaCha20::new(key.as_slice().into(), &[0; 12].into());
        let block = Zeroizing::new([0; 1024]);
        let words = Zeroizing::new([0; 256]);
        Self { cipher, block, words, pos: 256 }
    }

    #[inline]
    pub fn next(&mut self) -> u32 {
        if let Some(word) = self.words.get(self.pos) {
            self.pos += 1;
            return *word;
        }
        self.refill();
        self.words[0]
    }

    #[cold]
    fn refill(&mut self) {
        self.block.fill(0);
        self.cipher.apply_keystream(self.block.as_mut_slice());
        for (word, bytes) in self.words.iter_mut().zip(self.block.as_chunks().0) {
            *word = u32::from_le_bytes(*bytes);
        }
        self.pos = 1;
    }

    /// Returns a number in `0..count`. Its bias of at most `count / 2^32` is too small to detect in
    /// an image.
    #[inline]
    pub fn next_below(&mut self, count: u32) -> u32 {
        ((u64::from(self.next()) * u64::from(count)) >> 32) as u32
    }
}

/// A passphrase of 1 to [`limits::PASSPHRASE_BYTES_MAX`] bytes. The text is used as given, without
/// Unicode normalisation. It is wiped from memory when dropped, and `Debug` does not show it.
#[derive(Clone)]
pub struct Passphrase(Zeroizing<String>);

impl Passphrase {
    /// Takes ownership of `text` and validates its length.
    ///
    /// # Errors
    /// [`StegoError::PassphraseLength`] if `text` is empty or too long.
    pub fn new(text: String) -> Result<Self> {
        let text = Zeroizing::new(text);
        let bytes = text.len();
        let max_bytes = limits::PASSPHRASE_BYTES_MAX;
        if bytes == 0 || bytes > max_bytes {
            return Err(StegoError::PassphraseLength { bytes, max_bytes });
        }
        Ok(Self(text))
    }

    /// Returns the text as UTF-8.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passphrase([hidden])")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compiles only if the types wipe themselves. Safe code cannot read freed memory.
    #[test]
    fn passphrases_and_derived_keys_are_wiped_on_drop() {
        fn is_wiped(_: &impl zeroize::ZeroizeOnDrop) {}
        let passphrase = Passphrase::new("a".to_owned()).unwrap();
        is_wiped(&passphrase.0);
        is_wiped(&MasterKey::new(Some(&passphrase), &[1; SALT_BYTES]).0);
    }

    #[test]
    fn key_depends_on_passphrase_and_salt() {
        let master = |text: &str, salt| {
            MasterKey::new(Some(&Passphrase::new(text.to_owned()).unwrap()), &[salt; 16])
        };
        let first = master("a", 1);
        assert_eq!(first.0, master("a", 1).0);
        assert_ne!(first.0, master("b", 1).0);
        assert_ne!(first.0, master("a", 2).0);
    }

    #[test]
    fn passphrase_is_bounded_and_redacted() {
        let max_bytes = limits::PASSPHRASE_BYTES_MAX;
        for bytes in [0, max_bytes + 1] {
            assert_eq!(
                Passphrase::new("x".repeat(bytes)).err(),
                Some(StegoError::PassphraseLength { bytes, max_bytes })
            );
        }
        let longest = Passphrase::new("x".repeat(max_bytes)).unwrap();
        assert_eq!(format!("{longest:?}"), "Passphrase([hidden])");
    }
}
