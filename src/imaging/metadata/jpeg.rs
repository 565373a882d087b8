//! Rebuilds a JPEG from the segments that a decoder needs and the allow-listed metadata.

use itertools::chain;

use super::attachments::container_losses;
use super::budget::PACKET_BYTES_MAX;
use super::exif::{Exif, TIFF_IPTC, TIFF_XMP, Tiff};
use super::geotag::has_geotag;
use super::icc::{PART_BYTES_MAX, filter_profile};
use super::iptc::Iptc;
use super::policy::{Filter, MetadataPolicy, be32, trim_nulls};
use super::xmp::{Xmp, names_latitude};
use crate::jpeg::segments::{
    APP0, APP1, APP2, APP13, APP14, COMMENT, DHT, DNL, DQT, DRI, EOI, SOI, SOS, Segment,
    next_segment, write_segment,
};
use crate::loss::Loss;

/// The identifiers at the start of application segments.
const JFIF: &[u8] = b"JFIF\0";
const EXIF: &[u8] = b"Exif\0\0";
const XMP: &[u8] = b"http://ns.adobe.com/xap/1.0/\0";
const EXTENDED_XMP: &[u8] = b"http://ns.adobe.com/xmp/extension/\0";
const ICC: &[u8] = b"ICC_PROFILE\0";
const PHOTOSHOP: &[u8] = b"Photoshop 3.0\0";

/// Maximum number of EXIF blocks, of XMP packets, and of comments that are read.
const REPEATS_MAX: usize = 16;
/// Maximum number of segments that are read for a container that spans several.
const PARTS_MAX: usize = 255;

/// Returns the JPEG with only the segments needed for decoding and the metadata that `policy`
/// allows, and the losses to report. Entropy-coded data and orientation are unchanged. The result
/// always ends with EOI, so it does not show whether `file` was truncated.
pub fn filter_jpeg(file: &[u8], policy: MetadataPolicy) -> (Vec<u8>, Vec<Loss>) {
    let mut filter = Filter::new(policy);
    filter.losses = container_losses(file);
    let raw = RawMetadata::new(file);
    let mut out = Vec::with_capacity(file.len() + 1024);
    out.extend([0xff, SOI]);
    raw.filtered(&mut filter).write_segments(&mut filter, &mut out);
    write_image(file, &mut out);
    (out, filter.losses)
}

/// The allow-listed metadata of an image.
#[derive(Default)]
pub(super) struct FilteredMetadata {
    pub profile: Option<Vec<u8>>,
    pub exif: Exif,
    pub xmp: Xmp,
    pub iptc: Iptc,
    pub comments: Vec<Vec<u8>>,
    pub jfif: Option<Jfif>,
}

impl FilteredMetadata {
    pub fn has_free_text(&self) -> bool {
        self.exif.has_free_text()
            || self.xmp.has_free_text()
            || self.iptc.has_free_text()
            || !self.comments.is_empty()
    }
}

/// The version, unit, horizontal density and vertical density of a JFIF segment.
pub(super) type Jfif = [u8; 7];

impl FilteredMetadata {
    /// Appends the segments that follow SOI.
    pub fn write_segments(&self, filter: &mut Filter, out: &mut Vec<u8>) {
        if let Some(jfif) = &self.jfif {
            // The last two bytes are the width and height of the thumbnail.
            write_segment(APP0, &[JFIF, jfif, &[0, 0]], out);
        }
        if let Some(exif) = self.exif.to_bytes() {
            write_segment(APP1, &[EXIF, &exif], out);
        }
        if let Some(packet) = self.xmp.to_bytes(filter) {
            write_segment(APP1, &[XMP, &packet], out);
        }
        let parts = self.profile.as_deref().unwrap_or_default().chunks(PART_BYTES_MAX);
        let count = parts.len() as u8;
        for (part, number) in parts.zip(1..=count) {
            write_segment(APP2, &[ICC, &[number, count], part], out);
        }
        if let Some(resources) = self.iptc.to_resources() {
            write_segment(APP13, &[PHOTOSHOP, &resources], out);
        }
        for comment in &self.comments {
            write_segment(COMMENT, &[comment], out);
        }
    }
}

/// The unfiltered metadata of a JPEG, without the identifiers of its segments.
#[derive(Default)]
pub(super) struct RawMetadata<'a> {
    pub jfif: Option<Jfif>,
    pub exif: Vec<&'a [u8]>,
    pub xmp: Vec<&'a [u8]>,
    /// The parts, each with its position.
    pub extended_xmp: Vec<(usize, &'a [u8])>,
    profile: Vec<(usize, &'a [u8])>,
    photoshop: Vec<&'a [u8]>,
    comments: Vec<&'a [u8]>,
}

impl<'a> RawMetadata<'a> {
    pub fn new(file: &'a [u8]) -> Self {
        fn push<T>(list: &mut Vec<T>, count_max: usize, item: Option<T>) {
            if list.len() < count_max {
                list.extend(item);
            }
        }
        let mut raw = Self::default();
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
                    // Some cameras pad the identifier with another byte than zero.
                    let exif = after(&EXIF[..5]).and_then(|rest| rest.get(1..));
                    push(&mut raw.exif, REPEATS_MAX, exif);
                    push(&mut raw.xmp, REPEATS_MAX, after(XMP));
                    // A digest of 32 bytes and the total size precede the offset.
                    let part = after(EXTENDED_XMP)
                        .and_then(|rest| Some((be32(rest, 36)?, rest.get(40..)?)));
                    push(&mut raw.extended_xmp, PACKET_BYTES_MAX >> 16, part);
                }
                APP2 => {
                    let part = after(ICC).and_then(<[u8]>::split_first_chunk);
                    let part = part.map(|([number, _], part)| (usize::from(*number), part));
                    push(&mut raw.profile, PARTS_MAX, part);
                }
                APP13 => push(&mut raw.photoshop, PARTS_MAX, after(PHOTOSHOP)),
                COMMENT => push(&mut raw.comments, REPEATS_MAX, Some(content)),
                _ => {}
            }
        }
        // Some programs store XMP and IPTC in TIFF tags instead.
        let tiff = raw.exif.first().and_then(|exif| Tiff::new(exif));
        let tag = |tag: u16| tiff?.find(4, tag)?.value;
        if raw.xmp.is_empty() {
            raw.xmp.extend(tag(TIFF_XMP));
        }
        if raw.photoshop.is_empty() {
            raw.photoshop.extend(tag(TIFF_IPTC));
        }
        raw
    }

    /// Returns the ICC profile, if there is one.
    pub fn profile(&self) -> Option<Vec<u8>> {
        Some(join(&self.profile)).filter(|profile| !profile.is_empty())
    }

    /// Returns true if there is a GPS position. Only searches the XMP, because parsing it takes much
    /// time and memory.
    pub fn has_position(&self) -> bool {
        let mut filter = Filter::new(MetadataPolicy::Auto);
        self.exif.iter().for_each(|exif| Exif::default().read(exif, &mut filter));
        let extended_xmp = self.extended_xmp.iter().map(|(_, part)| part);
        let mut texts = chain!(&self.xmp, extended_xmp, &self.photoshop, &self.comments);
        filter.losses.contains(&Loss::Gps)
            || texts.any(|text| names_latitude(text) || has_geotag(text))
    }

    /// Returns what `filter` allows. Extended XMP is merged into the main packet.
    pub fn filtered(&self, filter: &mut Filter) -> FilteredMetadata {
        let profile = self.profile().and_then(|profile| filter_profile(&profile, filter));
        let mut metadata =
            FilteredMetadata { profile, jfif: self.jfif, ..FilteredMetadata::default() };
        // A segment without a TIFF header continues the previous one.
        for parts in self.exif.chunk_by(|_, next| Tiff::new(next).is_none()) {
            metadata.exif.read(&parts.concat(), filter);
        }
        self.xmp.iter().for_each(|packet| metadata.xmp.read(packet, filter));
        if !self.extended_xmp.is_empty() {
            metadata.xmp.read(&join(&self.extended_xmp), filter);
        }
        metadata.iptc.read(&self.photoshop.concat(), filter);
        if filter.policy != MetadataPolicy::Drop {
            let comments = self.comments.iter().map(|comment| trim_nulls(comment));
            let comments = comments.filter(|text| !text.is_empty() && filter.accepts(text));
            metadata.comments = comments.map(<[u8]>::to_vec).collect();
        }
        metadata
    }
}

/// Concatenates parts in the order of their positions.
fn join(parts: &[(usize, &[u8])]) -> Vec<u8> {
    let mut parts = parts.to_vec();
    parts.sort_by_key(|(position, _)| *position);
    parts.iter().map(|(_, part)| *part).collect::<Vec<_>>().concat()
}

/// Iterates over the segments of the first image, without restart markers. The last one is EOI, the
/// SOI of the next image, or the last in a truncated file.
fn primary_segments(file: &[u8]) -> impl Iterator<Item = Segment> {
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
pub(super) fn frame_header(file: &[u8]) -> Option<&[u8]> {
    let is_frame = |kind| matches!(kind, 0xc0..=0xcf) && !matches!(kind, DHT | 0xc8 | 0xcc);
    primary_segments(file).find(|segment| is_frame(segment.kind)).map(|frame| frame.content(file))
}

/// Appends the segments that a decoder needs, the entropy-coded data, and EOI.
pub(super) fn write_image(file: &[u8], out: &mut Vec<u8>) {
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
