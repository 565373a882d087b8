//! The formats that we can decode.

use serde::{Deserialize, Serialize};

/// A format that we can decode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
pub enum FileFormat {
    /// PNG, including the first frame of an APNG.
    #[display("PNG")]
    Png,
    /// Baseline, extended sequential or progressive JPEG.
    #[display("JPEG")]
    Jpeg,
    /// Lossy or lossless WebP.
    #[display("WebP")]
    WebP,
    /// Windows bitmap.
    #[display("BMP")]
    Bmp,
    /// GIF87a or GIF89a.
    #[display("GIF")]
    Gif,
    /// TIFF or BigTIFF, but not camera RAW.
    #[display("TIFF")]
    Tiff,
    /// AV1 in a HEIF container.
    #[display("AVIF")]
    Avif,
    /// HEVC in a HEIF container.
    #[display("HEIC")]
    Heic,
    /// JPEG XL, as a codestream or in a container.
    #[display("JPEG XL")]
    JpegXl,
}

impl FileFormat {
    /// Returns a shell command that converts such a file into one that we can read.
    pub(super) fn command(self) -> &'static str {
        match self {
            Self::Png | Self::Jpeg | Self::WebP | Self::Bmp | Self::Gif | Self::Tiff => MAGICK,
            Self::Avif => "avifdec FILE out.png",
            Self::Heic => "heif-convert FILE out.png",
            Self::JpegXl => "djxl FILE out.png",
        }
    }
}

/// ImageMagick 6, as in Debian 12, has no command `magick`. Version 7 has both.
pub(super) const MAGICK: &str = "convert 'FILE[0]' -auto-orient out.png";
