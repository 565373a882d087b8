//! Huffman-decodes the DCT coefficients of one restart interval (ITU-T T.81, F.2.2 and G.2).

use std::ops::Range;

use super::JpegError;
use super::frame::{FrameHeader, Scan, ScanKind, ZIGZAG, magnitude_mask};
use super::huffman::{LookupEntry, LookupTable, SymbolCounts, extend_sign};

const CORRUPT: JpegError = JpegError::Corrupt("the coded coefficients are invalid");

/// A Huffman table, and how often the file used each symbol.
pub(super) struct DecodingTable {
    pub lookup: LookupTable,
    pub counts: SymbolCounts,
}

/// The end of a restart interval's data.
pub(super) struct IntervalEnd {
    pub bits_used: usize,
    /// True if the last byte is padded with zeros instead of ones.
    pub zero_padding: bool,
}

/// Reads bits from entropy-coded data whose byte stuffing has been removed. The type is `Copy`, so
/// that hot loops can keep it in registers.
#[derive(Clone, Copy)]
pub(super) struct BitReader<'a> {
    data: &'a [u8],
    position: usize,
    /// The buffered bits, most significant first. Only the top `available` bits are valid.
    bits: u64,
    available: u32,
}

impl<'a> BitReader<'a> {
    pub fn new(data: &'a [u8]) -> BitReader<'a> {
        BitReader { data, position: 0, bits: 0, available: 0 }
    }

    /// Buffers at least 56 bits. Reads zeros past the end of the data.
    #[inline(always)]
    fn refill(&mut self) {
        let next = word_at(self.data, self.position);
        self.bits |= next >> self.available;
        self.position += ((63 - self.available) / 8) as usize;
        self.available |= 56;
    }

    #[inline(always)]
    fn skip(&mut self, count: u32) {
        self.bits <<= count;
        self.available -= count;
    }

    /// Consumes up to 16 bits. The caller must refill first.
    #[inline(always)]
    fn take(&mut self, count: u32) -> u32 {
        let bits = (self.bits >> 32 >> (32 - count)) as u32;
        self.skip(count);
        bits
    }

    /// Decodes one Huffman symbol and its additional bits, if any.
    #[inline(always)]
    fn take_symbol(&mut self, table: &mut DecodingTable) -> Result<LookupEntry, JpegError> {
        self.refill();
        let mut entry = table.lookup.find(self.bits);
        if entry.length == 0 {
            return Err(CORRUPT);
        }
        table.counts[usize::from(entry.symbol)] += 1;
        self.skip(entry.length.into());
        let size = u32::from(entry.symbol & 15);
        if entry.value == 0 && size > 0 {
            entry.value = extend_sign(self.take(size), size);
        }
        Ok(entry)
    }

    #[inline(always)]
    fn bits_used(&self) -> usize {
        self.position * 8 - self.available as usize
    }

    fn check_end(&self) -> Result<(), JpegError> {
        if self.bits_used() > self.data.len() * 8 { Err(CORRUPT) } else { Ok(()) }
    }

    /// Returns where and how the data ends.
    pub fn finish(self) -> Result<IntervalEnd, JpegError> {
        self.check_end()?;
        let bits_used = self.bits_used();
        let bytes_used = bits_used.div_ceil(8);
        let padding = (bytes_used * 8 - bits_used) as u32;
        let zero_padding = padding > 0 && self.data[bytes_used - 1].trailing_ones() < padding;
        Ok(IntervalEnd { bits_used, zero_padding })
    }
}

/// Returns the big-endian word at byte `position`, zero-padded past the end of the data.
#[inline(always)]
pub(super) fn word_at(data: &[u8], position: usize) -> u64 {
    match data.get(position..).and_then(<[u8]>::first_chunk) {
        Some(next) => u64::from_be_bytes(*next),
        None => last_bytes(data, position),
    }
}

#[cold]
fn last_bytes(data: &[u8], position: usize) -> u64 {
    let mut bytes = [0; 8];
    for (to, from) in bytes.iter_mut().zip(data.iter().skip(position)) {
        *to = *from;
    }
    u64::from_be_bytes(bytes)
}

/// Decodes `mcus` into `coefficients`, which has one vector per component. Discards the blocks
/// of a component whose vector is empty; that works for all but progressive AC scans.
///
/// In a sequential scan, calls `luma_codes` with each luma block's index and the bit range of its
/// AC codes within the interval.
pub(super) fn decode_interval(
    frame: &FrameHeader,
    scan: &Scan,
    mcus: Range<usize>,
    bits: &mut BitReader,
    tables: &mut [DecodingTable],
    coefficients: &mut [Vec<i16>],
    mut luma_codes: impl FnMut(usize, Range<usize>),
) -> Result<(), JpegError> {
    let mut dc = [0_i16; 4];
    let mut eob_run = 0;
    let mut discarded = [0; 64];
    frame.for_each_block(scan, mcus, |i, pos| {
        let component = &scan.components[i];
        let blocks = coefficients[component.index].as_chunks_mut::<64>().0;
        let block = blocks.get_mut(pos).unwrap_or(&mut discarded);
        match scan.kind {
            ScanKind::Sequential => {
                let difference = bits.take_symbol(&mut tables[component.dc_table])?.value;
                dc[i] = dc[i].checked_add(difference).ok_or(CORRUPT)?;
                block[0] = dc[i];
                let start = bits.bits_used();
                decode_ac(bits, &mut tables[component.ac_table], block)?;
                if component.index == 0 {
                    luma_codes(pos, start..bits.bits_used());
                }
            }
            ScanKind::DcFirst => {
                let difference = bits.take_symbol(&mut tables[component.dc_table])?.value;
                dc[i] = dc[i].checked_add(difference).ok_or(CORRUPT)?;
                block[0] = undo_point_transform(dc[i], scan.low_bit)?;
            }
            ScanKind::DcRefine => {
                bits.refill();
                block[0] |= (bits.take(1) as i16) << scan.low_bit;
            }
            ScanKind::AcFirst => {
                let table = &mut tables[component.ac_table];
                decode_ac_first(bits, table, scan, &mut eob_run, block)?;
            }
            ScanKind::AcRefine => {
                let table = &mut tables[component.ac_table];
                decode_ac_refine(bits, table, scan, &mut eob_run, block)?;
            }
        }
        bits.check_end()
    })
}

fn undo_point_transform(value: i16, low_bit: u32) -> Result<i16, JpegError> {
    let value = i32::from(value) << low_bit;
    if value.abs() <= i16::MAX.into() { Ok(value as i16) } else { Err(CORRUPT) }
}

#[inline(always)]
fn decode_ac(
    bits: &mut BitReader,
    table: &mut DecodingTable,
    block: &mut [i16; 64],
) -> Result<(), JpegError> {
    let mut reader = *bits;
    let mut k = 1;
    while k < 64 {
        let entry = reader.take_symbol(table)?;
        if entry.value != 0 {
            k += usize::from(entry.symbol >> 4);
            block[*ZIGZAG.get(k).ok_or(CORRUPT)?] = entry.value;
            k += 1;
        } else if entry.symbol == 0xF0 {
            k += 16;
        } else {
            break;
        }
    }
    *bits = reader;
    Ok(())
}

/// Decodes an EOBn symbol. Returns the length of the end-of-band run, including this block.
fn take_eob_run(bits: &mut BitReader, symbol: u8) -> u32 {
    let size = u32::from(symbol >> 4);
    (1 << size) + bits.take(size)
}

fn decode_ac_first(
    bits: &mut BitReader,
    table: &mut DecodingTable,
    scan: &Scan,
    eob_run: &mut u32,
    block: &mut [i16; 64],
) -> Result<(), JpegError> {
    let mut k = scan.band.start;
    while *eob_run == 0 && k < scan.band.end {
        let entry = bits.take_symbol(table)?;
        if entry.value != 0 {
            k += usize::from(entry.symbol >> 4);
            if k >= scan.band.end {
                return Err(CORRUPT);
            }
            block[ZIGZAG[k]] = undo_point_transform(entry.value, scan.low_bit)?;
            k += 1;
        } else if entry.symbol == 0xF0 {
            k += 16;
        } else {
            *eob_run = take_eob_run(bits, entry.symbol);
        }
    }
    *eob_run = eob_run.saturating_sub(1);
    Ok(())
}

fn decode_ac_refine(
    bits: &mut BitReader,
    table: &mut DecodingTable,
    scan: &Scan,
    eob_run: &mut u32,
    block: &mut [i16; 64],
) -> Result<(), JpegError> {
    let mut reader = *bits;
    let mut nonzero = magnitude_mask(block, 1) & scan.band_mask();
    let mut k = scan.band.start;
    while k < scan.band.end {
        // Each symbol codes a run of zeros, followed by a coefficient that becomes non-zero in this
        // scan. Coefficients that an earlier scan made non-zero get one correction bit each.
        let mut zeros = 64;
        let mut value = 0;
        if *eob_run == 0 {
            let entry = reader.take_symbol(table)?;
            match entry.symbol & 15 {
                0 if entry.symbol != 0xF0 => *eob_run = take_eob_run(&mut reader, entry.symbol),
                0 | 1 => {
                    zeros = usize::from(entry.symbol >> 4);
                    value = entry.value << scan.low_bit;
                }
                _ => return Err(CORRUPT),
            }
        }
        while nonzero != 0 && nonzero.trailing_zeros() as usize - k <= zeros {
            let pos = nonzero.trailing_zeros() as usize;
            nonzero &= nonzero - 1;
            zeros -= pos - k;
            k = pos + 1;
            reader.refill();
            let coefficient = &mut block[ZIGZAG[pos]];
            let sign = *coefficient >> 15 | 1;
            *coefficient += sign * ((reader.take(1) as i16) << scan.low_bit);
        }
        k += zeros;
        if value != 0 {
            if k >= scan.band.end {
                return Err(CORRUPT);
            }
            block[ZIGZAG[k]] = value;
        }
        k += 1;
    }
    *eob_run = eob_run.saturating_sub(1);
    *bits = reader;
    Ok(())
}
