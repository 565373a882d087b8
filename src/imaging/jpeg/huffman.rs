//! Parses and optimises Huffman tables, and builds lookup tables for encoding and decoding.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::JpegError;

/// How often each symbol occurs.
pub(super) type SymbolCounts = [u32; 256];

/// A Huffman table as stored in a DHT segment (ITU-T T.81, B.2.4.2).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HuffmanTable {
    /// The number of codes with 1, 2, ... 16 bits.
    pub lengths: [u8; 16],
    /// The symbols, ordered by code length.
    pub symbols: Vec<u8>,
}

impl HuffmanTable {
    /// Parses a table at the start of `bytes`. Also returns the number of bytes consumed.
    pub fn read(bytes: &[u8]) -> Result<(HuffmanTable, usize), JpegError> {
        const INVALID: JpegError = JpegError::Corrupt("a Huffman table is invalid");
        let lengths = *bytes.first_chunk::<16>().ok_or(INVALID)?;
        let end = 16 + lengths.iter().map(|&count| usize::from(count)).sum::<usize>();
        let symbols = bytes.get(16..end).ok_or(INVALID)?.to_vec();
        let mut free = 1_usize;
        for count in lengths {
            free = (free * 2).checked_sub(count.into()).ok_or(INVALID)?;
        }
        if symbols.len() > 256 {
            return Err(INVALID);
        }
        Ok((HuffmanTable { lengths, symbols }, end))
    }

    /// Computes the optimal table for `counts` (T.81, K.2). Breaks ties exactly like libjpeg, so
    /// that both produce the same table.
    pub fn optimal(counts: &SymbolCounts) -> HuffmanTable {
        // The dummy symbol 256 reserves the all-ones code, which JPEG forbids.
        let extra = (Reverse(1), 256, vec![256]);
        let mut trees: BinaryHeap<(Reverse<u64>, usize, Vec<usize>)> = (0..256)
            .filter(|&symbol| counts[symbol] > 0)
            .map(|symbol| (Reverse(counts[symbol].into()), symbol, vec![symbol]))
            .chain([extra])
            .collect();
        let mut code_sizes = [0_usize; 257];
        while let Some((Reverse(count), id, mut members)) = trees.pop() {
            let Some((Reverse(other_count), _, other_members)) = trees.pop() else { break };
            members.extend(other_members);
            for &symbol in &members {
                code_sizes[symbol] += 1;
            }
            trees.push((Reverse(count + other_count), id, members));
        }

        let mut lengths = [0_u16; 258];
        let mut symbols: Vec<usize> = (0..256).filter(|&symbol| code_sizes[symbol] > 0).collect();
        for length in code_sizes.into_iter().filter(|&length| length > 0) {
            lengths[length] += 1;
        }
        symbols.sort_by_key(|&symbol| code_sizes[symbol]);

        // Limit code lengths to 16 bits (T.81, figure K.3).
        for long in (17..lengths.len()).rev() {
            while lengths[long] > 0 {
                let Some(short) = (1..long - 1).rev().find(|&short| lengths[short] > 0) else {
                    break;
                };
                lengths[long] -= 2;
                lengths[long - 1] += 1;
                lengths[short + 1] += 2;
                lengths[short] -= 1;
            }
        }
        if let Some(longest) = (1..=16).rev().find(|&length| lengths[length] > 0) {
            lengths[longest] -= 1;
        }
        HuffmanTable {
            lengths: std::array::from_fn(|i| lengths[i + 1] as u8),
            symbols: symbols.into_iter().map(|symbol| symbol as u8).collect(),
        }
    }

    /// Calls `visit` with each symbol, its code and the length of the code.
    fn for_each_code(&self, mut visit: impl FnMut(u8, u32, u32)) {
        let mut code = 0;
        let mut symbols = self.symbols.iter();
        for (length, &count) in (1..).zip(&self.lengths) {
            for &symbol in symbols.by_ref().take(count.into()) {
                visit(symbol, code, length);
                code += 1;
            }
            code <<= 1;
        }
    }
}

/// An encoding table: `code << 8 | length`, indexed by symbol.
pub(super) struct CodeTable([u32; 256]);

impl CodeTable {
    pub fn new(table: &HuffmanTable) -> CodeTable {
        let mut codes = [0; 256];
        table.for_each_code(|symbol, code, length| {
            codes[usize::from(symbol)] = code << 8 | length;
        });
        CodeTable(codes)
    }

    /// Returns the code and its length, which is 0 if the table lacks the symbol.
    #[inline(always)]
    pub fn get(&self, symbol: u8) -> (u32, u32) {
        let entry = self.0[usize::from(symbol)];
        (entry >> 8, entry & 0xFF)
    }

    /// Returns the longest end-of-band run (see `EobRun`) that the table has a code for. Only AC
    /// tables of progressive files have such codes.
    pub fn eob_run_max(&self) -> u32 {
        let size = (0..15).rev().find(|size| self.0[size << 4] > 0);
        size.map_or(1, |size| (2 << size) - 1)
    }
}

const LOOKUP_BITS: u32 = 11;

/// A decoded Huffman code.
#[derive(Clone, Copy, Default)]
pub(super) struct LookupEntry {
    pub symbol: u8,
    /// The number of bits to skip. 0 means that no code matches.
    pub length: u8,
    /// The coefficient that follows the code, or 0 if the lookup did not decode one. `length`
    /// includes the bits of a decoded coefficient.
    pub value: i16,
}

/// A decoding table. Codes of up to [`LOOKUP_BITS`] bits take a single lookup.
pub(super) struct LookupTable {
    short: [LookupEntry; 1 << LOOKUP_BITS],
    /// The longer codes, left-aligned to 16 bits and sorted.
    long: Vec<(u16, LookupEntry)>,
}

impl LookupTable {
    pub fn new(table: &HuffmanTable) -> LookupTable {
        let mut lookup =
            Self { short: [LookupEntry::default(); 1 << LOOKUP_BITS], long: Vec::new() };
        table.for_each_code(|symbol, code, length| {
            let entry = LookupEntry { symbol, length: length as u8, value: 0 };
            if length > LOOKUP_BITS {
                lookup.long.push(((code << (16 - length)) as u16, entry));
                return;
            }
            let free = LOOKUP_BITS - length;
            let first = (code << free) as usize;
            let size = u32::from(symbol & 15);
            for (rest, slot) in (0_u32..).zip(&mut lookup.short[first..first + (1 << free)]) {
                *slot = entry;
                if size > 0 && size <= free {
                    slot.value = extend_sign(rest >> (free - size), size);
                    slot.length += size as u8;
                }
            }
        });
        lookup
    }

    /// Decodes the code in the most significant bits of `bits`.
    #[inline(always)]
    pub fn find(&self, bits: u64) -> LookupEntry {
        let entry = self.short[(bits >> (64 - LOOKUP_BITS)) as usize];
        if entry.length > 0 { entry } else { self.find_long(bits) }
    }

    #[cold]
    fn find_long(&self, bits: u64) -> LookupEntry {
        let next = (bits >> 48) as u16;
        let after = self.long.partition_point(|&(code, _)| code <= next);
        match after.checked_sub(1).map(|i| self.long[i]) {
            Some((code, entry)) if (next ^ code) >> (16 - entry.length) == 0 => entry,
            _ => LookupEntry::default(),
        }
    }
}

/// Converts `size` additional bits to a signed coefficient (EXTEND in T.81, F.2.2.1).
#[inline(always)]
pub(super) fn extend_sign(bits: u32, size: u32) -> i16 {
    let negative = bits >> (size - 1) == 0;
    (bits as i32 - if negative { (1 << size) - 1 } else { 0 }) as i16
}
