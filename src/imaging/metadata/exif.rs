//! Reads the allow-listed EXIF tags (CIPA DC-008), and writes them as a new TIFF structure.
//!
//! The reader borrows values and skips corrupt entries. It never follows the link to IFD1, which
//! holds the thumbnail.

use std::collections::BTreeMap;

use super::policy::{CONTAINER_BYTES_MAX, Filter, MetadataPolicy, contains_image, trim_nulls};
use crate::loss::Loss;

const ORIENTATION: u16 = 0x0112;
const X_RESOLUTION: u16 = 0x011a;
const Y_RESOLUTION: u16 = 0x011b;
const RESOLUTION_UNIT: u16 = 0x0128;
const COPYRIGHT: u16 = 0x8298;
pub(super) const EXIF_POINTER: u16 = 0x8769;
const GPS_POINTER: u16 = 0x8825;
const INTEROP_POINTER: u16 = 0xa005;
const INTEROP_INDEX: u16 = 0x0001;
const PIXEL_WIDTH: u16 = 0xa002;
const PIXEL_HEIGHT: u16 = 0xa003;
/// White point, primaries, YCbCr coefficients, colour space and gamma.
const COLOUR_SPACE_TAGS: [u16; 5] = [0x013e, 0x013f, 0x0211, 0xa001, 0xa500];

/// The tags with an XMP packet, with IPTC datasets, and with Photoshop resources.
pub(super) const TIFF_XMP: u16 = 0x02bc;
pub(super) const TIFF_IPTC: u16 = 0x83bb;
pub(super) const TIFF_PHOTOSHOP: u16 = 0x8649;

/// Field types (TIFF 6.0, section 2).
const ASCII: u16 = 2;
const LONG: u16 = 4;
const RATIONAL: u16 = 5;

const ENTRY_BYTES: usize = 12;
const CHARACTER_CODE_BYTES: usize = 8;
/// Maximum size of a value that is not text: eight rationals.
const NUMBERS_BYTES_MAX: usize = 64;

/// A TIFF structure, as in EXIF and MPF segments.
#[derive(Clone, Copy)]
pub(super) struct Tiff<'a> {
    bytes: &'a [u8],
    pub is_big_endian: bool,
}

/// An entry of an image file directory (IFD).
pub(super) struct Entry<'a> {
    pub tag: u16,
    field_type: u16,
    /// The offset of the value from the TIFF header.
    pub offset: usize,
    /// `None` if the type is unknown or the value is out of bounds.
    pub value: Option<&'a [u8]>,
}

impl<'a> Tiff<'a> {
    /// Returns `None` if `bytes` do not start with a byte order mark.
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        let is_big_endian = bytes.starts_with(b"MM");
        (is_big_endian || bytes.starts_with(b"II")).then_some(Self { bytes, is_big_endian })
    }

    /// Returns the unsigned number of `size` bytes, at most 4, at the offset `at`.
    pub fn number(self, at: usize, size: usize) -> Option<usize> {
        let bytes = self.bytes.get(at..)?.get(..size)?.iter();
        let push = |sum: usize, byte: &u8| sum << 8 | usize::from(*byte);
        Some(if self.is_big_endian { bytes.fold(0, push) } else { bytes.rfold(0, push) })
    }

    /// Returns the first entry with this tag. See [`Self::entries`] for `pointer`.
    pub fn find(self, pointer: usize, tag: u16) -> Option<Entry<'a>> {
        self.entries(pointer).find(|entry| entry.tag == tag)
    }

    /// Iterates over the IFD whose offset is stored at `pointer`. IFD0's pointer is at 4.
    pub fn entries(self, pointer: usize) -> impl Iterator<Item = Entry<'a>> {
        let start = self.number(pointer, 4).filter(|start| *start >= 8);
        let ifd = start.and_then(|start| Some((start + 2, self.number(start, 2)?)));
        let (first, count) = ifd.unwrap_or_default();
        (0..count).map_while(move |index| {
            let at = first + index * ENTRY_BYTES;
            let tag = self.number(at, 2)? as u16;
            let field_type = self.number(at + 2, 2)? as u16;
            let size = self.number(at + 4, 4)?.saturating_mul(type_bytes(field_type));
            let offset = if size <= 4 { at + 8 } else { self.number(at + 8, 4)? };
            let value = if size > 0 && offset >= 8 {
                self.bytes.get(offset..).and_then(|rest| rest.get(..size))
            } else {
                None
            };
            Some(Entry { tag, field_type, offset, value })
        })
    }
}

/// Returns the size of one value of a field type, or 0 if the type is unknown.
fn type_bytes(field_type: u16) -> usize {
    match field_type {
        1 | 2 | 6 | 7 | 129 => 1,
        3 | 8 => 2,
        4 | 9 | 11 | 13 => 4,
        5 | 10 | 12 => 8,
        _ => 0,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Ifd {
    Primary,
    Exif,
    Interop,
    Gps,
}

/// The kinds of allow-listed tags.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    /// Colour, orientation or resolution.
    Rendering,
    /// A camera setting, name or date.
    Setting,
    /// A credit or caption, whose loss is reported.
    Caption,
    /// Like `Caption`, but in UTF-16LE, as Windows writes it.
    WindowsCaption,
    /// Text after a character code of 8 bytes.
    Comment,
}

/// The allow-list. Serial numbers, maker notes and offsets of image data are not on it.
fn classify(ifd: Ifd, tag: u16) -> Option<Class> {
    Some(match (ifd, tag) {
        (Ifd::Gps, 0x1b | 0x1c) => Class::Comment,
        (Ifd::Gps, 0..=0x1f) => Class::Setting,
        (Ifd::Interop, INTEROP_INDEX | 2) => Class::Rendering,
        (Ifd::Gps | Ifd::Interop, _) => return None,
        // Some writers confuse the primary IFD and the EXIF IFD, so both share one list.
        (_, ORIENTATION | X_RESOLUTION | Y_RESOLUTION | RESOLUTION_UNIT) => Class::Rendering,
        _ if COLOUR_SPACE_TAGS.contains(&tag) => Class::Rendering,
        // Document name, description, artist, owner, title, photographer and editor.
        (_, 0x010d | 0x010e | 0x013b | COPYRIGHT | 0xa430 | 0xa436..=0xa438) => Class::Caption,
        (_, 0x9c9b..=0x9c9f) => Class::WindowsCaption,
        (_, 0x9286) => Class::Comment,
        // Make, model, software, date, YCbCr positioning and range, and rating.
        (_, 0x010f | 0x0110 | 0x0131 | 0x0132 | 0x0213 | 0x0214 | 0x4746 | 0x4749)
        // Exposure and sensitivity.
        | (_, 0x829a | 0x829d | 0x8822 | 0x8824 | 0x8827 | 0x882a | 0x882b | 0x8830..=0x8835)
        // Versions, dates, time zones and components.
        | (_, 0x9000 | 0x9003 | 0x9004 | 0x9010..=0x9012 | 0x9101 | 0x9290..=0x9292 | 0xa000)
        // Shutter, aperture, metering, flash, focal length and environment.
        | (_, 0x9201..=0x920a | 0x9400..=0x9405 | 0xa20b | 0xa215)
        // Dimensions, sensor and scene.
        | (_, PIXEL_WIDTH | PIXEL_HEIGHT | 0xa20e..=0xa210 | 0xa217 | 0xa300 | 0xa301)
        // Processing, lens, firmware and composite images.
        | (_, 0xa401..=0xa40a | 0xa40c | 0xa432..=0xa434 | 0xa439..=0xa43c | 0xa460 | 0xa461) => {
            Class::Setting
        }
        _ => return None,
    })
}

/// The resolution of an image.
pub(super) struct Density {
    /// Pixels per unit: horizontally, then vertically.
    pub per_unit: [usize; 2],
    /// As JFIF numbers it: 0 for none, 1 for inches, 2 for centimetres.
    pub unit: u8,
}

struct Field {
    field_type: u16,
    /// In the byte order of the [`Exif`].
    value: Vec<u8>,
}

/// The allow-listed EXIF tags of an image.
#[derive(Default)]
pub(super) struct Exif {
    is_big_endian: bool,
    fields: BTreeMap<(Ifd, u16), Field>,
    value_bytes: usize,
}

impl Exif {
    /// Adds the allow-listed tags of a TIFF structure. The first value of a tag wins.
    pub fn read(&mut self, bytes: &[u8], filter: &mut Filter) {
        let Some(tiff) = Tiff::new(bytes.strip_prefix(b"Exif\0\0").unwrap_or(bytes)) else {
            return;
        };
        if self.fields.is_empty() {
            self.is_big_endian = tiff.is_big_endian;
        }
        let find = |pointer: usize, tag: u16| tiff.find(pointer, tag).map(|entry| entry.offset);
        let exif = find(4, EXIF_POINTER);
        let gps = find(4, GPS_POINTER);
        if gps.is_some_and(|pointer| has_position(tiff, pointer)) {
            filter.report(Loss::Gps);
        }
        let ifds = [
            (Ifd::Primary, Some(4)),
            (Ifd::Exif, exif),
            (Ifd::Interop, exif.and_then(|pointer| find(pointer, INTEROP_POINTER))),
            (Ifd::Gps, if filter.policy == MetadataPolicy::Keep { gps } else { None }),
        ];
        for (ifd, pointer) in ifds {
            // Each tag is examined once, because thousands of entries can share a large value.
            let mut seen = Vec::new();
            for entry in pointer.into_iter().flat_map(|pointer| tiff.entries(pointer)) {
                let Some(class) = classify(ifd, entry.tag) else { continue };
                let is_wanted = class == Class::Rendering || filter.policy != MetadataPolicy::Drop;
                if is_wanted && !seen.contains(&entry.tag) {
                    seen.push(entry.tag);
                    self.add(ifd, class, &entry, tiff.is_big_endian, filter);
                }
            }
        }
        if filter.policy == MetadataPolicy::Drop {
            self.remove_defaults();
        }
    }

    fn add(&mut self, ifd: Ifd, class: Class, entry: &Entry<'_>, big: bool, filter: &mut Filter) {
        let Entry { tag, field_type, value, .. } = *entry;
        // Some readers reject the whole file if one of these has another type.
        let is_malformed = match tag {
            X_RESOLUTION | Y_RESOLUTION => field_type != RATIONAL,
            ORIENTATION | RESOLUTION_UNIT => type_bytes(field_type) < 2,
            _ => false,
        };
        if is_malformed || self.fields.contains_key(&(ifd, tag)) {
            return;
        }
        let kept = value.and_then(|value| clean(class, entry, value, filter));
        let kept = kept.filter(|value| self.value_bytes + value.len() <= CONTAINER_BYTES_MAX);
        let Some(mut value) = kept else {
            if value.is_some() && matches!(class, Class::Caption | Class::WindowsCaption) {
                filter.report(Loss::Caption);
            }
            return;
        };
        if big != self.is_big_endian {
            // A rational consists of two numbers.
            let size = if matches!(field_type, RATIONAL | 10) { 4 } else { type_bytes(field_type) };
            value.chunks_exact_mut(size).for_each(<[u8]>::reverse);
        }
        self.value_bytes += value.len();
        self.fields.insert((ifd, tag), Field { field_type, value });
    }

    /// Returns true if there is a caption, a credit or a comment. Cameras often write blank ones.
    pub fn has_free_text(&self) -> bool {
        self.fields.iter().any(|(&(ifd, tag), Field { value, .. })| {
            let text = match classify(ifd, tag) {
                Some(Class::Caption | Class::WindowsCaption) => value,
                Some(Class::Comment) => value.get(CHARACTER_CODE_BYTES..).unwrap_or_default(),
                Some(Class::Rendering | Class::Setting) | None => return false,
            };
            text.iter().any(|byte| !matches!(byte, 0 | b' '))
        })
    }

    /// Returns true for a DCF option file (CIPA DC-009), whose colour space is Adobe RGB.
    pub fn is_adobe_rgb(&self) -> bool {
        let index = self.fields.get(&(Ifd::Interop, INTEROP_INDEX));
        index.is_some_and(|field| field.value.starts_with(b"R03"))
    }

    /// Removes the tags that describe the colour space. Viewers then assume sRGB.
    pub fn remove_colour_space(&mut self) {
        self.fields
            .retain(|(ifd, tag), _| *ifd != Ifd::Interop && !COLOUR_SPACE_TAGS.contains(tag));
    }

    /// Removes the rendering tags that only confirm what viewers assume: upright, 72 dpi, sRGB.
    fn remove_defaults(&mut self) {
        let is_adobe_rgb = self.is_adobe_rgb();
        let is_rotated = self.orientation() != 1;
        let has_resolution = [X_RESOLUTION, Y_RESOLUTION]
            .iter()
            .any(|tag| self.resolution(*tag).is_some_and(|resolution| resolution != 72));
        self.fields.retain(|(_, tag), _| match *tag {
            ORIENTATION => is_rotated,
            X_RESOLUTION | Y_RESOLUTION | RESOLUTION_UNIT => has_resolution,
            _ => is_adobe_rgb,
        });
    }

    fn primary_value(&self, tag: u16) -> Option<Tiff<'_>> {
        let bytes = &self.fields.get(&(Ifd::Primary, tag))?.value;
        Some(Tiff { bytes, is_big_endian: self.is_big_endian })
    }

    fn resolution(&self, tag: u16) -> Option<usize> {
        let value = self.primary_value(tag)?;
        value.number(0, 4)?.checked_div(value.number(4, 4)?)
    }

    /// Returns the resolution, if both of its tags are valid.
    pub fn density(&self) -> Option<Density> {
        let unit = self.primary_value(RESOLUTION_UNIT).and_then(|value| value.number(0, 2));
        let per_unit = [self.resolution(X_RESOLUTION)?, self.resolution(Y_RESOLUTION)?];
        Some(Density { per_unit, unit: unit.unwrap_or(2).clamp(1, 3) as u8 - 1 })
    }

    /// Returns the value of the orientation tag, or 1 (upright) if it is missing.
    pub fn orientation(&self) -> usize {
        self.primary_value(ORIENTATION).and_then(|value| value.number(0, 2)).unwrap_or(1)
    }

    /// Removes the tags that a rotation of the pixels makes wrong.
    pub fn remove_geometry(&mut self) {
        let is_square = self.resolution(X_RESOLUTION) == self.resolution(Y_RESOLUTION);
        self.fields.retain(|(_, tag), _| match *tag {
            ORIENTATION | PIXEL_WIDTH | PIXEL_HEIGHT => false,
            X_RESOLUTION | Y_RESOLUTION => is_square,
            _ => true,
        });
    }

    /// Sets the dimensions in pixels, if there is an EXIF IFD. A JPEG's EXIF IFD requires them.
    pub fn set_dimensions(&mut self, width: u16, height: u16) {
        if self.fields.keys().any(|(ifd, _)| *ifd == Ifd::Exif) {
            for (tag, size) in [(PIXEL_WIDTH, width), (PIXEL_HEIGHT, height)] {
                let value = self.encode(size.into(), 4);
                self.fields.insert((Ifd::Exif, tag), Field { field_type: LONG, value });
            }
        }
    }

    /// Returns the TIFF structure, or `None` if no tag is left. It fits in a JPEG segment.
    pub fn to_bytes(&self) -> Option<Vec<u8>> {
        let mut out =
            if self.is_big_endian { b"MM\0*\0\0\0\x08" } else { b"II*\0\x08\0\0\0" }.to_vec();
        self.has(Ifd::Primary).then(|| {
            self.write_ifd(Ifd::Primary, &mut out);
            out
        })
    }

    /// Returns true if `ifd` or an IFD below it has a tag.
    fn has(&self, ifd: Ifd) -> bool {
        self.fields.keys().any(|(other, _)| *other == ifd)
            || children(ifd).iter().any(|(_, child)| self.has(*child))
    }

    /// Appends an IFD, its values, and the IFDs below it.
    fn write_ifd(&self, ifd: Ifd, out: &mut Vec<u8>) {
        let pointer = Field { field_type: LONG, value: vec![0; 4] };
        let children: Vec<_> = children(ifd).iter().filter(|(_, child)| self.has(*child)).collect();
        let own = self.fields.range((ifd, 0)..=(ifd, u16::MAX));
        let mut fields: BTreeMap<_, _> = own.map(|((_, tag), field)| (*tag, field)).collect();
        fields.extend(children.iter().map(|(tag, _)| (*tag, &pointer)));
        out.extend(self.encode(fields.len(), 2));
        let first = out.len();
        // The last four bytes stay zero: there is no next IFD.
        out.resize(first + fields.len() * ENTRY_BYTES + 4, 0);
        for (index, (tag, Field { field_type, value })) in fields.into_iter().enumerate() {
            let mut entry = self.encode(tag.into(), 2);
            entry.extend(self.encode((*field_type).into(), 2));
            entry.extend(self.encode(value.len() / type_bytes(*field_type), 4));
            if let Some((_, child)) = children.iter().find(|(other, _)| *other == tag) {
                entry.extend(self.encode(out.len(), 4));
                self.write_ifd(*child, out);
            } else if value.len() <= 4 {
                entry.extend(value);
            } else {
                entry.extend(self.encode(out.len(), 4));
                out.extend(value);
                out.resize(out.len().next_multiple_of(2), 0);
            }
            out[first + index * ENTRY_BYTES..][..entry.len()].copy_from_slice(&entry);
        }
    }

    /// Returns the `size` low bytes of `number`, in this structure's byte order.
    fn encode(&self, number: usize, size: usize) -> Vec<u8> {
        let mut bytes = number.to_le_bytes()[..size].to_vec();
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }
}

/// Returns the IFDs below `ifd`, each with the tag that points to it.
fn children(ifd: Ifd) -> &'static [(u16, Ifd)] {
    match ifd {
        Ifd::Primary => &[(EXIF_POINTER, Ifd::Exif), (GPS_POINTER, Ifd::Gps)],
        Ifd::Exif => &[(INTEROP_POINTER, Ifd::Interop)],
        Ifd::Interop | Ifd::Gps => &[],
    }
}

/// Returns true if the GPS IFD has a latitude or longitude. Cameras without a fix write zeros.
fn has_position(tiff: Tiff<'_>, pointer: usize) -> bool {
    let is_set = |rational: &[u8]| rational.chunks(4).all(|number| number != [0; 4]);
    tiff.entries(pointer)
        .filter(|entry| matches!(entry.tag, 2 | 4))
        .any(|entry| entry.value.is_some_and(|value| value.chunks(8).take(3).any(is_set)))
}

/// Returns `value` without padding, or `None` if it is not what its tag promises.
fn clean(class: Class, entry: &Entry<'_>, value: &[u8], filter: &mut Filter) -> Option<Vec<u8>> {
    if type_bytes(entry.field_type) > 1 {
        return (value.len() <= NUMBERS_BYTES_MAX).then(|| value.to_vec());
    }
    // Every tag may claim the whole file as its value. No text that is kept is this long.
    let value = &value[..value.len().min(2 * CONTAINER_BYTES_MAX)];
    match class {
        Class::WindowsCaption => Some([utf16_text(value, filter)?, &[0, 0]].concat()),
        Class::Comment => {
            let (code, text) = value.split_at_checked(CHARACTER_CODE_BYTES)?;
            let text = match code {
                b"UNICODE\0" => utf16_text(text, filter)?,
                _ => Some(trim_nulls(text)).filter(|text| filter.accepts(text))?,
            };
            (!text.is_empty()).then(|| [code, text].concat()).filter(|all| !contains_image(all))
        }
        _ if class == Class::Caption || matches!(entry.field_type, ASCII | 129) => {
            // Cameras leave arbitrary bytes after the terminator. A copyright may have a second
            // string, for the editor.
            let mut strings = value.split(|byte| *byte == 0);
            let mut text = strings.next().filter(|text| filter.accepts(text))?.to_vec();
            text.push(0);
            let editor = strings.next().filter(|text| entry.tag == COPYRIGHT && !text.is_empty());
            if let Some(editor) = editor.filter(|text| filter.accepts(text)) {
                text.extend([editor, &[0]].concat());
            }
            Some(text)
        }
        _ => (value.len() <= NUMBERS_BYTES_MAX).then(|| value.to_vec()),
    }
}

/// Returns UTF-16 text up to its terminator, if `filter` accepts it. Writers disagree about the
/// byte order, so the order that gives the shorter UTF-8 text counts.
fn utf16_text<'a>(value: &'a [u8], filter: &mut Filter) -> Option<&'a [u8]> {
    let units = value.as_chunks::<2>().0.split(|unit| *unit == [0, 0]).next()?;
    let bytes = units.as_flattened();
    if bytes.len() > CONTAINER_BYTES_MAX || contains_image(bytes) {
        return None;
    }
    let decode = |order: fn([u8; 2]) -> u16| -> Option<String> {
        char::decode_utf16(units.iter().copied().map(order)).map(Result::ok).collect()
    };
    let texts = [decode(u16::from_le_bytes), decode(u16::from_be_bytes)];
    let text = texts.into_iter().flatten().min_by_key(String::len)?;
    // Some writers store 8-bit text here.
    let is_8_bit = bytes.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
    filter.accepts(if is_8_bit { bytes } else { text.as_bytes() }).then_some(bytes)
}
