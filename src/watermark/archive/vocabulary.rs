//! Quantises a descriptor to a *word* and a binary *signature* (Hamming embedding: Jégou, Douze and
//! Schmid, 2008).
//!
//! Each half of the descriptor is first projected to [`DIMENSIONS`] values. The word is the
//! centroid that is nearest to the first half, which mirroring does not change. The signature has a
//! bit for each value: whether it lies above the centroid, or in the second half above 0. Mirroring
//! inverts the bits of the second half.
//!
//! `benches/system/watermark/vocabulary.py` trains `vocabulary.bin`. That file has signed bytes:
//! the two projections, and then the centroids. Each is a matrix with a row for each input value.

use std::sync::LazyLock;

use itertools::{Itertools as _, izip};
use stegcluster_imaging::simd::vectorised;

use crate::vision::sift::{DESCRIPTOR_LEN, Descriptor};

pub const WORDS: usize = 1024;
const HALF_LEN: usize = DESCRIPTOR_LEN / 2;
const DIMENSIONS: usize = 32;
/// The byte that stands for the value 1.
const UNIT: f32 = 127.0;

static VOCABULARY: LazyLock<Vocabulary> = LazyLock::new(|| {
    const TABLE: &[u8; (DESCRIPTOR_LEN + WORDS) * DIMENSIONS] = include_bytes!("vocabulary.bin");
    let values = TABLE.iter().map(|byte| f32::from(byte.cast_signed()) / UNIT).collect_vec();
    let (projections, centroids) = values.split_at(DESCRIPTOR_LEN * DIMENSIONS);
    let centroids: Vec<[f32; WORDS]> = centroids.as_chunks().0.to_vec();
    let offset = |word: usize| -centroids.iter().map(|row| row[word].powi(2)).sum::<f32>() / 2.0;
    Vocabulary {
        projections: projections.as_chunks().0.to_vec(),
        offsets: std::array::from_fn(offset),
        centroids,
    }
});

struct Vocabulary {
    projections: Vec<[f32; DIMENSIONS]>,
    centroids: Vec<[f32; WORDS]>,
    /// Minus half the squared length of each centroid. With these, the largest dot product belongs
    /// to the nearest centroid.
    offsets: [f32; WORDS],
}

/// A quantised descriptor.
#[derive(Debug, Clone, Copy)]
pub struct Code {
    /// Less than [`WORDS`].
    pub word: usize,
    pub signature: Signature,
}

/// One bit for each projected value of the descriptor's two halves.
#[derive(Debug, Clone, Copy)]
pub struct Signature(pub [u32; 2]);

impl Signature {
    /// Returns the number of bits in which `other` differs, and that number for its mirror image.
    #[inline(always)]
    pub fn distances(self, other: Self) -> [u32; 2] {
        let shared = (self.0[0] ^ other.0[0]).count_ones();
        let plain = (self.0[1] ^ other.0[1]).count_ones();
        [shared + plain, shared + u32::BITS - plain]
    }
}

/// Returns the codes of `descriptor` for its `count` nearest words.
pub fn codes(descriptor: &Descriptor, count: usize) -> impl Iterator<Item = Code> {
    let Vocabulary { projections, centroids, offsets } = &*VOCABULARY;
    let project = |first: usize| {
        multiply(&descriptor[first..][..HALF_LEN], &projections[first..], [0.0; DIMENSIONS])
    };
    let sums = project(0);
    let differences = bits(project(HALF_LEN).into_iter());
    let nearness = multiply(&sums, centroids, *offsets);
    let nearest = (0..WORDS).k_largest_by(count, |&a, &b| nearness[a].total_cmp(&nearness[b]));
    nearest.map(move |word| {
        let residuals = izip!(sums, centroids).map(|(value, row)| value - row[word]);
        Code { word, signature: Signature([bits(residuals), differences]) }
    })
}

/// Adds the product of `vector` and the matrix with these `rows` to `sums`.
fn multiply<const N: usize>(vector: &[f32], rows: &[[f32; N]], mut sums: [f32; N]) -> [f32; N] {
    vectorised(
        #[inline(always)]
        || {
            for (value, row) in izip!(vector, rows) {
                izip!(&mut sums, row).for_each(|(sum, weight)| *sum += value * weight);
            }
        },
    );
    sums
}

fn bits(values: impl Iterator<Item = f32>) -> u32 {
    values.fold(0, |bits, value| bits << 1 | u32::from(value > 0.0))
}
