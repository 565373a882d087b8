//! Compares a cover with its stego image: what changed, and what can be detected.

use bytes::Bytes;

use super::estimates;
use crate::api::analysis::{Quality, Verdict};
use crate::imaging::decode::{Picture, Shape, Source, is_jpeg};
use crate::imaging::{ImageError, jpeg_artifacts, png};

/// Part of every report, because the estimates look at one picture only and ignore this risk.
const COMPARED: &str = "Whoever has the cover, or a second picture made from it, sees every \
                        changed sample by comparing the two: use a cover of your own, once, and \
                        delete it.";
const SEEN: &str = "The payload can be seen in the picture's statistics. The method adaptive hides \
                    better than spread, spread better than lsb, and a smaller secret or a larger \
                    cover better than all.";

const WAS_JPEG: &str = "The cover was decoded from a JPEG, and its pixels show that they were \
                        changed. Hide in the JPEG itself, or scale the cover to 70 % first.";

/// Decodes both files and returns their [`quality`].
///
/// # Errors
/// If either picture cannot be decoded.
pub fn compare(cover: &[u8], stego: &[u8], payload_bits: u64) -> Result<Quality, ImageError> {
    let (before, after) = decoded(cover, stego)?;
    let mut quality = quality(&before, &after, payload_bits);
    if !is_jpeg(stego) && (is_jpeg(cover) || jpeg_artifacts::was_jpeg(&before)) {
        quality.advice.push(WAS_JPEG.to_owned());
    }
    Ok(quality)
}

/// Decodes both files and turns them upright. A PNG from an embed is upright already, and a JPEG
/// has the orientation tag of its cover.
fn decoded(cover: &[u8], stego: &[u8]) -> Result<(Picture, Picture), ImageError> {
    Ok((Source::open(cover)?.decode_upright()?, Source::open(stego)?.decode_upright()?))
}

/// Compares a cover with the stego image made from it, and runs the estimators on both.
/// `payload_bits` is the size of the hidden payload.
///
/// # Panics
/// If the shapes differ. An embed never changes the shape.
pub(crate) fn quality(cover: &Picture, stego: &Picture, payload_bits: u64) -> Quality {
    assert_eq!(cover.shape, stego.shape, "an embed keeps its cover's shape");
    let shape = cover.shape;
    let difference = Difference::between(cover, stego);
    let (before, after) = (estimates(cover), estimates(stego));
    let mut advice = vec![COMPARED.to_owned()];
    if after.verdict == Verdict::Found && before.verdict != Verdict::Found {
        advice.push(SEEN.to_owned());
    }
    Quality {
        changed_samples: difference.changed,
        changed_fraction: difference.changed as f64 / shape.carriers() as f64,
        psnr_db: difference.psnr_db(&shape),
        bits_per_pixel: payload_bits as f64 * f64::from(shape.colours) / shape.carriers() as f64,
        before,
        after,
        advice,
    }
}

/// The differences between two pictures.
#[derive(Debug)]
pub struct Changes {
    /// A grey picture of the same size. The value of each pixel is the largest change of its colour
    /// samples, at most 255.
    pub map: Bytes,
    /// Number of colour samples that differ.
    pub samples: u64,
    /// See [`Quality::psnr_db`].
    pub psnr_db: Option<f64>,
}

/// Returns where `stego` differs from `cover`, or `None` if their shapes differ.
///
/// # Errors
/// If either picture cannot be decoded.
pub fn changes(cover: &[u8], stego: &[u8]) -> Result<Option<Changes>, ImageError> {
    let (cover, stego) = decoded(cover, stego)?;
    if cover.shape != stego.shape {
        return Ok(None);
    }
    let difference = Difference::between(&cover, &stego);
    let (samples, psnr_db) = (difference.changed, difference.psnr_db(&cover.shape));
    let shape = Shape { colours: 1, alpha: false, sample_bytes: 1, ..cover.shape };
    let map = png::encode(&Picture { shape, raster: difference.map });
    Ok(Some(Changes { map, samples, psnr_db }))
}

struct Difference {
    /// Number of changed colour samples.
    changed: u64,
    /// Sum of the squared changes.
    squares: u64,
    /// The largest change in each pixel, at most 255.
    map: Vec<u8>,
}

impl Difference {
    fn between(cover: &Picture, stego: &Picture) -> Self {
        let shape = cover.shape;
        let depth = usize::from(shape.sample_bytes);
        let colour_bytes = usize::from(shape.colours) * depth;
        let mut difference = Self { changed: 0, squares: 0, map: Vec::new() };
        let pixels = cover.raster.chunks_exact(shape.pixel_bytes());
        for (before, after) in pixels.zip(stego.raster.chunks_exact(shape.pixel_bytes())) {
            let mut largest = 0;
            let (before, after) = (&before[..colour_bytes], &after[..colour_bytes]);
            for (before, after) in before.chunks_exact(depth).zip(after.chunks_exact(depth)) {
                let step = value(before).abs_diff(value(after));
                difference.changed += u64::from(step != 0);
                difference.squares += u64::from(step) * u64::from(step);
                largest = step.max(largest);
            }
            difference.map.push(u8::try_from(largest).unwrap_or(u8::MAX));
        }
        difference
    }

    fn psnr_db(&self, shape: &Shape) -> Option<f64> {
        if self.squares == 0 {
            return None;
        }
        let peak: f64 = if shape.sample_bytes == 2 { 65535.0 } else { 255.0 };
        let mse = self.squares as f64 / shape.carriers() as f64;
        Some(10.0 * (peak * peak / mse).log10())
    }
}

/// Returns the value of a sample of one byte, or of two bytes in big-endian order.
fn value(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |value, &byte| value << 8 | u32::from(byte))
}
