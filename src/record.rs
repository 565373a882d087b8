//! The ledger's record of one embed or marked copy. It never contains the secret, its file name or
//! the passphrase. Begin with [`Record`].

use std::fmt;
use std::str::FromStr;

use ring::digest::{Context, SHA256, digest};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

use crate::ident::{NodeName, RecordId, TokenName, display_as_json, string_newtype};

/// A SHA-256 digest (FIPS 180-4), written as 64 lower-case hex digits.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, ToSchema)]
#[schema(value_type = String, pattern = "^[0-9a-f]{64}$")]
pub struct Digest(pub [u8; 32]);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a SHA-256 digest is 64 hex digits")]
pub struct DigestError;

impl Digest {
    /// Uses `ring`, which is nearly twice as fast as `sha2` on processors without instructions for
    /// SHA. This matters for large pictures.
    pub fn of(bytes: &[u8]) -> Self {
        Self::from(digest(&SHA256, bytes))
    }

    /// Returns the digest of all parts, concatenated.
    pub fn of_parts(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut sum = Context::new(&SHA256);
        parts.into_iter().for_each(|part| sum.update(part.as_ref()));
        Self::from(sum.finish())
    }

    /// Calls `read` with the digest as hex digits. This runs twice for every record that is stored
    /// or sent, so it does not allocate memory.
    fn as_hex<T>(&self, read: impl FnOnce(&str) -> T) -> T {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut hex = [0; 64];
        for (pair, byte) in hex.chunks_exact_mut(2).zip(self.0) {
            pair[0] = DIGITS[usize::from(byte >> 4)];
            pair[1] = DIGITS[usize::from(byte & 0xf)];
        }
        read(std::str::from_utf8(&hex).expect("hex digits are ASCII"))
    }
}

impl From<ring::digest::Digest> for Digest {
    fn from(sum: ring::digest::Digest) -> Self {
        Self(sum.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_hex(|hex| f.write_str(hex))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        let nibble = |digit: u8| match digit {
            b'0'..=b'9' => Ok(digit - b'0'),
            b'a'..=b'f' => Ok(digit - b'a' + 10),
            b'A'..=b'F' => Ok(digit - b'A' + 10),
            _ => Err(DigestError),
        };
        if text.len() != 64 {
            return Err(DigestError);
        }
        let mut digest = [0; 32];
        for (byte, pair) in digest.iter_mut().zip(text.as_bytes().chunks_exact(2)) {
            *byte = nibble(pair[0])? << 4 | nibble(pair[1])?;
        }
        Ok(Self(digest))
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_hex(|hex| serializer.serialize_str(hex))
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Hex;

        impl Visitor<'_> for Hex {
            type Value = Digest;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&DigestError, f)
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Digest, E> {
                text.parse().map_err(E::custom)
            }
        }

        deserializer.deserialize_str(Hex)
    }
}

/// Describes the looks of a picture in 256 bits. Fingerprints of similar pictures differ in few
/// bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
pub struct Fingerprint(pub Digest);

/// The number that an invisible mark writes into a picture.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(value_type = String, pattern = "^[0-9a-f]{16}$")]
pub struct MarkId(pub u64);

impl MarkId {
    /// Returns the mark of one copy. It is a hash, because marks must differ in many bits.
    pub fn of(id: &RecordId, cover: &Digest, recipient: &Recipient) -> Self {
        let digest =
            Digest::of_parts([id.as_str().as_bytes(), &cover.0, recipient.as_str().as_bytes()]);
        let (first, _) = digest.0.split_first_chunk().expect("a digest has 32 bytes");
        Self(u64::from_be_bytes(*first))
    }
}

impl From<MarkId> for String {
    fn from(id: MarkId) -> Self {
        format!("{:016x}", id.0)
    }
}

impl TryFrom<String> for MarkId {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

/// The person or group that a marked copy is for, as named by the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(min_length = 1, max_length = 200)]
pub struct Recipient(String);

/// Longest name of a recipient, in bytes.
const RECIPIENT_BYTES_MAX: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the recipient needs a name of 1 to {RECIPIENT_BYTES_MAX} bytes on one line")]
pub struct RecipientError;

string_newtype!(Recipient);

impl FromStr for Recipient {
    type Err = RecipientError;

    fn from_str(text: &str) -> Result<Self, RecipientError> {
        let name = text.trim();
        let fits = (1..=RECIPIENT_BYTES_MAX).contains(&name.len());
        if fits && !name.contains(char::is_control) {
            Ok(Self(name.to_owned()))
        } else {
            Err(RecipientError)
        }
    }
}

/// An invisible mark, as stored in the ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Mark {
    pub id: MarkId,
    #[serde(rename = "for")]
    pub recipient: Recipient,
    /// Width of the marked picture, in pixels.
    #[schema(minimum = 1)]
    pub width: u32,
    /// Height of the marked picture, in pixels.
    #[schema(minimum = 1)]
    pub height: u32,
    /// A tiny copy of the picture, in base64. A trace uses it to tell which part of the picture was
    /// found.
    pub sketch: String,
}

/// Where a record is stored. A response shows the durability now. A record shows the durability of
/// its first acknowledgement, which never changes.
/// - `quorum`: On stable storage of a majority of the voters.
/// - `local`: On stable storage of one node that reached no quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    Quorum,
    Local,
}

display_as_json!(Durability);

/// How the secret was hidden.
/// - `lsb`: Replaces the least significant bits, in order.
/// - `spread`: Uses positions derived from a key. A value whose lowest bit is wrong changes by one
///   (LSB matching).
/// - `adaptive`: Changes the picture where its texture hides changes best (syndrome-trellis codes
///   with HILL costs).
/// - `jpeg`: Changes coefficients of a JPEG, and returns a JPEG (syndrome-trellis codes with
///   J-UNIWARD costs).
/// - `mark`: A watermarked copy without a secret. Only `/api/mark` makes it.
/// - `none`: A record without an image, for benchmarks and drills. Only `/api/commit` makes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Method {
    Lsb,
    Spread,
    Adaptive,
    Jpeg,
    Mark,
    None,
}

impl FromStr for Method {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "lsb" => Ok(Self::Lsb),
            "spread" => Ok(Self::Spread),
            "adaptive" => Ok(Self::Adaptive),
            "jpeg" => Ok(Self::Jpeg),
            other => Err(format!("unknown method {other:?}; known: lsb, spread, adaptive, jpeg")),
        }
    }
}

display_as_json!(Method);

/// One ledger entry. Immutable once committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Record {
    pub id: RecordId,
    /// Milliseconds since the Unix epoch, by the clock of the node that processed the embed.
    pub time_ms: u64,
    /// The node that processed the embed.
    pub node: NodeName,
    pub method: Method,
    /// Size of the secret as uploaded.
    pub secret_bytes: u64,
    /// Size of the cover file as uploaded (or of the node's default cover).
    pub cover_bytes: u64,
    /// Size of the picture returned.
    pub stego_bytes: u64,
    pub cover_sha256: Digest,
    pub stego_sha256: Digest,
    pub durability: Durability,
    /// The name of the token that the client used, if the node requires tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<TokenName>,
    /// Absent if there is no picture, or if the picture is too flat for a fingerprint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub looks: Option<Fingerprint>,
    /// The invisible mark, if the picture has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Mark>,
}

impl Record {
    /// Returns true if both records describe the same embed. A client that repeats an embed with
    /// the same id gets the same picture, but the time and the node may differ.
    pub fn same_embed(&self, other: &Self) -> bool {
        fn work(record: &Record) -> impl PartialEq + '_ {
            let Record { id, method, secret_bytes, cover_bytes, stego_bytes, .. } = record;
            let digests = (record.cover_sha256, record.stego_sha256);
            (id, method, secret_bytes, cover_bytes, stego_bytes, digests)
        }
        work(self) == work(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_round_trips_as_hex() {
        let digest = Digest::of(b"abc");
        let text = digest.to_string();
        // The example from FIPS 180-4.
        assert_eq!(text, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(text.parse(), Ok(digest));
        assert_eq!(text.to_uppercase().parse(), Ok(digest));
        for wrong in ["xyz", &text[1..], &text.replace('b', "g"), &text.replace("ba", "+a")] {
            assert_eq!(wrong.parse::<Digest>(), Err(DigestError));
        }
        let json = serde_json::to_string(&digest).unwrap();
        assert_eq!(json, format!("\"{text}\""));
        assert_eq!(serde_json::from_str::<Digest>(&json).unwrap(), digest);
        let error = serde_json::from_str::<Digest>("\"xyz\"").unwrap_err().to_string();
        assert!(error.starts_with("a SHA-256 digest is 64 hex digits"), "{error}");
    }
}
