//! Computes a cover's capacity for each method, and suggests alternatives if it is too small.

use stegcluster_imaging::decode::Shape;
use stegcluster_imaging::limits::COVER_PIXELS_MAX;
use stegcluster_types::{Method, MethodCapacity};

use super::error::{Result, StegoError};
use super::limits::SECRET_BYTES_MAX;
use super::method::adaptive;
use super::method::lsb::BitsPerSample;
use super::old_images::spread;
use super::payload::envelope::{self, HEAD_BYTES, PayloadDescriptor, TAG_BYTES};
use super::payload::header;

/// Keyed payloads leave up to this many pixels at the top unchanged, because the salt is computed
/// from them.
const SALT_PIXELS_MAX: u64 = 256;

/// The embed settings that determine a cover's capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EmbedPlan {
    pub method: Method,
    pub bits: BitsPerSample,
    pub encrypted: bool,
}

impl EmbedPlan {
    /// Validates a request's settings. Defaults to one bit and to [`super::default_method`].
    ///
    /// # Errors
    /// If `method` is not an embedding method, or does not support `bits`.
    pub fn new(method: Option<Method>, bits: Option<u8>, encrypted: bool) -> Result<Self> {
        let method = method.unwrap_or(super::default_method(encrypted));
        let bits = BitsPerSample::new(bits.unwrap_or(1))?;
        match method {
            Method::Lsb => {}
            Method::Adaptive | Method::Jpeg if bits == BitsPerSample::ONE => {}
            Method::Adaptive | Method::Jpeg => {
                return Err(StegoError::OneBitOnly { method, bits: bits.get() });
            }
            // `spread` is only read, and the others are not steganographic methods.
            Method::Spread | Method::Mark | Method::None | Method::Erasure => {
                return Err(StegoError::UnsupportedMethod);
            }
        }
        Ok(Self { method, bits, encrypted })
    }

    /// Returns all spatial-domain plans, least detectable first.
    fn all(encrypted: bool) -> impl Iterator<Item = Self> {
        let plan = move |method, bits| Self { method, bits, encrypted };
        std::iter::once(plan(Method::Adaptive, BitsPerSample::ONE))
            .chain(BitsPerSample::ALL.into_iter().map(move |bits| plan(Method::Lsb, bits)))
    }

    /// Returns true if the payload is written without encryption.
    pub fn is_plain(&self) -> bool {
        self.method == Method::Lsb && !self.encrypted
    }

    /// Returns what a cover of this shape holds with this plan, without a safe size.
    pub fn capacity_row(&self, shape: &Shape) -> MethodCapacity {
        MethodCapacity {
            method: self.method,
            bits: self.bits.get(),
            capacity_bytes: Capacity::new(shape, self).secret_bytes_max().min(SECRET_BYTES_MAX),
            safe_bytes: None,
            no_safe_size: None,
        }
    }
}

/// Returns the number of pixels that the salt is computed from. They are at the top of the image,
/// and keyed payloads leave them unchanged.
pub(crate) fn salt_pixels(pixels: u64) -> usize {
    // The value is at most 256, so the cast is safe.
    SALT_PIXELS_MAX.min(pixels / 8) as usize
}

/// A cover's raw capacity, and the part of it that headers and tags take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capacity {
    total_bytes: u64,
    overhead_bytes: u64,
}

impl Capacity {
    /// Computes the capacity of a cover under `plan`.
    pub fn new(shape: &Shape, plan: &EmbedPlan) -> Self {
        let pixels = match plan.method {
            // JPEG pads the image to whole 8x8 blocks.
            Method::Jpeg => {
                let sides = [shape.width, shape.height].map(|side| side.next_multiple_of(8));
                u64::from(sides[0]) * u64::from(sides[1])
            }
            _ => shape.pixels(),
        };
        Self::from_pixels(pixels, shape.colours, plan)
    }

    /// Computes the capacity of `pixels` pixels with `colours` colour channels.
    pub fn from_pixels(pixels: u64, colours: u8, plan: &EmbedPlan) -> Self {
        let carriers = pixels * u64::from(colours);
        if plan.is_plain() {
            let head = header::HEADER_BYTES as u64;
            let total_bytes = sequential_bytes(carriers, header::HEADER_CARRIERS as u64, plan.bits);
            return Self { total_bytes, overhead_bytes: head };
        }
        let usable = carriers - salt_pixels(pixels) as u64 * u64::from(colours);
        let head = envelope::HEAD_BYTES as u64;
        let total_bytes = match plan.method {
            Method::Lsb => sequential_bytes(usable, head * 8, plan.bits),
            Method::Spread => {
                sequential_bytes(usable, spread::HEAD_CARRIERS as u64, BitsPerSample::ONE)
            }
            Method::Adaptive => stc_bytes(usable),
            Method::Jpeg => stc_bytes(pixels / 64 * adaptive::MODES.len() as u64),
            Method::Mark | Method::None | Method::Erasure => 0,
        };
        Self { total_bytes, overhead_bytes: head + TAG_BYTES as u64 }
    }

    /// Returns the size of the largest secret that fits, after compression. Zero if not even the
    /// overhead fits.
    pub fn secret_bytes_max(&self) -> u64 {
        self.total_bytes.saturating_sub(self.overhead_bytes)
    }

    /// Returns the maximum body size: the packed secret plus its authentication tag, if any.
    pub fn body_bytes_max(&self, head_bytes: usize) -> u64 {
        self.total_bytes.saturating_sub(head_bytes as u64)
    }

    /// Returns true if a packed secret fits.
    pub fn holds(&self, packed_bytes: u64) -> bool {
        self.total_bytes >= self.overhead_bytes + packed_bytes
    }

    /// Checks that a packed secret fits.
    ///
    /// # Errors
    /// [`StegoError::CoverTooSmall`], with alternatives that would hold the secret.
    pub fn check(self, packed_bytes: usize, shape: &Shape, plan: &EmbedPlan) -> Result<()> {
        let missing_overhead = self.overhead_bytes.saturating_sub(self.total_bytes);
        let needed_bytes = packed_bytes as u64 + missing_overhead;
        let available_bytes = self.secret_bytes_max();
        if needed_bytes <= available_bytes {
            return Ok(());
        }
        let packed_bytes = packed_bytes as u64;
        let fits = capacities(shape, plan.encrypted)
            .filter(|other| other.capacity_bytes >= packed_bytes && other.capacity_bytes > 0)
            .collect();
        let pixels_needed = pixels_needed(packed_bytes, shape.colours, plan);
        let width = shape.width;
        let height = shape.height;
        let larger = pixels_needed.map(|pixels| scale_to(width, height, pixels));
        let method = plan.method;
        Err(StegoError::CoverTooSmall { method, needed_bytes, available_bytes, fits, larger })
    }
}

/// Returns how many bytes fit if the payload's header uses one bit per carrier and its body uses
/// `bits`.
fn sequential_bytes(carriers: u64, head_carriers: u64, bits: BitsPerSample) -> u64 {
    match carriers.checked_sub(head_carriers) {
        Some(rest) => head_carriers / 8 + rest * u64::from(bits.get()) / 8,
        None => carriers / 8,
    }
}

/// Returns the capacity in bytes with syndrome-trellis coding, including the payload's header.
fn stc_bytes(carriers: u64) -> u64 {
    let layout = u32::try_from(carriers).ok().and_then(adaptive::CellLayout::new);
    layout.map_or(0, |layout| envelope::HEAD_BYTES as u64 + layout.body_bytes_max())
}

/// Returns the capacity for each spatial-domain method, least detectable first.
pub(crate) fn capacities(shape: &Shape, encrypted: bool) -> impl Iterator<Item = MethodCapacity> {
    EmbedPlan::all(encrypted).map(|plan| plan.capacity_row(shape))
}

/// Returns the smallest number of pixels that can hold the secret, or `None` if even the largest
/// allowed cover cannot.
fn pixels_needed(packed_bytes: u64, colours: u8, plan: &EmbedPlan) -> Option<u64> {
    let holds = |pixels| Capacity::from_pixels(pixels, colours, plan).holds(packed_bytes);
    // Rounding makes capacity slightly non-monotonic. The binary search may therefore miss the
    // minimum by a few pixels, but its result always holds the secret.
    let mut low = 0;
    let mut high = COVER_PIXELS_MAX;
    if !holds(high) {
        return None;
    }
    while high - low > 1 {
        let mid = low + (high - low) / 2;
        if holds(mid) { high = mid } else { low = mid }
    }
    Some(high)
}

/// Returns the smallest width and height with the same aspect ratio and at least `pixels` pixels.
fn scale_to(width: u32, height: u32, pixels: u64) -> (u32, u32) {
    let factor = (pixels as f64 / (f64::from(width) * f64::from(height))).sqrt();
    let new_width = (f64::from(width) * factor).ceil().max(1.0) as u32;
    let new_height = pixels.div_ceil(u64::from(new_width)) as u32;
    (new_width, new_height)
}

/// Validates the body size against the image's capacity. The size is untrusted, because anyone with
/// the key can forge the payload's header.
pub(crate) fn body_bytes(shape: &Shape, descriptor: &PayloadDescriptor) -> Result<usize> {
    let plan = EmbedPlan { method: descriptor.method, bits: descriptor.bits, encrypted: true };
    let is_allowed = descriptor.method == Method::Lsb || descriptor.bits == BitsPerSample::ONE;
    let max = Capacity::new(shape, &plan).body_bytes_max(HEAD_BYTES);
    if !is_allowed || u64::from(descriptor.body_bytes) > max {
        return Err(StegoError::NoPayload);
    }
    Ok(descriptor.body_bytes as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(width: u32, height: u32) -> Shape {
        Shape { width, height, colours: 3, alpha: false, sample_bytes: 1 }
    }

    fn plan(method: Method, bits: u8, encrypted: bool) -> EmbedPlan {
        EmbedPlan::new(Some(method), Some(bits), encrypted).unwrap()
    }

    #[test]
    fn the_default_is_adaptive_with_a_passphrase_and_lsb_without() {
        assert_eq!(EmbedPlan::new(None, None, true).unwrap(), plan(Method::Adaptive, 1, true));
        assert_eq!(EmbedPlan::new(None, None, false).unwrap(), plan(Method::Lsb, 1, false));
        let result = EmbedPlan::new(Some(Method::Adaptive), Some(2), true);
        assert_eq!(result, Err(StegoError::OneBitOnly { method: Method::Adaptive, bits: 2 }));
        assert_eq!(
            EmbedPlan::new(None, Some(0), true),
            Err(StegoError::UnsupportedBits { bits: 0 })
        );
        for method in [Method::Spread, Method::None] {
            assert_eq!(
                EmbedPlan::new(Some(method), None, true),
                Err(StegoError::UnsupportedMethod)
            );
        }
    }

    #[test]
    fn capacities_match_the_documented_formulas() {
        let actual: Vec<_> = capacities(&shape(1920, 1080), true)
            .map(|entry| (entry.method, entry.bits, entry.capacity_bytes))
            .collect();
        let usable = 1920 * 1080 * 3 - 256 * 3;
        assert_eq!(
            actual,
            [
                (Method::Adaptive, 1, (usable / 32 - 32 * 12) / 2 * 4 - 16),
                (Method::Lsb, 1, (usable - 384) / 8 - 16),
                (Method::Lsb, 2, (usable - 384) * 2 / 8 - 16),
                (Method::Lsb, 3, (usable - 384) * 3 / 8 - 16),
                (Method::Lsb, 4, (usable - 384) * 4 / 8 - 16),
            ]
        );
        let plain = capacities(&shape(1920, 1080), false).nth(1).unwrap();
        assert_eq!(plain.capacity_bytes, (1920 * 1080 * 3 - 128) / 8);
    }

    #[test]
    fn too_small_cover_suggests_what_would_fit() {
        let cover = shape(200, 100);
        let adaptive = plan(Method::Adaptive, 1, true);
        let result = Capacity::new(&cover, &adaptive).check(9000, &cover, &adaptive);
        let Err(StegoError::CoverTooSmall { needed_bytes, available_bytes, fits, larger, .. }) =
            result
        else {
            panic!("{result:?}");
        };
        assert_eq!(needed_bytes, 9000);
        assert!((3000..3800).contains(&available_bytes), "{available_bytes}");
        let fitting: Vec<_> = fits.iter().map(|fit| (fit.method, fit.bits)).collect();
        assert_eq!(fitting, [(Method::Lsb, 2), (Method::Lsb, 3), (Method::Lsb, 4)]);
        let (width, height) = larger.unwrap();
        assert!((310..340).contains(&width) && (150..170).contains(&height), "{width}x{height}");
        let capacity = Capacity::new(&shape(width, height), &adaptive);
        assert!(capacity.secret_bytes_max() >= 9000);
        // A slightly smaller cover is too small.
        let capacity = Capacity::new(&shape(width - 4, height - 4), &adaptive);
        assert!(capacity.secret_bytes_max() < 9000);
    }

    #[test]
    fn secret_too_large_for_any_cover_gets_no_suggestion() {
        let cover = shape(10, 10);
        let plan = plan(Method::Lsb, 1, true);
        let secret = COVER_PIXELS_MAX as usize;
        let result = Capacity::new(&cover, &plan).check(secret, &cover, &plan);
        let Err(StegoError::CoverTooSmall { fits, larger, .. }) = result else {
            panic!("{result:?}");
        };
        assert!(fits.is_empty() && larger.is_none());
    }
}
