//! Splits a JPEG into marker segments, enforces the scan limit, and strips metadata.
//!
//! A progressive JPEG may have any number of scans (ITU-T T.81, B.2.1). An empty scan takes only a
//! few bytes, but costs the decoder a pass over the whole image.

use std::ops::Range;

use image::metadata::Orientation;

use crate::limits::JPEG_SCANS_MAX;

const MARKER: u8 = 0xff;
/// Start of scan.
const SOS: u8 = 0xda;
/// End of the image.
const EOI: u8 = 0xd9;
/// JFIF.
const APP0: u8 = 0xe0;
/// EXIF and XMP.
const APP1: u8 = 0xe1;
/// Colour profiles.
const APP2: u8 = 0xe2;
/// Adobe's colour transforms.
const APP14: u8 = 0xee;
const APP15: u8 = 0xef;
const COMMENT: u8 = 0xfe;

/// The size of a JFIF segment's content, without the thumbnail that may follow.
const JFIF_BYTES: usize = 14;

/// A marker of a JPEG, with its segment if it has one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Segment {
    /// The second byte of the marker.
    pub kind: u8,
    /// The byte range of marker and segment. It may extend past the end of a truncated file.
    pub bytes: Range<usize>,
}

/// Returns false if the file has more than [`JPEG_SCANS_MAX`] scans. Ignores all other errors: the
/// decoder reports them.
pub(crate) fn is_within_scan_limit(file: &[u8]) -> bool {
    segments(file).filter(|segment| segment.kind == SOS).count() <= JPEG_SCANS_MAX
}

/// Iterates over the segments after SOI, up to EOI or the first parse error.
fn segments(file: &[u8]) -> impl Iterator<Item = Segment> {
    std::iter::successors(next_segment(file, 2), |last| match last.kind {
        EOI => None,
        _ => next_segment(file, last.bytes.end),
    })
}

/// Returns the first marker at or after the offset `from` (ITU-T T.81, B.1.1), or `None` if the
/// file ends before it. Skips entropy-coded data, stuffed bytes and fill bytes.
pub(super) fn next_segment(file: &[u8], from: usize) -> Option<Segment> {
    let is_marker = |pair: &[u8]| pair[0] == MARKER && !matches!(pair[1], 0x00 | MARKER);
    let start = from + file.get(from..)?.windows(2).position(is_marker)?;
    let kind = file[start + 1];
    // TEM, RSTn, SOI and EOI have no length field.
    let length = match kind {
        0x01 | 0xd0..=EOI => 0,
        _ => usize::from(u16::from_be_bytes(*file[start + 2..].first_chunk()?)),
    };
    Some(Segment { kind, bytes: start..start + 2 + length })
}

/// Returns the JPEG without comments, camera data, thumbnails and data after EOI. Preserves colour
/// information and orientation.
pub(crate) fn strip_metadata(file: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(file.len());
    let mut copied = 0;
    for Segment { kind, bytes } in segments(file) {
        if kind == EOI {
            out.extend_from_slice(&file[copied..bytes.end]);
            return out;
        }
        let content = file.get(bytes.start + 4..bytes.end).unwrap_or_default();
        let keep = match kind {
            APP0 => content.starts_with(b"JFIF\0") && content.len() <= JFIF_BYTES,
            APP2 => content.starts_with(b"ICC_PROFILE\0"),
            APP14 => content.starts_with(b"Adobe"),
            APP1..=APP15 | COMMENT => false,
            _ => true,
        };
        if !keep {
            out.extend_from_slice(&file[copied..bytes.start]);
            copied = bytes.end.min(file.len());
            if kind == APP0 && content.starts_with(b"JFIF\0") {
                // The last two bytes are the width and height of the thumbnail.
                out.extend_from_slice(b"\xff\xe0\0\x10");
                out.extend_from_slice(&content[..JFIF_BYTES - 2]);
                out.extend_from_slice(&[0, 0]);
            }
            if let Some(exif) = content.strip_prefix(b"Exif\0\0")
                && let Some(orientation) = Orientation::from_exif_chunk(exif)
                && orientation != Orientation::NoTransforms
            {
                out.extend_from_slice(&orientation_segment(orientation));
            }
        }
    }
    out.extend_from_slice(&file[copied..]);
    out
}

/// Returns an EXIF segment with an orientation and nothing else.
fn orientation_segment(orientation: Orientation) -> Vec<u8> {
    // An APP1 header, then a big-endian TIFF with one SHORT entry: orientation (tag 0x112).
    let mut segment =
        b"\xff\xe1\0\x22Exif\0\0MM\0*\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01".to_vec();
    segment.extend_from_slice(&[0, orientation.to_exif(), 0, 0, 0, 0, 0, 0]);
    segment
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::imaging::ImageError;
    use crate::imaging::decode::ImageFile;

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
            assert_eq!(is_within_scan_limit(&jpeg(scans)), ok, "{scans}");
        }
        let file = jpeg(JPEG_SCANS_MAX);
        for end in 0..file.len() {
            assert!(is_within_scan_limit(&file[..end]));
        }
    }

    #[test]
    fn stripping_metadata_preserves_orientation() {
        let segment = |kind: u8, content: &[u8]| {
            let length = (content.len() as u16 + 2).to_be_bytes();
            [&[0xff, kind], &length[..], content].concat()
        };
        let rotated = orientation_segment(Orientation::Rotate90);
        let camera = [&rotated[4..], b"made in Paris"].concat();
        let jfif = segment(APP0, b"JFIF\0\x01\x02\x01\0\x48\0\x48\0\0");
        let thumbnail = segment(APP0, b"JFIF\0\x01\x02\x01\0\x48\0\x48\x01\x01rgb");
        let icc = segment(APP2, b"ICC_PROFILE\0colours");
        let samples =
            [segment(SOS, b"\x01\x01\0\0\x3f\0"), b"\x12\xff\0\xff\xd9".to_vec()].concat();
        let start = b"\xff\xd8".to_vec();
        let file = [
            start.clone(),
            thumbnail,
            segment(APP1, &camera),
            icc.clone(),
            segment(COMMENT, b"JFIF\0 in a comment"),
            samples.clone(),
            b"a film".to_vec(),
        ]
        .concat();
        let expected = [start, jfif, rotated, icc, samples].concat();
        assert_eq!(strip_metadata(&file), expected);
        assert_eq!(strip_metadata(&expected), expected);
        for end in 0..file.len() {
            assert!(strip_metadata(&file[..end]).len() <= end.max(40));
        }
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
