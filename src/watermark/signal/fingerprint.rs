//! The fingerprint: keyed Gaussian noise that is different for each copy and never repeats (Cox,
//! Kilian, Leighton and Shamoon, 1997).
//!
//! The periodic pattern can be estimated from one copy, and then removed or forged. The fingerprint
//! cannot, so it decides who is named. Its samples are called *chips*.
//!
//! It has two independent [`Band`]s. They have the same filters, but the low band's chips are
//! larger.
//!
//! A copy's score is the dot product of its chips with a vector of length 1 that comes from the
//! suspect image. If the copy had no part in that image, the score is standard normal, whatever was
//! done to the image. This holds only if **the fingerprint never influences the alignment or the
//! filters**.

use std::sync::LazyLock;

use chacha20::ChaCha20;
use chacha20::cipher::{KeyIvInit, StreamCipher};
use hmac::{Hmac, KeyInit as _, Mac};
use sha2::Sha256;
use wide::f32x8;

use crate::signal::frame::Frame;
use crate::signal::key::Key;
use crate::vision::plane::Plane;

/// The fine band's share of the power that it has together with the periodic pattern.
pub(crate) const POWER_SHARE: f32 = 0.25;
/// The low band adds this share to that power, which costs up to 1 dB.
pub(crate) const LOW_POWER_SHARE: f32 = 0.25;
/// The side of a chip of the low band, in chips of the fine one.
pub(crate) const LOW_CHIP_FACTOR: f64 = 3.0;
/// Subtracting a blur of this many chips removes the frequencies that the image would drown.
const HIGH_PASS_SIGMA: f64 = 1.5;
/// The standard deviation of the chips after the high-pass filter and bilinear interpolation.
const FILTERED_DEVIATION: f32 = 0.597;
/// Scores are also summed for each of this many by this many tiles, to find the parts of a collage.
pub(crate) const TILES: usize = 6;

/// A range of frequencies with its own chips.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Band {
    /// About 0.05 to 0.2 cycles per unit. It can be read without the original.
    Fine,
    /// A third of these frequencies. It survives in a thumbnail, and in most neural networks.
    Low,
}

impl Band {
    /// Returns the side of a chip, in chips of the fine band.
    pub fn chip_factor(self) -> f64 {
        match self {
            Self::Fine => 1.0,
            Self::Low => LOW_CHIP_FACTOR,
        }
    }

    /// Returns the columns and rows of this band's chips in `frame`.
    pub fn chips(self, frame: Frame) -> [usize; 2] {
        frame.chips().map(|length| Plane::scaled_len(length, self.chip_factor()))
    }
}

/// One value for each tile, in row-major order.
pub(crate) type Tiles = [f32; TILES * TILES];

/// 256 equally likely values whose distribution is close to the standard normal one: the quantiles
/// of Tukey's lambda distribution for λ = 1/8. Square roots make them identical on all CPUs.
static LEVELS: LazyLock<[f32; 256]> = LazyLock::new(|| {
    let root = |p: f64| p.sqrt().sqrt().sqrt();
    let quantile = |i: usize| root((i as f64 + 0.5) / 256.0) - root((255.5 - i as f64) / 256.0);
    let deviation = ((0..256).map(|i| quantile(i) * quantile(i)).sum::<f64>() / 256.0).sqrt();
    std::array::from_fn(|i| (quantile(i) / deviation) as f32)
});

/// Generates the fingerprints of one key.
pub(crate) struct Fingerprints(Hmac<Sha256>);

impl Fingerprints {
    pub fn new(key: &Key) -> Self {
        let mac = Hmac::new_from_slice(&key.0).expect("HMAC takes keys of any length");
        Self(Hmac::chain_update(mac, b"fingerprint-1"))
    }

    /// Returns an index into [`LEVELS`] for each of `count` chips.
    fn chips(&self, id: u64, band: Band, count: usize) -> Vec<u8> {
        let nonce = match band {
            Band::Fine => [0; 12],
            Band::Low => [1; 12],
        };
        let key = self.0.clone().chain_update(id.to_le_bytes()).finalize().into_bytes();
        let mut chips = vec![0; count];
        ChaCha20::new(&key, &nonce.into()).apply_keystream(&mut chips);
        chips
    }

    /// Returns the filtered chips of `id`. They have unit variance after bilinear interpolation.
    pub fn signal(&self, id: u64, band: Band, [width, height]: [usize; 2]) -> Plane {
        let levels = LEVELS.map(|level| level / FILTERED_DEVIATION);
        let chips = self.chips(id, band, width * height);
        let values = chips.into_iter().map(|chip| levels[usize::from(chip)]).collect();
        Plane { width, height, values }.high_passed(HIGH_PASS_SIGMA)
    }

    /// Returns the chips of `id` that [`Self::correlate`] multiplies with the weights of
    /// `evidence`.
    pub fn unfiltered(&self, id: u64, evidence: &Evidence) -> Plane {
        let [width, height] = evidence.weights.size();
        let levels = &*LEVELS;
        let chips = self.chips(id, evidence.band, width * height);
        Plane {
            width,
            height,
            values: chips.into_iter().map(|chip| levels[usize::from(chip)]).collect(),
        }
    }

    /// Returns each tile's part of the score of `id`. Their sum is the score of the whole image.
    pub fn correlate(&self, id: u64, evidence: &Evidence) -> Tiles {
        let chips = self.chips(id, evidence.band, evidence.weights.values.len());
        let levels = &*LEVELS;
        sum_by_tile(&evidence.weights, |start, weights| {
            let (weights, last_weights) = weights.as_chunks::<8>();
            let (chips, last_chips) = chips[start..].split_at(8 * weights.len());
            let mut sum = f32x8::ZERO;
            for (weights, chips) in weights.iter().zip(chips.as_chunks::<8>().0) {
                let chips = std::array::from_fn(|i| levels[usize::from(chips[i])]);
                sum += f32x8::from(*weights) * f32x8::from(chips);
            }
            let last = last_weights.iter().zip(last_chips);
            sum.reduce_add() + last.map(|(w, &chip)| w * levels[usize::from(chip)]).sum::<f32>()
        })
    }
}

/// What a suspect image says about the chips: a vector of length 1, or of zeros.
pub(crate) struct Evidence {
    band: Band,
    /// One weight for each chip.
    pub weights: Plane,
    /// Each tile's part of the squared length. It is the variance of that tile's part of a score.
    pub variances: Tiles,
}

impl Evidence {
    /// Applies the matched filter to a weighted `residual` that has two samples per chip of `band`.
    pub fn new(residual: &Plane, band: Band) -> Self {
        // The blur and the box filter together approximate the chips' bilinear interpolation.
        let mut weights = residual.blurred(0.7).downscale(2.0).high_passed(HIGH_PASS_SIGMA);
        let squares = sum_by_tile(&weights, |_, row| row.iter().map(|v| v * v).sum());
        let total = squares.iter().sum::<f32>() + 1e-6;
        weights.values.iter_mut().for_each(|weight| *weight *= total.sqrt().recip());
        Self { band, weights, variances: squares.map(|sum| sum / total) }
    }
}

/// Sums `part` over the rows of each tile. It gets the index of a row's first value, and the row.
fn sum_by_tile(plane: &Plane, part: impl Fn(usize, &[f32]) -> f32) -> Tiles {
    let mut sums = [0.0; TILES * TILES];
    for (y, row) in plane.rows().enumerate() {
        for column in 0..TILES {
            let [start, end] = [column, column + 1].map(|i| i * plane.width / TILES);
            sums[y * TILES / plane.height * TILES + column] +=
                part(y * plane.width + start, &row[start..end]);
        }
    }
    sums
}
