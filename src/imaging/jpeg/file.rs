//! Parses the marker segments of a JPEG (ITU-T T.81, B.2), and passes scan data to `decode`.

use std::ops::Range;

use super::JpegError;
use super::decode::{BitReader, DecodingTable, IntervalEnd, decode_interval};
use super::frame::{FrameHeader, RestartInterval, Scan, ScanComponent, ScanKind, ZIGZAG};
use super::huffman::{HuffmanTable, LookupTable, SymbolCounts};
use super::segments::{Segment, next_segment};
use crate::limits::JPEG_SCANS_MAX;

const _: () = assert!(JPEG_SCANS_MAX <= 64, "`Parser::table_uses` has one bit for each scan");

/// Limits the number of Huffman tables, so that they always fit into one DHT segment.
const TABLES_MAX: usize = 200;

/// Limits the number of restart intervals, beyond one per 8x8 block, and so their memory.
const EXTRA_INTERVALS_MAX: usize = 1 << 16;

/// How much of a file to decode.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ParseMode {
    /// All components. Corrupt data is an error.
    #[default]
    Strict,
    /// Only the luma coefficients. Corrupt data is skipped. The result cannot be encoded again.
    Luma,
    /// Like [`Self::Luma`], but for all components.
    Tolerant,
    /// Only the segments up to the first scan header.
    Header,
}

/// A part of the file that may change with the luma coefficients. All other bytes are copied.
pub(super) enum Section {
    /// A DHT segment, without its marker.
    Tables {
        bytes: Range<usize>,
        tables: Range<usize>,
    },
    Scan(Scan),
}

/// A Huffman table of the file, with its usage statistics.
pub(super) struct TableEntry {
    /// The table class (high nibble) and destination (low nibble).
    pub id: u8,
    pub table: HuffmanTable,
    /// True if this is a luma AC table that the original encoder optimised for the image.
    pub optimal: bool,
    /// How often the file uses each symbol.
    pub counts: SymbolCounts,
}

impl TableEntry {
    /// Returns a table with a code for each symbol of a sequential scan, or `None` if this is one.
    pub fn completed(&self) -> Option<HuffmanTable> {
        let is_valid = |symbol: &u8| match self.id >> 4 {
            0 => *symbol <= 11,
            _ => matches!(symbol & 15, 1..=10) || matches!(symbol, 0x00 | 0xF0),
        };
        let mut counts = self.counts;
        (0..=255).filter(is_valid).for_each(|symbol| counts[usize::from(symbol)] += 1);
        let is_complete = (0..=255).filter(is_valid).all(|it| self.table.symbols.contains(&it));
        (!is_complete).then(|| HuffmanTable::optimal(&counts))
    }
}

/// The structure and quantised DCT coefficients of a JPEG file.
pub(super) struct ParsedFile {
    pub frame: FrameHeader,
    pub tables: Vec<TableEntry>,
    pub sections: Vec<Section>,
    /// The coefficients of each component, indexed as in [`FrameHeader::for_each_block`].
    pub coefficients: Vec<Vec<i16>>,
    /// The bit range of each luma block's AC codes; empty for a progressive file. A position is the
    /// restart interval's file offset in bits, plus the bit offset in its unstuffed data.
    pub luma_codes: Vec<Range<usize>>,
    pub luma_steps: [u16; 64],
    /// The steps of the second and the third component, unless they are missing.
    pub chroma_steps: [Option<[u16; 64]>; 2],
    /// Whether a JFIF or Adobe marker declares the first component to be luma. `None` if the file
    /// has neither marker.
    pub declares_luma: Option<bool>,
    /// If the file ends without an EOI marker: the offset at which that belongs.
    pub missing_eoi: Option<usize>,
    /// True if a restart interval has unused data, which usually means that it is corrupt.
    pub has_stray_data: bool,
    /// The first error that was skipped.
    pub skipped_error: Option<JpegError>,
}

impl ParsedFile {
    /// Parses all segments and decodes all scans.
    pub fn read(bytes: &[u8], pixels_max: u64, mode: ParseMode) -> Result<ParsedFile, JpegError> {
        Parser::run(bytes, pixels_max, mode)?.finish()
    }

    /// Parses the segments up to the first scan, and returns the frame header.
    pub fn read_luma_header(bytes: &[u8]) -> Result<FrameHeader, JpegError> {
        let parser = Parser::run(bytes, u64::MAX, ParseMode::Header)?;
        let frame = parser.frame.ok_or(JpegError::Truncated)?;
        frame.check_luma(parser.declares_luma).map(|()| frame)
    }
}

#[derive(Default)]
struct Parser<'a> {
    bytes: &'a [u8],
    position: usize,
    pixels_max: u64,
    mode: ParseMode,
    has_eoi: bool,
    has_stray_data: bool,
    skipped_error: Option<JpegError>,
    intervals: usize,
    frame: Option<FrameHeader>,
    tables: Vec<TableEntry>,
    decoding: Vec<DecodingTable>,
    /// Maps a table id to its latest definition in `tables`.
    current_tables: [Option<usize>; 32],
    /// For each table, a bitmask of the scans that use it.
    table_uses: Vec<u64>,
    quant_tables: [Option<[u16; 64]>; 4],
    /// The quantisation table that each component had at its first scan.
    steps: [Option<[u16; 64]>; 4],
    declares_luma: Option<bool>,
    restart_interval: usize,
    scans: usize,
    sections: Vec<Section>,
    coefficients: Vec<Vec<i16>>,
    luma_codes: Vec<Range<usize>>,
    /// The number of low bits not yet decoded, indexed `[component][coefficient]`. `None` before
    /// the coefficient's first scan.
    low_bits: Vec<[Option<u32>; 64]>,
    unstuffed: Vec<u8>,
}

impl<'a> Parser<'a> {
    /// Parses the segments of `bytes`.
    fn run(bytes: &'a [u8], pixels_max: u64, mode: ParseMode) -> Result<Self, JpegError> {
        if !bytes.starts_with(&[0xFF, 0xD8]) {
            return Err(JpegError::NotJpeg);
        }
        let low_bits = vec![[None; 64]; 4];
        let mut parser = Self { bytes, position: 2, pixels_max, mode, low_bits, ..Self::default() };
        loop {
            match parser.read_segment() {
                Ok(true) => {}
                Ok(false) => return Ok(parser),
                Err(error) if parser.coefficients.is_empty() => return Err(error),
                Err(error) => return parser.skip_or_fail(error).map(|()| parser),
            }
        }
    }

    /// Remembers `error` if the mode skips corrupt data, and returns it otherwise.
    fn skip_or_fail(&mut self, error: JpegError) -> Result<(), JpegError> {
        if !matches!(self.mode, ParseMode::Luma | ParseMode::Tolerant) {
            return Err(error);
        }
        self.skipped_error.get_or_insert(error);
        Ok(())
    }

    /// Parses one marker segment. Returns false at the end of the image.
    fn read_segment(&mut self) -> Result<bool, JpegError> {
        // Without EOI, `finish` decides whether the image is complete.
        let Some(Segment { kind: marker, bytes }) = next_segment(self.bytes, self.position) else {
            return Ok(false);
        };
        self.position = bytes.end;
        match marker {
            0xD9 => {
                self.has_eoi = true;
                return Ok(false);
            }
            0xD8 => return Err(JpegError::Corrupt("a second image begins inside the first")),
            0x01 | 0xD0..=0xD7 => return Ok(true),
            0xC3 => return Err(JpegError::Unsupported("lossless")),
            0xC5..=0xC7 | 0xDE => return Err(JpegError::Unsupported("hierarchical")),
            0xC9..=0xCB | 0xCD..=0xCF => return Err(JpegError::Unsupported("arithmetic coding")),
            _ => {}
        }
        let start = bytes.start + 2;
        let body = self.bytes.get(start..bytes.end).ok_or(JpegError::Truncated)?;
        let body = body.get(2..).ok_or(JpegError::Corrupt("a marker segment is too short"))?;
        match marker {
            0xC0..=0xC2 if self.frame.is_some() => {
                return Err(JpegError::Corrupt("the file has two frame headers"));
            }
            0xC0..=0xC2 => {
                self.frame = Some(FrameHeader::read(body, marker == 0xC2, self.pixels_max)?)
            }
            0xC4 => self.read_huffman_tables(start, body)?,
            0xDA => {
                self.read_scan(body)?;
                return Ok(self.mode != ParseMode::Header);
            }
            0xDB => self.read_quant_tables(body)?,
            0xDD => match *body {
                [high, low] => self.restart_interval = u16::from_be_bytes([high, low]).into(),
                _ => return Err(JpegError::Corrupt("the restart interval is invalid")),
            },
            // JFIF takes precedence over Adobe, as in other decoders.
            0xE0 if body.starts_with(b"JFIF\0") => self.declares_luma = Some(true),
            0xEE if body.starts_with(b"Adobe") && body.len() >= 12 => {
                self.declares_luma.get_or_insert(body[11] != 0);
            }
            _ => {}
        }
        Ok(true)
    }

    fn read_quant_tables(&mut self, mut body: &[u8]) -> Result<(), JpegError> {
        const INVALID: JpegError = JpegError::Corrupt("a quantisation table is invalid");
        while let Some((&id, rest)) = body.split_first() {
            let bytes_per_step = 1 + usize::from(id >> 4);
            let slot = self.quant_tables.get_mut(usize::from(id & 15)).ok_or(INVALID)?;
            if bytes_per_step > 2 {
                return Err(INVALID);
            }
            let (values, rest) = rest.split_at_checked(64 * bytes_per_step).ok_or(INVALID)?;
            let mut steps = [0; 64];
            for (&pos, value) in ZIGZAG.iter().zip(values.chunks_exact(bytes_per_step)) {
                steps[pos] = value.iter().fold(0, |step, &byte| step << 8 | u16::from(byte));
            }
            if steps.contains(&0) {
                return Err(INVALID);
            }
            *slot = Some(steps);
            body = rest;
        }
        Ok(())
    }

    fn read_huffman_tables(&mut self, start: usize, mut body: &[u8]) -> Result<(), JpegError> {
        let first = self.tables.len();
        while let Some((&id, rest)) = body.split_first() {
            let (table, length) = HuffmanTable::read(rest)?;
            // DC symbols have no run length in their high nibble.
            if id & 0xEC != 0 || id < 0x10 && table.symbols.iter().any(|&symbol| symbol > 15) {
                return Err(JpegError::Corrupt("a Huffman table is invalid"));
            }
            if self.tables.len() == TABLES_MAX {
                return Err(JpegError::Unsupported("too many Huffman tables"));
            }
            self.current_tables[usize::from(id)] = Some(self.tables.len());
            self.decoding
                .push(DecodingTable { lookup: LookupTable::new(&table), counts: [0; 256] });
            self.tables.push(TableEntry { id, table, optimal: false, counts: [0; 256] });
            self.table_uses.push(0);
            body = &rest[length..];
        }
        let tables = first..self.tables.len();
        if !tables.is_empty() {
            self.sections.push(Section::Tables { bytes: start..self.position, tables });
        }
        Ok(())
    }

    fn read_scan(&mut self, header: &[u8]) -> Result<(), JpegError> {
        self.scans += 1;
        if self.scans > JPEG_SCANS_MAX {
            return Err(JpegError::Unsupported("too many scans"));
        }
        let frame = self.frame.take().ok_or(JpegError::Corrupt("a scan precedes the frame"))?;
        let scan = self.read_scan_header(header, &frame);
        let result = scan.and_then(|scan| self.decode_scan(&frame, scan));
        self.frame = Some(frame);
        result
    }

    fn read_scan_header(&mut self, header: &[u8], frame: &FrameHeader) -> Result<Scan, JpegError> {
        const INVALID: JpegError = JpegError::Corrupt("a scan header is invalid");
        let (&count, rest) = header.split_first().ok_or(INVALID)?;
        let (list, rest) = rest.split_at_checked(usize::from(count) * 2).ok_or(INVALID)?;
        let &[band_first, band_last, bits] = rest else { return Err(INVALID) };
        let high_bit = u32::from(bits >> 4);
        let mut low_bit = u32::from(bits & 15);
        let mut band = usize::from(band_first)..usize::from(band_last) + 1;
        let kind = match (frame.progressive, band_first, high_bit) {
            (false, ..) => ScanKind::Sequential,
            (true, 0, 0) => ScanKind::DcFirst,
            (true, 0, _) => ScanKind::DcRefine,
            (true, _, 0) => ScanKind::AcFirst,
            (true, ..) => ScanKind::AcRefine,
        };
        match kind {
            ScanKind::Sequential => {
                band = 0..64;
                low_bit = 0;
            }
            ScanKind::DcFirst | ScanKind::DcRefine if band.end != 1 => return Err(INVALID),
            ScanKind::AcFirst | ScanKind::AcRefine if count != 1 => return Err(INVALID),
            _ => {}
        }
        if !(1..=4).contains(&count) || band.is_empty() || band.end > 64 || low_bit > 13 {
            return Err(INVALID);
        }

        let mut components = Vec::new();
        for entry in list.as_chunks::<2>().0 {
            let index = frame.component_index(entry[0]).ok_or(INVALID)?;
            let known_bits =
                if high_bit == 0 || !frame.progressive { None } else { Some(high_bit) };
            for missing in &mut self.low_bits[index][band.clone()] {
                if *missing != known_bits || known_bits.is_some_and(|bits| bits != low_bit + 1) {
                    return Err(JpegError::Corrupt("the scan sequence is invalid"));
                }
                *missing = Some(low_bit);
            }
            let steps = &mut self.steps[index];
            *steps = steps.or(self.quant_tables[frame.components[index].quant_table]);
            if index == 0 && steps.is_none() {
                return Err(JpegError::Corrupt("a quantisation table is missing"));
            }
            let mut table = |needed: bool, id: u8| {
                if !needed {
                    return Ok(usize::MAX);
                }
                let table = self.current_tables.get(usize::from(id)).copied().flatten();
                let table = table.ok_or(JpegError::Unsupported("a Huffman table is missing"))?;
                self.table_uses[table] |= 1 << (self.scans - 1);
                Ok(table)
            };
            let dc_needed = matches!(kind, ScanKind::Sequential | ScanKind::DcFirst);
            let dc_table = table(dc_needed, entry[1] >> 4)?;
            let ac_table = table(band.end > 1, 0x10 | entry[1] & 15)?;
            components.push(ScanComponent { index, dc_table, ac_table });
        }
        Ok(Scan {
            kind,
            components,
            band,
            low_bit,
            restart_interval: self.restart_interval,
            zero_padding: false,
            intervals: Vec::new(),
        })
    }

    fn decode_scan(&mut self, frame: &FrameHeader, mut scan: Scan) -> Result<(), JpegError> {
        let is_strict = self.mode == ParseMode::Strict;
        let keeps_chroma = self.mode != ParseMode::Luma;
        if self.mode == ParseMode::Header || !keeps_chroma && scan.luma().is_none() {
            return Ok(());
        }
        if self.coefficients.is_empty() {
            let blocks = |i| if keeps_chroma || i == 0 { frame.blocks_with_padding(i) } else { 0 };
            self.coefficients =
                (0..frame.components.len()).map(|index| vec![0; blocks(index) * 64]).collect();
            if is_strict && !frame.progressive {
                self.luma_codes = vec![0..0; blocks(0)];
            }
        }
        if scan.restart_interval == 0 {
            scan.restart_interval = frame.mcu_count(&scan);
        }
        for (restarts, mcus) in frame.intervals(&scan).enumerate() {
            if restarts > 0 {
                let marker = next_segment(self.bytes, self.position).ok_or(JpegError::Truncated)?;
                if marker.kind != 0xD0 + ((restarts - 1) % 8) as u8 {
                    self.skip_or_fail(JpegError::Corrupt("a restart marker is missing"))?;
                    // Skip intervals until the marker's number matches.
                    match marker.kind {
                        0xD0..=0xD7 => continue,
                        _ => break,
                    }
                }
                self.position = marker.bytes.end;
            }
            match self.decode_interval(frame, &mut scan, mcus) {
                Ok(interval) if is_strict => scan.intervals.push(interval),
                Ok(_) => {}
                Err(error) => self.skip_or_fail(error)?,
            }
            self.intervals += usize::from(is_strict);
            if self.intervals > frame.blocks_with_padding(0) + EXTRA_INTERVALS_MAX {
                return Err(JpegError::Unsupported("too many restart markers"));
            }
        }
        self.sections.push(Section::Scan(scan));
        Ok(())
    }

    /// Decodes the entropy-coded data at the current position.
    fn decode_interval(
        &mut self,
        frame: &FrameHeader,
        scan: &mut Scan,
        mcus: Range<usize>,
    ) -> Result<RestartInterval, JpegError> {
        let start = self.position;
        let data_end = start + unstuff(&self.bytes[start..], &mut self.unstuffed);
        self.position = data_end;
        let mut bits = BitReader::new(&self.unstuffed);
        let tables = &mut self.decoding;
        let coefficients = &mut self.coefficients;
        let record_codes = |pos: usize, codes: Range<usize>| {
            if let Some(range) = self.luma_codes.get_mut(pos) {
                *range = start * 8 + codes.start..start * 8 + codes.end;
            }
        };
        let decoded =
            decode_interval(frame, scan, mcus, &mut bits, tables, coefficients, record_codes);
        let is_file_end = data_end + 1 >= self.bytes.len();
        let IntervalEnd { bits_used, zero_padding } = decoded
            .and_then(|()| bits.finish())
            .map_err(|error| if is_file_end { JpegError::Truncated } else { error })?;
        scan.zero_padding |= zero_padding;
        // Exclude trailing bytes from the interval, so that they are copied unchanged.
        let rest = &self.unstuffed[bits_used.div_ceil(8)..];
        self.has_stray_data |= rest.iter().any(|&byte| byte != 0 && byte != 0xFF);
        let rest = rest.len() + rest.iter().filter(|&&byte| byte == 0xFF).count();
        Ok(RestartInterval { bytes: start..data_end - rest, bits: bits_used })
    }

    fn finish(mut self) -> Result<ParsedFile, JpegError> {
        let no_image = JpegError::Corrupt("the file has no image");
        let frame =
            self.frame.take().ok_or(if self.has_eoi { no_image } else { JpegError::Truncated })?;
        let is_complete = |bits: &[Option<u32>; 64]| bits.iter().all(|&missing| missing == Some(0));
        let components = &self.low_bits[..frame.components.len()];
        let has_all_dc = components.iter().all(|bits| bits[0].is_some());
        if !has_all_dc || !self.has_eoi && !components.iter().all(is_complete) {
            self.skip_or_fail(JpegError::Truncated)?;
        } else if self.mode == ParseMode::Strict && !is_complete(&components[0]) {
            // A change by 1 could not be stored.
            return Err(JpegError::Unsupported("its scans omit bits of the luma"));
        }
        if self.coefficients.is_empty() {
            return Err(JpegError::Truncated);
        }
        for section in &self.sections {
            let Section::Scan(scan) = section else { continue };
            if let Some(component) = scan.luma()
                && scan.band.end > 1
            {
                let best = HuffmanTable::optimal(&self.decoding[component.ac_table].counts);
                // libjpeg optimises tables per scan, so a table that several scans share does not
                // count as optimised.
                let one_scan = self.table_uses[component.ac_table].is_power_of_two();
                let table = &mut self.tables[component.ac_table];
                table.optimal = one_scan && table.table == best;
            }
        }
        for (table, decoding) in self.tables.iter_mut().zip(&self.decoding) {
            table.counts = decoding.counts;
        }
        Ok(ParsedFile {
            frame,
            tables: self.tables,
            sections: self.sections,
            coefficients: self.coefficients,
            luma_codes: self.luma_codes,
            luma_steps: self.steps[0].ok_or(JpegError::Truncated)?,
            chroma_steps: [self.steps[1], self.steps[2]],
            declares_luma: self.declares_luma,
            missing_eoi: (!self.has_eoi).then_some(self.position),
            has_stray_data: self.has_stray_data,
            skipped_error: self.skipped_error,
        })
    }
}

/// Copies the entropy-coded data up to the next marker or the end of the file into `unstuffed`,
/// without stuffed zero bytes. Returns the number of input bytes consumed.
pub(super) fn unstuff(data: &[u8], unstuffed: &mut Vec<u8>) -> usize {
    unstuffed.clear();
    let mut position = 0;
    loop {
        let rest = &data[position..];
        let length = memchr::memchr(0xFF, rest).unwrap_or(rest.len());
        if rest.get(length + 1) != Some(&0) {
            unstuffed.extend_from_slice(&rest[..length]);
            return position + length;
        }
        unstuffed.extend_from_slice(&rest[..=length]);
        position += length + 2;
    }
}
