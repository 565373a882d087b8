//! Derives the keys for a picture from a passphrase.
//!
//! Argon2id is slow on purpose, and its salt comes from the picture. So an attacker must try each
//! passphrase again for each picture. `docs/FORMAT.md` explains the choices.

use std::fmt;

use argon2::{Algorithm, Argon2, Block, Params, Version};
use chacha20::ChaCha20;
use chacha20::cipher::{KeyIvInit, StreamCipher};
use hkdf::Hkdf;
use sha2::{Digest, Sha256};
use zeroize::{Zeroize, Zeroizing};

use crate::limits;
use crate::stego::error::StegoError;

/// OWASP's second recommendation for Argon2id (Password Storage Cheat Sheet): 19 MiB, two passes,
/// one lane. It takes about 20 ms, and every codec thread can afford the memory.
const MEMORY_KIB: u32 = 19 * 1024;
const PASSES: u32 = 2;
const LANES: u32 = 1;

pub(crate) const SALT_BYTES: usize = 16;
pub(crate) const KEY_BYTES: usize = 32;

/// Prefix of the label of every derived key.
const DOMAIN: &[u8] = b"stegcluster/2/";
/// The key for pictures without a passphrase is the hash of this.
const OPEN: &[u8] = b"stegcluster/2/open";

/// A key that is wiped when dropped.
pub(crate) type Key = Zeroizing<[u8; KEY_BYTES]>;

/// Fills `key` with the Argon2id hash (version 0x13) of the passphrase.
pub(crate) fn stretch(passphrase: &Passphrase, salt: &[u8; SALT_BYTES], key: &mut [u8]) {
    let params = Params::new(MEMORY_KIB, PASSES, LANES, Some(key.len()))
        .expect("the constants are within Argon2's bounds");
    let mut blocks = vec![Block::default(); params.block_count()];
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_into_with_memory(passphrase.as_bytes(), salt, key, &mut blocks)
        .expect("Passphrase bounds its length, and salt and key sizes are constants");
    blocks.iter_mut().for_each(Zeroize::zeroize);
}

/// The key from which all other keys of a picture are derived.
#[derive(Clone)]
pub(crate) struct Master(Key);

impl fmt::Debug for Master {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Master([hidden])")
    }
}

impl Master {
    /// Returns the key for pictures without a passphrase. This key is public and protects nothing,
    /// but with it such pictures can use the same code as all others.
    pub fn open() -> Self {
        Self(Zeroizing::new(Sha256::digest(OPEN).into()))
    }

    /// Returns the master key for a passphrase and a salt, or [`Self::open`] without a passphrase.
    /// A derivation takes about 20 ms and 19 MiB each time.
    /// The result is not cached: a fast answer would reveal that a passphrase was used before.
    pub fn new(passphrase: Option<&Passphrase>, salt: &[u8; SALT_BYTES]) -> Self {
        let Some(passphrase) = passphrase else { return Self::open() };
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        stretch(passphrase, salt, key.as_mut_slice());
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
            .and_then(|hkdf| {
                hkdf.expand_multi_info(&[DOMAIN, label, context], key.as_mut_slice())
                    .map_err(|_| hkdf::InvalidPrkLength)
            })
            .expect("a master key is as long as the hash, and one block is not too much to ask");
        key
    }
}

/// Pseudo-random numbers that only the holder of a key can predict. They are the keystream of
/// ChaCha20 (RFC 8439) with a nonce of zeros, as 32-bit little-endian numbers.
pub(crate) struct Draws {
    cipher: ChaCha20,
    block: Zeroizing<[u8; 1024]>,
    /// The content of `block` as numbers.
    words: Zeroizing<[u32; 256]>,
    at: usize,
}

impl Draws {
    pub fn new(key: &Key) -> Self {
        let cipher = ChaCha20::new(key.as_slice().into(), &[0; 12].into());
        let (block, words) = (Zeroizing::new([0; 1024]), Zeroizing::new([0; 256]));
        Self { cipher, block, words, at: 256 }
    }

    #[inline]
    pub fn next(&mut self) -> u32 {
        if let Some(word) = self.words.get(self.at) {
            self.at += 1;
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
        self.at = 1;
    }

    /// Returns a number from 0 to `count - 1`. Some numbers are more likely than others by a factor
    /// of up to `1 + count / 2^32`, which is too little to be visible in any picture.
    #[inline]
    pub fn below(&mut self, count: u32) -> u32 {
        ((u64::from(self.next()) * u64::from(count)) >> 32) as u32
    }
}

/// A passphrase of 1 to [`limits::PASSPHRASE_BYTES_MAX`] bytes. The text is used as given, without
/// Unicode normalisation. It is wiped from memory when dropped, and `Debug` does not show it.
#[derive(Clone)]
pub struct Passphrase(Zeroizing<String>);

impl Passphrase {
    /// # Errors
    /// [`StegoError::PassphraseLength`] if it is empty or too long. An empty passphrase would only
    /// seem to protect the secret.
    pub fn new(text: String) -> Result<Self, StegoError> {
        let text = Zeroizing::new(text);
        let (bytes, max_bytes) = (text.len(), limits::PASSPHRASE_BYTES_MAX);
        if bytes == 0 || bytes > max_bytes {
            return Err(StegoError::PassphraseLength { bytes, max_bytes });
        }
        Ok(Self(text))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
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

    #[test]
    fn passphrase_and_salt_make_the_key() {
        let master = |text: &str, salt| {
            Master::new(Some(&Passphrase::new(text.to_owned()).unwrap()), &[salt; 16])
        };
        let first = master("a", 1);
        assert_eq!(first.0, master("a", 1).0);
        assert_ne!(first.0, master("b", 1).0);
        assert_ne!(first.0, master("a", 2).0);
    }

    #[test]
    fn a_passphrase_is_bounded_and_hidden() {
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
