//! The errors of decoding an image.

/// Why an image could not be decoded. Each message says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// The bytes are not a picture, or the picture is damaged.
    #[error("this is not a readable picture ({cause}); send a whole PNG, JPEG, WebP or BMP file")]
    NotAPicture { cause: String },
    /// The header alone shows this: nothing was decoded.
    #[error("the picture has {pixels} pixels, more than the {max} allowed; scale it down")]
    TooManyPixels { pixels: u64, max: u64 },
    /// The decoder would need more memory than the limit.
    #[error("decoding the picture takes more than the {max_bytes} bytes allowed; scale it down")]
    TooLarge { max_bytes: u64 },
}
