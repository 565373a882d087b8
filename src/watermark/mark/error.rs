//! The errors of marking.

use stegcluster_imaging::ImageError;
use stegcluster_types::Remedy;

use crate::warning::Improvement;

/// Why an image cannot be watermarked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WatermarkError {
    /// The original cannot be decoded, or its copy cannot be encoded.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The image has too few pixels, or is too narrow.
    #[error(
        "an image of {width}x{height} pixels cannot hold a watermark; send one with at least 256 \
         pixels on the long side and 64 on the short one, and at most 400 times as long as wide"
    )]
    TooSmall {
        /// The width in pixels, as the image is stored.
        width: usize,
        /// The height in pixels, as the image is stored.
        height: usize,
    },
    /// The file is an animation, or has several pages.
    #[error(
        "the file has several frames or pages, and a copy could have only the first; save each as an \
         image of its own, and mark those"
    )]
    SeveralFrames,
    /// The check of the copy failed.
    #[error("the watermark cannot be read from the copy, so none was made; {improvement}")]
    Unreadable {
        /// What would give a readable watermark.
        improvement: Improvement,
    },
    /// A JPEG was requested for a transparent image, without a background.
    #[error("a JPEG cannot be transparent")]
    TransparentJpeg,
}

impl WatermarkError {
    /// Returns the option with which the image can be marked, if there is one.
    pub fn remedy(&self) -> Option<Remedy> {
        match self {
            Self::Image(ImageError::Encoding { .. }) => Some(Remedy::UsePng),
            Self::Image(_) | Self::TooSmall { .. } | Self::SeveralFrames => None,
            Self::Unreadable { improvement } => improvement.remedy(),
            Self::TransparentJpeg => Some(Remedy::FillOrUseWebp),
        }
    }
}
