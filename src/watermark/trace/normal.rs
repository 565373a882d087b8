//! The standard normal distribution: its tail, and one score from two.

use std::f64::consts::{LN_2, SQRT_2, TAU};

/// Above this score, `erfc` nears the smallest float, and [`tail`] is exact to 0.2 %.
const ASYMPTOTIC_SCORE_MIN: f64 = 25.0;
/// [`combine`] changes the length of the positive scores by less than this, unless it is negative.
const CORRECTION_MAX: f64 = 1.0;
const BISECTIONS: usize = 16;

/// Returns an upper bound on the probability that a standard normal variable exceeds `score`.
pub(crate) fn tail(score: f32) -> f64 {
    let z = f64::from(score);
    if z < 1.0 { 1.0 } else { (-0.5 * z * z).exp() / (z * TAU.sqrt()) }
}

/// Returns the score whose [`tail`] is `probability`.
pub(crate) fn threshold(probability: f64) -> f32 {
    let scale = probability * TAU.sqrt();
    (0..8).fold(5.0, |z: f64, _| (-2.0 * (scale * z).ln()).sqrt()) as f32
}

/// Returns one score for two. It is standard normal if they are, and if they are independent.
///
/// Nobody knows which of the two an attack has spared, so they get the weights that give the
/// highest sum. That sum has the chi-bar-squared distribution (Kudô, 1963), and the result is the
/// normal score with the same tail. Near 6.5, the free choice costs 0.25.
pub(crate) fn combine(first: f32, second: f32) -> f32 {
    let [first, second] = [first, second].map(f64::from);
    let higher = first.max(second);
    if higher <= 0.0 {
        // Both are below `higher` with the square of the probability that one is.
        return -score_with_tail(2.0 * ln_tail(-higher), -higher, 1.0 - 2.0 * higher) as f32;
    }
    let length = first.max(0.0).hypot(second.max(0.0));
    // One score is positive in half of the cases, and both in a quarter.
    let ln_both = -0.5 * length * length - 2.0 * LN_2;
    let ln_probability = ln_both + (ln_tail(length) - ln_both).exp().ln_1p();
    score_with_tail(ln_probability, length - CORRECTION_MAX, length) as f32
}

/// Returns the logarithm of the probability that a standard normal variable exceeds `score`.
fn ln_tail(score: f64) -> f64 {
    if score < ASYMPTOTIC_SCORE_MIN {
        (libm::erfc(score / SQRT_2) / 2.0).ln()
    } else {
        -0.5 * score * score - (score * TAU.sqrt()).ln()
    }
}

/// Inverts [`ln_tail`] by bisection between `low` and `high`.
fn score_with_tail(ln_probability: f64, mut low: f64, mut high: f64) -> f64 {
    for _ in 0..BISECTIONS {
        let middle = low.midpoint(high);
        if ln_tail(middle) > ln_probability { low = middle } else { high = middle }
    }
    low.midpoint(high)
}

#[cfg(test)]
mod tests {
    use itertools::iproduct;

    use super::*;

    #[test]
    fn tail_bounds_the_normal_distribution_closely() {
        for (score, exact) in [(3.0, 1.350e-3), (4.0, 3.167e-5), (6.0, 9.866e-10)] {
            assert!((exact..1.1 * exact).contains(&tail(score)), "{score}");
            assert!((threshold(tail(score)) - score).abs() < 1e-3);
        }
    }

    /// Integrates over both scores, which also tests tails that no simulation reaches.
    #[test]
    fn combined_score_is_standard_normal() {
        const STEP: f64 = 0.04;
        let grid = (-225..225).map(|i| (f64::from(i) + 0.5) * STEP);
        let cell = |(first, second): (f64, f64)| {
            let density = (-0.5 * (first * first + second * second)).exp() / TAU;
            (combine(first as f32, second as f32), density * STEP * STEP)
        };
        let cells: Vec<_> = iproduct!(grid.clone(), grid).map(cell).collect();
        for (limit, exact) in [(-2.0, 0.97725), (0.0, 0.5), (3.0, 1.350e-3), (6.0, 9.866e-10)] {
            let above = cells.iter().filter(|(score, _)| *score > limit);
            let probability: f64 = above.map(|(_, probability)| probability).sum();
            assert!((probability / exact - 1.0).abs() < 0.05, "{limit}: {probability}");
        }
    }

    #[test]
    fn band_without_a_signal_costs_little() {
        assert!((6.2..6.5).contains(&combine(6.5, -1.0)));
        assert!((499.9..500.0).contains(&combine(300.0, 400.0)));
    }
}
