//! Finds out whether an image tells where it was taken.

use super::chunks::{AncillaryChunks, SIGNATURE};
use super::jpeg::RawMetadata;
use super::policy::{Filter, MetadataPolicy};
use crate::loss::Loss;

/// Returns true if the Exif, XMP, IPTC or texts of a JPEG or a PNG have a GPS position.
pub fn has_position(file: &[u8]) -> bool {
    // This policy reports each position that it would remove.
    let policy = MetadataPolicy::Auto;
    let losses = if file.starts_with(&SIGNATURE) {
        AncillaryChunks::from_png(file, false).filtered(policy).1
    } else {
        let mut filter = Filter::new(policy);
        RawMetadata::new(file).filtered(&mut filter);
        filter.losses
    };
    losses.contains(&Loss::Gps)
}
