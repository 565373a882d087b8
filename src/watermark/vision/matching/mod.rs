//! Finds an original in a suspect image by their features. Begin reading at [`register`].
//!
//! Text and charts repeat themselves, so a ratio test would discard most correct matches. Each
//! keypoint of the original therefore keeps several matches. Matches whose neighbours agree with
//! them become seeds (Schmid and Mohr, 1997). As in locally optimised RANSAC (Chum et al., 2003),
//! each seed gives a transform, which is refitted to its inliers. The inliers spread as far as the
//! fit's covariance allows (Stewart et al., *The Dual-Bootstrap ICP Algorithm*, 2003).

#[cfg(test)]
mod tests;

use std::array::from_fn;

use itertools::{Itertools, izip};
use nalgebra::{Matrix2, Matrix3, SMatrix, SVector, Vector2};
use stegcluster_imaging::parallel;
use stegcluster_imaging::simd::vectorised;

use crate::vision::homography::{Homography, Point, rectangle};
use crate::vision::sift::{DESCRIPTOR_LEN, Descriptor, Features, Keypoint};

const RESULTS_MAX: usize = 4;
const MATCHES_PER_KEYPOINT: usize = 3;
/// The smallest dot product of two matching descriptors.
const SIMILARITY_MIN: f32 = 0.78;
/// The number of descriptors that are compared at once.
const LANES: usize = 32;
/// The number of nearby keypoints that may support a seed.
const NEIGHBOURS: usize = 16;
const SEEDS_MAX: usize = 60;
/// Bounds the time for repeated structure, where nearly every seed grows.
const TOTAL_INLIERS_MAX: usize = 6000;
const GROWTH_ROUNDS_MAX: usize = 12;
/// How far a keypoint's axis may be from its prediction, as a share of its length.
const AXIS_ERROR_MAX: f64 = 0.5;
/// How far a neighbour may be from a seed's prediction, as a share of its distance from the seed.
const DISTORTION_MAX: f64 = 0.4;
/// The standard deviation of a keypoint's position, as a share of its scale.
const NOISE_PER_SCALE: f64 = 0.25;
/// The standard deviation that a lens adds, as a share of the original's side.
const NOISE_PER_SIDE: f64 = 0.0007;
/// The largest error of an inlier, in standard deviations.
const ERROR_MAX_SIGMAS: f64 = 3.0;
/// A match is not judged while its prediction is this many times less certain than its position.
const UNCERTAINTY_MAX: f64 = 8.0;
const INLIERS_MIN: usize = 5;
const SCORE_MIN: f64 = 4.0;
/// A result that overlaps a better one must reach this share of its score.
const RIVAL_SCORE_SHARE_MIN: f64 = 0.5;
/// Every result must reach this share of the best score.
const SCORE_SHARE_MIN: f64 = 0.1;
/// Two transforms are the same if they differ by less than this share of the original's side.
const SAME_TRANSFORM_SIDES: f64 = 0.01;
/// The gain in log-likelihood that justifies two more parameters.
const MODEL_PENALTY_NATS: f64 = 10.0;

/// Translation (2), scale, rotation, stretch, shear and perspective (2), relative to a seed.
type Parameters = SVector<f64, 8>;
/// The prior standard deviations of the parameters, for each model.
const SIMILARITY: [f64; 8] = [1.0, 1.0, 0.2, 0.2, 1e-6, 1e-6, 1e-6, 1e-6];
const AFFINE: [f64; 8] = [1.0, 1.0, 0.2, 0.2, 0.15, 0.15, 1e-6, 1e-6];
const PROJECTIVE: [f64; 8] = [1.0, 1.0, 0.2, 0.2, 0.15, 0.15, 0.2, 0.2];

/// A keypoint of the original, and one of the suspect that looks like it.
#[derive(Clone, Copy)]
struct Match {
    from: Keypoint,
    to: Keypoint,
    is_mirrored: bool,
    /// How much closer the descriptors are than those of a chance match, from 0 to 1.
    distinctness: f64,
}

/// A descriptor of the suspect that is near one of the original.
#[derive(Clone, Copy)]
struct Neighbour {
    /// The dot product of the descriptors.
    similarity: f32,
    index: usize,
}

/// The nearest descriptors, best first. The last one stands for a chance match.
#[derive(Clone, Copy)]
struct Nearest([Neighbour; MATCHES_PER_KEYPOINT + 1]);

impl Nearest {
    const NONE: Self =
        Self([Neighbour { similarity: SIMILARITY_MIN, index: 0 }; MATCHES_PER_KEYPOINT + 1]);

    fn chance_similarity(&self) -> f32 {
        self.0[MATCHES_PER_KEYPOINT].similarity
    }

    /// Keeps the best of `similarities`, which belong to the descriptors from index `first` on.
    #[inline(always)]
    fn offer(&mut self, similarities: &[f32; LANES], first: usize) {
        // This test has no branches, so it vectorises.
        let worst = self.chance_similarity();
        if !similarities.iter().fold(false, |any, &value| any | (value > worst)) {
            return;
        }
        for (&similarity, index) in similarities.iter().zip(first..) {
            if similarity > self.chance_similarity() {
                self.0[MATCHES_PER_KEYPOINT] = Neighbour { similarity, index };
                self.0.sort_by(|a, b| b.similarity.total_cmp(&a.similarity));
            }
        }
    }

    /// Returns the neighbours that are similar enough to match.
    fn matches(&self) -> impl Iterator<Item = &Neighbour> {
        self.0[..MATCHES_PER_KEYPOINT].iter().filter(|near| near.similarity > SIMILARITY_MIN)
    }
}

/// Descriptors as columns, aligned for vector loads.
#[repr(align(64))]
struct DescriptorBlock([[f32; LANES]; DESCRIPTOR_LEN]);

/// Returns homographies from pixels of the original to pixels of the suspect, best first.
///
/// There are at most four. They are coarse, and the caller must verify them by content.
pub(crate) fn register(original: &Features, suspect: &Features) -> Vec<Homography> {
    let matches =
        parallel::map(&[false, true], |&is_dark| find_matches(original, suspect, is_dark)).concat();
    let side = (original.size[0] * original.size[1]).sqrt();
    let mut fits: Vec<Registration> = Vec::new();
    let mut attempts = 0;
    for seed in seeds(&matches) {
        if fits.iter().any(|fit| fit.explains(&seed)) {
            continue;
        }
        fits.extend(Registration::grow(&seed, &matches, side, &fits));
        attempts += 1;
        let inliers: usize = fits.iter().map(|fit| fit.inliers.len()).sum();
        if attempts == SEEDS_MAX || inliers > TOTAL_INLIERS_MAX {
            break;
        }
    }
    fits.sort_by(|a, b| b.score.total_cmp(&a.score));
    select(&fits, original.size, suspect.size)
}

/// Returns the matches of each dark or each bright keypoint of the original.
fn find_matches(original: &Features, suspect: &Features, is_dark: bool) -> Vec<Vec<Match>> {
    let [from, to] = [original, suspect].map(|features| {
        let all = izip!(features.keypoints.iter().copied(), &features.descriptors);
        all.filter(|(keypoint, _)| keypoint.is_dark == is_dark).collect_vec()
    });
    // Each keypoint has one list for plain descriptors, and one for mirrored ones.
    let mut nearest = vec![[Nearest::NONE; 2]; from.len()];
    for (chunk, first) in to.chunks(LANES).zip((0..).step_by(LANES)) {
        let value =
            |lane: usize, i: usize| chunk.get(lane).map_or(0.0, |(_, descriptor)| descriptor[i]);
        let block = DescriptorBlock(from_fn(|i| from_fn(|lane| value(lane, i))));
        for ((_, descriptor), lists) in from.iter().zip(&mut nearest) {
            let both = vectorised(
                #[inline(always)]
                || similarities(descriptor, &block),
            );
            for (similarities, list) in both.iter().zip(lists) {
                list.offer(similarities, first);
            }
        }
    }
    let distance = |similarity: f32| f64::from(1.001 - similarity).sqrt();
    let matches = izip!(&from, &nearest).map(|(&(from, _), [plain, mirrored])| {
        let mut matches = Vec::new();
        for (list, is_mirrored) in [(plain, false), (mirrored, true)] {
            for near in list.matches() {
                let (to, _) = to[near.index];
                let ratio = distance(near.similarity) / distance(list.chance_similarity());
                matches.push(Match { from, to, is_mirrored, distinctness: 1.0 - ratio });
            }
        }
        matches
    });
    matches.filter(|matches| !matches.is_empty()).collect()
}

/// Returns the dot products of `descriptor`, and of its mirror image, with each column of `block`.
#[inline(always)]
fn similarities(
    descriptor: &Descriptor,
    DescriptorBlock(block): &DescriptorBlock,
) -> [[f32; LANES]; 2] {
    const HALF: usize = DESCRIPTOR_LEN / 2;
    let mut even = [0.0; LANES];
    let mut odd = [0.0; LANES];
    for i in 0..HALF {
        for lane in 0..LANES {
            even[lane] += descriptor[i] * block[i][lane];
        }
        for lane in 0..LANES {
            odd[lane] += descriptor[i + HALF] * block[i + HALF][lane];
        }
    }
    [from_fn(|lane| even[lane] + odd[lane]), from_fn(|lane| even[lane] - odd[lane])]
}

/// Returns all matches. Those that are distinct and agree with their neighbours come first.
fn seeds(matches: &[Vec<Match>]) -> Vec<Match> {
    let place = |own: &Vec<Match>| (own[0].from.position, scale(&own[0].from));
    let places = matches.iter().map(place).collect_vec();
    let priorities = parallel::map(matches, |own| {
        let (centre, size) = place(own);
        // A much finer keypoint may be lost in the suspect. One at the same place proves nothing.
        let others = places.iter().zip(0_u32..).filter_map(|(&(position, other_size), i)| {
            let distance = offset(centre, position).norm_squared();
            let is_useful = (other_size > 0.7 * size) & (distance > 4.0 * size * size);
            is_useful.then_some(((distance as f32).to_bits(), i))
        });
        let neighbours = others.k_smallest_relaxed(NEIGHBOURS).map(|(_, i)| i).collect_vec();
        let priority = |seed: &Match| {
            let linear = seed.linear();
            let agrees = |other: &&Match| {
                let predicted = linear * offset(centre, other.from.position);
                let error = offset(seed.to.position, other.to.position) - predicted;
                other.is_mirrored == seed.is_mirrored
                    && error.norm_squared() < DISTORTION_MAX.powi(2) * predicted.norm_squared()
                    && other.has_axis_of(&linear, AXIS_ERROR_MAX)
            };
            let support =
                neighbours.iter().filter_map(|&i| matches[i as usize].iter().find(agrees));
            let support: f64 = support.map(Match::weight).sum();
            support + 3.0 * seed.weight()
        };
        own.iter().map(priority).collect_vec()
    });
    let mut seeds = priorities.into_iter().flatten().zip(matches.iter().flatten()).collect_vec();
    seeds.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    seeds.into_iter().map(|(_, seed)| *seed).collect()
}

fn offset(from: Point, to: Point) -> Vector2<f64> {
    Vector2::from(to) - Vector2::from(from)
}

fn scale(keypoint: &Keypoint) -> f64 {
    Vector2::from(keypoint.axis).norm()
}

impl Match {
    /// Returns the linear map from the surroundings of one keypoint to those of the other.
    fn linear(&self) -> Matrix2<f64> {
        let Keypoint { axis: [x, y], stretch, .. } = self.from;
        let a = x / stretch;
        let b = y * stretch;
        let [c, d] = self.to.axis;
        let sign = if self.is_mirrored { -1.0 } else { 1.0 };
        let from = Matrix2::new(a * stretch, b / stretch, -b * stretch, a / stretch);
        Matrix2::new(c, -sign * d, d, sign * c) * from / (a * a + b * b)
    }

    /// Returns what `linear` does to axes. Gradients follow the scaled inverse transpose.
    fn for_gradients(&self, linear: &Matrix2<f64>) -> Matrix2<f64> {
        let cofactors = Matrix2::new(linear.m22, -linear.m21, -linear.m12, linear.m11);
        if self.is_mirrored { -cofactors } else { cofactors }
    }

    /// Returns true if `linear` maps one axis to the other.
    fn has_axis_of(&self, linear: &Matrix2<f64>, error_max: f64) -> bool {
        let predicted = self.for_gradients(linear) * Vector2::from(self.from.axis);
        let error = predicted - Vector2::from(self.to.axis);
        error.norm_squared() < error_max.powi(2) * predicted.norm_squared()
    }

    /// Returns the evidence that this match gives as an inlier.
    fn weight(&self) -> f64 {
        0.2 + 2.0 * self.distinctness
    }
}

/// A homography that grew from a seed.
///
/// The fit uses local coordinates, in which the seed lies at the origin and is neither rotated nor
/// scaled. The original's side has length 1.
#[derive(Clone)]
struct Registration {
    from_original: Homography,
    from_suspect: Homography,
    to_suspect: Homography,
    is_mirrored: bool,
    parameters: Parameters,
    covariance: SMatrix<f64, 8, 8>,
    inliers: Vec<Match>,
    score: f64,
}

impl Registration {
    /// Alternates between fitting and collecting inliers. Returns `None` if they are too few, or
    /// if they lead to a `known` fit.
    fn grow(seed: &Match, matches: &[Vec<Match>], side: f64, known: &[Self]) -> Option<Self> {
        let frame =
            |linear: Matrix2<f64>, origin| Homography::affine(linear.transpose().into(), origin);
        let linear = seed.linear();
        let similarity = (linear + seed.for_gradients(&linear)) / 2.0;
        let rest = similarity.try_inverse()? * linear;
        let expected = Parameters::from([0.0, 0.0, 0.0, 0.0, rest.m11 - 1.0, rest.m12, 0.0, 0.0]);
        let to_suspect = frame(similarity * side, seed.to.position);
        let mut fit = Self {
            from_original: frame(Matrix2::identity() * side, seed.from.position).inverse()?,
            from_suspect: to_suspect.inverse()?,
            to_suspect,
            is_mirrored: seed.is_mirrored,
            parameters: expected,
            covariance: SMatrix::zeros(),
            inliers: vec![*seed],
            score: 0.0,
        };
        // Most matches have another rotation or scale, and need no closer look.
        let is_plausible = |other: &&Match| {
            let predicted = linear * offset(seed.from.position, other.from.position);
            let error = offset(seed.to.position, other.to.position) - predicted;
            other.is_mirrored == seed.is_mirrored
                && error.norm_squared() < 0.5 * predicted.norm_squared() + scale(&other.to).powi(2)
                && other.has_axis_of(&linear, 2.0 * AXIS_ERROR_MAX)
        };
        let plausible = matches.iter().flatten().filter(is_plausible).collect_vec();
        for _ in 0..GROWTH_ROUNDS_MAX {
            fit.refit(&expected, &PROJECTIVE)?;
            let count = fit.inliers.len();
            fit.inliers = fit.find_inliers(&plausible);
            if known.iter().any(|other| other.contains(&fit)) {
                return None;
            }
            if fit.inliers.len() <= count + count / 50 {
                break;
            }
        }
        fit.refit(&expected, &PROJECTIVE)?;
        let quality = |inlier: &Match| (-0.25 * fit.squared_error(inlier)).exp();
        fit.score = fit.inliers.iter().map(|inlier| inlier.weight() * quality(inlier)).sum();
        (fit.inliers.len() >= INLIERS_MIN).then_some(fit)
    }

    /// Returns the matches that agree with the fit, at most one for each place in either image.
    fn find_inliers(&self, matches: &[&Match]) -> Vec<Match> {
        let local = self.local();
        let transform = self.transform();
        let errors = matches.iter().filter_map(|&candidate| {
            let [[a, b], [c, d]] = transform.jacobian(candidate.from.position);
            if !candidate.has_axis_of(&Matrix2::new(a, b, c, d), AXIS_ERROR_MAX) {
                return None;
            }
            let from = self.from_original.apply(candidate.from.position);
            let predicted = local.apply(from);
            let variance = self.variance(candidate);
            let error = offset(predicted, self.from_suspect.apply(candidate.to.position));
            if error.norm_squared() > (ERROR_MAX_SIGMAS * UNCERTAINTY_MAX).powi(2) * variance {
                return None;
            }
            let rows = design(from, predicted);
            let uncertainty = rows * self.covariance * rows.transpose();
            let total = uncertainty + Matrix2::identity() * variance;
            let squared_error = error.dot(&(total.try_inverse()? * error));
            let is_certain = uncertainty.trace() < 2.0 * UNCERTAINTY_MAX.powi(2) * variance;
            (is_certain && squared_error < ERROR_MAX_SIGMAS.powi(2))
                .then_some((squared_error, candidate))
        });
        let mut inliers = errors.collect_vec();
        for place in [|pair: &Match| pair.from.position, |pair: &Match| pair.to.position] {
            let place = |pair| place(pair).map(f64::to_bits);
            inliers.sort_unstable_by_key(|&(error, pair)| (place(pair), error.to_bits()));
            inliers.dedup_by_key(|&mut (_, pair)| place(pair));
        }
        inliers.into_iter().map(|(_, inlier)| *inlier).collect()
    }

    /// Fits the parameters to the inliers, by reweighted least squares with a Gaussian prior.
    fn refit(&mut self, expected: &Parameters, sigmas: &[f64; 8]) -> Option<()> {
        for _ in 0..2 {
            let mut normal: SMatrix<f64, 8, 8> =
                SMatrix::from_diagonal(&Parameters::from(sigmas.map(|v| v.powi(-2))));
            let mut right = normal * expected;
            for inlier in &self.inliers {
                let from = self.from_original.apply(inlier.from.position);
                let to = self.from_suspect.apply(inlier.to.position);
                let weight =
                    1.0 / (self.variance(inlier) * (1.0 + self.squared_error(inlier) / 4.0));
                let rows = design(from, to);
                normal += rows.transpose() * weight * rows;
                right += rows.transpose() * weight * offset(from, to);
            }
            self.covariance = normal.cholesky()?.inverse();
            self.parameters = self.covariance * right;
        }
        Some(())
    }

    /// Returns the variance of a match's position, in local coordinates.
    fn variance(&self, pair: &Match) -> f64 {
        let squared_scale = Vector2::from(pair.from.axis).norm_squared();
        squared_scale * (NOISE_PER_SCALE * self.from_original.0.m11).powi(2)
            + NOISE_PER_SIDE.powi(2)
    }

    /// Returns the squared distance of a match from its prediction, in variances.
    fn squared_error(&self, pair: &Match) -> f64 {
        let predicted = self.local().apply(self.from_original.apply(pair.from.position));
        let error = offset(predicted, self.from_suspect.apply(pair.to.position));
        error.norm_squared() / self.variance(pair)
    }

    fn explains(&self, pair: &Match) -> bool {
        pair.is_mirrored == self.is_mirrored && self.squared_error(pair) < ERROR_MAX_SIGMAS.powi(2)
    }

    /// Returns true if this fit is much larger than `other`, and explains most of its inliers.
    fn contains(&self, other: &Self) -> bool {
        let count = other.inliers.len();
        (2 * INLIERS_MIN..self.inliers.len() / 2).contains(&count)
            && 4 * other.inliers.iter().filter(|inlier| self.explains(inlier)).count() > 3 * count
    }

    fn local(&self) -> Homography {
        let [x, y, scale, turn, stretch, shear, g, h] = self.parameters.into();
        let a = 1.0 + scale + stretch;
        let d = 1.0 + scale - stretch;
        Homography(Matrix3::new(a, shear - turn, x, shear + turn, d, y, g, h, 1.0))
    }

    fn transform(&self) -> Homography {
        self.from_original.then(&self.local()).then(&self.to_suspect)
    }

    /// Returns the transforms of the models that explain the inliers. The simplest comes first,
    /// unless another is clearly better.
    fn models(&self) -> Vec<Homography> {
        let count = self.inliers.len() as f64;
        let priors = [SIMILARITY, AFFINE, PROJECTIVE].into_iter().zip(0_u8..);
        let models = priors.filter_map(|(prior, complexity)| {
            let mut fit = self.clone();
            fit.refit(&Parameters::zeros(), &prior)?;
            let errors = fit.inliers.iter().map(|inlier| fit.squared_error(inlier).ln_1p());
            let cost = count * (errors.sum::<f64>() / count + 0.01).ln();
            let cost_nats = cost + MODEL_PENALTY_NATS * f64::from(complexity);
            Some(Model { cost_nats, transform: fit.transform() })
        });
        let models = models.sorted_by(|a, b| a.cost_nats.total_cmp(&b.cost_nats)).collect_vec();
        let margin = 2.0 * MODEL_PENALTY_NATS + 0.5 * count;
        let good = models.iter().filter(|model| model.cost_nats <= models[0].cost_nats + margin);
        good.map(|model| model.transform).collect()
    }
}

/// A similarity, affine or projective transform that was fitted to some inliers.
struct Model {
    /// The negative log-likelihood, with a penalty for the number of parameters.
    cost_nats: f64,
    transform: Homography,
}

/// A transform that [`select`] has accepted.
struct Selected {
    transform: Homography,
    inverse: Homography,
    score: f64,
}

/// Returns the two linear equations that relate the parameters to `to - from`.
fn design([x, y]: Point, [u, v]: Point) -> SMatrix<f64, 2, 8> {
    let rows = [[1.0, 0.0, x, -y, x, y, -u * x, -u * y], [0.0, 1.0, y, x, -y, x, -v * x, -v * y]];
    SMatrix::<f64, 8, 2>::from(rows).transpose()
}

/// Returns the distinct transforms of the best `fits`, which are sorted by score.
fn select(fits: &[Registration], original: [f64; 2], suspect: [f64; 2]) -> Vec<Homography> {
    const PROBES: usize = 8;
    let is_inside =
        |point: Point, size: [f64; 2]| (0..2).all(|i| (0.0..size[i]).contains(&point[i]));
    let probes = (0..=PROBES).cartesian_product(0..=PROBES);
    let probes = probes
        .map(|(x, y)| [x as f64 * original[0], y as f64 * original[1]].map(|v| v / PROBES as f64));
    let tolerance = SAME_TRANSFORM_SIDES * (original[0] * original[1]).sqrt();
    let is_same = |a: &Homography, inverse: &Homography| {
        let mut visible = probes.clone().filter(|&probe| is_inside(a.apply(probe), suspect));
        visible.all(|probe| offset(probe, inverse.apply(a.apply(probe))).norm() < tolerance)
    };
    let score_min = fits.first().map_or(0.0, |best| SCORE_MIN.max(SCORE_SHARE_MIN * best.score));
    let good = fits.iter().filter(|fit| fit.score >= score_min);
    // The best fit contributes all of its models, in case the first is wrong.
    let guesses = good.enumerate().flat_map(|(rank, fit)| {
        let models = fit.models().into_iter().take(if rank == 0 { RESULTS_MAX } else { 1 });
        models.map(move |transform| (fit, transform))
    });
    let mut results: Vec<Selected> = Vec::new();
    for (fit, transform) in guesses {
        let Some(inverse) = transform.inverse() else { continue };
        let is_redundant = results.iter().any(|better| {
            let is_covered =
                |inlier: &&Match| is_inside(better.inverse.apply(inlier.to.position), original);
            let is_weak = fit.score < RIVAL_SCORE_SHARE_MIN * better.score;
            is_same(&transform, &better.inverse)
                || (is_weak
                    && 2 * fit.inliers.iter().filter(is_covered).count() > fit.inliers.len())
        });
        if !is_redundant && transform.apply_to_quad(&rectangle(original)).is_some() {
            results.push(Selected { transform, inverse, score: fit.score });
        }
    }
    results.into_iter().map(|result| result.transform).take(RESULTS_MAX).collect()
}
