//! Finds out whether an image tells where it was taken.

use super::attachments::{appended_images, primary_end};
use super::chunks::{AncillaryChunks, SIGNATURE};
use super::jpeg::RawMetadata;
use super::policy::{Filter, MetadataPolicy, contains_any};
use crate::loss::Loss;

/// What names the position in the video of a motion photo: a QuickTime atom, and Apple's key.
const VIDEO_POSITIONS: [&[u8]; 2] = [b"\xa9xyz\0", b"location.ISO6709"];

/// Returns true if a JPEG or a PNG has a GPS position: in its metadata, or in a preview or a video
/// that is appended to it.
pub fn has_position(file: &[u8]) -> bool {
    if file.starts_with(&SIGNATURE) {
        // This policy reports each position that it would remove.
        let (_, losses) = AncillaryChunks::from_png(file, false).filtered(MetadataPolicy::Auto);
        return losses.contains(&Loss::Gps);
    }
    let end = primary_end(file);
    let mut starts = [0].into_iter().chain(appended_images(file, end));
    starts.any(|start| RawMetadata::new(&file[start..]).has_position())
        || contains_any(&file[end..], &VIDEO_POSITIONS)
}

/// Returns true if the allow-listed metadata of a JPEG or a PNG has text that a person may have
/// written, such as a caption.
pub fn has_free_text(file: &[u8]) -> bool {
    if file.starts_with(&SIGNATURE) {
        AncillaryChunks::from_png(file, false).has_free_text()
    } else {
        RawMetadata::new(file).filtered(&mut Filter::new(MetadataPolicy::Keep)).has_free_text()
    }
}
