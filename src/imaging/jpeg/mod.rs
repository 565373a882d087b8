//! Reads the luma (brightness) coefficients of a JPEG, changes some, and keeps the rest of the
//! file.
//!
//! Begin with [`Jpeg::read`]. To hide data, [`Jpeg::write`] changes single coefficients and leaves
//! no other traces. To mark a picture, [`Jpeg::with_changes`] changes the brightness of pixels.

mod decode;
mod encode;
mod file;
mod frame;
mod huffman;
mod samples;
pub(crate) mod segments;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use encode::{
    Blocks, Changed, Counter, ScanWriter, encode_ac, encode_interval, patch_interval,
    write_interval,
};
use file::{File, FileTable, Part, unstuff};
use frame::Scan;
use huffman::{Codes, Counts, HuffmanTable};

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum JpegError {
    #[error("the file is not a JPEG")]
    NotJpeg,
    #[error("the JPEG ends too early")]
    Truncated,
    #[error("the JPEG is damaged: {0}")]
    Damaged(&'static str),
    #[error("this kind of JPEG is not supported: {0}")]
    Unsupported(&'static str),
    #[error("the picture has {pixels} pixels; at most {pixels_max} are allowed")]
    TooLarge { pixels: u64, pixels_max: u64 },
    /// `places` are indices into `Plane::values`, and never empty. The caller must leave these
    /// coefficients as they were, and try again.
    #[error("the Huffman tables of the JPEG have no code for {} changed coefficients", places.len())]
    Uncodable { places: Vec<usize> },
}

/// The brightness of a picture, as coefficients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plane {
    /// Blocks that hold samples of the picture. Padding blocks are not included.
    pub blocks_wide: usize,
    pub blocks_high: usize,
    /// 64 coefficients for each block: blocks from left to right, then down; coefficients row by
    /// row, so the index in a block is 8 * vertical frequency + horizontal frequency.
    pub values: Vec<i16>,
    /// The quantisation steps, row by row.
    pub steps: [u16; 64],
}

/// The largest coefficient of a JPEG with 8 bits per sample. The smallest is -1023 for AC and -1024
/// for DC.
const COEFFICIENT_MAX: i16 = 1023;

/// A JPEG file that was read once and can be written many times.
pub struct Jpeg {
    bytes: Vec<u8>,
    /// Its luma coefficients are only those of the padding blocks. `luma` has the others.
    file: File,
    luma: Plane,
}

impl Jpeg {
    /// Reads a baseline, extended sequential or progressive JPEG.
    pub fn read(bytes: &[u8], pixels_max: u64) -> Result<Jpeg, JpegError> {
        let mut file = File::read(bytes, pixels_max)?;
        let component = &file.frame.components[0];
        let (blocks_wide, blocks_high) = (component.blocks_wide, component.blocks_high);
        let padding = file.coefficients[0].split_off(blocks_wide * blocks_high * 64);
        let values = std::mem::replace(&mut file.coefficients[0], padding);
        let luma = Plane { blocks_wide, blocks_high, values, steps: file.luma_steps };
        Ok(Jpeg { bytes: bytes.to_vec(), file, luma })
    }

    pub fn width(&self) -> u16 {
        self.file.frame.width
    }

    pub fn height(&self) -> u16 {
        self.file.frame.height
    }

    /// Returns the first component: brightness, unless the file holds RGB or CMYK.
    pub fn luma(&self) -> &Plane {
        &self.luma
    }

    /// Returns the file with some luma AC coefficients changed. Each change is an index into
    /// `Plane::values` and the new value, from -1023 to 1023. All bytes that do not depend on the
    /// changes stay the same.
    ///
    /// The Huffman tables stay too, unless the encoder computed them from the coefficients. Then
    /// this function computes new ones, because the old tables would reveal the changes.
    ///
    /// Fails with [`JpegError::Uncodable`] if the caller must take some changes back.
    pub fn write(&self, changes: &[(usize, i16)]) -> Result<Vec<u8>, JpegError> {
        let changed = self.changed_blocks(changes)?;
        let scan = self.luma_scan();
        let table = scan.and_then(|scan| self.luma_table(scan, &changed));
        let writer = match (scan, table) {
            (Some((scan, _)), Some(None)) => self.patch(scan, &changed),
            (scan, table) => {
                let mut luma = self.luma.values.clone();
                changes.iter().for_each(|&(place, value)| luma[place] = value);
                let blocks = self.blocks(&luma, &self.file.coefficients[0]);
                let tables = match (scan, table) {
                    (Some((_, index)), Some(new)) => {
                        let mut tables = vec![None; self.file.tables.len()];
                        tables[index] = new;
                        tables
                    }
                    _ => self.new_tables(&blocks, false),
                };
                self.encode(&blocks, &tables)
            }
        };
        if writer.uncodable.is_empty() {
            return Ok(writer.bytes);
        }
        // The writer knows only in which blocks a Huffman code was missing. Every change there may
        // be the cause.
        let blocks: BTreeSet<usize> = writer.uncodable.into_iter().flatten().collect();
        let places = changes.iter().map(|&(place, _)| place);
        let places: Vec<usize> = places.filter(|place| blocks.contains(&(place / 64))).collect();
        if places.is_empty() {
            return Err(JpegError::Unsupported("its Huffman tables lack common codes"));
        }
        Err(JpegError::Uncodable { places })
    }

    /// Returns the file with other luma coefficients, DC included. `luma` has the layout of
    /// `Plane::values`. Values that the format does not allow become the nearest allowed ones.
    ///
    /// Computes new Huffman tables where the old ones lack a code, or where the encoder computed
    /// them from luma AC coefficients.
    pub fn rewrite(&self, mut luma: Vec<i16>) -> Vec<u8> {
        assert_eq!(luma.len(), self.luma.values.len(), "the number of coefficients differs");
        let mut padding = self.file.coefficients[0].clone();
        for block in luma.as_chunks_mut::<64>().0.iter_mut().chain(padding.as_chunks_mut().0) {
            let dc = block[0].clamp(-COEFFICIENT_MAX - 1, COEFFICIENT_MAX);
            *block = block.map(|value| value.clamp(-COEFFICIENT_MAX, COEFFICIENT_MAX));
            block[0] = dc;
        }
        // Most files have all codes, so the first try is enough.
        let blocks = self.blocks(&luma, &padding);
        let writer = self.encode(&blocks, &self.new_tables(&blocks, false));
        if writer.uncodable.is_empty() {
            return writer.bytes;
        }
        self.encode(&blocks, &self.new_tables(&blocks, true)).bytes
    }

    fn blocks<'a>(&'a self, luma: &'a [i16], luma_padding: &'a [i16]) -> Blocks<'a> {
        let [luma, luma_padding] = [luma, luma_padding].map(|values| values.as_chunks().0);
        Blocks { luma, luma_padding, others: &self.file.coefficients }
    }

    /// Writes the whole file. `new_tables` has a Huffman table for each one that changes.
    fn encode(&self, blocks: &Blocks, new_tables: &[Option<HuffmanTable>]) -> ScanWriter {
        let frame = &self.file.frame;
        let table =
            |index: usize| new_tables[index].as_ref().unwrap_or(&self.file.tables[index].table);
        let codes: Vec<Codes> =
            (0..new_tables.len()).map(|index| Codes::new(table(index))).collect();
        let is_new = |index: usize| new_tables.get(index).is_some_and(Option::is_some);

        let mut writer = ScanWriter::default();
        writer.bytes.reserve(self.bytes.len() + self.bytes.len() / 16);
        let mut copied = 0;
        for part in &self.file.parts {
            match part {
                Part::Tables { bytes, tables } => {
                    let mut segment = vec![0, 0];
                    for index in tables.clone() {
                        segment.push(self.file.tables[index].name);
                        segment.extend_from_slice(&table(index).lengths);
                        segment.extend_from_slice(&table(index).symbols);
                    }
                    let length = segment.len() as u16;
                    segment[..2].copy_from_slice(&length.to_be_bytes());
                    writer.bytes.extend_from_slice(&self.bytes[copied..bytes.start]);
                    writer.bytes.extend_from_slice(&segment);
                    copied = bytes.end;
                }
                Part::Scan(scan) => {
                    let changes = scan.components.iter().any(|used| {
                        used.index == 0 || is_new(used.dc_table) || is_new(used.ac_table)
                    });
                    if !changes {
                        continue;
                    }
                    for (interval, units) in scan.intervals.iter().zip(frame.intervals(scan)) {
                        let bytes = &interval.bytes;
                        writer.bytes.extend_from_slice(&self.bytes[copied..bytes.start]);
                        write_interval(frame, scan, units, blocks, &codes, &mut writer);
                        copied = bytes.end;
                    }
                }
            }
        }
        writer.bytes.extend_from_slice(&self.bytes[copied..]);
        writer
    }

    /// Groups the changes by block, in the order of the file. Refuses changes of DC coefficients,
    /// and values that the format does not allow.
    fn changed_blocks(&self, changes: &[(usize, i16)]) -> Result<Vec<Changed>, JpegError> {
        let is_refused = |&(place, value): &(usize, i16)| {
            place % 64 == 0 || value.unsigned_abs() > COEFFICIENT_MAX as u16
        };
        let refused = changes.iter().filter(|change| is_refused(change)).map(|&(place, _)| place);
        let refused: Vec<usize> = refused.collect();
        if !refused.is_empty() {
            return Err(JpegError::Uncodable { places: refused });
        }
        let old = self.luma.values.as_chunks::<64>().0;
        let mut blocks: BTreeMap<usize, [i16; 64]> = BTreeMap::new();
        for &(place, value) in changes {
            blocks.entry(place / 64).or_insert_with(|| old[place / 64])[place % 64] = value;
        }
        let codes = |place: usize| self.file.luma_codes.get(place).cloned().unwrap_or_default();
        let changed = |(place, block)| Changed { place, block, codes: codes(place) };
        let mut changed: Vec<Changed> = blocks.into_iter().map(changed).collect();
        changed.sort_by_key(|changed| changed.codes.start);
        Ok(changed)
    }

    /// Returns the only scan with luma coefficients, and the index of its luma AC table. Returns
    /// `None` for a progressive file, which has several such scans.
    fn luma_scan(&self) -> Option<(&Scan, usize)> {
        let mut scans = self.file.parts.iter().filter_map(|part| match part {
            Part::Scan(scan) => Some((scan, scan.luma()?.ac_table)),
            Part::Tables { .. } => None,
        });
        scans.next().filter(|_| !self.file.frame.progressive)
    }

    /// Returns the luma AC table that the encoder would compute with the `changed` blocks, or
    /// `Some(None)` if the old table stays. Returns `None` if the encoder coded the old blocks in
    /// another way than this module. Then the counts cannot be corrected, only computed anew.
    fn luma_table(
        &self,
        (_, table): (&Scan, usize),
        changed: &[Changed],
    ) -> Option<Option<HuffmanTable>> {
        let table = &self.file.tables[table];
        if !table.optimal {
            return Some(None);
        }
        let old_blocks = self.luma.values.as_chunks::<64>().0;
        let (mut old, mut new) = (Counter::new(1), Counter::new(1));
        for Changed { place, block, .. } in changed {
            encode_ac(&old_blocks[*place], &mut old);
            encode_ac(block, &mut new);
        }
        let mut counts = table.counts;
        for (count, (old, new)) in counts.iter_mut().zip(old.counts[0].iter().zip(new.counts[0])) {
            *count = (*count + new).checked_sub(*old)?;
        }
        let best = HuffmanTable::optimal(&counts);
        Some((best != table.table).then_some(best))
    }

    /// Writes a sequential file in which only some blocks `changed`, and copies all other codes.
    /// This is much faster than [`Jpeg::encode`].
    fn patch(&self, scan: &Scan, changed: &[Changed]) -> ScanWriter {
        let codes: Vec<Codes> =
            self.file.tables.iter().map(|table| Codes::new(&table.table)).collect();
        let mut writer = ScanWriter::default();
        writer.bytes.reserve(self.bytes.len() + self.bytes.len() / 16);
        let (mut copied, mut left, mut unstuffed) = (0, changed, Vec::new());
        for interval in &scan.intervals {
            let here = left.partition_point(|one| one.codes.start < interval.bytes.end * 8);
            let (changed, others) = left.split_at(here);
            left = others;
            if !changed.is_empty() {
                writer.bytes.extend_from_slice(&self.bytes[copied..interval.bytes.start]);
                copied = interval.bytes.end;
                unstuff(&self.bytes[interval.bytes.start..], &mut unstuffed)
                    .expect("the file was read before");
                patch_interval(scan, interval, &unstuffed, changed, &codes, &mut writer);
            }
        }
        writer.bytes.extend_from_slice(&self.bytes[copied..]);
        writer
    }

    /// Returns a new table for each table that the encoder computed from luma AC coefficients. If
    /// `complete`, also replaces tables that lack a code. `None` means that the old table stays.
    fn new_tables(&self, blocks: &Blocks, complete: bool) -> Vec<Option<HuffmanTable>> {
        let tables = &self.file.tables;
        let is_optimal = |index: usize| tables.get(index).is_some_and(|table| table.optimal);
        let mut counter = Counter::new(tables.len());
        for part in &self.file.parts {
            let Part::Scan(scan) = part else { continue };
            if complete || scan.components.iter().any(|used| is_optimal(used.ac_table)) {
                for units in self.file.frame.intervals(scan) {
                    encode_interval(&self.file.frame, scan, units, blocks, &mut counter);
                }
            }
        }
        let new_table = |(old, counts): (&FileTable, &Counts)| {
            let has_code = |symbol: u8| old.table.symbols.contains(&symbol);
            let lacks_code =
                || (0..=255).any(|symbol| counts[usize::from(symbol)] > 0 && !has_code(symbol));
            (old.optimal || complete && lacks_code()).then(|| HuffmanTable::optimal(counts))
        };
        tables.iter().zip(&counter.counts).map(new_table).collect()
    }
}
