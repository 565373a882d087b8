//! Shows where a stego image differs from its cover.

use std::borrow::Cow;

use bytes::Bytes;
use stegcluster_imaging::decode::{Image, ImageFile, Shape, is_jpeg};
use stegcluster_imaging::hidden::clear_hidden_colours;
use stegcluster_imaging::luma::to_opaque_8_bit;
use stegcluster_imaging::{ImageError, png};

use crate::safety::pixels::{is_grey_as_colour, to_grey};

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

/// The differences between two images.
#[derive(Debug)]
pub struct ChangeMap {
    /// A greyscale PNG in which each pixel is the largest absolute difference of its colour
    /// samples, clamped to 255.
    pub map: Bytes,
    /// Number of colour samples that differ.
    pub samples: u64,
    /// Peak signal-to-noise ratio of the colour samples in dB: `10 log10(max² / mse)`, where `max`
    /// is 255 or 65535. `None` if nothing changed.
    pub psnr_db: Option<f64>,
}

/// Returns where `stego` differs from `cover`, or `None` if their shapes differ.
pub fn changes(
    cover: ImageFile<'_>,
    stego: ImageFile<'_>,
) -> Result<Option<ChangeMap>, ImageError> {
    let mut cover = cover.decode_upright()?;
    clear_hidden_colours(&mut cover);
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares two grey images of one row.
    fn compare(cover: &[u8], stego: &[u8], sample_bytes: u8) -> ChangeMap {
        let width = cover.len() as u32 / u32::from(sample_bytes);
        let shape = Shape { sample_bytes, ..Shape::grey(width, 1) };
        let cover = png::encode(&Image { shape, raster: cover.to_vec() });
        let stego = png::encode(&Image { shape, raster: stego.to_vec() });
        changes(ImageFile::open(&cover).unwrap(), ImageFile::open(&stego).unwrap())
            .unwrap()
            .unwrap()
    }

    #[test]
    fn changed_samples_are_counted_and_mapped() {
        let same = compare(&[9; 4], &[9; 4], 1);
        assert_eq!((same.samples, same.psnr_db), (0, None));
        let changed = compare(&[9; 4], &[8, 11, 9, 10], 1);
        assert_eq!(changed.samples, 3);
        let expected = 10.0 * (255.0_f64 * 255.0 * 4.0 / (1.0 + 4.0 + 1.0)).log10();
        assert!((changed.psnr_db.unwrap() - expected).abs() < 1e-9, "{changed:?}");
        assert_eq!(ImageFile::open(&changed.map).unwrap().decode().unwrap().raster, [1, 2, 0, 1]);
    }

    #[test]
    fn sixteen_bit_samples_are_compared_as_whole_numbers() {
        // The samples differ by only 1, although both bytes change.
        let changed = compare(&[0x12, 0xff], &[0x13, 0x00], 2);
        assert_eq!(changed.samples, 1);
        assert!(
            (changed.psnr_db.unwrap() - 20.0 * 65535.0_f64.log10()).abs() < 1e-9,
            "{changed:?}"
        );
    }
}
