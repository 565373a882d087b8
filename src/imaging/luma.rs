//! Computes what a viewer shows: transparent pixels over a background, and the luma.

use stegcluster_types::Background;

use super::decode::{Image, Shape};
use super::simd::vectorised;

/// The fewest bits that a 16-bit image is assumed to use.
const RANGE_BITS_MIN: u32 = 8;
/// A 16-bit image that uses more bits than this is assumed to use all 16.
const RANGE_BITS_MAX: u32 = 14;
/// An image whose visible pixels have a higher mean luma gets a black background.
const BRIGHT_LUMA: i64 = 160;
/// [`is_stencil`] ignores pixels with a lower alpha, out of 255.
const VISIBLE_ALPHA_MIN: u8 = 64;
/// The largest difference in luma between the visible pixels of a stencil.
const STENCIL_LUMA_RANGE_MAX: u8 = 16;

/// Returns the sample value of white. Instruments store data of 10, 12 or 14 bits in 16-bit files,
/// so for those this is the largest value of the bits in use.
pub fn white_level(image: &Image) -> u16 {
    if image.shape.sample_bytes == 1 {
        return u8::MAX.into();
    }
    let pixels = image.raster.chunks_exact(image.shape.pixel_bytes());
    let samples = pixels.flat_map(|it| &it.as_chunks::<2>().0[..image.shape.colours.into()]);
    let used = samples.fold(0, |used, sample| used | u16::from_be_bytes(*sample));
    match u16::BITS - used.leading_zeros() {
        bits @ ..=RANGE_BITS_MAX => (1 << bits.max(RANGE_BITS_MIN)) - 1,
        _ => u16::MAX,
    }
}

/// Returns the background with the larger contrast to the visible pixels, or `None` if the image
/// is opaque.
pub fn contrasting_background(image: &Image) -> Option<Background> {
    if !image.shape.alpha {
        return None;
    }
    let mut is_opaque = true;
    let mut brightness = 0_i64;
    for_each_row(image, |luma, alpha| {
        is_opaque &= alpha.iter().all(|&alpha| alpha == u8::MAX);
        let pixels = luma.iter().zip(alpha);
        brightness +=
            pixels.map(|(&v, &a)| (i64::from(v) - BRIGHT_LUMA) * i64::from(a)).sum::<i64>();
    });
    // Most viewers have a white background, so it is preferred for middle tones.
    (!is_opaque).then_some(if brightness > 0 { Background::Black } else { Background::White })
}

/// Returns true if all visible pixels have about the same luma, so that only alpha shapes the
/// image.
pub fn is_stencil(image: &Image) -> bool {
    let mut low = u8::MAX;
    let mut high = 0;
    for_each_row(image, |luma, alpha| {
        // The colours of nearly transparent pixels are often arbitrary.
        for (&luma, _) in luma.iter().zip(alpha).filter(|(_, alpha)| **alpha >= VISIBLE_ALPHA_MIN) {
            low = low.min(luma);
            high = high.max(luma);
        }
    });
    high.saturating_sub(low) <= STENCIL_LUMA_RANGE_MAX
}

/// Returns the luma (ITU-R BT.601) as an 8-bit grey image. Composites transparent pixels over
/// `background`, or ignores alpha if that is `None`.
pub fn luma(image: &Image, background: Option<Background>) -> Image {
    let mut raster = Vec::with_capacity(image.shape.pixels() as usize);
    for_each_row(image, |luma, alpha| match background {
        None => raster.extend_from_slice(luma),
        Some(background) => {
            let over = |(&v, &a): (&u8, &u8)| {
                composite(v.into(), a.into(), background.level().into(), u8::MAX.into()) as u8
            };
            raster.extend(luma.iter().zip(alpha).map(over));
        }
    });
    Image { shape: Shape::grey(image.shape.width, image.shape.height), raster }
}

/// Returns Cb and Cr (ITU-R BT.601, full range) as 8-bit grey images, each averaged over squares of
/// `factor` pixels. Incomplete squares are left out. Transparent pixels have no colour.
///
/// # Panics
/// If `factor` is 0.
pub fn chroma(image: &Image, factor: u32) -> [Image; 2] {
    let shape = image.shape;
    let reduced = Shape::grey(shape.width / factor, shape.height / factor);
    let grey = Image { shape: reduced, raster: vec![128; reduced.pixels() as usize] };
    let mut planes = [grey.clone(), grey];
    if shape.colours == 1 || reduced.pixels() == 0 {
        return planes;
    }
    let side = factor as usize;
    let width = reduced.width as usize;
    let sample_bytes = usize::from(shape.sample_bytes);
    // Only the high byte of a sample is read.
    let high_max = (white_level(image) >> (8 * (sample_bytes - 1))).max(1);
    let scale = 1.0 / (f32::from(high_max) * (side * side) as f32);
    for (y, band) in image.raster.chunks_exact(side * shape.row_bytes()).enumerate() {
        let mut sums = vec![[0_u32; 3]; width];
        for row in band.chunks_exact(shape.row_bytes()) {
            for (sum, pixels) in sums.iter_mut().zip(row.chunks_exact(side * shape.pixel_bytes())) {
                for pixel in pixels.chunks_exact(shape.pixel_bytes()) {
                    let alpha = u32::from(*pixel.get(3 * sample_bytes).unwrap_or(&u8::MAX));
                    for (i, sum) in sum.iter_mut().enumerate() {
                        *sum = sum.saturating_add(alpha * u32::from(pixel[i * sample_bytes]));
                    }
                }
            }
        }
        for (x, sum) in sums.into_iter().enumerate() {
            let [red, green, blue] = sum.map(|sum| sum as f32 * scale);
            planes[0].raster[y * width + x] =
                (128.5 - 0.169 * red - 0.331 * green + 0.5 * blue) as u8;
            planes[1].raster[y * width + x] =
                (128.5 + 0.5 * red - 0.419 * green - 0.081 * blue) as u8;
        }
    }
    planes
}

/// Composites the image over `background`, and removes its alpha channel.
pub fn flatten(image: Image, background: Background) -> Image {
    if !image.shape.alpha {
        return image;
    }
    let shape = Shape { alpha: false, ..image.shape };
    let sample_bytes = usize::from(shape.sample_bytes);
    let max = (1 << (8 * sample_bytes)) - 1;
    let level = u32::from(background.level()) * max / 255;
    let value = |sample: &[u8]| sample.iter().fold(0, |sum, &byte| sum << 8 | u32::from(byte));
    let mut raster = Vec::with_capacity(shape.row_bytes() * shape.height as usize);
    for pixel in image.raster.chunks_exact(image.shape.pixel_bytes()) {
        let (colours, alpha) = pixel.split_at(shape.pixel_bytes());
        for sample in colours.chunks_exact(sample_bytes) {
            let result = composite(value(sample), value(alpha), level, max);
            raster.extend_from_slice(&result.to_be_bytes()[4 - sample_bytes..]);
        }
    }
    Image { shape, raster }
}

/// Returns the image as a JPEG can store it: composited over white, and rounded to 8 bits.
pub fn to_opaque_8_bit(image: Image) -> Image {
    let image = flatten(image, Background::White);
    if image.shape.sample_bytes == 1 {
        return image;
    }
    let round = |sample: &[u8; 2]| ((u32::from(u16::from_be_bytes(*sample)) + 128) / 257) as u8;
    let raster = image.raster.as_chunks().0.iter().map(round).collect();
    Image { shape: Shape { sample_bytes: 1, ..image.shape }, raster }
}

/// Blends like a browser, without linearising the samples. All values range from 0 to `max`.
#[inline(always)]
fn composite(value: u32, alpha: u32, background: u32, max: u32) -> u32 {
    (value * alpha + background * (max - alpha) + max / 2) / max
}

/// Calls `visit` with the 8-bit luma and alpha of each row, from the top.
fn for_each_row(image: &Image, mut visit: impl FnMut(&[u8], &[u8])) {
    let shape = image.shape;
    let channels = usize::from(shape.colours + u8::from(shape.alpha));
    let white = u32::from(white_level(image));
    let mut luma = vec![0; shape.width as usize];
    let mut alpha = vec![255; shape.width as usize];
    let mut narrowed = Vec::new();
    for mut row in image.raster.chunks_exact(shape.row_bytes()) {
        if shape.sample_bytes == 2 {
            narrowed.clear();
            for pixel in row.as_chunks::<2>().0.chunks_exact(channels) {
                let (colours, alpha) = pixel.split_at(shape.colours.into());
                let narrow = |it: &[u8; 2]| u32::from(u16::from_be_bytes(*it)) * 255 + white / 2;
                narrowed.extend(colours.iter().map(|sample| (narrow(sample) / white) as u8));
                narrowed.extend(alpha.iter().map(|sample| sample[0]));
            }
            row = &narrowed;
        }
        vectorised(
            #[inline(always)]
            || match channels {
                1 => luma.copy_from_slice(row),
                2 => split::<2>(row, &mut luma, &mut alpha),
                3 => split::<3>(row, &mut luma, &mut alpha),
                _ => split::<4>(row, &mut luma, &mut alpha),
            },
        );
        visit(&luma, &alpha);
    }
}

#[inline(always)]
fn split<const CHANNELS: usize>(row: &[u8], luma: &mut [u8], alpha: &mut [u8]) {
    for ((pixel, luma), alpha) in row.as_chunks::<CHANNELS>().0.iter().zip(luma).zip(alpha) {
        *luma = match pixel[..] {
            [r, g, b, ..] => {
                ((77 * u16::from(r) + 150 * u16::from(g) + 29 * u16::from(b) + 128) >> 8) as u8
            }
            _ => pixel[0],
        };
        if CHANNELS.is_multiple_of(2) {
            *alpha = pixel[CHANNELS - 1];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(colours: u8, alpha: bool, sample_bytes: u8, raster: &[u8]) -> Image {
        let shape = Shape { width: 1, height: 1, colours, alpha, sample_bytes };
        let shape = Shape { width: (raster.len() / shape.pixel_bytes()) as u32, ..shape };
        Image { shape, raster: raster.to_vec() }
    }

    #[test]
    fn transparent_pixels_show_the_background() {
        let dark = row(3, true, 1, &[0, 0, 0, 255, 0, 0, 0, 0, 0, 0, 0, 51]);
        assert_eq!(contrasting_background(&dark), Some(Background::White));
        assert_eq!(luma(&dark, Some(Background::White)).raster, [0, 255, 204]);
        assert_eq!(flatten(dark, Background::White).raster[3..7], [255, 255, 255, 204]);
        let light = row(1, true, 2, &[255, 255, 255, 255, 9, 9, 0, 0]);
        assert_eq!(contrasting_background(&light), Some(Background::Black));
        assert_eq!(flatten(light, Background::Black).raster, [255, 255, 0, 0]);
        assert_eq!(contrasting_background(&row(1, true, 1, &[7, 255])), None);
    }

    #[test]
    fn luma_of_16_bit_samples_follows_the_range_in_use() {
        assert_eq!(luma(&row(1, false, 2, &[0x0f, 0xff, 0x08, 0x00]), None).raster, [255, 128]);
        assert_eq!(luma(&row(1, false, 2, &[0x40, 0x40, 0x08, 0x08]), None).raster, [64, 8]);
    }
}
