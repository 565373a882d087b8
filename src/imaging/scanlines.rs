//! Filters and compresses the rows of a photo for a PNG, quickly.
//!
//! A filtered photo is nearly all noise, so a search for repeated strings gains little. Each block
//! of rows gets a Huffman code of its own (RFC 1951, section 3.2.7), from a sample of its bytes.
//! The only matches are runs of zeros that fill whole *groups* of 16 bytes, so the coder branches
//! once for each group. All arithmetic is in integers, and every processor gives the same bytes.

use itertools::{Itertools as _, izip};

use crate::decode::Shape;
use crate::simd::vectorised;

/// A block has about this many bytes. Its buffers then fit into the processor's second cache.
const BLOCK_BYTES: usize = 128 * 1024;
const GROUP_BYTES: usize = 16;
/// The longest match has 258 bytes.
const RUN_GROUPS_MAX: usize = 16;
/// One group in this many is sampled. It is a prime, so that the sample does not follow the
/// columns.
const SAMPLE_STEP: usize = 13;
/// One row in this many chooses the filter of a block.
const FILTER_SAMPLE_STEP: usize = 7;
/// Four codes of this length, and the 7 bits that may be left over, fit into 64 bits.
const CODE_BITS_MAX: u8 = 14;
const END_OF_BLOCK: usize = 256;
/// The literals, the end of a block, and the lengths of matches up to 257.
const SYMBOLS: usize = 285;
/// More than the description of a code, the end of a block, and the 8 bytes that each write
/// touches.
const BLOCK_OVERHEAD_BYTES: usize = 256;

/// A row filter of PNG, with its type byte.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RowFilter {
    /// Subtracts the pixel to the left.
    Sub = 1,
    /// Subtracts the pixel above.
    Up = 2,
}

/// An empty block of the fixed code, which ends a stream.
pub(crate) const LAST_BLOCK: [u8; 2] = [0b011, 0];

/// Compresses consecutive `rows`, which have the width and the channels of `shape`, and passes the
/// deflate blocks to `write`. Returns the Adler-32 checksum of the filtered rows (RFC 1950, section
/// 8.2).
///
/// The blocks are hardly larger than the rows, whatever those hold. They end at a byte boundary,
/// and need no earlier rows, so other rows may precede and follow them.
pub(crate) fn deflate_rows(shape: &Shape, rows: &[&[u8]], write: &mut dyn FnMut(&[u8])) -> u32 {
    let mut checksum = simd_adler32::Adler32::new();
    let mut scanlines = Vec::new();
    let mut buffer = Vec::new();
    let mut above = None;
    for block in rows.chunks(BLOCK_BYTES.div_ceil(shape.row_bytes())) {
        crate::cancel::checkpoint();
        filter_rows(shape, above, block, best_filter(shape, block), &mut scanlines);
        above = block.last().copied();
        checksum.write(&scanlines);
        let coded =
            HuffmanCode::new(sample_counts(&scanlines)).write_block(&scanlines, &mut buffer);
        if coded.len() < scanlines.len() {
            write(coded);
        } else {
            write(&stored(&scanlines));
        }
    }
    checksum.finish()
}

/// Returns the filter that leaves the smaller differences in a sample of `rows`.
fn best_filter(shape: &Shape, rows: &[&[u8]]) -> RowFilter {
    // A large difference costs hardly more bits than this one.
    const DIFFERENCE_MAX: u8 = 8;
    let distance = |a: &[u8], b: &[u8]| {
        let differences = izip!(a, b).map(|(a, b)| a.abs_diff(*b).min(DIFFERENCE_MAX));
        vectorised(|| differences.fold(0_u32, |sum, it| sum.wrapping_add(it.into())))
    };
    let pairs = || rows.iter().tuple_windows().step_by(FILTER_SAMPLE_STEP);
    let by_sub: u32 = pairs().map(|(_, row)| distance(&row[shape.pixel_bytes()..], row)).sum();
    let by_up: u32 = pairs().map(|(above, row)| distance(row, above)).sum();
    if by_sub < by_up { RowFilter::Sub } else { RowFilter::Up }
}

/// Replaces `scanlines` with the filtered `rows`. Without a row `above` it, the first one gets
/// `Sub`.
fn filter_rows<'a>(
    shape: &Shape,
    mut above: Option<&'a [u8]>,
    rows: &[&'a [u8]],
    filter: RowFilter,
    scanlines: &mut Vec<u8>,
) {
    let subtract = |out: &mut [u8], samples: &[u8], predictions: &[u8]| {
        vectorised(|| {
            for (out, sample, prediction) in izip!(out, samples, predictions) {
                *out = sample.wrapping_sub(*prediction);
            }
        });
    };
    let row_bytes = shape.row_bytes();
    let pixel_bytes = shape.pixel_bytes();
    scanlines.resize(rows.len() * (1 + row_bytes), 0);
    for (&row, scanline) in rows.iter().zip(scanlines.chunks_exact_mut(1 + row_bytes)) {
        match above.replace(row) {
            Some(above) if filter == RowFilter::Up => {
                scanline[0] = RowFilter::Up as u8;
                subtract(&mut scanline[1..], row, above);
            }
            Some(_) | None => {
                scanline[0] = RowFilter::Sub as u8;
                scanline[1..=pixel_bytes].copy_from_slice(&row[..pixel_bytes]);
                subtract(&mut scanline[1 + pixel_bytes..], &row[pixel_bytes..], row);
            }
        }
    }
}

/// Returns `bytes` as stored blocks (RFC 1951, section 3.2.4).
fn stored(bytes: &[u8]) -> Vec<u8> {
    let mut blocks = Vec::new();
    for block in bytes.chunks(u16::MAX.into()) {
        let [low, high] = (block.len() as u16).to_le_bytes();
        blocks.extend([0, low, high, !low, !high]);
        blocks.extend_from_slice(block);
    }
    blocks
}

/// A run of zero groups is one literal zero, and then this match at distance 1.
struct RunMatch {
    symbol: usize,
    /// The extra bits of the length, followed by the code of the distance, which is one zero bit.
    suffix: Bits,
}

impl RunMatch {
    /// Codes the length as in RFC 1951, section 3.2.5.
    fn new(groups: usize) -> Self {
        let excess = groups * GROUP_BYTES - 1 - 3;
        let extra_bits = excess.ilog2() - 2;
        Self {
            symbol: END_OF_BLOCK + 1 + 4 * extra_bits as usize + (excess >> extra_bits),
            suffix: Bits { value: excess as u64 % (1 << extra_bits), count: extra_bits + 1 },
        }
    }
}

#[inline(always)]
fn is_zero(group: &[u8; GROUP_BYTES]) -> bool {
    u128::from_ne_bytes(*group) == 0
}

/// Returns the length of the run with which `groups` begins.
fn run_groups(groups: &[[u8; GROUP_BYTES]]) -> usize {
    groups.iter().take(RUN_GROUPS_MAX).take_while(|group| is_zero(group)).count()
}

/// Estimates how often each symbol occurs in `scanlines`. No count is 0, because the sample may
/// have missed any symbol.
fn sample_counts(scanlines: &[u8]) -> [u32; SYMBOLS] {
    /// A sampled group of a run counts for its share of the run, so a literal counts for this much.
    const WEIGHT: u32 = RUN_GROUPS_MAX as u32;
    let step = if scanlines.len() < BLOCK_BYTES / 4 { 1 } else { SAMPLE_STEP };
    let (groups, _) = scanlines.as_chunks();
    let mut counts = [0; SYMBOLS];
    for (index, group) in groups.iter().enumerate().step_by(step) {
        if is_zero(group) {
            let length = run_groups(&groups[index..]);
            counts[0] += WEIGHT / length as u32;
            counts[RunMatch::new(length).symbol] += WEIGHT / length as u32;
        } else {
            group.iter().for_each(|&byte| counts[usize::from(byte)] += WEIGHT);
        }
    }
    let count_min = 1 + (counts.iter().sum::<u32>() >> CODE_BITS_MAX);
    counts.map(|count| count.max(count_min))
}

/// Up to 56 bits. The lowest one comes first in the stream.
#[derive(Clone, Copy, Default)]
struct Bits {
    value: u64,
    count: u32,
}

impl Bits {
    /// Returns a Huffman code word, whose highest bit comes first.
    fn code_word(word: u32, count: u32) -> Self {
        Self { value: (word.reverse_bits() >> (u32::BITS - count)).into(), count }
    }

    #[inline(always)]
    fn followed_by(self, next: Self) -> Self {
        Self {
            value: self.value | next.value.wrapping_shl(self.count),
            count: self.count.wrapping_add(next.count),
        }
    }
}

struct BitWriter<'a> {
    buffer: &'a mut [u8],
    full_bytes: usize,
    /// The bits of the byte after those. They are in the buffer too.
    pending: Bits,
}

impl BitWriter<'_> {
    /// Always stores 8 bytes, which is faster than asking how many are full.
    #[inline(always)]
    fn write(&mut self, bits: Bits) {
        let Bits { value, count } = self.pending.followed_by(bits);
        self.buffer[self.full_bytes..self.full_bytes + 8].copy_from_slice(&value.to_le_bytes());
        self.full_bytes += count as usize / 8;
        self.pending = Bits { value: value.wrapping_shr(count & !7), count: count % 8 };
    }
}

/// A code word for each symbol.
struct HuffmanCode([Bits; SYMBOLS]);

impl HuffmanCode {
    /// Returns the canonical code (RFC 1951, section 3.2.2) for `counts`, of which none is 0.
    fn new(counts: [u32; SYMBOLS]) -> Self {
        let mut by_count: [usize; SYMBOLS] = std::array::from_fn(|symbol| symbol);
        by_count.sort_by_key(|&symbol| counts[symbol]);
        let mut weights = by_count.map(|symbol| counts[symbol]);
        let mut depths = leaf_depths(&weights);
        while depths.iter().any(|&depth| depth > CODE_BITS_MAX) {
            // A flatter distribution has a lower tree.
            weights = weights.map(|weight| weight.max(2 * weights[0]));
            depths = leaf_depths(&weights);
        }
        let mut lengths = [0; SYMBOLS];
        izip!(by_count, depths).for_each(|(symbol, depth)| lengths[symbol] = depth);
        let mut words = [Bits::default(); SYMBOLS];
        // The next free word, if it had the greatest length.
        let mut next = 0;
        for symbol in (0..SYMBOLS).sorted_by_key(|&symbol| lengths[symbol]) {
            let spare_bits = CODE_BITS_MAX - lengths[symbol];
            words[symbol] = Bits::code_word(next >> spare_bits, lengths[symbol].into());
            next += 1 << spare_bits;
        }
        Self(words)
    }

    /// Writes a block with `scanlines` into `buffer`, and returns it. An empty stored block
    /// follows, which ends at a byte boundary.
    fn write_block<'a>(&self, scanlines: &[u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
        buffer.resize(scanlines.len() * usize::from(CODE_BITS_MAX) / 8 + BLOCK_OVERHEAD_BYTES, 0);
        let length = vectorised(
            #[inline(always)]
            || {
                let mut writer = BitWriter { buffer, full_bytes: 0, pending: Bits::default() };
                self.write_header(&mut writer);
                self.write_symbols(scanlines, &mut writer);
                writer.write(Bits { value: 0, count: 3 });
                writer.write(Bits { value: 0, count: (8 - writer.pending.count) % 8 });
                writer.write(Bits { value: 0xffff_0000, count: 32 });
                writer.full_bytes
            },
        );
        &buffer[..length]
    }

    /// Describes this code, with four bits for each length.
    #[inline(always)]
    fn write_header(&self, writer: &mut BitWriter) {
        /// Only the first is used, but some decoders reject an incomplete code.
        const DISTANCE_LENGTHS: [u32; 2] = [1, 1];
        /// The code for the lengths has 19 symbols. The first three, which repeat a length, are
        /// unused.
        const LENGTH_SYMBOLS: u64 = 19;
        const NOT_LAST_AND_DYNAMIC: u64 = 0b100;
        writer.write(Bits { value: NOT_LAST_AND_DYNAMIC, count: 3 });
        writer.write(Bits { value: (SYMBOLS - END_OF_BLOCK - 1) as u64, count: 5 });
        writer.write(Bits { value: DISTANCE_LENGTHS.len() as u64 - 1, count: 5 });
        writer.write(Bits { value: LENGTH_SYMBOLS - 4, count: 4 });
        for index in 0..LENGTH_SYMBOLS {
            writer.write(Bits { value: if index < 3 { 0 } else { 4 }, count: 3 });
        }
        for length in self.0.iter().map(|word| word.count).chain(DISTANCE_LENGTHS) {
            writer.write(Bits::code_word(length, 4));
        }
    }

    #[inline(always)]
    fn write_symbols(&self, scanlines: &[u8], writer: &mut BitWriter) {
        // Separate tables save one instruction for each byte.
        let values = self.0.map(|word| word.value);
        let counts = self.0.map(|word| word.count);
        let literal =
            |byte: u8| Bits { value: values[usize::from(byte)], count: counts[usize::from(byte)] };
        let (mut groups, last_bytes) = scanlines.as_chunks();
        while let Some((group, later)) = groups.split_first() {
            if is_zero(group) {
                let length = run_groups(groups);
                let RunMatch { symbol, suffix } = RunMatch::new(length);
                writer.write(literal(0).followed_by(self.0[symbol]).followed_by(suffix));
                groups = &groups[length..];
            } else {
                // Written out, because a loop of four rounds is not unrolled.
                writer.write(four_literals(&group[..4], literal));
                writer.write(four_literals(&group[4..8], literal));
                writer.write(four_literals(&group[8..12], literal));
                writer.write(four_literals(&group[12..], literal));
                groups = later;
            }
        }
        for &byte in last_bytes {
            writer.write(literal(byte));
        }
        writer.write(self.0[END_OF_BLOCK]);
    }
}

#[inline(always)]
fn four_literals(bytes: &[u8], literal: impl Fn(u8) -> Bits) -> Bits {
    let first = literal(bytes[0]).followed_by(literal(bytes[1]));
    first.followed_by(literal(bytes[2]).followed_by(literal(bytes[3])))
}

/// Returns the depth of each leaf in the Huffman tree for these ascending weights. The inner nodes
/// arise in ascending order too, so no heap is needed (van Leeuwen, 1976).
fn leaf_depths(leaves: &[u32; SYMBOLS]) -> [u8; SYMBOLS] {
    const NODES: usize = 2 * SYMBOLS - 1;
    let mut weights = [u32::MAX; NODES];
    weights[..SYMBOLS].copy_from_slice(leaves);
    let mut parents = [0; NODES];
    let mut next_leaf = 0;
    let mut next_inner = SYMBOLS;
    for parent in SYMBOLS..NODES {
        let mut total = 0;
        for _ in 0..2 {
            let is_leaf = next_leaf < SYMBOLS && weights[next_leaf] <= weights[next_inner];
            let child = if is_leaf { &mut next_leaf } else { &mut next_inner };
            parents[*child] = parent;
            total += weights[*child];
            *child += 1;
        }
        weights[parent] = total;
    }
    let mut depths = [0; NODES];
    for node in (0..NODES - 1).rev() {
        depths[node] = depths[parents[node]] + 1;
    }
    std::array::from_fn(|leaf| depths[leaf])
}
