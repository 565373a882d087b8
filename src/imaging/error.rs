//! Image decoding errors.

use serde::{Deserialize, Serialize};

use super::file_format::FileFormat;
use super::jpeg::JpegError;

/// An error from decoding an image. Each message suggests a fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ImageError {
    /// The content has no known signature, or it is an invalid PNG.
    #[error(
        "this is not a readable image ({cause}); send a complete PNG, JPEG, WebP, BMP, GIF, TIFF, \
         AVIF, HEIC or JPEG XL file"
    )]
    NotAnImage {
        /// What is wrong with the file.
        cause: String,
    },
    /// The format is known, but we cannot read it, or cannot read this variant of it.
    #[error("cannot read this {format} file ({cause}); convert it with `{command}`")]
    Unsupported {
        /// The name of the format.
        format: String,
        /// The feature that we cannot read.
        cause: String,
        /// A shell command that converts the file.
        command: String,
    },
    /// The file is truncated, or its data is invalid.
    #[error(
        "the {format} file is corrupt ({cause}); get an intact copy, or recover what is left with \
         `{}`",
        format.command()
    )]
    Corrupt {
        /// The format, as recognised by content.
        format: FileFormat,
        /// What is wrong with the file.
        cause: String,
    },
    /// The dimensions in the header exceed the limit.
    #[error("the image has {pixels} pixels, more than the {max} allowed; scale it down")]
    TooManyPixels {
        /// Width times height.
        pixels: u64,
        /// The limit, in pixels.
        max: u64,
    },
    /// The width or the height exceeds the limit.
    #[error("a side of the image has {pixels} pixels, more than the {max} allowed; scale it down")]
    SideTooLong {
        /// The longer side.
        pixels: u32,
        /// The limit, in pixels.
        max: u32,
    },
    /// The decoder would need more memory than the limit.
    #[error("decoding the image takes more than the {max_bytes} bytes allowed; scale it down")]
    TooLarge {
        /// The limit.
        max_bytes: u64,
    },
    /// The decoder exceeded its time limit. Another node would not do better.
    #[error(
        "decoding this {format} file exceeded its limit of {limit_s} s; do not send it again, but \
         convert it with `{}`",
        format.command()
    )]
    TooSlow {
        /// The format, as recognised by content.
        format: FileFormat,
        /// The limit that was exceeded, in seconds.
        limit_s: u64,
    },
    /// A lossy output format cannot store this image.
    #[error("the image cannot be saved as {format}, because {cause}")]
    Encoding {
        /// The name of the output format.
        format: String,
        /// Why the format cannot store the image.
        cause: String,
    },
    /// The decoder's process did not start, or was stopped from outside. The file may be valid.
    #[error("the image decoder could not run ({cause}); try again")]
    DecoderUnavailable {
        /// What happened to the process.
        cause: String,
    },
}

impl From<JpegError> for ImageError {
    fn from(error: JpegError) -> Self {
        Self::from_jpeg(FileFormat::Jpeg, error)
    }
}

impl ImageError {
    /// Converts the error of a JPEG stream, which is part of a file in `format`.
    pub(crate) fn from_jpeg(format: FileFormat, error: JpegError) -> Self {
        match error {
            JpegError::Unsupported(cause) => Self::unsupported(format, cause),
            JpegError::Corrupt(cause) => Self::corrupt(format, cause),
            JpegError::Truncated => Self::corrupt(format, "image data is missing"),
            JpegError::TooLarge { pixels, pixels_max } if format == FileFormat::Jpeg => {
                Self::TooManyPixels { pixels, max: pixels_max }
            }
            other => Self::corrupt(format, other),
        }
    }

    /// Creates an [`ImageError::Corrupt`].
    pub(crate) fn corrupt(format: FileFormat, cause: impl ToString) -> Self {
        Self::Corrupt { format, cause: cause.to_string() }
    }

    /// Creates an [`ImageError::Unsupported`] for a variant of a format that we read.
    pub(crate) fn unsupported(format: FileFormat, cause: impl ToString) -> Self {
        Self::Unsupported {
            format: format.to_string(),
            cause: cause.to_string(),
            command: format.command().to_owned(),
        }
    }
}
