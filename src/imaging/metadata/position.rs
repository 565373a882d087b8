//! Finds out whether an image tells where it was taken.

use super::attachments::{appended_images, primary_end};
use super::bytes::contains_any;
use super::chunks::{SIGNATURE, read_fields};
use super::exif;
use super::geotag::has_geotag;
use super::jpeg::{RawMetadata, primary_segments};
use crate::jpeg::segments::{APP1, APP13, COMMENT};

/// What names the position in the video of a motion photo: a QuickTime atom, and Apple's key.
const VIDEO_POSITIONS: [&[u8]; 2] = [b"\xa9xyz\0", b"location.ISO6709"];
/// What names the position in an XMP packet.
const XMP_POSITIONS: [&[u8]; 3] = [b":GPSLatitude", b":GpsLatitude", b":Latitude"];

/// Returns true if a JPEG, or a PNG that we wrote, has a GPS position: in its metadata, or in a
/// preview or a video that is appended to it.
pub fn has_position(file: &[u8]) -> bool {
    if file.starts_with(&SIGNATURE) {
        return read_fields(file).has_position();
    }
    let end = primary_end(file);
    let mut starts = [0].into_iter().chain(appended_images(file, end));
    starts.any(|start| header_has_position(&file[start..]))
        || contains_any(&file[end..], &VIDEO_POSITIONS)
}

/// Searches more than the allow-listed fields, because a stego JPEG may keep its whole header.
fn header_has_position(jpeg: &[u8]) -> bool {
    let texts = primary_segments(jpeg).filter(|it| matches!(it.kind, APP1 | APP13 | COMMENT));
    let mut texts = texts.map(|segment| segment.content(jpeg));
    RawMetadata::new(jpeg).blocks.exif.iter().any(|block| exif::has_position(block))
        || texts.any(|text| contains_any(text, &XMP_POSITIONS) || has_geotag(text))
}

/// Returns true if the allow-listed fields of a JPEG or a PNG have text that a person may have
/// written, such as a caption.
pub fn has_free_text(file: &[u8]) -> bool {
    if file.starts_with(&SIGNATURE) {
        read_fields(file).has_free_text()
    } else {
        RawMetadata::new(file).fields().has_free_text()
    }
}
