//! Selects which of an input's metadata is copied into an output image.
//!
//! A watermarked copy gets only allow-listed metadata, so that it contains no unmarked rendition of
//! the image. Each container is parsed and written anew; nothing unknown is copied.
//!
//! Begin with `jpeg`, which filters a JPEG, and `convert`, which filters the metadata of decoded
//! pixels. `exif`, `xmp`, `iptc` and `icc` hold the allow-lists, and `policy` decides what is text.
//! `attachments` finds gain maps, videos and C2PA manifests. `budget` bounds time and memory.

mod attachments;
mod budget;
mod camera_numbers;
mod chunks;
mod convert;
mod exif;
mod geotag;
mod icc;
mod iptc;
mod jpeg;
mod memory;
mod policy;
mod position;
mod rgb_space;
mod xmp;

pub(crate) use self::attachments::container_losses;
pub(crate) use self::budget::{SMALL_PACKET_BYTES_MAX, xmp_child_bytes};
pub use self::chunks::{AncillaryChunks, Chunk};
#[cfg(test)]
pub(crate) use self::chunks::{SIGNATURE, write};
pub use self::jpeg::filter_jpeg;
pub(crate) use self::memory::{filtering_bytes, png_metadata_bytes};
pub use self::policy::MetadataPolicy;
pub use self::position::{has_free_text, has_position};
pub use self::rgb_space::RgbSpace;
pub(crate) use self::xmp::{ReducedXmp, isolate_xmp, reduce_xmp};

use crate::loss::Loss;

/// Corrects the lengths and offsets in the metadata of `stego`, and removes its C2PA manifest. `stego`
/// must be the JPEG `cover` with other entropy-coded data, and with the same metadata and trailer.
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
