//! Writes the coefficients of one restart interval.

use std::convert::Infallible;
use std::ops::Range;

use super::decode::word_at;
use super::file::has_ff;
use super::frame::{Frame, Interval, Scan, ScanKind, ZIGZAG, find_large, take_lowest};
use super::huffman::{Codes, Counts};

/// The longest end-of-band run (see [`EndRun`]) that the format allows.
const END_RUN_MAX: u32 = 0x7FFF;
/// libjpeg ends a run early if more than this many bits wait behind it.
const WAITING_BITS_MAX: u32 = 937;

/// Receives the symbols of a scan: to count or to write them.
pub(super) trait Sink {
    /// Takes a symbol, and the `size` bits that follow its code.
    fn symbol(&mut self, symbol: u8, bits: u32, size: u32);
    /// Takes up to 63 bits.
    fn bits(&mut self, bits: u64, count: u32);
    /// Takes the luma blocks that the symbols since the last call depend on.
    fn end_block(&mut self, blocks: Range<usize>);
    /// Selects the Huffman table for the next symbols.
    fn use_table(&mut self, table: usize);
    /// Returns the longest end-of-band run that one symbol can stand for.
    fn end_run_max(&self) -> u32;
}

/// Counts the symbols for each Huffman table.
pub(super) struct Counter {
    pub counts: Vec<Counts>,
    pub table: usize,
}

impl Counter {
    pub fn new(tables: usize) -> Self {
        Self { counts: vec![[0; 256]; tables], table: 0 }
    }
}

impl Sink for Counter {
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
    fn end_run_max(&self) -> u32 {
        END_RUN_MAX
    }
}

/// Writes the scans of a file.
#[derive(Default)]
pub(super) struct ScanWriter {
    pub bytes: Vec<u8>,
    /// For each time that the Huffman table lacked a code: the luma blocks whose changes can be the
    /// cause.
    pub uncodable: Vec<Range<usize>>,
}

/// Up to 63 bits that still have to be written: the lowest `count` of `bits`.
#[derive(Clone, Copy, Default)]
struct Waiting {
    bits: u64,
    count: u32,
}

/// Writes symbols.
struct Coder<'a> {
    writer: &'a mut ScanWriter,
    /// The codes of all Huffman tables, and of the current one.
    tables: &'a [Codes],
    codes: &'a Codes,
    // A copy outside of the writer lets the compiler keep these in registers.
    waiting: Waiting,
    missing_code: bool,
}

impl<'a> Coder<'a> {
    fn new(tables: &'a [Codes], writer: &'a mut ScanWriter) -> Self {
        let waiting = Waiting::default();
        Self { writer, tables, codes: &tables[0], waiting, missing_code: false }
    }

    /// Copies the bits in `range` from `data`.
    fn copy(&mut self, data: &[u8], range: Range<usize>) {
        // A word holds that many bits, wherever in its first byte they begin.
        const STEP: usize = 57;
        for at in range.clone().step_by(STEP) {
            let word = word_at(data, at / 8) << (at % 8);
            let count = STEP.min(range.end - at) as u32;
            self.bits(word >> (64 - count), count);
        }
    }

    /// Writes the waiting bits, and fills the last byte as the old file did.
    fn finish(self, scan: &Scan) {
        let padding = self.waiting.count.wrapping_neg() % 8;
        let fill = if scan.zero_padding { 0 } else { (1 << padding) - 1 };
        let last = u128::from(self.waiting.bits) << padding | fill;
        for i in (0..self.waiting.count.div_ceil(8)).rev() {
            put_byte(&mut self.writer.bytes, (last >> (8 * i)) as u8);
        }
    }
}

impl Sink for Coder<'_> {
    #[inline(always)]
    fn symbol(&mut self, symbol: u8, bits: u32, size: u32) {
        let (code, length) = self.codes.get(symbol);
        self.missing_code |= length == 0;
        self.bits(u64::from(code << size | bits), length + size);
    }

    #[inline(always)]
    fn bits(&mut self, bits: u64, count: u32) {
        let Waiting { bits: first, count: waiting } = self.waiting;
        let free = 64 - waiting;
        if count < free {
            self.waiting = Waiting { bits: first << count | bits, count: waiting + count };
        } else {
            let left = count - free;
            put_bytes(&mut self.writer.bytes, first << free | bits >> left);
            self.waiting = Waiting { bits, count: left };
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

    fn end_run_max(&self) -> u32 {
        self.codes.longest_end_run()
    }
}

/// Appends 8 bytes, and a zero after each 0xFF.
#[inline(always)]
fn put_bytes(to: &mut Vec<u8>, bytes: u64) {
    if has_ff(bytes) {
        bytes.to_be_bytes().into_iter().for_each(|byte| put_byte(to, byte));
    } else {
        to.extend_from_slice(&bytes.to_be_bytes());
    }
}

fn put_byte(to: &mut Vec<u8>, byte: u8) {
    to.push(byte);
    if byte == 0xFF {
        to.push(0);
    }
}

/// The blocks of a picture, at their places (see `Frame::for_each_block`).
pub(super) struct Blocks<'a> {
    pub luma: &'a [[i16; 64]],
    pub luma_padding: &'a [[i16; 64]],
    /// The blocks of each component. Those of luma are ignored.
    pub others: &'a [Vec<i16>],
}

impl<'a> Blocks<'a> {
    #[inline(always)]
    fn of(&self, component: usize) -> &'a [[i16; 64]] {
        if component > 0 { self.others[component].as_chunks().0 } else { self.luma }
    }

    #[inline(always)]
    fn get(&self, component: usize, place: usize) -> &'a [i16; 64] {
        let blocks = self.of(component);
        blocks.get(place).unwrap_or_else(|| &self.luma_padding[place - blocks.len()])
    }
}

/// Writes the blocks of `units` (see `Frame::for_each_block`). `tables` holds the codes of all
/// Huffman tables.
pub(super) fn write_interval(
    frame: &Frame,
    scan: &Scan,
    units: Range<usize>,
    blocks: &Blocks,
    tables: &[Codes],
    writer: &mut ScanWriter,
) {
    let mut coder = Coder::new(tables, writer);
    encode_interval(frame, scan, units, blocks, &mut coder);
    coder.finish(scan);
}

/// A luma block whose AC coefficients changed.
pub(super) struct Changed {
    pub place: usize,
    pub block: [i16; 64],
    /// Where the old AC codes are; see `File::luma_codes`.
    pub codes: Range<usize>,
}

/// Writes an interval of a sequential scan in which only some luma blocks `changed`. Copies all
/// other codes from `old`, which is the old interval without stuffing.
pub(super) fn patch_interval(
    scan: &Scan,
    interval: &Interval,
    old: &[u8],
    changed: &[Changed],
    tables: &[Codes],
    writer: &mut ScanWriter,
) {
    let mut coder = Coder::new(tables, writer);
    if let Some(luma) = scan.luma() {
        coder.use_table(luma.ac_table);
    }
    let (before, mut copied) = (interval.bytes.start * 8, 0);
    for Changed { place, block, codes } in changed {
        coder.copy(old, copied..codes.start - before);
        encode_ac(block, &mut coder);
        coder.end_block(*place..place + 1);
        copied = codes.end - before;
    }
    coder.copy(old, copied..interval.bits);
    coder.finish(scan);
}

/// Passes the symbols of the blocks of `units` to `sink`.
#[inline(always)]
pub(super) fn encode_interval(
    frame: &Frame,
    scan: &Scan,
    units: Range<usize>,
    blocks: &Blocks,
    sink: &mut impl Sink,
) {
    if scan.band.start > 0 {
        let used = &scan.components[0];
        sink.use_table(used.ac_table);
        return encode_band(scan, units, blocks.of(used.index), sink);
    }
    let mut last_dc = [0_i16; 4];
    let Ok(()) = frame.for_each_block(scan, units, |i, place| {
        let used = &scan.components[i];
        let block = blocks.get(used.index, place);
        let dc = block[0] >> scan.low_bit;
        if scan.kind == ScanKind::DcRefine {
            sink.bits(dc as u64 & 1, 1);
            return Ok::<(), Infallible>(());
        }
        sink.use_table(used.dc_table);
        let (bits, size) = coefficient_bits(dc.wrapping_sub(last_dc[i]), 0);
        sink.symbol(size as u8, bits, size);
        last_dc[i] = dc;
        if scan.kind == ScanKind::Sequential {
            sink.use_table(used.ac_table);
            encode_ac(block, sink);
        }
        let is_luma = used.index == 0 && place < blocks.luma.len();
        sink.end_block(if is_luma { place..place + 1 } else { 0..0 });
        Ok(())
    });
}

/// Returns the bits of a coefficient without its `low_bit` lowest ones, and their number.
#[inline(always)]
fn coefficient_bits(value: i16, low_bit: u32) -> (u32, u32) {
    let magnitude = u32::from(value.unsigned_abs()) >> low_bit;
    let size = (magnitude * 2 + 1).ilog2();
    // Without a branch, because the processor cannot predict signs.
    let bits = magnitude ^ (i32::from(value) >> 31) as u32;
    (bits & ((1 << size) - 1), size)
}

/// Codes the AC coefficients of a block in a sequential file.
#[inline(always)]
pub(super) fn encode_ac(block: &[i16; 64], sink: &mut impl Sink) {
    let mut coefficients = find_large(block, 1) & !1;
    let mut next = 1;
    while let Some(k) = take_lowest(&mut coefficients) {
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

/// An end-of-band run: neighbouring blocks that have no new coefficients from here on. Only further
/// bits of known coefficients follow.
#[derive(Default)]
struct EndRun {
    blocks: u32,
    /// The bits of the known coefficients of each block, and their number.
    bits: Vec<(u64, u32)>,
    bits_waiting: u32,
}

impl EndRun {
    fn add(&mut self, bits: u64, count: u32) {
        self.blocks += 1;
        if count > 0 {
            self.bits.push((bits, count));
            self.bits_waiting += count;
        }
    }

    #[inline(always)]
    fn write(&mut self, sink: &mut impl Sink) {
        if self.blocks > 0 {
            let size = self.blocks.ilog2();
            sink.symbol((size << 4) as u8, self.blocks - (1 << size), size);
            self.bits.drain(..).for_each(|(bits, count)| sink.bits(bits, count));
            (self.blocks, self.bits_waiting) = (0, 0);
        }
    }
}

/// Codes the blocks of a component in an AC scan of a progressive file.
fn encode_band(scan: &Scan, units: Range<usize>, blocks: &[[i16; 64]], sink: &mut impl Sink) {
    let end_run_max = sink.end_run_max();
    let mut run = EndRun::default();
    let mut run_start = units.start;
    for place in units.clone() {
        if scan.kind == ScanKind::AcFirst {
            encode_ac_first(scan, &blocks[place], &mut run, sink);
        } else {
            encode_ac_refine(scan, &blocks[place], &mut run, sink);
        }
        if run.blocks == end_run_max || run.bits_waiting > WAITING_BITS_MAX {
            run.write(sink);
        }
        // A change in the block before a run can make the run shorter.
        sink.end_block(run_start.saturating_sub(1)..place + 1);
        if run.blocks <= 1 {
            run_start = place;
        }
    }
    run.write(sink);
    sink.end_block(run_start.saturating_sub(1)..units.end);
}

fn encode_ac_first(scan: &Scan, block: &[i16; 64], run: &mut EndRun, sink: &mut impl Sink) {
    let mut coefficients = find_large(block, 1 << scan.low_bit) & scan.band_bits();
    let mut next = scan.band.start;
    while let Some(k) = take_lowest(&mut coefficients) {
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
        run.add(0, 0);
    }
}

fn encode_ac_refine(scan: &Scan, block: &[i16; 64], run: &mut EndRun, sink: &mut impl Sink) {
    let mut coefficients = find_large(block, 1 << scan.low_bit) & scan.band_bits();
    let known = find_large(block, 2 << scan.low_bit);
    let new_end = 64 - (coefficients & !known).leading_zeros() as usize;
    let mut next = scan.band.start;
    let mut zeros = 0;
    // Bits of known coefficients, which are written after the next symbol.
    let (mut bits, mut count) = (0, 0);
    while let Some(k) = take_lowest(&mut coefficients) {
        zeros += k - next;
        next = k + 1;
        while zeros > 15 && k < new_end {
            run.write(sink);
            sink.symbol(0xF0, 0, 0);
            sink.bits(bits, count);
            (bits, count) = (0, 0);
            zeros -= 16;
        }
        let value = block[ZIGZAG[k]];
        if known >> k & 1 == 1 {
            bits = bits << 1 | u64::from(value.unsigned_abs() >> scan.low_bit & 1);
            count += 1;
        } else {
            run.write(sink);
            sink.symbol((zeros << 4) as u8 | 1, u32::from(value > 0), 1);
            sink.bits(bits, count);
            (bits, count) = (0, 0);
            zeros = 0;
        }
    }
    if zeros + scan.band.end - next > 0 || count > 0 {
        run.add(bits, count);
    }
}
