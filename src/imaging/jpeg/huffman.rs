//! Huffman tables: reads them from a file, looks up codes, and computes the best table.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::JpegError;

/// How often each symbol occurs.
pub(super) type Counts = [u32; 256];

/// A table as a file stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HuffmanTable {
    /// The number of codes with 1, 2, ... 16 bits.
    pub lengths: [u8; 16],
    /// The symbols, those with the shortest codes first.
    pub symbols: Vec<u8>,
}

impl HuffmanTable {
    /// Reads a table from the front of `bytes`, and returns it with the number of bytes it took.
    pub fn read(bytes: &[u8]) -> Result<(HuffmanTable, usize), JpegError> {
        const BAD: JpegError = JpegError::Damaged("a Huffman table is invalid");
        let lengths = *bytes.first_chunk::<16>().ok_or(BAD)?;
        let end = 16 + lengths.iter().map(|&count| usize::from(count)).sum::<usize>();
        let symbols = bytes.get(16..end).ok_or(BAD)?.to_vec();
        let mut free = 1_usize;
        for count in lengths {
            free = (free * 2).checked_sub(count.into()).ok_or(BAD)?;
        }
        if symbols.len() > 256 {
            return Err(BAD);
        }
        Ok((HuffmanTable { lengths, symbols }, end))
    }

    /// Computes the best table for these counts, exactly as libjpeg does. Among equally good tables
    /// it must find the same one, so the order of merging matters.
    pub fn optimal(counts: &Counts) -> HuffmanTable {
        // The extra symbol 256 receives the code of only ones, which JPEG forbids.
        let extra = (Reverse(1), 256, vec![256]);
        let mut groups: BinaryHeap<(Reverse<u64>, usize, Vec<usize>)> = (0..256)
            .filter(|&symbol| counts[symbol] > 0)
            .map(|symbol| (Reverse(counts[symbol].into()), symbol, vec![symbol]))
            .chain([extra])
            .collect();
        let mut length_of = [0_usize; 257];
        while let Some((Reverse(count), name, mut members)) = groups.pop() {
            let Some((Reverse(other_count), _, other_members)) = groups.pop() else { break };
            members.extend(other_members);
            for &symbol in &members {
                length_of[symbol] += 1;
            }
            groups.push((Reverse(count + other_count), name, members));
        }

        let mut lengths = [0_u16; 258];
        let mut symbols: Vec<usize> = (0..256).filter(|&symbol| length_of[symbol] > 0).collect();
        for length in length_of.into_iter().filter(|&length| length > 0) {
            lengths[length] += 1;
        }
        symbols.sort_by_key(|&symbol| length_of[symbol]);

        // Shorten codes of more than 16 bits: two of them become one that is a bit shorter, and a
        // shorter code makes room for the other.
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

/// For each symbol its code, moved to the left by 8 bits, and the length of the code.
pub(super) struct Codes([u32; 256]);

impl Codes {
    pub fn new(table: &HuffmanTable) -> Codes {
        let mut codes = [0; 256];
        table.for_each_code(|symbol, code, length| {
            codes[usize::from(symbol)] = code << 8 | length;
        });
        Codes(codes)
    }

    /// Returns the code and its length, which is 0 if the table lacks the symbol.
    #[inline(always)]
    pub fn get(&self, symbol: u8) -> (u32, u32) {
        let entry = self.0[usize::from(symbol)];
        (entry >> 8, entry & 0xFF)
    }

    /// Returns the longest end-of-band run (see `EndRun`) that the table has a code for. Only AC
    /// tables of progressive files have such codes.
    pub fn longest_end_run(&self) -> u32 {
        let size = (0..15).rev().find(|size| self.0[size << 4] > 0);
        size.map_or(1, |size| (2 << size) - 1)
    }
}

const LOOKUP_BITS: u32 = 11;

/// What the next bits of a scan mean.
#[derive(Clone, Copy, Default)]
pub(super) struct Found {
    pub symbol: u8,
    /// The number of bits to skip. 0 means that no code matches.
    pub length: u8,
    /// The coefficient that follows the code. If it is not 0, `length` includes its bits.
    pub value: i16,
}

/// Finds the code at the front of a bit string.
pub(super) struct Lookup {
    short: [Found; 1 << LOOKUP_BITS],
    /// Longer codes: the code, moved to the left of 16 bits, and its meaning. Codes ascend.
    long: Vec<(u16, Found)>,
}

impl Lookup {
    pub fn new(table: &HuffmanTable) -> Lookup {
        let mut lookup = Lookup { short: [Found::default(); 1 << LOOKUP_BITS], long: Vec::new() };
        table.for_each_code(|symbol, code, length| {
            let found = Found { symbol, length: length as u8, value: 0 };
            if length > LOOKUP_BITS {
                lookup.long.push(((code << (16 - length)) as u16, found));
                return;
            }
            let free = LOOKUP_BITS - length;
            let first = (code << free) as usize;
            let size = u32::from(symbol & 15);
            for (rest, entry) in (0_u32..).zip(&mut lookup.short[first..first + (1 << free)]) {
                *entry = found;
                if size > 0 && size <= free {
                    entry.value = signed(rest >> (free - size), size);
                    entry.length += size as u8;
                }
            }
        });
        lookup
    }

    /// `bits` begins with the highest bit.
    #[inline(always)]
    pub fn find(&self, bits: u64) -> Found {
        let found = self.short[(bits >> (64 - LOOKUP_BITS)) as usize];
        if found.length > 0 { found } else { self.find_long(bits) }
    }

    #[cold]
    fn find_long(&self, bits: u64) -> Found {
        let next = (bits >> 48) as u16;
        let after = self.long.partition_point(|&(code, _)| code <= next);
        match after.checked_sub(1).map(|i| self.long[i]) {
            Some((code, found)) if (next ^ code) >> (16 - found.length) == 0 => found,
            _ => Found::default(),
        }
    }
}

/// Converts the `size` bits that follow a code to a coefficient.
#[inline(always)]
pub(super) fn signed(bits: u32, size: u32) -> i16 {
    let negative = bits >> (size - 1) == 0;
    (bits as i32 - if negative { (1 << size) - 1 } else { 0 }) as i16
}
