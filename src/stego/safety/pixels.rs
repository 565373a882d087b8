//! Computes the safe size of a cover's pixels.
//!
//! A change by 1 is hard to detect only in a camera's noise. The payload that a detector misses
//! grows with the square root of the number of such pixels (Ker, Pevný, Kodovský, Fridrich 2008,
//! "The square root law of steganographic capacity"). The thresholds were chosen on 20 photos, and
//! on screenshots and palette images.

use stegcluster_imaging::decode::{Image, Shape};

use super::{BLANK_SHARE_MAX, NoSafeSize, SafeSize, without_overhead};
use crate::method::adaptive::BLANK_COST;

/// The safe payload in bits, divided by the square root of the number of textured pixels.
/// `benches/system/stego/safe-sizes.py` measures it.
const BITS_PER_ROOT_PIXEL: u64 = 16;
/// The highest HILL cost of a textured pixel. White noise of about 0.65 levels has this cost.
const TEXTURED_COST_MAX: u16 = 2000;
/// The smallest share of textured pixels. A computed gradient has none.
const TEXTURED_SHARE_MIN: f64 = 0.02;
/// About this many pixels are examined.
const SAMPLE_PIXELS: u64 = 1 << 16;
/// The largest share of the textured pixels that one colour has in a photo. We saw up to 0.05.
const ONE_COLOUR_SHARE_MAX: f64 = 0.25;
/// The most colours in a palette.
const PALETTE_COLOURS_MAX: usize = 256;
/// The neighbours of a value that occurs this often are not missing by chance.
const FREQUENT_COUNT_MIN: usize = 16;
/// The highest [`new_value_share`] of a photo's colours. A nearly grey photo had up to 0.77, and
/// palette images at least 0.88.
const NEW_COLOUR_SHARE_MAX: f64 = 0.85;
/// The highest [`new_value_share`] of one channel's levels. It is 0 unless levels are unused.
const NEW_LEVEL_SHARE_MAX: f64 = 0.05;
/// In a photo, a step of one channel leads to a used colour at least this share as often as a step
/// of all three. 84 lossless photos had at least 0.5, and 70 PNGs from lossy files at most 0.3.
const HUE_STEP_RATIO_MIN: f64 = 0.4;
/// With fewer pairs of colours that differ only in brightness, that ratio is mostly chance.
const BRIGHTNESS_STEPS_MIN: usize = 30;
/// The largest share of rows that end a run of equal rows, unless pixels were repeated to enlarge
/// the image.
const REPEATED_ROW_SHARE_MAX: f64 = 0.15;

/// The colour samples of a pixel. A grey pixel uses only the first.
type Colour = [u16; 3];

/// Returns the safe size for the method `adaptive`. `costs` has the HILL cost of each carrier.
/// The caller must rule out a decoded JPEG.
pub(crate) fn safe_size(image: &Image, costs: &[u16]) -> SafeSize {
    let shape = image.shape;
    let channels = usize::from(shape.colours);
    // Green stands for a colour pixel.
    let cost = |pixel: usize| costs[pixel * channels + channels / 2];
    let sample = sample_pixels(&shape);
    let share = |count: usize| count as f64 / sample.len() as f64;
    let blank = sample.iter().filter(|&&pixel| cost(pixel) >= BLANK_COST).count();
    if share(blank) > BLANK_SHARE_MAX || has_repeated_rows(image) {
        return Err(NoSafeSize::Graphic);
    }
    let textured = sample.iter().filter(|&&pixel| cost(pixel) <= TEXTURED_COST_MAX);
    let colours: Vec<Colour> = textured.map(|&pixel| colour(image, pixel)).collect();
    let textured_share = share(colours.len());
    if textured_share < TEXTURED_SHARE_MIN {
        return Err(NoSafeSize::LittleTexture);
    }
    let textured_pixels = (textured_share * shape.pixels() as f64) as u64;
    let safe_bytes = without_overhead(BITS_PER_ROOT_PIXEL * textured_pixels.isqrt())?;
    if is_grey_as_colour(image) {
        return Err(NoSafeSize::GreyAsColour);
    }
    check_colours(&colours, &shape)?;
    let all_colours = sample.iter().map(|&pixel| colour(image, pixel));
    if channels == 3 && has_gaps_between_hues(&histogram(all_colours.collect())) {
        return Err(NoSafeSize::DecodedLossy);
    }
    Ok(safe_bytes)
}

/// Returns true if `image` has colour channels, and they are equal in every pixel.
pub(crate) fn is_grey_as_colour(image: &Image) -> bool {
    let depth = usize::from(image.shape.sample_bytes);
    let is_grey = |pixel: &[u8]| (0..2 * depth).all(|byte| pixel[byte] == pixel[byte + depth]);
    image.shape.colours == 3 && image.raster.chunks_exact(image.shape.pixel_bytes()).all(is_grey)
}

/// Returns the last colour channel of `image`, with its alpha channel if it has one.
pub(crate) fn to_grey(image: &Image) -> Image {
    let shape = Shape { colours: 1, ..image.shape };
    let skipped = image.shape.pixel_bytes() - shape.pixel_bytes();
    let mut raster = Vec::with_capacity(shape.row_bytes() * shape.height as usize);
    for pixel in image.raster.chunks_exact(image.shape.pixel_bytes()) {
        raster.extend(pixel[skipped..].iter().copied());
    }
    Image { shape, raster }
}

/// Returns the indices of evenly spaced pixels. Never empty.
fn sample_pixels(shape: &Shape) -> Vec<usize> {
    let stride = shape.pixels().div_ceil(SAMPLE_PIXELS) as usize;
    let width = shape.width as usize;
    // Each row starts at another column, so that no stride samples only some columns.
    let row = |y: usize| (y % stride.min(width)..width).step_by(stride).map(move |x| y * width + x);
    (0..shape.height as usize).flat_map(row).collect()
}

fn colour(image: &Image, pixel: usize) -> Colour {
    let bytes = &image.raster[pixel * image.shape.pixel_bytes()..];
    let samples = bytes.chunks_exact(image.shape.sample_bytes.into());
    let mut colour = [0; 3];
    for (value, sample) in colour.iter_mut().zip(samples).take(image.shape.colours.into()) {
        *value = sample.iter().fold(0, |value, &byte| value << 8 | u16::from(byte));
    }
    colour
}

fn has_repeated_rows(image: &Image) -> bool {
    let height = image.shape.height as usize;
    let ends_run =
        |&y: &usize| image.row(y - 2) == image.row(y - 1) && image.row(y - 1) != image.row(y);
    (2..height).filter(ends_run).count() as f64 > REPEATED_ROW_SHARE_MAX * height as f64
}

/// Checks that the `colours` of textured pixels vary like those of a photo.
fn check_colours(colours: &[Colour], shape: &Shape) -> Result<(), NoSafeSize> {
    let channels = usize::from(shape.colours);
    let level_max = if shape.sample_bytes == 1 { u8::MAX.into() } else { u16::MAX };
    let counts = histogram(colours.to_vec());
    let most = counts.iter().map(|&(_, count)| count).max().unwrap_or(0);
    if most as f64 > ONE_COLOUR_SHARE_MAX * colours.len() as f64 {
        return Err(NoSafeSize::Graphic);
    }
    let has_palette = channels == 3
        && (counts.len() <= PALETTE_COLOURS_MAX
            || new_value_share(&counts, channels, level_max) > NEW_COLOUR_SHARE_MAX);
    let has_unused_levels = |channel: usize| {
        let levels = histogram(colours.iter().map(|colour| [colour[channel], 0, 0]).collect());
        new_value_share(&levels, 1, level_max) > NEW_LEVEL_SHARE_MAX
    };
    if has_palette || (0..channels).any(has_unused_levels) {
        return Err(NoSafeSize::Palette);
    }
    Ok(())
}

/// Returns true if a change of one channel by 1 leads to another colour of `histogram` much less
/// often than a change of all three does. A decoder's conversion from 8-bit YCbCr gives at most a
/// quarter of all colours, whatever its matrix and its rounding, and leaves such gaps.
fn has_gaps_between_hues(histogram: &[(Colour, usize)]) -> bool {
    let pairs = |step: Colour| {
        let next = |colour: Colour| std::array::from_fn(|i| colour[i].wrapping_add(step[i]));
        let occurs = |colour| histogram.binary_search_by_key(&colour, |&(it, _)| it).is_ok();
        histogram.iter().filter(|&&(colour, _)| occurs(next(colour))).count()
    };
    let brightness_steps = pairs([1, 1, 1]);
    let hue_steps: usize = [[1, 0, 0], [0, 1, 0], [0, 0, 1]].map(pairs).iter().sum();
    brightness_steps >= BRIGHTNESS_STEPS_MIN
        && hue_steps as f64 / 3.0 < HUE_STEP_RATIO_MIN * brightness_steps as f64
}

/// Returns the distinct `colours` in ascending order, each with its count.
fn histogram(mut colours: Vec<Colour>) -> Vec<(Colour, usize)> {
    colours.sort_unstable_by_key(|&[red, green, blue]| {
        u64::from(red) << 32 | u64::from(green) << 16 | u64::from(blue)
    });
    colours.chunk_by(Colour::eq).map(|run| (run[0], run.len())).collect()
}

/// Returns the share of changes by 1 that turn a frequent value of `histogram` into an unused one.
fn new_value_share(histogram: &[(Colour, usize)], channels: usize, level_max: u16) -> f64 {
    let mut new_values = 0;
    for &(colour, count) in histogram.iter().filter(|(_, count)| *count >= FREQUENT_COUNT_MIN) {
        for channel in 0..channels {
            let level = colour[channel];
            for changed_level in [level.saturating_sub(1), level.saturating_add(1).min(level_max)] {
                let mut changed = colour;
                changed[channel] = changed_level;
                if histogram.binary_search_by_key(&changed, |&(colour, _)| colour).is_err() {
                    new_values += count;
                }
            }
        }
    }
    let pixels: usize = histogram.iter().map(|&(_, count)| count).sum();
    new_values as f64 / (2 * channels * pixels) as f64
}
