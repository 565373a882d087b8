//! The payload of phase1-steg-cluster, the system that this one replaces. We only read it.
//! `docs/format.md` describes each byte.

use crate::error::{Result, StegoError};
use crate::payload::compress::{self, ReserveFn, Secret};
use crate::payload::warning::ExtractWarning;

/// Size of the header: magic number, body size and checksum.
pub(crate) const HEADER_BYTES: usize = 12;
const MAGIC: [u8; 4] = *b"STEG";

/// The first three bits of a deflate stream that is one block with fixed codes (RFC 1951, 3.2.3).
const ONE_FIXED_BLOCK: u8 = 0b011;

/// The size and the checksum of the body that follows the header.
pub(crate) struct Phase1Header {
    pub body_bytes: u32,
    checksum: u32,
}

impl Phase1Header {
    /// Decodes the start of `bytes`. Returns `None` if it is not a header.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let [MAGIC, size, checksum, ..] = *bytes.as_chunks::<4>().0 else { return None };
        Some(Self { body_bytes: u32::from_be_bytes(size), checksum: u32::from_be_bytes(checksum) })
    }

    /// Checks `body`, and inflates it if it is a deflate stream. Only the old system's
    /// configuration said whether it compressed.
    ///
    /// # Errors
    /// [`StegoError::NoPayload`] if the checksum is wrong. See also [`compress::try_inflate`].
    pub fn unpack(&self, body: Vec<u8>, reserve: ReserveFn<'_>) -> Result<Secret> {
        if crc32fast::hash(&body) != self.checksum {
            return Err(StegoError::NoPayload);
        }
        let inflated =
            if may_be_deflated(&body) { compress::try_inflate(&body, reserve)? } else { None };
        let bytes = inflated.unwrap_or(body);
        Ok(Secret { name: None, bytes, warning: Some(ExtractWarning::Phase1) })
    }
}

/// Rules out most bodies that would inflate by chance. Nearly any bits are valid fixed codes, but a
/// compressor ends them with seven zero bits, and pads with zeros.
fn may_be_deflated(body: &[u8]) -> bool {
    matches!(*body, [first, .., last] if first & 0b111 != ONE_FIXED_BLOCK || last <= 1)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::DeflateEncoder;
    use stegcluster_fixtures::images::{PHOTO, noise};
    use stegcluster_imaging::decode::{Image, Shape};
    use stegcluster_imaging::png;

    use super::*;
    use crate::method::lsb::{BitsPerSample, PixelLayout};
    use crate::{Codec, CoverCache, Passphrase, limits};

    fn deflate(secret: &[u8]) -> Vec<u8> {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(secret).unwrap();
        encoder.finish().unwrap()
    }

    fn payload(body: &[u8]) -> Vec<u8> {
        let size = (body.len() as u32).to_be_bytes();
        [b"STEG", &size, &crc32fast::hash(body).to_be_bytes(), body].concat()
    }

    /// Returns a PNG that holds 1,536 bytes, and begins with `payload`.
    fn image(payload: &[u8], alpha: bool) -> Vec<u8> {
        let shape = Shape { width: 64, height: 64, colours: 3, alpha, sample_bytes: 1 };
        let mut raster = noise(1, 64 * shape.row_bytes());
        PixelLayout::new(&shape).write(&mut raster, 0, BitsPerSample::ONE, payload);
        png::encode(&Image { shape, raster }).to_vec()
    }

    fn extract(image: &[u8]) -> Result<Secret> {
        Codec::new(CoverCache::new(0)).extract(image, None)
    }

    fn unpack(body: &[u8]) -> Result<Vec<u8>> {
        let header = Phase1Header::decode(&payload(body)).unwrap();
        header.unpack(body.to_vec(), &mut |_| true).map(|secret| secret.bytes)
    }

    #[test]
    fn old_images_are_read_with_and_without_compression() {
        for secret in [&b""[..], b"a", &[7; 1524], &noise(2, 1500)] {
            for (body, alpha) in [(secret, false), (&deflate(secret), false), (secret, true)] {
                let extracted = extract(&image(&payload(body), alpha)).unwrap();
                assert_eq!(extracted.bytes, secret);
                assert_eq!(extracted.warning, Some(ExtractWarning::Phase1));
            }
        }
    }

    #[test]
    fn short_secrets_are_inflated_only_if_they_were_deflated() {
        for seed in 0..3000 {
            let random = noise(seed, 1 + seed as usize % 12);
            let text: Vec<u8> = random.iter().map(|byte| b' ' + byte % 95).collect();
            assert_eq!(unpack(&text).unwrap(), text);
            assert_eq!(unpack(&deflate(&random)).unwrap(), random);
        }
        // The first is a stream that lacks its end. The second is one with the wrong padding.
        for body in [&deflate(&noise(1, 100))[..50], b"\x03\x80"] {
            assert_eq!(unpack(body).unwrap(), body);
        }
    }

    #[test]
    fn wrong_magic_size_or_checksum_is_no_payload() {
        assert_eq!(extract(PHOTO), Err(StegoError::NoPayload));
        for at in 0..HEADER_BYTES + 4 {
            let mut corrupt = payload(b"noon");
            corrupt[at] ^= 0x80;
            assert_eq!(extract(&image(&corrupt, false)), Err(StegoError::NoPayload), "{at}");
        }
    }

    #[test]
    fn a_passphrase_rejects_the_unauthenticated_payload() {
        let passphrase = Passphrase::new("a".to_owned()).unwrap();
        let image = image(&payload(b"noon"), false);
        let result = Codec::new(CoverCache::new(0)).extract(&image, Some(&passphrase));
        assert_eq!(result, Err(StegoError::NoPayload));
    }

    #[test]
    fn an_old_image_as_a_cover_loses_its_payload() {
        let old = image(&payload(b"noon"), false);
        let cover = stegcluster_imaging::decode::ImageFile::open(&old).unwrap().decode().unwrap();
        let cleared = crate::embed::without_plain_payload(&cover).unwrap();
        assert_eq!(extract(&png::encode(&cleared)), Err(StegoError::NoPayload));
    }

    #[test]
    fn decompression_is_bounded() {
        let bomb = deflate(&vec![0; limits::SECRET_BYTES_MAX as usize + 1024]);
        assert_eq!(unpack(&bomb), Err(StegoError::DecompressionBomb));
        let header = Phase1Header::decode(&payload(&bomb)).unwrap();
        assert_eq!(header.unpack(bomb, &mut |_| false), Err(StegoError::OutOfMemory));
    }
}
