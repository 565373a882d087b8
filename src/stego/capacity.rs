//! Calculates how much a cover can hold with each method, and suggests alternatives if it is too
//! small.

use super::error::StegoError;
use super::method::lsb::Bits;
use super::method::{adaptive, spread};
use super::payload::envelope::{self, TAG_BYTES};
use super::payload::header;
use crate::api::codec::MethodCapacity;
use crate::imaging::decode::Shape;
use crate::limits;
use crate::record::Method;

/// Keyed payloads leave up to this many pixels at the top unchanged, because the salt is computed
/// from them.
const SALT_PIXELS_MAX: u64 = 256;

/// The settings of an embed that decide how much fits into a cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Plan {
    pub method: Method,
    pub bits: Bits,
    pub encrypted: bool,
}

impl Plan {
    /// Returns the plan for a request. The default method is the one that is hardest to detect if
    /// there is a passphrase, and otherwise the fastest, because the secret is not protected
    /// anyway.
    ///
    /// # Errors
    /// If the method hides no secrets, or does not support `bits`.
    pub fn new(
        method: Option<Method>,
        bits: Option<u8>,
        encrypted: bool,
    ) -> Result<Self, StegoError> {
        let method = method.unwrap_or(super::usual_method(encrypted));
        let bits = Bits::new(bits.unwrap_or(1))?;
        match method {
            Method::Lsb => {}
            Method::Spread | Method::Adaptive | Method::Jpeg if bits == Bits::ONE => {}
            Method::Spread | Method::Adaptive | Method::Jpeg => {
                return Err(StegoError::OneBitOnly { method, bits: bits.get() });
            }
            // No embed uses these methods.
            Method::Mark | Method::None => return Err(StegoError::UnsupportedMethod),
        }
        Ok(Self { method, bits, encrypted })
    }

    /// Returns all combinations of method and bits that change pixels, the hardest to detect first.
    fn all(encrypted: bool) -> impl Iterator<Item = Self> {
        let plan = move |method, bits| Self { method, bits, encrypted };
        [Method::Adaptive, Method::Spread]
            .into_iter()
            .map(move |method| plan(method, Bits::ONE))
            .chain(Bits::ALL.into_iter().map(move |bits| plan(Method::Lsb, bits)))
    }

    /// Returns true if the payload is written without encryption.
    pub fn is_plain(&self) -> bool {
        self.method == Method::Lsb && !self.encrypted
    }
}

/// Returns the number of pixels that the salt is computed from. They are at the top of the picture,
/// and keyed payloads leave them unchanged.
pub(crate) fn salt_pixels(pixels: u64) -> usize {
    // The value is at most 256, so the cast is safe.
    SALT_PIXELS_MAX.min(pixels / 8) as usize
}

/// How many bytes a cover can hold, and how many of them the payload's own headers take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Room {
    total_bytes: u64,
    overhead_bytes: u64,
}

impl Room {
    pub fn new(shape: &Shape, plan: &Plan) -> Self {
        let pixels = match plan.method {
            // A JPEG has whole blocks.
            Method::Jpeg => {
                let sides = [shape.width, shape.height].map(|side| side.next_multiple_of(8));
                u64::from(sides[0]) * u64::from(sides[1])
            }
            _ => shape.pixels(),
        };
        Self::of_pixels(pixels, shape.colours, plan)
    }

    pub fn of_pixels(pixels: u64, colours: u8, plan: &Plan) -> Self {
        let carriers = pixels * u64::from(colours);
        if plan.is_plain() {
            let head = header::HEADER_BYTES as u64;
            let total_bytes = in_order(carriers, header::HEADER_CARRIERS as u64, plan.bits);
            return Self { total_bytes, overhead_bytes: head };
        }
        let field = carriers - salt_pixels(pixels) as u64 * u64::from(colours);
        let head = envelope::HEAD_BYTES as u64;
        let total_bytes = match plan.method {
            Method::Lsb => in_order(field, head * 8, plan.bits),
            Method::Spread => in_order(field, spread::HEAD_CARRIERS as u64, Bits::ONE),
            Method::Adaptive => coded(field),
            Method::Jpeg => coded(pixels / 64 * adaptive::PLACES.len() as u64),
            Method::Mark | Method::None => 0,
        };
        Self { total_bytes, overhead_bytes: head + TAG_BYTES as u64 }
    }

    /// Returns the size of the largest secret that fits, after compression. Zero if not even the
    /// overhead fits.
    pub fn capacity_bytes(&self) -> u64 {
        self.total_bytes.saturating_sub(self.overhead_bytes)
    }

    /// Returns the size of the largest body. A body is the secret plus, if it is sealed, its tag.
    pub fn body_bytes_max(&self, head_bytes: usize) -> u64 {
        self.total_bytes.saturating_sub(head_bytes as u64)
    }

    /// # Errors
    /// [`StegoError::CoverTooSmall`], with alternatives that would hold the secret.
    pub fn check(self, packed_bytes: usize, shape: &Shape, plan: &Plan) -> Result<(), StegoError> {
        let missing_overhead = self.overhead_bytes.saturating_sub(self.total_bytes);
        let needed_bytes = packed_bytes as u64 + missing_overhead;
        let available_bytes = self.capacity_bytes();
        if needed_bytes <= available_bytes {
            return Ok(());
        }
        let packed_bytes = packed_bytes as u64;
        let fits = capacities(shape, plan.encrypted)
            .filter(|other| other.capacity_bytes >= packed_bytes && other.capacity_bytes > 0)
            .collect();
        let pixels_needed = pixels_needed(packed_bytes, shape.colours, plan);
        let (width, height) = (shape.width, shape.height);
        let larger = pixels_needed.map(|pixels| scaled(width, height, pixels));
        let method = plan.method;
        Err(StegoError::CoverTooSmall { method, needed_bytes, available_bytes, fits, larger })
    }
}

/// Returns how many bytes fit if the head uses one bit per carrier and the rest uses `bits`.
fn in_order(carriers: u64, head_carriers: u64, bits: Bits) -> u64 {
    match carriers.checked_sub(head_carriers) {
        Some(rest) => head_carriers / 8 + rest * u64::from(bits.get()) / 8,
        None => carriers / 8,
    }
}

/// Returns how many bytes of head and body fit if syndrome-trellis codes write them.
fn coded(carriers: u64) -> u64 {
    let layout = u32::try_from(carriers).ok().and_then(adaptive::Layout::new);
    layout.map_or(0, |layout| envelope::HEAD_BYTES as u64 + layout.body_bytes_max())
}

/// Returns how much the pixels of a cover can hold with each method, the hardest to detect first.
pub(crate) fn capacities(shape: &Shape, encrypted: bool) -> impl Iterator<Item = MethodCapacity> {
    let (pixels, colours) = (shape.pixels(), shape.colours);
    Plan::all(encrypted).map(move |plan| MethodCapacity {
        method: plan.method,
        bits: plan.bits.get(),
        capacity_bytes: Room::of_pixels(pixels, colours, &plan)
            .capacity_bytes()
            .min(limits::SECRET_BYTES_MAX),
        safe_bytes: None,
    })
}

/// Returns the smallest number of pixels that can hold the secret, or `None` if even the largest
/// allowed cover cannot.
fn pixels_needed(packed_bytes: u64, colours: u8, plan: &Plan) -> Option<u64> {
    let holds = |pixels| {
        let room = Room::of_pixels(pixels, colours, plan);
        room.total_bytes >= room.overhead_bytes + packed_bytes
    };
    // A cover with a few more pixels may hold a few bytes less, because of rounding in the layout.
    // So this search may miss the minimum by a few pixels, but its result always holds the secret.
    let (mut short, mut enough) = (0, limits::COVER_PIXELS_MAX);
    if !holds(enough) {
        return None;
    }
    while enough - short > 1 {
        let middle = short + (enough - short) / 2;
        if holds(middle) { enough = middle } else { short = middle }
    }
    Some(enough)
}

/// Returns the smallest width and height with the same proportions and at least `pixels` pixels.
fn scaled(width: u32, height: u32, pixels: u64) -> (u32, u32) {
    let factor = (pixels as f64 / (f64::from(width) * f64::from(height))).sqrt();
    let wide = (f64::from(width) * factor).ceil().max(1.0) as u32;
    let high = pixels.div_ceil(u64::from(wide)) as u32;
    (wide, high)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(width: u32, height: u32) -> Shape {
        Shape { width, height, colours: 3, alpha: false, sample_bytes: 1 }
    }

    fn plan(method: Method, bits: u8, encrypted: bool) -> Plan {
        Plan::new(Some(method), Some(bits), encrypted).unwrap()
    }

    #[test]
    fn the_default_is_adaptive_with_a_passphrase_and_lsb_without() {
        assert_eq!(Plan::new(None, None, true).unwrap(), plan(Method::Adaptive, 1, true));
        assert_eq!(Plan::new(None, None, false).unwrap(), plan(Method::Lsb, 1, false));
        let refused = Plan::new(Some(Method::Spread), Some(2), true);
        assert_eq!(refused, Err(StegoError::OneBitOnly { method: Method::Spread, bits: 2 }));
        assert_eq!(Plan::new(None, Some(0), true), Err(StegoError::UnsupportedBits { bits: 0 }));
        assert_eq!(Plan::new(Some(Method::None), None, true), Err(StegoError::UnsupportedMethod));
    }

    #[test]
    fn capacities_are_what_the_document_says() {
        let found: Vec<_> = capacities(&shape(1920, 1080), true)
            .map(|held| (held.method, held.bits, held.capacity_bytes))
            .collect();
        let field = 1920 * 1080 * 3 - 256 * 3;
        assert_eq!(
            found,
            [
                (Method::Adaptive, 1, (field / 32 - 32 * 12) / 2 * 4 - 16),
                (Method::Spread, 1, (field - 384) / 8 - 16),
                (Method::Lsb, 1, (field - 384) / 8 - 16),
                (Method::Lsb, 2, (field - 384) * 2 / 8 - 16),
                (Method::Lsb, 3, (field - 384) * 3 / 8 - 16),
                (Method::Lsb, 4, (field - 384) * 4 / 8 - 16),
            ]
        );
        let plain = capacities(&shape(1920, 1080), false).nth(2).unwrap();
        assert_eq!(plain.capacity_bytes, (1920 * 1080 * 3 - 128) / 8);
    }

    #[test]
    fn too_small_cover_suggests_what_would_fit() {
        let cover = shape(200, 100);
        let adaptive = plan(Method::Adaptive, 1, true);
        let refused = Room::new(&cover, &adaptive).check(9000, &cover, &adaptive);
        let Err(StegoError::CoverTooSmall { needed_bytes, available_bytes, fits, larger, .. }) =
            refused
        else {
            panic!("{refused:?}");
        };
        assert_eq!(needed_bytes, 9000);
        assert!((3000..3800).contains(&available_bytes), "{available_bytes}");
        let fitting: Vec<_> = fits.iter().map(|fit| (fit.method, fit.bits)).collect();
        assert_eq!(fitting, [(Method::Lsb, 2), (Method::Lsb, 3), (Method::Lsb, 4)]);
        let (width, height) = larger.unwrap();
        assert!((310..340).contains(&width) && (150..170).contains(&height), "{width}x{height}");
        let room = Room::new(&shape(width, height), &adaptive);
        assert!(room.capacity_bytes() >= 9000);
        // A cover with four rows and columns less does not hold it.
        let room = Room::new(&shape(width - 4, height - 4), &adaptive);
        assert!(room.capacity_bytes() < 9000);
    }

    #[test]
    fn secret_too_large_for_any_cover_gets_no_suggestion() {
        let cover = shape(10, 10);
        let plan = plan(Method::Spread, 1, true);
        let secret = limits::SECRET_BYTES_MAX as usize;
        let refused = Room::new(&cover, &plan).check(secret, &cover, &plan);
        let Err(StegoError::CoverTooSmall { fits, larger, .. }) = refused else {
            panic!("{refused:?}");
        };
        assert!(fits.is_empty() && larger.is_none());
    }
}
