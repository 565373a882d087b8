//! The secret that the nodes of a cluster share if they have no certificates, and the handshake by
//! which two nodes prove to each other that they know it. The handshake is Noise, pattern NNpsk0
//! (noiseprotocol.org, revision 34, sections 7.4 and 9), with X25519, ChaCha20-Poly1305 and
//! SHA-256.
//!
//! Noise is better than a signature on each message. Recorded messages cannot be replayed, because
//! each connection has its own keys and counts its messages. Answers are protected like requests,
//! bodies can be streamed, and no synchronized clocks are needed. Recorded traffic stays unreadable
//! even if the secret leaks later.
//!
//! The secret does not tell nodes apart: any program that knows it can pretend to be any node.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use hkdf::Hkdf;
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use zeroize::Zeroizing;

use super::TrustError;
use crate::clock;

/// Shorter secrets are refused, because they could be guessed.
pub const SECRET_BYTES_MIN: usize = 16;
const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_SHA256";
/// Both sides must use the same prologue. Change the number when the protocol changes: old and new
/// nodes then refuse each other.
const PROLOGUE: &[u8] = b"stegcluster peer 1";

/// The key derived from a cluster's secret. Wiped when dropped; `Debug` does not show it.
#[derive(Clone)]
pub struct ClusterSecret(Arc<Zeroizing<[u8; 32]>>);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret([hidden])")
    }
}

impl ClusterSecret {
    /// Reads the secret from `file`, without white space at its ends. Also returns a warning if
    /// other users may read the file.
    ///
    /// # Errors
    /// The file cannot be read, or the secret is shorter than [`SECRET_BYTES_MIN`].
    pub fn read(file: &Path) -> Result<(Self, Option<String>), TrustError> {
        let bytes = super::read(file)?;
        let secret = Self::of(bytes.trim_ascii()).ok_or_else(|| {
            let length = bytes.trim_ascii().len();
            let cause = format!(
                "a cluster secret of {length} bytes can be guessed; make one of {SECRET_BYTES_MIN} or \
                 more: head -c 32 /dev/urandom | base64 > {}",
                file.display()
            );
            TrustError::unusable(file, cause)
        })?;
        Ok((secret, super::too_open(file)))
    }

    /// Reads either the file `cluster.secret` of a data folder, or a file for `--secret-file`.
    ///
    /// # Errors
    /// The file cannot be read or is damaged, or the secret is shorter than [`SECRET_BYTES_MIN`].
    pub fn read_any(file: &Path) -> Result<Self, TrustError> {
        match SecretText::read(file).map(|text| Self::of(text.0.as_bytes())) {
            Ok(Some(secret)) => Ok(secret),
            // A damaged `cluster.secret` still has its length. It is not an operator's secret.
            Err(damaged) if super::read(file)?.len() == 2 * LINE_BYTES => Err(damaged),
            _ => Ok(Self::read(file)?.0),
        }
    }

    /// Derives the key from a secret. Returns `None` if the secret is shorter than
    /// [`SECRET_BYTES_MIN`].
    pub fn of(bytes: &[u8]) -> Option<Self> {
        (bytes.len() >= SECRET_BYTES_MIN).then(|| Self(Arc::new(derive_key(bytes, PROLOGUE))))
    }

    /// Derives a separate key for the purpose that `label` names.
    pub fn derive(&self, label: &[u8]) -> Zeroizing<[u8; 32]> {
        derive_key(self.0.as_slice(), label)
    }

    /// Begins a handshake. `first` is true on the side that sends the first message.
    pub fn shake(&self, first: bool) -> Shaking {
        let params = PATTERN.parse().expect("the pattern is one of Noise's");
        let builder = snow::Builder::new(params);
        let builder = builder.psk(0, &self.0).and_then(|builder| builder.prologue(PROLOGUE));
        let builder = builder.expect("key and prologue are given once");
        let state = if first { builder.build_initiator() } else { builder.build_responder() };
        Shaking(state.expect("the pattern needs nothing more"))
    }
}

/// HKDF-SHA256 (RFC 5869) without a salt.
fn derive_key(secret: &[u8], label: &[u8]) -> Zeroizing<[u8; 32]> {
    let mut key = Zeroizing::new([0; 32]);
    let derive = Hkdf::<Sha256>::new(None, secret).expand(label, key.as_mut_slice());
    derive.expect("32 bytes are less than 255 digests");
    key
}

/// The text of a secret, as nodes send it to each other and store it in a file. `Debug` does not
/// show it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretText(String);

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretText([hidden])")
    }
}

impl SecretText {
    /// Reads a file that contains the result of [`Self::to_file`].
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn read(file: &Path) -> Result<Self, TrustError> {
        let bytes = super::read(file)?;
        // Split by length, not at line ends: a line end may be the damaged byte.
        let whole = |line: &[u8]| {
            let (secret, crc) = std::str::from_utf8(line).ok()?.trim_end().split_once(' ')?;
            (crc == checksum(secret)).then(|| Self(secret.to_owned()))
        };
        bytes.chunks(LINE_BYTES).find_map(whole).ok_or_else(|| {
            TrustError::unusable(
                file,
                "it is damaged; copy it from the data folder of another member",
            )
        })
    }

    /// Writes the file again if one of its two copies of the secret is damaged.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn repair(&self, file: &Path) -> std::io::Result<()> {
        if std::fs::read(file)? == self.to_file() {
            return Ok(());
        }
        let mut fresh = tempfile::NamedTempFile::new_in(file.parent().unwrap_or(Path::new(".")))?;
        std::io::Write::write_all(&mut fresh, &self.to_file())?;
        fresh.as_file().sync_all()?;
        fresh.persist(file)?;
        Ok(())
    }

    /// Returns the content for a file: the secret and its checksum, twice, so that one damaged
    /// sector does not lock the node out.
    pub fn to_file(&self) -> Vec<u8> {
        format!("{0} {1}\n{0} {1}\n", self.0, checksum(&self.0)).into_bytes()
    }

    /// Creates a secret with 244 random bits.
    pub fn fresh() -> Self {
        Self(format!("{}{}", clock::fresh_uuid().simple(), clock::fresh_uuid().simple()))
    }
}

/// Two UUIDs in hex, a space, a CRC-32 in hex, and the line end.
const LINE_BYTES: usize = 32 + 32 + 1 + 8 + 1;

fn checksum(secret: &str) -> String {
    format!("{:08x}", crc32fast::hash(secret.as_bytes()))
}

impl From<String> for SecretText {
    fn from(text: String) -> Self {
        Self(text)
    }
}

/// The secret by which a node authenticates its peers. Cheap to clone.
///
/// If no operator provides a secret, the nodes agree on one when they form their cluster. Until
/// then they use a key that is in this source code: it protects only against passive listeners.
#[derive(Debug, Clone, Default)]
pub struct Keyring {
    secret: Arc<OnceLock<ClusterSecret>>,
    given: bool,
}

impl Keyring {
    /// Uses a secret that an operator gave to all nodes. Peers that do not know it are refused.
    pub fn given(secret: ClusterSecret) -> Self {
        Self { secret: Arc::new(secret.into()), given: true }
    }

    pub fn is_given(&self) -> bool {
        self.given
    }

    /// Uses `secret` for all connections from now on, unless a secret is already set.
    pub fn learn(&self, secret: &SecretText) {
        if let Some(secret) = ClusterSecret::of(secret.0.as_bytes()) {
            let _ = self.secret.set(secret);
        }
    }

    /// Returns the cluster's secret, if this node knows it.
    pub fn secret(&self) -> Option<&ClusterSecret> {
        self.secret.get()
    }

    /// Returns the key for a connection that this node opens, and whether it is the cluster's
    /// secret (true) or the public key (false).
    pub fn to_speak(&self) -> (ClusterSecret, bool) {
        let ours = self.secret.get();
        (ours.cloned().unwrap_or_else(everybodys), ours.is_some())
    }

    /// Returns the key for an incoming connection. `knows` is whether the caller says that it uses
    /// the cluster's secret. `None` means that the connection must be refused.
    pub fn to_hear(&self, knows: bool) -> Option<ClusterSecret> {
        if knows { self.secret.get().cloned() } else { (!self.given).then(everybodys) }
    }
}

fn everybodys() -> ClusterSecret {
    ClusterSecret::of(b"stegcluster before the first secret").expect("it is long enough")
}

/// A handshake in progress. Each of its two messages has [`Shaking::MESSAGE_BYTES`].
pub struct Shaking(snow::HandshakeState);

/// The other side does not know the secret, or its message was changed on the way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not sealed with the secret of this cluster")]
pub struct WrongSecret;

impl Shaking {
    /// An X25519 public key, and the authentication tag of an empty message.
    pub const MESSAGE_BYTES: usize = 32 + 16;

    /// Returns the next message to send.
    pub fn say(&mut self) -> [u8; Self::MESSAGE_BYTES] {
        let mut message = [0; Self::MESSAGE_BYTES];
        let written = self.0.write_message(&[], &mut message);
        debug_assert_eq!(written, Ok(Self::MESSAGE_BYTES));
        message
    }

    /// Reads the message of the other side.
    ///
    /// # Errors
    /// See [`WrongSecret`].
    pub fn hear(&mut self, message: &[u8; Self::MESSAGE_BYTES]) -> Result<(), WrongSecret> {
        self.0.read_message(message, &mut []).map(drop).map_err(|_| WrongSecret)
    }

    /// Returns the connection's keys. Call it after both messages.
    ///
    /// # Errors
    /// One of the two messages is missing.
    pub fn finish(self) -> Result<Seal, WrongSecret> {
        self.0.into_transport_mode().map(Seal).map_err(|_| WrongSecret)
    }
}

/// The keys of one connection, and the message counters of both directions.
pub struct Seal(snow::TransportState);

impl Seal {
    /// A sealed message is this much longer than its content.
    pub const TAG_BYTES: usize = 16;

    /// Encrypts `content` into `sealed`, and returns how many bytes it wrote.
    ///
    /// # Errors
    /// `sealed` is too small, or 2^64 - 1 messages were sent on this connection.
    pub fn close(&mut self, content: &[u8], sealed: &mut [u8]) -> Result<usize, WrongSecret> {
        self.0.write_message(content, sealed).map_err(|_| WrongSecret)
    }

    /// Decrypts a message that the other side made with [`Seal::close`], and returns the length of
    /// its content. Messages must be opened in the order in which they were sealed.
    ///
    /// # Errors
    /// The message was changed, repeated or made by somebody else, or one before it is missing.
    pub fn open(&mut self, sealed: &[u8], content: &mut [u8]) -> Result<usize, WrongSecret> {
        self.0.read_message(sealed, content).map_err(|_| WrongSecret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> ClusterSecret {
        ClusterSecret::of(text.as_bytes()).unwrap()
    }

    fn connected() -> (Seal, Seal) {
        let key = secret("a secret of the cluster");
        let (mut caller, mut callee) = (key.shake(true), key.shake(false));
        callee.hear(&caller.say()).unwrap();
        caller.hear(&callee.say()).unwrap();
        (caller.finish().unwrap(), callee.finish().unwrap())
    }

    #[test]
    fn wrong_secret_is_detected_by_the_first_message() {
        let (ours, theirs) = (secret("a secret of the cluster"), secret("another secret, as long"));
        assert_eq!(ours.shake(false).hear(&theirs.shake(true).say()), Err(WrongSecret));
        assert_eq!(format!("{ours:?}"), "ClusterSecret([hidden])");
        assert!(ClusterSecret::of(b"fifteen bytes..").is_none());
    }

    #[test]
    fn one_flipped_bit_leaves_the_secret_readable() {
        let folder = tempfile::tempdir().unwrap();
        let (secret, file) = (SecretText::fresh(), folder.path().join("secret"));
        let whole = secret.to_file();
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            std::fs::write(&file, &flipped).unwrap();
            assert_eq!(SecretText::read(&file).unwrap(), secret, "byte {at}");
        }
        assert!(ClusterSecret::read_any(&file).is_ok());
        let mut damaged = whole;
        damaged[0] ^= 1;
        damaged[LINE_BYTES] ^= 1;
        std::fs::write(&file, damaged).unwrap();
        assert!(ClusterSecret::read_any(&file).is_err());
        std::fs::write(&file, b"a secret of an operator").unwrap();
        assert!(SecretText::read(&file).is_err());
        assert!(ClusterSecret::read_any(&file).is_ok());
    }

    #[test]
    fn replayed_changed_and_missing_messages_are_detected() {
        let mut content = [0; 64];
        let mut sealed = [[0; 64]; 3];
        let (mut caller, mut callee) = connected();
        let lengths = sealed.each_mut().map(|sealed| caller.close(b"a vote", sealed).unwrap());
        let message = |number: usize| &sealed[number][..lengths[number]];
        assert_eq!(callee.open(message(1), &mut content), Err(WrongSecret), "one was left out");
        assert_eq!(callee.open(message(0), &mut content), Ok(6));
        assert_eq!(&content[..6], b"a vote");
        assert_eq!(callee.open(message(0), &mut content), Err(WrongSecret), "it was repeated");
        let mut changed = message(1).to_vec();
        changed[2] ^= 1;
        assert_eq!(callee.open(&changed, &mut content), Err(WrongSecret));
        assert_eq!(callee.open(message(1), &mut content), Ok(6));
        let (_, mut another) = connected();
        assert_eq!(
            another.open(message(0), &mut content),
            Err(WrongSecret),
            "of another connection"
        );
    }

    #[test]
    fn recorded_handshake_cannot_be_replayed() {
        let key = secret("a secret of the cluster");
        let first = key.shake(true).say();
        for _ in 0..2 {
            let mut callee = key.shake(false);
            callee.hear(&first).unwrap();
            // The answer is useless without the private key that belongs to the first message.
            let mut stranger = secret("a guess at the secret").shake(true);
            stranger.say();
            assert_eq!(stranger.hear(&callee.say()), Err(WrongSecret));
        }
    }
}
