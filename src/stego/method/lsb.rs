//! Sequential LSB replacement: overwrites the least significant bits of consecutive colour samples.
//!
//! With n bits per sample, eight samples carry n bytes. So the code handles eight samples at a
//! time, as one 64-bit word. [`CarrierRegion`] lets the other methods change single samples by 1.

use stegcluster_imaging::decode::Shape;

use crate::error::{Result, StegoError};

/// The batch size for carriers that are not contiguous in memory. Must be a multiple of 8.
const GROUP_CARRIERS: usize = 4096;

/// The number of low bits per sample that carry payload: 1 to 4.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BitsPerSample(u8);

impl BitsPerSample {
    pub const ONE: Self = Self(1);
    pub const ALL: [Self; 4] = [Self(1), Self(2), Self(3), Self(4)];

    /// Validates a bit count.
    ///
    /// # Errors
    /// [`StegoError::UnsupportedBits`] unless `bits` is 1 to 4.
    pub fn new(bits: u8) -> Result<Self> {
        if (1..=4).contains(&bits) {
            Ok(Self(bits))
        } else {
            Err(StegoError::UnsupportedBits { bits })
        }
    }

    /// Returns the number of bits, from 1 to 4.
    pub fn get(self) -> u8 {
        self.0
    }

    /// Returns the number of carriers needed for `bytes` of payload, rounded up.
    pub fn carriers(self, bytes: usize) -> usize {
        (bytes * 8).div_ceil(usize::from(self.0))
    }
}

/// Maps carriers to raster offsets. Carrier `k` is the low byte of channel `k % colours` of pixel
/// `k / colours`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PixelLayout {
    pub pixel_bytes: usize,
    pub colours: usize,
    pub sample_bytes: usize,
}

impl PixelLayout {
    pub fn new(shape: &Shape) -> Self {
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
        let pixel = carrier / self.colours;
        let channel = carrier % self.colours;
        pixel * self.pixel_bytes + (channel + 1) * self.sample_bytes - 1
    }

    /// Calls `visit(i, offset)` with the raster offset of carrier `first + i`, for `i` in
    /// `0..count`.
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

    /// Writes `payload`, starting at carrier `first`. Zero-pads it to a whole carrier.
    ///
    /// # Panics
    /// If the raster is too small. Callers check the capacity first.
    pub fn write(&self, raster: &mut [u8], first: usize, bits: BitsPerSample, payload: &[u8]) {
        if self.is_dense() {
            scatter(bits, &mut raster[first..first + bits.carriers(payload.len())], payload);
            return;
        }
        let mut lsbs = [0; GROUP_CARRIERS];
        let mut pos = first;
        for chunk in payload.chunks(GROUP_CARRIERS / 8 * usize::from(bits.0)) {
            let lsbs = &mut lsbs[..bits.carriers(chunk.len())];
            self.visit(pos, lsbs.len(), |index, offset| lsbs[index] = raster[offset]);
            scatter(bits, lsbs, chunk);
            self.visit(pos, lsbs.len(), |index, offset| raster[offset] = lsbs[index]);
            pos += lsbs.len();
        }
    }

    /// Reads `bytes` of payload, starting at carrier `first`.
    ///
    /// # Panics
    /// If the raster is too small. Callers check the capacity first.
    pub fn read(&self, raster: &[u8], first: usize, bits: BitsPerSample, bytes: usize) -> Vec<u8> {
        let mut payload = vec![0; bytes];
        if self.is_dense() {
            gather(bits, &raster[first..first + bits.carriers(bytes)], &mut payload);
            return payload;
        }
        let mut lsbs = [0; GROUP_CARRIERS];
        let mut pos = first;
        for chunk in payload.chunks_mut(GROUP_CARRIERS / 8 * usize::from(bits.0)) {
            let lsbs = &mut lsbs[..bits.carriers(chunk.len())];
            self.visit(pos, lsbs.len(), |index, offset| lsbs[index] = raster[offset]);
            gather(bits, lsbs, chunk);
            pos += lsbs.len();
        }
        payload
    }
}

fn scatter(bits: BitsPerSample, carriers: &mut [u8], payload: &[u8]) {
    match bits.0 {
        1 => scatter_by::<1>(carriers, payload),
        2 => scatter_by::<2>(carriers, payload),
        3 => scatter_by::<3>(carriers, payload),
        // `BitsPerSample` allows only 1 to 4, so this is 4.
        _ => scatter_by::<4>(carriers, payload),
    }
}

fn gather(bits: BitsPerSample, carriers: &[u8], payload: &mut [u8]) {
    match bits.0 {
        1 => gather_by::<1>(carriers, payload),
        2 => gather_by::<2>(carriers, payload),
        3 => gather_by::<3>(carriers, payload),
        // `BitsPerSample` allows only 1 to 4, so this is 4.
        _ => gather_by::<4>(carriers, payload),
    }
}

/// Returns a mask of the low `BITS * lane / 8` bits in each group of `lane` bits.
const fn lane_mask<const BITS: usize>(lane: usize) -> u64 {
    let mut mask = 0;
    let mut pos = 0;
    while pos < 64 {
        mask |= ((1 << (BITS * lane / 8)) - 1) << pos;
        pos += lane;
    }
    mask
}

/// Spreads the low `8 * BITS` bits of `word` over eight bytes, `BITS` per byte, like x86's PDEP.
#[inline]
fn deposit_bits<const BITS: usize>(word: u64) -> u64 {
    let halves = (word | word << (32 - 4 * BITS)) & const { lane_mask::<BITS>(32) };
    let quarters = (halves | halves << (16 - 2 * BITS)) & const { lane_mask::<BITS>(16) };
    (quarters | quarters << (8 - BITS)) & const { lane_mask::<BITS>(8) }
}

/// Reverses [`deposit_bits`].
#[inline]
fn extract_bits<const BITS: usize>(word: u64) -> u64 {
    let eighths = word & const { lane_mask::<BITS>(8) };
    let quarters = (eighths | eighths >> (8 - BITS)) & const { lane_mask::<BITS>(16) };
    let halves = (quarters | quarters >> (16 - 2 * BITS)) & const { lane_mask::<BITS>(32) };
    (halves | halves >> (32 - 4 * BITS)) & ((1 << (8 * BITS)) - 1)
}

#[inline]
fn load(payload: &[u8]) -> u64 {
    payload.iter().fold(0, |word, &byte| word << 8 | u64::from(byte))
}

fn scatter_by<const BITS: usize>(carriers: &mut [u8], payload: &[u8]) {
    let (chunks, rest) = payload.split_at(payload.len() / BITS * BITS);
    let (groups, last) = carriers.split_at_mut(chunks.len() / BITS * 8);
    for (chunk, group) in chunks.as_chunks::<BITS>().0.iter().zip(groups.as_chunks_mut::<8>().0) {
        let bits = deposit_bits::<BITS>(load(chunk));
        let mut word = [0; 8];
        word.copy_from_slice(group);
        let kept = u64::from_be_bytes(word) & !const { lane_mask::<BITS>(8) };
        group.copy_from_slice(&(kept | bits).to_be_bytes());
    }
    if rest.is_empty() {
        return;
    }
    let bits = deposit_bits::<BITS>(load(rest) << (8 * (BITS - rest.len()))).to_be_bytes();
    for (carrier, low) in last.iter_mut().zip(bits) {
        *carrier = *carrier & !((1 << BITS) - 1) | low;
    }
}

fn gather_by<const BITS: usize>(carriers: &[u8], payload: &mut [u8]) {
    let whole = payload.len() / BITS;
    let (chunks, rest) = payload.split_at_mut(whole * BITS);
    let (groups, last) = carriers.split_at(whole * 8);
    for (chunk, group) in chunks.as_chunks_mut::<BITS>().0.iter_mut().zip(groups.as_chunks::<8>().0)
    {
        let mut word = [0; 8];
        word.copy_from_slice(group);
        let bits = extract_bits::<BITS>(u64::from_be_bytes(word)).to_be_bytes();
        chunk.copy_from_slice(&bits[8 - BITS..]);
    }
    if rest.is_empty() {
        return;
    }
    let mut word = [0; 8];
    word[..last.len()].copy_from_slice(last);
    let bits = extract_bits::<BITS>(u64::from_be_bytes(word)).to_be_bytes();
    rest.copy_from_slice(&bits[8 - BITS..8 - BITS + rest.len()]);
}

/// The range of carriers that a keyed payload may use. Its methods take carrier indices relative to
/// `first`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CarrierRegion {
    pub layout: PixelLayout,
    pub first: usize,
    pub carriers: u32,
}

impl CarrierRegion {
    /// Returns the position of a carrier's low byte in the raster.
    #[inline]
    pub fn offset(&self, carrier: u32) -> usize {
        self.layout.offset(self.first + carrier as usize)
    }

    /// Returns the carriers' byte range in the raster, or `None` if they are not contiguous.
    pub fn dense_range(&self) -> Option<std::ops::Range<usize>> {
        self.layout.is_dense().then(|| self.first..self.first + self.carriers as usize)
    }

    /// Flips a carrier's LSB by adding 1 if `up`, else subtracting 1. Reverses the direction if the
    /// sample would overflow.
    #[inline]
    pub fn flip(&self, raster: &mut [u8], carrier: u32, up: bool) {
        let other = raster[self.offset(carrier)] & 1 ^ 1;
        self.set(raster, carrier, other, up);
    }

    /// Like [`Self::flip`], but does nothing if the LSB already equals `bit`.
    #[inline]
    pub fn set(&self, raster: &mut [u8], carrier: u32, bit: u8, up: bool) {
        let pos = self.offset(carrier);
        if self.layout.sample_bytes == 1 {
            raster[pos] = match_lsb(raster[pos], bit, up);
        } else {
            let value = u16::from_be_bytes([raster[pos - 1], raster[pos]]);
            let delta = if (up | (value == 0)) & (value != u16::MAX) { 1 } else { u16::MAX };
            let stepped = value.wrapping_add(delta.wrapping_mul((value ^ u16::from(bit)) & 1));
            raster[pos - 1..=pos].copy_from_slice(&stepped.to_be_bytes());
        }
    }
}

/// LSB matching: returns `value` if its LSB equals `bit`, else `value` plus or minus 1. It is
/// branchless, because payload bits are unpredictable.
#[inline]
fn match_lsb(value: u8, bit: u8, up: bool) -> u8 {
    let delta = if (up | (value == 0)) & (value != u8::MAX) { 1 } else { u8::MAX };
    value.wrapping_add(delta.wrapping_mul((value ^ bit) & 1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Writes one bit at a time, as `docs/format.md` describes it.
    fn reference_write(
        layout: PixelLayout,
        raster: &mut [u8],
        first: usize,
        bits: u8,
        payload: &[u8],
    ) {
        let mut stream: Vec<u8> =
            payload.iter().flat_map(|byte| (0..8).rev().map(move |pos| byte >> pos & 1)).collect();
        while !stream.len().is_multiple_of(usize::from(bits)) {
            stream.push(0);
        }
        for (index, low) in stream.chunks(usize::from(bits)).enumerate() {
            let carrier = first + index;
            let offset = carrier / layout.colours * layout.pixel_bytes
                + carrier % layout.colours * layout.sample_bytes
                + layout.sample_bytes
                - 1;
            let value = low.iter().fold(0, |value, bit| value << 1 | bit);
            raster[offset] = raster[offset] & !((1 << bits) - 1) | value;
        }
    }

    fn layouts() -> impl Strategy<Value = PixelLayout> {
        (prop_oneof![Just(1_usize), Just(3)], any::<bool>(), 1..=2_usize).prop_map(
            |(colours, alpha, sample_bytes)| PixelLayout {
                pixel_bytes: (colours + usize::from(alpha)) * sample_bytes,
                colours,
                sample_bytes,
            },
        )
    }

    proptest! {
        #![proptest_config(stegcluster_fixtures::proptest_config!())]

        #[test]
        fn write_matches_the_bitwise_reference(
            layout in layouts(),
            bits in 1..=4_u8,
            first in 0..200_usize,
            payload in prop::collection::vec(any::<u8>(), 0..1500),
            fill in any::<u8>(),
        ) {
            let carriers = first + (payload.len() * 8).div_ceil(usize::from(bits));
            let size = carriers.div_ceil(layout.colours) * layout.pixel_bytes;
            let cover: Vec<u8> = (0..size).map(|pos| fill.wrapping_add(pos as u8)).collect();
            let mut slow = cover.clone();
            reference_write(layout, &mut slow, first, bits, &payload);
            let mut fast = cover;
            let bits = BitsPerSample::new(bits).unwrap();
            layout.write(&mut fast, first, bits, &payload);
            prop_assert_eq!(&fast, &slow);
            prop_assert_eq!(layout.read(&fast, first, bits, payload.len()), payload);
        }
    }

    fn region(sample_bytes: usize) -> CarrierRegion {
        let layout = PixelLayout { pixel_bytes: sample_bytes, colours: 1, sample_bytes };
        CarrierRegion { layout, first: 0, carriers: 4 }
    }

    #[test]
    fn flip_changes_by_one_and_stays_in_range() {
        let mut raster = [0, 255, 7, 7];
        for (carrier, up) in [(0, false), (1, true), (2, true), (3, false)] {
            region(1).flip(&mut raster, carrier, up);
        }
        assert_eq!(raster, [1, 254, 8, 6]);
        let mut raster = [0, 0, 255, 255, 0, 255, 1, 0];
        for (carrier, up) in [(0, false), (1, true), (2, true), (3, false)] {
            region(2).flip(&mut raster, carrier, up);
        }
        assert_eq!(raster, [0, 1, 255, 254, 1, 0, 0, 255]);
    }
}
