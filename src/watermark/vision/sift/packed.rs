//! Stores [`Features`] in a seventh of their memory, as plain bytes.
//!
//! Each value of a descriptor gets four bits. That changes the similarity of two descriptors by
//! less than 0.02, which is little beside the changes of a leak.

use std::array::from_fn;

use super::{DESCRIPTOR_LEN, Descriptor, Features, Keypoint};

/// The halves of a descriptor have different ranges, so each has a scale of its own.
const HALF_LEN: usize = DESCRIPTOR_LEN / 2;
/// The first half is never negative.
const SUMS: Quantiser = Quantiser { zero: 0.0, steps: 15.0 };
const DIFFERENCES: Quantiser = Quantiser { zero: 7.0, steps: 7.0 };
/// The scale byte of a half whose largest value is 1.
const SCALE_UNIT: f32 = u8::MAX as f32;
/// Two numbers as little-endian `f32`.
const PAIR_BYTES: usize = 8;
/// Position, axis, `is_dark`, the scales of both halves, and one byte for each pair of values.
const KEYPOINT_BYTES: usize = 2 * PAIR_BYTES + 3 + HALF_LEN;

/// Maps the values of half a descriptor to four bits.
struct Quantiser {
    /// The code of the value 0.
    zero: f32,
    /// The distance from `zero` to the code of the largest value.
    steps: f32,
}

impl Quantiser {
    /// Returns the scale byte and the codes of `values`.
    fn encode(&self, values: &[f32]) -> (u8, [u8; HALF_LEN]) {
        let largest = values.iter().fold(0.0, |largest: f32, value| largest.max(value.abs()));
        let scale = (largest * SCALE_UNIT).ceil().max(1.0) as u8;
        let step = self.step(scale);
        (scale, from_fn(|i| (values[i] / step + self.zero).round() as u8))
    }

    fn step(&self, scale: u8) -> f32 {
        f32::from(scale) / SCALE_UNIT / self.steps
    }
}

/// The size of an image, and then its keypoints with their descriptors, the coarsest last. No
/// keypoint is stretched.
#[derive(Debug, Clone)]
pub(crate) struct PackedFeatures {
    bytes: Vec<u8>,
}

impl PackedFeatures {
    /// Packs up to `count` of `features`, the coarsest ones.
    pub fn new(features: &Features, count: usize) -> Self {
        let first = features.keypoints.len().saturating_sub(count);
        let mut bytes = encode_pair(features.size);
        for (keypoint, descriptor) in
            features.keypoints.iter().zip(&features.descriptors).skip(first)
        {
            let (sum_scale, sums) = SUMS.encode(&descriptor[..HALF_LEN]);
            let (difference_scale, differences) = DIFFERENCES.encode(&descriptor[HALF_LEN..]);
            bytes.extend(encode_pair(keypoint.position));
            bytes.extend(encode_pair(keypoint.axis));
            bytes.extend([u8::from(keypoint.is_dark), sum_scale, difference_scale]);
            bytes.extend(
                sums.iter().zip(differences).map(|(sum, difference)| sum << 4 | difference),
            );
        }
        Self { bytes }
    }

    /// Returns `None` if no result of [`Self::bytes`] has this length.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let is_whole = bytes.len() % KEYPOINT_BYTES == PAIR_BYTES;
        is_whole.then(|| Self { bytes: bytes.to_vec() })
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns up to `count` of the features, the coarsest ones.
    pub fn coarsest(&self, count: usize) -> Features {
        let (all, _) = self.bytes[PAIR_BYTES..].as_chunks();
        let first = all.len().saturating_sub(count);
        let (keypoints, descriptors) = all[first..].iter().map(unpack).unzip();
        Features { size: decode_pair(&self.bytes), keypoints, descriptors }
    }
}

fn unpack(bytes: &[u8; KEYPOINT_BYTES]) -> (Keypoint, Descriptor) {
    let (pairs, rest) = bytes.split_at(2 * PAIR_BYTES);
    let (&[is_dark, sum_scale, difference_scale], codes) =
        rest.split_first_chunk().expect("the size is constant");
    let keypoint = Keypoint {
        position: decode_pair(pairs),
        axis: decode_pair(&pairs[PAIR_BYTES..]),
        is_dark: is_dark != 0,
        stretch: 1.0,
    };
    let sum_step = SUMS.step(sum_scale);
    let difference_step = DIFFERENCES.step(difference_scale);
    let mut descriptor = [0.0; DESCRIPTOR_LEN];
    let (sums, differences) = descriptor.split_at_mut(HALF_LEN);
    for (code, sum, difference) in itertools::izip!(codes, sums, differences) {
        *sum = (f32::from(code >> 4) - SUMS.zero) * sum_step;
        *difference = (f32::from(code & 0x0f) - DIFFERENCES.zero) * difference_step;
    }
    // Rounding has changed the length, and matching needs exactly 1.
    let length = descriptor.iter().map(|value| value * value).sum::<f32>().sqrt();
    let factor = length.max(f32::EPSILON).recip();
    (keypoint, descriptor.map(|value| value * factor))
}

fn encode_pair(pair: [f64; 2]) -> Vec<u8> {
    pair.map(|value| (value as f32).to_le_bytes()).concat()
}

/// Reads the pair at the start of `bytes`.
fn decode_pair(bytes: &[u8]) -> [f64; 2] {
    let (numbers, _) = bytes.as_chunks();
    from_fn(|i| f32::from_le_bytes(numbers[i]).into())
}
