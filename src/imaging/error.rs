//! Image decoding errors.

/// An error from decoding an image. Each message suggests a fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// The file is corrupt or has an unsupported format.
    #[error("this is not a readable image ({cause}); send a complete PNG, JPEG, WebP or BMP file")]
    NotAnImage { cause: String },
    /// The dimensions in the header exceed the limit.
    #[error("the image has {pixels} pixels, more than the {max} allowed; scale it down")]
    TooManyPixels { pixels: u64, max: u64 },
    /// The decoder would need more memory than the limit.
    #[error("decoding the image takes more than the {max_bytes} bytes allowed; scale it down")]
    TooLarge { max_bytes: u64 },
}
