//! The codec's errors. Each variant is a situation that a caller can act on.

use stegcluster_imaging::ImageError;
use stegcluster_types::{Format, Method, MethodCapacity};

/// The result of a steganography operation.
pub(crate) type Result<T, E = StegoError> = std::result::Result<T, E>;

/// An error from embedding or extracting a secret. Each message suggests a fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StegoError {
    /// The image could not be decoded.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The secret exceeds [`crate::limits::SECRET_BYTES_MAX`].
    #[error("the secret has {bytes} bytes, more than the {max_bytes} bytes allowed; split it")]
    SecretTooLarge {
        /// The size of the secret.
        bytes: u64,
        /// The limit.
        max_bytes: u64,
    },
    /// The secret exceeds the cover's capacity.
    #[error(
        "the cover holds {available_bytes} bytes, the secret needs {needed_bytes}, {} more; {}",
        needed_bytes - available_bytes,
        capacity_hint(*method, fits, larger.as_ref())
    )]
    CoverTooSmall {
        /// The requested method.
        method: Method,
        /// The size of the packed secret, plus any header bytes that do not fit.
        needed_bytes: u64,
        /// The capacity with the requested method.
        available_bytes: u64,
        /// Methods with which this cover would hold the secret, least detectable first.
        fits: Vec<MethodCapacity>,
        /// Width and height of a cover with the same aspect ratio that would hold the secret with
        /// the requested method. `None` if even the largest allowed cover is too small.
        larger: Option<(u32, u32)>,
    },
    /// A robust secret exceeds what the cover's size allows.
    #[error(
        "this cover holds a robust secret of at most {available_bytes} bytes, and this one needs \
         {needed_bytes}; {}",
        if *needed_bytes > crate::limits::ROBUST_BYTES_MAX {
            "shorten it, or embed a link and a key to the file instead"
        } else {
            "use a cover of 1080x720 pixels or more that is less than twice as long as it is wide"
        }
    )]
    RobustTooLarge {
        /// The size of the secret after compression.
        needed_bytes: u64,
        /// The most that a cover of this size holds.
        available_bytes: u64,
    },
    /// No acceptable change of the cover made the secret survive the simulated messenger.
    #[error(
        "{needed_bytes} bytes would not survive a messenger in this cover; shorten the secret, or use \
         a larger photo with more texture"
    )]
    RobustTooWeak {
        /// The size of the secret after compression.
        needed_bytes: u64,
    },
    /// A robust embed has no passphrase.
    #[error("a robust secret needs a passphrase; give one")]
    RobustNeedsPassphrase,
    /// The passphrase of a robust embed is too weak for its constant salt.
    #[error(
        "this passphrase is too easy to guess for an image that goes through a messenger, because \
         one list of guesses attacks all such images; use five random words, or a generated \
         passphrase"
    )]
    GuessablePassphrase,
    /// The cover has a robust secret that the new passphrase opens. A messenger could destroy the
    /// new secret, and leave that one.
    #[error(
        "this photo already hides a message with this passphrase, and the receiver could get that \
         one instead of yours; use another photo"
    )]
    CoverHasRobustSecret,
    /// A robust embed has parameters that only the other methods take.
    #[error(
        "a robust secret has its own method, and gives a JPEG; omit the method and the bits, and request no PNG"
    )]
    RobustConflict,
    /// The file may be readable as an image, but its coefficients cannot be changed.
    #[error("cannot embed in this JPEG ({cause}); re-save it with another tool, or request a PNG")]
    UnsuitableJpeg {
        /// What is unusual about the JPEG.
        cause: String,
    },
    /// JPEG output was requested for a cover that is too wide or too high for that format.
    #[error("a JPEG has at most {max_pixels} pixels on a side; scale the cover, or request a PNG")]
    TooLongForJpeg {
        /// The limit.
        max_pixels: u32,
    },
    /// The requested method cannot produce the requested format.
    #[error(
        "method {method} gives a {}; omit the method, or request that format",
        match Format::for_method(*method) {
            Format::Png => "PNG",
            Format::Jpeg => "JPEG",
        }
    )]
    FormatMismatch {
        /// The requested method.
        method: Method,
    },
    /// The payload is absent or corrupt, or the passphrase is wrong or missing. These cases share
    /// one error, so that an attacker cannot distinguish them.
    #[error(
        "no payload found; check the passphrase, and use the image file exactly as it was sent"
    )]
    NoPayload,
    /// A newer release wrote the payload.
    #[error("the payload has the unsupported format version {version}; upgrade stegcluster")]
    UnsupportedVersion {
        /// The version in the payload's header.
        version: u8,
    },
    /// The secret decompresses to more than [`crate::limits::SECRET_BYTES_MAX`]. No release writes
    /// such a payload.
    #[error(
        "the secret in this image expands to more than the {} bytes allowed; do not trust the image",
        crate::limits::SECRET_BYTES_MAX
    )]
    DecompressionBomb,
    /// The caller's memory budget cannot hold the decompressed secret.
    #[error("this node has no memory left for the secret in this image; try again shortly")]
    OutOfMemory,
    /// The method is `spread`, `mark`, `none` or `erasure`.
    #[error("this is not an embedding method; choose lsb, adaptive or jpeg")]
    UnsupportedMethod,
    /// Only `lsb` supports more than one bit per sample.
    #[error("{method} uses one bit of a sample, not {bits}; omit the bits, or choose lsb")]
    OneBitOnly {
        /// The selected method.
        method: Method,
        /// The requested bits per sample.
        bits: u8,
    },
    /// `bits` is outside 1 to 4.
    #[error("{bits} bits per sample are not supported; choose 1, 2, 3 or 4")]
    UnsupportedBits {
        /// The requested bits per sample.
        bits: u8,
    },
    /// The passphrase is empty or too long.
    #[error("a passphrase must have 1 to {max_bytes} bytes, this one has {bytes}")]
    PassphraseLength {
        /// The size of the passphrase or the key file.
        bytes: usize,
        /// The limit.
        max_bytes: usize,
    },
}

/// Returns advice for a cover that is too small.
fn capacity_hint(method: Method, fits: &[MethodCapacity], larger: Option<&(u32, u32)>) -> String {
    let mut hints = Vec::new();
    if let Some(fit) = fits.first() {
        let bits = match fit.bits {
            1 => String::new(),
            bits => format!(" with {bits} bits per sample"),
        };
        let risk = match method {
            Method::Jpeg => {
                " in a PNG (if the cover was ever a JPEG, a PNG reveals that it was changed)"
            }
            _ => "",
        };
        let method = fit.method;
        let capacity = fit.capacity_bytes;
        hints.push(format!("use method {method}{bits}, which holds {capacity} bytes{risk}"));
    }
    if let Some((width, height)) = larger {
        hints.push(format!("use a cover of {width}x{height} pixels or more"));
    }
    if hints.is_empty() {
        hints.push("split the secret".to_owned());
    }
    hints.join(", or ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cover_too_small_reports_shortfall_and_alternatives() {
        let message_for = |method, fits: &[MethodCapacity], larger| {
            let fits = fits.to_vec();
            let (needed_bytes, available_bytes) = (70, 50);
            StegoError::CoverTooSmall { method, needed_bytes, available_bytes, fits, larger }
                .to_string()
        };
        let message = |fits: &[MethodCapacity], larger| message_for(Method::Adaptive, fits, larger);
        let prefix = "the cover holds 50 bytes, the secret needs 70, 20 more; ";
        let (method, capacity_bytes, safe_bytes) = (Method::Lsb, 99, None);
        let lsb =
            |bits| MethodCapacity { method, bits, capacity_bytes, safe_bytes, no_safe_size: None };
        assert_eq!(
            message(&[lsb(2), lsb(3)], Some((40, 30))),
            format!(
                "{prefix}use method lsb with 2 bits per sample, which holds 99 bytes, or use a \
                 cover of 40x30 pixels or more"
            )
        );
        assert_eq!(
            message(&[lsb(1)], None),
            format!("{prefix}use method lsb, which holds 99 bytes")
        );
        assert_eq!(message(&[], None), format!("{prefix}split the secret"));
        assert_eq!(
            message_for(Method::Jpeg, &[lsb(1)], None),
            format!(
                "{prefix}use method lsb, which holds 99 bytes in a PNG (if the cover was ever a \
                 JPEG, a PNG reveals that it was changed)"
            )
        );
    }
}
