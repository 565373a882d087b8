//! Measures the distortion and detectability of a stego image against its cover.

use std::borrow::Cow;

use bytes::Bytes;
use stegcluster_imaging::decode::{Image, ImageFile, Shape, is_jpeg};
use stegcluster_imaging::luma::to_opaque_8_bit;
use stegcluster_imaging::{ImageError, jpeg_artifacts, png};
use stegcluster_types::analysis::{StegoQuality, Verdict};

use super::{NEGATIVE_RESULT_CAVEAT, estimates, try_extraction, withdraw_verdict};
use crate::safety::pixels::{is_grey_as_colour, to_grey};

/// Included in every report, because the estimators do not model a known-cover attack.
const KNOWN_COVER_ADVICE: &str = "Anyone with the cover, or a second image made from it, can find \
    every change by comparing the two. Use your own cover once, then delete it.";
const DETECTABLE_ADVICE: &str = "The payload is statistically detectable. A smaller secret or a \
    larger cover helps most. The method adaptive is safer than spread, and spread than lsb.";

const JPEG_COVER_ADVICE: &str = "The cover was decoded from a JPEG, so changes to its pixels are \
    detectable. Embed in the JPEG itself, or scale the cover to 70 % first.";
const COMPRESSION_ADVICE: &str = "These figures include the compression to JPEG, which changes far \
    more than the secret does.";

/// Decodes both files, measures the changes, and runs the estimators on both. `payload_bits` is the
/// size of the embedded secret.
///
/// # Errors
/// If either image cannot be decoded.
///
/// # Panics
/// If the upright images differ in size. An embed does not change it.
pub fn compare(cover: &[u8], stego: &[u8], payload_bits: u64) -> Result<StegoQuality, ImageError> {
    compare_decoded(cover, &ImageFile::open(cover)?.decode_upright()?, stego, payload_bits)
}

/// Like [`compare`], where `before` is the upright image of `cover`.
pub(crate) fn compare_decoded(
    cover: &[u8],
    before: &Image,
    stego: &[u8],
    payload_bits: u64,
) -> Result<StegoQuality, ImageError> {
    // A stego PNG is already upright, while a stego JPEG keeps its cover's orientation tag.
    let after = ImageFile::open(stego)?.decode_upright()?;
    let mut quality =
        quality(&with_channels_of(&in_format_of(stego, before), &after), &after, payload_bits);
    drop(after);
    if is_jpeg(stego) {
        withdraw_verdict(&mut quality.before);
        withdraw_verdict(&mut quality.after);
        quality.advice.retain(|advice| advice != DETECTABLE_ADVICE);
    }
    try_extraction(stego, &mut quality.after);
    if quality.after.verdict != Verdict::Found {
        quality.advice.push(NEGATIVE_RESULT_CAVEAT.to_owned());
    }
    if is_jpeg(stego) && !is_jpeg(cover) {
        quality.advice.push(COMPRESSION_ADVICE.to_owned());
    }
    if !is_jpeg(stego) && (is_jpeg(cover) || jpeg_artifacts::was_jpeg(before)) {
        quality.advice.push(JPEG_COVER_ADVICE.to_owned());
    }
    Ok(quality)
}

/// Returns `cover` without the alpha and the depth that the format of the file `stego` lacks.
fn in_format_of<'a>(stego: &[u8], cover: &'a Image) -> Cow<'a, Image> {
    if is_jpeg(stego) && (cover.shape.alpha || cover.shape.sample_bytes > 1) {
        return Cow::Owned(to_opaque_8_bit(cover.clone()));
    }
    Cow::Borrowed(cover)
}

/// Returns `cover` in grey if the embed has dropped its redundant colour channels.
fn with_channels_of<'a>(cover: &'a Image, stego: &Image) -> Cow<'a, Image> {
    if stego.shape.colours == 1 && is_grey_as_colour(cover) {
        return Cow::Owned(to_grey(cover));
    }
    Cow::Borrowed(cover)
}

/// Compares a cover with the stego image made from it, and runs the estimators on both.
/// `payload_bits` is the size of the embedded payload.
///
/// # Panics
/// If the shapes differ. An embed never changes the shape.
pub(crate) fn quality(cover: &Image, stego: &Image, payload_bits: u64) -> StegoQuality {
    assert_eq!(cover.shape, stego.shape, "an embed keeps its cover's shape");
    let shape = cover.shape;
    let diff = PixelDiff::between(cover, stego);
    let before = estimates(cover);
    let after = estimates(stego);
    let mut advice = vec![KNOWN_COVER_ADVICE.to_owned()];
    if after.verdict == Verdict::Found && before.verdict != Verdict::Found {
        advice.push(DETECTABLE_ADVICE.to_owned());
    }
    StegoQuality {
        changed_samples: diff.changed,
        changed_fraction: diff.changed as f64 / shape.carriers() as f64,
        psnr_db: diff.psnr_db(&shape),
        bits_per_pixel: payload_bits as f64 * f64::from(shape.colours) / shape.carriers() as f64,
        before,
        after,
        advice,
    }
}

/// The differences between two images.
#[derive(Debug)]
pub struct ChangeMap {
    /// A greyscale PNG in which each pixel is the largest absolute difference of its colour
    /// samples, clamped to 255.
    pub map: Bytes,
    /// Number of colour samples that differ.
    pub samples: u64,
    /// See [`StegoQuality::psnr_db`].
    pub psnr_db: Option<f64>,
}

/// Returns where `stego` differs from `cover`, or `None` if their shapes differ.
///
/// # Errors
/// If either image cannot be decoded.
pub fn changes(
    cover: ImageFile<'_>,
    stego: ImageFile<'_>,
) -> Result<Option<ChangeMap>, ImageError> {
    let cover = cover.decode_upright()?;
    let cover = in_format_of(stego.bytes(), &cover);
    let stego = stego.decode_upright()?;
    let cover = with_channels_of(&cover, &stego);
    if cover.shape != stego.shape {
        return Ok(None);
    }
    let diff = PixelDiff::between(&cover, &stego);
    let samples = diff.changed;
    let psnr_db = diff.psnr_db(&cover.shape);
    let shape = Shape { colours: 1, alpha: false, sample_bytes: 1, ..cover.shape };
    let map = png::encode(&Image { shape, raster: diff.map });
    Ok(Some(ChangeMap { map, samples, psnr_db }))
}

struct PixelDiff {
    /// Number of changed colour samples.
    changed: u64,
    squared_error: u64,
    /// The largest change in each pixel, at most 255.
    map: Vec<u8>,
}

impl PixelDiff {
    fn between(cover: &Image, stego: &Image) -> Self {
        let shape = cover.shape;
        let depth = usize::from(shape.sample_bytes);
        let colour_bytes = usize::from(shape.colours) * depth;
        let mut diff = Self { changed: 0, squared_error: 0, map: Vec::new() };
        let pixels = cover.raster.chunks_exact(shape.pixel_bytes());
        for (before, after) in pixels.zip(stego.raster.chunks_exact(shape.pixel_bytes())) {
            let mut largest = 0;
            let before = &before[..colour_bytes];
            let after = &after[..colour_bytes];
            for (before, after) in before.chunks_exact(depth).zip(after.chunks_exact(depth)) {
                let delta = sample_value(before).abs_diff(sample_value(after));
                diff.changed += u64::from(delta != 0);
                diff.squared_error += u64::from(delta) * u64::from(delta);
                largest = delta.max(largest);
            }
            diff.map.push(u8::try_from(largest).unwrap_or(u8::MAX));
        }
        diff
    }

    fn psnr_db(&self, shape: &Shape) -> Option<f64> {
        if self.squared_error == 0 {
            return None;
        }
        let peak: f64 = if shape.sample_bytes == 2 { 65535.0 } else { 255.0 };
        let mse = self.squared_error as f64 / shape.carriers() as f64;
        Some(10.0 * (peak * peak / mse).log10())
    }
}

/// Decodes an 8-bit or a big-endian 16-bit sample.
fn sample_value(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |value, &byte| value << 8 | u32::from(byte))
}
