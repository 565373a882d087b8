//! Weighted stego image: J. Fridrich, M. Goljan, "On estimation of secret message length
//! in LSB steganography in spatial domain", SPIE 5306, 2004; with the predictor and the
//! weights of A. Ker, R. Böhme, "Revisiting weighted stego-image steganalysis", SPIE 6819,
//! 2008.
//!
//! Each sample `x` is predicted from its eight neighbours, named after the points of the compass:
//! `F(x) = ½ (n + e + s + w) − ¼ (ne + se + sw + nw)`. Let `x̄` be the sample with its LSB
//! flipped. Then the residual `(x − x̄)(x − F(x))` is 0 on average for unchanged samples and 1 for
//! changed ones. Its weighted mean is the fraction `β` of samples that were changed. The weight is
//! `1 / (5 + σ²)`, where `σ²` is the variance of the neighbours. A fraction of `2 β` carries a
//! payload bit, because half of the bits were right before.
//!
//! A change also affects the predictions of the neighbours. In flat areas, where neighbours have
//! the same LSB, this nearly doubles the mean. To correct it, let `B` be the weighted mean
//! of `(x − x̄) F(x̄ − x)` over the image as it is. The mean of the residuals is then
//! `β (1 − B / (1 − 2 β))` instead of `β`. The divisor is there because `B` compares LSBs
//! that were themselves flipped with probability `β`. So `β` is the lower root of
//! `2 β² − (1 − B + 2 mean) β + mean = 0`. (The paper corrects this effect only to the first order,
//! and averages over the possible covers of a stego image. This formula assumes one fixed cover.)
//!
//! A payload may also fill the image from the top (the paper's section on sequential embedding).
//! To find its end, the same residuals are added up row by row. In the filled part they are ½ on
//! average, and below it 0. The row where the weighted sum of `residual − ¼` is largest is the
//! least-squares estimate of the end.

use super::plane::Plane;
use super::quadratic::lower_root;

/// Weighted sums over one row of a plane.
#[derive(Debug, Default, Clone, Copy, PartialEq)]
pub(super) struct RowSums {
    weight: f64,
    /// Sum of the weighted residuals.
    residuals: f64,
    /// Sum of the squared weighted residuals.
    squares: f64,
    /// Sum of the bias terms (`B` in the module docs).
    bias: f64,
}

impl RowSums {
    fn add(&mut self, other: &Self) {
        self.weight += other.weight;
        self.residuals += other.residuals;
        self.squares += other.squares;
        self.bias += other.bias;
    }
}

/// Returns the sums for each row except the first and the last, which lack neighbours on one side.
/// Empty if the plane has fewer than three rows.
pub(super) fn rows(plane: &Plane) -> Vec<RowSums> {
    (1..plane.height.max(2) - 1).map(|y| row(plane, y)).collect()
}

fn row(plane: &Plane, y: usize) -> RowSums {
    let mut sums = RowSums::default();
    let rows = [plane.row(y - 1), plane.row(y), plane.row(y + 1)];
    for x in 1..plane.width.max(2) - 1 {
        let window = rows.map(|row| [row[x - 1], row[x], row[x + 1]]);
        if window.iter().flatten().all(|&sample| plane.is_usable(sample)) {
            add(&mut sums, window);
        }
    }
    sums
}

fn add(sums: &mut RowSums, window: [[u16; 3]; 3]) {
    let samples = window.map(|row| row.map(f32::from));
    // `x̄ − x` for each sample.
    let flips = window.map(|row| row.map(|sample| if sample & 1 == 1 { -1.0 } else { 1.0 }));
    let sample = samples[1][1];
    let sign = -flips[1][1];
    let weight = weight(&samples);
    let residual = weight * sign * (sample - prediction(&samples));
    sums.weight += f64::from(weight);
    sums.residuals += f64::from(residual);
    sums.squares += f64::from(residual * residual);
    sums.bias += f64::from(weight * sign * prediction(&flips));
}

fn prediction(window: &[[f32; 3]; 3]) -> f32 {
    let [[nw, n, ne], [w, _, e], [sw, s, se]] = window;
    (n + e + s + w) / 2.0 - (nw + ne + sw + se) / 4.0
}

fn weight(window: &[[f32; 3]; 3]) -> f32 {
    // Compute the variance relative to one neighbour, to avoid catastrophic cancellation with
    // 16-bit samples. Exclude the centre sample: including it biases the estimate by -2 %.
    let [[nw, n, ne], [w, _, e], [sw, s, se]] = window;
    let mut sum = 0.0;
    let mut squares = 0.0;
    for sample in [n, ne, w, e, sw, s, se] {
        let difference = sample - nw;
        sum += difference;
        squares += difference * difference;
    }
    let mean = sum / 8.0;
    1.0 / (5.0 + (squares / 8.0 - mean * mean).max(0.0))
}

/// Returns the estimated fraction of samples that carry a payload bit.
pub(super) fn rate(rows: &[RowSums]) -> f64 {
    let sums = total(rows);
    if sums.weight == 0.0 {
        return 0.0;
    }
    let mean = sums.residuals / sums.weight;
    let bias = sums.bias / sums.weight;
    2.0 * lower_root(2.0, -(1.0 - bias + 2.0 * mean), mean)
}

/// Returns the standard error of [`rate`], assuming that residuals are independent. 1 if no sample
/// is usable.
pub(super) fn std_error(rows: &[RowSums]) -> f64 {
    let sums = total(rows);
    if sums.weight == 0.0 {
        return 1.0;
    }
    (2.0 * sums.squares.sqrt() / sums.weight).min(1.0)
}

fn total(rows: &[RowSums]) -> RowSums {
    let mut sums = RowSums::default();
    rows.iter().for_each(|row| sums.add(row));
    sums
}

/// Detection threshold for a sequential payload, in standard deviations. It is high because the
/// test takes the maximum of many sums.
const SIGNIFICANCE_SIGMAS: f64 = 6.0;
/// How far a sequential payload's rows may fall short of full embedding, in standard deviations.
/// This rules out payloads that are spread over the image.
const TOLERANCE_SIGMAS: f64 = 3.0;

/// The top rows of an image, as a candidate for the extent of a sequential payload.
#[derive(Default)]
struct Prefix {
    rows: usize,
    sums: RowSums,
    /// The weighted sum of `residual − ¼`.
    score: f64,
}

/// Returns the fraction of rows, from the top, that a sequential payload fills, or 0 if none is
/// detected. `channels` holds the row sums of each channel.
pub(super) fn sequential_rate(channels: &[Vec<RowSums>]) -> f64 {
    let count = channels.first().map_or(0, Vec::len);
    let mut prefix = RowSums::default();
    let mut best = Prefix::default();
    for y in 0..count {
        for rows in channels {
            prefix.add(&rows[y]);
        }
        let score = prefix.residuals - prefix.weight / 4.0;
        if score > best.score {
            best = Prefix { rows: y + 1, sums: prefix, score };
        }
    }
    let deviation = best.sums.squares.sqrt();
    let is_significant = best.score > SIGNIFICANCE_SIGMAS * deviation;
    let is_full = best.sums.residuals + TOLERANCE_SIGMAS * deviation >= best.sums.weight / 2.0;
    if is_significant && is_full { best.rows as f64 / count as f64 } else { 0.0 }
}
