//! Writes payload bits into the low bits of colour samples, one sample after the other.
//!
//! With n bits per sample, eight samples carry n bytes. So the code handles eight samples at a
//! time, as one 64-bit word. [`Field`] lets the other methods change single samples by 1.

use crate::imaging::decode::Shape;
use crate::stego::error::StegoError;

/// Samples that are copied at a time if they are not adjacent in memory. A multiple of 8.
const GROUP_CARRIERS: usize = 4096;

/// The number of low bits per sample that carry payload: 1 to 4.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bits(u8);

impl Bits {
    pub const ONE: Self = Self(1);
    pub const ALL: [Self; 4] = [Self(1), Self(2), Self(3), Self(4)];

    pub fn new(bits: u8) -> Result<Self, StegoError> {
        if (1..=4).contains(&bits) {
            Ok(Self(bits))
        } else {
            Err(StegoError::UnsupportedBits { bits })
        }
    }

    pub fn get(self) -> u8 {
        self.0
    }

    /// Returns how many samples `bytes` of payload take. The last one may be used only in part.
    pub fn carriers(self, bytes: usize) -> usize {
        (bytes * 8).div_ceil(usize::from(self.0))
    }
}

/// Finds the bytes of a raster that carry payload: the low byte of each colour sample. Carrier `k`
/// is channel `k mod colours` of pixel `k / colours`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lattice {
    pub pixel_bytes: usize,
    pub colours: usize,
    pub sample_bytes: usize,
}

impl Lattice {
    pub fn of(shape: &Shape) -> Self {
        Self {
            pixel_bytes: shape.pixel_bytes(),
            colours: usize::from(shape.colours),
            sample_bytes: usize::from(shape.sample_bytes),
        }
    }

    /// Returns true if every byte of the raster is a carrier.
    pub fn is_dense(&self) -> bool {
        self.pixel_bytes == self.colours
    }

    /// Returns the position of a carrier's low byte in the raster.
    #[inline]
    pub fn offset(&self, carrier: usize) -> usize {
        if self.is_dense() {
            return carrier;
        }
        let (pixel, channel) = (carrier / self.colours, carrier % self.colours);
        pixel * self.pixel_bytes + (channel + 1) * self.sample_bytes - 1
    }

    /// Calls `visit` with the index (from 0) and the raster position of `count` carriers, beginning
    /// at carrier `first`.
    fn visit(&self, first: usize, count: usize, mut visit: impl FnMut(usize, usize)) {
        let mut pixel = first / self.colours * self.pixel_bytes;
        let mut channel = first % self.colours;
        for index in 0..count {
            visit(index, pixel + channel * self.sample_bytes + self.sample_bytes - 1);
            channel += 1;
            if channel == self.colours {
                channel = 0;
                pixel += self.pixel_bytes;
            }
        }
    }

    /// Writes `payload` from carrier `first` on. Unused payload bits of the last carrier become 0;
    /// no other bit changes.
    ///
    /// # Panics
    /// If the raster is too small. Callers check the capacity first.
    pub fn write(&self, raster: &mut [u8], first: usize, bits: Bits, payload: &[u8]) {
        if self.is_dense() {
            scatter(bits, &mut raster[first..first + bits.carriers(payload.len())], payload);
            return;
        }
        let mut lows = [0; GROUP_CARRIERS];
        let mut at = first;
        for piece in payload.chunks(GROUP_CARRIERS / 8 * usize::from(bits.0)) {
            let lows = &mut lows[..bits.carriers(piece.len())];
            self.visit(at, lows.len(), |index, offset| lows[index] = raster[offset]);
            scatter(bits, lows, piece);
            self.visit(at, lows.len(), |index, offset| raster[offset] = lows[index]);
            at += lows.len();
        }
    }

    /// Reads `bytes` of payload from carrier `first` on.
    ///
    /// # Panics
    /// If the raster is too small. Callers check the capacity first.
    pub fn read(&self, raster: &[u8], first: usize, bits: Bits, bytes: usize) -> Vec<u8> {
        let mut payload = vec![0; bytes];
        if self.is_dense() {
            gather(bits, &raster[first..first + bits.carriers(bytes)], &mut payload);
            return payload;
        }
        let mut lows = [0; GROUP_CARRIERS];
        let mut at = first;
        for piece in payload.chunks_mut(GROUP_CARRIERS / 8 * usize::from(bits.0)) {
            let lows = &mut lows[..bits.carriers(piece.len())];
            self.visit(at, lows.len(), |index, offset| lows[index] = raster[offset]);
            gather(bits, lows, piece);
            at += lows.len();
        }
        payload
    }
}

fn scatter(bits: Bits, carriers: &mut [u8], payload: &[u8]) {
    match bits.0 {
        1 => scatter_by::<1>(carriers, payload),
        2 => scatter_by::<2>(carriers, payload),
        3 => scatter_by::<3>(carriers, payload),
        // `Bits` allows only 1 to 4, so this is 4.
        _ => scatter_by::<4>(carriers, payload),
    }
}

fn gather(bits: Bits, carriers: &[u8], payload: &mut [u8]) {
    match bits.0 {
        1 => gather_by::<1>(carriers, payload),
        2 => gather_by::<2>(carriers, payload),
        3 => gather_by::<3>(carriers, payload),
        // `Bits` allows only 1 to 4, so this is 4.
        _ => gather_by::<4>(carriers, payload),
    }
}

/// Returns a mask of the low `BITS * lane / 8` bits in each group of `lane` bits.
const fn lanes<const BITS: usize>(lane: usize) -> u64 {
    let mut mask = 0;
    let mut at = 0;
    while at < 64 {
        mask |= ((1 << (BITS * lane / 8)) - 1) << at;
        at += lane;
    }
    mask
}

/// Distributes the low `8 * BITS` bits of `word` over the low bits of eight bytes, the highest bits
/// first. Each step halves the parts: 64 bits become two parts, then four, then eight.
#[inline]
fn deal<const BITS: usize>(word: u64) -> u64 {
    let halves = (word | word << (32 - 4 * BITS)) & const { lanes::<BITS>(32) };
    let quarters = (halves | halves << (16 - 2 * BITS)) & const { lanes::<BITS>(16) };
    (quarters | quarters << (8 - BITS)) & const { lanes::<BITS>(8) }
}

/// Reverses [`deal`].
#[inline]
fn collect<const BITS: usize>(word: u64) -> u64 {
    let eighths = word & const { lanes::<BITS>(8) };
    let quarters = (eighths | eighths >> (8 - BITS)) & const { lanes::<BITS>(16) };
    let halves = (quarters | quarters >> (16 - 2 * BITS)) & const { lanes::<BITS>(32) };
    (halves | halves >> (32 - 4 * BITS)) & ((1 << (8 * BITS)) - 1)
}

#[inline]
fn load(payload: &[u8]) -> u64 {
    payload.iter().fold(0, |word, &byte| word << 8 | u64::from(byte))
}

fn scatter_by<const BITS: usize>(carriers: &mut [u8], payload: &[u8]) {
    let (pieces, rest) = payload.split_at(payload.len() / BITS * BITS);
    let (groups, last) = carriers.split_at_mut(pieces.len() / BITS * 8);
    for (piece, group) in pieces.chunks_exact(BITS).zip(groups.chunks_exact_mut(8)) {
        let bits = deal::<BITS>(load(piece));
        let mut word = [0; 8];
        word.copy_from_slice(group);
        let kept = u64::from_be_bytes(word) & !const { lanes::<BITS>(8) };
        group.copy_from_slice(&(kept | bits).to_be_bytes());
    }
    if rest.is_empty() {
        return;
    }
    let bits = deal::<BITS>(load(rest) << (8 * (BITS - rest.len()))).to_be_bytes();
    for (carrier, low) in last.iter_mut().zip(bits) {
        *carrier = *carrier & !((1 << BITS) - 1) | low;
    }
}

fn gather_by<const BITS: usize>(carriers: &[u8], payload: &mut [u8]) {
    let whole = payload.len() / BITS;
    let (pieces, rest) = payload.split_at_mut(whole * BITS);
    let (groups, last) = carriers.split_at(whole * 8);
    for (piece, group) in pieces.chunks_exact_mut(BITS).zip(groups.chunks_exact(8)) {
        let mut word = [0; 8];
        word.copy_from_slice(group);
        let bits = collect::<BITS>(u64::from_be_bytes(word)).to_be_bytes();
        piece.copy_from_slice(&bits[8 - BITS..]);
    }
    if rest.is_empty() {
        return;
    }
    let mut word = [0; 8];
    word[..last.len()].copy_from_slice(last);
    let bits = collect::<BITS>(u64::from_be_bytes(word)).to_be_bytes();
    rest.copy_from_slice(&bits[8 - BITS..8 - BITS + rest.len()]);
}

/// The carriers that a keyed payload may use: `carriers` of them, beginning with carrier `first` of
/// the picture. Functions of this type count them from 0.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Field {
    pub lattice: Lattice,
    pub first: usize,
    pub carriers: u32,
}

impl Field {
    /// Returns the position of a carrier's low byte in the raster.
    #[inline]
    pub fn offset(&self, carrier: u32) -> usize {
        self.lattice.offset(self.first + carrier as usize)
    }

    /// Returns the range of the raster that holds exactly the carriers, or `None` if other bytes
    /// lie between them.
    pub fn dense(&self) -> Option<std::ops::Range<usize>> {
        self.lattice.is_dense().then(|| self.first..self.first + self.carriers as usize)
    }

    /// Flips the low bit of a carrier by adding 1 if `up`, else by subtracting 1. A sample at the
    /// end of its range can change in one direction only.
    #[inline]
    pub fn step(&self, raster: &mut [u8], carrier: u32, up: bool) {
        let other = raster[self.offset(carrier)] & 1 ^ 1;
        self.set(raster, carrier, other, up);
    }

    /// Like [`Self::step`], but only if the carrier's low bit is not `bit` (0 or 1) already.
    #[inline]
    pub fn set(&self, raster: &mut [u8], carrier: u32, bit: u8, up: bool) {
        let at = self.offset(carrier);
        if self.lattice.sample_bytes == 1 {
            raster[at] = with_low_bit(raster[at], bit, up);
        } else {
            let value = u16::from_be_bytes([raster[at - 1], raster[at]]);
            let way = if (up | (value == 0)) & (value != u16::MAX) { 1 } else { u16::MAX };
            let stepped = value.wrapping_add(way.wrapping_mul((value ^ u16::from(bit)) & 1));
            raster[at - 1..=at].copy_from_slice(&stepped.to_be_bytes());
        }
    }
}

/// Returns `value` if its low bit is `bit` (0 or 1), else `value` plus or minus 1. Has no branch on
/// the bit: payload bits are random, so the processor could not predict it.
#[inline]
pub(crate) fn with_low_bit(value: u8, bit: u8, up: bool) -> u8 {
    let way = if (up | (value == 0)) & (value != u8::MAX) { 1 } else { u8::MAX };
    value.wrapping_add(way.wrapping_mul((value ^ bit) & 1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Writes one bit at a time, as `docs/FORMAT.md` describes it.
    fn write_slowly(lattice: Lattice, raster: &mut [u8], first: usize, bits: u8, payload: &[u8]) {
        let mut stream: Vec<u8> =
            payload.iter().flat_map(|byte| (0..8).rev().map(move |at| byte >> at & 1)).collect();
        while !stream.len().is_multiple_of(usize::from(bits)) {
            stream.push(0);
        }
        for (index, low) in stream.chunks(usize::from(bits)).enumerate() {
            let carrier = first + index;
            let offset = carrier / lattice.colours * lattice.pixel_bytes
                + carrier % lattice.colours * lattice.sample_bytes
                + lattice.sample_bytes
                - 1;
            let value = low.iter().fold(0, |value, bit| value << 1 | bit);
            raster[offset] = raster[offset] & !((1 << bits) - 1) | value;
        }
    }

    fn lattices() -> impl Strategy<Value = Lattice> {
        (prop_oneof![Just(1_usize), Just(3)], any::<bool>(), 1..=2_usize).prop_map(
            |(colours, alpha, sample_bytes)| Lattice {
                pixel_bytes: (colours + usize::from(alpha)) * sample_bytes,
                colours,
                sample_bytes,
            },
        )
    }

    proptest! {
        #[test]
        fn words_write_what_single_bits_would(
            lattice in lattices(),
            bits in 1..=4_u8,
            first in 0..200_usize,
            payload in prop::collection::vec(any::<u8>(), 0..1500),
            fill in any::<u8>(),
        ) {
            let carriers = first + (payload.len() * 8).div_ceil(usize::from(bits));
            let size = carriers.div_ceil(lattice.colours) * lattice.pixel_bytes;
            let cover: Vec<u8> = (0..size).map(|at| fill.wrapping_add(at as u8)).collect();
            let mut slow = cover.clone();
            write_slowly(lattice, &mut slow, first, bits, &payload);
            let mut fast = cover;
            let bits = Bits::new(bits).unwrap();
            lattice.write(&mut fast, first, bits, &payload);
            prop_assert_eq!(&fast, &slow);
            prop_assert_eq!(lattice.read(&fast, first, bits, payload.len()), payload);
        }
    }

    fn field(sample_bytes: usize) -> Field {
        let lattice = Lattice { pixel_bytes: sample_bytes, colours: 1, sample_bytes };
        Field { lattice, first: 0, carriers: 4 }
    }

    #[test]
    fn a_step_is_one_and_stays_in_range() {
        let mut raster = [0, 255, 7, 7];
        for (carrier, up) in [(0, false), (1, true), (2, true), (3, false)] {
            field(1).step(&mut raster, carrier, up);
        }
        assert_eq!(raster, [1, 254, 8, 6]);
        let mut raster = [0, 0, 255, 255, 0, 255, 1, 0];
        for (carrier, up) in [(0, false), (1, true), (2, true), (3, false)] {
            field(2).step(&mut raster, carrier, up);
        }
        assert_eq!(raster, [0, 1, 255, 254, 1, 0, 0, 255]);
    }
}
