//! Decodes an image of unknown origin for tracing.

use std::sync::OnceLock;

use stegcluster_imaging::decode::{Image, ImageFile, apply_orientation};
use stegcluster_imaging::limits::COVER_PIXELS_MAX;
use stegcluster_imaging::loss::Loss;
use stegcluster_imaging::luma::{contrasting_background, luma};
use stegcluster_imaging::pdq::{DihedralHashes, hash_image};
use stegcluster_imaging::{ImageError, jpeg};

use crate::vision::chroma::Chroma;
use crate::vision::plane::ImageView;
use crate::vision::sift::Features;
use crate::warning::WatermarkWarning;

/// An image as a viewer shows it: upright, and over a contrasting background.
pub struct SuspectImage {
    luma: Image,
    /// `None` if the image is only for blind detection, or if its colours are corrupt.
    pub(crate) chroma: Option<Chroma>,
    pdq: OnceLock<DihedralHashes>,
    features: OnceLock<Features>,
    /// The parts of the file that were left out.
    pub warnings: Vec<WatermarkWarning>,
}

impl SuspectImage {
    /// Decodes an image file. Of a corrupt JPEG, decodes the parts that are intact.
    pub fn open(file: &[u8]) -> Result<Self, ImageError> {
        Self::from_file(ImageFile::open(file)?)
    }

    /// Like [`Self::open`], for a file whose header was read already.
    pub fn from_file(source: ImageFile<'_>) -> Result<Self, ImageError> {
        let (image, chroma, mut warnings) = decode_with_chroma(source)?;
        warnings.extend(chroma.is_none().then_some(WatermarkWarning::ColoursNotCompared));
        Ok(Self { chroma, warnings, ..Self::from_decoded(image) })
    }

    /// Like [`Self::from_file`], but faster, because it drops the colours. Only a query with
    /// originals compares them.
    pub fn without_colours(source: ImageFile<'_>) -> Result<Self, ImageError> {
        let (image, warnings) = decode_for_detection(source)?;
        Ok(Self { warnings, ..Self::from_decoded(image) })
    }

    /// Takes the luma of a decoded, upright image, and drops its colours. For a JPEG, prefer
    /// [`Self::open`], which reads the luma as the file stores it.
    pub fn from_image(image: &Image) -> Self {
        Self::from_luma(luma(image, contrasting_background(image)))
    }

    /// Like [`Self::from_image`], for a result of [`decode_with_chroma`].
    pub(crate) fn from_decoded(image: Image) -> Self {
        Self::from_luma(shown_luma(image))
    }

    fn from_luma(luma: Image) -> Self {
        let pdq = OnceLock::new();
        Self { luma, chroma: None, pdq, features: OnceLock::new(), warnings: Vec::new() }
    }

    /// Returns the perceptual hashes. The first call computes them.
    pub fn pdq(&self) -> &DihedralHashes {
        self.pdq.get_or_init(|| hash_image(&self.luma))
    }

    /// Returns the width and height in pixels.
    pub fn size(&self) -> [u32; 2] {
        [self.luma.shape.width, self.luma.shape.height]
    }

    /// Returns the keypoints. The first call finds them.
    pub(crate) fn features(&self) -> &Features {
        self.features.get_or_init(|| Features::of_suspect(&self.image()))
    }

    /// Returns the samples for the detector.
    pub(crate) fn image(&self) -> ImageView<'_> {
        ImageView::from_grey(&self.luma)
    }
}

fn shown_luma(image: Image) -> Image {
    match image.shape.pixel_bytes() {
        1 => image,
        _ => luma(&image, contrasting_background(&image)),
    }
}

/// Like [`decode_for_detection`], and also returns the chroma, unless a JPEG is too corrupt for
/// that.
pub(crate) fn decode_with_chroma(
    source: ImageFile<'_>,
) -> Result<(Image, Option<Chroma>, Vec<WatermarkWarning>), ImageError> {
    let file = source.bytes();
    if jpeg::coefficient_bytes(file).is_none() {
        let (image, warnings) = decode_for_detection(source)?;
        let chroma = Chroma::new(&image);
        return Ok((image, Some(chroma), warnings));
    }
    let jpeg::Planes { luma, chroma, skipped_error } = jpeg::decode_planes(file, COVER_PIXELS_MAX)?;
    let upright = |plane| apply_orientation(plane, source.orientation());
    let luma = upright(luma);
    let chroma = chroma.map(|planes| Chroma::from_planes(planes.map(upright), luma.shape));
    Ok((luma, chroma, partly_searched(skipped_error)))
}

fn partly_searched(skipped_error: Option<jpeg::JpegError>) -> Vec<WatermarkWarning> {
    skipped_error.iter().map(|error| WatermarkWarning::PartlySearched(error.to_string())).collect()
}

/// Like [`decode_for_detection`], for a copy that this process has just encoded.
pub(crate) fn decode_own_copy(file: &[u8]) -> Result<Image, ImageError> {
    Ok(decode_for_detection(ImageFile::open_trusted(file)?)?.0)
}

/// Returns the upright image, or only its luma if the file stores that separately.
fn decode_for_detection(
    source: ImageFile<'_>,
) -> Result<(Image, Vec<WatermarkWarning>), ImageError> {
    let file = source.bytes();
    if jpeg::coefficient_bytes(file).is_some() {
        let (luma, error) = jpeg::decode_luma(file, COVER_PIXELS_MAX)?;
        return Ok((apply_orientation(luma, source.orientation()), partly_searched(error)));
    }
    let frames =
        source.losses().into_iter().filter(|loss| matches!(loss, Loss::Frames | Loss::Views));
    let warnings = frames.map(WatermarkWarning::Loss).collect();
    Ok((source.decode_upright()?, warnings))
}
