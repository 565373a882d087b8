//! The ledger's record of one embed or watermarked copy. It never contains the secret, its file
//! name or the passphrase. Begin with [`Record`].

use std::fmt;
use std::str::FromStr;

use ring::digest::{Context, SHA256};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

use crate::ident::{NodeName, RecordId, TokenName, display_as_json, string_newtype};

/// A SHA-256 digest (FIPS 180-4), written as 64 lower-case hex digits.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, ToSchema)]
#[schema(value_type = String, pattern = "^[0-9a-f]{64}$")]
pub struct Digest(pub [u8; 32]);

/// The error from parsing an invalid [`Digest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a SHA-256 digest is 64 hex digits")]
pub struct DigestError;

impl Digest {
    /// Hashes `bytes`. Uses `ring`, which is nearly twice as fast as `sha2` on CPUs without SHA
    /// extensions.
    pub fn sha256(bytes: &[u8]) -> Self {
        Self::sha256_parts([bytes])
    }

    /// Returns the digest of all parts, concatenated.
    pub fn sha256_parts(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut sum = Context::new(&SHA256);
        parts.into_iter().for_each(|part| sum.update(part.as_ref()));
        Self(sum.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// Calls `read` with the hex digits. Avoids allocation, because every serialized record has two
    /// digests.
    fn with_hex<T>(&self, read: impl FnOnce(&str) -> T) -> T {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut hex = [0; 64];
        for (pair, byte) in hex.chunks_exact_mut(2).zip(self.0) {
            pair[0] = DIGITS[usize::from(byte >> 4)];
            pair[1] = DIGITS[usize::from(byte & 0xf)];
        }
        read(std::str::from_utf8(&hex).expect("hex digits are ASCII"))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with_hex(|hex| f.write_str(hex))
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
        let nibble = |digit: u8| char::from(digit).to_digit(16).ok_or(DigestError);
        if text.len() != 64 {
            return Err(DigestError);
        }
        let mut digest = [0; 32];
        for (byte, pair) in digest.iter_mut().zip(text.as_bytes().chunks_exact(2)) {
            *byte = (nibble(pair[0])? << 4 | nibble(pair[1])?) as u8;
        }
        Ok(Self(digest))
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.with_hex(|hex| serializer.serialize_str(hex))
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct HexVisitor;

        impl Visitor<'_> for HexVisitor {
            type Value = Digest;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&DigestError, f)
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Digest, E> {
                text.parse().map_err(E::custom)
            }
        }

        deserializer.deserialize_str(HexVisitor)
    }
}

/// A 256-bit PDQ perceptual hash. Hashes of similar images have a small Hamming distance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
pub struct PdqHash(pub Digest);

/// The 64-bit id that a watermark encodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(value_type = String, pattern = "^[0-9a-f]{16}$")]
pub struct WatermarkId(pub u64);

impl WatermarkId {
    /// Derives the id of one copy. Hashing makes any two ids differ in many bits.
    pub fn derive(id: &RecordId, cover: &Digest, recipient: &Recipient) -> Self {
        let digest =
            Digest::sha256_parts([id.as_str().as_bytes(), &cover.0, recipient.as_str().as_bytes()]);
        let (first, _) = digest.0.split_first_chunk().expect("a digest has 32 bytes");
        Self(u64::from_be_bytes(*first))
    }
}

impl From<WatermarkId> for String {
    fn from(id: WatermarkId) -> Self {
        format!("{:016x}", id.0)
    }
}

impl TryFrom<String> for WatermarkId {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

/// The person or group that a watermarked copy is for, as named by the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(min_length = 1, max_length = 200)]
pub struct Recipient(String);

/// Longest name of a recipient, in bytes.
const RECIPIENT_BYTES_MAX: usize = 200;

/// The error from parsing an invalid [`Recipient`].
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

/// A watermark, as recorded in the ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Watermark {
    pub id: WatermarkId,
    #[serde(rename = "for")]
    pub recipient: Recipient,
    /// Width of the watermarked image, in pixels.
    #[schema(minimum = 1)]
    pub width: u32,
    /// Height of the watermarked image, in pixels.
    #[schema(minimum = 1)]
    pub height: u32,
    /// A thumbnail in base64. A trace uses it to locate a crop within the image.
    pub thumbnail: String,
}

/// How durably a record is stored. In a response, this is the current level. In a stored record, it
/// is the level at the time the record was first acknowledged.
/// - `quorum`: On stable storage of a majority of the voters.
/// - `local`: On stable storage of one node in solo mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    Quorum,
    Local,
}

display_as_json!(Durability);

/// The embedding method.
/// - `lsb`: Replaces the least significant bits, in order.
/// - `spread`: Uses positions derived from a key. A value whose lowest bit is wrong changes by one
///   (LSB matching).
/// - `adaptive`: Concentrates changes in textured regions (syndrome-trellis codes with HILL costs).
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
    /// Size of the image returned.
    pub stego_bytes: u64,
    pub cover_sha256: Digest,
    pub stego_sha256: Digest,
    pub durability: Durability,
    /// The name of the token that the client used, if the node requires tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<TokenName>,
    /// The perceptual hash. Absent if there is no image, or if the image has too little detail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pdq: Option<PdqHash>,
    /// The watermark, if the image has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Watermark>,
}

impl Record {
    /// Returns true if both records describe the same embed. A client that repeats an embed with
    /// the same id gets the same image, but the time and the node may differ.
    pub fn is_same_embed(&self, other: &Self) -> bool {
        fn key(record: &Record) -> impl PartialEq + '_ {
            let Record { id, method, secret_bytes, cover_bytes, stego_bytes, .. } = record;
            let digests = (record.cover_sha256, record.stego_sha256);
            (id, method, secret_bytes, cover_bytes, stego_bytes, digests)
        }
        key(self) == key(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_round_trips_as_hex() {
        let digest = Digest::sha256(b"abc");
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
