//! Decides how much a cover can hold before a detector notices, and what else endangers a secret.
//!
//! `pixels` and `jpeg` judge a cover. [`Risk`] is the warning that an embed gives.

pub(crate) mod jpeg;
pub(crate) mod pixels;
#[cfg(test)]
mod tests;

use stegcluster_imaging::decode::is_jpeg;
use stegcluster_types::{CapacityResponse, Method, MethodCapacity};

use crate::payload::envelope::{HEAD_BYTES, TAG_BYTES};

/// The largest share of blank carriers in a cover with a safe size. Each bit of the payload's head
/// has only 32 carriers to choose from, so with more the head often changes a blank one.
const BLANK_SHARE_MAX: f64 = 0.75;

/// The size in bytes of the largest packed secret that is hard to detect. It is never 0.
pub(crate) type SafeSize = Result<u64, NoSafeSize>;

/// The reason why even the smallest secret is easy to detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoSafeSize {
    /// Anybody can get the cover.
    #[error(
        "this cover is public, so a comparison with it reveals every change; use a photo of your own"
    )]
    PublicCover,
    /// The method is `lsb`.
    #[error(
        "the method lsb also changes smooth areas, where detectors notice it; use adaptive or jpeg"
    )]
    Method,
    /// The cover's pixels were decoded from a JPEG.
    #[error(
        "a PNG made from a JPEG reveals that it was changed; request a JPEG, or scale the cover to \
         70 % first"
    )]
    DecodedJpeg,
    /// The cover has or had another lossy format, whose decoder gives only some of all colours.
    #[error("a PNG made from a lossy image reveals that it was changed; request a JPEG")]
    DecodedLossy,
    /// The quantisation steps are those of a JPEG of quality 99 or 100.
    #[error(
        "a JPEG of quality 99 or 100 reveals changes by its rounding errors; scale it to \
         70 %, save that as a PNG, and request a JPEG"
    )]
    FineQuantisation,
    /// The JPEG was compressed before, on the same grid and with larger steps.
    #[error(
        "this JPEG was saved before at a lower quality, so changes fill gaps in its histograms; use \
         the original, or scale the cover to 70 % first"
    )]
    DoubleCompression,
    /// The cover is mostly blank, or a program drew it.
    #[error(
        "this cover is a screenshot, a graphic or mostly blank, so changes stand out; use a photo"
    )]
    Graphic,
    /// The cover uses few of the possible colours or levels.
    #[error(
        "this cover has a palette or few levels, so changes add new colours; use an unedited photo"
    )]
    Palette,
    /// The cover is grey, but the stego image has colour channels.
    #[error(
        "this grey cover is stored as RGB, so changes add colour; convert it to greyscale first"
    )]
    GreyAsColour,
    /// The cover has too little texture even for the payload's overhead.
    #[error("this cover is too small or too smooth to mask changes; use a photo with more detail")]
    LittleTexture,
}

/// A broken rule of `docs/hide.md`: somebody may read, detect or lose a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Risk {
    /// The secret is not encrypted.
    #[error("there is no passphrase, so anybody with stegcluster can extract the secret")]
    NoPassphrase,
    /// Any secret is easy to detect with this cover and method.
    #[error(transparent)]
    NoSafeSize(NoSafeSize),
    /// The secret is so large that trained detectors may find it.
    #[error(
        "trained detectors may notice {packed_bytes} bytes in this cover; {safe_bytes} are safe"
    )]
    AboveSafeSize {
        /// The size of the secret and its name, after compression.
        packed_bytes: u64,
        /// The largest such size that is unlikely to be detected.
        safe_bytes: u64,
    },
    /// Another image was made from the same cover.
    #[error(
        "this cover was used before, and a comparison of the two images reveals the changes; use \
         each cover once"
    )]
    ReusedCover,
    /// The cover is a stego image.
    #[error("the cover already has a secret, and one of the two will be lost; use a new cover")]
    OverwrittenSecret,
}

impl Risk {
    /// The risk of a cover that anybody can get.
    pub const PUBLIC_COVER: Self = Self::NoSafeSize(NoSafeSize::PublicCover);

    /// Returns the risk of `packed_bytes` in a cover with `safe_size`, if there is one.
    pub(crate) fn of_size(packed_bytes: u64, safe_size: SafeSize) -> Option<Self> {
        match safe_size {
            Ok(safe_bytes) if packed_bytes <= safe_bytes => None,
            Ok(safe_bytes) => Some(Self::AboveSafeSize { packed_bytes, safe_bytes }),
            Err(cause) => Some(Self::NoSafeSize(cause)),
        }
    }

    /// Returns the risk that the request alone implies. It outweighs any risk of the size.
    pub(crate) fn of_request(encrypted: bool, is_common: bool) -> Option<Self> {
        if !encrypted {
            return Some(Self::NoPassphrase);
        }
        is_common.then_some(Self::PUBLIC_COVER)
    }

    /// Returns true if another warning about the cover's history would add nothing.
    pub(crate) fn outweighs_cover_risks(self) -> bool {
        matches!(self, Self::NoPassphrase | Self::OverwrittenSecret | Self::PUBLIC_COVER)
    }
}

/// Returns the safe size of a `method` that changes the pixels of the file `cover`. Calls
/// `adaptive` only if the result depends on the pixels.
pub(crate) fn of_pixel_method(
    method: Method,
    cover: &[u8],
    adaptive: impl FnOnce() -> SafeSize,
) -> SafeSize {
    match method {
        _ if is_jpeg(cover) => Err(NoSafeSize::DecodedJpeg),
        Method::Adaptive => adaptive(),
        _ => Err(NoSafeSize::Method),
    }
}

/// Returns the safe size that is left of `payload_bits` after the payload's overhead.
fn without_overhead(payload_bits: u64) -> SafeSize {
    let bytes = (payload_bits / 8).saturating_sub((HEAD_BYTES + TAG_BYTES) as u64);
    if bytes == 0 { Err(NoSafeSize::LittleTexture) } else { Ok(bytes) }
}

/// Writes `safe_size` into a method's `row`.
pub(crate) fn report(row: &mut MethodCapacity, safe_size: SafeSize) {
    row.safe_bytes = Some(safe_size.unwrap_or(0).min(row.capacity_bytes));
    row.no_safe_size = safe_size.err().map(|cause| cause.to_string());
}

/// Changes `response` to say that no size is safe, because anybody can get its cover.
pub fn report_public_cover(response: &mut CapacityResponse) {
    for row in &mut response.methods {
        report(row, Err(NoSafeSize::PublicCover));
    }
}
