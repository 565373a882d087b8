//! Reads the watermark from the weight of text and lines, without the original.
//!
//! In unmarked text, neighbouring strokes are about equally dark. So a stroke that is lighter than
//! those around it is evidence of a positive signal. The constants were tuned on eight pages of
//! three manuals.

use stegcluster_imaging::simd::vectorised;

use crate::signal::fold::prefilter;
use crate::vision::plane::{Plane, upsample};

/// The paper's level is the lightest pixel in each block of this many pixels, squared.
const BLOCK: usize = 8;
/// Strokes with less contrast than this count little, in grey levels. They may be noise.
const FAINT_LEVELS: f32 = 30.0;
/// A stroke is compared with those in a Gaussian window of this many pixels.
const WINDOW_SIGMA: f64 = 4.0;
/// A larger relative difference comes from the font, such as a hairline beside a stem.
const DIFFERENCE_MAX: f32 = 0.25;
/// A block shows paper if its lightest pixel has this share of the usual level.
const PAPER_SHARE_MIN: f32 = 0.8;
/// A block of paper has ink if its levels differ by this much.
const INK_LEVELS: f32 = 48.0;
/// Text has this many blocks with ink for each block without paper.
const INK_PER_PICTURE_MIN: usize = 3;
/// At most this share of all blocks has ink. A rough texture has more.
const INK_SHARE_MAX: f32 = 0.7;
/// The lowest weight in [`Residuals::blended`]. It decides if the periodic pattern was removed.
const BLEND_WEIGHT_MIN: f32 = 1.0;

/// An image without most of its content, so that the watermark remains. Both have the same size.
pub(crate) struct Residuals {
    /// For the noise in flat and textured areas.
    pub plain: Plane,
    /// For the weight of strokes, if they may carry the watermark.
    pub strokes: Option<Plane>,
}

impl Residuals {
    /// Filters an image without its original.
    pub fn blind(luma: &Plane, has_strokes: bool) -> Self {
        Self { plain: prefilter(luma), strokes: has_strokes.then(|| stroke_residual(luma)) }
    }

    /// Adds both residuals, each weighted by its `score` (maximal-ratio combining; Brennan, 1959).
    /// That score must not depend on a fingerprint.
    pub fn blended(self, score: impl Fn(&Plane) -> f32) -> Plane {
        let Some(strokes) = self.strokes else { return self.plain };
        let weight = |plane: &Plane| {
            let energy: f32 = plane.rows().map(|row| row.iter().map(|v| v * v).sum::<f32>()).sum();
            score(plane).max(BLEND_WEIGHT_MIN) / (energy / plane.values.len() as f32 + 1e-12).sqrt()
        };
        let plain_weight = weight(&self.plain);
        let stroke_weight = weight(&strokes);
        self.plain.zip(&strokes, |plain, stroke| plain_weight * plain + stroke_weight * stroke)
    }
}

/// Returns true if the image is mostly dark text or lines on light paper.
pub(crate) fn is_text(luma: &Plane) -> bool {
    let lightest = by_block(luma, f32::max);
    let darkest = by_block(luma, f32::min);
    let mut levels = lightest.values.clone();
    let middle = levels.len() / 2;
    let paper = *levels.select_nth_unstable_by(middle, f32::total_cmp).1;
    let mut picture_blocks = 0;
    let mut ink_blocks = 0;
    for (&light, &dark) in lightest.values.iter().zip(&darkest.values) {
        if light < PAPER_SHARE_MIN * paper {
            picture_blocks += 1;
        } else if light - dark >= INK_LEVELS {
            ink_blocks += 1;
        }
    }
    let has_margins = (ink_blocks as f32) < INK_SHARE_MAX * levels.len() as f32;
    paper >= 128.0 && has_margins && ink_blocks > INK_PER_PICTURE_MIN * picture_blocks
}

/// Returns how much lighter each stroke is than its neighbours. It is near 0 between the strokes.
pub(crate) fn stroke_residual(luma: &Plane) -> Plane {
    let is_dark =
        luma.values.iter().step_by(7).sum::<f32>() < 128.0 / 7.0 * luma.values.len() as f32;
    if is_dark {
        return dark_stroke_residual(&luma.clone().map(|v| -v)).map(|v| -v);
    }
    dark_stroke_residual(luma)
}

fn dark_stroke_residual(luma: &Plane) -> Plane {
    let paper = upsample(&by_block(luma, f32::max), luma.size(), BLOCK as f64).to_plane();
    let ink = paper.zip(luma, |paper, luma| (paper - luma).max(0.0));
    let peak = ink.dilated();
    // This is near 1 on the ridge of a stroke, however dark that is.
    let ridge = ink.zip(&peak, |ink, peak| {
        let share = ink / (peak + FAINT_LEVELS);
        share * share * share
    });
    let window = |plane: &Plane| plane.downscale(2.0).blurred(WINDOW_SIGMA / 2.0);
    let sums = window(&ridge.clone().zip(&peak, |ridge, peak| ridge * peak));
    let usual = sums.zip(&window(&ridge), |sum, weight| sum / (weight + 1e-4));
    let difference = peak.zip_upsampled(&usual, 2.0, |peak, usual| {
        ((usual - peak) / (usual + FAINT_LEVELS)).clamp(-DIFFERENCE_MAX, DIFFERENCE_MAX)
    });
    difference.zip(&ridge, |difference, ridge| difference * ridge)
}

/// Reduces each block to one value. The blocks at the right and the bottom may be smaller.
#[inline(always)]
fn by_block(luma: &Plane, pick: impl Fn(f32, f32) -> f32) -> Plane {
    let mut values = Vec::new();
    for band in luma.values.chunks(BLOCK * luma.width) {
        let mut columns = band[..luma.width].to_vec();
        for row in band.chunks_exact(luma.width) {
            vectorised(|| columns.iter_mut().zip(row).for_each(|(to, &v)| *to = pick(*to, v)));
        }
        values.extend(columns.chunks(BLOCK).filter_map(|it| it.iter().copied().reduce(&pick)));
    }
    Plane { width: luma.width.div_ceil(BLOCK), height: luma.height.div_ceil(BLOCK), values }
}
