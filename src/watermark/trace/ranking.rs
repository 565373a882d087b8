//! Chooses, among many originals, those that a suspect may show.
//!
//! A trace aligns each of its originals with thousands of keypoints. The ranking does the same with
//! the few hundred coarsest, and keeps only how well they fit. It reads no watermark.

use std::collections::HashSet;

use itertools::Itertools as _;

use crate::suspect::SuspectImage;
use crate::verify::original::{Layer, Original};
use crate::vision::matching::best_fit;
use crate::vision::sift::Features;
use crate::vision::sift::packed::{KEYPOINT_BYTES, PackedFeatures};

/// The lowest score of an original that is worth a trace. In 173 hard leaks of six photos and six
/// graphics, the right original had at least 8, and 2 % of the others had this much.
const SCORE_MIN: f64 = 5.0;
/// A score that chance hardly gives. It is not tuned, and only decides how early an original is
/// traced: the last round tries the likely ones too.
const CLEAR_SCORE_MIN: f64 = 12.0;
/// About this many pairs of keypoints are compared. So a small crop, which has few, also meets the
/// finer keypoints of the original.
const COMPARISONS: usize = 2_000_000;
/// The fewest keypoints of an original that are compared.
const COMPARED_KEYPOINTS_MIN: usize = 480;
/// An original with fewer keypoints cannot be ruled out.
const KEYPOINTS_MIN: usize = 30;
/// The most bytes for the keypoints of all layers of an original.
const KEYPOINTS_BYTES_MAX: usize = 98_000;

/// What a [`Ranking`] needs of an original. It takes less than 100 kB, and has no pixels.
pub struct CoarseFeatures {
    layers: Vec<PackedFeatures>,
}

impl CoarseFeatures {
    /// Changes whenever the bytes of older features would be misread.
    pub const VERSION: u32 = 1;

    /// Analyses `original`. Keep the result for all suspects.
    pub fn new(original: &Original) -> Self {
        let count = KEYPOINTS_BYTES_MAX / KEYPOINT_BYTES / original.layers.len();
        let pack = |layer: &Layer| PackedFeatures::new(&Features::coarse(&layer.image()), count);
        Self { layers: original.layers.iter().map(pack).collect() }
    }

    /// Returns the features as bytes. Each layer follows its length, a little-endian `u32`.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for layer in &self.layers {
            bytes.extend((layer.bytes().len() as u32).to_le_bytes());
            bytes.extend(layer.bytes());
        }
        bytes
    }

    /// Reads the result of [`Self::to_bytes`]. It checks only the lengths, so the caller must detect
    /// corruption.
    pub fn from_bytes(mut bytes: &[u8]) -> Option<Self> {
        let mut layers = Vec::new();
        while !bytes.is_empty() {
            let (length, rest) = bytes.split_first_chunk()?;
            let (layer, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            layers.push(PackedFeatures::from_bytes(layer)?);
            bytes = rest;
        }
        Some(Self { layers })
    }
}

/// The evidence that a suspect shows an original.
#[derive(Debug, Clone, Default)]
pub struct Resemblance {
    score: f64,
    /// The pixels of the suspect at which the original's keypoints were found.
    points: Vec<[u32; 2]>,
}

impl Resemblance {
    /// Returns true if the original is worth a trace.
    pub fn is_likely(&self) -> bool {
        self.score >= SCORE_MIN
    }

    /// Returns true if the suspect almost certainly shows the original, or a look-alike of it.
    pub fn is_clear(&self) -> bool {
        self.score >= CLEAR_SCORE_MIN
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

    /// Compares the suspect with `original`.
    pub fn compare(&self, original: &CoarseFeatures) -> Resemblance {
        let count = (COMPARISONS / self.suspect.keypoints.len().max(1)).max(COMPARED_KEYPOINTS_MIN);
        let layers = original.layers.iter().map(|layer| layer.coarsest(count)).collect_vec();
        let fits = layers.iter().filter_map(|layer| best_fit(layer, &self.suspect));
        let (mut score, points) = fits.max_by(|(a, _), (b, _)| a.total_cmp(b)).unwrap_or_default();
        if layers.iter().all(|layer| layer.keypoints.len() < KEYPOINTS_MIN) {
            score = score.max(SCORE_MIN);
        }
        let points = points.into_iter().map(|point| point.map(|value| value as u32)).collect();
        Resemblance { score, points }
    }

    /// Returns `originals` in the order in which to trace with them.
    ///
    /// The score alone would not do. If a small leak lies on another photo, a hundred look-alikes of
    /// that photo may come before the leak's original. So every second place goes to an original
    /// that fits a part of the suspect which no better one fits.
    pub fn order<Key>(mut originals: Vec<(Key, Resemblance)>) -> Vec<(Key, Resemblance)> {
        originals.sort_by(|(_, a), (_, b)| b.score.total_cmp(&a.score));
        let mut explained = HashSet::new();
        let mut distinct = Vec::new();
        let mut others = Vec::new();
        for (key, resemblance) in originals {
            let Resemblance { score, points } = &resemblance;
            let new_count = points.iter().filter(|point| !explained.contains(*point)).count();
            let is_distinct = *score >= SCORE_MIN && 2 * new_count > points.len();
            explained.extend(points.iter().copied());
            if is_distinct {
                distinct.push((key, resemblance));
            } else {
                others.push((key, resemblance));
            }
        }
        let unlikely = others.split_off(others.partition_point(|(_, it)| it.is_likely()));
        distinct.into_iter().interleave(others).chain(unlikely).collect()
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::images::PHOTO;
    use stegcluster_imaging::decode::ImageFile;
    use stegcluster_types::Digest;

    use super::*;

    #[test]
    fn stored_features_are_small_and_still_find_their_image() {
        let original = Original::open(PHOTO, Digest::default()).unwrap();
        let bytes = CoarseFeatures::new(&original).to_bytes();
        assert!(bytes.len() < 100_000, "{}", bytes.len());
        assert!(CoarseFeatures::from_bytes(&bytes[..bytes.len() - 1]).is_none());
        let stored = CoarseFeatures::from_bytes(&bytes).unwrap();

        let exact = Features::coarse(&original.layers[0].image());
        let unpacked = stored.layers[0].coarsest(usize::MAX);
        for (a, b) in exact.descriptors.iter().rev().zip(unpacked.descriptors.iter().rev()) {
            let similarity: f32 = a.iter().zip(b).map(|(a, b)| a * b).sum();
            assert!(similarity > 0.98, "{similarity}");
        }
        let suspect = SuspectImage::without_colours(ImageFile::open(PHOTO).unwrap()).unwrap();
        assert!(Ranking::new(&suspect).compare(&stored).is_clear());
    }

    #[test]
    fn look_alikes_of_one_part_do_not_displace_the_original_of_another() {
        let at = |x: u32, score| Resemblance { score, points: (0..9).map(|y| [x, y]).collect() };
        let mut originals = vec![("chance", at(2, 4.0)), ("leak", at(1, 9.0))];
        originals.extend((0..100).map(|_| ("poster", at(0, 300.0))));
        let order = Ranking::order(originals).into_iter().map(|(key, _)| key).collect_vec();
        assert_eq!(order[..4], ["poster", "poster", "leak", "poster"]);
        assert_eq!((order.len(), order.last()), (102, Some(&"chance")));
    }
}
