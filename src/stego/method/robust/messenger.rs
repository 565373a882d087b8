//! Sends an image through a real scaler and a real encoder.
//!
//! Both ring around sharp edges. Beside white or black, half of that ringing is clipped, which
//! shifts the low frequencies. The model in `channel` is faster, but too coarse to show this.

use stegcluster_imaging::decode::{Image, ImageFile, Shape};
use stegcluster_imaging::lossy::{LossyEncoder, LossyFormat};
use stegcluster_imaging::luma::luma;
use stegcluster_imaging::metadata::ImageMetadata;

use super::plane::{Plane, Size};
use super::spectrum::FRAME_SIDE;
use crate::error::Result;

/// The lowest JPEG quality that a robust secret must survive.
const JPEG: LossyEncoder = LossyEncoder { format: LossyFormat::Jpeg, quality: 60 };
/// A little below the promised 75, because a messenger's other settings differ from ours.
#[cfg(feature = "native")]
const SECOND: LossyEncoder = LossyEncoder { format: LossyFormat::WebP, quality: 70 };
/// The WebP encoder is C code, which WebAssembly lacks. A coarse JPEG takes its place.
#[cfg(not(feature = "native"))]
const SECOND: LossyEncoder = LossyEncoder { format: LossyFormat::Jpeg, quality: 50 };

/// Two messengers in a row. The second one scales to the frame.
pub(super) struct Route {
    encoder: LossyEncoder,
    /// The long side after the first messenger, in pixels.
    first_side: usize,
}

/// The hardest routes that a robust secret must survive.
pub(super) const ROUTES: [Route; 2] =
    [Route { encoder: JPEG, first_side: 1600 }, Route { encoder: SECOND, first_side: 1280 }];

impl Route {
    /// Returns an 8-bit grey image after both messengers.
    pub fn send(&self, grey: &Image) -> Result<Image> {
        recompress(&recompress(grey, self.first_side, self.encoder)?, FRAME_SIDE, self.encoder)
    }
}

fn recompress(grey: &Image, side_max: usize, encoder: LossyEncoder) -> Result<Image> {
    let from = Size::of(&grey.shape);
    let long_side = from.width.max(from.height).max(side_max);
    let to = from.map(|side| (side * side_max).div_ceil(long_side));
    // The cast clips.
    let level = |value: &f32| (value + 0.5) as u8;
    let raster = Plane::resampled(&grey.raster, from, to).values.iter().map(level).collect();
    let scaled = Image { shape: Shape::grey(to.width as u32, to.height as u32), raster };
    let file = encoder.encode(&scaled, &ImageMetadata::default())?;
    Ok(luma(&ImageFile::open(&file)?.decode()?, None))
}
