//! Decodes an image of unknown origin for tracing.

use std::sync::OnceLock;

use stegcluster_imaging::decode::{Image, ImageFile, apply_orientation};
use stegcluster_imaging::limits::COVER_PIXELS_MAX;
use stegcluster_imaging::loss::Loss;
use stegcluster_imaging::luma::{contrasting_background, luma};
use stegcluster_imaging::pdq::{DihedralHashes, hash_image};
use stegcluster_imaging::{ImageError, jpeg};

use super::{ImageView, Warning};

/// The luma of an image as a viewer shows it: upright, and over a contrasting background.
pub struct SuspectImage {
    luma: Image,
    pdq: OnceLock<DihedralHashes>,
    /// The parts of the file that were left out.
    pub warnings: Vec<Warning>,
}

impl SuspectImage {
    /// Decodes an image file. Of a corrupt JPEG, decodes the parts that are intact.
    ///
    /// # Errors
    /// The image cannot be decoded.
    pub fn open(file: &[u8]) -> Result<Self, ImageError> {
        let (image, warnings) = decode_for_detection(file)?;
        let luma = match image.shape.pixel_bytes() {
            1 => image,
            _ => luma(&image, contrasting_background(&image)),
        };
        Ok(Self { pdq: OnceLock::new(), luma, warnings })
    }

    /// Returns the perceptual hashes. The first call computes them.
    pub fn pdq(&self) -> &DihedralHashes {
        self.pdq.get_or_init(|| hash_image(&self.luma))
    }

    /// Returns the width and height in pixels.
    pub fn size(&self) -> [u32; 2] {
        [self.luma.shape.width, self.luma.shape.height]
    }

    /// Returns the samples for the detector.
    pub(super) fn image(&self) -> ImageView<'_> {
        ImageView::from_grey(&self.luma)
    }
}

/// Returns the upright image, or only its luma if the file stores that separately.
///
/// # Errors
/// The image cannot be decoded.
pub(super) fn decode_for_detection(file: &[u8]) -> Result<(Image, Vec<Warning>), ImageError> {
    let source = ImageFile::open(file)?;
    if jpeg::coefficient_bytes(file).is_some() {
        let (luma, error) = jpeg::decode_luma(file, COVER_PIXELS_MAX)?;
        let warnings = error.map(|error| Warning::PartlySearched(error.to_string()));
        return Ok((apply_orientation(luma, source.orientation()), Vec::from_iter(warnings)));
    }
    let frames = source.losses().into_iter().filter(|loss| *loss == Loss::Frames);
    let warnings = frames.map(Warning::Loss).collect();
    Ok((source.decode_upright()?, warnings))
}
