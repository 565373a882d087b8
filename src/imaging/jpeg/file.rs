//! Interprets the segments that `segments.rs` finds. `decode.rs` decodes the data of the scans.

use std::ops::Range;

use super::JpegError;
use super::decode::{BitReader, DecodingTable, decode_interval};
use super::frame::{Frame, Interval, Scan, ScanComponent, ScanKind, ZIGZAG};
use super::huffman::{Counts, HuffmanTable, Lookup};
use super::segments::{Segment, next_segment};
use crate::limits::JPEG_SCANS_MAX;

const _: () = assert!(JPEG_SCANS_MAX <= 64, "`Parser::table_uses` has one bit for each scan");

/// This many tables fit into one marker segment, even if all have the largest size.
const TABLES_MAX: usize = 200;

/// The parts of a file that can depend on luma coefficients. All other bytes are copied.
pub(super) enum Part {
    /// A marker segment with Huffman tables, without the marker.
    Tables {
        bytes: Range<usize>,
        tables: Range<usize>,
    },
    Scan(Scan),
}

pub(super) struct FileTable {
    /// The class and the number of the table, as the file stores them.
    pub name: u8,
    pub table: HuffmanTable,
    /// True if the encoder computed this table from luma AC coefficients.
    pub optimal: bool,
    /// How often the file uses each symbol.
    pub counts: Counts,
}

pub(super) struct File {
    pub frame: Frame,
    pub tables: Vec<FileTable>,
    pub parts: Vec<Part>,
    /// The coefficients of each component. The blocks are at their places (see
    /// `Frame::for_each_block`).
    pub coefficients: Vec<Vec<i16>>,
    /// In a sequential file, where the AC codes of each luma block begin and end, in bits. A
    /// position is 8 times the start of the restart interval in the file, plus the offset in the
    /// interval's data without stuffing. So it also tells the interval.
    pub luma_codes: Vec<Range<usize>>,
    pub luma_steps: [u16; 64],
    /// Whether the first component is brightness, according to a JFIF or Adobe marker. `None` if
    /// the file has neither.
    pub marked_brightness: Option<bool>,
}

impl File {
    pub fn read(bytes: &[u8], pixels_max: u64) -> Result<File, JpegError> {
        if !bytes.starts_with(&[0xFF, 0xD8]) {
            return Err(JpegError::NotJpeg);
        }
        let mut parser = Parser {
            bytes,
            position: 2,
            pixels_max,
            frame: None,
            tables: Vec::new(),
            decoding: Vec::new(),
            current_tables: [None; 32],
            table_uses: Vec::new(),
            steps: [None; 4],
            luma_steps: None,
            marked_brightness: None,
            interval_units: 0,
            scans: 0,
            parts: Vec::new(),
            coefficients: Vec::new(),
            luma_codes: Vec::new(),
            low_bits: [[None; 64]; 4],
            unstuffed: Vec::new(),
        };
        while parser.read_segment()? {}
        parser.finish()
    }
}

struct Parser<'a> {
    bytes: &'a [u8],
    position: usize,
    pixels_max: u64,
    frame: Option<Frame>,
    tables: Vec<FileTable>,
    decoding: Vec<DecodingTable>,
    /// For each name the table that was defined last.
    current_tables: [Option<usize>; 32],
    /// For each table a bit for each scan that uses it.
    table_uses: Vec<u64>,
    steps: [Option<[u16; 64]>; 4],
    luma_steps: Option<[u16; 64]>,
    marked_brightness: Option<bool>,
    interval_units: usize,
    scans: usize,
    parts: Vec<Part>,
    coefficients: Vec<Vec<i16>>,
    luma_codes: Vec<Range<usize>>,
    /// For each component and coefficient: how many low bits are still missing. `None` before its
    /// first scan.
    low_bits: [[Option<u32>; 64]; 4],
    unstuffed: Vec<u8>,
}

impl Parser<'_> {
    /// Moves past the next marker and its segment.
    fn advance(&mut self) -> Result<Segment, JpegError> {
        let segment = next_segment(self.bytes, self.position).ok_or(JpegError::Truncated)?;
        self.position = segment.bytes.end;
        Ok(segment)
    }

    /// Reads one marker and what belongs to it. Returns false at the end of the picture.
    fn read_segment(&mut self) -> Result<bool, JpegError> {
        let Segment { kind: marker, bytes } = self.advance()?;
        match marker {
            0xD9 => return Ok(false),
            0xD8 => return Err(JpegError::Damaged("a second picture begins inside the first")),
            0x01 | 0xD0..=0xD7 => return Ok(true),
            0xC3 => return Err(JpegError::Unsupported("lossless")),
            0xC5..=0xC7 | 0xDE => return Err(JpegError::Unsupported("hierarchical")),
            0xC9..=0xCB | 0xCD..=0xCF => return Err(JpegError::Unsupported("arithmetic coding")),
            _ => {}
        }
        let start = bytes.start + 2;
        let body = self.bytes.get(start..bytes.end).ok_or(JpegError::Truncated)?;
        let body = body.get(2..).ok_or(JpegError::Damaged("a marker segment is too short"))?;
        match marker {
            0xC0..=0xC2 if self.frame.is_some() => {
                return Err(JpegError::Damaged("the file has two frame headers"));
            }
            0xC0..=0xC2 => self.frame = Some(Frame::read(body, marker == 0xC2, self.pixels_max)?),
            0xC4 => self.read_huffman_tables(start, body)?,
            0xDA => self.read_scan(body)?,
            0xDB => self.read_steps(body)?,
            0xDD => match *body {
                [high, low] => self.interval_units = u16::from_be_bytes([high, low]).into(),
                _ => return Err(JpegError::Damaged("the restart interval is invalid")),
            },
            // Decoders believe JFIF before Adobe.
            0xE0 if body.starts_with(b"JFIF\0") => self.marked_brightness = Some(true),
            0xEE if body.starts_with(b"Adobe") && body.len() >= 12 => {
                self.marked_brightness.get_or_insert(body[11] != 0);
            }
            _ => {}
        }
        Ok(true)
    }

    fn read_steps(&mut self, mut body: &[u8]) -> Result<(), JpegError> {
        const BAD: JpegError = JpegError::Damaged("a quantisation table is invalid");
        while let Some((&name, rest)) = body.split_first() {
            let bytes_per_step = 1 + usize::from(name >> 4);
            let slot = self.steps.get_mut(usize::from(name & 15)).ok_or(BAD)?;
            if bytes_per_step > 2 {
                return Err(BAD);
            }
            let (values, rest) = rest.split_at_checked(64 * bytes_per_step).ok_or(BAD)?;
            let mut steps = [0; 64];
            for (&place, value) in ZIGZAG.iter().zip(values.chunks_exact(bytes_per_step)) {
                steps[place] = value.iter().fold(0, |step, &byte| step << 8 | u16::from(byte));
            }
            if steps.contains(&0) {
                return Err(BAD);
            }
            *slot = Some(steps);
            body = rest;
        }
        Ok(())
    }

    fn read_huffman_tables(&mut self, start: usize, mut body: &[u8]) -> Result<(), JpegError> {
        let first = self.tables.len();
        while let Some((&name, rest)) = body.split_first() {
            let (table, length) = HuffmanTable::read(rest)?;
            // Only AC symbols have a run of zeros in their high bits.
            if name & 0xEC != 0 || name < 0x10 && table.symbols.iter().any(|&symbol| symbol > 15) {
                return Err(JpegError::Damaged("a Huffman table is invalid"));
            }
            if self.tables.len() == TABLES_MAX {
                return Err(JpegError::Unsupported("too many Huffman tables"));
            }
            self.current_tables[usize::from(name)] = Some(self.tables.len());
            self.decoding.push(DecodingTable { lookup: Lookup::new(&table), counts: [0; 256] });
            self.tables.push(FileTable { name, table, optimal: false, counts: [0; 256] });
            self.table_uses.push(0);
            body = &rest[length..];
        }
        let tables = first..self.tables.len();
        self.parts.push(Part::Tables { bytes: start..self.position, tables });
        Ok(())
    }

    fn read_scan(&mut self, header: &[u8]) -> Result<(), JpegError> {
        self.scans += 1;
        if self.scans > JPEG_SCANS_MAX {
            return Err(JpegError::Unsupported("too many scans"));
        }
        let frame = self.frame.take().ok_or(JpegError::Damaged("a scan precedes the frame"))?;
        if self.coefficients.is_empty() {
            self.coefficients = (0..frame.components.len())
                .map(|index| vec![0; frame.blocks_with_padding(index) * 64])
                .collect();
            if !frame.progressive {
                self.luma_codes = vec![0..0; frame.blocks_with_padding(0)];
            }
        }
        let mut scan = self.read_scan_header(header, &frame)?;
        self.decode_scan(&frame, &mut scan)?;
        self.parts.push(Part::Scan(scan));
        self.frame = Some(frame);
        Ok(())
    }

    fn read_scan_header(&mut self, header: &[u8], frame: &Frame) -> Result<Scan, JpegError> {
        const BAD: JpegError = JpegError::Damaged("a scan header is invalid");
        let (&count, rest) = header.split_first().ok_or(BAD)?;
        let (list, rest) = rest.split_at_checked(usize::from(count) * 2).ok_or(BAD)?;
        let &[band_first, band_last, bits] = rest else { return Err(BAD) };
        let (high_bit, mut low_bit) = (u32::from(bits >> 4), u32::from(bits & 15));
        let mut band = usize::from(band_first)..usize::from(band_last) + 1;
        let kind = match (frame.progressive, band_first, high_bit) {
            (false, ..) => ScanKind::Sequential,
            (true, 0, 0) => ScanKind::DcFirst,
            (true, 0, _) => ScanKind::DcRefine,
            (true, _, 0) => ScanKind::AcFirst,
            (true, ..) => ScanKind::AcRefine,
        };
        match kind {
            ScanKind::Sequential => (band, low_bit) = (0..64, 0),
            ScanKind::DcFirst | ScanKind::DcRefine if band.end != 1 => return Err(BAD),
            ScanKind::AcFirst | ScanKind::AcRefine if count != 1 => return Err(BAD),
            _ => {}
        }
        if !(1..=4).contains(&count) || band.is_empty() || band.end > 64 || low_bit > 13 {
            return Err(BAD);
        }

        let mut components = Vec::new();
        for entry in list.chunks_exact(2) {
            let index = frame.component_index(entry[0]).ok_or(BAD)?;
            let known_bits =
                if high_bit == 0 || !frame.progressive { None } else { Some(high_bit) };
            for missing in &mut self.low_bits[index][band.clone()] {
                if *missing != known_bits || known_bits.is_some_and(|bits| bits != low_bit + 1) {
                    return Err(JpegError::Damaged("the scans do not fit together"));
                }
                *missing = Some(low_bit);
            }
            if index == 0 && self.luma_steps.is_none() {
                let steps = self.steps[frame.components[0].steps];
                self.luma_steps =
                    Some(steps.ok_or(JpegError::Damaged("a quantisation table is missing"))?);
            }
            let mut table = |needed: bool, name: u8| {
                if !needed {
                    return Ok(usize::MAX);
                }
                let table = self.current_tables.get(usize::from(name)).copied().flatten();
                let table = table.ok_or(JpegError::Damaged("a Huffman table is missing"))?;
                self.table_uses[table] |= 1 << (self.scans - 1);
                Ok(table)
            };
            let dc_needed = matches!(kind, ScanKind::Sequential | ScanKind::DcFirst);
            let dc_table = table(dc_needed, entry[1] >> 4)?;
            let ac_table = table(band.end > 1, 0x10 | entry[1] & 15)?;
            components.push(ScanComponent { index, dc_table, ac_table });
        }
        let interval_units = self.interval_units;
        let (zero_padding, intervals) = (false, Vec::new());
        Ok(Scan { kind, components, band, low_bit, interval_units, zero_padding, intervals })
    }

    fn decode_scan(&mut self, frame: &Frame, scan: &mut Scan) -> Result<(), JpegError> {
        let units = frame.units(scan);
        if scan.interval_units == 0 {
            scan.interval_units = units;
        }
        for (restarts, interval) in frame.intervals(scan).enumerate() {
            if restarts > 0 && self.advance()?.kind != 0xD0 + ((restarts - 1) % 8) as u8 {
                return Err(JpegError::Damaged("a restart marker is missing"));
            }
            let data = unstuff(&self.bytes[self.position..], &mut self.unstuffed)?;
            let mut bits = BitReader::new(&self.unstuffed);
            let (tables, coefficients) = (&mut self.decoding, &mut self.coefficients);
            let (luma_codes, before) = (&mut self.luma_codes, self.position * 8);
            let remember = |place: usize, codes: Range<usize>| {
                luma_codes[place] = before + codes.start..before + codes.end;
            };
            decode_interval(frame, scan, interval, &mut bits, tables, coefficients, remember)?;
            let (used, zero_padding) = bits.finish()?;
            scan.zero_padding |= zero_padding;
            // Leave the bytes after the last code out of the interval: they are copied unchanged.
            let rest = &self.unstuffed[used.div_ceil(8)..];
            let rest = rest.len() + rest.iter().filter(|&&byte| byte == 0xFF).count();
            let end = self.position + data - rest;
            scan.intervals.push(Interval { bytes: self.position..end, bits: used });
            self.position = end;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<File, JpegError> {
        let frame = self.frame.ok_or(JpegError::Damaged("the file has no picture"))?;
        // Without every bit of the luma coefficients, some of them cannot change by 1.
        if self.low_bits[0].iter().any(|&missing| missing != Some(0)) {
            return Err(JpegError::Truncated);
        }
        for part in &self.parts {
            let Part::Scan(scan) = part else { continue };
            let luma = scan.luma();
            if let Some(used) = luma.filter(|_| scan.band.end > 1) {
                let best = HuffmanTable::optimal(&self.decoding[used.ac_table].counts);
                // libjpeg computes a table for each scan.
                let one_scan = self.table_uses[used.ac_table].is_power_of_two();
                let table = &mut self.tables[used.ac_table];
                table.optimal = one_scan && table.table == best;
            }
        }
        for (table, decoding) in self.tables.iter_mut().zip(&self.decoding) {
            table.counts = decoding.counts;
        }
        Ok(File {
            frame,
            tables: self.tables,
            parts: self.parts,
            coefficients: self.coefficients,
            luma_codes: self.luma_codes,
            luma_steps: self.luma_steps.ok_or(JpegError::Truncated)?,
            marked_brightness: self.marked_brightness,
        })
    }
}

/// Copies the data up to the next marker to `unstuffed`, without the zeros that follow each 0xFF.
/// Returns the length of the data in the file.
pub(super) fn unstuff(data: &[u8], unstuffed: &mut Vec<u8>) -> Result<usize, JpegError> {
    unstuffed.clear();
    let mut position = 0;
    loop {
        while let Some(next) = data[position..].first_chunk::<8>()
            && !has_ff(u64::from_ne_bytes(*next))
        {
            unstuffed.extend_from_slice(next);
            position += 8;
        }
        match data[position..] {
            [0xFF, 0, ..] => {
                unstuffed.push(0xFF);
                position += 2;
            }
            [0xFF, _, ..] => return Ok(position),
            [0xFF] | [] => return Err(JpegError::Truncated),
            [byte, ..] => {
                unstuffed.push(byte);
                position += 1;
            }
        }
    }
}

/// Returns true if one of the 8 bytes is 0xFF.
pub(super) fn has_ff(bytes: u64) -> bool {
    const ONES: u64 = 0x0101_0101_0101_0101;
    (!bytes).wrapping_sub(ONES) & bytes & (ONES << 7) != 0
}
