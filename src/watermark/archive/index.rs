//! Compares a suspect with a short entry of each reference, in microseconds. Begin with
//! [`InvertedFile::locate`].
//!
//! An entry lists the *postings* of one reference: the word, the signature and the place of each
//! keypoint. It is the suspect whose keypoints are sorted by word. So the entries need no order and
//! no memory, and can be read from a disk as they are compared. Keypoints match if they have the
//! same word and similar signatures. Only matches that agree on one transform count.
//!
//! The tolerances were tuned on 280 hard leaks of ten photos and ten graphics, among 2,000 photos.

use std::f32::consts::TAU;

use itertools::{Itertools as _, izip};
use nalgebra::Complex;
use stegcluster_imaging::parallel;
use stegcluster_imaging::simd::vectorised;

use crate::archive::vocabulary::{Code, Signature, WORDS, codes};
use crate::vision::homography::{Homography, Point, Quad, distance, rectangle};
use crate::vision::sift::packed::PackedFeatures;
use crate::vision::sift::{Features, Keypoint};

/// The most keypoints of all layers of a reference. The time of a scan grows with it.
pub(crate) const POSTINGS_MAX: usize = 800;
const POSTING_BYTES: usize = 14;
/// A dark and a bright keypoint never match, so each word has two lists.
const LISTS: usize = 2 * WORDS;
/// A position is stored in this many steps of the image's long side.
const POSITION_STEPS: f64 = 255.0;
/// A scale is stored as a logarithm, in these steps.
const STEPS_PER_OCTAVE: f32 = 16.0;
/// An angle is stored in this many steps of a full turn.
const ANGLE_STEPS: f32 = 256.0;

/// A keypoint of the suspect is listed under this many words, because a leak changes it.
const WORDS_PER_KEYPOINT: usize = 3;
/// The most bits in which the signatures of a match differ.
const DISTANCE_MAX: u32 = 19;
/// A match counts less with its distance, by a Gaussian of this width.
const DISTANCE_WIDTH: f32 = 16.0;
/// This many of the best matches each propose a transform.
const SEEDS: usize = 16;
/// This many of the best matches choose among those seeds.
const VOTERS: usize = 128;
/// How far the change of scale and the rotation of a match may be from a seed's, in their steps.
const SCALE_ERROR_MAX: u8 = 9;
const ANGLE_ERROR_MAX: u8 = 20;
/// How far a match may be from a seed's prediction, as a share of its distance from the seed.
const DISTORTION_MAX: f32 = 0.3;
/// The fewest matches to which an outline is fitted.
const FIT_INLIERS_MIN: usize = 8;
/// That fit keeps the matches whose error is at most this many times the median.
const FIT_ERROR_MEDIANS_MAX: f64 = 3.0;

/// The entry of one reference in the index: the image's width and height in the steps of a position,
/// and then the postings. An unused posting has all bits set.
pub type IndexEntry = [u8; 2 + POSTINGS_MAX * POSTING_BYTES];

/// Changes whenever older entries would be misread, as after a change of the vocabulary.
pub const INDEX_VERSION: u32 = 1;

/// Returns the pixels of one step of a position, in an image of this `size`.
fn position_step(size: [f64; 2]) -> f64 {
    size[0].max(size[1]) / POSITION_STEPS
}

/// Where a keypoint lies, in the steps above.
#[derive(Debug, Clone, Copy)]
struct Place {
    position: [f32; 2],
    /// Its logarithm wraps around, which does not affect the differences that matter.
    scale: u8,
    angle: u8,
}

impl Place {
    /// `size` is that of the keypoint's image.
    fn new(keypoint: &Keypoint, size: [f64; 2]) -> Self {
        let in_steps = |pair: [f64; 2]| pair.map(|value| (value / position_step(size)) as f32);
        let [x, y] = in_steps(keypoint.axis);
        Self {
            position: in_steps(keypoint.position),
            scale: (x.hypot(y).log2() * STEPS_PER_OCTAVE).round() as i32 as u8,
            angle: (y.atan2(x) / TAU * ANGLE_STEPS).round() as i32 as u8,
        }
    }

    fn mirrored(self) -> Self {
        let [x, y] = self.position;
        Self { position: [x, -y], angle: self.angle.wrapping_neg(), ..self }
    }

    fn offset_to(self, other: Self) -> Complex<f32> {
        Complex::new(other.position[0] - self.position[0], other.position[1] - self.position[1])
    }
}

/// One keypoint of a reference.
struct Posting {
    list: usize,
    signature: Signature,
    place: Place,
}

impl Posting {
    fn to_bytes(&self) -> Vec<u8> {
        let Place { position, scale, angle } = self.place;
        let [x, y] = position.map(|value| value.round() as u8);
        let signature = self.signature.0.map(u32::to_le_bytes);
        [&(self.list as u16).to_le_bytes(), signature.as_flattened(), &[x, y, scale, angle]]
            .concat()
    }

    #[inline(always)]
    fn from_bytes(bytes: &[u8; POSTING_BYTES]) -> Self {
        let &[low, high, ref signature @ .., x, y, scale, angle] = bytes;
        let (halves, _) = signature.as_chunks();
        Self {
            list: u16::from_le_bytes([low, high]).into(),
            signature: Signature([u32::from_le_bytes(halves[0]), u32::from_le_bytes(halves[1])]),
            place: Place { position: [x.into(), y.into()], scale, angle },
        }
    }
}

fn list_of(keypoint: &Keypoint, code: Code) -> usize {
    if keypoint.is_dark { WORDS + code.word } else { code.word }
}

/// Returns the entry of a reference whose layers have these keypoints. It has at least one layer.
pub(crate) fn entry(layers: &[&PackedFeatures]) -> IndexEntry {
    let layers = layers.iter().map(|it| it.coarsest(POSTINGS_MAX / layers.len())).collect_vec();
    let size = layers[0].size;
    let mut bytes = size.map(|side| (side / position_step(size)).round() as u8).to_vec();
    for (keypoint, descriptor) in layers.iter().flat_map(|it| izip!(&it.keypoints, &it.descriptors))
    {
        let place = Place::new(keypoint, size);
        for code in codes(descriptor, 1) {
            let list = list_of(keypoint, code);
            bytes.extend(Posting { list, signature: code.signature, place }.to_bytes());
        }
    }
    std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(u8::MAX))
}

/// A keypoint of a reference, and the one of the suspect that looks most like it.
struct Match {
    /// It is mirrored already, if the match is.
    from: Place,
    to: Place,
    is_mirrored: bool,
    /// The distance between the signatures.
    distance: u32,
}

impl Match {
    /// Returns the evidence that this match gives if others agree with it, 0 to 1.
    fn weight(&self) -> f32 {
        (-(self.distance as f32 / DISTANCE_WIDTH).powi(2)).exp()
    }

    /// Returns the change of scale, and the rotation, in the steps of a [`Place`].
    fn change(&self) -> [u8; 2] {
        [self.to.scale.wrapping_sub(self.from.scale), self.to.angle.wrapping_sub(self.from.angle)]
    }

    /// Returns those of `matches` that agree with the transform that this one implies.
    fn supporters<'a>(&'a self, matches: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        let [scale, angle] = self.change();
        let (sine, cosine) = (f32::from(angle) / ANGLE_STEPS * TAU).sin_cos();
        let factor = (f32::from(scale.cast_signed()) / STEPS_PER_OCTAVE).exp2();
        let linear = Complex::new(cosine, sine) * factor;
        let error = |a: u8, b: u8| a.wrapping_sub(b).cast_signed().unsigned_abs();
        let is_alike = move |other: &&Self| {
            let [other_scale, other_angle] = other.change();
            (other.is_mirrored == self.is_mirrored)
                & (error(other_scale, scale) <= SCALE_ERROR_MAX)
                & (error(other_angle, angle) <= ANGLE_ERROR_MAX)
        };
        matches.iter().filter(is_alike).filter(move |other| {
            let predicted = linear * self.from.offset_to(other.from);
            let error = self.to.offset_to(other.to) - predicted;
            error.norm_sqr() <= DISTORTION_MAX.powi(2) * predicted.norm_sqr()
        })
    }

    /// Returns the position in the reference, without any mirroring, and that in the suspect.
    fn positions(&self) -> (Point, Point) {
        let from = if self.is_mirrored { self.from.mirrored() } else { self.from };
        (from.position.map(f64::from), self.to.position.map(f64::from))
    }
}

/// Where a suspect may show a reference.
#[derive(Debug, Clone, Default)]
pub(crate) struct Location {
    /// The evidence. Each match adds up to 1.
    pub score: f32,
    /// The pixels of the suspect at which the reference's keypoints were found.
    pub points: Vec<Point>,
    /// The reference's corners in the suspect, roughly. `None` if the points are too few.
    pub outline: Option<Quad>,
}

/// The keypoints of a suspect that have one word.
#[derive(Clone, Default)]
struct List {
    signatures: Vec<Signature>,
    places: Vec<Place>,
}

/// The keypoints of a suspect, by word.
pub(crate) struct InvertedFile {
    lists: Vec<List>,
    /// See [`position_step`].
    step: f64,
}

impl InvertedFile {
    pub fn new(suspect: &Features) -> Self {
        let mut lists = vec![List::default(); LISTS];
        let quantised =
            parallel::map(&suspect.descriptors, |it| codes(it, WORDS_PER_KEYPOINT).collect_vec());
        for (keypoint, codes) in izip!(&suspect.keypoints, quantised) {
            let place = Place::new(keypoint, suspect.size);
            for code in codes {
                let list = &mut lists[list_of(keypoint, code)];
                list.signatures.push(code.signature);
                list.places.push(place);
            }
        }
        Self { lists, step: position_step(suspect.size) }
    }

    /// Returns the best location of the reference with this `entry`.
    pub fn locate(&self, entry: &IndexEntry) -> Location {
        let [width, height, postings @ ..] = entry;
        let mut matches = vectorised(
            #[inline(always)]
            || self.matches(postings.as_chunks().0),
        );
        matches.sort_unstable_by_key(|it| it.distance);
        let voters = &matches[..matches.len().min(VOTERS)];
        let seeds = matches.iter().take(SEEDS);
        let Some(seed) = seeds.max_by_key(|seed| seed.supporters(voters).count()) else {
            return Location::default();
        };
        // One blob gives several keypoints, which are no further evidence.
        let cell = |it: &&Match| it.to.position.map(|value| value as u8);
        let mut inliers = seed.supporters(&matches).unique_by(cell).collect_vec();
        let score = inliers.iter().map(|inlier| inlier.weight()).sum();
        let to_pixels = Homography::scaling([self.step; 2]);
        let corners = rectangle([*width, *height].map(f64::from));
        let outline = fit(&mut inliers).and_then(|it| it.then(&to_pixels).apply_to_quad(&corners));
        let points = inliers.iter().map(|it| to_pixels.apply(it.positions().1));
        Location { score, points: points.collect(), outline }
    }

    #[inline(always)]
    fn matches(&self, postings: &[[u8; POSTING_BYTES]]) -> Vec<Match> {
        let mut matches = Vec::with_capacity(postings.len());
        for Posting { list, signature, place } in postings.iter().map(Posting::from_bytes) {
            let Some(list) = self.lists.get(list) else { break };
            // With the index in its low bits, the minimum needs no branch.
            let mut nearest = u32::MAX;
            for (index, other) in list.signatures.iter().enumerate() {
                let [plain, mirrored] = signature.distances(*other);
                nearest = nearest.min(plain.min(mirrored) << u16::BITS | index as u32);
            }
            let distance = nearest >> u16::BITS;
            if distance <= DISTANCE_MAX {
                let index = usize::from(nearest as u16);
                let is_mirrored = signature.distances(list.signatures[index])[0] != distance;
                let from = if is_mirrored { place.mirrored() } else { place };
                matches.push(Match { from, to: list.places[index], is_mirrored, distance });
            }
        }
        matches
    }
}

/// Returns the transform from the reference to the suspect that fits `inliers` by least squares.
/// Removes those that it does not explain.
fn fit(inliers: &mut Vec<&Match>) -> Option<Homography> {
    if inliers.len() < FIT_INLIERS_MIN {
        return None;
    }
    let first = Homography::fit(inliers.iter().map(|inlier| inlier.positions()))?;
    let error = |inlier: &&Match| {
        let (from, to) = inlier.positions();
        distance(first.apply(from), to)
    };
    let median = inliers.iter().map(error).sorted_by(f64::total_cmp).nth(inliers.len() / 2)?;
    inliers.retain(|inlier| error(inlier) <= FIT_ERROR_MEDIANS_MAX * median);
    Homography::fit(inliers.iter().map(|inlier| inlier.positions()))
}
