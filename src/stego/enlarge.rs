//! Chooses a cover, and enlarges the default cover by mirroring it until the secret fits. Begin
//! with [`choose_cover`].

use std::borrow::Cow;

use bytes::Bytes;
use stegcluster_imaging::decode::{Image, ImageFile, Shape};
use stegcluster_imaging::png;
use stegcluster_types::{Method, OutputFormat};

use super::capacity::{Capacity, EmbedPlan};
use super::error::Result;

/// The parts of an embed request that decide how large its cover must be.
#[derive(Debug, Clone, Copy, Default)]
pub struct CoverNeeds<'a> {
    /// The size of the secret, before compression.
    pub secret_bytes: u64,
    /// The file name to embed with the secret.
    pub name: Option<&'a str>,
    /// True if there is a passphrase.
    pub encrypted: bool,
    /// The requested method, if any.
    pub method: Option<Method>,
    /// The requested bits per sample, if any.
    pub bits: Option<u8>,
    /// The requested format of the stego image.
    pub format: OutputFormat,
}

/// A cover, and the [`EmbedParams`](crate::EmbedParams) that depend on it.
#[derive(Debug, Clone)]
pub struct ChosenCover<'a> {
    /// The whole image file.
    pub file: Cow<'a, [u8]>,
    /// True for the built-in cover.
    pub is_common: bool,
    /// The method to embed with.
    pub method: Option<Method>,
    /// The bits per sample to embed with.
    pub bits: Option<u8>,
}

/// The enlargement and method with which a secret fits into the default cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CoverFit {
    /// How much to enlarge the cover: 0 is not at all, and [`STEPS_PER_DOUBLING`] doubles its area.
    pub steps: u32,
    /// The method to embed with.
    pub method: Option<Method>,
    /// The bits per sample to embed with.
    pub bits: Option<u8>,
}

/// The time for an embed grows with the cover's area, so the cover should be barely large enough.
/// But each size needs its own cache entry.
pub const STEPS_PER_DOUBLING: u32 = 4;
/// The largest enlargement of the default cover. It holds the largest secret.
const ENLARGED_PIXELS_MAX: u64 = 64 << 20;
/// A method to try, and how far the cover may be enlarged for it.
#[derive(Clone, Copy)]
struct Candidate {
    method: Method,
    bits: u8,
    /// 0 forbids enlarging.
    pixels_max: u64,
}

/// The candidates in order, if a request has no passphrase, method or bits.
const PLAIN_CANDIDATES: [Candidate; 3] = [
    Candidate { method: Method::Lsb, bits: 1, pixels_max: 0 },
    Candidate { method: Method::Lsb, bits: 2, pixels_max: 16 << 20 },
    Candidate { method: Method::Lsb, bits: 4, pixels_max: ENLARGED_PIXELS_MAX },
];
/// Like [`PLAIN_CANDIDATES`], but for secrets with a passphrase.
const ENCRYPTED_CANDIDATES: [Candidate; 3] = [
    Candidate { method: Method::Adaptive, bits: 1, pixels_max: 8 << 20 },
    Candidate { method: Method::Lsb, bits: 2, pixels_max: 16 << 20 },
    Candidate { method: Method::Lsb, bits: 4, pixels_max: ENLARGED_PIXELS_MAX },
];

/// Returns `cover` with the requested method and bits. Without a cover, returns the built-in one,
/// enlarged to hold the secret. A caller that has another default cover, or caches its
/// enlargements, calls [`fit`] and [`enlarge()`] instead.
///
/// # Errors
/// Only without a cover: the errors of [`fit`].
pub fn choose_cover<'a>(
    cover: Option<&'a [u8]>,
    needs: &CoverNeeds<'_>,
) -> Result<ChosenCover<'a>> {
    if let Some(file) = cover {
        let CoverNeeds { method, bits, .. } = *needs;
        let is_common = file == default_cover();
        return Ok(ChosenCover { file: file.into(), is_common, method, bits });
    }
    let CoverFit { steps, method, bits } = fit(default_cover(), needs)?;
    let file = match steps {
        0 => default_cover().into(),
        _ => Vec::from(enlarge(default_cover(), steps)?).into(),
    };
    Ok(ChosenCover { file, is_common: true, method, bits })
}

/// Returns the built-in cover, a PNG. `assets/SOURCES.md` names its origin.
pub fn default_cover() -> &'static [u8] {
    include_bytes!("../../assets/astronaut.png")
}

/// Chooses the enlargement of a default cover, and the method and bits. `steps` is 0 if even the
/// largest cover is too small.
pub fn fit(cover: &[u8], needs: &CoverNeeds<'_>) -> Result<CoverFit> {
    let CoverNeeds { secret_bytes, name, encrypted, method, bits, format } = *needs;
    let method = method.or((format == OutputFormat::Jpeg).then_some(Method::Jpeg));
    let default = EmbedPlan::new(method, bits, encrypted)?;
    let explicit = [Candidate {
        method: default.method,
        bits: default.bits.get(),
        pixels_max: ENLARGED_PIXELS_MAX,
    }];
    let candidates = match (method, bits, encrypted) {
        (None, None, false) => &PLAIN_CANDIDATES[..],
        (None, None, true) => &ENCRYPTED_CANDIDATES,
        _ => &explicit,
    };
    let shape = ImageFile::open(cover)?.upright_shape();
    // The name has a one-byte length prefix.
    let needed_bytes = secret_bytes + name.map_or(0, |name| 1 + name.len() as u64);
    for &Candidate { method, bits, pixels_max } in candidates {
        let plan = EmbedPlan::new(Some(method), Some(bits), encrypted)?;
        let fits = |&(_, pixels): &(u32, u64)| {
            Capacity::from_pixels(pixels, shape.colours, &plan).secret_bytes_max() >= needed_bytes
        };
        let sizes = (0..).map(|steps| (steps, enlarged(shape, steps).pixels()));
        let mut allowed = sizes.take_while(|&(steps, pixels)| steps == 0 || pixels <= pixels_max);
        if let Some((steps, _)) = allowed.find(fits) {
            return Ok(CoverFit { steps, method: Some(method), bits: Some(bits) });
        }
    }
    Ok(CoverFit { steps: 0, method: Some(default.method), bits: Some(default.bits.get()) })
}

/// Returns the number of steps that enlarges `cover` to the size of `image`, if any. `image` is an
/// upright shape.
pub fn steps_between(cover: &[u8], image: Shape) -> Result<Option<u32>> {
    let cover = ImageFile::open(cover)?.upright_shape();
    let sizes = (0..).map(|steps| (steps, enlarged(cover, steps)));
    let mut possible = sizes.take_while(|(_, shape)| shape.pixels() <= image.pixels());
    let is_same = |shape: &Shape| (shape.width, shape.height) == (image.width, image.height);
    Ok(possible.find(|(_, shape)| is_same(shape)).map(|(steps, _)| steps))
}

/// Doubles the shorter side until the area is large enough, and removes the rows that are left
/// over.
fn enlarged(mut shape: Shape, steps: u32) -> Shape {
    let doublings = steps.div_ceil(STEPS_PER_DOUBLING);
    for _ in 0..doublings {
        stegcluster_imaging::cancel::checkpoint();
        let side = if shape.width <= shape.height { &mut shape.width } else { &mut shape.height };
        *side *= 2;
    }
    let spare_steps = doublings * STEPS_PER_DOUBLING - steps;
    shape.height -= shape.height / (2 * STEPS_PER_DOUBLING) * spare_steps;
    shape
}

/// Returns `cover` enlarged by `steps`, as a PNG. The same input gives the same bytes on every
/// node.
pub fn enlarge(cover: &[u8], steps: u32) -> Result<Bytes> {
    let mut image = ImageFile::open(cover)?.decode_upright()?;
    let shape = enlarged(image.shape, steps);
    while image.shape.width < shape.width {
        image = mirror_right(&image);
    }
    while image.shape.height < shape.height {
        image = mirror_down(image);
    }
    image.raster.truncate(shape.height as usize * shape.row_bytes());
    Ok(png::encode(&Image { shape, ..image }))
}

/// Returns the image with its mirror image to the right.
fn mirror_right(image: &Image) -> Image {
    let mut shape = image.shape;
    let mut raster = Vec::with_capacity(image.raster.len() * 2);
    for row in image.raster.chunks_exact(shape.row_bytes()) {
        raster.extend_from_slice(row);
        row.chunks_exact(shape.pixel_bytes())
            .rev()
            .for_each(|pixel| raster.extend_from_slice(pixel));
    }
    shape.width *= 2;
    Image { shape, raster }
}

/// Returns the image with its mirror image below.
fn mirror_down(image: Image) -> Image {
    let Image { mut shape, mut raster } = image;
    let end = raster.len();
    let row_bytes = shape.row_bytes();
    raster.reserve_exact(end);
    for start in (0..end).step_by(row_bytes).rev() {
        raster.extend_from_within(start..start + row_bytes);
    }
    shape.height *= 2;
    Image { shape, raster }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capacity;
    use crate::limits::SECRET_BYTES_MAX;

    fn plain(secret_bytes: u64) -> CoverNeeds<'static> {
        CoverNeeds { secret_bytes, ..CoverNeeds::default() }
    }

    #[test]
    fn default_cover_is_enlarged_for_jpeg_output_too() {
        let needs = CoverNeeds { format: OutputFormat::Jpeg, ..plain(20_000) };
        let chosen = choose_cover(None, &needs).unwrap();
        assert_eq!(chosen.method, Some(Method::Jpeg));
        let cover = capacity(&chosen.file, chosen.method, chosen.bits, false).unwrap().cover;
        assert!((20_000..25_000).contains(&cover.capacity_bytes), "{cover:?}");
        assert!(!choose_cover(Some(b"own"), &needs).unwrap().is_common);
    }

    #[test]
    fn every_secret_fits_into_the_built_in_cover() {
        let cover = default_cover();
        for encrypted in [false, true] {
            for secret_bytes in [0, 1000, 90_000, 400_000, 3 << 20, 20 << 20, SECRET_BYTES_MAX] {
                let choice = fit(cover, &CoverNeeds { encrypted, ..plain(secret_bytes) }).unwrap();
                let shape = ImageFile::open(cover).unwrap().upright_shape();
                let plan = EmbedPlan::new(choice.method, choice.bits, encrypted).unwrap();
                let capacity =
                    Capacity::from_pixels(enlarged(shape, choice.steps).pixels(), 3, &plan);
                assert!(capacity.secret_bytes_max() >= secret_bytes, "{secret_bytes}: {choice:?}");
            }
        }
        let small = fit(cover, &plain(1000)).unwrap();
        assert_eq!(small, CoverFit { steps: 0, method: Some(Method::Lsb), bits: Some(1) });
        let needs = CoverNeeds { method: Some(Method::Adaptive), encrypted: true, ..plain(90_000) };
        let explicit = fit(cover, &needs).unwrap();
        assert_eq!((explicit.method, explicit.bits), (Some(Method::Adaptive), Some(1)));
    }

    #[test]
    fn enlarged_cover_is_barely_large_enough() {
        let shape = ImageFile::open(default_cover()).unwrap().upright_shape();
        for secret_bytes in (200_000..3_000_000).step_by(37_000) {
            let choice = fit(default_cover(), &plain(secret_bytes)).unwrap();
            let capacity =
                enlarged(shape, choice.steps).carriers() * u64::from(choice.bits.unwrap()) / 8;
            assert!((secret_bytes..secret_bytes * 126 / 100).contains(&capacity), "{choice:?}");
        }
    }

    #[test]
    fn file_name_counts_against_capacity() {
        let cover = default_cover();
        let max = capacity(cover, None, None, false).unwrap().cover.capacity_bytes;
        for (name, bits) in [(None, 1), (Some("letter.pdf"), 2)] {
            let choice = fit(cover, &CoverNeeds { name, ..plain(max) }).unwrap();
            assert_eq!(choice, CoverFit { steps: 0, method: Some(Method::Lsb), bits: Some(bits) });
        }
    }

    #[test]
    fn cover_is_enlarged_by_mirroring() {
        let cover = stegcluster_imaging::synthetic::dataset(0).unwrap();
        let shape = |file: &[u8]| ImageFile::open(file).unwrap().upright_shape();
        let sizes = [(0, (320, 240)), (1, (320, 300)), (4, (320, 480)), (6, (640, 360))];
        for (steps, size) in sizes {
            let larger = enlarge(&cover, steps).unwrap();
            assert_eq!(steps_between(&cover, shape(&larger)).unwrap(), Some(steps));
            let info = capacity(&larger, None, None, false).unwrap().cover;
            assert_eq!((info.width, info.height), size);
        }
        let twice = ImageFile::open(&enlarge(&cover, 8).unwrap()).unwrap().decode().unwrap();
        let pixel = |x: usize, y: usize| &twice.raster[(y * 640 + x) * 3..][..3];
        assert_eq!(pixel(3, 5), pixel(636, 474));
        let other = stegcluster_imaging::synthetic::dataset(1).unwrap();
        assert_eq!(steps_between(&cover, shape(&other)).unwrap(), None);
    }
}
