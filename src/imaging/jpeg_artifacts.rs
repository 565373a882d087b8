//! Recognises pictures that were decoded from a JPEG. Changed pixels are easy to detect in them,
//! because hardly any changed block can come out of a JPEG decoder (Fridrich, Goljan, Du 2001,
//! "Steganalysis based on JPEG compatibility").
//!
//! A JPEG stores the frequencies of each block as multiples of a step. After decoding, the
//! frequencies are still close to these multiples.

use std::f32::consts::PI;

use super::dct::forward_dct;
use super::decode::Picture;

/// Blocks that are looked at, spread over the picture.
const BLOCKS_MAX: usize = 4096;
/// The highest sum of a frequency's vertical and horizontal number. Higher frequencies are ignored.
/// So is the mean (0, 0), because flat pictures have few different means.
const FREQUENCY_MAX: usize = 5;
/// Values are counted in bins of this width, up to [`VALUE_MAX`].
const BIN: f32 = 0.25;
const VALUE_MAX: usize = 256;
/// The steps to look for. Primes are enough: multiples of a step are also multiples of its prime
/// factors.
const PRIMES: [usize; 12] = [2, 3, 5, 7, 11, 13, 17, 19, 23, 29, 31, 37];
/// Fewer values than this prove nothing.
const VALUES_MIN: f32 = 30.0;
/// The sum of cosines must be this many standard deviations above 0. Without a step, that happens
/// in less than one of a billion pictures.
const DEVIATIONS_MIN: f32 = 6.0;
/// How many frequencies must have a step.
const STEPS_MIN: usize = 2;

/// Returns true if the picture was decoded from a JPEG. Misses pictures that were scaled since, and
/// JPEGs whose steps are nearly all 1, which have a quality of 98 or more. May miss pictures that
/// were cropped or turned.
pub(crate) fn was_jpeg(picture: &Picture) -> bool {
    if picture.shape.sample_bytes != 1 {
        return false;
    }
    let counts = counts(picture);
    let cosines = PRIMES.map(|prime| {
        let angle = |bin: usize| (bin as f32 + 0.5) * BIN * 2.0 * PI / prime as f32;
        (0..counts[0].len()).map(|bin| angle(bin).cos()).collect::<Vec<_>>()
    });
    let has_step = |counts: &&Vec<f32>| {
        PRIMES.iter().zip(&cosines).any(|(&prime, cosines)| {
            // Larger values are rarer. So from half a step on, more values lie far from a multiple
            // than near one, unless there is a step.
            let first = (prime as f32 / 2.0 / BIN) as usize;
            let values: f32 = counts[first..].iter().sum();
            let near: f32 = counts[first..].iter().zip(&cosines[first..]).map(|(n, c)| n * c).sum();
            values >= VALUES_MIN && near > DEVIATIONS_MIN * (values / 2.0).sqrt()
        })
    };
    counts.iter().filter(has_step).count() >= STEPS_MIN
}

/// Counts the values of each frequency, without their signs.
fn counts(picture: &Picture) -> Vec<Vec<f32>> {
    let frequencies: Vec<(usize, usize)> = (0..=FREQUENCY_MAX)
        .flat_map(|down| (0..=FREQUENCY_MAX - down).map(move |across| (down, across)))
        .filter(|&frequency| frequency != (0, 0))
        .collect();
    let mut counts = vec![vec![0.0; (VALUE_MAX as f32 / BIN) as usize]; frequencies.len()];
    let (wide, high) = (picture.shape.width as usize / 8, picture.shape.height as usize / 8);
    let every = (wide * high).div_ceil(BLOCKS_MAX).max(1);
    for block in (0..wide * high).step_by(every) {
        let Some(samples) = brightness(picture, block % wide * 8, block / wide * 8) else {
            continue;
        };
        let coefficients = forward_dct(&samples);
        for (counts, &(down, across)) in counts.iter_mut().zip(&frequencies) {
            let value = coefficients[down][across];
            if let Some(count) = counts.get_mut((value.abs() / BIN) as usize) {
                *count += 1.0;
            }
        }
    }
    counts
}

/// Returns the brightness of a block, as JPEG defines it, or `None` if samples may have been
/// clipped.
fn brightness(picture: &Picture, left: usize, top: usize) -> Option<[[f32; 8]; 8]> {
    let (pixel_bytes, colours) = (picture.shape.pixel_bytes(), picture.shape.colours);
    let mut block = [[0.0; 8]; 8];
    for (y, row) in block.iter_mut().enumerate() {
        let pixels = picture.row(top + y)[left * pixel_bytes..].chunks_exact(pixel_bytes);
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
    use crate::imaging::decode::Source;

    fn decoded(file: &[u8]) -> Picture {
        Source::open(file).unwrap().decode().unwrap()
    }

    #[test]
    fn only_decoded_jpegs_have_steps() {
        for index in [0, 1, 5, 9] {
            let clean = crate::imaging::synthetic::dataset(index).unwrap();
            assert!(!was_jpeg(&decoded(&clean)), "picture {index}");
            let pixels = image::load_from_memory(&clean).unwrap();
            for quality in [40, 75, 90, 95] {
                let mut file = Vec::new();
                let encoder = JpegEncoder::new_with_quality(&mut file, quality);
                pixels.write_with_encoder(encoder).unwrap();
                assert!(was_jpeg(&decoded(&file)), "picture {index}, quality {quality}");
            }
        }
    }

    #[test]
    fn the_built_in_cover_was_no_jpeg() {
        assert!(!was_jpeg(&decoded(crate::imaging::testing::PHOTOGRAPH)));
    }

    #[test]
    fn flat_and_tiny_pictures_are_no_jpegs() {
        let mut picture = decoded(&crate::imaging::synthetic::dataset(0).unwrap());
        picture.raster.fill(7);
        assert!(!was_jpeg(&picture));
        picture.shape.height = 1;
        assert!(!was_jpeg(&picture));
    }
}
