//! Edits the luma DCT coefficients of a JPEG (ITU-T T.81), and preserves the rest of the file.
//!
//! Begin with [`Jpeg::read`]. Steganography uses [`Jpeg::write`] to change single coefficients.
//! Watermarking uses [`Jpeg::with_changes`] to add a signal to the luma samples. [`compress()`]
//! makes a new JPEG from pixels.

mod compress;
mod decode;
mod encode;
mod file;
mod frame;
mod huffman;
mod refine;
mod samples;
pub(crate) mod segments;
mod tables;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use compress::{CompressedImage, UNQUANTISED_SCALE, compress};
use encode::{
    Blocks, ChangedBlock, ScanWriter, SymbolCounter, encode_ac, encode_interval, patch_interval,
    write_interval,
};
use file::{ParseMode, ParsedFile, Section, TableEntry, unstuff};
use frame::Scan;
use huffman::{CodeTable, HuffmanTable, SymbolCounts};
pub use samples::{Planes, coefficient_bytes, decode_luma, decode_planes};
pub use tables::luma_steps;

/// An error from reading or writing DCT coefficients.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum JpegError {
    /// The file does not begin with an SOI marker.
    #[error("the file is not a JPEG")]
    NotJpeg,
    /// The file ends before the image is complete.
    #[error("the JPEG is truncated")]
    Truncated,
    /// The file violates the standard. The text says how.
    #[error("the JPEG is corrupt: {0}")]
    Corrupt(&'static str),
    /// The file uses a rare feature. The text names it.
    #[error("this kind of JPEG is not supported: {0}")]
    Unsupported(&'static str),
    /// The image exceeds the caller's limit.
    #[error("the image has {pixels} pixels; at most {pixels_max} are allowed")]
    TooLarge {
        /// Width times height.
        pixels: u64,
        /// The limit that the caller gave.
        pixels_max: u64,
    },
    /// Some changes cannot be encoded; the caller must retry without them.
    #[error("the JPEG has no Huffman code for {} changed coefficients", positions.len())]
    Uncodable {
        /// The indices of those changes in [`DctPlane::values`]. Never empty.
        positions: Vec<usize>,
    },
}

/// The quantised DCT coefficients of one component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DctPlane {
    /// The width in blocks, without MCU padding.
    pub blocks_wide: usize,
    /// The height in blocks, without MCU padding.
    pub blocks_high: usize,
    /// 64 coefficients per block, with blocks in row-major order. Within a block, the index is `8 *
    /// vertical frequency + horizontal frequency`.
    pub values: Vec<i16>,
    /// The quantisation table, in row-major order.
    pub steps: [u16; 64],
}

/// The largest coefficient of a JPEG with 8 bits per sample. The smallest is -1023 for AC and -1024
/// for DC.
const COEFFICIENT_MAX: i16 = 1023;

/// What changed coefficients do to the luma AC table of a sequential file.
enum TableUpdate {
    Unchanged,
    Replaced(HuffmanTable),
    /// All symbols must be counted again, because the original encoder chose other ones than ours.
    NeedsRecount,
}

/// A parsed JPEG, from which many modified copies can be written.
pub struct Jpeg {
    bytes: Vec<u8>,
    /// The parsed file, without the visible luma blocks, which are moved to `luma`.
    file: ParsedFile,
    luma: DctPlane,
}

impl Jpeg {
    /// Parses a baseline, extended sequential or progressive JPEG. Adds a missing EOI marker.
    pub fn read(bytes: &[u8], pixels_max: u64) -> Result<Jpeg, JpegError> {
        let mut file = ParsedFile::read(bytes, pixels_max, ParseMode::Strict)?;
        let component = &file.frame.components[0];
        let blocks_wide = component.blocks_wide;
        let blocks_high = component.blocks_high;
        let padding = file.coefficients[0].split_off(blocks_wide * blocks_high * 64);
        let values = std::mem::replace(&mut file.coefficients[0], padding);
        let luma = DctPlane { blocks_wide, blocks_high, values, steps: file.luma_steps };
        let bytes = match file.missing_eoi {
            Some(end) => [&bytes[..end], &[0xFF, 0xD9]].concat(),
            None => bytes.to_vec(),
        };
        Ok(Jpeg { bytes, file, luma })
    }

    /// Returns true if the scans have unused data. Decoding succeeds, but a part of the image is
    /// usually corrupt.
    pub fn has_stray_data(&self) -> bool {
        self.file.has_stray_data
    }

    /// Returns the heap memory of this value, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let planes = self.file.coefficients.iter().chain([&self.luma.values]);
        let intervals = self.file.sections.iter().map(|section| match section {
            Section::Scan(scan) => size_of_val(scan.intervals.as_slice()),
            Section::Tables { .. } => 0,
        });
        self.bytes.len()
            + planes.map(|plane| plane.capacity() * size_of::<i16>()).sum::<usize>()
            + intervals.sum::<usize>()
            + size_of_val(self.file.luma_codes.as_slice())
            + size_of_val(self.file.tables.as_slice())
    }

    /// Returns the stored width in pixels.
    pub fn width(&self) -> u16 {
        self.file.frame.width
    }

    /// Returns the stored height in pixels.
    pub fn height(&self) -> u16 {
        self.file.frame.height
    }

    /// Returns the first component, which is luma unless the file is RGB or CMYK.
    pub fn luma(&self) -> &DctPlane {
        &self.luma
    }

    /// Returns the file with some luma AC coefficients changed. Each change is an index into
    /// [`DctPlane::values`] and a new value from -1023 to 1023. Unrelated bytes are preserved.
    ///
    /// Optimised Huffman tables are recomputed, because stale tables would reveal the changes.
    ///
    /// # Errors
    /// [`JpegError::Uncodable`] if the caller must revert some changes.
    pub fn write(&self, changes: &[(usize, i16)]) -> Result<Vec<u8>, JpegError> {
        let changed = self.changed_blocks(changes)?;
        let recount = |blocks: &Blocks| self.new_tables(blocks, false);
        let writer = match self.luma_scan() {
            Some((scan, table_index)) => match self.luma_table(table_index, &changed) {
                TableUpdate::Unchanged => self.patch(scan, &changed),
                TableUpdate::Replaced(table) => self.encode_changed(changes, |_| {
                    let mut tables = vec![None; self.file.tables.len()];
                    tables[table_index] = Some(table);
                    tables
                }),
                TableUpdate::NeedsRecount => self.encode_changed(changes, recount),
            },
            None => self.encode_changed(changes, recount),
        };
        if writer.uncodable.is_empty() {
            return Ok(writer.bytes);
        }
        // The encoder knows which blocks lack a Huffman code, but not which coefficients. Report
        // every change in those blocks.
        let blocks: BTreeSet<usize> = writer.uncodable.into_iter().flatten().collect();
        let positions = changes.iter().map(|&(pos, _)| pos);
        let positions: Vec<usize> = positions.filter(|pos| blocks.contains(&(pos / 64))).collect();
        if positions.is_empty() {
            return Err(JpegError::Unsupported("its Huffman tables lack common codes"));
        }
        Err(JpegError::Uncodable { positions })
    }

    /// Returns the file with all luma coefficients replaced, including DC. `luma` has the layout of
    /// [`DctPlane::values`], and values from -1023 to 1023.
    ///
    /// # Panics
    /// If `luma` has another length than [`DctPlane::values`].
    pub fn rewrite(&self, luma: &[i16]) -> Vec<u8> {
        assert_eq!(luma.len(), self.luma.values.len(), "the number of coefficients differs");
        let clamp = |value: &i16| *value.clamp(&-COEFFICIENT_MAX, &COEFFICIENT_MAX);
        let padding: Vec<i16> = self.file.coefficients[0].iter().map(clamp).collect();
        let blocks = self.blocks(luma, &padding);
        // Tables with a code for every symbol save the pass that counts the symbols.
        if !self.file.frame.progressive {
            let tables: Vec<_> = self.file.tables.iter().map(TableEntry::completed).collect();
            let writer = self.encode(&blocks, &tables);
            if writer.uncodable.is_empty() {
                return writer.bytes;
            }
        }
        self.encode(&blocks, &self.new_tables(&blocks, true)).bytes
    }

    /// Encodes the whole file with `changes`, and the Huffman tables that `new_tables` returns.
    fn encode_changed(
        &self,
        changes: &[(usize, i16)],
        new_tables: impl FnOnce(&Blocks) -> Vec<Option<HuffmanTable>>,
    ) -> ScanWriter {
        let mut luma = self.luma.values.clone();
        changes.iter().for_each(|&(pos, value)| luma[pos] = value);
        let blocks = self.blocks(&luma, &self.file.coefficients[0]);
        self.encode(&blocks, &new_tables(&blocks))
    }

    fn blocks<'a>(&'a self, luma: &'a [i16], luma_padding: &'a [i16]) -> Blocks<'a> {
        let [luma, luma_padding] = [luma, luma_padding].map(|values| values.as_chunks().0);
        Blocks { luma, luma_padding, others: &self.file.coefficients }
    }

    /// Encodes the whole file. Each `Some` in `new_tables` replaces the Huffman table at its index.
    fn encode(&self, blocks: &Blocks, new_tables: &[Option<HuffmanTable>]) -> ScanWriter {
        let frame = &self.file.frame;
        let table =
            |index: usize| new_tables[index].as_ref().unwrap_or(&self.file.tables[index].table);
        let codes: Vec<CodeTable> =
            (0..new_tables.len()).map(|index| CodeTable::new(table(index))).collect();
        let is_new = |index: usize| new_tables.get(index).is_some_and(Option::is_some);

        let mut writer = ScanWriter::default();
        writer.bytes.reserve(self.bytes.len() + self.bytes.len() / 16);
        let mut copied = 0;
        for section in &self.file.sections {
            match section {
                Section::Tables { bytes, tables } => {
                    let mut segment = vec![0, 0];
                    for index in tables.clone() {
                        segment.push(self.file.tables[index].id);
                        segment.extend_from_slice(&table(index).lengths);
                        segment.extend_from_slice(&table(index).symbols);
                    }
                    let length = segment.len() as u16;
                    segment[..2].copy_from_slice(&length.to_be_bytes());
                    writer.bytes.extend_from_slice(&self.bytes[copied..bytes.start]);
                    writer.bytes.extend_from_slice(&segment);
                    copied = bytes.end;
                }
                Section::Scan(scan) => {
                    let is_changed = scan
                        .components
                        .iter()
                        .any(|c| c.index == 0 || is_new(c.dc_table) || is_new(c.ac_table));
                    if !is_changed {
                        continue;
                    }
                    for (interval, mcus) in scan.intervals.iter().zip(frame.intervals(scan)) {
                        let bytes = &interval.bytes;
                        writer.bytes.extend_from_slice(&self.bytes[copied..bytes.start]);
                        write_interval(frame, scan, mcus, blocks, &codes, &mut writer);
                        copied = bytes.end;
                    }
                }
            }
        }
        writer.bytes.extend_from_slice(&self.bytes[copied..]);
        writer
    }

    /// Groups the changes by block, in scan order. Rejects DC changes and out-of-range values.
    fn changed_blocks(&self, changes: &[(usize, i16)]) -> Result<Vec<ChangedBlock>, JpegError> {
        let is_invalid = |&(pos, value): &(usize, i16)| {
            pos % 64 == 0 || value.unsigned_abs() > COEFFICIENT_MAX as u16
        };
        let invalid = changes.iter().filter(|change| is_invalid(change)).map(|&(pos, _)| pos);
        let invalid: Vec<usize> = invalid.collect();
        if !invalid.is_empty() {
            return Err(JpegError::Uncodable { positions: invalid });
        }
        let old = self.luma.values.as_chunks::<64>().0;
        let mut blocks: BTreeMap<usize, [i16; 64]> = BTreeMap::new();
        for &(pos, value) in changes {
            blocks.entry(pos / 64).or_insert_with(|| old[pos / 64])[pos % 64] = value;
        }
        let codes = |pos: usize| self.file.luma_codes.get(pos).cloned().unwrap_or_default();
        let changed = |(pos, block)| ChangedBlock { pos, block, codes: codes(pos) };
        let mut changed: Vec<ChangedBlock> = blocks.into_iter().map(changed).collect();
        changed.sort_by_key(|changed| changed.codes.start);
        Ok(changed)
    }

    /// Returns the only scan with luma coefficients, and the index of its luma AC table. Returns
    /// `None` for a progressive file, which has several such scans.
    fn luma_scan(&self) -> Option<(&Scan, usize)> {
        let mut scans = self.file.sections.iter().filter_map(|section| match section {
            Section::Scan(scan) => Some((scan, scan.luma()?.ac_table)),
            Section::Tables { .. } => None,
        });
        if self.file.frame.progressive { None } else { scans.next() }
    }

    /// Re-optimises the luma AC table by updating its symbol counts for the `changed` blocks.
    fn luma_table(&self, table_index: usize, changed: &[ChangedBlock]) -> TableUpdate {
        let table = &self.file.tables[table_index];
        if !table.optimal {
            return TableUpdate::Unchanged;
        }
        let old_blocks = self.luma.values.as_chunks::<64>().0;
        let mut old = SymbolCounter::new(1);
        let mut new = SymbolCounter::new(1);
        for ChangedBlock { pos, block, .. } in changed {
            encode_ac(&old_blocks[*pos], &mut old);
            encode_ac(block, &mut new);
        }
        let mut counts = table.counts;
        for (count, (old, new)) in counts.iter_mut().zip(old.counts[0].iter().zip(new.counts[0])) {
            let Some(updated) = (*count + new).checked_sub(*old) else {
                return TableUpdate::NeedsRecount;
            };
            *count = updated;
        }
        let optimal = HuffmanTable::optimal(&counts);
        if optimal == table.table { TableUpdate::Unchanged } else { TableUpdate::Replaced(optimal) }
    }

    /// Re-encodes only the `changed` blocks of a sequential file, and copies all other codes.
    /// This is much faster than [`Jpeg::encode`].
    fn patch(&self, scan: &Scan, changed: &[ChangedBlock]) -> ScanWriter {
        let codes: Vec<CodeTable> =
            self.file.tables.iter().map(|table| CodeTable::new(&table.table)).collect();
        let mut writer = ScanWriter::default();
        writer.bytes.reserve(self.bytes.len() + self.bytes.len() / 16);
        let mut copied = 0;
        let mut rest = changed;
        let mut unstuffed = Vec::new();
        for interval in &scan.intervals {
            let count = rest.partition_point(|block| block.codes.start < interval.bytes.end * 8);
            let (changed, others) = rest.split_at(count);
            rest = others;
            if !changed.is_empty() {
                writer.bytes.extend_from_slice(&self.bytes[copied..interval.bytes.start]);
                copied = interval.bytes.end;
                unstuff(&self.bytes[interval.bytes.start..], &mut unstuffed);
                patch_interval(scan, interval, &unstuffed, changed, &codes, &mut writer);
            }
        }
        writer.bytes.extend_from_slice(&self.bytes[copied..]);
        writer
    }

    /// Returns a replacement for each Huffman table, or `None` to keep the table. Luma AC tables
    /// are replaced if the original encoder optimised them. If `complete` is true, tables that lack
    /// a needed code are replaced too.
    fn new_tables(&self, blocks: &Blocks, complete: bool) -> Vec<Option<HuffmanTable>> {
        let tables = &self.file.tables;
        let is_optimal = |index: usize| tables.get(index).is_some_and(|table| table.optimal);
        let mut counter = SymbolCounter::new(tables.len());
        for section in &self.file.sections {
            let Section::Scan(scan) = section else { continue };
            if complete || scan.components.iter().any(|c| is_optimal(c.ac_table)) {
                for mcus in self.file.frame.intervals(scan) {
                    encode_interval(&self.file.frame, scan, mcus, blocks, &mut counter);
                }
            }
        }
        let new_table = |(old, counts): (&TableEntry, &SymbolCounts)| {
            let has_code = |symbol: u8| old.table.symbols.contains(&symbol);
            let lacks_code =
                || (0..=255).any(|symbol| counts[usize::from(symbol)] > 0 && !has_code(symbol));
            (old.optimal || complete && lacks_code()).then(|| HuffmanTable::optimal(counts))
        };
        tables.iter().zip(&counter.counts).map(new_table).collect()
    }
}
