//! Reads the Exif tags that a camera or a person has entered, and none that describes the file.

use ::exif::{Context, Field, In, Tag, Value};

use super::bytes::contains_any;
use super::entered::{Entered, is_encoded_data};
use super::ifd::{EXIF_POINTER, Entry, FIRST_POINTER, GPS_POINTER, IPTC_TAGS, Tiff, XMP_TAG};

/// The size of an entry, and the padding of its value.
const ENTRY_BYTES: usize = 14;
const ASCII_TYPE: usize = 2;
const UTF8_TYPE: usize = 129;
/// Apart from texts, the first IFD describes the samples. These are the rating and the texts of
/// Windows.
const RATING_AND_WINDOWS_TAGS: [u16; 7] = [0x4746, 0x4749, 0x9c9b, 0x9c9c, 0x9c9d, 0x9c9e, 0x9c9f];
/// These describe the samples, or have offsets into the file. A maker note may have a preview too.
const OUTDATED_TAGS: [Tag; 11] = [
    Tag::MakerNote,
    Tag::InteropIFDPointer,
    Tag::PixelXDimension,
    Tag::PixelYDimension,
    Tag::ComponentsConfiguration,
    Tag::CompressedBitsPerPixel,
    Tag::ColorSpace,
    Tag::Gamma,
    Tag::FlashpixVersion,
    // The padding of Windows, and the offset that it has caused.
    Tag(Context::Exif, 0xea1c),
    Tag(Context::Exif, 0xea1d),
];
/// These lead to other blocks, whatever type they claim.
const BLOCK_TAGS: [u16; 5] = [EXIF_POINTER, GPS_POINTER, XMP_TAG, IPTC_TAGS[0], IPTC_TAGS[1]];
/// Many entries can share one long value, so this bounds the time.
const EXAMINED_BYTES_MAX: usize = 256 * 1024;
/// A longer value of an unknown tag may be a preview.
const UNKNOWN_BYTES_MAX: usize = 64;

/// Adds the tags of a TIFF structure, unless an earlier one had any.
pub(super) fn read(block: &[u8], entered: &mut Entered) {
    let Some(tiff) = Tiff::new(block) else { return };
    if !entered.exif.is_empty() {
        return;
    }
    let mut examined_bytes = 0;
    entered.is_little_endian = !tiff.is_big_endian;
    let below = |tag: u16| tiff.find(FIRST_POINTER, tag).map(|entry| entry.offset);
    for (context, pointer) in [
        (Context::Tiff, Some(FIRST_POINTER)),
        (Context::Exif, below(EXIF_POINTER)),
        (Context::Gps, below(GPS_POINTER)),
    ] {
        for entry in pointer.into_iter().flat_map(|pointer| tiff.entries(pointer)) {
            let tag = Tag(context, entry.tag);
            let bytes = ENTRY_BYTES + entry.value.len();
            if !is_entered(tag, &entry) {
                continue;
            }
            examined_bytes += bytes;
            if examined_bytes > EXAMINED_BYTES_MAX {
                return entered.exif.note_loss();
            }
            if entered.exif.iter().any(|field| field.tag == tag) || may_be_image(entry.value) {
                continue;
            }
            match value(tiff, &entry) {
                Some(value) => entered.exif.push(bytes, Field { tag, ifd_num: In::PRIMARY, value }),
                None => entered.exif.note_loss(),
            }
        }
    }
}

fn is_entered(tag: Tag, entry: &Entry<'_>) -> bool {
    let is_text = matches!(entry.field_type, ASCII_TYPE | UTF8_TYPE);
    let is_known = is_text || tag.description().is_some() || entry.value.len() <= UNKNOWN_BYTES_MAX;
    let is_wanted = match tag.context() {
        Context::Tiff => is_text || RATING_AND_WINDOWS_TAGS.contains(&entry.tag),
        _ => is_known && !OUTDATED_TAGS.contains(&tag),
    };
    is_wanted && !entry.value.is_empty() && !BLOCK_TAGS.contains(&entry.tag)
}

fn may_be_image(value: &[u8]) -> bool {
    let has_signature = contains_any(value, &[b"\xff\xd8\xff", b"\x89PNG"]);
    value.len() > UNKNOWN_BYTES_MAX
        && (has_signature || is_encoded_data(&String::from_utf8_lossy(value)))
}

/// Decodes a value (TIFF 6.0, section 2). The library would parse all that share its tag.
fn value(tiff: Tiff<'_>, entry: &Entry<'_>) -> Option<Value> {
    let numbers = |size: usize| {
        let offsets = (entry.offset..entry.offset + entry.value.len()).step_by(size);
        offsets.filter_map(move |at| tiff.number(at, size)).map(|number| number as u32)
    };
    let ratios = || numbers(4).step_by(2).zip(numbers(4).skip(1).step_by(2));
    Some(match entry.field_type {
        1 => Value::Byte(entry.value.to_vec()),
        // Cameras leave arbitrary bytes after the first string. Only a copyright has a second.
        ASCII_TYPE | UTF8_TYPE => {
            let count = if entry.tag == Tag::Copyright.number() { 2 } else { 1 };
            let strings = entry.value.split(|byte| *byte == 0).take(count);
            Value::Ascii(strings.filter(|it| !it.is_empty()).map(<[u8]>::to_vec).collect())
        }
        3 => Value::Short(numbers(2).map(|number| number as u16).collect()),
        4 => Value::Long(numbers(4).collect()),
        5 => Value::Rational(ratios().map(Into::into).collect()),
        7 => Value::Undefined(entry.value.to_vec(), 0),
        8 => Value::SShort(numbers(2).map(|number| number as i16).collect()),
        9 => Value::SLong(numbers(4).map(u32::cast_signed).collect()),
        10 => Value::SRational(ratios().map(|(a, b)| (a as i32, b as i32).into()).collect()),
        _ => return None,
    })
}
