//! Adapts the decoding libraries to one interface: [`read_header`] and [`decode`].
//!
//! Each adapter has two such functions, which share no state, so that they can run in different
//! processes. An adapter rejects every variant that it would decode wrongly.

mod bmp_webp;
#[cfg(feature = "heavy-codecs")]
mod gif;
#[cfg(feature = "heavy-codecs")]
mod heif;
mod jpeg;
#[cfg(feature = "heavy-codecs")]
mod jxl;
#[cfg(test)]
mod tests;
#[cfg(feature = "heavy-codecs")]
mod tiff;
#[cfg(feature = "heavy-codecs")]
mod tiff_samples;
#[cfg(feature = "heavy-codecs")]
mod video_frame;

use image::metadata::Orientation;
use serde::{Deserialize, Serialize};
use stegcluster_types::Digest;

use super::ImageError;
use super::format::FileFormat;
use super::loss::Loss;
use super::raster::Shape;
use crate::limits::IMAGE_METADATA_BYTES_MAX;

/// What is known about an image before its samples are decoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    /// The shape of the raster that [`decode`] returns.
    pub shape: Shape,
    /// The transform that turns the raster upright, as an EXIF value from 1 to 8.
    pub orientation: u8,
    pub is_lossy: bool,
    pub losses: Vec<Loss>,
    /// The peak memory of [`decode`], in addition to the file and the raster.
    pub working_bytes: u64,
    /// The digest of the coded samples, if only a library can find them. It is a part of the pixel
    /// digest, so it must never change.
    pub coded_sha256: Option<Digest>,
    #[serde(skip)]
    pub metadata: Metadata,
}

impl Header {
    /// Describes an upright, lossless image without metadata.
    pub fn new(shape: Shape, working_bytes: u64) -> Self {
        Self {
            shape,
            orientation: 1,
            is_lossy: false,
            losses: Vec::new(),
            working_bytes,
            coded_sha256: None,
            metadata: Metadata::default(),
        }
    }

    /// Returns the size of the raster, without checking the limits.
    pub fn raster_bytes(&self) -> u64 {
        self.shape.pixels().saturating_mul(self.shape.pixel_bytes() as u64)
    }

    /// Adds `loss` if it applies.
    pub fn note(&mut self, loss: Loss, applies: bool) {
        self.losses.extend(applies.then_some(loss));
    }

    /// Returns a block of metadata, and notes if it is unreadable. The samples do not depend on it.
    pub fn readable<T, E>(&mut self, block: Result<Option<T>, E>) -> Option<T> {
        self.note(Loss::Caption, block.is_err());
        block.ok().flatten()
    }

    /// Takes the orientation from EXIF data. Ignores a missing or invalid tag.
    pub fn orient_by_exif(&mut self, exif: Option<&[u8]>) {
        self.orientation =
            exif.and_then(Orientation::from_exif_chunk).map_or(1, Orientation::to_exif);
    }
}

/// A larger image is no thumbnail, and may be a page.
#[cfg(feature = "heavy-codecs")]
const THUMBNAIL_SIDE_MAX: u32 = 256;

/// Returns true if an image of this `size` is a thumbnail of the `first` one in its file, or a
/// level of its pyramid. Not every writer labels those.
#[cfg(feature = "heavy-codecs")]
fn is_reduced_version(size: [u32; 2], first: [u32; 2]) -> bool {
    let is_thumbnail = (0..2).all(|i| size[i] <= THUMBNAIL_SIDE_MAX.min(first[i].div_ceil(2)));
    // Each level halves the sides, and may round them.
    let is_level = |halvings: u32| (0..2).all(|i| size[i].abs_diff(first[i] >> halvings) <= 1);
    is_thumbnail || (1..u32::BITS).any(is_level) && size != first
}

/// The metadata of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Metadata {
    /// Describes the decoded samples. `None` means sRGB.
    pub icc_profile: Option<Vec<u8>>,
    /// Begins with the TIFF header.
    pub exif: Option<Vec<u8>>,
    pub xmp: Option<Vec<u8>>,
}

impl Metadata {
    /// Returns the total size.
    pub fn bytes(&self) -> u64 {
        let parts = [&self.icc_profile, &self.exif, &self.xmp];
        parts.into_iter().flatten().map(|part| part.len() as u64).sum()
    }
}

/// Parses the header and the metadata of a file that is not a PNG.
pub(super) fn read_header(format: FileFormat, file: &[u8]) -> Result<Header, ImageError> {
    let mut header = match format {
        FileFormat::Png => unreachable!("`ImageFile` decodes PNG itself"),
        FileFormat::Jpeg => jpeg::read_header(file),
        FileFormat::Bmp | FileFormat::WebP => bmp_webp::read_header(format, file),
        #[cfg(feature = "heavy-codecs")]
        FileFormat::Gif => gif::read_header(file),
        #[cfg(feature = "heavy-codecs")]
        FileFormat::Tiff => tiff::read_header(file),
        #[cfg(feature = "heavy-codecs")]
        FileFormat::Avif | FileFormat::Heic => heif::read_header(format, file),
        #[cfg(feature = "heavy-codecs")]
        FileFormat::JpegXl => jxl::read_header(file),
        #[cfg(not(feature = "heavy-codecs"))]
        _ => Err(not_built_in(format)),
    }?;
    let Metadata { icc_profile, exif, xmp } = &mut header.metadata;
    let is_too_large = |part: &mut Vec<u8>| part.len() > IMAGE_METADATA_BYTES_MAX;
    let removed_profile = icc_profile.take_if(is_too_large);
    let removed = [exif, xmp].map(|block| block.take_if(is_too_large));
    header.note(Loss::ColourProfile, removed_profile.is_some());
    header.note(Loss::Caption, removed.iter().any(Option::is_some));
    Ok(header)
}

/// Returns the samples of the first frame, in the format of `Image::raster`. The caller must first
/// check the result of [`read_header`] against the limits.
pub(super) fn decode(format: FileFormat, file: &[u8]) -> Result<Vec<u8>, ImageError> {
    match format {
        FileFormat::Png => unreachable!("`ImageFile` decodes PNG itself"),
        FileFormat::Jpeg => jpeg::decode(file),
        FileFormat::Bmp | FileFormat::WebP => bmp_webp::decode(format, file),
        #[cfg(feature = "heavy-codecs")]
        FileFormat::Gif => gif::decode(file),
        #[cfg(feature = "heavy-codecs")]
        FileFormat::Tiff => tiff::decode(file),
        #[cfg(feature = "heavy-codecs")]
        FileFormat::Avif | FileFormat::Heic => heif::decode(format, file),
        #[cfg(feature = "heavy-codecs")]
        FileFormat::JpegXl => jxl::decode(file),
        #[cfg(not(feature = "heavy-codecs"))]
        _ => Err(not_built_in(format)),
    }
}

#[cfg(not(feature = "heavy-codecs"))]
fn not_built_in(format: FileFormat) -> ImageError {
    ImageError::unsupported(format, "this build reads only JPEG, PNG, WebP and BMP")
}
