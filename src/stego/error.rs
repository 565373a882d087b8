//! The codec's errors. Each variant is a situation that a caller can act on.

use crate::api::codec::{Format, MethodCapacity};
use crate::imaging::ImageError;
use crate::record::Method;

/// Why a secret could not be hidden or found. Each message says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StegoError {
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error("the secret has {bytes} bytes, more than the {max_bytes} allowed; split it")]
    SecretTooLarge { bytes: u64, max_bytes: u64 },
    /// `needed_bytes` is the size of the secret after compression. If the cover is too small even
    /// for the payload's header, the missing bytes are added. `available_bytes` is the capacity
    /// that [`crate::stego::capacity()`] reports.
    #[error(
        "the cover holds {available_bytes} bytes, the secret needs {needed_bytes}, {} more; {}",
        needed_bytes - available_bytes,
        remedy(*method, fits, larger.as_ref())
    )]
    CoverTooSmall {
        /// The requested method.
        method: Method,
        needed_bytes: u64,
        available_bytes: u64,
        /// Methods with which this cover would hold the secret, the hardest to detect first.
        fits: Vec<MethodCapacity>,
        /// Width and height of a cover with the same proportions that would hold the secret with
        /// the requested method. `None` if even the largest allowed cover is too small.
        larger: Option<(u32, u32)>,
    },
    /// The file may be readable as a picture, but its coefficients cannot be changed.
    #[error(
        "nothing can be hidden in this JPEG as it is ({cause}); save it with another program, or \
         ask for a PNG"
    )]
    UnsuitableJpeg { cause: String },
    #[error("this cover is no JPEG, so the result cannot be one; send a JPEG, or ask for a PNG")]
    CoverNotJpeg,
    /// The client asked for a method and for a format that the method does not give.
    #[error(
        "method {method} gives a {}; leave out the method, or ask for that format",
        match Format::of(*method) {
            Format::Png => "PNG",
            Format::Jpeg => "JPEG",
        }
    )]
    OtherFormat { method: Method },
    /// There is no payload, it is damaged, or the passphrase is wrong or missing. These cases share
    /// one error on purpose, so that a stranger cannot tell them apart.
    #[error(
        "nothing to recover: there is no whole payload in this picture, or it takes another \
         passphrase (or none); check the passphrase, and that the picture is the original file"
    )]
    NoPayload,
    #[error("the payload has format version {version}, newer than this program; upgrade it")]
    UnsupportedVersion { version: u8 },
    /// The caller has no memory left for the secret.
    #[error("this node has no memory left for the secret in this picture; try again shortly")]
    NoRoom,
    #[error("this method hides nothing; choose lsb, spread, adaptive or jpeg")]
    UnsupportedMethod,
    #[error("{method} uses one bit of a sample, not {bits}; leave the bits out, or choose lsb")]
    OneBitOnly { method: Method, bits: u8 },
    #[error("{bits} bits per sample are not supported; choose 1, 2, 3 or 4")]
    UnsupportedBits { bits: u8 },
    #[error("a passphrase has 1 to {max_bytes} bytes, this one has {bytes}")]
    PassphraseLength { bytes: usize, max_bytes: usize },
}

/// Returns advice for a cover that is too small.
fn remedy(method: Method, fits: &[MethodCapacity], larger: Option<&(u32, u32)>) -> String {
    let mut ways = Vec::new();
    if let Some(fit) = fits.first() {
        let bits = match fit.bits {
            1 => String::new(),
            bits => format!(" with {bits} bits per sample"),
        };
        let risk = match method {
            Method::Jpeg => " in a PNG (a PNG made from a JPEG reveals that it was changed)",
            _ => "",
        };
        let (method, holds) = (fit.method, fit.capacity_bytes);
        ways.push(format!("use method {method}{bits}, which holds {holds} bytes{risk}"));
    }
    if let Some((width, height)) = larger {
        ways.push(format!("use a cover of {width}x{height} pixels or more"));
    }
    if ways.is_empty() {
        ways.push("split the secret".to_owned());
    }
    ways.join(", or ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_small_says_by_how_much_and_what_would_fit() {
        let said_by = |method, fits: &[MethodCapacity], larger| {
            let fits = fits.to_vec();
            let (needed_bytes, available_bytes) = (70, 50);
            StegoError::CoverTooSmall { method, needed_bytes, available_bytes, fits, larger }
                .to_string()
        };
        let said = |fits: &[MethodCapacity], larger| said_by(Method::Spread, fits, larger);
        let by = "the cover holds 50 bytes, the secret needs 70, 20 more; ";
        let (method, capacity_bytes, safe_bytes) = (Method::Lsb, 99, None);
        let lsb = |bits| MethodCapacity { method, bits, capacity_bytes, safe_bytes };
        assert_eq!(
            said(&[lsb(2), lsb(3)], Some((40, 30))),
            format!(
                "{by}use method lsb with 2 bits per sample, which holds 99 bytes, or use a cover \
                 of 40x30 pixels or more"
            )
        );
        assert_eq!(said(&[lsb(1)], None), format!("{by}use method lsb, which holds 99 bytes"));
        assert_eq!(said(&[], None), format!("{by}split the secret"));
        assert_eq!(
            said_by(Method::Jpeg, &[lsb(1)], None),
            format!(
                "{by}use method lsb, which holds 99 bytes in a PNG (a PNG made from a JPEG reveals \
                 that it was changed)"
            )
        );
    }
}
