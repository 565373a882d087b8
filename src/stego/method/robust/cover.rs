//! The JPEG to which a robust embed adds its change.
//!
//! A JPEG cover keeps its coefficients, so that no second compression costs quality. Any other
//! cover is compressed first. So is one that must be converted to sRGB: many services do that, and
//! it would change the luma.

use stegcluster_imaging::ImageError;
use stegcluster_imaging::decode::{Image, ImageFile};
use stegcluster_imaging::jpeg::{self, Jpeg};
use stegcluster_imaging::limits::COVER_PIXELS_MAX;
use stegcluster_imaging::loss::Loss;
use stegcluster_imaging::lossy::{LossyEncoder, LossyFormat};
use stegcluster_imaging::luma::{luma, to_opaque_8_bit};
use stegcluster_imaging::metadata::{ImageMetadata, MetadataPolicy};
use stegcluster_imaging::pdq::hash_image;
use stegcluster_types::PdqHash;

use super::host::Host;
use super::plane::{Enlargement, Plane, Size};
use super::spectrum::Dct;
use crate::error::Result;
use crate::precover::Conversion;

/// Larger quantisation steps for the lowest frequencies (below quality 80) would round much of the
/// change away. Such a JPEG is compressed again.
const LOW_STEP_MAX: u16 = 6;
/// The quality for a lossy cover. A messenger compresses the result again, so its size matters
/// little.
const LOSSY_QUALITY: u8 = 95;
/// A lossless cover also keeps the resolution of its colours.
const LOSSLESS_ENCODER: LossyEncoder = LossyEncoder { format: LossyFormat::Jpeg, quality: 97 };

/// The JPEG that gets the change. It is parsed for each use, because its coefficients and its
/// pixels together would not fit a small node.
enum Source<'a> {
    Original { file: &'a [u8], has_stray_data: bool },
    Converted { file: Vec<u8>, conversion: Conversion },
}

/// A cover, ready for a change.
pub(super) struct RobustCover<'a> {
    source: Source<'a>,
    pub host: Host,
    pub pdq: Option<PdqHash>,
}

impl<'a> RobustCover<'a> {
    /// Decodes a cover.
    pub fn open(mut cover: ImageFile<'a>) -> Result<Self> {
        if let Some(source) = original(cover.bytes())
            && cover.metadata().take_rgb_space().is_none()
        {
            return Ok(Self::new(source, &cover.decode()?));
        }
        let is_lossy = cover.is_lossy();
        let (mut conversion, image) = Conversion::decode(cover)?;
        let mut image = to_opaque_8_bit(image);
        conversion.convert_to_srgb(&mut image);
        let file = if is_lossy {
            jpeg::compress(&image, LOSSY_QUALITY).map_err(ImageError::from)?.file
        } else {
            LOSSLESS_ENCODER.encode(&image, &ImageMetadata::default())?
        };
        Ok(Self::new(Source::Converted { file, conversion }, &image))
    }

    fn new(source: Source<'a>, image: &Image) -> Self {
        let grey = luma(image, None);
        let pdq = hash_image(&grey).hash();
        Self { source, host: Host::new(image, &grey), pdq }
    }

    fn file(&self) -> &[u8] {
        match &self.source {
            Source::Original { file, .. } => file,
            Source::Converted { file, .. } => file,
        }
    }

    /// Decodes the luma at its full size.
    pub fn grey(&self) -> Result<Image> {
        let (grey, _) =
            jpeg::decode_luma(self.file(), COVER_PIXELS_MAX).map_err(ImageError::from)?;
        Ok(grey)
    }

    /// Returns the JPEG with a change of the luma's low frequencies.
    pub fn write(&self, spectrum: &Plane) -> Result<Vec<u8>> {
        let jpeg = Jpeg::read(self.file(), COVER_PIXELS_MAX).map_err(ImageError::from)?;
        let size = Size { width: jpeg.width().into(), height: jpeg.height().into() };
        let change = Enlargement::new(&Dct::new(self.host.frame_size).inverse(spectrum), size);
        Ok(jpeg.with_changes(|y, row| change.row(y, row)).map_err(ImageError::from)?)
    }

    /// Gives a result of [`Self::write`] its metadata. Also returns what it lacks of the cover.
    pub fn finish(&self, stego: Vec<u8>, policy: MetadataPolicy) -> (Vec<u8>, Vec<Loss>) {
        match &self.source {
            Source::Converted { conversion, .. } => conversion.add_metadata(&stego, policy),
            Source::Original { file, has_stray_data } => {
                let (stego, mut losses) = crate::precover::keep_metadata(file, stego, policy);
                losses.extend(has_stray_data.then_some(Loss::StrayData));
                (stego, losses)
            }
        }
    }
}

/// Returns `file` as a source, if it is a JPEG whose own coefficients can take the change.
fn original(file: &[u8]) -> Option<Source<'_>> {
    jpeg::coefficient_bytes(file)?;
    let jpeg = Jpeg::read(file, COVER_PIXELS_MAX).ok()?;
    let is_fine = [0, 1, 8].iter().all(|&i| jpeg.luma().steps[i] <= LOW_STEP_MAX);
    is_fine.then(|| Source::Original { file, has_stray_data: jpeg.has_stray_data() })
}
