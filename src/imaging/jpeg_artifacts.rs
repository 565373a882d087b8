//! Recognises images that were decoded from a JPEG. Changed pixels are easy to detect in them,
//! because hardly any changed block can come out of a JPEG decoder (Fridrich, Goljan, Du 2001,
//! "Steganalysis based on JPEG compatibility").
//!
//! JPEG rounds each DCT coefficient to a multiple of its quantisation step. The coefficients of the
//! decoded image still cluster around these multiples.

use std::collections::HashSet;
use std::f32::consts::PI;

use super::dct::{Block, forward_dct};
use super::decode::Image;

/// The maximum number of blocks to sample.
const BLOCKS_MAX: usize = 4096;
/// The maximum number of blocks to sample for each of the 64 possible grids.
const GRID_BLOCKS_MAX: usize = 128;
/// The largest sum of horizontal and vertical frequency that is tested. DC is skipped: in a flat
/// image it has few distinct values, which would look like quantisation.
const FREQUENCY_MAX: usize = 9;
/// The resolution to which coefficients are rounded.
const BINS_PER_UNIT: usize = 4;
/// The quantisation steps to test. Primes suffice: a multiple of a step is also a multiple of its
/// prime factors.
const PRIMES: [usize; 12] = [2, 3, 5, 7, 11, 13, 17, 19, 23, 29, 31, 37];
/// The minimum number of coefficients for a significant test.
const VALUES_MIN: usize = 30;
/// The detection threshold, in standard deviations. It gives less than one false positive in a
/// billion images.
const DEVIATIONS_MIN: f32 = 6.0;
/// The lowest mean score of a coefficient. Quantised ones have over 0.5. Those of a computed
/// gradient may lean towards a multiple, but do not cluster there.
const MEAN_SCORE_MIN: f32 = 0.45;
/// The smallest share of the score that each sign must give. A gradient has one slope, and so all
/// its coefficients of one frequency may lie at one multiple.
const SIGN_SHARE_MIN: f32 = 0.05;
/// The number of frequencies that must show quantisation.
const QUANTISED_MIN: usize = 2;

/// The position of the first whole block, from 0 to 7 in each direction.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Grid {
    left: usize,
    top: usize,
}

/// The grid of an image that was not cropped.
const UNCROPPED: Grid = Grid { left: 0, top: 0 };

/// Returns true if the image was decoded from a JPEG, even if it was cropped or turned afterwards.
/// Misses rescaled images, and JPEG quality 100, whose steps are all 1. May miss very smooth
/// images.
pub fn was_jpeg(image: &Image) -> bool {
    image.shape.sample_bytes == 1
        && (shows_quantisation(image, UNCROPPED)
            || cropped_grid(image).is_some_and(|grid| shows_quantisation(image, grid)))
}

/// Returns the grid in which the most coefficients are 0, unless that is [`UNCROPPED`].
fn cropped_grid(image: &Image) -> Option<Grid> {
    // Leave a margin, so that all grids sample the same places.
    let corners = block_corners(image, 7, GRID_BLOCKS_MAX);
    let count_zeros = |grid: &Grid| -> usize {
        let blocks =
            corners.iter().filter_map(|(x, y)| luma_block(image, x + grid.left, y + grid.top));
        let zeros =
            |block: Block| block.as_flattened().iter().filter(|value| value.abs() < 0.5).count();
        blocks.map(|samples| zeros(forward_dct(&samples))).sum()
    };
    let grids = (0..64).map(|index| Grid { left: index % 8, top: index / 8 });
    grids.max_by_key(count_zeros).filter(|grid| *grid != UNCROPPED)
}

/// Returns true if the coefficients of the blocks of `grid` cluster like quantised ones.
fn shows_quantisation(image: &Image, grid: Grid) -> bool {
    let corners = block_corners(image, grid.left.max(grid.top), BLOCKS_MAX);
    let blocks = corners.iter().filter_map(|(x, y)| luma_block(image, x + grid.left, y + grid.top));
    // A graphic repeats its blocks, and a repetition is no further evidence.
    let mut seen = HashSet::new();
    let is_new =
        |block: &Block| seen.insert(block.map(|row| row.map(|luma| (luma - block[0][0]) as i16)));
    let blocks: Vec<Block> = blocks.filter(is_new).map(|samples| forward_dct(&samples)).collect();
    let frequencies = (0..64).map(|index| (index / 8, index % 8));
    let tested = frequencies.filter(|(v, u)| (1..=FREQUENCY_MAX).contains(&(v + u)));
    let quantised = tested.filter(|&(v, u)| {
        let histogram = Histogram::new(blocks.iter().map(|block| block[v][u]));
        PRIMES.iter().any(|&prime| histogram.clusters_at_multiples(prime))
    });
    quantised.take(QUANTISED_MIN).count() == QUANTISED_MIN
}

/// Counts the coefficients of one frequency, by sign and magnitude.
#[derive(Default)]
struct Histogram {
    positive: Vec<u32>,
    negative: Vec<u32>,
}

impl Histogram {
    fn new(coefficients: impl Iterator<Item = f32>) -> Self {
        let mut histogram = Self::default();
        for value in coefficients {
            let counts =
                if value < 0.0 { &mut histogram.negative } else { &mut histogram.positive };
            let bin = (value.abs() * BINS_PER_UNIT as f32) as usize;
            counts.resize(counts.len().max(bin + 1), 0);
            counts[bin] += 1;
        }
        histogram
    }

    /// Returns true if the coefficients cluster at multiples of `step`. Each one scores from 1 at a
    /// multiple to -1 between two.
    fn clusters_at_multiples(&self, step: usize) -> bool {
        let period = step * BINS_PER_UNIT;
        let cosine = |bin: usize| ((bin as f32 + 0.5) * 2.0 * PI / period as f32).cos();
        let cosines: Vec<f32> = (0..period).map(cosine).collect();
        let mut values = 0;
        let [positive, negative] = [&self.positive, &self.negative].map(|counts| {
            // Skip the bins near 0, where unquantised coefficients cluster too.
            let bins = counts.iter().zip(cosines.iter().cycle()).skip(period / 2);
            values += bins.clone().map(|(&count, _)| count as usize).sum::<usize>();
            bins.map(|(&count, cosine)| count as f32 * cosine).sum::<f32>()
        });
        let score = positive + negative;
        values >= VALUES_MIN
            && score > DEVIATIONS_MIN * (values as f32 / 2.0).sqrt()
            && score > MEAN_SCORE_MIN * values as f32
            && positive.min(negative) > SIGN_SHARE_MIN * score
    }
}

/// Returns the top left corners `(x, y)` of at most `count` evenly spaced blocks. Leaves `margin`
/// pixels free at the right and at the bottom.
fn block_corners(image: &Image, margin: usize, count: usize) -> Vec<(usize, usize)> {
    let wide = (image.shape.width as usize).saturating_sub(margin) / 8;
    let high = (image.shape.height as usize).saturating_sub(margin) / 8;
    let stride = (wide * high).div_ceil(count).max(1);
    (0..wide * high).step_by(stride).map(|block| (block % wide * 8, block / wide * 8)).collect()
}

/// Returns the luma of an 8x8 block, or `None` if a sample may have been clipped.
fn luma_block(image: &Image, left: usize, top: usize) -> Option<Block> {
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
    use crate::decode::{ImageFile, Shape};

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
    fn cropped_and_finely_quantised_jpegs_are_recognised() {
        let photo = image::load_from_memory(stegcluster_fixtures::images::PHOTO).unwrap();
        for (quality, left, top) in [(75, 3, 5), (95, 7, 0), (98, 0, 0), (98, 1, 2)] {
            let mut file = Vec::new();
            photo.write_with_encoder(JpegEncoder::new_with_quality(&mut file, quality)).unwrap();
            let cropped = image::load_from_memory(&file).unwrap().crop_imm(left, top, 400, 400);
            let shape = Shape { colours: 3, ..Shape::grey(400, 400) };
            let image = Image { shape, raster: cropped.into_rgb8().into_raw() };
            assert!(was_jpeg(&image), "quality {quality} at {left}, {top}");
        }
    }

    #[test]
    fn computed_gradients_have_no_jpeg_artifacts() {
        let gradients: [fn(f32, f32) -> f32; 4] = [
            |x, y| (x + y) / 4.0,
            |x, y| 0.17 * x + 0.11 * y,
            |x, y| (x - 250.0).hypot(y - 200.0) * 0.7,
            |x, y| 128.0 + 90.0 * (x / 23.0).sin() * (y / 31.0).cos(),
        ];
        for (index, level) in gradients.into_iter().enumerate() {
            let raster = (0..500 * 400).map(|i| level((i % 500) as f32, (i / 500) as f32) as u8);
            let image = Image { shape: Shape::grey(500, 400), raster: raster.collect() };
            assert!(!was_jpeg(&image), "gradient {index}");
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
