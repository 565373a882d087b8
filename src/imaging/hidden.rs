//! Removes the image under transparent pixels.
//!
//! A cut-out often keeps the whole photo in its colour channels. Its sender cannot see that, and
//! the record of a marked copy does not describe it.

use crate::decode::Image;

/// A pixel with a lower alpha, out of 255, is hidden: a viewer shows less than 6 % of its colour.
pub const SHOWN_ALPHA_MIN: u8 = 16;
/// The weight of one step of alpha in the mean colour. A fully transparent pixel has the weight 1,
/// so it matters only if there are hardly any others.
const ALPHA_WEIGHT: u64 = 1 << 16;

/// Gives all hidden pixels one colour: their mean, weighted by alpha. So the faint rim of a shadow
/// keeps its colour. Alpha does not change.
pub fn clear_hidden_colours(image: &mut Image) {
    let shape = image.shape;
    if !shape.alpha {
        return;
    }
    let sample_bytes = usize::from(shape.sample_bytes);
    // Samples are big-endian, so this is the high byte of a 16-bit alpha.
    let alpha_at = shape.pixel_bytes() - sample_bytes;
    let is_hidden = |pixel: &[u8]| pixel[alpha_at] < SHOWN_ALPHA_MIN;
    let mut sums = [0_u128; 3];
    let mut total_weight = 0_u128;
    for pixel in image.raster.chunks_exact(shape.pixel_bytes()).filter(|it| is_hidden(it)) {
        let weight = (u64::from(pixel[alpha_at]) * ALPHA_WEIGHT).max(1);
        total_weight += u128::from(weight);
        for (sum, sample) in sums.iter_mut().zip(pixel[..alpha_at].chunks_exact(sample_bytes)) {
            let value = sample.iter().fold(0, |value, &byte| (value << 8) | u64::from(byte));
            *sum += u128::from(value * weight);
        }
    }
    if total_weight == 0 {
        return;
    }
    let mut colour = Vec::new();
    for sum in &sums[..usize::from(shape.colours)] {
        let mean = ((sum + total_weight / 2) / total_weight) as u16;
        colour.extend_from_slice(&mean.to_be_bytes()[2 - sample_bytes..]);
    }
    for pixel in image.raster.chunks_exact_mut(shape.pixel_bytes()).filter(|it| is_hidden(it)) {
        pixel[..alpha_at].copy_from_slice(&colour);
    }
}
