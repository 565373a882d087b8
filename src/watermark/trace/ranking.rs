//! Chooses, among many originals, those that a suspect may show. Begin with [`rank`].
//!
//! A trace aligns each of its originals with thousands of keypoints. The ranking does the same with the
//! few hundred coarsest, and keeps only how well they fit. It reads no watermark.

use itertools::Itertools as _;

use crate::suspect::SuspectImage;
use crate::verify::original::Original;
use crate::vision::matching::best_score;
use crate::vision::sift::{Features, PackedFeatures};

/// The lowest score of an original that is worth a trace. In 173 hard leaks of six photos and six graphics,
/// the right original had at least 8, and 2 % of the others had this much.
const SCORE_MIN: f64 = 5.0;
/// A suspect with at most this many pixels may be a crop with too few keypoints to reach that score. So its
/// best few originals count whatever their scores are.
const SMALL_PIXELS_MAX: u64 = 400 * 400;
const SMALL_GUESSES: usize = 3;
/// About this many pairs of keypoints are compared. So a small crop, which has few, also meets the finer
/// keypoints of the original.
const COMPARISONS: usize = 2_000_000;
/// The fewest keypoints of an original that are compared.
const COMPARED_KEYPOINTS_MIN: usize = 480;
/// An original with fewer keypoints cannot be ruled out.
const KEYPOINTS_MIN: usize = 30;

/// What [`rank`] needs of an original. It takes about 180 kB, or twice that for a transparent image.
pub struct CoarseFeatures {
    layers: Vec<PackedFeatures>,
}

impl CoarseFeatures {
    /// Analyses `original`. Keep the result for all suspects.
    pub fn new(original: &Original) -> Self {
        let layers = original.layers.iter().map(|layer| Features::coarse(&layer.image()).packed());
        Self { layers: layers.collect() }
    }

    fn score(&self, suspect: &Features) -> f64 {
        let count = (COMPARISONS / suspect.keypoints.len().max(1)).max(COMPARED_KEYPOINTS_MIN);
        let layers = self.layers.iter().map(|layer| layer.coarsest(count)).collect_vec();
        let is_featureless = layers.iter().all(|layer| layer.keypoints.len() < KEYPOINTS_MIN);
        let lowest = if is_featureless { SCORE_MIN } else { 0.0 };
        layers.iter().map(|layer| best_score(layer, suspect)).fold(lowest, f64::max)
    }
}

/// Returns the keys of the `originals` that `suspect` may show, the likeliest first.
///
/// It can miss an original of which the suspect shows only a small or blurred part.
pub fn rank<'a, Key>(
    suspect: &SuspectImage,
    originals: impl IntoIterator<Item = (Key, &'a CoarseFeatures)>,
) -> Vec<Key> {
    let features = Features::of_suspect(&suspect.image());
    let scored = originals.into_iter().map(|(key, original)| (key, original.score(&features)));
    let [width, height] = suspect.size().map(u64::from);
    let guess_count = if width * height <= SMALL_PIXELS_MAX { SMALL_GUESSES } else { 0 };
    let best_first = scored.sorted_by(|(_, a), (_, b)| b.total_cmp(a)).enumerate();
    let likely =
        best_first.take_while(|(place, (_, score))| *score >= SCORE_MIN || *place < guess_count);
    likely.map(|(_, (key, _))| key).collect()
}
