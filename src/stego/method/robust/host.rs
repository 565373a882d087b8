//! What the writer knows about a cover: its low frequencies, its texture and its colours.

use stegcluster_imaging::decode::Image;

use super::layout::HEAD_RADIUS_MAX;
use super::plane::{Plane, Size};
use super::spectrum::{self, Dct, fast_length, frame_size};

/// The shares of red, green and blue in the luma (ITU-R BT.601).
const LUMA_WEIGHTS: [f32; 3] = [0.299, 0.587, 0.114];
/// The change's amplitude is in proportion to the activity plus a floor, up to a cap. Both are in
/// grey levels, and approach each other as the occupancy rises.
const FLOOR_PER_OCCUPANCY: f32 = 1.35;
const CAP_MAX: f32 = 4.5;
const CAP_PER_OCCUPANCY: f32 = -2.0;
/// A lower occupancy would cost PSNR, and hide the change little better.
const OCCUPANCY_MIN: f32 = 0.5;
/// A colour within this many levels of black or white gets less of the change, down to this share.
const HEADROOM_LEVELS: f32 = 6.0;
const CLIPPED_SHARE: f32 = 0.15;
/// The largest mean square by which the reduced luma of a photo overshoots black and white, in
/// squared grey levels. 20 photos had up to 0.3, and screenshots of text at least 40.
const OVERSHOOT_POWER_MAX: f32 = 1.0;
/// Text has a high activity, but a change shows between its strokes. It masks no more than this.
const TEXT_ACTIVITY_MAX: f32 = 3.0;

/// Where a change goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Spread {
    /// Mostly into texture, which hides it.
    Textured,
    /// Everywhere. An object on a plain background is too small to take all of it.
    Even,
}

/// A cover, reduced to half of its frame's width and height. All planes have that size.
pub(super) struct Host {
    pub frame_size: Size,
    pub dct: Dct,
    pub luma: Plane,
    /// Whether the cover has many sharp edges beside white or black, as text has.
    pub has_clipped_edges: bool,
    /// The amplitude of the detail around each sample, in grey levels. It is low beside an edge.
    activity: Plane,
    /// One pixel of the cover for each sample. It tells whether a change would be clipped.
    colours: Vec<[u8; 3]>,
}

impl Host {
    /// Reduces an opaque 8-bit image, whose grey version is `grey`.
    pub fn new(image: &Image, grey: &Image) -> Self {
        let from = Size::of(&image.shape);
        let frame_size = frame_size(from);
        let size = frame_size.map(|side| (side / 2).max(fast_length(HEAD_RADIUS_MAX)));
        let dct = Dct::new(size);
        let luma = reduce(grey, &dct, size);

        let mean = |[a, b, c]: [f32; 3]| (a + b + c) / 3.0;
        let detail = luma.zip(&luma.filtered(mean), |luma, mean| (luma - mean) * (luma - mean));
        let deviation = detail.filtered(mean).map(f32::sqrt);
        let activity = deviation.filtered(|[a, b, c]| a.min(b).min(c)).filtered(mean);

        let colour = |i: usize| {
            let row = image.row((2 * (i / size.width) + 1) * from.height / (2 * size.height));
            let x = (2 * (i % size.width) + 1) * from.width / (2 * size.width);
            if image.shape.colours == 1 { [row[x]; 3] } else { row.as_chunks().0[x] }
        };
        let colours = (0..size.area()).map(colour).collect();
        let overshoot = luma.map(|luma| luma - luma.clamp(0.0, 255.0));
        let has_clipped_edges = overshoot.mean_square() > OVERSHOOT_POWER_MAX;
        Self { frame_size, dct, luma, has_clipped_edges, activity, colours }
    }

    /// Like the field `luma`, for the grey version of a changed cover.
    pub fn reduce(&self, grey: &Image) -> Plane {
        reduce(grey, &self.dct, self.luma.size)
    }

    /// Returns the luma after `change` was added to all three colours, and they were clipped.
    pub fn changed(&self, change: &Plane) -> Plane {
        let mut result = self.luma.clone();
        for ((luma, change), colour) in
            result.values.iter_mut().zip(&change.values).zip(&self.colours)
        {
            *luma += weigh(*colour, |level| change.max(-level).min(255.0 - level));
        }
        result
    }

    /// Returns the power of the part of `change` that is clipped, in squared grey levels.
    pub fn clipped_power(&self, change: &Plane) -> f32 {
        let unclipped = self.luma.zip(change, |luma, change| luma + change);
        unclipped.zip(&self.changed(change), |unclipped, clipped| unclipped - clipped).mean_square()
    }

    /// Returns how much of the change's power each place of a plane of `size` should get. Texture
    /// masks a change, and also protects it from an encoder's dead zone. The mean is 1.
    ///
    /// `occupancy` is the share of the band that the carriers take. The fewer coefficients are
    /// free, the more it costs to spare the flat areas.
    pub fn mask(&self, size: Size, occupancy: f32, spread: Spread) -> Plane {
        if spread == Spread::Even {
            return Plane::from_fn(size, |_, _| 1.0);
        }
        let occupancy = occupancy.max(OCCUPANCY_MIN);
        let floor = FLOOR_PER_OCCUPANCY * occupancy;
        let cap = CAP_MAX + CAP_PER_OCCUPANCY * occupancy;
        let headroom =
            |level: f32| (level.min(255.0 - level) / HEADROOM_LEVELS).clamp(CLIPPED_SHARE, 1.0);
        let mut mask = self.activity.map(|it| (it + floor).min(cap)).map(|it| it * it);
        mask.values.iter_mut().zip(&self.colours).for_each(|(to, it)| *to *= weigh(*it, headroom));
        let mask = Plane::resampled(&mask.values, mask.size, size).map(|it| it.max(0.1));
        let mean = mask.mean();
        mask.map(|it| it / mean)
    }

    /// Returns the power of the part of `change` that no texture masks, in squared grey levels.
    pub fn unmasked_power(&self, change: &Plane) -> f32 {
        let activity_max = if self.has_clipped_edges { TEXT_ACTIVITY_MAX } else { f32::INFINITY };
        let unmasked = |change: f32, activity: f32| {
            let activity = activity.min(activity_max);
            change * change / (1.0 + activity * activity)
        };
        change.zip(&self.activity, unmasked).mean()
    }
}

/// Returns the low frequencies of `grey` as a plane of `size`, for which `dct` was made.
fn reduce(grey: &Image, dct: &Dct, size: Size) -> Plane {
    let frame = spectrum::frame(grey);
    dct.inverse(&Dct::new(frame.size).forward(&frame, size))
}

/// Applies `value` to each level of `colour`, and weighs the results like a luma.
#[inline(always)]
fn weigh([red, green, blue]: [u8; 3], value: impl Fn(f32) -> f32) -> f32 {
    let [red_weight, green_weight, blue_weight] = LUMA_WEIGHTS;
    red_weight * value(red.into())
        + green_weight * value(green.into())
        + blue_weight * value(blue.into())
}
