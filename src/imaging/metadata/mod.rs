//! Writes the metadata of an output image afresh, from the values of its input's fields.
//!
//! Only the colour profile is copied, and no block is edited. So a watermarked copy has no unmarked
//! preview. By default it has only an allow-list of fields, and so no location that we do not know.
//! A stego JPEG may keep its header: see [`repair_after_embed`].
//!
//! Begin with `fields`, the allow-list. `exif`, `xmp` and `iptc` read and write it. `jpeg` gives a
//! JPEG a new header, and `convert` carries the fields from any format to another. `attachments`
//! finds gain maps, videos and C2PA manifests. `entered` has what only `--metadata all` keeps.

mod attachments;
mod blocks;
mod bytes;
mod camera_numbers;
mod chunks;
mod convert;
mod entered;
mod entered_exif;
mod entered_xmp;
mod exif;
mod fields;
mod geotag;
mod icc;
mod ifd;
mod iptc;
mod jpeg;
mod memory;
mod policy;
mod position;
mod rgb_space;
mod tone_curve;
mod xmp;

pub(crate) use self::attachments::container_losses;
pub use self::chunks::Chunk;
#[cfg(test)]
pub(crate) use self::chunks::SIGNATURE;
pub use self::convert::ImageMetadata;
pub(crate) use self::jpeg::jpeg_orientation;
pub use self::jpeg::{filter_jpeg, jpeg_has_unusual_curve};
pub(crate) use self::memory::{png_metadata_bytes, reading_bytes};
pub use self::policy::{MetadataPolicy, OutputKind};
pub use self::position::{has_free_text, has_position};
pub use self::rgb_space::RgbSpace;
#[cfg(feature = "heavy-codecs")]
pub(crate) use self::rgb_space::lab_to_srgb;
pub use self::tone_curve::ToneCurves;

use crate::loss::Loss;

/// Corrects the lengths and offsets in the metadata of `stego`, and removes its C2PA manifest.
/// `stego` must be the JPEG `cover` with other entropy-coded data, and with the same metadata and
/// trailer.
pub fn repair_after_embed(cover: &[u8], mut stego: Vec<u8>) -> (Vec<u8>, Vec<Loss>) {
    let mut losses = Vec::new();
    if attachments::repair(cover, &mut stego) {
        losses.push(Loss::C2pa);
    }
    if !camera_numbers::correct(cover, &mut stego) {
        losses.push(Loss::CameraNumbers);
    }
    (stego, losses)
}

#[cfg(test)]
mod tests;
