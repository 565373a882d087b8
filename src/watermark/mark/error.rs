//! The errors of marking.

use stegcluster_imaging::ImageError;

use crate::warning::Remedy;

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
    /// The check of the copy failed.
    #[error("the watermark cannot be read from the copy, so none was made; {remedy}")]
    Unreadable {
        /// What would give a readable watermark.
        remedy: Remedy,
    },
    /// A JPEG was requested for a transparent image, without a background.
    #[error("a JPEG cannot be transparent; add --background white, or use --format webp")]
    TransparentJpeg,
}
