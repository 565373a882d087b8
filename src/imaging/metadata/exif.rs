//! Reads and writes the allow-listed fields as Exif data (CIPA DC-008), with `kamadak-exif`.

use std::io::Cursor;

use ::exif::experimental::Writer;
use ::exif::{Context, DateTime, Exif, Field, In, Reader, Tag, Value};
use image::metadata::Orientation;
use itertools::Itertools as _;

use super::bytes::decode_text;
use super::entered_exif;
use super::fields::{ColourSpace, Fields, Property};
use super::ifd::{EXIF_POINTER, FIRST_POINTER, GPS_POINTER, Tiff};
use crate::loss::Loss;

/// Maximum memory of the library for one block, apart from its copy of the block.
pub(super) const PARSER_BYTES_MAX: usize = 4 << 20;
/// The library's memory for an entry, and at worst for a byte of a value: it makes a vector of each
/// null byte in a text.
const PARSER_BYTES_PER_ENTRY: usize = 256;
const PARSER_BYTES_PER_VALUE_BYTE: usize = 48;

/// The type of a text in UTF-8, since Exif 3.0. The library does not know it.
const UTF8_TYPE: u16 = 129;

/// What viewers assume, in pixels per inch.
const DEFAULT_RESOLUTION: [u32; 2] = [72; 2];
pub(super) const CENTIMETRES_PER_INCH: f64 = 2.54;

const TEXT_TAGS: [(Property, Tag); 3] = [
    (Property::Creator, Tag::Artist),
    (Property::Copyright, Tag::Copyright),
    (Property::Caption, Tag::ImageDescription),
];
/// The tags in which Windows stores UTF-16LE. We only read them.
const WINDOWS_TAGS: [(Property, Tag); 3] = [
    (Property::Title, Tag(Context::Tiff, 0x9c9b)),
    (Property::Creator, Tag(Context::Tiff, 0x9c9d)),
    (Property::Keywords, Tag(Context::Tiff, 0x9c9e)),
];
const POSITION_TAGS: [Tag; 6] = [
    Tag::GPSLatitudeRef,
    Tag::GPSLatitude,
    Tag::GPSLongitudeRef,
    Tag::GPSLongitude,
    Tag::GPSAltitudeRef,
    Tag::GPSAltitude,
];
const OTHER_TAGS: [Tag; 7] = [
    Tag::XResolution,
    Tag::YResolution,
    Tag::ResolutionUnit,
    Tag::DateTimeOriginal,
    Tag::OffsetTimeOriginal,
    Tag::ColorSpace,
    Tag::InteroperabilityIndex,
];

/// Adds the fields of a TIFF structure to `fields`. If it is corrupt, adds what is left of it.
pub(super) fn read(block: &[u8], fields: &mut Fields) {
    entered_exif::read(block, &mut fields.entered);
    let Some(exif) = parse(block, fields) else { return fields.report(Loss::Caption) };
    for (property, tag) in TEXT_TAGS {
        match value(&exif, tag) {
            // A copyright may have a second string, for the editor.
            Some(Value::Ascii(strings)) if tag == Tag::Copyright && strings.len() == 2 => {
                let text = decode_text(&strings.join(&b"; "[..]));
                fields.add(property, [text.trim_matches([' ', ';']).to_owned()]);
            }
            // Cameras leave arbitrary bytes after the first string.
            Some(Value::Ascii(strings)) => {
                fields.add(property, strings.first().map(|text| decode_text(text)));
            }
            Some(Value::Unknown(UTF8_TYPE, ..)) => fields.add(property, utf8_text(block, tag)),
            Some(_) => fields.report(Loss::Caption),
            None => {}
        }
    }
    for (property, tag) in WINDOWS_TAGS {
        let Some(Value::Byte(bytes)) = value(&exif, tag) else { continue };
        let units = Vec::from_iter(bytes.as_chunks().0.iter().copied().map(u16::from_le_bytes));
        let text = String::from_utf16_lossy(&units);
        match property {
            Property::Title => fields.add(property, [text]),
            _ => fields.add(property, text.split(';').map(str::to_owned)),
        }
    }
    // Other sources often have only the day. Another day is a correction, as for a scan of an old
    // print.
    if let Some(date) = read_date(&exif)
        && fields.texts(Property::Date).iter().all(|known| date.starts_with(known))
    {
        fields.replace(Property::Date, date);
    }
    read_rendering(&exif, fields);
    if fields.position.is_empty() && has_position(block) {
        let tags = POSITION_TAGS.iter().filter_map(|tag| exif.get_field(*tag, In::PRIMARY));
        fields.position.extend(tags.filter(|field| fits_position(&field.value)).cloned());
    }
}

/// Parses the first image's IFDs, and reports corrupt entries. Returns `None` if there is no TIFF
/// structure, or if it would take too much memory.
fn parse(block: &[u8], fields: &mut Fields) -> Option<Exif> {
    let link = Tiff::new(block)?.table(FIRST_POINTER)?.end;
    let mut copy = block.to_vec();
    // Cut the link to the thumbnail, or to the further pages of a TIFF.
    if let Some(link) = copy.get_mut(link..link + 4) {
        link.fill(0);
    }
    if !is_affordable(Tiff::new(&copy)?) {
        return None;
    }
    let parsed = Reader::new().continue_on_error(true).read_raw(copy);
    parsed.or_else(|error| error.distill_partial_result(|_| fields.report(Loss::Caption))).ok()
}

/// Returns true if the library stays within [`PARSER_BYTES_MAX`]. It has no limit of its own, and
/// overlapping IFDs can list millions of entries in 64 kB.
fn is_affordable(tiff: Tiff<'_>) -> bool {
    const BYTE: usize = 1;
    const SHORT: usize = 3;
    const LONG: usize = 4;
    let mut parser_bytes = 0;
    let mut pointers = vec![FIRST_POINTER];
    while let Some(pointer) = pointers.pop() {
        for entry in tiff.entries(pointer) {
            parser_bytes += PARSER_BYTES_PER_ENTRY;
            let is_pointer =
                [EXIF_POINTER, GPS_POINTER, Tag::InteropIFDPointer.number()].contains(&entry.tag);
            if is_pointer && !entry.value.is_empty() {
                match entry.field_type {
                    LONG => pointers.push(entry.offset),
                    // The library would follow these too, but no camera writes them.
                    BYTE | SHORT => return false,
                    _ => {}
                }
            }
            if is_pointer || is_read(entry.tag) {
                let value_bytes = entry.value.len().min(PARSER_BYTES_MAX);
                parser_bytes += PARSER_BYTES_PER_VALUE_BYTE * value_bytes;
            }
            if parser_bytes > PARSER_BYTES_MAX {
                return false;
            }
        }
    }
    true
}

/// Returns true if we ask the library for a tag with this number. It parses no other value.
fn is_read(number: u16) -> bool {
    let texts = TEXT_TAGS.into_iter().chain(WINDOWS_TAGS).map(|(_, tag)| tag);
    texts.chain(POSITION_TAGS).chain(OTHER_TAGS).any(|tag| tag.number() == number)
}

fn value(exif: &Exif, tag: Tag) -> Option<&Value> {
    assert!(is_read(tag.number()), "`is_affordable` does not count {tag}");
    exif.get_field(tag, In::PRIMARY).map(|field| &field.value)
}

fn ascii(exif: &Exif, tag: Tag) -> Option<&[u8]> {
    let Value::Ascii(strings) = value(exif, tag)? else { return None };
    Some(strings.first()?)
}

fn utf8_text(block: &[u8], tag: Tag) -> Option<String> {
    let entry = Tiff::new(block)?.find(FIRST_POINTER, tag.number())?;
    entry.value.split(|byte| *byte == 0).next().map(decode_text)
}

fn read_date(exif: &Exif) -> Option<String> {
    let zone = ascii(exif, Tag::OffsetTimeOriginal).unwrap_or_default();
    iso_date(&[ascii(exif, Tag::DateTimeOriginal)?, zone].concat())
}

/// Reads the resolution and the colour space.
fn read_rendering(exif: &Exif, fields: &mut Fields) {
    let number = |tag| value(exif, tag)?.get_uint(0);
    let ratio = |tag| match value(exif, tag) {
        Some(Value::Rational(ratios)) if ratios.len() == 1 && ratios[0].denom > 0 => {
            ratios[0].to_f64()
        }
        _ => 0.0,
    };
    let pixels_per_unit = [Tag::XResolution, Tag::YResolution].map(ratio);
    match number(Tag::ResolutionUnit) {
        Some(2) | None => fields.add_resolution(pixels_per_unit, 1.0),
        Some(3) => fields.add_resolution(pixels_per_unit, CENTIMETRES_PER_INCH),
        Some(_) => {}
    }
    // A DCF option file (CIPA DC-009) has the colours of Adobe RGB.
    if ascii(exif, Tag::InteroperabilityIndex) == Some(b"R03") {
        fields.colour_space = ColourSpace::AdobeRgb;
    } else if number(Tag::ColorSpace) == Some(1) {
        fields.colour_space = ColourSpace::Srgb;
    }
}

/// Returns true if the GPS IFD has a latitude or longitude. Cameras without a fix write zeros. This
/// also works on a block that is too corrupt for the library.
pub(super) fn has_position(block: &[u8]) -> bool {
    let Some(tiff) = Tiff::new(block) else { return false };
    let Some(pointer) = tiff.find(FIRST_POINTER, GPS_POINTER) else { return false };
    let coordinates = [Tag::GPSLatitude, Tag::GPSLongitude].map(Tag::number);
    let is_set = |ratio: &[u8]| ratio.chunks(4).all(|number| number != [0; 4]);
    tiff.entries(pointer.offset)
        .filter(|entry| coordinates.contains(&entry.tag))
        .any(|entry| entry.value.chunks(8).take(3).any(is_set))
}

/// Returns true for degrees, minutes and seconds, for a letter such as `N`, and for a flag.
fn fits_position(value: &Value) -> bool {
    match value {
        Value::Rational(ratios) => ratios.len() <= 3,
        Value::SRational(ratios) => ratios.len() <= 3,
        Value::Ascii(strings) => matches!(&strings[..], [letter] if letter.len() == 1),
        Value::Byte(flags) => flags.len() == 1,
        _ => false,
    }
}

/// Parses a date and a time, with the separators of Exif or ISO 8601. An offset from UTC may
/// follow.
fn parse_date(text: &[u8]) -> Option<DateTime> {
    let (start, rest) = text.split_first_chunk::<19>()?;
    let start = start.map(|byte| match byte {
        b'-' => b':',
        b'T' => b' ',
        other => other,
    });
    let mut date = DateTime::from_ascii(&start).ok()?;
    if let Some(zone) = rest.last_chunk::<6>() {
        // The date is useful without its offset, too.
        let _ = date.parse_offset(zone);
    }
    // A camera whose clock was never set writes zeros.
    (date.month > 0).then_some(date)
}

/// Returns the date in ISO 8601. See [`parse_date`] for the form of `text`.
pub(super) fn iso_date(text: &[u8]) -> Option<String> {
    let date = parse_date(text)?;
    Some(date.to_string().replace(' ', "T") + &date.offset.map(zone).unwrap_or_default())
}

/// Formats an offset from UTC, as in `-03:30`.
fn zone(offset_minutes: i16) -> String {
    let sign = if offset_minutes < 0 { '-' } else { '+' };
    format!("{sign}{:02}:{:02}", offset_minutes.abs() / 60, offset_minutes.abs() % 60)
}

/// The file that gets a block of Exif data. Only a JPEG may need a rotation.
#[derive(Clone, Copy)]
pub(super) enum Target {
    Jpeg {
        width: u16,
        height: u16,
        orientation: Orientation,
        /// True if the JFIF segment has the resolution already.
        has_resolution: bool,
    },
    /// Has the resolution in a chunk of its own.
    Png,
    WebP,
}

/// Returns a TIFF structure that fits in a JPEG segment. Returns `None` if it would say only what
/// viewers assume anyway.
pub(super) fn write(fields: &Fields, target: Target) -> Option<Vec<u8>> {
    let entered = fields.entered.exif.iter().filter(|field| !is_blank(&field.value));
    let mut tags = Vec::from_iter(entered.map(|field| (field.tag, field.value.clone())));
    tags.extend(content_tags(fields));
    let has_resolution = match target {
        Target::Jpeg { has_resolution, orientation, .. } => {
            if orientation != Orientation::NoTransforms {
                tags.push((Tag::Orientation, Value::Short(vec![orientation.to_exif().into()])));
            }
            has_resolution
        }
        Target::Png => true,
        Target::WebP => false,
    };
    let resolution = fields.resolution.unwrap_or(DEFAULT_RESOLUTION);
    if has_resolution || resolution == DEFAULT_RESOLUTION {
        match tags[..] {
            [] => return None,
            // Programs that remove all other metadata write this tag alone.
            [(Tag::Orientation, _)] => return Some(encode(tags, false)),
            _ => {}
        }
    }
    // The standard requires the remaining tags.
    let colour_space = if fields.colour_space == ColourSpace::Srgb { 1 } else { 0xffff };
    tags.extend([
        (Tag::XResolution, ratios(&resolution[..1], 1)),
        (Tag::YResolution, ratios(&resolution[1..], 1)),
        (Tag::ResolutionUnit, Value::Short(vec![2])),
        (Tag::ExifVersion, Value::Undefined(b"0232".to_vec(), 0)),
        (Tag::FlashpixVersion, Value::Undefined(b"0100".to_vec(), 0)),
        (Tag::ColorSpace, Value::Short(vec![colour_space])),
    ]);
    if let Target::Jpeg { width, height, .. } = target {
        tags.extend([
            (Tag::YCbCrPositioning, Value::Short(vec![1])),
            (Tag::ComponentsConfiguration, Value::Undefined(vec![1, 2, 3, 0], 0)),
            (Tag::PixelXDimension, Value::Short(vec![width])),
            (Tag::PixelYDimension, Value::Short(vec![height])),
        ]);
    }
    Some(encode(tags, fields.entered.is_little_endian))
}

/// Returns a TIFF structure with the first value of each tag.
fn encode(tags: Vec<(Tag, Value)>, is_little_endian: bool) -> Vec<u8> {
    let tags = tags.into_iter().unique_by(|(tag, _)| *tag);
    let tags = tags.map(|(tag, value)| Field { tag, ifd_num: In::PRIMARY, value });
    let tags: Vec<Field> = tags.collect();
    let mut writer = Writer::new();
    tags.iter().for_each(|field| writer.push_field(field));
    let mut block = Cursor::new(Vec::new());
    let written = writer.write(&mut block, is_little_endian);
    written.expect("there are tags, and their types are known");
    block.into_inner()
}

/// Many cameras write blank texts, which must not hide those of the XMP.
fn is_blank(value: &Value) -> bool {
    matches!(value, Value::Ascii(texts) if texts.iter().all(|text| text.trim_ascii().is_empty()))
}

/// Returns the tags for the texts, the date, the position and Adobe RGB.
fn content_tags(fields: &Fields) -> Vec<(Tag, Value)> {
    let text = |text: &str| Value::Ascii(vec![text.into()]);
    let mut tags = Vec::new();
    for (property, tag) in TEXT_TAGS {
        if !fields.texts(property).is_empty() {
            tags.push((tag, text(&fields.texts(property).join("; "))));
        }
    }
    if let [date] = fields.texts(Property::Date)
        && let Some(date) = parse_date(date.as_bytes())
    {
        tags.push((Tag::DateTimeOriginal, text(&date.to_string().replace('-', ":"))));
        tags.extend(date.offset.map(|offset| (Tag::OffsetTimeOriginal, text(&zone(offset)))));
    }
    if !fields.position.is_empty() {
        tags.push((Tag::GPSVersionID, Value::Byte(vec![2, 3, 0, 0])));
        tags.extend(fields.position.iter().map(|field| (field.tag, field.value.clone())));
    }
    if fields.colour_space == ColourSpace::AdobeRgb {
        tags.extend([
            (Tag::InteroperabilityIndex, text("R03")),
            (Tag::WhitePoint, ratios(&[313, 329], 1000)),
            (Tag::PrimaryChromaticities, ratios(&[64, 33, 21, 71, 15, 6], 100)),
            (Tag::YCbCrCoefficients, ratios(&[299, 587, 114], 1000)),
            (Tag::Gamma, ratios(&[22], 10)),
        ]);
    }
    tags
}

fn ratios(numerators: &[u32], denominator: u32) -> Value {
    Value::Rational(numerators.iter().map(|&numerator| (numerator, denominator).into()).collect())
}
