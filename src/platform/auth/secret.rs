//! The shared secret that authenticates peers. The handshake is Noise NNpsk0
//! (noiseprotocol.org, revision 34, sections 7.4 and 9), with X25519, ChaCha20-Poly1305 and
//! SHA-256.
//!
//! Unlike per-message signatures, Noise gives replay protection without synchronized clocks, and
//! forward secrecy. It also protects responses and streamed bodies.
//!
//! The secret does not identify individual nodes: its holder can impersonate any node.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hkdf::Hkdf;
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use super::CredentialError;
use crate::clock;

/// Shorter secrets are rejected, because they could be guessed.
pub const SECRET_BYTES_MIN: usize = 16;
/// The minimum length of a secret that replaces another one. Any shorter one gets a warning.
const LINE_BYTES_MIN: usize = 32;
const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_SHA256";
/// Both sides must use the same prologue. Change the number when the protocol changes: old and new
/// nodes then reject each other.
const PROLOGUE: &[u8] = b"stegcluster peer 1";
/// The label with which a secret becomes a key. Never change it: old backups are sealed with that
/// key.
const KEY_LABEL: &[u8] = b"stegcluster peer 1";
/// Begins a text that has the key itself, in base64. See [`ClusterSecret::to_text`].
const KEY_PREFIX: &str = "stegcluster-key:";

/// The key derived from a cluster's secret. Wiped when dropped; `Debug` does not show it.
#[derive(Clone)]
pub struct ClusterSecret(Arc<Zeroizing<[u8; 32]>>);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret([hidden])")
    }
}

impl PartialEq for ClusterSecret {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_slice().ct_eq(other.0.as_slice()).into()
    }
}

/// The content of a file with a secret. [`Self::parse`] is the only parser of such files.
enum FileContent<'a> {
    /// The form in which a node writes its `cluster.secret`: see [`SecretText::to_file`].
    Checksummed(&'a str),
    /// An operator's own secret, without the whitespace around it.
    Plain(&'a [u8]),
}

impl<'a> FileContent<'a> {
    fn parse(bytes: &'a [u8]) -> Self {
        // Each sector begins with one copy. Split by length, because a newline may be corrupt.
        let intact_copy = |sector: &'a [u8]| {
            let (secret, rest) = sector.split_at(sector.iter().position(|byte| *byte == b' ')?);
            let secret = str::from_utf8(secret).ok().filter(|it| it.len() >= SECRET_BYTES_MIN)?;
            rest[1..].starts_with(checksum(secret).as_bytes()).then_some(secret)
        };
        match bytes.chunks(SECTOR_BYTES).find_map(intact_copy) {
            Some(secret) => Self::Checksummed(secret),
            None => Self::Plain(bytes.trim_ascii()),
        }
    }

    fn secret(&self) -> &'a [u8] {
        match self {
            Self::Checksummed(secret) => secret.as_bytes(),
            Self::Plain(secret) => secret,
        }
    }
}

/// What `--cluster-secret-file` names: an operator's own secret, or a copy of a `cluster.secret`.
#[derive(Debug, Clone)]
pub struct SecretFile {
    /// The secret in the file.
    pub secret: ClusterSecret,
    /// The secret is short, or other users can read the file.
    pub warnings: Vec<String>,
}

impl SecretFile {
    /// Reads `file` once, so it may be a pipe.
    ///
    /// # Errors
    /// The file cannot be read, or the secret is shorter than [`SECRET_BYTES_MIN`].
    pub fn read(file: &Path) -> Result<Self, CredentialError> {
        let bytes = super::read(file)?;
        let text = FileContent::parse(&bytes).secret();
        let length = text.len();
        let secret = ClusterSecret::from_bytes(text).ok_or_else(|| {
            let cause = format!(
                "a cluster secret of {length} bytes can be guessed; use {SECRET_BYTES_MIN} or \
                 more: run `openssl rand -hex 32 > {}`",
                file.display()
            );
            CredentialError::unusable(file, cause)
        })?;
        let mut warnings = Vec::from_iter(super::permission_warning(file));
        if length < LINE_BYTES_MIN {
            warnings.push(format!(
                "the cluster secret in {} is short, so whoever sees one handshake can test \
                 guesses offline; replace it on all nodes with the output of `openssl rand -hex \
                 32`, as \"Revoke a node\" in SECURITY.md shows",
                file.display()
            ));
        }
        Ok(Self { secret, warnings })
    }
}

impl ClusterSecret {
    /// Reads a secret that an operator wrote to replace another one. It must be one word, so that
    /// it cannot be confused with a generated `cluster.secret`, even with a corrupt one.
    pub fn read_line(file: &Path) -> Result<Self, CredentialError> {
        let bytes = super::read(file)?;
        if let FileContent::Plain(line) = FileContent::parse(&bytes)
            && (LINE_BYTES_MIN..SECTOR_BYTES).contains(&line.len())
            && line.iter().all(u8::is_ascii_graphic)
            && let Some(secret) = Self::from_bytes(line)
        {
            return Ok(secret);
        }
        let cause = format!(
            "a new secret is one line of {LINE_BYTES_MIN} or more characters, without spaces; to \
             make one, run `openssl rand -hex 32`"
        );
        Err(CredentialError::unusable(file, cause))
    }

    /// Returns the stand-in for a secret in a backup that needs none. Everybody knows it, so it
    /// protects nothing, but all backups have one format.
    pub fn public() -> Self {
        Self(Arc::new(derive_key(b"this-backup-needs-no-secret-at-all", KEY_LABEL)))
    }

    /// Reads the secret with this fingerprint, which a backup names, from a [`SecretFile`].
    pub fn read_matching(file: &Path, fingerprint: &str) -> Result<Self, CredentialError> {
        let bytes = super::read(file)?;
        // Up to 0.7.0, a backup could be sealed with the whole text of a copy of `cluster.secret`.
        let readings = [FileContent::parse(&bytes).secret(), bytes.trim_ascii()];
        let mut secrets = readings.into_iter().filter_map(Self::from_bytes);
        let matching = secrets.find(|secret| secret.fingerprint() == fingerprint);
        matching.ok_or_else(|| {
            let cause = format!("it is not the secret with the fingerprint {fingerprint}");
            CredentialError::unusable(file, cause)
        })
    }

    /// Returns eight hex digits that tell secrets apart. They allow offline guessing of a weak
    /// secret, as a backup does.
    pub fn fingerprint(&self) -> String {
        let [a, b, c, d, ..] = *self.derive(b"stegcluster secret fingerprint");
        format!("{:08x}", u32::from_be_bytes([a, b, c, d]))
    }

    /// Derives the key from a secret. Returns `None` if the secret is shorter than
    /// [`SECRET_BYTES_MIN`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let key = match bytes.strip_prefix(KEY_PREFIX.as_bytes()) {
            Some(key) => Zeroizing::new(BASE64_STANDARD.decode(key).ok()?.try_into().ok()?),
            None if bytes.len() < SECRET_BYTES_MIN => return None,
            None => derive_key(bytes, KEY_LABEL),
        };
        Some(Self(Arc::new(key)))
    }

    /// Returns a line that gives a new node this secret. That is the text that a node wrote to `file`, or
    /// else the key, because an operator's file may be binary, or a pipe. Blocks on the disk.
    pub fn to_text(&self, file: &Path) -> SecretText {
        if file.is_file()
            && let Ok(text) = SecretText::read(file)
            && Self::from_bytes(text.0.as_bytes()).as_ref() == Some(self)
        {
            return text;
        }
        SecretText(format!("{KEY_PREFIX}{}", BASE64_STANDARD.encode(self.0.as_slice())))
    }

    /// Derives a subkey with HKDF-SHA256, using `label` for domain separation.
    pub fn derive(&self, label: &[u8]) -> Zeroizing<[u8; 32]> {
        derive_key(self.0.as_slice(), label)
    }

    /// Begins a handshake. `initiator` is true on the side that sends the first message.
    pub fn handshake(&self, initiator: bool) -> NoiseHandshake {
        let params = PATTERN.parse().expect("the pattern is one of Noise's");
        let builder = snow::Builder::new(params);
        let builder = builder.psk(0, &self.0).and_then(|builder| builder.prologue(PROLOGUE));
        let builder = builder.expect("key and prologue are given once");
        let state = if initiator { builder.build_initiator() } else { builder.build_responder() };
        NoiseHandshake(state.expect("the pattern needs nothing more"))
    }
}

/// HKDF-SHA256 (RFC 5869) without a salt.
fn derive_key(secret: &[u8], label: &[u8]) -> Zeroizing<[u8; 32]> {
    let mut key = Zeroizing::new([0; 32]);
    let derive = Hkdf::<Sha256>::new(None, secret).expand(label, key.as_mut_slice());
    derive.expect("32 bytes are less than 255 digests");
    key
}

/// A cluster secret, as the text that is sent to peers and saved. `Debug` redacts it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretText(String);

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretText([hidden])")
    }
}

impl SecretText {
    /// Reads a file that contains the result of [`Self::to_file`].
    pub fn read(file: &Path) -> Result<Self, CredentialError> {
        match FileContent::parse(&super::read(file)?) {
            FileContent::Checksummed(secret) => Ok(Self(secret.to_owned())),
            FileContent::Plain(_) => {
                let cause = "it is corrupt; copy it from the data directory of another member, or \
                             from a copy that you have kept";
                Err(CredentialError::unusable(file, cause))
            }
        }
    }

    /// Writes the file again if it is missing, or if one of its two copies of the secret is
    /// corrupt.
    pub fn repair(&self, file: &Path) -> std::io::Result<()> {
        if std::fs::read(file).is_ok_and(|bytes| bytes == self.to_file()) {
            return Ok(());
        }
        let mut temp = tempfile::NamedTempFile::new_in(file.parent().unwrap_or(Path::new(".")))?;
        std::io::Write::write_all(&mut temp, &self.to_file())?;
        temp.as_file().sync_all()?;
        temp.persist(file)?;
        Ok(())
    }

    /// Returns the secret if an operator has chosen it, and `None` if the cluster has generated it.
    pub fn of_operator(&self) -> Option<ClusterSecret> {
        if self.0.starts_with(KEY_PREFIX) {
            ClusterSecret::from_bytes(self.0.as_bytes())
        } else {
            None
        }
    }

    /// Returns the secret as text.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns the file contents: two checksummed copies of the secret, in separate disk sectors.
    pub fn to_file(&self) -> Vec<u8> {
        let line = format!("{} {}\n", self.0, checksum(&self.0));
        format!("{line:padded$}\n{line}", padded = SECTOR_BYTES - 1).into_bytes()
    }

    /// Creates a secret with 244 random bits.
    pub fn generate() -> Self {
        Self(format!("{}{}", clock::uuid_v4().simple(), clock::uuid_v4().simple()))
    }
}

/// The distance between the two copies in `cluster.secret`.
const SECTOR_BYTES: usize = 4096;

fn checksum(secret: &str) -> String {
    format!("{:08x}", crc32fast::hash(secret.as_bytes()))
}

impl From<String> for SecretText {
    fn from(text: String) -> Self {
        Self(text)
    }
}

/// A Noise handshake in progress. Each side sends one message of [`NoiseHandshake::MESSAGE_BYTES`]
/// bytes.
pub struct NoiseHandshake(snow::HandshakeState);

/// The peer has the wrong secret, or its message was tampered with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not encrypted with the secret of this cluster")]
pub struct WrongSecret;

impl NoiseHandshake {
    /// Length of a handshake message: an X25519 public key and an authentication tag.
    pub const MESSAGE_BYTES: usize = 32 + 16;

    /// Returns the next message to send.
    pub fn write_message(&mut self) -> [u8; Self::MESSAGE_BYTES] {
        let mut message = [0; Self::MESSAGE_BYTES];
        let written = self.0.write_message(&[], &mut message);
        assert_eq!(written, Ok(Self::MESSAGE_BYTES));
        message
    }

    /// Processes the peer's handshake message.
    pub fn read_message(&mut self, message: &[u8; Self::MESSAGE_BYTES]) -> Result<(), WrongSecret> {
        self.0.read_message(message, &mut []).map(drop).map_err(|_| WrongSecret)
    }

    /// Returns the connection's keys. Call it after both messages.
    pub fn finish(self) -> Result<NoiseCipher, WrongSecret> {
        self.0.into_transport_mode().map(NoiseCipher).map_err(|_| WrongSecret)
    }
}

/// The keys of one connection, and the message counters of both directions.
pub struct NoiseCipher(snow::TransportState);

impl NoiseCipher {
    /// Length of the authentication tag that encryption appends.
    pub const TAG_BYTES: usize = 16;

    /// Encrypts `plaintext` into `out`, and returns how many bytes it wrote.
    ///
    /// # Errors
    /// `out` is too small, or 2^64 - 1 messages were sent on this connection.
    pub fn encrypt(&mut self, plaintext: &[u8], out: &mut [u8]) -> Result<usize, WrongSecret> {
        self.0.write_message(plaintext, out).map_err(|_| WrongSecret)
    }

    /// Decrypts `ciphertext` into `out`, and returns the plaintext length. Messages must be
    /// decrypted in order.
    ///
    /// # Errors
    /// The message is modified, replayed, forged or out of order.
    pub fn decrypt(&mut self, ciphertext: &[u8], out: &mut [u8]) -> Result<usize, WrongSecret> {
        self.0.read_message(ciphertext, out).map_err(|_| WrongSecret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_secret_gets_a_warning() {
        for (length, warnings) in [(LINE_BYTES_MIN - 1, 1), (LINE_BYTES_MIN, 0)] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, "x".repeat(length) + "\n").unwrap();
            assert_eq!(SecretFile::read(file.path()).unwrap().warnings.len(), warnings);
        }
    }

    #[test]
    fn any_secret_of_an_operator_can_be_handed_to_a_new_node() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [
            vec![0xff; 32],
            vec![b'a'; 64],
            b"two lines\nof a secret".to_vec(),
            SecretText::generate().to_file(),
        ] {
            std::fs::write(&file, bytes).unwrap();
            let secret = SecretFile::read(file.path()).unwrap().secret;
            let text = secret.to_text(file.path());
            std::fs::write(&file, text.to_file()).unwrap();
            assert_eq!(SecretText::read(file.path()).unwrap(), text);
            assert_eq!(SecretFile::read(file.path()).unwrap().secret, secret);
        }
    }

    fn secret(text: &str) -> ClusterSecret {
        ClusterSecret::from_bytes(text.as_bytes()).unwrap()
    }

    fn connected() -> (NoiseCipher, NoiseCipher) {
        let key = secret("a secret of the cluster");
        let (mut client, mut server) = (key.handshake(true), key.handshake(false));
        server.read_message(&client.write_message()).unwrap();
        client.read_message(&server.write_message()).unwrap();
        (client.finish().unwrap(), server.finish().unwrap())
    }

    #[test]
    fn wrong_secret_is_detected_by_the_first_message() {
        let (ours, theirs) = (secret("a secret of the cluster"), secret("another secret, as long"));
        assert_eq!(
            ours.handshake(false).read_message(&theirs.handshake(true).write_message()),
            Err(WrongSecret)
        );
        assert_eq!(format!("{ours:?}"), "ClusterSecret([hidden])");
        assert!(ClusterSecret::from_bytes(b"fifteen bytes..").is_none());
    }

    #[test]
    fn one_flipped_bit_or_lost_sector_leaves_the_secret_readable() {
        let dir = tempfile::tempdir().unwrap();
        let (secret, file) = (SecretText::generate(), dir.path().join("secret"));
        let intact = secret.to_file();
        for lost in [0..4096, 4096..intact.len()] {
            let mut zeroed = intact.clone();
            zeroed[lost].fill(0);
            std::fs::write(&file, zeroed).unwrap();
            assert_eq!(SecretText::read(&file).unwrap(), secret);
        }
        for at in (0..=intact.len() - SECTOR_BYTES).chain(SECTOR_BYTES..intact.len()) {
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            std::fs::write(&file, &flipped).unwrap();
            assert_eq!(SecretText::read(&file).unwrap(), secret, "byte {at}");
        }
    }

    #[test]
    fn secret_is_found_by_its_fingerprint_in_either_format() {
        let dir = tempfile::tempdir().unwrap();
        let (file, text) = (dir.path().join("cluster.secret"), SecretText::generate());
        let generated = ClusterSecret::from_bytes(text.0.as_bytes()).unwrap().fingerprint();
        let mut bytes = text.to_file();
        std::fs::write(&file, &bytes).unwrap();
        assert_eq!(SecretFile::read(&file).unwrap().secret.fingerprint(), generated);
        let plain = ClusterSecret::from_bytes(bytes.trim_ascii()).unwrap().fingerprint();
        assert!(plain != generated && ClusterSecret::read_matching(&file, &plain).is_ok());
        // Corrupt one copy of the secret, and then the other.
        for (at, is_readable) in [(0, true), (SECTOR_BYTES, false)] {
            bytes[at] ^= 1;
            std::fs::write(&file, &bytes).unwrap();
            assert_eq!(ClusterSecret::read_matching(&file, &generated).is_ok(), is_readable);
        }
    }

    #[test]
    fn replayed_changed_and_missing_messages_are_detected() {
        let mut plaintext = [0; 64];
        let mut ciphertext = [[0; 64]; 3];
        let (mut client, mut server) = connected();
        let lengths =
            ciphertext.each_mut().map(|ciphertext| client.encrypt(b"a vote", ciphertext).unwrap());
        let message = |number: usize| &ciphertext[number][..lengths[number]];
        assert_eq!(
            server.decrypt(message(1), &mut plaintext),
            Err(WrongSecret),
            "one was left out"
        );
        assert_eq!(server.decrypt(message(0), &mut plaintext), Ok(6));
        assert_eq!(&plaintext[..6], b"a vote");
        assert_eq!(server.decrypt(message(0), &mut plaintext), Err(WrongSecret), "it was repeated");
        let mut changed = message(1).to_vec();
        changed[2] ^= 1;
        assert_eq!(server.decrypt(&changed, &mut plaintext), Err(WrongSecret));
        assert_eq!(server.decrypt(message(1), &mut plaintext), Ok(6));
        let (_, mut another) = connected();
        assert_eq!(
            another.decrypt(message(0), &mut plaintext),
            Err(WrongSecret),
            "of another connection"
        );
    }

    #[test]
    fn recorded_handshake_cannot_be_replayed() {
        let key = secret("a secret of the cluster");
        let first = key.handshake(true).write_message();
        for _ in 0..2 {
            let mut server = key.handshake(false);
            server.read_message(&first).unwrap();
            // The response is useless without the original initiator's ephemeral key.
            let mut attacker = secret("a guess at the secret").handshake(true);
            attacker.write_message();
            assert_eq!(attacker.read_message(&server.write_message()), Err(WrongSecret));
        }
    }
}
