//! Finds what is attached to an image: gain maps, videos, further frames and C2PA manifests. Also
//! keeps a stego JPEG's references to them correct.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use memchr::memmem;

use super::bytes::{be32, contains_any};
use super::chunks::{SIGNATURE, stored_chunks};
use super::fields::{Fields, Property};
use super::ifd::{FIRST_POINTER, Tiff};
use crate::jpeg::segments::{APP1, APP2, APP11, EOI, SOI, SOS, Segment, segments};
use crate::loss::Loss;

/// The MPF tag that lists the images (CIPA DC-007, 5.2.3.3).
const MP_ENTRY: u16 = 0xb002;
const MP_ENTRY_BYTES: usize = 16;

/// The start of the JUMBF description box of a C2PA manifest store. All formats use this box.
const C2PA_BOX: &[u8] = b"jumdc2pa\0\x11\0\x10";
/// The XMP property that links to a C2PA manifest.
const C2PA_LINK: &str = "dcterms:provenance";
/// Identifiers of Ultra HDR, ISO 21496-1 and Apple gain maps.
const GAIN_MAPS: [&[u8]; 4] = [
    b"ns.adobe.com/hdr-gain-map/",
    b"urn:iso:std:iso:ts:21496:-1",
    b"ns.apple.com/HDRGainMap/",
    b"aux:hdrgainmap",
];
/// Identifiers of Google, Apple and HEIF depth maps.
const DEPTH_MAPS: [&[u8]; 4] =
    [b"GDepth:Data", b"android/depthmap", b"ns.apple.com/depthData/", b"hevc:2015:auxid:2"];

/// Returns the attachments of an image file that a copy of its primary image lacks. Does not report
/// the frames of animations or the pages of a TIFF.
pub(crate) fn container_losses(file: &[u8]) -> Vec<Loss> {
    let mut losses = Vec::new();
    let mut report = |loss: Loss, is_present: bool| losses.extend(is_present.then_some(loss));
    if file.starts_with(b"\xff\xd8") {
        let trailer = &file[primary_end(file)..];
        let has_gain_map = contains_any(trailer, &GAIN_MAPS)
            || (trailer.starts_with(b"\xff\xd8") && contains_any(file, &GAIN_MAPS[..2]));
        report(Loss::GainMap, has_gain_map);
        report(Loss::Video, contains_video(trailer));
        report(Loss::Views, !trailer.is_empty() && has_several_views(file));
        report(Loss::DepthMap, contains_any(file, &DEPTH_MAPS));
    } else if file.starts_with(&SIGNATURE) {
        report(Loss::GainMap, stored_chunks(file).any(|chunk| chunk.kind == b"gdAT"));
    } else if matches!(file.get(4..8), Some(b"ftyp" | b"JXL ")) {
        let find = |kind: &[u8]| boxes(file).find(|(other, _)| *other == kind);
        let meta = find(b"meta").map_or(&[][..], |(_, content)| content);
        let has_gain_map = contains_any(meta, &[b"\0\0tmap", b"aux:hdrgainmap"]);
        report(Loss::GainMap, has_gain_map || find(b"jhgm").is_some());
        let has_video = contains_any(file, &[b"MotionPhoto_Data"]);
        report(Loss::Video, has_video || find(b"mpvd").is_some());
        // An entity group with two images.
        report(Loss::Views, contains_any(meta, &[b"\0\0\0\x1cster"]));
        report(Loss::DepthMap, contains_any(meta, &DEPTH_MAPS));
    }
    report(Loss::C2pa, contains_any(file, &[C2PA_BOX, C2PA_LINK.as_bytes()]));
    losses
}

/// Adds the label "made by AI" from the C2PA manifest of `file`, unless the XMP has a label. The
/// manifest is only searched. If it also names a photo or a placed image, the label is "composite".
pub(super) fn add_ai_label(file: &[u8], fields: &mut Fields) {
    const VOCABULARY: &str = "http://cv.iptc.org/newscodes/digitalsourcetype/";
    const GENERATED: &str = "trainedAlgorithmicMedia";
    const COMPOSITE: &str = "compositeWithTrainedAlgorithmicMedia";
    let Some(manifest) = manifest(file) else { return };
    let has = |term: &str| {
        let address = format!("{}{term}", &VOCABULARY["http".len()..]);
        contains_any(&manifest, &[address.as_bytes()])
    };
    if !has(GENERATED) && !has(COMPOSITE) {
        return;
    }
    let has_parts = has("digitalCapture") || contains_any(&manifest, &[b"c2pa.placed"]);
    let term = if has(COMPOSITE) || has_parts { COMPOSITE } else { GENERATED };
    fields.add(Property::DigitalSourceType, [format!("{VOCABULARY}{term}")]);
}

/// Returns bytes that contain the C2PA manifest of `file`, if it has one.
fn manifest(file: &[u8]) -> Option<Cow<'_, [u8]>> {
    /// Each segment repeats `JP`, two numbers, and the size and the type of its box.
    const PART_HEADER_BYTES: usize = 16;
    let start = memmem::find(file, C2PA_BOX)?;
    if !file.starts_with(&[0xff, SOI]) {
        return Some(file[start..].into());
    }
    let parts = header(file).filter(|segment| segment.kind == APP11);
    let parts = parts.filter_map(|segment| segment.content(file).get(PART_HEADER_BYTES..));
    Some(parts.flatten().copied().collect())
}

/// Iterates over the type and content of the top-level boxes (ISO 14496-12, 4.2).
fn boxes(mut rest: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let kind = rest.get(4..8)?;
        let (header, size) = match be32(rest, 0)? {
            0 => (8, rest.len()),
            // The low half of a 64-bit size is enough for a request.
            1 => (16, be32(rest, 12)?),
            size => (8, size),
        };
        let content = rest.get(header..size)?;
        rest = &rest[size..];
        Some((kind, content))
    })
}

/// Returns true if `trailer` contains an MP4 or QuickTime file.
fn contains_video(trailer: &[u8]) -> bool {
    // A file type box is small, so its size starts with three zeros.
    let is_box = |at: usize| matches!(trailer[..at], [.., 0, 0, 0, _]);
    memmem::find_iter(trailer, b"ftyp").any(is_box)
}

/// Returns the offset after the first image of a JPEG. A second SOI also ends that image.
pub(super) fn primary_end(file: &[u8]) -> usize {
    let mut after_scan = segments(file).skip_while(|segment| segment.kind != SOS);
    match after_scan.find(|segment| matches!(segment.kind, SOI | EOI)) {
        Some(Segment { kind: EOI, bytes }) => bytes.end,
        Some(Segment { bytes, .. }) => bytes.start,
        None => file.len(),
    }
}

/// Iterates over the offsets of the first JPEGs behind `primary_end`, such as previews.
pub(super) fn appended_images(file: &[u8], primary_end: usize) -> impl Iterator<Item = usize> {
    const IMAGES_MAX: usize = 8;
    let starts = memmem::find_iter(&file[primary_end..], b"\xff\xd8\xff");
    starts.take(IMAGES_MAX).map(move |start| primary_end + start)
}

/// Iterates over the segments before the first scan.
pub(super) fn header(file: &[u8]) -> impl Iterator<Item = Segment> {
    segments(file).take_while(|segment| segment.kind != SOS)
}

/// The list of images in a multi-picture file (MPF).
struct MpIndex<'a> {
    tiff: Tiff<'a>,
    /// The file offset of `tiff`. Image offsets are relative to it.
    base: usize,
    /// The position of the entries in `tiff`.
    entries: Range<usize>,
}

impl<'a> MpIndex<'a> {
    fn find(file: &'a [u8]) -> Option<Self> {
        let is_mpf = |s: &Segment| s.kind == APP2 && s.content(file).starts_with(b"MPF\0");
        let segment = header(file).find(is_mpf)?;
        let tiff = Tiff::new(&segment.content(file)[4..])?;
        let entry = tiff.find(FIRST_POINTER, MP_ENTRY)?;
        let size = entry.value.len() / MP_ENTRY_BYTES * MP_ENTRY_BYTES;
        let entries = entry.offset..entry.offset + size;
        Some(Self { tiff, base: segment.bytes.start + 8, entries })
    }

    /// Iterates over the offsets of the entries in `tiff`.
    fn entries(&self) -> impl Iterator<Item = usize> {
        self.entries.clone().step_by(MP_ENTRY_BYTES)
    }
}

/// Returns true if a JPEG has a further image of the multi-frame class: panorama, stereo or
/// multi-angle.
fn has_several_views(file: &[u8]) -> bool {
    MpIndex::find(file).is_some_and(|index| {
        let mut attributes = index.entries().skip(1).filter_map(|at| index.tiff.number(at, 4));
        attributes.any(|attribute| (attribute >> 16) & 0xff == 2)
    })
}

/// Corrects the MPF index of `stego`, and removes its C2PA manifest. Returns true if it had a
/// manifest, or a link to one. See [`repair_after_embed`](super::repair_after_embed).
pub(super) fn repair(cover: &[u8], stego: &mut Vec<u8>) -> bool {
    let had_link = remove_manifest_link(stego);
    let had_manifest = remove_manifest(stego);
    for (at, bytes) in index_corrections(cover, stego).unwrap_or_default() {
        stego[at..at + 4].copy_from_slice(&bytes);
    }
    had_link || had_manifest
}

/// Removes the segments of C2PA manifest stores. Returns true if there were any.
fn remove_manifest(file: &mut Vec<u8>) -> bool {
    // All segments of a box start with `JP` and the box's instance number.
    let instance = |segment: &Segment| match segment.content(file) {
        [b'J', b'P', high, low, ..] if segment.kind == APP11 => Some([*high, *low]),
        _ => None,
    };
    let stores: BTreeSet<_> = header(file)
        .filter(|segment| segment.kind == APP11 && contains_any(segment.content(file), &[C2PA_BOX]))
        .filter_map(|segment| instance(&segment))
        .collect();
    if stores.is_empty() {
        return false;
    }
    let mut out = Vec::with_capacity(file.len());
    let mut copied = 0;
    for segment in header(file).filter(|s| instance(s).is_some_and(|id| stores.contains(&id))) {
        out.extend_from_slice(&file[copied..segment.bytes.start]);
        copied = segment.bytes.end;
    }
    out.extend_from_slice(&file[copied..]);
    *file = out;
    true
}

/// Overwrites the XMP link to a C2PA manifest with spaces. Returns true if there was a link.
fn remove_manifest_link(file: &mut [u8]) -> bool {
    let find = |segment: Segment| {
        let content = segment.content(file);
        let name = memmem::find(content, C2PA_LINK.as_bytes())?;
        let after = &content[name + C2PA_LINK.len()..];
        let (start, length) = match (content[..name].last()?, after) {
            (b'<', _) => {
                let end = format!("</{C2PA_LINK}>");
                (name - 1, memmem::find(after, end.as_bytes())? + end.len())
            }
            (_, [b'=', quote, value @ ..]) => (name, memchr::memchr(*quote, value)? + 3),
            _ => return None,
        };
        let base = segment.bytes.start + 4;
        Some(base + start..base + name + C2PA_LINK.len() + length)
    };
    let is_xmp = |s: &Segment| s.kind == APP1 && s.content(file).starts_with(b"http:");
    let link = header(file).filter(is_xmp).find_map(find);
    link.map(|link| file[link].fill(b' ')).is_some()
}

/// Returns the file offset and new value of each field of `stego`'s MPF index that may be stale.
fn index_corrections(cover: &[u8], stego: &[u8]) -> Option<Vec<(usize, [u8; 4])>> {
    let index = MpIndex::find(stego)?;
    let old_base = MpIndex::find(cover)?.base;
    let end = primary_end(stego);
    let old_end = primary_end(cover);
    let correction = |entry: usize| {
        let (field, value) = match index.tiff.number(entry + 8, 4)? {
            // Only the primary image has the offset 0. Its size has changed.
            0 if entry == index.entries.start => (entry + 4, end),
            offset => {
                let in_trailer = old_base.checked_add(offset)?.checked_sub(old_end)?;
                (entry + 8, end.checked_add(in_trailer)?.checked_sub(index.base)?)
            }
        };
        let value = u32::try_from(value).ok()?;
        let bytes =
            if index.tiff.is_big_endian { value.to_be_bytes() } else { value.to_le_bytes() };
        Some((index.base + field, bytes))
    };
    Some(index.entries().filter_map(correction).collect())
}
