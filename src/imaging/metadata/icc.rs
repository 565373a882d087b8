//! Removes everything from an ICC profile (ICC.1) that could be an image. An ordinary profile stays
//! byte for byte, because programs recognise profiles by their checksum.

use std::ops::Range;

use super::policy::{Filter, be32, contains_image};
use crate::loss::Loss;

/// Maximum size of a profile: 255 JPEG segments.
const PROFILE_BYTES_MAX: usize = 255 * PART_BYTES_MAX;
/// Maximum size of the part of a profile in one JPEG segment.
pub(super) const PART_BYTES_MAX: usize = 65_519;
const HEADER_BYTES: usize = 128;
const TAGS_MAX: usize = 200;
/// An ordinary profile has at most this many non-zero bytes that do not define colours.
const OTHER_BYTES_MAX: usize = 8 << 10;
/// Maximum size of a descriptive tag in a rebuilt profile.
const DESCRIPTION_BYTES_MAX: usize = 2 << 10;

/// The signatures of the tags that define colours.
const COLOUR_TAGS: &[u8] = b"rXYZgXYZbXYZrTRCgTRCbTRCkTRCwtptbkptlumichadcicpgamt\
    A2B0A2B1A2B2B2A0B2A1B2A2D2B0D2B1D2B2D2B3B2D0B2D1B2D2B2D3";
/// The signatures of the other tags that a rebuilt profile keeps.
const DESCRIPTIVE_TAGS: &[u8] = b"desccprtdmnddmddchrmtechviewvuedmeasrig0rig2ciisclroclrt";

struct Tag<'a> {
    signature: &'a [u8],
    bytes: Range<usize>,
}

impl Tag<'_> {
    fn is_in(&self, signatures: &[u8]) -> bool {
        signatures.chunks(4).any(|known| known == self.signature)
    }
}

/// Returns `profile` up to its declared size. Rebuilds it without private tags if these are large
/// or contain an image. Returns `None`, and reports the loss, if that is not possible.
pub(super) fn filter_profile(profile: &[u8], filter: &mut Filter) -> Option<Vec<u8>> {
    let declared = be32(profile, 0).filter(|size| *size > HEADER_BYTES);
    let profile = declared.and_then(|size| profile.get(..size)).unwrap_or(profile);
    let tags = tags(profile);
    let kept = if profile.len() > PROFILE_BYTES_MAX {
        None
    } else if other_bytes(profile, &tags) <= OTHER_BYTES_MAX && !contains_image(profile) {
        Some(profile.to_vec())
    } else {
        rebuild(profile, tags)
    };
    if kept.is_none() {
        filter.report(Loss::ColourProfile);
    }
    kept
}

/// Returns the data of the tag with this signature.
pub(super) fn tag_data<'a>(profile: &'a [u8], signature: &[u8; 4]) -> Option<&'a [u8]> {
    let tag = tags(profile).into_iter().find(|tag| tag.signature == signature)?;
    Some(&profile[tag.bytes])
}

/// Returns the first tag with each signature. A tag ends where its type says, if that is known.
fn tags(profile: &[u8]) -> Vec<Tag<'_>> {
    let mut tags: Vec<Tag<'_>> = Vec::new();
    let count = be32(profile, HEADER_BYTES).unwrap_or(0).min(TAGS_MAX);
    let table = profile.get(HEADER_BYTES + 4..).unwrap_or_default();
    for entry in table.chunks_exact(12).take(count) {
        let Some(start) = be32(entry, 4) else { continue };
        let Some(size) = be32(entry, 8) else { continue };
        let Some(data) = profile.get(start..).and_then(|rest| rest.get(..size)) else { continue };
        let needed = match data.first_chunk() {
            Some(b"XYZ ") => 20,
            Some(b"sf32" | b"para" | b"cicp") => 44,
            Some(b"curv") => be32(data, 8).unwrap_or(0).saturating_mul(2).saturating_add(12),
            _ => size,
        };
        let signature = &entry[..4];
        if tags.iter().all(|tag| tag.signature != signature) {
            tags.push(Tag { signature, bytes: start..start + needed.min(size) });
        }
    }
    tags
}

/// Counts the non-zero bytes outside the colour tags.
fn other_bytes(profile: &[u8], tags: &[Tag<'_>]) -> usize {
    let colour = tags.iter().filter(|tag| tag.is_in(COLOUR_TAGS));
    let mut ranges: Vec<_> = colour.map(|tag| (tag.bytes.start, tag.bytes.end)).collect();
    ranges.sort_unstable();
    ranges.push((profile.len(), profile.len()));
    let mut count = 0;
    let mut covered = 0;
    for (start, end) in ranges {
        let gap = profile.get(covered..start).unwrap_or_default();
        count += gap.iter().filter(|byte| **byte != 0).count();
        covered = covered.max(end);
    }
    count
}

/// Returns a profile with only the colour tags and the short descriptive tags.
fn rebuild(profile: &[u8], mut tags: Vec<Tag<'_>>) -> Option<Vec<u8>> {
    tags.retain(|tag| {
        let data = &profile[tag.bytes.clone()];
        let is_short = data.len() <= DESCRIPTION_BYTES_MAX;
        tag.is_in(COLOUR_TAGS) || (tag.is_in(DESCRIPTIVE_TAGS) && is_short && !contains_image(data))
    });
    tags.iter().find(|tag| tag.is_in(COLOUR_TAGS))?;
    let mut out = profile.get(..HEADER_BYTES)?.to_vec();
    // Zeros mean that the profile has no checksum.
    out[84..].fill(0);
    out.extend((tags.len() as u32).to_be_bytes());
    out.resize(HEADER_BYTES + 4 + 12 * tags.len(), 0);
    let mut offsets = Vec::new();
    for (index, tag) in tags.iter().enumerate() {
        let shared = tags[..index].iter().position(|other| other.bytes == tag.bytes);
        let offset = shared.map_or(out.len(), |other| offsets[other]);
        offsets.push(offset);
        if shared.is_none() {
            out.extend(&profile[tag.bytes.clone()]);
            out.resize(out.len().next_multiple_of(4), 0);
        }
        // Overlapping tags would multiply the size.
        if out.len() > PROFILE_BYTES_MAX.min(profile.len() + 4 * TAGS_MAX) {
            return None;
        }
        let [offset, size] = [offset, tag.bytes.len()].map(|number| (number as u32).to_be_bytes());
        let entry = [tag.signature, &offset, &size].concat();
        out[HEADER_BYTES + 4 + 12 * index..][..12].copy_from_slice(&entry);
    }
    let size = out.len() as u32;
    out[..4].copy_from_slice(&size.to_be_bytes());
    (!contains_image(&out)).then_some(out)
}
