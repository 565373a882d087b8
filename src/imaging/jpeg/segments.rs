//! Splits a JPEG into marker segments, and enforces the limits on scans and tables.
//!
//! A progressive JPEG may have any number of scans (ITU-T T.81, B.2.1). An empty scan takes only a
//! few bytes, but costs the decoder a pass over the whole image.

use std::ops::Range;

use crate::limits::{JPEG_SCANS_MAX, JPEG_TABLE_BYTES_MAX};

const MARKER: u8 = 0xff;
// Markers (ITU-T T.81, table B.1).
/// Start of scan.
pub(crate) const SOS: u8 = 0xda;
/// End of the image.
pub(crate) const EOI: u8 = 0xd9;
pub(crate) const DHT: u8 = 0xc4;
pub(crate) const SOI: u8 = 0xd8;
pub(crate) const DQT: u8 = 0xdb;
pub(crate) const DNL: u8 = 0xdc;
pub(crate) const DRI: u8 = 0xdd;
pub(crate) const APP0: u8 = 0xe0;
pub(crate) const APP1: u8 = 0xe1;
pub(crate) const APP2: u8 = 0xe2;
/// JUMBF boxes (ISO 19566-5).
pub(crate) const APP11: u8 = 0xeb;
pub(crate) const APP13: u8 = 0xed;
pub(crate) const APP14: u8 = 0xee;
pub(crate) const COMMENT: u8 = 0xfe;

/// A marker of a JPEG, with its segment if it has one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Segment {
    /// The second byte of the marker.
    pub kind: u8,
    /// The byte range of marker and segment. It may extend past the end of a truncated file.
    pub bytes: Range<usize>,
}

impl Segment {
    /// Returns the bytes after the length field. They are empty if `file` ends within the segment.
    pub fn content<'a>(&self, file: &'a [u8]) -> &'a [u8] {
        file.get(self.bytes.start + 4..self.bytes.end).unwrap_or_default()
    }
}

/// Checks the file against [`JPEG_SCANS_MAX`] and [`JPEG_TABLE_BYTES_MAX`]. Ignores all other
/// errors: the decoder reports them.
pub(crate) fn check_limits(file: &[u8]) -> Result<(), String> {
    let mut scans = 0;
    let mut table_bytes = 0;
    for segment in segments(file) {
        match segment.kind {
            SOS => scans += 1,
            DHT | DQT => table_bytes += segment.bytes.len(),
            _ => {}
        }
    }
    if scans > JPEG_SCANS_MAX {
        return Err(format!("more than {JPEG_SCANS_MAX} scans"));
    }
    if table_bytes > JPEG_TABLE_BYTES_MAX {
        return Err(format!("more than {JPEG_TABLE_BYTES_MAX} bytes of tables"));
    }
    Ok(())
}

/// Iterates over the segments after SOI, up to EOI or the first parse error.
pub(crate) fn segments(file: &[u8]) -> impl Iterator<Item = Segment> {
    std::iter::successors(next_segment(file, 2), |last| match last.kind {
        EOI => None,
        _ => next_segment(file, last.bytes.end),
    })
}

/// Returns the first marker at or after the offset `from` (ITU-T T.81, B.1.1), or `None` if the
/// file ends before it. Skips entropy-coded data, stuffed bytes and fill bytes.
pub(crate) fn next_segment(file: &[u8], from: usize) -> Option<Segment> {
    let rest = file.get(from..)?;
    let is_marker = |at: &usize| !matches!(rest.get(at + 1), None | Some(&(0x00 | MARKER)));
    let start = from + memchr::memchr_iter(MARKER, rest).find(is_marker)?;
    let kind = file[start + 1];
    // TEM, RSTn, SOI and EOI have no length field.
    let length = match kind {
        0x01 | 0xd0..=EOI => 0,
        _ => usize::from(u16::from_be_bytes(*file[start + 2..].first_chunk()?)),
    };
    Some(Segment { kind, bytes: start..start + 2 + length })
}

/// Appends a segment whose content is the concatenation of `parts`.
///
/// # Panics
/// If the content exceeds 65,533 bytes. The limits of the containers rule that out.
pub(crate) fn write_segment(kind: u8, parts: &[&[u8]], out: &mut Vec<u8>) {
    let size = 2 + parts.iter().map(|part| part.len()).sum::<usize>();
    out.extend([MARKER, kind]);
    out.extend(u16::try_from(size).expect("containers fit in a segment").to_be_bytes());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ImageError;
    use crate::decode::ImageFile;

    /// Returns a JPEG skeleton with `scans` scans, and with more SOS markers inside a thumbnail.
    fn jpeg(scans: usize) -> Vec<u8> {
        let mut file = b"\xff\xd8".to_vec();
        let thumbnail = [b"\xff\xda".repeat(500), vec![0; 4]].concat();
        file.extend_from_slice(b"\xff\xe1");
        file.extend_from_slice(&(thumbnail.len() as u16 + 2).to_be_bytes());
        file.extend_from_slice(&thumbnail);
        for _ in 0..scans {
            file.extend_from_slice(b"\xff\xda\0\x08\x01\x01\0\0\x3f\0");
            // Entropy-coded data with a stuffed byte and a restart marker.
            file.extend_from_slice(b"\x12\x34\xff\0\x56\xff\xd0\x78");
        }
        file.extend_from_slice(b"\xff\xd9");
        // Anything may follow the end of the image.
        file.extend_from_slice(&b"\xff\xda\0\x02".repeat(1000));
        file
    }

    #[test]
    fn only_real_scans_are_counted() {
        for (scans, ok) in
            [(0, true), (1, true), (JPEG_SCANS_MAX, true), (JPEG_SCANS_MAX + 1, false)]
        {
            assert_eq!(check_limits(&jpeg(scans)).is_ok(), ok, "{scans}");
        }
        let file = jpeg(JPEG_SCANS_MAX);
        for end in 0..file.len() {
            assert!(check_limits(&file[..end]).is_ok());
        }
    }

    #[test]
    fn table_bomb_is_rejected_before_decoding() {
        let table = [b"\xff\xc4\0\x14\x10\x01".as_slice(), &[0; 16]].concat();
        let tables = table.repeat(JPEG_TABLE_BYTES_MAX / table.len() + 1);
        let bomb = [b"\xff\xd8", tables.as_slice(), &jpeg(1)[2..]].concat();
        let error = crate::decode::probe(&bomb).unwrap_err().to_string();
        assert!(error.contains("bytes of tables"), "{error}");
    }

    /// A large image with far more scans than allowed.
    #[test]
    fn scan_bomb_is_rejected_before_decoding() {
        let mut bomb = b"\xff\xd8".to_vec();
        bomb.extend_from_slice(b"\xff\xc2\0\x0b\x08\x1f\xff\x1f\xff\x01\x01\x11\0");
        bomb.extend_from_slice(&b"\xff\xda\0\x08\x01\x01\0\x01\x01\0\0".repeat(100_000));
        let result = ImageFile::open(&bomb).map(drop);
        assert!(matches!(result, Err(ImageError::NotAnImage { cause }) if cause.contains("scans")));
    }
}
