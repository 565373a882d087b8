//! Measures how much of a fingerprint lies in each size of a suspect's detail. It needs the
//! original.
//!
//! Scaling, filters and compression cannot tell a watermark from the image's own detail, so they
//! pass both with about the same gain. The *strength* of a fingerprint is its amplitude divided by
//! that gain. In a real leak it is similar in all bands. But a forger who adds a thumbnail to
//! another file has the fingerprint only in the coarse band, although the image's fine detail is
//! present.
//!
//! Each tile gives one estimate of a strength. The result is their mean, weighted by their
//! precision. Its standard error comes from their scatter (White, 1980), so it needs no model of
//! the noise.

use itertools::izip;

use crate::signal::fingerprint::LOW_CHIP_FACTOR;
use crate::verify::original::{Pair, RectifiedOriginal, subtract_locally};
use crate::vision::plane::{Plane, upsample};

/// The number of bands of detail.
pub(crate) const BANDS: usize = 3;
/// The frequencies at which these bands begin and end, in cycles per unit. The coarse band lies
/// below the first. A photo of 3:2 reaches them with about 230, 330, 450 and 590 pixels on its long
/// side.
pub(crate) const BAND_EDGES: [f64; BANDS + 1] = [0.09, 0.13, 0.18, 0.235];
/// The radius of the filters between the bands, in samples.
const FILTER_RADIUS: usize = 12;
/// The coarse band is downscaled by this factor.
const COARSE_FACTOR: f64 = 2.0;
/// Slower changes than a blur of this many samples are not part of the coarse band.
const COARSE_SIGMA: f64 = 8.0;
/// The side of a tile, in samples.
const TILE_SAMPLES: f64 = 16.0;
/// With a lower gain, a tile has lost the image's detail, and says nothing about the watermark.
const GAIN_MIN: f32 = 0.25;
/// With a lower gain in the whole image, a band counts as missing. The gain of a thumbnail falls
/// steeply within its last band, and the image has more of its power at the low end than the
/// fingerprint.
const OVERALL_GAIN_MIN: f32 = 0.5;
/// The detail of a tile must exceed its noise by this power, in grey levels squared.
const DETAIL_POWER_MIN: f32 = 0.05;
/// Draws the gain of a flat tile towards that of the whole image, in grey levels squared.
const FLAT_POWER: f32 = 0.01;
/// No tile counts as more precise than this variance of a strength. Otherwise a few tiles would
/// decide, in which compression has restored the original exactly.
const VARIANCE_MIN: f32 = 0.01;
/// Fewer tiles than this, counted by their weights, give no reliable standard error.
const TILES_MIN: f32 = 15.0;

/// A measured value with its standard error.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Estimate {
    pub value: f32,
    pub error: f32,
}

/// The strengths of one fingerprint, in the tiles that have the detail of one band. Only their
/// ratio has a meaning, because the strength of a copy depends on its image.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct BandStrength {
    /// In that band.
    pub detail: Estimate,
    /// In the coarse band, or in a band between the two, whichever is strongest.
    pub coarse: Estimate,
}

/// One entry for each band, the coarsest first. It is `None` if the suspect lacks that band.
pub(crate) type Strengths = [Option<BandStrength>; BANDS];

/// An image, split by frequency.
struct Layers {
    coarse: Plane,
    bands: [Plane; BANDS],
}

impl Layers {
    fn new(image: &Plane, units_per_sample: f64) -> Self {
        let up_to = |edge: f64| image.low_passed((edge * units_per_sample).min(0.5), FILTER_RADIUS);
        let mut below = up_to(BAND_EDGES[0]);
        let coarse = below.downscale(COARSE_FACTOR).high_passed(COARSE_SIGMA / COARSE_FACTOR);
        let bands = std::array::from_fn(|band| {
            let lower = std::mem::replace(&mut below, up_to(BAND_EDGES[band + 1]));
            lower.zip(&below, |lower, upper| upper - lower)
        });
        Self { coarse, bands }
    }
}

/// One layer of the suspect, compared with that of the original.
struct Residual {
    /// The suspect without the original.
    rest: Plane,
    /// The side of a tile in `rest`.
    tile_side: f64,
    /// For each tile: the factor between a fingerprint's strength and its amplitude in `rest`.
    scales: Plane,
    /// For each tile: the precision of a strength. It is 0 where the suspect lacks the image's
    /// detail.
    weights: Plane,
}

impl Residual {
    /// `mask` has the perceptual mask of each tile, and 0 where the suspect shows something else.
    fn new(suspect: Plane, original: Plane, mask: &Plane, tile_side: f64) -> Self {
        let shown = |tiles: Plane| tiles.zip(mask, |value, mask| f32::from(mask > 0.0) * value);
        let powers = shown(original.downscaled_product(&original, tile_side));
        let products = shown(suspect.downscaled_product(&original, tile_side));
        let overall_gain = sum(&products) / (sum(&powers) + FLAT_POWER);
        let gains = products.zip(&powers, |product, power| {
            (product + FLAT_POWER * overall_gain) / (power + FLAT_POWER)
        });
        let rest = subtract_locally(suspect, original.map(|value| overall_gain * value));
        let scales = gains.clone().zip(mask, |gain, mask| gain.max(GAIN_MIN) * mask);
        let noises = rest.downscaled_product(&rest, tile_side);
        let mut weights = Plane::new(mask.width, mask.height);
        for (weight, gain, power, noise, scale) in
            izip!(&mut weights.values, gains.values, powers.values, noises.values, &scales.values)
        {
            let has_detail = gain > GAIN_MIN && gain * gain * power > noise + DETAIL_POWER_MIN;
            if has_detail && overall_gain >= OVERALL_GAIN_MIN {
                *weight = 1.0 / (noise / (scale * scale) + VARIANCE_MIN);
            }
        }
        Self { rest, tile_side, scales, weights }
    }

    /// Returns each tile's estimate of the strength of `signal`, which is the same layer of a
    /// fingerprint.
    fn strengths(&self, signal: &Plane) -> Plane {
        let powers = signal.downscaled_product(signal, self.tile_side);
        let power = sum(&powers) / powers.values.len() as f32;
        let products = self.rest.downscaled_product(signal, self.tile_side);
        products.zip(&self.scales, |product, scale| {
            if scale * power > 0.0 { product / (scale * power) } else { 0.0 }
        })
    }
}

/// A suspect, compared with its original in each band.
pub(crate) struct Detail {
    size: [usize; 2],
    units_per_sample: f64,
    coarse: Residual,
    bands: Vec<Residual>,
}

impl Detail {
    /// Returns `None` if the image is narrower than a tile.
    pub fn new(reference: &RectifiedOriginal, pair: &Pair) -> Option<Self> {
        let Pair { suspect, toned, valid } = pair;
        if (suspect.width.min(suspect.height) as f64) < TILE_SAMPLES {
            return None;
        }
        let units_per_sample = reference.units_per_sample();
        // The filters spread whatever is foreign into the neighbouring tiles.
        let foreign = valid.downscale(TILE_SAMPLES).map(|share| f32::from(share < 0.99)).dilated();
        let mask = reference.mask();
        let mask = upsample(&mask.values, suspect.size(), mask.factor).to_plane();
        let mask =
            mask.downscale(TILE_SAMPLES).zip(&foreign, |mask, foreign| mask * (1.0 - foreign));
        let known = Layers::new(toned, units_per_sample);
        let seen = Layers::new(suspect, units_per_sample);
        let coarse = Residual::new(seen.coarse, known.coarse, &mask, TILE_SAMPLES / COARSE_FACTOR);
        let compare = |(seen, known)| Residual::new(seen, known, &mask, TILE_SAMPLES);
        let bands = izip!(seen.bands, known.bands).map(compare).collect();
        Some(Self { size: suspect.size(), units_per_sample, coarse, bands })
    }

    /// Measures a fingerprint, which is given as the chips of its `fine` band and of its `low`
    /// band.
    pub fn strengths(&self, fine: &Plane, low: &Plane) -> Strengths {
        let fine = Layers::new(&upsample(fine, self.size, 2.0).to_plane(), self.units_per_sample);
        let low =
            upsample(low, fine.coarse.size(), 2.0 * LOW_CHIP_FACTOR / COARSE_FACTOR).to_plane();
        // Any of these may be missing. A graphic has little of the low band, a tiny thumbnail has
        // little of the fine one, and a forger can omit the coarse band. So the strongest one
        // counts.
        let mut coarser =
            Vec::from([&fine.coarse, &low].map(|signal| self.coarse.strengths(signal)));
        std::array::from_fn(|index| {
            let band = &self.bands[index];
            let means = coarser.iter().filter_map(|tiles| weighted_mean(tiles, &band.weights));
            let coarse = means.max_by(|a, b| (a.value - a.error).total_cmp(&(b.value - b.error)));
            let tiles = band.strengths(&fine.bands[index]);
            let detail = weighted_mean(&tiles, &band.weights);
            coarser.push(tiles);
            Some(BandStrength { detail: detail?, coarse: coarse? })
        })
    }
}

fn sum(plane: &Plane) -> f32 {
    plane.values.iter().sum()
}

/// Returns the weighted mean of the tiles' `values`, or `None` if too few tiles have a weight.
fn weighted_mean(values: &Plane, weights: &Plane) -> Option<Estimate> {
    let total = sum(weights);
    let squares: f32 = weights.values.iter().map(|weight| weight * weight).sum();
    if total * total <= TILES_MIN * squares {
        return None;
    }
    let tiles = || izip!(&values.values, &weights.values);
    let mean = tiles().map(|(value, weight)| value * weight).sum::<f32>() / total;
    let scatter: f32 = tiles().map(|(value, weight)| ((value - mean) * weight).powi(2)).sum();
    Some(Estimate { value: mean, error: scatter.sqrt() / total })
}
