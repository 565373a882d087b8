//! Makes a JPEG cover from an image in another format, which the literature calls a precover. Begin
//! with [`Precover::open`].
//!
//! The image is compressed like libjpeg would do it. The method `jpeg` then embeds in the result,
//! with the rounding errors of that compression as side information.

mod quality;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use stegcluster_imaging::cache::{Cacheable, CoverCache};
use stegcluster_imaging::decode::{CoverFile, Image, ImageFile, ImageInfo, is_jpeg};
use stegcluster_imaging::hidden::clear_hidden_colours;
use stegcluster_imaging::jpeg::compress;
use stegcluster_imaging::loss::Loss;
use stegcluster_imaging::lossy::LossyFormat;
use stegcluster_imaging::luma::{contrasting_background, to_opaque_8_bit};
use stegcluster_imaging::metadata::{self, ImageMetadata, MetadataPolicy, OutputKind};
use stegcluster_imaging::{ImageError, jpeg_artifacts};

use crate::error::{Result, StegoError};
use crate::method::jpeg::JpegCover;
use crate::method::side_info::SideInfo;

/// Returns true if a cover gives a JPEG unless the user asks for a PNG. It does if it is a JPEG, or
/// if it is lossy and a JPEG can store it. A PNG would be many times as large.
pub fn defaults_to_jpeg(cover: &ImageInfo) -> bool {
    let fits = cover.width.max(cover.height) <= LossyFormat::Jpeg.side_max();
    cover.is_jpeg || (cover.is_lossy && !cover.has_alpha && fits)
}

/// Checks that a cover is a JPEG, or can become one.
pub(crate) fn check_sides(cover: &ImageFile<'_>) -> Result<()> {
    let max_pixels = LossyFormat::Jpeg.side_max();
    let shape = cover.shape();
    if shape.width.max(shape.height) > max_pixels && !is_jpeg(cover.bytes()) {
        return Err(StegoError::TooLongForJpeg { max_pixels });
    }
    Ok(())
}

/// The JPEG in which the method `jpeg` embeds.
pub(crate) enum JpegSource {
    /// The cover's own file.
    Original(Arc<JpegCover>),
    Converted(Arc<Precover>),
}

impl JpegSource {
    /// Returns the JPEG for `cover`, from the cache if it is there.
    pub fn load(cover: &CoverFile<'_>, cache: &CoverCache) -> Result<Self> {
        if is_jpeg(cover.bytes) {
            cache.get_or_load(cover.sha256, || JpegCover::open(cover.bytes)).map(Self::Original)
        } else {
            cache.get_or_load(cover.sha256, || Precover::open(cover.open()?)).map(Self::Converted)
        }
    }

    pub fn jpeg(&self) -> &JpegCover {
        match self {
            Self::Original(jpeg) => jpeg,
            Self::Converted(precover) => &precover.jpeg,
        }
    }
}

/// A cover that is not a JPEG, and the JPEG that was made from it.
pub(crate) struct Precover {
    /// The upright image as a JPEG without metadata.
    jpeg: JpegCover,
    /// Describes the original file.
    pub info: ImageInfo,
    pub conversion: Conversion,
}

impl Precover {
    /// Decodes a cover, applies its orientation, and compresses it.
    pub fn open(source: ImageFile<'_>) -> Result<Self> {
        let info = source.info();
        let (conversion, image) = Conversion::decode(source)?;
        Ok(Self { jpeg: to_jpeg(image)?, info, conversion })
    }
}

/// What a JPEG that is made from a cover's pixels needs to know of the cover's file.
pub(crate) struct Conversion {
    /// What the JPEG lacks, compared with the file.
    losses: Vec<Loss>,
    metadata: ImageMetadata,
}

impl Conversion {
    /// Decodes a cover, and applies its orientation.
    ///
    /// # Errors
    /// [`StegoError::TooLongForJpeg`], or [`StegoError::Image`] if the image cannot be decoded.
    pub fn decode(mut source: ImageFile<'_>) -> Result<(Self, Image)> {
        check_sides(&source)?;
        let is_lossy = source.is_lossy();
        let metadata = source.metadata();
        let mut losses = source.conversion_losses();
        let mut image = source.decode_upright()?;
        clear_hidden_colours(&mut image);
        losses.extend(contrasting_background(&image).map(|_| Loss::Transparency));
        // The 10 bits of a phone's HEIC are not worth a warning: its compression lost more.
        let loses_depth = image.shape.sample_bytes > 1 && !is_lossy;
        losses.extend(loses_depth.then_some(Loss::BitDepth));
        losses.extend(metadata.needs_png_for_colour().then_some(Loss::ColourSpace));
        Ok((Self { losses, metadata }, image))
    }

    /// Converts the cover's opaque 8-bit `image` to sRGB, if it has another colour space.
    pub fn convert_to_srgb(&mut self, image: &mut Image) {
        if let Some(space) = self.metadata.take_rgb_space() {
            space.convert_to_srgb(image);
            self.losses.retain(|loss| *loss != Loss::ColourSpace);
            self.losses.push(Loss::WideGamut);
        }
    }

    /// Adds the cover's metadata to `stego`, which has none. Also returns what the result lacks.
    pub fn add_metadata(&self, stego: &[u8], policy: MetadataPolicy) -> (Vec<u8>, Vec<Loss>) {
        let (metadata, mut removed) = self.metadata.filtered(OutputKind::StegoImage, policy);
        removed.retain(|loss| !self.losses.contains(loss));
        (metadata.add_to_jpeg(stego), [self.losses.clone(), removed].concat())
    }
}

/// Like [`Conversion::add_metadata`], for a `stego` that is the JPEG `cover` with other
/// coefficients.
pub(crate) fn keep_metadata(
    cover: &[u8],
    stego: Vec<u8>,
    policy: MetadataPolicy,
) -> (Vec<u8>, Vec<Loss>) {
    match policy {
        MetadataPolicy::Drop | MetadataPolicy::NoLocation => {
            metadata::filter_jpeg(&stego, OutputKind::StegoImage, policy)
        }
        MetadataPolicy::Keep => metadata::repair_after_embed(cover, stego),
    }
}

impl Cacheable for Precover {
    fn bytes(&self) -> usize {
        self.jpeg.bytes() + self.conversion.metadata.bytes()
    }
}

/// Compresses an upright image to a JPEG cover with side information.
pub(crate) fn to_jpeg(image: Image) -> Result<JpegCover> {
    let image = to_opaque_8_bit(image);
    let compress_at = |quality| compress(&image, quality).map_err(ImageError::from);
    let mut compressed = compress_at(quality::DEFAULT)?;
    let was_jpeg = jpeg_artifacts::was_jpeg(&image);
    let earlier_steps = was_jpeg.then(|| quality::earlier_steps(&compressed.unquantised)).flatten();
    let quality = earlier_steps.as_ref().map_or(quality::DEFAULT, quality::after_earlier_jpeg);
    if quality != quality::DEFAULT {
        drop(compressed);
        compressed = compress_at(quality)?;
    }
    drop(image);
    let side_info = SideInfo { unquantised: compressed.unquantised, earlier_steps };
    JpegCover::with_side_info(&compressed.file, side_info)
}
