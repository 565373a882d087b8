//! Chooses, among many originals, those that a suspect may show. Begin with [`Ranking`].
//!
//! A trace aligns each of its originals with thousands of keypoints. The ranking does the same with
//! the few hundred coarsest, and keeps only how well they fit. It reads no watermark.

use itertools::Itertools as _;

use crate::suspect::SuspectImage;
use crate::verify::original::Original;
use crate::vision::matching::best_score;
use crate::vision::sift::{Features, PackedFeatures};

/// The lowest score of an original that is worth a trace. In 173 hard leaks of six photos and six
/// graphics, the right original had at least 8, and 2 % of the others had this much.
const SCORE_MIN: f64 = 5.0;
/// About this many pairs of keypoints are compared. So a small crop, which has few, also meets the
/// finer keypoints of the original.
const COMPARISONS: usize = 2_000_000;
/// The fewest keypoints of an original that are compared.
const COMPARED_KEYPOINTS_MIN: usize = 480;
/// An original with fewer keypoints cannot be ruled out.
const KEYPOINTS_MIN: usize = 30;

/// What a [`Ranking`] needs of an original. It takes about 180 kB, or twice that for a transparent
/// image.
pub struct CoarseFeatures {
    layers: Vec<PackedFeatures>,
}

impl CoarseFeatures {
    /// Analyses `original`. Keep the result for all suspects.
    pub fn new(original: &Original) -> Self {
        let layers = original.layers.iter().map(|layer| Features::coarse(&layer.image()).packed());
        Self { layers: layers.collect() }
    }
}

/// Compares one suspect with many originals.
pub struct Ranking {
    suspect: Features,
}

impl Ranking {
    /// Analyses `suspect`.
    pub fn new(suspect: &SuspectImage) -> Self {
        Self { suspect: Features::of_suspect(&suspect.image()) }
    }

    /// Returns the evidence that the suspect shows `original`, for [`Self::likeliest`].
    pub fn score(&self, original: &CoarseFeatures) -> f64 {
        let count = (COMPARISONS / self.suspect.keypoints.len().max(1)).max(COMPARED_KEYPOINTS_MIN);
        let layers = original.layers.iter().map(|layer| layer.coarsest(count)).collect_vec();
        let is_featureless = layers.iter().all(|layer| layer.keypoints.len() < KEYPOINTS_MIN);
        let lowest = if is_featureless { SCORE_MIN } else { 0.0 };
        layers.iter().map(|layer| best_score(layer, &self.suspect)).fold(lowest, f64::max)
    }

    /// Returns the keys whose scores are worth a trace, the likeliest first.
    ///
    /// A small or blurred part of an original has a low score. So the first `guesses` keys count,
    /// whatever their scores are.
    pub fn likeliest<Key>(
        scores: impl IntoIterator<Item = (Key, f64)>,
        guesses: usize,
    ) -> Vec<Key> {
        let best_first = scores.into_iter().sorted_by(|(_, a), (_, b)| b.total_cmp(a)).enumerate();
        let likely =
            best_first.take_while(|(place, (_, score))| *score >= SCORE_MIN || *place < guesses);
        likely.map(|(_, (key, _))| key).collect()
    }
}
