//! The errors of marking.

use stegcluster_imaging::ImageError;

use crate::warning::Remedy;

/// Why an image cannot be watermarked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WatermarkError {
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(
        "an image of {width}x{height} pixels cannot hold a watermark; send one with at least 256 \
         pixels on the long side and 64 on the short one, and at most 400 times as long as wide"
    )]
    TooSmall { width: usize, height: usize },
    /// The check of the copy failed.
    #[error("the watermark cannot be read from the copy, so none was made; {remedy}")]
    Unreadable { remedy: Remedy },
    #[error("a JPEG cannot be transparent; add --background white, or use --format webp")]
    TransparentJpeg,
}
