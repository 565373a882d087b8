//! Encrypts and decrypts keyed payloads with XChaCha20-Poly1305. All payloads are keyed, except
//! `lsb` without a passphrase. A keyed payload is a fixed-size head and a body, both
//! indistinguishable from random bytes.
//!
//! Encryption is deterministic, because a retried request must give the same image. The nonce is a
//! keyed hash of the plaintext (a synthetic IV, as in RFC 5297), so different secrets never share a
//! nonce.

use chacha20poly1305::aead::AeadInOut;
use chacha20poly1305::{KeyInit, Tag, XChaCha20Poly1305};
use hmac::{Hmac, Mac};
use sha2::Sha256;
use stegcluster_types::Method;

use super::compress::{PackFlags, PackedSecret};
use super::keys::{Key, MasterKey};
use crate::error::{Result, StegoError};
use crate::method::lsb::BitsPerSample;

pub(crate) const NONCE_BYTES: usize = 24;
/// Size of a Poly1305 authentication tag.
pub(crate) const TAG_BYTES: usize = 16;
const DESCRIPTOR_BYTES: usize = 8;
/// Size of a head: nonce, encrypted descriptor, and tag.
pub(crate) const HEAD_BYTES: usize = NONCE_BYTES + DESCRIPTOR_BYTES + TAG_BYTES;

const VERSION: u8 = 2;

/// The fixed-size start of an encrypted payload: nonce, encrypted descriptor, and tag.
pub(crate) type Head = [u8; HEAD_BYTES];
/// An XChaCha20 nonce.
pub(crate) type Nonce = [u8; NONCE_BYTES];

/// The plaintext of a head: the size and encoding of the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PayloadDescriptor {
    /// How the secret was packed before encryption.
    pub flags: PackFlags,
    pub method: Method,
    /// Low bits of each sample that carry the body. Always one, except for `lsb`.
    pub bits: BitsPerSample,
    /// Size of the body, including its tag.
    pub body_bytes: u32,
}

/// Returns a method's id in the payload format. These ids must never change.
fn method_id(method: Method) -> u8 {
    match method {
        // These are not steganographic methods.
        Method::Mark | Method::None | Method::Erasure => 0,
        Method::Lsb => 1,
        Method::Spread => 2,
        Method::Adaptive => 3,
        Method::Jpeg => 4,
    }
}

impl PayloadDescriptor {
    /// Describes the body that encrypting `packed` will produce.
    pub fn new(packed: &PackedSecret<'_>, method: Method, bits: BitsPerSample) -> Self {
        let body_bytes = packed.bytes.len() + TAG_BYTES;
        let body_bytes = u32::try_from(body_bytes).expect("SECRET_BYTES_MAX is far below 4 GiB");
        Self { flags: packed.flags, method, bits, body_bytes }
    }

    fn encode(&self) -> [u8; DESCRIPTOR_BYTES] {
        let [b0, b1, b2, b3] = self.body_bytes.to_be_bytes();
        [VERSION, self.flags.to_byte(), method_id(self.method), self.bits.get(), b0, b1, b2, b3]
    }

    /// Decodes a decrypted descriptor. Authentication has ruled out corruption, so an unknown
    /// version means that a newer release wrote the payload.
    fn decode(bytes: [u8; DESCRIPTOR_BYTES], method: Method) -> Result<Self> {
        let [version, flags, id, bits, b0, b1, b2, b3] = bytes;
        if version != VERSION {
            return Err(StegoError::UnsupportedVersion { version });
        }
        if id != method_id(method) {
            return Err(StegoError::NoPayload);
        }
        let flags = PackFlags::from_byte(flags).ok_or(StegoError::NoPayload)?;
        let bits = BitsPerSample::new(bits).map_err(|_| StegoError::NoPayload)?;
        Ok(Self { flags, method, bits, body_bytes: u32::from_be_bytes([b0, b1, b2, b3]) })
    }
}

/// An encrypted payload, ready to embed.
#[derive(Debug)]
pub(crate) struct Ciphertext {
    pub head: Head,
    pub body: Vec<u8>,
}

impl Ciphertext {
    pub fn nonce(&self) -> Nonce {
        head_nonce(&self.head)
    }
}

/// Returns the nonce, which is the first part of a head.
pub(crate) fn head_nonce(head: &Head) -> Nonce {
    *head.first_chunk().expect("a head starts with its nonce")
}

/// Encrypts `plain`. `descriptor.body_bytes` must include the tag. A different `seed` gives a
/// different ciphertext.
pub(crate) fn seal(
    master: &MasterKey,
    seed: &[u8],
    descriptor: &PayloadDescriptor,
    plain: &[u8],
) -> Ciphertext {
    let descriptor = descriptor.encode();
    let nonce = synthetic_nonce(&master.expand(b"nonce", b""), [seed, &descriptor, plain]);
    let mut head = [0; HEAD_BYTES];
    head[..NONCE_BYTES].copy_from_slice(&nonce);
    let (text, tag) = head[NONCE_BYTES..].split_at_mut(DESCRIPTOR_BYTES);
    text.copy_from_slice(&descriptor);
    tag.copy_from_slice(&encrypt(&master.expand(b"head", &nonce), &nonce, b"", text));
    let mut body = Vec::with_capacity(plain.len() + TAG_BYTES);
    body.extend_from_slice(plain);
    let tag = encrypt(&master.expand(b"body", &nonce), &nonce, &head, &mut body);
    body.extend_from_slice(&tag);
    Ciphertext { head, body }
}

/// Authenticates and decrypts a payload's `head`, which was extracted with `method`.
///
/// # Errors
/// [`StegoError::NoPayload`] if authentication fails, or [`StegoError::UnsupportedVersion`] if a
/// newer release wrote the head.
pub(crate) fn open_head(
    master: &MasterKey,
    head: &Head,
    method: Method,
) -> Result<PayloadDescriptor> {
    let nonce = head_nonce(head);
    let (text, tag) = head[NONCE_BYTES..].split_at(DESCRIPTOR_BYTES);
    let mut descriptor = [0; DESCRIPTOR_BYTES];
    descriptor.copy_from_slice(text);
    decrypt(&master.expand(b"head", &nonce), &nonce, b"", &mut descriptor, tag)?;
    PayloadDescriptor::decode(descriptor, method)
}

/// Returns true if `master` decrypts `head`, even if its version is unknown.
pub(crate) fn is_head(master: &MasterKey, head: &[u8; HEAD_BYTES], method: Method) -> bool {
    open_head(master, head, method) != Err(StegoError::NoPayload)
}

/// Decrypts the body that belongs to `head`.
///
/// # Errors
/// [`StegoError::NoPayload`] if authentication fails.
pub(crate) fn open_body(master: &MasterKey, head: &Head, mut body: Vec<u8>) -> Result<Vec<u8>> {
    let nonce = head_nonce(head);
    let text_bytes = body.len().checked_sub(TAG_BYTES).ok_or(StegoError::NoPayload)?;
    let (text, tag) = body.split_at_mut(text_bytes);
    decrypt(&master.expand(b"body", &nonce), &nonce, head, text, tag)?;
    body.truncate(text_bytes);
    Ok(body)
}

fn encrypt(key: &Key, nonce: &Nonce, aad: &[u8], text: &mut [u8]) -> Tag {
    XChaCha20Poly1305::new((&**key).into())
        .encrypt_inout_detached(nonce.into(), aad, text.into())
        .expect("a secret is far shorter than the cipher's 256 GiB")
}

fn decrypt(key: &Key, nonce: &Nonce, aad: &[u8], text: &mut [u8], tag: &[u8]) -> Result<()> {
    let tag = Tag::try_from(tag).map_err(|_| StegoError::NoPayload)?;
    XChaCha20Poly1305::new((&**key).into())
        .decrypt_inout_detached(nonce.into(), aad, text.into(), &tag)
        .map_err(|_| StegoError::NoPayload)
}

/// Derives a nonce as the truncated HMAC-SHA256 of the length-prefixed `parts`.
fn synthetic_nonce(key: &Key, parts: [&[u8]; 3]) -> Nonce {
    *hmac(key, &parts).finalize().into_bytes().first_chunk().expect("a MAC is longer than a nonce")
}

/// Like [`synthetic_nonce`], but as long as a tag.
pub(crate) fn mac(key: &Key, parts: &[&[u8]]) -> [u8; TAG_BYTES] {
    *hmac(key, parts).finalize().into_bytes().first_chunk().expect("a MAC is longer than a tag")
}

/// Returns true if `tag` is the result of [`mac`]. The comparison takes constant time.
pub(crate) fn is_mac(tag: &[u8; TAG_BYTES], key: &Key, parts: &[&[u8]]) -> bool {
    hmac(key, parts).verify_truncated_left(tag).is_ok()
}

fn hmac(key: &Key, parts: &[&[u8]]) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key.as_slice())
        .expect("HMAC takes keys of any length (RFC 2104)");
    for part in parts {
        mac.update(&(part.len() as u64).to_be_bytes());
        mac.update(part);
    }
    mac
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor(plain: &[u8]) -> PayloadDescriptor {
        PayloadDescriptor {
            flags: PackFlags { compressed: true, named: true },
            method: Method::Lsb,
            bits: BitsPerSample::new(3).unwrap(),
            body_bytes: (plain.len() + TAG_BYTES) as u32,
        }
    }

    #[test]
    fn seal_and_open_round_trip() {
        let master = MasterKey::well_known();
        let ciphertext = seal(&master, b"seed", &descriptor(b"plain"), b"plain");
        assert_eq!(open_head(&master, &ciphertext.head, Method::Lsb), Ok(descriptor(b"plain")));
        assert_eq!(open_body(&master, &ciphertext.head, ciphertext.body), Ok(b"plain".to_vec()));
    }

    #[test]
    fn any_bit_flip_is_detected() {
        let master = MasterKey::well_known();
        let Ciphertext { head, body } = seal(&master, b"seed", &descriptor(b"plain"), b"plain");
        for bit in 0..HEAD_BYTES * 8 {
            let mut head = head;
            head[bit / 8] ^= 1 << (bit % 8);
            let result = open_head(&master, &head, Method::Lsb);
            assert_eq!(result, Err(StegoError::NoPayload), "bit {bit}");
            assert_eq!(open_body(&master, &head, body.clone()), Err(StegoError::NoPayload));
        }
        for bit in 0..body.len() * 8 {
            let mut body = body.clone();
            body[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open_body(&master, &head, body), Err(StegoError::NoPayload), "bit {bit}");
        }
        assert_eq!(open_body(&master, &head, body[..15].to_vec()), Err(StegoError::NoPayload));
        assert_eq!(open_head(&master, &head, Method::Spread), Err(StegoError::NoPayload));
    }

    #[test]
    fn every_secret_and_request_has_its_own_nonce() {
        let master = MasterKey::well_known();
        let nonce =
            |seed: &[u8], plain: &[u8]| seal(&master, seed, &descriptor(plain), plain).nonce();
        assert_eq!(nonce(b"seed", b"one"), nonce(b"seed", b"one"));
        assert_ne!(nonce(b"seed", b"one"), nonce(b"seed", b"two"));
        assert_ne!(nonce(b"seed", b"one"), nonce(b"sead", b"one"));
        assert_ne!(nonce(b"seedo", b"ne"), nonce(b"seed", b"one"));
    }

    #[test]
    fn newer_version_is_reported() {
        let newer = [3, 0, 1, 1, 0, 0, 0, 16];
        let result = PayloadDescriptor::decode(newer, Method::Lsb);
        assert_eq!(result, Err(StegoError::UnsupportedVersion { version: 3 }));
        for unknown in
            [[2, 4, 1, 1, 0, 0, 0, 16], [2, 0, 1, 5, 0, 0, 0, 16], [2, 0, 2, 1, 0, 0, 0, 16]]
        {
            assert_eq!(PayloadDescriptor::decode(unknown, Method::Lsb), Err(StegoError::NoPayload));
        }
    }
}
