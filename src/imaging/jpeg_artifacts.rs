//! Recognises images that were decoded from a JPEG. Changed pixels are easy to detect in them,
//! because hardly any changed block can come out of a JPEG decoder (Fridrich, Goljan, Du 2001,
//! "Steganalysis based on JPEG compatibility").
//!
//! JPEG rounds each DCT coefficient to a multiple of its quantisation step. The coefficients of the
//! decoded image still cluster around these multiples.

use std::f32::consts::PI;

use super::dct::forward_dct;
use super::decode::Image;

/// The maximum number of blocks to sample.
const BLOCKS_MAX: usize = 4096;
/// The largest sum of horizontal and vertical frequency that is tested. DC is skipped: in a flat
/// image it has few distinct values, which would look like quantisation.
const FREQUENCY_MAX: usize = 5;
/// The bin width of the coefficient histograms, which end at [`VALUE_MAX`].
const BIN_WIDTH: f32 = 0.25;
const VALUE_MAX: usize = 256;
/// The quantisation steps to test. Primes suffice: a multiple of a step is also a multiple of its
/// prime factors.
const PRIMES: [usize; 12] = [2, 3, 5, 7, 11, 13, 17, 19, 23, 29, 31, 37];
/// The minimum number of coefficients for a significant test.
const VALUES_MIN: f32 = 30.0;
/// The detection threshold, in standard deviations. It gives less than one false positive in a
/// billion images.
const DEVIATIONS_MIN: f32 = 6.0;
/// The number of frequencies that must show quantisation.
const QUANTISED_MIN: usize = 2;

/// Returns true if the image was decoded from a JPEG. Misses rescaled images, and JPEG qualities of
/// 98 or more, whose steps are nearly all 1. May miss cropped or rotated images.
pub fn was_jpeg(image: &Image) -> bool {
    if image.shape.sample_bytes != 1 {
        return false;
    }
    let histograms = histograms(image);
    let cosines = PRIMES.map(|prime| {
        let angle = |bin: usize| (bin as f32 + 0.5) * BIN_WIDTH * 2.0 * PI / prime as f32;
        (0..histograms[0].len()).map(|bin| angle(bin).cos()).collect::<Vec<_>>()
    });
    let is_quantised = |counts: &&Vec<f32>| {
        PRIMES.iter().zip(&cosines).any(|(&prime, cosines)| {
            // The score is high if coefficients cluster at multiples of `prime`. Skip the bins near
            // 0, where unquantised coefficients cluster too.
            let first = (prime as f32 / 2.0 / BIN_WIDTH) as usize;
            let values: f32 = counts[first..].iter().sum();
            let score: f32 =
                counts[first..].iter().zip(&cosines[first..]).map(|(n, c)| n * c).sum();
            values >= VALUES_MIN && score > DEVIATIONS_MIN * (values / 2.0).sqrt()
        })
    };
    histograms.iter().filter(is_quantised).count() >= QUANTISED_MIN
}

/// Returns a histogram of coefficient magnitudes for each tested frequency.
fn histograms(image: &Image) -> Vec<Vec<f32>> {
    let frequencies: Vec<(usize, usize)> = (0..=FREQUENCY_MAX)
        .flat_map(|v| (0..=FREQUENCY_MAX - v).map(move |u| (v, u)))
        .filter(|&frequency| frequency != (0, 0))
        .collect();
    let mut histograms =
        vec![vec![0.0; (VALUE_MAX as f32 / BIN_WIDTH) as usize]; frequencies.len()];
    let wide = image.shape.width as usize / 8;
    let high = image.shape.height as usize / 8;
    let stride = (wide * high).div_ceil(BLOCKS_MAX).max(1);
    for block in (0..wide * high).step_by(stride) {
        let Some(samples) = luma_block(image, block % wide * 8, block / wide * 8) else {
            continue;
        };
        let coefficients = forward_dct(&samples);
        for (counts, &(v, u)) in histograms.iter_mut().zip(&frequencies) {
            let value = coefficients[v][u];
            if let Some(count) = counts.get_mut((value.abs() / BIN_WIDTH) as usize) {
                *count += 1.0;
            }
        }
    }
    histograms
}

/// Returns the luma of an 8x8 block, or `None` if a sample may have been clipped.
fn luma_block(image: &Image, left: usize, top: usize) -> Option<[[f32; 8]; 8]> {
    let pixel_bytes = image.shape.pixel_bytes();
    let colours = image.shape.colours;
    let mut block = [[0.0; 8]; 8];
    for (y, row) in block.iter_mut().enumerate() {
        let pixels = image.row(top + y)[left * pixel_bytes..].chunks_exact(pixel_bytes);
        for (sample, pixel) in row.iter_mut().zip(pixels) {
            if pixel[..usize::from(colours)].iter().any(|&value| value == 0 || value == 255) {
                return None;
            }
            *sample = match *pixel {
                [red, green, blue, ..] if colours == 3 => {
                    let [red, green, blue] = [red, green, blue].map(f32::from);
                    (0.299 * red + 0.587 * green + 0.114 * blue).round()
                }
                [grey, ..] => f32::from(grey),
                [] => 0.0,
            };
        }
    }
    Some(block)
}

#[cfg(test)]
mod tests {
    use image::codecs::jpeg::JpegEncoder;

    use super::*;
    use crate::decode::ImageFile;

    fn decode(file: &[u8]) -> Image {
        ImageFile::open(file).unwrap().decode().unwrap()
    }

    #[test]
    fn only_decoded_jpegs_show_quantisation() {
        for index in [0, 1, 5, 9] {
            let clean = crate::synthetic::dataset(index).unwrap();
            assert!(!was_jpeg(&decode(&clean)), "image {index}");
            let pixels = image::load_from_memory(&clean).unwrap();
            for quality in [40, 75, 90, 95] {
                let mut file = Vec::new();
                let encoder = JpegEncoder::new_with_quality(&mut file, quality);
                pixels.write_with_encoder(encoder).unwrap();
                assert!(was_jpeg(&decode(&file)), "image {index}, quality {quality}");
            }
        }
    }

    #[test]
    fn built_in_cover_has_no_jpeg_artifacts() {
        assert!(!was_jpeg(&decode(stegcluster_fixtures::images::PHOTO)));
    }

    #[test]
    fn flat_and_tiny_images_have_no_jpeg_artifacts() {
        let mut image = decode(&crate::synthetic::dataset(0).unwrap());
        image.raster.fill(7);
        assert!(!was_jpeg(&image));
        image.shape.height = 1;
        assert!(!was_jpeg(&image));
    }
}
