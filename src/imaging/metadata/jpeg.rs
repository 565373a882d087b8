//! Rebuilds a JPEG from the segments that a decoder needs, and new blocks of metadata.

use image::metadata::Orientation;

use super::attachments::{add_ai_label, container_losses};
use super::blocks::Blocks;
use super::exif::{self, CENTIMETRES_PER_INCH, Target};
use super::fields::Fields;
use super::policy::{MetadataPolicy, OutputKind};
use super::tone_curve::ToneCurves;
use super::{icc, iptc, xmp};
use crate::jpeg::coefficient_bytes;
use crate::jpeg::segments::{
    APP0, APP1, APP2, APP13, APP14, DHT, DNL, DQT, DRI, EOI, SOI, SOS, Segment, next_segment,
    write_segment,
};
use crate::loss::Loss;

/// The identifiers at the start of application segments.
const JFIF: &[u8] = b"JFIF\0";
const EXIF: &[u8] = b"Exif\0\0";
const XMP: &[u8] = b"http://ns.adobe.com/xap/1.0/\0";
const ICC: &[u8] = b"ICC_PROFILE\0";
const PHOTOSHOP: &[u8] = b"Photoshop 3.0\0";

/// Maximum number of segments of one kind that are collected. A profile can have no more.
const PARTS_MAX: usize = 255;
/// Maximum size of the part of a profile in one segment.
const PROFILE_PART_BYTES_MAX: usize = 65_519;

/// The version, unit, horizontal density and vertical density of a JFIF segment.
type Jfif = [u8; 7];
/// What libjpeg writes: version 1.01, and square pixels of no particular size.
const PLAIN_JFIF: Jfif = [1, 1, 0, 0, 1, 0, 1];

/// Returns the JPEG with only the segments needed for decoding and the fields that `policy`
/// allows in `output`, and the losses to report. Entropy-coded data and orientation are unchanged.
/// The result always ends with EOI, so it does not show whether `file` was truncated.
pub fn filter_jpeg(
    file: &[u8],
    output: OutputKind,
    policy: MetadataPolicy,
) -> (Vec<u8>, Vec<Loss>) {
    let raw = RawMetadata::new(file);
    let mut fields = raw.fields();
    add_ai_label(file, &mut fields);
    let mut fields = fields.filtered(output, policy);
    let stored_profile = raw.profile();
    let profile = stored_profile.as_deref().and_then(icc::checked);
    if stored_profile.is_some() && profile.is_none() {
        fields.report(Loss::ColourProfile);
    }
    let orientation = jpeg_orientation(file);
    let anonymous = profile.filter(|_| policy.hides_sender(output)).and_then(icc::anonymous);
    let substitute = fields.take_substitute_profile(output, policy);
    let profile = anonymous.as_deref().or(profile).or(substitute.as_deref());
    // Hardly any program writes a JPEG without this segment. It declares luma and chroma.
    let needs_jfif = output == OutputKind::StegoImage && coefficient_bytes(file).is_some();
    let jfif = if needs_jfif {
        Some(with_resolution(raw.jfif.unwrap_or(PLAIN_JFIF), &fields))
    } else {
        raw.jfif
    };
    let copy = rebuild(file, jfif, orientation, profile, &fields);
    (copy, [container_losses(file), fields.losses].concat())
}

/// Returns true if `file` is a JPEG whose profile has [`ToneCurves`] that need a conversion.
pub fn jpeg_has_unusual_curve(file: &[u8]) -> bool {
    let profile =
        if file.starts_with(&[0xff, SOI]) { RawMetadata::new(file).profile() } else { None };
    profile.as_deref().and_then(icc::checked).and_then(ToneCurves::from_profile).is_some()
}

/// Returns the first orientation in the EXIF segments before the image data.
pub(crate) fn jpeg_orientation(file: &[u8]) -> Orientation {
    let header = primary_segments(file).take_while(|segment| segment.kind != SOS);
    let segments = header.filter(|segment| segment.kind == APP1);
    let mut blocks = segments.filter_map(|segment| exif_block(segment.content(file)));
    blocks.find_map(Orientation::from_exif_chunk).unwrap_or(Orientation::NoTransforms)
}

/// Returns the EXIF data in the content of an APP1 segment, if it has any.
fn exif_block(content: &[u8]) -> Option<&[u8]> {
    // Some cameras pad the identifier with another byte than zero.
    content.strip_prefix(&EXIF[..5])?.get(1..)
}

/// Returns an upright JPEG that we encoded, with this metadata. Leaves out a profile of another
/// colour space.
pub(super) fn with_metadata(file: &[u8], mut profile: Option<&[u8]>, fields: &Fields) -> Vec<u8> {
    let is_grey = matches!(frame_header(file), Some([_, _, _, _, _, 1, ..]));
    profile.take_if(|profile| !icc::matches_colour_space(profile, is_grey));
    let jfif = RawMetadata::new(file).jfif.map(|jfif| with_resolution(jfif, fields));
    rebuild(file, jfif, Orientation::NoTransforms, profile, fields)
}

/// Returns `jfif` with the resolution of `fields`, if they have one.
fn with_resolution(mut jfif: Jfif, fields: &Fields) -> Jfif {
    if let Some(resolution) = fields.resolution {
        let [[x0, x1], [y0, y1]] =
            resolution.map(|pixels| u16::try_from(pixels).unwrap_or(u16::MAX).to_be_bytes());
        jfif[2..].copy_from_slice(&[1, x0, x1, y0, y1]);
    }
    jfif
}

/// Returns the image of `file` behind a new header.
fn rebuild(
    file: &[u8],
    jfif: Option<Jfif>,
    orientation: Orientation,
    profile: Option<&[u8]>,
    fields: &Fields,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(file.len() + 1024);
    out.extend([0xff, SOI]);
    let mut in_jfif = Fields::default();
    if let Some(jfif) = jfif {
        // The last two bytes are the width and height of the thumbnail.
        write_segment(APP0, &[JFIF, &jfif, &[0, 0]], &mut out);
        add_jfif_resolution(jfif, &mut in_jfif);
    }
    let has_resolution = in_jfif.resolution == fields.resolution;
    let [width, height] = match frame_header(file) {
        Some(&[_, h0, h1, w0, w1, ..]) => [[w0, w1], [h0, h1]].map(u16::from_be_bytes),
        _ => [0, 0],
    };
    let target = Target::Jpeg { width, height, orientation, has_resolution };
    if let Some(block) = exif::write(fields, target) {
        write_segment(APP1, &[EXIF, &block], &mut out);
    }
    if let Some(packet) = xmp::write(fields) {
        write_segment(APP1, &[XMP, &packet], &mut out);
    }
    let parts = profile.unwrap_or_default().chunks(PROFILE_PART_BYTES_MAX);
    let count = parts.len() as u8;
    for (part, number) in parts.zip(1..=count) {
        write_segment(APP2, &[ICC, &[number, count], part], &mut out);
    }
    if let Some(resource) = iptc::write(fields) {
        write_segment(APP13, &[PHOTOSHOP, &resource], &mut out);
    }
    write_image(file, &mut out);
    out
}

fn add_jfif_resolution([_, _, unit, x0, x1, y0, y1]: Jfif, fields: &mut Fields) {
    let densities = [[x0, x1], [y0, y1]].map(|density| u16::from_be_bytes(density).into());
    match unit {
        1 => fields.add_resolution(densities, 1.0),
        2 => fields.add_resolution(densities, CENTIMETRES_PER_INCH),
        _ => {}
    }
}

/// The metadata of a JPEG, without the identifiers of its segments. Extended XMP is left out:
/// writers move only the largest properties there, such as a depth map.
#[derive(Default)]
pub(super) struct RawMetadata<'a> {
    jfif: Option<Jfif>,
    pub blocks: Blocks<'a>,
    /// The parts of the profile, each with its number.
    profile: Vec<(u8, &'a [u8])>,
}

impl<'a> RawMetadata<'a> {
    pub fn new(file: &'a [u8]) -> Self {
        fn push<T>(list: &mut Vec<T>, item: Option<impl Into<T>>) {
            if list.len() < PARTS_MAX {
                list.extend(item.map(Into::into));
            }
        }
        let mut raw = Self::default();
        let mut resources: Vec<&[u8]> = Vec::new();
        let mut is_header = true;
        for segment in primary_segments(file) {
            let content = segment.content(file);
            let after = |identifier: &[u8]| content.strip_prefix(identifier);
            match segment.kind {
                SOS => is_header = false,
                APP0 if is_header && raw.jfif.is_none() => {
                    raw.jfif = after(JFIF).and_then(<[u8]>::first_chunk).copied();
                }
                APP1 => {
                    push(&mut raw.blocks.exif, exif_block(content));
                    push(&mut raw.blocks.xmp, after(XMP));
                }
                APP2 => {
                    let part = after(ICC).and_then(<[u8]>::split_first_chunk);
                    push(&mut raw.profile, part.map(|([number, _], part)| (*number, part)));
                }
                APP13 => push(&mut resources, after(PHOTOSHOP)),
                _ => {}
            }
        }
        // Photoshop's resources continue from one segment to the next.
        raw.blocks.iptc.push(resources.concat().into());
        raw.profile.sort_by_key(|(number, _)| *number);
        raw
    }

    /// Returns the ICC profile, if there is one.
    pub fn profile(&self) -> Option<Vec<u8>> {
        let parts: Vec<&[u8]> = self.profile.iter().map(|(_, part)| *part).collect();
        Some(parts.concat()).filter(|profile| !profile.is_empty())
    }

    /// Reads the allow-listed fields.
    pub fn fields(&self) -> Fields {
        let mut fields = self.blocks.read();
        if let Some(jfif) = self.jfif {
            add_jfif_resolution(jfif, &mut fields);
        }
        fields
    }
}

/// Iterates over the segments of the first image, without restart markers. The last one is EOI, the
/// SOI of the next image, or the last in a truncated file.
pub(super) fn primary_segments(file: &[u8]) -> impl Iterator<Item = Segment> {
    let mut position = Some(2);
    let mut has_scan = false;
    std::iter::from_fn(move || {
        // An image between the header's segments is junk.
        let mut is_junk = false;
        loop {
            let segment = next_segment(file, position?)?;
            position = Some(segment.bytes.end);
            match segment.kind {
                0xd0..=0xd7 => {}
                // A reserved marker is damaged entropy-coded data. It has no length field.
                ..0xc0 if has_scan => position = Some(segment.bytes.start + 2),
                SOI | EOI if has_scan => {
                    position = None;
                    return Some(segment);
                }
                SOI | EOI => is_junk = segment.kind == SOI,
                _ if is_junk => {}
                kind => {
                    has_scan |= kind == SOS;
                    return Some(segment);
                }
            }
        }
    })
}

/// Returns the content of the frame header: precision, height, width and components.
fn frame_header(file: &[u8]) -> Option<&[u8]> {
    let is_frame = |kind| matches!(kind, 0xc0..=0xcf) && !matches!(kind, DHT | 0xc8 | 0xcc);
    primary_segments(file).find(|segment| is_frame(segment.kind)).map(|frame| frame.content(file))
}

/// Appends the segments that a decoder needs, the entropy-coded data, and EOI.
fn write_image(file: &[u8], out: &mut Vec<u8>) {
    let header = primary_segments(file).take_while(|segment| segment.kind != SOS);
    let mut adobe = None;
    let mut motion_jpeg = None;
    for segment in header {
        match (segment.kind, segment.content(file)) {
            // This segment names the colour transform.
            (APP14, content) if content.starts_with(b"Adobe") => {
                adobe = content.get(..12).or(adobe)
            }
            // This segment selects the default Huffman tables.
            (APP0, content) if content.starts_with(b"AVI1") => {
                motion_jpeg = Some(&content[..content.len().min(14)]);
            }
            _ => {}
        }
    }
    for (kind, content) in [(APP0, motion_jpeg), (APP14, adobe)] {
        content.into_iter().for_each(|content| write_segment(kind, &[content], out));
    }
    let mut tables = PendingTables::default();
    let mut scan_start = None;
    for segment in primary_segments(file) {
        if let Some(start) = scan_start.take() {
            out.extend_from_slice(&file[start..segment.bytes.start]);
        }
        let Some(bytes) = file.get(segment.bytes.clone()) else { break };
        match segment.kind {
            DHT | DQT | DRI => tables.add(&segment, segment.content(file)),
            // Frame headers, arithmetic conditioning and hierarchical progression.
            0xc0..=0xc7 | 0xc9..=0xcf | 0xde | 0xdf => {
                tables.add_whole(&segment, segment.content(file), out);
            }
            SOS | DNL => {
                tables.flush(out);
                out.extend_from_slice(bytes);
                scan_start = (segment.kind == SOS).then_some(segment.bytes.end);
            }
            _ => {}
        }
    }
    if let Some(start) = scan_start {
        // The file may end within a marker or its length field.
        let data = match &file[start..] {
            [data @ .., 0xff, 0x01..=0xcf | 0xda..=0xfe, _]
            | [data @ .., 0xff, 0x01..=0xcf | 0xda..=0xfe]
            | [data @ .., 0xff]
            | data => data,
        };
        out.extend_from_slice(data);
    }
    out.extend([0xff, EOI]);
}

/// The tables that were defined since the last scan. A table that is empty, or is
/// replaced before any use, is left out.
#[derive(Default)]
struct PendingTables<'a>(Vec<Table<'a>>);

struct Table<'a> {
    /// The marker of the table's segment.
    kind: u8,
    /// The file offset of the table's segment.
    segment_start: usize,
    /// The class and destination, or `None` for a corrupt table or a whole segment.
    id: Option<u8>,
    bytes: &'a [u8],
}

impl<'a> PendingTables<'a> {
    fn add(&mut self, segment: &Segment, mut content: &'a [u8]) {
        let kind = segment.kind;
        while let Some(&first) = content.first() {
            let (id, size) = match (kind, first, content.get(1..17)) {
                (DQT, 0..=3, _) => (Some(first), 65),
                (DQT, 0x10..=0x13, _) => (Some(first & 3), 129),
                (DHT, 0..=3 | 0x10..=0x13, Some(counts)) => {
                    (Some(first), 17 + counts.iter().copied().map(usize::from).sum::<usize>())
                }
                // A corrupt table stays, so that decoders still reject the file.
                _ => (None, content.len()),
            };
            let (bytes, rest) = content.split_at(size.min(content.len()));
            content = rest;
            if kind != DHT || id.is_none() || size > 17 {
                self.0.retain(|table| table.kind != kind || table.id != id);
                self.0.push(Table { kind, segment_start: segment.bytes.start, id, bytes });
            }
        }
    }

    /// Adds a segment that no later one replaces. Flushes first if one of its kind is pending.
    fn add_whole(&mut self, segment: &Segment, bytes: &'a [u8], out: &mut Vec<u8>) {
        if self.0.iter().any(|table| table.kind == segment.kind) {
            self.flush(out);
        }
        self.0.push(Table {
            kind: segment.kind,
            segment_start: segment.bytes.start,
            id: None,
            bytes,
        });
    }

    /// Appends the tables, grouped into segments as in the input.
    fn flush(&mut self, out: &mut Vec<u8>) {
        for group in self.0.chunk_by(|a, b| a.segment_start == b.segment_start) {
            let parts: Vec<_> = group.iter().map(|table| table.bytes).collect();
            write_segment(group[0].kind, &parts, out);
        }
        self.0.clear();
    }
}
