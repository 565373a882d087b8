//! The format of a robust payload: its head, its encryption, and its carriers. `docs/format.md`
//! specifies it. Nothing here may change, and no position depends on floating-point numbers.

use chacha20::ChaCha20;
use chacha20::cipher::{KeyIvInit, StreamCipher};

use super::ldpc::{CODE_BITS_PER_BYTE, Code};
use super::plane::Size;
use crate::error::{Result, StegoError};
use crate::limits::ROBUST_BYTES_MAX;
use crate::payload::compress::{PackFlags, PackedSecret};
use crate::payload::envelope::{self, TAG_BYTES};
use crate::payload::keys::{Keystream, MasterKey};

const VERSION: u8 = 1;
pub(super) const HEAD_BYTES: usize = 9;
/// The fields of a head. A checksum follows them.
pub(super) const FIELD_BYTES: usize = 7;
/// The head's carriers are the pilots, which hold zeros, and then four copies of its code word.
pub(super) const HEAD_CARRIERS: usize = 1024;
pub(super) const HEAD_CODE_BITS: usize = HEAD_BYTES * CODE_BITS_PER_BYTE;
pub(super) const PILOTS: usize = HEAD_CARRIERS - 4 * HEAD_CODE_BITS;
/// The head's carriers lie between these two radii in the spectrum.
const HEAD_RADIUS_MIN: usize = 32;
pub(super) const HEAD_RADIUS_MAX: usize = 112;
/// The band's width and height are multiples of this.
pub(super) const BAND_UNIT: usize = 4;
/// The lowest frequencies are the most visible, so the body begins at this fraction of the band.
const BAND_START_DIVISOR: u64 = 8;
/// What the body has in addition to the packed secret: a tag, and a byte of flags.
pub(super) const OVERHEAD_BYTES: usize = TAG_BYTES + 1;
const BODY_BYTES_MAX: usize = ROBUST_BYTES_MAX as usize + OVERHEAD_BYTES;
/// The range of the quantisation step.
pub(super) const STEP_MIN: f32 = 16.0;
pub(super) const STEP_MAX: f32 = 512.0;

/// A coefficient that holds one code bit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Carrier {
    /// The horizontal frequency.
    pub u: usize,
    /// The vertical frequency.
    pub v: usize,
    /// Shifts the lattice, by 0 to 1 steps.
    pub dither: f32,
}

impl Carrier {
    /// Returns where the coefficient is for `bit`, in steps, apart from a whole number.
    pub fn phase(&self, bit: bool) -> f32 {
        self.dither + if bit { 0.5 } else { 0.0 }
    }
}

/// Tells a reader where the body is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Head {
    /// The half axes of the ellipse that contains the body's carriers.
    pub band: Size,
    pub body_bytes: u16,
    /// Gives each image its own carriers. The cipher's nonce is the body's tag.
    pub salt: [u8; 2],
}

impl Head {
    pub fn encode(&self) -> [u8; HEAD_BYTES] {
        let band = self.band.map(|side| side / BAND_UNIT);
        let [b0, b1] = self.body_bytes.to_be_bytes();
        let [s0, s1] = self.salt;
        with_checksum(&[VERSION, band.width as u8, band.height as u8, b0, b1, s0, s1])
    }

    /// Reverses [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let &[version, width, height, b0, b1, s0, s1, _, _] = bytes else {
            return Err(StegoError::NoPayload);
        };
        if with_checksum(&[version, width, height, b0, b1, s0, s1]) != bytes {
            return Err(StegoError::NoPayload);
        }
        if version != VERSION {
            return Err(StegoError::UnsupportedVersion { version });
        }
        let band = Size { width: width.into(), height: height.into() }.map(|it| it * BAND_UNIT);
        Ok(Self { band, body_bytes: u16::from_be_bytes([b0, b1]), salt: [s0, s1] })
    }
}

/// Appends the checksum to the fields of a head.
pub(super) fn with_checksum(fields: &[u8; FIELD_BYTES]) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head[..FIELD_BYTES].copy_from_slice(fields);
    head[FIELD_BYTES..].copy_from_slice(&(crc32fast::hash(fields) as u16).to_be_bytes());
    head
}

/// The carriers and the code of a head or a body.
pub(super) struct Section {
    pub carriers: Vec<Carrier>,
    pub code: Code,
}

impl Section {
    /// Returns the section of the head. Its carriers are symmetric about the diagonal. So a new
    /// head overwrites an old one, even if the image was rotated in between.
    pub fn head(master: &MasterKey) -> Self {
        let mut keystream = Keystream::new(&master.expand(b"robust head", b""));
        let ring = HEAD_RADIUS_MIN.pow(2)..HEAD_RADIUS_MAX.pow(2);
        let square = Size { width: HEAD_RADIUS_MAX, height: HEAD_RADIUS_MAX };
        let mut candidates = frequencies(square, |u, v| u > v && ring.contains(&(u * u + v * v)));
        keystream.shuffle(&mut candidates, HEAD_CARRIERS / 2);
        let pairs = candidates[..HEAD_CARRIERS / 2].iter().flat_map(|&(u, v)| [(u, v), (v, u)]);
        Self::new(pairs, HEAD_BYTES, &mut keystream)
    }

    /// Returns the section of the body, or `None` if `head` describes an impossible one.
    pub fn body(master: &MasterKey, head: &Head, head_section: &Self) -> Option<Self> {
        let mut keystream = Keystream::new(&master.expand(b"robust body", &head.encode()));
        // These squares need more than the 32 bits of WebAssembly's `usize`.
        let square = |a: usize, b: usize| (a as u64 * b as u64).pow(2);
        let Size { width, height } = head.band;
        let outer = square(width, height);
        let ring = outer / BAND_START_DIVISOR.pow(2)..outer;
        let mut is_taken = vec![[false; HEAD_RADIUS_MAX]; HEAD_RADIUS_MAX];
        head_section.carriers.iter().for_each(|it| is_taken[it.v][it.u] = true);
        let mut candidates = frequencies(head.band, |u, v| {
            let is_free = u.max(v) >= HEAD_RADIUS_MAX || !is_taken[v][u];
            is_free && ring.contains(&(square(u, height) + square(v, width)))
        });
        let bytes = usize::from(head.body_bytes);
        let count = bytes * CODE_BITS_PER_BYTE;
        if !(OVERHEAD_BYTES..=BODY_BYTES_MAX).contains(&bytes) || count > candidates.len() {
            return None;
        }
        keystream.shuffle(&mut candidates, count);
        Some(Self::new(candidates[..count].iter().copied(), bytes, &mut keystream))
    }

    fn new(
        frequencies: impl Iterator<Item = (usize, usize)>,
        bytes: usize,
        keystream: &mut Keystream,
    ) -> Self {
        let carrier = |(u, v)| Carrier { u, v, dither: keystream.next_fraction() };
        let carriers = frequencies.map(carrier).collect();
        Self { carriers, code: Code::new(bytes, keystream) }
    }

    /// Returns the bit of each of the head's carriers.
    pub fn head_bits(&self, head: &[u8; HEAD_BYTES]) -> Vec<bool> {
        let word = self.code.encode(head);
        let copies = word.iter().copied().cycle();
        std::iter::repeat_n(false, PILOTS).chain(copies).take(HEAD_CARRIERS).collect()
    }
}

/// Lists the frequencies `(u, v)` from 1 to below `size` that pass `filter`, row by row.
fn frequencies(size: Size, filter: impl Fn(usize, usize) -> bool) -> Vec<(usize, usize)> {
    let all = (1..size.height).flat_map(|v| (1..size.width).map(move |u| (u, v)));
    all.filter(|&(u, v)| filter(u, v)).collect()
}

/// Returns the body for a packed secret. Its tag is also its nonce (SIV; Rogaway, Shrimpton 2006).
/// So different secrets never share a keystream, and no carrier is spent on a separate nonce.
pub(super) fn seal(master: &MasterKey, head: &Head, packed: &PackedSecret<'_>) -> Vec<u8> {
    let mut text = [&[packed.flags.to_byte()], &packed.bytes[..]].concat();
    let tag = envelope::mac(&master.expand(b"robust tag", b""), &[&head.encode(), &text]);
    apply_cipher(master, &tag, &mut text);
    [&tag[..], &text].concat()
}

/// Reverses [`seal`]. Returns `None` if the body is not authentic.
pub(super) fn open(master: &MasterKey, head: &Head, body: &[u8]) -> Option<(Vec<u8>, PackFlags)> {
    let (tag, text) = body.split_first_chunk::<TAG_BYTES>()?;
    let mut text = text.to_vec();
    apply_cipher(master, tag, &mut text);
    if !envelope::is_mac(tag, &master.expand(b"robust tag", b""), &[&head.encode(), &text]) {
        return None;
    }
    let (&flags, packed) = text.split_first()?;
    Some((packed.to_vec(), PackFlags::from_byte(flags)?))
}

fn apply_cipher(master: &MasterKey, tag: &[u8; TAG_BYTES], text: &mut [u8]) {
    let key = master.expand(b"robust cipher", tag);
    ChaCha20::new((&*key).into(), &[0; 12].into()).apply_keystream(text);
}

/// Returns `cos(2 * pi * turns)` with an error below 0.001, and with the same result on every CPU.
#[inline(always)]
pub(super) fn cos_turns(turns: f32) -> f32 {
    let x = 1.0 - 4.0 * wrap(turns).abs();
    x * (1.570_627 + x * x * (-0.643_229 + x * x * 0.072_710))
}

/// Returns the distance from the nearest whole number, from -1/2 to 1/2.
#[inline(always)]
pub(super) fn wrap(turns: f32) -> f32 {
    turns - stegcluster_imaging::simd::round_to_i32(turns) as f32
}
