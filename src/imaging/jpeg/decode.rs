//! Reads the coefficients of one restart interval.

use std::ops::Range;

use super::JpegError;
use super::frame::{Frame, Scan, ScanKind, ZIGZAG, find_large};
use super::huffman::{Counts, Found, Lookup, signed};

const DAMAGED: JpegError = JpegError::Damaged("the coded coefficients are invalid");

/// A Huffman table, and how often the file used each symbol.
pub(super) struct DecodingTable {
    pub lookup: Lookup,
    pub counts: Counts,
}

/// Reads bits from data without stuffing. The functions for blocks work on a copy, because the
/// compiler can keep a copy in registers.
#[derive(Clone, Copy)]
pub(super) struct BitReader<'a> {
    data: &'a [u8],
    position: usize,
    /// The next bits, the first one highest. Only `available` bits count.
    bits: u64,
    available: u32,
}

impl<'a> BitReader<'a> {
    pub fn new(data: &'a [u8]) -> BitReader<'a> {
        BitReader { data, position: 0, bits: 0, available: 0 }
    }

    /// Makes at least 56 bits available. Zeros follow the end of the data.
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

    /// Takes up to 16 bits. The caller refills first.
    #[inline(always)]
    fn take(&mut self, count: u32) -> u32 {
        let bits = (self.bits >> 32 >> (32 - count)) as u32;
        self.skip(count);
        bits
    }

    /// Takes a code, and the coefficient after it if the symbol announces one.
    #[inline(always)]
    fn take_symbol(&mut self, table: &mut DecodingTable) -> Result<Found, JpegError> {
        self.refill();
        let mut found = table.lookup.find(self.bits);
        if found.length == 0 {
            return Err(DAMAGED);
        }
        table.counts[usize::from(found.symbol)] += 1;
        self.skip(found.length.into());
        let size = u32::from(found.symbol & 15);
        if found.value == 0 && size > 0 {
            found.value = signed(self.take(size), size);
        }
        Ok(found)
    }

    #[inline(always)]
    fn bits_used(&self) -> usize {
        self.position * 8 - self.available as usize
    }

    fn check_end(&self) -> Result<(), JpegError> {
        if self.bits_used() > self.data.len() * 8 { Err(DAMAGED) } else { Ok(()) }
    }

    /// Returns the number of bits that were used, and whether the rest of the last byte is filled
    /// with zeros instead of ones.
    pub fn finish(self) -> Result<(usize, bool), JpegError> {
        self.check_end()?;
        let (bits, used) = (self.bits_used(), self.bits_used().div_ceil(8));
        let padding = (used * 8 - bits) as u32;
        let zeros = padding > 0 && self.data[used - 1].trailing_ones() < padding;
        Ok((bits, zeros))
    }
}

/// Returns the 8 bytes at `position`. Zeros follow the end of the data.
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

/// Reads the blocks of `units` (see `Frame::for_each_block`) into `coefficients`, which has one
/// list for each component. In a sequential file, calls `luma_codes` with the place of each luma
/// block and the range of its AC codes, in bits from the start of the interval.
pub(super) fn decode_interval(
    frame: &Frame,
    scan: &Scan,
    units: Range<usize>,
    bits: &mut BitReader,
    tables: &mut [DecodingTable],
    coefficients: &mut [Vec<i16>],
    mut luma_codes: impl FnMut(usize, Range<usize>),
) -> Result<(), JpegError> {
    let mut dc = [0_i16; 4];
    let mut end_run = 0;
    frame.for_each_block(scan, units, |i, place| {
        let component = &scan.components[i];
        let block = &mut coefficients[component.index].as_chunks_mut::<64>().0[place];
        match scan.kind {
            ScanKind::Sequential => {
                let difference = bits.take_symbol(&mut tables[component.dc_table])?.value;
                dc[i] = dc[i].checked_add(difference).ok_or(DAMAGED)?;
                block[0] = dc[i];
                let start = bits.bits_used();
                decode_ac(bits, &mut tables[component.ac_table], block)?;
                if component.index == 0 {
                    luma_codes(place, start..bits.bits_used());
                }
            }
            ScanKind::DcFirst => {
                let difference = bits.take_symbol(&mut tables[component.dc_table])?.value;
                dc[i] = dc[i].checked_add(difference).ok_or(DAMAGED)?;
                block[0] = shifted(dc[i], scan.low_bit)?;
            }
            ScanKind::DcRefine => {
                bits.refill();
                block[0] |= (bits.take(1) as i16) << scan.low_bit;
            }
            ScanKind::AcFirst => {
                let table = &mut tables[component.ac_table];
                decode_ac_first(bits, table, scan, &mut end_run, block)?;
            }
            ScanKind::AcRefine => {
                let table = &mut tables[component.ac_table];
                decode_ac_refine(bits, table, scan, &mut end_run, block)?;
            }
        }
        bits.check_end()
    })
}

fn shifted(value: i16, low_bit: u32) -> Result<i16, JpegError> {
    let value = i32::from(value) << low_bit;
    if value.abs() <= i16::MAX.into() { Ok(value as i16) } else { Err(DAMAGED) }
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
        let found = reader.take_symbol(table)?;
        if found.value != 0 {
            k += usize::from(found.symbol >> 4);
            block[*ZIGZAG.get(k).ok_or(DAMAGED)?] = found.value;
            k += 1;
        } else if found.symbol == 0xF0 {
            k += 16;
        } else {
            break;
        }
    }
    *bits = reader;
    Ok(())
}

/// Reads the rest of an end-of-band code. Returns for how many blocks, including this one, no new
/// coefficients follow.
fn take_end_run(bits: &mut BitReader, symbol: u8) -> u32 {
    let size = u32::from(symbol >> 4);
    (1 << size) + bits.take(size)
}

fn decode_ac_first(
    bits: &mut BitReader,
    table: &mut DecodingTable,
    scan: &Scan,
    end_run: &mut u32,
    block: &mut [i16; 64],
) -> Result<(), JpegError> {
    let mut k = scan.band.start;
    while *end_run == 0 && k < scan.band.end {
        let found = bits.take_symbol(table)?;
        if found.value != 0 {
            k += usize::from(found.symbol >> 4);
            if k >= scan.band.end {
                return Err(DAMAGED);
            }
            block[ZIGZAG[k]] = shifted(found.value, scan.low_bit)?;
            k += 1;
        } else if found.symbol == 0xF0 {
            k += 16;
        } else {
            *end_run = take_end_run(bits, found.symbol);
        }
    }
    *end_run = end_run.saturating_sub(1);
    Ok(())
}

fn decode_ac_refine(
    bits: &mut BitReader,
    table: &mut DecodingTable,
    scan: &Scan,
    end_run: &mut u32,
    block: &mut [i16; 64],
) -> Result<(), JpegError> {
    let mut reader = *bits;
    let mut known = find_large(block, 1) & scan.band_bits();
    let mut k = scan.band.start;
    while k < scan.band.end {
        // A symbol stands for a number of zeros and a new coefficient. Coefficients that are known
        // already lie between them, and each takes one bit.
        let (mut zeros, mut value) = (64, 0);
        if *end_run == 0 {
            let found = reader.take_symbol(table)?;
            match found.symbol & 15 {
                0 if found.symbol != 0xF0 => *end_run = take_end_run(&mut reader, found.symbol),
                0 | 1 => {
                    zeros = usize::from(found.symbol >> 4);
                    value = found.value << scan.low_bit;
                }
                _ => return Err(DAMAGED),
            }
        }
        while known != 0 && known.trailing_zeros() as usize - k <= zeros {
            let place = known.trailing_zeros() as usize;
            known &= known - 1;
            zeros -= place - k;
            k = place + 1;
            reader.refill();
            let coefficient = &mut block[ZIGZAG[place]];
            let sign = *coefficient >> 15 | 1;
            *coefficient += sign * ((reader.take(1) as i16) << scan.low_bit);
        }
        k += zeros;
        if value != 0 {
            if k >= scan.band.end {
                return Err(DAMAGED);
            }
            block[ZIGZAG[k]] = value;
        }
        k += 1;
    }
    *end_run = end_run.saturating_sub(1);
    *bits = reader;
    Ok(())
}
