//! Huffman-encodes the DCT coefficients of one restart interval (ITU-T T.81, F.1.2 and G.1.2).

use std::convert::Infallible;
use std::ops::Range;

use super::decode::word_at;
use super::frame::{
    FrameHeader, RestartInterval, Scan, ScanKind, ZIGZAG, magnitude_mask, pop_lowest_bit,
};
use super::huffman::{CodeTable, SymbolCounts};
use crate::simd::vectorised;

/// The longest end-of-band run (see [`EobRun`]) that the format allows.
const EOB_RUN_MAX: u32 = 0x7FFF;
/// libjpeg flushes an end-of-band run once it has buffered more correction bits than this.
const CORRECTION_BITS_MAX: u32 = 937;

/// A consumer that counts or writes the symbols of a scan.
pub(super) trait SymbolSink {
    /// Emits a Huffman symbol, followed by `size` additional bits.
    fn symbol(&mut self, symbol: u8, bits: u32, size: u32);
    /// Emits up to 63 raw bits.
    fn bits(&mut self, bits: u64, count: u32);
    /// Declares that the symbols since the previous call encode the luma `blocks`. These blocks are
    /// reported if one of the symbols has no Huffman code.
    fn end_block(&mut self, blocks: Range<usize>);
    /// Selects the Huffman table for the next symbols.
    fn use_table(&mut self, table: usize);
    /// Returns the longest end-of-band run that one symbol can encode.
    fn eob_run_max(&self) -> u32;
}

/// Counts the symbols for each Huffman table.
pub(super) struct SymbolCounter {
    pub counts: Vec<SymbolCounts>,
    pub table: usize,
}

impl SymbolCounter {
    pub fn new(tables: usize) -> Self {
        Self { counts: vec![[0; 256]; tables], table: 0 }
    }
}

impl SymbolSink for SymbolCounter {
    #[inline(always)]
    fn symbol(&mut self, symbol: u8, _bits: u32, _size: u32) {
        self.counts[self.table][usize::from(symbol)] += 1;
    }
    fn bits(&mut self, _bits: u64, _count: u32) {}
    fn end_block(&mut self, _blocks: Range<usize>) {}
    #[inline(always)]
    fn use_table(&mut self, table: usize) {
        self.table = table;
    }
    fn eob_run_max(&self) -> u32 {
        EOB_RUN_MAX
    }
}

/// The output of the entropy encoder.
#[derive(Default)]
pub(super) struct ScanWriter {
    pub bytes: Vec<u8>,
    /// For each missing Huffman code, the luma blocks that may have needed it.
    pub uncodable: Vec<Range<usize>>,
}

/// Up to 63 unwritten bits, held in the low `count` bits of `bits`.
#[derive(Clone, Copy, Default)]
struct BitBuffer {
    bits: u64,
    count: u32,
}

/// Writes Huffman-coded symbols to a [`ScanWriter`].
struct EntropyEncoder<'a> {
    writer: &'a mut ScanWriter,
    /// All Huffman tables of the file. `codes` is the selected one.
    tables: &'a [CodeTable],
    codes: &'a CodeTable,
    // Stored outside `writer`, so that the compiler can hold it in registers.
    buffer: BitBuffer,
    missing_code: bool,
}

impl<'a> EntropyEncoder<'a> {
    fn new(tables: &'a [CodeTable], writer: &'a mut ScanWriter) -> Self {
        let buffer = BitBuffer::default();
        Self { writer, tables, codes: &tables[0], buffer, missing_code: false }
    }

    /// Copies the bits in `range` from `data`.
    fn copy(&mut self, data: &[u8], range: Range<usize>) {
        // A 64-bit load yields at least 57 bits at any bit offset.
        const STEP: usize = 57;
        for at in range.clone().step_by(STEP) {
            let word = word_at(data, at / 8) << (at % 8);
            let count = STEP.min(range.end - at) as u32;
            self.bits(word >> (64 - count), count);
        }
    }

    /// Flushes the buffer, and pads the last byte like the original file.
    fn finish(self, scan: &Scan) {
        let padding = self.buffer.count.wrapping_neg() % 8;
        let fill = if scan.zero_padding { 0 } else { (1 << padding) - 1 };
        let last = u128::from(self.buffer.bits) << padding | fill;
        for i in (0..self.buffer.count.div_ceil(8)).rev() {
            put_byte(&mut self.writer.bytes, (last >> (8 * i)) as u8);
        }
    }
}

impl SymbolSink for EntropyEncoder<'_> {
    #[inline(always)]
    fn symbol(&mut self, symbol: u8, bits: u32, size: u32) {
        let (code, length) = self.codes.get(symbol);
        self.missing_code |= length == 0;
        self.bits(u64::from(code << size | bits), length + size);
    }

    #[inline(always)]
    fn bits(&mut self, bits: u64, count: u32) {
        let BitBuffer { bits: first, count: used } = self.buffer;
        let free = 64 - used;
        if count < free {
            self.buffer = BitBuffer { bits: first << count | bits, count: used + count };
        } else {
            let left = count - free;
            put_bytes(&mut self.writer.bytes, first << free | bits >> left);
            self.buffer = BitBuffer { bits, count: left };
        }
    }

    #[inline(always)]
    fn end_block(&mut self, blocks: Range<usize>) {
        if self.missing_code {
            self.missing_code = false;
            self.writer.uncodable.push(blocks);
        }
    }

    #[inline(always)]
    fn use_table(&mut self, table: usize) {
        self.codes = &self.tables[table];
    }

    fn eob_run_max(&self) -> u32 {
        self.codes.eob_run_max()
    }
}

/// Appends 8 bytes, stuffing a zero byte after each 0xFF.
#[inline(always)]
fn put_bytes(out: &mut Vec<u8>, bytes: u64) {
    if has_ff(bytes) {
        bytes.to_be_bytes().into_iter().for_each(|byte| put_byte(out, byte));
    } else {
        out.extend_from_slice(&bytes.to_be_bytes());
    }
}

/// Returns true if one of the 8 bytes is 0xFF.
#[inline(always)]
fn has_ff(bytes: u64) -> bool {
    const ONES: u64 = 0x0101_0101_0101_0101;
    (!bytes).wrapping_sub(ONES) & bytes & (ONES << 7) != 0
}

fn put_byte(out: &mut Vec<u8>, byte: u8) {
    out.push(byte);
    if byte == 0xFF {
        out.push(0);
    }
}

/// The coefficient blocks of an image, indexed as in [`FrameHeader::for_each_block`].
pub(super) struct Blocks<'a> {
    pub luma: &'a [[i16; 64]],
    pub luma_padding: &'a [[i16; 64]],
    /// The coefficients of each component. Entry 0 (luma) is unused.
    pub others: &'a [Vec<i16>],
}

impl<'a> Blocks<'a> {
    #[inline(always)]
    fn component(&self, component: usize) -> &'a [[i16; 64]] {
        if component > 0 { self.others[component].as_chunks().0 } else { self.luma }
    }

    #[inline(always)]
    fn get(&self, component: usize, pos: usize) -> &'a [i16; 64] {
        let blocks = self.component(component);
        blocks.get(pos).unwrap_or_else(|| &self.luma_padding[pos - blocks.len()])
    }
}

/// Encodes `mcus` as one restart interval. `tables` holds all Huffman tables of the file.
pub(super) fn write_interval(
    frame: &FrameHeader,
    scan: &Scan,
    mcus: Range<usize>,
    blocks: &Blocks,
    tables: &[CodeTable],
    writer: &mut ScanWriter,
) {
    vectorised(
        #[inline(always)]
        || {
            let mut encoder = EntropyEncoder::new(tables, writer);
            encode_interval(frame, scan, mcus, blocks, &mut encoder);
            encoder.finish(scan);
        },
    );
}

/// A luma block whose AC coefficients changed.
pub(super) struct ChangedBlock {
    pub pos: usize,
    pub block: [i16; 64],
    /// The bit range of the original AC codes; see `ParsedFile::luma_codes`.
    pub codes: Range<usize>,
}

/// Re-encodes only the `changed` luma blocks of a sequential interval. Copies all other codes from
/// `old`, the unstuffed original interval.
pub(super) fn patch_interval(
    scan: &Scan,
    interval: &RestartInterval,
    old: &[u8],
    changed: &[ChangedBlock],
    tables: &[CodeTable],
    writer: &mut ScanWriter,
) {
    let mut encoder = EntropyEncoder::new(tables, writer);
    if let Some(luma) = scan.luma() {
        encoder.use_table(luma.ac_table);
    }
    let base = interval.bytes.start * 8;
    let mut copied = 0;
    for ChangedBlock { pos, block, codes } in changed {
        encoder.copy(old, copied..codes.start - base);
        encode_ac(block, &mut encoder);
        encoder.end_block(*pos..pos + 1);
        copied = codes.end - base;
    }
    encoder.copy(old, copied..interval.bits);
    encoder.finish(scan);
}

/// Emits the symbols of `mcus` to `sink`.
#[inline(always)]
pub(super) fn encode_interval(
    frame: &FrameHeader,
    scan: &Scan,
    mcus: Range<usize>,
    blocks: &Blocks,
    sink: &mut impl SymbolSink,
) {
    if scan.band.start > 0 {
        let component = &scan.components[0];
        sink.use_table(component.ac_table);
        return encode_band(scan, mcus, blocks.component(component.index), sink);
    }
    let mut last_dc = [0_i16; 4];
    let Ok(()) = frame.for_each_block(
        scan,
        mcus,
        #[inline(always)]
        |i, pos| {
            let component = &scan.components[i];
            let block = blocks.get(component.index, pos);
            let dc = block[0] >> scan.low_bit;
            if scan.kind == ScanKind::DcRefine {
                sink.bits(dc as u64 & 1, 1);
                return Ok::<(), Infallible>(());
            }
            sink.use_table(component.dc_table);
            let (bits, size) = coefficient_bits(dc.wrapping_sub(last_dc[i]), 0);
            sink.symbol(size as u8, bits, size);
            last_dc[i] = dc;
            if scan.kind == ScanKind::Sequential {
                sink.use_table(component.ac_table);
                encode_ac(block, sink);
            }
            let is_luma = component.index == 0 && pos < blocks.luma.len();
            sink.end_block(if is_luma { pos..pos + 1 } else { 0..0 });
            Ok(())
        },
    );
}

/// Returns the additional bits and the size category of `value`, after dropping `low_bit` bits.
#[inline(always)]
fn coefficient_bits(value: i16, low_bit: u32) -> (u32, u32) {
    let magnitude = u32::from(value.unsigned_abs()) >> low_bit;
    let size = (magnitude * 2 + 1).ilog2();
    // Branchless, because signs are unpredictable.
    let bits = magnitude ^ (i32::from(value) >> 31) as u32;
    (bits & ((1 << size) - 1), size)
}

/// Encodes the AC coefficients of a block in a sequential scan.
#[inline(always)]
pub(super) fn encode_ac(block: &[i16; 64], sink: &mut impl SymbolSink) {
    let mut coefficients = magnitude_mask(block, 1) & !1;
    let mut next = 1;
    while let Some(k) = pop_lowest_bit(&mut coefficients) {
        let mut zeros = k - next;
        while zeros > 15 {
            sink.symbol(0xF0, 0, 0);
            zeros -= 16;
        }
        let (bits, size) = coefficient_bits(block[ZIGZAG[k]], 0);
        sink.symbol((zeros << 4) as u8 | size as u8, bits, size);
        next = k + 1;
    }
    if next < 64 {
        sink.symbol(0, 0, 0);
    }
}

/// An end-of-band run (EOBRUN): consecutive blocks whose remaining coefficients are all zero, or
/// were made non-zero by an earlier scan.
#[derive(Default)]
struct EobRun {
    blocks: u32,
    /// The buffered correction bits of each block.
    corrections: Vec<BitBuffer>,
    correction_bits: u32,
}

impl EobRun {
    fn add(&mut self, corrections: BitBuffer) {
        self.blocks += 1;
        if corrections.count > 0 {
            self.corrections.push(corrections);
            self.correction_bits += corrections.count;
        }
    }

    #[inline(always)]
    fn write(&mut self, sink: &mut impl SymbolSink) {
        if self.blocks > 0 {
            let size = self.blocks.ilog2();
            sink.symbol((size << 4) as u8, self.blocks - (1 << size), size);
            self.corrections.drain(..).for_each(|BitBuffer { bits, count }| sink.bits(bits, count));
            self.blocks = 0;
            self.correction_bits = 0;
        }
    }
}

/// Encodes one component's blocks in a progressive AC scan.
fn encode_band(scan: &Scan, mcus: Range<usize>, blocks: &[[i16; 64]], sink: &mut impl SymbolSink) {
    let eob_run_max = sink.eob_run_max();
    let mut run = EobRun::default();
    let mut run_start = mcus.start;
    for pos in mcus.clone() {
        if scan.kind == ScanKind::AcFirst {
            encode_ac_first(scan, &blocks[pos], &mut run, sink);
        } else {
            encode_ac_refine(scan, &blocks[pos], &mut run, sink);
        }
        if run.blocks == eob_run_max || run.correction_bits > CORRECTION_BITS_MAX {
            run.write(sink);
        }
        // Include the block before the end-of-band run: changing that block can shorten the run,
        // which may then need a different symbol.
        sink.end_block(run_start.saturating_sub(1)..pos + 1);
        if run.blocks <= 1 {
            run_start = pos;
        }
    }
    run.write(sink);
    sink.end_block(run_start.saturating_sub(1)..mcus.end);
}

fn encode_ac_first(scan: &Scan, block: &[i16; 64], run: &mut EobRun, sink: &mut impl SymbolSink) {
    let mut coefficients = magnitude_mask(block, 1 << scan.low_bit) & scan.band_mask();
    let mut next = scan.band.start;
    while let Some(k) = pop_lowest_bit(&mut coefficients) {
        run.write(sink);
        let mut zeros = k - next;
        while zeros > 15 {
            sink.symbol(0xF0, 0, 0);
            zeros -= 16;
        }
        let (bits, size) = coefficient_bits(block[ZIGZAG[k]], scan.low_bit);
        sink.symbol((zeros << 4) as u8 | size as u8, bits, size);
        next = k + 1;
    }
    if next < scan.band.end {
        run.add(BitBuffer::default());
    }
}

fn encode_ac_refine(scan: &Scan, block: &[i16; 64], run: &mut EobRun, sink: &mut impl SymbolSink) {
    let mut coefficients = magnitude_mask(block, 1 << scan.low_bit) & scan.band_mask();
    let nonzero = magnitude_mask(block, 2 << scan.low_bit);
    let new_end = 64 - (coefficients & !nonzero).leading_zeros() as usize;
    let mut next = scan.band.start;
    let mut zeros = 0;
    // Correction bits are buffered until after the next symbol.
    let mut corrections = BitBuffer::default();
    while let Some(k) = pop_lowest_bit(&mut coefficients) {
        zeros += k - next;
        next = k + 1;
        while zeros > 15 && k < new_end {
            run.write(sink);
            sink.symbol(0xF0, 0, 0);
            sink.bits(corrections.bits, corrections.count);
            corrections = BitBuffer::default();
            zeros -= 16;
        }
        let value = block[ZIGZAG[k]];
        if nonzero >> k & 1 == 1 {
            let bit = value.unsigned_abs() >> scan.low_bit & 1;
            corrections.bits = corrections.bits << 1 | u64::from(bit);
            corrections.count += 1;
        } else {
            run.write(sink);
            sink.symbol((zeros << 4) as u8 | 1, u32::from(value > 0), 1);
            sink.bits(corrections.bits, corrections.count);
            corrections = BitBuffer::default();
            zeros = 0;
        }
    }
    if zeros + scan.band.end - next > 0 || corrections.count > 0 {
        run.add(corrections);
    }
}
