//! The header of a plain payload: one that `lsb` writes without a passphrase. The header is not
//! encrypted. `docs/format.md` describes each byte.

use super::compress::PackFlags;
use crate::error::{Result, StegoError};
use crate::method::lsb::BitsPerSample;

/// Size of the header, in bytes.
pub(crate) const HEADER_BYTES: usize = 16;
/// Colour samples that the header takes. It always uses one bit per sample, because the reader does
/// not yet know how many bits the body uses.
pub(crate) const HEADER_CARRIERS: usize = HEADER_BYTES * 8;

const MAGIC: [u8; 4] = [0xd3, b'S', b'g', 0x9c];
const VERSION: u8 = 1;
const METHOD_LSB: u8 = 1;

/// The size and encoding of a plain payload's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PlainHeader {
    /// How the secret was packed.
    pub flags: PackFlags,
    /// Low bits of each sample that carry the body.
    pub bits: BitsPerSample,
    pub body_bytes: u32,
}

impl PlainHeader {
    /// Returns the header without its checksum.
    pub fn prefix(&self) -> [u8; HEADER_BYTES - 4] {
        let mut prefix = [0; HEADER_BYTES - 4];
        prefix[..4].copy_from_slice(&MAGIC);
        prefix[4..8].copy_from_slice(&[VERSION, self.flags.to_byte(), METHOD_LSB, self.bits.get()]);
        prefix[8..].copy_from_slice(&self.body_bytes.to_be_bytes());
        prefix
    }

    /// Encodes the header, with a checksum that also covers `body`.
    pub fn encode(&self, body: &[u8]) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        header[..HEADER_BYTES - 4].copy_from_slice(&self.prefix());
        header[HEADER_BYTES - 4..].copy_from_slice(&self.checksum(body).to_be_bytes());
        header
    }

    /// Decodes a header and its stored checksum, which the caller must compare with
    /// [`Self::checksum`].
    ///
    /// # Errors
    /// [`StegoError::NoPayload`] if a field is invalid, or [`StegoError::UnsupportedVersion`].
    pub fn decode(bytes: &[u8]) -> Result<(Self, u32)> {
        let Some((header, [])) = bytes.split_first_chunk::<HEADER_BYTES>() else {
            return Err(StegoError::NoPayload);
        };
        let [m0, m1, m2, m3, version, flags, method, bits, b0, b1, b2, b3, c0, c1, c2, c3] =
            *header;
        if [m0, m1, m2, m3] != MAGIC {
            return Err(StegoError::NoPayload);
        }
        if version != VERSION {
            return Err(StegoError::UnsupportedVersion { version });
        }
        if method != METHOD_LSB {
            return Err(StegoError::NoPayload);
        }
        let flags = PackFlags::from_byte(flags).ok_or(StegoError::NoPayload)?;
        let bits = BitsPerSample::new(bits).map_err(|_| StegoError::NoPayload)?;
        let header = Self { flags, bits, body_bytes: u32::from_be_bytes([b0, b1, b2, b3]) };
        Ok((header, u32::from_be_bytes([c0, c1, c2, c3])))
    }

    /// Returns the CRC-32 (IEEE 802.3) of the header's other fields and the body.
    pub fn checksum(&self, body: &[u8]) -> u32 {
        let mut crc = crc32fast::Hasher::new();
        crc.update(&self.prefix());
        crc.update(body);
        crc.finalize()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> PlainHeader {
        let flags = PackFlags { compressed: true, named: true };
        PlainHeader { flags, bits: BitsPerSample::new(3).unwrap(), body_bytes: 5 }
    }

    #[test]
    fn header_round_trips() {
        let bytes = header().encode(b"hello");
        assert_eq!(PlainHeader::decode(&bytes), Ok((header(), header().checksum(b"hello"))));
    }

    #[test]
    fn any_bit_flip_is_detected() {
        let payload = [header().encode(b"hello").as_slice(), b"hello"].concat();
        for bit in 0..payload.len() * 8 {
            let mut bytes = payload.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let (head, body) = bytes.split_at(HEADER_BYTES);
            let accepted =
                PlainHeader::decode(head).is_ok_and(|(header, sum)| sum == header.checksum(body));
            assert!(!accepted, "bit {bit}");
        }
    }

    #[test]
    fn newer_version_is_reported() {
        let mut bytes = header().encode(b"");
        bytes[4] = 2;
        assert_eq!(PlainHeader::decode(&bytes), Err(StegoError::UnsupportedVersion { version: 2 }));
    }
}
