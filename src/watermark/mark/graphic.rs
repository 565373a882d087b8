//! The perceptual model for slides, charts, line art and screenshots.
//!
//! Their flat areas mask almost no signal, and a brighter copy clips a white background together
//! with its signal. Text and lines, called *strokes* here, tolerate much more: the watermark varies
//! their contrast and their width, which together make their *weight*. A stroke is what a
//! morphological top-hat transform finds (Serra, 1982).

use itertools::izip;
use stegcluster_imaging::simd::vectorised;

use crate::vision::plane::{ImageView, Plane, RowPair, upsample};

/// Half the width of the widest stroke, in pattern units.
const STROKE_RADIUS: f64 = 5.0;
/// The distance over which the background's level is averaged, in pattern units.
const BACKGROUND_SIGMA: f64 = 10.0;
/// The largest [`GraphicStrength::stroke`] for light strokes, in which the eye sees more variation.
const LIGHT_STROKE_MAX: f32 = 0.05;
/// A step between neighbouring pixels of at least this many grey levels is a sharp edge.
const SHARP_STEP: u8 = 48;
/// A block is flat if its grey levels differ by at most this much.
const FLAT_RANGE: u8 = 2;

/// The strength of each part of the watermark in a graphic.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct GraphicStrength {
    /// The standard deviation of the signal in flat areas, in grey levels.
    pub flat: f32,
    /// The mean share of its contrast that a stroke loses. The signal is as large.
    pub stroke: f32,
    /// The signal moves an edge by up to this many pattern units. Unlike a change of contrast, that
    /// survives in black and white.
    pub shift: f32,
}

/// The strengths to try, least visible first.
pub(crate) const STRENGTHS: [GraphicStrength; 5] = [
    GraphicStrength { flat: 0.7, stroke: 0.0, shift: 0.0 },
    GraphicStrength { flat: 0.7, stroke: 0.04, shift: 0.03 },
    GraphicStrength { flat: 0.7, stroke: 0.07, shift: 0.07 },
    GraphicStrength { flat: 0.9, stroke: 0.11, shift: 0.1 },
    GraphicStrength { flat: 0.9, stroke: 0.16, shift: 0.13 },
];
/// A page needs at least this one of the [`STRENGTHS`] to survive in black and white.
pub(crate) const FIRST_PAGE_STRENGTH: usize = 2;

impl GraphicStrength {
    /// Returns true if the strokes carry the watermark.
    pub fn has_strokes(&self) -> bool {
        self.stroke > 0.0
    }
}

/// The contrast within a block of 8x8 pixels, in grey levels.
struct BlockContrast {
    /// The difference between the lightest and the darkest pixel.
    range: u8,
    /// The largest difference between horizontal or vertical neighbours.
    step: u8,
}

impl BlockContrast {
    /// Measures the block at column `x` of a `band` of 8 rows, each of `width` pixels.
    fn measure(band: &[u8], width: usize, x: usize) -> Self {
        let mut low = u8::MAX;
        let mut high = 0;
        let mut step = 0;
        let mut above = &band[x..][..8];
        for row in band.chunks_exact(width).map(|row| &row[x..][..8]) {
            for i in 0..8 {
                low = low.min(row[i]);
                high = high.max(row[i]);
                let left = row[i.saturating_sub(1)];
                step = step.max(row[i].abs_diff(left)).max(row[i].abs_diff(above[i]));
            }
            above = row;
        }
        Self { range: high - low, step }
    }

    fn is_flat(&self) -> bool {
        self.range <= FLAT_RANGE
    }
}

/// Returns true if the image has large flat areas that end at sharp edges, or is nearly all flat.
/// The smooth areas of a photo, such as the sky, have few such edges.
pub(crate) fn is_graphic(image: &ImageView) -> bool {
    let blocks_wide = image.width / 8;
    let mut blocks = 0;
    let mut flat = 0;
    let mut sharp_beside_flat = 0;
    // Every third row of 8x8 blocks is enough.
    for band in image.samples.chunks_exact(8 * image.width).step_by(3) {
        let measure = |block: usize| BlockContrast::measure(band, image.width, 8 * block);
        let row: Vec<BlockContrast> = (0..blocks_wide).map(measure).collect();
        blocks += row.len();
        flat += row.iter().filter(|block| block.is_flat()).count();
        let is_border = |near: &&[BlockContrast]| {
            near[2].step >= SHARP_STEP && near.iter().any(BlockContrast::is_flat)
        };
        sharp_beside_flat += row.windows(5).filter(is_border).count();
    }
    let is_nearly_all_flat = 10 * flat >= 8 * blocks;
    let has_flat_areas = 4 * flat >= blocks;
    let has_sharp_borders = 25 * sharp_beside_flat >= blocks - flat;
    is_nearly_all_flat || (has_flat_areas && has_sharp_borders)
}

/// The strokes and flat areas of a graphic, at full resolution.
pub(crate) struct GraphicMask {
    width: usize,
    luma: Vec<u8>,
    /// Bit 0 is set in flat areas. The other bits are a quarter of the distance from a stroke's
    /// level to that of its background, signed.
    pixels: Vec<i8>,
    units_per_pixel: f32,
}

impl GraphicMask {
    /// Analyses the image. Needs 3 bytes of memory per pixel, and keeps 2.
    pub fn new(image: &ImageView, units_per_pixel: f64) -> Self {
        let ImageView { width, height, samples: luma } = *image;
        let radius = (STROKE_RADIUS / units_per_pixel).round().max(2.0) as usize;
        let sigma = BACKGROUND_SIGMA / units_per_pixel;
        let factor = (sigma / 2.0).floor().max(1.0);
        let means = Plane::from_image(image, factor).blurred(sigma / factor);
        let means = upsample(&means, [width, height], factor);
        let closing = dilate_then_erode(luma.to_vec(), width, radius);
        let inverted_opening = dilate_then_erode(luma.iter().map(|v| !v).collect(), width, radius);
        let mut pixels = Vec::with_capacity(luma.len());
        let mut is_flat = vec![false; width];
        for y in 0..height {
            flat_pixels(image, y, &mut is_flat);
            let RowPair { above, below, weight } = means.rows_around(y);
            pixels.extend((0..width).map(|x| {
                let at = y * width + x;
                let light = i16::from(closing[at]);
                let dark = i16::from(!inverted_opening[at]);
                // The background is the level that most neighbours have.
                let mean = above[x] + weight * (below[x] - above[x]);
                let background = if 2.0 * mean > f32::from(light + dark) { light } else { dark };
                let quarter_contrast = (background - i16::from(luma[at])) / 4;
                (quarter_contrast << 1) as i8 | i8::from(is_flat[x])
            }));
        }
        drop(closing);
        drop(inverted_opening);
        Self { width, luma: luma.to_vec(), pixels, units_per_pixel: units_per_pixel as f32 }
    }

    /// Returns the heap memory in bytes.
    pub fn bytes(&self) -> usize {
        self.luma.len() + self.pixels.len()
    }

    /// Turns row `y` of the unit-variance pattern into the signal, in grey levels. `gain`
    /// multiplies the pattern, but not in the strokes.
    pub fn shape_row(
        &self,
        y: usize,
        strength: GraphicStrength,
        Textured { deviations, low }: Textured<'_>,
        gain: f32,
        pattern: &mut [f32],
    ) {
        let pixels = &self.pixels[y * self.width..(y + 1) * self.width];
        let lighter = self.steps_to_neighbour(y, u8::max);
        let darker = self.steps_to_neighbour(y, u8::min);
        let light_stroke = strength.stroke.min(LIGHT_STROKE_MAX);
        let shift_pixels = (strength.shift / self.units_per_pixel).min(1.0);
        vectorised(
            #[inline(always)]
            || {
                for (value, &pixel, &textured, &low, &lighter, &darker) in
                    izip!(pattern, pixels, deviations, low, &lighter, &darker)
                {
                    // Limit the peaks, which the eye would notice first.
                    let noise = gain * value.clamp(-2.0, 2.0);
                    let is_flat = pixel & 1 == 1;
                    let noise =
                        if is_flat { strength.flat * noise } else { textured * (noise + low) };
                    let weight = (1.2 * *value).clamp(-1.0, 1.0);
                    let share = if pixel < 0 { light_stroke } else { strength.stroke };
                    let contrast = f32::from(pixel >> 1) * 4.0 * share;
                    let step = f32::from(if weight > 0.0 { lighter } else { darker });
                    *value = noise + contrast + (contrast.abs() + shift_pixels * step) * weight;
                }
            },
        );
    }

    /// Returns how far each pixel of row `y` is from the level that `pick` selects among itself and
    /// its four neighbours.
    fn steps_to_neighbour(&self, y: usize, pick: impl Fn(u8, u8) -> u8) -> Vec<u8> {
        let last = self.luma.len() / self.width - 1;
        let [above, row, below] = [y.saturating_sub(1), y, (y + 1).min(last)]
            .map(|y| &self.luma[y * self.width..(y + 1) * self.width]);
        let mut levels = row.to_vec();
        for (start, neighbours) in [(0, above), (0, below), (0, &row[1..]), (1, row)] {
            levels[start..].iter_mut().zip(neighbours).for_each(|(to, &v)| *to = pick(*to, v));
        }
        levels.iter_mut().zip(row).for_each(|(level, &own)| *level = level.abs_diff(own));
        levels
    }
}

/// What the pixels of one row get outside flat areas.
pub(crate) struct Textured<'a> {
    /// The signal's standard deviation, in grey levels.
    pub deviations: &'a [f32],
    /// The fingerprint's low band, in units of `deviations`. It would show in a flat area.
    pub low: &'a [f32],
}

/// Marks the pixels of row `y` that belong to a uniform square of 2x2 pixels.
fn flat_pixels(image: &ImageView, y: usize, is_flat: &mut [bool]) {
    is_flat.fill(false);
    let others = [y.checked_sub(1), Some(y + 1).filter(|&y| y < image.height)];
    for other in others.into_iter().flatten() {
        for (x, (a, b)) in image.row(y).windows(2).zip(image.row(other).windows(2)).enumerate() {
            let range = a[0].max(a[1]).max(b[0].max(b[1])) - a[0].min(a[1]).min(b[0].min(b[1]));
            is_flat[x] |= range <= 1;
            is_flat[x + 1] |= range <= 1;
        }
    }
}

/// Computes the morphological closing with a square of `2 * radius + 1` pixels.
fn dilate_then_erode(mut samples: Vec<u8>, width: usize, radius: usize) -> Vec<u8> {
    // An erosion is the dilation of the inverted image.
    for _ in 0..2 {
        samples.chunks_exact_mut(width).for_each(|row| dilate(row, 1, radius));
        dilate(&mut samples, width, radius);
        samples.iter_mut().for_each(|sample| *sample = !*sample);
    }
    samples
}

/// Replaces each sample by the maximum within `radius` steps of `stride` samples. Each pass doubles
/// the distance that is covered.
fn dilate(samples: &mut [u8], stride: usize, radius: usize) {
    /// Copying a block first lets the compiler vectorise the update in place.
    const BLOCK: usize = 1024;
    let total = samples.len();
    let mut merge = |to: usize, from: usize, length: usize| {
        let mut block = [0; BLOCK];
        block[..length].copy_from_slice(&samples[from..from + length]);
        samples[to..to + length].iter_mut().zip(block).for_each(|(to, from)| *to = from.max(*to));
    };
    let mut covered = 0;
    while covered < radius {
        let steps = (covered + 1).min(radius - covered);
        let shift = steps * stride;
        let end = total.saturating_sub(shift);
        (0..end).step_by(BLOCK).for_each(|at| merge(at, at + shift, BLOCK.min(end - at)));
        (0..end).step_by(BLOCK).rev().for_each(|at| merge(at + shift, at, BLOCK.min(end - at)));
        covered += steps;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dilation_matches_its_definition() {
        let samples = stegcluster_fixtures::images::noise(1, 3000);
        for (stride, radius) in [(1, 1), (1, 6), (50, 5), (1500, 3)] {
            let mut dilated = samples.clone();
            dilate(&mut dilated, stride, radius);
            for (i, value) in dilated.into_iter().enumerate() {
                let is_near = |j: &usize| j.abs_diff(i) <= radius * stride;
                let near = (i % stride..samples.len()).step_by(stride).filter(is_near);
                assert_eq!(Some(value), near.map(|j| samples[j]).max(), "{stride}, {radius}, {i}");
            }
        }
    }
}
