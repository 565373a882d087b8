//! Keeps the lengths and offsets in a camera's Exif data true after an embed.
//!
//! Nikon's maker note states the length of the scan, and Samsung's the offset of a preview behind
//! the image. A stale number shows that the file was changed. This module knows no camera: it looks
//! for the old values themselves.

use std::ops::Range;

use memchr::memmem;

use super::attachments::{appended_images, header, primary_end};
use super::ifd::{EXIF_POINTER, FIRST_POINTER, Tiff};
use crate::jpeg::segments::{APP1, DQT, SOS, Segment, segments};

const MAKER_NOTE: u16 = 0x927c;
/// The marker, the length and the identifier that precede the TIFF structure of an Exif segment.
const EXIF_PREFIX_BYTES: usize = 10;
/// Outside of the maker note, a smaller number is something else, such as the width of the image.
const DISTINCTIVE_MIN: u32 = 1 << 16;

/// Corrects the numbers in the Exif data of `stego` that were true for `cover`. Returns false if a
/// stale number may remain, because it is not certain what its bytes mean.
pub(super) fn correct(cover: &[u8], stego: &mut [u8]) -> bool {
    let Some((old_exif, exif)) = exif_range(cover).zip(exif_range(stego)) else { return true };
    let mut changes: Vec<(u32, u32)> =
        measures(cover, old_exif.start).zip(measures(stego, exif.start)).collect();
    changes.retain(|(old, new)| old != new);
    // Search a copy, so that one correction cannot look like another old value.
    let original = stego[exif.clone()].to_vec();
    let maker_note = maker_note(&original).unwrap_or_default();
    let mut is_complete = true;
    for (old, new) in changes {
        // A maker note may have another byte order than the rest.
        for order in [ByteOrder::Big, ByteOrder::Little] {
            for at in memmem::find_iter(&original, &order.encode(old)) {
                if old < DISTINCTIVE_MIN && !maker_note.contains(&at) {
                    continue;
                }
                if original[..at].ends_with(order.single_long()) {
                    stego[exif.start + at..][..4].copy_from_slice(&order.encode(new));
                } else {
                    is_complete = false;
                }
            }
        }
    }
    is_complete
}

#[derive(Clone, Copy)]
enum ByteOrder {
    Big,
    Little,
}

impl ByteOrder {
    fn encode(self, number: u32) -> [u8; 4] {
        match self {
            Self::Big => number.to_be_bytes(),
            Self::Little => number.to_le_bytes(),
        }
    }

    /// Returns the type and the count of an IFD entry whose value is one LONG (TIFF 6.0, section
    /// 2).
    fn single_long(self) -> &'static [u8] {
        match self {
            Self::Big => b"\0\x04\0\0\0\x01",
            Self::Little => b"\x04\0\x01\0\0\0",
        }
    }
}

/// Returns where the TIFF structure of the first Exif segment is.
fn exif_range(file: &[u8]) -> Option<Range<usize>> {
    let is_exif = |it: &Segment| it.kind == APP1 && it.content(file).starts_with(b"Exif\0");
    let segment = header(file).find(is_exif)?;
    let range = segment.bytes.start + EXIF_PREFIX_BYTES..segment.bytes.end;
    file.get(range.clone())?;
    Some(range)
}

/// Returns where the maker note is in the TIFF structure `exif`.
fn maker_note(exif: &[u8]) -> Option<Range<usize>> {
    let tiff = Tiff::new(exif)?;
    let entry = tiff.find(tiff.find(FIRST_POINTER, EXIF_POINTER)?.offset, MAKER_NOTE)?;
    Some(entry.offset..entry.offset + entry.value.len())
}

/// Iterates over each length and offset that a camera might state, if it depends on the scan. A
/// cover and its stego image give them in the same order. `tiff_start` is the offset of the Exif
/// data.
fn measures(file: &[u8], tiff_start: usize) -> impl Iterator<Item = u32> {
    let first = |kind| segments(file).find(|it| it.kind == kind).map_or(0..0, |it| it.bytes);
    let scan_header = first(SOS);
    // A number counts from the file's start, the Exif data, the tables, or the scan.
    let starts = [0, tiff_start, first(DQT).start, scan_header.start, scan_header.end];
    // It counts up to the end of the image, with or without its marker, of the file, or up to a
    // preview.
    let end = primary_end(file);
    let ends =
        [end.saturating_sub(2), end, file.len()].into_iter().chain(appended_images(file, end));
    ends.flat_map(move |end| starts.map(|start| end.saturating_sub(start) as u32))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTE_OFFSET: u32 = 44;
    const PREVIEW: &[u8] = b"\0\0\0\xff\xd8\xff\xd9";

    fn entry(tag: u16, field_type: u16, count: u32, value: u32) -> Vec<u8> {
        [
            &tag.to_be_bytes()[..],
            &field_type.to_be_bytes(),
            &count.to_be_bytes(),
            &value.to_be_bytes(),
        ]
        .concat()
    }

    /// Returns the outline of a JPEG: a maker note, `other` Exif bytes, a scan and a preview.
    fn file(note: &[u8], other: &[u8], scan_bytes: u32) -> Vec<u8> {
        let directory = |entry: Vec<u8>| [&[0, 1], &entry[..], &[0; 4]].concat();
        let primary = directory(entry(EXIF_POINTER, 4, 1, 26));
        let exif = directory(entry(MAKER_NOTE, 7, note.len() as u32, NOTE_OFFSET));
        let content = [b"Exif\0\0MM\0*\0\0\0\x08", &primary[..], &exif, note, other].concat();
        let length = (content.len() as u16 + 2).to_be_bytes();
        let scan = vec![1; scan_bytes as usize - 2];
        [b"\xff\xd8\xff\xe1", &length[..], &content, b"\xff\xda\0\x02", &scan, b"\xff\xd9", PREVIEW]
            .concat()
    }

    /// Returns a file whose maker note states the length of the scan, and in the other byte order
    /// the offset of the preview.
    fn camera_file(stated_bytes: u32, scan_bytes: u32) -> Vec<u8> {
        let note = |offset: u32| {
            [
                &entry(0xa2, 4, 1, stated_bytes)[..],
                b"\x01\x02\x04\0\x01\0\0\0",
                &offset.to_le_bytes(),
            ]
            .concat()
        };
        let offset = file(&note(0), &[], stated_bytes).len() as u32 - 4;
        file(&note(offset), &[], scan_bytes)
    }

    #[test]
    fn the_scan_length_and_the_offset_of_a_preview_are_corrected() {
        for (old, new) in [(3000, 2998), (3000, 3002), (200_000, 200_216)] {
            let mut stego = camera_file(old, new);
            assert!(correct(&camera_file(old, old), &mut stego));
            assert!(stego == camera_file(new, new), "{old} to {new}");
        }
    }

    #[test]
    fn a_width_that_equals_the_scan_length_stays() {
        let width = entry(0xa002, 4, 1, 4032);
        let mut stego = file(&[0; 8], &width, 4040);
        assert!(correct(&file(&[0; 8], &width, 4032), &mut stego));
        assert!(stego == file(&[0; 8], &width, 4040));
    }

    #[test]
    fn a_number_of_unknown_meaning_is_reported_and_stays() {
        let note = [*b"size", 200_000_u32.to_le_bytes()].concat();
        let mut stego = file(&note, &[], 200_100);
        assert!(!correct(&file(&note, &[], 200_000), &mut stego));
        assert!(stego == file(&note, &[], 200_100));
    }
}
