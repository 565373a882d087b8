//! Derives the keys for an image from a passphrase.
//!
//! Argon2id is slow on purpose, and its salt comes from the image. So an attacker must try each
//! passphrase again for each image. `docs/format.md` explains the choices.

use std::fmt;

use argon2::{Algorithm, Argon2, Block, Params, Version};
use chacha20::ChaCha20;
use chacha20::cipher::{KeyIvInit, StreamCipher};
use hkdf::Hkdf;
use sha2::{Digest, Sha256};
use zeroize::{Zeroize, Zeroizing};

use super::normalise::{self, Text};
use super::warning::ExtractWarning;
use crate::error::{Result, StegoError};
use crate::limits;
use crate::old_images::passphrases;

/// OWASP's second recommendation for Argon2id (Password Storage Cheat Sheet): 19 MiB, two passes,
/// one lane. It takes about 20 ms, and every codec thread can afford the memory.
const MEMORY_KIB: u32 = 19 * 1024;
const PASSES: u32 = 2;
const LANES: u32 = 1;
/// With 32 MiB, this is more work than the second recommendation of RFC 9106 (64 MiB, three
/// passes), which the smallest node could not afford.
const ROBUST_PASSES: u32 = 8;
const ROBUST_SALT: &[u8] = b"stegcluster/robust/1";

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
        Self::derive(passphrase, salt, MEMORY_KIB, PASSES)
    }

    /// Derives the key of a robust payload. Nothing of an image survives a messenger exactly, so
    /// the salt is constant, and each guess must cost more instead.
    pub fn for_robust(passphrase: &Passphrase) -> Self {
        Self::derive(
            passphrase,
            ROBUST_SALT,
            (limits::ROBUST_KEY_BYTES >> 10) as u32,
            ROBUST_PASSES,
        )
    }

    fn derive(passphrase: &Passphrase, salt: &[u8], memory_kib: u32, passes: u32) -> Self {
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        let params = Params::new(memory_kib, passes, LANES, Some(KEY_BYTES))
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
        let cipher = ChaCha20::new((&**key).into(), &[0; 12].into());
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

    /// Returns a multiple of 2^-16 in `0.0..1.0`.
    pub fn next_fraction(&mut self) -> f32 {
        (self.next() >> 16) as f32 / 65536.0
    }

    /// Moves a random choice of `count` items to the front, by a Fisher-Yates shuffle.
    pub fn shuffle<T>(&mut self, items: &mut [T], count: usize) {
        for i in 0..count {
            let offset = self.next_below((items.len() - i) as u32);
            items.swap(i, i + offset as usize);
        }
    }
}

/// What a [`Passphrase`] was made from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PassphraseKind {
    /// Only byte order marks and line endings.
    Blank,
    /// One line of text, which a user could type.
    Line,
    /// Several lines of text.
    Lines,
    /// Bytes that are not text.
    Binary,
}

/// A passphrase or a key file of 1 to [`limits::PASSPHRASE_BYTES_MAX`] bytes. All of it counts,
/// except for byte order marks, the style of line endings, and the Unicode normal form. It is wiped
/// from memory when dropped, and `Debug` does not show it.
#[derive(Clone)]
pub struct Passphrase {
    text: Text,
    kind: PassphraseKind,
    /// Both ends of what the user gave. `text` may be a digest, which hides how weak that was.
    pub(super) excerpt: Text,
    /// How earlier versions may have read the same input. Empty for a short line of ASCII.
    older_readings: Vec<(Passphrase, ExtractWarning)>,
}

impl Passphrase {
    /// Takes ownership of `text`, and normalises it.
    ///
    /// # Errors
    /// [`StegoError::PassphraseLength`] if `text` is empty or too long.
    pub fn new(text: String) -> Result<Self> {
        let given = Text::new(text);
        check_length(given.len())?;
        let normal = normalise::normalise(&given);
        if normal.is_empty() {
            return Ok(Self::verbatim(given, PassphraseKind::Blank));
        }
        let kind = if normal.contains('\0') {
            PassphraseKind::Binary
        } else if normal.contains('\n') {
            PassphraseKind::Lines
        } else {
            PassphraseKind::Line
        };
        let has_lines = normal.contains('\n');
        let mut passphrase = if normal.len() > normalise::VERBATIM_BYTES_MAX {
            Self::hashed(normal.as_bytes(), kind)
        } else {
            Self::verbatim(normal, kind)
        };
        for (text, warning) in passphrases::older_readings(&given, has_lines) {
            if passphrase.readings().all(|(known, _)| known.text != text) {
                passphrase.older_readings.push((Self::verbatim(text, kind), warning));
            }
        }
        Ok(passphrase)
    }

    /// Takes ownership of a file's content: UTF-8, UTF-16 with a byte order mark, or binary data.
    ///
    /// # Errors
    /// [`StegoError::PassphraseLength`] if the file is too large, or has at most a line ending.
    pub fn from_file(content: Vec<u8>) -> Result<Self> {
        let content = Zeroizing::new(content);
        check_length(content.len())?;
        let Some(text) = normalise::decode(&content) else {
            return Ok(Self::hashed(&content, PassphraseKind::Binary));
        };
        // No version counted the ending of a file's only line, so it needs no older reading.
        let mut lines = text.lines();
        let passphrase: &str = match lines.next() {
            Some(only_line) if lines.all(str::is_empty) => only_line,
            Some(_) | None => &text,
        };
        Self::new(passphrase.to_owned())
    }

    fn verbatim(text: Text, kind: PassphraseKind) -> Self {
        Self {
            excerpt: normalise::excerpt(text.as_bytes()),
            text,
            kind,
            older_readings: Vec::new(),
        }
    }

    fn hashed(key: &[u8], kind: PassphraseKind) -> Self {
        let older = (Self::verbatim(passphrases::checksum(key), kind), ExtractWarning::KeyChecksum);
        Self {
            text: normalise::digest(key),
            kind,
            excerpt: normalise::excerpt(key),
            older_readings: vec![older],
        }
    }

    /// Returns what the passphrase was made from.
    pub fn kind(&self) -> PassphraseKind {
        self.kind
    }

    /// Returns the text from which keys are derived. [`Self::new`] gives the same keys for it.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns [`Self::as_str`] as UTF-8.
    pub fn as_bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Returns the passphrases that an extraction tries: this one, and then up to four ways in
    /// which an earlier version may have read it. Each of those has a warning, in case it succeeds.
    pub fn readings(&self) -> impl Iterator<Item = (&Self, Option<ExtractWarning>)> {
        let older = self.older_readings.iter().map(|(reading, warning)| (reading, Some(*warning)));
        [(self, None)].into_iter().chain(older)
    }

    /// Returns up to seven other passphrases that a chat may have changed into this one.
    pub(crate) fn corrections(&self) -> Vec<Self> {
        let mut corrections: Vec<Self> = Vec::new();
        if self.kind != PassphraseKind::Line {
            return corrections;
        }
        for text in normalise::before_chat(&self.text) {
            if corrections.iter().chain([self]).all(|known| known.text != text) {
                corrections.push(Self::verbatim(text, self.kind));
            }
        }
        corrections
    }
}

fn check_length(bytes: usize) -> Result<()> {
    let max_bytes = limits::PASSPHRASE_BYTES_MAX;
    if bytes == 0 || bytes > max_bytes {
        return Err(StegoError::PassphraseLength { bytes, max_bytes });
    }
    Ok(())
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
        is_wiped(&passphrase.text);
        is_wiped(&passphrase.excerpt);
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
        assert_eq!(format!("{:?}", from_file("x")), "Passphrase([hidden])");
    }

    fn from_file(content: impl Into<Vec<u8>>) -> Passphrase {
        Passphrase::from_file(content.into()).unwrap()
    }

    #[test]
    fn encoding_line_ending_and_normal_form_do_not_matter() {
        let expected = "caf\u{e9} fin \u{1f511}\nsecond";
        for text in [
            expected,
            "cafe\u{301} fin \u{1f511}\r\nsecond\r\n\r\n",
            "\u{feff}\ncaf\u{e9}\u{a0}\u{fb01}n \u{1f511}\rsecond\n",
        ] {
            assert_eq!(Passphrase::new(text.to_owned()).unwrap().as_str(), expected);
            assert_eq!(from_file(text).as_str(), expected);
            for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                let units = [0xfeff].into_iter().chain(text.encode_utf16());
                assert_eq!(from_file(Vec::from_iter(units.flat_map(to_bytes))).as_str(), expected);
            }
        }
        assert_eq!(from_file(" spaces count \n").as_str(), " spaces count ");
    }

    #[test]
    fn the_end_of_every_key_file_counts() {
        let long_line = "x".repeat(5000);
        let long_lines = "line\n".repeat(1000);
        for (start, kind) in [
            (&b"-----BEGIN KEY-----\n"[..], PassphraseKind::Lines),
            (long_line.as_bytes(), PassphraseKind::Line),
            (long_lines.as_bytes(), PassphraseKind::Lines),
            (b"\x80\n\0", PassphraseKind::Binary),
            (b"a\0\n\0", PassphraseKind::Binary),
            // These begin like UTF-16, but have an odd length or a lone surrogate.
            (b"\xff\xfea\0", PassphraseKind::Binary),
            (b"\xff\xfe\0\xd8a", PassphraseKind::Binary),
        ] {
            let [first, second] = [b"1", b"2"].map(|end| from_file([start, end].concat()));
            assert_eq!(first.kind(), kind);
            assert!(second.readings().all(|(reading, _)| reading.as_str() != first.as_str()));
            assert!(first.as_str().len() <= 1024);
        }
    }

    #[test]
    fn each_change_of_a_chat_is_undone_and_nothing_else() {
        let pasted = " \u{201c}Éva\u{2019}s Cat\u{201d} ";
        let corrections = from_file(pasted).corrections();
        let texts: Vec<_> = corrections.iter().map(Passphrase::as_str).collect();
        for typed in ["\"éva's Cat\"", "\"Éva's Cat\"", pasted.trim()] {
            assert!(texts.contains(&typed), "{typed}: {texts:?}");
        }
        assert!(texts.iter().all(|text| text.contains("s Cat")), "{texts:?}");
        for content in ["  ", "eva's Cat", "Two\nlines", &"Long".repeat(500)] {
            assert!(from_file(content).corrections().is_empty(), "{content:?}");
        }
    }

    #[test]
    fn a_line_of_ascii_has_one_reading() {
        for content in ["a b", "a b\n", "a b\r\n", "a b\n\n"] {
            assert_eq!(from_file(content).readings().count(), 1, "{content:?}");
        }
        assert_eq!(Passphrase::new("a b".to_owned()).unwrap().readings().count(), 1);
    }

    proptest::proptest! {
        #![proptest_config(stegcluster_fixtures::proptest_config!(256))]

        /// A command sends its normalised passphrase to a node, which normalises it again.
        #[test]
        fn normalising_twice_changes_nothing(text in "[e \r\n\u{feff}\u{301}\u{323}\u{a8}\u{fdfa}]{1,200}") {
            let once = Passphrase::new(text).unwrap();
            let twice = Passphrase::new(once.as_str().to_owned()).unwrap();
            assert_eq!(once.as_str(), twice.as_str());
        }
    }

    #[test]
    fn the_checksum_of_a_key_file_is_only_an_older_reading() {
        for content in [b"\x80\x81".to_vec(), b"x".repeat(2000)] {
            let checksum = format!("sha256:{}", stegcluster_types::Digest::sha256(&content));
            let passphrase = from_file(content);
            assert!(!passphrase.as_str().contains(&checksum["sha256:".len()..]));
            let (older, warning) = passphrase.readings().nth(1).unwrap();
            assert_eq!((older.as_str(), warning), (&*checksum, Some(ExtractWarning::KeyChecksum)));
        }
    }
}
